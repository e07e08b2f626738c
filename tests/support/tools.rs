//! Programs and rights that some tests need besides what the README asks for.
//!
//! On a machine without them, such a test is left out. Rust's harness counts it as passed, so the
//! run ends with a list of these tests. With `FERROLITE_REQUIRE_ALL=1`, they fail instead.

use super::fault::SmallDisk;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

const REQUIRE_ALL: &str = "FERROLITE_REQUIRE_ALL";

/// The tests that were left out so far, each with its reason.
static LEFT_OUT: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());

/// The programs, and the Debian packages that have them.
const PACKAGES: [(&str, &str); 13] = [
    ("age", "age"),
    ("age-keygen", "age"),
    ("btrfs", "btrfs-progs"),
    ("curl", "curl"),
    ("dnsmasq", "dnsmasq-base"),
    ("etcd", "etcd-server"),
    ("ip", "iproute2"),
    ("openssl", "openssl"),
    ("prometheus", "prometheus"),
    ("promtool", "prometheus"),
    ("python3", "python3"),
    ("sqlite3", "sqlite3"),
    ("strace", "strace"),
];

/// Stands among the programs for the right to make network and mount namespaces.
pub const ROOT: &str = "root";
/// Stands for the right to mount a [`SmallDisk`].
pub const MOUNT: &str = "mount";
/// Stands for a kernel that can mount [`SmallDisk::btrfs`].
pub const BTRFS: &str = "a btrfs disk";
/// Stands for a loopback interface with IPv6.
pub const IPV6: &str = "IPv6";

/// Begins a test that needs these programs. Without them the test ends here.
macro_rules! needs {
    ($($program:expr),+) => {
        if !$crate::support::tools::are_there(&[$($program),+]) {
            return;
        }
    };
}
pub(crate) use needs;

/// Whether the machine has all of these programs. If not, the test counts as left out.
///
/// # Panics
/// One is missing, and `FERROLITE_REQUIRE_ALL` is 1.
pub fn are_there(programs: &[&str]) -> bool {
    let Some(advice) = programs.iter().find_map(|program| advice(program)) else { return true };
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    let is_required = std::env::var_os(REQUIRE_ALL).is_some_and(|value| value == "1");
    assert!(!is_required, "{test} cannot run: {advice}");
    let mut left_out = LEFT_OUT.lock();
    if left_out.is_empty() {
        // SAFETY: the function uses only a static and stderr, which both outlive `main`.
        unsafe { libc::atexit(list_left_out) };
    }
    left_out.insert(test.to_owned(), advice);
    false
}

/// Runs at the exit, so that the list follows the harness's own counts.
extern "C" fn list_left_out() {
    let left_out = LEFT_OUT.lock();
    for (test, advice) in left_out.iter() {
        eprintln!("LEFT OUT: {test}: {advice}");
    }
    eprintln!(
        "\nLEFT OUT, wholly or in part: {} of the tests above. {REQUIRE_ALL}=1 makes them fail.\n",
        left_out.len()
    );
}

/// What to do about a missing program. `None`: it is there.
fn advice(program: &str) -> Option<String> {
    if program == ROOT {
        return (!may_isolate())
            .then(|| "it needs root, with the right to make namespaces".to_owned());
    }
    if program == MOUNT {
        return (!SmallDisk::may_mount())
            .then(|| "it needs root, with the right to mount".to_owned());
    }
    if program == BTRFS {
        let is_missing = SmallDisk::btrfs("may-btrfs", 128 << 20).is_none();
        return is_missing.then(|| "it needs a kernel with btrfs and loop devices".to_owned());
    }
    if program == IPV6 {
        return TcpListener::bind("[::1]:0").err().map(|error| format!("it needs IPv6: {error}"));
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
