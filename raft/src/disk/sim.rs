//! A disk in memory that can lose power, tear writes and fail on request. Tests and the simulator
//! use it.
//!
//! For each file and for the directory it keeps three things: what is durable, what was written
//! since the last sync, and what a running process reads (the page cache). It draws no random
//! numbers: the caller chooses what survives a power cut.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use super::{Disk, DiskFile};

/// How many bytes the disk writes atomically, unless it was created with another size.
pub const SECTOR_BYTES: usize = 512;

/// How an operation fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// EIO. A failed sync of a file also forgets which data was not on disk, as Linux does: a later
    /// sync would succeed without writing that data.
    Io,
    /// ENOSPC.
    Full,
    /// A write stores its first half and then fails.
    Short,
    /// The power is cut. This operation and all later ones fail until `crash` restarts the disk.
    PowerCut,
}

/// A change that a power cut may keep or lose independently of the others. `op` is the number of
/// the write, length change or name change that it is a part of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PendingUnit {
    /// One sector of one write.
    Sector {
        /// The number of the write.
        op: usize,
        /// The file's name.
        file: Arc<str>,
        /// Counts the sectors of the file from 0.
        sector: u64,
    },
    /// A change of a file's length. If it is lost, the data after the old length is lost too.
    Length {
        /// The number of the change.
        op: usize,
        /// The file's name.
        file: Arc<str>,
        /// The new length.
        len_bytes: u64,
    },
    /// A create, rename or unlink.
    Name {
        /// The number of the change.
        op: usize,
        /// What was changed, for messages.
        change: String,
    },
}

impl PendingUnit {
    /// The number of the operation that this is a part of. It rises in program order.
    pub fn op(&self) -> usize {
        match self {
            PendingUnit::Sector { op, .. }
            | PendingUnit::Length { op, .. }
            | PendingUnit::Name { op, .. } => *op,
        }
    }
}

/// A simulated disk. Clones share its state; `fork` copies it.
#[derive(Clone)]
pub struct SimDisk(Arc<Mutex<DiskState>>);

impl Default for SimDisk {
    fn default() -> SimDisk {
        SimDisk::with_sector_bytes(SECTOR_BYTES)
    }
}

#[derive(Clone)]
struct DiskState {
    sector_bytes: usize,
    inodes: Vec<Inode>,
    /// What a running process sees.
    names: BTreeMap<String, usize>,
    durable_names: BTreeMap<String, usize>,
    pending_names: Vec<(usize, NameChange)>,
    op_next: usize,
    /// Operations so far, reads included.
    op_count: u64,
    faults: BTreeMap<u64, Fault>,
    powered_off: bool,
    free_bytes: Option<u64>,
}

#[derive(Clone, Default)]
struct Inode {
    cache: Vec<u8>,
    durable: Vec<u8>,
    pending: Vec<(usize, FileChange)>,
}

#[derive(Clone)]
enum FileChange {
    Write { offset: usize, bytes: Vec<u8> },
    Length(usize),
}

#[derive(Clone, Debug)]
enum NameChange {
    Create(String, usize),
    Rename(String, String, usize),
    Unlink(String),
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<String, usize>) {
        match self {
            NameChange::Create(name, inode) => {
                names.insert(name.clone(), *inode);
            }
            NameChange::Rename(from, to, inode) => {
                names.remove(from);
                names.insert(to.clone(), *inode);
            }
            NameChange::Unlink(name) => {
                names.remove(name);
            }
        }
    }
}

impl SimDisk {
    /// An empty disk without a limit of space.
    pub fn new() -> SimDisk {
        SimDisk::default()
    }

    /// A disk that writes `sector_bytes` bytes atomically. With fewer than 512 it also tears writes
    /// within a sector.
    pub fn with_sector_bytes(sector_bytes: usize) -> SimDisk {
        assert!(sector_bytes > 0, "a medium writes something");
        SimDisk(Arc::new(Mutex::new(DiskState {
            sector_bytes,
            inodes: Vec::new(),
            names: BTreeMap::new(),
            durable_names: BTreeMap::new(),
            pending_names: Vec::new(),
            op_next: 0,
            op_count: 0,
            faults: BTreeMap::new(),
            powered_off: false,
            free_bytes: None,
        })))
    }

    /// A separate disk with a copy of the state.
    pub fn fork(&self) -> SimDisk {
        SimDisk(Arc::new(Mutex::new(self.state().clone())))
    }

