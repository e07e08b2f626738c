//! One replica for tests that send the messages themselves and decide when the disk finishes.
#![allow(dead_code)]

use raft::*;
use std::sync::Arc;

/// Replica n0 of the voters n0, n1 and n2, with what it has returned.
pub struct Solo {
    pub replica: Replica,
    pub messages: Vec<Envelope>,
    pub committed: Vec<LogId>,
    pub log: Vec<Entry>,
    pub hard: HardState,
    pub readable: Vec<(ReadToken, Index)>,
    pub failed_reads: Vec<ReadToken>,
    pub alarms: Vec<Alarm>,
    /// Its last contacts, as "id address".
    pub contacts: Vec<String>,
    pub transfer_failed: Option<NodeId>,
    pub waiting: Vec<(u64, LogId)>,
    pub disk_works: bool,
}

pub fn node_id(at: usize) -> NodeId {
    NodeId(format!("n{at}").into())
}

pub fn member(at: usize, incarnation: u64, suffrage: Suffrage) -> Member {
    let address = format!("n{at}:4002").into();
    Member { id: node_id(at), incarnation: Incarnation(incarnation), suffrage, address }
}

fn incarnation(at: usize) -> u64 {
    100 + at as u64
}

/// Short times and small limits, so that the tests reach every limit.
pub fn test_config(at: usize, seed: u64) -> Config {
    let mut config = Config::new(
        node_id(at),
        Incarnation(incarnation(at)),
        seed.wrapping_mul(31).wrapping_add(at as u64),
    );
    config.timing = Timing {
        heartbeat_interval_ms: 20,
        election_timeout_ms: 100,
        leader_lease_ms: 80,
        disk_stall_ms: 150,
        commit_notify_ms: 5,
    };
    config.limits.batch_bytes_max = 600;
    config.limits.in_flight_bytes_max = 1800;
    config.limits.uncommitted_bytes_max = 6000;
    config.limits.unapplied_bytes_max = 1500;
    config.limits.tail_bytes_max = 4000;
    config
}

pub fn payload(text: &str) -> Arc<[u8]> {
    text.as_bytes().into()
}

pub fn id(term: u64, index: u64) -> LogId {
    LogId { term: Term(term), index: Index(index) }
}

pub fn entry(term: u64, index: u64) -> Entry {
    Entry {
        id: id(term, index),
        kind: EntryKind::Command,
        payload: payload(&format!("{term}/{index}")),
    }
}

pub fn config() -> Config {
    test_config(0, 5)
}

impl Solo {
    /// A replica whose log has these terms, with a saved term and nothing applied.
    pub fn new(terms: &[u64], term: u64) -> Solo {
        Solo::of(
            terms,
            term,
            (0..3).map(|at| member(at, 100 + at as u64, Suffrage::Voter)).collect(),
        )
    }

    pub fn of(terms: &[u64], term: u64, members: Vec<Member>) -> Solo {
        Solo::with(config(), terms, term, members)
    }

    /// A replica with one entry of term 1 and another seed.
    pub fn seeded(seed: u64) -> Solo {
        let members = (0..3).map(|at| member(at, 100 + at as u64, Suffrage::Voter)).collect();
        Solo::with(test_config(0, seed), &[1], 1, members)
    }

    pub fn with(config: Config, terms: &[u64], term: u64, members: Vec<Member>) -> Solo {
        let mut solo = Solo::unstarted(config, terms, term, members);
        solo.replica.tick(1000);
        solo
    }

    /// A replica before its first tick.
    pub fn unstarted(config: Config, terms: &[u64], term: u64, members: Vec<Member>) -> Solo {
        let log: Vec<Entry> =
            terms.iter().zip(1..).map(|(term, index)| entry(*term, index)).collect();
        let hard = HardState { term: Term(term), voted_for: None };
        let mut found = RecoveredState { hard_state: hard.clone(), ..RecoveredState::default() };
        found.last = log.last().map_or(LogId::default(), |e| e.id);
        found.memberships.push((Index(0), Membership::new(members).unwrap()));
        log.iter().for_each(|e| found.scan(e).unwrap());
        found.entries = log.clone();
        Solo {
            replica: Replica::new(config, found).unwrap(),
            messages: Vec::new(),
            committed: Vec::new(),
            log,
            hard,
            readable: Vec::new(),
            failed_reads: Vec::new(),
            alarms: Vec::new(),
            contacts: Vec::new(),
            transfer_failed: None,
            waiting: Vec::new(),
            disk_works: true,
        }
    }

