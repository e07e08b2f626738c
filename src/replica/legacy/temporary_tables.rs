//! At feature levels 3 and 4, a request that used temporary tables was logged as a batch: a list of
//! conditional steps, one statement each. A retry with its key may still get that batch's stored
//! result, which this module converts into the results of the request.

use crate::coordinator::{Coordinator, Error, RequestOptions, WriteDone, Written};
use ferrolite_base::command::{
    Action, Batch, Column, Condition, SessionState, Statement, StatementResult, Step, StepResult,
};
use ferrolite_sql::language::split;
use ferrolite_sql::language::tokens::{self, Token, Tokens};
use ferrolite_sql::session::kind::Kind;
use std::ops::Range;

const TEXT_NOT_RUN: &str = "not run: an error has rolled back more than its own statement";

/// How the results of the steps become those of the request.
pub(crate) struct Plan {
    /// The steps of each SQL string.
    strings: Vec<Range<usize>>,
    /// The step that commits, if the request is a transaction.
    commit: Option<usize>,
    returns_read_rows: bool,
}

fn creates_temporary(sql: &str) -> bool {
    let is = |token: &Token<'_>, word: &str| token.name().eq_ignore_ascii_case(word);
    let start: Vec<_> = Tokens::new(sql).take(8).collect();
    let is_in_temp = |pair: &[Token<'_>]| is(&pair[0], "temp") && pair[1] == Token::Symbol('.');
    matches!(&start[..], [create, kind, ..] if is(create, "create")
        && (is(kind, "temp") || is(kind, "temporary") || start.windows(2).any(is_in_temp)))
}

/// `None`: the action makes no use of temporary tables, or would mean something else as steps.
pub(crate) fn as_batch(action: &Action) -> Option<(Batch, Plan)> {
    convert(action, action.request()?.transaction)
}

fn convert(action: &Action, is_transaction: bool) -> Option<(Batch, Plan)> {
    let (Action::Execute(request) | Action::Request(request)) = action else { return None };
    let may_create = |sql: &str| tokens::mentions(sql, "create") && tokens::mentions(sql, "temp");
    if request.queued || !request.statements.iter().any(|string| may_create(&string.sql)) {
        return None;
    }
    // A step with `after` runs only if that earlier step has succeeded.
    let step = |sql: &str, after: Option<usize>| Step {
        condition: after.and_then(|step| u32::try_from(step).ok()).map(Condition::Ok),
        statement: Statement { sql: sql.to_owned(), parameters: Vec::new() },
    };
    let mut steps: Vec<_> = is_transaction.then(|| step("BEGIN", None)).into_iter().collect();
    let mut strings = Vec::new();
    let mut has_created = false;
    let mut is_used = false;
    for string in request.statements.iter().filter(|string| !string.sql.is_empty()) {
        let first = steps.len();
        for sql in split::statements(&string.sql) {
            let is_foreign_keys = is_transaction && tokens::mentions(sql, "foreign_keys");
            if is_foreign_keys || matches!(Kind::of(sql), Kind::Control(_) | Kind::Vacuum) {
                return None;
            }
            is_used |= has_created;
            has_created |= creates_temporary(sql);
            let follows = is_transaction || steps.len() > first;
            steps.push(step(sql, follows.then(|| steps.len() - 1)));
        }
        match &mut steps[first..] {
            [only] => only.statement.parameters.clone_from(&string.parameters),
            _ if string.parameters.is_empty() => {}
            _ => return None,
        }
        strings.push(first..steps.len());
    }
    let commit = is_transaction.then_some(steps.len());
    if let Some(commit) = commit {
        steps.push(step("COMMIT", Some(commit - 1)));
        let is_open = Condition::Not(Box::new(Condition::IsAutocommit));
        steps.push(Step { condition: Some(is_open), ..step("ROLLBACK", None) });
    }
    let state = SessionState::native();
    let vm_steps_max = request.vm_steps_max;
    let plan = Plan { strings, commit, returns_read_rows: matches!(action, Action::Request(_)) };
    is_used.then_some((Batch { steps, state, vm_steps_max, told: None }, plan))
}

/// Writes `action`, for which [`as_batch`] has given `batch` and `plan`.
pub(crate) fn write(
    coordinator: &Coordinator,
    action: Action,
    batch: Batch,
    plan: Plan,
    options: &RequestOptions,
    done: WriteDone,
) {
    // A retry may be atomic although its first attempt was not, or the reverse.
    let count = batch.steps.len();
    let other = convert(&action, plan.commit.is_none()).map(|(_, plan)| plan);
    let to_request_results = move |mut written: Written| {
        if let [StatementResult::Batch(result)] = &mut written.results[..] {
            let steps = std::mem::take(&mut result.steps);
            let plan = other.filter(|_| steps.len() != count).unwrap_or(plan);
            written.results = plan.results(steps)?;
        }
        Ok(written)
    };
    let done: WriteDone = Box::new(move |written| done(written.and_then(to_request_results)));
    coordinator.write_action(action, options, options.once, done);
}

impl Plan {
    /// One result for each SQL string. A step that is `None` was skipped.
    ///
    /// # Errors
    /// The COMMIT has failed.
    fn results(&self, mut steps: Vec<Option<StepResult>>) -> Result<Vec<StatementResult>, Error> {
        if let Some(Some(Err(error))) = self.commit.and_then(|commit| steps.get(commit)) {
            return Err(Error::Request(error.message.clone()));
        }
        let mut results = Vec::new();
        let mut last_insert_id = 0;
        let mut rows_affected = 0;
        for string in &self.strings {
            let mut shown = None;
            for number in string.clone() {
                let text = match steps.get_mut(number).and_then(Option::take) {
                    Some(Ok(step)) => {
                        last_insert_id = step.last_insert_rowid.unwrap_or(last_insert_id);
                        rows_affected = step.rows_affected.map_or(rows_affected, u64::cast_signed);
                        if !step.columns.is_empty()
                            && (self.returns_read_rows || step.rows_affected.is_some())
                        {
                            let columns = step.columns.into_iter().map(lower_type).collect();
                            shown =
                                Some(StatementResult::Rows { columns, rows: step.rows, time: 0.0 });
                        }
                        continue;
                    }
                    Some(Err(error)) => error.message,
                    None => TEXT_NOT_RUN.to_owned(),
                };
                shown = Some(StatementResult::Error { text, is_read: false });
                break;
            }
            let write = StatementResult::Write { last_insert_id, rows_affected, time: 0.0 };
            let result = shown.unwrap_or(write);
            let ends = self.commit.is_some() && result.is_error();
            results.push(result);
            if ends {
                break;
            }
        }
        Ok(results)
    }
}

fn lower_type(column: Column) -> Column {
    Column { decl_type: column.decl_type.to_ascii_lowercase(), ..column }
}
