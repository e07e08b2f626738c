//! Tells which writes make the database larger. While the disk is nearly full, only the others are
//! accepted.
//!
//! Pure; any thread. Only the leader decides, before a write gets into the log. So nodes need not
//! agree.

use crate::language::split;
use crate::language::tokens::{Token, begins_with, verb};
use ferrolite_base::command::{Action, Statement, StepsView};

/// The verbs of statements that need space.
const GROWING: [&str; 8] =
    ["insert", "replace", "update", "create", "alter", "vacuum", "reindex", "analyze"];

/// Advice for the client of a delete that the disks have no room for.
pub const TEXT_USE_BATCHES: &str = "delete the rows in smaller batches";

/// Whether the action may need more space than a delete.
pub fn may_grow(action: &Action) -> bool {
    match action {
        Action::Execute(request) | Action::Request(request) | Action::Script(request) => {
            statements_may_grow(&request.statements)
        }
        Action::Batch(batch) => batch.steps.iter().any(|step| any_grows(&step.statement)),
        Action::Commit(commit) => steps_may_grow(commit.steps.view()),
        Action::Vacuum
        | Action::Optimize { .. }
        | Action::LoadChunk(_)
        | Action::LoadCommit(_)
        | Action::LoadScript(_) => true,
        Action::Barrier
        | Action::Hash
        | Action::Verdict { .. }
        | Action::Skip { .. }
        | Action::Decide(_)
        | Action::Reserve(_)
        | Action::KeepChanges(_)
        | Action::UseExtensions(_)
        | Action::Configure(_)
        | Action::ChangesSent(_) => false,
    }
}

/// The same for statements.
pub fn statements_may_grow(statements: &[Statement]) -> bool {
    statements.iter().any(any_grows)
}

/// Like `may_grow`, for the steps of a commit.
pub fn steps_may_grow(steps: StepsView<'_>) -> bool {
    steps.texts().any(|step| split::each(step.sql).any(grows))
}

/// Whether the statements delete or drop something, and none of them grows.
pub fn frees_space(statements: &[Statement]) -> bool {
    // The first word spares most requests the search for their statements.
    !statements.first().is_some_and(|it| begins_with(&it.sql, &GROWING))
        && !statements_may_grow(statements)
        && statements.iter().any(|it| has_verb(it, &["delete", "drop"]))
}

/// The statements that delete rows or drop something.
pub fn deletes_of(statements: &[Statement]) -> impl Iterator<Item = &str> {
    use crate::language::tokens::mentions;
    // The search for a word spares most strings the search for their statements.
    let strings =
        statements.iter().filter(|it| mentions(&it.sql, "delete") || mentions(&it.sql, "drop"));
    let deletes = |sql: &&str| verb(sql).is_some_and(|it| it.is("delete") || it.is("drop"));
    strings.flat_map(|it| split::each(&it.sql)).filter(deletes)
}

/// Whether the action has a DELETE.
pub fn has_delete(action: &Action) -> bool {
    let deletes = |string: &Statement| has_verb(string, &["delete"]);
    match action {
        Action::Batch(batch) => batch.steps.iter().any(|step| deletes(&step.statement)),
        _ => action.request().is_some_and(|it| it.statements.iter().any(deletes)),
    }
}

fn has_verb(string: &Statement, verbs: &[&str]) -> bool {
    split::each(&string.sql).filter_map(verb).any(|verb| verbs.iter().any(|it| verb.is(it)))
}

/// Tells the leader that a delete waits behind these statements, in a queue or an outbox. The sign
/// is an empty string at their end, which no client can send and every release skips.
pub fn announce_delete(statements: &mut Vec<Statement>) {
    statements.push(Statement { sql: String::new(), parameters: Vec::new() });
}

/// See [`announce_delete`].
pub fn announces_delete(action: &Action) -> bool {
    action.request().and_then(|it| it.statements.last()).is_some_and(|last| last.sql.is_empty())
}

/// Whether the first thing that the action does is a VACUUM.
fn begins_with_vacuum(action: &Action) -> bool {
    let first = match action {
        Action::Batch(batch) => batch.steps.first().map(|step| &step.statement),
        _ => action.request().and_then(|request| request.statements.first()),
    };
    first.and_then(|first| verb(&first.sql)).is_some_and(|verb| verb.is("vacuum"))
}

