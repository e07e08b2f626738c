//! An object with entries of the log.
//!
//! ```text
//! head    = one line of JSON: the name, and what does not fit into the name
//! entries = compressed with zstd: term u64, kind u8, length u32, payload; for each entry in order
//! check   = BLAKE3 of all before it, 32 bytes
//! ```
//!
//! Integers are little-endian.
//!
//! An encrypted segment (format 2) has the same frame, so it can be checked without a key. Its head
//! holds only what is needed to order backups and to tell histories apart. In place of the entries,
//! it has a whole plain segment as an age stream, because result digests tell about the data.

use super::base::{DAMAGED, NEWER_FORMAT, PART_BYTES};
use super::fingerprint::Fingerprint;
use super::name::{EntryHash, SegmentName, kind_byte};
use crate::backup::destination::{Destination, RestoreError};
use crate::backup::encryption::Keys;
use crate::backup::error::BackupError;
use crate::backup::schedule::CLOCK_SET_US;
use base64::prelude::{BASE64_STANDARD, Engine};
use ferrolite_base::command::{Action, Decision, Ending, StatementId, codec};
use ferrolite_base::sys::machine::memory;
use ferrolite_sql::Item;
use ferrolite_sql::integrity::digest::DigestAt;
use raft::{Entry, EntryKind, Index, LogId, Term};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};

/// No object is larger: it holds a single entry that is larger than a usual object.
pub const OBJECT_BYTES_MAX: u64 = raft::wal::PAYLOAD_BYTES_MAX + 2 * PART_BYTES as u64;
const FORMAT: u64 = 1;
const ENCRYPTED_FORMAT: u64 = 2;
const UNREADABLE: &str = "its header cannot be read";
const LEVEL: i32 = 3;
const CHECK_BYTES: usize = 32;
/// Enough for a few recipients.
const AGE_HEADER_BYTES: usize = 8 * 1024;
/// Smaller steps back are differences between the clocks of leaders.
const SET_BACK_US: i64 = 60 * 1_000_000;

/// What is known of the entries apart from themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    pub name: SegmentName,
    /// The hash of the entry before the first one, if it was known.
    pub before_hash: Option<EntryHash>,
    pub fingerprint: Fingerprint,
    /// Entries that were not applied but failed, as the cluster or its operator has decided.
    pub skipped: Vec<LogId>,
    /// How many statements of such an entry were committed before, if any were.
    pub(crate) kept: Vec<(Index, u64)>,
    /// The statements that were cancelled. The decisions themselves may be in later segments.
    pub(crate) cancelled: Vec<Decision>,
    /// The result digests that the cluster had after some of the entries.
    pub(crate) digests: Vec<DigestAt>,
    /// The low half of the digest after each of its last entries, usually all. A restore may end at
    /// any of them.
    pub(crate) trail: Vec<u32>,
    /// The entries from outboxes that were not committed, by index, as far as the node knew them.
    pub(crate) outbox_labels: BTreeMap<u64, String>,
    /// See `history::writer`.
    pub writer: Option<String>,
}

impl Head {
    /// The skipped entries, each with the number of its statements that were kept.
    pub(crate) fn skips(&self) -> Vec<(LogId, u64)> {
        let kept = |id: &LogId| self.kept.iter().find(|it| it.0 == id.index).map_or(0, |it| it.1);
        self.skipped.iter().map(|id| (*id, kept(id))).collect()
    }
}

/// Collects entries.
pub struct Builder {
    encoder: zstd::Encoder<'static, Vec<u8>>,
    pub bytes: u64,
    /// The highest entry time so far.
    pub time_us: i64,
    pub last: Option<(LogId, EntryHash)>,
}

impl Builder {
    /// `time_us`: the highest entry time before the first entry.
    pub fn new(time_us: i64) -> io::Result<Builder> {
        let encoder = zstd::Encoder::new(Vec::new(), LEVEL)?;
        Ok(Builder { encoder, bytes: 0, time_us, last: None })
    }

