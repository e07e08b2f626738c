//! Disaster recovery. If a quorum is lost for ever, an operator writes the file `raft/peers.json`
//! in the data directory. It names the members with which the node continues. It is read at the
//! start, on the main thread, before anything else.
//!
//! The error texts are those that operators of this API know.

use ferrolite_base::config::address::split_host_port;
use ferrolite_base::sys::durable;
use ferrolite_base::sys::files::if_found;
use ferrolite_base::text::file::read_text;
use ferrolite_base::text::json_config::{Case, SettingsError, from_value};
use raft::{Incarnation, Member, Membership, NodeId, Suffrage};
use serde::Deserialize;
use serde_json::Value;
use std::collections::HashSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

/// The directory for the file. It is created at every start.
pub const RECOVERY_DIR: &str = "raft";
const PEERS_FILE: &str = "peers.json";
/// The name of the file after it was used.
const PEERS_USED: &str = "peers.info";
/// Larger than any valid file.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Why the file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PeersError {
    /// It cannot be read, or is not the expected JSON: `failed to read peers file: ...`.
    #[error("failed to read peers file: {0}")]
    Read(String),
    /// It is not a valid membership: `failed to recover node: ...`.
    #[error("failed to recover node: {0}")]
    Recover(String),
    /// The directory cannot be created, or the file cannot be renamed.
    #[error("{}: {}", .0.display(), .1)]
    Io(PathBuf, io::Error),
}

/// The file and its contents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peers {
    pub path: PathBuf,
    /// At least one voter, with unique ids and addresses. The incarnations are not known (0).
    pub members: Vec<Member>,
}

/// Creates the directory for the file, and reads the file if it exists.
///
/// # Errors
/// See [`PeersError`]. The node must not start then, because the operator wanted another membership
/// than the one in the log.
pub fn find(data_dir: &Path) -> Result<Option<Peers>, PeersError> {
    let dir = data_dir.join(RECOVERY_DIR);
    fs::create_dir_all(&dir).map_err(|error| PeersError::Io(dir.clone(), error))?;
    let path = dir.join(PEERS_FILE);
    let unreadable = |error| PeersError::Read(format!("{}: {error}", path.display()));
    let Some(meta) = if_found(fs::metadata(&path)).map_err(unreadable)? else { return Ok(None) };
    if meta.len() > FILE_BYTES_MAX {
        return Err(PeersError::Read("the file is too large".into()));
    }
    let text = read_text(&path).map_err(unreadable)?;
    let members = parse(&text).map_err(|error| PeersError::Read(error.into()))?;
    check(&members)?;
    Ok(Some(Peers { path, members }))
}

/// Whether the directory has the file. Unlike [`find`], it creates nothing.
pub fn is_there(data_dir: &Path) -> bool {
    data_dir.join(RECOVERY_DIR).join(PEERS_FILE).exists()
}

/// Writes the file with which `node` goes on as the only member. Returns its path.
pub fn write_alone(data_dir: &Path, node: &NodeId, address: &str) -> Result<PathBuf, PeersError> {
    let dir = data_dir.join(RECOVERY_DIR);
    let path = dir.join(PEERS_FILE);
    let text = serde_json::json!([{"id": &*node.0, "address": address}]).to_string();
    let write = || {
        fs::create_dir_all(&dir)?;
        durable::replace(&dir, PEERS_FILE, text.as_bytes())?;
        // The operator may be root, and the node is not. Anybody else cannot, and need not.
        let owner = fs::metadata(data_dir)?;
        for file in [&dir, &path] {
            let _ = lchown(file, Some(owner.uid()), Some(owner.gid()));
        }
        Ok(())
    };
    write().map_err(|error| PeersError::Io(path.clone(), error)).map(|()| path)
}

impl Peers {
    /// The members, with the incarnation of `node`, which is known.
    pub fn members_with(&self, node: &NodeId, incarnation: Incarnation) -> Vec<Member> {
        let mut members = self.members.clone();
        for member in members.iter_mut().filter(|member| member.id == *node) {
            member.incarnation = incarnation;
        }
        members
    }

    /// Renames the file when the recovery is durable, so that the next start does not repeat it.
    ///
    /// # Errors
    /// The file cannot be renamed.
    pub fn used(&self) -> Result<(), PeersError> {
        let dir = self.path.parent().expect("the file lies in a directory");
        let rename = || {
            fs::rename(&self.path, dir.join(PEERS_USED))?;
            File::open(dir)?.sync_all()
        };
        rename().map_err(|error| PeersError::Io(self.path.clone(), error))
    }
}

/// Unknown keys are ignored.
#[derive(Deserialize)]
struct Peer {
    id: String,
    address: String,
    non_voter: bool,
}

fn parse(text: &str) -> Result<Vec<Member>, SettingsError> {
    let Value::Array(list) = serde_json::from_str(text)? else {
        return Err(SettingsError::invalid("the file must hold a list"));
    };
    list.iter().map(member).collect()
}

fn member(value: &Value) -> Result<Member, SettingsError> {
    let peer: Peer = from_value(value, Case::Exact).map_err(|error| {
        let SettingsError::WrongType { key, expected } = error else { return error };
        SettingsError::Invalid(match key.as_str() {
            "" => format!("every peer must be {expected}"),
            "non_voter" => format!("{key} must be {expected}"),
            _ => format!("{key} must be a string"),
        })
    })?;
    let suffrage = if peer.non_voter { Suffrage::NonVoter } else { Suffrage::Voter };
    let id = NodeId(peer.id.into());
    let address = peer.address.into();
    Ok(Member { id, incarnation: Incarnation(0), suffrage, address })
}

