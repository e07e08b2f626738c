//! Checks a database that a client has sent, before any of it reaches the log.
//!
//! Runs on the thread that serves the client, which may block. The bytes are in memory or in a
//! temporary file and are never changed. SQLite sees them through a copy-on-write overlay
//! (`sqlite::overlay`), only on connections of this module. The bytes may be an attack: whatever is
//! wrong with them must end in an error text for the client.

use super::curl_damage::{ADVICE, is_joined_database};
use super::error::{LoadError, invalid};
use super::{reindex, schema};
use crate::builtins::vector_index;
use crate::integrity::hash::{self, LogicalHash};
use crate::own_table::record::Record;
use crate::policy::functions;
use crate::space::disk;
use crate::space::disk::SpaceError;
use crate::{backup, extensions, limits};
use byteorder::{BE, ByteOrder};
use ferrolite_base::command::Settings;
use ferrolite_base::command::{Extensions, FeatureLevel, LOAD_CHUNK_BYTES};
use ferrolite_base::sys::machine::loans;
use ferrolite_sqlite::memory::Budget;
use ferrolite_sqlite::overlay::{JOURNAL_BYTES, Overlay};
use ferrolite_sqlite::spill::Spill;
use ferrolite_sqlite::version::sqlite_version_number;
use ferrolite_sqlite::{Connection, SqliteError, code, temporary_dir};
use raft::ClusterId;
use std::cell::Cell;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The first bytes of a body that counts as a database, as clients of the API know it.
const SNIFFED: &[u8] = b"SQLite format";
/// The first bytes of a database file.
const MAGIC: &[u8; 16] = b"SQLite format 3\0";
const HEADER_BYTES: usize = 100;
const PAGE_BYTES_MIN: u32 = 512;
const PAGE_BYTES_MAX: u32 = 65_536;
/// The smallest usable part of a page that SQLite accepts.
const USABLE_BYTES_MIN: u32 = 480;

/// Time limit for checking a database, and a second more for each of these bytes: an index of
/// random keys is checked with a read from the disk for each row.
pub(super) const CHECK_TIME_MAX: Duration = Duration::from_secs(900);
const CHECKED_BYTES_PER_S_MIN: u64 = 100_000;
/// VM steps between two checks of the clock.
const STEPS_PER_CHECK: i32 = 10_000;
/// The page cache during the check, in KiB.
const CACHE_KIB: u32 = 8192;
/// The memory budget for changed pages. Those of a large rebuilt index spill to a temporary file.
const CHANGED_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The disk space that a node needs to load a database, as a multiple of its size: for the parts in
/// the log, in the database and in its WAL, and for the file that is made of them.
pub(super) const SPACE_FACTOR: u64 = 4;

thread_local! {
    /// The deadline of the check that runs on this thread.
    static CHECK_ENDS: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// How many bytes [`is_database`] and [`has_magic`] need to recognize a file.
pub const START_BYTES: usize = MAGIC.len();

/// Whether a body that begins with these bytes is a database, of any format and in any state.
/// Everything else is SQL.
pub fn is_database(start: &[u8]) -> bool {
    start.len() > SNIFFED.len() && start.starts_with(SNIFFED)
}

/// Whether it begins like a database of the current format.
pub fn has_magic(start: &[u8]) -> bool {
    start.starts_with(MAGIC)
}

/// The bytes that a client has sent.
pub enum LoadSource {
    Memory(Vec<u8>),
    /// A file with its size in bytes. It is read from the start.
    File {
        file: File,
        bytes: u64,
    },
}

impl LoadSource {
    /// The number of bytes.
    pub fn bytes(&self) -> u64 {
        match self {
            LoadSource::Memory(bytes) => bytes.len() as u64,
            LoadSource::File { bytes, .. } => *bytes,
        }
    }

    /// Checks that the disk of the directory `dir` has space for running it as SQL.
    pub fn check_space_for_sql(&self, dir: &Path) -> Result<(), SpaceError> {
        disk::check_room(
            loans::room_for_data(dir),
            self.bytes().saturating_mul(SPACE_FACTOR),
            "to load the SQL",
        )
    }

    pub(super) fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        match self {
            LoadSource::File { file, .. } => {
                loans::check(file)?;
                file.read_exact_at(out, offset)
            }
            LoadSource::Memory(bytes) => {
                let from = usize::try_from(offset).unwrap_or(usize::MAX);
                let found = bytes.get(from..).and_then(|rest| rest.get(..out.len()));
                out.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
                Ok(())
            }
        }
    }
}

