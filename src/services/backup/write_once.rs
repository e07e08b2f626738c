//! Backups in a destination that refuses to replace or delete an object, as a locked bucket does
//! while the object is young. **No backup depends on replacing or deleting anything:**
//!
//! | object | if the destination refuses |
//! |---|---|
//! | a part, a description, a segment, a marker | its name stands for its content, so the one that is there counts |
//! | the record of a timeline | the new content gets a name of its own, and readers take the latest |
//! | a periodic backup without a time in its name | it gets a name with a time for this round, if the service names a lock |
//! | one that has expired | it stays until a later round of retention, which begins with the oldest |
//!
//! Services report a lock in many ways, and some like missing rights. So where either name
//! serves all readers, an upload asks only whether the object is there.
//! Object Lock of S3 refuses nothing, because it keeps versions.

use super::storage::{ASK_TIME_MAX, Error, ErrorKind, Storage};

/// Retention gives up a round after so many refusals. The younger objects are locked too.
pub const REFUSALS_MAX: usize = 20;

/// The size of the object `name`, if it is there and not known to be archived.
pub fn stored_bytes(storage: &dyn Storage, name: &str) -> Option<u64> {
    let (bytes, may_be_archived) = match storage.head(name, ASK_TIME_MAX) {
        // Credentials may list without reading.
        Err(error) if error.kind() == ErrorKind::Refused => {
            storage.entry(name, ASK_TIME_MAX).ok()?.map(|it| (it.bytes, it.may_be_archived))?
        }
        head => head.ok()?.map(|it| (it.bytes, it.may_be_archived))?,
    };
    (!may_be_archived || !storage.is_archived(name).ok()?).then_some(bytes)
}

/// The size of the object that stands in the way of an upload that has failed with `error`.
pub fn obstacle(storage: &dyn Storage, name: &str, error: &Error) -> Option<u64> {
    let bytes = (error.kind() == ErrorKind::Refused).then(|| stored_bytes(storage, name))??;
    // A folder of this name has a size too, but no list shows it.
    (!matches!(storage.entry(name, ASK_TIME_MAX), Ok(None))).then_some(bytes)
}
