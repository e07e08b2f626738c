//! Makes a sequence from a seed, and reduces one that fails.

use super::step::{Backup, Cdc, Step};
use crate::rng::Rng;

const BACKUPS: [Backup; 6] = [
    Backup::Single,
    Backup::Timestamped,
    Backup::Pruned,
    Backup::Continuous,
    Backup::Continuous,
    Backup::ContinuousPruned,
];

fn pick<T: Copy>(rng: &mut Rng, among: &[T]) -> T {
    among[rng.below(among.len() as u64) as usize]
}

pub(crate) fn sequence(seed: u64) -> Vec<Step> {
    let rng = &mut Rng::new(seed);
    // Each sequence leaves some subjects out, so that a fault in one does not hide the others.
    let [three, clocks, cdc, changes] = [6, 2, 2, 2].map(|one_in| rng.below(one_in) == 0);
    let mut backup = pick(rng, &BACKUPS);
    let mut steps = Vec::from_iter(three.then_some(Step::ThreeNodes));
    steps.extend((cdc && rng.below(2) == 0).then_some(Step::Cdc(Cdc::On)));
    steps.extend(changes.then_some(Step::Changes(true)));
    steps.extend([Step::Backup(Some(backup)), Step::Rehearse]);
    let length = steps.len() + rng.between(5, 11) as usize;
    while steps.len() < length {
        steps.push(match rng.below(26) {
            0..=2 => Step::Write,
            3..=4 => pick(rng, &[Step::Restart, Step::Kill]),
            5..=7 => {
                backup = pick(rng, &BACKUPS);
                Step::Backup((rng.below(8) > 0).then_some(backup))
            }
            8..=9 => Step::Rehearse,
            10..=12 => pick(rng, &[Step::Restore, Step::AutoRestore]),
            13..=15 if backup == Backup::Continuous => Step::Undo,
            16 => Step::LoseBucket,
            17..=19 if clocks => Step::Clock(pick(rng, &[-50, -20, 0, 0, 10, 30])),
            20..=22 if cdc => Step::Cdc(pick(rng, &[Cdc::On, Cdc::On, Cdc::Paused, Cdc::Off])),
            23 if changes => Step::Changes(rng.below(2) == 0),
            24..=25 if cdc || changes => Step::Follow,
            _ => continue,
        });
    }
    steps.extend(clocks.then_some(Step::Clock(0)));
    steps.extend([Step::Write, Step::Follow, Step::Rehearse]);
    steps
}

/// Leaves out every step without which the rest still fails.
pub(crate) fn shrink<S>(mut steps: Vec<S>, mut fails: impl FnMut(&[S]) -> bool) -> Vec<S> {
    for at in (0..steps.len()).rev() {
        let step = steps.remove(at);
        if !fails(&steps) {
            steps.insert(at, step);
        }
    }
    steps
}

/// Whether `steps` contain those of `known` in the same order.
pub(crate) fn contains<S: PartialEq>(steps: &[S], known: &[S]) -> bool {
    let mut rest = steps.iter();
    known.iter().all(|wanted| rest.any(|step| step == wanted))
}

#[cfg(test)]
mod tests {
    use super::super::step::parse;
    use super::*;

    #[test]
    fn printed_sequences_can_be_repeated() {
        for steps in (0..300).map(sequence) {
            let text: Vec<String> = steps.iter().map(Step::to_string).collect();
            assert_eq!(parse(&text.join("; ")), Ok(steps));
        }
        assert!(parse("clock soon").is_err());
    }

    #[test]
    fn shrinking_keeps_only_the_cause() {
        let cause = [Step::Clock(10), Step::Write, Step::Clock(0)];
        let steps =
            parse("write; clock 10; kill; write; write; clock 0; follow").expect("well formed");
        assert_eq!(shrink(steps, |steps| contains(steps, &cause)), cause);
    }
}
