//! Repairs a common mistake: the data directory of a member was emptied, and the node is started
//! without `-join`. It knows nothing of its cluster, and would create a new one.
//!
//! The node itself cannot notice this. But the members of the old cluster still connect to it, and
//! their handshake names their cluster and this node (`net::incoming`). So an empty node listens
//! for such a *claim* before it founds a cluster, and joins the caller.
//!
//! A claim comes later if the members were down or cut off. If the caller confirms it at its own
//! address, the claim is saved and the node restarts (`server`). If clients have written nothing to
//! the second cluster, the node then joins the first one again. Otherwise it serves no requests and
//! says why.
//!
//! A node does not give up its cluster for a claim if the cluster has other members or is old. In
//! that case, perhaps someone has switched on a machine of a long forgotten cluster. Nor does it if
//! an operator has recovered or restored it, or the other cluster from it. `watch` raises an alarm
//! then.

use crate::cluster::histories::conflicts::ClusterField;
use crate::cluster::histories::neighbours::{HistoryRequest, Neighbour, inquire};
use crate::cluster::histories::watch::Suspects;
use crate::cluster::runtime::control::NodeControl;
use crate::cluster::runtime::step::{Context, Step, sleep};
use crate::node::history::epoch::Epoch;
use ferrolite_base::sys::durable::{self, Stored};
use ferrolite_base::text::duration;
use ferrolite_transport::net::Claimant;
use parking_lot::Mutex;
use raft::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The name of the file in the data directory.
pub const CLAIM_FILE: &str = "claimed";
const FILE_BYTES_MAX: u64 = 64 * 1024;
/// A cluster that is older than this is not given up.
const CLUSTER_AGE_MAX: Duration = Duration::from_secs(3600);
/// How long the other node may take to confirm the claim.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
const LISTEN_INTERVAL: Duration = Duration::from_millis(50);

/// How long an empty node waits for a claim. Members call a lost one twice a second, or with gaps
/// of this length if its machine does not respond at all.
pub fn listen_time() -> Duration {
    #[cfg(feature = "testing")]
    if std::env::var_os("TEST_NO_LISTENING").is_some_and(|value| !value.is_empty()) {
        return Duration::ZERO;
    }
    Duration::from_millis(1500)
}

#[derive(Serialize, Deserialize)]
struct Saved {
    #[serde(with = "ClusterField")]
    cluster: ClusterId,
    node: String,
    address: String,
}

/// Reads the saved claim, if there is one.
///
/// # Errors
/// The file exists but cannot be used.
pub fn read(data_dir: &Path) -> io::Result<Option<Claimant>> {
    match durable::read_record(data_dir, CLAIM_FILE, FILE_BYTES_MAX)? {
        Stored::Missing => Ok(None),
        Stored::Valid(Saved { cluster, node, address }) => {
            Ok(Some(Claimant { cluster, by: NodeId(node.into()), address }))
        }
        Stored::Damaged => {
            let why =
                format!("{}: the file is damaged: delete it", data_dir.join(CLAIM_FILE).display());
            Err(io::Error::new(io::ErrorKind::InvalidData, why))
        }
    }
}

fn write(data_dir: &Path, claim: &Claimant) -> io::Result<()> {
    let Claimant { cluster, by, address } = claim.clone();
    let saved = Saved { cluster, node: by.0.to_string(), address };
    durable::write_record(data_dir, CLAIM_FILE, &saved, &[])
}

/// Removes the saved claim: the node belongs to the cluster that claimed it, or an operator has
/// decided otherwise.
///
/// # Errors
/// The file cannot be removed.
pub fn forget(data_dir: &Path) -> io::Result<()> {
    durable::remove(data_dir, CLAIM_FILE)
}

/// The message for a node that serves no requests, because clients have written to its own cluster.
pub fn why_barred(node: &str, data_dir: &Path, claim: &Claimant) -> String {
    let Claimant { by, address, .. } = claim;
    let dir = data_dir.display();
    let file = data_dir.join(CLAIM_FILE);
    format!(
        "node {node} is a member of the cluster of node {by} at {address}, but was started on an \
         empty directory without -join and made a cluster of its own, to which clients have \
         written. It refuses all requests until this is decided. To be a member again: stop it, \
         move {dir} away (db.sqlite there holds what was written) and start it with -join \
         {address}. To keep the cluster of its own: remove node {node} from the other cluster, \
         delete {}, and start it again",
        file.display()
    )
}

/// Checks the claims of other clusters, one at a time.
pub(crate) struct ClaimChecker {
    /// A claim is being checked, or was accepted.
    is_checking: AtomicBool,
    suspects: Arc<Suspects>,
    /// The last claim that came before the node ran.
    early: Mutex<Option<Claimant>>,
}

impl ClaimChecker {
    pub(in crate::cluster) fn new(suspects: Arc<Suspects>) -> ClaimChecker {
        ClaimChecker { is_checking: AtomicBool::new(false), suspects, early: Mutex::default() }
    }

