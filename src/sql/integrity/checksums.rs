//! What the page checksums say of a database, and how a new file gets them. Any thread.
//! `sqlite::checksums` keeps and verifies them: a damaged page fails its read with
//! `SQLITE_IOERR_DATA`.

use crate::fatal::Fatal;
use ferrolite_base::command::ValueRef;
use ferrolite_sqlite::checksums::side_file::{self, Table, UNKNOWN};
use ferrolite_sqlite::checksums::wal_file::{self, WalFile};
use ferrolite_sqlite::checksums::{LAST_DAMAGED, PageChecksums, Paths, sum_of};
use ferrolite_sqlite::pages::PageReader;
use ferrolite_sqlite::{Access, Connection, SqliteError, Step, checking_vfs, code};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

pub(crate) use ferrolite_sqlite::checksums::SUFFIX;

/// So much is read at once, and from one snapshot.
const PORTION_BYTES: u32 = 256 * 1024;
/// The kernel drops only whole units of its cache, and none is larger than this.
const EVICT_BYTES: u64 = 2 * 1024 * 1024;
/// SQLite never uses the page at this offset, where it has its locks.
const LOCK_OFFSET: u64 = 1 << 30;

/// The pages that have failed their checksums and were not written since, in order.
pub fn damaged_pages(database: &Path) -> Vec<u32> {
    let open = PageChecksums::find(database).map(|checksums| checksums.damaged());
    open.or_else(|| Some(saved(database)?.0.damaged)).into_iter().flatten().collect()
}

/// Whether some pages may have no checksum until the next [`scrub`].
pub fn has_unknown(database: &Path) -> bool {
    let open = PageChecksums::find(database).map(|checksums| checksums.is_complete());
    open.or_else(|| Some(saved(database)?.0.is_complete)) != Some(true)
}

fn saved(database: &Path) -> Option<(Table, WalFile)> {
    let paths = Paths::of(database);
    let wal = WalFile::open(&paths.wal)?;
    Some((side_file::read(&paths.side, wal.header.salt)?.0, wal))
}

/// How a scrub has ended. [`damaged_pages`] has what it found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scrubbed {
    pub is_complete: bool,
    /// Some pages were taken as they are, so earlier damage may be in them.
    pub had_unknown: bool,
}

/// Reads every page of an open database from the disk. `go_on` gets the bytes since its last call,
/// and may take long: no snapshot is held meanwhile.
///
/// # Errors
/// The database cannot be read, for another reason than a checksum.
pub fn scrub(database: &Path, go_on: &mut dyn FnMut(u64) -> bool) -> Result<Scrubbed, Fatal> {
    let failed = |error| Fatal::sqlite("verifying its pages", &error).within(database);
    let is_damaged = |error: &SqliteError| error.code == code::SQLITE_IOERR_DATA;
    let mut sound = BTreeSet::from_iter(damaged_pages(database));
    let mut first = 1_u32;
    let mut load = None;
    let mut had_unknown = false;
    loop {
        let (mut reader, snapshot) = match PageReader::open(database) {
            // Nothing can be read without the first page.
            Err(error) if is_damaged(&error) => {
                return Ok(Scrubbed { is_complete: true, had_unknown });
            }
            opened => opened.map_err(failed)?,
        };
        let checksums = reader.checksums();
        let load = *load.get_or_insert(checksums.load_id());
        had_unknown |= !checksums.is_complete();
        let offset = |page: u32| u64::from(page - 1) * u64::from(snapshot.page_bytes);
        if offset(first).is_multiple_of(EVICT_BYTES) {
            reader.evict(offset(first), EVICT_BYTES);
        }
        let last =
            snapshot.pages.min(first.saturating_add(PORTION_BYTES / snapshot.page_bytes - 1));
        let mut content = vec![0; snapshot.page_bytes as usize];
        for page in (first..=last).filter(|page| offset(*page) != LOCK_OFFSET) {
            match reader.read(page, &mut content) {
                Err(error) if is_damaged(&error) => _ = sound.remove(&page),
                read => read.map_err(failed)?,
            }
        }
        if last == snapshot.pages {
            checksums.scrubbed(load, &sound);
            return Ok(Scrubbed { is_complete: true, had_unknown });
        }
        drop((reader, checksums));
        if !go_on(PORTION_BYTES.into()) {
            return Ok(Scrubbed { is_complete: false, had_unknown });
        }
        first = last + 1;
    }
}

