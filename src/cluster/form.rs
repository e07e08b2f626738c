//! Finds the cluster of a node before its log is created, because a log belongs to one cluster for
//! ever.
//!
//! This runs on the main thread, after the listeners have started and before the database is
//! opened. It may take long; HTTP requests and other nodes are answered meanwhile. It does not use
//! the log or the database.

use super::ask::{ask_all, refusal_text};
use super::identity::{self, ClusterPlan, FormingRecord, Identity, IdentityError};
use super::join::{JOIN_TIMEOUT, JoinError, Joiner, join_failure_text, join_through, list};
use super::lobby::{Attempt, Lobby, Promise};
use super::probe::first_that_serves_http;
use super::{Cluster, ClusterSettings};
use crate::net::call::{Call, CallAnswer, Candidate, FailureKind, JoinRequest};
use crate::node::Origin;
use crate::sys::cancel::Cancel;
use crate::sys::random;
use raft::{ClusterId, Incarnation, Member, Membership, MembershipError, NodeId, Suffrage};
use std::fmt;
use std::io;
use std::time::{Duration, Instant};

/// The timeout of the calls in one pass. It is short, so that a dead target does not delay the
/// passes.
const ASK_TIMEOUT: Duration = JOIN_TIMEOUT;
/// The shortest time between two passes. A random time of up to the same length is added. A change
/// ends the wait early.
const PASS_INTERVAL_MS: u64 = if cfg!(test) { 20 } else { 1000 };
/// A founder that does not answer for this long is given up (`Lobby::refuse`). This is longer than
/// a machine needs to restart.
const FOUNDER_PATIENCE: Duration =
    if cfg!(test) { Duration::from_millis(300) } else { Duration::from_secs(45) };
/// The shortest pause after a failed attempt to form a cluster, so that other nodes can try. A
/// random time of up to the same length is added.
const BACK_OFF_MS: u64 = if cfg!(test) { 10 } else { 100 };

/// Longer than any process runs: a hundred years.
const FOR_EVER: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

const BOOTSTRAP: &str = "cluster-bootstrap";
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
#[derive(Debug)]
pub enum FormError {
    NonVoterAlone,
    ServesHttp(String),
    OnlyNode,
    Join(JoinError),
    BootTimeout,
    BootCancelled,
    Identity(IdentityError),
    /// The id or address of this node is not valid in a membership.
    Membership(MembershipError),
    /// The system returns no random numbers.
    Random(io::Error),
}

impl fmt::Display for FormError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FormError::NonVoterAlone => {
                f.write_str("cannot create a new non-voting node without joining it to an existing cluster")
            }
            FormError::ServesHttp(address) => {
                write!(f, "join address {address} appears to be serving HTTP when it should be Raft")
            }
            FormError::OnlyNode => {
                f.write_str("node is the only node in a single-node cluster, joining other clusters not supported")
            }
            FormError::Join(error) => write!(f, "failed to join cluster: {error}"),
            FormError::BootTimeout => f.write_str("boot timeout"),
            FormError::BootCancelled => f.write_str("boot canceled"),
            FormError::Identity(error) => error.fmt(f),
            FormError::Membership(error) => write!(f, "this node cannot be a member: {error}"),
            FormError::Random(error) => write!(f, "no random numbers: {error}"),
        }
    }
}

impl std::error::Error for FormError {}

impl From<IdentityError> for FormError {
    fn from(error: IdentityError) -> Self {
        FormError::Identity(error)
    }
}

