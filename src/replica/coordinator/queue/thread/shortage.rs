//! What the queue does with writes for which the disks have no room. It drops none that it has
//! acknowledged, and a delete behind them must not wait for the space that it would free.
//!
//! 1. The queue is *held*: it retries its first writes, and still lets deletes in when it is full.
//! 2. If a delete is behind them, it says so, and the leader lets them use the space between
//!    `-disk-min-free` and half of that. So the order holds.
//! 3. If they do not fit even then, the delete overtakes them, unless they could notice
//!    (`sql::space::overtaking`). It keeps its place, so that its client is answered in order.

use super::{QueueInput, QueueThread, RETRY_INTERVAL, Stage};
use super::{count_failure, is_refusal, may_pass, result_count};
use crate::coordinator::queue::{Company, Queued, Waiter};
use crate::coordinator::{Error, Written};
use ferrolite_base::auth::{Callers, Operation};
use ferrolite_base::command::{Statement, StatementResult, strict};
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_base::telemetry::vars;
use ferrolite_sql::language::split;
use ferrolite_sql::language::tokens::{Leading, has_effect, leading, mentions};
use ferrolite_sql::{NoSpace, Obstacle, TEXT_NO_SPACE, TEXT_USE_BATCHES};
use std::time::{Duration, Instant};

/// A write that has run before it was refused has worn the disks, so its pause doubles up to this.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Without `-write-queue-tx`, the statements of a request commit one by one.
const TEXT_STATEMENT_REFUSED: &str = "the disk has no room for a statement of the queued write: \
                                      only what was committed before that statement stays";

/// Lasts from a refusal until the batch is empty.
#[derive(Default)]
pub(super) struct Hold {
    /// Why the first writes were refused. `None`: the last ones went through.
    refusal: Option<String>,
    pause: Duration,
    /// The last attempt has told the leader of a delete.
    has_told: bool,
    /// The position of the delete that is being written ahead of its turn.
    overtaker: Option<usize>,
}

impl QueueThread {
    /// Whether the inbox is read although the batch is not written, to find the deletes in it.
    pub(super) fn seeks_deletes(&self) -> bool {
        matches!(self.stage, Stage::Retry { .. })
            && self.hold.as_ref().is_some_and(|hold| hold.refusal.is_some())
    }

    pub(super) fn collect_behind_refusal(&mut self, queued: Queued) {
        if queued.frees_space {
            self.stage = Stage::Retry { at: Instant::now() };
        }
        self.batch.push(queued);
    }

    /// How many requests the inbox may hold, apart from deletes.
    pub(super) fn inbox_max(&self) -> usize {
        let all = self.options.capacity.max(1).saturating_add(self.options.batch_size);
        self.hold.as_ref().map_or(usize::MAX, |_| all.saturating_sub(self.batch.len()))
    }

    /// How many of the first `count` requests may share an entry, if the leader might refuse some.
    pub(super) fn separable(&self, count: usize) -> usize {
        let front = &self.batch[..count];
        if self.hold.is_some() {
            // Outside of a transaction, later requests would run after a refused one.
            let most = if self.is_transaction() { self.options.batch_size.max(1) } else { 1 };
            let kind = |it: &Queued| (it.frees_space, it.statements.is_empty());
            return front.iter().take(most).take_while(|it| kind(it) == kind(&front[0])).count();
        }
        if self.is_transaction() || !front.iter().any(|it| it.frees_space) {
            return count;
        }
        // A large copy can be refused at any time, and its source must not be deleted then.
        let copies = |it: &Queued| {
            !it.frees_space && it.statements.iter().any(|string| mentions(&string.sql, "select"))
        };
        let copy = front.iter().position(copies).unwrap_or(count);
        (copy..count).find(|at| front[*at].frees_space).unwrap_or(count)
    }

    /// Whether the attempt that begins now tells the leader of a delete behind it.
    pub(super) fn tells_of_delete(&mut self) -> bool {
        let Some(hold) = &mut self.hold else { return false };
        hold.has_told = self.batch[1..].iter().any(|it| it.frees_space);
        hold.has_told
    }

    /// The first writes have gone through.
    pub(super) fn relax_hold(&mut self) {
        if self.hold.is_some() {
            self.hold = (!self.batch.is_empty()).then(Hold::default);
            self.coordinator.alarm_registry().clear(Alarm::QueueHeld, "");
        }
    }

