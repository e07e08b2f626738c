//! Restores the states that `sql::undo` needs, and records the later writes, for `ferrolite undo`.
//! No node runs in this process.

use super::catalog::{BadObjects, Moment};
use super::log_listing::{Archived, LoggedWrite};
use super::progress::Meter;
use super::recovery::recover;
use super::replay::Replay;
use super::restore::{RestoreOptions, load_extensions, temporary_work_dir};
use crate::backup::destination::RestoreError;
use crate::backup::error::BackupError::{self, Failed};
use crate::backup::error::Context;
use crate::backup::work_dir::WorkDir;
use ferrolite_base::sys::machine::disk::unnamed_file;
use ferrolite_base::text::time;
use ferrolite_sql::undo::{Comparison, Journal, Occasion, Options, Report, State};
use ferrolite_sqlite::keep_temporary_files_in;
use raft::Index;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufWriter, Seek, Write};
use std::ops::{ControlFlow, RangeInclusive};
use std::path::Path;

/// Its steps are [`Undo::compare`], [`Undo::script`], and [`Undo::review`] if that was applied.
pub struct Undo<'a> {
    source: RestoreOptions,
    archived: Archived,
    /// Takes lines for the operator.
    report: &'a dyn Fn(&str),
    reported: BTreeSet<String>,
    /// States are restored in log order. Each continues the one before, if it can.
    replay: Option<Replay>,
    journal: Journal,
    /// The last entry that the script knows.
    known_until: u64,
    occasion: Occasion,
    /// `-by-values`.
    trusts_values: bool,
    work: WorkDir,
}

