//! The steps, their names, and the sequence of a seed. They are allowed in any order: one for a
//! node or a disk that does not exist does nothing. Sizes are in MiB.

use super::ambush::Moment;
use super::clients::Loan;
use super::destination::Health;
use super::fault::Fault;
use super::outages::Mishap;
use super::retention::Expiry;
use crate::names::name;
use crate::operate::dice::Dice;
use crate::operate::{self, text};
use std::fmt;
use std::str::FromStr;

/// The number of the edge replica.
pub(super) const EDGE: usize = 3;
pub(super) const NON_VOTER: usize = 4;
pub(super) const MACHINES: usize = 7;
pub(super) const VOTERS: [usize; 5] = [0, 1, 2, 5, 6];
/// Seeds from this one on give sequences of [`any_sql`].
const ANY_SQL_FROM: u64 = 1000;
/// And from this one on, those of [`super::plan`].
const PLANS_FROM: u64 = 10_000;
/// And from this one on, those of [`super::once_full`].
const ONCE_FULL_FROM: u64 = 100_000;

pub(super) fn votes(at: usize) -> bool {
    VOTERS.contains(&at)
}

/// A node, and whether the disk of its log is meant.
pub(super) type Place = (usize, bool);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    /// Those up to `Old` hold for the whole sequence.
    ThreeNodes,
    Edge,
    NonVoter,
    Btrfs,
    Ext4,
    LogDisks,
    Backups,
    Voters(u64),
    MinFree(u64),
    /// The log has segments of the default size.
    LargeSegments,
    SmallMemory,
    /// The change stream is on.
    Changes,
    /// Only `Settle` and the end are judged, by [`super::recovery`].
    OnceFull,
    /// Backups expire after so many seconds, and a base backup is due as often.
    Keep(u64),
    /// The destination of backups has this size.
    Bucket(u64),
    /// The node runs the program of `--old` until the upgrade.
    Old(usize),
    Upgrade,
    /// The disk gets so small that so much is free.
    Disk(Place, u64),
    /// Another program takes all but so much.
    Foreign(Place, u64),
    /// A client begins to download a backup, and stops reading.
    Reader(usize),
    /// Foreign files and clients go.
    Clean,
    /// Small inserts, until one is not acknowledged.
    Fill(u64),
    /// One statement each.
    Insert(u64),
    Update,
    Delete,
    Text(u64),
    Vacuum,
    /// Loads a backup of the present state.
    Load,
    /// Compacts the logs, so that a node that is down needs a snapshot.
    Compact,
    /// The node stays down if the others have a quorum.
    Kill(usize),
    /// The node is killed and started during the next request.
    Crash(usize),
    Start,
    /// A call of the node fails during the next step. Only the first for each node counts.
    Fail(usize, Fault),
    /// The generated program of a seed from several clients, with text values of so many KiB.
    Sql(u64, u64),
    Upserts,
    /// Small deletes with a trigger that inserts much more, until one is not acknowledged.
    Audit,
    /// So many small transactions in one request.
    Many(u64),
    /// So many requests with short-lived keys and large responses.
    Jobs(u64),
    Remedy,
    /// Each node compacts its log now, so that no periodic compaction is left to free space.
    Snapshot,
    /// Deletes all rows.
    Clear,
    /// Writes of so much in all replace one row.
    Rewrite(u64),
    /// The same with short entries, and with abandoned transactions.
    Trickle(u64),
    /// One entry of that size, which adds no data.
    Entry(u64),
    /// Another program leaves a node, or all, so much more room than it must work with.
    Squeeze(Option<usize>, i64),
    /// The same little by little, during the next `Rewrite` or `Trickle`.
    Creep(Option<usize>, i64),
    /// A client makes a node hold about so much.
    Borrow(usize, Loan, u64),
    Destination(Health),
    /// A node, or the leader, is killed and started so many milliseconds after the last step.
    Restart(Option<usize>, u64),
    /// The same for a node, or all, whose disks lose what is not synced.
    PowerCut(Option<usize>, u64),
    /// The webhook refuses all changes until `Clean`.
    Backlog,
    /// The edge replica stores so much while it is cut off, and then delivers it.
    Outbox(u64),
    /// Waits for a snapshot that the last step has caused.
    Interrupt(usize, Mishap),
    /// Adds so many samples.
    Sample(u64),
    /// The same until the cluster is full.
    Flood,
    /// The same, but the last inserts go to the queue.
    FloodQueue,
    /// Deletes samples until they take so many percent of the smallest disk.
    Retain(u64, Expiry),
    /// No client does anything for so many seconds.
    Rest(u64),
    /// The cluster must return to writes, equal replicas and verified backups.
    Settle,
    /// A power cut comes so many milliseconds after the next such moment.
    Ambush(Option<usize>, Moment, u64),
}

