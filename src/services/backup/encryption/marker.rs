//! An object that says that a destination takes only encrypted backups. Without it, one node that
//! lacks the setting would upload plain data as soon as it leads.
//!
//! It guards only its own backups: periodic and continuous ones in one directory have one each. A
//! node that may neither read nor list it does not see it, and release 0.3.0 ignores it.

use super::Keys;
use crate::backup::error::BackupError::{self, Failed};
use crate::backup::storage::{ASK_TIME_MAX, ErrorKind, Metadata, Storage};
use crate::backup::write_once::obstacle;
use std::sync::Once;

/// Its name among continuous backups, and the end of its name beside periodic ones.
pub const NAME: &str = "encryption-required";
const TEXT: &str = "Ferrolite stores only encrypted backups here while this object exists.\n";

/// Its name for the periodic backups that are called `backup`.
pub fn beside(backup: &str) -> String {
    format!("{backup}.{NAME}")
}

/// Fails if a node without `encrypt` must not upload. `presumed`: the result for credentials that
/// may not look.
pub fn refuse_plain(storage: &dyn Storage, name: &str, presumed: bool) -> Result<(), BackupError> {
    match is_there(storage, name)?.unwrap_or(presumed) {
        false => Ok(()),
        true => Err(Failed(format!(
            "the destination takes only encrypted backups, and this node has no \"encrypt\": add it, or delete the object {name} to allow plain backups"
        ))),
    }
}

/// Comes before uploads. A node that encrypts marks the destination, and any other respects that.
pub fn admit(
    storage: &dyn Storage,
    name: &str,
    keys: &Keys,
    presumed: bool,
) -> Result<(), BackupError> {
    if !keys.encrypts() {
        return refuse_plain(storage, name, presumed);
    }
    if is_there(storage, name)? == Some(true) {
        return Ok(());
    }
    let bytes = Some(TEXT.len() as u64);
    match storage.put(name, &mut TEXT.as_bytes(), bytes, &Metadata::new(), ASK_TIME_MAX) {
        Err(error) if error.is_locked() || obstacle(storage, name, &error).is_some() => Ok(()),
        // The credentials may be valid for the backup alone.
        Err(error) if error.is_denial() => {
            static WARNING: Once = Once::new();
            WARNING.call_once(|| {
                log::warn!(target: "uploader", "{error}. A node without \"encrypt\" may upload plain backups");
            });
            Ok(())
        }
        stored => Ok(stored.map(drop)?),
    }
}

/// `None`: the destination does not say.
fn is_there(storage: &dyn Storage, name: &str) -> Result<Option<bool>, BackupError> {
    match storage.head(name, ASK_TIME_MAX) {
        // Credentials may list without reading.
        Err(error) if error.kind() == ErrorKind::Refused => {
            Ok(storage.entry(name, ASK_TIME_MAX).ok().map(|entry| entry.is_some()))
        }
        head => Ok(Some(head?.is_some())),
    }
}
