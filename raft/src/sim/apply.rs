//! The applier thread of a simulated node. It applies the entries that the replica hands over, in
//! order, and installs snapshots in the same order. Now and then it makes the state machine
//! durable, and the log may drop the entries before that. It also answers clients.

use super::client::Answer;
use super::machine::State;
use super::network::Packet;
use super::node::Input;
use super::world::{Event, World};
use crate::{Entry, Index};
use std::collections::VecDeque;
use std::rc::Rc;

/// The state machine is made durable after this many entries.
const CHECKPOINT_ENTRIES: usize = 24;
/// This many applied entries stay in the log, for followers that are a little behind.
const TRAILING_ENTRIES: u64 = 10;
const ENTRIES_AT_ONCE: usize = 8;

#[derive(Debug)]
pub(super) enum Job {
    Entry(Entry),
    /// Entries from this index on are being read back from the log.
    InLog(Index),
    Install {
        from: usize,
        image: Rc<State>,
    },
}

#[derive(Debug, Default)]
pub(super) struct Applier {
    jobs: VecDeque<Job>,
    busy: bool,
}

impl World {
    pub(super) fn apply_job(&mut self, at: usize, job: Job) {
        let Some(process) = &mut self.nodes[at].process else { return };
        process.applier.jobs.push_back(job);
        self.wake_applier(at);
    }

    fn wake_applier(&mut self, at: usize) {
        let run = self.nodes[at].run;
        let Some(process) = &mut self.nodes[at].process else { return };
        let applier = &mut process.applier;
        let after_us = match applier.jobs.front() {
            None | Some(Job::InLog(_)) => return,
            Some(Job::Entry(_)) => (30, 600),
            Some(Job::Install { .. }) => (2_000, 80_000),
        };
        if !applier.busy {
            applier.busy = true;
            let after_us = self.chance.between(after_us.0, after_us.1);
            let slow_us = self.nodes[at].slow_apply.delay_us(self.now_us, &mut self.chance);
            self.push(after_us + slow_us, Event::Apply { at, run });
        }
    }

    /// The log thread has read the entries that the applier waits for.
    pub(super) fn give_to_applier(&mut self, at: usize, first: Index, entries: Vec<Entry>) {
        let Some(process) = &mut self.nodes[at].process else { return };
        let jobs = &mut process.applier.jobs;
        let position =
            jobs.iter().position(|job| matches!(job, Job::InLog(index) if *index == first));
        let position = position.expect("the applier waits for what is read for it");
        let after = jobs.split_off(position + 1);
        jobs.pop_back();
        jobs.extend(entries.into_iter().map(Job::Entry));
        jobs.extend(after);
        self.wake_applier(at);
    }

    pub(super) fn continue_applier(&mut self, at: usize) {
        let Some(process) = &mut self.nodes[at].process else { return };
        process.applier.busy = false;
        let before = self.nodes[at].machine.state.applied;
        for _ in 0..ENTRIES_AT_ONCE {
            let fresh = self.nodes[at].machine.state.applied == before;
            let Some(process) = &mut self.nodes[at].process else { return };
            match process.applier.jobs.front() {
                Some(Job::Entry(_)) => {
                    let Some(Job::Entry(entry)) = process.applier.jobs.pop_front() else { return };
                    self.apply(at, &entry);
                }
                // Installing takes its own time, so it is the first job of its own event.
                Some(Job::Install { .. }) if fresh => {
                    let Some(Job::Install { from, image }) = process.applier.jobs.pop_front()
                    else {
                        return;
                    };
                    self.install(at, from, &image);
                    return self.wake_applier(at);
                }
                _ => break,
            }
        }
        let node = &mut self.nodes[at];
        if node.machine.state.applied != before {
            let applied = node.machine.state.applied;
            self.checks.history.state(&node.id, applied, node.machine.state.hash);
            self.input(at, Input::Applied(applied.index));
            self.answer_reads(at);
            self.checkpoint(at);
        }
        self.wake_applier(at);
    }

    fn apply(&mut self, at: usize, entry: &Entry) {
        let node = &mut self.nodes[at];
        if entry.id.index != node.machine.state.applied.index.next() {
            let what = format!("n{at} applies {} after {}", entry.id, node.machine.state.applied);
            super::check::violated("state-machine safety", what);
        }
        self.checks.history.applied(&node.id, entry);
        let done = node.machine.apply(entry);
        let Some(process) = &mut node.process else { return };
        let Some((term, client, op)) = process.writes.remove(&entry.id.index) else { return };
        match done {
            Some((key, position)) if term == entry.id.term => {
                self.answer(client, op, Answer::Written { key, position })
            }
            // An entry of another term is at this index, so the proposed one is never committed.
            _ => self.answer(client, op, Answer::Refused { leader: None }),
        }
    }

    fn checkpoint(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if node.machine.unsaved_entries() < CHECKPOINT_ENTRIES {
            return;
        }
        node.machine.checkpoint();
        if self.plan.whole_logs > 0 {
            return;
        }
        let purge_to = Index(node.machine.state.applied.index.0.saturating_sub(TRAILING_ENTRIES));
        self.log_job(at, super::log::Job::Purge(purge_to));
    }

    /// Makes a checkpoint at once, and keeps no applied entry in the log.
    pub(super) fn purge(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        // The log may not be reset to a snapshot yet.
        if node.process.is_none() || node.machine.state.is_snapshot {
            return;
        }
        node.machine.checkpoint();
        let applied = node.machine.state.applied.index;
        self.log_job(at, super::log::Job::Roll);
        self.log_job(at, super::log::Job::Purge(applied));
    }

    fn install(&mut self, at: usize, from: usize, image: &State) {
        let meta = image.meta().expect("it had one when it was offered");
        let node = &mut self.nodes[at];
        // A snapshot with the same index may only replace a state that is not trusted.
        let is_older = image.applied.index < node.machine.state.applied.index;
        if is_older || image.applied.index == node.machine.state.applied.index && !node.is_behind {
            let what = format!(
                "n{at} goes back from {} to a snapshot of {}",
                node.machine.state.applied, image.applied
            );
            super::check::violated("state-machine safety", what);
        }
        node.machine.install(image);
        node.is_behind = false;
        self.checks.history.state(&node.id, image.applied, image.hash);
        self.trace.note(self.now_us, || format!("n{at} installs a snapshot of {}", image.applied));
        self.input(at, Input::Installed(meta));
        self.send(at, from, Packet::SnapshotDone { taken: Some(image.applied) });
        self.answer_reads(at);
    }

    /// Answers the reads whose index is applied.
    pub(super) fn answer_reads(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let applied = node.machine.state.applied.index;
        let Some(process) = &mut node.process else { return };
        let (ready, waiting): (Vec<_>, Vec<_>) =
            process.reads.drain(..).partition(|(index, ..)| *index <= applied);
        process.reads = waiting;
        for (_, client, op, key) in ready {
            let list = self.nodes[at].machine.state.lists[key].clone();
            self.answer(client, op, Answer::Read { key, list });
        }
    }
}
