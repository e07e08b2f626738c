//! Random logs are sent in random pieces, by two leaders, and random moments are restored. The
//! result must be the database that a replica held then.

#[path = "../../../../tests/support/script.rs"]
mod script;

use super::base::{self, BaseSnapshot, DESCRIPTION_BYTES_MAX, Description, Next, Pace};
use super::catalog::{BadObjects, Catalog, Moment, Point, Reason};
use super::fingerprint::Fingerprint;
use super::forks;
use super::name::{EntryHash, SegmentName};
use super::replay::{self, Replay};
use super::segment::{Builder, Head, encrypted, time_after};
use super::testing::{Scratch, command, entry, id, storage};
use crate::backup::destination::{Destination, RestoreError};
use crate::backup::encryption::tests::keys;
use crate::backup::room::Room;
use crate::backup::storage::{Metadata, Storage};
use crate::rng::{self, Rng};
use ferrolite_base::command::{Action, FeatureLevel, LoadChunk, LoadCommit, Settings};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_replica::node::database::Database;
use ferrolite_replica::node::snapshots::local_snapshot::LocalSnapshot;
use ferrolite_sql::integrity::hash;
use ferrolite_sql::{Item, Writer, WriterOptions};
use ferrolite_sqlite::{Access, Connection};
use raft::{ClusterId, Entry, EntryKind, Index, LogId};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const CLUSTER: ClusterId = ClusterId(42);
const LIMIT: Duration = Duration::from_secs(60);
const START_US: i64 = 1_700_000_000_000_000;

/// A log with its database after each entry.
struct Replica {
    scratch: Scratch,
    database: Database,
    entries: Vec<Entry>,
    /// Hash and highest time after each entry.
    states: Vec<(hash::LogicalHash, i64)>,
}

fn fingerprint() -> Fingerprint {
    Fingerprint::now(false).expect("SQLite tells its options")
}

fn digests() -> [super::fingerprint::FingerprintDigest; 2] {
    [fingerprint().digest(), Fingerprint::now(true).expect("options").digest()]
}

impl Replica {
    fn new() -> Replica {
        let scratch = Scratch::new();
        let options = WriterOptions { foreign_keys: false, cluster: CLUSTER };
        let writer = Writer::open(&scratch.dir().join("db.sqlite"), &options).expect("it opens");
        let database = Database::new(writer, options);
        Replica { scratch, database, entries: Vec::new(), states: Vec::new() }
    }

    fn path(&self) -> PathBuf {
        self.scratch.dir().join("db.sqlite")
    }

    fn last(&self) -> LogId {
        self.entries.last().map_or(LogId::default(), |entry| entry.id)
    }

    fn apply(&mut self, entry: Entry) {
        let item = Item::decode(&entry).expect("it was just encoded");
        self.database.apply(entry.id, item).expect("the machine works");
        self.note(entry);
    }

    fn skip(&mut self, entry: Entry) {
        let command = ferrolite_base::command::Command::decode(&entry.payload).ok();
        self.database.skip(entry.id, command.as_ref()).expect("the machine works");
        self.note(entry);
    }

    fn note(&mut self, entry: Entry) {
        let hash = hash::of_connection(self.database.connection()).expect("it can be read");
        let before = self.states.last().map_or(0, |(_, time_us)| *time_us);
        self.states.push((hash, time_after(before, &entry)));
        self.entries.push(entry);
    }

