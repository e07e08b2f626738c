//! After a reload, every open connection is checked again. With thousands of hashed passwords that
//! would take minutes, in which a removed user stays in. So the new users inherit what needs no
//! slow hash.

use super::memory::Finding;
use super::{Credentials, Secret, User, Users};

impl Users {
    pub(super) fn inherit(&mut self, before: &Users) {
        for (name, earlier) in &before.named {
            match (self.named.get_mut(name), &earlier.password) {
                (None, _) => drop(self.removed.insert(name.clone())),
                (
                    Some(User { password: Some(Secret::Hashed(hash)), proven, .. }),
                    Some(Secret::Hashed(old)),
                ) if hash == old => {
                    *proven = earlier.proven.clone();
                }
                _ => {}
            }
        }
    }

    /// Notes that the slow hash has accepted this password.
    pub(super) fn prove(&self, caller: &Credentials, key: &[u8; blake3::KEY_LEN]) {
        if let Some(user) = self.named.get(caller.username()) {
            user.proven.get_or_init(|| blake3::keyed_hash(key, caller.password().as_bytes()));
        }
    }

    /// Only for credentials that have passed the rate limit. `None`: it takes the usual check.
    pub(super) fn recheck(
        &self,
        caller: &Credentials,
        key: &[u8; blake3::KEY_LEN],
    ) -> Option<Finding> {
        let Some(user) = self.named.get(caller.username()) else {
            return self.removed.contains(caller.username()).then_some(None);
        };
        let is_right = *user.proven.get()? == blake3::keyed_hash(key, caller.password().as_bytes());
        is_right.then_some(Some(user.permissions))
    }
}
