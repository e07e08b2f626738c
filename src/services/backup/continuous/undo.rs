//! Restores the three states that `sql::undo` needs, for `ferrolite undo`. No node runs in this
//! process.

use super::catalog::{BadObjects, Moment};
use super::log_listing::{Archived, LoggedWrite};
use super::progress::Meter;
use super::recovery::recover;
use super::replay::Replay;
use super::restore::{RestoreOptions, load_extensions, temporary_work_dir};
use crate::backup::error::BackupError::{self, Failed};
use crate::backup::error::Context;
use ferrolite_base::sys::machine::disk::unnamed_file;
use ferrolite_base::text::time;
use ferrolite_sql::AssignedRowids;
use ferrolite_sql::sqlite::keep_temporary_files_in;
use ferrolite_sql::undo::{self, Options, State};
use raft::Index;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufWriter, Seek};
use std::ops::{ControlFlow, RangeInclusive};
use std::path::Path;

pub struct Undo {
    /// It has no name, and is ready to be read.
    pub script: File,
    /// What it did in the rehearsal.
    pub summary: Vec<String>,
}

/// Makes the script that takes back these entries. `show` gets each of them, and `report` takes
/// lines for the operator.
pub fn undo(
    source: &RestoreOptions,
    entries: &RangeInclusive<u64>,
    options: &Options,
    report: &dyn Fn(&str),
    show: &mut dyn FnMut(LoggedWrite),
) -> Result<Undo, BackupError> {
    let archived = Archived::find(source, report)?;
    let (first, last, end) = (*entries.start(), *entries.end(), archived.end());
    if last > end.index {
        return Err(Failed(format!(
            "entry {last} is not in the archive, which ends with entry {} of {}. If it is newer, wait \
             some seconds or run ferrolite backup-now",
            end.index,
            time::utc_us(end.time_us)
        )));
    }
    let mut visit = |logged| {
        show(logged);
        ControlFlow::Continue(())
    };
    archived.read(entries, i64::MIN, report, &mut visit)?;

    let work = temporary_work_dir()?;
    keep_temporary_files_in(&work.path);
    load_extensions(source, &work.path)?;
    let mut states = States { archived: &archived, dir: &work.path, replay: None };
    report(&format!("Restoring the state before entry {first} ..."));
    let before = states.copy(Moment::Index(Index(first - 1)), "before")?;
    report(&format!("Restoring the state after entry {last} ..."));
    let after = states.copy(Moment::Index(Index(last)), "after")?;
    report("Restoring the newest state ...");
    let (newest, assigned) = states.replay_the_rest(report)?;

    report("Comparing them, and rehearsing the script ...");
    let (mut script, mut meter) = (unnamed_file(&work.path)?, Meter::new(0));
    let (states, mut out) = ([&before, &after, &newest], BufWriter::new(&script));
    let summary =
        undo::write_script(states, &assigned, options, &mut out, &mut |step| meter.show(step));
    drop(out);
    script.rewind()?;
    Ok(Undo { script, summary: summary.map_err(BackupError::other)? })
}

/// Restores states in log order. Each continues the one before, unless a base backup is nearer.
struct States<'a> {
    archived: &'a Archived,
    dir: &'a Path,
    replay: Option<Replay>,
}

impl States<'_> {
    /// The file is that of the replay, so it holds the state until the next call.
    fn reach(&mut self, moment: Moment) -> Result<State, BackupError> {
        let Archived { inventory, cluster, backups } = self.archived;
        let replay = match self
            .replay
            .take()
            .and_then(|it| self.advance(it, moment, &BadObjects::new()))
        {
            Some(replay) => replay,
            None => {
                let dir = self.dir.join("replay");
                let _ = fs::remove_dir_all(&dir);
                fs::create_dir(&dir).context(dir.display())?;
                // Otherwise `recover` can list objects again, which a node may have replaced.
                let is_forked = inventory.fork_lists().any(|it| it.cluster == cluster.to_string());
                recover(inventory, *cluster, is_forked.then_some(backups), moment, &dir, &|_| {})?
            }
        };
        self.keep(replay)
    }

    fn keep(&mut self, replay: Replay) -> Result<State, BackupError> {
        let Replay { checks, database, .. } = self.replay.insert(replay);
        checks.difference().map(Failed).map_or(Ok(()), Err)?;
        database.checkpoint_for_stop()?;
        let extensions = database.extensions().extensions.clone();
        let foreign_keys = database.settings().foreign_keys;
        Ok(State { path: database.path().to_owned(), extensions, foreign_keys })
    }

    /// `None`: a new restore is faster, or must find a way around a damaged object.
    fn advance(&self, mut replay: Replay, moment: Moment, bad: &BadObjects) -> Option<Replay> {
        let (Archived { inventory, backups, .. }, applied) =
            (self.archived, replay.applied().index);
        let plan = backups.plan(moment, &backups.fingerprints(), bad).ok();
        let mut segments = plan.filter(|it| it.base.name.applied.index <= applied)?.segments;
        segments.retain(|it| it.name.last.index >= applied);
        let mut meter = Meter::new(segments.iter().map(|it| it.bytes).sum());
        let progress = &mut |bytes| meter.add(bytes);
        replay
            .advance(&inventory.destination, &segments, moment, &BTreeMap::new(), progress)
            .ok()?;
        Some(replay)
    }

    /// Reaches the newest state through the log alone, which shows the keys that were reused.
    fn replay_the_rest(
        mut self,
        report: &dyn Fn(&str),
    ) -> Result<(State, AssignedRowids), BackupError> {
        let (replay, assigned) = AssignedRowids::during(|| {
            let replay = self.replay.take()?;
            let bases = self.archived.backups.bases.iter().map(|it| &it.name);
            let newer = bases.filter(|it| it.applied.index > replay.applied().index);
            let passed = newer.map(|it| it.text()).collect();
            self.advance(replay, Moment::Newest, &passed)
        });
        let state = match replay.filter(|it| it.applied().index.0 >= self.archived.end().index) {
            Some(replay) => self.keep(replay)?,
            None => {
                report(
                    "Warning: a part of the later log is missing, so a key that was deleted and reused may go unnoticed.",
                );
                self.reach(Moment::Newest)?
            }
        };
        Ok((state, assigned))
    }

    fn copy(&mut self, moment: Moment, name: &str) -> Result<State, BackupError> {
        let (state, path) = (self.reach(moment)?, self.dir.join(name));
        fs::copy(&state.path, &path).context(path.display())?;
        Ok(State { path, ..state })
    }
}
