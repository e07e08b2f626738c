//! One simulated node: what stays when its process ends, the process with the production replica,
//! and the least that a caller must do to keep the contract of `Effects`.

use super::apply::{Applier, Job as ApplyJob};
use super::check::shadow::{Log, Shadow};
use super::check::{changes, lease, memory, promises};
use super::log::LogThread;
use super::machine::{Machine, State};
use super::network::Packet;
use super::plan::Plan;
use super::random::Chance;
use super::world::{Event, World};
use crate::disk::SimDisk;
use crate::{
    Change, Config, Contact, Effects, EntryKind, Envelope, Incarnation, Index, LogId, Member,
    NodeId, ReadToken, Replica, RoleKind, SnapshotMeta, Suffrage, Term, Timing,
};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

/// After this time the sender gives up a snapshot.
const SNAPSHOT_TIMEOUT_US: u64 = 4_000_000;

/// So many entries cost more than a snapshot.
const LONG_LOG_ENTRIES: u64 = 50;

/// An input for the raft thread.
#[derive(Debug)]
pub(super) enum Input {
    Message(Envelope, Arc<str>),
    Join { from: usize, incarnation: Incarnation, address: Arc<str> },
    Durable { seq: u64, last: LogId },
    LogRead { peer: NodeId, entries: Vec<crate::Entry> },
    Purged(LogId),
    Applied(Index),
    Installed(SnapshotMeta),
    Snapshot { from: usize, image: Rc<State> },
    SnapshotDone { peer: usize, taken: Option<LogId> },
    SnapshotTimeout { peer: NodeId },
    Write { client: usize, op: u64, payload: Vec<u8> },
    Read { client: usize, op: u64, key: usize },
    IndexRequest { from: usize, token: u64 },
    IndexReply { token: u64, index: Option<(Term, Index)> },
    Change(Change),
    Transfer(Option<NodeId>),
    Campaign,
    LostContact(NodeId),
}

/// Whether the data of a node is intact.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Sound,
    /// A part of the log may be damaged. If the node notices that, it does not start again until
    /// its data was wiped.
    Rotten,
}

/// What waits for the index of a read.
#[derive(Clone, Copy, Debug)]
enum Reader {
    Client { client: usize, op: u64, key: usize },
    Node { at: usize, token: u64 },
}

/// The clock of a node.
#[derive(Debug)]
pub(super) struct NodeClock {
    pub(super) permille: u64,
    /// Local time in microseconds at the global time `since_us`.
    base_us: u64,
    since_us: u64,
}

impl NodeClock {
    pub(super) fn local_us(&self, now_us: u64) -> u64 {
        self.base_us + (now_us - self.since_us) * self.permille / 1000
    }

    /// Changes the rate of the clock, after a jump forward.
    pub(super) fn change(&mut self, now_us: u64, permille: u64, jump_us: u64) {
        self.base_us = self.local_us(now_us) + jump_us;
        self.since_us = now_us;
        self.permille = permille;
    }

    /// Whether it has run at nearly the right rate for longer than any lease lasts.
    pub(super) fn is_steady(&self, now_us: u64) -> bool {
        (950..=1050).contains(&self.permille)
            && (self.since_us == 0 || now_us - self.since_us > 1_000_000)
    }

    /// The global time at which this clock will show `local_ms`.
    fn global_us(&self, local_ms: u64) -> u64 {
        let ahead_us = local_ms.saturating_mul(1000).saturating_sub(self.base_us);
        self.since_us.saturating_add(ahead_us.saturating_mul(1000).div_ceil(self.permille))
    }
}

pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) incarnation: Incarnation,
    /// Its current address. No address is ever used by two nodes.
    pub(super) address: Arc<str>,
    pub(super) disk: SimDisk,
    /// A log was created here. If the directory is empty later, data was lost.
    pub(super) has_log: bool,
    /// An operator has replaced the membership by hand, at this index.
    pub(super) reset_by_hand: Index,
    /// After a recovery by hand, another survivor had a longer log. This node starts no election
    /// until it has a snapshot of that node's state.
    pub(super) is_behind: bool,
    pub(super) machine: Machine,
    pub(super) clock: NodeClock,
    pub(super) paused_until_us: u64,
    pub(super) hangs_until_us: u64,
    /// When its log was last seen to be slow.
    was_slow_us: Option<u64>,
    pub(super) slow_sync: Slow,
    pub(super) slow_apply: Slow,
    pub(super) process: Option<Process>,
    pub(super) run: u64,
    pub(super) condition: Condition,
    /// The kind of member that the operator wants it to be; `None`: no member.
    pub(super) wanted: Option<Suffrage>,
    /// It is started with `-join` and announces its address at each start.
    pub(super) announces: bool,
    /// At the next start, the power is cut at this disk operation of the recovery.
    pub(super) cut_at_start: Option<u64>,
    pub(super) shadow: Shadow,
    /// The logs of earlier incarnations when their data was lost. Their acknowledgements may still
    /// be under way and count.
    pub(super) lost_logs: Vec<(Incarnation, Log)>,
}

/// Until when the steps of a thread are slow, and by how much at most.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Slow {
    pub(super) by_us: u64,
    pub(super) until_us: u64,
}

impl Slow {
    pub(super) fn delay_us(self, now_us: u64, chance: &mut Chance) -> u64 {
        if self.until_us > now_us { chance.below(self.by_us + 1) } else { 0 }
    }
}

/// What is lost when the process ends.
pub(super) struct Process {
    pub(super) replica: Replica,
    /// The nodes that it keeps connections to.
    pub(super) contacts: Vec<Contact>,
    inbox: Vec<Input>,
    /// When its next iteration is scheduled.
    iteration_us: Option<u64>,
    pub(super) log: LogThread,
    pub(super) applier: Applier,
    /// The proposals of clients of this node, by index: term, client, operation.
    pub(super) writes: BTreeMap<Index, (crate::Term, usize, u64)>,
    readers: BTreeMap<u64, Reader>,
    /// Reads of clients that wait for the applied index: index, client, operation, list.
    pub(super) reads: Vec<(Index, usize, u64, usize)>,
    led_term: Option<crate::Term>,
    /// Committed entries up to here were checked.
    checked: Index,
}

impl Process {
    pub(super) fn new(replica: Replica, log: LogThread) -> Process {
        Process {
            checked: replica.commit(),
            replica,
            contacts: Vec::new(),
            inbox: Vec::new(),
            iteration_us: None,
            log,
            applier: Applier::default(),
            writes: BTreeMap::new(),
            readers: BTreeMap::new(),
            reads: Vec::new(),
            led_term: None,
        }
    }
}

/// The address of a node after it has moved `moves` times.
pub(super) fn address(at: usize, moves: u64) -> Arc<str> {
    format!("n{at}:{moves}").into()
}

pub(super) fn node_id(at: usize) -> NodeId {
    NodeId(format!("n{at}").into())
}

/// The incarnation with which a node starts.
pub(super) fn first_incarnation(at: usize) -> Incarnation {
    Incarnation(100 + at as u64)
}

/// The incarnation of a member. If the membership does not know it, it is the first one of that
/// node.
pub(super) fn incarnation_of(member: &Member) -> Incarnation {
    if member.incarnation != Incarnation(0) {
        return member.incarnation;
    }
    let at = member.id.0.strip_prefix('n').and_then(|at| at.parse().ok());
    first_incarnation(at.expect("nodes are called n and their number"))
}

