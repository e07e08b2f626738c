//! Recovery by hand, after a quorum was lost permanently: an operator names the remaining nodes
//! (`raft/peers.json`).
//!
//! This works as in the server. On the node with the longest log, everything in the log counts as
//! committed, and the log is reset after it. The other nodes take over the new membership. They
//! vote, but start no election until they have a snapshot of that node's database.

use super::check::history::Fingerprint;
use super::node::{Condition, Input, first_incarnation};
use super::power::recover;
use super::world::{Event, World};
use crate::wal::Batch;
use crate::{Incarnation, Index, Member, Membership, Suffrage};
use std::sync::Arc;

impl World {
    /// The nodes whose bit is set in `lost` lose everything and come back as new incarnations. The
    /// others continue without them. Does nothing if that would lose acknowledged entries.
    pub(super) fn recover_by_hand(&mut self, lost: u8) {
        let is_left = |at: usize| {
            let node = &self.nodes[at];
            let is_whole = node.has_log
                && node.condition == Condition::Sound
                && node.machine.state.membership.is_some();
            is_whole && node.wanted == Some(Suffrage::Voter) && lost >> at & 1 == 0
        };
        let left: Vec<usize> = (0..self.nodes.len()).filter(|at| is_left(*at)).collect();
        for at in 0..self.nodes.len() {
            self.kill(at);
            self.push(50_000, Event::Start { at });
        }
        // Connections end with the processes.
        self.drop_packets();
        let mut logs = Vec::new();
        for at in &left {
            self.nodes[*at].disk.clear_faults();
            self.nodes[*at].disk.set_free_bytes(None);
            // With an even number, `recover` also returns the entries.
            let salt = self.chance.next() & !1;
            match recover(&mut self.nodes[*at], salt) {
                Ok(log) => logs.push((*at, log)),
                Err(_) => return,
            }
        }
        let ends = logs.iter().map(|(at, (_, found))| (found.last, *at));
        let Some((furthest_last, furthest)) = ends.max() else {
            return;
        };
        let last = self.checks.history.last();
        let is_all_there = self.checks.history.at(last).is_none_or(|print| {
            let node = &self.nodes[furthest];
            node.holds(node.incarnation, print.id)
        });
        if !is_all_there {
            return;
        }
        let by_hand = |at: &usize| {
            let member = self.nodes[*at].member(Suffrage::Voter);
            // The operator's file does not name the incarnations of the other nodes.
            let is_first = member.incarnation == first_incarnation(*at);
            Member {
                incarnation: if is_first { Incarnation(0) } else { member.incarnation },
                ..member
            }
        };
        let members =
            Membership::new(left.iter().map(by_hand).collect()).expect("somebody is left");
        self.trace.note(self.now_us, || {
            format!("recovered by hand, n{furthest} with the furthest log: {members:?}")
        });
        for (at, (mut wal, found)) in logs {
            let is_behind = found.last < furthest_last;
            if !is_behind {
                self.commit_all(at, &found.entries);
                let applied = self.nodes[at].machine.state.applied;
                let hard = found.hard_state.after_lost_quorum();
                wal.reset_to(applied).expect("the disk is well");
                let batch = Batch { hard_state: Some(&hard), ..Batch::default() };
                wal.append(&batch).and_then(|()| wal.sync().map(drop)).expect("the disk is well");
                self.nodes[at].shadow.reset_by_hand(applied, hard);
            }
            let node = &mut self.nodes[at];
            node.is_behind = is_behind && !mutant!("any_survivor_leads");
            node.reset_by_hand = node.machine.state.applied.index;
            node.machine.state.membership = Some((node.reset_by_hand, members.clone()));
            node.machine.checkpoint();
        }
        self.checks.membership.by_hand(self.nodes[furthest].reset_by_hand, &Arc::new(members));
        // These nodes would still believe in the old cluster.
        for at in (0..self.nodes.len()).filter(|at| !left.contains(at)) {
            if self.nodes[at].has_log {
                self.wipe(at);
            }
        }
    }

    /// Sends a snapshot to the nodes that wait for one. In the server, these
    /// nodes ask the leader for it.
    pub(super) fn send_missing_snapshots(&mut self) {
        let Some(leader) = self.leader() else { return };
        if self.nodes[leader].is_behind {
            return self.input(leader, Input::Transfer(None));
        }
        for at in (0..self.nodes.len()).filter(|at| *at != leader) {
            if self.nodes[at].is_behind && self.nodes[at].process.is_some() {
                self.send_snapshot(leader, self.nodes[at].id.clone());
            }
        }
    }

    fn commit_all(&mut self, at: usize, entries: &[crate::Entry]) {
        let node = &mut self.nodes[at];
        for entry in entries {
            self.checks.history.committed(&node.id, Fingerprint::of(entry));
            if entry.id.index > node.machine.state.applied.index {
                node.machine.apply(entry);
                let state = &node.machine.state;
                self.checks.history.state(&node.id, state.applied, state.hash);
            }
        }
        assert!(self.checks.history.last() >= Index(1), "a log that is recovered has entries");
    }
}
