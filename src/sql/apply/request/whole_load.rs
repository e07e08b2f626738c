//! Runs the SQL of a load as one transaction, from feature level 9 on. `strings` calls
//! `prepare_load` before each statement, and `control_load` for BEGIN, COMMIT and savepoints.
//!
//! The *outer* transaction begins with the first statement, and commits after the last one. A
//! transaction of the SQL itself is an *inner* one: a savepoint, whose COMMIT only checks the
//! foreign keys. Before anything is written it needs none, so a dump costs no second journal.
//!
//! VACUUM cannot run in a transaction. As the last statement it follows the commit. An earlier one
//! is skipped, which changes no data.

use super::RequestRun;
use crate::apply::result::StatementEnd;
use crate::apply::session::violations;
use crate::fatal::Fatal;
use crate::language::definition::qualified_name;
use crate::language::split;
use crate::language::tokens::{self, Token, Tokens, begins_with};
use crate::policy::facts::Control;
use ferrolite_sqlite::{Connection, PreparedStatement, SqliteError};
use std::collections::{BTreeMap, BTreeSet};

/// It ends with the outer transaction, so a node that has crashed needs no record of it.
#[derive(Default)]
pub struct WholeLoad {
    /// The inner transaction is all of the outer one so far, and has no savepoint.
    is_adopted: bool,
    /// The tables into which the load has inserted. All names are in lower case.
    filled: BTreeSet<String>,
    /// What `filled` was when the inner transaction began.
    filled_before: BTreeSet<String>,
    /// What is known of the tables that the load has written, until the schema changes.
    parents: Parents,
    /// The tables into which the last part of the SQL inserts after its first risky DELETE.
    refilled: Option<BTreeSet<String>>,
}

/// Each answer takes a scan of the schema, so it is sought only when it matters, and then kept.
#[derive(Default)]
struct Parents {
    /// The tables in which a plain INSERT may delete rows, because of an ON CONFLICT REPLACE.
    replacing: Option<BTreeSet<String>>,
    /// The tables that the ON DELETE actions of each can reach.
    reached: BTreeMap<String, BTreeSet<String>>,
}

impl Parents {
    fn replaces(&mut self, connection: &Connection, table: &str) -> Result<bool, SqliteError> {
        const REPLACING: &str = "SELECT name FROM main.sqlite_schema \
            WHERE type = 'table' AND sql LIKE '%conflict%replace%'";
        if self.replacing.is_none() {
            let names = connection.query_texts(REPLACING)?;
            self.replacing = Some(names.iter().map(|name| name.to_ascii_lowercase()).collect());
        }
        Ok(self.replacing.as_ref().is_some_and(|names| names.contains(table)))
    }

    fn reached(
        &mut self,
        connection: &Connection,
        table: &str,
    ) -> Result<&BTreeSet<String>, SqliteError> {
        if !self.reached.contains_key(table) {
            let found = violations::reached_by_deletes(connection, table)?;
            self.reached.insert(table.to_owned(), found);
        }
        Ok(&self.reached[table])
    }
}

