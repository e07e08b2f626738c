//! Every alarm that a node can raise. `docs/alarms.md` is generated from this table:
//! `FERROLITE_REGENERATE=1 cargo test --test suite project::reference`. That test includes this file, so
//! it names nothing else of the crate.

use std::time::Duration;

const DAY: Option<Duration> = Some(Duration::from_secs(24 * 3600));

/// One row of the table. The texts are Markdown; links are relative to `docs/`.
pub struct Row {
    /// In `/status` and `/metrics`. Released names stay.
    pub name: &'static str,
    /// Begins the alarm's line in `/readyz?alarms`.
    pub part: &'static str,
    /// For events that leave no state behind: the alarm ends this long after it was last raised.
    pub lasts: Option<Duration>,
    #[allow(dead_code, reason = "only the generator of the page reads it")]
    pub meaning: &'static str,
    #[allow(dead_code, reason = "only the generator of the page reads it")]
    pub remedy: &'static str,
}

macro_rules! alarms {
    ($($alarm:ident($name:literal, $part:literal, $lasts:expr) $meaning:literal => $remedy:literal;)*) => {
        /// A state that needs a person.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Alarm {
            $($alarm,)*
        }

        /// In the order of [`Alarm`].
        pub const TABLE: &[Row] = &[$(
            Row { name: $name, part: $part, lasts: $lasts, meaning: $meaning, remedy: $remedy },
        )*];
    };
}

