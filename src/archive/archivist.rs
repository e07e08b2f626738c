//! The thread `archive`: sends the log, and now and then a copy of the database, to another place.
//!
//! It runs on every node, and works on the leader. A new leader looks up where the last one has
//! stopped, and goes on there. Two leaders do no harm to each other: what is committed is the same
//! on both, and the names of their objects never collide with other content.
//!
//! Nobody waits for this thread. While the place does not answer, the log is kept for it up to
//! `ARCHIVE_LOG_BYTES_MAX`. If entries are lost nevertheless, a new copy of the database begins
//! where the log cannot go on.

use super::base::{Copying, PART_BYTES, Sending};
use super::calls::Calls;
use super::catalog::{self, Segment};
use super::name::{BASES, BaseName, EntryHash, SegmentName};
use super::old::Old;
use super::pace::Pace;
use super::place::{Place, Trouble};
use super::report::{Report, State, Trial};
use super::rules::{History, Rules};
use super::segment::{Builder, Head};
use super::settings::Settings;
use super::trial::{self, User};
use crate::cancel::Cancel;
use crate::coordinator::Coordinator;
use crate::machine::threads::work_in_background;
use crate::node::NodeHandle;
use crate::node::applier_thread::now_us;
use crate::node::log_read::LogReadError;
use crate::storage::{self, Entry, Error, Storage};
use crate::text::time::utc_us;
use crate::vars::archive as counters;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, TryRecvError, bounded};
use raft::{Index, LogId, LogRange, Term};
use std::collections::VecDeque;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::Builder as ThreadBuilder;
use std::time::{Duration, Instant};

/// Between two looks whether this node leads.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the place may take to answer at the start.
const PROBE_TIME_MAX: Duration = Duration::from_secs(10);
/// How long some places need until a list shows what was stored last.
const LIST_LAG: Duration = Duration::from_secs(5);
/// Between two looks whether the database is copied.
const COPY_LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// Pauses after failures: the first, and the longest.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// When the database could not be copied, or the copy could not be tried out: the first and the
/// longest pause.
const BASE_RETRY_MIN: Duration = Duration::from_secs(5);
const BASE_RETRY_MAX: Duration = Duration::from_secs(300);
/// The log says again that the place does not work.
const REMIND_INTERVAL: Duration = Duration::from_secs(3600);
/// How long a stop waits for the last entries to be sent.
const STOP_TIME_MAX: Duration = Duration::from_secs(3);
/// The other nodes keep the log for so long. One of them may have to go on with it.
const FOLLOWER_KEEPS: Duration = Duration::from_secs(3600);
const FOLLOWER_NOTE_INTERVAL: Duration = Duration::from_secs(10);
/// A new copy of the database is due when this much of the log was sent since the last one, and
/// more than twice its size. A restore would take too long otherwise.
const LOG_BYTES_MIN: u64 = 64 * 1024 * 1024;
/// So many small objects of the log become one. A year of small objects could not be listed.
const JOINED_MAX: usize = 100;
/// Fewer are not worth it.
const JOINED_MIN: usize = 8;

/// Continuous backups that are configured, but not begun.
pub struct Archive {
    settings: Settings,
    storage: Arc<dyn Storage>,
    cancel: Cancel,
}

/// The running thread.
pub struct Archiving {
    /// Asks the thread to send everything now. It drops what it gets when that is done. Dropped to
    /// stop the thread.
    send_tx: Sender<Sender<()>>,
    done_rx: Receiver<()>,
    cancel: Cancel,
}

impl Archive {
    /// Reads the configuration file. `None`: it does not ask for continuous backups. Nothing is
    /// asked over the network.
    ///
    /// # Errors
    /// The text for the operator.
    pub fn read(path: &Path) -> Result<Option<Archive>, String> {
        let Some(settings) = Settings::read(path)? else { return Ok(None) };
        let cancel = Cancel::default();
        let storage = settings
            .location
            .open_directory(&cancel)
            .map_err(|error| format!("failed to create storage client: {error}"))?;
        Ok(Some(Archive { settings, storage, cancel }))
    }

