//! Sequences in which data fills small disks once, and retention then deletes only a part of it.

use super::ambush::Moment;
use super::destination::Health;
use super::retention::Expiry;
use super::step::{EDGE, NON_VOTER, Step, VOTERS};
use crate::operate::dice::Dice;

pub(super) fn sequence(dice: &mut Dice) -> Vec<Step> {
    let (count, has_standby) =
        dice.pick(&[(1, false), (1, false), (1, true), (3, false), (3, false)]);
    let (has_edge, has_backups) = (dice.one_in(5), dice.one_in(2));
    let (has_keep, has_cuts) = (has_backups && dice.one_in(2), dice.one_in(3));
    let (has_bucket, has_queue) = (has_backups && dice.one_in(3), dice.one_in(4));
    // The last small disk cannot hold the file that fills the others.
    let sizes = [(80, 80), (80, 80), (80, 64), (96, 96), (104, 68), (104, 68)];
    let (size, small) = dice.pick(&sizes);
    let setup = [
        (has_standby, Step::NonVoter),
        (has_edge, Step::Edge),
        (has_backups, Step::Backups),
        (has_keep, Step::Keep(2)),
        // It holds a base backup of the full disk, and one of what retention leaves.
        (has_bucket, Step::Bucket(size * 3 / 2)),
        (dice.one_in(6), Step::Changes),
        (has_cuts, Step::Ext4),
    ];
    let mut steps = vec![Step::OnceFull, Step::Voters(count)];
    steps.extend(setup.iter().filter(|it| it.0).map(|it| it.1));
    let others = [(has_standby, NON_VOTER), (has_edge, EDGE)];
    let others = others.iter().filter(|it| it.0).map(|it| it.1);
    let nodes = Vec::from_iter(VOTERS[..count as usize].iter().copied().chain(others));
    // The cluster can do without this node. It may have the smallest disk, or be away.
    let spare = dice.try_pick(&nodes[usize::from(count == 1)..]);
    for &at in &nodes {
        steps.push(Step::Disk((at, false), if spare == Some(at) { small } else { size }));
    }
    let ambush = |dice: &mut Dice, node: Option<usize>, moment| {
        let node = node.or_else(|| dice.one_in(2).then(|| dice.pick(&nodes)));
        has_cuts.then_some(Step::Ambush(node, moment, dice.pick(&[0, 0, 20, 200])))
    };
    let absent = spare.filter(|_| dice.one_in(3));
    let percent = dice.pick(&[10, 15, 25, 35, 42]);

    if dice.one_in(6) {
        // The disks are never full, but a second copy does not fit.
        let smallest = if spare.is_some() { small } else { size };
        steps.push(Step::Fill(smallest / 2 - 6));
        steps.extend(absent.map(Step::Kill));
    } else {
        steps.push(if has_queue { Step::FloodQueue } else { Step::Flood });
        steps.extend(((has_backups || spare.is_some()) && dice.one_in(5)).then_some(Step::Rest(8)));
        let is_away_early = dice.one_in(2);
        steps.extend(absent.filter(|_| is_away_early).map(Step::Kill));
        steps.extend(ambush(dice, None, Moment::Holes));
        let expiry = dice.pick(&[Expiry::Oldest, Expiry::Scattered]);
        steps.push(Step::Retain(percent, if has_queue { Expiry::Queued } else { expiry }));
        steps.extend(absent.filter(|_| !is_away_early).map(Step::Kill));
    }
    if absent.is_some() {
        steps.extend([Step::Update, Step::Compact]);
    }
    if spare.is_some() && dice.one_in(2) {
        steps.extend(ambush(dice, spare, Moment::Snapshot));
    }
    steps.extend(absent.map(|_| Step::Start));
    if has_backups && dice.one_in(2) {
        let health = if has_bucket { Health::Full } else { Health::Gone };
        steps.extend([
            Step::Destination(health),
            Step::Rewrite(12),
            Step::Destination(Health::Well),
        ]);
    }
    match dice.below(4) {
        0 => {
            steps.push(Step::Settle);
            steps.extend(ambush(dice, None, Moment::Scratch).into_iter().chain([Step::Vacuum]));
        }
        1 => {
            steps.push(Step::Settle);
            steps.extend(ambush(dice, None, Moment::Refill));
            steps.extend([Step::Sample(8), Step::Retain(percent, Expiry::Oldest)]);
        }
        _ => {}
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operate::text::{line, parse};

    #[test]
    fn sequences_can_be_repeated_from_their_text() {
        for steps in (0..1000).map(|seed| sequence(&mut Dice::new(seed))) {
            assert_eq!(parse(&line(&steps)), Ok(steps));
        }
    }
}
