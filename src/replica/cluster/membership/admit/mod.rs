//! Adds a node that asks the leader to join, after checking that it may.

use super::changes::{Changed, as_leader, change, failed, remove_member, resolve, wait_committed};
use super::readmit::Removals;
use super::reaper::Announced;
use crate::cluster::runtime::ask::RequestError;
use crate::cluster::runtime::control::NodeControl;
use crate::cluster::runtime::step::{Context, Step, check};
use crate::node::PeerContact;
use crate::node::handle::AdminError;
use ferrolite_base::telemetry::vars;
use ferrolite_transport::net::call::{Call, CallAnswer, JoinRequest, NodeInfo, refused};
use parking_lot::Mutex;
use raft::{Change, Incarnation, LogId, Member, NodeId, Suffrage};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

const STORE: &str = "store";

/// Adds the nodes that ask this leader to join.
pub(crate) struct Admission {
    /// Nodes that had to give their id back to the member that had it before. While that one
    /// responds, they do not get it again. Otherwise each start of one would throw out the other.
    displaced: Mutex<HashSet<Incarnation>>,
    announced: Arc<Mutex<Announced>>,
    removals: Arc<Removals>,
}

impl Admission {
    pub(in crate::cluster) fn new(
        announced: Arc<Mutex<Announced>>,
        removals: Arc<Removals>,
    ) -> Admission {
        Admission { displaced: Mutex::default(), announced, removals }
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
    pub(crate) fn admit(
        self: &Arc<Self>,
        cx: &Context,
        request: JoinRequest,
        deadline: Instant,
    ) -> Step<CallAnswer> {
        if request.id.is_empty() {
            return Step::Done(refused("node required"));
        }
        let this = Arc::clone(self);
        resolve(cx, &request.address, deadline).then(cx, move |cx, resolved| {
            if let Err(error) = resolved {
                return Step::Done(failed(cx, error));
            }
            if !cx.is_leader() {
                return Step::Done(cx.not_leader());
            }
            // Check before the lock is taken, so that a node that cannot be reached delays no other
            // changes.
            this.check_address(cx, request.clone(), deadline)
                .and_then(cx, move |cx, ()| {
                    as_leader(cx, deadline, move |cx| this.add(cx, request, deadline))
                })
                .map(cx, |cx, added| match added {
                    Ok(()) => CallAnswer::Joined { cluster: cx.node().cluster() },
                    Err(error) => failed(cx, error),
                })
        })
    }

    /// Checks that the node responds at its address, if that address is new, that its id is not
    /// that of a member that runs, and that its data directory is not an older clone.
    ///
    /// If a member moves, an older clone of its directory could replace it. It could then vote
    /// for a log that lacks entries which the original has acknowledged. So the leader first notes
    /// what the member has acknowledged, and **then** asks the node for the last entry of its log.
    /// The right directory has all acknowledged entries, unless it has followed a later leader; so
    /// it passes, however many writes happen meanwhile. A clone from before the last
    /// acknowledgement fails. Entries that were acknowledged only to earlier leaders are not known
    /// here.
    fn check_address(
        self: &Arc<Self>,
        cx: &Context,
        request: JoinRequest,
        deadline: Instant,
    ) -> Step<Changed> {
        let known = check!(existing_member(cx.node(), &request));
        let contact = cx.node().contacts().into_iter().find(|contact| contact.id == request.id);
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
        let this = Arc::clone(self);
        ask_who_responds(cx, &request, deadline).and_then(cx, move |cx, found| {
            let is_of_cluster = found.cluster == Some(cx.node().cluster());
            // It looks for its members, and one of them once had the address of a node here.
            if request.has_log && found.cluster.is_some() && !is_of_cluster {
                let why = format!("node {} has the data of another cluster", request.id);
                return Step::Done(Err(AdminError::Invalid(why)));
            }
            if !is_same_incarnation {
                // At the address of the member, a node without a cluster has replaced it.
                let is_replaced = !moves && !is_of_cluster;
                // Another node has replaced this one while it was away.
                let was_member = request.has_log
                    && is_of_cluster
                    && !this.displaced.lock().contains(&request.incarnation);
                if let Some(known) = known
                    && !is_replaced
                    && !was_member
                {
                    check!(check_silent(cx, &known, contact.as_ref()));
                }
                return check_extensions(cx, request, deadline);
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

    fn add(
        self: Arc<Self>,
        cx: &Context,
        request: JoinRequest,
        deadline: Instant,
    ) -> Step<Changed> {
        let JoinRequest { id, address, .. } = request.clone();
        let known = check!(existing_member(cx.node(), &request));
        // A member stays a voter or non-voter: asking to join changes neither.
        let voter = known.as_ref().map_or(request.voter, |it| it.suffrage != Suffrage::NonVoter);
        let is_same = known.as_ref().is_some_and(|known| is_same_incarnation(known, &request));
        let is_ignored = is_same && known.as_ref().is_some_and(|known| *known.address == *address);
        let added = match known {
            _ if is_ignored => wait_committed(cx, deadline),
            Some(known) if is_same => move_member(cx, known, &address, deadline),
            known => {
                let this = Arc::clone(&self);
                self.removals
                    .check_readmission(cx, &request, deadline)
                    .and_then(cx, move |cx, ()| {
                        this.add_incarnation(cx, known, &request, voter, deadline)
                    })
            }
        };
        added.and_then(cx, move |cx, ()| {
            if is_ignored {
                vars::store::NUM_IGNORED_JOINS.add(1);
                log::info!(target: STORE, "node {id} at {address} already member of cluster, ignoring join request");
            } else {
                let kind = if voter { "voter" } else { "non-voter" };
                vars::store::NUM_JOINS.add(1);
                log::info!(target: STORE, "node with ID {id}, at {address}, joined successfully as {kind}");
            }
            self.announced.lock().add(&id, cx.now);
            Step::Done(Ok(()))
        })
    }

    /// Adds a node, after removing the member with its id and another incarnation.
    fn add_incarnation(
        &self,
        cx: &Context,
        known: Option<Member>,
        request: &JoinRequest,
        voter: bool,
        deadline: Instant,
    ) -> Step<Changed> {
        let id = &request.id;
        let address = &request.address;
        let add = Change::Add(Member {
            id: NodeId(id.as_str().into()),
            incarnation: request.incarnation,
            suffrage: if voter { Suffrage::Voter } else { Suffrage::NonVoter },
            address: address.as_str().into(),
        });
        let Some(known) = known else { return change(cx, add, deadline) };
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
        remove_member(cx, known.id.clone(), deadline).and_then(cx, move |cx, ()| {
            log_rejoin(&known.id);
            change(cx, add, deadline)
        })
    }
}

/// A node that has lost its data replaces the member with its id. A new node that was
/// given a used id by mistake must not, so the member must have been silent for a while. The
/// node asks again, so that this only delays the one that has lost its data.
fn check_silent(
    cx: &Context,
    member: &Member,
    contact: Option<&PeerContact>,
) -> Result<(), AdminError> {
    let Member { id, address, .. } = member;
    if *id != cx.settings.node {
        // A leader that was just elected has heard nobody yet.
        let contact = contact.ok_or(AdminError::NotReady)?;
        if Duration::from_millis(contact.last_contact_ms) >= cx.settings.silent_after {
            return Ok(());
        }
    }
    Err(AdminError::Invalid(format!(
        "node {id} is a member and answers at {address}: give this node a unique id (-node-id)"
    )))
}

/// A new node gets what the cluster has written, and must be able to go on from there.
fn check_extensions(cx: &Context, request: JoinRequest, deadline: Instant) -> Step<Changed> {
    let used = cx.node().extensions();
    if used.is_empty() {
        return Step::Done(Ok(()));
    }
    let timeout = cx.time_until(deadline);
    cx.ask(&request.address, Call::Extensions, timeout).map(cx, move |_, response| {
        let Ok(CallAnswer::Extensions(theirs)) = response else {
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

fn ask_who_responds(
    cx: &Context,
    request: &JoinRequest,
    deadline: Instant,
) -> Step<Result<NodeInfo, AdminError>> {
    let JoinRequest { id, address, .. } = request.clone();
    cx.ask(&address, Call::Meta, cx.time_until(deadline)).map(cx, move |cx, response| {
        let me = &cx.settings.node;
        let advice = "start it with a -raft-addr or -raft-adv-addr at which all others reach it";
        Err(AdminError::Invalid(match response {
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

fn move_member(cx: &Context, known: Member, address: &str, deadline: Instant) -> Step<Changed> {
    log::info!(target: STORE, "node {} has moved from {} to {address}", known.id, known.address);
    change(cx, Change::SetAddress { id: known.id.clone(), address: address.into() }, deadline).map(
        cx,
        move |_, moved| {
            moved?;
            log_rejoin(&known.id);
            Ok(())
        },
    )
}

/// Returns the member with the id of the node.
///
/// # Errors
/// Another member has the address of the node.
fn existing_member(
    control: &dyn NodeControl,
    request: &JoinRequest,
) -> Result<Option<Member>, AdminError> {
    let members = control.configuration().members;
    let address = &request.address;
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
    vars::store::NUM_REMOVED_BEFORE_JOINS.add(1);
    log::info!(target: STORE, "removed node {id} prior to rejoin with changed ID or address");
}

#[cfg(test)]
mod tests;
