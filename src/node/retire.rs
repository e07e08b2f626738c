//! Moves the log and the database of a node that does not run into a directory beside them.

use super::open::{DATABASE_FILE, WAL_DIR};
use super::quarantine::HASH_FILE;
use super::{crash_note, epoch};
use crate::sys::durable;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

/// The files beside the log that belong to one history.
pub(crate) const FILES_OF_HISTORY: [&str; 6] =
    [DATABASE_FILE, "db.sqlite-wal", "db.sqlite-shm", crash_note::FILE, epoch::FILE, HASH_FILE];
/// Names the directory while files are moved, so that the next start can finish that.
const MARK_FILE: &str = "set-aside";

/// Moves the log and the database into a new directory beside them, so that the node can start
/// without data. The name of the directory begins with `name`. Returns its path. Nothing is
/// deleted.
///
/// # Errors
/// A file cannot be moved. The next start tries again.
pub fn set_aside(data_dir: &Path, name: &str) -> io::Result<PathBuf> {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let name = format!("{name}-{}", since_epoch.as_millis());
    fs::create_dir(data_dir.join(&name))?;
    durable::replace(data_dir, MARK_FILE, name.as_bytes())?;
    finish(data_dir).map(|()| data_dir.join(name))
}

/// Moves what [`set_aside`] has not moved yet, if it was begun.
pub(super) fn finish(data_dir: &Path) -> io::Result<()> {
    let Some(name) = durable::read(data_dir, MARK_FILE, 1024)? else { return Ok(()) };
    let target = data_dir.join(name);
    // The directory of the log stays, with its lock.
    let (log, moved_log) = (data_dir.join(WAL_DIR), target.join(WAL_DIR));
    fs::create_dir_all(&moved_log)?;
    for name in FILES_OF_HISTORY {
        match fs::rename(data_dir.join(name), target.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    for file in fs::read_dir(&log)? {
        let file = file?;
        if file.path().extension().is_some_and(|it| it == "wal" || it == "spare") {
            fs::rename(file.path(), moved_log.join(file.file_name()))?;
        }
    }
    for dir in [&log, &moved_log, &target, data_dir] {
        File::open(dir)?.sync_all()?;
    }
    durable::remove(data_dir, MARK_FILE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::tests::Scratch;
    use crate::node::Node;

    #[test]
    fn a_start_moves_the_files_that_a_crash_has_left_behind() {
        let scratch = Scratch::new();
        let (dir, target) = (scratch.dir(), scratch.dir().join("overtaken-1"));
        let left = ["db.sqlite-wal", "raft-wal/0000000000000007.wal"];
        [&target, &dir.join(WAL_DIR)].into_iter().for_each(|dir| fs::create_dir(dir).unwrap());
        for file in [target.join(DATABASE_FILE), dir.join(left[0]), dir.join(left[1])] {
            fs::write(file, "data").unwrap();
        }
        fs::write(dir.join(MARK_FILE), "overtaken-1").unwrap();
        let _lock = Node::lock(dir).unwrap();
        assert!(!Node::exists(dir).unwrap() && !dir.join(MARK_FILE).exists());
        assert!(left.iter().chain([&DATABASE_FILE]).all(|name| target.join(name).exists()));
    }
}
