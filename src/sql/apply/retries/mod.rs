//! Keeps a repeated write from being applied twice: by its request id, by a client's idempotency
//! key, or by its number in a device's outbox.

pub(crate) mod client_keys;
pub(crate) mod key_limit;
pub(crate) mod outbox;
pub mod request_ids;