    pub fn add(&mut self, entry: &Entry) -> io::Result<()> {
        // The format stores no index: a reader counts the entries.
        debug_assert!(
            self.last.is_none_or(|(last, _)| last.index.next() == entry.id.index),
            "a segment has no gap"
        );
        let length = u32::try_from(entry.payload.len()).expect("the log has no larger entry");
        self.encoder.write_all(&entry.id.term.0.to_le_bytes())?;
        self.encoder.write_all(&[kind_byte(entry.kind)])?;
        self.encoder.write_all(&length.to_le_bytes())?;
        self.encoder.write_all(&entry.payload)?;
        self.bytes += u64::from(length) + 13;
        self.time_us = time_after(self.time_us, entry);
        self.last = Some((entry.id, EntryHash::of(entry)));
        Ok(())
    }

    /// The bytes of the object. `head` must describe the entries.
    pub fn finish(self, head: &Head) -> io::Result<Vec<u8>> {
        debug_assert_eq!(
            self.last,
            Some((head.name.last, head.name.hash)),
            "the name has the last entry"
        );
        debug_assert_eq!(self.time_us, head.name.to_us, "the name has the time of the entries");
        let ids = |ids: &[LogId]| ids.iter().map(|id| json!([id.index.0, id.term.0])).collect();
        let cancelled =
            |it: &Decision| json!([it.statement.entry.0, it.statement.number, it.ending as u8]);
        let mut line = json!({
            "format": FORMAT,
            "name": head.name.text(),
            "before_hash": head.before_hash.map(EntryHash::text),
            "rules": head.fingerprint.to_json(),
            "skipped": Value::Array(ids(&head.skipped)),
            "cancelled": Value::Array(head.cancelled.iter().map(cancelled).collect()),
            "digests": DigestAt::to_json(&head.digests),
            "writer": head.writer,
        });
        if !head.kept.is_empty() {
            line["kept"] = head.kept.iter().map(|(index, kept)| json!([index.0, kept])).collect();
        }
        if !head.outbox_labels.is_empty() {
            line["outbox"] = json!(head.outbox_labels);
        }
        if !head.trail.is_empty() {
            let bytes: Vec<u8> = head.trail.iter().flat_map(|it| it.to_le_bytes()).collect();
            line["trail"] = BASE64_STANDARD.encode(bytes).into();
        }
        let mut object = self.encoder.finish()?;
        object.splice(..0, (line.to_string() + "\n").into_bytes());
        Ok(with_check(object))
    }
}

fn with_check(mut object: Vec<u8>) -> Vec<u8> {
    let check = blake3::hash(&object);
    object.extend_from_slice(check.as_bytes());
    object
}

/// Tells the entries of two histories apart by their term and their microsecond. Unlike a hash, it
/// confirms no guess at their content.
pub type Tag = [u8; 2];

pub fn tag(entry: &Entry) -> Tag {
    let time_us = codec::unix_time_us(&entry.payload).filter(|_| entry.kind == EntryKind::Command);
    (time_us.unwrap_or(0) as u16 ^ entry.id.term.0 as u16).to_le_bytes()
}

/// What is stored of a plain segment.
pub fn encrypted(name: &SegmentName, object: Vec<u8>, keys: &Keys) -> Result<Vec<u8>, BackupError> {
    if !keys.encrypts() {
        return Ok(object);
    }
    let plain = Segment::open(name, object)?;
    let tags = plain.entries()?.map(|entry| entry.map(|entry| tag(&entry)));
    let tags = tags.collect::<Result<Vec<_>, _>>()?;
    let line = json!({
        "format": ENCRYPTED_FORMAT,
        "name": name.text(),
        "before_hash": plain.head.before_hash.map(EntryHash::text),
        "writer": plain.head.writer,
        "last_write": plain.last_write()?.0,
        "tags": BASE64_STANDARD.encode(tags.as_flattened()),
    });
    let mut object = (line.to_string() + "\n").into_bytes();
    // Growing by doubling would take twice the memory. age adds 16 bytes to each 64 KiB.
    object.reserve(plain.object.len() + plain.object.len() / 1024 + AGE_HEADER_BYTES);
    let mut output = keys.encrypt(object)?;
    output.write_all(&plain.object)?;
    Ok(with_check(output.finish()?))
}

