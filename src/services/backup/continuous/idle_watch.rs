//! Watches an idle archive in a bucket, where each list costs money.
//!
//! One whole audit runs through a [`Recorder`]. While its lists stay as they were, another audit
//! would find the same. So they are only repeated, one at a time, until one differs. An
//! archive that grows needs whole audits, with a pause for each list that the last one took.

use super::calls::ReportingStorage;
use crate::backup::storage::{Entry, Error, Head, Metadata, Storage};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::Read;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The pause per listing request, so that there are four in a minute at most.
const LIST_PAUSE: Duration = Duration::from_secs(15);
/// The pause between whole audits, per listing request, and the limit of that pause.
const AUDIT_LIST_PAUSE: Duration = Duration::from_secs(10);
const AUDIT_PAUSE_MAX: Duration = Duration::from_secs(900);
const OBJECTS_PER_REQUEST: usize = 1000;

/// A prefix and its objects.
type Listing = (String, Vec<Entry>);

/// Keeps each list, and serves calls from it where it can.
#[derive(Debug)]
pub struct Recorder {
    storage: Arc<dyn Storage>,
    lists: Mutex<VecDeque<Listing>>,
}

pub struct IdleWatch {
    lists: VecDeque<Listing>,
    next: Instant,
}

fn requests_for(listed: &[Entry]) -> u32 {
    (1 + listed.len() / OBJECTS_PER_REQUEST) as u32
}

impl Recorder {
    pub fn new(storage: &Arc<dyn Storage>) -> Arc<Recorder> {
        Arc::new(Recorder { storage: Arc::clone(storage), lists: Mutex::default() })
    }

    pub fn pause(&self) -> Duration {
        let requests: u32 = self.lists.lock().iter().map(|(_, listed)| requests_for(listed)).sum();
        AUDIT_PAUSE_MAX.min(AUDIT_LIST_PAUSE * requests)
    }

    /// `unwatched`: a prefix that changes only together with another one.
    pub fn watch(&self, unwatched: &str) -> IdleWatch {
        let mut lists = std::mem::take(&mut *self.lists.lock());
        lists.retain(|(prefix, _)| prefix != unwatched);
        IdleWatch { lists, next: Instant::now() + LIST_PAUSE }
    }
}

impl IdleWatch {
    /// Gives the next turn to another list, if it has come.
    pub fn take_turn(&mut self) -> bool {
        let is_due = Instant::now() >= self.next;
        if is_due {
            self.next = Instant::now() + LIST_PAUSE;
        }
        is_due
    }

    /// Repeats the next list, if that is due.
    pub fn is_unchanged(&mut self, calls: &ReportingStorage) -> bool {
        let Some((prefix, before)) = self.lists.front().filter(|_| Instant::now() >= self.next)
        else {
            return true;
        };
        let is_same = calls.list(prefix).is_ok_and(|now| now == *before);
        self.next = Instant::now() + LIST_PAUSE * requests_for(before);
        self.lists.rotate_left(1);
        is_same
    }
}

impl Storage for Recorder {
    fn list(&self, prefix: &str, timeout: Duration) -> Result<Vec<Entry>, Error> {
        let mut lists = self.lists.lock();
        if let Some((_, all)) = lists.iter().find(|(wider, _)| prefix.starts_with(wider.as_str())) {
            return Ok(all.iter().filter(|it| it.name.starts_with(prefix)).cloned().collect());
        }
        let found = self.storage.list(prefix, timeout)?;
        lists.push_back((prefix.to_owned(), found.clone()));
        Ok(found)
    }

    fn put(
        &self,
        name: &str,
        content: &mut dyn Read,
        bytes: Option<u64>,
        metadata: &Metadata,
        timeout: Duration,
    ) -> Result<u64, Error> {
        self.storage.put(name, content, bytes, metadata, timeout)
    }

    fn get(&self, name: &str, timeout: Duration) -> Result<Box<dyn Read + Send>, Error> {
        self.storage.get(name, timeout)
    }

    fn head(&self, name: &str, timeout: Duration) -> Result<Option<Head>, Error> {
        self.storage.head(name, timeout)
    }

    fn is_archived(&self, name: &str) -> Result<bool, Error> {
        self.storage.is_archived(name)
    }

    fn delete(&self, name: &str, timeout: Duration) -> Result<(), Error> {
        self.storage.delete(name, timeout)
    }

    fn probe(&self, name: &str, timeout: Duration) -> Result<(), Error> {
        self.storage.probe(name, timeout)
    }
}
