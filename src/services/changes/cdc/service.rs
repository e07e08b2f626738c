//! The thread that sends the changes.
//!
//! After status 413 it joins fewer entries in a message. An entry that is too large alone becomes
//! an `error` event for each of its tables, and an alarm. After a message is dropped, the next one
//! of the same leader begins with an `error` event.
//!
//! Delivery that is turned on again resumes where it stopped, or with an `error` event if those
//! changes are gone. `-changes-size 0` together with `-cdc-config off` discards the position.

use super::message::{self, Group};
use super::settings::{CdcSettings, Endpoint};
use super::webhook::{DeliveryError, Post};
use crate::changes::{Follower, Hub, Next};
use crossbeam_channel::{Receiver, Sender, bounded};
use ferrolite_base::command::Action;
use ferrolite_base::sys::budget::Lasting;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_base::telemetry::vars::cdc_service as vars;
use ferrolite_replica::coordinator::{Coordinator, Service};
use ferrolite_replica::node::NodeHandle;
use ferrolite_replica::node::history::change_list;
use ferrolite_replica::node::threads::applier_thread::now_us;
use ferrolite_sql::changes::{self, Cursor, Delivery};
use ferrolite_transport::client::{Client, ClientSettings};
use parking_lot::Mutex;
use raft::{Index, Term};
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How often a node checks whether it leads.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Most bytes of one message, unless a single entry has more.
const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// How much is kept of the list of changes if no flag says so.
pub const KEPT_BYTES: u64 = change_list::KEPT_BYTES;
/// A leader that has the flag begins to keep changes within this time.
const START_TIME: Duration = Duration::from_secs(3);
const TEXT_NOT_KEPT: &str = "changes are not kept for the receiver: the leader needs -cdc-config";

/// What is configured, before it runs.
pub struct Cdc {
    settings: CdcSettings,
    client: Option<Client>,
    cancel: Cancel,
}

/// The running thread.
pub struct Sending {
    cancel: Cancel,
    wake_tx: Sender<()>,
    join: JoinHandle<()>,
}

impl Cdc {
    /// Reads the value of `-cdc-config`.
    ///
    /// # Errors
    /// The text for the operator.
    pub fn read(value: &str) -> Result<Cdc, String> {
        let settings = CdcSettings::read(value)?;
        let cancel = Cancel::default();
        let client = match &settings.endpoint {
            Endpoint::Stdout => None,
            Endpoint::Http { tls, .. } => {
                let tls = tls.clone();
                let cancel = cancel.clone();
                let settings = ClientSettings { tls, cancel, ..ClientSettings::default() };
                Some(Client::new(settings).map_err(|error| error.to_string())?)
            }
        };
        Ok(Cdc { settings, client, cancel })
    }

    /// # Errors
    /// There is no thread.
    pub fn start(
        self,
        coordinator: &Arc<Coordinator>,
        node: NodeHandle,
        hub: Arc<Hub>,
        node_id: &str,
    ) -> io::Result<Sending> {
        let state = Arc::new(Reporter {
            node: node.clone(),
            node_id: node_id.to_owned(),
            service_id: self.settings.service_id.clone(),
            sink: self.sink(),
            state: Mutex::default(),
        });
        coordinator.services.show(Arc::clone(&state) as _, Alarm::CdcDelivery);
        let cancel = self.cancel.clone();
        let (wake_tx, wake_rx) = bounded(1);
        let sender = Transmitter { cdc: self, node, hub, state, wake_tx: wake_tx.clone(), wake_rx };
        let join = Thread::new("cdc", OnPanic::Alarm).spawn(move || sender.run())?;
        Ok(Sending { cancel, wake_tx, join })
    }

    /// The receiver, without secrets.
    fn sink(&self) -> String {
        match &self.settings.endpoint {
            Endpoint::Stdout => "stdout".to_owned(),
            Endpoint::Http { url, .. } => ferrolite_base::text::url::without_secrets(url),
        }
    }
}

impl Sending {
    /// Ends a message that is in flight. The next leader sends it again.
    pub fn stop(self) {
        self.cancel.cancel();
        let _ = self.wake_tx.try_send(());
        let _ = self.join.join();
    }
}

/// What `/status` and the alarms show.
struct Reporter {
    node: NodeHandle,
    node_id: String,
    service_id: Option<String>,
    sink: String,
    state: Mutex<State>,
}

#[derive(Clone, Default)]
struct State {
    /// The last entry whose changes the receiver has.
    sent: u64,
    /// Entries that are read, but not sent.
    waiting: usize,
    problem: Option<String>,
}

