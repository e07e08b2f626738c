//! The first frame in each direction: who the nodes are, and what the connection is for. The thread
//! that connects runs one side, the thread of the incoming connection the other.
//!
//! ```text
//! hello   = protocol u16, lane u8, features u32, incarnation u64, run u64, node id, address, expected node id, fingerprint
//! welcome = protocol u16, features u32, incarnation u64, run u64, node id, fingerprint
//! refusal = UTF-8 text that says why, and what to do
//! ```
//!
//! Integers are little-endian. A text is its length (u16) and its UTF-8 bytes. An empty expected id
//! means any node. The cluster ids are in the headers of the frames. In all versions, the protocol
//! comes first and a refusal is a text.

use super::limits::HELLO_BYTES_MAX;
use raft::bytes::{Malformed, Reader};
use raft::config::{ADDRESS_BYTES_MAX, NODE_ID_BYTES_MAX};
use raft::{ClusterId, Incarnation, NodeId};

/// Raise this number when nodes of the previous version can no longer take part.
pub const PROTOCOL: u16 = 3;
/// The longest fingerprint of a build, in bytes.
const FINGERPRINT_BYTES_MAX: usize = 1024;
/// Longer texts from other nodes are cut.
const REFUSAL_CHARS_MAX: usize = 1000;

const _: () = assert!(
    2 * NODE_ID_BYTES_MAX + ADDRESS_BYTES_MAX + FINGERPRINT_BYTES_MAX + 64 < HELLO_BYTES_MAX
);

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Small and urgent Raft messages.
    Control,
    /// Raft messages with entries.
    Bulk,
    Calls,
    Snapshot,
    /// Asks only which node responds. The connection ends after the handshake, and the connecting
    /// node does not take part as itself.
    Probe,
    /// A large stream that the connecting node requests.
    Fetch,
}

/// In the order of their declaration. The byte in a hello is the position, counted from 1.
const LANES: [Lane; 6] =
    [Lane::Control, Lane::Bulk, Lane::Calls, Lane::Snapshot, Lane::Probe, Lane::Fetch];

impl Lane {
    pub fn name(self) -> &'static str {
        match self {
            Lane::Control => "control",
            Lane::Bulk => "bulk",
            Lane::Calls => "calls",
            Lane::Snapshot => "snapshot",
            Lane::Probe => "probe",
            Lane::Fetch => "fetch",
        }
    }

    /// Whether both nodes must belong to the same cluster and have the same build.
    pub fn is_for_members(self) -> bool {
        !matches!(self, Lane::Calls | Lane::Probe)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    pub lane: Lane,
    /// Bits for additions within a protocol version. Unknown bits are ignored.
    pub features: u32,
    pub incarnation: Incarnation,
    /// A number that each process draws at its start. It distinguishes a process on a clone of a
    /// directory from the one on the original.
    pub run: u64,
    pub node_id: NodeId,
    pub address: String,
    pub expected: Option<NodeId>,
    pub fingerprint: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Welcome {
    pub features: u32,
    pub incarnation: Incarnation,
    pub run: u64,
    pub node_id: NodeId,
    pub fingerprint: String,
}

/// Bytes that are not a valid handshake, or one of another protocol version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HelloError {
    #[error(
        "the peer uses protocol {0}, and this node uses {PROTOCOL}: run one version on all nodes"
    )]
    Protocol(u16),
    #[error("{0}")]
    Malformed(&'static str),
}

/// What this node says about itself in handshakes.
#[derive(Clone, Debug)]
pub struct Own {
    pub node_id: NodeId,
    pub address: String,
    pub fingerprint: String,
}

/// The message for an operator who runs two processes on clones of one directory. `here` and
/// `there` are their addresses.
pub fn clone_text(node: &NodeId, here: &str, there: &str) -> String {
    let node = printable(&node.0);
    let here = printable(here);
    let there = printable(there);
    format!(
        "two processes run as node {node} on clones of one directory, at {there} and at {here}, \
         and only the first one, {there}, is accepted. Stop one of them. A clone of a directory is \
         not a second node: empty the directory of the clone, and start it again with -join and a \
         -node-id of its own, or with the folder of a new host from ferrolite init"
    )
}