// Variant(name, part, lasts) meaning => remedy;
alarms! {
    Barred("barred", "store", None)
        "The node refuses all requests until an operator decides what happens to its data."
        => "Follow the alarm's advice, and restart the node.";
    OtherHistory("other_history", "cluster", None)
        "Two nodes have different histories of the database, and clients may be writing to both."
        => "[Decide which one to keep](troubleshooting.md#nodes-have-two-histories).";
    EdgeStopped("edge_stopped", "edge", None)
        "This [edge replica](edge.md) cannot follow its source, and serves old data."
        => "Remove the cause that the alarm names, such as refused credentials or a full disk.";
    EdgeOffline("edge_offline", "edge", None)
        "This edge replica has been out of date for a minute, or for 15 minutes on a metered link."
        => "Check its network and relays, and that the cluster has a leader.";
    OutboxStuck("outbox_stuck", "outbox", None)
        "The [outbox](edge.md#write-while-offline) cannot deliver its writes, so they wait."
        => "Do what the alarm says, or check the network connection to the cluster.";
    OutboxRejected("outbox_rejected", "outbox", None)
        "Writes that waited in an edge replica's outbox were rejected by the cluster, or are \
         unreadable."
        => "Read their errors at its `GET /db/outbox`, and [retry or delete \
            them](edge.md#rejected-writes).";
    Quarantine("quarantine", "store", None)
        "This node serves nothing, because its database is damaged or differs from the other \
         replicas."
        => "It repairs itself from a healthy leader. If there is none, [restore a \
            backup](backups.md#restore).";
    Repaired("repaired", "store", None)
        "A repair has replaced this node's database, or another damaged file."
        => "[Examine the old database](troubleshooting.md#after-a-repair), then remove what the \
            alarm names.";
    ReplicasDiffer("replicas_differ", "store", None)
        "The databases of the nodes differ."
        => "The leader checks and repairs them. If the alarm stays, [find and replace the wrong \
            node](troubleshooting.md#replicas-differ).";
    VerdictVoided("verdict_voided", "store", DAY)
        "This node's data differed from the majority's. That majority is now lost, so the cluster \
         continues with this node's data."
        => "Check for missing or wrong writes before the log index that the alarm names. A lost \
            node that returns [sets its database aside](troubleshooting.md#after-a-repair).";
    Damaged("damaged", "store", None)
        "The database file is damaged or unreadable."
        => "Replace the disk. A member of a cluster repairs itself, and a single node [needs a \
            backup](troubleshooting.md#a-database-is-damaged).";
    ApplierStopped("applier_stopped", "store", None)
        "The node applies no writes, because the next one needs more disk space or memory."
        => "[Free space](troubleshooting.md#the-disk-is-full), or restart any voter with more \
            memory, as the alarm says.";
    EntryWithheld("entry_withheld", "store", None)
        "A [log entry keeps crashing this node](troubleshooting.md#a-node-crashes-at-each-start), \
         so the voters must decide whether to skip it."
        => "Start any that are down, or skip the entry yourself with `-skip-entry`.";
    EntrySkipped("entry_skipped", "store", DAY)
        "A write that crashed the nodes was skipped, and counts as failed."
        => "Stop the client from resending it.";
    LongWrite("long_write", "store", None)
        "One write has held up all others for more than 5 s."
        => "[Cancel it](operations.md#running-statements), or let it finish.";
    WriteLockQueue("write_lock_queue", "store", Some(Duration::from_secs(600)))
        "With `-transaction-mode standard`, transactions keep waiting for the write lock."
        => "[Choose another mode](transactions.md#choose-a-mode): `concurrent` lets them overlap, \
            while `exclusive` keeps them waiting but silences the alarm.";
    QueueDropped("queue_dropped", "queue", DAY)
        "Queued writes have failed or were dropped, or their outcome is unknown."
        => "Remove the cause, check the data, and resend the missing writes.";
    QueueHeld("queue_held", "queue", None)
        "This node holds queued writes in memory until there is disk space."
        => "[Free space](troubleshooting.md#the-disk-is-full), and do not restart the node before \
            they are written.";
    CopiedName("copied_name", "store", DAY)
        "An `INSERT ... SELECT` has filled a column with the column's own name, because SQLite \
         takes an unknown double-quoted name for a string."
        => "[Check its values](migrations.md#rebuild-a-table).";
    OutsideReader("outside_reader", "store", None)
        "[Another process](operations.md#reading-the-database-file) holds a read transaction, and \
         the `-wal` file keeps growing."
        => "End that transaction.";
    Deviation("deviation", "store", DAY)
        "A write in a transaction gave one result to its client, but a different result when this \
         node applied it."
        => "Run `POST /verify`, and check the written rows. Look for a non-deterministic function \
            in `-extensions-trust`.";
    Extensions("extensions", "store", None)
        "The [extensions](sql.md#extensions) in this node's flags are not in force in the cluster."
        => "Start all nodes with the same files.";
    DiskSpace("disk_space", "disk", None)
        "A disk is nearly full. If that affects a quorum, writes that add data are refused."
        => "[Free space, or delete rows](troubleshooting.md#the-disk-is-full).";
    SnapshotSpace("snapshot_space", "disk", Some(Duration::from_secs(30)))
        "This node has no room for a snapshot that it needs."
        => "[Free space](troubleshooting.md#the-disk-is-full).";
    VacuumSkipped("vacuum_skipped", "disk", None)
        "The disks have no room for the `VACUUM` of `-auto-vacuum-int`."
        => "[Free space](troubleshooting.md#the-disk-is-full), or remove the flag.";
    DiskStalled("disk_stalled", "disk", None)
        "The leader needs longer than an election timeout to sync its log."
        => "Check its disk.";
    IdempotencyKeys("idempotency_keys", "idempotency", None)
        "The limit of [idempotency keys](using.md#idempotent-retries) is reached, so writes with a \
         new key are refused."
        => "Raise or remove `-idempotency-keys-max` on all nodes.";

    NoLeader("no_leader", "cluster", None)
        "This node has known no leader for half a minute."
        => "Start or reconnect the voters that the alarm names. If they are lost, [recover the \
            cluster](troubleshooting.md#the-cluster-has-no-leader).";
    Removed("removed", "cluster", None)
        "This node was removed from its cluster."
        => "Stop it, or start it with `-join`. A node that was removed for being unreachable joins \
            again by itself.";
    TwoLeaders("two_leaders", "cluster", DAY)
        "Two nodes have led in the same term, because a data directory was cloned or rolled back."
        => "Stop both and compare their databases. Let the node with the wrong data join with an \
            empty directory.";
    TwoProcesses("two_processes", "cluster", Some(Duration::from_secs(120)))
        "Two processes run as the same node, from clones of one data directory."
        => "Stop one, move its directory away, and [add it as a new node](cluster.md#add-a-host).";
    PeerSetBack("peer_set_back", "links", DAY)
        "A member has lost log entries that it had acknowledged."
        => "Check its disk, and that nobody has put back an older data directory.";
    PeerUnreachable("peer_unreachable", "links", None)
        "A voter has not answered for a minute, so the cluster tolerates one failure less."
        => "Check the voter and its link. Remove it if it is gone for good.";
    LinkBlocked("link_blocked", "links", None)
        "This voter cannot connect to another running voter, so a failover may fail."
        => "Open the Raft port between all members, in both directions.";
    PeerStalled("peer_stalled", "links", None)
        "A member is behind, and has not advanced for a minute."
        => "Check its link and its disk. Remove it if it is gone for good.";
    Clock("clock", "clock", None)
        "The clock is not set, differs from a peer's, or has jumped in the last ten minutes."
        => "Synchronise the clocks, for example with NTP.";
    Discovery("discovery", "discovery", None)
        "Discovery through `-disco-mode` fails, so new nodes may not find the cluster."
        => "Repair DNS, Consul or etcd, or correct the discovery flags.";
    Settings("settings", "upgrade", None)
        "A flag's value differs from the [cluster's \
         setting](cluster.md#settings-of-the-whole-cluster), a flag cannot take effect before an \
         upgrade, or a member lacks `-auth`."
        => "Give all nodes the same settings, and finish any upgrade.";
    LevelHeld("level_held", "upgrade", None)
        "The feature level cannot rise, because an index cannot be rebuilt for the new SQLite."
        => "[Correct the rows, or make room](upgrading.md#indexes-and-the-new-sqlite).";
    UpgradeCheck("upgrade_check", "upgrade", DAY)
        "While nodes ran different builds, their replicas differed or could not be compared."
        => "Finish the [upgrade](upgrading.md), unless [replicas still \
            differ](troubleshooting.md#replicas-differ). Run `POST /verify`.";

    Reload("reload", "reload", None)
        "A changed users file, certificate or key is invalid. The old one stays in force, and the \
         next start would fail."
        => "Correct the file.";
    UsersDiffer("users_differ", "users", None)
        "For a minute, a member and the leader have had different users, permissions or passwords. \
         The leader logs which users differ."
        => "Copy one `-auth` file to all nodes, because even hashing the same password twice can \
            raise this alarm.";
    CertificateExpired("certificate_expired", "tls", None)
        "A certificate or its CA has expired, so new connections fail."
        => "[Replace the file](security.md#tls), or run [`ferrolite init \
            -renew`](cluster.md#renew-the-certificates).";

    PeriodicBackups("periodic_backups", "auto_backups", None)
        "A periodic [backup](backups.md) has failed, is missing or cannot be restored, or old \
         backups cannot be deleted."
        => "Check the destination, its credentials and its free space. If the alarm names a cloned \
            node, [stop it, and set its backups aside](backups.md#clones-and-old-copies).";
    ContinuousBackups("continuous_backups", "continuous_backups", None)
        "The [continuous backup](backups.md#continuous-backups) lags, has a [gap](backups.md#gaps) \
         or cannot be restored, or old backups cannot be deleted."
        => "Check the destination and its credentials, and start any stopped members. If the alarm \
            names a cloned node, [stop it, and set its backups \
            aside](backups.md#clones-and-old-copies).";

    ChangesUnclaimed("changes_unclaimed", "store", None)
        "Changes pile up for a [webhook](changes.md#webhooks) that is not configured on the \
         leader."
        => "Start all voters with the same `-cdc-config`, or with `-cdc-config off`.";
    CdcDelivery("cdc_delivery", "cdc", None)
        "Changes do not reach their [webhook](changes.md#webhooks)."
        => "Check the receiver, and that all voters have the same `-cdc-config`.";
    ChangesLost("changes_lost", "cdc", DAY)
        "Changes were dropped before they reached their [webhook](changes.md#webhooks), or were \
         too large for it."
        => "Bring the receiver up to date from the database.";
    CdcStart("cdc_start", "cdc_start", None)
        "The files of `-cdc-config` cannot be used."
        => "Correct them.";
    OtlpDelivery("otlp_delivery", "otlp", None)
        "Metrics do not reach the OpenTelemetry collector."
        => "Check the collector and `-otlp-endpoint`.";
    OtlpStart("otlp_start", "otlp_start", None)
        "The certificates for the OpenTelemetry collector cannot be used."
        => "Correct them.";

    ThreadFailed("thread_failed", "process", None)
        "A background thread has panicked, so work such as backups may have stopped."
        => "Restart the node, and report the panic in its log as a bug.";
}
