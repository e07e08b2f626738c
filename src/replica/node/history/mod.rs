//! The history of a database: its epoch, the time of its entries, and reading them back.

pub(super) mod cancellations;
pub mod change_list;
pub mod clock;
pub mod epoch;
pub mod log_read;
