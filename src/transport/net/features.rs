//! The feature bits of the handshake, and what they change on a connection. Releases up to 0.8.0
//! also set the bits 1, 2, 3, 8, 10 and 11, so those must get no meaning while 0.8.0 can be a peer.

use super::handshake::Lane;
use super::shared::NetState;
use super::stream::Stream;
use raft::NodeId;

/// The node pays for every byte. This holds for a connection if either end says it.
pub(super) const METERED: u32 = 1 << 4;

/// Not sent, but concluded: no proxy or tunnel ends TCP between the nodes. The tags of hello and
/// welcome hold the port of the caller as each end sees it, and they are equal.
pub(super) const DIRECT: u32 = 1 << 5;

/// The bits that this node sends.
pub(super) fn offered(shared: &NetState) -> u32 {
    if shared.traffic.is_metered() { METERED } else { 0 }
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
