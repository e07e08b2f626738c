//! Raises alarms about the wall clock, which decides the time that SQL sees. Thread `clock`.
//!
//! Nodes tell their time when they connect (`net::builds`), so comparing clocks needs next to no
//! traffic.

use crate::coordinator::{Coordinator, Service};
use crate::node::NodeHandle;
use crate::node::threads::applier_thread::now_us;
use ferrolite_base::command::time::{PLAUSIBLE_FROM_US, SMOOTHED_US};
use ferrolite_base::sys::thread::{OnPanic, Periodic, Thread};
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_base::text::duration;
use ferrolite_transport::net::NetHandle;
use parking_lot::Mutex;
use raft::{Member, NodeId, Suffrage};
use rustix::time::{ClockId, clock_gettime};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Long enough for monitoring to see it.
const JUMP_ALARM_TIME: Duration = Duration::from_secs(600);
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
/// Between two questions to a voter whose clock differs, and to one whose clock agrees.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_secs(300);
/// Read replicas may pay for each byte, so their intervals are longer by this factor.
const REPLICA_FACTOR: u32 = 72;
const DAY_US: i64 = 24 * 3600 * 1_000_000;

#[derive(Default)]
struct Alarms(Mutex<Vec<String>>);

impl Service for Alarms {
    fn name(&self) -> &'static str {
        "clock"
    }

    fn status(&self) -> Value {
        json!({"alarms": self.alarms()})
    }

    fn alarms(&self) -> Vec<String> {
        self.0.lock().clone()
    }
}

struct Watch {
    node: NodeHandle,
    net: NetHandle,
    own_id: String,
    /// When the machine was booted, by the wall clock. It changes only if that jumps.
    booted_us: i64,
    jump: Option<(String, Instant)>,
    /// When each peer was last asked, and whether its clock differed then.
    asked: HashMap<NodeId, (Instant, bool)>,
}

/// Starts the thread, which ends with the node. Call it before the node writes anything.
/// `last_write_us` is from before the node started: by now it may have entries of other clocks.
pub fn watch(
    coordinator: &Coordinator,
    node: NodeHandle,
    net: NetHandle,
    last_write_us: i64,
) -> io::Result<()> {
    let own_id = coordinator.settings.node_id.clone();
    let asked = HashMap::new();
    let mut watch = Watch { node, net, own_id, booted_us: booted_us(), jump: None, asked };
    if let Some(idle_us) =
        since_us(last_write_us).filter(|us| !(-SMOOTHED_US..365 * DAY_US).contains(us))
    {
        watch
            .note_jump(format!("at the start, the clock was {} the last write", relation(idle_us)));
    }
    let alarms = Arc::new(Alarms::default());
    coordinator.services.show(Arc::clone(&alarms) as _, Alarm::Clock);
    let thread = Thread::new("clock", OnPanic::Alarm).stack_size(256 * 1024);
    Periodic::start(thread, watch.node.shared().stopped.clone(), move |_| {
        let found = [watch.check_own(), watch.check_peers()].concat();
        *alarms.0.lock() = found;
        POLL_INTERVAL
    })?;
    Ok(())
}

/// `None`: nothing was written yet.
fn since_us(write_us: i64) -> Option<i64> {
    (write_us > 0).then(|| now_us() - write_us)
}

impl Watch {
    fn note_jump(&mut self, text: String) {
        log::warn!(target: "clock", "{text}");
        self.jump = Some((text, Instant::now()));
    }

    fn check_own(&mut self) -> Vec<String> {
        let before_us = std::mem::replace(&mut self.booted_us, booted_us());
        let step_us = self.booted_us - before_us;
        if step_us.abs() > SMOOTHED_US {
            self.note_jump(format!(
                "the clock has jumped to {} its earlier time",
                relation(step_us)
            ));
        }
        self.jump.take_if(|(_, at)| at.elapsed() > JUMP_ALARM_TIME);
        let mut alarms: Vec<String> = self.jump.iter().map(|(text, _)| text.clone()).collect();
        if now_us() < PLAUSIBLE_FROM_US {
            alarms.push(
                "the clock is not set: while this node leads, writes keep the time of the last one"
                    .to_owned(),
            );
        }
        alarms
    }

    /// The leader compares its clock with those of all members, and these with the leader's.
    fn check_peers(&mut self) -> Vec<String> {
        let Some((leader, _)) = self.node.known_leader() else { return Vec::new() };
        let mut peers = self.node.members();
        let is_voter = |member: &Member| member.suffrage != Suffrage::NonVoter;
        let votes = peers.iter().any(|it| *it.id.0 == *self.own_id && is_voter(it));
        peers.retain(|it| {
            *it.id.0 != *self.own_id && (leader == self.own_id || *it.id.0 == *leader)
        });
        self.asked.retain(|id, _| peers.iter().any(|peer| peer.id == *id));
        let compare =
            |peer| self.compare(peer, if votes && is_voter(peer) { 1 } else { REPLICA_FACTOR });
        peers.iter().filter_map(compare).collect()
    }

    fn compare(&mut self, peer: &Member, factor: u32) -> Option<String> {
        // A node that has just joined has forgotten what it heard before it knew the members.
        let is_unheard = self.net.builds().of(&peer.id).is_none();
        let (ahead_us, heard) =
            if is_unheard { (0, Instant::now()) } else { self.ahead_of(&peer.id)? };
        let text =
            |us| format!("the clock of this node is {} that of node {}", relation(us), peer.id);
        let seems_wrong = ahead_us.abs() > SMOOTHED_US;
        let needs_recheck = seems_wrong || is_unheard;
        let interval = factor * if needs_recheck { RECHECK_INTERVAL } else { CHECK_INTERVAL };
        let last = self.asked.get(&peer.id).copied();
        let differed = last.is_some_and(|(_, differed)| differed);
        if !last
            .map_or(needs_recheck || heard.elapsed() > interval, |(at, _)| at.elapsed() > interval)
        {
            return (seems_wrong && differed).then(|| text(ahead_us));
        }
        // What was heard may be old or delayed. Only a timed question is proof.
        let began = Instant::now();
        let response = self.net.ask_profile(&peer.id, &peer.address, ASK_TIMEOUT);
        let ahead_us = response.and_then(|_| Some(self.ahead_of(&peer.id)?.0));
        let alarm = ahead_us.filter(|us| us.abs() > SMOOTHED_US + elapsed_us(began)).map(text);
        self.asked.insert(peer.id.clone(), (Instant::now(), alarm.is_some()));
        if let Some(alarm) = alarm.as_ref().filter(|_| !differed) {
            log::warn!(target: "clock", "{alarm}");
        }
        alarm
    }

    /// How far this node's clock is ahead of the peer's, and when that was heard.
    fn ahead_of(&self, peer: &NodeId) -> Option<(i64, Instant)> {
        let (clock_us, heard) = self.net.builds().of(peer)?.clock?;
        Some((now_us() - clock_us.max(0).saturating_add(elapsed_us(heard)), heard))
    }
}

fn elapsed_us(since: Instant) -> i64 {
    since.elapsed().as_micros() as i64
}

/// Unlike `Instant`, the time since the boot includes the time in suspension.
fn booted_us() -> i64 {
    let uptime = Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default();
    now_us() - uptime.as_micros() as i64
}

fn relation(ahead_us: i64) -> String {
    let amount = match ahead_us.abs() / DAY_US {
        days @ 2.. => format!("{days} days"),
        _ => duration::format(Duration::from_secs(ahead_us.unsigned_abs() / 1_000_000)),
    };
    format!("{amount} {}", if ahead_us > 0 { "ahead of" } else { "behind" })
}
