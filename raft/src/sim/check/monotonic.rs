//! Term, commit index and applied index never fall while a process runs. The term is never below
//! that on disk, and the applied index is never above the commit index. `shadow` checks what may be
//! lost in a crash.

use super::violated;
use crate::{Index, Replica, Term};
use std::collections::BTreeMap;

#[derive(Default)]
pub(in crate::sim) struct Monotonic {
    /// For each node: the run of its process, and its term, commit index and applied index.
    seen: BTreeMap<usize, (u64, Term, Index, Index)>,
}

impl Monotonic {
    pub(in crate::sim) fn after_iteration(
        &mut self,
        at: usize,
        run: u64,
        replica: &Replica,
        on_disk: Term,
    ) {
        let now = (run, replica.term(), replica.commit(), replica.applied_index());
        let before = self.seen.insert(at, now).filter(|before| before.0 == run).unwrap_or_default();
        if now.1 < before.1 || now.2 < before.2 || now.3 < before.3 {
            violated(
                "monotonic",
                format!("n{at} went back from {before:?} to {now:?} (term, commit, applied)"),
            );
        }
        if now.1 < on_disk {
            violated("monotonic", format!("n{at} is in term {}, its disk in {on_disk}", now.1));
        }
        if now.3 > now.2 {
            violated("monotonic", format!("n{at} has applied {} and committed {}", now.3, now.2));
        }
    }
}
