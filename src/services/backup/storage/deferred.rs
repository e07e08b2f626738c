//! A storage that is opened at its first use. A key file that is missing when a node starts then
//! fails the backups until it is back, and not the node. So does a directory that has vanished.

use super::{Entry, Error, Head, Location, Metadata, MountGuard, Skip, Storage};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::telemetry::vars;
use std::io::Read;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

#[derive(Debug)]
pub struct Deferred {
    directory: Location,
    cancel: Cancel,
    guard: Arc<MountGuard>,
    opened: OnceLock<Arc<dyn Storage>>,
}

impl Deferred {
    pub fn new(directory: Location, cancel: &Cancel, guard: Arc<MountGuard>) -> Deferred {
        Deferred { directory, cancel: cancel.clone(), guard, opened: OnceLock::new() }
    }

    fn storage(&self) -> Result<&Arc<dyn Storage>, Error> {
        self.guard.admit()?;
        if let Some(storage) = self.opened.get() {
            return Ok(storage);
        }
        let storage = self.directory.open_directory(&self.cancel);
        let storage = storage.map_err(|error| error.within("failed to create storage client"))?;
        Ok(self.opened.get_or_init(|| storage))
    }
}

impl Storage for Deferred {
    fn put(
        &self,
        name: &str,
        content: &mut dyn Read,
        bytes: Option<u64>,
        metadata: &Metadata,
        timeout: Duration,
    ) -> Result<u64, Error> {
        self.storage()?.put(name, content, bytes, metadata, timeout)
    }

    fn get(&self, name: &str, timeout: Duration) -> Result<Box<dyn Read + Send>, Error> {
        self.storage()?.get(name, timeout)
    }

    fn head(&self, name: &str, timeout: Duration) -> Result<Option<Head>, Error> {
        self.storage()?.head(name, timeout)
    }

    fn list(&self, prefix: &str, timeout: Duration) -> Result<Vec<Entry>, Error> {
        vars::archive::NUM_LISTS.add(1);
        self.storage()?.list(prefix, timeout)
    }

    fn list_flat(&self, prefix: &str, skip: Skip, timeout: Duration) -> Result<Vec<Entry>, Error> {
        vars::archive::NUM_LISTS.add(1);
        self.storage()?.list_flat(prefix, skip, timeout)
    }

    fn is_archived(&self, name: &str) -> Result<bool, Error> {
        self.storage()?.is_archived(name)
    }

    fn clock(&self) -> Option<SystemTime> {
        self.storage().ok()?.clock()
    }

    fn delete(&self, name: &str, timeout: Duration) -> Result<(), Error> {
        self.storage()?.delete(name, timeout)
    }

    fn probe(&self, name: &str, timeout: Duration) -> Result<(), Error> {
        // A lock on this object is no lack of rights.
        let probed = self.storage()?.probe(name, timeout);
        probed.or_else(|error| if error.is_locked() { Ok(()) } else { Err(error) })?;
        // The probe may have created the directory.
        self.guard.admit()
    }

    fn last_upload(&self) -> Option<String> {
        self.storage().ok()?.last_upload()
    }

    fn annotate(&self, name: &str, key: &str, value: &str) -> Result<(), Error> {
        self.storage()?.annotate(name, key, value)
    }

    fn sweep(&self, prefix: &str, is_own: fn(&str) -> bool, before: SystemTime) {
        if let Ok(storage) = self.storage() {
            storage.sweep(prefix, is_own, before);
        }
    }
}
