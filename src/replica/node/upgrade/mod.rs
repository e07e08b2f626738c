//! Rolling upgrades: changes the replicated [`Settings`], among them the *feature level*, the
//! version of the rules by which all replicas apply the log. The server starts [`Upgrade`].
//!
//! Nodes exchange *profiles*, their builds and flags, when they connect (`net::builds`). When all
//! profiles ask for a change (`roster`), the leader has each member confirm its own, and proposes
//! the change. `first_settings` has those of a new or restored cluster. `transition` compares
//! replicas while builds are mixed, `extensions` agrees on SQLite extensions, and `last_build`
//! keeps a build that is too old out of the data directory. `obstacle` waits while an index keeps
//! the level from rising.
//!
//! A new cluster and one with old data begin below [`FeatureLevel::SERVED_MIN`]. Their members are
//! *rising*: they hold writes and new transactions, and are not ready. The leader applies its log,
//! and then raises the level without the members that are absent, because those can only return
//! with a build that knows it. A node that cannot rise still reads, backs up and recovers.
//!
//! No flag may give replicas different results, so each one that matters travels in the log:
//!
//! - `-fk`, `-time-zone`, `-idempotency-keys-max` and the extensions change when all members
//!   agree.
//! - Whether members need `-auth` follows the voters. It changes no result, but must outlast them.
//! - The memory of a write follows the smallest member, without waiting for absent ones.
//! - `-changes-size` and `-changes-age` are the leader's, which also logs each scheduled vacuum.
//! - `-write-steps-max` and `-write-queue-tx` are those of the node that receives the request.

pub mod extensions;
pub mod first_settings;
mod last_build;
mod obstacle;
mod roster;
mod transition;

pub use last_build::{flag_refusal, refusal};
pub use roster::LACKS_USERS;
pub(crate) use roster::Roster;
pub(crate) use transition::Transition;

use super::repair::quarantine::Quarantine;
use super::repair::verify;
use super::{NodeHandle, Store};
use ferrolite_base::command::{Action, FeatureLevel, Settings, Statement, Zone, codec};
use ferrolite_base::config::{ClusterFlags, Config};
use ferrolite_base::sys::budget;
use ferrolite_base::sys::long_writes::LONG_BYTES;
use ferrolite_base::sys::mutant::mutant;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_sql::{build_check, text_outgrows};
use ferrolite_transport::net::{NetHandle, Profile};
use last_build::LastBuild;
use obstacle::Obstacle;
use parking_lot::{Condvar, Mutex};
use raft::{Index, NodeId};
pub(crate) use roster::RosterEntry;
use std::collections::HashMap;
use std::io;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The poll interval while clients wait for the level to rise.
pub(crate) const RISING_INTERVAL: Duration = Duration::from_millis(10);
/// How long a client waits for that.
pub(crate) const RISING_WAIT_MAX: Duration = Duration::from_secs(10);
/// A cluster that has had a leader for so long rises without its silent members.
const PROFILES_WAIT_MAX: Duration = Duration::from_secs(2);
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How old the profiles in the status of a follower may be. Read replicas may pay for each byte.
const VOTER_PROFILE_AGE_MAX: Duration = Duration::from_secs(5);
const REPLICA_PROFILE_AGE_MAX: Duration = Duration::from_secs(6 * 3600);

/// The part of the node's state that belongs to this module.
#[derive(Default)]
pub struct UpgradeState {
    in_force: Mutex<Settings>,
    woken: Condvar,
    flags: OnceLock<ClusterFlags>,
    /// The level has not reached [`FeatureLevel::SERVED_MIN`]. Never set on an edge replica.
    is_rising: AtomicBool,
    /// A client has asked for the status, so a follower should refresh the members' profiles.
    pub is_watched: AtomicBool,
    /// The member that has not confirmed its profile.
    pub silent: Mutex<Option<NodeId>>,
    /// On the leader: why the last attempt to raise the level has failed.
    pub obstacle: Mutex<Option<String>>,
    /// See `Writer::sqlite_since`.
    pub sqlite_since: AtomicU64,
    /// The largest commit that fits into the memory of each member, and the member with the least.
    commit_limit: Mutex<Option<(u64, NodeId)>>,
}

impl UpgradeState {
    pub(super) fn new(in_force: Settings, sqlite_since: Index) -> UpgradeState {
        UpgradeState {
            in_force: Mutex::new(in_force),
            sqlite_since: sqlite_since.0.into(),
            ..UpgradeState::default()
        }
    }

