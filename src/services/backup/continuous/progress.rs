//! The progress that the commands show while they work.

use crate::text::size::friendly;
use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// A line that changes, where a person watches. Nothing elsewhere.
pub struct Meter {
    all: u64,
    pub done: u64,
    shown: Option<Instant>,
    is_watched: bool,
}

impl Meter {
    pub fn new(all: u64) -> Meter {
        Meter { all, done: 0, shown: None, is_watched: io::stdout().is_terminal() }
    }

    pub fn add(&mut self, bytes: u64) {
        self.done += bytes;
        if self.is_watched && self.shown.is_none_or(|shown| shown.elapsed() >= PROGRESS_INTERVAL) {
            self.shown = Some(Instant::now());
            let percent = (self.done * 100 / self.all.max(1)).min(100);
            let (done, all) = (friendly(self.done), friendly(self.all));
            self.write(&format!("{percent:3} %  {done} of {all}"));
        }
    }

    fn write(&self, text: &str) {
        let mut out = io::stdout().lock();
        // Clears what was on the line.
        let _ = write!(out, "\r\x1b[K{text}").and_then(|()| out.flush());
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        if self.shown.is_some() {
            self.write("");
        }
    }
}
