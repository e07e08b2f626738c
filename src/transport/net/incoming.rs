//! Incoming connections. The accept thread (`net-accept`) accepts them and never reads or writes
//! one. Each connection has its own thread (`net-in`), which does the handshake and then serves the
//! connection.

use super::builds::LEVEL_BITS;
use super::bulk_in::BulkReceiver;
use super::call::{Call, CallAnswer, CallFailure, FailureKind, not_ready, refused};
use super::codec::{decode_call, decode_owned_call};
use super::error::{Cause, ConnectionError, Refusal};
use super::features;
use super::fetch_in;
use super::frame::{self, Frame, FrameError, FrameKind, FrameReader, Header};
use super::handshake::{Hello, Lane, Welcome, clone_text};
use super::limits::{
    BATCH_BYTES_MAX, BUFFER_KEPT_BYTES, BULK_FRAME_BYTES_MAX, CALL_CONNECTIONS_MAX,
    CALL_FRAME_BYTES_MAX, CONNECTIONS_MAX, CONNECTIONS_PER_LANE_MAX, CONNECTIONS_SPARE,
    CONTROL_FRAME_BYTES_MAX, GREETING_WAIT_MAX, HANDSHAKE_MAX, HELLO_BYTES_MAX, IDLE_IN_MAX,
    RIVAL_POLL_INTERVAL, STRANGER_CALL_BYTES_MAX, WRITE_STALL_MAX,
};
use super::liveness::ping;
use super::names::{Claim, Name, Names, Rival, TakeOver};
use super::outgoing::process_at;
use super::pacer::receive;
use super::packed_call;
use super::responses::ResponseQueue;
use super::secure::Unsecured;
use super::service::{AnswerSender, Claimant, Service};
use super::shared::NetState;
use super::snapshot_in;
use super::stream::{Stream, accept};
use super::traffic::tag_time;
use ferrolite_base::telemetry::vars;
use parking_lot::Mutex;
use raft::{ClusterId, Incarnation, NodeId};
use rustix::event::{PollFd, PollFlags, poll};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, PipeReader};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The pause when there is no file descriptor or thread for a new connection.
const BACK_OFF: Duration = Duration::from_millis(20);

thread_local! {
    static CALLING_ADDRESS: Cell<Option<IpAddr>> = const { Cell::new(None) };
}

/// Within a method of [`Service`]: where the connection of the other node comes from. Unlike its
/// name, a node cannot choose that.
pub fn calling_address() -> Option<IpAddr> {
    CALLING_ADDRESS.get()
}

/// The state of the accept thread.
pub struct NetAcceptor {
    pub shared: Arc<NetState>,
    pub service: Arc<dyn Service>,
    pub listeners: Vec<TcpListener>,
    /// Becomes readable when the transport stops.
    pub stopped: PipeReader,
}

/// All incoming connections by number, oldest first.
struct Table {
    next: u64,
    connections: BTreeMap<u64, Entry>,
    names: Names,
}

struct Entry {
    stream: Arc<Stream>,
    since: Instant,
    /// The connection was ended to free its slot. It still counts until its thread has ended.
    is_leaving: bool,
    /// The node and purpose, known after the handshake.
    from: Option<(NodeId, Lane)>,
    /// The process at the other end, known after the handshake.
    peer_process: Option<(Name, u64)>,
}

impl Table {
    /// Registers the process as the one that speaks for its node, unless another process does.
    fn claim(&mut self, number: u64, claim: &Claim) -> Result<(), Rival> {
        let connections = &self.connections;
        let connected = |name: &Name, run: u64| {
            connections.values().any(|entry| {
                entry.peer_process.as_ref().is_some_and(|(n, r)| n == name && *r == run)
            })
        };
        self.names.claim(claim, connected)?;
        self.set_peer_process(number, claim);
        Ok(())
    }

