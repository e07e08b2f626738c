//! The `unsafe` code of the shared page cache with its tests, small enough for a sanitizer: see
//! `.ci/full sanitizers`.

#![cfg(test)]
#![allow(dead_code)]

#[path = "../../src/sqlite/checksums/arena/mod.rs"]
mod arena;
#[path = "../support/rng.rs"]
mod rng;
