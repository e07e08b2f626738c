//! Writes a consistent backup of the database to a stream while writes continue. The node calls
//! [`Backup::open`] and then [`Backup::write_to`]. `pages`, `vacuum` and `text` write the formats.
//!
//! Runs on the thread that sends the backup. The snapshot is a read transaction, as for a transfer
//! (`super::transfer`). Memory use does not grow with the database. Only the vacuumed format needs
//! a file, whose name is removed as soon as it is made.
//!
//! No format contains the reserved table, in which a node records its cluster, the last applied log
//! entry and the requests that it has seen. These would be wrong wherever the backup is loaded. The
//! text format skips the table. For the binary formats, SQLite drops it in an overlay, a private
//! copy-on-write view of the snapshot, so the result is a database that only SQLite has written.

mod mirror;
mod options;
mod pages;
mod rows;
#[cfg(test)]
mod tests;
mod text;
mod vacuum;
mod view_dependencies;

use crate::fatal::Fatal;
use crate::integrity::hash::LogicalHash;
use crate::load::{LoadSource, Upload};
use crate::snapshot;
use ferrolite_base::sys::machine::unnamed::ScratchFile;
use ferrolite_sqlite::overlay::JOURNAL_DELETE;
use flate2::Compression;
use flate2::write::GzEncoder;
pub use mirror::dump_by_queries;
pub use options::{BackupOptions, Format};
use pages::StrippedSnapshot;
pub(crate) use pages::drop_own_table;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
pub use vacuum::discard;

/// The journal mode in the header of a database that uses a WAL.
const JOURNAL_WAL: u8 = 2;
/// Bytes that are collected before they are sent.
const BUFFER_BYTES: usize = 128 * 1024;
/// How long to wait for an entry that is applied in several transactions. A backup must not show
/// the state between them.
const HALF_APPLIED_WAIT_MAX: Duration = Duration::from_secs(10);
const HALF_APPLIED_PAUSE: Duration = Duration::from_millis(20);

/// Called regularly while a backup is made. If it returns an error, the backup must end, and the
/// error tells why.
pub type MayGoOn = Arc<dyn Fn() -> io::Result<()> + Send + Sync>;

/// A backup that is ready to be written. While it exists, SQLite cannot reset the WAL, except for
/// the vacuumed format.
pub struct Backup {
    content: Content,
    compress: bool,
    may_go_on: MayGoOn,
}

enum Content {
    Pages { stripped: StrippedSnapshot, journal: u8 },
    File(ScratchFile),
    Text { connection: ferrolite_sqlite::Connection, tables: Vec<String> },
}

impl Backup {
    /// Takes the snapshot of the database at `path`. For the vacuumed format this also makes the
    /// file, which takes long.
    pub fn open(path: &Path, options: &BackupOptions, may_go_on: MayGoOn) -> Result<Backup, Fatal> {
        let connection = pin(path, &may_go_on)?;
        let stripped = |connection| StrippedSnapshot::new(connection, &may_go_on);
        let content = match &options.format {
            Format::Wal => Content::Pages { stripped: stripped(connection)?, journal: JOURNAL_WAL },
            Format::Delete => {
                Content::Pages { stripped: stripped(connection)?, journal: JOURNAL_DELETE }
            }
            Format::Vacuumed => Content::File(vacuum::vacuum(connection, path, &may_go_on)?),
            Format::Text { tables } => {
                Content::Text { tables: text::resolve(&connection, tables)?, connection }
            }
        };
        Ok(Backup { content, compress: options.compress, may_go_on })
    }

