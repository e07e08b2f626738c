//! The part `store` of `/status`: Raft, the database and the settings.
//!
//! Some names are for parts of rqlite that this server does not have. Their values mean "nothing to
//! report" for scripts.

use crate::front::Api;
use ferrolite_base::command::Extension;
use ferrolite_base::text::time::{Digits, ZERO, rfc3339_local};
use ferrolite_base::text::{duration, size};
use ferrolite_replica::coordinator::StoreStatus;
use ferrolite_replica::coordinator::status::RaftStatus;
use ferrolite_sql::DbStatus;
use raft::{Member, Suffrage};
use serde_json::{Map, Value, json};
use std::time::{Duration, UNIX_EPOCH};

/// The number of entries that stay in the log after a snapshot. This server keeps whole segments of
/// the log, so that there is no fixed number.
const TRAILING_LOGS: u64 = 0;
/// The version of the Raft protocol, as rqlite reports it.
const PROTOCOL_VERSION: u64 = 3;

/// The JSON object for an open store.
pub fn store(api: &Api, status: &StoreStatus) -> Value {
    let mut store = summary(api, status);
    let mut more = settings(api, status);
    let members = store.as_object_mut().expect("a document is an object");
    members.append(more.as_object_mut().expect("a document is an object"));
    members.insert("raft".to_owned(), raft(api, status));
    let extensions = extension_paths(api, status);
    members.insert("sqlite3".to_owned(), sqlite3(api, &status.db));
    members["sqlite3"]["extensions"] = json!(extensions);
    if !extensions.is_empty() {
        members["db_conf"]["extensions"] = json!(extensions);
    }
    // This member exists only in an emergency, so that a script can search for its name.
    if let Some(why) = &status.quarantine {
        members.insert("quarantine".to_owned(), json!(why));
    }
    if let Some(why) = &status.no_leader {
        members.insert("no_leader".to_owned(), json!(why));
    }
    if let Some(interval) = api.config.db.auto_vacuum_interval {
        members.insert("auto_vacuum".to_owned(), auto_vacuum(api, status, interval));
    }
    store
}

fn summary(api: &Api, status: &StoreStatus) -> Value {
    // Programs wait until this names a leader, and expect `/readyz` to respond with 200 from then
    // on.
    let is_shown = status.ready || status.quarantine.is_some();
    let leader = status.leader.clone().filter(|_| is_shown);
    let (leader_id, leader_addr) = leader.unwrap_or_default();
    let member = |member: &Member| {
        let is_voter = member.suffrage == Suffrage::Voter;
        json!({"id": *member.id.0, "addr": *member.address, "suffrage": suffrage(is_voter)})
    };
    let nodes: Vec<Value> = status.members.iter().map(member).collect();
    json!({
        "addr": api.config.raft.adv_addr,
        "cdc": {"enabled": api.config.services.cdc.is_some(), "registered": api.config.services.cdc.is_some()},
        "db_applied_index": status.db_applied_index,
        "dir": status.dir.to_string_lossy(),
        "dir_size": status.dir_bytes,
        "dir_size_friendly": size::friendly(status.dir_bytes),
        "fsm_index": status.fsm_index,
        "fsm_term": status.fsm_term,
        "fsm_update_time": time(status.fsm_update_time_us),
        "leader": {"addr": leader_addr, "node_id": leader_id},
        "leader_appended_at_time": time(status.leader_appended_at_us),
        "node_id": api.config.node_id,
        "nodes": nodes,
        "observer": {"dropped": 0, "observed": 0},
        "open": true,
        "ready": status.ready,
        "snapshot_cas": {"owner": null},
        "snapshot_store": snapshot_store(status),
        "strong_read_term": status.strong_read_term,
    })
}

