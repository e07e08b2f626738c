//! `GET /metrics`: the state of the node for Prometheus.
//!
//! Every name begins with `ferrolite_`, except those of the process, which are the same for all
//! programs. Labels have few values. `docs/monitoring.md` explains what to watch.

use crate::config::build_info;
use crate::coordinator::StoreStatus;
use crate::coordinator::status::PeerContact;
use crate::http::front::{Api, ApiCall};
use crate::http::reply::{self, ApiReply};
use crate::http::router::ENDPOINTS;
use crate::sys::machine::process;
use crate::telemetry::metrics::text::{CONTENT_TYPE, Text};
use crate::telemetry::metrics::{self, Histogram};
use crate::telemetry::vars;
use raft::{Member, Suffrage};
use std::sync::atomic::Ordering;
use std::time::UNIX_EPOCH;

const DAY_SECONDS: i64 = 24 * 3600;

pub fn handle(call: ApiCall, reply: ApiReply) {
    let mut text = Text::default();
    process(&mut text, &call.api);
    requests(&mut text);
    writes(&mut text);
    services(&mut text, &call.api);
    links(&mut text, &call.api);
    upgrade(&mut text, &call.api);
    if let Some(status) = call.api.backend.store_status() {
        raft(&mut text, &status);
        peers(&mut text, &status);
        sizes(&mut text, &status);
    }
    reply.send(reply::body(200, CONTENT_TYPE, text.into_string()));
}

fn process(text: &mut Text, api: &Api) {
    text.family("ferrolite_build_info", "gauge", "The version of the server; always 1.");
    text.sample("ferrolite_build_info", &[("version", build_info::VERSION)], 1);
    let started = api.launch.started_at.duration_since(UNIX_EPOCH).unwrap_or_default();
    text.gauge(
        "process_start_time_seconds",
        "Start of the process, in seconds since the Unix epoch.",
        started.as_secs_f64(),
    );
    let usage = process::usage();
    text.counter("process_cpu_seconds_total", "Time on processors.", usage.cpu_seconds);
    text.gauge("process_resident_memory_bytes", "Memory in use.", usage.resident_bytes);
    text.gauge("process_virtual_memory_bytes", "Size of the address space.", usage.virtual_bytes);
    text.gauge("process_open_fds", "Open files and sockets.", usage.open_files);
    text.gauge("process_threads", "Threads.", usage.threads);
}

fn requests(text: &mut Text) {
    let name = "ferrolite_http_requests_total";
    text.family(name, "counter", "Answered requests by endpoint and class of the status.");
    for endpoint in ENDPOINTS {
        for (code, count) in endpoint.answers().filter(|(_, count)| *count > 0) {
            text.sample(name, &[("endpoint", endpoint.name), ("code", code)], count);
        }
    }
    let name = "ferrolite_http_request_duration_seconds";
    text.family(name, "histogram", "Time from a request to its answer, without the transfer.");
    for endpoint in ENDPOINTS {
        text.histogram(name, &[("endpoint", endpoint.name)], &endpoint.duration);
    }
    text.counter(
        "ferrolite_auth_failures_total",
        "Requests without the permission that they need.",
        vars::http::AUTH_FAIL.get(),
    );
    let name = "ferrolite_statements_total";
    text.family(name, "counter", "SQL statements that ran on this node.");
    let writes = vars::db::EXECUTIONS.get() + vars::db::REQUESTS.get();
    text.sample(name, &[("kind", "write")], writes);
    text.sample(name, &[("kind", "read")], vars::db::QUERIES.get());
    let name = "ferrolite_statement_errors_total";
    text.family(name, "counter", "SQL statements that failed on this node.");
    text.sample(name, &[("kind", "write")], vars::db::EXECUTION_ERRORS.get());
    text.sample(name, &[("kind", "read")], vars::db::QUERY_ERRORS.get());
}

