//! Compiles SQLite with Ferrolite's options, and tells the program what to say of itself.
//! Reads no clock, so that equal sources give equal binaries.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// These options are part of the replicated state machine; `src/db/build.rs` checks them at start.
/// `UPDATE ... LIMIT` is missing because the amalgamation's parser is generated without it.
const SQLITE_OPTIONS: &[&str] = &[
    "-DSQLITE_CORE",
    "-DSQLITE_DEFAULT_FOREIGN_KEYS=0",
    "-DSQLITE_DEFAULT_MEMSTATUS=0",
    "-DSQLITE_ENABLE_API_ARMOR",
    "-DSQLITE_ENABLE_COLUMN_METADATA",
    "-DSQLITE_ENABLE_DBPAGE_VTAB",
    "-DSQLITE_ENABLE_DBSTAT_VTAB",
    "-DSQLITE_ENABLE_FTS3",
    "-DSQLITE_ENABLE_FTS3_PARENTHESIS",
    "-DSQLITE_ENABLE_FTS4",
    "-DSQLITE_ENABLE_FTS5",
    "-DSQLITE_ENABLE_GEOPOLY",
    "-DSQLITE_ENABLE_JSON1",
    "-DSQLITE_ENABLE_LOAD_EXTENSION=1",
    "-DSQLITE_ENABLE_MATH_FUNCTIONS",
    "-DSQLITE_ENABLE_PREUPDATE_HOOK",
    "-DSQLITE_ENABLE_RTREE",
    "-DSQLITE_ENABLE_STAT4",
    // VACUUM attaches its scratch file. The authorizer lets no client attach one.
    "-DSQLITE_MAX_ATTACHED=1",
    "-DSQLITE_SOUNDEX",
    "-DSQLITE_THREADSAFE=1",
    "-DSQLITE_USE_ALLOCA",
    "-DSQLITE_USE_URI",
    "-DHAVE_ISNAN",
    "-DHAVE_LOCALTIME_R",
    "-DHAVE_USLEEP=1",
];

/// A fused multiply-add (all 64-bit ARM) rounds once where other processors round twice: sums,
/// ranks and geometry would differ between replicas in the last bit. Link-time optimisation would
/// leave that choice to the linker.
const EXACT_ARITHMETIC: &[&str] = &["-fno-fast-math", "-ffp-contract=off", "-fno-lto"];

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    compile_sqlite();
    if loads_packed_relocations() {
        // Unpacked, they take a megabyte of the file and of an idle node's memory, and three in
        // a debug build.
        println!("cargo:rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
    let tell = |name: &str, value: Option<String>| {
        println!("cargo:rustc-env={name}={}", value.as_deref().unwrap_or("unknown"));
    };
    tell("FERROLITE_COMMIT", commit());
    tell("FERROLITE_BUILD_TIME", setting("SOURCE_DATE_EPOCH"));
    let rustc = rustc_version().unwrap_or_else(|| "-unknown".to_owned());
    tell("FERROLITE_TOOLCHAIN", Some(format!("rustc{rustc}")));
}

/// `libsqlite3-sys` takes options only from the environment, which `cargo install` does not set.
/// So its source is compiled again here. Linked whole and first, this copy defines every symbol,
/// and the linker takes nothing from the other.
fn compile_sqlite() {
    let directory = setting("FERROLITE_SQLITE_DIR")
        .or_else(|| std::env::var("DEP_SQLITE3_INCLUDE").ok())
        .expect("libsqlite3-sys names its source; unset LIBSQLITE3_SYS_USE_PKG_CONFIG");
    let source = Path::new(&directory).join("sqlite3.c");
    println!("cargo:rerun-if-changed={}", source.display());
    let out = PathBuf::from(std::env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));

    let mut build = cc::Build::new();
    // Level 3 is larger and no faster. Tests run real load, so they need level 1.
    build.opt_level(if is_release() { 2 } else { 1 }).warnings(false);
    if !is_release() {
        build.debug(false);
    }
    // `cc` would put CFLAGS last, where they override ours.
    let usual = build.get_compiler().to_command();
    let mut compile = Command::new(usual.get_program());
    compile.args(usual.get_args().filter(|flag| !changes_results(flag)));
    let patched = out.join("sqlite3.c");
    compile.args(SQLITE_OPTIONS).args(EXACT_ARITHMETIC).arg("-include").arg(&patched);
    compile.args(["-c", "src/db/sqlite/additions.c"]);

    // This script runs again after each commit, and SQLite takes a minute.
    let (object, stamp) = (out.join("sqlite3.o"), out.join("sqlite3.stamp"));
    let modified = source.metadata().and_then(|source| source.modified());
    let additions = include_str!("src/db/sqlite/additions.c");
    let patch = include_str!("src/db/sqlite/sqlite3.patch");
    let inputs = format!("{compile:?} {source:?} {modified:?} {additions} {patch}");
    if std::fs::read_to_string(&stamp).ok().as_ref() != Some(&inputs) {
        std::fs::write(&stamp, "").expect("OUT_DIR is writable");
        let text = std::fs::read_to_string(&source).expect("the source of SQLite is readable");
        let patch = diffy::Patch::from_str(patch).expect("sqlite3.patch is a unified diff");
        let text = diffy::apply(&text, &patch).expect("sqlite3.patch fits this SQLite");
        std::fs::write(&patched, text).expect("OUT_DIR is writable");
        let status = compile.arg("-o").arg(&object).status().expect("a C compiler is installed");
        assert!(status.success(), "SQLite does not compile: {compile:?}");
        std::fs::write(&stamp, inputs).expect("OUT_DIR is writable");
    }
    build.object(object).link_lib_modifier("+whole-archive").compile("ferrolite_sqlite3");
}

