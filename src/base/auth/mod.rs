//! Access control: the users of the credentials file (`-auth`), their passwords and permissions.
//!
//! The way in is [`AccessControl`], which all threads share. When the file changes, all users are
//! replaced at once. A *caller* is the name and password that came with a request. *Everybody* is
//! the entry `*`, whose rights all callers have. *Grants* are rights on single tables. A *slow
//! hash* is the Argon2 hash that the file may hold instead of a password.
//!
//! - `caller`, `permission`, `operation`: who asks, and what a request needs
//! - `file`, `password`, `roles`: read the file; `users` holds the result
//! - `authenticator`: checks passwords, with `cache` (recent results), `attempts` (the rate limit),
//!   `hash_queue` (turns for slow hashes) and `recheck` (fast checks after a reload)
//! - `digest`: compares the users of two nodes
//! - `names`: audit lines, and decisions by a name alone
//!
//! Requests are admitted in two places: `api::front` checks a client's request, and
//! `coordinator::routing::inbound` checks what another node forwards. No password may reach the
//! log, so every type that holds one hides it in `Debug`.

mod attempts;
mod authenticator;
mod cache;
mod caller;
mod digest;
mod file;
mod hash_queue;
mod names;
mod operation;
pub mod password;
mod permission;
mod recheck;
mod roles;
#[cfg(test)]
mod tests;
mod users;

pub use attempts::Origin;
pub use caller::{CREDENTIAL_BYTES_MAX, Callers, Credentials, OwnUser};
pub use digest::{UsersDifference, UsersDigest};
pub use file::{CredentialFile, FileError};
pub use operation::Operation;
pub use permission::Permission;

use crate::config::TransactionMode;
use crate::sys::clock;
use authenticator::Authenticator;
use cache::AuthResult;
use hash_queue::{WAITING_MAX, WAITING_MAX_FOR_EDGES};
use permission::Permissions;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{fmt, io};
use users::Users;

/// The name of the entry whose permissions everybody has, with or without credentials.
const EVERYBODY: &str = "*";

/// Whether a caller may do something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessDecision {
    Permitted,
    Refused,
    /// The password was not checked: too many wrong ones came from its address, or too many are
    /// being checked. The caller may retry after this time.
    Later(Duration),
}

/// Decides whether a caller may do something.
pub struct AccessControl {
    /// `None` without a credentials file: everybody may do everything.
    authenticator: Option<Authenticator>,
}

impl fmt::Debug for AccessControl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_on() { "AccessControl(on)" } else { "AccessControl(off)" })
    }
}

impl AccessControl {
    /// Access control without a credentials file: everybody may do everything.
    pub fn off() -> AccessControl {
        AccessControl { authenticator: None }
    }

    /// Access control that permits only what the file permits.
    ///
    /// # Errors
    /// The operating system gives no random numbers.
    pub fn of(file: &CredentialFile) -> io::Result<AccessControl> {
        Ok(AccessControl { authenticator: Some(Authenticator::of(file)?) })
    }

    /// Replaces all users by those of a new file, and forgets whose password was right. Without
    /// access control it does nothing.
    ///
    /// # Errors
    /// The operating system gives no random numbers. Nothing has changed then.
    pub fn replace(&self, file: &CredentialFile) -> io::Result<()> {
        if let Some(authenticator) = &self.authenticator {
            let mut users = Users::of(file)?;
            let mut current = authenticator.users.write();
            users.inherit(&current);
            users.ever_restricted.extend(current.ever_restricted.iter().cloned());
            users.was_everybody_restricted |= current.was_everybody_restricted;
            // `version` has also counted the expired users of the old file, and must not fall.
            authenticator
                .version
                .fetch_add(1 + current.expiries_us.len() as u64, Ordering::Release);
            *current = Arc::new(users);
        }
        Ok(())
    }

