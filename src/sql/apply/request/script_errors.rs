//! Tracks the position in a script (the SQL of a load), so that its error can name the line and
//! what stays committed. `strings` reports each statement, and calls `explain_script` at the end. A
//! large script runs in *sections*, of which only one is in memory (`staged_script`). Every
//! statement has an *effect*, except for PRAGMAs and transaction control.
//!
//! The error is stored for retries, so it must be the same on a node that has crashed in between.

use super::RequestRun;
use crate::apply::observers::partial_results;
use crate::fatal::Fatal;
use crate::language::split;
use crate::language::tokens::{self, Token, Tokens};
use ferrolite_base::command::{Outcome, StatementResult};

pub const TEXT_ROLLED_BACK: &str = "the dump ends with ROLLBACK";
/// What `.dump` writes after its ROLLBACK if it could not read everything.
const DUE_TO_ERRORS: &str = "-- due to errors";

/// How far the script has come. Offsets are bytes from the start of the running section.
#[derive(Default)]
pub struct ScriptRun {
    /// A section with an effect of its own came before this one, or comes after it.
    pub has_earlier: bool,
    pub has_later: bool,
    pub lines_before: u64,
    /// The offset of the running statement. `None`: none has run since the process started.
    statement_at: Option<usize>,
    /// The offset of the first statement that an error would undo. `None`: its section has ended,
    /// and `undone_line` has its line.
    undone_at: Option<usize>,
    undone_line: u64,
    /// The number of statements that an error would not undo, and whether any has an effect.
    kept: u64,
    has_kept: bool,
    /// A ROLLBACK precedes `undone_at` in its section.
    has_rollback: bool,
}

impl ScriptRun {
    /// Saves what an error message needs from the section `sql`, which has ended.
    pub fn leave(&mut self, sql: &str) {
        if let Some(at) = self.undone_at.take() {
            self.undone_line = self.line(sql, at);
            self.has_kept = self.has_earlier || tokens::has_effect(&sql[..at]);
            let is_rollback = |sql| Tokens::new(sql).next().is_some_and(|it| it.is("rollback"));
            self.has_rollback = split::each(&sql[..at]).any(is_rollback);
        }
    }

    /// The line of the first statement from `at` on, or else the last line.
    fn line(&self, sql: &str, at: usize) -> u64 {
        let is_blank = |token| matches!(token, None | Some(Token::Symbol(';')));
        let blanks = tokens::pieces(&sql[at..]).take_while(|(token, _)| is_blank(*token));
        let start = at + blanks.map(|(_, text)| text.len()).sum::<usize>();
        let before = &sql.as_bytes()[..start.min(sql.trim_end().len())];
        self.lines_before + memchr::memchr_iter(b'\n', before).count() as u64 + 1
    }
}

impl RequestRun<'_> {
    /// The next statement of the script begins at this offset.
    pub fn note_script_position(&mut self, at: usize) {
        self.script.statement_at = Some(at);
        if !self.has_begun() {
            self.script.undone_at = Some(at);
            self.script.kept = self.scope.statements;
        }
    }

    /// Whether a ROLLBACK before `rest` means that the script has failed: `.dump` has flagged it as
    /// due to errors, or no statement with an effect follows.
    pub fn gives_up(&self, rest: &str) -> bool {
        rest.trim_start().starts_with(DUE_TO_ERRORS)
            || !(self.script.has_later || tokens::has_effect(rest))
    }

    /// The error of a script of a single line keeps SQLite's own text.
    pub fn is_long_script(&self) -> bool {
        self.is_staged() || self.request.statements[0].sql.trim_end().contains('\n')
    }

    /// Adds the line and what stays committed to the error of a script.
    pub fn explain_script(&mut self, outcome: &mut Outcome) -> Result<(), Fatal> {
        let request = self.request;
        let ([string], [StatementResult::Error { text, .. }]) =
            (&request.statements[..], &mut outcome.results[..])
        else {
            return Ok(());
        };
        let sql = &string.sql;
        if !self.db.rules.explains_scripts || request.transaction || !self.is_long_script() {
            return Ok(());
        }
        if self.script.statement_at.is_none() {
            // The failure was committed before a crash.
            let resumed = partial_results::resume(&self.db.connection, self.db.rules)?;
            let end = resumed.within.map_or(0, |it| it.position.bytes);
            let last = sql.get(..end).and_then(|done| split::each(done).last());
            let offset = last.map_or(0, |it| it.as_ptr().addr() - sql.as_ptr().addr());
            self.note_script_position(offset);
            self.script.kept = self.scope.statements.saturating_sub(1);
        }
        let keeps_nothing = self.is_whole_load() && !self.has_committed;
        let script = &mut self.script;
        // A NUL fails the text before its first statement.
        let line = script.line(sql, sql.find('\0').or(script.statement_at).unwrap_or_default());
        let is_in_transaction = script.undone_at != script.statement_at;
        script.leave(sql);
        script.has_kept &= !keeps_nothing;
        let statements = match script.kept {
            1 => "the statement".to_owned(),
            count => format!("the {count} statements"),
        };
        let were = if script.kept == 1 { "was" } else { "were" };
        let kept = match script.has_kept {
            false => "nothing was kept".to_owned(),
            true if is_in_transaction => format!(
                "its transaction was rolled back, and {statements} before line {} {were} kept",
                script.undone_line
            ),
            true => format!("{statements} before it {were} kept"),
        };
        let but = match script.has_kept && script.has_rollback {
            true => ", except for what ROLLBACK has undone",
            false => "",
        };
        *text = format!("{text} (line {line}; {kept}{but})");
        Ok(())
    }
}
