//! The cluster key: one secret that all nodes of a cluster have. It encrypts their connections and
//! proves to each of two nodes that the other one belongs to the cluster.
//!
//! A key file has one key in each line, the newest first, as `ferrolite key` prints them. Empty
//! lines and lines with `#` at the start are skipped. To change the key, add the new one as the
//! first line on every node, and later remove the old one from every node. A node accepts every key
//! in its file. A key may also be 64 hexadecimal digits, which a Helm template can make.

use super::error::SetupError;
use crate::sys::random;
use crate::text::file::read_text;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use std::fmt;
use std::io;
use std::path::Path;

/// The start of each key. It tells people and programs what the rest is.
const PREFIX: &str = "ferrolite-key-1-";
const SECRET_BYTES: usize = 32;
/// A part of the secret's hash. It shows that a key was copied completely.
const CHECK_BYTES: usize = 4;
/// Most keys of one file. A node may have to try all of them when it calls another one.
const KEYS_MAX: usize = 4;

/// One secret.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterKey {
    secret: [u8; SECRET_BYTES],
}

/// Shows only the name.
impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterKey({})", self.name())
    }
}

impl ClusterKey {
    /// Makes a new secret.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn generate() -> io::Result<ClusterKey> {
        let secret = random::bytes()?;
        Ok(ClusterKey { secret })
    }

    /// The line for the key file. It contains the secret.
    pub fn to_line(&self) -> String {
        let mut bytes = self.secret.to_vec();
        bytes.extend_from_slice(&self.check());
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    fn from_line(line: &str) -> Option<ClusterKey> {
        if let Ok(digits) = blake3::Hash::from_hex(line) {
            return Some(ClusterKey { secret: digits.into() });
        }
        let bytes = URL_SAFE_NO_PAD.decode(line.strip_prefix(PREFIX)?).ok()?;
        let (secret, check) = bytes.split_at_checked(SECRET_BYTES)?;
        let key = ClusterKey { secret: secret.try_into().ok()? };
        (check == key.check()).then_some(key)
    }

    fn check(&self) -> [u8; CHECK_BYTES] {
        let derived = blake3::derive_key("ferrolite cluster key: check", &self.secret);
        [derived[0], derived[1], derived[2], derived[3]]
    }

    /// A public name of the key: 32 hexadecimal digits. It reveals nothing about the secret.
    pub fn name(&self) -> String {
        let derived = blake3::derive_key("ferrolite cluster key: name", &self.secret);
        blake3::Hash::from_bytes(derived).to_hex()[..32].to_owned()
    }

    /// The secret for TLS.
    pub(super) fn for_tls(&self) -> [u8; 32] {
        blake3::derive_key("ferrolite cluster key: tls", &self.secret)
    }
}

/// The keys of one file, the newest first; at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterKeys(Vec<ClusterKey>);

impl ClusterKeys {
    /// Reads a key file.
    pub fn load(path: &Path) -> Result<ClusterKeys, SetupError> {
        ClusterKeys::parse(path, &read_text(path).map_err(SetupError::file(path))?)
    }

    fn parse(path: &Path, text: &str) -> Result<ClusterKeys, SetupError> {
        let wrong = |reason: &str| SetupError::content(path, reason);
        let mut keys = Vec::new();
        for (number, line) in (1..).zip(text.lines()) {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let key = ClusterKey::from_line(line).ok_or_else(|| {
                wrong(&format!("line {number} is not a complete key; make one with: ferrolite key"))
            })?;
            if keys.contains(&key) {
                return Err(wrong(&format!("line {number} repeats a key")));
            }
            keys.push(key);
        }
        match keys.len() {
            0 => Err(wrong("there is no key in this file; make one with: ferrolite key")),
            1..=KEYS_MAX => Ok(ClusterKeys(keys)),
            _ => Err(wrong(&format!("there are more than {KEYS_MAX} keys in this file"))),
        }
    }

    /// The newest key.
    pub fn newest(&self) -> &ClusterKey {
        &self.0[0]
    }

    /// All keys, the newest first.
    pub fn all(&self) -> &[ClusterKey] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_file_is_read_as_it_was_written() {
        let (new, old) =
            (ClusterKey::generate().expect("random"), ClusterKey::generate().expect("random"));
        let text = format!("# new\n{}\n\n  {}  \r\n", new.to_line(), old.to_line());
        let keys = ClusterKeys::parse(Path::new("key"), &text).expect("valid");
        assert_eq!(keys.all(), [new.clone(), old.clone()]);
        assert_ne!(new.name(), old.name());
    }

    #[test]
    fn a_key_may_be_64_hexadecimal_digits() {
        let digits = "a7".repeat(SECRET_BYTES);
        assert_eq!(ClusterKey::from_line(&digits), Some(ClusterKey { secret: [0xa7; 32] }));
        assert_eq!(ClusterKey::from_line(&digits[2..]), None);
    }

    #[test]
    fn a_key_that_powershell_has_saved_is_read() {
        let key = ClusterKey::generate().expect("random");
        let text = format!("\u{feff}{}\r\n", key.to_line());
        let bytes: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let path = std::env::temp_dir().join(format!("ferrolite-key-{}", std::process::id()));
        std::fs::write(&path, bytes).expect("writable");
        let keys = ClusterKeys::load(&path).map_err(String::from);
        std::fs::remove_file(&path).expect("there is one");
        assert_eq!(keys.expect("valid").all(), [key]);
    }

    #[test]
    fn a_damaged_key_is_refused_and_never_shown() {
        let key = ClusterKey::generate().expect("random");
        let line = key.to_line();
        let shortened = &line[..line.len() - 1];
        let swapped = line.replacen(&line[20..21], if &line[20..21] == "A" { "B" } else { "A" }, 1);
        let twice = format!("{line}\n{line}");
        for text in ["", "# nothing", "secret", shortened, swapped.as_str(), twice.as_str()] {
            let error =
                ClusterKeys::parse(Path::new("key"), text).expect_err("refused").to_string();
            assert!(!error.contains(&line[20..40]), "{error}");
        }
        assert!(!format!("{key:?}").contains(&line[16..30]));
    }
}