    /// A number that rises whenever the users are replaced, or one expires. Streams and other
    /// long-lived requests must then check their caller again.
    pub fn version(&self) -> u64 {
        let Some(authenticator) = &self.authenticator else { return 0 };
        let users = authenticator.users.read();
        let expired = users.expiries_us.partition_point(|at| *at <= clock::wall_us());
        authenticator.version.load(Ordering::Acquire) + expired as u64
    }

    pub fn is_on(&self) -> bool {
        self.authenticator.is_some()
    }

    /// Whether `caller` has all `needed` permissions. A caller with a wrong password still has the
    /// permissions of everybody. `origin` is where the password comes from; `None` if it has
    /// passed the rate limit before. Grants on tables stand for `query` and `execute` here; the
    /// coordinator enforces them.
    ///
    /// It may block for the time of some slow hashes, but only the first time for each caller.
    pub fn authorize(
        &self,
        caller: &Credentials,
        origin: Option<Origin>,
        needed: &[Permission],
    ) -> AccessDecision {
        let Some(authenticator) = &self.authenticator else { return AccessDecision::Permitted };
        let needed = Permissions::of(needed);
        let everybody = authenticator.users.read().everybody;
        if everybody.include(needed) {
            return AccessDecision::Permitted;
        }
        let is_edge = needed == Permissions::of(&[Permission::Replicate]);
        let waiting_max = if is_edge { WAITING_MAX_FOR_EDGES } else { WAITING_MAX };
        // A wrong password does not get everybody's grants, or its client would not notice it.
        let auth_result = match caller.is_anonymous() {
            true => Ok(AuthResult::Valid(Permissions::default())),
            false => authenticator.authenticate(caller, origin, waiting_max),
        };
        match auth_result {
            Err(wait) => AccessDecision::Later(wait),
            Ok(AuthResult::Valid(own)) if everybody.with(own).admit(needed) => {
                AccessDecision::Permitted
            }
            Ok(_) => AccessDecision::Refused,
        }
    }

    /// Whether the caller for whom another node asks has the permission `activity`.
    pub fn permits_activity(&self, callers: &Callers) -> bool {
        let caller = callers.as_slice().first().cloned().unwrap_or_default();
        self.authorize(&caller, None, &[Permission::Activity]) == AccessDecision::Permitted
    }

    /// Applies the rate limit on wrong passwords to a request that everybody may make, but whose
    /// response shows whether its password is right. The result is never `Refused`.
    pub fn count_guess(&self, caller: &Credentials, origin: Origin) -> AccessDecision {
        let Some(authenticator) = &self.authenticator else { return AccessDecision::Permitted };
        if caller.is_anonymous() {
            return AccessDecision::Permitted;
        }
        match authenticator.authenticate(caller, Some(origin), WAITING_MAX) {
            Ok(_) => AccessDecision::Permitted,
            Err(wait) => AccessDecision::Later(wait),
        }
    }

    /// Whether a client has the name and password of a user. Costs as much as `authorize`.
    pub fn knows(&self, caller: &Credentials, origin: Origin) -> bool {
        self.authenticator.as_ref().is_some_and(|it| it.is_known(caller, Some(origin)))
    }

    /// The mode that the file sets for the caller. It grants no right, so the name is enough: to
    /// check the password here would let a client test passwords past the rate limit.
    pub fn transaction_mode(&self, callers: &Callers) -> Option<TransactionMode> {
        let users = self.authenticator.as_ref()?.users.read();
        let user = callers.as_slice().first().and_then(|it| users.named.get(it.username()));
        user.and_then(|user| user.transaction_mode).or(users.transaction_mode)
    }

    /// Whether every one of `callers`, for whom another node asks, may request `operation`.
    pub fn permits_all(&self, callers: &Callers, operation: Operation) -> bool {
        let permits = |caller: &Credentials| {
            self.authorize(caller, None, operation.needs()) == AccessDecision::Permitted
        };
        match callers.as_slice() {
            [] => permits(&Credentials::anonymous()),
            callers => callers.iter().all(permits),
        }
    }
}
