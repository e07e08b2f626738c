//! Random numbers from a seed. Every choice in a simulation comes from them, so the seed decides
//! the whole run.

use crate::clock::Random;

/// A generator; the same as in the replica.
pub(super) struct Chance {
    random: Random,
    is_steady: bool,
}

impl Chance {
    pub(super) fn new(seed: u64) -> Chance {
        Chance { random: Random::new(seed), is_steady: false }
    }

    /// Always chooses the middle: every delay is the average one, and nothing unlikely happens.
    /// Only `next` stays random.
    #[cfg(test)]
    pub(super) fn steady(seed: u64) -> Chance {
        Chance { is_steady: true, ..Chance::new(seed) }
    }

    pub(super) fn next(&mut self) -> u64 {
        self.random.next_u64()
    }

    /// A number from 0 to `bound - 1`. `bound` must not be 0.
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        if self.is_steady { bound / 2 } else { self.next() % bound }
    }

    /// A number from `low` to `high`, both included.
    pub(super) fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high - low + 1)
    }

    pub(super) fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }

    pub(super) fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len() as u64) as usize]
    }
}

/// Adds `value` to a hash (one step of FNV-1a on a word). It is used only to compare.
pub(super) fn mix(hash: u64, value: u64) -> u64 {
    (hash ^ value).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(23)
}

pub(super) fn mix_bytes(hash: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    let rest = rest.iter().fold(bytes.len() as u64, |sum, byte| (sum << 8) | u64::from(*byte));
    let hash = words.iter().fold(hash, |h, word| mix(h, u64::from_le_bytes(*word)));
    mix(hash, rest)
}
