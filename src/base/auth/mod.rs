//! Access control: the users of the credentials file (`-auth`), their passwords and permissions.
//!
//! Reading order: `caller` (a client's credentials), `operation` (what nodes ask of each other),
//! `password`, `file` and `roles` (what the file holds), `cache` (what was checked lately),
//! `attempts` (who guesses too much), `hash_queue` (who waits for a slow hash), this file
//! (decides), `names` (audit lines), `recheck`. All threads share it. When the file changes, all
//! users are replaced at once.
//!
//! Access is checked in two places: `api::front` checks a client's request, and
//! `coordinator::routing::inbound` checks what another node forwards. No password may reach the
//! log, so that every type that holds one hides it in `Debug`.

mod attempts;
mod cache;
mod caller;
mod file;
mod hash_queue;
mod names;
mod operation;
pub mod password;
mod recheck;
mod roles;

#[doc(hidden)]
pub use crate::released::auth::Permission as ReleasedPermission;
pub use attempts::Origin;
pub use caller::{CREDENTIAL_BYTES_MAX, Callers, Credentials};
pub use file::{CredentialFile, FileError};
pub use operation::Operation;

use crate::config::TransactionMode;
use crate::sys::{clock, random};
use attempts::Attempts;
use cache::{AuthResult, CredentialCache};
use hash_queue::{HashQueue, WAITING_MAX, WAITING_MAX_FOR_EDGES};
use names::Refusal;
use parking_lot::RwLock;
use password::{Password, PasswordHash};
use roles::{Combinations, LazyGrants, Role};
use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use std::{fmt, io};

/// The name of the entry whose permissions everybody has, with or without credentials.
const EVERYBODY: &str = "*";

/// What a user may be permitted to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Everything.
    All,
    /// Bring a voting node into the cluster.
    Join,
    /// Bring a read replica into the cluster.
    JoinReadOnly,
    Remove,
    Execute,
    Query,
    Status,
    Ready,
    Backup,
    Load,
    Snapshot,
    LeaderOps,
    Ui,
    /// Follow the changes of all tables.
    Changes,
    /// List and cancel what all users run.
    Activity,
    /// Follow the cluster as an edge replica.
    Replicate,
}

/// The names in the file. One permission has two names.
const NAMES: [(&str, Permission); 17] = [
    ("all", Permission::All),
    ("join", Permission::Join),
    ("join-read-only", Permission::JoinReadOnly),
    ("join-read-replica", Permission::JoinReadOnly),
    ("remove", Permission::Remove),
    ("execute", Permission::Execute),
    ("query", Permission::Query),
    ("status", Permission::Status),
    ("ready", Permission::Ready),
    ("backup", Permission::Backup),
    ("load", Permission::Load),
    ("snapshot", Permission::Snapshot),
    ("leader-ops", Permission::LeaderOps),
    ("ui", Permission::Ui),
    ("changes", Permission::Changes),
    ("activity", Permission::Activity),
    ("replicate", Permission::Replicate),
];

impl Permission {
    pub fn from_name(name: &str) -> Option<Permission> {
        NAMES.iter().find(|(known, _)| *known == name).map(|(_, permission)| *permission)
    }

    fn bit(self) -> u32 {
        1 << self as u16
    }
}

/// A set of permissions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Permissions(u32);

impl Permissions {
    /// The user has grants on tables.
    const GRANTED: Permissions = Permissions(1 << 30);
    /// The user expires at some time.
    const EXPIRING: Permissions = Permissions(1 << 31);

    fn of(list: &[Permission]) -> Permissions {
        Permissions(list.iter().fold(0, |bits, permission| bits | permission.bit()))
    }

    fn from_name(name: &str) -> Option<Permissions> {
        Permission::from_name(name).map(|it| Permissions(it.bit()))
    }

    fn unknown(name: &str) -> String {
        let known = NAMES.map(|(name, _)| name).join(", ");
        format!("there is no permission {name:?}; there are {known}")
    }

    fn has(self, mark: Permissions) -> bool {
        self.0 & mark.0 != 0
    }

    /// Grants admit to all routes with SQL, where each statement is judged.
    fn admit(self, needed: Permissions) -> bool {
        let sql = Permissions::of(&[Permission::Query, Permission::Execute]);
        self.include(needed) || self.has(Permissions::GRANTED) && self.with(sql).include(needed)
    }

