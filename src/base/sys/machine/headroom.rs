//! How much more memory this process can take before the system ends it. Any thread.
//!
//! A replica must apply a write whatever its clients have reserved, so the shares of the budget can
//! be overdrawn. Such work asks here for the kernel's figures before it grows.

use super::{memory_limit, process};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// For the program's code, sockets, unwritten pages, and small requests. Large machines keep a
/// sixteenth.
const MARGIN_BYTES_MIN: u64 = 32 << 20;
/// Caches shrink and large reads yield well within this time.
const WAIT_MAX: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

static USABLE_BYTES: LazyLock<Option<u64>> = LazyLock::new(|| {
    let (bytes, _) = memory_limit::memory()?;
    Some(bytes.saturating_sub(MARGIN_BYTES_MIN.max(bytes / 16)))
});

/// It is unlimited if the system does not tell.
pub fn bytes() -> u64 {
    let sizes = USABLE_BYTES.zip(process::memory_size());
    sizes.map_or(u64::MAX, |(usable, size)| usable.saturating_sub(size.anonymous_bytes))
}

/// Whether there is room for `wanted` bytes, now or in a moment.
pub fn wait_for(wanted: u64) -> bool {
    let deadline = Instant::now() + WAIT_MAX;
    while bytes() < wanted {
        if Instant::now() >= deadline {
            return false;
        }
        super::memory::release();
        std::thread::sleep(POLL_INTERVAL);
    }
    true
}