/// The server's default timing, with limits that are so small that runs reach each of them.
fn config(id: NodeId, incarnation: Incarnation, seed: u64, plan: &Plan) -> Config {
    let mut config = Config::new(id, incarnation, seed);
    config.timing = Timing { leader_lease_ms: plan.lease_ms, ..Timing::default() };
    config.limits.batch_bytes_max = plan.batch_bytes;
    config.limits.in_flight_bytes_max = plan.batch_bytes * 3;
    config.limits.uncommitted_bytes_max = 8000;
    config.limits.unapplied_bytes_max = 2000;
    config.limits.tail_bytes_max = 4000;
    config
}

impl Node {
    pub(super) fn new(at: usize, voters: usize, chance: &mut Chance) -> Node {
        Node {
            id: node_id(at),
            incarnation: first_incarnation(at),
            address: address(at, 0),
            disk: SimDisk::new(),
            has_log: false,
            reset_by_hand: Index(0),
            is_behind: false,
            machine: Machine::default(),
            clock: NodeClock {
                permille: chance.between(990, 1010),
                base_us: chance.below(1 << 40),
                since_us: 0,
            },
            paused_until_us: 0,
            hangs_until_us: 0,
            was_slow_us: None,
            slow_sync: Slow::default(),
            slow_apply: Slow::default(),
            process: None,
            run: 0,
            condition: Condition::Sound,
            wanted: (at < voters).then_some(Suffrage::Voter),
            announces: false,
            cut_at_start: None,
            shadow: Shadow::default(),
            lost_logs: Vec::new(),
        }
    }

    pub(super) fn config(&self, seed: u64, plan: &Plan) -> Config {
        Config {
            address: Arc::clone(&self.address),
            ..config(self.id.clone(), self.incarnation, seed, plan)
        }
    }

    /// Whether the disk of this incarnation holds the entry, or held it when the data was lost.
    pub(super) fn holds(&self, incarnation: Incarnation, id: LogId) -> bool {
        if incarnation == self.incarnation {
            return self.shadow.durable.holds(id) || self.machine.state.applied.index >= id.index;
        }
        self.lost_logs.iter().any(|(run, log)| *run == incarnation && log.holds(id))
    }
}

impl World {
    /// Adds an input for the raft thread, which runs an iteration soon.
    pub(super) fn input(&mut self, at: usize, input: Input) {
        let delay_us = self.chance.between(20, 250);
        let Some(process) = &mut self.nodes[at].process else { return };
        process.inbox.push(input);
        self.iterate_by(at, self.now_us + delay_us);
    }

    pub(super) fn iterate_by(&mut self, at: usize, at_us: u64) {
        let run = self.nodes[at].run;
        let Some(process) = &mut self.nodes[at].process else { return };
        if process.iteration_us.is_none_or(|due_us| due_us > at_us) {
            process.iteration_us = Some(at_us);
            self.push_at(at_us, Event::Iteration { at, run });
        }
    }

    /// One iteration: the time, all inputs, then the effects.
    /// Timeouts may come before or after the inputs.
    pub(super) fn iterate(&mut self, at: usize) {
        let local_ms = self.nodes[at].clock.local_us(self.now_us) / 1000;
        let process = self.nodes[at].process.as_mut().expect("only a live process handles events");
        if process.iteration_us.is_none_or(|due_us| due_us > self.now_us) {
            return;
        }
        process.iteration_us = None;
        process.replica.set_lease_clocks(local_ms, local_ms);
        let ticks_first = self.now_us.is_multiple_of(2);
        match ticks_first {
            true => process.replica.tick(local_ms),
            false => process.replica.set_time(local_ms),
        }
        for input in std::mem::take(&mut process.inbox) {
            self.take_input(at, input);
        }
        if !ticks_first {
            // What a leader has committed is checked before it may step down.
            if self.replica(at).is_some_and(Replica::is_leader) {
                self.check_commit(at);
            }
            self.replica_mut(at).tick(local_ms);
        }
        // Check a leader's commits before its next appends, because those may depend on them. A
        // follower's committed entries may not even be issued to its log yet.
        if self.replica(at).is_some_and(Replica::is_leader) {
            self.check_commit(at);
        }
        let process = self.nodes[at].process.as_mut().expect("inputs end no process");
        let effects = process.replica.take_effects();
        self.carry_out(at, effects);
        self.check_node(at);
        let Some(process) = &self.nodes[at].process else { return };
        let due_ms = process.replica.next_deadline_ms();
        if due_ms < u64::MAX {
            let due_us = self.nodes[at].clock.global_us(due_ms.max(local_ms + 1));
            self.iterate_by(at, due_us);
        }
    }

