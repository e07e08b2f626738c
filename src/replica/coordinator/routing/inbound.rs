//! Handles what other nodes send: Raft messages, snapshots, and calls such as forwarded writes. The
//! network's threads call [`Inbound`], which responds to a call at once or from a callback.
//!
//! A call is never passed on to a third node. A node that does not lead responds with the leader
//! that it knows. Before anything else, this node checks whether the clients in whose name the call
//! is made may do it.

use crate::activity::{Client, Kind};
use crate::coordinator::access::{BadCall, Fetcher, Needs, peer_users};
use crate::coordinator::backup::{backup_now, log_fetch};
use crate::coordinator::machine::lock_table::Pass;
use crate::coordinator::machine::read::check_ready;
use crate::coordinator::messages::response::{self, LockDecision};
use crate::coordinator::messages::{FetchRequest, PeerRequest};
use crate::coordinator::read::delegated_read;
use crate::coordinator::space::{archived, free_space};
use crate::coordinator::status::fleet;
use crate::coordinator::write::decision_requests;
use crate::coordinator::{Coordinator, Error, access, activity, backup, stop};
use crate::node::repair::verify::Stamp;
use crate::node::repair::{suspect, verify};
use crate::node::snapshots::snapshot_in;
use crate::node::{NodeError, NodeHandle};
use ferrolite_base::auth::{AccessControl, Callers, Operation};
use ferrolite_base::command::codec;
use ferrolite_base::telemetry::vars;
use ferrolite_sql::extensions;
use ferrolite_transport::net::call::{
    Call, CallAnswer, CallFailure, CallWithCredentials, FailureKind, LeaderHint, NodeInfo,
    ReadLevel, UNAUTHORIZED, WriteCall, WriteLockStep, not_ready, refused,
};
use ferrolite_transport::net::{AnswerSender, Claimant, Feed, Service, SnapshotSource};
use raft::{Envelope, Incarnation, Index, LogId, NodeId, Suffrage, Term};
use std::sync::Arc;
use std::time::Duration;

const TEXT_UNLOGGED_FAILURES: &str = "the only node is damaged, and writes have failed on it that \
    a new member would apply. Restore it from a backup first";

/// Whether a damaged sole member has skipped writes without logging that. A new member would replay
/// the log, and apply them.
fn has_unlogged_failures(node: &NodeHandle) -> bool {
    let state = node.shared();
    state.damage.is_proven()
        && node.members().len() == 1
        && !state.applier.skipped.lock().is_empty()
}

/// The handler of calls from other nodes.
pub struct Inbound {
    coordinator: Arc<Coordinator>,
    access: Arc<AccessControl>,
}

impl Inbound {
    /// From now on the coordinator also enforces the grants in `access`.
    pub fn new(coordinator: Arc<Coordinator>, access: Arc<AccessControl>) -> Arc<Inbound> {
        coordinator.permissions.enforce(&access);
        Arc::new(Inbound { coordinator, access })
    }

    /// The response to a request that is not permitted; `None`: it is permitted.
    fn refusal(
        &self,
        from: Option<&NodeId>,
        request: &PeerRequest,
        callers: &Callers,
    ) -> Option<CallAnswer> {
        match access::needs(request, |id| self.is_voter(id)) {
            Err(why) => return Some(refused(&why.to_string())),
            Ok(Needs::Voter) if !from.is_some_and(|id| self.is_voter(&id.0)) => {
                return Some(CallAnswer::Failed(CallFailure::unauthorized()));
            }
            Ok(needs) if !peer_users::have(&self.access, callers, needs) => {
                return Some(CallAnswer::Failed(CallFailure::unauthorized()));
            }
            Ok(Needs::Operation(Operation::Execute)) => vars::cluster::NUM_EXECUTE_REQ.add(1),
            Ok(Needs::Operation(Operation::Query)) => vars::cluster::NUM_QUERY_REQ.add(1),
            Ok(Needs::Operation(Operation::Request)) => vars::cluster::NUM_REQUEST_REQ.add(1),
            Ok(_) => {}
        }
        None
    }
}

impl Service for Inbound {
    fn message(&self, envelope: Envelope, address: &Arc<str>) {
        if let Some(node) = self.coordinator.replica.member() {
            node.message(envelope, Arc::clone(address));
        }
    }

