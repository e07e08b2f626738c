//! libSQL's vector index, `CREATE INDEX ... ON t(libsql_vector_idx(column))`, and its search.
//!
//! For SQLite it is an ordinary index on an expression, so backups, dumps and transactions need no
//! special code. The expression checks each vector, and its value is only the number of dimensions.
//! `vector_top_k` reads the definition of the index and scans the table, so its result is exact.
//!
//! Rows at the same distance are in the order of their `id`, and those whose distance is NULL come
//! last. The options that tune libSQL's approximate search are accepted and have no effect.

use super::vector::{self, DIMENSIONS_MAX};
use crate::language::quote::{identifier, literal};
use crate::language::tokens::{self, Token, Tokens};
use crate::policy::grants;
use crate::policy::work;
use crate::table_info;
use ferrolite_base::command::Right;
use ferrolite_base::command::ValueRef;
use ferrolite_sqlite::{
    Arguments, Connection, PreparedStatement, SqliteError, Step, TableFunction,
};

const MARKER: &str = "libsql_vector_idx";

/// The work of finding an index and compiling its search.
const STEPS_PER_SEARCH: usize = 2000;

pub static TOP_K: TableFunction = TableFunction {
    name: c"vector_top_k",
    declaration: c"CREATE TABLE x(idx HIDDEN, vector HIDDEN, k HIDDEN, id)",
    arguments: 3,
    query: search,
};

fn invalid(text: &str) -> SqliteError {
    SqliteError::in_sql(&format!("vector index: {text}"))
}

/// `libsql_vector_idx(column, options...)`: what the index stores for a row.
pub fn key(call: &Arguments<'_>) -> Result<(), SqliteError> {
    if matches!(call.value(0), ValueRef::Null) {
        return Ok(());
    }
    let declared = call.column_type().map(declared_dimensions).transpose()?;
    let found = vector::read(call.value(0))?.len();
    check_dimensions("insert", found, declared.unwrap_or(found))?;
    call.return_integer(found as i64);
    Ok(())
}

fn check_dimensions(operation: &str, found: usize, declared: usize) -> Result<(), SqliteError> {
    if found == declared {
        return Ok(());
    }
    Err(SqliteError::in_sql(&format!(
        "vector index({operation}): dimensions are different: {found} != {declared}"
    )))
}

/// The number in a type such as `F32_BLOB(384)`.
fn declared_dimensions(column_type: &str) -> Result<usize, SqliteError> {
    let mut tokens = Tokens::new(column_type);
    let dimensions = match [(); 4].map(|()| tokens.next()) {
        [Some(name), Some(Token::Symbol('(')), Some(Token::Word(n)), Some(Token::Symbol(')'))]
            if name.is("F32_BLOB") || name.is("FLOAT32") =>
        {
            n.parse().ok()
        }
        _ => None,
    };
    let why = match dimensions {
        Some(dimensions @ 1..=DIMENSIONS_MAX) => return Ok(dimensions),
        Some(0) => "vector column must have non-zero dimension for index",
        Some(_) => "max vector dimension exceeded",
        None => "unexpected vector column type",
    };
    Err(invalid(&format!("{why}: {column_type}")))
}

/// What a CREATE INDEX says.
struct Definition {
    column: String,
    /// The SQL function of its metric.
    distance: &'static str,
    /// The WHERE clause of a partial index, or nothing.
    condition: String,
}

