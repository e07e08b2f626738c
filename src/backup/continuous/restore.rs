//! Makes a new data directory of a backup, for `ferrolite restore`. Runs on the main thread; no
//! node runs in this process.

use super::recovery::{self, Recovered};
use super::restored::Target;
use super::source::{Source, Wanted};
use crate::backup::slips;
use crate::backup::storage::Location;
use crate::config::ExtensionsConfig;
use crate::config::command_line::say;
use crate::db::extensions;
use crate::db::sqlite::keep_temporary_files_in;
use crate::sys::cancel::Cancel;
use std::path::{Path, PathBuf};

/// Which state is to be restored, and what that needs.
pub struct Wish {
    pub source: String,
    pub wanted: Wanted,
    pub extensions: ExtensionsConfig,
}

pub(super) fn find(source: &str) -> Result<Source, String> {
    let location = Location::from_text(source)?;
    let slips = match source.ends_with(".json") {
        true => slips::of_destination(Path::new(source)),
        false => location.unused_credentials(),
    };
    slips.iter().for_each(|slip| say(format_args!("Attention: {slip}.")));
    let source = Source::find(&location, &Cancel::default())?;
    source.warning().into_iter().for_each(say);
    Ok(source)
}

pub fn restore(wish: &Wish, path: &Path) -> Result<(), String> {
    let source = find(&wish.source)?;
    let choice = source.choose(&wish.wanted).map_err(|why| why + "\nNothing was restored.")?;
    let target = Target::create(path).map_err(|trouble| trouble.to_string())?;
    keep_temporary_files_in(path);
    let dir = target.work_dir();
    load_extensions(wish, &dir)?;
    let Recovered { database, what, difference } =
        recovery::of_choice(&source, &choice, wish.wanted.moment, &dir, &|line| say(line))?;
    target.finish(database, &source.origin()).map_err(|trouble| trouble.to_string())?;
    say(format_args!("Restored: {what}"));
    say(format_args!("Next: ferrolite serve {}", path.display()));
    difference.map_or(Ok(()), Err)
}

/// The log may have used several versions of a library, all under the same name. So each path is
/// taken for itself first.
pub(super) fn load_extensions(wish: &Wish, dir: &Path) -> Result<(), String> {
    let ExtensionsConfig { paths, trusted } = &wish.extensions;
    let provide = |paths: &[PathBuf]| extensions::provide(dir, paths, trusted).map(drop);
    for path in paths.chunks(1) {
        // It may need symbols of another path. The last call reports what is wrong.
        let _ = provide(path);
    }
    provide(paths)
}
