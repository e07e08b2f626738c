//! A running node: its real parts, and the order in which their threads would get a processor.

use super::network::{Pending, Transport};
use super::profiles::{Handshakes, Members};
use super::world::World;
use super::{ms, secs, us};
use crate::cluster::runtime::tasks::Tasks;
use crate::coordinator::routing::inbound::Inbound;
use crate::coordinator::timer::TimerHandle;
use crate::coordinator::{Coordinator, CoordinatorSettings, Session};
use crate::node::repair::verify::Checker;
use crate::node::startup::open::{Parts, assemble};
use crate::node::threads::raft_thread::RaftInput;
use crate::node::threads::validator;
use crate::node::threads::wal_thread::Unsynced;
use crate::node::{NodeHandle, Store};
use ferrolite_base::auth::AccessControl;
use ferrolite_base::command::Statement;
use ferrolite_base::config::WriteLockTimes;
use ferrolite_base::sys::clock::{self, simulated};
use ferrolite_sql::monitor::applying::{Applying, Next, REMINDER_INTERVAL};
use parking_lot::Mutex;
use raft::{Contact, Incarnation, RecoveredState};
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

type Job = Box<dyn FnOnce(&mut World) + Send>;

/// How code of a node reaches the world: the jobs run in order, when that code has returned. `None`
/// once the process has ended.
#[derive(Clone)]
pub struct Post(Arc<Mutex<Option<Vec<Job>>>>);

impl Post {
    pub fn send(&self, job: impl FnOnce(&mut World) + Send + 'static) {
        let mut job: Option<Job> = Some(Box::new(job));
        // A job that is refused must be dropped without the lock.
        self.0.lock().iter_mut().for_each(|jobs| jobs.extend(job.take()));
    }

    fn take(&self) -> Vec<Job> {
        self.0.lock().as_mut().map(std::mem::take).unwrap_or_default()
    }
}

#[derive(Clone, Copy)]
enum Thread {
    Raft,
    Wal,
    Applier,
    Validator,
    Timer,
    /// All threads of `cluster`.
    Cluster,
    Verify,
}

const THREADS: [Thread; 7] = {
    use Thread::{Applier, Cluster, Raft, Timer, Validator, Verify, Wal};
    [Raft, Wal, Applier, Validator, Timer, Cluster, Verify]
};

/// Why a thread runs next.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Wake {
    #[default]
    Never,
    /// Its deadline, on the clock of the host.
    At(Instant),
    /// It has work.
    Soon,
}

/// The node of a process. Only `get` may be used before its store is open.
pub struct OpenNode(Option<NodeHandle>);

impl OpenNode {
    pub fn get(&self) -> Option<&NodeHandle> {
        self.0.as_ref()
    }
}

impl Deref for OpenNode {
    type Target = NodeHandle;

    fn deref(&self) -> &NodeHandle {
        self.get().expect("the store is open")
    }
}

pub struct Process {
    pub node: OpenNode,
    pub cluster: Tasks,
    pub coordinator: Arc<Coordinator>,
    pub inbound: Arc<Inbound>,
    pub access: Arc<AccessControl>,
    pub post: Post,
    /// The nodes that it keeps connections to.
    pub contacts: Vec<Contact>,
    pub calls: BTreeMap<u64, Pending>,
    /// Those in which no request runs.
    pub sessions: BTreeMap<u64, Session>,
    pub is_receiving_snapshot: bool,
    /// `None` before the store is open, and after an orderly stop.
    parts: Option<Parts>,
    /// See [`Setup::verifies`](super::world::Setup::verifies).
    checker: Option<Checker>,
    timer: TimerHandle,
    unsynced: Option<Unsynced>,
    /// For each thread: its deadline, and the wake-up that is in the queue with its number.
    deadlines: [Option<Instant>; 7],
    queued: [(Wake, u64); 7],
}

impl Process {
    pub fn start(world: &World, at: usize, seed: u64) -> Process {
        let host = &world.hosts[at];
        let post = Post(Arc::new(Mutex::new(Some(Vec::new()))));
        let transport = Transport { from: at, post: post.clone() };
        let (timer, access) = (TimerHandle::manual(), Arc::new(AccessControl::off()));
        let settings = CoordinatorSettings {
            data_dir: host.dir.clone(),
            read_timeout: secs(60),
            write_steps_max: None,
            election_wait: secs(10),
            api_url: format!("http://{}", host.id),
            node_id: host.id.to_string(),
            version: String::new(),
        };
        let coordinator = Coordinator::new(settings, timer.clone());
        coordinator.parts.calls.attach(Box::new(transport.clone()));
        coordinator.attach_membership(Arc::new(transport.clone()));
        Process {
            node: OpenNode(None),
            cluster: world.cluster_tasks(at, transport, seed),
            inbound: Inbound::new(Arc::clone(&coordinator), Arc::clone(&access)),
            coordinator,
            access,
            post,
            contacts: Vec::new(),
            calls: BTreeMap::new(),
            sessions: BTreeMap::new(),
            is_receiving_snapshot: false,
            parts: None,
            checker: None,
            timer,
            unsynced: None,
            deadlines: [None; 7],
            queued: Default::default(),
        }
    }

