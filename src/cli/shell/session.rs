//! A session: its settings, and how it runs statements and prints their results.
//!
//! A script ends at its first error. After `.bail off` it goes on after those that `sqlite3` gives
//! too, but not after a refusal, with which its author has not reckoned.
//!
//! If a statement that should begin a transaction fails to, no SQL runs until the next `COMMIT`,
//! `ROLLBACK` or valid `BEGIN`. Neither do `.import`, `.restore` and `.boot`.

use super::commands;
use super::counters::{self, Counters};
use super::editor::KEYWORDS;
use super::errors::{NothingKept, OfSqlite, RefusedRows, StatementError, TEXT_NOTHING_KEPT};
use super::flags::Flags;
use super::format::{Mode, Style};
use super::held::{Held, Need};
use super::nodes::{Call, Nodes, Unauthorized};
use super::output::Output;
use super::pragmas::{self, Pragmas};
use super::printer::{Look, Printer, Showing, Statement, print_count, texts};
use super::results::{self, Done, Failure, Noting, Results, Value};
use super::sanitize::for_terminal;
use super::script::Input;
use super::server::Server;
use super::spelling;
use super::temporaries::Temporaries;
use super::transaction::{self, Transaction};
use anyhow::{Result, anyhow, bail, ensure};
use ferrolite_sql::language::split;
use ferrolite_sql::language::tokens::{self, Tokens, begins_with};
use ferrolite_sql::policy::pragma;
use ferrolite_sql::policy::settings::PragmaSetting;
use ferrolite_sql::session::kind::{Control, Kind};
use ferrolite_sql::session::nesting::{Nesting, leaves_transaction_open};
use ferrolite_transport::client::Answer;
use std::fmt;
use std::io::{self, Write};
use std::rc::Rc;

const TEXT_NOT_BEGUN: &str = "not run, because the transaction failed to begin";
const TEXT_CUT_SHORT: &str = "stdout is closed, so the rest of the script has not run";

/// Which program the shell replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flavor {
    Ferrolite,
    /// Scripts for rqlite's shell see what they know: its greeting, its modes, a statement on each
    /// line, and the status 0 unless the script was cut short.
    Rqlite,
}

#[derive(Clone, Debug)]
pub struct Settings {
    pub blob_array: bool,
    pub changes: bool,
    /// `None`: the node's default, which is `weak` except on an edge replica.
    pub consistency: Option<&'static str>,
    pub force_writes: bool,
    pub timer: bool,
    pub mode: Mode,
    /// The mode was chosen, and is not the default.
    pub mode_is_fixed: bool,
    pub with_header: bool,
    pub null: Option<String>,
    pub rows_max: usize,
    /// For mode `insert`.
    pub table: String,
    pub stops_at_error: bool,
}

pub struct Session {
    pub flavor: Flavor,
    pub nodes: Nodes,
    pub settings: Settings,
    pub out: Output,
    /// A person types, and has a prompt.
    pub is_interactive: bool,
    /// A command has failed.
    pub has_failed: bool,
    /// `.quit`, or the end of the input.
    pub has_ended: bool,
    /// Nobody reads stdout any more.
    has_lost_reader: bool,
    /// The exit status that `.quit` has named.
    pub status: Option<u8>,
    /// Tables have perhaps changed since the last completion.
    pub schema_is_old: bool,
    /// Tables and columns, if a person types.
    pub names: Vec<String>,
    /// What stands before the number of a line in errors, if a script runs: `line ` or `FILE:`.
    pub script: Option<String>,
    /// The rest of the running scripts must not run. The prompt goes on.
    pub has_abandoned_script: bool,
    /// The transaction of a script.
    pub held: Option<Held>,
    /// The one in which that catches up, or else that of the prompt, whose statements run at once.
    pub open: Option<Transaction>,
    /// The BEGIN of the current transaction has failed, so none of its statements may run.
    has_failed_begin: bool,
    nesting: Nesting,
    pub pragmas: Pragmas,
    /// The PRAGMAs that the current transaction has set.
    later_pragmas: Vec<(PragmaSetting, i64)>,
    /// The counters after the last request or transaction.
    pub counters: Counters,
    /// Which of them the current transaction knows.
    pub known: Counters,
    /// The current transaction has a write or an import.
    pub has_written: bool,
    pub temporaries: Temporaries,
    /// A COMMIT that leaves temporary objects or a running program, until it is known what follows.
    last_commit: Option<Statement>,
    /// What `check_server` has found.
    pub server: Option<Server>,
    /// How many files `.read` has open.
    pub depth: usize,
}

