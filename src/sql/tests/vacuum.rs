//! The estimate of what a VACUUM saves.

use super::Node;
use ferrolite_sqlite::files::vacuum::savings;

#[test]
fn the_estimate_is_never_below_the_result_and_at_most_about_twice_that() {
    for shape in ["(id INTEGER PRIMARY KEY, x)", "(id PRIMARY KEY, x) WITHOUT ROWID", "(id, x)"] {
        for length in ["0", "300", "1010", "1370", "2050", "4070", "id % 2 * 4050", "id * 7"] {
            let mut node = Node::new();
            node.execute(&[
                &format!("CREATE TABLE t{shape}"),
                "INSERT INTO t WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s \
                 LIMIT 500) SELECT i, zeroblob(4000) FROM s",
                &format!("UPDATE t SET x = zeroblob({length})"),
            ]);
            let used = node.integer("PRAGMA page_count") - node.integer("PRAGMA freelist_count");
            let estimate = used - (savings(node.writer.path()) / 4096) as i64;
            node.execute(&["VACUUM"]);
            let result = node.integer("PRAGMA page_count");
            let is_near = (result..2 * result + 8).contains(&estimate);
            assert!(is_near, "{shape}, {length}: {estimate} for {result} pages");
        }
    }
}
