//! Counts memory against a share of the budget. Any thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

pub(crate) struct Account {
    used: AtomicUsize,
    max: usize,
}

impl Account {
    pub(super) fn new(max: usize) -> Arc<Account> {
        Arc::new(Account { used: AtomicUsize::new(0), max })
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    pub(crate) fn max(&self) -> usize {
        self.max
    }

    pub(crate) fn is_full(&self) -> bool {
        self.used() > self.max
    }

    pub(crate) fn is_half_full(&self) -> bool {
        self.used() > self.max / 2
    }

    /// A charge of no bytes yet.
    pub(crate) fn charge(self: &Arc<Self>) -> Charge {
        Charge { account: Arc::clone(self), bytes: 0 }
    }

    /// `None`: the bytes do not fit now. Any number fits into an empty account.
    pub(crate) fn try_charge(self: &Arc<Self>, bytes: usize) -> Option<Charge> {
        let add = |used| Some(used + bytes).filter(|sum| used == 0 || *sum <= self.max);
        self.used.fetch_update(Relaxed, Relaxed, add).ok()?;
        Some(Charge { account: Arc::clone(self), bytes })
    }
}

/// Bytes that count in an account until this is dropped.
pub(crate) struct Charge {
    account: Arc<Account>,
    bytes: usize,
}

impl Charge {
    pub(crate) fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if bytes != before {
            let used = self.account.used.fetch_add(bytes.wrapping_sub(before), Relaxed);
            debug_assert!(used >= before, "the account includes every charge");
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
