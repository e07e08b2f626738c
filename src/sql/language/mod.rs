//! Helpers for SQL text. `tokens` is the lexer, `split` separates statements, `quote` writes names
//! and literals, and `bind` matches parameters to placeholders. `definition` parses the head of
//! CREATE, DROP and ALTER, and `pragma` parses a PRAGMA. `target` finds the table of a write.

pub(crate) mod bind;
pub mod definition;
pub mod pragma;
pub mod quote;
pub mod split;
pub mod target;
pub mod tokens;
