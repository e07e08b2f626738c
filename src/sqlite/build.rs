//! Compiles SQLite with Ferrolite's options and patches.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// These options are part of the replicated state machine; `sql::build_check` checks them at start.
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

/// `libsqlite3-sys` takes options only from the environment, which `cargo install` does not set.
/// So its source is compiled again here. Linked whole and first, this copy defines every symbol,
/// and the linker takes nothing from the other.
fn main() {
    println!("cargo:rerun-if-changed=patches");
    println!("cargo:rerun-if-changed=c");
    println!("cargo:rerun-if-env-changed=FERROLITE_SQLITE_DIR");
    let directory = std::env::var("FERROLITE_SQLITE_DIR")
        .ok()
        .filter(|directory| !directory.is_empty())
        .or_else(|| std::env::var("DEP_SQLITE3_INCLUDE").ok())
        .expect("libsqlite3-sys names its source; unset LIBSQLITE3_SYS_USE_PKG_CONFIG");
    let source = Path::new(&directory).join("sqlite3.c");
    println!("cargo:rerun-if-changed={}", source.display());
    let out = PathBuf::from(std::env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));

    let has_assertions = cfg!(feature = "sqlite-debug");
    let is_release = std::env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let mut build = cc::Build::new();
    // Level 3 is larger and no faster. Tests run real load, so they need level 1.
    build.opt_level(if is_release && !has_assertions { 2 } else { 1 }).warnings(false);
    if !is_release {
        build.debug(false);
    }
    // `cc` would put CFLAGS last, where they override ours.
    let usual = build.get_compiler().to_command();
    let mut compile = Command::new(usual.get_program());
    compile.args(usual.get_args().filter(|flag| !changes_results(flag)));
    let patched = out.join("sqlite3.c");
    compile.args(SQLITE_OPTIONS).args(EXACT_ARITHMETIC).arg("-include").arg(&patched);
    // This lets the compiler inline SQLite's public functions in SQLite itself.
    compile.arg("-fno-semantic-interposition");
    compile.args(has_assertions.then_some("-DSQLITE_DEBUG"));
    compile.args(["-c", "c/additions.c"]);

    let text = std::fs::read_to_string(&source).expect("the source of SQLite is readable");
    check_connection_fields(&text);
    let text = ["patches/3.54", "patches"].into_iter().fold(text, apply_patches);
    std::fs::write(&patched, text).expect("OUT_DIR is writable");
    let object = out.join("sqlite3.o");
    let status = compile.arg("-o").arg(&object).status().expect("a C compiler is installed");
    assert!(status.success(), "SQLite does not compile: {compile:?}");
    build.object(object).link_lib_modifier("+whole-archive").compile("ferrolite_sqlite3");
}

/// Applies the patches of a directory in the order of their names.
fn apply_patches(mut source: String, directory: &str) -> String {
    let mut paths: Vec<_> = std::fs::read_dir(directory)
        .expect("the patches are part of this crate")
        .map(|entry| entry.expect("the directory is readable").path())
        .filter(|path| path.extension().is_some_and(|ending| ending == "patch"))
        .collect();
    paths.sort();
    for path in paths {
        let text = std::fs::read_to_string(&path).expect("a patch is readable");
        let patch = diffy::Patch::from_str(&text)
            .unwrap_or_else(|error| panic!("{} is no unified diff: {error}", path.display()));
        source = diffy::apply(&source, &patch)
            .unwrap_or_else(|error| panic!("{} does not fit this SQLite: {error}", path.display()));
    }
    source
}

/// Whatever a connection remembers can make replicas differ, so somebody must review each field.
fn check_connection_fields(source: &str) {
    let reviewed = include_str!("c/connection_fields.txt").lines();
    let reviewed: Vec<_> =
        reviewed.filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace).collect();
    let (_, body) = source.split_once("\nstruct sqlite3 {").expect("SQLite has this struct");
    let (body, _) = body.split_once("\n};").expect("the struct ends");
    let code: String = body.split("/*").filter_map(|part| part.rsplit("*/").next()).collect();
    for declaration in code.split(';') {
        // The name stands before the parameters of a function, the size of an array or a bit field.
        let mut words = declaration
            .split([')', '[', ':'])
            .next()
            .unwrap_or_default()
            .rsplit(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        let name = words.find(|word| !word.is_empty()).filter(|name| *name != "endif");
        if let Some(name) = name.filter(|name| !reviewed.contains(name)) {
            panic!("struct sqlite3 has the new field {name}: see c/connection_fields.txt");
        }
    }
}

/// Flags of a packager that no later flag undoes.
fn changes_results(flag: &OsStr) -> bool {
    let flag = flag.to_string_lossy();
    ["-DSQLITE_", "-USQLITE_", "-Ofast", "-mfpmath=387"].iter().any(|bad| flag.starts_with(bad))
}
