//! Whose copy this replica is. A snapshot repeats the faults of its sender, so it shares the
//! sender's vote until a verdict has confirmed its content.

use ferrolite_base::sys::durable;
use parking_lot::Mutex;
use raft::NodeId;
use std::path::{Path, PathBuf};

/// Holds the id of the sender.
pub(in crate::node) const SENDER_FILE: &str = "snapshot-sender";

#[derive(Default)]
pub struct Origin {
    dir: PathBuf,
    sender: Mutex<Option<String>>,
    /// The sender of the snapshot that has arrived last.
    offered: Mutex<Option<String>>,
}

impl Origin {
    pub fn open(data_dir: &Path) -> Origin {
        let sender = durable::read_checksummed(data_dir, SENDER_FILE, 4096).ok().flatten();
        Origin { dir: data_dir.to_owned(), sender: Mutex::new(sender), ..Origin::default() }
    }

    pub(super) fn sender(&self) -> Option<String> {
        self.sender.lock().clone()
    }

    pub fn offer(&self, sender: &NodeId) {
        *self.offered.lock() = Some(sender.to_string());
    }

    /// Call it before the snapshot replaces the database.
    pub fn adopt_offer(&self) {
        let Some(sender) = self.offered.lock().take() else { return };
        if let Err(error) = durable::replace_checksummed(&self.dir, SENDER_FILE, &sender) {
            log::warn!(target: "store", "the sender of the snapshot cannot be saved: {error}");
        }
        *self.sender.lock() = Some(sender);
    }

    pub(super) fn confirm(&self) {
        // A file that stays only keeps the vote shared after a restart, until the next verdict.
        if self.sender.lock().take().is_some() {
            let _ = durable::remove(&self.dir, SENDER_FILE);
        }
    }
}
