//! What `/status` and the alarms show of periodic backups.

use crate::backup::report;
use crate::backup::restore_test::RestoreTest;
use ferrolite_base::text::duration;
use ferrolite_base::text::time::{Digits, ZERO, rfc3339_local};
use ferrolite_replica::coordinator::Service;
use serde_json::{Value, json};
use std::time::{Duration, SystemTime};

/// After this long without taking any data, the storage hangs.
const SILENCE_USUAL: Duration = Duration::from_secs(900);

pub type Report = report::Report<State>;

#[derive(Default)]
pub struct State {
    pub interval: Duration,
    pub last: Option<Upload>,
    /// When an earlier process or leader has stored the newest backup.
    pub inherited: Option<SystemTime>,
    pub restore_test: Option<RestoreTest>,
    /// Why the last attempt has failed.
    pub problem: Option<String>,
    /// What has happened to a backup, until a later check finds the next one unchanged.
    pub loss: Option<String>,
    /// Why a restore may not give the newest backup of this cluster.
    pub restore_risk: Option<String>,
    /// Why old backups stay.
    pub retention: Option<String>,
}

pub struct Upload {
    pub time: SystemTime,
    pub took: Duration,
    pub index: u64,
}

impl State {
    pub fn needs_retry(&self) -> bool {
        let has_failed =
            self.restore_test.as_ref().is_some_and(|restore_test| restore_test.problem.is_some());
        has_failed || self.problem.is_some() || self.findings().next().is_some()
    }

    fn findings(&self) -> impl Iterator<Item = String> {
        [&self.loss, &self.restore_risk, &self.retention].into_iter().flatten().cloned()
    }
}

impl Service for Report {
    fn name(&self) -> &'static str {
        "auto_backups"
    }

    fn status(&self) -> Value {
        let state = self.state.lock();
        let last = state.last.as_ref();
        let mut status = json!({
            "upload_destination": self.destination,
            "upload_interval": duration::format(state.interval),
            "last_upload_time":
                last.map_or(ZERO.to_owned(), |last| rfc3339_local(last.time, Digits::None)),
            "last_upload_duration": duration::format(last.map_or(Duration::ZERO, |last| last.took)),
            "last_index": last.map_or(0, |last| last.index).to_string(),
        });
        if let Some(time) = last.map(|last| last.time).or(state.inherited) {
            status["newest_backup_time"] = json!(rfc3339_local(time, Digits::None));
        }
        let mut problems =
            state.problem.clone().into_iter().chain(state.findings()).chain(self.access.alarm());
        if let Some(problem) = problems.next() {
            status["error"] = json!(problem);
        }
        if let Some(test) = &state.restore_test {
            let time = rfc3339_local(test.time, Digits::Nanos);
            status["verified"] = test.status(time, test.index.0.to_string());
            if let Some(problem) = &test.problem {
                status["verified"]["error"] = json!(problem);
            }
        }
        status
    }

    fn alarms(&self) -> Vec<String> {
        let state = self.state.lock();
        let test = state.restore_test.as_ref().and_then(|test| test.alarm("backup"));
        let upload = state.problem.as_ref().map(|why| format!("no backup: {why}"));
        let silence = self.silence_s(SILENCE_USUAL);
        let silence = silence
            .map(|it| format!("no backup: the storage has not accepted any data for {it} s"));
        let problems = [upload, silence, test].into_iter().flatten();
        problems.chain(state.findings()).chain(self.access.alarm()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    #[test]
    fn a_storage_that_takes_no_data_raises_an_alarm_until_it_does() {
        let report = Report::new("/nas/db".to_owned());
        *report.waiting.lock() = Instant::now().checked_sub(2 * SILENCE_USUAL);
        assert!(report.alarms()[0].contains("has not accepted any data"));
        *report.waiting.lock() = Some(Instant::now());
        assert_eq!(report.alarms(), [""; 0]);
    }
}