    /// Replaces the process `rival` as the one that speaks for the node, if it is gone. Then ends
    /// its remaining connections.
    fn take_over(&mut self, number: u64, claim: &Claim, rival: u64) -> TakeOver {
        let whose = (claim.name.clone(), rival);
        let of_rival = || {
            self.connections.values().filter(|entry| entry.peer_process.as_ref() == Some(&whose))
        };
        let received = of_rival().map(|entry| entry.stream.received_bytes()).reduce(|a, b| a + b);
        let outcome = self.names.take_over(claim, rival, received, Instant::now());
        if outcome == TakeOver::Done {
            of_rival().for_each(|entry| entry.stream.shutdown());
            self.set_peer_process(number, claim);
        }
        outcome
    }

    fn set_peer_process(&mut self, number: u64, claim: &Claim) {
        if let Some(entry) = self.connections.get_mut(&number) {
            entry.peer_process = Some((claim.name.clone(), claim.run));
        }
    }

    /// Whether another connection can be accepted. Frees slots before the limit is reached,
    /// because ending a connection takes time.
    fn has_capacity(&mut self) -> bool {
        let staying = self.connections.values().filter(|entry| !entry.is_leaving).count();
        if staying + CONNECTIONS_SPARE >= CONNECTIONS_MAX
            && let Some(entry) = self.connections.values_mut().find(|entry| entry.is_silent())
        {
            vars::cluster::NUM_CONN_REJECTED.add(1);
            entry.is_leaving = true;
            entry.stream.shutdown();
        }
        self.connections.len() < CONNECTIONS_MAX
    }
}

impl Entry {
    /// Whether the connection has sent no handshake in the time that it had.
    fn is_silent(&self) -> bool {
        !self.is_leaving && self.from.is_none() && self.since.elapsed() > GREETING_WAIT_MAX
    }
}

type Connections = Mutex<Table>;

impl NetAcceptor {
    pub fn run(self) {
        let names = Names::new(self.shared.rival_times.silence);
        let table = Arc::new(Mutex::new(Table { next: 0, connections: BTreeMap::new(), names }));
        while !self.shared.is_stopping() {
            let mut fds: Vec<PollFd<'_>> = self
                .listeners
                .iter()
                .map(|listener| PollFd::new(listener, PollFlags::IN))
                .collect();
            fds.push(PollFd::new(&self.stopped, PollFlags::IN));
            if poll(&mut fds, None).is_err() {
                continue;
            }
            let ready: Vec<bool> = fds.iter().map(|fd| !fd.revents().is_empty()).collect();
            for (listener, _) in self.listeners.iter().zip(ready).filter(|(_, is_ready)| *is_ready)
            {
                match listener.accept() {
                    Ok((stream, _)) => self.welcome(stream, &table),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    // Probably there are no file descriptors left. The listener stays readable, so
                    // wait a moment.
                    Err(_) => std::thread::sleep(BACK_OFF),
                }
            }
        }
    }

    fn welcome(&self, stream: TcpStream, table: &Arc<Connections>) {
        vars::mux::NUM_CONNECTIONS_HANDLED.add(1);
        if !table.lock().has_capacity() {
            vars::cluster::NUM_CONN_REJECTED.add(1);
            return;
        }
        let Ok(stream) = accept(&self.shared.streams, stream) else { return };
        let number = {
            let mut table = table.lock();
            table.next += 1;
            let number = table.next;
            table.connections.insert(
                number,
                Entry {
                    stream: Arc::clone(&stream),
                    since: Instant::now(),
                    is_leaving: false,
                    from: None,
                    peer_process: None,
                },
            );
            number
        };
        let connection = Connection {
            shared: Arc::clone(&self.shared),
            service: Arc::clone(&self.service),
            reader: FrameReader::new(Arc::clone(&self.shared.incoming)),
            stream,
            slot: ConnectionSlot { table: Arc::clone(table), number },
        };
        if let Err(error) = self.shared.threads.spawn("net-in", move || connection.run()) {
            // The connection was closed with the closure.
            self.shared
                .problems
                .warn("accept", &format!("cannot start a thread for a connection: {error}"));
            std::thread::sleep(BACK_OFF);
        }
    }
}

