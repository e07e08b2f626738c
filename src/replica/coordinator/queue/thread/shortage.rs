//! What the queue does with writes for which the disks have no room. A shortage drops none that it
//! has acknowledged, and a delete behind them must not wait for the space that it would free.
//!
//! 1. The queue is *held*: it retries its first writes, and still lets deletes in when it is full.
//! 2. If a delete is behind them, it says so, and the leader lets them use the space between
//!    `-disk-min-free` and half of that. So the order holds.
//! 3. If they do not fit even then, the delete overtakes them, unless they could notice
//!    (`sql::space::overtaking`). It keeps its place, so that its client is answered in order.
//! 4. A write that does not fit although the cluster is not short is *oversized*. It fails once
//!    other writes wait behind it, unless a delete that may not overtake it *pins* it.
//! 5. A stop gives up what cannot be written, with the deletes that pin it, and writes the rest.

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
use ferrolite_sql::{NoSpace, Obstacle, TEXT_NO_SPACE, TEXT_USE_BATCHES, deletes_of};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// A write that has run before it was refused has worn the disks, so its pause doubles up to this.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// So much more room ends that pause.
const GROWTH_BYTES_MIN: u64 = 1 << 20;

/// A stop waits for a shortage to end, except for this time, in which the rest is written.
const STOP_RESERVE: Duration = Duration::from_secs(5);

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
    has_overtaken: bool,
    /// When the last attempt was refused, if it had run.
    undone_at: Option<Instant>,
    /// The most room that an attempt has had.
    room: u64,
    /// How often the first write was undone since it has proved to be oversized.
    oversized: u32,
    is_pinned: bool,
}

impl QueueThread {
    /// Whether the inbox is read although the batch is not written, to find the deletes in it.
    pub(super) fn seeks_deletes(&self) -> bool {
        matches!(self.stage, Stage::Retry { .. })
            && self.hold.as_ref().is_some_and(|hold| hold.refusal.is_some())
    }

    pub(super) fn collect_behind_refusal(&mut self, queued: Queued) {
        let is_delete = queued.frees_space;
        self.batch.push(queued);
        let Some(hold) = self.hold.as_ref().filter(|_| is_delete) else { return };
        match hold.has_told && hold.undone_at.is_some() {
            true => self.pass_or_wait(),
            false => self.stage = Stage::Retry { at: Instant::now() },
        }
    }

    /// Shortens the pause of a write that was undone, if another attempt can decide something.
    pub(super) fn shorten_pause(&mut self) {
        let (Stage::Retry { at }, Some(hold)) = (&self.stage, &self.hold) else { return };
        let Some(undone_at) = hold.undone_at else { return };
        if self.is_stopping()
            || self.is_in_the_way()
            || self.room() > hold.room.saturating_add(GROWTH_BYTES_MIN)
        {
            self.stage = Stage::Retry { at: (*at).min(undone_at + RETRY_INTERVAL) };
        }
    }

    fn room(&self) -> u64 {
        self.coordinator.replica.opened().map_or(0, |node| {
            let reusable = node.readers().file_space().map_or(0, |file| file.reusable);
            node.shared().space_of_quorum().saturating_add(reusable)
        })
    }

    fn is_stopping(&self) -> bool {
        self.stop_by.get().is_some() || self.coordinator.restart.stopping.has_begun()
    }

    /// Whether the first write is oversized and holds up others for no reason.
    fn is_in_the_way(&self) -> bool {
        let writes = |it: &Queued| !it.frees_space && !it.statements.is_empty();
        self.hold.as_ref().is_some_and(|hold| hold.oversized > 0 && !hold.is_pinned)
            && self.batch.iter().skip(1).any(writes)
    }

    /// How many requests the inbox may hold, apart from deletes.
    pub(super) fn inbox_max(&self) -> usize {
        let all = self.options.capacity.max(1).saturating_add(self.options.batch_size);
        self.hold.as_ref().map_or(usize::MAX, |_| all.saturating_sub(self.batch.len()))
    }

