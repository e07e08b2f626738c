//! The alarms of one node: conditions that an operator should know of. `table` lists all kinds.
//!
//! The coordinator has an [`AlarmRegistry`] from the first second, and the open store has another
//! one in its state. `/readyz?alarms`, `/status` and `/metrics` show both. Clone a registry to hand
//! it to a module of any layer.

mod table;

pub use table::{Alarm, TABLE};

use crate::sys::clock;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

impl Alarm {
    pub fn row(self) -> &'static table::Row {
        &TABLE[self as usize]
    }

    pub fn with(self, detail: String) -> ActiveAlarm {
        ActiveAlarm { alarm: self, detail }
    }
}

/// An alarm that is on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActiveAlarm {
    pub alarm: Alarm,
    pub detail: String,
}

impl ActiveAlarm {
    /// The alarm's line in `/readyz?alarms`.
    pub fn line(&self) -> String {
        format!("{}: {}", self.alarm.row().part, self.detail)
    }

    pub fn line_without_detail(&self) -> String {
        format!(
            "{}: alarm {}; details need the permission status",
            self.alarm.row().part,
            self.alarm.row().name
        )
    }
}

type Provider = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// The set of active alarms, which clones share. Callers do their own logging.
#[derive(Clone, Default)]
pub struct AlarmRegistry(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// By alarm and subject: the detail, and when it was last raised.
    raised: BTreeMap<(Alarm, String), (String, Instant)>,
    watched: Vec<(Alarm, Provider)>,
}

impl AlarmRegistry {
    /// Raises the alarm, or replaces its detail. `subject` tells several of a kind apart, such as
    /// one for each peer; it may be empty. Returns whether the detail is new, and so worth a line
    /// in the log.
    pub fn raise(&self, alarm: Alarm, subject: &str, detail: impl Into<String>) -> bool {
        let detail = detail.into();
        let entry = (detail.clone(), clock::now());
        let before = self.0.lock().raised.insert((alarm, subject.to_owned()), entry);
        before.is_none_or(|(before, _)| before != detail)
    }

    pub fn clear(&self, alarm: Alarm, subject: &str) {
        self.0.lock().raised.remove(&(alarm, subject.to_owned()));
    }

    /// Returns the subjects for which the alarm was raised and not cleared.
    pub fn subjects(&self, alarm: Alarm) -> Vec<String> {
        self.0.lock().raised.keys().filter(|it| it.0 == alarm).map(|it| it.1.clone()).collect()
    }

    /// Registers a callback that is polled whenever the alarms are listed. The alarm is on once for
    /// each detail that it returns. The callback must not block.
    pub fn watch<I: IntoIterator<Item = String>>(
        &self,
        alarm: Alarm,
        details: impl Fn() -> I + Send + Sync + 'static,
    ) {
        self.0.lock().watched.push((alarm, Arc::new(move || details().into_iter().collect())));
    }

    /// The alarms that are on.
    pub fn raised(&self) -> Vec<ActiveAlarm> {
        let mut state = self.0.lock();
        state.raised.retain(|(alarm, _), (_, at)| {
            alarm.row().lasts.is_none_or(|lasts| clock::since(*at) < lasts)
        });
        let raised =
            state.raised.iter().map(|((alarm, _), (detail, _))| alarm.with(detail.clone()));
        let mut all: Vec<_> = raised.collect();
        let watched = state.watched.clone();
        // A callback takes locks whose holders may raise alarms, which would deadlock on `state`.
        drop(state);
        for (alarm, details) in watched {
            all.extend(details().into_iter().map(|detail| alarm.with(detail)));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_is_on_for_each_subject_until_it_is_cleared() {
        let alarm_registry = AlarmRegistry::default();
        let lines = || alarm_registry.raised().iter().map(ActiveAlarm::line).collect::<Vec<_>>();
        assert!(alarm_registry.raise(Alarm::PeerStalled, "a", "a is slow"));
        assert!(!alarm_registry.raise(Alarm::PeerStalled, "a", "a is slow"));
        assert!(alarm_registry.clone().raise(Alarm::PeerStalled, "a", "a is gone"));
        assert!(alarm_registry.raise(Alarm::PeerStalled, "b", "b is gone"));
        alarm_registry.watch(Alarm::Clock, || Some("not set".to_owned()));
        assert_eq!(lines(), ["links: a is gone", "links: b is gone", "clock: not set"]);
        alarm_registry.clear(Alarm::PeerStalled, "a");
        assert_eq!(lines(), ["links: b is gone", "clock: not set"]);
        assert_eq!(AlarmRegistry::default().raised(), []);
    }
}