    /// See [`Cluster::listen_for_claim`](crate::cluster::Cluster::listen_for_claim).
    pub(crate) fn listen(self: Arc<Self>, cx: &Context, until: Instant) -> Step<io::Result<bool>> {
        let early = self.early.lock().take();
        match early {
            // The flags lead to that node, and can also complete an interrupted bootstrap with it.
            Some(claim) if cx.settings.flags.join.contains(&claim.address) => Step::Done(Ok(true)),
            Some(claim) => {
                let caller = vec![claim.address.clone()];
                let asked = inquire(cx, caller, HistoryRequest::default(), CONFIRM_TIMEOUT);
                asked.map(cx, move |cx, found| match found.first() {
                    Some(other) if replaces_only_voter(cx, other, false) => Ok(false),
                    _ => write(&cx.settings.data_dir, &claim).map(|()| true),
                })
            }
            None if cx.is_cancelled => Step::Done(Err(io::ErrorKind::Interrupted.into())),
            None if cx.now >= until => Step::Done(Ok(false)),
            None => sleep(LISTEN_INTERVAL.min(until - cx.now))
                .then(cx, move |cx, ()| self.listen(cx, until)),
        }
    }

    /// A node of another cluster has called this node as its own member.
    pub(crate) fn on_claim(self: &Arc<Self>, cx: &Context, claim: Claimant) -> Step<()> {
        let Some(control) = cx.control() else {
            *self.early.lock() = Some(claim);
            return Step::Done(());
        };
        self.suspects.insert(claim.address.clone());
        if claim.cluster == control.cluster() || !may_give_up_cluster(cx, control) {
            return Step::Done(());
        }
        let was_checking = self.is_checking.swap(true, Ordering::AcqRel);
        if was_checking {
            return Step::Done(());
        }
        let asked =
            inquire(cx, vec![claim.address.clone()], HistoryRequest::default(), CONFIRM_TIMEOUT);
        let this = Arc::clone(self);
        asked.map(cx, move |cx, responses| {
            let is_confirmed = responses.first().is_some_and(|other| {
                *other.info.id == *claim.by.0
                    && other.info.cluster == Some(claim.cluster)
                    && !other.voters.is_empty()
                    && !other.succeeds(cx.node().cluster())
                    && !replaces_only_voter(cx, other, cx.holds_writes())
            });
            let will_restart = is_confirmed && accept_claim(cx, &claim);
            this.is_checking.store(will_restart, Ordering::Release);
        })
    }
}

fn may_give_up_cluster(cx: &Context, control: &dyn NodeControl) -> bool {
    let is_recovered_or_restored =
        || Epoch::read(&cx.settings.data_dir, control.cluster()).is_some_and(|it| it.is_decided());
    cx.can_restart()
        && cx.is_alone(control)
        && control.age() < CLUSTER_AGE_MAX
        && !is_recovered_or_restored()
}

/// The other cluster can never have a leader again, and this node has data or is to get them.
fn replaces_only_voter(cx: &Context, other: &Neighbour, has_data: bool) -> bool {
    other.voters == [&*cx.settings.node.0] && (has_data || cx.settings.restores)
}

