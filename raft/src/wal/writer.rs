//! Writes records to the active segment.
//!
//! It writes whole pages only. So the kernel never has to read a page before it can change a part
//! of it. The rest of the last page is zeros. When more records come, that page is written again;
//! its old bytes stay the same. Nothing may be written after an error: the owner ensures that.

use super::WalError;
use super::format::{
    PAGE_BYTES, RECORD_HEADER_BYTES, RecordHeader, RecordKind, Seal, SegmentHeader, record_bytes,
};
use super::state::Location;
use crate::disk::DiskFile;
use crate::{LogId, Term};

/// Full pages are written when the buffer has this size. This bounds the memory, whatever the size
/// of a batch.
pub(super) const WRITE_BYTES_MAX: usize = 256 * 1024;

pub(super) struct SegmentWriter {
    file: Box<dyn DiskFile>,
    name: String,
    seq: u64,
    seal: Seal,
    len_bytes: u64,
    chain: u32,
    /// The last bytes of the segment, from the page boundary `buf_start` on.
    buf: Vec<u8>,
    buf_start: u64,
    /// Everything before this offset was given to the kernel.
    written_to: u64,
    /// Everything before this offset is durable.
    synced_to: u64,
}

/// A record without the fields that depend on its position.
pub(super) struct Record<'a> {
    pub kind: RecordKind,
    pub truncates: bool,
    pub id: LogId,
    pub prev_term: Term,
    pub payload: &'a [u8],
}

impl SegmentWriter {
    /// Continues at `end` with `chain` as the chain value there. Everything before `end` must be
    /// durable.
    pub fn new(
        file: Box<dyn DiskFile>,
        name: String,
        header: &SegmentHeader,
        len_bytes: u64,
        chain: u32,
        end: u64,
    ) -> Result<SegmentWriter, WalError> {
        let buf_start = end - end % PAGE_BYTES;
        let mut buf = vec![0u8; (end - buf_start) as usize];
        let count =
            file.pread(&mut buf, buf_start).map_err(|error| WalError::io("pread", &name, error))?;
        if count != buf.len() {
            return Err(WalError::corrupt(&name, buf_start, "the file ends within its records"));
        }
        let (seq, seal) = (header.seq, Seal::new(header));
        Ok(SegmentWriter {
            file,
            name,
            seq,
            seal,
            len_bytes,
            chain,
            buf,
            buf_start,
            written_to: end,
            synced_to: end,
        })
    }

    pub fn len_bytes(&self) -> u64 {
        self.len_bytes
    }

    pub fn seq(&self) -> u64 {
        self.seq
    }

    /// The offset of the next record.
    pub fn end(&self) -> u64 {
        self.buf_start + self.buf.len() as u64
    }

    pub fn chain(&self) -> u32 {
        self.chain
    }

    pub fn synced_to(&self) -> u64 {
        self.synced_to
    }

    /// Whether a record with this payload size fits into the file.
    pub fn fits(&self, payload_bytes: u64) -> bool {
        self.end() + record_bytes(payload_bytes) <= self.len_bytes
    }

    /// The free space for records, in bytes.
    pub fn free_bytes(&self) -> u64 {
        self.len_bytes - self.end()
    }

    /// Gives up the end of the file, which holds no record.
    pub fn shorten(&mut self, len_bytes: u64) -> Result<(), WalError> {
        assert!(self.end() <= len_bytes && len_bytes <= self.len_bytes, "no record is cut off");
        if len_bytes < self.len_bytes {
            let name = &self.name;
            self.file.set_len(len_bytes).map_err(|error| WalError::io("ftruncate", name, error))?;
            self.file.sync_data().map_err(|error| WalError::io("fdatasync", name, error))?;
            self.len_bytes = len_bytes;
        }
        Ok(())
    }

    /// Adds a record to the buffer. Returns its header and position. Nothing is guaranteed to be
    /// written before `flush`.
    pub fn push(&mut self, record: &Record<'_>) -> Result<(RecordHeader, Location), WalError> {
        assert!(self.fits(record.payload.len() as u64), "the owner rolls before a segment is full");
        let offset = self.end();
        let header = RecordHeader {
            kind: record.kind,
            truncates: record.truncates,
            payload_bytes: u32::try_from(record.payload.len())
                .expect("a payload is within its limit"),
            payload_crc: self.seal.payload_crc(record.payload),
            id: record.id,
            prev_term: record.prev_term,
            synced_to: u32::try_from(self.synced_to).expect("a segment is shorter than 4 GiB"),
            offset: u32::try_from(offset).expect("a segment is shorter than 4 GiB"),
            prev_chain: self.chain,
        };
        let (bytes, chain) = header.encode(self.seal);
        let location = Location { segment: self.seq, offset, chain_before: self.chain };
        self.chain = chain;
        self.buf.extend_from_slice(&bytes);
        for part in record.payload.chunks(WRITE_BYTES_MAX / 4) {
            self.buf.extend_from_slice(part);
            self.write_full_pages()?;
        }
        let padded = header.record_bytes() - (RECORD_HEADER_BYTES + record.payload.len()) as u64;
        self.buf.resize(self.buf.len() + padded as usize, 0);
        assert_eq!(
            self.end(),
            offset + header.record_bytes(),
            "a record takes the position that it was given"
        );
        Ok((header, location))
    }

    /// Keeps the buffer small during a large batch.
    fn write_full_pages(&mut self) -> Result<(), WalError> {
        if self.buf.len() < WRITE_BYTES_MAX {
            return Ok(());
        }
        let full_bytes = self.buf.len() - self.buf.len() % PAGE_BYTES as usize;
        self.pwrite(full_bytes)?;
        self.buf.drain(..full_bytes);
        self.buf_start += full_bytes as u64;
        self.written_to = self.buf_start;
        Ok(())
    }

    /// Writes everything to the kernel: one write of whole pages.
    pub fn flush(&mut self) -> Result<(), WalError> {
        let end = self.end();
        if self.written_to == end {
            return Ok(());
        }
        let data_bytes = self.buf.len();
        self.buf.resize(data_bytes.next_multiple_of(PAGE_BYTES as usize), 0);
        self.pwrite(self.buf.len())?;
        self.buf.truncate(data_bytes);
        let full_bytes = data_bytes - data_bytes % PAGE_BYTES as usize;
        self.buf.drain(..full_bytes);
        self.buf_start += full_bytes as u64;
        self.written_to = end;
        Ok(())
    }

    fn pwrite(&self, count: usize) -> Result<(), WalError> {
        let file_end = self.buf_start + count as u64;
        assert!(file_end <= self.len_bytes, "a write stays within its segment");
        self.file
            .pwrite(&self.buf[..count], self.buf_start)
            .map_err(|error| WalError::io("pwrite", &self.name, error))
    }

    /// Makes everything durable.
    pub fn sync(&mut self) -> Result<(), WalError> {
        self.flush()?;
        if self.synced_to < self.end() {
            let synced = if mutant!("log_sync_skipped") { Ok(()) } else { self.file.sync_data() };
            let synced = if mutant!("log_sync_error_ignored") { Ok(()) } else { synced };
            synced.map_err(|error| WalError::io("fdatasync", &self.name, error))?;
            self.synced_to = self.end();
        }
        Ok(())
    }
}
