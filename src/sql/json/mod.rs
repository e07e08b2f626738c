//! Writes JSON exactly like rqlite, byte for byte: escapes, numbers, the order of members, and
//! indentation.
//!
//! Reading order: [`ResultEncoder`] writes the responses of `/db/execute`, `/db/query` and
//! `/db/request`; `text`, `number`, `time` and `blob` write single values; [`to_json`] and
//! [`ObjectWriter`] are for the other endpoints. Nothing here does I/O or panics because of the
//! data in the database. Only [`ResultEncoder`] may block, because few large responses may be built
//! at once.
//!
//! It differs from rqlite where that loses or changes a value:
//! - An infinite REAL is the string `"Infinity"` or `"-Infinity"`, as in protobuf's JSON. In rqlite
//!   the whole request fails.
//! - In a column of dates, a text that is not a date is sent unchanged.
//! - In a column of dates, a number stays a number. A boolean column converts only 0 and 1.
//! - A BLOB is never shown as text.
//! - Text that is not UTF-8, and two members of one name, are errors: see `unfit_rows`.

mod advice;
mod blob;
mod change;
mod columns;
mod indent;
mod literal;
mod number;
pub mod refusal;
mod result;
mod text;
mod time;
mod value;

pub use crate::unfit_rows::{after_write, drop_rows, invalid_text};
pub use advice::with_limit;
pub use blob::write_encoded;
pub use change::{Values, write_change, write_event};
pub use indent::indent;
pub use literal::write_literal;
pub use number::{write_f64, write_i64, write_u64};
pub use result::{
    DEFAULT_RESULT_BYTES_MAX, EncodeOptions, ResponseTail, ResultEncoder, write_fates,
};
pub use text::{InvalidText, write_string, write_text};
pub use value::{ObjectWriter, to_json, write_array};
