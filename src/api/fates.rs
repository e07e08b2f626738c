//! `?fates` and `?stop_at_error` of `/db/request`. A result is made before it is known whether its
//! statement lasts, so the fates say what became of each in the end. `results` sends them.

use crate::front::ApiCall;
use crate::params::Flag;
use ferrolite_base::command::{Request, Statement, StatementResult, strict};
use ferrolite_sql::TEXT_UNFINISHED;
use ferrolite_sql::language::split;
use ferrolite_sql::session::kind::{Control, Kind};

const STORED: &str = "stored";
const ROLLED_BACK: &str = "rolled back";
const NOT_RUN: &str = "not run";
const FAILED: &str = "failed";
/// The statement has run, and is not one that writes.
const DONE: &str = "done";

/// Why the request cannot have one of the two parameters.
pub(crate) fn refusal(call: &ApiCall, statements: &[Statement]) -> Option<&'static str> {
    let has = |flag| call.params.has(flag);
    let stops = has(Flag::StopAtError);
    let holds_several = |it: &Statement| split::each(&it.sql).nth(1).is_some();
    if stops && [Flag::Transaction, Flag::Atomic, Flag::KeepGoing].into_iter().any(has) {
        Some("stop_at_error contradicts transaction, atomic and keep_going: leave out one of them")
    } else if has(Flag::Fates) && has(Flag::KeepGoing) {
        Some("fates cannot be used with keep_going: leave out one of them")
    } else if has(Flag::Fates) && statements.iter().any(holds_several) {
        Some("with fates, each string may hold only one statement")
    } else {
        None
    }
}

/// What must be kept of a request to tell its fates.
pub(crate) struct Outline {
    /// `None` for a string that is empty or only a comment.
    kinds: Vec<Option<Kind>>,
    is_transaction: bool,
}

impl Outline {
    pub fn of(request: &Request) -> Outline {
        let own = &request.statements[usize::from(strict::has_header(&request.statements))..];
        let kind = |it: &Statement| split::each(&it.sql).next().map(|_| Kind::of(&it.sql));
        let kinds = own.iter().map(kind).collect();
        Outline { kinds, is_transaction: request.transaction }
    }

    /// One for each statement. `results` are as the applier has made them.
    pub fn fates(&self, results: &[StatementResult]) -> Vec<&'static str> {
        let mut fates = Vec::new();
        let mut savepoints = Savepoints::default();
        let mut beyond = NOT_RUN;
        for (kind, result) in self.kinds.iter().zip(results) {
            let fate = match (result, kind) {
                // The first statement of an unfinished transaction stands for all of them.
                (StatementResult::Error { text, .. }, _) if text == TEXT_UNFINISHED => {
                    let is_first = beyond == NOT_RUN;
                    beyond = ROLLED_BACK;
                    if is_first { FAILED } else { ROLLED_BACK }
                }
                (StatementResult::Error { text, .. }, _) if strict::is_consequence(text) => {
                    ROLLED_BACK
                }
                (StatementResult::Error { .. }, _) => FAILED,
                (_, None) => DONE,
                (_, Some(Kind::Control(control))) => {
                    let from = savepoints.follow(control, fates.len());
                    roll_back(&mut fates[from..]);
                    DONE
                }
                (StatementResult::Write { .. }, _) | (_, Some(Kind::Write | Kind::Vacuum)) => {
                    STORED
                }
                _ => DONE,
            };
            fates.push(fate);
        }
        if self.is_transaction && fates.contains(&FAILED) {
            roll_back(&mut fates);
        }
        fates.resize(self.kinds.len(), beyond);
        fates
    }
}

fn roll_back(fates: &mut [&'static str]) {
    fates.iter_mut().filter(|it| **it == STORED).for_each(|it| *it = ROLLED_BACK);
}

/// The open savepoints, with the positions of their statements. That of BEGIN has no name.
#[derive(Default)]
struct Savepoints<'a>(Vec<(Option<&'a str>, usize)>);

impl<'a> Savepoints<'a> {
    /// Follows the statement at position `at`, which has succeeded. Returns the position of the
    /// first statement that it undoes, or `at`.
    fn follow(&mut self, control: &'a Control, at: usize) -> usize {
        let open = &mut self.0;
        let named = |name: &str| {
            open.iter().rposition(|it| it.0.is_some_and(|own| own.eq_ignore_ascii_case(name)))
        };
        let target = match control {
            Control::Release(name) | Control::RollbackTo(name) => named(name),
            // Without BEGIN, the outermost savepoint has begun the transaction.
            _ => open.iter().position(|it| it.0.is_none()),
        };
        let target = target.unwrap_or(0);
        let start = open.get(target).map_or(at, |it| it.1);
        match control {
            Control::Begin(_) => open.push((None, at)),
            Control::Savepoint(name) => open.push((Some(name), at)),
            Control::RollbackTo(_) => open.truncate(target + 1),
            Control::Commit | Control::Rollback | Control::Release(_) => open.truncate(target),
        }
        if matches!(control, Control::Rollback | Control::RollbackTo(_)) { start } else { at }
    }
}