    pub(super) fn replica_mut(&mut self, at: usize) -> &mut Replica {
        &mut self.nodes[at].process.as_mut().expect("the caller knows that it lives").replica
    }

    fn take_input(&mut self, at: usize, input: Input) {
        match input {
            Input::Message(envelope, address) => {
                let pause_ms = self.plan.pause_ms;
                if pause_ms > 0 {
                    let replica = self.replica_mut(at);
                    replica.grant_pause(&envelope.from, pause_ms);
                    let before = replica.applied_index().0.saturating_sub(LONG_LOG_ENTRIES);
                    replica.prefer_snapshot_before(Index(before));
                }
                let malformed = self.replica_mut(at).step_from(&address, envelope);
                if let Err(crate::StepError::Malformed(what)) = malformed {
                    super::check::violated(
                        "honest messages",
                        format!("n{at} refuses a message: {what}"),
                    );
                }
            }
            Input::Join { from, incarnation, address } => {
                self.joins(at, from, incarnation, &address)
            }
            Input::Durable { seq, last } => {
                self.replica_mut(at).durable(seq, last);
                self.nodes[at].process.as_mut().expect("it lives").log.heard(seq);
            }
            Input::LogRead { peer, entries } => self.replica_mut(at).log_read(&peer, entries),
            Input::LostContact(peer) => self.replica_mut(at).lost_contact(&peer),
            Input::Purged(to) => self.replica_mut(at).purged(to),
            Input::Applied(index) => self.replica_mut(at).applied(index),
            Input::Installed(meta) => self.replica_mut(at).snapshot_installed(meta),
            Input::Snapshot { from, image } => self.offer(at, from, image),
            Input::SnapshotDone { peer, taken } => {
                let peer = super::node::node_id(peer);
                match taken {
                    Some(last) => self.replica_mut(at).snapshot_sent(&peer, last),
                    None => self.replica_mut(at).snapshot_failed(&peer),
                }
            }
            Input::SnapshotTimeout { peer } => self.replica_mut(at).snapshot_failed(&peer),
            Input::Write { client, op, payload } => self.propose(at, client, op, payload),
            Input::Read { client, op, key } => self.ask(at, Reader::Client { client, op, key }),
            Input::IndexRequest { from, token } => self.ask(at, Reader::Node { at: from, token }),
            Input::IndexReply { token, index } => {
                if let Some((term, index)) = index {
                    self.replica_mut(at).hear_commit(term, index);
                }
                self.index_known(at, token, index.map(|(_, index)| index));
            }
            Input::Change(change) => {
                let outcome = self.replica_mut(at).change_membership(change.clone());
                self.trace
                    .note(self.now_us, || format!("n{at} is asked for {change:?}: {outcome:?}"));
            }
            Input::Transfer(target) => {
                let _ = self.replica_mut(at).transfer(target.as_ref());
            }
            Input::Campaign => self.replica_mut(at).campaign(),
        }
    }

    fn propose(&mut self, at: usize, client: usize, op: u64, payload: Vec<u8>) {
        let outcome = self.replica_mut(at).propose(payload.into());
        match outcome {
            Ok(_) if client == super::client::NO_CLIENT => {}
            Ok(id) => {
                let process = self.nodes[at].process.as_mut().expect("it proposed just now");
                process.writes.insert(id.index, (id.term, client, op));
            }
            Err(_) => {
                let leader = self.leader_known_to(at);
                self.answer(client, op, super::client::Answer::Refused { leader });
            }
        }
    }

