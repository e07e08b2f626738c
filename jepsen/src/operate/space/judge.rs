//! What must hold after each step, and at the end.

use super::disk::{Disk, MIB};
use super::inventory::Row;
use super::ledger::{Answer, Write};
use super::step::{EDGE, votes};
use super::world::{LIMIT, World};
use crate::client::{ask, succeeded};
use crate::cluster::retry;
use crate::operate::{Failure, because, failure};
use serde_json::json;
use std::time::{Duration, Instant};

const DELETE_LIMIT: Duration = Duration::from_secs(30);
/// A stalled node has an alarm, and leaves its disk alone, for so long. One that fills and empties
/// it in a loop has an alarm too, now and then.
const ALARM_TIME_MIN: Duration = Duration::from_secs(2);
/// For a job to make progress, and for a node to notice that its clients have left.
const IDLE_LIMIT: Duration = Duration::from_secs(30);
/// More than so many restarts, or transfers that fill the disk, are a loop.
const REPEATS_MAX: usize = 2;

impl World {
    pub(super) fn applied(&self, at: usize) -> Option<u64> {
        let machine = self.is_up(at).then_some(&self.machines[at])?;
        if at == EDGE { machine.status("edge.applied_index")?.as_u64() } else { machine.applied() }
    }

    fn newest_applied(&self) -> Option<u64> {
        self.nodes.iter().filter_map(|at| self.applied(*at)).max()
    }

    /// Whether all voters run, no call or webhook fails, and no other program holds space.
    pub(super) fn is_calm(&self) -> bool {
        self.nodes.iter().all(|at| !votes(*at) || self.is_up(*at))
            && self.failing.is_empty()
            && self.webhook.as_ref().is_none_or(|it| !it.received().refuses)
            && !self.disks.values().any(Disk::is_occupied)
    }

    pub(super) fn alarms(&self, at: usize) -> Vec<String> {
        let alarms = self.machines[at].status("alarms").unwrap_or_default();
        alarms.as_array().into_iter().flatten().map(ToString::to_string).collect()
    }

    fn describe(&self, at: usize) -> String {
        let (machine, applied) = (&self.machines[at], self.applied(at));
        let alarms = if self.is_up(at) { self.alarms(at).join(", ") } else { "down".into() };
        let ((size, free), files) =
            (self.disks[&(at, false)].bytes(), self.inventory(at).summary());
        let disk = format!("{} of {} MiB free ({files})", free / MIB, size / MIB);
        let (name, log) = (&machine.name, machine.last_words());
        format!("\n  {name} has applied {applied:?}, {disk}, alarms [{alarms}], log {log}")
    }

    pub(super) fn describe_all(&self) -> String {
        self.nodes.iter().map(|at| self.describe(*at)).collect()
    }

    /// Repeats an attempt that must succeed.
    pub(super) fn insist(
        &mut self,
        kind: &'static str,
        attempt: impl Fn(&mut World) -> bool,
    ) -> Result<(), Failure> {
        retry(2 * DELETE_LIMIT, || attempt(self).then_some(()).ok_or(()))
            .or_else(|()| failure(kind, self.describe_all()))
    }

    pub(super) fn judge(&mut self) -> Result<(), Failure> {
        let judged = self.judge_progress();
        // This explains more than what follows from it.
        self.judge_processes().and(judged)
    }

    fn judge_progress(&mut self) -> Result<(), Failure> {
        self.note_strays();
        let mut written = self.judge_room()?;
        let is_calm = self.is_calm() && !self.is_old.contains(&true);
        if is_calm && written.is_none() {
            written = Some(self.delete_a_row()?);
        }
        if let Some((destination, index)) = self.backups.as_mut().zip(written) {
            destination.moments.push((index, self.ledger.0.len()));
        }
        let index = written.or_else(|| self.newest_applied()).unwrap_or(0);
        for at in self.nodes.clone() {
            // Those with room have caught up. The others need an operator, and must say so.
            if self.is_up(at) && !self.is_old[at] {
                self.is_stalled[at] = !self.catches_up(at, index, is_calm)?;
                if written.is_some() && !self.is_stalled[at] {
                    self.check_content(at, false)?;
                }
            }
        }
        Ok(())
    }

