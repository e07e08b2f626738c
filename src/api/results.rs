//! Makes the JSON responses for the handlers of `/db/execute`, `/db/query` and `/db/request`.
//! Reading and encoding may block, so they run on HTTP workers. A `ReadPermit` says that this
//! replica is current enough for the requested consistency level.

use crate::engine::Response;
use crate::errors;
use crate::exact;
use crate::fates::Outline;
use crate::front::ApiCall;
use crate::headers;
use crate::params::Flag;
use crate::reply::{self, ApiReply};
use crate::returned_rows::{RETURNED_ROWS, Slot};
use ferrolite_base::command::{Request, ResponseLimit, StatementResult, strict};
use ferrolite_base::sys::budget;
use ferrolite_replica::coordinator::{Error, ReadPermit, RequestOptions, WriteDone, Written};
use ferrolite_sql::json::{EncodeOptions, ResponseTail, ResultEncoder};
use ferrolite_sql::language::tokens::mentions;

/// Waits for a slot if the SQL has one of `keywords` and so may return rows. Slots limit the rows
/// that await encoding. Such a write also gets the limit of its response, so that replicas roll it
/// back if its rows cannot be returned. `Ok(None)`: it needs no slot. The error is the response.
pub(crate) fn admit_write(
    call: &ApiCall,
    request: &mut Request,
    keywords: &[&str],
) -> Result<Option<Slot>, Response> {
    if !request.statements.iter().any(|it| keywords.iter().any(|word| mentions(&it.sql, word))) {
        return Ok(None);
    }
    let params = &call.params;
    if !params.has(Flag::Exact) {
        request.response_limit = Some(ResponseLimit {
            bytes_max: call.api.config.db.result_bytes_max,
            associative: params.has(Flag::Associative),
            blob_array: params.has(Flag::BlobArray),
            pretty: params.has(Flag::Pretty),
            has_unique_names: params.has(Flag::Associative) && params.is_strict,
        });
    }
    // At most half of the workers wait, because the others must encode rows to free slots.
    let waiters_max = call.api.config.http.workers_max / 2;
    let text = "busy with the large results of other writes (-memory-budget): try again";
    let slot = RETURNED_ROWS.enter(waiters_max, budget::get().large_bytes / 2);
    slot.map(Some).ok_or_else(|| reply::text_error(503, text))
}

/// Returns the callback that responds to a write. It may run on the applier, so it waits for no
/// other request.
pub(crate) fn when_written(
    call: ApiCall,
    reply: ApiReply,
    request: &Request,
    mut slot: Option<Slot>,
) -> WriteDone {
    let has_added_transaction = strict::has_added_transaction(request);
    let is_limited = request.response_limit.is_some();
    let outline = call.params.has(Flag::Fates).then(|| Outline::of(request));
    Box::new(move |mut outcome| {
        let fates = outline.zip(outcome.as_ref().ok()).map(|(it, ran)| it.fates(&ran.results));
        let is_undone = has_added_transaction && is_undone(&call, &outcome);
        let mut rows = None;
        if let (Some(slot), Ok(written)) = (&mut slot, &mut outcome) {
            slot.count(written.results.iter().map(StatementResult::row_bytes).sum());
            rows = Some(call.api.coordinator.keep_rows(written));
        }
        reply.send_with(move || {
            let _slot = slot;
            if let (Some(rows), Ok(written)) = (&rows, &mut outcome) {
                rows.restore(&mut written.results);
            }
            if let (true, Ok(Written { results, .. })) = (is_undone, &mut outcome) {
                advise_on_vacuum(results);
                strict::fail_all(results, call.statements);
            }
            // The logged limit has decided by an estimate, and the write is stored.
            respond(&call, outcome, if is_limited { 2 } else { 1 }, &fates.unwrap_or_default())
        });
    })
}

/// Whether the results are those of a transaction that has failed.
fn is_undone(call: &ApiCall, outcome: &Result<Written, Error>) -> bool {
    let Ok(Written { results, is_repeat, .. }) = outcome else { return false };
    // The first attempt may have reached a lenient node, where statements are independent.
    let has_key = || call.request.headers.get("idempotency-key").is_some();
    let may_be_lenient = *is_repeat && results.len() == call.statements && has_key();
    results.last().is_some_and(StatementResult::is_error) && !may_be_lenient
}