impl Service for Reporter {
    fn name(&self) -> &'static str {
        "cdc"
    }

    fn status(&self) -> Value {
        let state = self.state.lock().clone();
        let mut status = json!({
            "node_id": self.node_id,
            "is_leader": self.node.is_leader(),
            "highwater_mark": state.sent,
            "sink": self.sink,
            "fifo": {"has_next": state.waiting > 0, "length": state.waiting},
        });
        if let Some(id) = &self.service_id {
            status["service_id"] = json!(id);
        }
        if let Some(problem) = &state.problem {
            status["error"] = json!(problem);
        }
        status
    }

    fn alarms(&self) -> Vec<String> {
        let node = self.node.shared();
        let is_settled =
            self.node.known_leader().is_some() && node.facts.started.elapsed() > START_TIME;
        if is_settled && *node.change_list.delivery.lock() != Some(Delivery::Running) {
            return vec![TEXT_NOT_KEPT.to_owned()];
        }
        let problem = self.state.lock().problem.clone();
        problem.map(|why| format!("changes wait for their receiver: {why}")).into_iter().collect()
    }
}

/// Whether this is enough for a message. The last entry may not be complete yet, and only complete
/// ones are sent. So one alone is never enough, however large it is.
fn is_enough(groups: &VecDeque<Group>, batch_max: usize) -> bool {
    let bytes = || groups.iter().map(Group::bytes).sum::<usize>();
    groups.len() > batch_max || groups.len() > 1 && bytes() >= MESSAGE_BYTES_MAX
}

/// How long to wait for other entries if `ready` of those that are there are complete, and the
/// oldest one came `age` ago.
fn pause_for_more(ready: usize, age: Duration, batch_delay: Duration) -> Duration {
    match ready {
        // However old they are, nothing can be sent yet.
        0 => POLL_INTERVAL,
        _ => batch_delay.saturating_sub(age),
    }
}

struct Transmitter {
    cdc: Cdc,
    node: NodeHandle,
    hub: Arc<Hub>,
    state: Arc<Reporter>,
    wake_tx: Sender<()>,
    wake_rx: Receiver<()>,
}

/// The changes that wait for delivery, while this node leads.
struct Feed {
    term: Term,
    follower: Follower,
    /// The entries that have changes for the receiver, in their order.
    groups: VecDeque<Group>,
    /// Everything up to this entry was sent, or is of no interest.
    done: Index,
    /// The other nodes do not know yet how far that is.
    is_dirty: bool,
    marked_at: Instant,
    /// The last entry of the messages that were given up. The next message reports the gap.
    dropped: Option<Index>,
    /// Entries are joined up to this size. It falls when the receiver refuses a message as too
    /// large, until the backlog is gone.
    bytes_max: usize,
}

/// What has become of a message.
enum Sent {
    Delivered,
    GivenUp,
    /// Its entries must be sent in smaller messages.
    TooLarge,
    /// This node leads no longer, or stops.
    Interrupted,
}

impl Feed {
    /// The last entry of which all changes were read.
    fn complete(&self) -> Index {
        let Cursor { index, number } = self.follower.cursor();
        if number == u32::MAX { index } else { Index(index.0.saturating_sub(1)) }
    }
}

impl Transmitter {
    fn run(self) {
        log::info!(target: "cdc-service", "sending changes to {}", self.state.sink);
        let mut feed = None;
        let mut pause = Duration::ZERO;
        while !self.cdc.cancel.is_cancelled() {
            let _ = self.wake_rx.recv_timeout(pause);
            if !self.node.is_leader() {
                if feed.take().is_some() {
                    log::info!(target: "cdc-service", "no longer leader, pausing CDC transmission");
                    *self.state.state.lock() = State::default();
                }
                pause = POLL_INTERVAL;
                continue;
            }
            // A message that was interrupted in an earlier term must be read again.
            if feed.as_ref().is_none_or(|feed: &Feed| feed.term != self.node.term()) {
                feed = self.begin();
            }
            pause = match &mut feed {
                Some(feed) => self.step(feed),
                None => POLL_INTERVAL,
            };
        }
    }

    /// Finds where the leader before this one has stopped. `None`: that is not possible now.
    fn begin(&self) -> Option<Feed> {
        let term = self.node.term();
        // The last leader's final watermark may not be applied yet.
        if self.node.applied() < self.node.leads_from() {
            return None;
        }
        let kept = changes::kept(self.node.readers()).ok()??;
        let Some(sent) = kept.sent else {
            // The delivery begins before the next entry: see `node::history::change_list`.
            self.propose(Action::Barrier);
            return None;
        };
        log::info!(
            target: "cdc-service",
            "this node is now leader, starting CDC transmission after entry {sent}"
        );
        self.state.state.lock().sent = sent.0;
        let follower = self.hub.follow(Some(Cursor::behind(sent)))?;
        let groups = VecDeque::new();
        let marked_at = Instant::now();
        let is_dirty = false;
        let dropped = None;
        let bytes_max = usize::MAX;
        Some(Feed { term, follower, groups, done: sent, is_dirty, marked_at, dropped, bytes_max })
    }

