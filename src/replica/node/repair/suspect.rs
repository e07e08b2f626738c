//! Some entry may end every process that applies it. Here the nodes agree to let such an entry
//! fail.
//!
//! If an entry crashes SQLite, needs too much memory or never ends, it does so on each node and
//! after each start. No entry may keep a cluster down, and no operator should have to find it in
//! the log at night.
//!
//! 1. A node that has ended twice while it applied the same entry knows this from its `crash_note`.
//!    It starts, but it withholds that entry and all later ones from the applier. Votes and
//!    replication do not depend on the applier, so the cluster elects a leader and goes on to
//!    commit.
//! 2. The node asks all other nodes whether they have applied the entry (this module, thread
//!    `suspect`).
//!    - One of them has applied it: the entry is sound. This node applies it once more. If that
//!      ends the process again, the node takes a snapshot of the leader's database.
//!    - A majority of the voters withholds it, and no node has applied it: the leader, if it is one
//!      of them, proposes [`Action::Skip`]. It waits for the other voters, but not for ever.
//! 3. Every node sees the skip in its log (`skips`) and withholds the entry until the skip is
//!    committed. Then the entry fails with an error on all nodes, and the later entries are
//!    applied.
//!
//! What is guaranteed:
//! - An entry fails only when a committed entry says so, and the log is the same on all nodes. A
//!   single node is a majority of one.
//! - A node that applies the log later knows the skip in time. A follower hands nothing to the
//!   applier before its log reaches the leader's commit index (`raft`, `Handover::survey`), and a
//!   leader's log holds everything committed.
//! - One machine with bad memory cannot make the others skip an entry that they have applied: their
//!   responses prevent it. A node that has applied the entry may have been out of reach for
//!   `VOTER_WAIT_MAX`. When it comes back and finds the skip in the log, it takes a snapshot of the
//!   database (`Writer::has_skipped`).
//! - An acknowledged write can be lost only in this case: the only node that has applied it was out
//!   of reach for `VOTER_WAIT_MAX`, and the entry has ended each node of a majority twice.

use super::crash_note::Suspect;
use crate::node::handle::NodeHandle;
use crate::node::threads::spawn::stop_process;
use ferrolite_base::command::Action;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_transport::net::NetHandle;
use ferrolite_transport::net::call::{Call, CallAnswer, Fate};
use raft::{Index, Suffrage};
use std::io;
use std::time::{Duration, Instant};

/// Between two questions to the others.
const ASK_INTERVAL: Duration = Duration::from_millis(250);
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a majority that withholds the entry waits for the other voters.
const VOTER_WAIT_MAX: Duration = Duration::from_secs(30);
/// If the entry has ended the process so often and other nodes have applied it, this node takes a
/// snapshot.
const CRASHES_BEFORE_SNAPSHOT: u64 = 3;

/// Whether this node has applied an entry, or withholds it.
pub fn fate(node: &NodeHandle, entry: Index) -> Fate {
    let suspect = *node.shared().copy.suspect.lock();
    match suspect {
        _ if node.applied() >= entry => Fate::Past,
        Some(suspect) if suspect.entry.index == entry => Fate::Withheld,
        _ => Fate::Open,
    }
}

/// Starts a thread that finds out whether the withheld entry is applied or fails. The thread ends
/// when that is decided.
pub fn watch(node: NodeHandle, net: NetHandle, own_id: String, suspect: Suspect) -> io::Result<()> {
    log::warn!(
        target: "store",
        "entry {} has crashed this node {} times: it is not applied until the other nodes report \
         their outcome",
        suspect.entry, suspect.ends
    );
    let work = move || run(&node, &net, &own_id, suspect);
    Thread::new("suspect", OnPanic::Abort).stack_size(256 * 1024).spawn(work).map(drop)
}

fn run(node: &NodeHandle, net: &NetHandle, own_id: &str, suspect: Suspect) {
    let began = Instant::now();
    let state = node.shared();
    while !state.is_stopping() && state.copy.suspect.lock().is_some() {
        let voices = ask(node, net, own_id, suspect.entry.index);
        match verdict(&voices, began.elapsed()) {
            EntryDecision::Past if suspect.ends < CRASHES_BEFORE_SNAPSHOT => {
                log::warn!(target: "store", "other nodes have applied entry {}: retrying it once", suspect.entry);
                return node.try_again();
            }
            EntryDecision::Past => {
                let text = format!(
                    "entry {} has crashed this node {} times, and others have applied it",
                    suspect.entry, suspect.ends
                );
                return node.distrust(&text);
            }
            EntryDecision::Skip if node.is_leader() => {
                if suspect.damaged && voices.len() == 1 {
                    check_file(node);
                }
                log::warn!(target: "store", "entry {} has crashed a majority of the nodes: skipping it", suspect.entry);
                propose(node, suspect);
            }
            EntryDecision::Skip | EntryDecision::Wait => {}
        }
        std::thread::sleep(ASK_INTERVAL);
    }
}