impl Session {
    pub fn new(flavor: Flavor, flags: &Flags, nodes: Nodes, is_interactive: bool) -> Session {
        let mode = if flavor == Flavor::Rqlite { Mode::Column } else { Mode::Table };
        let settings = Settings {
            blob_array: false,
            changes: false,
            consistency: None,
            force_writes: false,
            timer: false,
            mode: flags.mode.unwrap_or(mode),
            mode_is_fixed: flags.mode.is_some(),
            with_header: flags.with_header,
            null: None,
            rows_max: 40,
            table: "table".to_owned(),
            stops_at_error: flags.stops_at_error,
        };
        Session {
            flavor,
            nodes,
            settings,
            out: Output::new(),
            is_interactive,
            has_failed: false,
            has_ended: false,
            has_lost_reader: false,
            status: None,
            schema_is_old: true,
            names: Vec::new(),
            script: None,
            has_abandoned_script: false,
            held: None,
            open: None,
            has_failed_begin: false,
            nesting: Nesting::default(),
            pragmas: Pragmas::default(),
            later_pragmas: Vec::new(),
            counters: Counters::NEW,
            known: Counters::NEW,
            has_written: false,
            temporaries: Temporaries::default(),
            last_commit: None,
            server: None,
            depth: 0,
        }
    }

    /// Runs one thing after the other.
    pub fn run(&mut self, inputs: impl IntoIterator<Item = Input>) {
        for input in inputs {
            if self.must_stop() {
                return;
            }
            let quits = matches!(&input, Input::Command(it) if it == ".quit" || it == ".exit");
            let done = match &input {
                _ if self.has_lost_reader && !quits => Err(anyhow!(TEXT_CUT_SHORT)),
                Input::Command(line) => commands::run(self, line),
                Input::Sql(sql, line) => self.sql(sql, *line),
            };
            self.note(done);
            if self.out.ends_with_command() {
                let done = self.catch_up(Need::Redirect);
                self.note(done);
            }
            if let Err(error) = self.out.end_command() {
                self.stop_writing(&error);
            }
        }
    }

    /// Reports the error of a statement or command.
    pub fn note(&mut self, done: Result<()>) {
        let Err((error, is_undoing)) = done.map_err(NothingKept::split) else { return };
        let is_script = !self.is_at_prompt();
        // SQLite would have run a COMMIT that still waits.
        let stops = self.settings.stops_at_error || self.last_commit.is_some();
        let ends = is_script && (stops || !is_of_sqlite(&error));
        // At the prompt, a mistyped command does not cost the transaction.
        if ends || !error.is::<RefusedRows>() && (is_script || self.open.is_some()) {
            let earlier = self.catch_up(Need::Error);
            self.note(earlier);
            self.abort();
        }
        let mut text = format!("{error:#}");
        let abandons = ends && !self.has_abandoned_script;
        if is_undoing || abandons && self.held.is_some() {
            text += TEXT_NOTHING_KEPT;
        }
        if abandons && !self.settings.stops_at_error && !self.is_interrupted() {
            text += ". The script ends here";
        }
        self.has_abandoned_script |= ends;
        if error.is::<StatementError>() { self.report(&text) } else { self.report_error(&text) }
    }

    pub fn must_stop(&self) -> bool {
        self.has_ended || self.has_abandoned_script || self.is_interrupted()
    }

    fn is_at_prompt(&self) -> bool {
        self.is_interactive && self.script.is_none()
    }

    /// Ctrl-C ends everything that one input has started, such as a script.
    pub fn is_interrupted(&self) -> bool {
        self.nodes.cancel().is_cancelled()
    }

    /// Reports an error. Scripts get the status 1.
    pub fn report_error(&mut self, text: &str) {
        let prefix = if self.flavor == Flavor::Rqlite { "ERR!" } else { "Error:" };
        self.report(&format!("{prefix} {text}"));
    }

