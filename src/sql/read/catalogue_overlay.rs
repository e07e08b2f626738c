//! Hides the reserved table from reads of the catalogue (`sqlite_schema` and the like).
//!
//! `reader` runs such a statement on an overlay: a private copy-on-write view of its snapshot, in
//! which SQLite has deleted that table's catalogue row. All other statements run on the reader's
//! own connection and cost nothing more. Runs on the thread that holds the reader and its snapshot.

use crate::policy::authorizer::RESERVED_TABLE;
use crate::read::policy::without_client_policy;
use crate::read::reader::{ConnectionOptions, Reader};
use ferrolite_base::command::ValueRef;
use ferrolite_sqlite::overlay::Overlay;
use ferrolite_sqlite::{Connection, PreparedStatement, SqliteError, Step, code};

/// The most that the overlay's page cache may use, in KiB: the connection below caches the pages as
/// well.
const CACHE_KIB_MAX: u32 = 256;

pub struct CatalogueOverlay {
    /// A reader on the overlay.
    pub reader: Reader,
    overlay: Overlay,
    /// The data version of the snapshot below the overlay. Another number means that something was
    /// committed since.
    data_version: Option<i64>,
    /// The versions of the schema and of the planner statistics that the overlay has loaded.
    schema: Option<(i64, u64)>,
}

impl CatalogueOverlay {
    /// Makes an overlay over the snapshots that the connection will hold.
    pub fn new(
        connection: &Connection,
        options: &ConnectionOptions,
    ) -> Result<CatalogueOverlay, SqliteError> {
        let page_bytes = usize::try_from(ask(connection, "PRAGMA page_size")?.unwrap_or_default())
            .unwrap_or_default();
        let mut source = without_client_policy(|| {
            connection.prepare_internal("SELECT data FROM sqlite_dbpage WHERE pgno = ?1")
        })?;
        let read = move |page, out: &mut [u8]| read_page(&mut source, page, out);
        let overlay = Overlay::new(page_bytes, pages(connection)?, Box::new(read));
        let options = ConnectionOptions {
            cache_kib: options.cache_kib.min(CACHE_KIB_MAX),
            ..options.clone()
        };
        let open = || {
            let private = overlay.connect()?;
            connection.interrupt_also(&private);
            private.execute("PRAGMA journal_mode = OFF")?;
            Reader::on(private, &options)
        };
        let mut reader = open().map_err(|error| overlay.failure().unwrap_or(error))?;
        reader.lists_own_table = false;
        Ok(CatalogueOverlay { reader, overlay, data_version: None, schema: None })
    }

    /// Moves the overlay to the snapshot that `connection` holds now. `statistics` is the version
    /// of the planner statistics that `connection` has loaded.
    pub fn follow(&mut self, connection: &Connection, statistics: u64) -> Result<(), SqliteError> {
        let data_version = ask(connection, "PRAGMA data_version")?;
        let schema = ask(connection, "PRAGMA schema_version")?.map(|version| (version, statistics));
        let is_known = self.schema == schema;
        if self.data_version == data_version && is_known {
            return Ok(());
        }
        self.overlay.reset(pages(connection)?)?;
        self.reader.ask(|private| {
            if !is_known {
                private.execute("PRAGMA query_only = 0")?;
                private.allow_catalogue_writes(true)?;
            }
            private.execute(&format!(
                "DELETE FROM sqlite_schema
                 WHERE rowid = (SELECT rowid FROM sqlite_schema WHERE name = '{RESERVED_TABLE}' LIMIT 1)"
            ))?;
            if is_known {
                return Ok(());
            }
            // The schema that SQLite has just cached still has the deleted table.
            private.forget_schema()?;
            private.allow_catalogue_writes(true)
        })?;
        self.data_version = data_version;
        self.schema = schema;
        Ok(())
    }

    /// The actual reason for an error of the overlay.
    pub fn cause(&self, error: SqliteError) -> SqliteError {
        self.overlay.failure().unwrap_or(error)
    }
}

fn ask(connection: &Connection, pragma: &str) -> Result<Option<i64>, SqliteError> {
    without_client_policy(|| connection.query_integer(pragma))
}

fn pages(connection: &Connection) -> Result<u32, SqliteError> {
    Ok(ask(connection, "PRAGMA page_count")?
        .and_then(|pages| u32::try_from(pages).ok())
        .unwrap_or_default())
}

/// Reads a page with a statement on `sqlite_dbpage`.
fn read_page(source: &mut PreparedStatement, page: u32, out: &mut [u8]) -> Result<(), SqliteError> {
    source.bind(1, ValueRef::Integer(i64::from(page)))?;
    let step = without_client_policy(|| source.step());
    let is_whole = matches!(step, Ok(Step::Row)) && source.column_bytes(0).len() == out.len();
    if is_whole {
        out.copy_from_slice(source.column_bytes(0));
    }
    source.reset();
    step?;
    if !is_whole {
        return Err(SqliteError {
            code: code::SQLITE_IOERR,
            text: format!("page {page} is missing"),
        });
    }
    Ok(())
}
