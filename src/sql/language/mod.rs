//! Helpers for SQL text. `tokens` is the lexer, `split` separates statements, `syntax` checks them,
//! `quote` writes names and literals, and `bind` matches parameters to placeholders.

pub(crate) mod bind;
pub mod quote;
pub mod split;
pub mod syntax;
pub mod tokens;
