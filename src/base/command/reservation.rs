//! Reservations of rowids (feature level 4). A transaction that runs without the write lock asks
//! the leader for rowids in advance, so that concurrent inserts do not conflict. The response is an
//! ordinary [`Outcome`], which carries each number as the `last_insert_id` of a result.
//!
//! Layout of a list of ranges (integers little-endian): len u32, each: table len u32 + UTF-8, first
//! i64, count u32.

use super::bytes::{Input, encode_bytes, encode_length};
use super::{DecodeError, Outcome, StatementResult};
use raft::{Index, LogId, Term};

const RANGE_BYTES_MIN: usize = 16;

/// Consecutive rowids of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowidRange {
    pub table: String,
    pub first: i64,
    pub count: u32,
}

/// A request for ranges of rowids. Each granted range begins at the wanted `first` or later.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reservation {
    pub wanted: Vec<RowidRange>,
}

impl RowidRange {
    /// The first rowid after the range.
    pub fn end(&self) -> i64 {
        self.first.saturating_add(self.count.into())
    }

    pub(super) fn encode_all(ranges: &[RowidRange], out: &mut Vec<u8>) {
        encode_length(out, ranges.len());
        for RowidRange { table, first, count } in ranges {
            encode_bytes(out, table.as_bytes());
            out.extend_from_slice(&first.to_le_bytes());
            out.extend_from_slice(&count.to_le_bytes());
        }
    }

    pub(super) fn decode_all(input: &mut Input<'_>) -> Result<Vec<RowidRange>, DecodeError> {
        let range = |input: &mut Input<'_>| {
            Ok(RowidRange { table: input.text()?, first: input.i64()?, count: input.u32()? })
        };
        (0..input.count(RANGE_BYTES_MIN)?).map(|_| range(input)).collect()
    }
}

impl Reservation {
    /// The outcome has the first rowid of each range. It is empty if the reservation is refused.
    pub fn outcome(firsts: impl IntoIterator<Item = i64>) -> Outcome {
        let result =
            |first| StatementResult::Write { last_insert_id: first, rows_affected: 0, time: 0.0 };
        Outcome { results: firsts.into_iter().map(result).collect(), ..Outcome::default() }
    }

    /// Like [`Reservation::outcome`], followed by the term and index of the witness: a log entry
    /// whose commit will prove that the granting leader was not deposed.
    pub fn outcome_with_witness(firsts: Vec<i64>, witness: Option<LogId>) -> Outcome {
        let numbers = witness.into_iter().flat_map(|id| [id.term.0 as i64, id.index.0 as i64]);
        Reservation::outcome(firsts.into_iter().chain(numbers))
    }

    /// The witness in the results of this reservation.
    pub fn witness(&self, results: &[StatementResult]) -> Option<LogId> {
        let number = |at: usize| match *results.get(self.wanted.len() + at)? {
            StatementResult::Write { last_insert_id, .. } => Some(last_insert_id as u64),
            _ => None,
        };
        Some(LogId { term: Term(number(0)?), index: Index(number(1)?) })
    }

    /// The ranges that the results of this reservation grant. `None`: it was refused.
    pub fn granted(self, results: &[StatementResult]) -> Option<Vec<RowidRange>> {
        let grant = |(at, wanted)| match *results.get(at)? {
            StatementResult::Write { last_insert_id: first, .. } => {
                Some(RowidRange { first, ..wanted })
            }
            _ => None,
        };
        self.wanted.into_iter().enumerate().map(grant).collect()
    }
}
