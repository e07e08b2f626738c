//! Keeps a backup from replacing that of another cluster. Only the cluster that has taken over from
//! it (`lineage`) may do that. Any other one stores its backup under a name with a time.

use super::{LeaderState, Uploader};
use crate::backup::age::unix_us;
use crate::backup::empty_start;
use crate::backup::error::BackupError::{self, Failed};
use crate::backup::lineage::{ORIGIN_FILE, Timeline};
use crate::backup::periodic::listing::PeriodicBackup;
use std::sync::atomic::Ordering;

impl Uploader {
    /// Fails while it is unknown whose backups the next one would replace.
    pub(super) fn await_owner(&self) -> Result<(), BackupError> {
        let LeaderState { is_listing_awaited, current, .. } = &self.leader_state;
        let replaces = !self.plan.settings.timestamp || self.epoch.is_some();
        if !is_listing_awaited || current.is_some() || !replaces {
            return Ok(());
        }
        let risk = self.report.state.lock().restore_risk.clone();
        Err(Failed(risk.unwrap_or_else(|| "the destination cannot be listed".to_owned())))
    }

    /// Whether the object without a time in its name is a backup that must stay.
    pub(super) fn is_name_taken(&self) -> bool {
        let LeaderState { listing, current, is_listing_current, .. } = &self.leader_state;
        let name = &self.plan.name;
        match current {
            _ if self.plan.settings.timestamp => false,
            _ if *is_listing_current => listing.named(name).is_some_and(|it| !self.continues(it)),
            Some(current) => current.name != *name,
            // The credentials can only write.
            None => empty_start::is_recorded(&self.dir),
        }
    }

    /// Whether this cluster has made the backup, or has taken over from the one that did.
    fn continues(&self, backup: &PeriodicBackup) -> bool {
        let LeaderState { listing, replaced, .. } = &self.leader_state;
        let Some(other) = listing.timelines.iter().find(|it| backup.is_of(&it.cluster)) else {
            // A backup of this cluster may have lost its metadata, but cannot be older than it.
            let may_be_own = backup.entry.bytes == 0 || backup.stored_us() >= self.began_us();
            let source = self.epoch.as_ref().and_then(|epoch| epoch.file);
            return !empty_start::is_recorded(&self.dir)
                && (may_be_own || source.is_some_and(|it| backup.is_file(it)));
        };
        let own = Timeline {
            cluster: self.cluster(),
            last_write: self.changed_index(),
            replaces: Some(replaced.clone().unwrap_or_default()),
            ..Timeline::default()
        };
        // Empty: the source of the restore has several histories, or only another node knows it.
        let sources = self.epoch.as_ref().map(|epoch| &epoch.forks);
        let is_source = sources.is_some_and(|it| it.is_empty() || it.contains_key(&other.cluster));
        other.cluster == own.cluster || is_source && own.supersedes(other)
    }

    /// When this cluster began. Restored data are older than their cluster.
    fn began_us(&self) -> i64 {
        let restored = self.dir.join(ORIGIN_FILE).metadata().and_then(|it| it.modified());
        let created_us = self.node.shared().applier.created_us.load(Ordering::Relaxed);
        restored.map_or(0, unix_us).max(created_us)
    }

    /// The backup without metadata that this cluster does not replace. It names no cluster, so it
    /// would pass for an older one of this cluster.
    pub(super) fn unrestored(&self) -> Option<&PeriodicBackup> {
        let listing = &self.leader_state.listing;
        if !self.plan.settings.timestamp {
            return listing
                .named(&self.plan.name)
                .filter(|it| it.id.is_none() && self.is_name_taken());
        }
        match listing.newest_of(&self.cluster()) {
            Some(own) => listing.unrestored_by(own),
            None => listing
                .backups
                .last()
                .filter(|it| it.id.is_none() && empty_start::is_recorded(&self.dir)),
        }
    }

    pub(super) fn unrestored_alarm(&self) -> Option<String> {
        let name = match self.is_name_taken() && empty_start::is_recorded(&self.dir) {
            true => &self.plan.name,
            false => &self.unrestored()?.entry.name,
        };
        Some(format!(
            "this cluster has started empty or from other data, and does not replace the backup {name}: restore that into a new \
             cluster, or move it away"
        ))
    }
}
