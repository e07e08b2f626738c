//! The requests that travel as a `Call`, and their conversion to and from it.

use crate::coordinator::activity::CancelTarget;
use crate::coordinator::stop::Freeze;
use crate::node::space::free_space::SpaceReport;
use ferrolite_base::auth::UsersDigest;
use ferrolite_transport::net::call::{Call, CallWithCredentials};
use raft::Index;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const FLEET: &str = r#"["edges",""]"#;
const RETRY_PREFIX: &str = "retry-edges ";
const STOP: &str = "stop";
const FREEZE_QUEUE: &str = "freeze-queue";
const FREEZE_WRITES: &str = "freeze-writes";
const FREEZE_OFF: &str = "freeze-off";
const LINKS: &str = "{}";
const SPACE_PREFIX: &str = "room ";
const USERS_PREFIX: &str = "users ";

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum PeerRequest {
    /// A call that has its kind on the wire to itself.
    Plain(Call),
    /// `is_vouched`: the asking node has checked the password, and sends only the name.
    Activity { request: ActivityRequest, is_vouched: bool },
    /// Asks for the edge replicas that follow the node, and may carry an order to retry for them.
    Fleet(Option<String>),
    /// Asks how far the node is with its stop, after it has taken this step of a freeze.
    Stop(Option<Freeze>),
    /// Tells the leader the free space of a voter.
    Space(SpaceReport),
    /// Asks the leader whether a quorum has space for a load.
    SpaceForLoad { bytes: u64 },
    /// Asks whether the node of this name is healthy, and has the entries up to `index`.
    HasApplied { node: String, index: u64 },
    /// Asks the leader how far its log is archived, and whether it should `hurry` with the rest.
    Archived { hurry: bool },
    /// Tells the leader which users a member has.
    Users(UsersDigest),
    /// Asks which history the node has.
    History(HistoryQuestion),
    /// Asks which voters the node cannot reach or has not heard.
    Links,
    /// Asks which of these members the node cannot reach now.
    Probe(Vec<String>),
    /// Asks for the members that were removed for their silence.
    Reaped(ReapedQuestion),
    /// Asks the leader whether it could remove this node.
    Removable(String),
    /// Asks the leader for the index of a weak read, for `/readyz`.
    Readiness,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ActivityRequest {
    List,
    Cancel(CancelTarget),
    /// For the leader: cancel the write that has this name.
    CancelWrite(String),
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct HistoryQuestion {
    /// Asks for the entry at this index too.
    pub entry: Option<u64>,
    /// The address of a caller that has found another history there.
    pub conflict: Option<String>,
    /// The id and address of a caller that is a clone of a running member.
    pub clone: Option<(String, String)>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ReapedQuestion {
    /// Asks only about this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// Tells a voter to copy its leader's list instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub news: bool,
}

impl PeerRequest {
    pub fn encode(self) -> Call {
        let space = |message: Value| Call::Activity(format!("{SPACE_PREFIX}{message}"));
        match self {
            Self::Plain(call) => call,
            Self::Activity { request, is_vouched } => encode_activity(request, is_vouched),
            Self::Fleet(None) => Call::Activity(FLEET.to_owned()),
            Self::Fleet(Some(order)) => Call::Activity(format!("{RETRY_PREFIX}{order}")),
            Self::Stop(None) => Call::Activity(STOP.to_owned()),
            Self::Stop(Some(Freeze::Queue)) => Call::Activity(FREEZE_QUEUE.to_owned()),
            Self::Stop(Some(Freeze::Writes)) => Call::Activity(FREEZE_WRITES.to_owned()),
            Self::Stop(Some(Freeze::Off)) => Call::Activity(FREEZE_OFF.to_owned()),
            Self::Space(report) => space(json!({
                "has": report.bytes,
                "log": report.log_bytes,
                "vacuum": report.vacuum_bytes,
                "size": report.database_bytes,
                "stalled": report.is_stalled,
                "reuses": report.reuses_wal,
            })),
            Self::Archived { hurry } => space(json!({"hurry": hurry})),
            Self::SpaceForLoad { bytes } => space(json!({"load": bytes})),
            Self::HasApplied { node, index } => space(json!({"applied": index, "node": node})),
            Self::Users(digest) => Call::Activity(format!("{USERS_PREFIX}{}", json!(digest))),
            Self::History(question) => Call::History(json!(question).to_string()),
            Self::Links => Call::History(LINKS.to_owned()),
            Self::Probe(members) => Call::History(json!({"probe": members}).to_string()),
            Self::Reaped(question) => Call::History(json!({"reaped": question}).to_string()),
            Self::Removable(id) => Call::History(json!({"removable": id}).to_string()),
            // No entry has this index.
            Self::Readiness => Call::Fate { entry: Index(0) },
        }
    }

    /// `None`: this release does not know the request.
    pub fn decode(call: Call) -> Option<PeerRequest> {
        Some(match call {
            Call::Activity(text) if text == FLEET => Self::Fleet(None),
            Call::Activity(ref text) if let Some(order) = text.strip_prefix(RETRY_PREFIX) => {
                Self::Fleet(Some(order.to_owned()))
            }
            Call::Activity(ref text) if let Some(digest) = text.strip_prefix(USERS_PREFIX) => {
                Self::Users(serde_json::from_str(digest).ok()?)
            }
            Call::Activity(text) if text == STOP => Self::Stop(None),
            Call::Activity(text) if text == FREEZE_QUEUE => Self::Stop(Some(Freeze::Queue)),
            Call::Activity(text) if text == FREEZE_WRITES => Self::Stop(Some(Freeze::Writes)),
            Call::Activity(text) if text == FREEZE_OFF => Self::Stop(Some(Freeze::Off)),
            Call::Activity(text) => decode_space(&text).or_else(|| decode_activity(&text))?,
            Call::History(text) if text == LINKS => Self::Links,
            Call::History(text) => decode_history(&text),
            Call::Fate { entry: Index(0) } => Self::Readiness,
            call => Self::Plain(call),
        })
    }
}

/// Without any credentials.
impl From<PeerRequest> for CallWithCredentials {
    fn from(request: PeerRequest) -> CallWithCredentials {
        request.encode().into()
    }
}

fn encode_activity(request: ActivityRequest, is_vouched: bool) -> Call {
    let (verb, argument) = match request {
        ActivityRequest::List => ("list", String::new()),
        ActivityRequest::Cancel(CancelTarget::Id(id)) => ("cancel", id),
        ActivityRequest::Cancel(CancelTarget::OwnKey(key) | CancelTarget::KeyOnThisNode(key)) => {
            ("cancel key", hex::encode(key))
        }
        ActivityRequest::CancelWrite(name) => ("cancel write", name),
    };
    let parts = if is_vouched { json!([verb, argument, true]) } else { json!([verb, argument]) };
    Call::Activity(parts.to_string())
}

fn decode_activity(text: &str) -> Option<PeerRequest> {
    let parts: Value = serde_json::from_str(text).ok()?;
    let argument = parts[1].as_str()?.to_owned();
    let request = match parts[0].as_str()? {
        "list" => ActivityRequest::List,
        "cancel" => ActivityRequest::Cancel(CancelTarget::Id(argument)),
        "cancel key" => {
            ActivityRequest::Cancel(CancelTarget::OwnKey(hex::decode(argument).ok()?.into()))
        }
        "cancel write" => ActivityRequest::CancelWrite(argument),
        _ => return None,
    };
    Some(PeerRequest::Activity { request, is_vouched: parts[2] == true })
}

/// The keys of all requests about space.
#[derive(Default, Deserialize)]
#[serde(default)]
struct SpaceKeys {
    has: Option<u64>,
    log: Option<u64>,
    vacuum: Option<u64>,
    size: Option<u64>,
    stalled: bool,
    reuses: bool,
    hurry: Option<bool>,
    load: Option<u64>,
    applied: Option<u64>,
    node: String,
}

fn decode_space(text: &str) -> Option<PeerRequest> {
    let keys: SpaceKeys = serde_json::from_str(text.strip_prefix(SPACE_PREFIX)?).ok()?;
    Some(match (keys.has, keys.load) {
        (Some(bytes), _) => PeerRequest::Space(SpaceReport {
            bytes,
            log_bytes: keys.log.unwrap_or(bytes),
            vacuum_bytes: keys.vacuum.unwrap_or(bytes),
            database_bytes: keys.size.unwrap_or(u64::MAX),
            is_stalled: keys.stalled,
            reuses_wal: keys.reuses,
        }),
        (None, Some(bytes)) => PeerRequest::SpaceForLoad { bytes },
        (None, None) if let Some(hurry) = keys.hurry => PeerRequest::Archived { hurry },
        (None, None) => PeerRequest::HasApplied { node: keys.node, index: keys.applied? },
    })
}

/// Never fails: any other text asks for the history.
fn decode_history(text: &str) -> PeerRequest {
    let question: Value = serde_json::from_str(text).unwrap_or_default();
    if let Ok(members) = Vec::deserialize(&question["probe"]) {
        return PeerRequest::Probe(members);
    }
    if let Some(id) = question["removable"].as_str() {
        return PeerRequest::Removable(id.to_owned());
    }
    match question.get("reaped") {
        Some(it) => PeerRequest::Reaped(ReapedQuestion::deserialize(it).unwrap_or_default()),
        None => PeerRequest::History(HistoryQuestion::deserialize(&question).unwrap_or_default()),
    }
}
