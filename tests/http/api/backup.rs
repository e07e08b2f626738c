//! `GET /db/backup`: status, content type, and the result of a backup that fails midway.

use super::assert_text;
use super::nodes::{Calls, Single, address, pair};
use crate::support::group::LIMIT;
use crate::support::poll;
use std::io::Read;
use std::os::unix::fs::FileExt;

#[test]
fn a_backup_has_the_content_type_of_its_format() {
    let node = Single::start(&[]);
    node.execute(
        r#"["CREATE TABLE a(x)", "CREATE TABLE b(x)", "CREATE TABLE c AS SELECT zeroblob(99999)"]"#,
    );
    node.execute(r#"["DELETE FROM c"]"#);
    let fetch = |query: &str, content_type| {
        let answer = node.call("GET", &format!("/db/backup{query}"), "");
        assert_eq!((answer.status, answer.header("Content-Type")), (200, Some(content_type)));
        for name in ["Content-Encoding", "Content-Disposition", "X-Rqlite-Served-By"] {
            assert_eq!(answer.header(name), None, "{query}");
        }
        answer.reply.body
    };
    let file = |query| fetch(query, "application/octet-stream");
    // The header of a database tells whether it has a WAL, and free pages.
    let traits = |file: &[u8]| {
        assert!(file.starts_with(b"SQLite format 3\0"));
        (file[18] == 2, file[36..40] != [0; 4])
    };
    assert_eq!(traits(&file("")), (true, true));
    let mut unpacked = Vec::new();
    let packed = file("?fmt=delete&compress");
    flate2::read::MultiGzDecoder::new(&packed[..]).read_to_end(&mut unpacked).expect("gzip");
    assert_eq!(traits(&unpacked), (false, true));
    assert_eq!(traits(&file("?vacuum")), (false, false));
    let sql = String::from_utf8(fetch("?fmt=sql&tables=a,b", "application/sql")).expect("UTF-8");
    let has = |table| sql.contains(&format!("CREATE TABLE {table}("));
    assert_eq!(["a", "b", "c"].map(has), [true, true, false], "{sql}");
}

#[test]
fn backup_errors_are_plain_text_and_a_redirect_has_no_body() {
    let group = pair(&[]);
    let node = group.node(1);
    for query in ["fmt=sql&vacuum", "vacuum&fmt=DELETE"] {
        assert_text(
            &node.call("GET", &format!("/db/backup?{query}"), ""),
            500,
            "invalid backup format",
        );
    }
    let moved = node.call("GET", "/db/backup?redirect&fmt=sql", "");
    assert_eq!((moved.status, moved.body.as_str()), (301, ""));
    let location = format!("http://{}/db/backup?redirect&fmt=sql", address(group.node(0)));
    assert_eq!(moved.header("Location"), Some(&*location));
    assert_eq!(moved.header("Content-Type"), Some("application/octet-stream"));
}

#[test]
fn only_a_complete_backup_updates_the_last_backup_time() {
    let mut node = Single::start(&[]);
    node.execute(r#"["CREATE TABLE a AS SELECT zeroblob(200000)", "CREATE TABLE b AS SELECT 1"]"#);
    // The dump meets the damaged table after it has begun.
    let start = node.number("SELECT (rootpage - 1) * 4096 FROM sqlite_schema WHERE name = 'b'");
    assert_eq!(node.node.terminate().code, Some(0));
    let file = std::fs::File::options().write(true).open(node.launch().dir.join("db.sqlite"));
    file.expect("it exists").write_all_at(&[0xff; 4096], start as u64).expect("writable");
    let node = node.launch().start();
    let last = || node.call("GET", "/status?key=last_backup_time", "").body;
    let cut = node.client().get("/db/backup?fmt=sql&noleader").map(|it| it.status);
    assert!(cut.is_err(), "a started response can only be cut off: {cut:?}");
    node.wait_for_log("a backup was cut off and is incomplete");
    assert_eq!(last().trim(), "{}");
    assert_eq!(node.call("GET", "/db/backup?fmt=sql&noleader&tables=a", "").status, 200);
    poll("the time of the backup", LIMIT, || last().starts_with("\"20").then_some(()));
}
