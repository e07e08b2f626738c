//! The registry of activities: the reads, writes and transactions that run on this node. The
//! coordinator calls [`Registry::begin`] for each, on any thread, and keeps the [`Activity`] until
//! the work ends. `coordinator::activity` lists and cancels them across the cluster.
//!
//! Every request registers here, so slots and their buffers are reused, and nothing is formatted
//! before somebody asks. Parameter values never get here.

use ferrolite_base::auth::{Callers, Credentials};
use ferrolite_base::command::RequestId;
use ferrolite_base::sys::cancel::{self, Watching};
use parking_lot::Mutex;
use raft::LogId;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

pub(crate) const TEXT_WITHDRAWN: &str = "the statement was cancelled while it waited";

/// Longer SQL is truncated.
const SQL_BYTES_MAX: usize = 1024;
/// Free slots beyond this number are dropped when nothing runs.
const SLOTS_KEPT: usize = 128;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    #[default]
    Read,
    Write,
    /// A write that another node has forwarded to this leader. Only that node lists it.
    Forwarded,
    /// A transaction with a request in progress.
    Transaction,
    IdleTransaction,
    /// A transaction that has asked for the write lock.
    AwaitsLock,
    AwaitsStatementLock,
    /// A transaction whose COMMIT has been sent. The commit is listed as a write instead.
    Committing,
    /// The leader checks a commit for conflicts. The client's node lists the commit as a write.
    Validation,
}

/// Who has sent a request.
#[derive(Clone, Copy)]
pub struct Client<'a> {
    pub callers: &'a Callers,
    /// The `Idempotency-Key`. With it and the same credentials, a client can cancel the request.
    pub key: Option<&'a [u8]>,
}

impl<'a> Client<'a> {
    fn caller(&self) -> Option<&'a Credentials> {
        self.callers.as_slice().first()
    }
}

/// What identifies the log entry of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteRef {
    Entry(LogId),
    Request(RequestId),
}

/// An activity at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub serial: u64,
    pub kind: Kind,
    pub user: String,
    pub sql: String,
    pub age: Duration,
    pub is_cancelled: bool,
    pub write: Option<WriteRef>,
    /// The id under which a transaction has asked for the write lock.
    pub lock: Option<u64>,
}

/// An activity with what is needed to check its permission again.
pub struct Open {
    pub serial: u64,
    pub kind: Kind,
    pub callers: Callers,
    pub has_lock: bool,
    /// The client of this transaction stays connected between its requests.
    pub has_connection: bool,
    pub write: Option<WriteRef>,
}

