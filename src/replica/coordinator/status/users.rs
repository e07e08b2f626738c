//! Raises an alarm on the leader if a member has other users. Thread `users`.
//!
//! Each member sends its digest to the leader, and learns nothing in return. The leader compares
//! only at its own pace, so that a forged digest cannot serve to test passwords quickly.

use crate::coordinator::Coordinator;
use crate::coordinator::messages::PeerRequest;
use crate::node::NodeHandle;
use ferrolite_base::auth::{AccessControl, UsersDifference, UsersDigest};
use ferrolite_base::sys::thread::{OnPanic, Periodic, Thread};
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_transport::net::NetHandle;
use ferrolite_transport::net::call::CallAnswer;
use parking_lot::Mutex;
use raft::NodeId;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// A digest that has not changed is sent again after this time.
const REPORT_INTERVAL: Duration = Duration::from_secs(15);
/// An older digest may be that of a member that has stopped.
const REPORT_AGE_MAX: Duration = Duration::from_secs(45);
/// The time in which a change has to reach all members.
const ROLLOUT_TIME: Duration = Duration::from_secs(60);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const NAMES_LOGGED_MAX: usize = 10;

/// What the other members have sent to this node.
#[derive(Default)]
pub(in crate::coordinator) struct Reports(Mutex<BTreeMap<String, Report>>);

struct Report {
    digest: Arc<UsersDigest>,
    received: Instant,
    /// The versions of both files, and since when these have differed.
    differs: Option<([u64; 2], Instant)>,
    is_overdue: bool,
}

/// A member whose users have differed for too long.
type Overdue = (String, UsersDifference, Arc<UsersDigest>);

impl Reports {
    pub fn receive(
        &self,
        node: &NodeHandle,
        from: Option<NodeId>,
        digest: UsersDigest,
    ) -> CallAnswer {
        if let Some(id) = from.filter(|id| node.members().iter().any(|it| it.id == *id)) {
            self.insert(&id.0, digest, Instant::now());
        }
        CallAnswer::Done
    }

    fn insert(&self, id: &str, digest: UsersDigest, received: Instant) {
        let mut reports = self.0.lock();
        let (differs, is_overdue) =
            reports.get(id).map_or((None, false), |it| (it.differs, it.is_overdue));
        let digest = Arc::new(digest);
        reports.insert(id.to_owned(), Report { digest, received, differs, is_overdue });
    }

    fn compare(&self, own: &UsersDigest, now: Instant) -> Vec<Overdue> {
        let mut reports = self.0.lock();
        reports.retain(|_, it| now.saturating_duration_since(it.received) < REPORT_AGE_MAX);
        let mut overdue = Vec::new();
        for (id, report) in reports.iter_mut() {
            let Some(difference) = own.difference(&report.digest) else {
                (report.differs, report.is_overdue) = (None, false);
                continue;
            };
            // Each further change gets its own time, unless the alarm is on already.
            let versions = [own.file_version(), report.digest.file_version()];
            let since = report.differs.filter(|it| it.0 == versions).map_or(now, |it| it.1);
            report.differs = Some((versions, since));
            report.is_overdue |= now.saturating_duration_since(since) >= ROLLOUT_TIME;
            if report.is_overdue {
                overdue.push((id.clone(), difference, Arc::clone(&report.digest)));
            }
        }
        overdue
    }
}

struct Watch {
    node: NodeHandle,
    net: NetHandle,
    access: Arc<AccessControl>,
    reports: Arc<Reports>,
    own_id: String,
    /// What was sent last, to which address, and when.
    sent: Option<(UsersDigest, String, Instant)>,
}

