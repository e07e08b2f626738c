//! [`Damage`] records corruption of this node's database file, for the applier, backups and alarms.
//! `scrub` searches the file in the background, and `repair` fetches sound pages from the leader. A
//! sole voter fetches them from a read replica (`from_replica`).
//!
//! Only two things prove damage: a page that fails its checksum, and a failed integrity check of
//! tables and indexes. SQLITE_CORRUPT alone does not, because a client can provoke it with SQL.
//!
//! A damaged node sends no snapshot and no page-by-page backup, lets no backup expire, and has no
//! vote in a divergence check.
//!
//! Checksums miss damage from before they were computed, damage in memory or in temporary files,
//! and files that have all gone back to the same earlier moment.

mod from_replica;
pub(crate) mod repair;
pub(in crate::node) mod scrub;

use crate::node::state::shared::SharedState;
use ferrolite_base::telemetry::metrics;
use ferrolite_sql::integrity::checksums;
use parking_lot::Mutex;
use raft::Suffrage;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::Thread;

/// Finding the table of a page may read the whole file, so only the first pages are named.
const NAMED_PAGES_MAX: usize = 4;
/// The database remembers at least this many skipped entries. Continuous backups must see each. A
/// node that is the only member skips (fails) an unacknowledged entry that meets damage.
pub(in crate::node) const UNARCHIVED_SKIPS_MAX: usize = 64;

const ADVICE_MEMBER: &str = "This node repairs itself as soon as a healthy node leads";
const ADVICE_ALONE: &str = "No other voter can repair it, and old backups are kept. Stop the node, \
     run ferrolite restore BACKUP NEW_DIRECTORY on a healthy disk, and start it there. Without a \
     backup, GET /db/backup?fmt=sql&noleader saves what can be read";
const ADVICE_INDEX: &str = "No other voter can repair it, but only indexes are damaged, so GET \
     /db/backup?fmt=sql&noleader saves every row. Load that dump into a new node on a healthy disk";
const ADVICE_EDGE: &str = "An edge replica that is up to date has all rows too: its GET /db/backup \
     can be loaded into a new node";
const ADVICE_REPLICA: &str = "This node repairs itself as soon as it reaches a read replica with an identical, intact \
     database";

/// The damage that has been found so far. Any thread may use it.
#[derive(Default)]
pub struct Damage {
    found: Mutex<Found>,
    /// `found` is not empty.
    is_proven: AtomicBool,
    /// The applier has met the damage, and applies nothing until the database is replaced.
    is_halted: AtomicBool,
    /// Counts the replacements of the database, so that a scrub of the old file stops.
    generation: AtomicU64,
    wants_scrub: AtomicBool,
    wants_integrity_check: AtomicBool,
    repair_thread: OnceLock<Thread>,
    /// The only voter takes no writes while it fetches the pages of a read replica.
    is_fetching: AtomicBool,
    /// The log has all entries after this index, and no purge that is under way takes one of them.
    pub(in crate::node) log_kept_after: AtomicU64,
}

#[derive(Default)]
struct Found {
    /// The pages that fail their checksums.
    pages: Vec<u32>,
    /// The table or index of a page, once it was looked up.
    owners: BTreeMap<u32, Option<String>>,
    /// What the integrity check has found.
    integrity_error: Option<String>,
    /// The error at which the applier has halted.
    halt: Option<String>,
}

impl Found {
    fn text(&self) -> Option<String> {
        let name = |page: &u32| match self.owners.get(page) {
            Some(Some(owner)) => format!("page {page} ({owner})"),
            _ => format!("page {page}"),
        };
        let mut names: Vec<_> = self.pages.iter().take(NAMED_PAGES_MAX).map(name).collect();
        if self.pages.len() > NAMED_PAGES_MAX {
            names.push(format!("and {} more", self.pages.len() - NAMED_PAGES_MAX));
        }
        let what = match names.is_empty() {
            true => self.integrity_error.as_ref().or(self.halt.as_ref())?.replace('\n', " "),
            false => format!("the checksum is wrong in {}", names.join(", ")),
        };
        Some(format!("the database file is damaged, so its disk may be failing: {what}"))
    }

    /// Whether all tables are known to be intact.
    fn is_in_indexes(&self) -> bool {
        let is_index =
            |page| matches!(self.owners.get(page), Some(Some(it)) if it.starts_with("index "));
        !self.pages.is_empty() && self.integrity_error.is_none() && self.pages.iter().all(is_index)
    }
}

impl Damage {
    pub fn is_proven(&self) -> bool {
        self.is_proven.load(Ordering::Acquire)
    }

    pub fn is_halted(&self) -> bool {
        self.is_halted.load(Ordering::Acquire)
    }

    /// Whether there is damage that no checksum keeps from being read.
    pub fn is_unguarded(&self) -> bool {
        self.found.lock().integrity_error.is_some()
    }

