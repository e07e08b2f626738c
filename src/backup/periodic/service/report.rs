//! What `/status` and the alarms show of periodic backups.

use crate::backup::access::Access;
use crate::backup::periodic::settings::BackupSettings;
use crate::coordinator::Service;
use crate::text::duration;
use crate::text::time::{Digits, ZERO, rfc3339_local};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// After this long without taking any data, the storage hangs. A file server can do so for ever.
const SILENCE_USUAL: Duration = Duration::from_secs(900);

pub struct Reporter {
    pub plan: BackupSettings,
    pub access: Arc<Access>,
    pub state: Mutex<State>,
}

#[derive(Default)]
pub struct State {
    pub last: Option<Upload>,
    pub restore_test: Option<RestoreTest>,
    /// Why the last attempt has failed.
    pub problem: Option<String>,
    /// What has happened to a backup, until a later check finds the next one unchanged.
    pub loss: Option<String>,
    /// Why a restore may not give the newest backup of this cluster.
    pub doubt: Option<String>,
    /// Why old backups stay.
    pub retention: Option<String>,
    /// Since when the storage has not asked for more of the backup that it gets.
    pub silent_since: Option<Instant>,
}

pub struct Upload {
    pub time: SystemTime,
    pub took: Duration,
    pub index: u64,
}

pub struct RestoreTest {
    pub time: SystemTime,
    pub index: u64,
    pub problem: Option<String>,
}

impl State {
    pub fn needs_retry(&self) -> bool {
        let has_failed =
            self.restore_test.as_ref().is_some_and(|restore_test| restore_test.problem.is_some());
        has_failed || self.problem.is_some() || self.findings().next().is_some()
    }

    fn findings(&self) -> impl Iterator<Item = String> {
        [&self.loss, &self.doubt, &self.retention].into_iter().flatten().cloned()
    }
}

impl Service for Reporter {
    fn name(&self) -> &'static str {
        "auto_backups"
    }

    fn status(&self) -> Value {
        let state = self.state.lock();
        let last = state.last.as_ref();
        let mut status = json!({
            "upload_destination": self.plan.location.destination(),
            "upload_interval": duration::format(self.plan.interval),
            "last_upload_time":
                last.map_or(ZERO.to_owned(), |last| rfc3339_local(last.time, Digits::None)),
            "last_upload_duration": duration::format(last.map_or(Duration::ZERO, |last| last.took)),
            "last_index": last.map_or(0, |last| last.index).to_string(),
        });
        let mut problems =
            state.problem.clone().into_iter().chain(state.findings()).chain(self.access.alarm());
        if let Some(problem) = problems.next() {
            status["error"] = json!(problem);
        }
        if let Some(restore_test) = &state.restore_test {
            status["verified"] = json!({
                "time": rfc3339_local(restore_test.time, Digits::Nanos),
                "index": restore_test.index.to_string(),
                "ok": restore_test.problem.is_none(),
            });
            if let Some(problem) = &restore_test.problem {
                status["verified"]["error"] = json!(problem);
            }
        }
        status
    }

    fn alarms(&self) -> Vec<String> {
        let state = self.state.lock();
        let problem = state.restore_test.as_ref().and_then(|test| test.problem.as_ref());
        let test =
            problem.map(|why| format!("the last backup did not pass its restore test: {why}"));
        let upload = state.problem.as_ref().map(|why| format!("no backup: {why}"));
        let silence = state.silent_since.map(|since| since.elapsed());
        let silence = silence.filter(|silence| *silence > SILENCE_USUAL).map(|silence| {
            format!("no backup: the storage has not accepted any data for {} s", silence.as_secs())
        });
        let problems = [upload, silence, test].into_iter().flatten();
        problems.chain(state.findings()).chain(self.access.alarm()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::storage::Location;

    #[test]
    fn a_storage_that_takes_no_data_raises_an_alarm_until_it_does() {
        let plan = BackupSettings {
            location: Location::from_text("/nas/db").unwrap(),
            interval: SILENCE_USUAL,
            compress: true,
            vacuum: false,
            timestamp: false,
            verify: false,
            keep: None,
        };
        let report = Reporter { plan, access: Arc::default(), state: Mutex::default() };
        report.state.lock().silent_since = Instant::now().checked_sub(2 * SILENCE_USUAL);
        assert!(report.alarms()[0].contains("has not accepted any data"));
        report.state.lock().silent_since = Some(Instant::now());
        assert_eq!(report.alarms(), [""; 0]);
    }
}
