//! Passwords as the credentials file holds them: as plain text, or as a hash that
//! `ferrolite hash-password` has made.
//!
//! The hash is Argon2id in the PHC form, `$argon2id$v=19$m=...,t=...,p=...$salt$hash`. It is slow
//! and needs memory on purpose, so that a stolen file does not reveal the passwords.

use crate::sys::random;
use argon2::{Algorithm, Argon2, Params, Version};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use std::io;

/// Parameters of new hashes: KiB of memory, and passes over it. A Raspberry Pi 3 needs a fifth of a
/// second. The Password Storage Cheat Sheet of OWASP lists these two.
const NEW_MEMORY_KIB: u32 = 9 * 1024;
const NEW_PASSES: u32 = 4;
const NEW_SALT_BYTES: usize = 16;
const HASH_BYTES: usize = 32;

/// Limits for the hashes in a file, so that no file can take all memory or block logins. What other
/// programs make by default is within them.
const MEMORY_KIB_MAX: u32 = 64 * 1024;
const MEMORY_KIB_TIMES_PASSES_MAX: u64 = 256 * 1024;
const LANES_MAX: u32 = 16;
const SALT_BYTES_MAX: usize = 64;

const PREFIX: &str = "$argon2id$";
/// What hashes of other kinds begin with. They must not become plain passwords: whoever reads the
/// file could log in with them.
const OTHER_KINDS: [&str; 15] = [
    "$argon2", "$2$", "$2a$", "$2b$", "$2x$", "$2y$", "$1$", "$5$", "$6$", "$7$", "$y$", "$gy$",
    "$scrypt$", "$pbkdf2", "$apr1$",
];
/// A shorter text is a password that only begins like a hash.
const OTHER_KIND_BYTES_MIN: usize = 30;

/// The password of a user.
#[derive(Clone)]
pub enum Password {
    Plain(String),
    Hashed(PasswordHash),
}

/// A hash with everything that is needed to check a password.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordHash {
    cost: Params,
    salt: Vec<u8>,
    hash: Vec<u8>,
}

/// A password looks like a hash, but cannot be used as one.
#[derive(Debug, thiserror::Error)]
pub enum HashError {
    #[error(
        "the hash of its password is damaged: {0}; make a new one with ferrolite hash-password"
    )]
    Damaged(String),
    #[error(
        "its password is a hash of a kind that is not supported; make one with ferrolite hash-password"
    )]
    Unsupported,
}

impl Password {
    /// Reads the text in the file.
    pub fn parse(text: String) -> Result<Password, HashError> {
        if let Some(rest) = text.strip_prefix(PREFIX) {
            return PasswordHash::parse(rest).map(Password::Hashed);
        }
        let is_other = OTHER_KINDS.iter().any(|kind| text.starts_with(kind));
        if is_other && text.len() >= OTHER_KIND_BYTES_MIN {
            return Err(HashError::Unsupported);
        }
        Ok(Password::Plain(text))
    }
}

impl PasswordHash {
    /// Reads what follows after `$argon2id$`.
    fn parse(text: &str) -> Result<PasswordHash, HashError> {
        let damaged = |reason: &str| HashError::Damaged(reason.to_owned());
        let parts: Vec<&str> = text.split('$').collect();
        let ["v=19", costs, salt, hash] = parts[..] else {
            return Err(damaged(
                "it must have the form $argon2id$v=19$m=...,t=...,p=...$salt$hash",
            ));
        };
        let cost = |name: &str, at: usize| {
            let value = costs.split(',').nth(at).and_then(|cost| cost.strip_prefix(name));
            value.and_then(|value| value.parse::<u32>().ok())
        };
        let costs = (cost("m=", 0), cost("t=", 1), cost("p=", 2), costs.split(',').count());
        let (Some(memory), Some(passes), Some(lanes), 3) = costs else {
            return Err(damaged("it needs the parameters m, t and p"));
        };
        if memory > MEMORY_KIB_MAX
            || u64::from(memory) * u64::from(passes) > MEMORY_KIB_TIMES_PASSES_MAX
            || lanes > LANES_MAX
        {
            return Err(HashError::Damaged(format!(
                "its cost is too high: m may be at most {MEMORY_KIB_MAX}, m times t \
                 {MEMORY_KIB_TIMES_PASSES_MAX}, p {LANES_MAX}"
            )));
        }
        let decode = |text| STANDARD_NO_PAD.decode(text).map_err(|_| damaged("it is not base64"));
        let salt = decode(salt)?;
        let hash = decode(hash)?;
        if !(8..=SALT_BYTES_MAX).contains(&salt.len()) || !(16..=64).contains(&hash.len()) {
            return Err(damaged("its salt or its hash has a wrong length"));
        }
        let cost = Params::new(memory, passes, lanes, Some(hash.len()));
        let cost = cost.map_err(|error| damaged(&error.to_string()))?;
        Ok(PasswordHash { cost, salt, hash })
    }

    /// It depends on the password, the salt and the cost.
    pub(super) fn output(&self) -> &[u8] {
        &self.hash
    }

    /// Whether `password` has this hash. It takes as long for every password.
    pub fn fits(&self, password: &str) -> bool {
        let mut found = vec![0; self.hash.len()];
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, self.cost.clone());
        let done = argon2.hash_password_into(password.as_bytes(), &self.salt, &mut found);
        // Comparing two hashes of blake3 always takes the same time.
        done.is_ok() && blake3::hash(&found) == blake3::hash(&self.hash)
    }
}

