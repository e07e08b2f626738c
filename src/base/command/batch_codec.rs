//! The bytes of a [`Batch`] in a log entry, and of a [`BatchResult`] in an outcome. Pure functions.
//!
//! Layout (integers little-endian; `len` is a u32; the rest as in `codec` and `outcome`):
//! - batch: observed u8 (1: seed u64 and time i64 follow), state 21 bytes, vm_steps_max u64, steps
//!   len, each: condition, statement, and if observed a digest u128
//! - condition: tag u8 (0 none, 1 ok, 2 error, 3 not, 4 and, 5 or, 6 is autocommit), then a step
//!   u32, a condition, or len and conditions
//! - result: state 21 bytes, steps len, each by its tag: 0 skipped; 1 error: code i32, text;
//!   2 rows: rows affected u64 (if 4 is added), last insert rowid i64 (if 8 is), columns, rows

use super::bytes::{Input, encode_bytes, encode_length};
use super::codec::{decode_statement, encode_statement};
use super::outcome::{decode_table, encode_table};
use super::{
    Batch, BatchResult, Code, Condition, DecodeError, Observed, SessionState, SqlError, Step,
    StepRows,
};
use byteorder::{ByteOrder, LE};

const STEP_BYTES_MIN: usize = 9;

const RESULT_SKIPPED: u8 = 0;
const RESULT_ERROR: u8 = 1;
const RESULT_ROWS: u8 = 2;
const WITH_COUNT: u8 = 4;
const WITH_ROWID: u8 = 8;

impl Batch {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.told.is_some().into());
        if let Some(observed) = &self.told {
            out.extend_from_slice(&observed.seed.to_le_bytes());
            out.extend_from_slice(&observed.time_us.to_le_bytes());
        }
        out.extend_from_slice(&self.state.encode());
        out.extend_from_slice(&self.vm_steps_max.to_le_bytes());
        encode_length(out, self.steps.len());
        for (number, step) in self.steps.iter().enumerate() {
            match &step.condition {
                Some(condition) => encode_condition(out, condition),
                None => out.push(0),
            }
            encode_statement(out, &step.statement);
            if let Some(observed) = &self.told {
                out.extend_from_slice(&observed.digests[number].to_le_bytes());
            }
        }
    }

    pub(super) fn decode(input: &mut Input<'_>) -> Result<Batch, DecodeError> {
        let mut observed =
            Batch::decode_seed(input)?.map(|seed| Observed { seed, ..Observed::default() });
        if let Some(observed) = &mut observed {
            observed.time_us = input.i64()?;
        }
        let state = decode_state(input)?;
        let vm_steps_max = input.u64()?;
        let mut steps = Vec::new();
        for _ in 0..input.count(STEP_BYTES_MIN)? {
            let condition = decode_condition(input, Condition::DEPTH_MAX)?;
            steps.push(Step { condition, statement: decode_statement(input)? });
            if let Some(observed) = &mut observed {
                observed.digests.push(u128::from_le_bytes(input.array()?));
            }
        }
        Ok(Batch { steps, state, vm_steps_max, told: observed })
    }

    /// The beginning of a batch: the seed of an interactive transaction.
    pub(super) fn decode_seed(input: &mut Input<'_>) -> Result<Option<u64>, DecodeError> {
        match input.u8()? {
            0 => Ok(None),
            1 => Ok(Some(input.u64()?)),
            tag => Err(DecodeError::Tag(tag)),
        }
    }
}

pub(super) fn decode_state(input: &mut Input<'_>) -> Result<SessionState, DecodeError> {
    let bytes = input.array()?;
    let flags = bytes[SessionState::BYTES - 1];
    let state = SessionState { ignores_rows: flags & 8 != 0, ..SessionState::decode(bytes) };
    if state.encode() == bytes { Ok(state) } else { Err(DecodeError::Tag(flags)) }
}

