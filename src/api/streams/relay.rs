//! Forwards a request of a *stream* (an SQL session that spans requests) to its *holder*, the node
//! that keeps the session. The client's ticket, or *baton*, names both. The node that the client
//! has reached calls `forward`, and the holder calls `receive`.
//!
//! ```text
//! request  = path, "\n", query, "\n", idempotency key, "\n", body
//! response = status, "\n", content type, "\n", body
//! ```
//!
//! The password is not forwarded. The holder has it from the stream's first request, and gets a
//! hash as *proof* that this request has the same. If the stream has ended, the forwarding node
//! handles the request itself, because that may need the password.
//!
//! ```text
//! request  = "@", stream id (16 bytes), proof (32 bytes), the request as above
//! response = as above, or "@" and perhaps the sequence u32 of the last baton that was used
//! ```

use super::registry::Owner;
use super::ticket::{Kind, StreamId, Ticket};
use super::{ReplyTo, StreamRequest, Streams, parts};
use crate::engine::{Response, ResponseBody};
use crate::params::{self, Params};
use crate::{headers, reply, router};
use ferrolite_base::auth::Credentials;
use ferrolite_base::command::request_id::Lifetime;
use ferrolite_base::sys::admission::TEXT_REQUESTS_BUSY;
use ferrolite_base::sys::budget::{self, BODY_COPIES, Lasting};
use ferrolite_base::sys::byte_budget::ByteBudget;
use ferrolite_base::sys::held;
use ferrolite_transport::net::{AnswerSender, CallAnswer, CallError};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// Marks the second form of a request or response. No path or status begins with this byte.
const VOUCHED: u8 = b'@';

/// The requests of other nodes that wait for a worker or for memory.
static RECEIVED: LazyLock<Arc<ByteBudget>> =
    LazyLock::new(|| ByteBudget::new(budget::get().large_bytes as u64 / 2));

/// What follows a key that has this lifetime. No key in a header has a line break.
const SUFFIXES: [(Lifetime, &str); 3] = [
    (Lifetime::Short, "\rlifetime short"),
    (Lifetime::Spent, "\rlifetime spent"),
    (Lifetime::Long, ""),
];

/// The query of a request that is not strict ends with this switch.
pub(super) const LENIENT: &str = "lenient";

/// Why the holder has not served a request.
pub(super) enum RelayError {
    /// The holder no longer has the stream. This node's registry now refuses as the holder's would.
    Ended,
    Failed(CallError),
}

/// A request on its way to another node.
pub(super) struct Request {
    ticket: Ticket,
    client: Credentials,
    /// The holder gets these credentials, which may lack the password.
    caller: Credentials,
    bytes: Vec<u8>,
    timeout: Duration,
}

impl Request {
    pub fn of(asked: &StreamRequest, ticket: Ticket) -> Request {
        let timeout = asked.params.leader_timeout();
        let mut caller = asked.caller.clone();
        let mut bytes = encode(asked);
        if !caller.password().is_empty() {
            let proof = proof(&ticket.id, &caller);
            bytes.splice(..0, [&[VOUCHED][..], &ticket.id, proof.as_bytes()].concat());
            caller = caller.without_password();
        }
        Request { ticket, client: asked.caller.clone(), caller, bytes, timeout }
    }
}

/// A response on its way to the client. If it is dropped unsent, the client has gone. Its
/// transaction is then rolled back, because it may just have acquired the write lock.
struct Delivery {
    streams: Arc<Streams>,
    ticket: Ticket,
    client: Credentials,
    response: Option<Response>,
}

impl Delivery {
    fn send(mut self, reply_to: ReplyTo) {
        reply_to.send(self.response.take().expect("a response is sent once"));
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        if self.response.as_ref().is_none_or(|response| response.status != 200) {
            return;
        }
        let ticket = self.ticket.encode(&self.client);
        let rollback = r#"{"type":"execute","stmt":{"sql":"ROLLBACK"}}"#;
        let text = match self.ticket.kind {
            Kind::Transaction => format!("{}/{ticket}/rollback\n\n\n", router::TRANSACTIONS),
            // The holder accepts a ROLLBACK with the baton that was used last.
            _ => format!("/v3/pipeline\n\n\n{{\"baton\":\"{ticket}\",\"requests\":[{rollback}]}}"),
        };
        let Some(asked) = decode(self.client.clone(), text.into_bytes()) else { return };
        let Request { caller, bytes, timeout, .. } = Request::of(&asked, self.ticket);
        self.streams.coordinator.relay(self.ticket.holder, caller, bytes, timeout, drop);
    }
}

fn proof(id: &StreamId, caller: &Credentials) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new_derive_key("ferrolite stream: proof of the password");
    hasher.update(id).update(caller.password().as_bytes()).finalize()
}

/// The id and the proof of a request that comes without its password, and their length.
fn vouched(bytes: &[u8]) -> Option<(StreamId, blake3::Hash, usize)> {
    let (id, rest) = bytes.strip_prefix(&[VOUCHED])?.split_first_chunk()?;
    let (proof, rest) = rest.split_first_chunk()?;
    Some((*id, blake3::Hash::from_bytes(*proof), bytes.len() - rest.len()))
}

