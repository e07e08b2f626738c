//! Steps mean the same on an overlay, in the applier and in SQLite itself, and a transaction
//! commits only if its results still hold.

mod advancing;
mod capacity;
mod compilations;
mod old_levels;
mod rebuilds;
mod results;
mod spilling;
mod validation;

use super::overlays::{OpenOverlay, Start};
use super::statement::{bind, digest};
use crate::changes::{ChangesFound, Cursor, find};
use crate::integrity::hash;
use crate::policy::random::Random;
use crate::tests::{Node, Scratch};
use crate::{Item, ReaderOptions, Readers};
use ferrolite_base::command::change::Change;
use ferrolite_base::command::{
    Action, Batch, BatchResult, Code, Command, Condition, KeepChanges, Observed, Outcome,
    Parameter, RequestId, SessionState, Statement, StatementResult, Step, StepResult, Value,
};
use ferrolite_sqlite::{Access, Connection};
use raft::{Index, LogId, Term};
use std::sync::Arc;
use std::time::{Duration, Instant};

const STEPS_MAX: u64 = 1_000_000_000;

fn statement(sql: &str) -> Statement {
    Statement { sql: sql.to_owned(), parameters: Vec::new() }
}

fn state() -> SessionState {
    SessionState::new(Some(true))
}

fn batch(script: &[&str]) -> Batch {
    let steps = script.iter().map(|sql| Step::new(statement(sql))).collect();
    Batch { steps, state: state(), vm_steps_max: STEPS_MAX, told: None }
}

fn result_of(outcome: Outcome) -> BatchResult {
    assert_eq!(Outcome::decode(&outcome.encode()).as_ref(), Ok(&outcome));
    match <[_; 1]>::try_from(outcome.results) {
        Ok([StatementResult::Batch(result)]) => *result,
        other => panic!("{other:?} {:?}", outcome.request_error),
    }
}

/// The rows, or the error.
fn show(result: &StepResult) -> String {
    let value = |value: &Value| match value {
        Value::Text(text) => String::from_utf8_lossy(text).into_owned(),
        Value::Integer(integer) => integer.to_string(),
        other => format!("{other:?}"),
    };
    match result {
        Ok(result) => result.rows.iter().flatten().map(value).collect::<Vec<_>>().join(" "),
        Err(error) => format!("{}: {}", error.code.extended_name(), error.message),
    }
}

struct Db {
    readers: Arc<Readers>,
    node: Node,
}

/// An open transaction, and the entry that would commit it.
struct Open {
    overlay: OpenOverlay,
    entry: Batch,
}

impl Open {
    fn run(&mut self, sql: &str) -> StepResult {
        let result = self.overlay.run(&statement(sql)).unwrap();
        self.entry.steps.push(Step::new(statement(sql)));
        self.entry.told.as_mut().unwrap().digests.push(digest(sql, &result));
        result
    }

    fn ask(&mut self, sql: &str) -> String {
        show(&self.run(sql))
    }
}

impl Db {
    fn new(schema: &[&str]) -> Db {
        let mut node = Node::new();
        let readers = Arc::new(Readers::open(node.writer.path(), ReaderOptions::default()));
        node.writer.attach_readers(Arc::clone(&readers));
        let mut db = Db { readers, node };
        assert!(db.apply(batch(schema)).steps.iter().flatten().all(Result::is_ok));
        db
    }

    fn apply(&mut self, batch: Batch) -> BatchResult {
        let command =
            Command { unix_time_us: 1, seed: 2, action: Action::Batch(batch), request: None };
        assert_eq!(Command::decode(&command.encode()).as_ref(), Ok(&command));
        result_of(self.node.one(command.action))
    }

    fn run(&mut self, script: &[&str]) -> Vec<String> {
        self.apply(batch(script)).steps.iter().flatten().map(show).collect()
    }

    fn try_begin(&self, user: &str) -> Result<Open, Code> {
        let (seed, time_us) = (77, 1_800_000_000_000_000);
        let start = Start { state: state(), seed, vm_steps_max: STEPS_MAX, time_us, is_new: true };
        let overlay = OpenOverlay::begin(&self.readers, user, start).map_err(|error| error.code)?;
        let told = Some(Observed { time_us: overlay.time_us, seed, digests: Vec::new() });
        let mut open = Open { overlay, entry: Batch { told, ..batch(&[]) } };
        open.run("BEGIN").unwrap();
        Ok(open)
    }

    fn begin(&self) -> Open {
        self.try_begin("").unwrap()
    }

    fn commit(&mut self, mut open: Open) -> Result<(), Code> {
        open.run("COMMIT").unwrap();
        drop(open.overlay);
        let result = self.apply(open.entry).steps.remove(0).unwrap();
        result.map(drop).map_err(|error| error.code)
    }
}

