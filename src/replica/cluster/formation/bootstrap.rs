//! A node that waits for a cluster to be formed (`-bootstrap-expect`, or discovery). In each pass
//! it notifies the other nodes and asks for their clusters. Then it joins one, or tries to form
//! one. `bootstrap_state` has the protocol. A read replica waits here too, until there is a cluster
//! to join.

use super::bootstrap_state::{Attempt, BootstrapState, Notification, Promise};
use super::form::{Bootstrapper, FormError, Formation, Formed};
use super::join::{JOIN_TIMEOUT, join_failure_text, join_through};
use crate::cluster::disco::list;
use crate::cluster::identity;
use crate::cluster::runtime::ask::RequestError;
use crate::cluster::runtime::step::{
    CallResult, Context, FOREVER, Step, ask_all, check, jitter, look_up, random, sleep,
    wait_for_bootstrap,
};
use crate::coordinator::messages::response::HistoryReport;
use crate::coordinator::messages::{HistoryQuestion, PeerRequest};
use crate::node::Origin;
use ferrolite_transport::net::call::{Call, CallAnswer, FailureKind};
use raft::{ClusterId, Incarnation};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The timeout of the calls in one pass. It is short, so that a dead target does not delay the
/// passes.
const ASK_TIMEOUT: Duration = JOIN_TIMEOUT;
/// The shortest time between two passes. A change ends the wait early.
const PASS_INTERVAL: Duration = Duration::from_secs(1);
/// A founder that does not respond for this long is given up (`BootstrapState::refuse`). This is
/// longer than a machine needs to restart.
const FOUNDER_SILENCE_MAX: Duration = Duration::from_secs(45);
/// The shortest pause after a failed attempt to form a cluster, so that other nodes can try.
const BACK_OFF: Duration = Duration::from_millis(100);

const BOOTSTRAP: &str = "cluster-bootstrap";

/// Addresses at which members of a cluster respond, with that cluster.
type Existing = Vec<(String, ClusterId)>;

/// The state machine of a node that waits for its cluster to be formed.
pub(in crate::cluster) struct Bootstrap {
    shared: Arc<Bootstrapper>,
    incarnation: Incarnation,
    deadline: Instant,
    /// The last log line about notifications, so that it is not repeated in every pass.
    notify_line: String,
    /// Since when the founder that this node has promised to does not respond.
    founder_silent_since: Option<Instant>,
    /// The last log line about a failed lookup.
    lookup_failure: String,
    /// The last log line about founders that differ in `-auto-restore`.
    disagreement: String,
}

impl Bootstrap {
    pub(in crate::cluster) fn run(
        cx: &Context,
        shared: Arc<Bootstrapper>,
        incarnation: Incarnation,
    ) -> Step<Formed> {
        // A read replica can do nothing but wait, so it has no time limit.
        let flags = &cx.settings.flags;
        let limit = if flags.non_voter { FOREVER } else { flags.bootstrap_timeout };
        let bootstrap = Bootstrap {
            shared,
            incarnation,
            deadline: cx.now + limit,
            notify_line: String::new(),
            founder_silent_since: None,
            lookup_failure: String::new(),
            disagreement: String::new(),
        };
        bootstrap.pass(cx)
    }

    fn pass(mut self, cx: &Context) -> Step<Formed> {
        if cx.is_cancelled {
            return Step::Done(Err(FormError::BootCancelled));
        }
        if cx.now >= self.deadline {
            return Step::Done(Err(FormError::BootTimeout));
        }
        if let Some(cluster) = self.shared.with_state(|it| it.formed_cluster()) {
            return self.found(Origin::Joined { cluster });
        }
        look_up().then(cx, |cx, found| {
            let (targets, failure) = match found {
                Ok(targets) => (targets, String::new()),
                Err(error) => (Vec::new(), format!("provider lookup failed {error}")),
            };
            if !failure.is_empty() && failure != self.lookup_failure && !cx.is_cancelled {
                log::warn!(target: BOOTSTRAP, "{failure}");
            }
            self.lookup_failure = failure;
            self.notify(cx, targets)
        })
    }

    fn found(self, origin: Origin) -> Step<Formed> {
        Step::Done(Ok(Formation { origin, incarnation: Some(self.incarnation) }))
    }