/// Whether it does nothing else.
pub fn is_only_vacuum(action: &Action) -> bool {
    let count = |string: &Statement| split::each(&string.sql).filter_map(verb).count();
    begins_with_vacuum(action)
        && match action {
            Action::Batch(batch) => matches!(&batch.steps[..], [it] if count(&it.statement) == 1),
            _ => action
                .request()
                .is_some_and(|it| matches!(&it.statements[..], [it] if count(it) == 1)),
        }
}

/// Whether the action certainly commits at most once.
pub fn is_one_transaction(action: &Action) -> bool {
    let is_single = |statements: &[Statement]| match statements {
        [it] => split::each(&it.sql).filter_map(verb).nth(1).is_none(),
        _ => false,
    };
    let ends_none = |it: &Statement| {
        let ends = |verb: Token<'_>| ["commit", "end", "rollback"].iter().any(|end| verb.is(end));
        !split::each(&it.sql).filter_map(verb).any(ends)
    };
    match action {
        Action::Execute(request) | Action::Request(request) if !request.queued => {
            is_single(&request.statements)
                || request.transaction && request.statements.iter().all(ends_none)
        }
        Action::Batch(batch) => {
            matches!(&batch.steps[..], [it] if is_single(std::slice::from_ref(&it.statement)))
        }
        _ => matches!(action, Action::Commit(_)),
    }
}

fn any_grows(string: &Statement) -> bool {
    split::each(&string.sql).any(grows)
}

/// Checks the verb of a single statement. What triggers do does not count: a full-text index is
/// changed by triggers that insert, and its rows must be deletable.
fn grows(statement: &str) -> bool {
    verb(statement).is_some_and(|verb| GROWING.iter().any(|keyword| verb.is(keyword)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::command::Request;

    #[test]
    fn a_request_is_one_transaction_only_if_nothing_in_it_can_commit_early() {
        let is_one = |transaction, texts: &[&str]| {
            let of = |sql: &&str| Statement { sql: (*sql).to_owned(), parameters: Vec::new() };
            let statements = texts.iter().map(of).collect();
            is_one_transaction(&Action::Execute(Request {
                statements,
                transaction,
                ..Request::default()
            }))
        };
        let insert = "INSERT INTO t VALUES(';')";
        assert!(is_one(false, &[insert]) && is_one(true, &[insert, insert]));
        assert!(!is_one(false, &[insert, insert]) && !is_one(false, &["SELECT 1; SELECT 2"]));
        assert!(!is_one(true, &[insert, "/* now */ commit", insert]));
    }

    #[test]
    fn reads_and_deletes_do_not_grow() {
        let may = |sql: &str| {
            let statement = Statement { sql: sql.to_owned(), parameters: Vec::new() };
            may_grow(&Action::Execute(Request {
                statements: vec![statement],
                ..Request::default()
            }))
        };
        for sql in [
            "",
            "DELETE FROM t WHERE x IN (SELECT y FROM u)",
            "/* a */ delete from t; DROP TABLE u;",
            "WITH old(a, b) AS (SELECT 1, 2), \"insert\" AS (VALUES(1)) DELETE FROM t",
            "WITH a AS (SELECT 1) SELECT * FROM a",
            "BEGIN; DELETE FROM t; COMMIT",
            "EXPLAIN INSERT INTO t VALUES(1)",
            "PRAGMA foreign_keys=1",
            "SELECT replace(x, 'a', 'b') FROM t",
            "nonsense",
        ] {
            assert!(!may(sql), "{sql}");
        }
        for sql in [
            "insert into t values(1)",
            "REPLACE INTO t VALUES(1)",
            "UPDATE t SET x = 1",
            "DELETE FROM t; INSERT INTO t VALUES(1)",
            "WITH a AS (DELETE) INSERT INTO t SELECT * FROM a",
            "WITH a AS (SELECT 1) UPDATE t SET x = 1",
            "CREATE TRIGGER d AFTER DELETE ON t BEGIN DELETE FROM u; END",
            "VACUUM",
        ] {
            assert!(may(sql), "{sql}");
        }
    }
}
