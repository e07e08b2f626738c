//! The thread `outbox`: posts the waiting writes to a member, one batch at a time. Only a receipt
//! settles a write; after anything else it waits. The thread also shrinks the file. While
//! there is nothing to do, it sleeps.

use super::batch::{Batch, RECORDS_MAX, Receipt, WRITES_PATH};
use super::store::Store;
use super::{Outbox, OutboxError};
use crate::edge::upstream::{FollowError, PAUSE_MIN, Upstream};
use crossbeam_channel::{Receiver, at, never, select};
use ferrolite_base::text::time::parse_http;
use ferrolite_replica::node::history::epoch::LogPoint;
use ferrolite_transport::client::{self, Answer, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// A member is silent while it runs a batch.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The largest write takes a quarter of this at 10 kbit/s.
const TIME_MAX: Duration = Duration::from_secs(3600);
/// It holds the longest error for each record, with every byte escaped.
const RECEIPT_BYTES_MAX: u64 = 2 << 20;
/// A refused batch shrinks to this size, because a refusal can last for weeks on a metered link.
const REFUSED_BYTES_MAX: usize = 4096;
/// The pause after the file could not shrink.
const SHRINK_PAUSE: Duration = Duration::from_secs(10);

/// A receipt, and the time of the member that gave it.
type Delivery = (Receipt, Option<i64>);

pub(super) struct Sender {
    outbox: Arc<Outbox>,
    members: Upstream,
    woken: Receiver<()>,
    /// It shrinks when a batch may have been too large for the link, and grows with each receipt.
    records_max: usize,
    pause: Duration,
}

impl From<OutboxError> for FollowError {
    fn from(error: OutboxError) -> FollowError {
        FollowError::Stopped(error.to_string())
    }
}

impl Sender {
    pub fn new(outbox: Arc<Outbox>, members: Upstream, woken: Receiver<()>) -> Sender {
        Sender { outbox, members, woken, records_max: RECORDS_MAX, pause: PAUSE_MIN }
    }

    pub fn run(mut self) {
        let mut shrink_at = None;
        loop {
            if self.outbox.is_retry_ordered.swap(false, Ordering::Relaxed) {
                // A whole fleet gets the order at once, so each device waits for a random time.
                self.members.rest(Duration::from_secs(1));
                match self.outbox.retry() {
                    Ok(count) => log::info!(target: "edge", "retrying {count} rejected writes"),
                    Err(error) => log::warn!(target: "edge", "an ordered retry failed: {error}"),
                }
            }
            let sent = self.send_next();
            let saved = self.outbox.with_store(Store::save);
            if self.members.cancel.is_cancelled() {
                break;
            }
            if shrink_at.is_none_or(|at| Instant::now() >= at) {
                shrink_at = self.shrink();
            }
            let is_empty = self.outbox.counts().waiting == 0;
            // A full disk must not slow the delivery, so it is a failure only afterwards.
            let failure = sent.err().or(saved.err().filter(|_| is_empty).map(FollowError::from));
            let has_failed = failure.is_some();
            self.outbox.status.note_round(failure);
            if has_failed {
                self.pause = self.members.rest(self.pause);
            } else if is_empty {
                select! {
                    recv(self.woken) -> _ => {}
                    recv(shrink_at.map_or_else(never, at)) -> _ => {}
                    recv(self.members.cancel.closed()) -> _ => {}
                }
            }
        }
        // Closing moves the WAL into the file.
        *self.outbox.store.lock() = None;
    }

    /// Takes one step, so that writes wait little. Returns when the next is due.
    fn shrink(&self) -> Option<Instant> {
        match self.outbox.with_store(|store| Ok(store.shrink())).flatten() {
            Ok(has_shrunk) => has_shrunk.then(Instant::now),
            Err(error) => {
                log::debug!(target: "edge", "the outbox cannot give space back: {error}");
                // Damage does not pass, and each attempt may write as much as the file holds.
                Some(Instant::now() + if error.is_lasting() { TIME_MAX } else { SHRINK_PAUSE })
            }
        }
    }

    fn send_next(&mut self) -> Result<(), FollowError> {
        let cluster = self.outbox.with_store(|store| self.outbox.destination(store))?;
        if self.outbox.counts().waiting == 0 {
            return Ok(());
        }
        let Some(cluster) = cluster else {
            // Looking again costs no traffic.
            self.pause = PAUSE_MIN;
            return Err(FollowError::Offline("this replica has no snapshot yet".to_owned()));
        };
        let batch = self.outbox.with_store(|store| store.next_batch(cluster, self.records_max))?;
        let Some(batch) = batch else { return Ok(()) };
        let (receipt, member_us) = self.post_to_any(&batch)?;
        let member_us = member_us.filter(|_| !self.outbox.progress.0.lock().is_following());
        self.pause = PAUSE_MIN;
        self.records_max = RECORDS_MAX.min(2 * self.records_max);
        if let Some(first) = receipt.rejected.first() {
            log::warn!(target: "edge", "the cluster has rejected {} of the outbox's writes, first \
                with {:?}", receipt.rejected.len(), first.error);
        }
        self.outbox.with_store(|store| {
            store.settle(&batch, &receipt);
            store.note_delivery(member_us);
            Ok(())
        })?;
        Ok(())
    }

    /// Tries each member once. The failure needs a person only if that of every member does.
    fn post_to_any(&mut self, batch: &Batch) -> Result<Delivery, FollowError> {
        let mut failures = Vec::new();
        for _ in 0..self.members.sources() {
            match self.post(batch) {
                Ok(delivery) => return Ok(delivery),
                Err(failure) => failures.push(failure),
            }
            self.members.rotate();
        }
        let mildest = failures.into_iter().min_by_key(|it| matches!(it, FollowError::Stopped(_)));
        Err(mildest.expect("there is at least one member"))
    }

    fn post(&mut self, batch: &Batch) -> Result<Delivery, FollowError> {
        let client = self.members.kept_client(SILENCE_MAX)?;
        let at = self.outbox.progress.0.lock().at.unwrap_or(LogPoint::unhashed(Default::default()));
        let url = format!("{}{WRITES_PATH}?after={at}", self.members.url());
        let body = batch.encode();
        let request = client.post(&url).body(&body).repeatable().attempts(1);
        let request = request.timeout(TIME_MAX).answer_bytes_max(RECEIPT_BYTES_MAX);
        let read = |it: Answer| Ok((it.header("date").and_then(parse_http), it.ok()?.bytes()?));
        match self.members.authorize(request)?.send().and_then(read) {
            Ok((date_s, bytes)) => {
                let text = || format!("{url}: the response is not that of a Ferrolite node");
                let receipt = Receipt::decode(&bytes, batch);
                let receipt = receipt.ok_or_else(|| FollowError::Offline(text()))?;
                Ok((receipt, date_s.map(|it| it * 1_000_000)))
            }
            Err(error) => {
                if may_be_too_large(&error, body.len()) {
                    self.records_max = batch.records.len().div_ceil(4);
                }
                Err(failure_of(&error, batch))
            }
        }
    }
}

fn may_be_too_large(error: &client::Error, bytes: usize) -> bool {
    use ErrorKind::{Broken, Status, Timeout};
    match error.kind() {
        Timeout | Broken | Status(408 | 413 | 502 | 504) => true,
        Status(_) => bytes > REFUSED_BYTES_MAX,
        _ => false,
    }
}

fn failure_of(error: &client::Error, batch: &Batch) -> FollowError {
    match error.kind() {
        ErrorKind::Status(401 | 403) => FollowError::Stopped(format!(
            "{error}: the user of -follow-credentials needs \"replicate\" and a right to write"
        )),
        ErrorKind::Status(413) if batch.records.len() == 1 => {
            FollowError::Stopped(format!("{error}: a proxy must allow bodies of 1 MiB"))
        }
        ErrorKind::Status(409 | 421) | ErrorKind::Invalid | ErrorKind::Tls => {
            FollowError::Stopped(error.to_string())
        }
        _ => FollowError::Offline(error.to_string()),
    }
}
