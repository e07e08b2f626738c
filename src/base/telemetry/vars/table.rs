//! The table of all counters of `/debug/vars`. The names are those of rqlite's API, because
//! clients' charts read them. After the word `never` are names of things that cannot happen in this
//! server: they have no counter, and the document shows a zero.

use super::Counter;

/// Declares a module with the counters of a group, and the list of them, sorted by name.
macro_rules! group {
    ($(#[$doc:meta])* $module:ident, $group:literal { $($constant:ident $name:literal,)* } never { $($zero:literal,)* }) => {
        $(#[$doc])*
        pub mod $module {
            use super::Counter;

            $(pub static $constant: Counter = Counter::new();)*

            pub(in crate::telemetry::vars) static GROUP: super::Group = super::Group {
                name: $group,
                counters: &[$(($name, &$constant),)*],
                never: &[$($zero,)*],
            };
        }
    };
}

/// An entry of `/debug/vars`.
pub(super) struct Group {
    pub(super) name: &'static str,
    /// Sorted by name.
    pub(super) counters: &'static [(&'static str, &'static Counter)],
    /// Names that always have the value 0; sorted.
    pub(super) never: &'static [&'static str],
}

/// A group of things that cannot happen in this server.
const fn never(name: &'static str, never: &'static [&'static str]) -> Group {
    Group { name, counters: &[], never }
}

/// All groups, sorted by name.
#[rustfmt::skip]
pub(super) static GROUPS: [&Group; 16] = [
    &archive::GROUP,
    &cdc_service::GROUP,
    &cluster::GROUP,
    &db::GROUP,
    &never("db.wal", &[
        "compact_frames_input", "compact_frames_output", "compact_frames_ratio",
        "compact_scan_duration_ms", "compact_scan_errors", "compact_write_duration_ms",
    ]),
    &downloader::GROUP,
    &http::GROUP,
    &mux::GROUP,
    &never("proto", &[
        "num_compressed_bytes", "num_compressed_requests", "num_compression_misses",
        "num_precompressed_bytes", "num_requests", "num_uncompressed_bytes",
        "num_uncompressed_requests",
    ]),
    &proxy::GROUP,
    &queue::GROUP,
    &never("snapshot", &[
        "auto_reap_duration_ms", "persist_duration_ms", "persist_size", "read_timeout_total",
        "reap_errors", "reap_execute_duration_ms", "reap_plan_recovered", "reap_snapshots",
        "reap_total", "reap_wals", "sink_errors", "sink_full_crc32_duration_ms", "sink_full_total",
        "sink_incremental_total", "upgrade_fail", "upgrade_ok",
    ]),
    &never("snapshot.plan", &[
        "calc_crc32_duration_ms", "checkpoint_duration_ms",
    ]),
    &never("sql.processor", &[
        "num_parser_panics", "num_rewritten_stmts",
    ]),
    &store::GROUP,
    &uploader::GROUP,
];

group! {
    /// Continuous backups. rqlite does not have them.
    archive, "archive" {
        NUM_BASES "num_bases",
        NUM_BREAKS "num_breaks",
        NUM_BYTES_TX "num_bytes_tx",
        NUM_FAILURES "num_failures",
        NUM_LISTS "num_lists",
        NUM_OBJECTS_TX "num_objects_tx",
        NUM_REQUESTS "num_requests",
        NUM_VERIFIES_FAIL "num_verifies_fail",
        NUM_VERIFIES_OK "num_verifies_ok",
    }
    never {}
}

group! {
    /// Change data capture. The changes wait in the database, so there is no queue to count.
    cdc_service, "cdc.service" {
        DROPPED_FAILED_TO_SEND "dropped_failed_to_send",
        FIFO_SIZE "fifo_size",
        NUM_BYTES_TX "num_bytes_tx",
        NUM_EVENTS_TX_FAILED "num_events_tx_failed",
        NUM_EVENTS_TX_OK "num_events_tx_ok",
        RETRIES "retries",
    }
    never {
        "batcher_events_write",
        "batcher_reads",
        "batcher_write_ignored",
        "batcher_writes",
        "fifo_enqueue_ignored",
        "hwm_ignored",
        "snapshot_sync",
    }
}

group! {
    /// Requests between nodes.
    cluster, "cluster" {
        NUM_BACKUP_REQ "num_backup_req",
        NUM_CLIENT_FORCE_NEW_CONN "num_client_force_new_conn",
        NUM_CLIENT_READ_TIMEOUTS "num_client_read_timeouts",
        NUM_CLIENT_RETRIES "num_client_retries",
        NUM_CLIENT_WRITE_TIMEOUTS "num_client_write_timeouts",
        NUM_CONN_REJECTED "num_conn_rejected",
        NUM_EXECUTE_REQ "num_execute_req",
        NUM_GET_NODE_API_REQ "num_get_node_api_req",
        NUM_GET_NODE_API_REQ_LOCAL "num_get_node_api_req_local",
        NUM_JOIN_REQ "num_join_req",
        NUM_LOAD_REQ "num_load_req",
        NUM_NOTIFY_REQ "num_notify_req",
        NUM_QUERY_REQ "num_query_req",
        NUM_REMOVE_NODE_REQ "num_remove_node_req",
        NUM_REQUEST_REQ "num_request_req",
        NUM_STEPDOWN_REQ "num_stepdown_req",
    }
    never {
        "num_broadcast_hwm_req",
        "num_client_execute_retries",
        "num_client_load_retries",
        "num_client_query_retries",
        "num_client_request_retries",
        "num_get_node_api_req_retries",
        "num_get_node_api_resp",
        "num_hwm_update_dropped",
    }
}

group! {
    /// SQLite.
    db, "db" {
        EXECUTE_TRANSACTIONS "execute_transactions",
        EXECUTION_ERRORS "execution_errors",
        EXECUTIONS "executions",
        QUERIES "queries",
        QUERY_ERRORS "query_errors",
        QUERY_TRANSACTIONS "query_transactions",
        REQUEST_TRANSACTIONS "request_transactions",
        REQUESTS "requests",
    }
    never {
        "backup_sleeps",
        "backup_step_dones",
        "backup_step_errors",
        "checkpoint_busy_errors",
        "checkpoint_duration_ms",
        "checkpoint_errors",
        "checkpoint_invariant_errors",
        "checkpoint_partial",
        "checkpoint_total",
        "checkpoint_wal_truncated",
        "checkpointed_moves",
        "checkpoints",
        "commit_hooks",
        "compacted_wal_size",
        "create_compacted_wal_duration_ms",
        "dropped_cdc_events",
        "executions_force_queries",
        "open_duration_ms",
        "precompact_wal_size",
        "preupdates",
        "preupdates_callback_errors",
        "preupdates_errors",
        "update_hooks",
        "update_hooks_callback_errors",
        "update_hooks_errors",
    }
}

group! {
    /// Automatic restores.
    downloader, "downloader" {
        DOWNLOAD_BYTES "download_bytes",
        NUM_DOWNLOADS_FAIL "num_downloads_fail",
        NUM_DOWNLOADS_OK "num_downloads_ok",
    }
    never {}
}

group! {
    /// Requests to the HTTP API.
    http, "http" {
        AUTH_FAIL "auth_fail",
        AUTH_OK "auth_ok",
        BACKUPS "backups",
        BOOT "boot",
        EXECUTE_STMTS_RX "execute_stmts_rx",
        EXECUTIONS "executions",
        LEADER_NOT_FOUND "leader_not_found",
        LOADS "loads",
        NUM_READYZ "num_readyz",
        NUM_STATUS "num_status",
        QUERIES "queries",
        QUERY_STMTS_RX "query_stmts_rx",
        QUEUED_EXECUTIONS "queued_executions",
        QUEUED_EXECUTIONS_FAILED "queued_executions_failed",
        QUEUED_EXECUTIONS_LEADERSHIP_LOST "queued_executions_leadership_lost",
        QUEUED_EXECUTIONS_NO_LEADER "queued_executions_no_leader",
        QUEUED_EXECUTIONS_NOT_LEADER "queued_executions_not_leader",
        QUEUED_EXECUTIONS_NUM_STMTS_RX "queued_executions_num_stmts_rx",
        QUEUED_EXECUTIONS_NUM_STMTS_TX "queued_executions_num_stmts_tx",
        QUEUED_EXECUTIONS_OK "queued_executions_ok",
        QUEUED_EXECUTIONS_UNKNOWN_ERROR "queued_executions_unknown_error",
        QUEUED_EXECUTIONS_WAIT "queued_executions_wait",
        QUEUED_EXECUTIONS_WAIT_TIMEOUT "queued_executions_wait_timeout",
        REQUEST_STMTS_RX "request_stmts_rx",
        REQUESTS "requests",
        SQL_ANALYZE "sql_analyze",
        TLS_CERT_FETCHED "tls_cert_fetched",
        TLS_HANDSHAKES_FAILED "tls_handshakes_failed",
        UI "ui",
        USER_REAPS "user_reaps",
        USER_SNAPSHOTS "user_snapshots",
    }
    never {}
}

group! {
    /// Connections between nodes.
    mux, "mux" {
        NUM_CONNECTIONS_HANDLED "num_connections_handled",
        NUM_TLS_CERT_FETCHED "num_tls_cert_fetched",
        NUM_UNREGISTERED_HANDLERS "num_unregistered_handlers",
    }
    never {}
}

group! {
    /// Requests that this node forwarded to the leader.
    proxy, "proxy" {
        REMOTE_BACKUPS "remote_backups",
        REMOTE_EXECUTIONS "remote_executions",
        REMOTE_EXECUTIONS_FAILED "remote_executions_failed",
        REMOTE_LOADS "remote_loads",
        REMOTE_QUERIES "remote_queries",
        REMOTE_QUERIES_FAILED "remote_queries_failed",
        REMOTE_REMOVE_NODE "remote_remove_node",
        REMOTE_REQUESTS "remote_requests",
        REMOTE_REQUESTS_FAILED "remote_requests_failed",
        REMOTE_STEPDOWNS "remote_stepdowns",
    }
    never {}
}

group! {
    /// Queued writes.
    queue, "queue" {
        NUM_FLUSH "num_flush",
        NUM_TIMEOUT "num_timeout",
        OBJECTS_RX "objects_rx",
        OBJECTS_TX "objects_tx",
    }
    never {}
}

group! {
    /// The replicated store.
    store, "store" {
        AUTO_OPTIMIZE_DURATION "auto_optimize_duration",
        AUTO_VACUUM_DURATION "auto_vacuum_duration",
        FSM_APPLY_DURATION_US "fsm_apply_duration_us",
        LEADER_CHANGES_OBSERVED "leader_changes_observed",
        NODES_REAPED_FAILED "nodes_reaped_failed",
        NODES_REAPED_OK "nodes_reaped_ok",
        NUM_AUTO_OPTIMIZES "num_auto_optimizes",
        NUM_AUTO_OPTIMIZES_FAILED "num_auto_optimizes_failed",
        NUM_AUTO_RESTORES "num_auto_restores",
        NUM_AUTO_RESTORES_FAILED "num_auto_restores_failed",
        NUM_AUTO_RESTORES_SKIPPED "num_auto_restores_skipped",
        NUM_AUTO_VACUUMS "num_auto_vacuums",
        NUM_AUTO_VACUUMS_FAILED "num_auto_vacuums_failed",
        NUM_BACKUPS "num_backups",
        NUM_BOOTS "num_boots",
        NUM_IGNORED_JOINS "num_ignored_joins",
        NUM_JOINS "num_joins",
        NUM_LOADS "num_loads",
        NUM_RECOVERIES "num_recoveries",
        NUM_REMOVED_BEFORE_JOINS "num_removed_before_joins",
        NUM_RESTORES "num_restores",
        NUM_SNAPSHOTS "num_snapshots",
        NUM_USER_SNAPSHOTS "num_user_snapshots",
        NUM_USER_SNAPSHOTS_FAILED "num_user_snapshots_failed",
        SNAPSHOT_CREATE_DURATION "snapshot_create_duration",
    }
    never {
        "failed_heartbeat_observed",
        "leader_changes_dropped",
        "num_compressed_commands",
        "num_db_stats_errors",
        "num_provider_checks",
        "num_provider_provides",
        "num_provider_provides_fail",
        "num_restores_failed",
        "num_restores_start",
        "num_restores_start_skipped",
        "num_snapshot_persists",
        "num_snapshot_persists_failed",
        "num_snapshots_failed",
        "num_snapshots_full",
        "num_snapshots_incremental",
        "num_uncompressed_commands",
        "num_verify_leader",
        "num_verify_leader_failed",
        "num_wal_snapshots",
        "num_wal_snapshots_failed",
        "snapshot_crc32_create_duration",
        "snapshot_persist_duration",
        "snapshot_sync_duration",
        "verify_leader_duration",
    }
}

group! {
    /// Automatic backups.
    uploader, "uploader" {
        LAST_UPLOAD_BYTES "last_upload_bytes",
        NUM_SUM_GET_FAIL "num_sum_get_fail",
        NUM_UPLOADS_FAIL "num_uploads_fail",
        NUM_UPLOADS_OK "num_uploads_ok",
        NUM_UPLOADS_SKIPPED "num_uploads_skipped",
        NUM_UPLOADS_SKIPPED_ID "num_uploads_skipped_id",
        NUM_VERIFIES_FAIL "num_verifies_fail",
        NUM_VERIFIES_OK "num_verifies_ok",
        TOTAL_UPLOAD_BYTES "total_upload_bytes",
    }
    never {}
}
