//! Ctrl-C ends what is running, and not the shell.

use crate::sys::cancel::Cancel;
use parking_lot::Mutex;
use signal_hook::consts::SIGINT;
use signal_hook::iterator::Signals;
use std::io;
use std::sync::Arc;

/// Clones share one state. What runs looks at the [`Cancel`] that it was given.
#[derive(Clone, Default)]
pub struct Interrupt(Arc<Mutex<Cancel>>);

impl Interrupt {
    /// From now on, Ctrl-C no longer ends the process.
    ///
    /// # Errors
    /// There is no thread for the signal.
    pub fn listen(&self) -> io::Result<()> {
        let mut signals = Signals::new([SIGINT])?;
        let current = Arc::clone(&self.0);
        std::thread::Builder::new().name("ctrl-c".into()).spawn(move || {
            for _ in signals.forever() {
                current.lock().cancel();
            }
        })?;
        Ok(())
    }

    /// What is cancelled by the next Ctrl-C. It is a new one if the last was used.
    pub fn current(&self) -> Cancel {
        let mut current = self.0.lock();
        if current.is_cancelled() {
            *current = Cancel::default();
        }
        current.clone()
    }
}
