//! A script's transaction: its statements and commands take effect in their order, and an error
//! keeps nothing.
//!
//! The statements are held, and sent as one request at COMMIT, which cannot conflict and has the
//! highest limits. If a command needs them earlier, they *catch up* in an interactive transaction.
//! If the node cannot provide one of that size, the shell *falls back* to the one request, and
//! fails if a command has needed more than that.

use super::counters::changes_rows;
use super::errors::NothingKept;
use super::pragmas::Pragmas;
use super::printer::{Showing, Statement, texts};
use super::results::{self, Failure, SqlError, Value};
use super::session::{Session, has_word, json};
use super::transaction;
use anyhow::{Result, anyhow, bail, ensure};
use ferrolite_sql::language::tokens::{self, begins_with};
use ferrolite_sql::policy::pragma;
use ferrolite_sql::policy::settings::PragmaSetting;
use ferrolite_sql::session::kind::Kind;
use ferrolite_sql::session::overlays;
use std::io::Write;

/// A node takes no more statements in a request.
const STATEMENTS_MAX: usize = 250_000;
/// The rows of a larger file hardly fit, and other writes would wait while it is examined.
const IMPORT_BYTES_MAX: u64 = 128 << 20;

/// How to split a transaction that cannot hold its import.
pub const TEXT_SPLIT_IMPORT: &str =
    "Import the file into a spare table before BEGIN, and copy its rows within the transaction";

/// Why the held statements must run now.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// A command has an effect outside of the database.
    Command,
    /// A command looks at the database.
    Read,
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
    /// It is a single statement, whose errors need not speak of a transaction.
    is_implicit: bool,
    has_imported: bool,
    has_exported: bool,
    /// It has fallen back, and its queries so far have had a snapshot that has ended.
    has_lost_snapshot: bool,
    /// Why it has fallen back.
    obstacle: Option<String>,
    /// It is rolled back, and the rest of it is skipped.
    pub has_failed: bool,
}

impl Held {
    pub fn new(begin: &str) -> Held {
        Held { begin: begin.to_owned(), ..Held::default() }
    }

    /// Runs a statement in an interactive transaction of its own.
    pub fn run_alone(session: &mut Session, statement: Statement) -> Result<()> {
        let is_implicit = !session.exports_write(&statement);
        let held = Held { statements: vec![statement.clone()], is_implicit, ..Held::new("BEGIN") };
        let done = held.commit(session, &statement);
        if done.is_err() && session.has_written {
            session.forget_counters();
        }
        session.roll_back();
        done
    }

    fn pending(&self) -> &[Statement] {
        &self.statements[self.shown..]
    }

