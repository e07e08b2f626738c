//! Asks to join a cluster: every address in turn, and the leaders that they name, for a number of
//! rounds.
//!
//! A new node runs this on the main thread; a member that only announces itself runs it on its own
//! thread. It blocks, and ends soon after it is cancelled.

use super::ask::{Ask, refusal_text};
use crate::net::call::{Call, CallAnswer, JoinRequest, UNAUTHORIZED};
use crate::sys::cancel::Cancel;
use raft::ClusterId;
use std::fmt;
use std::time::Duration;

/// The timeout of one call.
pub const JOIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How many leaders one attempt follows.
const REDIRECTS_MAX: usize = 10;

const TARGET: &str = "cluster-join";

/// Why a node did not join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinError {
    /// The node has no id.
    NodeRequired,
    Cancelled,
    /// No target has let the node in.
    Failed,
}

impl fmt::Display for JoinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            JoinError::NodeRequired => "node required",
            JoinError::Cancelled => "join operation canceled",
            JoinError::Failed => "failed to join cluster",
        })
    }
}

impl std::error::Error for JoinError {}

/// A join request, with the nodes to ask and the number of attempts.
#[derive(Clone, Debug)]
pub struct Joiner {
    pub targets: Vec<String>,
    pub request: JoinRequest,
    /// The number of rounds over all targets.
    pub attempts: usize,
    /// The pause between two rounds.
    pub interval: Duration,
}

impl Joiner {
    /// Joins through the first target that lets this node in.
    ///
    /// # Errors
    /// See [`JoinError`].
    pub fn run(&self, ask: &dyn Ask, cancel: &Cancel) -> Result<ClusterId, JoinError> {
        if self.request.id.is_empty() {
            return Err(JoinError::NodeRequired);
        }
        for round in 1..=self.attempts {
            if let Some(cluster) = self.round(ask, cancel)? {
                return Ok(cluster);
            }
            if round < self.attempts {
                log::info!(
                    target: TARGET,
                    "failed to join cluster at {}, sleeping {} before retry",
                    list(&self.targets), crate::text::duration::format(self.interval)
                );
                if cancel.sleep(self.interval) {
                    return Err(JoinError::Cancelled);
                }
            }
        }
        log::error!(
            target: TARGET,
            "failed to join cluster at {}, after {} attempt(s)",
            list(&self.targets), self.attempts
        );
        Err(JoinError::Failed)
    }

    /// Asks every target once, in order.
    fn round(&self, ask: &dyn Ask, cancel: &Cancel) -> Result<Option<ClusterId>, JoinError> {
        for target in &self.targets {
            if cancel.is_cancelled() {
                return Err(JoinError::Cancelled);
            }
            match join_through(ask, target, &self.request) {
                Ok((cluster, address)) => {
                    log::info!(target: TARGET, "successfully joined cluster at {address}");
                    return Ok(Some(cluster));
                }
                Err(why) => log::warn!(target: TARGET, "{}", join_failure_text(ask, target, &why)),
            }
        }
        Ok(None)
    }
}

/// Asks one node, and then the leader that it names. Returns the cluster, and the address of the
/// node that let this one in.
///
/// # Errors
/// The reason, as a text.
pub fn join_through(
    ask: &dyn Ask,
    target: &str,
    request: &JoinRequest,
) -> Result<(ClusterId, String), String> {
    let mut address = target.to_owned();
    for _ in 0..=REDIRECTS_MAX {
        match ask.ask(&address, Call::Join(request.clone()), JOIN_TIMEOUT) {
            Ok(CallAnswer::Joined { cluster }) => return Ok((cluster, address)),
            Ok(CallAnswer::NotLeader { leader: Some(leader) }) => address = leader.address,
            Ok(CallAnswer::NotLeader { leader: None }) => return Err("no leader".to_owned()),
            Ok(other) => return Err(refusal_text(&other)),
            Err(error) => return Err(error.into_text()),
        }
    }
    Err("max redirects exceeded".to_owned())
}

/// The log line for a node that did not let this one in.
pub(super) fn join_failure_text(ask: &dyn Ask, target: &str, why: &str) -> String {
    let is_nobody = why == UNAUTHORIZED && ask.is_anonymous();
    let hint = if is_nobody { " (did you forget to set -join-as?)" } else { "" };
    format!("failed to join via node at {target}: {why}{hint}")
}

/// A list in the format of these log lines.
pub(super) fn list(items: &[String]) -> String {
    format!("[{}]", items.join(" "))
}