/// Passes the holder's response to the client. If there is none, `failed` runs on a worker.
pub(super) fn forward(
    streams: &Arc<Streams>,
    request: Request,
    reply_to: ReplyTo,
    failed: impl FnOnce(RelayError, ReplyTo) + Send + 'static,
) {
    let ticket = request.ticket;
    let mut delivery =
        Delivery { streams: Arc::clone(streams), ticket, client: request.client, response: None };
    reply_to.watch_client();
    streams.coordinator.relay(
        ticket.holder,
        request.caller,
        request.bytes,
        request.timeout,
        move |relayed| {
            if let Ok([VOUCHED, spent @ ..]) = relayed.as_deref() {
                if let Ok(sequence) = spent.try_into().map(u32::from_le_bytes) {
                    // An error only means that the baton is already recorded as spent.
                    let _ = delivery.streams.registry.spend(&Ticket { sequence, ..ticket });
                }
                return reply_to.resume(move |reply_to| failed(RelayError::Ended, reply_to));
            }
            let unreadable = || CallError::Unknown("its response cannot be decoded".to_owned());
            let read = |bytes: Vec<u8>| match parts::is_about_part(&bytes) {
                true => {
                    Ok(parts::response(&delivery.streams, ticket.holder, request.timeout, bytes))
                }
                false => response(bytes).ok_or_else(unreadable),
            };
            let memory = Lasting::of(relayed.as_ref().map_or(0, Vec::len));
            match relayed.and_then(read) {
                Ok(response) => {
                    delivery.response = Some(response);
                    reply_to.resume(move |reply_to| {
                        let _memory = memory;
                        delivery.send(reply_to);
                    });
                }
                Err(error) => {
                    reply_to.resume(move |reply_to| failed(RelayError::Failed(error), reply_to))
                }
            }
        },
    );
}

/// Serves the request of another node on a worker.
pub(super) fn receive(
    streams: Arc<Streams>,
    mut caller: Credentials,
    mut bytes: Vec<u8>,
    to: AnswerSender,
) {
    if let Some((id, claimed, length)) = vouched(&bytes) {
        bytes.drain(..length);
        match streams.registry.owner_of(&id) {
            Owner::User(user)
                if user.username() == caller.username() && proof(&id, &user) == claimed =>
            {
                caller = user;
            }
            // The caller stays without a password, so the registry will refuse it.
            Owner::User(_) => {}
            Owner::Gone { last_spent } => {
                let spent = last_spent.into_iter().flat_map(u32::to_le_bytes);
                return to.send(CallAnswer::Stream([VOUCHED].into_iter().chain(spent).collect()));
            }
        }
    }
    let executor = streams.executor.get().cloned().unwrap_or_default();
    if parts::is_about_part(&bytes) {
        return executor.run(Box::new(move || parts::serve(&streams, &bytes, to)));
    }
    let busy = || reply::text_error(503, TEXT_REQUESTS_BUSY);
    // The other node has admitted the request, but it may be larger, and there may be many.
    let mut waiting = None;
    if bytes.len() > held::FREE_BYTES {
        let Some(place) = RECEIVED.admit(bytes.len()) else {
            return to.send(encode_response(busy()));
        };
        // It would keep itself out if it is large and alone.
        let is_alone = RECEIVED.used() == bytes.len() as u64;
        waiting = Some((place, Lasting::of(if is_alone { 0 } else { bytes.len() })));
    }
    ReplyTo::Node(to, executor).resume(move |reply_to| {
        let is_held = held::reserve(BODY_COPIES * bytes.len());
        drop(waiting);
        if !is_held {
            return reply_to.send(busy());
        }
        match decode(caller, bytes) {
            Some(asked) => streams.serve(asked, reply_to),
            None => reply_to.send(reply::text_error(400, "a forwarded request cannot be read")),
        }
    });
}

pub(super) fn encode_response(response: Response) -> CallAnswer {
    let content_type = response.headers.iter().find(|(name, _)| *name == headers::CONTENT_TYPE);
    let content_type = content_type.map_or(headers::TEXT, |(_, value)| value);
    let mut bytes = format!("{}\n{content_type}\n", response.status).into_bytes();
    if let ResponseBody::Bytes(body) = &response.body {
        bytes.extend_from_slice(body);
    }
    CallAnswer::Stream(bytes)
}

fn encode(asked: &StreamRequest) -> Vec<u8> {
    let suffix = SUFFIXES.iter().find(|it| it.0 == asked.lifetime).map_or("", |it| it.1);
    let key = [asked.key.as_deref().unwrap_or_default(), suffix.as_bytes()].concat();
    [asked.path.as_bytes(), asked.query.as_bytes(), &key, &asked.body].join(&b'\n')
}

fn decode(caller: Credentials, bytes: Vec<u8>) -> Option<StreamRequest> {
    let ([path, query, key], body) = split(bytes)?;
    let (lifetime, key) = SUFFIXES.iter().find_map(|it| Some((it.0, key.strip_suffix(it.1)?)))?;
    let key = (!key.is_empty()).then(|| key.as_bytes().into());
    let mut params = Params::parse(&query).ok()?;
    params.is_strict = !params::is_on(&query, LENIENT);
    Some(StreamRequest { path, params, query, caller, key, lifetime, body })
}

fn response(bytes: Vec<u8>) -> Option<Response> {
    let ([status, content_type], body) = split(bytes)?;
    Some(reply::body(status.parse().ok()?, &content_type, body))
}

/// Splits a message into its first `N` lines and the rest.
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

/// Checks that no decoder panics, and that a decoded request encodes to the same bytes.
pub(super) fn fuzz(bytes: &[u8]) {
    if let Some(asked) = decode(Credentials::anonymous(), bytes.to_vec()) {
        assert_eq!(encode(&asked), bytes);
    }
    let _ = (vouched(bytes), response(bytes.to_vec()));
}