    /// The number of operations so far, reads included. This is also the number of the next
    /// operation.
    pub fn op_count(&self) -> u64 {
        self.state().op_count
    }

    /// Makes operation number `op` (see `op_count`) fail.
    pub fn fail_at(&self, op: u64, fault: Fault) {
        self.state().faults.insert(op, fault);
    }

    /// Removes all faults that have not happened yet.
    pub fn clear_faults(&self) {
        self.state().faults.clear();
    }

    /// Limits how many bytes the files may still grow; `None` for no limit.
    pub fn set_free_bytes(&self, free_bytes: Option<u64>) {
        self.state().free_bytes = free_bytes;
    }

    /// All changes that a power cut may keep or lose now, in program order.
    pub fn pending(&self) -> Vec<PendingUnit> {
        let state = self.state();
        let mut units = Vec::new();
        for (inode, file) in state.inodes.iter().enumerate() {
            for (op, change) in &file.pending {
                units.extend(change.units(*op, &state.name_of(inode), state.sector_bytes));
            }
        }
        for (op, change) in &state.pending_names {
            units.push(PendingUnit::Name { op: *op, change: format!("{change:?}") });
        }
        units.sort_by_key(PendingUnit::op);
        units
    }

    /// Cuts the power and restarts the disk. Of the changes that were not synced, those survive
    /// that `keep` accepts.
    ///
    /// Sectors, lengths and names are independent. So `keep` can also produce every order of
    /// writes: if a later write of a sector reaches the disk before an earlier one, the result is
    /// the same as with the later one alone. All faults are removed. Open files continue with the
    /// contents after the crash.
    pub fn crash(&self, keep: &mut dyn FnMut(&PendingUnit) -> bool) {
        let mut state = self.state();
        for inode in 0..state.inodes.len() {
            let (name, sector_bytes) = (state.name_of(inode), state.sector_bytes);
            let pending = std::mem::take(&mut state.inodes[inode].pending);
            let file = &mut state.inodes[inode];
            for (op, change) in pending {
                let units = change.units(op, &name, sector_bytes);
                let kept: Vec<bool> = units.iter().map(&mut *keep).collect();
                change.apply_kept(&mut file.durable, &kept, sector_bytes);
            }
            file.cache = file.durable.clone();
        }
        for (op, change) in std::mem::take(&mut state.pending_names) {
            if keep(&PendingUnit::Name { op, change: format!("{change:?}") }) {
                change.apply(&mut state.durable_names);
            }
        }
        state.names = state.durable_names.clone();
        state.faults.clear();
        state.powered_off = false;
        state.forget_nameless();
    }

    /// Ends the process, but not the machine. The page cache survives, with everything that was
    /// written.
    pub fn kill_process(&self) {
        let mut state = self.state();
        state.faults.clear();
        state.powered_off = false;
    }

    /// The contents of a file as a process reads them now, or `None` if there is no such file.
    pub fn contents(&self, name: &str) -> Option<Vec<u8>> {
        let state = self.state();
        state.names.get(name).map(|inode| state.inodes[*inode].cache.clone())
    }

    /// Changes the durable bytes of a file directly. This simulates bit rot, a misdirected write or
    /// a restored copy.
    pub fn rot(&self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut state = self.state();
        let inode = *state.names.get(name).expect("the file to damage exists");
        let file = &mut state.inodes[inode];
        assert!(file.pending.is_empty(), "only what is durable can rot");
        change(&mut file.durable);
        file.cache = file.durable.clone();
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock().expect("no holder of the simulated disk panics")
    }
}

impl DiskState {
    fn name_of(&self, inode: usize) -> Arc<str> {
        self.names.iter().find(|(_, other)| **other == inode).map_or_else(
            || Arc::from(format!("nameless {inode}")),
            |(name, _)| Arc::from(name.as_str()),
        )
    }

    /// Frees the contents of files that have no name any more. Open handles then read an empty
    /// file.
    fn forget_nameless(&mut self) {
        let live: std::collections::BTreeSet<usize> = self.names.values().copied().collect();
        for (inode, file) in self.inodes.iter_mut().enumerate() {
            if !live.contains(&inode) {
                *file = Inode::default();
            }
        }
    }