const SCHEMA: [&str; 8] = [
    "CREATE TABLE parent(id INTEGER PRIMARY KEY, name TEXT UNIQUE, n CHECK (n < 50))",
    "CREATE TABLE child(id INTEGER PRIMARY KEY AUTOINCREMENT, parent REFERENCES parent ON DELETE CASCADE)",
    "CREATE TABLE late(parent REFERENCES parent DEFERRABLE INITIALLY DEFERRED)",
    "CREATE TABLE log(what)",
    "CREATE TRIGGER noted AFTER UPDATE ON parent BEGIN INSERT INTO log VALUES (new.n); END",
    "CREATE VIRTUAL TABLE words USING fts5(text)",
    "INSERT INTO parent VALUES (1, 'a', 1), (2, 'b', 2), (3, 'c', 3)",
    "INSERT INTO child(parent) VALUES (1), (2)",
];

/// `#` stands for a small number.
const STATEMENTS: [&str; 36] = [
    "INSERT INTO parent(name, n) VALUES ('n#', #) RETURNING id",
    "INSERT OR REPLACE INTO parent VALUES (#, 'r#', 0)",
    "INSERT OR FAIL INTO parent(name) VALUES ('f#'), ('a')",
    "INSERT OR ROLLBACK INTO parent(name) VALUES ('n#')",
    "INSERT INTO child(parent) VALUES (#)",
    "INSERT INTO late VALUES (#)",
    "DELETE FROM late",
    "UPDATE parent SET n = n + 1# WHERE id >= #",
    "DELETE FROM parent WHERE id = #",
    "DELETE FROM log",
    "SELECT * FROM parent",
    "SELECT count(*), max(id) FROM child",
    "SELECT * FROM log",
    "SELECT nothing FROM parent",
    "SAVEPOINT s#",
    "SAVEPOINT s1",
    "RELEASE s1",
    "ROLLBACK TO s1",
    "BEGIN",
    "CREATE TABLE t#(x DEFAULT 5)",
    "INSERT INTO t# DEFAULT VALUES",
    "ALTER TABLE t# ADD COLUMN y",
    "DROP TABLE t#",
    "CREATE INDEX i# ON log(what)",
    "CREATE TEMP TABLE scratch AS SELECT id FROM parent",
    "INSERT INTO log SELECT id FROM scratch",
    "INSERT INTO words VALUES ('word# common')",
    "SELECT rowid FROM words WHERE words MATCH 'common'",
    "SELECT name FROM sqlite_master ORDER BY name",
    "PRAGMA table_info(t#)",
    "PRAGMA foreign_key_check(late)",
    "PRAGMA foreign_keys = OFF",
    "PRAGMA user_version = #",
    "PRAGMA user_version",
    "WITH n(x) AS (VALUES (#)) INSERT INTO log SELECT x FROM n",
    "INSERT INTO log VALUES (abs(-9223372036854775807 - #))",
];

/// These have other results in SQLite itself, or in another entry.
const UNREPEATABLE: [&str; 6] = [
    "INSERT INTO log VALUES (random()), (hex(randomblob(4))) RETURNING what",
    "INSERT INTO log VALUES (datetime('now', 'subsec')) RETURNING what, CURRENT_TIMESTAMP",
    "SELECT random(), last_insert_rowid(), changes(), total_changes()",
    "SELECT * FROM sqlite_master",
    "PRAGMA database_list",
    "ANALYZE",
];

fn script(random: &mut Random, choices: &[&str]) -> Vec<String> {
    let mut below = |end: usize| random.next_u64() as usize % end;
    let length = 1 + below(12);
    let mut one = || choices[below(choices.len())].replace('#', &(1 + below(4)).to_string());
    (0..length).map(|_| one()).collect()
}

/// Runs statements until the transaction ends. Gives those that ran with their results, and whether
/// it is to be committed.
fn converse(open: &mut Open, script: &[String]) -> (Vec<(String, StepResult)>, bool) {
    let mut told = Vec::new();
    for sql in script.iter().map(String::as_str).chain(["COMMIT", "ROLLBACK"]) {
        let result = open.run(sql);
        let commits = sql == "COMMIT" && result.is_ok();
        told.push((sql.to_owned(), result));
        if open.overlay.is_autocommit {
            return (told, commits);
        }
    }
    unreachable!("ROLLBACK ends it");
}

fn ask_sqlite(connection: &Connection, sql: &str) -> String {
    let ask = || {
        let mut statement = connection.prepare(sql)?.0.unwrap();
        let mut rows = Vec::new();
        while statement.step()? == ferrolite_sqlite::Step::Row {
            rows.push(
                (0..statement.column_count()).map(|n| statement.column(n).to_owned()).collect(),
            );
        }
        Ok(ferrolite_base::command::StepRows { rows, ..Default::default() })
    };
    show(&ask().map_err(|error: ferrolite_sqlite::SqliteError| error.into()))
}

