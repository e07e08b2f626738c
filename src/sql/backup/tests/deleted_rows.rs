//! Generated writes with a marker in each value. A backup must hold only the markers of live rows.

use super::*;
use crate::rng::Rng;
use std::collections::BTreeSet;

const TABLES: [&str; 3] = ["t", "w", "d"];
const MARKER_BYTES: usize = 9;

fn markers(bytes: &[u8]) -> BTreeSet<&[u8]> {
    let is_marker = |it: &&[u8]| match it {
        [b'<', b'm', number @ .., b'>'] => number.iter().all(u8::is_ascii_digit),
        _ => false,
    };
    bytes.windows(MARKER_BYTES).filter(is_marker).collect()
}

#[test]
fn no_backup_holds_a_deleted_row() {
    for seed in 0..3 {
        let (mut node, mut rng) = (Node::new(), Rng::new(seed));
        let mut below = |end: usize| rng.below(end as u64) as usize;
        node.execute(&[
            "CREATE TABLE t(id INTEGER PRIMARY KEY, a)",
            "CREATE INDEX i ON t(a)",
            "CREATE TABLE w(a PRIMARY KEY, id) WITHOUT ROWID",
            "CREATE TABLE d(id, a)",
        ]);
        for step in 1..=1500 {
            let (table, id) = (TABLES[below(3)], below(400));
            let times = [1, 1, 2, 5, 30, 300, 900, 2500][below(8)];
            let value = format!("replace(hex(zeroblob({times})), '00', '<m{step:06}>')");
            let last = id + [0, 3, 30][below(3)];
            node.execute(&[&match below(200) {
                0 => "DROP TABLE d; CREATE TABLE d(id, a)".to_owned(),
                1..30 => format!("DELETE FROM {table} WHERE id BETWEEN {id} AND {last}"),
                30..60 => format!("UPDATE OR REPLACE {table} SET a = {value} WHERE id = {id}"),
                _ => format!("INSERT OR REPLACE INTO {table}(id, a) VALUES({id}, {value})"),
            }]);
            if step % 500 > 0 {
                continue;
            }
            let rows = "SELECT a FROM t UNION ALL SELECT a FROM w UNION ALL SELECT a FROM d";
            let live = texts(node.writer.connection(), rows).concat();
            let live_markers = markers(live.as_bytes());
            assert!(live_markers.len() > 50);
            for format in BINARY {
                let (file, scratch) = (bytes(opened(&node, format)), Scratch::new());
                let left = markers(&file).difference(&live_markers).count();
                assert_eq!(left, 0, "seed {seed}, step {step}");
                let (copy, _) = saved(&scratch, &file);
                assert_eq!(texts(&copy, "PRAGMA integrity_check"), ["ok"]);
                assert!(texts(&copy, rows).concat() == live);
            }
        }
    }
}
