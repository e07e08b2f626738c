//! `ferrolite restore`, `backups` and `verify`, as an operator uses them.

use crate::support::fault::shift_clock;
use crate::support::{Launch, Node, TempDir, poll};
use ferrolite_base::text::time::utc_us;
use ferrolite_sqlite::{Access, Connection};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const LIMIT: Duration = Duration::from_secs(90);

/// Runs the program. Returns its exit status, and what it wrote to stdout and stderr.
fn run(arguments: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_ferrolite")).args(arguments).output();
    let output = output.expect("the program runs");
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(text).expect("the output is text"))
}

fn run_well(arguments: &[&str]) -> String {
    let (code, text) = run(arguments);
    assert_eq!(code, Some(0), "{arguments:?}: {text}");
    text
}

fn text(path: &Path) -> &str {
    path.to_str().expect("the path is text")
}

/// A node with continuous backups, their configuration and their directory.
fn start(scratch: &Path) -> (Node, PathBuf, PathBuf) {
    start_with(scratch, &[])
}

/// The destination gets only one base backup. One from before the first write would be replaced.
fn start_with_table(scratch: &Path) -> (Node, PathBuf, PathBuf) {
    let mut node = Node::start(&scratch.join("data"), &[]);
    node.execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, x)"]"#);
    node.terminate();
    start(scratch)
}

fn start_with(scratch: &Path, flags: &[&str]) -> (Node, PathBuf, PathBuf) {
    let (config, place) = (scratch.join("backup.json"), scratch.join("place"));
    let settings = json!({
        "version": 1, "type": "file", "continuous": true, "lag": "100ms", "sub": {"dir": place}
    });
    std::fs::write(&config, settings.to_string()).expect("the directory can be written");
    let flag = format!("-auto-backup={}", config.display());
    (Node::start(&scratch.join("data"), &[flags, &[&flag]].concat()), config, place)
}

fn status(node: &Node, key: &str) -> Value {
    node.client().get(&format!("/status?key={key}")).expect("the node answers").json()
}

/// Waits until the place has everything. Returns the last index.
fn wait_until_sent(node: &Node) -> u64 {
    let applied = status(node, "store.raft.applied_index").as_u64().expect("a number");
    poll("the place to have everything", LIMIT, || {
        let backups = status(node, "continuous_backups");
        let is_sent = backups["sent_index"].as_u64()? >= applied && backups["copy_index"].is_u64();
        is_sent.then_some(())
    });
    applied
}

fn rows(dir: &Path) -> Vec<String> {
    let path = dir.join("db.sqlite");
    let connection = Connection::open(&path, Access::ReadOnly, None).expect("a database");
    connection.query_texts("SELECT CAST(x AS TEXT) FROM t ORDER BY id").expect("the table is there")
}

