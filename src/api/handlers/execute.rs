//! `POST /db/execute`: passes writes to the coordinator, which commits them through the log and
//! calls back with the results. With the parameter `queue`, they are buffered and batched instead.

use super::{json_or_plain_statements, json_statements, to_request};
use crate::engine::Response;
use crate::front::ApiCall;
use crate::params::Flag;
use crate::reply::{self, ApiReply};
use crate::statements::BodyError;
use crate::{errors, explain, results, statements};
use ferrolite_base::command::{Statement, StatementResult, strict};
use ferrolite_base::telemetry::vars;
use ferrolite_replica::coordinator::queue::Receipt;
use ferrolite_replica::coordinator::{Coordinator, Error, ReadPurpose};
use ferrolite_sql::json::ResponseTail;

pub fn handle(mut call: ApiCall, reply: ApiReply) {
    if call.params.has(Flag::Queue) {
        return queue(call, reply);
    }
    let statements = match json_or_plain_statements(&mut call) {
        Ok(statements) => statements,
        Err(response) => return reply.send(response),
    };
    vars::http::EXECUTE_STMTS_RX.add(statements.len() as u64);
    let request = to_request(&mut call, statements);
    // A user whose roles allow no write is served as a reader, and adds nothing to the log.
    if call.api.access.may_only_read(&call.caller) {
        return super::query::read(call, reply, request, ReadPurpose::Request);
    }
    super::write(call, reply, request, &["returning"], Coordinator::execute);
}

/// Adds a write to the queue. It is acknowledged when it is in the queue, which is only in memory.
/// With the parameter `wait`, it is acknowledged when its batch is written.
fn queue(mut call: ApiCall, reply: ApiReply) {
    vars::http::QUEUED_EXECUTIONS.add(1);
    if call.request.headers.get("idempotency-key").is_some() {
        // A queued write has no stored outcome to return to a retry.
        let text = "Idempotency-Key cannot be used with queue: leave out one of them";
        return reply.send(reply::text_error(400, text));
    }
    if call.api.access.may_only_read(&call.caller) {
        return reply
            .send(reply::text_error(401, "permission denied: the user's roles allow no write"));
    }
    let api = call.api.clone();
    let coordinator = &call.api.coordinator;
    if !call.params.has(Flag::NoLeader)
        && coordinator.leader().is_none()
        && !coordinator.expects_transfer()
    {
        vars::http::QUEUED_EXECUTIONS_NO_LEADER.add(1);
        return reply.send(errors::data_endpoint(&call, &Error::LeaderNotFound));
    }
    let wait = call.params.has(Flag::Wait);
    let statements = match queued_statements(&mut call, wait) {
        Ok(statements) => statements,
        Err(response) => return reply.send(response),
    };
    vars::http::QUEUED_EXECUTIONS_NUM_STMTS_RX.add(statements.len() as u64);
    if wait {
        vars::http::QUEUED_EXECUTIONS_WAIT.add(1);
    }
    let mut request = to_request(&mut call, statements);
    if call.params.is_atomic() || request.transaction {
        strict::add_header(&mut request, false);
    }
    let timeout = call.params.timeout;
    let caller = call.caller.clone();
    let done = Box::new(move |outcome| reply.send_with(move || queued(&call, outcome)));
    api.queue.enqueue(caller, request.statements, wait, timeout, done);
}

/// Reads the statements of a queued write. An empty list is valid only with `wait`: the client then
/// waits for all writes that are in the queue already.
fn queued_statements(call: &mut ApiCall, wait: bool) -> Result<Vec<Statement>, Response> {
    if !wait {
        return json_statements(call);
    }
    let body = super::body(call)?;
    match statements::parse_statements(&body) {
        Err(BodyError::NoStatements) => Ok(Vec::new()),
        parsed => parsed.map_err(|error| explain::bad_list(super::bad_body(error), &body)),
    }
}

fn queued(call: &ApiCall, outcome: Result<Receipt, Error>) -> Response {
    match outcome {
        Ok(Receipt { sequence, results }) => {
            let is_undone = results.iter().all(StatementResult::is_error);
            let tail = ResponseTail {
                error: strict::cause(&results).filter(|_| is_undone),
                time: call.time(),
                sequence_number: Some(i64::try_from(sequence).unwrap_or(i64::MAX)),
                ..ResponseTail::default()
            };
            results::list(call, &results, &tail)
        }
        Err(error) => {
            if error == Error::QueueWaitTimeout {
                vars::http::QUEUED_EXECUTIONS_WAIT_TIMEOUT.add(1);
            }
            errors::data_endpoint(call, &error)
        }
    }
}
