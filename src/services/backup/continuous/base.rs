//! A base backup: a snapshot of the whole database, to which the log is added.
//!
//! The pages of one snapshot are compressed into one stream, which `staging` hands to the sender.
//! It is sent in parts, and at last a description of them: the base exists when that is there.
//!
//! With encryption, it is one age stream around the compressed pages. So a part has the same bytes
//! at every attempt, and its hash can be checked without a key.
//!
//! Everything is done in small steps, so that the log goes on in between.

use super::fingerprint::Fingerprint;
use super::name::{BaseName, EntryHash};
use super::staging::{Handover, Piece, Stage};
use crate::backup::destination::{Destination, RestoreError, on_disk};
use crate::backup::encryption::Keys;
use crate::backup::error::BackupError::{self, Failed};
use crate::backup::files::read_chunks;
use crate::backup::restore_test::{Depth, Failure, Restored};
use crate::backup::room::Room;
use crate::backup::storage::Entry;
use crate::backup::work_dir::WorkDir;
use crossbeam_channel::{Receiver, Sender, TryRecvError, bounded};
use ferrolite_base::sys::machine::loans::{self, Loan};
use ferrolite_base::sys::machine::sparse;
use ferrolite_base::sys::machine::threads::give_way;
use ferrolite_base::sys::machine::unnamed::ScratchFile;
use ferrolite_base::sys::random;
use ferrolite_base::text::size::friendly;
use ferrolite_replica::node::snapshots::local_snapshot::LocalSnapshot;
use ferrolite_sql::integrity::hash;
use ferrolite_sql::transfer::reader::SnapshotChecksum;
use ferrolite_sql::transfer::writer::INCOMING_FILE;
use ferrolite_sql::{Incoming, LogicalHash, SnapshotHeader, SnapshotWriter};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

/// The largest part. After a lost connection, no more than this is sent again.
pub const PART_BYTES: usize = 8 * 1024 * 1024;
/// The largest description: one of 16 TB.
pub const DESCRIPTION_BYTES_MAX: u64 = 256 * 1024 * 1024;
const FORMAT: u64 = 1;
const LEVEL: i32 = 3;
/// Bytes of the database that are handed on at once.
const CHUNK_BYTES: usize = 256 * 1024;
/// Bytes that are compressed, read or hashed before the work gives way to writes again.
const STEP_BYTES: usize = 16 * 1024;
/// What is wrong with an object that has other bytes than it should have.
pub const DAMAGED: &str = "it is damaged or cut off: its checksum does not match";
pub const NEWER_FORMAT: &str = "its format is not known: a newer version has written it";

/// Describes a base; the object with the name of the base.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    pub fingerprint: Fingerprint,
    pub meta: SnapshotHeader,
    /// Its size without the free pages, which are zeros. Releases up to 0.7 copy them too.
    pub data_bytes: u64,
    /// The checksum of all pages, see [`ferrolite_sql::SnapshotReader::checksum`].
    pub checksum: [u8; 32],
    /// The hash of the database at its last entry, and not of the base backup. Nodes compare their
    /// databases by it.
    pub content: LogicalHash,
    /// Size and hash (BLAKE3) of each part.
    pub parts: Vec<(u64, [u8; 32])>,
    /// The hash of the last entry, and the `history::writer`. Releases before 0.3 record neither.
    pub entry: Option<EntryHash>,
    pub writer: Option<String>,
    /// A hash of its recipients. `None`: it is not encrypted.
    pub recipients: Option<String>,
}

impl Description {
    pub fn encode(&self) -> Vec<u8> {
        let part = |(bytes, hash): &(u64, [u8; 32])| json!([bytes, hex::encode(hash)]);
        let mut content = json!({
            "format": FORMAT,
            "rules": self.fingerprint.to_json(),
            "cluster": self.meta.cluster.to_string(),
            "index": self.meta.applied.index.0,
            "copy": hex::encode(self.meta.encode()),
            "data_bytes": self.data_bytes,
            "checksum": hex::encode(self.checksum),
            "content": hex::encode(self.content),
            "content_format": hash::FORMAT,
            "parts": self.parts.iter().map(part).collect::<Vec<_>>(),
            "entry": self.entry.map(EntryHash::text),
            "writer": self.writer,
        });
        if let Some(recipients) = &self.recipients {
            content["recipients"] = json!(recipients);
        }
        let check = blake3::hash(content.to_string().as_bytes()).to_hex();
        (json!({ "base": content, "hash": check.as_str() }).to_string() + "\n").into_bytes()
    }