    /// Checks that the place can be written to. A place that cannot be reached now must not keep a
    /// node from its start.
    ///
    /// # Errors
    /// The configuration is wrong.
    pub fn check(&self) -> Result<(), String> {
        let place = &self.settings.location;
        match storage::probe_in_time(&self.storage, &format!("{BASES}probe"), PROBE_TIME_MAX) {
            Ok(()) => Ok(()),
            Err(error) if error.may_pass() => {
                log::warn!(target: "archive", "{place} cannot be reached now: {error}");
                Ok(())
            }
            Err(error) => Err(format!("failed to test writing to {place}: {error}")),
        }
    }

    /// Starts the thread. `foreign_keys`: they are enforced (`-fk`).
    ///
    /// # Errors
    /// The data directory cannot be written, or there is no thread.
    pub fn start(
        self,
        coordinator: &Coordinator,
        node: NodeHandle,
        dir: &Path,
        foreign_keys: bool,
    ) -> Result<Archiving, String> {
        let rules = Rules::now(foreign_keys)?;
        let applied = node.state().facts.applied_at_start;
        let history = trial::clear(dir).and_then(|()| History::open(dir, &rules, applied));
        let history = history.map_err(|error| format!("{}: {error}", dir.display()))?;
        let (send_tx, send_rx) = bounded(1);
        let (done_tx, done_rx) = bounded(1);
        let cancel = self.cancel.clone();
        let (place, lag) = (self.settings.location.to_string(), self.settings.lag);
        log::info!(target: "archive", "continuous backups go to {place}, every {lag:?}");
        let report = Arc::new(Report::new(place));
        coordinator.attach_service(Arc::clone(&report) as _);
        let calls = Calls { storage: Arc::clone(&self.storage), report, pace: Pace::default() };
        let archivist = Archivist {
            archive: self,
            calls,
            node,
            dir: dir.to_owned(),
            history,
            known: None,
            is_new: applied == Index(0),
            doubtful: None,
            trial: None,
            failures: 0,
            told: None,
            // What an earlier process has not sent may still be in the log.
            applied: VecDeque::from([(Instant::now(), Index(0))]),
        };
        ThreadBuilder::new()
            .name("archive".into())
            .spawn(move || {
                archivist.run(&send_rx);
                drop(done_tx);
            })
            .map_err(|error| format!("there is no thread for continuous backups: {error}"))?;
        Ok(Archiving { send_tx, done_rx, cancel })
    }
}

impl Archiving {
    /// Sends the last entries if this node leads and the place answers soon. Call it before another
    /// node is to lead: that one may be about to stop too.
    pub fn send_last(&self) {
        let (sent_tx, sent_rx) = bounded(0);
        if self.send_tx.try_send(sent_tx).is_ok() {
            let _ = sent_rx.recv_timeout(STOP_TIME_MAX);
        }
    }

    /// Sends what has come after [`Archiving::send_last`], and ends. Call it before the node stops.
    pub fn stop(self) {
        drop(self.send_tx);
        let is_done = |time| self.done_rx.recv_timeout(time) == Err(RecvTimeoutError::Disconnected);
        if !is_done(STOP_TIME_MAX) {
            self.cancel.cancel();
            // A file system that does not answer can hold the thread for ever. It may be left.
            is_done(LOOK_INTERVAL);
        }
    }
}

/// Up to where the place has the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Position {
    chapter: Index,
    last: LogId,
    /// Of that entry, if this node still has it.
    hash: Option<EntryHash>,
    time_us: i64,
}

impl Position {
    /// `last`: the last object of the log that leads on from the base.
    fn after(base: &BaseName, last: Option<&Segment>) -> Position {
        let (chapter, time_us) = (base.applied.index, base.time_us);
        match last.map(|last| &last.name) {
            Some(name) => {
                Position { chapter, last: name.last, hash: Some(name.hash), time_us: name.to_us }
            }
            None => Position { chapter, last: base.applied, hash: None, time_us },
        }
    }
}

enum BaseWork {
    None,
    /// The thread `archive-base` copies the database. It holds a snapshot, for whose end others may
    /// have to wait, so it never waits for the place.
    Copying(Receiver<Result<Sending, String>>),
    Sending(Box<Sending>),
    /// The thread `archive-trial` tries out the newest base.
    Trying(Receiver<Result<(), Trouble>>),
}

/// Why nothing was sent.
struct Failure(String);

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure(error.to_string())
    }
}

