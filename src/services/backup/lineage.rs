//! Which cluster owns a destination, for both kinds of backup. A restore takes the owner's data.
//!
//! **A cluster owns a destination until it has stopped, and one that was restored from it takes
//! over.** Two clusters that have run side by side are rivals, as are unrelated ones. A restore
//! lists rivals and takes none, until an operator restores one of them or sets the others aside.
//!
//! Every restore and recovery begins a new epoch (`node::history::epoch`), whose backups name the
//! clusters that it replaces and how far each had come. Either side can witness an overlap: the
//! successor asks the voters of its ancestors before its first backup ([`replaced_by`]), and an
//! ancestor that finds a successor's backups records that it has [`outlived`] it. A successor
//! cannot tell an unreachable ancestor from a lost one, so leaders look every [`look_interval`].
//!
//! Within a cluster, term and log index give the order. Clocks decide only for backups of release
//! 0.1, which name no ancestors. Among files without metadata, such as rqlite's, a restore takes
//! the one that `METADATA.json` names, or else the latest.

use super::storage::Kind;
use ferrolite_replica::cluster::Cluster;
use ferrolite_replica::node::NodeHandle;
use ferrolite_replica::node::history::epoch::{self, Cause, Descent, Epoch, PlainFile};
use ferrolite_transport::net::NetHandle;
use raft::{ClusterId, Index, Suffrage};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The file with the [`Origin`] of a restored node, in its data directory.
pub const ORIGIN_FILE: &str = epoch::FILE;
/// The metadata of an object can hold no more. Those that are named replace the older ones.
pub const REPLACED_MAX: usize = epoch::ANCESTORS_MAX;
/// How the error begins when there is a choice.
pub const AMBIGUOUS: &str = "cannot tell which backup is the newest";
/// The metadata of an object have no more room for addresses.
const VOTERS_BYTES_MAX: usize = 320;
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(1);

/// How often a leader looks for the backups of other clusters. In a bucket, that costs money.
pub fn look_interval(kind: Kind) -> Duration {
    Duration::from_secs(if kind == Kind::File { 10 } else { 60 })
}

/// Clusters, each with the last index that its backups held when it was replaced. It is 0 for
/// one that was still running, so that none of its writes counts as replaced.
pub type Replaced = BTreeMap<String, u64>;

/// The backups of one cluster.
#[derive(Clone, Debug, Default)]
pub struct Timeline {
    pub cluster: String,
    /// They hold no write after this index. 0: they hold none at all.
    pub last_write: u64,
    /// `None`: they do not say.
    pub replaces: Option<Replaced>,
    /// The successors beside which it has gone on, each with the index up to which that counts.
    /// Only release 0.7 has set a limit.
    pub outlives: Replaced,
    /// Some Raft addresses of its voters. Releases up to 0.7 name none.
    pub voters: Vec<String>,
    /// Time and term of the oldest state.
    pub first_state: (i64, u64),
    /// When the cluster began to make backups, and when it last had something new for them.
    pub began_us: i64,
    pub ended_us: i64,
}

impl Timeline {
    /// A cluster that has written after it was replaced has data that its successor lacks.
    pub fn supersedes(&self, other: &Timeline) -> bool {
        match &self.replaces {
            _ if other.outlives.get(&self.cluster) >= Some(&self.last_write) => false,
            Some(replaced) => {
                epoch::descent(replaced, &other.cluster, other.last_write) == Descent::Complete
            }
            None if other.replaces.as_ref().is_some_and(|it| it.contains_key(&self.cluster)) => {
                false
            }
            None => {
                self.last_write > 0
                    && other.first_state < self.first_state
                    && other.ended_us <= self.began_us
            }
        }
    }

    /// Adds more backups of the same cluster.
    fn extend(&mut self, more: Timeline) {
        if more.last_write >= self.last_write && !more.voters.is_empty() {
            self.voters = more.voters;
        }
        self.last_write = self.last_write.max(more.last_write);
        self.first_state = self.first_state.min(more.first_state);
        self.began_us = self.began_us.min(more.began_us);
        self.ended_us = self.ended_us.max(more.ended_us);
        for (cluster, index) in more.outlives {
            self.outlives.entry(cluster).and_modify(|at| *at = index.max(*at)).or_insert(index);
        }
        if let Some(more) = more.replaces {
            let replaced = self.replaces.get_or_insert_default();
            for (cluster, index) in more {
                replaced.entry(cluster).and_modify(|at| *at = index.max(*at)).or_insert(index);
            }
        }
    }
}

