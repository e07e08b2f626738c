//! Makes a running node from a data directory: lets `cluster::open` find its cluster and open its
//! store, then starts the node and attaches it. Runs on the main thread at every start.

use crate::build_info::COMMIT;
use anyhow::{Context, Error, Result, bail};
use ferrolite_base::auth::AccessControl;
use ferrolite_base::config::Config;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_replica::cluster::open::{Files, Opener, StartError, is_unused, settle};
use ferrolite_replica::cluster::recovery::peers_json;
use ferrolite_replica::cluster::{Cluster, Watched, identity};
use ferrolite_replica::coordinator::Coordinator;
use ferrolite_replica::coordinator::status::leadership::LeadershipReport;
use ferrolite_replica::coordinator::status::upgrade::UpgradeReport;
use ferrolite_replica::coordinator::status::{clock_skew, follower_links, users};
use ferrolite_replica::coordinator::write::idempotency::IdempotencyReport;
use ferrolite_replica::node::history::change_list;
use ferrolite_replica::node::history::epoch::Epoch;
use ferrolite_replica::node::startup::open::Lock;
use ferrolite_replica::node::upgrade::Upgrade;
use ferrolite_replica::node::upgrade::extensions;
use ferrolite_replica::node::{Node, NodeOptions, OpenError, Origin, Store, set_aside};
use ferrolite_services::backup::periodic::Restore;
use ferrolite_services::backup::rqlite::first_start;
use ferrolite_services::backup::{continuous, empty_start, lineage};
use ferrolite_sql::changes::ForkPoint;
use ferrolite_sqlite::keep_temporary_files_in;
use ferrolite_transport::net::Net;
use raft::{ClusterId, Index, Member, NodeId, Suffrage};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Used as a limit when there is none: ten years.
pub const READ_TIMEOUT_NONE: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

const FAILED: &str = "failed to open store";

pub(crate) struct Startup<'a> {
    pub config: &'a Config,
    pub lock: Lock,
    pub cluster: &'a Arc<Cluster>,
    pub net: &'a Net,
    pub coordinator: &'a Coordinator,
    pub access: &'a Arc<AccessControl>,
    /// The backup with which a new cluster begins.
    pub restore: Option<&'a Restore>,
    /// Why the file of `-auto-restore` cannot be used. A node with data does not need it.
    pub restore_error: Option<String>,
    /// Continuous backups need the log.
    pub is_archived: bool,
    /// The node has no data, and must not found a cluster (`lost_disk`).
    pub only_joins: bool,
}

struct DataDir {
    lock: Lock,
    options: NodeOptions,
}

impl Files for DataDir {
    fn open(&self, origin: Origin) -> Result<Store, OpenError> {
        Store::open(self.lock.clone(), self.options.clone(), origin)
    }

    fn retire(&self, name: &str) -> io::Result<PathBuf> {
        set_aside(&self.options.data_dir, name)
    }
}

