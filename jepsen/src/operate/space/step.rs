//! The steps, their names, and the sequence of a seed. They are allowed in any order: one for a
//! node or a disk that does not exist does nothing. Sizes are in MiB.

use crate::names::name;
use crate::operate::dice::Dice;
use crate::operate::{self, text};
use std::fmt;
use std::str::FromStr;

/// The number of the edge replica.
pub(super) const EDGE: usize = 3;

/// A node, and whether the disk of its log is meant.
pub(super) type Place = (usize, bool);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    /// These four hold for the whole sequence.
    ThreeNodes,
    Edge,
    LogDisks,
    Backups,
    /// The disk gets so small that so much is free.
    Disk(Place, u64),
    /// Another program takes all but so much.
    Foreign(Place, u64),
    /// A client begins to download a backup, and stops reading.
    Reader(usize),
    /// Foreign files and readers go.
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
}

const NAMES: [(&str, Step); 11] = [
    ("three-nodes", Step::ThreeNodes),
    ("edge", Step::Edge),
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
        match *self {
            Step::Disk(at, mib) => write!(f, "disk {} {mib}", place(at)),
            Step::Foreign(at, mib) => write!(f, "foreign {} {mib}", place(at)),
            Step::Reader(at) => write!(f, "reader {}", name(at)),
            Step::Kill(at) => write!(f, "kill {}", name(at)),
            Step::Crash(at) => write!(f, "crash {}", name(at)),
            Step::Fill(mib) => write!(f, "fill {mib}"),
            Step::Insert(mib) => write!(f, "insert {mib}"),
            Step::Text(hundreds) => write!(f, "text {hundreds}"),
            _ => f.write_str(NAMES.iter().find(|(_, step)| step == self).ok_or(fmt::Error)?.0),
        }
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(line: &str) -> Result<Step, String> {
        let node = |word: &str| text::node(word, EDGE + 1);
        let place =
            |word: &str| node(word.trim_end_matches("-log")).map(|at| (at, word.ends_with("-log")));
        let size = |word: &str| word.parse().map_err(|_| format!("{word:?} is no number"));
        Ok(match Vec::from_iter(line.split_whitespace())[..] {
            ["disk", at, mib] => Step::Disk(place(at)?, size(mib)?),
            ["foreign", at, mib] => Step::Foreign(place(at)?, size(mib)?),
            ["reader", at] => Step::Reader(node(at)?),
            ["kill", at] => Step::Kill(node(at)?),
            ["crash", at] => Step::Crash(node(at)?),
            ["fill", mib] => Step::Fill(size(mib)?),
            ["insert", mib] => Step::Insert(size(mib)?),
            ["text", hundreds] => Step::Text(size(hundreds)?),
            _ => NAMES.iter().find(|(name, _)| *name == line).ok_or("not known")?.1,
        })
    }
}

impl operate::Step for Step {
    type World = super::world::World;

    fn sequence(seed: u64) -> Vec<Step> {
        let mut dice = Dice::new(seed);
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