impl<'a> Undo<'a> {
    pub fn open(
        mut source: RestoreOptions,
        report: &'a dyn Fn(&str),
    ) -> Result<Undo<'a>, BackupError> {
        let archived = Archived::find(&source, report)?;
        let work = temporary_work_dir()?;
        source.wanted.cluster = Some(archived.cluster);
        keep_temporary_files_in(&work.path);
        load_extensions(&source, &work.path)?;
        let journal = Journal::new(unnamed_file(&work.path)?);
        Ok(Undo {
            source,
            archived,
            report,
            reported: BTreeSet::new(),
            replay: None,
            journal,
            known_until: 0,
            occasion: Occasion::Later,
            trusts_values: false,
            work,
        })
    }

    pub fn cluster(&self) -> String {
        self.archived.cluster.to_string()
    }

    pub fn work_dir(&self) -> &Path {
        &self.work.path
    }

    fn list_again(&mut self) -> bool {
        Archived::find(&self.source, &|_| {}).map(|it| self.archived = it).is_ok()
    }

    /// Whether the archive reaches this entry by now.
    pub fn reaches(&mut self, index: u64) -> bool {
        index <= self.archived.end().index
            || self.list_again() && index <= self.archived.end().index
    }

    pub fn read(
        &self,
        indexes: RangeInclusive<u64>,
        mut visit: impl FnMut(LoggedWrite),
    ) -> Result<(), BackupError> {
        let mut visit = |logged| {
            visit(logged);
            ControlFlow::Continue(())
        };
        Ok(self.archived.read(&indexes, i64::MIN, self.report, &mut visit)?)
    }

    /// Finds what the entries have changed, and replays the log after them.
    pub fn compare(&mut self, options: &Options) -> Result<Comparison, BackupError> {
        self.trusts_values = options.trusts_values;
        let first = options.entries.first();
        let last = options.entries.last();
        let end = self.archived.end();
        if last > end.index {
            return Err(Failed(format!(
                "entry {last} is not in the archive, which ends with entry {} of {}. If it is newer, wait \
                 some seconds or run ferrolite backup-now",
                end.index,
                time::utc_us(end.time_us)
            )));
        }
        self.refuse_if_older(first)?;
        (self.report)(&format!("Restoring the state before entry {first} ..."));
        self.reach(first - 1)?;
        let before = self.state(Some("before"))?;
        (self.report)(&format!("Restoring the state after entry {last} ..."));
        // Without gaps, the two states show everything but a new row under an old id.
        let has_gaps = options.entries.has_gaps();
        self.journal.begin(first - 1, if has_gaps { last } else { 0 }, !has_gaps);
        self.follow_log(last)?;
        self.journal.begin(last, last, false);
        let after = self.state(Some("after"))?;
        let mut meter = Meter::new(0);
        let comparison =
            Comparison::of([&before, &after], &self.journal, options, &mut |step| meter.show(step));
        drop(meter);
        let comparison = comparison.map_err(BackupError::other)?;
        (self.report)("Restoring the newest state ...");
        self.follow_log(end.index)?;
        self.state(None).map(|_| comparison)
    }

    /// The state before an entry needs a base backup before it.
    fn refuse_if_older(&self, index: u64) -> Result<(), BackupError> {
        let Archived { inventory, cluster, backups } = &self.archived;
        let oldest = backups.bases.iter().map(|it| it.name.applied.index.0).min();
        let Some(oldest) = oldest.filter(|it| index <= *it) else { return Ok(()) };
        let mut text = format!(
            "entry {index} is not in the archive of cluster {cluster}, which begins after entry {oldest}"
        );
        if inventory.catalog.clusters.len() > 1 {
            text += ". If the cluster was restored since, name the earlier one with -cluster ID:\n";
            text += &inventory.table();
        }
        Err(Failed(text))
    }

    /// Gives the script, ready to be read, and what it did in the rehearsal. To be reviewed later,
    /// it needs another copy of the database. Such a script can be made again.
    pub fn script(
        &mut self,
        comparison: &Comparison,
        is_reviewed: bool,
    ) -> Result<(File, Report), BackupError> {
        self.occasion = match self.occasion {
            _ if !is_reviewed => Occasion::Later,
            Occasion::Now { busy_since } => {
                Occasion::Now { busy_since: busy_since.or(Some(self.known_until)) }
            }
            _ => Occasion::Now { busy_since: None },
        };
        self.known_until = self.archived.end().index;
        self.follow_log(self.known_until)?;
        (self.report)("Comparing them, and rehearsing the script ...");
        let mut script = unnamed_file(&self.work.path)?;
        let report = self.rehearse(
            comparison,
            is_reviewed.then_some("newest"),
            &mut BufWriter::new(&script),
        )?;
        script.rewind()?;
        Ok((script, report))
    }

    /// What the script has done as this entry. The archive must reach the one before.
    /// `None`: nothing was written in between, so it has done the same as in the rehearsal.
    pub fn review(
        &mut self,
        comparison: &Comparison,
        entry: u64,
    ) -> Result<Option<Report>, BackupError> {
        let known = self.journal.flush()?;
        self.follow_log(entry - 1)?;
        (self.journal.flush()? > known)
            .then(|| self.rehearse(comparison, None, &mut io::sink()))
            .transpose()
    }

    fn rehearse(
        &mut self,
        comparison: &Comparison,
        copy: Option<&str>,
        out: &mut dyn Write,
    ) -> Result<Report, BackupError> {
        let newest = self.state(copy)?;
        let mut meter = Meter::new(0);
        self.replay.take_if(|_| copy.is_none());
        let known = (&self.journal, self.known_until, self.occasion);
        comparison
            .write_script(&newest, known, out, &mut |step| meter.show(step))
            .map_err(BackupError::other)
    }

    /// The state of the replay: a copy with this name, or else its own file.
    fn state(&mut self, copy: Option<&str>) -> Result<State, BackupError> {
        let Replay { checks, database, .. } = self.replay.as_mut().expect("a state was reached");
        checks.difference().map(Failed).map_or(Ok(()), Err)?;
        if let Some((text, _)) = checks.other_results().filter(|_| !self.trusts_values) {
            return Err(Failed(format!(
                "{text} So the old rows and the later writes may not be those of the cluster. \
                 -by-values goes on with them"
            )));
        }
        let new = checks.summary().into_iter().filter(|line| self.reported.insert(line.clone()));
        new.for_each(|line| (self.report)(&line));
        database.checkpoint_for_stop()?;
        let path = copy.map_or(database.path().to_owned(), |name| self.work.path.join(name));
        copy.map(|_| fs::copy(database.path(), &path)).transpose().context(path.display())?;
        let extensions = database.extensions().extensions.clone();
        Ok(State { path, extensions, foreign_keys: database.settings().foreign_keys })
    }

    /// By the fastest way, which may be a base backup.
    fn reach(&mut self, index: u64) -> Result<(), BackupError> {
        if self.advance(index, &BadObjects::new()) {
            return Ok(());
        }
        self.replay = None;
        let Archived { inventory, cluster, backups } = &self.archived;
        let dir = self.work.path.join("replay");
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir(&dir).context(dir.display())?;
        // Otherwise `recover` can list objects again, which a node may have replaced.
        let is_forked = inventory.fork_lists().any(|it| it.cluster == cluster.to_string());
        let moment = Moment::Index(Index(index));
        self.replay = Some(recover(
            inventory,
            *cluster,
            is_forked.then_some(backups),
            moment,
            &dir,
            &|_| {},
        )?);
        Ok(())
    }

    /// Through the log as far as possible, because only that shows what was written.
    fn follow_log(&mut self, index: u64) -> Result<(), BackupError> {
        let follow = |undo: &mut Undo<'_>| {
            let applied = undo.replay.as_ref().map(|it| it.applied().index);
            let bases = undo.archived.backups.bases.iter().map(|it| &it.name);
            let newer =
                bases.filter(|it| Some(it.applied.index) > applied).map(|it| it.text()).collect();
            undo.advance(index, &newer)
        };
        if !follow(self) && self.list_again() {
            follow(self);
        }
        // A newer base backup may have the cluster's results.
        if let Some(difference) = self.replay.as_ref().and_then(|it| it.checks.difference()) {
            (self.report)(&format!("Warning: {difference}"));
            self.journal.note_gap();
            self.replay = None;
        }
        self.reach(index)
    }

    /// False: a new restore is faster, or must find a way around a gap or a damaged object.
    fn advance(&mut self, index: u64, bad: &BadObjects) -> bool {
        let Some(replay) = &mut self.replay else { return false };
        let Archived { inventory, backups, .. } = &self.archived;
        let applied = replay.applied().index;
        let plan = |index| backups.plan(Moment::Index(index), &backups.fingerprints(), bad);
        let plan = plan(Index(index)).map_or_else(|gap| plan(gap.before?.index).ok(), Some);
        if let Some(mut plan) =
            plan.filter(|it| it.base.name.applied.index <= applied && applied.0 < index)
        {
            plan.segments.retain(|it| it.name.last.index >= applied);
            let mut meter = Meter::new(plan.segments.iter().map(|it| it.bytes).sum());
            let moment = Moment::Index(Index(index));
            let progress = &mut |bytes| meter.add(bytes);
            match replay.advance(
                &inventory.destination,
                &plan.segments,
                moment,
                &BTreeMap::new(),
                progress,
            ) {
                // The entries before a bad object are sound.
                Ok(()) | Err(RestoreError::Bad { .. }) => {}
                Err(_) => self.replay = None,
            }
        }
        self.replay.as_ref().is_some_and(|it| it.applied().index.0 == index)
    }
}
