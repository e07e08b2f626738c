//! What is decided by a user's name alone: how the audit log shows a caller, and what a user may do
//! whose password another node has checked.

use super::{AccessControl, Authenticator, Credentials, Origin, Permission, Permissions};
use crate::telemetry::audit::{Line, User};

/// Why a caller with credentials was refused.
#[derive(Clone, Copy)]
pub(super) enum Refusal {
    Credentials,
    Expired,
    Permission,
    RateLimit,
}

impl AccessControl {
    /// Begins the audit line of something that `caller` was permitted. The user `*` may have
    /// permitted it, so only the right password puts a name there.
    pub fn audit(&self, event: &'static str, caller: &Credentials, origin: Origin) -> Line {
        let user = match self.is_on() && !caller.is_anonymous() {
            true if self.knows(caller, origin) => User::Named(caller.username()),
            true => User::Unknown,
            false => User::Anonymous,
        };
        origin.audit(event, user)
    }

    /// Logs that a request of `caller` is refused, unless its password has already been logged as
    /// wrong. A request without credentials is no login: every browser begins with one.
    pub fn audit_refusal(&self, caller: &Credentials, origin: Origin) {
        if let Some(authenticator) = &self.authenticator
            && self.knows(caller, origin)
        {
            authenticator.audit(caller, Some(origin), Refusal::Permission);
        }
    }

    /// Whether the user with this name, or everybody, has the permission `activity`.
    pub fn permits_activity_by_name(&self, name: &str) -> bool {
        let Some(authenticator) = &self.authenticator else { return true };
        let users = authenticator.users.read();
        let own = users.named.get(name).map(|user| user.permissions).unwrap_or_default();
        users.everybody.with(own).include(Permissions::of(&[Permission::Activity]))
    }
}

impl Authenticator {
    /// Without an origin, this node only checks again whom it has let in.
    pub(super) fn audit(&self, caller: &Credentials, origin: Option<Origin>, why: Refusal) {
        let Some(origin) = origin else { return };
        let is_listed = self.users.read().named.contains_key(caller.username());
        let user = if is_listed { User::Named(caller.username()) } else { User::Unknown };
        let reason = match why {
            Refusal::Credentials => "credentials",
            Refusal::Expired => "expired",
            Refusal::Permission => "permission",
            Refusal::RateLimit => "rate-limit",
        };
        origin.audit("login-refused", user).word("reason", reason).log_refusal();
    }
}
