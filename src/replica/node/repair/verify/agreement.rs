//! Whether this follower's replica may serve a read in the leader's place. From feature level 6
//! on, the leader puts a [`Stamp`] on its response to a read index, and the follower compares it.
//!
//! A check begins the digest anew, but not the sum of the earlier ones (`Digest::earlier`), which
//! is in the database. So neither a check nor a restart hides a difference. Only equal content
//! hashes excuse it.
//!
//! A follower that differs has the leader run its reads. That is impossible in a transaction and
//! for a result above 8 MiB: such a read waits for `linearizable_timeout`, and then fails. Writes
//! that were not acknowledged when the read began are not verified.

use crate::node::NodeHandle;
use crate::node::state::shared::SharedState;
use ferrolite_base::sys::clock;
use ferrolite_base::sys::mutant::mutant;
use ferrolite_sql::integrity::digest::{Digest, DigestAt};
use ferrolite_transport::net::call::CallAnswer;
use ferrolite_transport::net::codec::{decode_answer, encode_answer};
use parking_lot::Mutex;
use raft::Index;
use std::time::Instant;

const STAMP_BYTES: usize = 40;

/// The leader's replica after the newest entry that it has applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    reading: DigestAt,
    /// See [`content`].
    content: Option<u64>,
}

/// The first bytes of the content hash where the digest began, if this replica has that hash.
fn content(state: &SharedState, digest: Digest) -> Option<u64> {
    let hash = state.copy.hashes.get(digest.since)?;
    Some(u64::from_le_bytes(*hash.first_chunk()?)).filter(|it| *it != 0)
}

impl Stamp {
    /// The follower must apply this entry before it can compare.
    pub fn index(&self) -> Index {
        self.reading.index
    }

    /// Puts the leader's stamp on a response. That is made afterwards, so that its term is not
    /// older than the stamp's entry.
    pub fn attach(node: &NodeHandle, make_response: impl FnOnce() -> CallAnswer) -> CallAnswer {
        let state = node.shared();
        let reading = state.digests.newest().filter(|_| node.stamps_reads());
        let Some(reading) = reading else { return make_response() };
        Stamp { reading, content: content(state, reading.digest) }.wrap(make_response())
    }

    fn wrap(self, response: CallAnswer) -> CallAnswer {
        let DigestAt { index, digest: Digest { since, value, earlier } } = self.reading;
        let numbers = [index.0, since.0, value, earlier, self.content.unwrap_or(0)];
        let mut bytes = Vec::with_capacity(2 * STAMP_BYTES);
        bytes.extend_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
        encode_answer(&response, &mut bytes).map_or(response, |()| CallAnswer::Stream(bytes))
    }

    /// The response inside, and its stamp. A response without one stays as it is.
    pub fn detach<E>(response: Result<CallAnswer, E>) -> (Result<CallAnswer, E>, Option<Stamp>) {
        let unwrap = |bytes: &[u8]| {
            let (stamp, inner) = bytes.split_first_chunk::<STAMP_BYTES>()?;
            let numbers: [[u8; 8]; 5] = stamp.as_chunks().0.try_into().ok()?;
            let [index, since, value, earlier, content] = numbers.map(u64::from_le_bytes);
            let digest = Digest { since: Index(since), value, earlier };
            let reading = DigestAt { index: Index(index), digest };
            let content = Some(content);
            let stamp = Stamp { reading, content: content.filter(|it| *it != 0) };
            Some((Ok(decode_answer(inner).ok()?), Some(stamp)))
        };
        match &response {
            Ok(CallAnswer::Stream(bytes)) => unwrap(bytes).unwrap_or((response, None)),
            _ => (response, None),
        }
    }
}

/// What the comparisons with stamps have shown.
#[derive(Default)]
pub struct Agreement(Mutex<AgreementState>);

#[derive(Default)]
struct AgreementState {
    /// The newest stamp that has agreed.
    agreed: Index,
    /// The first stamp that has differed since, and when the last one has.
    differs: Option<(Index, Instant)>,
    /// The check at which the content hashes differed. Digests do not see all differences.
    refuted: Option<Index>,
    /// By this the earlier digests differed when the content was equal. Later checks leave it as it
    /// is, so reads stay here while they run.
    excused: u64,
}

impl Agreement {
    /// Whether the replica is known to be like the leader's up to `index`.
    pub(crate) fn covers(&self, index: Index) -> bool {
        let agreement = self.0.lock();
        agreement.differs.is_none() && agreement.agreed >= index
    }

    /// When the replica was last seen to differ from a leader's, unless that is settled.
    pub(crate) fn differed_at(&self) -> Option<Instant> {
        self.0.lock().differs.map(|(_, at)| at)
    }

    pub(crate) fn differs(&self) -> bool {
        self.differed_at().is_some()
    }