    /// Whether `at` keeps a connection to `to`, at the address where `to` is now.
    pub(super) fn reach(&self, at: usize, to: usize) -> bool {
        let there = &self.nodes[to];
        let contacts = self.nodes[at].process.iter().flat_map(|process| &process.contacts);
        contacts
            .into_iter()
            .any(|contact| contact.id == there.id && contact.address == there.address)
    }

    pub(super) fn leader_known_to(&self, at: usize) -> Option<usize> {
        self.replica(at).and_then(Replica::leader).map(|id| self.index_of(id))
    }

    /// Starts a read: here if this node leads, otherwise through the leader that it knows.
    fn ask(&mut self, at: usize, reader: Reader) {
        self.tokens += 1;
        let token = self.tokens;
        let outcome = self.replica_mut(at).read_index(ReadToken(token));
        let process = self.nodes[at].process.as_mut().expect("it was asked just now");
        if outcome.is_ok() {
            self.checks.reads.began(ReadToken(token), self.checks.history.last());
            process.readers.insert(token, reader);
            return;
        }
        match (reader, self.leader_known_to(at)) {
            (Reader::Client { .. }, Some(leader)) if leader != at && self.reach(at, leader) => {
                let process = self.nodes[at].process.as_mut().expect("it was asked just now");
                process.readers.insert(token, reader);
                self.send(at, leader, Packet::IndexRequest { token });
            }
            _ => self.refuse_read(at, reader),
        }
    }

    fn refuse_read(&mut self, at: usize, reader: Reader) {
        match reader {
            Reader::Client { client, op, .. } => {
                let leader = self.leader_known_to(at);
                self.answer(client, op, super::client::Answer::Refused { leader });
            }
            Reader::Node { at: to, token } => {
                self.send(at, to, Packet::IndexReply { token, index: None })
            }
        }
    }

    /// The index of a read is known, or there is none.
    fn index_known(&mut self, at: usize, token: u64, index: Option<Index>) {
        let process = self.nodes[at].process.as_mut().expect("it hears this");
        let Some(reader) = process.readers.remove(&token) else { return };
        match (reader, index) {
            (Reader::Client { client, op, key }, Some(index)) => {
                process.reads.push((index, client, op, key));
                self.answer_reads(at);
            }
            (Reader::Node { at: to, token }, Some(index)) => {
                let term = self.replica_mut(at).term();
                self.send(at, to, Packet::IndexReply { token, index: Some((term, index)) });
            }
            (reader, None) => self.refuse_read(at, reader),
        }
    }