    /// Applies random entries of every kind.
    fn live(&mut self, count: usize, dice: &mut Rng) {
        let mut term = self.last().term.0.max(1);
        let mut time_us = self.states.last().map_or(START_US, |(_, time_us)| *time_us);
        for _ in 0..count {
            let index = self.last().index.0 + 1;
            // Sometimes several entries have one time, or the clock of a new leader is behind.
            time_us += [0, 0, 1, 1000, 5_000_000, -3_000_000][dice.below(6) as usize];
            match dice.below(40) {
                0 => self.apply(entry(index, term, time_us, Action::Vacuum)),
                1 => self.apply(entry(index, term, time_us, Action::Optimize { mask: 0xfffe })),
                2 => {
                    term += 1 + dice.below(3);
                    let payload = Vec::new().into();
                    self.apply(Entry { id: id(index, term), kind: EntryKind::Noop, payload });
                }
                3 => self.skip(command(index, term, time_us, "INSERT INTO plain(a) VALUES('no')")),
                4 => self.load(term, time_us, dice),
                5 => {
                    let sql = format!(
                        "CREATE TABLE more{index}(x DEFAULT (random())); INSERT INTO more{index} VALUES(1)"
                    );
                    self.apply(command(index, term, time_us, &sql));
                }
                n => {
                    let sql = match n {
                        6..=8 => script::extraordinary(dice),
                        _ => script::ordinary(dice),
                    };
                    self.apply(command(index, term, time_us, &sql));
                }
            }
        }
    }

    /// A file replaces the database: the present content and one table more.
    fn load(&mut self, term: u64, time_us: i64, dice: &mut Rng) {
        let number = dice.next_u64();
        let path = self.scratch.dir().join("loaded");
        let connection = Connection::open(&path, Access::ReadWrite, None).expect("a new file");
        for sql in script::SCHEMA {
            connection.execute(sql).expect(sql);
        }
        connection.execute(&format!("CREATE TABLE l{number}(x)")).expect("a new table");
        drop(connection);
        let bytes = std::fs::read(&path).expect("it is there");
        std::fs::remove_file(&path).expect("it is there");
        let commit = LoadCommit {
            load: u128::from(number),
            chunks: 1,
            bytes: bytes.len() as u64,
            hash: *blake3::hash(&bytes).as_bytes(),
        };
        let chunk = LoadChunk { load: u128::from(number), number: 0, bytes };
        for action in [Action::LoadChunk(chunk), Action::LoadCommit(commit)] {
            let index = self.last().index.0 + 1;
            self.apply(entry(index, term, time_us, action));
        }
    }
}

fn destination(dir: &Path) -> Destination {
    Destination { storage: storage(dir), cancel: Cancel::default(), keys: Default::default() }
}

fn put(storage: &Arc<dyn Storage>, name: &str, mut bytes: &[u8]) {
    storage.put(name, &mut bytes, None, &Metadata::default(), LIMIT).expect("the disk works");
}

/// Sends the entries after `before` up to `last`, as a leader does.
fn send(
    destination: &Destination,
    replica: &Replica,
    before: u64,
    last: u64,
    log_chain: u64,
) -> SegmentName {
    send_with(destination, replica, (before, last), log_chain, |_| {})
}

fn send_with(
    destination: &Destination,
    replica: &Replica,
    (before, last): (u64, u64),
    log_chain: u64,
    change: impl FnOnce(&mut Head),
) -> SegmentName {
    let time_of = |index: u64| index.checked_sub(1).map_or(0, |at| replica.states[at as usize].1);
    let mut builder = Builder::new(time_of(before)).expect("memory");
    let entries = &replica.entries[before as usize..last as usize];
    entries.iter().for_each(|entry| builder.add(entry).expect("memory"));
    let earlier = before.checked_sub(1).map(|at| &replica.entries[at as usize]);
    let (last, hash) = builder.last.expect("there are entries");
    let name = SegmentName {
        cluster: CLUSTER,
        chapter: Index(log_chain),
        before: earlier.map_or(LogId::default(), |entry| entry.id),
        last,
        from_us: time_of(before),
        to_us: builder.time_us,
        rules: fingerprint().digest(),
        hash,
    };
    let skipped = replica.database.skipped().expect("it can be read");
    let mut head = Head {
        cancelled: Vec::new(),
        digests: Vec::new(),
        trail: Vec::new(),
        outbox_labels: Default::default(),
        name: name.clone(),
        before_hash: earlier.map(EntryHash::of),
        fingerprint: fingerprint(),
        skipped,
        kept: replica.database.kept_statements().expect("it can be read"),
        writer: None,
    };
    change(&mut head);
    let name = head.name.clone();
    let object = encrypted(&name, builder.finish(&head).expect("memory"), &destination.keys);
    put(&destination.storage, &name.text(), &object.expect("memory"));
    name
}