    /// The check at `index` has found this replica right, or it was replaced there. If it differs
    /// in later entries, the next stamp shows that.
    pub(in crate::node) fn confirm(&self, index: Index) {
        let mut agreement = self.0.lock();
        agreement.differs = None;
        agreement.refuted.take_if(|at| *at <= index);
    }
}

impl SharedState {
    /// Call it when the entry of the stamp is applied. False: the replica differs, or it has no
    /// digest for that entry, as when it has started beyond it.
    pub(crate) fn agrees_with(&self, stamp: &Stamp) -> bool {
        let DigestAt { index, digest: theirs } = stamp.reading;
        let own = self.digests.at(index).filter(|own| own.since == theirs.since);
        let Some(own) = own.filter(|_| !self.copy.quarantine.is_on()) else { return false };
        let gap = own.earlier ^ theirs.earlier;
        let hashes = stamp.content.zip(content(self, own));
        let mut agreement = self.agreement.0.lock();
        match hashes.map(|(theirs, ours)| theirs == ours) {
            Some(true) => {
                agreement.excused = gap;
                agreement.refuted.take_if(|at| *at <= own.since);
            }
            Some(false) => agreement.refuted = agreement.refuted.max(Some(own.since)),
            None => {}
        }
        let began_alike = agreement.refuted.is_none()
            && (gap == 0 || gap == agreement.excused || mutant!("check_hides_a_difference"));
        if began_alike && own.value == theirs.value || mutant!("read_without_comparison") {
            agreement.agreed = agreement.agreed.max(index);
            agreement.differs.take_if(|(first, _)| *first <= index);
            return agreement.differs.is_none();
        }
        agreement.differs =
            Some((agreement.differs.map_or(index, |(first, _)| first), clock::now()));
        drop(agreement);
        // The leader compares a read replica only now and then.
        if own.value != theirs.value && self.replica_mismatch.is_news(index) {
            self.replica_mismatch.suspect(index, "the leader");
            self.result_mismatch.request_check(index);
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::{LogId, Term};

    fn digest(since: u64, value: u64, earlier: u64) -> Digest {
        Digest { since: Index(since), value, earlier }
    }

    fn stamp(index: u64, digest: Digest, content: Option<u8>) -> Stamp {
        let content = content.map(|byte| u64::from_le_bytes([byte; 8]));
        Stamp { reading: DigestAt { index: Index(index), digest }, content }
    }

    fn apply(state: &SharedState, index: u64, digest: Digest) {
        state.digests.extend([(LogId { index: Index(index), term: Term(1) }, digest)].into_iter());
    }

    #[test]
    fn a_stamp_travels_with_its_response() {
        let response = CallAnswer::Readable { term: Term(2), index: Index(9), logged: None };
        for content in [None, Some(7)] {
            let stamp = stamp(9, digest(3, 4, 5), content);
            let sent = Ok::<_, ()>(stamp.wrap(response.clone()));
            assert_eq!(Stamp::detach(sent), (Ok(response.clone()), Some(stamp)));
        }
        for plain in [response, CallAnswer::Stream(vec![1; 39]), CallAnswer::Stream(vec![1; 50])] {
            assert_eq!(Stamp::detach(Ok::<_, ()>(plain.clone())), (Ok(plain), None));
        }
    }

    #[test]
    fn an_older_stamp_does_not_outweigh_a_known_difference() {
        let state = SharedState::default();
        apply(&state, 5, digest(1, 50, 0));
        apply(&state, 6, digest(1, 60, 0));
        assert!(!state.agrees_with(&stamp(4, digest(1, 40, 0), None)), "it cannot compare");
        assert!(!state.agreement.differs() && state.replica_mismatch.alarm().is_none());
        assert!(state.agrees_with(&stamp(5, digest(1, 50, 0), None)), "it is ahead");
        assert!(!state.agrees_with(&stamp(6, digest(1, 61, 0), None)));
        assert!(!state.agrees_with(&stamp(5, digest(1, 50, 0), None)));
        assert!(!state.agreement.covers(Index(5)) && state.replica_mismatch.alarm().is_some());
    }

    #[test]
    fn content_hashes_outrank_the_earlier_digests_and_outlast_the_next_check() {
        for (gap, hash, agrees) in [(1, 7, true), (0, 8, false), (1, 8, false)] {
            let state = SharedState::default();
            apply(&state, 5, digest(5, 0, 16));
            state.copy.hashes.remember(Index(5), [7; 32]);
            assert_eq!(state.agrees_with(&stamp(5, digest(5, 0, 16 ^ gap), None)), gap == 0);
            assert_eq!(state.agrees_with(&stamp(5, digest(5, 0, 16 ^ gap), Some(hash))), agrees);
            apply(&state, 9, digest(9, 0, 32));
            assert_eq!(state.agrees_with(&stamp(9, digest(9, 0, 32 ^ gap), None)), agrees);
        }
    }
}
