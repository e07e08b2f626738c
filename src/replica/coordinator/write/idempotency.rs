//! The part `idempotency` of `/status`: how long the cluster keeps the `Idempotency-Key` of a
//! write, by which it recognises a retry. An alarm is raised at the limit of keys.

use crate::coordinator::Service;
use crate::node::NodeHandle;
use crate::node::threads::applier_thread::now_us;
use serde_json::{Value, json};

/// Reads the wall clock, because the time of the last entry stands still while nobody writes.
pub struct IdempotencyReport(pub NodeHandle);

impl Service for IdempotencyReport {
    fn name(&self) -> &'static str {
        "idempotency"
    }

    fn status(&self) -> Value {
        let retention = *self.0.shared().key_retention.lock();
        json!({
            "keys": retention.keys,
            "keys_max": retention.keys_max,
            "bytes": retention.bytes,
            "short_lived_bytes": retention.short_lived_bytes,
            "evicted": retention.evicted,
            "retention_seconds": retention.at(now_us()).as_secs(),
        })
    }

    fn alarms(&self) -> Vec<String> {
        let retention = *self.0.shared().key_retention.lock();
        if retention.is_full && self.0.level().keeps_all_keys() {
            return vec![format!(
                "writes with a new key are refused, because the limit of {} keys is reached. Raise -idempotency-keys-max on all nodes",
                retention.keys_max
            )];
        }
        let now_us = now_us();
        if !retention.is_cut_short(now_us) {
            return Vec::new();
        }
        vec![format!(
            "keys are kept for {} s instead of 24 hours, because the budget of {} keys is used up: a later retry is applied again. \
             Raise -idempotency-keys-max on all nodes",
            retention.at(now_us).as_secs(),
            retention.keys_max
        )]
    }
}
