//! Compares a database that is being restored with what its backup knows: the content hash of the
//! base backup, the verdicts of divergence checks in the log, and the result digests of segments.

use super::fingerprint::Fingerprint;
use ferrolite_base::command::FeatureLevel;
use ferrolite_replica::node::repair::releases::who_replays;
use ferrolite_sql::integrity::digest::{Digest, DigestAt};
use ferrolite_sql::{Fatal, HashSource, LogicalHash, Writer, build_check};
use raft::{Index, LogId};
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;

#[derive(Debug, Default)]
pub(crate) struct Checks {
    /// Hashes of the restored database that wait for their verdicts.
    computed: BTreeMap<Index, LogicalHash>,
    matches: usize,
    /// The last index at which the content is known to be right.
    right_at: Index,
    /// The first mismatch after it.
    wrong_at: Option<Index>,
    /// The cluster's digests after entries that are not compared yet.
    expected: BTreeMap<Index, Digest>,
    /// The same for `segment::Head::trail`.
    trail: BTreeMap<Index, u32>,
    /// The value of the last digest, and the first write that no later comparison has covered.
    value: u64,
    uncompared: Option<Index>,
    /// The last entry up to which the writes had the cluster's results, and the first mismatch.
    results_right_at: Index,
    results_wrong_at: Option<Index>,
    /// What was said of the first such mismatch that an equal content hash has overruled.
    overruled: Option<String>,
    /// Each feature level, by the entry after which it holds.
    levels: BTreeMap<Index, FeatureLevel>,
    /// Entries that failed for a crash or a damaged page. The node may have kept a part of them.
    skipped: Vec<Index>,
    /// The first and last write that the cluster applied with another engine, and that engine.
    foreign: Option<(Index, Index, String)>,
}

/// The engine of this fingerprint, unless it is the one of this build.
pub(super) fn foreign_engine(fingerprint: &Fingerprint) -> Option<&str> {
    let engine = fingerprint.build.splitn(3, ' ').last()?;
    (!build_check::engine().is_ok_and(|own| own == engine)).then_some(engine)
}

impl Checks {
    pub fn from_base(index: Index, level: FeatureLevel) -> Checks {
        Checks { right_at: index, levels: [(index, level)].into(), ..Checks::default() }
    }

    /// The entries after this one have this level.
    pub fn note_level(&mut self, index: Index, level: FeatureLevel) {
        self.levels.insert(index, level);
    }

    /// Sentences that say which program gives the cluster's results up to this entry.
    fn way_to_replay(&self, index: Index) -> String {
        let level = self.levels.range(..index).next_back().or(self.levels.first_key_value());
        let level = level.map(|(_, level)| *level).unwrap_or_default();
        let engine = self.foreign.as_ref().filter(|(first, ..)| *first <= index);
        let engine = engine.map(|(.., engine)| format!(" The cluster's build had {engine}."));
        format!("{}.{}", who_replays(level), engine.unwrap_or_default())
    }

    /// Hashes the database at its applied index.
    pub fn compute(&mut self, database: &Writer) -> Result<(), Fatal> {
        let source = HashSource::pin(database.path())?.without_pauses();
        let index = source.applied().index;
        self.computed.extend(source.hash(&AtomicBool::new(false))?.map(|hash| (index, hash)));
        Ok(())
    }

    /// The cluster had this hash at this index.
    pub fn compare(&mut self, index: Index, expected: &LogicalHash) {
        match self.computed.get(&index) {
            None => {}
            Some(hash) if hash == expected => {
                if let Some(wrong_at) = self.results_wrong_at.filter(|it| *it <= index)
                    && self.overruled.is_none()
                    && self.skipped_before(wrong_at).is_none()
                {
                    let text = self.mismatch(wrong_at);
                    self.overruled = Some(format!(
                        "{text} At entry {index} the content is the cluster's again."
                    ));
                }
                self.matches += 1;
                self.right_at = self.right_at.max(index);
                // A second verdict about the same index voids the first.
                self.wrong_at.take_if(|wrong_at| *wrong_at <= index);
                self.results_wrong_at.take_if(|wrong_at| *wrong_at <= index);
                self.uncompared.take_if(|first| *first <= index);
            }
            Some(_) => self.wrong_at = self.wrong_at.or(Some(index)),
        }
    }

    pub fn expect(&mut self, readings: &[DigestAt]) {
        self.expected.extend(readings.iter().map(|reading| (reading.index, reading.digest)));
    }

    /// `last` is the entry of the last value.
    pub fn expect_trail(&mut self, last: Index, trail: &[u32]) {
        self.trail.extend((0..=last.0).rev().map(Index).zip(trail.iter().rev().copied()));
    }

