//! The file `node-identity` in the data directory: the id of the node, the incarnation of the
//! directory, and its cluster.
//!
//! It is written before the node promises anything to other nodes, so that a promise survives a
//! crash. When the log exists, the log decides about the cluster and this file about the
//! incarnation. The file is never written while the node is running.
//!
//! An incarnation is drawn when a directory is first used. While the file names no cluster, the
//! node has never voted or acknowledged anything, so a start without a log keeps the incarnation.
//! If the file names a cluster and there is no log, the log was lost. The node then gets a new
//! incarnation and must not act in the name of the old one.
//!
//! No other file tells the incarnation for certain, so a copy stands in if this one is damaged. It
//! does not stand in for a file that was deleted.

use crate::node::history::epoch::{Cause, Epoch};
use ferrolite_base::sys::files::if_found;
use ferrolite_base::sys::{durable, random};
use raft::{ClusterId, Incarnation, Membership, NodeId};
use std::io;
use std::path::{Path, PathBuf};

/// The name of the file in the data directory.
pub const IDENTITY_FILE: &str = crate::node::startup::retire::IDENTITY_FILE;

const COPY_FILE: &str = "node-identity.copy";

/// The first line of the file.
const HEADER: &str = "ferrolite node identity 2";
/// The first line in older versions. Their promises did not name a cluster.
const HEADER_1: &str = "ferrolite node identity 1";
/// Larger than any valid file: several of the largest memberships fit, as hexadecimal digits.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The contents of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub node: NodeId,
    pub incarnation: Incarnation,
    /// `None` until the log of the node was created.
    pub cluster: Option<ClusterId>,
    pub forming: FormingRecord,
}

/// What a node must remember while its cluster is being formed (`bootstrap_state`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FormingRecord {
    /// The promise to a founder, until the result is known.
    pub promised: Option<SavedPromise>,
    /// All other members have promised, or there are none. This node creates the log of that
    /// cluster, and continues with it after a crash.
    pub founding: Option<ClusterPlan>,
    /// Clusters that this incarnation of the node will never join.
    pub refused: Vec<ClusterId>,
}

/// A promise as it is saved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedPromise {
    pub founder: Founder,
    /// The clusters that the founder has planned, one for each attempt. Empty if an older version
    /// gave the promise.
    pub plans: Vec<ClusterPlan>,
}

/// A planned cluster: its id and its voters, each with its incarnation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterPlan {
    pub cluster: ClusterId,
    pub membership: Membership,
}

/// The node that forms a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Founder {
    pub id: NodeId,
    /// Its Raft address, host:port.
    pub address: String,
}

/// Why the identity cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("{}: {error}", .path.display())]
    Io { path: PathBuf, error: io::Error },
    /// The file is damaged or from a later version.
    #[error("{}: {why}; restore the file, or move the whole data directory away and let the node join anew", .path.display())]
    Unreadable { path: PathBuf, why: &'static str },
    /// The directory belongs to another node.
    #[error("the data directory belongs to node {owner} ({}), but this node is started as {started_as}: start it with \
         -node-id {owner}, or give it another directory", .path.display())]
    OtherNode { path: PathBuf, owner: NodeId, started_as: NodeId },
}

/// Reads the identity of a directory. Returns `None` if there is no file: the directory is new, or
/// from a version without this file.
///
/// # Errors
/// The file cannot be used, or it names another node than `node`.
pub fn read(data_dir: &Path, node: &NodeId) -> Result<Option<Identity>, IdentityError> {
    match read_any(data_dir)? {
        Some(identity) if identity.node != *node => Err(IdentityError::OtherNode {
            path: data_dir.join(IDENTITY_FILE),
            owner: identity.node,
            started_as: node.clone(),
        }),
        identity => Ok(identity),
    }
}

/// Returns the id of the node that the directory belongs to, if it has one yet.
///
/// # Errors
/// The file cannot be used.
pub fn owner(data_dir: &Path) -> Result<Option<NodeId>, IdentityError> {
    Ok(read_any(data_dir)?.map(|identity| identity.node))
}

