//! The links between hosts. As with TCP, a connection delivers in order, and a call that gets no
//! response may have arrived or not.

use super::process::Post;
use super::world::World;
use super::{secs, us};
use crate::node::peers::raft_peers::PeerNetwork;
use ferrolite_transport::net::call::{Call, CallAnswer, CallWithCredentials};
use ferrolite_transport::net::{
    AnswerSender, CallError, Calls, Continuation, LinkFigures, Service,
};
use raft::{Contact, Envelope, Message, NodeId, wire};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

/// What would wait longer for a narrow link is dropped, as by a full queue.
const QUEUE_TIME_MAX: Duration = secs(3);
const HEADER_BYTES: usize = 64;

thread_local! {
    /// Messages arrive whole here, so a script raises this for the parts of a large one.
    pub static RECEIPTS: Cell<u64> = const { Cell::new(0) };
}

/// Each has connections of its own, so they overtake each other.
#[derive(Clone, Copy)]
pub enum Lane {
    Control,
    Bulk,
    Calls,
    Snapshot,
}

/// One direction between two hosts.
pub struct Link {
    pub is_up: bool,
    pub latency: Duration,
    /// `None`: it is wide.
    pub bytes_per_second: Option<u32>,
    /// A larger Append blocks its connection, as on a link with a wrong MTU.
    pub append_bytes_max: Option<usize>,
    /// The connection for entries carries nothing until it is replaced.
    pub is_blocked: bool,
    /// Rises when the connections break, with all that is under way.
    epoch: u64,
    /// For each lane: when its last message has left, and when it arrives.
    lanes: [(Duration, Duration); 4],
}

impl Link {
    pub const LATENCY: Duration = us(300);
}

#[derive(Default)]
pub struct Network(BTreeMap<(usize, usize), Link>);

impl Network {
    pub fn link(&mut self, from: usize, to: usize) -> &mut Link {
        self.0.entry((from, to)).or_insert(Link {
            is_up: true,
            latency: Link::LATENCY,
            bytes_per_second: None,
            append_bytes_max: None,
            is_blocked: false,
            epoch: 0,
            lanes: Default::default(),
        })
    }

    /// Makes all links whole, near and wide.
    pub fn heal(&mut self) {
        for link in self.0.values_mut() {
            (link.is_up, link.latency, link.bytes_per_second) = (true, Link::LATENCY, None);
        }
    }
}

/// A call that waits for its response.
pub struct Pending {
    to: Option<usize>,
    done: Continuation,
}

/// The network as one process sees it.
#[derive(Clone)]
pub struct Transport {
    pub from: usize,
    pub post: Post,
}

impl PeerNetwork for Transport {
    fn set_contacts(&self, contacts: &[Contact]) {
        let (from, contacts) = (self.from, contacts.to_vec());
        self.post.send(move |world| world.process(from).contacts = contacts);
    }

    fn send(&self, envelope: Envelope) {
        let from = self.from;
        self.post.send(move |world| world.send_message(from, &envelope));
    }

    fn reconnect(&self, peer: &NodeId) {
        let from = self.from;
        let peer = peer.clone();
        self.post.send(move |world| {
            let to = world.hosts.iter().position(|host| host.id == peer).unwrap();
            world.network.link(from, to).is_blocked = false;
        });
    }

    fn figures(&self, _: &NodeId) -> LinkFigures {
        LinkFigures { receipts: RECEIPTS.get(), ..LinkFigures::default() }
    }

    fn send_copy(&self, peer: NodeId, address: String) -> io::Result<()> {
        let from = self.from;
        self.post.send(move |world| world.send_snapshot(from, peer, &address));
        Ok(())
    }
}

impl Calls for Transport {
    fn call(
        &self,
        address: &str,
        call: CallWithCredentials,
        timeout: Duration,
        done: Continuation,
    ) {
        let (from, address) = (self.from, address.to_owned());
        self.post.send(move |world| world.call(from, &address, call, timeout, done));
    }
}

impl World {
    pub fn host_at(&self, address: &str) -> Option<usize> {
        self.hosts.iter().position(|host| host.address == address)
    }

    /// Cuts the links between these hosts and all others, in both directions.
    pub fn isolate(&mut self, side: &[usize]) {
        self.note(format!("{side:?} are cut off"));
        for (&one, other) in side
            .iter()
            .flat_map(|one| (0..self.hosts.len()).map(move |it| (one, it)))
            .collect::<Vec<_>>()
        {
            if !side.contains(&other) {
                self.network.link(one, other).is_up = false;
                self.network.link(other, one).is_up = false;
            }
        }
    }

    /// The same, as a firewall does it that resets the connections. The others notice at once.
    pub fn isolate_with_resets(&mut self, side: &[usize]) {
        self.isolate(side);
        for other in (0..self.hosts.len()).filter(|other| !side.contains(other)) {
            side.iter().for_each(|one| self.break_connections(*one, other));
        }
    }

