//! Asks the leader for the write lock, keeps it and gives it back: see `node::raft_turns`.
//!
//! The timer renews the lease, so that no wait for this node counts as silence of the client.

use crate::auth::{Callers, Operation};
use crate::coordinator::leader::{Place, error_of};
use crate::coordinator::timer::TimerKey;
use crate::coordinator::{Coordinator, Done, Error};
use crate::net::call::{Call, CallAnswer, TurnStep};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Far below the lease, also below the 1.2 s of a leader of release 0.2.0.
const RENEW_INTERVAL: Duration = Duration::from_millis(400);
/// For a call whose answer nobody awaits.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The write lock as a transaction has it, or has asked for it. Dropping it gives it back.
pub struct Turn(Arc<Claim>);

struct Claim {
    coordinator: Arc<Coordinator>,
    id: u64,
    callers: Callers,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// When the lock is given up: the transaction has waited too long, or its client is silent.
    ends: Option<Instant>,
    /// Set as long as the leader may have the transaction on its list.
    renewal: Option<TimerKey>,
}

impl Turn {
    pub fn new(coordinator: Arc<Coordinator>, id: u64, callers: Callers) -> Turn {
        Turn(Arc::new(Claim { coordinator, id, callers, state: Mutex::default() }))
    }

    /// `done` runs when the transaction can begin: this node has applied everything before the
    /// turn, and is as fresh as for a linearizable read. It may take `timeout` to get there. At
    /// `waits_until` the transaction leaves the queue and begins without the lock.
    pub fn take(&self, waits_until: Instant, timeout: Duration, done: Done<()>) {
        let mut state = self.0.state.lock();
        state.ends = Some(waits_until);
        self.0.renew_later(&mut state);
        drop(state);
        let claim = Arc::clone(&self.0);
        let granted = move |index: Result<_, Error>| match index {
            Ok(index) => {
                claim.state.lock().ends = None;
                claim.coordinator.when_applied(index, timeout, done);
            }
            Err(error) => done(Err(error)),
        };
        match self.0.coordinator.place() {
            Err(error) => granted(Err(error)),
            Ok(Place::Here(node)) => {
                node.take_turn(self.0.id, Box::new(|index| granted(index.map_err(Error::from))));
            }
            Ok(Place::Leader(leader)) => {
                let coordinator = Arc::clone(&self.0.coordinator);
                let answered = Box::new(move |answer| match (answer, coordinator.node()) {
                    (Ok(CallAnswer::Readable { term, index, .. }), Ok(node)) => {
                        node.hear_commit(term, index);
                        granted(Ok(index));
                    }
                    (Err(_), _) => granted(Err(Error::NotLeader)),
                    (answer, _) => granted(Err(error_of(answer, Operation::Execute))),
                });
                let call = Call::Turn { id: self.0.id, step: TurnStep::Take };
                let call = call.in_name_of(self.0.callers.clone());
                leader.call_while_it_leads(call, timeout, answered);
            }
        }
    }

    /// A request of the client has begun.
    pub fn begin_request(&self) {
        self.0.state.lock().ends = None;
    }

    /// The request is answered, and the client's silence begins.
    pub fn end_request(&self) {
        let times = self.0.coordinator.node().map(|node| node.write_lock_times());
        self.0.state.lock().ends = Some(Instant::now() + times.unwrap_or_default().idle);
    }

    /// The transaction goes on without the lock.
    pub fn give_back(&self) {
        if self.stop_renewing() {
            self.0.tell(TurnStep::End);
        }
    }

    /// Enough if the leader has ended the turn, because it got the COMMIT. False: it was over.
    pub fn stop_renewing(&self) -> bool {
        let renewal = self.0.state.lock().renewal.take();
        renewal.map(|renewal| self.0.coordinator.timer().cancel(renewal)).is_some()
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.give_back();
    }
}

impl Claim {
    fn renew_later(self: &Arc<Self>, state: &mut State) {
        let (timer, claim) = (self.coordinator.timer(), Arc::downgrade(self));
        let next = Instant::now() + RENEW_INTERVAL;
        let renewal = timer.at(state.ends.map_or(next, |ends| ends.min(next)), move || {
            claim.upgrade().inspect(Claim::renew);
        });
        state.renewal.replace(renewal).inspect(|earlier| timer.cancel(*earlier));
    }

    fn renew(self: &Arc<Self>) {
        let mut state = self.state.lock();
        if state.renewal.take().is_none() {
            return;
        }
        let is_over = state.ends.is_some_and(|ends| Instant::now() >= ends);
        if !is_over {
            self.renew_later(&mut state);
        }
        drop(state);
        self.tell(if is_over { TurnStep::End } else { TurnStep::Renew });
    }

    /// Nobody waits for the answer. If the message is lost, the lease runs out.
    fn tell(&self, step: TurnStep) {
        match self.coordinator.place() {
            Ok(Place::Here(node)) => node.keep_turn(self.id, step == TurnStep::Renew),
            Ok(Place::Leader(leader)) => {
                let call = Call::Turn { id: self.id, step }.in_name_of(self.callers.clone());
                leader.call(call, CALL_TIMEOUT, Box::new(|_| {}));
            }
            Err(_) => {}
        }
    }
}
