//! What a session must answer. The numbers are those of the list in `mod.rs`.

use super::{Client, NOT_STORED, Outlasts, REFUSED, ends, is_busy, is_end};
use crate::judge::answer::Answer;
use crate::judge::program::{Call, Route, starts_with_any};
use crate::judge::routes::PART_STATEMENTS;
use std::path::Path;

/// A Hrana stream, or a transaction of `/db/transactions`.
pub(super) struct Session<'a> {
    client: &'a mut Client,
    path: &'a Path,
    /// (5) SQLite has rolled the transaction back, and the client has not ended it.
    is_aborted: bool,
    has_failed_commit: bool,
    /// See [`Outlasts`].
    outlasting: &'a [usize],
}

/// (7) How many statements of a batch precede a VACUUM, or a transaction that it leaves open.
fn closed_part(all: &[&str]) -> usize {
    let (mut closed, mut first) = (0, None);
    for (at, sql) in all.iter().enumerate() {
        match first {
            None if *sql == "VACUUM" => break,
            None => first = starts_with_any(sql, &["BEGIN", "SAVEPOINT"]).then_some(sql),
            Some(begin) => first = first.filter(|_| !ends(begin, sql)),
        }
        if first.is_none() {
            closed = at + 1;
        }
    }
    closed
}

impl<'a> Session<'a> {
    pub(super) fn new(client: &'a mut Client, path: &'a Path, outlasting: &'a [usize]) -> Self {
        Session { client, path, outlasting, is_aborted: false, has_failed_commit: false }
    }

    pub(super) fn run(mut self, call: &Call) -> Result<Vec<Answer>, Outlasts> {
        let all: Vec<_> = call.statements().collect();
        Ok(match call.route {
            Route::HranaStream => {
                all.chunks(1).map(|one| self.batch(one)).collect::<Result<Vec<_>, _>>()?.concat()
            }
            Route::HranaBatch => self.batch(&all)?,
            Route::HranaSequence => {
                vec![self.batch(&all)?.into_iter().find(Answer::is_failure).unwrap_or(Answer::DONE)]
            }
            _ => self.transaction(&all),
        })
    }

    fn transaction(&mut self, all: &[&str]) -> Vec<Answer> {
        let mut answers = Vec::new();
        // (5)
        if let Some(value) = all.first().and_then(|it| it.strip_prefix("PRAGMA foreign_keys = ")) {
            self.client.stock.set_foreign_keys(value == "ON");
        }
        self.statement("BEGIN", true);
        for (at, sql) in all.iter().enumerate() {
            // (5)
            let from = at - at % PART_STATEMENTS;
            let has_failed = answers[from..].iter().any(Answer::is_failure);
            answers.push(match *sql {
                "COMMIT" | "END" if has_failed => Answer::failed("not run"),
                _ => self.statement(sql, true),
            });
            if !self.client.stock.in_transaction() && !self.is_aborted {
                let part = &mut answers[from..];
                let cause = part.iter().rposition(Answer::is_failure).unwrap_or(0);
                let undone = part[..cause].iter_mut().filter(|it| !it.is_failure());
                undone.for_each(|answer| *answer = Answer::failed(NOT_STORED));
                return answers;
            }
        }
        if let failed @ Answer::Failed(_) = self.statement("COMMIT", true) {
            answers.extend([failed.clone(), failed]); // (11)
        }
        answers
    }

    fn batch(&mut self, all: &[&str]) -> Result<Vec<Answer>, Outlasts> {
        let stops_at_error = self.client.route == Route::HranaSequence;
        let goes_on =
            |answers: &[Answer]| !(stops_at_error && answers.iter().any(Answer::is_failure));
        let mut answers = Vec::new();
        while answers.len() < all.len() && goes_on(&answers) {
            let from = answers.len();
            let end = self.outlasting.iter().copied().filter(|at| *at >= from).min();
            let closed = match self.client.stock.in_transaction() || self.is_aborted {
                true => 0,
                false => closed_part(&all[from..]).min(end.unwrap_or(all.len()) - from),
            };
            let part = &all[from..from + closed.max(1)];
            let has_temporary = part.iter().any(|sql| sql.starts_with("CREATE TEMP"));
            let before = has_temporary.then(|| std::fs::read(self.path).expect("a database"));
            let (mut settled, mut has_ddl, mut is_tainted) = (from, false, false);
            for sql in part {
                if goes_on(&answers) {
                    answers.push(self.statement(sql, closed == 0));
                }
                // (3) SQLite reloads a changed schema when it undoes a statement.
                let has_failed = answers.last().is_some_and(Answer::is_failure);
                let is_ddl = starts_with_any(sql, &["CREATE", "DROP", "ALTER", "ANALYZE"]);
                is_tainted |= is_ddl || sql.starts_with("EXPLAIN");
                // (3) Which statistics the planner then sees depends on how far the DDL came.
                let has_statistics = part.iter().any(|it| it.contains("sqlite_stat"))
                    || part.iter().any(|it| it.starts_with("ANALYZE"))
                        && part.iter().any(|it| it.starts_with("ROLLBACK"));
                self.client.is_unknown |= is_ddl && has_failed && has_statistics;
                let reconnects = self.client.has_virtual && !is_tainted;
                if closed == 0 || reconnects || has_ddl && has_failed {
                    self.client.reload_schema();
                }
                has_ddl |= is_ddl && !has_failed;
                if !self.client.stock.in_transaction() {
                    settled = answers.len();
                }
            }
            // (7)
            if closed > 0 && self.client.stock.in_transaction() {
                self.statement("ROLLBACK", false);
                let any = "SELECT 1 FROM sqlite_temp_master WHERE name NOT GLOB 'sqlite_*'";
                if !self.client.stock.finds(any) {
                    return Err(Outlasts(settled));
                }
                self.is_aborted = true;
            }
            if let (Some(refusal), Some(before)) = (self.end_scope(), before) {
                std::fs::write(self.path, before).expect("space");
                answers[from..].fill(refusal);
                self.is_aborted = false;
            }
        }
        Ok(answers)
    }

    fn statement(&mut self, sql: &str, is_interactive: bool) -> Answer {
        // (5)
        if std::mem::take(&mut self.has_failed_commit) && sql == "ROLLBACK" {
            return Answer::DONE;
        }
        if self.is_aborted {
            self.is_aborted = !is_end(sql);
            self.has_failed_commit = is_interactive && matches!(sql, "COMMIT" | "END");
            return if sql == "ROLLBACK" { Answer::DONE } else { Answer::failed("is rolled back") };
        }
        // (7)
        if is_interactive && self.client.commits(sql) && self.client.leftover().is_some() {
            return REFUSED;
        }
        let was_open = !self.client.savepoints.is_empty();
        let answer = self.client.run_tracked(sql, false);
        if !self.client.stock.in_transaction() {
            self.is_aborted =
                was_open && (is_busy(&answer) || answer.meets(&Answer::failed("is full")));
        }
        answer
    }

    /// (2, 3, 7) Ends what lasts for a transaction or batch, and returns the refusal.
    fn end_scope(&mut self) -> Option<Answer> {
        let stock = &self.client.stock;
        if stock.in_transaction() {
            return None;
        }
        let refusal = self.client.leftover();
        if self.client.has_temporary {
            for drop in
                stock.texts("SELECT 'DROP ' || type || ' temp.' || name FROM sqlite_temp_master")
            {
                stock.run(&drop);
            }
        }
        stock.reset_total_changes();
        self.client.reload_schema();
        refusal
    }
}
