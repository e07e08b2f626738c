//! Finds the cluster of a starting node and opens its store. Since its files were written, an
//! operator may have decided something about them (`peers.json`, `-rejoin`), another cluster may
//! know this node as its member, or another history may have replaced its own.

use super::formation::form::{Bootstrapper, FormError, Formation, Formed};
use super::histories::conflicts;
use super::histories::neighbours::{HistoryRequest, Neighbour, inquire, inquire_with_leaders};
use super::histories::superseded::Superseded;
use super::histories::watch::Suspects;
use super::histories::{HistoryDecision, Own, decide};
use super::identity;
use super::identity::IdentityError;
use super::recovery::claimed;
use super::recovery::peers_json::{Peers, PeersError};
use super::runtime::step::{Context, FOREVER, Step, check, look_up, sleep};
use crate::coordinator::Coordinator;
use crate::node::history::epoch::LogPoint;
use crate::node::repair::diverged_database;
use crate::node::startup::inventory::Inventory;
use crate::node::startup::retire;
use crate::node::{OpenError, Origin, Store, known_incarnation};
use ferrolite_base::sys::durable;
use ferrolite_transport::net::Claimant;
use ferrolite_transport::net::handshake::clone_text;
use raft::{Incarnation, Index, NodeId, RecoveredState};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// A member that does not respond delays the start by this time.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a barred node asks whether it may go on.
const BARRED_PAUSE: Duration = Duration::from_secs(2);

pub(crate) type Opened = Result<(Store, Formation), StartError>;

/// Why a node cannot start. It is the last line in the log of the process.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("clustering failure: {0}")]
    Cluster(FormError),
    #[error("failed to open store: {0}")]
    Store(StoreError),
}

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Peers(#[from] PeersError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{}: {cause}", .path.display())]
    File { path: PathBuf, cause: io::Error },
    /// An operator must decide about the directory.
    #[error("{0}")]
    Undecided(String),
}

impl StartError {
    /// Whether a disk or a quota had no room. Call it on the thread that has tried to start.
    pub fn is_of_full_disk(&self) -> bool {
        match self {
            Self::Store(StoreError::Open(OpenError::Wal(raft::wal::WalError::DiskFull {
                ..
            }))) => true,
            Self::Store(StoreError::Open(OpenError::Database(fatal))) => fatal.is_of_full_disk(),
            // Many kinds of errors wrap that of a small file, and all of them quote it.
            _ => [rustix::io::Errno::NOSPC, rustix::io::Errno::DQUOT]
                .iter()
                .any(|errno| self.to_string().contains(&errno.to_string())),
        }
    }
}

impl<E: Into<StoreError>> From<E> for StartError {
    fn from(error: E) -> StartError {
        StartError::Store(error.into())
    }
}

/// The log and the database of a node.
pub trait Files: Send {
    /// Opens them, or creates them.
    fn open(&self, origin: Origin) -> Result<Store, OpenError>;

    /// Moves them to a new subdirectory whose name begins with `name`, and returns it.
    fn retire(&self, name: &str) -> io::Result<PathBuf>;
}

/// Opens the store of one start.
pub struct Opener {
    pub(super) files: Box<dyn Files>,
    /// Responds to clients and other nodes meanwhile.
    pub(super) coordinator: Arc<Coordinator>,
    pub(super) bootstrapper: Arc<Bootstrapper>,
    pub(super) suspects: Arc<Suspects>,
}

impl Opener {
    /// `exists`: the node has a log. `by_hand`: the contents of `peers.json`.
    pub fn run(self, cx: &Context, exists: bool, by_hand: Option<Peers>) -> Step<Opened> {
        match by_hand {
            Some(peers) => self.recover(cx, exists, peers),
            None if exists && cx.settings.flags.rejoin => self.rejoin(cx),
            None => self.resume(cx, exists),
        }
    }

    /// Goes on from what the directory holds.
    pub(super) fn resume(self, cx: &Context, exists: bool) -> Step<Opened> {
        let dir = &cx.settings.data_dir;
        if let Some(superseded) = check!(Superseded::read(dir)) {
            return self.follow_successor(cx, superseded, exists);
        }
        if let Some(claim) = check!(claimed::read(dir)) {
            return self.follow_claim(cx, claim, exists);
        }
        if !exists && let Err(refusal) = refuse_empty_start(dir) {
            if !cx.settings.seeks_peers() {
                return Step::Done(Err(refusal.into()));
            }
            // With `-bootstrap-expect` or a key-value service, it could found a cluster too.
            log::warn!(target: "store", "waiting for a leader to join: {refusal}");
            return self.only_join(cx);
        }
        self.open_as_it_is(cx, exists)
    }