    fn report(&mut self, text: &str) {
        self.has_failed = true;
        let text = for_terminal(text);
        let text = match self.out.with_colours {
            true => format!("\x1b[31m{text}\x1b[0m\n"),
            false => format!("{text}\n"),
        };
        // The results before it come first.
        let _ = self.out.flush();
        let _ = match self.flavor {
            Flavor::Rqlite => io::stdout().write_all(text.as_bytes()),
            Flavor::Ferrolite => io::stderr().write_all(text.as_bytes()),
        };
    }

    /// `| head` reads no more than it needs, which is no error if the script ends there.
    fn stop_writing(&mut self, error: &io::Error) {
        let is_enough = error.kind() == io::ErrorKind::BrokenPipe;
        self.has_lost_reader |= is_enough && !self.out.is_redirected();
        self.has_ended |= self.has_lost_reader && self.is_interactive;
        let closed = self.out.redirect(None, false).map_err(Into::into);
        self.note(if is_enough { closed } else { Err(anyhow!("{error}")) });
    }

    /// The error of a script's transaction whose results cannot be written.
    pub fn lose_output(&mut self, error: io::Error) -> anyhow::Error {
        self.stop_writing(&error);
        NothingKept(anyhow!("the results were not written completely")).into()
    }

    /// A line for people, which is not part of the results.
    pub fn print_message(&mut self, text: impl fmt::Display) {
        let text = for_terminal(&text.to_string()).into_owned();
        if self.is_interactive || self.flavor == Flavor::Rqlite {
            let _ = writeln!(io::stdout(), "{text}");
        } else {
            let _ = writeln!(io::stderr(), "{text}");
        }
    }

    pub fn is_in_transaction(&self) -> bool {
        self.held.is_some() || self.open.is_some() || self.has_failed_begin
    }

    /// Checks a command that loads data.
    pub fn allow_load(&mut self) -> Result<()> {
        if self.has_failed_begin {
            bail!(OfSqlite(format!("{TEXT_NOT_BEGUN}. Leave it with ROLLBACK")));
        }
        if self.open.is_some() && self.held.is_none() {
            bail!("a load would not be a part of this transaction: end it with COMMIT first");
        }
        self.check_server().map(drop)
    }

    /// Whether the current transaction has a write, which only it can see.
    pub fn has_writes(&self) -> bool {
        self.is_in_transaction() && self.has_written
    }

    /// A statement with the present settings.
    fn prepare(&self, sql: &str, line: u64) -> Statement {
        let Settings { changes, timer, .. } = self.settings;
        let look = Look { style: self.style(), changes, timer, script: self.script.clone() };
        let last = self.held.as_ref().and_then(|held| held.statements.last());
        let same = last.filter(|last| *last.look == look).map(|last| Rc::clone(&last.look));
        let look = same.unwrap_or_else(|| Rc::new(look));
        Statement { sql: sql.into(), line, look, showing: Showing::All }
    }

    /// Runs a statement, unless the BEGIN of its transaction has failed.
    fn sql(&mut self, sql: &str, line: u64) -> Result<()> {
        self.run_last_commit(false);
        if self.must_stop() {
            return Ok(());
        }
        // A line of rqlite's shell is one request, unless a transaction reaches beyond it.
        if self.flavor == Flavor::Rqlite && split::statements(sql).len() > 1 {
            let mut parts = split::statements(sql).into_iter();
            if !self.is_in_transaction()
                && !leaves_transaction_open(parts.clone())
                && !parts.clone().any(spelling::is_invalid_begin)
                && !self.needs_parts(parts.as_slice())
            {
                return self.statement(sql, line);
            }
            // Like a request, the line ends at its first error.
            return parts.try_for_each(|part| self.sql(part, line));
        }
        let respelled = spelling::for_sqlite(sql);
        let tuning = pragma::replacement(sql).filter(|_| self.flavor == Flavor::Ferrolite);
        let sql = respelled.as_deref().or(tuning).unwrap_or(sql);
        if self.has_failed_begin {
            match Kind::of(sql) {
                Kind::Control(Control::Begin(_)) => self.has_failed_begin = false,
                Kind::Control(Control::Rollback) => {
                    self.has_failed_begin = false;
                    return self.acknowledge();
                }
                kind => {
                    self.has_failed_begin = kind != Kind::Control(Control::Commit);
                    let advice =
                        if self.has_failed_begin { ". Leave it with ROLLBACK" } else { "" };
                    let text = format!("{TEXT_NOT_BEGUN}{advice}");
                    bail!(self.explain(&text, Some(&self.prepare(sql, line))).of_sqlite(true))
                }
            }
        }
        let waits = self.temporaries.are_left() || self.has_written && self.out.is_program();
        if waits && !self.is_at_prompt() && self.commits_held(sql) {
            self.last_commit = Some(self.prepare(sql, line));
            return Ok(());
        }
        self.acknowledged_statement(sql, line)
    }

