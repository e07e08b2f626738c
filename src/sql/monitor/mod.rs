//! What other threads see of the database: the running statement, slow SQL and its status.

pub mod applying;
pub mod slow;
pub(crate) mod status;
