//! Notices that the directory of a destination has vanished, as it does without its mount. To
//! create it again would put the backups on the local disk, hidden below the mount point.

use super::{Error, ErrorKind, Location};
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
    /// `None`: the system does not tell, or release 0.5.0 has written the record.
    source: Option<MountSource>,
}

/// What is mounted. In a container, a volume is a mount point even if the host lacks its mount.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct MountSource {
    device: String,
    /// The directory of that file system which a bind mount shows; otherwise `/`.
    root: String,
}

impl RecordedMount {
    fn read(data_dir: &Path) -> Option<RecordedMount> {
        serde_json::from_str(&durable::read(data_dir, FILE, FILE_BYTES_MAX).ok()??).ok()
    }

    fn of(dir: &Path) -> io::Result<RecordedMount> {
        let real = dir.canonicalize()?;
        Ok(RecordedMount {
            dir: dir.to_owned(),
            mount: mount_point(&real)?,
            source: source_of(&real),
        })
    }

    /// Whether this may be what lay hidden below the `earlier` mount. Another device alone is no
    /// sign of that: disks are rotated, and their numbers change.
    fn lies_below(&self, earlier: &RecordedMount) -> bool {
        let sources = self.source.as_ref().zip(earlier.source.as_ref());
        self.mount != earlier.mount && earlier.mount.starts_with(&self.mount)
            || sources.is_some_and(|(now, then)| {
                now.device != then.device && now.root != then.root && now.root != "/"
            })
    }
}

#[derive(Debug, Default)]
pub struct MountGuard {
    /// `None`: the destination is a bucket.
    dir: Option<PathBuf>,
    /// The value of the flag, unless it is a URL that is used undecoded.
    flag: Option<String>,
    data_dir: OnceLock<PathBuf>,
    seen: Mutex<Option<RecordedMount>>,
}

impl MountGuard {
    /// It permits everything until it is armed.
    pub fn new(dir: Option<PathBuf>, flag: &Path) -> MountGuard {
        let flag = flag.to_str().filter(|it| Location::undecoded(it).is_none()).map(str::to_owned);
        MountGuard { dir, flag, ..MountGuard::default() }
    }

    /// The directory that this node has used last.
    pub fn last_dir(data_dir: &Path) -> Option<PathBuf> {
        RecordedMount::read(data_dir).map(|seen| seen.dir)
    }

    pub fn arm(&self, data_dir: &Path) {
        *self.seen.lock() =
            RecordedMount::read(data_dir).filter(|seen| Some(&seen.dir) == self.dir.as_ref());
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

    /// Like `admit`, but records nothing.
    pub fn check(&self) -> Result<(), Error> {
        self.look().map(drop)
    }

    fn look(&self) -> Result<Option<RecordedMount>, Error> {
        let Some((dir, data_dir)) = self.dir.as_ref().zip(self.data_dir.get()) else {
            return Ok(None);
        };
        let seen = self.seen.lock().clone();
        let shown = dir.display();
        let problem = match (RecordedMount::of(dir), seen) {
            // A mount has come late, or release 0.5.0 has led. A restore would look only there.
            _ if self.flag.as_deref().and_then(Location::undecoded).is_some() => format!(
                "the URL means {shown}, but its undecoded path now holds backups. Restart this node to use them"
            ),
            (Err(error), Some(_)) if error.kind() == io::ErrorKind::NotFound => format!(
                "the directory {shown} has vanished. Is a mount missing? If not, create it again"
            ),
            // The directory is the mount point, or has an empty twin below it.
            (Ok(now), Some(seen)) if now.lies_below(&seen) && is_empty(dir).unwrap_or(false) => {
                format!(
                    "the directory {shown} is empty, and {} is no longer mounted. If that is meant, delete {} and restart",
                    seen.mount.display(),
                    data_dir.join(FILE).display()
                )
            }
            // The call itself reports any other error.
            (now, _) => return Ok(now.ok()),
        };
        Err(Error::new(ErrorKind::Temporary, problem))
    }
}

/// Empty files do not count: operators leave `.keep` or `NOT_MOUNTED` in a mount point.
fn is_empty(dir: &Path) -> io::Result<bool> {
    let files = dir.read_dir()?.flatten();
    let empty = files.filter(|it| it.metadata().is_ok_and(|it| it.is_file() && it.len() == 0));
    let names: Vec<String> = empty.flat_map(|it| it.file_name().into_string()).collect();
    holds_only(dir, &names.iter().map(String::as_str).collect::<Vec<_>>())
}

/// The highest directory on the device of `dir`.
fn mount_point(dir: &Path) -> io::Result<PathBuf> {
    let device = dir.metadata()?.dev();
    let mut highest = dir;
    for parent in dir.ancestors().skip(1) {
        match parent.metadata() {
            Ok(it) if it.dev() == device => highest = parent,
            // A passing error must not be recorded as a mount point, which would then be missed.
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied => return Err(error),
            _ => break,
        }
    }
    Ok(highest.to_owned())
}

fn source_of(dir: &Path) -> Option<MountSource> {
    let table = std::fs::read("/proc/self/mountinfo").ok()?;
    let table = String::from_utf8_lossy(&table);
    let mounts = table.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(2);
        let device = fields.next()?;
        let root = fields.next()?;
        let at = fields.next()?;
        dir.starts_with(at.replace("\\040", " ")).then_some((at.len(), device, root))
    });
    // Of several mounts at one place, the last is on top.
    let (_, device, root) = mounts.max_by_key(|(depth, ..)| *depth)?;
    Some(MountSource { device: device.to_owned(), root: root.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::sys::testing::Scratch;

    #[test]
    fn a_directory_that_is_moved_meanwhile_is_no_mount_point() {
        let scratch = Scratch::new();
        let [here, away] = ["here", "away"].map(|name| scratch.dir().join(name));
        let dir = here.join("backups");
        std::fs::create_dir_all(&dir).unwrap();
        let mount = mount_point(&dir).unwrap();
        std::thread::scope(|scope| {
            let mover = scope.spawn(|| {
                for _ in 0..2000 {
                    std::fs::rename(&here, &away).unwrap();
                    std::fs::rename(&away, &here).unwrap();
                }
            });
            while !mover.is_finished() {
                match mount_point(&dir) {
                    Ok(found) => assert_eq!(found, mount),
                    Err(error) => assert_eq!(error.kind(), io::ErrorKind::NotFound),
                }
            }
        });
    }
}
