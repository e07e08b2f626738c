//! Passes membership changes and leadership transfers to the Raft core (`replica`), and reports
//! their outcome to the caller of `NodeHandle`. Runs on the raft thread.

use super::Consensus;
use crate::node::handle::{AdminError, ApplyDone, ChangeDone, NodeError, TransferDone};
use raft::{Change, ChangeError, NodeId, RoleChange, RoleKind, TransferError};

impl Consensus {
    pub(super) fn change_membership(&mut self, change: Change, done: ChangeDone) {
        match self.replica.change_membership(change) {
            // The change is now the last entry of the log, so `pending` stays in log order.
            Ok(id) => {
                let respond: ApplyDone = Box::new(move |applied| {
                    done(match applied {
                        Ok(entry) => Ok(entry.id),
                        Err(NodeError::Overwritten) => {
                            Err(AdminError::Failed("another leader decided otherwise".into()))
                        }
                        Err(_) => Err(AdminError::Unknown),
                    });
                });
                self.pending.push(id, respond, self.now.at, &mut self.effects);
            }
            Err(error) => self.effects.respond(done, Err(change_error(error))),
        }
    }

    pub(super) fn transfer(&mut self, target: Option<NodeId>, done: TransferDone) {
        self.close_rowid_cache();
        match self.replica.transfer(target.as_ref()) {
            Ok(to) => {
                log::info!(target: "store", "transferring leadership to node {to}");
                self.state.expect_transfer();
                self.write_lock.keep_for_transfer(self.now.at + self.state.election_timeout);
                self.end_transfer(Err(AdminError::Failed("superseded by another transfer".into())));
                self.transferring = Some(done);
            }
            Err(error) => self.effects.respond(done, Err(transfer_error(error))),
        }
    }

    pub(super) fn transfer_failed(&mut self, target: &NodeId) {
        let why = format!("node {target} did not take over leadership in time");
        self.end_transfer(Err(AdminError::Failed(why)));
    }

    /// If another leader is known, a transfer has succeeded.
    pub(super) fn settle_transfer(&mut self, change: &RoleChange) {
        if let Some(leader) = change.leader.clone().filter(|_| change.role != RoleKind::Leader) {
            self.end_transfer(Ok(leader));
        }
    }

    pub(super) fn end_transfer(&mut self, result: Result<NodeId, AdminError>) {
        if let Some(done) = self.transferring.take() {
            self.effects.respond(done, result);
        }
    }
}

fn change_error(error: ChangeError) -> AdminError {
    match error {
        ChangeError::NotLeader { .. } => AdminError::NotLeader,
        ChangeError::NotReady | ChangeError::Transferring { .. } => AdminError::NotReady,
        ChangeError::AlreadyMember => AdminError::AlreadyMember,
        ChangeError::NotMember => AdminError::NotMember,
        ChangeError::LastVoter => AdminError::LastVoter,
        ChangeError::Invalid(why) => AdminError::Invalid(why.to_string()),
    }
}

fn transfer_error(error: TransferError) -> AdminError {
    match error {
        TransferError::NotLeader { .. } => AdminError::NotLeader,
        TransferError::AlreadyLeader => {
            AdminError::Invalid("cannot step down to the current Leader".into())
        }
        TransferError::NotVoter => AdminError::NotMember,
        TransferError::NoTarget => AdminError::Invalid("cannot find peer".into()),
        TransferError::InProgress { .. } => AdminError::NotReady,
    }
}
