//! What a voter owes the cluster before it takes its vote away: a quorum for the members that stop
//! too, and a last backup if the quorum ends. A rolling restart needs neither.

use super::Stop;
use super::schedule::{BACKUP_TIME, MARGIN};
use crossbeam_channel::{bounded, select};
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_replica::coordinator::Coordinator;
use ferrolite_replica::coordinator::stop::{Freeze, Peers, Phase, Survey};
use ferrolite_replica::node::NodeHandle;
use ferrolite_services::backup::last::LastBackup;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A destination that does not respond must not hold up the stop until Docker kills it.
const SILENCE_MAX: Duration = Duration::from_secs(6);
/// For so long one leader is asked again for the backup, or a quorum may be missing.
const RETRY_TIME: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How many backups are made if the freeze does not hold.
const ROUNDS_MAX: u32 = 3;

impl Stop {
    /// Enters `phase`, and returns when the cluster needs this node no longer. The result says
    /// whether the quorum lives on.
    pub(super) fn release_quorum(
        &mut self,
        phase: Phase,
        node: &NodeHandle,
        backup: &mut Option<LastBackup>,
    ) -> bool {
        self.state().enter(phase);
        let mut rounds = 0;
        // It outlasts the quorum, without which no later survey can tell that writes were open.
        let mut lacks_freeze = false;
        loop {
            let survey = self.await_peers(node);
            if !survey.is_voter() || survey.quorum_lives_on() {
                return true;
            }
            let Some(last) = backup.take() else { return false };
            log::info!(target: "uploader", "this stop ends the cluster: making a last backup");
            rounds += 1;
            // A stuck queue must not get this node killed before it has made any backup.
            let is_brief = rounds == 1 && self.schedule.is_hurried();
            let was_frozen = survey.needs_freeze() && self.freeze(is_brief);
            if survey.needs_freeze() {
                lacks_freeze = !was_frozen && has_writers(&survey);
            }
            match self.back_up(last, node.clone(), &survey) {
                Ok(last) => *backup = Some(last),
                Err(why) => log::error!(
                    target: "uploader",
                    "the last backup could not be made, so the newest writes may be only in the data directories: {why}"
                ),
            }
            let later = self.thaw_for_new_stop(&survey);
            if later.has_quorum() && later.has_new_stop_since(&survey) {
                lacks_freeze |= later.needs_freeze() && later.has_peer_with_work(Phase::Draining);
                continue;
            }
            if backup.is_none() {
                return false;
            }
            // A voter that was silent or has restarted may have taken writes during the backup.
            let needs_round = later.needs_freeze() && !(was_frozen && later.is_frozen());
            if needs_round && rounds < ROUNDS_MAX && Instant::now() < self.schedule.work_ends() {
                lacks_freeze |= has_writers(&later);
                continue;
            }
            if needs_round || lacks_freeze {
                log::error!(target: "uploader", "the last backup may lack writes, because a member has not finished them in time");
            } else {
                log::info!(target: "uploader", "the last backup has been made");
            }
            return false;
        }
    }

    /// A member that was signalled after the `earlier` survey may finish its work.
    fn thaw_for_new_stop(&mut self, earlier: &Survey) -> Survey {
        let survey = self.peers.survey(|_| false);
        if survey.has_new_stop_since(earlier) && survey.has_peer_with_work(Phase::Draining) {
            self.peers.freeze(Freeze::Off);
        }
        survey
    }

    fn await_peers(&mut self, node: &NodeHandle) -> Survey {
        // An election would cost the transactions of the others their locks. A leader that leaves
        // the cluster hands over instead.
        let leaves = self.state().phase() == Phase::Leaving;
        let is_spare =
            |it: &Survey| !it.is_voter() || it.quorum_works_on() && (leaves || !node.is_leader());
        let mut until = self.schedule.work_ends();
        let mut has_waited = false;
        loop {
            let survey = self.peers.survey(is_spare);
            // The long delay of another member must not get this node killed before its backup.
            let is_late = self.schedule.is_hurried()
                && self.schedule.delay_ends.elapsed() >= self.schedule.brief_peer_wait();
            // Nor does a leader in a hurry wait for that delay, if it can hand over instead.
            let hands_over = (self.schedule.is_hurried() || self.skip.is_cancelled())
                && survey.quorum_works_on();
            let from = if is_late || hands_over { Phase::Closing } else { Phase::Draining };
            if is_spare(&survey) || !survey.has_peer_with_work(from) || !survey.has_quorum() {
                return survey;
            }
            if self.skip.is_cancelled() {
                until = until.min(Instant::now() + self.schedule.brief_peer_wait());
            }
            if Instant::now() >= until {
                log::warn!(target: "rqlited", "other stopping members have not finished in time");
                return survey;
            }
            if !std::mem::replace(&mut has_waited, true) {
                log::info!(target: "rqlited", "keeping the quorum for other stopping members");
            }
            std::thread::sleep(Peers::POLL_INTERVAL);
        }
    }