const NAMES: [(&str, Step); 28] = [
    ("flood-queue", Step::FloodQueue),
    ("once-full", Step::OnceFull),
    ("flood", Step::Flood),
    ("settle", Step::Settle),
    ("ext4", Step::Ext4),
    ("backlog", Step::Backlog),
    ("snapshot", Step::Snapshot),
    ("large-segments", Step::LargeSegments),
    ("small-memory", Step::SmallMemory),
    ("changes", Step::Changes),
    ("upgrade", Step::Upgrade),
    ("clear", Step::Clear),
    ("three-nodes", Step::ThreeNodes),
    ("edge", Step::Edge),
    ("non-voter", Step::NonVoter),
    ("btrfs", Step::Btrfs),
    ("upserts", Step::Upserts),
    ("audit", Step::Audit),
    ("remedy", Step::Remedy),
    ("log-disks", Step::LogDisks),
    ("backups", Step::Backups),
    ("clean", Step::Clean),
    ("update", Step::Update),
    ("delete", Step::Delete),
    ("vacuum", Step::Vacuum),
    ("load", Step::Load),
    ("compact", Step::Compact),
    ("start", Step::Start),
];

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = |(at, is_log): Place| name(at) + if is_log { "-log" } else { "" };
        let or = |at: Option<usize>, word: &str| at.map_or(word.to_owned(), name);
        match *self {
            Step::Voters(count) => write!(f, "voters {count}"),
            Step::MinFree(mib) => write!(f, "min-free {mib}"),
            Step::Keep(seconds) => write!(f, "keep {seconds}"),
            Step::Bucket(mib) => write!(f, "bucket {mib}"),
            Step::Sample(mib) => write!(f, "sample {mib}"),
            Step::Retain(percent, expiry) => write!(f, "retain {percent} {expiry}"),
            Step::Rest(seconds) => write!(f, "rest {seconds}"),
            Step::Ambush(at, moment, ms) => write!(f, "ambush {} {moment} {ms}", or(at, "all")),
            Step::Old(at) => write!(f, "old {}", name(at)),
            Step::Rewrite(mib) => write!(f, "rewrite {mib}"),
            Step::Trickle(mib) => write!(f, "trickle {mib}"),
            Step::Entry(mib) => write!(f, "entry {mib}"),
            Step::Squeeze(at, mib) => write!(f, "squeeze {} {mib}", or(at, "all")),
            Step::Creep(at, mib) => write!(f, "creep {} {mib}", or(at, "all")),
            Step::Borrow(at, loan, mib) => write!(f, "borrow {} {loan} {mib}", name(at)),
            Step::Destination(health) => write!(f, "destination {health}"),
            Step::Restart(at, ms) => write!(f, "restart {} {ms}", or(at, "leader")),
            Step::PowerCut(at, ms) => write!(f, "power-cut {} {ms}", or(at, "all")),
            Step::Outbox(mib) => write!(f, "outbox {mib}"),
            Step::Interrupt(at, mishap) => write!(f, "interrupt {} {mishap}", name(at)),
            Step::Disk(at, mib) => write!(f, "disk {} {mib}", place(at)),
            Step::Foreign(at, mib) => write!(f, "foreign {} {mib}", place(at)),
            Step::Reader(at) => write!(f, "reader {}", name(at)),
            Step::Kill(at) => write!(f, "kill {}", name(at)),
            Step::Crash(at) => write!(f, "crash {}", name(at)),
            Step::Fill(mib) => write!(f, "fill {mib}"),
            Step::Insert(mib) => write!(f, "insert {mib}"),
            Step::Text(hundreds) => write!(f, "text {hundreds}"),
            Step::Fail(at, fault) => write!(f, "fail {} {fault}", name(at)),
            Step::Sql(seed, kib) => write!(f, "sql {seed} {kib}"),
            Step::Many(count) => write!(f, "many {count}"),
            Step::Jobs(count) => write!(f, "jobs {count}"),
            _ => f.write_str(NAMES.iter().find(|(_, step)| step == self).ok_or(fmt::Error)?.0),
        }
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(line: &str) -> Result<Step, String> {
        let node = |word: &str| text::node(word, MACHINES);
        let place =
            |word: &str| node(word.trim_end_matches("-log")).map(|at| (at, word.ends_with("-log")));
        let size = |word: &str| word.parse().map_err(|_| format!("{word:?} is no number"));
        let spare = |word: &str| word.parse().map_err(|_| format!("{word:?} is no number"));
        let unless = |other: &str, word: &str| (word != other).then(|| node(word)).transpose();
        Ok(match Vec::from_iter(line.split_whitespace())[..] {
            ["voters", count @ ("1" | "2" | "3" | "4" | "5")] => Step::Voters(size(count)?),
            ["min-free", mib] => Step::MinFree(size(mib)?),
            ["keep", seconds] => Step::Keep(size(seconds)?),
            ["bucket", mib] => Step::Bucket(size(mib)?),
            ["sample", mib] => Step::Sample(size(mib)?),
            ["retain", percent, expiry] => Step::Retain(size(percent)?, expiry.parse()?),
            ["rest", seconds] => Step::Rest(size(seconds)?),
            ["ambush", at, moment, ms] => {
                Step::Ambush(unless("all", at)?, moment.parse()?, size(ms)?)
            }
            ["old", at] => Step::Old(node(at)?),
            ["rewrite", mib] => Step::Rewrite(size(mib)?),
            ["trickle", mib] => Step::Trickle(size(mib)?),
            ["entry", mib] => Step::Entry(size(mib)?),
            ["squeeze", at, mib] => Step::Squeeze(unless("all", at)?, spare(mib)?),
            ["creep", at, mib] => Step::Creep(unless("all", at)?, spare(mib)?),
            ["borrow", at, loan, mib] => Step::Borrow(node(at)?, loan.parse()?, size(mib)?),
            ["destination", health] => Step::Destination(health.parse()?),
            ["restart", at, ms] => Step::Restart(unless("leader", at)?, size(ms)?),
            ["power-cut", at, ms] => Step::PowerCut(unless("all", at)?, size(ms)?),
            ["outbox", mib] => Step::Outbox(size(mib)?),
            ["interrupt", at, mishap] => Step::Interrupt(node(at)?, mishap.parse()?),
            ["disk", at, mib] => Step::Disk(place(at)?, size(mib)?),
            ["foreign", at, mib] => Step::Foreign(place(at)?, size(mib)?),
            ["reader", at] => Step::Reader(node(at)?),
            ["kill", at] => Step::Kill(node(at)?),
            ["crash", at] => Step::Crash(node(at)?),
            ["fill", mib] => Step::Fill(size(mib)?),
            ["insert", mib] => Step::Insert(size(mib)?),
            ["text", hundreds] => Step::Text(size(hundreds)?),
            ["fail", at, ref fault @ ..] => {
                Step::Fail(node(at)?, Fault::parse(fault).ok_or("no such fault")?)
            }
            ["sql", seed, kib] => Step::Sql(size(seed)?, size(kib)?),
            ["many", count] => Step::Many(size(count)?),
            ["jobs", count] => Step::Jobs(size(count)?),
            _ => NAMES.iter().find(|(name, _)| *name == line).ok_or("not known")?.1,
        })
    }
}

