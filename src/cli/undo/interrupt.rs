//! Ctrl-C says what has become of the script, and removes the copies of the database.

use crate::cli::shell::interrupt::{end_process, is_ignored};
use ferrolite_base::telemetry::logging::complain;
use parking_lot::Mutex;
use signal_hook::consts::SIGINT;
use signal_hook::iterator::Signals;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

#[derive(Clone, Copy, Default)]
pub(super) enum Stage {
    #[default]
    Planning,
    Sent,
    /// It was sent, and Ctrl-C was pressed once.
    Awaited,
    Applied(u64),
}

#[derive(Default)]
pub(super) struct Progress {
    pub stage: Stage,
    pub work_dir: Option<PathBuf>,
}

pub(super) fn listen() -> io::Result<Arc<Mutex<Progress>>> {
    let shared = Arc::<Mutex<Progress>>::default();
    if !is_ignored() {
        let mut signals = Signals::new([SIGINT])?;
        let progress = Arc::clone(&shared);
        // The lock keeps the script from being sent while the process ends.
        let listen = move || signals.forever().for_each(|_| interrupt(&mut progress.lock()));
        std::thread::Builder::new().name("ctrl-c".into()).spawn(listen)?;
    }
    Ok(shared)
}

fn interrupt(progress: &mut Progress) {
    match progress.stage {
        Stage::Planning => complain("Interrupted. Nothing was changed."),
        Stage::Sent => {
            progress.stage = Stage::Awaited;
            return complain(
                "The script is being applied, so undo waits for its result. A second Ctrl-C stops waiting.",
            );
        }
        Stage::Awaited => complain(format_args!(
            "Interrupted. The script may still be applied. {}",
            super::ATOMIC
        )),
        Stage::Applied(entry) => complain(format_args!(
            "Interrupted. The script was applied as entry {entry}, but the writes just before it were not checked."
        )),
    }
    let _ = progress.work_dir.as_ref().map(std::fs::remove_dir_all);
    end_process();
}
