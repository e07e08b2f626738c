//! What this process uses, from the kernel. Any thread.

use std::fs;

/// The kernel's figures for this process.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    pub cpu_seconds: f64,
    pub resident_bytes: u64,
    pub virtual_bytes: u64,
    pub open_files: u64,
    pub threads: u64,
}

/// What the process uses now. What the system does not tell is 0.
pub fn usage() -> Usage {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The second field is the name of the program in parentheses, which may hold blanks.
    let fields: Vec<u64> = stat
        .rsplit(')')
        .next()
        .unwrap_or("")
        .split_ascii_whitespace()
        .skip(1)
        .map(|field| field.parse().unwrap_or(0))
        .collect();
    // The numbers of the fields are those of proc(5), which counts from 1.
    let field = |number: usize| fields.get(number - 4).copied().unwrap_or(0);
    Usage {
        cpu_seconds: (field(14) + field(15)) as f64 / constant(libc::_SC_CLK_TCK, 100) as f64,
        resident_bytes: field(24) * page_bytes(),
        virtual_bytes: field(23),
        open_files: fs::read_dir("/proc/self/fd").map_or(0, |files| files.count() as u64),
        threads: field(20),
    }
}

/// The memory of this process in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MemorySize {
    pub virtual_bytes: u64,
    pub resident_bytes: u64,
    /// The resident part that no file backs.
    pub anonymous_bytes: u64,
}

/// A cheaper way to some figures of [`usage`].
pub(crate) fn memory_size() -> Option<MemorySize> {
    let statm = fs::read_to_string("/proc/self/statm").ok()?;
    let mut fields = statm.split_ascii_whitespace();
    let mut next_bytes = || Some(fields.next()?.parse::<u64>().ok()? * page_bytes());
    let (virtual_bytes, resident_bytes, of_files) = (next_bytes()?, next_bytes()?, next_bytes()?);
    let anonymous_bytes = resident_bytes.saturating_sub(of_files);
    Some(MemorySize { virtual_bytes, resident_bytes, anonymous_bytes })
}

/// A cheaper way to one figure of [`usage`].
pub fn resident_bytes() -> Option<usize> {
    memory_size().map(|size| size.resident_bytes as usize)
}

pub(crate) fn page_bytes() -> u64 {
    constant(libc::_SC_PAGESIZE, 4096)
}

fn constant(name: libc::c_int, otherwise: u64) -> u64 {
    // SAFETY: sysconf reads a constant of the system and touches no memory of ours.
    let value = unsafe { libc::sysconf(name) };
    u64::try_from(value).ok().filter(|value| *value > 0).unwrap_or(otherwise)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_fields_are_the_right_ones() {
        let usage = super::usage();
        assert!((1..10_000).contains(&usage.threads), "{usage:?}");
        assert!(usage.resident_bytes > 1 << 20 && usage.resident_bytes < usage.virtual_bytes);
        assert!(usage.open_files >= 3 && usage.cpu_seconds < 10_000.0, "{usage:?}");
    }
}
