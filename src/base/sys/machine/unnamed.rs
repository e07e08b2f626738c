//! Files without a name, for what is only needed for a while. Their space is a loan. Any thread.

use super::loans::Loan;
use super::writeback::{self, PORTION_BYTES, Writeback};
use super::{disk, sparse};
use parking_lot::Mutex;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

/// A file that is appended to, and disappears when it is closed. A recall closes it, whatever its
/// owner waits for. Reads and writes fail from then on.
pub struct ScratchFile {
    file: Arc<Mutex<Option<Arc<File>>>>,
    loan: Loan,
    bytes: u64,
    /// For a file that is written in the background: how many of its bytes are on the disk.
    paced: Option<(Writeback, u64)>,
}

impl ScratchFile {
    pub fn new(dir: &Path) -> io::Result<ScratchFile> {
        Ok(ScratchFile::of(disk::unnamed_file(dir)?, Loan::new(dir)))
    }

    /// While this one grows, the log need not wait long for its syncs.
    pub fn paced(dir: &Path) -> io::Result<ScratchFile> {
        Ok(ScratchFile { paced: Some(Default::default()), ..ScratchFile::new(dir)? })
    }

    /// Takes the only descriptor of a file without a name, and the loan of all its bytes.
    pub fn of(file: File, loan: Loan) -> ScratchFile {
        let file = Arc::new(Mutex::new(Some(Arc::new(file))));
        let shared = Arc::downgrade(&file);
        loan.on_recall(move || drop(shared.upgrade().and_then(|file| file.lock().take())));
        ScratchFile { file, bytes: loan.bytes(), loan, paced: None }
    }

    fn file(&self) -> io::Result<Arc<File>> {
        let file = self.file.lock().clone();
        self.loan.check().map(|()| file.expect("only a recall takes it"))
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Fails if it is recalled.
    pub fn check(&self) -> io::Result<()> {
        self.loan.check()
    }

    pub fn read_exact_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        self.file()?.read_exact_at(out, offset)
    }

    /// Appends bytes whose zeros take no space, as in a copy of the database.
    pub fn write_sparse(&mut self, data: &[u8]) -> io::Result<()> {
        let file = self.file()?;
        write_out(&file, self.bytes, self.paced.as_mut())?;
        self.loan.grow_to(self.loan.bytes() + sparse::data_bytes(data, self.bytes))?;
        sparse::write_at(&file, data, self.bytes)?;
        self.bytes += data.len() as u64;
        Ok(())
    }

    /// Frees a part that will not be read again. The parts before it must be freed already.
    pub fn free(&self, offset: u64, bytes: u64) {
        if let Ok(file) = self.file() {
            // This takes a while, and bytes that are both free and lent would count twice as room.
            let shrink = |end| self.loan.shrink_to(self.bytes - end);
            writeback::free_and_tell(&file, offset, bytes, shrink);
        }
    }

    /// A plain descriptor of the complete file. See [`Loan::until_closed`].
    pub fn to_file(&self) -> io::Result<File> {
        let file = self.file()?.try_clone()?;
        self.loan.clone().until_closed(&file).map(|()| file)
    }

    /// The same, to be read from its start. From now on only its owner can free it.
    pub fn into_file(self) -> io::Result<File> {
        self.loan.free_by_owner()?;
        let file = self.file.lock().take().and_then(Arc::into_inner).expect("it is not recalled");
        let held = self.loan.bytes();
        self.loan.clone().until_closed(&file)?;
        // Its holes are not lent.
        self.loan.shrink_to(held);
        Ok(file)
    }
}

impl Write for ScratchFile {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        let file = self.file()?;
        write_out(&file, self.bytes, self.paced.as_mut())?;
        let end = self.bytes + data.len() as u64;
        self.loan.grow_to(end)?;
        file.write_all_at(data, self.bytes)?;
        self.bytes = end;
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Hands a file of so many bytes to the disk, if a portion is due.
fn write_out(file: &File, bytes: u64, paced: Option<&mut (Writeback, u64)>) -> io::Result<()> {
    if let Some((writeback, on_disk)) = paced.filter(|it| bytes - it.1 >= PORTION_BYTES.into()) {
        writeback.write_out(file, *on_disk, bytes - *on_disk)?;
        *on_disk = bytes;
    }
    Ok(())
}
