//! Object storage for backups. A [`Location`] opens a [`Storage`]: a `directory`, or a bucket of
//! `s3` or `gcs`, which share `web`, `paging` and `download`. `deferred` opens a storage at its
//! first use, and `mount` notices a directory whose file system is no longer mounted.
//!
//! ```
//! use ferrolite_base::sys::cancel::Cancel;
//! use ferrolite_services::backup::storage::{Location, Metadata};
//! use std::io::Read;
//! use std::time::Duration;
//!
//! # let directory = std::env::temp_dir().join(format!("storage-doc-{}", std::process::id()));
//! # let text = format!("file://{}", directory.display());
//! let limit = Duration::from_secs(10);
//! let storage = Location::from_text(&text)?.open_directory(&Cancel::default())?;
//! storage.put("a/b", &mut &b"text"[..], Some(4), &Metadata::default(), limit)?;
//! let mut text = String::new();
//! storage.get("a/b", limit)?.read_to_string(&mut text)?;
//! assert_eq!(text, "text");
//! # std::fs::remove_dir_all(directory)?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Every call may block on a disk or network until its timeout, so only background threads call.

mod deferred;
mod directory;
mod download;
mod error;
mod gcs;
mod location;
mod mount;
mod paging;
mod s3;
#[cfg(test)]
mod tests;
pub(crate) mod variables;
mod web;

pub(crate) use deferred::Deferred;
pub use directory::DESCRIPTION;
pub(crate) use directory::metadata_path;
pub use error::{Error, ErrorKind};
pub use location::{Kind, Location};
pub(crate) use mount::MountGuard;
pub use paging::{Onward, Skip};

use crate::backup::task;
use std::collections::BTreeMap;
use std::fmt;
use std::io::Read;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// The timeout of a request for metadata or for a small object.
pub(crate) const ASK_TIME_MAX: Duration = Duration::from_secs(60);
/// The timeout of one upload or download. A silent connection times out much earlier.
pub(crate) const TRANSFER_TIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// Short texts that are stored with an object. Names are lowercase letters, digits and `-`; values
/// are printable ASCII. All together have less than 2000 bytes.
pub type Metadata = BTreeMap<String, String>;

/// What is known of an object without reading it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    pub bytes: u64,
    pub metadata: Metadata,
    /// See [`Entry::may_be_archived`].
    pub may_be_archived: bool,
}

/// An object in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub name: String,
    pub bytes: u64,
    /// When the object was last written, by the storage's clock.
    pub modified: SystemTime,
    /// Its storage class is not known to be readable. [`Storage::is_archived`] tells.
    pub may_be_archived: bool,
}

impl Entry {
    pub fn new(name: impl Into<String>, bytes: u64, modified: SystemTime) -> Entry {
        Entry { name: name.into(), bytes, modified, may_be_archived: false }
    }
}

/// A destination that holds named objects. Threads may share it.
///
/// Names are relative to the destination: parts between single slashes, such as `2026/part-1`. No
/// part is empty or begins with a dot.
///
/// A call ends at its `timeout`, and soon after the destination's `Cancel` is cancelled. A
/// directory on a network file system that does not respond can block longer than that.
pub trait Storage: fmt::Debug + Send + Sync {
    /// Stores all that `content` gives under `name`, and replaces what was there. Returns the
    /// number of bytes. With `bytes`, the content must have exactly this size. Memory does not grow
    /// with the size.
    ///
    /// The object appears when it is complete and durable; until then, readers find the old one.
    ///
    /// # Errors
    /// The old object is still there. Only after a timeout or a broken connection it may also be
    /// the new one.
    fn put(
        &self,
        name: &str,
        content: &mut dyn Read,
        bytes: Option<u64>,
        metadata: &Metadata,
        timeout: Duration,
    ) -> Result<u64, Error>;

    /// Reads an object. `timeout` is the limit until its last byte. The reader fails if it cannot
    /// give all bytes.
    ///
    /// # Errors
    /// [`ErrorKind::NotFound`], among others.
    fn get(&self, name: &str, timeout: Duration) -> Result<Box<dyn Read + Send>, Error>;

