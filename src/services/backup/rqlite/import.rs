//! Chooses a state of rqlite, makes a new data directory of it, and says what it took. Runs on the
//! main thread; no node runs in this process.

use super::data_dir::{DataDir, Live, Snapshot, show};
use super::first_start::{DATABASE_FILE, WORK_DIR};
use crate::backup::error::BackupError::{self, Failed};
use crate::backup::error::Context;
use crate::backup::files::holds_only;
use ferrolite_base::config::ExtensionsConfig;
use ferrolite_base::config::command_line::say;
use ferrolite_base::sys::machine::disk;
use ferrolite_base::text::size::friendly;
use ferrolite_replica::node::startup::open::create_data_dir;
use ferrolite_sql::extensions;
use ferrolite_sql::load::{LoadSource, Upload};
use ferrolite_sqlite::overlay::JOURNAL_BYTES;
use ferrolite_sqlite::{Access, Connection};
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

const REBUILT: &str = ". If it is damaged: rqlite rebuilds it from its log when it is started.";
const NAME_EXTENSION: &str = ". If rqlite had an extension for it, name it with -extensions-path";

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

pub fn import(options: &ImportOptions) -> Result<(), BackupError> {
    let source = DataDir::find(&options.source)?;
    say(format_args!("Found in {}:", options.source.display()));
    report(&source);
    let target = Target::make(&options.target, &options.source)?;
    let ExtensionsConfig { paths, trusted } = &options.extensions;
    extensions::provide(&target.dir.join(WORK_DIR), paths, trusted).map_err(BackupError::other)?;
    let taken = take(options.from, source.live.as_ref(), source.snapshot, &target)?;
    let counted = target.finish().context("The new database cannot be saved").advise(".")?;
    say(format_args!("Imported: {}, {counted}. It passed the integrity check.", taken.what));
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
        Err(error) => say(format_args!("  snapshot: damaged: {error}")),
    }
}

/// What was taken.
struct Taken {
    is_live: bool,
    what: String,
}

/// Puts the wanted state together as the new database, and checks it.
fn take(
    from: Choice,
    live: Option<&Live>,
    snapshot: Result<Option<Snapshot>, BackupError>,
    target: &Target,
) -> Result<Taken, BackupError> {
    let snapshot = snapshot.context("The newest snapshot is damaged").advise(".");
    match (from, live, snapshot) {
        (Choice::Database, Some(live), _) | (Choice::Newest, Some(live), Ok(None)) => take_live(live, None, target),
        (Choice::Database, None, _) => Err(Failed("There is no database on disk.".into())),
        (Choice::Newest, Some(live), Ok(Some(snapshot))) => newest(live, &snapshot, target),
        (_, _, Ok(Some(snapshot))) => take_snapshot(&snapshot, target),
        (Choice::Snapshot, _, Ok(None)) => Err(Failed("There is no snapshot.".into())),
        (Choice::Newest, None, Ok(None)) => Err(Failed(
            "All data are in the log of rqlite (raft.db), which is not read. Start rqlite once more, save a backup (curl \
             'localhost:4001/db/backup' -o backup.sqlite), and load it into a new node (curl 'localhost:4001/db/load' --data-binary \
             @backup.sqlite)."
                .to_owned(),
        )),
        (Choice::Newest, Some(_), Err(error)) => Err(error).advise(
            " So it is not certain that the database on disk is as new. -from database takes that one.",
        ),
        (_, _, Err(error)) => Err(error),
    }
}

/// rqlite takes a snapshot right after it has moved the WAL into the database, and also when it
/// stops. So the database is then a little older than its snapshot, and the same. Only if they
/// differ, the date decides.
fn newest(live: &Live, snapshot: &Snapshot, target: &Target) -> Result<Taken, BackupError> {
    if live.written >= snapshot.id.taken() {
        return take_live(live, Some(snapshot), target)
            .advise(" -from snapshot takes the older snapshot.");
    }
    let taken = take_snapshot(snapshot, target)
        .advise(" -from database takes the database on disk, which was last written before that snapshot was taken.")?;
    let is_same = live.is_based_on(&target.database());
    let is_same = is_same.context("The database on disk cannot be read").advise(".")?;
    if !is_same {
        say("The database on disk is older than the snapshot. -from database would take it.");
        return Ok(taken);
    }
    match live.has_wal() {
        true => take_live(live, Some(snapshot), target),
        false => Ok(Taken { is_live: true, ..taken }),
    }
}

