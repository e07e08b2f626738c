//! Connects to another node and does the handshake. The threads that own outgoing connections run
//! this.

use super::builds::LEVEL_BITS;
use super::features;
use super::frame::{self, FrameError, FrameKind, FrameReader};
use super::handshake::{Hello, Lane, Welcome, clone_text, refusal};
use super::limits::{HANDSHAKE_MAX, HELLO_BYTES_MAX, RIVAL_PROBE_MAX, WRITE_STALL_MAX};
use super::shared::NetState;
use super::stream::{Stream, dial};
use raft::{Incarnation, NodeId};
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A connection after a successful handshake.
pub struct Connected {
    pub stream: Arc<Stream>,
    pub reader: FrameReader,
    /// The run of the process at the other end.
    pub run: u64,
    /// The incarnation of its data directory.
    pub incarnation: Incarnation,
    /// From the hello to the welcome.
    pub round_trip: Duration,
}

#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// There is no node, or it does not respond.
    #[error("{0}")]
    Unreachable(String),
    /// The other node has refused the connection, or it is not the expected one.
    #[error("{0}")]
    Refused(String),
    #[error("the connection was cancelled")]
    Cancelled,
}

/// Connects to `address` for `lane`. If `expected` is given, only that node is accepted.
pub fn connect(
    shared: &NetState,
    address: &str,
    lane: Lane,
    expected: Option<&NodeId>,
    deadline: Instant,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<Connected, DialError> {
    let unreachable = |text: String| DialError::Unreachable(format!("{address}: {text}"));
    let stream = match dial(&shared.streams, address, deadline, is_cancelled) {
        Ok(stream) => stream,
        Err(_) if is_cancelled() => return Err(DialError::Cancelled),
        Err(error) => return Err(failed(address, &error)),
    };
    if lane == Lane::Probe {
        stream
            .shorten_read_timeout(RIVAL_PROBE_MAX)
            .map_err(|error| unreachable(error.to_string()))?;
    }
    let cluster = shared.cluster();
    let hello = Hello {
        lane,
        features: LEVEL_BITS | features::offered(shared),
        incarnation: shared.incarnation(),
        run: shared.run,
        node_id: shared.own.node_id.clone(),
        address: shared.own.address.clone(),
        expected: expected.cloned(),
        fingerprint: shared.own.fingerprint.clone(),
    };
    let mut out = Vec::new();
    let at = frame::begin(&mut out);
    hello.encode(&mut out);
    let port = stream.local().map_or(0, |local| local.port().into());
    frame::finish(&mut out, at, FrameKind::Hello, cluster, port);
    stream
        .write_all(&[&out], WRITE_STALL_MAX)
        .map_err(|(_, error)| unreachable(error.to_string()))?;
    let greeted = Instant::now();
    let mut reader = FrameReader::new(Arc::clone(&shared.incoming));
    let deadline = match lane {
        Lane::Probe => deadline,
        _ => deadline.max(Instant::now() + HANDSHAKE_MAX / 5).min(Instant::now() + HANDSHAKE_MAX),
    };
    let frame = match reader.next(&*stream, deadline, |_| HELLO_BYTES_MAX) {
        Ok(frame) => frame,
        Err(FrameError::Idle) => {
            return Err(unreachable("it accepts connections but does not answer".to_owned()));
        }
        Err(FrameError::Io(error)) => return Err(failed(address, &error)),
        Err(error) => return Err(unreachable(error.to_string())),
    };
    let refused = |text: String| Err(DialError::Refused(format!("{address}: {text}")));
    let welcome = match frame.kind {
        FrameKind::Welcome => match Welcome::decode(frame.payload) {
            Ok(welcome) => welcome,
            Err(error) => return refused(error.to_string()),
        },
        FrameKind::Refusal => return refused(refusal(frame.payload)),
        _ => return refused("its response is not that of a Ferrolite node".to_owned()),
    };
    if expected.is_some_and(|id| *id != welcome.node_id) {
        return refused(format!("node {} answers there", welcome.node_id));
    }
    if lane.is_for_members() && frame.cluster != cluster {
        return refused("it belongs to another cluster".to_owned());
    }
    let Welcome { node_id, incarnation, run, .. } = &welcome;
    let same_cluster = cluster == frame.cluster;
    let incarnation = *incarnation;
    let run = *run;
    if lane != Lane::Probe && shared.is_clone_of_this_node(same_cluster, node_id, incarnation, run)
    {
        let text = clone_text(&welcome.node_id, &shared.own.address, address);
        shared.problems.error(&welcome.node_id.0, &text);
        return refused(text);
    }
    let judge = |as_member| {
        let judged = shared.builds.judge(&welcome.node_id, welcome.features, as_member);
        judged.map_err(|refusal| DialError::Refused(refusal.to_string()))
    };
    judge(false)?;
    if expected.is_some() && frame.cluster == cluster {
        shared.builds.hear(&welcome);
    }
    judge(lane.is_for_members())?;
    features::agree(shared, &stream, lane, &welcome.node_id, welcome.features, frame.tag == port);
    let round_trip = greeted.elapsed();
    Ok(Connected { stream, reader, run, round_trip, incarnation })
}

/// The nodes are not set up to talk to each other, or something else is wrong.
fn failed(address: &str, error: &io::Error) -> DialError {
    let text = format!("{address}: {error}");
    match error.kind() {
        io::ErrorKind::InvalidData => DialError::Refused(text),
        _ => DialError::Unreachable(text),
    }
}

/// Returns the run and incarnation of the process that responds at `address`, if it is node `id`.
pub fn process_at(shared: &NetState, address: &str, id: &NodeId) -> Option<(u64, Incarnation)> {
    let deadline = Instant::now() + shared.rival_times.probe;
    let found = connect(shared, address, Lane::Probe, Some(id), deadline, &|| shared.is_stopping());
    found.ok().map(|connected| (connected.run, connected.incarnation))
}

/// Shortens `pause` by a random part of up to a half, so that many waiting nodes do not connect at
/// the same time.
pub fn with_jitter(pause: Duration) -> Duration {
    // Each new `RandomState` has other random keys.
    let random = RandomState::new().build_hasher().finish();
    let half_ns = u64::try_from(pause.as_nanos() / 2).unwrap_or(u64::MAX);
    pause - Duration::from_nanos(random.checked_rem(half_ns).unwrap_or(0))
}
