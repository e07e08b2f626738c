//! Released names of `coordinator`.

use crate::coordinator::{Coordinator, Service};
use crate::node::NodeHandle;
use ferrolite_base::telemetry::alarms::Alarm;
use std::sync::Arc;

pub use options::{Level, ReadOptions};

pub mod options {
    pub use crate::coordinator::request_options::{
        Consistency as Level, RequestOptions as ReadOptions,
    };
    pub use ferrolite_transport::net::call::ReadPurpose;
}

impl Coordinator {
    /// Refuses every request with `why`, which is also an alarm.
    pub fn bar(&self, why: String) {
        self.refuse_requests(why);
    }

    /// Another coordinator for `node`, which clients cannot reach.
    pub fn apart(&self, node: NodeHandle) -> Arc<Coordinator> {
        self.private_for(node)
    }

    /// From now on `/status` and the alarms show a service of a program that embeds this crate.
    pub fn attach_service(&self, service: Arc<dyn Service>) {
        self.services.show(service, Alarm::Embedded);
    }
}
