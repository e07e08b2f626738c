//! Shows the failures of an external service that the database can do without.

use super::{Coordinator, Service};
use crate::telemetry::alarms::Alarm;
use serde_json::{Value, json};
use std::sync::Arc;

struct ExternalService<F> {
    name: &'static str,
    error: F,
}

impl Coordinator {
    /// While `error` returns a text, it is in `/status` and among the alarms. It must not block.
    pub(crate) fn watch_external(
        &self,
        alarm: Alarm,
        error: impl Fn() -> Option<String> + Send + Sync + 'static,
    ) {
        self.show(Arc::new(ExternalService { name: alarm.row().part, error }), alarm);
    }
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
