//! The released items of `ferrolite-base`.

pub mod auth {
    pub use ferrolite_base::auth::{
        AccessControl, AccessDecision as Verdict, CREDENTIAL_BYTES_MAX, Callers, CredentialFile,
        Credentials, FileError, Operation, Origin, OwnUser, ReleasedPermission as Permission,
    };
    pub mod hash_command {
        pub use crate::cli::hash_password::run;
        pub use crate::released::cli::HASH_PASSWORD_USAGE as USAGE;
    }
}

pub mod command {
    pub use ferrolite_base::command::Told;
    pub use ferrolite_base::command::{
        Action, Batch, BatchResult, Code, Column, Command, Condition, DecodeError, Description,
        Extension, Extensions, KeepChanges, KeyError, LOAD_CHUNK_BYTES, LoadChunk, LoadCommit,
        Outcome, Parameter, Repeat, Request, RequestId, ResultSink, SessionState, Settings,
        SinkFull, SqlError, Statement, StatementResult, Step, StepResult, StepRows, VALUE_BYTES,
        Value, ValueRef,
    };
    pub mod change {
        pub use ferrolite_base::command::change::{
            CHUNK_HEAD_BYTES, Change, ChangedColumn, ChangedTable, Changes, ChunkHead, EncodeRow,
            Record, RowChange, RowState, encode_replaced, encode_row, encode_schema, encode_table,
            encode_unlisted, split_record,
        };
    }
    pub mod codec {
        pub use ferrolite_base::command::codec::{
            DecodeError, has_sql, is_load_commit, skipped, stamp, unix_time_us,
        };
    }
    pub mod extensions {
        pub use ferrolite_base::command::extensions::{Extension, Extensions};
    }
    pub mod outcome {
        pub use ferrolite_base::command::outcome::{Outcome, Repeat, VALUES_BYTES_MAX};
    }
    pub mod request_id {
        pub use ferrolite_base::command::request_id::{CLIENT_KEY_BYTES_MAX, KeyError, RequestId};
    }
    pub mod result {
        pub use ferrolite_base::command::result::{Column, ResultSink, SinkFull, StatementResult};
    }
    pub mod statement {
        pub use ferrolite_base::command::statement::{
            Action, Command, KeepChanges, LOAD_CHUNK_BYTES, LoadChunk, LoadCommit, Parameter,
            Request, Statement,
        };
    }
    pub mod value {
        pub use ferrolite_base::command::value::{VALUE_BYTES, Value, ValueRef};
    }
}

pub mod config {
    pub use ferrolite_base::config::{
        AuthConfig, CDC_OFF, ChangesConfig, ClusterConfig, Config, ConfigError, DbConfig,
        DiscoConfig, DiscoMode, ExtensionsConfig, HttpConfig, HttpsConfig, Launch, NodeProtection,
        OtlpConfig, ParseError, QueueConfig, RaftConfig, RaftTiming, RawFlags, ServicesConfig,
        SnapshotConfig,
    };
    pub mod address {
        pub use ferrolite_base::config::address::{
            is_only_here, is_port, is_unspecified, split_host_port,
        };
    }
    pub mod build_info {
        pub use crate::build_info::{
            BUILD_TIME, COMMIT, COMPILER, TOOLCHAIN, VERSION, arch, os, version_line,
        };
    }
    pub mod command_line {
        pub use crate::released::cli::run;
        pub use ferrolite_base::config::command_line::{FAILED, MISUSED, print, split_flag};
    }
    pub mod flags {
        pub use ferrolite_base::config::flags::{FLAGS, Flag, FlagKind, Group, Status, find};
    }
    pub mod help {
        pub use ferrolite_base::config::help::{markdown, usage};
    }
    pub mod launch {
        pub use ferrolite_base::config::launch::Launch;
    }
    pub mod parse {
        pub use ferrolite_base::config::parse::{FlagValue, ParseError, RawFlags, parse};
    }
    pub mod validate {
        pub use ferrolite_base::config::validate::{ConfigError, check};
    }
}