impl Hello {
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&PROTOCOL.to_le_bytes());
        out.push(self.lane as u8 + 1);
        out.extend_from_slice(&self.features.to_le_bytes());
        out.extend_from_slice(&self.incarnation.0.to_le_bytes());
        out.extend_from_slice(&self.run.to_le_bytes());
        put_text(out, &self.node_id.0);
        put_text(out, &self.address);
        put_text(out, self.expected.as_ref().map_or("", |id| &id.0));
        put_text(out, &self.fingerprint);
    }

    /// Decodes a hello.
    ///
    /// # Errors
    /// The bytes are not exactly one hello of this version.
    pub fn decode(bytes: &[u8]) -> Result<Hello, HelloError> {
        let mut rest = after_protocol(bytes)?;
        let lane = LANES.get(usize::from(rest.u8()?.wrapping_sub(1)));
        let lane =
            *lane.ok_or(HelloError::Malformed("the connection is for an unknown purpose"))?;
        let features = rest.u32()?;
        let incarnation = Incarnation(rest.u64()?);
        let run = rest.u64()?;
        let node_id = take_node_id(&mut rest)?;
        let address = take_text(&mut rest, ADDRESS_BYTES_MAX)?.to_owned();
        let expected = take_text(&mut rest, NODE_ID_BYTES_MAX)?;
        let expected = (!expected.is_empty()).then(|| NodeId(expected.into()));
        let fingerprint = take_text(&mut rest, FINGERPRINT_BYTES_MAX)?.to_owned();
        rest.end()?;
        Ok(Hello { lane, features, incarnation, run, node_id, address, expected, fingerprint })
    }

    /// Checks whether the node `own` of cluster `own_cluster` accepts this connection from a node
    /// of `cluster`.
    ///
    /// # Errors
    /// Why not, and what to do about it. The text is for the operator of the other node.
    pub fn judge(
        &self,
        cluster: Option<ClusterId>,
        own: &Own,
        own_cluster: Option<ClusterId>,
    ) -> Result<(), String> {
        if let Some(expected) = &self.expected
            && *expected != own.node_id
        {
            return Err(format!(
                "node {} was expected at this address, but this is node {}: check -raft-adv-addr and -node-id of both",
                printable(&expected.0),
                own.node_id
            ));
        }
        if !self.lane.is_for_members() {
            return Ok(());
        }
        let Some(own_cluster) = own_cluster else {
            return Err(format!("node {} belongs to no cluster yet: try again later", own.node_id));
        };
        match cluster {
            Some(cluster) if cluster == own_cluster => {}
            Some(cluster) => {
                return Err(format!(
                    "node {} belongs to cluster {own_cluster}, not to {cluster}: check the addresses. A node whose cluster was recovered \
                     or restored without it joins again with -rejoin and -join; any other needs an empty directory",
                    own.node_id
                ));
            }
            None => {
                return Err(format!(
                    "node {} accepts Raft messages only from members of its cluster",
                    own.node_id
                ));
            }
        }
        self.judge_build(own)
    }

    /// Checks whether replicas of both builds compute the same results.
    ///
    /// # Errors
    /// They may not. The text is for the operator of the other node.
    pub fn judge_build(&self, own: &Own) -> Result<(), String> {
        if self.fingerprint == own.fingerprint {
            return Ok(());
        }
        Err(format!(
            "node {} runs another build ({}, not {}), on which SQLite could give other results: run the same build on all nodes",
            own.node_id,
            printable(&own.fingerprint),
            printable(&self.fingerprint)
        ))
    }
}

impl Welcome {
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&PROTOCOL.to_le_bytes());
        out.extend_from_slice(&self.features.to_le_bytes());
        out.extend_from_slice(&self.incarnation.0.to_le_bytes());
        out.extend_from_slice(&self.run.to_le_bytes());
        put_text(out, &self.node_id.0);
        put_text(out, &self.fingerprint);
    }

    /// Decodes a welcome.
    ///
    /// # Errors
    /// The bytes are not exactly one welcome of this version.
    pub fn decode(bytes: &[u8]) -> Result<Welcome, HelloError> {
        let mut rest = after_protocol(bytes)?;
        let features = rest.u32()?;
        let incarnation = Incarnation(rest.u64()?);
        let run = rest.u64()?;
        let node_id = take_node_id(&mut rest)?;
        let fingerprint = take_text(&mut rest, FINGERPRINT_BYTES_MAX)?.to_owned();
        rest.end()?;
        Ok(Welcome { features, incarnation, run, node_id, fingerprint })
    }
}

/// A text of another node, made safe for one line of the log.
pub fn printable(text: &str) -> String {
    text.chars()
        .take(REFUSAL_CHARS_MAX)
        .map(|c| if ferrolite_base::text::is_control(c) { '?' } else { c })
        .collect()
}

/// The text of a refusal. The bytes may be anything.
pub fn refusal(bytes: &[u8]) -> String {
    printable(&String::from_utf8_lossy(bytes))
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    let length = u16::try_from(text.len()).expect("options are checked when the transport starts");
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(text.as_bytes());
}

impl Own {
    /// Checks the lengths of the texts.
    ///
    /// # Errors
    /// A text does not fit into a handshake.
    pub fn check(&self) -> Result<(), &'static str> {
        if self.node_id.0.is_empty() || self.node_id.0.len() > NODE_ID_BYTES_MAX {
            return Err("the node id must have between 1 and 512 bytes");
        }
        if self.address.len() > ADDRESS_BYTES_MAX || self.fingerprint.len() > FINGERPRINT_BYTES_MAX
        {
            return Err("the advertised address and the fingerprint must have at most 1024 bytes");
        }
        Ok(())
    }
}

impl Malformed for HelloError {
    const TRUNCATED: Self = HelloError::Malformed("the handshake is truncated");
    const TRAILING: Self = HelloError::Malformed("bytes after the handshake");
    const NOT_UTF8: Self = HelloError::Malformed("a text is not UTF-8");
}

