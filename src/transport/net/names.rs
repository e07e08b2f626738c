//! Decides which process speaks for a node. Only one may at a time. The table of connections holds
//! this state under its lock.
//!
//! A clone of a data directory (a cloned machine, `cp -r`) has the same node id and incarnation as
//! the original, and its files do not show the difference. If processes on both took part, they
//! would vote twice in one term, and acknowledge entries that only one of them has. So every
//! process draws a random number at its start (its *run*) and sends it in every handshake. This
//! module remembers which run speaks for which incarnation of a node:
//! - If no process speaks for the node yet, the first one may. The same run may always connect
//!   again. (Before that, if the node is known at another address, this node checks whether a
//!   process responds there: it may be the original.)
//! - Another run may take over when the first process is gone. This node checks whether it still
//!   responds at its address (`Lane::Probe`). A process that was killed and restarted takes over at
//!   once: either it responds there itself or no process does, and all old connections are closed.
//!   If connections are still open, as after a power failure, they must have been silent for
//!   `RIVAL_SILENCE`.
//! - Otherwise the new process is refused, and the log says why. A process that takes over ends
//!   all connections of the old one.
//!
//! So each node listens to only one of two such processes. All nodes listen to the same one as long
//! as messages for the node reach only one of them: they are sent to one address, and a process
//! votes and acknowledges only when asked.

use super::limits::{NAMES_MAX, RIVAL_PROBE_MAX, RIVAL_SILENCE, RIVAL_WAIT_MAX};
use raft::{Incarnation, NodeId};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A node id with its incarnation. A directory and its clones have the same one.
pub type Name = (NodeId, Incarnation);

/// A process that wants to speak for a node.
#[derive(Clone, Debug)]
pub struct Claim {
    pub name: Name,
    pub run: u64,
    /// The address that it has announced.
    pub address: String,
}

/// The process that already speaks for the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rival {
    pub run: u64,
    pub address: String,
}

/// The times that decide between two processes. Only tests use others than those in `limits`.
#[derive(Clone, Copy)]
pub(super) struct RivalTimes {
    pub probe: Duration,
    pub silence: Duration,
    pub wait: Duration,
}

impl Default for RivalTimes {
    fn default() -> RivalTimes {
        RivalTimes { probe: RIVAL_PROBE_MAX, silence: RIVAL_SILENCE, wait: RIVAL_WAIT_MAX }
    }
}

struct Holder {
    run: u64,
    address: String,
    /// How many bytes its connections had received, and since when that number has not changed.
    watched: Option<(u64, Instant)>,
}

/// The processes that speak for their nodes.
pub struct Names {
    /// How long the connections of a process must be silent before it is replaced.
    silence: Duration,
    holders: HashMap<Name, Holder>,
}

/// The result of trying to replace another run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TakeOver {
    Done,
    /// Not yet: its connections are open and were not silent for long enough.
    Wait,
    /// Meanwhile a third process has taken over.
    Overtaken,
}

impl Names {
    pub fn new(silence: Duration) -> Names {
        Names { silence, holders: HashMap::new() }
    }

    pub fn is_held_by(&self, claim: &Claim) -> bool {
        self.holders.get(&claim.name).is_some_and(|holder| holder.run == claim.run)
    }

    /// Lets the process speak if no other one does.
    ///
    /// # Errors
    /// The process that already speaks for the node.
    pub fn claim(
        &mut self,
        claim: &Claim,
        has_connections: impl Fn(&Name, u64) -> bool,
    ) -> Result<(), Rival> {
        if let Some(holder) = self.holders.get_mut(&claim.name) {
            if holder.run != claim.run {
                return Err(Rival { run: holder.run, address: holder.address.clone() });
            }
            // The process may have moved. And it has just connected, so it is not silent.
            holder.address.clone_from(&claim.address);
            holder.watched = None;
            return Ok(());
        }
        if self.holders.len() >= NAMES_MAX {
            self.holders.retain(|name, holder| has_connections(name, holder.run));
        }
        self.put(claim);
        Ok(())
    }