    pub fn has_writes(&self) -> bool {
        self.has_imported || self.statements.iter().any(|it| Kind::of(&it.sql).writes())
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

    /// Fails if it has fallen back, and one request cannot do what it has done so far.
    fn check_fallback(&self) -> Result<()> {
        let Some(obstacle) = &self.obstacle else { return Ok(()) };
        ensure!(!self.has_imported, "{obstacle}. {TEXT_SPLIT_IMPORT}");
        let reads_again = self.has_lost_snapshot && self.pending().iter().any(has_rows);
        ensure!(
            !(reads_again || (self.has_exported || self.has_lost_snapshot) && self.has_writes()),
            "{obstacle}. So the export cannot be in one transaction with the other statements. \
             Copy its rows into a spare table instead, and export that after COMMIT"
        );
        Ok(())
    }

    fn fall_back(&mut self, session: &mut Session, obstacle: &str) -> Result<()> {
        session.roll_back();
        // For the user, the transaction goes on.
        self.obstacle.get_or_insert(overlays::without_rollback(obstacle));
        self.has_lost_snapshot = self.has_exported;
        self.check_fallback()
    }

    fn begin(&self, session: &mut Session, will_write: bool) -> Result<()> {
        if session.open.is_some() {
            // Behind an import, it has no effect, as in SQLite.
            let is_late =
                !self.has_imported && self.foreign_keys().is_some_and(|(at, _)| at >= self.shown);
            ensure!(!is_late, "PRAGMA foreign_keys follows a command of its transaction");
            return Ok(());
        }
        // Nobody retries a script, so it must not conflict.
        let sql = if will_write || self.has_writes() { "BEGIN EXCLUSIVE" } else { &self.begin };
        let pragmas = self.pragmas(session);
        ensure!(
            session.open_transaction(sql, &pragmas)?,
            "the node has no interactive transactions"
        );
        Ok(())
    }

    /// Runs the pending statements in the interactive transaction, or falls back.
    fn advance(&mut self, session: &mut Session, will_write: bool) -> Result<()> {
        if self.obstacle.is_some() {
            return Ok(());
        }
        let is_first = session.open.is_none();
        if let Err(why) = self.begin(session, will_write) {
            ensure!(!session.is_interrupted(), "interrupted");
            return self.fall_back(session, &format!("{why:#}"));
        }
        if is_first {
            session.known = session.counters.check(&texts(&self.statements))?;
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
            return self.fall_back(session, &limit);
        }
        session.print_results(&statements, false, !self.is_implicit, |to| {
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
        match need {
            Need::Import(..IMPORT_BYTES_MAX) => self.advance(session, true)?,
            Need::Import(_) => {
                let limit = IMPORT_BYTES_MAX >> 20;
                self.fall_back(session, &format!("the file is over the limit of {limit} MiB"))?;
            }
            Need::Error if !self.pending().iter().any(has_rows) => return Ok(()),
            Need::Error => return self.advance(session, false),
            _ if need != Need::Dump && self.pending().is_empty() => {}
            _ => self.advance(session, false)?,
        }
        self.has_exported |= need == Need::Dump && session.out.is_program();
        let Some(obstacle) = &self.obstacle else { return Ok(()) };
        ensure!(!matches!(need, Need::Import(_)), "{obstacle}. {TEXT_SPLIT_IMPORT}");
        let has_query = self.pending().iter().any(has_rows);
        if self.has_writes() {
            ensure!(
                !matches!(need, Need::Read | Need::Dump),
                "{obstacle}. So the shell cannot look into the transaction: split it, or move \
                 the command behind COMMIT"
            );
            self.has_exported |= has_query && need == Need::Redirect;
        } else if has_query {
            self.check_fallback()?;
            session.counters.in_request().check(&texts(&self.statements))?;
            let statements = unanswered(self.statements.clone());
            session.send(&statements, !self.is_implicit)?;
            self.note_shown(session, &statements);
            self.has_lost_snapshot = true;
        }
        self.check_fallback()
    }

    pub fn commit(mut self, session: &mut Session, commit: &Statement) -> Result<()> {
        if self.has_failed {
            let text = "not committed, because of an earlier error";
            let error = session.explain(text, Some(commit)).of_sqlite(true);
            return Err(NothingKept::when(!self.is_implicit, error));
        }
        // What is deleted after an export must stay if the export fails.
        let exports = self.pending().iter().any(|it| session.exports(it));
        let all = texts(&self.statements);
        let counts = session.counters.are_needed(&all);
        if session.open.is_some() || exports && self.has_writes() || counts {
            self.advance(session, false)?;
        }
        if session.open.is_some() {
            if self.has_exported && self.has_writes() {
                session.confirm_export().map_err(|error| match self.is_implicit {
                    true => error,
                    false => NothingKept(anyhow!("{error}")).into(),
                })?;
            }
            return session.commit();
        }
        let all = texts(&self.statements);
        if all.len() > STATEMENTS_MAX {
            let text = format!(
                "a transaction of {} statements is too long for one request. Write it into a \
                 file, and load that: .restore FILE",
                all.len()
            );
            bail!(session.explain(&text, self.statements.first()));
        }
        // One request would commit before the export has succeeded.
        self.has_exported |= exports && session.out.is_redirected() && session.nodes.is_ferrolite();
        if self.obstacle.is_some() {
            self.check_fallback()?;
            session.counters.in_request().check(&all)?;
        }
        match &unanswered(std::mem::take(&mut self.statements))[..] {
            [] => Ok(()),
            statements => session.send(statements, !self.is_implicit),
        }
    }

    /// At ROLLBACK: shows the results and errors.
    pub fn rehearse(mut self, session: &mut Session) -> Result<()> {
        if self.has_failed {
            return Ok(());
        }
        if session.open.is_some() || session.counters.are_needed(&texts(&self.statements)) {
            self.advance(session, false)?;
        }
        if self.pending().is_empty() {
            return Ok(());
        }
        session.counters.in_request().check(&texts(&self.statements))?;
        let statements = unanswered(self.statements.clone());
        let options = session.options(&statements);
        let pragmas = self.pragmas(session);
        match transaction::rehearse(&mut session.nodes, &texts(&statements), &options, &pragmas) {
            // Without a query, a script misses nothing if the node cannot rehearse it.
            Ok(refusal) if refusal.status() != 200 && !statements.iter().any(has_rows) => Ok(()),
            response => {
                session.show(response.and_then(transaction::accepted), &statements, false, false)
            }
        }
    }
}

impl Session {
    /// Runs the statements that are held.
    pub fn catch_up(&mut self, need: Need) -> Result<()> {
        let Some(mut held) = self.held.take_if(|it| !it.has_failed) else { return Ok(()) };
        let done = held.catch_up(self, need);
        self.held = Some(held);
        done.inspect_err(|_| self.abort())
    }

    /// Rolls a script's transaction back, and skips the rest of it.
    pub fn abort(&mut self) {
        if let Some(held) = &mut self.held {
            held.has_failed = true;
            self.learn_counters();
            self.roll_back();
        }
    }

    /// Whether the statement has rows that may fail to be delivered.
    fn exports(&self, statement: &Statement) -> bool {
        (self.out.is_redirected() || statement.look.style.is_exact()) && has_rows(statement)
    }

    /// Whether it is a write that must not commit before its rows are delivered.
    pub fn exports_write(&self, statement: &Statement) -> bool {
        changes_rows(&statement.sql) && self.exports(statement)
    }

    /// Before a COMMIT: only the exit status of a program tells that it has kept its rows.
    pub fn confirm_export(&mut self) -> Result<()> {
        if self.out.is_program() {
            ensure!(
                self.has_ended || self.out.ends_with_command(),
                "the program of .output may still fail: put .output before COMMIT, or use .once"
            );
            self.out.redirect(None, false)?;
        }
        Ok(())
    }

    /// Notes that an import is about to write.
    pub fn note_import(&mut self) {
        self.has_written = true;
        match &mut self.held {
            Some(held) => {
                held.has_imported = true;
                self.known = self.known.after_insert();
            }
            None => self.forget_counters(),
        }
    }

    /// Whether the next statement runs with foreign keys on.
    pub fn has_foreign_keys(&mut self) -> Result<bool> {
        let pragmas =
            self.held.as_ref().map_or_else(|| self.pragmas.clone(), |it| it.pragmas(self));
        match pragmas.get(PragmaSetting::ForeignKeys) {
            Some(value) => Ok(value != 0),
            None => Ok(self.ask(&["PRAGMA foreign_keys"], "")? != [[Value::Number("0".into())]]),
        }
    }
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
