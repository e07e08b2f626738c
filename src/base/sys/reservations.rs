//! Decides which large work may begin: the policy of `admission`, without threads and time.
//!
//! A request may reserve again while it holds memory: a large body can be a large read with a large
//! result. If all that hold memory wait for more, one of them exceeds the share.
//!
//! The first owner at each gate may borrow what the common share does not use. So one kind of work,
//! such as a long read, does not keep out the others.

use std::thread::ThreadId;

/// Workers that may wait at one gate, and at all. The other workers serve small requests.
const WAITERS_AT_GATE_MAX: usize = 48;
const WAITERS_MAX: usize = 56;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Owner {
    Client(u64),
    Thread(ThreadId),
}

/// The most that may be reserved in all, with a new claim.
#[derive(Clone, Copy)]
pub(super) struct Room {
    pub share: usize,
    /// If its owner is the first at its gate.
    pub first: usize,
    /// If nothing else is reserved, or all owners wait.
    pub alone: usize,
}

#[derive(Clone, Copy)]
pub(super) struct Claim {
    /// At most `at_once` claims of one gate are admitted.
    pub gate: usize,
    pub at_once: usize,
    /// That holds even if all owners wait.
    pub is_strict: bool,
    /// The holders may be waiting for its owner, so it waits for no older claim.
    pub is_urgent: bool,
    /// Its work cannot be refused, and frees memory. So the first owner at its gate needs no room.
    pub is_due: bool,
    pub owner: Owner,
    pub bytes: usize,
}

pub(super) struct Ledger {
    admitted: Vec<(u64, Claim)>,
    /// The oldest is first.
    waiting: Vec<(u64, Claim)>,
    last_id: u64,
}

impl Ledger {
    pub const fn new() -> Ledger {
        Ledger { admitted: Vec::new(), waiting: Vec::new(), last_id: 0 }
    }

    pub fn reserved_bytes(&self) -> usize {
        self.admitted.iter().fold(0, |sum, (_, claim)| sum.saturating_add(claim.bytes))
    }

    pub fn enqueue(&mut self, claim: Claim) -> u64 {
        self.last_id += 1;
        self.waiting.push((self.last_id, claim));
        self.last_id
    }

    pub fn remove(&mut self, id: u64) {
        self.admitted.retain(|entry| entry.0 != id);
        self.waiting.retain(|entry| entry.0 != id);
    }

    /// Whether too many wait for this claim to wait too.
    pub fn is_queue_full(&self, id: u64) -> bool {
        let gate = self.waiting[self.position(id)].1.gate;
        let at_gate = self.waiting.iter().filter(|(_, claim)| claim.gate == gate).count();
        at_gate > WAITERS_AT_GATE_MAX || self.waiting.len() > WAITERS_MAX
    }

    /// How many wait before this claim at its gate. If it cannot fit, its turn never comes.
    pub fn ahead(&self, id: u64, room: Room) -> usize {
        let at = self.position(id);
        let claim = &self.waiting[at].1;
        let older = self.waiting[..at].iter().filter(|(_, other)| other.gate == claim.gate);
        if claim.bytes > room.alone { usize::MAX } else { older.count() }
    }

    /// Admits a waiting claim, if it may begin now.
    pub fn admit(&mut self, id: u64, room: Room) -> bool {
        let at = self.position(id);
        let may_begin = self.may_begin(at, room);
        if may_begin {
            let (id, claim) = self.waiting.remove(at);
            debug_assert!(
                !(claim.is_strict && self.is_gate_full(&claim)),
                "a strict gate is never exceeded"
            );
            self.admitted.push((id, claim));
        }
        may_begin
    }

    fn position(&self, id: u64) -> usize {
        self.waiting.iter().position(|entry| entry.0 == id).expect("the claim waits")
    }

    fn may_begin(&self, at: usize, room: Room) -> bool {
        let claim = &self.waiting[at].1;
        let holders = || self.admitted.iter().filter(|it| it.1.bytes > 0).map(|it| it.1.owner);
        let waits = |owner| self.waiting.iter().any(|(_, other)| other.owner == owner);
        let is_holder = holders().any(|owner| owner == claim.owner);
        let reserved = self.reserved_bytes();
        let total = reserved.saturating_add(claim.bytes);
        if claim.is_due && self.is_first_at_gate(claim) {
            return true;
        }
        if is_holder && holders().all(waits) && total <= room.alone {
            return !(claim.is_strict && self.is_gate_full(claim));
        }
        if self.is_gate_full(claim) {
            return false;
        }
        // In order, or a stream of small claims would keep a large one out.
        let is_first = claim.is_urgent || self.is_first_at_gate(claim);
        let is_ahead = |(_, older): &(u64, Claim)| {
            older.bytes > 0
                && older.bytes <= room.alone
                && !self.is_gate_full(older)
                && (!is_first || self.is_first_at_gate(older))
        };
        let is_next = is_holder || claim.is_urgent || !self.waiting[..at].iter().any(is_ahead);
        let bytes_max = match reserved {
            0 => room.alone,
            _ if is_first => room.first,
            _ => room.share,
        };
        claim.bytes == 0 || is_next && total <= bytes_max
    }