pub mod sys {
    pub mod admission {
        pub use ferrolite_base::sys::admission::{
            BACKUPS, LARGE_BODIES, LARGE_BODY_BYTES, LARGE_READS, LARGE_RESULT_BYTES,
            LARGE_RESULTS, LARGE_RESULTS_MAX, LOADS,
        };
        pub use ferrolite_base::sys::admission::{Room, RoomTaken, TURN_WAIT_MAX, Turn, Turnstile};
    }
    pub mod cancel {
        pub use ferrolite_base::sys::cancel::{Cancel, is_work_unwanted, let_work_end};
    }
    pub mod durable {
        pub use ferrolite_base::sys::durable::{read, remove, replace};
    }
    pub mod machine {
        pub use ferrolite_base::sys::machine::prepare_process;
        pub mod disk {
            pub use ferrolite_base::sys::machine::disk::{
                free_bytes, replace_process, unnamed_file,
            };
        }
        pub mod memory {
            pub use ferrolite_base::sys::machine::memory::release;
            pub use ferrolite_base::sys::machine::memory::release_code;
        }
        pub mod process {
            pub use ferrolite_base::sys::machine::process::{Usage, usage};
        }
        pub mod threads {
            pub use ferrolite_base::sys::machine::threads::{
                give_way, hurry, is_hurried, work_in_background,
            };
        }
        pub mod unnamed {
            pub use ferrolite_base::sys::machine::unnamed::{FREE_BYTES_MIN, UnnamedFile};
        }
        pub mod writeback {
            pub use ferrolite_base::sys::machine::writeback::{
                Begun, PORTION_BYTES, Writeback, begin, free, next_portion, rest,
            };
        }
    }
    pub mod random {
        pub use ferrolite_base::sys::random::{bytes, u64, u128};
    }
    pub mod reload {
        pub use ferrolite_base::sys::reload::{PartState, Reloader};
    }
}

pub mod telemetry {
    pub mod logging {
        pub use ferrolite_base::telemetry::logging::{
            PROCESS, RAFT, Rarely, complain, greet, start,
        };
    }
    pub mod metrics {
        pub use ferrolite_base::telemetry::metrics::{
            APPLY_ENTRIES, BACKUP_TIME, Endpoint, Histogram, LOG_ENTRIES, LOG_SYNC, WRITE_APPLY,
            WRITE_LOG, WRITE_WAIT,
        };
        pub mod text {
            pub use ferrolite_base::telemetry::metrics::text::{CONTENT_TYPE, Labels, Text};
        }
    }
    pub mod vars {
        pub use ferrolite_base::telemetry::vars::{
            Counter, Extra, memstats, page_bytes, render, values,
        };
        pub mod archive {
            pub use ferrolite_base::telemetry::vars::archive::{
                NUM_BASES, NUM_BREAKS, NUM_BYTES_TX, NUM_FAILURES, NUM_OBJECTS_TX, NUM_REQUESTS,
                NUM_VERIFIES_FAIL, NUM_VERIFIES_OK,
            };
        }
        pub mod cdc_service {
            pub use ferrolite_base::telemetry::vars::cdc_service::{
                DROPPED_FAILED_TO_SEND, FIFO_SIZE, NUM_BYTES_TX, NUM_EVENTS_TX_FAILED,
                NUM_EVENTS_TX_OK, RETRIES,
            };
        }
        pub mod cluster {
            pub use ferrolite_base::telemetry::vars::cluster::{
                NUM_BACKUP_REQ, NUM_CLIENT_FORCE_NEW_CONN, NUM_CLIENT_READ_TIMEOUTS,
                NUM_CLIENT_RETRIES, NUM_CLIENT_WRITE_TIMEOUTS, NUM_CONN_REJECTED, NUM_EXECUTE_REQ,
                NUM_GET_NODE_API_REQ, NUM_GET_NODE_API_REQ_LOCAL, NUM_JOIN_REQ, NUM_LOAD_REQ,
                NUM_NOTIFY_REQ, NUM_QUERY_REQ, NUM_REMOVE_NODE_REQ, NUM_REQUEST_REQ,
                NUM_STEPDOWN_REQ,
            };
        }
        pub mod db {
            pub use ferrolite_base::telemetry::vars::db::{
                EXECUTE_TRANSACTIONS, EXECUTION_ERRORS, EXECUTIONS, QUERIES, QUERY_ERRORS,
                QUERY_TRANSACTIONS, REQUEST_TRANSACTIONS, REQUESTS,
            };
        }
        pub mod downloader {
            pub use ferrolite_base::telemetry::vars::downloader::{
                DOWNLOAD_BYTES, NUM_DOWNLOADS_FAIL, NUM_DOWNLOADS_OK,
            };
        }
        pub mod http {
            pub use ferrolite_base::telemetry::vars::http::{
                AUTH_FAIL, AUTH_OK, BACKUPS, BOOT, EXECUTE_STMTS_RX, EXECUTIONS, LEADER_NOT_FOUND,
                LOADS, NUM_READYZ, NUM_STATUS, QUERIES, QUERY_STMTS_RX, QUEUED_EXECUTIONS,
                QUEUED_EXECUTIONS_FAILED, QUEUED_EXECUTIONS_LEADERSHIP_LOST,
                QUEUED_EXECUTIONS_NO_LEADER, QUEUED_EXECUTIONS_NOT_LEADER,
                QUEUED_EXECUTIONS_NUM_STMTS_RX, QUEUED_EXECUTIONS_NUM_STMTS_TX,
                QUEUED_EXECUTIONS_OK, QUEUED_EXECUTIONS_UNKNOWN_ERROR, QUEUED_EXECUTIONS_WAIT,
                QUEUED_EXECUTIONS_WAIT_TIMEOUT, REQUEST_STMTS_RX, REQUESTS, SQL_ANALYZE,
                TLS_CERT_FETCHED, TLS_HANDSHAKES_FAILED, UI, USER_REAPS, USER_SNAPSHOTS,
            };
        }
        pub mod mux {
            pub use ferrolite_base::telemetry::vars::mux::{
                NUM_CONNECTIONS_HANDLED, NUM_TLS_CERT_FETCHED, NUM_UNREGISTERED_HANDLERS,
            };
        }
        pub mod proxy {
            pub use ferrolite_base::telemetry::vars::proxy::{
                REMOTE_BACKUPS, REMOTE_EXECUTIONS, REMOTE_EXECUTIONS_FAILED, REMOTE_LOADS,
                REMOTE_QUERIES, REMOTE_QUERIES_FAILED, REMOTE_REMOVE_NODE, REMOTE_REQUESTS,
                REMOTE_REQUESTS_FAILED, REMOTE_STEPDOWNS,
            };
        }
        pub mod queue {
            pub use ferrolite_base::telemetry::vars::queue::{
                NUM_FLUSH, NUM_TIMEOUT, OBJECTS_RX, OBJECTS_TX,
            };
        }
        pub mod store {
            pub use ferrolite_base::telemetry::vars::store::{
                AUTO_OPTIMIZE_DURATION, AUTO_VACUUM_DURATION, FSM_APPLY_DURATION_US,
                LEADER_CHANGES_OBSERVED, NODES_REAPED_FAILED, NODES_REAPED_OK, NUM_AUTO_OPTIMIZES,
                NUM_AUTO_OPTIMIZES_FAILED, NUM_AUTO_RESTORES, NUM_AUTO_RESTORES_FAILED,
                NUM_AUTO_RESTORES_SKIPPED, NUM_AUTO_VACUUMS, NUM_AUTO_VACUUMS_FAILED, NUM_BACKUPS,
                NUM_BOOTS, NUM_IGNORED_JOINS, NUM_JOINS, NUM_LOADS, NUM_RECOVERIES,
                NUM_REMOVED_BEFORE_JOINS, NUM_RESTORES, NUM_SNAPSHOTS, NUM_USER_SNAPSHOTS,
                NUM_USER_SNAPSHOTS_FAILED, SNAPSHOT_CREATE_DURATION,
            };
        }
        pub mod uploader {
            pub use ferrolite_base::telemetry::vars::uploader::{
                LAST_UPLOAD_BYTES, NUM_SUM_GET_FAIL, NUM_UPLOADS_FAIL, NUM_UPLOADS_OK,
                NUM_UPLOADS_SKIPPED, NUM_UPLOADS_SKIPPED_ID, NUM_VERIFIES_FAIL, NUM_VERIFIES_OK,
                TOTAL_UPLOAD_BYTES,
            };
        }
    }
}

