//! Makes a database file of a backup in SQL, for the ways in that replace the whole database. The
//! SQL runs on a private database, through the same entries as `/db/load` writes.

use super::error::{LoadError, invalid};
use super::{ADVICE_JOINED, LoadSource, PACKED_START_BYTES, Sections, Staging, is_joined_text};
use crate::language::split;
use crate::language::tokens::begins_with;
use crate::transfer::swap::remove_database;
use crate::{Fatal, Item, Writer, WriterOptions};
use ferrolite_base::command::{
    Action, Command, Extensions, FeatureLevel, Settings, StatementResult, Zone,
};
use ferrolite_base::sys::machine::loans::Loan;
use ferrolite_base::sys::machine::writeback::free;
use ferrolite_base::sys::{clock, random};
use raft::{ClusterId, LogId, Term};
use std::fs::File;
use std::path::Path;

/// The name of the private database, in the data directory.
pub(super) const FILE: &str = "db.sqlite.loaded-sql";
const CACHE_BYTES: usize = 8 * 1024 * 1024;
/// Each time costs a sync.
const FREED_BYTES_MIN: u64 = 8 * 1024 * 1024;
/// The default of `-write-steps-max`, so that SQL without an end fails.
const STEPS_MAX: u64 = 10_000_000_000;

/// Whether a file is SQL that can make a database, by its first [`PACKED_START_BYTES`].
pub fn is_sql(start: &[u8]) -> bool {
    const FIRST: [&str; 7] =
        ["pragma", "begin", "savepoint", "create", "drop", "select", "analyze"];
    let text = encoding_rs::UTF_8.decode(start).0;
    // A comment may be of any length.
    ["--", "/*"].iter().any(|it| text.trim_start().starts_with(it)) || begins_with(&text, &FIRST)
}

impl LoadSource {
    fn is_sql(&self) -> bool {
        let mut start = vec![0; self.bytes().min(PACKED_START_BYTES as u64) as usize];
        self.read_at(0, &mut start).is_ok() && is_sql(&start)
    }

    /// The database that a backup in SQL describes, as a file in `dir`. Everything else stays as
    /// it is. Only one may be made in a directory at a time.
    ///
    /// # Errors
    /// The SQL fails, or the disk is full.
    pub fn into_database(
        self,
        dir: &Path,
        used: &Extensions,
        zone: &Zone,
    ) -> Result<LoadSource, LoadError> {
        if !self.is_sql() {
            return Ok(self);
        }
        self.check_space_for_sql(dir)?;
        let path = dir.join(FILE);
        let on_disk = |cause| LoadError::File { path: path.clone(), cause };
        remove_database(&path).map_err(on_disk)?;
        let made =
            run(&self, &path, used, zone, |_| ()).and_then(|()| File::open(&path).map_err(on_disk));
        remove_database(&path).map_err(on_disk)?;
        let file = made?;
        Loan::new(dir).until_closed(&file).map_err(on_disk)?;
        Ok(LoadSource::File { bytes: file.metadata().map_err(on_disk)?.len(), file })
    }
}

/// If the file at `path` is a backup in SQL, replaces it by its database. The text gives up its
/// space as it is read.
pub(super) fn convert(path: &Path, used: &Extensions) -> Result<(), LoadError> {
    let file = File::options().read(true).write(true).open(path)?;
    let source = LoadSource::File { file: file.try_clone()?, bytes: file.metadata()?.len() };
    if !source.is_sql() {
        return Ok(());
    }
    let made = path.with_file_name(FILE);
    let mut freed = 0;
    let give_up = |read: u64| {
        if read - freed >= FREED_BYTES_MIN || read == source.bytes() {
            free(&file, freed, read - freed);
            freed = read;
        }
    };
    remove_database(&made)?;
    // No cluster exists yet. Unless a flag sets another zone, it will take this one.
    let zone = Zone::of_machine().unwrap_or_default();
    let converted =
        run(&source, &made, used, &zone, give_up).and_then(|()| Ok(std::fs::rename(&made, path)?));
    remove_database(&made)?;
    converted
}

/// `has_read` hears how much of the source is not needed any more.
fn run(
    source: &LoadSource,
    path: &Path,
    extensions: &Extensions,
    zone: &Zone,
    mut has_read: impl FnMut(u64),
) -> Result<(), LoadError> {
    let options = WriterOptions { foreign_keys: false, cluster: ClusterId(1) };
    let mut writer = Writer::open(path, &options)?;
    let settings = Settings { zone: zone.clone(), ..Settings::new(FeatureLevel::NEWEST, false) };
    apply(&mut writer, Action::Configure(settings))?;
    apply(&mut writer, Action::UseExtensions(extensions.clone()))?;
    // The cache of the memory budget belongs to the node's own database.
    writer.applier.resize_cache(CACHE_BYTES)?;
    let mut sections = Sections::new(source);
    let mut staging = Staging::new(1);
    let mut is_backup = false;
    while let Some(section) = sections.next_section()? {
        // Without a comment, it loses no statement.
        if !is_backup && section.sql.contains("--") && is_joined_text(&section.sql) {
            return invalid(format!("the SQL has lost the ends of its lines: {ADVICE_JOINED}"));
        }
        // The dump of an empty database has only its transaction.
        is_backup =
            is_backup || split::each(&section.sql).any(|it| begins_with(it, &["begin", "create"]));
        section.parts().try_for_each(|part| apply(&mut writer, staging.chunk(part)))?;
        has_read(sections.offset());
    }
    if !is_backup {
        return invalid("the SQL creates nothing, so it is not a backup");
    }
    apply(&mut writer, staging.script(STEPS_MAX))?;
    Ok(writer.checkpoint()?)
}

fn apply(writer: &mut Writer, action: Action) -> Result<(), LoadError> {
    let id = LogId { term: Term(1), index: writer.applied().id.index.next() };
    let unix_time_us = clock::wall_us();
    let seed = random::u64().map_err(|error| Fatal::new(format!("no random numbers: {error}")))?;
    let item = Item::Command(Command { unix_time_us, seed, action, request: None });
    let applied = writer.apply_batch(&[(id, item)]);
    let tidied = applied.and_then(|outcomes| writer.tidy_up(false).map(|()| outcomes));
    let mut outcome = tidied?.remove(0);
    match outcome.results.pop() {
        Some(StatementResult::Error { text, .. }) => invalid(format!("the SQL has failed: {text}")),
        _ => outcome.request_error.map_or(Ok(()), invalid),
    }
}