/// The size and the number of a file's pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Geometry {
    page_bytes: u32,
    pages: u32,
}

impl Geometry {
    /// Checks the header against `bytes`, the size of the file.
    fn of(header: &[u8; HEADER_BYTES], bytes: u64) -> Result<Geometry, LoadError> {
        if !has_magic(header) {
            return invalid("file is not a database");
        }
        let page_bytes = match BE::read_u16(&header[16..]) {
            1 => PAGE_BYTES_MAX,
            page_bytes => u32::from(page_bytes),
        };
        if !page_bytes.is_power_of_two() || page_bytes < PAGE_BYTES_MIN {
            return invalid(format!("file is not a database: it has pages of {page_bytes} bytes"));
        }
        let journal = &header[JOURNAL_BYTES];
        if !journal.iter().all(|kind| (1..=2).contains(kind)) {
            return invalid("file is not a database that this version of SQLite can write");
        }
        if page_bytes - u32::from(header[20]) < USABLE_BYTES_MIN || header[21..24] != [64, 32, 32] {
            return invalid("file is not a database: its header is damaged");
        }
        let pages = bytes / u64::from(page_bytes);
        // The header holds the number of pages, unless the file was last written by a SQLite before
        // 3.7.
        let counted = BE::read_u32(&header[28..]);
        let is_reported = counted > 0 && BE::read_u32(&header[24..]) == BE::read_u32(&header[92..]);
        let pages = match u32::try_from(pages) {
            Ok(pages)
                if pages > 0
                    && bytes.is_multiple_of(u64::from(page_bytes))
                    && (!is_reported || counted == pages) =>
            {
                pages
            }
            _ => {
                let expected = if is_reported { format!("{counted}") } else { "whole".to_owned() };
                return invalid(format!(
                    "the database is not whole: it has {bytes} bytes, and its header says {expected} pages of {page_bytes} \
                     bytes. Make a copy with VACUUM INTO, or with the command .backup of sqlite3, and send that"
                ));
            }
        };
        Ok(Geometry { page_bytes, pages })
    }
}

/// A checked database that may become the database of all nodes.
pub struct Upload {
    overlay: Arc<Overlay>,
    page_bytes: usize,
    /// Pages that were returned so far.
    given: u32,
    /// The extensions of SQLite that the database may need.
    extensions: Arc<Extensions>,
    /// Tells the operator which indexes were rebuilt, if any.
    pub(super) warning: Option<String>,
    /// The settings of the cluster that the file comes from, if it is a node's own file.
    pub settings: Option<Settings>,
    /// These fit only the SQLite of the level for which the file was checked.
    pub has_computed_indexes: bool,
}

impl Upload {
    /// The beginning of the error for a file that is too much for this node.
    pub const TEXT_NO_MEMORY: &str = "the database needs too much memory";

    /// Checks the whole file, which may take long for a large one. The database may need the
    /// extensions of SQLite that the flags of this process name.
    pub fn check(source: LoadSource) -> Result<Upload, String> {
        Upload::check_with(source, extensions::offered(), None)
    }

