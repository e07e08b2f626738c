//! Finds the cluster of a node before its log is created, because a log belongs to one cluster for
//! ever.
//!
//! This runs after the listeners have started and before the database is opened. It may take long;
//! HTTP requests and other nodes are answered meanwhile. It does not use the log or the database.

use super::ClusterSettings;
use super::bootstrap::Bootstrap;
use super::bootstrap_state::BootstrapState;
use super::identity::{self, ClusterPlan, FormingRecord, Identity, IdentityError};
use super::join::{JoinError, Joiner};
use super::step::{Context, Step, check, look_up, probe, random};
use crate::net::call::{Candidate, JoinRequest};
use crate::node::Origin;
use raft::{ClusterId, Incarnation, Member, Membership, MembershipError, NodeId, Suffrage};
use std::io;

const PROCESS: &str = "rqlited";

/// The cluster that a node belongs to.
#[derive(Clone, Debug)]
pub struct Formation {
    pub origin: Origin,
    /// The incarnation of the node. `None` if the node has a log: then [`identity::settle`] returns
    /// it when the log is open.
    pub incarnation: Option<Incarnation>,
}

/// Why a node has found no cluster. The process ends with the line `clustering failure: <this>`.
#[derive(Debug, thiserror::Error)]
pub enum FormError {
    #[error("cannot create a new non-voting node without joining it to an existing cluster")]
    NonVoterAlone,
    #[error("join address {0} appears to be serving HTTP when it should be Raft")]
    ServesHttp(String),
    #[error("node is the only node in a single-node cluster, joining other clusters not supported")]
    OnlyNode,
    #[error("failed to join cluster: {0}")]
    Join(JoinError),
    #[error("boot timeout")]
    BootTimeout,
    #[error("boot canceled")]
    BootCancelled,
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The id or address of this node is not valid in a membership.
    #[error("this node cannot be a member: {0}")]
    Membership(MembershipError),
    /// The system returns no random numbers.
    #[error("cannot generate random numbers: {0}")]
    Random(io::Error),
}

/// The result of the machines that find a cluster.
pub(super) type Formed = Result<Formation, FormError>;

