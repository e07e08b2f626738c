//! The responses that wait to be written to the node that called. Any thread adds one without
//! blocking; the connection's writer thread writes them. If the other node does not read its
//! responses, its connection is closed.

use super::batch_queue::{BatchQueue, Full, Taken};
use super::call::{CallAnswer, CallFailure, FailureKind};
use super::codec::{answer_bytes, encode_answer};
use super::frame::{self, FrameKind};
use super::limits::{
    ANSWER_QUEUE_BYTES_MAX, ANSWER_QUEUE_MAX, BUFFER_KEPT_BYTES, CALL_FRAME_BYTES_MAX,
    CALLS_UNANSWERED_MAX, WRITE_BATCH_BYTES, WRITE_STALL_MAX,
};
use super::shared::NetState;
use super::stream::Stream;
use ferrolite_base::sys::budget::Lasting;
use ferrolite_base::sys::held;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// How long the writer thread sleeps at a time. Every new response wakes it.
const SLEEP: Duration = Duration::from_secs(3600);

pub struct ResponseQueue {
    queue: BatchQueue<(u64, CallAnswer, Lasting)>,
    stream: Arc<Stream>,
    in_flight: AtomicUsize,
}

impl ResponseQueue {
    pub fn new(stream: Arc<Stream>) -> ResponseQueue {
        let queue = BatchQueue::new(ANSWER_QUEUE_MAX, ANSWER_QUEUE_BYTES_MAX);
        ResponseQueue { queue, stream, in_flight: AtomicUsize::new(0) }
    }

    /// Registers a call that has arrived. Returns false if too many calls wait for their responses.
    pub fn expect(&self) -> bool {
        self.in_flight.fetch_add(1, Ordering::Relaxed) < CALLS_UNANSWERED_MAX
    }

    /// Whether a call waits for its response.
    pub(super) fn is_awaited(&self) -> bool {
        self.in_flight.load(Ordering::Relaxed) > 0
    }

    /// Responds to a call that was registered.
    pub fn push(&self, tag: u64, response: CallAnswer) {
        let waiting = self.in_flight.fetch_sub(1, Ordering::Relaxed);
        debug_assert!(waiting > 0, "a call gets exactly one response");
        let bytes = answer_bytes(&response);
        // Work for further responses then finds less memory, and waits.
        let memory = Lasting::of(if bytes > held::FREE_BYTES { bytes } else { 0 });
        if let Err(Full) = self.queue.push((tag, response, memory), bytes) {
            // The other node does not read. When its connection is closed, it treats the outcome of
            // its calls as unknown, which is right.
            self.close();
        }
    }

    /// Closes the connection. Queued responses are lost.
    pub fn close(&self) {
        self.queue.close();
        self.stream.shutdown();
    }

    /// The writer thread. Ends when the queue is closed.
    pub fn run(&self, shared: &NetState) {
        let mut responses = VecDeque::new();
        let mut out = Vec::new();
        loop {
            match self.queue.take(&mut responses, SLEEP) {
                Taken::Some => {}
                Taken::Timeout => continue,
                Taken::Closed => return,
            }
            while !responses.is_empty() {
                out.clear();
                while out.len() < WRITE_BATCH_BYTES
                    && let Some((tag, response, _memory)) = responses.pop_front()
                {
                    put_response(shared, tag, &response, &mut out);
                }
                if self.stream.write_all(&[&out], WRITE_STALL_MAX).is_err() {
                    self.close();
                    return;
                }
                if out.capacity() > BUFFER_KEPT_BYTES {
                    out = Vec::new();
                }
            }
        }
    }
}

fn put_response(shared: &NetState, tag: u64, response: &CallAnswer, out: &mut Vec<u8>) {
    let at = frame::begin(out);
    let encoded = encode_answer(response, out);
    if encoded.is_err() || out.len() - at > CALL_FRAME_BYTES_MAX {
        // The call was carried out; only its response is too large.
        out.truncate(at + frame::HEADER_BYTES);
        let text = "the answer is too large to be sent to another node".to_owned();
        encode_answer(&CallAnswer::Failed(CallFailure { kind: FailureKind::Unknown, text }), out)
            .expect("the text is short");
    }
    frame::finish(out, at, FrameKind::Answer, shared.cluster(), tag);
}
