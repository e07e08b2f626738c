//! The maintenance thread: proposes VACUUM and `PRAGMA optimize` when they are due, so that they
//! run at the same position in the log on every node. It also sees to it that the list of changes
//! is as the flags want it, that a full disk gets back what has expired, and closes idle read
//! connections. Only the leader proposes something.

use super::history::change_list::{AGE_FOR_RECEIVER, for_receiver};
use super::history::lowered_limit;
use super::threads::applier_thread::now_us;
use super::{NodeError, NodeHandle};
use crossbeam_channel::select;
use ferrolite_base::command::{Action, KeepChanges, time};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::machine::loans;
use ferrolite_base::sys::thread::{OnPanic, Periodic, Thread};
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_base::telemetry::vars;
use ferrolite_sql::changes::{self, Delivery};
use ferrolite_sql::{NoSpace, has_abandoned_load, has_expired_ids};
use raft::Index;
use std::io;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The longest sleep between two checks of the clock and of idle read connections.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// Between two polls while a job is due and this node does not lead.
const LEADER_INTERVAL: Duration = Duration::from_secs(1);
const LEADER_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// Between two entries that trim. After a clock jump only the number of entries protects a key, and
/// at this pace that still takes more than the five minutes of a short-lived one.
const TRIM_PAUSE: Duration = Duration::from_millis(5);
/// Between two attempts, when a job has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Limits the rows that are read of each index, so that a large database does not hold up later
/// entries. It also takes no samples of values: they may be too long for a row of statistics.
const OPTIMIZE_BOUNDED: u32 = 0x10;
/// `PRAGMA optimize` the first time: analyse every table that was never analysed.
const OPTIMIZE_MASK_FIRST: u32 = 0x10002 | OPTIMIZE_BOUNDED;
/// `PRAGMA optimize` later: only tables that have changed enough. This is SQLite's default, which
/// is bounded too.
const OPTIMIZE_MASK: u32 = 0xfffe;

const _: () = assert!(OPTIMIZE_MASK & OPTIMIZE_BOUNDED != 0);

#[derive(Clone, Copy, Debug)]
pub struct MaintenanceOptions {
    /// Intervals; `None` turns the job off.
    pub vacuum: Option<Duration>,
    pub optimize: Option<Duration>,
    /// How much the list of changes shall keep. `None`: as much as now.
    pub changes: Option<KeepChanges>,
    /// Who receives the changes.
    pub receiver: ReceiverOfChanges,
}

/// What the flags of this node say about who receives the changes (`-cdc-config`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReceiverOfChanges {
    /// This node sends them, when it leads.
    Named,
    /// Nothing. The other nodes may name one, so changes that wait must go on waiting.
    Unknown,
    /// Nobody receives them any more.
    Gone,
}

/// The running thread.
pub struct Maintenance {
    poller: Periodic,
}

impl Maintenance {
    pub fn start(node: NodeHandle, options: MaintenanceOptions) -> io::Result<Maintenance> {
        let thread = Thread::new("maintenance", OnPanic::Alarm).stack_size(128 * 1024);
        let started = Instant::now();
        let mut jobs = [(Job::Vacuum, started), (Job::Optimize, started)];
        let poller = Periodic::start(thread, Cancel::default(), move |stop| {
            poll(&node, options, started, &mut jobs, stop)
        })?;
        Ok(Maintenance { poller })
    }

    /// Does not wait for a job that is under way.
    pub fn stop(mut self) {
        self.poller.stop();
    }
}

impl Drop for Maintenance {
    fn drop(&mut self) {
        self.poller.cancel();
    }
}

