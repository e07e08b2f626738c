//! The id that makes a retried request apply only once. It travels in the log entry, and the
//! applier stores the outcome under its key. The key comes from the client (`Idempotency-Key`),
//! from a forwarding node, or from an edge replica's outbox of pending writes.

use super::bytes::Input;
use super::outbox::OutboxId;
use super::{Action, Batch, DecodeError, Grants, LoadCommit, LoadScript, SessionState, codec};
use byteorder::{ByteOrder, LE};
use raft::Index;
use std::sync::Arc;

/// Most bytes of a key from a client (`Idempotency-Key`).
pub const CLIENT_KEY_BYTES_MAX: usize = KEY_BYTES_MAX - 1;
/// Most bytes of a key, including the byte for its kind.
const KEY_BYTES_MAX: usize = 256;
/// A key has its kind and at least one more byte.
const KEY_BYTES_MIN: usize = 2;

/// The key is a random number from a node that forwarded the request.
const KIND_SERVER: u8 = 1;
/// The key is from a client. Because of the kind, it is never equal to a key from a node.
const KIND_CLIENT: u8 = 2;
/// The key is an [`OutboxId`] (feature level 7).
const KIND_OUTBOX: u8 = 3;

/// The flags of a command: a request id follows, then its owner, then its grants.
const FLAG_ID: u8 = 1;
const FLAG_OWNER: u8 = 2;
const FLAG_GRANTS: u8 = 4;
/// The key is short-lived (feature level 6).
const FLAG_SHORT: u8 = 8;

/// How long a client's key is kept (`Idempotency-Key-Lifetime`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lifetime {
    #[default]
    Long,
    /// Only for minutes, outside the budget.
    Short,
    /// Like `Short`, for a retry that comes so late that its key may have expired.
    Spent,
}

/// Precedes a transaction's id in a key. Clients cannot forge it: a header has no line break.
const TRANSACTION_INFIX: &[u8] = b"\ntransaction ";
type TransactionId = [u8; 16];

/// The key of a transaction's commit from feature level 5 on. The outcome is stored under the
/// transaction's id, which no other request can use. `client_key`, which may be empty, only keeps a
/// second transaction with the same key from committing.
pub fn commit_key(client_key: &[u8], transaction: &TransactionId) -> Box<[u8]> {
    [client_key, TRANSACTION_INFIX, transaction].concat().into()
}

/// The response to a request whose id is older than the stored ones.
pub const TEXT_EXPIRED: &str = "outcome unknown: the time to ask again has passed, and the request was not applied a second time";

pub fn is_expired(text: &str) -> bool {
    text == TEXT_EXPIRED
}

/// The id of a request. If two requests have the same key, the second is a repetition of the first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestId {
    /// The kind, then the bytes from the client or the node; 2 to 256 bytes together.
    key: Box<[u8]>,
    /// No entry up to this index has this id. It is an applied or committed index that was known
    /// when the id was created. Nodes store ids only for some time: if the stored ids do not reach
    /// back to this index, the request may be a repetition, and is refused instead of applied. 0 if
    /// no index was known; then a repetition is found only while its id is stored.
    pub issued_after: Index,
    /// Hash of the action. If a second request has the same key but another action, it is refused,
    /// because the stored outcome is not its own.
    pub fingerprint: u64,
    pub sender: Sender,
    /// The key is kept only for minutes, outside the budget. The flag is not part of the key.
    pub is_short_lived: bool,
}

/// The client's identity and rights (feature level 5), so that a replay needs no credentials file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sender {
    /// Identifies the user who has chosen the key. No other user gets the stored outcome.
    pub owner: Option<u64>,
    /// `None`: the client may run every statement.
    pub grants: Option<Arc<Grants>>,
}

/// Why a client's key is not valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("the idempotency key is empty")]
    Empty,
    /// Longer than [`CLIENT_KEY_BYTES_MAX`].
    #[error("the idempotency key has {bytes} bytes, at most {CLIENT_KEY_BYTES_MAX} are allowed")]
    TooLong { bytes: usize },
}

impl RequestId {
    /// The fingerprint of a request that only asks for the outcome under its key, whatever it was.
    pub const ASKS: u64 = u64::MAX - 1;

    /// The id of a request for which the client chose the key.
    pub fn from_client(
        key: &[u8],
        issued_after: Index,
        action: &Action,
    ) -> Result<RequestId, KeyError> {
        match key.len() {
            0 => Err(KeyError::Empty),
            bytes if bytes > CLIENT_KEY_BYTES_MAX => Err(KeyError::TooLong { bytes }),
            _ => Ok(RequestId::new(
                [&[KIND_CLIENT], key].concat(),
                issued_after,
                fingerprint(action),
            )),
        }
    }