/// A member, and its response about the entry; `None`: no response.
#[derive(Clone, Copy, Debug)]
struct MemberFate {
    is_voter: bool,
    fate: Option<Fate>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EntryDecision {
    Wait,
    /// The entry must fail.
    Skip,
    /// Another node has applied the entry.
    Past,
}

/// Decides from the responses of all members, this node included.
fn verdict(voices: &[MemberFate], waited: Duration) -> EntryDecision {
    if voices.iter().any(|voice| voice.fate == Some(Fate::Past)) {
        return EntryDecision::Past;
    }
    let voters = voices.iter().filter(|voice| voice.is_voter);
    let withheld = voters.clone().filter(|voice| voice.fate == Some(Fate::Withheld)).count();
    let voters = voters.count();
    if 2 * withheld > voters && (withheld == voters || waited >= VOTER_WAIT_MAX) {
        EntryDecision::Skip
    } else {
        EntryDecision::Wait
    }
}

fn ask(node: &NodeHandle, net: &NetHandle, own_id: &str, entry: Index) -> Vec<MemberFate> {
    let members = node.members();
    let fate_at = |address: &str| match net.call_wait(address, Call::Fate { entry }, ASK_TIMEOUT) {
        Ok(CallAnswer::Fate(fate)) => Some(fate),
        _ => None,
    };
    let voices = members.iter().map(|member| MemberFate {
        is_voter: member.suffrage == Suffrage::Voter,
        fate: if *member.id.0 == *own_id { Some(Fate::Withheld) } else { fate_at(&member.address) },
    });
    voices.collect()
}

/// Returns when the skip is applied, or this node does not lead any more.
fn propose(node: &NodeHandle, suspect: Suspect) {
    if let Ok(Err(error)) = node.submit(Action::Skip { entry: suspect.entry }).recv() {
        log::warn!(target: "store", "entry {} may not have been skipped: {error}", suspect.entry);
    }
}

/// Ends the process if the file is damaged. In a cluster of one node, no other node can tell
/// whether the entry or the disk is the cause.
fn check_file(node: &NodeHandle) {
    if let Err(fatal) = ferrolite_sql::check_integrity(node.readers().path()) {
        stop_process("the database cannot be maintained", &format!("{fatal}; {}", fatal.advice()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_let_fail_by_a_majority_and_never_when_somebody_is_past_it() {
        let voter = |fate| MemberFate { is_voter: true, fate };
        let (withheld, open, silent) =
            (voter(Some(Fate::Withheld)), voter(Some(Fate::Open)), voter(None));
        let past = voter(Some(Fate::Past));
        let soon = |voices: &[MemberFate]| verdict(voices, Duration::ZERO);
        let late = |voices: &[MemberFate]| verdict(voices, VOTER_WAIT_MAX);
        assert_eq!(soon(&[withheld]), EntryDecision::Skip, "a node alone");
        assert_eq!(soon(&[withheld; 3]), EntryDecision::Skip);
        for other in [open, silent] {
            assert_eq!(soon(&[withheld, withheld, other]), EntryDecision::Wait);
            assert_eq!(late(&[withheld, withheld, other]), EntryDecision::Skip);
            assert_eq!(late(&[withheld, other, other]), EntryDecision::Wait, "one bad machine");
            assert_eq!(
                late(&[withheld, withheld, other, other]),
                EntryDecision::Wait,
                "half is no majority"
            );
        }
        assert_eq!(late(&[withheld, withheld, past]), EntryDecision::Past);
        let replica = MemberFate { is_voter: false, ..past };
        assert_eq!(late(&[withheld, withheld, withheld, replica]), EntryDecision::Past);
        let replica = MemberFate { is_voter: false, ..withheld };
        assert_eq!(late(&[replica, replica, open]), EntryDecision::Wait, "they have no vote");
    }
}
