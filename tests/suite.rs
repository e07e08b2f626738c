//! The tests of the real program. They are one executable, so that it is linked once, and tests
//! that wait run beside those that compute.

mod cli;
mod cluster;
mod database;
mod durability;
mod hrana;
mod http;
mod judge;
mod network;
mod project;
mod support;