    /// How many of the first `count` requests may share an entry, if the leader might refuse some.
    pub(super) fn separable(&self, count: usize) -> usize {
        let front = &self.batch[..count];
        if let Some(hold) = &self.hold {
            // Outside of a transaction, later requests would run after a refused one.
            let shares = self.is_transaction() && hold.undone_at.is_none();
            let most = if shares { self.options.batch_size.max(1) } else { 1 };
            let kind = |it: &Queued| (it.frees_space, it.statements.is_empty());
            return front.iter().take(most).take_while(|it| kind(it) == kind(&front[0])).count();
        }
        if self.is_transaction() {
            return count;
        }
        // Any write can be refused, so a delete begins a new entry. Simple ones commute.
        let is_simple = |it: &&Queued| {
            it.frees_space && !it.statements.iter().any(|string| mentions(&string.sql, "select"))
        };
        let shared = front.iter().take_while(is_simple).count().max(1);
        let deletes = |at: &usize| deletes_of(&front[*at].statements).next().is_some();
        (shared..count).find(deletes).unwrap_or(count)
    }

    /// Whether the attempt that begins now tells the leader of a delete behind it.
    pub(super) fn tells_of_delete(&mut self) -> bool {
        let is_undone = self.hold.as_ref().is_some_and(|hold| hold.undone_at.is_some());
        let room = if is_undone { self.room() } else { 0 };
        let Some(hold) = &mut self.hold else { return false };
        hold.room = hold.room.max(room);
        hold.undone_at = None;
        hold.has_told = self.batch[1..].iter().any(is_waiting_delete);
        hold.has_told
    }

    /// The first writes have gone through.
    pub(super) fn relax_hold(&mut self) {
        if self.hold.is_some() {
            self.hold = (!self.batch.is_empty()).then(Hold::default);
            self.set_pinned(false);
            self.coordinator.alarm_registry().clear(Alarm::QueueHeld, "");
        }
    }

    /// Keeps the first writes, for which there is no room. `has_run`: they were tried and undone.
    pub(super) fn hold_back(&mut self, why: &str, has_run: bool) {
        let is_new = self.hold.is_none();
        // In a shortage, the leader runs only deletes and the writes that they wait for.
        let node = self.coordinator.replica.opened();
        let is_short = self.batch[0].frees_space
            && node.is_some_and(|node| node.shared().space.refusal().is_some());
        let room = if has_run { self.room() } else { 0 };
        let hold = self.hold.get_or_insert_default();
        hold.room = hold.room.max(room);
        hold.undone_at = has_run.then(Instant::now);
        if has_run && !is_short && (!hold.has_told || hold.oversized > 0) {
            hold.oversized += 1;
        }
        if is_short {
            hold.oversized = 0;
        }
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
        let is_untold = !has_told && self.batch[1..].iter().any(is_waiting_delete);
        let is_promising = is_untold || is_new && self.batch[0].frees_space && !has_run;
        self.stage =
            Stage::Retry { at: Instant::now() + if is_promising { Duration::ZERO } else { pause } };
        if is_promising {
            return;
        }
        self.set_pinned(has_run && self.pin().is_some());
        if !self.must_give_up() {
            return self.pass_or_wait();
        }
        let error = Error::NoSpace(why.to_owned());
        if self.is_stopping() {
            log::warn!(target: "http", "the node stops: it gives up a queued write that has no room, and writes the rest");
            self.give_up_dependents(0, &error);
        }
        self.give_up(0, error);
        self.requests_max = usize::MAX;
        self.under_way = 1;
        self.finish();
    }

    /// Whether the refusal that the first write has just got is its last.
    fn must_give_up(&self) -> bool {
        let Some(hold) = &self.hold else { return false };
        // One refusal may be due to the files of the write before.
        let is_oversized = hold.undone_at.is_some() && hold.oversized > 1;
        let is_late = self.stop_by.get().is_some_and(|by| Instant::now() + STOP_RESERVE >= *by);
        (is_late || is_oversized && (self.is_stopping() || self.is_in_the_way()))
            && !self.batch[0].statements.is_empty()
            && (hold.has_overtaken || !matches!(self.next_overtaker(), Some((_, Ok(())))))
    }

    /// While the first write is pinned, the queue acknowledges only deletes.
    fn set_pinned(&mut self, is_pinned: bool) {
        if let Some(hold) = &mut self.hold {
            hold.is_pinned = is_pinned;
        }
        if let Some(admission) = self.admission.upgrade() {
            admission.is_pinned.store(is_pinned, Ordering::Relaxed);
        }
    }

