//! The protocol between the state machines of this module and their driver.
//!
//! A machine never waits. It gets a [`Context`] with the time and returns a [`Step`]: its result,
//! or one [`Effect`] together with its next state, a function that takes the [`Outcome`] of that
//! effect. `driver` performs the effects on a thread, `tasks` in virtual time.

use super::state::ClusterState;
use crate::cluster::disco::discovery::{DiscoveryError, Registration};
use crate::node::handle::AdminError;
use crate::node::history::epoch::LogPoint;
use crate::node::leadership::candidates::{Among, Candidate};
use ferrolite_transport::net::CallError;
use ferrolite_transport::net::call::{Call, CallAnswer};
use raft::{Change, Index, NodeId};
use std::io;
use std::ops::Deref;
use std::time::{Duration, Instant};

/// Longer than any process runs: a hundred years.
pub(in crate::cluster) const FOREVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);
/// The pause between two checks of the node's state.
pub(in crate::cluster) const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long the log may take to return an entry.
pub(super) const READ_ENTRY_TIME_MAX: Duration = Duration::from_secs(2);

/// The response to a call, or why there is none.
pub(in crate::cluster) type CallResult = Result<CallAnswer, CallError>;

/// What every machine may read during one step. It holds the state of no job.
pub struct Context<'a> {
    pub state: &'a ClusterState,
    pub now: Instant,
    /// The process is stopping.
    pub is_cancelled: bool,
    /// The calls of this node have no credentials.
    pub is_anonymous: bool,
}

impl Deref for Context<'_> {
    type Target = ClusterState;

    fn deref(&self) -> &ClusterState {
        self.state
    }
}

/// What a machine wants from its driver. Each has a function below that gives its outcome a type.
pub enum Effect {
    /// Call these addresses at the same time.
    Ask {
        calls: Vec<(String, Call)>,
        timeout: Duration,
    },
    /// Ask the discovery service where other nodes may be.
    LookUp,
    /// Leaves the address of this member in the registry, and reads those of the others.
    ExchangeAddresses,
    /// Register with the key-value service.
    Register {
        founder: u64,
        is_voter: bool,
    },
    Resolve {
        address: String,
        deadline: Instant,
    },
    /// Find the first of these addresses that serves HTTP.
    Probe(Vec<String>),
    Change {
        change: Change,
        deadline: Instant,
    },
    Transfer {
        target: Option<NodeId>,
        timeout: Duration,
    },
    /// Run this machine in the background, and drop its response.
    Detach(Box<Step<CallAnswer>>),
    /// Ask these voters whether they are fit to lead.
    Survey(Among),
    /// Take the lock that makes membership changes wait for each other.
    Lock {
        deadline: Instant,
    },
    Unlock,
    Random,
    /// Hash this entry of the running node's log.
    ReadEntry(Index),
    /// Wait, but not if the process stops.
    Sleep(Duration),
    /// Wait, even if the process stops.
    Pause(Duration),
    /// Sleep until `Bootstrapper::can_end_bootstrap`, or until the deadline.
    WaitForBootstrap {
        deadline: Instant,
    },
}

impl Effect {
    /// Whether a machine must hold the lock of `Effect::Lock`. It covers the questions of `readmit`
    /// too, so that no other change comes between a question and its change.
    pub(super) fn needs_lock(&self) -> bool {
        match self {
            Effect::Change { .. } | Effect::Unlock => true,
            Effect::Ask { calls, .. } => {
                calls.iter().any(|(_, call)| matches!(call, Call::Readmit(_)))
            }
            _ => false,
        }
    }
}

/// What came of an [`Effect`].
#[derive(Debug)]
pub enum Outcome {
    /// In the order of the calls.
    Responses(Vec<CallResult>),
    Targets(Result<Vec<String>, DiscoveryError>),
    Registered(Result<Registration, DiscoveryError>),
    Resolved(io::Result<()>),
    ServesHttp(Option<String>),
    /// `AdminError::Unknown` after the deadline.
    Changed(Result<(), AdminError>),
    /// The new leader. `None` after the timeout.
    Transferred(Option<Result<NodeId, AdminError>>),
    Candidates(Vec<Candidate>),
    Locked(bool),
    Random(io::Result<u128>),
    Entry(Option<LogPoint>),
    /// For the effects that have no result.
    Done,
}