/// The bytes that follow the number of the protocol.
fn after_protocol(bytes: &[u8]) -> Result<Reader<'_, HelloError>, HelloError> {
    let mut rest = Reader::<HelloError>::new(bytes);
    match rest.u16()? {
        PROTOCOL => Ok(rest),
        other => Err(HelloError::Protocol(other)),
    }
}

fn take_text<'a>(rest: &mut Reader<'a, HelloError>, max: usize) -> Result<&'a str, HelloError> {
    let text = Some(rest.short_text()?).filter(|text| text.len() <= max);
    text.ok_or(HelloError::Malformed("a text of the handshake is too long"))
}

fn take_node_id(rest: &mut Reader<'_, HelloError>) -> Result<NodeId, HelloError> {
    match take_text(rest, NODE_ID_BYTES_MAX)? {
        "" => Err(HelloError::Malformed("the node id is empty")),
        id => Ok(NodeId(id.into())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(lane: Lane) -> Hello {
        Hello {
            lane,
            features: 5,
            incarnation: Incarnation(9),
            run: 77,
            node_id: NodeId("n1".into()),
            address: "host:4002".to_owned(),
            expected: Some(NodeId("n2".into())),
            fingerprint: "build".to_owned(),
        }
    }

    #[test]
    fn handshakes_survive_and_damaged_ones_cause_no_panic() {
        let welcome = Welcome {
            features: 1,
            incarnation: Incarnation(3),
            run: u64::MAX,
            node_id: NodeId("n2".into()),
            fingerprint: "x".to_owned(),
        };
        let mut bytes = Vec::new();
        welcome.encode(&mut bytes);
        assert_eq!(Welcome::decode(&bytes), Ok(welcome));
        for lane in
            [Lane::Control, Lane::Bulk, Lane::Calls, Lane::Snapshot, Lane::Probe, Lane::Fetch]
        {
            let mut nobody = hello(lane);
            nobody.expected = None;
            for hello in [hello(lane), nobody] {
                let mut bytes = Vec::new();
                hello.encode(&mut bytes);
                assert_eq!(Hello::decode(&bytes), Ok(hello));
                for cut in 0..bytes.len() {
                    assert!(Hello::decode(&bytes[..cut]).is_err());
                    let _ = Welcome::decode(&bytes[..cut]);
                }
                for at in 0..bytes.len() {
                    for flip in [1u8, 0x80, 0xff] {
                        let mut bad = bytes.clone();
                        bad[at] ^= flip;
                        if let Ok(read) = Hello::decode(&bad) {
                            let mut again = Vec::new();
                            read.encode(&mut again);
                            assert_eq!(again, bad, "one greeting has one form");
                        }
                        let _ = Welcome::decode(&bad);
                    }
                }
            }
        }
    }

    #[test]
    fn an_error_names_the_other_version() {
        let mut bytes = Vec::new();
        hello(Lane::Calls).encode(&mut bytes);
        bytes[0] = 9;
        // The rest may have any form in that version.
        bytes.truncate(5);
        assert_eq!(Hello::decode(&bytes), Err(HelloError::Protocol(9)));
    }

    #[test]
    fn only_the_right_node_cluster_and_build_is_accepted() {
        let (ours, other) = (Some(ClusterId(1)), Some(ClusterId(2)));
        let own = Own {
            node_id: NodeId("n2".into()),
            address: "a:1".to_owned(),
            fingerprint: "build".to_owned(),
        };
        let says = |verdict: Result<(), String>, words: &str| {
            let text = verdict.expect_err("it is refused");
            assert!(text.contains(words), "{text}");
        };
        for lane in [Lane::Control, Lane::Bulk, Lane::Snapshot, Lane::Fetch] {
            assert_eq!(hello(lane).judge(ours, &own, ours), Ok(()));
            says(hello(lane).judge(other, &own, ours), "belongs to cluster");
            says(hello(lane).judge(None, &own, ours), "only from members");
            says(hello(lane).judge(ours, &own, None), "no cluster yet");
            let mut changed = hello(lane);
            changed.fingerprint = "other build".to_owned();
            says(changed.judge(ours, &own, ours), "another build");
            changed.expected = Some(NodeId("n3".into()));
            says(changed.judge(ours, &own, ours), "this is node n2");
        }
        for (theirs, mine) in
            [(ours, ours), (other, ours), (None, ours), (ours, None), (None, None)]
        {
            assert_eq!(hello(Lane::Calls).judge(theirs, &own, mine), Ok(()));
            assert_eq!(hello(Lane::Probe).judge(theirs, &own, mine), Ok(()));
        }
    }

    #[test]
    fn refusals_are_safe_for_one_line_of_the_log() {
        assert_eq!(refusal(b"a\nb\xff"), "a?b\u{fffd}");
        assert_eq!(refusal(&[b'x'; 5000]).len(), REFUSAL_CHARS_MAX);
    }
}
