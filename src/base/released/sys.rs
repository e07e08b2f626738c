//! Released names of `sys`.

use crate::sys::cancel::Cancel;

pub(crate) mod admission {
    pub use crate::sys::capacity::{Capacity as Room, Reserved as RoomTaken};
    pub use crate::sys::semaphore::{Permit as Turn, Semaphore as Turnstile};

    pub const TURN_WAIT_MAX: std::time::Duration = crate::sys::semaphore::PERMIT_WAIT_MAX;
}

impl Cancel {
    /// Waits until it is cancelled.
    pub fn wait(&self) {
        let _ = self.closed().recv();
    }
}

/// Takes the code of the program and its libraries out of the memory of this process. What runs
/// again comes back by itself, from the page cache, in pieces of 64 kB.
pub fn release_code() {
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap_or_default();
    // SAFETY: getauxval only reads what the kernel has passed to this process at its start.
    let headers = unsafe { libc::getauxval(libc::AT_PHDR) } as usize;
    for range in unchanged_mappings(&maps, headers) {
        // SAFETY: the range is a mapping of a file that nobody could write to, so that each
        // page is as in the file.
        unsafe {
            libc::madvise(range.start as *mut libc::c_void, range.len(), libc::MADV_DONTNEED);
        }
    }
}

/// The address ranges of a `/proc/PID/maps` that hold code from files, and the range with the
/// address `headers`. That one is the beginning of the program, where a megabyte of tables serves
/// only the loader. Other read-only data is left out: the loader may have written addresses there.
fn unchanged_mappings(maps: &str, headers: usize) -> impl Iterator<Item = std::ops::Range<usize>> {
    maps.lines().filter_map(move |line| {
        let (range, rest) = line.split_once(' ')?;
        let (start, end) = range.split_once('-')?;
        let address = |digits| usize::from_str_radix(digits, 16).ok();
        let range = address(start)?..address(end)?;
        let is_beginning = rest.starts_with("r--p 00000000 ") && range.contains(&headers);
        ((is_beginning || rest.starts_with("r-xp ")) && rest.contains(" /")).then_some(range)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_that_the_loader_has_changed_is_released() {
        let maps = "\
5600-5700 r--p 00000000 fe:00 12 /usr/bin/program
5700-5a00 r-xp 00100000 fe:00 12 /usr/bin/program
5a00-5b00 r--p 00400000 fe:00 12 /usr/bin/program
5b00-5c00 rw-p 00500000 fe:00 12 /usr/bin/program
6000-6100 r--p 00000000 fe:00 14 /usr/lib/tiny-extension.so
7000-7100 r-xp 00000000 00:00 0 [vdso]
7f00-7f80 r-xp 00020000 fe:00 13 /usr/lib/libc.so.6 (deleted)
7f80-7f90 rwxp 00000000 00:00 0 [heap]
";
        let found: Vec<_> = unchanged_mappings(maps, 0x5640).collect();
        assert_eq!(found, [0x5600..0x5700, 0x5700..0x5a00, 0x7f00..0x7f80]);
        release_code();
    }
}
