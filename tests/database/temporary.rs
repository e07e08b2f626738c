//! Large sorts need no writable directory besides the data directory.

use crate::support::group::LIMIT;
use crate::support::{Launch, TempDir, poll};
use std::fs;

#[test]
fn a_large_index_is_sorted_in_the_data_directory() {
    let dir = TempDir::new("temporary");
    let data = dir.path().join("n1");
    let launch = Launch::new(&data, &[]).env("SQLITE_TMPDIR", "");
    let node = launch.env("TMPDIR", dir.path().join("missing")).start();
    let rows = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c WHERE n < 300000)";
    node.execute(&format!(r#"["CREATE TABLE t AS {rows} SELECT printf('%080d', n) x FROM c"]"#));
    // A temporary file has no name. Only the descriptors of the process show it.
    let unnamed = || {
        let open = fs::read_dir(format!("/proc/{}/fd", node.pid())).ok()?.flatten();
        let mut paths = open.filter_map(|fd| fs::read_link(fd.path()).ok());
        paths.find(|path| path.to_string_lossy().ends_with("(deleted)"))
    };
    let found = poll("a temporary file", LIMIT, || {
        std::thread::scope(|scope| {
            let sort =
                scope.spawn(|| node.execute(r#"["CREATE INDEX i ON t(x)", "DROP INDEX i"]"#));
            poll("the sort", LIMIT, || unnamed().map(Some).or(sort.is_finished().then_some(None)))
        })
    });
    assert_eq!(found.parent(), data.canonicalize().ok().as_deref());
    node.wait_for_log("TMPDIR is ignored");
}
