//! Makes sure that a restore would give the newest backup. Only then are older ones deleted.

use super::{LeaderState, Plan, Uploader};
use crate::backup::access::PROBE_TIME_MAX;
use crate::backup::age;
use crate::backup::audit::Finding;
use crate::backup::destination::Destination;
use crate::backup::lineage;
use crate::backup::periodic::fetch::{fetch, read_back};
use crate::backup::periodic::objects;
use crate::backup::periodic::settings::{BackupSettings, Keep};
use crate::backup::restore_test::{Depth, Failure, RestoreTest, Restored};
use crate::backup::room::Room;
use crate::backup::storage::{ASK_TIME_MAX, Error, ErrorKind, TRANSFER_TIME_MAX};
use ferrolite_base::sys::machine::{loans, sparse};
use ferrolite_base::telemetry::vars;
use ferrolite_replica::node::history::epoch::Epoch;
use raft::Index;
use std::sync::Once;
use std::time::{Instant, SystemTime};

impl Uploader {
    /// Lists what the destination holds now, and forgets a backup that it has lost.
    pub(super) fn check_destination(&mut self) {
        let fork = self.refresh_listing().map(|()| self.detect_fork());
        self.leader_state.is_listing_current = fork.is_ok();
        self.leader_state.is_listing_awaited = fork.as_ref().is_err_and(Error::may_pass);
        let restore_risk = match fork.and_then(|fork| self.detect_loss().map(|()| fork)) {
            Ok(fork) => fork.or_else(|| self.rivalry()).or_else(|| self.unrestored_alarm()),
            Err(_) if self.plan.destination.cancel.is_cancelled() => return,
            Err(error) => self.unchecked(&error),
        };
        let mut state = self.report.state.lock();
        if let (None, Some(restore_risk)) = (&state.restore_risk, &restore_risk) {
            log::warn!(target: "uploader", "{restore_risk}");
        }
        state.restore_risk = restore_risk;
    }

    /// A cheaper look than [`Uploader::check_destination`], which also reports the errors.
    pub(super) fn has_destination_changed(&self) -> bool {
        let Plan { destination, name, .. } = &self.plan;
        self.leader_state.is_listing_current
            && self.leader_state.listing.is_outdated(&*destination.storage, name)
    }

    fn refresh_listing(&mut self) -> Result<(), Error> {
        let Plan { destination, name, .. } = &self.plan;
        let listing = match self.leader_state.listing.renewed(&*destination.storage, name) {
            // Without the right to list, an object that could be read before has gone.
            Err(error) if !error.may_pass() && self.leader_state.listing.unlisted.is_some() => {
                self.leader_state.listing = Default::default();
                self.leader_state.current = None;
                return Err(error);
            }
            listing => listing?,
        };
        if self.leader_state.current.is_none() || self.leader_state.replaced.is_none() {
            // A member may have heard of the restore only after its start.
            self.epoch = Epoch::read(&self.dir, self.node.shared().facts.cluster);
            let (cluster, epoch) = (self.cluster(), self.epoch.as_ref());
            let mut replaced =
                lineage::replaced_by(&cluster, epoch, &listing.timelines, &*self.running);
            let known = self.leader_state.replaced.get_or_insert_default();
            // An ancestor that was seen running stays a rival.
            replaced.retain(|cluster, _| known.get(cluster) != Some(&0));
            known.extend(replaced);
        }
        self.leader_state.listing = listing;
        Ok(())
    }

    fn unchecked(&self, error: &Error) -> Option<String> {
        vars::uploader::NUM_SUM_GET_FAIL.add(1);
        let Plan { destination, name, settings, .. } = &self.plan;
        let text = format!("failed to get current ID from {}: {error}", self.report.destination);
        // Credentials that can only write are a choice of the operator.
        let may_be_meant =
            error.kind() == ErrorKind::Refused && !settings.verify && settings.keep.is_none();
        if !may_be_meant || destination.storage.probe(name, PROBE_TIME_MAX).is_err() {
            return Some(text);
        }
        static WARNING: Once = Once::new();
        WARNING
            .call_once(|| log::warn!(target: "uploader", "{text}. A lost backup may go unnoticed"));
        None
    }

