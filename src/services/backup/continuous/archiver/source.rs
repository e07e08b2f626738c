//! Makes a log segment from the log of this node, or has another member make it. A node that was
//! rebuilt from a snapshot lacks the entries before that snapshot. Any thread that may block.

use super::Position;
use crate::backup::continuous::base::PART_BYTES;
use crate::backup::continuous::calls::ReportingStorage;
use crate::backup::continuous::fingerprint::Fingerprint;
use crate::backup::continuous::name::SegmentName;
use crate::backup::continuous::segment::{self, Builder, Head, Segment, time_after};
use crate::backup::encryption::Keys;
use crate::backup::error::BackupError;
use crate::backup::history::{self, LogPoint};
use ferrolite_replica::coordinator::Coordinator;
use ferrolite_replica::node::NodeHandle;
use ferrolite_replica::node::history::log_read::LogReadError;
use raft::{Index, LogId, LogRange};
use serde_json::{Value, json};
use std::sync::Arc;

/// Which segment is wanted.
pub(super) struct Request {
    pub after: Position,
    pub upto: Index,
    /// The segment ends with the entry that fills this, counted before anything is compressed.
    pub bytes_max: usize,
    pub fingerprint: Fingerprint,
    /// See [`history::writer`].
    pub writer: String,
}

/// A segment that is not sent yet.
pub(super) struct UnsentSegment {
    name: SegmentName,
    object: Vec<u8>,
    entry_bytes: u64,
    position: Position,
}

/// A segment at the destination.
pub(super) struct Sent {
    pub name: String,
    pub bytes: u64,
    /// The size of the entries before they were compressed.
    pub entry_bytes: u64,
    /// The end of the uploaded log after this segment.
    pub position: Position,
}

/// The logs of all members.
pub(super) struct Source {
    node: NodeHandle,
    coordinator: Arc<Coordinator>,
    /// The member that has responded last. It is asked first, so that one that is away costs its
    /// timeout only once.
    preferred: Option<String>,
}

impl Source {
    pub fn new(node: &NodeHandle, coordinator: &Arc<Coordinator>) -> Source {
        Source { node: node.clone(), coordinator: Arc::clone(coordinator), preferred: None }
    }

    /// `None`: no member that responds has the first entry.
    pub fn segment(&mut self, request: &Request) -> Result<Option<UnsentSegment>, BackupError> {
        Ok(make(&self.node, request)?.or_else(|| self.fetch(request)))
    }

    fn fetch(&mut self, request: &Request) -> Option<UnsentSegment> {
        let mut addresses = self.coordinator.log_sources();
        addresses.sort_by_key(|address| Some(address) != self.preferred.as_ref());
        addresses.into_iter().find_map(|address| {
            let response = self.coordinator.fetch_log(&address, request.encode().as_bytes());
            let response = response.inspect_err(|error| {
                log::debug!(target: "archive", "no log segment from {address}: {error}");
            });
            let made = UnsentSegment::decode(response.ok()?, request)?;
            self.preferred = Some(address);
            Some(made)
        })
    }
}

/// Responds to the leader with a line that describes the segment, and the segment. The response is
/// empty if this node lacks the first entry.
pub fn serve_log(node: &NodeHandle, request: &[u8]) -> Result<Vec<u8>, String> {
    let request = Request::decode(request).ok_or("the request for a log segment cannot be read")?;
    let Some(made) = make(node, &request)? else { return Ok(Vec::new()) };
    let line = json!({"name": made.name.text(), "entry_bytes": made.entry_bytes});
    Ok([format!("{line}\n").into_bytes(), made.object].concat())
}

/// A segment for an edge replica. `None`: the log of this node does not go on from there.
pub(crate) fn segment_after(
    node: &NodeHandle,
    after: LogPoint,
    upto: Index,
    bytes_max: usize,
) -> Option<(SegmentName, Vec<u8>)> {
    // Only a restore needs the chain, the times and the fingerprint.
    let after = Position { log_chain: Index(0), last: after.id, hash: after.hash, time_us: 0 };
    let fingerprint =
        Fingerprint { build: String::new(), foreign_keys: node.settings().foreign_keys };
    let request = Request { after, upto, bytes_max, fingerprint, writer: String::new() };
    let UnsentSegment { name, object, .. } = make(node, &request).ok()??;
    Some((name, object))
}

