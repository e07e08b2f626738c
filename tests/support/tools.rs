//! Programs and rights that some tests need besides what the README asks for.
//!
//! On a machine without them, such a test is left out and says so. Where the variable `CI` is set,
//! it fails instead, so that no test is left out unnoticed.

use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

/// The programs, and the Debian packages that have them.
const PACKAGES: [(&str, &str); 8] = [
    ("age", "age"),
    ("age-keygen", "age"),
    ("curl", "curl"),
    ("dnsmasq", "dnsmasq-base"),
    ("etcd", "etcd-server"),
    ("ip", "iproute2"),
    ("openssl", "openssl"),
    ("python3", "python3"),
];

/// Stands among the programs for the right to make networks and mounts.
pub const ROOT: &str = "root";

/// Begins a test that needs these programs. Without them the test ends here.
macro_rules! needs {
    ($($program:expr),+) => {
        if !$crate::support::tools::are_there(&[$($program),+]) {
            return;
        }
    };
}
pub(crate) use needs;

/// Whether the machine has all of these programs. If not, says which one is missing.
///
/// # Panics
/// One is missing, and the variable `CI` is set.
pub fn are_there(programs: &[&str]) -> bool {
    let Some(advice) = programs.iter().find_map(|program| advice(program)) else { return true };
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    assert!(std::env::var_os("CI").is_none(), "{test} cannot run: {advice}");
    // Unlike `eprintln`, this shows in the output of a test that passes.
    let note = format!("LEFT OUT: {test}: {advice}\n");
    let _ = std::io::stderr().write_all(note.as_bytes());
    false
}

/// What to do about a missing program. `None`: it is there.
fn advice(program: &str) -> Option<String> {
    if program == ROOT {
        return (!may_isolate()).then(|| "run it as root".to_owned());
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    if std::env::split_paths(&path).any(|dir| dir.join(program).is_file()) {
        return None;
    }
    if program == "minio" {
        return Some("minio is missing: install minio-server from conda-forge".to_owned());
    }
    if program == "consul" {
        return Some("consul is missing: install it from conda-forge".to_owned());
    }
    let package = PACKAGES.iter().find(|(name, _)| *name == program);
    let (_, package) = package.unwrap_or_else(|| panic!("no package is known for {program}"));
    Some(format!("{program} is missing: apt-get install {package}"))
}

/// Tries it: in some containers even root may not.
fn may_isolate() -> bool {
    static MAY: OnceLock<bool> = OnceLock::new();
    *MAY.get_or_init(|| {
        let mut command = Command::new("unshare");
        let tried = command.args(["--mount", "--net", "true"]).stderr(Stdio::null()).status();
        tried.is_ok_and(|status| status.success())
    })
}
