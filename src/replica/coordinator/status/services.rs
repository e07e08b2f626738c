//! What a node does beside its main work, for `/status` and the alarms. Any thread.

use crate::coordinator::Service;
use ferrolite_base::telemetry::alarms::{ActiveAlarm, Alarm};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;

/// Each with the alarm that it raises.
#[derive(Default)]
pub struct Services(Mutex<Vec<(Arc<dyn Service>, Alarm)>>);

impl Services {
    /// From now on `/status` shows the service, and its problems raise `alarm`.
    pub fn show(&self, service: Arc<dyn Service>, alarm: Alarm) {
        self.0.lock().push((service, alarm));
    }

    /// While `error` returns a text, it is in `/status` and among the alarms. It must not block.
    pub fn watch_external(
        &self,
        alarm: Alarm,
        error: impl Fn() -> Option<String> + Send + Sync + 'static,
    ) {
        self.show(Arc::new(ExternalService { name: alarm.row().part, error }), alarm);
    }

    pub(super) fn statuses(&self) -> Vec<(&'static str, Value)> {
        self.0.lock().iter().map(|(service, _)| (service.name(), service.status())).collect()
    }

    pub(super) fn raised(&self) -> Vec<ActiveAlarm> {
        let mut all = Vec::new();
        for (service, alarm) in self.0.lock().iter() {
            all.extend(service.alarms().into_iter().map(|detail| alarm.with(detail)));
        }
        all
    }
}

/// A service of another system, which the database can do without.
struct ExternalService<F> {
    name: &'static str,
    error: F,
}

impl<F: Fn() -> Option<String> + Send + Sync> Service for ExternalService<F> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn status(&self) -> Value {
        json!({"error": (self.error)()})
    }

    fn alarms(&self) -> Vec<String> {
        (self.error)().into_iter().collect()
    }
}
