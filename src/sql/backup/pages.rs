//! The binary formats: the pages of a snapshot, without our own table.
//!
//! SQLite drops the table in an overlay in memory over the snapshot (`sqlite::overlay`). Only a few
//! pages change, and the pages of the table become free. Editing the B-trees ourselves would be
//! faster, but it could easily go wrong. Rowids and the positions of rows stay the same.
//!
//! The file holds no deleted rows: free pages and the unused parts of the others are sent as zeros.

use super::{BUFFER_BYTES, MayGoOn};
use crate::extensions::add_for_reads;
use crate::fatal::Fatal;
use crate::integrity::hash::{self, LogicalHash};
use crate::language::quote::literal;
use crate::own_table;
use crate::own_table::extensions::InForce;
use crate::policy::authorizer::RESERVED_TABLE;
use crate::snapshot::SqlPages;
use ferrolite_base::command::Extensions;
use ferrolite_base::sys::random;
use ferrolite_sqlite::btree::{Layout, clear_unused};
use ferrolite_sqlite::freelist::FreePages;
use ferrolite_sqlite::overlay::{JOURNAL_BYTES, Overlay};
use ferrolite_sqlite::{Connection, SqliteError, code};
use std::io::{self, Write};
use std::path::Path;

/// The page cache while the table is dropped, in KiB.
const CACHE_KIB: u32 = 512;

/// A snapshot without our own table.
pub(super) struct StrippedSnapshot {
    overlay: Overlay,
    page_bytes: usize,
    may_go_on: MayGoOn,
    /// The extensions that the database may need.
    extensions: Extensions,
}

/// Reads the pages of the snapshot, and holds the snapshot.
struct SnapshotPages {
    pages: SqlPages,
    may_go_on: MayGoOn,
    _connection: Connection,
}

impl SnapshotPages {
    fn read(&mut self, page: u32, out: &mut [u8]) -> Result<(), SqliteError> {
        let broken = |text: String| SqliteError { code: code::SQLITE_IOERR, text };
        (self.may_go_on)().map_err(|error| broken(error.to_string()))?;
        self.pages.read(page, out)
    }
}

impl StrippedSnapshot {
    /// Takes the connection that holds the snapshot.
    pub(super) fn new(
        connection: Connection,
        may_go_on: &MayGoOn,
    ) -> Result<StrippedSnapshot, Fatal> {
        let number = |pragma: &str| own_table::number::<u32>(&connection, pragma);
        let page_bytes = number("PRAGMA page_size")? as usize;
        let pages = number("PRAGMA page_count")?;
        let extensions = InForce::read(&connection)?.extensions;
        let mut source = SnapshotPages {
            pages: SqlPages::new(&connection)?,
            may_go_on: may_go_on.clone(),
            _connection: connection,
        };
        let overlay =
            Overlay::new(page_bytes, pages, Box::new(move |page, out| source.read(page, out)));
        let stripped =
            StrippedSnapshot { overlay, page_bytes, may_go_on: may_go_on.clone(), extensions };
        drop_own_table(&stripped.overlay)
            .map_err(|error| stripped.failed("omitting the internal table", &error))?;
        Ok(stripped)
    }

    /// Makes a fatal error of `error`, or of the error of the source if that has failed.
    fn failed(&self, doing: &str, error: &SqliteError) -> Fatal {
        Fatal::sqlite(doing, &self.overlay.failure().unwrap_or_else(|| error.clone()))
    }

    /// The hash of the content.
    pub(super) fn hash(&self) -> Result<LogicalHash, Fatal> {
        let connection = self.overlay.connect();
        let connection = connection.map_err(|error| self.failed("hashing a backup", &error))?;
        hash::of_connection(&connection)
    }

    /// The size of the pages that are in use.
    pub(super) fn data_bytes(&self) -> Result<u64, Fatal> {
        let connection = self.overlay.connect();
        let connection = connection.map_err(|error| self.failed("measuring a backup", &error))?;
        let free = own_table::number::<u32>(&connection, "PRAGMA freelist_count")?;
        Ok(u64::from(self.overlay.pages().saturating_sub(free)) * self.page_bytes as u64)
    }

    /// Writes the file. `journal` goes into its header and tells how it must be opened.
    pub(super) fn write_to(&self, journal: u8, out: &mut dyn Write) -> io::Result<()> {
        let mut page = vec![0; self.page_bytes];
        let mut out = io::BufWriter::with_capacity(BUFFER_BYTES, out);
        let pages = self.overlay.pages();
        let source = &mut |page, out: &mut [u8]| self.overlay.read_page(page, out);
        let free = FreePages::for_copy(self.page_bytes, pages, source)
            .map_err(|error| io::Error::other(format!("reading the free pages: {error}")))?;
        let mut layout = None;
        for number in 1..=pages {
            // The source also calls this, but not for pages of the overlay.
            (self.may_go_on)()?;
            let read = free.copy(number, &mut page, source);
            read.map_err(|error| io::Error::other(format!("reading page {number}: {error}")))?;
            clear_unused(
                layout.get_or_insert_with(|| Layout::new(&page, pages)),
                number,
                &mut page,
            );
            if number == 1 {
                page[JOURNAL_BYTES].fill(journal);
            }
            out.write_all(&page)?;
        }
        out.into_inner().map(drop).map_err(io::IntoInnerError::into_error)
    }

    /// Makes SQLite write a rebuilt copy to a new file.
    pub(super) fn vacuum_into(&self, path: &Path) -> Result<(), Fatal> {
        let failed = |error: SqliteError| self.failed("making a vacuumed copy", &error);
        let path =
            path.to_str().ok_or_else(|| Fatal::new("the data directory's name is not UTF-8"))?;
        let connection = self.overlay.connect().map_err(failed)?;
        add_for_reads(&connection, &self.extensions).map_err(failed)?;
        let sql = format!("PRAGMA cache_size = -{CACHE_KIB}; VACUUM INTO {}", literal(path));
        connection.execute(&sql).map_err(failed)
    }
}

/// Drops our own table.
///
/// A table with a reserved name cannot be dropped, so it is renamed first. The new name has the
/// same length, so that no page changes its layout, and consists of random letters, so that no
/// client's table has it. Deleted content is overwritten, so that unused parts of pages reveal
/// nothing of it.
pub(crate) fn drop_own_table(overlay: &Overlay) -> Result<(), SqliteError> {
    const DIGITS: usize = 11;
    let random = random::u64().map_err(|error| SqliteError {
        code: code::SQLITE_ERROR,
        text: format!("cannot generate random numbers: {error}"),
    })?;
    let hex = format!("{random:016x}");
    let name = format!("gone_{}", &hex[..DIGITS]);
    debug_assert_eq!(name.len(), RESERVED_TABLE.len());
    let connection = overlay.connect()?;
    connection.execute(&format!(
        "PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA secure_delete = ON;
         PRAGMA cache_size = -{CACHE_KIB}; PRAGMA writable_schema = ON;
         UPDATE sqlite_schema
         SET name = '{name}', tbl_name = '{name}', sql = replace(sql, '{RESERVED_TABLE}', '{name}')
         WHERE name = '{RESERVED_TABLE}';
         PRAGMA writable_schema = RESET"
    ))?;
    connection.execute(&format!("DROP TABLE {name}"))
}
