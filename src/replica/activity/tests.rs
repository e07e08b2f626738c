//! Tests of the registry.

use super::*;
use ferrolite_base::auth::Credentials;
use raft::{Index, Term};

fn user(name: &str, password: &str) -> Callers {
    Credentials::new(name.to_owned(), password.to_owned()).unwrap().into()
}

fn begin(registry: &Arc<Registry>, kind: Kind, name: &str) -> Activity {
    registry.begin(kind, Client { callers: &user(name, "p"), key: None }, ["SELECT 1"])
}

#[test]
fn a_late_cancellation_misses_the_next_user_of_the_slot() {
    let registry = Arc::new(Registry::default());
    let first = begin(&registry, Kind::Read, "a");
    let (serial, label) = (first.serial, first.label());
    assert_eq!(registry.cancel(Target::Serial(serial)), Found::Cancelled);
    let watching = first.watch();
    assert!(cancel::is_work_unwanted());
    drop((watching, first));
    assert!(!cancel::is_work_unwanted());
    let second = begin(&registry, Kind::Read, "b");
    assert_eq!(registry.cancel(Target::Serial(serial)), Found::Nothing);
    registry.logged(label, LogId::default());
    assert!(!second.is_cancelled() && registry.list(9).0[0].write.is_none());
    assert_ne!(registry.process(), Registry::default().process());
}

#[test]
fn a_key_cancels_only_with_the_same_credentials_and_only_during_its_request() {
    let registry = Arc::new(Registry::default());
    let (ann, key) = (user("ann", "p"), Some(&b"k"[..]));
    let keyless = begin(&registry, Kind::Read, "ann");
    let transaction = begin(&registry, Kind::Transaction, "ann");
    let cancel = |callers, key| registry.cancel(Target::RequestOf(Client { callers, key }));
    transaction.runs(Client { callers: &ann, key }, "SELECT 2");
    transaction.idles();
    assert_eq!(cancel(&ann, key), Found::Nothing);
    transaction.runs(Client { callers: &ann, key: Some(b"k\nrequest 2") }, "SELECT 3");
    let others = [user("bob", "p"), user("ann", "wrong"), Callers::default()];
    assert!(others.iter().all(|other| cancel(other, key) == Found::Nothing));
    assert_eq!((cancel(&ann, None), cancel(&ann, Some(b"l"))), (Found::Nothing, Found::Nothing));
    assert_eq!(cancel(&ann, key), Found::Cancelled);
    assert!(transaction.is_cancelled() && !keyless.is_cancelled());
}

#[test]
fn a_transaction_is_cancelled_or_commits_but_not_both() {
    let registry = Arc::new(Registry::default());
    let [cancelled, committed] = ["a", "b"].map(|name| begin(&registry, Kind::Transaction, name));
    let (tx, released) = crossbeam_channel::bounded(1);
    cancelled.locks(7, move || tx.send(()).unwrap());
    assert!(committed.commits());
    assert_eq!(registry.cancel(Target::Serial(committed.serial)), Found::Nothing);
    assert_eq!(registry.cancel(Target::Serial(cancelled.serial)), Found::Cancelled);
    assert!(released.try_recv().is_ok() && !cancelled.commits());
}

#[test]
fn equal_writes_of_two_users_are_told_apart_by_their_entries() {
    let registry = Arc::new(Registry::default());
    let entry = |index| LogId { term: Term(1), index: Index(index) };
    let [a, b] = ["a", "b"].map(|name| begin(&registry, Kind::Write, name));
    assert_eq!(registry.cancel(Target::Serial(a.serial)), Found::Write(None));
    registry.logged(b.label(), entry(5));
    registry.logged(a.label(), entry(6));
    assert_eq!(registry.user_of(&[WriteRef::Entry(entry(5))]).as_deref(), Some("b"));
    let found = registry.cancel(Target::Serial(a.serial));
    assert_eq!(found, Found::Write(Some(WriteRef::Entry(entry(6)))));
}

#[test]
fn the_list_and_the_memory_are_bounded() {
    let registry = Arc::new(Registry::default());
    let (callers, long) = (Callers::default(), "ä".repeat(SQL_BYTES_MAX));
    let client = Client { callers: &callers, key: None };
    let write = |_| registry.begin(Kind::Write, client, ["x", long.as_str(), "y"]);
    let writes: Vec<_> = (0..2 * SLOTS_KEPT).map(write).collect();
    let transaction = begin(&registry, Kind::Transaction, "a");
    let (listed, omitted) = registry.list(2);
    assert_eq!((listed[0].serial, listed[1].serial), (transaction.serial, writes[0].serial));
    assert_eq!(omitted, 2 * SLOTS_KEPT - 1);
    assert_eq!(listed[1].sql, format!("x; {}...", "ä".repeat(510)));
    drop((writes, transaction));
    assert!(registry.state.lock().slots.is_empty());
}
