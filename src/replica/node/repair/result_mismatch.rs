//! The alarm for a write of a transaction that had another result on this replica than its client
//! has observed (`sql::apply::session::commit`). The applier raises it, and any thread may read it.
//!
//! Each such deviation is followed by a divergence check. A follower gets one by asking the leader
//! for its hash at that entry, which no check has covered yet.

use super::releases::who_replays;
use super::verify::{Peers, PendingCall};
use crate::node::NodeHandle;
use ferrolite_base::command::FeatureLevel;
use ferrolite_base::sys::backoff::doubled;
use ferrolite_base::sys::clock;
use ferrolite_transport::net::call::Call;
use parking_lot::Mutex;
use raft::Index;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Equal replicas do not make right what a client has observed, so no check ends the alarm.
const ALARM_TIME: Duration = Duration::from_secs(24 * 3600);
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// A check reads the whole database on every node, and a client may cause deviations all day. So
/// the pause after one doubles within these bounds, and is this many times as long as the check.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_secs(3600);
const PAUSE_FACTOR: u32 = 10;

#[derive(Default)]
pub struct ResultMismatch {
    /// The entry that the alarm names, its level, and when it was applied.
    last: Mutex<Option<(Index, FeatureLevel, Instant)>>,
    /// The last entry that has deviated here, and the last one for which any replica wants a check.
    newest: AtomicU64,
    check_index: AtomicU64,
}

impl ResultMismatch {
    pub fn note(&self, index: Index, level: FeatureLevel, now: Instant) {
        self.newest.store(index.0, Ordering::Relaxed);
        self.request_check(index);
        let mut last = self.last.lock();
        if last.is_none_or(|(.., at)| now - at >= LOG_INTERVAL) {
            *last = Some((index, level, now));
            log::error!(target: "store", "{}", text(index, level));
        }
    }

    pub(in crate::node) fn newest(&self) -> Index {
        Index(self.newest.load(Ordering::Relaxed))
    }

    /// The replicas must be compared at this applied entry or a later one.
    pub fn request_check(&self, index: Index) {
        self.check_index.fetch_max(index.0, Ordering::Relaxed);
    }

    pub fn alarm(&self) -> Option<String> {
        self.last
            .lock()
            .filter(|(.., at)| clock::since(*at) < ALARM_TIME)
            .map(|(index, level, _)| text(index, level))
    }
}

/// When deviations call for a check. The thread `verify` polls it.
#[derive(Default)]
pub(in crate::node) struct FollowUp {
    /// The last check in which this replica took part.
    checked: Index,
    pause: Duration,
    pause_ends: Option<Instant>,
}

impl FollowUp {
    /// Whether this node must make a check now. A follower asks its leader instead.
    pub fn poll(&mut self, node: &NodeHandle, peers: &dyn Peers, now: Instant) -> bool {
        let state = node.shared();
        self.checked = self.checked.max(state.copy.hashes.newest().unwrap_or_default().0);
        let index = Index(state.result_mismatch.check_index.load(Ordering::Relaxed));
        if index <= self.checked {
            return false;
        }
        if let Some((_, leader)) = node.known_leader().filter(|_| !node.is_leader()) {
            PendingCall::ask(peers, &leader, Call::Hash { index });
        }
        node.is_leader() && self.may_check(now)
    }

    pub fn may_check(&self, now: Instant) -> bool {
        self.pause_ends.is_none_or(|ends| now >= ends)
    }

    /// Call it after that check, whether or not it has succeeded.
    pub fn back_off(&mut self, began: Instant, now: Instant) {
        let is_series = self.pause_ends.is_some_and(|ends| began < ends + PAUSE_MAX);
        self.pause = if is_series { doubled(self.pause, 1, PAUSE_MAX) } else { PAUSE_MIN };
        self.pause_ends = Some(now + self.pause.max((now - began) * PAUSE_FACTOR));
    }
}

fn text(index: Index, level: FeatureLevel) -> String {
    let release = (level < FeatureLevel::NEWEST).then(|| format!(". {}", who_replays(level)));
    format!(
        "a write of the transaction at index {index} had another result here than its client was \
         told, so replicas may have diverged. The leader compares them, as POST /verify does{}",
        release.unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_back_off_while_deviations_go_on() {
        let (mut follow_up, start) = (FollowUp::default(), Instant::now());
        let mut pause = |quiet, took| {
            let began = follow_up.pause_ends.unwrap_or(start) + Duration::from_secs(quiet);
            let ended = began + Duration::from_secs(took);
            follow_up.back_off(began, ended);
            (follow_up.pause_ends.unwrap() - ended).as_secs()
        };
        assert_eq!([pause(0, 0), pause(0, 0), pause(0, 30), pause(60, 0)], [10, 20, 300, 80]);
        assert_eq!((0..20).map(|_| pause(0, 0)).max(), Some(3600));
        assert_eq!(pause(3600, 0), 10);
    }
}
