//! Encodes a [`Command`] into the bytes of a log entry, and decodes it.
//!
//! Decoding never panics, and it allocates at most a small multiple of the length of the bytes:
//! every count is checked against the remaining bytes before memory is reserved. Pure functions.
//!
//! Layout, version 2 (integers little-endian; `len` is a u32):
//! - version u8, action u8, unix_time_us i64, seed u64, flags u8 (1: a request id follows), then by
//!   action
//! - request id: key len u16 + bytes, issued_after u64, fingerprint u64; since feature level 5,
//!   with flag 2 the key's owner u64, and with flag 4 the client's grants (see `grants`)
//! - execute, request, script: flags u8 (1 transaction, 2 qualify columns, 4 queued), vm_steps_max
//!   u64, statements len, each: sql len + UTF-8, parameters len, each: kind u8 (value kind, plus 16
//!   when a name follows), name len + UTF-8, value
//! - since feature level 9, with flag 8 a [`ResponseLimit`] follows the statements
//! - values: null nothing; integer i64; real f64 bits; text and blob len + bytes
//! - barrier, vacuum, hash: nothing; optimize: mask u32; verdict: index u64, hash 32 bytes; skip:
//!   index u64, term u64
//! - load chunk: load u128, number u32, bytes to the end; load commit: load u128, chunks u32, bytes
//!   u64, hash 32 bytes; keep changes: bytes_max u64, age_max u32;
//!   changes sent: index u64; use extensions: see [`Extensions`]
//! - since feature level 2, configure: level u8, foreign keys u8
//! - since feature level 3, batch: see `batch_codec`
//! - since feature level 4, commit: see `commit`; decide: see `decision`; load script: as load
//!   commit, then vm_steps_max u64; reserve: see `reservation`
//!
//! Until the leader stamps a command, its time field holds how long it may wait for the
//! write lock, in microseconds; 0: as long as the leader allows. That of its seed may hold a
//! label, which only the leader's own process gives and reads.
//!
//! Since feature level 7, the highest bit of the seed is a mark (see [`marked_seed`]).
//!
//! Version 1 has no flags and no request ids. It is still read, but never written.

use super::bytes::{
    Input, KIND_NAMED, decode_value, encode_bytes, encode_length, encode_value, kind_of, skip_value,
};
use super::tag::Tag;
use super::{
    Action, Batch, Command, Commit, CommitSteps, Decision, Extensions, KeepChanges,
    LOAD_CHUNK_BYTES, LoadChunk, LoadCommit, LoadScript, Parameter, Payload, Request, RequestId,
    Reservation, ResponseLimit, RowidRange, Settings, Statement, StepsView, Value,
};
use byteorder::{ByteOrder, LE};
use raft::{Entry, EntryKind, Index, LogId, Term};
use std::time::Duration;

const VERSION: u8 = 2;
const VERSION_WITHOUT_IDS: u8 = 1;

const FLAG_TRANSACTION: u8 = 1;
const FLAG_QUALIFY: u8 = 2;
const FLAG_QUEUED: u8 = 4;
const FLAG_RESPONSE_LIMIT: u8 = 8;

/// The positions of time and seed in the encoded command, behind version and action.
const TIME_RANGE: std::ops::Range<usize> = 2..10;
const SEED_RANGE: std::ops::Range<usize> = 10..18;

/// Bytes of the shortest statement (two lengths) and of the shortest parameter (a kind). Counts are
/// checked with them.
const STATEMENT_BYTES_MIN: usize = 8;
const PARAMETER_BYTES_MIN: usize = 1;

/// Why bytes cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes end too early, or there are fewer items than a count says.
    #[error("the command is truncated")]
    Truncated,
    /// An unknown version.
    #[error("command version {0} is not known")]
    Version(u8),
    /// An unknown tag or flag.
    #[error("the command has an unknown tag {0}")]
    Tag(u8),
    /// A key or a list has an invalid length.
    #[error("a field of the command has the invalid length {0}")]
    Length(usize),
    /// A text is not UTF-8.
    #[error("a text in the command is not UTF-8")]
    Text,
    /// Bytes remain after the end.
    #[error("bytes follow the command")]
    Trailing,
}

