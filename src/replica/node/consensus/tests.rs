//! The consensus machine of a single voter, round by round. The tests play the log, the applier and
//! the validator.

use super::*;
use crate::node::applier::Committed;
use crate::node::handle::AppliedEntry;
use crossbeam_channel::{Receiver, bounded};
use ferrolite_base::command::{
    Action, Code, Command, Commit, CommitStep, FeatureLevel, Request, Settings, SqlError, Statement,
};
use ferrolite_transport::net::LinkFigures;
use raft::{Config, Incarnation, Member, Membership, RecoveredState};

struct NoLinks;

impl Links for NoLinks {
    fn figures(&self, _peer: &NodeId) -> LinkFigures {
        LinkFigures::default()
    }

    fn heartbeat_pause(&self) -> Duration {
        Duration::ZERO
    }
}

struct Bench {
    consensus: Consensus,
    now: Instant,
    /// The last append, until it is synced.
    unsynced: Option<(u64, LogId)>,
    unapplied: Vec<Committed>,
    /// The commands that the log was given.
    logged: Vec<(Index, Action)>,
    /// The seeds of each group that the validator was given.
    groups: Vec<Vec<u64>>,
    wakes_at: Instant,
}

type Response<T> = Receiver<Result<T, NodeError>>;

impl Bench {
    fn new() -> Bench {
        let (id, incarnation) = (NodeId("a".into()), Incarnation(1));
        let config = Config::new(id.clone(), incarnation, 1);
        let mut replica = Replica::new(config, RecoveredState::default()).unwrap();
        let member = Member { id, incarnation, suffrage: Suffrage::Voter, address: "a:1".into() };
        replica.bootstrap(Membership::new(vec![member]).unwrap()).unwrap();
        let state = Arc::new(SharedState::default());
        state.upgrade.show(Settings::new(FeatureLevel::NEWEST, false));
        let (now, none) = (state.facts.started.0, LogId::default());
        let log = LogBounds {
            purged_to: none,
            bytes: 0,
            database_durable: none,
            trailing_entries: 0,
            last_at_start: Index(0),
            is_whole: true,
        };
        let mut consensus = Consensus::new(replica, state, EntryClock::new(0, 0), log, false);
        consensus.enable_validation();
        consensus.start(Now { at: now, boot: now, received: now, wall_us: 0 });
        let mut bench = Bench {
            consensus,
            now,
            unsynced: None,
            unapplied: Vec::new(),
            logged: Vec::new(),
            groups: Vec::new(),
            wakes_at: now,
        };
        bench.round([]);
        while bench.unsynced.is_some() {
            bench.sync();
        }
        bench.apply();
        bench
    }

    /// Rounds are so far apart that no proposal waits for the next batch.
    fn round<const N: usize>(&mut self, inputs: [RaftInput; N]) {
        self.now += Duration::from_millis(5);
        let now = Now { at: self.now, boot: self.now, received: self.now, wall_us: 0 };
        self.wakes_at = self.consensus.round(now, inputs.into_iter(), &NoLinks).until;
        for effect in self.consensus.effects() {
            match effect {
                Effect::Log(WalInput::Append(append)) => {
                    self.unsynced = Some((append.seq, append.last));
                    let command = |it: &raft::Entry| {
                        Some((it.id.index, Command::decode(&it.payload).ok()?.action))
                    };
                    self.logged.extend(append.entries.iter().filter_map(command));
                }
                Effect::Apply(ApplierInput::Committed(entries)) => self.unapplied.extend(entries),
                Effect::Validate(group) => {
                    self.groups.push(group.iter().map(|it| it.0.seed).collect())
                }
                Effect::Respond(respond) => respond(),
                _ => {}
            }
        }
    }

    fn wait(&mut self, milliseconds: u64) {
        self.now += Duration::from_millis(milliseconds);
        self.round([]);
    }

    fn sync(&mut self) {
        let (seq, last) = self.unsynced.take().expect("an append");
        self.round([RaftInput::Durable { seq, last, log_bytes: 0 }]);
    }

    fn apply(&mut self) {
        let last = self.unapplied.drain(..).next_back().expect("an entry").entry.id.index;
        self.consensus.state.applier.applied.publish(last);
        self.round([RaftInput::Applied]);
    }

    fn propose(&mut self, action: &Action) -> Response<AppliedEntry> {
        let (tx, response) = bounded(1);
        let payload = Command::encode_unstamped(action, None);
        self.round([RaftInput::Propose { payload, done: Box::new(move |it| drop(tx.send(it))) }]);
        response
    }

    fn ask_for_lock(&mut self, id: u64) -> Response<Index> {
        let (tx, response) = bounded(1);
        self.round([RaftInput::TakeTurn(id, Box::new(move |it| drop(tx.send(it))))]);
        response
    }

    fn last(&self) -> Index {
        self.consensus.replica.last().index
    }

    /// For each command: the seed of a commit that has steps, or 0.
    fn seeds(&self) -> Vec<u64> {
        let seed = |(_, action): &(_, Action)| match action {
            Action::Commit(commit) if !commit.steps.is_empty() => commit.seed,
            _ => 0,
        };
        self.logged.iter().map(seed).collect()
    }
}

