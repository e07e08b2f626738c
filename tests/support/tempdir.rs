//! A directory that is removed at the end of the test.

use ferrolite_base::sys::testing::Scratch;
use std::path::Path;

/// A [`Scratch`] directory for tests that may open a database with rusqlite.
pub struct TempDir(Scratch);

impl TempDir {
    pub fn new(name: &str) -> TempDir {
        // Tests share a process. If one of them opened a file with rusqlite before the allocator
        // was installed, the library could open no database in the others.
        ferrolite_sqlite::memory::install();
        TempDir(Scratch::named(name))
    }

    pub fn path(&self) -> &Path {
        self.0.dir()
    }
}
