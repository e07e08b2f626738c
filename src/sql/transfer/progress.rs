//! Records how much of an incoming snapshot is safely on disk, for the next attempt after a crash
//! or a broken connection.
//!
//! A small file with two slots that are written alternately. Its size never changes. Replacing the
//! file each time would free its blocks. If freed blocks are trimmed (mount option
//! `discard`), every next sync on that disk waits for it.

use crate::transfer::reader::{SnapshotChecksum, SnapshotHeader};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The name of the file, in the directory of the database.
pub const PROGRESS_FILE: &str = "db.sqlite.incoming-state";
const MAGIC: [u8; 8] = *b"ferrcpy2";
/// Each slot has a block of its own, so that an interrupted write cannot damage both.
const SLOT_BYTES: usize = 4096;
const SLOTS: usize = 2;
/// Bytes received, running checksum, checksum of both.
const NOTE_BYTES: usize = 8 + 32 + 32;

pub struct TransferProgress {
    file: File,
    /// Where the next note goes.
    slot: usize,
}

impl TransferProgress {
    pub fn create(dir: &Path) -> io::Result<TransferProgress> {
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .open(dir.join(PROGRESS_FILE))?;
        file.set_len((SLOTS * SLOT_BYTES) as u64)?;
        Ok(TransferProgress { file, slot: 0 })
    }

    /// What the last note about this snapshot says: the bytes on disk, and the running checksum
    /// there. `None`: there is no such note.
    pub fn resume(
        dir: &Path,
        meta: &SnapshotHeader,
    ) -> Option<(TransferProgress, u64, SnapshotChecksum)> {
        let file = OpenOptions::new().read(true).write(true).open(dir.join(PROGRESS_FILE)).ok()?;
        let mut notes = (0..SLOTS).filter_map(|slot| {
            let mut note = [0; NOTE_BYTES];
            file.read_exact_at(&mut note, (slot * SLOT_BYTES) as u64).ok()?;
            decode(&note, meta).map(|(received, state)| (received, state, slot))
        });
        let first = notes.next()?;
        let (received, state, slot) =
            notes.next().filter(|second| second.0 > first.0).unwrap_or(first);
        Some((
            TransferProgress { file, slot: (slot + 1) % SLOTS },
            received,
            SnapshotChecksum::resume(state),
        ))
    }

    /// Notes that `received` bytes are on disk, and the running checksum there. The note itself
    /// need not survive a power cut, so it is not synced. But the bytes must be on disk before.
    pub fn note(
        &mut self,
        meta: &SnapshotHeader,
        received: u64,
        state: [u8; 32],
    ) -> io::Result<()> {
        let mut note = Vec::with_capacity(NOTE_BYTES);
        note.extend_from_slice(&received.to_le_bytes());
        note.extend_from_slice(&state);
        let checksum = checksum(&note, meta);
        note.extend_from_slice(&checksum);
        self.file.write_all_at(&note, (self.slot * SLOT_BYTES) as u64)?;
        self.slot = (self.slot + 1) % SLOTS;
        Ok(())
    }
}

/// `None`: the note is damaged or belongs to another snapshot.
fn decode(note: &[u8; NOTE_BYTES], meta: &SnapshotHeader) -> Option<(u64, [u8; 32])> {
    let (content, found) = note.split_last_chunk::<32>()?;
    let (received, state) = content.split_first_chunk()?;
    let is_this = checksum(content, meta) == *found;
    is_this.then_some((u64::from_le_bytes(*received), state.try_into().ok()?))
}

fn checksum(content: &[u8], meta: &SnapshotHeader) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&MAGIC).update(content).update(&meta.encode());
    *hasher.finalize().as_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::sys::testing::Scratch;
    use raft::{ClusterId, Index, LogId, Term};

    fn meta(copy_id: u128) -> SnapshotHeader {
        let applied = LogId { term: Term(2), index: Index(7) };
        let (membership, membership_index) = (Vec::new(), Index(0));
        SnapshotHeader {
            copy_id,
            cluster: ClusterId(1),
            applied,
            membership,
            membership_index,
            page_bytes: 4096,
            pages: 10,
        }
    }

    #[test]
    fn the_newest_complete_note_counts() {
        let scratch = Scratch::new();
        let received = |id| {
            TransferProgress::resume(scratch.dir(), &meta(id)).map(|(_, received, _)| received)
        };
        assert_eq!(received(1), None);
        let mut progress = TransferProgress::create(scratch.dir()).unwrap();
        assert_eq!(received(1), None, "there is no note yet");
        for (at, count) in [4096, 8192, 12_288].into_iter().enumerate() {
            progress.note(&meta(1), count, [at as u8; 32]).unwrap();
            assert_eq!(received(1), Some(count));
        }
        assert_eq!(received(2), None, "pages of two snapshots never mix");
        let path = scratch.dir().join(PROGRESS_FILE);
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[9] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(received(1), Some(8192), "the last one is torn");
        let (mut progress, ..) = TransferProgress::resume(scratch.dir(), &meta(1)).unwrap();
        progress.note(&meta(1), 12_288, [3; 32]).unwrap();
        bytes = std::fs::read(&path).unwrap();
        bytes[SLOT_BYTES + 9] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(received(1), Some(12_288), "it has replaced the torn one");
        std::fs::write(&path, [7; 10]).unwrap();
        assert_eq!(received(1), None);
    }
}