    /// Returns whether all members have finished their writes. A brief freeze gives up soon, and
    /// then lets the queues go on.
    fn freeze(&mut self, is_brief: bool) -> bool {
        let until = match is_brief {
            true => Instant::now() + MARGIN,
            false => self.schedule.work_ends().max(Instant::now() + RETRY_TIME),
        };
        let is_flushed = self.freeze_step(Freeze::Queue, until);
        if is_brief && !is_flushed {
            return false;
        }
        let is_closed = self.freeze_step(Freeze::Writes, until);
        is_flushed && is_closed
    }

    fn freeze_step(&mut self, step: Freeze, until: Instant) -> bool {
        loop {
            let survey = self.peers.freeze(step);
            if !survey.is_flushing() || !survey.has_quorum() || Instant::now() >= until {
                // A member that no longer responds has not said that it has finished.
                return !survey.is_flushing() && survey.has_quorum();
            }
            std::thread::sleep(Peers::POLL_INTERVAL);
        }
    }

    /// The attempts have a thread of their own, which a file server may block for ever.
    fn back_up(
        &mut self,
        backup: LastBackup,
        node: NodeHandle,
        survey: &Survey,
    ) -> Result<LastBackup, String> {
        let left = (self.schedule.deadline() - MARGIN).saturating_duration_since(Instant::now());
        let time = left.min(BACKUP_TIME);
        let cancel = backup.cancel.clone();
        cancel.cancel_on_silence(SILENCE_MAX);
        let coordinator = Arc::clone(&self.coordinator);
        let peers = self.peers.clone();
        let (made_tx, made_rx) = bounded(1);
        let started = Thread::new("backup-last", OnPanic::FailRequest).spawn(move || {
            let _ =
                made_tx.send(attempt(&backup, &coordinator, &node, peers, time).map(|()| backup));
        });
        started.map_err(|error| error.to_string())?;
        let ends = Instant::now() + time;
        while Instant::now() < ends {
            select! {
                recv(made_rx) -> made => return made.map_err(|error| error.to_string())?,
                recv(cancel.closed()) -> _ => {
                    return Err(format!("the destination was silent for {SILENCE_MAX:?}"));
                }
                default(RETRY_PAUSE) => drop(self.thaw_for_new_stop(survey)),
            }
        }
        Err(format!("it is not finished after {time:.0?}"))
    }
}

/// Whether another member may still have writes. If none has, a failed freeze loses nothing.
fn has_writers(survey: &Survey) -> bool {
    survey.has_peer_in(Phase::Running) || survey.has_peer_with_work(Phase::Draining)
}

fn attempt(
    backup: &LastBackup,
    coordinator: &Coordinator,
    node: &NodeHandle,
    mut peers: Peers,
    time: Duration,
) -> Result<(), String> {
    let began = Instant::now();
    let left = || time.saturating_sub(began.elapsed());
    let mut term = node.term();
    let mut elected = began;
    loop {
        let Err(error) = backup.demand(coordinator, node, left()) else { return Ok(()) };
        let survey = peers.survey(|_| false);
        let has_leader = coordinator.leader().is_some_and(|(id, _)| survey.has_responded(&id));
        if survey.has_quorum() && (!has_leader || node.term() != term) {
            term = node.term();
            elected = Instant::now();
        }
        // The rest of the time is for asking the destination.
        let gives_up =
            node.members().len() == 1 || elected.elapsed() >= RETRY_TIME || left() <= 3 * MARGIN;
        // This replica may lack the newest writes, and the leader needs it for its quorum. So its
        // own state counts only when no leader can respond any more.
        if (gives_up || !survey.has_quorum()) && backup.has_all_writes_of(node) {
            return Ok(());
        }
        if gives_up {
            return Err(error.to_string());
        }
        std::thread::sleep(RETRY_PAUSE);
    }
}
