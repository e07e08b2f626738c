//! `server` as released: it takes a [`Config`], and the flags that this lacks have their defaults.

use ferrolite_base::config::{Config, Launch, RawFlags, ServerConfig};

pub fn run(config: Config, launch: Launch) -> i32 {
    crate::server::serve(&ServerConfig::new(config, &RawFlags::default()), &launch)
}

pub mod opening {
    use super::{Config, RawFlags, ServerConfig};
    pub use crate::server::startup::READ_TIMEOUT_NONE;
    use crate::server::startup::Startup;
    use ferrolite_replica::cluster::Cluster;
    use ferrolite_replica::coordinator::Coordinator;
    use ferrolite_replica::node::Node;
    use ferrolite_replica::node::startup::open::Lock;
    use ferrolite_services::backup::periodic::Restore;
    use ferrolite_transport::net::Net;
    use std::sync::Arc;

    pub struct Opening<'a> {
        pub config: &'a Config,
        pub lock: Lock,
        pub cluster: &'a Arc<Cluster>,
        pub net: &'a Net,
        pub coordinator: &'a Coordinator,
        pub restore: Option<Restore>,
        pub is_archived: bool,
    }

    impl Opening<'_> {
        pub fn run(&self) -> Result<Node, String> {
            let startup = Startup {
                config: &ServerConfig::new(self.config.clone(), &RawFlags::default()),
                lock: self.lock.clone(),
                cluster: self.cluster,
                net: self.net,
                coordinator: self.coordinator,
                restore: self.restore.as_ref(),
                restore_error: None,
                is_archived: self.is_archived,
            };
            startup.run().map_err(|error| format!("{error:#}"))
        }
    }
}
