//! Brings a large cursor from the node that holds its stream to the node that the client has
//! reached. That node asks for one part at a time, as fast as its client reads.
//!
//! ```text
//! request  = "+", id (16 bytes) for that part, or "-", id if the client has gone
//! response = "+", id of the next part, lines; or ".", the last lines
//! ```
//!
//! The response to the client's own request is the first part. An id is random and valid once, so
//! the requests need no password.

use super::Streams;
use super::hrana::HranaError;
use super::hrana::pipeline::Cursor;
use crate::engine::{Bell, Deadlines, Feed, FeedStep, Response, ResponseBody};
use crate::reply;
use crossbeam_channel::{Receiver, bounded};
use ferrolite_base::auth::Credentials;
use ferrolite_base::command::Code;
use ferrolite_base::sys::random;
use ferrolite_replica::coordinator::routing::relay::NodeTag;
use ferrolite_transport::net::{AnswerSender, CallAnswer};
use std::sync::Arc;
use std::time::Duration;

pub(super) type PartId = [u8; 16];

const MORE: u8 = b'+';
const UNWANTED: u8 = b'-';
const LAST: u8 = b'.';
/// A part ends with the row that exceeds this size.
const PART_BYTES: usize = 256 * 1024;

/// Whether a request or response between nodes belongs to this module.
pub(super) fn is_about_part(bytes: &[u8]) -> bool {
    matches!(bytes.first(), Some(&(MORE | UNWANTED | LAST)))
}

/// Sends the next part of a cursor, and keeps the rest for as long as a client may pause.
pub(super) fn send(streams: &Arc<Streams>, mut cursor: Cursor, to: AnswerSender) {
    let Ok(id): Result<PartId, _> = random::bytes() else { return };
    let mut part = [&[MORE][..], &id].concat();
    while part.len() < PART_BYTES {
        if cursor.write_lines(&mut part) == FeedStep::End {
            part.splice(..=id.len(), [LAST]);
            return to.send(CallAnswer::Stream(part));
        }
    }
    streams.unsent.lock().insert(id, cursor);
    let weak = Arc::downgrade(streams);
    let pause_max = Duration::from_millis(Deadlines::default().answer_ms);
    streams.coordinator.timer().after(pause_max, move || {
        if let Some(streams) = weak.upgrade() {
            streams.unsent.lock().remove(&id);
        }
    });
    to.send(CallAnswer::Stream(part));
}

/// Serves a request for a part. It reads a file, so it runs on a worker.
pub(super) fn serve(streams: &Arc<Streams>, request: &[u8], to: AnswerSender) {
    let cursor = streams.unsent.lock().remove(&request[1..]);
    match cursor.filter(|_| request[0] == MORE) {
        Some(cursor) => send(streams, cursor, to),
        None => to.send(CallAnswer::Stream(Vec::new())),
    }
}

/// The response to a client, from the first part that `holder` has sent.
pub(super) fn response(
    streams: &Arc<Streams>,
    holder: NodeTag,
    timeout: Duration,
    first: Vec<u8>,
) -> Response {
    let (sender, arriving) = bounded(1);
    sender.send(first).expect("the receiver is here");
    let download = Download { streams: Arc::clone(streams), holder, timeout, next: None, arriving };
    let mut response = reply::body(200, "text/plain", "");
    response.body = ResponseBody::Feed(Box::new(download));
    reply::unbuffered(response)
}

struct Download {
    streams: Arc<Streams>,
    holder: NodeTag,
    timeout: Duration,
    /// This part is requested when the client has taken the one before it.
    next: Option<PartId>,
    /// The requested part arrives here. It is empty if the holder could not send it.
    arriving: Receiver<Vec<u8>>,
}

impl Download {
    fn ask(&self, verb: u8, id: PartId, done: impl FnOnce(Vec<u8>) + Send + 'static) {
        let request = [&[verb][..], &id].concat();
        let caller = Credentials::anonymous();
        self.streams.coordinator.relay(self.holder, caller, request, self.timeout, |part| {
            done(part.unwrap_or_default());
        });
    }
}

impl Feed for Download {
    fn next(&mut self, out: &mut Vec<u8>, bell: &Bell) -> FeedStep {
        if let Some(id) = self.next.take() {
            let (sender, arriving) = bounded(1);
            self.arriving = arriving;
            let bell = bell.clone();
            self.ask(MORE, id, move |part| {
                // An error means that the client has gone.
                let _ = sender.send(part);
                bell.ring();
            });
        }
        let Ok(part) = self.arriving.try_recv() else { return FeedStep::Wait(self.timeout) };
        if let Some((id, lines)) = part.strip_prefix(&[MORE]).and_then(<[u8]>::split_first_chunk) {
            self.next = Some(*id);
            out.extend_from_slice(lines);
            return FeedStep::Piece;
        }
        match part.strip_prefix(&[LAST]) {
            Some(lines) => out.extend_from_slice(lines),
            None => {
                let text = "the node of this stream did not send the rest of the rows";
                Cursor::write_failure(&HranaError::new(Code::UNAVAILABLE.name(), text), out);
            }
        }
        FeedStep::End
    }

    fn is_endless(&self) -> bool {
        false
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        if let Some(id) = self.next {
            self.ask(UNWANTED, id, drop);
        }
    }
}
