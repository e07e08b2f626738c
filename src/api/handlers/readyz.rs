//! `GET /readyz`: tells a load balancer whether this node can handle requests. The response is
//! plain text with one line for each check, up to the first one that fails.
//!
//! Each check calls the next one when it has its result. Only the check of the database needs a
//! worker, and not for long: while all others are busy, one spare worker responds to all probes.

use crate::engine::Response;
use crate::front::ApiCall;
use crate::headers;
use crate::params::Flag;
use crate::reply::{self, ApiReply};
use ferrolite_base::auth::{AccessDecision, Origin, Permission};
use ferrolite_base::command::{
    Code, Column, Request, ResultSink, SinkFull, SqlError, Statement, ValueRef,
};
use ferrolite_base::telemetry::alarms::{ActiveAlarm, Alarm};
use ferrolite_replica::coordinator::read::readiness::READ_WAIT_DEFAULT;
use ferrolite_replica::coordinator::{Consistency, Error, ReadPermit, RequestOptions};
use raft::Index;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A follower that spends this long on one write is busy, and the probe need not wait for the end.
const BUSY_TIME: Duration = Duration::from_secs(1);
/// How long the probe waits for a connection to the database.
const CONNECTION_WAIT: Duration = Duration::from_millis(200);

/// With these alarms, a node's data will never be current again.
const LEFT_BEHIND: [Alarm; 2] = [Alarm::OtherHistory, Alarm::Removed];

/// A request and the lines of the checks so far.
struct ReadyCheck {
    call: ApiCall,
    reply: ApiReply,
    lines: Vec<String>,
}

pub fn handle(call: ApiCall, reply: ApiReply) {
    let mut check = ReadyCheck { call, reply, lines: Vec::new() };
    check.pass("node ok");
    if check.call.params.has(Flag::NoLeader) {
        return check.reply.send(probe_response(200, check.lines));
    }
    if check.call.params.has(Flag::Alarms) {
        return check.alarms();
    }
    let coordinator = check.call.api.coordinator.clone();
    if coordinator.restart.is_draining() {
        return check.fail("node is stopping".to_owned());
    }
    let timeout = check.call.params.timeout;
    if check.call.params.has(Flag::Sync) && coordinator.replica.is_stale_edge(timeout) {
        return check
            .fail("sync this edge replica has not been up to date within the timeout".into());
    }
    // With `level=none`, a node that has caught up needs no leader, unless it was left behind.
    let serves_alone = coordinator
        .replica
        .opened()
        .filter(|_| check.call.params.level == Consistency::None)
        .map(|node| node.shared())
        .filter(|node| LEFT_BEHIND.iter().all(|it| node.alarms.subjects(*it).is_empty()))
        .is_some_and(|node| node.applier.caught_up.load(Ordering::Acquire));
    let on_response = move |commit| match commit {
        Err(_) if serves_alone => check.read(),
        commit => check.on_leader_response(commit),
    };
    coordinator.leader_commit(timeout, Box::new(on_response));
}

impl ReadyCheck {
    fn pass(&mut self, what: &str) {
        self.lines.push(format!("[+]{what}"));
    }

    /// Responds with what an operator must look at. A load balancer should not ask for this: the
    /// node can serve nevertheless.
    ///
    /// Details name users, files and hosts. So they need the permission that shows them in
    /// `/status`, while `ready` is often given to everybody.
    fn alarms(mut self) {
        let ApiCall { api, caller, request, .. } = &self.call;
        let origin = Some(Origin::new(request.peer.ip()));
        let alarms = match api.access.authorize(caller, origin, &[Permission::Status]) {
            AccessDecision::Permitted => api.coordinator.alarms(),
            _ => api.coordinator.raised().iter().map(ActiveAlarm::line_without_detail).collect(),
        };
        if alarms.is_empty() {
            self.pass("no alarms");
            return self.reply.send(probe_response(200, self.lines));
        }
        self.lines.extend(alarms.iter().map(|alarm| format!("[-]{}", alarm.replace('\n', " "))));
        self.reply.send(probe_response(503, self.lines));
    }

    fn fail(mut self, what: String) {
        self.lines.push(format!("[+]{what}"));
        self.reply.send(probe_response(503, self.lines));
    }

    fn on_leader_response(mut self, commit: Result<Index, Error>) {
        let commit = match commit {
            Ok(commit) => commit,
            Err(Error::LeaderNotFound) => return self.fail("leader does not exist".to_owned()),
            Err(error) => return self.fail(format!("leader not contactable: {error}")),
        };
        self.pass("leader ok");
        let coordinator = self.call.api.coordinator.clone();
        if !coordinator.is_ready() {
            return self.fail("store not ready".to_owned());
        }
        let timeout = self.call.params.timeout;
        if !self.call.params.has(Flag::Sync) {
            return self.wait_like_a_read(commit, timeout.min(READ_WAIT_DEFAULT), BUSY_TIME);
        }
        self.pass("store ok");
        coordinator.wait_synced(commit, timeout, Box::new(move |synced| self.synced(synced)));
    }