/// Joins the parts into one timeline for each cluster, ancestors first.
pub fn ordered(parts: impl IntoIterator<Item = Timeline>) -> Vec<Timeline> {
    let mut all = Vec::<Timeline>::new();
    for part in parts {
        match all.iter_mut().find(|known| known.cluster == part.cluster) {
            Some(known) => known.extend(part),
            None => all.push(part),
        }
    }
    let others = all.clone();
    all.sort_by_cached_key(|it| {
        let successors = others.iter().filter(|other| other.supersedes(it)).count();
        (std::cmp::Reverse(successors), it.began_us)
    });
    all
}

/// The timelines that may hold the newest data. If there are several, the operator must choose.
pub fn heads(all: &[Timeline]) -> Vec<&Timeline> {
    let is_head = |it: &&Timeline| !all.iter().any(|other| other.supersedes(it));
    // A node that was started on an empty directory by mistake is no rival.
    let counts = |it: &&Timeline| it.last_write > 0 || all.iter().any(|other| it.supersedes(other));
    match all.iter().filter(is_head).filter(counts).collect::<Vec<_>>() {
        heads if !heads.is_empty() => heads,
        _ if all.iter().all(|it| it.last_write == 0) => all.last().into_iter().collect(),
        _ => all.iter().collect(),
    }
}

/// The alarm for a cluster whose data a plain restore would not give.
pub fn rivalry(all: &[Timeline], cluster: &str) -> Option<String> {
    let rival =
        heads(all).into_iter().find(|head| head.cluster != cluster && head.last_write > 0)?;
    Some(format!(
        "a restore would not choose this cluster ({cluster}), because the destination also holds backups of cluster {}. Stop the \
         unwanted one or give it another destination, and move its backups away with ferrolite backups -set-aside ID",
        rival.cluster
    ))
}

/// The clusters that have taken over from `cluster`, and are not replaced themselves.
pub fn successors<'a>(all: &'a [Timeline], cluster: &str) -> Vec<&'a Timeline> {
    let own = own_timeline(all, cluster);
    let is_replaced = all.iter().any(|it| it.cluster != cluster && it.supersedes(&own));
    let descends = |it: &&Timeline| {
        it.supersedes(&own) || it.replaces.as_ref().is_some_and(|all| all.contains_key(cluster))
    };
    heads(all)
        .into_iter()
        .filter(|it| is_replaced && it.cluster != cluster)
        .filter(descends)
        .collect()
}

/// A successor may have overwritten the only backup of a cluster.
fn own_timeline(all: &[Timeline], cluster: &str) -> Timeline {
    let found = all.iter().find(|it| it.cluster == cluster).cloned();
    found.unwrap_or(Timeline { cluster: cluster.to_owned(), ..Timeline::default() })
}

/// The new [`Timeline::outlives`] of a running cluster, if a restore would prefer a successor.
pub fn outlived(all: &[Timeline], cluster: &str) -> Option<Replaced> {
    let own = own_timeline(all, cluster);
    let is_new = |it: &Timeline| {
        it.replaces.is_some() && it.supersedes(&own)
            || own.outlives.get(&it.cluster).is_some_and(|until| *until < u64::MAX)
    };
    let outlived = all.iter().filter(|it| is_new(it) || own.outlives.contains_key(&it.cluster));
    all.iter().any(is_new).then(|| outlived.map(|it| (it.cluster.clone(), u64::MAX)).collect())
}

/// [`Timeline::voters`] of this node's cluster.
pub fn voters(node: &NodeHandle) -> Vec<String> {
    let voters = node.members().into_iter().filter(|it| it.suffrage == Suffrage::Voter);
    let mut bytes = 0;
    let fits = |address: &String| {
        bytes += address.len() + 1;
        bytes <= VOTERS_BYTES_MAX
    };
    let is_plain = |address: &String| address.bytes().all(|it| it.is_ascii_graphic());
    voters.map(|it| it.address.to_string()).filter(is_plain).take_while(fits).collect()
}

/// Tells whether the cluster of a timeline still runs.
pub trait Running: Send + Sync {
    fn runs(&self, timeline: &Timeline) -> bool;
}

/// Asks the voters that a timeline names.
pub struct Voters {
    pub cluster: Arc<Cluster>,
    pub net: NetHandle,
}

impl Running for Voters {
    fn runs(&self, timeline: &Timeline) -> bool {
        let running = self.cluster.running_clusters(timeline.voters.clone());
        // A voter with another key cannot be asked, and has certainly not stopped.
        running.iter().any(|it| it.to_string() == timeline.cluster)
            || timeline.voters.iter().any(|it| self.net.is_refused_at(it, REFUSAL_TIME_MAX))
    }
}

