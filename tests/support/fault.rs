//! Simulates failures of the machine. The preloaded shims of `tests/fault/` make file calls fail or
//! change the wall clock; each is compiled once per test process. A small tmpfs simulates a full
//! disk.

use super::node::Launch;
use super::tempdir::TempDir;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// Which call of the process fails, and how.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    /// `write`, `sync` or `allocate`, as the shim names them.
    pub call: &'static str,
    /// A part of the file's path.
    pub path: &'static str,
    pub errno: i32,
    /// Whether all later calls fail too.
    pub sticky: bool,
    /// Whether the first failing write still stores half of its bytes.
    pub short: bool,
}

/// A fault and the files that control it.
pub struct Armed {
    arm: PathBuf,
    report: PathBuf,
}

impl Fault {
    /// Adds the shim to a launch: the `at`th matching call fails, counted from [`Armed::arm`] on,
    /// or from the start of the process when `at_once`.
    pub fn add_to(
        &self,
        launch: Launch,
        scratch: &Path,
        at: u64,
        at_once: bool,
    ) -> (Launch, Armed) {
        let armed = Armed { arm: scratch.join("arm"), report: scratch.join("report") };
        for file in [&armed.arm, &armed.report, &armed.end()] {
            // The file may be left from an earlier fault in the same directory, or it does not
            // exist.
            let _ = std::fs::remove_file(file);
        }
        let launch = launch
            .env("LD_PRELOAD", shim().as_os_str())
            .env("IOFAULT_CALL", self.call)
            .env("IOFAULT_PATH", self.path)
            .env("IOFAULT_AT", at.to_string())
            .env("IOFAULT_ERRNO", self.errno.to_string())
            .env("IOFAULT_STICKY", if self.sticky { "1" } else { "0" })
            .env("IOFAULT_SHORT", if self.short { "1" } else { "0" })
            .env("IOFAULT_ARM", if at_once { "".into() } else { armed.arm.as_os_str().to_owned() })
            .env("IOFAULT_END", armed.end().as_os_str())
            .env("IOFAULT_REPORT", armed.report.as_os_str());
        (launch, armed)
    }
}

impl Armed {
    /// Starts to count the calls.
    pub fn arm(&self) {
        std::fs::write(&self.arm, b"").expect("the scratch directory is writable");
    }

    fn end(&self) -> PathBuf {
        self.arm.with_extension("end")
    }

    /// Ends the fault for good.
    pub fn disarm(&self) {
        std::fs::rename(&self.arm, self.end()).expect("it was armed");
    }

    /// Returns the path of the file that failed, or `None` before the fault.
    pub fn fired(&self) -> Option<PathBuf> {
        let text = std::fs::read_to_string(&self.report).ok()?;
        text.split_once(' ').map(|(_, path)| PathBuf::from(path))
    }
}

/// Makes each write to a file with `part` in its path hang for as long as the file `hold` exists.
/// [`Armed::fired`] tells of the first such write.
pub fn hold_writes(launch: Launch, part: &'static str, hold: &Path) -> (Launch, Armed) {
    let fault = Fault { call: "write", path: part, errno: 0, sticky: true, short: false };
    let scratch = hold.parent().expect("it is in a directory");
    fault.add_to(launch.env("IOFAULT_HOLD", hold), scratch, 1, true)
}

/// Makes each write to a file with `part` in its path take so many milliseconds.
pub fn delay_writes(launch: Launch, part: &'static str, scratch: &Path, delay_ms: u64) -> Launch {
    let fault = Fault { call: "write", path: part, errno: 0, sticky: true, short: false };
    fault.add_to(launch.env("IOFAULT_DELAY", delay_ms.to_string()), scratch, 1, true).0
}

/// Makes the wall clock of a launch wrong by the given number of seconds. The monotonic clock stays
/// correct.
pub fn shift_clock(launch: Launch, seconds: i64) -> Launch {
    static SHIM: OnceLock<PathBuf> = OnceLock::new();
    let shim = SHIM.get_or_init(|| compiled("clock"));
    launch.env("LD_PRELOAD", shim.as_os_str()).env("CLOCK_SHIFT_S", seconds.to_string())
}

/// Makes a launch kill its process at the moment when it writes `text` to its database.
pub fn make_deadly(launch: Launch, text: &str) -> Launch {
    kill_while_squashing(launch).env("DEADLY_TEXT", text)
}

