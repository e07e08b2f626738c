//! What a node tells its cluster after a start. A founder tells the others that the cluster is
//! formed. A member that was started with `-join` announces its address. Both run while the node
//! already serves requests.

use super::form::{FormError, Formation};
use super::join::{JoinError, Joiner, join_through};
use crate::cluster::addresses::lookup::PeerLookup;
use crate::cluster::identity;
use crate::cluster::membership::readmit::Removals;
use crate::cluster::runtime::ask::RequestError;
use crate::cluster::runtime::control::NodeControl;
use crate::cluster::runtime::jobs::Background;
use crate::cluster::runtime::step::{Context, Step, ask_all, sleep};
use crate::node::Origin;
use crate::node::history::epoch::Epoch;
use ferrolite_transport::net::call::{Call, CallAnswer, FailureKind, JoinRequest};
use raft::{ClusterId, Incarnation, Member, Membership};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The timeout of one round in which the founder tells the others, the pause after it, and the
/// number of rounds. A node that hears nothing asks by itself.
const FORMED_TIMEOUT: Duration = Duration::from_secs(1);
const FORMED_PAUSE: Duration = Duration::from_millis(250);
const FORMED_ROUNDS: usize = 20;
/// How long a member of a cluster that was formed with `-bootstrap-expect` waits for a leader
/// before it asks to join again.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(5);
/// The pause between two rounds of a node that no one has let in.
const KEEP_ASKING_INTERVAL: Duration = Duration::from_secs(3);
/// The pause between two checks whether a leader is known.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// See [`Cluster::refuse_to_join_elsewhere`](crate::cluster::Cluster::refuse_to_join_elsewhere).
pub(in crate::cluster) fn refuse_to_join_elsewhere(
    cx: &Context,
    control: &dyn NodeControl,
    formation: &Formation,
) -> Step<Result<(), FormError>> {
    let flags = &cx.settings.flags;
    let has_lived = matches!(formation.origin, Origin::Existing);
    // A recovered node may still have the flags with which it joined the old cluster.
    if !has_lived
        || Epoch::read(&cx.settings.data_dir, control.cluster()).is_some()
        || !cx.is_alone(control)
        || flags.join.is_empty()
        || flags.bootstrap_expect > 0
    {
        return Step::Done(Ok(()));
    }
    of_other_clusters(cx, control.cluster(), flags.join.clone())
        .map(cx, |_, others| if others.is_empty() { Ok(()) } else { Err(FormError::OnlyNode) })
}

/// Returns the addresses at which nodes of other clusters respond.
fn of_other_clusters(cx: &Context, own: ClusterId, addresses: Vec<String>) -> Step<Vec<String>> {
    let calls = addresses.iter().map(|address| (address.clone(), Call::Meta)).collect();
    ask_all(calls, FORMED_TIMEOUT).map(cx, move |_, responses| {
        let other = |(address, response)| match response {
            Ok(CallAnswer::Meta(meta)) if meta.cluster.is_some_and(|it| it != own) => Some(address),
            _ => None,
        };
        addresses.into_iter().zip(responses).filter_map(other).collect()
    })
}

/// The incarnation of this node. It is on disk since the log was opened.
pub(in crate::cluster) fn saved_incarnation(cx: &Context) -> Option<Incarnation> {
    match identity::read(&cx.settings.data_dir, &cx.settings.node) {
        Ok(identity) => identity.map(|identity| identity.incarnation),
        Err(error) => {
            log::error!(target: "cluster-join", "this node does not announce itself: {error}");
            None
        }
    }
}

/// Tells the members in `left` that the cluster is formed.
fn announce_formed(
    cx: &Context,
    cluster: ClusterId,
    membership: Membership,
    mut left: Vec<Member>,
    round: usize,
) -> Step<()> {
    let call = Call::Formed { cluster, membership: membership.clone() };
    let calls = left.iter().map(|member| (member.address.to_string(), call.clone())).collect();
    ask_all(calls, FORMED_TIMEOUT).then(cx, move |cx, responses| {
        let mut responses = responses.into_iter();
        left.retain(|Member { id, .. }| match responses.next().expect("every call has its answer") {
            Ok(CallAnswer::Done) => false,
            Ok(CallAnswer::Failed(failure)) if failure.kind == FailureKind::NotReady => true,
            other @ Ok(_) => {
                log::warn!(target: "cluster-bootstrap", "node {id} cannot join: {}", RequestError::from(other));
                false
            }
            Err(_) => true,
        });
        if left.is_empty() || round == FORMED_ROUNDS {
            return Step::Done(());
        }
        cx.after(FORMED_PAUSE, move |cx| announce_formed(cx, cluster, membership, left, round + 1))
    })
}

