//! libSQL's `ALTER TABLE t ALTER COLUMN c TO c <definition>`, for sessions.
//!
//! The column's definition is replaced in the catalogue, and the rows are rewritten in place. So
//! rowids, indexes, triggers and the foreign keys of other tables stay. Whatever would change the
//! layout of a row or the set of indexes is refused.
//!
//! That includes a column's name, UNIQUE and COLLATE, a generated column, and a virtual, temporary
//! or internal table. A column of the primary key can change only if the key has several columns
//! and the table has rowids. No trigger or foreign key action runs, and nothing changes if a row
//! breaks a constraint.

use crate::apply::statement::{Core, TEXT_FOREIGN_KEY, TEXT_WRITE_TIMEOUT};
use crate::changes::tables::TableSet;
use crate::fatal::Fatal;
use crate::language::quote::{identifier, literal};
use crate::language::tokens::{self, Token, Tokens, begins_with};
use crate::own_table::{self, catalogue};
use crate::policy::settings::PragmaSetting;
use crate::policy::{authorizer, shadow};
use crate::statement_cache::Script;
use crate::table_info;
use ferrolite_base::command::Code;
use ferrolite_sqlite::{Message, SqliteError, code};
use std::ops::Range;

/// The parts of the statement.
pub struct AlterColumn<'a> {
    sql: &'a str,
    schema: String,
    table: String,
    column: String,
    new_name: String,
    /// What follows the new name, without the comments and semicolons at its end.
    definition: &'a str,
}

impl<'a> AlterColumn<'a> {
    /// Returns `None` unless `sql` is such an ALTER COLUMN.
    pub fn parse(sql: &'a str) -> Option<AlterColumn<'a>> {
        if !begins_with(sql, &["alter"]) {
            return None;
        }
        let name = |token: Token<'_>| (!matches!(token, Token::Symbol(_))).then(|| token.name());
        let mut tokens = Tokens::new(sql);
        let first = tokens.find(|token| *token != Token::Symbol(';'))?;
        if !first.is("alter") || !tokens.next()?.is("table") {
            return None;
        }
        let mut schema = "main".to_owned();
        let mut table = name(tokens.next()?)?;
        let mut next = tokens.next()?;
        if next == Token::Symbol('.') {
            schema = table;
            table = name(tokens.next()?)?;
            next = tokens.next()?;
        }
        if !next.is("alter") || !tokens.next()?.is("column") {
            return None;
        }
        let column = name(tokens.next()?)?;
        if !tokens.next()?.is("to") {
            return None;
        }
        let new_name = name(tokens.next()?)?;
        let rest = tokens.rest();
        let last = with_positions(rest).filter(|(token, _)| *token != Token::Symbol(';')).last();
        let definition = &rest[..last.map_or(0, |(_, position)| position.end)];
        Some(AlterColumn { sql, schema, table, column, new_name, definition })
    }

    fn refused(&self, why: &str) -> SqliteError {
        error(format!("cannot alter column {}.{}: {why}", self.table, self.column))
    }
}

fn error(text: impl Into<String>) -> SqliteError {
    SqliteError { code: code::SQLITE_ERROR, text: text.into() }
}

/// The tokens and where they stand.
fn with_positions(sql: &str) -> impl Iterator<Item = (Token<'_>, Range<usize>)> {
    let mut end = 0;
    tokens::pieces(sql).filter_map(move |(token, text)| {
        end += text.len();
        Some((token?, end - text.len()..end))
    })
}

/// Where the definition of a column stands in a CREATE TABLE, behind its name.
fn position_of(create: &str, column: usize) -> Option<Range<usize>> {
    let mut depth = 0;
    let mut number = 0;
    let mut found = None::<Range<usize>>;
    for (token, position) in with_positions(create) {
        match token {
            Token::Symbol(',' | ')') if depth == 1 && number == column => return found,
            Token::Symbol(',') if depth == 1 => number += 1,
            _ if depth > 0 && number == column => {
                found = Some(found.map_or(position.end, |found| found.start)..position.end);
            }
            _ => {}
        }
        depth += i32::from(token == Token::Symbol('(')) - i32::from(token == Token::Symbol(')'));
    }
    None
}

/// The clauses of a definition that decide how rows and indexes are stored.
fn layout(definition: &str) -> Vec<String> {
    let mut depth = 0;
    let mut clauses = Vec::new();
    let mut tokens = Tokens::new(definition);
    while let Some(token) = tokens.next() {
        depth += i32::from(token == Token::Symbol('(')) - i32::from(token == Token::Symbol(')'));
        if depth == 0 && ["primary", "unique", "as", "collate"].iter().any(|word| token.is(word)) {
            let collation = if token.is("collate") { tokens.next() } else { None };
            let words = [token].into_iter().chain(collation);
            clauses.extend(words.map(|word| word.name().to_ascii_lowercase()));
        }
    }
    clauses
}

/// A change that may be tried.
struct Plan {
    /// The table's name as `sqlite_schema` spells it.
    table: String,
    /// The column's name, quoted for SQL.
    column: String,
    /// The new CREATE TABLE.
    create: String,
}

impl AlterColumn<'_> {
    /// Runs the statement, or leaves nothing of it. The entry must be alone. `Some`: it has failed,
    /// with this text as its result.
    pub(super) fn run(&self, core: &mut Core<'_>) -> Result<Option<String>, Fatal> {
        if core.scope.is_out_of_steps() {
            return Ok(Some(TEXT_WRITE_TIMEOUT.to_owned()));
        }
        let plan = match self.plan(core) {
            Ok(plan) => plan,
            Err(error) => return core.sql_error(error).map(Some),
        };
        // This also makes virtual tables write what they hold, before the schema is read again.
        if let Some(text) = core.db.try_set_savepoint()? {
            return Ok(Some(text));
        }
        let counters = core.db.save_counters();
        let settings = core.db.pragmas.settings;
        core.db.observers.written.add(TableSet::ALL);
        core.db.observers.schema.note_change();
        core.db.observers.schema.follow_changes(&core.db.connection)?;
        if core.db.observers.schema.has_statistics {
            core.db.observers.schema.note_new_statistics();
        }

        let failed = |error| Fatal::sqlite("switching triggers", &error);
        let unchecked = PragmaSetting::named("ignore_check_constraints").expect("it is a setting");
        core.db.switch_settings(settings.with(PragmaSetting::ForeignKeys, 0).with(unchecked, 1))?;
        core.db.connection.set_triggers(false).map_err(failed)?;
        let rewritten = plan.rewrite_column(core)?;
        core.db.connection.set_triggers(true).map_err(failed)?;
        core.db.switch_settings(settings)?;
        let altered = rewritten.and_then(|is_converted| {
            plan.check_rows(core)?;
            Ok(is_converted)
        });

        core.db.restore_counters(&counters);
        if !core.db.connection.is_autocommit() {
            if altered.is_err() {
                core.db.roll_back_to_savepoint()?;
            }
            if let Some(text) = core.db.try_release_savepoint()? {
                return Ok(Some(text));
            }
        }
        match altered {
            Ok(is_converted) => {
                let converted = is_converted.then_some(plan.table.as_str());
                core.db.observers.changes.add_altered(self.sql, converted);
                core.db.observers.schema.follow_changes(&core.db.connection).map(|()| None)
            }
            Err(error) => core.sql_error(error).map(Some),
        }
    }

