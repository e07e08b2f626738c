//! The thread `follow` of an edge replica, a node outside Raft. The server calls `Follower::start`.
//!
//! The thread asks a *source* (a member, or another edge replica acting as a *relay*) for the log
//! over HTTP, and applies it in *segments*, which are batches of entries. Where the log cannot
//! continue, it fetches a `snapshot`. After a failure it tries the next source.
//!
//! A restored or copied cluster has another *history*, that is, a diverging log. The thread `scout`
//! looks for those, and `Rivals` chooses one. A *metered* link saves traffic by rarer heartbeats.

mod snapshot;

use super::download::Download;
use super::encoded::Encoded;
use super::frame::{self, Heartbeat};
use super::log_stream::pace;
use super::marker::Marker;
use super::outbox::Outbox;
use super::progress::Progress;
use super::report::{Edge, EdgeAlarm, FOLLOWING, STOPPED};
use super::rivals::Rivals;
use super::scout::Scout;
use super::upstream::{FollowError, PAUSE_MIN, Upstream};
use super::{LOG_PATH, Report, Source};
use crate::backup::continuous::Segment;
use crate::changes::Hub;
use ferrolite_base::command::FeatureLevel;
use ferrolite_base::config::build_info;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::clock;
use ferrolite_base::sys::long_writes::LONG_BYTES;
use ferrolite_base::sys::machine::disk::free_bytes;
use ferrolite_base::sys::machine::loans;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_base::text::size::friendly;
use ferrolite_replica::coordinator::Coordinator;
use ferrolite_replica::node::edge::EdgeReplica;
use ferrolite_replica::node::history::epoch::{EntryHash, LogPoint};
use ferrolite_replica::node::threads::spawn::spawn_critical;
use ferrolite_replica::node::{NodeHandle, NodeOptions};
use ferrolite_transport::client::Answer;
use raft::{ClusterId, Index, LogId};
use std::collections::VecDeque;
use std::io::{self, Read};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// A source without news of the leader for this long is stale, so the next one is tried.
const SOURCE_AGE_MAX: Duration = Duration::from_secs(5);
/// A *stall* is a response that breaks after `STALL_BYTES_MIN` of a segment. After this many in a
/// row, a snapshot is fetched instead, because that transfer can be resumed.
const STALLS_MAX: u32 = 3;
const STALL_BYTES_MIN: u64 = 64 * 1024;
/// How long a replica may be out of date without an alarm.
const OFFLINE_MAX: Duration = Duration::from_secs(60);
const METERED_OFFLINE_MAX: Duration = Duration::from_secs(900);
/// The most heartbeats that wait for their index to be applied.
const HEARTBEATS_MAX: usize = 16;

/// The running threads.
pub struct Follower {
    cancel: Cancel,
    threads: Vec<JoinHandle<()>>,
    pub outbox: Option<Arc<Outbox>>,
}

impl Follower {
    /// Starts the threads. `serve` is called once, as soon as the replica has a database.
    ///
    /// # Errors
    /// The directory cannot be used.
    pub fn start(
        upstream: Upstream,
        (options, level_max, is_metered): (NodeOptions, FeatureLevel, bool),
        coordinator: &Coordinator,
        (source, hub): (Arc<Source>, Arc<Hub>),
        serve: Box<dyn Fn(NodeHandle) + Send>,
    ) -> Result<Follower, String> {
        let marker = Marker::open(&options.data_dir).map_err(|error| error.to_string())?;
        let progress = Arc::new(Progress::default());
        let cancel = upstream.cancel.clone();
        upstream.url().clone_into(&mut progress.0.lock().source);
        progress.0.lock().at = marker.position();
        coordinator.replica.attach_edge(Arc::clone(&progress) as _);
        coordinator.services.show(Arc::clone(&progress) as _, Alarm::EdgeStopped);
        hub.serve_edge_replica();
        let rivals = Arc::new(Rivals::new(is_metered));
        if let Some(own) = marker.own() {
            rivals.set_own(own);
        }
        rivals.set_adopted(marker.record.adopted.clone());
        source.is_metered.store(is_metered, Ordering::Relaxed);
        watch_alarms(coordinator, &progress, &rivals, is_metered);
        watch_disk(coordinator, &options);
        let scout = Scout {
            upstream: upstream.apart(),
            rivals: Arc::clone(&rivals),
            progress: Arc::clone(&progress),
            is_metered,
        };
        let mut thread = Following {
            upstream,
            options,
            level_max,
            is_metered,
            marker,
            rivals,
            source,
            hub,
            coordinator: Arc::downgrade(&coordinator.shared_self()),
            serve,
            progress,
            outbox: None,
            replica: None,
            hash: None,
            heartbeats: VecDeque::new(),
            is_log_gone: false,
            other_cluster: None,
            is_rewinding: false,
            stalls: 0,
            may_have_download: true,
            pause: PAUSE_MIN,
        };
        thread.open()?;
        let Following { options, upstream, progress, rivals, .. } = &thread;
        let started = Outbox::start(&options.data_dir, upstream, coordinator, progress, rivals);
        let (outbox, sender) = started.map_err(|it| it.to_string())?.unzip();
        thread.outbox.clone_from(&outbox);
        let follow = spawn_critical("follow", move || thread.run()).map_err(|it| it.to_string())?;
        let scout = spawn_critical("scout", move || scout.run()).map_err(|it| it.to_string())?;
        Ok(Follower {
            cancel,
            threads: [follow, scout].into_iter().chain(sender).collect(),
            outbox,
        })
    }

