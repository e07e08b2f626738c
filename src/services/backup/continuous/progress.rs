//! The progress that the commands show while they work.

use ferrolite_base::text::escape_controls;
use ferrolite_base::text::size::friendly;
use std::fmt::Display;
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
        Meter { all, done: 0, shown: None, is_watched: io::stderr().is_terminal() }
    }

    pub fn add(&mut self, bytes: u64) {
        self.done += bytes;
        let done = self.done;
        let all = self.all;
        let percent = (done * 100 / all.max(1)).min(100);
        self.show(format_args!("{percent:3} %  {} of {}", friendly(done), friendly(all)));
    }

    pub fn show(&mut self, text: impl Display) {
        if self.is_watched && self.shown.is_none_or(|shown| shown.elapsed() >= PROGRESS_INTERVAL) {
            self.shown = Some(Instant::now());
            self.write(&escape_controls(&text.to_string(), &[]));
        }
    }

    fn write(&self, text: &str) {
        let mut out = io::stderr().lock();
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
