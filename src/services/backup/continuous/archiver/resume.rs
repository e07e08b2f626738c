//! A new leader finds out where the last one has stopped. Runs on the thread `archive`.

use super::bases::BaseWork;
use super::maintenance::Maintenance;
use super::segments::SmallSegments;
use super::source::Source;
use super::states::Chain;
use super::{ArchiveState, Archiver, Position};
use crate::backup::age::unix_us;
use crate::backup::continuous::catalog::{self, Backups, Segment};
use crate::backup::continuous::forks;
use crate::backup::continuous::name::{BaseName, EntryHash, SegmentName};
use crate::backup::continuous::retention::ExpiredObjects;
use crate::backup::continuous::timeline;
use crate::backup::error::BackupError;
use crate::backup::history::{self, LogPoint};
use crate::backup::restore_test::Depth;
use crate::backup::schedule::{Wait, rest_of};
use ferrolite_replica::node::history::log_read::LogReadError;
use ferrolite_replica::node::threads::applier_thread::now_us;
use raft::LogRange;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long some destinations need until a list shows what was stored last.
const LIST_LAG: Duration = Duration::from_secs(5);

impl Archiver {
    /// Finds out where to go on.
    pub(super) fn begin(&mut self) -> Result<Duration, BackupError> {
        if let Some(since) = self.log_end_missing_since
            && since.elapsed() < LIST_LAG
        {
            return Ok(LIST_LAG.saturating_sub(since.elapsed()));
        }
        let mut state = self.look_up()?;
        if state.position.is_none()
            && self.log_end_missing_since.is_none()
            && self.has_begun(&state)?
        {
            // To begin again makes a gap. Perhaps the list was only old.
            self.log_end_missing_since = Some(Instant::now());
            return Ok(LIST_LAG);
        }
        match state.position {
            Some(position) => self.note_archived(position, position),
            None if state.bases.is_empty() => {}
            None => {
                let last_us = self.last_time(&state)?;
                state.maintenance.report_gap("no member that answers has its last entry", last_us);
            }
        }
        self.state = Some(state);
        self.log_end_missing_since = None;
        self.applied.clear();
        Ok(Duration::ZERO)
    }

    /// The time of the last entry that can be restored.
    fn last_time(&self, state: &ArchiveState) -> Result<i64, BackupError> {
        let Some(base) = state.bases.last() else { return Ok(0) };
        let read = || Backups::read(&*self.archive.destination.storage, base.cluster);
        let log = self.calls.report.watched(read)?.log_after(base);
        Ok(Position::after(base, log.last()).time_us)
    }

    /// Whether this cluster has stored anything. If not, its first writes must not wait.
    fn has_begun(&self, state: &ArchiveState) -> Result<bool, BackupError> {
        Ok(!state.bases.is_empty()
            || self.calls.has(&timeline::name(self.node.shared().facts.cluster))?)
    }

    fn look_up(&self) -> Result<ArchiveState, BackupError> {
        let cluster = self.node.shared().facts.cluster;
        let found = self.calls.list(&BaseName::prefix(cluster))?;
        let mut bases: Vec<_> =
            found.iter().filter_map(|found| BaseName::parse(&found.name)).collect();
        bases.sort_by_key(|base| base.applied);
        let newest_of_all = bases.last().cloned();
        let (position, segments) = self.end_of_log(&mut bases)?;
        let is_foreign = |base: &BaseName| match position {
            Some(_) => bases.last() != Some(base),
            None => history::owns(&self.node, LogPoint::unhashed(base.applied)) == Some(false),
        };
        let owes_fork_notice = newest_of_all.as_ref().is_some_and(is_foreign);
        let mut base_bytes = None;
        let mut time_to_next_base = Duration::ZERO;
        let mut has_other_keys = false;
        if let Some(newest) = bases.last() {
            let stored = found.iter().find(|it| it.name == newest.text());
            let stored_us = stored.map_or(0, |it| unix_us(it.modified));
            let interval = self.archive.settings.base_interval;
            time_to_next_base =
                self.time_to_next_base(newest).min(rest_of(interval, stored_us, now_us()));
            let description = || forks::description(&self.archive.destination, newest);
            has_other_keys =
                self.calls.report.watched(description)?.is_some_and(|it| {
                    it.recipients.as_deref() != self.archive.settings.keys.label()
                });
            let parts = self.calls.list(&newest.pages())?;
            base_bytes = Some(parts.iter().map(|part| part.bytes).sum());
        }
        let has_passed = |base: &&BaseName| {
            Depth::ALL.iter().any(|depth| found.iter().any(|it| it.name == base.passed(*depth)))
        };
        let untested = bases.last().filter(|newest| !has_passed(newest));
        let now = Instant::now();
        let mut maintenance = Maintenance::default();
        maintenance.segments.extend(segments.iter().map(|it| (it.name.text(), it.bytes)));
        Ok(ArchiveState {
            chain: Chain::resumed(position.is_some(), has_other_keys),
            position,
            untested: untested.filter(|_| self.archive.settings.verify && !has_other_keys).cloned(),
            last_base: bases.last().cloned(),
            bases,
            passed: None,
            begun: Arc::default(),
            may_stage: true,
            base_wait: Wait::new(time_to_next_base),
            base_problem: None,
            is_outdated: false,
            owes_fork_notice,
            maintenance,
            work: BaseWork::None,
            caught_up_us: 0,
            next_log: now,
            next_base: now,
            next_restore_test: now,
            base_failures: 0,
            base_bytes,
            log_bytes: segments.iter().map(|segment| segment.bytes).sum(),
            small: SmallSegments::default(),
            // The last process may have ended before it had deleted everything.
            old: ExpiredObjects { is_search_due: true, ..ExpiredObjects::default() },
        })
    }