fn read_any(data_dir: &Path) -> Result<Option<Identity>, IdentityError> {
    match read_file(data_dir, IDENTITY_FILE) {
        Err(error @ IdentityError::Unreadable { .. }) => {
            read_file(data_dir, COPY_FILE).ok().flatten().map(Some).ok_or(error)
        }
        read => read,
    }
}

fn read_file(data_dir: &Path, name: &str) -> Result<Option<Identity>, IdentityError> {
    let path = data_dir.join(name);
    let io_error = |error| IdentityError::Io { path: path.clone(), error };
    let Some(meta) = if_found(std::fs::metadata(&path)).map_err(io_error)? else { return Ok(None) };
    let unreadable = |why| IdentityError::Unreadable { path: path.clone(), why };
    if meta.len() > FILE_BYTES_MAX {
        return Err(unreadable("the file is too large"));
    }
    let bytes = std::fs::read(&path).map_err(io_error)?;
    let text = durable::verify_checksum(&bytes).ok_or_else(|| unreadable("the file is damaged"))?;
    parse(text).map(Some).map_err(unreadable)
}

/// Returns the identity for a node without a log that seeks its cluster. It is durable on
/// return.
///
/// # Errors
/// See [`IdentityError`].
pub fn prepare(data_dir: &Path, node: &NodeId) -> Result<Identity, IdentityError> {
    let identity = draft(data_dir, node)?;
    write(data_dir, &identity)?;
    Ok(identity)
}

/// As `prepare`, but does not write the file. The node must promise nothing before the identity is
/// written.
///
/// # Errors
/// See [`IdentityError`].
pub fn draft(data_dir: &Path, node: &NodeId) -> Result<Identity, IdentityError> {
    // A first start with a wrong id has promised nothing yet, so its identity can be replaced.
    let is_unused = |identity: &Identity| {
        identity.cluster.is_none() && identity.forming == FormingRecord::default()
    };
    let mistaken =
        read_any(data_dir)?.filter(|identity| identity.node != *node && is_unused(identity));
    let found = if mistaken.is_some() { None } else { read(data_dir, node)? };
    match found {
        Some(identity) if identity.cluster.is_none() => return Ok(identity),
        Some(_) => log::warn!(
            target: "store",
            "the directory has lost its log: node {node} rejoins as a new member, and its cluster \
             will send it all data"
        ),
        None => {}
    }
    let error = |error| IdentityError::Io { path: data_dir.join(IDENTITY_FILE), error };
    Ok(Identity {
        node: node.clone(),
        incarnation: Incarnation(random::u64().map_err(error)?.max(1)),
        cluster: None,
        forming: FormingRecord::default(),
    })
}

/// Records that the log of `cluster` exists. From now on the node may vote and acknowledge, and it
/// gives no promises to founders. Called at every start, before the node runs. Returns the
/// incarnation of the node.
///
/// `known` is the incarnation that the membership in the log has for this node. Directories without
/// this file take theirs from there. `is_empty` means that the log has no entries: if this node
/// creates the cluster, the membership must still be written to the log, and a crash may come
/// before that.
///
/// # Errors
/// See [`IdentityError`]. Also if the file names another cluster than the log, unless a recovery
/// has begun that one.
pub fn settle(
    data_dir: &Path,
    node: &NodeId,
    cluster: ClusterId,
    known: Option<Incarnation>,
    is_empty: bool,
) -> Result<Incarnation, IdentityError> {
    let path = data_dir.join(IDENTITY_FILE);
    let before = read(data_dir, node)?;
    let is_recovered = || {
        Epoch::read(data_dir, cluster).is_some_and(|it| matches!(it.cause, Cause::Recovery { .. }))
    };
    let named = before.as_ref().and_then(|identity| identity.cluster);
    if named.is_some_and(|named| named != cluster) && !is_recovered() {
        return Err(IdentityError::Unreadable {
            path,
            why: "the file names another cluster than the raft log",
        });
    }
    let incarnation = match (&before, known.filter(|known| known.0 != 0)) {
        (Some(identity), _) => identity.incarnation,
        (None, Some(known)) => known,
        (None, None) => {
            let drawn = random::u64().map_err(|error| IdentityError::Io { path, error })?;
            Incarnation(drawn.max(1))
        }
    };
    let founding = before.as_ref().and_then(|identity| identity.forming.founding.clone());
    let founding = founding.filter(|plan| is_empty && plan.cluster == cluster);
    let forming = FormingRecord { founding, ..FormingRecord::default() };
    let settled = Identity { node: node.clone(), incarnation, cluster: Some(cluster), forming };
    if before.as_ref() != Some(&settled) {
        write(data_dir, &settled)?;
    } else if let Err(error) = refresh(data_dir, &settled) {
        // A full disk must not prevent the start.
        log::warn!(target: "store", "{error}");
    }
    Ok(incarnation)
}

