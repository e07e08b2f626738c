//! The thread `repair`: a damaged member hands over the leadership and asks for a snapshot, of
//! which only the pages that differ travel.
//!
//! It stops applying meanwhile, or the snapshot would be outdated on arrival. But it does so only
//! while a leader promises one. Otherwise it serves what it can and may be elected, because the
//! checksums keep its responses right.

use super::from_replica::FromReplica;
use crate::node::NodeHandle;
use crate::node::consensus::RaftInput;
use crate::node::space::bypass::Bypass;
use ferrolite_base::command::Action;
use ferrolite_base::sys::backoff::doubled;
use ferrolite_base::sys::durable;
use ferrolite_sql::transfer::swap::dir_of;
use ferrolite_transport::net::NetHandle;
use ferrolite_transport::net::call::{Call, CallAnswer};
use raft::{NodeId, Suffrage};
use std::path::Path;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
pub(super) const ASK_TIMEOUT: Duration = Duration::from_secs(3);
/// Between two requests for a snapshot, and between the first transfers of the leadership.
pub(super) const ATTEMPT_INTERVAL: Duration = Duration::from_secs(5);
/// If all voters are damaged, they must not pass the leadership around all the time.
const TRANSFER_INTERVAL_MAX: Duration = Duration::from_secs(300);
pub(super) const CONTACT_MS_MAX: u64 = 3000;
/// The Raft addresses of the other voters, for a start that cannot read them in the database.
pub(crate) const VOTERS_FILE: &str = "other-voters";

/// Whom a node can ask for the leader if its own files are unreadable.
pub(crate) fn other_voters(data_dir: &Path) -> Vec<String> {
    let text = durable::read_checksummed(data_dir, VOTERS_FILE, 1 << 20)
        .ok()
        .flatten()
        .unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

pub(in crate::node) fn run(node: &NodeHandle, net: &NetHandle, own_id: &str) {
    let state = node.shared();
    let database = node.readers().path();
    let mut voters = other_voters(dir_of(database));
    let mut repair: Option<Repair> = None;
    let mut bypass = Bypass::default();
    let _ = state.damage.repair_thread.set(std::thread::current());
    while !state.is_stopping() {
        keep_voters(node, own_id, &mut voters);
        if state.review_damage(database) {
            let repair = repair.get_or_insert_with(|| {
                log::error!(target: "store", "{}", state.damage_report().unwrap_or_default());
                Repair::new(Instant::now())
            });
            repair.step(node, net, own_id);
        } else if repair.take().is_some() {
            await_snapshot(node, false);
        }
        bypass.poll(node, net, own_id);
        std::thread::park_timeout(POLL_INTERVAL);
    }
}

fn keep_voters(node: &NodeHandle, own_id: &str, kept: &mut Vec<String>) {
    let members = node.members();
    let others = members.iter().filter(|it| it.suffrage == Suffrage::Voter && *it.id.0 != *own_id);
    let voters: Vec<_> = others.map(|it| it.address.to_string()).collect();
    let dir = dir_of(node.readers().path());
    // A node that has just joined knows no members yet.
    let is_news = !members.is_empty() && voters != *kept;
    if is_news && durable::replace(dir, VOTERS_FILE, voters.join("\n").as_bytes()).is_ok() {
        *kept = voters;
    }
}

struct Repair {
    ask_at: Instant,
    transferred_at: Instant,
    transfers: u32,
    /// The damaged pages for which the applier was last woken.
    told: Vec<u32>,
    from_replica: FromReplica,
}

impl Repair {
    fn new(now: Instant) -> Repair {
        let from_replica = FromReplica::new(now);
        Repair { ask_at: now, transferred_at: now, transfers: 0, told: Vec::new(), from_replica }
    }

    fn step(&mut self, node: &NodeHandle, net: &NetHandle, own_id: &str) {
        let now = Instant::now();
        if node.is_leader() && !node.shared().has_other_voters() {
            await_snapshot(node, false);
            let pages = node.shared().damage.pages();
            if std::mem::replace(&mut self.told, pages) != self.told {
                // After each entry the applier sees to damage in the -wal file.
                let _ = node.submit(Action::Barrier).recv_timeout(ASK_TIMEOUT);
            }
            return self.from_replica.step(node, net, own_id);
        }
        let Some((_, leader)) = node.known_leader().filter(|(id, _)| id != own_id) else {
            await_snapshot(node, false);
            self.ask_at = now;
            return self.hand_over(node, now);
        };
        if now >= self.ask_at {
            self.ask_at = now + ATTEMPT_INTERVAL;
            await_snapshot(node, true);
            let response =
                net.call_wait(&leader, Call::SendCopy { id: own_id.to_owned() }, ASK_TIMEOUT);
            if !matches!(response, Ok(CallAnswer::Done)) {
                await_snapshot(node, false);
            }
        }
    }

    /// Tries the voters in turn: others may be damaged too.
    fn hand_over(&mut self, node: &NodeHandle, now: Instant) {
        let mut peers = node.shared().raft.peers.lock().clone();
        peers.retain(|peer| peer.voter && peer.last_contact_ms < CONTACT_MS_MAX);
        // A leader that applies nothing serves nobody, so it does not back off.
        let rounds = match node.shared().damage.is_halted() {
            true => 0,
            false => self.transfers / peers.len().max(1) as u32,
        };
        let pause = doubled(ATTEMPT_INTERVAL, rounds, TRANSFER_INTERVAL_MAX);
        if !node.is_leader()
            || peers.is_empty()
            || self.transfers > 0 && now < self.transferred_at + pause
        {
            return;
        }
        let target = &peers[self.transfers as usize % peers.len()];
        node.transfer(Some(NodeId(target.id.as_str().into())), Box::new(|_| {}));
        self.transferred_at = now;
        self.transfers += 1;
    }
}

fn await_snapshot(node: &NodeHandle, is_promised: bool) {
    let state = node.shared();
    let has_no_choice = state.damage.is_halted() && state.has_other_voters();
    state.copy.quarantine.hold(is_promised && state.damage.is_proven() || has_no_choice);
    let _ = node.raft_tx.try_send(RaftInput::Applied);
}