impl Cluster {
    /// Finds the cluster of a node without a log, or forms one together with other nodes. `exists`:
    /// the node already has a log and needs none of this.
    ///
    /// # Errors
    /// See [`FormError`]. Nothing was created except the identity of the node.
    pub fn form(&self, exists: bool) -> Result<Formation, FormError> {
        let settings = &self.settings;
        if exists {
            // Check only the id: the directory of another node must not be opened.
            let known = identity::read(&settings.data_dir, &settings.node)?;
            let incarnation = known.as_ref().map(|known| known.incarnation);
            // The process may have ended after all nodes had promised and before the membership was
            // in the log.
            let founding = known.and_then(|known| known.forming.founding);
            return Ok(Formation {
                origin: founding.map_or(Origin::Existing, formed),
                incarnation,
            });
        }
        if !settings.looks_for_others() {
            return match settings.flags.non_voter {
                true => Err(FormError::NonVoterAlone),
                false => self.found_alone(),
            };
        }
        if let Some(registry) = self.source.registry() {
            return self.register(registry);
        }
        let identity = identity::prepare(&settings.data_dir, &settings.node)?;
        let incarnation = Some(identity.incarnation);
        // A node that was creating a cluster of its own, has no log yet, and is now told to join
        // others, joins them.
        let holds = |plan: &ClusterPlan| {
            settings.flags.bootstrap_expect > 0 || plan.membership.members().len() > 1
        };
        if let Some(plan) = identity.forming.founding.clone().filter(holds) {
            return Ok(Formation { origin: formed(plan), incarnation });
        }
        if !settings.flags.join.is_empty() {
            log::info!(target: PROCESS, "checking that supplied join addresses don't serve HTTP(S)");
            if let Some(address) = first_that_serves_http(&self.ask, &settings.flags.join) {
                return Err(FormError::ServesHttp(address));
            }
        }
        self.open_lobby(&identity);
        let origin = if settings.flags.disco.is_none() && settings.flags.bootstrap_expect == 0 {
            let joiner = self.joiner(identity.incarnation, settings.flags.join.clone());
            let cluster = joiner.run(&*self.ask, &self.cancel).map_err(FormError::Join)?;
            Origin::Joined { cluster }
        } else {
            Boot {
                cluster: self,
                incarnation: identity.incarnation,
                told: String::new(),
                founder_silent_since: None,
                lookup_failure: String::new(),
            }
            .run()?
        };
        Ok(Formation { origin, incarnation })
    }

    /// Creates a cluster with this node as its only member. The decision is saved before the log is
    /// created, because an empty log does not show whether its node has created the cluster or
    /// joined it.
    pub(super) fn found_alone(&self) -> Result<Formation, FormError> {
        let settings = &self.settings;
        let mut identity = identity::draft(&settings.data_dir, &settings.node)?;
        let incarnation = identity.incarnation;
        let plan = match &identity.forming.founding {
            Some(plan) => plan.clone(),
            None => {
                let (id, address) = (settings.node.clone(), settings.address.as_str().into());
                let me = Member { id, incarnation, suffrage: Suffrage::Voter, address };
                let membership = Membership::new(vec![me]).map_err(FormError::Membership)?;
                ClusterPlan {
                    cluster: ClusterId(random::u128().map_err(FormError::Random)?),
                    membership,
                }
            }
        };
        identity.forming =
            FormingRecord { founding: Some(plan.clone()), ..FormingRecord::default() };
        identity::write(&settings.data_dir, &identity)?;
        Ok(Formation { origin: formed(plan), incarnation: Some(incarnation) })
    }

    /// Joins the cluster that has a member at `address`, however long that takes. For a node
    /// without a log.
    ///
    /// # Errors
    /// See [`FormError`].
    pub fn join_at(&self, address: &str) -> Result<Formation, FormError> {
        let identity = identity::prepare(&self.settings.data_dir, &self.settings.node)?;
        self.open_lobby(&identity);
        self.lobby.lock().as_mut().expect("it was just opened").begin_joining();
        // The address is enough, but its node may be gone by now.
        let targets = self.source.targets(&self.cancel).unwrap_or_default();
        let mut joiner = self.joiner(identity.incarnation, targets);
        if !joiner.targets.iter().any(|target| target == address) {
            joiner.targets.push(address.to_owned());
        }
        joiner.attempts = usize::MAX;
        let cluster = joiner.run(&*self.ask, &self.cancel).map_err(FormError::Join)?;
        Ok(Formation {
            origin: Origin::Joined { cluster },
            incarnation: Some(identity.incarnation),
        })
    }