    /// Like `check`, with these extensions instead of those of the flags. With a `level`, the
    /// indexes are made to fit its SQLite. Without one, they may fit that of any level.
    pub fn check_with(
        source: LoadSource,
        extensions: Arc<Extensions>,
        level: Option<FeatureLevel>,
    ) -> Result<Upload, String> {
        let bytes = source.bytes();
        let mut start = [0; START_BYTES];
        if source.read_at(0, &mut start).is_ok() && is_joined_database(&start) {
            return Err(format!("file is not a database any more: {ADVICE}"));
        }
        let mut header = [0; HEADER_BYTES];
        source.read_at(0, &mut header).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => "file is not a database: it is too short".to_owned(),
            _ => format!("reading the file: {error}"),
        })?;
        let Geometry { page_bytes, pages } = Geometry::of(&header, bytes).map_err(shown)?;
        let page_bytes = page_bytes as usize;
        let read = move |page: u32, out: &mut [u8]| {
            let offset = u64::from(page - 1) * page_bytes as u64;
            source.read_at(offset, out).map_err(|error| SqliteError {
                code: code::SQLITE_IOERR,
                text: format!("reading the file: {error}"),
            })
        };
        let dir = temporary_dir().map_or_else(std::env::temp_dir, Path::to_owned);
        let spill = Spill::on_disk(CHANGED_BYTES_MAX, &dir);
        let overlay = Arc::new(Overlay::spilling(&spill, page_bytes, pages, Box::new(read)));
        let mut upload = Upload {
            overlay,
            page_bytes,
            given: 0,
            extensions,
            warning: None,
            settings: None,
            has_computed_indexes: false,
        };
        let time_max = CHECK_TIME_MAX + Duration::from_secs(bytes / CHECKED_BYTES_PER_S_MIN);
        CHECK_ENDS.set(Some(Instant::now() + time_max));
        let writer_version = BE::read_i32(&header[96..]);
        let (checked, exceeded) = Budget::for_check(|| upload.check_content(writer_version, level));
        CHECK_ENDS.set(None);
        if let Some(limit) = exceeded.filter(|_| checked.is_err()) {
            return Err(format!(
                "{}: its check, which holds the schema twice, may take {} MiB if the machine has \
                 them free. Give the node more memory (-memory-budget)",
                Upload::TEXT_NO_MEMORY,
                limit >> 20
            ));
        }
        match (checked, upload.overlay.failure()) {
            (Ok(()), _) => Ok(upload),
            (Err(_), Some(failure)) => Err(failure.text),
            (Err(error), None) => Err(upload
                .overlay
                .spill_failure()
                .map_or_else(|| shown(error), |it| it.to_string())),
        }
    }

    /// Checks the schema and every page, and rebuilds stale indexes in the overlay.
    /// `writer_version` is the version of SQLite that last wrote the file.
    fn check_content(
        &mut self,
        writer_version: i32,
        level: Option<FeatureLevel>,
    ) -> Result<(), LoadError> {
        self.settings = check_schema(&self.overlay, &self.extensions)?;
        self.has_computed_indexes =
            !connect(&self.overlay, &self.extensions)?.computed_indexes()?.is_empty();
        let is_old = level.is_some_and(|level| !level.has_newest_sqlite());
        let finding = match self.rehearse(is_old, check_pages_and_first_use) {
            Err(LoadError::Invalid(finding)) => finding,
            other => return other,
        };
        let fits_other = self.rehearse(!is_old, check_pages_and_first_use).is_ok();
        if fits_other && level.is_none() {
            return Ok(());
        }
        // Our own SQLite computes the same entries, so a missing one means a damaged row or index.
        // Surplus entries are still repaired, because a load of an older release has let them in.
        // The old check does not see those.
        if writer_version == sqlite_version_number() && !fits_other {
            self.rehearse(true, check_integrity)?;
        }
        let indexes = match fits_other {
            true => self.rehearse(is_old, reindex::stale)?,
            false => self.rehearse(is_old, reindex::candidates)?,
        };
        if indexes.is_empty() {
            return invalid(finding);
        }
        let connection = connect(&self.overlay, &self.extensions)?;
        connection.use_old_results(is_old);
        reindex::rebuild(&connection, &indexes)?;
        drop(connection);
        self.rehearse(is_old, check_pages_and_first_use)?;
        let warning = format!(
            "an index in the file does not match its table, because another SQLite built it or a \
             value is damaged; rebuilt: {}",
            indexes.join(", ")
        );
        log::warn!(target: "store", "{warning}");
        self.warning = Some(warning);
        Ok(())
    }

    /// Runs `check` on the ordinary tables, in a second overlay whose changes are discarded.
    /// `is_old` chooses the results of SQLite 3.54.
    ///
    /// Views and triggers are dropped: if SQLite's check meets a view first, it leaves out what
    /// belongs to no table, such as the list of free pages. Of a virtual table only the shadow
    /// tables stay. Its own check would report what is no damage of the file: for example, a
    /// full-text index that a client has not updated.
    fn rehearse<T>(
        &self,
        is_old: bool,
        check: fn(&Connection) -> Result<T, LoadError>,
    ) -> Result<T, LoadError> {
        let source = Arc::clone(&self.overlay);
        let read = move |page: u32, out: &mut [u8]| source.read_page(page, out);
        let copy = Overlay::new(self.page_bytes, self.overlay.pages(), Box::new(read));
        let connection = connect(&copy, &self.extensions)?;
        connection.use_old_results(is_old);
        connection.execute(crate::integrity::IGNORE_CONSTRAINTS)?;
        connection.execute(
            "PRAGMA writable_schema = ON;
             DELETE FROM sqlite_schema
             WHERE type IN ('view', 'trigger') OR type = 'table' AND rootpage = 0;
             PRAGMA writable_schema = RESET",
        )?;
        check(&connection)
    }

    /// The total size of the parts that [`Upload::next_chunk`] returns.
    pub fn bytes(&self) -> u64 {
        u64::from(self.overlay.pages()) * self.page_bytes as u64
    }

    /// The hash of the content, as [`Backup::hash`](crate::backup::Backup::hash) tells it.
    pub fn hash(&self) -> Result<LogicalHash, String> {
        let connection = connect(&self.overlay, &self.extensions).map_err(shown)?;
        let hash = hash::of_connection(&connection).map_err(shown);
        hash.map_err(|text| self.overlay.failure().map_or(text, |failure| failure.text))
    }

    /// Checks that the disk of `dir` has enough free space to load it, if `carried_bytes` are
    /// carried over from the database that it replaces.
    pub fn check_free_space(&self, dir: &Path, carried_bytes: u64) -> Result<(), SpaceError> {
        let bytes = self.bytes().saturating_mul(SPACE_FACTOR).saturating_add(carried_bytes);
        disk::check_room(loans::room_for_data(dir), bytes, "to load the database")
    }

    /// The next part of the file: [`LOAD_CHUNK_BYTES`], or what is left. `None` at the end.
    pub fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, String> {
        let per_chunk =
            u32::try_from(LOAD_CHUNK_BYTES / self.page_bytes).expect("a part has few pages");
        let count = per_chunk.min(self.overlay.pages() - self.given);
        let mut chunk = vec![0; count as usize * self.page_bytes];
        for page in chunk.chunks_mut(self.page_bytes) {
            self.given += 1;
            self.overlay.read_page(self.given, page).map_err(shown)?;
        }
        Ok((count > 0).then_some(chunk))
    }
}

