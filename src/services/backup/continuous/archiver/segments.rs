//! The leader sends the log in objects, and joins small ones. Runs on the thread `archive`.

use super::source::{self, Request, Sent, Source};
use super::states::Chain;
use super::{ArchiveState, Archiver, Position};
use crate::backup::continuous::base::PART_BYTES;
use crate::backup::continuous::name::fork_notice;
use crate::backup::error::BackupError;
use crate::backup::history;
use ferrolite_base::sys::machine::threads;
use ferrolite_replica::node::threads::applier_thread::now_us;
use raft::Index;

/// So many small objects of the log become one. A year of small objects could not be listed.
const JOINED_MAX: usize = 100;
/// Fewer are not worth it.
const JOINED_MIN: usize = 8;
/// The database lists only the last skipped entries, so a damaged node refuses writes when the
/// archive still needs twice as many. They wait neither for the `lag` nor to be joined.
const SKIPS_MAX: usize = 16;

/// The last objects of the log, which can become one. They continue each other.
#[derive(Default)]
pub(super) struct SmallSegments {
    /// Before the first of them.
    from: Option<Position>,
    /// Names and last entries.
    objects: Vec<(String, Index)>,
    /// The size of all objects, and of their entries before they were compressed.
    bytes: u64,
    entry_bytes: u64,
}

impl Archiver {
    /// Sends everything that is applied now.
    pub(super) fn send_log(&mut self, state: &mut ArchiveState) -> Result<(), BackupError> {
        let began_us = now_us();
        let upto = self.node.applied();
        let mut source = Source::new(&self.node, &self.coordinator);
        while let Some(position) = state.position
            && position.last.index < upto
        {
            // A disk needs the space, and writes may wait for it.
            if !self.node.upload_wanted().is_empty() {
                threads::hurry();
            }
            let request = self.request(position, upto, self.calls.batch_size.bytes());
            let Some(made) = request.as_ref().map_or(Ok(None), |it| source.segment(it))? else {
                let why = match request {
                    Some(_) => "no member that answers has the next entries",
                    None => "it is not known which build has applied the next entries",
                };
                state.maintenance.report_gap(why, position.time_us);
                state.position = None;
                state.chain = Chain::Broken;
                state.small = SmallSegments::default();
                return Ok(());
            };
            let sent = made.send(&mut self.calls, &self.archive.settings.keys)?;
            state.maintenance.segments.insert(sent.name.clone(), sent.bytes);
            debug_assert!(
                sent.position.last.index <= upto,
                "only what is applied here is archived"
            );
            state.log_bytes += sent.bytes;
            state.position = Some(sent.position);
            state.small.add(position, &sent);
            if self.has_many_skips_after(state.small.from) {
                state.small = SmallSegments::default();
            }
            self.note_archived(sent.position, state.small.from.unwrap_or(sent.position));
            self.send_fork_notice(state)?;
        }
        state.caught_up_us = began_us;
        Ok(())
    }

    pub(super) fn has_many_skips_after(&self, position: Option<Position>) -> bool {
        let skipped = self.node.shared().applier.skipped.lock();
        position.is_some_and(|it| {
            skipped.iter().filter(|id| id.index > it.last.index).count() >= SKIPS_MAX
        })
    }

    /// Call it after a segment, or the other leader would examine the log too early.
    fn send_fork_notice(&mut self, state: &mut ArchiveState) -> Result<(), BackupError> {
        if state.owes_fork_notice {
            self.calls.put(&fork_notice(self.node.shared().facts.cluster, now_us()), b"")?;
            state.owes_fork_notice = false;
        }
        Ok(())
    }

    /// `None`: it is not known which build has applied the next entry.
    pub(super) fn request(
        &self,
        after: Position,
        upto: Index,
        bytes_max: usize,
    ) -> Option<Request> {
        let (fingerprint, fingerprint_upto) = self.history.at(after.last.index.next())?;
        Some(Request {
            after,
            upto: upto.min(fingerprint_upto),
            bytes_max,
            fingerprint: fingerprint.clone(),
            writer: history::writer(&self.node, &self.dir),
        })
    }

    /// Replaces many small objects of the log by one with the same entries.
    pub(super) fn join_small(&mut self, state: &mut ArchiveState) -> Result<(), BackupError> {
        let (Some(from), Some(end)) = (state.small.from, state.position) else { return Ok(()) };
        let count = state.small.objects.len();
        let batch_size = self.calls.batch_size.bytes() as u64;
        let is_large =
            state.small.bytes >= batch_size || state.small.entry_bytes >= PART_BYTES as u64;
        if count < JOINED_MAX && !is_large {
            return Ok(());
        }
        if count >= JOINED_MIN
            // Where the small ones must stay, it would only add an object.
            && state.maintenance.can_delete_joined(self.archive.settings.keep.is_some())
            // If the log is gone, they stay as they are.
            && let Some(request) = self.request(from, end.last.index, PART_BYTES)
            && let Some(made) = source::make(&self.node, &request)?
        {
            let sent = made.send(&mut self.calls, &self.archive.settings.keys)?;
            let objects = state.small.objects.iter();
            let replaced = objects.filter(|(_, last)| *last <= sent.position.last.index);
            let replaced = replaced.map(|(name, _)| name.clone());
            for name in replaced.filter(|name| *name != sent.name) {
                state.maintenance.segments.remove(&name);
                state.old.names.push_back(name);
            }
            state.maintenance.segments.insert(sent.name, sent.bytes);
        }
        state.small = SmallSegments::default();
        Ok(())
    }
}

impl SmallSegments {
    fn add(&mut self, before: Position, sent: &Sent) {
        debug_assert!(
            self.objects.last().is_none_or(|(_, last)| *last == before.last.index),
            "objects that are joined continue each other"
        );
        self.from.get_or_insert(before);
        self.objects.push((sent.name.clone(), sent.position.last.index));
        self.bytes += sent.bytes;
        self.entry_bytes += sent.entry_bytes;
    }
}
