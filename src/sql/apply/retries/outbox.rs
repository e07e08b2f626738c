//! Deduplicates the writes that edge replicas (devices) have queued in their outboxes, from feature
//! level 7 on. The numbered writes of one outbox are a *stream*. `request_ids` calls [`Streams`] on
//! the applier thread. The outcomes are part of the replicated state, and never expire.
//!
//! The outcome of such a write has one of three forms:
//! - No error: it is committed.
//! - An error among its results: it is rejected, and its stream goes on.
//! - A `request_error`: it has not run, and must be sent again.
//!
//! A copy of a device may repeat any write at any time, so every outcome is stored. Consecutive
//! writes with the same outcome share a row, a [`Span`]. Most streams have only one.
//!
//! The rows are a hash table with linear probing, in the rowids [`ROWS`] of the reserved table. A
//! value is: key (16 bytes), position u64, first u64, last u64, is rejected u8, and the error until
//! the end (integers little-endian).

use crate::apply::result::Applied;
use crate::fatal::Fatal;
use crate::own_table;
use crate::policy::authorizer::RESERVED_TABLE;
use byteorder::{ByteOrder, LE};
use ferrolite_base::command::outbox::{OutboxId, StreamId};
use ferrolite_base::command::{Action, Outcome, Repeat, StatementResult, ValueRef};
use ferrolite_base::sys::mutant::mutant;
use ferrolite_sqlite::{Connection, PreparedStatement, Step};
use raft::LogId;
use raft::bytes::Reader;
use std::ops::Range;

pub(crate) const VALUE_BYTES_MIN: usize = 41;
pub(crate) const ROWS: Range<i64> = 1 << 59..1 << 60;

/// The slot of a stream's last span. The slot of an earlier one is its position.
const SLOT_LAST: u64 = u64::MAX;
const ERROR_BYTES_MAX: usize = 512;

const TEXT_EARLY: &str = "an earlier write of the device has not run yet";
const TEXT_IN_GAP: &str = "outcome unknown: later writes of the device have run, and the cluster \
                           has no record of this one";
pub(in crate::apply) const TEXT_SKIPPED: &str =
    "the write was skipped: it had crashed nodes, or it needs a damaged page";
const TEXT_WITHDRAWN: &str = "the write was cancelled while it waited for the write lock";
const TEXT_UNREADABLE: &str = "a member has refused the statements of the write";
const TEXT_LOCAL_ERROR: &str = "the write has failed, and its error describes a single node";

type Key = [u8; 16];

/// Consecutive writes of one stream that have the same outcome.
struct Span {
    /// How many spans of the stream come before it.
    position: u64,
    first: u64,
    last: u64,
    /// The error with which the writes were rejected. `None`: they are committed.
    error: Option<String>,
}

impl Span {
    fn encode(&self, key: &Key) -> Vec<u8> {
        let mut value = key.to_vec();
        for number in [self.position, self.first, self.last] {
            value.extend_from_slice(&number.to_le_bytes());
        }
        value.push(self.error.is_some().into());
        value.extend_from_slice(self.error.as_deref().unwrap_or_default().as_bytes());
        value
    }

    fn decode(behind_key: &[u8]) -> Option<Span> {
        let mut input = Reader::<()>::new(behind_key);
        Some(Span {
            position: input.u64().ok()?,
            first: input.u64().ok()?,
            last: input.u64().ok()?,
            error: (input.u8().ok()? == 1).then(|| String::from_utf8_lossy(input.rest()).into()),
        })
    }
}

/// The row in which a span is, or would be.
struct Slot {
    rowid: i64,
    key: Key,
    span: Option<Span>,
}

/// The spans of all streams. None is cached, so a rollback needs no care.
pub(in crate::apply) struct Streams {
    select: PreparedStatement,
    put: PreparedStatement,
}

impl Streams {
    pub fn open(connection: &Connection) -> Result<Streams, Fatal> {
        let select = format!("SELECT value FROM {RESERVED_TABLE} WHERE id = ?1");
        Ok(Streams {
            select: own_table::prepare(connection, &select)?,
            put: own_table::prepare_put(connection)?,
        })
    }

    /// The outcome of a write that is a repeat or has come too early. `None`: the write must run.
    /// The outcome names no earlier entry, because a span stands for many.
    pub fn lookup(&mut self, id: &OutboxId) -> Result<Option<Outcome>, Fatal> {
        let last = self.slot(&id.stream, SLOT_LAST)?.span;
        if last.as_ref().map_or(0, |span| span.last) < id.after {
            return Ok(Some(Outcome::error(TEXT_EARLY, Repeat::OtherRequest(LogId::default()))));
        }
        let is_repeat = |last: &Span| id.number <= last.last && !mutant!("outbox_runs_repeats");
        let Some(last) = last.filter(is_repeat) else { return Ok(None) };
        let error = self.span_of(id, last)?.map_or(Some(TEXT_IN_GAP.to_owned()), |span| span.error);
        let outcome = error.as_deref().map(rejection).unwrap_or_default();
        Ok(Some(Outcome { repeat: Repeat::Of(LogId::default()), ..outcome }))
    }

