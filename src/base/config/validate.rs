//! Checks the flags. First come rqlite's checks, in the same order and with the same texts, then
//! our own. Nothing here resolves a name, opens a port or prints. The disk is read only to check
//! whether the paths of extensions exist.

use crate::command::{Settings, Zone};
use crate::text::url::without_secrets;
use std::path::Path;

use super::address::{is_port, is_unspecified, split_host_port};
use super::flags::{FLAGS, Status};
use super::parse::RawFlags;
use super::{CDC_OFF, resolve};
use crate::sys::budget;
use crate::text::{duration, size};

/// Why the process cannot start with these flags.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The data directory is missing. Printed as a log line.
    #[error("failed to parse command-line flags: missing required argument: DataPath")]
    MissingDataDir,
    /// More words follow the data directory. Printed without `fatal: `.
    #[error("arguments after data directory ({dir}) are not accepted ([{}])", .extra.join(" "))]
    ExtraArguments { dir: String, extra: Vec<String> },
    /// A check failed. Printed after `fatal: `.
    #[error("fatal: {0}")]
    Invalid(String),
}

type Check = Result<(), ConfigError>;

/// Fails with `text` if `wrong` is true.
fn refuse_if(wrong: bool, text: impl Into<String>) -> Check {
    if wrong { Err(ConfigError::Invalid(text.into())) } else { Ok(()) }
}

/// Runs all checks. Flags that pass can be converted into a `Config` without panics.
///
/// # Errors
/// The first check that fails.
pub fn check(raw: &RawFlags) -> Check {
    positionals(raw)?;
    for path in raw.list("extensions-path") {
        refuse_if(!Path::new(path).exists(), format!("extension path does not exist: {path}"))?;
    }
    if let Err(error) = Zone::named(raw.text("time-zone")) {
        return refuse_if(true, format!("-time-zone: {error}"));
    }
    check_words(raw)
}

/// The checks that do not depend on the machine.
pub fn check_words(raw: &RawFlags) -> Check {
    positionals(raw)?;
    super::Follow::mistake(raw).map_or(Ok(()), |text| refuse_if(true, text))?;
    extensions(raw)?;
    tls_pairs(raw)?;
    addresses(raw)?;
    joining(raw)?;
    refuse_if(
        !["", CDC_OFF].contains(&raw.text("cdc-config")) && raw.bool("raft-non-voter"),
        "CDC cannot be enabled on non-voting nodes",
    )?;
    otlp(raw)?;
    discovery(raw)?;
    own_checks(raw)?;
    raft_timing(raw)?;
    number_ranges(raw)?;
    changes_size(raw)?;
    transaction_mode(raw)?;
    log_format(raw)?;
    unsupported(raw)
}

fn positionals(raw: &RawFlags) -> Check {
    // rqlite reports a missing directory while it parses, so that this comes before all checks.
    let Some(dir) = raw.positionals.first() else { return Err(ConfigError::MissingDataDir) };
    for name in ["raft-reap-node-timeout", "raft-reap-read-only-node-timeout"] {
        refuse_if(
            raw.is_given(name) && raw.duration_ns(name) <= 0,
            format!("-{name} must be greater than 0"),
        )?;
    }
    if raw.positionals.len() > 1 {
        return Err(ConfigError::ExtraArguments {
            dir: dir.clone(),
            extra: raw.positionals[1..].to_vec(),
        });
    }
    refuse_if(dir.trim().is_empty(), "data directory path is required")
}

fn extensions(raw: &RawFlags) -> Check {
    refuse_if(
        !raw.list("extensions-trust").is_empty() && raw.list("extensions-path").is_empty(),
        "-extensions-trust requires -extensions-path",
    )
}