    /// What is known of an object; `None` if there is none.
    ///
    /// # Errors
    /// The destination cannot be asked.
    fn head(&self, name: &str, timeout: Duration) -> Result<Option<Head>, Error>;

    /// All objects whose names begin with `prefix`, sorted by name. The prefix may end within a
    /// part of a name. There is no limit: somebody may need a backup among millions of objects.
    ///
    /// # Errors
    /// The destination cannot be asked.
    fn list(&self, prefix: &str, timeout: Duration) -> Result<Vec<Entry>, Error>;

    /// Like [`Storage::list`], but it enters no folder behind the prefix, and may leave out what
    /// `skip` passes over. This is for places that backups share with other objects.
    ///
    /// # Errors
    /// The destination cannot be asked.
    fn list_flat(&self, prefix: &str, _skip: Skip, timeout: Duration) -> Result<Vec<Entry>, Error> {
        let mut entries = self.list(prefix, timeout)?;
        entries.retain(|it| !it.name[prefix.len()..].contains('/'));
        Ok(entries)
    }

    /// One object as a list shows it. It sorts before all others that begin with its name.
    ///
    /// # Errors
    /// The destination cannot be asked.
    fn entry(&self, name: &str, timeout: Duration) -> Result<Option<Entry>, Error> {
        Ok(self.list_flat(name, |_| Onward::End, timeout)?.into_iter().find(|it| it.name == name))
    }

    /// Whether the object cannot be read before somebody has fetched it from an archive.
    ///
    /// # Errors
    /// The destination cannot be asked.
    fn is_archived(&self, _name: &str) -> Result<bool, Error> {
        Ok(false)
    }

    /// The time by the clock of [`Entry::modified`]. A bucket tells it with each response.
    fn clock(&self) -> Option<SystemTime> {
        None
    }

    /// Deletes an object. It is no error if there is none.
    ///
    /// # Errors
    /// The object may still be there.
    fn delete(&self, name: &str, timeout: Duration) -> Result<(), Error>;

    /// Checks that `name` could be written, without writing it.
    ///
    /// # Errors
    /// An error that is not worth a retry means that the configuration is wrong.
    fn probe(&self, name: &str, timeout: Duration) -> Result<(), Error>;

    /// The object that [`DESCRIPTION`] names. Only a directory has one.
    fn last_upload(&self) -> Option<String> {
        None
    }

    /// Adds to the metadata of an object that has some. A bucket cannot, and does nothing.
    fn annotate(&self, _name: &str, _key: &str, _value: &str) -> Result<(), Error> {
        Ok(())
    }

    /// Removes what is no object from the folder `prefix`, and from those in it that `is_own`
    /// names: temporary files and empty folders, if they are unchanged since `before` by the
    /// storage's clock. A bucket has neither. It does not matter if it fails.
    fn sweep(&self, _prefix: &str, _is_own: fn(&str) -> bool, _before: SystemTime) {}
}

/// Like [`Storage::probe`], but it returns in time also if a file system hangs.
///
/// # Errors
/// Those of the probe, or there is no response.
pub fn probe_in_time(
    storage: &Arc<dyn Storage>,
    name: &str,
    timeout: Duration,
) -> Result<(), Error> {
    let storage = Arc::clone(storage);
    let name = name.to_owned();
    let started = task::spawn("probe", move || storage.probe(&name, timeout));
    let done_rx = started.map_err(|error| Error::new(ErrorKind::Temporary, error))?;
    // The extra time lets the storage report its own timeout, with a more precise message.
    let silence = |_| Err(Error::new(ErrorKind::Timeout, "there is no answer"));
    done_rx.recv_timeout(timeout + timeout / 2).unwrap_or_else(silence)
}

/// # Errors
/// The name breaks the rules of [`Storage`].
fn check_name(name: &str) -> Result<(), Error> {
    let is_good =
        |part: &str| !part.is_empty() && !part.starts_with('.') && !part.contains(char::is_control);
    if name.split('/').all(is_good) {
        return Ok(());
    }
    Err(Error::refused(format_args!("{name:?} is not a valid name of an object")))
}