    /// Finds the span of a repeated write by binary search. `None`: the write is in a gap, which a
    /// restore or a damaged record has left.
    fn span_of(&mut self, id: &OutboxId, last: Span) -> Result<Option<Span>, Fatal> {
        let mut positions = 0..last.position;
        let mut span = last;
        while !(span.first..=span.last).contains(&id.number) {
            match id.number < span.first {
                true => positions.end = span.position,
                false => positions.start = span.position + 1,
            }
            if positions.is_empty() {
                return Ok(None);
            }
            let middle = positions.start.midpoint(positions.end);
            match self.slot(&id.stream, middle)?.span {
                Some(found) if found.position == middle => span = found,
                // Only a loaded file can have such rows, and it must not stop the nodes.
                _ => return Ok(None),
            }
        }
        Ok(Some(span))
    }

    /// Advances the stream inside the entry's transaction, unless the write must be sent again.
    /// The outcome has passed [`settle`].
    pub fn keep(&mut self, id: &OutboxId, outcome: &Outcome) -> Result<(), Fatal> {
        if outcome.request_error.is_some() {
            return Ok(());
        }
        let error = first_error(outcome).map(str::to_owned);
        let mut span = Span { position: 0, first: id.number, last: id.number, error };
        let slot = self.slot(&id.stream, SLOT_LAST)?;
        match &slot.span {
            Some(last) if last.error == span.error && last.last + 1 == id.number => {
                span.position = last.position;
                span.first = last.first;
            }
            Some(last) => {
                let earlier = self.slot(&id.stream, last.position)?;
                self.write(&earlier, last)?;
                span.position = last.position.saturating_add(1);
            }
            None => {}
        }
        self.write(&slot, &span)
    }

    fn slot(&mut self, stream: &StreamId, number: u64) -> Result<Slot, Fatal> {
        let hash = blake3::Hasher::new().update(stream).update(&number.to_le_bytes()).finalize();
        let key: Key = *hash.as_bytes().first_chunk().expect("a hash has 32 bytes");
        // A search begins in the lower half of the rows, so it never has to wrap around.
        let mut rowid = ROWS.start + LE::read_i64(&key).rem_euclid((ROWS.end - ROWS.start) / 2);
        while let Some(value) = self.read(rowid)? {
            if let Some(behind_key) = value.strip_prefix(&key) {
                let span = Span::decode(behind_key).ok_or_else(unreadable)?;
                return Ok(Slot { rowid, key, span: Some(span) });
            }
            rowid += 1;
        }
        Ok(Slot { rowid, key, span: None })
    }

    fn read(&mut self, rowid: i64) -> Result<Option<Vec<u8>>, Fatal> {
        let step = self.select.bind(1, ValueRef::Integer(rowid)).and_then(|()| self.select.step());
        let value = step.map(|it| (it == Step::Row).then(|| self.select.column_bytes(0).to_vec()));
        self.select.reset();
        value.map_err(|error| Fatal::sqlite("reading an outbox stream", &error))
    }

    fn write(&mut self, slot: &Slot, span: &Span) -> Result<(), Fatal> {
        let value = span.encode(&slot.key);
        own_table::write_row(&mut self.put, slot.rowid, &value, "advancing an outbox stream")
    }
}

/// Turns every failure of a write into a rejection, except for a lack of disk space.
pub(in crate::apply) fn settle(action: &Action, applied: &mut Applied) {
    let error = match (action.request(), first_error(&applied.outcome)) {
        _ if applied.outcome.repeat != Repeat::First => return,
        // The leader has logged a barrier in place of the write.
        (None, _) => TEXT_WITHDRAWN,
        _ if applied.is_refused => return,
        (Some(request), _) if request.statements.is_empty() => TEXT_UNREADABLE,
        (_, Some(_)) if applied.has_local_result => TEXT_LOCAL_ERROR,
        (_, Some(error)) => error,
        (_, None) => return,
    };
    applied.outcome = rejection(error);
}

fn first_error(outcome: &Outcome) -> Option<&str> {
    let of_statement = outcome.results.iter().find_map(|result| match result {
        StatementResult::Error { text, .. } => Some(text.as_str()),
        _ => None,
    });
    outcome.request_error.as_deref().or(of_statement)
}

fn rejection(error: &str) -> Outcome {
    let text = error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned();
    Outcome { results: vec![StatementResult::Error { text, is_read: false }], ..Outcome::default() }
}

fn unreadable() -> Fatal {
    Fatal::new("a row of an outbox stream cannot be read")
}
