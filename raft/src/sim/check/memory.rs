//! The log entries that a replica holds in memory stay within its limits, whatever its peers and
//! its disk do.

use super::violated;
use crate::Replica;

/// The entries of one iteration or one message may exceed a limit before it is checked.
const SLACK_BYTES: u64 = 16 * 1024;

/// Other things in memory (reads, held messages, peers) are bounded by their number. Only the log
/// grows with the load.
pub(in crate::sim) fn check(replica: &Replica) {
    let limits = &replica.config.limits;
    let bytes_max = limits.tail_bytes_max.max(limits.in_flight_bytes_max * 2)
        + limits.uncommitted_bytes_max
        + limits.batch_bytes_max
        + SLACK_BYTES;
    let bytes = replica.log.bytes_in_memory();
    if bytes > bytes_max {
        violated(
            "bounded memory",
            format!("{} holds {bytes} bytes of log, limit {bytes_max}", replica.id()),
        );
    }
}
