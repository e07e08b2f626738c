//! Tells `routing::inbound` which permission a call of another node needs, and turns a refusal into
//! the client's error. `grants` finds what a user's SQL may access, and `peer_users` rate-limits
//! and audits the users in whose name other nodes call. Any thread.
//!
//! The node that calls has already checked its own credentials file. The node that is called does
//! not rely on that: it derives the permission from the call alone.

pub(super) mod grants;
pub(super) mod peer_users;

use super::Error;
use super::activity::CancelTarget;
use super::messages::{ActivityRequest, FetchRequest, PeerRequest};
use ferrolite_base::auth::Operation;
use ferrolite_base::command::{Action, Command, DecodeError, Step};
use ferrolite_sql::session::kind;
use ferrolite_transport::net::CallError;
use ferrolite_transport::net::call::{Call, CallAnswer, CallFailure, FailureKind, WriteCall};

/// What the users in whose name a call is made must be permitted to do.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Needs {
    /// Nodes trust each other with it, or everybody may know the response.
    Nothing,
    /// The call has no user, and must come from a voter.
    Voter,
    Operation(Operation),
    /// The session checks each statement.
    PerStatement,
    /// The permission `activity`. A user for whom the other node vouches needs no password.
    Activity {
        is_vouched: bool,
    },
    ActivityOrExecute,
    /// The request only affects what was sent with the same credentials.
    SameCredentials,
}

/// The permission of each request. `is_voter` says whether the member of this name votes.
pub(super) fn needs(
    request: &PeerRequest,
    is_voter: impl Fn(&str) -> bool,
) -> Result<Needs, BadCall> {
    Ok(match request {
        PeerRequest::Plain(call) => plain_needs(call, is_voter)?,
        PeerRequest::Activity { request, is_vouched } => match request {
            ActivityRequest::List | ActivityRequest::Cancel(CancelTarget::Id(_)) => {
                Needs::Activity { is_vouched: *is_vouched }
            }
            ActivityRequest::Cancel(CancelTarget::OwnKey(_) | CancelTarget::KeyOnThisNode(_)) => {
                Needs::SameCredentials
            }
            // The asking node has found the write among those of the caller.
            ActivityRequest::CancelWrite(_) => Needs::ActivityOrExecute,
        },
        PeerRequest::Stop(Some(_)) => Needs::Voter,
        PeerRequest::Removable(_) => Needs::Operation(Operation::RemoveNode),
        // The transport takes these only from nodes of this cluster.
        PeerRequest::Fleet(_)
        | PeerRequest::Stop(None)
        | PeerRequest::Space(_)
        | PeerRequest::SpaceForLoad { .. }
        | PeerRequest::HasApplied { .. }
        | PeerRequest::Archived { .. }
        | PeerRequest::Users(_)
        | PeerRequest::Readiness => Needs::Nothing,
        // Nodes of other clusters may ask these too.
        PeerRequest::History(_)
        | PeerRequest::Links
        | PeerRequest::Probe(_)
        | PeerRequest::Reaped(_) => Needs::Nothing,
    })
}

fn plain_needs(call: &Call, is_voter: impl Fn(&str) -> bool) -> Result<Needs, BadCall> {
    Ok(Needs::Operation(match call {
        Call::Meta
        | Call::Extensions
        | Call::Readmit(_)
        | Call::Hash { .. }
        | Call::Digests { .. }
        | Call::Outvoted { .. }
        | Call::Fate { .. }
        | Call::Remind { .. }
        | Call::SendCopy { .. }
        | Call::ShortOfSpace => return Ok(Needs::Nothing),
        Call::Stream(_) => return Ok(Needs::PerStatement),
        // These only carry other requests, and have no permission to pass on.
        Call::Activity(_) | Call::History(_) => return Err(BadCall::Unknown),
        Call::Read(_) => Operation::Query,
        // A member that joins again keeps its vote. So a client that may only add read replicas
        // must not use the name of a voter.
        Call::Join(request) if request.voter || is_voter(&request.id) => Operation::Join,
        Call::Join(_) => Operation::JoinReadOnly,
        Call::Notify(_) | Call::Promise { .. } | Call::Formed { .. } => Operation::Join,
        Call::Remove { .. } | Call::ForceRemove { .. } => Operation::RemoveNode,
        Call::StepDown { .. } => Operation::StepDown,
        Call::Write(write) => write_operation(write)?,
        Call::ReadIndex { purpose, .. } => (*purpose).into(),
        Call::Turn { .. } | Call::HoldWriteLock { .. } | Call::StatementLock { .. } => {
            Operation::Execute
        }
        Call::Verify { .. } => Operation::Verify,
    }))
}

/// Who may make a fetch.
#[derive(Debug, PartialEq)]
pub(super) enum Fetcher {
    Voter,
    Leader,
    User(Operation),
}