#[test]
fn a_transaction_alone_commits_and_does_what_one_batch_and_sqlite_do() {
    let mut commits = 0;
    for seed in 0..12 {
        let mut random = Random::for_statement(seed, 0, 0);
        let (mut interactive, mut whole) = (Db::new(&SCHEMA), Db::new(&SCHEMA));
        let scratch = Scratch::new();
        let open_sqlite = || {
            let connection = Connection::open(&scratch.file(), Access::ReadWrite, None).unwrap();
            connection.execute("PRAGMA foreign_keys = ON; PRAGMA synchronous = OFF").unwrap();
            connection
        };
        open_sqlite().execute(&SCHEMA.join(";")).unwrap();
        for _ in 0..20 {
            let mut open = interactive.begin();
            let (told, is_committed) = converse(&mut open, &script(&mut random, &STATEMENTS));
            let ran: Vec<_> =
                ["BEGIN"].into_iter().chain(told.iter().map(|(sql, _)| &**sql)).collect();
            if is_committed {
                assert_eq!(
                    show(&interactive.apply(open.entry).steps.remove(0).unwrap()),
                    "",
                    "{ran:#?}"
                );
                commits += 1;
            }
            let at_once = whole.apply(batch(&ran)).steps;
            assert_eq!(at_once.len(), ran.len(), "{ran:#?}");
            let sqlite = open_sqlite();
            sqlite.execute("BEGIN").unwrap();
            for ((sql, told), at_once) in told.iter().zip(&at_once[1..]) {
                assert_eq!(Some(told), at_once.as_ref(), "{sql} of {ran:#?}");
                assert_eq!(show(told), ask_sqlite(&sqlite, sql), "{sql} of {ran:#?}");
            }
            assert_eq!(interactive.node.dump(), whole.node.dump(), "{ran:#?}");
            for table in ["parent", "child", "late", "log", "words", "sqlite_sequence"] {
                let all = format!("SELECT rowid, * FROM {table}");
                assert_eq!(
                    ask_sqlite(whole.node.writer.connection(), &all),
                    ask_sqlite(&sqlite, &all)
                );
            }
        }
    }
    assert!(commits > 150, "{commits}");
}

#[test]
fn replicas_agree_on_every_commit_however_they_apply_the_log() {
    let choices = [&STATEMENTS[..], &UNREPEATABLE, &UNREPEATABLE].concat();
    let (mut conflicts, mut commits) = (0, 0);
    for seed in 100..108 {
        let mut random = Random::for_statement(seed, 0, 0);
        let (mut db, mut replica) = (Db::new(&SCHEMA), Db::new(&SCHEMA).node);
        for round in 0..10 {
            // All begin on one snapshot, so only the first cannot conflict.
            let mut entries = Vec::new();
            for _ in 0..3 {
                let mut open = db.begin();
                if converse(&mut open, &script(&mut random, &choices)).1 {
                    entries.push(open.entry);
                }
            }
            let loose = script(&mut random, &[&choices[..], &["COMMIT"; 4]].concat());
            let loose =
                loose.iter().map(String::as_str).filter(|sql| !sql.contains("database_list"));
            entries.push(batch(&loose.collect::<Vec<_>>()));
            let results: Vec<_> = entries.iter().map(|entry| db.apply(entry.clone())).collect();
            for (number, result) in results[..results.len() - 1].iter().enumerate() {
                let is_committed = matches!(result.steps[..], [Some(Ok(_))]);
                assert!(is_committed || number > 0, "{:#?}", entries[0].steps);
                *(if is_committed { &mut commits } else { &mut conflicts }) += 1;
            }
            if round % 3 == 0 {
                replica = replica.restart();
            }
            let outcomes = replica.apply(entries.into_iter().map(Action::Batch).collect());
            assert_eq!(outcomes.into_iter().map(result_of).collect::<Vec<_>>(), results);
            let hash_of = |node: &Node| hash::of_connection(node.writer.connection()).unwrap();
            assert_eq!(hash_of(&replica), hash_of(&db.node));
        }
    }
    assert!(conflicts > 20 && commits > 80, "{conflicts} conflicts, {commits} commits");
}

#[test]
fn a_transaction_conflicts_only_if_a_result_has_changed() {
    let mut db = Db::new(&SCHEMA);
    let (mut first, mut skewed, mut separate) = (db.begin(), db.begin(), db.begin());
    for (open, id) in [(&mut first, 1), (&mut skewed, 2)] {
        assert_eq!(open.ask("SELECT sum(n) FROM parent WHERE id < 3"), "3");
        open.run(&format!("UPDATE parent SET n = 0 WHERE id = {id}")).unwrap();
    }
    separate.run("UPDATE parent SET n = n + 10 WHERE id = 1").unwrap();
    assert_eq!(db.run(&["SELECT sum(n) FROM parent"]), ["6"]);
    assert_eq!(db.commit(first), Ok(()));
    assert_eq!(skewed.ask("SELECT n FROM parent WHERE id = 1"), "1");
    assert_eq!(db.commit(skewed), Err(Code::BUSY));
    assert_eq!(db.commit(separate), Ok(()));
    assert_eq!(db.run(&["SELECT n FROM parent", "SELECT * FROM log"]), ["10 2 3", "0 10"]);
}

#[test]
fn a_commit_that_failed_for_the_client_does_not_succeed_in_the_log() {
    let mut db = Db::new(&SCHEMA);
    let mut open = db.begin();
    open.run("INSERT INTO late VALUES (9)").unwrap();
    assert_eq!(open.run("COMMIT").unwrap_err().code, Code::FOREIGN_KEY);
    open.run("DELETE FROM late").unwrap();
    db.run(&["INSERT INTO parent(id) VALUES (9)"]);
    assert_eq!(db.commit(open), Err(Code::BUSY));
    assert_eq!(db.run(&["SELECT count(*) FROM late"]), ["0"]);
}