fn send_base(destination: &Destination, replica: &Replica) -> super::name::BaseName {
    send_base_with(destination, replica, Some(Room::all_of(replica.scratch.dir())))
}

fn send_base_with(
    destination: &Destination,
    replica: &Replica,
    room: Option<Room>,
) -> super::name::BaseName {
    let snapshot = LocalSnapshot::of_file(&replica.path());
    let snapshot = BaseSnapshot::begin(snapshot, &fingerprint(), None)
        .expect("random numbers")
        .expect("no half entry");
    let (mut sending, work) = snapshot.split(room, destination.keys.clone());
    std::thread::spawn(work);
    loop {
        match sending.poll().expect("the disk works") {
            Next::Wait => std::thread::sleep(std::time::Duration::from_millis(1)),
            Next::Part => {
                let part = sending.part(64 * 1024).expect("the disk works");
                put(&destination.storage, &sending.part_name(), &part);
                sending.sent(&part);
            }
            Next::Description => break,
        }
    }
    put(&destination.storage, &sending.name.text(), &sending.description().encode());
    sending.name
}

/// A replica whose log is at a destination, in random pieces that overlap here and there.
fn archived(rounds: u64, dice: &mut Rng) -> (Replica, Scratch, Destination) {
    let (mut replica, scratch) = (Replica::new(), Scratch::new());
    let mut destination = destination(scratch.dir());
    for sql in script::SCHEMA {
        let index = replica.last().index.0 + 1;
        replica.apply(command(index, 1, START_US, sql));
    }
    let mut sent = 0;
    for round in 0..rounds {
        if round == rounds / 2 + 2 {
            // Between two base backups, so that an encrypted log also follows a plain one.
            destination.keys = keys(&scratch.dir().join("key"));
        }
        if round % 5 == 0 {
            send_base(&destination, &replica);
            if round == 0 {
                sent = replica.last().index.0;
            }
        }
        replica.live(1 + dice.below(20) as usize, dice);
        let last = replica.last().index.0;
        send(&destination, &replica, sent, last, 0);
        if dice.below(4) == 0 {
            // An old leader sends too, cut elsewhere.
            let before = sent.saturating_sub(dice.below(4));
            send(&destination, &replica, before, before + 1 + dice.below(last - before), 7);
        }
        sent = last;
    }
    (replica, scratch, destination)
}

fn restore(
    destination: &Destination,
    moment: Moment,
    bad: &BadObjects,
    dir: &Path,
) -> Result<Replay, RestoreError> {
    let catalog = Catalog::read(&*destination.storage).expect("the disk works");
    let plan = catalog.clusters[&CLUSTER].plan(moment, &digests(), bad);
    let plan = plan.unwrap_or_else(|why| panic!("{moment:?}: {why:?}"));
    replay::run(destination, &plan, moment, Default::default(), dir, &mut |_| {})
}

fn check(replica: &Replica, destination: &Destination, moment: Moment, expected: usize) {
    let scratch = Scratch::new();
    let replay = restore(destination, moment, &BadObjects::new(), scratch.dir());
    let replay = replay.unwrap_or_else(|error| panic!("{moment:?}: {error}"));
    assert_eq!(replay.applied(), replica.entries[expected].id, "{moment:?}");
    let hash = hash::of_connection(replay.database.connection()).expect("it can be read");
    assert_eq!(hash, replica.states[expected].0, "{moment:?}: another database");
}

/// `FERROLITE_MOMENTS` is the number of moments; the default takes seconds.
#[test]
fn every_moment_comes_back_as_it_was() {
    let moments = std::env::var("FERROLITE_MOMENTS").ok().and_then(|text| text.parse().ok());
    let moments: u64 = moments.unwrap_or(30);
    let seed = std::env::var("FERROLITE_TEST_SEED").ok().and_then(|text| text.parse().ok());
    let mut seed: u64 = seed.unwrap_or(5);
    let mut done = 0;
    while done < moments {
        println!("seed {seed}");
        let mut dice = Rng::new(seed);
        let (replica, _scratch, destination) = archived(20, &mut dice);
        let first = script::SCHEMA.len() as u64;
        for _ in 0..(moments - done).min(100) {
            let index = dice.between(first, replica.last().index.0);
            check(&replica, &destination, Moment::Index(Index(index)), index as usize - 1);
            // A time in the middle of the log, which may lie between two entries.
            let time_us = replica.states[index as usize - 1].1 + dice.below(3) as i64;
            let last = replica.states.iter().rposition(|(_, at_us)| *at_us <= time_us);
            check(&replica, &destination, Moment::Time(time_us), last.expect("this one"));
            done += 1;
        }
        seed += 1;
    }
}

