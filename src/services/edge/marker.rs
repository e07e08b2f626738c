//! The file that says that a data directory is an edge replica's, and whom it follows.

use super::rivals::OwnHistory;
use ferrolite_base::record_field;
use ferrolite_base::sys::{durable, random, record::or_default};
use ferrolite_replica::node::history::epoch::{EntryHash, Epoch, LogPoint, parse_cluster};
use ferrolite_replica::node::startup::open::{DATABASE_FILE, WAL_DIR};
use raft::{ClusterId, Index, LogId};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const FILE: &str = "edge-replica";
const FILE_BYTES_MAX: u64 = 4096;

/// The last applied entry with its hash, which the database does not hold.
const POSITION_FILE: &str = "edge-position";
const LEFT_MAX: usize = 16;

record_field!(ClusterField: Option<ClusterId>,
    |it| it.map(|it| it.to_string()).into(), |it| Some(parse_cluster(it)));
record_field!(ClustersField: Vec<ClusterId>,
    |it| it.iter().take(LEFT_MAX).map(ClusterId::to_string).collect(),
    |it| Some(it.as_array().into_iter().flatten().filter_map(parse_cluster).collect()));

/// The content of the file.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// Tells this device from others with the same name.
    #[serde(deserialize_with = "or_default")]
    pub id: String,
    /// The database says it too, but may be damaged.
    #[serde(with = "ClusterField")]
    cluster: Option<ClusterId>,
    /// The clusters that it has followed before.
    #[serde(with = "ClustersField")]
    left: Vec<ClusterId>,
    /// The clusters whose edge replicas its own adopts.
    #[serde(with = "ClustersField")]
    pub adopted: Vec<ClusterId>,
    /// It has gone back to an old copy of its cluster, whose abandoned log a relay may still have.
    #[serde(rename = "rewound", deserialize_with = "or_default")]
    pub has_rewound: bool,
}

pub(super) struct Marker {
    pub record: Record,
    /// The last attempt to write the file has failed.
    is_unsaved: bool,
    dir: PathBuf,
    position: File,
}

impl Marker {
    /// Makes the file if it is missing or damaged.
    pub fn open(dir: &Path) -> io::Result<Marker> {
        let record = durable::read_record(dir, FILE, FILE_BYTES_MAX)?.valid().unwrap_or_default();
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        let position = options.open(dir.join(POSITION_FILE))?;
        let mut marker = Marker { record, is_unsaved: false, dir: dir.to_owned(), position };
        if marker.record.id.is_empty() {
            marker.record.id = hex::encode(random::bytes::<8>()?);
            marker.write()?;
        }
        Ok(marker)
    }

    /// Records a change that has taken effect already, so a failure stops nothing. It only matters
    /// after a restart, and [`Marker::adopt`] tries again with each response of the source.
    pub fn save(&mut self) {
        let written = self.write();
        let had_failed = std::mem::replace(&mut self.is_unsaved, written.is_err());
        if let Err(error) = written
            && !had_failed
        {
            log::warn!(target: "edge", "cannot record which cluster this replica follows: {error}");
        }
    }

    fn write(&self) -> io::Result<()> {
        durable::write_record(&self.dir, FILE, &self.record, &[("format", 1)])
    }

    pub fn adopt(&mut self, clusters: &[ClusterId]) {
        if self.record.adopted != clusters || self.is_unsaved {
            clusters.clone_into(&mut self.record.adopted);
            self.save();
        }
    }

    /// Records the cluster of the database. True: it is another one than before.
    pub fn follow(&mut self, cluster: ClusterId) -> bool {
        let before = self.record.cluster.replace(cluster);
        if before == Some(cluster) {
            return false;
        }
        self.record.has_rewound = false;
        self.record.left.extend(before);
        self.record.left.drain(..self.record.left.len().saturating_sub(LEFT_MAX));
        self.save();
        true
    }

    /// `None` before the first snapshot.
    pub fn own(&self) -> Option<OwnHistory> {
        let cluster = self.record.cluster?;
        let epoch = Epoch::read_any(&self.dir);
        let left = self.record.left.clone();
        Some(OwnHistory {
            cluster,
            epoch,
            left,
            index: self.reached_in(cluster).unwrap_or_default(),
        })
    }

    /// Call it after the commit. It is not synced, because it only serves additional checks.
    pub fn note_position(&self, at: LogPoint) {
        let _ = self
            .position
            .write_all_at(durable::with_checksum(&format!("{:64}", at.to_string())).as_bytes(), 0);
    }

    pub fn position(&self) -> Option<LogPoint> {
        let bytes = std::fs::read(self.dir.join(POSITION_FILE)).ok()?;
        LogPoint::parse(durable::verify_checksum(&bytes)?.trim())
    }

    pub fn hash_of(&self, applied: LogId) -> Option<EntryHash> {
        self.position().filter(|at| at.id == applied)?.hash
    }

    /// An index of this cluster that the database has had, whatever has become of it since.
    pub fn reached_in(&self, cluster: ClusterId) -> Option<Index> {
        self.position().filter(|_| self.record.cluster == Some(cluster)).map(|at| at.id.index)
    }
}

pub fn is_directory(dir: &Path) -> bool {
    dir.join(FILE).exists()
}

/// Why a node must not start on this directory, as an edge replica or as a member.
pub fn refusal(dir: &Path, follows: bool) -> Option<String> {
    let is_edge = is_directory(dir);
    let shown = dir.display();
    let files = std::fs::read_dir(dir.join(WAL_DIR)).into_iter().flatten().flatten();
    let has_log = { files }.any(|file| file.path().extension().is_some_and(|it| it == "wal"));
    match (follows, is_edge) {
        (false, true) => Some(format!(
            "{shown} is the directory of an edge replica: start it with -follow, or use a new directory for a member"
        )),
        (true, false) if has_log || dir.join(DATABASE_FILE).exists() => Some(format!(
            "{shown} has the data of another node, which -follow would replace: use a new directory for an edge replica"
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::sys::testing::{Scratch, records};
    use serde_json::{Value, json};

    const RELEASED: &str = concat!(
        r#"{"adopted":["00000000000000000000000000000007"],"#,
        r#""cluster":"00000000000000000000000000000005","format":1,"id":"0123456789abcdef","#,
        r#""left":["00000000000000000000000000000006"],"rewound":true}"#
    );

    #[test]
    fn the_released_record_is_read_and_written_unchanged() {
        let scratch = Scratch::new();
        let copied = |text: &str| {
            records::put(scratch.dir(), FILE, text);
            let mut marker = Marker::open(scratch.dir()).unwrap();
            marker.save();
            (records::get(scratch.dir(), FILE), marker.record.id)
        };
        assert_eq!(copied(RELEASED).0, RELEASED);
        assert_eq!(copied(&RELEASED.replace('[', r#"[null,"x","#)).0, RELEASED);
        for (key, text) in records::spoiled(RELEASED) {
            let (written, id) = copied(&text);
            assert_eq!((id.len(), RELEASED.contains(&id)), (16, key != "id"));
            let defaults =
                json!({"adopted": [], "format": 1, "id": id, "left": [], "rewound": false});
            let mut expected: Value = RELEASED.parse().unwrap();
            expected[&key] = defaults[&key].clone();
            assert_eq!(written, expected.to_string(), "{text}");
        }
    }
}
