//! The second check: nodes of production that their operator has not touched keep their files and
//! their addresses, and serve while they have a quorum. A stop, a power cut, a partition or a wrong
//! flag does not count as touching a node. A recovery, a restore or a change of its files does.

use super::view::set_aside;
use super::world::World;
use crate::names::name;
use crate::operate::{Failure, failure};

impl World {
    /// From now on the node may set nothing more aside.
    pub(super) fn protect(&mut self, at: usize) {
        self.untouched.entry(at).or_insert_with(|| set_aside(&self.machines[at]));
    }

    /// Protects the nodes that serve production's rows. To be called when all have settled.
    pub(super) fn protect_production(&mut self) {
        let (production, history) = (self.model.production, self.model.current());
        // An unused cluster may give way, and so may the replicas of an old copy.
        if !history.rows.is_empty() && !history.is_rolled_back && self.model.has_quorum(production)
        {
            self.model.running(production).into_iter().for_each(|at| self.protect(at));
        }
    }

    /// What may not happen even for a moment.
    pub(super) fn check_untouched(&self) -> Result<(), Failure> {
        for (at, before) in &self.untouched {
            if let Some(dir) = set_aside(&self.machines[*at]).difference(before).next() {
                return failure("an untouched node gives up its files", dir.display().to_string());
            }
            let Some(view) = self.views.get(at) else { continue };
            for other in self.untouched.keys() {
                if let Some((address, _)) = view.members.get(&self.model.nodes[*other].id)
                    && *address != self.machines[*other].raft_address()
                {
                    let text = format!("{} lists {} at {address}", name(*at), name(*other));
                    return failure("an untouched member is moved", text);
                }
            }
            if let Some(key) = view.rows.iter().flatten().find(|it| self.foreign_rows.contains(it))
            {
                return failure("two histories mix", format!("{} holds row {key}", name(*at)));
            }
        }
        Ok(())
    }

    /// What must come true in time, whatever the other nodes do.
    pub(super) fn check_untouched_quorum(&self) -> Result<(), Failure> {
        let mut voters = self.model.running_voters(self.model.production);
        voters.retain(|at| self.untouched.contains_key(at));
        let is_quorum = 2 * voters.len() > self.model.current().voters.len();
        match voters.into_iter().find(|at| is_quorum && !self.views[at].serves) {
            Some(at) => {
                let text = format!("{}: {}", name(at), self.views[&at].refusal);
                failure("an untouched quorum does not serve", text)
            }
            None => Ok(()),
        }
    }
}