/// The thread of one connection.
struct Connection {
    shared: Arc<NetState>,
    service: Arc<dyn Service>,
    reader: FrameReader,
    stream: Arc<Stream>,
    /// Must be the last field: the slot is released when everything else of the connection is
    /// gone.
    slot: ConnectionSlot,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.stream.shutdown();
    }
}

/// The slot of a connection in the table.
struct ConnectionSlot {
    table: Arc<Connections>,
    number: u64,
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        // Close the descriptor with the lock held, so that no new connection gets the slot before.
        let mut table = self.table.lock();
        drop(table.connections.remove(&self.number));
    }
}

impl Connection {
    fn run(mut self) {
        CALLING_ADDRESS.set(self.stream.remote().map(|remote| remote.ip()));
        let remote = calling_address().map_or("?".to_owned(), |remote| remote.to_string());
        let hello = match self.shake_hands() {
            Ok(hello) => hello,
            Err(Some(error)) => return self.shared.problems.warn(&remote, &error.to_string()),
            Err(None) => return,
        };
        if hello.lane == Lane::Probe {
            return;
        }
        let from = hello.node_id.clone();
        self.stream.serves(hello.lane);
        self.limit_connections(&from, hello.lane);
        let ended = match hello.lane {
            Lane::Control => self.messages(&hello, CONTROL_FRAME_BYTES_MAX),
            Lane::Bulk => self.messages(&hello, BULK_FRAME_BYTES_MAX),
            Lane::Calls => self.calls(&hello),
            Lane::Probe => Ok(()),
            Lane::Snapshot | Lane::Fetch => {
                let serve =
                    if hello.lane == Lane::Fetch { fetch_in::serve } else { snapshot_in::serve };
                serve(&self.shared, &*self.service, from.clone(), &self.stream, &mut self.reader)
            }
        };
        // After a cut by this node, a peer that has the new key connects again.
        let is_cut = self.shared.is_stopping() || self.stream.cut_at().is_some();
        if hello.lane == Lane::Control && !is_cut && self.was_last_of(&from) {
            self.service.disconnected(from.clone());
        }
        if let Err(error) = ended
            && !self.shared.is_stopping()
        {
            self.shared.problems.warn(&format!("node {from} at {remote}"), &error.to_string());
        }
    }