/// A node that was behind goes on alone, from entry 12. What the others had after that is given up.
#[test]
fn after_a_recovery_by_hand_the_new_history_is_restored() {
    let (mut old, mut new, scratch) = (Replica::new(), Replica::new(), Scratch::new());
    let destination = destination(scratch.dir());
    let write = |replica: &mut Replica, term, value| {
        let index = replica.last().index.0 + 1;
        let sql = format!("CREATE TABLE t{index}_{value}(x)");
        replica.apply(command(index, term, START_US + index as i64, &sql));
    };
    for index in 1..=20 {
        write(&mut old, 1, "old");
        if index == 5 || index == 18 {
            send_base(&destination, &old);
        }
    }
    send(&destination, &old, 5, 18, 5);
    send(&destination, &old, 18, 20, 18);
    old.entries[..12].iter().for_each(|entry| new.apply(entry.clone()));
    (13..=14).for_each(|_| write(&mut new, 2, "new"));
    send_base(&destination, &new);
    (15..=16).for_each(|_| write(&mut new, 2, "new"));
    send(&destination, &new, 14, 16, 14);

    check(&new, &destination, Moment::Newest, 15);
    check(&new, &destination, Moment::Index(Index(15)), 14);
    check(&old, &destination, Moment::Index(Index(11)), 10);
    let catalog = Catalog::read(&*destination.storage).expect("the disk works");
    let ranges = catalog.clusters[&CLUSTER].ranges();
    let ranges: Vec<_> = ranges.iter().map(|it| (it.from.index.0, it.to.index.0, it.gap)).collect();
    assert_eq!(ranges, [(5, 20, None), (14, 16, None)]);
}

/// Goes on from the first `shared` entries of `from` up to `last`, with the given term and times.
fn branch(from: &Replica, shared: usize, last: u64, term: u64, start_us: i64) -> Replica {
    let mut replica = Replica::new();
    from.entries[..shared].iter().for_each(|entry| replica.apply(entry.clone()));
    for index in shared as u64 + 1..=last {
        let sql = format!("CREATE TABLE t{index}(x)");
        replica.apply(command(index, term, START_US + start_us + index as i64, &sql));
    }
    replica
}

/// The entry at which each history ends. Each must give the database of one of the `replicas`.
fn histories(destination: &Destination, replicas: [&Replica; 2]) -> Vec<u64> {
    let catalog = Catalog::read(&*destination.storage).expect("the disk works");
    let forks =
        forks::find(destination, CLUSTER, &catalog.clusters[&CLUSTER]).expect("the disk works");
    let without_keys = Destination { keys: Default::default(), ..destination.clone() };
    let same =
        forks::find(&without_keys, CLUSTER, &catalog.clusters[&CLUSTER]).expect("the disk works");
    assert!(same.iter().map(|it| &it.own).eq(forks.iter().map(|it| &it.own)), "no key is needed");
    let end = |fork: &forks::Fork| {
        let plan = fork.backups.plan(Moment::Newest, &digests(), &BadObjects::new());
        let dir = Scratch::new();
        let replay = replay::run(
            destination,
            &plan.expect("a plan"),
            Moment::Newest,
            Default::default(),
            dir.dir(),
            &mut |_| {},
        );
        let hash = hash::of_connection(replay.expect("a replay").database.connection()).ok();
        let is_it = |it: &&&Replica| it.states.last().map(|state| state.0) == hash;
        replicas.iter().find(is_it).expect("a database that existed").last().index.0
    };
    forks.iter().map(end).collect()
}