pub(super) fn fetcher(request: FetchRequest<'_>) -> Fetcher {
    match request {
        FetchRequest::Backup(_) | FetchRequest::BackupNow(_) => Fetcher::User(Operation::Backup),
        // The leader has all data anyway.
        FetchRequest::Log(_) => Fetcher::Leader,
        // A stop has no user, and gets no data.
        FetchRequest::LastBackup(_) => Fetcher::Voter,
    }
}

/// Why a call is refused, whoever makes it.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadCall {
    #[error("unknown question")]
    Unknown,
    #[error("a forwarded write cannot be read: {0}")]
    Unreadable(DecodeError),
    #[error("a forwarded write is not a client request")]
    NotOfClient,
    #[error("a forwarded write carries no request id")]
    NoRequestId,
}

/// Bytes from another node go into the log only if every node can read them.
fn write_operation(write: &WriteCall) -> Result<Operation, BadCall> {
    let (command, steps) = Command::decode_apart(&write.payload).map_err(BadCall::Unreadable)?;
    // Other actions, such as the verdict of a divergence check, come only from the leader itself.
    let operation = of_action(&command.action).ok_or(BadCall::NotOfClient)?;
    let operation = if steps.has_reads() { Operation::Request } else { operation };
    command.request.map(|_| operation).ok_or(BadCall::NoRequestId)
}

/// The operation of a client's write; `None`: the action is never a client's.
pub(super) fn of_action(action: &Action) -> Option<Operation> {
    match action {
        Action::Execute(_) | Action::Reserve(_) => Some(Operation::Execute),
        Action::Request(_) => Some(Operation::Request),
        Action::Batch(batch) => Some(of_steps(&batch.steps)),
        Action::Commit(commit) => {
            let reads = commit.steps.view().has_reads();
            Some(if reads { Operation::Request } else { Operation::Execute })
        }
        Action::Script(_)
        | Action::LoadChunk(_)
        | Action::LoadCommit(_)
        | Action::LoadScript(_) => Some(Operation::Load),
        Action::Barrier
        | Action::Vacuum
        | Action::Optimize { .. }
        | Action::Hash
        | Action::Verdict { .. }
        | Action::Skip { .. }
        | Action::Decide(_)
        | Action::KeepChanges(_)
        | Action::UseExtensions(_)
        | Action::Configure(_)
        | Action::ChangesSent(_) => None,
    }
}

/// The operation of a log entry with these steps of a session.
pub(super) fn of_steps(steps: &[Step]) -> Operation {
    if kind::any_reads(steps) { Operation::Request } else { Operation::Execute }
}

/// Counts a request that is forwarded to the leader or, with `failed`, the failure of one.
pub(super) fn count_remote(operation: Operation, failed: bool) {
    use ferrolite_base::telemetry::vars::proxy;
    let (asked, lost) = match operation {
        Operation::Execute => (&proxy::REMOTE_EXECUTIONS, &proxy::REMOTE_EXECUTIONS_FAILED),
        Operation::Query => (&proxy::REMOTE_QUERIES, &proxy::REMOTE_QUERIES_FAILED),
        Operation::Request => (&proxy::REMOTE_REQUESTS, &proxy::REMOTE_REQUESTS_FAILED),
        _ => return,
    };
    if failed { lost.add(1) } else { asked.add(1) }
}

/// The client's error when another node reports that `operation` has failed.
pub(super) fn failed(failure: CallFailure, operation: Operation) -> Error {
    match failure.kind {
        FailureKind::Unauthorized => Error::Unauthorized(operation),
        FailureKind::NoSpace => Error::NoSpace(failure.text),
        FailureKind::Refused | FailureKind::Unknown | FailureKind::NotReady => {
            Error::Request(failure.text)
        }
    }
}

