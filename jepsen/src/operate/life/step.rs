//! The steps and their names. They are allowed in any order: one that has nothing to work on, such
//! as a restore without a backup, does nothing.

use crate::operate;
use std::fmt;
use std::str::FromStr;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Backup {
    /// Each backup replaces the last one.
    Single,
    Timestamped,
    /// Timestamped, with retention.
    Pruned,
    Continuous,
    /// With frequent bases and a short retention.
    ContinuousPruned,
}

impl Backup {
    pub(crate) fn is_continuous(self) -> bool {
        matches!(self, Backup::Continuous | Backup::ContinuousPruned)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Cdc {
    On,
    /// Without the flag, so changes wait.
    Paused,
    Off,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    /// The whole sequence runs on three nodes instead of one.
    ThreeNodes,
    Write,
    Restart,
    Kill,
    Backup(Option<Backup>),
    /// Waits until a write is reported as backed up, and restores beside the cluster.
    Rehearse,
    /// All machines are lost, and a new cluster begins with the newest backup.
    Restore,
    AutoRestore,
    /// Deletes all rows, and begins a new cluster with the state before that.
    Undo,
    LoseBucket,
    /// Sets the clocks, in years from the right time.
    Clock(i64),
    Cdc(Cdc),
    Changes(bool),
    /// The consumers catch up.
    Follow,
}

const NAMES: [(&str, Step); 21] = [
    ("three-nodes", Step::ThreeNodes),
    ("write", Step::Write),
    ("restart", Step::Restart),
    ("kill", Step::Kill),
    ("backup off", Step::Backup(None)),
    ("backup single", Step::Backup(Some(Backup::Single))),
    ("backup timestamped", Step::Backup(Some(Backup::Timestamped))),
    ("backup pruned", Step::Backup(Some(Backup::Pruned))),
    ("backup continuous", Step::Backup(Some(Backup::Continuous))),
    ("backup continuous-pruned", Step::Backup(Some(Backup::ContinuousPruned))),
    ("rehearse", Step::Rehearse),
    ("restore", Step::Restore),
    ("auto-restore", Step::AutoRestore),
    ("undo", Step::Undo),
    ("lose-bucket", Step::LoseBucket),
    ("cdc on", Step::Cdc(Cdc::On)),
    ("cdc paused", Step::Cdc(Cdc::Paused)),
    ("cdc off", Step::Cdc(Cdc::Off)),
    ("changes on", Step::Changes(true)),
    ("changes off", Step::Changes(false)),
    ("follow", Step::Follow),
];

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Clock(years) => write!(f, "clock {years}"),
            _ => f.write_str(NAMES.iter().find(|(_, step)| step == self).ok_or(fmt::Error)?.0),
        }
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(text: &str) -> Result<Step, String> {
        let named = NAMES.iter().find(|(name, _)| *name == text).map(|(_, step)| *step);
        let clock = || text.strip_prefix("clock ")?.parse().ok().map(Step::Clock);
        named.or_else(clock).ok_or_else(|| "not known".into())
    }
}

impl operate::Step for Step {
    type World = super::world::World;
    const OWN_FLAGS: &[&str] = &["auto-backup", "changes-size"];

    fn sequence(seed: u64) -> Vec<Step> {
        super::plan::sequence(seed)
    }
}
