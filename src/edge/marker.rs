//! The file that says that a data directory is an edge replica's, and whom it follows.

use crate::node::epoch::parse_cluster;
use crate::node::open::{DATABASE_FILE, WAL_DIR};
use crate::sys::{durable, random};
use raft::ClusterId;
use serde_json::{Value, json};
use std::io;
use std::path::Path;

const FILE: &str = "edge-replica";
const FILE_BYTES_MAX: u64 = 4096;

pub(super) struct Marker {
    /// Tells this device from others with the same name.
    pub id: String,
    /// The database says it too, but may be damaged.
    pub cluster: Option<ClusterId>,
}

impl Marker {
    /// Makes the file if it is missing or damaged.
    pub fn open(dir: &Path) -> io::Result<Marker> {
        let text = durable::read_unsealed(dir, FILE, FILE_BYTES_MAX)?.unwrap_or_default();
        let value: Value = serde_json::from_str(&text).unwrap_or_default();
        if let Some(id) = value["id"].as_str() {
            return Ok(Marker { id: id.to_owned(), cluster: parse_cluster(&value["cluster"]) });
        }
        let marker = Marker { id: hex::encode(random::bytes::<8>()?), cluster: None };
        marker.write(dir).map(|()| marker)
    }

    pub fn write(&self, dir: &Path) -> io::Result<()> {
        let cluster = self.cluster.map(|cluster| cluster.to_string());
        let value = json!({"format": 1, "id": self.id, "cluster": cluster});
        durable::replace_sealed(dir, FILE, &value.to_string())
    }
}

/// Why a node must not start on this directory, as an edge replica or as a member.
pub(crate) fn refusal(dir: &Path, follows: bool) -> Option<String> {
    let (is_edge, shown) = (dir.join(FILE).exists(), dir.display());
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
