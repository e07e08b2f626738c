//! What a replica held at each moment, to compare with what its continuous backups restore.

use crate::support::group::{Group, LIMIT, status};
use crate::support::{TempDir, poll};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_services::backup::continuous::catalog::{BadObjects, Catalog, Moment};
use ferrolite_services::backup::continuous::fingerprint::Fingerprint;
use ferrolite_services::backup::continuous::replay;
use ferrolite_services::backup::destination::Destination;
use ferrolite_services::backup::storage::Location;
use ferrolite_sql::HashSource;
use ferrolite_sql::integrity::hash;
use raft::Index;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Each restores one moment after the other.
pub const COMPARING_THREADS: usize = 4;

pub type Seen = BTreeMap<Index, hash::LogicalHash>;

/// Writes the configuration. Returns its path, and the directory of the backups.
pub fn configure(dir: &Path, more: &Value) -> (String, PathBuf) {
    let place = dir.join("place");
    let mut config = json!({
        "version": 1,
        "type": "file",
        "continuous": true,
        "lag": "200ms",
        "sub": {"dir": place},
    });
    let more = more.as_object().expect("an object").clone();
    config.as_object_mut().expect("an object").extend(more);
    let path = dir.join("backup.json");
    std::fs::write(&path, config.to_string()).expect("the directory can be written");
    (format!("-auto-backup={}", path.display()), place)
}

pub fn place(dir: &Path) -> Destination {
    let cancel = Cancel::default();
    let location = Location::from_text(dir.to_str().expect("a text")).expect("a path");
    Destination {
        storage: location.open_directory(&cancel).expect("a directory"),
        cancel,
        keys: Default::default(),
    }
}

/// Reads what the node holds now.
pub fn look(data: &Path, seen: &mut Seen) {
    // An entry may be half applied, or the file is just being replaced.
    let Ok(source) = HashSource::pin(&data.join("db.sqlite")) else { return };
    let index = source.applied().index;
    let hash = source.hash(&AtomicBool::new(false)).ok().flatten();
    if let Some(hash) = hash {
        let before = seen.insert(index, hash);
        assert!(before.is_none_or(|before| before == hash), "two replicas differ at {index}");
    }
}

pub fn applied(group: &Group) -> Index {
    let applied = status(group.node(group.leader()), "store.raft.applied_index");
    Index(applied.as_u64().expect("a number"))
}

pub fn wait_until_sent(group: &Group, upto: Index) {
    poll("the place to have everything", LIMIT, || {
        let backups = status(group.node(group.leader()), "continuous_backups");
        let sent = backups["sent_index"].as_u64()?;
        (sent >= upto.0 && backups["copy_index"].is_u64()).then_some(())
    });
}

/// Restores each of the moments, by its index and by its time.
pub fn compare(dir: &Path, seen: &Seen, oldest: Index) -> usize {
    let place = place(dir);
    let catalog = Catalog::read(&*place.storage).expect("the place answers");
    let (_, backups) = catalog.clusters.first_key_value().expect("there is one cluster");
    let rules =
        [false, true].map(|fk| Fingerprint::now(fk).expect("SQLite tells its options").digest());
    let restored = |moment: Moment| {
        let scratch = TempDir::new("any-moment-restored");
        let plan = backups.plan(moment, &rules, &BadObjects::new());
        let plan = plan.unwrap_or_else(|why| panic!("{moment:?}: {why:?}"));
        let replay =
            replay::run(&place, &plan, moment, BTreeMap::new(), scratch.path(), &mut |_| {});
        let replay = replay.unwrap_or_else(|trouble| panic!("{moment:?}: {trouble}"));
        let found = hash::of_connection(replay.database.connection()).expect("it can be read");
        (replay.applied().index, replay.time_us, found)
    };
    let check = |index: Index, expected: hash::LogicalHash| {
        let (applied, time_us, found) = restored(Moment::Index(index));
        assert_eq!(applied, index);
        assert_eq!(found, expected, "entry {index}: another database than a replica held");
        // Entries without a time may follow, and belong to the same time.
        let (applied, _, found) = restored(Moment::Time(time_us));
        assert!(applied >= index, "{time_us} us is entry {index}, and not {applied}");
        let expected = match seen.get(&applied) {
            Some(expected) => *expected,
            None => restored(Moment::Index(applied)).2,
        };
        assert_eq!(found, expected, "{time_us} us: another database");
    };
    let moments: Vec<_> = seen.range(oldest..).collect();
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..COMPARING_THREADS {
            scope.spawn(|| {
                while let Some((index, expected)) =
                    moments.get(next.fetch_add(1, Ordering::Relaxed))
                {
                    check(**index, **expected);
                }
            });
        }
    });
    moments.len()
}