/// Which activity to cancel.
#[derive(Clone, Copy)]
pub enum Target<'a> {
    Serial(u64),
    /// The request that was sent with this client's key, user name and password.
    RequestOf(Client<'a>),
    /// As `RequestOf`, but another node has checked the password.
    RequestByName(Client<'a>),
}

#[derive(Debug, PartialEq, Eq)]
pub enum Found {
    Nothing,
    Cancelled,
    /// A write, which only the leader can cancel. `None`: it has no log entry yet.
    Write(Option<WriteRef>),
}

#[derive(Default)]
pub struct Registry {
    state: Mutex<State>,
    hasher: RandomState,
}

#[derive(Default)]
struct State {
    slots: Vec<Slot>,
    free: Vec<usize>,
    serial_last: u64,
}

impl State {
    /// The slot with this [`Activity::label`], unless it has been reused since.
    fn labelled(&mut self, label: u64) -> Option<&mut Slot> {
        let at = (label as u32 as usize).wrapping_sub(1);
        let serial = (label >> 32) as u32;
        self.slots.get_mut(at).filter(|slot| slot.serial as u32 == serial)
    }
}

#[derive(Default)]
struct Slot {
    serial: u64,
    /// `None`: the slot is free.
    since: Option<Instant>,
    kind: Kind,
    user: String,
    password: String,
    /// Only a batch of queued writes can have several users.
    has_several_users: bool,
    sql: String,
    /// A hash of the user's name and the key of the current request.
    owner: Option<u64>,
    is_cancelled: Arc<AtomicBool>,
    /// Somebody has tried to cancel this write.
    is_unwanted: bool,
    has_connection: bool,
    write: Option<WriteRef>,
    lock: Option<u64>,
    /// Called on cancellation: the first frees the write lock, the second the statement locks.
    releasers: [Option<Box<dyn FnOnce() + Send>>; 2],
}

/// Keeps an activity registered until it is dropped.
pub struct Activity {
    registry: Arc<Registry>,
    at: usize,
    serial: u64,
    is_cancelled: Arc<AtomicBool>,
}

/// Appends `sql`, up to the size limit. Returns false if it was truncated.
pub(crate) fn append_sql(out: &mut String, sql: &str) -> bool {
    let end = sql.floor_char_boundary(SQL_BYTES_MAX.saturating_sub(out.len()));
    out.push_str(&sql[..end]);
    if end < sql.len() {
        out.push_str("...");
    }
    end == sql.len()
}

impl Registry {
    pub fn begin<'a>(
        self: &Arc<Self>,
        kind: Kind,
        client: Client<'_>,
        statements: impl IntoIterator<Item = &'a str>,
    ) -> Activity {
        let since = Instant::now();
        let owner = self.owner(client);
        let state = &mut *self.state.lock();
        let at = state.free.pop().unwrap_or_else(|| {
            state.slots.push(Slot::default());
            state.slots.len() - 1
        });
        state.serial_last += 1;
        let slot = &mut state.slots[at];
        slot.serial = state.serial_last;
        slot.since = Some(since);
        slot.kind = kind;
        slot.owner = owner;
        slot.write = None;
        slot.lock = None;
        slot.is_unwanted = false;
        slot.has_connection = false;
        slot.is_cancelled.store(false, Ordering::Relaxed);
        slot.user.clear();
        for caller in client.callers.as_slice() {
            if !slot.user.is_empty() {
                slot.user.push_str(", ");
            }
            slot.user.push_str(caller.username());
        }
        slot.password.clear();
        slot.password.push_str(client.caller().map_or("", Credentials::password));
        slot.has_several_users = client.callers.as_slice().len() > 1;
        slot.sql.clear();
        for sql in statements {
            if !slot.sql.is_empty() {
                slot.sql.push_str("; ");
            }
            if !append_sql(&mut slot.sql, sql) {
                break;
            }
        }
        let is_cancelled = Arc::clone(&slot.is_cancelled);
        Activity { registry: Arc::clone(self), at, serial: slot.serial, is_cancelled }
    }

    fn owner(&self, client: Client<'_>) -> Option<u64> {
        // Each part of a request has the client's key plus a second line, which is ignored here.
        let key = client.key?;
        let key = &key[..memchr::memchr(b'\n', key).unwrap_or(key.len())];
        Some(self.hasher.hash_one((key, client.caller().map(Credentials::username))))
    }

    /// A random number, which tells the serial numbers of this process from those of any other.
    pub fn process(&self) -> u64 {
        self.hasher.hash_one(())
    }

    /// Records the log entry of the write with this [`Activity::label`].
    pub fn logged(&self, label: u64, entry: LogId) {
        if let Some(slot) = self.state.lock().labelled(label) {
            slot.write = Some(WriteRef::Entry(entry));
        }
    }

    /// Whether somebody has tried to cancel the write with this label.
    pub(crate) fn is_unwanted(&self, label: u64) -> bool {
        self.state.lock().labelled(label).is_some_and(|slot| slot.is_unwanted)
    }

    /// The user of the write that has this entry or this request id.
    pub fn user_of(&self, write: &[WriteRef]) -> Option<String> {
        let state = self.state.lock();
        let mut slots = state.slots.iter().filter(|slot| slot.since.is_some());
        let is_same = |other: &WriteRef| write.iter().any(|write| write.name() == other.name());
        slots.find(|slot| slot.write.as_ref().is_some_and(is_same)).map(|slot| slot.user.clone())
    }

    /// At most `max` activities, and how many more there are. A validation comes first, then
    /// transactions, then the oldest.
    pub fn list(&self, max: usize) -> (Vec<Listed>, usize) {
        let state = self.state.lock();
        let mut slots: Vec<&Slot> = state.slots.iter().filter(|slot| slot.is_listed()).collect();
        slots.sort_by_key(|slot| {
            (
                slot.kind != Kind::Validation,
                matches!(slot.kind, Kind::Read | Kind::Write),
                slot.serial,
            )
        });
        let listed = slots.iter().take(max).map(|slot| slot.listed());
        (listed.collect(), slots.len().saturating_sub(max))
    }

    /// The activities of single users that have run for this time, and are not cancelled.
    pub fn older_than(&self, age: Duration) -> Vec<Open> {
        let is_old = |slot: &&Slot| {
            slot.since.is_some_and(|since| since.elapsed() >= age)
                && !slot.has_several_users
                && !slot.is_cancelled.load(Ordering::Relaxed)
        };
        let open = |slot: &Slot| Open {
            serial: slot.serial,
            kind: slot.kind,
            callers: Credentials::new(slot.user.clone(), slot.password.clone())
                .unwrap_or_default()
                .into(),
            has_connection: slot.has_connection,
            has_lock: slot.releasers.iter().any(Option::is_some),
            write: slot.write.clone(),
        };
        self.state.lock().slots.iter().filter(is_old).map(open).collect()
    }

    /// The open transactions of this node's clients.
    pub fn transactions(&self) -> Vec<Open> {
        let others = [Kind::Read, Kind::Write, Kind::Forwarded, Kind::Validation];
        let mut open = self.older_than(Duration::ZERO);
        open.retain(|it| !others.contains(&it.kind));
        open
    }

    /// The running validation. There is at most one.
    pub fn validation(&self) -> Option<Listed> {
        let is_it = |slot: &&Slot| slot.kind == Kind::Validation && slot.is_listed();
        self.state.lock().slots.iter().find(is_it).map(Slot::listed)
    }

    /// Cancels a read, a transaction or a validation, or finds a write.
    pub fn cancel(&self, target: Target<'_>) -> Found {
        let (serial, owner, caller) = match target {
            Target::Serial(serial) => (Some(serial), None, None),
            Target::RequestOf(client) => (None, self.owner(client), client.caller()),
            Target::RequestByName(client) => (None, self.owner(client), None),
        };
        let is_meant = |slot: &&mut Slot| {
            slot.is_listed()
                && (serial == Some(slot.serial) || owner.is_some() && owner == slot.owner)
                && caller.is_none_or(|caller| caller.password() == slot.password)
        };
        let mut state = self.state.lock();
        let Some(slot) = state.slots.iter_mut().find(is_meant) else { return Found::Nothing };
        if slot.kind == Kind::Write {
            slot.is_unwanted = true;
            return Found::Write(slot.write.clone());
        }
        slot.is_cancelled.store(true, Ordering::Relaxed);
        let releasers = std::mem::take(&mut slot.releasers);
        drop(state);
        releasers.into_iter().flatten().for_each(|release| release());
        Found::Cancelled
    }
}

