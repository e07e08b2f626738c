//! After a reload, every open connection is checked again. With thousands of hashed passwords that
//! would take minutes, in which a removed user stays in. So the new users inherit what needs no
//! slow hash. For the same reason, a fleet's next requests need none.

use super::Credentials;
use super::cache::AuthResult;
use super::users::{Proven, Secret, User, Users};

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
            let password = caller.password().as_bytes();
            let (keyed, plain) = (blake3::keyed_hash(key, password), blake3::hash(password));
            user.proven.get_or_init(|| Proven { keyed, plain });
        }
    }

    /// Only for credentials that have passed the rate limit. `None`: it takes the usual check.
    pub(super) fn recheck(
        &self,
        caller: &Credentials,
        key: &[u8; blake3::KEY_LEN],
    ) -> Option<AuthResult> {
        if self.removed.contains(caller.username()) {
            return Some(AuthResult::Invalid);
        }
        self.compare_proven(caller, key).filter(|result| *result != AuthResult::Invalid)
    }

    /// Compares with the password that the slow hash has accepted. `None`: it has accepted none.
    pub(super) fn compare_proven(
        &self,
        caller: &Credentials,
        key: &[u8; blake3::KEY_LEN],
    ) -> Option<AuthResult> {
        let given = blake3::keyed_hash(key, caller.password().as_bytes());
        let user = self.named.get(caller.username())?;
        let is_right = user.proven.get()?.keyed == given;
        Some(if is_right { AuthResult::Valid(user.permissions) } else { AuthResult::Invalid })
    }
}
