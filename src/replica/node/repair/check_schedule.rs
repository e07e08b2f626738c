//! When a periodic check was last made. A file keeps that time, so that a device which is switched
//! off every night still gets its daily checks.

use ferrolite_base::sys::{clock, durable};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub(in crate::node) struct CheckSchedule {
    file: PathBuf,
    /// How long ago the last check was at `known_at`. Later steps of the clock change nothing.
    age: Duration,
    known_at: Instant,
}

impl CheckSchedule {
    /// Without a file, the first interval begins now. If the file cannot be read or the clock has
    /// gone back, the check is due.
    pub fn open(data_dir: &Path, name: &str) -> CheckSchedule {
        let age = |text: String| {
            let age_us = clock::wall_us().checked_sub(text.trim().parse().ok()?)?;
            u64::try_from(age_us).ok().map(Duration::from_micros)
        };
        let mut check_schedule =
            CheckSchedule { file: data_dir.join(name), age: Duration::MAX, known_at: clock::now() };
        match durable::read_checksummed(data_dir, name, 64) {
            Ok(None) => check_schedule.restart(),
            text => check_schedule.age = text.ok().flatten().and_then(age).unwrap_or(Duration::MAX),
        }
        check_schedule
    }

    pub fn is_due(&self, interval: Duration) -> bool {
        self.age.saturating_add(clock::since(self.known_at)) >= interval
    }

    /// A check was made. The file needs no sync: if this write is lost, the next one comes early.
    pub fn restart(&mut self) {
        self.age = Duration::ZERO;
        self.known_at = clock::now();
        if let Err(error) = std::fs::write(&self.file, format!("{}\n", clock::wall_us())) {
            log::warn!(target: "store", "{} cannot be written: {error}", self.file.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_goes_on_across_restarts_and_a_doubtful_time_is_due() {
        let (scratch, hour) =
            (ferrolite_base::sys::testing::Scratch::new(), Duration::from_secs(3600));
        let open = || CheckSchedule::open(scratch.dir(), "last");
        assert!(!open().is_due(hour) && scratch.dir().join("last").exists());
        let ago = |minutes: i64| (clock::wall_us() - minutes * 60_000_000).to_string();
        for (text, is_due) in
            [(ago(30), false), (ago(61), true), (ago(-30), true), ("?".into(), true)]
        {
            std::fs::write(scratch.dir().join("last"), &text).unwrap();
            assert_eq!(open().is_due(hour), is_due, "{text}");
            open().restart();
            assert!(!open().is_due(hour));
        }
    }
}
