//! Makes a running node from a data directory. It finds out to which cluster the node belongs and
//! what its files hold. Since the files were written, an operator may have decided something about
//! them (`peers.json`, `-rejoin`), or another cluster may know this node as its member. Runs on the
//! main thread at every start.

use crate::backup::periodic::Restore;
use crate::backup::rqlite::first_start;
use crate::backup::{continuous, lineage};
use crate::cluster::peers_json::Peers;
use crate::cluster::{
    Cluster, FormError, Formation, NO_DATA, SurvivorStanding, claimed, identity, peers_json,
};
use crate::config::{AddedConfig, Config};
use crate::coordinator::Coordinator;
use crate::coordinator::idempotency::IdempotencyReport;
use crate::coordinator::upgrade::UpgradeReport;
use crate::db::sqlite::keep_temporary_files_in;
use crate::net::{Claimant, Net};
use crate::node::open::Lock;
use crate::node::quarantine::Quarantine;
use crate::node::upgrade::Upgrade;
use crate::node::{Node, NodeOptions, OpenError, Origin, Store, known_incarnation, set_aside};
use crate::node::{change_list, extensions};
use crate::telemetry::vars;
use raft::{ClusterId, Index, LogId, Member, NodeId, Suffrage};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

/// Used as a limit when there is none: ten years.
pub const READ_TIMEOUT_NONE: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

/// See the module.
pub struct Opening<'a> {
    pub config: &'a Config,
    pub lock: Lock,
    pub cluster: &'a Arc<Cluster>,
    pub net: &'a Net,
    pub coordinator: &'a Coordinator,
    /// The backup with which a new cluster begins.
    pub restore: Option<Restore>,
    /// Continuous backups need the log.
    pub is_archived: bool,
}

fn failed(error: impl Display) -> String {
    format!("failed to open store: {error}")
}

fn unplaced(error: FormError) -> String {
    format!("clustering failure: {error}")
}