impl Slot {
    fn listed(&self) -> Listed {
        Listed {
            serial: self.serial,
            kind: self.kind,
            user: self.user.clone(),
            sql: self.sql.clone(),
            age: self.since.map(|since| since.elapsed()).unwrap_or_default(),
            is_cancelled: self.is_cancelled.load(Ordering::Relaxed),
            write: self.write.clone(),
            lock: self.lock,
        }
    }

    fn is_listed(&self) -> bool {
        self.since.is_some()
            && match self.kind {
                Kind::Read
                | Kind::Write
                | Kind::Transaction
                | Kind::AwaitsLock
                | Kind::AwaitsStatementLock
                | Kind::Validation => true,
                // A cancelled idle transaction remains only to give its client the error.
                Kind::IdleTransaction => !self.is_cancelled.load(Ordering::Relaxed),
                Kind::Forwarded | Kind::Committing => false,
            }
    }
}

impl WriteRef {
    /// A name for the write that is the same on every node and in every retry. A different request
    /// that reuses the key gets a different name.
    pub fn name(&self) -> String {
        match self {
            WriteRef::Entry(entry) => format!("entry {} {}", entry.term.0, entry.index.0),
            WriteRef::Request(id) => {
                format!("request {} {}", hex::encode(id.key()), id.fingerprint)
            }
        }
    }
}

