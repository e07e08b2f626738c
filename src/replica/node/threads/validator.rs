//! The leader's thread `validate` checks interactive transactions for conflicts, on behalf of
//! `consensus::commits`. It reruns a group of them on an *overlay*, a private view of the newest
//! data, and compares the results with those that their clients saw. Writes wait meanwhile, so each
//! validation has a time limit, and is listed as an activity that can be cancelled.

use super::inbox::InboxSender;
use super::raft_thread::RaftInput;
use crate::activity::{Client, Kind};
use crate::node::state::shared::SharedState;
use crossbeam_channel::Receiver;
use ferrolite_base::auth::Callers;
use ferrolite_base::command::{Code, Commit, Rejection, RequestId, SqlError};
use ferrolite_base::sys::{cancel, clock};
use ferrolite_sql::Readers;
use ferrolite_sql::Restriction;
use ferrolite_sql::session::overlays::{cancelled, timed_out};
use ferrolite_sql::session::validation::{Validation, ValidationResult};
use std::cell::RefCell;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// After this time, the remaining transactions of a group are left for the next group.
const GROUP_TIME_MAX: Duration = Duration::from_millis(50);
/// The time limit for validating a transaction that has not asked for the write lock.
const TRANSACTION_TIME_MAX: Duration = Duration::from_secs(2);

/// Transactions in the order in which they are to commit.
pub(crate) type Group = Vec<(Arc<Commit>, Option<RequestId>)>;

thread_local! {
    /// The reference is weak, so that the state is never dropped while the thread's other
    /// variables are being destroyed.
    static NODE: RefCell<Weak<SharedState>> = const { RefCell::new(Weak::new()) };
}

/// Whether nobody would use the verdicts.
fn is_unwanted() -> bool {
    let Some(node) = NODE.with_borrow(Weak::upgrade) else { return false };
    node.is_stopping() || !node.raft.is_leader.load(Ordering::Acquire)
}

/// Validates groups until the raft thread ends.
pub(in crate::node) fn run(
    groups: &Receiver<Group>,
    raft_tx: &InboxSender<RaftInput>,
    readers: &Arc<Readers>,
    state: Arc<SharedState>,
) {
    NODE.set(Arc::downgrade(&state));
    cancel::let_work_end(is_unwanted);
    while let Ok(group) = groups.recv() {
        let _ = raft_tx.send(RaftInput::Validated(validate(&state, readers, group)));
    }
}

/// Validates a prefix of the group, at least one transaction. `Ok` means that it may commit.
pub(crate) fn validate(
    state: &SharedState,
    readers: &Arc<Readers>,
    group: Group,
) -> Vec<ValidationResult> {
    let began = clock::now();
    let mut validation = Validation::new(readers);
    let mut verdicts = Vec::with_capacity(group.len());
    let timeout = state.applying.timeout();
    for (commit, request) in group {
        let now = clock::now();
        if !verdicts.is_empty() && now - began >= GROUP_TIME_MAX {
            break;
        }
        let client = Client { callers: &Callers::default(), key: None };
        let statements = commit.steps.view().texts().map(|step| step.sql);
        let activity = state.activity.begin(Kind::Validation, client, statements);
        if let Some(id) = &request {
            activity.sent_as(id);
        }
        let grants = request.and_then(|id| id.sender.grants);
        let optimistic = (!commit.has_asked_for_lock).then_some(TRANSACTION_TIME_MAX);
        let limit = optimistic.into_iter().chain(timeout).min();
        let _watching = activity.watch().until(limit.and_then(|limit| now.checked_add(limit)));
        let _restriction = Restriction::to(grants.as_ref());
        let verdict = validation.judge(&commit);
        if !activity.commits() {
            // The overlay may hold the cancelled transaction's writes, so the rest needs a new one.
            verdicts.push(Err(cancelled().into()));
            break;
        }
        verdicts.push(match verdict {
            None => break,
            Some(Err(it)) if it.error.code == Code::INTERRUPT && cancel::is_late() => {
                let step = commit.steps.len().saturating_sub(1);
                Err(if limit == optimistic {
                    Rejection { error: too_slow(), step }
                } else {
                    timed_out().into()
                })
            }
            Some(verdict) => verdict,
        });
    }
    verdicts
}

fn too_slow() -> SqlError {
    let text = format!(
        "database is locked: other writes came between, and checking this transaction against \
         them takes more than {} s. It is rolled back: run it again with BEGIN IMMEDIATE, \
         or BEGIN EXCLUSIVE if -transaction-mode is concurrent",
        TRANSACTION_TIME_MAX.as_secs()
    );
    SqlError::new(Code::BUSY, text)
}
