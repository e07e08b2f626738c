//! Directories for tests.

use rustix::fs::StatVfsMountFlags;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// Linux gives `/dev/shm` half of the memory. The nodes of the tests need the rest.
const MEMORY_BYTES_MIN: u64 = 6 << 30;

/// Where tests keep their files: in `TMPDIR` if it is set, else in memory if there is plenty,
/// because a sync costs nothing there.
pub fn temp_dir() -> PathBuf {
    let memory = Path::new("/dev/shm");
    // Decided once, because tests rename files from one directory into another.
    static IS_USABLE: OnceLock<bool> = OnceLock::new();
    let is_usable = || {
        rustix::fs::statvfs(memory).is_ok_and(|it| {
            // Tests load the extensions that they compile.
            !it.f_flag.intersects(StatVfsMountFlags::NOEXEC | StatVfsMountFlags::RDONLY)
                && it.f_bavail * it.f_frsize >= MEMORY_BYTES_MIN
        })
    };
    match std::env::var_os("TMPDIR") {
        None if *IS_USABLE.get_or_init(is_usable) => memory.to_owned(),
        _ => std::env::temp_dir(),
    }
}

/// A directory for one test. It is removed at the end.
pub struct Scratch(PathBuf);

impl Scratch {
    #[expect(clippy::new_without_default, reason = "it creates a directory")]
    pub fn new() -> Scratch {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let name =
            format!("ferrolite-db-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let path = temp_dir().join(name);
        std::fs::create_dir_all(&path).unwrap();
        Scratch(path)
    }

    pub fn dir(&self) -> &Path {
        &self.0
    }

    pub fn file(&self) -> PathBuf {
        self.0.join("db.sqlite")
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
