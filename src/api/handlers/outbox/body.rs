//! Reads the body of one write. Devices and members share this, so that a device accepts nothing
//! that a member would refuse before the log.

use crate::statements::{self, BodyError, parse_statements};
use ferrolite_base::command::Statement;
use ferrolite_services::edge::outbox::batch::BODY_BYTES_MAX;
use ferrolite_sql::language::{split, tokens};

/// Other statements change the schema or the connection, or end the transaction.
const FIRST_WORDS: [&str; 7] =
    ["insert", "replace", "update", "delete", "select", "values", "with"];

/// The start of a stored body in which a string such as `x'48'` is text. In all others, such as
/// those of earlier releases, it is a BLOB. The prefix is a comment, which every release skips.
const TEXT_PREFIX: &[u8] = b"[\"-- strings are text\",";

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadBody {
    #[error(transparent)]
    Invalid(#[from] BodyError),
    #[error("a write in an outbox may have {BODY_BYTES_MAX} bytes: send several")]
    TooLarge,
    #[error("an outbox takes only INSERT, REPLACE, UPDATE, DELETE and SELECT, not: {0:.60}")]
    NotAllowed(String),
}

/// The valid list `json`, as a strict device stores it.
pub(crate) fn prefixed(json: &[u8]) -> Vec<u8> {
    [TEXT_PREFIX, &json.trim_ascii_start()[1..]].concat()
}

/// A stored body as its client has sent it.
pub(crate) fn as_sent(body: &[u8]) -> Vec<u8> {
    body.strip_prefix(TEXT_PREFIX).map_or_else(|| body.to_vec(), |rest| [b"[", rest].concat())
}

/// The statements of a stored body.
pub(crate) fn statements(body: &[u8]) -> Result<Vec<Statement>, BadBody> {
    let mut statements = parse(body)?;
    if !body.starts_with(TEXT_PREFIX) {
        statements::convert_blob_literals(&mut statements);
    }
    Ok(statements)
}

pub(crate) fn parse(body: &[u8]) -> Result<Vec<Statement>, BadBody> {
    if body.len() > BODY_BYTES_MAX {
        return Err(BadBody::TooLarge);
    }
    let mut statements = parse_statements(body)?;
    statements.retain(|statement| split::each(&statement.sql).next().is_some());
    if statements.is_empty() {
        return Err(BodyError::NoStatements.into());
    }
    for sql in statements.iter().flat_map(|statement| split::each(&statement.sql)) {
        if !tokens::begins_with(sql, &FIRST_WORDS) {
            return Err(BadBody::NotAllowed(sql.to_owned()));
        }
    }
    Ok(statements)
}
