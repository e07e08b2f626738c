//! Statements and logs that take long to apply, and extensions that change.

mod extension_agreement;
mod extension_sources;
mod poison;
mod replay;
mod wal_growth;