    /// Refuses a commit for which a member lacks the memory. That member would be killed again
    /// after each restart.
    pub(crate) fn check_commit(&self, bytes: u64) -> Result<(), String> {
        match &*self.commit_limit.lock() {
            Some((limit, member)) if bytes > *limit => Err(format!(
                "the transaction is over the limit of {} MiB that the memory of node {member} \
                 allows (split it into smaller transactions, or give that node more memory)",
                limit >> 20
            )),
            _ => Ok(()),
        }
    }

    /// Publishes the settings that the applier has put in force.
    pub(super) fn show(&self, in_force: Settings) {
        let mut shown = self.in_force.lock();
        self.is_rising.fetch_and(!in_force.level.is_served(), Ordering::AcqRel);
        *shown = in_force;
        self.wake();
    }

    /// Holds writes until the level is high enough. A member calls it before anybody can write.
    pub(crate) fn require_served_level(&self) {
        let in_force = self.in_force.lock();
        self.is_rising.store(!in_force.level.is_served(), Ordering::Release);
    }

    pub(super) fn wake(&self) {
        self.woken.notify_all();
    }

    pub(super) fn in_force(&self) -> Settings {
        self.in_force.lock().clone()
    }

    pub(super) fn level(&self) -> FeatureLevel {
        self.in_force.lock().level
    }

    pub fn is_rising(&self) -> bool {
        self.is_rising.load(Ordering::Acquire)
    }
}

impl NodeHandle {
    /// The settings at the applied index.
    pub fn settings(&self) -> Settings {
        self.state.upgrade.in_force()
    }

    /// Refuses an entry, other than a commit, that is too long for the smallest member. Queued
    /// writes are checked before they are acknowledged, and must not fail later.
    pub(crate) fn check_entry(&self, payload: &[u8]) -> Result<(), String> {
        if codec::is_queued(payload) { Ok(()) } else { self.check_length(payload.len()) }
    }

    /// Refuses statements of which the text shows that they need more than the memory of a write.
    pub(crate) fn check_texts(&self, statements: &[Statement]) -> Result<(), String> {
        for Statement { sql, .. } in statements.iter().filter(|it| it.sql.len() > LONG_BYTES) {
            let limit = self.settings().write_memory;
            if let Some(limit) = limit.filter(|it| text_outgrows(sql, it.bytes())) {
                return Err(limit.refusal());
            }
        }
        Ok(())
    }

    /// As [`Self::check_entry`], for a write of so many bytes.
    pub(crate) fn check_length(&self, bytes: usize) -> Result<(), String> {
        let Some(limit) = self.settings().write_memory else { return Ok(()) };
        let is_alone = self.state.raft.members.lock().len() <= 1;
        let bytes_max = budget::entry_bytes_max(limit.bytes(), is_alone);
        if bytes <= bytes_max {
            return Ok(());
        }
        Err(format!(
            "the request is over the limit of {} MiB that the -memory-budget of node {} allows \
             (split it into smaller requests, or give that node more memory)",
            bytes_max >> 20,
            limit.member
        ))
    }

    /// Whether this is a member without `-auth` in a cluster that has users.
    pub fn lacks_users(&self) -> bool {
        let state = &self.state.upgrade;
        state.flags.get().is_some_and(|it| !it.has_users) && state.in_force.lock().requires_users
    }

    /// The feature level at the applied index. It never falls.
    pub fn level(&self) -> FeatureLevel {
        self.state.upgrade.level()
    }

    /// Whether a read index comes with the leader's digest. The mutant would hide behind that.
    pub(crate) fn stamps_reads(&self) -> bool {
        self.level().stamps_reads() && !mutant!("read_index_without_early_entries")
    }

    /// Why writes and new transactions must wait. A damaged sole voter cannot rise, and refuses
    /// writes with its own reason.
    pub(crate) fn level_hold(&self) -> Option<String> {
        (self.state.upgrade.is_rising() && self.state.damage_refusal().is_none()).then(|| {
            format!(
                "this node is at feature level {}, and takes writes and transactions from level {} \
                 on. That needs a leader. If this lasts, `ferrolite status` says why",
                self.level(),
                FeatureLevel::SERVED_MIN
            )
        })
    }
}

/// The thread `upgrade`, which watches the profiles and proposes new settings.
pub struct Upgrade {
    net: NetHandle,
    own_id: String,
    dir: PathBuf,
    build: LastBuild,
    on_disk: Option<LastBuild>,
    asked: HashMap<NodeId, Instant>,
    warned: Vec<String>,
    flags: ClusterFlags,
    /// See `first_settings`. This node has led the cluster while it was new.
    of_new_cluster: Option<Settings>,
    obstacle: Option<Obstacle>,
}