/// The objects are those of release 0.2: without writers, and without entry hashes in bases.
#[test]
fn a_clone_is_distinguished_from_its_original() {
    let trunk = branch(&Replica::new(), 0, 5, 1, 0);
    // The clone's term, and whether it begins with a base of its own.
    let cases =
        [(2, false, [20, 14]), (3, false, [14, 20]), (2, true, [20, 14]), (3, true, [14, 20])];
    for ((term, has_base, expected), encrypts) in
        cases.iter().flat_map(|it| [(*it, false), (*it, true)])
    {
        let scratch = Scratch::new();
        let mut destination = destination(scratch.dir());
        if encrypts {
            destination.keys = keys(&scratch.dir().join("key"));
        }
        let original = branch(&trunk, 5, 20, 2, 1000);
        send_base(&destination, &trunk);
        send(&destination, &original, 5, 12, 5);
        send(&destination, &original, 12, 20, 5);
        send(&destination, &original, 8, 15, 5);
        assert_eq!(
            histories(&destination, [&original; 2]),
            [0; 0],
            "a deposed leader has overlapped"
        );
        let early = branch(&trunk, 5, 9, term, 2000);
        let clone = branch(&early, 9, 14, term, 2000);
        if has_base {
            send_base(&destination, &early);
            send(&destination, &clone, 9, 14, 9);
        } else {
            send(&destination, &clone, 5, 14, 5);
        }
        assert_eq!(histories(&destination, [&original, &clone]), expected, "{term} {has_base}");
        send_base(&destination, &original);
        assert_eq!(histories(&destination, [&original, &clone]), expected, "{term} {has_base}");
    }
}

/// Release 0.2 kept the cluster id at a recovery, and skipped a thousand terms.
#[test]
fn an_earlier_recovery_is_a_fork_only_if_the_old_cluster_went_on() {
    let trunk = branch(&Replica::new(), 0, 5, 1, 0);
    for (old_us, expected) in [(1000, &[][..]), (3000, &[12, 20])] {
        let scratch = Scratch::new();
        let destination = destination(scratch.dir());
        let old = branch(&trunk, 5, 20, 1, old_us);
        let early = branch(&trunk, 5, 7, 1002, 2000);
        let recovered = branch(&early, 7, 12, 1002, 2000);
        send_base(&destination, &trunk);
        send(&destination, &old, 5, 20, 5);
        send_base(&destination, &early);
        send(&destination, &recovered, 7, 12, 7);
        assert_eq!(histories(&destination, [&old, &recovered]), expected);
    }
}

#[test]
fn an_old_copy_names_its_rival_if_no_log_lies_between_them() {
    let (trunk, scratch) = (branch(&Replica::new(), 0, 5, 1, 0), Scratch::new());
    let (original, old) = (branch(&trunk, 5, 20, 2, 1000), branch(&trunk, 5, 7, 2, 2000));
    let destination = destination(scratch.dir());
    let (rival, base) = (send_base(&destination, &original), send_base(&destination, &old));
    assert_eq!(histories(&destination, [&original, &old]), [0; 0], "it looks like a gap");
    put(&destination.storage, &base.rival(&rival), b"");
    assert_eq!(histories(&destination, [&original, &old]), [20, 7]);
}