    /// They fail the sequence only at its end, so that they hide no worse fault.
    fn note_strays(&mut self) {
        for at in self.nodes.clone().into_iter().filter(|at| !self.is_old[*at]) {
            // The program may not have removed yet what an older one has left.
            let is_started = self.applied(at).is_some();
            let files = self.inventory(at).0.into_iter();
            let strays = files.filter(|file| is_started && file.row == Row::Unknown);
            self.strays.extend(strays.map(|file| file.path.display().to_string()));
        }
    }

    pub(super) fn judge_strays(&mut self) -> Result<(), Failure> {
        self.note_strays();
        match self.strays.is_empty() {
            true => Ok(()),
            false => failure("a file is not in the inventory", format!("{:?}", self.strays)),
        }
    }

    /// Without clients and jobs, no loan is left, and named files explain all that is used.
    pub(super) fn judge_idle_files(&self) -> Result<(), Failure> {
        let check = |at: usize| {
            let files = self.inventory(at);
            let mut disks = self.disks.iter().filter(|(place, _)| place.0 == at);
            let mut held = files.0.iter().filter(|it| it.bytes > 0 && it.row != Row::OtherData);
            match held.find(|file| !file.is_named || file.row == Row::Scratch) {
                Some(file) => Err(format!("{} bytes in {}", file.bytes, file.path.display())),
                None if disks.any(|it| files.unexplained_bytes(it.1) > MIB) => {
                    Err("no file".into())
                }
                None => Ok(()),
            }
        };
        self.nodes.iter().try_for_each(|&at| {
            // Backups go on without clients, at a low priority. Their files change meanwhile.
            let mut seen = (String::new(), Instant::now());
            let watch = || match check(at) {
                Err(what) if what != seen.0 => {
                    seen = (what.clone(), Instant::now());
                    Err(what)
                }
                Err(what) if seen.1.elapsed() < IDLE_LIMIT => Err(what),
                checked => Ok(checked),
            };
            retry(LIMIT, watch).flatten().or_else(|what| {
                failure("an idle node holds scratch space", what + &self.describe(at))
            })
        })
    }

    fn check_content(&self, at: usize, all: bool) -> Result<(), Failure> {
        let machine = &self.machines[at];
        // A node that has just started, or has installed a snapshot, may not serve yet.
        retry(LIMIT, || match self.ledger.check(&machine.name, machine.client(LIMIT), all) {
            Err(failure) if failure.kind == "a read fails" => Err(failure),
            checked => Ok(checked),
        })?
    }

    fn delete_a_row(&mut self) -> Result<u64, Failure> {
        let delete = json!(self.ledger.begin(Write::Token));
        let answer = retry(DELETE_LIMIT, || {
            ask(&mut self.client(DELETE_LIMIT / 6), "/db/execute?raft_index", &delete, None)
        });
        match answer.map(|answer| answer["raft_index"].as_u64()) {
            Ok(Some(index)) => {
                self.ledger.answered(Answer::Acknowledged);
                Ok(index)
            }
            other => {
                let nodes = self.describe_all();
                failure("a small DELETE does not get through", format!("{other:?}{nodes}"))
            }
        }
    }

