//! Tells the program what to say of itself.
//! Reads no clock, so that equal sources give equal binaries.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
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
