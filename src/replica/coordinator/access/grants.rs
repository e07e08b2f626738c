//! Finds out under which grants the statements of a client run, and writes them into its log entry.
//! Any thread.
//!
//! A read is judged by the credentials file of the node that runs it. A write is judged by what
//! both the node that has received it and the leader grant. Replicas need only the entry.
//!
//! The rows of `RETURNING` count as a read of the node that has received the write.
//!
//! A transaction is validated under the grants at its commit. If a statement is no longer allowed,
//! it fails as a conflict.

use crate::coordinator::{Error, access};
use ferrolite_base::auth::{AccessControl, Callers, Operation};
use ferrolite_base::command::{Action, Command, Grants, Payload, Sender, Statement, codec};
use ferrolite_sql::Restriction;
use ferrolite_sql::language::tokens::{self, Tokens};
use std::sync::{Arc, OnceLock};

#[derive(Default)]
pub struct Permissions {
    /// Until it is set, everything is permitted.
    access: OnceLock<Arc<AccessControl>>,
}

impl Permissions {
    pub fn enforce(&self, access: &Arc<AccessControl>) {
        self.access.get_or_init(|| Arc::clone(access));
    }

    /// Whether callers who were let in for `operation` have lost it. May block for a slow hash.
    pub(in crate::coordinator) fn has_revoked(
        &self,
        callers: &Callers,
        operation: Operation,
    ) -> bool {
        self.access.get().is_some_and(|it| it.version() > 0 && !it.permits_all(callers, operation))
    }

    pub(in crate::coordinator) fn may_have_grants(&self, callers: &Callers) -> bool {
        self.access.get().is_some_and(|access| access.may_have_grants(callers))
    }

    /// `None`: the permissions of the callers allow every statement.
    fn grants(
        &self,
        callers: &Callers,
        operation: Operation,
    ) -> Result<Option<Arc<Grants>>, Error> {
        let Some(access) = self.access.get() else { return Ok(None) };
        access.grants(callers, operation).map_err(|_| Error::Unauthorized(operation))
    }

    /// Who has lost its grants meanwhile reads no table. The node's own probes need none.
    pub(in crate::coordinator) fn restrict_reads(&self, callers: &Callers) -> Option<Restriction> {
        let nothing = |_| Some(Arc::new(Grants::new(Default::default(), false, false)));
        Restriction::to(self.grants(callers, Operation::Query).unwrap_or_else(nothing).as_ref())
    }

    /// The grants of a write, which the replicas enforce.
    pub(in crate::coordinator) fn grants_to_log(
        &self,
        callers: &Callers,
        operation: Operation,
    ) -> Result<Option<Arc<Grants>>, Error> {
        let Some(grants) = self.grants(callers, operation)? else { return Ok(None) };
        // Its statements would hold up the applier of every node.
        if !grants.allow_writes() {
            return Err(Error::Unauthorized(operation));
        }
        Ok(Some(grants))
    }

    /// What the log entry of this action must say about its client.
    pub(in crate::coordinator) fn sender(
        &self,
        action: &Action,
        callers: &Callers,
        has_key: bool,
    ) -> Result<Sender, Error> {
        let Some(access) = self.access.get().filter(|access| access.is_on()) else {
            return Ok(Sender::default());
        };
        let grants = match action {
            Action::Execute(_) | Action::Request(_) | Action::Batch(_) | Action::Commit(_) => {
                self.grants_to_log(callers, access::of_action(action).expect("it is a client's"))?
            }
            _ => None,
        };
        let owner = if has_key { access.key_owner(callers) } else { None };
        Ok(Sender { grants, owner })
    }

    /// As [`Permissions::sender`], for a client of this node that gets the results.
    pub(in crate::coordinator) fn own_sender(
        &self,
        action: &Action,
        callers: &Callers,
        has_key: bool,
    ) -> Result<Sender, Error> {
        let mut sender = self.sender(action, callers, has_key)?;
        if sender.grants.as_ref().is_none_or(|it| it.writes_freely()) {
            sender.grants = self.guard_of(action, callers).or(sender.grants);
        }
        Ok(sender)
    }

    pub(in crate::coordinator) fn guard_of(
        &self,
        action: &Action,
        callers: &Callers,
    ) -> Option<Arc<Grants>> {
        match action {
            Action::Execute(request) | Action::Request(request) => {
                self.guard(request.statements.iter(), callers)
            }
            Action::Batch(batch) => self.guard(batch.steps.iter().map(|it| &it.statement), callers),
            _ => None,
        }
    }

    /// The grants that keep `RETURNING` from showing a user with the permission `execute` what that
    /// user may not read. `None`: these statements need none.
    pub(in crate::coordinator) fn guard<'a>(
        &self,
        statements: impl IntoIterator<Item = &'a Statement>,
        callers: &Callers,
    ) -> Option<Arc<Grants>> {
        let access = self.access.get().filter(|access| access.is_on())?;
        let has_returning = |Statement { sql, .. }: &Statement| {
            tokens::mentions(sql, "returning") && Tokens::new(sql).any(|it| it.is("returning"))
        };
        if !statements.into_iter().any(has_returning) {
            return None;
        }
        let readable = access.readable(&callers.as_slice().first().cloned().unwrap_or_default())?;
        Some(Arc::new(readable.guarding_returning()))
    }

    /// Adds what this node's own file says to a write that another node has forwarded.
    pub(in crate::coordinator) fn amend(
        &self,
        payload: Vec<u8>,
        callers: &Callers,
    ) -> Result<Vec<u8>, Error> {
        let Some(access) = self.access.get() else { return Ok(payload) };
        if !access.may_have_grants(callers) && !codec::lacks_owner(&payload) {
            return Ok(payload);
        }
        let mut command = Command::from_payload(Payload::Owned(payload))
            .map_err(|it| Error::Request(it.to_string()))?;
        let Some(id) = &mut command.request else { return Ok(command.into_payload()) };
        let own = self.sender(&command.action, callers, id.is_from_client())?;
        let grants = match (own.grants, &id.sender.grants) {
            (Some(own), Some(other)) if own != *other => Some(Arc::new(own.intersection(other))),
            (own, other) => own.or_else(|| other.clone()),
        };
        id.sender = Sender { grants, owner: id.sender.owner.or(own.owner) };
        Ok(command.into_payload())
    }
}
