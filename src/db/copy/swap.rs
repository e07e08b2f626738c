//! Replaces the database with a verified copy.
//!
//! Runs on the applier thread, or before there is one. At every moment there is one complete
//! database under the name: the old one until the rename, then the new one. After a crash at any
//! point, one of the two is there.

use crate::db::copy::target::Incoming;
use crate::db::fatal::Fatal;
use crate::db::rules::context;
use crate::db::writer::{Writer, WriterOptions};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

/// How long to wait for other processes that read the database or copy the file; our own readers
/// are closed by now. Nothing is applied meanwhile. But the only alternative is to stop the
/// process, and the next start would find the same situation.
const BUSY_TIMEOUT_MS: i32 = if cfg!(test) { 1000 } else { 60_000 };

impl Writer {
    /// Replaces the database with a copy and opens it.
    ///
    /// Nothing else may have the database open meanwhile. The required order is:
    /// 1. Drop every [`super::source::CopySource`] and [`crate::db::HashSource`].
    /// 2. Call [`crate::db::Readers::hold`]: running reads end, new ones wait.
    /// 3. Call this function.
    /// 4. Call [`crate::db::Readers::reopen`].
    ///
    /// # Errors
    /// The old database could not be closed, or the new one could not be put in its place or
    /// opened. The process must stop. At its next start, one of them is there and complete.
    pub fn replace_with(
        self,
        incoming: Incoming,
        options: &WriterOptions,
    ) -> Result<Writer, Fatal> {
        self.replace_after(incoming, options, || ())
    }

    /// The same. `closed` is called when the old database is one complete file that nobody has
    /// open. Names that it makes in the directory are durable before the file loses its own.
    pub(crate) fn replace_after(
        self,
        incoming: Incoming,
        options: &WriterOptions,
        closed: impl FnOnce(),
    ) -> Result<Writer, Fatal> {
        let path = self.path().to_owned();
        let readers = self.readers();
        replace(self, &incoming, &path, closed).map_err(|fatal| fatal.within(&path))?;
        let mut writer = Writer::open(&path, options)?;
        if writer.applied().id != incoming.applied() {
            return Err(Fatal::new("the copy changed while it was put in place").within(&path));
        }
        // The new WAL is empty.
        context::with(|c| c.wal_pages.set(0));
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
    // Moves everything into the database file, so that it is complete without its WAL. A WAL that
    // stayed would be used for the new database. FULL syncs the file before the WAL is truncated.
    let failed = |error| Fatal::sqlite("closing the old database", &error);
    writer.connection().set_busy_timeout_ms(BUSY_TIMEOUT_MS);
    writer.connection().execute("PRAGMA synchronous = FULL").map_err(failed)?;
    step(dir);
    if !writer.connection().checkpoint_truncate().map_err(failed)? {
        return Err(Fatal::new("the old database cannot be closed: others read it"));
    }
    step(dir);
    drop(writer);
    step(dir);
    let on_disk = |error: io::Error| Fatal::new(format!("replacing the database: {error}"));
    for suffix in ["-wal", "-shm"] {
        let name = with_suffix(path, suffix);
        if suffix == "-wal" && std::fs::metadata(&name).is_ok_and(|wal| wal.len() > 0) {
            return Err(Fatal::new("the old database was written while it was being closed"));
        }
        remove_if_there(&name).map_err(on_disk)?;
        step(dir);
    }
    closed();
    step(dir);
    // The removal of the WAL must be durable before the new database appears.
    sync_dir(dir).map_err(on_disk)?;
    std::fs::rename(&incoming.path, path).map_err(on_disk)?;
    step(dir);
    sync_dir(dir).map_err(on_disk)?;
    step(dir);
    Ok(())
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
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
    ["-wal", "-shm", "-journal"]
        .iter()
        .try_for_each(|suffix| remove_if_there(&with_suffix(path, suffix)))
}

/// Makes a database durable that will replace another one. It is a single file: its WAL was moved
/// into it, and no connection has it open.
pub fn settle(path: &Path) -> io::Result<()> {
    let wal = with_suffix(path, "-wal");
    if std::fs::metadata(&wal).is_ok_and(|file| file.len() > 0) {
        return Err(io::Error::other(format!("{} is not empty", wal.display())));
    }
    remove_if_there(&wal)?;
    remove_if_there(&with_suffix(path, "-shm"))?;
    File::open(path)?.sync_all()?;
    sync_dir(dir_of(path))
}

pub fn remove_if_there(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Marks a moment at which the process may die. Tests check what would be left then.
pub fn step(_dir: &Path) {
    #[cfg(test)]
    super::tests::crash_here(_dir);
}
