//! Carries a base backup from the thread that reads its snapshot to the one that sends it.
//!
//! A snapshot that waits for a slow destination lets the `-wal` file grow. So the reader stages all
//! that the disk can spare, which is usually everything. Beyond that, it hands over piece by piece,
//! and stages again when there is room. A piece stays until it is sent, so a retry has its bytes.

use super::base::{Description, PART_BYTES};
use crate::backup::error::BackupError;
use crate::backup::room::Room;
use crossbeam_channel::{SendTimeoutError, Sender};
use ferrolite_base::sys::machine::unnamed::ScratchFile;
use std::io::{self, Write};
use std::time::Duration;

/// What is written between two looks at the free space.
const STEP_BYTES: u64 = 1024 * 1024;
/// The reader and the sender each hold one piece of this size in memory at most.
const MEMORY_BYTES: usize = PART_BYTES / 2;
/// The interval of the check whether the snapshot must end.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub enum Piece {
    File(ScratchFile),
    Memory(Vec<u8>),
}

/// The last piece comes with a description that lacks only the parts.
pub type Handover = Result<(Piece, Option<Box<Description>>), BackupError>;

impl Default for Piece {
    fn default() -> Piece {
        Piece::Memory(Vec::new())
    }
}

impl Piece {
    pub fn bytes(&self) -> u64 {
        match self {
            Piece::File(file) => file.bytes(),
            Piece::Memory(bytes) => bytes.len() as u64,
        }
    }

    pub fn file(&self) -> Option<&ScratchFile> {
        if let Piece::File(file) = self { Some(file) } else { None }
    }

    pub fn read_exact_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        match self {
            Piece::File(file) => file.read_exact_at(out, offset)?,
            Piece::Memory(bytes) => out.copy_from_slice(&bytes[offset as usize..][..out.len()]),
        }
        Ok(())
    }
}

pub struct Stage<'a> {
    /// `None`: nothing goes to the disk.
    room: Option<&'a Room>,
    piece: Piece,
    pieces_tx: &'a Sender<Handover>,
    may_go_on: &'a dyn Fn() -> io::Result<()>,
}

impl<'a> Stage<'a> {
    pub fn new(
        room: Option<&'a Room>,
        pieces_tx: &'a Sender<Handover>,
        may_go_on: &'a dyn Fn() -> io::Result<()>,
    ) -> Stage<'a> {
        Stage { room, piece: Piece::default(), pieces_tx, may_go_on }
    }

    /// The last piece, which waits until the snapshot has ended.
    pub fn finish(self) -> Piece {
        self.piece
    }

    /// Waits until the piece before this one is sent.
    fn hand_over(&mut self) -> io::Result<()> {
        let mut message = Ok((std::mem::take(&mut self.piece), None));
        loop {
            match self.pieces_tx.send_timeout(message, POLL_INTERVAL) {
                Ok(()) => return Ok(()),
                Err(SendTimeoutError::Timeout(back)) => message = back,
                Err(SendTimeoutError::Disconnected(_)) => {
                    return Err(io::ErrorKind::BrokenPipe.into());
                }
            }
            (self.may_go_on)()?;
        }
    }
}

impl Write for Stage<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let before = self.piece.bytes();
        if before == 0
            && let Some(room) = self.room.filter(|room| room.has(STEP_BYTES))
        {
            self.piece = ScratchFile::paced(&room.dir).map(Piece::File).unwrap_or_default();
        }
        if let Piece::File(file) = &mut self.piece {
            let is_step = before / STEP_BYTES != (before + bytes.len() as u64) / STEP_BYTES;
            if !is_step || self.room.is_some_and(|room| room.has(STEP_BYTES)) {
                match file.write(bytes) {
                    Err(error) if Room::is_lacking(&error) => file.check()?,
                    written => return written,
                }
            }
            self.hand_over()?;
        }
        if let Piece::Memory(piece) = &mut self.piece {
            piece.extend_from_slice(bytes);
            if piece.len() + bytes.len() > MEMORY_BYTES {
                self.hand_over()?;
            }
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
