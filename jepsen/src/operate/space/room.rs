//! The invariant: where data and foreign files leave room, nodes catch up and take writes. The
//! checks send no write before they have decided, because a write may make a node free space.

use super::destination::Health;
use super::disk::MIB;
use super::inventory::{Inventory, Row};
use super::ledger::{Answer, Write};
use super::step::{EDGE, votes};
use super::world::{LIMIT, World};
use crate::cluster::retry;
use crate::operate::{Failure, because, failure};
use serde_json::json;
use std::time::{Duration, Instant};

/// A node notices a change of its disk and reclaims within this time. It includes the five seconds
/// that a stalled upload is given.
const NOTICE: Duration = Duration::from_secs(12);
/// Uploads that move may take this long to end a shortage, before writes win.
const SLOW_UPLOAD_LIMIT: Duration = Duration::from_secs(35);
/// For an election, and for a node that is behind to make any progress.
const PROGRESS_LIMIT: Duration = Duration::from_secs(40);
pub(super) const SPACE_ALARMS: [&str; 4] =
    ["disk_space", "applier_stopped", "snapshot_space", "edge_stopped"];

/// A running node at one moment.
struct Seen {
    at: usize,
    applied: Option<u64>,
    /// What it has of a snapshot.
    arrived: u64,
    /// What data and foreign files leave of its fullest disk.
    room: u64,
    /// The same with the leader's live data instead of its own.
    room_for_leader: u64,
    /// What is left beside the live data of both.
    room_for_both: u64,
    alarms: Vec<String>,
}

impl Seen {
    fn has_alarm(&self, names: &[&str]) -> bool {
        self.alarms.iter().any(|alarm| names.iter().any(|it| alarm.contains(&format!("\"{it}\""))))
    }
}

struct View {
    leader: usize,
    term: u64,
    /// The leader's last entry.
    logged: u64,
    /// The newest entry that a node has applied.
    applied: u64,
    /// Without its free pages.
    database_bytes: u64,
    nodes: Vec<Seen>,
}

impl World {
    /// With so much room, a node must work.
    pub(super) fn enough_bytes(&self) -> u64 {
        self.min_free * MIB * 9 / 8 + 16 * MIB
    }

    pub(super) fn inventory(&self, at: usize) -> Inventory {
        let machine = &self.machines[at];
        Inventory::take(&machine.dir, machine.process_id(), self.disks[&(at, false)].is_image())
    }

    /// With its term and its last entry.
    pub(super) fn leader(&self) -> Option<(usize, u64, u64)> {
        let claim = |at: usize| {
            let raft =
                self.machines[at].status("store.raft").filter(|it| it["state"] == "Leader")?;
            Some((at, raft["term"].as_u64()?, raft["last_log_index"].as_u64()?))
        };
        self.voters().into_iter().filter_map(claim).max_by_key(|it| it.1)
    }

    /// The file lags behind until a checkpoint: it may lack pages, or have some that are gone.
    pub(super) fn database_bytes(&self, at: usize) -> u64 {
        let pages = self.machines[at].status("store.sqlite3.db_size").and_then(|it| it.as_u64());
        pages.filter(|it| *it > 0).unwrap_or_else(|| self.inventory(at).database_bytes())
    }

    fn see(&self, at: usize, leader_bytes: u64) -> Seen {
        let (disk, log_disk) = (&self.disks[&(at, false)], self.disks.get(&(at, true)));
        let free = [Some(disk), log_disk].map(|it| it.map_or(0, |it| it.bytes().1));
        let files = self.inventory(at);
        let (mut room, mut own_bytes) = (files.room(disk, free[0]), files.database_bytes());
        // Free pages count as room while a quarter of `-disk-min-free` is really free.
        if let Some(live) = self.live_bytes(at).filter(|_| room >= self.min_free * MIB / 4) {
            (room, own_bytes) = (room + own_bytes.saturating_sub(live), own_bytes.min(live));
        }
        let log_room = log_disk.map_or(u64::MAX, |disk| files.room(disk, free[1]));
        Seen {
            at,
            applied: self.applied(at),
            arrived: files.bytes_of(Row::Incoming),
            room: room.saturating_sub(leader_bytes.saturating_sub(own_bytes)).min(log_room),
            room_for_leader: (room + own_bytes).saturating_sub(leader_bytes).min(log_room),
            room_for_both: room.saturating_sub(leader_bytes).min(log_room),
            alarms: self.alarms(at),
        }
    }

