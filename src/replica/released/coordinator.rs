//! Released names of `coordinator`.

use crate::coordinator::{Coordinator, Service};
use crate::telemetry::alarms::Alarm;
use std::sync::Arc;

pub use options::{Level, ReadOptions};

pub mod options {
    pub use crate::coordinator::request_options::{
        Consistency as Level, RequestOptions as ReadOptions,
    };
    pub use crate::net::call::ReadPurpose;
}

impl Coordinator {
    /// From now on `/status` and the alarms show a service of a program that embeds this crate.
    pub fn attach_service(&self, service: Arc<dyn Service>) {
        self.services.show(service, Alarm::Embedded);
    }
}