fn check(members: &[Member]) -> Result<(), PeersError> {
    let mut ids = HashSet::new();
    let mut addresses = HashSet::new();
    for Member { id, address, .. } in members {
        return Err(PeersError::Recover(match &**address {
            _ if id.0.is_empty() => format!("empty ID in configuration: {}", shown(members)),
            "" => format!("empty address in configuration: {}", shown(members)),
            it if it.contains("://") => format!("protocol specified in address: {it}"),
            it if split_host_port(it).is_none() => {
                format!("invalid address in configuration: {it}")
            }
            _ if !ids.insert(id) => format!("found duplicate ID in configuration: {id}"),
            it if !addresses.insert(it) => {
                format!("found duplicate address in configuration: {it}")
            }
            _ => continue,
        }));
    }
    if !members.iter().any(|member| member.suffrage == Suffrage::Voter) {
        let reason = format!("need at least one voter in configuration: {}", shown(members));
        return Err(PeersError::Recover(reason));
    }
    let invalid = |error| PeersError::Recover(format!("{error} in configuration"));
    Membership::new(members.to_vec()).map(drop).map_err(invalid)
}

/// A membership as one text.
pub(in crate::cluster) fn shown(members: &[Member]) -> String {
    let member = |member: &Member| {
        let suffrage = if member.suffrage == Suffrage::NonVoter { "Nonvoter" } else { "Voter" };
        format!("{{{suffrage} {} {}}}", member.id, member.address)
    };
    let members: Vec<String> = members.iter().map(member).collect();
    format!("{{[{}]}}", members.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::testing::TempDir;

    fn found(dir: &TempDir, text: &str) -> Result<Option<Peers>, String> {
        fs::create_dir_all(dir.path().join(RECOVERY_DIR)).expect("writes");
        fs::write(dir.path().join("raft/peers.json"), text).expect("writes");
        find(dir.path()).map_err(|error| error.to_string())
    }

    #[test]
    fn the_file_is_read_once() {
        let dir = TempDir::new("peers-once");
        assert_eq!(find(dir.path()).expect("no file"), None);
        assert!(dir.path().join("raft").is_dir(), "operators put their file there");
        let text = r#"[{"id":"1","address":"h1:4002","non_voter":false},{"id":"2","address":"[::1]:4002","non_voter":true},
            {"id":"3","address":"h3:4002"}]"#;
        let peers = found(&dir, text).expect("valid").expect("there");
        let suffrages: Vec<_> =
            peers.members.iter().map(|member| (&*member.id.0, member.suffrage)).collect();
        assert_eq!(
            suffrages,
            [("1", Suffrage::Voter), ("2", Suffrage::NonVoter), ("3", Suffrage::Voter)]
        );
        assert!(peers.members.iter().all(|member| member.incarnation == Incarnation(0)));
        let known: Vec<u64> = peers
            .members_with(&NodeId("2".into()), Incarnation(7))
            .iter()
            .map(|member| member.incarnation.0)
            .collect();
        assert_eq!(known, [0, 7, 0]);
        peers.used().expect("renames");
        assert_eq!(find(dir.path()).expect("valid"), None);
        assert!(dir.path().join("raft/peers.info").is_file());
    }

    #[test]
    fn errors_have_the_expected_texts() {
        let dir = TempDir::new("peers-mistakes");
        for (text, error) in [
            (
                r#"[{"id":"","address":"h:1"}]"#,
                "failed to recover node: empty ID in configuration: {",
            ),
            (r#"[{"address":"h:1"}]"#, "failed to recover node: empty ID in configuration: {"),
            (
                r#"[{"id":"1","address":""}]"#,
                "failed to recover node: empty address in configuration: {",
            ),
            (
                r#"[{"id":"1","address":"http://h:1"}]"#,
                "failed to recover node: protocol specified in address: http://h:1",
            ),
            (
                r#"[{"id":"1","address":"h"}]"#,
                "failed to recover node: invalid address in configuration: h",
            ),
            (
                r#"[{"id":"1","address":"h:1"},{"id":"1","address":"h:2"}]"#,
                "failed to recover node: found duplicate ID in configuration: 1",
            ),
            (
                r#"[{"id":"1","address":"h:1"},{"id":"2","address":"h:1"}]"#,
                "failed to recover node: found duplicate address in configuration: h:1",
            ),
            ("[]", "failed to recover node: need at least one voter in configuration: {"),
            (
                r#"[{"id":"1","address":"h:1","non_voter":true}]"#,
                "failed to recover node: need at least one voter in configuration: {",
            ),
            ("{}", "failed to read peers file: "),
            ("", "failed to read peers file: "),
            ("[1]", "failed to read peers file: "),
            (r#"[{"id":1}]"#, "failed to read peers file: id must be a string"),
            (r#"[{"id":"1","address":"h:1","non_voter":"yes"}]"#, "failed to read peers file: "),
        ] {
            let message = found(&dir, text).expect_err(text);
            assert!(message.starts_with(error), "{text}: {message}");
        }
    }
}
