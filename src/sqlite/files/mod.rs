//! The files below SQLite: the writer's VFS, disk space, descriptors and temporary files.

pub(super) mod ballast;
pub(super) mod descriptors;
pub mod disk_space;
mod free_blocks;
pub(super) mod journal_window;
pub(super) mod quota;
pub mod read_files;
pub(super) mod temp_dir;
pub mod vacuum;
pub mod vfs;
pub(super) mod writeback;