#[test]
fn a_restored_moment_is_the_beginning_of_a_new_cluster() {
    let scratch = TempDir::new("restore-moment");
    let (mut node, config, place) = start(scratch.path());
    node.execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, x)"]"#);
    wait_until_sent(&node);
    node.execute(r#"["INSERT INTO t(x) VALUES('one')"]"#);
    let wanted = wait_until_sent(&node);
    node.execute(r#"["DELETE FROM t"]"#);
    // The last write is sent when the node stops.
    assert_eq!(node.terminate().code, Some(0));

    let new = scratch.path().join("new");
    let index = wanted.to_string();
    let said = run_well(&["restore", "-to-index", &index, text(&config), text(&new)]);
    assert!(said.contains(&format!("the state after entry {index}")), "{said}");
    assert!(
        said.contains(&format!("ferrolite serve -config FOLDER {}\n", new.display())),
        "{said}"
    );
    assert_eq!(rows(&new), ["one"]);
    let (code, said) = run(&["restore", text(&place), text(&new)]);
    assert!(code == Some(1) && said.contains("is not empty"), "{said}");

    // The new cluster works, also after a restart and with a second node.
    let mut restored = Node::start(&new, &[]);
    restored.execute(r#"["INSERT INTO t(x) VALUES('two')"]"#);
    assert_eq!(restored.terminate().code, Some(0));
    let restored = restored.launch().start();
    let join = format!("-join=127.0.0.1:{}", restored.launch().raft_port);
    let second = Launch::new(&scratch.path().join("second"), &["-node-id=n2", &join]).start();
    assert_eq!(second.number("SELECT count(*) FROM t"), 2);

    let newest = scratch.path().join("newest");
    run_well(&["restore", text(&place), text(&newest)]);
    assert_eq!(rows(&newest), [""; 0]);
}

/// The decision about a write is a later entry, which a restore to that write does not apply.
#[test]
fn a_write_that_timed_out_is_cancelled_in_every_restore() {
    const ENDLESS: &str = r#"["INSERT INTO t(x) VALUES('kept')",
        "INSERT INTO t(x) WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c) SELECT n FROM c WHERE n < 9",
        "INSERT INTO t(x) VALUES('never')"]"#;
    let flags = ["-db-write-timeout=100ms", "-write-steps-max=0"];
    let time_out = |node: &Node| {
        let path = "/db/execute?raft_index&keep_going";
        let reply = node.client().post(path, ENDLESS).expect("an answer").json();
        let error = |at: usize| reply["results"][at]["error"].as_str().unwrap_or("").to_owned();
        assert!(error(0).is_empty() && error(1).contains("-db-write-timeout"), "{reply}");
        assert!(error(2).contains("was cancelled"), "{reply}");
        reply["raft_index"].to_string()
    };
    let scratch = TempDir::new("restore-cancelled");
    let (mut node, _, place) = start_with_table(scratch.path());
    wait_until_sent(&node);
    node.terminate();
    // The first one reaches the destination only after a restart.
    let away = scratch.path().join("away");
    std::fs::rename(&place, &away).expect("it can be moved");
    std::fs::write(&place, "").expect("a file can take its name");
    let mut node = start_with(scratch.path(), &flags).0;
    let first = time_out(&node);
    node.execute(r#"["DELETE FROM t WHERE 0"]"#);
    node.kill9();
    std::fs::remove_file(&place).and_then(|()| std::fs::rename(&away, &place)).expect("it returns");
    let node = start_with(scratch.path(), &flags).0;
    let second = time_out(&node);
    wait_until_sent(&node);
    for (index, kept) in [(first, 1), (second, 2)] {
        let new = scratch.path().join(&index);
        run_well(&["restore", "-to-index", &index, text(&place), text(&new)]);
        assert_eq!(rows(&new), vec!["kept"; kept]);
    }
}

#[test]
fn damage_is_reported_and_nothing_is_left_behind() {
    let scratch = TempDir::new("restore-damage");
    let (mut node, _, place) = start_with_table(scratch.path());
    let begin = wait_until_sent(&node);
    node.execute(r#"["INSERT INTO t(x) VALUES('one')"]"#);
    let first = wait_until_sent(&node);
    node.execute(r#"["INSERT INTO t(x) VALUES('two')"]"#);
    wait_until_sent(&node);
    assert_eq!(node.terminate().code, Some(0));
    let verified = run_well(&["verify", text(&place)]);
    assert!(verified.contains("all are good") && verified.contains("yes"), "{verified}");
    let table = run_well(&["backups", text(&place)]);
    assert!(table.contains("from index") && table.contains("this"), "{table}");

    let damaged = objects(&place.join("log"))
        .into_iter()
        .find(|path| {
            let name = path.file_name().expect("it has a name").to_string_lossy().into_owned();
            let numbers: Vec<u64> = name.split('-').filter_map(|part| part.parse().ok()).collect();
            (numbers[0]..=numbers[1]).contains(&first)
        })
        .expect("an object holds the entry");
    let mut bytes = std::fs::read(&damaged).expect("it is there");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&damaged, bytes).expect("it can be written");
    let name = damaged.strip_prefix(&place).expect("it lies there").display().to_string();

    let (code, said) = run(&["verify", text(&place)]);
    assert!(code == Some(1) && said.contains(&name) && said.contains("damaged"), "{said}");
    let new = scratch.path().join("new");
    let (code, said) = run(&["restore", text(&place), text(&new)]);
    assert!(code == Some(1) && said.contains(&name), "{said}");
    assert!(said.contains("Nothing was restored") && !new.exists(), "{said}");
    let offer = said.lines().find_map(|line| line.trim().strip_prefix("-to-index "));
    let offer = offer.and_then(|line| line.split(' ').next()).expect("a moment is offered");
    assert!(offer.parse::<u64>().is_ok_and(|index| index >= begin && index < first), "{said}");
    run_well(&["restore", "-to-index", offer, text(&place), text(&new)]);
    assert_eq!(rows(&new), [""; 0]);
}

/// One object of each kind is damaged, or is missing.
#[test]
fn each_kind_of_object_is_missed_by_name() {
    let scratch = TempDir::new("restore-kinds");
    let (mut node, config, place) = start_with_table(scratch.path());
    wait_until_sent(&node);
    node.execute(r#"["INSERT INTO t(x) VALUES('one')"]"#);
    let wanted = wait_until_sent(&node);
    node.execute(r#"["INSERT INTO t(x) VALUES('two')"]"#);
    wait_until_sent(&node);
    assert_eq!(node.terminate().code, Some(0));
    let wanted = wanted.to_string();
    let restore = |new: &Path| run(&["restore", "-to-index", &wanted, text(&config), text(new)]);
    let is_wanted = |path: &Path| {
        let name = path.file_name().expect("it has a name").to_string_lossy().into_owned();
        let numbers: Vec<u64> = name.split('-').filter_map(|part| part.parse().ok()).collect();
        let wanted: u64 = wanted.parse().expect("it was a number");
        (numbers[0]..=numbers[1]).contains(&wanted)
    };
    for kind in ["bases", "pages", "log"] {
        let mut all = objects(&place.join(kind)).into_iter();
        let path = all.find(|path| match kind {
            // Nobody misses the objects that say that a base backup has passed its restore test.
            "bases" => path.extension().is_some_and(|extension| extension == "json"),
            "log" => is_wanted(path),
            _ => true,
        });
        let path = path.expect("an object of this kind");
        let name = path.strip_prefix(&place).expect("it lies there").display().to_string();
        let good = std::fs::read(&path).expect("it is there");
        for is_missing in [false, true] {
            let mut damaged = good.clone();
            damaged[good.len() / 2] ^= 1;
            std::fs::write(&path, damaged).expect("it can be written");
            if is_missing {
                std::fs::remove_file(&path).expect("it is there");
            }
            let new = scratch.path().join("new");
            let (code, said) = restore(&new);
            assert!(code == Some(1) && !new.exists(), "{kind}: {said}");
            let is_named = match (kind, is_missing) {
                ("bases", true) => said.contains("every description of a base backup is missing"),
                // Nothing tells the name of an object that is gone, but its entries are known.
                ("log", true) => said.contains("of the log") && said.contains("missing or damaged"),
                _ => said.contains(&name) && said.contains("Nothing was restored"),
            };
            assert!(is_named, "{kind}, missing: {is_missing}: {said}");
            assert!(kind != "log" || said.contains("  -to-index "), "no moment is offered: {said}");
            let (code, said) = run(&["verify", text(&place)]);
            assert_eq!(code, Some(1), "{kind}, missing: {is_missing}: {said}");
        }
        std::fs::write(&path, good).expect("it can be written");
    }
    let new = scratch.path().join("new");
    assert_eq!(restore(&new).0, Some(0));
    assert_eq!(rows(&new), ["one"]);
}

#[test]
fn a_clock_that_was_ahead_does_not_hide_writes_silently() {
    let scratch = TempDir::new("restore-ahead");
    let (mut node, _, place) = start_with_table(scratch.path());
    wait_until_sent(&node);
    assert_eq!(node.terminate().code, Some(0));
    let node = shift_clock(node.launch().clone(), 24 * 3600).start();
    node.execute(r#"["INSERT INTO t(x) VALUES('one')"]"#);
    let last = wait_until_sent(&node).to_string();
    let (by_time, by_index) = (scratch.path().join("time"), scratch.path().join("index"));
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_micros() as i64;
    let said = run_well(&["restore", "-to-time", &utc_us(now), text(&place), text(&by_time)]);
    assert!(said.contains("can only be restored with -to-index") && rows(&by_time).is_empty());
    run_well(&["restore", "-to-index", &last, text(&place), text(&by_index)]);
    assert_eq!(rows(&by_index), ["one"]);
}

/// The checksums of the copy fit, but the leader's database was another one.
#[test]
fn verify_names_a_copy_with_other_content() {
    let scratch = TempDir::new("restore-content");
    let (mut node, _, place) = start_with_table(scratch.path());
    wait_until_sent(&node);
    assert_eq!(node.terminate().code, Some(0));
    // The result of a restore test may lie beside the description.
    let is_description = |path: &PathBuf| path.extension().is_some_and(|it| it == "json");
    let path = objects(&place.join("bases")).into_iter().find(is_description).expect("a base");
    let description = std::fs::read(&path).expect("it is there");
    let mut description: Value = serde_json::from_slice(&description).expect("it is JSON");
    description["base"]["content"] = json!("0".repeat(64));
    let checksum = blake3::hash(description["base"].to_string().as_bytes());
    description["hash"] = json!(checksum.to_hex().as_str());
    std::fs::write(&path, description.to_string()).expect("it can be written");
    let name = path.strip_prefix(&place).expect("it lies there").display().to_string();
    let (code, said) = run(&["verify", text(&place)]);
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains(&format!("{name}: it can be restored, but its content")), "{said}");
}

/// All files below a directory.
fn objects(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).expect("the directory is there");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    paths.flat_map(|path| if path.is_dir() { objects(&path) } else { vec![path] }).collect()
}

#[test]
fn a_single_backup_is_restored_too() {
    let scratch = TempDir::new("restore-single");
    let node = Node::start(&scratch.path().join("data"), &[]);
    node.execute(
        r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, x)", "INSERT INTO t(x) VALUES('one')"]"#,
    );
    for (name, query) in [("plain", ""), ("packed", "?compress")] {
        let reply = node.client().get(&format!("/db/backup{query}")).expect("a backup");
        let file = scratch.path().join(name);
        std::fs::write(&file, reply.body).expect("the directory can be written");
        let new = scratch.path().join(format!("{name}-new"));
        run_well(&["restore", text(&file), text(&new)]);
        assert_eq!(rows(&new), ["one"]);
        let restored = Node::start(&new, &[]);
        assert_eq!(restored.number("SELECT count(*) FROM t"), 1);
    }
    let (code, said) = run(&["restore", text(&scratch.path().join("none")), "new"]);
    assert!(code == Some(1) && said.contains("none"), "{said}");
}

#[test]
fn any_sql_that_makes_a_database_is_restored_verified_and_booted() {
    let scratch = TempDir::new("restore-sql");
    let node = Node::start(&scratch.path().join("data"), &[]);
    let sql = "CREATE TABLE t(id INTEGER PRIMARY KEY, x);\nINSERT INTO t(x) VALUES('one');\n";
    let after = |start: &str| format!("{start}{sql}").into_bytes();
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    std::io::Write::write_all(&mut packed, &after(&"\n".repeat(20))).unwrap();
    let files = [
        (after(""), ""),
        (after(&"-- nightly\n".repeat(500)), ""),
        (after("\u{feff}\r\n/* a */ drop table if exists t;"), ""),
        (after("PRAGMA defer_foreign_keys=TRUE;\nPRAGMA journal_mode=WAL;\n"), ""),
        (format!("\u{feff}{sql}").encode_utf16().flat_map(u16::to_le_bytes).collect(), ""),
        (packed.finish().unwrap(), ""),
        (after("BEGIN TRANSACTION;\n"), "COMMIT is missing"),
        (b"-- a dump that has ended before its first table\n".to_vec(), "creates nothing"),
        (
            format!("CREATE TABLE u(a); -- a{sql}").replace('\n', "").into_bytes(),
            "ends of its lines",
        ),
    ];
    for (number, (bytes, error)) in files.iter().enumerate() {
        let [file, new] = ["dump", "new"].map(|it| scratch.path().join(format!("{it}{number}")));
        std::fs::write(&file, bytes).unwrap();
        for command in [&["verify", text(&file)][..], &["restore", text(&file), text(&new)]] {
            let (code, said) = run(command);
            assert!(
                said.contains(error) && (code == Some(0)) == error.is_empty(),
                "{number}: {said}"
            );
        }
        node.execute(r#"["CREATE TABLE IF NOT EXISTS old(a)"]"#);
        let reply = node.client().with_timeout(LIMIT).call("POST", "/boot", &[], bytes).unwrap();
        assert!(reply.text().contains(error), "{number}: {}", reply.text());
        let is_replaced = node.number("SELECT count(*) FROM sqlite_schema WHERE name = 'old'") == 0;
        assert_eq!([reply.status == 200, is_replaced], [error.is_empty(); 2], "{number}");
        if error.is_empty() {
            assert_eq!(rows(&new), ["one"]);
            assert_eq!(node.rows("SELECT x FROM t"), [[json!("one")]]);
        }
    }
}

#[test]
fn a_restore_that_was_killed_is_not_served_and_can_be_repeated() {
    let scratch = TempDir::new("restore-killed");
    let (mut node, _, place) = start(scratch.path());
    node.execute(
        r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, x)", "INSERT INTO t(x) VALUES('one')"]"#,
    );
    wait_until_sent(&node);
    node.terminate();
    let new = scratch.path().join("new");
    std::fs::create_dir_all(new.join("restore.tmp")).expect("the directory can be written");
    std::fs::write(new.join("db.sqlite"), "half").expect("the directory can be written");
    let exit = Launch::new(&new, &[]).spawn().wait_exit();
    assert_eq!(exit.code, Some(1));
    assert!(exit.log.contains("run ferrolite restore again"), "{}", exit.log);
    run_well(&["restore", text(&place), text(&new)]);
    assert_eq!(rows(&new), ["one"]);
}

/// `-fk` changes what a write does, as another build might.
#[test]
fn other_rules_begin_with_a_new_copy_and_lose_no_moment() {
    let scratch = TempDir::new("restore-rules");
    let (mut node, config, place) = start(scratch.path());
    node.execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, x REFERENCES t(id))"]"#);
    wait_until_sent(&node);
    node.execute(r#"["PRAGMA foreign_keys = OFF", "INSERT INTO t(x) VALUES(77)"]"#);
    let before = status(&node, "store.raft.applied_index").as_u64().expect("a number");
    // It has had no time to send the last write. The next process does it.
    node.kill9();
    let flags = [format!("-auto-backup={}", config.display()), "-fk".to_owned()];
    let node = Launch::new(&scratch.path().join("data"), &flags.each_ref().map(String::as_str));
    let node = node.start();
    let refused = node.client().post("/db/execute", r#"["INSERT INTO t(x) VALUES(78)"]"#);
    assert!(refused.expect("an answer").text().contains("FOREIGN KEY"));
    node.execute(r#"["INSERT INTO t(x) VALUES(1)"]"#);
    wait_until_sent(&node);
    let after = poll("the new copy", LIMIT, || {
        let copy = status(&node, "continuous_backups.copy_index").as_u64()?;
        (copy > before).then(|| wait_until_sent(&node))
    });
    for (index, expected) in [(before, &["77"][..]), (after, &["77", "1"])] {
        let new = scratch.path().join(format!("new-{index}"));
        run_well(&["restore", "-to-index", &index.to_string(), text(&place), text(&new)]);
        assert_eq!(rows(&new), expected);
    }
    assert!(run_well(&["verify", text(&place)]).contains("all are good"));
}

/// What a node leaves behind the end of its WAL looks like commits behind a damaged frame.
#[test]
fn the_database_of_a_killed_node_is_restored_without_its_shm_file() {
    const ROWS: i64 = 200;
    let dir = TempDir::new("restore-no-shm");
    let [old, new] = ["old", "new"].map(|name| dir.path().join(name));
    let mut node = Node::start(&old, &[]);
    node.execute(r#"["CREATE TABLE t (a)"]"#);
    (0..ROWS).for_each(|_| drop(node.execute(r#"["INSERT INTO t VALUES (1)"]"#)));
    node.kill9();
    std::fs::remove_file(old.join("db.sqlite-shm")).expect("it is there");
    let [source, target] = [&old.join("db.sqlite"), &new].map(|it| it.display().to_string());
    run_well(&["restore", &source, &target]);
    assert_eq!(Node::start(&new, &[]).number("SELECT count(*) FROM t"), ROWS);
}
