//! Small files in the data directory that decide how a node starts. A file is written completely or
//! not at all, and it survives a power failure. Every error names its file.

use super::access::naming;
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
    static LOCK: Mutex<()> = Mutex::new(());
    let _lock = LOCK.lock();
    let fresh = dir.join(format!("{name}.tmp"));
    let written = File::create(&fresh).and_then(|mut file| {
        file.write_all(bytes)?;
        file.sync_all()
    });
    written.map_err(naming(&fresh))?;
    let path = dir.join(name);
    std::fs::rename(&fresh, &path).map_err(naming(&path))?;
    sync(dir)
}

fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(naming(dir))
}

/// Removes the file `name` from `dir`; does nothing if there is no such file. The change is on disk
/// when this returns.
///
/// # Errors
/// Any I/O error. The file may then still exist.
pub fn remove(dir: &Path, name: &str) -> io::Result<()> {
    let path = dir.join(name);
    match std::fs::remove_file(&path).map_err(naming(&path)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        Ok(()) => sync(dir),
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
    .map_err(naming(&path))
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