    pub fn fetch(destination: &Destination, name: &BaseName) -> Result<Description, RestoreError> {
        Description::decode(name, &destination.read(&name.text(), DESCRIPTION_BYTES_MAX)?)
    }

    pub fn decode(name: &BaseName, bytes: &[u8]) -> Result<Description, RestoreError> {
        let bad = |text| RestoreError::bad(&name.text(), text);
        let object: Value = serde_json::from_slice(bytes)
            .map_err(|_| bad("it is damaged or cut off: it cannot be read"))?;
        let content =
            object.get("base").ok_or_else(|| bad("it is not the description of a base"))?;
        if object["hash"] != blake3::hash(content.to_string().as_bytes()).to_hex().as_str() {
            return Err(bad("it is damaged: its checksum does not match"));
        }
        if content["format"] != FORMAT
            || content.get("content_format").is_some_and(|it| *it != hash::FORMAT)
        {
            return Err(bad(NEWER_FORMAT));
        }
        let found = parse(content).ok_or_else(|| bad("it cannot be read"))?;
        match (found.meta.cluster, found.meta.applied) == (name.cluster, name.applied) {
            true => Ok(found),
            false => Err(bad("it describes another base than its name indicates")),
        }
    }

    /// The space that its database takes in `dir`.
    pub fn room_in(&self, dir: &Path) -> u64 {
        sparse::room_for(dir, self.meta.bytes(), self.data_bytes)
    }

    /// The size of all parts.
    pub fn bytes(&self) -> u64 {
        self.parts.iter().map(|(bytes, _)| bytes).sum()
    }
}

fn parse(content: &Value) -> Option<Description> {
    let bytes_of = |key: &str| hex::decode(content.get(key)?.as_str()?).ok();
    let part = |part: &Value| {
        let hash = hex::decode(part.get(1)?.as_str()?).ok()?;
        Some((part.get(0)?.as_u64()?, hash.try_into().ok()?))
    };
    let meta = SnapshotHeader::decode(&bytes_of("copy")?)?;
    Some(Description {
        fingerprint: Fingerprint::from_json(content.get("rules")?)?,
        data_bytes: content["data_bytes"].as_u64().unwrap_or(meta.bytes()),
        meta,
        checksum: bytes_of("checksum")?.try_into().ok()?,
        content: bytes_of("content")?.try_into().ok()?,
        parts: content.get("parts")?.as_array()?.iter().map(part).collect::<Option<_>>()?,
        entry: content["entry"].as_str().and_then(EntryHash::parse),
        writer: content["writer"].as_str().map(str::to_owned),
        recipients: content["recipients"].as_str().map(str::to_owned),
    })
}

pub fn hash_of(part: &[u8]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    for step in part.chunks(STEP_BYTES) {
        give_way();
        hasher.update(step);
    }
    *hasher.finalize().as_bytes()
}

/// The snapshot of which a base is made.
pub struct BaseSnapshot {
    snapshot: LocalSnapshot,
    pub name: BaseName,
    fingerprint: Fingerprint,
    /// This field and the next are copied into the `Description`.
    pub entry: Option<EntryHash>,
    pub writer: Option<String>,
}

impl BaseSnapshot {
    /// `None`: a long entry is half applied, try again soon.
    ///
    /// # Errors
    /// There are no random numbers.
    pub fn begin(
        snapshot: LocalSnapshot,
        fingerprint: &Fingerprint,
        newest: Option<&BaseName>,
    ) -> io::Result<Option<BaseSnapshot>> {
        let source = &snapshot.source;
        let meta = snapshot.source.meta();
        if source.is_half_applied() {
            return Ok(None);
        }
        // Of two bases of one entry, a restore takes the one whose name sorts last.
        let id = random::u64()?;
        let twin = newest.filter(|it| it.applied == meta.applied);
        let id = twin.and_then(|it| it.id.checked_add(1 + (id >> 32))).unwrap_or(id);
        let name = BaseName {
            cluster: meta.cluster,
            applied: meta.applied,
            time_us: source.time_us().max(0),
            rules: fingerprint.digest(),
            id,
        };
        let fingerprint = fingerprint.clone();
        Ok(Some(BaseSnapshot { snapshot, name, fingerprint, entry: None, writer: None }))
    }