    fn with(self, more: Permissions) -> Permissions {
        Permissions(self.0 | more.0)
    }

    fn include(self, needed: Permissions) -> bool {
        self.0 & Permission::All.bit() != 0 || self.0 & needed.0 == needed.0
    }
}

/// Whether a caller may do something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessDecision {
    Permitted,
    Refused,
    /// The password was not checked: too many wrong ones came from there, or too many are being
    /// checked. The caller may ask again after this time.
    Later(Duration),
}

struct User {
    /// `None` if nobody can log in as this user.
    password: Option<Secret>,
    /// A fast hash of the password, once the slow one has accepted it.
    proven: OnceLock<blake3::Hash>,
    permissions: Permissions,
    /// With those of everybody.
    grants: Option<Arc<LazyGrants>>,
    /// Its own entry has the permission `changes`, and no grants.
    sees_all_changes: bool,
    /// Microseconds since the Unix epoch.
    expires_us: Option<i64>,
    transaction_mode: Option<TransactionMode>,
}

/// A password as it is kept in memory.
enum Secret {
    Plain(blake3::Hash),
    Hashed(PasswordHash),
}

/// The users of one version of the file.
struct Users {
    everybody: Permissions,
    everybodys_grants: Option<Arc<LazyGrants>>,
    /// The names that have had grants in any version since the start. Requests that were admitted
    /// by grants may outlast them; those of all other users need no second check.
    ever_restricted: HashSet<String>,
    was_everybody_restricted: bool,
    /// When users expire, in order.
    expiries_us: Vec<i64>,
    /// That of the entry for everybody.
    transaction_mode: Option<TransactionMode>,
    named: HashMap<String, User>,
    /// The names that only the version before had.
    removed: HashSet<String>,
    /// The slow hashes of all users.
    hashes: Vec<PasswordHash>,
    cache: CredentialCache,
    /// The wrong guesses through other nodes. They end with the file, because a node that was given
    /// a new file earlier sends passwords that only seem wrong.
    node_attempts: Attempts,
    key: [u8; blake3::KEY_LEN],
}

/// Decides whether a caller may do something.
pub struct AccessControl {
    /// `None` without a credentials file: everybody may do everything.
    guard: Option<Guard>,
}

struct Guard {
    users: RwLock<Arc<Users>>,
    /// How often the users were replaced.
    version: AtomicU64,
    attempts: Attempts,
    /// For [`User::proven`].
    key: [u8; blake3::KEY_LEN],
    hash_queue: HashQueue,
}

impl fmt::Debug for AccessControl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_on() { "AccessControl(on)" } else { "AccessControl(off)" })
    }
}

impl AccessControl {
    /// Access control without a credentials file: everybody may do everything.
    pub fn off() -> AccessControl {
        AccessControl { guard: None }
    }

    /// Access control that permits only what the file permits.
    ///
    /// # Errors
    /// The operating system gives no random numbers.
    pub fn of(file: &CredentialFile) -> io::Result<AccessControl> {
        let guard = Guard {
            users: RwLock::new(Arc::new(Users::of(file)?)),
            version: AtomicU64::new(0),
            attempts: Attempts::new(random::bytes()?, Instant::now()),
            key: random::bytes()?,
            hash_queue: HashQueue::default(),
        };
        Ok(AccessControl { guard: Some(guard) })
    }

    /// Replaces all users by those of a new file, and forgets whose password was right. Without
    /// access control it does nothing.
    ///
    /// # Errors
    /// The operating system gives no random numbers. Nothing has changed then.
    pub fn replace(&self, file: &CredentialFile) -> io::Result<()> {
        if let Some(guard) = &self.guard {
            let mut users = Users::of(file)?;
            let mut current = guard.users.write();
            users.inherit(&current);
            users.ever_restricted.extend(current.ever_restricted.iter().cloned());
            users.was_everybody_restricted |= current.was_everybody_restricted;
            guard.version.fetch_add(1 + current.expiries_us.len() as u64, Ordering::Release);
            *current = Arc::new(users);
        }
        Ok(())
    }

    /// Rises whenever the users are replaced, or one expires. Whoever lets a client in for long
    /// must check it again then.
    pub fn version(&self) -> u64 {
        let Some(guard) = &self.guard else { return 0 };
        let users = guard.users.read();
        let expired = users.expiries_us.partition_point(|at| *at <= clock::wall_us());
        guard.version.load(Ordering::Acquire) + expired as u64
    }