    /// Accepts or refuses the connection. The error is `None` if there is nothing to log.
    fn shake_hands(&mut self) -> Result<Hello, Option<ConnectionError>> {
        let deadline = Instant::now() + HANDSHAKE_MAX;
        self.admit(deadline)?;
        let frame = match self.reader.next(&*self.stream, deadline, |_| HELLO_BYTES_MAX) {
            Ok(frame) => frame,
            // Someone has only checked whether the port is open.
            Err(FrameError::Closed) => return Err(None),
            Err(error) => {
                if matches!(error, FrameError::Foreign | FrameError::Encrypted) {
                    vars::mux::NUM_UNREGISTERED_HANDLERS.add(1);
                }
                if matches!(error, FrameError::Encrypted) {
                    // No TLS record begins like a frame. So the caller knows what is wrong.
                    let mut out = Vec::new();
                    frame::put(&mut out, FrameKind::Refusal, None, 0, b"");
                    let _ = self.stream.write_all(&[&out], WRITE_STALL_MAX);
                }
                return Err(Some(closed(error)));
            }
        };
        if frame.kind != FrameKind::Hello {
            return Err(Some(closed("it does not begin with a handshake")));
        }
        let cluster = frame.cluster;
        let port = self.stream.remote().map_or(0, |remote| remote.port().into());
        let is_direct = frame.tag == port;
        let hello = Hello::decode(frame.payload);
        // An empty node may be waiting for this, to learn that it must not found a cluster.
        if let (Ok(hello), None) = (&hello, self.shared.cluster()) {
            self.report_claim(hello, cluster, None);
        }
        // Members connect as soon as this node is in their configuration. That may be before this
        // node has opened its log.
        let own_cluster = match hello.as_ref().is_ok_and(|hello| hello.lane.is_for_members()) {
            true => self.shared.cluster_soon(),
            false => self.shared.cluster(),
        };
        let verdict = hello.map_err(Refusal::from).and_then(|hello| {
            let judged = self.judge(&hello, cluster, own_cluster);
            judged.inspect_err(|_| self.report_claim(&hello, cluster, own_cluster))?;
            Ok(hello)
        });
        let mut out = Vec::new();
        let at = frame::begin(&mut out);
        match verdict {
            Ok(hello) => {
                let node_id = self.shared.own.node_id.clone();
                let fingerprint = self.shared.builds.present(&self.shared.own.fingerprint);
                let incarnation = self.shared.incarnation();
                let run = self.shared.run;
                let features = LEVEL_BITS | features::offered(&self.shared);
                let welcome = Welcome { features, incarnation, run, node_id, fingerprint };
                welcome.encode(&mut out);
                frame::finish(&mut out, at, FrameKind::Welcome, own_cluster, port);
                let Hello { lane, node_id, features, .. } = &hello;
                features::agree(&self.shared, &self.stream, *lane, node_id, *features, is_direct);
                self.stream.write_all(&[&out], WRITE_STALL_MAX).map_err(|_| None)?;
                Ok(hello)
            }
            Err(refusal) => {
                out.extend_from_slice(refusal.to_string().as_bytes());
                frame::finish(&mut out, at, FrameKind::Refusal, own_cluster, 0);
                // If the connection is already closed, nobody needs the text.
                let _ = self.stream.write_all(&[&out], WRITE_STALL_MAX);
                // Do not log that this node is still starting.
                let is_logged =
                    own_cluster.is_some() || matches!(refusal, Refusal::OldRelease { .. });
                Err(is_logged.then(|| ConnectionError::Refused(refusal.into())))
            }
        }
    }

    fn judge(
        &self,
        hello: &Hello,
        theirs: Option<ClusterId>,
        ours: Option<ClusterId>,
    ) -> Result<(), Refusal> {
        hello.judge(theirs, &self.shared.own, ours).map_err(Refusal::Mismatch)?;
        self.shared.builds.judge(&hello.node_id, hello.features, hello.lane.is_for_members())?;
        self.name(hello, theirs.is_some() && theirs == ours)
    }

    /// Lets only those continue who prove that they may talk to this node, if the traffic is
    /// encrypted. The error is `None` if there is nothing to log.
    fn admit(&self, deadline: Instant) -> Result<(), Option<ConnectionError>> {
        match self.stream.admit(deadline) {
            Ok(()) => Ok(()),
            // Someone has only checked whether the port is open.
            Err(Unsecured::Closed) => Err(None),
            Err(Unsecured::Plain) => {
                vars::mux::NUM_UNREGISTERED_HANDLERS.add(1);
                // The text is for the operator of the other node. It says nothing about this one.
                let mut out = Vec::new();
                let text = "it encrypts the traffic between nodes, and this node does not: start this node with -cluster-key and a copy of the \
                            cluster's key file, or with -node-cert and -node-key if the cluster has certificates";
                frame::put(&mut out, FrameKind::Refusal, None, 0, text.as_bytes());
                self.stream.refuse_plain(&out);
                let why = "it does not encrypt the traffic between nodes, and this node does";
                Err(Some(ConnectionError::Refused(why.into())))
            }
            Err(Unsecured::Failed(_)) if self.shared.is_stopping() => Err(None),
            Err(Unsecured::Failed(error)) => Err(Some(ConnectionError::Refused(error.into()))),
        }
    }