/// Makes a launch kill its process while it first rewrites a part of SQLite's WAL.
pub fn kill_while_squashing(launch: Launch) -> Launch {
    static SHIM: OnceLock<PathBuf> = OnceLock::new();
    let shim = SHIM.get_or_init(|| compiled("deadly"));
    launch.env("LD_PRELOAD", shim.as_os_str()).env("DEADLY_PATH", "/db.sqlite-wal")
}

/// A value for `LD_PRELOAD` with which no file can be mapped for sharing.
pub fn unmappable() -> &'static Path {
    static SHIM: OnceLock<PathBuf> = OnceLock::new();
    SHIM.get_or_init(|| compiled("unmappable"))
}

fn shim() -> &'static Path {
    static SHIM: OnceLock<PathBuf> = OnceLock::new();
    SHIM.get_or_init(|| compiled("iofault"))
}

/// Returns the shared object of `tests/fault/<name>.c`. `cc` compiles it once per test process.
fn compiled(name: &str) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/fault/{name}.c"));
    let shim =
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}.so", std::process::id()));
    let output = Command::new("cc")
        .args(["-Wall", "-Wextra", "-O2", "-shared", "-fPIC", "-o"])
        .args([&shim, &source])
        .arg("-ldl")
        .output()
        .expect("a C compiler is installed; the bundled SQLite needs it too");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    shim
}

/// A file system of a given size in memory. Unmounted when dropped.
pub struct SmallDisk {
    path: PathBuf,
    /// Removed at the end, if the disk has a directory of its own.
    _dir: Option<TempDir>,
}

impl SmallDisk {
    /// Tries it, because in a container even root may not.
    pub fn may_mount() -> bool {
        static MAY: OnceLock<bool> = OnceLock::new();
        *MAY.get_or_init(|| {
            let dir = TempDir::new("may-mount");
            SmallDisk::try_mount(dir.path(), 1 << 20).is_some()
        })
    }

    pub fn mount(name: &str, bytes: u64) -> SmallDisk {
        let dir = TempDir::new(name);
        let mut disk = SmallDisk::mount_at(dir.path(), bytes);
        disk._dir = Some(dir);
        disk
    }

    /// The same on a directory of the test, which is created if it is missing.
    pub fn mount_at(path: &Path, bytes: u64) -> SmallDisk {
        SmallDisk::try_mount(path, bytes).expect("the test begins with needs!(MOUNT)")
    }

    /// Shows the directory `source` at `path` too, as a container's volume does.
    pub fn bind(source: &Path, path: &Path) -> SmallDisk {
        std::fs::create_dir_all(path).expect("the directory of the test is writable");
        assert!(run("mount", &["--bind", source.to_str().expect("a text")], path));
        SmallDisk { path: path.to_owned(), _dir: None }
    }

    /// One that copies on write, in a file.
    pub fn btrfs(name: &str, bytes: u64) -> Option<SmallDisk> {
        let dir = TempDir::new(name);
        let (image, path) = (dir.path().join("image"), dir.path().join("disk"));
        std::fs::File::create(&image).ok()?.set_len(bytes).ok()?;
        std::fs::create_dir(&path).ok()?;
        (run("mkfs.btrfs", &[], &image) && run("mount", &["-o", "loop", image.to_str()?], &path))
            .then(|| SmallDisk { path, _dir: Some(dir) })
    }

    /// Gives a btrfs disk a limit that `df` does not show.
    pub fn set_quota(&self, size: &str) {
        for args in
            [&["quota", "enable"][..], &["quota", "rescan", "-w"], &["qgroup", "limit", size]]
        {
            assert!(run("btrfs", args, &self.path), "{args:?}");
        }
    }

    fn try_mount(path: &Path, bytes: u64) -> Option<SmallDisk> {
        std::fs::create_dir_all(path).expect("the directory of the test is writable");
        run("mount", &["-t", "tmpfs", "-o", &format!("size={bytes}"), "tmpfs"], path)
            .then(|| SmallDisk { path: path.to_owned(), _dir: None })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn resize(&self, bytes: u64) {
        let done = run("mount", &["-o", &format!("remount,size={bytes}")], self.path());
        assert!(done, "a tmpfs can be resized");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily: a process that is still ending must not keep the mount.
        run("umount", &["-l"], &self.path);
    }
}

fn run(program: &str, args: &[&str], last: &Path) -> bool {
    let output = Command::new(program).args(args).arg(last).output();
    output.is_ok_and(|o| o.status.success())
}
