//! Snapshots for tests, and crashes at each step while one replaces a database.

use super::reader::{READ_BYTES_MAX, SnapshotReader};
use super::writer::{Incoming, SnapshotWriter};
use crate::testing::Node;
use ferrolite_base::sys::testing::Scratch;
use std::cell::RefCell;
use std::collections::HashMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

type AtStep = Box<dyn FnMut(&Path)>;

thread_local! {
    pub(super) static AT_STEP: RefCell<Option<AtStep>> = const { RefCell::new(None) };
}

/// Called at every step while a snapshot replaces the database.
pub fn crash_here(dir: &Path) {
    let at_step = AT_STEP.take();
    if let Some(mut f) = at_step {
        f(dir);
        AT_STEP.set(Some(f));
    }
}

/// Runs `f`, and calls `at_step` with the directory at each of its steps.
pub fn with_steps<T>(at_step: impl FnMut(&Path) + 'static, f: impl FnOnce() -> T) -> T {
    AT_STEP.set(Some(Box::new(at_step)));
    let result = f();
    AT_STEP.set(None);
    result
}

/// The files that a crash at each step of `f` would leave.
pub fn left_at_steps(f: impl FnOnce()) -> Vec<Scratch> {
    let left = std::rc::Rc::new(RefCell::new(Vec::new()));
    let leaves = std::rc::Rc::clone(&left);
    let copy = move |dir: &Path| {
        let scratch = Scratch::new();
        copy_dir(dir, scratch.dir());
        leaves.borrow_mut().push(scratch);
    };
    with_steps(copy, f);
    left.take()
}

pub fn copy_dir(from: &Path, to: &Path) {
    copy_tree(from, to, &mut HashMap::new());
}

/// Hard links stay links. `copies` has the copy of each inode.
fn copy_tree(from: &Path, to: &Path, copies: &mut HashMap<u64, PathBuf>) {
    std::fs::create_dir_all(to).unwrap();
    for name in names(from) {
        let (from, to) = (from.join(&name), to.join(&name));
        let file = std::fs::metadata(&from).unwrap();
        if file.is_dir() {
            copy_tree(&from, &to, copies);
        } else if let Some(copy) = copies.get(&file.ino()) {
            std::fs::hard_link(copy, &to).unwrap();
        } else {
            std::fs::copy(&from, &to).unwrap();
            copies.insert(file.ino(), to);
        }
    }
}

pub fn copy_all(source: &mut SnapshotReader, target: &mut SnapshotWriter) {
    let mut chunk = Vec::new();
    loop {
        let pages = source.read(target.pages(), &mut chunk).unwrap();
        if pages == 0 {
            return;
        }
        assert_eq!(chunk.len(), pages * source.meta().page_bytes as usize);
        assert!(chunk.len() <= READ_BYTES_MAX);
        target.write(&chunk).unwrap();
    }
}

pub fn copied(node: &Node, dir: &Path) -> Incoming {
    let mut source = SnapshotReader::open(&node.scratch.file()).unwrap();
    let mut target = SnapshotWriter::create(dir, source.meta()).unwrap();
    copy_all(&mut source, &mut target);
    target.finish(source.checksum().unwrap()).unwrap()
}

pub fn names(dir: &Path) -> Vec<String> {
    let mut names: Vec<_> = std::fs::read_dir(dir)
        .unwrap()
        .map(|e| e.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}
