//! The calls of the sending thread to the destination. They are counted, and watched for a
//! destination that hangs.

use super::batch_size::BatchSize;
use super::name::LOG;
use super::report::Report;
use crate::backup::destination::LIST_TIME_MAX;
use crate::backup::storage::{
    ASK_TIME_MAX, Entry, Error, ErrorKind, Head, Metadata, Storage, TRANSFER_TIME_MAX,
};
use crate::backup::write_once::obstacle;
use ferrolite_base::telemetry::vars::archive as counters;
use ferrolite_replica::node::NodeHandle;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Instant;

/// The archiver's access to the destination, which records each call in the report.
pub struct ReportingStorage {
    pub storage: Arc<dyn Storage>,
    pub report: Arc<Report>,
    pub batch_size: BatchSize,
    /// Is told of the bytes of uploads, so that a node with a full disk waits for slow ones.
    pub node: Option<NodeHandle>,
}

/// The content of an upload.
struct Counted<'a> {
    rest: &'a [u8],
    node: Option<&'a NodeHandle>,
}

impl Read for Counted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.rest.read(buffer)?;
        self.node.inspect(|node| node.note_uploaded(count as i64));
        Ok(count)
    }
}

impl ReportingStorage {
    /// Its calls are counted, but only those of log shipping are watched.
    pub fn for_another_thread(&self) -> ReportingStorage {
        let report = Report::new(String::new());
        ReportingStorage {
            storage: Arc::clone(&self.storage),
            report,
            batch_size: self.batch_size,
            node: None,
        }
    }

    /// Whether the object is there and may be read.
    pub fn has(&self, name: &str) -> Result<bool, Error> {
        Ok(self.head(name)?.is_some())
    }

    pub fn head(&self, name: &str) -> Result<Option<Head>, Error> {
        counters::NUM_REQUESTS.add(1);
        match self.report.watched(|| self.storage.head(name, ASK_TIME_MAX)) {
            Err(error) if error.kind() == ErrorKind::Refused => Ok(None),
            head => head,
        }
    }

    pub fn is_archived(&self, name: &str) -> Result<bool, Error> {
        counters::NUM_REQUESTS.add(1);
        self.report.watched(|| self.storage.is_archived(name))
    }

    /// Stores an object whose name stands for its content, unless it is there and must stay.
    ///
    /// # Errors
    /// The object may be there nevertheless.
    pub fn put(&mut self, name: &str, content: &[u8]) -> Result<(), Error> {
        counters::NUM_REQUESTS.add(1);
        let bytes = content.len();
        let began = Instant::now();
        let size = Some(bytes as u64);
        let nothing = Metadata::default();
        let mut content = Counted { rest: content, node: self.node.as_ref() };
        let put = || self.storage.put(name, &mut content, size, &nothing, TRANSFER_TIME_MAX);
        if let Err(error) = self.report.watched(put) {
            // The same entries have other bytes from another node, or with encryption.
            let stored = self.report.watched(|| obstacle(&*self.storage, name, &error));
            if stored.is_some_and(|it| Some(it) == size || name.starts_with(LOG)) {
                return Ok(());
            }
            content
                .node
                .inspect(|node| node.note_uploaded(content.rest.len() as i64 - bytes as i64));
            self.batch_size.failed(bytes);
            return Err(error);
        }
        self.report.access.prove();
        self.batch_size.arrived(bytes, began.elapsed());
        counters::NUM_OBJECTS_TX.add(1);
        counters::NUM_BYTES_TX.add(bytes as u64);
        Ok(())
    }

    pub fn list(&self, prefix: &str) -> Result<Vec<Entry>, Error> {
        counters::NUM_REQUESTS.add(1);
        self.report.watched(|| self.storage.list(prefix, LIST_TIME_MAX))
    }

    /// # Errors
    /// The object may still be there.
    pub fn delete(&self, name: &str) -> Result<(), Error> {
        counters::NUM_REQUESTS.add(1);
        self.report.watched(|| self.storage.delete(name, ASK_TIME_MAX))
    }
}
