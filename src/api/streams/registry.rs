//! Keeps *streams* (SQL sessions that span HTTP requests) between their requests. Any thread.
//!
//! A handler calls `claim` with the client's *ticket*, runs the request, and returns the stream
//! with `hold`. A timer rolls idle streams back. The tickets of libSQL's protocol, *batons*, are
//! valid once, so recently *spent* ones are remembered.

use super::hrana::SqlStore;
use super::ticket::{Kind, StreamId, Ticket};
use ferrolite_base::auth::Credentials;
use ferrolite_replica::coordinator::Session;
use ferrolite_replica::coordinator::timer::TimerHandle;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet, hash_map};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A used baton is remembered for one to two of these periods.
const SPENT_PERIOD: Duration = Duration::from_secs(10);
/// The limit of held streams. Those without a transaction or stored SQL are not held at all.
const STREAMS_MAX: usize = 4096;
/// The most streams whose spent baton is remembered from one period.
const SPENT_MAX: usize = 14_000;
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Stream {
    pub session: Session,
    pub texts: SqlStore,
}

/// Why a ticket was refused. The stream stays as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The credentials differ from those that began the stream.
    WrongPassword,
    /// Another request has used the ticket, and may still be running.
    Used,
    /// The stream has ended or expired, or this process never had it.
    Gone,
}

/// Whose a stream is, as far as this node knows.
pub(super) enum Owner {
    User(Credentials),
    /// The stream is not held here. `last_spent` is its last used baton, if that is remembered.
    Gone {
        last_spent: Option<u32>,
    },
}

/// The registry already holds [`STREAMS_MAX`] streams.
pub(super) struct Full;

impl Full {
    pub fn text(&self) -> String {
        format!("this node has too many open streams: the limit is {STREAMS_MAX}")
    }
}

pub(super) struct Registry {
    state: Mutex<State>,
    timer: TimerHandle,
    /// A stream without a request for this long is rolled back and forgotten.
    pub silence_max: Duration,
}

struct State {
    /// This node has drawn these ids at random, so a fast hash is safe.
    held: HashMap<StreamId, Entry, foldhash::fast::RandomState>,
    /// The last baton that each stream has used, in this period and in the one before.
    spent: [HashMap<StreamId, u32>; 2],
    period_began: Instant,
    is_sweeping: bool,
}

struct Entry {
    user: Credentials,
    sequence: u32,
    expires: Instant,
    /// `None` while a request runs.
    stream: Option<Stream>,
}

/// Reserves a stream's entry while its request runs. Dropping it, outside `hold`, ends the stream.
pub(super) struct Lease {
    registry: Option<Arc<Registry>>,
    id: StreamId,
}

impl Registry {
    pub fn new(timer: TimerHandle, silence_max: Duration) -> Arc<Registry> {
        let state = State {
            held: HashMap::default(),
            spent: Default::default(),
            period_began: Instant::now(),
            is_sweeping: false,
        };
        Arc::new(Registry { state: Mutex::new(state), timer, silence_max })
    }

    pub fn held(&self) -> HashSet<StreamId> {
        self.state.lock().held.keys().copied().collect()
    }

    pub fn owner_of(&self, id: &StreamId) -> Owner {
        let state = self.state.lock();
        match state.held.get(id) {
            Some(entry) => Owner::User(entry.user.clone()),
            None => Owner::Gone { last_spent: state.last_spent(id) },
        }
    }

    /// Records the use of a baton whose stream is not held here. Fails if it is known to be spent.
    pub fn spend(self: &Arc<Self>, ticket: &Ticket) -> Result<(), Refusal> {
        let mut state = self.state.lock();
        if state.is_spent(ticket) {
            return Err(Refusal::Used);
        }
        state.spend(ticket);
        self.keep_sweeping(&mut state);
        Ok(())
    }

    /// Takes a stream out for one request.
    pub fn claim(
        self: &Arc<Self>,
        ticket: &Ticket,
        user: &Credentials,
    ) -> Result<(Stream, Lease), Refusal> {
        let mut state = self.state.lock();
        let Some(entry) = state.held.get_mut(&ticket.id) else {
            return Err(if state.is_spent(ticket) { Refusal::Used } else { Refusal::Gone });
        };
        if entry.user != *user {
            return Err(Refusal::WrongPassword);
        }
        if entry.is_expired(Instant::now()) {
            return Err(Refusal::Gone);
        }
        let is_current = entry.sequence == ticket.sequence;
        let stream = entry.stream.take_if(|_| is_current).ok_or(Refusal::Used)?;
        // Only batons are spent. The ticket of `/db/transactions` serves all its requests.
        if ticket.kind == Kind::Held {
            state.spend(ticket);
        }
        Ok((stream, Lease { registry: Some(Arc::clone(self)), id: ticket.id }))
    }