    /// Whether a line needs the shell between its statements, to do what it does in SQLite.
    fn needs_parts(&self, parts: &[&str]) -> bool {
        let mut temporaries = Temporaries::default();
        parts.iter().for_each(|sql| temporaries.note(sql));
        self.nodes.is_ferrolite()
            && (temporaries.are_left() && parts.iter().any(|sql| begins_with(sql, &["begin"]))
                || self.counters.in_request().check(parts).is_err()
                || parts.iter().any(|sql| self.exports_write(&self.prepare(sql, 0))))
    }

    fn commits(&self, sql: &str) -> bool {
        matches!(Kind::of(sql), Kind::Control(it) if it == Control::Commit || self.nesting.is_last_release(&it))
    }

    fn commits_held(&self, sql: &str) -> bool {
        self.held.as_ref().is_some_and(|held| !held.has_failed) && self.commits(sql)
    }

    /// Runs the COMMIT that has waited. If the script ends with it, nothing can miss the temporary
    /// objects, so they are dropped.
    pub fn run_last_commit(&mut self, is_end: bool) {
        let Some(commit) = self.last_commit.take() else { return };
        if is_end && let Some(held) = &mut self.held {
            let drop = |sql: String| Statement {
                sql: sql.into(),
                showing: Showing::Errors,
                ..commit.clone()
            };
            held.statements.extend(self.temporaries.take_drops().into_iter().map(drop));
        }
        let later = std::mem::replace(&mut self.script, commit.look.script.clone());
        let done = self.acknowledged_statement(&commit.sql, commit.line);
        self.script = later;
        self.note(done);
    }

    fn acknowledged_statement(&mut self, sql: &str, line: u64) -> Result<()> {
        let was_in_transaction = self.is_in_transaction();
        self.statement(sql, line).inspect_err(|_| {
            self.has_failed_begin = !was_in_transaction && spelling::is_invalid_begin(sql);
        })?;
        // A first SAVEPOINT goes to the node, and has a result of its own.
        if self.is_in_transaction() != was_in_transaction && !begins_with(sql, &["savepoint"]) {
            self.acknowledge()?;
        }
        Ok(())
    }

    /// Runs a statement, and keeps track of what it would leave on a connection.
    fn statement(&mut self, sql: &str, line: u64) -> Result<()> {
        match pragma::assignment(sql) {
            Some((setting, value)) if !self.is_in_transaction() => {
                return self.set_pragma(setting, value, self.prepare(sql, line));
            }
            Some(set) if pragmas::outlasts_transaction(set.0) => self.later_pragmas.push(set),
            // At the start of a script's transaction, the node would let it override the shell's.
            Some((it @ PragmaSetting::ForeignKeys, _))
                if self.open.is_some() && self.held.is_none() || self.pragmas.get(it).is_some() =>
            {
                // SQLite ignores it too, and every dump has one.
                ensure!(!self.is_at_prompt(), "this PRAGMA has no effect within a transaction");
                return self.acknowledge();
            }
            _ => {}
        }
        if self.server.is_none() && split::each(sql).any(|part| Kind::of(part).writes()) {
            self.check_server()?;
        }
        if !self.is_in_transaction() {
            (self.known, self.has_written) = (self.counters, false);
            self.temporaries.end();
        }
        let commits = self.commits(sql);
        let done = match self.check_state(sql).map_err(NothingKept::split) {
            Ok(()) => self.dispatch(sql, line),
            // The script's transaction ends with this COMMIT in any case.
            Err((error, is_undoing))
                if commits && self.held.is_some() && error.is::<StatementError>() =>
            {
                self.abort();
                self.held = None;
                Err(NothingKept::when(is_undoing, error))
            }
            Err((error, is_undoing)) => {
                let explained = self.explain(&format!("{error:#}"), Some(&self.prepare(sql, line)));
                Err(NothingKept::when(is_undoing, explained))
            }
        };
        if !self.is_in_transaction() {
            self.later_pragmas.drain(..).for_each(|(it, value)| self.pragmas.set(it, value));
            if !begins_with(sql, &["pragma"]) {
                self.pragmas.set(PragmaSetting::DeferForeignKeys, 0);
            }
        }
        done
    }