fn tls_pairs(raw: &RawFlags) -> Check {
    for side in ["http", "node"] {
        let set = |what: &str| !raw.text(&format!("{side}-{what}")).is_empty();
        refuse_if(
            set("cert") != set("key"),
            format!("either both -{side}-cert and -{side}-key must be set, or neither"),
        )?;
    }
    for side in ["http", "node"] {
        let name = format!("{side}-verify-common-name");
        let needs = format!("{side}-verify-client");
        refuse_if(
            !raw.text(&name).is_empty() && !resolve::verifies_clients(raw, side),
            format!("-{name} requires -{needs}"),
        )?;
    }
    Ok(())
}

fn addresses(raw: &RawFlags) -> Check {
    let http = resolve::http_addr(raw);
    let http_adv = resolve::http_adv_addr(raw);
    let bind = resolve::raft_addr(raw);
    let adv = resolve::raft_adv_addr(raw);
    let is_unroutable = |host: &str| is_unspecified(host) && !resolve::finds_itself(raw);
    refuse_if(http == bind, "HTTP and Raft addresses must differ")?;
    // rqlite refuses every name that begins with "http", even a correct host name. We refuse only a
    // real scheme.
    let has_scheme = |address: &str| {
        let lower = address.to_ascii_lowercase();
        lower.starts_with("http://") || lower.starts_with("https://")
    };
    refuse_if(
        has_scheme(http) || has_scheme(http_adv),
        "HTTP options should not include protocol (http:// or https://)",
    )?;
    let port_ok = split_host_port(http).is_some_and(|(_, port)| is_port(port));
    refuse_if(!port_ok, "HTTP bind address not valid")?;
    let Some((host, _)) = split_host_port(http_adv) else {
        return refuse_if(true, "HTTP advertised HTTP address not valid");
    };
    refuse_if(
        is_unroutable(host),
        format!(
            "advertised HTTP address is not routable ({host}), specify it via -http-addr or -http-adv-addr"
        ),
    )?;
    let Some((_, port)) = split_host_port(bind) else {
        return refuse_if(true, "raft bind address not valid");
    };
    refuse_if(!is_port(port), "raft bind port not valid")?;
    let Some((host, port)) = split_host_port(adv) else {
        return refuse_if(true, "raft advertised address not valid");
    };
    refuse_if(
        is_unroutable(host),
        format!(
            "advertised Raft address is not routable ({host}), specify it via -raft-addr or -raft-adv-addr"
        ),
    )?;
    refuse_if(!is_port(port), "raft advertised port is not valid")?;
    refuse_if(http_adv == adv, "advertised HTTP and Raft addresses must differ")
}

fn joining(raw: &RawFlags) -> Check {
    let expect = raw.int("bootstrap-expect");
    refuse_if(
        expect > 0 && raw.bool("raft-non-voter"),
        "bootstrapping only applicable to voting nodes",
    )?;
    refuse_if(
        raw.bool("metered-link") && !raw.bool("raft-non-voter") && raw.list("follow").is_empty(),
        "-metered-link needs -raft-non-voter: a voter must hear its leader all the time",
    )?;
    let join = raw.list("join");
    for address in join {
        refuse_if(
            split_host_port(address).is_none(),
            format!(
                "{} is an invalid join address",
                if address.contains('@') { without_secrets(address) } else { address.clone() }
            ),
        )?;
    }
    if expect == 0 && !join.is_empty() {
        let own = [resolve::raft_addr(raw), resolve::raft_adv_addr(raw)];
        refuse_if(
            join.iter().any(|address| own.contains(&address.as_str())),
            "node cannot join with itself unless bootstrapping",
        )?;
        refuse_if(
            !raw.text("auto-restore").is_empty(),
            "auto-restoring cannot be used when joining a cluster",
        )?;
    }
    refuse_if(
        !join.is_empty() && !raw.text("disco-mode").is_empty(),
        "disco mode cannot be used when also explicitly joining a cluster",
    )
}

