//! What a node tells its cluster after a start. A founder tells the others that the cluster is
//! formed. A member that was started with `-join` announces its address. Both run on their own
//! threads, while the node already serves requests.

use super::ask::{ask_all, refusal_text};
use super::control::NodeControl;
use super::form::{FormError, Formation};
use super::join::{JoinError, Joiner, join_through};
use super::{Cluster, identity};
use crate::net::call::{Call, CallAnswer, FailureKind};
use crate::node::Origin;
use raft::{ClusterId, Incarnation, Membership, NodeId};
use std::collections::HashSet;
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
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

impl Cluster {
    /// Refuses the start if the only node of a cluster is told to join another cluster: it cannot
    /// take its data there. A `-join` address without another cluster is allowed, because this node
    /// may be the last one of the cluster that it once joined. Call it before [`Cluster::attach`].
    /// It waits for the other nodes for at most one second.
    ///
    /// # Errors
    /// `FormError::OnlyNode`: the node is told to join another cluster.
    pub fn refuse_to_join_elsewhere(
        &self,
        control: &dyn NodeControl,
        formation: &Formation,
    ) -> Result<(), FormError> {
        let flags = &self.settings.flags;
        let has_lived = matches!(formation.origin, Origin::Existing);
        if !has_lived
            || !self.is_alone(control)
            || flags.join.is_empty()
            || flags.bootstrap_expect > 0
        {
            return Ok(());
        }
        match self.of_other_clusters(control, &flags.join).is_empty() {
            true => Ok(()),
            false => Err(FormError::OnlyNode),
        }
    }

    /// Whether this node is the only member of its cluster.
    pub(super) fn is_alone(&self, control: &dyn NodeControl) -> bool {
        let members = control.configuration().members;
        matches!(members.as_slice(), [member] if member.id == self.settings.node)
    }

    /// Returns the addresses at which nodes of other clusters answer.
    fn of_other_clusters(&self, control: &dyn NodeControl, addresses: &[String]) -> Vec<String> {
        let own = control.cluster();
        let questions = addresses.iter().map(|address| (address.clone(), Call::Meta)).collect();
        let answers = ask_all(&*self.ask, questions, FORMED_TIMEOUT);
        let is_other = |answer| matches!(answer, Ok(CallAnswer::Meta(meta)) if meta.cluster.is_some_and(|cluster| cluster != own));
        let others = addresses.iter().zip(answers).filter(|(_, answer)| is_other(answer.clone()));
        others.map(|(address, _)| address.clone()).collect()
    }

    pub(super) fn announce(&self, formation: &Formation) {
        if self.source.registry().is_some() && matches!(formation.origin, Origin::Existing) {
            log::info!(
                target: "disco",
                "preexisting node configuration detected, not registering with discovery service"
            );
        }
        match formation.origin.clone() {
            Origin::Formed { membership, .. } if membership.members().len() == 1 => {}
            Origin::Formed { cluster, membership } => {
                self.spawn("announce", move |me| me.tell_formed(cluster, &membership));
            }
            // A node that removes itself at every stop joins again at every start.
            Origin::Existing
                if self.settings.looks_for_others() || self.settings.leaves_at_stop =>
            {
                let Some(incarnation) = self.saved_incarnation() else { return };
                self.spawn("join", move |me| me.rejoin(incarnation));
            }
            Origin::Existing | Origin::Joined { .. } => {}
        }
    }

    /// The incarnation of this node. It is on disk since the log was opened.
    fn saved_incarnation(&self) -> Option<Incarnation> {
        match identity::read(&self.settings.data_dir, &self.settings.node) {
            Ok(identity) => identity.map(|identity| identity.incarnation),
            Err(error) => {
                log::error!(target: "cluster-join", "this node does not announce itself: {error}");
                None
            }
        }
    }

    fn tell_formed(&self, cluster: ClusterId, membership: &Membership) {
        let mut left: Vec<(NodeId, String)> = membership
            .members()
            .iter()
            .filter(|member| member.id != self.settings.node)
            .map(|member| (member.id.clone(), member.address.to_string()))
            .collect();
        for _ in 0..FORMED_ROUNDS {
            let call = Call::Formed { cluster, membership: membership.clone() };
            let questions =
                left.iter().map(|(_, address)| (address.clone(), call.clone())).collect();
            let answers = ask_all(&*self.ask, questions, FORMED_TIMEOUT);
            let mut answers = answers.into_iter();
            left.retain(|(id, _)| match answers.next().expect("every question has its answer") {
                Ok(CallAnswer::Done) => false,
                Ok(CallAnswer::Failed(failure)) if failure.kind == FailureKind::NotReady => true,
                Ok(other) => {
                    log::warn!(target: "cluster-bootstrap", "node {id} does not come in: {}", refusal_text(&other));
                    false
                }
                Err(_) => true,
            });
            if left.is_empty() || self.cancel.sleep(FORMED_PAUSE) {
                return;
            }
        }
    }

