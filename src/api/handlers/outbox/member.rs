//! `POST /db/edge/writes`: a member puts a batch from a device's outbox through the log.
//!
//! Each record is an entry of its own. They go in rounds of several, so that they share the syncs
//! of the log. The applier keeps them in order. No worker waits for a round.

use super::body;
use crate::engine::{Body, Response};
use crate::front::ApiCall;
use crate::reply::{self, ApiReply};
use crate::{handlers, params};
use ferrolite_base::auth::Operation;
use ferrolite_base::command::outbox::{OutboxId, stream_id};
use ferrolite_replica::coordinator::write::outbox::{self, Settled};
use ferrolite_replica::coordinator::{Coordinator, Error, RequestOptions};
use ferrolite_replica::node::history::epoch::LogPoint;
use ferrolite_services::edge::Source;
use ferrolite_services::edge::outbox::batch::{BATCH_BYTES_MAX, Batch, Receipt, Rejection};
use ferrolite_sql::{announce_delete, frees_space};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// No round begins later than this, so that the device learns of its progress.
const TIME_MAX: Duration = Duration::from_secs(5);
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
const ROUND_RECORDS_MAX: usize = 64;
/// With so many records under way, a round has only one. A fleet that returns after an outage must
/// leave the leader's queue to other clients.
const IN_FLIGHT_MAX: usize = 256;

static IN_FLIGHT: AtomicUsize = AtomicUsize::new(0);

pub(crate) fn handle(mut call: ApiCall, reply: ApiReply) {
    let (coordinator, source) = (Arc::clone(&call.api.coordinator), Arc::clone(&call.api.edges));
    let batch = match read_batch(&coordinator, &source, &mut call) {
        Ok(batch) => batch,
        Err(response) => return reply.send(response),
    };
    Delivery { coordinator, source, call, batch, receipt: Receipt::default(), before_delete: 0 }
        .begin_round(1, reply);
}

fn read_batch(
    coordinator: &Coordinator,
    source: &Source,
    call: &mut ApiCall,
) -> Result<Batch, Response> {
    if coordinator.replica.edge_refusal(false).is_some() {
        let text =
            "this node is an edge replica and forwards no writes: name members in -outbox-to";
        return Err(reply::text_error(421, text));
    }
    let after = params::pairs(&call.request.query).find(|(name, _)| name == "after");
    let Some(at) = after.and_then(|(_, after)| LogPoint::parse(&after)) else {
        let text = "after must name an entry of the log: upgrade a device that is older than 0.7.0";
        return Err(reply::text_error(400, text));
    };
    let invalid = || reply::text_error(400, "the body is not an intact batch of an outbox");
    if call.request.body.len() > BATCH_BYTES_MAX as u64 {
        return Err(invalid());
    }
    // `handlers::body` might take these bytes for UTF-16, and convert them.
    let body = std::mem::replace(&mut call.request.body, Body::Memory(Vec::new()));
    let bytes = body.into_bytes().map_err(|error| handlers::cannot_read_body(&error))?;
    let batch = Batch::decode(&bytes).ok_or_else(invalid)?;
    let node = coordinator.replica.opened().ok_or_else(|| refusal(&Error::StoreNotOpen))?;
    let own = node.shared().facts.cluster;
    if batch.cluster != own {
        let text = format!("the writes are for cluster {}, and this is {own}", batch.cluster);
        return Err(reply::text_error(409, text));
    }
    let (status, why) = match source.has_history(node, at) {
        Some(true) => return Ok(batch),
        Some(false) => (409, "it is an old copy of the cluster, or the device has followed one"),
        None => (503, "it lags, or is an old copy of the cluster"),
    };
    Err(reply::text_error(status, format!("this member lacks the device's entry {}: {why}", at.id)))
}

fn refusal(error: &Error) -> Response {
    match error {
        Error::Unauthorized(_) => reply::text_error(
            401,
            "the device's user needs the permission \"execute\", or a role that may write a table",
        ),
        Error::NoSpace(_) => reply::text_error(507, error),
        _ => reply::text_error(503, error),
    }
}

struct Delivery {
    coordinator: Arc<Coordinator>,
    source: Arc<Source>,
    call: ApiCall,
    /// It has only the records that are not settled.
    batch: Batch,
    receipt: Receipt,
    /// After a refusal for lack of space: the number of the last record that frees some.
    before_delete: u64,
}