    /// The base backup has this digest.
    pub fn begin_with(&mut self, digests: impl Iterator<Item = (LogId, Digest)>) {
        self.value = digests.last().map_or(0, |(_, digest)| digest.value);
    }

    pub fn note_skipped(&mut self, index: Index) {
        self.skipped.push(index);
    }

    /// The restore has computed these digests.
    pub fn compare_digests(&mut self, digests: impl Iterator<Item = (LogId, Digest)>) {
        for (LogId { index, .. }, digest) in digests {
            let by_trail = self.trail.remove(&index).map(|it| it == digest.value as u32);
            let by_reading = self.expected.remove(&index).and_then(|it| it.agrees_with(digest));
            let agrees = by_reading.or(by_trail);
            let is_new = digest.since == index;
            let is_write = std::mem::replace(&mut self.value, digest.value) != digest.value;
            match agrees {
                // It says nothing about the writes before it.
                _ if is_new => continue,
                Some(_) => self.uncompared = self.uncompared.filter(|first| *first < digest.since),
                None if is_write => self.uncompared = self.uncompared.or(Some(index)),
                None => {}
            }
            match agrees {
                Some(true) if self.results_wrong_at.is_none() => self.results_right_at = index,
                Some(false) => self.results_wrong_at = self.results_wrong_at.or(Some(index)),
                _ => {}
            }
        }
    }

    /// The last entry before a mismatch of digests that is known to have the cluster's results.
    fn last_right(&self) -> Index {
        self.results_right_at.max(self.right_at)
    }

    /// The skipped entry that explains a mismatch of digests.
    fn skipped_before(&self, wrong_at: Index) -> Option<&Index> {
        self.skipped.iter().find(|it| self.last_right() < **it && **it <= wrong_at)
    }

    fn mismatch(&self, wrong_at: Index) -> String {
        let writes = match self.last_right().next() {
            first if first < wrong_at => format!("Writes between entries {first} and {wrong_at}"),
            _ => format!("The write of entry {wrong_at}"),
        };
        let way = self.way_to_replay(wrong_at);
        format!("{writes} had other results in this restore than in the cluster. {way}")
    }

    /// What to say about a mismatch of digests, and whether it fails the restore.
    pub fn other_results(&self) -> Option<(String, bool)> {
        let wrong_at = self.results_wrong_at?;
        // No other restore could do better, and the client was told that the request had failed.
        if let Some(skipped) = self.skipped_before(wrong_at) {
            let text = format!(
                "The request of entry {skipped} had failed, and the node may have kept some of its statements. This \
                 restore has none of them. It has the later writes, whose results cannot be compared."
            );
            return Some((text, false));
        }
        let text = format!(
            "{} The last state with the cluster's results is -to-index {}.",
            self.mismatch(wrong_at),
            self.last_right()
        );
        Some((text, true))
    }

    /// The cluster applied this write with another engine.
    pub fn note_foreign(&mut self, index: Index, engine: &str) {
        self.foreign.get_or_insert_with(|| (index, index, engine.to_owned())).1 = index;
    }

    /// What was checked and what could not be, for the operator.
    pub fn summary(&self) -> Vec<String> {
        let Checks { matches, right_at, .. } = self;
        let checked = (*matches > 0).then(|| {
            format!("Content hashes that match: {matches}, the last at entry {right_at}.")
        });
        let foreign = self.foreign.as_ref().filter(|(_, last, _)| last > right_at);
        let unchecked = foreign.map(|(first, last, engine)| {
            format!(
                "Not checked: entries {} to {last}. The cluster applied them with another SQLite ({engine}), and no content hash in the \
                 backup confirms their results.",
                right_at.next().max(*first)
            )
        });
        let warning = self.other_results().filter(|(_, fails)| !fails);
        let warnings = self.overruled.clone().into_iter().chain(warning.map(|(text, _)| text));
        let warnings = warnings.map(|text| format!("Warning: {text}"));
        let uncompared = self.uncompared.filter(|_| unchecked.is_none()).map(|first| {
            format!("Not checked: the backup has no result digest for the write of entry {first}.")
        });
        checked.into_iter().chain(unchecked).chain(uncompared).chain(warnings).collect()
    }

