//! The lock that the applier and all readers take for single pages.
//!
//! A waiter for a lock of `parking_lot` yields the processor up to seven times before it sleeps.
//! Beside a long query, each time can cost a time slice, although the lock is free again after
//! microseconds. A waiter for the standard lock sleeps instead, and the release wakes it.

use std::sync::{PoisonError, RwLockReadGuard, RwLockWriteGuard};

/// The standard lock, without poisoning.
#[derive(Default)]
pub(super) struct RwLock<T>(std::sync::RwLock<T>);

impl<T> RwLock<T> {
    pub fn read(&self) -> RwLockReadGuard<'_, T> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn write(&self) -> RwLockWriteGuard<'_, T> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}