impl Activity {
    fn update<T>(&self, change: impl FnOnce(&mut Slot) -> T) -> T {
        change(&mut self.registry.state.lock().slots[self.at])
    }

    pub fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Relaxed)
    }

    pub(crate) fn is_unwanted(&self) -> bool {
        self.update(|slot| slot.is_unwanted)
    }

    /// Until the result is dropped, cancelling this activity ends the SQL of this thread.
    pub fn watch(&self) -> Watching {
        cancel::watch(Arc::clone(&self.is_cancelled))
    }

    /// Packs the serial number and the slot into a number that is never 0. It travels with a
    /// proposal, so that [`Registry::logged`] can find this activity.
    pub fn label(&self) -> u64 {
        self.serial << 32 | (self.at as u64 + 1)
    }

    /// Records the request id under which this write is sent.
    pub fn sent_as(&self, id: &RequestId) {
        let write = Some(WriteRef::Request(id.clone()));
        self.update(|slot| slot.write = write);
    }

    pub(crate) fn note_connection(&self) {
        self.update(|slot| slot.has_connection = true);
    }

    /// Records that the transaction runs a statement.
    pub fn runs(&self, client: Client<'_>, sql: &str) {
        let owner = self.registry.owner(client);
        self.update(|slot| {
            slot.kind = Kind::Transaction;
            slot.owner = owner;
            // A WebSocket can change to a new password.
            client.caller().map_or("", Credentials::password).clone_into(&mut slot.password);
            slot.sql.clear();
            append_sql(&mut slot.sql, sql);
        });
    }

    /// Records that the transaction waits for its client.
    pub fn idles(&self) {
        self.update(|slot| {
            slot.kind = Kind::IdleTransaction;
            slot.owner = None;
        });
    }

    /// Records that the transaction asks for the write lock. A cancellation calls `release`.
    pub fn locks(&self, id: u64, release: impl FnOnce() + Send + 'static) {
        self.update(|slot| {
            slot.kind = Kind::AwaitsLock;
            slot.lock = Some(id);
            slot.releasers[0] = Some(Box::new(release));
        });
    }

    /// As [`Activity::locks`], for the lock of a single statement that often conflicts.
    pub fn locks_statement(&self, release: impl FnOnce() + Send + 'static) {
        self.update(|slot| {
            slot.kind = Kind::AwaitsStatementLock;
            slot.releasers[1] = Some(Box::new(release));
        });
    }

    /// Records that the commit begins. False: the transaction was cancelled, and must not commit.
    #[must_use]
    pub fn commits(&self) -> bool {
        self.update(|slot| {
            slot.kind = Kind::Committing;
            !self.is_cancelled()
        })
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        let state = &mut *self.registry.state.lock();
        let slot = &mut state.slots[self.at];
        slot.since = None;
        slot.releasers = [None, None];
        state.free.push(self.at);
        if state.free.len() > SLOTS_KEPT && state.free.len() == state.slots.len() {
            state.slots = Vec::new();
            state.free = Vec::new();
        }
    }
}

#[cfg(test)]
mod tests;