    /// A member asks to join again. So its leader learns its address, and adds it again if it was
    /// removed. A member does not depend on the answer. A node that was removed hears no leader, so
    /// it keeps asking until it is added.
    fn rejoin(&self, incarnation: Incarnation) {
        let control = self.control().expect("the node is attached before it announces itself");
        let flags = &self.settings.flags;
        if flags.bootstrap_expect > 0 && self.is_member_here(&**control) {
            log::info!(target: "cluster-bootstrap", "boot operation marked done");
            return;
        }
        if self.is_alone(&**control) {
            return;
        }
        let mut joiner = self.joiner(incarnation, self.others(&**control));
        joiner.request.has_log = true;
        for target in self.of_other_clusters(&**control, &joiner.targets) {
            log::error!(
                target: "cluster-join",
                "the node at {target} belongs to another cluster than this one, which has data of its own: not joining it"
            );
            joiner.targets.retain(|other| *other != target);
        }
        if !joiner.targets.is_empty()
            && joiner.run(&*self.ask, &self.cancel) == Err(JoinError::Failed)
        {
            self.keep_asking(&**control, joiner);
        }
    }

    /// Where other nodes may be. The members that this node knows are among them, because the list
    /// of `-join` may be as old as the node. The node itself is not, though all nodes may have the
    /// same list.
    fn others(&self, control: &dyn NodeControl) -> Vec<String> {
        let mut targets = self.look_up().unwrap_or_else(|error| {
            log::warn!(target: "cluster-join", "provider lookup failed {error}");
            Vec::new()
        });
        let members = control.configuration().members;
        targets.extend(members.into_iter().map(|member| member.address.to_string()));
        let mut seen = HashSet::from([self.settings.address.clone()]);
        targets.retain(|target| seen.insert(target.clone()));
        targets
    }

    fn look_up(&self) -> Result<Vec<String>, String> {
        let found = self.source.targets(&self.cancel);
        // The leader watches a registry, because only it writes there.
        if self.source.registry().is_none() {
            *self.source_error.lock() = found.as_ref().err().cloned();
        }
        found
    }

    /// Tries the source once, and again for as long as it fails, so that the alarm is up to date.
    pub(super) fn retry_lookups(&self) {
        let mut is_tried = false;
        while !self.cancel.sleep(KEEP_ASKING_INTERVAL) {
            if !std::mem::replace(&mut is_tried, true) || self.discovery_error().is_some() {
                let _ = self.look_up();
            }
        }
    }

    /// Asks until this node is added, hears a leader, or hears that an operator has removed it.
    /// Logs only changes.
    fn keep_asking(&self, control: &dyn NodeControl, mut joiner: Joiner) {
        let mut told = String::new();
        while !self.cancel.sleep(KEEP_ASKING_INTERVAL)
            && control.leader().is_none()
            && !self.removals.has_own()
        {
            joiner.targets = self.others(control);
            let mut failures = Vec::new();
            for target in &joiner.targets {
                match join_through(&*self.ask, target, &joiner.request) {
                    Ok((_, address)) => {
                        log::info!(target: "cluster-join", "successfully joined cluster at {address}");
                        return;
                    }
                    Err(why) => failures.push(format!("{target}: {why}")),
                }
            }
            let line = failures.join("; ");
            if line != told {
                log::warn!(target: "cluster-join", "this node hears no leader and goes on asking to be let in ({line})");
                told = line;
            }
        }
    }

    /// Waits a while for a leader. Returns whether this node is a member at its current address.
    fn is_member_here(&self, control: &dyn NodeControl) -> bool {
        let until = Instant::now() + LEADER_WAIT_MAX;
        while control.leader().is_none() && Instant::now() < until {
            if self.cancel.sleep(LOOK_INTERVAL) {
                return true;
            }
        }
        let here = |member: &raft::Member| {
            member.id == self.settings.node && *member.address == *self.settings.address
        };
        control.leader().is_some() && control.configuration().members.iter().any(here)
    }
}
