//! The result digest: a cheap summary of what the writes have done. Replicas that have computed
//! other results have other digests, so they can be compared after every write.
//!
//! It exists from feature level 5 on, and is stored with the applied entry. From level 6 on it also
//! covers the written values (`sqlite::additions::written`). Rows that nobody writes need the
//! content hash (`hash`).

use ferrolite_base::command::FeatureLevel;
use ferrolite_sqlite::WriteHashes;
use raft::Index;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest {
    /// The entry at which it began anew: a divergence check, a load of a file, or new settings.
    /// Digests with different beginnings cannot be compared.
    pub since: Index,
    pub value: u64,
    /// From feature level 6 on: the XOR of the digests that have ended since the last load. So
    /// equal digests in between leave the difference between two replicas as it is.
    pub earlier: u64,
}

impl Digest {
    pub(crate) fn begin_at(since: Index) -> Digest {
        Digest { since, value: 0, earlier: 0 }
    }

    /// Ends this digest, and begins the next.
    pub(crate) fn begin_anew(&mut self, since: Index, level: FeatureLevel) {
        let earlier = if level.chains_digests() { self.earlier ^ self.value } else { 0 };
        *self = Digest { since, value: 0, earlier };
    }

    /// Chains the facts about one statement.
    pub(crate) fn add(&mut self, facts: [u64; 5]) {
        self.value = facts.into_iter().fold(self.value, chain);
    }

    /// Below feature level 6 it adds nothing, because no connection hashes its writes.
    pub(crate) fn add_written(&mut self, written: WriteHashes) {
        if written != WriteHashes::default() {
            self.value = chain(chain(self.value, written.rows), written.bookkeeping);
        }
    }

    /// `None`: they cannot be compared.
    pub fn agrees_with(self, other: Digest) -> Option<bool> {
        (self.since == other.since).then_some(self.value == other.value)
    }

    /// Gives the bytes, and how many of them are stored at this level.
    pub(crate) fn encode(self, level: FeatureLevel) -> ([u8; 24], usize) {
        let numbers = [self.since.0, self.value, self.earlier].map(u64::to_le_bytes);
        let bytes = std::array::from_fn(|at| numbers[at / 8][at % 8]);
        (bytes, if level.chains_digests() { 24 } else { 16 })
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Digest> {
        let number = |at: usize| bytes.as_chunks().0.get(at).copied().map(u64::from_le_bytes);
        Some(Digest {
            since: Index(number(0)?),
            value: number(1)?,
            earlier: number(2).unwrap_or(0),
        })
    }
}

/// The finalizer of SplitMix64. It is a bijection, so equal facts never hide an earlier difference.
pub(crate) fn chain(earlier: u64, fact: u64) -> u64 {
    let mut mixed = (earlier ^ fact).wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// The digest after one entry. In JSON it is `[index, since, value]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DigestAt {
    pub index: Index,
    pub digest: Digest,
}

impl DigestAt {
    pub fn to_json(readings: &[DigestAt]) -> serde_json::Value {
        let numbers = |it: &DigestAt| vec![it.index.0, it.digest.since.0, it.digest.value];
        readings.iter().map(numbers).collect()
    }

    pub fn from_json(readings: &serde_json::Value) -> Option<Vec<DigestAt>> {
        let reading = |it: &serde_json::Value| {
            let number = |at: usize| it.get(at)?.as_u64();
            let digest = Digest { since: Index(number(1)?), value: number(2)?, earlier: 0 };
            Some(DigestAt { index: Index(number(0)?), digest })
        };
        readings.as_array()?.iter().map(reading).collect()
    }
}
