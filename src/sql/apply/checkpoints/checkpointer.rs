//! Runs one checkpoint on a thread and a connection of its own, while the applier goes on.
//! `checkpoints` decides when.

use crate::fatal::Fatal;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_sqlite::wal::checkpoint_throttle::Throttle;
use ferrolite_sqlite::{Access, Connection, SqliteError, code};
use std::cell::RefCell;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;

/// At most one checkpoint runs. Dropping the value waits for it.
#[derive(Default)]
pub struct Checkpointer {
    thread: RefCell<Option<JoinHandle<Result<(), SqliteError>>>>,
    /// Limits the write rate of the latest checkpoint.
    pub(crate) throttle: Arc<Throttle>,
}

impl Checkpointer {
    /// Starts a checkpoint. The previous one must be finished. False: no thread could be spawned.
    pub fn start(&mut self, path: &Path) -> bool {
        let path = path.to_owned();
        let is_paced = ferrolite_sqlite::is_paced();
        self.throttle = Arc::default();
        let throttle = Arc::clone(&self.throttle);
        let work = move || {
            ferrolite_sqlite::pace(is_paced);
            // Without a connection nothing is moved, and the applier's own checkpoint does it.
            let Ok(connection) = connect(&path) else { return Ok(()) };
            connection.throttle_checkpoints(throttle);
            connection.checkpoint_passive()?;
            // Otherwise the applier's checkpoint of the last pages would wait for all of them.
            connection.sync_database()
        };
        let thread = Thread::new("checkpoint", OnPanic::Abort).spawn(work).ok();
        let is_started = thread.is_some();
        let previous = self.thread.replace(thread);
        assert!(previous.is_none(), "no failure may go unnoticed");
        is_started
    }

    pub fn is_running(&self) -> bool {
        self.thread.borrow().as_ref().is_some_and(|thread| !thread.is_finished())
    }

    /// No checkpoint runs, and the result of the last one was taken.
    pub fn is_finished(&self) -> bool {
        self.thread.borrow().is_none()
    }

    /// Waits for the checkpoint. Call it before any other, which could hide a failed sync.
    pub fn finish(&self) -> Result<(), Fatal> {
        let Some(thread) = self.thread.take() else { return Ok(()) };
        self.throttle.lift();
        match thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
            // The applier meets a full disk itself, and then waits for space.
            Err(error) if error.primary() != code::SQLITE_FULL => {
                Err(Fatal::sqlite("checkpointing", &error).of_other_thread())
            }
            _ => Ok(()),
        }
    }
}

impl Drop for Checkpointer {
    fn drop(&mut self) {
        self.throttle.lift();
        self.thread.take().map(JoinHandle::join);
    }
}

fn connect(path: &Path) -> Result<Connection, SqliteError> {
    let connection = Connection::open(path, Access::ReadWrite, Some(ferrolite_sqlite::vfs_name()))?;
    connection.set_checkpoint_on_close(false)?;
    // SQLite opens the WAL with the first read. Its default level of `synchronous` syncs here.
    connection.query_integer("PRAGMA schema_version")?;
    Ok(connection)
}
