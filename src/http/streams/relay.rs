//! Forwards a request to the node that holds its stream, and brings the answer back.
//!
//! ```text
//! request = path, "\n", query, "\n", idempotency key, "\n", body
//! answer  = status, "\n", content type, "\n", body
//! ```

use super::{Asked, Back, Streams};
use crate::auth::Credentials;
use crate::coordinator::relay::NodeTag;
use crate::http::engine::{Response, ResponseBody};
use crate::http::params::Params;
use crate::http::{headers, reply};
use crate::net::{AnswerSender, CallAnswer, CallError};
use std::sync::Arc;
use std::time::Duration;

/// A request on its way to another node.
pub(super) struct Request {
    caller: Credentials,
    bytes: Vec<u8>,
    timeout: Duration,
}

impl Request {
    pub fn of(asked: &Asked) -> Request {
        // The other node may wait for the write lock, and then for the log.
        let timeout =
            asked.params.timeout.saturating_mul(2).saturating_add(asked.params.db_timeout);
        Request { caller: asked.caller.clone(), bytes: encode(asked), timeout }
    }
}

/// Answers with what `holder` says. Without an answer from there, `failed` runs on a worker.
pub(super) fn forward(
    streams: &Streams,
    holder: NodeTag,
    request: Request,
    back: Back,
    failed: impl FnOnce(CallError, Back) + Send + 'static,
) {
    streams.coordinator.relay(
        holder,
        request.caller,
        request.bytes,
        request.timeout,
        move |answer| {
            let unreadable = || CallError::Unknown("its answer cannot be read".to_owned());
            match answer.and_then(|bytes| response(bytes).ok_or_else(unreadable)) {
                Ok(response) => back.resume(move |back| back.send(response)),
                Err(error) => back.resume(move |back| failed(error, back)),
            }
        },
    );
}

/// Serves the request of another node on a worker.
pub(super) fn receive(
    streams: Arc<Streams>,
    caller: Credentials,
    bytes: Vec<u8>,
    to: AnswerSender,
) {
    let executor = streams.executor.get().cloned().unwrap_or_default();
    Back::Node(to, executor).resume(move |back| match decode(caller, bytes) {
        Some(asked) => streams.serve(asked, back),
        None => back.send(reply::text_error(400, "a forwarded request cannot be read")),
    });
}

pub(super) fn answer(response: Response) -> CallAnswer {
    let content_type = response.headers.iter().find(|(name, _)| *name == headers::CONTENT_TYPE);
    let content_type = content_type.map_or(headers::TEXT, |(_, value)| value);
    let mut bytes = format!("{}\n{content_type}\n", response.status).into_bytes();
    if let ResponseBody::Bytes(body) = &response.body {
        bytes.extend_from_slice(body);
    }
    CallAnswer::Stream(bytes)
}

fn encode(asked: &Asked) -> Vec<u8> {
    let key = asked.key.as_deref().unwrap_or_default();
    [asked.path.as_bytes(), asked.query.as_bytes(), key, &asked.body].join(&b'\n')
}

fn decode(caller: Credentials, bytes: Vec<u8>) -> Option<Asked> {
    let ([path, query, key], body) = split(bytes)?;
    let key = (!key.is_empty()).then(|| key.as_bytes().into());
    Some(Asked { path, params: Params::parse(&query).ok()?, query, caller, key, body })
}

fn response(bytes: Vec<u8>) -> Option<Response> {
    let ([status, content_type], body) = split(bytes)?;
    Some(reply::body(status.parse().ok()?, &content_type, body))
}

/// The first lines, and the rest.
fn split<const N: usize>(mut bytes: Vec<u8>) -> Option<([String; N], Vec<u8>)> {
    let mut lines = [const { String::new() }; N];
    let mut start = 0;
    for line in &mut lines {
        let end = start + memchr::memchr(b'\n', &bytes[start..])?;
        *line = String::from_utf8(bytes[start..end].to_vec()).ok()?;
        start = end + 1;
    }
    bytes.drain(..start);
    Some((lines, bytes))
}

/// What is read from another node is written again in the same way.
pub(super) fn fuzz(bytes: &[u8]) {
    if let Some(asked) = decode(Credentials::anonymous(), bytes.to_vec()) {
        assert_eq!(encode(&asked), bytes);
    }
    let _ = response(bytes.to_vec());
}
