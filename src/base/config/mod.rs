//! Turns the command line into a typed [`Config`]. `parse` reads the words into [`RawFlags`];
//! [`Config::from_flags`] checks these and converts them.
//!
//! Reading order: `flags` (the table of flags), `command_line` (the reader of flags that all
//! commands share), `parse` (their values), `sources` (the environment and the configuration file),
//! `resolve` (the meaning of empty and zero values), `validate` (all checks), `warnings`, this file
//! (the typed result), `help` (the flags as text), `build_info` and `launch` (facts about
//! the binary and the process), `address` (splits `host:port`).
//!
//! The configuration is read on the main thread, before any other thread is started. Nothing here
//! ends the process or opens a port, and only `command_line` prints.

use crate::command::{Settings, Zone};
use crate::text::size;
use crate::tls::{CertificateFiles, ClientCheck, NodeCertificates};
use raft::ClusterId;
use std::path::PathBuf;
use std::time::Duration;

pub mod address;
pub mod build_info;
pub mod command_line;
pub mod flags;
mod follow;
pub mod help;
pub mod launch;
pub mod parse;
mod resolve;
pub mod sources;
mod transaction_mode;
pub mod validate;
pub mod warnings;

pub use follow::Follow;
pub use launch::Launch;
pub use parse::{ParseError, RawFlags};
pub use transaction_mode::TransactionMode;
pub use validate::ConfigError;

/// The configuration of a node. All values are checked, so that its users need no checks.
#[derive(Debug, Clone)]
pub struct Config {
    /// Absolute path of the data directory. It may not exist yet.
    pub data_dir: PathBuf,
    /// Without `-node-id` it is the advertised Raft address. Empty only with `-disco-mode=lan`,
    /// until `cluster::addresses::lan_address` has found a name.
    pub node_id: String,
    pub auth: AuthConfig,
    pub http: HttpConfig,
    pub cluster: ClusterConfig,
    pub raft: RaftConfig,
    pub timing: RaftTiming,
    pub snapshot: SnapshotConfig,
    /// Free bytes on the disk below which only reads and deletes are accepted; 0: no limit.
    pub disk_free_min: u64,
    pub db: DbConfig,
    pub queue: QueueConfig,
    pub services: ServicesConfig,
    /// `None`: the node is a member, and no edge replica.
    pub follow: Option<Follow>,
    /// `-adopt-edges`.
    pub adopted: Vec<ClusterId>,
    /// `-metered-link`.
    pub metered_link: bool,
    /// `-feature-level-max`. `None`: the level is not held.
    pub level_max: Option<u64>,
    /// `-raft-leader-priority`.
    pub leader_priority: u8,
    /// `-busy-poll`.
    pub busy_poll: Duration,
    pub cluster_flags: ClusterFlags,
    pub write_lock_times: WriteLockTimes,
    pub transaction_mode: TransactionMode,
    /// `-transaction-idle`.
    pub transaction_idle: Duration,
    /// `-db-write-timeout`.
    pub write_timeout: Option<Duration>,
    /// `-memory-budget`. `None`: it follows the machine.
    pub memory_budget: Option<u64>,
    /// `-http-max-body-size` is given.
    pub has_body_limit: bool,
    /// `-config` names a folder.
    pub has_folder: bool,
    /// `-http-shutdown-delay`. `None`: the node stops without a drain.
    pub shutdown_delay: Option<Duration>,
    /// `-strict-requests`.
    pub has_strict_requests: bool,
    /// Flags that were changed but have no effect in this build, with the reason. They are logged.
    pub without_effect: Vec<(&'static str, &'static str)>,
}

/// Access control.
#[derive(Debug, Clone)]
pub struct AuthConfig {
    /// The credentials file. `None`: everybody may do everything.
    pub file: Option<PathBuf>,
    /// The user of that file as whom this node joins and leaves its cluster.
    pub join_as: Option<String>,
    /// `-trust-network`: a port that other machines can reach need not check its callers.
    pub trusts_network: bool,
}

/// The HTTP API.
#[derive(Debug, Clone)]
pub struct HttpConfig {
    /// host:port to listen on. The host may be a name, an address, or empty for every interface.
    pub addr: String,
    /// The `host:port` that clients and other nodes use; never empty.
    pub adv_addr: String,
    /// `None`: the API speaks plain HTTP.
    pub https: Option<HttpsConfig>,
    /// Value of `Access-Control-Allow-Origin`. `None`: no such header.
    pub allow_origin: Option<String>,
    /// Largest request body in bytes.
    pub body_bytes_max: u64,
    /// Largest number of open connections.
    pub conns_max: usize,
    /// Largest number of threads that run handlers; at least 1.
    pub workers_max: usize,
    /// How long a graceful stop waits for requests in progress.
    pub shutdown_timeout: Duration,
}