    fn view(&self) -> Option<View> {
        let (leader, term, logged) = self.leader()?;
        let database_bytes = self.live_bytes(leader).unwrap_or_else(|| self.database_bytes(leader));
        let up = self.nodes.iter().filter(|at| self.is_up(**at));
        let nodes = Vec::from_iter(up.map(|at| self.see(*at, database_bytes)));
        let applied = nodes.iter().filter_map(|node| node.applied).max()?;
        Some(View { leader, term, logged, applied, database_bytes, nodes })
    }

    /// An operator's case: it needs the place of its database for a snapshot, but what it would
    /// drop is not held by a quorum of others, or not by two.
    fn cannot_vacate(&self, view: &View, node: &Seen) -> bool {
        let holds = |it: &&Seen| it.at != EDGE && it.applied >= Some(view.applied);
        let holders = || view.nodes.iter().filter(holds);
        node.at != EDGE
            && node.applied < Some(view.applied)
            && (holders().filter(|it| votes(it.at)).count() < self.quorum()
                || holders().count() < 2)
            && node.room_for_both < self.enough_bytes()
            && node.has_alarm(&SPACE_ALARMS)
    }

    /// An operator's case: an edge replica serves while it takes a snapshot, so both must fit.
    fn needs_second_copy(&self, view: &View, node: &Seen) -> bool {
        node.at == EDGE
            && node.applied < Some(view.applied)
            && node.room_for_both < self.enough_bytes() - self.min_free * MIB
            && node.has_alarm(&["edge_stopped"])
    }

    /// An operator's case: the room for a logged entry was taken before anyone applied it.
    fn has_lost_room(&self, view: &View, node: &Seen) -> bool {
        // Each page is written to the `-wal` file and to the database.
        let needed = 2 * view.database_bytes.max(self.ledger.largest_open_bytes());
        node.applied < Some(view.logged)
            && view.applied < view.logged
            && self.disks.values().any(|disk| disk.is_occupied())
            && node.room < self.enough_bytes() + needed
            && node.has_alarm(&["applier_stopped"])
    }

    fn must_follow(&self, view: &View, node: &Seen) -> bool {
        !self.is_old[node.at]
            && node.room_for_leader >= self.enough_bytes()
            && !self.cannot_vacate(view, node)
            && !self.needs_second_copy(view, node)
            && !self.has_lost_room(view, node)
    }

    fn must_take_writes(&self, view: &View) -> bool {
        let fit = view.nodes.iter().filter(|it| votes(it.at) && self.must_follow(view, it));
        !self.is_old[view.leader] && fit.count() >= self.quorum()
    }

    /// Waits until the nodes with room have finished their work. Also returns one that does not.
    fn await_work(&self) -> (Option<View>, Option<usize>) {
        let (mut since, mut progress) = (Instant::now(), Vec::new());
        let outcome = retry(LIMIT, || {
            let Some(view) = self.view() else {
                let is_over = !self.has_quorum_with_room() || since.elapsed() > PROGRESS_LIMIT;
                return if is_over { Ok((None, None)) } else { Err((None, None)) };
            };
            let now = Vec::from_iter(view.nodes.iter().map(|node| (node.applied, node.arrived)));
            // A snapshot that has arrived is checked at a low priority.
            if now != progress || self.is_busy() {
                (since, progress) = (Instant::now(), now);
            }
            let target = if self.must_take_writes(&view) { view.logged } else { view.applied };
            let is_late = |it: &&Seen| self.must_follow(&view, it) && it.applied < Some(target);
            match view.nodes.iter().find(is_late).map(|node| node.at) {
                Some(at) if since.elapsed() < PROGRESS_LIMIT => Err((Some(view), Some(at))),
                late => Ok((Some(view), late)),
            }
        });
        outcome.unwrap_or_else(|it| it)
    }

