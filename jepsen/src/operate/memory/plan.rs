//! Makes a sequence from a seed. Sizes and numbers of clients are bounded together, so that a step
//! takes a few seconds even if a node serves all of it.

use super::step::{Crowd, FORMATS, HELD, Held, ROUTES, Route, Shape, Size, Step, Verb, Who, Work};
use crate::operate::dice::Dice;

const M: usize = 1024;
/// Half of the requests take one of these routes.
const USUAL: [Route; 4] = [Route::Execute, Route::Execute, Route::Session, Route::StrongRequest];
/// The routes that an edge replica serves.
const ON_EDGE: [Route; 6] =
    [Route::None, Route::Exact, Route::Pipeline, Route::Cursor, Route::Socket, Route::Outbox];

/// Shapes with similar costs: their KiB for one client and for a crowd, and the most KiB of all
/// clients of a read together. Those of a write have half as much.
struct Family {
    shapes: &'static [Shape],
    alone: &'static [usize],
    in_crowd: &'static [usize],
    total: usize,
}

const COMPILED: Family = Family {
    shapes: &[
        Shape::Values,
        Shape::Values,
        Shape::Keys,
        Shape::Keys,
        Shape::Ids,
        Shape::Cases,
        Shape::Expressions,
    ],
    alone: &[128, 600, 2400, 4 * M, 12 * M, 30 * M, 30 * M, 34 * M],
    in_crowd: &[64, 300, 1200, 4 * M],
    total: 40 * M,
};
const NUMEROUS: Family = Family {
    shapes: &[
        Shape::Statements,
        Shape::Lists,
        Shape::Parameters,
        Shape::Cells,
        Shape::Document,
        Shape::Words,
    ],
    alone: &[128, 1600, 4 * M, 11 * M, 15 * M, 24 * M],
    in_crowd: &[64, 300, 1600],
    total: 40 * M,
};
const LONG: Family = Family {
    shapes: &[Shape::Literal, Shape::Value],
    alone: &[128, 8 * M, 15 * M, 17 * M, 32 * M, 60 * M, 100 * M, 260 * M],
    in_crowd: &[60, 900, 4 * M, 15 * M, 30 * M],
    total: 400 * M,
};
const RESULTS: Family = Family {
    shapes: &[
        Shape::Rows,
        Shape::Rows,
        Shape::Rows,
        Shape::LargeRows,
        Shape::Columns,
        Shape::Updates,
    ],
    alone: &[128, 5 * M, 12 * M, 20 * M, 100 * M],
    in_crowd: &[200, M, 5 * M, 5 * M, 12 * M],
    total: 320 * M,
};
const HUNGRY: Family = Family {
    shapes: &[
        Shape::Json,
        Shape::Json,
        Shape::Concat,
        Shape::Sort,
        Shape::LargeSort,
        Shape::Window,
        Shape::Recursion,
        Shape::Arguments,
        Shape::Cascade,
    ],
    alone: &[128, 14 * M, 60 * M, 150 * M, 300 * M, 300 * M],
    in_crowd: &[M, 6 * M, 14 * M, 50 * M],
    total: 500 * M,
};
const IN_SCHEMA: Family = Family {
    shapes: &[Shape::Views, Shape::Nesting, Shape::Triggers],
    alone: &[128, M, 4 * M, 16 * M, 64 * M],
    in_crowd: &[128, M, 2 * M],
    total: 40 * M,
};

