//! Between nodes: how they find each other, and connections that fail.

mod discovery;
mod hazards;
mod narrow;
mod proxy;
