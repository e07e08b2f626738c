//! How a client goes on with a baton that no longer gives its stream.

use super::{Action, Pipeline, actions, refused};
use crate::engine::Response;
use crate::streams::ReplyTo;
use crate::streams::hrana::decode::{Request, SqlRequest};
use crate::streams::hrana::{HranaError, Shape, Task, first_state};
use crate::streams::registry::Refusal;
use crate::streams::ticket::{Kind, Ticket};
use ferrolite_base::command::request_id::commit_key;
use ferrolite_base::command::{Description, Step};
use ferrolite_replica::coordinator::Answer;
use ferrolite_sql::language::tokens::Tokens;
use ferrolite_sql::session::kind::{self, Control};

impl Pipeline {
    /// Whether the requests are a lone COMMIT with a key, of a transaction that may have been open.
    pub(super) fn may_repeat_commit(&self, requests: &[Request]) -> bool {
        let [Request::SqlRequest(SqlRequest::Run(_, batch)), rest @ ..] = requests else {
            return false;
        };
        self.options.idempotency_key.is_some()
            && self.ticket.is_some_and(|ticket| ticket.kind == Kind::Held)
            && is_commit(&batch.steps)
            && rest.iter().all(|it| matches!(it, Request::GetAutocommit | Request::Close))
    }

    /// Asks the log what has become of that COMMIT. If it is not there, it never will be.
    pub(super) fn inquire(mut self: Box<Self>, requests: Vec<Request>, reply_to: ReplyTo) {
        let actions = match actions(requests, &mut self.texts) {
            Ok(actions) => actions,
            Err(fault) => return reply_to.send(fault.response(400)),
        };
        let ticket = self.ticket.take().expect("the caller has checked");
        // A COMMIT that has failed may have left the transaction open.
        self.streams.registry.abandon(&ticket, &self.caller);
        let mut session = self.resumed(&ticket);
        if let Some(key) = self.options.idempotency_key.as_mut().filter(|_| ticket.has_own_verdict)
        {
            // The client's key is dropped, because another request may have used it.
            *key = commit_key(b"", &ticket.commit_name());
            session = session.asking_since(ticket.began_after);
        }
        self.start(session, actions, reply_to);
    }

    /// A client that has missed a response has only the baton that it has used, and some drivers go
    /// on with it. They get a new stream through requests that are harmless if they are repeated,
    /// and through a script outside of a transaction, before which they send no such request.
    pub(super) fn continue_used(mut self: Box<Self>, requests: Vec<Request>, reply_to: ReplyTo) {
        let is_script = is_script(&requests);
        let actions = actions(requests, &mut self.texts).unwrap_or_default();
        match self.ticket {
            Some(Ticket { kind: Kind::Free, .. })
                if only_prepares(&actions) || is_script && !actions.is_empty() =>
            {
                self.start_anew(actions, reply_to);
            }
            Some(ticket @ Ticket { kind: Kind::Held, .. })
                if only_rolls_back(&actions)
                    && self.streams.registry.abandon(&ticket, &self.caller) =>
            {
                self.give_up(actions, refused(Refusal::Used), reply_to);
            }
            _ => reply_to.send(refused(Refusal::Used)),
        }
    }

    /// The stream has expired, or its node is gone.
    pub(super) fn continue_lost(
        mut self: Box<Self>,
        requests: Vec<Request>,
        why: String,
        reply_to: ReplyTo,
    ) {
        let actions = actions(requests, &mut self.texts).unwrap_or_default();
        self.give_up(actions, HranaError::new("STREAM_EXPIRED", why).response(400), reply_to);
    }

