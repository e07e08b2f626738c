//! Parses a request body for the handlers: a JSON list of statements, or plain SQL text.
//!
//! This runs for every write. So it reads the body only once, builds no tree of JSON values, and
//! allocates once for each string. The error texts are part of the API. The client gets the first
//! error in the body; but if the JSON of an element is invalid, it gets that, and not what else
//! is wrong with the element. Pure functions.

use crate::scan::{HalfSurrogate, Malformed, Scanner};
use ferrolite_base::command::{Parameter, Statement, Value};
use ferrolite_base::text;

/// The limit of statements and parameters in one body, together. A size limit is not enough: an
/// item of two bytes needs about a hundred bytes of memory, and its result as much again.
pub const ITEMS_MAX: usize = ferrolite_base::sys::budget::ITEMS_MAX;

/// Up to this many names are checked for duplicates pairwise. More are sorted first.
const NAMES_COMPARED_PAIRWISE_MAX: usize = 16;

/// The most characters of the body that an error message quotes.
const SPELLING_CHARS_MAX: usize = 400;

/// Why a body is refused. `Display` is the text that the client gets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    #[error("invalid JSON body")]
    InvalidJson,
    /// More text follows the JSON value.
    #[error("invalid JSON body")]
    TrailingBytes,
    /// The JSON is valid, but not a list of statements.
    #[error("invalid request")]
    InvalidRequest,
    /// The list is empty.
    #[error("no statements")]
    NoStatements,
    /// A parameter has a type that SQLite does not know, or a BLOB has an item that is not a byte.
    /// The text names the type or the item.
    #[error("unsupported type {0}")]
    UnsupportedType(String),
    /// The number with this text is too large for a REAL.
    #[error("invalid number {0}")]
    InvalidNumber(String),
    /// An object has two values for the parameter with this name.
    #[error("duplicate parameter {}", text::quote(.0))]
    DuplicateName(String),
    #[error("body is not valid UTF-8")]
    NotUtf8,
    #[error(transparent)]
    HalfSurrogate(HalfSurrogate),
    #[error("more than {ITEMS_MAX} statements and parameters: send them in several requests")]
    TooManyItems,
}

impl From<Malformed> for BodyError {
    fn from(why: Malformed) -> BodyError {
        match why {
            Malformed::Syntax => BodyError::InvalidJson,
            Malformed::HalfSurrogate(half) => BodyError::HalfSurrogate(half),
        }
    }
}

/// Reads a JSON list. Each element is a string of SQL, or a list with a string of SQL and its
/// parameters.
///
/// # Errors
/// See [`BodyError`].
pub fn parse_statements(body: &[u8]) -> Result<Vec<Statement>, BodyError> {
    let text = std::str::from_utf8(body).map_err(|_| BodyError::NotUtf8)?;
    let mut reader = Reader { scanner: Scanner::new(text), items_left: ITEMS_MAX };
    match reader.scanner.peek() {
        Some(b'[') => reader.scanner.take(b'[')?,
        Some(b'{') => return Err(BodyError::InvalidRequest),
        _ => {
            reader.scanner.skip()?;
            return Err(BodyError::InvalidRequest);
        }
    }
    let mut statements = Vec::with_capacity(1);
    while reader.scanner.next_member(b']', statements.is_empty())? {
        let mut element = reader.scanner.clone();
        match reader.statement() {
            Ok(statement) => statements.push(statement),
            Err(error) => {
                // If the JSON of the element is invalid, this reports it instead of `error`.
                element.skip()?;
                return Err(error);
            }
        }
    }
    if reader.scanner.peek().is_some() {
        return Err(BodyError::TrailingBytes);
    }
    if statements.is_empty() {
        return Err(BodyError::NoStatements);
    }
    Ok(statements)
}

/// Reads a body of type `text/plain`, which is one string of SQL.
///
/// # Errors
/// The body is not UTF-8.
pub fn plain_statement(body: Vec<u8>) -> Result<Statement, BodyError> {
    let sql = String::from_utf8(body).map_err(|_| BodyError::NotUtf8)?;
    Ok(Statement { sql, parameters: Vec::new() })
}

/// Whether a parameter is a string such as `x'48'`.
pub(crate) fn has_blob_literal(statements: &[Statement]) -> bool {
    statements.iter().flat_map(|it| &it.parameters).any(|it| it.as_blob_literal().is_some())
}

/// Turns strings such as `x'48'` into BLOBs, as rqlite does.
pub(crate) fn convert_blob_literals(statements: &mut [Statement]) {
    for parameter in statements.iter_mut().flat_map(|it| &mut it.parameters) {
        if let Some(bytes) = parameter.as_blob_literal() {
            parameter.value = Value::Blob(bytes);
        }
    }
}

/// Makes a client's statements ready to run. The log has another use for empty strings, so these
/// become empty statements, which have a result.
pub(crate) fn prepare(statements: &mut [Statement], is_strict: bool) {
    statements.iter_mut().filter(|it| it.sql.is_empty()).for_each(|it| it.sql.push(';'));
    if !is_strict {
        convert_blob_literals(statements);
    }
}