/// Encryption of the HTTP API. The files are not read yet.
#[derive(Debug, Clone)]
pub struct HttpsConfig {
    pub files: CertificateFiles,
    /// How client certificates are verified. `None`: clients need none.
    pub clients: Option<ClientCheck>,
}

/// How a node finds its cluster, and its role there.
#[derive(Debug, Clone)]
pub struct ClusterConfig {
    /// Raft addresses of nodes through which to join, in the given order. Names are resolved later,
    /// so the hosts need not exist yet.
    pub join: Vec<String>,
    /// How many times the whole list is tried; at least 1.
    pub join_attempts: usize,
    /// Pause between two tries of the whole list.
    pub join_interval: Duration,
    /// The discovery service that finds other nodes. `None`: only `join` names them.
    pub disco: Option<DiscoConfig>,
    /// Number of voters that must have announced themselves before they form a cluster. 0: the
    /// node does not wait for others to form one.
    pub bootstrap_expect: usize,
    /// How long forming the cluster may take.
    pub bootstrap_timeout: Duration,
    /// The node is a read replica and never votes.
    pub non_voter: bool,
    /// If its log or database is damaged, the node sets both aside and joins again.
    pub rejoin: bool,
    /// Time limit of a connection attempt to another node.
    pub connect_timeout: Duration,
    /// Compress snapshots on their way to other nodes.
    pub compress_snapshots: bool,
    pub protection: NodeProtection,
    /// How often the leader compares the databases of all replicas. `None`: never.
    pub verify_interval: Option<Duration>,
}

/// What protects the traffic between nodes. The files are not read yet.
#[derive(Debug, Clone)]
pub enum NodeProtection {
    /// No encryption or authentication: anyone who reaches the port is accepted.
    None,
    /// The key file of the cluster.
    Key(PathBuf),
    Certificates(NodeCertificates),
}

impl NodeProtection {
    fn from_flags(raw: &RawFlags) -> NodeProtection {
        if let Some(file) = path(raw, "cluster-key") {
            return NodeProtection::Key(file);
        }
        let Some(own) = certificate_files(raw, "node-cert", "node-key") else {
            return NodeProtection::None;
        };
        NodeProtection::Certificates(NodeCertificates {
            own,
            authorities: path(raw, "node-ca-cert"),
            callers: client_check(raw, "node"),
            server_name: text(raw, "node-verify-server-name"),
            verifies: !raw.bool("node-no-verify"),
        })
    }
}

/// How a node finds others whose addresses are not given.
#[derive(Clone)]
pub struct DiscoConfig {
    pub mode: DiscoMode,
    /// Distinguishes the clusters that use one key-value service.
    pub key: String,
    /// JSON, or the path of a file that holds it. It is not read yet.
    pub config: String,
}

impl std::fmt::Debug for DiscoConfig {
    /// Omits `config`, which may contain passwords.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DiscoConfig").field("mode", &self.mode).finish_non_exhaustive()
    }
}

/// The values of `-disco-mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiscoMode {
    ConsulKv,
    EtcdKv,
    Dns,
    DnsSrv,
    Lan,
}

impl DiscoMode {
    fn from_name(name: &str) -> Option<DiscoMode> {
        match name {
            "consul-kv" => Some(DiscoMode::ConsulKv),
            "etcd-kv" => Some(DiscoMode::EtcdKv),
            "dns" => Some(DiscoMode::Dns),
            "dns-srv" => Some(DiscoMode::DnsSrv),
            "lan" => Some(DiscoMode::Lan),
            _ => None,
        }
    }
}

