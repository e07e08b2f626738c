//! Condenses the users, so that the leader can tell whether another node has the same ones. Order,
//! formatting and the names of roles do not count.
//!
//! A digest would let its reader test passwords. So it goes only where passwords go anyway: to the
//! leader. It must never be shown, logged, or sent as a response.

use super::permission::NAMES;
use super::roles::LazyGrants;
use super::users::{Secret, User, Users};
use super::{AccessControl, EVERYBODY, Permission, Permissions};
use crate::config::TransactionMode;
use byteorder::{ByteOrder, LE};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// Users share a slot if there are many, so that a digest always fits into one call.
const SLOTS: u64 = 701;

/// The sums over the users of one slot: of their rights, of their passwords as the file has them,
/// and of the passwords themselves. That of a hash is known once its user has logged in.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Slot(u64, u64, Option<u64>);

/// The users of one node.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsersDigest(BTreeMap<u64, Slot>);

/// How the users of two nodes differ, from the least certain to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UsersDifference {
    /// A password is stored in two ways, and one node does not know the password itself.
    Hashes,
    Passwords,
    /// Only one node has a user, or its rights, its expiry or its transaction mode differ.
    Rights,
}

impl fmt::Debug for UsersDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UsersDigest(<hidden>)")
    }
}

fn hash(parts: &[&[u8]]) -> u64 {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
    }
    LE::read_u64(hasher.finalize().as_bytes())
}

fn slot_of(name: &str) -> u64 {
    hash(&[name.as_bytes()]) % SLOTS
}

impl UsersDigest {
    fn add(&mut self, name: &str, Slot(rights, stored, password): Slot) {
        let sum = self.0.entry(slot_of(name)).or_insert(Slot(0, 0, Some(0)));
        let passwords = sum.2.zip(password).map(|(sum, more)| sum.wrapping_add(more));
        *sum = Slot(sum.0.wrapping_add(rights), sum.1.wrapping_add(stored), passwords);
    }

    fn difference_in(&self, other: &UsersDigest, slot: u64) -> Option<UsersDifference> {
        match (self.0.get(&slot), other.0.get(&slot)) {
            (Some(own), Some(other)) if own.0 == other.0 => match own.2.zip(other.2) {
                Some((own, other)) => (own != other).then_some(UsersDifference::Passwords),
                None => (own.1 != other.1).then_some(UsersDifference::Hashes),
            },
            (None, None) => None,
            _ => Some(UsersDifference::Rights),
        }
    }

    /// The most certain difference. `None`: the users are equal.
    pub fn difference(&self, other: &UsersDigest) -> Option<UsersDifference> {
        let slots = self.0.keys().chain(other.0.keys());
        slots.filter_map(|slot| self.difference_in(other, *slot)).max()
    }

    /// A number that changes with the file, but not with a login.
    pub fn file_version(&self) -> u64 {
        self.0.values().fold(0, |sum, slot| sum.wrapping_add(slot.0).wrapping_add(slot.1))
    }
}

impl Users {
    fn rights(&self, name: &str, user: Option<&User>) -> u64 {
        let held = user.map_or(self.everybody, |it| self.everybody.with(it.permissions));
        let has = |permission: Permission| held.include(Permissions::of(&[permission]));
        // By name, so that a release with more permissions has the same digest.
        let permissions: BTreeSet<&str> = match has(Permission::All) {
            true => BTreeSet::from([Permission::All.name()]),
            false => NAMES.iter().filter(|it| has(it.1)).map(|it| it.1.name()).collect(),
        };
        let grants = user.map_or(&self.everybodys_grants, |it| &it.grants);
        let mode = user.and_then(|it| it.transaction_mode).or(self.transaction_mode);
        hash(&[
            name.as_bytes(),
            Vec::from_iter(permissions).join(" ").as_bytes(),
            &grants.as_deref().map_or(0, LazyGrants::digest).to_le_bytes(),
            &user.and_then(|it| it.expires_us).unwrap_or(i64::MAX).to_le_bytes(),
            mode.map_or("", TransactionMode::name).as_bytes(),
        ])
    }

    fn digest(&self) -> UsersDigest {
        let mut digest = UsersDigest::default();
        digest.add(EVERYBODY, Slot(self.rights(EVERYBODY, None), 0, Some(0)));
        for (name, user) in &self.named {
            let of = |secret: &[u8]| hash(&[name.as_bytes(), secret]);
            let (stored, password) = match &user.password {
                None => (0, Some(0)),
                Some(Secret::Plain(plain)) => (of(plain.as_bytes()), Some(of(plain.as_bytes()))),
                Some(Secret::Hashed(slow)) => {
                    (of(slow.output()), user.proven.get().map(|it| of(it.plain.as_bytes())))
                }
            };
            digest.add(name, Slot(self.rights(name, Some(user)), stored, password));
        }
        digest
    }
}

impl AccessControl {
    fn users(&self) -> Option<Arc<Users>> {
        Some(Arc::clone(&self.authenticator.as_ref()?.users.read()))
    }

    /// `None` without a credentials file.
    pub fn digest(&self) -> Option<UsersDigest> {
        Some(self.users()?.digest())
    }

