//! The end states for a disk that was full once. Live data is the pages of the database without the
//! free ones.
//!
//! 1. A job needs room for the data, not for the file.
//! 2. Nothing that frees space waits for space, or for a job that needs it.
//! 3. A job that cannot fit does not try again and again.
//! 4. No node gives up one of the last two copies.
//!
//! So a cluster whose live data fits into half of its smallest disk returns by itself to writes,
//! to equal replicas and to verified backups. Only the fourth state excuses a member from that.

use super::destination::{Destination, Health};
use super::disk::{AMPLE_BYTES, Disk, MIB};
use super::inventory::Row;
use super::ledger::Write;
use super::room::SPACE_ALARMS;
use super::step::EDGE;
use super::world::{LIMIT, PATIENCE, World};
use crate::client::{ask, executed, rows};
use crate::machine::entries;
use crate::operate::{Failure, because, failure};
use crate::operator;
use serde_json::json;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

/// For nodes that have nothing to do, and make no progress.
const IDLE_LIMIT: Duration = Duration::from_secs(35);
/// For nodes that keep working, or keep waiting for a processor.
const BUSY_LIMIT: Duration = Duration::from_secs(400);
const POLL: Duration = Duration::from_millis(200);
/// A job that takes space and gives it back more often, and achieves nothing, is in a loop.
const ATTEMPTS_MAX: usize = 2;
const VACATED: &str = "replacing this one in place";

impl World {
    /// Repeats an attempt, whose error tells how far things are, for as long as that changes or the
    /// nodes are busy. Their jobs give way to all other work of the machine.
    pub(super) fn patiently<T>(
        &mut self,
        kind: &'static str,
        mut attempt: impl FnMut(&mut World) -> Result<T, String>,
    ) -> Result<T, Failure> {
        let (began, mut idle, mut last) = (Instant::now(), Duration::ZERO, String::new());
        loop {
            let state = match attempt(self) {
                Ok(result) => return Ok(result),
                Err(state) => state,
            };
            let pause = (began.elapsed() / 8).clamp(POLL, 8 * POLL);
            if state != last {
                (idle, last) = (Duration::ZERO, state);
            } else if !self.is_busy() {
                idle += pause;
            }
            if idle > IDLE_LIMIT || began.elapsed() > BUSY_LIMIT {
                return failure(kind, last + &self.describe_all());
            }
            self.judge_processes()?;
            self.pass(pause)?;
        }
    }

    /// Whether a thread of low priority runs, or waits for a processor or a disk.
    pub(super) fn is_busy(&self) -> bool {
        let is_busy = |thread: &Path| {
            let stat = std::fs::read_to_string(thread.join("stat")).unwrap_or_default();
            let fields = Vec::from_iter(stat.rsplit(") ").next().unwrap_or("").split(' '));
            // The state, the niceness and the policy.
            fields.len() > 38
                && ["R", "D"].contains(&fields[0])
                && (fields[16], fields[38]) != ("0", "0")
        };
        let processes = self.machines.iter().filter_map(|it| it.process_id());
        processes
            .flat_map(|id| entries(Path::new(&format!("/proc/{id}/task"))))
            .any(|it| is_busy(&it))
    }

    /// The values of a local read.
    pub(super) fn numbers(&self, at: usize, sql: &str) -> Option<Vec<u64>> {
        let mut client = self.machines[at].client(PATIENCE);
        let answer = ask(&mut client, "/db/query?level=none", &json!([sql]), None).ok()?;
        rows(&answer).concat().iter().map(|it| it.as_u64()).collect()
    }

    /// The leader, once it has applied all that it can. A new one may still lack acknowledged rows.
    pub(super) fn settled_leader(&self) -> Option<usize> {
        let (at, _, last) = self.leader()?;
        let is_stalled = || self.alarms(at).iter().any(|it| it.contains("applier_stopped"));
        (self.applied(at) >= Some(last) || is_stalled()).then_some(at)
    }

    pub(super) fn number_of_leader(&self, sql: &str) -> Option<u64> {
        self.numbers(self.settled_leader()?, sql)?.pop()
    }

    pub(super) fn live_bytes(&self, at: usize) -> Option<u64> {
        let pragma = |name| self.numbers(at, &format!("PRAGMA {name}"))?.pop();
        Some(pragma("page_count")?.saturating_sub(pragma("freelist_count")?) * pragma("page_size")?)
    }

    fn live_bytes_of_leader(&mut self) -> Result<u64, Failure> {
        self.patiently("no leader answers", |world| {
            world.settled_leader().and_then(|at| world.live_bytes(at)).ok_or(String::new())
        })
    }

