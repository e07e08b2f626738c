//! Finds the cluster of a starting node and opens its store. Since its files were written, an
//! operator may have decided something about them (`peers.json`, `-rejoin`), or another cluster may
//! know this node as its member.

use super::form::{FormError, Formation, Formed};
use super::peers_json::Peers;
use super::step::{Context, FOR_EVER, Step, check, sleep};
use super::survivors::{NO_DATA, Survey, SurvivorStanding};
use super::{claimed, identity};
use crate::coordinator::Coordinator;
use crate::net::Claimant;
use crate::node::quarantine::Quarantine;
use crate::node::{OpenError, Origin, Store, known_incarnation};
use crate::telemetry::vars;
use raft::{Incarnation, Index, LogId, Member, NodeId, RecoveredState, Suffrage};
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The mark of a recovered node begins with this text if another node's log is longer.
const BEHIND: &str = "recovered by hand, and missing what is only in the log of node ";

/// The error is the last line in the log of the process.
pub(crate) type Opened = Result<(Store, Formation), String>;

pub(crate) fn failed(error: impl Display) -> String {
    format!("failed to open store: {error}")
}

pub(crate) fn no_cluster(error: FormError) -> String {
    format!("clustering failure: {error}")
}

/// The log and the database of a node.
pub(crate) trait Files: Send {
    /// Opens them, or creates them.
    fn open(&self, origin: Origin) -> Result<Store, OpenError>;

    /// See [`crate::node::set_aside`].
    fn set_aside(&self, name: &str) -> io::Result<PathBuf>;
}

/// See the module.
pub(crate) struct Opener {
    pub files: Box<dyn Files>,
    /// Answers clients and other nodes meanwhile.
    pub coordinator: Arc<Coordinator>,
}

impl Opener {
    /// `exists`: the node has a log. `by_hand`: the contents of `peers.json`.
    pub fn run(self, cx: &Context, exists: bool, by_hand: Option<Peers>) -> Step<Opened> {
        match (by_hand, check!(claimed::read(&cx.settings.data_dir).map_err(failed))) {
            (Some(peers), _) if !exists => self.join_survivors(cx, peers),
            (Some(peers), _) => self.open(cx, true).and_then(cx, |cx, (me, store, formation)| {
                me.compare_logs(cx, peers, store, formation)
            }),
            (None, Some(claim)) => self.follow_claim(cx, claim, exists),
            (None, None) => self.open_as_it_is(cx, exists),
        }
    }

    fn open_as_it_is(self, cx: &Context, exists: bool) -> Step<Opened> {
        self.open(cx, exists).map(cx, |_, it| it.map(|(_, store, formation)| (store, formation)))
    }

    /// Opens the store of a node about which nothing was decided.
    fn open(self, cx: &Context, exists: bool) -> Step<Result<(Self, Store, Formation), String>> {
        if !exists {
            self.coordinator.seeks_cluster();
        }
        cx.form(exists).then(cx, |cx, formed| {
            let formation = check!(formed.map_err(no_cluster));
            match self.files.open(formation.origin.clone()) {
                Err(error) if error.is_damage() && cx.settings.flags.rejoin => {
                    let aside = check!(self.files.set_aside("damaged").map_err(failed));
                    log::error!(
                        target: "store",
                        "{error}. As -rejoin says, log and database are moved to {} and this node joins its cluster anew",
                        aside.display()
                    );
                    cx.form(false).map(cx, |_, formed| {
                        self.create(formed).map(|(store, formation)| (self, store, formation))
                    })
                }
                opened => Step::Done(opened.map(|store| (self, store, formation)).map_err(failed)),
            }
        })
    }

    /// Creates the log and the database of a new node.
    fn create(&self, formed: Formed) -> Opened {
        let formation = formed.map_err(no_cluster)?;
        Ok((self.files.open(formation.origin.clone()).map_err(failed)?, formation))
    }

    /// `peers.json` on a node without data: it joins when the nodes with data have a leader.
    fn join_survivors(self, cx: &Context, peers: Peers) -> Step<Opened> {
        log::info!(target: "store", "[recovery] this node has no data: waiting for a leader among the nodes of {}", peers.path.display());
        self.coordinator.seeks_cluster();
        self.coordinator.recovers(NO_DATA, LogId::default());
        cx.await_survivors(&peers.members).then(cx, |cx, leader| match check!(leader.map_err(no_cluster)) {
            Some(address) => self.join_recovered(cx, peers, address),
            None => Step::Done(Err(failed(
                "peers.json recovers what is there, and this directory is empty, as are those of all voters in the file: remove it, and \
                 start with -join, or restore a backup",
            ))),
        })
    }

    fn join_recovered(self, cx: &Context, peers: Peers, address: String) -> Step<Opened> {
        cx.join_at(address).map(cx, move |_, formed| {
            let created = self.create(formed)?;
            // Not earlier: after a crash, an empty node without the file might found a cluster.
            peers.used().map_err(failed)?;
            Ok(created)
        })
    }

