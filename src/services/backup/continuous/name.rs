//! The names of the objects. They say enough to choose what a restore needs, and to go on after a
//! change of leaders, without reading any object.
//!
//! ```text
//! bases/CLUSTER/INDEX-TERM-TIME-FINGERPRINT-ID.json                 a base backup, ready
//! bases/CLUSTER/INDEX-TERM-TIME-FINGERPRINT-ID.passed               empty: restore test passed
//! bases/CLUSTER/INDEX-TERM-TIME-FINGERPRINT-ID.hashed               empty: its hashes are right
//! bases/CLUSTER/INDEX.rival-ID                                      empty: see `BaseName::rival`
//! bases/CLUSTER/TIME.fork                                           empty: see `fork_notice`
//! pages/CLUSTER/INDEX-ID/NUMBER                                     its parts
//! log/CLUSTER/CHAIN/FIRST-LAST-BEFORE-TERM-FROM-TO-FINGERPRINT-HASH entries of the log
//! ```
//!
//! All indexes have 16 digits, so that names sort like the log. Two writers never spoil each
//! other's objects: a base has a random id, and two objects of the log with one name hold the same
//! entries.

use super::fingerprint::FingerprintDigest;
use crate::backup::history::LogPoint;
pub use crate::backup::history::{EntryHash, kind_byte};
use crate::backup::restore_test::Depth;
use raft::{ClusterId, Index, LogId, Term};

pub const BASES: &str = "bases/";
pub const PAGES: &str = "pages/";
pub const LOG: &str = "log/";
/// The name with which the access to the destination is probed. It is never stored.
pub const PROBE: &str = "bases/probe";
const FORK_NOTICE: &str = ".fork";

/// A base backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BaseName {
    pub cluster: ClusterId,
    /// The last entry in it.
    pub applied: LogId,
    /// The highest time of the entries in it, microseconds since the Unix epoch.
    pub time_us: i64,
    pub rules: FingerprintDigest,
    pub id: u64,
}

impl BaseName {
    /// The prefix of the bases of a cluster.
    pub fn prefix(cluster: ClusterId) -> String {
        format!("{BASES}{cluster}/")
    }

    pub fn text(&self) -> String {
        let BaseName { cluster, applied, time_us, rules, id } = self;
        format!(
            "{BASES}{cluster}/{:016}-{}-{time_us}-{rules}-{id:016x}.json",
            applied.index.0, applied.term
        )
    }

    /// The name of the object that says that the base has passed its test.
    pub fn passed(&self, depth: Depth) -> String {
        self.text().replace(".json", marker_suffix(depth))
    }

    /// The base of which this is the description, or the result of a test.
    pub(super) fn of_object(name: &str) -> Option<BaseName> {
        let stem = Depth::ALL.iter().find_map(|it| name.strip_suffix(marker_suffix(*it)));
        stem.map_or_else(|| BaseName::parse(name), |it| BaseName::parse(&format!("{it}.json")))
    }

    /// The name of the object that says that this base and its log chain do not lead to `other`.
    /// Without the log between the two, nothing else would show it.
    pub(super) fn rival(&self, other: &BaseName) -> String {
        let prefix = BaseName::prefix(self.cluster);
        format!("{prefix}{:016}.rival-{:016x}", self.applied.index.0, other.id)
    }

    pub fn parse(name: &str) -> Option<BaseName> {
        let (cluster, rest) = name.strip_prefix(BASES)?.split_once('/')?;
        let fields = fields::<5>(rest.strip_suffix(".json")?)?;
        Some(BaseName {
            cluster: parse_cluster(cluster)?,
            applied: LogId { index: Index(number(fields[0])?), term: Term(number(fields[1])?) },
            time_us: fields[2].parse().ok()?,
            rules: FingerprintDigest::parse(fields[3])?,
            id: u64::from_str_radix(fields[4], 16).ok()?,
        })
    }

    /// The prefix of its parts.
    pub fn pages(&self) -> String {
        format!("{PAGES}{}/{:016}-{:016x}/", self.cluster, self.applied.index.0, self.id)
    }

    /// The name of a part.
    pub fn page(&self, number: usize) -> String {
        format!("{}{number:06}", self.pages())
    }
}

fn marker_suffix(depth: Depth) -> &'static str {
    match depth {
        Depth::Restored => ".passed",
        Depth::Hashes => ".hashed",
    }
}

/// The log chain, and the id of the other base. See [`BaseName::rival`].
pub(super) fn parse_rival(name: &str) -> Option<(Index, u64)> {
    let (index, id) = name.rsplit_once('/')?.1.split_once(".rival-")?;
    Some((Index(number(index)?), u64::from_str_radix(id, 16).ok()?))
}

/// The name of the object that makes another leader examine the whole log. That leader lists the
/// bases, but only its own newest log chains, so it would miss the segments of an older clone.
pub(super) fn fork_notice(cluster: ClusterId, time_us: i64) -> String {
    format!("{}{time_us}{FORK_NOTICE}", BaseName::prefix(cluster))
}

pub(super) fn is_fork_notice(name: &str) -> bool {
    name.starts_with(BASES) && name.ends_with(FORK_NOTICE)
}

/// Index and id of the base to which a part belongs.
pub fn base_of_page(name: &str) -> Option<(Index, u64)> {
    let (_, rest) = name.strip_prefix(PAGES)?.split_once('/')?;
    let (base, _) = rest.split_once('/')?;
    let (index, id) = base.split_once('-')?;
    Some((Index(number(index)?), u64::from_str_radix(id, 16).ok()?))
}

