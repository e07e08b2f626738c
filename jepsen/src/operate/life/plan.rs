//! Makes a sequence from a seed.

use super::step::{Backup, Cdc, Step};
use crate::operate::dice::Dice;

const BACKUPS: [Backup; 6] = [
    Backup::Single,
    Backup::Timestamped,
    Backup::Pruned,
    Backup::Continuous,
    Backup::Continuous,
    Backup::ContinuousPruned,
];

pub(crate) fn sequence(seed: u64) -> Vec<Step> {
    let mut dice = Dice::new(seed);
    // Each sequence leaves some subjects out, so that a fault in one does not hide the others.
    let [three, clocks, cdc, changes] = [6, 2, 2, 2].map(|n| dice.one_in(n));
    let mut backup = dice.pick(&BACKUPS);
    let mut steps = Vec::from_iter(three.then_some(Step::ThreeNodes));
    steps.extend((cdc && dice.one_in(2)).then_some(Step::Cdc(Cdc::On)));
    steps.extend(changes.then_some(Step::Changes(true)));
    steps.extend([Step::Backup(Some(backup)), Step::Rehearse]);
    let length = steps.len() + dice.between(5, 11) as usize;
    while steps.len() < length {
        steps.push(match dice.below(26) {
            0..=2 => Step::Write,
            3..=4 => dice.pick(&[Step::Restart, Step::Kill]),
            5..=7 => {
                backup = dice.pick(&BACKUPS);
                Step::Backup((dice.below(8) > 0).then_some(backup))
            }
            8..=9 => Step::Rehearse,
            10..=12 => dice.pick(&[Step::Restore, Step::AutoRestore]),
            13..=15 if backup == Backup::Continuous => Step::Undo,
            16 => Step::LoseBucket,
            17..=19 if clocks => Step::Clock(dice.pick(&[-50, -20, 0, 0, 10, 30])),
            20..=22 if cdc => Step::Cdc(dice.pick(&[Cdc::On, Cdc::On, Cdc::Paused, Cdc::Off])),
            23 if changes => Step::Changes(dice.one_in(2)),
            24..=25 if cdc || changes => Step::Follow,
            _ => continue,
        });
    }
    steps.extend(clocks.then_some(Step::Clock(0)));
    steps.extend([Step::Write, Step::Follow, Step::Rehearse]);
    steps
}
