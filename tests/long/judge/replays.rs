//! Applies the leader's log again. The reference is a replica that never groups entries and
//! reopens after every commit, so that it remembers nothing. Other replays and both nodes must
//! come to its outcomes, content and result digest.

use crate::judge::cluster::{Cluster, FOLLOWER, LEADER};
use crate::judge::trial::{Check, Finding};
use crate::support::Rng;
use ferrolite_base::command::{Column, Outcome, StatementResult};
use ferrolite_sql::{Fatal, HashSource, Item, LogicalHash, Writer, WriterOptions};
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

const REPLAYS: [(&str, Replay); 3] = [
    ("as it came", as_it_came),
    ("in the largest groups", |replica, log| replica.open()?.apply_batch(log)),
    ("in random groups", in_random_groups),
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

/// What a replica has come to.
struct End {
    path: PathBuf,
    content: Option<LogicalHash>,
    digest: Option<Vec<u8>>,
    /// Unknown for the nodes.
    outcomes: Vec<Outcome>,
}

impl End {
    fn of(path: PathBuf, outcomes: Vec<Outcome>) -> End {
        End { content: hash(pin(&path)), digest: digest(&path), path, outcomes }
    }

    fn compare(&self, name: &str, reference: &End) -> Result<(), Finding> {
        let (is_same_content, is_same_digest) =
            (self.content == reference.content, self.digest == reference.digest);
        let mut outcomes = self.outcomes.iter().zip(&reference.outcomes);
        let (symptom, detail) = match outcomes.find(|(found, expected)| found != expected) {
            _ if !is_same_content && is_same_digest => {
                ("other content with the same digest", difference(&reference.path, &self.path))
            }
            Some((found, expected)) => (
                "another outcome",
                format!("the reference: {expected:?}\nthis one:      {found:?}"),
            ),
            None if !is_same_content => ("other content", difference(&reference.path, &self.path)),
            None if !is_same_digest => ("another digest", "the content is equal".to_owned()),
            None => return Ok(()),
        };
        let digests = if is_same_digest { "are equal" } else { "differ" };
        let detail = format!("{detail}\nthe digests {digests}");
        Err(Finding::new(Check::Replays, format!("{symptom} {name}"), detail))
    }
}

pub fn check(cluster: &mut Cluster, base: &Base, seed: u64) -> Result<(), Finding> {
    // The leader may add entries of its own.
    let (last, [leader, follower]) = loop {
        let last = Index(cluster.settle()?);
        let ends = [LEADER, FOLLOWER].map(|node| End::of(cluster.database(node), Vec::new()));
        if ends.iter().all(|end| pin(&end.path).applied().index == last) {
            break (last, ends);
        }
    };
    if (&leader.content, &leader.digest) != (&follower.content, &follower.digest) {
        // Their alarm would be taken for a fault of the next program.
        cluster.retire();
    }
    let (options, log) = read_log(cluster, pin(&base.0).applied().index, last);
    let run = |name: &str, replay: Replay| {
        let path = cluster.directory(name).join("db.sqlite");
        fs::copy(&base.0, &path).expect("space");
        let replica = Replica { path, options: options.clone(), seed };
        let mut outcomes = replay(&replica, &log).map_err(|fatal| {
            Finding::new(Check::Replays, format!("a fatal error {name}"), fatal.to_string())
        })?;
        assert_eq!(outcomes.len(), log.len());
        outcomes.iter_mut().for_each(forget_local_parts);
        Ok(End::of(replica.path, outcomes))
    };
    let reference = run("in the reference", reopened_at_every_commit)?;
    for (name, replay) in REPLAYS {
        run(name, replay)?.compare(name, &reference)?;
    }
    leader.compare("on the leader", &reference)?;
    follower.compare("on the follower", &reference)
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
    (
        WriterOptions {
            foreign_keys: cluster.group.has_drawn("-fk=true"),
            cluster: wal.cluster_id(),
        },
        log,
    )
}

struct Replica {
    path: PathBuf,
    options: WriterOptions,
    seed: u64,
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

/// Groups of random sizes, between some of which the replica restarts.
fn in_random_groups(replica: &Replica, mut log: &[Entry]) -> Result<Vec<Outcome>, Fatal> {
    let (mut rng, mut outcomes) = (Rng::new(replica.seed), Vec::new());
    while !log.is_empty() {
        let mut writer = replica.open()?;
        for _ in 0..rng.between(1, 5) {
            let (group, rest) = log.split_at(log.len().min(rng.between(1, 6) as usize));
            outcomes.extend(writer.apply_batch(group)?);
            log = rest;
        }
    }
    Ok(outcomes)
}

fn reopened_at_every_commit(replica: &Replica, log: &[Entry]) -> Result<Vec<Outcome>, Fatal> {
    log.iter().map(|entry| with_crashes(replica, entry)).collect()
}

/// Applies the entry, cuts the WAL back to its first commit as a crash would, and resumes there.
fn with_crashes(replica: &Replica, entry: &Entry) -> Result<Outcome, Fatal> {
    thread_local! {
        /// The length of the WAL after each commit.
        static COMMITS: RefCell<Vec<u32>> = const { RefCell::new(Vec::new()) };
    }
    let (mut remaining, mut kept, mut uninterrupted) = (usize::MAX, 0, None);
    loop {
        let mut writer = replica.open()?;
        writer.connection().set_wal_hook(|frames| COMMITS.with_borrow_mut(|it| it.push(frames)));
        let (outcome, commits) = (apply(&mut writer, entry), COMMITS.take());
        let (mut outcome, is_resumed) = (outcome?, kept > 0);
        let whole: &mut Outcome = uninterrupted.get_or_insert_with(|| outcome.clone());
        // The commit of a VACUUM records no progress, so the next crash must come later.
        kept = if commits.len() < remaining { 1 } else { kept + 1 };
        remaining = commits.len();
        if kept >= remaining {
            // No client can ask for the results before a crash, so they are not stored.
            if is_resumed && entry.1.open(entry.0)?.command().is_some_and(|it| it.request.is_none())
            {
                let last = outcome.results.drain(..).skip(1).collect::<Vec<_>>();
                whole.results.truncate(whole.results.len().saturating_sub(last.len()));
                whole.results.extend(last);
                return Ok(whole.clone());
            }
            return Ok(outcome);
        }
        writer.connection().set_checkpoint_on_close(false).expect("an option");
        drop(writer);
        assert!(commits.is_sorted(), "the WAL was reset within an entry");
        replica.cut_wal(commits[kept - 1]);
    }
}

/// Times, and the rows of EXPLAIN and of the PRAGMAs that describe the node.
fn forget_local_parts(outcome: &mut Outcome) {
    let is_local = |columns: &[Column]| {
        columns
            .iter()
            .any(|it| ["file", "page_count", "ncol", "opcode", "notused"].contains(&&*it.name))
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

fn digest(path: &Path) -> Option<Vec<u8>> {
    use rusqlite::OptionalExtension;
    let database = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY);
    let sql = "SELECT value FROM sqlite_ferrolite WHERE id = 12";
    database.and_then(|it| it.query_row(sql, [], |row| row.get(0)).optional()).expect("a database")
}

fn difference(reference: &Path, other: &Path) -> String {
    use ferrolite_sqlite::Access;
    let [reference, other] = [reference, other].map(|path| {
        let connection = ferrolite_sqlite::Connection::open(path, Access::ReadOnly, None);
        let dump = ferrolite_sql::integrity::dump::logical_dump(&connection.expect("a database"));
        // The first rows differ between nodes.
        let sql = "SELECT group_concat(id || ' ' || quote(value), char(10)) FROM sqlite_ferrolite WHERE id > 4";
        let reserved: String = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY)
            .and_then(|it| it.query_row(sql, [], |row| row.get(0)))
            .expect("a database");
        format!("{}rows of the reserved table\n{reserved}\nthe end", dump.expect("a dump"))
    });
    let mut part = "the schema";
    for (reference, other) in reference.lines().zip(other.lines()) {
        if reference != other {
            return format!("in {part}\nthe reference: {reference}\nthis one:      {other}");
        }
        part = reference.strip_prefix("rows ").unwrap_or(part);
    }
    "only the first rows of the reserved table differ".to_owned()
}
