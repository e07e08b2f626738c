//! The feature bits of the handshake, and what they change on a connection. A node that sends none
//! gets the protocol of the first release.

use super::handshake::Lane;
use super::shared::NetState;
use super::stream::Stream;
use raft::NodeId;

/// Large frames are paced by receipts and may be compressed (`chunks`, `bulk_out`, `packed_call`).
pub(super) const PACED: u32 = 1 << 1;
/// The receiver of a snapshot can tell which pages it needs.
pub(super) const DELTA: u32 = 1 << 2;
/// The tags of control frames carry times (`traffic`).
pub(super) const TIMED: u32 = 1 << 3;
/// The node pays for every byte. Unlike the others, this holds if either end says it.
pub(super) const METERED: u32 = 1 << 4;

/// The node takes requests for the streams and transactions that it holds (`Call::Stream`).
pub(super) const STREAMS: u32 = 1 << 8;
/// The node returns pings, and sends them while it prepares a fetch (`liveness`).
pub(super) const PINGS: u32 = 1 << 10;
/// A caller changes to a new connection when it is asked to (`renewal`).
pub(super) const RENEWS: u32 = 1 << 11;

/// Not sent, but concluded: no proxy or tunnel ends TCP between the nodes. The tags of hello and
/// welcome hold the port of the caller as each end sees it, and they are equal.
pub(super) const DIRECT: u32 = 1 << 5;

/// The bits that this node sends.
pub(super) fn offered(shared: &NetState) -> u32 {
    let metered = if shared.traffic.is_metered() { METERED } else { 0 };
    RENEWS | PINGS | STREAMS | PACED | DELTA | TIMED | metered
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
    stream.agree(direct | (ours & theirs) | ((ours | theirs) & METERED), traffic);
    if stream.has(METERED) {
        stream.probe_rarely();
    }
    if lane == Lane::Fetch {
        stream.outlast_outages();
    }
}
