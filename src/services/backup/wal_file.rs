//! The write-ahead log of an SQLite database, read without SQLite (its format is documented at
//! sqlite.org/fileformat2.html, section 4).
//!
//! SQLite ends its own recovery in silence at the first frame that it cannot use. Here damage must
//! be distinguished from the normal end, so that nobody loses data without a word.

use crate::backup::error::BackupError::{self, Failed};
use crate::backup::error::Context;
use byteorder::{BE, ByteOrder, NativeEndian};
use ferrolite_sqlite::wal::header::{WalHeader, frame_checksum};
use ferrolite_sqlite::{FRAME_HEADER_BYTES, WAL_HEADER_BYTES};
use std::fs::File;
use std::io::{self, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;

const BUFFER_BYTES: usize = 1024 * 1024;
const UNREAD: &str = "it cannot be read";

/// What a WAL holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalFile {
    pub page_bytes: u32,
    /// Frames up to the end of the last transaction that is whole.
    pub committed: u64,
    /// The size of the database after it.
    pages: u32,
    /// Names this generation of the file.
    salt: [u8; 8],
    pub end: End,
}

/// What comes after the last whole transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// Nothing, or frames of an older generation of the file.
    Clean,
    /// The beginning of a transaction, as a process leaves it that is killed.
    Unfinished,
    /// The frame with this number is not valid, and a transaction ends behind it.
    Broken(u64),
}

impl WalFile {
    /// Checks all frames. `None`: the file is empty.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged: a transaction ends behind a frame that is not whole.
    pub fn check(file: &File) -> Result<Option<WalFile>, BackupError> {
        match WalFile::read(file)? {
            Some(WalFile { end: End::Broken(frame), .. }) => {
                Err(Failed(format!("frame {frame} is damaged, and transactions follow it")))
            }
            found => Ok(found),
        }
    }

    /// As [`WalFile::check`], but the caller judges [`End::Broken`].
    pub fn read(file: &File) -> Result<Option<WalFile>, BackupError> {
        let mut reader = at_start(file).context(UNREAD)?;
        let mut header = [0; WAL_HEADER_BYTES as usize];
        if !fill(&mut reader, &mut header).context(UNREAD)? {
            return Ok(None);
        }
        let is_sound = |it: &WalHeader| {
            it.page_bytes.is_power_of_two() && (512..=65_536).contains(&it.page_bytes)
        };
        let Some(header) = WalHeader::parse(&header).filter(is_sound) else {
            return Err(Failed("its header is damaged".into()));
        };
        let WalHeader { page_bytes, salt, mut checksum, .. } = header;
        let mut found = WalFile { page_bytes, salt, committed: 0, pages: 0, end: End::Clean };
        let mut frame = vec![0; FRAME_HEADER_BYTES + page_bytes as usize];
        let mut number = 0;
        let mut broken = None;
        while fill(&mut reader, &mut frame).context(UNREAD)? {
            number += 1;
            let is_of_this_generation = frame[8..16] == salt;
            let pages = BE::read_u32(&frame[4..]);
            match broken {
                Some(first) if is_of_this_generation && pages > 0 => {
                    return Ok(Some(WalFile { end: End::Broken(first), ..found }));
                }
                // Within a large transaction SQLite writes pages again, and mends the checksums
                // behind them only at its end.
                Some(_) => continue,
                None if !is_of_this_generation => {
                    broken = Some(number);
                    continue;
                }
                None => found.end = End::Unfinished,
            }
            if !header.is_valid_frame(checksum, &frame) || BE::read_u32(&frame) == 0 {
                broken = Some(number);
                continue;
            }
            checksum = frame_checksum(&frame);
            if pages > 0 {
                found = WalFile { committed: number, pages, end: End::Clean, ..found };
            }
        }
        let frames_bytes = file.metadata().context(UNREAD)?.len() - WAL_HEADER_BYTES;
        if broken.is_none() && !frames_bytes.is_multiple_of(frame.len() as u64) {
            found.end = End::Unfinished;
        }
        Ok(Some(found))
    }

    /// The committed frames according to the `-shm` file. `None`: it is not the index of this WAL.
    pub fn committed_by(&self, index: &File) -> Option<u64> {
        let mut header = [0; 40];
        index.read_exact_at(&mut header, 0).ok()?;
        let frames = NativeEndian::read_u32(&header[16..]);
        (header[32..] == self.salt).then_some(frames.into())
    }

    /// Writes the pages of all whole transactions to the database that the WAL belongs to.
    pub fn apply(&self, file: &File, database: &File) -> io::Result<()> {
        let mut header = [0; 18];
        let has_pages = database.read_exact_at(&mut header, 0).is_ok();
        let page_bytes = match BE::read_u16(&header[16..]) {
            1 => 65_536,
            page_bytes => u32::from(page_bytes),
        };
        if has_pages && page_bytes != self.page_bytes {
            return Err(io::Error::other(format!(
                "it has pages of {} bytes, and its database has pages of {page_bytes}",
                self.page_bytes
            )));
        }
        if self.committed == 0 {
            return Ok(());
        }
        let mut reader = at_start(file)?;
        reader.read_exact(&mut [0; WAL_HEADER_BYTES as usize])?;
        let mut frame = vec![0; FRAME_HEADER_BYTES + self.page_bytes as usize];
        for _ in 0..self.committed {
            reader.read_exact(&mut frame)?;
            let offset = u64::from(BE::read_u32(&frame) - 1) * u64::from(self.page_bytes);
            database.write_all_at(&frame[FRAME_HEADER_BYTES..], offset)?;
        }
        database.set_len(u64::from(self.pages) * u64::from(self.page_bytes))
    }
}

