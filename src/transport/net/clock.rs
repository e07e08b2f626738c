//! Ends the calls whose deadline has passed and the connections of a removed key, and drops old
//! unfinished entries. The thread `net-clock` sleeps until the next deadline and never waits for a
//! socket.

use super::renewal;
use super::shared::NetState;
use parking_lot::{Condvar, Mutex};
use std::time::{Duration, Instant};

/// How long the thread sleeps at a time if there is no deadline.
const SLEEP: Duration = Duration::from_secs(3600);

#[derive(Default)]
pub struct Clock {
    state: Mutex<State>,
    wakeup: Condvar,
}

#[derive(Default)]
struct State {
    next: Option<Instant>,
    is_closed: bool,
}

impl Clock {
    /// Makes the thread check all calls at `deadline` at the latest.
    pub fn notice(&self, deadline: Instant) {
        let mut state = self.state.lock();
        if state.next.is_none_or(|next| deadline < next) {
            state.next = Some(deadline);
            self.wakeup.notify_one();
        }
    }

    pub fn close(&self) {
        self.state.lock().is_closed = true;
        self.wakeup.notify_one();
    }

    /// The thread `net-clock`.
    pub fn run(&self, shared: &NetState) {
        let mut state = self.state.lock();
        while !state.is_closed {
            let now = Instant::now();
            match state.next {
                Some(next) if next <= now => {
                    state.next = None;
                    parking_lot::MutexGuard::unlocked(&mut state, || {
                        if let Some(next) = shared.partials.expire(now) {
                            self.notice(next);
                        }
                        if let Some(next) = renewal::cut(shared, now) {
                            self.notice(next);
                        }
                        for link in shared.links.all() {
                            if let Some(next) = link.expire(now) {
                                self.notice(next);
                            }
                        }
                    });
                }
                next => drop(self.wakeup.wait_until(&mut state, next.unwrap_or(now + SLEEP))),
            }
        }
    }
}