    fn heard_of(&self, id: NodeId, incarnation: Incarnation, address: &Arc<str>) {
        if let Some(node) = self.coordinator.replica.member() {
            node.heard_of(id, incarnation, Arc::clone(address));
        }
    }

    fn disconnected(&self, from: NodeId) {
        if let Some(node) = self.coordinator.replica.member() {
            node.lost_contact(from);
        }
    }

    fn claimed(&self, claim: Claimant) {
        if let Some(membership) = self.coordinator.parts.membership.get() {
            membership.claimed(claim);
        }
    }

    fn call(&self, from: Option<NodeId>, call: CallWithCredentials, reply: AnswerSender) {
        let CallWithCredentials { call, callers } = call;
        let Some(request) = PeerRequest::decode(call) else {
            return reply.send(refused(&BadCall::Unknown.to_string()));
        };
        if let Some(refusal) = self.refusal(from.as_ref(), &request, &callers) {
            return reply.send(refusal);
        }
        let coordinator = &self.coordinator;
        match request {
            PeerRequest::Plain(call) => self.plain_call(from, call, callers, reply),
            PeerRequest::Activity { request, is_vouched } => {
                activity::serve(coordinator, &callers, request, is_vouched, reply)
            }
            PeerRequest::Fleet(order) => {
                reply.send(response::json(&fleet::own(coordinator, order.as_deref())))
            }
            PeerRequest::Stop(freeze) => reply.send(
                self.as_member(|node| response::json(&stop::report(coordinator, node, freeze))),
            ),
            PeerRequest::Space(report) => {
                reply.send(self.as_member(|node| free_space::on_report(node, from, report)))
            }
            PeerRequest::Users(digest) => {
                let reports = &coordinator.users_reports;
                reply.send(self.as_member(|node| reports.receive(node, from, digest)))
            }
            PeerRequest::Archived { hurry } => {
                reply.send(self.as_member(|node| archived::on_question(node, hurry)))
            }
            PeerRequest::SpaceForLoad { bytes } => {
                reply.send(self.as_member(|node| free_space::on_load(node, bytes)))
            }
            PeerRequest::HasApplied { node: id, index } => {
                let is_meant = id == coordinator.settings.node_id;
                reply.send(self.as_member(|node| free_space::on_applied(node, is_meant, index)));
            }
            PeerRequest::History(_)
            | PeerRequest::Links
            | PeerRequest::Probe(_)
            | PeerRequest::Removable(_)
            | PeerRequest::Reaped(_) => self.pass_to_membership(request.encode(), reply),
            PeerRequest::Readiness => self.read_index(ReadLevel::Weak, false, reply),
        }
    }

    fn snapshot(
        &self,
        from: NodeId,
        header: Vec<u8>,
        source: &mut dyn SnapshotSource,
    ) -> Result<Vec<u8>, String> {
        let node =
            self.coordinator.replica.member().ok_or_else(|| Error::StoreNotOpen.to_string())?;
        let dir = &self.coordinator.settings.data_dir;
        snapshot_in::receive_confirming(
            node,
            dir,
            &from,
            &header,
            source,
            &|snapshot, index, source| {
                free_space::others_have(&self.coordinator, snapshot, index, source)
            },
        )
    }

    fn fetch(
        &self,
        from: NodeId,
        callers: &Callers,
        wanted: &[u8],
        feed: &mut dyn Feed,
    ) -> Result<(), String> {
        let coordinator = &self.coordinator;
        let request = FetchRequest::decode(wanted);
        match access::fetcher(request) {
            Fetcher::Voter if self.is_voter(&from.0) => {}
            Fetcher::User(operation) if peer_users::permits(&self.access, callers, operation) => {}
            Fetcher::Voter | Fetcher::User(_) => return Err(UNAUTHORIZED.to_owned()),
            Fetcher::Leader => {
                let node = coordinator.replica.member();
                let leader = node.ok_or_else(|| Error::StoreNotOpen.to_string())?.known_leader();
                if leader.is_none_or(|(id, _)| *id != *from.0) {
                    return Err("only the leader may fetch the log".to_owned());
                }
            }
        }
        let text = |error: std::io::Error| error.to_string();
        match request {
            FetchRequest::Backup(options) => {
                backup::serve(coordinator, options, feed).map_err(|error| error.to_string())
            }
            FetchRequest::Log(request) => log_fetch::serve(coordinator, request, feed),
            FetchRequest::BackupNow(timeout) | FetchRequest::LastBackup(timeout) => {
                backup_now::serve(coordinator, timeout, feed).map_err(text)
            }
        }
    }
}

