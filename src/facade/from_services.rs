//! The released items of `ferrolite-services`.

pub mod backup {
    pub use crate::backup::periodic::objects;
    pub use crate::backup::periodic::settings;
    pub use crate::backup::periodic::trial;
    pub use ferrolite_services::backup::{
        BackupSettings, Backups, Keep, Plan, Restore, RestoreSettings,
    };
    pub mod continuous {
        pub use ferrolite_services::backup::continuous::{Archive, Archiving, History, refusal};
        pub use ferrolite_services::backup::continuous::{Place, Rules, Trouble};
        pub mod catalog {
            pub use ferrolite_services::backup::continuous::catalog::{
                Backups, BadObjects, Base, Catalog, Moment, NoPlan, Plan, Point, Range, Reason,
                Segment, log_after,
            };
        }
        pub mod replay {
            pub use ferrolite_services::backup::continuous::replay::restore;
            pub use ferrolite_services::backup::continuous::replay::{Progress, Replay};
        }
    }
    pub mod periodic {
        pub use ferrolite_services::backup::periodic::{
            BackupSettings, Backups, Keep, Plan, Restore, RestoreSettings,
        };
        pub mod objects {
            pub use ferrolite_services::backup::periodic::objects::{
                ASK_TIME_MAX, Newest, all_stamped, delete_old, named, newest,
            };
            pub use ferrolite_services::backup::periodic::objects::{Id, content, stamped};
        }
        pub mod settings {
            pub use ferrolite_services::backup::periodic::settings::{
                BackupSettings, Keep, RestoreSettings,
            };
            pub use ferrolite_services::backup::periodic::settings::{
                check_keys, flag, keep, object, read, time,
            };
        }
        pub mod trial {
            pub use ferrolite_services::backup::periodic::trial::{
                Failure, Fetched, fetch, try_out,
            };
        }
    }
    pub mod rqlite {
        pub mod first_start {
            pub use ferrolite_services::backup::rqlite::first_start::{
                DATABASE_FILE, WORK_DIR, load, refusal,
            };
        }
    }
    pub mod storage {
        pub use ferrolite_services::backup::storage::{
            DESCRIPTION, Entry, Error, ErrorKind, Head, Kind, Location, Metadata, Storage,
            probe_in_time,
        };
    }
}

pub mod changes {
    pub use ferrolite_services::changes::{Basis, Follower, Following, Hub, Next, Wake};
    pub mod cdc {
        pub use ferrolite_services::changes::cdc::{Cdc, KEPT_BYTES, Sending};
    }
}
