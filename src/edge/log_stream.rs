//! Sends the applied log to one follower, with heartbeats. Runs on HTTP workers.
//!
//! An answer ends after a while, and the follower asks again. So each request is also its report,
//! and a device that has vanished holds nothing for long.

use super::fleet::{Presence, Report};
use super::frame::{self, Heartbeat};
use super::recent::{self, Encoded, Found};
use super::source::{Frames, PIECE_BYTES, Source, Step, Unavailable};
use crate::changes::Wake;
use crate::node::NodeHandle;
use crate::node::epoch::Mark;
use raft::{ClusterId, Index};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time between two heartbeats, and that of an answer.
pub(super) const fn pace(is_metered: bool) -> (Duration, Duration) {
    match is_metered {
        // Proxies end a connection after a minute of silence.
        true => (Duration::from_secs(45), Duration::from_secs(600)),
        false => (Duration::from_millis(500), Duration::from_secs(10)),
    }
}

struct LogStream {
    source: Arc<Source>,
    presence: Presence,
    cluster: ClusterId,
    /// The last entry that the follower has, or is being sent.
    at: Mark,
    /// A segment, and how much of it is sent.
    sending: Option<(Arc<Encoded>, usize)>,
    is_metered: bool,
    began: Instant,
    beat_due: Instant,
}

impl Source {
    pub fn log(self: &Arc<Self>, report: Report) -> Result<Box<dyn Frames>, Unavailable> {
        let (node, began) = (self.node()?, Instant::now());
        self.keep_segments(node);
        let Report { cluster, at, is_metered, .. } = report;
        let presence = self.fleet.enter(report, node.applied());
        let source = Arc::clone(self);
        let (sending, beat_due) = (None, began);
        Ok(Box::new(LogStream {
            source,
            presence,
            cluster,
            at,
            sending,
            is_metered,
            began,
            beat_due,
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
            return end_with(out, frame::GONE);
        }
        let (now, (interval, duration)) = (Instant::now(), pace(self.is_metered));
        if now >= self.began + duration {
            return Step::End;
        }
        if now >= self.beat_due {
            frame::put(out, frame::HEARTBEAT, &heartbeat(node, now - self.began).encode());
            self.beat_due = now + interval;
        }
        let segment = match source.recent.after(self.at, self.presence.number, wake) {
            Found::Segment(segment) => segment,
            Found::Nothing => return Step::Wait(self.beat_due.min(self.began + duration) - now),
            Found::Differs => return end_with(out, frame::DIFFERS),
            Found::Earlier if !source.has_log => return end_with(out, frame::GONE),
            Found::Earlier => {
                let Some(_turn) = source.turn.try_lock().filter(|_| recent::has_memory(2)) else {
                    return Step::later();
                };
                match Encoded::cut(node, self.at, node.applied()) {
                    Some(segment) => segment,
                    None => {
                        let own = recent::mark_at(node, self.at.id.index);
                        let differs = own.is_some_and(|own| own.contradicts(self.at));
                        return end_with(out, if differs { frame::DIFFERS } else { frame::GONE });
                    }
                }
            }
        };
        self.at = segment.last;
        frame::put_head(out, frame::SEGMENT, segment.bytes.len());
        self.send(out, segment, 0)
    }
}

impl LogStream {
    fn send(&mut self, out: &mut Vec<u8>, segment: Arc<Encoded>, sent: usize) -> Step {
        let end = segment.bytes.len().min(sent + PIECE_BYTES);
        out.extend_from_slice(&segment.bytes[sent..end]);
        self.sending = (end < segment.bytes.len()).then_some((segment, end));
        Step::More
    }
}

impl Drop for LogStream {
    fn drop(&mut self) {
        self.source.recent.forget(self.presence.number);
    }
}

fn end_with(out: &mut Vec<u8>, kind: u8) -> Step {
    frame::put(out, kind, &[]);
    Step::End
}

fn heartbeat(node: &NodeHandle, sent_after: Duration) -> Heartbeat {
    // In this order, the index is at least as new as the age says.
    let age = if node.is_leader() { Some(0) } else { node.shared().leader_heard() };
    let status = node.shared().raft_status();
    // A follower may not have heard yet that the end of its log is committed.
    let index = if node.is_leader() { status.commit_index } else { status.last_log_index };
    Heartbeat { index: Index(index), sent_after, age: age.map(Duration::from_millis) }
}