    /// Tells all other nodes that this node waits, and asks which of them belong to a cluster.
    fn notify(mut self, cx: &Context, targets: Vec<String>) -> Step<Formed> {
        let notification = self.shared.with_state(|state| state.notification());
        // A read replica takes no part in forming a cluster.
        let is_voter = !cx.settings.flags.non_voter;
        let notified = if is_voter { notification.addresses(&targets) } else { Vec::new() };
        let notify = |address: &String| (address.clone(), Call::Notify(notification.me.clone()));
        let mut calls: Vec<(String, Call)> = notified.iter().map(notify).collect();
        calls.extend(targets.iter().map(|address| (address.clone(), Call::Meta)));
        ask_all(calls, ASK_TIMEOUT).then(cx, move |cx, mut responses| {
            let metas = responses.split_off(notified.len());
            self.on_notify_responses(cx, &notification, &notified, responses);
            if let Some(cluster) = self.shared.with_state(|it| it.formed_cluster()) {
                return self.found(Origin::Joined { cluster });
            }
            let member = |(target, response)| match response {
                Ok(CallAnswer::Meta(meta)) if target != cx.settings.address => {
                    Some((target, meta.cluster?))
                }
                _ => None,
            };
            let existing: Existing = targets.into_iter().zip(metas).filter_map(member).collect();
            if !existing.is_empty() && self.shared.with_state(BootstrapState::begin_joining) {
                return self.join(cx, existing, 0);
            }
            self.form_unless(cx, &existing)
        })
    }

    fn on_notify_responses(
        &mut self,
        cx: &Context,
        notification: &Notification,
        notified: &[String],
        responses: Vec<CallResult>,
    ) {
        let mut failures = Vec::new();
        for (address, response) in notified.iter().zip(responses) {
            if let Ok(response) = &response {
                self.shared
                    .with_state(|state| state.on_notify_response(notification, address, response));
            }
            match response {
                Ok(CallAnswer::Done | CallAnswer::Joined { .. }) => {}
                // The node was notified. It is busy with forming a cluster.
                Ok(CallAnswer::Failed(failure)) if failure.kind == FailureKind::NotReady => {}
                other => failures.push((address, RequestError::from(other).to_string())),
            }
        }
        let unheard =
            |promise: &&Promise| failures.iter().any(|(at, _)| **at == promise.founder.address);
        let waited_for = notification.promise.as_ref().filter(unheard);
        self.watch_founder(cx, waited_for);
        if let Some(promise) = waited_for {
            let file = cx.settings.data_dir.join(identity::IDENTITY_FILE);
            let id = &promise.founder.id;
            let address = &promise.founder.address;
            failures.push((
                address,
                format!(
                    "this node has promised node {id} to be a member of its cluster and waits for \
                     the outcome. If node {id} is permanently lost, this node continues once so \
                     many of that cluster's nodes have timed out that it cannot form; otherwise \
                     stop them all and delete {} on each",
                    file.display()
                ),
            ));
        }
        self.log_notified(cx, notified, &failures);
    }

    /// `silent` is the promise whose founder did not respond in this pass.
    fn watch_founder(&mut self, cx: &Context, silent: Option<&Promise>) {
        let Some(promise) = silent else {
            self.founder_silent_since = None;
            return;
        };
        let silence = cx.now - *self.founder_silent_since.get_or_insert(cx.now);
        let wait_max = FOUNDER_SILENCE_MAX.min(cx.settings.flags.bootstrap_timeout / 2);
        if silence < wait_max {
            return;
        }
        for cluster in self.shared.with_state(BootstrapState::refuse) {
            log::warn!(
                target: BOOTSTRAP,
                "node {} has not answered since {}: this node withdraws from the bootstrap of \
                 cluster {cluster}",
                promise.founder.id, ferrolite_base::text::duration::format(silence)
            );
        }
    }

    fn log_notified(&mut self, cx: &Context, notified: &[String], failures: &[(&String, String)]) {
        let line = match failures {
            [] => format!("succeeded notifying all targets: {}", list(notified)),
            failures => {
                let each = |(address, why): &(&String, String)| {
                    format!("failed to notify node at {address}: {why}, will retry")
                };
                let each: Vec<String> = failures.iter().map(each).collect();
                format!("failed to notify all targets: {} ({})", list(notified), each.join("; "))
            }
        };
        let awaited = match cx.settings.flags.bootstrap_expect {
            count if count == 0 || cx.settings.flags.non_voter => "a cluster to join".to_owned(),
            count => format!("{count} voters (-bootstrap-expect)"),
        };
        let detail = if self.lookup_failure.is_empty() { &line } else { &self.lookup_failure };
        cx.note_obstacle(BOOTSTRAP, format!("it waits for {awaited}; {detail}"));
        if line != self.notify_line && !notified.is_empty() {
            log::info!(target: BOOTSTRAP, "{line}");
            self.notify_line = line;
        }
    }

    fn join(self, cx: &Context, existing: Existing, index: usize) -> Step<Formed> {
        let Some((target, _)) = existing.get(index).cloned() else {
            self.shared.with_state(BootstrapState::end_joining);
            return self.form_unless(cx, &existing);
        };
        let request = cx.settings.join_request(self.incarnation);
        join_through(cx, &target, &request).then(cx, move |cx, joined| match joined {
            Ok((cluster, _)) => {
                let role = if request.voter { "VOTER" } else { "NON_VOTER" };
                log::info!(target: BOOTSTRAP, "succeeded directly joining cluster via node at {target} as {role}");
                self.found(Origin::Joined { cluster })
            }
            Err(why) => {
                log::warn!(target: BOOTSTRAP, "{}", join_failure_text(cx, &target, &why));
                self.join(cx, existing, index + 1)
            }
        })
    }

