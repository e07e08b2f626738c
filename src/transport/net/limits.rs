//! All limits of the transport: sizes, counts and times. Each constant says what happens beyond it.

use std::time::Duration;

/// The largest payload of one log entry, the same as in `raft::Limits` (a test compares them).
pub const ENTRY_BYTES_MAX: usize = 300 << 20;
/// Space for everything besides the largest entry in a message: other entries of its batch,
/// headers, names.
const AROUND_ENTRY_BYTES: usize = 16 << 20;

/// The largest frame of the control lane.
pub const CONTROL_FRAME_BYTES_MAX: usize = 64 << 10;
/// The largest frame of the bulk lane: an Append with one entry of the largest size.
pub const BULK_FRAME_BYTES_MAX: usize = ENTRY_BYTES_MAX + AROUND_ENTRY_BYTES;
/// The largest call or response between members of one cluster.
pub const CALL_FRAME_BYTES_MAX: usize = ENTRY_BYTES_MAX + AROUND_ENTRY_BYTES;
/// The largest call from a node that is not a member. A membership of 64 long names fits.
pub const STRANGER_CALL_BYTES_MAX: usize = 256 << 10;
/// The largest frame of a handshake.
pub const HELLO_BYTES_MAX: usize = 16 << 10;
/// The largest frame that opens a snapshot, and the largest response that ends one.
pub const SNAPSHOT_HEADER_BYTES_MAX: usize = 1 << 20;
/// The largest chunk of a snapshot before compression. Longer ones are split.
pub const SNAPSHOT_CHUNK_BYTES_MAX: usize = 1 << 20;
/// The largest frame of a snapshot. A chunk that compression does not make smaller is sent
/// uncompressed.
pub const SNAPSHOT_FRAME_BYTES_MAX: usize = SNAPSHOT_CHUNK_BYTES_MAX;
/// The sender of a snapshot waits for an acknowledgement when this much is unacknowledged.
pub const SNAPSHOT_WINDOW_BYTES: u64 = 8 << 20;
/// The receiver of a snapshot acknowledges at least this often.
pub const SNAPSHOT_ACK_BYTES: u64 = SNAPSHOT_WINDOW_BYTES / 8;

/// The size of paced chunks before compression. A cut loses at most one. A chunk fits into
/// `READ_BUFFER_BYTES` with its header.
pub(super) const CHUNK_BYTES: usize = 60 << 10;
/// The largest chunk of the bulk lane after unpacking.
pub(super) const BATCH_BYTES_MAX: usize = 2 * CHUNK_BYTES;
/// Unfinished large entries that a node keeps. Beyond it the oldest is dropped.
pub(super) const PARTIALS_MAX: usize = 2;
/// An unfinished entry is dropped if nobody continues it for this long.
pub(super) const PARTIAL_AGE_MAX: Duration = Duration::from_secs(3600);
/// Calls of at least this size are paced.
pub(super) const PACED_CALL_BYTES: usize = 8 << 10;
/// The largest compressed command after unpacking. Larger ones are sent uncompressed.
pub(super) const PACKED_CALL_BYTES_MAX: usize = 16 << 20;

/// The longest error text that ends a snapshot or a fetch, in bytes. Longer ones are cut.
pub const TRANSFER_FAILURE_BYTES_MAX: usize = 4096;

/// The size of the chunks of a fetch. Only the last one is smaller.
pub const FETCH_CHUNK_BYTES: usize = 128 << 10;
/// The sender of a fetch waits for an acknowledgement when this much is unacknowledged.
pub const FETCH_WINDOW_BYTES: u64 = 2 << 20;
/// How many frames of a fetch the requester buffers: all that the window allows, and those without
/// data.
pub const FETCH_PIECES_MAX: usize = FETCH_WINDOW_BYTES as usize / FETCH_CHUNK_BYTES + 4;

/// The memory for all frames that are being received, beyond the buffers of their connections. A
/// connection whose frame needs more is closed.
pub const INCOMING_BYTES_MAX: usize = 2 * BULK_FRAME_BYTES_MAX;
/// The receive buffer of a connection. Frames up to this size need no other memory.
pub const READ_BUFFER_BYTES: usize = 64 << 10;
/// A sender writes when it has encoded this much.
pub const WRITE_BATCH_BYTES: usize = 256 << 10;
/// A buffer that was enlarged beyond this for a large message is freed afterwards.
pub const BUFFER_KEPT_BYTES: usize = 1 << 20;

