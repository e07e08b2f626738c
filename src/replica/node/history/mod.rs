//! The history of a database. `epoch` tells histories apart: a recovery or a restore begins a new
//! one. `change_list` keeps the change stream free of silent gaps there. `clock` gives entries
//! their time and seed. `log_read` reads them back, and `cancellations` finds cancelled statements.

pub(super) mod cancellations;
pub mod change_list;
pub mod clock;
pub mod epoch;
pub mod log_read;
pub(crate) mod lowered_limit;