/// Raft: its addresses, its log, and how nodes leave the cluster.
#[derive(Debug, Clone)]
pub struct RaftConfig {
    /// The `host:port` on which this node listens for other nodes.
    pub addr: String,
    /// The `host:port` that other nodes use; never empty.
    pub adv_addr: String,
    /// Lowest level of log lines about Raft.
    pub log_level: log::LevelFilter,
    /// The text of `-raft-log-level` in upper case, as `/status` shows it.
    pub log_level_text: String,
    /// Size of one file of the log in bytes.
    pub wal_segment_bytes: u64,
    /// Index of a log entry that must fail instead of being applied.
    pub skip_entry: Option<u64>,
    /// How long a write may wait for capacity in the log's queue.
    pub apply_timeout: Duration,
    /// Hand leadership over before a graceful stop.
    pub shutdown_stepdown: bool,
    /// Leave the cluster before a graceful stop.
    pub cluster_remove_shutdown: bool,
    /// Stop Raft when this node is removed from the cluster.
    pub remove_shutdown: bool,
    /// Remove voters that could not be reached for this long. `None`: never.
    pub reap_timeout: Option<Duration>,
    /// Like `reap_timeout`, for read replicas.
    pub reap_read_only_timeout: Option<Duration>,
}

/// Raft's timeouts: election >= heartbeat >= lease, all of them at least 5 ms (commit: 1 ms).
#[derive(Debug, Clone, Copy)]
pub struct RaftTiming {
    pub heartbeat_timeout: Duration,
    pub election_timeout: Duration,
    pub leader_lease_timeout: Duration,
    pub commit_timeout: Duration,
}

/// When the log is compacted.
#[derive(Debug, Clone, Copy)]
pub struct SnapshotConfig {
    /// The log is compacted after this number of entries.
    pub entries: u64,
    /// The log is compacted after this number of bytes. `None`: the bytes do not matter.
    pub wal_bytes: Option<u64>,
    /// How often both are checked.
    pub interval: Duration,
}

/// SQLite.
#[derive(Debug, Clone)]
pub struct DbConfig {
    pub foreign_keys: bool,
    /// Largest number of read-only connections. `None`: no limit.
    pub readers_max: Option<usize>,
    /// Time between automatic runs of VACUUM. `None`: never.
    pub auto_vacuum_interval: Option<Duration>,
    /// Time between automatic runs of PRAGMA optimize. `None`: never.
    pub auto_optimize_interval: Option<Duration>,
    /// Largest response of one request in bytes.
    pub result_bytes_max: u64,
    /// Time limit of any read. `None`: no limit.
    pub read_timeout: Option<Duration>,
    /// Statements that take longer are logged. `None`: none are.
    pub slow_limit: Option<Duration>,
    /// Most steps of SQLite's virtual machine for one write. `None`: no limit.
    pub write_steps_max: Option<u64>,
    /// The retention of the change stream. `None`: the cluster's current setting stays.
    pub changes: Option<ChangesConfig>,
    pub extensions: ExtensionsConfig,
}

/// Shared libraries that extend SQLite.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExtensionsConfig {
    /// Libraries, directories and archives.
    pub paths: Vec<PathBuf>,
    /// Functions that writes may use although they are not marked as deterministic.
    pub trusted: Vec<String>,
}

impl ExtensionsConfig {
    /// Parses one flag for a subcommand. Returns false if the flag is not about extensions.
    pub fn take_flag(&mut self, name: &str, value: &str) -> bool {
        let parts = value.split(',').map(str::trim).filter(|part| !part.is_empty());
        match name {
            "extensions-path" => self.paths.extend(parts.map(PathBuf::from)),
            "extensions-trust" => self.trusted.extend(parts.map(str::to_owned)),
            _ => return false,
        }
        true
    }
}

/// How much the nodes keep of the list of changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChangesConfig {
    /// 0: nothing is kept.
    pub bytes_max: u64,
    /// `None`: there is no limit.
    pub age_max: Option<Duration>,
}

/// The value of `-cdc-config` that stops the delivery of changes.
pub const CDC_OFF: &str = "off";

/// What a node does beside its main work.
#[derive(Debug, Clone)]
pub struct ServicesConfig {
    /// The configuration file of the automatic backups. `None`: there are none.
    pub auto_backup: Option<PathBuf>,
    /// The configuration file of the backup with which a new cluster begins.
    pub auto_restore: Option<PathBuf>,
    /// The receiver of changes (`-cdc-config`), or [`CDC_OFF`]. `None`: the flag is not set here.
    pub cdc: Option<String>,
    /// Where metrics are pushed to. `None`: nowhere.
    pub otlp: Option<OtlpConfig>,
}

