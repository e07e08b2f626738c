//! Checks the sizes of growing tables as edge replicas showed them. The committed states form one
//! sequence, so of any two reads one has at least as many rows as the other in every table.

use super::Verdict;
use crate::workload::edge::EdgeRead;
use std::collections::HashMap;

/// `finals` has the sizes at the end.
pub(crate) fn check(edges: &[usize], reads: &[EdgeRead], finals: &[u64]) -> Verdict {
    let mut verdict = Verdict::new("edge replicas: states of one history, never going back");
    verdict.checked = reads.len() as u64;
    let mut reads: Vec<&EdgeRead> = reads.iter().collect();
    reads.sort_by_key(|read| read.began_us);
    let mut last = HashMap::new();
    for read in &reads {
        if let Some(before) = last.insert((read.node, read.wipes), read)
            && !is_within(&before.counts, &read.counts)
        {
            verdict.violation(format!("it goes back: {before:?}, then {read:?}"));
        }
        if !is_within(&read.counts, finals) {
            verdict.violation(format!("more rows than the final {finals:?}: {read:?}"));
        }
    }
    reads.sort_by_key(|read| &read.counts);
    for pair in reads.windows(2).filter(|pair| !is_within(&pair[0].counts, &pair[1].counts)) {
        verdict.violation(format!("no history has both states: {pair:?}"));
    }
    for edge in edges {
        let mut states: Vec<_> = reads.iter().filter(|read| read.node == *edge).collect();
        states.dedup_by_key(|read| &read.counts);
        verdict.note(format!("n{} showed {} states", edge + 1, states.len()));
        if states.len() < 2 {
            verdict.violation(format!("n{} showed no change, which proves nothing", edge + 1));
        }
    }
    verdict
}

fn is_within(earlier: &[u64], later: &[u64]) -> bool {
    earlier.iter().zip(later).all(|(earlier, later)| earlier <= later)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each read is the node, its wipes, and its counts.
    fn holds(reads: &[(usize, u32, [u64; 2])]) -> bool {
        let reads = reads.iter().zip(0..).map(|(&(node, wipes, counts), began_us)| EdgeRead {
            node,
            wipes,
            counts: counts.to_vec(),
            began_us,
        });
        check(&[0], &reads.collect::<Vec<_>>(), &[5, 5]).holds()
    }

    #[test]
    fn only_states_of_one_history_in_their_order_pass() {
        let (early, late) = ((0, 0, [1, 1]), (0, 0, [3, 2]));
        assert!(holds(&[early, late, (1, 0, [1, 2])]), "another replica may lag");
        assert!(holds(&[early, late, (0, 1, [1, 1])]), "a wiped one begins anew");
        assert!(!holds(&[late, early]), "goes back");
        assert!(!holds(&[early, late, (1, 0, [2, 3])]), "another order of the writes");
        assert!(!holds(&[early, (0, 0, [6, 5])]), "never committed");
        assert!(!holds(&[early, early]), "stands still");
    }
}