    /// Waits until no node with room reports a shortage, and a short leader has handed over. Also
    /// returns a node with room that is still short.
    fn await_reclaim(&self) -> (Option<View>, Option<usize>) {
        let is_slow = self.backups.as_ref().is_some_and(|it| it.health == Health::Slow);
        let outcome = retry(if is_slow { SLOW_UPLOAD_LIMIT } else { NOTICE }, || {
            let view = self.view().ok_or((None, None))?;
            let short = || view.nodes.iter().filter(|it| it.has_alarm(&["disk_space"]));
            let with_room = short().find(|it| self.must_follow(&view, it)).map(|it| it.at);
            let is_pending = with_room.is_some() || short().any(|it| it.at == view.leader);
            match is_pending && self.must_take_writes(&view) {
                true => Err((Some(view), with_room)),
                false => Ok((Some(view), None)),
            }
        });
        outcome.unwrap_or_else(|it| it)
    }

    /// Returns the index of the insert, if one was sent and acknowledged.
    pub(super) fn judge_room(&mut self) -> Result<Option<u64>, Failure> {
        let began = Instant::now();
        loop {
            let (view, late) = self.await_work();
            if let Some(at) = late {
                let text = format!("{}{}", self.machines[at].name, self.describe_all());
                return failure("a node with room stays behind", text);
            }
            if view.is_none() {
                // Free pages count only once a node has started, so the room may be new.
                match self.has_quorum_with_room() {
                    false => return Ok(None),
                    true if began.elapsed() <= PROGRESS_LIMIT => continue,
                    true => {
                        return failure("a quorum with room has no leader", self.describe_all());
                    }
                }
            }
            let (Some(view), short) = self.await_reclaim() else { continue };
            if !self.must_take_writes(&view) {
                return self.judge_refusal(&view).map(|()| None);
            }
            let before = short.map(|_| self.describe_all());
            match (self.insert_a_row(), short.zip(before)) {
                (Ok(_), Some((at, nodes))) => {
                    let text = format!("{}{nodes}", self.machines[at].name);
                    return failure("a node with room stays short", text);
                }
                (Ok(index), None) => return Ok(Some(index)),
                (Err(why), _) => {
                    // An election may fail any write, but it is no reason for a refusal.
                    let is_same_term = self.leader().is_some_and(|it| it.1 == view.term);
                    let is_election = !is_same_term || why.starts_with("503");
                    if !is_election || why.starts_with("507") || began.elapsed() > PROGRESS_LIMIT {
                        return failure("the first insert fails", why + &self.describe_all());
                    }
                }
            }
        }
    }

    fn has_quorum_with_room(&self) -> bool {
        let has_room =
            |at: &usize| !self.is_old[*at] && self.see(*at, 0).room >= self.enough_bytes();
        self.voters().into_iter().filter(has_room).count() >= self.quorum()
    }

    /// An operator's case: data or foreign files fill the disks of a quorum.
    fn judge_refusal(&mut self, view: &View) -> Result<(), Failure> {
        let fit = view.nodes.iter().filter(|it| votes(it.at) && it.room >= self.min_free * MIB);
        if self.is_old.contains(&true) || fit.count() >= self.quorum() {
            return Ok(());
        }
        let Some(why) = self.insert_a_row().err().filter(|why| why.starts_with("507")) else {
            return Ok(());
        };
        let has_alarm = |at: &usize| self.see(*at, 0).has_alarm(&SPACE_ALARMS);
        retry(NOTICE, || self.voters().iter().any(has_alarm).then_some(()).ok_or(&why))
            .map_err(|why| format!("{why}{}", self.describe_all()))
            .map_err(because("a full cluster has no alarm"))
    }

    pub(super) fn insert_a_row(&mut self) -> Result<u64, String> {
        let mut statements = vec!["INSERT INTO heap VALUES(zeroblob(100))".to_owned()];
        statements.extend(self.ledger.begin(Write::Token));
        // A follower may be too full to know what has become of it.
        let leader = self.leader().map_or(self.voters()[0], |it| it.0);
        let mut client = self.machines[leader].client(NOTICE);
        let reply =
            client.post("/db/execute?transaction&raft_index", &json!(statements).to_string());
        let answer = Answer::of(&reply);
        self.ledger.answered(answer);
        let reply = reply.map_err(|error| error.to_string())?;
        let index = (answer == Answer::Acknowledged).then(|| reply.json()["raft_index"].as_u64());
        index.flatten().ok_or_else(|| format!("{} {}", reply.status, reply.text().trim()))
    }
}
