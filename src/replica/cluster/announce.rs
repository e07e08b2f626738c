//! What a node tells its cluster after a start. A founder tells the others that the cluster is
//! formed. A member that was started with `-join` announces its address. Both run while the node
//! already serves requests.

use super::ask::RequestError;
use super::control::NodeControl;
use super::disco::DiscoveryError;
use super::form::{FormError, Formation};
use super::identity;
use super::join::{JoinError, Joiner};
use super::step::{Context, Step, ask_all, look_up, sleep};
use super::watch::Watch;
use crate::net::call::{Call, CallAnswer, FailureKind, JoinRequest};
use crate::node::Origin;
use crate::node::epoch::Epoch;
use raft::{ClusterId, Incarnation, Member, Membership};
use std::collections::HashSet;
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

/// A machine that runs beside the node, with the name of its thread.
pub(super) type Background = (&'static str, Step<()>);

impl Context<'_> {
    /// See [`Cluster::refuse_to_join_elsewhere`](super::Cluster::refuse_to_join_elsewhere).
    pub(crate) fn refuse_to_join_elsewhere(
        &self,
        control: &dyn NodeControl,
        formation: &Formation,
    ) -> Step<Result<(), FormError>> {
        let flags = &self.settings.flags;
        let has_lived = matches!(formation.origin, Origin::Existing);
        // A recovered node may still have the flags with which it joined the old cluster.
        if !has_lived
            || Epoch::read(&self.settings.data_dir, control.cluster()).is_some()
            || !self.is_alone(control)
            || flags.join.is_empty()
            || flags.bootstrap_expect > 0
        {
            return Step::Done(Ok(()));
        }
        self.of_other_clusters(control.cluster(), flags.join.clone())
            .map(self, |_, others| others.is_empty().then_some(()).ok_or(FormError::OnlyNode))
    }

    /// Whether this node is the only member of its cluster.
    pub(super) fn is_alone(&self, control: &dyn NodeControl) -> bool {
        let members = control.configuration().members;
        matches!(members.as_slice(), [member] if member.id == self.settings.node)
    }

    /// Returns the addresses at which nodes of other clusters answer.
    fn of_other_clusters(&self, own: ClusterId, addresses: Vec<String>) -> Step<Vec<String>> {
        let calls = addresses.iter().map(|address| (address.clone(), Call::Meta)).collect();
        ask_all(calls, FORMED_TIMEOUT).map(self, move |_, answers| {
            let other = |(address, answer)| match answer {
                Ok(CallAnswer::Meta(meta)) => (meta.cluster? != own).then_some(address),
                _ => None,
            };
            addresses.into_iter().zip(answers).filter_map(other).collect()
        })
    }

    /// The database is open. Returns the machines that run from now on.
    pub(crate) fn attach(
        &self,
        control: Arc<dyn NodeControl>,
        formation: &Formation,
    ) -> Vec<Background> {
        assert!(self.control.set(control).is_ok(), "a node is attached once");
        *self.bootstrap_state.lock() = None;
        let uses_lookups = !self.has_registry && self.settings.flags.disco.is_some();
        let lookups = uses_lookups.then(|| ("report", self.retry_lookups(true)));
        let watch = Watch::start(self).map(|watch| ("histories", watch));
        let machines =
            [self.announce(formation), self.reaper(), self.watch_membership(), lookups, watch];
        machines.into_iter().flatten().collect()
    }

    fn announce(&self, formation: &Formation) -> Option<Background> {
        if self.has_registry && matches!(formation.origin, Origin::Existing) {
            log::info!(
                target: "disco",
                "preexisting node configuration detected, not registering with discovery service"
            );
        }
        match formation.origin.clone() {
            Origin::Formed { membership, .. } if membership.members().len() == 1 => None,
            Origin::Formed { cluster, membership } => {
                let mut others = membership.members().to_vec();
                others.retain(|member| member.id != self.settings.node);
                Some(("announce", self.announce_formed(cluster, membership, others, 1)))
            }
            // A node that removes itself at every stop joins again at every start.
            Origin::Existing if self.settings.seeks_peers() || self.settings.leaves_at_stop => {
                Some(("join", self.announce_address(self.saved_incarnation()?)))
            }
            Origin::Existing | Origin::Joined { .. } => None,
        }
    }

    /// The incarnation of this node. It is on disk since the log was opened.
    pub(super) fn saved_incarnation(&self) -> Option<Incarnation> {
        match identity::read(&self.settings.data_dir, &self.settings.node) {
            Ok(identity) => identity.map(|identity| identity.incarnation),
            Err(error) => {
                log::error!(target: "cluster-join", "this node does not announce itself: {error}");
                None
            }
        }
    }

    /// Tells the members in `left` that the cluster is formed.
    fn announce_formed(
        &self,
        cluster: ClusterId,
        membership: Membership,
        mut left: Vec<Member>,
        round: usize,
    ) -> Step<()> {
        let call = Call::Formed { cluster, membership: membership.clone() };
        let calls = left.iter().map(|member| (member.address.to_string(), call.clone())).collect();
        ask_all(calls, FORMED_TIMEOUT).then(self, move |cx, answers| {
            let mut answers = answers.into_iter();
            left.retain(|Member { id, .. }| match answers.next().expect("every call has its answer") {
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
            cx.after(FORMED_PAUSE, move |cx| cx.announce_formed(cluster, membership, left, round + 1))
        })
    }

    fn announce_address(&self, incarnation: Incarnation) -> Step<()> {
        if self.settings.flags.bootstrap_expect == 0 {
            return self.rejoin(incarnation);
        }
        self.is_member_here(self.now + LEADER_WAIT_MAX).then(self, move |cx, is_member| {
            if !is_member {
                return cx.rejoin(incarnation);
            }
            log::info!(target: "cluster-bootstrap", "boot operation marked done");
            Step::Done(())
        })
    }

    /// Waits a while for a leader. Returns whether this node is a member at its current address.
    fn is_member_here(&self, deadline: Instant) -> Step<bool> {
        let has_leader = self.node().leader().is_some();
        if !has_leader && self.now < deadline {
            return sleep(LEADER_POLL_INTERVAL).then(self, move |cx, ()| match cx.is_cancelled {
                true => Step::Done(true),
                false => cx.is_member_here(deadline),
            });
        }
        let here = |member: &Member| {
            member.id == self.settings.node && *member.address == *self.settings.address
        };
        Step::Done(has_leader && self.node().configuration().members.iter().any(here))
    }

    /// A member asks to join again. So its leader learns its address, and adds it again if it was
    /// removed. A member does not depend on the answer. A node that was removed hears no leader, so
    /// it keeps asking until it is added.
    fn rejoin(&self, incarnation: Incarnation) -> Step<()> {
        if self.is_alone(self.node()) {
            return Step::Done(());
        }
        self.others().then(self, move |cx, targets| {
            let mut joiner = cx.joiner(incarnation, targets.clone());
            joiner.request.has_log = true;
            cx.of_other_clusters(cx.node().cluster(), targets)
                .then(cx, |cx, strangers| cx.rejoin_without(joiner, &strangers))
        })
    }

    fn rejoin_without(&self, mut joiner: Joiner, strangers: &[String]) -> Step<()> {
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
        joiner.run(self).then(self, |cx, joined| match joined {
            Err(JoinError::Failed) => KeepAsking { request, logged: String::new() }.round(cx),
            _ => Step::Done(()),
        })
    }

    /// Where other nodes may be. The members that this node knows are among them, because the list
    /// of `-join` may be as old as the node. The node itself is not, though all nodes may have the
    /// same list.
    pub(super) fn others(&self) -> Step<Vec<String>> {
        self.look_up().map(self, |cx, found| {
            let mut targets = found.unwrap_or_else(|error| {
                log::warn!(target: "cluster-join", "provider lookup failed {error}");
                Vec::new()
            });
            let members = cx.node().configuration().members;
            targets.extend(members.into_iter().map(|member| member.address.to_string()));
            let mut seen = HashSet::from([cx.settings.address.clone()]);
            targets.retain(|target| seen.insert(target.clone()));
            targets
        })
    }

    fn look_up(&self) -> Step<Result<Vec<String>, DiscoveryError>> {
        look_up().map(self, |cx, found| {
            // The leader watches a registry, because only it writes there.
            if !cx.has_registry {
                *cx.discovery_error.lock() = found.as_ref().err().map(ToString::to_string);
            }
            found
        })
    }

    /// Tries discovery once, and again for as long as it fails, so that the alarm is up to date.
    fn retry_lookups(&self, is_first: bool) -> Step<()> {
        self.after(KEEP_ASKING_INTERVAL, move |cx| {
            let is_due = is_first || cx.discovery_error.lock().is_some();
            match is_due {
                true => cx.look_up().then(cx, |cx, _| cx.retry_lookups(false)),
                false => cx.retry_lookups(false),
            }
        })
    }
}

/// A member that asks until it is added, hears a leader, or hears that an operator has removed it.
struct KeepAsking {
    request: JoinRequest,
    /// The failures of the last round. Only changes are logged.
    logged: String,
}

impl KeepAsking {
    fn round(self, cx: &Context) -> Step<()> {
        cx.after(KEEP_ASKING_INTERVAL, |cx| {
            if cx.node().leader().is_some() || cx.removals.has_own() {
                return Step::Done(());
            }
            cx.others().then(cx, |cx, targets| self.ask(cx, targets, Vec::new()))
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
        cx.join_through(&target, &self.request).then(cx, move |cx, joined| match joined {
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
