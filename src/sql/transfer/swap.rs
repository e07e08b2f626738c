//! Replaces the database with a verified snapshot.
//!
//! Runs on the applier thread, or before there is one. After a crash at any point, the next start
//! finds the old database or the new one, complete.
//!
//! It never waits for other processes. They keep the old files open, and read those until they
//! reopen. But their transactions can prevent the last checkpoint, so that the old database is
//! nothing without its WAL. Then the new one first takes the name `*.next`. From that moment the
//! exchange counts as made, and [`finish_interrupted`] completes it after a crash.

use crate::apply::checkpoints::wal_frames;
use crate::fatal::Fatal;
use crate::integrity::checksums;
use crate::transfer::writer::Incoming;
use crate::writer::{Writer, WriterOptions};
use ferrolite_base::sys::files::remove_if_there;
use ferrolite_sqlite::WAL_HEADER_BYTES;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

pub const NEXT_SUFFIX: &str = ".next";

impl Writer {
    /// Replaces the database with a snapshot and opens it.
    ///
    /// Nothing else in this process may have the database open meanwhile. The required order is:
    /// 1. Drop every [`super::reader::SnapshotReader`] and [`crate::HashSource`].
    /// 2. Call [`crate::Readers::hold`]: running reads end, new ones wait.
    /// 3. Call this function.
    /// 4. Call [`crate::Readers::reopen`].
    ///
    /// # Errors
    /// The old database could not be closed, or the new one could not be installed or
    /// opened. The process must stop. At its next start, one of them is there and complete.
    pub fn replace_with(
        self,
        incoming: Incoming,
        options: &WriterOptions,
    ) -> Result<Writer, Fatal> {
        self.replace_after(incoming, options, || ())
    }

    /// Like `replace_with`. `closed` is called when this process has closed the old database. That
    /// is one complete file, unless its WAL is not empty. Names that `closed` makes in the
    /// directory are durable before the files lose their own.
    pub fn replace_after(
        self,
        incoming: Incoming,
        options: &WriterOptions,
        closed: impl FnOnce(),
    ) -> Result<Writer, Fatal> {
        let path = self.path().to_owned();
        let readers = self.readers();
        replace(self, &incoming, &path, closed).map_err(|fatal| fatal.within(&path))?;
        checksums::follow_rename(&incoming.path, &path);
        step(dir_of(&path));
        let mut writer = Writer::open(&path, options)?;
        if writer.applied().id != incoming.applied() {
            return Err(Fatal::new("the snapshot changed while it was installed").within(&path));
        }
        // The new WAL is empty.
        wal_frames::set(0);
        if let Some(readers) = readers {
            writer.attach_readers(readers);
        }
        Ok(writer)
    }
}

fn replace(
    writer: Writer,
    incoming: &Incoming,
    path: &Path,
    closed: impl FnOnce(),
) -> Result<(), Fatal> {
    let dir = dir_of(path);
    // Moves everything into the database file, so that it is complete without its WAL. FULL syncs
    // the file before the WAL is truncated.
    let failed = |error| Fatal::sqlite("closing the old database", &error);
    writer.connection().set_busy_timeout_ms(0);
    unless_damaged(writer.connection().execute("PRAGMA synchronous = FULL").map_err(failed))?;
    step(dir);
    let finished = writer.applier.observers.checkpoints.background.finish();
    unless_damaged(finished)?;
    unless_damaged(writer.connection().checkpoint_truncate().map(drop).map_err(failed))?;
    step(dir);
    drop(writer);
    step(dir);
    closed();
    step(dir);
    let on_disk = |error: io::Error| Fatal::new(format!("replacing the database: {error}"));
    sync_dir(dir).map_err(on_disk)?;
    if filled_wal(path).is_none() {
        return install(&incoming.path, path).map_err(on_disk);
    }
    log::warn!(target: "store", "another process reads the database that is being replaced: it sees the old data until it reopens the file");
    std::fs::rename(&incoming.path, with_suffix(path, NEXT_SUFFIX)).map_err(on_disk)?;
    step(dir);
    finish_interrupted(path).map_err(on_disk)
}

/// Damage to the old database must not prevent its repair. It keeps its WAL then.
fn unless_damaged(result: Result<(), Fatal>) -> Result<(), Fatal> {
    result.or_else(|fatal| if fatal.is_damage() { Ok(()) } else { Err(fatal) })
}

/// Whether the database at `path` must not be read, because its replacement is half made.
pub fn is_interrupted(path: &Path) -> bool {
    with_suffix(path, NEXT_SUFFIX).exists()
}

/// Completes a replacement that is half made. Call it before the database is opened.
pub fn finish_interrupted(path: &Path) -> io::Result<()> {
    if !is_interrupted(path) {
        return Ok(());
    }
    sync_dir(dir_of(path))?;
    install(&with_suffix(path, NEXT_SUFFIX), path)
}

fn install(new: &Path, path: &Path) -> io::Result<()> {
    let dir = dir_of(path);
    for suffix in ["-wal", "-shm", checksums::SUFFIX] {
        remove_if_there(&with_suffix(path, suffix))?;
        step(dir);
    }
    // A WAL that came back after a power cut would be used for the new database.
    sync_dir(dir)?;
    std::fs::rename(new, path)?;
    step(dir);
    sync_dir(dir)?;
    step(dir);
    Ok(())
}

/// The WAL of a database, unless it has no frames or is missing.
pub fn filled_wal(path: &Path) -> Option<PathBuf> {
    Some(with_suffix(path, "-wal"))
        .filter(|wal| wal.metadata().is_ok_and(|file| file.len() > WAL_HEADER_BYTES))
}

pub fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

/// The directory of a file.
pub fn dir_of(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Removes a database that is not in use, and the files that SQLite may have left beside it.
pub fn remove_database(path: &Path) -> io::Result<()> {
    remove_if_there(path)?;
    remove_companions(path)
}

/// Removes the files that SQLite may have left beside a database.
pub(super) fn remove_companions(path: &Path) -> io::Result<()> {
    ["-wal", "-shm", "-journal", checksums::SUFFIX]
        .iter()
        .try_for_each(|suffix| remove_if_there(&with_suffix(path, suffix)))
}

/// Makes a database durable that will replace another one. It is a single file: its WAL was moved
/// into it, and no connection has it open. It gets its page checksums here.
pub fn settle(path: &Path) -> io::Result<()> {
    if let Some(wal) = filled_wal(path) {
        return Err(io::Error::other(format!("{} is not empty", wal.display())));
    }
    remove_if_there(&with_suffix(path, "-wal"))?;
    remove_if_there(&with_suffix(path, "-shm"))?;
    checksums::compute(path)?;
    File::open(path)?.sync_all()?;
    sync_dir(dir_of(path))
}

pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// HighWaterMarks a moment at which the process may die. Tests check what would be left then.
pub fn step(_dir: &Path) {
    #[cfg(any(test, feature = "testing"))]
    super::testing::crash_here(_dir);
}