    fn carry_out(&mut self, at: usize, effects: Effects) {
        // First the disk, then the rest.
        let node = &mut self.nodes[at];
        if let Some(append) = effects.append {
            let mut prev = match (append.reset_to, append.truncate_after, append.entries.first()) {
                (_, _, None) => LogId::default(),
                (Some(to), ..) => to,
                _ => self.nodes[at].process.as_ref().map_or(LogId::default(), |p| {
                    let index = Index(append.entries[0].id.index.0 - 1);
                    let term =
                        p.replica.log.term_at(index).expect("the entry before is in the log");
                    LogId { term, index }
                }),
            };
            let node = &mut self.nodes[at];
            node.shadow.issued(&node.id, &append, &self.checks.history);
            for entry in &append.entries {
                if self.checks.log_matching.appended(&node.id, prev, entry)
                    && entry.kind == EntryKind::Membership
                {
                    changes::check(entry.id, &node.shadow, &self.checks.history);
                }
                prev = entry.id;
            }
            self.log_job(at, super::log::Job::Append(append));
        } else if node.shadow.issued_last()
            != self.replica(at).map(Replica::last).unwrap_or_default()
        {
            super::check::violated(
                "log matching",
                format!("n{at} changes its log without an append"),
            );
        }
        if let Some(contacts) = effects.contacts
            && let Some(process) = &mut self.nodes[at].process
        {
            process.contacts = contacts;
        }
        if let Some(roster) = &effects.membership {
            self.checks.membership.in_force(roster.index, &roster.membership);
        }
        if let Some(range) = effects.committed_in_log {
            self.nodes[at].shadow.check_readable(&self.nodes[at].id, range);
            self.apply_job(at, ApplyJob::InLog(range.first));
            self.log_job(at, super::log::Job::ReadForApplier(range));
        }
        for entry in effects.committed {
            self.apply_job(at, ApplyJob::Entry(entry));
        }
        for (token, index) in effects.readable {
            self.checks.reads.answered(token, Some(index));
            self.index_known(at, token.0, Some(index));
        }
        for token in effects.failed_reads {
            self.checks.reads.answered(token, None);
            self.index_known(at, token.0, None);
        }
        for alarm in effects.alarms {
            if alarm != crate::Alarm::DiskStalled {
                super::check::violated("alarms", format!("n{at} raises {alarm:?}"));
            }
        }
        for read in effects.log_reads {
            self.log_job(at, super::log::Job::ReadForPeer(read));
        }
        for peer in effects.snapshots_needed {
            self.send_snapshot(at, peer);
        }
        for envelope in effects.messages {
            let node = &self.nodes[at];
            let now =
                node.process.as_ref().map_or(crate::Term(0), |process| process.replica.term());
            promises::check(&envelope, &node.shadow, node.machine.state.applied, now);
            self.checks.election.sent(&envelope);
            let to = self.index_of(&envelope.to);
            let commit = self
                .checks
                .history
                .at(self.replica(at).map_or(Index(0), Replica::commit))
                .map(|print| print.id);
            let commit = commit.unwrap_or_default();
            promises::check_successor(
                &envelope,
                commit,
                // The leader cannot know that a disk has rotted.
                self.nodes[to].condition == Condition::Rotten
                    || self.nodes[to].holds(envelope.to_incarnation, commit),
            );
            let mut bytes = Vec::new();
            crate::wire::encode(&envelope, &mut bytes);
            // Like the server's transport, send only to contacts and at their known addresses.
            if self.reach(at, to) {
                let (here, there) =
                    (Arc::clone(&self.nodes[at].address), Arc::clone(&self.nodes[to].address));
                let queued_us =
                    self.network.enqueue((at, to), &envelope.message, bytes.len(), self.now_us);
                let packet = Packet::Raft { bytes: bytes.into(), from: here, to: there };
                if let Some(queued_us) = queued_us {
                    self.send_after(queued_us, at, to, packet);
                }
            }
        }
    }

    /// Checks the entries that a node has newly committed: they are the same on all nodes, and on
    /// the disks of a majority.
    fn check_commit(&mut self, at: usize) {
        let Some(process) = &self.nodes[at].process else { return };
        let (from, to) = (process.checked, process.replica.commit());
        for index in (from.0 + 1..=to.0).map(Index) {
            let node = &self.nodes[at];
            let Some(print) = node.shadow.issued_at(index) else { continue };
            if self.checks.history.committed(&node.id, print) {
                let nodes = &self.nodes;
                let holds = |id: &NodeId, incarnation: Incarnation| {
                    nodes.iter().any(|node| node.id == *id && node.holds(incarnation, print.id))
                };
                let Some(process) = &self.nodes[at].process else { return };
                promises::check_commit(print.id, process.replica.memberships.in_play(), holds);
            }
        }
        let Some(process) = &mut self.nodes[at].process else { return };
        process.checked = to;
        let replica = &process.replica;
        let led = process.led_term == Some(replica.term()) && replica.is_leader();
        promises::check_commit_rule(replica, led && to > from);
        if to > from
            && let Some((index, membership)) = process.replica.memberships.at(to)
        {
            self.checks.membership.committed(index, membership);
        }
    }