    /// Reports a node of another cluster that expects this node as a member of its own cluster.
    /// It may know something that this node does not, also if this one has no cluster yet.
    fn report_claim(&self, hello: &Hello, theirs: Option<ClusterId>, ours: Option<ClusterId>) {
        let is_meant = hello.lane.is_for_members()
            && hello.expected.as_ref() == Some(&self.shared.own.node_id);
        if let Some(theirs) = theirs
            && Some(theirs) != ours
            && is_meant
        {
            let by = hello.node_id.clone();
            let address = hello.address.clone();
            self.service.claimed(Claimant { cluster: theirs, by, address });
        }
    }

    /// Lets the process at the other end speak for its node, unless another process does; see
    /// `names`. Waits a moment for a process that may be gone.
    fn name(&self, hello: &Hello, same_cluster: bool) -> Result<(), Refusal> {
        if hello.lane == Lane::Probe || hello.incarnation == Incarnation(0) || !same_cluster {
            return Ok(());
        }
        let Hello { node_id, incarnation, run, .. } = hello;
        if self.shared.is_clone_of_this_node(same_cluster, node_id, *incarnation, *run) {
            return self.refuse_clone(hello, &self.shared.own.address);
        }
        let name = (hello.node_id.clone(), hello.incarnation);
        let claim = Claim { name, run: hello.run, address: hello.address.clone() };
        if !self.slot.table.lock().names.is_held_by(&claim)
            && let Some(there) = self.responds_elsewhere(hello)
        {
            return self.refuse_clone(hello, &there);
        }
        let until = Instant::now() + self.shared.rival_times.wait;
        loop {
            let Err(rival) = self.slot.table.lock().claim(self.slot.number, &claim) else {
                return Ok(());
            };
            let responses = process_at(&self.shared, &rival.address, &hello.node_id);
            if responses.is_some_and(|(run, _)| run == rival.run) {
                return self.refuse_clone(hello, &rival.address);
            }
            loop {
                match self.slot.table.lock().take_over(self.slot.number, &claim, rival.run) {
                    TakeOver::Done => return Ok(()),
                    TakeOver::Overtaken => break,
                    TakeOver::Wait => {}
                }
                if Instant::now() >= until || self.shared.is_stopping() {
                    // The caller has the rival's own port, so this is a restart, and needs no
                    // alarm. After an outage, the kernel still delivers the rival's last bytes.
                    if responses.is_some_and(|(run, _)| run == hello.run) {
                        let text = format!("the last process of node {node_id} is still connected");
                        return Err(Refusal::Clone(text));
                    }
                    return self.refuse_clone(hello, &rival.address);
                }
                std::thread::sleep(RIVAL_POLL_INTERVAL);
            }
        }
    }

    /// The node comes from another address than the known one. Either it has moved, or this is a
    /// clone, and the original still responds at the known address but has not connected to this
    /// node yet. Returns the known address in the second case.
    fn responds_elsewhere(&self, hello: &Hello) -> Option<String> {
        let known =
            self.shared.peers.read().get(&hello.node_id).map(|peer| peer.address.clone())?;
        if known == hello.address {
            return None;
        }
        let (run, incarnation) = process_at(&self.shared, &known, &hello.node_id)?;
        (incarnation == hello.incarnation && run != hello.run).then_some(known)
    }

    fn refuse_clone(&self, hello: &Hello, there: &str) -> Result<(), Refusal> {
        let text = clone_text(&hello.node_id, &hello.address, there);
        self.shared.problems.error(&hello.node_id.0, &text);
        Err(Refusal::Clone(text))
    }

    /// Whether no other connection of this node carries its small Raft messages.
    fn was_last_of(&self, from: &NodeId) -> bool {
        let whose = Some((from.clone(), Lane::Control));
        let table = self.slot.table.lock();
        !table
            .connections
            .iter()
            .any(|(number, entry)| *number != self.slot.number && entry.from == whose)
    }

