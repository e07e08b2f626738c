//! Checks a caller's name and password for `AccessControl`, on the thread of the request.
//!
//! The credentials file holds a password as plain text or as a *slow hash* (Argon2). The cheap
//! steps come first: the cache of recent results, the rate limit on wrong passwords, and a fast
//! comparison with a plain password or a *proven* one, which the slow hash has accepted before.
//!
//! The *origin* is the address that the password came from, and the rate limit counts by it. It is
//! `None` for credentials that have passed the limit before. `Err(wait)` always means that the
//! password was not checked, and that the caller may retry after this time.

use super::attempts::Attempts;
use super::cache::AuthResult;
use super::hash_queue::{HashQueue, WAITING_MAX};
use super::names::Refusal;
use super::{CredentialFile, Credentials, Origin, Permissions, Users};
use crate::sys::{clock, random};
use parking_lot::RwLock;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

/// The current users, and the state that outlasts a reload of the file.
pub(super) struct Authenticator {
    pub users: RwLock<Arc<Users>>,
    /// The part of `AccessControl::version` that earlier files have used up.
    pub version: AtomicU64,
    /// Counts the wrong passwords of clients.
    attempts: Attempts,
    /// The key of the fast hashes of proven passwords.
    pub key: [u8; blake3::KEY_LEN],
    pub hash_queue: HashQueue,
}

impl Authenticator {
    pub fn of(file: &CredentialFile) -> io::Result<Authenticator> {
        Ok(Authenticator {
            users: RwLock::new(Arc::new(Users::of(file)?)),
            version: AtomicU64::new(0),
            attempts: Attempts::new(random::bytes()?, Instant::now()),
            key: random::bytes()?,
            hash_queue: HashQueue::default(),
        })
    }

    /// Whether the caller has the name and password of a user.
    pub fn is_known(&self, caller: &Credentials, origin: Option<Origin>) -> bool {
        !caller.is_anonymous()
            && matches!(self.authenticate(caller, origin, WAITING_MAX), Ok(AuthResult::Valid(_)))
    }

    /// Checks the password, and that its user has not expired. A client must retry if it needs a
    /// slow hash while `waiting_max` others wait for one.
    pub fn authenticate(
        &self,
        caller: &Credentials,
        origin: Option<Origin>,
        waiting_max: usize,
    ) -> Result<AuthResult, Duration> {
        let has_expired = || {
            let users = self.users.read();
            let expires_us = users.named.get(caller.username()).and_then(|user| user.expires_us);
            expires_us.is_some_and(|at| at <= clock::wall_us())
        };
        match self.check_password(caller, origin, waiting_max)? {
            AuthResult::Valid(own) if own.has(Permissions::EXPIRING) && has_expired() => {
                self.audit(caller, origin, Refusal::Expired);
                Ok(AuthResult::Invalid)
            }
            auth_result => Ok(auth_result),
        }
    }

    fn check_password(
        &self,
        caller: &Credentials,
        origin: Option<Origin>,
        waiting_max: usize,
    ) -> Result<AuthResult, Duration> {
        let (users, fingerprint) = {
            let users = self.users.read();
            let fingerprint = users.cache.fingerprint(caller, origin);
            if let Some(auth_result) = users.cache.lookup(&fingerprint, Instant::now()) {
                return Ok(auth_result);
            }
            // The lock must be free during a slow hash.
            (Arc::clone(&users), fingerprint)
        };
        if origin.is_none()
            && let Some(auth_result) = users.recheck(caller, &self.key)
        {
            users.cache.insert(fingerprint, auth_result, Instant::now());
            return Ok(auth_result);
        }
        let attempts = match origin.is_some_and(Origin::is_node) {
            true => &users.node_attempts,
            false => &self.attempts,
        };
        self.check_rate_limit(attempts, caller, origin)?;
        let proven = users.compare_proven(caller, &self.key);
        // A guess that differs from the proven password counts at once, or many could be made in
        // parallel. Its refusal still takes the time of a slow hash.
        let is_counted = proven == Some(AuthResult::Invalid);
        if is_counted && let Some(origin) = origin {
            let is_new = users.cache.is_new_guess(fingerprint, Instant::now());
            if is_new {
                attempts.failed(origin, caller.username(), Instant::now());
            }
        }
        let mut auth_result = match users.compare_plain(caller) {
            Some(permissions) => AuthResult::Valid(permissions),
            None => proven.unwrap_or(AuthResult::Invalid),
        };
        if auth_result == AuthResult::Invalid
            && let Some(hash) = users.slow_hash_for(caller)
        {
            let is_client = origin.is_some_and(|origin| !origin.is_node());
            let _permit = self.hash_queue.acquire(is_client, waiting_max)?;
            // Another request of the same client may have been checked during the wait.
            if let Some(cached) = users.cache.lookup(&fingerprint, Instant::now()) {
                return Ok(cached);
            }
            if !is_counted {
                self.check_rate_limit(attempts, caller, origin)?;
            }
            let fits = hash.fits(caller.password());
            // A name without a slow hash has borrowed another user's, which must not let it in.
            let owner = users.named.get(caller.username()).filter(|user| user.is_hashed());
            if fits && let Some(user) = owner {
                users.prove(caller, &self.key);
                auth_result = AuthResult::Valid(user.permissions);
            }
        }
        let now = Instant::now();
        if auth_result == AuthResult::Invalid
            && let Some(origin) = origin
        {
            if !is_counted {
                attempts.failed(origin, caller.username(), now);
            }
            self.audit(caller, Some(origin), Refusal::Credentials);
        }
        users.cache.insert(fingerprint, auth_result, now);
        Ok(auth_result)
    }

    fn check_rate_limit(
        &self,
        attempts: &Attempts,
        caller: &Credentials,
        origin: Option<Origin>,
    ) -> Result<(), Duration> {
        let wait =
            origin.and_then(|origin| attempts.wait(origin, caller.username(), Instant::now()));
        let Some(wait) = wait else { return Ok(()) };
        self.audit(caller, origin, Refusal::RateLimit);
        Err(wait)
    }
}
