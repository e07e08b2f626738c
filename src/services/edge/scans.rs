//! The queue of followers that wait for a pass over the whole database. Any thread.
//!
//! One pass runs at a time, and no thread waits for it. A follower that is refused instead connects
//! anew, and the TLS handshakes of a returning fleet cost more than its snapshots.

use ferrolite_base::sys::{budget, clock};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Proxies end a connection after a minute of silence.
const WAIT_MAX: Duration = Duration::from_secs(45);
/// What a waiting request takes besides its body.
const REQUEST_BYTES: u64 = 1024;

/// Gets `None` if the follower must ask again. It must not block, nor drop the permit at once.
pub(crate) type Start = Box<dyn FnOnce(Option<ScanPermit>) + Send>;

pub struct Scans {
    state: Mutex<State>,
    /// The memory limit of the waiting requests. Clients' requests need the same memory.
    bytes_max: u64,
}

#[derive(Default)]
struct State {
    is_running: bool,
    waiting: VecDeque<Waiting>,
    bytes: u64,
}

struct Waiting {
    start: Start,
    bytes: u64,
    since: Instant,
}

/// The right to run a pass. Dropping it starts the next one.
pub struct ScanPermit(Arc<Scans>);

impl Scans {
    pub(super) fn new() -> Arc<Scans> {
        Scans::with_limit(budget::get().common_bytes as u64 / 16)
    }

    fn with_limit(bytes_max: u64) -> Arc<Scans> {
        Arc::new(Scans { state: Mutex::default(), bytes_max })
    }

    pub fn enter(self: &Arc<Self>, body_bytes: u64, start: Start) {
        let mut state = self.state.lock();
        let bytes = body_bytes.saturating_add(REQUEST_BYTES);
        let is_first = !std::mem::replace(&mut state.is_running, true);
        debug_assert!(
            !is_first || state.waiting.is_empty(),
            "followers wait only while a pass runs"
        );
        if !is_first && state.bytes.saturating_add(bytes) <= self.bytes_max {
            state.bytes += bytes;
            return state.waiting.push_back(Waiting { start, bytes, since: clock::now() });
        }
        drop(state);
        start(is_first.then(|| ScanPermit(Arc::clone(self))));
    }

    fn next(&self) -> Option<Waiting> {
        let mut state = self.state.lock();
        debug_assert!(state.is_running, "only the one running pass starts the next");
        let next = state.waiting.pop_front();
        state.is_running = next.is_some();
        state.bytes -= next.as_ref().map_or(0, |next| next.bytes);
        debug_assert!(!state.waiting.is_empty() || state.bytes == 0, "only waiting requests count");
        next
    }
}

impl Drop for ScanPermit {
    fn drop(&mut self) {
        while let Some(Waiting { start, since, .. }) = self.0.next() {
            if clock::now() <= since + WAIT_MAX {
                return start(Some(ScanPermit(Arc::clone(&self.0))));
            }
            start(None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::sys::clock::simulated::{self, Time};

    #[test]
    fn followers_are_served_in_order_unless_too_many_wait_or_they_wait_too_long() {
        let (scans, began) = (Scans::with_limit(2 * REQUEST_BYTES), Instant::now());
        let at = |passed| {
            simulated::set(Some(Time { now: began + passed, wall_us: 0, step: Duration::ZERO }));
        };
        let (started, starts) = crossbeam_channel::bounded(8);
        let enter = |name: char, bytes| {
            let started = started.clone();
            scans.enter(bytes, Box::new(move |it| drop(started.send((name, it)))));
        };
        // Dropping the permit ends the pass.
        let next = || starts.try_recv().ok().map(|(name, permit)| (name, permit.is_some()));
        at(Duration::ZERO);
        enter('a', u64::MAX);
        let first = starts.try_recv().unwrap();
        assert!(first.1.is_some(), "a request of any size may run alone");
        "bcd".chars().for_each(|name| enter(name, 0));
        assert_eq!([next(), next()], [Some(('d', false)), None]);
        drop(first);
        assert_eq!(next(), Some(('b', true)));
        enter('e', 0);
        at(WAIT_MAX);
        enter('f', 0);
        at(WAIT_MAX * 2);
        let expected = [Some(('c', true)), Some(('e', false)), Some(('f', true)), None];
        assert_eq!([next(), next(), next(), next()], expected);
        enter('g', 0);
        assert_eq!(next(), Some(('g', true)));
        simulated::set(None);
    }
}