/// Messages that wait for a peer's control lane. Beyond it the oldest is dropped.
pub const CONTROL_QUEUE_MAX: usize = 1024;
/// Messages that wait for a peer's bulk lane. Beyond it the newest is dropped.
pub const BULK_QUEUE_MAX: usize = 1024;
/// Bytes that wait for a peer's bulk lane; a single message may be larger. Beyond it the newest is
/// dropped.
pub const BULK_QUEUE_BYTES_MAX: usize = 64 << 20;
/// Running calls on one connection, including queued ones. Beyond it a call is not sent.
pub const CALLS_IN_FLIGHT_MAX: usize = 8192;
/// Bytes of calls that wait to be written to one connection; a single call may be larger. Beyond it
/// a call is not sent.
pub const CALL_QUEUE_BYTES_MAX: usize = 64 << 20;
/// Calls of at least this size use a separate connection, so that small ones never wait for them.
pub const LARGE_CALL_BYTES: usize = 128 << 10;
/// A long call that finds no memory in this time is skipped, and its sender may try again.
pub(super) const LONG_CALL_WAIT_MAX: Duration = Duration::from_secs(2);
/// Calls of one connection that have no response yet. Beyond it calls are refused at once. The
/// limit is higher than `CALLS_IN_FLIGHT_MAX`, because a caller gives up late calls.
pub const CALLS_UNANSWERED_MAX: usize = 2 * CALLS_IN_FLIGHT_MAX;
/// Responses that wait until the caller reads them. Beyond it the connection is closed.
pub const ANSWER_QUEUE_MAX: usize = CALLS_UNANSWERED_MAX;
/// Bytes of responses that wait until the caller reads them; a single response may be larger.
/// Beyond it the connection is closed.
pub const ANSWER_QUEUE_BYTES_MAX: usize = 64 << 20;
/// Addresses with connections for calls. Beyond it a call is not sent.
pub const LINKS_MAX: usize = 256;

/// Incoming connections. Beyond it a new one is closed at once.
pub const CONNECTIONS_MAX: usize = 512;
/// When fewer slots than these are free, each new connection ends one that has sent no handshake
/// within `GREETING_WAIT_MAX`.
pub const CONNECTIONS_SPARE: usize = 16;
/// Connections of one node for Raft messages or fetches. Beyond it the oldest is closed, because
/// it is probably dead.
pub const CONNECTIONS_PER_LANE_MAX: usize = 2;
/// Connections of one node for calls. Beyond it the oldest is closed.
pub const CALL_CONNECTIONS_MAX: usize = 8;
/// The stack size of a connection's thread. Unused pages need no memory.
pub const STACK_BYTES: usize = 1 << 20;