/// Returns the pause until the next poll. `jobs` says when each has last run.
fn poll(
    node: &NodeHandle,
    options: MaintenanceOptions,
    started: Instant,
    jobs: &mut [(Job, Instant)],
    stop: &Cancel,
) -> Duration {
    node.readers().close_surplus();
    let mut sleep = match keeps_changes(node, options, stop) {
        true => POLL_INTERVAL_MAX,
        // At the start, clients may already wait for it.
        false => started.elapsed().clamp(LEADER_INTERVAL_MIN, LEADER_INTERVAL),
    };
    if node.is_leader() && needs_trimming(node) && propose(node, Action::Barrier, stop) {
        return TRIM_PAUSE;
    }
    let space = &node.shared().space;
    if space.free_bytes() / 2 < space.disk().min_bytes() {
        sleep = sleep.min(LEADER_INTERVAL);
    }
    for (job, ran) in jobs {
        let Some(interval) = job.interval(options) else { continue };
        let wait = job.due_in(node, interval, *ran);
        if matches!(job, Job::Vacuum) && !(wait.is_zero() && node.is_leader()) {
            node.shared().alarms.clear(Alarm::VacuumSkipped, "");
        }
        sleep = sleep.min(if !wait.is_zero() {
            wait
        } else if !node.is_leader() {
            LEADER_INTERVAL
        } else if job.run(node, stop) {
            *ran = Instant::now();
            interval
        } else {
            interval.min(RETRY_INTERVAL)
        });
    }
    sleep
}

/// Only entries remove what has expired, and a leader that refuses writes logs none by itself.
fn needs_trimming(node: &NodeHandle) -> bool {
    let state = node.shared();
    let readers = node.readers();
    let time_us = time::after(state.applier.last_entry_time_us.load(Ordering::Relaxed), now_us());
    let has_ids = || {
        node.level().trims_ids_when_idle()
            && has_expired_ids(readers, node.applied(), time_us) == Ok(true)
    };
    let has_changes = || match (changes::kept(readers), changes::kept_bytes(readers)) {
        (Ok(Some(kept)), Ok(bytes)) => {
            bytes > kept.limits.bytes_max && changes::has_removable(readers) == Ok(true)
        }
        _ => false,
    };
    if state.space.refusal().is_some() {
        return has_ids() || has_changes() || has_abandoned_load(readers, time_us);
    }
    // The alarm of the limit lasts until keys are removed.
    let is_at_limit = state.key_retention.lock().is_full;
    is_at_limit && node.level().keeps_all_keys() && has_ids()
}

/// Whether the list of changes can grow without bringing a shortage back at once.
fn has_room_for_history(node: &NodeHandle) -> bool {
    let state = node.shared();
    let min = state.space.disk().min_bytes();
    let reusable = node.readers().file_space().map_or(0, |file| file.reusable);
    // The space of the quorum is what it has beyond half of the minimum.
    state.space_of_quorum().saturating_add(reusable + min / 2) >= loans::ample(min)
}

/// Whether the list of changes is as the flags want it. If not, and if this node leads, proposes
/// what is missing.
fn keeps_changes(node: &NodeHandle, options: MaintenanceOptions, stop: &Cancel) -> bool {
    let Ok(kept) = changes::kept(node.readers()) else { return false };
    let limits = kept.map_or(KeepChanges::default(), |kept| kept.limits);
    let wait = kept.is_some_and(|kept| kept.sent.is_some());
    let is_stuck = wait && options.receiver == ReceiverOfChanges::Unknown;
    node.shared().changes_stuck.store(is_stuck, Ordering::Relaxed);
    // While the disks are short of space, the list has a lower limit (`coordinator::space`).
    let is_short = kept.is_some() && node.shared().space.refusal().is_some();
    let configured = options.changes.or_else(|| {
        Some(KeepChanges { bytes_max: lowered_limit::configured(limits.bytes_max)?, ..limits })
    });
    let would_rise = kept.is_some() && configured.is_some_and(|it| it.bytes_max > limits.bytes_max);
    let stays_low = is_short || would_rise && !has_room_for_history(node);
    let bytes_max = if stays_low { limits.bytes_max } else { u64::MAX };
    let wanted = configured.map(|it| KeepChanges { bytes_max: it.bytes_max.min(bytes_max), ..it });
    let missing = match wanted.map(|it| if is_stuck { for_receiver(it) } else { it }) {
        Some(wanted) if wanted != limits => Action::KeepChanges(wanted),
        _ if wait && options.receiver == ReceiverOfChanges::Gone => {
            // If a receiver comes back, it must learn what it has missed.
            let sent = kept.and_then(|kept| kept.sent);
            Action::ChangesSent(sent.map_or(Index(u64::MAX), Delivery::stop_after))
        }
        // The backlog stays for a receiver that may come back, until the disks need its space.
        _ if is_short
            && options.changes.is_none()
            && options.receiver == ReceiverOfChanges::Gone
            && limits.age_max == AGE_FOR_RECEIVER =>
        {
            Action::KeepChanges(for_receiver(KeepChanges::default()))
        }
        _ => return true,
    };
    if node.is_leader() {
        propose(node, missing, stop);
    }
    false
}

