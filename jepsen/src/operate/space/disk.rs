//! A file system whose size can be changed. Only the thread of its sequence and the
//! processes that it starts see it, so it disappears with them.

use crate::cluster::retry;
use crate::operator::run;
use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

pub(super) const MIB: u64 = 1 << 20;
/// No sequence fills that.
pub(super) const AMPLE_BYTES: u64 = 2048 * MIB;
const FOREIGN_FILE: &str = "of-another-program";
/// It stands for the missing part of an image, which cannot shrink so far.
const BALLAST_FILE: &str = "ballast";
pub(super) const FOREIGN_FILES: [&str; 2] = [FOREIGN_FILE, BALLAST_FILE];
/// `EXT4_IOC_SHUTDOWN`, and its argument that writes neither data nor the journal.
const SHUTDOWN: u32 = 0x8004_587d;
const WITHOUT_FLUSH: u32 = 2;

/// Gives this thread mounts of its own.
pub(super) fn isolate() -> Result<(), String> {
    // SAFETY: a plain system call.
    if unsafe { libc::unshare(libc::CLONE_NEWNS) } != 0 {
        return Err(format!("{}: run it as root, or under unshare -r", io::Error::last_os_error()));
    }
    run(Command::new("mount").args(["--make-rprivate", "/"])).map(drop)
}

/// Where it is mounted, and its image unless it is a tmpfs.
pub(super) struct Disk(PathBuf, Option<PathBuf>);

impl Disk {
    pub(super) fn mount(path: PathBuf) -> Result<Disk, String> {
        fs::create_dir_all(&path).map_err(|error| error.to_string())?;
        let size = format!("size={AMPLE_BYTES}");
        run(Command::new("mount").args(["-t", "tmpfs", "-o", &size, "disk"]).arg(&path))?;
        Ok(Disk(path, None))
    }

    /// Needs root, a loop device and the program of `mkfs`, which gets the image as last argument.
    pub(super) fn mount_image(
        path: PathBuf,
        image: PathBuf,
        mkfs: &[&str],
    ) -> Result<Disk, String> {
        fs::create_dir_all(&path)
            .and_then(|()| File::create(&image)?.set_len(AMPLE_BYTES))
            .map_err(|error| error.to_string())?;
        let disk = Disk(path, Some(image.clone()));
        run(Command::new(mkfs[0]).args(&mkfs[1..]).arg(image))?;
        disk.plug_in()?;
        disk.take_all_but(BALLAST_FILE, AMPLE_BYTES);
        Ok(disk)
    }

    /// Makes an ext4 lose what was not synced. Other file systems lose nothing.
    pub(super) fn unplug(&self) -> Result<(), String> {
        if !self.is_image() {
            return Ok(());
        }
        if let Ok(root) = File::open(&self.0) {
            // SAFETY: the file is open, and the call reads only that number.
            unsafe { libc::ioctl(root.as_raw_fd(), SHUTDOWN as _, &WITHOUT_FLUSH) };
        }
        // A process that another thread is just starting may have a file open.
        retry(Duration::from_secs(30), || run(Command::new("umount").arg(&self.0))).map(drop)
    }

    pub(super) fn plug_in(&self) -> Result<(), String> {
        let Some(image) = &self.1 else { return Ok(()) };
        run(Command::new("mount").args(["-o", "loop"]).args([image, &self.0])).map(drop)
    }

    fn ballast(&self) -> Option<File> {
        File::options().write(true).open(self.0.join(BALLAST_FILE)).ok()
    }

    pub(super) fn is_image(&self) -> bool {
        self.1.is_some()
    }

    pub(super) fn device(&self) -> u64 {
        fs::metadata(&self.0).expect("it is mounted").dev()
    }

    /// Its size, and what is free of it.
    pub(super) fn bytes(&self) -> (u64, u64) {
        let path = CString::new(self.0.as_os_str().as_bytes()).expect("a path has no NUL");
        // SAFETY: zero is valid for every field.
        let mut disk: libc::statvfs = unsafe { std::mem::zeroed() };
        // SAFETY: the pointers are to values on this stack.
        assert_eq!(unsafe { libc::statvfs(path.as_ptr(), &raw mut disk) }, 0, "it is mounted");
        let bytes = |blocks| (u128::from(blocks) * u128::from(disk.f_frsize)) as u64;
        (bytes(disk.f_blocks), bytes(disk.f_bavail))
    }

    /// Makes it so small that at most `free` bytes are left.
    pub(super) fn shrink(&self, free: u64) -> Result<(), String> {
        if self.ballast().is_some() {
            self.take_all_but(BALLAST_FILE, free);
            return Ok(());
        }
        let (size, free_now) = self.bytes();
        self.resize(size - free_now.saturating_sub(free))
    }

    pub(super) fn enlarge(&self) -> Result<(), String> {
        let Some(ballast) = self.ballast() else { return self.resize(AMPLE_BYTES) };
        ballast.set_len(0).map_err(|error| error.to_string())?;
        run(Command::new("sync").arg("-f").arg(&self.0)).map(drop)
    }

    fn resize(&self, bytes: u64) -> Result<(), String> {
        let option = format!("remount,size={bytes}");
        run(Command::new("mount").args(["-o", &option]).arg(&self.0)).map(drop)
    }

    /// Another program takes all but `free` bytes.
    pub(super) fn occupy(&self, free: u64) {
        self.take_all_but(FOREIGN_FILE, free);
    }

    fn take_all_but(&self, name: &str, free: u64) {
        let Ok(file) = File::options().create(true).append(true).open(self.0.join(name)) else {
            return;
        };
        let taken = file.metadata().map_or(0, |file| file.len());
        // The node may take some of it first.
        for _ in 0..10 {
            let more = self.bytes().1.saturating_sub(free) as libc::off_t;
            // SAFETY: the file is open.
            if unsafe { libc::fallocate(file.as_raw_fd(), 0, taken as libc::off_t, more) } == 0 {
                break;
            }
        }
        // It must outlast a power cut.
        let _ = file.sync_all();
    }

    pub(super) fn is_occupied(&self) -> bool {
        self.0.join(FOREIGN_FILE).exists()
    }

    pub(super) fn vacate(&self) {
        let _ = fs::remove_file(self.0.join(FOREIGN_FILE))
            .and_then(|()| File::open(&self.0)?.sync_all());
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = run(Command::new("umount").arg("-l").arg(&self.0));
        let _ = self.1.as_ref().map(fs::remove_file);
    }
}
