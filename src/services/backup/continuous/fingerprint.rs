//! The fingerprint of what applies entries: the build, and the settings that change results. A
//! restore takes `-fk` from it at feature level 1, and reports entries of another SQLite.
//!
//! A node remembers in a small file which fingerprint it has used for which entries. So entries
//! that an earlier build has applied are marked as such, although this build archives them.

use byteorder::{ByteOrder, LE};
use ferrolite_base::sys::durable;
use ferrolite_sql::build_check;
use raft::Index;
use serde_json::{Value, json};
use std::fmt;
use std::io;
use std::path::Path;

/// The file, in the data directory.
const FILE: &str = "archive-rules";
/// The format version of each line. A line without a format has format 1.
const FORMAT: u64 = 1;
const FILE_BYTES_MAX: u64 = 64 * 1024;
/// Older ones are forgotten. The log does not reach back that far.
const KEPT_MAX: usize = 16;

/// The build and the settings that decide the result of applying an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    /// See [`build_check::fingerprint_of_program`].
    pub build: String,
    /// Foreign keys are enforced (`-fk`).
    pub foreign_keys: bool,
}

/// A short text for names. Different fingerprints have different ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FingerprintDigest(pub u32);

impl Fingerprint {
    /// The fingerprint of this process.
    ///
    /// # Errors
    /// SQLite cannot tell its options.
    pub fn now(foreign_keys: bool) -> Result<Fingerprint, String> {
        Ok(Fingerprint { build: build_check::fingerprint_of_program()?, foreign_keys })
    }

    pub fn digest(&self) -> FingerprintDigest {
        let hash = blake3::hash(self.to_string().as_bytes());
        FingerprintDigest(LE::read_u32(hash.as_bytes()))
    }

    pub fn to_json(&self) -> Value {
        json!({ "build": self.build, "foreign_keys": self.foreign_keys })
    }

    pub fn from_json(value: &Value) -> Option<Fingerprint> {
        Some(Fingerprint {
            build: value.get("build")?.as_str()?.to_owned(),
            foreign_keys: value.get("foreign_keys")?.as_bool()?,
        })
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.build, if self.foreign_keys { " -fk" } else { "" })
    }
}

impl FingerprintDigest {
    pub fn parse(text: &str) -> Option<FingerprintDigest> {
        if text.len() != 8 {
            return None;
        }
        u32::from_str_radix(text, 16).ok().map(FingerprintDigest)
    }
}

impl fmt::Display for FingerprintDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// The fingerprints that this node has used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// Each with the entry after which it begins. The last ones are in force.
    parts: Vec<(Index, Fingerprint)>,
}

impl History {
    /// Reads the history, and adds the fingerprint of this process if it is new. `applied`: what
    /// was applied before this process.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub fn open(dir: &Path, now: &Fingerprint, applied: Index) -> io::Result<History> {
        let mut parts = durable::read_checksummed(dir, FILE, FILE_BYTES_MAX)?
            .map_or_else(Vec::new, |text| parse(&text));
        if parts.last().is_none_or(|(_, fingerprint)| fingerprint != now) {
            parts.push((applied, now.clone()));
            parts.drain(..parts.len().saturating_sub(KEPT_MAX));
            let line = |(index, fingerprint): &(Index, Fingerprint)| {
                json!({ "format": FORMAT, "after": index.0, "rules": fingerprint.to_json() })
                    .to_string()
                    + "\n"
            };
            durable::replace_checksummed(
                dir,
                FILE,
                parts.iter().map(line).collect::<String>().trim_end(),
            )?;
        }
        Ok(History { parts })
    }

    /// This node works without archiving the log for a while. What it applies meanwhile would be
    /// missing in the file.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn forget(dir: &Path) -> io::Result<()> {
        durable::remove(dir, FILE)
    }

    /// In force now.
    pub fn now(&self) -> &Fingerprint {
        &self.parts.last().expect("`open` adds one").1
    }

    /// The fingerprint with which the entry was applied, and the last entry for which it holds.
    /// `None`: it is not known.
    pub fn at(&self, entry: Index) -> Option<(&Fingerprint, Index)> {
        let at = self.parts.iter().rposition(|(after, _)| *after < entry)?;
        let upto = self.parts.get(at + 1).map_or(Index(u64::MAX), |(after, _)| *after);
        Some((&self.parts[at].1, upto))
    }
}

/// A damaged file, or one of a later format, is like none: the fingerprints are not known then.
fn parse(text: &str) -> Vec<(Index, Fingerprint)> {
    let line = |line: &str| {
        let value: Value = serde_json::from_str(line).ok()?;
        if value.get("format").is_some_and(|format| *format != FORMAT) {
            return None;
        }
        Some((Index(value.get("after")?.as_u64()?), Fingerprint::from_json(value.get("rules")?)?))
    };
    text.lines().map(line).collect::<Option<_>>().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::continuous::testing::Scratch;

    #[test]
    fn entries_keep_the_fingerprint_with_which_they_were_applied() {
        let scratch = Scratch::new();
        let old = Fingerprint { build: "old".to_owned(), foreign_keys: false };
        let new = Fingerprint { build: "new".to_owned(), ..old.clone() };
        let history = History::open(scratch.dir(), &old, Index(10)).expect("the file is written");
        assert_eq!(history.at(Index(10)), None, "who knows");
        assert_eq!(history.at(Index(11)), Some((&old, Index(u64::MAX))));
        History::open(scratch.dir(), &old, Index(15)).expect("the file is read");
        let history = History::open(scratch.dir(), &new, Index(20)).expect("the file is written");
        assert_eq!(history.at(Index(11)), Some((&old, Index(20))));
        assert_eq!(history.at(Index(20)), Some((&old, Index(20))));
        assert_eq!(history.at(Index(21)), Some((&new, Index(u64::MAX))));
        assert_eq!(history.now(), &new);
        assert_ne!(old.digest(), new.digest());
        History::forget(scratch.dir()).expect("the file is removed");
        let history = History::open(scratch.dir(), &new, Index(30)).expect("the file is written");
        assert_eq!(history.at(Index(21)), None);
    }
}