/// The client has not asked for the transaction of which SQLite speaks.
fn advise_on_vacuum(results: &mut [StatementResult]) {
    if let Some(StatementResult::Error { text, .. }) = results.last_mut()
        && text == "cannot VACUUM from within a transaction"
    {
        text.push_str(": a request is one, so send VACUUM alone");
    }
}

/// The response to a request that was written into the log.
pub fn written(call: &ApiCall, outcome: Result<Written, Error>) -> Response {
    respond(call, outcome, 1, &[])
}

/// The response may be `slack` times as large as `-db-max-result-size`.
fn respond(
    call: &ApiCall,
    outcome: Result<Written, Error>,
    slack: u64,
    fates: &[&str],
) -> Response {
    match outcome {
        Ok(written) if call.params.has(Flag::Exact) => exact::written(call, &written, fates),
        Ok(written) => {
            let mut encoder = encoder(call, slack);
            encoder.after_write();
            for result in &written.results {
                encoder.push(result);
            }
            success(call, encoder, written.raft_index.0, written.served_by.as_deref(), fates)
        }
        Err(error) => errors::data_endpoint(call, &error),
    }
}

/// Reads this node's database and returns the response. Blocks up to the time limit of the read.
pub fn read(
    call: &ApiCall,
    permit: Result<ReadPermit, Error>,
    request: &Request,
    options: &RequestOptions,
) -> Response {
    let mut encoder = encoder(call, 1);
    let read = permit.and_then(|permit| {
        call.api.coordinator.read(&permit, request, options, &mut encoder)?;
        Ok(permit)
    });
    match read {
        Ok(permit) => {
            let raft_index = permit.raft_index.map_or(0, |index| index.0);
            success(call, encoder, raft_index, permit.served_by.as_deref(), &[])
        }
        Err(error) => errors::data_endpoint(call, &error),
    }
}

/// A response with status 200 whose results have no rows.
pub(crate) fn list<'a>(
    call: &ApiCall,
    results: impl IntoIterator<Item = &'a StatementResult>,
    tail: &ResponseTail<'_>,
) -> Response {
    let mut encoder = encoder(call, 1);
    if tail.error.is_some() {
        encoder.after_failure();
    }
    results.into_iter().for_each(|result| encoder.push(result));
    reply::json(encoder.finish(tail))
}

fn encoder(call: &ApiCall, slack: u64) -> ResultEncoder {
    let bytes_max = call.api.config.db.result_bytes_max.saturating_mul(slack);
    let params = &call.params;
    let mut encoder = ResultEncoder::for_client(EncodeOptions {
        associative: params.has(Flag::Associative),
        is_strict: params.is_strict,
        timings: params.has(Flag::Timings),
        blob_array: params.has(Flag::BlobArray),
        exact: params.has(Flag::Exact),
        pretty: params.has(Flag::Pretty),
        bytes_max: usize::try_from(bytes_max).unwrap_or(usize::MAX),
    });
    // For other clients, errors keep rqlite's shape.
    if params.has(Flag::Exact) || call.request.headers.get("x-ferrolite-codes").is_some() {
        encoder.mark_refusals();
    }
    encoder
}

/// Finishes a response with status 200. `served_by` is the leader, or `None` for this node.
fn success(
    call: &ApiCall,
    mut encoder: ResultEncoder,
    raft_index: u64,
    served_by: Option<&str>,
    fates: &[&str],
) -> Response {
    let raft_index = if call.params.has(Flag::RaftIndex) { raft_index } else { 0 };
    let tail = ResponseTail { time: call.time(), raft_index, fates, ..ResponseTail::default() };
    let served_by = served_by.unwrap_or(&call.api.config.http.adv_addr);
    let limit = encoder.take_limit();
    let mut response = reply::json(encoder.finish(&tail));
    response.headers.extend(limit.map(|limit| (headers::REASON, limit)));
    reply::with(response, headers::SERVED_BY, served_by)
}
