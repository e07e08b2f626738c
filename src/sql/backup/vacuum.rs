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
use ferrolite_base::sys::machine::loans::{self, Loan};
use ferrolite_base::sys::machine::unnamed::ScratchFile;
use ferrolite_sqlite::Connection;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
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

/// Copies the snapshot of `connection` into the directory of the database at `path`.
pub(super) fn vacuum(
    connection: Connection,
    path: &Path,
    may_go_on: &MayGoOn,
) -> Result<ScratchFile, Fatal> {
    static MADE: AtomicU64 = AtomicU64::new(0);
    let dir = dir_of(path);
    let on_disk = |error: io::Error| Fatal::new(format!("making a vacuumed copy: {error}"));
    let scratch =
        Scratch(dir.join(format!("{FILE_PREFIX}{}", MADE.fetch_add(1, Ordering::Relaxed))));
    let loan = Loan::new(dir);
    // SQLite writes the file itself, so it is measured whenever a page is read.
    let measure: MayGoOn = {
        let (loan, path, may_go_on) = (loan.clone(), scratch.0.clone(), Arc::clone(may_go_on));
        Arc::new(move || may_go_on().and(loan.grow_to(path.metadata().map_or(0, |it| it.len()))))
    };
    let stripped = StrippedSnapshot::new(connection, &measure)?;
    disk::check_room(loans::room(dir), stripped.data_bytes()?, "for a vacuumed copy")
        .map_err(|error| Fatal::new(format!("{error}; a backup without vacuum needs none")))?;
    stripped.vacuum_into(&scratch.0)?;
    let file = File::open(&scratch.0).map_err(on_disk)?;
    file.metadata().and_then(|it| loan.grow_to(it.len())).map_err(on_disk)?;
    Ok(ScratchFile::of(file, loan))
}

/// Writes the file from its start.
pub(super) fn write_to(
    file: &ScratchFile,
    may_go_on: &MayGoOn,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    for offset in (0..file.bytes()).step_by(BUFFER_BYTES) {
        may_go_on()?;
        let piece = &mut buffer[..(file.bytes() - offset).min(BUFFER_BYTES as u64) as usize];
        file.read_exact_at(piece, offset)?;
        out.write_all(piece)?;
    }
    Ok(())
}
