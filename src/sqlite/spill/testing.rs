//! Budgets for tests, and a look at their files.

use super::{Extents, Spill};
use ferrolite_base::sys::budget;
use ferrolite_base::sys::byte_budget::ByteBudget;
use ferrolite_base::sys::machine::loans::Lender;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

impl Spill {
    /// The budget of a node whose memory is divided into `shares`.
    pub fn of(shares: budget::Shares, dir: &Path) -> Arc<Spill> {
        let spill = Spill::with(shares.transaction_bytes, Some(Extents::new(dir, None)));
        Arc::new(Spill { overlays: ByteBudget::new(shares.overlay_bytes() as u64), ..spill })
    }

    /// The budget of a node with this `-disk-min-free`.
    pub fn with_minimum(memory: usize, dir: &Path, bytes: u64) -> (Arc<Spill>, Arc<Lender>) {
        let lender = Lender::new(dir, bytes, Box::new(|| {}));
        let extents = Extents::new(dir, Some(Arc::clone(&lender)));
        (Arc::new(Spill::with(memory, Some(extents))), lender)
    }

    /// The space that the spill file takes. `None`: there is no file.
    pub fn disk_bytes(&self) -> Option<u64> {
        Some(self.extents.as_ref()?.file()?.metadata().unwrap().blocks() * 512)
    }
}
