//! The divergence check on demand. The leader makes it, whichever node is asked.

use crate::coordinator::access::error_of;
use crate::coordinator::machine::RETRY_INTERVAL;
use crate::coordinator::routing::leader::Route;
use crate::coordinator::timer::pending::Pending;
use crate::coordinator::{Coordinator, Done, Error};
use crate::node::repair::verify::{BUSY, Report};
use ferrolite_base::auth::{Credentials, Operation};
use ferrolite_base::sys::clock;
use ferrolite_transport::net::call::{Call, CallAnswer};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// A leader may use the whole time for its check. So much longer this node waits: for the verdict,
/// and for the way back.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(3);

/// Called exactly once, with a JSON object.
pub type VerifyDone = Done<String>;

impl Coordinator {
    /// `POST /verify`: hashes all replicas at one position in the log and reports which ones
    /// differ. It takes as long as reading the database. Nodes that have not responded after
    /// `timeout` are missing in the report. If the leader is asked, it must permit the check to
    /// `caller`.
    pub fn verify(&self, caller: Credentials, timeout: Duration, done: VerifyDone) {
        let (me, user, began) = (self.shared_self(), caller.clone(), clock::now());
        // A check ends with its leader, so the next one begins anew.
        let done: VerifyDone = Box::new(move |report| {
            let has_moved = matches!(report, Err(Error::NotLeader))
                || matches!(report, Err(Error::LeaderNotFound)) && me.restart.expects_leader();
            match timeout.checked_sub(clock::since(began) + RETRY_INTERVAL).filter(|_| has_moved) {
                Some(left) => {
                    me.timer().clone().after(RETRY_INTERVAL, move || me.verify(user, left, done));
                }
                None => done(report),
            }
        });
        let Some((route, done)) = self.route_for_client(None, done) else { return };
        let leader = match route {
            Route::Here(_) => return check_here(self, timeout, done),
            Route::Leader(leader) => leader,
        };
        let on_response = Box::new(move |response| {
            done(match response {
                Ok(CallAnswer::Verified { report }) => Ok(report),
                response => Err(error_of(response, Operation::Verify)),
            });
        });
        let call = Call::Verify { timeout }.in_name_of(caller);
        leader.call(call, timeout + RESPONSE_TIME_MAX, on_response);
    }
}

/// Makes the check on this node, which leads.
pub(in crate::coordinator) fn check_here(
    coordinator: &Coordinator,
    timeout: Duration,
    done: VerifyDone,
) {
    let Some(verifier) = coordinator.parts.verifier.get() else {
        return done(Err(Error::StoreNotOpen));
    };
    // An automatic check may be under way. It has more time than this one.
    let pending = Pending::new(coordinator.timer(), done);
    pending.after(timeout + RESPONSE_TIME_MAX / 2, |pending| {
        pending.finish(Err(Error::Request(BUSY.to_owned())));
    });
    let node = coordinator.replica.opened().cloned();
    let failure = move |text| match node {
        Some(node) if !node.is_leader() || node.shared().expects_transfer() => Error::NotLeader,
        _ => Error::Request(text),
    };
    verifier.check(
        timeout,
        Box::new(move |report| {
            pending.finish(report.map(|report| to_json(&report)).map_err(failure));
        }),
    );
}

/// The response to `POST /verify`.
#[derive(Serialize)]
struct ReportJson<'a> {
    index: u64,
    /// Null when there was nothing to compare.
    equal: Option<bool>,
    diverged: Vec<&'a str>,
    missing: Vec<&'a str>,
    nodes: BTreeMap<&'a str, Option<String>>,
}

fn to_json(report: &Report) -> String {
    let json = ReportJson {
        index: report.index.0,
        equal: report.equal(),
        diverged: report.diverged(),
        missing: report.missing(),
        nodes: report.hashes.iter().map(|(id, hash)| (&**id, hash.map(hex::encode))).collect(),
    };
    serde_json::to_string(&json).expect("its keys are strings")
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::Index;

    #[test]
    fn a_report_is_shown_as_json() {
        let hashes = BTreeMap::from([
            ("a".to_owned(), Some([0xab; 32])),
            ("b\"".to_owned(), Some([1; 32])),
            ("c".to_owned(), Some([0xab; 32])),
            ("d".to_owned(), None),
        ]);
        let report = Report { index: Index(7), hashes, majority: Some([0xab; 32]) };
        let value: serde_json::Value = serde_json::from_str(&to_json(&report)).expect("it is JSON");
        assert_eq!(value["index"], 7);
        assert_eq!(value["equal"], false);
        assert_eq!((&value["diverged"][0], &value["missing"][0]), (&"b\"".into(), &"d".into()));
        assert_eq!(value["nodes"]["a"], "ab".repeat(32));
        assert!(value["nodes"]["d"].is_null());
    }
}
