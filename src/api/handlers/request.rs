//! `POST /db/request`: reads and writes in one request. If there are only reads, it is handled like
//! a query, except at level `strong`. Otherwise all of it goes through the Raft log.

use super::{json_statements, query, to_request};
use crate::errors;
use crate::front::ApiCall;
use crate::reply::ApiReply;
use ferrolite_base::telemetry::vars;
use ferrolite_replica::coordinator::{Consistency, Coordinator, ReadPurpose};

pub fn handle(mut call: ApiCall, reply: ApiReply) {
    let statements = match json_statements(&mut call) {
        Ok(statements) => statements,
        Err(response) => return reply.send(response),
    };
    vars::http::REQUEST_STMTS_RX.add(statements.len() as u64);
    let request = to_request(&mut call, statements);
    // A user whose roles allow no write is served as a reader, and adds nothing to the log.
    if call.api.access.may_only_read(&call.caller) {
        return query::read(call, reply, request, ReadPurpose::Request);
    }
    if call.params.level != Consistency::Strong {
        match call.api.coordinator.only_reads(&request) {
            Ok(true) => return query::read(call, reply, request, ReadPurpose::Request),
            Ok(false) => {}
            Err(error) => return reply.send(errors::data_endpoint(&call, &error)),
        }
    }
    super::write(call, reply, request, &["returning", "select"], Coordinator::request);
}