    fn detect_loss(&mut self) -> Result<(), Error> {
        let cluster = self.cluster();
        let LeaderState { current: Some(current), listing, .. } = &mut self.leader_state else {
            return Ok(());
        };
        let storage = &self.plan.destination.storage;
        let found = listing.named(&current.name);
        // The next backup gets another name, and `rivalry` tells of it.
        if found.is_some_and(|it| it.id.is_some() && !it.is_of(&cluster)) {
            self.leader_state.current = None;
            return Ok(());
        }
        let has_other_index =
            found.and_then(|it| it.id.as_ref()).is_some_and(|id| id.index != current.index);
        let listed = found.map(|it| &it.entry);
        let exists = || Ok(storage.head(&current.name, ASK_TIME_MAX)?.is_some());
        let is_archived =
            listed.is_some_and(|it| it.may_be_archived) && storage.is_archived(&current.name)?;
        let what = match Finding::of(listed, current.listed.as_ref(), Some(current.bytes), exists)?
        {
            _ if is_archived => "is in an archive storage class",
            Finding::Unlisted => return Ok(()),
            Finding::Missing => "is missing",
            Finding::Resized | Finding::Rewritten => "was changed",
            _ if has_other_index => "was changed",
            Finding::New => {
                current.listed = listed.cloned();
                return Ok(());
            }
            Finding::Unchanged => {
                self.report.state.lock().loss = None;
                return Ok(());
            }
        };
        let loss = format!("the backup {} {what} at the destination", current.name);
        log::error!(target: "uploader", "{loss}: making a new one");
        self.leader_state.current = None;
        let mut state = self.report.state.lock();
        if let Some(restore_test) = &mut state.restore_test {
            restore_test.problem = Some(loss.clone());
        }
        state.loss = Some(loss);
        Ok(())
    }

    fn rivalry(&self) -> Option<String> {
        let cluster = self.cluster();
        let LeaderState { current, listing, .. } = &self.leader_state;
        let Some(current) = current else {
            // Until its first backup, a new cluster is nobody's rival.
            let mut records = listing.timelines.iter().filter_map(|it| it.replaces.as_ref());
            let is_replaced = records.any(|record| record.contains_key(&cluster));
            return lineage::rivalry(&listing.timelines, &cluster).filter(|_| is_replaced);
        };
        let newest = listing.backups.last().filter(|it| it.entry.name != current.name);
        let other = newest.filter(|it| it.id.as_ref().is_none_or(|id| id.index != current.index));
        lineage::rivalry(&listing.timelines, &cluster).or_else(|| {
            Some(format!(
                "a restore would not choose {}, because {} counts as newer: move it away",
                current.name, other?.entry.name
            ))
        })
    }

    /// Restores the newest backup into a temporary file, if that is still to be done.
    pub(super) fn test_restore(&mut self) {
        let Some(current) = &self.leader_state.current else { return };
        let Some(hash) = current.untested else { return };
        let name = &current.name.clone();
        let index = Index(current.index);
        let Destination { storage, keys, cancel } = &self.plan.destination;
        let failed = |error: Error| match error.is_key() && keys.check().is_ok() {
            // It was made for the recipients of this node, so its header must have changed.
            true => Failure { is_final: true, ..Failure::of(&error) },
            false => Failure::of(&error),
        };
        let restored = self.has_room_for_copy().then(|| {
            let fetched = fetch(&**storage, keys, name, &self.dir, TRANSFER_TIME_MAX);
            fetched.map_err(failed).and_then(|it| Restored::Load(it).test(Some(&hash)))
        });
        // Others may have taken the room meanwhile.
        let restored =
            restored.filter(|it| !it.as_ref().is_err_and(|it| loans::is_cause_of(&it.text)));
        let tested = match (restored, current.sum) {
            (Some(restored), _) => restored.map(|()| Depth::Restored),
            // An earlier leader has made it, and nothing in it would show damage.
            (None, None) if !self.plan.settings.compress && !keys.encrypts() => {
                self.leader_state.current = None;
                self.leader_state.is_urgent = true;
                return;
            }
            (None, sum) => {
                read_back(&**storage, keys, name, sum).map(|()| Depth::Hashes).map_err(failed)
            }
        };
        if cancel.is_cancelled() {
            return;
        }
        if let Ok(depth) = tested {
            let key = if depth == Depth::Restored { objects::PASSED } else { objects::HASHED };
            // Only the list of backups depends on it.
            let _ = storage.annotate(name, key, &blake3::Hash::from(hash).to_hex());
        }
        let outcome = tested.as_ref().copied().map_err(|failure| failure.text.clone());
        let test = RestoreTest::ended("uploader", &format!("the backup {name}"), index, outcome);
        self.report.state.lock().restore_test = Some(test);
        match tested {
            Ok(_) => {
                vars::uploader::NUM_VERIFIES_OK.add(1);
                if let Some(current) = &mut self.leader_state.current {
                    (current.untested, current.passed) = (None, Some(Instant::now()));
                }
            }
            Err(failure) => {
                vars::uploader::NUM_VERIFIES_FAIL.add(1);
                // A new backup is made, even if nothing is written meanwhile.
                self.leader_state.current.take_if(|_| failure.is_final);
            }
        }
    }

