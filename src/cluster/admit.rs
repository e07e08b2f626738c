//! Membership changes on the leader: adding and removing nodes, and transferring the leadership.
//! This runs on the threads of `admin_threads` and blocks until a deadline. Changes wait for each
//! other, because Raft makes one at a time.

use super::Cluster;
use super::ask::refusal_text;
use super::control::NodeControl;
use super::lobby::refused;
use super::peers_json::shown;
use crate::net::call::{Call, CallAnswer, CallFailure, FailureKind, JoinRequest, NodeInfo};
use crate::node::PeerContact;
use crate::node::handle::AdminError;
use crate::telemetry::vars;
use raft::{Change, Incarnation, LogId, Member, NodeId, Suffrage};
use std::time::{Duration, Instant};

/// The pause before another attempt while a change is running, and between two checks whether one
/// is committed.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// How long a leadership transfer may take.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(10);

const STORE: &str = "store";

impl Cluster {
    /// Adds a node that asks to join: as a learner that becomes a voter when it has caught up, or
    /// as a read replica.
    ///
    /// A member that asks again stays what it is. If its address has changed, it is reached at the
    /// new one from now on. If its incarnation has changed, its old data is lost, with everything
    /// that it had acknowledged. So it is removed first, and counts again only when it has caught
    /// up. The same holds for a node without a log if the membership does not know the incarnation
    /// of that member (an operator wrote it by hand): the member that was meant had a log.
    ///
    /// A member that comes back with its log gets its place back, if another node with its id has
    /// taken it meanwhile.
    pub fn admit(&self, request: &JoinRequest, deadline: Instant) -> CallAnswer {
        if request.id.is_empty() {
            return refused("node required");
        }
        if let Err(why) = self.resolve(&request.address, deadline) {
            return refused(&why);
        }
        let Some(control) = self.control().cloned() else {
            return CallAnswer::NotLeader { leader: None };
        };
        if !control.is_leader() {
            return CallAnswer::NotLeader { leader: control.leader() };
        }
        // Do this before the lock is taken, so that a node that cannot be reached delays no other
        // changes.
        if let Err(error) = self.check_address(&*control, request, deadline) {
            return failed(error, &*control);
        }
        let Some(_turn) = self.changes.try_lock_until(deadline) else {
            return failed(AdminError::NotReady, &*control);
        };
        if !control.is_leader() {
            return CallAnswer::NotLeader { leader: control.leader() };
        }
        match self.add(&*control, request, deadline) {
            Ok(()) => {
                self.announced.lock().add(&request.id);
                CallAnswer::Joined { cluster: control.cluster() }
            }
            Err(error) => failed(error, &*control),
        }
    }

    /// Checks that the host of an address can be resolved. An empty host means the own machine and
    /// is allowed, as it always was.
    ///
    /// # Errors
    /// It cannot be resolved, or no name server answers before the deadline.
    pub(super) fn resolve(&self, address: &str, deadline: Instant) -> Result<(), String> {
        let host = split_address(address);
        if host.is_empty() {
            return Ok(());
        }
        let found = self.hosts.find(address, deadline);
        found.map(drop).map_err(|why| format!("failed to resolve {host}: {why}"))
    }

    /// Checks that the node answers at its address, if that address is new, that its id is not that
    /// of a member that runs, and that its data directory is not an older copy.
    ///
    /// If a member moves, an older copy of its directory could take its place. It could then vote
    /// for a log that lacks entries which the original has acknowledged. So the leader first notes
    /// what the member has acknowledged, and **then** asks the node for the last entry of its log.
    /// The right directory has all acknowledged entries, unless it has followed a later leader; so
    /// it passes, however many writes happen meanwhile. A copy from before the last acknowledgement
    /// fails. Entries that were acknowledged only to earlier leaders are not known here.
    fn check_address(
        &self,
        control: &dyn NodeControl,
        request: &JoinRequest,
        deadline: Instant,
    ) -> Result<(), AdminError> {
        let known = existing_member(control, request)?;
        let contact = control.contacts().into_iter().find(|contact| contact.id == request.id);
        let acknowledged = contact.as_ref().map_or(LogId::default(), |contact| contact.matched);
        let is_same_incarnation =
            known.as_ref().is_some_and(|known| is_same_incarnation(known, request));
        let moves = known.as_ref().is_none_or(|known| *known.address != *request.address);
        if is_same_incarnation && !request.has_log {
            // A copy that was made before the directory had a log has the same incarnation as the
            // original.
            check_log_end(request, acknowledged, LogId::default())?;
        }
        if is_same_incarnation && !moves {
            // The leader already reaches it there, and the replica raises an alarm if it has lost
            // entries.
            return Ok(());
        }
        let found = self.ask_who_answers(request, deadline)?;
        if !is_same_incarnation {
            let is_of_cluster = found.cluster == Some(control.cluster());
            // At the address of the member, a node without a cluster has taken its place.
            let is_replaced = !moves && !is_of_cluster;
            // Another node has taken the place of this one while it was away.
            let was_member = request.has_log
                && is_of_cluster
                && !self.displaced.lock().contains(&request.incarnation);
            if let Some(known) = known.filter(|_| !is_replaced && !was_member) {
                self.check_silent(&known, contact.as_ref())?;
            }
            self.check_extensions(control, request, deadline)?;
        }
        if !is_same_incarnation || !request.has_log {
            return Ok(());
        }
        // The node may still be opening its database. And under a later leader, it may have removed
        // entries that it had acknowledged to this one.
        if found.cluster != Some(control.cluster()) || found.term.0 > control.term() {
            return Err(AdminError::NotReady);
        }
        check_log_end(request, acknowledged, found.log_end)
    }

