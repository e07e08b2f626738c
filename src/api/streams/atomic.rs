//! Makes a list of statements atomic in a session, for `transactions` and `POST /`. Each statement
//! runs only if the one before it has succeeded, and steps of our own undo them after an error.

use ferrolite_base::command::{Code, Condition, SqlError, Statement, Step, StepResult, strict};
use std::ops::Range;

/// Our statements around those that succeed or fail together.
pub(super) struct Brackets {
    pub open: &'static str,
    pub close: &'static str,
    pub undo: &'static [&'static str],
}

/// Where our steps are among the client's.
pub(super) struct Plan {
    /// The positions of the statements within the brackets.
    inside: Range<usize>,
    /// The number of our steps behind them.
    closing: usize,
}

pub(super) fn in_transaction() -> Condition {
    Condition::Not(Box::new(Condition::IsAutocommit))
}

pub(super) fn own(sql: &str) -> Statement {
    Statement { sql: sql.to_owned(), parameters: Vec::new() }
}

/// The number of the last step.
pub(super) fn last(steps: &[Step]) -> Option<u32> {
    u32::try_from(steps.len()).ok()?.checked_sub(1)
}

impl Plan {
    /// Adds the statements to `steps`, with `brackets` around those `inside`. `condition` gets
    /// each of the client's statements and the step before it, unless it is the first.
    pub fn append(
        steps: &mut Vec<Step>,
        statements: Vec<Statement>,
        inside: Range<usize>,
        brackets: &Brackets,
        condition: impl Fn(&Statement, Option<u32>) -> Option<Condition>,
    ) -> Plan {
        let mut before = None;
        let mut push = |steps: &mut Vec<Step>, statement: Statement| {
            steps.push(Step { condition: condition(&statement, before), statement });
            before = last(steps);
            Condition::Ok(before.unwrap_or_default())
        };
        let mut is_opened = Condition::IsAutocommit;
        for (at, statement) in statements.into_iter().enumerate() {
            if at == inside.start && !inside.is_empty() {
                is_opened = push(steps, own(brackets.open));
            }
            push(steps, statement);
            if at + 1 == inside.end && !inside.is_empty() {
                let is_open = Condition::Not(Box::new(push(steps, own(brackets.close))));
                let undoes = Condition::And(vec![is_opened.clone(), is_open, in_transaction()]);
                let undo =
                    |sql: &&str| Step { condition: Some(undoes.clone()), statement: own(sql) };
                steps.extend(brackets.undo.iter().map(undo));
            }
        }
        Plan { inside, closing: 1 + brackets.undo.len() }
    }

    /// Removes what belongs to our own steps from a list with one item for each step. Returns the
    /// items of the two brackets.
    pub fn remove_own<T>(&self, items: &mut Vec<T>) -> Option<[T; 2]> {
        let Range { start, end } = self.inside;
        if self.inside.is_empty() || items.len() <= end + self.closing {
            return None;
        }
        let close = items.drain(end + 1..=end + self.closing).next()?;
        Some([items.remove(start), close])
    }

    /// One result for each statement. After a failure, all that are not stored have an error.
    pub fn results(&self, mut results: Vec<Option<StepResult>>) -> Vec<Option<StepResult>> {
        let own = self.remove_own(&mut results);
        let is_undone = own.as_ref().is_some_and(|[_, close]| !matches!(close, Some(Ok(_))));
        let of_own = own.into_iter().flatten().find_map(|result| result?.err());
        let of_client = results.iter().flatten().find_map(|result| result.as_ref().err());
        let other = match (of_client, of_own) {
            (Some(cause), _) => consequence(cause),
            (None, Some(cause)) => cause,
            (None, None) => return results,
        };
        for (at, result) in results.iter_mut().enumerate() {
            let is_stored = !is_undone || !self.inside.contains(&at);
            if result.as_ref().is_none_or(|it| it.is_ok() && !is_stored) {
                *result = Some(Err(other.clone()));
            }
        }
        results
    }
}

/// These results are of a transaction that has ended without a commit. If an error has ended it,
/// no result before that one may claim a write.
pub(super) fn fail_undone(results: &mut [Option<StepResult>]) {
    let is_cause = |it: &SqlError| !strict::is_consequence(&it.message);
    let error =
        |it: &Option<StepResult>| it.as_ref()?.as_ref().err().filter(|it| is_cause(it)).cloned();
    let Some((at, cause)) =
        results.iter().enumerate().rev().find_map(|(at, it)| Some((at, error(it)?)))
    else {
        return;
    };
    let undone = Some(Err(consequence(&cause)));
    results[..at]
        .iter_mut()
        .filter(|it| matches!(it, Some(Ok(_))))
        .for_each(|it| it.clone_from(&undone));
}

/// The error of the statements that share the fate of a failed one.
fn consequence(cause: &SqlError) -> SqlError {
    match cause.code {
        Code::OUTCOME_UNKNOWN => cause.clone(),
        code => SqlError::new(code, strict::not_stored(&cause.message)),
    }
}
