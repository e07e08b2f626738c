//! The index of SQLite's WAL: the `-shm` file, which all connections map. It tells where the last
//! commit ends, and in which frames a page is. See sqlite.org/walformat.html, section 2.

use super::header::checksum;
use rusqlite::ffi;
use std::ffi::c_int;
use std::sync::atomic::{AtomicU16, AtomicU32, Ordering::Relaxed, Ordering::SeqCst, fence};

const VERSION: u32 = 3_007_000;
const BLOCK_WORDS: u32 = 4096;
const HASH_SLOTS: usize = 8192;
const HASH_FACTOR: usize = 383;

/// The first block begins with two copies of the header, and then these words.
const HEADER_WORDS: usize = 12;
const BACKFILLED: usize = 24;
/// The read marks of the readers 1 to 4: the last frame that each needs.
const READ_MARKS: std::ops::Range<usize> = 26..30;
const BACKFILL_ATTEMPTED: usize = 32;
const FIXED_WORDS: u32 = 34;
const MARK_UNUSED: u32 = u32::MAX;

#[repr(C)]
pub(crate) struct Block {
    /// The page of each frame.
    words: [AtomicU32; BLOCK_WORDS as usize],
    /// A hash table with linear probing: from a page to its frames in this block, counted from 1.
    slots: [AtomicU16; HASH_SLOTS],
}

/// Version, unused, number of changes, flags and page size, frames, pages of the database; then two
/// words each for the checksum of the last frame, the salt, and the checksum of the header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(transparent)]
pub(crate) struct Header([u32; HEADER_WORDS]);

impl Header {
    pub fn page_bytes(&self) -> usize {
        let [_, _, size @ ..] = self.0[3].to_ne_bytes();
        match u16::from_ne_bytes(size) {
            1 => 65536,
            bytes => bytes.into(),
        }
    }

    pub fn frames(&self) -> u32 {
        self.0[4]
    }

    pub fn database_pages(&self) -> u32 {
        self.0[5]
    }

    /// As the WAL stores it.
    pub fn salt(&self) -> [u8; 8] {
        [self.0[8], self.0[9]].map(u32::to_ne_bytes).as_flattened().as_chunks().0[0]
    }

    /// Whether nothing was committed between the two. The WAL may have started again.
    pub fn is_same_commit(&self, other: &Header) -> bool {
        self.0[2] == other.0[2] && self.last_checksum() == other.last_checksum()
    }

    pub fn last_checksum(&self) -> [u32; 2] {
        [self.0[6], self.0[7]]
    }

    /// The header of the same database in a WAL of this many frames.
    pub fn with_end(mut self, frames: u32, last_checksum: [u32; 2]) -> Header {
        self.0[4] = frames;
        [self.0[6], self.0[7]] = last_checksum;
        self.after(&self)
    }

    /// This header, counted as the next change after `other`.
    pub fn after(mut self, other: &Header) -> Header {
        self.0[2] = other.0[2].wrapping_add(1);
        [self.0[10], self.0[11]] = self.own_checksum();
        self
    }

    fn own_checksum(&self) -> [u32; 2] {
        checksum([0, 0], self.0.map(u32::to_ne_bytes)[..10].as_flattened())
    }

    fn is_known(&self) -> bool {
        let [is_ready, is_big_endian, ..] = self.0[3].to_ne_bytes();
        let is_native =
            is_big_endian == u8::from(cfg!(target_endian = "big")) || self.frames() == 0;
        self.0[0] == VERSION && is_ready == 1 && is_native && self.0[10..] == self.own_checksum()
    }
}

pub(crate) struct Index<'a> {
    database: *mut ffi::sqlite3_file,
    first: &'a Block,
}

/// The block of a frame, and its word there.
fn position(frame: u32) -> (u32, usize) {
    let word = frame - 1 + FIXED_WORDS;
    (word / BLOCK_WORDS, (word % BLOCK_WORDS) as usize)
}