fn failure(error: impl fmt::Display) -> Failure {
    Failure(error.to_string())
}

struct Archivist {
    archive: Archive,
    calls: Calls,
    node: NodeHandle,
    /// The data directory.
    dir: PathBuf,
    history: History,
    /// What this node has found out as the leader. `None`: it has not looked yet.
    known: Option<Known>,
    /// The cluster had no data before this node led, so there are no backups of it.
    is_new: bool,
    /// When it has not found an end of the log at the place that it can continue.
    doubtful: Option<Instant>,
    /// The last one of this leader.
    trial: Option<Trial>,
    failures: u32,
    /// The failure that the log tells of, and when it has told it.
    told: Option<(String, Instant)>,
    /// On other nodes: what was applied some time ago, for the hour that is kept.
    applied: VecDeque<(Instant, Index)>,
}

/// What the place has, and what is on its way there.
struct Known {
    /// `None`: the log cannot go on there. A new base must begin.
    position: Option<Position>,
    /// Complete ones, in log order.
    bases: Vec<BaseName>,
    /// When this leader has learned of the newest one.
    base_since: Instant,
    work: BaseWork,
    /// A base is needed although there is one.
    is_broken: bool,
    /// A complete base that must still be tried out.
    untried: Option<BaseName>,
    next_log: Instant,
    next_base: Instant,
    next_trial: Instant,
    /// Copies and trials that have failed since the last good one.
    base_failures: u32,
    /// Sizes of the newest base and of the log since then.
    base_bytes: Option<u64>,
    log_bytes: u64,
    small: Small,
    old: Old,
}

/// The last objects of the log, which can become one. They continue each other.
#[derive(Default)]
struct Small {
    /// Before the first of them.
    from: Option<Position>,
    /// Names and last entries.
    objects: Vec<(String, Index)>,
    /// Of all objects, and of their entries before they were compressed.
    bytes: u64,
    entry_bytes: u64,
}

/// An object of the log that is not sent yet.
struct Made {
    name: String,
    object: Vec<u8>,
    /// Of the entries before they were compressed.
    entry_bytes: u64,
    /// After them.
    position: Position,
}