fn encode_condition(out: &mut Vec<u8>, condition: &Condition) {
    match condition {
        Condition::Ok(step) | Condition::Error(step) => {
            out.push(if matches!(condition, Condition::Ok(_)) { 1 } else { 2 });
            out.extend_from_slice(&step.to_le_bytes());
        }
        Condition::Not(inner) => {
            out.push(3);
            encode_condition(out, inner);
        }
        Condition::And(inner) | Condition::Or(inner) => {
            out.push(if matches!(condition, Condition::And(_)) { 4 } else { 5 });
            encode_length(out, inner.len());
            inner.iter().for_each(|inner| encode_condition(out, inner));
        }
        Condition::IsAutocommit => out.push(6),
    }
}

fn decode_condition(input: &mut Input<'_>, depth: usize) -> Result<Option<Condition>, DecodeError> {
    let depth = depth.checked_sub(1).ok_or(DecodeError::Length(Condition::DEPTH_MAX))?;
    let inner = |input: &mut Input<'_>| decode_condition(input, depth)?.ok_or(DecodeError::Tag(0));
    Ok(Some(match input.u8()? {
        0 => return Ok(None),
        1 => Condition::Ok(input.u32()?),
        2 => Condition::Error(input.u32()?),
        3 => Condition::Not(Box::new(inner(input)?)),
        tag @ (4 | 5) => {
            let all = (0..input.count(1)?).map(|_| inner(input)).collect::<Result<_, _>>()?;
            if tag == 4 { Condition::And(all) } else { Condition::Or(all) }
        }
        6 => Condition::IsAutocommit,
        tag => return Err(DecodeError::Tag(tag)),
    }))
}

impl BatchResult {
    /// It stops soon after `out` is longer than `bytes_max`; `out` is then not valid.
    pub(super) fn encode(&self, out: &mut Vec<u8>, bytes_max: usize) {
        out.extend_from_slice(&self.state.encode());
        encode_length(out, self.steps.len());
        for step in &self.steps {
            match step {
                _ if out.len() > bytes_max => return,
                None => out.push(RESULT_SKIPPED),
                Some(result) => encode_step_result(out, result, bytes_max),
            }
        }
    }

    /// `left` is the number of bytes of memory that values may still take.
    pub(super) fn decode(input: &mut Input<'_>, left: &mut usize) -> Result<Self, DecodeError> {
        let state = decode_state(input)?;
        let mut steps = Vec::new();
        for _ in 0..input.count(1)? {
            steps.push(match input.u8()? {
                RESULT_SKIPPED => None,
                RESULT_ERROR => {
                    Some(Err(SqlError::new(Code(input.u32()?.cast_signed()), input.text()?)))
                }
                tag if tag & !(WITH_COUNT | WITH_ROWID) == RESULT_ROWS => {
                    let rows_affected = (tag & WITH_COUNT != 0).then(|| input.u64()).transpose()?;
                    let rowid = (tag & WITH_ROWID != 0).then(|| input.i64()).transpose()?;
                    let (columns, rows) = decode_table(input, left)?;
                    Some(Ok(StepRows { columns, rows, rows_affected, last_insert_rowid: rowid }))
                }
                tag => return Err(DecodeError::Tag(tag)),
            });
        }
        Ok(BatchResult { steps, state })
    }
}

fn encode_step_result(out: &mut Vec<u8>, result: &super::StepResult, bytes_max: usize) {
    match result {
        Err(SqlError { code, message }) => {
            out.push(RESULT_ERROR);
            out.extend_from_slice(&code.0.to_le_bytes());
            encode_bytes(out, message.as_bytes());
        }
        Ok(StepRows { columns, rows, rows_affected, last_insert_rowid }) => {
            let count = rows_affected.map_or(0, |_| WITH_COUNT);
            out.push(RESULT_ROWS | count | last_insert_rowid.map_or(0, |_| WITH_ROWID));
            if let Some(count) = rows_affected {
                out.extend_from_slice(&count.to_le_bytes());
            }
            if let Some(rowid) = last_insert_rowid {
                out.extend_from_slice(&rowid.to_le_bytes());
            }
            encode_table(out, columns, rows, bytes_max);
        }
    }
}

impl Observed {
    /// The first 128 bits of the BLAKE3 of the encoded result.
    pub fn digest(result: &super::StepResult) -> u128 {
        let mut bytes = Vec::with_capacity(512);
        encode_step_result(&mut bytes, result, usize::MAX);
        let hash = blake3::hash(&bytes);
        LE::read_u128(hash.as_bytes())
    }
}