pub mod text {
    pub use ferrolite_base::text::quote;
    pub mod duration {
        pub use ferrolite_base::text::duration::{NotADuration, format, format_ns, parse_ns};
    }
    pub mod expand {
        pub use ferrolite_base::text::expand::{expand, expand_env, expand_known};
    }
    pub mod file {
        pub use ferrolite_base::text::file::{decode, marked_utf16, not_utf8, read_text};
    }
    pub mod percent {
        pub use ferrolite_base::text::percent::decode;
    }
    pub mod size {
        pub use ferrolite_base::text::size::{friendly, parse};
    }
    pub mod time {
        pub use ferrolite_base::text::time::{
            Digits, ZERO, civil_date, compact_utc, log_local, parse_http, parse_us, parse_utc,
            rfc3339_local, utc_us,
        };
    }
}

pub mod tls {
    pub use ferrolite_base::tls::{
        Certificate, CertificateFiles, ClientCheck, ClientSettings, ClusterKey, ClusterKeys,
        Connector, HttpsServer, NodeCertificates, NodeTls, Reminder, Session, check_authorities,
    };
    pub mod digest {
        pub use ferrolite_base::tls::digest::hex;
        pub use ferrolite_base::tls::digest::{hmac_sha256, md5, sha256, sign_rs256};
    }
}
