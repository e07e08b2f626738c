//! What the process needs from the operating system. Names no other module of this crate.
//!
//! - [`machine`]: memory, disk and thread priority
//! - `access`: owners and permissions of files
//! - [`admission`]: bounds the memory for large work, with `semaphore`, `reservations` and
//!   `capacity`
//! - `patience`: how long work waits in a queue before it is refused
//! - `backoff`: the growing pauses between retries
//! - `budget`: the memory budget, and its shares
//! - `byte_budget`: counts bytes against a limit
//! - [`held`]: the memory that a thread holds for the rows and the response of its client
//! - [`long_writes`]: keeps long log entries and forwarded writes from adding up
//! - `descriptors`: the budget of file descriptors
//! - [`durable`]: small files that survive a crash
//! - `record`: small JSON objects as derived types
//! - `files`: calls on files that may be missing
//! - `user_file`: the inputs and outputs of commands, which may be links or pipes
//! - [`reload`]: files that are read again when they change
//! - `busy_poll`: a busy thread polls for work for a moment before it sleeps
//! - [`cancel`], [`random`]: cancellation, random numbers
//! - `thread`: starts threads, and decides what their panics do
//! - `oneshot`: a thread waits for a callback
//! - `clock`, `mutant`: the time and deliberate faults, which the simulator controls

pub mod access;
pub mod admission;
pub mod backoff;
pub mod budget;
pub mod busy_poll;
pub mod byte_budget;
pub mod cancel;
pub(crate) mod capacity;
pub mod clock;
pub mod descriptors;
pub mod durable;
pub mod files;
pub mod held;
pub mod long_writes;
pub mod machine;
pub mod mutant;
pub mod oneshot;
pub mod patience;
pub mod random;
pub mod record;
pub mod reload;
mod reservations;
pub(crate) mod semaphore;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod thread;
pub mod user_file;
