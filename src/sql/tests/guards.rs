//! An entry neither sees nor changes what other work has left on its thread.

use crate::apply::entry_guard::{EntryGuard, EntryInputs};
use crate::policy::random::{self, Random};
use crate::policy::{change_counts, clock, grants};
use crate::tests::{Node, execute, request, show};
use ferrolite_base::command::{Action, FeatureLevel, Grants, Settings};

fn node_at(level: FeatureLevel) -> Node {
    let mut node = Node::new();
    node.one(Action::Configure(Settings::new(level, false)));
    node
}

#[test]
fn entries_ignore_the_state_of_their_thread_and_restore_it() {
    let insert = "INSERT INTO t VALUES(random(), datetime(), changes(), total_changes())";
    let log = [
        execute(&["CREATE TABLE t(a, b, c, d)"]),
        execute(&[insert, "not SQL", insert]),
        execute(&["BEGIN", insert, "COMMIT", "VACUUM", insert]),
        request(&["SELECT * FROM t"]),
    ];
    for level in [FeatureLevel::SECOND, FeatureLevel::FOURTH, FeatureLevel::SIXTH] {
        let apply = |mut node: Node| Vec::from_iter(node.apply(log.to_vec()).iter().map(show));
        let expected = apply(node_at(level));
        assert_eq!(expected[3][0].matches("2023-11-14").count(), 4, "{expected:?}");
        assert!(!clock::is_frozen());
        assert_eq!(random::drawn(), 0);

        let node = node_at(level);
        let grants = Some(Grants::of("read:t"));
        let _other = EntryGuard::enter(EntryInputs {
            time_us: 1,
            index: 1,
            seed: 1,
            grants,
            may_split: true,
        });
        random::restart(Random::for_statement(1, 2, 3));
        change_counts::override_changes(0, 77);
        assert_eq!(apply(node), expected);
        assert!(clock::is_frozen() && grants::in_force().is_some());
        assert_eq!(random::draw(), Random::for_statement(1, 2, 3).next_u64());
        assert_eq!(change_counts::changes(0, 0), 77);
    }
}

/// Maintenance runs no statement of a client, but it draws rowids if the largest one is taken.
#[test]
fn maintenance_does_not_continue_the_random_numbers_of_the_entry_before() {
    let prepared = || {
        let mut node = node_at(FeatureLevel::SIXTH);
        node.execute(&[
            "ANALYZE",
            "INSERT INTO sqlite_stat1(rowid, tbl) VALUES(9223372036854775807, 'other')",
            "CREATE TABLE t(a UNIQUE)",
            "INSERT INTO t VALUES(random())",
        ]);
        node
    };
    let optimized = |mut node: Node| {
        node.one(Action::Optimize { mask: 0xfffe });
        node.integer("SELECT rowid FROM sqlite_stat1 WHERE tbl = 't'")
    };
    let restarted = prepared().restart();
    let on_new_thread = std::thread::spawn(move || optimized(restarted)).join().unwrap();
    assert!(on_new_thread > 1 << 32, "the rowid is random");
    assert_eq!(optimized(prepared()), on_new_thread);

    // With the same numbers in each entry, SQLite would give up after 100 collisions.
    let mut later = prepared();
    later.one(Action::Barrier);
    assert_ne!(optimized(later), on_new_thread);
}