/// Flags that say how nodes show their certificates to each other. rqlite ignores some of them
/// when there is no certificate, and the traffic is then not encrypted.
const CERTIFICATE_FLAGS: [&str; 6] = [
    "node-cert",
    "node-ca-cert",
    "node-verify-client",
    "node-verify-common-name",
    "node-verify-server-name",
    "node-no-verify",
];

fn node_tls(raw: &RawFlags) -> Check {
    let has_key = !raw.text("cluster-key").is_empty();
    let has_certificate = !raw.text("node-cert").is_empty();
    for name in CERTIFICATE_FLAGS {
        let is_set = match name {
            "node-verify-client" | "node-no-verify" => raw.bool(name),
            _ => !raw.text(name).is_empty(),
        };
        refuse_if(
            is_set && has_key,
            format!(
                "-cluster-key cannot be used with -{name}: nodes know each other by the key or by certificates, not by both"
            ),
        )?;
        refuse_if(
            is_set && !has_certificate,
            format!(
                "-{name} requires -node-cert and -node-key: without them the traffic between nodes is not encrypted"
            ),
        )?;
    }
    Ok(())
}

/// Anybody can get a certificate from one of the system's authorities, so they verify no caller.
fn client_authorities(raw: &RawFlags) -> Check {
    for side in ["http", "node"] {
        refuse_if(
            resolve::verifies_clients(raw, side) && raw.text(&format!("{side}-ca-cert")).is_empty(),
            format!(
                "-{side}-verify-client requires -{side}-ca-cert: name the CA that signs the callers' certificates"
            ),
        )?;
    }
    refuse_if(
        !raw.text("http-ca-cert").is_empty() && !resolve::verifies_clients(raw, "http"),
        "-http-ca-cert only verifies clients, and cannot be used with -http-verify-client=false",
    )
}

/// Rules for flags that rqlite does not have or does not check.
fn own_checks(raw: &RawFlags) -> Check {
    node_tls(raw)?;
    let finds_nobody = raw.list("join").is_empty() && raw.text("disco-mode").is_empty();
    refuse_if(raw.bool("rejoin") && finds_nobody, "-rejoin requires -join")?;
    // rqlite would speak plain HTTP then, and let everybody in.
    for (name, is_set) in [
        ("http-verify-client", raw.bool("http-verify-client")),
        ("http-ca-cert", !raw.text("http-ca-cert").is_empty()),
    ] {
        refuse_if(
            is_set && raw.text("http-cert").is_empty(),
            format!("-{name} requires -http-cert and -http-key"),
        )?;
    }
    client_authorities(raw)?;
    // Nodes of other clusters on the same network must stay apart.
    refuse_if(
        raw.text("disco-mode") == "lan" && raw.text("cluster-key").is_empty(),
        "-disco-mode lan requires -cluster-key: make a key file with \"ferrolite key\" and copy it to each node",
    )?;
    // rqlite would join without credentials then, and a cluster that needs them would refuse it.
    let join_as = raw.text("join-as");
    refuse_if(
        !join_as.is_empty() && raw.text("auth").is_empty(),
        format!("-join-as requires -auth: the password of user {join_as} is read from that file"),
    )
}

fn otlp(raw: &RawFlags) -> Check {
    let set = |name: &str| !raw.text(name).is_empty();
    refuse_if(
        set("otlp-cert") != set("otlp-key"),
        "either both -otlp-cert and -otlp-key must be set, or neither",
    )?;
    let tls_options = raw.bool("otlp-no-verify") || set("otlp-ca-cert") || set("otlp-cert");
    let endpoint = raw.text("otlp-endpoint");
    if endpoint.is_empty() {
        return refuse_if(
            tls_options || raw.bool("otlp-insecure"),
            "OTLP options require -otlp-endpoint",
        );
    }
    refuse_if(endpoint.contains("://"), "-otlp-endpoint must not include a protocol scheme")?;
    refuse_if(split_host_port(endpoint).is_none(), "-otlp-endpoint is not a valid address")?;
    refuse_if(raw.duration_ns("otlp-interval") <= 0, "-otlp-interval must be greater than zero")?;
    refuse_if(
        raw.bool("otlp-insecure") && tls_options,
        "-otlp-insecure cannot be used with other OTLP TLS options",
    )
}

