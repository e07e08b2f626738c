//! The locks of hot statements, which are those that recently caused conflicts: who holds each
//! lock, and who waits for it, in order of arrival. `contention::statement_locks` owns the table.
//!
//! The locks only prevent conflicts, so no request is refused: a transaction that cannot have its
//! lock proceeds without it, and is validated as always. `W` is what wakes a waiting transaction.

use raft::Index;
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

/// A transaction whose node has not been heard for this time is taken to be gone.
const LEASE: Duration = Duration::from_secs(3);
/// Beyond this many locks or transactions, further requests pass without a lock.
const ENTRIES_MAX: usize = 65_536;
/// Keys share this many records of their last release. A collision only costs a newer snapshot.
const RELEASES: u64 = 4096;

/// Lets a transaction go on, with the lock or without.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pass {
    /// A snapshot with this entry has all that earlier holders have written.
    pub index: Index,
    /// Another transaction had the lock.
    pub was_contended: bool,
}

pub struct LockTable<W> {
    /// By key, which is the hash of a statement.
    locks: BTreeMap<u64, Lock<W>>,
    /// By transaction id.
    owners: BTreeMap<u64, Owner>,
    releases: BTreeMap<u64, Index>,
    passes: Vec<(W, Pass)>,
}

struct Lock<W> {
    holder: u64,
    queue: VecDeque<(u64, W)>,
}

struct Owner {
    held: Vec<u64>,
    waits_for: Option<u64>,
    lease_ends: Instant,
}

impl<W> Default for LockTable<W> {
    fn default() -> Self {
        LockTable {
            locks: BTreeMap::new(),
            owners: BTreeMap::new(),
            releases: BTreeMap::new(),
            passes: Vec::new(),
        }
    }
}

impl<W> LockTable<W> {
    /// The transaction `id` asks for `key`. `waiter` gets its pass, now or later.
    pub fn take(&mut self, id: u64, key: u64, waiter: W, now: Instant) {
        self.leave_queue(id);
        let holder = self.locks.get(&key).map(|lock| lock.holder);
        let is_full = self.locks.len().max(self.owners.len()) >= ENTRIES_MAX;
        if is_full || holder.is_some_and(|holder| self.depends_on(holder, id)) {
            let was_contended = holder.is_some_and(|holder| holder != id);
            return self.pass(key, waiter, was_contended);
        }
        let new = Owner { held: Vec::new(), waits_for: None, lease_ends: now };
        let owner = self.owners.entry(id).or_insert(new);
        debug_assert!(owner.waits_for.is_none(), "a transaction waits for one lock at a time");
        owner.lease_ends = now + LEASE;
        if let Some(lock) = self.locks.get_mut(&key) {
            owner.waits_for = Some(key);
            return lock.queue.push_back((id, waiter));
        }
        owner.held.push(key);
        self.locks.insert(key, Lock { holder: id, queue: VecDeque::new() });
        self.pass(key, waiter, false);
    }

    /// Whether `holder` is `id` or waits for it through others, so that `id` would deadlock. The
    /// chain ends, because `take` never lets a wait close a cycle.
    fn depends_on(&self, holder: u64, id: u64) -> bool {
        let next = |it: &u64| Some(self.locks[&self.owners[it].waits_for?].holder);
        std::iter::successors(Some(holder), next).any(|it| it == id)
    }

    pub fn renew(&mut self, id: u64, now: Instant) {
        self.owners.entry(id).and_modify(|owner| owner.lease_ends = now + LEASE);
    }

    /// Frees the locks of transaction `id`, and ends its wait. Its writes are at or before `index`.
    pub fn release(&mut self, id: u64, index: Index) {
        self.leave_queue(id);
        for key in self.owners.remove(&id).into_iter().flat_map(|owner| owner.held) {
            let released = self.releases.entry(key % RELEASES).or_default();
            *released = index.max(*released);
            let lock = self.locks.get_mut(&key).expect("it is held");
            debug_assert_eq!(lock.holder, id, "only its one holder releases a lock");
            let Some((next, waiter)) = lock.queue.pop_front() else {
                self.locks.remove(&key);
                continue;
            };
            lock.holder = next;
            let owner = self.owners.get_mut(&next).expect("it waits");
            debug_assert_eq!(owner.waits_for, Some(key), "a lock goes to one who waits for it");
            owner.waits_for = None;
            owner.held.push(key);
            self.pass(key, waiter, true);
        }
    }

    /// Releases the transactions whose leases have run out.
    pub fn expire(&mut self, now: Instant, index: Index) {
        let gone = self.owners.iter().filter(|(_, owner)| now >= owner.lease_ends);
        let gone: Vec<u64> = gone.map(|(id, _)| *id).collect();
        gone.into_iter().for_each(|id| self.release(id, index));
    }

    /// Gives every waiter its pass, and forgets all locks.
    pub fn clear(&mut self) {
        let waiting = std::mem::take(&mut self.locks).into_values().flat_map(|lock| lock.queue);
        let pass = Pass { index: Index(0), was_contended: true };
        self.passes.extend(waiting.map(|(_, waiter)| (waiter, pass)));
        self.owners.clear();
        self.releases.clear();
    }

    pub fn is_empty(&self) -> bool {
        debug_assert!(
            !self.owners.is_empty() || self.locks.is_empty(),
            "no lock outlives its holder"
        );
        self.owners.is_empty()
    }

