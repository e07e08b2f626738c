//! `ferrolite import`: the tests create data directories like those of rqlite from the description
//! of the file formats, import them, and serve them with the real binary.
//!
//! Prevents: an old or damaged state that is imported without a warning, a changed source
//! directory, and a first start that loses the data, serves an empty database, or overwrites later
//! writes.

use crate::support::{Launch, TempDir, poll};
use ferrolite_sqlite::{Access, Connection};
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant, SystemTime};

const LIMIT: Duration = Duration::from_secs(60);
/// The time of the first snapshot in these tests: 2026-01-01.
const BEGAN_MS: u64 = 1_767_225_600_000;

/// The data directory of an rqlite node, and its running database.
struct Rqlite {
    home: TempDir,
    live: Connection,
    snapshots: u64,
}

impl Rqlite {
    fn new(name: &str) -> Rqlite {
        let home = TempDir::new(name);
        fs::create_dir_all(home.path().join("data")).unwrap();
        fs::write(home.path().join("data/raft.db"), "a log").unwrap();
        let live = Connection::open(&home.path().join("live"), Access::ReadWrite, None).unwrap();
        live.execute("PRAGMA journal_mode=WAL; PRAGMA wal_autocheckpoint=0").unwrap();
        Rqlite { home, live, snapshots: 0 }
    }

    fn dir(&self) -> PathBuf {
        self.home.path().join("data")
    }

    fn target(&self) -> PathBuf {
        self.home.path().join("new")
    }

    fn run(&mut self, sql: &str) -> &mut Rqlite {
        self.live.execute(sql).expect(sql);
        self
    }

    /// Returns the time of the next snapshot and its name.
    fn next(&mut self) -> String {
        self.snapshots += 1;
        format!("2-{}-{}", self.snapshots * 9, BEGAN_MS + self.snapshots * 1000)
    }

    /// Makes a snapshot in the format of version 10. The first one is full, the others have
    /// changes.
    fn snapshot(&mut self) -> PathBuf {
        let name = self.next();
        let dir = self.dir().join("wsnapshots").join(&name);
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("meta.json"), format!("{{\"ID\":\"{name}\"}}")).unwrap();
        let file = if self.snapshots == 1 { "data.db" } else { "00000001.wal" };
        if self.snapshots > 1 {
            fs::copy(self.home.path().join("live-wal"), dir.join(file)).unwrap();
        }
        self.live.checkpoint_truncate().unwrap();
        if self.snapshots == 1 {
            fs::copy(self.home.path().join("live"), dir.join(file)).unwrap();
        }
        let crc = crc32c::crc32c(&fs::read(dir.join(file)).unwrap());
        let sidecar = format!("{{\"crc\":\"{crc:08x}\",\"type\":\"castagnoli\"}}");
        fs::write(dir.join(format!("{file}.crc32")), sidecar).unwrap();
        dir.join(file)
    }

    /// Kills the node. Its files were last written `at_s` seconds after the first snapshot.
    fn kill(&self, at_s: u64) {
        let written = SystemTime::UNIX_EPOCH + Duration::from_millis(BEGAN_MS + 1000 + at_s * 1000);
        for (from, to) in [("live", "db.sqlite"), ("live-wal", "db.sqlite-wal")] {
            let to = self.dir().join(to);
            fs::copy(self.home.path().join(from), &to).unwrap();
            File::options().write(true).open(&to).unwrap().set_modified(written).unwrap();
        }
    }

    fn import(&self, flags: &[&str]) -> Output {
        let (source, target) = (self.dir(), self.target());
        import(flags, &source, &target)
    }

    /// Runs an import that must succeed and must not change the source. Returns the report.
    fn taken(&self, flags: &[&str]) -> String {
        let before = content(&self.dir());
        let output = self.import(flags);
        assert_eq!(content(&self.dir()), before);
        let (out, err) = (text(&output.stdout), text(&output.stderr));
        assert_eq!((output.status.code(), err.as_str()), (Some(0), ""), "{out}");
        out
    }

    /// Runs an import that must fail and leave no files. Returns the error message.
    fn refused(&self, flags: &[&str]) -> String {
        let before = content(&self.dir());
        let output = self.import(flags);
        assert_eq!(content(&self.dir()), before);
        assert!(!self.target().exists());
        assert_eq!(output.status.code(), Some(1), "{}", text(&output.stdout));
        text(&output.stderr)
    }

    /// Returns the single text in the imported table, then deletes the import.
    fn mark(&self) -> String {
        let file = self.target().join("imported.sqlite");
        let imported = Connection::open(&file, Access::ReadOnly, None).unwrap();
        let marks = imported.query_texts("SELECT max(mark) FROM t").unwrap();
        drop(imported);
        fs::remove_dir_all(self.target()).unwrap();
        marks.join(",")
    }
}