/// An OpenTelemetry collector.
#[derive(Debug, Clone)]
pub struct OtlpConfig {
    /// host:port.
    pub endpoint: String,
    /// Whether to use plain HTTP.
    pub is_insecure: bool,
    /// The CA certificates that verify the collector. `None`: those of the system.
    pub authorities: Option<PathBuf>,
    /// The client certificate for mTLS.
    pub certificate: Option<CertificateFiles>,
    /// Whether to skip verifying the collector's certificate.
    pub accepts_any: bool,
    pub interval: Duration,
}

/// Queued writes.
#[derive(Debug, Clone, Copy)]
pub struct QueueConfig {
    /// Number of requests that may wait. With 0, each request waits until the queue takes it.
    pub capacity: usize,
    /// Number of requests in a full batch; at least 1.
    pub batch_size: usize,
    /// How long a request may wait for others. `None`: until the batch is full.
    pub timeout: Option<Duration>,
    /// Write each batch as one transaction.
    pub transaction: bool,
}

/// The flags that ask for [`Settings`] of the cluster. `None`: the flag is not given.
#[derive(Debug, Clone)]
pub struct ClusterFlags {
    /// `-fk`.
    pub foreign_keys: Option<bool>,
    /// `-idempotency-keys-max`.
    pub keys_max: u64,
    /// `-time-zone`, with the rules that this machine has for it.
    pub zone: Option<Zone>,
    /// `-auth`.
    pub has_users: bool,
}

impl ClusterFlags {
    fn from_flags(raw: &RawFlags) -> ClusterFlags {
        let zone = Some(raw.text("time-zone")).filter(|name| !name.is_empty());
        ClusterFlags {
            foreign_keys: raw.is_given("fk").then(|| raw.bool("fk")),
            keys_max: unless_zero(raw.uint("idempotency-keys-max"))
                .unwrap_or(Settings::KEYS_UNLIMITED),
            zone: zone.and_then(|name| Zone::named(name).ok()),
            has_users: !raw.text("auth").is_empty(),
        }
    }
}

/// How long a transaction may keep the write lock from others.
#[derive(Debug, Clone, Copy)]
pub struct WriteLockTimes {
    /// `-write-lock-idle`.
    pub idle: Duration,
    /// `-write-lock-wait`.
    pub wait: Duration,
}

impl WriteLockTimes {
    fn from_flags(raw: &RawFlags) -> WriteLockTimes {
        let time = |name| duration(raw.duration_ns(name));
        WriteLockTimes { idle: time("write-lock-idle"), wait: time("write-lock-wait") }
    }
}

impl Default for WriteLockTimes {
    fn default() -> WriteLockTimes {
        WriteLockTimes::from_flags(&RawFlags::default())
    }
}

impl Config {
    pub const LEADER_PRIORITY_DEFAULT: u8 = 50;

