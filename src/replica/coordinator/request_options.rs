//! The options of a client's request.

use ferrolite_base::auth::Callers;
use ferrolite_base::command::request_id::Lifetime;
use ferrolite_transport::net::call::ReadPurpose;
use std::time::Duration;

/// What a client's `timeout=0` becomes. A leader needs no time to reach itself, so the same request
/// must succeed on a follower too. The nanosecond tells it from `timeout=1h`.
pub const NO_TIMEOUT: Duration = Duration::new(3600, 1);

/// Read consistency (spec: `level`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    None,
    #[default]
    Weak,
    Linearizable,
    Strong,
    Auto,
}

/// Options of execute, query and request. Those that do not apply are ignored.
#[derive(Clone, Debug, Default)]
pub struct RequestOptions {
    pub level: Consistency,
    /// Zero: off.
    pub freshness: Duration,
    pub freshness_strict: bool,
    pub linearizable_timeout: Duration,
    /// The limit for each call to the leader.
    pub timeout: Duration,
    /// The limit for the execution of the SQL; zero: none.
    pub db_timeout: Duration,
    pub retries: u32,
    /// Respond with the leader's URL instead of asking the leader.
    pub redirect: bool,
    /// If the leader is asked, it must permit the request to them.
    pub callers: Callers,
    /// What a read is for. The leader must permit this operation to `callers`.
    pub purpose: ReadPurpose,
    /// A read of any level waits until this node has applied this index; zero: it does not wait.
    pub min_index: u64,
    /// A write gets a request id even if this node leads. Then its outcome can be found out after a
    /// change of leaders.
    pub once: bool,
    /// With a key (`Idempotency-Key`), a repeated write runs only once.
    pub idempotency_key: Option<Box<[u8]>>,
    pub key_lifetime: Lifetime,
}

impl RequestOptions {
    /// The options of one more write of the same request. It needs a key of its own, or it would be
    /// taken for a repetition of the first.
    pub fn of_part(&self, kind: &str, number: usize) -> RequestOptions {
        // No key in a header has a line break.
        let key_of = |key| [key, format!("\n{kind} {number}").as_bytes()].concat().into();
        RequestOptions {
            idempotency_key: self.idempotency_key.as_deref().map(key_of),
            ..self.clone()
        }
    }
}