#[test]
fn what_the_client_has_seen_of_the_clock_and_of_chance_is_stored() {
    let mut db = Db::new(&SCHEMA);
    let mut open = db.begin();
    let seen = open.ask("INSERT INTO log VALUES (random()), (CURRENT_TIMESTAMP) RETURNING what");
    assert!(seen.ends_with(" 2027-01-15 08:00:00"), "{seen}");
    db.run(&["UPDATE child SET parent = 3"]);
    assert_eq!(db.commit(open), Ok(()));
    assert_eq!(db.run(&["SELECT * FROM log"]), [seen]);
}

#[test]
fn a_batch_follows_its_conditions_and_leaves_no_transaction_open() {
    let mut db = Db::new(&SCHEMA);
    let mut entry = batch(&[
        "INSERT INTO log VALUES ('kept')",
        "BEGIN",
        "INSERT INTO log VALUES ('undone')",
        "INSERT INTO child(parent) VALUES (99)",
        "COMMIT",
        "ROLLBACK",
    ]);
    entry.steps[4].condition = Some(Condition::Ok(3));
    let is_open = Condition::Not(Box::new(Condition::IsAutocommit));
    entry.steps[5].condition = Some(Condition::And(vec![Condition::Error(3), is_open]));
    let steps = db.apply(entry.clone()).steps;
    let oks: Vec<_> = steps.iter().map(|step| step.as_ref().map(Result::is_ok)).collect();
    assert_eq!(oks, [Some(true), Some(true), Some(true), Some(false), None, Some(true)]);
    entry.steps.pop();
    let result = db.apply(entry);
    assert_eq!((result.steps.len(), result.state.last_insert_rowid), (1, 2));
    assert_eq!(db.run(&["SELECT * FROM log"]), ["kept kept"]);
}

#[test]
fn a_statement_that_rolls_back_spares_what_the_batch_has_committed() {
    let mut db = Db::new(&SCHEMA);
    let fails = "INSERT OR ROLLBACK INTO parent(id) VALUES (1)";
    assert_eq!(db.run(&["INSERT INTO log VALUES (1)", fails, "INSERT INTO log VALUES (2)"]), [""]);
    let error = "SQLITE_CONSTRAINT_PRIMARYKEY: UNIQUE constraint failed: parent.id";
    assert_eq!(
        db.run(&[fails, "INSERT INTO log VALUES (2)", "SELECT * FROM log"]),
        [error, "", "1 2"]
    );
}

#[test]
fn a_table_is_rebuilt_with_foreign_keys_off_and_requests_keep_their_own_setting() {
    let mut db = Db::new(&SCHEMA[..2]);
    db.run(&SCHEMA[6..]);
    let result = db.apply(batch(&[
        "PRAGMA foreign_keys = OFF",
        "BEGIN",
        "PRAGMA foreign_keys = ON",
        "CREATE TABLE new(id INTEGER PRIMARY KEY, name)",
        "INSERT INTO new SELECT id, name FROM parent",
        "DROP TABLE parent",
        "ALTER TABLE new RENAME TO parent",
        "COMMIT",
    ]));
    assert!(result.steps.iter().flatten().all(Result::is_ok), "{result:?}");
    assert_eq!(result.state.pragmas, SessionState::new(Some(false)).pragmas);
    assert_eq!(db.run(&["DELETE FROM parent WHERE id = 1", "SELECT parent FROM child"]), ["", "2"]);
    db.node.execute(&["DELETE FROM parent"]);
    assert_eq!(db.run(&["SELECT parent FROM child"]), ["2"]);
}

#[test]
fn tables_that_describe_the_node_are_refused_under_the_name_temp_too() {
    let mut db = Db::new(&SCHEMA);
    for table in ["dbstat", "sqlite_dbpage", "pragma_module_list"] {
        let sql = format!("INSERT INTO log SELECT count(*) FROM temp.{table}");
        assert!(db.run(&[&sql])[0].starts_with("SQLITE_AUTH"), "{table}");
    }
}

#[test]
fn counters_belong_to_the_session() {
    let mut db = Db::new(&SCHEMA);
    let state = db.apply(batch(&["INSERT INTO log VALUES (1), (2), (3)"])).state;
    db.node.execute(&["INSERT INTO child(id) VALUES (50)"]);
    let ask = batch(&["SELECT last_insert_rowid(), changes()"]);
    assert_eq!(show(db.apply(Batch { state, ..ask }).steps[0].as_ref().unwrap()), "3 3");
    assert_eq!(db.run(&["SELECT last_insert_rowid(), changes()"]), ["0 0"]);
    assert_eq!(db.node.execute(&["SELECT 1"]), ["50/1"]);
}

#[test]
fn a_full_text_index_does_not_depend_on_whether_a_node_has_seen_changes_called() {
    let hashes = [false, true].map(|restarts| {
        let mut node = Db::new(&SCHEMA).node;
        node.one(Action::Batch(batch(&["SELECT changes()"])));
        if restarts {
            node = node.restart();
        }
        let insert = "INSERT INTO words VALUES ('word')";
        node.one(Action::Batch(batch(&["BEGIN", insert, insert, insert, "COMMIT"])));
        hash::of_connection(node.writer.connection()).unwrap()
    });
    assert_eq!(hashes[0], hashes[1]);
}