const _: () = assert!(LOAD_CHUNK_BYTES.is_multiple_of(PAGE_BYTES_MAX as usize));

/// The public methods of [`Upload`] return an error as its message.
fn shown(error: impl Into<LoadError>) -> String {
    error.into().to_string()
}

/// A connection that cannot do harm.
fn connect(overlay: &Overlay, extensions: &Extensions) -> Result<Connection, SqliteError> {
    let connection = overlay.connect()?;
    limits::set_all(&connection, 0);
    // Few extensions say that their functions are harmless, and indexes may need them.
    let trusts = if extensions.is_empty() { "OFF" } else { "ON" };
    connection.execute(&format!(
        "PRAGMA trusted_schema = {trusts}; PRAGMA cell_size_check = ON; PRAGMA mmap_size = 0; PRAGMA temp_store = MEMORY;
         PRAGMA cache_size = -{CACHE_KIB}; PRAGMA journal_mode = MEMORY; PRAGMA foreign_keys = OFF"
    ))?;
    extensions::add_for_reads(&connection, extensions)?;
    functions::install(&connection)?;
    connection.set_progress_handler(STEPS_PER_CHECK, is_late);
    Ok(connection)
}

/// Checks the schema, and removes our own table from the overlay. A copy of a node's database file
/// has that table. Of its content, only the settings matter to another cluster.
fn check_schema(overlay: &Overlay, extensions: &Extensions) -> Result<Option<Settings>, LoadError> {
    let connection = connect(overlay, extensions)?;
    connection.harden(false)?;
    if !schema::has_own_table(&connection)? {
        return schema::check(&connection, extensions).map(|()| None);
    }
    // Settings that are damaged, or those of a newer release, must not keep the data out.
    let settings = crate::own_table::settings::read(&connection).ok().flatten();
    drop(connection);
    backup::drop_own_table(overlay)?;
    schema::check(&connect(overlay, extensions)?, extensions).map(|()| settings)
}

