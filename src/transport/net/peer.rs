//! The connections for Raft messages to one peer. There are two lanes, each with a queue, a thread
//! (`peer-<id>`, `bulk-<id>`) and a connection. A dead or slow peer blocks only its own two
//! threads, never the raft thread.
//!
//! If a lane's thread is idle and its connection works, the raft thread writes small messages to
//! the socket itself, because a hand-over to another thread costs as much as the system call. The
//! lane's thread does everything that may take time: connecting, waiting until the kernel accepts
//! more data, large messages. The order of messages is kept: a message is never sent before those
//! in the queue.
//!
//! All Appends use the bulk lane, also empty ones, because the leader relies on their order. Unless
//! they are small or the link has just proved fast, they are paced and compressed (`bulk_out`).
//!
//! Raft does not need every message. So messages for a peer that cannot be reached are dropped;
//! they would be outdated when it is reachable again.

use super::batch_queue::{BatchQueue, Taken};
use super::bulk_out::BulkSender;
use super::frame::{self, FrameError, FrameKind};
use super::handshake::Lane;
use super::limits::{
    BACK_OFF_MAX, BACK_OFF_MIN, BUFFER_KEPT_BYTES, BULK_FRAME_BYTES_MAX, BULK_QUEUE_BYTES_MAX,
    BULK_QUEUE_MAX, CONTROL_FRAME_BYTES_MAX, CONTROL_QUEUE_MAX, HANDSHAKE_MAX, IDLE_OUT_MAX,
    RAFT_CONNECT_MAX, REFUSED_PAUSE, SLOW_CONNECT_EVERY, SLOW_CONNECT_MAX, WRITE_BATCH_BYTES,
    WRITE_STALL_MAX,
};
use super::liveness::{CHECK_INTERVAL, Liveness, STALLED};
use super::outgoing::{Connected, DialError, connect, with_jitter};
use super::service::PeerLink;
use super::shared::NetState;
use super::stream::Stream;
use super::traffic::{LinkFigures, PeerTraffic, tag_time};
use ferrolite_base::sys::backoff::doubled;
use parking_lot::Mutex;
use raft::{ClusterId, Envelope, Message, NodeId};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// After this much silence, a connection is checked before it is used, because the peer may have
/// been restarted.
const CHECK_AFTER: Duration = Duration::from_millis(10);
/// The largest payload that the raft thread sends itself.
const DIRECT_BYTES_MAX: usize = 64 * 1024;
/// The largest payload that is sent without pacing on a link that is not known to be fast.
const UNPACED_BYTES_MAX: usize = 1024;
/// How long a link counts as fast before it must prove that again.
const FAST_TIME: Duration = Duration::from_secs(2);
/// An empty Append is dropped if so many messages wait. Raft repeats it all the time while a large
/// entry travels.
const BEFORE_EMPTY_MAX: usize = 4;

pub struct PeerLanes {
    pub id: NodeId,
    pub address: String,
    control: Arc<LaneOut>,
    bulk: Arc<LaneOut>,
}

/// One lane to a peer.
struct LaneOut {
    lane: Lane,
    id: NodeId,
    address: String,
    queue: BatchQueue<Out>,
    status: Mutex<LaneStatus>,
    direct: Mutex<Direct>,
    traffic: Arc<PeerTraffic>,
}

/// What the lane's thread has to write.
enum Out {
    Message(Envelope),
    Remainder(Remainder),
}

/// The part of a directly sent message that the kernel did not accept. On an encrypted connection
/// it may be the whole message. It is always the first item in the queue, because the queue was
/// empty.
struct Remainder {
    stream: Arc<Stream>,
    bytes: Vec<u8>,
    is_written: bool,
}

impl Drop for Remainder {
    /// After half a message, no other message may follow, so the connection must end.
    fn drop(&mut self) {
        if !self.is_written {
            self.stream.shutdown();
        }
    }
}

/// The state for sending without the lane's thread.
struct Direct {
    /// When any thread last used the connection.
    used: Instant,
    fast_until: Instant,
    /// From then on, the next message goes through the lane's thread, which checks the connection.
    check_at: Instant,
    out: Vec<u8>,
}