/// Writes time and seed into an encoded command. The leader sets them when it knows the command's
/// position in the log, and the command is encoded before that.
///
/// # Panics
/// `bytes` are too short for a command.
pub fn stamp(bytes: &mut [u8], unix_time_us: i64, seed: u64) {
    LE::write_i64(&mut bytes[TIME_RANGE], unix_time_us);
    LE::write_u64(&mut bytes[SEED_RANGE], seed);
}

const MARK: u64 = 1 << 63;

/// A random seed that says whether its command must wait for the leader's word on disk space. The
/// mark changes no result, so backups and earlier levels need not know it.
pub fn marked_seed(random: u64, has_mark: bool) -> u64 {
    if has_mark { random | MARK } else { random & !MARK }
}

pub fn is_marked_seed(seed: u64) -> bool {
    seed & MARK != 0
}

/// Whether the seed of a stamped command has the mark.
pub fn is_marked(bytes: &[u8]) -> bool {
    bytes.get(SEED_RANGE).map(LE::read_u64).is_some_and(is_marked_seed)
}

/// Says in a command that is not stamped yet how long it may wait for the write lock.
pub fn limit_wait(bytes: &mut [u8], wait_max: Duration) {
    stamp(bytes, i64::try_from(wait_max.as_micros()).unwrap_or(i64::MAX).max(1), 0);
}

/// Labels a command that is not stamped yet, so that the list of activities learns its entry.
pub fn set_label(bytes: &mut [u8], label: u64) {
    if let Some(seed) = bytes.get_mut(SEED_RANGE) {
        LE::write_u64(seed, label);
    }
}

/// What [`set_label`] has set; 0: nothing.
pub fn label(bytes: &[u8]) -> u64 {
    bytes.get(SEED_RANGE).map_or(0, LE::read_u64)
}

/// What [`limit_wait`] has said.
pub fn wait_max(bytes: &[u8]) -> Option<Duration> {
    let micros = u64::try_from(unix_time_us(bytes)?).ok()?;
    (micros > 0).then(|| Duration::from_micros(micros))
}

/// The time in an encoded command. `None`: it has none, or the bytes are too short for a command.
pub fn unix_time_us(bytes: &[u8]) -> Option<i64> {
    if is_configure(bytes) {
        return None;
    }
    bytes.get(TIME_RANGE).map(LE::read_i64)
}

/// Whether the bytes are a command with SQL. Only the tag is checked.
pub fn has_sql(bytes: &[u8]) -> bool {
    Tag::peek(bytes).is_some_and(Tag::has_sql)
}

/// Whether the command may change what a transaction reads or how it runs, as an unknown one may.
/// Only the tag is checked.
pub fn is_write(bytes: &[u8]) -> bool {
    Tag::peek(bytes).is_none_or(Tag::is_write)
}

/// Whether the bytes are an [`Action::Commit`]. Only the tag is checked.
pub fn is_commit(bytes: &[u8]) -> bool {
    Tag::peek(bytes) == Some(Tag::Commit)
}

/// Whether it holds queued writes, whose clients may have their responses already.
pub fn is_queued(bytes: &[u8]) -> bool {
    let mut input = Input::new(bytes.get(SEED_RANGE.end..).unwrap_or_default());
    matches!(Tag::peek(bytes), Some(Tag::Execute | Tag::Request))
        && RequestId::decode(&mut input).is_ok()
        && input.u8().is_ok_and(|flags| flags & FLAG_QUEUED != 0)
}

/// Whether the bytes are an [`Action::Reserve`]. Only the tag is checked.
pub fn is_reservation(bytes: &[u8]) -> bool {
    Tag::peek(bytes) == Some(Tag::Reserve)
}

/// If the bytes are the COMMIT of an interactive transaction: the id under which it holds the write
/// lock.
pub fn lock_id(bytes: &[u8]) -> Option<u64> {
    let (Tag::Batch | Tag::Commit) = Tag::peek(bytes)? else { return None };
    let mut input = behind_head(bytes)?;
    if is_commit(bytes) { input.u64().ok() } else { Batch::decode_seed(&mut input).ok()? }
}

