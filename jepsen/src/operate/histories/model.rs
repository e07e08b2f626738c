//! What the operator knows: which history each node holds, and which one is production. Every
//! other history is a rival.

use super::step::NODES;
use std::collections::{BTreeMap, BTreeSet};

/// The keys of rows. Each write has a greater key than all before it, in whatever history.
pub(super) type Rows = BTreeSet<u64>;

/// The machine on which a clone runs.
pub(super) const CLONE: usize = NODES;

#[derive(Clone, Default)]
pub(super) struct History {
    /// The rows that it must serve.
    pub(super) rows: Rows,
    pub(super) members: BTreeSet<usize>,
    pub(super) voters: BTreeSet<usize>,
    /// The histories that it is known to replace.
    pub(super) ancestors: Vec<usize>,
    /// The first of the histories from which restores and recoveries lead to it.
    pub(super) family: usize,
    /// One of its nodes has run at the same time as a node of another history.
    pub(super) has_met: bool,
    /// Its only voter was put back to an old copy.
    pub(super) is_rolled_back: bool,
    /// It is not meant to last, so its nodes make no backups.
    pub(super) is_trial: bool,
}

#[derive(Clone, Default)]
pub(super) struct Node {
    pub(super) is_up: bool,
    /// It is behind a partition, and reaches only the other nodes there.
    pub(super) is_cut: bool,
    /// `None` without a directory.
    pub(super) history: Option<usize>,
    /// `-node-id`
    pub(super) id_flag: Option<String>,
    /// The ID under which it was last seen as a member.
    pub(super) id: String,
    /// `-raft-non-voter`
    pub(super) is_replica: bool,
    /// `-join`
    pub(super) join: Vec<usize>,
    /// `-bootstrap-expect`
    pub(super) expects: bool,
    /// The rows that it showed last, and all that its directory has ever shown.
    pub(super) rows: Rows,
    pub(super) ever: Rows,
    /// It has refused clients because its history was replaced, and must go on doing so.
    pub(super) is_fenced: bool,
    /// It holds rows that a rollback took from its leader.
    pub(super) owes_alarm: bool,
}

#[derive(Default)]
pub(super) struct Model {
    pub(super) nodes: [Node; NODES + 1],
    pub(super) histories: Vec<History>,
    pub(super) production: usize,
    /// For each acknowledged row, all rows right after its write.
    pub(super) ledger: BTreeMap<u64, Rows>,
}

impl Model {
    /// Begins a history on these nodes, and returns its number.
    pub(super) fn begin(&mut self, nodes: &[usize], rows: Rows, ancestors: Vec<usize>) -> usize {
        let family = self.histories.get(self.production).map_or(0, |it| it.family);
        self.histories.push(History { rows, ancestors, family, ..History::default() });
        let history = self.histories.len() - 1;
        nodes.iter().for_each(|at| self.admit(*at, history));
        history
    }

    /// The newest history is a stranger to all before it.
    pub(super) fn begin_family(&mut self) {
        let newest = self.histories.len() - 1;
        self.histories[newest].family = newest;
    }

    pub(super) fn admit(&mut self, at: usize, history: usize) {
        let node = &mut self.nodes[at];
        (node.history, node.is_fenced) = (Some(history), false);
        self.histories[history].members.insert(at);
        self.histories[history].voters.extend((!node.is_replica).then_some(at));
    }

    pub(super) fn current(&self) -> &History {
        &self.histories[self.production]
    }

    /// Production, if it was rolled back.
    pub(super) fn rollback(&self) -> Option<usize> {
        self.current().is_rolled_back.then_some(self.production)
    }

    /// A history and its ancestors.
    pub(super) fn lineage(&self, history: usize) -> Vec<usize> {
        [&self.histories[history].ancestors[..], &[history]].concat()
    }

    pub(super) fn is_in_production(&self, at: usize) -> bool {
        self.nodes[at].history == Some(self.production)
    }

    pub(super) fn rivals(&self) -> Vec<usize> {
        let is_rival = |at: &usize| self.nodes[*at].history.is_some_and(|h| h != self.production);
        (0..NODES).filter(is_rival).collect()
    }

    /// The nodes of a history that run, and are not behind a partition.
    pub(super) fn running(&self, history: usize) -> Vec<usize> {
        let runs = |node: &Node| node.is_up && !node.is_cut && node.history == Some(history);
        (0..NODES).filter(|at| runs(&self.nodes[*at])).collect()
    }