    /// Reads the whole backup and returns the logical hash that a restored copy will have. The hash
    /// omits the reserved table, so it is not the one by which nodes compare their databases.
    ///
    /// # Errors
    /// The database cannot be read, `may_go_on` has ended the backup, or it is text.
    pub fn hash(&self) -> Result<LogicalHash, Fatal> {
        match &self.content {
            Content::Pages { stripped, .. } => stripped.hash(),
            Content::File(file) => {
                let bytes = file.bytes();
                let file = file.to_file().map_err(|error| Fatal::new(error.to_string()))?;
                let upload = Upload::check(LoadSource::File { file, bytes });
                upload.and_then(|upload| upload.hash()).map_err(Fatal::new)
            }
            Content::Text { .. } => Err(Fatal::new("a backup as text has no hash")),
        }
    }

    /// Writes the whole backup. After an error, what was written is incomplete and must not be
    /// used. Does not flush `out`, which may take long: the snapshot must be dropped first.
    ///
    /// # Errors
    /// `out` fails, the database cannot be read, or `may_go_on` has ended the backup. A blocked
    /// `out` should return `Interrupted` now and then, so that `may_go_on` is checked.
    pub fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        let may_go_on = Arc::clone(&self.may_go_on);
        let out = &mut CancellableWriter { out, may_go_on: &*may_go_on };
        if !self.compress {
            return self.write_plain(out);
        }
        // As in rqlite, speed matters more than size.
        let mut encoder =
            GzEncoder::new(AbortableWriter { out, is_cut: false }, Compression::fast());
        let written = self.write_plain(&mut encoder);
        if written.is_err() {
            // Sends the collected bytes, but not the end of the stream.
            let _ = encoder.flush();
            encoder.get_mut().is_cut = true;
        }
        written?;
        encoder.finish().map(drop)
    }

    fn write_plain(self, out: &mut dyn Write) -> io::Result<()> {
        match self.content {
            Content::Pages { stripped, journal } => stripped.write_to(journal, out),
            Content::File(file) => vacuum::write_to(&file, &self.may_go_on, out),
            Content::Text { connection, tables } => {
                text::write(&connection, &tables, &self.may_go_on, out)
            }
        }
    }
}

impl Format {
    /// How many copies of the schema [`Backup::open`] makes: for the snapshot, for the overlay, and
    /// for the new file.
    pub fn schema_copies(&self) -> usize {
        match self {
            Format::Text { .. } => 1,
            Format::Wal | Format::Delete => 2,
            Format::Vacuumed => 3,
        }
    }
}

/// Waits for `out` only as long as the backup may go on.
struct CancellableWriter<'a> {
    out: &'a mut dyn Write,
    may_go_on: &'a dyn Fn() -> io::Result<()>,
}

impl Write for CancellableWriter<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        loop {
            match self.out.write(data) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => (self.may_go_on)()?,
                written => return written,
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Accepts no more bytes after it is cut. Otherwise a dropped encoder would end its stream as if it
/// were complete.
struct AbortableWriter<'a> {
    out: &'a mut dyn Write,
    is_cut: bool,
}

impl Write for AbortableWriter<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.is_cut { Err(io::ErrorKind::BrokenPipe.into()) } else { self.out.write(data) }
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.is_cut { Err(io::ErrorKind::BrokenPipe.into()) } else { self.out.flush() }
    }
}

/// Opens a read transaction on a state in which no log entry is half applied.
fn pin(path: &Path, may_go_on: &MayGoOn) -> Result<ferrolite_sqlite::Connection, Fatal> {
    let deadline = Instant::now() + HALF_APPLIED_WAIT_MAX;
    loop {
        may_go_on().map_err(|error| Fatal::new(error.to_string()))?;
        let (connection, record) = snapshot::pin(path)?;
        if record.progress.statements == 0 {
            return Ok(connection);
        }
        drop(connection);
        if Instant::now() >= deadline {
            let text = format!(
                "the entry after {} is still being applied: try again later",
                record.applied
            );
            return Err(Fatal::new(text));
        }
        std::thread::sleep(HALF_APPLIED_PAUSE);
    }
}

/// A backup is opened on one thread and may be written on another.
const _: fn() = || {
    fn is_send<T: Send>() {}
    is_send::<Backup>();
};