#[test]
fn a_bad_object_is_named_and_the_nearest_moment_offered() {
    let mut replica = Replica::new();
    let scratch = Scratch::new();
    let destination = destination(scratch.dir());
    let insert = |replica: &mut Replica, count: u64| {
        for _ in 0..count {
            let index = replica.last().index.0 + 1;
            replica.apply(command(index, 1, START_US + index as i64, "INSERT INTO t VALUES(1)"));
        }
    };
    replica.apply(command(1, 1, START_US + 1, "CREATE TABLE t(x)"));
    insert(&mut replica, 9);
    let first_base = send_base(&destination, &replica);
    insert(&mut replica, 10);
    let segment = send(&destination, &replica, 10, 20, 10);
    let base = send_base(&destination, &replica);
    insert(&mut replica, 10);
    send(&destination, &replica, 20, 30, 20);

    let point = |index: u64| Some(Point { index: Index(index), time_us: START_US + index as i64 });
    let plan = |moment, bad: &BadObjects| {
        let catalog = Catalog::read(&*destination.storage).expect("the disk works");
        catalog.clusters[&CLUSTER].plan(moment, &digests(), bad)
    };
    let at = |index: u64| Moment::Index(Index(index));
    let damage = |name: &str| {
        let path = scratch.dir().join(name);
        let good = std::fs::read(&path).expect("it is there");
        let mut bytes = good.clone();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(&path, bytes).expect("it can be written");
        let dir = Scratch::new();
        (path, good, dir)
    };

    // Entries of the log.
    let text = segment.text();
    let (path, good, dir) = damage(&text);
    match restore(&destination, at(15), &BadObjects::new(), dir.dir()) {
        Err(RestoreError::Bad { name, .. }) => assert_eq!(name, text),
        other => panic!("{:?}", other.map(|replay| replay.applied())),
    }
    let no_plan = plan(at(15), &BadObjects::from([text.clone()])).expect_err("nothing else has it");
    assert_eq!(no_plan.why, Reason::Missing { first: Index(11), last: Index(20) });
    assert_eq!((no_plan.before, no_plan.after), (point(10), point(20)));
    std::fs::remove_file(&path).expect("it is there");
    let no_plan = plan(at(15), &BadObjects::new()).expect_err("it is missing");
    assert_eq!(no_plan.why, Reason::Missing { first: Index(11), last: Index(20) });
    std::fs::write(&path, good).expect("it can be written");

    // A part of a base backup, and its description. An older base backup does it too.
    for name in [base.page(0), base.text()] {
        let (path, good, dir) = damage(&name);
        match restore(&destination, at(25), &BadObjects::new(), dir.dir()) {
            Err(RestoreError::Bad { name: bad, .. }) => assert_eq!(bad, name),
            other => panic!("{:?}", other.map(|replay| replay.applied())),
        }
        let dir = Scratch::new();
        let replay = restore(&destination, at(25), &BadObjects::from([base.text()]), dir.dir());
        assert_eq!(replay.expect("the older base backup").applied(), id(25, 1));
        std::fs::remove_file(&path).expect("it is there");
        let dir = Scratch::new();
        match restore(&destination, at(25), &BadObjects::new(), dir.dir()) {
            Err(RestoreError::Bad { name: bad, .. }) => assert_eq!(bad, name, "a part is missing"),
            // Nothing else names a base backup.
            Ok(replay) => assert_eq!((replay.applied(), &name), (id(25, 1), &base.text())),
            Err(error) => panic!("{error}"),
        }
        let other = plan(at(25), &BadObjects::from([base.text()])).expect("the older base backup");
        assert_eq!(other.base.name, first_base, "{name}");
        std::fs::write(&path, good).expect("it can be written");
    }

    assert_eq!(plan(at(5), &BadObjects::new()).expect_err("too old").why, Reason::TooOld);
    let too_new = plan(at(31), &BadObjects::new()).expect_err("too new");
    assert_eq!((too_new.why, too_new.before), (Reason::TooNew, point(30)));
    let catalog = Catalog::read(&*destination.storage).expect("the disk works");
    let other = [super::fingerprint::FingerprintDigest(1)];
    let no_plan = catalog.clusters[&CLUSTER].plan(at(25), &other, &BadObjects::new());
    let no_plan = no_plan.expect_err("another build has applied it");
    assert!(matches!(no_plan.why, Reason::OtherRules { from: Index(21), .. }), "{no_plan:?}");
    assert_eq!(no_plan.before, point(20), "a base backup needs no replay");
}

