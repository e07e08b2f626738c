//! Reads files again when they change, and when the process gets SIGHUP: users, certificates, keys.
//!
//! Each part of the server registers its files with a function that reads them. The thread `reload`
//! polls the files and calls the functions. If a new file is wrong, the part goes on with what
//! it has, and the error is an alarm until a later attempt succeeds.

use super::thread::{OnPanic, Thread};
use parking_lot::{Condvar, Mutex};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

/// How often the files are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// A changed file is read when it has not changed for this long: it may be half written, and a
/// certificate may be newer than its key.
const SETTLE_TIME: Duration = Duration::from_secs(1);

type Read = dyn FnMut() -> Result<(), String> + Send;

/// Clones share one list of files. Without [`Reloader::start`], nothing is read again.
#[derive(Clone, Default)]
pub struct Reloader {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
    /// Held while files are read, so that this never happens twice at the same time.
    parts: Mutex<Vec<Part>>,
}

#[derive(Default)]
struct State {
    is_wanted: bool,
    parts: Vec<PartState>,
}

/// How the last attempt to read the files of a part went.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartState {
    /// The name of the part, such as `users`.
    pub name: &'static str,
    /// Why the part goes on with what it had.
    pub error: Option<String>,
}

struct Part {
    name: &'static str,
    files: Vec<PathBuf>,
    /// The files as they were when they were read.
    read_at: Vec<Option<FileVersion>>,
    /// The files as they were at the last poll, if they have changed.
    changing: Option<Vec<Option<FileVersion>>>,
    read: Box<Read>,
}

/// Tells two versions of a file apart. `None` stands for a file that is missing.
#[derive(Clone, Copy, PartialEq, Eq)]
struct FileVersion {
    device: u64,
    inode: u64,
    bytes: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

impl FileVersion {
    fn of(path: &Path) -> Option<FileVersion> {
        let file = std::fs::metadata(path).ok()?;
        Some(FileVersion {
            device: file.dev(),
            inode: file.ino(),
            bytes: file.len(),
            modified: (file.mtime(), file.mtime_nsec()),
            changed: (file.ctime(), file.ctime_nsec()),
        })
    }
}

fn versions(files: &[PathBuf]) -> Vec<Option<FileVersion>> {
    files.iter().map(|path| FileVersion::of(path)).collect()
}

fn rejection(part: &str, error: &str) -> String {
    format!("{part} not changed, because the new files cannot be used: {error}")
}

impl Reloader {
    /// Starts the thread. It ends with the process.
    pub fn start() -> io::Result<Reloader> {
        let reloader = Reloader::default();
        let shared = Arc::clone(&reloader.shared);
        Thread::new("reload", OnPanic::Alarm).stack_size(256 * 1024).spawn(move || {
            let mut pause = POLL_INTERVAL;
            loop {
                let is_wanted = shared.wait(pause);
                pause = shared.poll(is_wanted);
            }
        })?;
        Ok(reloader)
    }

    /// Calls `read` on the thread `reload` after a change of one of the `files`, and after SIGHUP.
    /// To be called when the files have just been read. It replaces an earlier part of this name.
    pub fn watch(
        &self,
        part: &'static str,
        files: Vec<PathBuf>,
        read: impl FnMut() -> Result<(), String> + Send + 'static,
    ) {
        let mut parts = self.shared.parts.lock();
        parts.retain(|other| other.name != part);
        let read_at = versions(&files);
        parts.push(Part { name: part, files, read_at, changing: None, read: Box::new(read) });
        self.shared.state.lock().set(part, None);
    }

    /// Reads all files again soon, changed or not.
    pub fn reload_all(&self) {
        self.shared.state.lock().is_wanted = true;
        self.shared.changed.notify_all();
    }

    /// All parts, in the order in which they were registered.
    pub fn parts(&self) -> Vec<PartState> {
        self.shared.state.lock().parts.clone()
    }

    /// One text for each part whose new files were rejected.
    pub fn rejections(&self) -> Vec<String> {
        let text = |part: PartState| Some(rejection(part.name, &part.error?));
        self.parts().into_iter().filter_map(text).collect()
    }
}

impl State {
    fn set(&mut self, name: &'static str, error: Option<String>) {
        match self.parts.iter_mut().find(|part| part.name == name) {
            Some(part) => part.error = error,
            None => self.parts.push(PartState { name, error }),
        }
    }
}

impl fmt::Debug for Reloader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloader").field("parts", &self.parts()).finish_non_exhaustive()
    }
}

impl Shared {
    /// Returns whether all files are to be read.
    fn wait(&self, time: Duration) -> bool {
        let mut state = self.state.lock();
        if !state.is_wanted {
            self.changed.wait_for(&mut state, time);
        }
        std::mem::take(&mut state.is_wanted)
    }

    /// Reads the files that have changed, or all. Returns the time until the next poll.
    fn poll(&self, all: bool) -> Duration {
        let mut pause = POLL_INTERVAL;
        for part in self.parts.lock().iter_mut() {
            let now = versions(&part.files);
            if !all && now == part.read_at {
                part.changing = None;
                continue;
            }
            if !all && part.changing.as_ref() != Some(&now) {
                part.changing = Some(now);
                pause = SETTLE_TIME;
                continue;
            }
            part.read_at = now;
            part.changing = None;
            let result = (part.read)();
            match &result {
                Ok(()) => log::info!(target: "reload", "{} read again", part.name),
                Err(error) => log::error!(target: "reload", "{}", rejection(part.name, error)),
            }
            self.state.lock().set(part.name, result.err());
        }
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering};

    #[test]
    fn files_are_read_again_when_they_have_changed_and_rest() {
        let path = std::env::temp_dir().join(format!("ferrolite-reload-{}", std::process::id()));
        std::fs::write(&path, "good 1").expect("writable");
        let reads = Arc::new(AtomicU32::new(0));
        let reloader = Reloader::default();
        let (counted, file) = (Arc::clone(&reads), path.clone());
        reloader.watch("users", vec![path.clone()], move || {
            counted.fetch_add(1, Ordering::Relaxed);
            let text = std::fs::read_to_string(&file).map_err(|error| error.to_string())?;
            if text.starts_with("good") { Ok(()) } else { Err(text) }
        });
        let count = || reads.load(Ordering::Relaxed);
        let shared = &reloader.shared;
        assert_eq!((shared.poll(false), count()), (POLL_INTERVAL, 0));

        std::fs::write(&path, "bad").expect("writable");
        assert_eq!((shared.poll(false), count()), (SETTLE_TIME, 0));
        std::fs::write(&path, "bad too").expect("writable");
        assert_eq!((shared.poll(false), count()), (SETTLE_TIME, 0), "it still changes");
        assert_eq!((shared.poll(false), count()), (POLL_INTERVAL, 1));
        let error = || reloader.parts()[0].error.clone();
        assert_eq!(error().as_deref(), Some("bad too"));
        assert_eq!((shared.poll(false), count()), (POLL_INTERVAL, 1), "a bad file is read once");

        std::fs::remove_file(&path).expect("there is one");
        shared.poll(false);
        shared.poll(false);
        assert!(error().is_some_and(|error| error.contains("No such file")));
        std::fs::write(&path, "good 2").expect("writable");
        reloader.reload_all();
        assert!(shared.wait(Duration::from_secs(60)));
        shared.poll(true);
        assert_eq!((count(), error()), (3, None), "a signal is obeyed at once");
        shared.poll(false);
        assert_eq!(count(), 3);
        std::fs::remove_file(&path).expect("there is one");
    }
}