    /// Checks the flags and converts them.
    ///
    /// # Errors
    /// The first check that fails. Also: the data directory is a relative path, and the working
    /// directory cannot be read.
    pub fn from_flags(raw: &RawFlags) -> Result<Config, ConfigError> {
        validate::check(raw)?;
        let data_dir = std::path::absolute(&raw.positionals[0]).map_err(|error| {
            ConfigError::Invalid(format!("failed to determine absolute data path: {error}"))
        })?;
        let timing = resolve::raft_timing_ns(raw);
        Ok(Config {
            data_dir,
            node_id: resolve::node_id(raw).to_string(),
            auth: AuthConfig {
                file: path(raw, "auth"),
                join_as: text(raw, "join-as"),
                trusts_network: raw.bool("trust-network"),
            },
            http: HttpConfig::from_flags(raw),
            cluster: ClusterConfig::from_flags(raw),
            raft: RaftConfig::from_flags(raw),
            timing: RaftTiming {
                heartbeat_timeout: duration(timing.heartbeat_ns),
                election_timeout: duration(timing.election_ns),
                leader_lease_timeout: duration(timing.lease_ns),
                commit_timeout: duration(timing.commit_ns),
            },
            snapshot: SnapshotConfig {
                entries: resolve::snapshot_entries(raw),
                wal_bytes: unless_zero(resolve::snapshot_wal_bytes(raw)),
                interval: duration(timing.snapshot_interval_ns),
            },
            disk_free_min: raw.uint("disk-min-free"),
            db: DbConfig {
                foreign_keys: raw.bool("fk"),
                readers_max: unless_zero(count(raw, "db-max-ro-conns")),
                auto_vacuum_interval: interval(raw, "auto-vacuum-int"),
                auto_optimize_interval: interval(raw, "auto-optimize-int"),
                result_bytes_max: raw.uint("db-max-result-size"),
                read_timeout: interval(raw, "db-read-timeout"),
                slow_limit: unless_zero(raw.uint("slow-ms")).map(Duration::from_millis),
                write_steps_max: unless_zero(raw.uint("write-steps-max")),
                changes: changes(raw),
                extensions: ExtensionsConfig {
                    paths: raw.list("extensions-path").iter().map(PathBuf::from).collect(),
                    trusted: raw.list("extensions-trust").to_vec(),
                },
            },
            queue: QueueConfig {
                capacity: count(raw, "write-queue-capacity"),
                batch_size: count(raw, "write-queue-batch-size").max(1),
                timeout: interval(raw, "write-queue-timeout"),
                transaction: raw.bool("write-queue-tx"),
            },
            services: ServicesConfig {
                auto_backup: path(raw, "auto-backup"),
                auto_restore: path(raw, "auto-restore"),
                cdc: text(raw, "cdc-config"),
                otlp: OtlpConfig::from_flags(raw),
            },
            follow: Follow::from_flags(raw),
            adopted: follow::adopted(raw).unwrap_or_default(),
            metered_link: raw.bool("metered-link"),
            level_max: unless_zero(raw.uint("feature-level-max")),
            leader_priority: raw.uint("raft-leader-priority") as u8,
            busy_poll: duration(raw.duration_ns("busy-poll")),
            cluster_flags: ClusterFlags::from_flags(raw),
            write_lock_times: WriteLockTimes::from_flags(raw),
            transaction_mode: TransactionMode::from_name(raw.text("transaction-mode"))
                .unwrap_or_default(),
            transaction_idle: duration(raw.duration_ns("transaction-idle")),
            write_timeout: interval(raw, "db-write-timeout"),
            memory_budget: size::parse(raw.text("memory-budget")),
            has_folder: sources::folder(raw).is_some(),
            has_body_limit: raw.is_given("http-max-body-size"),
            shutdown_delay: interval(raw, "http-shutdown-delay"),
            has_strict_requests: raw.bool("strict-requests"),
            without_effect: without_effect(raw),
        })
    }

    /// Parses and checks words such as `["-fk", "DIR"]`. For tests. `main` calls
    /// [`parse::parse`] and [`Config::from_flags`] itself, because their errors end the process
    /// with different exit statuses.
    #[cfg(any(test, feature = "testing"))]
    pub fn from_words(words: &[&str]) -> Result<Config, String> {
        let words: Vec<String> = words.iter().map(ToString::to_string).collect();
        let raw = parse::parse(&words).map_err(|error| error.to_string())?;
        Config::from_flags(&raw).map_err(|error| error.to_string())
    }
}

impl HttpConfig {
    fn from_flags(raw: &RawFlags) -> HttpConfig {
        HttpConfig {
            addr: resolve::http_addr(raw).to_string(),
            adv_addr: resolve::http_adv_addr(raw).to_string(),
            https: HttpsConfig::from_flags(raw),
            allow_origin: text(raw, "http-allow-origin"),
            body_bytes_max: raw.uint("http-max-body-size"),
            conns_max: count(raw, "http-max-conns"),
            workers_max: count(raw, "http-workers"),
            shutdown_timeout: duration(raw.duration_ns("http-shutdown-timeout")),
        }
    }

    /// The URL that clients and other nodes use, without a path.
    pub fn url(&self) -> String {
        let scheme = if self.https.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.adv_addr)
    }
}

impl HttpsConfig {
    fn from_flags(raw: &RawFlags) -> Option<HttpsConfig> {
        let files = certificate_files(raw, "http-cert", "http-key")?;
        Some(HttpsConfig { files, clients: client_check(raw, "http") })
    }
}

impl OtlpConfig {
    fn from_flags(raw: &RawFlags) -> Option<OtlpConfig> {
        Some(OtlpConfig {
            endpoint: text(raw, "otlp-endpoint")?,
            is_insecure: raw.bool("otlp-insecure"),
            authorities: path(raw, "otlp-ca-cert"),
            certificate: certificate_files(raw, "otlp-cert", "otlp-key"),
            accepts_any: raw.bool("otlp-no-verify"),
            interval: duration(raw.duration_ns("otlp-interval")),
        })
    }
}

