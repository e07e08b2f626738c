//! Chooses a state of rqlite, makes a new data directory of it, and says what it took. Runs on the
//! main thread; no node runs in this process.

use super::data_dir::{DataDir, Live, Snapshot, show};
use super::first_start::{DATABASE_FILE, WORK_DIR};
use crate::config::ExtensionsConfig;
use crate::config::command_line::say;
use crate::db::extensions;
use crate::db::load::{LoadSource, Upload};
use crate::db::sqlite::overlay::JOURNAL_BYTES;
use crate::db::sqlite::{Access, Connection};
use crate::node::open::create_durably;
use crate::sys::machine::disk;
use crate::text::size::friendly;
use std::fmt;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// What must stay free on the disk.
const FREE_BYTES_MIN: u64 = 64 * 1024 * 1024;
/// What [`JOURNAL_BYTES`] say of a database without a WAL.
const NO_WAL: [u8; 2] = [1, 1];

const NEWER_IN_LOG: &str = "\
What may be missing: the log of rqlite (raft.db) is not read. It can hold newer
writes than this snapshot. To have them, start rqlite on its directory once
more, wait until its /readyz answers 200, stop it, and import again.";
const NOT_APPLIED: &str = "\
What may be missing: writes that rqlite had in its log (raft.db) but had not yet
applied when it ended. After a regular stop there are none. After a crash, start
rqlite once more, wait until its /readyz answers 200, stop it, and import again.";

const REBUILT: &str = "If it is damaged: rqlite makes it anew from its log when it is started.";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    Newest,
    Database,
    Snapshot,
}

#[derive(Debug, PartialEq, Eq)]
pub struct ImportOptions {
    pub from: Choice,
    pub extensions: ExtensionsConfig,
    pub source: PathBuf,
    pub target: PathBuf,
}

pub fn import(options: &ImportOptions) -> Result<(), String> {
    let source = DataDir::find(&options.source)?;
    say(format_args!("Found in {}:", options.source.display()));
    report(&source);
    let target = Target::make(&options.target, &options.source)?;
    let ExtensionsConfig { paths, trusted } = &options.extensions;
    extensions::provide(&target.dir.join(WORK_DIR), paths, trusted)?;
    let taken = take(&source, options.from, &target)?;
    let counted = target.finish()?;
    say(format_args!("Taken over: {}, {counted}. It is sound.", taken.what));
    say(if taken.is_live { NOT_APPLIED } else { NEWER_IN_LOG });
    say(format_args!("Next: ferrolite serve {}", options.target.display()));
    Ok(())
}

fn report(source: &DataDir) {
    match &source.live {
        Some(live) => say(format_args!(
            "  database: {}, last written {}",
            friendly(live.bytes),
            show(live.written)
        )),
        None => say("  database: none on disk (version 7 can keep it in memory only)"),
    }
    match &source.snapshot {
        Ok(Some(snapshot)) => say(format_args!(
            "  snapshot: {}, taken {}, up to index {} of the log, {} incremental files",
            friendly(snapshot.bytes),
            show(snapshot.id.taken()),
            snapshot.id.index,
            snapshot.increments()
        )),
        Ok(None) => say("  snapshot: none"),
        Err(text) => say(format_args!("  snapshot: damaged: {text}")),
    }
}

/// What was taken.
struct Taken {
    is_live: bool,
    what: String,
}