fn writes(text: &mut Text) {
    let name = "ferrolite_write_stage_duration_seconds";
    text.family(
        name,
        "histogram",
        "Time of a write on the leader: waiting for the next batch, in the log of a majority, in the database.",
    );
    for (stage, histogram) in [
        ("wait", &metrics::WRITE_WAIT),
        ("log", &metrics::WRITE_LOG),
        ("apply", &metrics::WRITE_APPLY),
    ] {
        text.histogram(name, &[("stage", stage)], histogram);
    }
    let mut histogram = |name: &str, help: &str, histogram: &Histogram| {
        text.family(name, "histogram", help);
        text.histogram(name, &[], histogram);
    };
    histogram(
        "ferrolite_log_sync_duration_seconds",
        "Time to write and sync the log.",
        &metrics::LOG_SYNC,
    );
    histogram("ferrolite_log_sync_entries", "Entries in one sync.", &metrics::LOG_ENTRIES);
    histogram(
        "ferrolite_apply_entries",
        "Entries in one transaction of the database.",
        &metrics::APPLY_ENTRIES,
    );
    text.counter(
        "ferrolite_queued_writes_total",
        "Requests that the queue has taken.",
        vars::queue::OBJECTS_RX.get(),
    );
    text.gauge(
        "ferrolite_queued_writes_waiting",
        "Requests in the queue that are not written yet.",
        vars::queue::OBJECTS_RX.get().saturating_sub(vars::queue::OBJECTS_TX.get()),
    );
}

fn services(text: &mut Text, api: &Api) {
    text.gauge(
        "ferrolite_ready",
        "1 if the node can serve: it knows a leader and has applied its log.",
        u8::from(api.backend.is_ready()),
    );
    text.gauge(
        "ferrolite_alarms",
        "Problems that an operator must look at. /readyz?alarms names them.",
        api.backend.alarms().len(),
    );
    let name = "ferrolite_backups_total";
    text.family(name, "counter", "Automatic backups.");
    text.sample(name, &[("result", "ok")], vars::uploader::NUM_UPLOADS_OK.get());
    text.sample(name, &[("result", "failed")], vars::uploader::NUM_UPLOADS_FAIL.get());
    text.gauge(
        "ferrolite_backup_last_success_timestamp_seconds",
        "The last automatic backup by this node, in seconds since the Unix epoch; 0: none.",
        metrics::BACKUP_TIME.load(Ordering::Relaxed),
    );
    text.counter(
        "ferrolite_archive_failures_total",
        "Attempts of the continuous backup that failed.",
        vars::archive::NUM_FAILURES.get(),
    );
    let days = [
        ("http", api.https.as_ref().map(|https| https.days_left())),
        ("node", api.backend.node_tls().and_then(|tls| tls.days_left())),
    ];
    let name = "ferrolite_certificate_remaining_seconds";
    text.family(name, "gauge", "Time until a certificate ends.");
    for (port, days) in days {
        if let Some(days) = days {
            text.sample(name, &[("port", port)], days * DAY_SECONDS);
        }
    }
}

fn upgrade(text: &mut Text, api: &Api) {
    let services = api.backend.services();
    let Some((_, status)) = services.iter().find(|(name, _)| *name == "upgrade") else { return };
    let level = |key: &str| status[key].as_u64().unwrap_or(0);
    text.gauge("ferrolite_feature_level", "The feature level in force.", level("level"));
    text.gauge(
        "ferrolite_feature_level_newest",
        "The newest feature level of this build.",
        level("level_newest"),
    );
    let name = "ferrolite_feature_level_held";
    text.family(name, "gauge", "What keeps the feature level from rising; always 1.");
    for reason in status["held_by"].as_array().into_iter().flatten() {
        text.sample(name, &[("reason", reason.as_str().unwrap_or_default())], 1);
    }
    let name = "ferrolite_member_build_info";
    text.family(name, "gauge", "The build of each member, as this node last heard it; always 1.");
    for (id, build) in status["nodes"].as_object().into_iter().flatten() {
        let label = |key: &'static str| (key, build[key].as_str().unwrap_or("unknown"));
        text.sample(name, &[("member", id), label("version"), label("commit"), label("engine")], 1);
    }
}

