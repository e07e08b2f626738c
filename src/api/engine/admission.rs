//! Limits the memory of the requests that handlers work on. A request that does not fit stays in
//! its buffer or scratch file. It takes no worker meanwhile: those in progress need one to end.

use super::body::BodySink;
use super::head::Head;
use super::shared::{EngineShared, WorkerJob};
use super::slots::{ConnToken, RESUME};
use ferrolite_base::sys::admission::LARGE_BODY_BYTES;
use ferrolite_base::sys::budget::{self, Lasting};
use ferrolite_base::sys::byte_budget::{ByteBudget, Charge};
use ferrolite_base::sys::patience::Patience;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Smaller bodies are a part of `REQUEST_BYTES`. Handlers decide about larger ones, which they may
/// read from their files.
pub(super) const COUNTED_BYTES: RangeInclusive<u64> = 512..=LARGE_BODY_BYTES;
/// Smaller bodies need no lock while there is plenty of memory.
const SMALL_BODY_BYTES: u64 = 16 * 1024;
/// What a request takes besides its head, with a tiny body and a tiny result.
const REQUEST_BYTES: usize = 4 * 1024;
/// A head up to this size is never refused.
const USUAL_HEAD_BYTES: usize = 2 * 1024;

pub(super) struct Admission {
    memory: Arc<ByteBudget>,
    /// What long heads take beyond the usual size.
    heads: Arc<ByteBudget>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    in_progress: usize,
    waiting: VecDeque<ConnToken>,
    /// How many requests have ended.
    served: u64,
}

/// The memory of a request without its body, from its head to the end of its response.
pub(super) struct HeadMemory {
    _usual: Lasting,
    _excess: Option<Charge>,
}

/// A request in progress. Drop it when the response is made.
pub(super) struct Admitted {
    /// `None`: it has passed the queue by.
    shared: Option<Arc<EngineShared>>,
    charge: Option<Charge>,
    pub patience: Patience,
}

/// A request in the queue. Dropping it leaves the queue.
pub(super) struct Queued {
    shared: Arc<EngineShared>,
    token: ConnToken,
    patience: Patience,
    /// When `patience` was last told, and `State::served` at that time.
    seen: (Instant, u64),
}

impl Admission {
    pub fn new() -> Admission {
        Admission {
            memory: ByteBudget::common(budget::get().common_bytes / 2),
            heads: ByteBudget::common(budget::get().common_bytes / 2),
            state: Mutex::default(),
        }
    }

    /// `None`: there is no memory for a head of this size, which could wait nowhere else.
    pub fn admit_head(&self, head: &Head) -> Option<HeadMemory> {
        let lines = head.headers.0.iter().map(|it| size_of_val(it) + it.0.len() + it.1.len());
        let bytes = head.path.len() + head.query.len() + lines.sum::<usize>();
        let usual = bytes.min(USUAL_HEAD_BYTES);
        let mut excess = None;
        // The query is in memory once more, as parameters.
        let more = 2 * (bytes - usual) as u64;
        if more > 0 && !excess.insert(Charge::none(&self.heads)).set(more) {
            return None;
        }
        Some(HeadMemory { _usual: Lasting::of(REQUEST_BYTES + usual), _excess: excess })
    }

    /// `None`: the request must use [`admit`].
    pub fn admit_small(&self, body: &BodySink) -> Option<Admitted> {
        if body.bytes() >= SMALL_BODY_BYTES || self.memory.is_half_full() {
            return None;
        }
        let mut charge = Charge::none(&self.memory);
        let fits = charge.set(self.bytes_of(body));
        fits.then(|| Admitted { shared: None, charge: Some(charge), patience: Patience::NEW })
    }

    /// A body is in memory as statements and as a log entry.
    fn bytes_of(&self, body: &BodySink) -> u64 {
        let bytes = 2 * body.bytes() + body.commas() * budget::ITEM_BYTES as u64;
        bytes.min(self.memory.max() / 2)
    }
}

