//! Finds the fewest steps that still fail in the same way, and recognises known failures.

use super::{Outline, Step};
use std::collections::HashSet;

/// Leaves out one part after the other, from halves to single steps, as long as `fails` returns
/// true for the rest. Steps that are not allowed without the part are left out too.
pub(crate) fn shrink<S: Step>(mut best: Vec<S>, mut fails: impl FnMut(&[S]) -> bool) -> Vec<S> {
    let mut tried = HashSet::new();
    let mut fails =
        |steps: &[S]| S::must_pass(steps) && tried.insert(steps.to_vec()) && fails(steps);
    loop {
        let before = best.clone();
        leave_out(&mut best, &mut fails);
        simplify(&mut best, &mut fails);
        if best == before {
            return best;
        }
    }
}

fn leave_out<S: Step>(best: &mut Vec<S>, fails: &mut impl FnMut(&[S]) -> bool) {
    let mut size = best.len().div_ceil(2).max(1);
    loop {
        let mut smaller = false;
        let mut from = 0;
        while from < best.len() {
            let mut rest = best[..from].to_vec();
            rest.extend_from_slice(&best[(from + size).min(best.len())..]);
            let rest = S::legal_part(&rest);
            if fails(&rest) {
                (*best, smaller) = (rest, true);
            } else {
                from += size;
            }
        }
        match (smaller, size) {
            (true, _) => {}
            (false, 1) => return,
            (false, _) => size /= 2,
        }
        size = size.min(best.len()).max(1);
    }
}

/// Replaces each step by a simpler form if that fails too.
fn simplify<S: Step>(best: &mut Vec<S>, fails: &mut impl FnMut(&[S]) -> bool) {
    for at in 0..best.len() {
        for simpler in best[at].simpler() {
            let mut steps = best.clone();
            steps[at] = simpler;
            if S::legal_part(&steps) == steps && fails(&steps) {
                *best = steps;
            }
        }
    }
}

/// Whether `steps` contain the steps of `known` in the same order, but for details.
pub(crate) fn contains<S: Step>(steps: &[S], known: &[S]) -> bool {
    let outlines = |steps: &[S]| Vec::from_iter(steps.iter().map(S::outline));
    embeds(&outlines(known), &outlines(steps), &mut Vec::new())
}

fn embeds(known: &[Outline], steps: &[Outline], names: &mut Vec<(usize, usize)>) -> bool {
    let Some(((form, nodes), rest)) = known.split_first() else { return true };
    (0..steps.len()).any(|at| {
        let (other_form, other_nodes) = &steps[at];
        let before = names.len();
        let found = form == other_form
            && nodes.iter().zip(other_nodes).all(|(node, other)| same_name(*node, *other, names))
            && embeds(rest, &steps[at + 1..], names);
        if !found {
            names.truncate(before);
        }
        found
    })
}

fn same_name(node: usize, other: usize, names: &mut Vec<(usize, usize)>) -> bool {
    match names.iter().find(|(a, b)| *a == node || *b == other) {
        Some(pair) => *pair == (node, other),
        None => {
            names.push((node, other));
            true
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::text::{line, parse};
    use super::super::{life, members};
    use super::*;

    fn steps(text: &str) -> Vec<members::Step> {
        parse(text).expect("well formed")
    }

    #[test]
    fn steps_that_do_not_matter_are_left_out() {
        let long = steps(
            "flag reap; start n1 alone at=localhost; start n2 join=n1; start n3 join=n1,n2 at=own-ip; kill n1; start n1; lead n2 via=n3; \
             stop n3; start n3; start n4 join=n3; start n5 join=n2",
        );
        // Simulates this bug: no node can join while the leader is not the founder.
        let short = shrink(long, |steps| {
            let led = steps.iter().position(|step| matches!(step, members::Step::Lead { .. }));
            led.is_some_and(|led| line(&steps[led..]).contains("join="))
        });
        assert_eq!(
            line(&short),
            "start n1 alone; start n2 join=n1; lead n2 via=n2; start n5 join=n2"
        );
    }

    #[test]
    fn shrinking_keeps_only_the_cause() {
        let steps = |text| parse::<life::Step>(text).expect("well formed");
        let cause = steps("clock 10; write; clock 0");
        let long = steps("write; clock 10; kill; write; write; clock 0; follow");
        assert_eq!(shrink(long, |steps| contains(steps, &cause)), cause);
    }

    #[test]
    fn a_known_failure_is_recognised_in_other_steps() {
        let known = steps("start n1 alone; start n2 join=n1; lead n2 via=n2; start n3 join=n2");
        let same = "start n1 alone; start n3 join=n1; kill n1; start n1; lead n3 via=n1; fill; start n5 join=n3";
        assert!(contains(&steps(same), &known));
        let other = "start n1 alone; start n3 join=n1; start n5 join=n1; lead n3 via=n1";
        assert!(!contains(&steps(other), &known));
    }
}