    /// The rest of a lost transaction must not run in autocommit mode. But some drivers send the
    /// same baton for ever, so that a client that gives the transaction up gets a new stream.
    fn give_up(
        mut self: Box<Self>,
        mut actions: Vec<Action>,
        refusal: Response,
        reply_to: ReplyTo,
    ) {
        // Some drivers describe each statement first. The baton stays that of a lost stream.
        if let ([Action::Task(Task::Describe(sql))], Some(ticket)) = (&actions[..], self.ticket)
            && is_whole_rollback(sql)
        {
            let description = Description { is_readonly: true, ..Description::default() };
            self.record_result(Shape::Describe, Answer::Described(Ok(description)), &[]);
            return reply_to.send(self.form.envelope(
                Some(&ticket.encode(&self.caller)),
                self.values.is_plain,
                self.results,
            ));
        }
        match actions.iter_mut().find(|action| !matches!(action, Action::Settled(_))) {
            Some(Action::Close) => {}
            Some(action) => match action {
                Action::Task(Task::Run(shape, steps)) if is_rollback(steps) => {
                    *action = Action::ConfirmRollback(*shape, steps.len());
                }
                _ => return reply_to.send(refusal),
            },
            None => return reply_to.send(refusal),
        }
        self.start_anew(actions, reply_to);
    }

    /// Runs the actions on a new stream that has the settings of the old one.
    fn start_anew(mut self: Box<Self>, actions: Vec<Action>, reply_to: ReplyTo) {
        let session = match self.ticket.take() {
            Some(ticket) => self.resumed(&ticket),
            None => self.streams.session(first_state()),
        };
        self.start(session, actions, reply_to);
    }
}

/// Whether the actions run nothing but a COMMIT.
pub(super) fn only_commits(actions: &[Action]) -> bool {
    let [Action::Task(Task::Run(_, steps)), rest @ ..] = actions else { return false };
    is_commit(steps) && rest.iter().all(|it| matches!(it, Action::GetAutocommit | Action::Close))
}

fn is_commit(steps: &[Step]) -> bool {
    matches!(steps, [step] if kind::Kind::of(&step.statement.sql) == kind::Kind::Control(Control::Commit))
}

/// Whether the actions are what libSQL's Rust driver sends before a statement: its description, or
/// a BEGIN.
fn only_prepares(actions: &[Action]) -> bool {
    let is_begin = |sql| Tokens::new(sql).next().is_some_and(|token| token.is("begin"));
    match actions {
        [Action::Task(Task::Describe(_))] => true,
        [Action::Task(Task::Run(Shape::Batch, steps)), Action::GetAutocommit] => {
            matches!(&steps[..], [step] if is_begin(&step.statement.sql))
        }
        _ => false,
    }
}

/// Whether the requests are a script as libSQL's Rust driver sends it.
fn is_script(requests: &[Request]) -> bool {
    match requests {
        [Request::SqlRequest(SqlRequest::Run(Shape::Batch, batch)), Request::GetAutocommit]
        | [
            Request::SqlRequest(SqlRequest::Run(Shape::Batch, batch)),
            Request::GetAutocommit,
            Request::Close,
        ] => batch.is_script,
        _ => false,
    }
}

/// Whether the actions are a ROLLBACK as libSQL's Rust driver sends it. Other drivers drop their
/// stream after an error.
fn only_rolls_back(actions: &[Action]) -> bool {
    match actions {
        [Action::Task(Task::Describe(sql))] => is_whole_rollback(sql),
        [Action::Task(Task::Run(_, steps))]
        | [Action::Task(Task::Run(_, steps)), Action::GetAutocommit]
        | [Action::Task(Task::Run(_, steps)), Action::GetAutocommit, Action::Close] => {
            is_rollback(steps)
        }
        _ => false,
    }
}

/// Whether the steps are one ROLLBACK of the whole transaction, and perhaps the `SELECT 1` by which
/// some drivers ask whether a transaction is open.
fn is_rollback(steps: &[Step]) -> bool {
    let [first, rest @ ..] = steps else { return false };
    is_whole_rollback(&first.statement.sql)
        && rest.iter().all(|step| step.statement.sql == "SELECT 1")
}

fn is_whole_rollback(sql: &str) -> bool {
    let mut tokens = Tokens::new(sql);
    tokens.next().is_some_and(|token| token.is("rollback")) && !tokens.any(|token| token.is("to"))
}
