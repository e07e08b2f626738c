//! The common parts of snapshots and fetches: a separate connection, an opening frame, single
//! frames, and an error text as the last frame.

use super::codec::cut;
use super::error::ConnectionError;
use super::frame::{self, FrameKind, FrameReader};
use super::handshake::Lane;
use super::limits::{HANDSHAKE_MAX, SNAPSHOT_HEADER_BYTES_MAX, TRANSFER_FAILURE_BYTES_MAX};
use super::outgoing::{Connected, DialError, connect};
use super::service::NetError;
use super::shared::NetState;
use super::stream::Stream;
use raft::{ClusterId, NodeId};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Connects for a transfer on `lane`, within `timeout` or slightly longer. `what` names the opening
/// frame in an error.
pub fn dial(
    shared: &NetState,
    address: &str,
    lane: Lane,
    expected: Option<&NodeId>,
    (what, opening): (&str, &[u8]),
    timeout: Duration,
) -> Result<(Connected, ClusterId), NetError> {
    if opening.len() > SNAPSHOT_HEADER_BYTES_MAX {
        return Err(NetError::Failed(format!("{what} is too long")));
    }
    let Some(cluster) = shared.cluster() else {
        return Err(NetError::Refused("this node belongs to no cluster yet".to_owned()));
    };
    let deadline = Instant::now() + timeout.max(HANDSHAKE_MAX / 5);
    let connected = connect(shared, address, lane, expected, deadline, &|| shared.is_stopping());
    let connected = connected.map_err(|error| match error {
        DialError::Refused(text) => NetError::Refused(text),
        error => NetError::Lost(error.to_string()),
    })?;
    Ok((connected, cluster))
}

/// Reads the tag and the payload of the opening frame. It must arrive within `wait_max`. `what`
/// names the transfer in an error.
pub fn opening(
    what: &'static str,
    cluster: ClusterId,
    stream: &Arc<Stream>,
    reader: &mut FrameReader,
    wait_max: Duration,
) -> Result<(u64, Vec<u8>), ConnectionError> {
    let deadline = Instant::now() + wait_max;
    match reader.next_on_slow_link(&**stream, deadline, |_| SNAPSHOT_HEADER_BYTES_MAX, |_| true) {
        Ok(frame) if frame.kind == FrameKind::SnapshotOpen && frame.cluster == Some(cluster) => {
            Ok((frame.tag, frame.payload.to_vec()))
        }
        Ok(_) => Err(ConnectionError::BadOpening(what)),
        Err(error) => Err(ConnectionError::BrokenOff(what, error.into())),
    }
}

/// Sends one frame. Fails if the kernel accepts nothing for `stall`.
pub fn send(
    stream: &Stream,
    cluster: ClusterId,
    (kind, tag, payload): (FrameKind, u64, &[u8]),
    stall: Duration,
) -> io::Result<()> {
    let header = frame::header_of(kind, Some(cluster), tag, &[payload]);
    stream.write_all(&[&header, payload], stall).map_err(|(_, error)| error)
}

/// The payload for an error text, cut to the allowed length.
pub fn failure(text: &str) -> &[u8] {
    cut(text, TRANSFER_FAILURE_BYTES_MAX).as_bytes()
}
