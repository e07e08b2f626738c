//! Released names of `backup`, and released forms of its functions.

use crate::backup::lineage::Origin;
use crate::backup::periodic::{download, listing::BackupListing};
use std::path::Path;

pub use crate::backup::periodic::{BackupSettings, Backups, Keep, Plan, Restore};
pub use crate::backup::periodic::{RestoreSettings, objects, settings, trial};

impl Restore {
    /// Restores periodic backups only.
    pub fn read(path: &Path) -> Result<Restore, String> {
        Ok(Restore::new(path, |location, keys, (dir, _), cancel| {
            let (storage, name) = location.open_object(cancel)?;
            let listing = BackupListing::take(&*storage, &name)?;
            if location.cluster.is_some() {
                return Err(crate::backup::error::BackupError::other("unknown key \"cluster\""));
            }
            let name = listing.newest()?.map_or(&name, |newest| &newest.entry.name);
            Ok((
                download(&*storage, keys, name, dir)?,
                Origin::of(&listing.timelines),
                Default::default(),
            ))
        })?)
    }
}

pub(crate) mod continuous {
    use crate::backup::destination::{Destination, RestoreError};
    use crate::backup::error::BackupError;
    use crate::backup::storage::Storage;
    use ferrolite_base::sys::cancel::Cancel;
    use std::sync::Arc;

    pub use crate::backup::continuous::fingerprint::Fingerprint as Rules;

    /// A destination with plain backups.
    #[derive(Clone)]
    pub struct Place {
        pub storage: Arc<dyn Storage>,
        pub cancel: Cancel,
    }

    #[derive(Debug, PartialEq, Eq, thiserror::Error)]
    pub enum Trouble {
        #[error("{name}: {text}")]
        Bad { name: String, text: String },
        #[error("{0}")]
        Failed(String),
    }

    impl Place {
        pub fn read(&self, name: &str, bytes_max: u64) -> Result<Vec<u8>, Trouble> {
            self.destination().read(name, bytes_max).map_err(Trouble::of)
        }

        pub(super) fn destination(&self) -> Destination {
            let Place { storage, cancel } = self.clone();
            Destination { storage, cancel, keys: Default::default() }
        }
    }

    impl From<Trouble> for BackupError {
        fn from(trouble: Trouble) -> BackupError {
            BackupError::other(trouble)
        }
    }

    impl Trouble {
        pub(super) fn of(error: RestoreError) -> Trouble {
            match error {
                RestoreError::Bad { name, text } => Trouble::Bad { name, text },
                other => Trouble::Failed(other.to_string()),
            }
        }
    }
}

pub(crate) mod continuous_replay {
    use super::continuous::{Place, Trouble};
    use crate::backup::continuous::catalog::{Moment, Plan};
    use crate::backup::continuous::replay::{self, Progress, Replay};

    pub fn restore(
        place: &Place,
        plan: &Plan,
        moment: Moment,
        dir: &std::path::Path,
        progress: Progress<'_>,
    ) -> Result<Replay, Trouble> {
        replay::run(&place.destination(), plan, moment, Default::default(), dir, progress)
            .map_err(Trouble::of)
    }
}

pub(crate) mod periodic {
    pub mod trial {
        use crate::backup::restore_test::{self, Restored};
        use crate::backup::storage::{Error, Storage};
        use ferrolite_sql::LogicalHash;
        use std::path::Path;
        use std::time::Duration;

        pub use restore_test::{Failure, Fetched};

        pub fn fetch(
            storage: &dyn Storage,
            name: &str,
            dir: &Path,
            timeout: Duration,
        ) -> Result<Fetched, Error> {
            crate::backup::periodic::fetch(storage, &Default::default(), name, dir, timeout)
        }

        pub fn try_out(
            storage: &dyn Storage,
            name: &str,
            dir: &Path,
            expected: Option<&LogicalHash>,
            timeout: Duration,
        ) -> Result<(), Failure> {
            let fetched =
                fetch(storage, name, dir, timeout).map_err(|error| Failure::of(&error))?;
            Restored::Load(fetched).test(expected)
        }
    }
}

pub(crate) mod periodic_objects {
    use super::{BackupListing, Keep};
    use crate::backup::periodic::objects::{Id, content, delete_expired};
    use crate::backup::storage::{self, Entry, Error, ErrorKind, Storage};
    use ferrolite_sql::LogicalHash;
    use std::time::{Duration, SystemTime};

    pub const ASK_TIME_MAX: Duration = storage::ASK_TIME_MAX;

    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Newest {
        pub name: String,
        pub id: Id,
        pub content: Option<LogicalHash>,
    }

    pub fn all_stamped(storage: &dyn Storage, name: &str) -> Result<Vec<Entry>, Error> {
        let entries =
            BackupListing::take(storage, name)?.backups.into_iter().map(|backup| backup.entry);
        Ok(entries.filter(|entry| entry.name != name).collect())
    }

    pub fn named(storage: &dyn Storage, name: String) -> Result<String, Error> {
        let listing = BackupListing::take(storage, &name)?;
        let newest = listing.newest().map_err(|choices| Error::new(ErrorKind::Refused, choices))?;
        Ok(newest.map_or(name, |newest| newest.entry.name.clone()))
    }

    pub fn newest(
        storage: &dyn Storage,
        name: &str,
        timestamp: bool,
    ) -> Result<Option<Newest>, Error> {
        let mut backups = BackupListing::take(storage, name)?.backups.into_iter();
        let newest = backups.rfind(|backup| backup.stamp_us.is_some() == timestamp);
        Ok(newest.and_then(|it| {
            Some(Newest { name: it.entry.name, id: it.id?, content: content(&it.metadata) })
        }))
    }

    pub fn delete_old(
        storage: &dyn Storage,
        name: &str,
        made: &str,
        cluster: &str,
        keep: Keep,
        now: SystemTime,
    ) -> Result<usize, Error> {
        delete_expired(&BackupListing::take(storage, name)?, storage, made, cluster, keep, now)
    }
}

// Releases promised these. The keys inside are never changed, so a panic leaves them whole.
impl std::panic::UnwindSafe for crate::backup::periodic::Restore {}
impl std::panic::RefUnwindSafe for crate::backup::periodic::Restore {}