#[test]
fn temporary_tables_end_with_their_entry_and_stay_out_of_the_change_stream() {
    let mut db = Db::new(&SCHEMA);
    db.node.one(Action::KeepChanges(KeepChanges { bytes_max: 1 << 20, age_max: 0 }));
    let since = Cursor::behind(db.node.writer.applied().id.index);
    let mut open = db.begin();
    for sql in [
        "CREATE TEMP TABLE child(id INTEGER PRIMARY KEY AUTOINCREMENT, x)",
        "CREATE TABLE temp.other AS SELECT 1 AS x",
        "CREATE INDEX temp.by_x ON other(x)",
        "CREATE TRIGGER temp.copy AFTER INSERT ON main.log BEGIN INSERT INTO other(x) VALUES (2); END",
        "ALTER TABLE other ADD COLUMN y",
        "INSERT INTO child(x) VALUES ('from temp')",
        "INSERT INTO log SELECT x FROM child",
        "DROP TRIGGER copy",
        "DROP TABLE other",
        "PRAGMA temp.table_info(child)",
    ] {
        open.run(sql).expect(sql);
    }
    assert!(open.run("CREATE VIRTUAL TABLE temp.pages USING dbstat").is_err());
    assert_eq!(db.commit(open), Ok(()));
    let after = ["SELECT count(*) FROM sqlite_temp_master", "SELECT name FROM sqlite_sequence"];
    assert_eq!(db.run(&after), ["0", "child"]);
    assert_eq!(db.begin().ask(after[0]), "0");
    let found = find(db.node.writer.connection(), since, usize::MAX, false).unwrap();
    let ChangesFound::Next(changes, _) = found else { panic!("{found:?}") };
    let is_of_log = |change: &Change| matches!(change, Change::Row(row) if row.table.name == "log");
    assert!(changes.len() == 1 && is_of_log(&changes[0].change), "{changes:#?}");
}

#[test]
fn a_table_with_the_largest_rowid_gets_no_random_ones_after_it_is_renamed() {
    for create in ["CREATE TABLE x(a)", "CREATE TEMP TABLE x(a)"] {
        let results = Db::new(&[]).run(&[
            create,
            "INSERT INTO x(rowid) VALUES (9223372036854775807)",
            "ALTER TABLE x RENAME TO y",
            "INSERT INTO y VALUES (1)",
        ]);
        assert!(results[3].contains("the largest rowid"), "{create}: {results:?}");
    }
}

#[test]
fn the_outcome_of_a_commit_can_be_asked_for_under_its_key() {
    let mut db = Db::new(&SCHEMA);
    let mut open = db.begin();
    open.run("INSERT INTO log VALUES (1)").unwrap();
    open.run("COMMIT").unwrap();
    let mut send = |key: &[u8], batch: Batch| {
        let action = Action::Batch(batch);
        let request = RequestId::from_client(key, Index(0), &action).ok();
        let id = LogId { term: Term(1), index: db.node.writer.applied().id.index.next() };
        let command = Command { unix_time_us: 1, seed: 0, action, request };
        db.node.writer.apply_batch(&[(id, Item::Command(command))]).unwrap().remove(0)
    };
    assert!(result_of(send(b"late", Batch::outcome_query())).steps[0].as_ref().unwrap().is_err());
    assert!(send(b"late", open.entry.clone()).request_error.is_some());
    for batch in [open.entry.clone(), open.entry, Batch::outcome_query()] {
        assert!(result_of(send(b"key", batch)).steps[0].as_ref().unwrap().is_ok());
    }
    assert_eq!(db.run(&["SELECT count(*) FROM log"]), ["1"]);
}

#[test]
fn a_transaction_that_exceeds_a_limit_is_rolled_back() {
    let db = Db::new(&SCHEMA);
    let end_of = |open: &mut Open, step: &Statement| {
        let error = (0..200).find_map(|_| open.overlay.run(step).err()).expect("it has ended");
        assert_eq!(open.overlay.run(&statement("COMMIT")), Err(error.clone()));
        format!("{error}")
    };
    let parameters = vec![Parameter { name: None, value: Value::Blob(vec![0; 1 << 20]) }];
    let long = Statement { parameters, ..statement("SELECT length(?)") };
    assert!(end_of(&mut db.begin(), &long).contains("32 MiB of SQL and parameters (split it into"));

    let (mut idle, select) = (db.begin(), statement("SELECT 1"));
    assert!(db.readers.overlays().enforce_limits(Instant::now() + Duration::from_secs(30)));
    assert_eq!(idle.ask("SELECT 1"), "1");
    assert!(!db.readers.overlays().enforce_limits(Instant::now() + Duration::from_secs(61)));
    assert!(end_of(&mut idle, &select).starts_with("TRANSACTION_TIMEOUT"));
    assert_eq!(db.readers.oldest_read(), None);

    let mut replaced = db.begin();
    db.readers.hold(Duration::ZERO);
    db.readers.reopen();
    assert!(end_of(&mut replaced, &select).ends_with("the database is being replaced"));
}

