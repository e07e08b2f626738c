//! Moves the connections between nodes to a new key or certificate, and ends those of a removed
//! one. Runs after a reload, on a thread of its own (`net-renew`).
//!
//! After any change of the files, connections are outdated: the node that has opened one opens
//! another for new work, and closes the old one when its calls have their responses. So a rotation
//! has moved all traffic before the old key is removed. A connection whose key or CA is gone is cut
//! after [`GRACE`], whatever the other end does.

use super::frame::{self, FrameKind};
use super::handshake::Lane;
use super::limits::WRITE_STALL_MAX;
use super::shared::NetState;
use super::stream::Stream;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long the calls on a connection may go on after its key or CA was removed.
const GRACE: Duration = Duration::from_secs(3);

/// A `KeepAlive` with this tag asks the caller to use a new connection.
pub(super) const RENEW_TAG: u64 = u64::MAX;

/// From now on, the connections follow the files.
pub(super) fn follow(shared: &Arc<NetState>) {
    let (Some(tls), shared) = (&shared.options.tls, Arc::downgrade(shared)) else { return };
    tls.when_changed(Box::new(move || {
        if let Some(shared) = shared.upgrade() {
            renew(&shared);
        }
    }));
}

fn renew(shared: &Arc<NetState>) {
    let streams = shared.streams.all();
    let cut_at = Instant::now() + GRACE;
    streams.iter().for_each(|stream| stream.set_outdated());
    for stream in streams.iter().filter(|stream| !stream.is_trusted()) {
        stream.cut_off_at(cut_at);
    }
    shared.clock.notice(cut_at);
    // A write may block until the cut.
    let asks = move || streams.iter().for_each(|stream| ask_caller(stream));
    if let Err(error) = shared.threads.spawn("net-renew", asks) {
        log::warn!(target: "mux", "cannot start a thread to renew the connections of other nodes: {error}");
    }
}

/// Raft repeats what a cut has lost, so only the callers need to be asked.
fn ask_caller(stream: &Stream) {
    if stream.served_lane() == Some(Lane::Calls) {
        let frame = frame::header_of(FrameKind::KeepAlive, None, RENEW_TAG, &[]);
        if stream.write_all(&[&frame], WRITE_STALL_MAX).is_err() {
            stream.shutdown();
        }
    }
}

/// Ends the connections whose grace is over. Returns when the next one is.
pub(super) fn cut(shared: &NetState, now: Instant) -> Option<Instant> {
    let mut next = None;
    let mut closed = Vec::new();
    for stream in shared.streams.all() {
        match stream.cut_at() {
            Some(at) if at > now => next = Some(at.min(next.unwrap_or(at))),
            Some(_) => {
                closed.extend(stream.remote().filter(|_| stream.is_open()));
                stream.shutdown();
            }
            None => {}
        }
    }
    // A node has several connections and gets one line, so the line must follow the last cut.
    for remote in closed {
        let text = "connection closed: its cluster key or its CA was removed";
        shared.problems.warn(&format!("the node at {}", remote.ip()), text);
    }
    next
}
