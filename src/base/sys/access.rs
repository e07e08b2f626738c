//! Whose files these are, and whether this process may use them. Only reads.

use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;
use rustix::process::geteuid;
use std::ffi::CStr;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const ROOT: u32 = 0;

/// Puts `path` before the text of an error, and keeps its kind.
pub fn naming(path: &Path) -> impl Fn(io::Error) -> io::Error + '_ {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// Why this process cannot read and write `path`, with the remedy. `None`: it can, or there is no
/// such file. `tree` is the directory that the remedy hands over.
pub fn denial(path: &Path, tree: &Path) -> Option<String> {
    explain(path, Access::READ_OK | Access::WRITE_OK, tree)
}

/// The same for a file that is only read.
pub fn denial_to_read(path: &Path, tree: &Path) -> Option<String> {
    explain(path, Access::READ_OK, tree)
}

/// Like `denial`, for the directory `dir`, which is created if it is missing.
pub fn denial_to_create(dir: &Path) -> Option<String> {
    let nearest = dir.ancestors().find(|path| path.symlink_metadata().is_ok())?;
    if !nearest.is_dir() {
        let what = if nearest.exists() { "not a directory" } else { "a dangling symbolic link" };
        return Some(format!("{} is {what}", nearest.display()));
    }
    if nearest == dir {
        return denial(dir, dir);
    }
    let error =
        accessat(CWD, nearest, Access::WRITE_OK | Access::EXEC_OK, AtFlags::EACCESS).err()?;
    let own = user(geteuid().as_raw());
    let error = io::Error::from(error);
    Some(format!(
        "{}: {error}. It belongs to user {}. User {own} needs a directory of its own, in a place that it can reach: install -d -o {own} {}",
        nearest.display(),
        user(nearest.metadata().ok()?.uid()),
        dir.display()
    ))
}

fn explain(path: &Path, needed: Access, tree: &Path) -> Option<String> {
    let needed = if path.is_dir() { needed | Access::EXEC_OK } else { needed };
    // Other errors may come from a sandbox that forbids the question itself.
    let errno = accessat(CWD, path, needed, AtFlags::EACCESS).err()?;
    let text = format!("{}: {}", path.display(), io::Error::from(errno));
    if errno != Errno::ACCESS {
        return (errno == Errno::ROFS).then_some(text);
    }
    let file = path.metadata().ok()?;
    let own = geteuid().as_raw();
    let tree = tree.display();
    Some(match file.uid() == own {
        true => format!("{text}. Its mode is {:o}: chmod -R u+rwX {tree}", file.mode() & 0o777),
        false => format!(
            "{text}. It belongs to user {}, and this process runs as {1}: chown -R {1}: {tree}",
            user(file.uid()),
            user(own)
        ),
    })
}

/// For a process of root, which may use every file: the other user for whom `dir` seems meant,
/// because that user owns it or the directory around it.
pub fn intended_user(dir: &Path) -> Option<String> {
    let owners = dir.ancestors().filter_map(|path| Some(path.metadata().ok()?.uid()));
    owners.take(2).find(|owner| *owner != ROOT).filter(|_| geteuid().is_root()).map(user)
}

/// The name of a user, or its number if it has none.
fn user(id: u32) -> String {
    let mut texts = [0; 4096];
    let mut found = std::ptr::null_mut();
    // SAFETY: all zeros is a valid `passwd`. The call writes only to it, to `texts` within its
    // length, and to `found`. If that is not null, `pw_name` is a C string in `texts`.
    unsafe {
        let mut entry: libc::passwd = std::mem::zeroed();
        libc::getpwuid_r(id, &mut entry, texts.as_mut_ptr(), texts.len(), &mut found);
        match found.is_null() {
            true => id.to_string(),
            false => CStr::from_ptr(entry.pw_name).to_string_lossy().into_owned(),
        }
    }
}
