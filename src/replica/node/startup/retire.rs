//! Moves the log and the database of a node that does not run into a directory beside them, and
//! back again. A log on a disk of its own stays there, in a directory inside `raft-wal`, to which
//! the other one has a link.

use super::open::{DATABASE_FILE, WAL_DIR};
use crate::node::history::epoch;
use crate::node::repair::quarantine::HASH_FILE;
use crate::node::repair::{crash_note, diverged_database, quarantine};
use ferrolite_base::sys::durable;
use ferrolite_base::sys::files::{if_found, remove_if_there};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

/// The files beside the log that belong to one history.
pub(crate) const FILES_OF_HISTORY: [&str; 8] = [
    DATABASE_FILE,
    "db.sqlite-wal",
    "db.sqlite-shm",
    "db.sqlite-sums",
    crash_note::FILE,
    epoch::FILE,
    HASH_FILE,
    crate::node::repair::verify::SENDER_FILE,
];
/// Names the directory while files are moved, so that the next start can finish that.
const MARKER_FILE: &str = "set-aside";
/// The same while they are moved back.
const BACK_MARKER_FILE: &str = "put-back";
pub(crate) const IDENTITY_FILE: &str = "node-identity";
/// These describe the data, but the node goes on using them. So copies are set aside.
const COPIED_FILES: [&str; 2] = [IDENTITY_FILE, quarantine::MARKER_FILE];
/// How the names of the directories begin.
const KINDS: [&str; 5] = ["damaged", "diverged", "mistaken", "overtaken", "replaced"];

/// A directory with data that was set aside.
pub struct Aside {
    pub name: String,
    pub kind: &'static str,
    /// A repair keeps only the database.
    pub has_log: bool,
    unix_ms: u64,
}

/// What was set aside in a data directory, oldest first.
pub fn list(data_dir: &Path) -> Vec<Aside> {
    let aside = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let (kind, number) = name.split_once('-')?;
        let kind = KINDS.into_iter().find(|it| *it == kind)?;
        let unix_ms = number.parse().ok()?;
        let has_log = entry.path().join(WAL_DIR).is_dir();
        let has_data = has_log || entry.path().join(DATABASE_FILE).exists();
        has_data.then_some(Aside { name, kind, has_log, unix_ms })
    };
    let entries = fs::read_dir(data_dir).into_iter().flatten().flatten();
    let mut found: Vec<Aside> = entries.filter_map(aside).collect();
    found.sort_by_key(|it| it.unix_ms);
    found
}

/// Moves the log and the database into a new directory beside them, so that the node can start
/// without data. The name of the directory begins with `name`. Returns its path. Nothing is
/// deleted.
///
/// # Errors
/// A file cannot be moved. The next start tries again.
pub fn set_aside(data_dir: &Path, name: &str) -> io::Result<PathBuf> {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let name = format!("{name}-{}", since_epoch.as_millis());
    let target = data_dir.join(&name);
    fs::create_dir(&target)?;
    for file in COPIED_FILES.into_iter().filter(|file| data_dir.join(file).exists()) {
        durable::replace(&target, file, &fs::read(data_dir.join(file))?)?;
    }
    durable::replace(data_dir, MARKER_FILE, name.as_bytes())?;
    finish(data_dir).map(|()| target)
}

/// Undoes [`set_aside`]. The data directory must be locked, and hold no log and no database.
pub fn put_back(data_dir: &Path, aside: &Aside) -> io::Result<()> {
    durable::remove(data_dir, quarantine::MARKER_FILE)?;
    // SQLite would take a stray `-wal` file for that of the database that comes back.
    FILES_OF_HISTORY.iter().try_for_each(|file| remove_if_there(&data_dir.join(file)))?;
    durable::replace(data_dir, BACK_MARKER_FILE, aside.name.as_bytes())?;
    finish(data_dir)
}

/// Moves what [`set_aside`] or [`put_back`] has not moved yet, if it was begun.
pub(in crate::node) fn finish(data_dir: &Path) -> io::Result<()> {
    if let Some(target) = dir_named_by(data_dir, MARKER_FILE)? {
        keep_log_on_its_disk(data_dir, &target)?;
        move_files(data_dir, &target, &[], data_dir)?;
        durable::remove(data_dir, MARKER_FILE)?;
    }
    if let Some(source) = dir_named_by(data_dir, BACK_MARKER_FILE)? {
        let log = source.join(WAL_DIR);
        if log.exists() {
            move_files(&source, data_dir, &COPIED_FILES, data_dir)?;
        }
        remove_if_there(&log.join("LOCK"))?;
        remove_if_there(&source.join(diverged_database::REASON_FILE))?;
        // They stay if somebody has put other files there.
        let _ = log.canonicalize().and_then(fs::remove_dir).and_then(|()| remove_if_there(&log));
        let _ = fs::remove_dir(source);
        durable::remove(data_dir, BACK_MARKER_FILE)?;
    }
    Ok(())
}