fn import(flags: &[&str], source: &Path, target: &Path) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ferrolite"));
    command.arg("import").args(flags).arg(source).arg(target).stdin(Stdio::null());
    command.output().expect("the binary runs")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Returns all files below a directory, with their times.
fn content(dir: &Path) -> BTreeMap<PathBuf, (Vec<u8>, SystemTime)> {
    let mut found = BTreeMap::new();
    for file in fs::read_dir(dir).unwrap() {
        let path = file.unwrap().path();
        let modified = fs::metadata(&path).unwrap().modified().unwrap();
        if path.is_dir() {
            found.extend(content(&path));
            found.insert(path, (Vec::new(), modified));
        } else {
            found.insert(path.clone(), (fs::read(&path).unwrap(), modified));
        }
    }
    found
}

fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 0x55;
    fs::write(path, bytes).unwrap();
}

#[test]
fn the_import_of_a_killed_node_has_all_that_it_had_applied() {
    let mut rqlite = Rqlite::new("import-live");
    rqlite.run("CREATE TABLE t(mark TEXT); INSERT INTO t VALUES('1')").snapshot();
    rqlite.run("PRAGMA user_version = 7; PRAGMA application_id = 77");
    rqlite.run(
        "CREATE TABLE w(k TEXT PRIMARY KEY, v) WITHOUT ROWID; INSERT INTO w VALUES('a', x'00ff')",
    );
    rqlite.run("CREATE TABLE s(i INTEGER, r REAL) STRICT; INSERT INTO s VALUES(1, 0.5)");
    rqlite.run("CREATE TABLE n(id INTEGER PRIMARY KEY AUTOINCREMENT); INSERT INTO n VALUES(41); DELETE FROM n");
    rqlite.run("CREATE VIRTUAL TABLE f USING fts5(x); INSERT INTO f VALUES('green apples')");
    rqlite.run("CREATE VIEW v AS SELECT * FROM w; INSERT INTO t VALUES('2')");
    rqlite.run("PRAGMA cache_size=2; BEGIN; INSERT INTO t VALUES(printf('9%099999d', 0)); UPDATE t SET mark = '9'");
    rqlite.kill(60);
    let report = rqlite.taken(&[]);
    assert!(report.contains("Imported: the database as of 2026-01-01T00:01:01Z (after index 9 of the log), tables: 5, rows: 5."), "{report}");
    assert!(report.contains("ends within a transaction, which is left out"), "{report}");
    assert!(report.contains("What may be missing"), "{report}");

    // Only a single node may start with the imported data.
    let mut joining = Launch::new(&rqlite.target(), &["-join", "127.0.0.1:1"]).spawn();
    let exit = joining.wait_exit();
    assert!(exit.code == Some(1) && exit.log.contains("Start this node alone first"), "{exit:?}");

    let mut node = Launch::new(&rqlite.target(), &[]).start();
    for _ in 0..2 {
        assert_eq!(node.rows("SELECT mark FROM t"), [[json!("1")], [json!("2")]]);
        assert_eq!(node.rows("SELECT k, hex(v) FROM v"), [[json!("a"), json!("00FF")]]);
        assert_eq!(node.rows("SELECT x FROM f WHERE f MATCH 'apples'"), [[json!("green apples")]]);
        assert_eq!(node.number("PRAGMA user_version"), 7);
        assert_eq!(node.number("PRAGMA application_id"), 77);
        assert_eq!(node.number("SELECT count(*) FROM pragma_table_list WHERE name IN ('w', 's') AND strict + wr = 1"), 2);
        assert!(!rqlite.target().join("imported.sqlite").exists());
        node.terminate();
        node = node.launch().clone().start();
    }
    assert_eq!(node.execute(r#"["INSERT INTO n DEFAULT VALUES"]"#)[0]["last_insert_id"], 42);
}

#[test]
fn the_import_uses_the_newest_of_database_and_snapshots() {
    let mut rqlite = Rqlite::new("import-newest");
    rqlite.run("CREATE TABLE t(mark TEXT); INSERT INTO t VALUES('1')").snapshot();
    rqlite.run("INSERT INTO t VALUES('2')").kill(0);
    rqlite.run("INSERT INTO t VALUES('3'); CREATE INDEX i ON t(mark)").snapshot();
    rqlite.run("INSERT INTO t VALUES('4')").snapshot();
    let store = rqlite.dir().join("wsnapshots");
    fs::create_dir(store.join("2-99-1767225699000.tmp")).unwrap();
    fs::write(store.join("FULL_NEEDED"), "").unwrap();
    fs::write(store.join("REAP_PLAN"), "{}").unwrap();
    let report = rqlite.taken(&[]);
    assert!(report.contains("up to index 27 of the log, tables: 1, rows: 4"), "{report}");
    assert_eq!(rqlite.mark(), "4");
    rqlite.taken(&["-from", "database"]);
    assert_eq!(rqlite.mark(), "2");

    // The database consists of the snapshot and all later entries, whatever the clock says.
    rqlite.run("INSERT INTO t VALUES('5')").kill(0);
    rqlite.taken(&[]);
    assert_eq!(rqlite.mark(), "5");
    rqlite.taken(&["--from=snapshot"]);
    assert_eq!(rqlite.mark(), "4");

    // After a regular stop, both are the same.
    rqlite.snapshot();
    rqlite.kill(0);
    let report = rqlite.taken(&[]);
    assert!(
        report.contains("up to index 36") && report.contains("After a regular stop"),
        "{report}"
    );
    assert_eq!(rqlite.mark(), "5");
    fs::remove_file(rqlite.dir().join("db.sqlite")).unwrap();
    fs::remove_file(rqlite.dir().join("db.sqlite-wal")).unwrap();
    assert!(rqlite.taken(&[]).contains("It can hold newer"));
    assert_eq!(rqlite.mark(), "5");
}

#[test]
fn snapshots_of_older_rqlite_versions_can_be_imported() {
    let mut rqlite = Rqlite::new("import-older");
    let all_in_log = rqlite.refused(&[]);
    assert!(all_in_log.contains("All data are in the log of rqlite"), "{all_in_log}");
    rqlite.run("CREATE TABLE t(mark TEXT); INSERT INTO t VALUES('7')");
    rqlite.live.checkpoint_truncate().unwrap();
    let seven = rqlite.dir().join("snapshots").join(rqlite.next());
    fs::create_dir_all(&seven).unwrap();
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packed.write_all(&fs::read(rqlite.home.path().join("live")).unwrap()).unwrap();
    let packed = packed.finish().unwrap();
    let mut state = [[0xff; 8], (packed.len() as u64).to_le_bytes()].concat();
    state.extend(packed);
    fs::write(seven.join("state.bin"), state).unwrap();
    rqlite.taken(&[]);
    assert_eq!(rqlite.mark(), "7");

    rqlite.run("INSERT INTO t VALUES('8')");
    rqlite.live.checkpoint_truncate().unwrap();
    let eight = rqlite.dir().join("rsnapshots").join(rqlite.next());
    fs::create_dir_all(&eight).unwrap();
    fs::copy(rqlite.home.path().join("live"), eight.with_extension("db")).unwrap();
    rqlite.taken(&[]);
    assert_eq!(rqlite.mark(), "8");
    flip(&seven.join("state.bin"), 40);
    fs::remove_dir_all(rqlite.dir().join("rsnapshots")).unwrap();
    assert!(rqlite.refused(&[]).contains("state.bin: it cannot be unpacked"));
}

#[test]
fn damage_is_reported_and_an_older_state_is_imported_only_on_request() {
    let mut rqlite = Rqlite::new("import-damage");
    let full = rqlite.run("CREATE TABLE t(mark TEXT); INSERT INTO t VALUES('1')").snapshot();
    let increment = rqlite.run("INSERT INTO t VALUES('2')").snapshot();
    rqlite.run("INSERT INTO t VALUES('3')").run("INSERT INTO t VALUES('4')").kill(60);
    let wal = rqlite.dir().join("db.sqlite-wal");
    flip(&wal, 1000);
    let complaint = rqlite.refused(&[]);
    assert!(complaint.contains("frame 1 is damaged, and transactions follow it"), "{complaint}");
    assert!(complaint.contains("-from snapshot takes the older snapshot"), "{complaint}");
    rqlite.taken(&["-from", "snapshot"]);
    assert_eq!(rqlite.mark(), "2");

    rqlite.kill(60);
    fs::write(&wal, "").unwrap();
    let damaged_at = fs::read(rqlite.dir().join("db.sqlite")).unwrap().len() - 4096;
    flip(&rqlite.dir().join("db.sqlite"), damaged_at);
    let complaint = rqlite.refused(&[]);
    assert!(complaint.contains("the database is damaged"), "{complaint}");

    flip(&increment, 60);
    let complaint = rqlite.refused(&["-from", "snapshot"]);
    assert!(complaint.contains("00000001.wal is damaged: its checksum is"), "{complaint}");
    flip(&increment, 60);
    fs::remove_dir_all(full.parent().unwrap()).unwrap();
    assert!(rqlite.refused(&["-from", "snapshot"]).contains("the others are based is missing"));
}

#[test]
fn the_import_needs_a_stopped_rqlite_and_a_new_directory() {
    let mut rqlite = Rqlite::new("import-refusals");
    rqlite.run("CREATE TABLE t(mark TEXT)").kill(0);
    let log = File::open(rqlite.dir().join("raft.db")).unwrap();
    rustix::fs::flock(&log, rustix::fs::FlockOperation::LockExclusive).unwrap();
    assert!(rqlite.refused(&[]).contains("rqlite is running"));
    drop(log);
    let code_and_text = |source: &Path, target: &Path| {
        let output = import(&[], source, target);
        (output.status.code(), text(&output.stderr))
    };
    let (code, complaint) = code_and_text(&rqlite.dir(), &rqlite.dir().join("a/b"));
    assert!(
        code == Some(1) && complaint.contains("is inside the directory of rqlite"),
        "{complaint}"
    );
    let (code, complaint) = code_and_text(&rqlite.dir(), rqlite.home.path());
    assert!(code == Some(1) && complaint.contains("is not empty"), "{complaint}");
    let (code, complaint) = code_and_text(rqlite.home.path(), &rqlite.target());
    assert!(code == Some(1) && complaint.contains("is not the data directory"), "{complaint}");
    assert_eq!(import(&["-x"], &rqlite.dir(), &rqlite.target()).status.code(), Some(2));
    assert_eq!(import(&["-from", "x"], &rqlite.dir(), &rqlite.target()).status.code(), Some(2));
    let help = import(&["-h"], &rqlite.dir(), &rqlite.target());
    assert!(help.status.success() && text(&help.stdout).contains("Usage: ferrolite import"));

    // A killed import may be repeated, and its result must not be served.
    fs::create_dir_all(rqlite.target().join("import.tmp")).unwrap();
    let exit = Launch::new(&rqlite.target(), &[]).spawn().wait_exit();
    assert!(exit.code == Some(1) && exit.log.contains("run ferrolite import again"), "{exit:?}");
    // Nothing reads the report here.
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = Command::new(env!("CARGO_BIN_EXE_ferrolite"));
    command.arg("import").arg(rqlite.dir()).arg(rqlite.target()).stdout(writer);
    assert!(command.status().unwrap().success());
    assert!(rqlite.target().join("imported.sqlite").exists());
}

#[test]
fn an_import_killed_at_any_moment_succeeds_at_the_next_start() {
    let mut rng = crate::support::Rng::new(crate::support::seed(71));
    let mut rqlite = Rqlite::new("import-kill");
    rqlite.run("CREATE TABLE t(mark TEXT)");
    rqlite.run(
        "INSERT INTO t WITH RECURSIVE g(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM g LIMIT 20000)
         SELECT printf('%01000d', n) FROM g",
    );
    rqlite.kill(0);
    rqlite.taken(&[]);
    let launch = Launch::new(&rqlite.target(), &[]);
    for kill in 0..8 {
        let mut node = launch.spawn();
        let moment = Instant::now() + Duration::from_millis(rng.between(20, 700));
        let mut client = node.client();
        poll("a random moment", LIMIT, || {
            // Whatever the node answers meanwhile, it must not serve an empty database.
            if let Ok(reply) = client.get("/db/query?level=none&q=SELECT%20count(*)%20FROM%20t") {
                let answer = reply.text();
                let is_refused = answer.contains("store not open") || answer.contains("leader");
                assert!(is_refused || answer.contains("[[20000]]"), "{kill}: {answer}");
            }
            (Instant::now() >= moment).then_some(())
        });
        node.kill9();
    }
    let mut node = launch.start();
    node.execute(r#"["DELETE FROM t WHERE rowid > 5"]"#);
    node.kill9();
    node = launch.start();
    assert_eq!(node.number("SELECT count(*) FROM t"), 5);
}
