//! Makes a sequence from a seed.

use super::step::{Action, Feature, Step, Who};
use crate::operate::dice::Dice;

const VOTERS: [Who; 5] = [Who::Leader, Who::First, Who::Second, Who::Third, Who::Fourth];

pub(crate) fn sequence(seed: u64) -> Vec<Step> {
    let mut dice = Dice::new(seed);
    let voters = dice.pick(&[1, 1, 2, 3, 3, 3, 3, 3, 3, 5]);
    let delay = dice.pick(&[0, 0, 1000, 2000]);
    let mut steps = vec![Step::Voters(voters)];
    steps.extend((delay > 0).then_some(Step::DelayMs(delay)));
    let features = [
        dice.pick(&[None, Some(Feature::Periodic), Some(Feature::Continuous)]),
        dice.one_in(5).then_some(Feature::Replica),
        dice.one_in(7).then_some(Feature::NoStepdown),
        dice.one_in(3).then_some(Feature::SlowQueue),
        dice.one_in(3).then_some(Feature::LongTransactions),
    ];
    steps.extend(features.into_iter().flatten().map(Step::With));
    let mut nodes = VOTERS[..voters].to_vec();
    nodes.extend(features.contains(&Some(Feature::Replica)).then_some(Who::Replica));

    shuffle(&mut dice, &mut nodes);
    steps.push(match dice.below(3) {
        0 if voters >= 3 => Step::Roll(nodes.clone()),
        1 => {
            let count = dice.between(1, (nodes.len() as u64 - 1).max(1)) as usize;
            stop(&mut dice, &nodes[..count], delay)
        }
        _ => stop(&mut dice, &nodes, delay),
    });
    shuffle(&mut dice, &mut nodes);
    steps.push(stop(&mut dice, &nodes, delay));
    steps
}

fn shuffle(dice: &mut Dice, nodes: &mut [Who]) {
    for at in 1..nodes.len() {
        nodes.swap(at, dice.between(0, at as u64) as usize);
    }
}

fn stop(dice: &mut Dice, nodes: &[Who], delay: u64) -> Step {
    // Most pauses end while the node before is still stopping.
    let pause = |dice: &mut Dice| Action::PauseMs(10 * dice.between(2, 30 + delay / 16));
    let style = dice.below(7);
    let mut actions = vec![Action::Signal(nodes[0])];
    for who in &nodes[1..] {
        let staggered = Some(pause(dice));
        actions.extend(match style {
            0..=1 => None,
            2..=4 => dice.pick(&[None, staggered, staggered]),
            5 => Some(Action::Wait),
            _ => dice.pick(&[None, staggered, Some(Action::Wait)]),
        });
        actions.push(Action::Signal(*who));
    }
    if dice.one_in(6) {
        actions.push(pause(dice));
        let from = dice.below(nodes.len() as u64) as usize;
        actions.extend(nodes[from..].iter().copied().map(Action::Signal));
    }
    Step::Stop(actions)
}
