//! The random numbers that SQL sees while an entry is applied: a ChaCha8 keystream keyed by (log
//! index, the entry's seed, number of the statement).
//!
//! The numbers are the same on every node, and one number reveals nothing about the others.
//! Source: Bernstein, "ChaCha, a variant of Salsa20" (2008); 8 rounds, 64-bit block counter.

use ferrolite_sqlite::scoped::Scoped;
use std::cell::RefCell;

const CONSTANTS: [u32; 4] = [0x6170_7865, 0x3320_646e, 0x7962_2d32, 0x6b20_6574];
const DOUBLE_ROUNDS: usize = 4;
const BLOCK_WORDS: usize = 16;

thread_local! {
    /// The generator of the statement that this thread runs.
    static GENERATOR: RefCell<Random> = const { RefCell::new(Random::new([0; 8])) };
}

/// The numbers of an entry before its first statement. No statement has this position.
pub(crate) fn scoped(index: u64, seed: u64) -> Scoped<Random> {
    Scoped::set(&GENERATOR, Random::for_statement(index, seed, u64::MAX))
}

/// Starts the random numbers of a statement.
pub(crate) fn restart(generator: Random) {
    GENERATOR.set(generator);
}

/// The next random number of the statement. SQLite calls it too, for a random rowid.
pub(crate) extern "C" fn draw() -> u64 {
    GENERATOR.with_borrow_mut(Random::next_u64)
}

/// The next random bytes of the statement.
pub(crate) fn fill(bytes: &mut [u8]) {
    GENERATOR.with_borrow_mut(|generator| generator.fill(bytes));
}

/// How many words the statement has drawn.
pub(crate) fn drawn() -> u64 {
    GENERATOR.with_borrow(Random::drawn)
}

pub struct Random {
    key: [u32; 8],
    block: [u32; BLOCK_WORDS],
    counter: u64,
    /// How many words of the block are used. A new generator computes nothing until it is asked for
    /// a number.
    used: usize,
}

impl Random {
    pub const fn new(key: [u32; 8]) -> Random {
        Random { key, block: [0; BLOCK_WORDS], counter: 0, used: BLOCK_WORDS }
    }

    /// The generator for one statement of one entry.
    pub fn for_statement(index: u64, seed: u64, statement: u64) -> Random {
        let mut key = [0; 8];
        for (slot, value) in [index, seed, statement].into_iter().enumerate() {
            key[2 * slot] = value as u32;
            key[2 * slot + 1] = (value >> 32) as u32;
        }
        Random::new(key)
    }

    /// How many words were drawn.
    pub fn drawn(&self) -> u64 {
        self.counter * BLOCK_WORDS as u64 + self.used as u64 - BLOCK_WORDS as u64
    }

    pub fn next_u64(&mut self) -> u64 {
        u64::from(self.next_u32()) | u64::from(self.next_u32()) << 32
    }

    pub fn fill(&mut self, bytes: &mut [u8]) {
        let (words, rest) = bytes.as_chunks_mut();
        for word in words {
            *word = self.next_u32().to_le_bytes();
        }
        if !rest.is_empty() {
            rest.copy_from_slice(&self.next_u32().to_le_bytes()[..rest.len()]);
        }
    }

    fn next_u32(&mut self) -> u32 {
        if self.used == BLOCK_WORDS {
            self.refill();
        }
        self.used += 1;
        self.block[self.used - 1]
    }

    fn refill(&mut self) {
        let mut start = [0; BLOCK_WORDS];
        start[..4].copy_from_slice(&CONSTANTS);
        start[4..12].copy_from_slice(&self.key);
        start[12] = self.counter as u32;
        start[13] = (self.counter >> 32) as u32;
        let mut state = start;
        for _ in 0..DOUBLE_ROUNDS {
            // The columns, then the diagonals.
            quarter_round(&mut state, 0, 4, 8, 12);
            quarter_round(&mut state, 1, 5, 9, 13);
            quarter_round(&mut state, 2, 6, 10, 14);
            quarter_round(&mut state, 3, 7, 11, 15);
            quarter_round(&mut state, 0, 5, 10, 15);
            quarter_round(&mut state, 1, 6, 11, 12);
            quarter_round(&mut state, 2, 7, 8, 13);
            quarter_round(&mut state, 3, 4, 9, 14);
        }
        for at in 0..BLOCK_WORDS {
            self.block[at] = state[at].wrapping_add(start[at]);
        }
        self.counter += 1;
        self.used = 0;
    }
}

/// Without a loop, which would be slow in a debug build: tests draw hundreds of megabytes.
#[inline(always)]
fn quarter_round(state: &mut [u32; BLOCK_WORDS], a: usize, b: usize, c: usize, d: usize) {
    state[a] = state[a].wrapping_add(state[b]);
    state[d] = (state[d] ^ state[a]).rotate_left(16);
    state[c] = state[c].wrapping_add(state[d]);
    state[b] = (state[b] ^ state[c]).rotate_left(12);
    state[a] = state[a].wrapping_add(state[b]);
    state[d] = (state[d] ^ state[a]).rotate_left(8);
    state[c] = state[c].wrapping_add(state[d]);
    state[b] = (state[b] ^ state[c]).rotate_left(7);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The published vector for ChaCha8, 256-bit zero key, zero nonce (first bytes of the
    /// keystream).
    #[test]
    fn the_keystream_is_chacha8() {
        let mut first = [0; 16];
        Random::new([0; 8]).fill(&mut first);
        assert_eq!(
            first,
            [
                0x3e, 0x00, 0xef, 0x2f, 0x89, 0x5f, 0x40, 0xd6, 0x7f, 0x5b, 0xb8, 0xe8, 0x1f, 0x09,
                0xa5, 0xa1
            ]
        );
    }

    #[test]
    fn each_statement_has_its_own_numbers() {
        let first = |i, s, n| Random::for_statement(i, s, n).next_u64();
        let all = [first(1, 2, 3), first(1, 2, 4), first(1, 3, 3), first(2, 2, 3), first(2, 1, 3)];
        for (at, value) in all.iter().enumerate() {
            assert!(!all[at + 1..].contains(value));
        }
        assert_eq!(first(1, 2, 3), first(1, 2, 3));
    }
}