    pub fn stop(self) {
        self.cancel.cancel();
        self.threads.into_iter().for_each(|thread| drop(thread.join()));
    }
}

pub(super) fn offline_max(is_metered: bool) -> Duration {
    if is_metered { METERED_OFFLINE_MAX } else { OFFLINE_MAX }
}

fn watch_alarms(
    coordinator: &Coordinator,
    progress: &Arc<Progress>,
    rivals: &Arc<Rivals>,
    is_metered: bool,
) {
    let progress = Arc::clone(progress);
    let rivals = Arc::clone(rivals);
    let began = clock::boot_now();
    let span = offline_max(is_metered);
    let alarm_registry = coordinator.alarm_registry();
    alarm_registry
        .watch(Alarm::EdgeOffline, move || progress.offline(span, clock::boot_now() - began));
    alarm_registry.watch(Alarm::OtherHistory, move || rivals.alarm(clock::boot_now()));
}

/// An edge replica is short of space by the rule for members, which counts free pages and caches.
/// Before it has a database, there are none of those, and no thread `disk` measures for it.
fn watch_disk(coordinator: &Coordinator, options: &NodeOptions) {
    let dir = options.data_dir.clone();
    let min = options.disk_free_min;
    let is_short = AtomicBool::new(false);
    let weak = Arc::downgrade(&coordinator.shared_self());
    coordinator.alarm_registry().watch(Alarm::DiskSpace, move || {
        if let Some(coordinator) = weak.upgrade().filter(|it| it.replica.opened().is_some()) {
            return coordinator.shortage();
        }
        let enough = loans::enough(min, is_short.load(Ordering::Relaxed));
        let free = free_bytes(&dir).ok().filter(|free| *free < enough);
        is_short.store(free.is_some(), Ordering::Relaxed);
        let [free, min] = [free?, min].map(friendly);
        Some(format!("the disk is nearly full: {free} are free, and -disk-min-free is {min}"))
    });
}

struct Following {
    upstream: Upstream,
    options: NodeOptions,
    level_max: FeatureLevel,
    is_metered: bool,
    /// The file that records which cluster this replica follows, and how far.
    marker: Marker,
    rivals: Arc<Rivals>,
    /// This node's own role as a source for other edge replicas.
    source: Arc<Source>,
    hub: Arc<Hub>,
    coordinator: Weak<Coordinator>,
    serve: Box<dyn Fn(NodeHandle) + Send>,
    progress: Arc<Progress>,
    outbox: Option<Arc<Outbox>>,
    replica: Option<EdgeReplica>,
    /// The hash of the last applied entry, if it is known.
    hash: Option<EntryHash>,
    /// Indexes that are not applied yet, each with a moment at which the leader had nothing newer.
    heartbeats: VecDeque<(Index, Instant)>,
    /// The log cannot continue from here, so the next request is for a snapshot.
    is_log_gone: bool,
    /// The cluster that the source has just named as its own, instead of sending the log.
    other_cluster: Option<ClusterId>,
    /// The source is an old copy of the cluster, and an operator has ordered to follow it.
    is_rewinding: bool,
    stalls: u32,
    /// Part of a snapshot may be on disk, which is of no use once the log has caught up.
    may_have_download: bool,
    pause: Duration,
}

