//! The event queue. Everything that happens is a job at a time, and one job runs at a time.

use super::files::Root;
use super::host::Host;
use super::network::Network;
use super::profiles::Handshakes;
use super::{ms, secs, us};
use crate::node::NodeHandle;
use crate::node::startup::open::DATABASE_FILE;
use crate::rng::Rng;
use ferrolite_base::command::{Action, FeatureLevel, Settings, StepResult};
use ferrolite_base::config::{RaftTiming, SnapshotConfig, WriteLockTimes};
use ferrolite_base::sys::mutant::CHOSEN;
use ferrolite_base::sys::{clock, random};
use ferrolite_sql::HashSource;
use parking_lot::Mutex;
use raft::{Index, Suffrage};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// Virtual time after which something that must happen has not.
pub const WAIT_MAX: Duration = secs(90);

/// The cluster of a run, and the flags of its nodes.
#[derive(Clone, Debug)]
pub struct Setup {
    pub voters: usize,
    /// Read replicas. They are the hosts after the voters.
    pub replicas: usize,
    pub level: FeatureLevel,
    pub timing: RaftTiming,
    pub snapshot: SnapshotConfig,
    pub write_lock: WriteLockTimes,
    /// Now and then a thread waits so long for a processor.
    pub stall: Duration,
    /// The nodes compare their digests, and make divergence checks and repairs.
    pub verifies: bool,
}

impl Setup {
    /// With the defaults of the flags.
    pub fn voters(voters: usize) -> Setup {
        Setup {
            voters,
            replicas: 0,
            level: FeatureLevel::NEWEST,
            timing: RaftTiming {
                heartbeat_timeout: secs(1),
                election_timeout: secs(1),
                leader_lease_timeout: ms(500),
                commit_timeout: ms(50),
            },
            snapshot: SnapshotConfig { entries: 8192, wal_bytes: None, interval: secs(10) },
            write_lock: WriteLockTimes::default(),
            stall: ms(1),
            verifies: false,
        }
    }
}

/// One run of a node on a host, from its start to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pid {
    pub host: usize,
    pub run: u64,
}

struct Event {
    /// The job runs on this process's clock, waits while that is paused, and ends with it.
    process: Option<Pid>,
    job: Box<dyn FnOnce(&mut World)>,
}

pub struct World {
    pub setup: Setup,
    pub rng: Rng,
    pub now: Duration,
    pub hosts: Vec<Host>,
    pub network: Network,
    pub handshakes: Arc<Mutex<Handshakes>>,
    /// A query whose result must be the same on all replicas after the same write.
    pub probe: Option<&'static str>,
    pub probed: BTreeMap<u64, StepResult>,
    /// How many were installed.
    pub snapshots: u64,
    /// How many placeholders were installed for them.
    pub vacated: u64,
    /// How many queries a follower has left to the leader.
    pub forwarded: u64,
    queue: BTreeMap<(Duration, u64), Event>,
    serial: u64,
    trace: DefaultHasher,
    pub root: Root,
}

impl World {
    /// Hosts on which nothing runs yet. Their flags let them form one cluster.
    pub fn empty(seed: u64, setup: Setup) -> World {
        random::simulated::seed(Some(seed));
        let count = setup.voters + setup.replicas;
        let mut world = World {
            setup,
            rng: Rng::new(seed),
            now: Duration::ZERO,
            hosts: (0..count).map(Host::new).collect(),
            network: Network::default(),
            handshakes: Arc::default(),
            probe: None,
            probed: BTreeMap::new(),
            snapshots: 0,
            vacated: 0,
            forwarded: 0,
            queue: BTreeMap::new(),
            serial: 0,
            trace: DefaultHasher::new(),
            root: Root::new(),
        };
        for at in 0..count {
            let role = match at < world.setup.voters {
                true => format!("-bootstrap-expect={}", world.setup.voters),
                false => "-raft-non-voter".to_owned(),
            };
            world.hosts[at].flags = vec![role, world.join_flag()];
        }
        world
    }

    /// A cluster that serves, at its feature level.
    pub fn new(seed: u64, setup: Setup) -> World {
        let mut world = World::empty(seed, setup);
        (0..world.hosts.len()).for_each(|at| world.start(at));
        world.await_complete();
        world.configure();
        world
    }

    /// Does what the thread `upgrade` does in a new cluster.
    pub fn configure(&mut self) {
        let (leader, settings) = (self.await_leader(), Settings::new(self.setup.level, false));
        let configured = self.request(leader, move |process, respond| {
            process
                .node
                .propose(Action::Configure(settings), Box::new(move |it| respond(it.is_ok())));
        });
        assert!(self.wait(configured), "the first leader stays");
        self.await_replicas();
    }

    pub fn member(&self, at: usize) -> raft::Member {
        let suffrage = if at < self.setup.voters { Suffrage::Voter } else { Suffrage::NonVoter };
        self.hosts[at].member(suffrage)
    }

    /// A number that rises with each call.
    pub fn serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// Runs `job` outside of all nodes.
    pub fn after(&mut self, delay: Duration, job: impl FnOnce(&mut World) + 'static) {
        self.push(self.now + delay, Event { process: None, job: Box::new(job) });
    }

