//! Starting and ending processes, and the effects of a crash on the disks.

use super::check::shadow::Log;
use super::check::{history::Fingerprint, violated};
use super::log::LogThread;
use super::node::{Condition, Input, Node, Process};
use super::world::{Event, World};
use crate::disk::Fault;
use crate::disk::sim::PowerCut;
use crate::wal::{self, Wal, WalError, WalOptions};
use crate::{ClusterId, Incarnation, Index, Member, Membership, RecoveredState, Replica, Suffrage};
use std::sync::Arc;

pub(super) const CLUSTER: ClusterId = ClusterId(0x5eed);
/// Small, so that segments are changed, reused and purged often.
const SEGMENT_BYTES: u64 = 16 * 1024;
/// How long it takes until a process that has stopped by itself is started again.
const RESTART_US: (u64, u64) = (200_000, 3_000_000);
/// How often a node that was started with `-join` announces its address.
pub(super) const ANNOUNCEMENTS: u64 = 5;

impl World {
    /// Starts the process of a node if it is not running, with the same recovery as in the server.
    pub(super) fn start(&mut self, at: usize) {
        if self.nodes[at].process.is_some() {
            return;
        }
        self.stats.starts += 1;
        let salt = self.chance.next();
        let node = &mut self.nodes[at];
        if let Some(ops) = node.cut_at_start.take() {
            node.disk.fail_at(node.disk.op_count() + ops, Fault::PowerCut);
        }
        match recover(node, salt) {
            Ok((wal, recovered)) => self.started(at, wal, recovered),
            Err(WalError::Corrupt { .. }) if self.nodes[at].condition == Condition::Rotten => {
                // A node does not vote with a damaged log. The operator will bring it back as a new
                // incarnation without data.
                self.trace.note(self.now_us, || format!("n{at} finds its log damaged"));
            }
            Err(error) => self.start_failed(at, &error),
        }
    }

    fn start_failed(&mut self, at: usize, error: &WalError) {
        if !matches!(error, WalError::Io { .. } | WalError::DiskFull { .. }) {
            violated("durability", format!("n{at} does not start: {error}"));
        }
        self.trace.note(self.now_us, || format!("n{at} fails to start: {error}"));
        self.cut_power(at);
        let after_us = self.chance.between(RESTART_US.0, RESTART_US.1);
        self.push(after_us, Event::Start { at });
    }

    fn started(&mut self, at: usize, wal: Wal, recovered: RecoveredState) {
        let seed = self.chance.next();
        let node = &mut self.nodes[at];
        node.run += 1;
        let config = node.config(seed, &self.plan);
        let mut replica = match Replica::new(config, recovered) {
            Ok(replica) => replica,
            Err(error) => violated("durability", format!("n{at} does not start: {error}")),
        };
        if self.plan.ordered != 0 {
            replica.expect_ordered_appends();
        }
        // In every third run, every other node is of a release without leases.
        if self.plan.seed % 3 != 2 || at.is_multiple_of(2) {
            replica.use_leases();
        }
        replica.expect_pause(self.plan.pause_ms);
        if node.is_behind {
            replica.distrust_state_machine();
        }
        let is_first = node.incarnation == super::node::first_incarnation(at);
        let founder = match self.plan.by_hand {
            0 => at == 0 && is_first && self.checks.history.last() == Index(0),
            // After a recovery by hand, all members start with the same membership.
            _ => at < usize::from(self.plan.voters) && is_first,
        };
        if founder && replica.last().index == Index(0) {
            let by_hand = self.plan.by_hand;
            let voters = (0..usize::from(self.plan.voters)).map(|at| {
                let member = self.nodes[at].member(Suffrage::Voter);
                let is_known = by_hand == 0 || (by_hand == 1 && at == 0);
                if is_known { member } else { Member { incarnation: Incarnation(0), ..member } }
            });
            let founders = Membership::new(voters.collect()).expect("founders make a membership");
            // If a crash has left the term without the entry, this is done again.
            let _ = replica.bootstrap(founders);
        }
        let node = &mut self.nodes[at];
        let (term, last, applied) = (replica.term(), replica.last(), node.machine.state.applied);
        node.process = Some(Process::new(replica, LogThread::new(wal)));
        self.trace.note(self.now_us, || {
            format!("n{at} starts: term {term}, log to {last}, applied {applied}")
        });
        // The first iteration starts the replica's timers.
        self.input(at, Input::Applied(applied.index));
        if self.nodes[at].announces {
            let run = self.nodes[at].run;
            self.push(1_000, Event::Announce { at, run, left: ANNOUNCEMENTS });
        }
    }

    /// Ends the process. Everything that was only in its memory is lost.
    fn end(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        node.process = None;
        node.run += 1;
        node.paused_until_us = 0;
    }