/// The log cannot go on. Tells why.
struct Break(&'static str);

impl Archivist {
    fn run(mut self, send_rx: &Receiver<Sender<()>>) {
        work_in_background();
        let (mut wait, mut until) = (Duration::ZERO, None);
        let mut send_last = |archivist: &mut Archivist| {
            archivist.send_last(*until.get_or_insert_with(|| Instant::now() + STOP_TIME_MAX));
        };
        loop {
            match send_rx.recv_timeout(wait) {
                Err(RecvTimeoutError::Timeout) => wait = self.step(),
                Ok(_sent_tx) => send_last(&mut self),
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        send_last(&mut self);
    }

    /// Sends what is missing, if this node leads. Tries it once at least, and waits for nothing
    /// after `until`.
    fn send_last(&mut self, until: Instant) {
        while self.node.is_leader() {
            let sent = if self.leads() { self.send_all() } else { Ok(false) };
            let why = match sent {
                Ok(true) => return,
                Ok(false) if Instant::now() < until => {
                    if self.archive.cancel.sleep(COPY_LOOK_INTERVAL) {
                        return;
                    }
                    continue;
                }
                Ok(false) => "there is no copy of the database yet to which they belong".to_owned(),
                Err(Failure(text)) => text,
            };
            log::warn!(
                target: "archive",
                "the last writes are not in the continuous backups yet, the next leader or the next start sends them: {why}"
            );
            return;
        }
    }

    /// Returns whether the last entry can be restored now. If not, the next call goes on.
    fn send_all(&mut self) -> Result<bool, Failure> {
        if self.known.is_none() {
            self.begin()?;
        }
        let Some(mut known) = self.known.take() else { return Ok(false) };
        let sent = self.send_log(&mut known).and_then(|()| match known.is_broken {
            // Without a copy before it, nobody can restore what was sent.
            true => self.work_on_base(&mut known).map(|_| !known.is_broken),
            false => Ok(true),
        });
        self.known = Some(known);
        sent
    }

    fn leads(&self) -> bool {
        let node = &self.node;
        // Before the first entry of its own term, a leader does not know all that is committed.
        let applied_term = Term(node.state().applier.applied_term.load(Ordering::Acquire));
        node.is_leader() && !node.is_quarantined() && applied_term == node.term()
    }

    /// Does what is due, and returns the time until something may be due again.
    fn step(&mut self) -> Duration {
        if !self.leads() {
            self.follow();
            return LOOK_INTERVAL.min(self.archive.settings.lag);
        }
        let done = match self.known.take() {
            Some(mut known) => {
                let done = self.lead(&mut known);
                self.known = Some(known);
                done
            }
            None => self.begin(),
        };
        if self.known.is_none()
            && let Some((_, oldest)) = self.applied.front().copied()
        {
            // The place does not tell what it has. So this node needs all that it has kept, also
            // when it does not lead any more.
            self.applied = VecDeque::from([(Instant::now(), oldest)]);
        }
        let wait = match done {
            Ok(wait) => {
                self.works_again();
                wait.min(LOOK_INTERVAL)
            }
            Err(Failure(text)) => self.fails(text),
        };
        self.show(true);
        wait
    }

    /// Another node leads. If this one must go on, it needs the log.
    fn follow(&mut self) {
        let now = Instant::now();
        if let Some(position) = self.known.take().and_then(|known| known.position) {
            self.applied.push_back((now, position.last.index));
        }
        if self.applied.back().is_none_or(|(at, _)| now - *at >= FOLLOWER_NOTE_INTERVAL) {
            self.applied.push_back((now, self.node.applied()));
        }
        while self.applied.get(1).is_some_and(|(at, _)| now - *at >= FOLLOWER_KEEPS) {
            self.applied.pop_front();
        }
        let oldest = self.applied.front().map(|(_, index)| *index);
        self.node.keep_log_after(oldest);
        let changed = self.node.state().applier.changed_index.load(Ordering::Acquire);
        self.is_new &= changed == 0;
        (self.told, self.failures, self.trial, self.doubtful) = (None, 0, None, None);
        self.show(false);
    }

    fn works_again(&mut self) {
        self.failures = 0;
        if self.told.take().is_some() {
            log::info!(target: "archive", "continuous backups go on");
        }
    }

    fn fails(&mut self, text: String) -> Duration {
        counters::NUM_FAILURES.add(1);
        self.failures += 1;
        if self.told.as_ref().is_none_or(|(_, at)| at.elapsed() >= REMIND_INTERVAL) {
            log::warn!(
                target: "archive",
                "continuous backups do not work at present, the log is kept for them meanwhile: {text}"
            );
            self.told = Some((text, Instant::now()));
        } else if let Some((told, _)) = &mut self.told {
            *told = text;
        }
        (RETRY_MIN * 2_u32.pow(self.failures.min(10) - 1)).min(RETRY_MAX)
    }

    fn show(&self, is_active: bool) {
        let known = self.known.as_ref();
        // Without a base before it, nobody can restore what was sent.
        let whole = known.filter(|known| !known.is_broken);
        let position = whole.and_then(|known| known.position);
        let trial = self.trial.as_ref().and_then(|trial| trial.problem.clone());
        let trial = trial.map(|why| format!("the last copy did not pass its trial: {why}"));
        let ahead = position.map(|position| position.time_us).filter(|it| super::is_to_come(*it));
        let ahead = ahead.map(|time_us| {
            format!("a clock was ahead, and a write has the time {}: until then, restore with -to-index and not with -to-time", utc_us(time_us))
        });
        let refused = known.and_then(|known| known.old.refused.clone());
        // Also without `keep`, small objects must go. Otherwise there are soon too many to list.
        let refused = refused.map(|why| format!("old objects cannot be deleted: {why}"));
        let failure = self.told.as_ref().map(|(text, _)| text.clone());
        *self.calls.report.state.lock() = State {
            is_active,
            sent: position.map(|position| (position.last.index, position.time_us)),
            base: known.and_then(|known| known.bases.last()).map(|base| base.applied.index),
            failures: [failure, trial, refused, ahead].into_iter().flatten().collect(),
            trial: self.trial.clone(),
        };
    }

    // ---- where the last leader has stopped

    /// Finds out where to go on.
    fn begin(&mut self) -> Result<Duration, Failure> {
        if let Some(since) = self.doubtful
            && since.elapsed() < LIST_LAG
        {
            return Ok(LIST_LAG.saturating_sub(since.elapsed()));
        }
        let known = self.look_up()?;
        if known.position.is_none() && !self.is_new && self.doubtful.is_none() {
            // To begin again makes a gap. Perhaps the list was only old.
            self.doubtful = Some(Instant::now());
            return Ok(LIST_LAG);
        }
        match known.position {
            Some(position) => self.node.keep_log_after(Some(position.last.index)),
            None if known.bases.is_empty() => {}
            None => tell_break("its last entry there is not in the log of this node any more"),
        }
        self.known = Some(known);
        (self.is_new, self.doubtful) = (false, None);
        self.applied.clear();
        Ok(Duration::ZERO)
    }

    fn look_up(&self) -> Result<Known, Failure> {
        let cluster = self.node.state().facts.cluster;
        let found = self.calls.list(&BaseName::prefix(cluster))?;
        let mut bases: Vec<_> =
            found.iter().filter_map(|found| BaseName::parse(&found.name)).collect();
        bases.sort_by_key(|base| base.applied);
        let (mut position, mut base_bytes, mut log_bytes) = (None, None, 0);
        if let Some(newest) = bases.last() {
            let parts = self.calls.list(&newest.pages())?;
            base_bytes = Some(parts.iter().map(|part| part.bytes).sum());
            // What follows a base is usually in its chapter and in the one before. All chapters can
            // have a million objects.
            let mut log = Vec::new();
            for base in bases.iter().rev().take(2) {
                let chapter = SegmentName::chapter(cluster, base.applied.index);
                log.extend(self.calls.list(&chapter)?);
            }
            (position, log_bytes) = self.end_of_log(newest, log)?;
            if position.is_none() {
                // A base that was given up has a chapter, too.
                let log = self.calls.list(&SegmentName::prefix(cluster))?;
                (position, log_bytes) = self.end_of_log(newest, log)?;
            }
        }
        let has_passed = |base: &&BaseName| found.iter().any(|it| it.name == base.passed());
        let untried = bases.last().filter(|newest| !has_passed(newest));
        let now = Instant::now();
        Ok(Known {
            is_broken: position.is_none(),
            position,
            untried: untried.filter(|_| self.archive.settings.verify).cloned(),
            bases,
            base_since: now,
            work: BaseWork::None,
            next_log: now,
            next_base: now,
            next_trial: now,
            base_failures: 0,
            base_bytes,
            log_bytes,
            small: Small::default(),
            old: Old::default(),
        })
    }

    /// Where this node can go on after the base and the objects `found` that follow it, and the
    /// bytes of those. If some are not among them, their entries are only sent once more.
    fn end_of_log(
        &self,
        base: &BaseName,
        found: Vec<Entry>,
    ) -> Result<(Option<Position>, u64), Failure> {
        let log = catalog::log_after(base, found);
        let position = self.check(Position::after(base, log.last()))?;
        Ok((position, log.iter().map(|segment| segment.bytes).sum()))
    }

    /// Whether the log of this node goes on from there.
    fn check(&self, found: Position) -> Result<Option<Position>, Failure> {
        let index = found.last.index;
        if index > self.node.applied() {
            return Ok(None);
        }
        match self.node.read_log(LogRange { first: index, last: index }) {
            Ok(piece) => {
                let entry = &piece.entries[0];
                let hash = EntryHash::of(entry);
                let is_same =
                    entry.id == found.last && found.hash.is_none_or(|known| known == hash);
                Ok(is_same.then_some(Position { hash: Some(hash), ..found }))
            }
            Err(LogReadError::Dropped(first)) => Ok((first == found.last).then_some(found)),
            Err(LogReadError::Stopped) => Err(failure("the node stops")),
        }
    }

    // ---- the work of the leader

    fn lead(&mut self, known: &mut Known) -> Result<Duration, Failure> {
        if Instant::now() >= known.next_log {
            let next_log = Instant::now() + self.archive.settings.lag;
            self.send_log(known)?;
            self.join_small(known)?;
            known.next_log = next_log;
        }
        if self.work_on_base(known)? {
            return Ok(Duration::ZERO);
        }
        if known.old.is_search_due {
            if let Some(keep) = self.archive.settings.keep {
                let cluster = self.node.state().facts.cluster;
                known.old.find(&self.calls, cluster, keep, &mut known.bases)?;
            }
            known.old.is_search_due = false;
        }
        if known.old.delete(&self.calls)? {
            return Ok(Duration::ZERO);
        }
        let wait = known.next_log.saturating_duration_since(Instant::now());
        Ok(match known.work {
            BaseWork::Copying(_) => wait.min(COPY_LOOK_INTERVAL),
            _ => wait,
        })
    }

    /// Sends everything that is applied now.
    fn send_log(&mut self, known: &mut Known) -> Result<(), Failure> {
        let upto = self.node.applied();
        while let Some(position) = known.position
            && position.last.index < upto
        {
            let made = match self.make_segment(position, upto, self.calls.pace.bytes())? {
                Ok(made) => made,
                Err(Break(why)) => {
                    tell_break(why);
                    (known.position, known.is_broken) = (None, true);
                    known.small = Small::default();
                    return Ok(());
                }
            };
            self.calls.put(&made.name, &made.object)?;
            known.log_bytes += made.object.len() as u64;
            known.position = Some(made.position);
            known.small.add(position, &made);
            let needed = known.small.from.unwrap_or(made.position);
            self.node.keep_log_after(Some(needed.last.index));
        }
        Ok(())
    }

    /// The next object of the log. It ends with the entry that fills `bytes_max`, counted before
    /// anything is compressed.
    fn make_segment(
        &self,
        position: Position,
        upto: Index,
        bytes_max: usize,
    ) -> Result<Result<Made, Break>, Failure> {
        let node = &self.node;
        let first = position.last.index.next();
        let Some((rules, rules_upto)) = self.history.at(first) else {
            return Ok(Err(Break("it is not known which build has applied the next entries")));
        };
        let upto = upto.min(rules_upto);
        let mut builder = Builder::new(position.time_us).map_err(failure)?;
        let mut next = first;
        while next <= upto && builder.bytes < bytes_max as u64 {
            let piece = match node.read_log(LogRange { first: next, last: upto }) {
                Ok(piece) => piece,
                Err(LogReadError::Dropped(_)) => {
                    return Ok(Err(Break(
                        "the place was not available for too long, and the log had to be dropped",
                    )));
                }
                Err(LogReadError::Stopped) => return Err(failure("the node stops")),
            };
            if next == first && piece.before != position.last {
                return Ok(Err(Break("the log does not continue what is there")));
            }
            for entry in &piece.entries {
                builder.add(entry).map_err(failure)?;
                next = entry.id.index.next();
            }
        }
        let (last, hash) = builder.last().expect("there is at least one entry");
        let (entry_bytes, time_us) = (builder.bytes, builder.time_us);
        let skipped = node.state().applier.skipped.lock().clone();
        let is_here = |id: &LogId| (first..=last.index).contains(&id.index);
        let name = SegmentName {
            cluster: node.state().facts.cluster,
            chapter: position.chapter,
            before: position.last,
            last,
            from_us: position.time_us,
            to_us: time_us,
            rules: rules.digest(),
            hash,
        };
        let text = name.text();
        let head = Head {
            name,
            before_hash: position.hash,
            rules: rules.clone(),
            skipped: skipped.into_iter().filter(is_here).collect(),
        };
        let object = builder.finish(&head).map_err(failure)?;
        let position = Position { last, hash: Some(hash), time_us, ..position };
        Ok(Ok(Made { name: text, object, entry_bytes, position }))
    }

    /// Replaces many small objects of the log by one with the same entries.
    fn join_small(&mut self, known: &mut Known) -> Result<(), Failure> {
        let (Some(from), Some(end)) = (known.small.from, known.position) else { return Ok(()) };
        let (count, pace) = (known.small.objects.len(), self.calls.pace.bytes() as u64);
        let is_large = known.small.bytes >= pace || known.small.entry_bytes >= PART_BYTES as u64;
        if count < JOINED_MAX && !is_large {
            return Ok(());
        }
        if count >= JOINED_MIN
            // If the log is gone, they stay as they are.
            && let Ok(made) = self.make_segment(from, end.last.index, PART_BYTES)?
        {
            self.calls.put(&made.name, &made.object)?;
            let objects = known.small.objects.iter();
            let replaced = objects.filter(|(_, last)| *last <= made.position.last.index);
            let replaced = replaced.map(|(name, _)| name.clone());
            known.old.names.extend(replaced.filter(|name| *name != made.name));
        }
        known.small = Small::default();
        Ok(())
    }

    /// Takes one step with a base, if one is under way or due. Returns whether there may be more to
    /// do at once.
    fn work_on_base(&mut self, known: &mut Known) -> Result<bool, Failure> {
        match std::mem::replace(&mut known.work, BaseWork::None) {
            BaseWork::None => self.begin_work(known),
            BaseWork::Copying(copied_rx) => match copied_rx.try_recv() {
                Ok(Ok(sending)) => {
                    known.work = BaseWork::Sending(Box::new(sending));
                    Ok(true)
                }
                Err(TryRecvError::Empty) => {
                    known.work = BaseWork::Copying(copied_rx);
                    Ok(false)
                }
                failed => {
                    let why = failed.ok().and_then(Result::err).unwrap_or_default();
                    let pause = known.base_retry();
                    log::warn!(
                        target: "archive",
                        "the database could not be copied for continuous backups, next attempt in {pause:?}: {why}"
                    );
                    counters::NUM_FAILURES.add(1);
                    known.next_base = Instant::now() + pause;
                    Ok(false)
                }
            },
            BaseWork::Sending(mut sending) => {
                let sent = self.send_base(known, &mut sending);
                if !matches!(sent, Ok(false)) {
                    known.work = BaseWork::Sending(sending);
                }
                sent.map(|_| true)
            }
            BaseWork::Trying(tried_rx) => {
                match tried_rx.try_recv() {
                    Err(TryRecvError::Empty) => known.work = BaseWork::Trying(tried_rx),
                    tried => {
                        let died = || Err(Trouble::Failed("the trial was interrupted".to_owned()));
                        self.end_trial(known, tried.unwrap_or_else(|_| died()));
                    }
                }
                Ok(false)
            }
        }
    }

    /// Begins a base or a trial, if one is due. A trial comes before a base that only renews a
    /// usable one. Otherwise, where bases take longer than their interval, none would ever be
    /// tried out, and so no old one deleted.
    fn begin_work(&self, known: &mut Known) -> Result<bool, Failure> {
        let now = Instant::now();
        let trial = known.untried.clone().filter(|_| now >= known.next_trial);
        let rules = self.history.now().digest();
        let usable = known.bases.last().filter(|base| !known.is_broken && base.rules == rules);
        let is_due = usable.is_none_or(|base| trial.is_none() && self.is_outdated(base, known));
        if is_due && now >= known.next_base {
            known.next_base = now + RETRY_MIN;
            return self.begin_base(known);
        }
        if let Some(name) = trial {
            known.work = BaseWork::Trying(self.begin_trial(name)?);
        }
        Ok(false)
    }

    fn is_outdated(&self, newest: &BaseName, known: &Known) -> bool {
        let changed = self.node.state().applier.changed_index.load(Ordering::Acquire);
        let age_us = u64::try_from(now_us().saturating_sub(newest.time_us)).unwrap_or(0);
        // The clock may have been ahead when that base was made.
        let age = Duration::from_micros(age_us).max(known.base_since.elapsed());
        let is_old = age >= self.archive.settings.base_interval;
        let is_far =
            known.base_bytes.is_some_and(|bytes| known.log_bytes > LOG_BYTES_MIN.max(2 * bytes));
        changed > newest.applied.index.0 && (is_old || is_far)
    }

    fn begin_base(&self, known: &mut Known) -> Result<bool, Failure> {
        let node = &self.node;
        let copy = node.copy().map_err(Failure)?;
        let begun = Copying::begin(copy, self.history.now()).map_err(failure)?;
        let Some(copying) = begun else { return Ok(false) };
        let BaseName { applied, time_us, .. } = copying.name;
        if known.position.is_none() {
            known.position =
                Some(Position { chapter: applied.index, last: applied, hash: None, time_us });
            node.keep_log_after(Some(applied.index));
        }
        let (copied_tx, copied_rx) = bounded(1);
        let dir = self.dir.clone();
        let copy = move || {
            work_in_background();
            let _ = copied_tx.send(copying.run(&dir));
        };
        ThreadBuilder::new().name("archive-base".into()).spawn(copy).map_err(failure)?;
        known.work = BaseWork::Copying(copied_rx);
        Ok(false)
    }

    /// Sends the next part. `false`: the base is complete.
    fn send_base(&mut self, known: &mut Known, sending: &mut Sending) -> Result<bool, Failure> {
        if let Some((name, part)) = sending.next(self.calls.pace.bytes()).map_err(failure)? {
            self.calls.put(&name, &part)?;
            sending.sent(&part);
            return Ok(true);
        }
        // The next leader goes on after the newest base. So nothing before it may be missing.
        self.send_log(known)?;
        self.calls.put(&sending.name.text(), &sending.description())?;
        counters::NUM_BASES.add(1);
        let applied = sending.name.applied;
        log::info!(
            target: "archive",
            "a copy of the database up to {applied} is at {} ({} bytes)", self.calls.report.place, sending.bytes()
        );
        known.bases.push(sending.name.clone());
        known.base_since = Instant::now();
        // If the log has broken off meanwhile, this base does not lead to what follows.
        known.is_broken = known.position.is_none();
        (known.base_bytes, known.log_bytes) = (Some(sending.bytes()), 0);
        if let Some(position) = &mut known.position {
            position.chapter = applied.index;
            known.small = Small::default();
        }
        if self.archive.settings.verify {
            known.untried = Some(sending.name.clone());
        } else {
            known.base_failures = 0;
            known.old.is_search_due = true;
        }
        Ok(false)
    }

    fn begin_trial(&self, name: BaseName) -> Result<Receiver<Result<(), Trouble>>, Failure> {
        let (tried_tx, tried_rx) = bounded(1);
        let (storage, cancel) = (Arc::clone(&self.archive.storage), self.archive.cancel.clone());
        let (place, dir) = (Place { storage, cancel }, self.dir.clone());
        let try_out = move || {
            work_in_background();
            let _ = tried_tx.send(trial::try_out(&place, &name, &dir, User::Node).map(drop));
        };
        ThreadBuilder::new().name("archive-trial".into()).spawn(try_out).map_err(failure)?;
        Ok(tried_rx)
    }

    fn end_trial(&mut self, known: &mut Known, tried: Result<(), Trouble>) {
        let Some(name) = known.untried.take() else { return };
        let index = name.applied.index;
        let problem = tried.as_ref().err().map(Trouble::to_string);
        match &problem {
            None => {
                counters::NUM_VERIFIES_OK.add(1);
                known.base_failures = 0;
                // If this fails, the next leader tries it out once more.
                let _ = self.calls.put(&name.passed(), b"");
                log::info!(target: "archive", "the copy up to entry {index} was restored and is good");
                // Older ones stay as long as no newer one is known to be good.
                known.old.is_search_due = true;
            }
            Some(problem) => {
                counters::NUM_VERIFIES_FAIL.add(1);
                log::error!(target: "archive", "the copy up to entry {index} did not pass its trial: {problem}");
                let next = Instant::now() + known.base_retry();
                if matches!(tried, Err(Trouble::Bad { .. })) {
                    // A place that spoils everything must not be flooded with copies.
                    known.next_base = next;
                    known.bases.retain(|base| *base != name);
                    known.is_broken = true;
                    // The next leader must not rely on it.
                    known.old.names.push_back(name.text());
                } else {
                    known.next_trial = next;
                    known.untried = Some(name);
                }
            }
        }
        self.trial = Some(Trial { time_us: now_us(), index, problem });
    }
}

impl Known {
    /// The pause after one more failure.
    fn base_retry(&mut self) -> Duration {
        self.base_failures += 1;
        (BASE_RETRY_MIN * 2_u32.pow(self.base_failures.min(10) - 1)).min(BASE_RETRY_MAX)
    }
}

impl Small {
    fn add(&mut self, before: Position, made: &Made) {
        self.from.get_or_insert(before);
        self.objects.push((made.name.clone(), made.position.last.index));
        self.bytes += made.object.len() as u64;
        self.entry_bytes += made.entry_bytes;
    }
}

fn tell_break(why: &str) {
    counters::NUM_BREAKS.add(1);
    log::warn!(
        target: "archive",
        "the continuous backups have a gap and begin again with a new copy of the database: {why}"
    );
}
