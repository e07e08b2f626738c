//! The steps and their text. They are allowed in any order: a setting holds for the whole sequence,
//! and a node that the cluster lacks is skipped.

use crate::names::named;
use crate::operate;
use std::fmt;
use std::str::FromStr;

named! {
    /// A node, by its role when the step begins. So a step does the same whoever was elected.
    pub(crate) enum Who {
        Leader = "leader",
        First = "f1",
        Second = "f2",
        Third = "f3",
        Fourth = "f4",
        Replica = "replica",
    }
}

named! {
    pub(crate) enum Feature {
        Replica = "replica",
        Periodic = "periodic",
        Continuous = "continuous",
        NoStepdown = "no-stepdown",
        /// Queued writes wait long for their batch, so that a signal always finds some.
        SlowQueue = "slow-queue",
        /// Each node has a transaction that stays open well into its stop.
        LongTransactions = "long-transactions",
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Action {
    Signal(Who),
    PauseMs(u64),
    /// Waits until the nodes that have got a signal have ended.
    Wait,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    Voters(usize),
    DelayMs(u64),
    With(Feature),
    /// Afterwards the stopped nodes start again.
    Stop(Vec<Action>),
    /// Restarts one node at a time.
    Roll(Vec<Who>),
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Signal(who) => who.fmt(f),
            Action::PauseMs(ms) => ms.fmt(f),
            Action::Wait => f.write_str("wait"),
        }
    }
}

impl FromStr for Action {
    type Err = String;

    fn from_str(word: &str) -> Result<Action, String> {
        match word.parse() {
            Ok(ms) => Ok(Action::PauseMs(ms)),
            Err(_) if word == "wait" => Ok(Action::Wait),
            Err(_) => word.parse().map(Action::Signal),
        }
    }
}

fn join(words: &[impl ToString]) -> String {
    Vec::from_iter(words.iter().map(ToString::to_string)).join(" ")
}

fn split<T: FromStr>(text: &str) -> Result<Vec<T>, T::Err> {
    text.split_whitespace().map(str::parse).collect()
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Voters(count) => write!(f, "voters {count}"),
            Step::DelayMs(ms) => write!(f, "delay {ms}"),
            Step::With(feature) => feature.fmt(f),
            Step::Stop(actions) => write!(f, "stop {}", join(actions)),
            Step::Roll(nodes) => write!(f, "roll {}", join(nodes)),
        }
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(text: &str) -> Result<Step, String> {
        match text.split_once(' ') {
            Some(("voters", count)) => match count.parse() {
                Ok(count @ 1..=5) => Ok(Step::Voters(count)),
                _ => Err("a cluster has 1 to 5 voters".into()),
            },
            Some(("delay", ms)) => ms.parse().map(Step::DelayMs).map_err(|e| e.to_string()),
            Some(("stop", actions)) => split(actions).map(Step::Stop),
            Some(("roll", nodes)) => split(nodes).map(Step::Roll),
            _ => text.parse().map(Step::With),
        }
    }
}

impl operate::Step for Step {
    type World = super::world::World;
    const OWN_FLAGS: &[&str] = &["auto-backup", "http-shutdown"];
    const MIXES_PROGRAMS: bool = true;

    fn sequence(seed: u64) -> Vec<Step> {
        super::plan::sequence(seed)
    }
}