    /// Ends the process but not the operating system, so the page cache stays.
    pub(super) fn kill(&mut self, at: usize) {
        self.flush_some(at);
        let gone = self.nodes[at].process.as_ref().map(|process| process.replica.id().clone());
        self.end(at);
        self.nodes[at].disk.kill_process();
        // The other nodes notice that its connections are closed.
        if let Some(gone) = gone {
            for other in (0..self.nodes.len()).filter(|other| *other != at) {
                if self.nodes[other].process.is_some() && self.chance.below(4) > 0 {
                    self.input(other, Input::LostContact(gone.clone()));
                }
            }
        }
    }

    /// Cuts the power of the machine. Anything that was not synced may be lost.
    pub(super) fn cut_power(&mut self, at: usize) {
        self.flush_some(at);
        self.end(at);
        let style = self.chance.below(4);
        let share = self.chance.between(1, 99);
        let cut = self.chance.below(40) as usize;
        let World { nodes, chance, .. } = self;
        let node = &mut nodes[at];
        let first = node.disk.pending().first().map_or(0, crate::disk::PendingUnit::op);
        node.disk.crash(&mut |unit| match style {
            0 => false,
            1 => true,
            // Keep the writes in order up to some position.
            2 => unit.op() < first + cut,
            _ => chance.percent(share),
        });
        node.machine.lose_power(chance);
        node.hangs_until_us = 0;
    }

    /// A crash can come when the log has written something but not synced it.
    fn flush_some(&mut self, at: usize) {
        let ops = self.chance.below(4);
        let node = &mut self.nodes[at];
        if let Some(process) = &mut node.process
            && !node.shadow.unsynced.is_empty()
        {
            node.disk.fail_at(node.disk.op_count() + ops, Fault::PowerCut);
            // The sync may even succeed. Then everything is durable and the replica does not know
            // it.
            let _ = process.log.wal.sync();
        }
    }

    /// The log has failed. The server's process ends, and its supervisor starts it again.
    pub(super) fn log_failed(&mut self, at: usize, error: &WalError) {
        self.trace.note(self.now_us, || format!("n{at} stops: {error}"));
        let power = matches!(error, WalError::Io { source, .. } if source.get_ref().is_some_and(|cause| cause.is::<PowerCut>()));
        self.end(at);
        if power {
            self.cut_power(at)
        } else {
            self.nodes[at].disk.kill_process()
        }
        let after_us = self.chance.between(RESTART_US.0, RESTART_US.1);
        self.push(after_us, Event::Start { at });
    }

    /// The node loses all data and comes back with the same id but a new incarnation.
    pub(super) fn wipe(&mut self, at: usize) {
        self.end(at);
        let node = &mut self.nodes[at];
        node.lost_logs.push((node.incarnation, std::mem::take(&mut node.shadow).durable));
        node.incarnation = Incarnation(node.incarnation.0 + 1000);
        node.disk = crate::disk::SimDisk::new();
        node.has_log = false;
        node.machine = super::machine::Machine::default();
        node.condition = Condition::Sound;
        node.hangs_until_us = 0;
        node.reset_by_hand = Index(0);
        node.is_behind = false;
    }
}

impl Node {
    pub(super) fn member(&self, suffrage: Suffrage) -> Member {
        let address = Arc::clone(&self.address);
        Member { id: self.id.clone(), incarnation: self.incarnation, suffrage, address }
    }
}

/// Opens the log, compares it with what must be durable, and collects the state for the replica.
pub(super) fn recover(node: &mut Node, salt: u64) -> Result<(Wal, RecoveredState), WalError> {
    let cluster_id = (!node.has_log).then_some(CLUSTER);
    let options = WalOptions { segment_bytes: SEGMENT_BYTES, ..WalOptions::new(cluster_id, salt) };
    let (mut wal, found) = Wal::open(Arc::new(node.disk.clone()), &options)?;
    node.has_log = true;
    // Every byte that matters was verified, so the damage was elsewhere.
    node.condition = Condition::Sound;
    let entries = wal.read(found.first.index.next()..found.last.index.next(), u64::MAX)?;
    let state = &node.machine.state;
    let mut recovered = RecoveredState {
        hard_state: found.hard_state.clone(),
        purged_to: found.first,
        last: found.last,
        applied: state.applied,
        applied_is_snapshot: state.is_snapshot,
        memberships: state.membership.iter().cloned().collect(),
        ..RecoveredState::default()
    };
    for entry in &entries {
        recovered.scan(entry).expect("a membership in the log can be read");
    }
    node.shadow.recovered(&node.id, log_of(&found, &entries));
    if salt.is_multiple_of(2) {
        recovered.entries = entries;
    }
    Ok((wal, recovered))
}

fn log_of(found: &wal::RecoveredLog, entries: &[crate::Entry]) -> Log {
    let entries = entries.iter().map(Fingerprint::of).collect();
    Log { hard: found.hard_state.clone(), base: found.first, entries }
}