    /// Waits for `first`, and then for the rest of `time_left`.
    fn wait_like_a_read(mut self, index: Index, time_left: Duration, first: Duration) {
        let coordinator = self.call.api.coordinator.clone();
        let wait = first.min(time_left);
        let waited = move |applied| match applied {
            Ok(()) => {
                self.pass("store ok");
                self.read();
            }
            Err(Error::FsmTimeout { .. }) if wait < time_left => {
                self.wait_like_a_read(index, time_left - wait, time_left)
            }
            Err(error) => self.fail(format!("store not ready: {error}")),
        };
        coordinator.wait_synced(index, wait, Box::new(waited));
    }

    fn synced(mut self, synced: Result<(), Error>) {
        match synced {
            Ok(()) => {
                self.pass("sync ok");
                self.read();
            }
            Err(Error::FsmTimeout { .. }) => {
                self.fail("sync timeout waiting for commit index".to_owned())
            }
            Err(error) => self.fail(format!("sync {error}")),
        }
    }

    fn read(self) {
        let ReadyCheck { call, reply, lines } = self;
        let options = RequestOptions { level: Consistency::None, ..RequestOptions::default() };
        let coordinator = call.api.coordinator.clone();
        let done =
            Box::new(move |permit| reply.send_with(move || check_database(&call, permit, lines)));
        coordinator.permit_read(&options, done);
    }
}

fn check_database(
    call: &ApiCall,
    permit: Result<ReadPermit, Error>,
    mut lines: Vec<String>,
) -> Response {
    let statement = Statement { sql: "SELECT 1".to_owned(), parameters: Vec::new() };
    let request = Request { statements: vec![statement], ..Request::default() };
    let options = RequestOptions {
        level: Consistency::None,
        db_timeout: CONNECTION_WAIT,
        ..RequestOptions::default()
    };
    let mut result = ProbeResult(None);
    let read = permit
        .and_then(|permit| call.api.coordinator.read(&permit, &request, &options, &mut result));
    match problem(read, result, || call.api.coordinator.is_ready()) {
        None => ready(call, lines),
        Some(problem) => {
            lines.push(format!("[+]db not ok: ({problem}, [])"));
            probe_response(503, lines)
        }
    }
}

/// What is wrong with the database. A read that was only slow is no problem of a ready node.
fn problem(
    read: Result<(), Error>,
    result: ProbeResult,
    is_ready: impl Fn() -> bool,
) -> Option<String> {
    match (read, result.0) {
        (Ok(()), Some(Ok(()))) => None,
        // Other reads have all connections, or a load holds them for a moment.
        (Err(Error::DeadlineExceeded), _) if is_ready() => None,
        // The same deadline has passed after the probe got its connection.
        (Ok(()), Some(Err(error))) if error.code == Code::INTERRUPT && is_ready() => None,
        (Ok(()), Some(Err(error))) => Some(error.message),
        (Ok(()), None) => Some("no rows".to_owned()),
        (Err(error), _) => Some(error.to_string()),
    }
}

/// How the read has ended. Unlike a `StatementResult`, it keeps the code of an error.
struct ProbeResult(Option<Result<(), SqlError>>);

impl ResultSink for ProbeResult {
    fn begin_rows(&mut self, _columns: &[Column]) {}

    fn row(&mut self, _values: &[ValueRef<'_>]) -> Result<(), SinkFull> {
        Ok(())
    }

    fn end_rows(&mut self, _time: f64) {
        self.0 = Some(Ok(()));
    }

    fn write(&mut self, _last_insert_id: i64, _rows_affected: i64, _time: f64) {}

    fn error(&mut self, text: &str, _is_read: bool) {
        self.failed_read(Code::ERROR, text);
    }

    fn failed_read(&mut self, code: Code, text: &str) {
        self.0 = Some(Err(SqlError::new(code, text)));
    }
}

fn ready(call: &ApiCall, mut lines: Vec<String>) -> Response {
    lines.push("[+]db ok".to_owned());
    // Still 200: the node serves reads, and the deletes that free space.
    let shortage = call.api.coordinator.shortage();
    lines.extend(shortage.map(|why| format!("[-]disk: {}", why.replace('\n', " "))));
    probe_response(200, lines)
}

fn probe_response(status: u16, lines: Vec<String>) -> Response {
    reply::body(status, headers::TEXT, lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readyz_fails_for_a_broken_read_but_not_for_a_slow_one() {
        for (code, is_ready, expected) in [
            (Code::INTERRUPT, true, None),
            (Code::INTERRUPT, false, Some("it has failed")),
            (Code::ERROR, true, Some("it has failed")),
        ] {
            let mut result = ProbeResult(None);
            result.failed_read(code, "it has failed");
            assert_eq!(problem(Ok(()), result, || is_ready).as_deref(), expected, "{code:?}");
        }
    }
}
