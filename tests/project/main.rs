//! The project itself: house rules, dependencies, and the examples of the manual.

#[path = "../support/mod.rs"]
mod support;

mod dependencies;
mod docs;
mod reference;
mod tidy;