#[test]
fn parameters_are_bound_by_position_or_by_name() {
    let node = Node::new();
    let bound = |sql: &str, names: &[Option<&str>]| {
        let mut statement = node.writer.connection().prepare(sql).unwrap().0.unwrap();
        let parameter = |(name, value): (&Option<&str>, i64)| Parameter {
            name: name.map(str::to_owned),
            value: Value::Integer(value),
        };
        let parameters: Vec<_> = names.iter().zip(1..).map(parameter).collect();
        bind(&mut statement, &parameters).map_err(|error| error.code)?;
        statement.step().unwrap();
        Ok((0..statement.column_count())
            .filter_map(|n| statement.column_integer(n))
            .collect::<Vec<_>>())
    };
    assert_eq!(bound("SELECT ?2, ?1", &[None, None]), Ok(vec![2, 1]));
    assert_eq!(bound("SELECT :a, @b, :a", &[Some("b"), Some(":a")]), Ok(vec![2, 1, 2]));
    assert_eq!(bound("SELECT $2, $1", &[Some("1"), Some("2")]), Ok(vec![2, 1]));
    for names in [&[][..], &[None, None], &[Some("b")]] {
        assert_eq!(bound("SELECT :a", names), Err(Code::ARGUMENTS));
    }
}

const ALTERED: [&str; 15] = [
    "CREATE TABLE t(id INTEGER PRIMARY KEY, /* a, b */ code TEXT UNIQUE ON CONFLICT REPLACE, r REAL, twice AS (code || code), CHECK (t.id > 0))",
    "CREATE TABLE child(t REFERENCES t ON DELETE CASCADE, code REFERENCES t(code) ON UPDATE SET NULL)",
    "CREATE TABLE log(what)",
    "CREATE TABLE pair(a TEXT, b TEXT, c TEXT, PRIMARY KEY (a, b))",
    "CREATE TABLE bare(a TEXT, b TEXT, c TEXT, PRIMARY KEY (a, b)) WITHOUT ROWID",
    "CREATE VIRTUAL TABLE words USING fts5(text)",
    "CREATE TRIGGER noted AFTER UPDATE ON t BEGIN INSERT INTO log VALUES (new.id); END",
    "INSERT INTO t VALUES (3, '10', 1), (9223372036854775807, '9', NULL)",
    "INSERT INTO child VALUES (3, '10')",
    "INSERT INTO pair(rowid, a, b) VALUES (7, '1', '2')",
    "INSERT INTO bare VALUES ('1', '2', '3')",
    "ALTER TABLE t ADD COLUMN added TEXT DEFAULT 'old'",
    "CREATE INDEX partial ON t(r) WHERE code > 5",
    "CREATE INDEX computed ON t(typeof(r), code < 5, twice, added)",
    "ANALYZE",
];

const ALTERATIONS: [&str; 6] = [
    "ALTER TABLE `t` ALTER COLUMN \"added\" TO \"added\" text NOT NULL DEFAULT 'new'; -- done",
    "alter table main.T alter column CODE to code integer unique on conflict replace",
    "ALTER TABLE t ALTER COLUMN r TO r text CHECK (r <> 'a,b)')",
    "ALTER TABLE pair ALTER COLUMN a TO a integer",
    "ALTER TABLE pair ALTER COLUMN c TO c REFERENCES t(id) ON DELETE cascade",
    "ALTER TABLE bare ALTER COLUMN c TO c integer",
];

#[test]
fn an_altered_column_keeps_its_rows_on_every_replica() {
    let insert = "INSERT INTO words VALUES ('word')";
    let script = [&[insert][..], &ALTERATIONS, &[insert]].concat();
    for way in ["alone", "batch", "interactive"] {
        let (mut db, mut replica) = (Db::new(&ALTERED), Db::new(&ALTERED).node.restart());
        let other = Connection::open(db.node.writer.path(), Access::ReadOnly, None).unwrap();
        let values = "SELECT id, quote(code), quote(r), added FROM t";
        assert_eq!(ask_sqlite(&other, values), "3 '10' 1.0 old 9223372036854775807 '9' NULL old");
        let entries = match way {
            "alone" => script.iter().map(|sql| batch(&[sql])).collect(),
            "batch" => vec![batch(&[&["BEGIN"][..], &script, &["COMMIT"]].concat())],
            _ => {
                let mut open = db.begin();
                for sql in script.iter().chain(&["SELECT changes(), total_changes()", "COMMIT"]) {
                    open.run(sql).unwrap();
                }
                vec![open.entry]
            }
        };
        for entry in &entries {
            assert_eq!(show(db.apply(entry.clone()).steps.pop().flatten().as_ref().unwrap()), "");
        }
        replica.apply(entries.into_iter().map(Action::Batch).collect());
        let hash_of = |node: &Node| hash::of_connection(node.writer.connection()).unwrap();
        assert_eq!(hash_of(&replica), hash_of(&db.node), "{way}");
        for (sql, expected) in [
            (values, "3 10 '1.0' old 9223372036854775807 9 NULL old"),
            ("SELECT * FROM child", "3 10"),
            ("SELECT count(*) FROM log", "0"),
            ("SELECT pair.rowid, quote(pair.a), quote(bare.c) FROM pair, bare", "7 1 3"),
            ("SELECT count(*) FROM words('word')", "2"),
            ("PRAGMA integrity_check", "ok"),
        ] {
            assert_eq!(ask_sqlite(&other, sql), expected, "{way}");
        }
        // Triggers, foreign keys and checks are in force again, and the catalogue is closed.
        let after = db.run(&[
            "INSERT INTO t(id) VALUES (4) RETURNING added",
            "UPDATE t SET r = 2 WHERE id = 4",
            "SELECT * FROM log",
            "INSERT INTO pair(c) VALUES (5)",
            "UPDATE t SET r = 'a,b)'",
            "DELETE FROM sqlite_schema",
        ]);
        assert_eq!(after[..3], ["new", "", "4"]);
        for (error, cause) in after[3..].iter().zip(["FOREIGN KEY", "CHECK", "not be modified"]) {
            assert!(error.contains(cause), "{error}");
        }
    }
}

