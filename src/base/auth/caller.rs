//! The name and the password that a client sent. They are not checked yet.

use parking_lot::RwLock;
use std::fmt;
use std::sync::Arc;

/// Most bytes of a name, and of a password. They are sent between nodes and wait in the queue of
/// writes, so that their length needs a limit.
pub const CREDENTIAL_BYTES_MAX: usize = 4096;

/// A user's name and password. A caller without credentials is anonymous and has an empty name.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    /// The name, a colon and the password. A request needs several copies. `None` if both are
    /// empty.
    text: Option<Arc<str>>,
    name_bytes: usize,
}

impl Credentials {
    /// `None` if one of them is longer than [`CREDENTIAL_BYTES_MAX`]: no user has such credentials.
    pub fn new(username: String, password: String) -> Option<Credentials> {
        Credentials::split(&format!("{username}:{password}"), username.len())
    }

    /// Like `new`, from the text `name:password`.
    pub fn of_pair(text: &str) -> Option<Credentials> {
        Credentials::split(text, text.find(':')?)
    }

    fn split(text: &str, name_bytes: usize) -> Option<Credentials> {
        let fits = name_bytes.max(text.len() - name_bytes - 1) <= CREDENTIAL_BYTES_MAX;
        if !fits {
            return None;
        }
        Some(Credentials { text: (text != ":").then(|| text.into()), name_bytes })
    }

    pub fn anonymous() -> Credentials {
        Credentials::default()
    }

    pub fn is_anonymous(&self) -> bool {
        self.name_bytes == 0
    }

    pub fn username(&self) -> &str {
        self.text.as_ref().map_or("", |text| &text[..self.name_bytes])
    }

    /// Must never be shown or logged.
    pub fn password(&self) -> &str {
        self.text.as_ref().map_or("", |text| &text[self.name_bytes + 1..])
    }

    pub fn without_password(&self) -> Credentials {
        Credentials::new(self.username().to_owned(), String::new()).expect("it is no longer")
    }

    /// Bytes on the heap.
    pub fn heap_bytes(&self) -> usize {
        self.username().len() + self.password().len()
    }
}

/// Shows neither the name nor the password, because a user may have typed the password as the name.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_anonymous() { "Credentials(none)" } else { "Credentials(<hidden>)" })
    }
}

/// The users for whom one node sends a request to another: one user, or all users whose queued
/// writes are in one batch. Empty for an anonymous caller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Callers(Vec<Credentials>);

impl Callers {
    /// Most callers of one request between nodes.
    pub const MAX: usize = 16;

    /// Adds `caller` if it is not in the list yet. `false` if it is not in the list and the list
    /// has `max` callers already.
    #[must_use]
    pub fn add(&mut self, caller: &Credentials, max: usize) -> bool {
        if self.0.contains(caller) {
            return true;
        }
        let has_capacity = self.0.len() < max.min(Callers::MAX);
        if has_capacity {
            self.0.push(caller.clone());
        }
        has_capacity
    }

    pub fn as_slice(&self) -> &[Credentials] {
        &self.0
    }
}

impl From<Credentials> for Callers {
    fn from(caller: Credentials) -> Callers {
        Callers(if caller.is_anonymous() { Vec::new() } else { vec![caller] })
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

    fn named(username: &str) -> Credentials {
        Credentials::new(username.to_owned(), "p".to_owned()).expect("short")
    }

    #[test]
    fn credentials_longer_than_the_limit_are_refused() {
        let long = "x".repeat(CREDENTIAL_BYTES_MAX);
        assert!(Credentials::new(long.clone(), long.clone()).is_some());
        assert!(Credentials::new(long.clone() + "x", String::new()).is_none());
        assert!(Credentials::new("u".to_owned(), long + "x").is_none());
    }

    #[test]
    fn a_name_and_a_password_may_be_empty_or_have_colons() {
        for (name, password) in [("", ""), ("", "p"), ("a", ""), ("a:b", ":c"), (":", "")] {
            let caller = Credentials::new(name.to_owned(), password.to_owned()).unwrap();
            assert_eq!((caller.username(), caller.password()), (name, password));
            assert_eq!(caller.is_anonymous(), name.is_empty());
            assert_eq!(caller == Credentials::anonymous(), (name, password) == ("", ""));
        }
    }

    #[test]
    fn a_caller_is_listed_once_and_the_list_has_a_limit() {
        assert_eq!(Callers::from(Credentials::anonymous()), Callers::default());
        let mut callers = Callers::from(named("0"));
        for n in 0..Callers::MAX {
            assert!(callers.add(&named(&n.to_string()), usize::MAX));
        }
        assert_eq!(callers.as_slice().len(), Callers::MAX);
        assert!(!callers.add(&named("one more"), usize::MAX));
        assert!(callers.add(&named("3"), 1));
        assert!(!Callers::from(named("0")).add(&named("1"), 1));
    }
}