    /// Counts an operation. Returns the fault if it must fail.
    fn begin(&mut self) -> Result<(), Fault> {
        let op = self.op_count;
        self.op_count += 1;
        if self.powered_off {
            return Err(Fault::PowerCut);
        }
        match self.faults.get(&op) {
            None => Ok(()),
            Some(fault) => {
                self.powered_off = *fault == Fault::PowerCut;
                Err(*fault)
            }
        }
    }

    fn op_number(&mut self) -> usize {
        self.op_next += 1;
        self.op_next - 1
    }

    fn change_names(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        let op = self.op_number();
        self.pending_names.push((op, change));
    }

    fn change_file(&mut self, inode: usize, change: FileChange) {
        let op = self.op_number();
        let file = &mut self.inodes[inode];
        change.apply_whole(&mut file.cache);
        file.pending.push((op, change));
    }

    /// Reduces the free space by the growth of a file.
    fn grow(&mut self, inode: usize, len_bytes: usize) -> io::Result<()> {
        let grown_bytes = len_bytes.saturating_sub(self.inodes[inode].cache.len()) as u64;
        if let Some(free_bytes) = &mut self.free_bytes {
            if grown_bytes > *free_bytes {
                return Err(error_of(Fault::Full));
            }
            *free_bytes -= grown_bytes;
        }
        Ok(())
    }

    fn write(&mut self, inode: usize, buf: &[u8], offset: usize) -> io::Result<()> {
        let end = offset + buf.len();
        self.grow(inode, end)?;
        if end > self.inodes[inode].cache.len() {
            self.change_file(inode, FileChange::Length(end));
        }
        self.change_file(inode, FileChange::Write { offset, bytes: buf.to_vec() });
        Ok(())
    }
}

impl FileChange {
    fn units(&self, op: usize, file: &Arc<str>, sector_bytes: usize) -> Vec<PendingUnit> {
        match self {
            FileChange::Length(len) => {
                vec![PendingUnit::Length { op, file: file.clone(), len_bytes: *len as u64 }]
            }
            FileChange::Write { offset, bytes } => sectors(*offset, bytes.len(), sector_bytes)
                .map(|(start, _)| PendingUnit::Sector {
                    op,
                    file: file.clone(),
                    sector: (start / sector_bytes) as u64,
                })
                .collect(),
        }
    }

    fn apply_whole(&self, image: &mut Vec<u8>) {
        match self {
            FileChange::Length(len) => image.resize(*len, 0),
            FileChange::Write { offset, bytes } => {
                image[*offset..offset + bytes.len()].copy_from_slice(bytes)
            }
        }
    }

    /// Applies the change to the durable contents. After a failed sync has lost a change of length,
    /// a write may reach beyond the end; that part is dropped.
    fn apply_clipped(&self, image: &mut Vec<u8>) {
        match self {
            FileChange::Write { offset, bytes } => {
                let end = (offset + bytes.len()).min(image.len());
                if *offset < end {
                    image[*offset..end].copy_from_slice(&bytes[..end - offset]);
                }
            }
            FileChange::Length(_) => self.apply_whole(image),
        }
    }

    /// Applies the parts that `kept` selects. Data beyond the end is lost, because the change of
    /// length was lost.
    fn apply_kept(&self, image: &mut Vec<u8>, kept: &[bool], sector_bytes: usize) {
        match self {
            FileChange::Length(len) => {
                if kept[0] {
                    image.resize(*len, 0);
                }
            }
            FileChange::Write { offset, bytes } => {
                for ((start, end), _) in
                    sectors(*offset, bytes.len(), sector_bytes).zip(kept).filter(|(_, kept)| **kept)
                {
                    let end = end.min(image.len());
                    if start < end {
                        image[start..end].copy_from_slice(&bytes[start - offset..end - offset]);
                    }
                }
            }
        }
    }
}

/// Splits `[offset, offset + len)` at the sector boundaries into (start, end).
fn sectors(offset: usize, len: usize, sector_bytes: usize) -> impl Iterator<Item = (usize, usize)> {
    let mut start = offset;
    std::iter::from_fn(move || {
        if start >= offset + len {
            return None;
        }
        let end = ((start / sector_bytes + 1) * sector_bytes).min(offset + len);
        let part = (start, end);
        start = end;
        Some(part)
    })
}

#[derive(Debug, thiserror::Error)]
#[error("simulated power cut")]
pub(crate) struct PowerCut;

