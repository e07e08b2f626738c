//! Writes large files to the disk, and frees their space, in small portions with pauses. Otherwise
//! the kernel hands megabytes to the disk at once, and every other sync waits: that of the log, for
//! which clients wait, too.

use super::threads::is_hurried;
use std::ffi::c_int;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

/// Bytes that are handed to the disk at once.
pub const PORTION_BYTES: u32 = 64 * 1024;
/// The space of a large file is freed in so many portions at most, and each of them but the last
/// has at least so many bytes.
const FREED_PORTIONS_MAX: u64 = 256;
const FREED_BYTES_MIN: u64 = 1024 * 1024;
/// Shortest and longest pause after a portion.
const PAUSE_MIN: Duration = Duration::from_micros(250);
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// Between two syncs of a file, so many times the duration of the first one must pass.
const TIME_PER_SYNC: u32 = 2;
/// Bytes per second that a file server must get, also if it needs 10 ms for each response.
const SPEED_MIN: u32 = 32 * 1024 * 1024;
const SERVER_PORTION_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Hands one large file, which is written once, to the disk.
#[derive(Debug, Default)]
pub struct Writeback {
    /// No sync before this time.
    next_sync: Option<Instant>,
}

impl Writeback {
    /// Writes a part of the file to the disk, waits until that is done, and then pauses so that
    /// others can use the disk. The file must still be synced at its end.
    pub fn write_out(&mut self, file: &File, offset: u64, bytes: u64) -> io::Result<()> {
        let began = Instant::now();
        let fits = |n| i64::try_from(n).map_err(|_| io::Error::from(io::ErrorKind::InvalidInput));
        let begun = begin(file.as_raw_fd(), fits(offset)?, fits(bytes)?, true)?;
        if begun == Begun::Unsupported {
            file.sync_data()?;
        }
        if !is_hurried() {
            let busy = began.elapsed();
            if begun == Begun::Done {
                self.empty_cache(Instant::now, || file.sync_data())?;
            }
            rest(busy);
        }
        Ok(())
    }

    /// The portions are only in the cache of the disk. Without a sync here, the next sync of the
    /// log would have to write all of them. Where syncs are slow, they are rare.
    fn empty_cache(
        &mut self,
        now: impl Fn() -> Instant,
        sync: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let began = now();
        if self.next_sync.is_none_or(|next| began >= next) {
            sync()?;
            let ended = now();
            self.next_sync = Some(ended + (ended - began) * TIME_PER_SYNC);
        }
        Ok(())
    }
}

/// How many bytes to hand over next, where the file may lie on a file server. `took`: the time of
/// [`Writeback::write_out`] for the last `bytes`. Portions grow only while they are too slow: the
/// file may as well lie on the disk of the log.
pub fn next_portion(bytes: u64, took: Duration) -> u64 {
    let time_max = Duration::from_secs(bytes) / SPEED_MIN;
    if took > time_max {
        (bytes * 2).min(SERVER_PORTION_BYTES_MAX)
    } else if took < time_max / 2 {
        (bytes / 2).max(PORTION_BYTES.into())
    } else {
        bytes
    }
}

/// Frees the space of a part of a file, which then has only zeros. Use it for a large file that
/// nobody needs any more, before it is closed or removed. Where the file system tells the disk what
/// is free (the mount option `discard`), the disk does nothing else for 0.6 ms for each megabyte.
///
/// If the file system does not support it, the space is freed with the file.
pub fn free(file: &File, offset: u64, bytes: u64) {
    free_and_tell(file, offset, bytes, |_| {});
}

/// The same. After each portion, `freed_to` hears the offset of its end.
pub fn free_and_tell(file: &File, offset: u64, bytes: u64, mut freed_to: impl FnMut(u64)) {
    let portion = (bytes / FREED_PORTIONS_MAX).max(FREED_BYTES_MIN);
    for start in (offset..offset + bytes).step_by(usize::try_from(portion).unwrap_or(usize::MAX)) {
        let now = Instant::now();
        let portion = portion.min(offset + bytes - start);
        // The disk is informed at the next commit of the file system. The sync is one, so that this
        // portion does not wait for others.
        if super::sparse::punch(file, start, portion).is_err() || file.sync_all().is_err() {
            return;
        }
        freed_to(start + portion);
        rest(now.elapsed());
    }
}

/// Pauses after a write that took so long.
pub fn rest(busy: Duration) {
    std::thread::sleep((PAUSE_MIN + 2 * busy).min(PAUSE_MAX));
}

