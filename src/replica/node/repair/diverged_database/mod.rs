//! Keeps a database that is replaced while it is in quarantine: it may hold rows that no other
//! replica has. Runs on the applier thread, or before there is one; any thread reads the alarms.
//!
//! Each repair makes a directory `diverged-MILLISECONDS` in the data directory, and the alarm lasts
//! as long as that exists. It holds `db.sqlite`, if the disk allowed, and the text file `reason`:
//! one line on why the database was replaced and, if it was not kept, one on why not.
//!
//! The kept file is a hard link to the closed database, made before the new one takes its name. So
//! it needs neither time nor more space, and no crash finds the database under neither name. If
//! another process has prevented the last checkpoint, the WAL is kept beside it in the same way.

use crate::node::space::Disk;
use crate::node::startup::open::DATABASE_FILE;
use ferrolite_base::sys::machine::sparse;
use ferrolite_base::text::size::friendly;
use ferrolite_sql::transfer::swap::{filled_wal, step, sync_dir};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

const PREFIX: &str = "diverged-";
/// The directory has this name until it is complete.
const UNFINISHED_DIR: &str = "diverged.tmp";
pub(in crate::node) const REASON_FILE: &str = "reason";

/// One replacement of a database that is in quarantine.
pub(in crate::node) struct Repair {
    data_dir: PathBuf,
    /// Where the database is kept.
    dir: PathBuf,
    why: String,
    /// Why nothing was kept, as long as that could not be written down.
    unrecorded: Option<io::Error>,
}

impl Repair {
    /// `why`: the reason for the quarantine.
    pub(in crate::node) fn new(data_dir: &Path, why: &str) -> Repair {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        // The clock may have gone back.
        let next = repairs(data_dir).last().map_or(0, |(newest, _)| u128::from(*newest) + 1);
        let dir = data_dir.join(format!("{PREFIX}{}", now.max(next)));
        Repair { data_dir: data_dir.to_owned(), dir, why: why.replace('\n', " "), unrecorded: None }
    }

    /// Whether the last repair had the same reason.
    pub(in crate::node) fn repeats_last(&self) -> bool {
        repairs(&self.data_dir).last().is_some_and(|(_, dir)| reasons(dir).0 == self.why)
    }

    /// Sets the database aside, which must be closed. A failure does not stop the repair. The
    /// caller syncs the data directory.
    pub(in crate::node) fn keep(&mut self, disk: &Disk) {
        if let Err(cause) = self.try_keep(disk) {
            let _ = fs::remove_dir_all(self.data_dir.join(UNFINISHED_DIR));
            log::error!(target: "store", "the database is replaced, and the old one was not kept: {cause}");
            self.unrecorded = self.record_loss(&cause).is_err().then_some(cause);
            return;
        }
        log::warn!(target: "store", "the database is replaced, and the old one is kept in {}", self.dir.display());
    }

    /// The old database is gone, so a disk that was full has space for the alarm now.
    pub(in crate::node) fn finish(self) {
        if let Some(Err(error)) = self.unrecorded.as_ref().map(|cause| self.record_loss(cause)) {
            log::warn!(target: "store", "{} cannot be written: {error}", self.dir.display());
        }
    }

    fn try_keep(&self, disk: &Disk) -> io::Result<()> {
        let database = self.data_dir.join(DATABASE_FILE);
        let bytes = sparse::allocated_bytes(&fs::metadata(&database)?);
        // Repairs that repeat must not use up the space for the next snapshot.
        let has_earlier =
            repairs(&self.data_dir).iter().any(|(_, dir)| dir.join(DATABASE_FILE).exists());
        let spare = if has_earlier { bytes } else { 0 };
        check_space(disk, spare)?;
        let unfinished = self.data_dir.join(UNFINISHED_DIR);
        fs::create_dir(&unfinished)?;
        write_reasons(&unfinished, &self.why)?;
        step(&self.data_dir);
        for file in filled_wal(&database).into_iter().chain([database]) {
            let kept = unfinished.join(file.file_name().unwrap_or_default());
            if fs::hard_link(&file, &kept).is_err() {
                // Not every file system has links.
                check_space(disk, spare + fs::metadata(&file)?.len())?;
                fs::copy(&file, &kept)?;
            }
            File::open(&kept)?.sync_all()?;
        }
        sync_dir(&unfinished)?;
        step(&self.data_dir);
        fs::rename(&unfinished, &self.dir)
    }

