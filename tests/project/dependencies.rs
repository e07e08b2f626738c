//! What the project may depend on. The allowed licences are in `.cargo/deny.toml`.
//!
//! Needs no network: cargo reads the packages that the build has fetched.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

/// Packages that bring an async runtime. Ferrolite runs on threads of the system.
const RUNTIMES: &[&str] = &["tokio", "async-std", "smol", "async-executor", "glommio", "monoio"];

/// The name and the features of every package that `cargo tree` prints with these arguments.
fn packages(arguments: &[&str]) -> BTreeSet<(String, String)> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--prefix", "none", "--format", "{p}|{f}|"])
        .args(arguments)
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    let package = |line: &str| {
        let (package, rest) = line.split_once('|')?;
        let name = package.split(' ').next()?;
        Some((name.to_owned(), rest.split('|').next()?.to_owned()))
    };
    let packages: BTreeSet<_> = text.lines().filter_map(package).collect();
    assert!(packages.len() > 20, "cargo tree names only these packages:\n{text}");
    packages
}

/// Licences ask that a program which contains the code names its authors.
#[test]
fn every_package_in_the_program_is_named_under_licenses() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/api/licenses.txt");
    let text = std::fs::read_to_string(path).expect("the file is part of the project");
    let is_part = |c: char| c.is_alphanumeric() || c == '-' || c == '_';
    let named: BTreeSet<&str> = text.split(|c| !is_part(c)).collect();
    let missing: Vec<_> = packages(&["--package", "ferrolite", "--edges", "normal"])
        .into_iter()
        .map(|(name, _)| name)
        .filter(|name| !name.starts_with("ferrolite") && !named.contains(name.as_str()))
        .collect();
    assert!(missing.is_empty(), "src/api/licenses.txt lacks {missing:?}");
}

#[test]
fn the_program_is_built_without_the_hooks_for_tests() {
    for (name, features) in packages(&["--workspace", "--edges", "normal"]) {
        assert!(!features.split(',').any(|it| it == "testing"), "{name} has {features}");
    }
}

#[test]
fn no_dependency_is_an_async_runtime() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("Cargo.lock");
    let lock = std::fs::read_to_string(path).expect("Cargo.lock is part of the project");
    let packages: BTreeSet<&str> =
        lock.lines().filter_map(|line| line.strip_prefix("name = \"")?.strip_suffix('"')).collect();
    assert!(packages.contains("ferrolite"), "Cargo.lock could not be read");
    let found: Vec<_> = RUNTIMES.iter().filter(|name| packages.contains(**name)).collect();
    assert!(found.is_empty(), "Cargo.lock has {found:?}: choose a library that needs no runtime");
}