/// Whether the bytes are an [`Action::Commit`] with reserved rowids. Its steps are not checked.
pub fn is_concurrent_commit(bytes: &[u8]) -> bool {
    is_commit(bytes) && behind_head(bytes).is_some_and(Commit::begins_as_concurrent)
}

/// The bytes of the action.
fn behind_head(bytes: &[u8]) -> Option<Input<'_>> {
    let mut input = Input::new(bytes.get(SEED_RANGE.end..)?);
    RequestId::decode(&mut input).ok()?;
    Some(input)
}

/// The request id of an encoded command.
pub fn request_id(bytes: &[u8]) -> Option<RequestId> {
    RequestId::decode(&mut Input::new(bytes.get(SEED_RANGE.end..)?)).ok()?
}

/// Whether the bytes are a command whose key a client has chosen, and that names no user for it.
pub fn lacks_owner(bytes: &[u8]) -> bool {
    request_id(bytes).is_some_and(|id| id.is_from_client() && id.sender.owner.is_none())
}

/// Whether the bytes are an [`Action::Configure`]. Only the tag is checked.
pub fn is_configure(bytes: &[u8]) -> bool {
    Tag::peek(bytes) == Some(Tag::Configure)
}

/// Whether the bytes are the last command of a load. Only the tag is checked.
pub fn is_load_commit(bytes: &[u8]) -> bool {
    Tag::peek(bytes) == Some(Tag::LoadCommit)
}

/// If the bytes are a valid [`Action::Skip`]: the entry that it skips.
pub fn skipped(bytes: &[u8]) -> Option<LogId> {
    let Tag::Skip = Tag::peek(bytes)? else { return None };
    match Command::decode(bytes).ok()?.action {
        Action::Skip { entry } => Some(entry),
        _ => None,
    }
}

/// If the entry is a valid [`Action::Decide`]: its decision.
pub fn decision(entry: &Entry) -> Option<Decision> {
    let (EntryKind::Command, Tag::Decide) = (entry.kind, Tag::peek(&entry.payload)?) else {
        return None;
    };
    match Command::decode(&entry.payload).ok()?.action {
        Action::Decide(decision) => Some(decision),
        _ => None,
    }
}

impl Command {
    /// The payload of a log entry.
    /// It may be larger than the log accepts; the node then refuses it.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Command::encode_unstamped(&self.action, self.request.as_ref());
        stamp(&mut out, self.unix_time_us, self.seed);
        out
    }

    /// A payload without a time and a seed, which the leader sets with [`stamp`].
    pub fn encode_unstamped(action: &Action, request: Option<&RequestId>) -> Vec<u8> {
        const HEAD: usize = 64;
        let id_bytes = request.map_or(0, |id| id.key().len() + 18);
        let mut out = Vec::with_capacity(HEAD + id_bytes + action_bytes_guess(action));
        out.push(VERSION);
        out.push(Tag::of(action) as u8);
        out.resize(SEED_RANGE.end, 0);
        match request {
            None => out.push(0),
            Some(id) => id.encode(&mut out),
        }
        encode_action(&mut out, action);
        debug_assert_eq!(
            Tag::peek(&out),
            Some(Tag::of(action)),
            "every tag that is written can be read"
        );
        out
    }

    /// As [`Command::encode`], but the steps of a commit are not copied.
    pub fn into_payload(mut self) -> Vec<u8> {
        let Action::Commit(commit) = &mut self.action else { return self.encode() };
        std::mem::take(&mut commit.steps).into_payload(self.encode())
    }

    /// Reads the payload of a log entry.
    ///
    /// # Errors
    /// The bytes are not exactly one command of a known version.
    pub fn decode(bytes: &[u8]) -> Result<Command, DecodeError> {
        match is_commit(bytes) {
            true => Command::from_payload(Payload::Owned(bytes.to_vec())),
            false => Ok(Command::decode_apart(bytes)?.0),
        }
    }

    /// As [`Command::decode`], but a commit keeps the payload instead of a copy.
    pub fn from_payload(payload: Payload) -> Result<Command, DecodeError> {
        let (mut command, StepsView { summary, .. }) = Command::decode_apart(payload.bytes())?;
        if let Action::Commit(commit) = &mut command.action {
            commit.steps = CommitSteps { payload, summary };
        }
        Ok(command)
    }

    /// As [`Command::decode`], but a commit lacks its steps, which are returned beside it.
    #[inline]
    pub fn decode_apart(bytes: &[u8]) -> Result<(Command, StepsView<'_>), DecodeError> {
        let mut input = Input::new(bytes);
        let version = input.u8()?;
        if version != VERSION && version != VERSION_WITHOUT_IDS {
            return Err(DecodeError::Version(version));
        }
        let action = input.u8()?;
        let unix_time_us = input.i64()?;
        let seed = input.u64()?;
        let request =
            if version == VERSION_WITHOUT_IDS { None } else { RequestId::decode(&mut input)? };
        let action = decode_action(&mut input, action)?;
        let steps = match action {
            Action::Commit(_) => StepsView::check(&mut input)?,
            _ => StepsView::default(),
        };
        input.end()?;
        debug_assert_eq!(Tag::of(&action) as u8, bytes[1], "a command keeps its tag");
        Ok((Command { unix_time_us, seed, action, request }, steps))
    }
}

