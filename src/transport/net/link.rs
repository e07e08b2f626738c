//! The connection for calls to one address. It has a queue, a connection that is made on demand, a
//! writer thread (`call-<address>`), and for each connection a reader thread (`call-in`).
//!
//! What is known about a call that fails depends on how far it has come:
//! - It is still queued, or the kernel has not accepted all of it: it has certainly not arrived. It
//!   is sent once more on a new connection, or reported as not sent.
//! - The kernel has accepted all of it: it is not known whether it has arrived. It is never sent
//!   again.

use super::call::CallAnswer;
use super::codec::decode_answer;
use super::frame::{FrameError, FrameKind, FrameReader, HEADER_BYTES, Header};
use super::handshake::Lane;
use super::limits::{
    CALL_FRAME_BYTES_MAX, CALL_QUEUE_BYTES_MAX, CALLS_IN_FLIGHT_MAX, HANDSHAKE_MAX, IDLE_IN_MAX,
    IDLE_OUT_MAX, IO_TICK, LARGE_CALL_BYTES, PACED_CALL_BYTES, WRITE_BATCH_BYTES, WRITE_STALL_MAX,
};
use super::links::{Done, Outgoing};
use super::liveness::{Liveness, STALLED};
use super::outgoing::{Connected, DialError, connect};
use super::pacer::Pacer;
use super::packed_call;
use super::renewal::RENEW_TAG;
use super::service::{CallError, PeerLink};
use super::shared::NetState;
use super::stream::Stream;
use ferrolite_base::telemetry::vars::cluster;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::{HashMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// An internal call gets at least so many round trips. For a join, the leader connects back and
/// commits an entry.
const ROUND_TRIPS_MIN: u32 = 8;

pub struct Link {
    address: String,
    is_large: bool,
    state: Mutex<State>,
    wakeup: Condvar,
    /// The liveness check of the current connection. Only the writer uses it.
    liveness: Mutex<Option<Liveness>>,
}

#[derive(Default)]
struct State {
    is_closed: bool,
    is_asleep: bool,
    queue: VecDeque<Outgoing>,
    queued_bytes: usize,
    calls: HashMap<u64, Waiting>,
    /// The nearest deadline of `calls` or an earlier time; `None` if there are no calls.
    nearest: Option<Instant>,
    stream: Option<Arc<Stream>>,
    /// The number of the current connection.
    generation: u64,
    /// All connections up to this number are lost.
    lost: u64,
    last_error: Option<String>,
    /// The newest receipt of the current connection, until the writer takes it.
    receipt: Option<u64>,
    /// The round-trip time of the last handshake, or of a response if that was faster.
    round_trip: Duration,
    /// A call has timed out since the last ping.
    has_timed_out: bool,
}

struct Waiting {
    deadline: Instant,
    began: Instant,
    timeout: Duration,
    is_internal: bool,
    is_paced: bool,
    stage: Stage,
    done: Done,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Queued,
    /// The writer is writing it and will record the result.
    Writing,
    /// Written to the connection with this number.
    Written(u64),
}

/// Calls that have ended, with their results. Their continuations run after the lock is released.
type Finished = Vec<(Done, Result<CallAnswer, CallError>)>;

impl Waiting {
    fn fail(self, why: String) -> (Done, Result<CallAnswer, CallError>) {
        let is_unsent = self.stage == Stage::Queued;
        (self.done, Err(if is_unsent { CallError::NotSent(why) } else { CallError::Unknown(why) }))
    }
}

fn run_continuations(finished: Finished) {
    for (done, outcome) in finished {
        done.finish(outcome);
    }
}

impl Link {
    pub fn new(address: &str, is_large: bool) -> Link {
        Link {
            address: address.to_owned(),
            is_large,
            state: Mutex::default(),
            wakeup: Condvar::new(),
            liveness: Mutex::default(),
        }
    }

    /// Queues a call. Returns it if the link is closed.
    pub fn enqueue(
        &self,
        shared: &NetState,
        outgoing: Outgoing,
        deadline: Instant,
        done: Done,
    ) -> Option<(Outgoing, Done)> {
        let mut state = self.state.lock();
        if state.is_closed {
            return Some((outgoing, done));
        }
        let bytes = outgoing.bytes.len();
        let is_full = state.calls.len() >= CALLS_IN_FLIGHT_MAX
            || (state.queued_bytes > 0 && state.queued_bytes + bytes > CALL_QUEUE_BYTES_MAX);
        if is_full {
            drop(state);
            done.finish(Err(CallError::NotSent(format!(
                "too many calls to {} are in progress",
                self.address
            ))));
            return None;
        }
        let began = Instant::now();
        let timeout = deadline.saturating_duration_since(began);
        let is_internal = outgoing.is_internal;
        let waiting = Waiting {
            deadline,
            began,
            timeout,
            is_internal,
            is_paced: is_paced(&outgoing),
            stage: Stage::Queued,
            done,
        };
        state.calls.insert(outgoing.tag, waiting);
        state.queue.push_back(outgoing);
        state.queued_bytes += bytes;
        let is_nearest = state.nearest.is_none_or(|nearest| deadline < nearest);
        if is_nearest {
            state.nearest = Some(deadline);
        }
        if state.is_asleep {
            state.is_asleep = false;
            self.wakeup.notify_one();
        }
        drop(state);
        if is_nearest {
            shared.clock.notice(deadline);
        }
        None
    }

    /// Ends the calls whose deadline has passed. Returns the nearest deadline of the others.
    pub fn expire(&self, now: Instant) -> Option<Instant> {
        let mut finished = Finished::new();
        let mut state = self.state.lock();
        let state_now = &mut *state;
        if state_now.nearest.is_some_and(|nearest| nearest <= now) {
            let least = ROUND_TRIPS_MIN * state_now.round_trip;
            for waiting in state_now.calls.values_mut().filter(|waiting| waiting.is_internal) {
                waiting.deadline = waiting.deadline.max(waiting.began + least);
            }
            // A large write comes back as an entry, and the leader may need that for its commit.
            let traffic = state_now.stream.as_ref().and_then(|stream| stream.traffic());
            if let Some(heard) = traffic.and_then(|traffic| *traffic.bulk_heard.lock()) {
                for waiting in state_now.calls.values_mut().filter(|waiting| waiting.is_paced) {
                    waiting.deadline = waiting.deadline.max(heard + waiting.timeout);
                }
            }
            for (_, waiting) in state_now.calls.extract_if(|_, waiting| waiting.deadline <= now) {
                if waiting.stage == Stage::Queued {
                    cluster::NUM_CLIENT_WRITE_TIMEOUTS.add(1);
                } else {
                    cluster::NUM_CLIENT_READ_TIMEOUTS.add(1);
                    state_now.has_timed_out = true;
                }
                let text = match (waiting.stage, &state_now.last_error) {
                    (Stage::Queued, Some(error)) => format!("no connection in time: {error}"),
                    (Stage::Queued, None) => format!("no connection to {} in time", self.address),
                    _ => format!("{} did not answer in time", self.address),
                };
                finished.push(waiting.fail(text));
            }
            // Every queued call must also be in `calls`.
            state_now.queue.retain(|outgoing| state_now.calls.contains_key(&outgoing.tag));
            state_now.queued_bytes =
                state_now.queue.iter().map(|outgoing| outgoing.bytes.len()).sum();
            state_now.nearest = state_now.calls.values().map(|waiting| waiting.deadline).min();
        }
        let nearest = state.nearest;
        drop(state);
        run_continuations(finished);
        nearest
    }

    /// Ends the link and all its calls.
    pub fn close(&self, why: &str) {
        let mut state = self.state.lock();
        state.is_closed = true;
        state.queue.clear();
        state.queued_bytes = 0;
        let finished = state.calls.drain().map(|(_, it)| it.fail(why.to_owned())).collect();
        if let Some(stream) = state.stream.take() {
            stream.shutdown();
        }
        self.wakeup.notify_all();
        drop(state);
        run_continuations(finished);
    }

    pub fn status(&self) -> PeerLink {
        let state = self.state.lock();
        PeerLink {
            id: None,
            address: self.address.clone(),
            lane: Lane::Calls.name(),
            connected: state.stream.is_some(),
            sent_bytes: state.stream.as_ref().map_or(0, |stream| stream.sent_bytes()),
            received_bytes: state.stream.as_ref().map_or(0, |stream| stream.received_bytes()),
            queued: state.queue.len(),
            dropped: 0,
            last_error: state.last_error.clone(),
        }
    }

    /// The writer thread.
    pub fn run(self: &Arc<Link>, shared: &Arc<NetState>) {
        let mut batch = Vec::new();
        let mut out = Vec::with_capacity(2 * LARGE_CALL_BYTES);
        let mut pacer = Pacer::default();
        let mut paced_generation = 0;
        while self.wait_for_calls(shared) {
            let Some((stream, generation)) = self.connection(shared) else { continue };
            // The peer may have closed the connection before the reader notices. Data that is
            // written now would be lost.
            if stream.is_outdated() || !stream.is_open() {
                self.detach(generation);
                self.close_if_drained(&stream, generation);
                continue;
            }
            self.take_batch(&mut batch);
            if paced_generation != generation {
                pacer = Pacer::default();
                paced_generation = generation;
            }
            let written = match &batch[..] {
                [call] if is_paced(call) => self
                    .write_paced(&stream, generation, &mut pacer, call)
                    .map_err(|error| (0, error)),
                batch => write(&stream, batch, &mut out),
            };
            self.record_written(&mut batch, generation, &stream, written);
            self.end_if_stalled(shared, &stream, generation);
        }
    }

    /// Ends a connection that carries nothing. It is pinged only if a response is late.
    fn end_if_stalled(&self, shared: &NetState, stream: &Stream, generation: u64) {
        let wants_ping = || {
            let mut state = self.state.lock();
            std::mem::take(&mut state.has_timed_out)
                || state.calls.values().any(|waiting| waiting.began.elapsed() >= IO_TICK)
        };
        let is_stalled =
            |it: &mut Liveness| it.is_stalled(shared, &self.address, stream, wants_ping);
        if self.liveness.lock().as_mut().is_some_and(is_stalled) {
            self.connection_lost(generation, STALLED);
            stream.shutdown();
        }
    }

    /// Writes one large call. After an error it has certainly not arrived.
    fn write_paced(
        &self,
        stream: &Stream,
        generation: u64,
        pacer: &mut Pacer,
        call: &Outgoing,
    ) -> io::Result<()> {
        let packed = pacer
            .begin(stream)
            .then(|| packed_call::pack(&call.bytes, call.command_bytes))
            .flatten();
        let mut receipts = |may_wait: bool| {
            let mut state = self.state.lock();
            let is_lost = |state: &State| state.is_closed || state.lost >= generation;
            if may_wait && state.receipt.is_none() && !is_lost(&state) {
                self.wakeup.wait_for(&mut state, IO_TICK);
            }
            if is_lost(&state) {
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            let receipt = state.receipt.take();
            if receipt.is_some()
                && let Some(waiting) = state.calls.get_mut(&call.tag)
            {
                waiting.deadline = Instant::now() + waiting.timeout;
            }
            Ok(receipt)
        };
        let mut rest = &packed.as_ref().unwrap_or(&call.bytes)[..];
        while !rest.is_empty() {
            rest = &rest[pacer.write(stream, rest, &mut receipts)?..];
        }
        Ok(())
    }

    /// Sleeps until a call is queued. Returns false when the link has ended.
    fn wait_for_calls(&self, shared: &NetState) -> bool {
        let mut state = self.state.lock();
        let mut idle_by = Instant::now() + IDLE_OUT_MAX;
        loop {
            if state.is_closed {
                return false;
            }
            if !state.queue.is_empty() {
                return true;
            }
            state.is_asleep = true;
            let is_tick = self.wakeup.wait_for(&mut state, IO_TICK).timed_out();
            state.is_asleep = false;
            if is_tick && let Some(stream) = state.stream.clone() {
                let generation = state.generation;
                MutexGuard::unlocked(&mut state, || {
                    self.end_if_stalled(shared, &stream, generation)
                });
            }
            let is_late = is_tick && Instant::now() >= idle_by;
            if is_late && state.queue.is_empty() && !state.is_closed {
                if !state.calls.is_empty() {
                    idle_by = Instant::now() + IDLE_OUT_MAX;
                    continue;
                }
                state.is_closed = true;
                if let Some(stream) = state.stream.take() {
                    stream.shutdown();
                }
                drop(state);
                shared.links.forget(&self.address, self.is_large);
                return false;
            }
        }
    }

    /// Returns the current connection, or makes a new one. If that fails, ends the queued calls.
    fn connection(self: &Arc<Link>, shared: &Arc<NetState>) -> Option<(Arc<Stream>, u64)> {
        {
            let state = self.state.lock();
            if let Some(stream) = &state.stream {
                return Some((Arc::clone(stream), state.generation));
            }
        }
        // The connection is no longer needed if all calls have timed out meanwhile. But on a
        // slow link, only a later call can succeed that finds the connection ready.
        let began = Instant::now();
        let is_cancelled = || {
            let state = self.state.lock();
            state.is_closed || (state.queue.is_empty() && began.elapsed() > HANDSHAKE_MAX)
        };
        let deadline = Instant::now() + shared.options.connect_timeout.max(HANDSHAKE_MAX / 5);
        let connected =
            match connect(shared, &self.address, Lane::Calls, None, deadline, &is_cancelled) {
                Ok(connected) => connected,
                // A call that has arrived meanwhile gets its own attempt.
                Err(DialError::Cancelled) => return None,
                Err(error) => {
                    self.fail_queued(&error.to_string());
                    return None;
                }
            };
        let Connected { stream, reader, round_trip, .. } = connected;
        *self.liveness.lock() = Some(Liveness::new(&stream, round_trip));
        let generation = {
            let mut state = self.state.lock();
            if state.is_closed {
                return None;
            }
            if state.generation > 0 {
                cluster::NUM_CLIENT_FORCE_NEW_CONN.add(1);
            }
            state.generation += 1;
            state.receipt = None;
            state.round_trip = round_trip.min(IO_TICK);
            state.stream = Some(Arc::clone(&stream));
            state.last_error = None;
            state.generation
        };
        let link = Arc::clone(self);
        let incoming = Arc::clone(&stream);
        let started =
            shared.threads.spawn("call-in", move || link.read(&incoming, reader, generation));
        if let Err(error) = started {
            self.connection_lost(generation, "cannot start a thread for the connection");
            self.fail_queued(&format!("cannot start a thread for the connection: {error}"));
            return None;
        }
        Some((stream, generation))
    }

    /// Stops writing to this connection. Its reader still handles the calls that were written.
    fn detach(&self, generation: u64) {
        let mut state = self.state.lock();
        if state.generation == generation {
            state.stream = None;
        }
    }

    /// Closes an outdated connection once the writer has left it and its calls have their
    /// responses.
    fn close_if_drained(&self, stream: &Stream, generation: u64) {
        if !stream.is_outdated() {
            return;
        }
        let state = self.state.lock();
        let is_left = state.generation != generation || state.stream.is_none();
        if is_left && state.calls.values().all(|it| it.stage != Stage::Written(generation)) {
            stream.shutdown();
        }
    }

    fn fail_queued(&self, why: &str) {
        let mut finished = Finished::new();
        let mut state = self.state.lock();
        state.last_error = Some(why.to_owned());
        state.queued_bytes = 0;
        while let Some(outgoing) = state.queue.pop_front() {
            if let Some(waiting) = state.calls.remove(&outgoing.tag) {
                finished.push(waiting.fail(why.to_owned()));
            }
        }
        drop(state);
        run_continuations(finished);
    }

    /// Takes as many queued calls as fit into one write. A paced call is written alone.
    fn take_batch(&self, batch: &mut Vec<Outgoing>) {
        let mut state = self.state.lock();
        let mut bytes = 0;
        while bytes < WRITE_BATCH_BYTES
            && batch
                .first()
                .is_none_or(|first| !is_paced(first) && !state.queue.front().is_some_and(is_paced))
            && let Some(outgoing) = state.queue.pop_front()
        {
            state.queued_bytes -= outgoing.bytes.len();
            // Calls that have timed out were removed from the queue too.
            let waiting = state.calls.get_mut(&outgoing.tag).expect("what is queued is waited for");
            waiting.stage = Stage::Writing;
            bytes += outgoing.bytes.len();
            batch.push(outgoing);
        }
    }

    /// Records the result of writing a batch.
    fn record_written(
        &self,
        batch: &mut Vec<Outgoing>,
        generation: u64,
        stream: &Stream,
        written: Result<(), (usize, io::Error)>,
    ) {
        let mut finished = Finished::new();
        let mut state = self.state.lock();
        let (taken, error) = match written {
            Ok(()) => (usize::MAX, None),
            Err((taken, error)) => (taken, Some(error.to_string())),
        };
        if error.is_some() {
            stream.shutdown();
            state.lost = state.lost.max(generation);
            if state.generation == generation {
                state.stream = None;
            }
        }
        let is_lost = state.lost >= generation;
        let mut again = VecDeque::new();
        let mut end = 0;
        for mut outgoing in batch.drain(..) {
            end += outgoing.bytes.len();
            let is_taken = end <= taken;
            let state = &mut *state;
            // The call may have been answered or timed out while it was being written.
            let Some(waiting) = state.calls.get_mut(&outgoing.tag) else { continue };
            let error = match (is_taken, &error) {
                (true, _) if !is_lost => {
                    waiting.stage = Stage::Written(generation);
                    continue;
                }
                (false, _) if !outgoing.is_retried && !state.is_closed => {
                    waiting.stage = Stage::Queued;
                    outgoing.is_retried = true;
                    again.push_back(outgoing);
                    continue;
                }
                (false, error) => CallError::NotSent(error.clone().unwrap_or_default()),
                (true, error) => {
                    let why = error.as_deref().unwrap_or("the other end closed the connection");
                    CallError::Unknown(format!("connection to {} lost: {why}", self.address))
                }
            };
            let waiting = state.calls.remove(&outgoing.tag).expect("it was found there");
            finished.push((waiting.done, Err(error)));
        }
        while let Some(outgoing) = again.pop_back() {
            state.queued_bytes += outgoing.bytes.len();
            state.queue.push_front(outgoing);
        }
        state.last_error = error.or(state.last_error.take());
        drop(state);
        run_continuations(finished);
    }

    /// The reader thread of one connection.
    fn read(&self, stream: &Stream, mut reader: FrameReader, generation: u64) {
        let why = loop {
            let max = |header: &Header| match header.kind {
                FrameKind::Answer => CALL_FRAME_BYTES_MAX,
                _ => 0,
            };
            let next =
                reader.next_on_slow_link(stream, Instant::now() + IDLE_IN_MAX, max, |_| true);
            let frame = match next {
                Ok(frame) if frame.kind == FrameKind::Answer => frame,
                Ok(frame) if frame.kind == FrameKind::KeepAlive && frame.tag == RENEW_TAG => {
                    stream.set_outdated();
                    continue;
                }
                Ok(frame) if frame.kind == FrameKind::KeepAlive => {
                    let mut state = self.state.lock();
                    // The tag 0 is that of a ping.
                    if state.generation == generation && frame.tag > 0 {
                        state.receipt = Some(frame.tag);
                        self.wakeup.notify_one();
                    }
                    continue;
                }
                Ok(_) => break "it sent an unexpected message".to_owned(),
                // The writer closes idle connections.
                Err(FrameError::Idle) => continue,
                Err(error) => break error.to_string(),
            };
            let mut state = self.state.lock();
            // If there is none, the response came too late.
            if let Some(waiting) = state.calls.remove(&frame.tag) {
                state.round_trip = state.round_trip.min(waiting.began.elapsed());
                drop(state);
                let outcome = decode_answer(frame.payload).map_err(|error| {
                    CallError::Unknown(format!("{} answers: {error}", self.address))
                });
                waiting.done.finish(outcome);
                self.close_if_drained(stream, generation);
            }
        };
        stream.shutdown();
        self.connection_lost(generation, &why);
    }

    /// A connection is lost. The calls that were written to it will get no response.
    fn connection_lost(&self, generation: u64, why: &str) {
        let mut state = self.state.lock();
        state.lost = state.lost.max(generation);
        if state.generation == generation {
            state.stream = None;
            state.last_error = Some(why.to_owned());
        }
        self.wakeup.notify_one();
        let text = format!("connection to {} lost: {why}", self.address);
        let written = state.calls.extract_if(|_, it| it.stage == Stage::Written(generation));
        let finished = written.map(|(_, waiting)| waiting.fail(text.clone())).collect();
        drop(state);
        run_continuations(finished);
    }
}

fn is_paced(call: &Outgoing) -> bool {
    call.bytes.len() >= HEADER_BYTES + PACED_CALL_BYTES
}

/// Writes a batch with few system calls. An error has the number of bytes that the kernel has
/// accepted.
fn write(stream: &Stream, batch: &[Outgoing], out: &mut Vec<u8>) -> Result<(), (usize, io::Error)> {
    if let [one] = batch {
        return stream.write_all(&[&one.bytes], WRITE_STALL_MAX);
    }
    out.clear();
    batch.iter().for_each(|outgoing| out.extend_from_slice(&outgoing.bytes));
    stream.write_all(&[out], WRITE_STALL_MAX)
}