/// The time of the log, when it was `before` and this entry follows: the highest entry time since
/// the clock was last set back.
pub fn time_after(before: i64, entry: &Entry) -> i64 {
    match entry.kind {
        EntryKind::Command => match codec::unix_time_us(&entry.payload) {
            Some(us) if us > before || (CLOCK_SET_US..before - SET_BACK_US).contains(&us) => us,
            _ => before,
        },
        EntryKind::Noop | EntryKind::Membership => before,
    }
}

/// An object that was read and has arrived as it was written. It may be encrypted.
pub struct Stored<'a> {
    name: &'a SegmentName,
    head: Value,
    object: Vec<u8>,
    content_at: usize,
}

impl<'a> Stored<'a> {
    pub fn fetch(
        destination: &Destination,
        name: &'a SegmentName,
    ) -> Result<Stored<'a>, RestoreError> {
        Stored::open(name, destination.read(&name.text(), OBJECT_BYTES_MAX)?)
    }

    pub fn open(name: &'a SegmentName, object: Vec<u8>) -> Result<Stored<'a>, RestoreError> {
        let bad = |text: &str| RestoreError::bad(&name.text(), text);
        let (content, check) =
            object.split_last_chunk::<CHECK_BYTES>().ok_or_else(|| bad("it is cut off"))?;
        if blake3::hash(content).as_bytes() != check {
            return Err(bad(DAMAGED));
        }
        let end = memchr::memchr(b'\n', content).ok_or_else(|| bad("it has no header"))?;
        let head: Value = serde_json::from_slice(&content[..end]).map_err(|_| bad(UNREADABLE))?;
        if head["format"] != FORMAT && head["format"] != ENCRYPTED_FORMAT {
            return Err(bad(NEWER_FORMAT));
        }
        match head["name"].as_str().and_then(SegmentName::parse).ok_or_else(|| bad(UNREADABLE))? {
            written if written == *name => Ok(Stored { name, head, object, content_at: end + 1 }),
            written => Err(bad(&format!("it was written as {}", written.text()))),
        }
    }

    pub fn writer(&self) -> Option<String> {
        self.head["writer"].as_str().map(str::to_owned)
    }

    pub fn before_hash(&self) -> Option<EntryHash> {
        self.head["before_hash"].as_str().and_then(EntryHash::parse)
    }

    /// One for each entry. Only an encrypted segment has them.
    pub fn tags(&self) -> Vec<Tag> {
        let bytes = self.head["tags"].as_str().and_then(|it| BASE64_STANDARD.decode(it).ok());
        bytes.unwrap_or_default().as_chunks().0.to_vec()
    }

    /// See [`Segment::last_write`]. It needs no key.
    pub fn last_write(self) -> Result<Index, RestoreError> {
        match self.head["last_write"].as_u64() {
            Some(index) => Ok(Index(index)),
            None => self.plain()?.last_write(),
        }
    }

    pub fn decrypt(self, keys: &Keys) -> Result<Segment, RestoreError> {
        if self.head["format"] == FORMAT {
            return self.plain();
        }
        let content = &self.object[self.content_at..self.object.len() - CHECK_BYTES];
        let mut plain = Vec::with_capacity(content.len());
        let read = keys.decrypt(content).and_then(|mut input| input.read_to_end(&mut plain));
        read.map_err(|error| RestoreError::unreadable(&self.name.text(), error))?;
        Segment::open(self.name, plain)
    }

    fn plain(self) -> Result<Segment, RestoreError> {
        let head = parse_head(&self.head).filter(|_| self.head["format"] == FORMAT);
        let head = head.ok_or_else(|| RestoreError::bad(&self.name.text(), UNREADABLE))?;
        Ok(Segment { head, object: self.object, entries_at: self.content_at })
    }
}

/// A segment whose entries can be read.
pub struct Segment {
    pub head: Head,
    object: Vec<u8>,
    entries_at: usize,
}

impl Segment {
    pub fn fetch(destination: &Destination, name: &SegmentName) -> Result<Segment, RestoreError> {
        Stored::fetch(destination, name)?.decrypt(&destination.keys)
    }

    /// Takes a plain object.
    pub fn open(name: &SegmentName, object: Vec<u8>) -> Result<Segment, RestoreError> {
        Stored::open(name, object)?.plain()
    }