    fn check_disk(&mut self, at: usize) {
        let (node, now_us) = (&mut self.nodes[at], self.now_us);
        let Some(process) = &node.process else { return };
        let waiting_us = process.log.waiting_us(node.clock.local_us(now_us));
        if waiting_us >= promises::DISK_SLOW_US {
            node.was_slow_us = Some(now_us);
        }
        // The leader hears of it later, and its clock may be fast.
        let since_us = now_us.saturating_sub(waiting_us + promises::DISK_HANG_US_MAX / 2);
        let is_slow = |id: &NodeId| self.nodes[self.index_of(id)].was_slow_us >= Some(since_us);
        if let Some(replica) = self.replica(at) {
            promises::check_disk(replica, waiting_us, is_slow);
        }
    }

    /// Runs the checks on a node after its iteration.
    fn check_node(&mut self, at: usize) {
        self.check_commit(at);
        changes::check_in_force(&self.nodes[at]);
        self.check_disk(at);
        let node = &mut self.nodes[at];
        let Some(process) = &mut node.process else { return };
        let replica = &process.replica;
        self.checks.monotonic.after_iteration(at, node.run, replica, node.shadow.durable.hard.term);
        memory::check(replica);
        if replica.role() == RoleKind::Leader && process.led_term != Some(replica.term()) {
            process.led_term = Some(replica.term());
            let term = replica.term();
            // The operator does not wait until the new leader has committed an entry.
            if self.chance.percent(30) {
                let after_us = self.chance.below(30_000);
                self.push(after_us, Event::Operator);
            }
            let node = &self.nodes[at];
            let Some(Process { replica, .. }) = &node.process else { return };
            let may_vote = self.checks.membership.may_vote(&node.id, node.incarnation);
            self.checks.election.leads(&node.id, node.incarnation, term, may_vote);
            self.checks.election.check_votes(replica);
            self.checks.history.check_leader(replica);
            self.trace.note(self.now_us, || format!("n{at} leads term {term}"));
        }
        lease::check(&self.nodes, self.checks.election.highest_term(), self.now_us);
    }

    pub(super) fn send_snapshot(&mut self, at: usize, peer: NodeId) {
        let image = self.snapshot_of(at);
        let to = self.index_of(&peer);
        let run = self.nodes[at].run;
        let travel_us = self.chance.between(5_000, 600_000);
        self.stats.snapshots += 1;
        self.trace
            .note(self.now_us, || format!("n{at} sends a snapshot of {} to {peer}", image.applied));
        self.push(
            SNAPSHOT_TIMEOUT_US,
            Event::Input { at, run, input: Input::SnapshotTimeout { peer } },
        );
        // A transfer can fail at any time, and an old one may still arrive after a new one has
        // started.
        if !self.network.is_whole(at, to) || !self.reach(at, to) || self.chance.percent(15) {
            return;
        }
        if self.chance.percent(20) {
            let late_us = travel_us + self.chance.below(SNAPSHOT_TIMEOUT_US);
            self.push(
                late_us,
                Event::Packet { from: at, to, packet: Packet::Snapshot(Rc::clone(&image)) },
            );
        }
        self.push(travel_us, Event::Packet { from: at, to, packet: Packet::Snapshot(image) });
    }

    /// A complete snapshot has arrived at a follower.
    fn offer(&mut self, at: usize, from: usize, image: Rc<State>) {
        let Some(meta) = image.meta() else { return };
        match self.replica_mut(at).offer_snapshot(&meta) {
            Ok(()) => self.apply_job(at, ApplyJob::Install { from, image }),
            // The follower already has everything that is in the snapshot.
            Err(crate::SnapshotError::Stale) => {
                self.send(at, from, Packet::SnapshotDone { taken: Some(meta.last) });
            }
            Err(_) => self.send(at, from, Packet::SnapshotDone { taken: None }),
        }
    }
}