#[test]
fn a_column_that_cannot_be_altered_stays_as_it_was() {
    let mut db = Db::new(&ALTERED);
    db.run(&["INSERT INTO t(id, code) VALUES (4, '010')"]);
    let before = db.node.dump();
    for (table, change, cause) in [
        ("t", "r TO r real NOT NULL ON CONFLICT IGNORE", "NOT NULL constraint failed: t.r"),
        ("t", "r TO r CHECK (id > 3)", "CHECK constraint failed"),
        ("t", "r TO r REFERENCES t(id)", "FOREIGN KEY constraint failed"),
        ("t", "code TO code integer UNIQUE ON CONFLICT REPLACE", "UNIQUE constraint failed"),
        ("t", "code TO code text", "must stay"),
        ("t", "r TO r COLLATE nocase", "must stay"),
        ("t", "r TO r PRIMARY KEY", "must stay"),
        ("t", "r TO r AS (1)", "must stay"),
        ("t", "r TO s", "RENAME COLUMN"),
        ("t", "id TO id int PRIMARY KEY", "is the PRIMARY KEY"),
        ("bare", "a TO a integer", "is the PRIMARY KEY"),
        ("t", "twice TO twice AS (1)", "is generated"),
        ("t", "r TO r, extra", "one column"),
        ("t", "r TO r) --", "one column"),
        ("t", "r TO r DEFAULT 'open", "one column"),
        ("t", "r TO r; DROP TABLE t", "more than one statement"),
        ("t", "r TO r NOT", "syntax error"),
        ("t", "r TO r CHECK (missing)", "no such column"),
        ("t", "r TO r CHECK (sqlite_compileoption_used('a'))", "not authorized"),
        ("t", "r TO r REFERENCES sqlite_stat1", "not allowed"),
        ("t", "missing TO missing", "no such column"),
        ("temp.t", "r TO r", "no such table"),
        ("sqlite_ferrolite", "id TO id", "no such table"),
        ("sqlite_stat1", "tbl TO tbl", "virtual or internal"),
        ("words", "text TO text", "virtual or internal"),
        ("words_content", "c0 TO c0", "virtual or internal"),
    ] {
        let sql = format!("ALTER TABLE {table} ALTER COLUMN {change}");
        let error = db.run(&[&sql]).remove(0);
        assert!(error.contains(cause), "{sql}: {error}");
        let mut open = db.begin();
        assert_eq!(open.ask(&sql), error);
        assert_eq!(open.ask("SELECT quote(r) FROM t WHERE id = 3"), "1.0");
        assert_eq!(db.commit(open), Ok(()));
        assert_eq!(db.node.dump(), before, "{sql}");
    }
    let trigger = "CREATE TEMP TRIGGER gone AFTER UPDATE ON t BEGIN DELETE FROM child; END";
    assert!(db.run(&[trigger, ALTERATIONS[0]])[1].contains("temporary trigger"));
    let default = "INSERT INTO t(id) VALUES (5) RETURNING added";
    let undone =
        ["BEGIN", "SAVEPOINT a", ALTERATIONS[0], default, "ROLLBACK TO a", default, "ROLLBACK"];
    assert_eq!(db.run(&undone), ["", "", "", "new", "", "old", ""]);
    db.run(&["WITH n(x) AS (SELECT 1 UNION SELECT x + 1 FROM n LIMIT 500) INSERT INTO log SELECT x FROM n"]);
    let before = db.node.dump();
    // The budget ends in each part of the statement in turn.
    for vm_steps_max in (1..8).map(|n| n * 2000) {
        let slow = batch(&["ALTER TABLE log ALTER COLUMN what TO what text"]);
        let result = db.apply(Batch { vm_steps_max, ..slow }).steps.remove(0).unwrap();
        assert_eq!(result.unwrap_err().code, Code::INTERRUPT);
        assert_eq!(db.node.dump(), before);
    }
    assert_eq!(db.run(&["UPDATE t SET r = 2 WHERE id = 3", "SELECT count(*) FROM log"])[1], "501");
}

