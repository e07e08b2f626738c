//! Makes a data directory of a restored database, with which a new cluster begins.
//!
//! Everything is put together in a directory inside. It stays until the files have been moved up.
//! So after a crash it tells that they must not be used.

use crate::backup::destination::fatal;
use crate::backup::error::BackupError::{self, Failed};
use crate::backup::error::Context;
use crate::backup::files::holds_only;
use crate::backup::lineage::{ORIGIN_FILE, Origin};
use ferrolite_base::sys::files::{if_found, remove_if_there};
use ferrolite_base::sys::random;
use ferrolite_replica::node::database::Database;
use ferrolite_replica::node::history::epoch::{Cause, Epoch, Forks};
use ferrolite_replica::node::startup::open::{DATABASE_FILE, WAL_DIR, create_data_dir};
use ferrolite_replica::node::upgrade::first_settings;
use ferrolite_sql::{Writer, WriterOptions};
use raft::disk::FsDisk;
use raft::wal::{Batch, Wal, WalOptions};
use raft::{ClusterId, HardState, LogId};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Where a restore puts the database together.
pub const WORK_DIR: &str = "restore.tmp";

/// Why a node must not be started on its directory.
pub fn refusal(dir: &Path) -> Option<String> {
    dir.join(WORK_DIR).exists().then(|| {
        format!("a restore into {} did not finish: run ferrolite restore again", dir.display())
    })
}

/// The new data directory. What is unfinished in it is removed when this is dropped.
pub struct Target {
    dir: PathBuf,
    existed: bool,
}

impl Target {
    /// # Errors
    /// The directory holds something, or cannot be created.
    pub fn create(dir: &Path) -> Result<Target, BackupError> {
        let failed = &format!("{} cannot be created", dir.display());
        let existed = dir.exists();
        // A restore that was killed leaves these.
        let left: &[&str] = match dir.join(WORK_DIR).exists() {
            true => &[WORK_DIR, DATABASE_FILE, WAL_DIR, ORIGIN_FILE, first_settings::FILE],
            false => &[],
        };
        if existed && !holds_only(dir, left).context(failed)? {
            return Err(Failed(format!(
                "{} is not empty: name a new directory, or stop its node and move its contents away",
                dir.display()
            )));
        }
        create_data_dir(dir).context(failed)?;
        let target = Target { dir: dir.to_owned(), existed };
        target.clear().context(failed)?;
        std::fs::create_dir(target.work_dir()).context(failed)?;
        Ok(target)
    }

    /// Where to put the database together. It may hold files of an earlier attempt.
    pub fn work_dir(&self) -> PathBuf {
        self.dir.join(WORK_DIR)
    }

    /// The work directory goes last: while it is there, no node starts here.
    fn clear(&self) -> io::Result<()> {
        if !self.work_dir().exists() {
            return Ok(());
        }
        remove_if_there(&self.dir.join(ORIGIN_FILE))?;
        remove_if_there(&self.dir.join(first_settings::FILE))?;
        remove_if_there(&self.dir.join(DATABASE_FILE))?;
        if_found(std::fs::remove_dir_all(self.dir.join(WAL_DIR)))?;
        if_found(std::fs::remove_dir_all(self.work_dir())).map(drop)
    }

    /// Makes the database the beginning of a new cluster, whose only member is the node that is
    /// started here first. Durable on return.
    /// `forks`: how far the database is known to hold the old history.
    pub fn finish(
        self,
        mut database: Database,
        origin: &Origin,
        forks: Forks,
    ) -> Result<(), BackupError> {
        let on_disk = "the restored files cannot be saved";
        let cluster = ClusterId(random::u128().context(on_disk)?);
        let applied = database.begin_cluster(cluster).map_err(fatal)?;
        database.checkpoint_for_stop().map_err(fatal)?;
        let settings = database.settings();
        drop(database);
        let work = self.work_dir();
        create_log(&work.join(WAL_DIR), cluster, applied)
            .context("the raft log cannot be created")?;
        let keep = || {
            File::open(work.join(DATABASE_FILE))?.sync_all()?;
            Epoch { forks, ..origin.epoch(cluster, Cause::Restore) }.write(&work)?;
            if !settings.level.logs_settings() {
                let name = first_settings::FILE;
                // Without a note of `adopt`, a log was replayed, with the `-fk` that it records.
                if if_found(std::fs::rename(work.join(name), self.dir.join(name)))?.is_none() {
                    first_settings::note_restore(&self.dir, Some(&settings))?;
                }
            }
            for name in [ORIGIN_FILE, WAL_DIR, DATABASE_FILE] {
                std::fs::rename(work.join(name), self.dir.join(name))?;
            }
            File::open(&self.dir)?.sync_all()?;
            std::fs::remove_dir_all(&work)?;
            File::open(&self.dir)?.sync_all()
        };
        keep().context(on_disk)
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        let _ = self.clear();
        if !self.existed {
            // It fails if the restore has succeeded, as it should.
            let _ = std::fs::remove_dir(&self.dir);
        }
    }
}

/// A log that begins after `applied`.
fn create_log(dir: &Path, cluster: ClusterId, applied: LogId) -> Result<(), BackupError> {
    let salt = random::u64()?;
    let disk = Arc::new(FsDisk::open(dir).map_err(BackupError::other)?);
    let create = || {
        let (mut wal, _) = Wal::create(disk, cluster, &WalOptions::new(None, salt))?;
        let hard_state = HardState { term: applied.term, voted_for: None };
        wal.append(&Batch { hard_state: Some(&hard_state), ..Batch::default() })?;
        wal.sync()?;
        wal.reset_to(applied)?;
        wal.close()
    };
    create().map_err(BackupError::other)
}

/// Makes a database of the SQLite file or the dump that was unpacked into `dir`, with the checks
/// that hold for files of clients.
///
/// # Errors
/// The file is no sound database, or the machine failed.
pub fn adopt(dir: &Path, warn: &dyn Fn(&str)) -> Result<Database, BackupError> {
    let options = WriterOptions { foreign_keys: false, cluster: ClusterId(1) };
    let writer = Writer::open(&dir.join(DATABASE_FILE), &options).map_err(fatal)?;
    let mut database = Database::new(writer, options);
    let (incoming, source) = database.adopt(warn).map_err(BackupError::other)?;
    first_settings::note_restore(dir, source.as_ref()).context(dir.display())?;
    database.replace_with(incoming).map_err(fatal)?;
    Ok(database)
}