/// As [`action_bytes`] for the request in `action`, without its limits and its strictness.
pub(super) fn request_bytes(action: &Action, request: &Request) -> Vec<u8> {
    let mut out = Vec::with_capacity(1 + action_bytes_guess(action));
    out.push(Tag::of(action) as u8);
    let (statements, transaction) = super::strict::as_sent(request);
    let Request { queued, qualify_columns, .. } = *request;
    let head = Request { transaction, queued, qualify_columns, ..Request::default() };
    encode_request(&mut out, &head, statements);
    out
}

/// The bytes of an action alone, for comparing actions. [`Command::decode`] cannot read them.
pub(super) fn action_bytes(action: &Action) -> Vec<u8> {
    let mut out = Vec::with_capacity(1 + action_bytes_guess(action));
    out.push(Tag::of(action) as u8);
    encode_action(&mut out, action);
    out
}

fn action_bytes_guess(action: &Action) -> usize {
    const REQUEST: usize = 13;
    const PER_STATEMENT: usize = 8;
    const PER_PARAMETER: usize = 13;
    let request = match action {
        Action::Execute(request) | Action::Request(request) | Action::Script(request) => request,
        Action::Batch(batch) => {
            return 64
                + batch.steps.iter().map(|step| 64 + step.statement.sql.len()).sum::<usize>();
        }
        Action::Commit(commit) => return 80 + commit.steps.view().encoded_bytes(),
        Action::LoadChunk(chunk) => return 21 + chunk.bytes.len(),
        _ => return 61,
    };
    let of_value = |p: &Parameter| match &p.value {
        Value::Text(b) | Value::Blob(b) => b.len(),
        _ => 0,
    };
    let of_statement = |s: &Statement| {
        let values: usize = s.parameters.iter().map(|p| PER_PARAMETER + of_value(p)).sum();
        PER_STATEMENT + s.sql.len() + values
    };
    REQUEST + request.statements.iter().map(of_statement).sum::<usize>()
}

