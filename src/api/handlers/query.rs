//! `GET` and `POST /db/query`: reads at the chosen consistency level, on a read-only connection.
//! The coordinator grants a *permit* once this replica is current enough for that level.

use super::{json_or_plain_statements, read_options, to_request};
use crate::front::ApiCall;
use crate::params::Flag;
use crate::reply::ApiReply;
use crate::{exact, results};
use ferrolite_base::command::{Request, Statement};
use ferrolite_base::telemetry::vars;
use ferrolite_replica::coordinator::{ReadPurpose, RequestOptions};

pub fn handle(mut call: ApiCall, reply: ApiReply) {
    let statements = if call.request.method == "GET" {
        Vec::from_iter(call.params.q.take().map(|sql| Statement { sql, parameters: Vec::new() }))
    } else {
        match json_or_plain_statements(&mut call) {
            Ok(statements) => statements,
            Err(response) => return reply.send(response),
        }
    };
    vars::http::QUERY_STMTS_RX.add(statements.len() as u64);
    let request = to_request(&mut call, statements);
    read(call, reply, request, ReadPurpose::Query);
}

/// A read that waits for its permit. It is large, so callbacks pass it on in a box.
struct Waiting {
    call: ApiCall,
    request: Request,
    options: RequestOptions,
}

/// Waits until this node may read at the chosen level, and then reads on a worker. No thread is
/// needed while it waits.
pub(super) fn read(call: ApiCall, reply: ApiReply, request: Request, purpose: ReadPurpose) {
    let mut options = read_options(&call, purpose);
    // The client can cancel the read by this key. An invalid key is ignored.
    options.idempotency_key = super::idempotency_key(&call).unwrap_or_default().0;
    let coordinator = call.api.coordinator.clone();
    let read = Box::new(Waiting { call, request, options: options.clone() });
    let done = Box::new(move |permit| {
        reply.send_with(move || match read.call.params.has(Flag::Exact) {
            true => exact::read(read.call, permit, read.request, read.options),
            false => results::read(&read.call, permit, &read.request, &read.options),
        })
    });
    coordinator.permit_read(&options, done);
}
