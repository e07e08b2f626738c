//! Receives a snapshot of another node's database: a file beside the database, written piece by
//! piece and then verified. Only then can it replace the database (`swap`).
//!
//! Runs on the thread that receives it. It never touches the database itself. What was received
//! before a crash or a broken connection is not requested again: a small file records how much is
//! safely on disk, and the running checksum there.

use crate::fatal::Fatal;
use crate::own_table::record;
use crate::transfer::progress::{PROGRESS_FILE, TransferProgress};
use crate::transfer::reader::{PIECE_BYTES, SnapshotChecksum, SnapshotHeader};
use crate::transfer::room::{Room, allocate};
use crate::transfer::swap::{remove_companions, remove_database, settle, step};
use ferrolite_base::sys::files::remove_if_there;
use ferrolite_base::sys::machine::sparse;
use ferrolite_base::sys::machine::writeback::{PORTION_BYTES, Writeback};
use ferrolite_sqlite::{Access, Connection};
use raft::LogId;
use rustix::fs::FallocateFlags;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The name of the file, in the directory of the database.
pub const INCOMING_FILE: &str = "db.sqlite.incoming";
/// How much may have to be received again after an interruption.
const STATE_INTERVAL_BYTES: u64 = if cfg!(test) { 4 } else { 32 } * PIECE_BYTES as u64;

/// The receiving side of a snapshot transfer. Zeros take no space in its file.
pub struct SnapshotWriter {
    dir: PathBuf,
    meta: SnapshotHeader,
    file: File,
    progress: TransferProgress,
    hash: SnapshotChecksum,
    received: u64,
    /// `None`: nobody else uses the disk.
    writeback: Option<Writeback>,
    /// Whether the current portion has anything but holes.
    has_data: bool,
    room: Option<Room>,
}

/// A complete, verified snapshot on disk that can replace the database.
#[derive(Debug)]
pub struct Incoming {
    pub path: PathBuf,
    pub applied: LogId,
}

impl Incoming {
    /// The last entry in it.
    pub fn applied(&self) -> LogId {
        self.applied
    }
}

/// Removes the files that earlier snapshots have left in `dir`.
pub fn discard(dir: &Path) -> io::Result<()> {
    remove_if_there(&dir.join(PROGRESS_FILE))?;
    remove_database(&dir.join(INCOMING_FILE))
}

impl SnapshotWriter {
    /// Begins a snapshot in `dir` and removes any other.
    pub fn create(dir: &Path, meta: &SnapshotHeader) -> io::Result<SnapshotWriter> {
        discard(dir)?;
        let file = OpenOptions::new().write(true).create_new(true).open(dir.join(INCOMING_FILE))?;
        let progress = TransferProgress::create(dir)?;
        Ok(SnapshotWriter::new(dir, meta, file, progress, SnapshotChecksum::new(meta), 0))
    }

    /// Continues exactly this snapshot, if part of it is there. What is not safely on disk is
    /// requested again.
    pub fn resume(dir: &Path, meta: &SnapshotHeader) -> Option<SnapshotWriter> {
        let (progress, received, hash) = TransferProgress::resume(dir, meta)?;
        if received > meta.bytes() {
            return None;
        }
        let file = OpenOptions::new().write(true).open(dir.join(INCOMING_FILE)).ok()?;
        if file.metadata().ok()?.len() < received {
            return None;
        }
        file.set_len(received).ok()?;
        Some(SnapshotWriter::new(dir, meta, file, progress, hash, received))
    }

    /// Continues this snapshot or begins it, and keeps whatever an interrupted snapshot has left
    /// behind that point. [`SnapshotWriter::leftover`] reads it until it is overwritten.
    pub fn over_leftovers(dir: &Path, meta: &SnapshotHeader) -> io::Result<SnapshotWriter> {
        let path = dir.join(INCOMING_FILE);
        let Ok(file) = OpenOptions::new().read(true).write(true).open(&path) else {
            return SnapshotWriter::create(dir, meta);
        };
        remove_companions(&path)?;
        let bytes = file.metadata()?.len().min(meta.bytes());
        let (progress, received, hash) = match TransferProgress::resume(dir, meta) {
            Some(noted) if noted.1 <= bytes => noted,
            _ => (TransferProgress::create(dir)?, 0, SnapshotChecksum::new(meta)),
        };
        file.set_len(bytes)?;
        Ok(SnapshotWriter::new(dir, meta, file, progress, hash, received))
    }