/// Checks every page. Then makes the first writes that each node will make to the database.
fn check_pages_and_first_use(connection: &Connection) -> Result<(), LoadError> {
    check_integrity(connection)?;
    if connection.has_old_results() {
        reindex::check_partial_indexes(connection)?;
    }
    let record = Record::new(ClusterId(0));
    record
        .create(connection)
        .or_else(|fatal| invalid(format!("the database cannot be written: {fatal}")))?;
    let use_it = "CREATE TABLE rehearsed(x UNIQUE); DROP TABLE rehearsed";
    // The database may already have a table of that name, which is just as good.
    match connection.execute(use_it) {
        Err(error) if error.primary() != code::SQLITE_ERROR => {
            invalid(format!("the database cannot be written: {}", LoadError::from(error)))
        }
        _ => Ok(()),
    }
}

/// The full check: `quick_check` would not compare indexes with their tables.
fn check_integrity(connection: &Connection) -> Result<(), LoadError> {
    let found = connection.query_texts("PRAGMA integrity_check(1)")?;
    match found.as_slice() {
        [ok] if ok == "ok" => Ok(()),
        [_] if vector_index::is_of_libsql(connection)? => invalid(format!(
            "the database is damaged, or has a vector index of libSQL ({}): load its dump, or drop \
             the vector indexes first",
            found.join("; ")
        )),
        found => invalid(format!(
            "the database is damaged: {}",
            found.join("; ").trim_start_matches("*** in database main ***\n")
        )),
    }
}

/// The progress handler: true ends the statement.
fn is_late(_depth: usize) -> bool {
    CHECK_ENDS.get().is_some_and(|ends| Instant::now() >= ends)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(page_size: u16, counted: u32, is_current: bool) -> [u8; HEADER_BYTES] {
        let mut header = [0; HEADER_BYTES];
        header[..16].copy_from_slice(MAGIC);
        header[16..18].copy_from_slice(&page_size.to_be_bytes());
        header[18..24].copy_from_slice(&[1, 1, 0, 64, 32, 32]);
        header[27] = 9;
        header[28..32].copy_from_slice(&counted.to_be_bytes());
        header[95] = if is_current { 9 } else { 8 };
        header
    }

    #[test]
    fn the_size_is_what_the_header_says() {
        let of = |page_bytes, pages| Some(Geometry { page_bytes, pages });
        assert_eq!(Geometry::of(&header(512, 3, true), 1536).ok(), of(512, 3));
        assert_eq!(Geometry::of(&header(1, 2, true), 131_072).ok(), of(65_536, 2));
        assert_eq!(
            Geometry::of(&header(4096, 7, false), 8192).ok(),
            of(4096, 2),
            "the number of pages is out of date"
        );
        for (page_size, counted, is_current, bytes) in [
            (512, 3, true, 1024),
            (512, 3, true, 2048),
            (512, 3, true, 1535),
            (512, 0, true, 0),
            (512, 0, false, 100),
            (256, 1, true, 256),
            (0, 1, true, 512),
            (1000, 1, true, 1000),
        ] {
            assert!(
                Geometry::of(&header(page_size, counted, is_current), bytes).is_err(),
                "{page_size} {counted} {bytes}"
            );
        }
        let mut other = header(512, 1, true);
        other[18] = 3;
        assert!(Geometry::of(&other, 512).is_err(), "another format of writing");
        other = header(512, 1, true);
        other[20] = 64;
        assert!(Geometry::of(&other, 512).is_err(), "too much of each page is reserved");
        other = header(512, 1, true);
        other[15] = b'4';
        assert!(Geometry::of(&other, 512).is_err(), "another magic");
    }

    #[test]
    fn a_body_is_sniffed_by_its_first_bytes() {
        assert!(is_database(b"SQLite format 3\0"));
        assert!(is_database(b"SQLite format4"));
        for sql in [
            b"SQLite format".as_slice(),
            b"",
            b"sqlite format 3\0",
            b"SELECT 1; -- SQLite format 3",
        ] {
            assert!(!is_database(sql));
        }
    }
}
