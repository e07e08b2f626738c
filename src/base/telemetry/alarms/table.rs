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
        => "Follow the advice in the alarm, then start the node again.";
    OtherHistory("other_history", "cluster", None)
        "Two nodes that should be in one cluster, or the sources of an edge replica, have \
         different histories of the database. Clients may be writing to both."
        => "[Decide which history to keep](troubleshooting.md#nodes-have-two-histories), and let \
            the nodes of the other one join it.";
    EdgeStopped("edge_stopped", "edge", None)
        "This [edge replica](replicas.md#edge-replicas) cannot follow its source: its credentials \
         are refused, the source has another history, or it needs an upgrade, an extension or \
         disk space. It keeps serving its data."
        => "Do what the alarm says. The replica tries again by itself.";
    EdgeOffline("edge_offline", "edge", None)
        "This edge replica has not been up to date for a minute, or for 15 minutes on a metered \
         link. It keeps serving its data."
        => "Check its network, its relays, and that the cluster has a leader.";
    OutboxStuck("outbox_stuck", "outbox", None)
        "The [outbox](replicas.md#write-while-offline) cannot use its file, is refused, or has \
         delivered nothing for a minute (15 on a metered link). Its writes wait."
        => "Do what the alarm says, or check the link.";
    OutboxRejected("outbox_rejected", "outbox", None)
        "Writes of the outbox have failed in the cluster, or were damaged on the device."
        => "Read their errors at the device's `GET /db/outbox`, and remove the cause. Then \
            [retry them from the cluster](replicas.md#rejected-writes), or delete them.";
    Quarantine("quarantine", "store", None)
        "This replica differs from the others or is damaged. The node serves nothing from it until \
         it has a snapshot from the leader."
        => "The node repairs itself if it reaches a healthy leader. Otherwise [restore a \
            backup](backups.md#restore).";
    Repaired("repaired", "store", None)
        "A repair has replaced this node's database, or another damaged file."
        => "[Examine the old database](troubleshooting.md#after-a-repair), then remove what the \
            alarm names.";
    ReplicasDiffer("replicas_differ", "store", None)
        "Replicas have computed different results, or they differ and there is no majority to \
         repair them from."
        => "The leader checks and repairs by itself. If the alarm stays, [compare the \
            databases](troubleshooting.md#replicas-differ), move the directory of the wrong node \
            away, start it with `-join`, and run `POST /verify`.";
    VerdictVoided("verdict_voided", "store", DAY)
        "This node's data differed from the majority's, and those nodes were lost before they had \
         repaired it. The cluster continues with this node's data."
        => "Check the writes before the index in the alarm. A lost node that returns [keeps its old \
            database](troubleshooting.md#after-a-repair).";
    Damaged("damaged", "store", None)
        "The database file is damaged or cannot be read. Its disk may be failing."
        => "Replace the disk. A member repairs itself. A single node [needs a \
            backup](troubleshooting.md#a-database-is-damaged).";
    ApplierStopped("applier_stopped", "store", None)
        "The node applies nothing, because a write needs more space for the database or for \
         temporary files, or more memory than the leader's machine has."
        => "[Free space](troubleshooting.md#the-disk-is-full). The node then goes on by itself. If \
            the alarm names memory, restart a voter with more of it.";
    EntryWithheld("entry_withheld", "store", None)
        "A [log entry has crashed this node](troubleshooting.md#a-node-crashes-at-each-start) \
         repeatedly. It applies nothing until the nodes have decided about the entry."
        => "Start the other voters. If that is impossible, use `-skip-entry`.";
    EntrySkipped("entry_skipped", "store", DAY)
        "A write that crashed the nodes was made to fail."
        => "Find the client that sent it, and do not let it repeat the write.";
    LongWrite("long_write", "store", None)
        "This node has been applying or validating one write for more than 5 s, and all others \
         wait."
        => "[Find the statement](operations.md#running-statements). Cancel it, or let it finish.";
    WriteLockQueue("write_lock_queue", "store", Some(Duration::from_secs(600)))
        "Transactions of this node keep queueing for the write lock, and `-transaction-mode` \
         is `standard`."
        => "[Choose a mode](transactions.md#choose-a-mode): `concurrent` lets transactions \
            overlap, and `exclusive` keeps the queue without the alarm.";
    QueueDropped("queue_dropped", "queue", DAY)
        "Queued writes were accepted and then failed or were dropped, or their outcome is unknown."
        => "Remove the cause that the alarm names, check the data, and send the writes again.";
    QueueHeld("queue_held", "queue", None)
        "Queued writes wait for disk space. They are only in the memory of this node."
        => "[Free or add space](troubleshooting.md#the-disk-is-full), and do not restart the node \
            before they are written.";
    CopiedName("copied_name", "store", DAY)
        "An `INSERT ... SELECT` has filled a column with its own name, because its source has no \
         such column and SQLite then takes a double-quoted name for a string."
        => "Unless the migration has filled that column afterwards, \
            [correct its values](migrations.md#rebuild-a-table).";
    OutsideReader("outside_reader", "store", None)
        "[Another process](operations.md#reading-the-database-file) holds a read transaction, and \
         the `-wal` file keeps growing."
        => "End that transaction. Later writes shrink the file and end the alarm.";
    Deviation("deviation", "store", DAY)
        "A write of a [transaction](transactions.md) had a different result on this node than the \
         one that its client received."
        => "Run `POST /verify`, check the rows of that transaction, and look for a trusted \
            function that is not deterministic.";
    Extensions("extensions", "store", None)
        "The [extensions](changes-and-search.md#extensions) in this node's flags are not in force."
        => "Start all nodes with the same files.";
    DiskSpace("disk_space", "disk", None)
        "The disk of this node, or those of a quorum, are nearly full. If a quorum is affected, \
         writes that add data are refused."
        => "[Free or add space, or delete rows](troubleshooting.md#the-disk-is-full).";
    SnapshotSpace("snapshot_space", "disk", Some(Duration::from_secs(30)))
        "This node needs a snapshot, and its disk has no room for it."
        => "[Free or add space](troubleshooting.md#the-disk-is-full). The leader tries again by \
            itself.";
    VacuumSkipped("vacuum_skipped", "disk", None)
        "The `VACUUM` of `-auto-vacuum-int` is due, and the disks have no room for it."
        => "[Free or add space](troubleshooting.md#the-disk-is-full), or remove the flag. The \
            leader keeps trying.";
    DiskStalled("disk_stalled", "disk", None)
        "A sync of the leader's log takes longer than an election timeout. The node gives up \
         leadership, unless the disks of the others are slow too."
        => "Check the disk.";
    IdempotencyKeys("idempotency_keys", "idempotency", None)
        "The limit of [idempotency keys](using.md#idempotent-retries) is reached, so writes with a \
         new key are refused. Below feature level 9, old keys are evicted instead, and a late \
         retry is applied again."
        => "Raise or remove `-idempotency-keys-max` on all nodes.";

    NoLeader("no_leader", "cluster", None)
        "This node has known no leader, or has not found its cluster, for half a minute."
        => "Start or reconnect the voters that the alarm names. If they are lost, [recover the \
            cluster](troubleshooting.md#the-cluster-has-no-leader).";
    Removed("removed", "cluster", None)
        "This node was removed from its cluster."
        => "Stop it, or start it with `-join`. If it was removed for its silence, it joins again \
            by itself.";
    TwoLeaders("two_leaders", "cluster", DAY)
        "Two nodes led in the same term. A data directory was cloned or rolled back."
        => "Stop both and compare their databases. Let the wrong one join with an empty directory.";
    TwoProcesses("two_processes", "cluster", Some(Duration::from_secs(120)))
        "Two processes have connected as the same node, from clones of one data directory. The \
         later one is refused."
        => "Stop one. Move its directory away, and start it with `-join` and its own `-node-id`, \
            or with the folder of a [new host](install.md#add-a-host).";
    PeerSetBack("peer_set_back", "links", DAY)
        "A member has lost entries that it had acknowledged. The leader sends them again."
        => "Check the member's disk, and that nobody has put an older directory back.";
    PeerUnreachable("peer_unreachable", "links", None)
        "A voter has not answered for a minute, so the cluster tolerates one failure less."
        => "Check the voter and its link. Remove it if it is gone for good.";
    LinkBlocked("link_blocked", "links", None)
        "This voter cannot connect to another one that the leader hears, so a failover may fail."
        => "Open the Raft port between all members, in both directions.";
    PeerStalled("peer_stalled", "links", None)
        "A member lacks entries and has not advanced for a minute."
        => "Check the member, its link and its disk. Remove it if it is gone for good.";
    Clock("clock", "clock", None)
        "The clock is not set, differs from a peer's, or has jumped in the last ten minutes."
        => "Synchronise the clocks, for example with NTP.";
    Discovery("discovery", "discovery", None)
        "The source of `-disco-mode` cannot be used, so new nodes may not find the cluster."
        => "Repair DNS, Consul or etcd, or the settings for it.";
    Settings("settings", "upgrade", None)
        "A flag of this node differs from the \
         [cluster's setting](cluster.md#settings-of-the-whole-cluster), or waits for an upgrade. Or a member lacks `-auth`."
        => "Start all nodes with the same value, or finish the upgrade.";
    UpgradeCheck("upgrade_check", "upgrade", DAY)
        "While nodes ran different builds, their replicas differed or could not be compared."
        => "Finish the [upgrade](upgrading.md), then run `POST /verify`.";

    Reload("reload", "reload", None)
        "A changed users file, certificate or key was rejected. The old one stays in force, with \
         its passwords, and the next start would fail."
        => "Correct the file. The node reads it again within seconds.";
    UsersDiffer("users_differ", "users", None)
        "For a minute, a member has had other users, rights or passwords than the leader, whose \
         log names them. Two hashes of one password count until its user has logged in on both nodes."
        => "Give all nodes the same file of `-auth`.";
    CertificateExpired("certificate_expired", "tls", None)
        "The certificate of the API or of this node, an intermediate or a CA has expired, so new \
         connections with clients or peers fail."
        => "[Replace the file](security.md#tls), or run \
            [`ferrolite init -renew`](install.md#renew-the-certificates). \
            `ferrolite_certificate_remaining_seconds` warns in advance.";

    PeriodicBackups("periodic_backups", "auto_backups", None)
        "A periodic [backup](backups.md) has failed, is missing or cannot be restored, retention \
         cannot delete, or a clone uses the destination."
        => "Check the destination, its credentials and its free space. The node keeps trying. Stop \
            a clone, and [set its history aside](backups.md#clones-and-old-copies).";
    ContinuousBackups("continuous_backups", "continuous_backups", None)
        "The [continuous backup](backups.md#continuous-backups) is behind, has a gap or cannot be \
         restored, retention cannot delete, or a clone uses the destination."
        => "Check the destination, its credentials and its free space. The node keeps trying. Stop \
            a clone, and [set its history aside](backups.md#clones-and-old-copies). For a \
            [gap](backups.md#gaps), start the members that are down.";

    ChangesUnclaimed("changes_unclaimed", "store", None)
        "[Changes](changes-and-search.md#change-stream) are kept for a receiver that is not configured on \
         the leader."
        => "Start all voters with the same `-cdc-config`, or with `-cdc-config off`.";
    CdcDelivery("cdc_delivery", "cdc", None)
        "[Changes](changes-and-search.md#change-stream) do not reach their receiver."
        => "Check the receiver, and that all voters have the same `-cdc-config`.";
    ChangesLost("changes_lost", "cdc", DAY)
        "[Changes](changes-and-search.md#change-stream) were removed or dropped before their receiver had \
         them, or were too large for it."
        => "Bring the receiver up to date from the database.";
    CdcStart("cdc_start", "cdc_start", None)
        "The files of `-cdc-config` cannot be used."
        => "Correct them. The node keeps trying.";
    OtlpDelivery("otlp_delivery", "otlp", None)
        "Metrics do not reach the OpenTelemetry collector."
        => "Check the collector and `-otlp-endpoint`.";
    OtlpStart("otlp_start", "otlp_start", None)
        "The certificates for the OpenTelemetry collector cannot be used."
        => "Correct them. The node keeps trying.";

    ThreadFailed("thread_failed", "process", None)
        "A background thread has panicked. The node serves on, but that thread's work, such as \
         backups or maintenance, may have stopped."
        => "Restart the node, and report the panic in its log as a bug.";
}