impl Upgrade {
    /// Gives the network this node's profile. Call it before the node starts.
    pub fn introduce(
        store: &Store,
        net: NetHandle,
        config: &Config,
        commit: &str,
    ) -> io::Result<Upgrade> {
        let dir = store.options.data_dir.clone();
        let engine = build_check::engine().map_err(io::Error::other)?;
        let on_disk = LastBuild::read(&dir);
        let engine_after = match &on_disk {
            Some(last) if last.engine == engine => last.engine_after,
            None if engine == build_check::first_engine() => Index(0),
            _ => store.writer.applied().id.index,
        };
        let hashed = Quarantine::open(&dir)?.kept_hash()?.map_or(Index(0), |(index, _)| index);
        let level_allowed = FeatureLevel::allowed_by(config.level_max);
        let level = store.writer.settings().level;
        if let Some(flag) = config.level_max.filter(|flag| *flag < level.0.into()) {
            log::warn!(target: "store", "-feature-level-max {flag} cannot lower the feature level, which is {level}");
        }
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let flags = config.cluster_flags.clone();
        net.builds().introduce(Profile {
            version: version.clone(),
            commit: commit.chars().take(64).collect(),
            engine: engine.clone(),
            level_newest: FeatureLevel::NEWEST,
            level_allowed,
            foreign_keys: Some(store.options.foreign_keys),
            lacks_fk_flag: flags.foreign_keys.is_none(),
            zone: flags.zone.as_ref().map(|zone| (zone.name().to_owned(), zone.checksum())),
            keys_max: Some(flags.keys_max),
            has_users: Some(flags.has_users),
            trusts_network: config.auth.trusts_network,
            has_new_engine: engine_after > Index(0)
                && engine_after >= hashed.min(store.found.first.index),
            skips_entry: store.skip.is_some(),
            run: 0,
            clock: None,
            leader_priority: Some(config.leader_priority),
            fitness: None,
            commit_bytes_max: budget::commit_bytes_max(),
            write_mib_max: u16::try_from(budget::get().write_bytes_max() >> 20).ok(),
        });
        net.builds().require(level);
        let build = LastBuild { version, level, engine, engine_after };
        let own_id = store.options.node_id.clone();
        Ok(Upgrade {
            net,
            own_id,
            dir,
            build,
            on_disk,
            asked: HashMap::new(),
            warned: Vec::new(),
            flags,
            of_new_cluster: None,
            obstacle: None,
        })
    }

    /// Starts the thread, which ends with the node. Call it before anybody can write. A cluster of
    /// one node has the settings of its flags when this returns.
    pub fn start(mut self, node: NodeHandle) -> io::Result<()> {
        node.state.upgrade.require_served_level();
        let deadline = Instant::now() + PROPOSE_TIMEOUT;
        let zone = node.state.upgrade.flags.get_or_init(|| self.flags.clone()).zone.clone();
        let is_due = |roster: Roster| {
            roster.entries.iter().all(|entry| entry.is_own)
                && roster.change(zone.as_ref(), None).is_some()
        };
        // The log may hold the settings already. A proposal would wait for all of its replay.
        let log_end = Index(node.state.raft_status().last_log_index);
        while is_due(self.roster(&node)) && Instant::now() < deadline {
            if node.applied() >= log_end && self.lead(&node) {
                break;
            }
            thread::sleep(RISING_INTERVAL / 10);
        }
        let work = move || self.run(&node);
        // The parser of zone files needs much stack in a debug build.
        Thread::new("upgrade", OnPanic::Abort).stack_size(2 * 1024 * 1024).spawn(work).map(drop)
    }

    fn roster(&self, node: &NodeHandle) -> Roster {
        Roster::read(node, &self.net, &self.own_id)
    }

    fn run(mut self, node: &NodeHandle) {
        let state = &node.state.upgrade;
        let mut led_since = None;
        while !node.state.is_stopping() {
            let seen = node.settings();
            self.follow(node);
            led_since = node.known_leader().map(|_| led_since.unwrap_or_else(Instant::now));
            let is_late = led_since.is_some_and(|it: Instant| it.elapsed() >= PROFILES_WAIT_MAX);
            if node.is_leader() {
                if !self.lead(node) && is_late && state.is_rising() {
                    self.rise(node);
                }
            } else if (is_late || !state.is_rising())
                && state.is_watched.swap(false, Ordering::AcqRel)
            {
                self.refresh(node);
            }
            let pause = if state.is_rising() && !is_late { RISING_INTERVAL } else { POLL_INTERVAL };
            let mut in_force = state.in_force.lock();
            if *in_force == seen {
                state.woken.wait_for(&mut in_force, pause);
            }
        }
    }