    /// Returns whether the action was applied.
    fn propose(&self, action: Action) -> bool {
        let (done_tx, done_rx) = bounded(1);
        let done = Box::new(move |applied: Result<_, _>| {
            let _ = done_tx.send(applied.is_ok());
        });
        self.node.propose(action, done);
        while !self.cdc.cancel.is_cancelled() {
            if let Ok(is_done) = done_rx.recv_timeout(POLL_INTERVAL) {
                return is_done;
            }
        }
        false
    }

    /// Reads what is new, sends it if it is time for that, and says how long to wait.
    fn step(&self, feed: &mut Feed) -> Duration {
        let settings = &self.cdc.settings;
        let is_all = self.read(feed);
        let _memory = Lasting::of(feed.groups.iter().map(Group::bytes).sum());
        let complete = feed.complete();
        let ready = feed.groups.iter().take_while(|group| group.index <= complete);
        let ready = ready.take(settings.batch_max).count();
        let age = feed.groups.front().map_or(Duration::ZERO, |group| group.began.elapsed());
        let is_full = ready == settings.batch_max || !is_all;
        let is_due = ready > 0 && (is_full || age >= settings.batch_delay);
        if is_due {
            let mut bytes = 0;
            let fitting = feed.groups.iter().take(ready).take_while(|group| {
                bytes += group.bytes();
                bytes <= feed.bytes_max
            });
            let count = fitting.count().max(1);
            debug_assert!(feed.groups[count - 1].index <= complete, "an entry is never split");
            debug_assert!(feed.groups[0].index >= feed.done, "delivery never goes back");
            let gap = feed.dropped.map(|index| Group::gap(index, now_us()));
            let batch: Vec<&Group> = gap.iter().chain(feed.groups.range(..count)).collect();
            let is_delivered = match self.send(&batch, count > 1) {
                Sent::Delivered => true,
                Sent::GivenUp => false,
                Sent::TooLarge => {
                    feed.bytes_max = batch.iter().map(|group| group.bytes()).sum::<usize>() / 2;
                    return Duration::ZERO;
                }
                Sent::Interrupted => return Duration::ZERO,
            };
            feed.done = feed.groups.drain(..count).next_back().map_or(feed.done, |last| last.index);
            feed.dropped = (!is_delivered).then_some(feed.done);
        } else if feed.groups.is_empty() {
            feed.done = feed.done.max(complete);
            feed.bytes_max = usize::MAX;
        }
        self.show(feed);
        let since = feed.marked_at.elapsed();
        if feed.is_dirty && since >= settings.watermark_interval {
            feed.is_dirty =
                !(self.propose(Action::ChangesSent(feed.done)) && feed.groups.is_empty());
            feed.marked_at = Instant::now();
        }
        match feed.groups.is_empty() {
            _ if is_due || !is_all => Duration::ZERO,
            true if feed.is_dirty => settings.watermark_interval.saturating_sub(since),
            true => POLL_INTERVAL,
            false => pause_for_more(ready, age, settings.batch_delay),
        }
    }

    fn show(&self, feed: &Feed) {
        let mut state = self.state.state.lock();
        state.sent = feed.done.0;
        state.waiting = feed.groups.len();
        drop(state);
        vars::FIFO_SIZE.set(feed.groups.len() as u64);
    }

    /// Reads new changes, until there is enough for a message. Returns whether there are no others.
    fn read(&self, feed: &mut Feed) -> bool {
        let settings = &self.cdc.settings;
        while !is_enough(&feed.groups, settings.batch_max) {
            let wake_tx = self.wake_tx.clone();
            let wake = Box::new(move || {
                let _ = wake_tx.try_send(());
            });
            match feed.follower.next(wake) {
                Next::Changes(changes) => {
                    feed.is_dirty = true;
                    for record in &changes {
                        if feed.groups.back().is_none_or(|last| last.index != record.place.index) {
                            feed.groups.push_back(Group::new(record));
                        }
                        let group = feed.groups.back_mut().expect("it was just added");
                        group.add(record, settings, self.node.readers());
                    }
                    let last = feed.groups.back().map(|group| group.index);
                    feed.groups.retain(|group| group.count > 0 || Some(group.index) == last);
                }
                Next::Gone(after) => {
                    let lost = format!(
                        "the changes up to entry {after} are lost: they were removed before they were sent"
                    );
                    log::error!(target: "cdc-service", "{lost}");
                    self.node.shared().alarms.raise(Alarm::ChangesLost, "", lost);
                    feed.groups.push_back(Group::gap(after, now_us()));
                    feed.is_dirty = true;
                    feed.follower.go_back_to(Cursor::behind(after));
                }
                Next::Nothing | Next::NotReady | Next::Off => {
                    let complete = feed.complete();
                    feed.groups.retain(|group| group.count > 0 || group.index > complete);
                    return true;
                }
            }
        }
        false
    }

