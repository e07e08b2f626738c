//! The states that the table went through. A restore must give one of them, and none from before
//! the last one that a node has reported as backed up.

use crate::consumer::{Table, difference};

#[derive(Default)]
pub(crate) struct Ledger {
    /// Oldest first, each with the index of its write if the present cluster has made it.
    states: Vec<(Option<u64>, Table)>,
}

impl Ledger {
    pub(crate) fn written(&mut self, index: u64, table: &Table) {
        self.states.push((Some(index), table.clone()));
    }

    /// A new cluster begins. The abandoned states remain right until it reports a backup.
    pub(crate) fn restored(&mut self, index: u64, table: &Table) {
        self.states.iter_mut().for_each(|(index, _)| *index = None);
        self.written(index, table);
    }

    /// Returns whether the report covers a write of the present cluster.
    pub(crate) fn reported(&mut self, saved: u64) -> bool {
        let last =
            self.states.iter().rposition(|(index, _)| index.is_some_and(|index| index <= saved));
        self.states.drain(..last.unwrap_or(0));
        last.is_some()
    }

    pub(crate) fn check(&self, restored: &Table) -> Result<(), String> {
        match self.states.iter().any(|(_, table)| table == restored) {
            true => Ok(()),
            false => Err(difference(restored, &self.states[0].1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_rules_out_older_and_abandoned_states() {
        let state = |seq| Table::from([(1, seq)]);
        let allowed = |ledger: &Ledger| {
            Vec::from_iter((0..6).filter(|seq| ledger.check(&state(*seq)).is_ok()))
        };
        let mut ledger = Ledger::default();
        (1..=3).for_each(|seq| ledger.written(10 * seq as u64, &state(seq)));
        assert!(ledger.reported(25));
        assert_eq!(allowed(&ledger), [2, 3]);
        ledger.restored(11, &state(1));
        assert!(!ledger.reported(10));
        ledger.written(12, &state(4));
        assert_eq!(allowed(&ledger), [1, 2, 3, 4]);
        assert!(ledger.reported(30), "indexes of the lost cluster mean nothing");
        assert_eq!(allowed(&ledger), [4]);
    }
}