/// Whether the kernel was notified.
#[derive(Debug, PartialEq, Eq)]
pub enum Begun {
    Done,
    /// The system or the file does not support it.
    Unsupported,
}

/// Starts to write a part of an open file to the disk. With `waits`, also waits until that is done.
///
/// # Errors
/// The disk refuses the data. The kernel reports this only once, and not again at the next sync.
pub fn begin(descriptor: c_int, offset: i64, bytes: i64, waits: bool) -> io::Result<Begun> {
    let mut flags = libc::SYNC_FILE_RANGE_WRITE;
    if waits {
        flags |= libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    }
    // SAFETY: the descriptor belongs to a file that stays open during the write. The call does not
    // use our memory.
    match unsafe { libc::sync_file_range(descriptor, offset, bytes, flags) } {
        0 => Ok(Begun::Done),
        _ => outcome_of(io::Error::last_os_error()),
    }
}

fn outcome_of(error: io::Error) -> io::Result<Begun> {
    match error.raw_os_error() {
        Some(libc::EIO | libc::ENOSPC | libc::EDQUOT) => Err(error),
        _ => Ok(Begun::Unsupported),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quick_syncs_follow_each_portion_and_slow_ones_take_a_third_of_the_time() {
        let syncs_in_1000_portions = |sync_time: Duration| {
            let clock = std::cell::Cell::new(Instant::now());
            let (mut writeback, mut syncs) = (Writeback::default(), 0);
            for _ in 0..1000 {
                clock.set(clock.get() + Duration::from_millis(1));
                let sync = || {
                    clock.set(clock.get() + sync_time);
                    syncs += 1;
                    Ok(())
                };
                writeback.empty_cache(|| clock.get(), sync).expect("no sync fails");
            }
            syncs
        };
        assert_eq!(syncs_in_1000_portions(Duration::from_micros(300)), 1000);
        assert_eq!(syncs_in_1000_portions(Duration::from_millis(50)), 10);
    }

    #[test]
    fn a_slow_file_server_does_not_make_a_backup_endless() {
        let took = |latency: Duration| PAUSE_MIN + 2 * latency + latency;
        let after_some = |bytes: u64, latency: Duration| {
            (0..10).fold(bytes, |bytes, _| next_portion(bytes, took(latency)))
        };
        let first = u64::from(PORTION_BYTES);
        let (disk, server) = (Duration::from_micros(100), Duration::from_millis(10));
        let large = after_some(first, server);
        let each_second = u128::from(large) * 1000 / took(server).as_millis();
        assert!(each_second > 30_000_000, "{each_second} bytes per second");
        assert_eq!(after_some(first, 100 * server), SERVER_PORTION_BYTES_MAX);
        assert_eq!(after_some(first, disk), first);
        assert_eq!(after_some(large, disk), first, "the disk was only busy for a while");
    }

    #[test]
    fn the_space_of_a_file_is_freed_in_portions() {
        use std::io::Write;
        use std::os::unix::fs::{FileExt, MetadataExt};
        let mut file =
            crate::sys::machine::disk::unnamed_file(&std::env::temp_dir()).expect("a file");
        let part = vec![7; 100_000];
        (0..50).for_each(|_| file.write_all(&part).expect("there is space"));
        let mut ends = Vec::new();
        free_and_tell(&file, 100_000, 4_800_000, |end| {
            let held = file.metadata().expect("it is open").blocks() * 512;
            assert!(held.abs_diff(5_100_000 - end) < 100_000, "{held} bytes are left at {end}");
            ends.push(end);
        });
        assert_eq!((ends.len(), ends.last()), (5, Some(&4_900_000)));
        let blocks = file.metadata().expect("it is open").blocks();
        assert!(blocks * 512 < 300_000, "{blocks} blocks are left");
        for (offset, left) in [(0, 7), (99_999, 7), (100_000, 0), (4_899_999, 0), (4_900_000, 7)] {
            let mut byte = [1];
            file.read_exact_at(&mut byte, offset).expect("the size is the same");
            assert_eq!(byte, [left], "at {offset}");
        }
    }

    #[test]
    fn a_failure_that_the_kernel_reports_only_once_is_not_lost() {
        for code in [libc::EIO, libc::ENOSPC, libc::EDQUOT] {
            assert_eq!(
                outcome_of(io::Error::from_raw_os_error(code)).unwrap_err().raw_os_error(),
                Some(code)
            );
        }
        for code in [libc::ESPIPE, libc::EINVAL, libc::ENOSYS, libc::EBADF] {
            assert_eq!(outcome_of(io::Error::from_raw_os_error(code)).unwrap(), Begun::Unsupported);
        }
    }
}
