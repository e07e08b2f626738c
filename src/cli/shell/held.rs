//! A script's transaction: its statements and commands take effect in their order, and an error
//! keeps nothing.
//!
//! The statements are held, and sent as one request at COMMIT, which cannot conflict and has the
//! highest limits. If a command needs them earlier, they *catch up* in an interactive transaction.
//! If the node cannot provide one of that size, the shell *falls back*: it runs the loads first,
//! and then the one request, unless it sees that this would change the result. Under the name
//! `rqlite`, whose scripts rely on the order of their lines, it commits in parts around an import.

use super::effects::Effects;
use super::pragmas::Pragmas;
use super::printer::{Showing, Statement, texts};
use super::results::{self, Failure, SqlError, Value};
use super::session::{Flavor, Session, has_word, json};
use super::steps::{self, Action};
use super::transaction::{self, Transaction};
use anyhow::{Context, Result, bail, ensure};
use ferrolite_sql::language::tokens::{self, Tokens, begins_with};
use ferrolite_sql::policy::pragma;
use ferrolite_sql::policy::settings::PragmaSetting;
use ferrolite_sql::session::kind::{Control, Kind};
use ferrolite_sql::session::nesting::Nesting;
use ferrolite_sql::session::overlays;
use std::io::Write;

pub const TEXT_NOTHING_KEPT: &str = " (nothing of the transaction was kept)";
/// A node takes no more statements in a request.
const STATEMENTS_MAX: usize = 250_000;
/// The rows of a larger file hardly fit, and other writes would wait while it is examined.
const IMPORT_BYTES_MAX: u64 = 128 << 20;

/// The error as it was before [`TEXT_NOTHING_KEPT`] was added.
pub fn without_nothing_kept(error: &str) -> String {
    error.replace(TEXT_NOTHING_KEPT, "")
}

/// A command that loads data, and can do so later or again.
pub type Load = Box<dyn FnOnce(&mut Session) -> Result<()>>;

/// The one error that does not abort a transaction.
#[derive(Debug, thiserror::Error)]
#[error("{0} rows were refused")]
pub struct RefusedRows(pub u64);

/// Why the held statements must run now.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// A command looks at the database, or has an effect outside of it.
    Command,
    /// A dump reads in the transaction, even if nothing precedes it.
    Dump,
    /// Later results go elsewhere.
    Redirect,
    /// A file of this many bytes is to be imported.
    Import(u64),
    /// The results before an error are shown.
    Error,
}

#[derive(Default)]
pub struct Held {
    begin: String,
    pub statements: Vec<Statement>,
    /// So many of them have run and shown their results.
    shown: usize,
    /// The uncommitted loads, each with the number of statements before it, and their tables.
    loads: Vec<(usize, Load)>,
    loaded_tables: Vec<String>,
    /// A table that a statement changes before a load fills it.
    overtaken: Option<String>,
    has_exported: bool,
    has_committed_loads: bool,
    /// If it falls back, it keeps its order instead of committing the statements together.
    pub is_divisible: bool,
    /// Why it has fallen back.
    obstacle: Option<String>,
    /// It is rolled back, and the rest of it is skipped.
    pub has_failed: bool,
}

impl Held {
    pub fn new(begin: &str) -> Held {
        Held { begin: begin.to_owned(), ..Held::default() }
    }

    fn pending(&self) -> &[Statement] {
        &self.statements[self.shown..]
    }

    pub fn writes(&self) -> impl Iterator<Item = &str> {
        self.statements.iter().map(|it| &*it.sql).filter(|sql| Kind::of(sql).writes())
    }

    pub fn has_writes(&self) -> bool {
        self.writes().next().is_some() || !self.loads.is_empty()
    }

    pub fn has_room_for(&self, statements: usize) -> bool {
        self.statements.len() + statements < STATEMENTS_MAX
    }

    /// Asks `question` about the writes. A user who may not read has only their text to go by.
    fn trace<T>(&self, session: &mut Session, question: impl FnOnce(Effects, &[&str]) -> T) -> T {
        let schema = schema(session).unwrap_or_default();
        let writes = Vec::from_iter(self.writes());
        let definitions = schema.iter().map(String::as_str).chain(writes.iter().copied());
        question(Effects::new(definitions, self.has_foreign_keys(session).unwrap_or(true)), &writes)
    }