fn encode_action(out: &mut Vec<u8>, action: &Action) {
    match action {
        Action::Execute(request) | Action::Request(request) | Action::Script(request) => {
            encode_request(out, request, &request.statements)
        }
        Action::Barrier | Action::Vacuum | Action::Hash => {}
        Action::Optimize { mask } => out.extend_from_slice(&mask.to_le_bytes()),
        Action::Verdict { index, hash } => {
            out.extend_from_slice(&index.0.to_le_bytes());
            out.extend_from_slice(hash);
        }
        Action::Skip { entry } => {
            out.extend_from_slice(&entry.index.0.to_le_bytes());
            out.extend_from_slice(&entry.term.0.to_le_bytes());
        }
        Action::ChangesSent(index) => out.extend_from_slice(&index.0.to_le_bytes()),
        Action::UseExtensions(extensions) => extensions.encode_into(out),
        Action::Batch(batch) => batch.encode(out),
        Action::Commit(commit) => commit.encode(out),
        Action::Decide(decision) => decision.encode(out),
        Action::Reserve(reservation) => RowidRange::encode_all(&reservation.wanted, out),
        Action::Configure(settings) => out.extend_from_slice(&settings.encode()),
        Action::KeepChanges(KeepChanges { bytes_max, age_max }) => {
            out.extend_from_slice(&bytes_max.to_le_bytes());
            out.extend_from_slice(&age_max.to_le_bytes());
        }
        Action::LoadChunk(LoadChunk { load, number, bytes }) => {
            out.extend_from_slice(&load.to_le_bytes());
            out.extend_from_slice(&number.to_le_bytes());
            out.extend_from_slice(bytes);
        }
        Action::LoadCommit(commit) => encode_load_commit(out, commit),
        Action::LoadScript(LoadScript { parts, vm_steps_max }) => {
            encode_load_commit(out, parts);
            out.extend_from_slice(&vm_steps_max.to_le_bytes());
        }
    }
}

fn encode_load_commit(out: &mut Vec<u8>, LoadCommit { load, chunks, bytes, hash }: &LoadCommit) {
    out.extend_from_slice(&load.to_le_bytes());
    out.extend_from_slice(&chunks.to_le_bytes());
    out.extend_from_slice(&bytes.to_le_bytes());
    out.extend_from_slice(hash);
}

fn decode_load_commit(input: &mut Input<'_>) -> Result<LoadCommit, DecodeError> {
    let load = u128::from_le_bytes(input.array()?);
    Ok(LoadCommit { load, chunks: input.u32()?, bytes: input.u64()?, hash: input.array()? })
}

fn decode_action(input: &mut Input<'_>, tag: u8) -> Result<Action, DecodeError> {
    Ok(match Tag::from_byte(tag).ok_or(DecodeError::Tag(tag))? {
        Tag::Execute => Action::Execute(decode_request(input)?),
        Tag::Request => Action::Request(decode_request(input)?),
        Tag::Barrier => Action::Barrier,
        Tag::Vacuum => Action::Vacuum,
        Tag::Optimize => Action::Optimize { mask: input.u32()? },
        Tag::Hash => Action::Hash,
        Tag::Verdict => Action::Verdict { index: Index(input.u64()?), hash: input.array()? },
        Tag::Skip => {
            Action::Skip { entry: LogId { index: Index(input.u64()?), term: Term(input.u64()?) } }
        }
        Tag::ChangesSent => Action::ChangesSent(Index(input.u64()?)),
        Tag::UseExtensions => Action::UseExtensions(Extensions::decode_from(input)?),
        Tag::Batch => Action::Batch(Batch::decode(input)?),
        Tag::Commit => Action::Commit(Commit::decode_head(input)?),
        Tag::Decide => Action::Decide(Decision::decode(input)?),
        Tag::Reserve => Action::Reserve(Reservation { wanted: RowidRange::decode_all(input)? }),
        Tag::Configure => Action::Configure(Settings::decode(input.rest())?),
        Tag::KeepChanges => {
            Action::KeepChanges(KeepChanges { bytes_max: input.u64()?, age_max: input.u32()? })
        }
        Tag::Script => Action::Script(decode_request(input)?),
        Tag::LoadChunk => Action::LoadChunk(decode_load_chunk(input)?),
        Tag::LoadCommit => Action::LoadCommit(decode_load_commit(input)?),
        Tag::LoadScript => Action::LoadScript(LoadScript {
            parts: decode_load_commit(input)?,
            vm_steps_max: input.u64()?,
        }),
    })
}

