//! What `/status` and the alarms tell of continuous backups.

use crate::backup::access::Access;
use crate::coordinator::Service;
use crate::text::time::utc_us;
use parking_lot::Mutex;
use raft::Index;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A call that takes longer is worth an alarm. Even a slow connection needs less time for what is
/// sent at once. A file server that hangs can hold a call for ever.
const CALL_TIME_USUAL: Duration = Duration::from_secs(120);

/// Shared by the thread that sends, and those that ask how it is.
pub struct Report {
    /// Without anything secret.
    pub destination: String,
    pub access: Arc<Access>,
    pub state: Mutex<State>,
    /// Since when the destination has not answered a call.
    waiting: Mutex<Option<Instant>>,
}

#[derive(Default)]
pub struct State {
    /// This node sends them, because it leads.
    pub is_active: bool,
    /// The last entry that is at the destination, and its time.
    pub sent: Option<(Index, i64)>,
    /// The last entry in the newest base backup.
    pub base: Option<Index>,
    /// What does not work at present.
    pub failures: Vec<String>,
    pub restore_test: Option<RestoreTest>,
}

/// How the last restore test of a base backup has ended.
#[derive(Clone, Debug)]
pub struct RestoreTest {
    pub time_us: i64,
    pub index: Index,
    pub problem: Option<String>,
}

impl Report {
    pub fn new(destination: String) -> Report {
        Report {
            destination,
            access: Arc::default(),
            state: Mutex::default(),
            waiting: Mutex::default(),
        }
    }

    /// Calls the destination, and notes how long it takes.
    pub fn watched<T>(&self, call: impl FnOnce() -> T) -> T {
        *self.waiting.lock() = Some(Instant::now());
        let result = call();
        *self.waiting.lock() = None;
        result
    }

    fn problems(&self) -> Vec<String> {
        let mut problems = self.state.lock().failures.clone();
        problems.extend(self.access.alarm());
        let waiting = self.waiting.lock().map(|since| since.elapsed());
        if let Some(time) = waiting.filter(|time| *time > CALL_TIME_USUAL) {
            problems.push(format!(
                "{} has not answered for {} s",
                self.destination,
                time.as_secs()
            ));
        }
        problems
    }
}

impl Service for Report {
    fn name(&self) -> &'static str {
        "continuous_backups"
    }

    fn status(&self) -> Value {
        let problems = self.problems();
        let state = self.state.lock();
        let mut document = json!({"active": state.is_active, "place": self.destination});
        if let Some((index, time_us)) = state.sent {
            document["sent_index"] = json!(index.0);
            document["sent_time"] = json!(utc_us(time_us));
        }
        if let Some(base) = state.base {
            document["copy_index"] = json!(base.0);
        }
        if let Some(restore_test) = &state.restore_test {
            document["verified"] = json!({
                "time": utc_us(restore_test.time_us),
                "index": restore_test.index.0,
                "ok": restore_test.problem.is_none(),
            });
        }
        if !problems.is_empty() {
            document["error"] = json!(problems.join("; "));
        }
        document
    }

    fn alarms(&self) -> Vec<String> {
        self.problems()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_destination_that_hangs_raises_an_alarm() {
        let report = Report::new("/nas".to_owned());
        report.watched(|| {
            assert_eq!(report.alarms(), [""; 0], "it may still answer");
            let long_ago = Instant::now().checked_sub(2 * CALL_TIME_USUAL);
            *report.waiting.lock() = long_ago;
            if long_ago.is_some() {
                assert_eq!(report.alarms().len(), 1);
                assert!(report.status()["error"].is_string());
            }
        });
        assert_eq!(report.alarms(), [""; 0]);
    }
}