    /// Runs `arrive` in the process on `to`, unless the bytes are lost. Returns how long they take.
    pub fn transmit(
        &mut self,
        (from, to): (usize, usize),
        lane: Lane,
        bytes: usize,
        arrive: impl FnOnce(&mut World) + 'static,
    ) -> Duration {
        let (now, link) = (self.now, self.network.link(from, to));
        let (left, arrives) = &mut link.lanes[lane as usize];
        if !link.is_up || *left > now + QUEUE_TIME_MAX {
            return Duration::ZERO;
        }
        let size = (bytes + HEADER_BYTES) as u64;
        let width =
            link.bytes_per_second.map_or(us(0), |rate| us(size * 1_000_000 / u64::from(rate)));
        *left = now.max(*left) + width;
        *arrives = (*left + self.rng.time(link.latency, link.latency * 3 / 2)).max(*arrives);
        let (delay, epoch) = (*arrives - now, link.epoch);
        self.on(to, delay, move |world| {
            if world.network.link(from, to).epoch == epoch {
                arrive(world);
            }
        });
        delay
    }

    fn send_message(&mut self, from: usize, envelope: &Envelope) {
        let contact = self.process(from).contacts.iter().find(|it| it.id == envelope.to).cloned();
        let Some(to) = contact.and_then(|contact| self.host_at(&contact.address)) else { return };
        let is_bulk = matches!(envelope.message, Message::Append { .. });
        let (mut bytes, address) = (Vec::new(), self.hosts[from].address.as_str().into());
        wire::encode(envelope, &mut bytes);
        let link = self.network.link(from, to);
        link.is_blocked |= is_bulk && link.append_bytes_max.is_some_and(|max| bytes.len() > max);
        if is_bulk && link.is_blocked {
            return;
        }
        let lane = if is_bulk { Lane::Bulk } else { Lane::Control };
        let cluster = self.cluster_of(from);
        self.transmit((from, to), lane, bytes.len(), move |world| {
            if world.accepts_peer(to, from, cluster) {
                world.process(to).inbound.message(wire::decode(&bytes).unwrap(), &address);
            }
        });
    }

    pub fn call(
        &mut self,
        from: usize,
        address: &str,
        call: CallWithCredentials,
        timeout: Duration,
        done: Continuation,
    ) {
        let (id, to) = (self.serial(), self.host_at(address));
        self.process(from).calls.insert(id, Pending { to, done });
        let late = Err(CallError::Unknown("timeout waiting for node to respond".to_owned()));
        self.on(from, timeout, move |world| world.end_call(from, id, late));
        let Some(to) = to.filter(|to| self.hosts[*to].has_power) else { return };
        if self.pid(to).is_none() && self.network.link(from, to).is_up {
            let refused = Err(CallError::NotSent("connection refused".to_owned()));
            return self
                .on(from, 2 * Link::LATENCY, move |world| world.end_call(from, id, refused));
        }
        let bytes = if let Call::Write(write) = &call.call { write.payload.len() } else { 0 };
        let (caller, cluster) = (self.hosts[from].id.clone(), self.cluster_of(from));
        self.transmit((from, to), Lane::Calls, bytes, move |world| {
            let post = world.process(to).post.clone();
            let reply = AnswerSender::to_function(move |response| {
                post.send(move |world| {
                    let arrive = move |world: &mut World| world.end_call(from, id, Ok(response));
                    world.transmit((to, from), Lane::Calls, 0, arrive);
                });
            });
            match world.screen_call((from, to), cluster, &call.call) {
                Some(refusal) => reply.send(refusal),
                None => world.process(to).inbound.call(Some(caller), call, reply),
            }
        });
    }

    fn end_call(&mut self, at: usize, id: u64, response: Result<CallAnswer, CallError>) {
        if let Some(Pending { done, .. }) = self.process(at).calls.remove(&id) {
            done(response);
        }
    }

    /// The other hosts hear that the connections to this one have ended, after what it has sent.
    pub fn close_connections(&mut self, at: usize) {
        for other in (0..self.hosts.len()).filter(|other| *other != at) {
            let before = self.serial();
            self.transmit((at, other), Lane::Calls, 0, move |world| world.lose(other, at, before));
        }
    }

    /// Breaks the connections between two hosts. What is under way is lost, and both notice.
    pub fn break_connections(&mut self, one: usize, other: usize) {
        self.note(format!("the connections between n{one} and n{other} break"));
        for (at, peer) in [(one, other), (other, one)] {
            self.network.link(at, peer).epoch += 1;
            let before = self.serial();
            self.on(at, Link::LATENCY, move |world| world.lose(at, peer, before));
        }
    }

    /// Ends the calls to `peer` that began before the serial number `before`.
    fn lose(&mut self, at: usize, peer: usize, before: u64) {
        let calls = self.process(at).calls.range(..before);
        let lost: Vec<_> = calls.filter(|(_, it)| it.to == Some(peer)).map(|(id, _)| *id).collect();
        for id in lost {
            self.end_call(at, id, Err(CallError::Unknown("connection lost".to_owned())));
        }
        let peer = self.hosts[peer].id.clone();
        self.process(at).inbound.disconnected(peer);
    }
}
