//! The leader's verdict holds on every replica, which applies a commit without its reads.

use crate::integrity::hash;
use crate::policy::random::Random;
use crate::rng::Rng;
use crate::session::RowidPool;
use crate::session::kind::Kind;
use crate::session::overlays::{OpenOverlay, Start};
use crate::session::validation::Validation;
use crate::tests::Node;
use crate::{Item, ReaderOptions, Readers};
use ferrolite_base::command::{
    Action, Batch, Code, Command, Commit, CommitStep, FeatureLevel, Observed, Outcome, RequestId,
    Reservation, SessionState, Settings, Statement, StatementResult, Step, StepResult,
};
use raft::{Index, LogId, Term};
use std::sync::Arc;

const SCHEMA: [&str; 7] = [
    "CREATE TABLE account(id INTEGER PRIMARY KEY, n CHECK (n < 1000), name UNIQUE)",
    "CREATE TABLE late(account REFERENCES account DEFERRABLE INITIALLY DEFERRED)",
    "CREATE TABLE log(what)",
    "CREATE VIRTUAL TABLE words USING fts5(text)",
    "CREATE VIRTUAL TABLE old_words USING fts4(text)",
    "INSERT INTO old_words VALUES ('one'); INSERT INTO old_words VALUES ('two')",
    "INSERT INTO account VALUES (1, 0, 'a'), (2, 0, 'b'), (3, 0, 'c')",
];

/// `#` stands for a small number.
const STATEMENTS: [&str; 26] = [
    "UPDATE account SET n = n + 1 WHERE id = #",
    "UPDATE account SET n = n + 1",
    "UPDATE account SET n = n + # WHERE id = 1",
    "UPDATE account SET n = abs(random() % 9) WHERE id = #",
    "SELECT n FROM account WHERE id = #",
    "SELECT random(), datetime('now', 'subsec')",
    "SELECT changes(), last_insert_rowid()",
    "SELECT nothing",
    "INSERT INTO log VALUES (random()), (changes()) RETURNING what",
    "INSERT INTO log VALUES (total_changes()) RETURNING what",
    "INSERT OR FAIL INTO account(name) VALUES ('f#'), ('a')",
    "INSERT OR ROLLBACK INTO account(name) VALUES ('r#')",
    "DELETE FROM account WHERE id > 3",
    "INSERT INTO late VALUES (# + 1)",
    "DELETE FROM late",
    "INSERT INTO words VALUES ('word# common')",
    "SELECT count(*) FROM words WHERE words MATCH 'word#'",
    "INSERT INTO old_words VALUES ('word#')",
    "SELECT optimize(old_words) FROM old_words LIMIT 1",
    "SAVEPOINT s",
    "ROLLBACK TO s",
    "CREATE TABLE IF NOT EXISTS t#(x)",
    "CREATE TEMP TABLE scratch AS SELECT id FROM account",
    "INSERT INTO log SELECT id FROM scratch",
    "PRAGMA defer_foreign_keys = ON",
    "PRAGMA recursive_triggers = ON",
];

fn replica() -> Node {
    replica_at(FeatureLevel::FOURTH)
}

fn replica_at(level: FeatureLevel) -> Node {
    let mut node = Node::new();
    node.one(Action::Configure(Settings::new(level, false)));
    node.execute(&SCHEMA);
    node
}

struct Leader {
    readers: Arc<Readers>,
    node: Node,
    seed: u64,
    /// Set if transactions reserve their rowids: the entries that have done so.
    reservations: Option<Vec<Action>>,
}

fn verdict(outcome: &Outcome) -> Result<(), Code> {
    let [StatementResult::Batch(result)] = &outcome.results[..] else { panic!("{outcome:?}") };
    result.steps[0].as_ref().unwrap().as_ref().map(drop).map_err(|error| error.code)
}

fn command(commit: Commit, key: Option<&str>) -> Command {
    let action = Action::Commit(commit);
    let request = key.map(|key| RequestId::from_client(key.as_bytes(), Index(0), &action).unwrap());
    Command { unix_time_us: 1, seed: 2, action, request }
}

fn texts(group: &[Commit]) -> Vec<Vec<&str>> {
    group.iter().map(|it| it.steps.view().texts().map(|step| step.sql).collect()).collect()
}

fn next_id(node: &Node) -> LogId {
    LogId { term: Term(1), index: node.writer.applied().id.index.next() }
}

fn apply(node: &mut Node, command: Command) -> Outcome {
    let entry = (next_id(node), Item::Command(command));
    node.writer.apply_batch(&[entry]).unwrap().remove(0)
}

impl Leader {
    fn new() -> Leader {
        Leader::on(replica())
    }