    /// A node that has lost its data takes the place of the member with its id. A new node that was
    /// given a used id by mistake must not, so the member must have been silent for a while. The
    /// node asks again, so that this only delays the one that has lost its data.
    fn check_silent(
        &self,
        member: &Member,
        contact: Option<&PeerContact>,
    ) -> Result<(), AdminError> {
        let Member { id, address, .. } = member;
        if *id != self.settings.node {
            // A leader that was just elected has heard nobody yet.
            let contact = contact.ok_or(AdminError::NotReady)?;
            if Duration::from_millis(contact.last_contact_ms) >= self.settings.silent_after {
                return Ok(());
            }
        }
        Err(AdminError::Invalid(format!(
            "node {id} is a member and answers at {address}: give this node an id of its own (-node-id)"
        )))
    }

    /// A new node gets what the cluster has written, and must be able to go on from there.
    fn check_extensions(
        &self,
        control: &dyn NodeControl,
        request: &JoinRequest,
        deadline: Instant,
    ) -> Result<(), AdminError> {
        let used = control.extensions();
        if used.is_empty() {
            return Ok(());
        }
        let left = deadline.saturating_duration_since(Instant::now());
        let theirs = match self.ask.ask(&request.address, Call::Extensions, left) {
            Ok(CallAnswer::Extensions(theirs)) => theirs,
            Ok(_) | Err(_) => return Err(AdminError::NotReady),
        };
        match used.libraries.iter().all(|library| theirs.libraries.contains(library)) {
            true => Ok(()),
            false => Err(AdminError::Invalid(format!(
                "the cluster uses these extensions of SQLite: {used}. Node {} was started with others: {theirs}. Start it with the same \
                 files in -extensions-path",
                request.id
            ))),
        }
    }

    fn ask_who_answers(
        &self,
        request: &JoinRequest,
        deadline: Instant,
    ) -> Result<NodeInfo, AdminError> {
        let (id, address, me) = (&request.id, &request.address, &self.settings.node);
        let advice = "start it with a -raft-addr or -raft-adv-addr at which all others reach it";
        let left = deadline.saturating_duration_since(Instant::now());
        match self.ask.ask(address, Call::Meta, left) {
            Ok(CallAnswer::Meta(meta)) if meta.id == *id => Ok(meta),
            Ok(CallAnswer::Meta(NodeInfo { id: other, .. })) => Err(AdminError::Invalid(format!(
                "node {id} says that it is at {address}, but from node {me} that leads to node {other}: {advice}"
            ))),
            Ok(other) => Err(AdminError::Invalid(refusal_text(&other))),
            Err(error) => {
                let why = error.into_text();
                Err(AdminError::Invalid(format!(
                    "node {id} cannot be reached from node {me} ({why}): {advice}"
                )))
            }
        }
    }

