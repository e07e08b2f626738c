//! The consensus machine alone.
