//! Tells the compiler what the binary shall say of itself, and the linker how to order its code.
//! Reads no clock and no repository, so that equal sources give equal binaries.

use std::path::PathBuf;
use std::process::Command;

/// The linker script that puts the code of every day side by side, so that a node needs less
/// memory. `tests/bench/hot_code.py` writes it.
const HOT_CODE: &str = ".cargo/hot-code.ld";

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-env-changed=FERROLITE_COMMIT");
    println!("cargo:rerun-if-env-changed=SOURCE_DATE_EPOCH");
    println!("cargo:rerun-if-env-changed=CFLAGS");
    let flags = std::env::var("CFLAGS").unwrap_or_default();
    assert!(
        flags.split_whitespace().any(|flag| flag == "-ffp-contract=off"),
        "SQLite must be compiled with -ffp-contract=off in CFLAGS (see .cargo/config.toml): replicas on different processors \
         would compute different numbers"
    );
    let commit = std::env::var("FERROLITE_COMMIT").unwrap_or_default();
    let commit = if commit.is_empty() { "unknown" } else { commit.as_str() };
    println!("cargo:rustc-env=FERROLITE_COMMIT={commit}");
    let time = std::env::var("SOURCE_DATE_EPOCH").unwrap_or_default();
    let time = if time.is_empty() { "unknown" } else { time.as_str() };
    println!("cargo:rustc-env=FERROLITE_BUILD_TIME={time}");
    println!(
        "cargo:rustc-env=FERROLITE_TOOLCHAIN=rustc{}",
        rustc_version().as_deref().unwrap_or("-unknown")
    );
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "release") {
        order_code();
    }
}

/// GNU ld and LLD understand the script. With another linker the program works without it.
fn order_code() {
    println!("cargo:rerun-if-changed={HOT_CODE}");
    let root = std::env::var("CARGO_MANIFEST_DIR").unwrap_or_default();
    let argument = format!("-T{root}/{HOT_CODE}");
    if links_with(&argument) == Some(true) {
        println!("cargo:rustc-link-arg-bins={argument}");
    } else {
        println!("cargo:warning=the linker refuses {HOT_CODE}: a node will need 5 MB more memory");
    }
}

/// Whether the linker of this build makes an empty program with this argument. `None`: it could not
/// be tried.
fn links_with(argument: &str) -> Option<bool> {
    let var = |name| std::env::var(name).ok();
    let dir = PathBuf::from(var("OUT_DIR")?);
    let source = dir.join("empty.rs");
    std::fs::write(&source, "fn main() {}").ok()?;
    let output = Command::new(var("RUSTC")?)
        .args(var("CARGO_ENCODED_RUSTFLAGS")?.split_terminator('\x1f'))
        .args(var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .args(["--target", &var("TARGET")?, &format!("-Clink-arg={argument}"), "--out-dir"])
        .args([dir, source])
        .output();
    Some(output.ok()?.status.success())
}

/// The second word of `rustc --version`: `1.95.0` or `1.97.0-nightly`.
fn rustc_version() -> Option<String> {
    let rustc = std::env::var_os("RUSTC")?;
    let output = Command::new(rustc).arg("--version").output().ok()?;
    String::from_utf8(output.stdout).ok()?.split_whitespace().nth(1).map(str::to_string)
}