    pub fn kept_for(self, lifetime: Lifetime) -> RequestId {
        // A nonzero index keeps a late retry, whose key may have expired, from counting as new.
        let issued_after = self.issued_after.max(Index(u64::from(lifetime == Lifetime::Spent)));
        RequestId { issued_after, is_short_lived: lifetime != Lifetime::Long, ..self }
    }

    /// The id of a request that this node forwards. `random` comes from the operating system, so no
    /// other request has this key, and the action need not be hashed.
    pub fn from_server(random: [u8; 16], issued_after: Index) -> RequestId {
        RequestId::new([&[KIND_SERVER][..], &random].concat(), issued_after, 0)
    }

    /// The id of a write from the outbox of an edge replica. It never expires.
    pub fn from_outbox(id: &OutboxId, action: &Action) -> RequestId {
        let mut key = vec![KIND_OUTBOX];
        id.encode(&mut key);
        RequestId::new(key, Index(0), fingerprint(action))
    }

    fn new(key: Vec<u8>, issued_after: Index, fingerprint: u64) -> RequestId {
        let key = key.into();
        let sender = Sender::default();
        RequestId { key, issued_after, fingerprint, sender, is_short_lived: false }
    }

    pub fn sent_by(self, sender: Sender) -> RequestId {
        RequestId { sender, ..self }
    }

    /// The key, beginning with its kind.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// Splits a [`commit_key`] into the transaction's id and the client's. `None`: it lacks either.
    pub fn split(&self) -> Option<(RequestId, RequestId)> {
        let at =
            self.key.len().checked_sub(TRANSACTION_INFIX.len() + size_of::<TransactionId>())?;
        let (of_client, name) = self.key.split_at(at);
        (at >= KEY_BYTES_MIN && name.starts_with(TRANSACTION_INFIX)).then(|| {
            let with_key = |key| RequestId { key, sender: self.sender.clone(), ..*self };
            (with_key([&[KIND_CLIENT], name].concat().into()), with_key(of_client.into()))
        })
    }

    pub fn outbox(&self) -> Option<OutboxId> {
        OutboxId::decode(self.key.strip_prefix(&[KIND_OUTBOX])?)
    }

    /// Whether a client chose the key.
    pub fn is_from_client(&self) -> bool {
        RequestId::is_client_key(&self.key)
    }

    /// Whether a client chose `key`, which begins with its kind.
    pub fn is_client_key(key: &[u8]) -> bool {
        key.first() == Some(&KIND_CLIENT)
    }

    /// Writes the command's flags byte, and then the id.
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let Sender { owner, grants } = &self.sender;
        let of_sender =
            owner.map_or(0, |_| FLAG_OWNER) | grants.as_ref().map_or(0, |_| FLAG_GRANTS);
        out.push(FLAG_ID | of_sender | if self.is_short_lived { FLAG_SHORT } else { 0 });
        let length = u16::try_from(self.key.len()).expect("a key is short");
        out.extend_from_slice(&length.to_le_bytes());
        out.extend_from_slice(&self.key);
        out.extend_from_slice(&self.issued_after.0.to_le_bytes());
        out.extend_from_slice(&self.fingerprint.to_le_bytes());
        if let Some(owner) = owner {
            out.extend_from_slice(&owner.to_le_bytes());
        }
        if let Some(grants) = grants {
            grants.encode(out);
        }
    }

    /// Reads the flags of a command, and the id that they announce.
    pub(super) fn decode(input: &mut Input<'_>) -> Result<Option<RequestId>, DecodeError> {
        let flags = match input.u8()? {
            0 => return Ok(None),
            flags if flags & !(FLAG_OWNER | FLAG_GRANTS | FLAG_SHORT) == FLAG_ID => flags,
            flags => return Err(DecodeError::Tag(flags)),
        };
        let length = usize::from(input.u16()?);
        let key = input.take(length)?;
        if !(KEY_BYTES_MIN..=KEY_BYTES_MAX).contains(&length) {
            return Err(DecodeError::Length(length));
        }
        match key[0] {
            KIND_SERVER | KIND_CLIENT => {}
            KIND_OUTBOX if OutboxId::decode(&key[1..]).is_some() => {}
            kind => return Err(DecodeError::Tag(kind)),
        }
        let issued_after = Index(input.u64()?);
        let fingerprint = input.u64()?;
        let owner = (flags & FLAG_OWNER != 0).then(|| input.u64()).transpose()?;
        let grants = (flags & FLAG_GRANTS != 0).then(|| Grants::decode(input)).transpose()?;
        let sender = Sender { owner, grants: grants.map(Arc::new) };
        let is_short_lived = flags & FLAG_SHORT != 0;
        Ok(Some(RequestId { key: key.into(), issued_after, fingerprint, sender, is_short_lived }))
    }
}

