//! The project itself: house rules, dependencies, and the examples of the manual.

mod chart;
mod dependencies;
mod docs;
mod reference;
mod tidy;