    fn set_pragma(
        &mut self,
        setting: PragmaSetting,
        value: i64,
        statement: Statement,
    ) -> Result<()> {
        if self.check_server()? == Server::Rqlite {
            // rqlite sets it on a connection of its own.
            return self.send(&[statement], false);
        }
        self.pragmas.set(setting, value);
        self.acknowledge()
    }

    /// rqlite's shell prints a line for every statement, so also for one that this shell handles.
    fn acknowledge(&mut self) -> Result<()> {
        if self.flavor == Flavor::Rqlite {
            let done = Done { time: self.settings.timer.then_some(0.0), ..Done::default() };
            print_count(&mut self.out, self.flavor, self.settings.changes, &done)?;
        }
        Ok(())
    }

    /// Fails if the statement relies on what a connection of SQLite would have kept.
    fn check_state(&mut self, sql: &str) -> Result<()> {
        if self.held.as_ref().is_some_and(|held| held.has_failed) {
            return Ok(());
        }
        if self.nodes.is_ferrolite() {
            self.known = self.known.check(&[sql])?;
        }
        self.has_written |= Kind::of(sql).writes();
        split::each(sql).for_each(|part| self.temporaries.note(part));
        if self.held.is_none() && self.has_writes() && self.commits(sql) {
            self.confirm_export()?;
        }
        match self.is_in_transaction() {
            true if self.commits(sql) => self.check_temporaries(),
            true => Ok(()),
            false => self.check_temporaries_of_request(split::each(sql).nth(1).is_none()),
        }
    }

    fn dispatch(&mut self, sql: &str, line: u64) -> Result<()> {
        let statement = self.prepare(sql, line);
        self.schema_is_old |=
            begins_with(sql, &["create", "drop", "alter", "commit", "end", "rollback"]);
        // A node of rqlite accepts a BEGIN that has no COMMIT in its request.
        if self.flavor == Flavor::Rqlite && !self.nodes.is_ferrolite() && !self.is_in_transaction()
        {
            return self.send(&[statement], false);
        }
        // The shell acts only on valid statements. The node reports the errors of the others.
        let control = if let Kind::Control(control) = Kind::of(sql) { Some(control) } else { None };
        let mut is_commit = control == Some(Control::Commit);
        let is_rollback = control == Some(Control::Rollback);
        match &control {
            Some(control) if self.is_in_transaction() => {
                is_commit |= self.nesting.is_last_release(control);
                self.nesting.note(control);
            }
            Some(first @ Control::Begin(_)) => return self.begin(sql, first),
            Some(first @ Control::Savepoint(_)) => self.begin("BEGIN", first)?,
            _ => {}
        }
        if is_commit || is_rollback {
            let done = match (self.held.take(), self.open.is_some()) {
                (Some(held), _) if is_commit => held.commit(self, &statement),
                (Some(held), _) => held.rehearse(self),
                (None, true) if is_commit => self.commit(),
                (None, true) => Ok(()),
                (None, false) => self.send(&[statement], false),
            };
            self.learn_counters();
            self.roll_back();
            return done;
        }
        if let Some(held) = &mut self.held {
            held.statements.push(statement);
            return Ok(());
        }
        let needs_session = self.open.is_none()
            && split::each(sql).nth(1).is_none()
            && (self.nodes.is_ferrolite() && self.counters.are_needed(&[sql])
                || self.exports_write(&statement));
        if needs_session {
            return Held::run_alone(self, statement);
        }
        let statements = [statement];
        let Some(open) = &self.open else { return self.send(&statements, false) };
        let options = self.options(&statements);
        let response = open.send(&mut self.nodes, &options, json(&[sql]));
        self.show(response, &statements, false, false)
    }