#[test]
fn the_change_stream_names_an_altered_table_only_if_values_were_converted() {
    let mut db = Db::new(&ALTERED);
    db.node.one(Action::KeepChanges(KeepChanges { bytes_max: 1 << 20, age_max: 0 }));
    let since = Cursor::behind(db.node.writer.applied().id.index);
    db.run(&["BEGIN", ALTERATIONS[2], "ROLLBACK", ALTERATIONS[0], ALTERATIONS[1]]);
    let found = find(db.node.writer.connection(), since, usize::MAX, false).unwrap();
    let ChangesFound::Next(changes, _) = found else { panic!("{found:?}") };
    let schema = |number: usize| Change::Schema(ALTERATIONS[number].to_owned());
    let changes: Vec<_> = changes.iter().map(|found| found.change.clone()).collect();
    assert_eq!(changes, [schema(0), schema(1), Change::Unlisted("t".to_owned())]);
}

const FAMILY: [&str; 6] = [
    "CREATE TABLE p(id INTEGER PRIMARY KEY, up REFERENCES p ON DELETE CASCADE)",
    "CREATE TABLE c(p REFERENCES P ON DELETE CASCADE)",
    "CREATE TABLE n(p REFERENCES p ON DELETE SET NULL)",
    "INSERT INTO p VALUES (1, NULL), (2, 1)",
    "INSERT INTO c VALUES (1)",
    "INSERT INTO n VALUES (2), (NULL)",
];
const MEMBERS: &str = "SELECT (SELECT count(*) FROM p), (SELECT sum(p) FROM c), sum(p) FROM n";

#[test]
fn a_rebuild_by_a_tool_keeps_the_rows_that_refer_to_the_table() {
    for (copy, is_interactive) in [("__new_p", false), ("_alembic_tmp_p", true)] {
        let mut db = Db::new(&FAMILY);
        db.run(&["CREATE TABLE strict(p REFERENCES p)", "INSERT INTO strict VALUES (1)"]);
        let create = format!(
            "CREATE TABLE {copy}(id INTEGER PRIMARY KEY, up REFERENCES p ON DELETE CASCADE)"
        );
        let refused = db.run(&[&create, "DROP TABLE p"]);
        assert!(refused[1].contains("would delete"), "an empty copy does not count: {refused:?}");
        let fill = format!("INSERT INTO {copy} SELECT * FROM p");
        let rename = format!("ALTER TABLE {copy} RENAME TO p");
        let rest = [&fill, "DROP TABLE `p`;", &rename, "INSERT INTO c VALUES (9)"];
        let told: Vec<_> = if is_interactive {
            let mut open = db.begin();
            let told = rest.map(|sql| open.ask(sql)).into();
            assert_eq!(db.commit(open), Ok(()));
            told
        } else {
            rest.iter().flat_map(|sql| db.run(&[sql])).collect()
        };
        assert_eq!(
            told,
            ["", "", "", "SQLITE_CONSTRAINT_FOREIGNKEY: FOREIGN KEY constraint failed"]
        );
        assert_eq!(db.run(&[MEMBERS, "PRAGMA foreign_key_check"]), ["2 1 2", ""]);
    }
}

#[test]
fn drop_table_never_changes_the_rows_of_another_table() {
    let mut db = Db::new(&FAMILY);
    let refusal = |child| format!("would delete or change rows of {child},");
    for sql in ["DROP TABLE p", "; drop table if exists MAIN.[P] -- x", "DROP TABLE 'p';"] {
        for told in [db.run(&[sql]).remove(0), db.begin().ask(sql)] {
            assert!(
                told.starts_with("SQLITE_CONSTRAINT") && told.contains(&refusal("c")),
                "{told}"
            );
        }
    }
    assert!(
        db.run(&["BEGIN", "DROP TABLE c", "DROP TABLE p", "ROLLBACK"])[2].contains(&refusal("n"))
    );
    assert_eq!(db.run(&[MEMBERS]), ["2 1 2"]);
    for before in [
        &["DELETE FROM p"][..],
        &["DROP TABLE c", "DELETE FROM n WHERE p IS NOT NULL"],
        &["CREATE TEMP TABLE p(a)"],
    ] {
        let mut open = db.begin();
        before.iter().for_each(|sql| assert_eq!(open.ask(sql), ""));
        assert_eq!(open.ask("DROP TABLE p"), "", "after {before:?}");
    }
    let script = ["PRAGMA foreign_keys = OFF", "DROP TABLE p", "SELECT p FROM c"];
    assert_eq!(db.run(&script), ["", "", "1"]);
}

#[test]
fn no_join_compares_page_numbers() {
    let mut db = Db::new(&["CREATE TABLE t(rootpage, name)", "INSERT INTO t VALUES (3, 't')"]);
    for sql in [
        "SELECT count(*) FROM t JOIN sqlite_master USING (name, \"RootPage\")",
        "INSERT INTO t SELECT rootpage, 1 FROM t NATURAL JOIN main.[sqlite_schema]",
        "CREATE VIEW v AS SELECT rootpage FROM sqlite_master FULL JOIN t USING (rootpage)",
    ] {
        for told in [db.run(&[sql]).remove(0), db.begin().ask(sql)] {
            assert!(told.ends_with("join with ON"), "{sql}: {told}");
        }
    }
    let allowed = [
        "SELECT m.rootpage FROM t JOIN sqlite_master m USING (name)",
        "SELECT rootpage FROM t NATURAL JOIN t AS u",
    ];
    assert_eq!(db.run(&allowed), ["Null", "3"]);
}
