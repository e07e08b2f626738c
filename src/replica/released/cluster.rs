//! Old names in `cluster`, and the blocking form of some of its state machines.

use crate::cluster::{
    Cluster, Epochs, FormError, Formation, Removal, SurvivorStanding, step_down, survey,
};
use ferrolite_transport::net::call::{CallAnswer, JoinRequest};
use raft::{ClusterId, LogId, Member, NodeId};
use std::time::Instant;

pub mod place {
    pub use crate::cluster::addresses::lan_address::{POLL_INTERVAL as LOOK_INTERVAL, Watch, find};
}

pub(crate) mod disco {
    pub use crate::cluster::disco::discovery::Discovery as Source;
}

pub(crate) mod registry {
    pub use crate::cluster::disco::discovery::Registration as Place;
}

impl Cluster {
    pub fn form(&self, exists: bool) -> Result<Formation, FormError> {
        self.run(|cx| self.jobs.bootstrapper.form(cx, exists))
    }

    pub fn join_at(&self, address: &str) -> Result<Formation, FormError> {
        self.run(|cx| self.jobs.bootstrapper.join_at(cx, address.to_owned()))
    }

    pub fn compare_logs(
        &self,
        members: &[Member],
        cluster: ClusterId,
        own: LogId,
    ) -> Result<SurvivorStanding, FormError> {
        let epochs = Epochs { old: cluster, new: cluster };
        self.run(|cx| survey(cx, members, epochs, own, false)).map(|survey| survey.standing)
    }

    pub fn admit(&self, request: &JoinRequest, deadline: Instant) -> CallAnswer {
        self.run(|cx| self.jobs.admission.admit(cx, request.clone(), deadline))
    }

    pub fn remove(&self, id: &NodeId, deadline: Instant) -> CallAnswer {
        self.run(|cx| self.jobs.removals.remove(cx, id.clone(), Removal::Checked, deadline))
    }

    pub fn step_down(&self, target: Option<NodeId>, wait: bool) -> CallAnswer {
        self.run(|cx| step_down(cx, target, wait))
    }
}
