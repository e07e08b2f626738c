//! The version of the linked SQLite. Any thread may ask.

/// Such as `3.53.2`.
pub fn sqlite_version() -> &'static str {
    rusqlite::version()
}

/// The version number that SQLite stores in the header of each file that it writes.
pub fn sqlite_version_number() -> i32 {
    rusqlite::version_number()
}