/// What the backups of `cluster` say that it replaces. Its first backup fixes this, and not the
/// restore: the old cluster usually runs until the restored data have been checked.
pub fn replaced_by(
    cluster: &str,
    epoch: Option<&Epoch>,
    all: &[Timeline],
    running: &dyn Running,
) -> Replaced {
    let own = all.iter().find(|it| it.cluster == cluster);
    let mut replaced = epoch.map(|epoch| epoch.ancestors.clone()).unwrap_or_default();
    if let Some(recorded) = own.and_then(|own| own.replaces.clone()) {
        replaced.extend(recorded);
        return replaced;
    }
    let is_replaced = |other: &&Timeline| {
        let is_source = |epoch: &Epoch| {
            epoch.ancestors.contains_key(&other.cluster)
                || !epoch.knows_source() && !epoch.is_decided()
        };
        other.cluster != cluster
            && (epoch.is_some_and(is_source) || own.is_some_and(|own| own.supersedes(other)))
    };
    for other in all.iter().rev().filter(is_replaced).take(REPLACED_MAX) {
        let at = replaced.entry(other.cluster.clone()).or_default();
        *at = other.last_write.max(*at);
    }
    for alive in heads(all).into_iter().filter(is_replaced).filter(|it| running.runs(it)) {
        replaced.entry(alive.cluster.clone()).and_modify(|at| *at = 0);
    }
    replaced
}

/// What the source of a restore held. It is empty if another node has done the restore.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    pub clusters: Replaced,
    /// See [`Epoch::file`].
    pub file: Option<PlainFile>,
}

impl Origin {
    pub fn of(source: &[Timeline]) -> Origin {
        let present = source.iter().rev().map(|it| (&it.cluster, &it.last_write));
        // The backups of an ancestor may lie elsewhere, and the new cluster may go back there.
        let ancestors = source.iter().rev().flat_map(|it| it.replaces.iter().flatten());
        let all = present.chain(ancestors);
        let mut replaced = Replaced::new();
        for (cluster, index) in all.clone() {
            if replaced.len() < REPLACED_MAX {
                replaced.entry(cluster.clone()).or_insert(*index);
            }
        }
        if let Some((root, index)) = epoch::oldest(all) {
            replaced.entry(root).or_insert(index);
        }
        Origin { clusters: replaced, file: None }
    }

    /// The highest index that the replaced clusters are known to have used.
    pub fn last_index(&self) -> Index {
        Index(self.clusters.values().copied().max().unwrap_or(0))
    }

    /// Notes that `cluster` was restored, until its leader tells from what.
    pub fn write_unknown(dir: &Path, cluster: ClusterId) -> io::Result<()> {
        Origin::default().epoch(cluster, Cause::AutoRestore).write(dir)
    }

    pub(crate) fn epoch(&self, cluster: ClusterId, cause: Cause) -> Epoch {
        let Origin { clusters: ancestors, file } = self.clone();
        Epoch { cluster, ancestors, forks: epoch::Forks::new(), file, cause }
    }