    /// Sends a message until the receiver has it, or until it is given up.
    fn send(&self, batch: &[&Group], can_split: bool) -> Sent {
        let settings = &self.cdc.settings;
        let message = message::encode(settings, &self.state.node_id, batch);
        let events = batch.iter().map(|group| group.count).sum();
        for attempt in 1.. {
            let problem = match self.transmit(&message) {
                Ok(()) => {
                    vars::NUM_EVENTS_TX_OK.add(events);
                    vars::NUM_BYTES_TX.add(message.len() as u64);
                    self.state.state.lock().problem = None;
                    return Sent::Delivered;
                }
                Err(error) if can_split && error.may_be_too_large(message.len()) => {
                    return Sent::TooLarge;
                }
                Err(error) if error.is_too_large() && self.send_summary(batch, message.len()) => {
                    vars::DROPPED_FAILED_TO_SEND.add(events);
                    return Sent::Delivered;
                }
                Err(problem) => problem.to_string(),
            };
            if self.cdc.cancel.is_cancelled() {
                return Sent::Interrupted;
            }
            vars::NUM_EVENTS_TX_FAILED.add(events);
            if attempt == 1 {
                log::warn!(target: "cdc-service", "failed to send to {}: {problem}", self.state.sink);
            }
            if settings.attempts_max == Some(attempt) {
                vars::DROPPED_FAILED_TO_SEND.add(events);
                log::error!(
                    target: "cdc-service",
                    "failed to send request to endpoint after {attempt} retries, last error: {problem}"
                );
                let dropped = format!("a message was dropped (transmit_max_retries): {problem}");
                self.node.shared().alarms.raise(Alarm::ChangesLost, "", dropped.clone());
                self.state.state.lock().problem = Some(dropped);
                return Sent::GivenUp;
            }
            self.state.state.lock().problem = Some(problem);
            vars::RETRIES.add(1);
            if self.cdc.cancel.sleep(settings.backoff.pause(attempt)) || !self.node.is_leader() {
                return Sent::Interrupted;
            }
        }
        unreachable!("there are fewer attempts")
    }

    /// Tells the receiver which tables an entry has changed, in place of its `bytes`. An entry is
    /// never split, because receivers ignore an index that they have seen.
    fn send_summary(&self, batch: &[&Group], bytes: usize) -> bool {
        let Some((entry, gap)) = batch.split_last() else { return false };
        let summary = entry.summary();
        let message =
            message::encode(&self.cdc.settings, &self.state.node_id, &[gap, &[&summary]].concat());
        if message.len() >= bytes || self.transmit(&message).is_err() {
            return false;
        }
        let lost = format!(
            "the receiver has refused the {bytes} bytes of entry {} with status 413, and was told to read its tables again",
            entry.index
        );
        log::error!(target: "cdc-service", "{lost}");
        self.node.shared().alarms.raise(Alarm::ChangesLost, "", lost);
        self.state.state.lock().problem = None;
        true
    }

    fn transmit(&self, message: &[u8]) -> Result<(), DeliveryError> {
        let (Endpoint::Http { url, .. }, Some(client)) =
            (&self.cdc.settings.endpoint, &self.cdc.client)
        else {
            let mut out = io::stdout().lock();
            let written = out.write_all(message).and_then(|()| out.write_all(b"\n"));
            return Ok(written.and_then(|()| out.flush())?);
        };
        let cluster = &self.node.shared().facts.cluster.to_string();
        Post { client, cluster, message, timeout: self.cdc.settings.timeout }.deliver(url)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_entry_that_is_not_complete_does_not_keep_the_thread_busy() {
        let (age, batch_delay) = (Duration::from_millis(150), Duration::from_millis(200));
        assert_eq!(pause_for_more(0, 2 * batch_delay, batch_delay), POLL_INTERVAL);
        assert_eq!(pause_for_more(1, age, batch_delay), Duration::from_millis(50));
    }
}
