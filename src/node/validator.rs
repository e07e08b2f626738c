//! The thread `validate`: on the leader it runs the transactions that `consensus::commits` sends
//! it, and answers with their verdicts. Writes wait meanwhile, so it has a time budget.

use super::inbox::InboxSender;
use super::raft_thread::RaftInput;
use super::shared::SharedState;
use crate::command::{Code, Commit, Rejection, SqlError};
use crate::db::Readers;
use crate::db::session::layers::SPARE_TIME;
use crate::db::session::validation::Validation;
use crate::sys::{cancel, clock};
use crossbeam_channel::Receiver;
use std::cell::{Cell, OnceCell};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// After this time no further transaction of a group is begun. They go first in the next one.
const GROUP_TIME_MAX: Duration = Duration::from_millis(50);
/// For one transaction that has not asked for the write lock.
const TRANSACTION_TIME_MAX: Duration = Duration::from_secs(2);

/// Transactions in the order in which they are to commit.
pub(crate) type Group = Vec<Arc<Commit>>;

thread_local! {
    static NODE: OnceCell<Arc<SharedState>> = const { OnceCell::new() };
    static DEADLINE: Cell<Option<Instant>> = const { Cell::new(None) };
}

fn is_late() -> bool {
    DEADLINE.get().is_some_and(|deadline| clock::now() >= deadline)
}

fn is_unwanted() -> bool {
    is_late() || NODE.with(|node| node.get().is_some_and(|node| node.is_stopping()))
}

/// Ends when the raft thread has ended.
pub(super) fn run(
    groups: &Receiver<Group>,
    raft_tx: &InboxSender<RaftInput>,
    readers: &Arc<Readers>,
    state: Arc<SharedState>,
) {
    NODE.with(|node| drop(node.set(state)));
    cancel::let_work_end(is_unwanted);
    let mut next = groups.recv().ok();
    while let Some(group) = next {
        let _ = raft_tx.send(RaftInput::Validated(validate(readers, group)));
        next = groups.recv_timeout(SPARE_TIME).ok().or_else(|| {
            readers.layers().close_spares(clock::now());
            groups.recv().ok()
        });
    }
}

/// The verdicts of the first transactions of the group; at least one.
pub(crate) fn validate(readers: &Arc<Readers>, group: Group) -> Vec<Result<(), Rejection>> {
    let (began, mut validation) = (clock::now(), Validation::new(readers));
    let mut verdicts = Vec::with_capacity(group.len());
    for commit in group {
        let now = clock::now();
        if !verdicts.is_empty() && now - began >= GROUP_TIME_MAX {
            break;
        }
        DEADLINE.set((!commit.has_asked_for_lock).then(|| now + TRANSACTION_TIME_MAX));
        verdicts.push(match validation.judge(&commit) {
            None => break,
            Some(Err(it)) if it.error.code == Code::INTERRUPT && is_late() => {
                Err(Rejection { error: too_slow(), step: commit.steps.len().saturating_sub(1) })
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
