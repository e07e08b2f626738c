//! Tells the histories of one cluster id apart, for both kinds of backup.
//!
//! A clone or an old copy of a data directory keeps the cluster id, and may reach the same terms
//! and indexes as its original. It shows itself by another entry at the same index.
//!
//! Both kinds sort their objects into histories in one way: from the newest to the oldest, each
//! object joins the histories that it fits ([`joined_by`]), and a fork is a history with objects of
//! its own ([`forks_among`]). A leader finds those that are not its own with [`rivals`]. Only the
//! test whether an object fits differs, because a periodic backup has metadata, and a segment has
//! the entries themselves.

use super::error::BackupError;
use super::lineage::AMBIGUOUS;
use super::schedule::leading_term;
use ferrolite_base::command::Action;
use ferrolite_base::sys::oneshot;
use ferrolite_base::text::size::friendly;
use ferrolite_base::text::time::utc_us;
use ferrolite_replica::node::NodeHandle;
pub use ferrolite_replica::node::history::epoch::{EntryHash, LogPoint, kind_byte};
use ferrolite_replica::node::history::log_read::LogReadError;
use raft::{Index, LogId, LogRange, Term};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::path::Path;
use std::time::Duration;

/// Up to release 0.2, a recovery kept the cluster id and skipped a thousand terms. The survivor may
/// have been some terms behind.
const RECOVERY_TERMS_MIN: u64 = 500;
const QUORUM_TIME_MAX: Duration = Duration::from_secs(30);
/// The metadata of an object are small.
const WRITER_CHARS_MAX: usize = 200;

/// Entries of one history.
#[derive(Default)]
pub struct Trail(BTreeMap<Index, LogPoint>);

impl Trail {
    pub fn contradicts(&self, point: LogPoint) -> bool {
        let at = point.id.index;
        let neighbours = [self.0.range(..=at).next_back(), self.0.range(at..).next()];
        neighbours.into_iter().flatten().any(|(_, known)| known.contradicts(point))
    }

    pub fn add(&mut self, point: LogPoint) {
        let known = self.0.entry(point.id.index).or_insert(point);
        known.hash = known.hash.or(point.hash);
    }
}

/// Whether a recovery that kept the cluster id lies between two terms.
pub fn is_across_recovery(earlier: Term, later: Term) -> bool {
    later.0.saturating_sub(earlier.0) >= RECOVERY_TERMS_MIN
}

/// This node's entry at `index`. Otherwise the entry after which its log begins.
fn read_point(node: &NodeHandle, index: Index) -> Option<LogPoint> {
    if index == Index(0) || index > node.applied() {
        return None;
    }
    match node.read_log(LogRange { first: index, last: index }) {
        Ok(piece) => piece.entries.first().map(LogPoint::of),
        Err(LogReadError::Dropped(start)) => Some(LogPoint::unhashed(start)),
        Err(LogReadError::Stopped) => None,
    }
}

/// `None`: this node has not applied the entry, or its log has dropped it.
pub fn own_point(node: &NodeHandle, index: Index) -> Option<LogPoint> {
    read_point(node, index).filter(|point| point.id.index == index)
}

/// Whether an entry that was found at the destination is of this node's history. `None`: the node
/// cannot tell.
pub fn owns(node: &NodeHandle, point: LogPoint) -> Option<bool> {
    // Only committed entries are backed up, and a confirmed leader has applied all of them.
    if point.id.index > node.applied() {
        confirm_leader(node)?;
        if point.id.index > node.applied() {
            return Some(false);
        }
    }
    let own = read_point(node, point.id.index)?;
    let is_foreign = own.contradicts(point)
        || term_start(node).is_some_and(|start| LogPoint::unhashed(start).contradicts(point));
    if is_foreign {
        return Some(false);
    }
    (own.id == point.id).then_some(true)
}

