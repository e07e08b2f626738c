//! Turns CSV, JSON, workbooks and the dumps of PostgreSQL and MySQL into SQL statements.
//!
//! This crate is internal, and may change in any release. Programs use `ferrolite`.
//!
//! # The way in
//!
//! The shell and the HTTP API each call [`load()`] with a [`Target`] that runs the statements.
//!
//! A file is streamed twice. The first pass sees every value and makes a `Plan`, so an unreadable
//! or ambiguous file stores nothing. The second pass writes ordinary INSERTs to a `Target`.
//!
//! | part | what it does |
//! |---|---|
//! | `options`, `message` | what the user decides, and what is reported |
//! | `memory` | reserves what large rows and schemas take on a node |
//! | `read` | turns the bytes of any format into `record`s |
//! | `sample`, `dialect`, `header`, `names`, `layout` | find the separator, the quotes and the header in the first records |
//! | `number`, `date`, `literal`, `escape` | the spellings of values |
//! | `first_pass`, `edges`, `totals`, `column_stats` | the first pass: which records are rows, and what each column holds |
//! | `affinity`, `held`, `infer`, `column`, `row_size`, `plan` | choose column types and make the plan |
//! | `load`, `batches`, `values`, `target` | the second pass |
//! | `dump` | the dumps of PostgreSQL and MySQL, which have many tables |
//!
//! # Invariants
//!
//! - This crate knows no node and no socket, so the shell and the API import the same rows.
//! - A reading is certain, or it is a question, and a plan with questions stores nothing.
//! - Data that cannot be imported is reported, never dropped in silence.

#![forbid(unsafe_code)]

mod affinity;
mod batches;
mod column;
mod column_stats;
mod date;
mod dialect;
mod dump;
mod edges;
mod escape;
mod first_pass;
mod fuzz;
mod header;
mod held;
mod infer;
mod layout;
mod literal;
mod load;
pub mod memory;
mod message;
mod names;
mod number;
mod options;
mod plan;
mod read;
mod record;
mod repeats;
#[cfg(test)]
#[path = "../../tests/support/rng.rs"]
mod rng;
mod row_size;
mod sample;
mod subtotals;
mod target;
#[cfg(test)]
mod tests;
mod totals;
mod values;

pub use batches::Outcome;
pub use dump::{Dump, DumpPlan, refusal as dump_refusal, script_refusal};
pub use fuzz::fuzz_file;
pub use layout::TableColumn;
pub use literal::is_blob;
pub use load::load;
pub use message::{Message, Spelling};
pub use options::Options;
pub use plan::Plan;
pub use read::{Input, TableReader};
pub use target::{Database, LONG_WRITE_TIMEOUT, Sql, Target, WriteError, WriteResult};
