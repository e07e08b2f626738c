//! Encodes the token with which a client continues a *stream*, an SQL session that spans requests.
//! It is a *baton* of libSQL's protocol Hrana, or the ID in `/db/transactions/ID`. The *holder* is
//! the node that keeps the session.
//!
//! ```text
//! ticket = kind u8, holder (8 bytes), id (16 bytes), details, check (8 bytes)
//! details of a baton = sequence u32, session state, and index u64 if a transaction is open
//! details of a transaction = index u64, and the byte 1
//! ```
//!
//! The highest bit of `kind` is `PRAGMA query_only`.
//!
//! The id is random, and it alone guards an open transaction. The check needs no secret, so that
//! every node can read a ticket: it only refuses damaged ones and those of another user. Whoever
//! forges a ticket gets at most a new session with their own permissions.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ferrolite_base::auth::Credentials;
use ferrolite_base::command::SessionState;
use ferrolite_replica::coordinator::routing::relay::NodeTag;
use raft::Index;

pub type StreamId = [u8; 16];

const CHECK_BYTES: usize = 8;
const BYTES_MAX: usize = 128;
const QUERY_ONLY: u8 = 0x80;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The ticket carries the stream's whole state, so any node can continue it at any time.
    Free = 1,
    /// The stream has a transaction or stored SQL, and only the holder continues it.
    Held = 2,
    /// A transaction of our own API. Its ticket never changes, and has no sequence and no state.
    Transaction = 3,
}

#[derive(Clone, Copy)]
pub(super) struct Ticket {
    pub kind: Kind,
    pub holder: NodeTag,
    pub id: StreamId,
    /// Rises with each request, so that a baton is used only once.
    pub sequence: u32,
    pub state: SessionState,
    pub is_query_only: bool,
    /// An index of the log that lies before the commit of the open transaction. 0: none is known.
    pub began_after: Index,
    /// Whether the commit's outcome is stored under [`Ticket::commit_name`], so that a retry finds
    /// it whatever idempotency key the client sends.
    pub has_own_verdict: bool,
}

impl Ticket {
    /// Names the commit that is sent with this ticket. A stream may have many.
    pub fn commit_name(&self) -> StreamId {
        (u128::from_le_bytes(self.id) ^ u128::from(self.sequence)).to_le_bytes()
    }

    pub fn encode(&self, user: &Credentials) -> String {
        let mut bytes = Vec::with_capacity(BYTES_MAX);
        bytes.push(self.kind as u8 | if self.is_query_only { QUERY_ONLY } else { 0 });
        bytes.extend_from_slice(&self.holder);
        bytes.extend_from_slice(&self.id);
        if self.kind == Kind::Transaction {
            bytes.extend_from_slice(&self.began_after.0.to_le_bytes());
            bytes.extend(self.has_own_verdict.then_some(1));
        } else {
            bytes.extend_from_slice(&self.sequence.to_le_bytes());
            bytes.extend_from_slice(&self.state.encode());
            if self.has_own_verdict {
                bytes.extend_from_slice(&self.began_after.0.to_le_bytes());
            }
        }
        bytes.extend_from_slice(&check(&bytes, user));
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Returns `None` if the text is malformed, or was issued to another user.
    pub fn decode(text: &str, user: &Credentials) -> Option<Ticket> {
        let mut bytes = [0; BYTES_MAX];
        let length = URL_SAFE_NO_PAD.decode_slice(text, &mut bytes).ok()?;
        let (content, claimed) = bytes[..length].split_last_chunk::<CHECK_BYTES>()?;
        if *claimed != check(content, user) {
            return None;
        }
        let (kind, rest) = content.split_first()?;
        let is_query_only = kind & QUERY_ONLY != 0;
        let kinds = [Kind::Free, Kind::Held, Kind::Transaction];
        let kind = kinds.into_iter().find(|known| *known as u8 == kind & !QUERY_ONLY)?;
        let (holder, rest) = rest.split_first_chunk()?;
        let (id, rest) = rest.split_first_chunk()?;
        let (sequence, state, index, has_own_verdict) = match kind {
            Kind::Transaction => {
                let (index, mark @ ([] | [1])) = rest.split_first_chunk()? else { return None };
                (0, SessionState::native(), u64::from_le_bytes(*index), !mark.is_empty())
            }
            Kind::Free | Kind::Held => {
                let (sequence, rest) = rest.split_first_chunk()?;
                let (state, rest) = rest.split_first_chunk()?;
                let index = if rest.is_empty() { [0; 8] } else { rest.try_into().ok()? };
                let sequence = u32::from_le_bytes(*sequence);
                let index = u64::from_le_bytes(index);
                (sequence, SessionState::decode(*state), index, !rest.is_empty())
            }
        };
        let began_after = Index(index);
        Some(Ticket {
            kind,
            holder: *holder,
            id: *id,
            sequence,
            state,
            is_query_only,
            began_after,
            has_own_verdict,
        })
    }
}

fn check(content: &[u8], user: &Credentials) -> [u8; CHECK_BYTES] {
    let hash = blake3::Hasher::new().update(content).update(user.username().as_bytes()).finalize();
    *hash.as_bytes().first_chunk().expect("a hash has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_ticket_of_the_same_user_is_read() {
        let user = |name: &str| Credentials::new(name.to_owned(), "secret".to_owned()).unwrap();
        for kind in [Kind::Free, Kind::Held, Kind::Transaction] {
            let state = SessionState::new(Some(true));
            let ticket = Ticket {
                kind,
                holder: [1; 8],
                id: [2; 16],
                sequence: 3,
                state,
                is_query_only: kind == Kind::Free,
                began_after: Index(4),
                has_own_verdict: true,
            };
            let text = ticket.encode(&user("ann"));
            let read = Ticket::decode(&text, &user("ann")).unwrap();
            assert_eq!((read.kind, read.holder, read.id), (kind, [1; 8], [2; 16]));
            assert_eq!(read.encode(&user("ann")), text);
            assert!(Ticket::decode(&text, &user("bob")).is_none());
            for at in 0..text.len() {
                let other = if &text[at..=at] == "A" { "B" } else { "A" };
                let changed = format!("{}{other}{}", &text[..at], &text[at + 1..]);
                assert!(Ticket::decode(&changed, &user("ann")).is_none(), "{changed}");
                assert!(Ticket::decode(&text[..at], &user("ann")).is_none());
            }
        }
    }
}