/// Whether this is the last part of [`BaseName::pages`] or of [`SegmentName::log_chain_prefix`].
pub(super) fn is_folder(name: &str) -> bool {
    let is_number = |part: &str| part.len() == 16 && u64::from_str_radix(part, 16).is_ok();
    name.splitn(2, '-').all(is_number)
}

/// Entries of the log, without gaps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentName {
    pub cluster: ClusterId,
    /// Its log chain: the newest base when it was written, also if that was never completed. It
    /// only groups the objects.
    pub chapter: Index,
    /// The entry before the first one.
    pub before: LogId,
    pub last: LogId,
    /// The time of the log at `before` and at `last`. It falls where a clock was set back.
    pub from_us: i64,
    pub to_us: i64,
    /// The fingerprint with which the entries were applied.
    pub rules: FingerprintDigest,
    /// The hash of the last entry.
    pub hash: EntryHash,
}

impl SegmentName {
    /// The prefix of the log of a cluster.
    pub fn prefix(cluster: ClusterId) -> String {
        format!("{LOG}{cluster}/")
    }

    /// The prefix of a log chain.
    pub fn log_chain_prefix(cluster: ClusterId, log_chain: Index) -> String {
        format!("{}{:016}/", SegmentName::prefix(cluster), log_chain.0)
    }

    pub(super) fn point(&self) -> LogPoint {
        LogPoint { id: self.last, hash: Some(self.hash) }
    }

    pub fn first(&self) -> Index {
        self.before.index.next()
    }

    pub fn text(&self) -> String {
        let SegmentName { cluster, chapter: log_chain, before, last, from_us, to_us, rules, hash } =
            self;
        format!(
            "{}{:016}-{:016}-{}-{}-{from_us}-{to_us}-{rules}-{:016x}",
            SegmentName::log_chain_prefix(*cluster, *log_chain),
            self.first().0,
            last.index.0,
            before.term,
            last.term,
            hash.0
        )
    }

    pub fn parse(name: &str) -> Option<SegmentName> {
        let (cluster, rest) = name.strip_prefix(LOG)?.split_once('/')?;
        let (log_chain, rest) = rest.split_once('/')?;
        let fields = fields::<8>(rest)?;
        let first = number(fields[0])?;
        let last = number(fields[1])?;
        if !(1..=last).contains(&first) {
            return None;
        }
        Some(SegmentName {
            cluster: parse_cluster(cluster)?,
            chapter: Index(number(log_chain)?),
            before: LogId { index: Index(first - 1), term: Term(number(fields[2])?) },
            last: LogId { index: Index(last), term: Term(number(fields[3])?) },
            from_us: fields[4].parse().ok()?,
            to_us: fields[5].parse().ok()?,
            rules: FingerprintDigest::parse(fields[6])?,
            hash: EntryHash(u64::from_str_radix(fields[7], 16).ok()?),
        })
    }
}

/// Times before 1970 would have a second `-`, so they are never written.
fn fields<const N: usize>(text: &str) -> Option<[&str; N]> {
    text.split('-').collect::<Vec<_>>().try_into().ok()
}

fn number(text: &str) -> Option<u64> {
    // `parse` would accept a plus sign.
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok()
}

pub fn parse_cluster(text: &str) -> Option<ClusterId> {
    if text.len() != 32 {
        return None;
    }
    u128::from_str_radix(text, 16).ok().map(ClusterId)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(index: u64, term: u64) -> LogId {
        LogId { index: Index(index), term: Term(term) }
    }

    #[test]
    fn names_say_what_the_objects_are_and_sort_like_the_log() {
        let base = BaseName {
            cluster: ClusterId(7),
            applied: id(1234, 5),
            time_us: 1_700_000_000_000_001,
            rules: FingerprintDigest(0xab),
            id: u64::MAX,
        };
        assert_eq!(BaseName::parse(&base.text()), Some(base.clone()));
        assert_eq!(base_of_page(&base.page(12)), Some((Index(1234), u64::MAX)));
        let segment = |first: u64, last: u64| SegmentName {
            cluster: ClusterId(u128::MAX),
            chapter: Index(1234),
            before: id(first - 1, 5),
            last: id(last, 6),
            from_us: 0,
            to_us: 1_700_000_000_000_001,
            rules: FingerprintDigest(1),
            hash: EntryHash(3),
        };
        for (first, last) in [(1, 1), (9, 10), (99, 1_000_000)] {
            let name = segment(first, last);
            assert_eq!(SegmentName::parse(&name.text()), Some(name));
        }
        assert!(segment(9, 10).text() < segment(10, 10).text());
        assert!(segment(10, 11).text() < segment(100, 100).text());
    }

    #[test]
    fn names_of_others_are_not_taken_for_ours() {
        let cluster = "0".repeat(32);
        for name in [
            "",
            "bases/",
            "bases/x/y.json",
            "log/a/b/c",
            &format!("bases/{cluster}/1-1-1-00000001.json"),
            &format!("log/{cluster}/1/2-1-0-1-0-1-00000001-00"),
            &format!("log/{cluster}/1/0-1-0-1-0-1-00000001-00"),
            &format!("log/{cluster}/+1/1-1-0-1-0-1-00000001-00"),
        ] {
            assert_eq!(BaseName::parse(name), None, "{name}");
            assert_eq!(SegmentName::parse(name), None, "{name}");
            assert_eq!(base_of_page(name), None, "{name}");
        }
    }
}