    /// None of the existing clusters has let this node in. Those that it refuses may never work, so
    /// they must not prevent a new cluster.
    fn form_unless(self, cx: &Context, existing: &Existing) -> Step<Formed> {
        let may_form =
            self.shared.with_state(|state| existing.iter().all(|(_, id)| state.refuses(*id)));
        random().then(cx, move |cx, drawn| {
            let drawn = check!(drawn.map_err(FormError::Random));
            let start = |state: &mut BootstrapState| {
                state.start_forming(ClusterId(drawn), self.shared.bootstrap_ms(cx.now))
            };
            let attempt = if may_form { self.shared.with_state(start) } else { None };
            match attempt {
                Some(attempt) => self.compare_founders(cx, attempt),
                None => {
                    wait_for_bootstrap(self.deadline.min(cx.now + jitter(PASS_INTERVAL, drawn)))
                        .then(cx, |cx, ()| self.pass(cx))
                }
            }
        })
    }

    /// Any founder may become the first leader, and one without `-auto-restore` would serve an
    /// empty database. So all of them have that flag, or none.
    fn compare_founders(mut self, cx: &Context, attempt: Attempt) -> Step<Formed> {
        let mut others = attempt.members.clone();
        others.retain(|member| *member.id != *cx.settings.node.0);
        if others.is_empty() {
            return self.attempt(cx, attempt);
        }
        let call = PeerRequest::History(HistoryQuestion::default()).encode();
        let calls = others.iter().map(|other| (other.address.clone(), call.clone())).collect();
        ask_all(calls, ASK_TIMEOUT).then(cx, move |cx, responses| {
            for (other, response) in others.iter().zip(responses) {
                let restores = match &response {
                    Ok(response) => HistoryReport::decode(Some(response)).restores,
                    Err(_) => {
                        let why = format!("node {}: {}", other.id, RequestError::from(response));
                        return self.back_off(cx, &attempt, &why);
                    }
                };
                let (own, other) = (&*cx.settings.node.0, other.id.as_str());
                let (with, without) = match (cx.settings.restores, restores) {
                    (true, Some(false)) => (own, other),
                    (false, Some(true)) => (other, own),
                    _ => continue,
                };
                let why = format!(
                    "node {with} has -auto-restore, and node {without} has not, so they form no \
                     cluster: give that flag to all nodes with -bootstrap-expect, or to none"
                );
                if why != self.disagreement {
                    log::error!(target: BOOTSTRAP, "{why}");
                }
                cx.note_obstacle("-auto-restore", why.clone());
                self.disagreement = why;
                self.shared.with_state(|state| state.abandon(&attempt));
                return sleep(PASS_INTERVAL).then(cx, |cx, ()| self.pass(cx));
            }
            self.attempt(cx, attempt)
        })
    }

    /// Asks the other nodes for their promises.
    fn attempt(self, cx: &Context, attempt: Attempt) -> Step<Formed> {
        log::info!(
            target: BOOTSTRAP,
            "reached expected bootstrap count of {}, starting cluster bootstrap",
            attempt.members.len()
        );
        let membership = match attempt.membership() {
            Ok(membership) => membership,
            Err(error) => return self.back_off(cx, &attempt, &error.to_string()),
        };
        let founder = cx.settings.node.clone();
        let cluster = attempt.cluster;
        let mut others = attempt.members.clone();
        others.retain(|member| *member.id != *founder.0);
        let call = Call::Promise { founder, cluster, membership: membership.clone() };
        let calls = others.iter().map(|other| (other.address.clone(), call.clone())).collect();
        ask_all(calls, ASK_TIMEOUT).then(cx, move |cx, responses| {
            for (other, response) in others.iter().zip(responses) {
                if response != Ok(CallAnswer::Done) {
                    let why = format!("node {}: {}", other.id, RequestError::from(response));
                    return self.back_off(cx, &attempt, &why);
                }
            }
            if !self.shared.with_state(|state| state.decide(&attempt)) {
                return self.back_off(cx, &attempt, "another node is bootstrapping a cluster");
            }
            let servers: Vec<String> =
                attempt.members.iter().map(|m| format!("{} at {}", m.id, m.address)).collect();
            log::info!(target: BOOTSTRAP, "cluster bootstrap successful, servers: {}", list(&servers));
            self.found(Origin::Formed { cluster, membership })
        })
    }

    fn back_off(self, cx: &Context, attempt: &Attempt, why: &str) -> Step<Formed> {
        self.shared.with_state(|state| state.abandon(attempt));
        log::warn!(target: BOOTSTRAP, "cluster bootstrap failed: {why}");
        // The id of the abandoned cluster is a random number.
        sleep(jitter(BACK_OFF, attempt.cluster.0)).then(cx, |cx, ()| self.pass(cx))
    }
}
