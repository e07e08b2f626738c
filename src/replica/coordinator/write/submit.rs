//! Drives a write that has a request id, by which replicas apply it once however often it is sent.
//! The state machine [`Write`] picks each step, and a [`Submission`] carries it out: it proposes
//! the write here, forwards it to the leader, or sets the timer for a retry.

use super::spill::Spilled;
use super::{WriteDone, check_texts};
use crate::activity::{Activity, Client, TEXT_WITHDRAWN};
use crate::coordinator::machine::write::{Step, Write};
use crate::coordinator::routing::leader::Route;
use crate::coordinator::{Coordinator, Error, activity};
use crate::node::upgrade::{RISING_INTERVAL, rising_deadline};
use ferrolite_base::auth::Callers;
use ferrolite_base::command::{Action, RequestId};
use ferrolite_base::sys::{clock, long_writes, random};
use ferrolite_transport::net::call::{Call, WriteCall};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub struct Submission {
    coordinator: Arc<Coordinator>,
    write: Write,
    /// The users to whom the leader must permit the action.
    callers: Callers,
    /// Lists the write for operators, who may cancel it. `None` if the store is not open.
    activity: Option<Activity>,
    /// Between its attempts, a long write is only here.
    spilled: Option<Spilled>,
    may_block: bool,
    /// Until when it waits for the feature level to rise.
    held_until: Instant,
    done: WriteDone,
}

impl Submission {
    pub fn new(
        coordinator: Arc<Coordinator>,
        action: Action,
        request: RequestId,
        callers: Callers,
        timeout: Duration,
        done: WriteDone,
    ) -> Box<Submission> {
        let election = coordinator.restart.election_wait();
        let applied = coordinator.replica.applied_index();
        // The first byte only tells which kind of id this is.
        let key = request.is_from_client().then(|| &request.key()[1..]);
        let register =
            |node| activity::begin_write(node, Client { callers: &callers, key }, &action);
        let activity = coordinator.replica.opened().map(register);
        if let Some(activity) = &activity {
            activity.sent_as(&request);
        }
        let write = Write::new(clock::now(), (action, request), timeout, election, applied);
        let held_until = rising_deadline(clock::now(), timeout);
        Box::new(Submission {
            coordinator,
            write,
            callers,
            activity,
            spilled: None,
            may_block: true,
            held_until,
            done,
        })
    }

    /// As [`Submission::attempt`], on a thread that must not block.
    pub fn attempt_without_waiting(mut self: Box<Self>) {
        self.may_block = false;
        self.attempt();
    }

    pub fn attempt(mut self: Box<Self>) {
        let coordinator = Arc::clone(&self.coordinator);
        // A follower checks this too, because a leader of the previous release would not.
        let hold = coordinator.replica.level_hold();
        if hold.is_err() && clock::now() < self.held_until {
            self.may_block = false;
            return self.carry_out(Step::RetryAt(clock::now() + RISING_INTERVAL));
        }
        let route = hold.and_then(|()| coordinator.route()).and_then(|route| match route {
            Route::Here(node) if node.is_quarantined() => Err(Error::Quarantined),
            route => Ok(route),
        });
        let spilled = self.spilled.as_ref().filter(|_| route.is_ok());
        let room = spilled.map(|it| long_writes::admit(it.length(), Duration::ZERO));
        if let Some(None) = room {
            let step = self.write.postpone(clock::now());
            return self.carry_out(step);
        }
        let route = route.and_then(|route| self.restore().map(|()| route));
        let destination = route.as_ref().map(Route::destination).map_err(Error::clone);
        let step = self.write.attempt(clock::now(), destination);
        match (self.make_room(step), route) {
            (Step::Propose { payload, may_block }, Ok(Route::Here(node))) => {
                // Later attempts run on the timer's thread, which must not block.
                let node =
                    if may_block && self.may_block { node.clone() } else { node.without_waiting() };
                let applied = Box::new(move |applied| {
                    let step = self.write.applied_here(clock::now(), applied);
                    self.carry_out(step);
                });
                node.propose_encoded(payload, applied);
            }
            (Step::Forward { payload, timeout }, Ok(Route::Leader(leader))) => {
                let address = leader.address.clone();
                let call = Call::Write(WriteCall { payload }).in_name_of(self.callers.clone());
                let on_response = Box::new(move |response| {
                    let step = self.write.on_response(clock::now(), response, address);
                    self.carry_out(step);
                });
                leader.call_while_it_leads(call, timeout, on_response);
            }
            (step, _) => self.carry_out(step),
        }
    }

    /// Refuses a write that is too large before the leader receives it, and spills a long one.
    fn make_room(&mut self, step: Step) -> Step {
        if let Step::Propose { payload, .. } | Step::Forward { payload, .. } = &step
            && self.spilled.is_none()
            && Spilled::suits(payload)
        {
            if let Some(refusal) = self.refusal(payload) {
                return self.write.attempt(clock::now(), Err(refusal));
            }
            // Without disk space it stays in memory, because it may be a delete.
            self.spilled = Spilled::new(&self.coordinator.settings.data_dir, payload).ok();
        }
        if self.spilled.is_some() {
            self.write.drop_statements();
        }
        step
    }

    fn refusal(&self, payload: &[u8]) -> Option<Error> {
        let node = self.coordinator.replica.opened()?;
        let checked = node.check_entry(payload).map_err(Error::NoSpace);
        let refusal = checked.and_then(|()| check_texts(node, self.write.action())).err()?;
        // The client may repeat a write that was stored before a smaller member lowered the limit.
        let is_stored = matches!(node.readers().outcome_of(self.write.request()), Ok(Some(_)));
        (!is_stored).then_some(refusal)
    }

    fn restore(&mut self) -> Result<(), Error> {
        if let Some(spilled) = &self.spilled {
            self.write.restore(spilled.read()?);
        }
        Ok(())
    }

    /// Makes another attempt, unless somebody has tried to cancel the write. The leader may have
    /// confirmed that cancellation while its response to the write was lost.
    fn retry(mut self: Box<Self>) {
        if !self.activity.as_ref().is_some_and(Activity::is_unwanted) {
            return self.attempt();
        }
        let step = self.write.attempt(clock::now(), Err(Error::Request(TEXT_WITHDRAWN.to_owned())));
        self.carry_out(step);
    }

    fn carry_out(mut self: Box<Self>, step: Step) {
        match step {
            Step::Propose { .. } | Step::Forward { .. } => unreachable!("only an attempt sends"),
            Step::RetryAt(at) => drop(self.coordinator.timer().clone().at(at, || self.retry())),
            Step::DrawId { after } => {
                let step = self.write.renew_id(clock::now(), random_id(), after);
                if let Some(activity) = &self.activity {
                    activity.sent_as(self.write.request());
                }
                self.carry_out(step);
            }
            Step::Finish(result) => {
                self.activity = None;
                (self.done)(result);
            }
        }
    }
}

pub(super) fn random_id() -> Result<[u8; 16], Error> {
    random::bytes().map_err(Error::no_random_numbers)
}