    fn record_loss(&self, cause: &io::Error) -> io::Result<()> {
        fs::create_dir_all(&self.dir)?;
        write_reasons(&self.dir, &format!("{}\n{cause}", self.why))?;
        sync_dir(&self.dir)?;
        sync_dir(&self.data_dir)
    }
}

/// Fails if the node would be short of space with `bytes` less.
fn check_space(disk: &Disk, bytes: u64) -> io::Result<()> {
    let needed = disk.min_bytes().saturating_add(bytes);
    match disk.free_bytes().filter(|free| *free < needed) {
        None => Ok(()),
        Some(free) => Err(io::Error::other(format!(
            "the disk has {} free and needs {}",
            friendly(free),
            friendly(needed)
        ))),
    }
}

/// `dir` is where `set_aside` has put a database, under the name `diverged`.
pub(crate) fn write_reasons(dir: &Path, lines: &str) -> io::Result<()> {
    let mut file = File::create(dir.join(REASON_FILE))?;
    file.write_all(format!("{lines}\n").as_bytes())?;
    file.sync_all()
}

/// Why the database was replaced, and why it was not kept.
fn reasons(dir: &Path) -> (String, String) {
    let text = fs::read_to_string(dir.join(REASON_FILE)).unwrap_or_default();
    let line = |at| text.lines().nth(at).unwrap_or("reason unknown").to_owned();
    (line(0), line(1))
}

/// The directories of repairs and their numbers, oldest first.
fn repairs(data_dir: &Path) -> Vec<(u64, PathBuf)> {
    let numbered = |entry: fs::DirEntry| {
        let number = entry.file_name().to_str()?.strip_prefix(PREFIX)?.parse().ok()?;
        Some((number, entry.path()))
    };
    let entries = fs::read_dir(data_dir).into_iter().flatten().flatten();
    let mut found: Vec<_> = entries.filter_map(numbered).collect();
    found.sort();
    found
}

/// Undoes a repair that a crash has interrupted before the database was replaced. What it has kept
/// is then still the file in use, and would change with it. Call it before the database is opened.
pub(in crate::node) fn discard_interrupted(data_dir: &Path) -> io::Result<()> {
    let identity = |dir: &Path| {
        fs::symlink_metadata(dir.join(DATABASE_FILE)).ok().map(|file| (file.dev(), file.ino()))
    };
    let in_use = identity(data_dir);
    let unfinished = data_dir.join(UNFINISHED_DIR);
    if unfinished.exists() {
        fs::remove_dir_all(&unfinished)?;
    }
    for (_, dir) in repairs(data_dir) {
        if in_use.is_some() && identity(&dir) == in_use {
            // In one step, or another crash could leave an alarm that nothing was kept.
            fs::rename(&dir, &unfinished)?;
            sync_dir(data_dir)?;
            fs::remove_dir_all(&unfinished)?;
        }
    }
    Ok(())
}

/// One alarm for each repair whose directory the operator has not removed.
pub(crate) fn alarms(data_dir: &Path) -> Vec<String> {
    let alarm = |(_, dir): (u64, PathBuf)| {
        let dir = std::path::absolute(&dir).unwrap_or(dir);
        let (why, cause) = reasons(&dir);
        let kept = dir.join(DATABASE_FILE);
        let outcome = match kept.exists() {
            true => format!(
                "The old one is kept as {} and may hold rows that the cluster lacks",
                kept.display()
            ),
            false => format!("The old one was not kept ({cause})"),
        };
        format!(
            "this node's database was replaced ({why}). {outcome}. To end this alarm, remove the directory {}",
            dir.display()
        )
    };
    repairs(data_dir).into_iter().map(alarm).collect()
}

#[cfg(test)]
mod tests;