    /// So much of the smallest disk. If half of that is too little to end a shortage, the disk counts
    /// as smaller.
    pub(super) fn share_of_disk(&self, percent: u64) -> u64 {
        let size = self.smallest_disk();
        let most = size.saturating_sub(self.min_free * MIB * 9 / 8);
        size.min(2 * most) * percent / 100
    }

    fn smallest_disk(&self) -> u64 {
        self.sizes.values().copied().min().unwrap_or(AMPLE_BYTES)
    }

    /// Returns whether all that the end states promise was due, and has come true.
    pub(super) fn settle(&mut self) -> Result<bool, Failure> {
        if !self.is_calm() {
            return Ok(false);
        }
        let half = self.share_of_disk(50);
        // The history of changes is no reason to refuse writes, because it can be shortened.
        let rows = self.patiently("no leader answers", |world| {
            world
                .number_of_leader("SELECT coalesce(sum(length(body)), 0) FROM rows")
                .ok_or(String::new())
        })?;
        if rows > half {
            return Ok(false);
        }
        self.await_write()?;
        self.judge_queue()?;
        let live = self.live_bytes_of_leader()?;
        self.site.note(format!("#   {} MiB are live, and {} may be", live / MIB, half / MIB));
        if live > half {
            return Ok(false);
        }
        let index = self.await_write()?;
        self.judge_soundness()?;
        let mut is_whole = true;
        for at in self.nodes.clone() {
            is_whole &= !self.is_up(at) || self.returns(at, index, live)?;
        }
        if self.backups.as_ref().is_some_and(|it| it.health == Health::Well) {
            self.await_backups(index)?;
        }
        Ok(is_whole)
    }

    fn await_write(&mut self) -> Result<u64, Failure> {
        self.patiently("writes do not return", |world| {
            world.insert_a_row().map_err(|why| why.chars().take(3).collect())
        })
    }

    /// False: it needs an operator, and says so.
    fn returns(&mut self, at: usize, index: u64, live: u64) -> Result<bool, Failure> {
        self.patiently("a replica does not return", |world| {
            // A vacated node has the index before it has the data.
            let (applied, own) = (world.applied(at), world.live_bytes(at));
            if applied >= Some(index) && own.is_some() {
                return Ok(true);
            }
            let left = world.min_free * MIB * if at == EDGE { 9 } else { 4 } / 8;
            let both = own.unwrap_or(0) + live + left;
            let is_too_small = world.sizes.get(&at).is_some_and(|size| *size < both);
            let has_alarm = |alarm: &String| SPACE_ALARMS.iter().any(|it| alarm.contains(it));
            if is_too_small && !world.may_vacate(at) && world.alarms(at).iter().any(has_alarm) {
                return Ok(false);
            }
            let arrived = world.inventory(at).bytes_of(Row::Incoming);
            Err(format!(
                "{} has {applied:?} of {index}, and {arrived} bytes",
                world.machines[at].name
            ))
        })
    }

    /// An edge replica serves while it takes a snapshot, so it never does.
    fn may_vacate(&self, at: usize) -> bool {
        let others = self.nodes.iter().filter(|it| ![at, EDGE].contains(it) && self.is_up(**it));
        at != EDGE && self.can_spare(at) && others.count() >= 2
    }

    fn backup_status(&self, key: &str) -> Option<serde_json::Value> {
        self.machines[self.leader()?.0].status(&format!("continuous_backups.{key}"))
    }

    fn await_backups(&mut self, index: u64) -> Result<(), Failure> {
        self.patiently("backups do not go on", |world| {
            let saved = world.leader().and_then(|it| world.machines[it.0].backed_up(true));
            let (base, error) = (world.backup_status("copy_index"), world.backup_status("error"));
            let has_no_base = error.is_some_and(|it| it.to_string().contains("no base backup"));
            let state = format!("the base is {base:?}, and the log ends at {saved:?} of {index}");
            (saved >= Some(index) && !has_no_base).then_some(()).ok_or(state)
        })?;
        if self.backups.as_ref().is_some_and(|it| it.has_keep) {
            self.patiently("expired backups stay", |world| {
                let oldest = world.backups.as_ref().and_then(|it| it.bases().into_keys().next());
                if oldest >= Some(index) {
                    return Ok(());
                }
                // Only a write makes a new base due.
                world.write(Write::Token);
                Err(format!("the oldest base is {oldest:?}, and {index} has expired"))
            })?;
        }
        self.patiently("the newest backup is not verified", |world| {
            let newest = world.backups.as_ref().and_then(|it| it.bases().pop_last());
            newest.filter(|it| it.1).map(drop).ok_or(format!("{newest:?}"))
        })
    }

