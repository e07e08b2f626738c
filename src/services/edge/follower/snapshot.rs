//! How the thread `follow` takes a snapshot, which may be of another history.

use super::{Following, PAUSE_MIN, SOURCE_AGE_MAX, broken, invalid};
use crate::edge::SNAPSHOT_PATH;
use crate::edge::download::Download;
use crate::edge::frame::{self, Description};
use crate::edge::log_stream::pace;
use crate::edge::report::{FOLLOWING, SNAPSHOT};
use crate::edge::rivals::RivalStatus;
use crate::edge::upstream::{FollowError, Upstream};
use ferrolite_base::sys::machine::{disk, sparse};
use ferrolite_base::sys::{clock, durable, random};
use ferrolite_replica::node::edge;
use ferrolite_replica::node::history::epoch::{self, Epoch};
use ferrolite_replica::node::startup::open::DATABASE_FILE;
use ferrolite_sql::{Incoming, SnapshotHeader};
use ferrolite_transport::client::Answer;
use raft::ClusterId;
use std::ops::Range;
use std::time::{Duration, Instant};

/// Behind a load balancer, so often a request for a snapshot tries to reach a source that fits.
/// The count is drawn. With a fixed one, each round could begin at the same source that does not.
const ATTEMPTS: Range<u64> = 3..6;

fn on_disk(error: impl std::fmt::Display) -> FollowError {
    FollowError::Stopped(format!("a snapshot cannot be stored: {error}"))
}

fn has_left(cluster: ClusterId) -> FollowError {
    FollowError::Declined(format!("it no longer leads to cluster {cluster}"))
}

impl Following {
    /// Goes on as long as the source responds, until a snapshot is installed. If another history is
    /// `wanted`, any but the own one is considered.
    pub(super) fn take_snapshot(&mut self, wanted: Option<ClusterId>) -> Result<(), FollowError> {
        let dir = self.options.data_dir.clone();
        let mut report = self.own_report();
        if report.edge.state == FOLLOWING {
            SNAPSHOT.clone_into(&mut report.edge.state);
        }
        // A relay has just reported its followers, which this report would replace.
        let query = if self.is_log_gone { String::new() } else { format!("?{}", report.query()) };
        let mut description = self.retry_declined(|this| {
            let asked = clock::boot_now();
            let mut response = this.upstream.get(&format!("{SNAPSHOT_PATH}{query}"))?;
            let found = this.read_description(&mut response, None)?;
            let own = this.rivals.with_own(|own| own.cluster);
            if let Some(wanted) = wanted.filter(|_| own == Some(found.cluster)) {
                // Its own cluster is behind this URL too, so the next round comes soon.
                this.pause = this.pause.min(2 * pace(this.is_metered).0);
                return Err(has_left(wanted));
            }
            this.next_frame(&mut response).map_err(broken)?;
            this.check_history(&found, asked)?;
            this.check_fitness(&found).map(|()| found.keeping_ancestors(Epoch::read_any(&dir)))
        })?;
        SNAPSHOT.clone_into(&mut report.edge.state);
        let (room, has_room_for_own) = self.make_room(&description)?;
        self.may_have_download = true;
        let Description { index, pages, .. } = description;
        if self.progress.0.lock().pages.is_none() {
            log::info!(target: "edge", "taking a snapshot of {pages} pages, at about index {index}");
        }
        loop {
            let download = Download::open(&dir, description.page_bytes, room).map_err(on_disk)?;
            if has_room_for_own {
                download.copy_own_pages(description.pages).map_err(on_disk)?;
            }
            let from = download.pages().map_err(on_disk)?;
            self.progress.0.lock().pages = Some((from.min(description.pages), description.pages));
            if from < description.pages {
                let path = format!("{SNAPSHOT_PATH}?from={from}&{}", report.query());
                self.fetch(&download, &mut description, |upstream| upstream.get(&path))?;
            }
            let key = random::u128().map_err(on_disk)?;
            let hashes = download.hashes(key, description.pages).map_err(on_disk)?;
            let path = format!("{SNAPSHOT_PATH}?key={key:x}");
            let ask = |upstream: &mut Upstream| upstream.post(&path, &hashes);
            if let Some((checksum, meta)) = self.fetch(&download, &mut description, ask)? {
                if (meta.cluster, meta.applied.index) != (description.cluster, description.index) {
                    return Err(invalid());
                }
                return self
                    .install(download.finish(&meta, checksum).map_err(on_disk)?, &description);
            }
            self.upstream.cancel.sleep(PAUSE_MIN);
        }
    }

