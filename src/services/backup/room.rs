//! Whether the disk can spare a second copy for a backup. A job asks first, and otherwise takes a
//! way that needs none. If it only tried, it would wear the disk and take the room of others.

use ferrolite_base::sys::machine::loans::{self, Loan};
use ferrolite_replica::node::NodeHandle;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long the node may take to drop its caches.
const CACHES_TIME_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub struct Room {
    pub dir: PathBuf,
    margin: u64,
}

impl Room {
    /// Loans may go a quarter below `-disk-min-free`, but long ones are recalled there. Another
    /// quarter is for the writes that arrive meanwhile.
    pub fn of_node(node: &NodeHandle, dir: &Path) -> Room {
        Room { dir: dir.to_owned(), margin: node.shared().space.disk().min_bytes() / 2 }
    }

    /// For a process without a node.
    pub fn all_of(dir: &Path) -> Room {
        Room { dir: dir.to_owned(), margin: 0 }
    }

    pub fn has(&self, bytes: u64) -> bool {
        loans::room(&self.dir) >= bytes.saturating_add(self.margin)
    }

    /// `None`: there is no room for so many bytes.
    pub fn borrow(&self, bytes: u64) -> Option<Loan> {
        let (loan, until) = (Loan::new(&self.dir), Instant::now() + CACHES_TIME_MAX);
        while self.has(bytes) && Instant::now() < until {
            if loan.grow_to(bytes).is_ok() {
                return Some(loan);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        None
    }

    pub fn is_lacking(error: &io::Error) -> bool {
        matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }
}
