//! What a request or a load must answer. The numbers are those of the list in `mod.rs`.

use super::{Client, NOT_STORED, REFUSED, acts, ends, is_end, quoted_cause};
use crate::judge::answer::{Answer, Done};
use crate::judge::program::{Call, Route, starts_with_any};

/// A call of `/db/execute`, `/db/request` or `/db/load`.
pub(super) struct Request<'a> {
    client: &'a mut Client,
    answers: Vec<Answer>,
    /// The number of answers before the client's open transaction, and its first statement.
    begun: Option<(usize, &'a str)>,
    /// (5) The first statement of the transaction that an error has ended.
    failed: Option<&'a str>,
    was_refused: bool,
    has_acted: bool,
    /// (6, 10) The call is a transaction that its client has not asked for.
    is_wrapped: bool,
    /// (10) The tables into which a load has inserted.
    filled: Vec<&'a str>,
}

impl<'a> Request<'a> {
    pub(super) fn new(client: &'a mut Client, adds_transaction: bool) -> Request<'a> {
        Request {
            is_wrapped: adds_transaction || client.route == Route::Load,
            filled: Vec::new(),
            client,
            answers: Vec::new(),
            begun: None,
            failed: None,
            was_refused: false,
            has_acted: false,
        }
    }

    pub(super) fn run(mut self, call: &'a Call) -> Vec<Answer> {
        if call.route.is_atomic() || self.is_wrapped {
            self.client.run_tracked("BEGIN", false);
        }
        let (all, mut position) = (call.statements().collect::<Vec<_>>(), 0);
        let only_reads =
            call.route == Route::AtomicRequest && call.units().iter().all(|it| self.only_reads(it));
        for unit in call.units() {
            let mut answer = Answer::DONE;
            for (at, sql) in unit.iter().enumerate() {
                let next = self.statement(sql, &all, &all[position + at + 1..]);
                // The last rows of a string are its result.
                let has_rows = |it: &Answer| !matches!(it, Answer::Done(Done { rows: None, .. }));
                if has_rows(&next) || !has_rows(&answer) {
                    answer = next;
                }
                if answer.is_failure() {
                    break;
                }
            }
            position += unit.len();
            if call.route != Route::Load {
                self.after_string(&unit, &mut answer);
            }
            let stops = answer.is_failure() && call.route.is_atomic() && !only_reads; // (6)
            self.answers.push(answer);
            if stops {
                return self.stop(call);
            }
        }
        self.finish(call)
    }

    fn after_string(&mut self, unit: &[&str], answer: &mut Answer) {
        match (answer, unit) {
            // (2)
            (Answer::Done(done @ Done { rows: None, .. }), [sql]) => {
                let changes = *done.changes.get_or_insert(0);
                if changes == 0 || !starts_with_any(sql, &["INSERT", "WITH"]) {
                    done.rowid = Some(0);
                }
            }
            // (5)
            (Answer::Failed(_), _) if !self.client.route.is_atomic() => {
                let Some((from, first)) = self.begun.take() else { return };
                self.client.run_tracked("ROLLBACK", false);
                self.client.reload_schema();
                self.undo(from, NOT_STORED);
                self.failed = Some(first);
            }
            _ => {}
        }
    }

    /// (6) The answers of an atomic call, of which the last so far is an error.
    fn stop(mut self, call: &Call) -> Vec<Answer> {
        if self.is_wrapped {
            self.undo(0, NOT_STORED);
            self.answers.resize(call.units().len(), Answer::failed(NOT_STORED));
        }
        self.answers
    }

    /// (6) What follows a query that cannot be compiled never runs.
    fn only_reads(&self, unit: &[&str]) -> bool {
        let reads = |sql: &&str| {
            starts_with_any(sql, &["SELECT", "EXPLAIN", "PRAGMA foreign_keys"])
                || sql.starts_with("PRAGMA") && !sql.contains('=')
        };
        let fails = |sql: &&str| self.client.stock.run(&format!("EXPLAIN {sql}")).is_failure();
        unit.iter().all(reads)
            || unit[0].starts_with("SELECT") && unit.iter().take_while(|it| reads(it)).any(fails)
    }

    fn finish(mut self, call: &Call) -> Vec<Answer> {
        if let Some((from, _)) = self.begun {
            self.undo(from, "COMMIT is missing");
            if call.route.is_atomic() {
                self.answers.truncate(from + 1);
                return self.stop(call);
            }
        } else if call.route.is_atomic() {
            if let failed @ Answer::Failed(_) = self.commit() {
                return vec![failed; call.units().len() + 1]; // (11)
            }
        } else if self.is_wrapped
            && self.client.stock.in_transaction()
            && !self.answers[0].is_failure()
        {
            return vec![self.commit()];
        }
        // (11)
        if call.route == Route::Queue && self.answers.iter().all(Answer::is_failure) {
            let cause = self.answers.iter().find(|it| quoted_cause(it).is_none()).cloned();
            self.answers.extend(cause);
        } else if call.route == Route::Queue && !self.answers.iter().any(Answer::is_failure) {
            self.answers.clear();
        }
        self.answers
    }

    /// Ends the transaction around the whole call.
    fn commit(&mut self) -> Answer {
        let refusal = self.client.check_keys().or_else(|| self.client.leftover());
        refusal.unwrap_or_else(|| self.client.stock.run("COMMIT"))
    }

    /// (5)
    fn undo(&mut self, from: usize, text: &str) {
        let done = self.answers[from..].iter_mut().filter(|it| !it.is_failure());
        done.for_each(|answer| *answer = Answer::failed(text));
    }

    fn statement(&mut self, sql: &'a str, all: &[&str], later: &[&str]) -> Answer {
        let has_effect =
            |all: &[&str]| all.iter().any(|sql| ferrolite_sql::language::tokens::has_effect(sql));
        // (4)
        if self.was_refused {
            return Answer::failed("not run");
        }
        self.was_refused = sql.starts_with("ATTACH");
        // (5)
        if let Some(first) = self.failed {
            if !(ends(first, sql) || sql.starts_with("BEGIN")) {
                return REFUSED;
            }
            self.failed = None;
            if sql == "ROLLBACK" {
                return later
                    .is_empty()
                    .then(|| self.client.leftover())
                    .flatten()
                    .unwrap_or(Answer::DONE);
            } else if ends(first, sql) {
                return Answer::failed(NOT_STORED);
            }
        }
        // (6, 10)
        let is_load = self.is_wrapped && self.client.route == Route::Load;
        let is_outside = self.is_wrapped && self.client.savepoints.len() == 1;
        if is_outside
            && sql.starts_with("PRAGMA foreign_keys =")
            && let Some(failed) = self.client.check_keys()
        {
            return failed;
        }
        // (4)
        if let Some((pragma, value)) = sql.split_once(" = ").filter(|_| !acts(sql)) {
            let stock = &self.client.stock;
            let is_change = stock.run(pragma).rows() != [[i64::from(value == "ON").into()]];
            let is_of_dump = is_load && !later.is_empty();
            if is_change && !has_effect(all) && !pragma.contains("defer") && !is_of_dump {
                // `/db/request` takes it for a read, which ignores foreign keys.
                let is_read =
                    |sql: &&str| sql.starts_with("PRAGMA") && (acts(sql) || sql.contains("keys"));
                let is_ignored = pragma.ends_with("keys")
                    && (!self.client.route.is_atomic() || all.iter().all(is_read))
                    && matches!(self.client.route, Route::Request | Route::AtomicRequest);
                return if is_ignored { Answer::Any } else { REFUSED };
            }
            if is_change && pragma == "PRAGMA foreign_keys" && stock.in_transaction() {
                if is_outside || self.begun.is_none() && !self.has_acted {
                    stock.set_foreign_keys(value == "ON");
                } else if has_effect(later) {
                    self.was_refused = true;
                    return Answer::failed("has no effect within a transaction");
                }
            }
        }
        let is_lone = self.begun.is_none() && !self.has_acted && later.is_empty();
        self.has_acted |= acts(sql);
        // (7)
        if later.is_empty() && sql.starts_with("CREATE TEMP") && !self.client.has_temporary {
            return REFUSED;
        }
        if self.client.route.is_atomic() {
            return self.nested(sql, is_lone);
        }
        // (10)
        if is_load && is_outside && sql == "VACUUM" && later.is_empty() {
            let answer = self.client.run_tracked("COMMIT", false);
            if answer.is_failure() {
                return answer;
            }
        } else if is_load {
            return self.loaded(sql, has_effect(later));
        }
        let answer =
            if later.is_empty() { self.last(sql) } else { self.client.run_tracked(sql, false) };
        if self.client.stock.in_transaction() {
            self.begun.get_or_insert((self.answers.len(), sql));
        } else if let Some((from, first)) = self.begun.take() {
            if answer.is_failure() {
                self.undo(from, if is_end(sql) { "rolled back" } else { NOT_STORED });
                self.failed = (!is_end(sql)).then_some(first);
            } else if self.client.route == Route::Load && sql == "ROLLBACK" && !has_effect(later) {
                return Answer::failed("the dump ends with ROLLBACK"); // (10)
            }
        }
        self.client.reload_schema();
        // (7)
        let ends_well = later.is_empty() && self.begun.is_none() && !answer.is_failure();
        ends_well.then(|| self.client.leftover()).flatten().unwrap_or(answer)
    }

    /// (7) The last statement commits nothing while a temporary table hides another.
    fn last(&mut self, sql: &str) -> Answer {
        let is_at_risk = self.client.leftover().is_some()
            || self.client.has_temporary && (sql.starts_with("CREATE") || sql.contains(" tmp"));
        let is_left = self.client.leftover().is_some();
        match self.begun {
            Some((_, first)) if is_left && ends(first, sql) && sql != "ROLLBACK" => REFUSED,
            None if is_at_risk && acts(sql) => {
                self.client.stock.run("BEGIN");
                let answer = self.client.run_tracked(sql, true);
                let refusal = self.client.leftover().filter(|_| !answer.is_failure());
                self.client.stock.run(if refusal.is_some() { "ROLLBACK" } else { "COMMIT" });
                refusal.unwrap_or(answer)
            }
            _ => self.client.run_tracked(sql, false),
        }
    }

    /// (10) A statement of a load that is one transaction. Its own transactions are savepoints.
    fn loaded(&mut self, sql: &'a str, is_followed: bool) -> Answer {
        let was_outside = self.begun.is_none();
        if was_outside && sql == "VACUUM" {
            return Answer::DONE;
        }
        if was_outside
            && starts_with_any(sql, &["BEGIN", "SAVEPOINT"])
            && let Some(failed) = self.client.check_keys()
        {
            return failed;
        }
        self.note_filled(sql);
        let answer = self.nested(sql, false);
        if answer.is_failure() {
            return answer;
        }
        if self.client.savepoints.len() > 1 {
            self.begun.get_or_insert((0, sql));
        } else if !was_outside {
            self.begun = None;
            if let Some(failed) = self.client.check_keys() {
                return failed;
            }
            if sql == "ROLLBACK" && !is_followed {
                return Answer::failed("the dump ends with ROLLBACK");
            }
            self.client.stock.run("PRAGMA defer_foreign_keys = OFF");
        }
        answer
    }

    /// (10) Stock SQLite cannot follow a load that has postponed its keys to protect its rows.
    fn note_filled(&mut self, sql: &'a str) {
        let inserts = sql.starts_with("INSERT");
        let rest = sql.split_once(if inserts { " INTO " } else { "DELETE FROM " });
        let Some((_, rest)) = rest.filter(|_| inserts || sql.starts_with("DELETE")) else { return };
        let table = rest.split([' ', '(']).next().unwrap_or(rest);
        self.filled.extend(inserts.then_some(table));
        let clears = sql.starts_with("INSERT OR REPLACE") || !inserts && !sql.contains("WHERE");
        if clears && self.client.stock.foreign_keys() {
            let reached = self.client.stock.texts(&format!(
                "WITH RECURSIVE actions(child, parent) AS (
                   SELECT name, [table] FROM sqlite_master, pragma_foreign_key_list(name, 'main')
                   WHERE type = 'table' AND on_delete NOT IN ('NO ACTION', 'RESTRICT')),
                 reached(name) AS (SELECT child FROM actions WHERE parent = '{table}'
                   UNION SELECT child FROM actions, reached WHERE parent = name)
                 SELECT name FROM reached"
            ));
            self.client.is_unknown |= reached.iter().any(|it| self.filled.contains(&it.as_str()));
        }
    }

    /// (6) A statement of a call that is one transaction.
    fn nested(&mut self, sql: &'a str, is_lone: bool) -> Answer {
        if sql.starts_with("BEGIN") && self.begun.is_none() {
            self.begun = Some((self.answers.len(), sql));
            return self.client.run_tracked("SAVEPOINT nested", false);
        }
        if !is_end(sql) {
            return self.client.run_tracked(sql, is_lone);
        }
        let Some((_, first)) = self.begun.take() else {
            return Answer::failed("no transaction is active");
        };
        let name = first.strip_prefix("SAVEPOINT ").unwrap_or("nested");
        let mut answer = Answer::DONE;
        // Several savepoints may have that name.
        while !answer.is_failure() && self.client.savepoints.iter().any(|it| it == name) {
            if sql == "ROLLBACK" {
                self.client.run_tracked(&format!("ROLLBACK TO {name}"), false);
            }
            answer = self.client.run_tracked(&format!("RELEASE {name}"), false);
        }
        answer
    }
}