    /// Joins the cluster that the flags lead to, however long that takes. The node has no log.
    pub fn only_join(self, cx: &Context) -> Step<Opened> {
        self.coordinator.seeks_cluster();
        self.bootstrapper.join_any(cx, None, false).map(cx, move |_, formed| self.create(formed))
    }

    fn open_as_it_is(self, cx: &Context, exists: bool) -> Step<Opened> {
        if !exists || check!(self.drops_unused_image(cx)) {
            return self
                .open(cx, false)
                .map(cx, |_, it| it.map(|(_, store, formation)| (store, formation)));
        }
        self.bootstrapper.form(cx, true).then(cx, |cx, formed| {
            let opened = self.create(formed).and_then(|(mut store, formation)| {
                Ok((Own::of(&store.inventory()?, &cx.settings.data_dir), store, formation))
            });
            match opened {
                Ok((own, store, formation)) => self.meet_neighbours(cx, own, store, formation),
                Err(StartError::Store(StoreError::Open(error))) => {
                    self.rejoin_if_damaged(cx, error)
                }
                Err(error) => Step::Done(Err(error)),
            }
        })
    }

    /// The directory of another node is refused, unless it is from the first boot of an image.
    fn drops_unused_image(&self, cx: &Context) -> Result<bool, StartError> {
        let dir = &cx.settings.data_dir;
        let name = &cx.settings.node;
        let is_foreign = matches!(identity::owner(dir), Ok(Some(owner)) if owner != *name);
        if !is_foreign || !cx.settings.seeks_peers() {
            return Ok(false);
        }
        let inventory = self.files.open(Origin::Existing).and_then(|mut store| store.inventory());
        if !inventory.is_ok_and(|it| it.is_unused) {
            return Ok(false);
        }
        // In this order, a crash leaves a directory that any node can use.
        durable::remove(dir, identity::IDENTITY_FILE)?;
        self.drop_unused()?;
        Ok(true)
    }

    fn drop_unused(&self) -> Result<(), StartError> {
        let moved_to = self.files.retire("mistaken")?;
        log::warn!(
            target: "store",
            "nobody has used the cluster that this node made by itself: its files are moved to {}, and the node joins the others",
            moved_to.display()
        );
        Ok(())
    }

    /// Asks the members and the nodes that the flags name, before this node serves anybody.
    fn meet_neighbours(
        self,
        cx: &Context,
        own: Own,
        store: Store,
        formation: Formation,
    ) -> Step<Opened> {
        if own.seeks(&cx.settings) && cx.settings.flags.bootstrap_expect > 1 {
            return self.unite(cx, store);
        }
        let others = own.addresses(cx);
        // Discovery may be slow, and an ordinary start does not wait for it.
        let targets = match own.seeks(&cx.settings) {
            true => look_up().map(cx, |_, targets| targets.unwrap_or_default()),
            false => Step::Done(cx.settings.flags.join.clone()),
        };
        let addresses = targets.map(cx, |_, targets| [others, targets].concat());
        addresses
            .then(cx, |cx, addresses| inquire_with_leaders(cx, addresses, ASK_TIMEOUT))
            .then(cx, move |cx, found| self.judge(cx, own, &found, (store, formation)))
    }

