//! The options of a backup, and their encoding for the request to another node. Pure; any thread.
//!
//! ```text
//! options = version u8 = 1, format u8, compress u8, for each table: length u32 LE, name
//! ```

use raft::bytes::Reader;

const VERSION: u8 = 1;
const WAL: u8 = 1;
const DELETE: u8 = 2;
const VACUUMED: u8 = 3;
const TEXT: u8 = 4;

/// The format of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Format {
    /// A database file, page by page. Its header says that it uses a WAL.
    Wal,
    /// The same, but with the older kind of journal, for programs that must not create a second
    /// file beside it.
    Delete,
    /// A database file that is rebuilt without free pages, with the older kind of journal.
    Vacuumed,
    /// SQL text with these tables. If the list is empty, it contains all tables.
    Text { tables: Vec<String> },
}

/// The format of a backup and whether it is compressed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupOptions {
    pub format: Format,
    /// Whether the backup is sent as one gzip stream.
    pub compress: bool,
}

impl BackupOptions {
    pub fn encode(&self) -> Vec<u8> {
        let (format, tables): (u8, &[String]) = match &self.format {
            Format::Wal => (WAL, &[]),
            Format::Delete => (DELETE, &[]),
            Format::Vacuumed => (VACUUMED, &[]),
            Format::Text { tables } => (TEXT, tables),
        };
        let mut out = vec![VERSION, format, u8::from(self.compress)];
        for table in tables {
            let length =
                u32::try_from(table.len()).expect("a request's head is far smaller than 4 GiB");
            out.extend_from_slice(&length.to_le_bytes());
            out.extend_from_slice(table.as_bytes());
        }
        out
    }

    /// `None`: these bytes are not valid options.
    pub fn decode(bytes: &[u8]) -> Option<BackupOptions> {
        let [VERSION, format, compress @ (0 | 1), rest @ ..] = bytes else { return None };
        let mut input = Reader::<()>::new(rest);
        let mut tables = Vec::new();
        while input.end().is_err() {
            tables.push(input.text().ok()?);
        }
        let format = match *format {
            TEXT => Format::Text { tables },
            WAL if tables.is_empty() => Format::Wal,
            DELETE if tables.is_empty() => Format::Delete,
            VACUUMED if tables.is_empty() => Format::Vacuumed,
            _ => return None,
        };
        Some(BackupOptions { format, compress: *compress == 1 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_decoded_and_damaged_bytes_do_no_harm() {
        let tables = vec!["a".to_owned(), "zwei Wörter".to_owned(), String::new()];
        for format in [Format::Wal, Format::Delete, Format::Vacuumed, Format::Text { tables }] {
            for compress in [false, true] {
                let options = BackupOptions { format: format.clone(), compress };
                let bytes = options.encode();
                for at in 0..bytes.len() {
                    assert_ne!(BackupOptions::decode(&bytes[..at]).as_ref(), Some(&options));
                    for flip in [1, 0x80, 0xff] {
                        let mut bad = bytes.clone();
                        bad[at] ^= flip;
                        if let Some(read) = BackupOptions::decode(&bad) {
                            assert_eq!(read.encode(), bad, "equal options have equal bytes");
                        }
                    }
                }
                assert_eq!(BackupOptions::decode(&bytes), Some(options));
            }
        }
    }
}
