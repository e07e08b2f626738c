//! Finds connections that stay open but carry nothing. The kernel cannot see that
//! if a tunnel or a proxy acknowledges the bytes and then loses them.
//!
//! The end that has opened a connection sends a ping, and the other end returns it. Both are
//! `KeepAlive` frames with the tag 0. Silence alone proves nothing: the link may be slow, or the
//! peer paused. So a connection is given up only after a new one has overtaken its ping.

use super::features::METERED;
use super::frame::{self, FrameKind};
use super::handshake::Lane;
use super::limits::{RAFT_CONNECT_MAX, WRITE_STALL_MAX};
use super::outgoing::connect;
use super::shared::NetState;
use super::stream::Stream;
use std::time::{Duration, Instant};

/// The pause between two checks of a connection that is in use.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest silence before a ping, and the pause between two probes.
pub(super) const PING_INTERVAL: Duration = Duration::from_secs(5);
/// How long a ping may take, besides `ROUND_TRIPS` round trips.
const PING_WAIT: Duration = Duration::from_secs(10);
const ROUND_TRIPS: u32 = 4;
/// A metered link gets one ping in so many that are wanted, and at most one in this time. Raft
/// repeats what is not answered, so a stalled connection gets there sooner than an idle one.
const METERED_SHARE: u32 = 6;
const METERED_INTERVAL: Duration = Duration::from_secs(60);

pub(super) const STALLED: &str = "the connection is stalled, but a new one works";

/// Sends or returns a ping. Call it only between two frames.
pub(super) fn ping(stream: &Stream) {
    let ping = frame::header_of(FrameKind::KeepAlive, None, 0, &[]);
    if stream.write_all(&[&ping], WRITE_STALL_MAX).is_err() {
        stream.shutdown();
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Ping,
    Probe,
    Replace,
}

/// Watches one outgoing connection.
pub(super) struct Liveness {
    /// What a slow link adds to each wait.
    allowance: Duration,
    received_bytes: u64,
    /// What to do, and when, unless something arrives first.
    next: (Action, Instant),
    pinged: Option<Instant>,
    /// The pings that were wanted since then.
    wanted: u32,
}

impl Liveness {
    pub(super) fn new(stream: &Stream, round_trip: Duration) -> Liveness {
        Liveness {
            allowance: ROUND_TRIPS * round_trip,
            received_bytes: stream.received_bytes(),
            next: (Action::Ping, Instant::now() + PING_INTERVAL),
            pinged: None,
            wanted: 0,
        }
    }

    /// Whether a ping is unanswered.
    pub(super) fn has_pinged(&self) -> bool {
        self.next.0 != Action::Ping
    }

    /// Whether the connection must be replaced. For the thread that writes to it, between two
    /// frames. When a ping is due, `wants_ping` decides whether it is worth its bytes.
    pub(super) fn is_stalled(
        &mut self,
        shared: &NetState,
        address: &str,
        stream: &Stream,
        wants_ping: impl FnOnce() -> bool,
    ) -> bool {
        let now = Instant::now();
        let received_bytes = stream.received_bytes();
        if std::mem::replace(&mut self.received_bytes, received_bytes) != received_bytes {
            self.next = (Action::Ping, now + PING_INTERVAL);
        }
        if now < self.next.1 {
            return false;
        }
        let (action, wait) = match self.next.0 {
            Action::Ping if !wants_ping() => return false,
            Action::Ping => {
                self.wanted += 1;
                let is_early = self.wanted < METERED_SHARE
                    || self.pinged.is_some_and(|at| now < at + METERED_INTERVAL);
                if is_early && stream.has(METERED) {
                    return false;
                }
                self.pinged = Some(now);
                self.wanted = 0;
                ping(stream);
                (Action::Probe, PING_WAIT)
            }
            Action::Probe => {
                let deadline = now + RAFT_CONNECT_MAX + self.allowance;
                let is_cancelled = || shared.is_stopping() || !stream.is_open();
                match connect(shared, address, Lane::Probe, None, deadline, &is_cancelled) {
                    // A peer that has just woken up may respond to the probe before the ping.
                    Ok(_) => (Action::Replace, CHECK_INTERVAL),
                    Err(_) => (Action::Probe, PING_INTERVAL),
                }
            }
            Action::Replace => {
                shared.problems.warn(address, STALLED);
                return true;
            }
        };
        self.next = (action, Instant::now() + wait + self.allowance);
        false
    }
}