impl<'a> Index<'a> {
    /// # Safety
    /// `database` is the file of a connection that has mapped `first`, and keeps it for `'a`.
    pub unsafe fn of(database: *mut ffi::sqlite3_file, first: *const Block) -> Index<'a> {
        // SAFETY: see above, and `block`.
        Index { database, first: unsafe { &*first } }
    }

    fn block(&self, number: u32) -> Option<&'a Block> {
        if number == 0 {
            return Some(self.first);
        }
        let mut memory = std::ptr::null_mut();
        // SAFETY: see `of`. SQLite maps whole blocks at page boundaries, and keeps them until the
        // connection closes. Other threads and processes use them too, so all fields are atomic.
        unsafe {
            let map = (*(*self.database).pMethods).xShmMap?;
            let code =
                map(self.database, number as c_int, size_of::<Block>() as c_int, 0, &mut memory);
            memory.cast::<Block>().as_ref().filter(|_| code == ffi::SQLITE_OK)
        }
    }

    fn mapped(&self, number: u32) -> &'a Block {
        self.block(number).expect("a block that was read stays mapped")
    }

    /// `None`: it is damaged, or of another version.
    pub fn header(&self) -> Option<Header> {
        let words = &self.first.words;
        let header = Header(std::array::from_fn(|at| words[at].load(Relaxed)));
        header.is_known().then_some(header)
    }

    pub fn has(&self, header: &Header) -> bool {
        header.0.iter().zip(&self.first.words).all(|(own, word)| *own == word.load(Relaxed))
    }

    /// The last frame that a checkpoint has copied into the database file, or was about to.
    pub fn checkpointed(&self) -> u32 {
        let words = &self.first.words;
        words[BACKFILLED].load(Relaxed).max(words[BACKFILL_ATTEMPTED].load(Relaxed))
    }

    /// The last frame that is in the database file.
    pub fn backfilled(&self) -> u32 {
        self.first.words[BACKFILLED].load(SeqCst)
    }

    pub fn page_of(&self, frame: u32) -> Option<u32> {
        let (block, word) = position(frame);
        Some(self.block(block)?.words[word].load(Relaxed))
    }

    /// Makes the two copies of the header differ, so that SQLite rebuilds the index. Needs the
    /// write lock.
    pub fn invalidate(&self) {
        self.first.words[0].store(0, Relaxed);
        fence(SeqCst);
    }

    /// From now on, frames with these pages follow the frame `after`. There were at least as many.
    /// Needs the locks of writers and readers.
    pub fn replace(&self, after: u32, pages: impl Iterator<Item = u32>, header: Header) {
        for (frame, page) in (after + 1..).zip(pages) {
            let (number, word) = position(frame);
            let block = self.mapped(number);
            let kept = (word - if number == 0 { FIXED_WORDS as usize } else { 0 }) as u16;
            if frame == after + 1 || word == 0 {
                block.words[word..].iter().for_each(|word| word.store(0, Relaxed));
                // They were added last, so no earlier frame is found by way of them.
                let stale = block.slots.iter().filter(|slot| slot.load(Relaxed) > kept);
                stale.for_each(|slot| slot.store(0, Relaxed));
            }
            block.words[word].store(page, Relaxed);
            let start = (page as usize).wrapping_mul(HASH_FACTOR) % HASH_SLOTS;
            let mut probed = block.slots[start..].iter().chain(&block.slots[..start]);
            let free = probed.find(|slot| slot.load(Relaxed) == 0);
            free.expect("there are twice as many slots as frames").store(kept + 1, Relaxed);
        }
        let words = &self.first.words;
        words[READ_MARKS].iter().for_each(|mark| mark.store(MARK_UNUSED, Relaxed));
        // A reader that may not write to the index needs one mark that it can use.
        words[READ_MARKS.start].store(header.frames(), Relaxed);
        self.publish(header);
    }

    /// Needs the write lock.
    pub fn publish(&self, header: Header) {
        let words = &self.first.words;
        // Readers take the copies in the opposite order.
        for copy in [HEADER_WORDS, 0] {
            fence(SeqCst);
            words[copy..].iter().zip(header.0).for_each(|(word, value)| word.store(value, Relaxed));
        }
    }
}
