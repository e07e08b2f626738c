//! Old names and signatures that releases offered. New code does not use them.

pub(crate) mod sys;
pub(crate) mod tls;

pub(crate) mod command {
    pub use crate::command::batch::Observed as Told;
}