/// Flags of a packager that no later flag undoes.
fn changes_results(flag: &OsStr) -> bool {
    let flag = flag.to_string_lossy();
    ["-DSQLITE_", "-USQLITE_", "-Ofast", "-mfpmath=387"].iter().any(|bad| flag.starts_with(bad))
}

/// From the packager, from the output of `cargo package`, or from the checkout.
fn commit() -> Option<String> {
    setting("FERROLITE_COMMIT").or_else(packaged_commit).or_else(checked_out_commit)
}

fn packaged_commit() -> Option<String> {
    let info = std::fs::read_to_string(".cargo_vcs_info.json").ok()?;
    info.split('"').skip_while(|word| *word != "sha1").nth(2).map(str::to_owned)
}

/// Not in debug builds: each commit would compile the program and its tests again.
fn checked_out_commit() -> Option<String> {
    if !is_release() || !Path::new(".git").exists() {
        return None;
    }
    for file in ["HEAD", "logs/HEAD"] {
        let path = output(Command::new("git").args(["rev-parse", "--git-path", file]))?;
        if Path::new(&path).exists() {
            println!("cargo:rerun-if-changed={path}");
        }
    }
    output(Command::new("git").args(["rev-parse", "HEAD"]))
}

/// The second word of `rustc --version`: `1.95.0` or `1.97.0-nightly`.
fn rustc_version() -> Option<String> {
    let line = output(Command::new(std::env::var_os("RUSTC")?).arg("--version"))?;
    line.split_whitespace().nth(1).map(str::to_owned)
}

/// Whether the program is linked against this machine's glibc, and that is 2.36 or later. Packages
/// are built with another linker, for an older one.
fn loads_packed_relocations() -> bool {
    let is_native = std::env::var("TARGET") == std::env::var("HOST")
        && std::env::var("CARGO_CFG_TARGET_ENV").is_ok_and(|name| name == "gnu")
        && std::env::var_os("RUSTC_LINKER").is_none();
    let minor = || {
        let line = output(Command::new("getconf").arg("GNU_LIBC_VERSION"))?;
        line.strip_prefix("glibc 2.")?.split('.').next()?.trim().parse::<u32>().ok()
    };
    is_native && minor().is_some_and(|minor| minor >= 36)
}

fn is_release() -> bool {
    std::env::var("PROFILE").is_ok_and(|profile| profile == "release")
}

/// An optional environment variable.
fn setting(name: &str) -> Option<String> {
    println!("cargo:rerun-if-env-changed={name}");
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn output(command: &mut Command) -> Option<String> {
    let output = command.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
