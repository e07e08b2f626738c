//! An operator recovers a node whose log says more than its database.

use super::super::Node;
use super::*;
use crate::command::{Action, Request, Statement};
use crate::config::{RaftTiming, SnapshotConfig};
use crate::db::tests::Scratch;
use raft::{Entry, Suffrage, Term};
use std::path::Path;
use std::time::Duration;

fn open(dir: &Path, skip_entry: Option<Index>) -> Store {
    let second = Duration::from_secs(1);
    let options = NodeOptions {
        data_dir: dir.to_owned(),
        node_id: "a".to_owned(),
        raft_address: "a:1".to_owned(),
        foreign_keys: false,
        readers_max: 0,
        read_timeout: second,
        wal_segment_bytes: 1 << 20,
        apply_timeout: second,
        retires_when_removed: false,
        timing: RaftTiming {
            heartbeat_timeout: second,
            election_timeout: second,
            leader_lease_timeout: second,
            commit_timeout: second,
        },
        snapshot: SnapshotConfig { entries: 1000, wal_bytes: None, interval: second },
        skip_entry,
        is_archived: false,
        disk_free_min: 0,
    };
    let origin = Origin::Joined { cluster: ClusterId(1) };
    Store::open(Node::lock(dir).unwrap(), options, origin).unwrap()
}

/// The others have answered these clients that their writes have failed.
#[test]
fn what_the_log_lets_fail_fails_also_when_an_operator_recovers_the_node() {
    let scratch = Scratch::new();
    let id = |index| LogId { term: Term(1), index: Index(index) };
    let execute = |sql: &str| {
        let statement = Statement { sql: sql.to_owned(), parameters: Vec::new() };
        Action::Execute(Request { statements: vec![statement], ..Request::default() })
    };
    let actions = [
        execute("CREATE TABLE t(x)"),
        execute("INSERT INTO t VALUES('the nodes let it fail')"),
        execute("INSERT INTO t VALUES('good')"),
        Action::Skip { entry: id(2) },
        execute("INSERT INTO t VALUES('the operator lets it fail')"),
    ];
    let entries: Vec<Entry> = (1..)
        .zip(&actions)
        .map(|(index, action)| Entry {
            id: id(index),
            kind: EntryKind::Command,
            payload: Command::encode_unstamped(action, None).into(),
        })
        .collect();
    let mut store = open(scratch.dir(), None);
    let hard_state = raft::HardState { term: Term(1), voted_for: None };
    let batch = Batch { hard_state: Some(&hard_state), entries: &entries, ..Batch::default() };
    store.wal.append(&batch).unwrap();
    store.wal.sync().unwrap();
    drop(store);
    let mut store = open(scratch.dir(), Some(Index(5)));
    let (id, incarnation) = (NodeId("a".into()), Incarnation(1));
    let member = Member { id, incarnation, suffrage: Suffrage::Voter, address: "a:1".into() };
    store.recover_by_hand(vec![member], true).unwrap();
    assert_eq!(store.writer.connection().query_texts("SELECT x FROM t").unwrap(), ["good"]);
}

#[test]
fn a_start_finishes_the_epoch_that_a_crash_has_interrupted() {
    for steps in 0..3 {
        let scratch = Scratch::new();
        let mut store = open(scratch.dir(), None);
        let id = LogId { term: Term(1), index: Index(1) };
        let entries = [Entry { id, kind: EntryKind::Noop, payload: Vec::new().into() }];
        let hard_state = raft::HardState { term: Term(1), voted_for: None };
        let batch = Batch { hard_state: Some(&hard_state), entries: &entries, ..Batch::default() };
        store.wal.append(&batch).unwrap();
        store.wal.sync().unwrap();
        let (cluster, parent) = (ClusterId(2), store.cluster());
        let done = Epoch::recovered(cluster, (parent, id.index), id, None);
        let cause = Cause::Recovery { parent, start: id, is_pending: true };
        Epoch { cause, ..done.clone() }.write(scratch.dir()).unwrap();
        (steps > 0).then(|| store.writer.set_cluster(cluster).unwrap());
        (steps > 1).then(|| store.wal.set_cluster(cluster).unwrap());
        drop(store);
        for _ in 0..2 {
            let store = open(scratch.dir(), None);
            assert_eq!(
                (Epoch::read(scratch.dir(), store.cluster()), store.log_end()),
                (Some(done.clone()), id),
                "{steps}"
            );
            assert_eq!(store.found.hard_state, hard_state);
        }
    }
}
