//! What is left of a `-wal` file with a damaged frame. SQLite's checksums form a chain, so its
//! recovery keeps only the commits before the break. Applier thread, between transactions.

use crate::fatal::Fatal;
use crate::own_table::record;
use crate::writer::Writer;
use ferrolite_sqlite::checksums::wal_file::WalFile;
use ferrolite_sqlite::checksums::{KEEPS_DAMAGED_FRAMES, Paths, side_file, sum_of};
use ferrolite_sqlite::overlay::Overlay;
use ferrolite_sqlite::wal::squash::Wal;
use ferrolite_sqlite::{SqliteError, WAL_HEADER_BYTES, code};
use raft::Index;
use std::collections::BTreeMap;
use std::fs::File;
use std::mem::ManuallyDrop;
use std::os::unix::fs::FileExt;
use std::path::Path;

impl Writer {
    fn wal(&self) -> Option<Wal<'_>> {
        if self.connection().has_snapshot() { None } else { Wal::of(self.connection()) }
    }

    /// Whether a recovery would lose commits. It reads the whole file.
    pub fn is_wal_broken(&self) -> bool {
        // The remedy depends on which pages a checkpoint has copied.
        self.applier.observers.checkpoints.background.throttle.lift();
        while self.applier.observers.checkpoints.background.is_running() {
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        let sound =
            WalFile::open(&Paths::of(self.path()).wal).map_or(0, |it| it.committed().0.len());
        self.wal().is_some_and(|wal| sound < wal.frames() as usize)
    }

    /// The last entry that the database would hold after a recovery. `None`: it would not be sound,
    /// because a checkpoint has copied later pages already, or that is not known.
    pub fn applied_before_break(&self) -> Option<Index> {
        let wal = self.wal()?;
        let paths = Paths::of(self.path());
        let sound = WalFile::open(&paths.wal)?;
        let table = side_file::read(&paths.side, sound.header.salt)?.0;
        let page_bytes = sound.header.page_bytes;
        let (kept, pages) = sound.committed();
        let pages = pages.unwrap_or(table.checksums.len() as u32);
        let frame_bytes = wal.frame_bytes() as u64;
        let page_bytes = u64::from(page_bytes);
        let offsets = (1..).map(|frame| WAL_HEADER_BYTES + frame * frame_bytes - page_bytes);
        let in_wal: BTreeMap<u32, u64> = kept.iter().copied().zip(offsets).collect();
        let frames = File::open(&paths.wal).ok()?;
        // Closing it would release SQLite's locks.
        let database = ManuallyDrop::new(File::open(self.path()).ok()?);
        let pages_in_file = (database.metadata().ok()?.len() / page_bytes) as u32;
        let read = move |page: u32, out: &mut [u8]| match in_wal.get(&page) {
            Some(offset) => frames.read_exact_at(out, *offset).is_ok(),
            None => {
                database.read_exact_at(out, u64::from(page - 1) * page_bytes).is_ok()
                    && sum_of(page, out) == table.get(page)
            }
        };
        let mut content = vec![0; page_bytes as usize];
        let changed =
            wal.pages_after(kept.len() as u32)?.into_iter().chain(pages_in_file + 1..=pages);
        if !changed.filter(|page| *page <= pages).all(|page| read(page, &mut content)) {
            return None;
        }
        let source = move |page, out: &mut [u8]| {
            if read(page, out) { Ok(()) } else { Err(SqliteError::from_code(code::SQLITE_IOERR)) }
        };
        let overlay = Overlay::new(page_bytes as usize, pages, Box::new(source));
        let record = record::read(&overlay.connect().ok()?).ok()??;
        Some(record.applied.index)
    }

    /// Copies the file. False: it cannot, or the copy has the same break already. Then an earlier
    /// start has made no recovery, because another program holds the database open.
    pub fn keep_broken_wal(&self, copy: &Path) -> bool {
        let wal = Paths::of(self.path()).wal;
        let sound_part = |path| WalFile::open(path).map(|it| (it.header.salt, it.committed()));
        sound_part(copy) != sound_part(&wal) && std::fs::copy(&wal, copy).is_ok()
    }

    /// Empties the `-wal` file. The page of a damaged frame keeps its checksum, so it fails in the
    /// database file too. Nobody may read meanwhile.
    pub fn checkpoint_despite_damage(&mut self) -> Result<(), Fatal> {
        let earlier = self.applier.observers.checkpoints.background.finish();
        earlier.or_else(|fatal| if fatal.is_bad_page() { Ok(()) } else { Err(fatal) })?;
        // A start needs the applied row, and the cache may still have it.
        if self.commit_full().is_err() {
            self.abandon_transaction();
        }
        KEEPS_DAMAGED_FRAMES.set(true);
        let emptied = self.checkpoint_for_stop();
        KEEPS_DAMAGED_FRAMES.set(false);
        emptied?;
        if self.is_wal_broken() {
            return Err(Fatal::damaged("another program holds the damaged -wal file"));
        }
        self.start_over()
    }
}
