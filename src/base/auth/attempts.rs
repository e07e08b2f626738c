//! Slows down whoever guesses passwords.
//!
//! Each address has some wrong guesses for free, and then one more in each [`INTERVAL`]. Until
//! then, its further guesses are refused without checking the password. Who is known to have the
//! right password is not asked here at all (`cache`), so that a guesser cannot lock out the other
//! users behind the same address.
//!
//! The names of users are divided into a few groups, and each group has its own account. So a
//! guesser for one name hinders the first login of few others. Names that do not exist are treated
//! in the same way, which says nothing about the users in the file.

use crate::telemetry::audit::{Line, User};
use byteorder::{ByteOrder, LE};
use parking_lot::Mutex;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Wrong guesses that are free.
const FREE_MAX: u32 = 10;
/// The time after which one more guess is free.
const INTERVAL: Duration = Duration::from_secs(10);
const GROUPS: u8 = 16;
/// Number of accounts. Two that need the same slot drive each other out, so that a flood from many
/// addresses locks out nobody.
const SLOTS: usize = 1024;

/// The address of a client, as far as it identifies one: a customer of a provider has a whole /64
/// of IPv6.
#[derive(Clone, Copy, Debug, Eq)]
pub struct Origin {
    network: [u8; 16],
    address: IpAddr,
    /// The credentials come through the node at this address.
    is_node: bool,
}

impl PartialEq for Origin {
    fn eq(&self, other: &Origin) -> bool {
        (self.network, self.is_node) == (other.network, other.is_node)
    }
}

impl Origin {
    pub fn new(address: IpAddr) -> Origin {
        let mut bytes = match address {
            IpAddr::V4(v4) => v4.to_ipv6_mapped().octets(),
            IpAddr::V6(v6) => v6.octets(),
        };
        if address.to_canonical().is_ipv6() {
            bytes[8..].fill(0);
        }
        Origin { network: bytes, address, is_node: false }
    }

    pub fn of_node(address: IpAddr) -> Origin {
        Origin { is_node: true, ..Origin::new(address) }
    }

    pub(super) fn is_node(self) -> bool {
        self.is_node
    }

    pub(super) fn audit(self, event: &'static str, user: User<'_>) -> Line {
        let line = Line::new(event, user, Some(self.address));
        if self.is_node { line.word("via", "node") } else { line }
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.network
    }
}

/// The wrong guesses of all addresses.
pub struct Attempts {
    key: [u8; blake3::KEY_LEN],
    slots: Mutex<Vec<Account>>,
}

/// The wrong guesses of one address for one group of names.
#[derive(Clone, Copy)]
struct Account {
    /// Whose account it is.
    owner: u64,
    /// When all guesses are forgotten. Each one moves it by [`INTERVAL`].
    settled: Instant,
}

impl Attempts {
    /// `key`: secret and random, so that nobody can choose their slot.
    pub fn new(key: [u8; blake3::KEY_LEN], now: Instant) -> Attempts {
        Attempts { key, slots: Mutex::new(vec![Account { owner: 0, settled: now }; SLOTS]) }
    }

    /// Whether `origin` may guess the password of `username` now. Else returns how long it must
    /// wait.
    pub fn wait(&self, origin: Origin, username: &str, now: Instant) -> Option<Duration> {
        let (slot, owner) = self.account(origin, username);
        let account = self.slots.lock()[slot];
        let debt = account.settled.saturating_duration_since(now);
        let wait = debt.saturating_sub(INTERVAL * (FREE_MAX - 1));
        (account.owner == owner && !wait.is_zero()).then_some(wait)
    }

    /// Counts a wrong guess.
    pub fn failed(&self, origin: Origin, username: &str, now: Instant) {
        let (slot, owner) = self.account(origin, username);
        let account = &mut self.slots.lock()[slot];
        let begin = if account.owner == owner { account.settled.max(now) } else { now };
        // Guesses that were checked at the same time may exceed the limit.
        let settled = (begin + INTERVAL).min(now + INTERVAL * FREE_MAX);
        *account = Account { owner, settled };
    }

    fn account(&self, origin: Origin, username: &str) -> (usize, u64) {
        let group = blake3::keyed_hash(&self.key, username.as_bytes()).as_bytes()[0] % GROUPS;
        let mut hasher = blake3::Hasher::new_keyed(&self.key);
        let hash = hasher.update(origin.as_bytes()).update(&[group]).finalize();
        let owner = LE::read_u64(hash.as_bytes());
        (owner as usize % SLOTS, owner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(text: &str) -> Origin {
        Origin::new(text.parse().expect(text))
    }

    #[test]
    fn an_address_is_one_machine_or_one_network() {
        for (one, other, are_same) in [
            ("10.0.0.1", "10.0.0.1", true),
            ("10.0.0.1", "10.0.0.2", false),
            ("10.0.0.1", "::ffff:10.0.0.1", true),
            ("::ffff:10.0.0.1", "::ffff:10.0.0.2", false),
            ("2001:db8:1:2::1", "2001:db8:1:2:ffff::9", true),
            ("2001:db8:1:2::1", "2001:db8:1:3::1", false),
        ] {
            assert_eq!(origin(one) == origin(other), are_same, "{one} {other}");
        }
    }

    #[test]
    fn guesses_are_free_first_and_then_slow() {
        let now = Instant::now();
        let attempts = Attempts::new([1; 32], now);
        let (guesser, other) = (origin("10.0.0.1"), origin("10.0.0.2"));
        for _ in 0..FREE_MAX {
            assert_eq!(attempts.wait(guesser, "bob", now), None);
            attempts.failed(guesser, "bob", now);
        }
        assert_eq!(attempts.wait(guesser, "bob", now), Some(INTERVAL));
        assert_eq!(attempts.wait(other, "bob", now), None);
        let groups: Vec<_> =
            (0..200).filter(|n| attempts.wait(guesser, &format!("u{n}"), now).is_some()).collect();
        assert!((1..60).contains(&groups.len()), "{} of 200 names are slow", groups.len());

        // However many were checked at the same time, the account is settled after a while.
        for _ in 0..1000 {
            attempts.failed(guesser, "bob", now);
        }
        assert_eq!(attempts.wait(guesser, "bob", now + INTERVAL), None);
        attempts.failed(guesser, "bob", now + INTERVAL);
        assert_eq!(attempts.wait(guesser, "bob", now + INTERVAL), Some(INTERVAL));
        assert_eq!(attempts.wait(guesser, "bob", now + 2 * INTERVAL * FREE_MAX), None);
    }

    #[test]
    fn many_addresses_lock_out_nobody() {
        let now = Instant::now();
        let attempts = Attempts::new([2; 32], now);
        for n in 0..100_000_u32 {
            attempts.failed(Origin::new(IpAddr::V4(n.into())), "bob", now);
        }
        let free = (0..100_u32).filter(|n| {
            attempts.wait(Origin::new(IpAddr::V4((n + 1_000_000).into())), "bob", now).is_none()
        });
        assert_eq!(free.count(), 100);
    }
}