    /// Ends the stream if `ticket` is its most recently used one, and returns whether that is so. A
    /// request that still runs is not interrupted. It serves a ROLLBACK or a retried COMMIT.
    pub fn abandon(&self, ticket: &Ticket, user: &Credentials) -> bool {
        let mut state = self.state.lock();
        let last_used = match state.held.get(&ticket.id) {
            Some(entry) if entry.user != *user => None,
            // An idle stream's entry already has the sequence of the next, unused baton.
            Some(entry) if entry.stream.is_some() => entry.sequence.checked_sub(1),
            Some(entry) => Some(entry.sequence),
            None => state.last_spent(&ticket.id),
        };
        let is_last = last_used == Some(ticket.sequence);
        let ended = if is_last { state.held.remove(&ticket.id) } else { None };
        // Dropping the session rolls it back, which is done outside the lock.
        drop(state);
        drop(ended);
        is_last
    }

    /// Keeps a stream until a request presents `ticket`. A new stream has no lease.
    ///
    /// # Errors
    /// There is no room for a new stream, which is then rolled back.
    pub fn hold(
        self: &Arc<Self>,
        ticket: &Ticket,
        user: &Credentials,
        stream: Stream,
        lease: Option<Lease>,
    ) -> Result<(), Full> {
        let is_known = lease.is_some();
        if let Some(mut lease) = lease {
            // Without its registry, the dropped lease leaves the entry in place.
            lease.registry.take();
        }
        let mut state = self.state.lock();
        let is_full = state.held.len() >= STREAMS_MAX;
        let slot = state.held.entry(ticket.id);
        // The stream was abandoned while its request ran.
        if is_known && matches!(slot, hash_map::Entry::Vacant(_)) {
            return Ok(());
        }
        if !is_known && is_full {
            return Err(Full);
        }
        let user = user.clone();
        let sequence = ticket.sequence;
        let expires = Instant::now() + self.silence_max;
        slot.insert_entry(Entry { user, sequence, expires, stream: Some(stream) });
        debug_assert!(state.held.len() <= STREAMS_MAX, "the open streams are bounded");
        self.keep_sweeping(&mut state);
        Ok(())
    }

    fn keep_sweeping(self: &Arc<Self>, state: &mut State) {
        if !state.is_sweeping {
            state.is_sweeping = true;
            let registry = Arc::downgrade(self);
            self.timer.after(SWEEP_INTERVAL, move || {
                if let Some(registry) = registry.upgrade() {
                    registry.sweep();
                }
            });
        }
    }

    fn sweep(self: &Arc<Self>) {
        let now = Instant::now();
        let mut state = self.state.lock();
        let expired: Vec<_> = state.held.extract_if(|_, entry| entry.is_expired(now)).collect();
        if now >= state.period_began + SPENT_PERIOD {
            state.spent[1] = std::mem::take(&mut state.spent[0]);
            state.period_began = now;
            state.held.shrink_to_fit();
        }
        state.is_sweeping = false;
        if !state.held.is_empty() || state.spent.iter().any(|spent| !spent.is_empty()) {
            self.keep_sweeping(&mut state);
        }
        // Dropping the sessions rolls them back, which is done outside the lock.
        drop(state);
        drop(expired);
    }
}

impl State {
    fn last_spent(&self, id: &StreamId) -> Option<u32> {
        self.spent.iter().filter_map(|spent| spent.get(id).copied()).max()
    }

    fn is_spent(&self, ticket: &Ticket) -> bool {
        self.last_spent(&ticket.id).is_some_and(|last| ticket.sequence <= last)
    }

    fn spend(&mut self, ticket: &Ticket) {
        let spent = &mut self.spent[0];
        if spent.len() < SPENT_MAX || spent.contains_key(&ticket.id) {
            spent.insert(ticket.id, ticket.sequence);
        }
    }
}

impl Entry {
    fn is_expired(&self, now: Instant) -> bool {
        self.stream.is_some() && now >= self.expires
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if let Some(registry) = self.registry.take() {
            registry.state.lock().held.remove(&self.id);
        }
    }
}
