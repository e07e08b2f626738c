//! Makes one file of a SQLite database and the `-wal` or `-journal` file beside it.
//!
//! Without them, a database that was not closed lacks commits, or holds half of a transaction. All
//! work is done on a copy, because the source may be the last one that there is.

use super::encryption::Keys;
use super::error::BackupError::{self, Failed};
use super::error::Context;
use super::storage::{Storage, TRANSFER_TIME_MAX};
use super::wal_file::{End, WalFile};
use super::work_dir::WorkDir;
use ferrolite_base::sys::files::if_found;
use ferrolite_sql::has_own_table;
use ferrolite_sql::load::unpacked_stream;
use ferrolite_sql::transfer::swap::{NEXT_SUFFIX, filled_wal, is_interrupted, with_suffix};
use ferrolite_sqlite::{Access, Connection};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const WAL: &str = "-wal";
const JOURNAL: &str = "-journal";
/// The index of the WAL.
const SHM: &str = "-shm";
const SUFFIXES: [&str; 4] = ["", WAL, JOURNAL, SHM];
/// A journal ends with these bytes if its transaction spans several databases.
const JOURNAL_MAGIC: [u8; 8] = [0xd9, 0xd5, 0x05, 0xf9, 0x20, 0xa1, 0x63, 0xd7];
/// A copy is repeated if the source has changed meanwhile.
const ATTEMPTS_MAX: u32 = 3;
/// SQLite rebuilds the index of the files that it opens, after which nothing shows the damage.
const ADVICE_COPY: &str = "To go on without the rest, copy these files, and use what sqlite3 \
                           makes of the copy with .backup";

/// A database in one file, which is removed when this is dropped.
pub struct Merged {
    pub path: PathBuf,
    _dir: WorkDir,
}

/// The file beside `path` that SQLite would read with it.
pub fn beside(path: &Path) -> Option<PathBuf> {
    let journal = Some(with_suffix(path, JOURNAL));
    filled_wal(path).or(journal.filter(|it| it.metadata().is_ok_and(|file| file.len() > 0)))
}

/// Works in `dir`. `None`: the file is complete as it is.
pub fn merge_file(path: &Path, dir: &Path, keys: &Keys) -> Result<Option<Merged>, BackupError> {
    // SQLite keeps its files beside the target of a link. A pipe has no such path.
    let Ok(path) = path.canonicalize() else { return Ok(None) };
    if is_interrupted(&path) {
        let next = with_suffix(&path, NEXT_SUFFIX);
        return Err(Failed(format!("it was being replaced by {}: name that file", next.display())));
    }
    let versions = || {
        ["", WAL, JOURNAL].map(|suffix| {
            let file = with_suffix(&path, suffix).metadata().ok()?;
            Some((file.len(), file.modified().ok()))
        })
    };
    for _ in 0..ATTEMPTS_MAX {
        let before = versions();
        if beside(&path).is_none() {
            return Ok(None);
        }
        let open = |suffix: &str| if_found(File::open(with_suffix(&path, suffix)));
        let copy = Merged::copy(dir, keys, open)?;
        if versions() == before {
            return copy.merge().map(Some);
        }
    }
    Err(Failed("a program is writing to it: stop that program, or take a backup from it".into()))
}

/// Like `merge_file`, for the files of a database that were copied into a bucket.
pub(crate) fn merge_object(
    storage: &dyn Storage,
    name: &str,
    dir: &Path,
    keys: &Keys,
) -> Result<Option<Merged>, BackupError> {
    let mut listed = Vec::new();
    for suffix in SUFFIXES {
        listed.extend(storage.entry(&format!("{name}{suffix}"), TRANSFER_TIME_MAX)?);
    }
    let find = |suffix: &str| {
        listed.iter().find(|it| it.bytes > 0 && it.name.strip_prefix(name) == Some(suffix))
    };
    if find(WAL).or(find(JOURNAL)).is_none() {
        return Ok(None);
    }
    let open = |suffix: &str| {
        Ok(find(suffix).map(|it| storage.get(&it.name, TRANSFER_TIME_MAX)).transpose()?)
    };
    Merged::copy(dir, keys, open)?.merge().map(Some)
}

impl Merged {
    /// `open` takes the suffix of a file.
    fn copy<R: Read>(
        dir: &Path,
        keys: &Keys,
        open: impl Fn(&str) -> io::Result<Option<R>>,
    ) -> Result<Merged, BackupError> {
        let work = WorkDir::create(dir).context(dir.display())?;
        let path = work.path.join("database");
        for suffix in SUFFIXES {
            let copy = || {
                let mut output = File::create(with_suffix(&path, suffix))?;
                let Some(input) = open(suffix)? else { return Ok(0) };
                io::copy(&mut unpacked_stream(keys.decrypt(input)?)?, &mut output)
            };
            let kind = if suffix.is_empty() { "database" } else { suffix };
            copy()
                .context(format_args!("the {kind} file cannot be copied to {}", dir.display()))?;
        }
        Ok(Merged { path, _dir: work })
    }

    fn merge(self) -> Result<Merged, BackupError> {
        // SQLite must not find these two, because it passes over damage in silence.
        let wal = unlinked(&with_suffix(&self.path, WAL))?;
        let index = unlinked(&with_suffix(&self.path, SHM))?;
        if beside(&self.path).is_some() {
            roll_back(&self.path).context("its -journal file cannot be used")?;
        }
        self.apply(&wal, &index).context("its -wal file cannot be used")?;
        Ok(self)
    }