#[derive(Default)]
struct LaneStatus {
    stream: Option<Arc<Stream>>,
    last_error: Option<String>,
}

impl PeerLanes {
    /// Starts the two threads of a peer.
    ///
    /// # Errors
    /// The system has no more threads.
    pub fn start(shared: &Arc<NetState>, id: NodeId, address: String) -> io::Result<PeerLanes> {
        let lane = |lane, items_max, bytes_max| {
            let queue = BatchQueue::new(items_max, bytes_max);
            let direct = Mutex::new(Direct {
                used: Instant::now(),
                fast_until: Instant::now(),
                check_at: Instant::now(),
                out: Vec::new(),
            });
            let id = id.clone();
            let address = address.clone();
            let traffic = shared.traffic.of(&id);
            Arc::new(LaneOut {
                lane,
                id,
                address,
                queue,
                status: Mutex::default(),
                direct,
                traffic,
            })
        };
        let control = lane(Lane::Control, CONTROL_QUEUE_MAX, usize::MAX);
        let bulk = lane(Lane::Bulk, BULK_QUEUE_MAX, BULK_QUEUE_BYTES_MAX);
        let peer = PeerLanes { id: id.clone(), address: address.clone(), control, bulk };
        for (lane, name) in
            [(&peer.control, format!("peer-{id}")), (&peer.bulk, format!("bulk-{id}"))]
        {
            let shared = Arc::clone(shared);
            let lane = Arc::clone(lane);
            let owner = Arc::clone(&shared);
            if let Err(error) = shared.threads.spawn(&name, move || lane.run(&owner)) {
                peer.retire();
                return Err(error);
            }
        }
        Ok(peer)
    }

    /// Sends or queues a message. Never blocks. Only one thread may call this at a time, so that
    /// the order is kept.
    pub fn send(&self, shared: &NetState, envelope: Envelope) {
        let bytes = payload_bytes(&envelope);
        let (is_bulk, is_empty) = match &envelope.message {
            Message::Append { entries, .. } => (true, entries.is_empty()),
            _ => (false, false),
        };
        let lane = if is_bulk { &self.bulk } else { &self.control };
        if !lane.needs_pacing(bytes) && lane.send_directly(shared, &envelope) {
            return;
        }
        if is_empty && lane.queue.waiting() >= BEFORE_EMPTY_MAX {
            return;
        }
        match is_bulk {
            // A dropped message is counted by the queue. Raft sends the entries again.
            true => drop(lane.queue.push(Out::Message(envelope), bytes)),
            false => lane.queue.push_over_oldest(Out::Message(envelope), bytes),
        }
    }

    /// Ends the threads and connections of the peer, without waiting for them.
    pub fn retire(&self) {
        for lane in [&self.control, &self.bulk] {
            lane.queue.close();
            lane.shut_down();
        }
    }

    pub(super) fn reconnect_bulk(&self) {
        self.bulk.shut_down();
    }

    pub(super) fn figures(&self) -> LinkFigures {
        self.control.traffic.figures()
    }

    pub fn status(&self) -> [PeerLink; 2] {
        [self.control.link(), self.bulk.link()]
    }
}

impl LaneOut {
    fn shut_down(&self) {
        if let Some(stream) = &self.status.lock().stream {
            stream.shutdown();
        }
    }

    fn link(&self) -> PeerLink {
        let status = self.status.lock();
        PeerLink {
            id: Some(self.id.to_string()),
            address: self.address.clone(),
            lane: self.lane.name(),
            connected: status.stream.is_some(),
            sent_bytes: status.stream.as_ref().map_or(0, |stream| stream.sent_bytes()),
            received_bytes: status.stream.as_ref().map_or(0, |stream| stream.received_bytes()),
            queued: self.queue.waiting(),
            dropped: self.queue.dropped(),
            last_error: status.last_error.clone(),
        }
    }

