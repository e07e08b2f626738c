//! Makes a new data directory of a backup, for `ferrolite restore`. Runs on the main thread; no
//! node runs in this process.

use super::data_dir::Target;
use super::inventory::{Inventory, RestoreTarget};
use super::output::Output;
use super::recovery::{self, Recovered};
use crate::backup::encryption::Keys;
use crate::backup::error::{BackupError, Context};
use crate::backup::periodic::settings::read_keys;
use crate::backup::storage::Location;
use crate::backup::warnings;
use crate::backup::work_dir::{self, WorkDir};
use ferrolite_base::config::ExtensionsConfig;
use ferrolite_base::config::command_line::say;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_sql::extensions;
use ferrolite_sqlite::keep_temporary_files_in;
use std::path::{Path, PathBuf};

/// Which state is to be restored, and what that needs.
pub struct RestoreOptions {
    pub source: String,
    /// Replaces the identity file of a configuration file.
    pub identity: Option<PathBuf>,
    pub wanted: RestoreTarget,
    pub extensions: ExtensionsConfig,
}

pub(super) fn find(options: &RestoreOptions) -> Result<Inventory, BackupError> {
    find_with(options, &Output::new(false))
}

pub(super) fn find_with(
    options: &RestoreOptions,
    output: &Output,
) -> Result<Inventory, BackupError> {
    let source = &options.source;
    let location = Location::from_text(source).map_err(BackupError::other)?;
    let is_configuration = Location::is_configuration(source);
    let warnings = match is_configuration {
        true => warnings::of_destination(Path::new(source)),
        false => {
            location.unused_credentials().into_iter().chain(Location::undecoded(source)).collect()
        }
    };
    warnings.iter().for_each(|warning| output.note(format_args!("Warning: {warning}.")));
    let keys = match &options.identity {
        Some(path) => Keys::of_identity_file(path)?,
        None if is_configuration => {
            read_keys("configuration", Path::new(source)).map_err(BackupError::other)?
        }
        None => Keys::default(),
    };
    let mut inventory = Inventory::find(&location, &keys, &Cancel::default())?;
    inventory.read_restore_tests()?;
    if let Some(warning) = inventory.warning() {
        output.note(warning);
    }
    Ok(inventory)
}

pub fn restore(options: &RestoreOptions, path: &Path) -> Result<(), BackupError> {
    let inventory = find(options)?;
    let choice = inventory.choose(&options.wanted).advise("\nNothing was restored.")?;
    let target = Target::create(path)?;
    keep_temporary_files_in(path);
    let dir = target.work_dir();
    load_extensions(options, &dir)?;
    let recovered =
        recovery::of_choice(&inventory, &choice, options.wanted.moment, &dir, &|line| say(line));
    let Recovered { database, what, difference } = match recovered {
        Err(error) if error.is_key() => Err(error).advise("\nNothing was restored."),
        recovered => recovered,
    }?;
    let fork = inventory.fork_point(&choice, database.applied().id.index);
    target.finish(database, &inventory.origin_of(&choice), fork)?;
    say(format_args!("Restored: {what}"));
    difference.map(BackupError::Failed).map_or(Ok(()), Err)
}

/// A directory in `TMPDIR`, for a command that restores a database only to read it.
pub(super) fn temporary_work_dir() -> Result<WorkDir, BackupError> {
    let temporary = std::env::temp_dir();
    // A file of somebody else may be in the way of this, but not of the work.
    let _ = work_dir::clear(&temporary);
    let work = WorkDir::create(&temporary).context(temporary.display());
    work.advise(": name a writable directory in TMPDIR")
}

/// The log may have used several versions of a library, all under the same name. So each path is
/// taken for itself first.
pub(super) fn load_extensions(options: &RestoreOptions, dir: &Path) -> Result<(), BackupError> {
    let ExtensionsConfig { paths, trusted } = &options.extensions;
    let provide = |paths: &[PathBuf]| extensions::provide(dir, paths, trusted).map(drop);
    for path in paths.chunks(1) {
        // It may need symbols of another path. The last call reports what is wrong.
        let _ = provide(path);
    }
    provide(paths).map_err(BackupError::other)
}