/// Puts the wanted state together as the new database, and checks it.
fn take(source: &DataDir, from: Choice, target: &Target) -> Result<Taken, String> {
    let snapshot = source.snapshot.as_ref().map_err(Clone::clone).map(Option::as_ref);
    match (from, &source.live, snapshot) {
        (Choice::Database, Some(live), _) => take_live(live, None, target),
        (Choice::Database, None, _) => Err("There is no database on disk.".to_owned()),
        (Choice::Snapshot, _, Ok(Some(snapshot))) => take_snapshot(snapshot, target),
        (Choice::Snapshot, _, Ok(None)) => Err("There is no snapshot.".to_owned()),
        (Choice::Snapshot, _, Err(text)) => Err(format!("The newest snapshot is damaged: {text}.")),
        (Choice::Newest, None, Ok(None)) => Err(
            "All data are in the log of rqlite (raft.db), which is not read. Start rqlite once more, save a backup (curl \
             'localhost:4001/db/backup' -o backup.sqlite), and load it into a new node (curl 'localhost:4001/db/load' --data-binary \
             @backup.sqlite)."
                .to_owned(),
        ),
        (Choice::Newest, Some(live), Ok(None)) => take_live(live, None, target),
        (Choice::Newest, None, Ok(Some(snapshot))) => take_snapshot(snapshot, target),
        (Choice::Newest, None, Err(text)) => Err(format!("The newest snapshot is damaged: {text}.")),
        (Choice::Newest, Some(_), Err(text)) => Err(format!(
            "The newest snapshot is damaged: {text}. So it is not certain that the database on disk is as new. -from database takes that one."
        )),
        (Choice::Newest, Some(live), Ok(Some(snapshot))) => newest(live, snapshot, target),
    }
}

/// rqlite takes a snapshot right after it has moved the WAL into the database, and also when it
/// stops. So the database is then a little older than its snapshot, and the same. Only if they
/// differ, the date decides.
fn newest(live: &Live, snapshot: &Snapshot, target: &Target) -> Result<Taken, String> {
    if live.written >= snapshot.id.taken() {
        return take_live(live, Some(snapshot), target)
            .map_err(|text| format!("{text} -from snapshot takes the older snapshot."));
    }
    let taken = take_snapshot(snapshot, target)
        .map_err(|text| format!("{text} -from database takes the database on disk, which was last written before that snapshot was taken."))?;
    let is_same = live
        .is_based_on(&target.database())
        .map_err(|error| format!("The database on disk cannot be read: {error}."))?;
    if !is_same {
        say("The database on disk is older than the snapshot. -from database would take it.");
        return Ok(taken);
    }
    match live.has_wal() {
        true => take_live(live, Some(snapshot), target),
        false => Ok(Taken { is_live: true, ..taken }),
    }
}

fn take_live(live: &Live, snapshot: Option<&Snapshot>, target: &Target) -> Result<Taken, String> {
    target.check_free_space(live.bytes)?;
    let notes = live
        .assemble(&target.database())
        .and_then(|notes| target.check().map(|()| notes))
        .map_err(|text| format!("The database on disk cannot be taken: {text}. {REBUILT}"))?;
    notes.iter().for_each(say);
    let since = snapshot.map_or_else(String::new, |snapshot| {
        format!(" (after index {} of the log)", snapshot.id.index)
    });
    let what = format!("the database as of {}{since}", show(live.written));
    Ok(Taken { is_live: true, what })
}

fn take_snapshot(snapshot: &Snapshot, target: &Target) -> Result<Taken, String> {
    target.check_free_space(snapshot.bytes)?;
    snapshot
        .assemble(&target.database())
        .and_then(|()| target.check())
        .map_err(|text| format!("The newest snapshot cannot be taken: {text}."))?;
    let id = snapshot.id;
    let what = format!("the snapshot of {}, up to index {} of the log", show(id.taken()), id.index);
    Ok(Taken { is_live: false, what })
}

/// The new data directory. What is unfinished in it goes when this is dropped.
struct Target {
    dir: PathBuf,
    existed: bool,
    is_done: bool,
}

