//! Reads the body of one write. Devices and members share this, so that a device accepts nothing
//! that a member would refuse before the log.

use crate::statements::{BodyError, parse_statements};
use ferrolite_base::command::Statement;
use ferrolite_services::edge::outbox::batch::BODY_BYTES_MAX;
use ferrolite_sql::language::{split, tokens};

/// Other statements change the schema or the connection, or end the transaction.
const FIRST_WORDS: [&str; 7] =
    ["insert", "replace", "update", "delete", "select", "values", "with"];

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadBody {
    #[error(transparent)]
    Invalid(#[from] BodyError),
    #[error("a write in an outbox may have {BODY_BYTES_MAX} bytes: send several")]
    TooLarge,
    #[error("an outbox takes only INSERT, REPLACE, UPDATE, DELETE and SELECT, not: {0:.60}")]
    NotAllowed(String),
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
