//! The leader's view of one peer, which decides what may be sent to it.
//!
//! ```text
//!             AppendReply                      next is not in the log
//!   Probe -----------------> Replicate        any ---------------------> Snapshot
//!     ^ one message at a time    | pipelined                                |
//!     |<-- reject, lost append --+        snapshot_sent, snapshot_failed    |
//!     +---------------------------------------------------------------------+
//! ```

use crate::bandwidth::PeerBandwidth;
use crate::membership::{Member, Suffrage};
use crate::slow_disk::PeerSyncs;
use crate::{Incarnation, Index, NodeId};
use std::collections::VecDeque;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerState {
    /// It is not known where the logs agree. The leader sends one Append and waits for the answer.
    /// `sent` is the last index of that message.
    Probe { sent: Option<Index> },
    /// The logs agree up to `next - 1`, unless a message is lost. The leader sends without waiting.
    Replicate,
    /// The log no longer has the entry before `next`. The caller sends a snapshot of the state
    /// machine.
    Snapshot,
}

/// Invariants: `matched < next`. `matched` never falls during a term (paper, figure 2), unless the
/// peer has lost entries.
#[derive(Debug)]
pub(crate) struct PeerProgress {
    pub(crate) id: NodeId,
    /// The incarnation that the leader talks to. If the membership does not know it (0), it is the
    /// first one that answers in this term. So acknowledgements of two incarnations never count
    /// together.
    pub(crate) incarnation: Incarnation,
    pub(crate) suffrage: Suffrage,
    /// The peer's log durably equals the leader's up to here (paper, figure 2: matchIndex).
    pub(crate) matched: Index,
    /// The next entry to send (paper, figure 2: nextIndex).
    pub(crate) next: Index,
    pub(crate) state: PeerState,
    pub(crate) window: Window,
    pub(crate) answers: PeerAnswers,
    /// A `LogRead` for this peer is running.
    pub(crate) reading: bool,
    /// The commit index that was sent to the peer, as far as its log reaches.
    pub(crate) commit_sent: Index,
    pub(crate) catch_up: CatchUp,
    /// The peer was removed, but is kept until it knows that.
    pub(crate) removal: Option<Removal>,
    pub(crate) bandwidth: PeerBandwidth,
    pub(crate) syncs: PeerSyncs,
}

/// What was heard from a peer and when.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerAnswers {
    /// The last answer of any kind.
    pub(crate) contact_ms: u64,
    /// The highest read round that the peer has answered.
    pub(crate) round: u64,
    /// The uptime until which the leader relies on the peer's promise (see `lease`).
    pub(crate) lease_until_ms: u64,
    /// The highest index that the peer has accepted, durable or not.
    pub(crate) accepted: Index,
    /// When `accepted` last rose, or when something was sent while nothing was under way.
    pub(crate) moved_ms: u64,
    /// How often the peer has denied an entry that it had acknowledged. Finding the entry again
    /// resets this.
    pub(crate) denials: u32,
    /// When `denials` last rose.
    pub(crate) denied_ms: u64,
}

/// One round in which a learner catches up (thesis, section 4.2.1). It ends when the learner has
/// acknowledged `goal`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CatchUp {
    pub(crate) goal: Index,
    pub(crate) began_ms: u64,
}

/// A member that was removed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Removal {
    /// The index of the configuration without the member.
    pub(crate) removed_at: Index,
    /// When it is forgotten at the latest.
    pub(crate) until_ms: u64,
    /// When it was first sent a commit index that includes its removal.
    pub(crate) notified_ms: Option<u64>,
}