impl Inbound {
    fn plain_call(&self, from: Option<NodeId>, call: Call, callers: Callers, reply: AnswerSender) {
        let reply = peer_users::audited(&self.access, &call, &callers, reply);
        match call {
            Call::Meta => reply.send(CallAnswer::Meta(self.coordinator.meta())),
            Call::Extensions => {
                reply.send(CallAnswer::Extensions((*extensions::offered()).clone()))
            }
            Call::Write(write) => self.write(write, &callers, reply),
            Call::Read(read) => delegated_read::serve(&self.coordinator, read, callers, reply),
            Call::ReadIndex { level, purpose: _ } => self.read_index(level, true, reply),
            Call::Turn { id, step } => self.write_lock(id, step, reply),
            Call::HoldWriteLock { id } => {
                let Some((node, reply)) = self.leading(reply) else { return };
                node.hold_write_lock(id);
                reply.send(CallAnswer::Done);
            }
            Call::StatementLock { id, step } => {
                let Some((node, reply)) = self.leading(reply) else { return };
                let node = node.clone();
                let passed = Box::new(move |Pass { index, was_contended }| {
                    let term = node.term();
                    reply.send(CallAnswer::StatementLock { term, index, was_contended });
                });
                self.coordinator.contention.statement_locks.step(id, step, passed);
            }
            Call::Stream(request) => match self.coordinator.parts.relay.get() {
                Some(receiver) => {
                    let caller = callers.as_slice().first().cloned().unwrap_or_default();
                    receiver(caller, request, reply);
                }
                None => reply.send(not_ready("store not open")),
            },
            Call::Verify { timeout } => self.verify(timeout, reply),
            // The leader sends snapshots, but a damaged leader may get one from a read replica.
            Call::SendCopy { id } => {
                let sender =
                    match self.coordinator.replica.member().filter(|it| it.serves_repair_of(&id)) {
                        Some(replica) if replica.is_idle() => Some((replica, reply)),
                        Some(_) => return reply.send(not_ready("the replica is behind")),
                        None => self.leading(reply),
                    };
                let Some((node, reply)) = sender else { return };
                if let Some(finding) = node.shared().damage.finding() {
                    return reply.send(not_ready(&finding));
                }
                node.snapshot_wanted(NodeId(id.as_str().into()));
                reply.send(CallAnswer::Done);
            }
            Call::Remind { entry } => {
                if let Some(node) = self.coordinator.replica.member() {
                    decision_requests::on_reminder(node, entry);
                }
                reply.send(CallAnswer::Done);
            }
            Call::ShortOfSpace => {
                if let (Some(node), Some(from)) = (self.coordinator.replica.member(), from) {
                    node.shared().space.hear_short(from);
                }
                reply.send(CallAnswer::Done);
            }
            Call::Hash { .. } | Call::Digests { .. } | Call::Outvoted { .. } => {
                reply.send(match self.coordinator.replica.opened() {
                    Some(node) => verify::respond(node, &call),
                    None => not_ready("store not open"),
                });
            }
            Call::Join(_)
                if self.coordinator.replica.member().is_some_and(has_unlogged_failures) =>
            {
                reply.send(refused(TEXT_UNLOGGED_FAILURES));
            }
            Call::Join(_) if self.coordinator.replica.is_restoring() => {
                let text = "the node is restoring a backup, and takes members afterwards".into();
                reply.send(CallAnswer::Failed(CallFailure { kind: FailureKind::Unknown, text }));
            }
            Call::Fate { entry } => {
                reply.send(self.as_member(|node| CallAnswer::Fate(suspect::fate(node, entry))))
            }
            other => self.pass_to_membership(other, reply),
        }
    }