    fn plan(&self, core: &mut Core<'_>) -> Result<Plan, SqliteError> {
        if let Some(refusal) = authorizer::ddl_refusal(self.sql) {
            return Err(error(refusal));
        }
        let find = |what: &str, schema: &str, kinds: &str| {
            let table = literal(&self.table);
            let sql = format!(
                "SELECT {what} FROM {schema}.sqlite_schema WHERE tbl_name = {table} COLLATE NOCASE AND type IN ({kinds})"
            );
            core.db.connection.query_texts(&sql).map(|mut found| found.pop())
        };
        // Temporary triggers cannot be switched off.
        if core.db.observers.schema.has_temporary
            && find("name", "temp", "'table', 'view', 'trigger'")?.is_some()
        {
            return Err(self.refused("the table is temporary or has a temporary trigger"));
        }
        let found = find("name", "main", "'table'")?.zip(find("sql", "main", "'table'")?);
        let Some((table, old)) = found.filter(|_| self.schema.eq_ignore_ascii_case("main")) else {
            return Err(error(format!("no such table: {}.{}", self.schema, self.table)));
        };
        let is_virtual = Tokens::new(&old).nth(1).is_some_and(|token| token.is("virtual"));
        if is_virtual || shadow::is_shadow(&table) || authorizer::belongs_to_sqlite(&table) {
            return Err(self.refused("the table is virtual or internal"));
        }
        if old.contains(char::REPLACEMENT_CHARACTER) {
            return Err(self.refused("the definition of the table is not valid UTF-8"));
        }
        let columns = table_info::columns(&core.db.connection, &table)?;
        let number = columns.iter().position(|it| it.name.eq_ignore_ascii_case(&self.column));
        let Some((number, position)) = number.and_then(|it| Some((it, position_of(&old, it)?)))
        else {
            return Err(error(format!("no such column: {}", self.column)));
        };
        if !self.new_name.eq_ignore_ascii_case(&self.column) {
            return Err(self.refused("use RENAME COLUMN to change its name"));
        }
        // The type of a key of one column decides whether it is the rowid.
        let column = &columns[number];
        let is_compound = columns.iter().any(|column| column.key > 1);
        if column.key > 0 && !(is_compound && table_info::has_rowids(&core.db.connection, &table)?)
        {
            return Err(self.refused("it is the PRIMARY KEY: rebuild the table"));
        }
        if !column.is_plain {
            return Err(self.refused("it is generated: rebuild the table"));
        }
        if layout(&old[position.clone()]) != layout(self.definition) {
            return Err(self.refused(
                "PRIMARY KEY, UNIQUE, COLLATE and GENERATED must stay as they are: repeat them, or rebuild the table",
            ));
        }
        let definition = format!(" {}", self.definition.trim_start());
        let definition = definition.trim_end_matches(' ');
        let create = [&old[..position.start], definition, &old[position.end..]].concat();
        if position_of(&create, number) != Some(position.start..position.start + definition.len()) {
            return Err(self.refused("the text behind TO is not the definition of one column"));
        }
        // SQLite and the authorizer judge it as a new table. A CHECK may use its name.
        let body = with_positions(&create).find(|(token, _)| *token == Token::Symbol('('));
        let body = &create[body.map_or(0, |(_, position)| position.start)..];
        let probe = format!("EXPLAIN CREATE TEMP TABLE {}{body}", identifier(&table));
        core.compile(&mut Script::new(&probe))?;
        Ok(Plan { table, column: identifier(&column.name), create })
    }
}

