//! The table of all flags of `ferrolite serve`.
//!
//! The parser, the environment, the configuration file, the help, the man page, the completions and
//! `docs/flags.md` all follow it. It holds data only: it must never read the environment, the disk
//! or the clock.

/// The type of a flag's value, with the default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FlagKind {
    /// `-name` or `-name=<bool>`; never `-name <bool>`.
    Bool(bool),
    /// A signed integer. A prefix such as `0x` gives the base.
    Int(i64),
    /// An unsigned integer. A prefix such as `0x` gives the base.
    Uint(u64),
    /// A duration such as `1h30m` or `7d`; the default is in nanoseconds.
    Duration(i64),
    /// Any text.
    Text(&'static str),
    /// Texts separated by commas; spaces are kept. An empty text is an empty list.
    List,
}

/// Whether this build supports a flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// The flag does what its help says.
    Active,
    /// The flag is checked and then ignored. For flags that an operator can safely miss. The text
    /// says why.
    NoEffect(&'static str),
    /// Any value other than the default is an error, because the operator relies on what the flag
    /// does. The text says what is missing.
    Refused(&'static str),
}

/// The section of the Markdown reference that lists a flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    General,
    Http,
    NodeTls,
    Cluster,
    Discovery,
    Replicas,
    Sqlite,
    Transactions,
    Raft,
    Queue,
    Services,
}

impl Group {
    /// All groups, in the order of the reference.
    pub const ALL: [Group; 11] = [
        Group::General,
        Group::Http,
        Group::NodeTls,
        Group::Cluster,
        Group::Discovery,
        Group::Replicas,
        Group::Sqlite,
        Group::Transactions,
        Group::Raft,
        Group::Queue,
        Group::Services,
    ];

    /// The heading of the section.
    pub fn title(self) -> &'static str {
        match self {
            Group::General => "General",
            Group::Http => "HTTP API",
            Group::NodeTls => "TLS between nodes",
            Group::Cluster => "Addresses and joining",
            Group::Discovery => "Discovery",
            Group::Replicas => "Read replicas and edge replicas",
            Group::Sqlite => "SQLite",
            Group::Transactions => "Transactions",
            Group::Raft => "Raft and its log",
            Group::Queue => "Queued writes",
            Group::Services => "Backups, changes and monitoring",
        }
    }
}

/// One row of the table.
#[derive(Debug, Clone, Copy)]
pub struct Flag {
    /// The name without dashes.
    pub name: &'static str,
    pub kind: FlagKind,
    pub group: Group,
    pub status: Status,
    /// True for flags that rqlite does not know.
    pub ours: bool,
    /// One or two sentences for `-h` and the reference.
    pub help: &'static str,
    /// What the help calls the value. Empty for a switch; choices are separated by `|`.
    pub value: &'static str,
    /// The help begins with it.
    pub is_common: bool,
}

const MS: i64 = 1_000_000;
const SECOND: i64 = 1_000 * MS;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const MIB: u64 = 1 << 20;

/// Flags that the HTTP engine of the feature `tiny-http` cannot obey.
const HTTPS: Status = if cfg!(feature = "tiny-http") {
    Status::Refused("this build has the HTTP engine tiny-http, which cannot encrypt")
} else {
    Status::Active
};
const GO_PROFILE: Status = Status::NoEffect("there is no Go runtime to profile; use perf");

/// A number of bytes, which may have a unit.
pub(crate) const SIZE: &str = "SIZE";
/// A number of milliseconds, or a duration with a unit.
pub(crate) const MILLISECONDS: &str = "MS";
pub(crate) const FILE: &str = "FILE";
const ADDRESS: &str = "HOST:PORT";

impl Flag {
    /// False for a flag that is accepted only because rqlite has it.
    pub fn has_effect(&self) -> bool {
        !matches!(self.status, Status::NoEffect(_))
    }

    const fn takes(self, value: &'static str) -> Flag {
        Flag { value, ..self }
    }

    const fn common(self) -> Flag {
        Flag { is_common: true, ..self }
    }
}

