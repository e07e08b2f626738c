//! SQL as text: its tokens, statements, quoting, placeholders and syntax.

pub(crate) mod bind;
pub mod quote;
pub mod split;
pub mod syntax;
pub mod tokens;
