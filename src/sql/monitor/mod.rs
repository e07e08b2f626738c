//! Lets other threads observe the database: `applying` shows the write that is running, `slow`
//! reports slow SQL, and `status` collects the figures for `/status`.

pub mod applying;
pub mod slow;
pub(crate) mod status;
