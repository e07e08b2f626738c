//! Thin wrappers around the operating system, for any thread: free space (`disk`, `loans`), large
//! files (`sparse`, `unnamed`, `writeback`), the allocator (`memory`), cgroups (`memory_limit`),
//! free memory (`headroom`), resource usage (`process`), held ports and locks (`in_use`),
//! priorities (`threads`) and readiness (`systemd`).
//!
//! This module names no other module of this crate, so that every module can use it.

pub mod disk;
pub mod headroom;
pub mod in_use;
pub mod loans;
pub mod memory;
pub(crate) mod memory_limit;
pub mod process;
pub mod sparse;
pub mod systemd;
pub mod threads;
pub mod unnamed;
pub mod writeback;

/// Sets up the allocator and the limit on file descriptors. Call it once, before other threads
/// exist.
pub fn prepare_process() {
    memory::configure_allocator();
    // Shells set the limit on descriptors to 1,024, for programs that still use `select`.
    let mut limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    limit.current = limit.maximum;
    // If this fails, the HTTP engine works with the descriptors that there are.
    let _ = rustix::process::setrlimit(rustix::process::Resource::Nofile, limit);
}