    /// Passes the settings in force on to the network, the data directory and the operator.
    fn follow(&mut self, node: &NodeHandle) {
        let roster = self.roster(node);
        let is_member = |id: &NodeId| roster.entries.iter().any(|entry| entry.member.id == *id);
        self.net.builds().retain(is_member);
        self.net.builds().require(roster.in_force.level);
        *node.state.upgrade.commit_limit.lock() = roster.commit_limit();
        if self.obstacle.is_some()
            && (!node.is_leader() || roster.in_force.level.has_newest_sqlite())
        {
            self.obstacle = None;
            Obstacle::clear(node);
        }
        let has_risen = self.build.level != roster.in_force.level;
        self.asked.retain(|id, _| is_member(id) && !has_risen);
        self.build.level = roster.in_force.level;
        if self.build.level.logs_settings() && self.on_disk.as_ref() != Some(&self.build) {
            // If it stays, it has no effect.
            let _ = std::fs::remove_file(self.dir.join(first_settings::FILE));
        }
        // On a full disk the node must go on. The next poll tries again.
        if self.on_disk.as_ref() != Some(&self.build) && self.build.write(&self.dir).is_ok() {
            self.on_disk = Some(self.build.clone());
        }
        let warnings = if is_new(node) { Vec::new() } else { roster.flag_warnings() };
        for text in warnings.iter().filter(|text| !self.warned.contains(text)) {
            log::warn!(target: "store", "{text}");
        }
        self.warned = warnings;
    }

    /// Proposes the change that all members ask for. Returns whether a change was applied.
    fn lead(&mut self, node: &NodeHandle) -> bool {
        let mut roster = self.roster(node);
        let silent = &node.state.upgrade.silent;
        if self.permitted(node, roster.change(self.flags.zone.as_ref(), None)).is_none()
            || node.is_quarantined()
        {
            *silent.lock() = None;
            return false;
        }
        // What no flag chooses is carried over, so the settings in force must be the newest.
        if !has_applied_log(node) {
            return false;
        }
        if self.lead_memory(node) {
            return true;
        }
        if is_new(node) {
            self.of_new_cluster.get_or_insert_with(first_settings::of_new_cluster);
        }
        // A member may just be going back to its old build. The one that was silent is asked first,
        // so that the others are not asked every second while it is away.
        let last_silent = silent.lock().clone();
        roster.entries.sort_by_key(|entry| Some(&entry.member.id) != last_silent.as_ref());
        let unconfirmed =
            roster.entries.iter().find(|entry| !entry.is_own && !self.ask(node, entry));
        *silent.lock() = unconfirmed.map(|entry| entry.member.id.clone());
        let now = self.roster(node);
        let is_confirmed = unconfirmed.is_none() && now.profiles().count() == now.entries.len();
        if !is_confirmed {
            return self.lead_voters(node);
        }
        self.propose(node, |zone, origin| now.change(zone, origin))
    }

    /// Proposes [`FeatureLevel::SERVED_MIN`] without the members that do not respond.
    fn rise(&mut self, node: &NodeHandle) {
        if node.is_quarantined() || !has_applied_log(node) {
            return;
        }
        // Voters choose the first `-fk`. A member that holds the level counts only while it is up.
        for entry in self.roster(node).entries.iter().filter(|entry| !entry.is_own) {
            let is_asked = match &entry.profile {
                Some(profile) => !profile.level_allowed.is_served(),
                None => entry.votes(),
            };
            if is_asked && !self.ask(node, entry) {
                self.net.builds().retain(|id| *id != entry.member.id);
            }
        }
        let roster = self.roster(node);
        if roster.holder().is_some() {
            return self.hand_over(node, &roster);
        }
        if is_new(node) {
            self.of_new_cluster.get_or_insert_with(first_settings::of_new_cluster);
        }
        self.propose(node, |zone, origin| roster.rise(zone, origin));
    }

    /// Lets a voter of the previous release lead, which serves at the level that is held.
    fn hand_over(&mut self, node: &NodeHandle, roster: &Roster) {
        let is_older = |it: &Profile| it.level_newest < FeatureLevel::NEWEST;
        let mut older = roster
            .entries
            .iter()
            .filter(|entry| entry.votes() && entry.profile.as_ref().is_some_and(is_older));
        if let Some(entry) = older.find(|entry| self.ask(node, entry)) {
            node.transfer(Some(entry.member.id.clone()), Box::new(drop));
        }
    }