/// Writes the files again if one is damaged, or is from an earlier release.
fn refresh(data_dir: &Path, identity: &Identity) -> Result<(), IdentityError> {
    let wanted = durable::with_checksum(&render(identity)).into_bytes();
    let is_good = |name| std::fs::read(data_dir.join(name)).is_ok_and(|it| it == wanted);
    if is_good(IDENTITY_FILE) && is_good(COPY_FILE) { Ok(()) } else { write(data_dir, identity) }
}

/// Changes the id of the node, if a recovery by hand (`peers.json`) gives it another one. The
/// incarnation stays.
///
/// # Errors
/// See [`IdentityError`].
pub fn rename(data_dir: &Path, node: &NodeId) -> Result<(), IdentityError> {
    match read_any(data_dir)? {
        Some(identity) if identity.node != *node => {
            write(data_dir, &Identity { node: node.clone(), ..identity })
        }
        _ => Ok(()),
    }
}

/// Replaces the file and its copy. Durable on return.
///
/// # Errors
/// `IdentityError::Io`. The file then has its old or its new contents.
pub fn write(data_dir: &Path, identity: &Identity) -> Result<(), IdentityError> {
    let replace = |name: &str| {
        if let Err(IdentityError::Unreadable { path, why }) = read_file(data_dir, name) {
            log::error!(target: "store", "{}: {why}. It is set aside and rewritten", path.display());
            std::fs::copy(path, data_dir.join(durable::damaged_name(name)))?;
        }
        durable::replace_checksummed(data_dir, name, &render(identity))
    };
    // In this order, the copy is never the older one.
    replace(COPY_FILE)
        .and_then(|()| replace(IDENTITY_FILE))
        .map_err(|error| IdentityError::Io { path: data_dir.join(IDENTITY_FILE), error })
}

/// Each line has a name and a value. Texts are JSON strings, so that an id cannot add lines.
fn render(identity: &Identity) -> String {
    let quote = |text: &str| serde_json::Value::from(text).to_string();
    let mut text = format!(
        "{HEADER}\nnode {}\nincarnation {:016x}\n",
        quote(&identity.node.0),
        identity.incarnation.0
    );
    if let Some(cluster) = identity.cluster {
        text.push_str(&format!("cluster {cluster}\n"));
    }
    if let Some(SavedPromise { founder, plans }) = &identity.forming.promised {
        text.push_str(&format!(
            "promised {}\nfounder-address {}\n",
            quote(&founder.id.0),
            quote(&founder.address)
        ));
        for plan in plans {
            text.push_str(&format!("promised-cluster {}\n", plan_line(plan)));
        }
    }
    if let Some(plan) = &identity.forming.founding {
        text.push_str(&format!("founding {}\n", plan_line(plan)));
    }
    for cluster in &identity.forming.refused {
        text.push_str(&format!("refused {cluster}\n"));
    }
    text.push_str("end\n");
    text
}

