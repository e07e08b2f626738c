//! What is known of the link to each peer, over all its connections: bytes, round-trip time, and
//! how often the peer wants a heartbeat.
//!
//! The last two travel in the tag of each control frame and cost no byte:
//!
//! ```text
//! tag = wanted pause between heartbeats (high 16 bits, in 10 ms), time (24 bits), echo (24 bits)
//! ```
//!
//! Times count 10 µs and wrap. The echo is the last time that came from the receiver, plus how long
//! ago it came; 0: none. So the receiver's clock minus the echo is the round-trip time.

use parking_lot::Mutex;
use raft::NodeId;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant, UNIX_EPOCH};

/// The pause between heartbeats that a read replica asks for. Half of `FRESHNESS_USUAL`.
const PAUSE: Duration = Duration::from_millis(500);
const PAUSE_METERED: Duration = Duration::from_secs(60);
/// After a read with less `freshness` than this, a replica asks for no pause during `EAGER_TIME`.
const FRESHNESS_USUAL: Duration = Duration::from_secs(1);
const EAGER_TIME: Duration = Duration::from_secs(3600);
/// A round trip that takes this much longer than the shortest has waited in a queue.
const CONGESTION: Duration = Duration::from_millis(50);
/// Beyond this many, nodes that are no peers and have no connection are forgotten.
const REMEMBERED_MAX: usize = 256;

const TIME_BITS: u32 = 24;
const TIME_MASK: u64 = (1 << TIME_BITS) - 1;
const TIME_UNIT_US: u64 = 10;
const PAUSE_UNIT_MS: u64 = 10;

/// The links of this node.
#[derive(Default)]
pub(super) struct Traffic {
    peers: Mutex<HashMap<NodeId, Arc<PeerTraffic>>>,
    is_metered: AtomicBool,
    eager_until: Mutex<Option<Instant>>,
}

impl Traffic {
    pub(super) fn of(&self, peer: &NodeId) -> Arc<PeerTraffic> {
        let mut peers = self.peers.lock();
        if peers.len() >= REMEMBERED_MAX {
            peers.retain(|_, traffic| Arc::strong_count(traffic) > 1);
        }
        Arc::clone(peers.entry(peer.clone()).or_default())
    }

    pub(super) fn set_metered(&self, is_metered: bool) {
        self.is_metered.store(is_metered, Relaxed);
    }

    pub(super) fn is_metered(&self) -> bool {
        self.is_metered.load(Relaxed)
    }

    pub(super) fn note_freshness(&self, freshness: Duration) {
        if !freshness.is_zero() && freshness < FRESHNESS_USUAL {
            *self.eager_until.lock() = Some(Instant::now() + EAGER_TIME);
        }
    }

    /// The pause that this node asks for. Leaders grant it only to read replicas.
    pub(super) fn pause(&self) -> Duration {
        match *self.eager_until.lock() {
            _ if self.is_metered() => PAUSE_METERED,
            Some(until) if Instant::now() < until => Duration::ZERO,
            _ => PAUSE,
        }
    }
}

/// The link to one peer.
#[derive(Default)]
pub(super) struct PeerTraffic {
    pub(super) sent_bytes: AtomicU64,
    pub(super) received_bytes: AtomicU64,
    pub(super) receipts: AtomicU64,
    /// When bytes of a paced frame last came from the peer.
    pub(super) bulk_heard: Mutex<Option<Instant>>,
    times: Mutex<Times>,
}

#[derive(Default)]
struct Times {
    pause: Duration,
    /// The peer's last time minus this node's time at its arrival.
    offset: Option<u64>,
    round_trip: Option<Duration>,
    shortest: Option<Duration>,
}