    /// The sender, and the work for another thread. Without `room`, nothing is staged on the disk.
    pub fn split(
        self,
        room: Option<Room>,
        keys: Keys,
    ) -> (Sending, impl FnOnce() + Send + 'static) {
        let (pieces_tx, pieces_rx) = bounded(0);
        let sending = Sending {
            name: self.name.clone(),
            pieces_rx,
            piece: Piece::default(),
            offset: 0,
            parts: Vec::new(),
            description: None,
            is_retry: false,
        };
        let work = move || {
            let last = self.compress(room.as_ref(), &keys, &pieces_tx);
            // The sender may have given up.
            let _ = pieces_tx.send(last);
        };
        (sending, work)
    }

    /// Compresses and encrypts all pages. Gives the last piece.
    fn compress(self, room: Option<&Room>, keys: &Keys, pieces_tx: &Sender<Handover>) -> Handover {
        let BaseSnapshot { mut snapshot, fingerprint, entry, writer, .. } = self;
        let may_go_on = snapshot.may_go_on();
        let stage = keys.encrypt(Stage::new(room, pieces_tx, &*may_go_on))?;
        let mut encoder = zstd::Encoder::new(stage, LEVEL)?;
        let mut from_page = 0;
        let mut chunk = Vec::new();
        loop {
            snapshot.check()?;
            let pages = snapshot.source.read(from_page, &mut chunk)?;
            if pages == 0 {
                break;
            }
            from_page += pages as u64;
            for step in chunk.chunks(STEP_BYTES) {
                give_way();
                // Without the flush, zstd would collect 128 KiB and compress them at once.
                encoder.write_all(step).and_then(|()| encoder.flush())?;
            }
        }
        let piece = encoder.finish()?.finish()?.finish();
        let content = snapshot.source.content(&|| snapshot.check().is_ok());
        let Some(content) = content? else {
            snapshot.check()?;
            return Err(Failed("the snapshot was aborted".into()));
        };
        let description = Description {
            fingerprint,
            meta: snapshot.source.meta().clone(),
            data_bytes: snapshot.source.data_bytes(),
            checksum: snapshot.source.checksum().expect("all pages were read"),
            content,
            parts: Vec::new(),
            entry,
            writer,
            recipients: keys.label().map(str::to_owned),
        };
        Ok((piece, Some(Box::new(description))))
    }
}

/// A base that is being sent.
pub struct Sending {
    pub name: BaseName,
    pieces_rx: Receiver<Handover>,
    piece: Piece,
    /// So much of the piece is sent.
    offset: u64,
    parts: Vec<(u64, [u8; 32])>,
    /// It comes with the last piece.
    description: Option<Box<Description>>,
    /// The next part may have arrived already.
    pub is_retry: bool,
}

/// What the sender of a base can do now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    Wait,
    Part,
    Description,
}

impl Sending {
    /// Takes the next piece, if it is needed and ready.
    ///
    /// # Errors
    /// This base can never be completed: its snapshot has ended, or the node has taken back the
    /// space of parts that are not sent yet.
    pub fn poll(&mut self) -> Result<Next, BackupError> {
        while self.offset == self.piece.bytes() {
            (self.piece, self.offset) = (Piece::default(), 0);
            if self.description.is_some() {
                return Ok(Next::Description);
            }
            (self.piece, self.description) = match self.pieces_rx.try_recv() {
                Ok(handover) => handover?,
                Err(TryRecvError::Empty) => return Ok(Next::Wait),
                Err(TryRecvError::Disconnected) => return Err(Failed("it was interrupted".into())),
            };
        }
        self.piece.file().map_or(Ok(()), ScratchFile::check)?;
        Ok(Next::Part)
    }

    /// Whether the snapshot is held until more is sent.
    pub fn holds_up_snapshot(&self) -> bool {
        self.description.is_none() && self.offset < self.piece.bytes()
    }

    pub fn is_untouched(&self) -> bool {
        self.parts.is_empty() && !self.is_retry
    }

    pub fn part_name(&self) -> String {
        self.name.page(self.parts.len())
    }

    /// The parts that are at the destination, or may be.
    pub fn part_names(&self) -> impl Iterator<Item = String> {
        (0..self.parts.len() + usize::from(self.is_retry)).map(|number| self.name.page(number))
    }