fn broken(error: impl ToString) -> FollowError {
    FollowError::Offline(error.to_string())
}

fn invalid() -> FollowError {
    broken("the answer is not that of a Ferrolite node")
}

/// Counts the troubles that may end when the link is back.
fn troubles(Report { edge, .. }: &Report) -> usize {
    let has = |alarm: Alarm| edge.alarms.iter().any(|it| it.name == alarm.row().name);
    let is_behind = edge.state == STOPPED || has(Alarm::EdgeOffline);
    usize::from(is_behind) + usize::from(has(Alarm::OutboxStuck))
}

impl Following {
    fn open(&mut self) -> Result<(), String> {
        let Some(replica) = EdgeReplica::open(&self.options, self.level_max)? else {
            return Ok(());
        };
        let applied = replica.applied().index;
        if let Some(reached) = self.marker.reached_in(replica.cluster()).filter(|it| *it > applied)
        {
            log::error!(target: "edge", "the database has lost the entries after {applied} up to \
                {reached}: it serves nothing until it has fetched the pages that differ");
            replica.close();
            return Ok(());
        }
        self.source.attach(replica.handle().clone());
        self.progress.0.lock().node = Some(replica.handle().clone());
        (self.serve)(replica.handle().clone());
        // Replicas that followed this one before its restart may reconnect in a moment.
        self.source.keep_segments(replica.handle());
        let hash = self.marker.hash_of(replica.applied());
        self.replica = Some(replica);
        self.begin_at_replica(hash);
        Ok(())
    }

    /// Resets the recorded position and the segment cache to the database's last applied entry.
    fn begin_at_replica(&mut self, hash: Option<EntryHash>) {
        self.hash = hash;
        let cluster = self.replica().cluster();
        let at = self.point();
        self.note_position(at);
        self.source.set_cluster(cluster);
        self.source.segment_cache.begin_at(Some(at));
        if self.marker.follow(cluster) {
            self.heartbeats.clear();
        }
        self.progress.0.lock().cluster = Some(cluster);
        if let Some(own) = self.marker.own() {
            self.rivals.set_own(own);
        }
    }

    fn note_position(&self, at: LogPoint) {
        self.progress.0.lock().note_position(at);
        self.marker.note_position(at);
    }

    fn run(mut self) {
        let mut failures = 0;
        while !self.upstream.cancel.is_cancelled() {
            self.replica.iter_mut().for_each(EdgeReplica::reclaim);
            let better_source = self.progress.0.lock().better_source.take();
            if let Some((source, _)) = better_source {
                self.upstream.switch_to(source);
            }
            self.upstream.url().clone_into(&mut self.progress.0.lock().source);
            // The replica may already have moved to the cluster that the scout or the source named.
            let own = self.replica.as_ref().map(EdgeReplica::cluster);
            let wanted = better_source.map(|(_, cluster)| cluster).or(self.other_cluster.take());
            let wanted = wanted.filter(|cluster| Some(*cluster) != own);
            let result = match &self.replica {
                _ if wanted.is_some() => self.take_snapshot(wanted),
                Some(replica) if !self.is_log_gone && !replica.needs_repair() => {
                    self.follow_or_bypass()
                }
                _ => self.take_snapshot(None),
            };
            if let Err(follow_error) = result {
                self.report(follow_error);
                // The next source may still have the log.
                self.is_log_gone = self.stalls >= STALLS_MAX && !self.is_log_gone;
                self.is_rewinding = false;
                self.upstream.rotate();
                failures += 1;
                if failures % self.upstream.sources() == 0 {
                    self.pause = self.upstream.rest(self.pause);
                }
            }
        }
        if let Some(replica) = self.replica {
            replica.close();
        }
    }