    /// Commits the interactive transaction.
    pub fn commit(&mut self) -> Result<()> {
        self.learn_counters();
        let Some(open) = self.open.take() else { return Ok(()) };
        open.commit(&mut self.nodes).map_err(|error| self.or_cancel(error, &["COMMIT"]))
    }

    pub fn roll_back(&mut self) {
        if let Some(open) = self.open.take() {
            open.roll_back(&mut self.nodes);
        }
    }

    /// Begins an interactive transaction. False: the node knows none.
    pub fn open_transaction(&mut self, sql: &str, pragmas: &Pragmas) -> Result<bool> {
        let settings = pragmas.parameters() + &self.counters.parameters();
        self.open = Transaction::begin(&mut self.nodes, sql, &settings)?;
        Ok(self.open.is_some())
    }

    fn begin(&mut self, sql: &str, first: &Control) -> Result<()> {
        self.nesting = Nesting::default();
        self.nesting.note(first);
        if self.is_at_prompt() {
            match self.open_transaction(sql, &self.pragmas.clone()) {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                // What is pasted behind a failed BEGIN must not run statement by statement.
                Err(why) => self.print_message(format_args!(
                    "The node cannot begin an interactive transaction: {why:#}."
                )),
            }
            self.print_message("The statements up to COMMIT run together, at COMMIT.");
        }
        self.held = Some(Held::new(sql));
        Ok(())
    }

    /// Rolls back what the person has left open.
    pub fn end_conversation(&mut self) {
        if self.open.is_some() {
            self.roll_back();
            self.print_message("The open transaction was rolled back.");
        }
    }

    /// Ends what the prompt has started. A script that has failed leaves no transaction.
    pub fn end_input(&mut self, was_in_transaction: bool) {
        if !self.has_abandoned_script && !self.is_interrupted() {
            self.run_last_commit(!self.is_interactive);
        }
        let is_cut = self.last_commit.take().is_some() || self.has_abandoned_script;
        self.has_abandoned_script &= !self.is_interactive;
        if is_cut && !was_in_transaction {
            self.roll_back();
            (self.held, self.has_failed_begin) = (None, false);
        }
    }

    /// Reports a transaction that a script has begun and not ended.
    pub fn end_script(&mut self) {
        self.has_ended = true;
        self.end_input(false);
        self.roll_back();
        if self.held.take().is_some_and(|held| !held.has_failed) {
            self.report_error("the last transaction has no COMMIT, and was not run");
        }
    }

    /// Sends statements in one request, and prints the results.
    pub fn send(&mut self, statements: &[Statement], is_transaction: bool) -> Result<()> {
        let mut texts = texts(statements);
        let options = self.options(statements);
        let only_reads =
            texts.iter().flat_map(|sql| split::each(sql)).all(|sql| Kind::of(sql).reads());
        let needs_pragmas =
            !self.later_pragmas.is_empty() || texts.iter().any(|sql| self.pragmas.affect_read(sql));
        if only_reads && needs_pragmas {
            // Other reads share their connections, which therefore take no PRAGMAs.
            let response = transaction::rehearse(&mut self.nodes, &texts, &options, &self.pragmas);
            return self.show(response.and_then(transaction::accepted), statements, false, false);
        }
        let prelude = self.pragmas.prelude().filter(|_| !only_reads).map(|prelude| {
            // A node refuses settings that only other PRAGMAs follow.
            prelude + if texts.iter().any(|sql| tokens::has_effect(sql)) { "" } else { "SELECT 1" }
        });
        // These results do not tell the counters, or those of rqlite not reliably.
        let hides = |sql: &&str| {
            let has = |word| tokens::mentions(sql, word) && has_word(sql, word);
            split::each(sql).any(counters::changes_rows)
                && (has("returning") || has("conflict") || split::each(sql).nth(1).is_some())
        };
        if !self.settings.force_writes && texts.iter().any(hides) {
            texts.push(counters::QUERY);
        }
        texts.splice(..0, prelude.as_deref());
        let endpoint = if self.settings.force_writes { "execute" } else { "request" };
        let options = options + if is_transaction { "&transaction" } else { "" };
        let mut send = |endpoint| {
            let path = format!("db/{endpoint}?{options}");
            self.nodes.send(&Call::statements(path, json(&texts)))
        };
        let response = match send(endpoint) {
            // Who may only read must say that this is a read. That also reveals a misspelt SELECT.
            Err(error)
                if error.is::<Unauthorized>()
                    && texts.iter().all(|sql| is_read(sql) || !begins_with(sql, KEYWORDS)) =>
            {
                send("query")
            }
            response => response,
        };
        self.show(response, statements, prelude.is_some(), is_transaction)
    }