    /// Takes a plain object that has come without its name.
    pub(crate) fn open_unnamed(object: Vec<u8>) -> Result<Segment, RestoreError> {
        let line = object.split(|byte| *byte == b'\n').next().unwrap_or_default();
        let head: Value = serde_json::from_slice(line).unwrap_or_default();
        let name = head["name"].as_str().and_then(SegmentName::parse);
        Segment::open(&name.ok_or_else(|| RestoreError::bad("a log segment", UNREADABLE))?, object)
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.object
    }

    /// The last entry that may change the data; 0 if there is none.
    fn last_write(&self) -> Result<Index, RestoreError> {
        self.entries()?.try_fold(Index(0), |last, entry| {
            entry.map(|entry| if may_write(&entry) { entry.id.index } else { last })
        })
    }

    /// The entries in order. The last item is an error if there are not exactly those that the head
    /// names.
    pub fn entries(&self) -> Result<Entries<'_>, RestoreError> {
        let end = self.object.len() - CHECK_BYTES;
        let compressed = &self.object[self.entries_at..end];
        let input = zstd::Decoder::with_buffer(compressed)
            .map_err(|error| RestoreError::bad(&self.head.name.text(), error))?;
        Ok(Entries {
            input,
            next: self.head.name.first(),
            name: &self.head.name,
            is_over: false,
            bytes_left: u64::MAX,
        })
    }

    /// All entries at once. `None`: their payloads would take `bytes_max` or more.
    pub(crate) fn entries_below(&self, bytes_max: u64) -> Result<Option<Vec<Entry>>, RestoreError> {
        let mut entries = Entries { bytes_left: bytes_max, ..self.entries()? };
        let all: Result<_, _> = entries.by_ref().collect();
        if entries.bytes_left == 0 { Ok(None) } else { all.map(Some) }
    }
}

fn may_write(entry: &Entry) -> bool {
    let Ok(item) = Item::decode(entry) else { return true };
    item.has_sql() || item.command().is_some_and(|it| matches!(it.action, Action::LoadCommit(_)))
}

fn parse_head(head: &Value) -> Option<Head> {
    let id = |id: &Value| {
        let index = id.get(0)?.as_u64()?;
        let term = id.get(1)?.as_u64()?;
        Some(LogId { index: Index(index), term: Term(term) })
    };
    let decision = |it: &Value| {
        let number = |at: usize| it.get(at)?.as_u64();
        let statement =
            StatementId { entry: Index(number(0)?), number: number(1)?.try_into().ok()? };
        Some(Decision { statement, ending: Ending::from_code(number(2)?.try_into().ok()?)? })
    };
    let kept = |it: &Value| Some((Index(it[0].as_u64()?), it[1].as_u64()?));
    let cancelled = match head.get("cancelled") {
        Some(cancelled) => cancelled.as_array()?.iter().map(decision).collect::<Option<_>>()?,
        None => Vec::new(),
    };
    let before_hash = match head.get("before_hash")? {
        Value::Null => None,
        hash => Some(EntryHash::parse(hash.as_str()?)?),
    };
    Some(Head {
        name: SegmentName::parse(head.get("name")?.as_str()?)?,
        before_hash,
        fingerprint: Fingerprint::from_json(head.get("rules")?)?,
        skipped: head.get("skipped")?.as_array()?.iter().map(id).collect::<Option<_>>()?,
        kept: head["kept"].as_array().into_iter().flatten().map(kept).collect::<Option<_>>()?,
        cancelled,
        digests: head.get("digests").map_or(Some(Vec::new()), DigestAt::from_json)?,
        trail: {
            let bytes = BASE64_STANDARD.decode(head["trail"].as_str().unwrap_or_default()).ok()?;
            bytes.as_chunks().0.iter().copied().map(u32::from_le_bytes).collect()
        },
        outbox_labels: BTreeMap::deserialize(&head["outbox"]).unwrap_or_default(),
        writer: head["writer"].as_str().map(str::to_owned),
    })
}

/// See [`Segment::entries`].
pub struct Entries<'a> {
    input: zstd::Decoder<'static, &'a [u8]>,
    next: Index,
    name: &'a SegmentName,
    is_over: bool,
    bytes_left: u64,
}