fn take_live(
    live: &Live,
    snapshot: Option<&Snapshot>,
    target: &Target,
) -> Result<Taken, BackupError> {
    target.check_free_space(live.bytes)?;
    let notes = live
        .assemble(&target.database())
        .and_then(|notes| target.check().map(|()| notes))
        .context("The database on disk cannot be taken")
        .advise(REBUILT)?;
    notes.iter().for_each(say);
    let since = snapshot.map_or_else(String::new, |snapshot| {
        format!(" (after index {} of the log)", snapshot.id.index)
    });
    let what = format!("the database as of {}{since}", show(live.written));
    Ok(Taken { is_live: true, what })
}

fn take_snapshot(snapshot: &Snapshot, target: &Target) -> Result<Taken, BackupError> {
    target.check_free_space(snapshot.bytes)?;
    let checked = snapshot.assemble(&target.database()).and_then(|()| target.check());
    checked.context("The newest snapshot cannot be taken").advise(".")?;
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
    fn make(dir: &Path, source: &Path) -> Result<Target, BackupError> {
        let failed = &format!("{} cannot be made", dir.display());
        let existed = dir.exists();
        // An import that was killed leaves its work directory.
        if existed && !holds_only(dir, &[WORK_DIR]).context(failed)? {
            return Err(Failed(format!("{} is not empty.", dir.display())));
        }
        let source = source.canonicalize().context(failed)?;
        let outermost = dir.ancestors().find_map(|dir| match dir.as_os_str().is_empty() {
            true => Path::new(".").canonicalize().ok(),
            false => dir.canonicalize().ok(),
        });
        if outermost.is_some_and(|dir| dir.starts_with(&source)) {
            return Err(Failed(format!("{} is inside the directory of rqlite.", dir.display())));
        }
        create_data_dir(dir).context(failed)?;
        let target = Target { dir: dir.to_owned(), existed, is_done: false };
        target.clear();
        std::fs::create_dir(target.dir.join(WORK_DIR)).context(failed)?;
        Ok(target)
    }

    fn clear(&self) {
        let _ = std::fs::remove_dir_all(self.dir.join(WORK_DIR));
    }

    fn check_free_space(&self, bytes: u64) -> Result<(), BackupError> {
        let free_bytes = disk::free_bytes(&self.dir)
            .context("The free space of the disk cannot be read")
            .advise(".")?;
        let needed_bytes = bytes.saturating_add(FREE_BYTES_MIN);
        match free_bytes < needed_bytes {
            true => Err(Failed(format!(
                "{} needs {} on its disk, {} are free.",
                self.dir.display(),
                friendly(needed_bytes),
                friendly(free_bytes)
            ))),
            false => Ok(()),
        }
    }

    /// Where the new database is put together.
    fn database(&self) -> PathBuf {
        self.dir.join(WORK_DIR).join("database")
    }

    /// Checks that a node can load it, with all that holds for files that clients send.
    fn check(&self) -> Result<(), BackupError> {
        let path = self.database();
        let file = File::options().read(true).write(true).open(&path)?;
        let bytes = file.metadata()?.len();
        if bytes == 0 {
            return Err(Failed("it is empty".into()));
        }
        // All of its WAL is in it, and SQLite must not look for one.
        file.write_all_at(&NO_WAL, JOURNAL_BYTES.start as u64)?;
        let checked = match Upload::check(LoadSource::File { file, bytes }) {
            Err(error) if lacks_extension(&error) => Err(error).advise(NAME_EXTENSION),
            checked => checked.map_err(BackupError::other),
        };
        checked?.check_free_space(&self.dir, 0).map_err(BackupError::other)
    }

    /// Makes the database durable under its name. Gives what it holds.
    fn finish(mut self) -> Result<String, BackupError> {
        let path = self.database();
        let counted = count(&path).map_err(BackupError::other)?;
        File::open(&path)?.sync_all()?;
        std::fs::rename(&path, self.dir.join(DATABASE_FILE))?;
        File::open(&self.dir)?.sync_all()?;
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

/// SQLite has no error code for these, only its text.
fn lacks_extension(text: &str) -> bool {
    ["no such function: ", "no such module: ", "no such collation"]
        .iter()
        .any(|it| text.contains(it))
}

/// Tables and rows, for people.
fn count(path: &Path) -> Result<String, ferrolite_sqlite::SqliteError> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_extension_would_provide_is_recognised_in_the_errors_of_sqlite() {
        let connection = Connection::open(Path::new(":memory:"), Access::ReadWrite, None).unwrap();
        let lacks = |sql| lacks_extension(&connection.execute(sql).unwrap_err().text);
        assert!(lacks("SELECT f()"));
        assert!(lacks("CREATE VIRTUAL TABLE v USING m"));
        assert!(lacks("CREATE TABLE t(x COLLATE c)"));
        assert!(!lacks("SELECT * FROM t"));
    }
}