    /// The position and value of a `PRAGMA foreign_keys` at the start. A request obeys it, but an
    /// interactive transaction must be begun with it.
    fn foreign_keys(&self) -> Option<(usize, i64)> {
        let leading = self.statements.iter().take_while(|it| !tokens::has_effect(&it.sql));
        let values = leading.enumerate().filter_map(|(at, it)| match pragma::assignment(&it.sql) {
            Some((PragmaSetting::ForeignKeys, value)) => Some((at, value)),
            _ => None,
        });
        values.last()
    }

    fn pragmas(&self, session: &Session) -> Pragmas {
        let mut pragmas = session.pragmas.clone();
        if let Some((_, value)) = self.foreign_keys() {
            pragmas.set(PragmaSetting::ForeignKeys, value);
        }
        pragmas
    }

    /// Fails if it has fallen back, and that would change the result.
    fn check_order(&self) -> Result<()> {
        let (Some(obstacle), false) = (&self.obstacle, self.is_divisible) else { return Ok(()) };
        if let Some(table) = &self.overtaken {
            bail!(
                "{obstacle}. The load cannot run first, because an earlier statement changes \
                 {table}. Load the file before BEGIN, into another table{}",
                self.what_is_kept()
            );
        }
        ensure!(
            !(self.has_exported && self.has_writes()),
            "{obstacle}. So the export cannot be in one transaction with the writes{}",
            self.what_is_kept()
        );
        Ok(())
    }

