//! The replica's time, as the caller reported it, and its seeded random numbers.

use crate::config::{Config, Timing};

/// SplitMix64 by Sebastiano Vigna. It spreads the timeouts; nothing secret depends on it.
#[derive(Clone, Debug)]
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Random {
        Random(seed)
    }

    pub(crate) fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

/// The replica's view of time, in milliseconds of the caller's monotonic clock.
#[derive(Debug)]
pub(crate) struct Clock {
    pub(crate) now_ms: u64,
    pub(crate) started: bool,
    /// When a follower, pre-candidate or candidate starts its next election.
    pub(crate) election_due_ms: u64,
    /// When the leader of the current term was last heard.
    pub(crate) leader_heard_ms: u64,
    /// When the disk last reported a sync.
    pub(crate) synced_ms: u64,
    /// Until then a healthy disk may be busy with a large append.
    pub(crate) large_append_due_ms: u64,
    /// Until then, the votes of the last election may still be on their way to other disks.
    votes_due_ms: u64,
    random: Random,
    /// How many of the next elections use a short timeout. The leader is probably gone, so a split
    /// or early vote should be repeated soon.
    quick_elections: u8,
}

/// How many short timeouts follow the loss of a leader. After that the normal timeouts are used
/// again.
const QUICK_ELECTIONS: u8 = 4;

impl Clock {
    pub(crate) fn new(config: &Config) -> Clock {
        Clock {
            now_ms: 0,
            started: false,
            election_due_ms: u64::MAX,
            leader_heard_ms: 0,
            synced_ms: 0,
            large_append_due_ms: 0,
            votes_due_ms: 0,
            random: Random::new(config.seed),
            quick_elections: 0,
        }
    }

    /// Two candidates have split the vote of one term. If neither wins, the next attempt comes
    /// within a part of the timeout: late enough for votes that are still under way, and at a
    /// random time so that the two do not collide again.
    pub(crate) fn retry_split_vote(&mut self, timing: &Timing) {
        let part_ms = (timing.election_timeout_ms / 4).max(1);
        let soon_ms =
            self.now_ms.saturating_add(part_ms).saturating_add(self.random.next_u64() % part_ms);
        self.election_due_ms = self.election_due_ms.min(soon_ms);
    }

    /// The leader is probably gone. The next attempt comes after one to two heartbeat intervals; a
    /// leader that is still alive would be heard in that time.
    pub(crate) fn hasten_election(&mut self, timing: &Timing) {
        self.quick_elections = QUICK_ELECTIONS;
        let spread = self.random.next_u64() % timing.heartbeat_interval_ms;
        let soon_ms =
            self.now_ms.saturating_add(timing.heartbeat_interval_ms).saturating_add(spread);
        self.election_due_ms = self.election_due_ms.min(soon_ms);
    }

    /// Votes are withheld until `until_ms`. The next attempt leaves them time to arrive.
    pub(crate) fn put_off_election(&mut self, until_ms: u64, timing: &Timing) {
        let spread = self.random.next_u64() % timing.heartbeat_interval_ms;
        self.election_due_ms =
            self.election_due_ms.max(until_ms + timing.heartbeat_interval_ms + spread);
    }

    /// The leader of the current term was heard.
    pub(crate) fn heard_leader(&mut self, timing: &Timing) {
        self.leader_heard_ms = self.now_ms;
        self.quick_elections = 0;
        self.votes_due_ms = 0;
        self.reset_election(timing);
    }

    /// This node has needed the time since `since_ms` to save its term and vote. The other voters
    /// get twice as long.
    pub(crate) fn saved_vote(&mut self, since_ms: u64) {
        self.votes_due_ms = self.now_ms.saturating_add(2 * (self.now_ms - since_ms));
    }

    /// Whether it is too early for another election. Then that is put off.
    pub(crate) fn wait_for_votes(&mut self, timing: &Timing) -> bool {
        let left_ms = self.votes_due_ms.saturating_sub(self.now_ms);
        if left_ms > 0 {
            let spread = self.random.next_u64() % left_ms.min(timing.election_timeout_ms);
            self.election_due_ms = self.votes_due_ms.saturating_add(spread);
        }
        left_ms > 0
    }

    /// Draws a new timeout, between 1 and 1.5 election timeouts, or a shorter one after the loss of
    /// a leader.
    ///
    /// The Raft paper (section 5.2) draws up to 2 election timeouts, to make split votes rare. Here
    /// half of that spread is enough. A vote is split only when two nodes ask within the time of
    /// one message, because the later one is refused in the pre-vote; and a split costs only a part
    /// of a timeout (`retry_split_vote`). In return, a leader that fails is replaced sooner.
    pub(crate) fn reset_election(&mut self, timing: &Timing) {
        if self.quick_elections > 0 {
            self.quick_elections -= 1;
            // Long enough for an election among the nodes that are alive. Each attempt gets a
            // little longer.
            let step_ms =
                timing.heartbeat_interval_ms * u64::from(QUICK_ELECTIONS - self.quick_elections);
            let spread = self.random.next_u64() % (2 * step_ms);
            let wait_ms = (2 * step_ms + spread).min(timing.election_timeout_ms + spread);
            self.election_due_ms = self.now_ms.saturating_add(wait_ms);
            return;
        }
        let spread = self.random.next_u64() % (timing.election_timeout_ms / 2);
        self.election_due_ms =
            self.now_ms.saturating_add(timing.election_timeout_ms).saturating_add(spread);
    }
}