    /// Why the restored database is not the one that the cluster had.
    pub fn difference(&self) -> Option<String> {
        let Some(wrong_at) = self.wrong_at else {
            return self.other_results().filter(|(_, fails)| *fails).map(|(text, _)| text);
        };
        let right_at = self.right_at;
        let mut text =
            format!("At entry {wrong_at} the restored content differs from what the cluster had.");
        // The digests tell more exactly where it began.
        text += &match self.results_wrong_at.filter(|it| *it <= wrong_at) {
            Some(first) => format!(" {}", self.mismatch(first)),
            None => format!(" {}", self.way_to_replay(wrong_at)),
        };
        if right_at < wrong_at {
            text += &format!(" The last state that is known to be exact is -to-index {right_at}.");
        }
        Some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_of_another_engine_are_confirmed_refuted_or_named() {
        let mut checks = Checks::from_base(Index(3), FeatureLevel::NINTH);
        checks.computed.extend([(Index(5), [5; 32]), (Index(9), [9; 32])]);
        checks.note_foreign(Index(4), "sqlite 3.0");
        checks.compare(Index(5), &[5; 32]);
        assert_eq!(checks.summary(), ["Content hashes that match: 1, the last at entry 5."]);
        checks.note_foreign(Index(8), "sqlite 3.0");
        assert!(checks.summary()[1].starts_with("Not checked: entries 6 to 8."));
        assert_eq!(checks.difference(), None);
        checks.compare(Index(9), &[0; 32]);
        let text = checks.difference().unwrap();
        assert!(
            ["entry 9", "0.8.0", "sqlite 3.0", "-to-index 5"].iter().all(|it| text.contains(it))
        );
    }

    #[test]
    fn other_results_fail_a_restore_with_any_sqlite_and_are_a_warning_if_the_content_is_equal() {
        let digest = |value| Digest { since: Index(1), value, earlier: 0 };
        let id = |index| LogId { index: Index(index), term: raft::Term(1) };
        let mut checks = Checks::from_base(Index(3), FeatureLevel::NINTH);
        checks.expect(&[5, 8, 9].map(|at| DigestAt { index: Index(at), digest: digest(at) }));
        checks.compare_digests((4..=7).map(|at| (id(at), digest(at))));
        assert_eq!(checks.difference(), None);
        checks.compare_digests([(id(8), digest(0)), (id(9), digest(9))].into_iter());
        let text = checks.difference().unwrap();
        assert!(text.contains("entries 6 and 8") && text.ends_with("-to-index 5."), "{text}");
        checks.note_foreign(Index(7), "sqlite 3.0");
        assert!(checks.difference().unwrap().contains("Ferrolite 0.8.0 can replay it"));
        checks.computed.insert(Index(10), [1; 32]);
        checks.compare(Index(10), &[1; 32]);
        assert_eq!(checks.difference(), None);
        let [matched, warning] = checks.summary().try_into().unwrap();
        assert_eq!(matched, "Content hashes that match: 1, the last at entry 10.");
        assert!(warning.starts_with("Warning: Writes between entries 6 and 8"), "{warning}");
        assert!(warning.contains("0.8.0") && warning.contains("At entry 10"), "{warning}");
    }

    #[test]
    fn a_restore_compares_its_last_write_or_says_that_it_cannot() {
        let restored = |trail: &[u32], last_value| {
            let mut checks = Checks::from_base(Index(3), FeatureLevel::NINTH);
            checks.expect_trail(Index(7), trail);
            checks.compare_digests([(4, 4), (5, last_value)].into_iter().map(|(index, value)| {
                let digest = Digest { since: Index(1), value, earlier: 0 };
                (LogId { index: Index(index), term: raft::Term(1) }, digest)
            }));
            (checks.difference(), checks.summary())
        };
        assert_eq!(restored(&[5, 6, 7], 5), (None, vec![]));
        assert!(restored(&[4, 5, 6, 7], 0).0.unwrap().ends_with("-to-index 4."));
        assert!(restored(&[6, 7], 0).1[0].starts_with("Not checked"));
    }

    #[test]
    fn the_kept_part_of_a_failed_request_is_a_warning() {
        let digest = |value| Digest { since: Index(1), value, earlier: 0 };
        let id = |index| LogId { index: Index(index), term: raft::Term(1) };
        for (skipped, fails) in [(5, true), (6, false), (8, false), (9, true)] {
            let mut checks = Checks::from_base(Index(3), FeatureLevel::NINTH);
            checks.expect(&[5, 8].map(|at| DigestAt { index: Index(at), digest: digest(at) }));
            checks.note_skipped(Index(skipped));
            checks.compare_digests([(id(5), digest(5)), (id(8), digest(0))].into_iter());
            assert_eq!(checks.difference().is_some(), fails, "{skipped}");
            assert_eq!(checks.summary().concat().contains("kept some of its statements"), !fails);
        }
    }
}
