//! Replaces the database of all nodes with a database file from elsewhere (`POST /db/load`, `POST
//! /boot`).
//!
//! 1. The node that receives the file unpacks it if it is compressed, and checks it ([`Upload`]).
//!    It may be damaged, or an attack. Only what can become the database of every node gets into
//!    the log. Indexes that another version of SQLite has computed differently are rebuilt here
//!    (`reindex`).
//! 2. The file goes through the log in parts ([`ferrolite_base::command::LoadChunk`]). The applier
//!    of each node keeps them in the reserved table (`apply::loads::load_parts`). So a crash, a
//!    restart, a snapshot for another node and the divergence check need no special code for them.
//! 3. [`ferrolite_base::command::LoadCommit`] makes a file of the parts beside the database and
//!    adds the reserved table to it (`assemble`). Then the file replaces the database as a snapshot
//!    does (`transfer::swap`). Until the rename, the old database is in place, with all parts and
//!    without the entry. After the rename, the new one is in place, with the entry applied.
//!
//! The results of 2 and 3 depend only on the log. What depends on the machine (above all space on
//! the disk) is checked in 1, or ends the process as for any other entry.
//!
//! A large SQL script also goes through the log in parts (`sections`), and its last entry runs it
//! (`apply::request`). An SQL dump that must replace the database is first converted to a database
//! file (`dump_file`).
//!
//! A restore on a single node needs no log: it adopts the file where it lies (`adopt`).

mod adopt;
mod assemble;
mod curl_damage;
mod dump_file;
mod error;
pub mod outbox_streams;
mod reindex;
mod schema;
mod sections;
mod staging;
#[cfg(test)]
pub(crate) mod tests;
mod unpack;
pub mod upload;

pub use adopt::adopted_file;
pub use assemble::discard;
pub use curl_damage::{ADVICE as ADVICE_JOINED, is_joined_database, is_joined_text};
pub use dump_file::is_sql;
pub use sections::Sections;
pub use staging::Staging;
pub use unpack::{
    AGE_ARMOR, AGE_MAGIC, PACKED_START_BYTES, UNPACKED_BYTES_MAX, file_bytes_max, is_encrypted,
    is_packed, unpacked_start, unpacked_stream,
};
pub use upload::{LoadSource, START_BYTES, Upload, has_magic, is_database};
