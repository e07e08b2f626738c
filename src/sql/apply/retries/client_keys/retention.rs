//! What operators are told about clients' idempotency keys. Plain data; no write depends on it.

use crate::apply::retries::request_ids::CLIENT_IDS_KEPT_US;
use std::time::Duration;

/// The keys of clients at the applied index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyRetention {
    pub keys: u64,
    /// The budget: the most keys that are kept (`-idempotency-keys-max`). 0: there is no limit.
    pub keys_max: u64,
    /// Each new key is refused. Below feature level 9, it displaces the oldest.
    pub is_full: bool,
    /// Roughly what the keys of feature level 4 take in the database.
    pub bytes: u64,
    /// The part of `bytes` that short-lived keys take.
    pub short_lived_bytes: u64,
    /// How many keys the budget has removed before their time, since feature level 4.
    pub evicted: u64,
    /// The entry time of the newest evicted key.
    pub evicted_time_us: Option<i64>,
}

impl KeyRetention {
    /// How long a key is kept if the budget allows it.
    pub const PROMISED: Duration = Duration::from_micros(CLIENT_IDS_KEPT_US.cast_unsigned());

    /// The actual retention at `now_us`: all younger keys are still known.
    pub fn at(&self, now_us: i64) -> Duration {
        // A time far ahead comes from a clock that has been corrected since.
        let age = self.evicted_time_us.map(|us| Duration::from_micros(now_us.abs_diff(us)));
        age.map_or(Self::PROMISED, |age| age.min(Self::PROMISED))
    }

    /// Whether the budget shortens the retention. That ends as soon as it has capacity again.
    pub fn is_cut_short(&self, now_us: i64) -> bool {
        self.is_full && self.at(now_us) < Self::PROMISED
    }
}
