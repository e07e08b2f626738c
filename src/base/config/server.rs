//! The whole configuration of a server process. New flags go here.

use super::{Config, Follow, RawFlags, TransactionMode, duration, interval, unless_zero};
use crate::command::{Settings, Zone};
use crate::text::size;
use raft::ClusterId;
use std::ops::Deref;
use std::time::Duration;

/// It dereferences to the [`Config`], which has the addresses, the cluster and the services.
#[derive(Debug, Clone)]
pub struct ServerConfig {
    pub base: Config,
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
}

impl ServerConfig {
    pub const LEADER_PRIORITY_DEFAULT: u8 = 50;

    /// [`Config::from_flags`] has checked the flags, and made `base` of them.
    pub fn new(base: Config, raw: &RawFlags) -> ServerConfig {
        ServerConfig {
            base,
            follow: Follow::from_flags(raw),
            adopted: super::follow::adopted(raw).unwrap_or_default(),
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
            has_folder: super::sources::folder(raw).is_some(),
            has_body_limit: raw.is_given("http-max-body-size"),
            shutdown_delay: interval(raw, "http-shutdown-delay"),
            has_strict_requests: raw.bool("strict-requests"),
        }
    }
}

impl Deref for ServerConfig {
    type Target = Config;

    fn deref(&self) -> &Config {
        &self.base
    }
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