impl Target {
    fn make(dir: &Path, source: &Path) -> Result<Target, String> {
        let failed = |error: std::io::Error| format!("{} cannot be made: {error}", dir.display());
        let existed = dir.exists();
        if existed {
            for file in std::fs::read_dir(dir).map_err(failed)? {
                // An import that was killed leaves this.
                if file.map_err(failed)?.file_name() != WORK_DIR {
                    return Err(format!("{} is not empty.", dir.display()));
                }
            }
        }
        let source = source.canonicalize().map_err(failed)?;
        let outermost = dir.ancestors().find_map(|dir| match dir.as_os_str().is_empty() {
            true => Path::new(".").canonicalize().ok(),
            false => dir.canonicalize().ok(),
        });
        if outermost.is_some_and(|dir| dir.starts_with(&source)) {
            return Err(format!("{} lies in the directory of rqlite.", dir.display()));
        }
        create_durably(dir).map_err(failed)?;
        let target = Target { dir: dir.to_owned(), existed, is_done: false };
        target.clear();
        std::fs::create_dir(target.dir.join(WORK_DIR)).map_err(failed)?;
        Ok(target)
    }

    fn clear(&self) {
        let _ = std::fs::remove_dir_all(self.dir.join(WORK_DIR));
    }

    fn check_free_space(&self, bytes: u64) -> Result<(), String> {
        let free_bytes = disk::free_bytes(&self.dir)
            .map_err(|error| format!("The disk cannot be asked for its room: {error}."))?;
        let needed_bytes = bytes.saturating_add(FREE_BYTES_MIN);
        match free_bytes < needed_bytes {
            true => Err(format!(
                "{} needs {} on its disk, {} are free.",
                self.dir.display(),
                friendly(needed_bytes),
                friendly(free_bytes)
            )),
            false => Ok(()),
        }
    }

    /// Where the new database is put together.
    fn database(&self) -> PathBuf {
        self.dir.join(WORK_DIR).join("database")
    }

    /// Checks that a node can load it, with all that holds for files that clients send.
    fn check(&self) -> Result<(), String> {
        let path = self.database();
        let text = |error: std::io::Error| error.to_string();
        let file = File::options().read(true).write(true).open(&path).map_err(text)?;
        let bytes = file.metadata().map_err(text)?.len();
        if bytes == 0 {
            return Err("it is empty".to_owned());
        }
        // All of its WAL is in it, and SQLite must not look for one.
        file.write_all_at(&NO_WAL, JOURNAL_BYTES.start as u64).map_err(text)?;
        let checked = Upload::check(LoadSource::File { file, bytes }).map_err(|text| {
            let unknown = ["no such function: ", "no such module: ", "no such collation"];
            let advice = "If rqlite had an extension for it, name it with -extensions-path";
            let is_unknown = unknown.iter().any(|unknown| text.contains(unknown));
            if is_unknown { format!("{text}. {advice}") } else { text }
        });
        checked?.check_free_space(&self.dir)
    }

    /// Makes the database durable under its name. Gives what it holds.
    fn finish(mut self) -> Result<String, String> {
        let failed =
            |error: &dyn fmt::Display| format!("The new database cannot be kept: {error}.");
        let path = self.database();
        let counted = count(&path).map_err(|error| failed(&error))?;
        let keep = || {
            File::open(&path)?.sync_all()?;
            std::fs::rename(&path, self.dir.join(DATABASE_FILE))?;
            File::open(&self.dir)?.sync_all()
        };
        keep().map_err(|error| failed(&error))?;
        self.is_done = true;
        Ok(counted)
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        self.clear();
        if !self.is_done && !self.existed {
            let _ = std::fs::remove_dir(&self.dir);
        }
    }
}

/// Tables and rows, for people.
fn count(path: &Path) -> Result<String, crate::db::sqlite::SqliteError> {
    let connection = Connection::open(path, Access::ReadOnly, None)?;
    let tables = connection.query_texts(
        "SELECT name FROM pragma_table_list WHERE schema = 'main' AND type IN ('table', 'virtual') AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\'",
    )?;
    let mut rows = 0;
    for table in &tables {
        let counting = format!("SELECT count(*) FROM main.\"{}\"", table.replace('"', "\"\""));
        // Of a virtual table it may be impossible.
        rows += connection.query_integer(&counting).ok().flatten().unwrap_or(0);
    }
    Ok(format!("tables: {}, rows: {rows}", tables.len()))
}
