//! Old names and signatures, kept so that programs written for earlier releases still compile. Each
//! submodule serves the module of the same name. New code does not use them.

pub(crate) mod auth;
pub(crate) mod sys;
pub(crate) mod tls;

pub(crate) mod command {
    pub use crate::command::batch::Observed as Told;
}