    fn add(
        &self,
        control: &dyn NodeControl,
        request: &JoinRequest,
        deadline: Instant,
    ) -> Result<(), AdminError> {
        let (id, address) = (&request.id, &request.address);
        let node = NodeId(id.as_str().into());
        let known = existing_member(control, request)?;
        let mut voter = request.voter;
        match known {
            Some(known) if is_same_incarnation(&known, request) && *known.address == **address => {
                wait_committed(control, deadline)?;
                log::info!(target: STORE, "node {id} at {address} already member of cluster, ignoring join request");
                vars::store::NUM_IGNORED_JOINS.add(1);
                return Ok(());
            }
            Some(known) if is_same_incarnation(&known, request) => {
                log::info!(target: STORE, "node {id} has moved from {} to {address}", known.address);
                change(
                    control,
                    &Change::SetAddress { id: node, address: address.as_str().into() },
                    deadline,
                )?;
                voter = known.suffrage != Suffrage::NonVoter;
                log_rejoin(id);
            }
            known => {
                self.check_readmission(control.cluster(), request, deadline)?;
                if let Some(known) = known {
                    if request.has_log {
                        log::warn!(
                            target: STORE,
                            "two nodes have the id {id}: the one at {address} takes the place of the one at {}. Give one of them an id of its \
                             own (-node-id)",
                            known.address
                        );
                        let mut displaced = self.displaced.lock();
                        if !displaced.contains(&request.incarnation) {
                            displaced.insert(known.incarnation);
                        }
                    } else {
                        log::info!(target: STORE, "node {id} has lost its data and begins anew");
                    }
                    remove_member(control, &node, deadline)?;
                    // It stays a voter or non-voter: asking to join changes neither.
                    voter = known.suffrage != Suffrage::NonVoter;
                    log_rejoin(id);
                }
                let suffrage = if voter { Suffrage::Voter } else { Suffrage::NonVoter };
                let incarnation = request.incarnation;
                let member =
                    Member { id: node, incarnation, suffrage, address: address.as_str().into() };
                change(control, &Change::Add(member), deadline)?;
            }
        }
        let kind = if voter { "voter" } else { "non-voter" };
        log::info!(target: STORE, "node with ID {id}, at {address}, joined successfully as {kind}");
        vars::store::NUM_JOINS.add(1);
        Ok(())
    }

    /// Removes a node for an operator, or because it stops; it may be this one. The process that
    /// runs now does not add it again (`readmit`). It is no error if the node is not a member.
    pub fn remove(&self, id: &NodeId, deadline: Instant) -> CallAnswer {
        let Some(control) = self.control().cloned() else {
            return CallAnswer::NotLeader { leader: None };
        };
        let Some(_turn) = self.changes.try_lock_until(deadline) else {
            return failed(AdminError::NotReady, &*control);
        };
        if !control.is_leader() {
            return CallAnswer::NotLeader { leader: control.leader() };
        }
        log::info!(target: STORE, "received request to remove node {id}");
        let member = control.configuration().members.into_iter().find(|member| member.id == *id);
        let untold = member.filter(|member| !self.tell_removed(control.cluster(), member));
        let outcome = remove_member(&*control, id, deadline);
        if let Some(member) = untold {
            self.removals.note_untold(&member);
        }
        match outcome {
            Ok(()) => {
                log::info!(target: STORE, "node {id} removed successfully");
                CallAnswer::Done
            }
            Err(error) => failed(error, &*control),
        }
    }

    /// Transfers the leadership to a node, or to any voter. Without `wait`, the transfer is only
    /// started and a failure is not reported. But a target that cannot lead is refused at once.
    pub fn step_down(&self, target: Option<NodeId>, wait: bool) -> CallAnswer {
        let Some(control) = self.control().cloned() else {
            return CallAnswer::NotLeader { leader: None };
        };
        if !control.is_leader() {
            return CallAnswer::NotLeader { leader: control.leader() };
        }
        if let Some(target) = &target {
            if *target == self.settings.node {
                return refused("cannot step down to the current Leader");
            }
            if !control.configuration().members.iter().any(|member| member.id == *target) {
                return refused("node not found in cluster");
            }
        }
        let (done_tx, done_rx) = crossbeam_channel::bounded(1);
        let done = Box::new(move |outcome| {
            let _ = done_tx.send(outcome);
        });
        control.transfer(target, done);
        if !wait {
            return CallAnswer::Done;
        }
        match done_rx.recv_timeout(TRANSFER_TIME_MAX) {
            Ok(Ok(_)) => CallAnswer::Done,
            Ok(Err(error)) => failed(error, &*control),
            Err(_) => failed(AdminError::Unknown, &*control),
        }
    }
}

/// Returns the member with the id of the node.
///
/// # Errors
/// Another member has the address of the node.
fn existing_member(
    control: &dyn NodeControl,
    request: &JoinRequest,
) -> Result<Option<Member>, AdminError> {
    let (members, address) = (control.configuration().members, &request.address);
    if let Some(other) =
        members.iter().find(|member| *member.address == **address && *member.id.0 != *request.id)
    {
        let id = &other.id;
        return Err(AdminError::Invalid(format!(
            "found duplicate address in configuration: {address} is that of node {id}: remove node {id} first, or start this node with \
             -node-id {id}"
        )));
    }
    Ok(members.into_iter().find(|member| *member.id.0 == *request.id))
}