    /// Returns what the download may take on the disk, and whether that is enough to begin with the
    /// own pages. Those may lie where the snapshot has holes.
    fn make_room(&mut self, found: &Description) -> Result<(u64, bool), FollowError> {
        let dir = self.options.data_dir.clone();
        let room_for = |data_bytes| sparse::room_for(&dir, found.bytes(), data_bytes);
        let stored = Download::stored_bytes(&dir);
        let mut room_with = |bytes: u64| {
            stored.saturating_add(match &mut self.replica {
                Some(replica) => replica.make_room(bytes.saturating_sub(stored)),
                // Without a database, no space comes back afterwards.
                None => disk::free_bytes(&dir)
                    .unwrap_or(u64::MAX)
                    .saturating_sub(self.options.disk_free_min),
            })
        };
        let needed = room_for(found.data_bytes);
        let room = room_with(needed);
        if room >= needed {
            let with_own = room_for(found.data_bytes.saturating_add(Download::own_bytes(&dir)));
            let room = room_with(with_own).max(room);
            // No file outgrows its whole size by more than the file system's own blocks.
            return Ok((if room >= found.bytes() { u64::MAX } else { room }, room >= with_own));
        }
        let (needed, spare) = (needed - stored, room - stored);
        let mut text = format!(
            "it needs {needed} more bytes, and the disk has {spare} to spare (-disk-min-free)"
        );
        // A database that has lost entries is out of service, but is still a copy of the data.
        if self.replica.is_none() && dir.join(DATABASE_FILE).exists() {
            // A leader lasts only while a quorum follows it, here at least two voters.
            let age_max = SOURCE_AGE_MAX + self.rivals.interval();
            if found.voters >= 2 && found.leader_age.is_some_and(|age| age < age_max) {
                edge::begin_snapshot_with_database(&dir).map_err(on_disk)?;
                return self.make_room(found);
            }
            text += "; the old database stays until two voters are known to be up to date";
        }
        Err(on_disk(text))
    }

    /// Repeats a request on new connections while sources decline it.
    fn retry_declined<T>(
        &mut self,
        mut ask: impl FnMut(&mut Self) -> Result<T, FollowError>,
    ) -> Result<T, FollowError> {
        let more = random::u64().unwrap_or(0) % (ATTEMPTS.end - ATTEMPTS.start);
        for _ in 1..ATTEMPTS.start + more {
            match ask(self) {
                Err(FollowError::Declined(_)) => self.upstream.reconnect(),
                response => return response,
            }
        }
        ask(self)
    }

    /// Reads the first frame of a response, which must be of the `wanted` cluster if there is one.
    fn read_description(
        &self,
        response: &mut Answer,
        wanted: Option<ClusterId>,
    ) -> Result<Description, FollowError> {
        let frame = self.next_frame(response).map_err(broken)?;
        let frame = frame.filter(|(kind, _)| *kind == frame::DESCRIPTION);
        let found = frame.and_then(|(_, it)| Description::decode(&it)).ok_or_else(invalid)?;
        wanted.filter(|it| *it != found.cluster).map_or(Ok(found), |it| Err(has_left(it)))
    }

    /// Fails unless this replica may follow that history.
    fn check_history(&mut self, found: &Description, asked: Instant) -> Result<(), FollowError> {
        let verdict = self.rivals.judge(found, self.upstream.url(), asked);
        let other = found.cluster;
        let own = self.rivals.with_own(|own| own.cluster).unwrap_or_default();
        let outranked = || {
            format!(
                "it belongs to cluster {other}, and this replica's cluster {own} takes precedence. \
                 It moves there if the leader of its own stays silent"
            )
        };
        if matches!(verdict, RivalStatus::Outranked(_)) {
            // Its own cluster gets many chances to respond.
            self.pause = self.pause.min(2 * pace(self.is_metered).0);
        }
        match verdict {
            RivalStatus::Follow => Ok(()),
            RivalStatus::Unproven => Err(FollowError::Declined(format!(
                "it belongs to cluster {other}, and has not heard from a leader of that lately"
            ))),
            RivalStatus::Outranked(false) => Err(broken(outranked())),
            RivalStatus::Outranked(true) => Err(self.stop_at_other_history(outranked())),
            RivalStatus::Stranger => Err(self.stop_at_other_history(format!(
                "it belongs to cluster {other}, which is not cluster {own} and was not restored or \
                 recovered from it. To follow it, start its members with -adopt-edges={own}"
            ))),
        }
    }

