//! The bytes of the previous release. A mixed cluster depends on each of them.

use super::response::{HistoryReport, LockDecision};
use super::*;
use crate::coordinator::activity::CancelTarget;
use crate::coordinator::stop::Freeze;
use crate::node::space::free_space::SpaceReport;
use ferrolite_transport::net::call::{Call, CallAnswer};
use ferrolite_transport::net::codec::{decode_call, encode_call};
use raft::{Index, Term};
use std::time::Duration;

const HISTORY: u8 = 18;
const ACTIVITY: u8 = 19;

/// `body` follows the version and an empty list of callers.
fn assert_bytes(request: PeerRequest, body: &[u8]) {
    let recorded = [&[3, 0][..], body].concat();
    let mut sent = Vec::new();
    encode_call(&request.clone().into(), &mut sent).unwrap();
    assert_eq!(sent.escape_ascii().to_string(), recorded.escape_ascii().to_string());
    assert_eq!(PeerRequest::decode(decode_call(&recorded).unwrap().call), Some(request));
}

#[test]
fn requests_keep_their_bytes() {
    let activity = |request, is_vouched| PeerRequest::Activity { request, is_vouched };
    let by_id = ActivityRequest::Cancel(CancelTarget::Id("ab-1".into()));
    let by_key = ActivityRequest::Cancel(CancelTarget::OwnKey(Box::new([1, 255])));
    let write = ActivityRequest::CancelWrite("w".into());
    let space = SpaceReport {
        bytes: 1,
        log_bytes: 2,
        vacuum_bytes: 4,
        database_bytes: 3,
        is_stalled: true,
        reuses_wal: true,
    };
    let applied = PeerRequest::HasApplied { node: "n".into(), index: 7 };
    let history = PeerRequest::History(HistoryQuestion::default());
    let conflict = PeerRequest::History(HistoryQuestion {
        entry: Some(7),
        conflict: Some("h:1".into()),
        clone: Some(("n".into(), "h:2".into())),
    });
    let reaped = |news| PeerRequest::Reaped(ReapedQuestion { id: Some("n".into()), news });
    for (request, kind, text) in [
        (activity(ActivityRequest::List, false), ACTIVITY, r#"["list",""]"#),
        (activity(ActivityRequest::List, true), ACTIVITY, r#"["list","",true]"#),
        (activity(by_id, false), ACTIVITY, r#"["cancel","ab-1"]"#),
        (activity(by_key, true), ACTIVITY, r#"["cancel key","01ff",true]"#),
        (activity(write, false), ACTIVITY, r#"["cancel write","w"]"#),
        (PeerRequest::Fleet(None), ACTIVITY, r#"["edges",""]"#),
        (PeerRequest::Fleet(Some("1f van".into())), ACTIVITY, "retry-edges 1f van"),
        (
            PeerRequest::Users(serde_json::from_str(r#"{"7": [1, 2, null]}"#).unwrap()),
            ACTIVITY,
            r#"users {"7":[1,2,null]}"#,
        ),
        (PeerRequest::Stop(None), ACTIVITY, "stop"),
        (PeerRequest::Stop(Some(Freeze::Queue)), ACTIVITY, "freeze-queue"),
        (PeerRequest::Stop(Some(Freeze::Writes)), ACTIVITY, "freeze-writes"),
        (
            PeerRequest::Space(space),
            ACTIVITY,
            r#"room {"has":1,"log":2,"reuses":true,"size":3,"stalled":true,"vacuum":4}"#,
        ),
        (PeerRequest::Archived { hurry: true }, ACTIVITY, r#"room {"hurry":true}"#),
        (PeerRequest::SpaceForLoad { bytes: 9 }, ACTIVITY, r#"room {"load":9}"#),
        (applied, ACTIVITY, r#"room {"applied":7,"node":"n"}"#),
        (history, HISTORY, r#"{"clone":null,"conflict":null,"entry":null}"#),
        (conflict, HISTORY, r#"{"clone":["n","h:2"],"conflict":"h:1","entry":7}"#),
        (PeerRequest::Links, HISTORY, "{}"),
        (PeerRequest::Removable("n".into()), HISTORY, r#"{"removable":"n"}"#),
        (PeerRequest::Probe(vec!["n".into()]), HISTORY, r#"{"probe":["n"]}"#),
        (PeerRequest::Reaped(ReapedQuestion::default()), HISTORY, r#"{"reaped":{}}"#),
        (reaped(false), HISTORY, r#"{"reaped":{"id":"n"}}"#),
        (reaped(true), HISTORY, r#"{"reaped":{"id":"n","news":true}}"#),
    ] {
        let length = (text.len() as u32).to_le_bytes();
        assert_bytes(request, &[&[kind][..], &length[..], text.as_bytes()].concat());
    }
    assert_bytes(PeerRequest::Readiness, &[13, 0, 0, 0, 0, 0, 0, 0, 0]);
    assert_bytes(PeerRequest::Plain(Call::Fate { entry: Index(1) }), &[13, 1, 0, 0, 0, 0, 0, 0, 0]);
}

#[test]
fn keys_may_be_missing_or_new_but_an_unknown_request_is_refused() {
    let decode = |text: &str| PeerRequest::decode(Call::Activity(text.into()));
    let space = SpaceReport {
        bytes: 5,
        log_bytes: 5,
        vacuum_bytes: 5,
        database_bytes: u64::MAX,
        ..SpaceReport::default()
    };
    assert_eq!(decode(r#"room {"has":5,"later":1.5}"#), Some(PeerRequest::Space(space)));
    for text in ["", "[]", "room ", "room {}", r#"["later",""]"#, r#"["cancel key","x"]"#] {
        assert_eq!(decode(text), None, "{text}");
    }
    for (text, entry) in [(r#"{"entry":3,"later":1}"#, Some(3)), ("junk", None)] {
        let request = PeerRequest::History(HistoryQuestion { entry, ..Default::default() });
        assert_eq!(PeerRequest::decode(Call::History(text.into())), Some(request));
    }
}

#[test]
fn fetches_keep_their_bytes() {
    let time = Duration::from_millis(1500);
    for (request, text) in [
        (FetchRequest::Log(b"a\nb"), "log-segment\na\nb"),
        (FetchRequest::BackupNow(time), "backup-now\n1500"),
        (FetchRequest::LastBackup(time), "backup-last\n1500"),
        // Anything else needs the permission for a backup, which then checks its options.
        (FetchRequest::Backup(b""), ""),
        (FetchRequest::Backup(b"goes-on\nx"), "goes-on\nx"),
        (FetchRequest::Backup(b"backup-last\nx"), "backup-last\nx"),
    ] {
        assert_eq!(request.encode(), text.as_bytes());
        assert_eq!(FetchRequest::decode(text.as_bytes()), request);
    }
}

#[test]
fn responses_keep_their_form() {
    let (term, index) = (Term(2), Index(7));
    for (is_granted, logged) in [(true, None), (false, Some(index))] {
        let decision = LockDecision { term, index, is_granted };
        assert_eq!(decision.encode(), CallAnswer::Readable { term, index, logged });
        assert_eq!(LockDecision::decode(&decision.encode()), Some(decision));
    }
    for silence in ["", r#""silent_ms":{"b":12},"#] {
        let parts = [
            r#"{"address":"h:1","blank":true,"blocked":["c"],"damaged":true,"entry":null,"#,
            r#""epoch":null,"leader":"h:2","outlived_by":["0f"],"replicas":["r"],"seeks":true,"#,
            silence,
            r#""voters":["a","b"]}"#,
        ];
        let open = CallAnswer::History(parts.concat());
        assert_eq!(HistoryReport::decode(Some(&open)).encode(), open);
    }
    let closed = CallAnswer::History(r#"{"address":"h:1","epoch":null}"#.into());
    let report = HistoryReport::decode(Some(&closed));
    assert_eq!(report, HistoryReport { address: Some("h:1".into()), ..Default::default() });
    let closed = CallAnswer::History(r#"{"address":"h:1","epoch":null,"restores":true}"#.into());
    assert_eq!(HistoryReport::encode_closed("h:1", &report.epoch, true), closed);
    assert_eq!(HistoryReport::decode(Some(&closed)).restores, Some(true));
}