    fn on(mut node: Node) -> Leader {
        let readers = Arc::new(Readers::open(node.writer.path(), ReaderOptions::default()));
        node.writer.attach_readers(Arc::clone(&readers));
        Leader { readers, node, seed: 0, reservations: None }
    }

    /// Runs a transaction on the newest snapshot. `None`: it has not come to a COMMIT.
    fn converse(&mut self, script: &[&str]) -> Option<(Commit, Vec<StepResult>)> {
        self.seed += 1;
        let (state, seed, time_us) = (SessionState::new(Some(true)), self.seed, 1 << 50);
        let start = Start { state, seed, vm_steps_max: 0, time_us, is_new: false };
        let mut overlay = OpenOverlay::begin(&self.readers, "", start).unwrap();
        let mut commit =
            Commit { seed, time_us, state, base: overlay.base.index, ..Commit::default() };
        let mut results = Vec::new();
        for sql in ["BEGIN"].iter().chain(script).chain(&["COMMIT"]) {
            let statement = Statement { sql: (*sql).to_owned(), parameters: Vec::new() };
            let (result, step) = self.record(&mut overlay, &statement);
            commit.steps.push(&step);
            results.push(result);
            if overlay.is_autocommit {
                break;
            }
        }
        commit.row_hash = overlay.row_hash;
        let has_committed = results.len() == script.len() + 2 && results.last()?.is_ok();
        has_committed.then_some((commit, results))
    }

    fn record(
        &mut self,
        overlay: &mut OpenOverlay,
        statement: &Statement,
    ) -> (StepResult, CommitStep) {
        let reserves = self.reservations.is_some() && Kind::of(&statement.sql) == Kind::Write;
        let mut reserved = Vec::new();
        loop {
            overlay.supply = reserves.then(|| RowidPool::new(reserved.clone()));
            let (result, step) = overlay.record(statement.clone()).unwrap();
            let wanted = match overlay.supply.take() {
                Some(supply) if !supply.missing.is_empty() && !overlay.is_autocommit => {
                    supply.missing
                }
                supply => return (result, CommitStep { rowids: supply.map(|it| it.used), ..step }),
            };
            let reservation = Reservation { wanted };
            let outcome = self.node.one(Action::Reserve(reservation.clone()));
            self.reservations.as_mut().unwrap().push(Action::Reserve(reservation.clone()));
            reserved.extend(reservation.granted(&outcome.results).unwrap());
        }
    }

    fn commit(&mut self, script: &[&str]) -> Commit {
        self.converse(script).unwrap().0
    }

    /// The verdicts of as many transactions as make one group.
    fn judge(&self, group: &[Commit]) -> Vec<Result<(), Code>> {
        self.validate(&mut group.to_vec())
    }

    /// The same. The winners get the row hash of this run.
    fn validate(&self, group: &mut [Commit]) -> Vec<Result<(), Code>> {
        let mut validation = Validation::new(&self.readers);
        let judge = |commit: &mut Commit| {
            let verdict = validation.judge(commit)?.map_err(|rejection| rejection.error.code);
            Some(verdict.map(|row_hash| commit.row_hash = row_hash))
        };
        group.iter_mut().map_while(judge).collect()
    }

    /// The entries of these winners, each naming the one before.
    fn entries<'a>(&self, winners: impl Iterator<Item = &'a Commit>) -> Vec<Commit> {
        let first = next_id(&self.node).index.0;
        let entry = |(commit, at): (&Commit, u64)| {
            commit.clone().without_reads((at > first).then_some(Index(at - 1)))
        };
        winners.zip(first..).map(entry).collect()
    }
}

#[test]
fn every_winner_of_a_group_applies_as_its_client_has_observed_however_replicas_batch_the_log() {
    let (winners, losers, followers) = run_random_groups(FeatureLevel::FOURTH, false);
    assert!(winners > 200 && losers > 30 && followers > 80, "{winners} {losers} {followers}");
}

#[test]
fn the_same_holds_with_reserved_rowids() {
    let (winners, losers, followers) = run_random_groups(FeatureLevel::FOURTH, true);
    assert!(winners > 200 && losers > 10 && followers > 80, "{winners} {losers} {followers}");
}

#[test]
fn every_winner_writes_the_rows_of_its_validation() {
    for reserves_rowids in [false, true] {
        let (winners, _, followers) = run_random_groups(FeatureLevel::NEWEST, reserves_rowids);
        assert!(winners > 200 && followers > 40, "{winners} {followers}");
    }
}

