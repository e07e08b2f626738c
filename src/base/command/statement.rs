//! What a Raft log entry contains. A [`Command`] is an [`Action`], such as a client's [`Request`]
//! of [`Statement`]s, with the time and seed that make it deterministic. The leader proposes it,
//! `codec` encodes it, and every node's applier runs it.

use super::outbox::OutboxId;
use super::{
    Batch, Commit, Extensions, Grants, LoadScript, RequestId, ResponseLimit, Settings, Value,
};
use raft::{Index, LogId};
use std::sync::Arc;

/// A value for a placeholder in SQL. With a name, it is for `:name`, `@name` and `$name`. Without a
/// name, or with an empty one, it is for the placeholder with its number. The number is the
/// position in the list of parameters, in which named ones count too.
#[derive(Clone, Debug, PartialEq)]
pub struct Parameter {
    pub name: Option<String>,
    pub value: Value,
}

impl Parameter {
    /// The bytes of a string such as `x'48'`, which rqlite takes for a BLOB.
    pub fn as_blob_literal(&self) -> Option<Vec<u8>> {
        match &self.value {
            // Only white space may precede the x, or follow the last quote.
            Value::Text(text)
                if matches!(
                    text[..],
                    [b'x' | b'X' | ..=b' ' | 0x80.., .., b'\'' | ..=b' ' | 0x80..]
                ) =>
            {
                crate::text::blob_literal(str::from_utf8(text).ok()?)
            }
            _ => None,
        }
    }

    /// The memory of one copy. The allocator takes at least 32 bytes for a block.
    pub fn memory_bytes(&self) -> usize {
        let block = |bytes: usize| if bytes == 0 { 0 } else { (bytes + 16).max(32) };
        let value = match &self.value {
            Value::Text(bytes) | Value::Blob(bytes) => bytes.len(),
            _ => 0,
        };
        size_of::<Parameter>() + block(self.name.as_ref().map_or(0, String::len)) + block(value)
    }
}

/// One SQL string as the client sent it, with its parameters. It may contain several statements,
/// separated by `;`.
#[derive(Clone, Debug, PartialEq)]
pub struct Statement {
    pub sql: String,
    pub parameters: Vec<Parameter>,
}

/// The statements of one HTTP request. They are applied as one log entry, so that no other
/// statements run between them.
///
/// Queued writes of several HTTP requests are in one `Request`, with an empty SQL string between
/// them. There, and at the end, an open transaction is rolled back and PRAGMAs are reset.
/// An empty string at the start may say that the request is strict (`command::strict`).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Request {
    pub statements: Vec<Statement>,
    /// One transaction around all statements: any error rolls all of them back.
    pub transaction: bool,
    /// These are queued writes. Each joined HTTP request has its own limits, so that it cannot use
    /// up those of the others. No rows are returned, because no client waits for them.
    pub queued: bool,
    /// Put the name of the table before the names of result columns (reads only).
    pub qualify_columns: bool,
    /// Most steps of SQLite's virtual machine for all statements together; 0 means no limit. The
    /// client's `db_timeout` is converted into this number before the entry is proposed, so that
    /// every node stops at the same step.
    pub vm_steps_max: u64,
    /// A write whose rows exceed it fails.
    pub response_limit: Option<ResponseLimit>,
}

impl Request {
    /// Joins the statements of several requests, with an empty SQL string between them.
    pub fn join<'a>(requests: impl Iterator<Item = &'a Vec<Statement>>) -> Vec<Statement> {
        let mut joined = Vec::new();
        for statements in requests {
            if !joined.is_empty() {
                joined.push(Statement { sql: String::new(), parameters: Vec::new() });
            }
            joined.extend(statements.iter().cloned());
        }
        joined
    }
}

