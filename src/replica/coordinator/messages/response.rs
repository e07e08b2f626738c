//! The responses that share one kind of `CallAnswer` on the wire. The request decides which of them
//! the caller reads.

use ferrolite_transport::net::call::CallAnswer;
use raft::{Index, Term};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(crate) fn json(document: &impl Serialize) -> CallAnswer {
    CallAnswer::Stream(json!(document).to_string().into_bytes())
}

/// The response to a request for the write lock. `index` is committed, as known in `term`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct LockDecision {
    pub term: Term,
    pub index: Index,
    pub is_granted: bool,
}

impl LockDecision {
    pub fn encode(self) -> CallAnswer {
        let LockDecision { term, index, is_granted } = self;
        CallAnswer::Readable { term, index, logged: (!is_granted).then_some(index) }
    }

    pub fn decode(response: &CallAnswer) -> Option<LockDecision> {
        let CallAnswer::Readable { term, index, logged } = *response else { return None };
        Some(LockDecision { term, index, is_granted: logged.is_none() })
    }
}

/// The response to `History`, `Links` and `Probe`. The type `Neighbour` explains the fields.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HistoryReport {
    pub address: Option<String>,
    pub epoch: Value,
    pub leader: Option<String>,
    pub voters: Vec<String>,
    pub replicas: Vec<String>,
    pub seeks: bool,
    pub blank: bool,
    pub damaged: bool,
    pub outlived_by: Vec<Value>,
    pub entry: Option<String>,
    /// How long a leader has not heard each voter.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub silent_ms: BTreeMap<String, u64>,
    /// The voters to which a follower cannot connect.
    pub blocked: Vec<String>,
    /// Whether a starting node has `-auto-restore`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restores: Option<bool>,
}

impl HistoryReport {
    pub fn encode(&self) -> CallAnswer {
        CallAnswer::History(json!(self).to_string())
    }

    /// All that a node tells while its store is closed.
    pub fn encode_closed(address: &str, epoch: &Value, restores: bool) -> CallAnswer {
        CallAnswer::History(
            json!({"address": address, "epoch": epoch, "restores": restores}).to_string(),
        )
    }

    /// The report is empty if the node has sent none.
    pub fn decode(response: Option<&CallAnswer>) -> HistoryReport {
        let Some(CallAnswer::History(text)) = response else { return HistoryReport::default() };
        serde_json::from_str(text).unwrap_or_default()
    }
}
