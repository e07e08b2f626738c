//! Two facts about this node's replica that must survive the end of the process: that
//! it differs from the others, and its last hash. Each is a small file in the data directory.
//!
//! The order of the writes matters (see `applier_thread`). The hash is on disk before another node
//! hears it, and the marker is on disk before the verdict counts as applied. If a node cannot write
//! the marker, the process ends. At the next start it reads the verdict again, and still knows its
//! hash.

use crate::node::threads::spawn::{stop_for_full_disk, stop_process};
use ferrolite_base::sys::durable;
use parking_lot::Mutex;
use raft::Index;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

/// The marker of a replica that differs. The file says why.
pub(in crate::node) const MARKER_FILE: &str = "quarantine";
/// The end of that file. Without it, the format is 1 too. A marker counts whatever its format.
const MARKER_FORMAT: &str = "\n(format 1)";
/// The last hash of this node's replica.
pub(in crate::node) const HASH_FILE: &str = "database-hash";
/// How the marker begins if a verdict is its reason. The index follows.
const OUTVOTED: &str = "the database differs from the majority's at index ";
/// The marker of a replica that has given its database up for a snapshot (`snapshot_space`).
pub(in crate::node) const VACATED: &str =
    "the disk has no room for a second database, so a snapshot is replacing this one in place";
/// This program writes no larger file.
const FILE_BYTES_MAX: u64 = 4096;

pub type Hash = [u8; 32];

/// The marker. It survives a restart.
#[derive(Default)]
pub struct Quarantine {
    dir: PathBuf,
    on: AtomicBool,
    /// On without a marker, while a damaged replica awaits its snapshot (`damage::repair`).
    held: AtomicBool,
    /// The replica is outvoted, and no leader offers it a snapshot (`verify::repair`).
    stranded: AtomicBool,
    /// What the marker says.
    why: Mutex<String>,
}

impl Quarantine {
    /// # Errors
    /// The marker is there and cannot be read: this replica must not be trusted.
    pub fn open(data_dir: &Path) -> io::Result<Quarantine> {
        let why = durable::read_checksummed(data_dir, MARKER_FILE, FILE_BYTES_MAX)?;
        let why = why.map(|text| text.trim_end_matches(MARKER_FORMAT).to_owned());
        let on = AtomicBool::new(why.is_some());
        Ok(Quarantine {
            dir: data_dir.to_owned(),
            on,
            held: AtomicBool::new(false),
            stranded: AtomicBool::new(false),
            why: Mutex::new(why.unwrap_or_default()),
        })
    }

    /// Why the marker is there, for `/status`; `None`: there is no marker.
    pub fn why(&self) -> Option<String> {
        if self.has_marker() {
            return Some(self.why.lock().clone());
        }
        self.is_held().then(|| "the damaged database is being repaired".to_owned())
    }

    pub fn is_on(&self) -> bool {
        self.has_marker() || self.is_held()
    }

    pub(crate) fn is_held(&self) -> bool {
        self.held.load(Ordering::Acquire)
    }

    pub(crate) fn hold(&self, is_held: bool) {
        self.held.store(is_held, Ordering::Release);
    }

    pub(crate) fn has_marker(&self) -> bool {
        self.on.load(Ordering::Acquire)
    }

    /// The database may be a placeholder. Only a snapshot ends that.
    pub(crate) fn is_vacated(&self) -> bool {
        self.has_marker() && *self.why.lock() == VACATED
    }

    pub(crate) fn outvote(&self, index: Index) {
        self.begin(&format!("{OUTVOTED}{index}"));
    }

    /// The index of the check, if a verdict is the reason for the marker.
    pub(crate) fn outvoted_at(&self) -> Option<Index> {
        if !self.has_marker() {
            return None;
        }
        let why = self.why.lock();
        why.strip_prefix(OUTVOTED)?.parse().ok().map(Index)
    }

    pub(crate) fn set_stranded(&self, is_stranded: bool) {
        self.stranded.store(is_stranded, Ordering::Release);
    }