    /// Takes the file as it is, for a caller that has written all pages into it in any order.
    pub fn of_whole_file(dir: &Path, meta: &SnapshotHeader) -> io::Result<SnapshotWriter> {
        let path = dir.join(INCOMING_FILE);
        remove_companions(&path)?;
        let file = OpenOptions::new().read(true).write(true).open(&path)?;
        file.set_len(meta.bytes())?;
        let mut hash = SnapshotChecksum::new(meta);
        let mut buffer = vec![0; PIECE_BYTES];
        for at in (0..meta.bytes()).step_by(PIECE_BYTES) {
            let piece = &mut buffer[..(meta.bytes() - at).min(PIECE_BYTES as u64) as usize];
            file.read_exact_at(piece, at)?;
            hash.add(piece);
        }
        Ok(SnapshotWriter::new(dir, meta, file, TransferProgress::create(dir)?, hash, meta.bytes()))
    }

    /// The pages in the file, received or left over.
    pub fn pages_in_file(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len() / u64::from(self.meta.page_bytes))
    }

    /// Reads what the file holds at the offset of a page. Returns whether there is something.
    pub fn leftover(&self, page: u64, out: &mut [u8]) -> bool {
        self.file.read_exact_at(out, page * u64::from(self.meta.page_bytes)).is_ok()
    }

    fn new(
        dir: &Path,
        meta: &SnapshotHeader,
        file: File,
        progress: TransferProgress,
        hash: SnapshotChecksum,
        received: u64,
    ) -> SnapshotWriter {
        debug_assert!(received <= meta.bytes(), "no more is received than the snapshot has");
        let dir = dir.to_owned();
        let meta = meta.clone();
        let writeback = Some(Writeback::default());
        SnapshotWriter {
            dir,
            meta,
            file,
            progress,
            hash,
            received,
            writeback,
            has_data: false,
            room: None,
        }
    }

    pub fn meta(&self) -> &SnapshotHeader {
        &self.meta
    }

    /// The number of complete pages received. After [`SnapshotWriter::resume`], this is the next
    /// page to request.
    pub fn pages(&self) -> u64 {
        self.received / u64::from(self.meta.page_bytes)
    }

    /// The number of bytes received.
    pub fn received(&self) -> u64 {
        self.received
    }

    /// Takes so many bytes of the disk now, see [`sparse::room_for`], and stays within them. Give
    /// the snapshot in whole blocks then, because a part of an old block cannot be given back.
    pub fn reserve(&mut self, bytes: u64) -> io::Result<()> {
        if bytes >= self.meta.bytes() {
            return allocate(&self.file, FallocateFlags::KEEP_SIZE, self.meta.bytes());
        }
        self.room = Some(Room::take(&self.dir, &self.file, bytes)?);
        Ok(())
    }

    /// Makes it as fast as the disk allows. For a process that does nothing else.
    pub fn without_pauses(self) -> SnapshotWriter {
        SnapshotWriter { writeback: None, ..self }
    }

    /// Appends bytes of the snapshot, in pieces of any size. Blocks for the disk, and pauses after
    /// each portion.
    ///
    /// # Errors
    /// The disk refuses the write, or there are more bytes than the snapshot has.
    pub fn write(&mut self, mut chunk: &[u8]) -> io::Result<()> {
        if chunk.len() as u64 > self.meta.bytes() - self.received {
            let text = format!("more than {} bytes were sent for the snapshot", self.meta.bytes());
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        let portion = u64::from(PORTION_BYTES);
        while !chunk.is_empty() {
            let capacity = portion - self.received % portion;
            let (now, later) = chunk
                .split_at(chunk.len().min(usize::try_from(capacity).expect("less than a MiB")));
            if let Some(room) = &mut self.room {
                room.make(&self.file, self.received)?;
            }
            self.has_data |= sparse::write_at(&self.file, now, self.received)? > 0;
            self.hash.add(now);
            self.received += now.len() as u64;
            chunk = later;
            if let Some(writeback) = &mut self.writeback
                && self.received.is_multiple_of(portion)
                && std::mem::take(&mut self.has_data)
            {
                // Others wait for the same disk, for example the Raft log of this node, and perhaps
                // the leader's too.
                writeback.write_out(&self.file, self.received - portion, portion)?;
            }
            if self.received.is_multiple_of(STATE_INTERVAL_BYTES) {
                self.file.sync_data()?;
                let state = self.hash.state().expect("it is a whole number of pieces");
                self.progress.note(&self.meta, self.received, state)?;
            }
        }
        debug_assert_eq!(
            self.hash.state().is_some(),
            self.received.is_multiple_of(PIECE_BYTES as u64),
            "the checksum is in step with the file"
        );
        Ok(())
    }

    /// Verifies the whole snapshot, marks it as received, and makes it durable.
    ///
    /// # Errors
    /// What is wrong with the snapshot. It is then useless and is removed, unless only the disk has
    /// failed. [`Fatal::is_damage`] tells a bad snapshot from a failure of this machine.
    pub fn finish(self, checksum: [u8; 32]) -> Result<Incoming, Fatal> {
        let SnapshotWriter { dir, meta, file, hash, received, room, .. } = self;
        drop(room);
        let path = dir.join(INCOMING_FILE);
        if received != meta.bytes() {
            let text = format!("the snapshot is incomplete: {received} of {} bytes", meta.bytes());
            return Err(Fatal::damaged(&text));
        }
        if hash.checksum() != checksum {
            // Some of it was damaged on the way or on the disk, so no part of it can be trusted.
            drop(file);
            let _ = discard(&dir);
            return Err(Fatal::damaged("the checksum of the snapshot does not match"));
        }
        let on_disk = |error: io::Error| Fatal::new(error.to_string()).within(&path);
        file.sync_all().map_err(on_disk)?;
        // If this file were closed later, SQLite's locks would be dropped.
        drop(file);
        // From here on, the file differs from the bytes that were sent. So the snapshot must not be
        // resumed.
        remove_if_there(&dir.join(PROGRESS_FILE)).map_err(on_disk)?;
        step(&dir);
        if let Err(fatal) = mark(&path, &meta) {
            let _ = discard(&dir);
            return Err(fatal.within(&path));
        }
        step(&dir);
        settle(&path).map_err(on_disk)?;
        step(&dir);
        Ok(Incoming { path, applied: meta.applied })
    }
}

