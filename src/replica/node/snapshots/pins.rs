//! Counts the snapshots of the database that are held for long, for transfers, backups and hashes.
//! All of them must end before the database is replaced.

use ferrolite_sql::SnapshotReader;
use parking_lot::{Condvar, Mutex};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

#[derive(Default)]
pub struct Pins {
    count: Mutex<usize>,
    ended: Condvar,
    /// Long work must end early.
    cancelled: AtomicBool,
    lent: Mutex<Vec<Weak<Lent>>>,
}

/// Exists as long as the snapshot.
pub struct Pin {
    pins: Arc<Pins>,
}

/// A snapshot whose owner waits for another node between two uses. The node may be silent for long,
/// so the snapshot is taken back as soon as the database is to be replaced.
pub struct Lent {
    /// The snapshot must be dropped before the pin.
    held: Mutex<Option<(SnapshotReader, Pin)>>,
}

impl Pins {
    /// `None`: the database is about to be replaced.
    pub fn take(self: &Arc<Self>) -> Option<Pin> {
        let mut count = self.count.lock();
        if self.cancelled().load(Ordering::Acquire) {
            return None;
        }
        *count += 1;
        Some(Pin { pins: Arc::clone(self) })
    }

    /// Whether a snapshot is held now.
    pub fn is_any(&self) -> bool {
        *self.count.lock() > 0
    }

    /// True when long work must end early.
    pub fn cancelled(&self) -> &AtomicBool {
        &self.cancelled
    }

    /// Refuses new snapshots, and tells the present ones to end.
    pub fn cancel(&self) {
        self.cancelled.store(true, Ordering::Release);
    }

    /// `None`: the database is about to be replaced.
    pub fn lend(&self, source: SnapshotReader, pin: Pin) -> Option<Arc<Lent>> {
        let mut lent = self.lent.lock();
        // `clear` sets the flag before it reads the list.
        if self.cancelled().load(Ordering::Acquire) {
            return None;
        }
        let new = Arc::new(Lent { held: Mutex::new(Some((source, pin))) });
        lent.retain(|lent| lent.strong_count() > 0);
        lent.push(Arc::downgrade(&new));
        Some(new)
    }

    /// Refuses new snapshots, and waits until the present ones have ended. Takes back those that
    /// are lent.
    pub fn clear(&self) {
        self.cancel();
        self.take_back();
        let mut count = self.count.lock();
        while *count > 0 {
            self.ended.wait(&mut count);
        }
    }

    /// Ends the snapshots that are lent.
    pub(in crate::node) fn take_back(&self) {
        let lent = std::mem::take(&mut *self.lent.lock());
        for lent in lent.iter().filter_map(Weak::upgrade) {
            drop(lent.held.lock().take());
        }
    }

    /// The database was replaced: allows new snapshots.
    pub fn allow(&self) {
        self.cancelled.store(false, Ordering::Release);
    }
}

impl Lent {
    /// Uses the snapshot, for a moment only. `None`: it must not be used any more.
    pub fn with<T>(&self, work: impl FnOnce(&mut SnapshotReader) -> T) -> Option<T> {
        let mut held = self.held.lock();
        let (source, pin) = held.as_mut()?;
        let is_cancelled = pin.pins.cancelled().load(Ordering::Acquire);
        (!is_cancelled).then(|| work(source))
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        *self.pins.count.lock() -= 1;
        self.pins.ended.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clearing_waits_for_those_who_are_there_and_refuses_others() {
        let pins = Arc::new(Pins::default());
        let pin = pins.take().expect("nothing is being replaced");
        let clearing = Arc::clone(&pins);
        let thread = std::thread::spawn(move || clearing.clear());
        while !pins.cancelled().load(Ordering::Acquire) {
            std::thread::yield_now();
        }
        assert!(pins.take().is_none());
        assert!(pins.is_any());
        drop(pin);
        thread.join().expect("it ends when the last pin is dropped");
        pins.allow();
        assert!(pins.take().is_some());
    }
}