    pub fn is_on(&self) -> bool {
        self.guard.is_some()
    }

    /// Whether `caller` has all `needed` permissions. A caller with a wrong password still has the
    /// permissions of everybody. `origin` is where the password comes from; `None` if it has
    /// passed the rate limit before. Grants on tables stand for `query` and `execute` here; the
    /// coordinator enforces them.
    ///
    /// It may block for the time of some slow hashes, but only the first time for each caller.
    #[doc(hidden)]
    pub fn authorize(
        &self,
        caller: &Credentials,
        origin: Option<Origin>,
        needed: &[Permission],
    ) -> AccessDecision {
        let Some(guard) = &self.guard else { return AccessDecision::Permitted };
        let needed = Permissions::of(needed);
        let everybody = guard.users.read().everybody;
        if everybody.include(needed) {
            return AccessDecision::Permitted;
        }
        // The grants of everybody are not for a wrong password: they would hide it from its client.
        let own = match caller.is_anonymous() {
            true => Ok(Some(Permissions::default())),
            false if needed == Permissions::of(&[Permission::Replicate]) => {
                guard.authenticate_within(caller, origin, WAITING_MAX_FOR_EDGES)
            }
            false => guard.authenticate(caller, origin),
        };
        match own {
            Err(wait) => AccessDecision::Later(wait),
            Ok(Some(own)) if everybody.with(own).admit(needed) => AccessDecision::Permitted,
            Ok(_) => AccessDecision::Refused,
        }
    }

    /// Whether the caller for whom another node asks has the permission `activity`.
    #[doc(hidden)]
    pub fn permits_activity(&self, callers: &Callers) -> bool {
        let caller = callers.as_slice().first().cloned().unwrap_or_default();
        self.authorize(&caller, None, &[Permission::Activity]) == AccessDecision::Permitted
    }

    /// For a request that everybody may make, but whose response shows whether its password is
    /// right: counts a wrong one as a guess.
    #[doc(hidden)]
    pub fn count_guess(&self, caller: &Credentials, origin: Origin) -> AccessDecision {
        let Some(guard) = &self.guard else { return AccessDecision::Permitted };
        if caller.is_anonymous() {
            return AccessDecision::Permitted;
        }
        match guard.authenticate(caller, Some(origin)) {
            Ok(_) => AccessDecision::Permitted,
            Err(wait) => AccessDecision::Later(wait),
        }
    }

    /// Whether a client has the name and password of a user. Costs as much as `authorize`.
    pub fn knows(&self, caller: &Credentials, origin: Origin) -> bool {
        let Some(guard) = &self.guard else { return false };
        !caller.is_anonymous() && matches!(guard.authenticate(caller, Some(origin)), Ok(Some(_)))
    }