    /// `None`: this cluster was neither restored nor recovered. If the file is damaged, the next
    /// restore only has to ask.
    pub fn read(dir: &Path, cluster: ClusterId) -> Option<Origin> {
        Epoch::read(dir, cluster)
            .map(|epoch| Origin { clusters: epoch.ancestors, file: epoch.file })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn timeline(cluster: &str, last_write: u64, replaces: &[(&str, u64)]) -> Timeline {
        let replaces = Some(replaces.iter().map(|(name, at)| ((*name).into(), *at)).collect());
        Timeline { cluster: cluster.into(), last_write, replaces, ..Timeline::default() }
    }

    fn unrecorded(cluster: &str, began_us: i64, ended_us: i64) -> Timeline {
        Timeline {
            replaces: None,
            first_state: (began_us, 1),
            began_us,
            ended_us,
            ..timeline(cluster, 9, &[])
        }
    }

    fn names(all: &[Timeline]) -> String {
        heads(all).iter().map(|head| head.cluster.as_str()).collect()
    }

    #[test]
    fn only_a_successor_without_a_rival_is_the_newest() {
        let (a, child) = (|last| timeline("a", last, &[]), |name| timeline(name, 5, &[("a", 9)]));
        assert_eq!(names(&[a(9), child("b")]), "b");
        assert_eq!(names(&[a(9), child("b"), timeline("c", 2, &[("b", 5)])]), "c");
        assert_eq!(names(&[a(10), child("b")]), "ab", "the old cluster has gone on");
        assert_eq!(names(&[a(9), child("b"), child("c")]), "bc", "it was restored twice");
        assert_eq!(names(&[a(9), timeline("x", 1, &[])]), "ax", "they are not related");
        assert_eq!(names(&[a(9), timeline("x", 0, &[])]), "a", "the other one is empty");
    }

    /// The clusters that run, each at the address of its name.
    impl Running for &str {
        fn runs(&self, timeline: &Timeline) -> bool {
            timeline.voters.contains(&timeline.cluster) && self.contains(&timeline.cluster)
        }
    }

    fn restored(source: &[Timeline]) -> Epoch {
        Origin::of(source).epoch(ClusterId(1), Cause::Restore)
    }

    #[test]
    fn an_outlived_successor_stays_a_rival() {
        let (a, b) = (timeline("a", 9, &[]), timeline("b", 5, &[("a", 9)]));
        let found = |a: &Timeline, of| outlived(&[a.clone(), b.clone()], of);
        assert_eq!(found(&a, "b"), None, "a successor outlives nobody");
        let outlives = found(&a, "a").expect("a restore would prefer the successor");
        let limited = Timeline { outlives: Replaced::from([("b".into(), 5)]), ..a.clone() };
        assert_eq!(found(&limited, "a").as_ref(), Some(&outlives), "a record of release 0.7");
        let a = Timeline { outlives, ..a };
        assert_eq!(found(&a, "a"), None, "it is recorded once");
        assert_eq!(names(&[a, Timeline { last_write: 600, ..b }]), "ab");
    }

    #[test]
    fn a_cluster_takes_over_only_from_its_source_and_only_if_that_has_stopped() {
        let a = [Timeline { voters: vec!["a".into()], ..timeline("a", 9, &[]) }];
        let owners = |epoch: Epoch, running: &str| {
            let replaces = Some(replaced_by("b", Some(&epoch), &a, &running));
            names(&[a[0].clone(), Timeline { replaces, ..timeline("b", 5, &[]) }])
        };
        assert_eq!(owners(restored(&a), ""), "b");
        assert_eq!(owners(restored(&a), "a"), "ab", "a rehearsal");
        assert_eq!(owners(restored(&[]), ""), "ab", "it was restored from a plain file");
        let member = || Origin::default().epoch(ClusterId(1), Cause::AutoRestore);
        assert_eq!([owners(member(), ""), owners(member(), "a")], ["b", "ab"]);
        assert_eq!(owners(Epoch { file: Some((1, 1)), ..member() }, ""), "ab", "a plain file");
    }

    #[test]
    fn a_rival_is_no_successor() {
        let of_a = |all: &[Timeline]| -> String {
            successors(all, "a").iter().map(|it| it.cluster.as_str()).collect()
        };
        let (a, b) = (timeline("a", 9, &[]), timeline("b", 5, &[("a", 9)]));
        assert_eq!(of_a(&[a.clone(), timeline("r", 5, &[("a", 0)]), timeline("x", 1, &[])]), "");
        assert_eq!(of_a(&[a.clone(), b.clone(), timeline("x", 1, &[])]), "b");
        assert_eq!(of_a(&[a, b.clone(), timeline("c", 7, &[("a", 9), ("b", 5)])]), "c");
        assert_eq!(of_a(&[b]), "b", "it has overwritten the only backup");
    }

    #[test]
    fn without_records_one_cluster_must_end_before_the_next_begins() {
        let all = [unrecorded("a", 1, 3), unrecorded("b", 4, 6)];
        assert_eq!(names(&all), "b");
        assert_eq!(
            replaced_by("b", None, &all, &""),
            Replaced::from([("a".into(), 9)]),
            "an upgrade"
        );
        assert_eq!(names(&[unrecorded("a", 1, 5), unrecorded("b", 4, 6)]), "ab");
        assert_eq!(names(&[unrecorded("a", 7, 8), timeline("b", 1, &[("a", 9)])]), "b");
    }

    #[test]
    fn a_restore_also_replaces_ancestors_whose_backups_lie_elsewhere() {
        let origin = restored(&[timeline("b", 5, &[("a", 9)])]);
        let replaces = Some(replaced_by("c", Some(&origin), &[timeline("a", 9, &[])], &""));
        assert_eq!(
            names(&[timeline("a", 9, &[]), Timeline { replaces, ..timeline("c", 1, &[]) }]),
            "c"
        );
    }

    #[test]
    fn the_first_backup_fixes_what_is_replaced() {
        let origin = restored(&[timeline("a", 7, &[])]);
        let expected = Replaced::from([("a".into(), 9)]);
        let before = [timeline("a", 9, &[]), timeline("x", 1, &[])];
        assert_eq!(replaced_by("b", Some(&origin), &before, &""), expected);
        let later = [timeline("a", 12, &[]), timeline("b", 5, &[("a", 9)])];
        assert_eq!(replaced_by("b", Some(&origin), &later, &""), expected);
    }
}