    fn report(&self, follow_error: FollowError) {
        let mut state = self.progress.0.lock();
        let text = follow_error.to_text();
        let was_connected = std::mem::take(&mut state.is_connected);
        match follow_error {
            _ if self.upstream.cancel.is_cancelled() => {}
            FollowError::Stopped(_) => {
                // Figures such as the free space differ at each attempt, and are no news.
                let words = |text: &str| text.replace(|it: char| it.is_ascii_digit(), "");
                if state.alarm.replace(text.clone()).is_none_or(|it| words(&it) != words(&text)) {
                    log::error!(target: "edge", "{} cannot be followed: {text}", state.source);
                }
            }
            FollowError::Offline(_) | FollowError::Declined(_)
                if was_connected || state.error.is_none() =>
            {
                log::warn!(target: "edge", "no contact with the source: {text}");
            }
            _ => {}
        }
        state.error = Some(text);
    }

    fn own_report(&mut self) -> Report {
        let (cluster, at) = match self.replica {
            Some(_) => (self.replica().cluster(), self.point()),
            None => (ClusterId::default(), LogPoint::unhashed(LogId::default())),
        };
        let raised = self.coordinator.upgrade().map(|it| it.raised()).unwrap_or_default();
        let alarms = raised
            .into_iter()
            .map(|it| EdgeAlarm { name: it.alarm.row().name.to_owned(), detail: it.detail });
        let is_stopped = self.progress.0.lock().alarm.is_some();
        let edge = Edge {
            id: self.marker.record.id.clone(),
            name: self.options.node_id.clone(),
            version: build_info::VERSION.to_owned(),
            below: self.source.fleet.below(),
            state: if is_stopped { STOPPED } else { FOLLOWING }.to_owned(),
            alarms: alarms.collect(),
            outbox: self.outbox.as_ref().map(|outbox| outbox.counts()),
            ..Edge::default()
        };
        Report { cluster, at, is_metered: self.is_metered, edge }
    }

    fn next_frame(&self, response: &mut impl Read) -> io::Result<Option<(u8, Vec<u8>)>> {
        let frame = frame::read(response)?;
        // These frames do not count as a connection: the source may still refuse to send data.
        let describes = |kind: &u8| [frame::DESCRIPTION, frame::GONE].contains(kind);
        if let Some((_, payload)) = frame.as_ref().filter(|(kind, _)| !describes(kind)) {
            let mut state = self.progress.0.lock();
            state.received_bytes += payload.len() as u64;
            let was_connected = std::mem::replace(&mut state.is_connected, true);
            if !was_connected && state.alarm.is_none() {
                log::info!(target: "edge", "connected to {}", state.source);
                state.error = None;
            }
        }
        Ok(frame)
    }

    fn replica(&mut self) -> &mut EdgeReplica {
        self.replica.as_mut().expect("the log is followed only with a database")
    }

    fn point(&mut self) -> LogPoint {
        LogPoint { id: self.replica().applied(), hash: self.hash }
    }

    fn stalled_at(&self) -> Option<Index> {
        self.replica.as_ref()?.stalled_at()
    }

    /// Follows the log. If the disk twice has no room for an entry, tries a snapshot, which may
    /// fit.
    fn follow_or_bypass(&mut self) -> Result<(), FollowError> {
        let before = self.stalled_at();
        match self.follow_log() {
            Err(FollowError::Stopped(why)) if before.is_some() && before == self.stalled_at() => {
                let both = |it: FollowError| format!("{why}, and {}", it.to_text());
                self.take_snapshot(None).map_err(both).map_err(FollowError::Stopped)
            }
            followed => followed,
        }
    }