    /// Where this node can go on, and the segments that lead there from the last of `bases`. Takes
    /// the bases of other histories out.
    fn end_of_log(
        &self,
        bases: &mut Vec<BaseName>,
    ) -> Result<(Option<Position>, Vec<Segment>), BackupError> {
        let Some(newest) = bases.last() else { return Ok((None, Vec::new())) };
        let cluster = newest.cluster;
        let destination = &self.archive.destination;
        // What follows a base is usually in its log chain and in the one before. All log chains can
        // have a million objects. If some are missed, their entries are only sent once more.
        let mut found = Vec::new();
        for base in bases.iter().rev().take(2) {
            found.extend(
                self.calls.list(&SegmentName::log_chain_prefix(cluster, base.applied.index))?,
            );
        }
        let log = catalog::log_after(newest, found);
        // A leader begins a log chain only after a base of its own history.
        let has_log_chain = log.iter().any(|it| it.name.chapter == newest.applied.index);
        if (has_log_chain || self.check(self.position_after(newest, None)?)?.is_some())
            && let Some(position) = self.check(Position::after(newest, log.last()))?
        {
            return Ok((Some(position), log));
        }
        // A base that was given up has a log chain too, and the newest may be that of a clone.
        let report = &self.calls.report;
        let mut backups = report.watched(|| Backups::read(&*destination.storage, cluster))?;
        let forks = report.watched(|| forks::find(destination, cluster, &backups))?;
        if !forks.is_empty() {
            let own = forks.into_iter().find(|it| history::owns(&self.node, it.last) == Some(true));
            let Some(own) = own else { return Ok((None, Vec::new())) };
            backups = own.backups;
            *bases = backups.bases.iter().map(|base| base.name.clone()).collect();
        }
        let Some(newest) = bases.last() else { return Ok((None, Vec::new())) };
        let log = backups.log_after(newest);
        let end = self.position_after(newest, log.last())?;
        if let Some(position) = self.check(end)? {
            return Ok((Some(position), log));
        }
        if history::owns(&self.node, end.point()) == Some(false) {
            return self.last_common(&backups, bases);
        }
        // The log of another member may reach further back.
        let mut source = Source::new(&self.node, &self.coordinator);
        let request = self.request(end, end.last.index.next(), 1);
        let next = request.map_or(Ok(None), |it| source.segment(&it))?;
        Ok((next.map(|_| end), log))
    }

    /// A clone has continued the log. This node goes on from where they parted, because only
    /// objects that overlap show that there are two histories.
    fn last_common(
        &self,
        backups: &Backups,
        bases: &mut Vec<BaseName>,
    ) -> Result<(Option<Position>, Vec<Segment>), BackupError> {
        for (at, base) in bases.iter().enumerate().rev() {
            let mut log = backups.log_after(base);
            loop {
                if let Some(position) = self.check(self.position_after(base, log.last())?)? {
                    bases.truncate(at + 1);
                    return Ok((Some(position), log));
                }
                if log.pop().is_none() {
                    break;
                }
            }
        }
        Ok((None, Vec::new()))
    }

    /// As [`Position::after`], but also a base gives the hash of its last entry.
    fn position_after(
        &self,
        base: &BaseName,
        last: Option<&Segment>,
    ) -> Result<Position, BackupError> {
        let mut position = Position::after(base, last);
        if last.is_none() {
            let description = || forks::description(&self.archive.destination, base);
            position.hash = self.calls.report.watched(description)?.and_then(|it| it.entry);
        }
        Ok(position)
    }

    /// Whether the log of this node goes on from there.
    fn check(&self, found: Position) -> Result<Option<Position>, BackupError> {
        let index = found.last.index;
        if index > self.node.applied() {
            return Ok(None);
        }
        match self.node.read_log(LogRange { first: index, last: index }) {
            Ok(piece) => {
                let entry = &piece.entries[0];
                let hash = EntryHash::of(entry);
                let is_same =
                    entry.id == found.last && found.hash.is_none_or(|expected| expected == hash);
                Ok(is_same.then_some(Position { hash: Some(hash), ..found }))
            }
            Err(LogReadError::Dropped(first)) => Ok((first == found.last).then_some(found)),
            Err(LogReadError::Stopped) => Err(BackupError::Failed("the node is stopping".into())),
        }
    }
}

impl Position {
    /// `last`: the last object of the log that leads on from the base.
    pub(super) fn after(base: &BaseName, last: Option<&Segment>) -> Position {
        let log_chain = base.applied.index;
        let time_us = base.time_us;
        match last.map(|last| &last.name) {
            Some(name) => {
                Position { log_chain, last: name.last, hash: Some(name.hash), time_us: name.to_us }
            }
            None => Position { log_chain, last: base.applied, hash: None, time_us },
        }
    }
}