fn settings(api: &Api, status: &StoreStatus) -> Value {
    let in_force = status.db.pragmas_rw.iter().find(|(name, _)| name == "foreign_keys");
    let foreign_keys = in_force.map_or(api.config.db.foreign_keys, |(_, value)| value == "1");
    let config = &api.config;
    let timing = &api.config.timing;
    json!({
        "apply_timeout": duration::format(config.raft.apply_timeout),
        "commit_timeout": duration::format(timing.commit_timeout),
        "db_conf": {"fk_constraints": foreign_keys},
        "election_timeout": duration::format(timing.election_timeout),
        "heartbeat_timeout": duration::format(timing.heartbeat_timeout),
        "no_freelist_sync": false,
        "reap_read_only_timeout": duration::format(config.raft.reap_read_only_timeout.unwrap_or_default()),
        "reap_timeout": duration::format(config.raft.reap_timeout.unwrap_or_default()),
        "request_marshaler": {"compression_batch": 0, "compression_size": 0, "force_compression": false},
        "snapshot_interval": duration::format(config.snapshot.interval),
        "snapshot_threshold": config.snapshot.entries,
        "trailing_logs": TRAILING_LOGS,
    })
}

fn extension_paths(api: &Api, status: &StoreStatus) -> Vec<String> {
    let dir = api.config.data_dir.join("extensions");
    let path = |library: &Extension| dir.join(&library.name).to_string_lossy().into_owned();
    status.extensions.used.libraries.iter().map(path).collect()
}

fn suffrage(voter: bool) -> &'static str {
    if voter { "voter" } else { "nonvoter" }
}

/// The database file is the only snapshot. It counts as one after the log was shortened for the
/// first time.
fn snapshot_store(status: &StoreStatus) -> Value {
    let raft = &status.raft;
    let snapshots = match raft.last_snapshot_index {
        0 => Vec::new(),
        index => vec![format!("{}-{index}", raft.last_snapshot_term)],
    };
    json!({
        "dir": status.db.path.parent().unwrap_or(&status.dir).to_string_lossy(),
        "dir_size": status.db.file_bytes,
        "snapshots": snapshots,
    })
}

fn auto_vacuum(api: &Api, status: &StoreStatus, interval: Duration) -> Value {
    // A database without any write has no time of creation. The start of this process is used then.
    let started_us =
        api.launch.started_at.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
    let from_us = match status.last_vacuum_us.max(status.created_us) {
        0 => i64::try_from(started_us).unwrap_or(i64::MAX),
        known => known,
    };
    let interval_us = i64::try_from(interval.as_micros()).unwrap_or(i64::MAX);
    let mut document = json!({"next_vacuum_after": time(from_us.saturating_add(interval_us))});
    if status.last_vacuum_us > 0 {
        document["last_vacuum"] = json!(time(status.last_vacuum_us));
    }
    document
}

fn raft(api: &Api, status: &StoreStatus) -> Value {
    let raft = &status.raft;
    json!({
        "applied_index": raft.applied_index,
        "bolt": {},
        "commit_index": raft.commit_index,
        "config": raft_config(api),
        "fsm_pending": raft.fsm_pending,
        "last_contact": last_contact(raft),
        "last_log_index": raft.last_log_index,
        "last_log_term": raft.last_log_term,
        "last_snapshot_index": raft.last_snapshot_index,
        "last_snapshot_term": raft.last_snapshot_term,
        "latest_configuration": latest_configuration(status),
        "latest_configuration_index": raft.configuration_index,
        "log_size": raft.log_bytes,
        "log_size_friendly": size::friendly(raft.log_bytes),
        "num_peers": raft.num_peers,
        "protocol_version": PROTOCOL_VERSION,
        "protocol_version_max": PROTOCOL_VERSION,
        "protocol_version_min": PROTOCOL_VERSION,
        "snapshot_version_max": 1,
        "snapshot_version_min": 1,
        "state": raft.state,
        "term": raft.term,
        "transport": {
            "command_commit_index": raft.commit_index,
            "compress_snap": api.config.cluster.compress_snapshots,
            "leader_commit_index": raft.commit_index,
        },
        "voter": raft.voter,
    })
}