impl Entries<'_> {
    fn read(&mut self) -> io::Result<Entry> {
        let mut term = [0; 8];
        let mut kind = [0; 1];
        let mut length = [0; 4];
        self.input.read_exact(&mut term)?;
        self.input.read_exact(&mut kind)?;
        self.input.read_exact(&mut length)?;
        let kind = match kind[0] {
            0 => EntryKind::Noop,
            1 => EntryKind::Command,
            2 => EntryKind::Membership,
            _ => return Err(io::Error::other("an entry is of an unknown kind")),
        };
        let length = u64::from(u32::from_le_bytes(length));
        self.bytes_left = self.bytes_left.saturating_sub(length);
        if self.bytes_left == 0 {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        let mut payload = Vec::new();
        // Memory grows only with what is really there.
        self.input.by_ref().take(length).read_to_end(&mut payload)?;
        if payload.len() as u64 != length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let id = LogId { index: self.next, term: Term(u64::from_le_bytes(term)) };
        Ok(Entry { id, kind, payload: memory::into_shared(payload) })
    }
}

impl Iterator for Entries<'_> {
    type Item = Result<Entry, RestoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_over || self.next > self.name.last.index {
            return None;
        }
        let name = self.name;
        let bad = |text: &str| RestoreError::bad(&name.text(), text);
        let entry = self.read().map_err(|it| bad(&format!("its entries cannot be read: {it}")));
        let entry = entry.and_then(|entry| {
            let is_last = entry.id.index == self.name.last.index;
            let is_named = (entry.id, EntryHash::of(&entry)) == (self.name.last, self.name.hash);
            match is_last && !is_named {
                true => Err(bad("its last entry is not the one in its name")),
                false => Ok(entry),
            }
        });
        self.is_over = entry.is_err();
        self.next = self.next.next();
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::continuous::testing::{command, id};
    use raft::ClusterId;

    fn entries() -> Vec<Entry> {
        let noop = Entry { id: id(8, 3), kind: EntryKind::Noop, payload: Vec::new().into() };
        vec![command(7, 2, 500, "INSERT INTO t VALUES(1)"), noop, command(9, 3, 400, "x")]
    }

    fn object() -> (SegmentName, Vec<u8>) {
        let fingerprint = Fingerprint { build: "b".to_owned(), foreign_keys: true };
        let mut builder = Builder::new(450).expect("memory");
        entries().iter().for_each(|entry| builder.add(entry).expect("memory"));
        let (last, hash) = builder.last.expect("there are entries");
        assert_eq!(builder.time_us, 500, "a clock that was set back does not count");
        let name = SegmentName {
            cluster: ClusterId(1),
            chapter: Index(0),
            before: id(6, 2),
            last,
            from_us: 450,
            to_us: 500,
            rules: fingerprint.digest(),
            hash,
        };
        let skipped = vec![id(9, 3)];
        let head = Head {
            name: name.clone(),
            before_hash: Some(EntryHash(5)),
            fingerprint,
            skipped,
            kept: vec![(Index(9), 2)],
            cancelled: Vec::new(),
            digests: Vec::new(),
            trail: vec![7, u32::MAX],
            outbox_labels: [(9, "rejected".into())].into(),
            writer: None,
        };
        (name, builder.finish(&head).expect("memory"))
    }

    #[test]
    fn entries_come_back_as_they_were() {
        let (name, object) = object();
        let segment = Segment::open(&name, object).unwrap_or_else(|error| panic!("{error}"));
        let read: Result<Vec<_>, _> = segment.entries().expect("zstd").collect();
        assert_eq!(read, Ok(entries()));
        assert_eq!(segment.head.skips(), [(id(9, 3), 2)]);
        assert_eq!(segment.head.before_hash, Some(EntryHash(5)));
        assert!(segment.head.fingerprint.foreign_keys);
    }

    #[test]
    fn every_changed_or_missing_byte_is_noticed() {
        let (name, object) = object();
        for at in 0..object.len() {
            let mut damaged = object.clone();
            damaged[at] ^= 4;
            assert!(Segment::open(&name, damaged).is_err(), "byte {at}");
            assert!(Segment::open(&name, object[..at].to_vec()).is_err(), "{at} bytes");
        }
        let other = SegmentName { chapter: Index(1), ..name };
        assert!(Segment::open(&other, object).is_err(), "it lies under another name");
    }
}
