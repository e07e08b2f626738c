//! The stream of changes rebuilds the database, whatever happens to the nodes that send it.
//!
//! Random statements run all the time. Meanwhile nodes are killed, and they get copies of the
//! leader's database: because the log no longer reaches back to them, because their disk was empty,
//! and because their own copy was wrong. One client follows each node, and one goes from node to
//! node. Each of them runs the changes in a plain SQLite database of its own.

use crate::support::changes::{Listener, wait_for_list};
use crate::support::group::{Group, LIMIT, applied, execute_until_done, local_rows};
use crate::support::script::{SCHEMA, extraordinary, ordinary};
use crate::support::{Client, POLL_PAUSE, Rng, TempDir, poll, repeat, seed};
use rusqlite::Connection;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// The log is dropped early, and the list of changes never.
const FLAGS: [&str; 5] = [
    "-changes-size=256MB",
    "-raft-snap=50",
    "-raft-snap-int=100ms",
    "-raft-snap-wal-size=0",
    "-raft-wal-segment-size=65536",
];
/// Far above the time that the whole test needs.
const TEST_LIMIT: Duration = Duration::from_secs(600);
/// Requests between two faults.
const REQUESTS: u64 = 25;
const LAST: &str = "the end";

/// What may happen to the nodes.
#[derive(Clone, Copy, Debug)]
enum Fault {
    LeaderDies,
    LeaderGivesUp,
    FollowerMissesTheLog,
    FollowerIsEmptied,
    FollowerDiffers,
}

/// Writes random statements to random nodes.
struct Writer {
    ports: Vec<u16>,
    requests: AtomicU64,
    is_stopped: AtomicBool,
}

/// Ends the threads when the test fails, which would otherwise wait for them.
struct Failing<'a>(&'a AtomicBool);

impl Drop for Failing<'_> {
    fn drop(&mut self) {
        self.0.fetch_or(std::thread::panicking(), Ordering::Relaxed);
    }
}

impl Writer {
    fn run(&self, mut dice: Rng, has_failed: &AtomicBool) {
        while !self.is_stopped.load(Ordering::Relaxed) && !has_failed.load(Ordering::Relaxed) {
            let statements: Vec<String> = (0..=dice.below(4))
                .map(|_| match dice.below(100) {
                    // Each client runs each change for itself.
                    0..6 => extraordinary(&mut dice).replace("LIMIT 20000", "LIMIT 200"),
                    _ => ordinary(&mut dice),
                })
                .collect();
            let whole = if dice.below(4) == 0 { "&transaction" } else { "" };
            let port = self.ports[dice.below(3) as usize];
            let mut client = Client::new(port).with_timeout(Duration::from_secs(10));
            // While a node is dead or has no leader, nothing is written, or it is.
            let path = format!("/db/execute?timeout=2s{whole}");
            match client.post(&path, &json!(statements).to_string()) {
                Ok(reply) if reply.status == 200 => {
                    self.requests.fetch_add(1, Ordering::Relaxed);
                }
                _ => std::thread::sleep(POLL_PAUSE),
            }
        }
    }

    fn wait_for_requests(&self, has_failed: &AtomicBool) {
        let goal = self.requests.load(Ordering::Relaxed) + REQUESTS;
        poll("more writes", LIMIT, || {
            assert!(!has_failed.load(Ordering::Relaxed), "a client has failed");
            (self.requests.load(Ordering::Relaxed) >= goal).then_some(())
        });
    }
}

/// A client with its own copy of the database, which knows only the changes.
struct Follower {
    copy: Connection,
    /// Ids and changes, as they arrived.
    seen: Vec<(String, Value)>,
    connections: u32,
}

