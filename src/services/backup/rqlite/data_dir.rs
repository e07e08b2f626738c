//! What the data directory of an rqlite node holds. Nothing in it is ever opened for writing.
//!
//! The layouts, as far as they are known:
//! - `db.sqlite` with its `-wal`: the live database. Version 7 kept it in memory by
//!   default, so that it may be missing there, or old.
//! - version 10: `wsnapshots/<term>-<index>-<unix ms>/` with `data.db` (a full snapshot), `*.wal`
//!   (what changed since the snapshot before it), or both, and a checksum beside each.
//! - versions 8 and 9: `rsnapshots/<id>/`, and the database beside it as `rsnapshots/<id>.db`.
//! - version 7: `snapshots/<id>/state.bin`, a compressed database behind two numbers.

use crate::backup::error::BackupError::{self, Failed};
use crate::backup::error::Context;
use crate::backup::files::read_chunks;
use crate::backup::journals;
use crate::backup::wal_file::{End, WalFile};
use ferrolite_base::sys::files::if_found;
use ferrolite_base::text::time;
use ferrolite_sql::transfer::swap::with_suffix;
use ferrolite_sqlite::overlay::JOURNAL_BYTES;
use flate2::read::GzDecoder;
use rustix::fs::FlockOperation;
use std::cmp::Reverse;
use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

const DATABASE: &str = "db.sqlite";
const LOG: &str = "raft.db";
/// The newest format first.
const STORES: [&str; 3] = ["wsnapshots", "rsnapshots", "snapshots"];
const COPY_BYTES: usize = 1024 * 1024;
/// The size of the header of `state.bin`, before the compressed database.
const PACKED_HEADER_BYTES: u64 = 16;
const SIDECAR_BYTES_MAX: u64 = 4096;

/// What was found.
pub struct DataDir {
    pub live: Option<Live>,
    /// `Err`: there are snapshots, and they do not fit together.
    pub snapshot: Result<Option<Snapshot>, BackupError>,
    /// Keeps rqlite from starting meanwhile.
    _log: Option<File>,
}

/// The live database.
#[derive(Debug)]
pub struct Live {
    path: PathBuf,
    wal: Option<PathBuf>,
    journal: Option<PathBuf>,
    pub written: SystemTime,
    pub bytes: u64,
}

/// The name of a snapshot, in the order in which they are taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id {
    term: u64,
    pub index: u64,
    unix_ms: u64,
}

/// A state that the files of one or more snapshots make up.
#[derive(Debug)]
pub struct Snapshot {
    pub id: Id,
    base: PathBuf,
    is_packed: bool,
    wals: Vec<PathBuf>,
    pub bytes: u64,
}

impl Id {
    fn parse(name: &str) -> Option<Id> {
        let mut numbers = name.split('-').map(|number| number.parse().ok());
        let id = Id { term: numbers.next()??, index: numbers.next()??, unix_ms: numbers.next()?? };
        numbers.next().is_none().then_some(id)
    }

    pub fn taken(self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.unix_ms)
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.term, self.index, self.unix_ms)
    }
}

/// A time as the reports of this command show it.
pub fn show(at: SystemTime) -> String {
    time::rfc3339_local(at, time::Digits::None)
}

impl DataDir {
    /// Reads only the names and sizes of the files.
    ///
    /// # Errors
    /// `dir` is no data directory of rqlite, or rqlite runs on it.
    pub fn find(dir: &Path) -> Result<DataDir, BackupError> {
        let unread = format!("{} cannot be read", dir.display());
        std::fs::read_dir(dir).context(&unread)?;
        let is_known = [LOG, DATABASE].iter().chain(&STORES).any(|name| dir.join(name).exists());
        if dir.join(ferrolite_replica::node::startup::open::WAL_DIR).exists() || !is_known {
            return Err(Failed(format!(
                "{} is not the data directory of an rqlite node: it would have {LOG} and {DATABASE}",
                dir.display()
            )));
        }
        let log = if_found(File::open(dir.join(LOG)));
        let log = log.context(format_args!("{LOG} cannot be opened"))?;
        // rqlite holds this lock as long as it runs.
        let is_held = |log: &File| {
            rustix::fs::flock(log, FlockOperation::NonBlockingLockShared)
                == Err(rustix::io::Errno::WOULDBLOCK)
        };
        if log.as_ref().is_some_and(is_held) {
            return Err(Failed(format!("rqlite is running on {}: stop it first", dir.display())));
        }
        let live = Live::find(dir).context(unread)?;
        Ok(DataDir { live, snapshot: Snapshot::find(dir), _log: log })
    }
}