fn discovery(raw: &RawFlags) -> Check {
    let expect = raw.int("bootstrap-expect");
    match raw.text("disco-mode") {
        "" => Ok(()),
        mode @ ("consul-kv" | "etcd-kv") => {
            refuse_if(expect > 0, format!("bootstrapping not applicable when using {mode}"))
        }
        mode @ ("dns" | "dns-srv" | "lan") => refuse_if(
            expect == 0 && !raw.bool("raft-non-voter"),
            format!("bootstrap-expect value required when using {mode} with a voting node"),
        ),
        _ => refuse_if(
            true,
            "disco mode must be one of consul-kv, etcd-kv, dns, or dns-srv (or lan, without any service)",
        ),
    }
}

/// Shortest timeouts with which an election can work at all.
const ELECTION_TIMEOUT_MIN_NS: i64 = 5_000_000;
const COMMIT_TIMEOUT_MIN_NS: i64 = 1_000_000;

/// Checks how Raft's timeouts relate to each other. rqlite does so only when it opens its store. We
/// use the same text, but report the error before a port is opened or a file is created.
fn raft_timing(raw: &RawFlags) -> Check {
    let refuse_if = |wrong, text: String| {
        refuse_if(wrong, format!("failed to open store: creating the raft system failed: {text}"))
    };
    let timing = resolve::raft_timing_ns(raw);
    for (name, ns, min_ns) in [
        ("HeartbeatTimeout", timing.heartbeat_ns, ELECTION_TIMEOUT_MIN_NS),
        ("ElectionTimeout", timing.election_ns, ELECTION_TIMEOUT_MIN_NS),
        ("CommitTimeout", timing.commit_ns, COMMIT_TIMEOUT_MIN_NS),
        ("LeaderLeaseTimeout", timing.lease_ns, ELECTION_TIMEOUT_MIN_NS),
        ("SnapshotInterval", timing.snapshot_interval_ns, ELECTION_TIMEOUT_MIN_NS),
    ] {
        let is = duration::format_ns(ns);
        let least = duration::format_ns(min_ns);
        refuse_if(ns < min_ns, format!("{name} ({is}) must be at least {least}"))?;
    }
    let election = duration::format_ns(timing.election_ns);
    let heartbeat = duration::format_ns(timing.heartbeat_ns);
    refuse_if(
        timing.election_ns < timing.heartbeat_ns,
        format!(
            "ElectionTimeout ({election}) must be equal or greater than Heartbeat Timeout ({heartbeat})"
        ),
    )?;
    let lease = duration::format_ns(timing.lease_ns);
    refuse_if(
        timing.lease_ns > timing.heartbeat_ns,
        format!(
            "LeaderLeaseTimeout ({lease}) cannot be larger than heartbeat timeout ({heartbeat})"
        ),
    )
}

/// Most voters that can form a cluster.
pub const BOOTSTRAP_EXPECT_MAX: u64 = 64;

/// Half of it must hold the log and SQLite's `-wal` file while nothing but deletes are written.
const DISK_FREE_LEAST: u64 = 32 << 20;