    /// Follows one response to its end.
    fn follow_log(&mut self) -> Result<(), FollowError> {
        let mut report = self.own_report();
        report.edge.followers = self.source.fleet.edges();
        let path = format!("{LOG_PATH}?{}", report.query());
        let body = report.body();
        let asked = clock::boot_now();
        let began = Instant::now();
        let mut response = self.upstream.get_with(&path, body.as_deref())?;
        let mut is_source_behind = false;
        let began_at = report.at.id.index;
        let mut adopted = Vec::new();
        let mut is_first = true;
        while let Some((kind, payload)) = self.next_log_frame(&mut response)? {
            if kind == frame::ADOPTED {
                adopted = frame::decode_clusters(&payload);
            } else if kind != frame::GONE && is_first {
                is_first = false;
                self.adopt(std::mem::take(&mut adopted));
            }
            match kind {
                frame::SEGMENT => {
                    self.stalls = 0;
                    if !self.apply(payload)? {
                        return self.meet_old_copy();
                    }
                }
                frame::HEARTBEAT => {
                    let heartbeat = Heartbeat::decode(&payload).ok_or_else(invalid)?;
                    self.rivals.set_paced(heartbeat.is_metered);
                    self.source
                        .is_metered
                        .store(self.is_metered || heartbeat.is_metered, Ordering::Relaxed);
                    // A leader heard after the request must have all that this replica had then.
                    let is_new = heartbeat.age.is_some_and(|age| age < heartbeat.sent_after);
                    is_source_behind = is_new && heartbeat.index < began_at;
                    if heartbeat.index >= began_at {
                        self.on_heartbeat(heartbeat, asked);
                    }
                }
                frame::GONE => {
                    self.is_log_gone = true;
                    self.other_cluster = frame::decode_clusters(&payload).pop();
                }
                frame::RETRY => self.on_retry_order(&String::from_utf8_lossy(&payload)),
                frame::DIFFERS => return self.meet_old_copy(),
                _ => {}
            }
            let is_fresh = self.note_freshness();
            let is_called_away = self.progress.0.lock().better_source.is_some();
            if self.replica().needs_repair() || is_called_away || self.is_log_gone {
                return Ok(());
            }
            // Reconnect to report a recovery, which on a metered link would otherwise take minutes.
            let may_have_recovered = is_fresh && self.is_metered && troubles(&report) > 0;
            if may_have_recovered && troubles(&self.own_report()) < troubles(&report) {
                return Ok(());
            }
        }
        let age = self.replica().handle().shared().leader_silence();
        let is_fresh = age.is_some_and(|age| age < SOURCE_AGE_MAX + pace(self.is_metered).0);
        let is_stuck = !is_fresh && self.replica().applied().index == began_at;
        match began.elapsed() {
            _ if self.is_log_gone => {}
            // A source that is about to stop ends its responses at once.
            time if time < PAUSE_MIN => return Err(broken("the source has ended its answer")),
            time if is_source_behind && time > SOURCE_AGE_MAX => return self.meet_old_copy(),
            // Behind a single URL, a new connection may lead to another member.
            _ if is_stuck => self.upstream.rotate(),
            _ => {}
        }
        Ok(())
    }

    fn next_log_frame(
        &mut self,
        response: &mut Answer,
    ) -> Result<Option<(u8, Vec<u8>)>, FollowError> {
        let mut counted = response.take(u64::MAX);
        let frame = self.next_frame(&mut counted);
        if frame.as_ref().is_err_and(|it| it.kind() == io::ErrorKind::OutOfMemory) {
            self.bypass_large_segment();
            return Ok(None);
        }
        let received = u64::MAX - counted.limit();
        self.stalls += u32::from(frame.is_err() && received > STALL_BYTES_MIN);
        frame.map_err(broken)
    }

    fn bypass_large_segment(&mut self) {
        log::warn!(target: "edge", "a write is too large for this node's memory, so it takes a snapshot");
        self.is_log_gone = true;
    }

    fn on_retry_order(&self, order: &str) {
        let is_meant = order.split_once(' ').is_none_or(|(_, name)| name == self.options.node_id);
        if self.source.pass_on(order) && is_meant {
            self.outbox.iter().for_each(|outbox| outbox.retry_soon());
        }
    }

    /// Records the clusters whose edge replicas the source takes over (`-adopt-edges`).
    fn adopt(&mut self, clusters: Vec<ClusterId>) {
        self.marker.adopt(&clusters);
        self.source.adopt(clusters.clone());
        self.rivals.set_adopted(clusters);
    }

    /// Handles a source with this cluster's ID but another log: rewinds if ordered to, or fails.
    fn meet_old_copy(&mut self) -> Result<(), FollowError> {
        let cluster = self.replica().cluster();
        let index = self.replica().applied().index;
        if self.marker.record.adopted.contains(&cluster) {
            self.is_log_gone = true;
            self.is_rewinding = true;
            return Ok(());
        }
        Err(self.stop_at_other_history(format!(
            "its log lacks the entry that this replica has applied at index {index}, as after the \
             return of an old copy of its directory. To follow it, start its members with \
             -adopt-edges=own"
        )))
    }

    fn stop_at_other_history(&mut self, why: String) -> FollowError {
        self.progress.0.lock().other_history_met = Some(clock::boot_now());
        FollowError::Stopped(why)
    }

