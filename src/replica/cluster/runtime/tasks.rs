//! Runs the state machines of one process in virtual time, for tests and the simulator. It never
//! blocks: its owner calls [`Tasks::poll`] after each response and at the next deadline.

use super::jobs::Jobs;
use super::state::ClusterState;
use super::step::{CallResult, Context, Effect, Next, Outcome, READ_ENTRY_TIME_MAX, Step};
use crate::cluster::membership::service;
use crate::cluster::{Ask, ClusterSettings, Formation, NodeControl};
use crate::node::handle::AdminError;
use crate::node::history::epoch::LogPoint;
use ferrolite_transport::net::CallError;
use ferrolite_transport::net::call::{Call, CallAnswer};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::time::Instant;

/// Holds a result when it is there.
pub(crate) type Slot<T> = Arc<Mutex<Option<T>>>;

/// The membership state machines of one simulated process. The only discovery source is `-join`.
pub(crate) struct Tasks {
    pub state: Arc<ClusterState>,
    pub jobs: Jobs,
    /// The process is stopping.
    pub is_cancelled: bool,
    ask: Arc<dyn Ask>,
    random: blake3::OutputReader,
    is_locked: bool,
    tasks: Vec<Task>,
}

/// A machine that waits.
struct Task {
    wait: Wait,
    deadline: Instant,
    next: Next<()>,
}

enum Wait {
    /// Until the deadline, when this is the outcome.
    Time(Outcome),
    Sleep,
    BootstrapState,
    Lock,
    Responses(Vec<Slot<CallResult>>),
    Change(Slot<Result<raft::LogId, AdminError>>),
    Transfer(Slot<Result<raft::NodeId, AdminError>>),
    Entry(Slot<Option<LogPoint>>),
}

impl Tasks {
    pub fn new(settings: ClusterSettings, ask: Arc<dyn Ask>, seed: u64, now: Instant) -> Tasks {
        let jobs = Jobs::new(settings.node.clone(), now);
        let state = Arc::new(ClusterState::new(settings, false));
        let random = blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof();
        Tasks { state, jobs, is_cancelled: false, ask, random, is_locked: false, tasks: Vec::new() }
    }