    /// The mode that the file sets for the caller. It grants no right, so the name is enough: to
    /// check the password here would let a client test passwords past the rate limit.
    #[doc(hidden)]
    pub fn transaction_mode(&self, callers: &Callers) -> Option<TransactionMode> {
        let users = self.guard.as_ref()?.users.read();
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

impl Guard {
    /// Whether a caller who has been admitted is a user.
    fn is_known(&self, caller: &Credentials) -> bool {
        !caller.is_anonymous() && matches!(self.authenticate(caller, None), Ok(Some(_)))
    }

    /// The permissions of the user whose name and password the caller has, unless it has expired.
    ///
    /// # Errors
    /// The password was not checked. The caller must wait for this time.
    fn authenticate(
        &self,
        caller: &Credentials,
        origin: Option<Origin>,
    ) -> Result<AuthResult, Duration> {
        self.authenticate_within(caller, origin, WAITING_MAX)
    }

    /// The same for a client that does not wait for a slow hash behind `waiting_max` others.
    fn authenticate_within(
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
        let auth_result = self.check_password(caller, origin, waiting_max)?;
        if auth_result.is_some_and(|own| own.has(Permissions::EXPIRING)) && has_expired() {
            self.audit(caller, origin, Refusal::Expired);
            return Ok(None);
        }
        Ok(auth_result)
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
        let is_client = origin.is_some_and(|origin| !origin.is_node());
        self.may_guess(attempts, caller, origin)?;
        let proven = users.compare_proven(caller, &self.key);
        // A guess that the fast comparison refutes counts at once, or many could be made together.
        // It still takes the time of a slow hash.
        let is_counted = proven == Some(None);
        if let Some(origin) = origin.filter(|_| is_counted)
            && users.cache.is_new_guess(fingerprint, Instant::now())
        {
            attempts.failed(origin, caller.username(), Instant::now());
        }
        let auth_result = match users.compare_plain(caller).or(proven.flatten()) {
            Some(permissions) => Some(permissions),
            None => match users.slow_hash_for(caller) {
                None => None,
                Some(hash) => {
                    let _permit = self.hash_queue.acquire(is_client, waiting_max)?;
                    // The same client may have sent several requests at the same time.
                    let now = Instant::now();
                    if let Some(auth_result) = users.cache.lookup(&fingerprint, now) {
                        return Ok(auth_result);
                    }
                    if !is_counted {
                        self.may_guess(attempts, caller, origin)?;
                    }
                    let fits = hash.fits(caller.password());
                    match users.named.get(caller.username()) {
                        Some(user) if fits && user.is_hashed() => {
                            users.prove(caller, &self.key);
                            Some(user.permissions)
                        }
                        _ => None,
                    }
                }
            },
        };
        let now = Instant::now();
        if auth_result.is_none()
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

    fn may_guess(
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

impl User {
    fn is_hashed(&self) -> bool {
        matches!(self.password, Some(Secret::Hashed(_)))
    }
}

impl Users {
    fn of(file: &CredentialFile) -> io::Result<Users> {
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
            let transaction_mode = entry.transaction_mode;
            if expires_us.is_some() {
                permissions = permissions.with(Permissions::EXPIRING);
            }
            if grants.is_some() {
                users.ever_restricted.insert(entry.username.clone());
            }
            let sees_all_changes = entry.role.tables.is_empty()
                && permissions.include(Permissions::of(&[Permission::Changes]));
            let user = User {
                sees_all_changes,
                password,
                proven: OnceLock::new(),
                permissions,
                grants,
                expires_us,
                transaction_mode,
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
    fn compare_plain(&self, caller: &Credentials) -> Option<Permissions> {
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

    /// The slow hash that must be computed before the caller is refused: that of its user, or one
    /// of another user if it has none. So the time does not tell which names exist.
    fn slow_hash_for(&self, caller: &Credentials) -> Option<&PasswordHash> {
        if let Some(User { password: Some(Secret::Hashed(hash)), .. }) =
            self.named.get(caller.username())
        {
            return Some(hash);
        }
        // Always the same one for a name, as if it was its own.
        let chosen = blake3::keyed_hash(&self.key, caller.username().as_bytes()).as_bytes()[0];
        self.hashes.get(usize::from(chosen) % self.hashes.len().max(1))
    }
}

/// The user in whose name this node asks other nodes (`-join-as`). Clones share it.
#[derive(Clone, Debug, Default)]
pub struct OwnUser(Arc<RwLock<Credentials>>);

impl OwnUser {
    pub fn new(credentials: Credentials) -> OwnUser {
        OwnUser(Arc::new(RwLock::new(credentials)))
    }

    pub fn get(&self) -> Credentials {
        self.0.read().clone()
    }

    pub fn set(&self, credentials: Credentials) {
        *self.0.write() = credentials;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(file: &str) -> AccessControl {
        let file = CredentialFile::parse(file.as_bytes()).expect("a valid file");
        AccessControl::of(&file).expect("random numbers")
    }

    fn caller(username: &str, password: &str) -> Credentials {
        Credentials::new(username.to_owned(), password.to_owned()).expect("short")
    }

    fn permits(access: &AccessControl, caller: &Credentials, needed: &[Permission]) -> bool {
        access.authorize(caller, None, needed) == AccessDecision::Permitted
    }

    const FILE: &str = r#"[
        {"username": "*", "password": "star", "perms": ["ready"]},
        {"username": "root", "password": "r", "perms": ["all"]},
        {"username": "reader", "password": "p", "perms": ["query", "no-such-permission"]},
        {"username": "bare"},
        {"username": "open", "password": "", "perms": ["query"]},
        {"username": "twice", "password": "old", "perms": ["all"]},
        {"username": "twice", "password": "new", "perms": ["query"]}
    ]"#;

    #[test]
    fn without_a_file_everybody_may_do_everything() {
        let access = AccessControl::off();
        assert!(
            !access.is_on() && permits(&access, &Credentials::anonymous(), &[Permission::Remove])
        );
        assert!(access.permits_all(&Callers::default(), Operation::Load));
    }

    #[test]
    fn a_caller_has_the_permissions_of_its_user_and_of_everybody() {
        use Permission::{Execute, Query, Ready, Remove};
        let access = access(FILE);
        assert!(access.is_on());
        for (username, password, needed, expected) in [
            // The permissions of everybody need no password, and a wrong one does not matter.
            ("", "", &[Ready][..], true),
            ("reader", "wrong", &[Ready], true),
            ("stranger", "x", &[Ready], true),
            ("", "", &[Query], false),
            // Nobody can log in as `*`, even with its password.
            ("*", "star", &[Query], false),
            ("reader", "p", &[Query], true),
            ("reader", "p", &[Execute], false),
            ("reader", "p", &[Query, Execute], false),
            ("reader", "p", &[Query, Ready], true),
            ("root", "r", &[Query, Execute, Remove], true),
            // Name and password must match exactly.
            ("reader", "P", &[Query], false),
            ("reader", "", &[Query], false),
            ("reader", "p ", &[Query], false),
            ("Reader", "p", &[Query], false),
            ("stranger", "p", &[Query], false),
            // An entry inherits neither the password nor the permissions of the entry before.
            ("bare", "p", &[Query], false),
            ("bare", "", &[Query], false),
            ("open", "", &[Query], true),
            ("open", "p", &[Query], false),
            // The later of two entries with the same name is valid.
            ("twice", "old", &[Query], false),
            ("twice", "new", &[Query], true),
            ("twice", "new", &[Execute], false),
        ] {
            assert_eq!(
                permits(&access, &caller(username, password), needed),
                expected,
                "{username}:{password} {needed:?}"
            );
        }
    }

    #[test]
    fn a_permission_includes_no_other_permission() {
        let all = NAMES.map(|(_, permission)| permission);
        for (name, own) in NAMES {
            let access =
                access(&format!(r#"[{{"username": "u", "password": "p", "perms": ["{name}"]}}]"#));
            for permission in all {
                let expected = own == Permission::All || own == permission;
                assert_eq!(
                    permits(&access, &caller("u", "p"), &[permission]),
                    expected,
                    "{name} {permission:?}"
                );
            }
        }
    }

    #[test]
    fn a_request_for_several_users_needs_the_permission_of_each() {
        let access = access(FILE);
        let callers = |list: &[(&str, &str)]| {
            let mut callers = Callers::default();
            assert!(
                list.iter().all(|(username, password)| callers.add(&caller(username, password), 9))
            );
            callers
        };
        for (list, expected) in [
            (&[][..], false),
            (&[("", "")], false),
            (&[("reader", "p")], true),
            (&[("reader", "p"), ("root", "r")], true),
            (&[("reader", "p"), ("", "")], false),
            (&[("root", "r"), ("reader", "wrong")], false),
        ] {
            assert_eq!(access.permits_all(&callers(list), Operation::Query), expected, "{list:?}");
        }
    }

    #[test]
    fn debug_output_never_shows_a_password() {
        let file =
            CredentialFile::parse(br#"[{"username": "u", "password": "s3cret", "perms": []}]"#)
                .expect("valid");
        let callers = Callers::from(caller("u", "s3cret"));
        let shown = format!(
            "{file:?} {callers:?} {:?} {:#?}",
            AccessControl::of(&file).expect("random numbers"),
            caller("u", "s3cret")
        );
        assert!(!shown.contains("s3cret"), "{shown}");
    }

    /// A file with hashed and plain passwords. Each password is the name, and the hashes are cheap.
    fn mixed() -> CredentialFile {
        let hash = |name| password::hash_at_cost(name, 64, 1).expect("random numbers");
        let text = format!(
            r#"[{{"username": "ann", "password": "{}", "perms": ["query"]}},
                {{"username": "bob", "password": "{}", "perms": ["all"]}},
                {{"username": "plain", "password": "plain", "perms": ["query"]}},
                {{"username": "bare"}}]"#,
            hash("ann"),
            hash("bob")
        );
        CredentialFile::parse(text.as_bytes()).expect("valid")
    }

    fn client(address: &str) -> Option<Origin> {
        Some(Origin::new(address.parse().expect("an address")))
    }

    #[test]
    fn a_hashed_password_permits_but_the_hash_itself_does_not() {
        let file = mixed();
        let access = AccessControl::of(&file).expect("random numbers");
        let users = Arc::clone(&access.guard.as_ref().expect("on").users.read());
        let here = client("10.0.0.1");
        for name in ["ann", "bob", "plain"] {
            // The second time it is cached.
            for _ in 0..2 {
                let right = access.authorize(&caller(name, name), here, &[Permission::Query]);
                assert_eq!(right, AccessDecision::Permitted, "{name}");
                let wrong = access.authorize(&caller(name, "x"), here, &[Permission::Query]);
                assert_eq!(wrong, AccessDecision::Refused, "{name}");
            }
        }
        assert_eq!(
            access.authorize(&caller("ann", "ann"), here, &[Permission::Load]),
            AccessDecision::Refused
        );
        assert!(file.credentials_of("plain").is_ok());
        assert!(file.credentials_of("ann").is_err_and(|lacks| lacks.contains("not its hash")));
        // Whatever the name, a refusal costs one slow hash.
        for name in ["ann", "plain", "bare", "nobody", ""] {
            assert!(users.slow_hash_for(&caller(name, "x")).is_some(), "{name}");
        }
        let text = r#"[{"username": "ann", "password": "$argon2id$v=19$x"}]"#;
        let error = CredentialFile::parse(text.as_bytes()).expect_err("a damaged hash").to_string();
        assert!(error.starts_with("entry 1 (user \"ann\"): the hash of its password is damaged"));
    }

    #[test]
    fn guessing_becomes_slow_but_does_not_lock_out_others() {
        let access = AccessControl::of(&mixed()).expect("random numbers");
        let (here, there) = (client("10.0.0.1"), client("10.0.0.2"));
        let check = |name: &str, password: &str, from| {
            access.authorize(&caller(name, password), from, &[Permission::Query])
        };
        assert_eq!(check("ann", "ann", here), AccessDecision::Permitted);
        // The same wrong password is not a new guess.
        for _ in 0..100 {
            assert_eq!(check("ann", "old", here), AccessDecision::Refused);
        }
        let refused =
            (0..100).filter(|n| check("ann", &n.to_string(), here) == AccessDecision::Refused);
        assert!((5..20).contains(&refused.count()));
        assert!(
            matches!(check("ann", "more", here), AccessDecision::Later(wait) if !wait.is_zero())
        );
        assert_eq!(check("ann", "ann", here), AccessDecision::Permitted, "it is known from there");
        assert_eq!(check("ann", "ann", there), AccessDecision::Permitted);
        // Other nodes forward what they have checked themselves.
        for n in 0..100 {
            assert_eq!(check("ann", &n.to_string(), None), AccessDecision::Refused);
        }
    }

    #[test]
    fn a_new_file_is_valid_at_once() {
        let access = AccessControl::of(&mixed()).expect("random numbers");
        let here = client("10.0.0.1");
        let check = |name| access.authorize(&caller(name, name), here, &[Permission::Query]);
        assert_eq!(
            (check("ann"), check("new")),
            (AccessDecision::Permitted, AccessDecision::Refused)
        );
        let text = r#"[{"username": "new", "password": "new", "perms": ["query"]}]"#;
        let file = CredentialFile::parse(text.as_bytes()).expect("valid");
        access.replace(&file).expect("random numbers");
        assert_eq!(
            (check("ann"), check("new")),
            (AccessDecision::Refused, AccessDecision::Permitted)
        );
        AccessControl::off().replace(&file).expect("nothing happens");
    }

    #[test]
    fn who_was_let_in_is_checked_again_without_a_slow_hash() {
        let mut file = mixed();
        let access = AccessControl::of(&file).expect("random numbers");
        let check =
            |name, origin| access.authorize(&caller(name, name), origin, &[Permission::Query]);
        for name in ["ann", "bob"] {
            assert_eq!(check(name, client("10.0.0.1")), AccessDecision::Permitted);
        }
        file.entries.retain(|entry| entry.username != "bob");
        access.replace(&file).expect("random numbers");
        let guard = access.guard.as_ref().expect("on");
        let recheck =
            |name, password| guard.users.read().recheck(&caller(name, password), &guard.key);
        assert!(matches!(recheck("ann", "ann"), Some(Some(_))));
        assert_eq!((recheck("bob", "bob"), recheck("ann", "x")), (Some(None), None));
        assert_eq!(
            (check("ann", None), check("bob", None)),
            (AccessDecision::Permitted, AccessDecision::Refused)
        );

        // With another hash, the old password proves nothing.
        let other = mixed().entries.into_iter().find(|entry| entry.username == "bob");
        let ann = file.entries.iter_mut().find(|entry| entry.username == "ann").expect("listed");
        ann.password = other.expect("listed").password;
        access.replace(&file).expect("random numbers");
        assert_eq!(check("ann", None), AccessDecision::Refused);
    }

    #[test]
    fn guesses_through_a_node_have_an_account_of_their_own_until_the_file_changes() {
        let file = r#"[{"username": "ann", "password": "a", "perms": ["query"]}]"#;
        let (access, address) = (access(file), "10.0.0.1".parse().expect("valid"));
        let check = |password: &str, origin| {
            access.authorize(&caller("ann", password), Some(origin), &[Permission::Query])
        };
        let mut guesses =
            (0..1000).map(|guess| check(&guess.to_string(), Origin::of_node(address)));
        assert!(guesses.any(|verdict| matches!(verdict, AccessDecision::Later(_))));
        assert_eq!(check("a", Origin::new(address)), AccessDecision::Permitted);
        access
            .replace(&CredentialFile::parse(file.as_bytes()).expect("valid"))
            .expect("random numbers");
        assert_eq!(check("a", Origin::of_node(address)), AccessDecision::Permitted);
    }

    #[test]
    fn edge_replicas_leave_room_in_the_queue_and_need_one_slow_hash_each() {
        let access = AccessControl::of(&mixed()).expect("random numbers");
        let waiting = access.guard.as_ref().expect("on").hash_queue.waiting();
        let check = |password: &str, address| {
            access.authorize(&caller("ann", password), client(address), &[Permission::Query])
        };
        waiting.store(WAITING_MAX_FOR_EDGES, Ordering::Relaxed);
        let verdict =
            access.authorize(&caller("ann", "ann"), client("10.0.0.1"), &[Permission::Replicate]);
        assert_eq!(
            (verdict, check("ann", "10.0.0.1")),
            (AccessDecision::Later(hash_queue::BUSY_WAIT), AccessDecision::Permitted)
        );

        waiting.store(WAITING_MAX, Ordering::Relaxed);
        assert_eq!(check("ann", "10.0.0.2"), AccessDecision::Permitted);
        // An old password counts once, but a full queue gives no free guesses.
        (0..20).for_each(|_| _ = check("old", "10.0.0.4"));
        assert_eq!(check("ann", "10.0.0.4"), AccessDecision::Permitted);
        (0..10).for_each(|guess| _ = check(&guess.to_string(), "10.0.0.3"));
        assert!(matches!(check("ann", "10.0.0.3"), AccessDecision::Later(_)));
    }

    #[test]
    fn users_with_the_same_roles_share_their_grants() {
        let access = access(
            r#"[{"role": "r", "tables": {"t": ["read"]}}, {"username": "a", "password": "p", "roles": ["r"]},
                {"username": "b", "password": "p", "roles": ["r"]}]"#,
        );
        let [a, b] =
            ["a", "b"].map(|name| access.grants_on_changes(&caller(name, "p")).expect("a role"));
        assert!(Arc::ptr_eq(&a, &b));
    }

    #[test]
    fn many_first_requests_of_one_client_compute_one_hash() {
        let access = AccessControl::of(&mixed()).expect("random numbers");
        let here = client("10.0.0.1");
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..WAITING_MAX)
                .map(|_| {
                    scope.spawn(|| {
                        access.authorize(&caller("ann", "ann"), here, &[Permission::Query])
                    })
                })
                .collect();
            for thread in threads {
                assert_eq!(thread.join().expect("no panic"), AccessDecision::Permitted);
            }
        });
        let guard = access.guard.as_ref().expect("on");
        assert_eq!(guard.hash_queue.waiting().load(Ordering::Relaxed), 0);
    }
}
