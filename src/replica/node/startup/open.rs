//! Start and stop of a node: its directory and its threads. `recover` finds out what the log and
//! the database hold.

use super::recover::{OpenError, Store};
use crate::node::handle::NodeHandle;
use crate::node::history::change_list::ChangeList;
use crate::node::history::clock::EntryClock;
use crate::node::peers::net_peers::NetPeers;
use crate::node::peers::raft_peers::{PeerNetwork, PeerNotes};
use crate::node::repair::crash_note::CrashNote;
use crate::node::repair::damage::{repair, scrub};
use crate::node::repair::quarantine::Quarantine;
use crate::node::repair::suspect;
use crate::node::space::{Disk, Space};
use crate::node::state::applied::AppliedIndex;
use crate::node::state::shared::{ReplicaState, SharedState};
use crate::node::state::status::RaftStatus;
use crate::node::state::{ApplierState, Facts, RaftState, Started};
use crate::node::threads::applier_thread::{APPLIER_INBOX_MAX, ApplierThread, CompactionPolicy};
use crate::node::threads::backlog::Backlog;
use crate::node::threads::inbox::inbox;
use crate::node::threads::raft_thread::{LogBounds, RAFT_INBOX_MAX, RaftInput, RaftThread};
use crate::node::threads::spawn::spawn_critical;
use crate::node::threads::validator::Group;
use crate::node::threads::wal_thread::{WAL_INBOX_MAX, WalThread};
use crate::node::upgrade::UpgradeState;
use crossbeam_channel::Receiver;
use ferrolite_base::config::{RaftTiming, SnapshotConfig};
use ferrolite_base::sys::access::naming;
use ferrolite_base::sys::random;
use ferrolite_sql::{ReaderOptions, Readers, Writer};
use ferrolite_transport::net::{NetHandle, NetIdentity};
use parking_lot::Mutex;
use raft::disk::FsDisk;
use raft::{
    ClusterId, Config, Incarnation, Index, Member, Membership, NodeId, RecoveredState, Replica,
    Suffrage, Timing,
};
use std::fmt;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// The directory of the log, inside the data directory; its `LOCK` file guards both.
pub const WAL_DIR: &str = "raft-wal";
/// The database, as in rqlite: other processes may open it read-only.
pub const DATABASE_FILE: &str = "db.sqlite";

/// How a node is set up.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    pub data_dir: PathBuf,
    pub node_id: String,
    /// Advertised Raft address, host:port.
    pub raft_address: String,
    pub foreign_keys: bool,
    /// 0 = unlimited.
    pub readers_max: usize,
    /// The limit for every read.
    pub read_timeout: Duration,
    pub wal_segment_bytes: u64,
    pub apply_timeout: Duration,
    /// `-raft-remove-shutdown`.
    pub retires_when_removed: bool,
    pub timing: RaftTiming,
    pub snapshot: SnapshotConfig,
    /// This entry fails instead of being applied (`-skip-entry`).
    pub skip_entry: Option<Index>,
    /// The log is also archived (see [`NodeHandle::keep_log_after`]).
    pub is_archived: bool,
    /// `-disk-min-free`.
    pub disk_free_min: u64,
}

/// How a node came into its cluster. This is decided before its log and database are created,
/// because both belong to one cluster for ever.
#[derive(Clone, Debug)]
pub enum Origin {
    /// It has run before.
    Existing,
    /// An existing cluster has taken it in.
    Joined { cluster: ClusterId },
    /// It is one of those that form a cluster together, or the only one.
    Formed { cluster: ClusterId, membership: Membership },
}

/// The exclusive right to a data directory; clones share it.
#[derive(Clone)]
pub struct Lock {
    pub(in crate::node) disk: Arc<FsDisk>,
}

/// A running node. Dropping it does not stop it; [`Node::stop`] does.
pub struct Node {
    handle: NodeHandle,
    threads: Vec<JoinHandle<()>>,
}

