//! Old names in `net`.

pub(crate) mod call {
    pub use crate::net::session_call::WriteLockStep as TurnStep;
}

pub(crate) mod handshake {
    pub fn two_copies_text(node: &raft::NodeId, here: &str, there: &str) -> String {
        crate::net::handshake::clone_text(node, here, there)
    }
}

pub(crate) mod limits {
    use crate::net::limits::{
        GREETING_WAIT_MAX, IDENTITY_POLL_INTERVAL, RIVAL_POLL_INTERVAL, RIVAL_PROBE_MAX,
    };
    use std::time::Duration;

    pub const GREETING_PATIENCE: Duration = GREETING_WAIT_MAX;
    pub const IDENTITY_LOOK_INTERVAL: Duration = IDENTITY_POLL_INTERVAL;
    pub const RIVAL_LOOK_INTERVAL: Duration = RIVAL_POLL_INTERVAL;
    pub const RIVAL_LOOK_MAX: Duration = RIVAL_PROBE_MAX;
}
