//! The steps (statements) of a transaction's `Commit`, kept in the encoding that `commit`
//! describes. The session appends them, and the leader and the applier iterate over them.
//!
//! Decoded steps take many times their bytes, and a small node has room for only one copy of the
//! largest commit. So steps are decoded one at a time, and remain in the payload that brought them.

use super::bytes::Input;
use super::codec::{decode_statement, encode_statement, skip_statement};
use super::commit::{decode_flags, encode_flags};
use super::{CommitStep, DecodeError, RowidRange};
use std::sync::Arc;

const STEP_BYTES_MIN: usize = 29;
/// The initial capacity, which holds a short commit and its header without a reallocation.
const CAPACITY_MIN: usize = 1000;
const CHECKED: &str = "steps are checked before they are kept";

/// The bytes of a command.
#[derive(Clone, Debug)]
pub enum Payload {
    Owned(Vec<u8>),
    Shared(Arc<[u8]>),
}

impl Default for Payload {
    fn default() -> Payload {
        Payload::Owned(Vec::new())
    }
}

impl Payload {
    pub(super) fn bytes(&self) -> &[u8] {
        match self {
            Payload::Owned(bytes) => bytes,
            Payload::Shared(bytes) => bytes,
        }
    }

    fn to_mut(&mut self) -> &mut Vec<u8> {
        match self {
            Payload::Owned(bytes) => bytes,
            Payload::Shared(bytes) => {
                *self = Payload::Owned(bytes.to_vec());
                self.to_mut()
            }
        }
    }
}

/// Totals of the encoded steps, which save a pass over them.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Summary {
    bytes: usize,
    count: usize,
    has_reads: bool,
}

/// Well-formed encoded steps. They are the last `summary.bytes` bytes of `payload`.
#[derive(Clone, Debug, Default)]
pub struct CommitSteps {
    pub(super) payload: Payload,
    pub(super) summary: Summary,
}

impl CommitSteps {
    pub fn len(&self) -> usize {
        self.summary.count
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn view(&self) -> StepsView<'_> {
        StepsView { bytes: &self.payload.bytes()[self.start()..], summary: self.summary }
    }

    fn start(&self) -> usize {
        self.payload.bytes().len() - self.summary.bytes
    }

    /// Decodes one step at a time.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = CommitStep> {
        let mut input = Input::new(self.view().bytes);
        (0..self.len()).map(move |_| decode(&mut input).expect(CHECKED))
    }

    pub fn push(&mut self, step: &CommitStep) {
        let start = self.start();
        let out = self.payload.to_mut();
        let needed = 2 * STEP_BYTES_MIN + step.statement.sql.len();
        out.reserve(needed.max(CAPACITY_MIN.saturating_sub(out.len())));
        let has_rowids = step.rowids.is_some();
        out.push(encode_flags([step.is_read, step.has_failed, has_rowids, step.ignores_rows]));
        out.extend_from_slice(&step.number.to_le_bytes());
        out.extend_from_slice(&step.digest.to_le_bytes());
        encode_statement(out, &step.statement);
        if let Some(rowids) = &step.rowids {
            RowidRange::encode_all(rowids, out);
        }
        self.summary.bytes = out.len() - start;
        self.summary.count += 1;
        self.summary.has_reads |= step.is_read;
    }

    pub(super) fn remove_reads(&mut self) {
        if !self.summary.has_reads {
            return;
        }
        let start = self.start();
        let bytes = self.payload.to_mut();
        let mut kept = Summary::default();
        let mut at = start;
        while at < bytes.len() {
            let mut input = Input::new(&bytes[at..]);
            let is_read = skip(&mut input).expect(CHECKED).is_read;
            let end = bytes.len() - input.rest().len();
            if !is_read {
                bytes.copy_within(at..end, start + kept.bytes);
                kept.bytes += end - at;
                kept.count += 1;
            }
            at = end;
        }
        bytes.truncate(start + kept.bytes);
        self.summary = kept;
    }

    /// Turns the steps into a whole command, reusing their buffer. `empty` is the same command
    /// encoded without steps, and so ends with the step count.
    pub(super) fn into_payload(mut self, mut empty: Vec<u8>) -> Vec<u8> {
        let count = u32::try_from(self.len()).expect("the steps fit into a command");
        *empty.last_chunk_mut().expect("a command has a head") = count.to_le_bytes();
        let start = self.start();
        let mut bytes = std::mem::take(self.payload.to_mut());
        bytes.splice(..start, empty);
        bytes
    }
}

impl PartialEq for CommitSteps {
    fn eq(&self, other: &CommitSteps) -> bool {
        self.view().bytes == other.view().bytes
    }
}

impl FromIterator<CommitStep> for CommitSteps {
    fn from_iter<I: IntoIterator<Item = CommitStep>>(steps: I) -> CommitSteps {
        let mut encoded = CommitSteps::default();
        steps.into_iter().for_each(|step| encoded.push(&step));
        encoded
    }
}

/// Well-formed encoded steps in borrowed bytes.
#[derive(Clone, Copy, Default)]
pub struct StepsView<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) summary: Summary,
}

impl<'a> StepsView<'a> {
    /// Checks that the rest of `input` is a count followed by exactly that many steps.
    pub(super) fn check(input: &mut Input<'a>) -> Result<StepsView<'a>, DecodeError> {
        let count = input.count(STEP_BYTES_MIN)?;
        let bytes = input.rest();
        let mut summary = Summary { bytes: bytes.len(), count, has_reads: false };
        let mut input = Input::new(bytes);
        for _ in 0..count {
            summary.has_reads |= skip(&mut input)?.is_read;
        }
        input.end().map(|()| StepsView { bytes, summary })
    }

    pub fn encoded_bytes(self) -> usize {
        self.bytes.len()
    }

    pub fn has_reads(self) -> bool {
        self.summary.has_reads
    }

    pub fn texts(self) -> impl Iterator<Item = StepText<'a>> + Clone {
        let mut rest = self.bytes;
        (0..self.summary.count).map(move |_| {
            let mut input = Input::new(rest);
            let text = skip(&mut input).expect(CHECKED);
            rest = input.rest();
            text
        })
    }
}

/// The part of a step that can be read without an allocation.
pub struct StepText<'a> {
    pub sql: &'a str,
    pub is_read: bool,
}

/// Advances over one step without copying its statement. Accepts the same bytes as [`decode`].
fn skip<'a>(input: &mut Input<'a>) -> Result<StepText<'a>, DecodeError> {
    let [is_read, _, has_rowids, _] = decode_flags(input)?;
    input.take(size_of::<u32>() + size_of::<u128>())?;
    let sql = skip_statement(input)?;
    if has_rowids {
        RowidRange::decode_all(input)?;
    }
    Ok(StepText { sql, is_read })
}

fn decode(input: &mut Input<'_>) -> Result<CommitStep, DecodeError> {
    let [is_read, has_failed, has_rowids, ignores_rows] = decode_flags(input)?;
    let number = input.u32()?;
    let digest = u128::from_le_bytes(input.array()?);
    let statement = decode_statement(input)?;
    let rowids = has_rowids.then(|| RowidRange::decode_all(input)).transpose()?;
    Ok(CommitStep { statement, number, digest, is_read, has_failed, ignores_rows, rowids })
}