    /// Runs `job` in the process that runs on this host now, if there is one.
    pub fn on(&mut self, at: usize, delay: Duration, job: impl FnOnce(&mut World) + 'static) {
        if let process @ Some(_) = self.pid(at) {
            self.push(self.now + delay, Event { process, job: Box::new(job) });
        }
    }

    fn push(&mut self, time: Duration, event: Event) {
        let serial = self.serial();
        self.queue.insert((time, serial), event);
    }

    pub fn forget_events_of(&mut self, process: Pid) {
        self.queue.retain(|_, event| event.process != Some(process));
    }

    /// The time of a hand-over to another thread.
    pub fn wake_up_time(&mut self) -> Duration {
        let most = if self.rng.percent(2) { self.setup.stall } else { us(200) };
        self.rng.time(us(10), most)
    }

    /// Runs the next event, unless it comes after `until`.
    pub fn step(&mut self, until: Duration) -> bool {
        let Some(first) = self.queue.first_entry().filter(|first| first.key().0 <= until) else {
            self.now = self.now.max(until);
            return false;
        };
        let ((time, serial), event) = first.remove_entry();
        self.now = time;
        (time, serial).hash(&mut self.trace);
        match event.process.map(|process| process.host) {
            None => (event.job)(self),
            Some(at) if self.hosts[at].paused_until > time => {
                self.push(self.hosts[at].paused_until, event);
            }
            Some(at) => {
                self.show_clock(at);
                let of_all = self.hosts[at].mutant.map(|it| CHOSEN.replace(it));
                (event.job)(self);
                self.settle(at);
                of_all.inspect(|it| CHOSEN.set(it));
            }
        }
        true
    }

    pub fn run_for(&mut self, time: Duration) {
        let until = self.now + time;
        while self.step(until) {}
    }

    /// Runs until `found` gives something. Fails after [`WAIT_MAX`].
    #[track_caller]
    pub fn until<T>(&mut self, what: &str, mut found: impl FnMut(&mut World) -> Option<T>) -> T {
        let deadline = self.now + WAIT_MAX;
        loop {
            if let Some(found) = found(self) {
                return found;
            }
            assert!(self.step(deadline), "progress: waited in vain for {what}");
        }
    }

    /// Adds a line to the trace, which the replay of a seed prints.
    pub fn note(&mut self, text: impl AsRef<str>) {
        text.as_ref().hash(&mut self.trace);
        if super::campaign::is_replay() {
            println!("{:>10.6} {}", self.now.as_secs_f64(), text.as_ref());
        }
    }

    /// Equal runs have equal traces.
    pub fn trace(&self) -> u64 {
        self.trace.finish()
    }

    // ---- what an observer sees

    pub fn pid(&self, at: usize) -> Option<Pid> {
        self.hosts[at].process.as_ref().map(|_| Pid { host: at, run: self.hosts[at].run })
    }

    pub fn node(&self, at: usize) -> Option<&NodeHandle> {
        self.hosts[at].process.as_ref()?.node.get()
    }

    /// The nodes whose stores are open, with their hosts.
    pub fn nodes(&self) -> impl Iterator<Item = (usize, &NodeHandle)> {
        (0..self.hosts.len()).filter_map(|at| Some((at, self.node(at)?)))
    }

    /// The node that leads in the highest term.
    pub fn leader(&self) -> Option<usize> {
        let leaders = self.nodes().filter(|(_, node)| node.is_leader());
        leaders.max_by_key(|(_, node)| node.term()).map(|(at, _)| at)
    }

    #[track_caller]
    pub fn await_leader(&mut self) -> usize {
        self.until("a leader", |world| world.leader())
    }

    /// Waits until all open nodes know the leader and have applied its whole log.
    #[track_caller]
    pub fn await_replicas(&mut self) {
        self.until("all replicas to catch up", |world| {
            let leader = world.node(world.leader()?)?;
            let (last, known) =
                (leader.shared().raft_status().last_log_index, leader.known_leader());
            let is_current = |node: &NodeHandle| {
                node.applied() == Index(last)
                    && node.known_leader() == known
                    && !node.is_quarantined()
            };
            world.nodes().all(|(_, node)| is_current(node)).then_some(())
        });
    }

    #[track_caller]
    pub fn assert_equal_replicas(&mut self) {
        self.await_replicas();
        let hash = |(at, node): (usize, &NodeHandle)| {
            assert_eq!(node.shared().result_mismatch.alarm(), None, "equal replicas: n{at}");
            let source = HashSource::pin(&self.hosts[at].dir.join(DATABASE_FILE)).unwrap();
            (at, source.without_pauses().hash(&AtomicBool::new(false)).unwrap().unwrap())
        };
        let hashes: Vec<_> = self.nodes().map(hash).collect();
        for (at, hash) in &hashes {
            assert!(*hash == hashes[0].1, "equal replicas: n{at} differs from n{}", hashes[0].0);
        }
        let mut digests: Vec<_> =
            self.nodes().map(|(_, it)| it.shared().digests.newest()).collect();
        // A check excuses earlier differences.
        if self.setup.verifies {
            digests.iter_mut().flatten().for_each(|reading| reading.digest.earlier = 0);
        }
        assert!(digests.iter().all(|it| *it == digests[0]), "equal replicas: {digests:?}");
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.queue.clear();
        self.hosts.clear();
        clock::simulated::set(None);
        clock::simulated::SUSPENDED.take();
        random::simulated::seed(None);
    }
}
