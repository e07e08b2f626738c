//! Runs the state machines of this module on threads: reads the clock, performs their effects and
//! waits for the outcomes. It decides nothing.

use super::admin_threads::{AdminThreads, OnResponse};
use super::ask::{Ask, ask_all};
use super::control::NodeControl;
use super::jobs::Jobs;
use super::state::ClusterState;
use super::step::{Context, Effect, Outcome, Step};
use crate::cluster::addresses::probe::first_that_serves_http;
use crate::cluster::disco::Discovery;
use crate::cluster::formation::announce::refuse_to_join_elsewhere;
use crate::cluster::histories::neighbours::{HistoryRequest, Neighbour, inquire};
use crate::cluster::membership::service;
use crate::cluster::open::{Files, Opener};
use crate::cluster::{ClusterSettings, FormError, Formation, before_stop};
use crate::coordinator::{Coordinator, Membership};
use crate::node::handle::AdminError;
use crossbeam_channel::{Receiver, Sender, bounded, select};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::random;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_transport::net::call::{Call, CallAnswer};
use ferrolite_transport::net::{Claimant, Hosts};
use parking_lot::{Mutex, MutexGuard};
use raft::{ClusterId, NodeId};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// A machine that is gone delays the question for running clusters by this time.
const RUNNING_TIMEOUT: Duration = Duration::from_secs(2);

/// The cluster as this node sees it. It responds to calls of other nodes from the start of the
/// process.
pub struct Cluster {
    pub(in crate::cluster) state: ClusterState,
    pub(crate) jobs: Jobs,
    ask: Arc<dyn Ask>,
    /// Finds other nodes.
    pub(in crate::cluster) discovery: Arc<dyn Discovery>,
    hosts: Hosts,
    /// A call was answered, so the bootstrap state may have changed.
    call_handled: (Sender<()>, Receiver<()>),
    /// Membership changes wait for each other here.
    changes: Mutex<()>,
    admin_threads: AdminThreads,
    threads: Mutex<Vec<JoinHandle<()>>>,
    pub(in crate::cluster) cancel: Cancel,
    /// A handle for the threads of this module, which may outlive the call that starts them.
    me: Weak<Cluster>,
}

impl Cluster {
    pub fn new(
        settings: ClusterSettings,
        ask: Arc<dyn Ask>,
        discovery: Arc<dyn Discovery>,
    ) -> Arc<Cluster> {
        Arc::new_cyclic(|me| Cluster {
            jobs: Jobs::new(settings.node.clone(), Instant::now()),
            state: ClusterState::new(settings, discovery.registry().is_some()),
            ask,
            discovery,
            hosts: Hosts::default(),
            call_handled: bounded(1),
            changes: Mutex::new(()),
            admin_threads: AdminThreads::default(),
            threads: Mutex::default(),
            cancel: Cancel::default(),
            me: me.clone(),
        })
    }

    /// Runs a machine on this thread, until it has its result.
    pub fn run<T>(&self, start: impl FnOnce(&Context) -> Step<T>) -> T {
        let mut step = start(&self.context());
        let mut lock = None;
        loop {
            match step {
                Step::Done(result) => {
                    debug_assert!(lock.is_none(), "a machine releases the lock before it ends");
                    return result;
                }
                Step::Wait(effect, next) => {
                    let outcome = self.perform(effect, &mut lock);
                    step = next(&self.context(), outcome);
                }
            }
        }
    }