    /// Records the node and purpose of this connection. If there are too many of the same kind,
    /// closes the oldest.
    fn limit_connections(&self, from: &NodeId, lane: Lane) {
        let max = match lane {
            Lane::Calls => CALL_CONNECTIONS_MAX,
            // After a cut, the old connection would keep the new one from going on.
            Lane::Snapshot => 1,
            _ => CONNECTIONS_PER_LANE_MAX,
        };
        let whose = Some((from.clone(), lane));
        let mut table = self.slot.table.lock();
        if let Some(entry) = table.connections.get_mut(&self.slot.number) {
            entry.from = whose.clone();
        }
        let same = table.connections.values().filter(|entry| entry.from == whose);
        let surplus = same.clone().count().saturating_sub(max);
        for entry in same.take(surplus) {
            entry.stream.shutdown();
        }
    }

    /// Receives Raft messages. Returns why the connection was closed, if that should be logged.
    fn messages(&mut self, hello: &Hello, bytes_max: usize) -> Result<(), ConnectionError> {
        let Some(cluster) = self.shared.cluster() else { return Ok(()) };
        let address: Arc<str> = hello.address.as_str().into();
        let shared = &*self.shared;
        let stream = &*self.stream;
        let is_chunked = |kind| {
            use FrameKind::{SnapshotChunk, SnapshotChunkZstd, SnapshotOpen};
            hello.lane == Lane::Bulk
                && matches!(kind, SnapshotOpen | SnapshotChunk | SnapshotChunkZstd)
        };
        let max = |header: &Header| match header.kind {
            _ if header.cluster != Some(cluster) => 0,
            FrameKind::Message => bytes_max,
            kind if is_chunked(kind) => BATCH_BYTES_MAX,
            _ => 0,
        };
        let deliver = |envelope: raft::Envelope| {
            if envelope.from != hello.node_id || envelope.to != shared.own.node_id {
                return Err(closed("a message in the name of, or for, another node"));
            }
            self.service.message(envelope, &address);
            Ok(())
        };
        let traffic = shared.traffic.of(&hello.node_id);
        let mut bulk = BulkReceiver::default();
        loop {
            let deadline = Instant::now() + IDLE_IN_MAX;
            let frame = match receive(&mut self.reader, stream, deadline, max, |_| true) {
                Ok(frame) if frame.kind == FrameKind::KeepAlive => {
                    ping(stream);
                    continue;
                }
                Ok(frame) => frame,
                Err(error) => return ended_by(error),
            };
            if frame.cluster != Some(cluster)
                || (frame.kind != FrameKind::Message && !is_chunked(frame.kind))
            {
                return Err(closed("a frame of another kind or cluster on a Raft lane"));
            }
            if hello.lane == Lane::Control {
                traffic.hear(frame.tag, tag_time());
            }
            if frame.kind == FrameKind::Message {
                deliver(raft::wire::decode(frame.payload).map_err(closed)?)?;
            } else {
                let messages = bulk.take(shared, stream, cluster, &frame).map_err(closed)?;
                messages.into_iter().try_for_each(deliver)?;
            }
        }
    }

    /// Receives calls.
    fn calls(&mut self, hello: &Hello) -> Result<(), ConnectionError> {
        let responses = Arc::new(ResponseQueue::new(Arc::clone(&self.stream)));
        let writer = Arc::clone(&responses);
        let owner = Arc::clone(&self.shared);
        let started = self.shared.threads.spawn("call-out", move || writer.run(&owner));
        started.map_err(|error| closed(format!("cannot start a thread: {error}")))?;
        let ended = self.read_calls(hello, &responses);
        responses.close();
        ended
    }