/// Waits a while for a leader. Returns whether this node is a member at its current address.
fn is_member_here(cx: &Context, deadline: Instant) -> Step<bool> {
    let has_leader = cx.node().leader().is_some();
    if !has_leader && cx.now < deadline {
        return sleep(LEADER_POLL_INTERVAL).then(cx, move |cx, ()| match cx.is_cancelled {
            true => Step::Done(true),
            false => is_member_here(cx, deadline),
        });
    }
    let here =
        |member: &Member| member.id == cx.settings.node && *member.address == *cx.settings.address;
    Step::Done(has_leader && cx.node().configuration().members.iter().any(here))
}

/// Tells the cluster about this start.
pub(in crate::cluster) struct Announcer {
    pub lookup: Arc<PeerLookup>,
    pub removals: Arc<Removals>,
}

impl Announcer {
    pub(in crate::cluster) fn announce(
        self,
        cx: &Context,
        formation: &Formation,
    ) -> Option<Background> {
        if cx.has_registry && matches!(formation.origin, Origin::Existing) {
            log::info!(
                target: "disco",
                "preexisting node configuration detected, not registering with discovery service"
            );
        }
        match formation.origin.clone() {
            Origin::Formed { membership, .. } if membership.members().len() == 1 => None,
            Origin::Formed { cluster, membership } => {
                let mut others = membership.members().to_vec();
                others.retain(|member| member.id != cx.settings.node);
                Some(("announce", announce_formed(cx, cluster, membership, others, 1)))
            }
            // A node that removes itself at every stop joins again at every start.
            Origin::Existing if cx.settings.seeks_peers() || cx.settings.leaves_at_stop => {
                Some(("join", self.announce_address(cx, saved_incarnation(cx)?)))
            }
            Origin::Existing | Origin::Joined { .. } => None,
        }
    }

    fn announce_address(self, cx: &Context, incarnation: Incarnation) -> Step<()> {
        if cx.settings.flags.bootstrap_expect == 0 {
            return self.rejoin(cx, incarnation);
        }
        is_member_here(cx, cx.now + LEADER_WAIT_MAX).then(cx, move |cx, is_member| {
            if !is_member {
                return self.rejoin(cx, incarnation);
            }
            log::info!(target: "cluster-bootstrap", "boot operation marked done");
            Step::Done(())
        })
    }

    /// A member asks to join again. So its leader learns its address, and adds it again if it was
    /// removed. A member does not depend on the response. A node that was removed hears no leader,
    /// so it keeps asking until it is added.
    fn rejoin(self, cx: &Context, incarnation: Incarnation) -> Step<()> {
        if cx.is_alone(cx.node()) {
            return Step::Done(());
        }
        self.lookup.others(cx).then(cx, move |cx, targets| {
            let mut joiner = Joiner::new(&cx.settings, incarnation, targets.clone());
            joiner.request.has_log = true;
            of_other_clusters(cx, cx.node().cluster(), targets)
                .then(cx, |cx, strangers| self.rejoin_without(cx, joiner, &strangers))
        })
    }

    fn rejoin_without(self, cx: &Context, mut joiner: Joiner, strangers: &[String]) -> Step<()> {
        for target in strangers {
            log::error!(
                target: "cluster-join",
                "the node at {target} belongs to another cluster than this one, which has data of its own: not joining it"
            );
        }
        joiner.targets.retain(|target| !strangers.contains(target));
        if joiner.targets.is_empty() {
            return Step::Done(());
        }
        let request = joiner.request.clone();
        joiner.run(cx).then(cx, |cx, joined| match joined {
            Err(JoinError::Failed) => {
                KeepAsking { announcer: self, request, logged: String::new() }.round(cx)
            }
            _ => Step::Done(()),
        })
    }
}

/// A member that asks until it is added, hears a leader, or hears that an operator has removed it.
struct KeepAsking {
    announcer: Announcer,
    request: JoinRequest,
    /// The failures of the last round. Only changes are logged.
    logged: String,
}

impl KeepAsking {
    fn round(self, cx: &Context) -> Step<()> {
        cx.after(KEEP_ASKING_INTERVAL, |cx| {
            if cx.node().leader().is_some() || self.announcer.removals.has_own() {
                return Step::Done(());
            }
            self.announcer
                .lookup
                .others(cx)
                .then(cx, |cx, targets| self.ask(cx, targets, Vec::new()))
        })
    }

    /// Asks the first target that has not failed in this round.
    fn ask(mut self, cx: &Context, targets: Vec<String>, mut failures: Vec<String>) -> Step<()> {
        let Some(target) = targets.get(failures.len()).cloned() else {
            let line = failures.join("; ");
            if line != self.logged {
                log::warn!(target: "cluster-join", "this node has no contact with a leader and keeps trying to join ({line})");
                self.logged = line;
            }
            return self.round(cx);
        };
        join_through(cx, &target, &self.request).then(cx, move |cx, joined| match joined {
            Ok((_, address)) => {
                log::info!(target: "cluster-join", "successfully joined cluster at {address}");
                Step::Done(())
            }
            Err(why) => {
                failures.push(format!("{target}: {why}"));
                self.ask(cx, targets, failures)
            }
        })
    }
}
