//! A write-back cache for the end of the journal of savepoints, which is a temporary file.
//!
//! Within a transaction, a statement that changes several rows first copies each page there, with
//! two calls. The next statement overwrites those copies, and only a rollback reads them.

use std::ffi::c_int;

const WINDOW_BYTES: usize = 1024 * 1024;
/// SQLite's VFS takes less than 128 KiB at once.
const WRITE_BYTES: usize = 120 * 1024;

/// Writes bytes at an offset of a file. The error is SQLite's code.
pub(crate) type Write<'a> = &'a dyn Fn(u64, &[u8]) -> Result<(), c_int>;

/// Adjacent bytes that are newer than the file's.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Window {
    offset: u64,
    bytes: Vec<u8>,
}

impl Window {
    pub const EMPTY: Window = Window { offset: 0, bytes: Vec::new() };

    fn end(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }

    pub fn write(&mut self, offset: u64, bytes: &[u8], write: Write) -> Result<(), c_int> {
        let fits = (self.offset..=self.end()).contains(&offset)
            && (offset - self.offset) as usize + bytes.len() <= WINDOW_BYTES;
        if !fits {
            self.flush(write)?;
            self.offset = offset;
        }
        let at = (offset - self.offset) as usize;
        let (over, behind) = bytes.split_at(bytes.len().min(self.bytes.len() - at));
        self.bytes[at..at + over.len()].copy_from_slice(over);
        self.bytes.extend_from_slice(behind);
        Ok(())
    }

    /// `None`: the file has these bytes.
    pub fn read(
        &mut self,
        offset: u64,
        bytes: usize,
        write: Write,
    ) -> Result<Option<&[u8]>, c_int> {
        let end = offset + bytes as u64;
        if offset >= self.offset && end <= self.end() {
            return Ok(Some(&self.bytes[(offset - self.offset) as usize..][..bytes]));
        }
        if end > self.offset {
            self.flush(write)?;
        }
        Ok(None)
    }

    /// After a failure the bytes stay, so that a rollback can still read them.
    pub fn flush(&mut self, write: Write) -> Result<(), c_int> {
        let mut parts = self.bytes.chunks(WRITE_BYTES).zip((self.offset..).step_by(WRITE_BYTES));
        parts.try_for_each(|(part, offset)| write(offset, part))?;
        self.bytes.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;
    use std::cell::{Cell, RefCell};

    #[test]
    fn reads_give_what_was_written_last_and_few_writes_reach_the_file() {
        let (file, calls) = (RefCell::new(vec![0; 8 << 20]), Cell::new(0));
        let write: Write = &|offset, bytes| {
            calls.set(calls.get() + 1);
            file.borrow_mut()[offset as usize..][..bytes.len()].copy_from_slice(bytes);
            Ok(())
        };
        let (mut window, mut model, mut rng) = (Window::EMPTY, vec![0; 8 << 20], Rng::new(1));
        let mut at = 0;
        for step in 0..20_000 {
            if at > 7 << 20 || rng.below(60) == 0 {
                at -= rng.index(at.min(400_000) + 1);
            }
            let bytes = vec![step as u8; 1 + rng.index(8000)];
            window.write(at as u64, &bytes, write).unwrap();
            model[at..][..bytes.len()].copy_from_slice(&bytes);
            at += bytes.len();
            if step % 50 == 0 {
                let from = at - rng.index(at.min(2 << 20));
                let cached = window.read(from as u64, 5000, write).unwrap().map(<[u8]>::to_vec);
                let found = cached.unwrap_or_else(|| file.borrow()[from..][..5000].to_vec());
                assert!(found == model[from..][..5000], "step {step}");
            }
        }
        window.flush(write).unwrap();
        assert!(*file.borrow() == model);
        assert!(calls.get() < 2000, "{} calls", calls.get());
    }
}