#[test]
fn writes_to_virtual_tables_share_a_group_and_leave_the_same_shadow_tables_as_in_the_applier() {
    let mut leader = Leader::on(replica_at(FeatureLevel::NEWEST));
    leader.node.execute(&[
        "CREATE VIRTUAL TABLE boxes USING rtree(id, low, high)",
        "INSERT INTO old_words(old_words) VALUES ('automerge=2')",
    ]);
    let writes = [
        "REPLACE INTO words(rowid, text) VALUES (#, 'common ' || hex(randomblob(#00)))",
        "DELETE FROM words WHERE rowid = #",
        "INSERT INTO old_words(rowid, text) VALUES (random(), hex(randomblob(#000)))",
        "REPLACE INTO boxes VALUES (#, 0, abs(random()))",
        "SELECT bm25(words) FROM words('common') WHERE rowid = #",
        "UPDATE account SET n = n + 1 WHERE id = 1 RETURNING n",
    ];
    // The applier compares the hash of this row with that of the validation.
    let witness = "REPLACE INTO log(rowid, what) SELECT 1, concat(
        (SELECT group_concat(id || hex(block)) FROM words_data),
        (SELECT group_concat(level || end_block || length(root)) FROM old_words_segdir),
        (SELECT group_concat(hex(data)) FROM boxes_node))";
    let (mut rng, mut losers) = (Rng::new(1), 0);
    for _ in 0..20 {
        let mut group = [(); 8].map(|()| {
            let mut one = || rng.pick(&writes).replace('#', &(1 + rng.index(9)).to_string());
            leader.commit(&[witness, &one(), &one()])
        });
        let verdicts = leader.validate(&mut group);
        assert_eq!(verdicts.len(), group.len(), "{:#?}", texts(&group));
        losers += verdicts.iter().filter(|verdict| verdict.is_err()).count();
        let won = group.iter().zip(&verdicts).filter(|(_, verdict)| verdict.is_ok());
        for entry in leader.entries(won.map(|(commit, _)| commit)) {
            let outcome = leader.node.one(Action::Commit(entry));
            let found = (verdict(&outcome), leader.node.writer.take_deviation());
            assert_eq!(found, (Ok(()), None), "{:#?}", texts(&group));
        }
    }
    assert!((10..100).contains(&losers), "{losers}");
}

#[test]
fn a_commit_that_writes_other_rows_takes_effect_and_its_outcome_is_unknown() {
    for write in ["INSERT INTO log SELECT name", "INSERT INTO words SELECT name"] {
        let mut leader = Leader::on(replica_at(FeatureLevel::NEWEST));
        let commit = leader.commit(&[&format!("{write} FROM account")]);
        leader
            .node
            .writer
            .connection()
            .execute("UPDATE account SET name = 'x' WHERE id = 2")
            .unwrap();
        let index = next_id(&leader.node).index;
        assert_eq!(verdict(&leader.node.one(Action::Commit(commit))), Err(Code::OUTCOME_UNKNOWN));
        assert_eq!(leader.node.writer.take_deviation(), Some(index));
        let rows = "SELECT (SELECT count(*) FROM log) + (SELECT count(*) FROM words)";
        assert_eq!(leader.node.integer(rows), 3);

        let next = leader.commit(&["DELETE FROM log"]).without_reads(Some(index));
        assert_eq!(
            verdict(&leader.node.one(Action::Commit(next))),
            Ok(()),
            "it counts as a change"
        );
    }
}

/// Gives how many transactions have won, lost, and followed another.
fn run_random_groups(level: FeatureLevel, reserves_rowids: bool) -> (usize, usize, usize) {
    let (mut winners, mut losers, mut followers) = (0, 0, 0);
    for seed in 0..8 {
        let mut random = Random::for_statement(seed, 4, 0);
        let mut below = |end: usize| random.next_u64() as usize % end;
        let (mut leader, mut replica) = (Leader::on(replica_at(level)), replica_at(level));
        for round in 0..12 {
            let mut waiting = Vec::new();
            leader.reservations = reserves_rowids.then(Vec::new);
            for _ in 0..5 {
                let length = 1 + below(4);
                let mut one = || STATEMENTS[below(26)].replace('#', &(1 + below(3)).to_string());
                let script: Vec<_> = (0..length).map(|_| one()).collect();
                let script: Vec<_> = script.iter().map(String::as_str).collect();
                waiting.extend(leader.converse(&script).map(|(commit, _)| commit));
            }
            replica.apply(leader.reservations.take().unwrap_or_default());
            let mut log = Vec::new();
            while !waiting.is_empty() {
                let verdicts = leader.validate(&mut waiting);
                let group: Vec<_> = waiting.drain(..verdicts.len()).collect();
                assert!(
                    !log.is_empty() || verdicts[0].is_ok(),
                    "seed {seed}: {:#?}",
                    texts(&group)
                );
                let won = group.iter().zip(&verdicts).filter(|(_, verdict)| verdict.is_ok());
                let entries = leader.entries(won.map(|(commit, _)| commit));
                (winners, losers) = (winners + entries.len(), losers + group.len() - entries.len());
                for entry in entries {
                    followers += usize::from(entry.follows.is_some());
                    let outcome = leader.node.one(Action::Commit(entry.clone()));
                    let found = (verdict(&outcome), leader.node.writer.take_deviation());
                    assert_eq!(found, (Ok(()), None), "seed {seed}: {:#?}", texts(&group));
                    log.push(Action::Commit(entry));
                }
            }
            if round % 3 == 0 {
                replica = replica.restart();
            }
            assert!(replica.apply(log).iter().all(|outcome| verdict(outcome).is_ok()));
            assert_eq!(replica.writer.take_deviation(), None, "seed {seed}");
            let hash_of = |node: &Node| hash::of_connection(node.writer.connection()).unwrap();
            assert_eq!(hash_of(&replica), hash_of(&leader.node), "seed {seed}");
        }
    }
    (winners, losers, followers)
}