    fn read_calls(
        &mut self,
        hello: &Hello,
        responses: &Arc<ResponseQueue>,
    ) -> Result<(), ConnectionError> {
        let address: Arc<str> = hello.address.as_str().into();
        let shared = Arc::clone(&self.shared);
        // Nodes of other clusters may send only small calls. Members may send the largest entry.
        let is_member =
            |header: &Header| header.cluster.is_some() && header.cluster == shared.cluster();
        let stream = &*self.stream;
        let max = |header: &Header| match header.kind {
            FrameKind::Call | FrameKind::SnapshotChunkZstd if is_member(header) => {
                CALL_FRAME_BYTES_MAX
            }
            FrameKind::Call => STRANGER_CALL_BYTES_MAX,
            _ => 0,
        };
        loop {
            let deadline = Instant::now() + IDLE_IN_MAX;
            let frame = match receive(&mut self.reader, stream, deadline, max, is_member) {
                Ok(frame) if frame.kind == FrameKind::KeepAlive => {
                    ping(stream);
                    continue;
                }
                Ok(frame) => frame,
                // The commit of a migration may take that long.
                Err(FrameError::Idle) if responses.is_awaited() => continue,
                Err(error @ FrameError::Skipped { tag }) => {
                    let _ = responses.expect();
                    AnswerSender::new(Arc::clone(responses), tag)
                        .send(not_ready(&error.to_string()));
                    continue;
                }
                Err(error) => return ended_by(error),
            };
            let Frame { kind, cluster, tag, payload } = frame;
            let call = match kind {
                FrameKind::Call if payload.len() > BUFFER_KEPT_BYTES => {
                    decode_owned_call(self.reader.take_large())
                }
                FrameKind::Call => decode_call(payload),
                FrameKind::SnapshotChunkZstd => {
                    decode_owned_call(packed_call::unpack(payload).map_err(closed)?)
                }
                _ => return Err(closed("a frame of another kind on a lane for calls")),
            };
            let is_too_much = !responses.expect();
            let reply = AnswerSender::new(Arc::clone(responses), tag);
            if is_too_much {
                let text = "too many calls wait for their answers".to_owned();
                reply.send(CallAnswer::Failed(CallFailure { kind: FailureKind::NotReady, text }));
                continue;
            }
            let call = match call {
                Ok(call) => call,
                Err(error) => {
                    let text = format!("the call cannot be decoded: {error}");
                    reply
                        .send(CallAnswer::Failed(CallFailure { kind: FailureKind::Refused, text }));
                    continue;
                }
            };
            // Refuse another build here, where the operators of both nodes see the reason. If the
            // node became a member, it would only find that all its connections are refused.
            if is_joining(&call.call)
                && let Err(refusal) = hello
                    .judge_build(&shared.own)
                    .map_err(Refusal::Mismatch)
                    .and_then(|()| shared.builds.judge(&hello.node_id, hello.features, true))
            {
                let text = refusal.to_string();
                shared.problems.warn(&hello.node_id.0, &format!("connection rejected: {text}"));
                reply.send(CallAnswer::Failed(CallFailure { kind: FailureKind::Refused, text }));
                continue;
            }
            match refuse_non_member(&call.call, cluster, shared.cluster()) {
                Some(failure) => reply.send(CallAnswer::Failed(failure)),
                None => {
                    count_call(&call.call);
                    // The connection may be from before its node knew its incarnation. The
                    // handshake then could not tell a member that moves from its clone.
                    if let Call::Join(join) = &call.call
                        && *join.id == *hello.node_id.0
                        && cluster.is_some()
                        && cluster == shared.cluster()
                    {
                        let named = Hello { incarnation: join.incarnation, ..hello.clone() };
                        if let Err(refusal) = self.name(&named, true) {
                            reply.send(refused(&refusal.to_string()));
                            continue;
                        }
                        self.service.heard_of(hello.node_id.clone(), join.incarnation, &address);
                    }
                    self.service.call(Some(hello.node_id.clone()), call, reply);
                }
            }
        }
    }
}

fn closed(why: impl Into<Cause>) -> ConnectionError {
    ConnectionError::Closed(why.into())
}

/// Only an end that is worth a line in the log is an error.
fn ended_by(error: FrameError) -> Result<(), ConnectionError> {
    match error {
        FrameError::Closed | FrameError::Idle | FrameError::Io(_) => Ok(()),
        error => Err(closed(error)),
    }
}