    fn judge(
        self,
        cx: &Context,
        own: Own,
        found: &[Neighbour],
        (mut store, formation): (Store, Formation),
    ) -> Step<Opened> {
        let settings = &cx.settings;
        let by = |other| Superseded::by(settings, &own, other);
        match decide(settings, &own, found) {
            HistoryDecision::Serve | HistoryDecision::Resume | HistoryDecision::Remove(_) => {}
            HistoryDecision::Unite => return self.unite(cx, store),
            HistoryDecision::Follow(other) => return self.leave(cx, store, by(other).followed()),
            HistoryDecision::RefuseRequests(other) => return self.leave(cx, store, by(other)),
            HistoryDecision::ClonedWith(other) => {
                return self.refuse_requests(cx, why_cloned_with(other));
            }
            HistoryDecision::Behind(other) => {
                return self.refuse_requests(cx, why_rolled_back(cx, store.log_end().index, other));
            }
            HistoryDecision::CloneOf(other) if own.is_unused => {
                return self.refuse_requests(cx, why_same_id(cx, other));
            }
            HistoryDecision::CloneOf(other) => {
                let why = clone_text(&settings.node, &settings.address, &other.address)
                    + ". To move the node instead, stop the first process and start this one again. To make a separate cluster of it, \
                       run ferrolite recover on its directory";
                let notice = HistoryRequest { is_clone: true, ..HistoryRequest::default() };
                let told = inquire(cx, own.addresses(cx), notice, ASK_TIMEOUT);
                return told.then(cx, |cx, _| self.refuse_requests(cx, why));
            }
        }
        for other in found.iter().filter(|other| own.is_foreign(settings, other)) {
            self.suspects.insert(other.address.clone());
        }
        if found.iter().any(|other| own.is_clone(settings, other)) {
            return Step::Done(Ok((store, formation)));
        }
        let leads = |it: &&Neighbour| it.info.is_leader && it.info.cluster == Some(own.cluster);
        let Some(leader) = found.iter().find(leads).cloned() else {
            return Step::Done(Ok((store, formation)));
        };
        // Before Raft can put the leader's entries on top of those of another history.
        let points = check!(store.last_points());
        contradicts(cx, leader.address.clone(), points).then(cx, move |cx, differs| match differs {
            true => self.leave(cx, store, Superseded::by_leader(&cx.settings, &own, &leader)),
            false => Step::Done(Ok((store, formation))),
        })
    }

    fn leave(self, cx: &Context, store: Store, superseded: Superseded) -> Step<Opened> {
        drop(store);
        check!(superseded.write(&cx.settings.data_dir));
        self.follow_successor(cx, superseded, true)
    }

    fn unite(self, cx: &Context, store: Store) -> Step<Opened> {
        drop(store);
        check!(self.drop_unused());
        self.open_as_it_is(cx, false)
    }

    /// Serves nobody until the process is stopped, or `-rejoin` finds a leader.
    fn refuse_requests(self, cx: &Context, why: String) -> Step<Opened> {
        log::error!(target: "store", "{why}");
        self.coordinator.refuse_requests(why.clone());
        if cx.settings.flags.rejoin {
            return self.rejoin_when_possible(cx);
        }
        sleep(FOREVER).map(cx, |_, ()| Err(StoreError::Undecided(why).into()))
    }

    pub(super) fn follow_successor(
        self,
        cx: &Context,
        superseded: Superseded,
        exists: bool,
    ) -> Step<Opened> {
        let dir = &cx.settings.data_dir;
        if exists {
            let inventory =
                self.files.open(Origin::Existing).and_then(|mut it| it.inventory()).ok();
            if inventory.as_ref().is_some_and(|it| it.cluster != superseded.cluster) {
                check!(Superseded::forget(dir));
                return self.open_as_it_is(cx, true);
            }
            if !superseded.follows {
                let why = superseded.why_barred(dir);
                if cx.settings.flags.rejoin {
                    return self.refuse_requests(cx, why);
                }
                let Some(inventory) = inventory else { return self.refuse_requests(cx, why) };
                log::error!(target: "store", "{why}");
                self.coordinator.refuse_requests(why);
                return self.stay_barred(cx, Own::of(&inventory, dir), superseded);
            }
            let has_more = |it: Inventory| it.has_more_than(superseded.epoch.as_ref(), it.cluster);
            check!(self.give_way(&superseded.by, inventory.is_none_or(has_more)));
        }
        self.coordinator.seeks_cluster();
        self.bootstrapper.join_as(cx, superseded.address, superseded.is_replica).map(
            cx,
            move |cx, formed| {
                let created = self.create(formed)?;
                if let Some(epoch) = superseded.epoch.filter(|it| it.cluster == created.0.cluster())
                {
                    epoch.write(&cx.settings.data_dir)?;
                }
                Superseded::forget(&cx.settings.data_dir)?;
                claimed::forget(&cx.settings.data_dir)?;
                conflicts::forget(&cx.settings.data_dir)?;
                Ok(created)
            },
        )
    }