/// A few workloads on little data, and then the remedy.
fn any_sql(dice: &mut Dice) -> Vec<Step> {
    let kinds = [
        (2, Step::ThreeNodes),
        (4, Step::Edge),
        (5, Step::NonVoter),
        (8, Step::Btrfs),
        (8, Step::Backups),
    ];
    let mut steps = Vec::from_iter(kinds.iter().filter(|it| dice.one_in(it.0)).map(|it| it.1));
    let needs = [Step::ThreeNodes, Step::ThreeNodes, Step::Edge, Step::NonVoter];
    let nodes =
        Vec::from_iter((0..=NON_VOTER).filter(|at| *at == 0 || steps.contains(&needs[at - 1])));
    let mut work = Vec::from_iter((0..dice.between(1, 2)).map(|_| match dice.below(12) {
        0..=4 => Step::Sql(dice.below(100_000), dice.pick(&[16, 64, 256, 512])),
        5 => Step::Upserts,
        6 => Step::Audit,
        7 => Step::Many(dice.pick(&[400, 1600])),
        8 => Step::Jobs(400),
        9 => Step::Insert(dice.pick(&[3, 8, 20])),
        _ => dice.pick(&[Step::Vacuum, Step::Vacuum, Step::Update]),
    }));
    let needs_rows = |step: &Step| matches!(step, Step::Audit | Step::Vacuum | Step::Update);
    steps.extend(work.iter().any(needs_rows).then(|| Step::Fill(dice.pick(&[8, 24]))));
    // An empty database leaves a quorum more than `-disk-min-free`.
    let small_voter = if nodes.contains(&1) { dice.below(3) as usize } else { EDGE };
    for &at in &nodes {
        let is_spare = at == small_voter || at >= EDGE;
        let sizes = if is_spare { [24, 32, 48, 96] } else { [48, 48, 64, 80] };
        steps.push(Step::Disk((at, false), dice.pick(&sizes)));
    }
    let last = work.pop();
    steps.extend(work);
    let (at, fault) = (dice.pick(&nodes), Fault::draw(dice));
    match dice.below(8) {
        0 => steps.extend(nodes.iter().map(|at| Step::Fail(*at, fault))),
        1..=2 => steps.extend(nodes.iter().map(|at| Step::Fail(*at, Fault::draw(dice)))),
        3 => steps.push(Step::Crash(at)),
        4 => steps.push(Step::Kill(at)),
        _ => {}
    }
    steps.into_iter().chain(last).chain([Step::Remedy]).collect()
}

