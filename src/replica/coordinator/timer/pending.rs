//! A continuation that waits for a response and for the timer. Whichever comes first ends it, and
//! no job is left behind. Any thread.

use super::{TimerHandle, TimerKey};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

type Waiter<T> = Box<dyn FnOnce(T) + Send>;

pub(in crate::coordinator) struct Pending<T> {
    timer: TimerHandle,
    /// The continuation and its job. `None` once it has run.
    waiting: Mutex<Option<(Waiter<T>, Option<TimerKey>)>>,
}

impl<T: 'static> Pending<T> {
    pub fn new(timer: &TimerHandle, done: Waiter<T>) -> Arc<Self> {
        Arc::new(Pending { timer: timer.clone(), waiting: Mutex::new(Some((done, None))) })
    }

    /// Runs `job` after `wait`, unless the continuation has run by then.
    pub fn after(self: &Arc<Self>, wait: Duration, job: impl FnOnce(Arc<Self>) + Send + 'static) {
        if let Some((_, key)) = &mut *self.waiting.lock() {
            let pending = Arc::clone(self);
            *key = Some(self.timer.after(wait, move || job(pending)));
        }
    }

    /// Calls the continuation, unless somebody else was first.
    pub fn finish(&self, result: T) {
        let Some((done, key)) = self.waiting.lock().take() else { return };
        if let Some(key) = key {
            self.timer.cancel(key);
        }
        done(result);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::sys::oneshot;

    #[test]
    fn the_first_result_counts_and_leaves_no_job() {
        let (timer, wait) = (TimerHandle::manual(), Duration::from_secs(1));
        for (is_late, expected) in [(false, "answer"), (true, "timeout")] {
            let (done, result) = oneshot::channel();
            let pending = Pending::new(&timer, done);
            pending.after(wait, |pending| pending.finish("timeout"));
            if is_late {
                timer.take_due(timer.due_at().unwrap()).unwrap()();
            }
            pending.finish("answer");
            pending.after(wait, drop);
            assert_eq!((result.try_recv(), timer.due_at()), (Ok(expected), None));
        }
    }
}