    fn what_is_kept(&self) -> &'static str {
        match self.has_committed_loads {
            true if self.is_divisible => " (the earlier parts of the transaction were kept)",
            true => " (of the transaction, only the loads were kept)",
            false => TEXT_NOTHING_KEPT,
        }
    }

    fn fall_back(&mut self, session: &mut Session, obstacle: String) -> Result<()> {
        session.roll_back();
        // For the user, the transaction goes on.
        let obstacle = overlays::without_rollback(&without_nothing_kept(&obstacle));
        self.obstacle.get_or_insert(obstacle);
        self.check_order()
    }

    fn begin(&self, session: &mut Session, will_write: bool) -> Result<()> {
        if session.open.is_some() {
            let is_late = self.foreign_keys().is_some_and(|(at, _)| at >= self.shown);
            ensure!(!is_late, "PRAGMA foreign_keys follows a command of its transaction");
            return Ok(());
        }
        // Nobody retries a script, so it must not conflict.
        let sql = if will_write || self.has_writes() { "BEGIN EXCLUSIVE" } else { &self.begin };
        let pragmas = self.pragmas(session);
        let open = Transaction::begin(&mut session.nodes, sql, &pragmas)?;
        session.open = Some(open.context("the node has no interactive transactions")?);
        Ok(())
    }

    /// Runs the pending statements in the interactive transaction, or falls back.
    fn advance(&mut self, session: &mut Session, will_write: bool) -> Result<()> {
        if self.obstacle.is_some() {
            return Ok(());
        }
        if let Err(why) = self.begin(session, will_write) {
            ensure!(!session.is_interrupted(), "interrupted");
            return self.fall_back(session, format!("{why:#}"));
        }
        if self.pending().is_empty() {
            return Ok(());
        }
        let statements = self.pending().to_vec();
        let options = session.options(&statements);
        let open = session.open.as_ref().expect("it was begun");
        let response = open.ask(&mut session.nodes, &options, json(&texts(&statements)));
        let body = response.and_then(transaction::accepted).and_then(|it| Ok(it.bytes()?));
        let body = body.map_err(|error| session.or_cancel(error, &texts(&statements)))?;
        // Only the node knows its limits. After an export of these rows, it would be too late.
        let is_exact = session.is_exact();
        let mut error = None;
        if let Err(Failure::Request(text)) = results::read(&body[..], is_exact, &mut error) {
            error = Some(text);
        }
        if let Some(limit) = error.filter(|text| SqlError::is_limit(text)) {
            return self.fall_back(session, limit);
        }
        session.print_results(&statements, false, TEXT_NOTHING_KEPT, |to| {
            results::read(&body[..], is_exact, to)
        })?;
        self.note_shown(session, &statements);
        session.out.flush().map_err(|error| session.lose_output(error))
    }

    fn note_shown(&mut self, session: &Session, sent: &[Statement]) {
        let count = sent.iter().filter(|it| it.showing == Showing::All).count();
        for statement in &mut self.statements[self.shown..][..count] {
            self.has_exported |= session.out.is_redirected() && has_rows(statement);
            statement.showing = Showing::Errors;
        }
        self.shown += count;
    }

    fn catch_up(&mut self, session: &mut Session, need: Need) -> Result<()> {
        self.is_divisible |= session.flavor == Flavor::Rqlite && matches!(need, Need::Import(_));
        match need {
            Need::Import(..IMPORT_BYTES_MAX) => return self.advance(session, true),
            Need::Import(_) => {
                let limit =
                    format!("the transaction is over the limit of {} MiB", IMPORT_BYTES_MAX >> 20);
                return self.fall_back(session, limit);
            }
            Need::Error if !self.pending().iter().any(has_rows) => return Ok(()),
            Need::Error | Need::Dump => return self.advance(session, false),
            _ if self.pending().is_empty() => {}
            _ => self.advance(session, false)?,
        }
        let Some(obstacle) = self.obstacle.clone() else { return Ok(()) };
        let has_query = self.pending().iter().any(has_rows);
        let writes = self.writes().count() > 0;
        if self.is_divisible && (has_query || need == Need::Command) {
            self.run_loads(session)?;
            return self.send(session);
        }
        if need == Need::Redirect && (writes || !has_query) {
            self.has_exported |= has_query;
            return self.check_order();
        }
        self.run_loads(session)?;
        if writes {
            session.warn(&format!("{obstacle}. So the command runs before the held statements"));
        } else if has_query {
            session.warn(&format!("{obstacle}. So its queries do not share one snapshot"));
            let statements = unanswered(self.statements.clone());
            session.send(&statements, self.what_is_kept())?;
            self.note_shown(session, &statements);
        }
        Ok(())
    }

    fn run_loads(&mut self, session: &mut Session) -> Result<()> {
        self.check_order()?;
        if let Some(obstacle) = self.obstacle.as_ref().filter(|_| !self.loads.is_empty()) {
            let plan = match self.is_divisible {
                true => "it is committed in parts, in their order",
                false => {
                    "the loads run first and stay, and then the statements run as one transaction"
                }
            };
            session.warn(&format!("{obstacle}. So {plan}"));
        }
        self.loaded_tables.clear();
        let mut sent = 0;
        for (at, load) in std::mem::take(&mut self.loads) {
            if undoes_earlier(&self.statements[at - sent..]) {
                continue;
            }
            if self.is_divisible {
                // A PRAGMA at its start must hold for all parts.
                session.pragmas = self.pragmas(session);
                let later = self.statements.split_off(at - sent);
                self.send(session)?;
                self.statements = later;
                sent = at;
            }
            self.has_committed_loads = true;
            match load(session) {
                Err(error) if error.is::<RefusedRows>() && !session.settings.stops_at_error => {
                    session.report_error(&error.to_string());
                }
                done => done?,
            }
        }
        Ok(())
    }

    fn has_foreign_keys(&self, session: &mut Session) -> Result<bool> {
        Ok(match self.pragmas(session).get(PragmaSetting::ForeignKeys) {
            Some(value) => value != 0,
            None => session.ask(&["PRAGMA foreign_keys"], "")? != [[Value::Number("0".into())]],
        })
    }

    /// Whether it may drop a parent table with foreign keys on, in a cluster below feature level 9.
    /// In a plain request, that would run the actions of the rows that refer to the table.
    fn would_cascade(&self, session: &mut Session) -> bool {
        let texts = texts(&self.statements);
        let changes = texts.iter().filter(|sql| begins_with(sql, &["drop", "alter"]));
        let changes = Vec::from_iter(changes.copied().map(steps::step));
        // The references follow a parent to its new name.
        let drops_parent = |schema: Vec<String>| {
            let all = schema.iter().map(String::as_str).chain(texts.iter().copied());
            let mut parents = Vec::from_iter(all.flat_map(steps::parents));
            changes.iter().any(|step| {
                if matches!(&step.action, Action::RenameFrom(old) if parents.contains(old)) {
                    parents.push(step.table.clone());
                }
                step.action == Action::Drop && parents.contains(&step.table)
            })
        };
        changes.iter().any(|step| step.action == Action::Drop)
            && self.has_foreign_keys(session).unwrap_or(true)
            && schema(session).map_or(true, drops_parent)
            && session.nodes.is_ferrolite()
            && !transaction::feature_level(&mut session.nodes)
                .is_some_and(|it| it.protects_children())
    }

    /// Fails if it has fallen back to a request that would delete or change child rows.
    fn refuse_cascade(&self, session: &mut Session) -> Result<()> {
        let Some(obstacle) = self.obstacle.as_ref().filter(|_| self.would_cascade(session)) else {
            return Ok(());
        };
        bail!(
            "{obstacle}. Below feature level 9, only an interactive transaction keeps the child \
             rows of a dropped table. Finish the upgrade, or put PRAGMA foreign_keys = OFF before \
             BEGIN{}",
            self.what_is_kept()
        )
    }

    pub fn commit(mut self, session: &mut Session, commit: &Statement) -> Result<()> {
        if self.has_failed {
            let text = format!("not committed, because of an earlier error{}", self.what_is_kept());
            bail!(session.explain(&text, Some(commit)));
        }
        // What is deleted after an export must stay if the export fails.
        let may_fail = |it: &Statement| session.out.is_redirected() || it.look.style.is_exact();
        let exports = self.pending().iter().any(|it| may_fail(it) && has_rows(it));
        if session.open.is_some() || exports && self.has_writes() || self.would_cascade(session) {
            self.advance(session, false)?;
        }
        if session.open.is_some() {
            return session.commit();
        }
        let count = self.statements.len();
        if count > STATEMENTS_MAX {
            let text = format!(
                "a transaction of {count} statements is too long for one request. Write it into a \
                 file, and load that: .restore FILE"
            );
            bail!(session.explain(&text, self.statements.first()));
        }
        self.refuse_cascade(session)?;
        self.run_loads(session)?;
        self.send(session)
    }

    /// Commits the statements with one request, and forgets them.
    fn send(&mut self, session: &mut Session) -> Result<()> {
        let end = self.what_is_kept();
        self.refuse_cascade(session)?;
        self.shown = self.shown.saturating_sub(self.statements.len());
        match &unanswered(std::mem::take(&mut self.statements))[..] {
            [] => Ok(()),
            statements => session.send(statements, end),
        }
    }

    /// At ROLLBACK: shows the results and errors.
    pub fn rehearse(mut self, session: &mut Session) -> Result<()> {
        if session.open.is_some() {
            self.advance(session, false)?;
        }
        ensure!(!self.has_committed_loads, "ROLLBACK comes too late{}", self.what_is_kept());
        let why = match &self.obstacle {
            _ if self.has_failed => return Ok(()),
            Some(obstacle) if !self.loads.is_empty() => obstacle.clone(),
            _ if self.pending().is_empty() => return Ok(()),
            _ => {
                let statements = unanswered(self.statements.clone());
                let options = session.options(&statements);
                let pragmas = self.pragmas(session);
                let nodes = &mut session.nodes;
                match transaction::rehearse(nodes, &texts(&statements), &options, &pragmas) {
                    // Without a query, a script misses nothing if the node cannot rehearse it.
                    Ok(refusal)
                        if refusal.status() == 404
                            || refusal.status() != 200 && !statements.iter().any(has_rows) =>
                    {
                        transaction::reason(refusal)
                    }
                    response => {
                        let response = response.and_then(transaction::accepted);
                        return session.show(response, &statements, false, "");
                    }
                }
            }
        };
        session.warn(&format!("the transaction was not rehearsed: {why}"));
        Ok(())
    }
}