fn error_of(fault: Fault) -> io::Error {
    match fault {
        Fault::Full => io::Error::from(io::ErrorKind::StorageFull),
        Fault::Io => io::Error::other("simulated EIO"),
        Fault::Short => io::Error::new(io::ErrorKind::WriteZero, "simulated short write"),
        Fault::PowerCut => io::Error::other(PowerCut),
    }
}

fn not_found(name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("no file {name}"))
}

impl Disk for SimDisk {
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let mut state = self.state();
        state.begin().map_err(error_of)?;
        let inode = *state.names.get(name).ok_or_else(|| not_found(name))?;
        Ok(Box::new(SimFile { disk: self.clone(), inode }))
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let mut state = self.state();
        state.begin().map_err(error_of)?;
        if state.names.contains_key(name) {
            return Err(io::Error::from(io::ErrorKind::AlreadyExists));
        }
        let inode = state.inodes.len();
        state.inodes.push(Inode::default());
        state.change_names(NameChange::Create(name.to_string(), inode));
        Ok(Box::new(SimFile { disk: self.clone(), inode }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state();
        state.begin().map_err(error_of)?;
        let inode = *state.names.get(from).ok_or_else(|| not_found(from))?;
        state.change_names(NameChange::Rename(from.to_string(), to.to_string(), inode));
        Ok(())
    }

    fn unlink(&self, name: &str) -> io::Result<()> {
        let mut state = self.state();
        state.begin().map_err(error_of)?;
        let inode = *state.names.get(name).ok_or_else(|| not_found(name))?;
        let freed_bytes = state.inodes[inode].cache.len() as u64;
        if let Some(free_bytes) = &mut state.free_bytes {
            *free_bytes += freed_bytes;
        }
        state.change_names(NameChange::Unlink(name.to_string()));
        Ok(())
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut state = self.state();
        state.begin().map_err(error_of)?;
        Ok(state.names.keys().cloned().collect())
    }

    fn sync_dir(&self) -> io::Result<()> {
        let mut state = self.state();
        // Names are in the journal of the file system. Unlike file contents, they are not lost when
        // a sync fails.
        state.begin().map_err(error_of)?;
        let pending = std::mem::take(&mut state.pending_names);
        for (_, change) in pending {
            change.apply(&mut state.durable_names);
        }
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let mut state = self.state();
        state.begin().map_err(error_of)?;
        Ok(state.free_bytes.unwrap_or(u64::MAX))
    }
}

struct SimFile {
    disk: SimDisk,
    inode: usize,
}

impl DiskFile for SimFile {
    fn pread(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut state = self.disk.state();
        state.begin().map_err(error_of)?;
        let image = &state.inodes[self.inode].cache;
        let start = usize::try_from(offset).map_or(image.len(), |offset| offset.min(image.len()));
        let count = buf.len().min(image.len() - start);
        buf[..count].copy_from_slice(&image[start..start + count]);
        Ok(count)
    }

    fn pwrite(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.state();
        let offset = usize::try_from(offset).expect("a simulated file fits memory");
        match state.begin() {
            Ok(()) => state.write(self.inode, buf, offset),
            Err(Fault::Short) => {
                state.write(self.inode, &buf[..buf.len() / 2], offset)?;
                Err(error_of(Fault::Short))
            }
            Err(fault) => Err(error_of(fault)),
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.disk.state();
        let begun = state.begin();
        if begun == Err(Fault::PowerCut) {
            return Err(error_of(Fault::PowerCut));
        }
        let file = &mut state.inodes[self.inode];
        let pending = std::mem::take(&mut file.pending);
        begun.map_err(error_of)?;
        for (_, change) in pending {
            change.apply_clipped(&mut file.durable);
        }
        Ok(())
    }

    fn len_bytes(&self) -> io::Result<u64> {
        let mut state = self.disk.state();
        state.begin().map_err(error_of)?;
        Ok(state.inodes[self.inode].cache.len() as u64)
    }

    fn set_len(&self, len_bytes: u64) -> io::Result<()> {
        let mut state = self.disk.state();
        state.begin().map_err(error_of)?;
        let len = usize::try_from(len_bytes).expect("a simulated file fits memory");
        if len == state.inodes[self.inode].cache.len() {
            return Ok(());
        }
        state.grow(self.inode, len)?;
        state.change_file(self.inode, FileChange::Length(len));
        Ok(())
    }
}
