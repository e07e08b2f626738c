//! The commit of an interactive transaction (feature level 4), and its bytes. Pure functions.
//!
//! The node that holds the transaction sends all its steps (statements) to the leader. If other
//! writes have come between, the leader *validates* it: it reruns the steps and compares their
//! results. It then logs the transaction without its reads, or responds with a [`Rejection`].
//!
//! Layout (integers little-endian; `len` is a u32; the rest as in `codec` and `batch_codec`):
//! seed u64, time i64, base u64, follows u64 (0: nothing), flags u8 (1 resent, 2 asked for the
//! lock, 4 concurrent, 8 a row hash follows, 16 witnesses follow), row hash u64, witnesses len,
//! each: term u64, index u64; state 21 bytes, vm_steps_max u64, steps len, each: flags u8 (1 read,
//! 2 failed, 4 rowids follow, 8 rows ignored), number u32, digest u128, statement, rowids as in
//! `reservation`.

use super::batch_codec::decode_state;
use super::bytes::{Input, encode_length};
use super::{
    BatchResult, CommitSteps, DecodeError, Outcome, RowidRange, SessionState, SqlError, Statement,
    StatementResult, StepResult, StepRows,
};
use raft::{Index, LogId, Term};

const BYTES_BEFORE_FLAGS: usize = 32;
const WITNESS_BYTES: usize = 16;

/// An interactive transaction from its BEGIN to its COMMIT. Without steps, it records under its
/// request id that the transaction was not committed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Commit {
    /// The seed of the transaction's random numbers, and its id at the write lock.
    pub seed: u64,
    /// The time that the transaction's SQL sees, in microseconds since the Unix epoch.
    pub time_us: i64,
    /// The log index at which the steps' results are known to hold.
    pub base: Index,
    /// The entry on whose effects this commit was validated. If that has no effect, this one fails.
    pub follows: Option<Index>,
    /// An earlier attempt may be in the log.
    pub is_resent: bool,
    /// The transaction has asked for the write lock, which exempts it from the short time limit for
    /// validating optimistic transactions.
    pub has_asked_for_lock: bool,
    /// All writes use reserved rowids, so the reservations of others cannot cause a conflict.
    pub is_concurrent: bool,
    /// The hash of the rows written by the validation, or else by the original run. The applier
    /// must write the same rows. From feature level 6 on.
    pub row_hash: Option<u64>,
    /// Entries that, once committed, prove that the leaders who granted the rowids were not
    /// deposed. The leader checks them and does not log them. From feature level 7 on.
    pub witnesses: Vec<LogId>,
    /// The session's state before the first step.
    pub state: SessionState,
    /// The limit on SQLite's VM steps, as in [`super::Request`].
    pub vm_steps_max: u64,
    pub steps: CommitSteps,
}

/// A statement of a transaction, and what its client has observed.
#[derive(Clone, Debug, PartialEq)]
pub struct CommitStep {
    pub statement: Statement,
    /// With the seed, selects the step's random numbers. Removing reads does not renumber steps.
    pub number: u32,
    /// The hash of the result that the client saw, or [`super::Observed::ANY`].
    pub digest: u128,
    /// The step has no effect, so the log entry leaves it out.
    pub is_read: bool,
    pub has_failed: bool,
    /// The step is part of a script, so its rows are discarded.
    pub ignores_rows: bool,
    /// The reserved rowids that the step has used. `None`: it gets rowids as a plain write does.
    pub rowids: Option<Vec<RowidRange>>,
}

/// Why the leader does not commit a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct Rejection {
    pub error: SqlError,
    /// The position of the step whose result has changed, or 0 if unknown.
    pub step: usize,
}

impl From<SqlError> for Rejection {
    fn from(error: SqlError) -> Rejection {
        Rejection { error, step: 0 }
    }
}

impl Rejection {
    /// The highest position that is reported, because an outcome has an item for each earlier step.
    pub const STEP_MAX: usize = 100_000;

    /// The outcome of the rejected commit, with the error at the position of the step.
    pub fn outcome(self) -> Outcome {
        let mut steps = vec![None; self.step.min(Rejection::STEP_MAX)];
        steps.push(Some(Err(self.error)));
        outcome_of(steps)
    }
}

fn outcome_of(steps: Vec<Option<StepResult>>) -> Outcome {
    let result = BatchResult { steps, state: SessionState::default() };
    Outcome { results: vec![StatementResult::Batch(Box::new(result))], ..Outcome::default() }
}