    /// The replica must neither apply entries nor be elected.
    pub(crate) fn is_fenced(&self) -> bool {
        self.has_marker()
            && !(self.stranded.load(Ordering::Acquire) && self.outvoted_at().is_some())
    }

    /// This node's replica is wrong, so the node serves nothing until it has a new one. Ends the
    /// process if the marker cannot be written.
    pub fn begin(&self, why: &str) {
        if self.is_vacated() {
            return;
        }
        log::error!(target: "store", "{why}: this node serves nothing from its replica until it has a fresh snapshot from the leader");
        why.clone_into(&mut self.why.lock());
        self.on.store(true, Ordering::Release);
        let marker = format!("{why}{MARKER_FORMAT}");
        if let Err(error) = durable::replace(&self.dir, MARKER_FILE, marker.as_bytes()) {
            let what = format!(
                "{why}, and the marker file {} cannot be written",
                self.dir.join(MARKER_FILE).display()
            );
            if error.kind() == io::ErrorKind::StorageFull {
                stop_for_full_disk(&what, &error);
            }
            stop_process(&what, &error);
        }
    }

    /// Writes down the hash of the replica. It is durable when this returns.
    pub fn keep_hash(&self, index: Index, hash: Hash) -> io::Result<()> {
        let text = format!("{index} {}\n", blake3::Hash::from_bytes(hash).to_hex());
        durable::replace_checksummed(&self.dir, HASH_FILE, &text)
    }

    /// The last hash that was written down, and its index. `None`: there is none, or the file is
    /// not valid.
    pub fn kept_hash(&self) -> io::Result<Option<(Index, Hash)>> {
        let text = durable::read_checksummed(&self.dir, HASH_FILE, FILE_BYTES_MAX)?;
        Ok(text.and_then(|text| parse_hash(&text)))
    }

    /// Removes the marker if its text begins with `reason`.
    pub fn end_if(&self, reason: &str) {
        if self.why().is_some_and(|why| why.starts_with(reason)) {
            self.end();
        }
    }

    /// There is a new snapshot: removes the marker.
    pub fn end(&self) {
        self.hold(false);
        self.set_stranded(false);
        if !self.on.swap(false, Ordering::AcqRel) {
            return;
        }
        log::info!(target: "store", "this node's replica is repaired, and it serves requests again");
        if let Err(error) = durable::remove(&self.dir, MARKER_FILE) {
            let what = format!(
                "the replica is repaired, but the marker file {} cannot be removed",
                self.dir.join(MARKER_FILE).display()
            );
            stop_process(&what, &error);
        }
    }
}

fn parse_hash(text: &str) -> Option<(Index, Hash)> {
    let (index, digits) = text.trim_end().split_once(' ')?;
    let hash = blake3::Hash::from_hex(digits).ok()?;
    Some((Index(index.parse().ok()?), *hash.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_marker_of_a_wrong_replica_and_its_hash_outlive_a_restart() {
        let dir = std::env::temp_dir().join(format!("ferrolite-quarantine-{}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("a temporary directory can be made");
        let open = || Quarantine::open(&dir).expect("it can be read");
        let quarantine = open();
        assert!(!quarantine.is_on());
        quarantine.begin("hashes differ at index 7");
        let again = open();
        assert_eq!(
            (again.is_on(), again.why().as_deref()),
            (true, Some("hashes differ at index 7"))
        );
        quarantine.end();
        assert!(!open().is_on());
        assert_eq!(quarantine.why(), None);

        let kept = || quarantine.kept_hash().expect("it can be read");
        assert_eq!(kept(), None);
        let hash = std::array::from_fn(|at| at as u8 * 7);
        quarantine.keep_hash(Index(12), hash).expect("it can be written");
        assert_eq!(kept(), Some((Index(12), hash)));
        std::fs::write(dir.join(HASH_FILE), "12 beef").expect("it can be written");
        assert_eq!(kept(), None);
        std::fs::remove_dir_all(&dir).expect("it was made above");
    }
}
