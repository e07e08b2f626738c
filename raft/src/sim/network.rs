//! The network between the nodes. Each directed link can be cut; messages can be lost, duplicated,
//! delayed and reordered. Raft messages are sent as the bytes of `wire`.
//!
//! A link may have a bandwidth. Appends then wait in its queue, and other messages overtake them,
//! as on the two connections of the server.

use super::machine::State;
use super::random::Chance;
use crate::{Incarnation, Index, LogId, Message, Term};
use std::rc::Rc;
use std::sync::Arc;

/// What one node sends to another.
#[derive(Clone, Debug)]
pub(super) enum Packet {
    /// A Raft message, with the addresses of both nodes.
    Raft {
        bytes: Rc<[u8]>,
        from: Arc<str>,
        to: Arc<str>,
    },
    /// A node that was started with `-join` announces its address.
    Join {
        incarnation: Incarnation,
        address: Arc<str>,
    },
    /// A follower asks the leader for the index of a read.
    IndexRequest {
        token: u64,
    },
    /// The commit index for a read and the term in which it was known, or `None` if the node could
    /// not answer.
    IndexReply {
        token: u64,
        index: Option<(Term, Index)>,
    },
    /// A snapshot of the state machine.
    Snapshot(Rc<State>),
    SnapshotDone {
        taken: Option<LogId>,
    },
}

/// How bad all links are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Quality {
    pub(super) loss_percent: u64,
    pub(super) duplicate_percent: u64,
    /// The share of messages that are late by up to `late_us_max`, so that others overtake them.
    pub(super) late_percent: u64,
    pub(super) late_us_max: u64,
    pub(super) delay_us_max: u64,
}

impl Quality {
    pub(super) const GOOD: Quality = Quality {
        loss_percent: 0,
        duplicate_percent: 0,
        late_percent: 0,
        late_us_max: 1,
        delay_us_max: 2_000,
    };
}

/// A link whose queue holds more than this drops new Appends.
const QUEUE_BYTES_MAX: u64 = 32_000;

/// One directed link.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Link {
    /// When its queue will be empty.
    free_us: u64,
    /// The bytes of all Raft messages that it was given.
    pub(super) bytes: u64,
    /// The entries in them.
    pub(super) entries: u64,
}

#[derive(Debug)]
pub(super) struct Network {
    links: Vec<Link>,
    /// The bandwidth of each link; 0: no limit.
    pub(super) bytes_per_s: u64,
    nodes: usize,
    /// The number of cuts on each directed link. A link works if it has none.
    cuts: Vec<u32>,
    pub(super) quality: Quality,
}

impl Network {
    pub(super) fn new(nodes: usize, quality: Quality, bytes_per_s: u64) -> Network {
        let links = vec![Link::default(); nodes * nodes];
        Network { links, bytes_per_s, nodes, cuts: vec![0; nodes * nodes], quality }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub(super) fn link(&self, from: usize, to: usize) -> Link {
        self.links[from * self.nodes + to]
    }

    #[cfg(any(test, feature = "mutants"))]
    pub(super) fn reset_counts(&mut self) {
        for link in &mut self.links {
            (link.bytes, link.entries) = (0, 0);
        }
    }

    /// Returns the time until the message has left; `None`: the queue is full.
    pub(super) fn enqueue(
        &mut self,
        (from, to): (usize, usize),
        message: &Message,
        bytes: usize,
        now_us: u64,
    ) -> Option<u64> {
        let link = &mut self.links[from * self.nodes + to];
        link.bytes += bytes as u64;
        let Message::Append { entries, .. } = message else { return Some(0) };
        link.entries += entries.len() as u64;
        if self.bytes_per_s == 0 {
            return Some(0);
        }
        let time_us = |bytes: u64| bytes * 1_000_000 / self.bytes_per_s;
        if link.free_us > now_us + time_us(QUEUE_BYTES_MAX) {
            return None;
        }
        link.free_us = link.free_us.max(now_us) + time_us(bytes as u64);
        Some(link.free_us - now_us)
    }

    pub(super) fn is_whole(&self, from: usize, to: usize) -> bool {
        self.cuts[from * self.nodes + to] == 0
    }

    pub(super) fn cut(&mut self, from: usize, to: usize) {
        self.cuts[from * self.nodes + to] += 1;
    }

    pub(super) fn mend(&mut self, from: usize, to: usize) {
        let cuts = &mut self.cuts[from * self.nodes + to];
        *cuts = cuts.saturating_sub(1);
    }

    pub(super) fn mend_all(&mut self) {
        self.cuts.fill(0);
        self.bytes_per_s = 0;
        self.quality = Quality::GOOD;
    }

    /// The delays after which copies of a packet arrive: none if it is lost, two if it is
    /// duplicated.
    pub(super) fn arrivals(
        &self,
        from: usize,
        to: usize,
        whole: bool,
        chance: &mut Chance,
    ) -> [Option<u64>; 2] {
        let quality = self.quality;
        if !self.is_whole(from, to) || chance.percent(quality.loss_percent) {
            return [None, None];
        }
        let mut delay_us = || {
            let late_us = if chance.percent(quality.late_percent) {
                chance.below(quality.late_us_max)
            } else {
                0
            };
            100 + chance.below(quality.delay_us_max) + late_us
        };
        let first = delay_us();
        let second = delay_us();
        let twice = !whole && chance.percent(quality.duplicate_percent);
        [Some(first), twice.then_some(second)]
    }
}