fn insert() -> Statement {
    Statement { sql: "INSERT INTO t VALUES(1)".into(), parameters: Vec::new() }
}

fn write() -> Action {
    Action::Execute(Request { statements: vec![insert()], ..Request::default() })
}

fn commit(seed: u64, base: Index, is_resent: bool) -> Action {
    let step = CommitStep {
        statement: insert(),
        number: 0,
        digest: 0,
        is_read: false,
        has_failed: false,
        ignores_rows: false,
        rowids: None,
    };
    Action::Commit(Commit {
        seed,
        base,
        is_resent,
        steps: [step].into_iter().collect(),
        ..Commit::default()
    })
}

fn conflict() -> ferrolite_sql::session::validation::ValidationResult {
    Err(SqlError::new(Code::BUSY, "conflict").into())
}

#[test]
fn the_lock_is_granted_when_the_writes_before_it_are_committed_and_holds_later_ones_back() {
    let mut bench = Bench::new();
    bench.propose(&write());
    let (before, granted) = (bench.last(), bench.ask_for_lock(7));
    bench.propose(&write());
    assert!(granted.is_empty());
    bench.sync();
    assert_eq!(granted.try_recv(), Ok(Ok(before)));
    assert_eq!(bench.seeds(), [0]);
    bench.propose(&commit(7, before, false));
    assert_eq!(bench.seeds(), [0, 7, 0], "the commit frees the lock, and goes first");
    assert!(bench.groups.is_empty(), "nothing has come between");
}

#[test]
fn the_only_voter_publishes_its_commit_index_for_reads() {
    let mut bench = Bench::new();
    let published = |bench: &Bench| *bench.consensus.state.freshness.sole_voter_commit.lock();
    let before = bench.last();
    bench.propose(&write());
    assert_eq!(published(&bench), Some(before));
    bench.sync();
    assert_eq!(published(&bench), Some(before.next()));
}

#[test]
fn no_concurrent_commit_overtakes_the_lock_holder_while_a_batch_is_gathered() {
    let mut bench = Bench::new();
    let base = bench.ask_for_lock(7).try_recv().unwrap().unwrap();
    let Action::Commit(mut concurrent) = commit(8, base, false) else { unreachable!() };
    concurrent.is_concurrent = true;
    let reserving = |step| CommitStep { rowids: Some(Vec::new()), ..step };
    concurrent.steps = concurrent.steps.iter().map(reserving).collect();
    bench.propose(&Action::Commit(concurrent));
    // The lock does not hold back a barrier. The holder's commit comes 1 ms later, and must wait.
    bench.propose(&Action::Barrier);
    bench.now -= Duration::from_millis(4);
    bench.propose(&commit(7, base, false));
    assert_eq!(bench.seeds(), [0]);
    bench.round([]);
    assert_eq!(bench.seeds(), [0, 7]);
    bench.sync();
    bench.apply();
    assert_eq!(bench.groups, [[8]]);
}

#[test]
fn the_lease_runs_from_the_grant_and_from_each_renewal() {
    let mut bench = Bench::new();
    bench.propose(&write());
    let granted = bench.ask_for_lock(7);
    bench.propose(&write());
    bench.wait(10_000);
    bench.sync();
    assert!(matches!(granted.try_recv(), Ok(Ok(_))), "a slow disk uses up no lease");
    // Its node was silent while it waited, and may be dead. So the first lease is short.
    bench.wait(900);
    assert!(bench.logged.len() == 1 && bench.wakes_at <= bench.now + Duration::from_millis(100));
    bench.round([RaftInput::RenewTurn(7)]);
    let ends = bench.now + Duration::from_secs(3);
    bench.wait(2900);
    assert_eq!((bench.logged.len(), bench.wakes_at), (1, ends));
    bench.wait(100);
    assert_eq!(bench.logged.len(), 2);
}

#[test]
fn a_migration_gives_way_to_no_write_until_it_renews_as_any_other_holder() {
    let mut bench = Bench::new();
    let _granted = bench.ask_for_lock(7);
    bench.propose(&write());
    for _ in 0..20 {
        bench.round([RaftInput::HoldWriteLock(7)]);
        bench.wait(2000);
    }
    bench.round([RaftInput::EndTurn(ferrolite_transport::net::call::ANY_LOCK_HOLDER)]);
    assert!(bench.logged.is_empty() && bench.wakes_at > bench.now);
    bench.round([RaftInput::RenewTurn(7)]);
    assert_eq!(bench.logged.len(), 1);
}

#[test]
fn waiting_writes_go_before_the_next_holder_and_a_waiter_whose_node_is_silent_is_passed_over() {
    let mut bench = Bench::new();
    let [_, silent, next] = [1, 2, 3].map(|id| bench.ask_for_lock(id));
    bench.propose(&write());
    bench.wait(2000);
    bench.round([RaftInput::RenewTurn(1), RaftInput::RenewTurn(3)]);
    bench.wait(2000);
    bench.round([RaftInput::EndTurn(1)]);
    assert!(!silent.is_empty() && next.is_empty() && bench.consensus.write_lock.is_of(3));
    bench.sync();
    assert_eq!(next.try_recv(), Ok(Ok(bench.logged[0].0)));
}

