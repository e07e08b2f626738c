//! Membership changes on the leader: adding and removing nodes, and transferring the leadership.
//! Each has a deadline. Changes wait for each other, because Raft makes one at a time.

use super::ask::RequestError;
use super::control::NodeControl;
use super::peers_json::shown;
use super::step::{self, Context, POLL_INTERVAL, Step, check, pause, transfer};
use crate::config::address::split_host_port;
use crate::net::call::{
    Call, CallAnswer, CallFailure, FailureKind, JoinRequest, NodeInfo, refused,
};
use crate::node::PeerContact;
use crate::node::handle::AdminError;
use crate::telemetry::vars;
use raft::{Change, Incarnation, LogId, Member, NodeId, Suffrage};
use std::time::{Duration, Instant};

/// How long a leadership transfer may take.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(10);

const STORE: &str = "store";

/// The result of a change or of a check before it.
pub(super) type Changed = Result<(), AdminError>;

impl Context<'_> {
    pub(super) fn is_leader(&self) -> bool {
        self.control().is_some_and(NodeControl::is_leader)
    }

    pub(super) fn not_leader(&self) -> CallAnswer {
        CallAnswer::NotLeader { leader: self.control().and_then(NodeControl::leader) }
    }

    /// Adds a node that asks to join: as a learner that becomes a voter when it has caught up, or
    /// as a read replica.
    ///
    /// A member that asks again stays what it is. If its address has changed, it is reached at the
    /// new one from now on. If its incarnation has changed, its old data is lost, with everything
    /// that it had acknowledged. So it is removed first, and counts again only when it has caught
    /// up. The same holds for a node without a log if the membership does not know the incarnation
    /// of that member (an operator wrote it by hand): the member that was meant had a log.
    ///
    /// A member that comes back with its log gets its id back, if another node has taken it
    /// meanwhile.
    pub(crate) fn admit(&self, request: JoinRequest, deadline: Instant) -> Step<CallAnswer> {
        if request.id.is_empty() {
            return Step::Done(refused("node required"));
        }
        self.resolve(&request.address, deadline).then(self, move |cx, resolved| {
            if let Err(error) = resolved {
                return Step::Done(cx.failed(error));
            }
            if !cx.is_leader() {
                return Step::Done(cx.not_leader());
            }
            // Check before the lock is taken, so that a node that cannot be reached delays no other
            // changes.
            cx.check_address(request.clone(), deadline)
                .and_then(cx, move |cx, ()| {
                    cx.as_leader(deadline, move |cx| cx.add(request, deadline))
                })
                .map(cx, |cx, added| match added {
                    Ok(()) => CallAnswer::Joined { cluster: cx.node().cluster() },
                    Err(error) => cx.failed(error),
                })
        })
    }

    /// Makes changes when no others run, if this node still leads then.
    fn as_leader(
        &self,
        deadline: Instant,
        changes: impl FnOnce(&Context) -> Step<Changed> + Send + 'static,
    ) -> Step<Changed> {
        let body = |cx: &Context| match cx.is_leader() {
            true => changes(cx),
            false => Step::Done(Err(AdminError::NotLeader)),
        };
        self.exclusively(deadline, body).map(self, |_, it| it.unwrap_or(Err(AdminError::NotReady)))
    }

    /// Checks that the host of an address can be resolved before the deadline. An empty host means
    /// the own machine and is allowed.
    pub(super) fn resolve(&self, address: &str, deadline: Instant) -> Step<Changed> {
        let host = split_host_port(address).map_or(address, |(host, _)| host).to_owned();
        if host.is_empty() {
            return Step::Done(Ok(()));
        }
        step::resolve(address.to_owned(), deadline).map(self, move |_, found| {
            found.map_err(|why| AdminError::Invalid(format!("failed to resolve {host}: {why}")))
        })
    }

    /// Checks that the node answers at its address, if that address is new, that its id is not that
    /// of a member that runs, and that its data directory is not an older clone.
    ///
    /// If a member moves, an older clone of its directory could replace it. It could then vote
    /// for a log that lacks entries which the original has acknowledged. So the leader first notes
    /// what the member has acknowledged, and **then** asks the node for the last entry of its log.
    /// The right directory has all acknowledged entries, unless it has followed a later leader; so
    /// it passes, however many writes happen meanwhile. A clone from before the last
    /// acknowledgement fails. Entries that were acknowledged only to earlier leaders are not known
    /// here.
    fn check_address(&self, request: JoinRequest, deadline: Instant) -> Step<Changed> {
        let known = check!(existing_member(self.node(), &request));
        let contact = self.node().contacts().into_iter().find(|contact| contact.id == request.id);
        let acknowledged = contact.as_ref().map_or(LogId::default(), |contact| contact.matched);
        let is_same_incarnation =
            known.as_ref().is_some_and(|known| is_same_incarnation(known, &request));
        let moves = known.as_ref().is_none_or(|known| *known.address != *request.address);
        if is_same_incarnation && !request.has_log {
            // A clone that was made before the directory had a log has the same incarnation as the
            // original.
            check!(check_log_end(&request, acknowledged, LogId::default()));
        }
        if is_same_incarnation && !moves {
            // The leader already reaches it there, and the replica raises an alarm if it has lost
            // entries.
            return Step::Done(Ok(()));
        }
        self.ask_who_answers(&request, deadline).and_then(self, move |cx, found| {
            let is_of_cluster = found.cluster == Some(cx.node().cluster());
            if !is_same_incarnation {
                // At the address of the member, a node without a cluster has replaced it.
                let is_replaced = !moves && !is_of_cluster;
                // Another node has replaced this one while it was away.
                let was_member = request.has_log
                    && is_of_cluster
                    && !cx.displaced.lock().contains(&request.incarnation);
                if let Some(known) = known.filter(|_| !is_replaced && !was_member) {
                    check!(cx.check_silent(&known, contact.as_ref()));
                }
                return cx.check_extensions(request, deadline);
            }
            if !request.has_log {
                return Step::Done(Ok(()));
            }
            // The node may still be opening its database. And under a later leader, it may have
            // removed entries that it had acknowledged to this one.
            if !is_of_cluster || found.term.0 > cx.node().term() {
                return Step::Done(Err(AdminError::NotReady));
            }
            Step::Done(check_log_end(&request, acknowledged, found.log_end))
        })
    }

    /// A node that has lost its data replaces the member with its id. A new node that was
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
            "node {id} is a member and answers at {address}: give this node a unique id (-node-id)"
        )))
    }

    /// A new node gets what the cluster has written, and must be able to go on from there.
    fn check_extensions(&self, request: JoinRequest, deadline: Instant) -> Step<Changed> {
        let used = self.node().extensions();
        if used.is_empty() {
            return Step::Done(Ok(()));
        }
        let timeout = self.time_until(deadline);
        self.ask(&request.address, Call::Extensions, timeout).map(self, move |_, answer| {
            let Ok(CallAnswer::Extensions(theirs)) = answer else {
                return Err(AdminError::NotReady);
            };
            match used.libraries.iter().all(|library| theirs.libraries.contains(library)) {
                true => Ok(()),
                false => Err(AdminError::Invalid(format!(
                    "the cluster uses these extensions of SQLite: {used}. Node {} was started with others: {theirs}. Start it with the same \
                     files in -extensions-path",
                    request.id
                ))),
            }
        })
    }

    fn ask_who_answers(
        &self,
        request: &JoinRequest,
        deadline: Instant,
    ) -> Step<Result<NodeInfo, AdminError>> {
        let JoinRequest { id, address, .. } = request.clone();
        self.ask(&address, Call::Meta, self.time_until(deadline)).map(self, move |cx, answer| {
            let me = &cx.settings.node;
            let advice = "start it with a -raft-addr or -raft-adv-addr at which all others reach it";
            Err(AdminError::Invalid(match answer {
                Ok(CallAnswer::Meta(meta)) if meta.id == id => return Ok(meta),
                Ok(CallAnswer::Meta(NodeInfo { id: other, .. })) => format!(
                    "node {id} says that it is at {address}, but from node {me} that leads to node {other}: {advice}"
                ),
                other @ Ok(_) => RequestError::from(other).to_string(),
                Err(error) => {
                    let why = error.into_text();
                    format!("node {id} cannot be reached from node {me} ({why}): {advice}")
                }
            }))
        })
    }

    fn add(&self, request: JoinRequest, deadline: Instant) -> Step<Changed> {
        let JoinRequest { id, address, .. } = request.clone();
        let known = check!(existing_member(self.node(), &request));
        // A member stays a voter or non-voter: asking to join changes neither.
        let voter = known.as_ref().map_or(request.voter, |it| it.suffrage != Suffrage::NonVoter);
        let is_same = known.as_ref().is_some_and(|known| is_same_incarnation(known, &request));
        let is_ignored = is_same && known.as_ref().is_some_and(|known| *known.address == *address);
        let added = match known {
            _ if is_ignored => self.wait_committed(deadline),
            Some(known) if is_same => self.move_member(known, &address, deadline),
            known => self
                .check_readmission(&request, deadline)
                .and_then(self, move |cx, ()| cx.add_incarnation(known, &request, voter, deadline)),
        };
        added.and_then(self, move |cx, ()| {
            if is_ignored {
                log::info!(target: STORE, "node {id} at {address} already member of cluster, ignoring join request");
                vars::store::NUM_IGNORED_JOINS.add(1);
            } else {
                let kind = if voter { "voter" } else { "non-voter" };
                log::info!(target: STORE, "node with ID {id}, at {address}, joined successfully as {kind}");
                vars::store::NUM_JOINS.add(1);
            }
            cx.announced.lock().add(&id, cx.now);
            Step::Done(Ok(()))
        })
    }

    fn move_member(&self, known: Member, address: &str, deadline: Instant) -> Step<Changed> {
        log::info!(target: STORE, "node {} has moved from {} to {address}", known.id, known.address);
        self.change(Change::SetAddress { id: known.id.clone(), address: address.into() }, deadline)
            .map(self, move |_, moved| moved.map(|()| log_rejoin(&known.id)))
    }

    /// Adds a node, after removing the member with its id and another incarnation.
    fn add_incarnation(
        &self,
        known: Option<Member>,
        request: &JoinRequest,
        voter: bool,
        deadline: Instant,
    ) -> Step<Changed> {
        let (id, address) = (&request.id, &request.address);
        let add = Change::Add(Member {
            id: NodeId(id.as_str().into()),
            incarnation: request.incarnation,
            suffrage: if voter { Suffrage::Voter } else { Suffrage::NonVoter },
            address: address.as_str().into(),
        });
        let Some(known) = known else { return self.change(add, deadline) };
        if request.has_log {
            log::warn!(
                target: STORE,
                "two nodes have the id {id}: the one at {address} replaces the one at {}. Give one \
                 of them a unique id (-node-id)",
                known.address
            );
            let mut displaced = self.displaced.lock();
            if !displaced.contains(&request.incarnation) {
                displaced.insert(known.incarnation);
            }
        } else {
            log::warn!(target: STORE, "node {id} has lost its data and rejoins as a new member");
        }
        self.remove_member(known.id.clone(), deadline).and_then(self, move |cx, ()| {
            log_rejoin(&known.id);
            cx.change(add, deadline)
        })
    }

    /// Removes a node for an operator, or because it stops; it may be this one. The process that
    /// runs now does not add it again (`readmit`). It is no error if the node is not a member.
    pub(crate) fn remove(&self, id: NodeId, deadline: Instant) -> Step<CallAnswer> {
        if self.control().is_none() {
            return Step::Done(self.not_leader());
        }
        self.as_leader(deadline, move |cx| {
            cx.revoke_reaping(&id).then(cx, move |cx, ()| cx.notify_and_remove(id, deadline))
        })
        .map(self, |cx, removed| removed.map_or_else(|it| cx.failed(it), |()| CallAnswer::Done))
    }

    fn notify_and_remove(&self, id: NodeId, deadline: Instant) -> Step<Changed> {
        log::info!(target: STORE, "received request to remove node {id}");
        let member = self.node().configuration().members.into_iter().find(|it| it.id == id);
        let unnotified = member.map_or(Step::Done(None), |member| self.notify_removed(member));
        unnotified.then(self, move |cx, unnotified| {
            cx.remove_member(id.clone(), deadline).map(cx, move |cx, removed| {
                if let Some(member) = unnotified {
                    cx.removals.note_unnotified(&member, cx.now);
                }
                removed.map(|()| log::info!(target: STORE, "node {id} removed successfully"))
            })
        })
    }

    /// Transfers the leadership to a node, or to any voter. Without `wait`, the transfer is only
    /// started and a failure is not reported. But a target that cannot lead is refused at once.
    pub(crate) fn step_down(&self, target: Option<NodeId>, wait: bool) -> Step<CallAnswer> {
        if !self.is_leader() {
            return Step::Done(self.not_leader());
        }
        if let Some(target) = &target {
            if *target == self.settings.node {
                return Step::Done(refused("cannot step down to the current Leader"));
            }
            if !self.node().configuration().members.iter().any(|member| member.id == *target) {
                return Step::Done(refused("node not found in cluster"));
            }
        }
        let timeout = if wait { TRANSFER_TIME_MAX } else { Duration::ZERO };
        transfer(target, timeout).map(self, move |cx, outcome| {
            match outcome.unwrap_or(Err(AdminError::Unknown)) {
                Err(error) if wait => cx.failed(error),
                _ => CallAnswer::Done,
            }
        })
    }

    /// Removes a node. Succeeds if it is not a member.
    pub(super) fn remove_member(&self, id: NodeId, deadline: Instant) -> Step<Changed> {
        let mut left = self.node().configuration().members;
        left.retain(|member| member.id != id);
        let removal = self.change(Change::Remove(id.clone()), deadline);
        removal.then(self, move |cx, outcome| match outcome {
            Err(AdminError::NotMember) => Step::Done(Ok(())),
            Err(AdminError::LastVoter) => Step::Done(Err(AdminError::Invalid(format!(
                "need at least one voter in configuration: {}",
                shown(&left)
            )))),
            // A leader that removes itself may step down before it sees the entry committed.
            Err(error @ (AdminError::Unknown | AdminError::NotLeader)) => {
                let is_removed = move |cx: &Context| {
                    let now = cx.node().configuration();
                    (now.committed && now.members.iter().all(|it| it.id != id)).then_some(())
                };
                cx.poll(deadline, is_removed).map(cx, |_, removed| removed.ok_or(error))
            }
            outcome => Step::Done(outcome),
        })
    }

    /// Makes a change and waits until it is committed. Tries again while another change is running.
    fn change(&self, change: Change, deadline: Instant) -> Step<Changed> {
        step::change(change.clone(), deadline).then(self, move |cx, outcome| match outcome {
            Err(AdminError::NotReady) if cx.now + POLL_INTERVAL < deadline => {
                pause(POLL_INTERVAL).then(cx, move |cx, ()| cx.change(change, deadline))
            }
            outcome => Step::Done(outcome),
        })
    }

    /// Waits until the current membership is committed. Before that it may still change back.
    fn wait_committed(&self, deadline: Instant) -> Step<Changed> {
        let outcome = |cx: &Context| match cx.is_leader() {
            true => cx.node().configuration().committed.then_some(Ok(())),
            false => Some(Err(AdminError::NotLeader)),
        };
        self.poll(deadline, outcome).map(self, |_, it| it.unwrap_or(Err(AdminError::NotReady)))
    }

    pub(super) fn failed(&self, error: AdminError) -> CallAnswer {
        let kind = match error {
            AdminError::NotLeader => return self.not_leader(),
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
/// compared too: the log of an older clone may be longer, if the original has removed that part.
fn check_log_end(request: &JoinRequest, acknowledged: LogId, end: LogId) -> Result<(), AdminError> {
    if end.index >= acknowledged.index && end.term >= acknowledged.term {
        return Ok(());
    }
    let id = &request.id;
    let why = format!(
        "node {id} has acknowledged the log up to {acknowledged}, and the directory that it was started with now holds it only up to \
         {end}: it is an older clone. Stop it, empty its directory, and start it again with -join"
    );
    log::error!(target: STORE, "{why}");
    Err(AdminError::Invalid(why))
}

/// Uses the log text and the counter that the API has for this case. There, a node that moves is
/// removed and added again.
fn log_rejoin(id: &NodeId) {
    log::info!(target: STORE, "removed node {id} prior to rejoin with changed ID or address");
    vars::store::NUM_REMOVED_BEFORE_JOINS.add(1);
}

#[cfg(test)]
#[path = "admit_tests.rs"]
mod tests;
