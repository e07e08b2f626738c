//! The released items of `ferrolite-replica`.

pub mod cluster {
    pub use ferrolite_replica::cluster::{
        Ask, Asked, Cluster, ClusterSettings, CurrentMembership, FormError, Formation, JoinError,
        LEAVE_TIME_MAX, NetAsk, NodeControl, SurvivorStanding,
    };
    pub mod claimed {
        pub use ferrolite_replica::cluster::recovery::claimed::{
            CLAIM_FILE, forget, read, why_barred,
        };
    }
    pub mod disco {
        pub use ferrolite_replica::cluster::disco::Source;
        pub use ferrolite_replica::cluster::disco::{Fixed, open};
        pub mod lan {
            pub use ferrolite_replica::cluster::disco::lan::{Lan, addresses, own_address};
        }
        pub mod registry {
            pub use ferrolite_replica::cluster::disco::registry::Place;
            pub use ferrolite_replica::cluster::disco::registry::{
                Entry, Key, REGISTER_INTERVAL, REPORT_INTERVAL, REQUEST_TIME_MAX, Record, Registry,
            };
        }
    }
    pub mod identity {
        pub use ferrolite_replica::cluster::identity::{
            ClusterPlan, FormingRecord, Founder, IDENTITY_FILE, Identity, IdentityError,
            SavedPromise, draft, owner, prepare, read, rename, settle, write,
        };
    }
    pub mod peers_json {
        pub use ferrolite_replica::cluster::recovery::peers_json::{
            Peers, PeersError, RECOVERY_DIR, find,
        };
    }
    pub mod place {
        pub use ferrolite_replica::cluster::place::{LOOK_INTERVAL, Watch, find};
    }
}

pub mod coordinator {
    pub use ferrolite_replica::coordinator::{
        ADVICE_JOINED, AdminDone, AdminOptions, Answer, Backend, BackupDone, BackupRequest,
        BackupStart, BackupStream, BootStart, Coordinator, CoordinatorSettings, Done, Error,
        LeaderBackup, LoadDone, LoadRequest, LoadSource, LoadStart, Membership, PACKED_START_BYTES,
        PermitDone, Progress, ReadPermit, ReadPurpose, Ready, ReportNodes, ReportStatus,
        START_BYTES, ServeAdmin, ServeBackups, ServeChecks, ServeLoads, ServeReads, ServeWrites,
        Service, Session, StoreStatus, SyntaxChecker, UNPACKED_BYTES_MAX, VerifyDone, Waiting,
        WriteDone, Written, has_magic, is_database, is_joined_database, is_joined_text,
        script_steps, split_statements, unpacked_start,
    };
    pub use ferrolite_replica::coordinator::{Level, ReadOptions};
    pub mod admin {
        pub use ferrolite_replica::coordinator::admin::{AdminDone, AdminOptions, ServeAdmin};
    }
    pub mod backup {
        pub use ferrolite_replica::coordinator::backup::{
            BackupDone, BackupRequest, BackupStart, BackupStream, LeaderBackup, ServeBackups,
        };
    }
    pub mod error {
        pub use ferrolite_replica::coordinator::error::Error;
    }
    pub mod inbound {
        pub use ferrolite_replica::coordinator::routing::inbound::Inbound;
    }
    pub mod load {
        pub use ferrolite_replica::coordinator::backup::load::{
            BootStart, LoadDone, LoadRequest, LoadStart, ServeLoads,
        };
    }
    pub mod options {
        pub use ferrolite_replica::coordinator::options::{Level, ReadOptions, ReadPurpose};
    }
    pub mod peers {
        pub use ferrolite_replica::coordinator::routing::peers::{
            LeaderDone, NodeDone, NodeReport, NodesDone, ReportNodes,
        };
    }
    pub mod queue {
        pub use ferrolite_replica::coordinator::queue::{
            QueueDone, QueueHandle, QueueOptions, QueueWrites,
        };
    }
    pub mod read {
        pub use ferrolite_replica::coordinator::read::{PermitDone, ReadPermit, ServeReads};
    }
    pub mod space {
        pub use ferrolite_replica::coordinator::space::SpaceWatch;
    }
    pub mod status {
        pub use ferrolite_replica::coordinator::status::{
            DiskStatus, ExtensionsStatus, PeerContact, RaftStatus, ReportStatus, Service,
            StoreStatus,
        };
    }
    pub mod timer {
        pub use ferrolite_replica::coordinator::timer::{Timer, TimerHandle, TimerKey};
    }
    pub mod verify {
        pub use ferrolite_replica::coordinator::admin::verify::{ServeChecks, VerifyDone};
    }
    pub mod write {
        pub use ferrolite_replica::coordinator::write::{ServeWrites, WriteDone, Written};
    }
}