    /// From now on, other nodes get answers about forming a cluster.
    pub(super) fn open_lobby(&self, identity: &Identity) {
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
            identity::write(&dir, &next).map_err(|error| error.to_string())
        });
        let mut lobby =
            Lobby::new(me, settings.flags.bootstrap_expect, identity.forming.clone(), keep);
        lobby.open();
        *self.lobby.lock() = Some(lobby);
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
    pub(super) fn looks_for_others(&self) -> bool {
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

/// A node that waits for a cluster to be formed. `lobby` has the rules. A read replica waits here
/// too, until there is a cluster that it can join.
struct Boot<'a> {
    cluster: &'a Cluster,
    incarnation: Incarnation,
    /// The last log line about notifications, so that it is not repeated in every pass.
    told: String,
    /// Since when the founder that this node has promised to does not answer.
    founder_silent_since: Option<Instant>,
    /// The last log line about a failed lookup.
    lookup_failure: String,
}

fn formed(plan: ClusterPlan) -> Origin {
    Origin::Formed { cluster: plan.cluster, membership: plan.membership }
}

/// The result of a pass.
enum Pass {
    Found(Origin),
    /// No cluster yet.
    Again,
    /// An attempt to form a cluster has failed. Let other nodes try.
    BackOff,
}

impl Boot<'_> {
    fn run(mut self) -> Result<Origin, FormError> {
        // A read replica can do nothing but wait, so it has no time limit.
        let limit = match self.is_voter() {
            true => self.cluster.settings.flags.bootstrap_timeout,
            false => FOR_EVER,
        };
        let until = Instant::now() + limit;
        loop {
            if self.cancel().is_cancelled() {
                return Err(FormError::BootCancelled);
            }
            if Instant::now() >= until {
                return Err(FormError::BootTimeout);
            }
            let chance = random::u64().map_err(FormError::Random)?;
            match self.pass()? {
                Pass::Found(origin) => return Ok(origin),
                Pass::Again => {
                    let wait = Duration::from_millis(PASS_INTERVAL_MS + chance % PASS_INTERVAL_MS);
                    self.wait(until.min(Instant::now() + wait));
                }
                Pass::BackOff => {
                    let _ = self
                        .cancel()
                        .sleep(Duration::from_millis(BACK_OFF_MS + chance % BACK_OFF_MS));
                }
            }
        }
    }

    fn cancel(&self) -> &Cancel {
        &self.cluster.cancel
    }

    fn is_voter(&self) -> bool {
        !self.cluster.settings.flags.non_voter
    }

    /// Looks up where other nodes may be.
    fn targets(&mut self) -> Vec<String> {
        let found = self.cluster.source.targets(self.cancel());
        let (targets, failure) = match found {
            Ok(targets) => (targets, String::new()),
            Err(error) => (Vec::new(), format!("provider lookup failed {error}")),
        };
        if !failure.is_empty() && failure != self.lookup_failure && !self.cancel().is_cancelled() {
            log::warn!(target: BOOTSTRAP, "{failure}");
        }
        self.lookup_failure = failure;
        targets
    }

    /// Waits until `until`, or until a cluster is formed with this node, or until enough other
    /// nodes are known.
    fn wait(&self, until: Instant) {
        let mut lobby = self.cluster.lobby.lock();
        loop {
            let now_ms = self.cluster.now_ms();
            let lobby_ref = lobby.as_ref().expect("the lobby is open while the node waits");
            if lobby_ref.formed_cluster().is_some()
                || lobby_ref.may_start_forming(now_ms)
                || self.cancel().is_cancelled()
            {
                return;
            }
            if self.cluster.lobby_changed.wait_until(&mut lobby, until).timed_out() {
                return;
            }
        }
    }

    fn with_lobby<T>(&self, act: impl FnOnce(&mut Lobby) -> T) -> T {
        act(self.cluster.lobby.lock().as_mut().expect("the lobby is open while the node waits"))
    }

    /// Notifies all targets and asks them for their clusters. Then joins an existing cluster, or
    /// tries to form one.
    fn pass(&mut self) -> Result<Pass, FormError> {
        if let Some(cluster) = self.with_lobby(|lobby| lobby.formed_cluster()) {
            return Ok(Pass::Found(Origin::Joined { cluster }));
        }
        let existing = self.tell_and_ask();
        if let Some(cluster) = self.with_lobby(|lobby| lobby.formed_cluster()) {
            return Ok(Pass::Found(Origin::Joined { cluster }));
        }
        if !existing.is_empty() {
            let targets: Vec<String> = existing.iter().map(|(target, _)| target.clone()).collect();
            if let Some(cluster) = self.join_existing(&targets) {
                return Ok(Pass::Found(Origin::Joined { cluster }));
            }
            // This node refuses all of these clusters, and none of them lets it in. They may never
            // work, so they must not prevent a new cluster.
            if !existing.iter().all(|(_, cluster)| self.with_lobby(|lobby| lobby.refuses(*cluster)))
            {
                return Ok(Pass::Again);
            }
        }
        let drawn = ClusterId(random::u128().map_err(FormError::Random)?);
        let now_ms = self.cluster.now_ms();
        match self.with_lobby(|lobby| lobby.start_forming(drawn, now_ms)) {
            Some(attempt) => Ok(self.attempt(&attempt)),
            None => Ok(Pass::Again),
        }
    }

    /// Tells all other nodes that this node waits, and asks which of them belong to a cluster.
    /// Returns their addresses and clusters.
    fn tell_and_ask(&mut self) -> Vec<(String, ClusterId)> {
        let targets = &self.targets();
        let notification = self.with_lobby(|lobby| lobby.notification());
        // A read replica takes no part in forming a cluster.
        let told = if self.is_voter() { notification.addresses(targets) } else { Vec::new() };
        let mut questions: Vec<(String, Call)> = told
            .iter()
            .map(|address| (address.clone(), Call::Notify(notification.me.clone())))
            .collect();
        questions.extend(targets.iter().map(|address| (address.clone(), Call::Meta)));
        let mut answers = ask_all(&*self.cluster.ask, questions, ASK_TIMEOUT).into_iter();

        let mut failures = Vec::new();
        for address in &told {
            let answer = match answers.next().expect("every question has its answer") {
                Ok(answer) => answer,
                Err(error) => {
                    failures.push((address, error.into_text()));
                    continue;
                }
            };
            self.with_lobby(|lobby| lobby.on_notify_answer(&notification, address, &answer));
            match answer {
                CallAnswer::Done | CallAnswer::Joined { .. } => {}
                // The node was notified. It is busy with forming a cluster.
                CallAnswer::Failed(failure) if failure.kind == FailureKind::NotReady => {}
                other => failures.push((address, refusal_text(&other))),
            }
        }
        let unheard =
            |promise: &&Promise| failures.iter().any(|(told, _)| **told == promise.founder.address);
        let waited_for = notification.promise.as_ref().filter(unheard);
        self.watch_founder(waited_for);
        if let Some(promise) = waited_for {
            let file = self.cluster.settings.data_dir.join(identity::IDENTITY_FILE);
            let (id, address) = (&promise.founder.id, &promise.founder.address);
            failures.push((
                address_of(&told, address),
                format!(
                    "this node has promised node {id} to be a member of its cluster and waits to hear what came of it. If node {id} \
                     is gone for good, this node goes on when so many of that cluster's nodes wait in vain that it can never come about; \
                     where they do not, stop them all and delete {} on each",
                    file.display()
                ),
            ));
        }
        self.log_told(&told, &failures);
        let belongs = |answer: Result<CallAnswer, _>| match answer {
            Ok(CallAnswer::Meta(meta)) => meta.cluster,
            _ => None,
        };
        let others =
            targets.iter().zip(answers).filter(|(target, _)| **target != notification.me.address);
        others.filter_map(|(target, answer)| Some((target.clone(), belongs(answer)?))).collect()
    }

    /// `silent` is the promise whose founder did not answer in this pass.
    fn watch_founder(&mut self, silent: Option<&Promise>) {
        let Some(promise) = silent else {
            self.founder_silent_since = None;
            return;
        };
        let since = *self.founder_silent_since.get_or_insert_with(Instant::now);
        let patience = FOUNDER_PATIENCE.min(self.cluster.settings.flags.bootstrap_timeout / 2);
        if since.elapsed() < patience {
            return;
        }
        for cluster in self.with_lobby(Lobby::refuse) {
            log::warn!(
                target: BOOTSTRAP,
                "node {} does not answer since {}: this node takes no part in the cluster {cluster} any more that it was to form",
                promise.founder.id, crate::text::duration::format(since.elapsed())
            );
        }
    }

    fn log_told(&mut self, told: &[String], failures: &[(&String, String)]) {
        let line = match failures {
            [] => format!("succeeded notifying all targets: {}", list(told)),
            failures => {
                let each = |(address, why): &(&String, String)| {
                    format!("failed to notify node at {address}: {why}, will retry")
                };
                let each: Vec<String> = failures.iter().map(each).collect();
                format!("failed to notify all targets: {} ({})", list(told), each.join("; "))
            }
        };
        if line != self.told && !told.is_empty() {
            log::info!(target: BOOTSTRAP, "{line}");
            self.told = line;
        }
    }

    fn join_existing(&self, targets: &[String]) -> Option<ClusterId> {
        if !self.with_lobby(Lobby::begin_joining) {
            return None;
        }
        let request = self.cluster.settings.join_request(self.incarnation);
        for target in targets {
            match join_through(&*self.cluster.ask, target, &request) {
                Ok((cluster, _)) => {
                    let role = if self.is_voter() { "VOTER" } else { "NON_VOTER" };
                    log::info!(target: BOOTSTRAP, "succeeded directly joining cluster via node at {target} as {role}");
                    return Some(cluster);
                }
                Err(why) => {
                    log::warn!(target: BOOTSTRAP, "{}", join_failure_text(&*self.cluster.ask, target, &why))
                }
            }
        }
        self.with_lobby(Lobby::end_joining);
        None
    }

    /// Asks the other nodes for their promises.
    fn attempt(&self, attempt: &Attempt) -> Pass {
        let me = &self.cluster.settings.node;
        log::info!(
            target: BOOTSTRAP,
            "reached expected bootstrap count of {}, starting cluster bootstrap",
            attempt.members.len()
        );
        let give_up = |why: String| {
            self.with_lobby(|lobby| lobby.abandon(attempt));
            log::warn!(target: BOOTSTRAP, "cluster bootstrap failed: {why}");
            Pass::BackOff
        };
        let membership = match attempt.membership() {
            Ok(membership) => membership,
            Err(error) => return give_up(error.to_string()),
        };
        let others: Vec<&Candidate> =
            attempt.members.iter().filter(|member| *member.id != *me.0).collect();
        let call = Call::Promise {
            founder: me.clone(),
            cluster: attempt.cluster,
            membership: membership.clone(),
        };
        let questions = others.iter().map(|other| (other.address.clone(), call.clone())).collect();
        for (other, answer) in
            others.iter().zip(ask_all(&*self.cluster.ask, questions, ASK_TIMEOUT))
        {
            match answer {
                Ok(CallAnswer::Done) => {}
                Ok(refusal) => {
                    return give_up(format!("node {}: {}", other.id, refusal_text(&refusal)));
                }
                Err(error) => return give_up(format!("node {}: {}", other.id, error.into_text())),
            }
        }
        if !self.with_lobby(|lobby| lobby.decide(attempt)) {
            return give_up("another node forms a cluster".to_owned());
        }
        let servers: Vec<String> =
            attempt.members.iter().map(|m| format!("{} at {}", m.id, m.address)).collect();
        log::info!(target: BOOTSTRAP, "cluster bootstrap successful, servers: {}", list(&servers));
        Pass::Found(Origin::Formed { cluster: attempt.cluster, membership })
    }
}

/// The text in the list that equals `address`.
fn address_of<'a>(told: &'a [String], address: &str) -> &'a String {
    told.iter().find(|told| *told == address).expect("whoever is asked stands in the list")
}

/// Whether a node is a member in this incarnation.
pub(super) fn is_member(members: &[raft::Member], id: &NodeId, incarnation: Incarnation) -> bool {
    members.iter().any(|member| member.id == *id && member.incarnation == incarnation)
}

#[cfg(test)]
#[path = "form_tests.rs"]
mod tests;