/// The id of the cluster and the bytes of its membership.
fn plan_line(plan: &ClusterPlan) -> String {
    format!("{} {}", plan.cluster, hex::encode(plan.membership.encode()))
}

fn parse_plan(value: &str) -> Result<ClusterPlan, &'static str> {
    let (cluster, digits) = value.split_once(' ').ok_or("a cluster has no membership")?;
    let bytes = hex::decode(digits).map_err(|_| "a membership is not validly encoded")?;
    let membership = Membership::decode(&bytes).map_err(|error| error.0)?;
    Ok(ClusterPlan { cluster: parse_cluster(cluster)?, membership })
}

fn parse_cluster(value: &str) -> Result<ClusterId, &'static str> {
    u128::from_str_radix(value, 16).map(ClusterId).map_err(|_| "the cluster ID is not a number")
}

fn parse(text: &str) -> Result<Identity, &'static str> {
    let mut lines = text.lines();
    if !matches!(lines.next(), Some(HEADER | HEADER_1)) {
        return Err("the file is not a node identity in a supported format");
    }
    let mut node = None;
    let mut incarnation = None;
    let mut cluster = None;
    let mut founder_id = None;
    let mut founder_address = None;
    let mut plans = Vec::new();
    let mut founding = None;
    let mut refused = Vec::new();
    loop {
        let line = lines.next().ok_or("the file is truncated")?;
        if line == "end" {
            break;
        }
        let (name, value) = line.split_once(' ').ok_or("a line has no value")?;
        match name {
            "node" => node = Some(unquote(value)?),
            "incarnation" => incarnation = u64::from_str_radix(value, 16).ok().filter(|n| *n != 0),
            "cluster" => cluster = Some(parse_cluster(value)?),
            "promised" => founder_id = Some(unquote(value)?),
            "founder-address" => founder_address = Some(unquote(value)?),
            "promised-cluster" => plans.push(parse_plan(value)?),
            "founding" => founding = Some(parse_plan(value)?),
            "refused" => refused.push(parse_cluster(value)?),
            _ => return Err("the file has a line that this version does not know"),
        }
    }
    let promised = match (founder_id, founder_address) {
        (None, None) if plans.is_empty() => None,
        (Some(id), Some(address)) if !id.is_empty() => {
            Some(SavedPromise { founder: Founder { id: NodeId(id.into()), address }, plans })
        }
        _ => return Err("the record of a bootstrap is incomplete"),
    };
    Ok(Identity {
        node: NodeId(node.filter(|id| !id.is_empty()).ok_or("the node is missing")?.into()),
        incarnation: Incarnation(incarnation.ok_or("the incarnation is missing")?),
        cluster,
        forming: FormingRecord { promised, founding, refused },
    })
}

fn unquote(text: &str) -> Result<String, &'static str> {
    serde_json::from_str(text).map_err(|_| "a text is not quoted")
}

#[cfg(test)]
mod tests {
    use super::super::testing::TempDir;
    use super::*;

    fn node(id: &str) -> NodeId {
        NodeId(id.into())
    }

    fn plan(id: &str, cluster: u128) -> ClusterPlan {
        let member = raft::Member {
            id: node(id),
            incarnation: Incarnation(5),
            suffrage: raft::Suffrage::Voter,
            address: "h:1".into(),
        };
        ClusterPlan {
            cluster: ClusterId(cluster),
            membership: Membership::new(vec![member]).expect("valid"),
        }
    }

