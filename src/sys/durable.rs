//! Small files in the data directory that decide how a node starts. A file is written completely or
//! not at all, and it survives a power failure.

use parking_lot::Mutex;
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// Replaces the file `name` in `dir`, or creates it. The change is on disk when this returns.
///
/// # Errors
/// Any I/O error. `dir` then holds the old file or the new one.
pub fn replace(dir: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    // Two threads that replace the same file would share the temporary one.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock();
    let fresh = dir.join(format!("{name}.tmp"));
    let mut file = File::create(&fresh)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(&fresh, dir.join(name))?;
    File::open(dir)?.sync_all()
}

/// Removes the file `name` from `dir`; does nothing if there is no such file. The change is on disk
/// when this returns.
///
/// # Errors
/// Any I/O error. The file may then still exist.
pub fn remove(dir: &Path, name: &str) -> io::Result<()> {
    match std::fs::remove_file(dir.join(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        Ok(()) => File::open(dir)?.sync_all(),
    }
}

/// The content of the file `name` in `dir`; `None` if there is no such file.
///
/// # Errors
/// The file cannot be read, is longer than `bytes_max`, or is not UTF-8.
pub fn read(dir: &Path, name: &str, bytes_max: u64) -> io::Result<Option<String>> {
    let path = dir.join(name);
    match std::fs::metadata(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
        Ok(meta) if meta.len() > bytes_max => {
            Err(io::Error::new(io::ErrorKind::InvalidData, "the file is too large"))
        }
        Ok(_) => std::fs::read_to_string(&path).map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_may_replace_the_same_file() {
        let scratch = crate::db::tests::Scratch::new();
        let dir = scratch.dir();
        std::thread::scope(|scope| {
            for text in ["a", "bb", "ccc"] {
                scope.spawn(move || {
                    (0..50).for_each(|_| replace(dir, "f", text.as_bytes()).unwrap())
                });
            }
        });
        assert!(matches!(read(dir, "f", 9).unwrap().as_deref(), Some("a" | "bb" | "ccc")));
    }
}
