//! Tests overlap, because most of them wait. A few need free cores: they bound a time, or wait for
//! work that a node does only at low priority.

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::cell::OnceCell;

static CORES: RwLock<()> = RwLock::new(());

enum Turn {
    Shared(RwLockReadGuard<'static, ()>),
    Alone(RwLockWriteGuard<'static, ()>),
}

thread_local! {
    /// Ends with the thread of the test.
    static TURN: OnceCell<Turn> = const { OnceCell::new() };
}

/// The first line of a test that no other test with a directory or a server may overlap.
pub fn alone() {
    take(|| Turn::Alone(CORES.write()));
}

pub fn share() {
    take(|| Turn::Shared(CORES.read()));
}

fn take(turn: impl FnOnce() -> Turn) {
    // A thread that a test has started would wait for that test.
    if std::thread::current().name().is_some_and(|name| name.contains("::")) {
        TURN.with(|held| _ = held.get_or_init(turn));
    }
}
