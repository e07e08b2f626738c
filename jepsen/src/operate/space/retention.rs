//! The steps of a sensor table that fills the disks, and of the retention that deletes a part of it.

use super::disk::MIB;
use super::ledger::{Answer, SAMPLES_PER_MIB, Write};
use super::world::{PATIENCE, World};
use crate::client::succeeded;
use crate::names::named;
use crate::operate::Failure;
use serde_json::json;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// A leader that alone is short refuses writes for less, until it has handed over.
const HANDOVER: Duration = Duration::from_secs(3);
/// A node has dropped its caches by then.
const RECLAIM: Duration = Duration::from_millis(1200);
const PAUSE: Duration = Duration::from_millis(200);
/// A flood also ends on disks that no step has made small.
const FLOOD_MIB_MAX: u64 = 256;
/// No other row of `heap` has this length.
const QUEUED_BYTES: u64 = 100_000;
/// About so much of a flood goes through the queue.
const QUEUED_MIB: u64 = 4;
const QUEUE_PAUSE: Duration = Duration::from_millis(3);

named! {
    /// Which rows retention deletes, and how.
    pub(crate) enum Expiry {
        Oldest = "oldest",
        Scattered = "scattered",
        Queued = "queued",
    }
}

/// The inserts that the queue of a node has accepted.
pub(super) struct Queued {
    at: usize,
    /// A queue does not outlive its process.
    process: Option<u32>,
    count: u64,
}

impl World {
    /// Adds so many MiB, one at a time. False: the cluster keeps refusing.
    pub(super) fn sample(&mut self, mib: Option<u64>) -> Result<bool, Failure> {
        let limit = if self.voters().len() > 1 { HANDOVER } else { RECLAIM };
        let (mut left, mut taken) = (mib.unwrap_or(FLOOD_MIB_MAX), Instant::now());
        while left > 0 {
            match self.write(Write::Samples) {
                Answer::Acknowledged => (left, taken) = (left - 1, Instant::now()),
                Answer::Refused if taken.elapsed() > limit => break,
                Answer::Unknown if taken.elapsed() > 2 * PATIENCE => break,
                _ => self.pass(PAUSE)?,
            }
        }
        Ok(left == 0)
    }

    /// The node whose queue is used.
    fn sensor(&self) -> usize {
        let earlier = self.queued.as_ref().map(|it| it.at).filter(|at| self.is_up(*at));
        earlier.or_else(|| self.leader().map(|it| it.0)).unwrap_or(self.voters()[0])
    }

    fn enqueue(&self, at: usize, statements: &[String]) -> bool {
        let body = json!(statements).to_string();
        succeeded(self.machines[at].client(PATIENCE).post("/db/execute?queue", &body)).is_ok()
    }

    /// The queue of a full cluster takes no inserts, so they must be in it by then.
    pub(super) fn flood_queue(&mut self) -> Result<(), Failure> {
        let size = self.sizes.values().max().map_or(FLOOD_MIB_MAX, |bytes| bytes / MIB);
        let is_near = |world: &World| {
            let live = world.leader().and_then(|it| world.live_bytes(it.0));
            live.is_some_and(|live| live / MIB + world.min_free + QUEUED_MIB >= size)
        };
        while !is_near(self) && self.sample(Some(2))? {}
        let insert = [format!("INSERT INTO heap VALUES(randomblob({QUEUED_BYTES}))")];
        let at = self.sensor();
        let is_taken = |_: &u64| {
            sleep(QUEUE_PAUSE);
            self.enqueue(at, &insert)
        };
        let count = (0..3 * QUEUED_MIB * MIB / QUEUED_BYTES).take_while(is_taken).count() as u64;
        self.site.note(format!("#   {count} inserts are queued"));
        let process = self.machines[at].process_id();
        self.queued.get_or_insert(Queued { at, process, count: 0 }).count += count;
        // Later writes must not join their batch.
        self.pass(2 * PAUSE)
    }

    /// The queue drops nothing, and repeats nothing.
    pub(super) fn judge_queue(&mut self) -> Result<(), Failure> {
        let Some(Queued { at, process, count }) = self.queued else { return Ok(()) };
        let sql = format!("SELECT count(*) FROM heap WHERE length(body) = {QUEUED_BYTES}");
        self.patiently("queued inserts are not applied once", |world| {
            match world.number_of_leader(&sql) {
                Some(found) if found == count => Ok(()),
                _ if world.machines[at].process_id() != process => Ok(()),
                found => Err(format!("{found:?} of {count}")),
            }
        })
    }

    /// Deletes a MiB at a time, until the rows take about so much of the smallest disk.
    pub(super) fn retain(&mut self, percent: u64, expiry: Expiry) -> Result<(), Failure> {
        let sql = format!("SELECT DISTINCT id / {MIB} FROM rows");
        let batches = self.patiently("a read fails", |world| {
            world.settled_leader().and_then(|at| world.numbers(at, &sql)).ok_or("no answer".into())
        })?;
        let (count, kept) = (batches.len() as u64, self.share_of_disk(percent) / MIB);
        let (expired, spared) = match expiry {
            _ if count <= kept => return Ok(()),
            Expiry::Scattered => (count, SAMPLES_PER_MIB * kept / count),
            Expiry::Oldest | Expiry::Queued => (count - kept, 0),
        };
        let deletes = batches[..expired as usize].iter().map(|it| Write::Expire(*it, spared));
        if expiry == Expiry::Queued {
            self.queue_deletes(deletes.clone())?;
        }
        // After the queue, these only make up for a restart of its node.
        for delete in deletes {
            self.patiently("retention does not get through", |world| match world.write(delete) {
                Answer::Acknowledged => Ok(()),
                _ => Err(format!("{delete:?}")),
            })?;
        }
        Ok(())
    }

    fn queue_deletes(&mut self, deletes: impl Iterator<Item = Write>) -> Result<(), Failure> {
        let (at, mut tokens) = (self.sensor(), Vec::new());
        let process = self.machines[at].process_id();
        for delete in deletes {
            let statements = self.ledger.begin(delete);
            if self.enqueue(at, &statements) {
                tokens.push((self.ledger.0.len() - 1).to_string());
            }
        }
        let sql = format!("SELECT count(*) FROM tokens WHERE id IN ({})", tokens.join(","));
        self.patiently("the queue holds up retention", |world| match world.number_of_leader(&sql) {
            Some(0) => Ok(()),
            _ if world.machines[at].process_id() != process => Ok(()),
            left => Err(format!("{left:?} deletes wait")),
        })
    }
}