/// The state of a machine that waits for an outcome.
pub(crate) type Next<T> = Continuation<Outcome, T>;

type Continuation<T, U> = Box<dyn FnOnce(&Context, T) -> Step<U> + Send>;

/// What a machine with the result `T` returns.
#[must_use]
pub enum Step<T> {
    Done(T),
    Wait(Effect, Next<T>),
}

impl<T: 'static> Step<T> {
    /// Continues with `next` when this machine has its result.
    pub fn then<U: 'static>(
        self,
        cx: &Context,
        next: impl FnOnce(&Context, T) -> Step<U> + Send + 'static,
    ) -> Step<U> {
        self.then_boxed(cx, Box::new(next))
    }

    /// This is compiled once for each pair of types, and not for each of hundreds of closures.
    fn then_boxed<U: 'static>(self, cx: &Context, next: Continuation<T, U>) -> Step<U> {
        match self {
            Step::Done(result) => next(cx, result),
            Step::Wait(effect, rest) => {
                Step::Wait(effect, Box::new(|cx, outcome| rest(cx, outcome).then_boxed(cx, next)))
            }
        }
    }

    /// As `then`, for a last step that has no effect.
    pub fn map<U: 'static>(
        self,
        cx: &Context,
        last: impl FnOnce(&Context, T) -> U + Send + 'static,
    ) -> Step<U> {
        self.then(cx, |cx, result| Step::Done(last(cx, result)))
    }
}

impl<T: 'static, E: 'static> Step<Result<T, E>> {
    /// As `then`, but an error ends the machine.
    pub fn and_then<U: 'static>(
        self,
        cx: &Context,
        next: impl FnOnce(&Context, T) -> Step<Result<U, E>> + Send + 'static,
    ) -> Step<Result<U, E>> {
        self.then(cx, |cx, result| next(cx, check!(result)))
    }
}

/// The operator `?` for a function that returns a `Step<Result<..>>`.
macro_rules! check {
    ($result:expr) => {
        match $result {
            Ok(value) => value,
            Err(error) => return Step::Done(Err(error.into())),
        }
    };
}
pub(in crate::cluster) use check;

/// A machine of one effect, whose result is the content of that variant of [`Outcome`].
macro_rules! effect {
    ($effect:expr => $variant:ident) => {
        Step::Wait(
            $effect,
            Box::new(|_, outcome| match outcome {
                Outcome::$variant(result) => Step::Done(result),
                other => unreachable!("the outcome of another effect: {other:?}"),
            }),
        )
    };
    ($effect:expr) => {
        Step::Wait($effect, Box::new(|_, _| Step::Done(())))
    };
}

pub(in crate::cluster) fn ask_all(
    calls: Vec<(String, Call)>,
    timeout: Duration,
) -> Step<Vec<CallResult>> {
    effect!(Effect::Ask { calls, timeout } => Responses)
}

pub(in crate::cluster) fn look_up() -> Step<Result<Vec<String>, DiscoveryError>> {
    effect!(Effect::LookUp => Targets)
}

pub(in crate::cluster) fn exchange_addresses() -> Step<Result<Vec<String>, DiscoveryError>> {
    effect!(Effect::ExchangeAddresses => Targets)
}

pub(in crate::cluster) fn register(
    founder: u64,
    is_voter: bool,
) -> Step<Result<Registration, DiscoveryError>> {
    effect!(Effect::Register { founder, is_voter } => Registered)
}

pub(in crate::cluster) fn resolve(address: String, deadline: Instant) -> Step<io::Result<()>> {
    effect!(Effect::Resolve { address, deadline } => Resolved)
}

pub(in crate::cluster) fn probe(addresses: Vec<String>) -> Step<Option<String>> {
    effect!(Effect::Probe(addresses) => ServesHttp)
}

