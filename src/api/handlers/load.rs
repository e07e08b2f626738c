//! `POST /db/load`: executes the SQL in the body, or replaces the database with the SQLite file in
//! the body. The first bytes show which of them it is.
//!
//! A load that fails never has status 200, because scripts such as `curl -f` see only the status.

use super::{body, cannot_read_body, foreign_dump, source, start, write_options};
use crate::engine::{Body, Response};
use crate::errors;
use crate::front::ApiCall;
use crate::reply::{self, ApiReply};
use crate::results;
use ferrolite_base::command::{Request, Statement, StatementResult};
use ferrolite_base::text::script;
use ferrolite_replica::coordinator::{
    ADVICE_JOINED, Error, LoadRequest, LoadSource, LoadStart, Written, is_database, is_joined_text,
    is_packed,
};
use ferrolite_sql::language::tokens::has_statement;
use ferrolite_sql::load::Upload;

/// Longer SQL goes through the log in parts. Shorter SQL is one entry, and waits for no other load.
const ENTRY_SQL_BYTES_MAX: u64 = 4 * 1024 * 1024;

pub fn handle(mut call: ApiCall, reply: ApiReply) {
    match start(&call.request.body).map(|start| is_database(&start)) {
        Ok(true) => {
            let source = source(&mut call);
            load_file(call, source, reply);
        }
        Ok(false) => load_sql(call, reply),
        Err(error) => reply.send(cannot_read_body(&error)),
    }
}

fn load_file(call: ApiCall, source: LoadSource, reply: ApiReply) {
    let options = match write_options(&call) {
        Ok(options) => options,
        Err(response) => return reply.send(response),
    };
    let request = LoadRequest {
        source,
        redirect: options.redirect,
        callers: options.callers,
        timeout: options.timeout,
        idempotency_key: options.idempotency_key,
        key_lifetime: options.key_lifetime,
        is_first: false,
    };
    let coordinator = call.api.coordinator.clone();
    let done = Box::new(move |start: Result<LoadStart, _>| {
        // This runs on a worker, because it reads the whole file and writes each part into the log.
        reply.send_with(move || match start.and_then(|start| start()) {
            Ok(written) => loaded(&call, Ok(written)),
            Err(Error::UnfitDatabase(text)) if text.starts_with(Upload::TEXT_NO_MEMORY) => {
                reply::text_error(413, format_args!("{text}"))
            }
            Err(Error::UnfitDatabase(text)) => {
                reply::text_error(500, format_args!("error swapping databases: {text}"))
            }
            Err(error) => errors::admin_endpoint(&call, &error, ""),
        });
    });
    coordinator.load_file(request, done);
}

fn load_sql(mut call: ApiCall, reply: ApiReply) {
    if let Some(refusal) = foreign_dump(&call.request.body) {
        return reply.send(refusal);
    }
    if call.request.body.start(2).is_ok_and(|start| is_packed(&start)) {
        call.request.body = match source(&mut call).unpacked(&call.api.config.data_dir) {
            Ok(LoadSource::Memory(bytes)) => Body::Memory(bytes),
            Ok(LoadSource::File { file, bytes }) => Body::File { file, bytes },
            Err(why) => {
                let text = format!("the body is neither a SQLite database nor SQL: {why}");
                return reply.send(loaded(&call, Err(Error::Request(text))));
            }
        };
    }
    let entry_bytes_max = ENTRY_SQL_BYTES_MAX.min(call.api.config.http.body_bytes_max);
    let is_long = call.request.body.len() > entry_bytes_max;
    if !is_long {
        return load_text(call, reply);
    }
    let coordinator = call.api.coordinator.clone();
    let options = match write_options(&call) {
        Ok(options) => options,
        Err(response) => return reply.send(response),
    };
    let source = source(&mut call);
    let done = Box::new(move |start: Result<LoadStart, _>| {
        // As for a file, this runs on a worker.
        reply.send_with(move || loaded(&call, start.and_then(|start| start())));
    });
    coordinator.load_script(source, options, done);
}

fn load_text(mut call: ApiCall, reply: ApiReply) {
    let sql = match body(&mut call).map(script::decode) {
        Ok(Ok(sql)) => sql,
        Ok(Err(why)) => return reply.send(loaded(&call, Err(Error::no_sql(why)))),
        Err(response) => return reply.send(response),
    };
    if is_joined_text(&sql) {
        let text = format_args!(
            "the SQL has lost the ends of its lines, and was not run: {ADVICE_JOINED}"
        );
        return reply.send(reply::text_error(400, text));
    }
    if !has_statement(&sql) {
        return reply.send(loaded(&call, Err(Error::empty_load())));
    }
    let options = match write_options(&call) {
        Ok(options) => options,
        Err(response) => return reply.send(response),
    };
    let sql = ferrolite_sql::policy::pragma::replace_in_load(sql);
    let statements = vec![Statement { sql, parameters: Vec::new() }];
    let request = Request { statements, ..Request::default() };
    let coordinator = call.api.coordinator.clone();
    let done = Box::new(move |outcome| reply.send_with(move || loaded(&call, outcome)));
    coordinator.load_text(request, &options, done);
}

/// A failure has the body that `/db/execute` would give, and an error status.
fn loaded(call: &ApiCall, outcome: Result<Written, Error>) -> Response {
    let status = match &outcome {
        // The redirects of this endpoint have no content type, unlike those of `results`.
        Err(error @ Error::Redirect { .. }) => return errors::admin_endpoint(call, error, ""),
        Ok(written) if !written.results.iter().any(StatementResult::is_error) => 200,
        Ok(_) | Err(Error::Request(_) | Error::DisallowedPragma) => 400,
        Err(_) => 500,
    };
    let response = results::written(call, outcome);
    if response.status == 200 { Response { status, ..response } } else { response }
}
