//! Stories about a cluster, one in each test. They take no real time, and end alike on every run.

mod leadership;
mod membership;
mod recovery;