fn raft(text: &mut Text, status: &StoreStatus) {
    let raft = &status.raft;
    let leads = raft.last_contact_ms.is_none();
    text.gauge("ferrolite_raft_is_leader", "1 if this node leads.", u8::from(leads));
    text.gauge(
        "ferrolite_raft_has_leader",
        "1 if this node knows a leader.",
        u8::from(status.leader.is_some()),
    );
    text.gauge("ferrolite_raft_term", "The current term.", raft.term);
    text.counter(
        "ferrolite_raft_leader_changes_total",
        "How often this node has seen a new leader.",
        vars::store::LEADER_CHANGES_OBSERVED.get(),
    );
    text.gauge("ferrolite_raft_last_index", "The last entry of the log.", raft.last_log_index);
    text.gauge("ferrolite_raft_commit_index", "The last committed entry.", raft.commit_index);
    text.gauge("ferrolite_raft_applied_index", "The last applied entry.", raft.applied_index);
    if let Some(Some(ms)) = raft.last_contact_ms {
        text.gauge(
            "ferrolite_raft_leader_contact_seconds",
            "Time since this node has heard its leader.",
            ms as f64 / 1e3,
        );
    }
    let name = "ferrolite_raft_members";
    text.family(name, "gauge", "Members of the cluster.");
    for (role, votes) in [("voter", true), ("reader", false)] {
        let has_role = |member: &&Member| (member.suffrage == Suffrage::Voter) == votes;
        let count = status.members.iter().filter(has_role).count();
        text.sample(name, &[("role", role)], count);
    }
}

/// Only the leader knows the others.
fn peers(text: &mut Text, status: &StoreStatus) {
    if status.peers.is_empty() {
        return;
    }
    let last = status.raft.last_log_index;
    let mut family = |name: &str, help: &str, value: &dyn Fn(&PeerContact) -> f64| {
        text.family(name, "gauge", help);
        for peer in &status.peers {
            text.sample(name, &[("peer", &peer.id)], value(peer));
        }
    };
    family("ferrolite_peer_lag_entries", "Entries that a node lacks.", &|peer| {
        last.saturating_sub(peer.matched.index.0) as f64
    });
    family("ferrolite_peer_lag_seconds", "Age of the oldest entry that a node lacks.", &|peer| {
        peer.behind_ms as f64 / 1e3
    });
    family("ferrolite_peer_contact_seconds", "Time since a node has answered.", &|peer| {
        peer.last_contact_ms as f64 / 1e3
    });
}

fn links(text: &mut Text, api: &Api) {
    let services = api.backend.services();
    let links = services.iter().find(|(name, _)| *name == "links");
    let links = links.and_then(|(_, links)| links.as_object()).filter(|links| !links.is_empty());
    let Some(links) = links else { return };
    for (name, kind, key, help) in [
        ("ferrolite_peer_sent_bytes_total", "counter", "sent_bytes", "Bytes to a node."),
        ("ferrolite_peer_received_bytes_total", "counter", "received_bytes", "Bytes from a node."),
        (
            "ferrolite_peer_round_trip_seconds",
            "gauge",
            "round_trip_seconds",
            "The last round-trip time to a node.",
        ),
    ] {
        text.family(name, kind, help);
        for (peer, link) in links {
            if let Some(value) = link[key].as_f64() {
                text.sample(name, &[("peer", peer)], value);
            }
        }
    }
}

fn sizes(text: &mut Text, status: &StoreStatus) {
    let db = &status.db;
    text.gauge("ferrolite_database_size_bytes", "Size of the database file.", db.file_bytes);
    text.gauge(
        "ferrolite_database_unused_bytes",
        "Room inside the database file for new rows.",
        db.freelist_count * db.page_bytes,
    );
    text.gauge(
        "ferrolite_database_wal_size_bytes",
        "Size of SQLite's write-ahead log.",
        db.wal_bytes,
    );
    text.gauge("ferrolite_log_size_bytes", "Size of the Raft log.", status.raft.log_bytes);
    text.gauge("ferrolite_disk_free_bytes", "Free space on the disk.", status.disk.free_bytes);
    text.gauge(
        "ferrolite_disk_min_free_bytes",
        "Below this much free space, only reads and deletes are accepted (-disk-min-free).",
        status.disk.min_bytes,
    );
    text.gauge(
        "ferrolite_disk_is_short",
        "1 if the disk has less free space than that.",
        u8::from(status.disk.is_short),
    );
}
