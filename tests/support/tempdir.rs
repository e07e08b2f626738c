//! A directory that is removed at the end of the test.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

static NEXT: AtomicU64 = AtomicU64::new(0);

/// A new, empty directory. If the test fails, it is kept for inspection.
pub struct TempDir(PathBuf);

impl TempDir {
    pub fn new(name: &str) -> TempDir {
        // Tests share a process. If one of them opened a file with rusqlite before the allocator
        // was installed, the library could open no database in the others.
        ferrolite::db::sqlite::memory::install();
        let unique = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = ferrolite_base::sys::testing::temp_dir()
            .join(format!("ferrolite-{name}-{}-{unique}", std::process::id()));
        std::fs::create_dir_all(&path).expect("the temporary directory is writable");
        TempDir(path)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("kept for a look: {}", self.0.display());
        } else {
            // If the directory cannot be removed, it stays. This is no reason to fail a test that
            // passed.
            let _ = std::fs::remove_dir_all(&self.0);
        }
    }
}