impl Live {
    fn find(dir: &Path) -> io::Result<Option<Live>> {
        let beside = |suffix: &str| {
            let path = dir.join(format!("{DATABASE}{suffix}"));
            let meta = if_found(std::fs::metadata(&path))?.filter(|meta| meta.len() > 0);
            meta.map(|meta| io::Result::Ok((path, meta.modified()?, meta.len()))).transpose()
        };
        let database = beside("")?;
        let wal = beside("-wal")?;
        let journal = beside("-journal")?;
        let found = [&database, &wal].into_iter().flatten();
        let Some(written) = found.clone().map(|(_, written, _)| *written).max() else {
            return Ok(None);
        };
        let bytes = found.map(|(.., bytes)| bytes).sum();
        let path_of = |found: Option<(PathBuf, SystemTime, u64)>| found.map(|(path, ..)| path);
        Ok(Some(Live {
            path: dir.join(DATABASE),
            wal: path_of(wal),
            journal: path_of(journal),
            written,
            bytes,
        }))
    }

    /// Makes the database at `into`, in one file. Gives what the user should know.
    pub fn assemble(&self, into: &Path) -> Result<Vec<String>, BackupError> {
        let mut notes = Vec::new();
        match if_found(File::open(&self.path))
            .context(format_args!("{DATABASE} cannot be opened"))?
        {
            Some(file) => copy(file, into).context(format_args!("{DATABASE} cannot be copied"))?,
            // All of it is in the WAL.
            None => File::create(into).map(|_| 0)?,
        };
        if let Some(journal) = &self.journal {
            roll_back(journal, into).context(format_args!("{DATABASE}-journal cannot be used"))?;
        }
        if let Some(wal) = &self.wal
            && apply(wal, into).context(format_args!("{DATABASE}-wal is damaged"))?
                == End::Unfinished
        {
            notes.push(format!(
                "{DATABASE}-wal ends within a transaction, which is left out: rqlite was killed, or the file was cut off."
            ));
        }
        Ok(notes)
    }

    /// Is there anything that is not in the database file itself?
    pub fn has_wal(&self) -> bool {
        self.wal.is_some()
    }