pub(in crate::cluster) fn change(
    change: Change,
    deadline: Instant,
) -> Step<Result<(), AdminError>> {
    effect!(Effect::Change { change, deadline } => Changed)
}

pub(in crate::cluster) fn transfer(
    target: Option<NodeId>,
    timeout: Duration,
) -> Step<Option<Result<NodeId, AdminError>>> {
    effect!(Effect::Transfer { target, timeout } => Transferred)
}

pub(in crate::cluster) fn detach(machine: Step<CallAnswer>) -> Step<()> {
    effect!(Effect::Detach(Box::new(machine)))
}

pub(in crate::cluster) fn survey(among: Among) -> Step<Vec<Candidate>> {
    effect!(Effect::Survey(among) => Candidates)
}

pub(in crate::cluster) fn random() -> Step<io::Result<u128>> {
    effect!(Effect::Random => Random)
}

pub(in crate::cluster) fn read_entry(index: Index) -> Step<Option<LogPoint>> {
    effect!(Effect::ReadEntry(index) => Entry)
}

pub(in crate::cluster) fn sleep(time: Duration) -> Step<()> {
    effect!(Effect::Sleep(time))
}

pub(in crate::cluster) fn pause(time: Duration) -> Step<()> {
    effect!(Effect::Pause(time))
}

pub(in crate::cluster) fn wait_for_bootstrap(deadline: Instant) -> Step<()> {
    effect!(Effect::WaitForBootstrap { deadline })
}

/// A duration of at least `min` and less than twice as much.
pub(in crate::cluster) fn jitter(min: Duration, random: u128) -> Duration {
    min + Duration::from_millis((random % min.as_millis()) as u64)
}

impl Context<'_> {
    pub(in crate::cluster) fn ask(
        &self,
        address: &str,
        call: Call,
        timeout: Duration,
    ) -> Step<CallResult> {
        ask_all(vec![(address.to_owned(), call)], timeout)
            .map(self, |_, mut responses| responses.pop().expect("every call has its answer"))
    }

    pub(in crate::cluster) fn time_until(&self, deadline: Instant) -> Duration {
        deadline.saturating_duration_since(self.now)
    }

    /// Continues with `next` after this time, unless the process stops.
    pub(in crate::cluster) fn after(
        &self,
        time: Duration,
        next: impl FnOnce(&Context) -> Step<()> + Send + 'static,
    ) -> Step<()> {
        sleep(time).then(self, |cx, ()| if cx.is_cancelled { Step::Done(()) } else { next(cx) })
    }

    /// Runs `body` while no other membership change runs. `None`: one still ran at the deadline.
    pub(in crate::cluster) fn exclusively<T: Send + 'static>(
        &self,
        deadline: Instant,
        body: impl FnOnce(&Context) -> Step<T> + Send + 'static,
    ) -> Step<Option<T>> {
        effect!(Effect::Lock { deadline } => Locked).then(self, |cx, is_locked| match is_locked {
            true => body(cx)
                .then(cx, |cx, result| effect!(Effect::Unlock).map(cx, |_, ()| Some(result))),
            false => Step::Done(None),
        })
    }

    /// Waits until `condition` holds. Returns false if it does not by the deadline.
    pub(in crate::cluster) fn wait_until(
        &self,
        deadline: Instant,
        condition: impl Fn(&Context) -> bool + Send + 'static,
    ) -> Step<bool> {
        let find = move |cx: &Context| if condition(cx) { Some(()) } else { None };
        self.poll(deadline, find).map(self, |_, found| found.is_some())
    }

    /// Calls `find` until it finds something, or until the deadline.
    pub(in crate::cluster) fn poll<T: 'static>(
        &self,
        deadline: Instant,
        find: impl Fn(&Context) -> Option<T> + Send + 'static,
    ) -> Step<Option<T>> {
        match find(self) {
            None if self.now < deadline => {
                pause(POLL_INTERVAL).then(self, move |cx, ()| cx.poll(deadline, find))
            }
            found => Step::Done(found),
        }
    }
}
