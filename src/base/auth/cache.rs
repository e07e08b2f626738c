//! Caches for a short while which credentials were right and which were wrong, so that only the
//! first of many requests pays for a slow hash.
//!
//! It holds no password: only a hash with a secret key that ends with the process. What is
//! cached is valid only for the address that it came from. Else anybody could guess the
//! password of an active user as fast as the network allows.

use super::attempts::Origin;
use super::{Credentials, Permissions};
use parking_lot::RwLock;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// How long right credentials are cached.
const RIGHT_TIME: Duration = Duration::from_secs(600);
/// A program with an old password asks again and again. It costs nothing, and is not a guess.
const WRONG_TIME: Duration = Duration::from_secs(60);
/// Most entries of each kind. They are separate, so that guesses evict no valid password.
const ENTRIES_MAX: usize = 1024;

/// Stands for credentials from an address. It reveals nothing about them.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Fingerprint([u8; blake3::OUT_LEN]);

/// The result of checking credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthResult {
    /// The credentials belong to a user with these permissions.
    Valid(Permissions),
    Invalid,
}

pub struct CredentialCache {
    key: [u8; blake3::KEY_LEN],
    right: RwLock<HashMap<Fingerprint, (Permissions, Instant)>>,
    wrong: RwLock<HashMap<Fingerprint, ((), Instant)>>,
    /// The guesses that were counted before their slow hash.
    counted: RwLock<HashMap<Fingerprint, ((), Instant)>>,
}

impl CredentialCache {
    pub fn new(key: [u8; blake3::KEY_LEN]) -> CredentialCache {
        CredentialCache {
            key,
            right: RwLock::default(),
            wrong: RwLock::default(),
            counted: RwLock::default(),
        }
    }

    pub fn fingerprint(&self, caller: &Credentials, origin: Option<Origin>) -> Fingerprint {
        let name = caller.username().as_bytes();
        let mut hasher = blake3::Hasher::new_keyed(&self.key);
        hasher.update(&(name.len() as u64).to_le_bytes()).update(name);
        // Each part has a length that is known before it, so that two credentials never make the
        // same input.
        hasher.update(&[origin.map_or(0, |origin| 1 + u8::from(origin.is_node()))]);
        hasher.update(origin.as_ref().map_or(&[], Origin::as_bytes));
        hasher.update(caller.password().as_bytes());
        Fingerprint(hasher.finalize().into())
    }

    /// `None` if nothing is known.
    pub fn lookup(&self, of: &Fingerprint, now: Instant) -> Option<AuthResult> {
        if let Some((permissions, until)) = self.right.read().get(of) {
            return (now < *until).then_some(AuthResult::Valid(*permissions));
        }
        let wrong = self.wrong.read();
        wrong.get(of).filter(|(_, until)| now < *until).map(|_| AuthResult::Invalid)
    }

    /// False: the same guess was counted lately.
    pub fn is_new_guess(&self, of: Fingerprint, now: Instant) -> bool {
        put(&self.counted, of, ((), now + WRONG_TIME), now).is_none_or(|(_, until)| until <= now)
    }

    pub fn insert(&self, of: Fingerprint, auth_result: AuthResult, now: Instant) {
        match auth_result {
            AuthResult::Valid(permissions) => {
                _ = put(&self.right, of, (permissions, now + RIGHT_TIME), now)
            }
            AuthResult::Invalid => _ = put(&self.wrong, of, ((), now + WRONG_TIME), now),
        }
    }
}

fn put<T>(
    map: &RwLock<HashMap<Fingerprint, (T, Instant)>>,
    key: Fingerprint,
    value: (T, Instant),
    now: Instant,
) -> Option<(T, Instant)> {
    let mut map = map.write();
    if map.len() >= ENTRIES_MAX {
        map.retain(|_, (_, until)| now < *until);
    }
    if map.len() >= ENTRIES_MAX
        && let Some(any) = map.keys().next().copied()
    {
        map.remove(&any);
    }
    map.insert(key, value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::Permission;

    fn caller(username: &str, password: &str) -> Credentials {
        Credentials::new(username.to_owned(), password.to_owned()).expect("short")
    }

    #[test]
    fn a_result_is_valid_for_its_credentials_its_address_and_a_while() {
        let cache = CredentialCache::new([3; 32]);
        let now = Instant::now();
        let here = Some(Origin::new("10.0.0.1".parse().expect("valid")));
        let there = Some(Origin::new("10.0.0.2".parse().expect("valid")));
        let permissions = Permissions::of(&[Permission::Query]);
        let right = cache.fingerprint(&caller("bob", "secret"), here);
        cache.insert(right, AuthResult::Valid(permissions), now);
        assert_eq!(cache.lookup(&right, now), Some(AuthResult::Valid(permissions)));
        assert_eq!(cache.lookup(&right, now + RIGHT_TIME), None);
        for (username, password, origin) in [
            ("bob", "secret", there),
            ("bob", "secret", None),
            ("bob", "secreT", here),
            ("bobs", "ecret", here),
            ("bo", "bsecret", here),
        ] {
            let other = cache.fingerprint(&caller(username, password), origin);
            assert_eq!(cache.lookup(&other, now), None, "{username} {password}");
        }
        let wrong = cache.fingerprint(&caller("bob", "x"), here);
        cache.insert(wrong, AuthResult::Invalid, now);
        assert_eq!(cache.lookup(&wrong, now), Some(AuthResult::Invalid));
        assert_eq!(cache.lookup(&wrong, now + WRONG_TIME), None);
    }

    #[test]
    fn many_guesses_drive_out_nothing_that_is_right() {
        let cache = CredentialCache::new([4; 32]);
        let now = Instant::now();
        let right = cache.fingerprint(&caller("bob", "secret"), None);
        cache.insert(right, AuthResult::Valid(Permissions::default()), now);
        for n in 0..3 * ENTRIES_MAX {
            let wrong = cache.fingerprint(&caller("bob", &n.to_string()), None);
            cache.insert(wrong, AuthResult::Invalid, now);
        }
        assert!(cache.lookup(&right, now).is_some());
        assert_eq!(cache.wrong.read().len(), ENTRIES_MAX);
    }
}