/// How long one system call on a socket may block. After that, deadlines are checked.
pub const IO_TICK: Duration = Duration::from_secs(2);
/// How long a connecting member waits while this node is still opening its log.
pub const IDENTITY_WAIT_MAX: Duration = Duration::from_millis(800);
/// How often that is checked.
pub(crate) const IDENTITY_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// If there are too many connections, one that has sent no handshake within this time is ended.
pub(crate) const GREETING_WAIT_MAX: Duration = Duration::from_secs(1);
/// The longest time for a handshake.
pub const HANDSHAKE_MAX: Duration = Duration::from_secs(5);
/// After a refusal on an encrypted port, the other end has this long to read the reason.
pub const REFUSAL_LINGER_MAX: Duration = Duration::from_millis(300);
/// A frame that has started must continue within this time.
pub const FRAME_STALL_MAX: Duration = Duration::from_secs(10);
/// The lowest average rate of a stranger's frame, after `FRAME_STALL_MAX`.
pub const FRAME_BYTES_PER_S_MIN: u64 = 64 << 10;
/// The same for members. Heartbeats alone need more.
pub(super) const MEMBER_BYTES_PER_S_MIN: u64 = 128;
/// If no receipt comes for this long, the connection ends. A fetch cannot be resumed, so it also
/// outlasts outages of this length.
pub(super) const RECEIPT_WAIT_MAX: Duration = Duration::from_secs(30);
/// If the peer accepts no data for this long, the connection ends.
pub const WRITE_STALL_MAX: Duration = Duration::from_secs(10);
/// If the peer's kernel does not acknowledge sent data for this long, the connection ends.
pub const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(10);
/// After this much silence, the kernel checks whether the peer is alive. It repeats the check at
/// intervals of `KEEPALIVE_INTERVAL`.
pub const KEEPALIVE_IDLE: Duration = Duration::from_secs(15);
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
pub const KEEPALIVE_PROBES: u32 = 3;
/// `KEEPALIVE_IDLE` on a metered link. Before it, a heartbeat comes or the connection is closed.
pub(super) const KEEPALIVE_IDLE_METERED: Duration = Duration::from_secs(150);
/// An outgoing connection is closed after it was unused for this long.
pub const IDLE_OUT_MAX: Duration = Duration::from_secs(120);
/// An incoming connection is closed after it was unused for this long. Normally the other end has
/// closed it before.
pub const IDLE_IN_MAX: Duration = Duration::from_secs(300);
/// The usual connection attempt for Raft messages, whatever `connect_timeout` is. After it the
/// peer may be reachable again.
pub const RAFT_CONNECT_MAX: Duration = Duration::from_secs(2);
/// Every so many attempts in a row, one may take `SLOW_CONNECT_MAX`: the link may be that slow.
pub(super) const SLOW_CONNECT_EVERY: u32 = 8;
pub(super) const SLOW_CONNECT_MAX: Duration = Duration::from_secs(7);
/// A longer `connect_timeout` is reduced to this.
pub const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(3600);
/// A longer timeout of a call is reduced to this.
pub const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);
/// The pauses after failed connection attempts for Raft messages. They double each time, and each
/// is shortened by a random part of up to a half.
pub const BACK_OFF_MIN: Duration = Duration::from_millis(50);
pub const BACK_OFF_MAX: Duration = Duration::from_millis(500);
/// How many resolved host names are remembered. If the responses for so many are still missing, no
/// other name is looked up.
pub const HOSTS_MAX: usize = 1024;
/// The pause after a refusal. The reason will probably not change at once.
pub const REFUSED_PAUSE: Duration = Duration::from_secs(1);
/// A snapshot fails if the other end sends nothing for this long.
pub const SNAPSHOT_SILENCE_MAX: Duration = Duration::from_secs(30);
/// How long the sender of a fetch may take to start. It may have to create a file first.
pub const FETCH_PREPARE_MAX: Duration = Duration::from_secs(600);
/// A fetch fails if everything was passed on and nothing more arrives for this long.
pub const FETCH_SILENCE_MAX: Duration = Duration::from_secs(30);
/// How long the sender of a fetch waits for an acknowledgement. This is longer than the requester's
/// own client may block.
pub const FETCH_ACK_WAIT_MAX: Duration = Duration::from_secs(60);
/// After an error, the receiver of a snapshot keeps reading for this long, so that its error text
/// arrives.
pub const LINGER_MAX: Duration = Duration::from_secs(3);
/// Two processes claim to be the same node. If the first one does not respond at its address, it
/// still stays the valid one until its connections were silent for this long (the usual election
/// timeout).
pub const RIVAL_SILENCE: Duration = Duration::from_secs(1);
/// How long the first process may take to respond there.
pub(crate) const RIVAL_PROBE_MAX: Duration = Duration::from_millis(300);
/// How long the second process waits for the first to become silent. Then it is refused and tries
/// again.
pub const RIVAL_WAIT_MAX: Duration = Duration::from_millis(1200);
/// How often that is checked.
pub(crate) const RIVAL_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How many processes are remembered. Beyond it, those without connections are forgotten.
pub const NAMES_MAX: usize = CONNECTIONS_MAX;
/// The same problem of one peer is logged at most this often.
pub const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Threads that do not end within this time after `stop` are left running.
pub const STOP_MAX: Duration = Duration::from_secs(5);

const _: () = assert!(BULK_FRAME_BYTES_MAX < u32::MAX as usize, "a frame's length is a u32");
const _: () =
    assert!(IDLE_OUT_MAX.as_secs() * 2 < IDLE_IN_MAX.as_secs(), "the sender closes first");
const _: () = assert!(
    RIVAL_WAIT_MAX.as_millis() > RIVAL_SILENCE.as_millis(),
    "a silent one is found out in one go"
);
const _: () = assert!(
    RIVAL_PROBE_MAX.as_millis() + RIVAL_WAIT_MAX.as_millis() < RAFT_CONNECT_MAX.as_millis(),
    "the claimant waits for its answer"
);
const _: () =
    assert!(SNAPSHOT_ACK_BYTES + (SNAPSHOT_CHUNK_BYTES_MAX as u64) < SNAPSHOT_WINDOW_BYTES);

#[cfg(test)]
mod tests {
    #[test]
    fn the_largest_entry_is_the_same_for_raft_and_for_the_transport() {
        assert_eq!(super::ENTRY_BYTES_MAX as u64, raft::Limits::default().entry_bytes_max);
    }
}