    pub fn start_node(
        &mut self,
        at: usize,
        store: Store,
        recovered: RecoveredState,
        incarnation: Incarnation,
        write_lock: WriteLockTimes,
    ) {
        let transport = Transport { from: at, post: self.post.clone() };
        let parts = assemble(store, recovered, incarnation, |_| Box::new(transport));
        let mut parts = parts.unwrap_or_else(|error| panic!("n{at} does not start: {error}"));
        *parts.handle.shared().write_lock.times.lock() = write_lock;
        parts.raft.start();
        self.coordinator.attach_node(parts.handle.clone());
        (self.node, self.parts) = (OpenNode(Some(parts.handle.clone())), Some(parts));
        for thread in [Thread::Raft, Thread::Applier] {
            self.deadlines[thread as usize] = Some(clock::now());
        }
    }

    /// Starts the divergence checks of an open node.
    pub fn start_checker(&mut self, at: usize, id: String, handshakes: Arc<Mutex<Handshakes>>) {
        let (post, parts) = (self.post.clone(), self.parts.as_mut().expect("the store is open"));
        // A snapshot that stayed pinned would block the exchange of the database. So it is hashed
        // at once, and only the result is late.
        parts.applier.hash = Box::new(move |source, pin, state| {
            let index = source.applied().index;
            let hash = state.compute_hash(source.without_pauses(), pin);
            post.send(move |world| {
                world.on(at, world.hosts[at].hash_time, move |_| state.finish_hash(index, hash));
            });
        });
        let transport = Transport { from: at, post: self.post.clone() };
        let members = Box::new(Members { transport, handshakes });
        self.checker = Some(Checker::new(parts.handle.clone(), members, id, None));
        self.deadlines[Thread::Verify as usize] = Some(clock::now());
    }

    /// Has the threads finish their work and close their files.
    pub fn stop(&mut self) {
        let Some(Parts { raft, mut wal, mut applier, .. }) = self.parts.take() else { return };
        let gate = &self.node.shared().gate;
        raft.stop();
        if let Some(written) = self.unsynced.take() {
            wal.sync(&written, gate);
        }
        while let Some(first) = wal.inbox.try_recv() {
            let written = wal.write(first, &mut Default::default());
            wal.sync(&written, gate);
        }
        wal.close();
        while applier.step(None).is_some() {}
        applier.close();
    }

    fn wake(&self, thread: Thread) -> Wake {
        let parts = match (thread, &self.parts) {
            (Thread::Cluster, _) => {
                return self.cluster.next_deadline().map_or(Wake::Never, Wake::At);
            }
            (_, Some(parts)) => parts,
            (_, None) => return Wake::Never,
        };
        let has_work = match thread {
            Thread::Cluster => unreachable!("it needs no open store"),
            Thread::Raft => !parts.raft.inbox.is_empty(),
            Thread::Wal => self.unsynced.is_some() || !parts.wal.inbox.is_empty(),
            // It would wait before its COMMIT, and nobody sees what it does until then.
            Thread::Applier if !self.node.shared().gate.is_open() => return Wake::Never,
            Thread::Applier if self.applying().next() == Next::Wait => false,
            Thread::Applier => !parts.applier.inbox.is_empty() || parts.applier.has_rest(),
            Thread::Validator => !parts.groups.is_empty(),
            Thread::Verify => false,
            Thread::Timer => return self.timer.due_at().map_or(Wake::Never, Wake::At),
        };
        if has_work {
            Wake::Soon
        } else {
            self.deadlines[thread as usize].map_or(Wake::Never, Wake::At)
        }
    }

    fn applying(&self) -> &Applying {
        &self.node.shared().applying
    }

    /// The applier cannot block here. It puts a long statement down, which seems to run until this
    /// is called, and then to wait for its decision.
    fn advance_long_statement(&self) -> Instant {
        match self.applying().undecided_statement() {
            Some(case) if case.has_ended => self.applying().send_reminder(case.statement.entry),
            Some(_) => self.applying().end_statement(),
            None => {
                let case = self.applying().open_space_request().expect("the applier waits for it");
                self.applying().send_reminder(case.commit.entry);
            }
        }
        clock::now() + REMINDER_INTERVAL
    }

    /// Runs one step of a thread, and returns its next deadline.
    fn run(&mut self, thread: Thread) -> Option<Instant> {
        let parts = self.parts.as_mut()?;
        match thread {
            Thread::Raft => return parts.raft.step(None),
            Thread::Applier => return parts.applier.step(None),
            Thread::Wal => {
                if let Some(written) = self.unsynced.take() {
                    parts.wal.sync(&written, &self.node.shared().gate);
                } else if let Some(first) = parts.wal.inbox.try_recv() {
                    self.unsynced = Some(parts.wal.write(first, &mut Default::default()))
                        .filter(Unsynced::needs_sync);
                } else {
                    parts.wal.idle(&self.node.shared().space);
                    return None;
                }
                return Some(clock::now() + secs(1));
            }
            Thread::Validator => {
                let group = parts.groups.try_recv().expect("it was woken for one");
                let verdicts =
                    validator::validate(self.node.shared(), self.node.shared_readers(), group);
                assert!(self.node.raft_tx.try_send(RaftInput::Validated(verdicts)).is_ok());
            }
            Thread::Timer => {
                if let Some(job) = self.timer.take_due(clock::now()) {
                    job();
                }
            }
            Thread::Verify => return self.checker.as_mut().map(|it| it.poll(clock::now())),
            // `World::settle` polls its machines.
            Thread::Cluster => {}
        }
        None
    }
}