/// `None`: the log of this node does not go on from there.
pub(super) fn make(
    node: &NodeHandle,
    request: &Request,
) -> Result<Option<UnsentSegment>, BackupError> {
    let Request { after, bytes_max, fingerprint, writer, .. } = request;
    let first = after.last.index.next();
    let upto = request.upto.min(node.applied());
    let own = history::own_point(node, after.last.index);
    if first > upto || own.is_some_and(|own| own.contradicts(after.point())) {
        return Ok(None);
    }
    let mut builder = Builder::new(after.time_us)?;
    let mut next = first;
    'segment: while next <= upto && builder.bytes < *bytes_max as u64 {
        let piece = match node.read_log(LogRange { first: next, last: upto }) {
            Ok(piece) => piece,
            Err(error) => return unreadable(error),
        };
        if next == first && piece.before != after.last {
            return Ok(None);
        }
        for entry in &piece.entries {
            debug_assert_eq!(
                entry.id.index, next,
                "a segment begins after the position, without a gap"
            );
            // Such an entry has a segment to itself: see `clock_regression`.
            let steps_back = time_after(builder.time_us, entry) < builder.time_us;
            if steps_back && next > first {
                break 'segment;
            }
            builder.add(entry)?;
            if steps_back {
                break 'segment;
            }
            next = entry.id.index.next();
        }
    }
    let Some((last, hash)) = builder.last else { return Ok(None) };
    debug_assert!(last.index <= upto, "only committed entries leave the node");
    let cancelled = match node.cancellations(LogRange { first, last: last.index }) {
        Ok(cancelled) => cancelled,
        Err(error) => return unreadable(error),
    };
    let skipped = node.shared().applier.skipped.lock().clone();
    let mut kept = node.shared().kept_statements.lock().clone();
    kept.retain(|(index, _)| (first..=last.index).contains(index));
    let is_here = |id: &LogId| (first..=last.index).contains(&id.index);
    let digests = &node.shared().digests;
    let range = LogRange { first, last: last.index };
    // An edge replica applies whole segments, so the last digest is enough for it.
    let trail = if writer.is_empty() { Vec::new() } else { digests.trail(range) };
    let labels = node.shared().outbox_labels.lock();
    let within = labels.range(labels.partition_point(|it| it.0 < first)..);
    let within = within.take_while(|it| it.0 <= last.index && !writer.is_empty());
    let outbox_labels = within.map(|(index, label)| (index.0, (*label).to_owned())).collect();
    drop(labels);
    let head = Head {
        name: SegmentName {
            cluster: node.shared().facts.cluster,
            chapter: after.log_chain,
            before: after.last,
            last,
            from_us: after.time_us,
            to_us: builder.time_us,
            rules: fingerprint.digest(),
            hash,
        },
        before_hash: after.hash,
        fingerprint: fingerprint.clone(),
        skipped: skipped.into_iter().filter(is_here).collect(),
        kept,
        cancelled,
        digests: digests.within(range),
        trail: trail.iter().map(|digest| digest.value as u32).collect(),
        outbox_labels,
        writer: Some(writer.clone()),
    };
    Ok(Some(UnsentSegment::new(&head.name, builder.bytes, builder.finish(&head)?)))
}

fn unreadable(error: LogReadError) -> Result<Option<UnsentSegment>, BackupError> {
    match error {
        LogReadError::Dropped(_) => Ok(None),
        LogReadError::Stopped => Err(BackupError::Failed("the node is stopping".into())),
    }
}

impl Request {
    fn encode(&self) -> String {
        let request = json!({
            "log_chain": self.after.log_chain.0,
            "after": self.after.point().to_string(),
            "time_us": self.after.time_us,
            "upto": self.upto.0,
            "bytes_max": self.bytes_max,
            "rules": self.fingerprint.to_json(),
            "writer": self.writer,
        });
        request.to_string()
    }

    fn decode(bytes: &[u8]) -> Option<Request> {
        let value: Value = serde_json::from_slice(bytes).ok()?;
        let index = |key: &str| value[key].as_u64().map(Index);
        let LogPoint { id: last, hash } = LogPoint::parse(value["after"].as_str()?)?;
        let time_us = value["time_us"].as_u64()?.try_into().ok()?;
        Some(Request {
            after: Position { log_chain: index("log_chain")?, last, hash, time_us },
            upto: index("upto").filter(|upto| *upto > last.index)?,
            bytes_max: usize::try_from(value["bytes_max"].as_u64()?).ok()?.min(PART_BYTES),
            fingerprint: Fingerprint::from_json(&value["rules"])?,
            writer: value["writer"].as_str()?.to_owned(),
        })
    }
}

impl UnsentSegment {
    fn new(name: &SegmentName, entry_bytes: u64, object: Vec<u8>) -> UnsentSegment {
        let SegmentName { chapter: log_chain, last, hash, to_us: time_us, .. } = *name;
        let position = Position { log_chain, last, hash: Some(hash), time_us };
        UnsentSegment { name: name.clone(), object, entry_bytes, position }
    }

    /// Encrypts it if the keys say so, and stores it. Members hand each other plain segments,
    /// because they may have no keys.
    pub fn send(self, calls: &mut ReportingStorage, keys: &Keys) -> Result<Sent, BackupError> {
        let UnsentSegment { name, object, entry_bytes, position } = self;
        let object = segment::encrypted(&name, object, keys)?;
        let name = name.text();
        calls.put(&name, &object)?;
        Ok(Sent { name, bytes: object.len() as u64, entry_bytes, position })
    }

    fn decode(mut response: Vec<u8>, request: &Request) -> Option<UnsentSegment> {
        let object = response.split_off(memchr::memchr(b'\n', &response)? + 1);
        let line: Value = serde_json::from_slice(&response).ok()?;
        let name = SegmentName::parse(line["name"].as_str()?)
            .filter(|it| it.before == request.after.last && it.last.index <= request.upto)?;
        Segment::open(&name, object.clone()).ok()?;
        Some(UnsentSegment::new(&name, line["entry_bytes"].as_u64()?, object))
    }
}
