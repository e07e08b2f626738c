//! Collects the alarms of a node: from its registries, from the state of its store, and from its
//! services.

use crate::coordinator::{Coordinator, activity};
use crate::node::NodeHandle;
use crate::node::repair::crash_note::Suspect;
use crate::node::repair::diverged_database;
use crate::node::state::shared::SharedState;
use ferrolite_base::sys::{clock, thread};
use ferrolite_base::telemetry::alarms::{ActiveAlarm, Alarm};
use serde_json::{Value, json};
use std::sync::atomic::Ordering;
use std::time::Duration;

const TEXT_CHANGES_STUCK: &str = "changes wait for their receiver, and take more and more space: start all nodes with the same -cdc-config, \
     or with -cdc-config off if nobody shall receive them";

const TEXT_WAL: &str = "another process holds a read transaction on the database, so its -wal file grows without limit";

const SILENCE_MS_MAX: u64 = 60_000;
const LONG_WRITE: Duration = Duration::from_secs(5);

impl Coordinator {
    /// The alarms that are on, in the order of their table.
    pub fn raised(&self) -> Vec<ActiveAlarm> {
        let mut all = self.alarm_registry.raised();
        all.extend(self.replica.member().into_iter().flat_map(of_store));
        all.extend(self.parts.net.get().into_iter().flat_map(|net| net.alarms().raised()));
        let mut repairs = diverged_database::alarms(&self.settings.data_dir);
        repairs.extend(ferrolite_base::sys::durable::damage_alarms(&self.settings.data_dir));
        all.extend(repairs.into_iter().map(|detail| Alarm::Repaired.with(detail)));
        all.extend(self.services.raised());
        let failure = |name| format!("the thread {name} has panicked: restart this node");
        all.extend(
            thread::failed().into_iter().map(|name| Alarm::ThreadFailed.with(failure(name))),
        );
        all.sort_by_key(|raised| raised.alarm);
        all
    }
}

/// The part `alarms` of `/status`.
pub(in crate::coordinator) fn status(raised: Vec<ActiveAlarm>) -> Value {
    let show = |ActiveAlarm { alarm, detail }| json!({"name": alarm.row().name, "detail": detail});
    raised.into_iter().map(show).collect()
}

fn of_store(node: &NodeHandle) -> Vec<ActiveAlarm> {
    let state = node.shared();
    // Another leader may know the receiver.
    let is_stuck = node.is_leader() && state.changes_stuck.load(Ordering::Relaxed);
    let withheld = |Suspect { entry, ends, .. }| {
        format!(
            "entry {entry} has crashed this node {ends} times: nothing is applied until the nodes have decided about it"
        )
    };
    let states = [
        (Alarm::Quarantine, state.copy.quarantine.why()),
        (Alarm::Damaged, state.damage_report()),
        (Alarm::Extensions, state.applier.extensions_wait.lock().clone()),
        (Alarm::ChangesUnclaimed, is_stuck.then(|| TEXT_CHANGES_STUCK.to_owned())),
        (Alarm::Deviation, state.result_mismatch.alarm()),
        (Alarm::ReplicasDiffer, state.replica_mismatch.alarm()),
        (Alarm::EntryWithheld, state.copy.suspect.lock().map(withheld)),
        (Alarm::LongWrite, long_write(node).or_else(|| long_validation(state))),
        (Alarm::OutsideReader, node.readers().is_wal_held_outside().then(|| TEXT_WAL.to_owned())),
    ];
    let states = states.into_iter().filter_map(|(alarm, detail)| Some(alarm.with(detail?)));
    states.chain(silent_voters(state)).chain(state.alarms.raised()).collect()
}

/// Without the SQL, which needs a permission of its own.
fn long_write(node: &NodeHandle) -> Option<String> {
    let running = node.shared().applying.current()?;
    let id = activity::applying_id(node, &running);
    let time = clock::since(running.entry_since);
    (time >= LONG_WRITE).then(|| {
        let seconds = time.as_secs();
        format!("a write has run for {seconds} s and holds up all others: see {id} in /db/activity")
    })
}

fn long_validation(state: &SharedState) -> Option<String> {
    let seconds = state.activity.validation().filter(|it| it.age >= LONG_WRITE)?.age.as_secs();
    Some(format!(
        "the validation of a write has run for {seconds} s and holds up all others: see /db/activity"
    ))
}

/// Also while nobody writes, when they lack no entries and so are not stalled.
fn silent_voters(state: &SharedState) -> Vec<ActiveAlarm> {
    let stalled = state.stalled.lock().clone();
    let peers = state.raft.peers.lock();
    let silent = peers.iter().filter(|peer| {
        peer.voter
            && peer.last_contact_ms >= SILENCE_MS_MAX
            && !stalled.iter().any(|id| *id.0 == *peer.id)
    });
    let text = |id| format!("voter {id} has not answered for a minute");
    silent.map(|peer| Alarm::PeerUnreachable.with(text(&peer.id))).collect()
}