    /// A node overwrites the end of its WAL (`sql::apply::checkpoints::wal_squashing`), and what it
    /// leaves there looks like damage. So in a node's file, only the index can show damage.
    fn apply(&self, wal: &File, index: &File) -> Result<(), BackupError> {
        let found = WalFile::read(wal).advise(". Move it away to continue without its commits")?;
        let Some(found) = found else { return Ok(()) };
        let readable = found.committed;
        let indexed = found.committed_by(index);
        if let Some(indexed) = indexed.filter(|indexed| *indexed > readable) {
            return Err(Failed(format!(
                "only {readable} of its {indexed} committed frames can be read. {ADVICE_COPY}"
            )));
        }
        found.apply(wal, &File::options().read(true).write(true).open(&self.path)?)?;
        if let End::Broken(frame) = found.end
            && indexed != Some(readable)
            && !self.is_of_node()
        {
            return Err(Failed(format!(
                "it is not valid from frame {frame} on, so the last writes may be lost. {ADVICE_COPY}"
            )));
        }
        Ok(())
    }

    fn is_of_node(&self) -> bool {
        Connection::open(&self.path, Access::ReadWrite, None)
            .is_ok_and(|connection| has_own_table(&connection).unwrap_or(false))
    }

    pub fn into_file(self) -> io::Result<File> {
        unlinked(&self.path)
    }
}

fn unlinked(path: &Path) -> io::Result<File> {
    let file = File::options().read(true).write(true).open(path)?;
    std::fs::remove_file(path).map(|()| file)
}

/// Lets SQLite undo the transaction in the journal beside `copy`.
pub(super) fn roll_back(copy: &Path) -> Result<(), BackupError> {
    let journal = File::open(with_suffix(copy, JOURNAL))?;
    let mut end = [0; JOURNAL_MAGIC.len()];
    journal
        .read_at(&mut end, journal.metadata()?.len().saturating_sub(JOURNAL_MAGIC.len() as u64))?;
    // SQLite would follow the path in it, and might delete the file there.
    if end == JOURNAL_MAGIC {
        let text = "its transaction spans several databases: open the database with sqlite3 first";
        return Err(Failed(text.into()));
    }
    let connection =
        Connection::open(copy, Access::ReadWrite, None).map_err(|error| Failed(error.text))?;
    let read = connection.query_integer("SELECT count(*) FROM sqlite_schema");
    read.map(drop).map_err(|error| Failed(error.text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::continuous::testing::{Scratch, storage};

    /// The files of a process that has committed three rows, and was killed while it changed them.
    fn killed(mode: &str) -> (Scratch, PathBuf) {
        let scratch = Scratch::new();
        let [live, path] = ["live", "db"].map(|name| scratch.dir().join(name));
        let connection = Connection::open(&live, Access::ReadWrite, None).unwrap();
        let rows = "INSERT INTO t VALUES(1, zeroblob(3000));".repeat(3);
        let sql = format!(
            "PRAGMA journal_mode={mode}; PRAGMA cache_size=2; CREATE TABLE t(n, x); {rows}
             BEGIN; UPDATE t SET n = 100; INSERT INTO t VALUES(100, randomblob(200000))"
        );
        connection.execute(&sql).unwrap();
        for suffix in SUFFIXES {
            let _ = std::fs::copy(with_suffix(&live, suffix), with_suffix(&path, suffix));
        }
        (scratch, path)
    }

    fn sum(path: &Path) -> Option<i64> {
        let connection = Connection::open(path, Access::ReadWrite, None).ok()?;
        connection.query_integer("SELECT sum(n) FROM t").ok()?
    }

    #[test]
    fn exactly_the_commits_are_taken_and_the_source_stays_as_it_is() {
        for mode in ["WAL", "DELETE", "PERSIST"] {
            let (scratch, path) = killed(mode);
            let (dir, link) = (scratch.dir(), scratch.dir().join("link"));
            let files = || SUFFIXES.map(|suffix| std::fs::read(with_suffix(&path, suffix)).ok());
            let before = files();
            std::os::unix::fs::symlink(&path, &link).unwrap();
            let storage = storage(dir);
            for merged in [
                merge_file(&link, dir, &Keys::default()),
                merge_object(&*storage, "db", dir, &Keys::default()),
            ] {
                let merged = merged.unwrap().unwrap();
                assert_eq!(sum(&merged.path), Some(3), "{mode}");
            }
            assert!(files() == before, "{mode}");
            std::fs::remove_file(beside(&path).unwrap()).unwrap();
            assert!(merge_file(&path, dir, &Keys::default()).unwrap().is_none());
            assert_ne!(sum(&path), Some(3), "{mode}: the file alone must be wrong");
        }
    }

    #[test]
    fn commits_behind_a_damaged_frame_are_not_dropped_in_silence() {
        let (scratch, path) = killed("WAL");
        let wal = File::options().write(true).open(with_suffix(&path, WAL)).unwrap();
        wal.write_all_at(b"damage", 3 * 4120 + 1000).unwrap();
        let error =
            || merge_file(&path, scratch.dir(), &Keys::default()).err().unwrap().to_string();
        assert!(error().contains("only 3 of its"), "{}", error());
        std::fs::remove_file(with_suffix(&path, SHM)).unwrap();
        assert!(error().contains("from frame 4 on"), "{}", error());
    }
}
