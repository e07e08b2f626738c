//! Sends the applied log to one follower, with heartbeats. Runs on HTTP workers.
//!
//! A response ends after a while, and the follower asks again. So each request is also its report,
//! and a device that has vanished holds nothing for long.
//!
//! A heartbeat names an index and an age. The follower counts the age from when it sent the
//! request, and only once it has applied the index. So it needs no clock but its own, and no buffer
//! makes it seem fresher.

use super::Report;
use super::encoded::Encoded;
use super::fleet::OpenResponse;
use super::frame::{self, Heartbeat};
use super::segment_cache::{self, Found};
use super::source::{Frames, PIECE_BYTES, Source, Step, Unavailable};
use crate::changes::Wake;
use ferrolite_base::sys::clock;
use ferrolite_replica::node::history::epoch::LogPoint;
use raft::ClusterId;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The time between two heartbeats, and that of a response.
pub(super) const fn pace(is_metered: bool) -> (Duration, Duration) {
    match is_metered {
        // Proxies end a connection after a minute of silence.
        true => (Duration::from_secs(45), Duration::from_secs(600)),
        false => (Duration::from_millis(500), Duration::from_secs(10)),
    }
}

struct LogStream {
    source: Arc<Source>,
    open_response: OpenResponse,
    cluster: ClusterId,
    /// The last entry that the follower has, or is being sent.
    at: LogPoint,
    /// A segment, and how much of it is sent.
    sending: Option<(Arc<Encoded>, usize)>,
    /// Until the first frame, which names them.
    adopted: Vec<ClusterId>,
    is_metered: bool,
    began: Instant,
    beat_due: Instant,
    is_repeating: bool,
}

impl Source {
    pub fn log(self: &Arc<Self>, report: Report) -> Result<Box<dyn Frames>, Unavailable> {
        let node = self.node()?;
        let began = clock::boot_now();
        self.keep_segments(node);
        let Report { cluster, at, is_metered, .. } = report;
        let open_response = self.fleet.enter(report, self.cluster(), node.applied());
        let source = Arc::clone(self);
        let beat_due = began;
        Ok(Box::new(LogStream {
            source,
            open_response,
            cluster,
            at,
            sending: None,
            adopted: self.adopted(),
            is_metered,
            began,
            beat_due,
            is_repeating: false,
        }))
    }
}

impl Frames for LogStream {
    fn next(&mut self, out: &mut Vec<u8>, wake: &dyn Fn() -> Wake) -> Step {
        if let Some((segment, sent)) = self.sending.take() {
            return self.send(out, segment, sent);
        }
        let source = Arc::clone(&self.source);
        let Ok(node) = source.node() else { return Step::End };
        if source.cluster() != self.cluster {
            frame::put(out, frame::GONE, &frame::encode_clusters(&[source.cluster()]));
            return Step::End;
        }
        if !self.adopted.is_empty() {
            frame::put(
                out,
                frame::ADOPTED,
                &frame::encode_clusters(&std::mem::take(&mut self.adopted)),
            );
        }
        for order in self.open_response.take_orders() {
            frame::put(out, frame::RETRY, order.as_bytes());
        }
        let now = clock::boot_now();
        let (interval, duration) = pace(self.is_metered);
        if now >= self.began + duration {
            return Step::End;
        }
        if now >= self.beat_due {
            let is_metered = source.is_metered.load(Ordering::Relaxed);
            let (index, age) = source.contact.newest(node, source.has_log);
            frame::put(
                out,
                frame::HEARTBEAT,
                &Heartbeat { index, sent_after: now - self.began, age, is_metered }.encode(),
            );
            // The member is asking the leader now, so one more heartbeat follows soon.
            let is_old = source.has_log && age.is_none_or(|age| age > 2 * pace(false).0);
            self.is_repeating = is_old && !self.is_repeating;
            self.beat_due = now + if self.is_repeating { pace(false).0 } else { interval };
        }
        let segment = match source.segment_cache.after(self.at, self.open_response.number, wake) {
            Found::Segment(segment) => segment,
            Found::Nothing => return Step::Wait(self.beat_due.min(self.began + duration) - now),
            Found::Differs => return end_with(out, frame::DIFFERS),
            Found::Earlier if !source.has_log => return end_with(out, frame::GONE),
            Found::Earlier => {
                let Some(_turn) = source.turn.try_lock() else {
                    return Step::later();
                };
                match Encoded::cut(node, self.at, node.applied()) {
                    Some(segment) => segment,
                    None => {
                        let own = segment_cache::point_at(node, self.at.id.index);
                        let differs = own.is_some_and(|own| own.contradicts(self.at));
                        return end_with(out, if differs { frame::DIFFERS } else { frame::GONE });
                    }
                }
            }
        };
        debug_assert!(
            segment.before <= self.at.id.index && self.at.id.index < segment.last.id.index,
            "a follower gets the next entries, without a gap"
        );
        debug_assert!(
            !source.has_log || segment.last.id.index <= node.applied(),
            "only committed entries leave the node"
        );
        self.at = segment.last;
        frame::put_head(out, frame::SEGMENT, segment.len);
        self.send(out, segment, 0)
    }
}

impl LogStream {
    fn send(&mut self, out: &mut Vec<u8>, segment: Arc<Encoded>, sent: usize) -> Step {
        let end = segment.len.min(sent + PIECE_BYTES);
        if segment.append_to(out, sent..end).is_err() {
            return Step::End;
        }
        self.sending = (end < segment.len).then_some((segment, end));
        Step::More
    }
}

impl Drop for LogStream {
    fn drop(&mut self) {
        self.source.segment_cache.forget(self.open_response.number);
    }
}

fn end_with(out: &mut Vec<u8>, kind: u8) -> Step {
    frame::put(out, kind, &[]);
    Step::End
}
