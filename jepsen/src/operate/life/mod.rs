//! The life around the log, as sequences for `operate --about life`: backup settings that change,
//! restores, a lost bucket, clock jumps, and consumers of changes. [`step`] has the steps, [`plan`]
//! makes sequences of them, [`world`] carries them out, and [`ledger`] knows what a restore may give.

mod ledger;
mod plan;
mod step;
mod world;

pub(crate) use step::Step;