    /// Why a request that deletes must not run without the first write.
    fn pin(&self) -> Option<Obstacle> {
        let first: Vec<_> = self.batch[0].statements.iter().collect();
        self.batch[1..].iter().find_map(|it| self.obstacle(it, &first))
    }

    /// Why the deletes of a request, if it has any, must not run without these statements.
    fn obstacle(&self, queued: &Queued, earlier: &[&Statement]) -> Option<Obstacle> {
        let of = |sql: &str| Statement { sql: sql.to_owned(), parameters: Vec::new() };
        let deletes: Vec<_> = deletes_of(&queued.statements).map(of).collect();
        if deletes.is_empty() { None } else { self.may_overtake(&deletes, earlier).err() }
    }

    fn may_overtake(&self, delete: &[Statement], earlier: &[&Statement]) -> Result<(), Obstacle> {
        let node = self.coordinator.replica.opened().ok_or(Obstacle::Unknown)?;
        node.readers().may_overtake(delete, earlier)
    }

    /// Gives up the requests whose deletes must not run without the one at `at`.
    fn give_up_dependents(&mut self, at: usize, error: &Error) {
        let mut lost = self.batch[at].statements.clone();
        for later in self.under_way.max(at + 1)..self.batch.len() {
            let earlier: Vec<_> = lost.iter().collect();
            if self.obstacle(&self.batch[later], &earlier).is_some() {
                lost.append(&mut self.batch[later].statements);
                let why = format!("it deletes rows, and an earlier write was dropped: {error}");
                self.give_up(later, Error::NoSpace(why));
            }
        }
    }

    /// Lets the next delete overtake the refused writes, or says why all wait.
    fn pass_or_wait(&mut self) {
        let obstacle = match self.next_overtaker() {
            Some((at, Ok(()))) => return self.overtake(at),
            Some((_, Err(obstacle))) => Some(obstacle),
            None => None,
        };
        let Some(hold) = &self.hold else { return };
        let why = hold.refusal.as_deref().unwrap_or_default();
        let mut text = format!("queued writes wait for disk space: {why}");
        let pin = hold.undone_at.and_then(|_| self.pin());
        self.set_pinned(pin.is_some());
        if let Some(obstacle) = pin.or(obstacle) {
            text += &format!("; a queued delete must wait for an earlier write: {obstacle}");
        }
        self.coordinator.alarm_registry().raise(Alarm::QueueHeld, "", &text);
        if self.held_logged.may(10) {
            log::warn!(target: "http", "{text}");
        }
    }

    /// The first delete that has not been tried, and whether it may overtake all before it.
    fn next_overtaker(&self) -> Option<(usize, Result<(), Obstacle>)> {
        let at = 1 + self.batch[1..].iter().position(is_waiting_delete)?;
        let earlier: Vec<_> = self.batch[..at].iter().flat_map(|it| &it.statements).collect();
        Some((at, self.may_overtake(&self.batch[at].statements, &earlier)))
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
        let hold = self.hold.get_or_insert_default();
        hold.has_overtaken = true;
        // A write that was undone runs again only after its pause, or with more room.
        let retry_at = hold.undone_at.map(|at| at + hold.pause);
        let mut goes_on = retry_at.is_some();
        self.stage = Stage::Retry { at: retry_at.unwrap_or_else(Instant::now) };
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
                goes_on = false;
                let text = format!("queued writes wait, and so does a queued delete: {error}");
                self.coordinator.alarm_registry().raise(Alarm::QueueHeld, "", text);
                let pause = self.hold.as_ref().map_or(RETRY_INTERVAL, |hold| hold.pause);
                self.stage = Stage::Retry { at: Instant::now() + pause };
            }
            Err(error) => self.give_up(at, error),
        }
        self.forget_done();
        if goes_on {
            self.pass_or_wait();
        }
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
            None => {
                if !is_vacuum(&queued.statements) {
                    self.give_up_dependents(at, &error);
                }
                self.give_up(at, error);
            }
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
    if is_vacuum(strings) {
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

fn is_waiting_delete(queued: &Queued) -> bool {
    queued.frees_space && !queued.is_too_large && !queued.statements.is_empty()
}

fn is_vacuum(strings: &[Statement]) -> bool {
    matches!(strings, [only] if leading(&only.sql) == Leading::Vacuum && is_single(only))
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
