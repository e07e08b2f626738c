//! The interface of the transport: starting it, telling it this node's cluster and peers, sending,
//! and stopping it.

use super::builds::{Builds, Profile};
use super::call::{CallAnswer, CallWithCredentials};
use super::codec::encode_fetch;
use super::fetch_out::{self, Fetched};
use super::handshake::Lane;
use super::incoming::NetAcceptor;
use super::limits::STOP_MAX;
use super::links::{self, Continuation};
use super::outgoing::{DialError, connect};
use super::peer::PeerLanes;
use super::renewal;
use super::service::{CallError, NetError, NetIdentity, NetOptions, PeerLink, Service};
use super::shared::NetState;
use super::snapshot_out::{self, SnapshotSender};
use super::traffic::LinkFigures;
use ferrolite_base::auth::Callers;
use ferrolite_base::sys::oneshot;
use ferrolite_base::tls::NodeTls;
use raft::{Envelope, NodeId};
use std::collections::HashMap;
use std::io::{self, PipeWriter};
use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The running transport. Dropping it stops it.
pub struct Net {
    handle: NetHandle,
    /// When this is dropped, the accept thread wakes up and ends.
    alive: Option<PipeWriter>,
}

/// Access to the running transport. It is cheap to clone.
#[derive(Clone)]
pub struct NetHandle {
    shared: Arc<NetState>,
}

impl Net {
    /// Accepts connections from `listeners` and passes what arrives to `service`.
    ///
    /// # Errors
    /// There are no more threads or file descriptors, or an option is not valid.
    pub fn start(
        listeners: Vec<TcpListener>,
        options: NetOptions,
        service: Arc<dyn Service>,
    ) -> io::Result<Net> {
        Net::start_with(listeners, NetState::new(options)?, service)
    }

    pub(super) fn start_with(
        listeners: Vec<TcpListener>,
        state: NetState,
        service: Arc<dyn Service>,
    ) -> io::Result<Net> {
        let shared = Arc::new(state);
        let (stopped, alive) = io::pipe()?;
        let net = Net { handle: NetHandle { shared: Arc::clone(&shared) }, alive: Some(alive) };
        for listener in &listeners {
            listener.set_nonblocking(true)?;
        }
        renewal::follow(&shared);
        let owner = Arc::clone(&shared);
        shared.threads.spawn("net-clock", move || owner.clock.run(&owner))?;
        let acceptor = NetAcceptor { shared: Arc::clone(&shared), service, listeners, stopped };
        shared.threads.spawn("net-accept", move || acceptor.run())?;
        Ok(net)
    }

    pub fn handle(&self) -> NetHandle {
        self.handle.clone()
    }

    /// Ends all connections and threads. Running calls end; their outcome may be unknown. Takes at
    /// most `STOP_MAX`. Threads that still wait for something outside (a service, a name server)
    /// are left running. Returns their number.
    pub fn stop(mut self) -> usize {
        self.end()
    }

    fn end(&mut self) -> usize {
        if self.alive.take().is_none() {
            return 0;
        }
        let shared = &self.handle.shared;
        let deadline = Instant::now() + STOP_MAX;
        shared.set_stopping();
        shared.links.close();
        for (_, peer) in shared.peers.write().drain() {
            peer.retire();
        }
        shared.streams.close();
        shared.clock.close();
        let left = shared.threads.wait(deadline);
        if left > 0 {
            log::warn!(target: "mux", "{left} threads of connections did not end in time");
        }
        left
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        self.end();
    }
}

impl NetHandle {
    /// Sets this node's cluster. Raft messages and snapshots work only after this.
    pub fn identify(&self, identity: NetIdentity) {
        *self.shared.identity.write() = Some(identity);
    }

    /// Sets the nodes to which Raft messages may go, with their addresses. This node itself is
    /// ignored. Never waits for a socket.
    pub fn set_peers(&self, peers: &[(NodeId, String)]) {
        let shared = &self.shared;
        let mut present = shared.peers.write();
        if shared.is_stopping() {
            return;
        }
        let mut before = std::mem::take(&mut *present);
        let mut now = HashMap::with_capacity(peers.len());
        for (id, address) in peers {
            if *id == shared.own.node_id || now.contains_key(id) {
                continue;
            }
            if let Some(peer) = before.remove(id) {
                if peer.address == *address {
                    now.insert(id.clone(), peer);
                    continue;
                }
                peer.retire();
            }
            match PeerLanes::start(shared, id.clone(), address.clone()) {
                Ok(peer) => drop(now.insert(id.clone(), Arc::new(peer))),
                Err(error) => shared
                    .problems
                    .warn(&id.0, &format!("cannot start a thread for this peer: {error}")),
            }
        }
        for peer in before.values() {
            peer.retire();
        }
        *present = now;
    }

    /// Sends a Raft message to the peer in its envelope. Never blocks. The message is dropped
    /// before `identify` was called, if the node is not a peer, or if the peer's queue is full.
    pub fn send(&self, envelope: Envelope) {
        if let Some(peer) = self.shared.peers.read().get(&envelope.to) {
            peer.send(&self.shared, envelope);
        }
    }

    /// Calls the node at `address` (host:port). `done` runs exactly once, when `timeout` is over at
    /// the latest. It may run on any thread, also on this one before `call` returns, and it must
    /// not block.
    ///
    /// Slow links get more time. The timeout of a large call starts again while its bytes keep
    /// arriving, and calls that no client waits for get at least a few round trips.
    pub fn call(
        &self,
        address: &str,
        call: impl Into<CallWithCredentials>,
        timeout: Duration,
        done: Continuation,
    ) {
        links::call(&self.shared, address, call.into(), timeout, done);
    }

