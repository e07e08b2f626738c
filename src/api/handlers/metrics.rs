//! `GET /metrics`: the state of the node for Prometheus.
//!
//! Every name begins with `ferrolite_`, except those of the process, which are the same for all
//! programs. Labels have few values. `docs/metrics.md` is generated from the help texts.

use crate::front::{Api, ApiCall};
use crate::reply::{self, ApiReply};
use crate::router::{ENDPOINTS, SESSION_ENDPOINTS};
use ferrolite_base::config::build_info;
use ferrolite_base::sys::machine::process;
use ferrolite_base::sys::{admission, budget, descriptors};
use ferrolite_base::telemetry::alarms;
use ferrolite_base::telemetry::metrics::text::{CONTENT_TYPE, Text};
use ferrolite_base::telemetry::metrics::{self, Histogram};
use ferrolite_base::telemetry::vars;
use ferrolite_replica::coordinator::StoreStatus;
use ferrolite_replica::coordinator::status::PeerContact;
use raft::{Member, Suffrage};
use serde_json::Value;
use std::sync::atomic::Ordering;
use std::time::UNIX_EPOCH;

const DAY_SECONDS: i64 = 24 * 3600;

pub fn handle(call: ApiCall, reply: ApiReply) {
    let mut text = Text::default();
    process(&mut text, &call.api);
    budgets(&mut text);
    requests(&mut text);
    writes(&mut text);
    transactions(&mut text);
    services(&mut text, &call.api);
    links(&mut text, &call.api);
    let mut conflicting = Value::Null;
    for (name, status) in call.api.coordinator.services() {
        match name {
            "conflicts" => conflicting = status,
            "alarms" => alarms_by_name(&mut text, &status),
            "edge" => super::edge::own_metrics(&mut text, &status),
            "edges" => super::edge::fleet_metrics(&mut text, &status),
            "outbox" => super::outbox::device::metrics(&mut text, &status),
            "upgrade" => upgrade(&mut text, &status),
            "idempotency" => idempotency(&mut text, &status),
            _ => {}
        }
    }
    conflicts(&mut text, &conflicting);
    if let Some(status) = call.api.coordinator.store_status() {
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
    text.counter("process_cpu_seconds_total", "CPU time.", usage.cpu_seconds);
    text.gauge("process_resident_memory_bytes", "Resident memory.", usage.resident_bytes);
    text.gauge("process_virtual_memory_bytes", "Size of the address space.", usage.virtual_bytes);
    text.gauge("process_open_fds", "Open files and sockets.", usage.open_files);
    text.gauge("process_threads", "Threads.", usage.threads);
}

fn budgets(text: &mut Text) {
    let budget = budget::get();
    text.gauge("ferrolite_memory_budget_bytes", "The memory budget.", budget.total_bytes);
    let shares = budget.list(admission::reserved_bytes());
    let name = "ferrolite_memory_share_bytes";
    text.family(name, "gauge", "The shares of the memory budget.");
    for (share, bytes, _) in shares {
        text.sample(name, &[("share", share)], bytes);
    }
    let name = "ferrolite_memory_used_bytes";
    text.family(name, "gauge", "Memory reserved from each share of the budget.");
    for (share, _, used) in shares {
        if let Some(used) = used {
            text.sample(name, &[("share", share)], used);
        }
    }
    let help = "File descriptors that clients may use.";
    text.gauge("ferrolite_client_descriptors_max", help, descriptors::share());
    let help = "File descriptors that are counted for connections, reads and uploads.";
    text.gauge("ferrolite_client_descriptors", help, descriptors::used());
}

fn requests(text: &mut Text) {
    let name = "ferrolite_http_requests_total";
    text.family(
        name,
        "counter",
        "Responses by endpoint and status class, without those of /readyz.",
    );
    for endpoint in ENDPOINTS.into_iter().chain(SESSION_ENDPOINTS) {
        for (code, count) in endpoint.answers().filter(|(_, count)| *count > 0) {
            text.sample(name, &[("endpoint", endpoint.name), ("code", code)], count);
        }
    }
    let name = "ferrolite_http_request_duration_seconds";
    text.family(name, "histogram", "Request latency, without the transfer.");
    for endpoint in ENDPOINTS.into_iter().chain(SESSION_ENDPOINTS) {
        text.histogram(name, &[("endpoint", endpoint.name)], &endpoint.duration);
    }
    text.counter(
        "ferrolite_auth_failures_total",
        "Requests without the permission that they need.",
        vars::http::AUTH_FAIL.get(),
    );
    let name = "ferrolite_statements_total";
    text.family(name, "counter", "SQL statements that ran on this node: read or write.");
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
        "Write latency on the leader: wait (for the next batch), log (until a quorum has synced), apply (in SQLite).",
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
        "Latency of a log write with its fsync.",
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

fn transactions(text: &mut Text) {
    let help = "Interactive transactions that are open on this node.";
    text.gauge("ferrolite_transactions_open", help, metrics::OpenTransaction::count());
    let name = "ferrolite_transactions_total";
    text.family(name, "counter", "Interactive transactions of this node, by how they ended.");
    for (outcome, count) in metrics::ended_transactions() {
        text.sample(name, &[("outcome", outcome)], count);
    }
}

fn conflicts(text: &mut Text, statements: &Value) {
    let name = "ferrolite_transaction_conflicts_total";
    let help = "Conflicts of this node's transactions, for the last 50 statements in conflict. The label is the SQL without its values.";
    text.family(name, "counter", help);
    for row in statements.as_array().into_iter().flatten() {
        let label = ("statement", row["sql"].as_str().unwrap_or_default());
        text.sample(name, &[label], row["count"].as_u64().unwrap_or_default());
    }
}

fn services(text: &mut Text, api: &Api) {
    text.gauge(
        "ferrolite_ready",
        "1 if the node can serve: it knows a leader, has applied its log, and is not known to lag.",
        u8::from(api.coordinator.is_ready() && !api.coordinator.restart.is_draining()),
    );
    text.gauge(
        "ferrolite_alarms",
        "Problems that an operator must look at. /readyz?alarms names them.",
        api.coordinator.alarms().len(),
    );
    text.counter(
        "ferrolite_database_damage_total",
        "How often the database file was found damaged. The disk may be failing.",
        metrics::DAMAGE_FOUND.load(Ordering::Relaxed),
    );
    let name = "ferrolite_backups_total";
    text.family(name, "counter", "Periodic backups: ok or failed.");
    text.sample(name, &[("result", "ok")], vars::uploader::NUM_UPLOADS_OK.get());
    text.sample(name, &[("result", "failed")], vars::uploader::NUM_UPLOADS_FAIL.get());
    text.gauge(
        "ferrolite_backup_last_success_timestamp_seconds",
        "Unix time of this node's last periodic backup; 0: none.",
        metrics::BACKUP_TIME.load(Ordering::Relaxed),
    );
    text.gauge(
        "ferrolite_archive_last_success_timestamp_seconds",
        "Unix time up to which this node, as the leader, has archived all writes; 0: never. It advances even when idle.",
        metrics::ARCHIVE_TIME.load(Ordering::Relaxed),
    );
    text.counter(
        "ferrolite_archive_failures_total",
        "Failed attempts of the continuous backup.",
        vars::archive::NUM_FAILURES.get(),
    );
    let days = [
        ("http", api.https.as_ref().map(|https| https.days_left())),
        ("node", api.coordinator.node_tls().and_then(|tls| tls.days_left())),
    ];
    let name = "ferrolite_certificate_remaining_seconds";
    text.family(name, "gauge", "Time until a TLS certificate expires, by port: http or node.");
    for (port, days) in days {
        if let Some(days) = days {
            text.sample(name, &[("port", port)], days * DAY_SECONDS);
        }
    }
}

fn idempotency(text: &mut Text, status: &Value) {
    let number = |key: &str| status[key].as_u64().unwrap_or(0);
    text.gauge("ferrolite_idempotency_keys", "Idempotency keys that are kept.", number("keys"));
    text.gauge(
        "ferrolite_idempotency_keys_max",
        "The cluster's limit of idempotency keys, or 0 if it has none.",
        number("keys_max"),
    );
    text.counter(
        "ferrolite_idempotency_keys_evicted_total",
        "Idempotency keys that were evicted before their 24 hours were over, below feature level 9.",
        number("evicted"),
    );
    text.gauge(
        "ferrolite_idempotency_retention_seconds",
        "Age up to which every idempotency key is known: 86400, unless keys were evicted.",
        number("retention_seconds"),
    );
}

fn upgrade(text: &mut Text, status: &Value) {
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
    text.gauge("ferrolite_raft_is_leader", "1 if this node is the leader.", u8::from(leads));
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
    text.gauge("ferrolite_raft_last_index", "Index of the last log entry.", raft.last_log_index);
    text.gauge(
        "ferrolite_raft_commit_index",
        "Index of the last committed entry.",
        raft.commit_index,
    );
    text.gauge(
        "ferrolite_raft_applied_index",
        "Index of the last applied entry.",
        raft.applied_index,
    );
    if let Some(Some(ms)) = raft.last_contact_ms {
        text.gauge(
            "ferrolite_raft_leader_contact_seconds",
            "Time since the last message from the leader; on followers.",
            ms as f64 / 1e3,
        );
    }
    let name = "ferrolite_raft_members";
    text.family(name, "gauge", "Members of the cluster: voter or reader (read replica).");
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
    family("ferrolite_peer_lag_entries", "Replication lag in entries; on the leader.", &|peer| {
        last.saturating_sub(peer.matched.index.0) as f64
    });
    family(
        "ferrolite_peer_lag_seconds",
        "Replication lag: age of the oldest entry that a peer lacks; on the leader.",
        &|peer| peer.behind_ms as f64 / 1e3,
    );
    family(
        "ferrolite_peer_contact_seconds",
        "Time since a peer has responded; on the leader.",
        &|peer| peer.last_contact_ms as f64 / 1e3,
    );
}

fn alarms_by_name(text: &mut Text, raised: &Value) {
    let name = "ferrolite_alarm";
    text.family(name, "gauge", "How many alarms of this name are on.");
    for row in alarms::TABLE {
        let on = raised.as_array().into_iter().flatten().filter(|it| it["name"] == row.name);
        text.sample(name, &[("name", row.name)], on.count());
    }
}

fn links(text: &mut Text, api: &Api) {
    let services = api.coordinator.services();
    let links = services.iter().find(|(name, _)| *name == "links");
    let links = links.and_then(|(_, links)| links.as_object()).filter(|links| !links.is_empty());
    let Some(links) = links else { return };
    for (name, kind, key, help) in [
        ("ferrolite_peer_sent_bytes_total", "counter", "sent_bytes", "Bytes to a peer."),
        ("ferrolite_peer_received_bytes_total", "counter", "received_bytes", "Bytes from a peer."),
        (
            "ferrolite_peer_round_trip_seconds",
            "gauge",
            "round_trip_seconds",
            "The last round-trip time to a peer.",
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
        "Size of the free pages in the database file.",
        db.freelist_count * db.page_bytes,
    );
    text.gauge(
        "ferrolite_database_wal_size_bytes",
        "Size of SQLite's write-ahead log.",
        db.wal_bytes,
    );
    text.gauge("ferrolite_log_size_bytes", "Size of the Raft log.", status.raft.log_bytes);
    if let Some(free) = ferrolite_base::sys::machine::disk::known(status.disk.free_bytes) {
        text.gauge("ferrolite_disk_free_bytes", "Free space on the disk.", free);
    }
    text.gauge(
        "ferrolite_disk_min_free_bytes",
        "Below this much free space, only reads and deletes are accepted (-disk-min-free).",
        status.disk.min_bytes,
    );
    text.gauge(
        "ferrolite_disk_is_short",
        "1 if free space is below -disk-min-free.",
        u8::from(status.disk.is_short),
    );
}