    /// Proposes what `choose` makes of this node's zone and the origin, as in [`Roster::change`].
    fn propose(
        &mut self,
        node: &NodeHandle,
        choose: impl FnOnce(Option<&Zone>, Option<&Settings>) -> Option<Settings>,
    ) -> bool {
        let restored = first_settings::of_restore(&self.dir).unwrap_or_else(|error| {
            log::warn!(target: "store", "{} cannot be read: {error}", first_settings::FILE);
            None
        });
        let origin = restored.as_ref().or(self.of_new_cluster.as_ref());
        let wanted = choose(self.flags.zone.as_ref(), origin);
        let Some(settings) = self.permitted(node, wanted) else { return false };
        let began = Instant::now();
        // It has no deadline, because it may rebuild indexes.
        let Ok(Ok(applied)) = node.submit(Action::Configure(settings)).recv() else { return false };
        if let Some(cause) = &applied.outcome.request_error {
            self.obstacle = Some(Obstacle::new(node, cause, began.elapsed()));
        }
        true
    }

    fn permitted(&self, node: &NodeHandle, wanted: Option<Settings>) -> Option<Settings> {
        match &self.obstacle {
            Some(obstacle) => obstacle.limit(wanted?, &node.settings()),
            None => wanted,
        }
    }

    /// Proposes a new limit for the memory of a write, which needs nobody's confirmation.
    fn lead_memory(&self, node: &NodeHandle) -> bool {
        let Some(settings) = self.roster(node).change_of_memory() else { return false };
        verify::propose(node, Action::Configure(settings), Instant::now() + PROPOSE_TIMEOUT).is_ok()
    }

    /// Proposes what the voters alone decide, so that a read replica that is away delays nothing.
    fn lead_voters(&mut self, node: &NodeHandle) -> bool {
        let roster = self.roster(node);
        let mut others = roster.entries.iter().filter(|entry| entry.votes() && !entry.is_own);
        if roster.change_of_users().is_none() || !others.all(|entry| self.ask(node, entry)) {
            return false;
        }
        let Some(settings) = self.roster(node).change_of_users() else { return false };
        verify::propose(node, Action::Configure(settings), Instant::now() + PROPOSE_TIMEOUT).is_ok()
    }

    /// Refreshes old profiles on a follower, which unlike the leader is not connected to everyone.
    fn refresh(&mut self, node: &NodeHandle) {
        let roster = self.roster(node);
        let votes = roster.entries.iter().any(|entry| entry.is_own && entry.votes());
        let silent = &node.state.upgrade.silent;
        for entry in roster.entries.iter().filter(|entry| !entry.is_own) {
            let id = &entry.member.id;
            let is_near = votes && entry.votes();
            let age_max = if is_near { VOTER_PROFILE_AGE_MAX } else { REPLICA_PROFILE_AGE_MAX };
            if node.is_leader() || self.asked.get(id).is_some_and(|at| at.elapsed() < age_max) {
                continue;
            }
            if self.ask(node, entry) {
                silent.lock().take_if(|silent| silent == id);
            } else {
                *silent.lock() = Some(id.clone());
            }
        }
    }

    /// Asks the member for its profile, and returns whether it has responded.
    fn ask(&mut self, node: &NodeHandle, RosterEntry { member, .. }: &RosterEntry) -> bool {
        let timeout = if node.state.upgrade.is_rising() { PROFILES_WAIT_MAX } else { ASK_TIMEOUT };
        self.asked.insert(member.id.clone(), Instant::now());
        self.net.ask_profile(&member.id, &member.address, timeout).is_some()
    }
}

/// Until when a request with this `timeout` waits for the level to rise. Zero is no limit.
pub(crate) fn rising_deadline(began: Instant, timeout: Duration) -> Instant {
    began + if timeout.is_zero() { RISING_WAIT_MAX } else { timeout.min(RISING_WAIT_MAX) }
}

/// Waits briefly until the entries that are in the log now are applied.
fn has_applied_log(node: &NodeHandle) -> bool {
    let log_end = Index(node.state.raft_status().last_log_index);
    let deadline = Instant::now() + POLL_INTERVAL;
    while node.applied() < log_end && Instant::now() < deadline {
        thread::sleep(RISING_INTERVAL / 10);
    }
    node.applied() >= log_end
}

/// No settings and no write are applied yet.
fn is_new(node: &NodeHandle) -> bool {
    !node.level().logs_settings() && node.state.applier.changed_index.load(Ordering::Relaxed) == 0
}