const fn row(
    name: &'static str,
    kind: FlagKind,
    group: Group,
    status: Status,
    help: &'static str,
) -> Flag {
    let value = match kind {
        Bool(_) => "",
        Int(_) | Uint(_) => "N",
        Duration(_) => "DURATION",
        Text(_) => "TEXT",
        List => "LIST",
    };
    Flag { name, kind, group, status, ours: false, help, value, is_common: false }
}

const fn ours(name: &'static str, kind: FlagKind, group: Group, help: &'static str) -> Flag {
    Flag { ours: true, ..row(name, kind, group, Active, help) }
}

use FlagKind::{Bool, Duration, Int, List, Text, Uint};
use Group::{
    Cluster, Discovery, General, Http, NodeTls, Queue, Raft, Replicas, Services, Sqlite,
    Transactions,
};
use Status::Active;

/// The table. It is sorted by name, because [`find`] searches it by bisection.
#[rustfmt::skip]
pub const FLAGS: &[Flag] = &[
    ours("adopt-edges", List, Replicas,
        "Take over the edge replicas of the clusters with these IDs, replacing their data with this cluster's. Give the flag to every \
        member. The value own names this cluster itself, whose edge replicas are ahead if you have put old data directories \
        back.").takes("ID,..."),
    row("auth", Text(""), Http, Active,
        "JSON file of users, passwords and permissions, which is reloaded when it changes. An API that other machines can reach needs it.")
        .takes(FILE).common(),
    row("auto-backup", Text(""), Services, Active,
        "JSON file that configures periodic or continuous backups. A URL such as s3://bucket/path?keep=30d gives continuous backups \
        without a file.").takes(FILE).common(),
    row("auto-optimize-int", Duration(24 * HOUR), Sqlite, Active,
        "Time between automatic runs of PRAGMA optimize; 0 turns them off."),
    row("auto-restore", Text(""), Services, Active,
        "Start a new cluster from a backup: its URL, or a JSON file that describes it. Nodes that have data ignore it.").takes(FILE),
    row("auto-vacuum-int", Duration(0), Sqlite, Active,
        "Time between automatic runs of VACUUM; 0 turns them off."),
    row("bootstrap-expect", Int(0), Cluster, Active, "Number of voters that must find each other before they form a new cluster.").common(),
    row("bootstrap-expect-timeout", Duration(120 * SECOND), Cluster, Active,
        "How long a node tries to form a new cluster before it exits."),
    ours("busy-poll", Duration(MS / 2), General,
        "While requests arrive at most this far apart, threads poll instead of sleeping, which lowers latency; 0 turns it off."),
    row("cdc-as", Text(""), Services, Status::NoEffect("change data capture needs no user"),
        "User of the -auth file as whom change data capture calls other nodes.").takes("USER"),
    row("cdc-config", Text(""), Services, Active,
        "Change data capture: a webhook URL, stdout, or a JSON file. Give it to all voters. To end the delivery, set it to off, because \
        undelivered changes pile up if you only remove the flag.").takes("URL_OR_FILE"),
    ours("changes-age", Duration(0), Services, "How long the change stream keeps a change; 0 means no limit. Needs -changes-size."),
    ours("changes-size", Text(""), Services,
        "Turn on the change stream, and keep this much of it on each node. The leader's value applies. Setting 0 drops the stream, but \
        removing the flag has no effect.").takes(SIZE),
    row("cluster-connect-timeout", Duration(30 * SECOND), Cluster, Active,
        "Timeout of a connection attempt to another node."),
    ours("cluster-key", Text(""), NodeTls,
        "Pre-shared key from ferrolite key, which encrypts and authenticates the traffic between nodes. Every node needs it.").takes(FILE).common(),
    row("compress-snap-transport", Bool(false), Cluster, Active,
        "Compress the snapshots that are sent to other nodes. Must be the same on every node."),
    ours("config", Text(""), General,
        "TOML file with these flags as keys, or a folder that holds such a ferrolite.toml.").takes("FOLDER_OR_FILE").common(),
    row("cpu-profile", Text(""), General, GO_PROFILE, "Path of a CPU profile to write.").takes(FILE),
    ours("db-max-result-size", Uint(16 * MIB), Sqlite, "Largest response. A larger one becomes an error.").takes(SIZE),
    row("db-max-ro-conns", Int(256), Sqlite, Active,
        "Largest number of read-only database connections; 0 means no limit."),
    ours("db-read-timeout", Duration(5 * MINUTE), Sqlite, "Longest time for a statement that reads; 0 means no limit."),
    ours("db-write-timeout", Duration(0), Sqlite,
        "Longest time for which a write or transaction may run SQL while other writes wait; 0 means no limit. Loads are exempt."),
    row("disco-config", Text(""), Discovery, Active,
        "Configuration of the discovery service, as JSON text or a file.").takes("JSON_OR_FILE"),
    row("disco-key", Text("rqlite"), Discovery, Active, "Key prefix of the cluster in Consul or etcd.").takes("PREFIX"),
    row("disco-mode", Text(""), Discovery, Active,
        "How nodes find each other without -join: consul-kv, etcd-kv, dns, dns-srv, or lan (the local network).")
        .takes("consul-kv|etcd-kv|dns|dns-srv|lan"),
    ours("disk-min-free", Uint(64 * MIB), General,
        "With less free disk space, the cluster takes only reads and deletes; 0 means no limit.").takes(SIZE),
    row("extensions-path", List, Sqlite, Active,
        "Comma-separated SQLite extensions: files, directories, zip or tar.gz archives. Give all nodes the same files.").takes("FILE,..."),
    ours("extensions-trust", List, Sqlite,
        "Allow these comma-separated functions or extension files in writes, although they are not marked deterministic. Give all nodes \
        the same list.").takes("NAME,..."),
    ours("feature-level-max", Uint(0), Cluster,
        "Highest feature level for the cluster, so that nodes can return to the previous release; 0 means no limit."),
    row("fk", Bool(false), Sqlite, Active,
        "Enforce foreign keys. -fk=false turns them off. With neither, a new cluster refuses writes whose result depends on that choice. \
        The cluster keeps its setting until all nodes run with another value."),
    ours("follow", List, Replicas, "Run as an edge replica of the nodes at these comma-separated URLs.").takes("URL,..."),
    ours("follow-ca-cert", Text(""), Replicas, "PEM CA bundle that verifies the nodes of -follow, instead of the system's.").takes(FILE),
    ours("follow-cert", Text(""), Replicas, "PEM client certificate of an edge replica. Needs -follow-key.").takes(FILE),
    ours("follow-credentials", Text(""), Replicas,
        "File with the line USER:PASSWORD of a user who has the permission replicate. The variable FERROLITE_FOLLOW_CREDENTIALS holds \
        that line instead of a path.").takes(FILE),
    ours("follow-key", Text(""), Replicas, "PEM private key of -follow-cert.").takes(FILE),
    row("http-addr", Text("localhost:4001"), Http, Active, "Address on which the HTTP API listens, as host:port.").takes(ADDRESS).common(),
    row("http-adv-addr", Text(""), Http, Active,
        "HTTP address that clients and other nodes are told, if it differs from -http-addr.").takes(ADDRESS).common(),
    row("http-allow-origin", Text(""), Http, Active, "Value of the CORS header Access-Control-Allow-Origin.").takes("ORIGIN"),
    row("http-ca-cert", Text(""), Http, HTTPS, "PEM CA bundle that must have signed every client's certificate (mTLS).").takes(FILE),
    row("http-cert", Text(""), Http, HTTPS,
        "PEM certificate for HTTPS, followed by any intermediates. Needs -http-key.").takes(FILE).common(),
    row("http-key", Text(""), Http, HTTPS, "PEM private key of -http-cert.").takes(FILE).common(),
    ours("http-max-body-size", Uint(256 * MIB), Http,
        "Largest request body. Unless this flag is given, statements are also limited to a third of -memory-budget.").takes(SIZE),
    ours("http-max-conns", Int(8192), Http, "Largest number of open client connections."),
    row("http-pprof", Bool(false), Http, GO_PROFILE, "Serve profiles at /debug/pprof."),
    ours("http-shutdown-delay", Duration(0), Http, "How long a stopping node keeps serving while /readyz fails."),
    ours("http-shutdown-timeout", Duration(10 * SECOND), Http,
        "How long a stopping node waits for running requests. Without -http-shutdown-delay, it waits only 3 s for open transactions."),
    row("http-verify-client", Bool(false), Http, HTTPS, "Require a certificate from HTTPS clients. Needs -http-ca-cert, which implies it."),
    row("http-verify-common-name", Text(""), Http, HTTPS,
        "Common name that a client's certificate must have. Needs -http-ca-cert.").takes("NAME"),
    ours("http-workers", Int(64), Http, "Largest number of threads that handle requests."),
    ours("idempotency-keys-max", Uint(0), Sqlite,
        "With this many idempotency keys, the cluster refuses writes with a new one; 0 means no limit. Give all nodes the same value."),
    row("join", List, Cluster, Active,
        "Comma-separated Raft addresses of nodes through which to join a cluster.").takes("HOST:PORT,...").common(),
    row("join-as", Text(""), Cluster, Active,
        "User of the -auth file as whom this node joins and leaves its cluster.").takes("USER"),
    row("join-attempts", Int(5), Cluster, Active, "How many times the whole -join list is tried."),
    row("join-interval", Duration(3 * SECOND), Cluster, Active, "Pause between two rounds of join attempts."),
    ours("log-format", Text("text"), General,
        "Format of the log on stderr: text or json. The variable RUST_LOG filters it.").takes("text|json"),
    row("mem-profile", Text(""), General, GO_PROFILE, "Path of a memory profile to write.").takes(FILE),
    ours("memory-budget", Text(""), General,
        "Memory for caches, transactions, requests and responses. Beyond it, work spills to disk or waits. The default is half of the \
        machine's or cgroup's memory. Machines with less than 2 GiB use three quarters, up to 1 GiB.").takes(SIZE),
    ours("metered-link", Bool(false), Replicas,
        "Save traffic on a read replica or an edge replica: while nothing is written, the replica gets about one heartbeat a minute."),
    row("node-ca-cert", Text(""), NodeTls, Active,
        "PEM CA bundle that verifies other nodes on incoming and outgoing connections. Without it, only outgoing connections are verified, \
        by the system's CAs.").takes(FILE),
    row("node-cert", Text(""), NodeTls, Active,
        "PEM certificate of this node, which turns on TLS between nodes. Needs -node-key.").takes(FILE),
    row("node-id", Text(""), General, Active,
        "Unique name of this node, which must never change. The default is its advertised Raft address.").takes("ID").common(),
    row("node-key", Text(""), NodeTls, Active, "PEM private key of -node-cert.").takes(FILE),
    row("node-no-verify", Bool(false), NodeTls, Active, "Accept any certificate from the nodes that this one calls."),
    row("node-verify-client", Bool(false), NodeTls, Active,
        "Require a certificate from calling nodes. Needs -node-ca-cert, which implies it."),
    row("node-verify-common-name", Text(""), NodeTls, Active,
        "Common name that a calling node's certificate must have. Needs -node-ca-cert.").takes("NAME"),
    row("node-verify-server-name", Text(""), NodeTls, Active,
        "Host name expected in the certificate of every node that this one calls.").takes("NAME"),
    row("otlp-ca-cert", Text(""), Services, Active, "PEM CA bundle that verifies the OpenTelemetry collector.").takes(FILE),
    row("otlp-cert", Text(""), Services, Active, "PEM client certificate for the collector.").takes(FILE),
    row("otlp-endpoint", Text(""), Services, Active,
        "Push metrics to this OpenTelemetry collector, as OTLP over HTTP. Its port is usually 4318.").takes(ADDRESS),
    row("otlp-insecure", Bool(false), Services, Active, "Talk to the collector without TLS."),
    row("otlp-interval", Duration(30 * SECOND), Services, Active,
        "Time between reports to the collector. Also called -otlp-metrics-interval."),
    row("otlp-key", Text(""), Services, Active, "PEM private key of -otlp-cert.").takes(FILE),
    row("otlp-no-verify", Bool(false), Services, Active, "Accept any certificate from the collector."),
    ours("outbox", Uint(0), Replicas,
        "Space on an edge replica for writes that wait for the cluster. Without it, the replica accepts no writes.").takes(SIZE),
    ours("outbox-to", List, Replicas, "Members that take the writes of -outbox, if -follow names other edge replicas.").takes("URL,..."),
    row("raft-addr", Text("localhost:4002"), Cluster, Active,
        "Address on which this node listens for other nodes.").takes(ADDRESS).common(),
    row("raft-adv-addr", Text(""), Cluster, Active,
        "Raft address that other nodes are told, if it differs from -raft-addr.").takes(ADDRESS).common(),
    row("raft-apply-timeout", Duration(10 * SECOND), Raft, Active,
        "How long a write may wait to be proposed to Raft."),
    row("raft-cluster-remove-shutdown", Bool(false), Raft, Active,
        "Leave the cluster at a graceful stop, unless this is the last voter. A start with -join or -disco-mode joins again."),
    row("raft-commit-timeout", Duration(50 * MS), Raft, Active, "How soon an idle leader tells followers of a new commit index."),
    row("raft-election-timeout", Duration(SECOND), Raft, Active,
        "How long a candidate waits before it tries again. At least -raft-heartbeat-timeout."),
    row("raft-heartbeat-timeout", Duration(SECOND), Raft, Active, "How long a follower waits for its leader before an election."),
    row("raft-leader-lease-timeout", Duration(0), Raft, Active,
        "How long a leader without a quorum stays leader; 0 means 500ms. At most -raft-heartbeat-timeout."),
    ours("raft-leader-priority", Uint(super::Config::LEADER_PRIORITY_DEFAULT as u64), Raft,
        "From 0 to 100. A leader hands over to the healthy voter with the highest priority above its own."),
    row("raft-log-level", Text("WARN"), Raft, Active, "Lowest level of the log lines about Raft.").takes("TRACE|DEBUG|INFO|WARN|ERROR|OFF"),
    row("raft-non-voter", Bool(false), Replicas, Active, "Join as a read replica that has no vote."),
    row("raft-reap-node-timeout", Duration(0), Raft, Active,
        "Remove voters that were unreachable for this long; 0 means never."),
    row("raft-reap-read-only-node-timeout", Duration(0), Raft, Active,
        "Remove read replicas that were unreachable for this long; 0 means never."),
    row("raft-remove-shutdown", Bool(false), Raft, Active, "Stop Raft on this node when it sees itself removed."),
    row("raft-shutdown-stepdown", Bool(true), Raft, Active, "Transfer leadership before a graceful stop."),
    row("raft-snap", Uint(8192), Raft, Active, "Number of log entries after which the log is compacted."),
    row("raft-snap-int", Duration(10 * SECOND), Raft, Active,
        "How often the node checks whether to compact the log. 0 means every 120s, and ignores -raft-snap-wal-size."),
    row("raft-snap-wal-size", Uint(4 * MIB), Raft, Active,
        "Size of the log entries after which the log is compacted; 0 turns this trigger off.").takes(SIZE),
    ours("raft-wal-segment-size", Uint(4 * MIB), Raft, "Size of one file of the Raft log.").takes(SIZE),
    ours("rejoin", Bool(false), Cluster,
        "Set this node's data aside and join afresh, if the data is corrupt, or the cluster was recovered or restored without this node. \
        Needs -join or -disco-mode."),
    ours("skip-entry", Uint(0), Raft,
        "Skip a log entry that crashes the nodes, so that its write fails. Give all nodes the same index.").takes("INDEX"),
    ours("slow-ms", Uint(0), Sqlite,
        "Log statements that take this many milliseconds, with their query plan but without their values; 0 turns this off.").takes(MILLISECONDS),
    ours("strict-requests", Bool(true), Http,
        "Make each request to this node atomic, and refuse unknown URL parameters. With false, requests are lenient as in rqlite: their \
        statements are independent."),
    ours("time-zone", Text(""), Sqlite,
        "Time zone of SQLite's modifiers localtime and utc: a name such as Europe/Berlin, a zone file or a POSIX string. A new cluster \
        takes its first leader's zone, and keeps it until all nodes run with another value.").takes("ZONE"),
    row("trace-profile", Text(""), General, GO_PROFILE, "Path of an execution trace to write.").takes(FILE),
    ours("transaction-idle", Duration(60 * SECOND), Transactions,
        "An open transaction is rolled back after its client has been silent for this long."),
    ours("transaction-mode", Text("standard"), Transactions,
        "With standard, transactions begin as in SQLite. With concurrent, BEGIN and BEGIN IMMEDIATE take no write lock. With exclusive, \
        BEGIN takes the lock at once. A user's transaction_mode overrides this.").takes("standard|concurrent|exclusive"),
    ours("trust-network", Bool(false), Http,
        "Start even if other machines can reach an unprotected API or Raft port. Whoever reaches such a port can read and change all data. \
        To turn off a cluster's users, all voters need this flag."),
    ours("verify-int", Duration(24 * HOUR), Services, "Time between the leader's comparisons of all replicas; 0 turns them off."),
    row("version", Bool(false), General, Active, "Print the version and exit."),
    ours("write-lock-idle", Duration(5 * SECOND), Transactions,
        "How long a transaction of this node keeps the write lock while its client is silent and another write waits."),
    ours("write-lock-wait", Duration(25 * SECOND), Transactions,
        "After a write has waited this long for the write lock, the transaction that holds the lock loses it, and may then conflict at its \
        commit. The leader's value applies."),
    row("write-queue-batch-size", Int(128), Queue, Active, "Number of queued writes in one batch."),
    row("write-queue-capacity", Int(1024), Queue, Active, "Number of queued writes that may wait; further ones block."),
    row("write-queue-retry", Int(0), Queue, Status::NoEffect("a batch is retried for as long as its failure may pass"),
        "How often a batch of queued writes is retried."),
    row("write-queue-timeout", Duration(50 * MS), Queue, Active,
        "How long a queued write may wait for its batch to fill; 0 means no limit."),
    row("write-queue-tx", Bool(false), Queue, Active, "Write each batch of queued writes as one transaction."),
    ours("write-steps-max", Uint(10_000_000_000), Sqlite,
        "Largest number of steps of SQLite's virtual machine for one write; 0 means no limit."),
];

