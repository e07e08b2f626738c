//! Compiles an extension of SQLite for tests.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// Runs cargo in this package, and returns its output.
fn cargo(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO"))
        .args(arguments)
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("cargo writes text")
}

/// Where the headers of the bundled SQLite are.
fn headers() -> &'static Path {
    static HEADERS: OnceLock<PathBuf> = OnceLock::new();
    HEADERS.get_or_init(|| {
        // A build fetches only the packages of this platform, so cargo must not look for others.
        let version = cargo(&["-vV"]);
        let host = version.lines().find_map(|line| line.strip_prefix("host: "));
        let platform = format!("--filter-platform={}", host.expect("cargo names its platform"));
        let metadata = cargo(&["metadata", "--offline", "--format-version=1", &platform]);
        let metadata: serde_json::Value =
            serde_json::from_str(&metadata).expect("cargo writes JSON");
        let packages = metadata["packages"].as_array().expect("a list of packages");
        let bindings = packages.iter().find(|package| package["name"] == "libsqlite3-sys");
        let manifest = bindings.and_then(|package| package["manifest_path"].as_str());
        let manifest = Path::new(manifest.expect("the server needs the package"));
        manifest.parent().expect("a file has a directory").join("sqlite3")
    })
}

/// Compiles `tests/database/extensions/sample.c` with these definitions into `dir`, under this
/// name.
pub fn compile(dir: &Path, name: &str, definitions: &[&str]) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/database/extensions/sample.c");
    let library = dir.join(name);
    std::fs::create_dir_all(dir).expect("the directory is writable");
    let output = Command::new("cc")
        .args(["-Wall", "-Wextra", "-O2", "-shared", "-fPIC"])
        .args(definitions.iter().map(|definition| format!("-D{definition}")))
        .arg("-I")
        .arg(headers())
        .arg("-o")
        .args([&library, &source])
        .output()
        .expect("a C compiler is installed; the bundled SQLite needs it too");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    library
}
