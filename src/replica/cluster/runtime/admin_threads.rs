//! Threads for requests that must wait, for a host name to be resolved or an entry to be committed.
//! Each thread handles one request, and their number is limited. So neither the network threads nor
//! the HTTP workers wait.

use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_transport::net::call::{CallAnswer, not_ready};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// How many requests may run at once. There are more only if other nodes do not wait for their
/// responses.
const REQUESTS_MAX: usize = 32;
const STACK_BYTES: usize = 512 * 1024;

/// Takes the response to a request. Called exactly once.
pub type OnResponse = Box<dyn FnOnce(CallAnswer) + Send>;

/// Runs requests, each on its own thread.
#[derive(Default)]
pub struct AdminThreads {
    running_count: Arc<AtomicUsize>,
}

/// One running request. It no longer counts when this is dropped, also after a panic.
struct RunningRequest(Arc<AtomicUsize>);

impl Drop for RunningRequest {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

impl AdminThreads {
    /// Runs `work` on a thread and passes its response on. Responds with "not ready" if too many
    /// requests are running.
    pub fn run(&self, on_response: OnResponse, work: impl FnOnce() -> CallAnswer + Send + 'static) {
        let before = self.running_count.fetch_add(1, Ordering::AcqRel);
        let running = RunningRequest(Arc::clone(&self.running_count));
        if before >= REQUESTS_MAX {
            return on_response(not_ready("too many concurrent membership requests"));
        }
        // Shared with the thread, so that there is still a response if the thread cannot be
        // started.
        let on_response = Arc::new(Mutex::new(Some(on_response)));
        let at_thread = Arc::clone(&on_response);
        let body = move || {
            let _running = running;
            let response = work();
            let on_response = at_thread.lock().take().expect("only this thread answers");
            on_response(response);
        };
        let spawned =
            Thread::new("cluster-admin", OnPanic::FailRequest).stack_size(STACK_BYTES).spawn(body);
        if let Err(error) = spawned
            && let Some(on_response) = on_response.lock().take()
        {
            on_response(not_ready(&format!("no thread can be started: {error}")));
        }
    }
}
