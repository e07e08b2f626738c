//! Runs the state machines of `cluster` in a process: it finds its cluster, opens its store, and
//! responds to calls about the membership. Also what an operator does to the membership.

use super::client::Reply;
use super::network::Transport;
use super::process::Post;
use super::secs;
use super::world::World;
use crate::cluster::open::{Files, Opened, is_unused, settle};
use crate::cluster::recovery::peers_json;
use crate::cluster::runtime::tasks::Tasks;
use crate::cluster::{Ask, Asked, ClusterSettings, NodeControl, Watched};
use crate::coordinator::Membership;
use crate::node::startup::open::DATABASE_FILE;
use crate::node::startup::retire::FILES_OF_HISTORY;
use crate::node::{NodeOptions, OpenError, Origin, Store};
use ferrolite_base::config::Config;
use ferrolite_base::sys::clock;
use ferrolite_sqlite::HAS_SYNCED;
use ferrolite_transport::net::call::{Call, CallAnswer};
use ferrolite_transport::net::{CallError, Calls, Claimant, Service, refuse_non_member};
use raft::disk::{Disk, SimDisk};
use raft::{ClusterId, Suffrage};
use serde_json::json;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub const PEERS_FILE: &str = "raft/peers.json";

impl Ask for Transport {
    fn ask(&self, _: &str, _: Call, _: Duration) -> Result<CallAnswer, CallError> {
        unreachable!("machines do not wait")
    }

    fn ask_then(&self, address: &str, call: Call, timeout: Duration, done: Asked) {
        self.call(address, call.into(), timeout, done);
    }
}

impl Membership for Transport {
    fn answer(&self, call: Call, done: Box<dyn FnOnce(CallAnswer) + Send>) {
        let at = self.from;
        self.post
            .send(move |world| world.process(at).cluster.handle_call(clock::now(), call, done));
    }

    fn claimed(&self, claim: Claimant) {
        let at = self.from;
        self.post.send(move |world| {
            world
                .process(at)
                .cluster
                .spawn(clock::now(), |cx, jobs| jobs.claims.on_claim(cx, claim));
        });
    }
}

/// A log on a simulated disk, and a database in a real directory.
struct HostFiles {
    log: SimDisk,
    options: NodeOptions,
}

impl HostFiles {
    fn exist(&self) -> bool {
        self.options.data_dir.join(DATABASE_FILE).exists()
            || self.log.list().unwrap().iter().any(|name| name.ends_with(".wal"))
    }
}

impl Files for HostFiles {
    fn open(&self, origin: Origin) -> Result<Store, OpenError> {
        Store::open_on(Arc::new(self.log.clone()), self.options.clone(), origin)
    }

    /// Nobody will inspect them, so they are deleted.
    fn retire(&self, name: &str) -> io::Result<PathBuf> {
        for name in FILES_OF_HISTORY {
            let _ = std::fs::remove_file(self.options.data_dir.join(name));
        }
        self.log.list()?.iter().try_for_each(|name| self.log.unlink(name))?;
        HAS_SYNCED.set(true);
        let aside = self.options.data_dir.join(format!("{name}-1"));
        std::fs::create_dir_all(&aside)?;
        self.log.sync_dir().map(|()| aside)
    }
}

impl World {
    /// `-join` with the addresses of all voters.
    pub fn join_flag(&self) -> String {
        let voters = &self.hosts[..self.setup.voters];
        let addresses: Vec<&str> = voters.iter().map(|host| host.address.as_str()).collect();
        format!("-join={}", addresses.join(","))
    }

    /// The machines of a process that starts now, with the flags of its host.
    pub fn cluster_tasks(&self, at: usize, transport: Transport, seed: u64) -> Tasks {
        let host = &self.hosts[at];
        let mut words = vec!["-node-id", &host.id.0, "-raft-addr", &host.address];
        words.extend(host.flags.iter().map(String::as_str).chain(host.dir.to_str()));
        let mut settings = ClusterSettings::from_config(&Config::from_words(&words).unwrap());
        settings.silent_after = settings.silent_after.max(self.setup.timing.heartbeat_timeout);
        let post = transport.post.clone();
        let tasks = Tasks::new(settings, Arc::new(transport), seed, clock::now());
        tasks.state.when_claimed(move || end(&post, at, move |world| world.restart(at)));
        tasks
    }

    /// Does what `server::opening` does.
    pub fn open(&mut self, at: usize) {
        let files = HostFiles { log: self.hosts[at].log.clone(), options: self.node_options(at) };
        let (exists, by_hand) = (files.exist(), peers_json::find(&self.hosts[at].dir).unwrap());
        let process = self.process(at);
        let opener = process.cluster.jobs.opener(Box::new(files), Arc::clone(&process.coordinator));
        let post = process.post.clone();
        process.cluster.spawn(clock::now(), |cx, _| {
            opener.run(cx, exists, by_hand).map(cx, move |_, opened| {
                post.send(move |world| world.on_opened(at, exists, opened));
            })
        });
    }