/// Raft's configuration. Only in this object, durations are numbers of nanoseconds.
fn raft_config(api: &Api) -> Value {
    let config = &api.config;
    let timing = &api.config.timing;
    let ns = |duration: Duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
    json!({
        "CommitTimeout": ns(timing.commit_timeout),
        "ElectionTimeout": ns(timing.election_timeout),
        "HeartbeatTimeout": ns(timing.heartbeat_timeout),
        "LeaderLeaseTimeout": ns(timing.leader_lease_timeout),
        "LocalID": config.node_id,
        "LogLevel": config.raft.log_level_text,
        "MaxAppendEntries": 64,
        "NoSnapshotRestoreOnStart": true,
        "ShutdownOnRemove": config.raft.remove_shutdown,
        "SnapshotInterval": ns(config.snapshot.interval),
        "SnapshotThreshold": config.snapshot.entries,
    })
}

/// The time since the last message from the leader, as a text; on the leader, the number 0.
fn last_contact(raft: &RaftStatus) -> Value {
    match raft.last_contact_ms {
        None => json!(0),
        Some(None) => json!("never"),
        Some(Some(ms)) => json!(duration::format(Duration::from_millis(ms))),
    }
}

fn latest_configuration(status: &StoreStatus) -> String {
    let member = |member: &Member| {
        let suffrage = if member.suffrage == Suffrage::Voter { "Voter" } else { "Nonvoter" };
        format!("{{Suffrage:{suffrage} ID:{} Address:{}}}", member.id, member.address)
    };
    let members: Vec<String> = status.members.iter().map(member).collect();
    format!("[{}]", members.join(" "))
}

fn sqlite3(api: &Api, db: &DbStatus) -> Value {
    let path = db.path.to_string_lossy();
    let open = u64::from(db.readers_open);
    json!({
        "compile_options": db.compile_options,
        "conn_pool_stats": {
            "ro": pool(api.config.db.readers_max.unwrap_or(0) as u64, open, u64::from(db.readers_in_use)),
            "rw": pool(1, 1, 0),
        },
        "db_size": db.db_bytes,
        "db_size_friendly": size::friendly(db.db_bytes),
        "last_modified": time(db.last_modified_us),
        "mem_stats": {
            "cache_size": db.cache_size,
            "freelist_count": db.freelist_count,
            "hard_heap_limit": 0,
            "max_page_count": db.max_page_count,
            "page_count": db.page_count,
            "page_size": db.page_bytes,
            "soft_heap_limit": 0,
        },
        "path": path,
        "pragmas": {"ro": pragmas(&db.pragmas_ro), "rw": pragmas(&db.pragmas_rw)},
        "ro_dsn": format!("file:{path}?mode=ro"),
        "rw_dsn": format!("file:{path}?mode=rwc"),
        "size": db.file_bytes,
        "transaction": {"ro": false, "rw": false},
        "version": db.version,
        "wal_size": db.wal_bytes,
    })
}

fn pragmas(list: &[(String, String)]) -> Map<String, Value> {
    list.iter().map(|(name, value)| (name.clone(), json!(value))).collect()
}

fn pool(max: u64, open: u64, in_use: u64) -> Value {
    json!({
        "idle": open.saturating_sub(in_use),
        "in_use": in_use,
        "max_idle_closed": 0,
        "max_idle_time_closed": 0,
        "max_lifetime_closed": 0,
        "max_open_connections": max,
        "open_connections": open,
        "wait_count": 0,
        "wait_duration": 0,
    })
}

/// Microseconds since the Unix epoch as a text. 0 is shown as Go's zero time.
fn time(unix_time_us: i64) -> String {
    match u64::try_from(unix_time_us) {
        Ok(0) | Err(_) => ZERO.to_owned(),
        Ok(us) => rfc3339_local(UNIX_EPOCH + Duration::from_micros(us), Digits::Nanos),
    }
}
