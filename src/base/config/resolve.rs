//! The meaning of empty and zero flags. `validate` and the typed configuration both use these
//! functions, so that they cannot disagree. Pure functions.

use super::parse::RawFlags;

const HEARTBEAT_DEFAULT_NS: i64 = 1_000_000_000;
const ELECTION_DEFAULT_NS: i64 = 1_000_000_000;
const LEASE_DEFAULT_NS: i64 = 500_000_000;
const COMMIT_DEFAULT_NS: i64 = 50_000_000;
const SNAPSHOT_INTERVAL_DEFAULT_NS: i64 = 120_000_000_000;
const SNAPSHOT_ENTRIES_DEFAULT: u64 = 8192;

/// Raft's timeouts in nanoseconds, with defaults instead of zeros. Negative values are not checked
/// yet.
#[derive(Debug, Clone, Copy)]
pub struct RaftTimingNs {
    pub heartbeat_ns: i64,
    pub election_ns: i64,
    pub lease_ns: i64,
    pub commit_ns: i64,
    pub snapshot_interval_ns: i64,
}

fn unless_empty<'a>(text: &'a str, default: &'a str) -> &'a str {
    if text.is_empty() { default } else { text }
}

/// With `-disco-mode=lan`, the node finds its own address and name at the start.
pub fn finds_itself(raw: &RawFlags) -> bool {
    raw.text("disco-mode") == "lan"
}

/// Others could not reach a node that listens on its default address, `localhost`.
fn bind_addr<'a>(raw: &'a RawFlags, name: &str, open: &'static str) -> &'a str {
    if finds_itself(raw) && !raw.is_given(name) { open } else { raw.text(name) }
}

pub fn http_addr(raw: &RawFlags) -> &str {
    bind_addr(raw, "http-addr", "0.0.0.0:4001")
}

pub fn raft_addr(raw: &RawFlags) -> &str {
    bind_addr(raw, "raft-addr", "0.0.0.0:4002")
}

pub fn http_adv_addr(raw: &RawFlags) -> &str {
    unless_empty(raw.text("http-adv-addr"), http_addr(raw))
}

pub fn raft_adv_addr(raw: &RawFlags) -> &str {
    unless_empty(raw.text("raft-adv-addr"), raft_addr(raw))
}

pub fn node_id(raw: &RawFlags) -> &str {
    unless_empty(raw.text("node-id"), if finds_itself(raw) { "" } else { raft_adv_addr(raw) })
}

/// Whether callers need a certificate. `side` is `http` or `node`.
pub fn verifies_clients(raw: &RawFlags, side: &str) -> bool {
    let switch = format!("{side}-verify-client");
    match raw.is_given(&switch) {
        true => raw.bool(&switch),
        false => !raw.text(&format!("{side}-ca-cert")).is_empty(),
    }
}

pub fn raft_timing_ns(raw: &RawFlags) -> RaftTimingNs {
    let unless_zero = |name: &str, default_ns: i64| match raw.duration_ns(name) {
        0 => default_ns,
        given_ns => given_ns,
    };
    RaftTimingNs {
        heartbeat_ns: unless_zero("raft-heartbeat-timeout", HEARTBEAT_DEFAULT_NS),
        election_ns: unless_zero("raft-election-timeout", ELECTION_DEFAULT_NS),
        lease_ns: unless_zero("raft-leader-lease-timeout", LEASE_DEFAULT_NS),
        commit_ns: unless_zero("raft-commit-timeout", COMMIT_DEFAULT_NS),
        snapshot_interval_ns: unless_zero("raft-snap-int", SNAPSHOT_INTERVAL_DEFAULT_NS),
    }
}

pub fn snapshot_entries(raw: &RawFlags) -> u64 {
    match raw.uint("raft-snap") {
        0 => SNAPSHOT_ENTRIES_DEFAULT,
        given => given,
    }
}

/// `-raft-snap-int 0` also turns off the compaction by bytes.
pub fn snapshot_wal_bytes(raw: &RawFlags) -> u64 {
    if raw.duration_ns("raft-snap-int") == 0 { 0 } else { raw.uint("raft-snap-wal-size") }
}
