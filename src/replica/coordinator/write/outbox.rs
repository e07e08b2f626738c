//! Submits a write from an outbox: the queue in which an edge replica keeps writes until it can
//! deliver them to the cluster. `sql::apply::retries::outbox` commits or rejects each write exactly
//! once. `api::handlers::outbox::member` calls this on the member that receives the write.

use super::submit::Submission;
use super::{WriteDone, Written};
use crate::coordinator::{Coordinator, Done, RequestOptions};
use ferrolite_base::command::outbox::OutboxId;
use ferrolite_base::command::{Action, Request, RequestId, Statement, StatementResult};

/// The final outcome of a write. Every retry gets the same outcome.
#[derive(Debug, PartialEq, Eq)]
pub enum Settled {
    Committed,
    Rejected(String),
}

/// Runs the statements as one transaction, unless the write is settled already. A write without
/// statements is rejected. After an error, the write must be sent again. Never blocks for the log.
pub fn submit(
    coordinator: &Coordinator,
    id: &OutboxId,
    statements: Vec<Statement>,
    options: &RequestOptions,
    done: Done<Settled>,
) {
    let vm_steps_max = coordinator.settings.vm_steps_max(options);
    let request = Request { statements, transaction: true, vm_steps_max, ..Request::default() };
    let action = Action::Execute(request);
    let callers = options.callers.clone();
    // An outbox is identified by its secret, not by a user, so the id names no owner.
    let id = match coordinator.permissions.sender(&action, &callers, false) {
        Ok(sender) => RequestId::from_outbox(id, &action).sent_by(sender),
        Err(error) => return done(Err(error)),
    };
    let done: WriteDone = Box::new(move |written| done(written.map(settled)));
    Submission::new(coordinator.shared_self(), action, id, callers, options.timeout, done)
        .attempt_without_waiting();
}

fn settled(mut written: Written) -> Settled {
    match written.results.pop() {
        Some(StatementResult::Error { text, .. }) => Settled::Rejected(text),
        _ => Settled::Committed,
    }
}