    /// Is the database without its WAL the one at `other`, but for what its header says of the WAL?
    pub fn is_based_on(&self, other: &Path) -> io::Result<bool> {
        let ours = File::open(&self.path)?;
        let other = File::open(other)?;
        let bytes = ours.metadata()?.len();
        if bytes != other.metadata()?.len() {
            return Ok(false);
        }
        let mut a = vec![0; COPY_BYTES];
        let mut b = vec![0; COPY_BYTES];
        for offset in (0..bytes).step_by(COPY_BYTES) {
            let length = COPY_BYTES.min(usize::try_from(bytes - offset).unwrap_or(COPY_BYTES));
            ours.read_exact_at(&mut a[..length], offset)?;
            other.read_exact_at(&mut b[..length], offset)?;
            if offset == 0 {
                a[JOURNAL_BYTES].copy_from_slice(&b[JOURNAL_BYTES]);
            }
            if a[..length] != b[..length] {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Snapshot {
    fn find(dir: &Path) -> Result<Option<Snapshot>, BackupError> {
        let mut newest: Option<(PathBuf, Vec<Id>)> = None;
        for store in STORES.map(|name| dir.join(name)) {
            let files = if_found(std::fs::read_dir(&store));
            let files = files.context(format_args!("{} cannot be read", store.display()))?;
            let mut ids = Vec::new();
            for file in files.into_iter().flatten().flatten() {
                // Unfinished ones end in `.tmp`, which is no part of an `Id`.
                let id = file.file_name().to_str().and_then(Id::parse);
                ids.extend(id.filter(|_| file.path().is_dir()));
            }
            ids.sort_unstable_by_key(|id| Reverse(*id));
            // After an upgrade that was cut short the same snapshots are there in two formats.
            if ids.first() > newest.as_ref().and_then(|(_, ids)| ids.first()) {
                newest = Some((store, ids));
            }
        }
        newest.map(|(store, ids)| Snapshot::chain(&store, &ids)).transpose()
    }

    /// `ids`: all of the store, the newest first.
    fn chain(store: &Path, ids: &[Id]) -> Result<Snapshot, BackupError> {
        let mut wals = Vec::new();
        for id in ids {
            let own = store.join(id.to_string());
            let beside = |suffix: &str| store.join(format!("{id}{suffix}"));
            let mut own_wals: Vec<PathBuf> = std::fs::read_dir(&own)
                .context(format_args!("snapshot {id} cannot be read"))?
                .flatten()
                .map(|file| file.path())
                .filter(|path| path.extension().is_some_and(|extension| extension == "wal"))
                .collect();
            // Numbers with and without leading zeros come in their order.
            own_wals.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
            own_wals.extend(Some(beside(".db-wal")).filter(|path| path.exists()));
            let base = [own.join("data.db"), beside(".db"), own.join("state.bin")]
                .into_iter()
                .find(|path| path.exists());
            if base.is_none() && own_wals.is_empty() {
                return Err(Failed(format!("snapshot {id} is incomplete: it holds no data")));
            }
            own_wals.append(&mut wals);
            wals = own_wals;
            let Some(base) = base else { continue };
            let size = |path: &PathBuf| std::fs::metadata(path).map_or(0, |meta| meta.len());
            let bytes = size(&base) + wals.iter().map(size).sum::<u64>();
            let is_packed = base.ends_with("state.bin");
            return Ok(Snapshot { id: ids[0], base, is_packed, wals, bytes });
        }
        Err(Failed("the full snapshot on which the others are based is missing".into()))
    }

    /// How many files with changes belong to it.
    pub fn increments(&self) -> usize {
        self.wals.len()
    }

    /// Makes the database at `into`, in one file.
    pub fn assemble(&self, into: &Path) -> Result<(), BackupError> {
        let name = |path: &Path| {
            let parts: Vec<_> = path.iter().rev().take(2).collect();
            parts.iter().rev().collect::<PathBuf>().display().to_string()
        };
        let base_name = name(&self.base);
        let base = File::open(&self.base).context(format_args!("{base_name} cannot be opened"))?;
        let copied = if self.is_packed { unpack(base, into) } else { copy(base, into) };
        let sum = copied.context(&base_name)?;
        if !self.is_packed {
            check_sum(&self.base, sum).context(base_name)?;
        }
        for wal in &self.wals {
            let apply_whole = || {
                check_sum(wal, copy_to(File::open(wal)?, &mut io::sink())?)?;
                match apply(wal, into)? {
                    End::Unfinished | End::Broken(_) => {
                        Err(Failed("it ends within a transaction".into()))
                    }
                    End::Clean => Ok(()),
                }
            };
            apply_whole().context(format_args!("{} is damaged", name(wal)))?;
        }
        Ok(())
    }
}

/// Gives the CRC-32C of what was copied.
fn copy(from: File, into: &Path) -> io::Result<u32> {
    copy_to(from, &mut File::create(into)?)
}

fn copy_to(from: impl Read, into: &mut impl Write) -> io::Result<u32> {
    let mut sum = 0;
    let take = |chunk: &[u8]| {
        sum = crc32c::crc32c_append(sum, chunk);
        into.write_all(chunk)
    };
    read_chunks(from, COPY_BYTES, |error| error, take)?;
    Ok(sum)
}

/// A snapshot of version 7.
fn unpack(mut from: File, into: &Path) -> io::Result<u32> {
    from.seek(SeekFrom::Start(PACKED_HEADER_BYTES))?;
    copy_to(GzDecoder::new(BufReader::new(from)), &mut File::create(into)?)
        .map_err(|error| io::Error::new(error.kind(), format!("it cannot be unpacked: {error}")))
}

/// Compares with what stands in the file beside it, if there is one.
fn check_sum(path: &Path, sum: u32) -> Result<(), BackupError> {
    let Some(name) = path.file_name().and_then(|name| name.to_str()) else { return Ok(()) };
    let dir = path.parent().unwrap_or(Path::new("."));
    let sidecar = format!("{name}.crc32");
    let unread = format!("{sidecar} cannot be read");
    let text = ferrolite_base::sys::durable::read_checksummed(dir, &sidecar, SIDECAR_BYTES_MAX)
        .context(&unread)?;
    let Some(text) = text else { return Ok(()) };
    let value: serde_json::Value = serde_json::from_str(&text).context(&unread)?;
    if value["disabled"] == true || value["type"] != "castagnoli" {
        return Ok(());
    }
    let recorded = value["crc"].as_str().and_then(|crc| u32::from_str_radix(crc, 16).ok());
    match recorded {
        Some(recorded) if recorded == sum => Ok(()),
        Some(recorded) => {
            Err(Failed(format!("its checksum is {sum:08x}, and {sidecar} says {recorded:08x}")))
        }
        None => Err(Failed(format!("{unread}: it names no checksum"))),
    }
}

fn apply(wal: &Path, database: &Path) -> Result<End, BackupError> {
    let file = File::open(wal)?;
    let Some(found) = WalFile::check(&file)? else { return Ok(End::Clean) };
    let database = OpenOptions::new().read(true).write(true).open(database)?;
    found.apply(&file, &database)?;
    Ok(found.end)
}

/// SQLite undoes what a process had begun that was killed: on the copy.
fn roll_back(journal: &Path, database: &Path) -> Result<(), BackupError> {
    copy(File::open(journal)?, &with_suffix(database, "-journal"))?;
    journals::roll_back(database)
}