pub mod node {
    pub use ferrolite_replica::node::{
        ApplyDone, Maintenance, MaintenanceOptions, Node, NodeError, NodeHandle, NodeOptions,
        OpenError, Origin, PeerContact, RaftStatus, ReceiverOfChanges, Store, known_incarnation,
        set_aside,
    };
    pub mod applied {
        pub use ferrolite_replica::node::state::applied::{AppliedIndex, OnApplied, WaitKey};
    }
    pub mod applier_thread {
        pub use ferrolite_replica::node::threads::applier_thread::{
            APPLIER_INBOX_MAX, ApplierInput, ApplierThread, Committed, CompactionPolicy, now_us,
        };
    }
    pub mod backup {
        pub use ferrolite_replica::node::snapshots::backup::OwnBackup;
        pub use ferrolite_replica::node::snapshots::backup::OwnCopy;
    }
    pub mod clock {
        pub use ferrolite_replica::node::history::clock::EntryClock;
    }
    pub mod crash_note {
        pub use ferrolite_replica::node::repair::crash_note::{
            CrashNote, FILE, Suspect, blame_machine,
        };
    }
    pub mod database {
        pub use ferrolite_replica::node::database::Database;
    }
    pub mod extensions {
        pub use ferrolite_replica::node::upgrade::extensions::agree;
    }
    pub mod foreign {
        pub use ferrolite_replica::node::startup::foreign::refusal;
    }
    pub mod handle {
        pub use ferrolite_replica::node::handle::{
            AdminError, AppliedEntry, ApplyDone, ChangeDone, NodeError, NodeHandle, ReadDone,
            SnapshotDone, TransferDone,
        };
    }
    pub mod inbox {
        pub use ferrolite_replica::node::threads::inbox::{Inbox, InboxSender, Quiet, inbox};
    }
    pub mod log_read {
        pub use ferrolite_replica::node::history::log_read::{LogPiece, LogReadDone, LogReadError};
    }
    pub mod maintenance {
        pub use ferrolite_replica::node::maintenance::{
            Maintenance, MaintenanceOptions, ReceiverOfChanges,
        };
    }
    pub mod net_peers {
        pub use ferrolite_replica::node::peers::net_peers::NetPeers;
    }
    pub mod open {
        pub use ferrolite_replica::node::startup::open::{
            DATABASE_FILE, Lock, Node, NodeOptions, Origin, WAL_DIR, create_durably,
        };
    }
    pub mod outbox {
        pub use ferrolite_replica::node::threads::outbox::Outbox;
    }
    pub mod pending {
        pub use ferrolite_replica::node::pending::Pending;
    }
    pub mod pins {
        pub use ferrolite_replica::node::snapshots::pins::{Lent, Pin, Pins};
    }
    pub mod quarantine {
        pub use ferrolite_replica::node::repair::quarantine::{Hash, Quarantine};
    }
    pub mod raft_peers {
        pub use ferrolite_replica::node::peers::raft_peers::ArrivedCopy;
        pub use ferrolite_replica::node::peers::raft_peers::{PeerNetwork, PeerNotes};
    }
    pub mod raft_thread {
        pub use ferrolite_replica::node::threads::raft_thread::{
            LogBounds, RAFT_INBOX_MAX, RaftInput, RaftThread,
        };
    }
    pub mod recover {
        pub use ferrolite_replica::node::startup::recover::{
            OpenError, Store, known_incarnation, set_aside,
        };
    }
    pub mod replay {
        pub use ferrolite_replica::node::replay::Replay;
    }
    pub mod slow_log {
        pub use ferrolite_replica::node::slow_log::SlowLog;
    }
    pub mod snapshot_in {
        pub use ferrolite_replica::node::snapshots::snapshot_in::receive;
    }
    pub mod space {
        pub use ferrolite_replica::node::space::{Disk, Space, is_used_up, watch_for_end};
        pub use ferrolite_replica::node::space::{Level, lacks_room, start_again_with_room};
    }
    pub mod spawn {
        pub use ferrolite_replica::node::threads::spawn::{
            end_process, spawn_critical, stop_for_full_disk, stop_for_temporary_files, stop_process,
        };
    }
    pub mod state {
        pub use ferrolite_replica::node::state::CopyState;
        pub use ferrolite_replica::node::state::{
            ApplierState, CallerState, Facts, NodeState, RaftState, Signals, Started,
        };
    }
    pub mod status {
        pub use ferrolite_replica::node::state::status::{PeerContact, RaftStatus};
    }
    pub mod suspect {
        pub use ferrolite_replica::node::repair::suspect::{fate, watch};
    }
    pub mod verify {
        pub use ferrolite_replica::node::repair::verify::hash_in_background;
        pub use ferrolite_replica::node::repair::verify::{
            BUSY, CheckDone, Hashes, Report, Verifier, VerifierHandle,
        };
    }
    pub mod wal_thread {
        pub use ferrolite_replica::node::threads::wal_thread::{
            ARCHIVE_LOG_BYTES_MAX, LOG_BYTES_KEPT, LOG_BYTES_KEPT_TIGHT, READ_BYTES_MAX,
            WAL_INBOX_MAX, WalInput, WalThread,
        };
    }
}