impl Plan {
    /// Replaces the definition and rewrites the rows. Returns true if values have changed type.
    fn rewrite_column(&self, core: &mut Core<'_>) -> Result<Result<bool, SqliteError>, Fatal> {
        let table = format!("main.{}", identifier(&self.table));
        let column = &self.column;
        let counts =
            ["integer", "real", "text"].map(|it| format!("sum(typeof({column}) = '{it}')"));
        let count_types = format!("SELECT printf('%d %d %d', {}) FROM {table}", counts.join(", "));
        // OR ABORT overrides an ON CONFLICT clause, which could delete or skip rows.
        let set = |value: &str| format!("UPDATE OR ABORT {table} SET {column} = {value}");

        // Rows older than an ADD COLUMN store no value. They must keep the old default.
        let stored = core.run_part(&set(column));
        let before = match stored.and_then(|_| core.run_part(&count_types)) {
            Ok(before) => before,
            Err(error) => return Ok(Err(error)),
        };
        // A REAL column stores 1.0 as 1, which only the old definition reads as 1.0.
        let value = match before.as_ref().is_some_and(|counts| counts.starts_with("0 ")) {
            true => format!(
                "CASE typeof({column}) WHEN 'integer' THEN CAST({column} AS REAL) ELSE {column} END"
            ),
            false => column.clone(),
        };
        Ok(self.replace_definition(core)?.and_then(|()| {
            // Indexed expressions may have other values now, and the UPDATE must find them.
            core.run_part(&format!("REINDEX {table}"))?;
            core.run_part(&set(&value))?;
            Ok(core.run_part(&count_types)? != before)
        }))
    }

    fn replace_definition(&self, core: &mut Core<'_>) -> Result<Result<(), SqliteError>, Fatal> {
        let version =
            own_table::number::<i64>(&core.db.connection, "PRAGMA schema_version")? as i32;
        // The new version makes every connection read the schema again, also after a rollback.
        let sql = format!(
            "UPDATE main.sqlite_schema SET sql = {} WHERE type = 'table' AND name = {}; PRAGMA main.schema_version = {}",
            literal(&self.create),
            literal(&self.table),
            version.wrapping_add(1)
        );
        let mut written = Ok(());
        catalogue::write(&core.db.connection, |connection| {
            written = connection.execute(&sql);
            Ok(())
        })?;
        let read = || core.db.connection.execute("SELECT 1 FROM main.sqlite_schema LIMIT 1");
        // The definition was checked on a temporary table, which may call more functions than an
        // ordinary one.
        Ok(written.and_then(|()| read()).map_err(|cause| match cause.primary() {
            code::SQLITE_CORRUPT if Message::of(&cause.text) == Message::MalformedSchema => {
                error(cause.text)
            }
            _ => cause,
        }))
    }

    /// Checks the constraints that the rewrite has left out, as far as the session enforces them.
    fn check_rows(&self, core: &mut Core<'_>) -> Result<(), SqliteError> {
        let table = self.table.as_str();
        let check = |pragma: &str, table: &str| format!("PRAGMA main.{pragma}({})", literal(table));
        let verdict = core.run_part(&check("integrity_check", table))?;
        if let Some(text) = verdict.filter(|text| text != "ok") {
            return Err(SqliteError { code: code::SQLITE_CONSTRAINT, text });
        }
        if !core.db.pragmas.foreign_keys {
            return Ok(());
        }
        let tables = "SELECT name FROM main.sqlite_schema WHERE type = 'table' AND rootpage > 0";
        for child in core.db.connection.query_texts(tables)? {
            let parents = table_info::parents(&core.db.connection, &child)?;
            let is_affected =
                child == table || parents.iter().any(|it| it.eq_ignore_ascii_case(table));
            if is_affected && core.run_part(&check("foreign_key_check", &child))?.is_some() {
                return Err(SqliteError {
                    code: Code::FOREIGN_KEY.0,
                    text: TEXT_FOREIGN_KEY.into(),
                });
            }
        }
        Ok(())
    }
}
