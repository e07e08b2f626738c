//! Deletes objects of one cluster that nobody needs: what is older than `keep`, the parts of bases
//! that were never completed, and small objects of the log that were joined.
//!
//! It waits for no upload, so a full destination empties itself. The newest base that is verified
//! always stays, with the log after it. Older ones go only for a base that is whole now.

use super::calls::ReportingStorage;
use super::name::{BaseName, PAGES, SegmentName, base_of_page, is_folder};
use crate::backup::age;
use crate::backup::destination::RestoreError;
use crate::backup::restore_test::Depth;
use crate::backup::storage::{Entry, Error, ErrorKind};
use crate::backup::write_once::REFUSALS_MAX;
use ferrolite_replica::node::threads::applier_thread::now_us;
use parking_lot::Mutex;
use raft::ClusterId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A base of another leader that has got no part for `keep`, within these limits, is abandoned.
const ABANDONED_MIN: Duration = Duration::from_secs(10);
const ABANDONED_MAX: Duration = Duration::from_secs(3600);

/// Checks a base, given the entries of its parts. See `base::check_parts`.
pub type Check = Box<dyn Fn(&BaseName, &[Entry]) -> Result<(), RestoreError> + Send>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Health {
    Whole,
    Archived,
    Damaged,
}

/// What a leader tells the search for expired objects.
pub struct Search {
    pub cluster: ClusterId,
    pub keep: Duration,
    /// Without `verify`, every complete base counts as verified.
    pub verify: bool,
    /// The last base that has passed a test here. A full destination takes no marker.
    pub passed: Option<BaseName>,
    /// The ids of the bases that this leader has begun and not given up, also during the search.
    pub begun: Arc<Mutex<BTreeSet<u64>>>,
    pub check: Check,
}

/// What is to be deleted.
#[derive(Default)]
pub struct ExpiredObjects {
    pub names: VecDeque<String>,
    pub is_search_due: bool,
    /// Why the destination has not permitted it, unless it has named a lock.
    pub refused: Option<String>,
    pub is_locked: bool,
    pub has_deleted: bool,
    /// The names that the destination has refused, and those that were not tried after them.
    pub left: Vec<String>,
    /// Bases that were replaced wait for the first one to age.
    pub has_replaced: bool,
    /// The checks of bases by their ids: when, with which parts, and the result.
    pub checked: Checks,
}

#[derive(Default)]
pub struct Checks(BTreeMap<u64, (Instant, Vec<Entry>, Health)>);

impl Checks {
    /// Reads a base, unless that was just done, or has shown damage, and its parts are the same.
    fn health(
        &mut self,
        search: &Search,
        base: &BaseName,
        pages: &[Entry],
    ) -> Result<Health, Error> {
        let prefix = base.pages();
        let parts = Vec::from_iter(pages.iter().filter(|it| it.name.starts_with(&prefix)).cloned());
        if let Some((at, listed, health)) = self.0.get(&base.id)
            && *listed == parts
            && (*health == Health::Damaged || age::is_fresh(*at, Some(search.keep)))
        {
            return Ok(*health);
        }
        let health = match (search.check)(base, &parts) {
            Ok(()) => Health::Whole,
            Err(RestoreError::Archived { .. }) => Health::Archived,
            Err(error @ RestoreError::Bad { .. }) => {
                log::error!(target: "archive", "older backups stay, because a base backup is damaged: {error}");
                Health::Damaged
            }
            Err(error) => return Err(Error::new(ErrorKind::Temporary, error)),
        };
        self.0.insert(base.id, (Instant::now(), parts, health));
        Ok(health)
    }

    /// Whether the first of `bases` makes older ones needless. A lifecycle rule may archive each
    /// base before it expires, so a later one can vouch for it.
    fn vouch(
        &mut self,
        search: &Search,
        bases: &[BaseName],
        pages: &[Entry],
    ) -> Result<bool, Error> {
        let health = self.health(search, &bases[0], pages)?;
        for later in bases[1..].iter().rev().filter(|_| health == Health::Archived) {
            if self.health(search, later, pages)? == Health::Whole {
                return Ok(true);
            }
        }
        Ok(health == Health::Whole)
    }
}

impl ExpiredObjects {
    /// What the destination refuses is `left` for a later round.
    pub fn delete(&mut self, calls: &ReportingStorage) -> Result<(), Error> {
        let mut refusals = 0;
        while let Some(name) = self.names.front().filter(|_| refusals < REFUSALS_MAX) {
            match calls.delete(name) {
                Ok(()) => self.has_deleted = true,
                Err(error) if error.may_pass() => return Err(error),
                Err(error) => {
                    refusals += 1;
                    self.left.push(name.clone());
                    self.is_locked |= error.is_locked();
                    if !error.is_locked() {
                        self.refused = Some(error.to_string());
                    }
                }
            }
            self.names.pop_front();
        }
        self.left.extend(self.names.drain(..));
        Ok(())
    }

