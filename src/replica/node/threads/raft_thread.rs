//! The raft thread drives the state machine `node::consensus` in *rounds*: it passes in the time
//! and the inbox, and carries out the effects. The server calls `run`, and the simulator `step`.
//!
//! It never reads or writes a disk, and never blocks. Messages for peers go into the queues of
//! `net`, whose threads own the sockets. What a full inbox of the Raft log's WAL thread or the
//! applier does not take waits in a backlog here. So every other thread may wait for this one.

pub use crate::node::consensus::{LogBounds, RaftInput};

use super::backlog::Backlog;
use super::inbox::{Inbox, Quiet};
use super::validator::Group;
use crate::node::consensus::{Consensus, Effect, Now, Skips, Wait};
use crate::node::handle::NodeError;
use crate::node::history::clock::EntryClock;
use crate::node::peers::raft_peers::{PeerNetwork, PeerNotes};
use crate::node::state::shared::SharedState;
use crossbeam_channel::Sender;
use ferrolite_base::sys::clock;
use raft::Replica;
use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};
use std::time::Instant;

/// Inputs that may wait here. When the inbox is full, callers block for `-raft-apply-timeout`. The
/// WAL thread and the applier block too; that is safe, because this thread waits only for its
/// inbox.
pub const RAFT_INBOX_MAX: usize = 4096;

/// Inputs that one round takes before it carries out the effects. This bounds the size of one
/// append.
const ROUND_INPUTS_MAX: usize = 1024;

pub struct RaftThread {
    consensus: Consensus,
    pub(crate) inbox: Inbox<RaftInput>,
    /// The inputs collected for the next round.
    inputs: Vec<RaftInput>,
    backlog: Backlog,
    peers: Box<dyn PeerNetwork>,
    validator: Option<Sender<Group>>,
    state: Arc<SharedState>,
}

impl RaftThread {
    pub(crate) fn create(
        replica: Replica,
        inbox: Inbox<RaftInput>,
        backlog: Backlog,
        state: Arc<SharedState>,
        clock: EntryClock,
        log: LogBounds,
        notes: PeerNotes,
    ) -> Self {
        let PeerNotes { peers, retires_when_removed } = notes;
        let consensus =
            Consensus::new(replica, Arc::clone(&state), clock, log, retires_when_removed);
        RaftThread { consensus, inbox, inputs: Vec::new(), backlog, peers, validator: None, state }
    }

    /// Sets the entries that must not be applied, which startup found in the log and crash note.
    pub fn set_skips(&mut self, skips: Skips) {
        self.consensus.set_skips(skips);
    }

    pub(in crate::node) fn validate_with(&mut self, validator: Sender<Group>) {
        self.validator = Some(validator);
        self.consensus.enable_validation();
    }

    pub fn run(mut self) {
        self.start();
        let mut first = None;
        while let Some(wake) = self.step(first) {
            first = match self.inbox.recv_deadline(wake) {
                Ok(input) => Some(input),
                Err(Quiet::Timeout) => None,
                Err(Quiet::Disconnected) => break,
            };
        }
        self.stop();
    }

    pub(crate) fn start(&mut self) {
        self.consensus.start(now());
        self.carry_out();
    }

    /// Handles `first` and what else has arrived, without waiting. Returns when the next step is
    /// due; `None`: the node stops.
    pub(crate) fn step(&mut self, mut first: Option<RaftInput>) -> Option<Instant> {
        let wait = loop {
            let wait = self.round(first.take())?;
            // The applier wakes this thread only if it is asked to, and only once.
            let waits = wait.for_applied || !self.backlog.is_empty();
            self.state.signals.wants_applied.store(waits, Ordering::SeqCst);
            fence(Ordering::SeqCst);
            // The applier may have advanced before it saw the flag, so check again.
            if !waits || !self.consensus.has_news_of_applier() {
                break wait;
            }
        };
        self.inbox.set_busy(&self.state.raft.gathers, wait.gathers);
        Some(if self.inputs.is_empty() { wait.until } else { clock::now() })
    }

    /// Runs one round. Returns `None` if the inbox held `Stop`.
    fn round(&mut self, first: Option<RaftInput>) -> Option<Wait> {
        // Read the clock before the inbox. Then no timeout fires for a message that had arrived in
        // time, even if this thread is paused in between.
        let now = now();
        let arrived = first.into_iter().chain(std::iter::from_fn(|| self.inbox.try_recv()));
        for input in arrived.take(ROUND_INPUTS_MAX) {
            if matches!(input, RaftInput::Stop) {
                return None;
            }
            self.inputs.push(input);
        }
        let now = Now { received: clock::now(), ..now };
        let wait = self.consensus.round(now, self.inputs.drain(..), &self.peers);
        self.carry_out();
        Some(wait)
    }

    fn carry_out(&mut self) {
        for effect in self.consensus.effects() {
            match effect {
                Effect::Log(input) => self.backlog.send_wal(input),
                Effect::Apply(input) => self.backlog.send_applier(input),
                Effect::CloseGate { append } => self.state.gate.close_until(append),
                Effect::Validate(group) => {
                    let is_sent =
                        self.validator.as_ref().is_some_and(|it| it.try_send(group).is_ok());
                    assert!(is_sent, "the validator has answered for the group before");
                }
                Effect::Reconnect(peer) => self.peers.reconnect(&peer),
                Effect::Connect(contacts) => self.peers.set_contacts(&contacts),
                Effect::Send(envelope) => self.peers.send(envelope),
                Effect::SendSnapshot { peer, address } => {
                    if let Err(error) = self.peers.send_copy(peer.clone(), address) {
                        self.inputs
                            .push(RaftInput::CopyEnded { peer, sent: Err(error.to_string()) });
                    }
                }
                Effect::Respond(respond) => respond(),
            }
        }
        self.backlog.flush();
    }

    pub(crate) fn stop(mut self) {
        self.consensus.stop(self.inputs.drain(..), &self.peers);
        self.carry_out();
        while let Some(input) = self.inbox.try_recv() {
            input.refuse(NodeError::Stopped);
        }
        // Drop the inbox first. Otherwise the other threads could wait for capacity in it while
        // this one waits for capacity in theirs.
        drop(self.inbox);
        self.backlog.close();
    }
}

fn now() -> Now {
    let at = clock::now();
    Now { at, boot: clock::boot_now(), received: at, wall_us: clock::wall_us() }
}