/// Collects the outcomes of a round, which may arrive in any order and on any thread.
struct Round {
    outcomes: Vec<Option<Result<Settled, Error>>>,
    waiting: Option<(Delivery, ApiReply)>,
}

impl Delivery {
    fn begin_round(self, wanted: usize, reply: ApiReply) {
        let callers = self.call.caller.clone().into();
        if !self.call.api.access.permits_all(&callers, Operation::Execute) {
            return self.stop(&Error::Unauthorized(Operation::Execute), reply);
        }
        let options = RequestOptions { callers, timeout: LEADER_TIMEOUT, ..Default::default() };
        let room = IN_FLIGHT_MAX.saturating_sub(IN_FLIGHT.load(Ordering::Relaxed));
        let stream = stream_id(&self.batch.secret);
        let mut after = self.receipt.through;
        let mut writes = Vec::new();
        for record in self.batch.records.iter().take(wanted.min(room).clamp(1, ROUND_RECORDS_MAX)) {
            let id = OutboxId { stream, number: record.number, after, time_us: record.time_us };
            // A bad body is logged without statements. Only the applier may reject it, because a
            // member of another release may have run it.
            let mut statements = body::statements(&record.body).unwrap_or_default();
            if record.number < self.before_delete && !statements.is_empty() {
                announce_delete(&mut statements);
            }
            writes.push((id, statements));
            after = record.number;
        }
        IN_FLIGHT.fetch_add(writes.len(), Ordering::Relaxed);
        let coordinator = Arc::clone(&self.coordinator);
        let outcomes = writes.iter().map(|_| None).collect();
        let round = Arc::new(Mutex::new(Round { outcomes, waiting: Some((self, reply)) }));
        for (at, (id, statements)) in writes.into_iter().enumerate() {
            let round = Arc::clone(&round);
            let done = Box::new(move |outcome| round.lock().note(at, outcome));
            outbox::submit(&coordinator, &id, statements, &options, done);
        }
    }

    fn end_round(mut self, outcomes: Vec<Result<Settled, Error>>, reply: ApiReply) {
        if let Some(Err(error)) = outcomes.first() {
            // The leader gives writes more room if they hold up a delete.
            if matches!(error, Error::NoSpace(_))
                && self.before_delete == 0
                && let Some(number) = self.last_delete()
            {
                self.before_delete = number;
                return self.begin_round(1, reply);
            }
            return self.stop(error, reply);
        }
        // A record behind the first may only have come too early, so it gets another round.
        let settled: Vec<_> = outcomes.into_iter().map_while(Result::ok).collect();
        let count = settled.len();
        for (record, settled) in self.batch.records.drain(..count).zip(settled) {
            self.receipt.through = record.number;
            if let Settled::Rejected(error) = settled {
                let error = body::parse(&record.body).err().map_or(error, |bad| bad.to_string());
                self.source.count_rejection();
                self.receipt.rejected.push(Rejection { number: record.number, error });
            }
        }
        if self.batch.records.is_empty() || self.call.started.elapsed() >= TIME_MAX {
            return reply.send(reply::json(self.receipt.encode()));
        }
        // Rounds grow only with success, because all entries behind a refused one are wasted.
        self.begin_round(2 * count, reply);
    }

    /// The number of the last record that frees space, unless that is the first.
    fn last_delete(&self) -> Option<u64> {
        let frees = |body: &[u8]| body::statements(body).is_ok_and(|it| frees_space(&it));
        self.batch.records.iter().skip(1).rfind(|it| frees(&it.body)).map(|it| it.number)
    }

    /// A receipt goes before the error, which the device's next batch will meet again.
    fn stop(self, error: &Error, reply: ApiReply) {
        reply.send(match self.receipt.through {
            0 => refusal(error),
            _ => reply::json(self.receipt.encode()),
        });
    }
}

impl Round {
    fn note(&mut self, at: usize, outcome: Result<Settled, Error>) {
        IN_FLIGHT.fetch_sub(1, Ordering::Relaxed);
        self.outcomes[at] = Some(outcome);
        if self.outcomes.iter().all(Option::is_some)
            && let Some((delivery, reply)) = self.waiting.take()
        {
            let outcomes = self.outcomes.drain(..).flatten().collect();
            reply.resume(move |reply| delivery.end_round(outcomes, reply));
        }
    }
}