/// Starts the thread if there are users. It ends with the node.
pub fn watch(
    coordinator: &Coordinator,
    node: NodeHandle,
    net: NetHandle,
    access: Arc<AccessControl>,
) -> io::Result<()> {
    if !access.is_on() {
        return Ok(());
    }
    let reports = Arc::clone(&coordinator.users_reports);
    let own_id = coordinator.settings.node_id.clone();
    let stopped = node.shared().stopped.clone();
    let mut watch = Watch { node, net, access, reports, own_id, sent: None };
    let thread = Thread::new("users", OnPanic::Alarm).stack_size(256 * 1024);
    Periodic::start(thread, stopped, move |_| {
        watch.poll();
        POLL_INTERVAL
    })?;
    Ok(())
}

impl Watch {
    fn poll(&mut self) {
        let members = self.node.members();
        let leads = self.node.is_leader();
        self.reports.0.lock().retain(|id, _| leads && members.iter().any(|it| *it.id.0 == **id));
        let own = if members.len() > 1 { self.access.digest() } else { None };
        let overdue = own.as_ref().map(|own| self.reports.compare(own, Instant::now()));
        self.raise(&overdue.unwrap_or_default());
        if let Some(own) = own.filter(|_| !leads) {
            self.send(own);
        }
    }

    fn send(&mut self, own: UsersDigest) {
        let Some((_, leader)) = self.node.known_leader() else { return };
        let is_known = self.sent.as_ref().is_some_and(|(digest, address, at)| {
            *digest == own && *address == leader && at.elapsed() < REPORT_INTERVAL
        });
        if !is_known
            && self.net.call_wait(&leader, PeerRequest::Users(own.clone()), CALL_TIMEOUT).is_ok()
        {
            self.sent = Some((own, leader, Instant::now()));
        }
    }

    fn raise(&self, overdue: &[Overdue]) {
        let alarms = &self.node.shared().alarms;
        for id in alarms.subjects(Alarm::UsersDiffer) {
            if overdue.iter().all(|it| it.0 != id) {
                alarms.clear(Alarm::UsersDiffer, &id);
            }
        }
        for (id, difference, digest) in overdue {
            let what = match difference {
                UsersDifference::Rights => "their names or rights",
                UsersDifference::Passwords => "a password",
                UsersDifference::Hashes => "a hash, which may be that of another password",
            };
            let text = format!(
                "the users of node {id} differ from those of node {} in {what}. Clients may be \
                 refused now and then, so give all nodes the same file of -auth",
                self.own_id
            );
            // More people can read an alarm than the log, and names help to guess a login.
            if alarms.raise(Alarm::UsersDiffer, id, &text) {
                let mut names = self.access.differing_names(digest);
                names.truncate(NAMES_LOGGED_MAX);
                match names.is_empty() {
                    true => log::warn!(target: "cluster", "{text}. Node {id} has more users"),
                    false => log::warn!(target: "cluster", "{text}. Compare the users {names:?}"),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::auth::CredentialFile;

    fn digest(password: &str) -> UsersDigest {
        let text = format!(r#"[{{"username": "a", "password": "{password}"}}]"#);
        let file = CredentialFile::parse(text.as_bytes()).unwrap();
        AccessControl::of(&file).unwrap().digest().unwrap()
    }

    #[test]
    fn a_difference_is_an_alarm_a_minute_after_the_last_change_until_it_ends() {
        let (reports, start) = (Reports::default(), Instant::now());
        for (second, own, sent, is_alarm) in [
            (0, "a", Some("a"), false),
            (10, "b", Some("a"), false),
            (69, "b", Some("a"), false),
            (70, "c", Some("a"), false),
            (129, "c", Some("a"), false),
            (130, "c", None, true),
            (131, "c", Some("b"), true),
            (132, "c", Some("c"), false),
            (133, "c", Some("d"), false),
            (193, "c", Some("d"), true),
            // The member has stopped, or runs a release that sends nothing.
            (240, "c", None, false),
        ] {
            let now = start + Duration::from_secs(second);
            sent.into_iter().for_each(|it| reports.insert("n2", digest(it), now));
            assert_eq!(reports.compare(&digest(own), now).len(), usize::from(is_alarm), "{second}");
        }
    }
}