    /// Serves nobody until the old cluster proves to be alive, or this node may join the new one.
    fn stay_barred(self, cx: &Context, own: Own, superseded: Superseded) -> Step<Opened> {
        let addresses = [own.addresses(cx), vec![superseded.address.clone()]].concat();
        inquire_with_leaders(cx, addresses, ASK_TIMEOUT).then(cx, |cx, found| {
            let settings = &cx.settings;
            let dir = &cx.settings.data_dir;
            match decide(settings, &own, &found) {
                HistoryDecision::Resume => {
                    log::info!(target: "store", "the cluster of this node has kept its quorum: the node serves again");
                    check!(Superseded::forget(dir));
                }
                HistoryDecision::Follow(other) => {
                    check!(Superseded::by(settings, &own, other).followed().write(dir));
                }
                _ => {
                    return sleep(BARRED_PAUSE).then(cx, |cx, ()| match cx.is_cancelled {
                        true => self.refuse_requests(cx, superseded.why_barred(&cx.settings.data_dir)),
                        false => self.stay_barred(cx, own, superseded),
                    });
                }
            }
            self.coordinator.clear_barred();
            self.resume(cx, true)
        })
    }

    /// Retires the files for the history of `other`. If that lacks writes, an alarm names them.
    pub(super) fn give_way(&self, other: &str, has_more: bool) -> Result<(), StartError> {
        let name = if has_more { "diverged" } else { "overtaken" };
        let moved_to = self.files.retire(name)?;
        let why = format!("{other} has continued with another history");
        if has_more {
            diverged_database::write_reasons(&moved_to, &why)?;
        }
        log::warn!(target: "store", "{why}, and this node joins it as one without data. What it had is in {}", moved_to.display());
        Ok(())
    }

    /// Opens the store of a node about which nothing was decided.
    pub(super) fn open(
        self,
        cx: &Context,
        exists: bool,
    ) -> Step<Result<(Self, Store, Formation), StartError>> {
        if !exists {
            self.coordinator.seeks_cluster();
        }
        self.bootstrapper.form(cx, exists).map(cx, |_, formed| {
            self.create(formed).map(|(store, formation)| (self, store, formation))
        })
    }

    /// Opens the log and the database, or creates those of a new node.
    pub(super) fn create(&self, formed: Formed) -> Opened {
        let formation = formed.map_err(StartError::Cluster)?;
        Ok((self.files.open(formation.origin.clone())?, formation))
    }

    /// Another cluster knows this node as its member (`claimed`).
    fn follow_claim(self, cx: &Context, claim: Claimant, exists: bool) -> Step<Opened> {
        let dir = &cx.settings.data_dir;
        if exists {
            let mut store = check!(self.files.open(Origin::Existing));
            // A node may have joined while the claim was checked. Such a cluster is not given up.
            if store.cluster() == claim.cluster || check!(store.inventory()).members.len() > 1 {
                drop(store);
                check!(claimed::forget(dir));
                return self.open_as_it_is(cx, true);
            }
            if check!(store.holds_writes()) {
                return self
                    .refuse_requests(cx, claimed::why_barred(&cx.settings.node.0, dir, &claim));
            }
            drop(store);
            let moved_to = check!(self.files.retire("mistaken"));
            log::warn!(
                target: "store",
                "nobody has written to the cluster that this node made by itself: its files are moved to {}, and the node joins the \
                 cluster of node {} again",
                moved_to.display(), claim.by
            );
        }
        self.bootstrapper.join_at(cx, claim.address).map(cx, move |cx, formed| {
            let created = self.create(formed)?;
            claimed::forget(&cx.settings.data_dir)?;
            Ok(created)
        })
    }
}

/// Whether the directory of a node without a log tells of a cluster, so that the node founds none.
pub fn knows_of_cluster(dir: &Path) -> bool {
    !matches!((Superseded::read(dir), claimed::read(dir)), (Ok(None), Ok(None)))
        || refuse_empty_start(dir).is_err()
}

/// A node that has set its data aside must not begin an empty cluster in its place.
pub fn refuse_empty_start(dir: &Path) -> Result<(), StoreError> {
    let Some(newest) =
        retire::list(dir).into_iter().rfind(|it| it.has_log && it.kind != "mistaken")
    else {
        return Ok(());
    };
    Err(StoreError::Undecided(format!(
        "this node has set its data aside, and has received none since. Start it with -join, or \
         put the data back with ferrolite recover -put-back {} {}. To begin an empty cluster, use \
         an empty directory",
        newest.name,
        dir.display()
    )))
}

