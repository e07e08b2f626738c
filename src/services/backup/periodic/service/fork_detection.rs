//! Finds the backups of this cluster id that are not of this node's history.
//!
//! Continuous backups judge only the newest object of each history. Here each backup is judged,
//! because two backups rarely overlap, and one name may be overwritten.

use super::Uploader;
use crate::backup::history::{self, LogPoint};
use crate::backup::periodic::listing::PeriodicBackup;
use std::collections::{BTreeSet, HashMap, HashSet};

/// What the leader of one term knows of other histories.
#[derive(Default)]
pub(super) struct ForkDetector {
    /// Whether the backup with this identity is of this node's history. `None`: it cannot tell.
    verdicts: HashMap<LogPoint, Option<bool>>,
    /// This leader's uploads, even if they seemed to fail, back to the oldest that is listed. Its
    /// log may have dropped their entries when they are listed.
    uploads: HashSet<LogPoint>,
    /// The backups that must be neither continued, overwritten nor deleted.
    pub foreign: BTreeSet<String>,
    /// What the next backup excludes. The first is the newest.
    pub excluded: Vec<LogPoint>,
    /// The one against which a backup was last forced.
    handled: Option<LogPoint>,
}

impl ForkDetector {
    pub fn has_fork(&self) -> bool {
        !self.foreign.is_empty()
    }

    pub fn note_upload(&mut self, entry: Option<LogPoint>) {
        self.uploads.extend(entry);
    }
}

impl Uploader {
    /// Gives the alarm. Forgets the current backup if a new one is needed.
    pub(super) fn detect_fork(&mut self) -> Option<String> {
        let cluster = self.cluster();
        let node = &self.node;
        let leader_state = &mut self.leader_state;
        let listing = &leader_state.listing;
        let detector = &mut leader_state.detector;
        let mut verdicts = HashMap::new();
        for backup in listing.backups.iter().filter(|it| it.is_of(&cluster)) {
            let Some(identity) = backup.identity() else { continue };
            let judge = || {
                if detector.uploads.contains(&identity) {
                    return Some(true);
                }
                if history::is_across_recovery(identity.id.term, node.term()) {
                    return None;
                }
                let by_log = backup.last_entry().and_then(|entry| history::owns(node, entry));
                by_log.or_else(|| history::is_since_election(node, identity.id).then_some(false))
            };
            // An entry beyond this node's log may lack its verdict because no quorum responded.
            let verdict = detector.verdicts.get(&identity).copied();
            let verdict =
                verdict.filter(|it| it.is_some() || identity.id.index < node.leads_from());
            verdicts.insert(identity, verdict.unwrap_or_else(judge));
        }
        let own = verdicts.keys().filter(|point| detector.uploads.contains(point));
        let oldest = own.map(|point| point.id.index).min().unwrap_or_default();
        detector.uploads.retain(|point| point.id.index >= oldest);
        detector.verdicts = verdicts;

        let verdict = |backup: &PeriodicBackup| *detector.verdicts.get(&backup.identity()?)?;
        let of_name = |name: &str| verdict(listing.named(name)?);
        let forks = listing.forks_of(&cluster);
        let rivals = history::rivals(forks, |fork| {
            let is_refuted = fork.own.iter().any(|name| of_name(name) == Some(false));
            if is_refuted { Some(false) } else { of_name(&fork.tip) }
        });
        let is_foreign = |it: &&PeriodicBackup| it.is_of(&cluster) && verdict(it) == Some(false);
        let judged: Vec<_> = listing.backups.iter().filter(is_foreign).collect();

        let newest = judged.last().and_then(|it| it.identity());
        let mut excluded: Vec<_> =
            newest.into_iter().chain(rivals.iter().map(|it| it.last)).collect();
        excluded.dedup();
        let names = judged.iter().map(|it| &it.entry.name);
        let foreign: BTreeSet<_> =
            names.chain(rivals.iter().flat_map(|it| &it.own)).cloned().collect();

        // Until a backup excludes the other history, a restore takes that one.
        let is_hidden = forks.is_empty() && excluded.first() != detector.handled.as_ref();
        let is_over = foreign.is_empty() && detector.has_fork();
        let is_taken = leader_state.current.as_ref().is_some_and(|it| foreign.contains(&it.name));
        if is_hidden || is_over || is_taken {
            detector.handled = excluded.first().copied();
            leader_state.current = None;
            leader_state.is_urgent = true;
        }
        detector.foreign = foreign;
        detector.excluded = excluded;
        detector.has_fork().then(|| history::alarm(&rivals))
    }
}