    /// Replaces the process `rival`, which does not respond at its address, if its connections are
    /// closed or silent. `received` is the number of bytes that its open connections have received
    /// so far; `None` if it has none.
    pub fn take_over(
        &mut self,
        claim: &Claim,
        rival: u64,
        received: Option<u64>,
        now: Instant,
    ) -> TakeOver {
        let Some(holder) = self.holders.get_mut(&claim.name).filter(|holder| holder.run == rival)
        else {
            return TakeOver::Overtaken;
        };
        let is_silent = received.is_none_or(|received| match holder.watched {
            Some((before, since)) if before == received => {
                now.saturating_duration_since(since) >= self.silence
            }
            _ => {
                holder.watched = Some((received, now));
                false
            }
        });
        if !is_silent {
            return TakeOver::Wait;
        }
        self.put(claim);
        TakeOver::Done
    }

    fn put(&mut self, claim: &Claim) {
        let holder = Holder { run: claim.run, address: claim.address.clone(), watched: None };
        self.holders.insert(claim.name.clone(), holder);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(id: &str, incarnation: u64, run: u64) -> Claim {
        let name = (NodeId(id.into()), Incarnation(incarnation));
        Claim { name, run, address: format!("{run}:1") }
    }

    fn nobody(_: &Name, _: u64) -> bool {
        false
    }

    #[test]
    fn the_first_process_speaks_for_a_node_and_may_connect_again() {
        let mut names = Names::new(RIVAL_SILENCE);
        assert_eq!(names.claim(&claim("a", 1, 10), nobody), Ok(()));
        assert_eq!(names.claim(&claim("a", 1, 10), nobody), Ok(()));
        let held = Err(Rival { run: 10, address: "10:1".to_owned() });
        assert_eq!(names.claim(&claim("a", 1, 11), nobody), held);
        // Another incarnation is separate. The membership distinguishes incarnations.
        assert_eq!(names.claim(&claim("a", 2, 11), nobody), Ok(()));
        assert_eq!(names.claim(&claim("b", 1, 11), nobody), Ok(()));
    }

    #[test]
    fn a_process_is_replaced_when_it_has_no_connections_or_is_silent() {
        let mut names = Names::new(RIVAL_SILENCE);
        let now = Instant::now();
        let (first, second, third) = (claim("a", 1, 10), claim("a", 1, 11), claim("a", 1, 12));
        names.claim(&first, nobody).expect("free");
        assert_eq!(names.take_over(&second, 10, None, now), TakeOver::Done);
        assert_eq!(names.take_over(&third, 10, None, now), TakeOver::Overtaken);
        let late = now + RIVAL_SILENCE;
        assert_eq!(names.take_over(&third, 11, Some(7), now), TakeOver::Wait);
        assert_eq!(
            names.take_over(&third, 11, Some(8), late),
            TakeOver::Wait,
            "it has said something"
        );
        assert_eq!(names.take_over(&third, 11, Some(8), late + RIVAL_SILENCE / 2), TakeOver::Wait);
        // A second attempt continues where the first one stopped.
        assert_eq!(names.take_over(&third, 11, Some(8), late + RIVAL_SILENCE), TakeOver::Done);
        assert_eq!(names.claim(&third, nobody), Ok(()));
        assert!(names.claim(&second, nobody).is_err(), "it wakes up and is the second now");
    }

    #[test]
    fn the_table_is_bounded_and_forgets_processes_without_connections() {
        let mut names = Names::new(RIVAL_SILENCE);
        for number in 0..3 * NAMES_MAX as u64 {
            names.claim(&claim("a", number + 1, 1), |name, _| name.1.0 == 1).expect("free");
            assert!(names.holders.len() <= NAMES_MAX);
        }
        assert!(names.claim(&claim("a", 1, 2), nobody).is_err(), "it is connected");
    }
}