/// Returns whether this node will restart.
fn accept_claim(cx: &Context, claim: &Claimant) -> bool {
    let control = cx.node();
    let Claimant { cluster, by, address } = claim;
    log::error!(
        target: "cluster",
        "node {by} at {address} knows this node as a member of cluster {cluster}. Its own \
         cluster {}, made {} ago on an empty directory, is a mistake: restarting. If that \
         cluster has lost its quorum, recover it at node {by} (ferrolite recover)",
        control.cluster(), duration::format(control.age())
    );
    if let Err(error) = write(&cx.settings.data_dir, claim) {
        log::error!(target: "cluster", "{} cannot be written: {error}", cx.settings.data_dir.join(CLAIM_FILE).display());
        return false;
    }
    cx.restart();
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::testing::{FakeNode, FakePeers, TempDir, cluster_among};
    use ferrolite_base::sys::testing::{Scratch, records};
    use ferrolite_transport::net::CallError;
    use ferrolite_transport::net::call::{CallAnswer, CallFailure, FailureKind, NodeInfo};
    use raft::{Index, LogId};
    use serde_json::{Value, json};
    use std::sync::atomic::AtomicUsize;

    fn claim() -> Claimant {
        Claimant {
            cluster: ClusterId(5),
            by: NodeId("b \"2\"".into()),
            address: "127.0.0.1:2".to_owned(),
        }
    }

    #[test]
    fn a_claim_is_saved_until_it_is_removed() {
        let dir = TempDir::new("claim-file");
        assert_eq!(read(dir.path()).expect("no file is fine"), None);
        write(dir.path(), &claim()).expect("it can be written");
        assert_eq!(read(dir.path()).expect("valid"), Some(claim()));
        std::fs::write(dir.path().join(CLAIM_FILE), "{}").expect("it can be written");
        assert!(read(dir.path()).is_err());
        forget(dir.path()).expect("it can be removed");
        forget(dir.path()).expect("once more");
        assert_eq!(read(dir.path()).expect("no file is fine"), None);
    }

    #[test]
    fn the_released_record_is_read_and_written_unchanged() {
        let released = r#"{"address":"127.0.0.1:2","cluster":"00000000000000000000000000000005","node":"b \"2\""}"#;
        let scratch = Scratch::new();
        write(scratch.dir(), &claim()).unwrap();
        assert_eq!(records::get(scratch.dir(), CLAIM_FILE), released);
        assert_eq!(read(scratch.dir()).unwrap(), Some(claim()));
        for (_, text) in records::spoiled(released) {
            records::put(scratch.dir(), CLAIM_FILE, &text);
            let error = read(scratch.dir()).unwrap_err().to_string();
            assert!(error.ends_with("the file is damaged: delete it"), "{text}");
        }
    }

    #[test]
    fn a_successor_or_a_node_that_withholds_its_voters_confirms_no_claim() {
        let Claimant { cluster, by, address } = claim();
        let history = |response: Value| Ok(CallAnswer::History(response.to_string()));
        let failed = |kind| Ok(CallAnswer::Failed(CallFailure { kind, text: String::new() }));
        let recovered_from = |parent| {
            let epoch = Epoch::recovered(cluster, (parent, Index(9)), LogId::default(), None);
            history(json!({"address": address, "voters": [&*by.0], "epoch": epoch.to_json()}))
        };
        for (history, is_given_up) in [
            (history(json!({"address": address, "voters": ["a", &*by.0]})), true),
            (recovered_from(FakeNode::leading(&[("a", "127.0.0.1:1", 1)]).cluster()), false),
            (recovered_from(ClusterId(6)), true),
            (history(json!({"address": address})), false),
            (Err(CallError::Unknown("it has exited".to_owned())), false),
            (failed(FailureKind::NotReady), false),
            (failed(FailureKind::Refused), false),
        ] {
            let (dir, peers) = (TempDir::new("claim-closed"), Arc::new(FakePeers::default()));
            let id = by.0.to_string();
            peers.open(&address, NodeInfo { id, cluster: Some(cluster), ..NodeInfo::default() });
            *peers.history.lock() = Some(history.clone());
            let node = FakeNode::leading(&[("a", "127.0.0.1:1", 1)]);
            node.set_age(Duration::from_secs(1));
            let process = cluster_among(peers, "a", dir.path(), Some(node));
            process.state().when_claimed(|| {});
            process.run(|cx, jobs| jobs.claims.on_claim(cx, claim()));
            assert_eq!(read(dir.path()).expect("valid").is_some(), is_given_up, "{history:?}");
        }
    }

    #[test]
    fn only_a_new_cluster_of_one_node_is_given_up_and_only_for_a_confirmed_claim() {
        let dir = TempDir::new("claim-weighed");
        let ours = NodeInfo {
            id: "b \"2\"".to_owned(),
            cluster: Some(ClusterId(5)),
            ..NodeInfo::default()
        };
        let one: &[(&str, &str, u64)] = &[("a", "127.0.0.1:1", 1)];
        let two: &[(&str, &str, u64)] = &[("a", "127.0.0.1:1", 1), ("c", "127.0.0.1:3", 3)];
        let cases = [
            (one, Duration::from_secs(1), Some(ours.clone()), true),
            (one, Duration::from_secs(1), None, false),
            (
                one,
                Duration::from_secs(1),
                Some(NodeInfo { cluster: Some(ClusterId(6)), ..ours.clone() }),
                false,
            ),
            (
                one,
                Duration::from_secs(1),
                Some(NodeInfo { id: "c".to_owned(), ..ours.clone() }),
                false,
            ),
            (one, 2 * CLUSTER_AGE_MAX, Some(ours.clone()), false),
            (two, Duration::from_secs(1), Some(ours), false),
        ];
        for (members, age, response, is_given_up) in cases {
            let (node, fake_peers) = (FakeNode::leading(members), Arc::new(FakePeers::default()));
            node.set_age(age);
            if let Some(meta) = &response {
                fake_peers.open("127.0.0.1:2", meta.clone());
                let history = json!({"address": "127.0.0.1:2", "voters": ["a", meta.id]});
                *fake_peers.history.lock() = Some(Ok(CallAnswer::History(history.to_string())));
            }
            let cluster = cluster_among(fake_peers, "a", dir.path(), Some(node));
            let count = Arc::new(AtomicUsize::new(0));
            let counted = Arc::clone(&count);
            cluster.state().when_claimed(move || {
                counted.fetch_add(1, Ordering::Relaxed);
            });
            cluster.run(|cx, jobs| jobs.claims.on_claim(cx, claim()));
            assert_eq!(
                count.load(Ordering::Relaxed),
                usize::from(is_given_up),
                "{members:?} {age:?} {response:?}"
            );
            assert_eq!(read(dir.path()).expect("valid").is_some(), is_given_up);
            forget(dir.path()).expect("it can be removed");
        }
    }
}