    /// As `call`, but waits for the response.
    ///
    /// # Errors
    /// There is no response.
    pub fn call_wait(
        &self,
        address: &str,
        call: impl Into<CallWithCredentials>,
        timeout: Duration,
    ) -> Result<CallAnswer, CallError> {
        let (done, outcome_rx) = oneshot::channel();
        self.call(address, call, timeout, done);
        outcome_rx
            .recv()
            .unwrap_or_else(|_| Err(CallError::Unknown("the call was cancelled".to_owned())))
    }

    /// Starts to send a snapshot to the node `peer_id` at `address`. Waits until that node says
    /// from which byte on it needs it. `data_bytes`: how much of it is not zeros; 0: not known.
    ///
    /// # Errors
    /// The node cannot be reached, or refuses the snapshot.
    pub fn open_snapshot(
        &self,
        peer_id: &NodeId,
        address: &str,
        header: &[u8],
        data_bytes: u64,
    ) -> Result<SnapshotSender, NetError> {
        snapshot_out::open(&self.shared, peer_id, address, header, data_bytes)
    }

    /// Requests the large stream `wanted` from the node at `address`, for the users `callers`.
    /// Waits until it starts.
    ///
    /// # Errors
    /// The node cannot be reached, or refuses the request.
    pub fn fetch(
        &self,
        address: &str,
        callers: &Callers,
        wanted: &[u8],
        timeout: Duration,
    ) -> Result<Fetched, NetError> {
        let request =
            encode_fetch(callers, wanted).map_err(|error| NetError::Failed(error.to_string()))?;
        fetch_out::open(&self.shared, address, &request, timeout)
    }

    pub fn builds(&self) -> &Builds {
        &self.shared.builds
    }

    /// Connects to a member only to hear its profile.
    pub fn ask_profile(&self, id: &NodeId, address: &str, timeout: Duration) -> Option<Profile> {
        let shared = &*self.shared;
        let deadline = Instant::now() + timeout;
        let found =
            connect(shared, address, Lane::Probe, Some(id), deadline, &|| shared.is_stopping())
                .ok()?;
        shared.builds.of(id).filter(|profile| profile.run == found.run)
    }

    /// Whether something answers at `address`, but does not let this node in, as with another key.
    pub fn is_refused_at(&self, address: &str, timeout: Duration) -> bool {
        let shared = &*self.shared;
        let deadline = Instant::now() + timeout;
        let found = connect(shared, address, Lane::Probe, None, deadline, &|| shared.is_stopping());
        matches!(found, Err(DialError::Refused(_)))
    }

    /// The outgoing connections of this node.
    pub fn status(&self) -> Vec<PeerLink> {
        let mut peers: Vec<Arc<PeerLanes>> = self.shared.peers.read().values().cloned().collect();
        peers.sort_by(|a, b| a.id.cmp(&b.id));
        let mut status: Vec<PeerLink> = peers.iter().flat_map(|peer| peer.status()).collect();
        let mut calls = self.shared.links.status();
        calls.sort_by(|a, b| a.address.cmp(&b.address));
        status.append(&mut calls);
        status
    }

    /// Ends the connection for entries to a peer, so that the next ones take a new connection.
    pub fn reconnect(&self, peer: &NodeId) {
        if let Some(peer) = self.shared.peers.read().get(peer) {
            peer.reconnect_bulk();
        }
    }

    /// The figures of the link to a peer; `None`: it is none.
    pub fn figures(&self, peer: &NodeId) -> Option<LinkFigures> {
        let figures = self.shared.peers.read().get(peer)?.figures();
        Some(LinkFigures { write_bytes_max: self.shared.builds.write_bytes_max(peer), ..figures })
    }

    /// `-metered-link`. Call it before `identify`.
    pub fn set_metered(&self, is_metered: bool) {
        self.shared.traffic.set_metered(is_metered);
    }

    /// A client reads with this `freshness`, and heartbeats should be frequent enough for it.
    pub fn note_freshness(&self, freshness: Duration) {
        self.shared.traffic.note_freshness(freshness);
    }

    /// The pause between heartbeats that this node asks for while it is a read replica.
    pub fn heartbeat_pause(&self) -> Duration {
        self.shared.traffic.pause()
    }

    pub fn alarms(&self) -> &ferrolite_base::telemetry::alarms::AlarmRegistry {
        &self.shared.problems.alarms
    }

    /// What encrypts the traffic; `None` if nothing does.
    pub fn tls(&self) -> Option<&NodeTls> {
        self.shared.options.tls.as_deref()
    }

    /// The number of open connections, incoming and outgoing.
    pub fn connections(&self) -> usize {
        self.shared.streams.count()
    }
}

/// Calls to other nodes: the transport, or the simulator's network.
pub trait Calls: Send + Sync {
    /// See [`NetHandle::call`].
    fn call(&self, address: &str, call: CallWithCredentials, timeout: Duration, done: Continuation);
}

impl Calls for NetHandle {
    fn call(
        &self,
        address: &str,
        call: CallWithCredentials,
        timeout: Duration,
        done: Continuation,
    ) {
        NetHandle::call(self, address, call, timeout, done);
    }
}