    /// This node's users in the slots in which `other` differs, in order.
    pub fn differing_names(&self, other: &UsersDigest) -> Vec<String> {
        let Some(users) = self.users() else { return Vec::new() };
        let own = users.digest();
        let names = users.named.keys().map(String::as_str).chain([EVERYBODY]);
        let differing = names.filter(|name| own.difference_in(other, slot_of(name)).is_some());
        BTreeSet::from_iter(differing).into_iter().map(str::to_owned).collect()
    }

    /// How many users have each transaction mode of their own.
    pub fn users_by_transaction_mode(&self) -> BTreeMap<&'static str, usize> {
        let mut counts = BTreeMap::new();
        let Some(users) = self.users() else { return counts };
        for mode in users.named.values().filter_map(|user| user.transaction_mode) {
            *counts.entry(mode.name()).or_default() += 1;
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::UsersDifference::{Hashes, Passwords, Rights};
    use super::*;
    use crate::auth::password::hash_at_cost;
    use crate::auth::{AccessDecision, CredentialFile, Credentials};
    use serde_json::{Value, json};

    fn node(users: Value) -> AccessControl {
        AccessControl::of(&CredentialFile::parse(users.to_string().as_bytes()).unwrap()).unwrap()
    }

    fn difference(a: &AccessControl, b: &AccessControl) -> Option<UsersDifference> {
        let (a, b) = (a.digest().unwrap(), b.digest().unwrap());
        assert_eq!(a.difference(&b), b.difference(&a));
        a.difference(&b)
    }

    #[test]
    fn only_what_a_client_could_notice_is_a_difference() {
        let users = json!([
            {"username": "ann", "password": "a", "perms": ["query", "status"]},
            {"username": "bob", "password": "b", "roles": ["r"], "expires": "2999-01-01"},
            {"role": "r", "tables": {"t": ["read", "insert"]}},
            {"username": "*", "perms": ["ready"]},
        ]);
        let own = node(users.clone());
        let same = node(json!([
            {"username": "*", "perms": ["ready"]},
            {"role": "x", "tables": {"T": ["insert"]}},
            {"role": "y", "tables": {"t": ["read"]}},
            {"username": "bob", "password": "b", "roles": ["y", "x"], "expires": "2999-01-02T00:00:00Z"},
            {"username": "ann", "password": "ignored"},
            {"username": "ann", "password": "a", "perms": ["status", "ready", "query"]},
        ]));
        assert_eq!(difference(&own, &same), None);
        for (at, key, value, expected, name) in [
            (0, "password", json!("b"), Passwords, "ann"),
            (0, "username", json!("Ann"), Rights, "ann"),
            (0, "perms", json!(["query"]), Rights, "ann"),
            (0, "transaction_mode", json!("exclusive"), Rights, "ann"),
            (1, "expires", json!("never"), Rights, "bob"),
            (2, "tables", json!({"t": ["read"]}), Rights, "bob"),
            (3, "perms", json!(["ready", "status"]), Rights, "* bob"),
        ] {
            let mut changed = users.clone();
            changed[at][key] = value;
            let changed = node(changed);
            assert_eq!(difference(&own, &changed), Some(expected), "{key}");
            assert_eq!(own.differing_names(&changed.digest().unwrap()).join(" "), name, "{key}");
        }
    }

    #[test]
    fn two_hashes_are_compared_by_their_passwords_once_those_are_known() {
        let with = |it: &str| node(json!([{"username": "a", "password": it, "perms": ["all"]}]));
        let hashed = |password: &str| hash_at_cost(password, 16, 1).unwrap();
        let log_in = |node: &AccessControl, password: &str| {
            let caller = Credentials::new("a".to_owned(), password.to_owned()).unwrap();
            assert_eq!(node.authorize(&caller, None, &[Permission::Ui]), AccessDecision::Permitted);
        };
        let stored = hashed("p");
        let (own, salted, other) = (with(&stored), with(&hashed("p")), with(&hashed("q")));
        assert_eq!(difference(&own, &with(&stored)), None);
        let version = own.digest().unwrap().file_version();
        log_in(&own, "p");
        assert_eq!(own.digest().unwrap().file_version(), version);
        assert_eq!((difference(&own, &with(&stored)), difference(&own, &with("p"))), (None, None));
        assert_eq!([&salted, &other].map(|it| difference(&own, it)), [Some(Hashes); 2]);
        log_in(&salted, "p");
        log_in(&other, "q");
        assert_eq!([&salted, &other].map(|it| difference(&own, it)), [None, Some(Passwords)]);
    }

    #[test]
    fn the_digest_of_a_fleet_fits_into_one_call() {
        let user = |it: usize| json!({"username": format!("van{it}"), "password": "p"});
        let digest = node((0..10_000).map(user).collect()).digest().unwrap();
        let text = serde_json::to_string(&digest).unwrap();
        assert!(text.len() < 60_000, "{}", text.len());
        assert_eq!(serde_json::from_str::<UsersDigest>(&text).unwrap(), digest);
        let fewer = node((1..10_000).map(user).collect()).digest().unwrap();
        assert_eq!(digest.difference(&fewer), Some(Rights));
    }
}