impl Node {
    /// Takes the data directory for this process. Creates it if it is missing.
    ///
    /// # Errors
    /// Another process holds it (at once, without waiting), or it cannot be made.
    pub fn lock(data_dir: &Path) -> io::Result<Lock> {
        create_data_dir(data_dir).map_err(naming(data_dir))?;
        let disk = Arc::new(FsDisk::open(&data_dir.join(WAL_DIR))?);
        // Do this only with the lock: another process may use these files.
        ferrolite_sql::transfer::swap::finish_interrupted(&data_dir.join(DATABASE_FILE))?;
        ferrolite_sql::backup::discard(data_dir)?;
        ferrolite_sql::load::discard(data_dir)?;
        super::retire::finish(data_dir)?;
        crate::node::repair::diverged_database::discard_interrupted(data_dir)
            .map_err(naming(data_dir))?;
        Ok(Lock { disk })
    }

    /// Has a node lived in this directory before?
    pub fn exists(data_dir: &Path) -> io::Result<bool> {
        if data_dir.join(DATABASE_FILE).exists() {
            return Ok(true);
        }
        let log = data_dir.join(WAL_DIR);
        for file in std::fs::read_dir(&log).map_err(naming(&log))? {
            if file?.path().extension().is_some_and(|extension| extension == "wal") {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Starts the threads of a node. `recovered` is what the store holds now.
    pub fn start(
        store: Store,
        recovered: RecoveredState,
        incarnation: Incarnation,
        net: NetHandle,
    ) -> Result<Node, OpenError> {
        let path = store.options.data_dir.join(DATABASE_FILE);
        let node_id = store.options.node_id.clone();
        let peers = |node: &NodeHandle| -> Box<dyn PeerNetwork> {
            net.identify(NetIdentity { cluster: node.state.facts.cluster, incarnation });
            let state = Arc::clone(&node.state);
            Box::new(NetPeers::new(net.clone(), path, node.raft_tx.clone(), state))
        };
        let Parts { handle, raft, wal, applier, groups } =
            assemble(store, recovered, incarnation, peers)?;
        let suspect = *handle.state.copy.suspect.lock();
        handle.state.space.lend();
        let for_wal = Arc::clone(&handle.state);
        let for_validator = handle.clone();
        let for_scrub = handle.clone();
        let for_repair = (handle.clone(), net.clone(), node_id.clone());
        let threads = vec![
            spawn_critical("scrub", move || scrub::run(&for_scrub))?,
            spawn_critical("repair", move || {
                repair::run(&for_repair.0, &for_repair.1, &for_repair.2)
            })?,
            spawn_critical("wal", move || wal.serve(&for_wal.gate, &for_wal.space))?,
            spawn_critical("applier", move || applier.run())?,
            spawn_critical("raft", move || raft.run())?,
            spawn_critical("validate", move || {
                let NodeHandle { raft_tx, readers, state, .. } = for_validator;
                crate::node::threads::validator::run(&groups, &raft_tx, &readers, state);
            })?,
        ];
        if let Some(suspect) = suspect {
            suspect::watch(handle.clone(), net, node_id, suspect)?;
        }
        Ok(Node { handle, threads })
    }

    pub fn handle(&self) -> NodeHandle {
        self.handle.clone()
    }

    /// Finishes what is committed, makes the database durable, closes the files.
    pub fn stop(self) {
        let state = &self.handle.state;
        state.signals.stopping.store(true, Ordering::Release);
        state.stopped.cancel();
        // The thread `extensions` has the lock while it checks the flag and begins to wait.
        drop(state.applier.extensions.lock());
        state.applier.extensions_changed.notify_all();
        state.upgrade.wake();
        state.copy.pins.cancel();
        let _ = self.handle.raft_tx.send(RaftInput::Stop);
        for thread in self.threads {
            thread.thread().unpark();
            let _ = thread.join();
        }
    }
}

/// Creates a data directory, or takes an empty one, and closes it to all but its owner and group.
/// One that holds files keeps the mode that the operator has given it.
pub fn create_data_dir(dir: &Path) -> io::Result<()> {
    create_durably(dir)?;
    let mode = dir.metadata()?.permissions().mode();
    let is_empty = std::fs::read_dir(dir)?.flatten().all(|it| it.file_name() == "lost+found");
    // A mounted volume may belong to root, or have no modes.
    if is_empty
        && mode & 0o007 != 0
        && let Err(error) = std::fs::set_permissions(dir, PermissionsExt::from_mode(mode & !0o007))
    {
        log::warn!(target: "store", "other users of this machine can read {}, whose mode cannot be changed: {error}", dir.display());
    }
    Ok(())
}

/// Creates a directory and those above it, each durable in its parent. Otherwise a power cut could
/// remove the whole directory with all its data.
fn create_durably(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let parent = dir.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
    create_durably(parent)?;
    match std::fs::create_dir(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    std::fs::File::open(parent)?.sync_all()
}

/// The parts of a node, connected by their channels. The server gives each a thread; the simulator
/// calls their steps itself.
pub(crate) struct Parts {
    pub handle: NodeHandle,
    pub raft: RaftThread,
    pub wal: WalThread,
    pub applier: ApplierThread,
    /// What the validator is asked.
    pub groups: Receiver<Group>,
}

/// Builds a node that does not run yet. `peers` makes its network.
pub(crate) fn assemble(
    store: Store,
    recovered: RecoveredState,
    incarnation: Incarnation,
    peers: impl FnOnce(&NodeHandle) -> Box<dyn PeerNetwork>,
) -> Result<Parts, OpenError> {
    let Store { wal, found, mut writer, options, origin, skip, mut skips, .. } = store;
    debug_assert_eq!(recovered.applied, writer.applied().id, "Raft goes on from the database");
    let replica = replica(&options, incarnation, recovered, &origin)?;
    let members = replica.membership().map_or_else(Vec::new, |(_, m)| m.members().to_vec());
    let voters = members.iter().filter(|member| member.suffrage == Suffrage::Voter);
    let is_sole_voter = voters.map(|voter| &*voter.id.0).eq([options.node_id.as_str()]);
    log::info!(
        target: "store",
        "raft log is {} bytes, first index is {}, last index is {}, database holds index {}",
        wal.segments_bytes(), found.first.index.next(), found.last.index, writer.applied().id,
    );

    let (raft_tx, raft_rx) = inbox(RAFT_INBOX_MAX);
    let (wal_tx, wal_rx) = inbox(WAL_INBOX_MAX);
    let (applier_tx, applier_rx) = inbox(APPLIER_INBOX_MAX);
    let log = (found.cluster_id, found.last, found.hard_state.term);
    let state = Arc::new(shared_state(&writer, members, &options, log)?);
    if state.copy.quarantine.is_on() {
        writer.ignore_lack();
    } else if let Some(lack) = writer.lack() {
        return Err(OpenError::Setup(lack.to_owned()));
    }
    state.damage.log_kept_after.store(found.first.index.0, Ordering::Release);
    state.copy.hashes.begin_at(writer.applied().id.index);
    // The digest of a placeholder is that of an earlier index.
    if !state.copy.quarantine.is_vacated() {
        state.digests.extend(writer.digests());
    }
    let installed = writer.installed_snapshot()?.map_or(Index(0), |installed| installed.index);
    if let Some((index, hash)) =
        state.copy.quarantine.kept_hash()?.filter(|(index, _)| *index > installed)
    {
        state.copy.hashes.remember(index, hash);
    }
    let readers = open_readers(&mut writer, &options, &state.space);
    // The files of the start may need the space.
    if state.space.room().is_some_and(|room| room.free() < room.min_bytes()) {
        writer.trim_wal().or_else(|fatal| if fatal.is_damage() { Ok(()) } else { Err(fatal) })?;
    }
    let note = CrashNote::open(&options.data_dir, writer.applied().id.index, found.last.index)?;
    state.open_writes.start_after(note.ever_applied(writer.applied().id.index));
    let bounds = LogBounds {
        purged_to: found.first,
        bytes: wal.segments_bytes(),
        database_durable: found.first,
        trailing_entries: options.snapshot.entries + options.snapshot.entries / 4,
        last_at_start: found.last.index,
        is_whole: note.is_whole(writer.applied().id.index),
    };
    let awaits_data =
        writer.applied().changed.0 == 0 && !super::retire::list(&options.data_dir).is_empty();
    let is_set_back = is_sole_voter && !bounds.is_whole || note.has_lost_commits || awaits_data;
    state.is_set_back.store(is_set_back, Ordering::Relaxed);
    let clock = EntryClock::new(writer.applied().time_us, random::u64()?);
    let handle = NodeHandle {
        raft_tx: raft_tx.clone(),
        state: Arc::clone(&state),
        readers: Arc::clone(&readers),
        apply_timeout: options.apply_timeout,
    };
    let notes = PeerNotes::new(peers(&handle), options.retires_when_removed);
    let backlog = Backlog::new(wal_tx, applier_tx);
    let suspect = note.suspect().filter(|suspect| Some(suspect.entry) != skip);
    skips.suspect(suspect);
    *state.copy.suspect.lock() = suspect;
    let mut raft =
        RaftThread::create(replica, raft_rx, backlog, Arc::clone(&state), clock, bounds, notes);
    raft.set_skips(skips);
    let (group_tx, groups) = crossbeam_channel::bounded(1);
    raft.validate_with(group_tx);
    let wal = WalThread { wal, inbox: wal_rx, raft_tx: raft_tx.clone() };
    let policy = CompactionPolicy {
        entries: options.snapshot.entries,
        log_bytes: options.snapshot.wal_bytes.unwrap_or(0),
        interval: options.snapshot.interval,
    };
    // The log is dropped only when the database is durable. So the database is durable at least up
    // to the start of the log.
    let durable = found.first;
    let mut applier =
        ApplierThread::create(writer, readers, applier_rx, raft_tx, state, policy, note);
    applier.is_durable_to(durable);
    if let Some(entry) = skip {
        applier.skip(entry);
    }
    Ok(Parts { handle, raft, wal, applier, groups })
}

pub(in crate::node) fn open_readers(
    writer: &mut Writer,
    options: &NodeOptions,
    space: &Space,
) -> Arc<Readers> {
    let readers = Arc::new(Readers::open(
        writer.path(),
        ReaderOptions {
            foreign_keys: options.foreign_keys,
            connections_max: options.readers_max,
            read_time_max: options.read_timeout,
            ..ReaderOptions::default()
        },
    ));
    let memory_bytes = ferrolite_base::sys::budget::get().transaction_bytes;
    let spill = ferrolite_sqlite::spill::Spill::on_disk(memory_bytes, &options.data_dir);
    readers.overlays().use_spill(spill);
    if let Some(room) = space.room() {
        readers.use_disk_space(Arc::clone(room));
    }
    writer.attach_readers(Arc::clone(&readers));
    readers
}

fn replica(
    options: &NodeOptions,
    incarnation: Incarnation,
    recovered: RecoveredState,
    origin: &Origin,
) -> Result<Replica, OpenError> {
    let id = NodeId(options.node_id.as_str().into());
    let pristine = recovered.memberships.is_empty();
    let mut config = Config::new(id.clone(), incarnation, random::u64()?);
    config.timing = timing(&options.timing);
    config.address = options.raft_address.as_str().into();
    let mismatch = |error: &dyn fmt::Display| {
        OpenError::Mismatch(format!("the log and the database do not match: {error}"))
    };
    let mut replica = Replica::new(config, recovered).map_err(|e| mismatch(&e))?;
    if pristine && let Origin::Formed { membership, .. } = origin {
        if membership.members().len() == 1 {
            log::info!(target: "store", "bootstrapping single new node");
        }
        replica.bootstrap(membership.clone()).map_err(|e| mismatch(&format!("{e:?}")))?;
    }
    Ok(replica)
}

/// The flags set timeouts. The replica also needs the interval of heartbeats.
fn timing(flags: &RaftTiming) -> Timing {
    let ms = |d: Duration| (d.as_millis() as u64).max(1);
    // A timeout of a second has ten heartbeats, a shorter one has four. A follower asks for votes
    // one interval after its leader's connection has ended. That must not be sooner than clients
    // with a `freshness` of 100 ms expect.
    let heartbeat_timeout_ms = ms(flags.heartbeat_timeout);
    let heartbeat_interval_ms =
        (heartbeat_timeout_ms / 10).max(100).min(heartbeat_timeout_ms / 4).max(1);
    Timing {
        heartbeat_interval_ms,
        election_timeout_ms: ms(flags.election_timeout),
        leader_lease_ms: ms(flags.leader_lease_timeout).max(2 * heartbeat_interval_ms),
        disk_stall_ms: ms(flags.election_timeout),
        commit_notify_ms: ms(flags.commit_timeout),
    }
}

/// The last argument is what the log says: its cluster, its last entry, and the current term.
pub(in crate::node) fn shared_state(
    writer: &Writer,
    members: Vec<Member>,
    options: &NodeOptions,
    (cluster, last, term): (ClusterId, raft::LogId, raft::Term),
) -> Result<SharedState, OpenError> {
    let applied = writer.applied();
    // This holds until the raft thread writes more. Without it, a node that announces itself would
    // seem to have lost its log.
    let status = RaftStatus {
        state: "Follower",
        voter: true,
        last_log_index: last.index.0,
        last_log_term: last.term.0,
        ..RaftStatus::default()
    };
    Ok(SharedState {
        facts: Facts {
            cluster,
            started: Started::default(),
            applied_at_start: applied.id.index,
            pragmas_rw: writer.pragmas()?,
        },
        raft: RaftState {
            term: AtomicU64::new(term.0),
            status: Mutex::new(status),
            members: Mutex::new(members),
            ..RaftState::default()
        },
        applier: ApplierState {
            applied: AppliedIndex::new(applied.id.index),
            applied_term: AtomicU64::new(applied.id.term.0),
            last_entry_time_us: AtomicI64::new(applied.time_us),
            changed_index: AtomicU64::new(applied.changed.0),
            last_vacuum_us: AtomicI64::new(applied.vacuum_us),
            last_optimize_us: AtomicI64::new(applied.optimize_us),
            created_us: AtomicI64::new(applied.created_us),
            skipped: Mutex::new(writer.skipped()?),
            extensions: Mutex::new(writer.extensions().clone()),
            ..ApplierState::default()
        },
        copy: ReplicaState {
            quarantine: Quarantine::open(&options.data_dir)?,
            ..ReplicaState::default()
        },
        space: Space::new(Disk::new(&options.data_dir, options.disk_free_min)),
        // Nothing is dropped until the archive says what it has.
        archive_needs_from: AtomicU64::new(u64::from(options.is_archived)),
        upgrade: UpgradeState::new(writer.settings(), writer.sqlite_since()),
        change_list: ChangeList::new(writer.delivery()),
        key_retention: writer.key_retention().into(),
        lost_indexes: writer.lost_indexes()?.into(),
        kept_statements: writer.kept_statements()?.into(),
        origin: crate::node::repair::verify::Origin::open(&options.data_dir),
        election_timeout: options.timing.election_timeout,
        ..SharedState::default()
    })
}