impl operate::Step for Step {
    type World = super::world::World;
    const OWN_FLAGS: &[&str] =
        &["auto-backup", "changes-size", "memory-budget", "raft-snap", "raft-wal"];
    const MIXES_PROGRAMS: bool = true;

    fn sequence(seed: u64) -> Vec<Step> {
        let mut dice = Dice::new(seed);
        if seed >= ONCE_FULL_FROM {
            return super::once_full::sequence(&mut dice);
        }
        if seed >= PLANS_FROM {
            return super::plan::sequence(&mut dice);
        }
        if seed >= ANY_SQL_FROM {
            return any_sql(&mut dice);
        }
        // Each sequence leaves some subjects out, so that a fault in one does not hide the others.
        let [three, edge, logs, backups, foreign, kills] =
            [2, 4, 5, 4, 3, 2].map(|n| dice.one_in(n));
        let setup = [
            (three, Step::ThreeNodes),
            (edge, Step::Edge),
            (logs, Step::LogDisks),
            (backups, Step::Backups),
        ];
        let mut steps = Vec::from_iter(setup.iter().filter(|it| it.0).map(|it| it.1));
        let nodes = Vec::from_iter((0..if three { 3 } else { 1 }).chain(edge.then_some(EDGE)));
        steps.push(Step::Fill(dice.pick(&[8, 24, 48, 64])));
        for &at in &nodes {
            steps.push(Step::Disk((at, false), dice.pick(&[24, 36, 40, 48, 64, 96, 160])));
            steps.extend(logs.then(|| Step::Disk((at, true), dice.pick(&[36, 48, 96]))));
        }
        let length = steps.len() + dice.between(3, 7) as usize;
        while steps.len() < length {
            let at = dice.pick(&nodes);
            let step = match dice.below(24) {
                0..=1 => Step::Fill(dice.pick(&[8, 24, 48])),
                2..=4 => Step::Insert(dice.pick(&[6, 14, 20, 30, 40, 56])),
                5..=6 => Step::Update,
                7..=9 => Step::Delete,
                10 => Step::Text(dice.pick(&[2, 10])),
                11..=12 => Step::Vacuum,
                13 => Step::Load,
                14..=15 => Step::Reader(at),
                16..=17 if foreign => {
                    Step::Foreign((at, logs && dice.one_in(2)), dice.pick(&[0, 0, 2, 10]))
                }
                18 if foreign => Step::Clean,
                19..=20 if kills => Step::Crash(at),
                21..=23 if kills && nodes.len() > 1 => {
                    let missed = dice.pick(&[Step::Fill(4), Step::Fill(4), Step::Update]);
                    steps.extend([Step::Kill(at), missed, Step::Compact]);
                    Step::Start
                }
                _ => continue,
            };
            steps.push(step);
        }
        // By now, a second copy of the database often does not fit.
        if three && dice.one_in(3) {
            steps.extend([Step::Kill(dice.pick(&nodes)), Step::Compact]);
        }
        steps
    }
}