    #[test]
    fn an_identity_survives_writing_and_reading() {
        let dir = TempDir::new("identity-roundtrip");
        let founder = Founder { id: node("a\n\"ü\nend"), address: "h:1\nend".into() };
        let founding = Some(plan("x\nend\n", 9));
        let plans = vec![plan("x\nend\n", 9), plan("y", 10)];
        let old = FormingRecord {
            promised: Some(SavedPromise { founder: founder.clone(), plans: Vec::new() }),
            ..FormingRecord::default()
        };
        let refused = vec![ClusterId(1), ClusterId(u128::MAX)];
        let all = FormingRecord {
            promised: Some(SavedPromise { founder, plans }),
            founding: founding.clone(),
            refused,
        };
        for (cluster, forming) in [
            (None, FormingRecord::default()),
            (Some(ClusterId(7)), FormingRecord::default()),
            (None, old),
            (None, all),
            (Some(ClusterId(u128::MAX)), FormingRecord { founding, ..FormingRecord::default() }),
        ] {
            let identity = Identity {
                node: node("b c\nend\n"),
                incarnation: Incarnation(u64::MAX),
                cluster,
                forming,
            };
            write(dir.path(), &identity).expect("the directory can be written");
            assert_eq!(read(dir.path(), &identity.node).expect("valid"), Some(identity));
        }
    }

    #[test]
    fn damaged_files_and_those_of_other_nodes_are_refused_with_advice() {
        let dir = TempDir::new("identity-damage");
        assert_eq!(read(dir.path(), &node("a")).expect("no file is fine"), None);
        let identity = Identity {
            node: node("a"),
            incarnation: Incarnation(5),
            cluster: Some(ClusterId(6)),
            forming: FormingRecord {
                promised: Some(SavedPromise {
                    founder: Founder { id: node("b"), address: "h:1".into() },
                    plans: vec![plan("b", 3)],
                }),
                ..FormingRecord::default()
            },
        };
        let whole = render(&identity);
        let path = dir.path().join(IDENTITY_FILE);
        for cut in 0..whole.len() - 1 {
            std::fs::write(&path, &whole[..cut]).expect("writes");
            let error = read(dir.path(), &node("a")).expect_err("cut short").to_string();
            assert!(error.contains("move the whole data directory away"), "{cut}: {error}");
        }
        for bad in
            ["", "x", &whole.replace(" 2\n", " 3\n"), &whole.replace("cluster", "colour"), "\u{0}"]
        {
            std::fs::write(&path, bad).expect("writes");
            assert!(read(dir.path(), &node("a")).is_err(), "{bad:?}");
        }
        std::fs::write(&path, [0xff; 10]).expect("writes");
        assert!(read(dir.path(), &node("a")).is_err());
        std::fs::write(&path, vec![b'a'; 5_000_000]).expect("writes");
        assert!(read(dir.path(), &node("a")).is_err());
        std::fs::write(&path, whole).expect("writes");
        let error = read(dir.path(), &node("c")).expect_err("another node").to_string();
        assert!(error.contains("belongs to node a") && error.contains("-node-id a"), "{error}");
    }

    #[test]
    fn the_copy_stands_in_for_a_damaged_file_but_not_for_a_changed_or_deleted_one() {
        let temp = TempDir::new("identity-copy");
        let (dir, path) = (temp.path(), temp.path().join(IDENTITY_FILE));
        let start = || settle(dir, &node("a"), ClusterId(9), None, false).expect("settles");
        let (incarnation, identity) = (start(), read(dir, &node("a")).expect("valid"));
        let whole = std::fs::read(&path).expect("written");
        let flipped = (0..whole.len() * 8).map(|bit| {
            let mut bytes = whole.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            bytes
        });
        for bytes in flipped.chain((0..whole.len()).map(|cut| whole[..cut].to_vec())) {
            std::fs::write(&path, &bytes).expect("writes");
            assert_eq!(read(dir, &node("a")).expect("the copy"), identity, "{bytes:?}");
        }
        let other = Identity { incarnation: Incarnation(7), ..identity.expect("there") };
        std::fs::write(&path, render(&other)).expect("as an earlier release writes it");
        assert_eq!((start(), durable::damage_alarms(dir).len()), (other.incarnation, 0));
        std::fs::write(&path, [0; 90]).expect("writes");
        assert_eq!((start(), durable::damage_alarms(dir).len()), (other.incarnation, 1));
        assert_eq!(read_file(dir, IDENTITY_FILE).expect("repaired"), Some(other));
        std::fs::remove_file(&path).expect("there");
        assert!(![incarnation, Incarnation(7)].contains(&start()));
    }

