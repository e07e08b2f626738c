//! Turns errors of the coordinator into responses.
//!
//! A response has one of three forms: a line of text with an error status, a redirect, or status
//! 200 with `error` in the JSON object and in each result, where most clients look for it. Errors
//! of single statements are not handled here.

use crate::engine::Response;
use crate::front::ApiCall;
use crate::{headers, reply, results};
use ferrolite_base::command::StatementResult;
use ferrolite_base::telemetry::vars;
use ferrolite_replica::coordinator::Error;
use ferrolite_sql::json::ResponseTail;

/// The form in which `/db/execute`, `/db/query` and `/db/request` report an error.
enum Form<'a> {
    /// A line of text with this status.
    Text(u16),
    /// A redirect to the leader with this URL.
    Redirect(&'a str),
    /// Status 200, and `error` in the JSON object.
    Json,
}

fn form(error: &Error) -> Form<'_> {
    match error {
        Error::LeaderNotFound | Error::Barred(_) | Error::Rising(_) => Form::Text(503),
        Error::Unauthorized(_) => Form::Text(401),
        Error::Redirect { leader_url } => Form::Redirect(leader_url),
        Error::QueueWaitTimeout => Form::Text(408),
        Error::NoSpace(_) => Form::Text(507),
        Error::QueueClosed | Error::RedirectUnknown => Form::Text(500),
        Error::NotLeader
        | Error::StoreNotOpen
        | Error::StoreNotReady
        | Error::Quarantined
        | Error::StaleRead
        | Error::DisallowedPragma
        | Error::LeadershipLost
        | Error::EnqueueTimeout
        | Error::FsmTimeout { .. }
        | Error::DeadlineExceeded
        | Error::NotEnoughNodes
        | Error::AlreadyLeader
        | Error::NodeNotFound
        | Error::OutcomeUnknown { .. }
        | Error::UnfitDatabase(_)
        | Error::NotSingleNode
        | Error::Request(_) => Form::Json,
    }
}

/// The response of `/db/execute`, `/db/query` and `/db/request` to an error of the whole request.
pub fn data_endpoint(call: &ApiCall, error: &Error) -> Response {
    let mut response = match form(error) {
        Form::Text(status) => text(call, status, error),
        Form::Redirect(leader_url) => {
            let response = redirect(call, leader_url);
            reply::with(response, headers::CONTENT_TYPE, headers::JSON)
        }
        Form::Json => {
            let text = error.to_string();
            let tail =
                ResponseTail { error: Some(&text), time: call.time(), ..ResponseTail::default() };
            let result = StatementResult::Error { text: text.clone(), is_read: false };
            results::list(call, std::iter::repeat_n(&result, call.statements.max(1)), &tail)
        }
    };
    response.headers.extend(limit_behind(error).map(|limit| (headers::REASON, limit.to_owned())));
    response
}

/// The limit behind an error whose text clients may compare.
fn limit_behind(error: &Error) -> Option<&'static str> {
    Some(match error {
        Error::EnqueueTimeout => "the write has waited for -raft-apply-timeout",
        Error::QueueWaitTimeout => {
            "timeout has passed; -write-queue-capacity and -memory-budget limit the queue"
        }
        Error::DeadlineExceeded => {
            "timeout, db_timeout or -db-read-timeout has passed; -db-max-ro-conns and ulimit -n \
             limit concurrent reads"
        }
        _ => return None,
    })
}

/// The response of the other endpoints to an error: a line of text that begins with `what`.
pub fn admin_endpoint(call: &ApiCall, error: &Error, what: &str) -> Response {
    match error {
        Error::LeaderNotFound | Error::Barred(_) | Error::Rising(_) => text(call, 503, error),
        Error::Unauthorized(_) => text(call, 401, error),
        Error::NoSpace(_) => text(call, 507, error),
        Error::Redirect { leader_url } => redirect(call, leader_url),
        Error::StoreNotOpen if !what.is_empty() => {
            reply::text_error(503, format_args!("{what}{error}"))
        }
        _ => reply::text_error(500, format_args!("{what}{error}")),
    }
}

fn text(call: &ApiCall, status: u16, error: &Error) -> Response {
    let response = reply::text_error(status, error);
    if *error != Error::LeaderNotFound {
        return response;
    }
    vars::http::LEADER_NOT_FOUND.add(1);
    match call.api.coordinator.why_no_leader() {
        // The text may contain names of nodes, and these may contain any characters.
        Some(why) => reply::with(response, headers::REASON, headers::printable(&why)),
        None => response,
    }
}

/// Redirects the client to the same path and query string on the leader.
fn redirect(call: &ApiCall, leader_url: &str) -> Response {
    let request = &call.request;
    let mark = if request.query.is_empty() { "" } else { "?" };
    let location = format!("{leader_url}{}{mark}{}", request.path, request.query);
    reply::with(reply::empty(301), headers::LOCATION, location)
}