/// rqlite has renamed `-otlp-interval` to this.
pub(super) const OTLP_ALIAS: &str = "otlp-metrics-interval";

/// Finds a flag by its name without dashes. Returns its position in [`FLAGS`].
pub fn find(name: &str) -> Option<usize> {
    let name = if name == OTLP_ALIAS { "otlp-interval" } else { name };
    FLAGS.binary_search_by(|flag| flag.name.cmp(name)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_has_every_name_once() {
        for pair in FLAGS.windows(2) {
            assert!(
                pair[0].name < pair[1].name,
                "-{} must stand before -{}",
                pair[1].name,
                pair[0].name
            );
        }
    }

    #[test]
    fn every_flag_is_found_and_has_help() {
        for (position, flag) in FLAGS.iter().enumerate() {
            assert_eq!(find(flag.name), Some(position));
            assert!(flag.help.ends_with('.'), "-{}: help is made of sentences", flag.name);
            assert!(!flag.name.starts_with('-') && !flag.name.contains('='), "-{}", flag.name);
        }
        assert_eq!(find("xyz"), None);
        assert_eq!(find(""), None);
    }

    #[test]
    fn exactly_the_flags_that_rqlite_does_not_know_are_marked_as_ours() {
        let ours: Vec<_> = FLAGS.iter().filter(|flag| flag.ours).map(|flag| flag.name).collect();
        assert_eq!(
            ours,
            [
                "adopt-edges",
                "busy-poll",
                "changes-age",
                "changes-size",
                "cluster-key",
                "config",
                "db-max-result-size",
                "db-read-timeout",
                "db-write-timeout",
                "disk-min-free",
                "extensions-trust",
                "feature-level-max",
                "follow",
                "follow-ca-cert",
                "follow-cert",
                "follow-credentials",
                "follow-key",
                "http-max-body-size",
                "http-max-conns",
                "http-shutdown-delay",
                "http-shutdown-timeout",
                "http-workers",
                "idempotency-keys-max",
                "log-format",
                "memory-budget",
                "metered-link",
                "outbox",
                "outbox-to",
                "raft-leader-priority",
                "raft-wal-segment-size",
                "rejoin",
                "skip-entry",
                "slow-ms",
                "strict-requests",
                "time-zone",
                "transaction-idle",
                "transaction-mode",
                "trust-network",
                "verify-int",
                "write-lock-idle",
                "write-lock-wait",
                "write-steps-max"
            ]
        );
        assert_eq!(FLAGS.len() - ours.len(), 71);
    }
}