/// The damaged pages of a database that this process does not have open, and that nobody writes.
/// It changes no file.
pub fn scan_closed(database: &Path) -> io::Result<Vec<u32>> {
    let Some((table, wal)) = saved(database) else { return Ok(Vec::new()) };
    let mut content = vec![0; wal.header.page_bytes as usize];
    let (in_wal, pages) = wal.committed();
    let in_wal = BTreeSet::from_iter(in_wal);
    let file = File::open(database)?;
    let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
    let is_damaged = |page: &u32| {
        let sum = table.get(*page);
        let offset = u64::from(page - 1) * content.len() as u64;
        let is_checked = sum != UNKNOWN && offset != LOCK_OFFSET && !in_wal.contains(page);
        is_checked
            && (file.read_exact_at(&mut content, offset).is_err() || sum_of(*page, &content) != sum)
    };
    Ok((1..=pages.unwrap_or(table.checksums.len() as u32)).filter(is_damaged).collect())
}

/// What a page belongs to: "table t" or "index i". It may read the whole database. `None`: the
/// page is free, or another damaged page hides it.
pub fn describe(database: &Path, page: u32) -> Option<String> {
    // No search can begin without it.
    if page == 1 {
        return Some("table sqlite_schema".to_owned());
    }
    let connection = Connection::open(database, Access::ReadOnly, Some(checking_vfs())).ok()?;
    LAST_DAMAGED.set(None);
    let has_failed_there = || LAST_DAMAGED.take() == Some(page);
    let sql = "SELECT type, name FROM sqlite_schema WHERE rootpage > 0";
    let Ok(trees) = connection.query_rows(sql, |row| (row.column_text(0), row.column_text(1)))
    else {
        return has_failed_there().then(|| "table sqlite_schema".to_owned());
    };
    let sql = format!("SELECT 1 FROM dbstat WHERE name = ?1 AND pageno = {page}");
    let has_page = |name: &str| {
        let mut walk = connection.prepare_internal(&sql)?;
        walk.bind(1, ValueRef::Text(name.as_bytes()))?;
        walk.step().map(|step| step == Step::Row)
    };
    let owner =
        trees.iter().find(|(_, name)| has_page(name).unwrap_or_else(|_| has_failed_there()));
    owner.map(|(kind, name)| format!("{kind} {name}"))
}

/// Says which pages are damaged, for an operator. `None`: there are none.
pub fn report(database: &Path, pages: &[u32]) -> Option<String> {
    let (first, others) = pages.split_first()?;
    let owner = describe(database, *first).map_or_else(String::new, |it| format!(" ({it})"));
    Some(match others.len() {
        0 => format!("page {first}{owner} fails its checksum"),
        more => format!("page {first}{owner} and {more} more fail their checksums"),
    })
}

/// Writes the side file for a new database that is one file and not open.
pub(crate) fn compute(database: &Path) -> io::Result<()> {
    let file = File::open(database)?;
    let mut size = [0; 2];
    file.read_exact_at(&mut size, 16)?;
    let page_bytes = match u16::from_be_bytes(size) {
        ..512 => 65_536,
        bytes => u32::from(bytes),
    };
    let pages = (file.metadata()?.len() / u64::from(page_bytes)) as u32;
    let mut input = BufReader::with_capacity(PORTION_BYTES as usize, file);
    let mut content = vec![0; page_bytes as usize];
    let mut table = Table { page_bytes, is_complete: true, ..Table::default() };
    for page in 1..=pages {
        input.read_exact(&mut content)?;
        table.checksums.push(sum_of(page, &content));
    }
    let record = table.full_record(wal_file::new_salt());
    side_file::write(&Paths::of(database).side, None, &[record]).map(drop)
}

/// Puts the sums of `compute` in force after their database was renamed, and before it is opened.
/// After a failure or a crash they are unknown.
pub fn follow_rename(from: &Path, database: &Path) {
    let from = Paths::of(from);
    let to = Paths::of(database);
    let Some((salt, page_bytes)) = side_file::first(&from.side) else { return };
    let moved = std::fs::rename(&from.side, &to.side).and_then(|()| {
        let wal = File::create_new(&to.wal)?;
        wal.set_permissions(database.metadata()?.permissions())?;
        wal_file::write_empty(&wal, salt, page_bytes)
    });
    if let Err(error) = moved {
        log::warn!(target: "store", "{} has no page checksums yet: {error}", database.display());
    }
}