/// The figures of the link to one peer.
#[derive(Clone, Copy, Debug, Default)]
pub struct LinkFigures {
    /// After compression, without the headers of TCP and TLS; like `received_bytes`.
    pub sent_bytes: u64,
    pub received_bytes: u64,
    /// Rises while large data reaches the peer.
    pub receipts: u64,
    pub round_trip: Option<Duration>,
    /// The pause between heartbeats that the peer asks for.
    pub pause: Duration,
    /// The memory that the peer has for a write, if it has told that.
    pub write_bytes_max: Option<u64>,
}

/// The time in tags. It comes from the wall clock, so that echoes stay valid across a restart. A
/// step of that clock spoils one sample.
pub(super) fn tag_time() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64 / TIME_UNIT_US
}

impl PeerTraffic {
    /// The tag of a control frame to the peer.
    pub(super) fn tag(&self, pause: Duration, now: u64) -> u64 {
        let echo = self.times.lock().offset.map_or(0, |offset| now.wrapping_add(offset));
        let pause = pause.as_millis() as u64 / PAUSE_UNIT_MS;
        (pause << (2 * TIME_BITS)) | ((now & TIME_MASK) << TIME_BITS) | (echo & TIME_MASK)
    }

    /// Takes the tag of a control frame from the peer; 0: it sends none.
    pub(super) fn hear(&self, tag: u64, now: u64) {
        let mut times = self.times.lock();
        times.pause = Duration::from_millis((tag >> (2 * TIME_BITS)) * PAUSE_UNIT_MS);
        times.offset = (tag != 0).then(|| (tag >> TIME_BITS).wrapping_sub(now));
        let elapsed = now.wrapping_sub(tag) & TIME_MASK;
        // Clocks drift apart, so an old echo may seem to come from the future.
        if tag & TIME_MASK != 0 && elapsed < TIME_MASK / 2 {
            let sample = Duration::from_micros(elapsed * TIME_UNIT_US);
            times.round_trip = Some(sample);
            times.shortest = Some(times.shortest.map_or(sample, |least| least.min(sample)));
        }
    }

    /// A new connection may take another route.
    pub(super) fn forget_route(&self) {
        self.times.lock().shortest = None;
    }

    pub(super) fn is_congested(&self) -> bool {
        let times = self.times.lock();
        times.round_trip.zip(times.shortest).is_some_and(|(last, least)| last > least + CONGESTION)
    }

    pub(super) fn figures(&self) -> LinkFigures {
        let times = self.times.lock();
        LinkFigures {
            sent_bytes: self.sent_bytes.load(Relaxed),
            received_bytes: self.received_bytes.load(Relaxed),
            receipts: self.receipts.load(Relaxed),
            round_trip: times.round_trip,
            pause: times.pause,
            write_bytes_max: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_round_trip_depends_on_neither_clocks_nor_pauses() {
        for (here, there) in [(5, 9_000_000_000), (TIME_MASK - 10, 77)] {
            let (a, b) = (PeerTraffic::default(), PeerTraffic::default());
            b.hear(a.tag(PAUSE, here), there + 7000);
            assert_eq!(b.figures().round_trip, None);
            let held = 6_000_000;
            a.hear(b.tag(PAUSE_METERED, there + 7000 + held), here + 15_000 + held);
            assert_eq!(a.figures().round_trip, Some(Duration::from_millis(150)));
            assert_eq!((a.figures().pause, b.figures().pause), (PAUSE_METERED, PAUSE));
            a.hear(0, here);
            assert_eq!(a.figures().pause, Duration::ZERO, "the peer asks for none any more");
        }
    }

    #[test]
    fn a_short_freshness_ends_the_pauses_unless_the_link_is_metered() {
        let traffic = Traffic::default();
        traffic.note_freshness(Duration::ZERO);
        traffic.note_freshness(FRESHNESS_USUAL);
        assert_eq!(traffic.pause(), PAUSE);
        traffic.note_freshness(Duration::from_millis(300));
        assert_eq!(traffic.pause(), Duration::ZERO);
        traffic.set_metered(true);
        assert_eq!(traffic.pause(), PAUSE_METERED);
    }
}
