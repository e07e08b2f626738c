//! Asks the leader for a turn, keeps it and gives it back: see `node::raft_turns`.

use crate::auth::{Callers, Operation};
use crate::coordinator::leader::{Place, error_of};
use crate::coordinator::{Coordinator, Done, Error};
use crate::net::call::{Call, CallAnswer, TurnStep};
use crate::node::TURN_WAIT_MAX;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The leader hears at most this often that the transaction is still active.
const RENEW_INTERVAL: Duration = Duration::from_millis(200);
/// For a call to the leader, besides the time in the queue.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// A turn that a transaction has, or has asked for. Dropping it gives it back.
pub struct Turn {
    coordinator: Arc<Coordinator>,
    id: u64,
    callers: Callers,
    renewed: Instant,
    /// The leader has ended it, because it got the COMMIT.
    pub is_over: bool,
}

impl Turn {
    pub fn new(coordinator: Arc<Coordinator>, id: u64, callers: Callers) -> Turn {
        Turn { coordinator, id, callers, renewed: Instant::now(), is_over: false }
    }

    /// `done` runs when the transaction can begin: this node has applied everything before the
    /// turn, and is as fresh as for a linearizable read. It may take `timeout` to get there.
    pub fn take(&self, timeout: Duration, done: Done<()>) {
        let coordinator = Arc::clone(&self.coordinator);
        match self.coordinator.place() {
            Err(error) => done(Err(error)),
            Ok(Place::Here(node)) => node.take_turn(
                self.id,
                Box::new(move |index| match index {
                    Ok(index) => coordinator.when_applied(index, timeout, done),
                    Err(error) => done(Err(error.into())),
                }),
            ),
            Ok(Place::Leader(leader)) => {
                let call = Call::Turn { id: self.id, step: TurnStep::Take };
                let answered = Box::new(move |answer| match (answer, coordinator.node()) {
                    (Ok(CallAnswer::Readable { term, index, .. }), Ok(node)) => {
                        node.hear_commit(term, index);
                        coordinator.when_applied(index, timeout, done);
                    }
                    (Err(_), _) => done(Err(Error::NotLeader)),
                    (answer, _) => done(Err(error_of(answer, Operation::Execute))),
                });
                let call = call.in_name_of(self.callers.clone());
                leader.call_while_it_leads(
                    call,
                    timeout.min(TURN_WAIT_MAX + CALL_TIMEOUT),
                    answered,
                );
            }
        }
    }

    pub fn renew(&mut self) {
        if self.renewed.elapsed() >= RENEW_INTERVAL {
            self.renewed = Instant::now();
            self.tell(TurnStep::Renew);
        }
    }

    /// Nobody waits for the answer. If the message is lost, the turn runs out.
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

impl Drop for Turn {
    fn drop(&mut self) {
        if !self.is_over {
            self.tell(TurnStep::End);
        }
    }
}