    /// Fails unless this replica can become that database.
    fn check_fitness(&self, found: &Description) -> Result<(), FollowError> {
        // Below it, `-fk` is not in the log. A new cluster is there for a moment.
        if !found.level.logs_settings() {
            return Err(broken("edge replicas need a cluster at feature level 2 or higher"));
        }
        edge::check_level(found.level, self.level_max).map_err(FollowError::Stopped)?;
        edge::check_extensions(found.extensions.as_ref().ok_or_else(invalid)?)
            .map_err(FollowError::Stopped)?;
        let same = self.replica.as_ref().filter(|replica| replica.cluster() == found.cluster);
        let age_max = SOURCE_AGE_MAX + self.rivals.interval();
        let is_within = |span: Duration| found.leader_age.is_some_and(|age| age < span + age_max);
        // A relay that is late may have a log which its cluster has abandoned.
        let own_age =
            self.rivals.own_heard().map(|at| clock::boot_now().saturating_duration_since(at));
        let age_allowed = own_age.or(self.marker.record.has_rewound.then_some(Duration::ZERO));
        let is_sound = same.is_some_and(|it| !it.needs_repair());
        if is_sound && age_allowed.is_some_and(|it| !is_within(it)) {
            return Err(FollowError::Declined(
                "it has not heard from the leader lately".to_owned(),
            ));
        }
        let is_ordered_back = found.adopted.contains(&found.cluster) && is_within(Duration::ZERO);
        // Without a sound database it follows no log, which would show an old copy for what it is.
        let may_go_back = is_ordered_back && (self.is_rewinding || !is_sound);
        let own = same.map(|it| it.applied().index).max(self.marker.reached_in(found.cluster));
        match !may_go_back && own.is_some_and(|own| found.index < own || self.is_rewinding) {
            true => Err(FollowError::Declined("the source is behind this replica".to_owned())),
            false => Ok(()),
        }
    }

    /// Asks for pages, and stores them. Gives checksum and header if they complete a snapshot.
    fn fetch(
        &mut self,
        download: &Download<'_>,
        description: &mut Description,
        ask: impl Fn(&mut Upstream) -> Result<Answer, FollowError>,
    ) -> Result<Option<([u8; 32], SnapshotHeader)>, FollowError> {
        let wanted = Some(description.cluster);
        let mut response = None;
        *description = self.retry_declined(|this| {
            let response = response.insert(ask(&mut this.upstream)?);
            let found = this.read_description(response, wanted)?;
            this.check_fitness(&found).map(|()| found.keeping_ancestors(description.epoch.clone()))
        })?;
        let mut response = response.expect("it has a description");
        if description.page_bytes != download.page_bytes {
            return Ok(None);
        }
        while let Some((kind, payload)) = self.next_frame(&mut response).map_err(broken)? {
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

    fn install(
        &mut self,
        incoming: Incoming,
        description: &Description,
    ) -> Result<(), FollowError> {
        let dir = &self.options.data_dir;
        let applied = incoming.applied();
        // Behind a relay, only the order shows that this may be an old copy of the own cluster.
        let moved = self.rivals.with_own(|own| match own.cluster == description.cluster {
            true => description.adopted.contains(&own.cluster).then_some((own.cluster, false)),
            false => Some((own.cluster, own.is_continued_by(description))),
        });
        // Those that follow this replica must be able to tell a successor from a stranger too.
        match &description.epoch {
            Some(epoch) => epoch.write(dir).map_err(on_disk)?,
            None if moved.flatten().is_some() => {
                durable::remove(dir, epoch::FILE).map_err(on_disk)?;
            }
            None => {}
        }
        match &mut self.replica {
            Some(replica) => replica.install(incoming, description.cluster),
            None => {
                edge::place(incoming, dir).map_err(on_disk)?;
                self.open().map_err(FollowError::Stopped)?;
                self.replica.as_ref().ok_or_else(|| on_disk("it is damaged"))?;
            }
        }
        // Nothing may fail from here on, or the old position would be used with the new database.
        if let Some((from, continues)) = moved.flatten() {
            log::warn!(target: "edge", "this replica has left a history of cluster {from} for one of cluster {}", description.cluster);
            self.hub.change_history(continues);
            self.marker.record.has_rewound = from == description.cluster;
            self.marker.save();
            self.heartbeats.clear();
            self.progress.0.lock().other_history_met = None;
            self.pause = PAUSE_MIN;
        }
        // The followers ask for the order as soon as they hear of the new cluster.
        self.source.adopt(description.adopted.clone());
        self.begin_at_replica(description.hash);
        self.adopt(description.adopted.clone());
        log::info!(target: "edge", "installed a snapshot up to {applied}");
        self.is_log_gone = false;
        self.is_rewinding = false;
        self.stalls = 0;
        let mut state = self.progress.0.lock();
        state.pages = None;
        state.better_source = None;
        state.snapshots += 1;
        Ok(())
    }
}
