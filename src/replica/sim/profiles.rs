//! Stands in for the handshakes in which nodes tell their build, priority and fitness.

use super::network::Transport;
use super::secs;
use super::world::World;
use crate::node::NodeHandle;
use crate::node::leadership::Leadership;
use crate::node::leadership::candidates::{Profiles, priority};
use crate::node::repair::verify::Peers;
use crate::node::upgrade::{Roster, RosterEntry};
use ferrolite_transport::net::call::CallWithCredentials;
use ferrolite_transport::net::{Calls, Continuation, Profile};
use parking_lot::Mutex;
use raft::{Member, NodeId};
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// What the nodes have told at their last start.
#[derive(Default)]
pub struct Handshakes {
    nodes: BTreeMap<NodeId, (Profile, Weak<Leadership>)>,
    /// How often any node was asked for its profile.
    pub count: usize,
}

struct View {
    own: NodeId,
    handshakes: Arc<Mutex<Handshakes>>,
}

impl Profiles for View {
    fn own(&self) -> Option<Profile> {
        self.known(&self.own)
    }

    fn known(&self, id: &NodeId) -> Option<Profile> {
        self.handshakes.lock().nodes.get(id).map(|(profile, _)| profile.clone())
    }

    fn ask(&self, member: &Member, _: std::time::Duration) -> Option<Profile> {
        let mut handshakes = self.handshakes.lock();
        handshakes.count += 1;
        let (profile, leadership) = handshakes.nodes.get(&member.id)?.clone();
        let fitness = leadership.upgrade()?.fitness();
        Some(Profile { fitness: profile.fitness.clone().or(Some(fitness)), ..profile })
    }
}

/// The other members, as the divergence checks reach them.
pub struct Members {
    pub transport: Transport,
    pub handshakes: Arc<Mutex<Handshakes>>,
}

impl Calls for Members {
    fn call(
        &self,
        address: &str,
        call: CallWithCredentials,
        timeout: std::time::Duration,
        done: Continuation,
    ) {
        self.transport.call(address, call, timeout, done);
    }
}

impl Peers for Members {
    /// It is empty unless a script names the engines.
    fn roster(&self, node: &NodeHandle, own_id: &str) -> Roster {
        let handshakes = self.handshakes.lock();
        let entry = |member: Member| {
            let (profile, _) = handshakes.nodes.get(&member.id)?;
            let profile = Some(profile).filter(|it| !it.engine.is_empty())?.clone();
            Some(RosterEntry { is_own: *member.id.0 == *own_id, member, profile: Some(profile) })
        };
        let entries = node.members().into_iter().filter_map(entry).collect();
        Roster { entries, in_force: node.settings() }
    }
}

impl World {
    /// Publishes the profile of an open node, and returns its view of the others.
    pub fn introduce(&self, at: usize) -> Box<dyn Profiles> {
        let host = &self.hosts[at];
        let leadership = Arc::downgrade(&self.node(at).unwrap().shared().leadership);
        self.handshakes.lock().nodes.insert(host.id.clone(), (host.profile.clone(), leadership));
        Box::new(View { own: host.id.clone(), handshakes: Arc::clone(&self.handshakes) })
    }

    /// Waits until a voter of the highest priority leads, and checks that it stays the leader.
    #[track_caller]
    pub fn settle_leadership(&mut self) {
        let priorities: Vec<_> = self.hosts.iter().map(|host| priority(&host.profile)).collect();
        let best = priorities[..self.setup.voters].iter().max();
        let deadline = self.now + secs(3700);
        while self.leader().map(|at| &priorities[at]) != best {
            assert!(self.step(deadline), "progress: no best voter of {priorities:?} leads");
        }
        self.assert_leader_stays(secs(35));
    }

    #[track_caller]
    pub fn assert_leader_stays(&mut self, time: std::time::Duration) {
        let leader = self.await_leader();
        let term = self.node(leader).unwrap().term();
        self.run_for(time);
        assert_eq!((self.leader(), self.node(leader).unwrap().term()), (Some(leader), term));
    }
}
