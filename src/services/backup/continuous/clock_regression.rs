//! Finds the state of a time in a log whose clock was set back.
//!
//! Such a log may pass a time more than once. Where the clock has only jumped over the time, it
//! does not count. An entry that steps back has a segment to itself, so names show every step.

use super::catalog::{Backups, Point};
use super::name::SegmentName;
use super::segment::{Segment, time_after};
use crate::backup::destination::{Destination, RestoreError};
use raft::Index;

/// The last state that is not later than the wanted time, and the time that follows it.
struct Pass {
    point: Point,
    next_us: i64,
}

pub enum Found {
    /// Times never go back, or the backups begin later.
    ByTime,
    At(Index),
    /// The operator must choose.
    Among(Vec<Point>),
}

pub fn find(
    destination: &Destination,
    backups: &Backups,
    time_us: i64,
) -> Result<Found, RestoreError> {
    let names = || backups.segments.iter().map(|segment| &segment.name);
    let steps: Vec<_> = names().filter(|name| name.to_us < name.from_us).collect();
    if steps.is_empty() {
        return Ok(Found::ByTime);
    }
    let passing = names().filter(|name| (name.from_us..name.to_us).contains(&time_us));
    let mut passes =
        passing.map(|name| pass(destination, name, time_us)).collect::<Result<Vec<_>, _>>()?;
    let bases = backups.bases.iter().map(|base| (base.name.applied, base.name.time_us));
    let end = names().map(|name| (name.last, name.to_us)).chain(bases).max();
    if let Some((id, end_us)) = end.filter(|(_, end_us)| *end_us <= time_us) {
        passes.push(Pass { point: Point { index: id.index, time_us: end_us }, next_us: time_us });
    }
    // Segments may overlap.
    passes.dedup_by_key(|pass| pass.point.index);
    let Some(last) = passes.last() else { return Ok(Found::ByTime) };
    let mut choices: Vec<_> = passes.iter().map(|pass| pass.point).collect();
    // Writes whose clock was behind may have come before the time or after it.
    let is_behind = |step: &&&SegmentName| {
        step.last.index <= last.point.index
            && last.next_us > time_us
            && (last.point.time_us..=time_us).contains(&step.from_us)
    };
    if let Some(step) = steps.iter().find(is_behind) {
        choices.insert(0, Point { index: step.before.index, time_us: step.from_us });
        return Ok(Found::Among(choices));
    }
    let over = steps.iter().filter(|step| (step.to_us..step.from_us).contains(&time_us));
    let jump_us = over.map(|step| (step.from_us - step.to_us) / 2).min().unwrap_or(i64::MAX);
    passes.retain(|pass| pass.next_us - pass.point.time_us < jump_us);
    Ok(match &passes[..] {
        [only] => Found::At(only.point.index),
        _ => Found::Among(choices),
    })
}

fn pass(destination: &Destination, name: &SegmentName, time_us: i64) -> Result<Pass, RestoreError> {
    let segment = Segment::fetch(destination, name)?;
    let mut point = Point { index: name.before.index, time_us: name.from_us };
    for entry in segment.entries()? {
        let entry = entry?;
        let next_us = time_after(point.time_us, &entry);
        if next_us > time_us {
            return Ok(Pass { point, next_us });
        }
        point = Point { index: entry.id.index, time_us: next_us };
    }
    Err(RestoreError::bad(&name.text(), "its entries have other times than its name indicates"))
}
