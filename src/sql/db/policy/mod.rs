//! What a client's SQL may do, and what keeps its results equal on all nodes.

pub mod authorizer;
pub mod callable;
pub mod captured_rows;
pub mod clock;
pub mod context;
pub mod functions;
pub mod geopoly;
pub(crate) mod grants;
pub mod pragma;
pub mod random;
pub mod settings;
pub mod shadow;
pub mod work;