    /// Finds what is older than `keep`. The base from which the oldest moment is restored
    /// stays, and all after it. Takes the others out of `bases`.
    pub fn find(
        &mut self,
        calls: &ReportingStorage,
        search: &Search,
        bases: &mut Vec<BaseName>,
    ) -> Result<(), Error> {
        let cluster = search.cluster;
        let prefixes =
            [format!("{PAGES}{cluster}/"), SegmentName::prefix(cluster), BaseName::prefix(cluster)];
        // The parts come first, so that a base that is completed meanwhile has its description.
        let pages = calls.list(&prefixes[0])?;
        let found = calls.list(&prefixes[2])?;
        let now = calls.storage.clock();
        let mut last_parts = BTreeMap::new();
        for page in &pages {
            if let Some((_, id)) = base_of_page(&page.name) {
                let last = last_parts.entry(id).or_insert(page.modified);
                *last = page.modified.max(*last);
            }
        }
        let named = found.iter().filter_map(|it| Some((BaseName::parse(&it.name)?, it.modified)));
        let named = Vec::from_iter(named);
        // The index does not tell what is old: after a recovery by hand, the log may go on from an
        // earlier entry. And an idle cluster replaces a base by one of the same entry.
        let precedes = |(base, stored): &(BaseName, SystemTime),
                        (at, since): (usize, SystemTime)| {
            (base.applied, *stored) <= (bases[at].applied, since) && !bases[at..].contains(base)
        };
        self.checked.0.retain(|id, _| last_parts.contains_key(id));
        let mut kept = search.first_kept(bases, &found, &last_parts, now);
        while let Some((at, since)) = kept
            && named.iter().any(|it| precedes(it, (at, since)))
            && !self.checked.vouch(search, &bases[at..], &pages)?
        {
            kept = search.first_kept(&bases[..at], &found, &last_parts, now);
        }
        let kept_since = kept.map(|(_, stored)| stored);
        let first = kept.map(|(at, _)| bases[at].applied);
        let (old, staying): (Vec<_>, Vec<_>) =
            named.into_iter().partition(|it| kept.is_some_and(|kept| precedes(it, kept)));
        let old = Vec::from_iter(old.into_iter().map(|(base, _)| base));
        self.has_replaced = bases.get(kept.map_or(0, |(at, _)| at)).is_some_and(|first| {
            staying.iter().any(|(it, _)| it.applied <= first.applied && !bases.contains(it))
        });
        let mut staying = BTreeSet::from_iter(staying.iter().map(|(it, _)| it.id));
        // A part that is still locked may outlast its description, and must be found again.
        search.begun.lock().retain(|id| old.iter().all(|it| it.id != *id));
        staying.extend(search.begun.lock().iter());
        // Without any part, nothing would show that this cluster has lost its backups.
        let has_others = last_parts.keys().any(|id| staying.contains(id));
        let pause = search.keep.clamp(ABANDONED_MIN, ABANDONED_MAX);
        let abandoned_before = now.and_then(|now| now.checked_sub(pause)).max(kept_since);
        let is_old_page = |page: &Entry| {
            base_of_page(&page.name).is_some_and(|(_, id)| {
                let is_abandoned = has_others && Some(last_parts[&id]) < abandoned_before;
                is_abandoned && !staying.contains(&id) || old.iter().any(|it| it.id == id)
            })
        };
        let mut expired = Vec::from_iter(pages.into_iter().filter(is_old_page));
        if let Some(first) = first {
            // Interrupted uploads leave temporary files, and releases up to 0.6.0 left folders.
            for prefix in &prefixes {
                calls.storage.sweep(prefix, is_folder, kept_since.unwrap_or(UNIX_EPOCH));
            }
            let is_old_log =
                |it: &Entry| SegmentName::parse(&it.name).is_some_and(|it| it.last <= first);
            expired.extend(calls.list(&prefixes[1])?.into_iter().filter(is_old_log));
            let is_old_base = |it: &Entry| {
                BaseName::of_object(&it.name).is_some_and(|it| {
                    it.applied < first || it.applied == first && !staying.contains(&it.id)
                })
            };
            expired.extend(found.into_iter().filter(is_old_base));
        }
        // The oldest go first, because a lock ends for them first.
        expired.sort_by_key(|it| it.modified);
        expired.into_iter().rev().for_each(|it| self.names.push_front(it.name));
        bases.drain(..kept.map_or(0, |(at, _)| at));
        debug_assert!(
            bases.first().is_none_or(|it| !old.contains(it)),
            "a base backup always stays"
        );
        Ok(())
    }
}

