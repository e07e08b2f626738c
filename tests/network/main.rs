//! Between nodes: how they find each other, and connections that fail.

#[path = "../support/mod.rs"]
mod support;

mod discovery;
mod hazards;
mod narrow;
mod stalls;
