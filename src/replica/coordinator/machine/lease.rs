//! Decides whether a transaction's node renews the lease on a lock, or gives the lock back. The
//! leader frees a lock whose lease is not renewed (`node::consensus::write_lock`, `lock_table`).
//! `session::claim` reports the events. A client is silent between a response and its next request.

use std::time::{Duration, Instant};

/// Far shorter than a lease.
pub const RENEW_INTERVAL: Duration = Duration::from_millis(400);
/// Caps the margin on the time that applying a commit will take. The applier first tries an entry
/// inside a batch, for about 2 s at most. The rest covers the time until the next renewal.
const APPLY_MARGIN_MAX: Duration = Duration::from_secs(3);

#[derive(Default)]
pub struct Lease {
    /// When the lock is given up: the transaction has waited too long, or its client is silent.
    ends: Option<Instant>,
    /// The last seen count of times that no HTTP worker was free. Set only between requests.
    overloads: Option<u64>,
    /// How long the transaction's finished writes have taken.
    work: Duration,
    /// When the running write began.
    writes_since: Option<Instant>,
    /// When the transaction's first write began.
    first_write: Option<Instant>,
    /// The transaction has written after a change of the schema.
    follows_schema_change: bool,
}

impl Lease {
    /// The transaction queues for the lock, until `until` at most.
    pub fn wait(&mut self, until: Instant) {
        self.ends = Some(until);
    }

    /// How much longer the transaction can queue. `None`: it does not queue.
    pub fn wait_left(&self, now: Instant) -> Option<Duration> {
        let ends = self.ends.filter(|_| self.overloads.is_none())?;
        Some(ends.saturating_duration_since(now))
    }

    /// The lock is granted, or a request of the client has begun.
    pub fn resume(&mut self) {
        self.ends = None;
        self.overloads = None;
    }

    /// A request is answered. The client may be silent until `until`.
    pub fn pause(&mut self, until: Instant, overloads: u64) {
        self.ends = Some(until);
        self.overloads = Some(overloads);
    }

    pub fn begin_write(&mut self, now: Instant, follows_schema_change: bool) {
        debug_assert!(self.writes_since.is_none(), "a transaction runs one write at a time");
        self.writes_since = Some(now);
        self.first_write.get_or_insert(now);
        self.follows_schema_change |= follows_schema_change;
    }

    pub fn end_write(&mut self, now: Instant) {
        self.work = self.work(now);
        self.writes_since = None;
    }

    fn work(&self, now: Instant) -> Duration {
        self.work + self.writes_since.map_or(Duration::ZERO, |since| now - since)
    }

    /// A migration keeps the lock however long other writes wait. A transaction counts as one only
    /// while it spends most of its time writing, so that a slow client cannot stop the cluster.
    pub fn is_migration(&self, now: Instant) -> bool {
        let is_busy = |since| now - since < 2 * self.work(now);
        self.follows_schema_change && self.first_write.is_some_and(is_busy)
    }

    /// When [`Lease::renew`] is due next.
    pub fn due_at(&self, now: Instant) -> Instant {
        let next = now + RENEW_INTERVAL;
        self.ends.filter(|_| !self.is_silent(now)).map_or(next, |ends| ends.min(next))
    }

    /// Whether the client has been silent for too long to keep anybody waiting.
    pub fn is_silent(&self, now: Instant) -> bool {
        self.overloads.is_some() && self.ends.is_some_and(|ends| now >= ends)
    }

    /// `None`: the lock must be given back. Otherwise returns how long applying the commit may
    /// take, since the applier repeats the work. The transaction must yield the lock if other
    /// writes cannot wait that long.
    pub fn renew(&mut self, now: Instant, overloads: u64) -> Option<Duration> {
        // While no HTTP worker is free, the client's next request may be waiting for one.
        if self.overloads.is_some_and(|seen| seen != overloads) {
            self.overloads = Some(overloads);
            self.ends = self.ends.map(|ends| ends + RENEW_INTERVAL);
        }
        let work = self.work(now);
        self.ends.is_none_or(|ends| now < ends).then(|| work + work.min(APPLY_MARGIN_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn silence_ends_the_lease_unless_the_next_request_may_wait_for_a_worker() {
        let (mut lease, until) = (Lease::default(), Instant::now() + SECOND);
        lease.pause(until, 3);
        assert_eq!(lease.due_at(until - RENEW_INTERVAL / 2), until);
        assert!(lease.renew(until, 4).is_some());
        assert_eq!(lease.renew(until + RENEW_INTERVAL, 4), None);
        lease.resume();
        assert!(lease.renew(until + 60 * SECOND, 4).is_some());
    }

    #[test]
    fn a_migration_writes_after_a_change_of_the_schema_and_is_busy() {
        let (mut lease, now) = (Lease::default(), Instant::now());
        lease.begin_write(now, false);
        assert!(!lease.is_migration(now + SECOND));
        lease.end_write(now + SECOND);
        lease.begin_write(now + SECOND, true);
        lease.end_write(now + 3 * SECOND);
        assert!(lease.is_migration(now + 5 * SECOND) && !lease.is_migration(now + 7 * SECOND));
    }

    #[test]
    fn other_writes_must_be_able_to_wait_until_the_applier_has_repeated_the_work() {
        let (mut lease, now) = (Lease::default(), Instant::now());
        lease.begin_write(now, false);
        lease.end_write(now + SECOND);
        assert_eq!(lease.renew(now + 2 * SECOND, 0), Some(2 * SECOND));
        lease.begin_write(now + 2 * SECOND, false);
        assert_eq!(lease.renew(now + 6 * SECOND, 0), Some(5 * SECOND + APPLY_MARGIN_MAX));
    }
}
