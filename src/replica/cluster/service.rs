//! Answers the calls of other nodes about the membership.

use super::bootstrap_state::BootstrapState;
use super::form::is_member;
use super::identity::ClusterPlan;
use super::reaped;
use super::step::{Context, Step};
use crate::net::call::{Call, CallAnswer, Candidate, not_ready, refused};
use raft::NodeId;
use std::time::Duration;

/// How long the leader tries to add a node. The node asks again every second.
const JOIN_TIME_MAX: Duration = Duration::from_secs(3);
/// How long the leader tries to remove a node.
const REMOVE_TIME_MAX: Duration = Duration::from_secs(5);

impl Context<'_> {
    /// Answers a call from another node, or from this node's own API if it leads.
    pub(crate) fn answer(&self, call: Call) -> Step<CallAnswer> {
        match call {
            Call::History(request) => match reaped::request_in(&request) {
                Some(request) => self.on_reaped(&request),
                None => self.on_history(&request),
            },
            Call::Notify(candidate) => self.on_notify(candidate),
            Call::Promise { founder, cluster, membership } => {
                let plan = ClusterPlan { cluster, membership };
                Step::Done(self.answer_bootstrap(|state| state.on_promise_request(&founder, plan)))
            }
            Call::Formed { cluster, membership } => Step::Done(match self.control() {
                Some(control) if control.cluster() == cluster => CallAnswer::Done,
                Some(_) => refused("belongs to another cluster"),
                None => self.answer_bootstrap(|state| state.on_formed(cluster, &membership)),
            }),
            Call::Join(_) if !self.is_leader() => Step::Done(self.not_leader()),
            Call::Join(request) => self.admit(request, self.now + JOIN_TIME_MAX),
            Call::Readmit(request) => Step::Done(self.on_readmission(&request)),
            Call::Remove { id } => self.remove(NodeId(id.into()), self.now + REMOVE_TIME_MAX),
            Call::StepDown { target, wait } => {
                self.step_down(target.map(|id| NodeId(id.into())), wait)
            }
            _ => Step::Done(refused("not a membership request")),
        }
    }

    /// Handles a node that waits for a cluster. A member answers at once. A node that also waits
    /// first checks that the address of the other one can be resolved.
    fn on_notify(&self, candidate: Candidate) -> Step<CallAnswer> {
        if let Some(control) = self.control() {
            let (members, id) = (control.configuration().members, candidate.id.as_str());
            return Step::Done(
                match is_member(&members, &NodeId(id.into()), candidate.incarnation) {
                    true => CallAnswer::Joined { cluster: control.cluster() },
                    false => CallAnswer::Done,
                },
            );
        }
        if self.settings.flags.bootstrap_expect == 0 {
            return Step::Done(self.answer_bootstrap(|state| state.on_notify(candidate, 0)));
        }
        self.resolve(&candidate.address, self.now + JOIN_TIME_MAX).map(self, |cx, resolved| {
            match resolved {
                Ok(()) => {
                    cx.answer_bootstrap(|state| state.on_notify(candidate, cx.bootstrap_ms(cx.now)))
                }
                Err(error) => cx.failed(error),
            }
        })
    }

    /// Uses the bootstrap state to answer. A node whose database is being opened has no bootstrap
    /// state; it can say more when it is asked again.
    fn answer_bootstrap(&self, act: impl FnOnce(&mut BootstrapState) -> CallAnswer) -> CallAnswer {
        match self.bootstrap_state.lock().as_mut() {
            Some(state) => act(state),
            None if self.control().is_some() => refused("belongs to a cluster"),
            None => not_ready("node is starting"),
        }
    }
}
