//! The thread `follow` of an edge replica: asks a source for the log or for a snapshot, applies
//! what arrives, and turns to the next source when something fails.

use super::download::Download;
use super::encoded::Encoded;
use super::frame::{self, Description, Heartbeat};
use super::log_stream::pace;
use super::marker::Marker;
use super::progress::Progress;
use super::upstream::{Trouble, Upstream};
use super::{LOG_PATH, Report, SNAPSHOT_PATH, Source};
use crate::backup::continuous::Segment;
use crate::client::Answer;
use crate::command::FeatureLevel;
use crate::config::build_info;
use crate::coordinator::Coordinator;
use crate::db::{Incoming, SnapshotHeader};
use crate::node::edge::{self, EdgeReplica};
use crate::node::epoch::{EntryHash, Mark};
use crate::node::spawn::spawn_critical;
use crate::node::{NodeHandle, NodeOptions};
use crate::sys::cancel::Cancel;
use crate::sys::{clock, random};
use crate::telemetry::alarms::Alarm;
use raft::Index;
use std::collections::VecDeque;
use std::io::Read;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// After all sources have failed. It doubles, and a random part spreads the return of a fleet.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(10);
const METERED_PAUSE_MAX: Duration = Duration::from_secs(300);
/// If a source has brought no news for so long, the next one may know more.
const SOURCE_AGE_MAX: Duration = Duration::from_secs(5);
/// If so many answers in a row break so deep within a segment, it is too large for the link. The
/// pages that differ are fetched instead, because that transfer can be resumed.
const STALLS_MAX: u32 = 3;
const STALL_BYTES_MIN: u64 = 64 * 1024;
/// Heartbeats that wait until their index is applied.
const HEARTBEATS_MAX: usize = 16;

/// The running thread.
pub struct Follower {
    cancel: Cancel,
    join: JoinHandle<()>,
}

impl Follower {
    /// Opens the database if there is one. `serve` is called once, when there is.
    ///
    /// # Errors
    /// The directory cannot be used.
    pub fn start(
        upstream: Upstream,
        (options, level_max, is_metered): (NodeOptions, FeatureLevel, bool),
        coordinator: &Coordinator,
        source: Arc<Source>,
        serve: Box<dyn Fn(NodeHandle) + Send>,
    ) -> Result<Follower, String> {
        let marker = Marker::open(&options.data_dir).map_err(|error| error.to_string())?;
        let (progress, cancel) = (Arc::new(Progress::default()), upstream.cancel.clone());
        upstream.url().clone_into(&mut progress.0.lock().source);
        coordinator.replica.attach_edge(Arc::clone(&progress) as _);
        coordinator.services.show(Arc::clone(&progress) as _, Alarm::EdgeStopped);
        let (replica, hash, heartbeats) = (None, None, VecDeque::new());
        let mut thread = Following {
            upstream,
            options,
            level_max,
            is_metered,
            marker,
            source,
            serve,
            progress,
            replica,
            hash,
            heartbeats,
            is_log_gone: false,
            stalls: 0,
            may_have_download: true,
            pause: PAUSE_MIN,
        };
        thread.open()?;
        let join = spawn_critical("follow", move || thread.run()).map_err(|it| it.to_string())?;
        Ok(Follower { cancel, join })
    }

    pub fn stop(self) {
        self.cancel.cancel();
        let _ = self.join.join();
    }
}

struct Following {
    upstream: Upstream,
    options: NodeOptions,
    level_max: FeatureLevel,
    is_metered: bool,
    marker: Marker,
    source: Arc<Source>,
    serve: Box<dyn Fn(NodeHandle) + Send>,
    progress: Arc<Progress>,
    replica: Option<EdgeReplica>,
    /// Of the last applied entry, if it is known.
    hash: Option<EntryHash>,
    /// Each index, with the moment at which the leader had nothing newer.
    heartbeats: VecDeque<(Index, Instant)>,
    is_log_gone: bool,
    stalls: u32,
    /// Part of a snapshot may be on disk, which is of no use once the log has caught up.
    may_have_download: bool,
    pause: Duration,
}

fn broken(error: impl ToString) -> Trouble {
    Trouble::Offline(error.to_string())
}

fn on_disk(error: impl std::fmt::Display) -> Trouble {
    Trouble::Stopped(format!("a snapshot cannot be stored: {error}"))
}

