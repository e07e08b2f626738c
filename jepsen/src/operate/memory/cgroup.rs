//! A cgroup, of version 1 or 2, that limits the memory of one node, with its page cache and without
//! swap. Dropping it removes it, so its process must have ended by then.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};

pub(super) struct Cgroup {
    dir: PathBuf,
    is_v1: bool,
}

impl Cgroup {
    pub(super) fn new(mib: u64) -> io::Result<Cgroup> {
        static MADE: AtomicU64 = AtomicU64::new(0);
        let own = fs::read_to_string("/proc/self/cgroup")?;
        let v1 = own.lines().find_map(|line| Some(line.split_once(":memory:")?.1));
        // In version 2, a group with processes cannot have children with limits.
        let parent = v1.map_or_else(String::new, |path| format!("/memory{path}"));
        let (pid, number) = (std::process::id(), MADE.fetch_add(1, Ordering::Relaxed));
        let dir = PathBuf::from(format!("/sys/fs/cgroup{parent}/ferrolite-jepsen-{pid}-{number}"));
        fs::create_dir(&dir)?;
        let group = Cgroup { dir, is_v1: v1.is_some() };
        let limit = group.open("memory.limit_in_bytes", "memory.max");
        limit?.write_all((mib << 20).to_string().as_bytes())?;
        match group.open("memory.swappiness", "memory.swap.max") {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            swap => swap?.write_all(b"0")?,
        }
        Ok(group)
    }

    fn path(&self, v1: &str, v2: &str) -> PathBuf {
        self.dir.join(if self.is_v1 { v1 } else { v2 })
    }

    fn open(&self, v1: &str, v2: &str) -> io::Result<File> {
        File::options().write(true).open(self.path(v1, v2))
    }

    /// The process enters before its program starts, which thus sees the limit.
    pub(super) fn confine(&self, command: &mut Command) {
        let mut procs = self.open("cgroup.procs", "cgroup.procs").expect("the group is ours");
        // SAFETY: the child makes one system call, and neither allocates nor locks.
        unsafe { command.pre_exec(move || procs.write_all(b"0")) };
    }

    /// The memory that the kernel cannot take back, without its own.
    pub(super) fn used_bytes(&self) -> u64 {
        figure(self.dir.join("memory.stat"), if self.is_v1 { "rss " } else { "anon " })
    }

    /// Whether the kernel has killed a process for lack of memory.
    pub(super) fn has_killed(&self) -> bool {
        figure(self.path("memory.oom_control", "memory.events"), "oom_kill ") > 0
    }
}

fn figure(path: PathBuf, label: &str) -> u64 {
    let text = fs::read_to_string(path).unwrap_or_default();
    text.lines().find_map(|line| line.strip_prefix(label)?.parse().ok()).unwrap_or(0)
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        if let Err(e) = fs::remove_dir(&self.dir) {
            println!("{} is left behind: {e}", self.dir.display());
        }
    }
}