    /// Takes effects until there are none. Unless the disk hangs, appends are synced at once.
    pub fn drive(&mut self) -> Vec<Envelope> {
        loop {
            let effects = self.replica.take_effects();
            let idle = effects.is_empty();
            self.messages.extend(effects.messages);
            self.committed.extend(effects.committed.iter().map(|e| e.id));
            self.readable.extend(effects.readable);
            self.failed_reads.extend(effects.failed_reads);
            self.alarms.extend(effects.alarms);
            if let Some(contacts) = effects.contacts {
                self.contacts =
                    contacts.iter().map(|c| format!("{} {}", c.id, c.address)).collect();
            }
            self.transfer_failed = effects.transfer_failed.or(self.transfer_failed.take());
            if let Some(append) = effects.append {
                if let Some(index) = append.truncate_after {
                    self.log.retain(|e| e.id.index <= index);
                }
                self.log.extend(append.entries);
                self.hard = append.hard_state.unwrap_or(self.hard.clone());
                self.waiting.push((append.seq, append.last));
            }
            if self.disk_works {
                self.sync();
            }
            if idle {
                return std::mem::take(&mut self.messages);
            }
        }
    }

    pub fn sync(&mut self) {
        for (seq, last) in self.waiting.drain(..) {
            self.replica.durable(seq, last);
        }
    }

    pub fn hear(&mut self, from: usize, message: Message) -> Vec<Envelope> {
        self.replica.step(envelope(from, message)).unwrap();
        self.drive()
    }

    /// As `hear`, but from an address that is not in the membership.
    pub fn hear_at(&mut self, from: usize, address: &str, message: Message) -> Vec<Envelope> {
        self.replica.step_from(&address.into(), envelope(from, message)).unwrap();
        self.drive()
    }

    pub fn ids(&self) -> Vec<LogId> {
        self.log.iter().map(|e| e.id).collect()
    }

    /// n0 becomes leader with the vote of n1.
    pub fn lead(&mut self) -> Vec<Envelope> {
        let term = Term(self.replica.term().0 + 1);
        self.replica.campaign();
        self.drive();
        self.hear(1, Message::PreVoteReply { term, granted: true });
        let sent = self.hear(1, Message::VoteReply { term, granted: true });
        assert!(self.replica.is_leader());
        sent
    }

    pub fn acknowledge(&mut self, from: usize, index: u64) -> Vec<Envelope> {
        let term = self.replica.term();
        self.hear(from, Message::AppendReply { term, matched: Index(index) })
    }

    pub fn tick_to(&mut self, now_ms: u64) -> Vec<Envelope> {
        self.replica.tick(now_ms);
        self.drive()
    }
}

pub fn envelope(from: usize, message: Message) -> Envelope {
    Envelope {
        from: node_id(from),
        from_incarnation: Incarnation(100 + from as u64),
        to: node_id(0),
        to_incarnation: Incarnation(100),
        message,
    }
}

pub fn append(term: u64, prev: LogId, entries: Vec<Entry>, commit: u64) -> Message {
    Message::Append { term: Term(term), prev, entries, commit: Index(commit) }
}

pub fn vote(term: u64, last: LogId) -> Message {
    Message::Vote { term: Term(term), last, transfer: false }
}

pub fn only(messages: Vec<Envelope>) -> Message {
    assert_eq!(messages.len(), 1, "{messages:?}");
    messages.into_iter().next().unwrap().message
}

pub fn names(messages: &[Envelope]) -> Vec<(&str, &'static str)> {
    messages.iter().map(|e| (&*e.to.0, e.message.name())).collect()
}
