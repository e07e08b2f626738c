//! Resource use of a running process, read from `/proc` (Linux).

use std::fs;

/// The state of one process at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// Resident memory now, bytes.
    pub rss_bytes: u64,
    /// The highest resident memory so far, bytes.
    pub peak_rss_bytes: u64,
    pub threads: u64,
    /// Open descriptors.
    pub fds: u64,
}

/// Reads `/proc/<pid>`.
///
/// # Panics
/// The process has ended.
pub fn usage(pid: u32) -> Usage {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the process runs");
    let field = |name: &str| -> u64 {
        let line = status
            .lines()
            .find(|l| l.starts_with(name))
            .unwrap_or_else(|| panic!("{name} in {status}"));
        let digits = line.split_whitespace().nth(1).expect("a value follows the name");
        digits.parse().expect("the value is a number")
    };
    Usage {
        rss_bytes: field("VmRSS:") * 1024,
        peak_rss_bytes: field("VmHWM:") * 1024,
        threads: field("Threads:"),
        fds: fs::read_dir(format!("/proc/{pid}/fd")).expect("the process is ours").count() as u64,
    }
}

/// The resident part of the program and its libraries.
pub fn code_bytes(pid: u32) -> u64 {
    let program = fs::read_link(format!("/proc/{pid}/exe")).expect("the process is ours");
    let maps = fs::read_to_string(format!("/proc/{pid}/smaps")).expect("the process runs");
    let (program, mut is_code, mut kib) = (program.to_string_lossy(), false, 0);
    for line in maps.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["Rss:", size, _] if is_code => kib += size.parse::<u64>().expect("a number"),
            [range, access, ..] if range.contains('-') => {
                is_code =
                    !access.contains('w') && (line.ends_with(&*program) || line.contains(".so"));
            }
            _ => {}
        }
    }
    kib * 1024
}
