//! What nodes ask each other, as types. Several requests share one kind of `Call` on the wire, and
//! only this module knows how they are told apart. Their bytes are released, and `tests` has them.
//!
//! A new request is a variant of [`PeerRequest`] with an arm in each conversion. The compiler then
//! asks for its permission in `access`, and for its handler in `routing::inbound`. Send it as a
//! `Call::Activity` with a new text: only nodes of this cluster may make that call, and earlier
//! releases refuse a text that they do not know.

mod fetch;
mod request;
pub(crate) mod response;
#[cfg(test)]
mod tests;

pub(crate) use fetch::FetchRequest;
pub(crate) use request::{ActivityRequest, HistoryQuestion, PeerRequest, ReapedQuestion};