    /// Keeps the first writes, for which there is no room. `has_run`: they were tried and undone.
    pub(super) fn hold_back(&mut self, why: &str, has_run: bool) {
        let is_new = self.hold.is_none();
        let hold = self.hold.get_or_insert_default();
        let pause = if has_run { 2 * hold.pause } else { Duration::ZERO };
        hold.pause = pause.clamp(RETRY_INTERVAL, PAUSE_MAX);
        hold.refusal = Some(why.to_owned());
        let (pause, has_told) = (hold.pause, hold.has_told);
        self.under_way = 0;
        for _ in 0..self.inbox.len() {
            match self.inbox.try_recv() {
                Ok(QueueInput::Push(queued)) => self.batch.push(queued),
                Ok(QueueInput::Stop) => self.begin_stop(),
                Ok(QueueInput::Wake) | Err(_) => {}
            }
        }
        let is_untold = !has_told && self.batch[1..].iter().any(|it| it.frees_space);
        let is_promising = is_untold || is_new && self.batch[0].frees_space && !has_run;
        self.stage =
            Stage::Retry { at: Instant::now() + if is_promising { Duration::ZERO } else { pause } };
        if is_promising {
            return;
        }
        let mut text = format!("queued writes wait for disk space: {why}");
        match self.next_overtaker() {
            Some((at, Ok(()))) => return self.overtake(at),
            Some((_, Err(obstacle))) => {
                text += &format!("; a queued delete must wait for an earlier write: {obstacle}");
            }
            None => {}
        }
        self.coordinator.alarm_registry().raise(Alarm::QueueHeld, "", &text);
        if self.held_logged.may(10) {
            log::warn!(target: "http", "{text}");
        }
    }

    /// The first delete that has not been tried, and whether it may overtake all before it.
    fn next_overtaker(&self) -> Option<(usize, Result<(), Obstacle>)> {
        let waits = |it: &Queued| it.frees_space && !it.is_too_large && !it.statements.is_empty();
        let at = 1 + self.batch[1..].iter().position(waits)?;
        let earlier: Vec<_> = self.batch[..at].iter().flat_map(|it| &it.statements).collect();
        let verdict = match self.coordinator.replica.opened() {
            Some(node) => node.readers().may_overtake(&self.batch[at].statements, &earlier),
            None => Err(Obstacle::Unknown),
        };
        Some((at, verdict))
    }

    fn overtake(&mut self, at: usize) {
        self.hold.get_or_insert_default().overtaker = Some(at);
        self.stage = Stage::Writing;
        let callers = Callers::from(self.batch[at].caller.clone());
        if self.coordinator.permissions.has_revoked(&callers, Operation::Execute) {
            return self.settle(Err(Error::Unauthorized(Operation::Execute)));
        }
        self.write(at..at + 1, callers, false);
    }

    pub(super) fn take_overtaker(&mut self) -> Option<usize> {
        self.hold.as_mut()?.overtaker.take()
    }

    pub(super) fn settle_overtaker(&mut self, at: usize, response: Result<Written, Error>) {
        self.stage = Stage::Retry { at: Instant::now() };
        let is_transaction = self.options.transaction || self.batch[at].company != Company::Lenient;
        match response {
            Ok(Written { results, .. }) if results.iter().any(is_refusal) => {
                self.keep_refused(at, &results, is_transaction);
            }
            Ok(Written { mut results, .. }) => {
                let queued = &mut self.batch[at];
                if results.iter().any(StatementResult::is_error) {
                    if is_transaction {
                        strict::fail_all(&mut results, result_count(queued));
                    }
                    queued.failure = results;
                }
                queued.statements.clear();
                vars::http::QUEUED_EXECUTIONS_OK.add(1);
                let sequence = queued.sequence;
                log::warn!(target: "http", "the queued delete {sequence} has overtaken earlier queued writes, for which the disks have no room");
            }
            Err(error) if may_pass(&error) => {
                count_failure(&error);
                let text = format!("queued writes wait, and so does a queued delete: {error}");
                self.coordinator.alarm_registry().raise(Alarm::QueueHeld, "", text);
                let pause = self.hold.as_ref().map_or(RETRY_INTERVAL, |hold| hold.pause);
                self.stage = Stage::Retry { at: Instant::now() + pause };
            }
            Err(error) => self.give_up(at, error),
        }
        self.forget_done();
    }

    /// Frees the memory of requests that are done and have nothing to report. The last one stays
    /// for its sequence number.
    fn forget_done(&mut self) {
        let (before, last) = (self.batch.len(), self.batch.last().map(|it| it.sequence));
        self.batch.retain(|it| {
            !it.statements.is_empty()
                || !it.failure.is_empty()
                || it.waiter.as_ref().is_some_and(Waiter::is_waiting)
                || Some(it.sequence) == last
        });
        vars::queue::OBJECTS_TX.add((before - self.batch.len()) as u64);
    }

    /// Settles an entry in which the leader has refused statements.
    pub(super) fn settle_refusals(&mut self, mut results: &[StatementResult]) {
        let is_transaction = self.is_transaction();
        if is_transaction && self.under_way > 1 {
            return self.write_one_by_one();
        }
        let mut is_kept = false;
        for at in 0..self.under_way {
            let own;
            (own, results) = results.split_at(result_count(&self.batch[at]).min(results.len()));
            if own.iter().any(is_refusal) {
                self.keep_refused(at, own, is_transaction);
                is_kept |= !self.batch[at].statements.is_empty();
                continue;
            }
            let queued = &mut self.batch[at];
            if own.iter().any(StatementResult::is_error) {
                queued.failure = own.to_vec();
            }
            if is_kept && !own.is_empty() {
                let sequence = queued.sequence;
                log::warn!(target: "http", "the queued write {sequence} has run before one of its batch, for which the disks had no room");
            }
            queued.statements.clear();
        }
        let done = self.batch[..self.under_way].iter().take_while(|it| it.statements.is_empty());
        self.under_way = done.count();
        if self.under_way > 0 {
            self.finish();
        }
        if is_kept {
            let why = self.text_of_refusal(0, TEXT_NO_SPACE);
            self.hold_back(&why, true);
        }
    }