/// Whether the action was done. Does not wait for that if the node stops.
fn propose(node: &NodeHandle, action: Action, stop: &Cancel) -> bool {
    try_action(node, action, stop) == Ok(true)
}

/// Like `propose`, but a lack of disk space is an error.
fn try_action(node: &NodeHandle, action: Action, stop: &Cancel) -> Result<bool, String> {
    let applied = node.submit(action);
    select! {
        recv(applied) -> applied => match applied.map(|it| it.map(|entry| entry.outcome.request_error)) {
            Ok(Err(NodeError::NoSpace(why) | NodeError::Damaged(why))) => Err(why),
            Ok(Ok(Some(why))) if NoSpace::of(&why).is_some() => Err(why),
            applied => Ok(applied == Ok(Ok(None))),
        },
        // The next start checks whether it was done.
        recv(stop.closed()) -> _ => Ok(false),
    }
}

fn vacuum(node: &NodeHandle, stop: &Cancel) -> bool {
    let alarms = &node.shared().alarms;
    let tried = node.check_space_for_vacuum().and_then(|()| try_action(node, Action::Vacuum, stop));
    match &tried {
        Ok(_) => alarms.clear(Alarm::VacuumSkipped, ""),
        Err(why) => {
            let text = format!("the scheduled VACUUM is skipped: {why}");
            if alarms.raise(Alarm::VacuumSkipped, "", &text) {
                log::warn!(target: "store", "{text}");
            }
        }
    }
    tried == Ok(true)
}

#[derive(Clone, Copy)]
enum Job {
    Vacuum,
    Optimize,
}

impl Job {
    fn interval(self, options: MaintenanceOptions) -> Option<Duration> {
        match self {
            Job::Vacuum => options.vacuum,
            Job::Optimize => options.optimize,
        }
    }

    /// Time until the next run. The interval counts from the last run, or from the first write. If
    /// that lies in the future, a clock was wrong, and it counts from `ran`.
    fn due_in(self, node: &NodeHandle, interval: Duration, ran: Instant) -> Duration {
        let state = node.shared();
        let last_us = match self {
            Job::Vacuum => state.applier.last_vacuum_us.load(Ordering::Relaxed),
            Job::Optimize => state.applier.last_optimize_us.load(Ordering::Relaxed),
        };
        let base_us =
            if last_us > 0 { last_us } else { state.applier.created_us.load(Ordering::Relaxed) };
        if base_us == 0 {
            // Nothing was ever written: there is nothing to do.
            return interval;
        }
        let since_us = now_us().saturating_sub(base_us);
        interval
            .saturating_sub(u64::try_from(since_us).map_or(ran.elapsed(), Duration::from_micros))
    }

    fn run(self, node: &NodeHandle, stop: &Cancel) -> bool {
        let started = Instant::now();
        let done = match self {
            Job::Vacuum => vacuum(node, stop),
            Job::Optimize => {
                let first = node.shared().applier.last_optimize_us.load(Ordering::Relaxed) == 0;
                let mask = if first { OPTIMIZE_MASK_FIRST } else { OPTIMIZE_MASK };
                propose(node, Action::Optimize { mask }, stop)
            }
        };
        if !done && stop.is_cancelled() {
            return false;
        }
        let took_ms = started.elapsed().as_millis() as u64;
        match self {
            Job::Vacuum if done => {
                vars::store::NUM_AUTO_VACUUMS.add(1);
                vars::store::AUTO_VACUUM_DURATION.set(took_ms);
                log::info!(target: "store", "database vacuumed in {took_ms}ms");
            }
            Job::Vacuum => vars::store::NUM_AUTO_VACUUMS_FAILED.add(1),
            Job::Optimize if done => {
                vars::store::NUM_AUTO_OPTIMIZES.add(1);
                vars::store::AUTO_OPTIMIZE_DURATION.set(took_ms);
            }
            Job::Optimize => vars::store::NUM_AUTO_OPTIMIZES_FAILED.add(1),
        }
        done
    }
}