/// Checks that numbers are in their range. rqlite accepts negative numbers here, and later panics
/// or ignores them.
fn number_ranges(raw: &RawFlags) -> Check {
    if let Some(name) = raw.first_negative() {
        return refuse_if(true, format!("-{name} must not be negative"));
    }
    for (name, value, min, max) in [
        ("http-workers", raw.int("http-workers") as u64, 1, 1 << 12),
        ("http-max-conns", raw.int("http-max-conns") as u64, 1, 1 << 20),
        ("http-max-body-size", raw.uint("http-max-body-size"), 1 << 10, 1 << 34),
        ("db-max-result-size", raw.uint("db-max-result-size"), 1 << 10, 1 << 34),
        ("db-max-ro-conns", raw.int("db-max-ro-conns") as u64, 0, 1 << 20),
        ("raft-leader-priority", raw.uint("raft-leader-priority"), 0, 100),
        ("raft-wal-segment-size", raw.uint("raft-wal-segment-size"), 1 << 16, 1 << 30),
        ("join-attempts", raw.int("join-attempts") as u64, 0, 1 << 20),
        ("bootstrap-expect", raw.int("bootstrap-expect") as u64, 0, BOOTSTRAP_EXPECT_MAX),
        ("write-queue-capacity", raw.int("write-queue-capacity") as u64, 0, 1 << 24),
        ("write-queue-batch-size", raw.int("write-queue-batch-size") as u64, 0, 1 << 20),
    ] {
        refuse_if(value < min || value > max, format!("-{name} must be between {min} and {max}"))?;
    }
    let keys = raw.uint("idempotency-keys-max");
    let (min, max) = Settings::KEYS_ALLOWED.into_inner();
    refuse_if(
        keys != 0 && !(min..=max).contains(&keys),
        format!("-idempotency-keys-max must be between {min} and {max}, or 0"),
    )?;
    refuse_if(raw.duration_ns("busy-poll") > 10_000_000, "-busy-poll must be at most 10ms")?;
    for (name, max_seconds) in
        [("transaction-idle", 3600), ("write-lock-idle", 300), ("write-lock-wait", 300)]
    {
        let is_valid = (100_000_000..=max_seconds * 1_000_000_000).contains(&raw.duration_ns(name));
        refuse_if(!is_valid, format!("-{name} must be between 100ms and {max_seconds}s"))?;
    }
    let memory = raw.text("memory-budget");
    refuse_if(
        !memory.is_empty() && size::parse(memory).is_none_or(|bytes| bytes < budget::BYTES_MIN),
        "-memory-budget must be a size of at least 64MB, for example 512MB or 4GiB",
    )?;
    let free = raw.uint("disk-min-free");
    refuse_if(
        free != 0 && !(DISK_FREE_LEAST..=1 << 50).contains(&free),
        format!("-disk-min-free must be 0 or between {DISK_FREE_LEAST} and {}", 1_u64 << 50),
    )
}

/// The least that the list of changes may keep: an entry of the log can change 16 MB.
const CHANGES_BYTES_MIN: u64 = 32_000_000;

fn changes_size(raw: &RawFlags) -> Check {
    let text = raw.text("changes-size");
    let is_valid = text.is_empty()
        || size::parse(text).is_some_and(|bytes| bytes == 0 || bytes >= CHANGES_BYTES_MIN);
    refuse_if(!is_valid, "-changes-size must be 0 or a size of at least 32MB, for example 256MB")
}

fn log_format(raw: &RawFlags) -> Check {
    let name = raw.text("log-format");
    let is_valid = crate::telemetry::logging::Format::from_name(name).is_some();
    refuse_if(!is_valid, format!("-log-format must be text or json, not {name:?}"))
}

fn transaction_mode(raw: &RawFlags) -> Check {
    let name = raw.text("transaction-mode");
    let names = super::TransactionMode::NAMES;
    let is_valid = super::TransactionMode::from_name(name).is_some();
    refuse_if(!is_valid, format!("-transaction-mode must be {names}, not {name:?}"))
}

/// Refuses flags that this build does not support.
fn unsupported(raw: &RawFlags) -> Check {
    for flag in FLAGS {
        if let Status::Refused(why) = flag.status {
            refuse_if(raw.is_changed(flag), format!("-{} is not supported yet: {why}", flag.name))?;
        }
    }
    Ok(())
}