    /// False: it stays behind, and says so.
    fn catches_up(&self, at: usize, index: u64, is_calm: bool) -> Result<bool, Failure> {
        let (mut since, mut free) = (Instant::now(), self.disks[&(at, false)].bytes().1);
        let mut time_min = if self.is_stalled[at] { Duration::ZERO } else { ALARM_TIME_MIN };
        let outcome =
            retry(LIMIT, || match (self.applied(at), self.disks[&(at, false)].bytes().1) {
                (Some(applied), _) if applied >= index => Ok(Ok(true)),
                // A node that cannot start has only its log.
                (None, _) if !is_calm && self.machines[at].log().contains("restarts by itself") => {
                    Ok(Ok(false))
                }
                (_, now) if now.abs_diff(free) > MIB || self.alarms(at).is_empty() => {
                    (since, free, time_min) = (Instant::now(), now, ALARM_TIME_MIN);
                    self.judge_loops().err().map(Err).ok_or(())
                }
                _ => (since.elapsed() >= time_min).then_some(Ok(false)).ok_or(()),
            });
        let text = || format!("the others are at {index}{}", self.describe(at));
        outcome.unwrap_or_else(|()| failure("a stalled node has no steady alarm", text()))
    }

    pub(super) fn judge_processes(&mut self) -> Result<(), Failure> {
        for at in self.nodes.clone() {
            if let Some(status) = self.machines[at].ended() {
                return failure("a node ended", format!("{status}{}", self.describe(at)));
            }
        }
        self.judge_loops()
    }

    fn judge_loops(&self) -> Result<(), Failure> {
        for &at in &self.nodes {
            let machine = &self.machines[at];
            let restarts = machine.logged(&["ferrolite starting"]).len();
            if restarts > self.starts[at] + REPEATS_MAX {
                return failure("a node restarts in a loop", self.describe(at));
            }
            let is_transfer = |line: &&String| line.contains("snapshot");
            let failed = machine.logged(&["No space left"]).iter().filter(is_transfer).count();
            if failed > REPEATS_MAX + self.starts.iter().sum::<usize>() {
                return failure("snapshots fill a disk in a loop", self.describe(at));
            }
        }
        Ok(())
    }

    /// Waits until all nodes have applied a new write, and returns its index.
    pub(super) fn await_all(&mut self, kind: &'static str) -> Result<u64, Failure> {
        let index = self.delete_a_row()?;
        for &at in &self.nodes {
            retry(LIMIT, || (self.applied(at) >= Some(index)).then_some(()).ok_or(()))
                .or_else(|()| failure(kind, self.describe(at)))?;
        }
        Ok(index)
    }

    pub(super) fn compare_replicas(&mut self) -> Result<(), Failure> {
        self.nodes.iter().try_for_each(|at| self.check_content(*at, true))?;
        if self.nodes.iter().filter(|at| **at != EDGE).count() > 1 {
            let report = retry(LIMIT, || {
                let report = succeeded(self.client(LIMIT).post("/verify?timeout=100s", ""))?.json();
                let is_whole = report["missing"].as_array().is_some_and(Vec::is_empty);
                if is_whole { Ok(report) } else { Err(report.to_string()) }
            });
            let report = report.map_err(because("the replicas cannot be compared"))?;
            if report["equal"] != true {
                return failure("the hashes differ", report.to_string());
            }
        }
        self.judge_soundness()
    }

    /// A repair would hide that a replica has differed, or that it has taken itself for damaged.
    pub(super) fn judge_soundness(&self) -> Result<(), Failure> {
        for at in self.nodes.iter().copied().filter(|at| self.is_up(*at)) {
            let names = ["\"repaired\"", "\"replicas_differ\"", "\"deviation\"", "\"damaged\""];
            if self.alarms(at).iter().any(|alarm| names.iter().any(|name| alarm.contains(name))) {
                return failure("a replica was wrong", self.describe(at));
            }
        }
        Ok(())
    }

    /// With enough space, all nodes catch up by themselves, and the backups are complete.
    pub(super) fn judge_with_ample_disks(&mut self) -> Result<(), Failure> {
        self.disks
            .values()
            .try_for_each(Disk::enlarge)
            .map_err(because("a disk cannot be resized"))?;
        let index = self.await_all("a node with space stays behind")?;
        self.compare_replicas()?;
        self.judge_processes()?;
        self.judge_backups(index)
    }
}