    /// Describes the damage, if any is proven.
    pub fn finding(&self) -> Option<String> {
        if self.is_proven() { self.found.lock().text() } else { None }
    }

    /// Requests an integrity check, after a read error that may or may not be damage.
    pub fn suspect(&self) {
        self.wants_integrity_check.store(true, Ordering::Release);
    }

    pub(in crate::node) fn pages(&self) -> Vec<u32> {
        self.found.lock().pages.clone()
    }

    pub(in crate::node) fn ask_for_scrub(&self) {
        self.wants_scrub.store(true, Ordering::Release);
    }

    /// Wakes the repair thread, because damage was found or the members have changed.
    pub(in crate::node) fn wake_repair(&self) {
        if let Some(thread) = self.repair_thread.get() {
            thread.unpark();
        }
    }

    pub(in crate::node) fn halt(&self, error: String) {
        self.update(|found| found.halt = Some(error));
    }

    /// Clears the findings after the database was replaced. No snapshot may be open.
    pub(in crate::node) fn forget(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
        self.update(|found| *found = Found::default());
    }

    fn update(&self, change: impl FnOnce(&mut Found)) {
        let mut found = self.found.lock();
        change(&mut found);
        let is_proven = found.text().is_some();
        self.is_halted.store(found.halt.is_some(), Ordering::Release);
        let was_proven = self.is_proven.swap(is_proven, Ordering::AcqRel);
        if is_proven && !was_proven {
            metrics::DAMAGE_FOUND.fetch_add(1, Ordering::Relaxed);
            self.wake_repair();
        }
    }
}

impl SharedState {
    /// Records the pages that have failed their checksums. Returns whether damage is proven.
    pub(crate) fn review_damage(&self, database: &Path) -> bool {
        let damage = &self.damage;
        if !damage.is_proven() && checksums::damaged_pages(database).is_empty() {
            return false;
        }
        // The pin delays a replacement of the file, so no old finding is recorded for the new one.
        if let Some(_pin) = self.copy.pins.take() {
            let pages = checksums::damaged_pages(database);
            damage.update(|found| found.pages.clone_from(&pages));
            for page in pages.into_iter().take(NAMED_PAGES_MAX) {
                // The search is slow, so it runs without the lock.
                let is_known = damage.found.lock().owners.contains_key(&page);
                if !is_known {
                    let owner = checksums::describe(database, page);
                    damage.found.lock().owners.insert(page, owner);
                }
            }
        }
        damage.is_proven()
    }

    /// Whether another node could lead, and so send a snapshot.
    pub(in crate::node) fn has_other_voters(&self) -> bool {
        let raft = &self.raft;
        let voters = raft.members.lock().iter().filter(|it| it.suffrage == Suffrage::Voter).count();
        voters > 1 || !(raft.status.lock().voter || raft.is_leader.load(Ordering::Acquire))
    }

    /// What is damaged, and what to do about it.
    pub(crate) fn damage_report(&self) -> Option<String> {
        let finding = self.damage.finding()?;
        let is_in_indexes = self.damage.found.lock().is_in_indexes();
        let alone = match (is_in_indexes, self.is_followed.load(Ordering::Relaxed)) {
            (true, _) => ADVICE_INDEX.to_owned(),
            (false, true) => format!("{ADVICE_ALONE}. {ADVICE_EDGE}"),
            (false, false) => ADVICE_ALONE.to_owned(),
        };
        Some(match self.has_other_voters() {
            true => format!("{finding}. {ADVICE_MEMBER}"),
            false if self.raft.members.lock().len() > 1 => {
                format!("{finding}. {ADVICE_REPLICA}. Otherwise: {alone}")
            }
            false => format!("{finding}. {alone}"),
        })
    }

    /// The error for writes, if damage keeps this sole voter from accepting them.
    pub(in crate::node) fn damage_refusal(&self) -> Option<String> {
        let report = self.damage_report().filter(|_| !self.has_other_voters())?;
        let refuses = self.damage.is_halted()
            || self.damage.is_fetching.load(Ordering::Acquire)
            || self.unarchived_skips() >= UNARCHIVED_SKIPS_MAX / 2;
        refuses.then(|| format!("no write can be stored: {report}"))
    }

    /// Whether this is a damaged sole voter that has applied all acknowledged writes.
    pub(in crate::node) fn is_current_despite_damage(&self) -> bool {
        self.damage.is_proven()
            && !self.damage.is_halted()
            && !self.has_other_voters()
            && self.applier.caught_up.load(Ordering::Acquire)
    }

    /// Counts the skipped entries that continuous backups have not stored yet.
    pub(in crate::node) fn unarchived_skips(&self) -> usize {
        let from = self.archive_needs_from.load(Ordering::Acquire);
        self.applier.skipped.lock().iter().filter(|id| from > 0 && id.index.0 >= from).count()
    }
}