    /// Applies the new entries of a segment. Returns false if it contradicts this replica's log.
    fn apply(&mut self, bytes: Vec<u8>) -> Result<bool, FollowError> {
        let segment_bytes = bytes.len() as u64;
        let segment = Segment::open_unnamed(bytes).map_err(broken)?;
        let head = &segment.head;
        let at = self.point();
        let before = LogPoint { id: head.name.before, hash: head.before_hash };
        if head.name.cluster != self.replica().cluster() || before.id.index > at.id.index {
            return Err(invalid());
        }
        let mut entries = segment.entries_below(LONG_BYTES as u64).map_err(broken)?;
        if entries.is_none() {
            let bytes_max = frame::bytes_max().saturating_sub(segment_bytes);
            entries = segment.entries_below(bytes_max).map_err(broken)?;
        }
        let Some(mut entries) = entries else {
            self.bypass_large_segment();
            return Ok(true);
        };
        let known = entries.partition_point(|entry| entry.id.index <= at.id.index);
        if entries[..known].last().map_or(before, LogPoint::of).contradicts(at) {
            return Ok(false);
        }
        entries.drain(..known);
        debug_assert!(
            entries.first().is_none_or(|first| first.id.index == at.id.index.next()),
            "entries are applied without a gap, each once"
        );
        let applied = self.replica().apply(&entries, &head.skips(), &head.cancelled, &head.digests);
        if self.replica().take_lack_of_memory() {
            self.bypass_large_segment();
        }
        if self.replica().applied() != head.name.last || self.replica().needs_repair() {
            let last = self.replica().applied();
            let hash = entries.iter().find(|entry| entry.id == last).map(EntryHash::of);
            self.begin_at_replica(hash.or(at.hash.filter(|_| at.id == last)));
            return applied.map(|()| true).map_err(FollowError::Stopped);
        }
        self.hash = Some(head.name.hash);
        self.note_position(LogPoint { id: head.name.last, hash: self.hash });
        let name = head.name.clone();
        let encoded = Encoded::new(self.replica().handle(), &name, segment.into_bytes());
        self.source.segment_cache.push(encoded);
        applied.map(|()| true).map_err(FollowError::Stopped)
    }

    fn on_heartbeat(
        &mut self,
        Heartbeat { index, sent_after, age, .. }: Heartbeat,
        asked: Instant,
    ) {
        self.progress.0.lock().source_index = index;
        // Counting from `asked` ignores the network delay, so the data never seem too fresh.
        let sent = (asked + sent_after).min(clock::boot_now());
        if let Some(moment) = age.and_then(|age| sent.checked_sub(age)) {
            self.rivals.hear_own(index, moment);
            self.heartbeats.retain(|(earlier, _)| *earlier < index);
            self.heartbeats.truncate(HEARTBEATS_MAX - 1);
            self.heartbeats.push_back((index, moment));
        }
    }

    /// Updates the data's age from heartbeats whose index is applied. Returns whether any was.
    fn note_freshness(&mut self) -> bool {
        if self.replica().needs_repair() {
            return false;
        }
        // Heartbeats also come while no entry does.
        self.replica().reclaim();
        let applied = self.replica().applied().index;
        let waiting = self.heartbeats.len();
        debug_assert!(
            self.heartbeats.iter().is_sorted_by_key(|(index, _)| index),
            "heartbeats wait in the order of their indexes"
        );
        while let Some((_, moment)) = self.heartbeats.pop_front_if(|(index, _)| *index <= applied) {
            self.replica().note_fresh_at(moment);
            self.pause = PAUSE_MIN;
            let mut state = self.progress.0.lock();
            state.error = None;
            state.pages = None;
            if std::mem::take(&mut self.may_have_download) {
                Download::discard(&self.options.data_dir);
            }
            state.other_history_met.take_if(|met| moment >= *met);
            if state.other_history_met.is_none() && state.alarm.is_some() {
                state.alarm = None;
                log::info!(target: "edge", "following {} again", state.source);
            }
        }
        self.heartbeats.len() < waiting
    }
}

impl FollowError {
    pub(super) fn to_text(&self) -> String {
        let (FollowError::Offline(text) | FollowError::Declined(text) | FollowError::Stopped(text)) =
            self;
        text.clone()
    }
}