impl Follower {
    /// Follows one of the nodes after the other until the last change has come.
    fn run(ports: &[u16], start: &str, mut dice: Rng, has_failed: &AtomicBool) -> Follower {
        let _failing = Failing(has_failed);
        let copy = Connection::open_in_memory().expect("there is memory");
        // What triggers and foreign keys have done is in the list.
        copy.execute_batch("PRAGMA foreign_keys = OFF; PRAGMA ignore_check_constraints = ON")
            .expect("SQLite knows them");
        let mut follower = Follower { copy, seen: Vec::new(), connections: 0 };
        let end = Instant::now() + TEST_LIMIT;
        while Instant::now() < end && !has_failed.load(Ordering::Relaxed) {
            let port = ports[dice.below(ports.len() as u64) as usize];
            let last = follower.seen.last().map_or(start, |(id, _)| id);
            match Listener::open(port, &format!("/db/changes?exact&since={last}"), "") {
                Ok(Ok(mut listener)) => {
                    follower.connections += 1;
                    for _ in 0..dice.between(1, 300) {
                        let Some((id, change)) = listener.next() else { break };
                        if follower.take(id, change) {
                            return follower;
                        }
                    }
                }
                // The node is dead, or has no database yet.
                Err(_) | Ok(Err((503, _))) => std::thread::sleep(POLL_PAUSE),
                Ok(Err(refusal)) => panic!("after {last}: {refusal:?}"),
            }
        }
        panic!("the last change has not come: {:?}", follower.seen.last())
    }

    /// Gives true for the last change.
    fn take(&mut self, id: String, change: Value) -> bool {
        let before = self.seen.last().map(|(id, _)| place(id));
        assert!(before < Some(place(&id)), "{id} comes after {before:?}: {change}");
        let index = change["index"].as_u64().unwrap_or_else(|| panic!("{id}: {change}"));
        assert_eq!(index, place(&id).0);
        self.apply(&change);
        let is_last = change["after"]["what"] == json!(format!("'{LAST}'"));
        self.seen.push((id, change));
        is_last
    }

    fn apply(&self, change: &Value) {
        let run = |sql: &str| {
            let done = self.copy.execute_batch(sql);
            done.unwrap_or_else(|error| panic!("{error}: {sql}, for {change}"));
        };
        let text = |key: &str| change[key].as_str().expect("a text");
        match text("op") {
            "SCHEMA" => {
                let sql = text("sql");
                if !sql.contains("TRIGGER") && !sql.contains("VIRTUAL TABLE") {
                    run(sql);
                }
            }
            "UNLISTED" => assert!(["doc", "old", "box"].contains(&text("table")), "{change}"),
            "INSERT" | "UPDATE" | "DELETE" => {
                let table = text("table");
                if let Some(row) = change["before"].as_object() {
                    let is =
                        |(name, value): (&String, &Value)| format!("{name} IS {}", sql_of(value));
                    let mut is: Vec<String> = row.iter().map(is).collect();
                    is.extend(change["old_row_id"].as_i64().map(|id| format!("rowid = {id}")));
                    run(&format!("DELETE FROM {table} WHERE {}", is.join(" AND ")));
                    assert_eq!(self.copy.changes(), 1, "{change}");
                }
                if let Some(row) = change["after"].as_object() {
                    let computed = self.computed_columns(table);
                    let (mut names, mut values): (Vec<_>, Vec<_>) = row
                        .iter()
                        .filter(|(name, _)| !computed.contains(name))
                        .map(|(name, value)| (name.as_str(), sql_of(value).to_owned()))
                        .unzip();
                    if let Some(id) = change["new_row_id"].as_i64() {
                        names.push("rowid");
                        values.push(id.to_string());
                    }
                    let (names, values) = (names.join(", "), values.join(", "));
                    run(&format!("INSERT INTO {table}({names}) VALUES({values})"));
                }
            }
            _ => panic!("nobody has asked for {change}"),
        }
    }

    fn computed_columns(&self, table: &str) -> Vec<String> {
        texts(
            &self.copy,
            &format!("SELECT name FROM pragma_table_xinfo('{table}') WHERE hidden > 1"),
        )
    }
}

/// The value as SQL.
fn sql_of(value: &Value) -> &str {
    value.as_str().unwrap_or("NULL")
}