    /// The content of the next part, of `bytes_max` at most.
    pub fn part(&self, bytes_max: u64) -> io::Result<Vec<u8>> {
        let length = (self.piece.bytes() - self.offset).min(bytes_max);
        let mut part = vec![0; usize::try_from(length).expect("a part is small")];
        for (step, offset) in part.chunks_mut(STEP_BYTES).zip((self.offset..).step_by(STEP_BYTES)) {
            give_way();
            self.piece.read_exact_at(step, offset)?;
        }
        Ok(part)
    }

    /// This part is at the destination. Frees its space here.
    pub fn sent(&mut self, part: &[u8]) {
        self.piece.file().inspect(|file| file.free(self.offset, part.len() as u64));
        self.offset += part.len() as u64;
        debug_assert!(self.offset <= self.piece.bytes(), "each part is sent once");
        self.parts.push((part.len() as u64, hash_of(part)));
        self.is_retry = false;
    }

    /// All parts are at the destination. This makes the base known.
    pub fn description(&self) -> Description {
        debug_assert_eq!(self.offset, self.piece.bytes(), "a base exists only with all its parts");
        let description = self.description.as_deref().expect("the last piece has come");
        Description { parts: self.parts.clone(), ..description.clone() }
    }
}

/// Who restores a base backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// A node that serves. Its requests have priority.
    Background,
    /// A process that does nothing else.
    Full,
}

/// Makes a database file of a base in `dir`. Each page must be the one that was copied. `progress`
/// hears how many bytes the file has.
///
/// # Errors
/// A part is missing or damaged, or the disk fails.
pub fn restore(
    destination: &Destination,
    name: &BaseName,
    description: &Description,
    dir: &Path,
    pace: Pace,
    loan: &Loan,
    mut progress: impl FnMut(u64),
) -> Result<Incoming, RestoreError> {
    let mut target = SnapshotWriter::create(dir, &description.meta).map_err(on_disk)?;
    // A sparse copy would reserve in a second file, which a recall could not free.
    if description.room_in(dir) == description.meta.bytes() {
        target.reserve(description.meta.bytes()).map_err(on_disk)?;
    }
    if pace == Pace::Full {
        target = target.without_pauses();
    }
    // The destination may hang. Nobody reads the file before it is complete.
    let incoming = dir.join(INCOMING_FILE);
    loan.on_recall(move || drop(File::options().write(true).truncate(true).open(incoming)));
    loan.check().map_err(on_disk)?;
    read_pages(destination, name, description, |pages| {
        loan.check().map_err(on_disk)?;
        target.write(pages).map_err(on_disk)?;
        progress(target.received());
        Ok(())
    })?;
    loan.free_by_owner().map_err(on_disk)?;
    let restored = target.finish(description.checksum);
    restored.map_err(|error| Failure::of_file(error).of_object(&name.text()))
}

/// Gives all pages to `take`, in chunks of any size.
fn read_pages(
    destination: &Destination,
    name: &BaseName,
    description: &Description,
    take: impl FnMut(&[u8]) -> Result<(), RestoreError>,
) -> Result<(), RestoreError> {
    let parts = Parts { destination, name, parts: &description.parts, number: 0, now: None };
    let failed = |error| RestoreError::unreadable(&name.text(), error);
    let input = destination.keys.decrypt(parts).and_then(zstd::Decoder::new).map_err(failed)?;
    read_chunks(input, CHUNK_BYTES, failed, take)
}

/// All parts as one stream. A part is checked as a whole before any of it is used.
struct Parts<'a> {
    destination: &'a Destination,
    name: &'a BaseName,
    parts: &'a [(u64, [u8; 32])],
    /// The number of the part that is being read.
    number: usize,
    now: Option<io::Cursor<Vec<u8>>>,
}

impl Parts<'_> {
    fn load(&self, (bytes, hash): (u64, [u8; 32])) -> Result<Vec<u8>, RestoreError> {
        let name = self.name.page(self.number);
        let part = self.destination.read(&name, bytes)?;
        match part.len() as u64 == bytes && hash_of(&part) == hash {
            true => Ok(part),
            false => Err(RestoreError::bad(&name, DAMAGED)),
        }
    }
}

impl Read for Parts<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if let Some(now) = &mut self.now {
                let count = now.read(buffer)?;
                if count > 0 || buffer.is_empty() {
                    return Ok(count);
                }
                self.now = None;
                self.number += 1;
            }
            let Some(part) = self.parts.get(self.number) else { return Ok(0) };
            self.now = Some(io::Cursor::new(self.load(*part).map_err(io::Error::other)?));
        }
    }
}