impl PeerProgress {
    pub(crate) fn new(member: &Member, last: Index, now_ms: u64) -> PeerProgress {
        PeerProgress {
            id: member.id.clone(),
            incarnation: member.incarnation,
            suffrage: member.suffrage,
            matched: Index(0),
            next: last.next(),
            state: PeerState::Probe { sent: None },
            window: Window::default(),
            answers: PeerAnswers {
                contact_ms: now_ms,
                round: 0,
                lease_until_ms: 0,
                accepted: Index(0),
                moved_ms: now_ms,
                denials: 0,
                denied_ms: 0,
            },
            reading: false,
            commit_sent: Index(0),
            catch_up: CatchUp { goal: last, began_ms: now_ms },
            removal: None,
            bandwidth: PeerBandwidth::default(),
            syncs: PeerSyncs::default(),
        }
    }

    pub(crate) fn is_voter(&self) -> bool {
        self.suffrage == Suffrage::Voter && self.removal.is_none()
    }

    /// Handles an acknowledgement up to `matched`. Late and repeated ones change nothing. Returns
    /// whether `matched` rose.
    pub(crate) fn acknowledge(&mut self, matched: Index, ends_probe: bool, now_ms: u64) -> bool {
        self.accept(matched, now_ms);
        self.window.acknowledge(matched);
        let before = self.matched;
        let rose = matched > self.matched;
        // If the acknowledgement reaches the entry before the probe, the logs agree there. The
        // follower has then accepted all entries of the probe, though they may not be on its disk
        // yet.
        if let PeerState::Probe { sent: Some(sent) } = self.state
            && ends_probe
            && matched.next() >= self.next
        {
            self.state = PeerState::Replicate;
            self.bandwidth.had_snapshot = false;
            self.next = self.next.max(sent.next());
        }
        if rose {
            self.answers.denials = 0;
            self.matched = matched;
            self.next = self.next.max(matched.next());
        }
        assert!(self.matched >= before, "what a peer acknowledged only rises (paper, figure 2)");
        assert!(self.matched < self.next, "what is acknowledged is not sent again");
        rose
    }

    pub(crate) fn accept(&mut self, accepted: Index, now_ms: u64) {
        if accepted > self.answers.accepted {
            self.answers.accepted = accepted;
            self.bandwidth.failures = 0;
            self.answers.moved_ms = now_ms;
        }
    }

    /// For a peer that has lost entries. It counts for no entry until it has acknowledged it again.
    pub(crate) fn forget_acknowledgements(&mut self) {
        self.matched = Index(0);
        self.commit_sent = Index(0);
        self.answers.accepted = Index(0);
        self.answers.denials = 0;
    }

    /// Sends again from `next` on, but never entries that were acknowledged.
    pub(crate) fn probe_from(&mut self, next: Index) {
        self.next = next.max(self.matched.next());
        self.state = PeerState::Probe { sent: None };
        self.window.clear();
        self.reading = false;
    }

    pub(crate) fn sent(&mut self, last: Index, bytes: u64, now_ms: u64) {
        match &mut self.state {
            PeerState::Probe { sent } => {
                *sent = Some(last);
                self.answers.moved_ms = now_ms;
                self.window.push(last, bytes);
            }
            PeerState::Replicate => {
                if self.window.is_empty() {
                    self.answers.moved_ms = now_ms;
                }
                self.window.push(last, bytes);
                self.next = last.next();
            }
            PeerState::Snapshot => unreachable!("nothing is appended while a snapshot travels"),
        }
    }
}

/// The Append messages that are under way to one peer, and their bytes.
#[derive(Debug, Default)]
pub(crate) struct Window {
    messages: VecDeque<(Index, u64)>,
    bytes: u64,
}

impl Window {
    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.messages.len()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    fn push(&mut self, last: Index, bytes: u64) {
        self.messages.push_back((last, bytes));
        self.bytes += bytes;
    }

    fn acknowledge(&mut self, matched: Index) {
        while let Some((last, bytes)) = self.messages.front().copied()
            && last <= matched
        {
            self.messages.pop_front();
            self.bytes -= bytes;
        }
    }

    fn clear(&mut self) {
        self.messages.clear();
        self.bytes = 0;
    }
}