/// What a log entry does.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// `/db/execute`. Returns rows only for statements that write and return rows (RETURNING).
    Execute(Request),
    /// `/db/request` with at least one write. Returns the rows of every statement that has columns.
    Request(Request),
    /// Changes nothing. A strong read waits until this entry is applied, and then reads.
    Barrier,
    /// Runs VACUUM. Every node must run it at the same index, because it renumbers rowids.
    Vacuum,
    /// Runs `PRAGMA optimize` with this mask. Every node must run it at the same index, because new
    /// statistics change query plans.
    Optimize { mask: u32 },
    /// Computes the hash of the database's content at this index (`sql::integrity::hash`). Changes
    /// nothing, but it ends the applier's batch, so that later entries are not in the hash.
    Hash,
    /// The hash at `index` that the majority of the nodes has. Changes nothing.
    Verdict { index: Index, hash: [u8; 32] },
    /// Lets an earlier entry fail instead of being applied, because nodes crashed when they applied
    /// it (`node::repair::suspect`). Changes nothing itself.
    Skip { entry: LogId },
    /// `/db/load` with SQL. It is executed like `Execute`, but BEGIN, COMMIT and ROLLBACK work, and
    /// `PRAGMA foreign_keys` is valid until the end. Returns the numbers of a write, never rows.
    Script(Request),
    /// Stores a part of a database file or of SQL that is being loaded (`sql::load`). The database
    /// itself does not change.
    LoadChunk(LoadChunk),
    /// Replaces the database with the file whose parts were stored.
    LoadCommit(LoadCommit),
    /// From this entry on, all nodes record row changes, up to this size and age.
    KeepChanges(KeepChanges),
    /// The changes of all entries up to this one were sent to the receiver of `-cdc-config`, and
    /// may be removed. Those after it stay until they are sent. `Index(u64::MAX)`: nobody receives
    /// changes any more.
    ChangesSent(Index),
    /// From the next entry on, all nodes use exactly these extensions of SQLite.
    UseExtensions(Extensions),
    /// From the next entry on, these settings are in force. The entry has no time.
    Configure(Settings),
    /// Steps of a session. Its outcome has one result, a [`super::BatchResult`].
    Batch(Batch),
    /// An interactive transaction that the leader has decided to commit. Its outcome is like that
    /// of a batch, with the result of the COMMIT alone.
    Commit(Commit),
    /// Says whether a long statement of an earlier entry commits (`sql::monitor::applying`).
    /// Changes nothing itself.
    Decide(super::Decision),
    /// Like `Script`, for SQL whose parts were stored.
    LoadScript(LoadScript),
    /// Hands out rowids to a concurrent transaction, and raises the high-water marks of their
    /// tables, so that no other insert gets them.
    Reserve(super::Reservation),
}

impl Action {
    /// The statements of a client, if there are some.
    pub fn request(&self) -> Option<&Request> {
        match self {
            Action::Execute(request) | Action::Request(request) | Action::Script(request) => {
                Some(request)
            }
            _ => None,
        }
    }
}

/// How much is kept of the list of changes. See `sql::apply::changes`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeepChanges {
    /// 0: nothing is kept.
    pub bytes_max: u64,
    /// Seconds. 0: there is no limit.
    pub age_max: u32,
}

/// One part of a load. All parts of a database file but the last have [`LOAD_CHUNK_BYTES`] bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadChunk {
    /// A random number for each load, so that the parts of two loads are never mixed.
    pub load: u128,
    /// The position of the part, counted from 0.
    pub number: u32,
    /// 1 to [`LOAD_CHUNK_BYTES`] bytes.
    pub bytes: Vec<u8>,
}

/// Describes the file that the parts form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadCommit {
    /// The number of the load, as in its chunks.
    pub load: u128,
    /// The number of parts.
    pub chunks: u32,
    /// The size of the file in bytes.
    pub bytes: u64,
    /// BLAKE3 of the file.
    pub hash: [u8; 32],
}

/// The size of a part. It is a multiple of every page size of SQLite, and much smaller than the
/// largest log entry.
pub const LOAD_CHUNK_BYTES: usize = 1024 * 1024;

impl Action {
    /// Whether the entry must be the last of its batch: the database is needed exactly as it is
    /// after this entry, or the later ones need other extensions or settings.
    pub fn ends_batch(&self) -> bool {
        matches!(self, Action::Hash | Action::UseExtensions(_) | Action::Configure(_))
    }
}

/// The content of one log entry of kind `Command`.
#[derive(Clone, Debug, PartialEq)]
pub struct Command {
    /// The leader's time in microseconds since the Unix epoch, never earlier than in the entry
    /// before. SQL sees it as the current time while the entry is applied.
    pub unix_time_us: i64,
    /// The seed of SQL's `random()` and `randomblob()` while the entry is applied.
    pub seed: u64,
    pub action: Action,
    /// The id that prevents a second execution. `None`: every entry with this command is executed.
    pub request: Option<RequestId>,
}

impl Command {
    /// The client's rights on tables. `None`: it may run every statement.
    pub fn grants(&self) -> Option<&Arc<Grants>> {
        self.request.as_ref()?.sender.grants.as_ref()
    }

    /// The write's id in the outbox of an edge replica. `None`: it did not come from one.
    pub fn outbox(&self) -> Option<OutboxId> {
        self.request.as_ref()?.outbox()
    }
}
