//! How much is sent to the destination at once. While a large object is on its way, the log has to
//! wait, so it must not take long, also over a slow connection.

use super::base::PART_BYTES;
use std::time::Duration;

const BYTES_MIN: usize = 256 * 1024;
/// Before anything is known.
const BYTES_FIRST: usize = 1024 * 1024;
/// An object should take so long.
const TIME: Duration = Duration::from_secs(4);
/// Smaller objects do not tell how fast the connection is.
const SAMPLE_BYTES_MIN: usize = 64 * 1024;

/// The size of the next upload, adapted to the speed of the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchSize {
    bytes: usize,
}

impl Default for BatchSize {
    fn default() -> BatchSize {
        BatchSize { bytes: BYTES_FIRST }
    }
}

impl BatchSize {
    pub const SMALLEST: BatchSize = BatchSize { bytes: BYTES_MIN };

    /// The size of the next object.
    pub fn bytes(self) -> usize {
        self.bytes
    }

    /// An object of this size has arrived.
    pub fn arrived(&mut self, bytes: usize, took: Duration) {
        if bytes >= SAMPLE_BYTES_MIN {
            let fitting = bytes as f64 * TIME.as_secs_f64() / took.as_secs_f64().max(1e-3);
            self.bytes = (fitting as usize).clamp(BYTES_MIN, PART_BYTES);
        }
    }

    /// An object of this size has not arrived. Perhaps it was too large.
    pub fn failed(&mut self, bytes: usize) {
        if bytes >= SAMPLE_BYTES_MIN {
            self.bytes = (self.bytes / 2).max(BYTES_MIN);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_fit_the_connection() {
        let mut batch_size = BatchSize::default();
        batch_size.arrived(500, Duration::from_secs(2));
        assert_eq!(batch_size, BatchSize::default(), "a small object says nothing");
        batch_size.arrived(1024 * 1024, Duration::from_millis(20));
        assert_eq!(batch_size.bytes(), PART_BYTES);
        batch_size.arrived(PART_BYTES, Duration::from_secs(32));
        assert_eq!(batch_size.bytes(), PART_BYTES / 8);
        (0..9).for_each(|_| batch_size.failed(PART_BYTES));
        assert_eq!(batch_size.bytes(), BYTES_MIN);
    }
}
