//! Puts a periodic backup where a database can adopt it: the only copy that a restore makes.

use super::periodic_backups::PeriodicBackups;
use crate::backup::error::{BackupError, Context};
use crate::backup::periodic::listing::PeriodicBackup;
use crate::backup::periodic::{DOWNLOAD_TIME_MAX, DOWNLOADS_MAX, fetch_with};
use crate::backup::schedule::retry;
use crate::backup::storage::{Error, ErrorKind};
use byteorder::{BE, ByteOrder};
use ferrolite_base::sys::machine::disk;
use ferrolite_base::sys::machine::sparse::SparseWriter;
use ferrolite_base::text::size::friendly;
use ferrolite_sql::load::{adopted_file, has_magic};
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

const HEADER_BYTES: usize = 100;

/// Makes the [`adopted_file`] of `dir`. Unlike a download by a running node, it may fill the disk.
pub fn unpack(
    periodic: &PeriodicBackups,
    backup: &PeriodicBackup,
    dir: &Path,
) -> Result<(), BackupError> {
    let name = &backup.entry.name;
    let path = adopted_file(dir);
    if let Some(merged) = periodic.merge(backup, dir)? {
        return std::fs::rename(&merged.path, &path).context(path.display());
    }
    let download = || {
        let file = File::create(&path).map_err(|it| Error::new(ErrorKind::Temporary, it))?;
        let mut file = SparseWriter::new(&file);
        let free = free_bytes(dir);
        let mut header = Vec::new();
        fetch_with(&*periodic.storage, &periodic.keys, name, DOWNLOAD_TIME_MAX, |chunk| {
            header.extend(chunk.iter().take(HEADER_BYTES - header.len()));
            if let Some(text) = size_in(&header).and_then(|bytes| lack_of_space(bytes, free)) {
                return Err(Error::new(ErrorKind::Refused, text));
            }
            file.write_all(chunk).map_err(|error| match error.kind() {
                io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                    let text = format!("not enough free space to unpack the backup: {error}");
                    Error::new(ErrorKind::Refused, text)
                }
                _ => Error::new(ErrorKind::Temporary, error),
            })
        })
    };
    retry(DOWNLOADS_MAX, download, |error| error.may_pass()).context(name)
}

/// If that is not known, there is no limit.
pub fn free_bytes(dir: &Path) -> u64 {
    disk::free_bytes(dir).unwrap_or(u64::MAX)
}

/// Why a database of this size cannot be restored.
pub fn lack_of_space(bytes: u64, free: u64) -> Option<String> {
    (bytes > free).then(|| {
        format!(
            "not enough free space: the database has {}, and {} are free on the disk of the data \
             directory",
            friendly(bytes),
            friendly(free)
        )
    })
}

/// The size of a database without its free pages, if its header tells it.
fn size_in(header: &[u8]) -> Option<u64> {
    let header: &[u8; HEADER_BYTES] = header.try_into().ok()?;
    let page_bytes = match BE::read_u16(&header[16..18]) {
        1 => 65_536,
        bytes => u64::from(bytes),
    };
    let is_current = header[24..28] == header[92..96];
    let pages = BE::read_u32(&header[28..32]).saturating_sub(BE::read_u32(&header[36..40]));
    (has_magic(header) && is_current).then(|| page_bytes * u64::from(pages))
}
