//! Sequences for `operate --about members`: what the documentation allows operators to do to the
//! members of a cluster. [`step`] has the steps, [`model`] knows which are allowed and what they
//! must give, and [`plan`] makes sequences of them. [`world`] carries them out under a [`load`],
//! and [`judge`] compares the cluster with the model.

mod judge;
mod load;
mod model;
mod plan;
mod step;
mod world;

pub(crate) use step::Step;
