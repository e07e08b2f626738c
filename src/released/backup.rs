//! Released names of `backup`, and released forms of its functions.

use crate::backup::lineage::Origin;
use crate::backup::periodic::{fetch_single, survey::Survey};
use std::path::Path;

pub use crate::backup::periodic::{BackupSettings, Backups, Keep, Plan, Restore};
pub use crate::backup::periodic::{RestoreSettings, objects, settings, trial};

#[doc(hidden)]
impl Restore {
    /// Restores periodic backups only.
    pub fn read(path: &Path) -> Result<Restore, String> {
        Ok(Restore::new(path, |location, dir, cancel| {
            let (storage, name) = location.open_object(cancel)?;
            let survey = Survey::take(&*storage, &name)?;
            let name = survey.newest()?.map_or(&name, |newest| &newest.entry.name);
            Ok((
                fetch_single(&*storage, name, dir)?,
                Origin::of(&survey.timelines),
                Default::default(),
            ))
        })?)
    }
}

pub(crate) mod root {
    pub use crate::backup::storage;

    pub mod archive {
        pub use crate::backup::continuous::*;

        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Command {
            Restore,
            Backups,
            Verify,
        }

        impl Command {
            pub fn run(self, arguments: &[String]) -> i32 {
                match self {
                    Command::Restore => crate::cli::restore::run(arguments),
                    Command::Backups => crate::cli::backups::run(arguments),
                    Command::Verify => crate::cli::verify::run(arguments),
                }
            }
        }
    }

    pub mod import {
        pub use crate::backup::rqlite::first_start;
        pub use crate::cli::import::{USAGE, run};
    }
}

pub(crate) mod continuous {
    pub use crate::backup::continuous::destination::{
        Destination as Place, RestoreError as Trouble,
    };
    pub use crate::backup::continuous::fingerprint::Fingerprint as Rules;
}

pub(crate) mod continuous_replay {
    use crate::backup::continuous::catalog::{Moment, Plan};
    use crate::backup::continuous::destination::{Destination, RestoreError};
    use crate::backup::continuous::replay::{self, Progress, Replay};

    pub fn restore(
        destination: &Destination,
        plan: &Plan,
        moment: Moment,
        dir: &std::path::Path,
        progress: Progress<'_>,
    ) -> Result<Replay, RestoreError> {
        replay::run(destination, plan, moment, Default::default(), dir, progress)
    }
}

pub(crate) mod periodic {
    pub mod trial {
        pub use crate::backup::periodic::restore_test::{Failure, Fetched, fetch, run as try_out};
    }
}

pub(crate) mod periodic_objects {
    use super::{Keep, Survey};
    use crate::backup::periodic::objects::{Id, content, delete_expired};
    use crate::backup::storage::{Entry, Error, ErrorKind, Storage};
    use crate::db::LogicalHash;
    use std::time::SystemTime;

    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct Newest {
        pub name: String,
        pub id: Id,
        pub content: Option<LogicalHash>,
    }

    pub fn all_stamped(storage: &dyn Storage, name: &str) -> Result<Vec<Entry>, Error> {
        let entries = Survey::take(storage, name)?.backups.into_iter().map(|backup| backup.entry);
        Ok(entries.filter(|entry| entry.name != name).collect())
    }

    pub fn named(storage: &dyn Storage, name: String) -> Result<String, Error> {
        let survey = Survey::take(storage, &name)?;
        let newest = survey.newest().map_err(|choices| Error::new(ErrorKind::Refused, choices))?;
        Ok(newest.map_or(name, |newest| newest.entry.name.clone()))
    }

    pub fn newest(
        storage: &dyn Storage,
        name: &str,
        timestamp: bool,
    ) -> Result<Option<Newest>, Error> {
        let mut backups = Survey::take(storage, name)?.backups.into_iter();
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
        delete_expired(&Survey::take(storage, name)?, storage, made, cluster, keep, now)
    }
}