impl Own {
    /// The history of a node that does not run yet.
    pub(super) fn of(files: &Inventory, data_dir: &Path) -> Own {
        let Inventory { cluster, epoch, members, is_unused, log_end, .. } = files.clone();
        let files = Some(files.clone());
        let rivals = conflicts::rivals(data_dir, cluster);
        Own {
            cluster,
            epoch,
            members,
            log_end: log_end.index,
            is_unused,
            leader: None,
            files,
            rivals,
        }
    }

    /// Where the members are. The original of this node may still run at its old address; but a
    /// clone of a single node can take no member, and is free to serve.
    fn addresses(&self, cx: &Context) -> Vec<String> {
        let asked =
            self.members.iter().filter(|it| self.members.len() > 1 || it.id != cx.settings.node);
        asked.map(|member| member.address.to_string()).collect()
    }
}

/// Whether the leader has another entry than one of `points`. An entry that is not applied here may
/// rightly have been replaced in a later term.
fn contradicts(cx: &Context, leader: String, mut points: Vec<(LogPoint, bool)>) -> Step<bool> {
    let Some((own, is_applied)) = points.pop() else { return Step::Done(false) };
    let request = HistoryRequest { entry: Some(own.id.index), ..HistoryRequest::default() };
    inquire(cx, vec![leader.clone()], request, ASK_TIMEOUT).then(cx, move |cx, responses| {
        let theirs = responses.first().and_then(|leader| leader.entry);
        match theirs.is_some_and(|it| it.contradicts(own) && (is_applied || it.id == own.id)) {
            true => Step::Done(true),
            false => contradicts(cx, leader, points),
        }
    })
}

fn why_same_id(cx: &Context, other: &Neighbour) -> String {
    format!(
        "this node runs on a clone of the directory of {}, with the same id, and would begin \
         another history. It refuses all requests. Start it with a -node-id other than {} and with \
         -join {}: nobody has written here, so it then joins by itself",
        other.name(),
        cx.settings.node,
        other.address
    )
}

fn why_cloned_with(other: &Neighbour) -> String {
    format!(
        "this node has a new address, and -join leads to {}, a clone of a member that still runs. \
         So this node seems to be a clone too, and refuses all requests. To make a separate \
         cluster of the clones, give them a peers.json. To move this member, take that address out \
         of -join",
        other.name()
    )
}

fn why_rolled_back(cx: &Context, log_end: Index, ahead: &Neighbour) -> String {
    format!(
        "{} has committed the log up to index {}, and that of this node, the only voter, ends at \
         {log_end}: {} is an old copy or a clone, and would begin another history. It refuses all \
         requests. To keep the newer data, run ferrolite recover on that node, and start this one \
         with -rejoin -join {}. To go back to this copy, stop this node and run ferrolite recover \
         on it",
        ahead.name(),
        ahead.info.commit_index,
        cx.settings.data_dir.display(),
        ahead.address
    )
}

/// As [`Inventory::is_unused`], also for a founder that has not written its membership yet.
pub fn is_unused(store: &mut Store, formation: &Formation) -> Result<bool, StartError> {
    match &formation.origin {
        Origin::Formed { membership, .. } => Ok(membership.members().len() == 1),
        _ if !store.is_blank()? => Ok(false),
        _ => Ok(store.inventory()?.is_unused),
    }
}

/// The last step before the node runs: binds its identity to the log. Returns what the store holds,
/// and the incarnation of the node.
pub fn settle(
    dir: &Path,
    name: &NodeId,
    store: &mut Store,
    formation: &mut Formation,
    exists: bool,
) -> Result<(RecoveredState, Incarnation), StartError> {
    let recovered = store.recovered()?;
    let known = known_incarnation(&recovered, name);
    let is_empty = recovered.memberships.is_empty();
    let incarnation = identity::settle(dir, name, store.cluster(), known, is_empty)?;
    if exists && !is_empty {
        // The cluster was formed just before a crash.
        formation.origin = Origin::Existing;
    }
    Ok((recovered, incarnation))
}