impl Session {
    /// Meanwhile the session holds nothing, so a load runs at once.
    fn with_held(&mut self, work: impl FnOnce(&mut Held, &mut Self) -> Result<()>) -> Result<()> {
        let Some(mut held) = self.held.take_if(|it| !it.has_failed) else { return Ok(()) };
        let done = work(&mut held, self);
        self.held = Some(held);
        done.inspect_err(|_| self.abort())
    }

    /// Runs the statements that are held.
    pub fn catch_up(&mut self, need: Need) -> Result<()> {
        self.with_held(|held, session| held.catch_up(session, need))
    }

    pub fn fall_back(&mut self, obstacle: String) -> Result<()> {
        self.with_held(|held, session| held.fall_back(session, obstacle))
    }

    /// Rolls a script's transaction back, and skips the rest of it.
    pub fn abort(&mut self) {
        if let Some(held) = &mut self.held {
            held.has_failed = true;
            self.roll_back();
        }
    }

    /// Whether a script's transaction may have written one of these tables.
    pub fn has_written(&mut self, tables: &[String]) -> bool {
        let Some(held) = self.held.take() else { return false };
        let written = held.trace(self, |all, writes| all.written(writes, &held.loaded_tables));
        self.held = Some(held);
        tables.iter().any(|table| written.contains(&table.to_ascii_lowercase()))
    }

