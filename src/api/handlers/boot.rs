//! `POST /boot`: replaces the database of a cluster of one node with the backup in the body.

use super::{cannot_read_body, foreign_dump, source, start};
use crate::engine::Response;
use crate::front::ApiCall;
use crate::reply::{self, ApiReply};
use ferrolite_replica::coordinator::{ADVICE_JOINED, Error, has_magic, is_joined_database, is_sql};

/// A body with fewer bytes is refused without reading it.
const BODY_BYTES_MIN: u64 = 32;

pub fn handle(mut call: ApiCall, reply: ApiReply) {
    let sent = &call.request.body;
    if sent.len() < BODY_BYTES_MIN {
        return reply.send(reply::text_error(400, "invalid SQLite data"));
    }
    match start(sent) {
        Ok(start) if has_magic(&start) => {}
        Ok(start) if is_joined_database(&start) => {
            return reply.send(reply::text_error(
                400,
                format_args!("invalid SQLite data: {ADVICE_JOINED}"),
            ));
        }
        Ok(start) => {
            let invalid =
                || (!is_sql(&start)).then(|| reply::text_error(400, "invalid SQLite data"));
            if let Some(refusal) = foreign_dump(sent).or_else(invalid) {
                return reply.send(refusal);
            }
        }
        Err(error) => return reply.send(cannot_read_body(&error)),
    }
    let source = source(&mut call);
    let boot = call.api.coordinator.boot(source, call.caller.clone().into());
    // This runs on a worker, because it reads the whole file and writes each part of it into the
    // log.
    reply.send_with(move || match boot() {
        Ok(()) => reply::empty(200),
        Err(error) => refusal(&error),
    });
}

fn refusal(error: &Error) -> Response {
    match error {
        Error::UnfitDatabase(text) => {
            reply::text_error(503, format_args!("error swapping database file: {text}"))
        }
        Error::OutcomeUnknown { .. } | Error::LeadershipLost => reply::text_error(502, error),
        error => reply::text_error(503, error),
    }
}