/// `None`: the request is `queued`, and gets the signal `RESUME` when it can try again. An urgent
/// one never waits.
pub(super) fn admit(
    shared: &Arc<EngineShared>,
    token: ConnToken,
    body: &BodySink,
    is_urgent: bool,
    queued: &mut Option<Queued>,
) -> Option<Admitted> {
    let bytes = shared.admission.bytes_of(body);
    let mut state = shared.admission.state.lock();
    let mut charge = Charge::none(&shared.admission.memory);
    let is_next = is_urgent || state.waiting.front().is_none_or(|first| *first == token);
    if is_next && (charge.set(bytes) || is_urgent || state.in_progress == 0) {
        state.in_progress += 1;
        drop(state);
        let patience = queued.take().map_or(Patience::NEW, |mut queued| {
            queued.wait();
            queued.patience
        });
        return Some(Admitted { shared: Some(Arc::clone(shared)), charge: Some(charge), patience });
    }
    if queued.is_none() {
        state.waiting.push_back(token);
        let seen = (Instant::now(), state.served);
        *queued = Some(Queued { shared: Arc::clone(shared), token, patience: Patience::NEW, seen });
    }
    None
}

impl State {
    fn wake_first(&self, shared: &EngineShared) {
        if let Some(token) = self.waiting.front() {
            shared.post(WorkerJob::Signal(*token, RESUME));
        }
    }
}

impl Queued {
    /// How much longer the request waits before it asks again. `None`: it must be refused.
    pub fn wait(&mut self) -> Option<Duration> {
        let state = self.shared.admission.state.lock();
        let ahead = state.waiting.iter().take_while(|token| **token != self.token).count();
        let (since, served) = std::mem::replace(&mut self.seen, (Instant::now(), state.served));
        self.patience.wait(since.elapsed(), state.served - served, ahead)
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        let mut state = self.shared.admission.state.lock();
        state.waiting.retain(|token| *token != self.token);
        state.wake_first(&self.shared);
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.charge = None;
        let Some(shared) = &self.shared else { return };
        let mut state = shared.admission.state.lock();
        state.in_progress -= 1;
        state.served += 1;
        state.wake_first(shared);
    }
}

#[cfg(test)]
mod tests {
    use super::super::EngineConfig;
    use super::super::tests::Nothing;
    use super::*;

    #[test]
    fn a_request_is_refused_after_four_seconds_only_if_its_queue_stands_still() {
        let mut shared = EngineShared::new(EngineConfig::default(), Arc::new(Nothing)).unwrap();
        shared.admission.memory = ByteBudget::new(4);
        let shared = Arc::new(shared);
        let mut body = BodySink::new(&ByteBudget::new(1), &shared.scratch);
        assert!(body.push(b"x", &shared.scratch).is_ok());
        let ask = |id, queued: &mut _| admit(&shared, ConnToken(id), &body, false, queued);
        let (small, first) = (shared.admission.admit_small(&body), ask(1, &mut None));
        assert!(small.is_some() && shared.admission.admit_small(&body).is_none());
        let (mut still, mut moving) = (None, None);
        assert!(ask(2, &mut still).is_none() && ask(3, &mut moving).is_none());
        let stays = |queued: Option<Queued>| {
            let mut queued = queued.expect("it waits");
            queued.seen.0 -= Duration::from_secs(4);
            queued.wait().is_some()
        };
        assert!(!stays(still));
        drop(first);
        assert!(stays(moving));
    }

    #[test]
    fn the_queue_has_each_waiting_request_once_and_an_urgent_one_passes_it() {
        let mut shared = EngineShared::new(EngineConfig::default(), Arc::new(Nothing)).unwrap();
        shared.admission.memory = ByteBudget::new(4);
        let shared = Arc::new(shared);
        let mut body = BodySink::new(&ByteBudget::new(1), &shared.scratch);
        assert!(body.push(b"x", &shared.scratch).is_ok());
        let ask = |id, queued: &mut _| admit(&shared, ConnToken(id), &body, false, queued);
        let waiting = || shared.admission.state.lock().waiting.len();
        let (first, second) = (ask(1, &mut None), ask(2, &mut None));
        assert!(first.is_some() && second.is_some());
        let (mut closed, mut last) = (None, None);
        for _ in 0..3 {
            assert!(ask(3, &mut closed).is_none() && ask(4, &mut last).is_none());
        }
        assert_eq!(waiting(), 2);
        assert!(admit(&shared, ConnToken(5), &body, true, &mut None).is_some());
        drop(first);
        while shared.take_job().is_some() {}
        drop(closed);
        assert!(matches!(shared.take_job(), Some(WorkerJob::Signal(ConnToken(4), RESUME))));
        assert!(ask(4, &mut last).is_some());
        assert_eq!(waiting(), 0);
    }
}
