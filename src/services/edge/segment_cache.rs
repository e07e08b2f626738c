//! The newest segments of the log, encoded once for all followers.
//!
//! On a member, the thread `edges` cuts them from the applied log while anybody follows. An edge
//! replica passes on those that it has applied.

use super::Source;
use super::encoded::Encoded;
use crate::changes::Wake;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_base::sys::{budget, oneshot};
use ferrolite_replica::node::NodeHandle;
use ferrolite_replica::node::history::epoch::LogPoint;
use parking_lot::Mutex;
use raft::Index;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The pause between two segments grows with the followers, because each costs a write to a socket.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_PER_FOLLOWER: Duration = Duration::from_micros(600);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Segments are kept for so long after the last follower has gone.
const LINGER: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(super) fn kept_bytes_max() -> usize {
    (budget::get().total_bytes / 32).min(32 << 20)
}

pub(super) enum Found {
    Segment(Arc<Encoded>),
    /// The follower is woken when there is more.
    Nothing,
    /// The follower is behind all segments.
    Earlier,
    /// The follower has another entry at the last index.
    Differs,
}

#[derive(Default)]
pub(super) struct SegmentCache(Mutex<State>);

#[derive(Default)]
struct State {
    /// Each continues the one before, and may overlap it.
    segments: VecDeque<Arc<Encoded>>,
    bytes: usize,
    /// The last entry, also if no segment is kept.
    end: Option<LogPoint>,
    waiting: HashMap<u64, Wake>,
    /// When a follower has last asked.
    asked: Option<Instant>,
    is_cutting: bool,
}

impl State {
    fn is_wanted(&self) -> bool {
        self.asked.is_some_and(|asked| asked.elapsed() < LINGER)
    }
}

impl SegmentCache {
    pub fn after(&self, at: LogPoint, follower: u64, wake: &dyn Fn() -> Wake) -> Found {
        let mut state = self.0.lock();
        let index = at.id.index;
        state.asked = Some(Instant::now());
        let next = state.segments.partition_point(|segment| segment.last.id.index <= index);
        match (state.segments.get(next), state.end) {
            (Some(segment), _) if segment.is_recalled() => Found::Earlier,
            (Some(segment), _) if segment.before <= index => Found::Segment(Arc::clone(segment)),
            (_, Some(end)) if index < end.id.index => Found::Earlier,
            (_, Some(end)) if index == end.id.index && end.contradicts(at) => Found::Differs,
            _ => {
                state.waiting.insert(follower, wake());
                Found::Nothing
            }
        }
    }

    pub fn end(&self) -> Option<LogPoint> {
        self.0.lock().end
    }

    pub fn forget(&self, follower: u64) {
        let wake = self.0.lock().waiting.remove(&follower);
        drop(wake);
    }

    pub fn push(&self, segment: Arc<Encoded>) {
        self.change(|state| {
            state.end = Some(segment.last);
            state.bytes += segment.len;
            state.segments.push_back(segment);
            let (bytes_max, count_min) =
                if state.is_wanted() { (kept_bytes_max(), 1) } else { (0, 0) };
            while state.bytes > bytes_max && state.segments.len() > count_min {
                state.bytes -= state.segments.pop_front().map_or(0, |it| it.len);
            }
            debug_assert!(
                !state.segments.is_empty() || state.bytes == 0,
                "only kept segments count"
            );
        });
    }

    /// The next segment follows this entry, and none leads there.
    pub fn begin_at(&self, end: Option<LogPoint>) {
        self.change(|state| {
            state.segments = VecDeque::new();
            state.bytes = 0;
            state.end = end;
        });
    }

    pub fn wake_followers(&self) {
        self.change(|_| {});
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.0.lock();
        change(&mut state);
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        waiting.into_values().for_each(|wake| wake());
    }
}

/// The entry that this member has at an index, if it still knows.
pub(super) fn point_at(node: &NodeHandle, index: Index) -> Option<LogPoint> {
    let (done, point) = oneshot::channel();
    node.point_at(index, done);
    point.recv().ok().flatten()
}

impl Source {
    /// Somebody will ask for segments. On a member it starts the thread `edges`, unless that runs.
    pub(super) fn keep_segments(self: &Arc<Self>, node: &NodeHandle) {
        node.shared().is_followed.store(true, Ordering::Relaxed);
        let mut state = self.segment_cache.0.lock();
        state.asked = Some(Instant::now());
        if self.has_log && !state.is_cutting {
            let source = Arc::clone(self);
            let node = node.clone();
            let thread = Thread::new("edges", OnPanic::Alarm).stack_size(512 * 1024);
            // If there is no thread now, the next request tries again.
            state.is_cutting = thread.spawn(move || source.cut_segments(&node)).is_ok();
        }
    }

    fn cut_segments(&self, node: &NodeHandle) {
        loop {
            let mut state = self.segment_cache.0.lock();
            if node.shared().is_stopping() || !state.is_wanted() {
                return drop(std::mem::take(&mut *state));
            }
            let end = state.end;
            let upto = node.applied();
            drop(state);
            match end {
                None => {
                    self.segment_cache.begin_at(point_at(node, upto));
                    sleep(PAUSE_MIN);
                }
                Some(end) if end.id.index >= upto => await_entry(node, upto.next()),
                Some(end) => {
                    self.cut_upto(node, end, upto);
                    let followers = u32::try_from(self.fleet.connected()).unwrap_or(u32::MAX);
                    let pause =
                        PAUSE_PER_FOLLOWER.saturating_mul(followers).clamp(PAUSE_MIN, PAUSE_MAX);
                    // Those that return get fewer and larger segments.
                    sleep(if followers == 0 { POLL_INTERVAL } else { pause });
                }
            }
        }
    }

    fn cut_upto(&self, node: &NodeHandle, mut end: LogPoint, upto: Index) {
        while end.id.index < upto && !node.is_quarantined() {
            let Some(segment) = Encoded::cut(node, end, upto) else {
                return self.segment_cache.begin_at(None);
            };
            debug_assert_eq!(segment.before, end.id.index, "each segment continues the one before");
            end = segment.last;
            self.segment_cache.push(segment);
        }
    }
}

fn await_entry(node: &NodeHandle, index: Index) {
    let applied = &node.shared().applier.applied;
    let (done, reached) = oneshot::channel();
    if let Some(key) = applied.when(index, Box::new(move || done(()))) {
        let _ = reached.recv_timeout(POLL_INTERVAL);
        applied.forget(key);
    }
}