impl RequestRun<'_> {
    pub fn is_whole_load(&self) -> bool {
        self.scope.policy.is_script() && self.db.rules.loads_whole && !self.request.transaction
    }

    pub fn has_inner_transaction(&self) -> bool {
        self.client.load.is_adopted || !self.client.savepoints.is_empty()
    }

    /// Begins or commits the outer transaction. `rest` is the SQL from the next statement on.
    /// `Some` is the error.
    pub fn prepare_load(&mut self, rest: &str) -> Result<Option<String>, Fatal> {
        let is_end =
            !tokens::has_statement(rest) || is_vacuum(rest) && split::each(rest).nth(1).is_none();
        if !is_end || self.script.has_later {
            if !self.has_begun() {
                self.control(Control::Begin, "")?;
            }
            return self.protect_filled(rest).map(|()| None);
        }
        // An inner transaction that is still open fails the load.
        if !self.has_begun() || self.has_inner_transaction() {
            return Ok(None);
        }
        self.string.position = self.string.start;
        Ok(match self.control(Control::Commit, "")? {
            StatementEnd::Failed { text, .. } => Some(text),
            _ => None,
        })
    }

    pub fn skips_vacuum(&self, statement: &PreparedStatement) -> bool {
        self.is_whole_load()
            && self.has_begun()
            && !self.has_inner_transaction()
            && is_vacuum(statement.sql())
    }

    /// Runs a BEGIN, COMMIT, ROLLBACK or savepoint statement of the load.
    pub fn control_load(&mut self, control: Control, sql: &str) -> Result<StatementEnd, Fatal> {
        let done = StatementEnd::Done(None);
        match (control, self.has_inner_transaction()) {
            (Control::Commit, false) => {
                Ok(StatementEnd::failed("cannot commit - no transaction is active"))
            }
            (Control::Rollback, false) => {
                Ok(StatementEnd::failed("cannot rollback - no transaction is active"))
            }
            (Control::Begin | Control::Savepoint, false) => {
                if let Some(text) = self.check_keys()? {
                    return Ok(StatementEnd::failed(&text));
                }
                let load = &mut self.client.load;
                load.filled_before.clone_from(&load.filled);
                load.is_adopted = control == Control::Begin && !self.scope.has_effects;
                match control {
                    Control::Begin if load.is_adopted => Ok(done),
                    Control::Begin => self.set_client_savepoint(None),
                    _ => self.control(control, sql),
                }
            }
            (Control::Commit, true) => {
                self.client.load.is_adopted = false;
                let released = match self.client.savepoints.is_empty() {
                    true => done,
                    false => self.release_client_savepoint(0)?,
                };
                self.end_inner(released)
            }
            (Control::Rollback, true) => {
                self.forget_postponement()?;
                let load = &mut self.client.load;
                load.filled = std::mem::take(&mut load.filled_before);
                load.parents = Parents::default();
                if std::mem::take(&mut load.is_adopted) {
                    return self.control(control, sql);
                }
                let undone = match self.roll_back_to_client_savepoint(0)? {
                    StatementEnd::Done(_) => self.release_client_savepoint(0)?,
                    failed => failed,
                };
                self.end_inner(undone)
            }
            _ => {
                let ran = self.control(control, sql)?;
                if self.has_inner_transaction() { Ok(ran) } else { self.end_inner(ran) }
            }
        }
    }

    /// Does what the end of a transaction would, unless `ran` has failed.
    fn end_inner(&mut self, ran: StatementEnd) -> Result<StatementEnd, Fatal> {
        let StatementEnd::Done(_) = ran else { return Ok(ran) };
        if let Some(text) = self.check_keys()? {
            return Ok(StatementEnd::failed(&text));
        }
        if std::mem::take(&mut self.client.defers_foreign_keys) {
            self.db.defer_foreign_keys(false)?;
        }
        let refused = self.restore_virtual_tables_early()?;
        Ok(refused.map_or(ran, |text| StatementEnd::failed(&text)))
    }

    /// A dump may empty or replace a parent after it has filled a child. The ON DELETE actions
    /// would then undo its own rows, so the keys are postponed before such a statement.
    fn protect_filled(&mut self, rest: &str) -> Result<(), Fatal> {
        if begins_with(rest, &["create", "alter", "drop", "rollback"]) {
            self.client.load.parents = Parents::default();
        }
        let may_postpone = self.may_postpone_keys();
        let WholeLoad { filled, parents, refilled, .. } = &mut self.client.load;
        if let Some((old, new)) = renamed_table(rest)
            && filled.remove(&old)
        {
            filled.insert(new);
        }
        let Some(Write { table, inserts, clears }) = Write::of(rest) else { return Ok(()) };
        // One REPLACE can delete its own rows, if the table refers to itself.
        if inserts && !filled.contains(&table) {
            filled.insert(table.clone());
        }
        let mut is_at_risk = false;
        if may_postpone && !filled.is_empty() {
            let connection = &self.db.connection;
            let failed = |error| Fatal::sqlite("listing child tables", &error);
            // A DELETE of some rows is meant to cascade, unless it makes room for later inserts.
            let mut makes_room = || {
                self.script.has_later
                    || refilled.get_or_insert_with(|| inserted_tables(rest)).contains(&table)
            };
            let deletes =
                clears || !inserts || parents.replaces(connection, &table).map_err(failed)?;
            is_at_risk = deletes
                && !parents.reached(connection, &table).map_err(failed)?.is_disjoint(filled)
                && (clears || inserts || makes_room());
        }
        if clears && !inserts {
            filled.remove(&table);
        }
        if is_at_risk { self.postpone_keys() } else { Ok(()) }
    }
}

fn inserted_tables(sql: &str) -> BTreeSet<String> {
    split::each(sql).filter_map(Write::of).filter(|it| it.inserts).map(|it| it.table).collect()
}

/// The old and the new name, if the first statement renames a table.
fn renamed_table(sql: &str) -> Option<(String, String)> {
    if !begins_with(sql, &["alter"]) {
        return None;
    }
    let mut tokens = Tokens::new(sql);
    tokens.find(|token| token.is("table"))?;
    let (_, old) = qualified_name(&mut tokens)?;
    let renames = tokens.next()?.is("rename") && tokens.next()?.is("to");
    let (_, new) = qualified_name(&mut tokens).filter(|_| renames)?;
    Some((old.to_ascii_lowercase(), new.to_ascii_lowercase()))
}

/// Whether the first statement is a valid VACUUM of the database itself. Another must fail the load
/// before its commit.
fn is_vacuum(sql: &str) -> bool {
    let is_plain = |statement| {
        let mut rest = Tokens::new(statement).filter(|it| *it != Token::Symbol(';')).skip(1);
        rest.next().is_none_or(|it| it.name().eq_ignore_ascii_case("main")) && rest.next().is_none()
    };
    begins_with(sql, &["vacuum"]) && split::each(sql).next().is_some_and(is_plain)
}

/// An INSERT, REPLACE or DELETE.
struct Write {
    table: String,
    inserts: bool,
    /// It is a REPLACE, or a DELETE without WHERE: what dumps use to make room for their rows.
    clears: bool,
}

impl Write {
    /// Describes the first statement.
    fn of(sql: &str) -> Option<Write> {
        if !begins_with(sql, &["insert", "replace", "delete"]) {
            return None;
        }
        let inserts = !begins_with(sql, &["delete"]);
        let mut tokens = Tokens::new(sql);
        let mut replaces = false;
        tokens.by_ref().take(8).find(|token| {
            replaces |= token.is("replace");
            token.is("into") || token.is("from")
        })?;
        let (_, table) = qualified_name(&mut tokens)?;
        let clears = match inserts {
            true => replaces,
            false => !Tokens::new(split::each(sql).next()?).any(|it| it.is("where")),
        };
        Some(Write { table: table.to_ascii_lowercase(), inserts, clears })
    }
}