    fn pass_to_membership(&self, call: Call, reply: AnswerSender) {
        match self.coordinator.parts.membership.get() {
            Some(membership) => membership.answer(call, Box::new(|response| reply.send(response))),
            None => reply.send(not_ready("store not open")),
        }
    }

    fn as_member(&self, respond: impl FnOnce(&NodeHandle) -> CallAnswer) -> CallAnswer {
        self.coordinator.replica.member().map_or_else(|| not_ready("store not open"), respond)
    }

    /// This node, if it leads and can serve. `None`: the call is answered with the reason why not.
    fn leading(&self, reply: AnswerSender) -> Option<(&NodeHandle, AnswerSender)> {
        let refusal = match self.coordinator.replica.node() {
            Ok(node) if !node.is_leader() => not_leader(&self.coordinator),
            Ok(node) if node.is_quarantined() => not_ready(&Error::Quarantined.to_string()),
            Ok(node) => return Some((node, reply)),
            Err(error) => not_ready(&error.to_string()),
        };
        reply.send(refusal);
        None
    }

    /// Whether a member of this name votes, or will vote.
    fn is_voter(&self, id: &str) -> bool {
        let Some(node) = self.coordinator.replica.member() else { return false };
        let members = node.shared().raft.members.lock();
        members.iter().any(|member| *member.id.0 == *id && member.suffrage != Suffrage::NonVoter)
    }

    fn write(&self, mut write: WriteCall, callers: &Callers, reply: AnswerSender) {
        let Some((node, reply)) = self.leading(reply) else { return };
        // The grants in this node's credentials file restrict the write too.
        match self.coordinator.permissions.amend(write.payload, callers) {
            Ok(payload) => write.payload = payload,
            Err(Error::Unauthorized(_)) => {
                return reply.send(CallAnswer::Failed(CallFailure::unauthorized()));
            }
            Err(error) => return reply.send(refused(&error.to_string())),
        }
        if codec::is_load_commit(&write.payload) {
            vars::cluster::NUM_LOAD_REQ.add(1);
        }
        // Registered here too, because the write may run on after the other node has timed out.
        let client = Client { callers, key: None };
        let activity = node.shared().activity.begin(Kind::Forwarded, client, []);
        codec::set_label(&mut write.payload, activity.label());
        let coordinator = self.coordinator.shared_self();
        // Waiting for capacity would block the sender's other calls. The sender retries instead.
        node.without_waiting().propose_encoded(
            write.payload,
            Box::new(move |applied| {
                drop(activity);
                reply.send(match applied {
                    Ok(applied) => {
                        CallAnswer::Written { id: applied.id, outcome: applied.outcome.encode() }
                    }
                    Err(error) => failure(&coordinator, &error),
                });
            }),
        );
    }

    /// Responds with the index that a follower must apply before it reads. `is_stamped` adds a
    /// stamp: the leader's digest, against which the follower checks its replica.
    fn read_index(&self, level: ReadLevel, is_stamped: bool, reply: AnswerSender) {
        let Some((node, reply)) = self.leading(reply) else { return };
        if let Err(error) = check_ready(node.shared()) {
            return reply.send(not_ready(&error.to_string()));
        }
        let coordinator = self.coordinator.shared_self();
        let node = &node.without_waiting();
        // Read the term after the index: it must not be older than the term in which the index
        // was committed.
        let leader = node.clone();
        let readable = move |index, logged| {
            let make_response = || CallAnswer::Readable { term: leader.term(), index, logged };
            if is_stamped { Stamp::attach(&leader, make_response) } else { make_response() }
        };
        // The lease comes first, so that `leads_from` is not of an earlier term.
        let has_lease = level == ReadLevel::Weak && node.shared().has_lease();
        // A stamp must cover what earlier leaders have acknowledged.
        let needs_applied =
            level == ReadLevel::Weak || level == ReadLevel::Linearizable && node.stamps_reads();
        match level {
            // This new leader has not applied those entries yet. The follower retries.
            _ if needs_applied && node.applied() < node.leads_from() => {
                reply.send(not_ready(&Error::StoreNotReady.to_string()));
            }
            ReadLevel::Weak if has_lease => reply.send(readable(node.applied(), None)),
            ReadLevel::Weak | ReadLevel::Linearizable => node.read_index(Box::new(move |index| {
                reply.send(match index {
                    // A weak read does not wait for a long write that is only committed.
                    Ok(_) if level == ReadLevel::Weak => {
                        let node = coordinator.replica.reading_node();
                        readable(node.applied().max(node.leads_from()), None)
                    }
                    Ok(index) => readable(index, None),
                    Err(error) => failure(&coordinator, &error),
                });
            })),
            ReadLevel::Strong => node.barrier(move |entry| {
                reply.send(match entry {
                    Ok(Some(id)) => readable(id.index, Some(id.index)),
                    Ok(None) => readable(coordinator.replica.reading_node().applied(), None),
                    Err(error) => failure(&coordinator, &error),
                });
            }),
        }
    }

