//! Sequences for `operate --about histories`: what gives a database two histories, such as a
//! recovery whose lost nodes return, a restore beside old members, a clone, or an old copy of a
//! directory. [`step`] has the steps and [`plan`] makes sequences of them. [`world`] carries them
//! out, with [`forks`], [`backups`] and [`mistakes`]. [`model`] knows which node holds which
//! history, and [`judge`] compares that with each node's [`view`]. [`untouched`] checks that the
//! remedies harm no healthy node. [`fleet`] adds edge replicas.

mod backups;
mod fleet;
mod forks;
mod judge;
mod mistakes;
mod model;
mod plan;
mod step;
mod untouched;
mod view;
mod world;

pub(crate) use step::Step;
