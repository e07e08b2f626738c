//! Sequences for `operate --about losses`: lost directories, forgotten flags, and rehearsals with
//! the usual flags. [`step`] has the steps and makes sequences of them, [`world`] has the cluster
//! and its restores, and [`mistakes`] does what an operator should not.

mod mistakes;
mod step;
mod world;

pub(crate) use step::Step;
