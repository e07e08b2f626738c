//! Random numbers from the operating system, for unique names and for seeds.
//!
//! SQL functions such as `random()` do not use them: every node must compute the same value, so
//! that their numbers come from a seed in the log entry (`sql::policy::random`).

use std::io;

/// `N` random bytes.
pub fn bytes<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    #[cfg(any(test, feature = "testing"))]
    if simulated::fill(&mut bytes) {
        return Ok(bytes);
    }
    getrandom::fill(&mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

pub fn u64() -> io::Result<u64> {
    bytes().map(u64::from_le_bytes)
}

pub fn u128() -> io::Result<u128> {
    bytes().map(u128::from_le_bytes)
}

/// The numbers that the simulator gives to its own thread.
#[cfg(any(test, feature = "testing"))]
pub mod simulated {
    use std::cell::RefCell;

    thread_local! {
        static STREAM: RefCell<Option<blake3::OutputReader>> = const { RefCell::new(None) };
    }

    pub fn seed(seed: Option<u64>) {
        STREAM
            .set(seed.map(|seed| blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof()));
    }

    pub(super) fn fill(bytes: &mut [u8]) -> bool {
        STREAM.with_borrow_mut(|stream| stream.as_mut().map(|it| it.fill(bytes)).is_some())
    }
}
