//! The timer thread: runs small jobs at their time, such as retries and timeouts. It waits only for
//! the clock, so a job must return at once. Jobs are added through a [`TimerHandle`]. `pending`
//! builds on it: a callback that ends with a response or a timeout, whichever comes first.
//!
//! Adding a job never blocks, because the raft thread does it too: the lock on the jobs is held
//! only for moments.

pub(super) mod pending;

use ferrolite_base::sys::clock;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use parking_lot::{Condvar, Mutex};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const SLEEP_MAX: Duration = Duration::from_secs(60);

type Job = Box<dyn FnOnce() + Send>;

/// Names a job that waits. The order is by time, then by arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimerKey {
    when: Instant,
    number: u64,
}

#[derive(Default)]
struct State {
    jobs: BTreeMap<TimerKey, Job>,
    number_last: u64,
    /// When the thread wakes up by itself. `None`: it is awake.
    wakes_at: Option<Instant>,
    is_closed: bool,
}

impl State {
    fn due_at(&self) -> Option<Instant> {
        self.jobs.first_key_value().map(|(first, _)| first.when)
    }

    fn take_due(&mut self, now: Instant) -> Option<Job> {
        self.jobs.first_entry().filter(|first| first.key().when <= now).map(|first| first.remove())
    }
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    wakeup: Condvar,
}

/// Adds and cancels jobs. Clones use the same thread.
#[derive(Clone)]
pub struct TimerHandle {
    shared: Arc<Shared>,
}

/// The running thread.
pub struct Timer {
    handle: TimerHandle,
    join: JoinHandle<()>,
}

impl Timer {
    pub fn start() -> io::Result<Timer> {
        let handle = TimerHandle { shared: Arc::default() };
        let shared = Arc::clone(&handle.shared);
        let join = Thread::new("timer", OnPanic::Abort)
            .stack_size(256 * 1024)
            .spawn(move || run(&shared))?;
        Ok(Timer { handle, join })
    }

    pub fn handle(&self) -> TimerHandle {
        self.handle.clone()
    }

    /// Drops the jobs that are left, and ends the thread. Call it when nobody waits for a job any
    /// more.
    pub fn stop(self) {
        self.handle.shared.state.lock().is_closed = true;
        self.handle.shared.wakeup.notify_one();
        let _ = self.join.join();
    }
}

impl TimerHandle {
    /// Runs `job` at `when`, on the timer thread. If the thread has ended, the job never runs.
    pub fn at(&self, when: Instant, job: impl FnOnce() + Send + 'static) -> TimerKey {
        let mut state = self.shared.state.lock();
        state.number_last += 1;
        let key = TimerKey { when, number: state.number_last };
        if state.is_closed {
            // What the job owns must be dropped without the lock.
            drop(state);
            drop(job);
            return key;
        }
        state.jobs.insert(key, Box::new(job));
        let must_wake = state.wakes_at.is_some_and(|wakes_at| when < wakes_at);
        drop(state);
        if must_wake {
            self.shared.wakeup.notify_one();
        }
        key
    }

    /// Runs `job` after `wait`, as [`TimerHandle::at`] does.
    pub fn after(&self, wait: Duration, job: impl FnOnce() + Send + 'static) -> TimerKey {
        self.at(clock::now() + wait, job)
    }

    /// Cancels a job, unless it runs already or has run.
    pub fn cancel(&self, key: TimerKey) {
        let job = self.shared.state.lock().jobs.remove(&key);
        // What the job owns must be dropped without the lock.
        drop(job);
    }
}

/// A timer without a thread, whose jobs the simulator runs.
#[cfg(test)]
impl TimerHandle {
    pub(crate) fn manual() -> TimerHandle {
        TimerHandle { shared: Arc::default() }
    }

    pub(crate) fn due_at(&self) -> Option<Instant> {
        self.shared.state.lock().due_at()
    }

    pub(crate) fn take_due(&self, now: Instant) -> Option<Job> {
        self.shared.state.lock().take_due(now)
    }

    /// Drops all jobs, also later ones.
    pub(crate) fn close(&self) {
        let closed = State { is_closed: true, ..State::default() };
        let before = std::mem::replace(&mut *self.shared.state.lock(), closed);
        drop(before);
    }
}

fn run(shared: &Shared) {
    let mut state = shared.state.lock();
    loop {
        let now = Instant::now();
        if let Some(job) = state.take_due(now) {
            drop(state);
            job();
            state = shared.state.lock();
            continue;
        }
        if state.is_closed {
            break;
        }
        let wakes_at = state.due_at().map_or(now + SLEEP_MAX, |at| at.min(now + SLEEP_MAX));
        state.wakes_at = Some(wakes_at);
        shared.wakeup.wait_until(&mut state, wakes_at);
        state.wakes_at = None;
    }
    let left = std::mem::take(&mut state.jobs);
    drop(state);
    drop(left);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crossbeam_channel::bounded;

    #[test]
    fn jobs_run_in_the_order_of_their_times_and_none_after_the_stop() {
        let timer = Timer::start().expect("a thread can be started");
        let (tx, rx) = bounded(10);
        let job = |n: u32| {
            let tx = tx.clone();
            move || tx.send(n).expect("the test listens")
        };
        // The thread is held until all jobs are there.
        let ((release, held), now) = (bounded::<()>(0), Instant::now());
        timer.handle().at(now, move || held.recv().unwrap_or_default());
        timer.handle().at(now + Duration::from_millis(30), job(2));
        timer.handle().at(now + Duration::from_millis(5), job(1));
        timer.handle().after(Duration::from_secs(3600), job(3));
        drop(release);
        assert_eq!(rx.recv(), Ok(1));
        assert_eq!(rx.recv(), Ok(2));
        let handle = timer.handle();
        timer.stop();
        handle.after(Duration::ZERO, job(4));
        drop(tx);
        assert!(rx.recv().is_err(), "the jobs are gone, and with them their ends of the channel");
    }

    #[test]
    fn a_cancelled_job_is_dropped_at_once_and_never_runs() {
        let timer = Timer::start().expect("a thread can be started");
        let (tx, rx) = bounded::<()>(1);
        let key = timer
            .handle()
            .after(Duration::from_secs(3600), move || tx.send(()).expect("never run"));
        timer.handle().cancel(key);
        assert!(rx.recv().is_err(), "what the job owned is gone");
        timer.handle().cancel(key);
        timer.stop();
    }

    #[test]
    fn giving_a_job_never_blocks_however_busy_the_thread_is() {
        let timer = Timer::start().expect("a thread can be started");
        let (release_tx, release_rx) = bounded::<()>(0);
        timer.handle().after(Duration::ZERO, move || assert!(release_rx.recv().is_err()));
        let (count_tx, count_rx) = crossbeam_channel::unbounded();
        for n in 0..20_000 {
            let count_tx = count_tx.clone();
            timer
                .handle()
                .after(Duration::ZERO, move || count_tx.send(n).expect("the test listens"));
        }
        drop((release_tx, count_tx));
        assert_eq!(count_rx.iter().count(), 20_000);
        timer.stop();
    }
}