    fn on_opened(&mut self, at: usize, exists: bool, opened: Opened) {
        let (mut store, mut formation) = match opened {
            Ok(opened) => opened,
            Err(why) => {
                return end(&self.process(at).post, at, move |world| {
                    world.exit(at, why.to_string())
                });
            }
        };
        let host = &mut self.hosts[at];
        let (recovered, incarnation) =
            settle(&host.dir, &host.id, &mut store, &mut formation, exists).unwrap();
        host.incarnation = incarnation;
        self.note(format!("n{at} is open: {:?}", formation.origin));
        let write_lock = self.setup.write_lock;
        let was_unused = is_unused(&mut store, &formation).unwrap();
        let handshakes = Arc::clone(&self.handshakes);
        let checked_id = self.setup.verifies.then(|| self.hosts[at].id.to_string());
        let process = self.process(at);
        process.start_node(at, store, recovered, incarnation, write_lock);
        if let Some(id) = checked_id {
            process.start_checker(at, id, handshakes);
        }
        let profiles = self.introduce(at);
        let process = self.process(at);
        let watched = Watched { node: process.node.clone(), profiles, was_unused };
        process.cluster.state.watch_histories(watched);
        process.cluster.attach(clock::now(), Arc::new(process.node.clone()), &formation);
    }

    /// A node that has found no cluster is started again, as by its service manager.
    fn exit(&mut self, at: usize, why: String) {
        self.kill(at);
        match why.starts_with("clustering failure") {
            true => self.after(secs(1), move |world| world.start(at)),
            false => assert!(self.hosts[at].may_fail, "n{at} does not start: {why}"),
        }
        self.note(format!("n{at} exits: {why}"));
        self.hosts[at].failure = Some(why);
    }

    pub fn cluster_of(&self, at: usize) -> Option<ClusterId> {
        self.node(at).map(NodeControl::cluster)
    }

    /// The handshake of a connection between members. A node of another cluster makes a claim.
    pub fn accepts_peer(&mut self, at: usize, from: usize, cluster: Option<ClusterId>) -> bool {
        let Some((ours, theirs)) = self.cluster_of(at).zip(cluster) else { return false };
        if ours != theirs {
            let (by, address) = (self.hosts[from].id.clone(), self.hosts[from].address.clone());
            self.process(at).inbound.claimed(Claimant { cluster: theirs, by, address });
        }
        ours == theirs
    }

    /// What `net::incoming` does before it passes a call on. Returns the refusal.
    pub fn screen_call(
        &mut self,
        (from, at): (usize, usize),
        cluster: Option<ClusterId>,
        call: &Call,
    ) -> Option<CallAnswer> {
        let ours = self.cluster_of(at);
        if let Call::Join(request) = call
            && cluster.is_some()
            && cluster == ours
        {
            let (id, address) = (self.hosts[from].id.clone(), request.address.as_str().into());
            self.process(at).inbound.heard_of(id, request.incarnation, &address);
        }
        refuse_non_member(call, cluster, ours).map(CallAnswer::Failed)
    }

    /// Whether the leader has committed a membership with each host as what it is meant to be.
    pub fn is_complete(&self) -> bool {
        let Some(leader) = self.leader().and_then(|at| self.node(at)) else { return false };
        let membership = leader.configuration();
        let is_member = |at: usize| {
            self.hosts[at].is_settled() && membership.members.contains(&self.member(at))
        };
        membership.committed && (0..self.hosts.len()).all(is_member)
    }

    #[track_caller]
    pub fn await_complete(&mut self) {
        self.until("all hosts to be members", |world| world.is_complete().then_some(()));
    }

    // ---- what an operator does

    pub fn restart(&mut self, at: usize) {
        self.stop(at);
        self.start(at);
    }

    /// `DELETE /remove` for the host `gone`, as it arrives at the leader.
    pub fn remove(&mut self, leader: usize, gone: usize) -> Reply<CallAnswer> {
        let call = Call::Remove { id: self.hosts[gone].id.to_string() };
        self.request(leader, |process, done| process.cluster.handle_call(clock::now(), call, done))
    }

    /// What `-raft-cluster-remove-shutdown` does before a stop.
    pub fn leave(&mut self, at: usize) -> Reply<Result<(), String>> {
        self.request(at, |process, done| {
            process.cluster.spawn(clock::now(), |cx, jobs| {
                jobs.leave(cx).map(cx, |_, left| done(left.map_err(|it| it.to_string())))
            });
        })
    }

    /// Gives a host that does not run a `peers.json` with these hosts.
    pub fn put_peers_file(&mut self, at: usize, peers: &[usize]) {
        let peer = |at: &usize| {
            let member = self.member(*at);
            let non_voter = member.suffrage == Suffrage::NonVoter;
            json!({"id": &*member.id.0, "address": &*member.address, "non_voter": non_voter})
        };
        let text = json!(peers.iter().map(peer).collect::<Vec<_>>()).to_string();
        self.hosts[at].files.0.insert(PEERS_FILE.into(), text.into_bytes());
    }

    /// Kills all nodes, empties the hosts in `lost`, and gives each host a `peers.json` with all.
    pub fn lose_volumes(&mut self, lost: &[usize]) {
        let all: Vec<usize> = (0..self.hosts.len()).collect();
        for &at in &all {
            if lost.contains(&at) {
                self.lose_disk(at)
            } else {
                self.kill(at)
            }
            self.put_peers_file(at, &all);
        }
    }
}

/// Has a process end in an event of its own.
fn end(post: &Post, at: usize, job: impl FnOnce(&mut World) + Send + 'static) {
    post.send(move |world| world.on(at, Duration::ZERO, job));
}
