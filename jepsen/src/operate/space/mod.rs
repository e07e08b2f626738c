//! Small and unequal disks, as sequences for `operate --about space`. [`step`] has the steps and
//! makes sequences of them, [`world`] carries them out on a [`disk`] for each node, [`judge`] checks
//! the nodes after each, and [`ledger`] knows what the database may hold.

mod disk;
mod judge;
mod ledger;
mod step;
mod world;

pub(crate) use step::Step;