    /// It must succeed if the data fits three times: in the database, a copy and the `-wal` file.
    pub(super) fn vacuum(&mut self) -> Result<(), Failure> {
        let needed = 3 * self.live_bytes_of_leader()? + self.min_free * MIB * 9 / 8;
        let must_fit = self.is_calm() && needed <= self.smallest_disk();
        self.patiently("a VACUUM that fits is refused", |world| {
            let reply = world.send("/db/execute", br#"["VACUUM"]"#, LIMIT);
            (executed(reply).is_ok() || !must_fit).then_some(()).ok_or(String::new())
        })
    }

    /// No client does anything, so a node that takes space and gives it back makes an attempt.
    pub(super) fn rest(&mut self, seconds: u64) -> Result<(), Failure> {
        // For each disk: its least or most free bytes, whether a job holds some, and the attempts.
        let mut seen = Vec::from_iter(self.disks.values().map(|it| (it.bytes().1, false, 0)));
        let (began, mut achieved) = (Instant::now(), None);
        // The base backups that were begun since the last complete one.
        let mut begun = BTreeSet::new();
        while began.elapsed().as_secs() < seconds {
            self.pass(POLL / 8)?;
            let mut has_ended = false;
            for (disk, (mark, is_held, attempts)) in self.disks.values().zip(&mut seen) {
                let free = disk.bytes().1;
                if (free > *mark) != *is_held {
                    *mark = free;
                } else if free.abs_diff(*mark) >= MIB {
                    has_ended |= *is_held;
                    (*mark, *attempts) = (free, *attempts + usize::from(*is_held));
                    *is_held = !*is_held;
                }
            }
            if !has_ended {
                continue;
            }
            let applied = Vec::from_iter(self.nodes.iter().map(|at| self.applied(*at)));
            // A base backup is staged piece by piece, so only each new start is an attempt.
            let unfinished = self.backups.as_ref().and_then(Destination::unfinished_base);
            let base = self.backups.as_ref().and_then(|it| it.bases().pop_last());
            begun.extend(unfinished.clone().map(|(name, _)| (base, name)));
            begun.retain(|it| it.0 == base);
            let now = Some((applied, unfinished, base));
            if achieved.is_some() && now != achieved {
                seen.iter_mut().for_each(|it| it.2 = 0);
            }
            achieved = now;
            if begun.len() > ATTEMPTS_MAX || seen.iter().any(|it| it.2 > ATTEMPTS_MAX) {
                return failure("a job that cannot fit repeats", self.describe_all());
            }
        }
        Ok(())
    }

    /// For each node: how often it has given up its database, and how many others run.
    fn copies(&self) -> Vec<(usize, usize)> {
        let others = |at| self.nodes.iter().filter(|it| **it != at && self.is_up(**it)).count();
        let count = |&at: &usize| (self.machines[at].logged(&[VACATED]).len(), others(at));
        self.nodes.iter().map(count).collect()
    }

    /// Fails if a node gives up its database meanwhile, although fewer than two others run.
    pub(super) fn keeping_copies(
        &mut self,
        work: impl FnOnce(&mut World) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (before, has_old) = (self.copies(), self.is_old.contains(&true));
        let result = work(self);
        let mut nodes = self.copies().into_iter().zip(before);
        if !has_old && nodes.any(|(now, then)| now.0 > then.0 && now.1.max(then.1) < 2) {
            return failure("one of the last two copies is given up", self.describe_all());
        }
        result
    }

    /// The disks grow only if the end states promise nothing with those that the nodes have.
    pub(super) fn judge_recovery(&mut self) -> Result<(), Failure> {
        let mut is_whole = self.settle()?;
        self.ambush = None;
        if !is_whole {
            self.site.note("# an operator adds space");
            let mut disks = self.disks.values().chain(self.backups.iter().flat_map(|it| &it.disk));
            disks.try_for_each(Disk::enlarge).map_err(because("a disk cannot be resized"))?;
            self.sizes.clear();
            is_whole = self.settle()?;
        }
        if !is_whole {
            return failure("a node with space stays behind", self.describe_all());
        }
        let index = self.await_write()?;
        for at in self.nodes.clone() {
            self.returns(at, index, 0)?;
        }
        self.compare_replicas()?;
        self.judge_processes()?;
        self.judge_backups(index)?;
        self.judge_checksums()
    }

    /// The scrub would take long to find a hole that passes for damage.
    fn judge_checksums(&mut self) -> Result<(), Failure> {
        self.nodes.iter().for_each(|at| self.machines[*at].kill());
        for machine in self.nodes.iter().filter(|at| **at != EDGE).map(|at| &self.machines[*at]) {
            let mut check = self.site.program();
            check.args(["check", "-node-id", &machine.name, "-raft-addr", &machine.raft_address()]);
            check.args(&self.site.setting.flags);
            check.arg(format!("-http-addr={}", machine.http_address())).arg(&machine.dir);
            operator::run(&mut check).map_err(because("a sound database passes for damaged"))?;
        }
        Ok(())
    }
}
