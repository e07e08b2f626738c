//! Runs work on a worker that belongs to no connection, such as a request that another node has
//! forwarded.

use super::config::WORKER_STACK_BYTES;
use super::shared::{EngineShared, WorkerJob};
use ferrolite_base::sys::held;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use std::sync::{Arc, Weak};

pub(crate) type Work = Box<dyn FnOnce() + Send>;

/// Any thread may use it. It never blocks.
#[derive(Clone, Default)]
pub struct Executor {
    /// `None`: an engine without a queue of jobs. Each piece of work gets a thread.
    shared: Option<Weak<EngineShared>>,
}

impl Executor {
    pub(super) fn of(shared: &Arc<EngineShared>) -> Executor {
        Executor { shared: Some(Arc::downgrade(shared)) }
    }

    pub fn has_stopped(&self) -> bool {
        self.shared.as_ref().is_some_and(|it| it.upgrade().is_none_or(|shared| shared.is_ending()))
    }

    /// Ends the requests whose `Authorization` is invalid, and if `with_uploads`, the uploads that
    /// are now refused. Unlike the other methods, it may block.
    pub fn check_authorizations(&self, with_uploads: bool) {
        if let Some(shared) = self.shared.as_ref().and_then(Weak::upgrade) {
            shared.check_authorizations();
            if with_uploads {
                shared.check_uploads();
            }
        }
    }

    /// If the engine has stopped, `work` is dropped.
    pub fn run(&self, work: Work) {
        let work = Box::new(move || {
            let _work = held::Work::begin_unnamed();
            work();
        });
        match self.shared.as_ref().map(Weak::upgrade) {
            Some(Some(shared)) => shared.post(WorkerJob::Run(work)),
            Some(None) => {}
            None => {
                let thread =
                    Thread::new("http-work", OnPanic::FailRequest).stack_size(WORKER_STACK_BYTES);
                if let Err(error) = thread.spawn(work) {
                    log::warn!("a request was dropped, because no thread can be started: {error}");
                }
            }
        }
    }
}
