//! Files that a user names on a command line. The name may be a link, a pipe or a device.

use super::files::if_found;
use super::machine::disk::unnamed_file;
use super::machine::sparse::{BLOCK_BYTES, SparseWriter};
use std::fs::{self, File, Metadata};
use std::io::{self, BufWriter, Read, Seek, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

/// Opens an input that can be read more than once. A pipe is copied to a temporary file.
pub fn open(name: &str) -> io::Result<File> {
    let file = File::open(name)?;
    if file.metadata()?.is_file() { Ok(file) } else { temporary_copy(file) }
}

fn temporary_copy(mut content: impl Read) -> io::Result<File> {
    let mut copy = unnamed_file(&std::env::temp_dir())?;
    io::copy(&mut content, &mut copy)?;
    copy.rewind().map(|()| copy)
}

/// Opens an output, and empties it.
pub fn create(name: &str) -> io::Result<File> {
    standard_stream(name).map_or_else(|| File::create(name), Ok)
}

/// Stdout or stderr, if the name leads there. Opening it again would overwrite the file behind it.
fn standard_stream(name: &str) -> Option<File> {
    let id = |it: Metadata| (it.dev(), it.ino());
    let wanted = id(fs::metadata(name).ok()?);
    let (out, errors) = (io::stdout(), io::stderr());
    let streams = [out.as_fd(), errors.as_fd()].map(|it| it.try_clone_to_owned());
    let mut streams = streams.into_iter().flatten().map(File::from);
    streams.find(|it| it.metadata().is_ok_and(|it| id(it) == wanted))
}

/// Writes an output. An older file keeps its content until the new one is whole, and its links,
/// owner and permissions afterwards too.
pub fn save(mut content: impl Read, name: &str) -> io::Result<()> {
    if let Some(mut stream) = standard_stream(name) {
        return io::copy(&mut content, &mut stream).map(drop);
    }
    // This fails for a write-protected file, and for links that form a loop.
    let mut old = if_found(File::options().write(true).open(name))?;
    if let Some(stream) = &mut old
        && !stream.metadata()?.is_file()
    {
        return io::copy(&mut content, stream).map(drop);
    }
    let mut path = PathBuf::from(name);
    while let Ok(target) = fs::read_link(&path) {
        path.set_file_name(target);
    }
    let partial = PathBuf::from(format!("{}.{}.partial", path.display(), std::process::id()));
    let write = |content: &mut dyn Read, file: File| {
        // The free pages of a backup are zeros.
        let mut out = BufWriter::with_capacity(32 * BLOCK_BYTES, SparseWriter::new(&file));
        io::copy(content, &mut out).and_then(|_| out.flush()).and_then(|()| file.sync_all())
    };
    let saved = match (successor(&partial, old.as_ref()), old) {
        (Ok(file), _) => write(&mut content, file).and_then(|()| fs::rename(&partial, &path)),
        (Err(_), Some(old)) => temporary_copy(content)
            .and_then(|mut whole| old.set_len(0).and_then(|()| write(&mut whole, old))),
        (Err(error), None) => Err(error),
    };
    let _ = fs::remove_file(&partial);
    saved
}

/// Creates a file that can take the place of `old`. Fails if others would notice a difference.
fn successor(path: &Path, old: Option<&File>) -> io::Result<File> {
    let mode = if old.is_some() { 0o600 } else { 0o666 };
    let file = File::options().write(true).create_new(true).mode(mode).open(path)?;
    let Some(old) = old else { return Ok(file) };
    let has_acl =
        |it: &File| rustix::fs::fgetxattr(it, "system.posix_acl_access", &mut [0u8; 0]).is_ok();
    let before = old.metadata()?;
    if before.nlink() != 1
        || before.dev() != file.metadata()?.dev()
        || has_acl(old)
        || has_acl(&file)
    {
        return Err(io::ErrorKind::Unsupported.into());
    }
    fchown(&file, Some(before.uid()), Some(before.gid()))?;
    file.set_permissions(before.permissions()).map(|()| file)
}