/// Whether a node with this call wants to share a log with this one.
fn is_joining(call: &Call) -> bool {
    matches!(call, Call::Join(_) | Call::Notify(_) | Call::Promise { .. } | Call::Formed { .. })
}

/// Refuses calls that use the database or the membership if the caller is not a member. The address
/// of a node may have been given to another cluster, and that cluster must not write here. The
/// calls by which nodes form or join a cluster are open to all.
pub fn refuse_non_member(
    call: &Call,
    theirs: Option<ClusterId>,
    ours: Option<ClusterId>,
) -> Option<CallFailure> {
    match call {
        Call::Meta
        | Call::History(_)
        | Call::Extensions
        | Call::Join(_)
        | Call::Notify(_)
        | Call::Promise { .. }
        | Call::Formed { .. } => None,
        // A node that is joining belongs to no cluster yet.
        Call::Readmit(_) if ours.is_none() => None,
        Call::Readmit(_)
        | Call::Remove { .. }
        | Call::ForceRemove { .. }
        | Call::StepDown { .. }
        | Call::Write(_)
        | Call::Stream(_)
        | Call::Activity(_)
        | Call::Read(_)
        | Call::ReadIndex { .. }
        | Call::Hash { .. }
        | Call::Digests { .. }
        | Call::Outvoted { .. }
        | Call::Fate { .. }
        | Call::Remind { .. }
        | Call::SendCopy { .. }
        | Call::ShortOfSpace
        | Call::Turn { .. }
        | Call::HoldWriteLock { .. }
        | Call::StatementLock { .. }
        | Call::Verify { .. } => match (theirs, ours) {
            (Some(theirs), Some(ours)) if theirs == ours => None,
            (_, None) => {
                let text = "this node belongs to no cluster yet".to_owned();
                Some(CallFailure { kind: FailureKind::NotReady, text })
            }
            (_, Some(ours)) => {
                let text = format!(
                    "this node belongs to cluster {ours}, the caller does not: check the addresses"
                );
                Some(CallFailure { kind: FailureKind::Refused, text })
            }
        },
    }
}

fn count_call(call: &Call) {
    match call {
        Call::Meta => vars::cluster::NUM_GET_NODE_API_REQ.add(1),
        Call::Join(_) => vars::cluster::NUM_JOIN_REQ.add(1),
        Call::Notify(_) => vars::cluster::NUM_NOTIFY_REQ.add(1),
        Call::Remove { .. } | Call::ForceRemove { .. } => vars::cluster::NUM_REMOVE_NODE_REQ.add(1),
        Call::StepDown { .. } => vars::cluster::NUM_STEPDOWN_REQ.add(1),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::stream::Streams;

    #[test]
    fn a_full_table_closes_its_oldest_silent_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let socket = TcpStream::connect(listener.local_addr().expect("it is bound"));
        let stream = accept(&Arc::new(Streams::new(None)), socket.expect("it listens"));
        let stream = stream.expect("it is open");
        let (overdue, young) =
            (Instant::now() - 2 * GREETING_WAIT_MAX, Instant::now() + IDLE_IN_MAX);
        // A peer, one that still has time for its handshake, and silent ones.
        let entry = |number| Entry {
            stream: Arc::clone(&stream),
            since: if number == 1 { young } else { overdue },
            is_leaving: false,
            from: (number == 0).then(|| (NodeId("a".into()), Lane::Control)),
            peer_process: None,
        };
        let mut table =
            Table { next: 0, connections: BTreeMap::new(), names: Names::new(Duration::ZERO) };
        for number in 0..CONNECTIONS_MAX as u64 {
            assert!(table.has_capacity());
            table.connections.insert(number, entry(number));
        }
        let leaving = table.connections.iter().filter(|(_, entry)| entry.is_leaving);
        assert!(leaving.map(|(number, _)| *number).eq(2..2 + CONNECTIONS_SPARE as u64));
        assert!(!table.has_capacity(), "they count until their threads have ended");
    }
}
