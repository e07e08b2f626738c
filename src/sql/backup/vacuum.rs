//! The vacuumed format: SQLite creates a new file in the data directory. Its name is removed
//! immediately, so the file disappears when it is closed.
//!
//! The snapshot ends when the file is made. So a slow client of this format only occupies disk
//! space.

use super::pages::StrippedSnapshot;
use super::{BUFFER_BYTES, MayGoOn};
use crate::fatal::Fatal;
use crate::space::disk;
use crate::transfer::swap::{dir_of, with_suffix};
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// The names of these files begin with this. They are in the directory of the database.
const FILE_PREFIX: &str = "db.sqlite.backup-";

/// Removes files in `dir` that remain if a process died while it created them.
pub fn discard(dir: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(FILE_PREFIX) {
            std::fs::remove_file(entry.path())
                .map_err(ferrolite_base::sys::access::naming(&entry.path()))?;
        }
    }
    Ok(())
}

/// The path of a file that is removed when this is dropped.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        for suffix in ["", "-journal"] {
            // The file may not exist. If it cannot be removed now, the next start removes it.
            let _ = std::fs::remove_file(with_suffix(&self.0, suffix));
        }
    }
}

/// Creates the file in the directory of the database at `path`.
pub(super) fn vacuum(stripped: &StrippedSnapshot, path: &Path) -> Result<File, Fatal> {
    static MADE: AtomicU64 = AtomicU64::new(0);
    let dir = dir_of(path);
    let on_disk = |error: io::Error| Fatal::new(format!("making a vacuumed copy: {error}"));
    disk::check_free_space(dir, stripped.bytes(), "for a vacuumed copy")
        .map_err(|error| Fatal::new(format!("{error}; a backup without vacuum needs none")))?;
    let scratch =
        Scratch(dir.join(format!("{FILE_PREFIX}{}", MADE.fetch_add(1, Ordering::Relaxed))));
    stripped.vacuum_into(&scratch.0)?;
    File::open(&scratch.0).map_err(on_disk)
}

/// Writes the file from its start.
pub(super) fn write_to(
    mut file: &File,
    may_go_on: &MayGoOn,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        may_go_on()?;
        match file.read(&mut buffer)? {
            0 => return Ok(()),
            got => out.write_all(&buffer[..got])?,
        }
    }
}
