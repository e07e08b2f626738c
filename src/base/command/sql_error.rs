//! Why a step of a session failed: a code for programs and a message for people.

/// A positive code is an extended result code of SQLite. The negative ones are our own. Outcomes
/// store them, so their numbers never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code(pub i32);

const PRIMARY_NAMES: [&str; 26] = [
    "SQLITE_ERROR",
    "SQLITE_INTERNAL",
    "SQLITE_PERM",
    "SQLITE_ABORT",
    "SQLITE_BUSY",
    "SQLITE_LOCKED",
    "SQLITE_NOMEM",
    "SQLITE_READONLY",
    "SQLITE_INTERRUPT",
    "SQLITE_IOERR",
    "SQLITE_CORRUPT",
    "SQLITE_NOTFOUND",
    "SQLITE_FULL",
    "SQLITE_CANTOPEN",
    "SQLITE_PROTOCOL",
    "SQLITE_EMPTY",
    "SQLITE_SCHEMA",
    "SQLITE_TOOBIG",
    "SQLITE_CONSTRAINT",
    "SQLITE_MISMATCH",
    "SQLITE_MISUSE",
    "SQLITE_NOLFS",
    "SQLITE_AUTH",
    "SQLITE_FORMAT",
    "SQLITE_RANGE",
    "SQLITE_NOTADB",
];

const CONSTRAINT_NAMES: [&str; 12] = [
    "SQLITE_CONSTRAINT_CHECK",
    "SQLITE_CONSTRAINT_COMMITHOOK",
    "SQLITE_CONSTRAINT_FOREIGNKEY",
    "SQLITE_CONSTRAINT_FUNCTION",
    "SQLITE_CONSTRAINT_NOTNULL",
    "SQLITE_CONSTRAINT_PRIMARYKEY",
    "SQLITE_CONSTRAINT_TRIGGER",
    "SQLITE_CONSTRAINT_UNIQUE",
    "SQLITE_CONSTRAINT_VTAB",
    "SQLITE_CONSTRAINT_ROWID",
    "SQLITE_CONSTRAINT_PINNED",
    "SQLITE_CONSTRAINT_DATATYPE",
];

impl Code {
    pub const ERROR: Code = Code(1);
    /// A transaction conflicts with another write, and is rolled back.
    pub const BUSY: Code = Code(5);
    pub const NOMEM: Code = Code(7);
    pub const READONLY: Code = Code(8);
    /// A statement has used up its time or its steps.
    pub const INTERRUPT: Code = Code(9);
    pub const FULL: Code = Code(13);
    pub const CONSTRAINT: Code = Code(19);
    pub const FOREIGN_KEY: Code = Code(19 | (3 << 8));
    pub const NO_STATEMENT: Code = Code(-1);
    pub const MANY_STATEMENTS: Code = Code(-2);
    /// The parameters do not fit the statement.
    pub const ARGUMENTS: Code = Code(-3);
    /// The result is too large.
    pub const TOO_LARGE: Code = Code(-4);
    /// The transaction was idle or open for too long.
    pub const TIMEOUT: Code = Code(-5);
    /// The node has no capacity for another transaction.
    pub const LIMIT: Code = Code(-6);
    pub const UNAUTHORIZED: Code = Code(-7);
    /// The cluster cannot serve now. Nothing was done.
    pub const UNAVAILABLE: Code = Code(-8);
    /// The write may or may not be applied.
    pub const OUTCOME_UNKNOWN: Code = Code(-9);
    /// The same, and asking again will not tell: its idempotency key may have expired.
    pub const FORGOTTEN: Code = Code(-10);

    /// The name of the primary code.
    pub fn name(self) -> &'static str {
        match self {
            Code::NO_STATEMENT => "SQL_NO_STATEMENT",
            Code::MANY_STATEMENTS => "SQL_MANY_STATEMENTS",
            Code::ARGUMENTS => "ARGS_INVALID",
            Code::TOO_LARGE => "RESPONSE_TOO_LARGE",
            Code::TIMEOUT => "TRANSACTION_TIMEOUT",
            Code::LIMIT => "TRANSACTION_BUSY",
            Code::UNAUTHORIZED => "SQLITE_AUTH",
            Code::UNAVAILABLE => "UNAVAILABLE",
            Code::OUTCOME_UNKNOWN | Code::FORGOTTEN => "OUTCOME_UNKNOWN",
            Code(code) => numbered(&PRIMARY_NAMES, code & 0xff).unwrap_or(PRIMARY_NAMES[0]),
        }
    }

    /// Like [`Code::name`], but it tells the kinds of constraints apart.
    pub fn extended_name(self) -> &'static str {
        let is_constraint = self.0 & 0xff == Code::CONSTRAINT.0;
        numbered(&CONSTRAINT_NAMES, self.0 >> 8).filter(|_| is_constraint).unwrap_or(self.name())
    }
}

/// The names are numbered from 1.
fn numbered(names: &[&'static str], number: i32) -> Option<&'static str> {
    names.get(usize::try_from(number - 1).ok()?).copied()
}

/// The error of one step of a session.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {}", .code.name(), .message)]
pub struct SqlError {
    pub code: Code,
    pub message: String,
}

impl SqlError {
    pub fn new(code: Code, message: impl Into<String>) -> SqlError {
        SqlError { code, message: message.into() }
    }

    /// Only with such an error does SQL ask for a rollback: `OR ROLLBACK` or `RAISE(ROLLBACK)`.
    pub fn is_constraint(&self) -> bool {
        self.code.0 & 0xff == Code::CONSTRAINT.0
    }
}
