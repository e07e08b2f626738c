//! Small steps with files and streams.

use std::io::{self, Read};
use std::path::Path;

/// At the top of an empty volume: of ext4, NetApp, Ceph and ZFS.
const OF_FILE_SYSTEMS: [&str; 4] = ["lost+found", ".snapshot", ".snap", ".zfs"];

/// Whether the directory holds nothing but files with these names, and what a new file system has.
pub fn holds_only(dir: &Path, names: &[&str]) -> io::Result<bool> {
    for file in std::fs::read_dir(dir)? {
        let found = file?.file_name();
        if !names.iter().chain(&OF_FILE_SYSTEMS).any(|name| found == *name) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Gives all of `input` to `take`, in chunks of `bytes_max` at most. Unlike with `io::copy`, an
/// error of the input is told from one of the output: it passes through `unreadable`.
pub fn read_chunks<E>(
    mut input: impl Read,
    bytes_max: usize,
    unreadable: impl FnOnce(io::Error) -> E,
    mut take: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let mut chunk = vec![0; bytes_max];
    loop {
        match input.read(&mut chunk) {
            Ok(0) => return Ok(()),
            Ok(count) => take(&chunk[..count])?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(unreadable(error)),
        }
    }
}
