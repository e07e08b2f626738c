//! What the process needs from the operating system. Names no other module of this crate.
//!
//! - [`machine`]: memory, disk and thread priority
//! - [`admission`]: bounds the memory for large requests and results
//! - [`durable`]: small files that survive a crash
//! - [`reload`]: files that are read again when they change
//! - `busy_poll`: a busy thread looks for work for a moment before it sleeps
//! - [`cancel`], [`random`]: the end of waiting, random numbers

pub mod admission;
pub(crate) mod busy_poll;
pub mod cancel;
pub mod durable;
pub mod machine;
pub mod random;
pub mod reload;