/// Whether a backup was made since this node was elected. Then no other node of its history can
/// have made it.
pub fn is_since_election(node: &NodeHandle, backup: LogId) -> bool {
    let is_since = |start: LogId| backup.term >= start.term || backup.index >= start.index;
    term_start(node)
        .is_some_and(|start| is_since(start) && confirm_leader(node) == Some(start.term))
}

/// The first entry of the term in which this node leads.
fn term_start(node: &NodeHandle) -> Option<LogId> {
    let start = LogId { term: leading_term(node)?, index: node.leads_from() };
    (start.index > Index(0) && leading_term(node) == Some(start.term)).then_some(start)
}

/// The term in which a quorum confirms that this node leads. It has then applied all that is
/// committed.
fn confirm_leader(node: &NodeHandle) -> Option<Term> {
    apply_committed(node).ok()?;
    leading_term(node)
}

/// Waits until this node has applied everything that any leader has committed, if it leads.
pub fn apply_committed(node: &NodeHandle) -> Result<(), BackupError> {
    let (done, done_rx) = oneshot::channel();
    node.apply_committed(done);
    match done_rx.recv_timeout(QUORUM_TIME_MAX) {
        Ok(applied) => applied.map(drop).map_err(BackupError::other),
        Err(_) => Err(BackupError::Failed("no majority of the nodes answers".into())),
    }
}

/// Appends an entry that changes nothing. Without it, an idle cluster would look like an ancestor
/// of its clone.
pub fn distinguish(node: &NodeHandle) {
    let (done, done_rx) = oneshot::channel();
    node.propose(Action::Barrier, done);
    // If it fails, the alarm stays.
    let _ = done_rx.recv_timeout(QUORUM_TIME_MAX);
}

/// `NODE@HOST:DIRECTORY` of this leader. A clone has the node id of its original.
pub fn writer(node: &NodeHandle, dir: &Path) -> String {
    let id = node.known_leader().map(|(id, _)| id).unwrap_or_default();
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let dir = std::path::absolute(dir).unwrap_or_default();
    let text = format!("{id}@{}:{}", host.trim(), dir.display());
    let printable = |it: char| if it.is_ascii_graphic() { it } else { '?' };
    text.chars().map(printable).take(WRITER_CHARS_MAX).collect()
}

/// The value of `-history`, from the name of the first object that only this history has.
pub fn id_of(first_object: &str) -> String {
    blake3::hash(first_object.as_bytes()).to_hex()[..8].to_owned()
}

/// Where `-set-aside` moves a history, within its destination.
pub fn set_aside_prefix(id: &str) -> String {
    format!("set-aside-{id}/")
}

/// One of several histories of a cluster.
#[derive(Clone, Debug)]
pub struct Fork<B> {
    pub summary: Summary,
    /// With those from before the histories parted.
    pub backups: B,
    /// The names of the objects that no other history has. Never empty.
    pub own: BTreeSet<String>,
    /// The name of its newest object, and the last entry in it.
    pub tip: String,
    pub last: LogPoint,
}

/// The histories that an object joins: those that it `fits`, or else a new one.
pub fn joined_by<L: Default>(
    lines: &mut Vec<L>,
    mut fits: Vec<bool>,
) -> impl Iterator<Item = &mut L> {
    if !fits.contains(&true) {
        lines.push(L::default());
        fits.push(true);
    }
    lines.iter_mut().zip(fits).filter_map(|(line, fits)| fits.then_some(line))
}

/// Each history with those of its `names` that no other has. Empty: there is only one.
pub fn forks_among<L>(
    lines: Vec<L>,
    names: impl Fn(&L) -> Vec<String>,
) -> Vec<(L, BTreeSet<String>)> {
    if lines.len() < 2 {
        return Vec::new();
    }
    let mut holders = HashMap::<String, usize>::new();
    for name in lines.iter().flat_map(&names) {
        *holders.entry(name).or_default() += 1;
    }
    let with_own = |line| {
        let own = names(&line).into_iter().filter(|name| holders[name] == 1).collect();
        (line, own)
    };
    lines.into_iter().map(with_own).collect()
}

