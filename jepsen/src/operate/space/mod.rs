//! Small and unequal disks, as sequences for `operate --about space`. [`step`] has the steps and
//! makes sequences of them, [`world`] carries them out on a [`disk`] for each node, [`judge`] checks
//! the nodes after each, and [`ledger`] knows what the database may hold. [`workloads`] has the
//! steps that send many statements, and [`fault`] makes single calls fail.

mod disk;
mod fault;
mod judge;
mod ledger;
mod step;
mod workloads;
mod world;

// Symbolic links to `tests/judge`, which uses the rest of them.
#[allow(dead_code)]
mod generator;
#[allow(dead_code)]
mod program;

use crate::rng::Rng;
pub(crate) use step::Step;
