//! The preloaded libraries of the product's own tests. They make file operations fail or change the
//! wall clock.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

const IOFAULT: &str = include_str!("../c/iofault.c");
const CLOCK: &str = include_str!("../c/clock.c");

/// Environment variables of a process.
pub type Env = Vec<(String, OsString)>;

/// The libraries, compiled into a directory; `None` without a C compiler.
pub struct Shims {
    iofault: PathBuf,
    clock: PathBuf,
    dir: PathBuf,
}

impl Shims {
    pub fn compile(dir: &Path) -> Option<Shims> {
        fs::create_dir_all(dir).ok()?;
        let iofault = compile(dir, "iofault", IOFAULT)?;
        let clock = compile(dir, "clock", CLOCK)?;
        Some(Shims { iofault, clock, dir: dir.to_owned() })
    }

    /// A wall clock that is wrong by this many seconds. The monotonic clock stays right.
    pub fn wrong_clock(&self, seconds: i64) -> Env {
        vec![
            ("LD_PRELOAD".into(), self.clock.clone().into()),
            ("CLOCK_SHIFT_S".into(), seconds.to_string().into()),
        ]
    }

    /// After [`Shims::arm`], the `at`-th call of kind `call` (`write`, `sync`, `allocate`) on a
    /// path that contains `path` fails, and so do all later ones.
    pub fn failing_disk(&self, call: &str, path: &str, at: u64, errno: i32) -> Env {
        // The file may exist from an earlier fault.
        let _ = fs::remove_file(self.arm_file());
        let pairs: [(&str, OsString); 8] = [
            ("LD_PRELOAD", self.iofault.clone().into()),
            ("IOFAULT_CALL", call.into()),
            ("IOFAULT_PATH", path.into()),
            ("IOFAULT_AT", at.to_string().into()),
            ("IOFAULT_ERRNO", errno.to_string().into()),
            ("IOFAULT_STICKY", "1".into()),
            ("IOFAULT_SHORT", "1".into()),
            ("IOFAULT_ARM", self.arm_file().into()),
        ];
        pairs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }

    pub fn arm(&self) {
        fs::write(self.arm_file(), b"").expect("the scratch directory is writable");
    }

    fn arm_file(&self) -> PathBuf {
        self.dir.join("arm")
    }
}

/// A wall clock that can jump while its processes run. Its library obeys `IOFAULT_*` too.
pub(crate) struct Clock {
    library: PathBuf,
    file: PathBuf,
}

impl Clock {
    /// It begins with the right time. `None` without a C compiler.
    pub(crate) fn new(dir: &Path) -> Option<Clock> {
        static COMPILED: OnceLock<Option<Vec<u8>>> = OnceLock::new();
        let both = || compile(dir, "clock", &[IOFAULT, CLOCK].concat());
        let compiled = COMPILED.get_or_init(|| fs::read(both()?).ok());
        let clock = Clock { library: dir.join("clock.so"), file: dir.join("clock-shift") };
        fs::write(&clock.library, compiled.as_ref()?).ok()?;
        clock.shift(0);
        Some(clock)
    }

    pub(crate) fn env(&self) -> Env {
        vec![
            ("LD_PRELOAD".into(), self.library.clone().into()),
            ("CLOCK_SHIFT_FILE".into(), self.file.clone().into()),
        ]
    }

    pub(crate) fn shift(&self, seconds: i64) {
        // No process may read a half-written file.
        let next = self.file.with_extension("next");
        fs::write(&next, seconds.to_string())
            .and_then(|()| fs::rename(next, &self.file))
            .expect("the scratch directory is writable");
    }
}

pub(crate) fn compile(dir: &Path, name: &str, source: &str) -> Option<PathBuf> {
    let (code, shim) = (dir.join(format!("{name}.c")), dir.join(format!("{name}.so")));
    fs::write(&code, source).ok()?;
    let output = Command::new("cc")
        .args(["-O2", "-shared", "-fPIC", "-o"])
        .args([&shim, &code])
        .arg("-ldl")
        .output();
    output.ok()?.status.success().then_some(shim)
}