    fn context(&self) -> Context<'_> {
        Context {
            state: &self.state,
            now: Instant::now(),
            is_cancelled: self.cancel.is_cancelled(),
            is_anonymous: self.ask.is_anonymous(),
        }
    }

    fn perform<'a>(&'a self, effect: Effect, lock: &mut Option<MutexGuard<'a, ()>>) -> Outcome {
        debug_assert!(lock.is_some() || !effect.needs_lock(), "changes wait for each other");
        match effect {
            // The network may extend the timeout of a call on a slow link. `ask_all` does not.
            Effect::Ask { mut calls, timeout } if calls.len() == 1 => {
                let (address, call) = calls.remove(0);
                Outcome::Responses(vec![self.ask.ask(&address, call, timeout)])
            }
            Effect::Ask { calls, timeout } => {
                Outcome::Responses(ask_all(&*self.ask, calls, timeout))
            }
            Effect::LookUp => {
                Outcome::Targets(self.discovery.targets(&self.cancel).map_err(Into::into))
            }
            Effect::ExchangeAddresses => {
                let registry = self.discovery.registry().expect("only a registry keeps addresses");
                let node = self.state.node();
                let members = node.configuration().members;
                let ids = Vec::from_iter(members.iter().map(|it| it.id.0.to_string()));
                let cluster = node.cluster().to_string();
                Outcome::Targets(registry.exchange_addresses(&cluster, &ids, &self.cancel))
            }
            Effect::Register { founder, is_voter } => {
                let registry =
                    self.discovery.registry().expect("only a registry is registered with");
                Outcome::Registered(
                    registry.register(founder, is_voter, &self.cancel).map_err(Into::into),
                )
            }
            Effect::Resolve { address, deadline } => {
                Outcome::Resolved(self.hosts.find(&address, deadline).map(drop))
            }
            Effect::Probe(addresses) => {
                Outcome::ServesHttp(first_that_serves_http(&self.ask, &addresses))
            }
            Effect::Change { change, deadline } => {
                let changed = wait(deadline, |done| self.state.node().change(change, done));
                Outcome::Changed(changed.unwrap_or(Err(AdminError::Unknown)).map(drop))
            }
            Effect::Transfer { target, timeout } => {
                let transfer = |done| self.state.node().transfer(target, done);
                Outcome::Transferred(wait(Instant::now() + timeout, transfer))
            }
            Effect::Detach(machine) => {
                self.serve(*machine, Box::new(drop));
                Outcome::Done
            }
            Effect::Survey(among) => Outcome::Candidates(self.state.survey(among)),
            Effect::Lock { deadline } => {
                debug_assert!(lock.is_none(), "a machine would wait for its own lock");
                *lock = self.changes.try_lock_until(deadline);
                Outcome::Locked(lock.is_some())
            }
            Effect::Unlock => {
                *lock = None;
                Outcome::Done
            }
            Effect::Random => Outcome::Random(random::u128()),
            Effect::ReadEntry(index) => {
                let deadline = Instant::now() + super::step::READ_ENTRY_TIME_MAX;
                Outcome::Entry(wait(deadline, |done| self.state.read_entry(index, done)).flatten())
            }
            Effect::Sleep(time) => {
                self.cancel.sleep(time);
                Outcome::Done
            }
            Effect::Pause(time) => {
                std::thread::sleep(time);
                Outcome::Done
            }
            Effect::WaitForBootstrap { deadline } => {
                while !self.jobs.bootstrapper.can_end_bootstrap(Instant::now()) {
                    select! {
                        recv(self.call_handled.1) -> _ => {}
                        recv(self.cancel.closed()) -> _ => break,
                        default(deadline.saturating_duration_since(Instant::now())) => break,
                    }
                }
                Outcome::Done
            }
        }
    }

    /// Ends everything that waits, also for a cluster. For the thread that handles signals.
    pub fn canceller(&self) -> Cancel {
        self.cancel.clone()
    }

    /// Refuses the start if the only node of a cluster is configured to join another cluster: it
    /// cannot take its data there. A `-join` address without another cluster is allowed, because
    /// this node may be the last one of the cluster that it once joined. Call it before
    /// [`Cluster::attach`]. It waits for the other nodes for at most one second.
    ///
    /// # Errors
    /// `FormError::OnlyNode`: the node is configured to join another cluster.
    pub fn refuse_to_join_elsewhere(
        &self,
        control: &dyn NodeControl,
        formation: &Formation,
    ) -> Result<(), FormError> {
        self.run(|cx| refuse_to_join_elsewhere(cx, control, formation))
    }

    /// Call this when the database is open. From now on this node responds for its cluster,
    /// announces itself, tells the other members of a newly formed cluster, and removes dead
    /// members if it leads.
    pub fn attach(&self, control: Arc<dyn NodeControl>, formation: &Formation) {
        for (name, step) in self.jobs.attach(&self.context(), control, formation) {
            self.spawn(name, OnPanic::Abort, |me| me.run(|_| step));
        }
        if self.state.has_registry {
            self.spawn("report", OnPanic::Alarm, Cluster::report_leader);
        }
    }

    /// Removes this node from its cluster (`-raft-cluster-remove-shutdown`). The last voter stays
    /// and keeps the data. If all nodes are stopped, it continues with the data when it is started
    /// again, and lets the others in.
    ///
    /// # Errors
    /// The node is still a member, for the returned reason. The process logs
    /// `failed to remove this node from cluster before shutdown: <reason>` and exits with status 1.
    pub fn leave(&self) -> Result<(), String> {
        self.run(|cx| self.jobs.leave(cx)).map_err(|error| error.to_string())
    }

    /// Transfers the leadership if this node leads (`-raft-shutdown-stepdown`), so that the others
    /// need not wait for an election. A failure does not prevent the stop.
    pub fn hand_over(&self) {
        self.run(|cx| before_stop(cx, cx.now, Cancel::default(), None));
    }

    /// As [`Cluster::hand_over`], when no transaction holds the write lock. It stops waiting for
    /// that at `until`, or when `skip` is cancelled. From now on, this node is nobody's successor.
    /// If all other voters are stopping too, it hands over only to the `fallback`.
    pub fn hand_over_between_transactions(
        &self,
        until: Instant,
        skip: &Cancel,
        fallback: Option<NodeId>,
    ) {
        if let Some(watched) = self.state.watched() {
            watched.node.shared().leadership.is_stopping.store(true, Ordering::Release);
        }
        self.run(|cx| before_stop(cx, until, skip.clone(), fallback));
    }

    /// Sets what happens when this node is to leave its cluster for another one: it must restart.
    pub fn when_claimed(&self, act: impl Fn() + Send + Sync + 'static) {
        self.state.when_claimed(act);
    }

    /// Returns whether a cluster calls this empty node as its member within `time`. The opener then
    /// joins that cluster.
    pub fn listen_for_claim(&self, time: Duration) -> std::io::Result<bool> {
        self.run(|cx| Arc::clone(&self.jobs.claims).listen(cx, cx.now + time))
    }

    /// Whether the flags lead to a member of a cluster now.
    pub fn finds_member(&self) -> bool {
        let targets = self.discovery.targets(&self.cancel).unwrap_or_default();
        self.neighbours_at(targets).iter().any(|it| it.info.cluster.is_some())
    }

    fn neighbours_at(&self, addresses: Vec<String>) -> Vec<Neighbour> {
        self.run(|cx| inquire(cx, addresses, HistoryRequest::default(), RUNNING_TIMEOUT))
    }

    /// The clusters that have a leader, according to their voters at these addresses. The calls
    /// carry no password.
    pub fn running_clusters(&self, addresses: Vec<String>) -> Vec<ClusterId> {
        self.neighbours_at(addresses).iter().filter_map(Neighbour::running_cluster).collect()
    }

    /// Creates the machine that opens the store of this node.
    pub fn opener(&self, files: Box<dyn Files>, coordinator: Arc<Coordinator>) -> Opener {
        let _ = self.state.obstacles.set(Arc::clone(&coordinator.replica.obstacles));
        self.jobs.opener(files, coordinator)
    }

    /// Call it before [`Cluster::attach`].
    pub fn watch_histories(&self, watched: crate::cluster::Watched) {
        self.state.watch_histories(watched);
    }

    /// Why the discovery service cannot be used. Members do without it, but new nodes cannot.
    pub fn discovery_error(&self) -> Option<String> {
        self.jobs.lookup.error()
    }

    /// Ends the threads of this module. Calls from other nodes are still served.
    pub fn stop(&self) {
        self.cancel.cancel();
        self.discovery.stop();
        let threads = std::mem::take(&mut *self.threads.lock());
        for thread in threads {
            let _ = thread.join();
        }
    }

    fn shared(&self) -> Arc<Cluster> {
        self.me.upgrade().expect("a cluster is only ever made shared")
    }

    /// Starts a thread that ends when [`Cluster::stop`] is called.
    fn spawn(&self, name: &str, on_panic: OnPanic, work: impl FnOnce(&Cluster) + Send + 'static) {
        let me = self.shared();
        let spawned = Thread::new(name, on_panic).spawn(move || work(&me));
        match spawned {
            Ok(thread) => self.threads.lock().push(thread),
            Err(error) => {
                log::error!(target: "cluster", "the thread {name} cannot be started: {error}")
            }
        }
    }

    /// Responds at once, or on one of the `admin_threads` if the machine must wait.
    fn serve(&self, step: Step<CallAnswer>, on_response: OnResponse) {
        let finish = |me: &Cluster, step| {
            let response = me.run(|_| step);
            let _ = me.call_handled.0.try_send(());
            response
        };
        if matches!(step, Step::Done(_)) {
            return on_response(finish(self, step));
        }
        let me = self.shared();
        self.admin_threads.run(on_response, move || finish(&me, step));
    }
}

impl Membership for Cluster {
    fn answer(&self, call: Call, on_response: OnResponse) {
        self.serve(service::handle_call(&self.context(), &self.jobs, call), on_response);
    }

    fn claimed(&self, claim: Claimant) {
        let cx = self.context();
        self.serve(
            self.jobs.claims.on_claim(&cx, claim).map(&cx, |_, ()| CallAnswer::Done),
            Box::new(drop),
        );
    }
}

/// Starts something that reports to a callback, and waits for the report until the deadline.
fn wait<T: Send + 'static>(
    deadline: Instant,
    start: impl FnOnce(Box<dyn FnOnce(T) + Send>),
) -> Option<T> {
    let (done_tx, done_rx) = bounded(1);
    // If the report is late, the receiver is gone.
    start(Box::new(move |report| drop(done_tx.send(report))));
    done_rx.recv_deadline(deadline).ok()
}

#[cfg(test)]
mod tests;