/// The client's error for any response of the leader other than the expected success.
pub(super) fn error_of(response: Result<CallAnswer, CallError>, operation: Operation) -> Error {
    match response {
        Ok(CallAnswer::NotLeader { .. }) => Error::NotLeader,
        Ok(CallAnswer::Failed(failure)) => failed(failure, operation),
        Ok(_) => Error::Request("unexpected type of response from the leader".into()),
        Err(error) => Error::Request(error.into_text()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::command::{LoadChunk, LoadCommit, Request, RequestId};
    use ferrolite_transport::net::call::{Candidate, JoinRequest, ReadLevel, ReadPurpose};
    use raft::{ClusterId, Incarnation, Index, Member, Membership, NodeId, Suffrage};

    fn needed(call: &Call) -> Option<Operation> {
        match plain_needs(call, |id| id == "voter").expect("nothing is wrong with it") {
            Needs::Nothing => None,
            Needs::Operation(operation) => Some(operation),
            other => panic!("{call:?} needs {other:?}"),
        }
    }

    #[test]
    fn requests_that_share_a_kind_of_call_have_their_own_permissions() {
        for (text, expected) in [
            (r#"["list",""]"#, Needs::Activity { is_vouched: false }),
            (r#"["cancel","a",true]"#, Needs::Activity { is_vouched: true }),
            (r#"["cancel key","00"]"#, Needs::SameCredentials),
            (r#"["cancel write","a",true]"#, Needs::ActivityOrExecute),
            (r#"["edges",""]"#, Needs::Nothing),
        ] {
            let call = Call::Activity(text.to_owned());
            assert!(plain_needs(&call, |_| true).is_err());
            assert_eq!(needs(&PeerRequest::decode(call).unwrap(), |_| true).unwrap(), expected);
        }
        for (text, expected) in [
            ("", Fetcher::User(Operation::Backup)),
            ("backup-now\n1", Fetcher::User(Operation::Backup)),
            ("backup-last\n1", Fetcher::Voter),
            ("log-segment\n", Fetcher::Leader),
        ] {
            assert_eq!(fetcher(FetchRequest::decode(text.as_bytes())), expected);
        }
    }

    fn join(id: &str, voter: bool) -> Call {
        let (id, address) = (id.to_owned(), "h:1".to_owned());
        Call::Join(JoinRequest { id, address, voter, incarnation: Incarnation(1), has_log: false })
    }

    fn write(action: Action, has_id: bool) -> Call {
        let request = has_id.then(|| RequestId::from_server([1; 16], Index(0)));
        Call::Write(WriteCall {
            payload: Command { unix_time_us: 0, seed: 0, request, action }.encode(),
        })
    }

    #[test]
    fn every_call_has_its_operation() {
        let id = || "x".to_owned();
        let read = |purpose| Call::ReadIndex { level: ReadLevel::Weak, purpose };
        let incarnation = Incarnation(1);
        let candidate =
            Candidate { id: id(), address: "h:1".to_owned(), incarnation, refused: Vec::new() };
        let founder = NodeId("x".into());
        let member = Member {
            id: founder.clone(),
            incarnation,
            suffrage: Suffrage::Voter,
            address: "h:1".into(),
        };
        let (cluster, membership) = (ClusterId(1), Membership::new(vec![member]).expect("valid"));
        for (call, expected) in [
            (Call::Meta, None),
            (Call::Hash { index: Index(1) }, None),
            (Call::SendCopy { id: id() }, None),
            (Call::ShortOfSpace, None),
            (Call::Extensions, None),
            (join("new", true), Some(Operation::Join)),
            (join("new", false), Some(Operation::JoinReadOnly)),
            (join("voter", false), Some(Operation::Join)),
            (Call::Notify(candidate), Some(Operation::Join)),
            (
                Call::Promise { founder, cluster, membership: membership.clone() },
                Some(Operation::Join),
            ),
            (Call::Formed { cluster, membership }, Some(Operation::Join)),
            (Call::Remove { id: id() }, Some(Operation::RemoveNode)),
            (Call::ForceRemove { id: id() }, Some(Operation::RemoveNode)),
            (Call::StepDown { target: None, wait: false }, Some(Operation::StepDown)),
            (Call::Verify { timeout: std::time::Duration::ZERO }, Some(Operation::Verify)),
            (read(ReadPurpose::Query), Some(Operation::Query)),
            (read(ReadPurpose::Request), Some(Operation::Request)),
            (read(ReadPurpose::Backup), Some(Operation::Backup)),
            (write(Action::Execute(Request::default()), true), Some(Operation::Execute)),
            (write(Action::Request(Request::default()), true), Some(Operation::Request)),
            (write(Action::Script(Request::default()), true), Some(Operation::Load)),
            (
                write(Action::LoadChunk(LoadChunk { load: 1, number: 0, bytes: vec![1] }), true),
                Some(Operation::Load),
            ),
            (
                write(
                    Action::LoadCommit(LoadCommit { load: 1, chunks: 1, bytes: 1, hash: [0; 32] }),
                    true,
                ),
                Some(Operation::Load),
            ),
        ] {
            assert_eq!(needed(&call), expected, "{call:?}");
        }
    }

    #[test]
    fn only_a_clients_write_with_an_id_goes_into_the_log() {
        let error =
            |call: &Call| plain_needs(call, |_| false).expect_err("it must not").to_string();
        assert_eq!(
            error(&write(Action::Vacuum, true)),
            "a forwarded write is not a client request"
        );
        let execute = Action::Execute(Request::default());
        assert_eq!(error(&write(execute, false)), "a forwarded write carries no request id");
        let junk = Call::Write(WriteCall { payload: vec![0xff; 3] });
        assert!(error(&junk).starts_with("a forwarded write cannot be read: "));
    }
}
