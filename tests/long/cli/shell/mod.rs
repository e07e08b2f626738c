//! `ferrolite shell` beside `sqlite3`, and with large transactions and imports.

mod indexes;
mod oracle;
mod order;