/// The histories that are not this node's. `owns` tells whether one is, if the node can tell. Its
/// own is the one that it confirms, or else the longest that it does not refute.
pub fn rivals<B>(forks: &[Fork<B>], owns: impl Fn(&Fork<B>) -> Option<bool>) -> Vec<&Fork<B>> {
    let judged = forks.iter().map(|fork| (owns(fork), fork));
    let possible = judged.filter(|(verdict, _)| *verdict != Some(false));
    let own = possible.max_by_key(|(verdict, fork)| (*verdict, fork.summary.index));
    forks.iter().filter(|fork| own.is_none_or(|(_, own)| own.tip != fork.tip)).collect()
}

/// What tells a history from its rivals, for the operator.
#[derive(Clone, Debug)]
pub struct Summary {
    pub id: String,
    pub index: Index,
    pub time_us: i64,
    pub bytes: u64,
    /// See [`writer`]. Releases before 0.3 do not record it.
    pub writer: Option<String>,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary { id, index, time_us, bytes, writer } = self;
        let time = if *time_us == 0 { "no write".to_owned() } else { utc_us(*time_us) };
        write!(f, "-history {id}   up to entry {index}, {time}, {}", friendly(*bytes))?;
        writer.iter().try_for_each(|writer| write!(f, ", by {writer}"))
    }
}

const CAUSE: &str = "a clone or an old copy of a data directory has used this destination";

/// A cluster has several histories, among which the operator must choose.
#[derive(Debug, thiserror::Error)]
#[error(
    "{AMBIGUOUS}: cluster {cluster} has {} histories, because {CAUSE}. Choose one with ferrolite restore -history ID, or move \
     the others away with ferrolite backups -set-aside ID:{}",
    histories.len(),
    histories.iter().map(|it| format!("\n  {it}")).collect::<String>()
)]
pub struct Forked {
    pub cluster: String,
    pub histories: Vec<Summary>,
}

impl Forked {
    /// `None`: the cluster has no forks.
    pub fn of<'a>(cluster: &str, forks: impl Iterator<Item = &'a Summary>) -> Option<Forked> {
        let histories: Vec<_> = forks.cloned().collect();
        (!histories.is_empty()).then(|| Forked { cluster: cluster.to_owned(), histories })
    }
}

/// The alarm of a leader. `rivals`: the histories that are not its own, if they can be listed yet.
pub fn alarm<B>(rivals: &[&Fork<B>]) -> String {
    let rival = |it: &Summary| match &it.writer {
        Some(writer) => format!(" ({}, by {writer})", it.id),
        None => format!(" ({})", it.id),
    };
    let rivals: String = rivals.iter().map(|fork| rival(&fork.summary)).collect();
    format!(
        "the destination holds another history of this cluster{rivals}, because {CAUSE}. A restore needs -history, and retention is \
         suspended. Stop the clone or give it another destination, list the histories with ferrolite backups, and move the \
         unwanted one away with ferrolite backups -set-aside ID"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trail_rejects_another_entry_at_an_index_and_a_falling_term() {
        let point = |text: &str| LogPoint::parse(text).expect(text);
        let mut trail = Trail::default();
        ["10:2:", "10:2:a", "20:4:b"].into_iter().for_each(|text| trail.add(point(text)));
        for fitting in ["5:1:", "10:2:", "10:2:a", "15:2:", "15:4:c", "21:4:", "30:9:"] {
            assert!(!trail.contradicts(point(fitting)), "{fitting}");
            assert_eq!(point(&point(fitting).to_string()), point(fitting));
        }
        for foreign in ["5:3:", "10:2:f", "10:3:", "15:1:", "15:5:", "21:3:"] {
            assert!(trail.contradicts(point(foreign)), "{foreign}");
        }
    }
}
