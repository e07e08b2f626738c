//! The age of backups for retention, when clocks cannot be trusted. In a directory, the times of
//! the files often come from the same clock as their names.
//!
//! A backup expires only if it is old enough by the clocks of both the node and the destination.
//! More than 300 days between two backups count as a jump of the clock. Neither that nor a jump
//! ahead while the node runs adds to an age.

use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A longer time between two backups counts as a jump of the clock. If it was real, old backups
/// only stay for one more retention period.
const JUMP_US: i64 = 300 * 24 * 3600 * 1_000_000;

static START: LazyLock<(Instant, SystemTime)> =
    LazyLock::new(|| (Instant::now(), SystemTime::now()));

pub fn unix_us(time: SystemTime) -> i64 {
    micros(time.duration_since(UNIX_EPOCH).unwrap_or_default())
}

pub fn micros(time: Duration) -> i64 {
    i64::try_from(time.as_micros()).unwrap_or(i64::MAX)
}

/// From now on, smaller jumps of this machine's clock are noticed too.
pub fn watch_clock() {
    LazyLock::force(&START);
}

/// How far the clock has jumped ahead while this process runs, unless the backups show the jump.
fn small_jump_us() -> i64 {
    let (instant, wall) = *START;
    let jump_us = micros(wall.elapsed().unwrap_or_default().saturating_sub(instant.elapsed()));
    if (1_000_000..JUMP_US).contains(&jump_us) { jump_us } else { 0 }
}

/// For each backup, whether it was stored at least `keep` ago. `stored` is in log order. Without
/// the destination's time `now`, the last backup tells it.
pub fn expired(stored: &[SystemTime], now: Option<SystemTime>, keep: Duration) -> Vec<bool> {
    let mut expired = vec![false; stored.len()];
    let stored = Vec::from_iter(stored.iter().copied().chain(now.max(stored.last().copied())));
    let mut age_us = -small_jump_us();
    for (at, pair) in stored.windows(2).enumerate().rev() {
        let gap_us = unix_us(pair[1]) - unix_us(pair[0]);
        age_us += if gap_us.abs() < JUMP_US { gap_us } else { 0 };
        expired[at] = age_us >= micros(keep);
    }
    expired
}

/// Whether a backup that was read at this time is still known to be whole, so that retention may
/// delete older ones. `keep`: for how long backups stay, if that is a time.
pub fn is_fresh(read: Instant, keep: Option<Duration>) -> bool {
    let (least, most) = (Duration::from_secs(1), Duration::from_secs(24 * 3600));
    read.elapsed() < keep.map_or(most, |keep| (keep / 10).clamp(least, most))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_of_years_neither_expires_backups_nor_keeps_them_for_ever() {
        let day = Duration::from_secs(24 * 3600);
        let expired =
            |days: [u32; 4]| expired(&days.map(|it| UNIX_EPOCH + day * it), None, 7 * day);
        assert_eq!(expired([1, 5, 9, 10]), [true, false, false, false]);
        assert_eq!(expired([1, 2, 3650, 3651]), [false; 4]);
        assert_eq!(expired([1, 3650, 3, 11]), [true, true, true, false]);
        let alone = |now: u32| super::expired(&[UNIX_EPOCH], Some(UNIX_EPOCH + day * now), 7 * day);
        assert_eq!([6, 8, 3650].map(alone), [[false], [true], [false]]);
    }
}
