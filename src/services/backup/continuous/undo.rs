//! Restores the three states that `db::undo` needs, for `ferrolite undo`. No node runs in this
//! process.

use super::catalog::Moment;
use super::log_listing::{Archived, Logged};
use super::progress::Meter;
use super::recovery::recover;
use super::restore::{RestoreOptions, load_extensions};
use crate::backup::error::BackupError::{self, Failed};
use crate::backup::error::Context;
use crate::backup::work_dir::{self, WorkDir};
use crate::db::sqlite::keep_temporary_files_in;
use crate::db::undo::{self, Options, State};
use crate::sys::machine::disk::unnamed_file;
use crate::text::time;
use raft::Index;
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
    show: &mut dyn FnMut(Logged),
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

    let temporary = std::env::temp_dir();
    // A file of somebody else may be in the way of this, but not of the work.
    let _ = work_dir::clear(&temporary);
    let work = WorkDir::create(&temporary).context(temporary.display());
    let work = work.advise(": name a writable directory in TMPDIR")?;
    keep_temporary_files_in(&work.path);
    load_extensions(source, &work.path)?;
    let restore = |name: &str, what: String, moment| {
        report(&format!("Restoring {what} ..."));
        restore_state(&archived, moment, &work.path.join(name))
    };
    let before = restore(
        "before",
        format!("the state before entry {first}"),
        Moment::Index(Index(first - 1)),
    )?;
    let after =
        restore("after", format!("the state after entry {last}"), Moment::Index(Index(last)))?;
    let newest = restore("newest", "the newest state".to_owned(), Moment::Newest)?;

    report("Comparing them, and rehearsing the script ...");
    let (mut script, mut meter) = (unnamed_file(&work.path)?, Meter::new(0));
    let (states, mut out) = ([&before, &after, &newest], BufWriter::new(&script));
    let summary = undo::write_script(states, options, &mut out, &mut |step| meter.show(step));
    drop(out);
    script.rewind()?;
    Ok(Undo { script, summary: summary.map_err(BackupError::other)? })
}

fn restore_state(archived: &Archived, moment: Moment, dir: &Path) -> Result<State, BackupError> {
    let Archived { inventory, cluster, backups } = archived;
    fs::create_dir(dir).context(dir.display())?;
    // A node that runs may replace objects meanwhile, so `recover` must be able to list them again.
    let history =
        inventory.fork_lists().any(|it| it.cluster == cluster.to_string()).then_some(backups);
    let replay = recover(inventory, *cluster, history, moment, dir, &|_| {})?;
    replay.checks.difference().map(Failed).map_or(Ok(()), Err)?;
    replay.database.checkpoint_for_stop()?;
    let extensions = replay.database.extensions().extensions.clone();
    Ok(State { path: replay.database.path().to_owned(), extensions })
}