impl ClusterConfig {
    fn from_flags(raw: &RawFlags) -> ClusterConfig {
        ClusterConfig {
            join: raw.list("join").to_vec(),
            join_attempts: count(raw, "join-attempts").max(1),
            join_interval: duration(raw.duration_ns("join-interval")),
            disco: DiscoMode::from_name(raw.text("disco-mode")).map(|mode| DiscoConfig {
                mode,
                key: raw.text("disco-key").to_owned(),
                config: raw.text("disco-config").to_owned(),
            }),
            bootstrap_expect: count(raw, "bootstrap-expect"),
            bootstrap_timeout: duration(raw.duration_ns("bootstrap-expect-timeout")),
            non_voter: raw.bool("raft-non-voter"),
            rejoin: raw.bool("rejoin"),
            connect_timeout: duration(raw.duration_ns("cluster-connect-timeout")),
            compress_snapshots: raw.bool("compress-snap-transport"),
            protection: NodeProtection::from_flags(raw),
            verify_interval: interval(raw, "verify-int"),
        }
    }
}

impl RaftConfig {
    fn from_flags(raw: &RawFlags) -> RaftConfig {
        let level_text = raw.text("raft-log-level").to_ascii_uppercase();
        RaftConfig {
            addr: resolve::raft_addr(raw).to_string(),
            adv_addr: resolve::raft_adv_addr(raw).to_string(),
            // An unknown word means INFO, like in rqlite: a spelling mistake here must not prevent
            // the start of a node.
            log_level: match level_text.as_str() {
                "TRACE" => log::LevelFilter::Trace,
                "DEBUG" => log::LevelFilter::Debug,
                "WARN" => log::LevelFilter::Warn,
                "ERROR" => log::LevelFilter::Error,
                "OFF" => log::LevelFilter::Off,
                _ => log::LevelFilter::Info,
            },
            log_level_text: level_text,
            wal_segment_bytes: raw.uint("raft-wal-segment-size"),
            skip_entry: unless_zero(raw.uint("skip-entry")),
            apply_timeout: duration(raw.duration_ns("raft-apply-timeout")),
            shutdown_stepdown: raw.bool("raft-shutdown-stepdown"),
            cluster_remove_shutdown: raw.bool("raft-cluster-remove-shutdown"),
            remove_shutdown: raw.bool("raft-remove-shutdown"),
            reap_timeout: interval(raw, "raft-reap-node-timeout"),
            reap_read_only_timeout: interval(raw, "raft-reap-read-only-node-timeout"),
        }
    }
}

fn duration(ns: i64) -> Duration {
    Duration::from_nanos(u64::try_from(ns).expect("validation refused negative durations"))
}

fn changes(raw: &RawFlags) -> Option<ChangesConfig> {
    let size = unless_zero(raw.text("changes-size"))?;
    let bytes_max = size::parse(size).expect("it was checked");
    Some(ChangesConfig { bytes_max, age_max: interval(raw, "changes-age") })
}

/// A duration for which 0 means "never" or "no limit".
fn interval(raw: &RawFlags, name: &str) -> Option<Duration> {
    unless_zero(raw.duration_ns(name)).map(duration)
}

/// A text for which empty means "none".
fn text(raw: &RawFlags, name: &str) -> Option<String> {
    unless_zero(raw.text(name)).map(str::to_owned)
}

fn path(raw: &RawFlags, name: &str) -> Option<PathBuf> {
    text(raw, name).map(PathBuf::from)
}

fn certificate_files(raw: &RawFlags, certificate: &str, key: &str) -> Option<CertificateFiles> {
    Some(CertificateFiles { certificate: path(raw, certificate)?, key: path(raw, key)? })
}

fn client_check(raw: &RawFlags, side: &str) -> Option<ClientCheck> {
    let authorities = path(raw, &format!("{side}-ca-cert"))?;
    let common_name = text(raw, &format!("{side}-verify-common-name"));
    resolve::verifies_clients(raw, side).then_some(ClientCheck { authorities, common_name })
}

fn count(raw: &RawFlags, name: &str) -> usize {
    usize::try_from(raw.int(name)).expect("validation bounded the counts")
}

fn unless_zero<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

fn without_effect(raw: &RawFlags) -> Vec<(&'static str, &'static str)> {
    let reason = |flag: &flags::Flag| match flag.status {
        flags::Status::NoEffect(why) if raw.is_changed(flag) => Some((flag.name, why)),
        _ => None,
    };
    flags::FLAGS.iter().filter_map(reason).collect()
}