fn at_start(mut file: &File) -> io::Result<BufReader<&File>> {
    file.seek(SeekFrom::Start(0))?;
    Ok(BufReader::with_capacity(BUFFER_BYTES, file))
}

/// False at the end of the file, and where less than `out` is left.
fn fill(reader: &mut impl Read, out: &mut [u8]) -> io::Result<bool> {
    match reader.read_exact(out) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::sys::testing::Scratch;
    use ferrolite_sqlite::{Access, Connection};
    use std::fs::OpenOptions;
    use std::path::PathBuf;

    /// A database of which all rows are in the WAL, copied while it is open.
    fn made(uncommitted: bool) -> Scratch {
        let scratch = Scratch::new();
        let dir = scratch.dir();
        let live = Connection::open(&dir.join("live"), Access::ReadWrite, None).unwrap();
        let sql = "PRAGMA journal_mode=WAL; PRAGMA wal_autocheckpoint=0; PRAGMA cache_size=2; CREATE TABLE t(x);
                   INSERT INTO t VALUES(zeroblob(9000)); INSERT INTO t VALUES(randomblob(90000)); DELETE FROM t WHERE rowid = 1";
        live.execute(sql).unwrap();
        if uncommitted {
            live.execute("BEGIN; INSERT INTO t VALUES(randomblob(90000)); UPDATE t SET x = 1")
                .unwrap();
        }
        std::fs::copy(dir.join("live"), dir.join("db")).unwrap();
        std::fs::copy(dir.join("live-wal"), dir.join("wal")).unwrap();
        scratch
    }

    fn open(path: PathBuf) -> File {
        OpenOptions::new().read(true).write(true).open(path).unwrap()
    }

    #[test]
    fn the_pages_of_whole_transactions_are_taken() {
        for uncommitted in [false, true] {
            let scratch = made(uncommitted);
            let file = open(scratch.dir().join("wal"));
            let wal = WalFile::check(&file).unwrap().unwrap();
            assert_eq!(wal.end, if uncommitted { End::Unfinished } else { End::Clean });
            wal.apply(&file, &open(scratch.dir().join("db"))).unwrap();
            let connection =
                Connection::open(&scratch.dir().join("db"), Access::ReadWrite, None).unwrap();
            assert_eq!(connection.query_texts("PRAGMA integrity_check").unwrap(), ["ok"]);
            let length = connection.query_integer("SELECT sum(length(x)) FROM t").unwrap();
            assert_eq!(length, Some(90_000));
        }
    }

    #[test]
    fn checksums_of_both_byte_orders_are_accepted() {
        let scratch = made(false);
        let path = scratch.dir().join("wal");
        let native = WalFile::check(&open(path.clone())).unwrap();
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[3] ^= 1;
        let word = if bytes[3] & 1 == 1 { BE::read_u32 } else { byteorder::LE::read_u32 };
        let mut sum = [0u32; 2];
        let mut add = |part: &[u8]| {
            for pair in part.chunks(8) {
                sum[0] = sum[0].wrapping_add(word(pair)).wrapping_add(sum[1]);
                sum[1] = sum[1].wrapping_add(word(&pair[4..])).wrapping_add(sum[0]);
            }
            sum
        };
        BE::write_u32_into(&add(&bytes[..24]), &mut bytes[24..32]);
        for frame in bytes[32..].chunks_mut(FRAME_HEADER_BYTES + 4096) {
            add(&frame[..8]);
            BE::write_u32_into(&add(&frame[24..]), &mut frame[16..24]);
        }
        std::fs::write(&path, bytes).unwrap();
        assert_eq!(WalFile::check(&open(path)).unwrap(), native);
    }

    #[test]
    fn damage_is_distinguished_from_the_end() {
        let scratch = made(false);
        let whole = std::fs::read(scratch.dir().join("wal")).unwrap();
        let check = |bytes: &[u8]| {
            std::fs::write(scratch.dir().join("wal"), bytes).unwrap();
            WalFile::check(&open(scratch.dir().join("wal"))).map_err(String::from)
        };
        assert_eq!(check(&[]), Ok(None));
        assert_eq!(check(&whole[..31]), Ok(None));
        let mut damaged = whole.clone();
        damaged[200] ^= 1;
        assert_eq!(
            check(&damaged),
            Err("frame 1 is damaged, and transactions follow it".to_owned())
        );
        let mut header = whole.clone();
        header[17] ^= 1;
        assert_eq!(check(&header), Err("its header is damaged".to_owned()));
        let cut = check(&whole[..whole.len() - 1]).unwrap().unwrap();
        assert_eq!(cut.end, End::Unfinished);
        let mut older = whole.clone();
        older.extend(vec![7; 4096 + FRAME_HEADER_BYTES]);
        assert_eq!(check(&older), check(&whole), "what an older generation left");
    }
}