#[test]
fn a_log_of_another_sqlite_is_restored_unless_a_write_has_another_result() {
    let build = format!("ferrolite 0.1.0 {}", ferrolite_sql::build_check::first_engine());
    let previous = Fingerprint { build, foreign_keys: false };
    // The entries 3 and 5 are writes at these levels.
    let levels = [FeatureLevel::EIGHTH, FeatureLevel::NINTH];
    for (differing, release) in [(u64::MAX, ""), (3, "0.7.0"), (5, "0.8.0")] {
        let (mut replica, scratch) = (Replica::new(), Scratch::new());
        let destination = destination(scratch.dir());
        replica.apply(command(1, 1, START_US, "CREATE TABLE t(x)"));
        send_base(&destination, &replica);
        let mut trail = Vec::new();
        for index in 2..=5 {
            let settings = Settings::new(levels[index as usize / 2 - 1], false);
            replica.apply(match index % 2 {
                0 => entry(index, 1, START_US, Action::Configure(settings)),
                _ => command(index, 1, START_US, "INSERT INTO t VALUES(1)"),
            });
            let (_, digest) = replica.database.digests().last().expect("the level has digests");
            trail.push(digest.value as u32 ^ u32::from(index == differing));
        }
        send_with(&destination, &replica, (1, 5), 0, |head| {
            head.name.rules = previous.digest();
            (head.fingerprint, head.trail) = (previous.clone(), trail);
        });
        let backups = &Catalog::read(&*destination.storage).unwrap().clusters[&CLUSTER];
        for (moment, end) in [(Moment::Newest, 5), (Moment::Index(Index(3)), 3)] {
            let plan = backups.plan(moment, &backups.fingerprints(), &BadObjects::new()).unwrap();
            let dir = Scratch::new();
            let replay = replay::run(
                &destination,
                &plan,
                moment,
                Default::default(),
                dir.dir(),
                &mut |_| {},
            );
            let difference = replay.unwrap().checks.difference();
            assert_eq!(difference.is_some(), differing <= end, "{difference:?}");
            let names = |text: &String| {
                text.contains(&format!(" {differing} had other results"))
                    && text.contains(&format!("Ferrolite {release} can replay it"))
            };
            assert!(difference.iter().all(names), "{difference:?}");
        }
    }
}

#[test]
fn only_a_whole_base_passes_its_restore_test() {
    let mut replica = Replica::new();
    replica.apply(command(1, 1, START_US, "CREATE TABLE t(x UNIQUE)"));
    replica.apply(command(2, 1, START_US, "INSERT INTO t VALUES(randomblob(300000)), (2)"));
    let (scratch, dir) = (Scratch::new(), Scratch::new());
    let destination = destination(scratch.dir());
    let base = send_base(&destination, &replica);
    let test = || base::test_restore(&destination, &base, dir.dir(), Pace::Background).map(drop);
    assert_eq!(test(), Ok(()));
    for name in [base.page(1), base.text()] {
        let path = scratch.dir().join(&name);
        let good = std::fs::read(&path).expect("it is there");
        let mut damaged = good.clone();
        damaged[good.len() / 2] ^= 1;
        for bytes in [Some(damaged), Some(good[1..].to_vec()), None] {
            match bytes {
                Some(bytes) => std::fs::write(&path, bytes).expect("it can be written"),
                None => std::fs::remove_file(&path).expect("it is there"),
            }
            match test() {
                Err(RestoreError::Bad { name: bad, .. }) => assert_eq!(bad, name),
                other => panic!("{name}: {other:?}"),
            }
        }
        std::fs::write(&path, good).expect("it can be written");
    }
    let left = std::fs::read_dir(dir.dir()).expect("a directory").count();
    assert_eq!((test(), left), (Ok(()), 0), "nothing is left behind");
}

#[test]
fn a_base_needs_no_disk_to_be_sent_and_to_have_its_hashes_compared() {
    let mut replica = Replica::new();
    replica.apply(command(1, 1, START_US, "CREATE TABLE t(x)"));
    replica.apply(command(2, 1, START_US, "INSERT INTO t VALUES(randomblob(9000000))"));
    let (scratch, dir) = (Scratch::new(), Scratch::new());
    let destination = destination(scratch.dir());
    let name = send_base_with(&destination, &replica, None);
    let description = Description::fetch(&destination, &name).expect("it is there");
    assert_eq!(
        base::test_restore(&destination, &name, dir.dir(), Pace::Full),
        Ok(description.bytes())
    );
    let compare = |it: &Description| base::compare_hashes(&destination, &name, it);
    assert_eq!(compare(&description), Ok(()));
    let other_pages = Description { checksum: [0; 32], ..description.clone() };
    assert!(matches!(compare(&other_pages), Err(RestoreError::Bad { .. })));
    std::fs::write(scratch.dir().join(name.page(70)), "other").expect("it can be written");
    assert_eq!(compare(&description), Err(RestoreError::bad(&name.page(70), base::DAMAGED)));
}