    /// Whether messages with so many bytes of entries must be paced.
    fn needs_pacing(&self, bytes: usize) -> bool {
        let may_queue = bytes > UNPACED_BYTES_MAX || (bytes > 0 && self.traffic.is_congested());
        bytes > DIRECT_BYTES_MAX || (may_queue && self.direct.lock().fast_until < Instant::now())
    }

    fn tag(&self, shared: &NetState) -> u64 {
        match self.lane == Lane::Control {
            true => self.traffic.tag(shared.traffic.pause(), tag_time()),
            false => 0,
        }
    }

    /// Writes the message to the socket at once. Returns false if it must be queued instead.
    fn send_directly(&self, shared: &NetState, envelope: &Envelope) -> bool {
        if !self.queue.is_idle() {
            return false;
        }
        let Some(stream) = self.status.lock().stream.clone() else { return false };
        let Some(cluster) = shared.cluster() else { return false };
        let mut direct = self.direct.lock();
        let now = Instant::now();
        if now >= direct.check_at
            || stream.is_outdated()
            || (now.duration_since(direct.used) > CHECK_AFTER && !stream.is_open())
        {
            return false;
        }
        direct.out.clear();
        encode(self, cluster, self.tag(shared), envelope, &mut direct.out);
        match stream.write_some(&direct.out) {
            Err(_) => return false,
            Ok(count) if count < direct.out.len() => {
                let rest =
                    Remainder { stream, bytes: direct.out.split_off(count), is_written: false };
                let bytes = rest.bytes.len();
                // The queue is empty, so there is capacity.
                let _ = self.queue.push(Out::Remainder(rest), bytes);
            }
            Ok(_) => {}
        }
        direct.used = now;
        true
    }

    /// The thread of the lane.
    fn run(&self, shared: &NetState) {
        let mut sender = Sender {
            lane: self,
            shared,
            connected: None,
            replaced: None,
            bulk: None,
            liveness: None,

            pause: BACK_OFF_MIN,
            failures: 0,
            is_absent: false,
            connect_time: Duration::ZERO,
        };
        let mut batch = VecDeque::new();
        let mut out = Vec::new();
        loop {
            let has_pinged = sender.liveness.as_ref().is_some_and(Liveness::has_pinged);
            // A member that returns without its data must hear of its cluster at once, also while
            // Raft has nothing to send.
            let keeps_calling =
                sender.is_absent && self.lane == Lane::Control && !shared.traffic.is_metered();
            let wait = if has_pinged { CHECK_INTERVAL } else { IDLE_OUT_MAX };
            match self.queue.take(&mut batch, if keeps_calling { BACK_OFF_MIN } else { wait }) {
                Taken::Closed => break,
                Taken::Timeout if keeps_calling => _ = sender.connect(),
                Taken::Timeout if self.direct.lock().used.elapsed() < IDLE_OUT_MAX => {
                    if let Some(why) = sender.why_unusable(false) {
                        sender.disconnect(Some(why));
                    }
                }
                Taken::Timeout => sender.disconnect(None),
                Taken::Some => {}
            }
            while !batch.is_empty() {
                if let Some(Out::Remainder(rest)) =
                    batch.pop_front_if(|it| matches!(it, Out::Remainder(_)))
                {
                    sender.finish(rest);
                    continue;
                }
                let Some(cluster) = shared.cluster() else {
                    self.queue.drop_all(batch.len());
                    batch.clear();
                    break;
                };
                let count = batch.len();
                if !sender.send_some(cluster, &mut batch, &mut out) {
                    self.queue.drop_all(count);
                    batch.clear();
                }
                if out.capacity() > BUFFER_KEPT_BYTES {
                    out = Vec::new();
                }
            }
        }
        sender.disconnect(None);
    }
}

fn payload_bytes(envelope: &Envelope) -> usize {
    match &envelope.message {
        Message::Append { entries, .. } => entries.iter().map(|entry| entry.payload.len()).sum(),
        _ => 0,
    }
}