impl Definition {
    /// `None`: it is no vector index.
    fn parse(sql: &str) -> Result<Option<Definition>, SqliteError> {
        const OPEN: Token<'_> = Token::Symbol('(');
        const CLOSE: Token<'_> = Token::Symbol(')');
        const ONE_COLUMN: &str =
            "must contain exactly one column wrapped into the libsql_vector_idx function";
        let pieces: Vec<_> = tokens::pieces(sql).collect();
        let words = pieces.iter().filter_map(|(token, text)| Some(((*token)?, *text)));
        let words: Vec<_> = words.skip_while(|(token, _)| *token != OPEN).collect();
        let is_call = |words: &[(Token<'_>, &str)]| matches!(words, [(name, _), (OPEN, _), ..] if name.name().eq_ignore_ascii_case(MARKER));
        if !words.windows(2).any(is_call) {
            return Ok(None);
        }
        if Tokens::new(sql).nth(1).is_some_and(|token| token.is("unique")) {
            return Err(invalid("it cannot be UNIQUE"));
        }
        if !is_call(&words[1..]) {
            return Err(invalid(ONE_COLUMN));
        }
        let (column, mut rest) = match &words[3..] {
            [(name @ (Token::Word(_) | Token::Quoted(_)), text), rest @ ..]
                if !text.starts_with('\'')
                    && matches!(rest, [(Token::Symbol(',' | ')'), _), ..]) =>
            {
                (name.name(), rest)
            }
            _ => return Err(invalid("libsql_vector_idx first argument must be a column token")),
        };
        let mut distance = "vector_distance_cos";
        rest = loop {
            match rest {
                [(CLOSE, _), rest @ ..] => break rest,
                [(Token::Symbol(','), _), (Token::Quoted(option), _), others @ ..] => {
                    distance = metric_of_option(option)?.unwrap_or(distance);
                    rest = others;
                }
                _ => return Err(invalid("all arguments after first must be strings")),
            }
        };
        let is_order = |token: &Token<'_>| token.is("asc") || token.is("desc");
        match rest.iter().map(|(token, _)| token).find(|token| !is_order(token)) {
            Some(&CLOSE) => {}
            Some(token) if token.is("collate") => {
                return Err(invalid("collation in expression is forbidden"));
            }
            _ => return Err(invalid(ONE_COLUMN)),
        }
        // Without comments, which could hide what the search appends.
        let condition =
            pieces.iter().skip_while(|(token, _)| !token.is_some_and(|it| it.is("where")));
        let condition = condition.skip(1).map(|(token, text)| token.map_or(" ", |_| *text));
        Ok(Some(Definition { column, distance, condition: condition.collect() }))
    }
}

/// Checks an option, and gives the distance function if it names a metric. The other options tune
/// libSQL's approximate search and have no effect here.
fn metric_of_option(option: &str) -> Result<Option<&'static str>, SqliteError> {
    let lowercase = option.to_ascii_lowercase();
    let why = match lowercase.split_once('=') {
        Some(("metric", "cosine" | "cos")) => return Ok(Some("vector_distance_cos")),
        Some(("metric", "l2")) => return Ok(Some("vector_distance_l2")),
        Some(
            ("type", "diskann")
            | (
                "compress_neighbors",
                "float1bit" | "float8" | "float16" | "floatb16" | "float32" | "float64",
            ),
        ) => return Ok(None),
        Some(("max_neighbors" | "search_l" | "insert_l", value)) => match value.parse::<u32>() {
            Ok(1..) => return Ok(None),
            _ => "invalid representation of integer vector index parameter",
        },
        Some(("alpha", value)) => match value.parse::<f64>() {
            Ok(_) => return Ok(None),
            Err(_) => "invalid representation of floating point vector index parameter",
        },
        Some(_) => "invalid parameter",
        None => "unexpected parameter format",
    };
    Err(invalid(&format!("invalid vector index parameter '{option}': {why}")))
}

/// A vector index of the database.
struct Index {
    definition: Definition,
    table_name: String,
    /// The table, quoted and with its schema.
    table: String,
    /// The columns of the vector and of the key, quoted and with their table.
    column: String,
    key: String,
    dimensions: usize,
}

impl Index {
    /// The newest index whose row in the catalogue meets `condition`, if it is a vector index.
    fn find(connection: &Connection, condition: &str) -> Result<Option<Index>, SqliteError> {
        let sql = format!(
            "SELECT tbl_name, sql FROM main.sqlite_schema WHERE type = 'index' AND {condition} ORDER BY rowid DESC"
        );
        let mut row = connection.prepare_internal(&sql)?;
        if row.step()? == Step::Done {
            return Ok(None);
        }
        let [name, sql] = [0, 1].map(|at| String::from_utf8_lossy(row.column_bytes(at)));
        let Some(definition) = Definition::parse(&sql)? else { return Ok(None) };
        let table = format!("main.{}", identifier(&name));
        let qualified = |column: &str| format!("{table}.{}", identifier(column));
        let column = qualified(&definition.column);
        let key = qualified(&key_of(connection, &name)?);
        let vectors = connection.prepare_internal(&format!("SELECT {column} FROM {table}"))?;
        let dimensions = declared_dimensions(vectors.column_decl_type(0).unwrap_or_default())?;
        Ok(Some(Index {
            definition,
            table_name: name.into_owned(),
            table,
            column,
            key,
            dimensions,
        }))
    }
}

/// The column that identifies a row in the result of a search.
fn key_of(connection: &Connection, table: &str) -> Result<String, SqliteError> {
    let mut columns = table_info::columns(connection, table)?;
    let key = if table_info::has_rowids(connection, table)? {
        table_info::rowid_name(columns.iter().map(|column| &*column.name)).map(str::to_owned)
    } else {
        columns.retain(|column| column.key > 0);
        columns.pop().filter(|_| columns.is_empty()).map(|column| column.name)
    };
    key.ok_or_else(|| invalid("unsupported for tables without ROWID and composite primary key"))
}

/// If the statement `sql` has just created a vector index, checks that it can be searched.
pub fn check_new(connection: &Connection, sql: &str) -> Result<(), SqliteError> {
    let mut head = Tokens::new(sql).take(3);
    let creates_index =
        head.next().is_some_and(|token| token.is("create")) && head.any(|token| token.is("index"));
    if creates_index && tokens::mentions(sql, MARKER) {
        Index::find(connection, "1")?;
    }
    Ok(())
}

/// Whether libSQL has made a vector index in this database. It keeps the entries in tables of its
/// own, so SQLite's check finds the index empty.
pub fn is_of_libsql(connection: &Connection) -> Result<bool, SqliteError> {
    let sql = "SELECT 1 FROM sqlite_schema WHERE name = 'libsql_vector_meta_shadow'";
    Ok(connection.query_integer(sql)?.is_some())
}

/// `vector_top_k(index, vector, k)`: the keys of the nearest rows. Equal distances are in the order
/// of their keys, so the result does not depend on the query plan.
fn search(
    connection: &Connection,
    arguments: &[ValueRef<'_>],
) -> Result<PreparedStatement, SqliteError> {
    let failed = |text: &str| SqliteError::in_sql(&format!("vector index(search): {text}"));
    let &[name, query, k] = arguments else {
        return Err(failed(&format!("got {} parameters, expected 3", arguments.len())));
    };
    let ValueRef::Text(name) = name else {
        return Err(failed("first parameter (index) must be a string"));
    };
    let k = count_of(k).map_err(|(wanted, found)| {
        failed(&format!("third parameter (k) must be {wanted}, but {found} value were provided"))
    })?;
    work::charge(STEPS_PER_SEARCH)?;
    let name = String::from_utf8_lossy(name);
    let is_named = format!("{} COLLATE NOCASE IN (name, 'main.' || name)", literal(&name));
    let Index { definition, table_name, table, column, key, dimensions } =
        Index::find(connection, &is_named)?
            .ok_or_else(|| failed(&format!("no such vector index: {name}")))?;
    // The name of the index may be a parameter, so this cannot be judged before.
    if let Some(grants) = grants::in_force()
        .filter(|it| it.guards_returning() || !(it.writes_freely() && connection.runs_write()))
    {
        grants::require(&grants, &table_name, Right::Read)
            .map_err(|it| SqliteError::in_sql(&it.text))?;
    }
    let query = vector::read(query)?;
    check_dimensions("search", query.len(), dimensions)?;
    let Definition { distance, condition, .. } = definition;
    let condition = if condition.is_empty() { "1" } else { &condition };
    let sql = format!(
        "SELECT {key} FROM {table} WHERE {column} NOT NULL AND ({condition}) \
         ORDER BY {distance}({column}, ?1) NULLS LAST, {key} LIMIT ?2"
    );
    let mut rows = connection.prepare_internal(&sql)?;
    rows.bind(1, ValueRef::Blob(query.as_flattened()))?;
    rows.bind(2, ValueRef::Integer(k))?;
    Ok(rows)
}

/// The error has libSQL's words for what was wanted and what was found.
fn count_of(k: ValueRef<'_>) -> Result<i64, (&'static str, &'static str)> {
    let k = match k {
        ValueRef::Integer(k) => k,
        // JavaScript's drivers send every number as a float.
        ValueRef::Real(k) if k.fract() == 0.0 => k as i64,
        ValueRef::Real(_) => return Err(("an integer", "float")),
        _ => return Err(("an integer", "unexpected type of")),
    };
    if k < 0 { Err(("a non-negative integer", "negative")) } else { Ok(k) }
}