#[test]
fn a_failure_of_the_local_disk_is_no_verdict_on_a_base() {
    let mut replica = Replica::new();
    replica.apply(command(1, 1, START_US, "CREATE TABLE t(x)"));
    let (scratch, dir) = (Scratch::new(), Scratch::new());
    let destination = destination(scratch.dir());
    let base = send_base(&destination, &replica);
    let test = || base::test_restore(&destination, &base, dir.dir(), Pace::Background).map(drop);
    let steps =
        ferrolite_sql::transfer::testing::left_at_steps(|| assert_eq!(test(), Ok(()))).len();
    assert!(steps >= 3, "{steps}");
    for failing in 0..steps {
        let mut step = 0;
        let lose_the_disk = move |dir: &Path| {
            if step == failing {
                std::fs::remove_dir_all(dir).expect("it is there");
            }
            step += 1;
        };
        let tested = ferrolite_sql::transfer::testing::with_steps(lose_the_disk, test);
        assert!(matches!(tested, Err(RestoreError::Failed(_))), "step {failing}: {tested:?}");
    }
}

/// Every checksum fits, because the database was changed before they were computed.
#[test]
fn a_base_that_was_changed_before_it_was_sent_is_found() {
    let (scratch, dir) = (Scratch::new(), Scratch::new());
    let destination = destination(scratch.dir());
    let sent = |value: u64| {
        let mut replica = Replica::new();
        replica.apply(command(1, 1, START_US, "CREATE TABLE t(x)"));
        replica.apply(command(2, 1, START_US, &format!("INSERT INTO t VALUES({value})")));
        let name = send_base(&destination, &replica);
        let object = destination.read(&name.text(), DESCRIPTION_BYTES_MAX).expect("it is there");
        let description = Description::decode(&name, &object).expect("it is sound");
        assert_eq!(description.content, replica.states[1].0, "nodes compare by this hash");
        (name, description)
    };
    let ((_, right), (changed, description)) = (sent(1), sent(2));
    let test = || base::test_restore(&destination, &changed, dir.dir(), Pace::Full);
    assert_eq!(test(), Ok(description.bytes()));
    let description = Description { content: right.content, ..description };
    put(&destination.storage, &changed.text(), &description.encode());
    match test() {
        Err(RestoreError::Bad { name, text }) => {
            assert!(name == changed.text() && text.contains("entry 2"), "{name}: {text}");
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_log_that_does_not_continue_is_noticed() {
    let mut dice = Rng::new(3);
    // One base, so that the hash of every later entry is known.
    let (replica, scratch, destination) = archived(5, &mut dice);
    // The same indexes and terms with other entries: the files of two clusters were mixed.
    let mut other = Replica::new();
    for entry in &replica.entries {
        let sql = "CREATE TABLE IF NOT EXISTS other(x)";
        other.apply(command(entry.id.index.0, entry.id.term.0, START_US, sql));
    }
    let catalog = Catalog::read(&*destination.storage).expect("the disk works");
    let segments = &catalog.clusters[&CLUSTER].segments;
    let last = segments.iter().max_by_key(|segment| segment.name.last.index).expect("some");
    std::fs::remove_file(scratch.dir().join(last.name.text())).expect("it is there");
    let name = send(&destination, &other, last.name.before.index.0, other.last().index.0, 99);
    let dir = Scratch::new();
    match restore(&destination, Moment::Newest, &BadObjects::new(), dir.dir()) {
        Err(RestoreError::Bad { name: bad, .. }) => assert_eq!(bad, name.text()),
        other => panic!("{:?}", other.map(|replay| replay.applied())),
    }
}
