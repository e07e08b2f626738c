//! The applier's database: a writer that can be replaced by a writer on another file.

use super::repair::diverged_database::Repair;
use super::repair::quarantine::Quarantine;
use super::space::Disk;
use ferrolite_sql::transfer::swap::dir_of;
use ferrolite_sql::transfer::writer::{INCOMING_FILE, discard};
use ferrolite_sql::{Fatal, Incoming, Item, Writer, WriterOptions};
use raft::{ClusterId, LogId, SnapshotMeta};
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};

/// The writer is missing only while the database is replaced. If that fails, the process ends.
pub struct Database {
    writer: Option<Writer>,
    path: PathBuf,
    options: WriterOptions,
    disk: Disk,
    /// It has acknowledged no write, so nothing is lost when it is replaced.
    is_edge: bool,
    /// The next replacement is a placeholder.
    is_vacating: bool,
}

impl Database {
    pub fn new(writer: Writer, options: WriterOptions) -> Self {
        let path = writer.path().to_owned();
        let writer = Some(writer);
        let disk = Disk::default();
        Database { writer, path, options, disk, is_edge: false, is_vacating: false }
    }

    /// Unlike the writer's, it is known after a failed exchange too.
    pub(super) fn file(&self) -> &Path {
        &self.path
    }

    /// What is set aside must leave this disk its free space.
    pub(super) fn on_disk(self, disk: Disk) -> Self {
        Database { disk, ..self }
    }

    pub(super) fn of_edge_replica(self) -> Self {
        Database { is_edge: true, ..self }
    }

    /// See [`Writer::replace_with`]. A database that is in quarantine is set aside first.
    ///
    /// # Errors
    /// The process must stop.
    pub fn replace_with(&mut self, incoming: Incoming) -> Result<(), Fatal> {
        self.replace(incoming, None)
    }

    /// Like `replace_with`. A database with this `damage` is set aside too.
    pub(super) fn replace(
        &mut self,
        incoming: Incoming,
        damage: Option<String>,
    ) -> Result<(), Fatal> {
        let repair = self.repair().or_else(|| Some(Repair::new(dir_of(&self.path), &damage?)));
        let mut repair = repair.filter(|_| !self.is_edge);
        let writer = self.writer.take().expect("an exchange that failed was the last");
        let is_vacating = std::mem::take(&mut self.is_vacating);
        let keep = || {
            if let Some(repair) = &mut repair {
                repair.keep(&self.disk);
            }
            let dir = dir_of(&self.path);
            // Without the old pages, all of the snapshot is sent. An earlier attempt may have more.
            let incoming = dir.join(INCOMING_FILE);
            let bytes = |path: &Path| path.metadata().map_or(0, |file| file.len());
            if is_vacating && bytes(&self.path) > bytes(&incoming) && discard(dir).is_ok() {
                let _ = std::fs::rename(&self.path, incoming);
            }
        };
        self.writer = Some(writer.replace_after(incoming, &self.options, keep)?);
        if let Some(repair) = repair {
            repair.finish();
        }
        Ok(())
    }

    /// What must replace this database next, so that its file becomes the incoming snapshot.
    pub(super) fn begin_vacating(&mut self, meta: &SnapshotMeta) -> Result<Incoming, Fatal> {
        let membership = (meta.membership_index, &meta.membership.encode()[..]);
        self.placeholder(meta.last, membership).inspect(|_| self.is_vacating = true)
    }

    /// `None`: nothing is lost if this database is replaced. It goes by the marker on disk, so that
    /// it also holds for a load that a start replays.
    fn repair(&self) -> Option<Repair> {
        let dir = dir_of(self.path());
        let why = match Quarantine::open(dir) {
            Ok(quarantine) if quarantine.is_vacated() => return None,
            Ok(quarantine) => quarantine.why()?,
            Err(error) => format!("it may have diverged: {error}"),
        };
        let repair = Repair::new(dir, &why);
        // A crash just after a repair leaves the marker on the good database.
        let is_fresh = self.installed_snapshot() == Ok(Some(self.applied().id));
        // So does `-rejoin` on the empty one.
        let is_empty = self.applied().id == LogId::default();
        if is_empty || (is_fresh && repair.repeats_last()) {
            return None;
        }
        Some(repair)
    }

    /// See [`Writer::set_cluster`].
    pub(super) fn set_cluster(&mut self, cluster: ClusterId) -> Result<(), Fatal> {
        self.options.cluster = cluster;
        self.deref_mut().set_cluster(cluster)
    }

    /// The next replacement is a database of this cluster.
    pub(super) fn expect_cluster(&mut self, cluster: ClusterId) {
        self.options.cluster = cluster;
    }

    pub fn options(&self) -> &WriterOptions {
        &self.options
    }

    /// Closes the database and opens it again, as a node does that is started with or without
    /// `-fk`.
    ///
    /// # Errors
    /// The process must stop.
    pub fn reopen(&mut self, foreign_keys: bool) -> Result<(), Fatal> {
        self.options.foreign_keys = foreign_keys;
        self.writer = None;
        self.writer = Some(Writer::open(&self.path, &self.options)?);
        Ok(())
    }

    /// Applies one entry of any kind. For a start, when nobody reads and nobody waits for the
    /// outcome.
    ///
    /// # Errors
    /// The process must stop.
    pub fn apply(&mut self, id: LogId, item: Item) -> Result<(), Fatal> {
        match self.take_load(id, &item)? {
            Some(incoming) => self.replace_with(incoming),
            None => self.apply_batch(&[(id, item)]).map(drop),
        }
    }
}

impl Deref for Database {
    type Target = Writer;

    fn deref(&self) -> &Writer {
        self.writer.as_ref().expect("an exchange that failed was the last")
    }
}

impl DerefMut for Database {
    fn deref_mut(&mut self) -> &mut Writer {
        self.writer.as_mut().expect("an exchange that failed was the last")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::command::{Action, Command, LoadChunk, LoadCommit};
    use ferrolite_sqlite::{Access, Connection};
    use raft::{Index, Term};

    /// What an operator recovers by hand may end with a load.
    #[test]
    fn entries_that_exchange_the_database_are_applied_like_all_others() {
        let dir = std::env::temp_dir().join(format!("ferrolite-database-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let loaded = dir.join("loaded");
        Connection::open(&loaded, Access::ReadWrite, None)
            .unwrap()
            .execute("CREATE TABLE t(x)")
            .unwrap();
        let bytes = std::fs::read(&loaded).unwrap();
        let commit = LoadCommit {
            load: 1,
            chunks: 1,
            bytes: bytes.len() as u64,
            hash: *blake3::hash(&bytes).as_bytes(),
        };
        let options = WriterOptions { foreign_keys: false, cluster: ClusterId(1) };
        let writer = Writer::open(&dir.join("db.sqlite"), &options).unwrap();
        let mut database = Database::new(writer, options);
        let chunk = Action::LoadChunk(LoadChunk { load: 1, number: 0, bytes });
        for (index, action) in (1..).zip([chunk, Action::LoadCommit(commit), Action::Barrier]) {
            let id = LogId { term: Term(1), index: Index(index) };
            database
                .apply(
                    id,
                    Item::Command(Command { unix_time_us: 1, seed: 1, action, request: None }),
                )
                .unwrap();
            assert_eq!(database.applied().id, id);
        }
        assert_eq!(
            database
                .connection()
                .query_texts("SELECT name FROM sqlite_schema WHERE name = 't'")
                .unwrap(),
            ["t"]
        );
        drop(database);
        std::fs::remove_dir_all(&dir).unwrap();
    }
}