/// Continuations hold the parts that hold them, so these cycles must be cut.
impl Drop for Process {
    fn drop(&mut self) {
        let jobs = self.post.0.lock().take();
        drop(jobs);
        self.timer.close();
        self.checker = None;
        self.calls.clear();
        self.sessions.clear();
        if let Some(parts) = &self.parts {
            while parts.raft.inbox.try_recv().is_some() || parts.applier.inbox.try_recv().is_some()
            {
            }
        }
        let Some(node) = self.node.get() else { return };
        node.shared().applier.applied.forget_all();
        if !std::thread::panicking() {
            node.readers().close(Duration::ZERO);
        }
    }
}

impl World {
    pub fn process(&mut self, at: usize) -> &mut Process {
        self.hosts[at].process.as_mut().expect("its events end with it")
    }

    /// After code of a node has run: does what it has posted, and wakes its threads.
    pub fn settle(&mut self, at: usize) {
        let Some(post) = self.hosts[at].process.as_ref().map(|it| it.post.clone()) else { return };
        loop {
            let now = self.hosts[at].clock.instant(self.now);
            self.process(at).cluster.poll(now);
            let jobs = post.take();
            if jobs.is_empty() {
                break;
            }
            jobs.into_iter().for_each(|job| job(self));
        }
        self.hosts[at].note_syncs();
        THREADS.into_iter().for_each(|thread| self.schedule(at, thread));
    }

    fn schedule(&mut self, at: usize, thread: Thread) {
        let process = self.process(at);
        let (wake, is_syncing) = (process.wake(thread), process.unsynced.is_some());
        if wake == process.queued[thread as usize].0 {
            return;
        }
        let ticket = self.serial();
        self.process(at).queued[thread as usize] = (wake, ticket);
        let host = &self.hosts[at];
        let delay = match (wake, thread) {
            (Wake::Never, _) => return,
            (Wake::At(instant), _) => host.clock.time_until(self.now, instant),
            (Wake::Soon, Thread::Wal) if is_syncing => {
                self.rng.time(host.sync_time / 4, host.sync_time)
            }
            (Wake::Soon, Thread::Applier) => self.rng.time(host.apply_time / 4, host.apply_time),
            (Wake::Soon, Thread::Validator) => self.rng.time(us(100), ms(3)),
            (Wake::Soon, _) => Duration::ZERO,
        };
        let delay = delay + self.wake_up_time();
        self.on(at, delay, move |world| {
            if world.process(at).queued[thread as usize].1 == ticket {
                world.run_thread(at, thread);
            }
        });
    }

    fn run_thread(&mut self, at: usize, thread: Thread) {
        // A validator that is slow ends its group early.
        if matches!(thread, Thread::Validator) && self.rng.percent(20) {
            simulated::set(simulated::get().map(|time| simulated::Time { step: ms(5), ..time }));
        }
        let process = self.process(at);
        process.queued[thread as usize] = Default::default();
        let waits = |process: &Process| {
            matches!(thread, Thread::Applier) && process.applying().next() == Next::Wait
        };
        if waits(process) {
            process.deadlines[thread as usize] = Some(process.advance_long_statement());
            return;
        }
        process.deadlines[thread as usize] = process.run(thread);
        if waits(process) {
            let most = self.hosts[at].statement_time;
            let (time, polls) = (self.rng.time(most / 4, most), self.rng.pick(&[0, 1, 3, 1000]));
            let process = self.process(at);
            process.deadlines[thread as usize] = Some(clock::now() + time);
            // Each replica learns of a cancellation at another step.
            process.applying().blind_polls.store(polls, Ordering::Release);
        }
        let (now, clock) = (self.now, &mut self.hosts[at].clock);
        clock.skip(clock::now().saturating_duration_since(clock.instant(now)));
        if matches!(thread, Thread::Applier) {
            self.compare_replica(at);
        }
    }

    /// Checks that all replicas respond to the probe alike after the same write.
    fn compare_replica(&mut self, at: usize) {
        let (Some(sql), Some(node)) = (self.probe, self.node(at)) else { return };
        let changed = node.shared().applier.changed_index.load(Ordering::Relaxed);
        let statement = Statement { sql: sql.to_owned(), parameters: Vec::new() };
        let result =
            node.readers().step(&statement, Some(usize::MAX), clock::now() + secs(60)).unwrap();
        let first = self.probed.entry(changed).or_insert_with(|| result.clone());
        assert!(*first == result, "equal replicas: n{at} differs after the write at {changed}");
    }
}
