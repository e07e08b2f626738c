//! Applies the leader's log again in four ways. Each must give the same outcomes, and the content
//! and the result digest that both nodes have.

use crate::judge::cluster::{Cluster, FOLLOWER, LEADER};
use crate::judge::trial::{Check, Finding};
use ferrolite::command::{Column, Outcome, StatementResult};
use ferrolite::db::{Fatal, HashSource, Item, LogicalHash, Writer, WriterOptions};
use raft::disk::FsDisk;
use raft::wal::{Wal, WalOptions};
use raft::{Index, LogId};
use rusqlite::{Connection, OpenFlags, ffi};
use std::cell::RefCell;
use std::fs;
use std::path::{Path, PathBuf};
use std::slice;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

type Entry = (LogId, Item);
type Replay = fn(&Replica, &[Entry]) -> Result<Vec<Outcome>, Fatal>;

const REPLAYS: [(&str, Replay); 4] = [
    ("as it came", as_it_came),
    ("in the largest groups", |replica, log| replica.open()?.apply_batch(log)),
    ("on a new connection for each entry", on_new_connections),
    ("reopened at every commit", |replica, log| {
        log.iter().map(|entry| with_crashes(replica, entry)).collect()
    }),
];

/// The leader's database before a program.
pub struct Base(PathBuf);

impl Base {
    pub fn take(cluster: &Cluster) -> Base {
        let path = cluster.database(LEADER);

        let source = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY)
            .expect("a database");
        let mut size = 0;
        // SAFETY: the connection is open. SQLite returns `size` bytes, which the caller frees.
        let file = unsafe {
            let bytes = ffi::sqlite3_serialize(source.handle(), c"main".as_ptr(), &mut size, 0);
            assert!(!bytes.is_null());
            let file = slice::from_raw_parts(bytes, size as usize).to_vec();
            ffi::sqlite3_free(bytes.cast());
            file
        };
        let path = cluster.directory("base").join("db.sqlite");
        fs::write(&path, file).expect("space");
        Base(path)
    }
}

pub fn check(cluster: &mut Cluster, base: &Base) -> Result<(), Finding> {
    let [leader, follower] = [LEADER, FOLLOWER].map(|node| cluster.database(node));
    // The leader may add entries of its own.
    let (last, [content, of_follower]) = loop {
        let (last, snapshots) = (Index(cluster.settle()?), [pin(&leader), pin(&follower)]);
        let digests = [digest(&leader), digest(&follower)];
        if snapshots.iter().all(|it| it.applied().index == last)
            && pin(&leader).applied().index == last
        {
            let [one, other] = snapshots.map(hash);
            break (last, [(one, digests[0]), (other, digests[1])]);
        }
    };
    let (options, log) = read_log(cluster, pin(&base.0).applied().index, last);
    let compare_content = |name: &str, path: &Path, found| match found == content {
        true => Ok(()),
        false => Err(Finding::new(
            Check::Replays,
            format!("other content {name}"),
            difference(&leader, path),
        )),
    };
    let mut first = None;
    for (name, replay) in REPLAYS {
        let path = cluster.directory("replica").join("db.sqlite");
        fs::copy(&base.0, &path).expect("space");
        let replica = Replica { path, options: options.clone() };
        let mut outcomes = replay(&replica, &log).map_err(|fatal| {
            Finding::new(Check::Replays, format!("a fatal error {name}"), fatal.to_string())
        })?;
        assert_eq!(outcomes.len(), log.len());
        outcomes.iter_mut().for_each(forget_local_parts);
        let expected = first.get_or_insert_with(|| outcomes.clone());
        for (found, expected) in outcomes.iter().zip(expected) {
            if !is_same(found, expected) {
                let detail = format!("as it came: {expected:?}\n{name}: {found:?}");
                return Err(Finding::new(
                    Check::Replays,
                    format!("another outcome {name}"),
                    detail,
                ));
            }
        }
        compare_content(name, &replica.path, (hash(pin(&replica.path)), digest(&replica.path)))?;
    }
    compare_content("on the follower", &follower, of_follower)
}

fn read_log(cluster: &Cluster, after: Index, last: Index) -> (WriterOptions, Vec<Entry>) {
    // Opening a log writes to it.
    let copy = cluster.directory("log");
    for file in fs::read_dir(cluster.group.data(LEADER).join("raft-wal")).expect("a log").flatten()
    {
        if file.path().extension().is_some_and(|it| it == "wal") {
            fs::copy(file.path(), copy.join(file.file_name())).expect("a segment");
        }
    }
    let disk = Arc::new(FsDisk::open(&copy).expect("a directory"));
    let options =
        WalOptions { segment_bytes: raft::wal::SEGMENT_BYTES_MIN, ..WalOptions::new(None, 1) };
    let (mut wal, _) = Wal::open(disk, &options).expect("a log");
    let entries = wal.read(after.next()..last.next(), u64::MAX).expect("entries");
    let log = entries.iter().map(|it| (it.id, Item::decode(it).expect("an entry"))).collect();
    (WriterOptions { foreign_keys: cluster.settings.foreign_keys, cluster: wal.cluster_id() }, log)
}