    /// Takes the passes issued since the last call. The caller must wake their waiters.
    pub fn passes(&mut self) -> Vec<(W, Pass)> {
        std::mem::take(&mut self.passes)
    }

    fn leave_queue(&mut self, id: u64) {
        let Some(key) = self.owners.get_mut(&id).and_then(|it| it.waits_for.take()) else { return };
        let queue = &mut self.locks.get_mut(&key).expect("it is waited for").queue;
        let at = queue.iter().position(|(waiting, _)| *waiting == id).expect("it waits");
        let (_, waiter) = queue.remove(at).expect("just found");
        self.pass(key, waiter, true);
    }

    fn pass(&mut self, key: u64, waiter: W, was_contended: bool) {
        let index = self.releases.get(&(key % RELEASES)).copied().unwrap_or_default();
        self.passes.push((waiter, Pass { index, was_contended }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    /// A transaction is its own waiter.
    type Table = LockTable<u64>;

    fn passed(table: &mut Table) -> Vec<u64> {
        table.passes().into_iter().map(|(id, _)| id).collect()
    }

    fn take(table: &mut Table, asked: &[(u64, u64)], now: Instant) -> Vec<u64> {
        asked.iter().for_each(|(id, key)| table.take(*id, *key, *id, now));
        passed(table)
    }

    #[test]
    fn a_lock_goes_round_in_order_of_arrival_and_names_the_last_commit() {
        let (mut table, now) = (Table::default(), Instant::now());
        assert_eq!(take(&mut table, &[(1, 7), (3, 7), (2, 7), (4, 8), (1, 7)], now), [1, 4, 1]);
        table.release(1, Index(10));
        assert_eq!(table.passes(), [(3, Pass { index: Index(10), was_contended: true })]);
        table.release(3, Index(9));
        assert_eq!(table.passes(), [(2, Pass { index: Index(10), was_contended: true })]);
        table.release(2, Index(12));
        table.release(4, Index(20));
        assert!(table.is_empty() && table.locks.is_empty());
        table.take(5, 7, 5, now);
        assert_eq!(table.passes(), [(5, Pass { index: Index(12), was_contended: false })]);
    }

    #[test]
    fn who_would_close_a_cycle_goes_on_without_the_lock() {
        let (mut table, now) = (Table::default(), Instant::now());
        assert_eq!(take(&mut table, &[(1, 1), (2, 2), (3, 3), (1, 2), (2, 3)], now), [1, 2, 3]);
        assert_eq!(take(&mut table, &[(3, 1), (4, 1)], now), [3]);
        for (ends, next) in [(3, 2), (2, 1), (1, 4)] {
            table.release(ends, Index(1));
            assert_eq!(passed(&mut table), [next]);
        }
    }

    #[test]
    fn who_gives_up_its_wait_or_asks_again_is_answered_and_leaves_the_queue() {
        let (mut table, now) = (Table::default(), Instant::now());
        assert_eq!(take(&mut table, &[(1, 7), (2, 7), (3, 7), (4, 7), (3, 7)], now), [1, 3]);
        for (ends, next) in [(2, 2), (1, 4), (4, 3)] {
            table.release(ends, Index(1));
            assert_eq!(passed(&mut table), [next]);
        }
    }

    #[test]
    fn a_lease_that_is_not_renewed_ends() {
        let (mut table, now) = (Table::default(), Instant::now());
        assert_eq!(take(&mut table, &[(1, 7), (2, 7), (3, 7), (4, 7)], now), [1]);
        table.expire(now + LEASE / 2, Index(1));
        [3, 4].into_iter().for_each(|id| table.renew(id, now + LEASE / 2));
        assert!(table.passes().is_empty());
        table.expire(now + LEASE, Index(1));
        assert_eq!((passed(&mut table), table.locks[&7].holder), (vec![2, 3], 3));
        table.clear();
        assert_eq!((passed(&mut table), table.is_empty()), (vec![4], true));
    }

    #[test]
    fn the_memory_is_bounded() {
        let (mut table, now) = (Table::default(), Instant::now());
        let asked: Vec<_> = (0..ENTRIES_MAX as u64 + 9).map(|key| (1, key)).collect();
        assert_eq!(take(&mut table, &asked, now).len(), asked.len());
        assert_eq!(table.locks.len(), ENTRIES_MAX);
        table.release(1, Index(1));
        assert_eq!((table.locks.len(), table.releases.len()), (0, RELEASES as usize));
    }

    #[test]
    fn in_any_order_somebody_can_go_on_and_every_request_is_answered_once() {
        let (mut table, now) = (Table::default(), Instant::now());
        let (mut rng, mut is_waiting) = (Rng::new(1), [false; 8]);
        for _ in 0..20_000 {
            let (id, key) = (rng.below(8), rng.below(8));
            if key > 5 {
                table.release(id, Index(1));
            } else if !std::mem::replace(&mut is_waiting[id as usize], true) {
                table.take(id, key, id, now);
            }
            for id in passed(&mut table) {
                assert!(std::mem::take(&mut is_waiting[id as usize]));
            }
            assert!(table.is_empty() || table.owners.keys().any(|id| !is_waiting[*id as usize]));
        }
    }
}
