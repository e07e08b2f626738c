//! Questions to servers outside of the cluster, on a thread of their own. A dead name server may
//! block that thread for minutes; whoever has asked waits only until its time limit, or until the
//! process stops.

use crossbeam_channel::{Sender, bounded, select};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use std::io;
use std::time::Duration;

type Job = Box<dyn FnOnce() + Send>;

/// The thread. It ends when this value is dropped and its last question is answered.
pub struct LookupThread {
    jobs: Sender<Job>,
}

impl LookupThread {
    /// # Errors
    /// The thread cannot be started.
    pub fn start() -> io::Result<LookupThread> {
        // Without a buffer, a question is either being answered or never asked.
        let (jobs, taken) = bounded::<Job>(0);
        Thread::new("disco", OnPanic::Alarm).spawn(move || {
            for job in taken {
                job();
            }
        })?;
        Ok(LookupThread { jobs })
    }

    /// Waits for the result of `work`. Returns `None` if it does not come within `limit`, also
    /// because an earlier question still blocks the thread, or if it is cancelled.
    pub fn run<T: Send + 'static>(
        &self,
        cancel: &Cancel,
        limit: Duration,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (response_tx, response_rx) = bounded(1);
        let job: Job = Box::new(move || {
            // If the response is late, the receiver is gone.
            let _ = response_tx.send(work());
        });
        let until = crossbeam_channel::after(limit);
        select! {
            send(self.jobs, job) -> sent => sent.ok()?,
            recv(cancel.closed()) -> _ => return None,
            recv(until) -> _ => return None,
        }
        select! {
            recv(response_rx) -> response => response.ok(),
            recv(cancel.closed()) -> _ => None,
            recv(until) -> _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    #[test]
    fn nobody_waits_for_a_question_that_hangs() {
        let (lookup_thread, cancel) = (LookupThread::start().expect("a thread"), Cancel::default());
        let long = Duration::from_secs(3600);
        assert_eq!(lookup_thread.run(&cancel, long, || 1), Some(1));
        let (release, held) = bounded::<()>(0);
        let deadline = Instant::now() + Duration::from_secs(60);
        let short = Duration::from_millis(20);
        // Until the thread is back from the first question, it takes no other.
        let (begun_tx, begun) = bounded(1);
        loop {
            let (begun_tx, held) = (begun_tx.clone(), held.clone());
            let hangs = move || begun_tx.send(()).is_ok() && held.recv().is_err();
            assert_eq!(lookup_thread.run(&cancel, short, hangs), None);
            if begun.try_recv().is_ok() {
                break;
            }
            assert!(Instant::now() < deadline, "the question is never taken");
        }
        assert_eq!(lookup_thread.run(&cancel, short, || 2), None, "the thread is busy");
        drop(release);
        assert_eq!(lookup_thread.run(&cancel, long, || 3), Some(3));
        cancel.cancel();
        assert_eq!(lookup_thread.run(&cancel, long, std::thread::park), None);
    }
}
