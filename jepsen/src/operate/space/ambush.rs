//! Power cuts that wait for a moment of a node, while other steps go on.

use super::disk::MIB;
use super::inventory::Row;
use super::world::World;
use crate::names::named;
use crate::operate::Failure;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::thread::sleep;
use std::time::{Duration, Instant};

pub(super) const GLANCE: Duration = Duration::from_millis(10);

named! {
    /// What has changed by a MiB.
    pub(crate) enum Moment {
        Holes = "holes",
        Refill = "refill",
        Snapshot = "snapshot",
        Scratch = "scratch",
    }
}

pub(super) struct Ambush {
    /// Without one, the moment of any node cuts the power of all.
    node: Option<usize>,
    moment: Moment,
    after_ms: u64,
    /// For each node, the least that was measured.
    least: BTreeMap<usize, i64>,
}

impl Ambush {
    pub(super) fn new(node: Option<usize>, moment: Moment, after_ms: u64) -> Ambush {
        Ambush { node, moment, after_ms, least: BTreeMap::new() }
    }
}

impl World {
    /// The bytes that grow at that moment.
    fn measure(&self, at: usize, moment: Moment) -> Option<i64> {
        let holes = || {
            let file = self.machines[at].dir.join("db.sqlite").metadata().ok()?;
            Some(file.len().saturating_sub(file.blocks() * 512) as i64)
        };
        match moment {
            Moment::Holes => holes(),
            Moment::Refill => holes().map(|bytes| -bytes),
            Moment::Snapshot => Some(self.inventory(at).bytes_of(Row::Incoming) as i64),
            Moment::Scratch => Some(self.inventory(at).bytes_of(Row::Scratch) as i64),
        }
    }

    /// Cuts the power if the moment has come.
    pub(super) fn spring(&mut self) -> Result<(), Failure> {
        let Some(mut ambush) = self.ambush.take() else { return Ok(()) };
        let Ambush { node, moment, after_ms, .. } = ambush;
        let mut watched = self.nodes.iter().filter(|at| node.is_none_or(|it| it == **at));
        let has_come = watched.any(|&at| {
            self.measure(at, moment).is_some_and(|now| {
                let least = ambush.least.entry(at).or_insert(now);
                *least = now.min(*least);
                now - *least >= MIB as i64
            })
        });
        if !has_come {
            self.ambush = Some(ambush);
            return Ok(());
        }
        self.site.note(format!("#   the power is cut at the moment {moment}"));
        self.cut_power(node, after_ms)
    }

    /// Sleeps, but misses no moment.
    pub(super) fn pass(&mut self, time: Duration) -> Result<(), Failure> {
        let began = Instant::now();
        while let Some(left) = time.checked_sub(began.elapsed()) {
            self.spring()?;
            sleep(if self.ambush.is_some() { GLANCE } else { left });
        }
        Ok(())
    }
}
