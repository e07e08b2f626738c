//! The leader sends the log in objects, and joins small ones. Runs on the thread `archive`.

use super::{Archiver, Known, Position, report_gap};
use crate::backup::continuous::base::PART_BYTES;
use crate::backup::continuous::name::SegmentName;
use crate::backup::continuous::segment::{Builder, Head, time_after};
use crate::backup::error::BackupError;
use crate::backup::history;
use crate::node::log_read::LogReadError;
use raft::{Index, LogId, LogRange};

/// So many small objects of the log become one. A year of small objects could not be listed.
const JOINED_MAX: usize = 100;
/// Fewer are not worth it.
const JOINED_MIN: usize = 8;

/// The last objects of the log, which can become one. They continue each other.
#[derive(Default)]
pub(super) struct Small {
    /// Before the first of them.
    from: Option<Position>,
    /// Names and last entries.
    objects: Vec<(String, Index)>,
    /// Of all objects, and of their entries before they were compressed.
    bytes: u64,
    entry_bytes: u64,
}

/// An object of the log that is not sent yet.
struct Made {
    name: String,
    object: Vec<u8>,
    /// Of the entries before they were compressed.
    entry_bytes: u64,
    /// After them.
    position: Position,
}

/// The log cannot go on. Tells why.
struct Break(&'static str);

fn unreadable(error: &LogReadError) -> Result<Result<Made, Break>, BackupError> {
    match error {
        LogReadError::Dropped(_) => Ok(Err(Break(
            "the destination was not available for too long, and the log had to be dropped",
        ))),
        LogReadError::Stopped => Err(BackupError::Failed("the node stops".into())),
    }
}

impl Archiver {
    /// Sends everything that is applied now.
    pub(super) fn send_log(&mut self, known: &mut Known) -> Result<(), BackupError> {
        let upto = self.node.applied();
        while let Some(position) = known.position
            && position.last.index < upto
        {
            let made = match self.make_segment(position, upto, self.calls.batch_size.bytes())? {
                Ok(made) => made,
                Err(Break(why)) => {
                    report_gap(why);
                    (known.position, known.is_broken) = (None, true);
                    known.small = Small::default();
                    return Ok(());
                }
            };
            self.calls.put(&made.name, &made.object)?;
            known.maintenance.segments.insert(made.name.clone(), made.object.len() as u64);
            known.log_bytes += made.object.len() as u64;
            known.position = Some(made.position);
            known.small.add(position, &made);
            let needed = known.small.from.unwrap_or(made.position);
            self.node.keep_log_after(Some(needed.last.index));
        }
        Ok(())
    }

    /// The next object of the log. It ends with the entry that fills `bytes_max`, counted before
    /// anything is compressed.
    fn make_segment(
        &self,
        position: Position,
        upto: Index,
        bytes_max: usize,
    ) -> Result<Result<Made, Break>, BackupError> {
        let node = &self.node;
        let first = position.last.index.next();
        let Some((fingerprint, fingerprint_upto)) = self.history.at(first) else {
            return Ok(Err(Break("it is not known which build has applied the next entries")));
        };
        let upto = upto.min(fingerprint_upto);
        let mut builder = Builder::new(position.time_us)?;
        let mut next = first;
        'segment: while next <= upto && builder.bytes < bytes_max as u64 {
            let piece = match node.read_log(LogRange { first: next, last: upto }) {
                Ok(piece) => piece,
                Err(error) => return unreadable(&error),
            };
            if next == first && piece.before != position.last {
                return Ok(Err(Break("the log does not continue what is there")));
            }
            for entry in &piece.entries {
                // Such an entry has a segment to itself: see `clock_regression`.
                let steps_back = time_after(builder.time_us, entry) < builder.time_us;
                if steps_back && next > first {
                    break 'segment;
                }
                builder.add(entry)?;
                if steps_back {
                    break 'segment;
                }
                next = entry.id.index.next();
            }
        }
        let (last, hash) = builder.last.expect("there is at least one entry");
        let (entry_bytes, time_us) = (builder.bytes, builder.time_us);
        let cancelled = match node.cancellations(LogRange { first, last: last.index }) {
            Ok(cancelled) => cancelled,
            Err(error) => return unreadable(&error),
        };
        let skipped = node.shared().applier.skipped.lock().clone();
        let is_here = |id: &LogId| (first..=last.index).contains(&id.index);
        let name = SegmentName {
            cluster: node.shared().facts.cluster,
            chapter: position.log_chain,
            before: position.last,
            last,
            from_us: position.time_us,
            to_us: time_us,
            rules: fingerprint.digest(),
            hash,
        };
        let text = name.text();
        let head = Head {
            name,
            before_hash: position.hash,
            fingerprint: fingerprint.clone(),
            skipped: skipped.into_iter().filter(is_here).collect(),
            cancelled,
            writer: Some(history::writer(node, &self.dir)),
        };
        let object = builder.finish(&head)?;
        let position = Position { last, hash: Some(hash), time_us, ..position };
        Ok(Ok(Made { name: text, object, entry_bytes, position }))
    }

    /// Replaces many small objects of the log by one with the same entries.
    pub(super) fn join_small(&mut self, known: &mut Known) -> Result<(), BackupError> {
        let (Some(from), Some(end)) = (known.small.from, known.position) else { return Ok(()) };
        let (count, batch_size) = (known.small.objects.len(), self.calls.batch_size.bytes() as u64);
        let is_large =
            known.small.bytes >= batch_size || known.small.entry_bytes >= PART_BYTES as u64;
        if count < JOINED_MAX && !is_large {
            return Ok(());
        }
        if count >= JOINED_MIN
            // If the log is gone, they stay as they are.
            && let Ok(made) = self.make_segment(from, end.last.index, PART_BYTES)?
        {
            self.calls.put(&made.name, &made.object)?;
            let objects = known.small.objects.iter();
            let replaced = objects.filter(|(_, last)| *last <= made.position.last.index);
            let replaced = replaced.map(|(name, _)| name.clone());
            for name in replaced.filter(|name| *name != made.name) {
                known.maintenance.segments.remove(&name);
                known.old.names.push_back(name);
            }
            known.maintenance.segments.insert(made.name, made.object.len() as u64);
        }
        known.small = Small::default();
        Ok(())
    }
}

impl Small {
    fn add(&mut self, before: Position, made: &Made) {
        self.from.get_or_insert(before);
        self.objects.push((made.name.clone(), made.position.last.index));
        self.bytes += made.object.len() as u64;
        self.entry_bytes += made.entry_bytes;
    }
}
