//! Makes the answers of `/db/execute`, `/db/query` and `/db/request`. Runs on workers, because it
//! may block and take some time.

use super::engine::Response;
use super::errors;
use super::exact;
use super::front::ApiCall;
use super::headers;
use super::params::Flag;
use super::reply::{self, ApiReply};
use crate::command::{Request, StatementResult};
use crate::coordinator::{Error, ReadOptions, ReadPermit, WriteDone, Written};
use crate::json::{EncodeOptions, ResponseTail, ResultEncoder};
use crate::sys::admission::{LARGE_RESULT_BYTES, WRITTEN_ROWS};
use std::time::Duration;

/// How long a write with large rows holds up later writes, until earlier responses are made.
const ROWS_WAIT_MAX: Duration = Duration::from_secs(2);

/// Answers a request when it has gone through the log.
pub(super) fn when_written(call: ApiCall, reply: ApiReply) -> WriteDone {
    Box::new(move |outcome| {
        let results = outcome.iter().flat_map(|written| &written.results);
        let bytes: usize = results.map(StatementResult::row_bytes).sum();
        // Otherwise rows would pile up if writes return them faster than workers encode them.
        let reserved =
            (bytes > LARGE_RESULT_BYTES).then(|| WRITTEN_ROWS.enter_within(ROWS_WAIT_MAX));
        reply.send_with(move || {
            let _reserved = reserved;
            written(&call, outcome)
        });
    })
}

/// The answer to a request that was written into the log.
pub fn written(call: &ApiCall, outcome: Result<Written, Error>) -> Response {
    match outcome {
        Ok(written) if call.params.has(Flag::Exact) => exact::written(call, &written),
        Ok(written) => {
            let mut encoder = encoder(call);
            for result in &written.results {
                encoder.push(result);
            }
            success(call, encoder, written.raft_index.0, written.served_by.as_deref())
        }
        Err(error) => errors::data_endpoint(call, &error),
    }
}

/// Reads this node's database and returns the answer. Blocks up to the time limit of the read.
pub fn read(
    call: &ApiCall,
    permit: Result<ReadPermit, Error>,
    request: &Request,
    options: &ReadOptions,
) -> Response {
    let mut encoder = encoder(call);
    let read = permit.and_then(|permit| {
        call.api.backend.read(&permit, request, options, &mut encoder)?;
        Ok(permit)
    });
    match read {
        Ok(permit) => {
            let raft_index = permit.raft_index.map_or(0, |index| index.0);
            success(call, encoder, raft_index, permit.served_by.as_deref())
        }
        Err(error) => errors::data_endpoint(call, &error),
    }
}

fn encoder(call: &ApiCall) -> ResultEncoder {
    let params = &call.params;
    ResultEncoder::for_client(EncodeOptions {
        associative: params.has(Flag::Associative),
        timings: params.has(Flag::Timings),
        blob_array: params.has(Flag::BlobArray),
        exact: params.has(Flag::Exact),
        pretty: params.has(Flag::Pretty),
        bytes_max: usize::try_from(call.api.config.db.result_bytes_max).unwrap_or(usize::MAX),
    })
}

/// `served_by` is the leader, if it was asked.
fn success(
    call: &ApiCall,
    mut encoder: ResultEncoder,
    raft_index: u64,
    served_by: Option<&str>,
) -> Response {
    let raft_index = if call.params.has(Flag::RaftIndex) { raft_index } else { 0 };
    let tail = ResponseTail { time: call.time(), raft_index, ..ResponseTail::default() };
    let served_by = served_by.unwrap_or(&call.api.config.http.adv_addr);
    let limit = encoder.take_limit();
    let mut response = reply::json(encoder.finish(&tail));
    response.headers.extend(limit.map(|limit| (headers::REASON, limit)));
    reply::with(response, headers::SERVED_BY, served_by)
}