fn is_same_incarnation(known: &Member, request: &JoinRequest) -> bool {
    let is_meant = known.incarnation != Incarnation(0) || request.has_log;
    is_meant && known.incarnation.matches(request.incarnation)
}

/// Checks whether a log whose last entry is `end` can contain `acknowledged`. The terms are
/// compared too: the log of an older copy may be longer, if the original has removed that part.
fn check_log_end(request: &JoinRequest, acknowledged: LogId, end: LogId) -> Result<(), AdminError> {
    if end.index >= acknowledged.index && end.term >= acknowledged.term {
        return Ok(());
    }
    let id = &request.id;
    let why = format!(
        "node {id} has acknowledged the log up to {acknowledged}, and the directory that it was started with now holds it only up to \
         {end}: it is an older copy. Stop it, empty its directory, and start it again with -join"
    );
    log::error!(target: STORE, "{why}");
    Err(AdminError::Invalid(why))
}

/// Uses the log text and the counter that the API has for this case. There, a node that moves is
/// removed and added again.
fn log_rejoin(id: &str) {
    log::info!(target: STORE, "removed node {id} prior to rejoin with changed ID or address");
    vars::store::NUM_REMOVED_BEFORE_JOINS.add(1);
}

/// Removes a node. Succeeds if it is not a member.
pub(super) fn remove_member(
    control: &dyn NodeControl,
    id: &NodeId,
    deadline: Instant,
) -> Result<(), AdminError> {
    let before = control.configuration().members;
    match change(control, &Change::Remove(id.clone()), deadline) {
        Err(AdminError::NotMember) => Ok(()),
        Err(AdminError::LastVoter) => {
            let left: Vec<Member> = before.into_iter().filter(|member| member.id != *id).collect();
            Err(AdminError::Invalid(format!(
                "need at least one voter in configuration: {}",
                shown(&left)
            )))
        }
        // A leader that removes itself may step down before it sees that the entry is committed.
        Err(AdminError::Unknown | AdminError::NotLeader)
            if wait_until_removed(control, id, deadline) =>
        {
            Ok(())
        }
        outcome => outcome,
    }
}

/// Makes a change and waits until it is committed. Tries again while another change is running.
fn change(control: &dyn NodeControl, change: &Change, deadline: Instant) -> Result<(), AdminError> {
    loop {
        let (done_tx, done_rx) = crossbeam_channel::bounded(1);
        let done = Box::new(move |outcome| {
            let _ = done_tx.send(outcome);
        });
        control.change(change.clone(), done);
        match done_rx.recv_deadline(deadline) {
            Ok(Err(AdminError::NotReady)) if Instant::now() + RETRY_INTERVAL < deadline => {
                std::thread::sleep(RETRY_INTERVAL);
            }
            Ok(outcome) => return outcome.map(drop),
            Err(_) => return Err(AdminError::Unknown),
        }
    }
}

/// Waits until the current membership is committed. Before that it may still change back.
fn wait_committed(control: &dyn NodeControl, deadline: Instant) -> Result<(), AdminError> {
    loop {
        if !control.is_leader() {
            return Err(AdminError::NotLeader);
        }
        if control.configuration().committed {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(AdminError::NotReady);
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

fn wait_until_removed(control: &dyn NodeControl, id: &NodeId, deadline: Instant) -> bool {
    loop {
        let configuration = control.configuration();
        if configuration.committed && !configuration.members.iter().any(|member| member.id == *id) {
            return true;
        }
        if Instant::now() >= deadline {
            return false;
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

fn failed(error: AdminError, control: &dyn NodeControl) -> CallAnswer {
    let kind = match error {
        AdminError::NotLeader => return CallAnswer::NotLeader { leader: control.leader() },
        AdminError::NotReady => FailureKind::NotReady,
        AdminError::Unknown => FailureKind::Unknown,
        AdminError::AlreadyMember
        | AdminError::NotMember
        | AdminError::LastVoter
        | AdminError::Invalid(_)
        | AdminError::Failed(_) => FailureKind::Refused,
    };
    CallAnswer::Failed(CallFailure { kind, text: error.to_string() })
}

/// The host of an address, or the whole text if there is no port.
fn split_address(address: &str) -> &str {
    crate::config::address::split_host_port(address).map_or(address, |(host, _)| host)
}

#[cfg(test)]
#[path = "admit_tests.rs"]
mod tests;
