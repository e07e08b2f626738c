//! The leader watches its destination for another history of its cluster.

use super::calls::ReportingStorage;
use super::catalog::Backups;
use super::forks;
use super::name::{BaseName, SegmentName, is_fork_notice};
use crate::backup::destination::Destination;
use crate::backup::history::{self, LogPoint};
use crate::backup::storage::Error;
use ferrolite_replica::node::NodeHandle;
use std::collections::BTreeSet;

/// A known fork is examined anew every so many rounds, or when one of its histories has gone.
const FORK_ROUNDS: usize = 10;

/// Why a plain restore would not give this node's data.
#[derive(Clone, Debug)]
pub struct DetectedFork {
    pub alarm: String,
    /// The newest object of each history. Empty: the destination shows only the other one so far.
    pub tips: Vec<String>,
}

/// Lists all objects of the cluster.
pub fn examine(
    destination: &Destination,
    node: &NodeHandle,
) -> Result<Option<DetectedFork>, Error> {
    let cluster = node.shared().facts.cluster;
    let backups = Backups::read(&*destination.storage, cluster)?;
    let forks = forks::find(destination, cluster, &backups)?;
    let is_foreign = |tip| history::owns(node, tip) == Some(false);
    if forks.is_empty() && !backups.tip().is_some_and(is_foreign) {
        return Ok(None);
    }
    let alarm = history::alarm(&history::rivals(&forks, |fork| history::owns(node, fork.last)));
    Ok(Some(DetectedFork { alarm, tips: forks.into_iter().map(|fork| fork.tip).collect() }))
}

/// What one audit hands to the next.
#[derive(Default)]
pub struct ForkDetector {
    /// Objects that are no news.
    seen: BTreeSet<String>,
    rounds: usize,
    pub fork: Option<DetectedFork>,
}

impl ForkDetector {
    /// Lists `prefixes`, and examines the destination if they hold a new base, a new fork notice,
    /// or a segment that this node's log contradicts.
    pub fn round(
        &mut self,
        calls: &ReportingStorage,
        destination: &Destination,
        node: &NodeHandle,
        prefixes: &BTreeSet<String>,
    ) -> Result<(), Error> {
        let mut is_due = self.fork.as_ref().is_some_and(|DetectedFork { tips, .. }| {
            tips.is_empty()
                || self.rounds.is_multiple_of(FORK_ROUNDS)
                || !tips.iter().all(|name| calls.has(name).unwrap_or(true))
        });
        let mut listed = BTreeSet::new();
        for prefix in prefixes {
            listed.extend(calls.list(prefix)?.into_iter().map(|it| it.name));
        }
        let is_foreign = |point: LogPoint| history::owns(node, point) == Some(false);
        let is_news = |name: &String| match SegmentName::parse(name) {
            Some(segment) => self.fork.is_none() && is_foreign(segment.point()),
            None => BaseName::parse(name).is_some() || is_fork_notice(name),
        };
        is_due = is_due || listed.difference(&self.seen).any(is_news);
        if is_due {
            self.fork = examine(destination, node)?;
        }
        // A round that lists the bases lists all that is watched.
        if listed.iter().any(|name| BaseName::parse(name).is_some()) {
            self.seen.clear();
        }
        self.seen.append(&mut listed);
        self.rounds += 1;
        Ok(())
    }
}
