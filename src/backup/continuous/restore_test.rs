//! Fetches a base backup again, makes a database of it, and compares that with the one of
//! the leader: only a restored backup is one.

use super::base::{self, Description, Pace};
use super::name::BaseName;
use crate::backup::destination::{Destination, RestoreError, on_disk};
use crate::backup::work_dir::WorkDir;
use crate::db::{Fatal, HashSource, check_integrity};
use crate::sys::machine::disk;
use crate::sys::machine::unnamed::FREE_BYTES_MIN;
use crate::text::size::friendly;
use std::path::Path;
use std::sync::atomic::AtomicBool;

/// Restores the base backup into a file in `dir`. Each page must be the one that was copied, SQLite
/// must find no fault in the whole, and the content must be that of the leader at this entry. Needs
/// free space for the database. Returns the size of the objects that were read.
///
/// # Errors
/// [`RestoreError::Bad`]: this base backup must not be used. Otherwise it could not be tested now.
pub fn run(
    destination: &Destination,
    name: &BaseName,
    dir: &Path,
    pace: Pace,
) -> Result<u64, RestoreError> {
    let bad = |text: String| RestoreError::Bad { name: name.text(), text };
    let description = Description::fetch(destination, name)?;
    let needed = description.meta.bytes() + FREE_BYTES_MIN;
    if disk::free_bytes(dir).map_err(on_disk)? < needed {
        let (dir, needed) = (dir.display(), friendly(needed));
        let text =
            format!("{dir} lacks the free space to restore {}: it needs {needed}", name.text());
        return Err(RestoreError::Failed(text));
    }
    let work = WorkDir::create(dir).map_err(on_disk)?;
    let restored = base::restore(destination, name, &description, &work.path, pace, |_| {})?;
    let unsound = |fatal: Fatal| RestoreError::of_file(&name.text(), fatal);
    check_integrity(&restored.path).map_err(unsound)?;
    let mut source = HashSource::pin(&restored.path).map_err(unsound)?;
    if pace == Pace::Full {
        source = source.without_pauses();
    }
    match source.hash(&AtomicBool::new(false)).map_err(unsound)? == Some(description.content) {
        true => Ok(description.bytes()),
        false => Err(bad(format!(
            "it can be restored, but its content is not that of the database at entry {}: it was changed before it was sent",
            name.applied.index
        ))),
    }
}