    /// Whether the disk can spare a copy of the data, and has dropped its caches for that.
    pub(super) fn has_room_for_copy(&self) -> bool {
        // If there is no snapshot, the job itself finds out.
        let Ok(mut snapshot) = self.node.open_snapshot() else { return true };
        let (bytes, data_bytes) = (snapshot.source.meta().bytes(), snapshot.source.data_bytes());
        drop(snapshot);
        let needed = sparse::room_for(&self.dir, bytes, data_bytes);
        Room::of_node(&self.node, &self.dir).borrow(needed).is_some()
    }

    /// Older backups go only for one that is whole now, so a test of long ago is repeated first.
    /// Returns false if none would go, or that is not known.
    fn renew_test(&mut self) -> bool {
        let (cluster, keep) = (self.cluster(), self.plan.settings.keep);
        let LeaderState { current: Some(current), listing, .. } = &mut self.leader_state else {
            return true;
        };
        let period = if let Some(Keep::Younger(period)) = keep { Some(period) } else { None };
        if current.untested.is_some()
            || !current.has_older && period.is_none()
            || current.passed.is_none_or(|at| age::is_fresh(at, period))
        {
            return true;
        }
        let (storage, now) = (&*self.plan.destination.storage, SystemTime::now());
        let expired = objects::expired(listing, storage, &current.name, &cluster, keep, now);
        if !expired.is_ok_and(|it| !it.is_empty()) {
            return false;
        }
        current.untested =
            listing.named(&current.name).and_then(|it| objects::content(&it.metadata));
        self.test_restore();
        true
    }

    pub(super) fn delete_old(&mut self) {
        if self.leader_state.detector.has_fork()
            || self.unrestored().is_some()
            || self.node.shared().damage.is_proven()
            || !self.renew_test()
        {
            return;
        }
        let cluster = self.cluster();
        let LeaderState { current, listing, .. } = &mut self.leader_state;
        let BackupSettings { keep, timestamp, .. } = self.plan.settings;
        let has_detours =
            listing.backups.iter().any(|it| it.metadata.contains_key(objects::DETOUR));
        // Backups also expire while no new one can be stored.
        let ages = matches!(keep, Some(Keep::Younger(_)));
        let good = current
            .as_mut()
            .filter(|it| (it.has_older || ages) && it.untested.is_none() && it.listed.is_some());
        let Some(current) = good.filter(|_| keep.is_some() || has_detours && !timestamp) else {
            return;
        };
        let storage = &*self.plan.destination.storage;
        let now = SystemTime::now();
        let deleted = objects::delete_expired(listing, storage, &current.name, &cluster, keep, now);
        match &deleted {
            Ok(0) => {}
            Ok(count) => log::info!(target: "uploader", "{count} old backups were deleted"),
            Err(error) => log::warn!(target: "uploader", "old backups cannot be deleted: {error}"),
        }
        current.has_older = deleted.is_err();
        self.report.state.lock().retention =
            deleted.err().map(|error| format!("old backups cannot be deleted: {error}"));
    }
}