    /// Takes, renews or releases the write lock for the transaction `id` of another node.
    fn write_lock(&self, id: u64, step: WriteLockStep, reply: AnswerSender) {
        let Some((node, reply)) = self.leading(reply) else { return };
        if step != WriteLockStep::Take {
            node.keep_write_lock(id, step == WriteLockStep::Renew);
            let left = node.writes_can_wait();
            return reply
                .send(left.map_or(CallAnswer::Done, |left| CallAnswer::WritesWait { left }));
        }
        let coordinator = self.coordinator.shared_self();
        let leader = node.clone();
        let taken = Box::new(move |index| {
            reply.send(match index {
                Ok(index) => Stamp::attach(&leader, || {
                    let term = leader.term();
                    LockDecision { term, index, is_granted: leader.is_write_lock_of(id) }.encode()
                }),
                Err(error) => failure(&coordinator, &error),
            });
        });
        node.acquire_write_lock(id, taken);
    }

    fn verify(&self, timeout: Duration, reply: AnswerSender) {
        let Some((_, reply)) = self.leading(reply) else { return };
        crate::coordinator::admin::verify::check_here(
            &self.coordinator,
            timeout,
            Box::new(move |report| {
                reply.send(match report {
                    Ok(report) => CallAnswer::Verified { report },
                    Err(Error::NotLeader) => CallAnswer::NotLeader { leader: None },
                    Err(error) => refused(&error.to_string()),
                });
            }),
        );
    }
}

fn not_leader(coordinator: &Coordinator) -> CallAnswer {
    let leader = coordinator.leader().map(|(id, address)| LeaderHint { id, address });
    CallAnswer::NotLeader { leader }
}

fn failure(coordinator: &Coordinator, error: &NodeError) -> CallAnswer {
    let kind = match error {
        NodeError::NotLeader | NodeError::Overwritten | NodeError::RetryToLookUp => {
            return not_leader(coordinator);
        }
        NodeError::LeadershipLost | NodeError::Stopped => FailureKind::Unknown,
        NodeError::EnqueueTimeout => FailureKind::NotReady,
        NodeError::TooLarge { .. } => FailureKind::Refused,
        NodeError::NoSpace(_) | NodeError::NoMemory(_) | NodeError::Damaged(_) => {
            FailureKind::NoSpace
        }
    };
    CallAnswer::Failed(CallFailure { kind, text: error.to_string() })
}

impl Coordinator {
    /// The response to `Call::Meta`: this node's identity and the position of its log.
    pub fn meta(&self) -> NodeInfo {
        let node = self.replica.opened();
        let recovering = self.replica.recovering().filter(|_| node.is_none());
        let raft = node.map(|node| node.shared().raft_status()).unwrap_or_default();
        NodeInfo {
            id: self.settings.node_id.clone(),
            api_url: self.settings.api_url.clone(),
            version: self.settings.version.clone(),
            commit_index: Index(raft.commit_index),
            is_leader: node.is_some_and(NodeHandle::is_leader),
            cluster: self.replica.member().map(|node| node.shared().facts.cluster),
            recovering: recovering.map(|(cluster, _)| cluster),
            term: Term(raft.term),
            log_end: match recovering {
                Some((_, log_end)) => log_end,
                None => LogId { term: Term(raft.last_log_term), index: Index(raft.last_log_index) },
            },
        }
    }
}
