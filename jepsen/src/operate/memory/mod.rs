//! Large requests and many clients on nodes with little memory, as sequences for
//! `operate --about memory`. [`step`] has the steps, [`plan`] makes sequences of them, and
//! [`world`] carries them out on [`nodes`], each in a [`cgroup`]. [`shapes`] writes the SQL,
//! [`routes`] sends it over a [`wire`], and [`holders`] are clients that stay. [`judge`] says which
//! answers are right.

mod cgroup;
mod holders;
mod judge;
mod nodes;
mod plan;
mod routes;
mod shapes;
mod step;
mod wire;
mod world;

pub(crate) use step::Step;