struct Replica {
    path: PathBuf,
    options: WriterOptions,
}

impl Replica {
    fn open(&self) -> Result<Writer, Fatal> {
        Writer::open(&self.path, &self.options)
    }

    fn cut_wal(&self, frames: u32) {
        const HEADER_BYTES: u64 = 32;
        const FRAME_BYTES: u64 = 24 + 4096;
        let wal = fs::File::options().write(true).open(self.path.with_extension("sqlite-wal"));
        wal.and_then(|it| it.set_len(HEADER_BYTES + u64::from(frames) * FRAME_BYTES))
            .expect("a WAL");
    }
}

fn apply(writer: &mut Writer, entry: &Entry) -> Result<Outcome, Fatal> {
    Ok(writer.apply_batch(slice::from_ref(entry))?.remove(0))
}

fn as_it_came(replica: &Replica, log: &[Entry]) -> Result<Vec<Outcome>, Fatal> {
    let mut writer = replica.open()?;
    log.iter().map(|entry| apply(&mut writer, entry)).collect()
}

fn on_new_connections(replica: &Replica, log: &[Entry]) -> Result<Vec<Outcome>, Fatal> {
    log.iter().map(|entry| apply(&mut replica.open()?, entry)).collect()
}

/// Marks an outcome of which only the last results are known.
const RESUMED: &str = "resumed without a key";

/// Applies the entry, cuts the WAL back to its first commit as a crash would, and resumes there.
fn with_crashes(replica: &Replica, entry: &Entry) -> Result<Outcome, Fatal> {
    thread_local! {
        /// The length of the WAL after each commit.
        static COMMITS: RefCell<Vec<u32>> = const { RefCell::new(Vec::new()) };
    }
    let (mut remaining, mut kept) = (usize::MAX, 0);
    loop {
        let mut writer = replica.open()?;
        writer.connection().set_wal_hook(|frames| COMMITS.with_borrow_mut(|it| it.push(frames)));
        let (outcome, commits) = (apply(&mut writer, entry), COMMITS.take());
        let (mut outcome, is_resumed) = (outcome?, kept > 0);
        // The commit of a VACUUM records no progress, so the next crash must come later.
        kept = if commits.len() < remaining { 1 } else { kept + 1 };
        remaining = commits.len();
        if kept >= remaining {
            // No client can ask for the results before a crash, so they are not stored.
            if is_resumed && entry.1.open(entry.0)?.command().is_some_and(|it| it.request.is_none())
            {
                outcome.request_error = Some(RESUMED.to_owned());
            }
            return Ok(outcome);
        }
        writer.connection().set_checkpoint_on_close(false).expect("an option");
        drop(writer);
        assert!(commits.is_sorted(), "the WAL was reset within an entry");
        replica.cut_wal(commits[kept - 1]);
    }
}

fn is_same(found: &Outcome, expected: &Outcome) -> bool {
    if found.request_error.as_deref() == Some(RESUMED) {
        return expected.results.ends_with(found.results.get(1..).unwrap_or_default());
    }
    found == expected
}

/// Times, and the rows of the PRAGMAs that describe the node.
fn forget_local_parts(outcome: &mut Outcome) {
    let is_local = |columns: &[Column]| {
        columns.iter().any(|it| ["file", "page_count", "ncol"].contains(&&*it.name))
    };
    for result in &mut outcome.results {
        match result {
            StatementResult::Rows { columns, rows, time } => {
                *time = 0.0;
                rows.retain(|_| !is_local(columns));
            }
            StatementResult::Write { time, .. } => *time = 0.0,
            StatementResult::Batch(batch) => {
                let steps = batch.steps.iter_mut().flatten().flatten();
                steps.filter(|step| is_local(&step.columns)).for_each(|step| step.rows.clear());
            }
            StatementResult::Error { .. } => {}
        }
    }
}

pub fn pin(path: &Path) -> HashSource {
    HashSource::pin(path).expect("a database").without_pauses()
}

/// The hash of the divergence check. It covers stored results and the change stream too.
fn hash(snapshot: HashSource) -> Option<LogicalHash> {
    snapshot.hash(&AtomicBool::new(false)).expect("a readable database")
}

/// `None` below feature level 5.
fn digest(path: &Path) -> Option<[u8; 16]> {
    use rusqlite::OptionalExtension;
    let database = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY);
    let sql = "SELECT value FROM sqlite_ferrolite WHERE id = 12";
    database.and_then(|it| it.query_row(sql, [], |row| row.get(0)).optional()).expect("a database")
}

fn difference(leader: &Path, other: &Path) -> String {
    use ferrolite::db::sqlite::{Access, Connection};
    let [leader, other] = [leader, other].map(|path| {
        let connection = Connection::open(path, Access::ReadOnly, None).expect("a database");
        ferrolite::db::dump::logical_dump(&connection).expect("a dump") + "the end"
    });
    match leader.lines().zip(other.lines()).find(|(leader, other)| leader != other) {
        Some((leader, other)) => format!("the leader: {leader}\nthis one:   {other}"),
        None => "only the reserved table or the result digest differs".to_owned(),
    }
}
