//! What the project may depend on: licences that allow any use, and no async runtime.
//!
//! Needs no network: cargo reads the packages that the build has fetched.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

const LICENCES: &[&str] = &[
    "0BSD",
    "Apache-2.0",
    "Apache-2.0 WITH LLVM-exception",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "CC0-1.0",
    "ISC",
    "MIT",
    "MIT-0",
    "Unicode-3.0",
    "Unlicense",
    "Zlib",
];

/// Packages that bring an async runtime. Ferrolite runs on threads of the system.
const RUNTIMES: &[&str] = &["tokio", "async-std", "smol", "async-executor", "glommio", "monoio"];

/// True if one of the alternatives of an SPDX expression needs only allowed licences. Old packages
/// write `/` for `OR`.
fn is_allowed(expression: &str) -> bool {
    let expression = expression.replace('/', " OR ").replace(['(', ')'], "");
    expression.split(" OR ").any(|alternative| {
        alternative.split(" AND ").all(|licence| LICENCES.contains(&licence.trim()))
    })
}

/// The name of every package that `cargo tree` prints with these arguments, and one `detail` of
/// it: `{l}` is its licence, and `{f}` its features.
fn packages(detail: &str, arguments: &[&str]) -> BTreeSet<(String, String)> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--prefix", "none", "--format", &format!("{{p}}|{detail}|")])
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

#[test]
fn every_dependency_has_an_allowed_licence() {
    let refused: Vec<_> = packages("{l}", &["--workspace", "--edges", "all"])
        .iter()
        .filter(|(_, licence)| !is_allowed(licence))
        .map(|(package, licence)| format!("{package}: `{licence}`"))
        .collect();
    assert!(
        refused.is_empty(),
        "licences that are not in the list of tests/project/dependencies.rs:\n{}",
        refused.join("\n")
    );
}

/// Licences ask that a program which contains the code names its authors.
#[test]
fn every_package_in_the_program_is_named_under_licenses() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/api/licenses.txt");
    let text = std::fs::read_to_string(path).expect("the file is part of the project");
    let is_part = |c: char| c.is_alphanumeric() || c == '-' || c == '_';
    let named: BTreeSet<&str> = text.split(|c| !is_part(c)).collect();
    let missing: Vec<_> = packages("{l}", &["--package", "ferrolite", "--edges", "normal"])
        .into_iter()
        .map(|(name, _)| name)
        .filter(|name| !name.starts_with("ferrolite") && !named.contains(name.as_str()))
        .collect();
    assert!(missing.is_empty(), "src/api/licenses.txt lacks {missing:?}");
}

#[test]
fn the_program_is_built_without_the_hooks_for_tests() {
    for (name, features) in packages("{f}", &["--workspace", "--edges", "normal"]) {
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

#[test]
fn licence_expressions_are_understood() {
    for (expression, expected) in [
        ("MIT", true),
        ("MIT/Apache-2.0", true),
        ("GPL-3.0 OR MIT", true),
        ("(MIT OR Apache-2.0) AND Unicode-3.0", true),
        ("BSD-3-Clause AND GPL-2.0", false),
        ("GPL-3.0", false),
        ("", false),
    ] {
        assert_eq!(is_allowed(expression), expected, "{expression}");
    }
}