/// Restores the base backup into a temporary file. Each page must be the one that was copied,
/// SQLite must find no fault in the whole, and the content must be that of the leader at this
/// entry. Needs room for the data. Returns the size of the objects that were read.
///
/// # Errors
/// [`RestoreError::Bad`]: this base backup must not be used. Otherwise it could not be tested now.
pub fn test_restore(
    destination: &Destination,
    name: &BaseName,
    dir: &Path,
    pace: Pace,
) -> Result<u64, RestoreError> {
    let description = Description::fetch(destination, name)?;
    let needed = description.room_in(dir);
    let Some(loan) = Room::all_of(dir).borrow(needed) else {
        let (dir, name, needed) = (dir.display(), name.text(), friendly(needed));
        return Err(RestoreError::Failed(format!(
            "{dir} lacks the free space to restore {name}: it needs {needed}"
        )));
    };
    test_with(destination, name, &description, dir, pace, &loan).map(|()| description.bytes())
}

/// The leader's test: a restore if it has room, and else a comparison of the hashes.
///
/// # Errors
/// As for [`test_restore`].
pub fn test_on_node(
    destination: &Destination,
    name: &BaseName,
    room: &Room,
) -> Result<Depth, RestoreError> {
    let description = Description::fetch(destination, name)?;
    if let Some(loan) = room.borrow(description.room_in(&room.dir)) {
        match test_with(destination, name, &description, &room.dir, Pace::Background, &loan) {
            // Others have taken the room meanwhile.
            Err(RestoreError::Failed(text)) if loan.is_recalled() || loans::is_cause_of(&text) => {}
            tested => return tested.map(|()| Depth::Restored),
        }
    }
    compare_hashes(destination, name, &description).map(|()| Depth::Hashes)
}

/// Whether all parts are still there and can be read at once. `listed` has their entries. With
/// `verify` it compares their hashes, and else only their sizes. It needs no key.
pub fn check_parts(
    destination: &Destination,
    name: &BaseName,
    listed: &[Entry],
    verify: bool,
) -> Result<(), RestoreError> {
    let is_archived = |it: &&Entry| {
        it.may_be_archived && destination.storage.is_archived(&it.name).unwrap_or(false)
    };
    if let Some(part) = listed.iter().find(is_archived) {
        return Err(RestoreError::Archived { name: part.name.clone() });
    }
    if verify {
        let parts = &Description::fetch(destination, name)?.parts;
        let load =
            |number| Parts { destination, name, parts, number, now: None }.load(parts[number]);
        return (0..parts.len()).try_for_each(|number| load(number).map(drop));
    }
    let bytes = destination.read_if_permitted(&name.text(), DESCRIPTION_BYTES_MAX);
    let bytes = bytes.map_err(|error| RestoreError::Failed(error.to_string()))?;
    let Some(bytes) = bytes else { return Ok(()) };
    for (number, (bytes, _)) in Description::decode(name, &bytes)?.parts.iter().enumerate() {
        let part = name.page(number);
        if !listed.iter().any(|it| it.name == part && it.bytes == *bytes) {
            return Err(RestoreError::bad(&part, "it is missing or has another size"));
        }
    }
    Ok(())
}

/// Needs no disk. The parts must be those that were sent, and give the pages of the snapshot.
pub fn compare_hashes(
    destination: &Destination,
    name: &BaseName,
    description: &Description,
) -> Result<(), RestoreError> {
    let mut checksum = SnapshotChecksum::new(&description.meta);
    read_pages(destination, name, description, |pages| {
        for step in pages.chunks(STEP_BYTES) {
            give_way();
            checksum.add(step);
        }
        Ok(())
    })?;
    match checksum.checksum() == description.checksum {
        true => Ok(()),
        false => Err(RestoreError::bad(&name.text(), DAMAGED)),
    }
}

fn test_with(
    destination: &Destination,
    name: &BaseName,
    description: &Description,
    dir: &Path,
    pace: Pace,
    loan: &Loan,
) -> Result<(), RestoreError> {
    let work = WorkDir::create(dir).map(|work| work.lent(loan)).map_err(on_disk)?;
    let restored = restore(destination, name, description, &work.path, pace, loan, |_| {})?;
    let index = name.applied.index;
    let pauses = pace != Pace::Full;
    let database = Restored::Snapshot { path: &restored.path, index, pauses, loan };
    database.test(Some(&description.content)).map_err(|it| it.of_object(&name.text()))
}