    /// Whether a statement of a script's transaction names or writes what a load into these tables
    /// may write. The names are in lower case.
    pub fn has_used(&mut self, tables: &[String]) -> bool {
        let Some(held) = self.held.take_if(|_| !tables.is_empty()) else { return false };
        let has_used = held.trace(self, |all, writes| {
            let filled = all.written(&[], tables);
            let named = writes.iter().flat_map(|sql| Tokens::new(sql)).map(steps::lower);
            named.chain(all.written(writes, &[])).any(|table| filled.contains(&table))
        });
        self.held = Some(held);
        has_used
    }

    /// The tables to which the schema or a script's transaction has foreign keys.
    pub fn parents(&mut self) -> Vec<String> {
        let schema = schema(self).unwrap_or_default();
        let writes = self.held.iter().flat_map(Held::writes);
        schema.iter().map(String::as_str).chain(writes).flat_map(steps::parents).collect()
    }

    /// Whether a script's transaction enforces foreign keys as a file with this PRAGMA does.
    pub fn has_foreign_keys_as(&mut self, wanted: Option<bool>) -> bool {
        let Some(held) = self.held.take() else { return false };
        let is_same = match wanted {
            Some(wanted) => held.has_foreign_keys(self).is_ok_and(|it| it == wanted),
            None => held.pragmas(self).get(PragmaSetting::ForeignKeys).is_none(),
        };
        self.held = Some(held);
        is_same
    }

    /// Notes a load into these tables. `false`: it must wait, and `again` will do it.
    pub fn admit(&mut self, tables: Vec<String>, again: Load) -> Result<bool> {
        self.with_held(|held, session| {
            if held.overtaken.is_none() && held.writes().next().is_some() {
                held.overtaken = held.trace(session, |all, writes| {
                    let filled = all.written(&[], &tables);
                    all.changed(writes).into_iter().find(|table| filled.contains(table))
                });
            }
            held.loaded_tables.extend(tables);
            held.loads.push((held.statements.len(), again));
            held.check_order()
        })?;
        Ok(self.held.as_ref().is_none_or(|held| held.obstacle.is_none()))
    }
}

/// The definitions of tables and triggers.
fn schema(session: &mut Session) -> Result<Vec<String>> {
    let sql = "SELECT sql FROM sqlite_schema WHERE type IN ('table', 'trigger')";
    Ok(session.ask(&[sql], "")?.into_iter().flatten().filter_map(Value::into_text).collect())
}

/// Whether they roll back to a savepoint that was set before them.
fn undoes_earlier(statements: &[Statement]) -> bool {
    let mut own = Nesting::default();
    statements.iter().any(|it| match Kind::of(&it.sql) {
        Kind::Control(control) => !own.note(&control) && matches!(control, Control::RollbackTo(_)),
        _ => false,
    })
}

fn has_rows(Statement { sql, .. }: &Statement) -> bool {
    match begins_with(sql, &["pragma"]) {
        true => !sql.contains('='),
        false => Kind::of(sql).reads() || has_word(sql, "returning"),
    }
}

/// Leaves out the queries whose results were shown.
fn unanswered(mut statements: Vec<Statement>) -> Vec<Statement> {
    statements.retain(|it| it.showing == Showing::All || Kind::of(&it.sql) != Kind::Read);
    statements
}
