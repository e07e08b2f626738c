//! Small and unequal disks, as sequences for `operate --about space`. [`step`] has the steps and
//! makes sequences of them, [`world`] carries them out on a [`disk`] for each node, [`judge`] checks
//! the nodes after each, and [`ledger`] knows what the database may hold. [`workloads`] has the
//! steps that send many statements, and [`fault`] makes single calls fail.
//!
//! [`plan`] makes the sequences in which caches and loans take the space, with the steps of
//! [`pressure`], [`clients`], [`backlogs`], [`outages`] and [`destination`]. [`room`] checks that nodes give the
//! space back, by the measurements of [`inventory`].
//!
//! [`once_full`] makes the sequences in which data fills the disks, with the steps of [`retention`]
//! and the power cuts of [`ambush`]. [`recovery`] checks that the cluster then needs no operator.

mod ambush;
mod backlogs;
mod clients;
mod destination;
mod disk;
mod fault;
mod inventory;
mod judge;
mod ledger;
mod once_full;
mod outages;
mod plan;
mod pressure;
mod recovery;
mod retention;
mod room;
mod step;
mod workloads;
mod world;

// Symbolic links to `tests/long/judge`, which uses the rest of them.
#[allow(dead_code)]
mod generator;
#[allow(dead_code)]
mod program;

use crate::rng::Rng;
pub(crate) use step::Step;