pub(crate) fn sequence(seed: u64) -> Vec<Step> {
    let mut dice = Dice::new(seed);
    let voters: &[u64] = dice.pick(&[
        &[256][..],
        &[256],
        &[256],
        &[256],
        &[1024],
        &[1024],
        &[256, 256, 256],
        &[256, 256, 256],
        &[1024, 1024, 256],
        &[256, 1024, 1024],
    ]);
    let mut steps = vec![Step::Voters(voters.into())];
    let mut nodes = vec![Who::Leader];
    nodes.extend((voters.len() > 1).then_some(Who::Follower));
    for who in [Who::Replica, Who::Edge] {
        if dice.one_in(5) {
            steps.push(Step::Join(who, 256));
            nodes.push(who);
        }
    }
    if dice.one_in(5) {
        steps.push(Step::Schema(dice.pick(&[500, 500, 750])));
        let crowd = Crowd { clients: dice.pick(&[60, 250]), via: dice.pick(&nodes), ..Crowd::ONE };
        steps.push(match dice.one_in(3) {
            true => hold(&mut dice, &nodes),
            false => Step::Hold(Held::Transactions, Size(1), crowd),
        });
    }
    for _ in 0..dice.between(3, 5) {
        match dice.below(20) {
            0..=7 => steps.push(send(&mut dice, &nodes, false, false)),
            8..=12 => steps.push(send(&mut dice, &nodes, true, false)),
            13..=14 => {
                let is_crowd = dice.one_in(2);
                steps.push(send(&mut dice, &nodes, true, true));
                steps.push(send(&mut dice, &nodes, is_crowd, false));
            }
            15..=17 => {
                steps.extend([hold(&mut dice, &nodes), send(&mut dice, &nodes, false, false)]);
                steps.extend(dice.one_in(2).then_some(Step::Release));
            }
            18 => {
                let (clients, is_slow) = (dice.pick(&[1, 2, 6]), dice.one_in(2));
                let crowd = Crowd { clients, is_slow, is_beside: dice.one_in(2), ..Crowd::ONE };
                steps.push(Step::Backup(dice.pick(FORMATS), crowd));
            }
            _ => {
                let away = dice.try_pick(&nodes[1..]);
                steps.push(away.map_or(Step::Reload, Step::Away));
            }
        }
    }
    steps.extend(dice.one_in(3).then_some(Step::Restart));
    if dice.one_in(if voters[0] > 256 { 2 } else { 8 }) {
        steps.push(Step::Join(dice.pick(&[Who::Follower, Who::Replica, Who::Edge]), 256));
    }
    steps
}

fn send(dice: &mut Dice, nodes: &[Who], is_crowd: bool, is_beside: bool) -> Step {
    let family = match is_crowd {
        true => dice.pick(&[&COMPILED, &NUMEROUS, &LONG, &RESULTS, &RESULTS, &HUNGRY, &IN_SCHEMA]),
        false => dice.pick(&[
            &COMPILED, &COMPILED, &NUMEROUS, &LONG, &RESULTS, &HUNGRY, &HUNGRY, &IN_SCHEMA,
        ]),
    };
    let (shape, via) = (dice.pick(family.shapes), dice.pick(nodes));
    let mut kib = dice.pick(if is_crowd { family.in_crowd } else { family.alone });
    if shape == Shape::Triggers {
        // They stay in the schema, which every later step pays for.
        kib = kib.min(4 * M);
    }
    if shape == Shape::Window {
        // Its time grows faster than its size: 300 MiB take minutes, in little memory.
        kib = kib.min(if is_crowd { 14 * M } else { 60 * M });
    }
    let work = loop {
        let verb = dice.pick(&[Verb::Read, Verb::Read, Verb::Write, Verb::Write, Verb::Return]);
        let routes = dice.pick(&[ROUTES, &USUAL]);
        let route = dice.pick(if via == Who::Edge { &ON_EDGE } else { routes });
        let work = Work { verb, shape, size: Size(kib), route };
        let is_served = match via {
            Who::Edge => verb == Verb::Read || route == Route::Outbox,
            _ => route != Route::Outbox,
        };
        if is_served && work.is_possible() {
            break work;
        }
    };
    let total = if work.verb == Verb::Read { family.total } else { family.total / 2 };
    let clients = if is_crowd { dice.pick(&[8, 60, 60, 200]).min(total / kib) } else { 1 };
    Step::Send(work, Crowd { via, clients, is_slow: dice.one_in(4), is_beside })
}

fn hold(dice: &mut Dice, nodes: &[Who]) -> Step {
    let held = dice.pick(HELD);
    let kib = if held == Held::Subscribers { 1 } else { dice.pick(&[60, 900, 2 * M, 10 * M]) };
    let total = if held == Held::SocketResponses { 100 * M } else { 400 * M };
    let clients = dice.pick(&[30, 200, 200]).min(total / kib);
    Step::Hold(held, Size(kib), Crowd { via: dice.pick(nodes), clients, ..Crowd::ONE })
}