impl Search {
    /// The position of the oldest base that must stay, and when it was stored. `None`: all must.
    fn first_kept(
        &self,
        bases: &[BaseName],
        found: &[Entry],
        last_parts: &BTreeMap<u64, SystemTime>,
        now: Option<SystemTime>,
    ) -> Option<(usize, SystemTime)> {
        let stored = |name: String| found.iter().find(|it| it.name == name).map(|it| it.modified);
        let is_verified = |base: &BaseName| {
            let has_marker = Depth::ALL.iter().any(|it| stored(base.passed(*it)).is_some());
            (!self.verify || has_marker || self.passed.as_ref() == Some(base))
                && last_parts.contains_key(&base.id)
                && stored(base.text()).is_some()
        };
        let verified = bases.iter().rposition(is_verified)?;
        let present =
            bases.iter().enumerate().filter_map(|(at, it)| Some((at, stored(it.text())?)));
        let present = Vec::from_iter(present);
        let times = Vec::from_iter(present.iter().map(|(_, stored)| *stored));
        let oldest_us = now_us().saturating_sub(age::micros(self.keep));
        let is_old = |((at, _), is_expired): &((usize, SystemTime), bool)| {
            // If the clock of this node is ahead, everything looks old. So the destination's must
            // agree. It decides alone when the clock of an earlier leader was ahead.
            let time_us = bases[*at].time_us;
            *is_expired && *at <= verified && (time_us <= oldest_us || super::is_in_future(time_us))
        };
        let expired = age::expired(&times, now, self.keep);
        present.into_iter().zip(expired).rfind(is_old).map(|(kept, _)| kept)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::continuous::batch_size::BatchSize;
    use crate::backup::continuous::fingerprint::FingerprintDigest;
    use crate::backup::continuous::name::EntryHash;
    use crate::backup::continuous::report::Report;
    use crate::backup::continuous::testing::{Scratch, id, storage};
    use raft::{Index, LogId};
    use std::fs::File;

    const CLUSTER: ClusterId = ClusterId(7);
    const DAY: Duration = Duration::from_secs(24 * 3600);

    fn search(verify: bool) -> Search {
        let check: Check = Box::new(|_, _| Ok(()));
        Search {
            cluster: CLUSTER,
            keep: 7 * DAY,
            verify,
            passed: None,
            begun: Arc::default(),
            check,
        }
    }

    fn put(calls: &mut ReportingStorage, scratch: &Scratch, name: &str, stored: SystemTime) {
        calls.put(name, b"x").expect("it is stored");
        let file = File::open(scratch.dir().join(name)).expect("it is there");
        file.set_modified(stored).expect("a time");
    }

    /// A destination with bases of two clusters, each with its last entry and its age in days. The
    /// clock of the leader was wrong by some days.
    fn destination(
        scratch: &Scratch,
        wanted: &[(LogId, u32)],
        error: i64,
    ) -> (ReportingStorage, Vec<BaseName>) {
        let (storage, report) = (storage(scratch.dir()), Report::new(String::new()));
        let mut calls =
            ReportingStorage { storage, report, batch_size: BatchSize::default(), node: None };
        let mut bases = Vec::new();
        for (applied, days) in wanted {
            let time_us = now_us() + (error - i64::from(*days)) * DAY.as_micros() as i64;
            let base = |cluster| BaseName {
                cluster,
                applied: *applied,
                time_us,
                rules: FingerprintDigest(1),
                id: applied.index.0,
            };
            for name in [base(CLUSTER), base(ClusterId(8))] {
                let stored = SystemTime::now() - DAY * *days;
                put(&mut calls, scratch, &name.page(0), stored - Duration::from_secs(60));
                put(&mut calls, scratch, &name.text(), stored);
            }
            bases.push(base(CLUSTER));
        }
        (calls, bases)
    }

    #[test]
    fn only_what_is_before_the_oldest_moment_goes() {
        let scratch = Scratch::new();
        let (calls, mut bases) = destination(
            &scratch,
            &[(id(10, 1), 9), (id(20, 1), 8), (id(30, 1), 6), (id(40, 1), 0)],
            0,
        );
        let mut old = ExpiredObjects::default();
        old.find(&calls, &search(false), &mut bases).expect("the disk works");
        assert_eq!(bases.len(), 3, "the moment of seven days ago needs the base before it");
        old.delete(&calls).expect("the disk works");
        assert_eq!(calls.list("").expect("a list").len(), 16 - 2, "the other cluster keeps all");
    }

    #[test]
    fn backups_expire_without_a_new_one_up_to_the_newest_that_is_verified() {
        let scratch = Scratch::new();
        let wanted = [(id(10, 1), 12), (id(20, 1), 11), (id(30, 1), 10), (id(40, 1), 9)];
        let (mut calls, all) = destination(&scratch, &wanted, 0);
        let staying = |calls: &ReportingStorage, search: Search| {
            let mut bases = all.clone();
            ExpiredObjects::default().find(calls, &search, &mut bases).expect("the disk works");
            bases.len()
        };
        assert_eq!([staying(&calls, search(true)), staying(&calls, search(false))], [4, 1]);
        put(&mut calls, &scratch, &all[1].passed(Depth::Hashes), SystemTime::now());
        assert_eq!(staying(&calls, search(true)), 3);
        let passed = || Search { passed: Some(all[2].clone()), ..search(true) };
        assert_eq!(staying(&calls, passed()), 2);
        calls.delete(&all[2].page(0)).expect("it can go");
        assert_eq!(staying(&calls, passed()), 3, "it has lost its parts since its test");
    }

    #[test]
    fn older_bases_go_only_for_one_that_is_whole_now() {
        let scratch = Scratch::new();
        let wanted = [(id(10, 1), 12), (id(20, 1), 11), (id(30, 1), 10), (id(40, 1), 0)];
        let (calls, all) = destination(&scratch, &wanted, 0);
        let cases: [(&[u64], &[u64], usize); 5] = [
            (&[], &[], 2),
            (&[30], &[], 3),
            (&[20, 30], &[], 4),
            (&[], &[10, 20, 30], 2),
            (&[40], &[30], 3),
        ];
        for (damaged, archived, staying) in cases {
            let read = Arc::new(Mutex::new(BTreeSet::new()));
            let check: Check = Box::new(move |base, _| {
                assert!(read.lock().insert(base.id), "each is read once");
                match (damaged.contains(&base.id), archived.contains(&base.id)) {
                    (true, _) => Err(RestoreError::bad(&base.page(0), "it is cut off")),
                    (_, true) => Err(RestoreError::Archived { name: base.page(0) }),
                    _ => Ok(()),
                }
            });
            let (mut old, search) = (ExpiredObjects::default(), Search { check, ..search(false) });
            for _ in 0..2 {
                let mut bases = all.clone();
                old.find(&calls, &search, &mut bases).expect("the disk works");
                assert_eq!(bases.len(), staying, "{damaged:?} {archived:?}");
            }
        }
    }

    #[test]
    fn a_base_expires_with_the_one_of_the_same_entry_that_has_replaced_it() {
        for (days, has_expired) in [(6, false), (8, true)] {
            let scratch = Scratch::new();
            let (mut calls, replaced) = destination(&scratch, &[(id(10, 1), 9)], 0);
            let mut bases = vec![BaseName { id: 11, ..replaced[0].clone() }];
            for name in [bases[0].page(0), bases[0].text()] {
                put(&mut calls, &scratch, &name, SystemTime::now() - DAY * days);
            }
            let mut old = ExpiredObjects::default();
            old.find(&calls, &search(false), &mut bases).expect("the disk works");
            let mut expected = vec![replaced[0].page(0), replaced[0].text()];
            expected.retain(|_| has_expired);
            assert_eq!((Vec::from(old.names), old.has_replaced), (expected, !has_expired));
        }
    }

    #[test]
    fn the_parts_of_an_abandoned_base_go_although_nothing_has_expired() {
        let scratch = Scratch::new();
        let (mut calls, mut bases) = destination(&scratch, &[(id(10, 1), 2)], 0);
        let part = |id| BaseName { id, ..bases[0].clone() }.page(0);
        let (abandoned, slow, recent) = (part(1), part(2), part(3));
        for (name, days) in [(&abandoned, 1), (&slow, 1), (&recent, 0)] {
            put(&mut calls, &scratch, name, SystemTime::now() - DAY * days);
        }
        let (mut old, search) = (ExpiredObjects::default(), search(true));
        search.begun.lock().insert(2);
        old.find(&calls, &search, &mut bases).expect("the disk works");
        assert_eq!(old.names, [abandoned]);
    }

    #[test]
    fn expired_backups_leave_nothing_behind() {
        let scratch = Scratch::new();
        let wanted = [(id(10, 1), 9), (id(20, 1), 8), (id(30, 1), 0)];
        let (calls, mut bases) = destination(&scratch, &wanted, 0);
        let log = |name: &str| format!("{}{name}", SegmentName::prefix(CLUSTER));
        // Each path, its age in days, and whether it stays.
        let paths = [
            (format!("{}.upload-00000000000000aa", bases[0].pages()), 9, false),
            (bases[0].pages(), 9, false),
            (format!("{PAGES}{CLUSTER}/0000000000000001-00000000000000aa/"), 20, false),
            (log("0000000000000001/"), 20, false),
            (log("0000000000000002/.upload-00000000000000aa"), 20, false),
            (log("0000000000000002/"), 20, false),
            (log("0000000000000003/.notes"), 20, true),
            (log("0000000000000030/.upload-00000000000000aa"), 0, true),
            (log("0000000000000031/"), 0, true),
            (log("of-others/"), 20, true),
            (SegmentName::log_chain_prefix(ClusterId(8), Index(1)), 20, true),
        ];
        for (name, days, _) in &paths {
            let path = scratch.dir().join(name);
            std::fs::create_dir_all(scratch.dir().join(name.rsplit_once('/').unwrap().0)).unwrap();
            let file = File::open(&path).or_else(|_| File::create(&path)).unwrap();
            file.set_modified(SystemTime::now() - DAY * *days).unwrap();
        }
        let mut old = ExpiredObjects::default();
        old.find(&calls, &search(false), &mut bases).expect("the disk works");
        old.delete(&calls).expect("the disk works");
        for (name, _, stays) in paths {
            assert_eq!(scratch.dir().join(&name).exists(), stays, "{name}");
        }
    }

    /// The cluster goes on from entry 50, and what follows entry 50 in the old log is given up.
    #[test]
    fn after_a_recovery_by_hand_the_new_history_stays() {
        let scratch = Scratch::new();
        let wanted = [(id(10, 1), 10), (id(100, 1), 9), (id(60, 2), 1)];
        let (mut calls, mut bases) = destination(&scratch, &wanted, 0);
        let segment = |before, last| SegmentName {
            cluster: CLUSTER,
            chapter: Index(10),
            before,
            last,
            from_us: 0,
            to_us: 0,
            rules: FingerprintDigest(1),
            hash: EntryHash(1),
        };
        let given_up = segment(id(10, 1), id(100, 1)).text();
        let new = segment(id(60, 2), id(70, 2)).text();
        for name in [&given_up, &new] {
            put(&mut calls, &scratch, name, SystemTime::now());
        }
        let mut old = ExpiredObjects::default();
        old.find(&calls, &search(false), &mut bases).expect("the disk works");
        let applied: Vec<_> = bases.iter().map(|base| base.applied).collect();
        assert_eq!(applied, [id(100, 1), id(60, 2)]);
        old.delete(&calls).expect("the disk works");
        let left = calls.list("").expect("a list");
        let is_there = |name: &str| left.iter().any(|found| found.name == name);
        for base in &bases {
            assert!(is_there(&base.text()) && is_there(&base.page(0)), "{base:?}");
        }
        assert_eq!((is_there(&given_up), is_there(&new)), (false, true));
    }

    #[test]
    fn a_clock_that_is_ahead_deletes_nothing() {
        let scratch = Scratch::new();
        // For this node, all of them are old.
        let wanted = [(id(10, 1), 2), (id(20, 1), 1), (id(30, 1), 0)];
        let (calls, mut bases) = destination(&scratch, &wanted, -10_000);
        let mut old = ExpiredObjects::default();
        old.find(&calls, &search(false), &mut bases).expect("the disk works");
        assert_eq!((bases.len(), old.names.len()), (3, 0));
    }

    /// All times after a write from the future are at least that of this write.
    #[test]
    fn a_clock_that_was_ahead_does_not_keep_everything_for_ever() {
        let scratch = Scratch::new();
        let wanted = [(id(10, 1), 9), (id(20, 1), 8), (id(30, 1), 6), (id(40, 1), 0)];
        let (calls, mut bases) = destination(&scratch, &wanted, 365);
        let mut old = ExpiredObjects::default();
        old.find(&calls, &search(false), &mut bases).expect("the disk works");
        assert_eq!(bases.len(), 3);
        // The destination had the same wrong clock when it got this one.
        let file = File::open(scratch.dir().join(bases[1].text())).expect("it is there");
        file.set_modified(SystemTime::now() + 365 * DAY).expect("a time");
        old.find(&calls, &search(false), &mut bases).expect("the disk works");
        assert_eq!(bases.len(), 3, "the newest one is not old");
    }
}
