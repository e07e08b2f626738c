//! Opens the data directory of a node, and starts its threads. The way in is `recover`, which opens
//! the log and the database as a `Store`; `open` then runs a `Node` on it. `inventory` summarises
//! the files, `retire` moves them aside and back, and `foreign` recognises a directory of rqlite.

pub mod foreign;
pub mod inventory;
pub mod open;
pub mod recover;
pub mod retire;