/// Appends a message as a frame.
fn encode(lane: &LaneOut, cluster: ClusterId, tag: u64, envelope: &Envelope, out: &mut Vec<u8>) {
    let payload_max =
        if lane.lane == Lane::Control { CONTROL_FRAME_BYTES_MAX } else { BULK_FRAME_BYTES_MAX };
    let at = frame::begin(out);
    raft::wire::encode(envelope, out);
    assert!(
        out.len() - at - frame::HEADER_BYTES <= payload_max,
        "the largest message of a lane fits its frames"
    );
    frame::finish(out, at, FrameKind::Message, Some(cluster), tag);
}

/// The connection of a lane, as used by its thread.
struct Sender<'a> {
    lane: &'a LaneOut,
    shared: &'a NetState,
    connected: Option<Connected>,
    /// An outdated connection, and when it is closed. If it ended before the peer has registered
    /// the new one, the peer would take this node for dead and call an election.
    replaced: Option<(Connected, Instant)>,
    bulk: Option<BulkSender>,
    liveness: Option<Liveness>,
    pause: Duration,
    /// Connection attempts that have failed in a row.
    failures: u32,
    /// Nobody has responded to the last one.
    is_absent: bool,
    /// How long the last successful one took.
    connect_time: Duration,
}

impl Sender<'_> {
    /// Sends the first messages of `batch`, on a new connection if needed. Returns false if the
    /// peer cannot be reached now.
    fn send_some(
        &mut self,
        cluster: ClusterId,
        batch: &mut VecDeque<Out>,
        out: &mut Vec<u8>,
    ) -> bool {
        let now = Instant::now();
        self.replaced.take_if(|(_, until)| now >= *until);
        if let Some(outdated) = self.connected.take_if(|it| it.stream.is_outdated()) {
            self.disconnect(None);
            self.replaced = Some((outdated, now + HANDSHAKE_MAX));
        }
        let used = self.lane.direct.lock().used;
        if used.elapsed() > CHECK_AFTER
            && self.connected.as_ref().is_some_and(|connected| !connected.stream.is_open())
        {
            self.disconnect(Some("the peer closed the connection".to_owned()));
        }
        if let Some(why) = self.why_unusable(true) {
            self.disconnect(Some(why));
        }
        // The old connection may be dead although the peer can be reached with a new one.
        let attempts = if self.connected.is_some() { 2 } else { 1 };
        if self.connected.is_none() && !self.connect() {
            return false;
        }
        let bytes = batch.iter().map(|out| match out {
            Out::Message(envelope) => payload_bytes(envelope),
            Out::Remainder(_) => 0,
        });
        if self.lane.needs_pacing(bytes.sum()) {
            // After a failure, Raft finds out where to go on.
            let sent = self.send_paced(cluster, batch);
            return sent.map_err(|error| self.disconnect(Some(error.to_string()))).is_ok();
        }
        let tag = self.lane.tag(self.shared);
        out.clear();
        while out.len() < WRITE_BATCH_BYTES
            && let Some(Out::Message(envelope)) = batch.front()
        {
            encode(self.lane, cluster, tag, envelope, out);
            batch.pop_front();
        }
        self.write(out, attempts)
    }

    /// Checks the connection, if that is due. Unless this thread `is_sending`, the raft thread may
    /// be writing, so no ping is sent.
    fn why_unusable(&mut self, is_sending: bool) -> Option<String> {
        let now = Instant::now();
        let mut direct = self.lane.direct.lock();
        if now < direct.check_at {
            return None;
        }
        direct.check_at = now + CHECK_INTERVAL;
        drop(direct);
        let Connected { stream, reader, .. } = self.connected.as_mut()?;
        while reader.has_bytes() || stream.is_readable() {
            match (reader.next(&**stream, now, |_| 0), &mut self.bulk) {
                (Ok(frame), Some(bulk)) if frame.tag > 0 => bulk.receipt(frame.tag),
                (Ok(_), _) => {}
                (Err(FrameError::Idle), _) => break,
                (Err(error), _) => return Some(error.to_string()),
            }
        }
        let liveness = self.liveness.as_mut()?;
        liveness
            .is_stalled(self.shared, &self.lane.address, stream, || is_sending)
            .then(|| STALLED.to_owned())
    }

    fn send_paced(&mut self, cluster: ClusterId, batch: &mut VecDeque<Out>) -> io::Result<()> {
        let to = self.connected.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        let bulk = self.bulk.get_or_insert_with(|| BulkSender::new(to, cluster));
        while let Some(Out::Message(envelope)) = batch.pop_front() {
            bulk.send(to, envelope)?;
        }
        bulk.flush(to)?;
        let mut direct = self.lane.direct.lock();
        direct.used = Instant::now();
        direct.fast_until = direct.used + if bulk.is_fast() { FAST_TIME } else { Duration::ZERO };
        Ok(())
    }

    fn write(&mut self, bytes: &[u8], attempts: u32) -> bool {
        let now = Instant::now();
        for _ in 0..attempts {
            if self.connected.is_none() && !self.connect() {
                return false;
            }
            let Some(connected) = &self.connected else { return false };
            match connected.stream.write_all(&[bytes], WRITE_STALL_MAX) {
                Ok(()) => {
                    self.lane.direct.lock().used = now;
                    return true;
                }
                Err((_, error)) => self.disconnect(Some(error.to_string())),
            }
            if self.lane.queue.is_closed() {
                return false;
            }
        }
        false
    }

    /// Writes the rest of a message, if the connection is still the same.
    fn finish(&mut self, mut rest: Remainder) {
        let Some(connected) = &self.connected else { return };
        if !Arc::ptr_eq(&connected.stream, &rest.stream) {
            return;
        }
        match connected.stream.write_all(&[&rest.bytes], WRITE_STALL_MAX) {
            Ok(()) => rest.is_written = true,
            Err((_, error)) => self.disconnect(Some(error.to_string())),
        }
    }

    fn connect(&mut self) -> bool {
        let lane = self.lane;
        let began = Instant::now();
        self.failures = self.failures.wrapping_add(1);
        let timeout = match self.failures % SLOW_CONNECT_EVERY {
            0 => SLOW_CONNECT_MAX,
            _ => (2 * self.connect_time).clamp(RAFT_CONNECT_MAX, SLOW_CONNECT_MAX),
        };
        let is_cancelled = || lane.queue.is_closed();
        match connect(
            self.shared,
            &lane.address,
            lane.lane,
            Some(&lane.id),
            began + timeout.min(self.shared.options.connect_timeout),
            &is_cancelled,
        ) {
            Ok(connected) => {
                *lane.status.lock() =
                    LaneStatus { stream: Some(Arc::clone(&connected.stream)), last_error: None };
                if lane.queue.is_closed() {
                    return false;
                }
                self.liveness = Some(Liveness::new(&connected.stream, connected.round_trip));
                self.connected = Some(connected);
                self.pause = BACK_OFF_MIN;
                self.failures = 0;
                self.is_absent = false;
                self.connect_time = began.elapsed();
                true
            }
            Err(DialError::Cancelled) => false,
            Err(error) => {
                let is_refusal = matches!(error, DialError::Refused(_));
                self.is_absent = !is_refusal;
                let text = error.to_string();
                self.shared.problems.warn(&lane.id.0, &text);
                lane.status.lock().last_error = Some(text);
                let pause = if is_refusal { REFUSED_PAUSE } else { self.pause };
                self.pause = doubled(self.pause, 1, BACK_OFF_MAX);
                // The caller drops the messages that were queued until now. Messages that arrive
                // during the pause are sent after it.
                lane.queue.drop_all(0);
                lane.queue.pause(with_jitter(pause));
                false
            }
        }
    }

    fn disconnect(&mut self, why: Option<String>) {
        self.connected = None;
        self.bulk = None;
        self.liveness = None;
        self.replaced.take_if(|(_, until)| Instant::now() >= *until);
        let mut status = self.lane.status.lock();
        status.stream = None;
        if why.is_some() {
            status.last_error = why;
        }
    }
}
