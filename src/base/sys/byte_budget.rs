//! Counts bytes against a limit. Whoever holds bytes keeps a [`Charge`] for them. Any thread.

use super::budget::{Lasting, return_common, take_common};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A limit of bytes, and the number of bytes that are in use.
#[derive(Debug)]
pub struct ByteBudget {
    used: AtomicU64,
    max: u64,
    /// The bytes also count in the common share of the node's memory budget.
    is_common: bool,
    /// What [`Charge::record`] counts is also lasting memory of that budget.
    is_lasting: bool,
}

impl ByteBudget {
    pub fn new(max: u64) -> Arc<ByteBudget> {
        Arc::new(ByteBudget { used: AtomicU64::new(0), max, is_common: false, is_lasting: false })
    }

    pub fn common(max: usize) -> Arc<ByteBudget> {
        Arc::new(ByteBudget {
            used: AtomicU64::new(0),
            max: max as u64,
            is_common: true,
            is_lasting: false,
        })
    }

    pub fn lasting(max: usize) -> Arc<ByteBudget> {
        let max = max as u64;
        Arc::new(ByteBudget { used: AtomicU64::new(0), max, is_common: false, is_lasting: true })
    }

    pub fn used(&self) -> u64 {
        self.used.load(Relaxed)
    }

    pub fn max(&self) -> u64 {
        self.max
    }

    pub fn is_full(&self) -> bool {
        self.used() > self.max
    }

    pub fn is_half_full(&self) -> bool {
        self.used() > self.max / 2
    }

    /// `None`: the bytes do not fit now. Any number fits while no other bytes are in use.
    pub fn admit(self: &Arc<Self>, bytes: usize) -> Option<Charge> {
        debug_assert!(!self.is_common, "the common share cannot be exceeded");
        let bytes = bytes as u64;
        let add = |used| Some(used + bytes).filter(|sum| used == 0 || *sum <= self.max);
        self.used.try_update(Relaxed, Relaxed, add).ok()?;
        Some(Charge { budget: Arc::clone(self), bytes, lasting: Lasting::default() })
    }

    fn take(&self, bytes: u64) -> bool {
        if self.is_common {
            return take_common(&self.used, bytes, self.max);
        }
        let add = |used: u64| used.checked_add(bytes).filter(|sum| *sum <= self.max);
        self.used.try_update(Relaxed, Relaxed, add).is_ok()
    }

    fn give_back(&self, bytes: u64) {
        debug_assert!(bytes <= self.used(), "a budget never goes below zero");
        match bytes {
            0 => {}
            _ if self.is_common => return_common(&self.used, bytes),
            _ => drop(self.used.fetch_sub(bytes, Relaxed)),
        }
    }
}

/// A number of bytes taken from a budget. They are given back when this is dropped.
#[derive(Debug)]
pub struct Charge {
    budget: Arc<ByteBudget>,
    bytes: u64,
    lasting: Lasting,
}

impl Charge {
    pub fn none(budget: &Arc<ByteBudget>) -> Charge {
        Charge { budget: Arc::clone(budget), bytes: 0, lasting: Lasting::default() }
    }

    /// Changes the number of bytes. `false` if the budget does not allow it; nothing changes then.
    #[must_use]
    pub fn set(&mut self, bytes: u64) -> bool {
        if bytes <= self.bytes {
            self.budget.give_back(self.bytes - bytes);
        } else if !self.budget.take(bytes - self.bytes) {
            return false;
        }
        self.bytes = bytes;
        true
    }

    /// Records memory that is already in use, even beyond the limit.
    pub fn record(&mut self, bytes: usize) {
        debug_assert!(!self.budget.is_common, "the common share cannot be exceeded");
        let before = std::mem::replace(&mut self.bytes, bytes as u64);
        if self.bytes != before {
            self.budget.used.fetch_add(self.bytes.wrapping_sub(before), Relaxed);
            self.lasting.set(if self.budget.is_lasting { bytes } else { 0 });
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.budget.give_back(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_has_a_limit_and_gets_its_bytes_back() {
        let budget = ByteBudget::new(100);
        let mut first = Charge::none(&budget);
        let mut second = Charge::none(&budget);
        assert!(first.set(60));
        assert!(!second.set(41));
        assert!(second.set(40));
        assert!(first.set(10));
        assert_eq!(budget.used(), 50);
        second.record(91);
        assert!(budget.is_full());
        drop(first);
        drop(second);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn a_budget_admits_what_fits_or_one_of_any_size() {
        let budget = ByteBudget::new(10);
        let large = budget.admit(50);
        assert!(large.is_some() && budget.admit(1).is_none());
        drop(large);
        let fitting = [budget.admit(4), budget.admit(6)];
        assert!(fitting.iter().all(Option::is_some) && budget.admit(1).is_none());
    }
}
