//! Prints the results of statements, each with the settings under which it was written.

use super::format::{Format, Style};
use super::output::Output;
use super::results::{Done, Results, Value};
use super::session::Flavor;
use ferrolite_base::command::strict;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_sql::language::tokens::begins_with;
use std::io::{self, Write};
use std::rc::Rc;

#[derive(Clone)]
pub struct Statement {
    pub sql: Rc<str>,
    pub line: u64,
    pub look: Rc<Look>,
    pub showing: Showing,
}

/// How results and errors are printed.
#[derive(PartialEq)]
pub struct Look {
    pub style: Style,
    pub changes: bool,
    pub timer: bool,
    pub script: Option<String>,
}

/// Less is shown of a statement that runs again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Showing {
    All,
    Errors,
}

pub fn texts(statements: &[Statement]) -> Vec<&str> {
    statements.iter().map(|it| &*it.sql).collect()
}

pub fn print_count(out: &mut Output, flavor: Flavor, with_id: bool, done: &Done) -> io::Result<()> {
    let count = done.rows_affected;
    let is_one = count == 1 || (count == 0 && flavor == Flavor::Rqlite);
    let s = if is_one { "" } else { "s" };
    let time = done.time.map(|time| format!(" ({time:.6} sec)")).unwrap_or_default();
    writeln!(out, "{count} row{s} affected{time}")?;
    if with_id {
        writeln!(out, "last insert ID: {}", done.last_insert_id)?;
    }
    Ok(())
}

/// Prints results while they arrive.
pub struct Printer<'a> {
    pub flavor: Flavor,
    /// A person waits for the result of each statement.
    pub is_watched: bool,
    pub cancel: Cancel,
    pub out: &'a mut Output,
    pub statements: &'a [Statement],
    /// The next result is that of the PRAGMAs which the shell has put first.
    pub is_at_prelude: bool,
    /// The number of the statement.
    pub at: usize,
    /// With the names of the columns, until the first row.
    pub format: Option<(Box<dyn Format>, Vec<String>)>,
    /// The first error, and the number of its statement.
    pub error: Option<(usize, String)>,
}

impl<'a> Printer<'a> {
    /// `None`: the current result is not shown. An error ends a script's transaction, whatever the
    /// node has run after it.
    fn shown(&self) -> Option<&'a Statement> {
        let is_open = !self.is_at_prelude && self.error.is_none();
        self.statements.get(self.at).filter(|it| is_open && it.showing == Showing::All)
    }

    /// Whether the number of changed rows interests somebody.
    fn counts(&self, sql: &str) -> bool {
        let changes = ["insert", "update", "delete", "replace", "with"];
        self.flavor == Flavor::Rqlite || (self.is_watched && begins_with(sql, &changes))
    }
}

impl Results for Printer<'_> {
    fn columns(&mut self, names: Vec<String>) -> io::Result<()> {
        let Some(statement) = self.shown() else { return Ok(()) };
        let (format, _) = self.format.insert((statement.look.style.format(), names.clone()));
        format.begin(self.out, names)
    }

    fn row(&mut self, values: Vec<Value>) -> io::Result<()> {
        if self.cancel.is_cancelled() {
            return Err(io::Error::other("interrupted"));
        }
        let (Some(statement), Some((format, names))) = (self.shown(), &mut self.format) else {
            return Ok(());
        };
        let Some(why) = statement.look.style.obstacle(&std::mem::take(names), &values) else {
            return format.row(self.out, values);
        };
        self.error = Some((self.at, format!("the statement has run, but {why}")));
        // The export must not look complete.
        self.format = None;
        Ok(())
    }

    fn end(&mut self, mut done: Done) -> io::Result<()> {
        // Of the statements that the shell has added, only errors are shown.
        if std::mem::take(&mut self.is_at_prelude) || self.at == self.statements.len() {
            let own = done.error.filter(|error| !strict::is_consequence(error));
            self.error = self.error.take().or(own.map(|error| (self.at, error)));
            return Ok(());
        }
        if let Some((mut format, _)) = self.format.take() {
            format.end(self.out)?;
        }
        if let Some(error) = done.error {
            self.error.get_or_insert((self.at, error));
        } else if let Some(Statement { sql, look, .. }) = self.shown() {
            done.time = done.time.filter(|_| look.timer);
            if let (true, Some(time)) = (done.is_read, done.time) {
                writeln!(self.out, "Run Time: {time:.6} seconds")?;
            } else if !done.is_read && self.counts(sql) {
                print_count(self.out, self.flavor, look.changes, &done)?;
            }
        }
        self.at += 1;
        Ok(())
    }
}
