//! Objects as files in a directory, which may lie on a file server.
//!
//! An object is written to a file `.upload-*`, synced and renamed, so that nobody sees half of it.
//! Its metadata lies beside it in `.NAME.meta`. That file is removed before the object is replaced,
//! so that it never belongs to another object. The new one waits as `.NAME.next` until the object
//! is there, and counts after a crash if it names the object's time. Objects without metadata have
//! no such file. Those of the newest backup may stand in `METADATA.json` instead, which scripts for
//! rqlite read.
//!
//! A folder goes with its last object, except at the top, where an operator may have prepared it.

use super::{Entry, Error, ErrorKind, Head, Metadata, Skip, Storage, check_name};
use crate::backup::files::read_chunks;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::files::{if_found, remove_if_there};
use ferrolite_base::sys::machine::threads::give_way;
use ferrolite_base::sys::machine::writeback::{PORTION_BYTES, Writeback, next_portion};
use ferrolite_base::sys::random;
use serde_json::{Value, json};
use std::fs::{DirBuilder, DirEntry, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

const TEMPORARY_PREFIX: &str = ".upload-";
/// A temporary file that has not grown for so long belongs to a process that died.
const TEMPORARY_AGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// How often a file is created if its folder vanishes.
const CREATE_ATTEMPTS: u32 = 5;
const METADATA_BYTES_MAX: u64 = 64 * 1024;
/// Describes one object of its directory: `name`, `bytes` and `metadata`, among others. The list
/// `earlier` describes a few more objects with the same keys.
pub const DESCRIPTION: &str = "METADATA.json";

#[derive(Debug)]
pub struct Directory {
    root: PathBuf,
    cancel: Cancel,
}

impl Directory {
    /// Nothing is created before the first object.
    pub fn new(root: PathBuf, cancel: Cancel) -> Directory {
        Directory { root, cancel }
    }

    fn path(&self, name: &str) -> Result<PathBuf, Error> {
        check_name(name).map(|()| self.root.join(name))
    }

    /// Reads with the limits of this destination.
    fn limited<R>(&self, inner: R, until: Option<Instant>) -> Limited<R> {
        Limited { inner, until, cancel: self.cancel.clone() }
    }

    fn walk(
        &self,
        prefix: &str,
        enters_folders: bool,
        timeout: Duration,
    ) -> Result<Vec<Entry>, Error> {
        let until = Instant::now().checked_add(timeout);
        let mut entries = Vec::new();
        // The part of the prefix behind the last slash is the begin of a name.
        let above = prefix.rsplit_once('/').map_or("", |(above, _)| above);
        if !above.is_empty() {
            check_name(above)?;
        }
        let mut dirs = vec![above.to_owned()];
        while let Some(dir) = dirs.pop() {
            let path = self.root.join(&dir);
            let failed = |error: io::Error| failure(&path, &error);
            let Some(found) = if_found(std::fs::read_dir(&path)).map_err(failed)? else { continue };
            for found in found {
                check_limits(&self.cancel, until)?;
                let found = found.map_err(failed)?;
                let Some(part) = found.file_name().to_str().map(str::to_owned) else { continue };
                let name = if dir.is_empty() { part } else { format!("{dir}/{part}") };
                let is_wanted = name.starts_with(prefix) || prefix.starts_with(&format!("{name}/"));
                if !is_wanted || check_name(&name).is_err() {
                    continue;
                }
                // It may have been deleted meanwhile.
                let meta = if_found(std::fs::metadata(found.path())).map_err(failed)?;
                let Some(meta) = meta else { continue };
                if meta.is_dir() {
                    dirs.extend(enters_folders.then_some(name));
                } else {
                    let modified = meta.modified().map_err(failed)?;
                    entries.push(Entry::new(name, meta.len(), modified));
                }
            }
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn write(
        &self,
        path: &Path,
        content: &mut dyn Read,
        bytes: Option<u64>,
        until: Option<Instant>,
    ) -> Result<u64, Error> {
        let failed = |error: io::Error| failure(path, &error);
        let content = self.limited(content, until);
        let mut file = create_file(path)?;
        let mut writeback = Writeback::default();
        let mut written = 0;
        let mut on_disk = 0;
        let mut portion = u64::from(PORTION_BYTES);
        read_chunks(content, PORTION_BYTES as usize, content_failure, |chunk| {
            file.write_all(chunk).map_err(failed)?;
            written += chunk.len() as u64;
            // The database may lie on the same disk, and must not be starved.
            if written >= on_disk + portion {
                let began = Instant::now();
                writeback.write_out(&file, on_disk, written - on_disk).map_err(failed)?;
                portion = next_portion(portion, began.elapsed());
                on_disk = written;
            }
            Ok(())
        })?;
        if bytes.is_some_and(|bytes| bytes != written) {
            let text = format!("the content has {written} bytes, and not as many as announced");
            return Err(Error::new(ErrorKind::Content, text));
        }
        file.sync_all().map_err(failed)?;
        Ok(written)
    }
}

impl Storage for Directory {
    fn put(
        &self,
        name: &str,
        content: &mut dyn Read,
        bytes: Option<u64>,
        metadata: &Metadata,
        timeout: Duration,
    ) -> Result<u64, Error> {
        let path = self.path(name)?;
        let dir = parent(&path);
        let until = Instant::now().checked_add(timeout);
        // Periodic backups, which have metadata, lie where nothing else sweeps.
        if !metadata.is_empty() {
            remove_abandoned(dir, SystemTime::UNIX_EPOCH);
        }
        let temporary = Temporary::new(dir)?;
        let written = self.write(&temporary.0, content, bytes, until)?;
        let beside = metadata_path(&path, "meta");
        let next = metadata_path(&path, "next");
        if !metadata.is_empty() {
            let modified = modified_ns(&temporary.0);
            let text = json!({ "bytes": written, "metadata": metadata, "modified": modified });
            let temporary = Temporary::new(dir)?;
            self.write(&temporary.0, &mut text.to_string().as_bytes(), None, None)?;
            std::fs::rename(&temporary.0, &next).map_err(|error| failure(&next, &error))?;
        }
        let publish = || {
            remove_if_there(&beside)?;
            std::fs::rename(&temporary.0, &path)?;
            sync_directory(dir)
        };
        publish().map_err(|error| failure(&path, &error))?;
        if !metadata.is_empty() {
            std::fs::rename(&next, &beside)
                .and_then(|()| sync_directory(dir))
                .map_err(|error| failure(&beside, &error))?;
        }
        Ok(written)
    }

    fn get(&self, name: &str, timeout: Duration) -> Result<Box<dyn Read + Send>, Error> {
        let path = self.path(name)?;
        let file = File::open(&path).map_err(|error| failure(&path, &error))?;
        Ok(Box::new(self.limited(file, Instant::now().checked_add(timeout))))
    }

    fn head(&self, name: &str, _timeout: Duration) -> Result<Option<Head>, Error> {
        let path = self.path(name)?;
        let found = if_found(std::fs::metadata(&path)).map_err(|error| failure(&path, &error))?;
        let Some(bytes) = found.map(|found| found.len()) else { return Ok(None) };
        let metadata = read_metadata(&path, bytes).unwrap_or_default();
        Ok(Some(Head { bytes, metadata, may_be_archived: false }))
    }

    fn list(&self, prefix: &str, timeout: Duration) -> Result<Vec<Entry>, Error> {
        self.walk(prefix, true, timeout)
    }

    fn list_flat(&self, prefix: &str, _skip: Skip, timeout: Duration) -> Result<Vec<Entry>, Error> {
        self.walk(prefix, false, timeout)
    }

    /// A file server has a clock of its own. An empty file also fits onto a full disk.
    fn clock(&self) -> Option<SystemTime> {
        let temporary = Temporary::new(&self.root).ok()?;
        File::create_new(&temporary.0).and_then(|file| file.metadata()?.modified()).ok()
    }

    fn delete(&self, name: &str, _timeout: Duration) -> Result<(), Error> {
        let path = self.path(name)?;
        remove_if_there(&path)
            .and_then(|()| remove_if_there(&metadata_path(&path, "meta")))
            .and_then(|()| remove_if_there(&metadata_path(&path, "next")))
            .map_err(|error| failure(&path, &error))?;
        // This fails for a folder that holds anything, even the temporary file of an upload.
        let mut folders =
            path.ancestors().skip(1).take(name.matches('/').count().saturating_sub(1));
        let _ = folders.try_for_each(std::fs::remove_dir);
        Ok(())
    }

    fn probe(&self, name: &str, timeout: Duration) -> Result<(), Error> {
        let path = self.path(name)?;
        let dir = parent(&path);
        remove_abandoned(dir, SystemTime::UNIX_EPOCH);
        // A directory at the path of the object would only be noticed at the rename.
        if path.is_dir() {
            let text = format!("{}: there is a directory of this name", path.display());
            return Err(Error::refused(text));
        }
        let temporary = Temporary::new(dir)?;
        let until = Instant::now().checked_add(timeout);
        self.write(&temporary.0, &mut &b"probe"[..], None, until).map(|_| ())
    }

    fn last_upload(&self) -> Option<String> {
        described_name(&read_json(&self.root.join(DESCRIPTION))?).map(str::to_owned)
    }

    fn annotate(&self, name: &str, key: &str, value: &str) -> Result<(), Error> {
        let beside = metadata_path(&self.path(name)?, "meta");
        let found = read_json(&beside).filter(|it| it["metadata"].is_object());
        let Some(mut found) = found else { return Ok(()) };
        found["metadata"][key] = value.into();
        let temporary = Temporary::new(parent(&beside))?;
        self.write(&temporary.0, &mut found.to_string().as_bytes(), None, None)?;
        std::fs::rename(&temporary.0, &beside).map_err(|error| failure(&beside, &error))
    }

    fn sweep(&self, prefix: &str, is_own: fn(&str) -> bool, before: SystemTime) {
        let Ok(dir) = self.path(prefix.trim_end_matches('/')) else { return };
        remove_abandoned(&dir, before);
        let found = std::fs::read_dir(&dir).into_iter().flatten().flatten();
        for found in found.take_while(|_| !self.cancel.is_cancelled()) {
            if found.file_name().to_str().is_some_and(is_own) {
                // Removing a file makes its folder new.
                let is_old = is_abandoned(&found, before);
                remove_abandoned(&found.path(), before);
                if is_old {
                    let _ = std::fs::remove_dir(found.path());
                }
            }
        }
    }
}

/// A file that is removed at the end, unless it was renamed.
struct Temporary(PathBuf);

impl Temporary {
    fn new(dir: &Path) -> Result<Temporary, Error> {
        let number = random::u64().map_err(|error| failure(dir, &error))?;
        Ok(Temporary(dir.join(format!("{TEMPORARY_PREFIX}{number:016x}"))))
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        let _ = remove_if_there(&self.0);
    }
}

/// Removes what processes have left that died while they wrote. It does not matter if it fails.
fn remove_abandoned(dir: &Path, before: SystemTime) {
    for found in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let name = found.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(TEMPORARY_PREFIX));
        let is_temporary =
            number.is_some_and(|it| it.len() == 16 && u64::from_str_radix(it, 16).is_ok());
        if is_temporary && is_abandoned(&found, before) {
            let _ = remove_if_there(&found.path());
        }
    }
}

fn is_abandoned(found: &DirEntry, before: SystemTime) -> bool {
    found.metadata().and_then(|meta| meta.modified()).is_ok_and(|modified| {
        modified < before || modified.elapsed().is_ok_and(|age| age > TEMPORARY_AGE_MAX)
    })
}

/// Also creates its folder, which retention may remove again until the file is in it.
fn create_file(path: &Path) -> Result<File, Error> {
    let create = || {
        create_directory(parent(path))?;
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
        file.map_err(|error| failure(path, &error))
    };
    for _ in 1..CREATE_ATTEMPTS {
        match create() {
            // A folder that vanishes while it is created is reported as a file.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Refused) => {}
            created => return created,
        }
    }
    create()
}

fn create_directory(dir: &Path) -> Result<(), Error> {
    DirBuilder::new().recursive(true).mode(0o755).create(dir).map_err(|error| failure(dir, &error))
}

fn parent(path: &Path) -> &Path {
    path.parent().expect("an object lies in the directory of its destination")
}

pub(crate) fn metadata_path(path: &Path, extension: &str) -> PathBuf {
    let name = path.file_name().expect("an object has a name").to_string_lossy();
    path.with_file_name(format!(".{name}.{extension}"))
}

fn modified_ns(path: &Path) -> Option<u64> {
    let modified = std::fs::metadata(path).ok()?.modified().ok()?;
    modified.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_nanos().try_into().ok()
}

/// The metadata of an object of this size. `None` if somebody else has written the object.
fn read_metadata(path: &Path, bytes: u64) -> Option<Metadata> {
    let next = || {
        let next = read_json(&metadata_path(path, "next"))?;
        let modified = modified_ns(path)?;
        (next["modified"] == modified).then_some(next)
    };
    let mut found = read_json(&metadata_path(path, "meta")).or_else(next).or_else(|| {
        let described = read_json(&path.with_file_name(DESCRIPTION))?;
        let name = path.file_name()?.to_str();
        let earlier = described["earlier"].as_array();
        let mut all = std::iter::once(&described).chain(earlier.into_iter().flatten());
        all.find(|object| described_name(object) == name).cloned()
    })?;
    if found["bytes"].as_u64() != Some(bytes) {
        return None;
    }
    serde_json::from_value(found["metadata"].take()).ok()
}

fn described_name(object: &Value) -> Option<&str> {
    Path::new(object["name"].as_str()?).file_name()?.to_str()
}

fn read_json(path: &Path) -> Option<Value> {
    let mut text = String::new();
    File::open(path).ok()?.take(METADATA_BYTES_MAX).read_to_string(&mut text).ok()?;
    serde_json::from_str(&text).ok()
}

/// Makes a rename durable. Some network file systems cannot sync a directory, and need not.
fn sync_directory(dir: &Path) -> io::Result<()> {
    match File::open(dir)?.sync_all() {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        result => result,
    }
}

fn failure(path: &Path, error: &io::Error) -> Error {
    use io::ErrorKind::{
        AlreadyExists, InvalidInput, IsADirectory, NotADirectory, NotFound, PermissionDenied,
        ReadOnlyFilesystem,
    };
    let kind = match error.kind() {
        NotFound => ErrorKind::NotFound,
        PermissionDenied | ReadOnlyFilesystem | NotADirectory | IsADirectory | AlreadyExists
        | InvalidInput => ErrorKind::Refused,
        _ => ErrorKind::Temporary,
    };
    match error.kind() {
        AlreadyExists => {
            let text = format!("{} is a file, and not a directory", path.display());
            Error::new(kind, text)
        }
        _ => Error::new(kind, format_args!("{}: {error}", path.display())),
    }
}

/// The error of a [`Limited`] reader, or of the content itself.
fn content_failure(error: io::Error) -> Error {
    match error.downcast::<Error>() {
        Ok(error) => error,
        Err(error) => {
            Error::new(ErrorKind::Content, format_args!("the content cannot be read: {error}"))
        }
    }
}

/// # Errors
/// The time is over, or the destination is cancelled.
fn check_limits(cancel: &Cancel, until: Option<Instant>) -> Result<(), Error> {
    if cancel.is_cancelled() {
        return Err(Error::new(ErrorKind::Cancelled, "cancelled"));
    }
    if until.is_some_and(|until| Instant::now() >= until) {
        return Err(Error::new(ErrorKind::Timeout, "the operation timed out"));
    }
    Ok(())
}

/// A reader that ends with an [`Error`] at its limits.
struct Limited<R> {
    inner: R,
    /// `None`: this lies too far in the future for the clock.
    until: Option<Instant>,
    cancel: Cancel,
}

impl<R: Read> Read for Limited<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        check_limits(&self.cancel, self.until)?;
        give_way();
        let step = buffer.len().min(PORTION_BYTES as usize);
        self.inner.read(&mut buffer[..step])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::sys::testing::Scratch;

    const LIMIT: Duration = Duration::from_secs(60);

    /// The path of a destination that does not exist yet.
    struct Place {
        path: PathBuf,
        _scratch: Scratch,
    }

    impl Place {
        fn new() -> Place {
            let scratch = Scratch::new();
            Place { path: scratch.dir().join("backups"), _scratch: scratch }
        }

        fn open(&self) -> Directory {
            Directory::new(self.path.clone(), Cancel::default())
        }

        fn files(&self) -> Vec<String> {
            let found = std::fs::read_dir(&self.path).expect("a directory");
            let name = |entry: io::Result<std::fs::DirEntry>| {
                entry.expect("an entry").file_name().into_string().expect("a text")
            };
            let mut names: Vec<_> = found.map(name).collect();
            names.sort();
            names
        }
    }

    fn metadata(id: &str) -> Metadata {
        Metadata::from([("id".to_owned(), id.to_owned())])
    }

    fn text(storage: &Directory, name: &str) -> String {
        let mut text = String::new();
        let mut reader = storage.get(name, LIMIT).expect("an object");
        reader.read_to_string(&mut text).expect("its content");
        text
    }

    /// Gives some bytes and then fails.
    struct Broken(usize);

    impl Read for Broken {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            if self.0 == 0 {
                return Err(io::Error::other("no more"));
            }
            self.0 -= 1;
            buffer[0] = b'x';
            Ok(1)
        }
    }

    #[test]
    fn objects_are_stored_listed_and_deleted() {
        let place = Place::new();
        let storage = place.open();
        assert_eq!(storage.list("", LIMIT).expect("no directory is an empty destination"), []);
        assert_eq!(storage.head("a", LIMIT).expect("an answer"), None);
        let error = storage.get("a", LIMIT).err().expect("there is nothing");
        assert_eq!((error.kind(), error.may_pass()), (ErrorKind::NotFound, false));
        storage.delete("a", LIMIT).expect("nothing to delete is no error");
        for (name, content) in [("a", "1"), ("b/ab", "22"), ("b/c/d", "333"), ("bc", "")] {
            let mut content = content.as_bytes();
            storage.put(name, &mut content, None, &metadata(name), LIMIT).expect("it is stored");
        }
        assert_eq!(text(&storage, "b/c/d"), "333");
        let names = |prefix: &str| -> Vec<String> {
            let entries = storage.list(prefix, LIMIT).expect("a list");
            entries.into_iter().map(|entry| entry.name).collect()
        };
        assert_eq!(names(""), ["a", "b/ab", "b/c/d", "bc"]);
        assert_eq!(names("b"), ["b/ab", "b/c/d", "bc"]);
        assert_eq!(names("b/"), ["b/ab", "b/c/d"]);
        assert_eq!(names("b/c"), ["b/c/d"]);
        assert_eq!(names("x/y"), [""; 0]);
        let flat = storage.list_flat("b", |_| super::super::Onward::End, LIMIT).expect("a list");
        assert_eq!(Vec::from_iter(flat.iter().map(|it| &it.name)), ["bc"]);
        storage.delete("a", LIMIT).expect("it is deleted");
        assert_eq!(place.files(), [".bc.meta", "b", "bc"]);
    }

    #[test]
    fn a_folder_goes_with_its_last_object_and_fails_no_upload() {
        let place = Place::new();
        let storage = place.open();
        std::thread::scope(|scope| {
            for name in ["top/a/b/1", "top/a/b/2"] {
                let storage = &storage;
                scope.spawn(move || {
                    for _ in 0..100 {
                        storage.put(name, &mut &b"x"[..], None, &Metadata::new(), LIMIT).unwrap();
                        storage.delete(name, LIMIT).unwrap();
                    }
                });
            }
        });
        assert_eq!(place.path.join("top").read_dir().expect("it stays").count(), 0);
    }

    #[test]
    fn a_periodic_backup_removes_what_an_interrupted_one_has_left() {
        let place = Place::new();
        std::fs::create_dir(&place.path).unwrap();
        for name in [".upload-00000000000000aa", ".upload-of-others"] {
            let file = File::create(place.path.join(name)).unwrap();
            file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        }
        place.open().put("a", &mut &b"x"[..], None, &metadata("1"), LIMIT).unwrap();
        assert_eq!(place.files(), [".a.meta", ".upload-of-others", "a"]);
    }

    #[test]
    fn metadata_belongs_to_one_object_only() {
        let place = Place::new();
        let storage = place.open();
        let head = || storage.head("a", LIMIT).expect("an answer").expect("an object");
        storage.put("a", &mut &b"1"[..], Some(1), &metadata("5"), LIMIT).expect("it is stored");
        assert_eq!(head(), Head { bytes: 1, metadata: metadata("5"), may_be_archived: false });
        storage.put("a", &mut &b"2"[..], Some(1), &metadata("6"), LIMIT).expect("it is replaced");
        assert_eq!((head().metadata, text(&storage, "a")), (metadata("6"), "2".to_owned()));
        // Another program replaces the file.
        std::fs::write(place.path.join("a"), "other").expect("a file");
        assert_eq!(head(), Head { bytes: 5, metadata: Metadata::new(), may_be_archived: false });
        storage.put("a", &mut &b"3"[..], None, &Metadata::new(), LIMIT).expect("it is replaced");
        assert_eq!(place.files(), ["a"]);
    }

    #[test]
    fn a_failed_upload_leaves_the_old_object_and_nothing_else() {
        let place = Place::new();
        let storage = place.open();
        storage.put("a", &mut &b"old"[..], None, &metadata("1"), LIMIT).expect("it is stored");
        let kind = |content: &mut dyn Read, bytes, timeout| {
            let result = storage.put("a", content, bytes, &metadata("2"), timeout);
            result.expect_err("it must fail").kind()
        };
        assert_eq!(kind(&mut Broken(1000), None, LIMIT), ErrorKind::Content);
        assert_eq!(kind(&mut &b"short"[..], Some(6), LIMIT), ErrorKind::Content);
        assert_eq!(kind(&mut &b"late"[..], None, Duration::ZERO), ErrorKind::Timeout);
        storage.cancel.cancel();
        assert_eq!(kind(&mut &b"stopped"[..], None, LIMIT), ErrorKind::Cancelled);
        assert_eq!(place.files(), [".a.meta", "a"]);
        assert_eq!(text(&place.open(), "a"), "old");
    }

    #[test]
    fn a_probe_leaves_nothing_and_finds_what_is_wrong() {
        let place = Place::new();
        let storage = place.open();
        storage.probe("dir/a", LIMIT).expect("it can be written");
        assert_eq!(storage.list("", LIMIT).expect("a list"), []);
        let old = place.path.join("dir/.upload-00000000000000aa");
        let file = File::create(&old).expect("a file");
        file.set_modified(SystemTime::UNIX_EPOCH).expect("a time");
        let live = place.path.join("dir/.upload-00000000000000bb");
        File::create(&live).expect("a file");
        storage.probe("dir/a", LIMIT).expect("it can be written");
        assert!(!old.exists() && live.exists());
        let error = storage.probe("dir", LIMIT).expect_err("there is a directory");
        assert!(!error.may_pass(), "{error}");
        std::fs::write(place.path.join("file"), "").expect("a file");
        let error = storage.probe("file/a", LIMIT).expect_err("a file is no directory");
        assert_eq!(error.kind(), ErrorKind::Refused, "{error}");
    }

    #[test]
    fn an_object_keeps_its_metadata_if_the_upload_ends_between_the_two_renames() {
        let scratch = Scratch::new();
        let (dir, limit) = (scratch.dir(), Duration::from_secs(60));
        let storage = Directory::new(dir.to_owned(), Cancel::default());
        let metadata = Metadata::from([("index".to_owned(), "7".to_owned())]);
        storage.put("db", &mut &b"data"[..], None, &metadata, limit).unwrap();
        std::fs::rename(dir.join(".db.meta"), dir.join(".db.next")).unwrap();
        let found = || storage.head("db", limit).unwrap().unwrap().metadata;
        assert_eq!(found(), metadata);
        // Before the first rename, an older object of the same size is there.
        File::open(dir.join("db")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(found(), Metadata::new());
    }
}