    /// `peers.json` on a node with data.
    fn compare_logs(
        self,
        cx: &Context,
        peers: Peers,
        mut store: Store,
        formation: Formation,
    ) -> Step<Opened> {
        let (dir, name) = (&cx.settings.data_dir, &cx.settings.node);
        log::info!(target: "store", "[recovery] attempting node recovery using {}", peers.path.display());
        // It knows its own incarnation. The leader fills in those of the other nodes when it hears
        // from them.
        let recovered = check!(store.recovered().map_err(failed));
        let known = known_incarnation(&recovered, name);
        let own =
            check!(identity::settle(dir, name, store.cluster(), known, false).map_err(failed));
        let members = peers.members_with(name, own);
        let former = recovered.memberships.last().map_or(&[][..], |(_, it)| it.members());
        let former_voters = former.iter().filter(|it| it.suffrage == Suffrage::Voter).count();
        self.coordinator.recovers(store.cluster(), store.log_end());
        let is_blank = check!(store.is_blank().map_err(failed));
        let survey = cx.survey(&peers.members, store.cluster(), store.log_end(), is_blank);
        survey.then(cx, move |cx, survey| {
            let survey = check!(survey.map_err(no_cluster));
            if let Some(other) = survey.yields_to {
                drop(store);
                let aside = check!(self.files.set_aside("mistaken").map_err(failed));
                log::warn!(
                    target: "store",
                    "[recovery] nobody has written to the cluster of this node, and node {other} belongs to another one: the files are moved to {}",
                    aside.display()
                );
                return self.join_survivors(cx, peers);
            }
            if let SurvivorStanding::Late(address) = survey.standing {
                drop(store);
                let aside = check!(self.files.set_aside("overtaken").map_err(failed));
                log::error!(
                    target: "store",
                    "[recovery] the others have gone on without this node, which joins them as one without data. What it had is in {}",
                    aside.display()
                );
                return self.join_recovered(cx, peers, address);
            }
            check!(recover(cx, &mut store, members, former_voters, survey));
            check!(peers.used().map_err(failed));
            vars::store::NUM_RECOVERIES.add(1);
            log::info!(target: "store", "[recovery] node recovered successfully using {}", peers.path.display());
            Step::Done(Ok((store, formation)))
        })
    }

    /// Another cluster knows this node as its member (`claimed`).
    fn follow_claim(self, cx: &Context, claim: Claimant, exists: bool) -> Step<Opened> {
        let dir = &cx.settings.data_dir;
        if exists {
            let mut store = check!(self.files.open(Origin::Existing).map_err(failed));
            if store.cluster() == claim.cluster {
                drop(store);
                check!(claimed::forget(dir).map_err(failed));
                return self.open_as_it_is(cx, true);
            }
            if check!(store.holds_writes().map_err(failed)) {
                let why = claimed::why_barred(&cx.settings.node.0, dir, &claim);
                log::error!(target: "store", "{why}");
                self.coordinator.bar(why.clone());
                return sleep(FOR_EVER).map(cx, |_, ()| Err(failed(why)));
            }
            drop(store);
            let aside = check!(self.files.set_aside("mistaken").map_err(failed));
            log::warn!(
                target: "store",
                "nobody has written to the cluster that this node made by itself: its files are moved to {}, and the node joins the \
                 cluster of node {} again",
                aside.display(), claim.by
            );
        }
        cx.join_at(claim.address).map(cx, move |cx, formed| {
            let created = self.create(formed)?;
            claimed::forget(&cx.settings.data_dir).map_err(failed)?;
            Ok(created)
        })
    }
}

/// Continues with the members that the operator has named in `peers.json`.
fn recover(
    cx: &Context,
    store: &mut Store,
    mut members: Vec<Member>,
    former_voters: usize,
    survey: Survey,
) -> Result<(), String> {
    let quarantine = Quarantine::open(&cx.settings.data_dir).map_err(failed)?;
    members.retain(|member| !survey.left_out.contains(&member.id));
    if let SurvivorStanding::Behind(by) = survey.standing {
        store.recover_by_hand(members, false).map_err(failed)?;
        quarantine.begin(&format!("{BEHIND}{by}"));
        return Ok(());
    }
    // Lost voters may have handed out changes that no survivor has.
    let forks =
        survey.survivors < former_voters && store.has_stream_to_protect().map_err(failed)?;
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
    Ok(())
}

/// The last step before the node runs: binds its identity to the log. Returns what the store holds,
/// and the incarnation of the node.
pub(crate) fn settle(
    dir: &Path,
    name: &NodeId,
    store: &mut Store,
    formation: &mut Formation,
    exists: bool,
) -> Result<(RecoveredState, Incarnation), String> {
    let recovered = store.recovered().map_err(failed)?;
    let known = known_incarnation(&recovered, name);
    let is_empty = recovered.memberships.is_empty();
    let incarnation =
        identity::settle(dir, name, store.cluster(), known, is_empty).map_err(failed)?;
    if exists && !is_empty {
        // The cluster was formed just before a crash.
        formation.origin = Origin::Existing;
    }
    Ok((recovered, incarnation))
}