/// A new hash of `password`, as the credentials file wants it.
///
/// # Errors
/// The operating system gives no random numbers.
pub fn hash(password: &str) -> io::Result<String> {
    hash_at_cost(password, NEW_MEMORY_KIB, NEW_PASSES)
}

pub(super) fn hash_at_cost(password: &str, memory_kib: u32, passes: u32) -> io::Result<String> {
    let salt = random::bytes::<NEW_SALT_BYTES>()?;
    let cost = Params::new(memory_kib, passes, 1, Some(HASH_BYTES));
    let cost = cost.map_err(io::Error::other)?;
    let mut hash = [0; HASH_BYTES];
    Argon2::new(Algorithm::Argon2id, Version::V0x13, cost)
        .hash_password_into(password.as_bytes(), &salt, &mut hash)
        .map_err(io::Error::other)?;
    let salt = STANDARD_NO_PAD.encode(salt);
    let hash = STANDARD_NO_PAD.encode(hash);
    Ok(format!("{PREFIX}v=19$m={memory_kib},t={passes},p=1${salt}${hash}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fits(stored: &str, password: &str) -> bool {
        match Password::parse(stored.to_owned()).expect(stored) {
            Password::Hashed(hash) => hash.fits(password),
            Password::Plain(_) => panic!("{stored} is no hash"),
        }
    }

    #[test]
    fn a_new_hash_fits_only_its_own_password() {
        let (first, second) =
            (hash("pässword").expect("random"), hash("pässword").expect("random"));
        assert!(first != second && first.starts_with("$argon2id$v=19$m="), "{first}");
        assert!(fits(&first, "pässword") && fits(&second, "pässword"));
        for wrong in ["", "passwörd", "pässword ", &first] {
            assert!(!fits(&first, wrong), "{wrong}");
        }
    }

    #[test]
    fn no_change_of_a_hash_fits_or_panics() {
        let stored = hash_at_cost("secret", 16, 1).expect("random");
        for at in 0..stored.len() {
            for new in ["", "$", "0", "9", "A", "=", "é"] {
                let changed = format!("{}{new}{}", &stored[..at], &stored[at + 1..]);
                if let Ok(Password::Hashed(hash)) = Password::parse(changed.clone()) {
                    assert!(changed == stored || !hash.fits("secret"), "{changed}");
                }
            }
            assert!(
                !matches!(Password::parse(stored[..at].to_owned()), Ok(Password::Hashed(hash)) if hash.fits("secret"))
            );
        }
    }

    /// Made with the command `argon2` of the reference implementation.
    #[test]
    fn hashes_of_other_programs_are_understood() {
        let stored = "$argon2id$v=19$m=65536,t=2,p=1$c29tZXNhbHQ$CTFhFdXPJO1aFaMaO6Mm5c8y7cJHAph8ArZWb2GRPPc";
        assert!(fits(stored, "password") && !fits(stored, "differentpassword"));
    }

    #[test]
    fn a_damaged_or_greedy_hash_is_refused() {
        const SALT: &str = "c29tZXNhbHQ";
        const HASH: &str = "CTFhFdXPJO1aFaMaO6Mm5c8y7cJHAph8ArZWb2GRPPc";
        let error = |text: &str| {
            Password::parse(text.to_owned()).err().unwrap_or_else(|| panic!("{text}")).to_string()
        };
        for (costs, expected) in [
            ("m=65537,t=1,p=1", "cost is too high"),
            ("m=65536,t=5,p=1", "cost is too high"),
            ("m=4294967295,t=4294967295,p=1", "cost is too high"),
            ("m=64,t=1,p=17", "cost is too high"),
            ("m=64,t=0,p=1", "damaged"),
            ("m=8,t=1,p=2", "damaged"),
            ("m=64,t=1", "needs the parameters"),
            ("m=64,t=1,p=1,x=1", "needs the parameters"),
            ("t=1,m=64,p=1", "needs the parameters"),
            ("m=-1,t=1,p=1", "needs the parameters"),
        ] {
            let text = error(&format!("$argon2id$v=19${costs}${SALT}${HASH}"));
            assert!(text.contains(expected), "{costs}: {text}");
        }
        for text in [
            "$argon2id$".to_owned(),
            format!("$argon2id$v=16$m=64,t=1,p=1${SALT}${HASH}"),
            format!("$argon2id$v=19$m=64,t=1,p=1${SALT}"),
            format!("$argon2id$v=19$m=64,t=1,p=1${SALT}${HASH}$"),
            format!("$argon2id$v=19$m=64,t=1,p=1$x${HASH}"),
            format!("$argon2id$v=19$m=64,t=1,p=1${SALT}$"),
            format!("$argon2id$v=19$m=64,t=1,p=1${SALT}$!{HASH}"),
        ] {
            assert!(error(&text).contains("damaged"), "{text}");
        }
        for text in [
            &format!("$argon2i$v=19$m=64,t=1,p=1${SALT}${HASH}"),
            "$2a$10$N9qo8uLOickgx2ZMRZoMyeIjZAgcfl7p92ldGxad68LJZdL17lhWy",
            "$6$saltsalt$qFmFH.bQmmtXzyBY0s9v7Oicd2z4XSIecDzlB5KiA2/jctKu9YterLp8wwnSq.qc.eoxqOmSuNp2xS0ktL3nh/",
        ] {
            assert!(error(text).contains("not supported"), "{text}");
        }
        for plain in ["", "$", "$2a$short", "$money$", "argon2id"] {
            assert!(matches!(Password::parse(plain.to_owned()), Ok(Password::Plain(_))), "{plain}");
        }
    }
}