impl Context<'_> {
    /// Finds the cluster of a node without a log, or forms one together with other nodes. `exists`:
    /// the node already has a log and needs none of this. After an error, only the identity exists.
    pub(crate) fn form(&self, exists: bool) -> Step<Formed> {
        let settings = &self.settings;
        if exists {
            // Check only the id: the directory of another node must not be opened.
            let known = check!(identity::read(&settings.data_dir, &settings.node));
            let incarnation = known.as_ref().map(|known| known.incarnation);
            // The process may have ended after all nodes had promised and before the membership was
            // in the log.
            let founding = known.and_then(|known| known.forming.founding);
            let origin = founding.map_or(Origin::Existing, formed);
            return Step::Done(Ok(Formation { origin, incarnation }));
        }
        if !settings.seeks_peers() {
            return match settings.flags.non_voter {
                true => Step::Done(Err(FormError::NonVoterAlone)),
                false => self.found_alone(),
            };
        }
        if self.has_registry {
            return self.register();
        }
        let identity = check!(identity::prepare(&settings.data_dir, &settings.node));
        // A node that was creating a cluster of its own, has no log yet, and is now configured to
        // join others, joins them.
        let holds = |plan: &ClusterPlan| {
            settings.flags.bootstrap_expect > 0 || plan.membership.members().len() > 1
        };
        if let Some(plan) = identity.forming.founding.clone().filter(holds) {
            let incarnation = Some(identity.incarnation);
            return Step::Done(Ok(Formation { origin: formed(plan), incarnation }));
        }
        if settings.flags.join.is_empty() {
            return self.find_others(&identity);
        }
        log::info!(target: PROCESS, "checking that supplied join addresses don't serve HTTP(S)");
        probe(settings.flags.join.clone()).then(self, move |cx, serves_http| match serves_http {
            Some(address) => Step::Done(Err(FormError::ServesHttp(address))),
            None => cx.find_others(&identity),
        })
    }

    fn find_others(&self, identity: &Identity) -> Step<Formed> {
        self.begin_bootstrap(identity);
        let flags = &self.settings.flags;
        match flags.disco.is_none() && flags.bootstrap_expect == 0 {
            true => self.join(self.joiner(identity.incarnation, flags.join.clone())),
            false => Bootstrap::run(self, identity.incarnation),
        }
    }

    pub(super) fn join(&self, joiner: Joiner) -> Step<Formed> {
        let incarnation = Some(joiner.request.incarnation);
        joiner.run(self).map(self, move |_, joined| {
            let cluster = joined.map_err(FormError::Join)?;
            Ok(Formation { origin: Origin::Joined { cluster }, incarnation })
        })
    }

    /// Creates a cluster with this node as its only member. The decision is saved before the log is
    /// created, because an empty log does not show whether its node has created the cluster or
    /// joined it.
    pub(super) fn found_alone(&self) -> Step<Formed> {
        random().map(self, |cx, drawn| {
            let settings = &cx.settings;
            let mut identity = identity::draft(&settings.data_dir, &settings.node)?;
            let incarnation = identity.incarnation;
            let plan = match &identity.forming.founding {
                Some(plan) => plan.clone(),
                None => {
                    let (id, address) = (settings.node.clone(), settings.address.as_str().into());
                    let me = Member { id, incarnation, suffrage: Suffrage::Voter, address };
                    let membership = Membership::new(vec![me]).map_err(FormError::Membership)?;
                    let cluster = ClusterId(drawn.map_err(FormError::Random)?);
                    ClusterPlan { cluster, membership }
                }
            };
            identity.forming =
                FormingRecord { founding: Some(plan.clone()), ..FormingRecord::default() };
            identity::write(&settings.data_dir, &identity)?;
            Ok(Formation { origin: formed(plan), incarnation: Some(incarnation) })
        })
    }

    /// Joins the cluster that has a member at `address`, however long that takes.
    pub(crate) fn join_at(&self, address: String) -> Step<Formed> {
        self.join_as(address, false)
    }

    /// The same. `is_replica`: as a read replica, also without the flag.
    pub(super) fn join_as(&self, address: String, is_replica: bool) -> Step<Formed> {
        self.join_any(Some(address), is_replica)
    }

    /// The same. Without an address, it joins a cluster that the flags lead to, and founds none.
    pub(super) fn join_any(&self, address: Option<String>, is_replica: bool) -> Step<Formed> {
        let identity = check!(identity::prepare(&self.settings.data_dir, &self.settings.node));
        self.begin_bootstrap(&identity);
        self.with_bootstrap_state(BootstrapState::begin_joining);
        self.keep_joining(identity.incarnation, address, is_replica)
    }

    fn keep_joining(
        &self,
        own: Incarnation,
        address: Option<String>,
        is_replica: bool,
    ) -> Step<Formed> {
        // The node at the address may be gone by now, and discovery may find others later.
        look_up().then(self, move |cx, targets| {
            let mut joiner = cx.joiner(own, targets.unwrap_or_default());
            joiner.targets.retain(|target| Some(target) != address.as_ref());
            joiner.targets.splice(..0, address.clone());
            joiner.request.voter &= !is_replica;
            // A round ends with a pause, unless it is the last.
            joiner.attempts = joiner.attempts.max(2);
            cx.join(joiner).then(cx, move |cx, joined| match joined {
                Err(FormError::Join(JoinError::Failed)) => {
                    cx.keep_joining(own, address, is_replica)
                }
                joined => Step::Done(joined),
            })
        })
    }

    /// From now on, other nodes get answers about forming a cluster.
    pub(super) fn begin_bootstrap(&self, identity: &Identity) {
        let settings = &self.settings;
        let me = Candidate {
            id: settings.node.to_string(),
            address: settings.address.clone(),
            incarnation: identity.incarnation,
            refused: Vec::new(),
        };
        let (dir, base) = (settings.data_dir.clone(), identity.clone());
        let keep = Box::new(move |forming: &FormingRecord| {
            let next = Identity { forming: forming.clone(), ..base.clone() };
            identity::write(&dir, &next)
        });
        let expect = settings.flags.bootstrap_expect;
        let mut state = BootstrapState::new(me, expect, identity.forming.clone(), keep);
        state.open();
        *self.bootstrap_state.lock() = Some(state);
    }

    pub(super) fn joiner(&self, incarnation: Incarnation, targets: Vec<String>) -> Joiner {
        let flags = &self.settings.flags;
        Joiner {
            targets,
            request: self.settings.join_request(incarnation),
            attempts: flags.join_attempts,
            interval: flags.join_interval,
        }
    }
}

impl ClusterSettings {
    /// Whether the flags say where other nodes may be.
    pub(super) fn seeks_peers(&self) -> bool {
        !self.flags.join.is_empty() || self.flags.disco.is_some()
    }

    /// The join request of a node without a log.
    pub(super) fn join_request(&self, incarnation: Incarnation) -> JoinRequest {
        JoinRequest {
            has_log: false,
            id: self.node.to_string(),
            address: self.address.clone(),
            voter: !self.flags.non_voter,
            incarnation,
        }
    }
}

fn formed(plan: ClusterPlan) -> Origin {
    Origin::Formed { cluster: plan.cluster, membership: plan.membership }
}

/// Whether a node is a member in this incarnation.
pub(super) fn is_member(members: &[raft::Member], id: &NodeId, incarnation: Incarnation) -> bool {
    members.iter().any(|member| member.id == *id && member.incarnation == incarnation)
}

#[cfg(test)]
#[path = "form_tests.rs"]
mod tests;
