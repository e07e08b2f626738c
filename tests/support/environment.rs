//! Keeps the host's settings away from the programs that tests start.
//!
//! Nodes, other commands, `curl` and scripts all inherit the environment of this process. So it is
//! cleared once, before `main`. A test that wants a variable gives it to its own child.

use ferrolite_base::config::sources::meant_variable;

// The harness has no hook that runs before its threads start, but the C runtime has.
#[used]
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = clear;

extern "C" fn clear() {
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(is_setting) {
            // SAFETY: the process has no other thread yet.
            unsafe { std::env::remove_var(name) };
        }
    }
}

/// The variables of the tests themselves, such as `FERROLITE_SEEDS`, are not among these.
fn is_setting(name: &str) -> bool {
    let lower = name.to_ascii_lowercase().replace('_', "-");
    if let Some(flag) = lower.strip_prefix("ferrolite-") {
        return flag == "ca-cert" || meant_variable(name).is_some();
    }
    ["RUST_LOG", "NO_COLOR", "NOTIFY_SOCKET", "SQLITE_TMPDIR"].contains(&name)
        || ["RQLITE_", "CONSUL_"].iter().any(|prefix| name.starts_with(prefix))
        || lower.ends_with("-proxy")
}

/// The test runs itself again, with the variables set.
#[test]
fn settings_of_the_host_are_cleared_and_those_of_tests_stay() {
    const IS_CHILD: &str = "FERROLITE_TEST_ENVIRONMENT";
    let cleared = ["RUST_LOG", "http_proxy", "ALL_PROXY", "FERROLITE_NODE_ID", "RQLITE_HOST"];
    let kept = [
        "REQUIRE_ALL",
        "SEEDS",
        "LEVEL",
        "CHECKS",
        "MOMENTS",
        "KEEP_GOING",
        "TEST_SERVER",
        "TEST_SETUP",
    ]
    .map(|name| format!("FERROLITE_{name}"));
    let all = cleared.into_iter().chain(kept.iter().map(String::as_str));
    if std::env::var_os(IS_CHILD).is_some() {
        let found: Vec<_> = all.filter(|name| std::env::var_os(name).is_some()).collect();
        return assert_eq!(found, kept);
    }
    let output = std::process::Command::new(std::env::current_exe().unwrap())
        .arg("settings_of_the_host_are_cleared")
        .envs(all.chain([IS_CHILD]).map(|name| (name, "1")))
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
}