#[test]
fn overtaken_commits_are_validated_on_all_proposed_writes_and_winners_form_a_chain() {
    let mut bench = Bench::new();
    let base = bench.last();
    bench.propose(&write());
    let responses = [1, 2, 3].map(|seed| bench.propose(&commit(seed, base, false)));
    bench.propose(&write());
    bench.sync();
    assert!(bench.groups.is_empty(), "the write is not applied yet");
    bench.apply();
    assert_eq!(bench.groups, [[1, 2, 3]]);
    assert_eq!(bench.seeds(), [0], "the second write waits for the verdicts");
    bench.round([RaftInput::Validated(vec![Ok(Some(5)), conflict(), Ok(Some(7))])]);
    assert_eq!(bench.seeds(), [0, 1, 3, 0]);
    let Action::Commit(second) = &bench.logged[2].1 else { unreachable!() };
    assert_eq!((second.follows, second.row_hash), (Some(bench.logged[1].0), Some(7)));
    assert!(!Commit::has_succeeded(&responses[1].try_recv().unwrap().unwrap().outcome));
}

#[test]
fn a_resent_loser_gets_an_entry_and_the_rest_of_a_group_is_validated_next() {
    let mut bench = Bench::new();
    let base = bench.last();
    bench.propose(&write());
    let resent = bench.propose(&commit(1, base, true));
    bench.propose(&commit(2, base, false));
    bench.sync();
    bench.apply();
    bench.round([RaftInput::Validated(vec![conflict()])]);
    assert_eq!(bench.seeds(), [0, 0]);
    assert!(resent.is_empty(), "only the log can say that no earlier attempt has committed");
    bench.sync();
    bench.apply();
    assert_eq!(bench.groups, [vec![1, 2], vec![2]]);
}

#[test]
fn a_stop_responds_to_those_who_wait_for_the_lock_or_a_verdict() {
    let mut bench = Bench::new();
    let base = bench.last();
    bench.propose(&write());
    let candidate = bench.propose(&commit(1, base, false));
    let (lock, behind) = (bench.ask_for_lock(2), bench.propose(&write()));
    let ((tx, last), payload) = (bounded(1), Command::encode_unstamped(&Action::Barrier, None));
    let input = RaftInput::Propose { payload, done: Box::new(move |it| drop(tx.send(it))) };
    bench.consensus.stop([input].into_iter(), &NoLinks);
    bench.round([]);
    assert_eq!(lock.try_recv(), Ok(Err(NodeError::Stopped)));
    for response in [candidate, behind, last] {
        assert_eq!(response.try_recv().unwrap().err(), Some(NodeError::Stopped));
    }
}

#[test]
fn no_peer_replaces_an_entry_that_was_applied_early() {
    let mut bench = Bench::new();
    let prev = bench.consensus.replica.last();
    let _response = bench.propose(&write());
    let early = bench.consensus.replica.last();
    assert_eq!(bench.unapplied[0].entry.id, early);
    let term = raft::Term(early.term.0 + 1);
    let rival = raft::Entry { id: LogId { term, ..early }, ..bench.unapplied[0].entry.clone() };
    let envelope = raft::Envelope {
        from: NodeId("b".into()),
        from_incarnation: Incarnation(2),
        to: NodeId("a".into()),
        to_incarnation: Incarnation(1),
        message: raft::Message::Append { term, prev, entries: vec![rival], commit: early.index },
    };
    bench.round([RaftInput::Message(envelope.clone(), "b:1".into())]);
    assert_eq!(bench.consensus.replica.last(), early);
    bench.sync();
    bench.round([RaftInput::Message(envelope, "b:1".into())]);
    assert_eq!(bench.consensus.replica.last(), early);
}

#[test]
fn below_the_served_level_only_skips_settings_and_barriers_are_logged() {
    let mut bench = Bench::new();
    let old = Settings::new(FeatureLevel::FOURTH, false);
    bench.consensus.state.upgrade.show(old.clone());
    bench.consensus.state.upgrade.require_served_level();
    // As after an old snapshot.
    bench.consensus.state.upgrade.show(old);
    let write = bench.propose(&Action::Vacuum);
    let skip = Action::Skip { entry: bench.consensus.replica.last() };
    let risen = Action::Configure(Settings::new(FeatureLevel::SERVED_MIN, false));
    let passing = [skip, Action::Barrier, risen];
    for action in &passing {
        bench.propose(action);
        bench.sync();
    }
    assert!(bench.logged.iter().map(|(_, action)| action).eq(&passing));
    assert!(write.try_recv().is_err());
    bench.wait(10_000);
    assert!(matches!(write.try_recv(), Ok(Err(NodeError::EnqueueTimeout))));
}
