//! The data directories of a run. They are real files, because SQLite is real.

use super::joining::PEERS_FILE;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// Holds the directories of one run, and removes them at its end.
pub struct Root(pub PathBuf);

impl Root {
    /// In memory if possible: syncs take virtual time, and need take no real time.
    pub fn new() -> Root {
        static MADE: AtomicU64 = AtomicU64::new(0);
        let number = MADE.fetch_add(1, Ordering::Relaxed);
        let name = format!("ferrolite-sim-{}-{number}", std::process::id());
        let choices = [Path::new("/dev/shm"), &std::env::temp_dir()].map(|dir| dir.join(&name));
        Root(choices.into_iter().find(|dir| fs::create_dir(dir).is_ok()).expect("a directory"))
    }
}

impl Drop for Root {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// The files of a data directory at one moment, without SQLite's shared memory.
#[derive(Clone, Default)]
pub struct Image(pub BTreeMap<OsString, Vec<u8>>);

impl Image {
    pub fn of(dir: &Path) -> Image {
        let files = fs::read_dir(dir).unwrap().map(Result::unwrap);
        let kept = files.filter(|it| it.path().is_file() && it.file_name() != "db.sqlite-shm");
        let names = kept.map(|file| file.file_name()).chain([PEERS_FILE.into()]);
        Image(
            names.filter_map(|name| Some((name.clone(), fs::read(dir.join(name)).ok()?))).collect(),
        )
    }

    /// Replaces the database and its WAL with those of `earlier`.
    pub fn set_back_to(&mut self, earlier: &Image) {
        for name in ["db.sqlite", "db.sqlite-wal"].map(OsString::from) {
            self.0.remove(&name);
            self.0.extend(earlier.0.get(&name).map(|bytes| (name, bytes.clone())));
        }
    }

    pub fn write_to(&self, dir: &Path) {
        fs::create_dir_all(dir.join("raft")).unwrap();
        for (name, bytes) in &self.0 {
            fs::create_dir_all(dir.join(name).parent().unwrap()).unwrap();
            fs::write(dir.join(name), bytes).unwrap();
        }
    }
}
