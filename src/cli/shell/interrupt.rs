//! Ctrl-C ends what is running, and not the shell. It ends a script too, but only after the node
//! has been asked to cancel the statement.

use ferrolite_base::sys::cancel::Cancel;
use parking_lot::Mutex;
use signal_hook::consts::SIGINT;
use signal_hook::iterator::Signals;
use signal_hook::low_level::emulate_default_handler;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Clones share one state. What runs polls the [`Cancel`] that it was given.
#[derive(Clone, Default)]
pub struct Interrupt {
    current: Arc<Mutex<Cancel>>,
    awaits_statement: Arc<AtomicBool>,
}

impl Interrupt {
    /// From now on, Ctrl-C no longer ends the process. That of a script still ends at once, unless
    /// it waits for a statement.
    pub fn listen(&self, is_script: bool) -> io::Result<()> {
        // As for a job in the background, which the keys of the terminal must not end.
        if is_script && is_ignored() {
            return Ok(());
        }
        let mut signals = Signals::new([SIGINT])?;
        let me = self.clone();
        std::thread::Builder::new().name("ctrl-c".into()).spawn(move || {
            for _ in signals.forever() {
                if is_script && !me.awaits_statement.swap(false, Ordering::SeqCst) {
                    end_process();
                }
                me.current.lock().cancel();
            }
        })?;
        Ok(())
    }

    pub fn set_awaits_statement(&self, awaits: bool) {
        self.awaits_statement.store(awaits, Ordering::SeqCst);
    }

    /// What is cancelled by the next Ctrl-C. It is a new one if the last was used.
    pub fn current(&self) -> Cancel {
        let mut current = self.current.lock();
        if current.is_cancelled() {
            *current = Cancel::default();
        }
        current.clone()
    }
}

/// Ends the process as Ctrl-C does, so that a calling script ends too.
pub fn end_process() {
    let _ = emulate_default_handler(SIGINT);
}

pub fn is_ignored() -> bool {
    // SAFETY: all zeros are a valid `sigaction`. Without a new action, the call only fills it.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(SIGINT, std::ptr::null(), &raw mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}