/// The entry, and the number of the change in it.
fn place(id: &str) -> (u64, u32) {
    let (index, number) = id.split_once('-').expect("an entry and a number");
    (index.parse().expect("a number"), number.parse().expect("a number"))
}

fn texts(database: &Connection, sql: &str) -> Vec<String> {
    let mut statement = database.prepare(sql).unwrap_or_else(|error| panic!("{error}: {sql}"));
    let rows = statement.query_map([], |row| row.get(0)).expect("no parameters");
    rows.collect::<Result<_, _>>().unwrap_or_else(|error| panic!("{error}: {sql}"))
}

/// All tables, indexes and rows, apart from virtual tables.
fn content(database: &Connection) -> Vec<String> {
    let tables = "SELECT name FROM pragma_table_list WHERE schema = 'main' AND type = 'table' \
                  AND name NOT LIKE 'sqlite_%' ORDER BY name";
    let mut content = Vec::new();
    for table in texts(database, tables) {
        let schema = format!(
            "SELECT sql FROM sqlite_schema WHERE tbl_name = '{table}' AND type <> 'trigger' AND sql <> '' ORDER BY name"
        );
        content.extend(texts(database, &schema));
        let columns = format!(
            "SELECT 'quote(' || name || ')' FROM pragma_table_xinfo('{table}') UNION ALL \
             SELECT 'rowid' FROM pragma_table_list WHERE name = '{table}' AND wr = 0"
        );
        let columns = texts(database, &columns).join(" || ',' || ");
        let rows = texts(database, &format!("SELECT {columns} FROM {table} ORDER BY 1"));
        content.extend(rows.into_iter().map(|row| format!("{table}: {row}")));
    }
    content
}

/// Waits until a node that has just been started has got a copy of the leader's database.
fn wait_for_copy(group: &Group, at: usize) {
    group.node(at).wait_for_log("installed a snapshot");
}

/// Writes until no running node has the log of this moment any more.
fn drop_log(group: &Group, running: &[usize]) {
    let update = format!("UPDATE fixed SET x = x /* {} */", "long ".repeat(4000));
    for at in running {
        let last = group.node(*at).log_segments().last().copied();
        repeat("the log to be dropped", LIMIT, || {
            execute_until_done(group.node(*at), &update);
            (group.node(*at).log_segments().first().copied() > last).then_some(())
        });
    }
}

fn cause(group: &mut Group, fault: Fault) {
    let (leader, follower) = (group.leader(), group.follower());
    let others: Vec<usize> = (0..3).filter(|at| *at != follower).collect();
    match fault {
        Fault::LeaderDies => {
            group.kill(leader);
            group.restart(leader);
        }
        Fault::LeaderGivesUp => {
            let _ = group.node(leader).client().post("/leader", "");
        }
        Fault::FollowerMissesTheLog => {
            group.kill(follower);
            drop_log(group, &others);
            group.restart(follower);
            wait_for_copy(group, follower);
        }
        Fault::FollowerIsEmptied => {
            group.kill(follower);
            drop_log(group, &others);
            std::fs::remove_dir_all(group.data(follower)).expect("the directory is there");
            let join = format!("-join={}", group.raft_address(leader));
            let flags: Vec<&str> = FLAGS.into_iter().chain([join.as_str()]).collect();
            group.replan(follower, &flags);
            group.restart(follower);
            wait_for_copy(group, follower);
            group.wait_voters(3);
        }
        Fault::FollowerDiffers => {
            group.stop(follower);
            let file =
                Connection::open(group.data(follower).join("db.sqlite")).expect("a database");
            file.execute_batch("UPDATE fixed SET x = 'wrong'").expect("nobody else uses it");
            drop(file);
            group.restart(follower);
            // Its clients follow it while it gets the copy.
            poll("the difference to be found", LIMIT, || {
                let node = group.node(follower);
                let _ = group.node(leader).client().post("/verify", "").ok()?;
                (node.log().contains("installed a snapshot")).then_some(())
            });
            assert_eq!(local_rows(group.node(follower), "fixed"), json!([["right"]]));
        }
    }
}