fn decode_load_chunk(input: &mut Input<'_>) -> Result<LoadChunk, DecodeError> {
    let load = u128::from_le_bytes(input.array()?);
    let number = input.u32()?;
    let bytes = input.rest();
    match bytes.len() {
        1..=LOAD_CHUNK_BYTES => Ok(LoadChunk { load, number, bytes: bytes.to_vec() }),
        0 => Err(DecodeError::Truncated),
        length => Err(DecodeError::Length(length)),
    }
}

fn encode_request(out: &mut Vec<u8>, request: &Request, statements: &[Statement]) {
    let transaction = if request.transaction { FLAG_TRANSACTION } else { 0 };
    let qualify = if request.qualify_columns { FLAG_QUALIFY } else { 0 };
    let queued = if request.queued { FLAG_QUEUED } else { 0 };
    let limited = if request.response_limit.is_some() { FLAG_RESPONSE_LIMIT } else { 0 };
    out.push(transaction | qualify | queued | limited);
    out.extend_from_slice(&request.vm_steps_max.to_le_bytes());
    encode_length(out, statements.len());
    statements.iter().for_each(|statement| encode_statement(out, statement));
    request.response_limit.iter().for_each(|limit| limit.encode(out));
}

pub(super) fn encode_statement(out: &mut Vec<u8>, statement: &Statement) {
    let start = out.len();
    encode_bytes(out, statement.sql.as_bytes());
    encode_length(out, statement.parameters.len());
    for Parameter { name, value } in &statement.parameters {
        out.push(kind_of(value.as_ref()) | if name.is_some() { KIND_NAMED } else { 0 });
        if let Some(name) = name {
            encode_bytes(out, name.as_bytes());
        }
        encode_value(out, value.as_ref());
    }
    debug_assert!(
        out.len() - start >= STATEMENT_BYTES_MIN + statement.parameters.len() * PARAMETER_BYTES_MIN,
        "the decoder accepts its counts"
    );
}

fn decode_request(input: &mut Input<'_>) -> Result<Request, DecodeError> {
    let flags = input.u8()?;
    if flags & !(FLAG_TRANSACTION | FLAG_QUALIFY | FLAG_QUEUED | FLAG_RESPONSE_LIMIT) != 0 {
        return Err(DecodeError::Tag(flags));
    }
    let vm_steps_max = input.u64()?;
    let count = input.count(STATEMENT_BYTES_MIN)?;
    let mut statements = Vec::with_capacity(count);
    for _ in 0..count {
        statements.push(decode_statement(input)?);
    }
    let is_limited = flags & FLAG_RESPONSE_LIMIT != 0;
    Ok(Request {
        statements,
        response_limit: is_limited.then(|| ResponseLimit::decode(input)).transpose()?,
        transaction: flags & FLAG_TRANSACTION != 0,
        queued: flags & FLAG_QUEUED != 0,
        qualify_columns: flags & FLAG_QUALIFY != 0,
        vm_steps_max,
    })
}

pub(super) fn decode_statement(input: &mut Input<'_>) -> Result<Statement, DecodeError> {
    let sql = input.text()?;
    let count = input.count(PARAMETER_BYTES_MIN)?;
    // A damaged count must not take much memory.
    let mut parameters = Vec::with_capacity(count.min(1024));
    for _ in 0..count {
        parameters.push(decode_parameter(input)?);
    }
    parameters.shrink_to_fit();
    Ok(Statement { sql, parameters })
}

/// Accepts the same bytes as [`decode_statement`], and returns only the SQL.
pub(super) fn skip_statement<'a>(input: &mut Input<'a>) -> Result<&'a str, DecodeError> {
    let text = |bytes| str::from_utf8(bytes).map_err(|_| DecodeError::Text);
    let sql = text(input.bytes()?)?;
    for _ in 0..input.count(PARAMETER_BYTES_MIN)? {
        let tag = input.u8()?;
        if tag & KIND_NAMED != 0 {
            text(input.bytes()?)?;
        }
        skip_value(input, tag & !KIND_NAMED)?;
    }
    Ok(sql)
}