    fn context(&self, now: Instant) -> Context<'_> {
        let is_anonymous = self.ask.is_anonymous();
        Context { state: &self.state, now, is_cancelled: self.is_cancelled, is_anonymous }
    }

    /// Starts a machine. Its result will be in the slot.
    pub fn spawn<T: Send + 'static>(
        &mut self,
        now: Instant,
        start: impl FnOnce(&Context, &Jobs) -> Step<T>,
    ) -> Slot<T> {
        let (slot, fill) = slot();
        let cx = self.context(now);
        let step = start(&cx, &self.jobs).map(&cx, |_, result| fill(result));
        self.begin(now, step);
        slot
    }

    /// As `Cluster::attach`.
    pub fn attach(&mut self, now: Instant, control: Arc<dyn NodeControl>, formation: &Formation) {
        for (_, step) in self.jobs.attach(&self.context(now), control, formation) {
            self.begin(now, step);
        }
    }

    /// As `Membership::answer`.
    pub fn handle_call(
        &mut self,
        now: Instant,
        call: Call,
        done: Box<dyn FnOnce(CallAnswer) + Send>,
    ) {
        self.spawn(now, |cx, jobs| {
            service::handle_call(cx, jobs, call).map(cx, |_, response| done(response))
        });
    }

    /// Lets every machine run as far as it can.
    pub fn poll(&mut self, now: Instant) {
        while let Some(index) = self.tasks.iter().position(|task| self.is_ready(task, now)) {
            let Task { wait, next, .. } = self.tasks.remove(index);
            let outcome = self.outcome(wait);
            let step = next(&self.context(now), outcome);
            self.begin(now, step);
        }
    }

    /// `None`: no machine runs.
    #[cfg(test)]
    pub fn next_deadline(&self) -> Option<Instant> {
        self.tasks.iter().map(|task| task.deadline).min()
    }

    fn begin(&mut self, now: Instant, step: Step<()>) {
        let Step::Wait(effect, next) = step else { return };
        debug_assert!(self.is_locked || !effect.needs_lock(), "changes wait for each other");
        let at_once = |outcome| (Wait::Time(outcome), now);
        let (wait, deadline) = match effect {
            Effect::Ask { calls, timeout } => {
                let ask = |(address, call): (String, Call)| {
                    let (slot, fill) = slot();
                    self.ask.ask_then(&address, call, timeout, fill);
                    slot
                };
                (Wait::Responses(calls.into_iter().map(ask).collect()), now + timeout)
            }
            Effect::LookUp | Effect::ExchangeAddresses => {
                at_once(Outcome::Targets(Ok(self.state.settings.flags.join.clone())))
            }
            Effect::Register { .. } => unreachable!("there is no registry"),
            Effect::Resolve { address, .. } => {
                // Every host exists, if its name is possible.
                let found = if address.contains(' ') {
                    Err(io::Error::other("unknown host"))
                } else {
                    Ok(())
                };
                at_once(Outcome::Resolved(found))
            }
            Effect::Probe(_) => at_once(Outcome::ServesHttp(None)),
            Effect::Change { change, deadline } => {
                let (slot, fill) = slot();
                self.state.node().change(change, fill);
                (Wait::Change(slot), deadline)
            }
            Effect::Transfer { target, timeout } => {
                let (slot, fill) = slot();
                self.state.node().transfer(target, fill);
                (Wait::Transfer(slot), now + timeout)
            }
            Effect::Detach(machine) => {
                self.spawn(now, |_, _| *machine);
                at_once(Outcome::Done)
            }
            Effect::Survey(among) => at_once(Outcome::Candidates(self.state.survey(among))),
            Effect::Lock { deadline } => (Wait::Lock, deadline),
            Effect::Unlock => {
                self.is_locked = false;
                at_once(Outcome::Done)
            }
            Effect::Random => {
                let mut bytes = [0; 16];
                self.random.fill(&mut bytes);
                at_once(Outcome::Random(Ok(u128::from_le_bytes(bytes))))
            }
            Effect::ReadEntry(index) => {
                let (slot, fill) = slot();
                self.state.read_entry(index, fill);
                (Wait::Entry(slot), now + READ_ENTRY_TIME_MAX)
            }
            Effect::Sleep(time) => (Wait::Sleep, now + time),
            Effect::Pause(time) => (Wait::Time(Outcome::Done), now + time),
            Effect::WaitForBootstrap { deadline } => (Wait::BootstrapState, deadline),
        };
        self.tasks.push(Task { wait, deadline, next });
    }

    fn is_ready(&self, task: &Task, now: Instant) -> bool {
        now >= task.deadline
            || match &task.wait {
                Wait::Time(_) => false,
                Wait::Sleep => self.is_cancelled,
                Wait::BootstrapState => {
                    self.is_cancelled || self.jobs.bootstrapper.can_end_bootstrap(now)
                }
                Wait::Lock => !self.is_locked,
                Wait::Responses(slots) => slots.iter().all(|slot| slot.lock().is_some()),
                Wait::Change(slot) => slot.lock().is_some(),
                Wait::Transfer(slot) => slot.lock().is_some(),
                Wait::Entry(slot) => slot.lock().is_some(),
            }
    }

    fn outcome(&mut self, wait: Wait) -> Outcome {
        match wait {
            Wait::Time(outcome) => outcome,
            Wait::Sleep | Wait::BootstrapState => Outcome::Done,
            Wait::Lock => Outcome::Locked(!std::mem::replace(&mut self.is_locked, true)),
            Wait::Responses(slots) => {
                let late = || Err(CallError::Unknown("timeout".to_owned()));
                Outcome::Responses(
                    slots.iter().map(|it| it.lock().take().unwrap_or_else(late)).collect(),
                )
            }
            Wait::Change(slot) => {
                Outcome::Changed(slot.lock().take().unwrap_or(Err(AdminError::Unknown)).map(drop))
            }
            Wait::Transfer(slot) => Outcome::Transferred(slot.lock().take()),
            Wait::Entry(slot) => Outcome::Entry(slot.lock().take().flatten()),
        }
    }
}

/// An empty slot, and the callback that fills it.
pub(crate) fn slot<T: Send + 'static>() -> (Slot<T>, Box<dyn FnOnce(T) + Send>) {
    let slot = Slot::default();
    let filled = Arc::clone(&slot);
    (slot, Box::new(move |result| *filled.lock() = Some(result)))
}