#[test]
fn of_two_transactions_with_write_skew_the_second_loses_and_a_third_still_wins() {
    let mut leader = Leader::new();
    let sum = "SELECT sum(n) FROM account WHERE id < 3";
    let group = [
        leader.commit(&[sum, "UPDATE account SET n = 1 WHERE id = 1"]),
        leader.commit(&["UPDATE account SET n = 5 WHERE id = 3", sum]),
        leader.commit(&["SELECT n FROM account WHERE id = 3", "DELETE FROM log"]),
    ];
    assert_eq!(leader.judge(&group), [Ok(()), Err(Code::BUSY), Ok(())]);
    assert_eq!(leader.node.integer("SELECT sum(n) FROM account"), 0, "nothing is stored");
}

#[test]
fn an_entry_holds_no_reads_and_its_writes_keep_their_random_numbers() {
    let mut leader = Leader::new();
    let insert = "INSERT INTO log VALUES (random()) RETURNING what";
    let script =
        ["SELECT random()", "PRAGMA table_list", "SELECT changes()", "SAVEPOINT s", insert];
    let (commit, results) = leader.converse(&script).unwrap();
    let entry = commit.without_reads(None);
    let logged: Vec<_> = entry.steps.view().texts().map(|step| step.sql).collect();
    assert_eq!(logged, ["BEGIN", "SAVEPOINT s", insert, "COMMIT"]);
    assert_eq!(verdict(&leader.node.one(Action::Commit(entry))), Ok(()));
    let stored =
        ferrolite_base::command::Value::Integer(leader.node.integer("SELECT what FROM log"));
    assert_eq!(results[5].as_ref().unwrap().rows, [[stored]]);
}

#[test]
fn the_rest_of_a_group_fails_after_a_member_that_is_skipped_or_repeated() {
    let increment = ["UPDATE account SET n = n + 1 WHERE id = 1"];
    for is_skipped in [true, false] {
        let mut leader = Leader::new();
        let group = [(); 3].map(|()| leader.commit(&increment));
        let first = command(group[0].clone().without_reads(None), Some("first"));
        if !is_skipped {
            apply(&mut leader.node, first.clone());
        }
        let entries = leader.entries(group.iter());
        let Leader { mut node, readers, .. } = leader;
        drop(readers);
        match is_skipped {
            true => drop(node.writer.skip(next_id(&node), Some(&first)).unwrap()),
            false => assert_eq!(verdict(&apply(&mut node, first)), Ok(())),
        }
        for entry in &entries[1..] {
            node = node.restart();
            assert_eq!(verdict(&apply(&mut node, command(entry.clone(), None))), Err(Code::BUSY));
        }
        assert_eq!(node.integer("SELECT sum(n) FROM account"), i64::from(!is_skipped));
    }
}

#[test]
fn a_resent_commit_ends_its_group_and_its_refusal_tells_the_truth() {
    let mut leader = Leader::new();
    let increment = ["UPDATE account SET n = n + 1 WHERE id = 1"];
    let resent = Commit { is_resent: true, ..leader.commit(&increment) };
    let group = [resent.clone(), leader.commit(&increment)];
    assert_eq!(leader.judge(&group), [Ok(())]);
    let attempt = |key| command(resent.clone().without_reads(None), Some(key));
    let refusal = |key| Command { action: Action::Commit(Commit::default()), ..attempt(key) };
    for (command, expected) in [
        (attempt("applied"), Ok(())),
        (refusal("applied"), Ok(())),
        (refusal("late"), Err(Code::BUSY)),
        (attempt("late"), Err(Code::BUSY)),
    ] {
        assert_eq!(verdict(&apply(&mut leader.node, command)), expected);
    }
    assert_eq!(leader.node.integer("SELECT sum(n) FROM account"), 1);
}