impl Commit {
    /// As [`Commit::into_logged`], on a copy.
    #[cfg(any(test, feature = "testing"))]
    pub fn without_reads(&self, follows: Option<Index>) -> Commit {
        self.clone().into_logged(follows)
    }

    /// The log entry of a transaction that commits.
    pub fn into_logged(mut self, follows: Option<Index>) -> Commit {
        self.steps.remove_reads();
        Commit { follows, witnesses: Vec::new(), ..self }
    }

    /// The outcome of a commit: the result of its last step.
    pub fn outcome(verdict: Result<(), SqlError>) -> Outcome {
        outcome_of(vec![Some(verdict.map(|()| StepRows::default()))])
    }

    /// Whether this outcome says that the transaction has taken effect.
    pub fn has_succeeded(outcome: &Outcome) -> bool {
        matches!(&outcome.results[..], [StatementResult::Batch(result)]
            if matches!(result.steps[..], [Some(Ok(_))]))
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&self.seed.to_le_bytes());
        out.extend_from_slice(&self.time_us.to_le_bytes());
        out.extend_from_slice(&self.base.0.to_le_bytes());
        out.extend_from_slice(&self.follows.unwrap_or_default().0.to_le_bytes());
        debug_assert_eq!(
            out.len() - start,
            BYTES_BEFORE_FLAGS,
            "the flags are found without decoding"
        );
        let Commit { is_resent, has_asked_for_lock, is_concurrent, row_hash, .. } = *self;
        let has_witnesses = !self.witnesses.is_empty();
        let flags =
            [is_resent, has_asked_for_lock, is_concurrent, row_hash.is_some(), has_witnesses];
        out.push(encode_flags(flags));
        if let Some(hash) = row_hash {
            out.extend_from_slice(&hash.to_le_bytes());
        }
        if has_witnesses {
            encode_length(out, self.witnesses.len());
            let numbers = self.witnesses.iter().flat_map(|id| [id.term.0, id.index.0]);
            out.extend(numbers.flat_map(u64::to_le_bytes));
        }
        out.extend_from_slice(&self.state.encode());
        out.extend_from_slice(&self.vm_steps_max.to_le_bytes());
        encode_length(out, self.steps.len());
        out.extend_from_slice(self.steps.view().bytes);
    }

    /// Reads `is_concurrent` from an encoded commit without decoding the rest.
    pub(super) fn begins_as_concurrent(mut input: Input<'_>) -> bool {
        if input.take(BYTES_BEFORE_FLAGS).is_err() {
            return false;
        }
        matches!(decode_flags(&mut input), Ok([_, _, true, _, _]))
    }

    /// Reads all that comes before the steps.
    pub(super) fn decode_head(input: &mut Input<'_>) -> Result<Commit, DecodeError> {
        let seed = input.u64()?;
        let time_us = input.i64()?;
        let base = Index(input.u64()?);
        let follows = Some(Index(input.u64()?)).filter(|index| *index > Index(0));
        let [is_resent, has_asked_for_lock, is_concurrent, has_row_hash, has_witnesses] =
            decode_flags(input)?;
        let row_hash = has_row_hash.then(|| input.u64()).transpose()?;
        let witnesses = if has_witnesses { decode_witnesses(input)? } else { Vec::new() };
        let state = decode_state(input)?;
        let vm_steps_max = input.u64()?;
        Ok(Commit {
            seed,
            time_us,
            base,
            follows,
            is_resent,
            has_asked_for_lock,
            is_concurrent,
            row_hash,
            witnesses,
            state,
            vm_steps_max,
            steps: CommitSteps::default(),
        })
    }
}

fn decode_witnesses(input: &mut Input<'_>) -> Result<Vec<LogId>, DecodeError> {
    let count = input.count(WITNESS_BYTES)?;
    // An empty list is encoded by clearing its flag, so that each commit has only one encoding.
    if count == 0 {
        return Err(DecodeError::Tag(0));
    }
    (0..count).map(|_| Ok(LogId { term: Term(input.u64()?), index: Index(input.u64()?) })).collect()
}

pub(super) fn encode_flags<const N: usize>(flags: [bool; N]) -> u8 {
    flags.into_iter().rev().fold(0, |bits, flag| bits << 1 | u8::from(flag))
}

pub(super) fn decode_flags<const N: usize>(
    input: &mut Input<'_>,
) -> Result<[bool; N], DecodeError> {
    match input.u8()? {
        flags if flags >> N == 0 => Ok(std::array::from_fn(|bit| flags >> bit & 1 != 0)),
        flags => Err(DecodeError::Tag(flags)),
    }
}