    fn text_of_refusal(&self, at: usize, why: &str) -> String {
        match self.batch[at].frees_space {
            true => format!("{why}: {TEXT_USE_BATCHES}"),
            false => why.to_owned(),
        }
    }

    /// Leaves in a refused request what must run again. A client that waits gets the refusal.
    fn keep_refused(&mut self, at: usize, results: &[StatementResult], is_transaction: bool) {
        let why = if is_transaction { TEXT_NO_SPACE } else { TEXT_STATEMENT_REFUSED };
        let error = Error::NoSpace(self.text_of_refusal(at, why));
        let queued = &mut self.batch[at];
        if queued.waiter.take().is_some_and(|waiter| waiter.respond(Err(error.clone()))) {
            return queued.statements.clear();
        }
        queued.statements.retain(|string| !string.sql.is_empty());
        let refused = results.iter().position(is_refusal).unwrap_or(0);
        match committed_strings(&queued.statements, refused, is_transaction) {
            Some(committed) => {
                if results[..committed].iter().any(StatementResult::is_error) {
                    queued.failure = results[..committed].to_vec();
                }
                queued.statements.drain(..committed);
                queued.is_too_large = true;
            }
            None => self.give_up(at, error),
        }
    }

    /// Ends a request that cannot be written. It keeps its place.
    fn give_up(&mut self, at: usize, error: Error) {
        vars::http::QUEUED_EXECUTIONS_FAILED.add(1);
        let text = format!("a queued write was dropped: {error}");
        log::error!(target: "http", "{text}");
        let queued = &mut self.batch[at];
        queued.statements.clear();
        if !queued.waiter.take().is_some_and(|waiter| waiter.respond(Err(error))) {
            self.coordinator.alarm_registry().raise(Alarm::QueueDropped, "", text);
        }
    }
}

/// Whether a write that has got this error has run on the replicas.
pub(super) fn has_run(why: &str) -> bool {
    NoSpace::of(why).is_some()
}

/// How many strings of a request are committed, if the one at `refused` has found no room. `None`:
/// the rest cannot run again by itself, or is not worth holding up the queue.
fn committed_strings(strings: &[Statement], refused: usize, is_transaction: bool) -> Option<usize> {
    if matches!(strings, [only] if leading(&only.sql) == Leading::Vacuum && is_single(only)) {
        return None;
    }
    if is_transaction {
        return Some(0);
    }
    let (before, rest) = strings.split_at_checked(refused)?;
    rest.first().filter(|it| is_single(it))?;
    if !before.iter().any(|it| has_effect(&it.sql)) {
        return Some(0);
    }
    let leaves_state = |sql: &str| {
        matches!(leading(sql), Leading::Pragma | Leading::Protecting)
            || leading(sql) == Leading::Other && mentions(sql, "temp")
    };
    let needs_state =
        |it: &Statement| mentions(&it.sql, "last_insert_rowid") || mentions(&it.sql, "changes(");
    let is_apart = !before.iter().flat_map(|it| split::each(&it.sql)).any(leaves_state)
        && !rest.iter().any(needs_state);
    is_apart.then_some(refused)
}

fn is_single(string: &Statement) -> bool {
    split::each(&string.sql).filter(|sql| has_effect(sql)).nth(1).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_request_goes_on_where_nothing_runs_twice_or_differently() {
        let committed = |texts: &[&str], refused, is_transaction| {
            let of = |sql: &&str| Statement { sql: (*sql).to_owned(), parameters: Vec::new() };
            committed_strings(&texts.iter().map(of).collect::<Vec<_>>(), refused, is_transaction)
        };
        let (one, two) = ("INSERT INTO t VALUES(1)", "INSERT INTO t VALUES(1); DELETE FROM t");
        assert_eq!(committed(&[one, two], 1, true), Some(0));
        assert_eq!(committed(&[two, one, two], 1, false), Some(1));
        assert_eq!(committed(&["BEGIN", one, "COMMIT"], 1, false), Some(0));
        assert_eq!(committed(&[two], 0, false), None);
        assert_eq!(committed(&["PRAGMA foreign_keys = 1", one, one], 2, false), None);
        assert_eq!(committed(&[one, "INSERT INTO u VALUES(last_insert_rowid())"], 1, false), None);
        assert_eq!(committed(&["VACUUM"], 0, true), None);
    }
}
