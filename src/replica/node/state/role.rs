//! Warns if `-raft-non-voter` contradicts the role that this node has in its cluster. The flag
//! counts only when a node joins. This is no alarm, because the node works.

use parking_lot::Mutex;
use raft::{Standing, Suffrage};

const STAYS_REPLICA: &str = "this node stays a read replica, although it was started without \
    -raft-non-voter. To make it a voter, remove it from the cluster (DELETE /remove), then restart \
    it with -join. Otherwise add the flag";
const STAYS_VOTER: &str = "this node stays a voter, although it was started with \
    -raft-non-voter. To make it a read replica, remove it from the cluster while it runs (DELETE \
    /remove), then restart it with -join. Otherwise drop the flag";

#[derive(Default)]
pub struct RoleCheck(Mutex<Roles>);

#[derive(Default)]
struct Roles {
    /// `None` until startup has passed the flag in.
    non_voter_flag: Option<bool>,
    /// The role according to Raft. Unlike the member list, it is not stale during a catch-up.
    standing: Standing,
}

impl Roles {
    fn warning(&self) -> Option<&'static str> {
        match (self.standing, self.non_voter_flag?) {
            (Standing::Member(Suffrage::NonVoter), false) => Some(STAYS_REPLICA),
            (Standing::Member(Suffrage::Voter), true) => Some(STAYS_VOTER),
            _ => None,
        }
    }
}

impl RoleCheck {
    pub fn set_flag(&self, non_voter: bool) {
        self.update(|roles| roles.non_voter_flag = Some(non_voter));
    }

    pub(crate) fn set_standing(&self, standing: Standing) {
        self.update(|roles| roles.standing = standing);
    }

    pub(crate) fn warning(&self) -> Option<&'static str> {
        self.0.lock().warning()
    }

    fn update(&self, change: impl FnOnce(&mut Roles)) {
        let mut roles = self.0.lock();
        change(&mut roles);
        if let Some(warning) = roles.warning() {
            log::warn!(target: "store", "{warning}");
        }
    }
}