fn decode_parameter(input: &mut Input<'_>) -> Result<Parameter, DecodeError> {
    let tag = input.u8()?;
    let name = if tag & KIND_NAMED != 0 { Some(input.text()?) } else { None };
    let value = decode_value(input, tag & !KIND_NAMED)?;
    Ok(Parameter { name, value })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samples() -> Vec<Command> {
        let value = |value| Parameter { name: None, value };
        let parameters = vec![
            value(Value::Null),
            value(Value::Integer(i64::MIN)),
            value(Value::Real(-0.0)),
            value(Value::Text("größe\0".into())),
            value(Value::Blob(vec![0, 255])),
            Parameter { name: Some("n".to_owned()), value: Value::Integer(1) },
            Parameter { name: Some(String::new()), value: Value::Text(vec![0xff]) },
        ];
        let request = Request {
            statements: vec![
                Statement { sql: "INSERT INTO t VALUES(?)".to_owned(), parameters },
                Statement { sql: String::new(), parameters: Vec::new() },
            ],
            transaction: true,
            queued: true,
            qualify_columns: false,
            vm_steps_max: 12345,
            response_limit: None,
        };
        let response_limit =
            Some(ResponseLimit { bytes_max: 7, pretty: true, ..Default::default() });
        let other = Request { qualify_columns: true, response_limit, ..Request::default() };
        let step = |(statement, number): (&Statement, u32)| crate::command::CommitStep {
            statement: statement.clone(),
            number,
            digest: u128::MAX - 1,
            is_read: number == 7,
            has_failed: number == 8,
            ignores_rows: false,
            rowids: (number == 8)
                .then(|| vec![RowidRange { table: "tä".to_owned(), first: 5, count: 2 }]),
        };
        let commit = Commit {
            seed: 3,
            base: Index(9),
            follows: Some(Index(11)),
            is_resent: true,
            row_hash: Some(u64::MAX - 2),
            witnesses: vec![LogId { term: Term(3), index: Index(9) }],
            steps: request.statements.iter().zip(7..).map(step).collect(),
            ..Commit::default()
        };
        [
            Action::Execute(request.clone()),
            Action::Commit(commit),
            Action::Request(request),
            Action::Request(other),
            Action::Barrier,
            Action::Vacuum,
            Action::Optimize { mask: 0xfffe },
            Action::Hash,
            Action::Verdict { index: Index(7), hash: [0xab; 32] },
            Action::Script(Request { vm_steps_max: 7, ..Request::default() }),
            Action::LoadCommit(LoadCommit {
                load: u128::MAX - 1,
                chunks: 3,
                bytes: 1 << 40,
                hash: [9; 32],
            }),
            Action::LoadScript(LoadScript {
                parts: LoadCommit { load: 5, chunks: 3, bytes: 1 << 40, hash: [9; 32] },
                vm_steps_max: 7,
            }),
            Action::Skip { entry: LogId { term: Term(3), index: Index(1 << 40) } },
            Action::KeepChanges(KeepChanges { bytes_max: 1 << 40, age_max: 7 }),
            Action::ChangesSent(Index(5)),
            Action::Decide(Decision {
                statement: crate::command::StatementId { entry: Index(1 << 40), number: 7 },
                ending: crate::command::Ending::TimedOut,
            }),
            Action::UseExtensions(Extensions {
                libraries: vec![crate::command::Extension {
                    name: "a.so".to_owned(),
                    hash: [3; 32],
                }],
                trusted: vec!["now".to_owned()],
            }),
        ]
        .into_iter()
        .flat_map(|action| {
            let ids = [
                None,
                Some(RequestId::from_server([7; 16], Index(9))),
                Some(RequestId::from_client(b"k", Index(0), &action).unwrap()),
            ];
            ids.map(|request| Command {
                unix_time_us: -5,
                seed: u64::MAX,
                action: action.clone(),
                request,
            })
        })
        .collect()
    }

    #[test]
    fn the_leader_can_set_time_and_seed_in_the_encoded_bytes() {
        for mut command in samples() {
            let mut bytes = command.encode();
            stamp(&mut bytes, 77, 88);
            (command.unix_time_us, command.seed) = (77, 88);
            assert_eq!(Command::decode(&bytes), Ok(command));
        }
    }

    #[test]
    fn version_1_is_still_read() {
        for command in samples().into_iter().filter(|c| c.request.is_none()) {
            let mut bytes = command.encode();
            assert_eq!(bytes.remove(SEED_RANGE.end), 0, "the flags");
            bytes[0] = VERSION_WITHOUT_IDS;
            assert_eq!(Command::decode(&bytes), Ok(command));
        }
    }

    #[test]
    fn a_request_id_of_unknown_kind_or_invalid_length_is_refused() {
        let command = samples().into_iter().find(|c| c.request.is_some()).unwrap();
        let bytes = command.encode();
        let key_at = SEED_RANGE.end + 3;
        let mut other_kind = bytes.clone();
        other_kind[key_at] = 9;
        assert_eq!(Command::decode(&other_kind), Err(DecodeError::Tag(9)));
        for length in [0u16, 1, 257, u16::MAX] {
            let mut other_length = bytes.clone();
            other_length[key_at - 2..key_at].copy_from_slice(&length.to_le_bytes());
            assert!(Command::decode(&other_length).is_err(), "{length}");
        }
    }

    #[test]
    fn every_command_is_decoded_to_the_same_command() {
        for command in samples() {
            assert_eq!(Command::decode(&command.encode()), Ok(command));
        }
    }

    #[test]
    fn missing_and_extra_bytes_are_refused() {
        for command in samples() {
            let mut bytes = command.encode();
            for length in 0..bytes.len() {
                assert!(Command::decode(&bytes[..length]).is_err(), "{command:?} cut at {length}");
            }
            bytes.push(0);
            assert_eq!(Command::decode(&bytes), Err(DecodeError::Trailing));
        }
    }

    /// The bytes of a chunk have no length in front: they end with the entry, whose length is in
    /// the log.
    #[test]
    fn a_load_chunk_has_at_least_one_byte_and_at_most_its_limit() {
        let chunk = |bytes| {
            let chunk = LoadChunk { load: 1 << 100, number: 4, bytes };
            Command { unix_time_us: 1, seed: 2, action: Action::LoadChunk(chunk), request: None }
        };
        for bytes in [vec![7], vec![3; LOAD_CHUNK_BYTES]] {
            let command = chunk(bytes);
            assert_eq!(Command::decode(&command.encode()), Ok(command));
        }
        let whole = chunk(vec![1]).encode();
        for length in 0..whole.len() {
            assert!(Command::decode(&whole[..length]).is_err(), "{length}");
        }
        let too_long = chunk(vec![3; LOAD_CHUNK_BYTES + 1]).encode();
        assert_eq!(Command::decode(&too_long), Err(DecodeError::Length(LOAD_CHUNK_BYTES + 1)));
    }

    #[test]
    fn damaged_bytes_never_panic_and_a_count_that_is_too_large_is_refused() {
        for command in samples() {
            let bytes = command.encode();
            for at in 0..bytes.len() {
                for flip in [0x01, 0x10, 0x80, 0xff] {
                    let mut damaged = bytes.clone();
                    damaged[at] ^= flip;
                    if let Ok(other) = Command::decode(&damaged) {
                        assert!(Command::decode(&other.encode()).is_ok());
                        assert_eq!(other.clone().into_payload(), other.encode());
                        if let Action::Commit(commit) = other.action {
                            let writes = commit.steps.iter().filter(|it| !it.is_read).collect();
                            assert_eq!(commit.without_reads(None).steps, writes);
                        }
                    }
                }
            }
        }
        let mut bytes = samples()[0].encode();
        bytes[28..32].copy_from_slice(&u32::MAX.to_le_bytes());
        assert_eq!(Command::decode(&bytes), Err(DecodeError::Truncated));
    }

    #[test]
    fn the_error_names_an_unknown_version() {
        assert_eq!(Command::decode(&[3, 3]), Err(DecodeError::Version(3)));
    }
}