#[test]
fn a_replica_that_has_diverged_applies_the_commit_and_reports_the_deviation() {
    let mut leader = Leader::new();
    let script = ["UPDATE account SET n = 7 WHERE n = 0", "INSERT INTO account VALUES (4, 1, 'd')"];
    let entry = leader.commit(&script).without_reads(None);
    for (damage, expected) in [
        ("UPDATE account SET n = 1 WHERE id = 1", Ok(())),
        ("UPDATE account SET name = 'd' WHERE id = 1", Err(Code::OUTCOME_UNKNOWN)),
    ] {
        let mut node = replica();
        node.execute(&[damage]);
        let index = next_id(&node).index;
        assert_eq!(verdict(&node.one(Action::Commit(entry.clone()))), expected);
        assert_eq!(node.writer.take_deviation(), Some(index));
        assert_eq!(node.integer("SELECT n FROM account WHERE id = 2"), 7);
    }
}

#[test]
fn a_commit_in_the_form_of_level_3_is_a_conflict_at_level_4() {
    let statement =
        |sql: &str| Step::new(Statement { sql: sql.to_owned(), parameters: Vec::new() });
    let steps = ["BEGIN", "DELETE FROM account", "COMMIT"].map(statement).to_vec();
    let told = Some(Observed { digests: vec![Observed::ANY; 3], ..Observed::default() });
    let mut node = replica();
    let outcome = node.one(Action::Batch(Batch { steps, told, ..Batch::default() }));
    assert_eq!(verdict(&outcome), Err(Code::BUSY));
    assert_eq!(node.integer("SELECT count(*) FROM account"), 3);
}

#[test]
fn a_reused_overlay_knows_of_a_table_that_has_got_the_largest_rowid() {
    let mut leader = Leader::new();
    leader.commit(&["SELECT 1"]);
    leader.node.execute(&["INSERT INTO log(rowid) VALUES (9223372036854775807)"]);
    let (commit, results) = leader.converse(&["INSERT INTO log VALUES (1)"]).unwrap();
    assert!(results[1].is_err(), "SQLite would choose its rowid at random");
    assert_eq!(verdict(&leader.node.one(Action::Commit(commit.without_reads(None)))), Ok(()));
    assert_eq!(leader.node.writer.take_deviation(), None);
}

#[test]
fn a_rebuild_loses_against_a_new_child_of_a_row_that_it_leaves_out() {
    let mut leader = Leader::new();
    leader.node.execute(&["INSERT INTO late VALUES (1)"]);
    let rebuild = leader.commit(&[
        "CREATE TABLE other(id INTEGER PRIMARY KEY)",
        "INSERT INTO other SELECT id FROM account WHERE id < 3",
        "DROP TABLE account",
        "ALTER TABLE other RENAME TO account",
    ]);
    for (parent, verdict) in [(3, Err(Code::BUSY)), (2, Ok(()))] {
        let child = leader.commit(&[&format!("INSERT INTO late VALUES ({parent})")]);
        assert_eq!(leader.judge(&[child, rebuild.clone()]), [Ok(()), verdict]);
    }
    let entry = command(rebuild.without_reads(None), None);
    assert_eq!(verdict(&apply(&mut leader.node, entry)), Ok(()));
    assert_eq!(leader.node.writer.take_deviation(), None);
    assert_eq!(leader.node.integer("SELECT count(*) FROM late JOIN account ON id = account"), 1);
}

#[test]
fn reads_do_not_hold_across_a_commit_that_has_effects_and_an_unknown_outcome() {
    let mut leader = Leader::new();
    let script = ["UPDATE account SET n = 7", "INSERT INTO account VALUES (4, 1, 'd')"];
    let entry = leader.commit(&script).without_reads(None);
    leader.node.execute(&["UPDATE account SET name = 'd' WHERE id = 1"]);
    let start = Start { state: entry.state, seed: 0, vm_steps_max: 0, time_us: 0, is_new: true };
    let base = || OpenOverlay::begin(&leader.readers, "", start).unwrap().base;
    let before = base();
    assert!(base().reads_like(&before));
    assert_eq!(verdict(&leader.node.one(Action::Commit(entry))), Err(Code::OUTCOME_UNKNOWN));
    assert!(!base().reads_like(&before));
}