/// Checks that the snapshot contains what its sender has described, and marks it as received.
fn mark(path: &Path, meta: &SnapshotHeader) -> Result<(), Fatal> {
    let failed = |error| Fatal::sqlite("opening the snapshot", &error);
    let connection = Connection::open(path, Access::ReadWrite, None).map_err(failed)?;
    // No other connection may open the file. Then the WAL also needs no index file. FULL syncs
    // before and after checkpoints.
    let settings = "PRAGMA locking_mode = EXCLUSIVE; PRAGMA synchronous = FULL; PRAGMA mmap_size = 0; \
                    PRAGMA cell_size_check = ON";
    connection.execute(settings).map_err(failed)?;
    let record = record::read(&connection)?
        .ok_or_else(|| Fatal::damaged("the snapshot holds no applied row"))?;
    if (record.cluster, record.applied) != (meta.cluster, meta.applied) {
        return Err(Fatal::damaged(&format!(
            "the snapshot holds entry {} and not {}",
            record.applied, meta.applied
        )));
    }
    if record::read_membership(&connection)? != meta.membership {
        return Err(Fatal::damaged("the snapshot holds another membership"));
    }
    let pages = connection.query_integer("PRAGMA page_count").map_err(failed)?;
    if pages.and_then(|pages| u64::try_from(pages).ok()) != Some(meta.pages) {
        return Err(Fatal::damaged("the snapshot holds another number of pages"));
    }
    if connection.query_texts("PRAGMA journal_mode = WAL").map_err(failed)? != ["wal"] {
        return Err(Fatal::new("the snapshot cannot be put into WAL mode"));
    }
    connection.execute("BEGIN IMMEDIATE").map_err(failed)?;
    record::write_installed(&connection, meta.applied)?;
    connection.execute("COMMIT").map_err(failed)?;
    match connection.checkpoint_truncate().map_err(failed)? {
        true => Ok(()),
        false => Err(Fatal::new("the snapshot is in use")),
    }
}
