//! Limits the memory of the requests that handlers work on. A request that does not fit stays in
//! its buffer or scratch file. It takes no worker meanwhile: those in progress need one to end.

use super::body::BodySink;
use super::budget::{ByteBudget, Charge};
use super::shared::{EngineShared, WorkerJob};
use super::slots::{ConnToken, RESUME};
use crate::sys::admission::LARGE_BODY_BYTES;
use crate::sys::budget;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The number of connections bounds smaller bodies. Handlers decide about larger ones, which they
/// may read from their files.
pub(super) const COUNTED_BYTES: RangeInclusive<u64> = 16 * 1024..=LARGE_BODY_BYTES;

pub(super) struct Intake {
    memory: Arc<ByteBudget>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    in_progress: usize,
    waiting: VecDeque<ConnToken>,
}

/// A request in progress. Drop it when the response is made.
pub(super) struct Admitted {
    shared: Arc<EngineShared>,
    charge: Option<Charge>,
}

impl Intake {
    pub fn new() -> Intake {
        Intake {
            memory: ByteBudget::common(budget::get().common_bytes / 2),
            state: Mutex::default(),
        }
    }
}

/// `None`: the connection gets the signal `RESUME` when it can try again.
pub(super) fn admit(
    shared: &Arc<EngineShared>,
    token: ConnToken,
    body: &BodySink,
    has_waited: bool,
) -> Option<Admitted> {
    // It is in memory as statements and as a log entry.
    let bytes = 2 * body.bytes() + body.commas() * budget::ITEM_BYTES as u64;
    let bytes = bytes.min(shared.intake.memory.max() / 2);
    let mut state = shared.intake.state.lock();
    let mut charge = Charge::none(&shared.intake.memory);
    let is_next = has_waited || state.waiting.is_empty();
    if is_next && charge.set(bytes) || state.in_progress == 0 {
        state.in_progress += 1;
        state.wake(1, shared);
        return Some(Admitted { shared: Arc::clone(shared), charge: Some(charge) });
    }
    if has_waited {
        state.waiting.push_front(token);
    } else {
        state.waiting.push_back(token);
    }
    None
}

impl State {
    fn wake(&mut self, most: usize, shared: &EngineShared) {
        for token in self.waiting.drain(..most.min(self.waiting.len())) {
            shared.post(WorkerJob::Signal(token, RESUME));
        }
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.charge = None;
        let mut state = self.shared.intake.state.lock();
        state.in_progress -= 1;
        // The one that is woken may be closed by now, so the last request wakes all.
        let most = if state.in_progress == 0 { usize::MAX } else { 1 };
        state.wake(most, &self.shared);
    }
}