    #[test]
    fn a_first_start_with_a_wrong_id_is_replaced_but_a_promise_is_kept() {
        let dir = TempDir::new("identity-typo");
        prepare(dir.path(), &node("typo")).expect("a new directory");
        let mut identity = prepare(dir.path(), &node("a")).expect("nothing was promised");
        assert_eq!(identity.node, node("a"));
        identity.forming.refused.push(ClusterId(1));
        write(dir.path(), &identity).expect("writes");
        assert!(prepare(dir.path(), &node("b")).is_err());
    }

    #[test]
    fn the_incarnation_changes_only_when_the_log_is_lost() {
        let dir = TempDir::new("identity-lives");
        let first = prepare(dir.path(), &node("a")).expect("new");
        assert_eq!(
            prepare(dir.path(), &node("a")).expect("again"),
            first,
            "no log yet: the same life"
        );
        let cluster = ClusterId(9);
        assert_eq!(
            settle(dir.path(), &node("a"), cluster, None, false).expect("settles"),
            first.incarnation
        );
        assert_eq!(
            settle(dir.path(), &node("a"), cluster, Some(Incarnation(1)), false).expect("settles"),
            first.incarnation
        );
        assert!(settle(dir.path(), &node("a"), ClusterId(10), None, false).is_err());
        let second = prepare(dir.path(), &node("a")).expect("the log was lost");
        assert_ne!(second.incarnation, first.incarnation);
        assert_eq!(second.cluster, None);
    }

    #[test]
    fn a_decision_is_kept_until_it_is_in_the_log_and_a_promise_of_version_1_is_read() {
        let dir = TempDir::new("identity-founding");
        let first = prepare(dir.path(), &node("a")).expect("new");
        let forming = FormingRecord {
            founding: Some(plan("a", 9)),
            refused: vec![ClusterId(3)],
            ..FormingRecord::default()
        };
        write(dir.path(), &Identity { forming, ..first.clone() }).expect("writes");
        let founding = |dir: &TempDir| {
            read(dir.path(), &node("a")).expect("valid").expect("there").forming.founding
        };
        assert_eq!(
            prepare(dir.path(), &node("a")).expect("no log yet").forming.founding,
            Some(plan("a", 9))
        );
        settle(dir.path(), &node("a"), ClusterId(9), None, true).expect("settles");
        assert_eq!(founding(&dir), Some(plan("a", 9)), "the log is empty");
        settle(dir.path(), &node("a"), ClusterId(9), None, false).expect("settles");
        assert_eq!(founding(&dir), None);
        // When the log is lost, so is everything else.
        assert_eq!(
            prepare(dir.path(), &node("a")).expect("another life").forming,
            FormingRecord::default()
        );
        let text = "ferrolite node identity 1\nnode \"a\"\nincarnation 5\npromised \"b\"\nfounder-address \"h:1\"\nend\n";
        std::fs::write(dir.path().join(IDENTITY_FILE), text).expect("writes");
        let promised = read(dir.path(), &node("a"))
            .expect("valid")
            .expect("there")
            .forming
            .promised
            .expect("kept");
        assert_eq!((&*promised.founder.id.0, promised.plans), ("b", Vec::new()));
    }

    #[test]
    fn directories_without_the_file_take_their_incarnation_from_the_membership() {
        let dir = TempDir::new("identity-old");
        let settled = settle(dir.path(), &node("a"), ClusterId(1), Some(Incarnation(77)), false)
            .expect("settles");
        assert_eq!(settled, Incarnation(77));
        assert_eq!(
            read(dir.path(), &node("a")).expect("written").expect("there").incarnation,
            settled
        );
        let dir = TempDir::new("identity-recovered");
        let settled = settle(dir.path(), &node("a"), ClusterId(1), Some(Incarnation(0)), false)
            .expect("settles");
        assert_ne!(settled, Incarnation(0));
    }
}
