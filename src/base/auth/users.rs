//! The users of one version of the credentials file, prepared for fast checks.
//!
//! `AccessControl` builds a new [`Users`] whenever the file changes, and `authenticator` checks
//! passwords against it. *Everybody* is the entry `*`, whose rights all callers have. *Grants* are
//! rights on single tables, and a user who is limited by them is *restricted*. A *slow hash* is the
//! Argon2 hash that the file may hold instead of a password.

use super::attempts::Attempts;
use super::cache::CredentialCache;
use super::password::{Password, PasswordHash};
use super::roles::{Combinations, LazyGrants, Role};
use super::{CredentialFile, Credentials, EVERYBODY, Permissions};
use crate::config::TransactionMode;
use crate::sys::random;
use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

pub(super) struct User {
    /// `None` if nobody can log in as this user.
    pub password: Option<Secret>,
    /// Set once the slow hash has accepted a password.
    pub proven: OnceLock<Proven>,
    pub permissions: Permissions,
    /// The user's grants together with everybody's. `None` if the user is not restricted.
    pub grants: Option<Arc<LazyGrants>>,
    /// When the user expires, in microseconds since the Unix epoch.
    pub expires_us: Option<i64>,
    pub transaction_mode: Option<TransactionMode>,
}

/// Fast hashes of a password.
#[derive(Clone)]
pub(super) struct Proven {
    /// With the key of this process.
    pub keyed: blake3::Hash,
    /// As in [`Secret::Plain`], and so equal on all nodes.
    pub plain: blake3::Hash,
}

/// A password as it is kept in memory.
pub(super) enum Secret {
    Plain(blake3::Hash),
    Hashed(PasswordHash),
}

/// The users of one version of the file.
pub(super) struct Users {
    pub everybody: Permissions,
    pub everybodys_grants: Option<Arc<LazyGrants>>,
    /// The names that have had grants in any version since the start. A request may outlast the
    /// grants that admitted it, so the requests of these users are checked again when they run.
    pub ever_restricted: HashSet<String>,
    pub was_everybody_restricted: bool,
    /// When users expire, in order.
    pub expiries_us: Vec<i64>,
    /// Everybody's mode, which applies to users without one of their own.
    pub transaction_mode: Option<TransactionMode>,
    pub named: HashMap<String, User>,
    /// The names that the previous version of the file had, and this one lacks.
    pub removed: HashSet<String>,
    /// The slow hashes of all users.
    hashes: Vec<PasswordHash>,
    pub cache: CredentialCache,
    /// Counts the wrong passwords that other nodes forward. A new file resets the counts, because a
    /// node that got the file earlier has sent passwords that only seemed wrong.
    pub node_attempts: Attempts,
    /// The secret with which `slow_hash_for` picks a hash for a name that has none.
    key: [u8; blake3::KEY_LEN],
}

impl User {
    pub fn is_hashed(&self) -> bool {
        matches!(self.password, Some(Secret::Hashed(_)))
    }
}

impl Users {
    pub fn of(file: &CredentialFile) -> io::Result<Users> {
        // If two entries have the same name, the later one is valid.
        let everybody = file.entries.iter().rfind(|entry| entry.username == EVERYBODY);
        let common = everybody.map(|entry| entry.role.clone()).unwrap_or_default();
        let mut combinations = Combinations::default();
        let mut resolve = |own: &Role| {
            let mut role = common.clone();
            role.add(own);
            match combinations.grants(role) {
                None => (own.permissions, None),
                grants => (own.permissions.with(Permissions::GRANTED), grants),
            }
        };
        let (permissions, everybodys_grants) = resolve(&common);
        let mut users = Users {
            everybody: permissions,
            ever_restricted: HashSet::new(),
            was_everybody_restricted: everybodys_grants.is_some(),
            everybodys_grants,
            expiries_us: file.entries.iter().filter_map(|entry| entry.expires_us).collect(),
            transaction_mode: everybody.and_then(|entry| entry.transaction_mode),
            named: HashMap::new(),
            removed: HashSet::new(),
            hashes: Vec::new(),
            cache: CredentialCache::new(random::bytes()?),
            node_attempts: Attempts::new(random::bytes()?, Instant::now()),
            key: random::bytes()?,
        };
        users.expiries_us.sort_unstable();
        for entry in file.entries.iter().filter(|entry| entry.username != EVERYBODY) {
            let password = entry.password.as_ref().map(|password| match password {
                Password::Plain(text) => Secret::Plain(blake3::hash(text.as_bytes())),
                Password::Hashed(hash) => Secret::Hashed(hash.clone()),
            });
            let (mut permissions, grants) = resolve(&entry.role);
            let expires_us = entry.expires_us;
            if expires_us.is_some() {
                permissions = permissions.with(Permissions::EXPIRING);
            }
            if grants.is_some() {
                users.ever_restricted.insert(entry.username.clone());
            }
            let user = User {
                password,
                proven: OnceLock::new(),
                permissions,
                grants,
                expires_us,
                transaction_mode: entry.transaction_mode,
            };
            users.named.insert(entry.username.clone(), user);
        }
        let hashes = users.named.values().filter_map(|user| match &user.password {
            Some(Secret::Hashed(hash)) => Some(hash.clone()),
            _ => None,
        });
        users.hashes = hashes.collect();
        Ok(users)
    }

    /// The permissions of the user, if its password is plain text and the caller has it.
    pub fn compare_plain(&self, caller: &Credentials) -> Option<Permissions> {
        // Compared if the name is unknown, so that an unknown name takes as long as a wrong
        // password. No password has this hash.
        const NO_HASH: blake3::Hash = blake3::Hash::from_bytes([0; blake3::OUT_LEN]);
        let user = self.named.get(caller.username());
        let expected = match user.and_then(|user| user.password.as_ref()) {
            Some(Secret::Plain(hash)) => *hash,
            _ => NO_HASH,
        };
        // Comparing two hashes always takes the same time, so that the time says nothing about the
        // right password.
        let is_right = blake3::hash(caller.password().as_bytes()) == expected;
        user.filter(|_| is_right).map(|user| user.permissions)
    }

    /// The slow hash to compute before the caller is refused. A name without one borrows another
    /// user's, so that the time does not tell which names exist. `None` if no user has one.
    pub fn slow_hash_for(&self, caller: &Credentials) -> Option<&PasswordHash> {
        if let Some(User { password: Some(Secret::Hashed(hash)), .. }) =
            self.named.get(caller.username())
        {
            return Some(hash);
        }
        // A name always gets the same hash, so its time is as steady as that of a real user.
        let chosen = blake3::keyed_hash(&self.key, caller.username().as_bytes()).as_bytes()[0];
        self.hashes.get(usize::from(chosen) % self.hashes.len().max(1))
    }
}