fn invalid() -> Trouble {
    broken("the answer is not that of a Ferrolite node")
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
            return edge::begin_snapshot_with_database(&self.options.data_dir);
        }
        self.source.attach(replica.handle().clone());
        self.progress.0.lock().node = Some(replica.handle().clone());
        (self.serve)(replica.handle().clone());
        // Those that followed it before its restart may be back in a moment.
        self.source.keep_segments(replica.handle());
        let hash = self.marker.hash_of(replica.applied());
        self.replica = Some(replica);
        self.begin_at_replica(hash)
    }

    /// The database does not continue the segments before it.
    fn begin_at_replica(&mut self, hash: Option<EntryHash>) -> Result<(), String> {
        self.hash = hash;
        let (cluster, at) = (self.replica().cluster(), self.mark());
        self.marker.note_position(at);
        self.source.set_cluster(cluster);
        self.source.recent.begin_at(Some(at));
        if self.marker.follow(cluster).map_err(|error| error.to_string())? {
            self.heartbeats.clear();
        }
        Ok(())
    }

    fn run(mut self) {
        let mut failures = 0;
        while !self.upstream.cancel.is_cancelled() {
            self.upstream.url().clone_into(&mut self.progress.0.lock().source);
            let result = match &self.replica {
                Some(replica) if !self.is_log_gone && !replica.needs_repair() => self.follow_log(),
                _ => self.take_snapshot(),
            };
            if let Err(trouble) = result {
                self.report(trouble);
                // The next source may still have the log.
                self.is_log_gone = self.stalls >= STALLS_MAX && !self.is_log_gone;
                self.upstream.rotate();
                failures += 1;
                if failures % self.upstream.sources() == 0 {
                    self.rest();
                }
            }
        }
        self.replica.into_iter().for_each(EdgeReplica::close);
    }

    fn report(&self, trouble: Trouble) {
        let mut state = self.progress.0.lock();
        let (text, was_connected) = (trouble.to_text(), std::mem::take(&mut state.is_connected));
        match trouble {
            _ if self.upstream.cancel.is_cancelled() => {}
            Trouble::Stopped(_) if state.alarm.replace(text.clone()).as_ref() != Some(&text) => {
                log::error!(target: "edge", "{} cannot be followed: {text}", state.source);
            }
            Trouble::Offline(_) if was_connected || state.error.is_none() => {
                log::warn!(target: "edge", "no contact with the source: {text}");
            }
            _ => {}
        }
        state.error = Some(text);
    }

    fn rest(&mut self) {
        let share = 0.5 + (random::u64().unwrap_or(0) % 1000) as f64 / 2000.0;
        self.upstream.cancel.sleep(self.pause.mul_f64(share));
        self.pause =
            (2 * self.pause).min(if self.is_metered { METERED_PAUSE_MAX } else { PAUSE_MAX });
    }

    fn next_frame(&self, answer: &mut impl Read) -> Result<Option<(u8, Vec<u8>)>, Trouble> {
        let frame = frame::read(answer).map_err(broken)?;
        // A source that only describes itself may still refuse all else.
        if let Some((_, payload)) = frame.as_ref().filter(|(kind, _)| *kind != frame::DESCRIPTION) {
            let mut state = self.progress.0.lock();
            state.received_bytes += payload.len() as u64;
            if !std::mem::replace(&mut state.is_connected, true) && state.alarm.is_none() {
                log::info!(target: "edge", "connected to {}", state.source);
                state.error = None;
            }
        }
        Ok(frame)
    }

    // ---- the log

    fn replica(&mut self) -> &mut EdgeReplica {
        self.replica.as_mut().expect("the log is followed only with a database")
    }

    fn mark(&mut self) -> Mark {
        Mark { id: self.replica().applied(), hash: self.hash }
    }

    /// Follows one answer to its end.
    fn follow_log(&mut self) -> Result<(), Trouble> {
        let report = Report {
            cluster: self.replica().cluster(),
            at: self.mark(),
            id: self.marker.id.clone(),
            name: self.options.node_id.clone(),
            version: build_info::VERSION.to_owned(),
            is_metered: self.is_metered,
            below: self.source.fleet.below(),
            client: None,
        };
        let (asked, began) = (clock::boot_now(), Instant::now());
        let mut answer = self.upstream.get(&format!("{LOG_PATH}?{}", report.query()))?;
        let (mut is_source_behind, began_at) = (false, report.at.id.index);
        while let Some((kind, payload)) = self.next_log_frame(&mut answer)? {
            match kind {
                frame::SEGMENT => {
                    self.stalls = 0;
                    self.apply(payload)?;
                }
                frame::HEARTBEAT => {
                    let heartbeat = Heartbeat::decode(&payload).ok_or_else(invalid)?;
                    // What this replica had before it asked, the leader must have had afterwards.
                    let is_new = heartbeat.age.is_some_and(|age| age < heartbeat.sent_after);
                    is_source_behind = is_new && heartbeat.index < began_at;
                    if heartbeat.index >= began_at {
                        self.hear(heartbeat, asked);
                    }
                }
                frame::GONE => self.is_log_gone = true,
                frame::DIFFERS => return Err(self.other_history()),
                _ => {}
            }
            self.note_freshness();
            if self.replica().needs_repair() {
                return Ok(());
            }
        }
        let age = self.replica().handle().shared().leader_silence();
        let is_fresh = age.is_some_and(|age| age < SOURCE_AGE_MAX + pace(self.is_metered).0);
        let is_stuck = !is_fresh && self.replica().applied().index == began_at;
        match began.elapsed() {
            _ if self.is_log_gone => {}
            // A source that is about to stop ends its answers at once.
            time if time < PAUSE_MIN => return Err(broken("the source has ended its answer")),
            time if is_source_behind && time > SOURCE_AGE_MAX => return Err(self.other_history()),
            // Behind a single URL, a new connection may lead to another member.
            _ if is_stuck => self.upstream.rotate(),
            _ => {}
        }
        Ok(())
    }

    fn next_log_frame(&mut self, answer: &mut Answer) -> Result<Option<(u8, Vec<u8>)>, Trouble> {
        let mut counted = answer.take(u64::MAX);
        let frame = self.next_frame(&mut counted);
        self.stalls += u32::from(frame.is_err() && u64::MAX - counted.limit() > STALL_BYTES_MIN);
        frame
    }

    fn other_history(&mut self) -> Trouble {
        Trouble::Stopped(format!(
            "its log lacks the entry that this replica has applied at index {}, as after the \
             return of an old copy of its directory. To follow it, start with an empty directory",
            self.replica().applied().index
        ))
    }

    fn apply(&mut self, bytes: Vec<u8>) -> Result<(), Trouble> {
        let segment = Segment::open_unnamed(bytes).map_err(broken)?;
        let (head, at) = (&segment.head, self.mark());
        let before = Mark { id: head.name.before, hash: head.before_hash };
        if head.name.cluster != self.replica().cluster() || before.id.index > at.id.index {
            return Err(invalid());
        }
        let entries = segment.entries().and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let mut entries = entries.map_err(broken)?;
        let known = entries.partition_point(|entry| entry.id.index <= at.id.index);
        if entries[..known].last().map_or(before, Mark::of).contradicts(at) {
            return Err(self.other_history());
        }
        entries.drain(..known);
        let applied = self.replica().apply(&entries, &head.skipped, &head.cancelled, &head.digests);
        if self.replica().applied() != head.name.last || self.replica().needs_repair() {
            let last = self.replica().applied();
            let hash = entries.iter().find(|entry| entry.id == last).map(EntryHash::of);
            self.begin_at_replica(hash.or(at.hash.filter(|_| at.id == last)))
                .map_err(Trouble::Stopped)?;
            return applied.map_err(Trouble::Stopped);
        }
        self.hash = Some(head.name.hash);
        self.marker.note_position(Mark { id: head.name.last, hash: self.hash });
        let name = head.name.clone();
        let encoded = Encoded::new(self.replica().handle(), &name, segment.into_bytes());
        self.source.recent.push(encoded);
        applied.map_err(Trouble::Stopped)
    }

    fn hear(&mut self, Heartbeat { index, sent_after, age }: Heartbeat, asked: Instant) {
        self.progress.0.lock().source_index = index;
        // The source cannot have got the request before it was sent.
        let sent = (asked + sent_after).min(clock::boot_now());
        if let Some(moment) = age.and_then(|age| sent.checked_sub(age)) {
            self.heartbeats.retain(|(earlier, _)| *earlier < index);
            self.heartbeats.truncate(HEARTBEATS_MAX - 1);
            self.heartbeats.push_back((index, moment));
        }
    }

    fn note_freshness(&mut self) {
        if self.replica().needs_repair() {
            return;
        }
        let applied = self.replica().applied().index;
        while let Some((_, moment)) = self.heartbeats.pop_front_if(|(index, _)| *index <= applied) {
            self.replica().note_fresh_at(moment);
            self.pause = PAUSE_MIN;
            let mut state = self.progress.0.lock();
            (state.error, state.pages) = (None, None);
            if std::mem::take(&mut self.may_have_download) {
                Download::discard(&self.options.data_dir);
            }
            if state.alarm.take().is_some() {
                log::info!(target: "edge", "following {} again", state.source);
            }
        }
    }

    // ---- snapshots

    /// Goes on as long as the source answers, until a snapshot is installed.
    fn take_snapshot(&mut self) -> Result<(), Trouble> {
        let dir = self.options.data_dir.clone();
        let mut answer = self.upstream.get(SNAPSHOT_PATH)?;
        let mut description = self.read_description(&mut answer)?;
        self.next_frame(&mut answer)?;
        let bytes = description.pages * u64::from(description.page_bytes);
        Download::check_space(&dir, bytes, self.options.disk_free_min).map_err(on_disk)?;
        self.may_have_download = true;
        let Description { index, pages, .. } = description;
        if self.progress.0.lock().pages.is_none() {
            log::info!(target: "edge", "taking a snapshot of {pages} pages, at about index {index}");
        }
        loop {
            let download = Download::open(&dir, description.page_bytes).map_err(on_disk)?;
            let from = download.pages().map_err(on_disk)?;
            self.progress.0.lock().pages = Some((from.min(description.pages), description.pages));
            if from < description.pages {
                let answer = self.upstream.get(&format!("{SNAPSHOT_PATH}?from={from}"))?;
                self.receive(answer, &download, &mut description)?;
            }
            let key = random::u128().map_err(on_disk)?;
            let hashes = download.hashes(key, description.pages).map_err(on_disk)?;
            let answer = self.upstream.post(&format!("{SNAPSHOT_PATH}?key={key:x}"), &hashes)?;
            if let Some((checksum, meta)) = self.receive(answer, &download, &mut description)? {
                if (meta.cluster, meta.applied.index) != (description.cluster, description.index) {
                    return Err(invalid());
                }
                return self
                    .install(download.finish(&meta, checksum).map_err(on_disk)?, &description);
            }
            self.upstream.cancel.sleep(PAUSE_MIN);
        }
    }

    /// Reads the first frame of an answer, and fails unless this replica may become that database.
    fn read_description(&self, answer: &mut Answer) -> Result<Description, Trouble> {
        let frame = self.next_frame(answer)?.filter(|(kind, _)| *kind == frame::DESCRIPTION);
        let found = frame.and_then(|(_, it)| Description::decode(&it)).ok_or_else(invalid)?;
        if let Some(own) = self.marker.objection(found.cluster, found.epoch.as_ref()) {
            return Err(Trouble::Stopped(format!(
                "it belongs to cluster {}, which is not cluster {own} and was not restored or \
                 recovered from it. To follow it, start with an empty directory",
                found.cluster
            )));
        }
        // Below it, `-fk` is not in the log. A new cluster is there for a moment.
        if found.level < FeatureLevel::SECOND {
            return Err(broken("edge replicas need a cluster at feature level 2 or higher"));
        }
        edge::check_level(found.level, self.level_max).map_err(Trouble::Stopped)?;
        edge::check_extensions(found.extensions.as_ref().ok_or_else(invalid)?)
            .map_err(Trouble::Stopped)?;
        let same = self.replica.as_ref().filter(|replica| replica.cluster() == found.cluster);
        match same.map(|it| it.applied().index).max(self.marker.reached_in(found.cluster)) {
            Some(own) if found.index < own => Err(broken("the source is behind this replica")),
            _ => Ok(found),
        }
    }

    /// Stores the pages of an answer. Gives checksum and header if they complete a snapshot.
    fn receive(
        &self,
        mut answer: Answer,
        download: &Download<'_>,
        description: &mut Description,
    ) -> Result<Option<([u8; 32], SnapshotHeader)>, Trouble> {
        *description = self.read_description(&mut answer)?;
        if description.page_bytes != download.page_bytes {
            return Ok(None);
        }
        while let Some((kind, payload)) = self.next_frame(&mut answer)? {
            if kind == frame::PAGES {
                let end = download.store(&payload, description.pages).map_err(on_disk)?;
                self.progress.0.lock().pages = Some((end, description.pages));
            } else if kind == frame::END {
                let (checksum, header) = payload.split_first_chunk().ok_or_else(invalid)?;
                return Ok(Some((*checksum, SnapshotHeader::decode(header).ok_or_else(invalid)?)));
            }
        }
        Ok(None)
    }

    fn install(&mut self, incoming: Incoming, description: &Description) -> Result<(), Trouble> {
        let (dir, applied) = (&self.options.data_dir, incoming.applied());
        // Those that follow this replica must be able to tell a successor from a stranger too.
        description.epoch.iter().try_for_each(|epoch| epoch.write(dir)).map_err(on_disk)?;
        match &mut self.replica {
            Some(replica) => replica.install(incoming, description.cluster),
            None => {
                edge::place(incoming, dir).map_err(on_disk)?;
                self.open().map_err(Trouble::Stopped)?;
                self.replica.as_ref().ok_or_else(|| on_disk("it is damaged"))?;
            }
        }
        self.begin_at_replica(description.hash).map_err(Trouble::Stopped)?;
        log::info!(target: "edge", "installed a snapshot up to {applied}");
        (self.is_log_gone, self.stalls) = (false, 0);
        let mut state = self.progress.0.lock();
        (state.pages, state.snapshots) = (None, state.snapshots + 1);
        Ok(())
    }
}

impl Trouble {
    fn to_text(&self) -> String {
        let (Trouble::Offline(text) | Trouble::Stopped(text)) = self;
        text.clone()
    }
}
