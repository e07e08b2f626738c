//! The feature bits of the handshake, and what they change on a connection.

use super::handshake::Lane;
use super::shared::NetState;
use super::stream::Stream;
use raft::NodeId;

/// Every peer has these six features, but release 0.7.0 uses each only if it is announced: paced
/// frames, snapshots of differences, times in tags, streams, pings and renewals.
const ANNOUNCED: u32 = (1 << 1) | (1 << 2) | (1 << 3) | (1 << 8) | (1 << 10) | (1 << 11);
/// The node pays for every byte. This holds for a connection if either end says it.
pub(super) const METERED: u32 = 1 << 4;

/// Not sent, but concluded: no proxy or tunnel ends TCP between the nodes. The tags of hello and
/// welcome hold the port of the caller as each end sees it, and they are equal.
pub(super) const DIRECT: u32 = 1 << 5;

/// The bits that this node sends.
pub(super) fn offered(shared: &NetState) -> u32 {
    let metered = if shared.traffic.is_metered() { METERED } else { 0 };
    ANNOUNCED | metered
}

/// Sets up a connection after the handshake with `peer`, which has sent the bits `theirs`.
pub(super) fn agree(
    shared: &NetState,
    stream: &Stream,
    lane: Lane,
    peer: &NodeId,
    theirs: u32,
    is_direct: bool,
) {
    if lane == Lane::Probe {
        return;
    }
    let ours = offered(shared);
    let traffic = shared.traffic.of(peer);
    if lane == Lane::Control {
        traffic.forget_route();
    }
    let direct = if is_direct { DIRECT } else { 0 };
    stream.agree(direct | ((ours | theirs) & METERED), traffic);
    if stream.has(METERED) {
        stream.probe_rarely();
    }
    if lane == Lane::Fetch {
        stream.outlast_outages();
    }
}