struct Reader<'a> {
    scanner: Scanner<'a>,
    items_left: usize,
}

impl Reader<'_> {
    fn count_item(&mut self) -> Result<(), BodyError> {
        self.items_left = self.items_left.checked_sub(1).ok_or(BodyError::TooManyItems)?;
        Ok(())
    }

    fn statement(&mut self) -> Result<Statement, BodyError> {
        self.count_item()?;
        match self.scanner.peek() {
            Some(b'"') => {
                Ok(Statement { sql: self.scanner.string()?.into_owned(), parameters: Vec::new() })
            }
            Some(b'[') => {
                self.scanner.take(b'[')?;
                self.parameterized()
            }
            _ => Err(BodyError::InvalidRequest),
        }
    }

    /// Reads `["SQL", parameter, ...]` after its first bracket.
    fn parameterized(&mut self) -> Result<Statement, BodyError> {
        if !self.scanner.next_member(b']', true)? || self.scanner.peek() != Some(b'"') {
            return Err(BodyError::InvalidRequest);
        }
        let sql = self.scanner.string()?.into_owned();
        let mut parameters = Vec::new();
        while self.scanner.next_member(b']', false)? {
            if self.scanner.peek() == Some(b'{') {
                self.scanner.take(b'{')?;
                self.named(&mut parameters)?;
            } else {
                self.count_item()?;
                parameters.push(Parameter { name: None, value: self.value()? });
            }
        }
        Ok(Statement { sql, parameters })
    }

    /// Reads `{"name": value, ...}` after its first brace.
    fn named(&mut self, parameters: &mut Vec<Parameter>) -> Result<(), BodyError> {
        let before = parameters.len();
        while self.scanner.next_member(b'}', parameters.len() == before)? {
            self.count_item()?;
            let name = self.scanner.string()?.into_owned();
            self.scanner.take(b':')?;
            parameters.push(Parameter { name: Some(name), value: self.value()? });
        }
        match duplicate(&parameters[before..]) {
            Some(name) => Err(BodyError::DuplicateName(shorten(name))),
            None => Ok(()),
        }
    }

    fn value(&mut self) -> Result<Value, BodyError> {
        match self.scanner.peek() {
            Some(b'"') => Ok(Value::Text(self.scanner.string()?.into_owned().into_bytes())),
            Some(b'-' | b'0'..=b'9') => number(self.scanner.number()?),
            Some(b't') => {
                self.scanner.word("true").map(|()| Value::Integer(1)).map_err(BodyError::from)
            }
            Some(b'f') => {
                self.scanner.word("false").map(|()| Value::Integer(0)).map_err(BodyError::from)
            }
            Some(b'n') => self.scanner.word("null").map(|()| Value::Null).map_err(BodyError::from),
            Some(b'[') => {
                self.scanner.take(b'[')?;
                self.bytes()
            }
            Some(b'{') => Err(BodyError::UnsupportedType("object".to_owned())),
            _ => Err(BodyError::InvalidJson),
        }
    }

    /// Reads a BLOB such as `[222, 173, ...]` after its first bracket.
    fn bytes(&mut self) -> Result<Value, BodyError> {
        let mut bytes = Vec::new();
        while self.scanner.next_member(b']', bytes.is_empty())? {
            let kind = match self.scanner.peek() {
                Some(b'-' | b'0'..=b'9') => {
                    let spelling = self.scanner.number()?;
                    let byte = spelling
                        .parse()
                        .map_err(|_| BodyError::UnsupportedType(shorten(spelling)))?;
                    bytes.push(byte);
                    continue;
                }
                Some(b'"') => "string",
                Some(b't' | b'f') => "bool",
                Some(b'n') => "null",
                Some(b'[') => "array",
                Some(b'{') => "object",
                _ => return Err(BodyError::InvalidJson),
            };
            return Err(BodyError::UnsupportedType(kind.to_owned()));
        }
        Ok(Value::Blob(bytes))
    }
}

/// A name that several parameters have.
fn duplicate(parameters: &[Parameter]) -> Option<&str> {
    if parameters.len() <= NAMES_COMPARED_PAIRWISE_MAX {
        let again = (1..parameters.len())
            .find(|&n| parameters[..n].iter().any(|p| p.name == parameters[n].name))?;
        return parameters[again].name.as_deref();
    }
    let mut names: Vec<&str> =
        parameters.iter().filter_map(|parameter| parameter.name.as_deref()).collect();
    names.sort_unstable();
    names.windows(2).find(|pair| pair[0] == pair[1]).map(|pair| pair[0])
}

/// A number whose text is an integer of 64 bits is an INTEGER. All others are REAL.
fn number(spelling: &str) -> Result<Value, BodyError> {
    if let Ok(integer) = spelling.parse() {
        return Ok(Value::Integer(integer));
    }
    match spelling.parse::<f64>() {
        Ok(real) if real.is_finite() => Ok(Value::Real(real)),
        _ => Err(BodyError::InvalidNumber(shorten(spelling))),
    }
}

/// Truncates a text for an error message.
fn shorten(text: &str) -> String {
    match text.char_indices().nth(SPELLING_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