/// Takes the place of all requests that are still on their way: they end with the processes.
fn restart_all(group: &mut Group) {
    (0..3).for_each(|at| group.kill(at));
    (0..3).for_each(|at| group.spawn(at));
    group.leader();
}

fn write_last(group: &Group) {
    let body = json!([["INSERT INTO audit(what) VALUES(?)", LAST]]).to_string();
    poll("the last write", LIMIT, || {
        let mut client = group.node(0).client();
        let reply =
            client.call("POST", "/db/execute", &[("Idempotency-Key", "last")], body.as_bytes());
        reply.ok().filter(|reply| reply.status == 200 && !reply.text().contains("\"error\""))
    });
}

fn backup(group: &Group, dir: &Path) -> Connection {
    let reply = group.node(group.leader()).client().get("/db/backup").expect("an answer");
    let path = dir.join("backup");
    std::fs::write(&path, &reply.body).expect("the directory can be written");
    Connection::open(path).expect("a database")
}

#[test]
fn the_changes_rebuild_the_database_while_nodes_get_copies_of_it() {
    // Other tests of this process open writers, which need this before SQLite is first used.
    assert!(ferrolite_sqlite::memory::install());
    let mut dice = Rng::new(seed(1));
    let mut group = Group::start("rebuilt", 3, &FLAGS);
    wait_for_list(group.node(0));
    let start = applied(group.node(0)).to_string();
    group.node(0).execute(&json!(SCHEMA).to_string());
    group.node(0).execute(r#"["CREATE TABLE fixed(x)", "INSERT INTO fixed VALUES('right')"]"#);
    let ports: Vec<u16> = group.launches.iter().map(|launch| launch.http_port).collect();
    let writer = Writer {
        ports: ports.clone(),
        requests: AtomicU64::new(0),
        is_stopped: AtomicBool::new(false),
    };
    let mut faults = [
        Fault::LeaderDies,
        Fault::LeaderGivesUp,
        Fault::FollowerMissesTheLog,
        Fault::FollowerIsEmptied,
        Fault::FollowerDiffers,
    ];
    for at in (1..faults.len()).rev() {
        faults.swap(at, dice.below(at as u64 + 1) as usize);
    }
    let has_failed = &AtomicBool::new(false);
    let followers: Vec<Follower> = std::thread::scope(|scope| {
        let _failing = Failing(has_failed);
        let writing = scope.spawn({
            let dice = Rng::new(dice.next_u64());
            let writer = &writer;
            move || writer.run(dice, has_failed)
        });
        let places = ports.chunks(1).chain([&ports[..]]);
        let following: Vec<_> = places
            .map(|ports| {
                let (dice, start) = (Rng::new(dice.next_u64()), start.as_str());
                scope.spawn(move || Follower::run(ports, start, dice, has_failed))
            })
            .collect();
        for fault in faults {
            writer.wait_for_requests(has_failed);
            println!("{fault:?}");
            cause(&mut group, fault);
        }
        writer.wait_for_requests(has_failed);
        writer.is_stopped.store(true, Ordering::Relaxed);
        writing.join().expect("it never fails");
        restart_all(&mut group);
        write_last(&group);
        following.into_iter().map(|it| it.join().expect("a client has failed")).collect()
    });
    let scratch = TempDir::new("rebuilt-backup");
    let expected = content(&backup(&group, scratch.path()));
    for follower in &followers {
        assert!(follower.seen == followers[0].seen, "two nodes have sent other changes");
        assert_eq!(content(&follower.copy), expected);
    }
    println!(
        "{} requests, {} changes, {} rows and definitions, connections: {:?}",
        writer.requests.load(Ordering::Relaxed),
        followers[0].seen.len(),
        expected.len(),
        followers.iter().map(|follower| follower.connections).collect::<Vec<_>>()
    );
    group.assert_equal_copies(&["plain", "item", "keyed", "audit", "doc"]);
}