    pub(super) fn running_voters(&self, history: usize) -> Vec<usize> {
        let mut nodes = self.running(history);
        nodes.retain(|at| self.histories[history].voters.contains(at));
        nodes
    }

    pub(super) fn has_quorum(&self, history: usize) -> bool {
        2 * self.running_voters(history).len() > self.histories[history].voters.len()
    }

    /// Whether all voters of production run, and there is no rival.
    pub(super) fn is_whole(&self) -> bool {
        self.rivals().is_empty()
            && self.running_voters(self.production).len() == self.current().voters.len()
    }

    /// Production must serve if it has a quorum, and so must a rival that cannot know better.
    pub(super) fn must_serve(&self, history: usize) -> bool {
        self.has_quorum(history) && (history == self.production || !self.histories[history].has_met)
    }

    /// To be called when nodes were started.
    pub(super) fn note_meetings(&mut self) {
        let running = (0..self.histories.len()).filter(|h| !self.running(*h).is_empty());
        let running: Vec<usize> = running.collect();
        for history in &running {
            self.histories[*history].has_met |= running.len() > 1;
        }
    }

    /// Whether a rival node and a running voter of production have a reason to call each other.
    pub(super) fn is_in_contact(&self, at: usize) -> bool {
        let node = &self.nodes[at];
        let knows = |other| node.history.is_some_and(|h| self.histories[h].members.contains(other));
        self.current().members.contains(&at)
            || self.is_successor(at)
            || self.running_voters(self.production).iter().any(|voter| {
                knows(voter) || node.join.contains(voter) || self.nodes[*voter].join.contains(&at)
            })
    }

    /// Whether a rival node holds a history that production replaces.
    pub(super) fn is_replaced(&self, at: usize) -> bool {
        self.nodes[at].history.is_some_and(|history| self.current().ancestors.contains(&history))
    }

    /// Whether a rival node holds a history that was recovered or restored from production.
    pub(super) fn is_successor(&self, at: usize) -> bool {
        let history = self.nodes[at].history.map(|history| &self.histories[history]);
        history.is_some_and(|history| history.ancestors.contains(&self.production))
    }

    /// The members of production that are voters of a successor.
    pub(super) fn promoted_members(&self) -> Vec<usize> {
        let members = self.current().members.iter().copied();
        members.filter(|at| self.is_successor(*at) && !self.nodes[*at].is_replica).collect()
    }

    /// The newest acknowledged row among `rows` that follows other rows than it did when written.
    pub(super) fn misplaced(&self, rows: &Rows) -> Option<u64> {
        let (key, then) = self.ledger.iter().rev().find(|(key, _)| rows.contains(key))?;
        (!rows.range(..=key).eq(then)).then_some(*key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_of_two_histories_in_one_table_are_found() {
        let states = [vec![1], vec![1, 2], vec![1, 3], vec![1, 2, 4]];
        let ledger = (1..).zip(states.map(Rows::from_iter)).collect();
        let model = Model { ledger, ..Model::default() };
        let misplaced = |rows: &[u64]| model.misplaced(&rows.iter().copied().collect());
        // Nobody was told whether row 5 was written.
        for sound in [&[][..], &[1, 2], &[1, 3], &[1, 2, 4, 5]] {
            assert_eq!(misplaced(sound), None, "{sound:?}");
        }
        assert_eq!(misplaced(&[1, 2, 3]), Some(3));
        assert_eq!(misplaced(&[1, 3, 4]), Some(4));
        assert_eq!(misplaced(&[2]), Some(2));
    }

    #[test]
    fn a_lost_majority_must_serve_only_until_it_meets_its_successor() {
        let mut model = Model::default();
        let old = model.begin(&[0, 1, 2], Rows::new(), Vec::new());
        model.production = model.begin(&[0], Rows::new(), model.lineage(old));
        (model.nodes[1].is_up, model.nodes[2].is_up) = (true, true);
        model.note_meetings();
        assert!(model.must_serve(old) && model.is_replaced(1) && !model.is_in_contact(1));
        model.nodes[0].is_up = true;
        model.note_meetings();
        assert!(!model.must_serve(old) && model.must_serve(model.production));
        assert!(model.is_in_contact(1));
    }
}