    fn is_first_at_gate(&self, claim: &Claim) -> bool {
        let mut at_gate = self.admitted.iter().filter(|(_, other)| other.gate == claim.gate);
        at_gate.all(|(_, other)| other.bytes == 0 || other.owner == claim.owner)
    }

    fn is_gate_full(&self, claim: &Claim) -> bool {
        self.admitted.iter().filter(|(_, other)| other.gate == claim.gate).count() >= claim.at_once
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARE: Room = Room { share: 100, first: 200, alone: usize::MAX };

    fn data(client: u64, bytes: usize) -> Claim {
        let owner = Owner::Client(client);
        Claim {
            gate: 1,
            at_once: 9,
            is_strict: false,
            is_urgent: false,
            is_due: false,
            owner,
            bytes,
        }
    }

    fn read(client: u64, bytes: usize) -> Claim {
        Claim { gate: 2, at_once: 1, is_strict: true, ..data(client, bytes) }
    }

    impl Ledger {
        fn ask(&mut self, claim: Claim, is_admitted: bool) -> u64 {
            let id = self.enqueue(claim);
            assert_eq!(self.admit(id, SHARE), is_admitted);
            id
        }
    }

    #[test]
    fn a_claim_above_the_share_runs_alone_and_is_not_overtaken() {
        let mut ledger = Ledger::new();
        let first = ledger.ask(data(1, 10), true);
        let huge = ledger.ask(data(2, 500), false);
        let late = ledger.ask(data(3, 10), false);
        assert_eq!([huge, late].map(|id| ledger.ahead(id, SHARE)), [0, 1]);
        assert_eq!(ledger.ahead(huge, Room { alone: 499, ..SHARE }), usize::MAX);
        ledger.remove(first);
        assert!(!ledger.admit(late, SHARE) && ledger.admit(huge, SHARE));
        assert!(!ledger.admit(late, SHARE));
        ledger.remove(huge);
        assert!(ledger.admit(late, SHARE));
    }

    #[test]
    fn lasting_memory_keeps_out_what_does_not_fit_except_for_one_owner_of_due_work() {
        const TIGHT: Room = Room { share: 10, first: 10, alone: 20 };
        let mut ledger = Ledger::new();
        let mut is_admitted = |claim| {
            let id = ledger.enqueue(claim);
            ledger.admit(id, TIGHT)
        };
        assert!(!is_admitted(data(1, 21)));
        assert!(is_admitted(data(2, 20)), "a claim that cannot fit holds up no other");
        assert!(!is_admitted(data(2, 1)));
        let due = |client| Claim { gate: 3, is_urgent: true, is_due: true, ..data(client, 50) };
        assert!(is_admitted(due(3)) && is_admitted(due(3)) && !is_admitted(due(4)));
    }

    #[test]
    fn reads_that_wait_for_a_read_do_not_hold_up_other_work() {
        let mut ledger = Ledger::new();
        ledger.ask(read(1, 80), true);
        ledger.ask(read(2, 80), false);
        ledger.ask(data(3, 20), true);
        ledger.ask(data(4, 1), false);
    }

    #[test]
    fn a_long_read_keeps_out_neither_bodies_nor_results() {
        let mut ledger = Ledger::new();
        ledger.ask(read(1, 81), true);
        ledger.ask(data(2, 35), true);
        ledger.ask(data(3, 35), false);
        let result = |bytes| Claim { gate: 3, ..data(4, bytes) };
        ledger.ask(result(40), true);
        ledger.ask(result(20), true);
        ledger.ask(Claim { gate: 4, ..data(5, 25) }, false);
    }

    #[test]
    fn a_transaction_passes_the_writes_that_wait_for_it() {
        let mut ledger = Ledger::new();
        ledger.ask(data(1, 100), true);
        ledger.ask(read(2, 500), false);
        let urgent = |client| Claim { gate: 3, is_urgent: true, ..data(client, 40) };
        ledger.ask(urgent(3), true);
        ledger.ask(urgent(4), true);
        ledger.ask(urgent(5), false);
    }

    #[test]
    fn owners_that_wait_for_each_other_go_on_one_at_a_time() {
        let mut ledger = Ledger::new();
        ledger.ask(read(1, 80), true);
        ledger.ask(data(2, 20), true);
        let result = ledger.ask(data(1, 20), false);
        let second_read = ledger.ask(read(2, 80), false);
        assert!(ledger.admit(result, SHARE) && !ledger.admit(second_read, SHARE));
        assert_eq!(ledger.reserved_bytes(), 120);
    }
}
