//! Here the nodes agree on the extensions of SQLite that they use (`sql::extensions`).
//!
//! Each node offers the files that its flags name. While they are not those in force, the thread
//! `extensions` asks all members what they offer. If all offer the same, the leader proposes it,
//! and from that entry on all nodes use these files. If not, the nodes go on with what is in force,
//! and this module says who differs. So an operator can add, replace or remove an extension by
//! restarting one node after the other.
//!
//! The thread sleeps while there is nothing to do. It never ends before the node: what is in force
//! may change at any time, for example when a node that was behind applies the rest of the log.
//!
//! A node that applies old entries uses the files that were in force for them. If it lacks them, it
//! gets a snapshot from the leader; if it is alone, it stops and names the files.

use crate::node::NodeHandle;
use ferrolite_base::command::{Action, Extensions};
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_sql::{InForce, extensions};
use ferrolite_transport::net::NetHandle;
use ferrolite_transport::net::call::{Call, CallAnswer};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

/// Between two questions to the others: at the beginning, and later.
const ASK_INTERVAL_MIN: Duration = Duration::from_millis(50);
const ASK_INTERVAL_MAX: Duration = Duration::from_secs(1);
const ASK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the start of a cluster of one node may wait for the extensions.
const ALONE_TIME_MAX: Duration = Duration::from_secs(10);
/// A difference is logged only after this time, and a node that waits for others is ready then:
/// nodes that start together need a moment.
const QUIET_TIME: Duration = Duration::from_secs(3);

/// What this node offers, and whom it asks.
struct Agreement {
    node: NodeHandle,
    net: NetHandle,
    own_id: String,
    offered: Arc<Extensions>,
}

/// Whether the extensions that a node offers are in force, and why not.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Standing {
    Agreed,
    /// All members offer the same. The leader will propose it.
    Ready,
    /// Some members do not respond, as when nodes start together.
    Silent(String),
    Differs(String),
}

/// Starts the thread. In a cluster of one node, waits until the extensions of its flags are in
/// force.
pub fn agree(node: NodeHandle, net: NetHandle, own_id: String) -> io::Result<()> {
    let agreement = Agreement { node, net, own_id, offered: extensions::offered() };
    let began = Instant::now();
    while agreement.is_alone()
        && agreement.poll() != Standing::Agreed
        && began.elapsed() < ALONE_TIME_MAX
    {
        thread::sleep(ASK_INTERVAL_MIN / 10);
    }
    let is_pending = !agreement.is_in_force();
    agreement.node.shared().applier.extensions_pending.store(is_pending, Ordering::Release);
    let work = move || agreement.run();
    Thread::new("extensions", OnPanic::Abort).stack_size(256 * 1024).spawn(work).map(drop)
}

impl Agreement {
    fn in_force(&self) -> InForce {
        self.node.shared().applier.extensions.lock().clone()
    }

    fn is_in_force(&self) -> bool {
        self.in_force().extensions == *self.offered
    }

    fn is_alone(&self) -> bool {
        matches!(&*self.node.members(), [only] if *only.id.0 == *self.own_id)
    }

    fn run(&self) {
        let state = self.node.shared();
        while !state.is_stopping() {
            self.reach();
            let mut in_force = state.applier.extensions.lock();
            while in_force.extensions == *self.offered && !state.is_stopping() {
                state.applier.extensions_changed.wait(&mut in_force);
            }
        }
    }

    /// Returns when the extensions of the flags are in force, or the node stops.
    fn reach(&self) {
        let began = Instant::now();
        let mut reported = None;
        let state = self.node.shared();
        while !state.is_stopping() {
            let standing = self.poll();
            let may_come = matches!(standing, Standing::Ready | Standing::Silent(_));
            if !may_come || began.elapsed() >= QUIET_TIME {
                state.applier.extensions_pending.store(false, Ordering::Release);
            }
            let differs = match standing {
                Standing::Agreed => {
                    extensions::forget_old();
                    *state.applier.extensions_wait.lock() = None;
                    return;
                }
                Standing::Ready => None,
                Standing::Silent(text) | Standing::Differs(text) => Some(text),
            };
            if differs.is_some() && differs != reported && began.elapsed() >= QUIET_TIME {
                let text = differs.as_deref().unwrap_or_default();
                log::warn!(target: "store", "{text}");
                reported.clone_from(&differs);
            }
            *state.applier.extensions_wait.lock() = differs;
            thread::sleep(began.elapsed().clamp(ASK_INTERVAL_MIN, ASK_INTERVAL_MAX));
        }
    }

    /// Asks the others, and proposes what all offer if this node leads.
    fn poll(&self) -> Standing {
        if self.is_in_force() {
            return Standing::Agreed;
        }
        let members = self.node.members();
        let others = members.iter().filter(|member| *member.id.0 != *self.own_id);
        let mut is_silent = false;
        let differing: Vec<String> = others
            .filter_map(|member| {
                let response = self.net.call_wait(&member.address, Call::Extensions, ASK_TIMEOUT);
                match response {
                    Ok(CallAnswer::Extensions(theirs)) if theirs == *self.offered => None,
                    Ok(CallAnswer::Extensions(theirs)) => {
                        Some(format!("node {} has {theirs}", member.id))
                    }
                    _ => {
                        is_silent = true;
                        Some(format!("node {} does not answer", member.id))
                    }
                }
            })
            .collect();
        if !differing.is_empty() {
            let text = format!(
                "the nodes were started with different extensions of SQLite (-extensions-path): \
                 this one has {}, {}. Until all have the same, writes keep using the previous \
                 ones: {}",
                self.offered,
                differing.join(", "),
                self.in_force().extensions
            );
            return if is_silent { Standing::Silent(text) } else { Standing::Differs(text) };
        }
        if self.node.is_leader() {
            self.propose();
        }
        if self.is_in_force() { Standing::Agreed } else { Standing::Ready }
    }

    /// Returns when the entry is applied, or this node does not lead any more.
    fn propose(&self) {
        let action = Action::UseExtensions((*self.offered).clone());
        if let Ok(Ok(_)) = self.node.submit(action).recv() {
            log::info!(target: "store", "all nodes use these extensions of SQLite from now on: {}", self.offered);
        }
    }
}