    /// The query string for statements.
    pub fn options(&self, statements: &[Statement]) -> String {
        let flags = [
            ("exact&blob_array", self.flavor == Flavor::Ferrolite),
            ("blob_array", statements.iter().any(|it| it.look.style.blob_array)),
            ("timings", statements.iter().any(|it| it.look.timer)),
        ];
        self.with_level(flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| *flag).collect())
    }

    /// A query string of `flags`, and of the read consistency if the user has chosen one.
    fn with_level(&self, flags: Vec<&str>) -> String {
        let level = self.settings.consistency.map(|level| format!("level={level}"));
        let all: Vec<&str> = level.as_deref().into_iter().chain(flags).collect();
        all.join("&")
    }

    /// Prints the results of statements.
    pub fn show(
        &mut self,
        response: Result<Answer>,
        statements: &[Statement],
        has_prelude: bool,
        is_transaction: bool,
    ) -> Result<()> {
        let response = response.map_err(|error| self.or_cancel(error, &texts(statements)))?;
        let is_exact = self.is_exact();
        self.print_results(statements, has_prelude, is_transaction, |to| {
            results::read(response, is_exact, to)
        })
    }

    /// A node of rqlite does not know `exact`. It gives a BLOB as a list.
    pub fn is_exact(&self) -> bool {
        self.flavor == Flavor::Ferrolite && self.nodes.is_ferrolite()
    }

    pub fn print_results(
        &mut self,
        statements: &[Statement],
        has_prelude: bool,
        is_transaction: bool,
        read: impl FnOnce(&mut dyn Results) -> Result<(), Failure>,
    ) -> Result<()> {
        let printer = Printer {
            flavor: self.flavor,
            // A script may have a million of them.
            is_watched: self.out.is_screen() && self.script.is_none(),
            cancel: self.nodes.cancel(),
            out: &mut self.out,
            statements,
            is_at_prelude: has_prelude,
            at: 0,
            format: None,
            error: None,
        };
        let counters = self.counters;
        let mut noting =
            Noting { printer, counters, before: counters, is_refusal: None, has_error: false };
        let read = read(&mut noting);
        let (error, is_of_sqlite) = (noting.printer.error, noting.is_refusal == Some(false));
        // An interactive transaction tells its counters at its end.
        if self.open.is_none() {
            self.counters = noting.counters;
        }
        match read {
            Ok(()) => error.map_or(Ok(()), |(at, text)| {
                let statement = statements.get(at).or(statements.last());
                let misses = statement.is_some_and(|it| self.temporaries.are_missed_by(&it.sql));
                let is_of_sqlite = is_of_sqlite && !misses;
                let error = self.explain(&text, statement).of_sqlite(is_of_sqlite);
                Err(NothingKept::when(is_transaction, error))
            }),
            Err(Failure::Request(text)) => {
                bail!(self.explain(&text, statements.first()).of_sqlite(is_of_sqlite))
            }
            // In a transaction, rows arrive only when the statement has ended.
            Err(_) if self.is_interrupted() && self.open.is_some() => bail!("interrupted"),
            Err(_) if self.is_interrupted() => Err(self.cancel(&texts(statements))),
            Err(Failure::Response(error)) => bail!("incomplete response: {error}"),
            // An error may be among the results that were not read.
            Err(Failure::Receiver(error)) if self.open.is_some() && is_transaction => {
                Err(self.lose_output(error))
            }
            Err(Failure::Receiver(error)) => {
                self.stop_writing(&error);
                let is_known = !is_transaction || !self.has_written;
                ensure!(is_known, "the output has ended, so it is unknown if COMMIT succeeded");
                Ok(())
            }
        }
    }

    /// The error of a request with these statements, which Ctrl-C may have caused.
    pub fn or_cancel(&mut self, error: anyhow::Error, statements: &[&str]) -> anyhow::Error {
        if self.is_interrupted() { self.cancel(statements) } else { error }
    }

    /// After Ctrl-C: cancels these statements on the node, and says what has become of them.
    fn cancel(&mut self, statements: &[&str]) -> anyhow::Error {
        if let Some(open) = &self.open {
            let state = if open.abort(&mut self.nodes) { "is" } else { "may not be" };
            return anyhow!(
                "interrupted: the transaction {state} rolled back. Leave it with ROLLBACK"
            );
        }
        let only_reads = statements.iter().all(|sql| !may_write(sql));
        match self.nodes.cancel_last(only_reads) {
            // A read also ends with its connection.
            _ if only_reads => anyhow!("interrupted"),
            Ok(()) => anyhow!("interrupted: the statement was cancelled"),
            Err(error) => error.context("interrupted, but the write may take effect"),
        }
    }

    fn style(&self) -> Style {
        let settings = &self.settings;
        let mode_of_file = self.out.mode_of_file().filter(|_| !settings.mode_is_fixed);
        Style {
            mode: mode_of_file.unwrap_or(settings.mode),
            refuses_formulas: matches!(mode_of_file, Some(Mode::Csv | Mode::Tsv)),
            with_header: settings.with_header,
            null: match (self.flavor, settings.mode) {
                (Flavor::Rqlite, Mode::Csv) => Some("NULL".to_owned()),
                _ => settings.null.clone(),
            },
            blob_array: settings.blob_array,
            table: settings.table.clone(),
            width: self.out.width(),
            rows_max: settings.rows_max,
            with_colours: self.out.with_colours && self.out.is_screen(),
        }
    }

    /// Prints a table that the shell itself has made.
    pub fn print(&mut self, columns: &[&str], rows: Vec<Vec<Value>>) -> Result<()> {
        let mut format = self.style().format();
        let out = &mut self.out;
        format.begin(out, columns.iter().map(ToString::to_string).collect())?;
        rows.into_iter().try_for_each(|row| format.row(out, row))?;
        Ok(format.end(out)?)
    }

    /// Reads the rows of a question that the shell itself has.
    pub fn query(&mut self, sql: &str, parameters: &[&str]) -> Result<Vec<Vec<Value>>> {
        let statement: Vec<&str> = [sql].iter().chain(parameters).copied().collect();
        self.ask(&statement, &self.with_level(Vec::new()))
    }

    /// Like `query`, with a query string in place of the user's consistency.
    pub fn ask(&mut self, statement: &[&str], options: &str) -> Result<Vec<Vec<Value>>> {
        let options = format!("exact&blob_array&{options}");
        let body = json(&[statement]);
        let response = match &self.open {
            Some(open) => open.send(&mut self.nodes, &options, body)?,
            None => self.nodes.send(&Call::statements(format!("db/query?{options}"), body))?,
        };
        results::rows(response, self.nodes.is_ferrolite())
    }
}

/// JSON of texts, and of lists of texts.
pub fn json<T: Into<serde_json::Value> + Clone>(items: &[T]) -> String {
    serde_json::Value::from(items.to_vec()).to_string()
}

/// Whether `sqlite3` would give this error too.
fn is_of_sqlite(error: &anyhow::Error) -> bool {
    use io::ErrorKind::{IsADirectory, NotFound, PermissionDenied};
    if let Some(error) = error.downcast_ref::<StatementError>() {
        return error.is_of_sqlite;
    }
    let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
    error.is::<OfSqlite>()
        || error.is::<RefusedRows>()
        || matches!(kind, Some(NotFound | PermissionDenied | IsADirectory))
}

fn is_read(sql: &str) -> bool {
    begins_with(sql, &["select", "with", "values", "explain", "pragma"])
}

fn may_write(sql: &str) -> bool {
    !is_read(sql) || ["insert", "update", "delete", "into"].iter().any(|word| has_word(sql, word))
}

pub fn has_word(sql: &str, wanted: &str) -> bool {
    Tokens::new(sql).any(|token| token.is(wanted))
}