/// Files cannot be renamed from one file system to another.
fn keep_log_on_its_disk(data_dir: &Path, target: &Path) -> io::Result<()> {
    let log = data_dir.join(WAL_DIR);
    let link = target.join(WAL_DIR);
    if log.metadata()?.dev() == data_dir.metadata()?.dev() || link.is_symlink() {
        return Ok(());
    }
    // An earlier release may have left it, empty.
    if_found(fs::remove_dir(&link))?;
    let name = target.file_name().unwrap_or_default();
    fs::create_dir_all(log.join(name))?;
    fs::create_dir_all(target)?;
    symlink(Path::new("..").join(WAL_DIR).join(name), link)
}

/// The directory that a marker names, if the marker is there.
fn dir_named_by(data_dir: &Path, marker: &str) -> io::Result<Option<PathBuf>> {
    match durable::read_checksummed(data_dir, marker, 1024)? {
        Some(name) if name.is_empty() => Err(io::Error::other(format!(
            "{} is damaged: write the name of the directory into it whose files were being moved",
            data_dir.join(marker).display()
        ))),
        name => Ok(name.map(|name| data_dir.join(name))),
    }
}

/// Moves the files of a history, and `more`. The directory of the log stays, with its lock.
fn move_files(source: &Path, target: &Path, more: &[&str], data_dir: &Path) -> io::Result<()> {
    let log = source.join(WAL_DIR);
    let moved_log = target.join(WAL_DIR);
    fs::create_dir_all(&moved_log)?;
    let mut files: Vec<PathBuf> = FILES_OF_HISTORY.iter().chain(more).map(PathBuf::from).collect();
    for file in fs::read_dir(&log)? {
        let file = Path::new(WAL_DIR).join(file?.file_name());
        if file.extension().is_some_and(|it| it == "wal" || it == "spare") {
            files.push(file);
        }
    }
    // The operator may be root, and the node is not. Anybody else cannot, and need not.
    let owner = fs::metadata(data_dir)?;
    let hand_over = |path: &Path| {
        if path.symlink_metadata().is_ok_and(|it| it.uid() == 0) {
            let _ = lchown(path, Some(owner.uid()), Some(owner.gid()));
        }
    };
    for file in files {
        if_found(fs::rename(source.join(&file), target.join(&file)))?;
        hand_over(&target.join(file));
    }
    for dir in [&log, &moved_log, target, source] {
        hand_over(dir);
        File::open(dir)?.sync_all()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::Node;
    use ferrolite_base::sys::testing::Scratch;

    #[test]
    fn a_start_moves_the_files_that_a_crash_has_left_behind() {
        let scratch = Scratch::new();
        let (dir, target) = (scratch.dir(), scratch.dir().join("overtaken-1"));
        let left = ["db.sqlite-wal", "raft-wal/0000000000000007.wal"];
        [&target, &dir.join(WAL_DIR)].into_iter().for_each(|dir| fs::create_dir(dir).unwrap());
        for file in [target.join(DATABASE_FILE), dir.join(left[0]), dir.join(left[1])] {
            fs::write(file, "data").unwrap();
        }
        fs::write(dir.join(MARKER_FILE), "overtaken-1").unwrap();
        let _lock = Node::lock(dir).unwrap();
        assert!(!Node::exists(dir).unwrap() && !dir.join(MARKER_FILE).exists());
        assert!(left.iter().chain([&DATABASE_FILE]).all(|name| target.join(name).exists()));
    }

    #[test]
    fn a_start_puts_back_the_rest_of_the_files_after_a_crash() {
        let scratch = Scratch::new();
        let dir = scratch.dir();
        let files = [DATABASE_FILE, "raft-wal/1.wal", IDENTITY_FILE, quarantine::MARKER_FILE];
        fs::create_dir(dir.join(WAL_DIR)).unwrap();
        files.iter().for_each(|file| fs::write(dir.join(file), "old").unwrap());
        let aside = set_aside(dir, "diverged").unwrap();
        COPIED_FILES.iter().for_each(|file| fs::write(dir.join(file), "new").unwrap());
        fs::write(dir.join(BACK_MARKER_FILE), &list(dir)[0].name).unwrap();
        fs::rename(aside.join(DATABASE_FILE), dir.join(DATABASE_FILE)).unwrap();
        let _lock = Node::lock(dir).unwrap();
        assert_eq!(files.map(|file| fs::read_to_string(dir.join(file)).unwrap()), ["old"; 4]);
        assert!(!aside.exists() && !dir.join(BACK_MARKER_FILE).exists());
    }
}