impl Startup<'_> {
    /// Finds the cluster of this node, opens or creates its log and database, and starts it.
    ///
    /// # Errors
    /// Why the node cannot start. It is the last line in the log.
    pub fn run(&self) -> Result<Node> {
        let dir = &self.config.data_dir;
        let name = self.name();
        keep_temporary_files_in(dir);
        let by_hand = peers_json::find(dir).context(FAILED)?;
        if by_hand.is_some() {
            identity::rename(dir, &name).context(FAILED)?;
        }
        let exists = Node::exists(dir).context(FAILED)?;
        let changes = change_list::wanted(self.config);
        // Clients may still hold the old indexes, so every rebuilt cluster skips them.
        let replaced = self.restore.map(|restore| {
            let found = if exists {
                None
            } else {
                continuous::fork_point(restore, &self.cluster.canceller())
            };
            found.unwrap_or(ForkPoint::of_restore(Index(0), None))
        });
        let (mut store, mut formation) = self.cluster.run(|cx| match self.only_joins {
            true => self.opener().only_join(cx),
            false => self.opener().run(cx, exists, by_hand),
        })?;
        if let Origin::Formed { membership, .. } = &formation.origin {
            store.found(membership, changes, replaced).context(FAILED)?;
        }
        if store.is_restored().context(FAILED)? {
            self.begin_restored(&mut store)?;
        }
        match &self.restore_error {
            Some(error) if store.is_blank().context(FAILED)? => {
                empty_start::record(dir, true).context(FAILED)?;
                bail!("{error}")
            }
            Some(error) => {
                log::warn!(target: "rqlited", "{error}. This node has data, and needs no restore")
            }
            None => {}
        }
        let (mut recovered, incarnation) = settle(dir, &name, &mut store, &mut formation, exists)?;
        let mut restore = self.restore;
        if let Some(alone) = restore
            && self.restores_alone(&mut store)?
        {
            self.coordinator.restores();
            alone.run_alone(dir, &mut store, &self.cluster.canceller()).map_err(Error::msg)?;
            recovered = store.recovered().context(FAILED)?;
            restore = None;
        }
        if self.restore.is_none()
            && empty_start::is_recorded(dir)
            && store.is_blank().context(FAILED)?
        {
            empty_start::forget_restore(dir).context(FAILED)?;
        }
        self.share_origin(store.cluster());
        if restore.is_none() {
            self.share_empty_start(store.cluster());
        }
        let upgrade =
            Upgrade::introduce(&store, self.net.handle(), self.config, COMMIT).context(FAILED)?;
        let last_write_us = store.last_write_us();
        let was_unused = is_unused(&mut store, &formation)?;
        let node = Node::start(store, recovered, incarnation, self.net.handle()).context(FAILED)?;
        let profiles = Box::new(self.net.handle());
        self.cluster.watch_histories(Watched { node: node.handle(), profiles, was_unused });
        self.share_leadership(&node);
        *node.handle().shared().write_lock.times.lock() = self.config.write_lock_times;
        *node.handle().shared().transaction_mode.lock() = self.config.transaction_mode;
        node.handle().readers().overlays().limit_idle_time(self.config.transaction_idle);
        node.handle().shared().role.set_flag(self.config.cluster.non_voter);
        node.handle().shared().is_metered.store(self.config.metered_link, Ordering::Relaxed);
        node.handle().shared().applying.set_timeout(self.config.write_timeout);
        clock_skew::watch(self.coordinator, node.handle(), self.net.handle(), last_write_us)
            .context(FAILED)?;
        follower_links::watch(node.handle(), self.net.handle(), self.config.node_id.clone())
            .context(FAILED)?;
        users::watch(self.coordinator, node.handle(), self.net.handle(), Arc::clone(self.access))
            .context(FAILED)?;
        if let Some(changes) = changes {
            node.handle().require_changes(changes);
        }
        self.cluster
            .refuse_to_join_elsewhere(&node.handle(), &formation)
            .map_err(StartError::Cluster)?;
        upgrade.start(node.handle()).context(FAILED)?;
        let net = self.net.handle();
        let own_id = self.config.node_id.clone();
        let report = UpgradeReport { node: node.handle(), net, own_id };
        self.coordinator.services.show(Arc::new(report), Alarm::Settings);
        self.coordinator
            .services
            .show(Arc::new(IdempotencyReport(node.handle())), Alarm::IdempotencyKeys);
        extensions::agree(node.handle(), self.net.handle(), self.config.node_id.clone())
            .context(FAILED)?;
        // Do this before anybody can write: the imported data replace everything that is there.
        let cancel = self.cluster.canceller();
        first_start::load(
            dir,
            &self.coordinator.private_for(node.handle()),
            &node.handle(),
            &cancel,
        )
        .map_err(Error::msg)
        .context(FAILED)?;
        if let Some(restore) = restore {
            // The other nodes of a new cluster must find it first: without them, nothing can be
            // committed.
            self.coordinator.prepares(node.handle());
            self.cluster.attach(Arc::new(node.handle()), &formation);
            let coordinator = self.coordinator.private_for(node.handle());
            coordinator.attach_net(self.net.handle());
            restore.run(dir, &coordinator, &node.handle(), &cancel).map_err(Error::msg)?;
            self.share_origin(node.handle().shared().facts.cluster);
            self.share_empty_start(node.handle().shared().facts.cluster);
            self.coordinator.attach_node(node.handle());
            return Ok(node);
        }
        // Do this first: the node announces itself next, and the other nodes may ask about its
        // state.
        self.coordinator.attach_node(node.handle());
        self.cluster.attach(Arc::new(node.handle()), &formation);
        Ok(node)
    }

    /// Whether no other node can need the restore from the log, and nothing else is to be loaded.
    fn restores_alone(&self, store: &mut Store) -> Result<bool> {
        let cluster = &self.config.cluster;
        let seeks_peers = !cluster.join.is_empty() || cluster.disco.is_some();
        let is_imported = self.config.data_dir.join(first_start::DATABASE_FILE).exists();
        Ok(!seeks_peers && !is_imported && store.is_new_and_alone().context(FAILED)?)
    }

    /// Tells other nodes whether this one is fit to lead, and operators who should lead.
    fn share_leadership(&self, node: &Node) {
        let net = self.net.handle();
        let leadership = Arc::clone(&node.handle().shared().leadership);
        net.builds().tell_fitness(move || leadership.fitness());
        let own_id = self.config.node_id.clone();
        let report = LeadershipReport { node: node.handle(), net, own_id };
        self.coordinator.services.show(Arc::new(report), Alarm::Settings);
    }

    /// The backups of a restored cluster must say that they replace older ones, whichever member
    /// makes the first.
    fn share_origin(&self, cluster: ClusterId) {
        let dir = self.config.data_dir.clone();
        let net = self.net.handle();
        if lineage::Origin::read(&dir, cluster).is_some() {
            return net.builds().tell_restored(cluster);
        }
        net.builds().when_restored(cluster, move || {
            if lineage::Origin::read(&dir, cluster).is_none()
                && let Err(error) = lineage::Origin::write_unknown(&dir, cluster)
            {
                log::warn!(target: "store", "{}: {error}", dir.join(lineage::ORIGIN_FILE).display());
            }
        });
    }

    /// Members that join later must not overwrite the backup that was not restored either.
    fn share_empty_start(&self, cluster: ClusterId) {
        let dir = self.config.data_dir.clone();
        let net = self.net.handle();
        if empty_start::is_recorded(&dir) {
            return net.builds().tell_started_empty(cluster);
        }
        net.builds().when_started_empty(cluster, move || {
            if let Err(error) = empty_start::record(&dir, true) {
                log::warn!(target: "store", "{}: {error}", dir.display());
            }
        });
    }

    fn name(&self) -> NodeId {
        NodeId(self.config.node_id.as_str().into())
    }

    fn opener(&self) -> Opener {
        let files = Box::new(DataDir {
            lock: self.lock.clone(),
            options: node_options(self.config, self.is_archived),
        });
        self.cluster.opener(files, self.coordinator.shared_self())
    }

    /// The first start after `ferrolite restore`: this node is the first member of a new cluster.
    fn begin_restored(&self, store: &mut Store) -> Result<()> {
        let dir = &self.config.data_dir;
        let name = self.name();
        let incarnation =
            identity::settle(dir, &name, store.cluster(), None, false).context(FAILED)?;
        let address = self.config.raft.adv_addr.as_str().into();
        let member = Member { id: name, incarnation, suffrage: Suffrage::Voter, address };
        let used = lineage::Origin::read(dir, store.cluster()).unwrap_or_default().last_index();
        let forks = Epoch::read(dir, store.cluster()).map(|epoch| epoch.forks).unwrap_or_default();
        let fork = ForkPoint::of_restore(used, forks.values().map(|it| Index(it.0)).max());
        store.start_history(change_list::wanted(self.config), fork).context(FAILED)?;
        store.recover_by_hand(vec![member], true).context(FAILED)?;
        log::info!(target: "store", "a new cluster begins with the restored data, up to {}", store.log_end());
        Ok(())
    }
}

pub(super) fn node_options(config: &Config, is_archived: bool) -> NodeOptions {
    NodeOptions {
        data_dir: config.data_dir.clone(),
        node_id: config.node_id.clone(),
        raft_address: config.raft.adv_addr.clone(),
        foreign_keys: config.db.foreign_keys,
        readers_max: config.db.readers_max.unwrap_or(0),
        read_timeout: config.db.read_timeout.unwrap_or(READ_TIMEOUT_NONE),
        wal_segment_bytes: config.raft.wal_segment_bytes,
        apply_timeout: config.raft.apply_timeout,
        retires_when_removed: config.raft.remove_shutdown,
        timing: config.timing,
        snapshot: config.snapshot,
        skip_entry: config.raft.skip_entry.map(Index),
        is_archived,
        disk_free_min: config.disk_free_min,
    }
}
