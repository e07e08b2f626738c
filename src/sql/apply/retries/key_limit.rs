//! Refuses a write whose idempotency key would exceed `-idempotency-keys-max`, from feature level 9
//! on. Nothing here refuses a delete, because it may be what makes room on a full disk.

use crate::apply::applier::Applier;
use crate::apply::limits::large;
use crate::apply::result::Applied;
use crate::apply::retries::request_ids::Now;
use crate::fatal::Fatal;
use crate::language::split;
use crate::language::tokens::{self, Token};
use ferrolite_base::command::{Action, Command};
use raft::Index;

/// The error of a refused write. Outcomes have no code for it, so this text is part of their
/// format.
pub const TEXT_NO_KEYS: &str = "the cluster keeps as many idempotency keys as -idempotency-keys-max \
    allows, and the write has changed nothing: raise that limit, or send the header \
    Idempotency-Key-Lifetime: short";

/// Whether the entry at `index`, which is no repeat, must fail for its key. A resumed entry gets
/// the same answer as before, because keys are added and removed only when an entry ends.
pub(in crate::apply) fn refuses(
    db: &mut Applier,
    index: Index,
    command: &Command,
) -> Result<bool, Fatal> {
    let now = Now { index, level: db.record.level, time_us: db.record.time_us };
    let Some(id) = &command.request else { return Ok(false) };
    Ok(db.observers.request_ids.lacks_room(id, now)? && may_be_refused(&command.action))
}

/// The outcome of such an entry. A transaction must be open.
pub(in crate::apply) fn refuse(db: &mut Applier, command: &Command) -> Result<Applied, Fatal> {
    large::refuse_with(db, command, TEXT_NO_KEYS)
}

fn may_be_refused(action: &Action) -> bool {
    match action {
        Action::LoadScript(_) => true,
        Action::Execute(_) | Action::Request(_) | Action::Script(_) => !only_deletes(action),
        // These two only settle what has become of a transaction.
        Action::Batch(batch) if batch.is_outcome_query() => false,
        Action::Commit(commit) if commit.steps.is_empty() => false,
        Action::Batch(_) | Action::Commit(_) => !only_deletes(action),
        _ => false,
    }
}

/// Whether the action has a DELETE or DROP, and no other statement that writes.
pub(in crate::apply) fn only_deletes(action: &Action) -> bool {
    match action {
        Action::Batch(batch) => are_deletes(batch.steps.iter().map(|it| &*it.statement.sql)),
        Action::Commit(commit) => are_deletes(commit.steps.view().texts().map(|it| it.sql)),
        _ => {
            action.request().is_some_and(|it| are_deletes(it.statements.iter().map(|it| &*it.sql)))
        }
    }
}

fn are_deletes<'a>(texts: impl Iterator<Item = &'a str>) -> bool {
    let mut has_delete = false;
    for sql in texts.flat_map(split::each).filter(|sql| tokens::has_effect(sql)) {
        match verb(sql) {
            Some(verb) if verb.is("delete") || verb.is("drop") => has_delete = true,
            Some(verb) if verb.is("select") || verb.is("values") => {}
            _ => return false,
        }
    }
    has_delete
}

/// The first keyword of a statement, behind its WITH clause if it has one.
fn verb(sql: &str) -> Option<Token<'_>> {
    const VERBS: [&str; 6] = ["delete", "insert", "replace", "select", "update", "values"];
    let mut tokens = tokens::statement_tokens(sql);
    let first = tokens.next()?;
    if !first.is("with") {
        return Some(first);
    }
    let mut depth = 0;
    tokens.find(|token| {
        depth += i64::from(*token == Token::Symbol('(')) - i64::from(*token == Token::Symbol(')'));
        depth == 0 && VERBS.iter().any(|verb| token.is(verb))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delete_is_recognised_among_statements_that_write_nothing() {
        for (sql, expected) in [
            ("/* old */ delete from t", true),
            ("BEGIN; SELECT 1; DROP TABLE t; COMMIT", true),
            ("WITH old(id) AS (SELECT 1) DELETE FROM t WHERE id IN old", true),
            ("WITH old(id) AS (SELECT 1) INSERT INTO t SELECT 'delete' FROM old", false),
            ("DELETE FROM t; INSERT INTO t VALUES(1)", false),
            ("SELECT 1", false),
        ] {
            assert_eq!(are_deletes([sql].into_iter()), expected, "{sql}");
        }
    }
}
