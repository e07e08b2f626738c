//! Planned stops under load, as sequences for `operate --about stops`. [`step`] has the steps,
//! [`plan`] makes sequences of them, and [`world`] carries them out. [`load`] records what the
//! clients were told, and [`judge`] compares that with what a stop promises.

mod judge;
mod load;
mod plan;
mod step;
mod world;

pub(crate) use step::Step;