impl Opening<'_> {
    /// Finds the cluster of this node, opens or creates its log and database, and starts it.
    ///
    /// # Errors
    /// Why the node cannot start. It is the last line in the log.
    pub fn run(&self) -> Result<Node, String> {
        self.run_with(&AddedConfig::default(), None)
    }

    /// `restore_error`: why the file of `-auto-restore` cannot be used. A node with data does not
    /// need it.
    pub(super) fn run_with(
        &self,
        added: &AddedConfig,
        restore_error: Option<String>,
    ) -> Result<Node, String> {
        let dir = &self.config.data_dir;
        let name = self.name();
        keep_temporary_files_in(dir);
        let by_hand = peers_json::find(dir).map_err(failed)?;
        if by_hand.is_some() {
            identity::rename(dir, &name).map_err(failed)?;
        }
        let exists = Node::exists(dir).map_err(failed)?;
        let changes = change_list::wanted(self.config);
        // Readers of changes may come later, so every rebuilt cluster skips the old indexes.
        let replaced = self.restore.as_ref().map(|restore| {
            let look = || continuous::last_index(restore, &self.cluster.canceller());
            (!exists && changes.is_some()).then(look).flatten().unwrap_or_default()
        });
        let (mut store, mut formation) = match (by_hand, claimed::read(dir).map_err(failed)?) {
            (Some(peers), _) if !exists => self.join_survivors(&peers)?,
            (Some(peers), _) => self.recover_by_hand(&peers)?,
            (None, Some(claim)) => self.follow_claim(&claim, exists)?,
            (None, None) => self.open(exists)?,
        };
        if let Origin::Formed { membership, .. } = &formation.origin {
            store.found(membership, changes, replaced).map_err(failed)?;
        }
        if store.is_restored().map_err(failed)? {
            self.begin_restored(&mut store)?;
        }
        match restore_error {
            Some(error) if store.is_blank().map_err(failed)? => return Err(error),
            Some(error) => {
                log::warn!(target: "rqlited", "{error}. This node has data, and needs no restore")
            }
            None => {}
        }
        let recovered = store.recovered().map_err(failed)?;
        let known = known_incarnation(&recovered, &name);
        let is_empty = recovered.memberships.is_empty();
        let incarnation =
            identity::settle(dir, &name, store.cluster(), known, is_empty).map_err(failed)?;
        if exists && !is_empty {
            // The cluster was formed just before a crash.
            formation.origin = Origin::Existing;
        }
        self.share_origin(store.cluster());
        let upgrade = Upgrade::introduce(&store, self.net.handle(), added).map_err(failed)?;
        let last_write_us = store.last_write_us();
        let node = Node::start(store, recovered, incarnation, self.net.handle()).map_err(failed)?;
        *node.handle().state().added().write_lock_times.lock() = added.write_lock_times;
        self.coordinator
            .watch_clock(node.handle(), self.net.handle(), last_write_us)
            .map_err(failed)?;
        if let Some(changes) = changes {
            node.handle().require_changes(changes);
        }
        self.cluster.refuse_to_join_elsewhere(&node.handle(), &formation).map_err(unplaced)?;
        upgrade.start(node.handle()).map_err(failed)?;
        self.coordinator.attach_service(Arc::new(UpgradeReport {
            node: node.handle(),
            net: self.net.handle(),
            own_id: self.config.node_id.clone(),
        }));
        self.coordinator.attach_service(Arc::new(IdempotencyReport(node.handle())));
        extensions::agree(node.handle(), self.net.handle(), self.config.node_id.clone())
            .map_err(failed)?;
        // Do this before anybody can write: the imported data replace everything that is there.
        let cancel = self.cluster.canceller();
        first_start::load(dir, &self.coordinator.apart(node.handle()), &node.handle(), &cancel)
            .map_err(failed)?;
        if let Some(restore) = &self.restore {
            // The other nodes of a new cluster must find it first: without them, nothing can be
            // committed.
            self.coordinator.prepares(node.handle());
            self.cluster.attach(Arc::new(node.handle()), &formation);
            let coordinator = self.coordinator.apart(node.handle());
            coordinator.attach_net(self.net.handle());
            restore.run(dir, &coordinator, &node.handle(), &cancel)?;
            self.share_origin(node.handle().state().facts.cluster);
            self.coordinator.attach_node(node.handle());
            return Ok(node);
        }
        // Do this first: the node announces itself next, and the other nodes may ask about its
        // state.
        self.coordinator.attach_node(node.handle());
        self.cluster.attach(Arc::new(node.handle()), &formation);
        Ok(node)
    }

    /// The backups of a restored cluster must say that they replace older ones, whichever member
    /// makes the first.
    fn share_origin(&self, cluster: ClusterId) {
        let (dir, net) = (self.config.data_dir.clone(), self.net.handle());
        if lineage::Origin::read(&dir, cluster).is_some() {
            return net.builds().tell_restored(cluster);
        }
        net.builds().when_restored(cluster, move || {
            if lineage::Origin::read(&dir, cluster).is_none()
                && let Err(error) = lineage::Origin::default().write(&dir, cluster)
            {
                log::warn!(target: "store", "{}: {error}", dir.join(lineage::ORIGIN_FILE).display());
            }
        });
    }

    fn name(&self) -> NodeId {
        NodeId(self.config.node_id.as_str().into())
    }

    fn store(&self, origin: Origin) -> Result<Store, OpenError> {
        Store::open(self.lock.clone(), self.node_options(), origin)
    }

    fn node_options(&self) -> NodeOptions {
        let config = self.config;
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
            is_archived: self.is_archived,
            disk_free_min: config.disk_free_min,
        }
    }

    /// Opens the store of a node about which nothing was decided.
    fn open(&self, exists: bool) -> Result<(Store, Formation), String> {
        if !exists {
            self.coordinator.seeks_cluster();
        }
        let formation = self.cluster.form(exists).map_err(unplaced)?;
        match self.store(formation.origin.clone()) {
            Err(error) if error.is_damage() && self.config.cluster.rejoin => {
                let aside = set_aside(&self.config.data_dir, "damaged").map_err(failed)?;
                log::error!(
                    target: "store",
                    "{error}. As -rejoin says, log and database are moved to {} and this node joins its cluster anew",
                    aside.display()
                );
                self.make(self.cluster.form(false).map_err(unplaced)?)
            }
            opened => Ok((opened.map_err(failed)?, formation)),
        }
    }

    /// Creates the log and the database of a new node.
    fn make(&self, formation: Formation) -> Result<(Store, Formation), String> {
        Ok((self.store(formation.origin.clone()).map_err(failed)?, formation))
    }

    /// The first start after `ferrolite restore`: this node is the first member of a new cluster.
    fn begin_restored(&self, store: &mut Store) -> Result<(), String> {
        let (dir, name) = (&self.config.data_dir, self.name());
        let incarnation =
            identity::settle(dir, &name, store.cluster(), None, false).map_err(failed)?;
        let address = self.config.raft.adv_addr.as_str().into();
        let member = Member { id: name, incarnation, suffrage: Suffrage::Voter, address };
        let used = lineage::Origin::read(dir, store.cluster()).unwrap_or_default().last_index();
        store.start_history(change_list::wanted(self.config), used).map_err(failed)?;
        store.recover_by_hand(vec![member], true).map_err(failed)?;
        log::info!(target: "store", "a new cluster begins with the restored data, up to {}", store.log_end());
        Ok(())
    }

    /// `peers.json` on a node without data: it joins when the nodes with data have a leader.
    fn join_survivors(&self, peers: &Peers) -> Result<(Store, Formation), String> {
        log::info!(target: "store", "[recovery] this node has no data: waiting for a leader among the nodes of {}", peers.path.display());
        self.coordinator.seeks_cluster();
        self.coordinator.recovers(NO_DATA, LogId::default());
        match self.cluster.await_survivors(&peers.members).map_err(unplaced)? {
            Some(address) => self.join_recovered(peers, &address),
            None => Err(failed(
                "peers.json recovers what is there, and this directory is empty, as are those of all voters in the file: remove it, and \
                 start with -join, or restore a backup",
            )),
        }
    }

    fn join_recovered(&self, peers: &Peers, address: &str) -> Result<(Store, Formation), String> {
        let made = self.make(self.cluster.join_at(address).map_err(unplaced)?)?;
        // Not earlier: after a crash, an empty node without the file might found a cluster.
        peers.used().map_err(failed)?;
        Ok(made)
    }

    /// Continues with the members that the operator has named in `peers.json`.
    fn recover_by_hand(&self, peers: &Peers) -> Result<(Store, Formation), String> {
        let (dir, name) = (&self.config.data_dir, self.name());
        let (mut store, formation) = self.open(true)?;
        log::info!(target: "store", "[recovery] attempting node recovery using {}", peers.path.display());
        // It knows its own incarnation. The leader fills in those of the other nodes when it hears
        // from them.
        let recovered = store.recovered().map_err(failed)?;
        let known = known_incarnation(&recovered, &name);
        let own = identity::settle(dir, &name, store.cluster(), known, false).map_err(failed)?;
        self.coordinator.recovers(store.cluster(), store.log_end());
        let is_blank = store.is_blank().map_err(failed)?;
        let survey = self
            .cluster
            .survey(&peers.members, store.cluster(), store.log_end(), is_blank)
            .map_err(unplaced)?;
        if let Some(other) = survey.yields_to {
            drop(store);
            let aside = set_aside(dir, "mistaken").map_err(failed)?;
            log::warn!(
                target: "store",
                "[recovery] nobody has written to the cluster of this node, and node {other} belongs to another one: the files are moved to {}",
                aside.display()
            );
            return self.join_survivors(peers);
        }
        let quarantine = Quarantine::open(dir).map_err(failed)?;
        let mut members = peers.members_with(&name, own);
        members.retain(|member| !survey.left_out.contains(&member.id));
        match survey.standing {
            SurvivorStanding::Furthest => {
                // Lost voters may have handed out changes that no survivor has.
                let former = recovered.memberships.last().map_or(&[][..], |(_, it)| it.members());
                let voters = former.iter().filter(|it| it.suffrage == Suffrage::Voter).count();
                let forks =
                    survey.survivors < voters && store.has_stream_to_protect().map_err(failed)?;
                match survey.senior {
                    Some(senior) if forks => quarantine.begin(&format!("{BEHIND}{senior}")),
                    _ => {
                        if forks {
                            store.start_history(None, Index(0)).map_err(failed)?;
                        }
                        quarantine.end_if(BEHIND);
                    }
                }
                store.recover_by_hand(members, true).map_err(failed)?;
            }
            SurvivorStanding::Behind(by) => {
                store.recover_by_hand(members, false).map_err(failed)?;
                quarantine.begin(&format!("{BEHIND}{by}"));
            }
            SurvivorStanding::Late(address) => {
                drop(store);
                let aside = set_aside(dir, "overtaken").map_err(failed)?;
                log::error!(
                    target: "store",
                    "[recovery] the others have gone on without this node, which joins them as one without data. What it had is in {}",
                    aside.display()
                );
                return self.join_recovered(peers, &address);
            }
        }
        peers.used().map_err(failed)?;
        vars::store::NUM_RECOVERIES.add(1);
        log::info!(target: "store", "[recovery] node recovered successfully using {}", peers.path.display());
        Ok((store, formation))
    }

    /// Another cluster knows this node as its member (`cluster::claimed`).
    fn follow_claim(&self, claim: &Claimant, exists: bool) -> Result<(Store, Formation), String> {
        let dir = &self.config.data_dir;
        if exists {
            let mut store = self.store(Origin::Existing).map_err(failed)?;
            if store.cluster() == claim.cluster {
                drop(store);
                claimed::forget(dir).map_err(failed)?;
                return self.open(true);
            }
            if store.holds_writes().map_err(failed)? {
                let why = claimed::why_barred(&self.config.node_id, dir, claim);
                log::error!(target: "store", "{why}");
                self.coordinator.bar(why.clone());
                self.cluster.canceller().wait();
                return Err(failed(why));
            }
            drop(store);
            let aside = set_aside(dir, "mistaken").map_err(failed)?;
            log::warn!(
                target: "store",
                "nobody has written to the cluster that this node made by itself: its files are moved to {}, and the node joins the \
                 cluster of node {} again",
                aside.display(), claim.by
            );
        }
        let made = self.make(self.cluster.join_at(&claim.address).map_err(unplaced)?)?;
        claimed::forget(dir).map_err(failed)?;
        Ok(made)
    }
}

/// The mark of a recovered node begins with this text if another node's log is longer.
const BEHIND: &str = "recovered by hand, and missing what is only in the log of node ";