/// Hash of what an action does. The limit of steps (`db_timeout`), strictness, the state of a
/// session and the random number of a load are left out, because they may differ when a client
/// repeats the request.
fn fingerprint(action: &Action) -> u64 {
    let bytes = match action {
        Action::Execute(request) | Action::Request(request) | Action::Script(request) => {
            codec::request_bytes(action, request)
        }
        Action::LoadCommit(commit) => {
            codec::action_bytes(&Action::LoadCommit(LoadCommit { load: 0, ..commit.clone() }))
        }
        Action::LoadScript(script) => {
            let parts = LoadCommit { load: 0, ..script.parts.clone() };
            codec::action_bytes(&Action::LoadScript(LoadScript { parts, vm_steps_max: 0 }))
        }
        Action::Batch(batch) if batch.is_outcome_query() => return RequestId::ASKS,
        Action::Batch(batch) => {
            let state = SessionState::default();
            codec::action_bytes(&Action::Batch(Batch { vm_steps_max: 0, state, ..batch.clone() }))
        }
        _ => codec::action_bytes(action),
    };
    let hash = blake3::hash(&bytes);
    LE::read_u64(hash.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Request, Statement};

    fn action(sql: &str, vm_steps_max: u64) -> Action {
        let statements = vec![Statement { sql: sql.to_owned(), parameters: Vec::new() }];
        Action::Execute(Request { statements, vm_steps_max, ..Request::default() })
    }

    #[test]
    fn a_strict_request_has_the_fingerprint_of_what_its_client_has_sent() {
        for (transaction, as_transaction) in [(false, false), (false, true), (true, true)] {
            let Action::Execute(request) = action("SELECT 1", 0) else { unreachable!() };
            let mut request = Request { transaction, ..request };
            let sent = fingerprint(&Action::Execute(request.clone()));
            crate::command::strict::add_header(&mut request, as_transaction);
            assert_eq!(request.transaction, as_transaction);
            assert_eq!(fingerprint(&Action::Execute(request)), sent);
        }
    }

    #[test]
    fn the_fingerprint_is_that_of_the_request_without_a_limit_of_steps() {
        let hash = blake3::hash(&codec::action_bytes(&action("SELECT 1", 0)));
        let found = fingerprint(&action("SELECT 1", u64::MAX));
        assert_eq!(found.to_le_bytes(), hash.as_bytes()[..8]);
    }

    #[test]
    fn a_client_key_is_never_equal_to_a_node_key() {
        let action = action("SELECT 1", 0);
        let random = [5; 16];
        let node = RequestId::from_server(random, Index(1));
        let client = RequestId::from_client(&random, Index(1), &action).unwrap();
        assert_ne!(node.key(), client.key());
        assert!(client.is_from_client() && !node.is_from_client());
    }

    #[test]
    fn a_client_key_has_1_to_255_bytes() {
        let action = action("SELECT 1", 0);
        let of = |length| {
            RequestId::from_client(&vec![1; length], Index(0), &action).map(|id| id.key().len())
        };
        assert_eq!(of(0), Err(KeyError::Empty));
        assert_eq!(of(1), Ok(2));
        assert_eq!(of(255), Ok(256));
        assert_eq!(of(256), Err(KeyError::TooLong { bytes: 256 }));
    }

    #[test]
    fn the_fingerprint_ignores_limits_and_load_numbers_and_never_changes() {
        let of =
            |action: &Action| RequestId::from_client(b"k", Index(0), action).unwrap().fingerprint;
        assert_eq!(of(&action("SELECT 1", 0)), of(&action("SELECT 1", 99)));
        assert_ne!(of(&action("SELECT 1", 0)), of(&action("SELECT 2", 0)));
        let Action::Execute(request) = action("SELECT 1", 0) else { unreachable!() };
        assert_ne!(of(&Action::Execute(request.clone())), of(&Action::Request(request)));
        let commit =
            |load, bytes| Action::LoadCommit(LoadCommit { load, chunks: 1, bytes, hash: [1; 32] });
        assert_eq!(of(&commit(1, 512)), of(&commit(2, 512)));
        assert_ne!(of(&commit(1, 512)), of(&commit(1, 1024)));
        // Fingerprints are stored in logs and databases, so that they must be the same in every
        // version.
        assert_eq!(of(&Action::Vacuum), FINGERPRINT_OF_VACUUM);
    }

    const FINGERPRINT_OF_VACUUM: u64 = 11_888_716_034_176_858_124;
}
