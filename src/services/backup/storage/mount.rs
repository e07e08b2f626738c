//! Notices that the directory of a destination has vanished, as it does without its mount. To
//! create it again would put the backups on the local disk, hidden below the mount point.

use super::{Error, ErrorKind};
use crate::backup::files::holds_only;
use ferrolite_base::sys::durable;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// In the data directory: a [`RecordedMount`].
const FILE: &str = "backup-directory";
const FILE_BYTES_MAX: u64 = 64 * 1024;

/// The directory has existed, on the file system that was mounted there.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct RecordedMount {
    dir: PathBuf,
    mount: PathBuf,
}

#[derive(Debug, Default)]
pub struct MountGuard {
    /// `None`: the destination is a bucket.
    dir: Option<PathBuf>,
    data_dir: OnceLock<PathBuf>,
    seen: Mutex<Option<RecordedMount>>,
}

impl MountGuard {
    /// It permits everything until it is armed.
    pub fn new(dir: Option<PathBuf>) -> MountGuard {
        MountGuard { dir, ..MountGuard::default() }
    }

    pub fn arm(&self, data_dir: &Path) {
        let text = durable::read(data_dir, FILE, FILE_BYTES_MAX).ok().flatten();
        let seen = text.and_then(|text| serde_json::from_str::<RecordedMount>(&text).ok());
        *self.seen.lock() = seen.filter(|seen| Some(&seen.dir) == self.dir.as_ref());
        let _ = self.data_dir.set(data_dir.to_owned());
    }

    /// Fails if the directory has vanished. Otherwise remembers it.
    pub fn admit(&self) -> Result<(), Error> {
        let (Some(now), Some(data_dir)) = (self.look()?, self.data_dir.get()) else {
            return Ok(());
        };
        let mut seen = self.seen.lock();
        if seen.as_ref() != Some(&now) {
            // A full disk must not stop the backups.
            let text = serde_json::to_string(&now).unwrap_or_default();
            if let Err(error) = durable::replace_checksummed(data_dir, FILE, &text) {
                log::warn!(target: "uploader", "{}: {error}", data_dir.join(FILE).display());
            }
            *seen = Some(now);
        }
        Ok(())
    }

    /// The same, but it only reads.
    pub fn check(&self) -> Result<(), Error> {
        self.look().map(drop)
    }

    fn look(&self) -> Result<Option<RecordedMount>, Error> {
        let Some((dir, data_dir)) = self.dir.as_ref().zip(self.data_dir.get()) else {
            return Ok(None);
        };
        let (seen, shown) = (self.seen.lock().clone(), dir.display());
        let problem = match (mount_point(dir), seen) {
            (Err(error), Some(_)) if error.kind() == io::ErrorKind::NotFound => format!(
                "the directory {shown} has vanished. Is a mount missing? If not, create it again"
            ),
            // The directory is the mount point, or has an empty twin below it.
            (Ok(mount), Some(seen))
                if mount != seen.mount
                    && seen.mount.starts_with(&mount)
                    && holds_only(dir, &[]).unwrap_or(false) =>
            {
                format!(
                    "the directory {shown} is empty, and {} is no longer mounted. If that is meant, delete {} and restart",
                    seen.mount.display(),
                    data_dir.join(FILE).display()
                )
            }
            // The call itself reports any other error.
            (mount, _) => {
                return Ok(mount.ok().map(|mount| RecordedMount { dir: dir.clone(), mount }));
            }
        };
        Err(Error::new(ErrorKind::Temporary, problem))
    }
}

/// The highest directory on the device of `dir`.
fn mount_point(dir: &Path) -> io::Result<PathBuf> {
    let dir = dir.canonicalize()?;
    let device = dir.metadata()?.dev();
    let is_same = |path: &&Path| path.metadata().is_ok_and(|it| it.dev() == device);
    Ok(dir.ancestors().take_while(is_same).last().unwrap_or(&dir).to_owned())
}
