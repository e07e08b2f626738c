//! Where `-extensions-path` takes extensions from, and what it refuses. One node.

use crate::support::extension::compile;
use crate::support::group::{Group, LIMIT, query, status};
use crate::support::{Launch, Node, TempDir, poll};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Starts a node with these paths.
fn node(dir: &TempDir, paths: &[&Path]) -> Node {
    Node::start(&dir.path().join("data"), &[&flag(paths)])
}

fn flag(paths: &[&Path]) -> String {
    let paths: Vec<_> = paths.iter().map(|path| path.display().to_string()).collect();
    format!("-extensions-path={}", paths.join(","))
}

fn first(node: &Node, sql: &str) -> Value {
    query(node, "", sql)["results"][0].clone()
}

fn assert_works(node: &Node, names: &[&str]) {
    assert_eq!(first(node, "SELECT rot13('Uryyb')")["values"], json!([["Hello"]]));
    assert_eq!(status(node, "extensions.names"), json!(names));
}

/// Runs Python's library for archives in a directory.
fn python(dir: &Path, script: &str) {
    let output = Command::new("python3").args(["-c", script]).current_dir(dir).output();
    let output = output.expect("python3 is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Starts a node that must end at once. Gives what it wrote.
fn refusal(dir: &TempDir, flags: &[&str]) -> String {
    let exit = Launch::new(&dir.path().join("refused"), flags).spawn().wait_exit();
    assert_eq!(exit.code, Some(1), "{}", exit.log);
    exit.log
}

#[test]
fn a_single_file_works_in_reads_and_writes_and_after_a_restart() {
    let dir = TempDir::new("extension-file");
    let library = compile(dir.path(), "sample.so", &[]);
    let mut node = node(&dir, &[&library]);
    // Writes right after the start: nobody has to wait for the extension.
    node.execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(rot13('Uryyb'))"]"#);
    assert_works(&node, &["sample.so"]);
    let path = dir.path().join("data/extensions/sample.so");
    let path = json!([path.to_str()]);
    assert_eq!(status(&node, "store.sqlite3.extensions"), path);
    assert_eq!(status(&node, "store.db_conf.extensions"), path);
    assert!(status(&node, "extensions.since_index").as_u64() > Some(0));
    node.wait_for_log("loaded extensions: sample.so");
    node.terminate();
    let node = node.launch().start();
    assert_works(&node, &["sample.so"]);
    node.execute(r#"["UPDATE t SET x = rot13(x)"]"#);
    assert_eq!(node.rows("SELECT x FROM t"), [["Uryyb"]]);
}

#[test]
fn a_directory_gives_its_files_but_no_hidden_ones_and_no_subdirectories() {
    let dir = TempDir::new("extension-directory");
    let from = dir.path().join("from");
    compile(&from, "b.so", &[]);
    compile(&from.join("below"), "c.so", &[]);
    std::fs::write(from.join(".hidden"), "no library").expect("it is writable");
    assert_works(&node(&dir, &[&from]), &["b.so"]);
    std::fs::write(from.join("README"), "no library").expect("it is writable");
    let log = refusal(&dir, &[&flag(&[&from])]);
    assert!(log.contains("failed to load extension README"), "{log}");
}

#[test]
fn archives_are_known_by_their_content_and_several_paths_add_up() {
    crate::support::needs!("python3");
    let dir = TempDir::new("extension-archives");
    compile(dir.path(), "one.so", &["EDITION=1"]);
    compile(dir.path(), "two.so", &["EDITION=2"]);
    python(
        dir.path(),
        "import zipfile, tarfile
z = zipfile.ZipFile('first', 'w', zipfile.ZIP_DEFLATED); z.write('one.so'); z.writestr('.dot', 'x'); z.close()
t = tarfile.open('second', 'w:gz'); t.add('two.so', './two.so'); t.close()",
    );
    let (first_path, second) = (dir.path().join("first"), dir.path().join("second"));
    let node = node(&dir, &[&second, &first_path]);
    assert_works(&node, &["one.so", "two.so"]);
    assert_eq!(first(&node, "SELECT edition()")["values"], json!([[2]]), "by the order of names");
}

#[test]
fn an_archive_cannot_escape_its_directory() {
    crate::support::needs!("python3");
    let dir = TempDir::new("extension-escape");
    compile(dir.path(), "a.so", &[]);
    python(
        dir.path(),
        "import zipfile, tarfile, io
def zipped(name, inside, link=False):
    z = zipfile.ZipFile(name, 'w')
    i = zipfile.ZipInfo(inside)
    i.create_system = 3
    i.external_attr = (0o120777 if link else 0o100644) << 16
    z.writestr(i, '/etc/passwd'); z.close()
def tarred(name, inside, kind=tarfile.REGTYPE):
    t = tarfile.open(name, 'w:gz')
    i = tarfile.TarInfo(inside); i.type = kind; i.linkname = '/etc/passwd'
    if kind == tarfile.REGTYPE: i.size = 1
    t.addfile(i, io.BytesIO(b'x')); t.close()
zipped('z-up', '../escaped.so'); zipped('z-sub', 'sub/a.so'); zipped('z-dir', 'sub/')
zipped('z-abs', '/tmp/escaped.so'); zipped('z-link', 'a.so', True); zipped('z-back', 'a\\\\b.so')
tarred('t-up', '../escaped.so'); tarred('t-sub', 'sub/a.so'); tarred('t-dir', 'sub', tarfile.DIRTYPE)
tarred('t-abs', '/tmp/escaped.so'); tarred('t-link', 'a.so', tarfile.SYMTYPE)
tarred('t-hard', 'a.so', tarfile.LNKTYPE); tarred('t-fifo', 'a.so', tarfile.FIFOTYPE)",
    );
    for (name, text) in [
        ("z-up", "zip file contains subdirectories"),
        ("z-sub", "zip file contains subdirectories"),
        ("z-dir", "zip file contains subdirectories"),
        ("z-abs", "zip file contains subdirectories"),
        ("z-back", "zip file contains subdirectories"),
        ("z-link", "which is not a regular file"),
        ("t-up", "tar.gz file contains subdirectories"),
        ("t-sub", "tar.gz file contains subdirectories"),
        ("t-dir", "tar.gz file contains subdirectories"),
        ("t-abs", "tar.gz file contains subdirectories"),
        ("t-link", "which is not a regular file"),
        ("t-hard", "which is not a regular file"),
        ("t-fifo", "which is not a regular file"),
    ] {
        let log = refusal(&dir, &[&flag(&[&dir.path().join(name)])]);
        assert!(log.contains(text), "{name}: {log}");
        assert!(!dir.path().join("refused/escaped.so").exists(), "{name}");
        assert!(!dir.path().join("refused/extensions").exists(), "{name}");
    }
    assert!(!Path::new("/tmp/escaped.so").exists());
}

#[test]
fn without_the_extension_its_function_is_unknown_and_an_empty_directory_is_allowed() {
    let dir = TempDir::new("extension-empty");
    let empty = dir.path().join("empty");
    std::fs::create_dir(&empty).expect("it is writable");
    let node = node(&dir, &[&empty]);
    let error = json!({"error": "no such function: rot13"});
    assert_eq!(first(&node, "SELECT rot13('x')"), error);
    assert_eq!(status(&node, "extensions.names"), json!([]));
}

#[test]
fn a_function_that_is_not_deterministic_is_for_reads_unless_it_is_trusted() {
    let dir = TempDir::new("extension-trust");
    let library = compile(dir.path(), "sample.so", &[]);
    let mut node = node(&dir, &[&library]);
    assert!(first(&node, "SELECT place()")["values"][0][0].is_i64());
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    let write = r#"["INSERT INTO t VALUES(place())"]"#;
    let answer = node.client().post("/db/execute", write).expect("it answers").text();
    assert!(answer.contains("does not mark it as deterministic"), "{answer}");
    assert!(answer.contains("-extensions-trust place"), "{answer}");
    node.terminate();
    let data = dir.path().join("data");
    let node = Node::start(&data, &[&flag(&[&library]), "-extensions-trust=Place"]);
    node.execute(write);
    assert_eq!(status(&node, "extensions.trusted"), json!(["place"]));
    let log = refusal(&dir, &[&flag(&[&library]), "-extensions-trust=nothing"]);
    assert!(log.contains("-extensions-trust names nothing"), "{log}");
}

#[test]
fn an_extension_replaces_functions_of_sqlite_only_if_it_is_trusted() {
    let dir = TempDir::new("extension-replaces");
    let library = compile(dir.path(), "sample.so", &["REPLACES"]);
    let log = refusal(&dir, &[&flag(&[&library])]);
    assert!(log.contains("-extensions-trust upper"), "{log}");
    let flags = [flag(&[&library]), "-extensions-trust=upper".to_owned()];
    let node = Node::start(&dir.path().join("data"), &[&flags[0], &flags[1]]);
    node.execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(upper('a'))"]"#);
    assert_eq!(node.rows("SELECT x, upper('b') FROM t"), [["n", "o"]]);
}

#[test]
fn an_extension_replaces_collations_of_sqlite_only_if_it_is_trusted() {
    let dir = TempDir::new("extension-collation");
    let library = compile(dir.path(), "sample.so", &["NOCASE"]);
    let log = refusal(&dir, &[&flag(&[&library])]);
    assert!(log.contains("Existing indexes could become wrong"), "{log}");
    assert!(log.contains("-extensions-trust nocase"), "{log}");
    let trust = "-extensions-trust=nocase";
    let node = Node::start(&dir.path().join("data"), &[&flag(&[&library]), trust]);
    assert_eq!(node.rows("SELECT 'a' = 'b' COLLATE NOCASE"), [[1]]);
}

#[test]
fn the_last_line_names_an_extension_that_ends_the_process() {
    let dir = TempDir::new("extension-ends");
    let library = compile(dir.path(), "deadly.so", &["ENDS"]);
    let launch = Launch::new(&dir.path().join("data"), &[&flag(&[&library])]);
    let exit = launch.spawn().wait_exit();
    let last = exit.log.lines().last().unwrap_or_default();
    assert!(last.ends_with("loading extension deadly.so"), "{}", exit.log);
}

#[test]
fn files_in_the_directory_that_the_server_makes_anew_are_refused_and_stay() {
    let dir = TempDir::new("extension-own-directory");
    let own = dir.path().join("refused/extensions");
    let library = compile(&own, "sample.so", &[]);
    for path in [&own, &library] {
        let log = refusal(&dir, &[&flag(&[path])]);
        assert!(log.contains("move your files to another directory"), "{log}");
        assert!(library.exists());
    }
}

#[test]
fn a_default_value_with_a_refused_function_is_refused_with_the_reason() {
    let dir = TempDir::new("extension-default");
    let node = node(&dir, &[&compile(dir.path(), "sample.so", &[])]);
    node.execute(r#"["CREATE TABLE t(x, y DEFAULT (place()))"]"#);
    let write = r#"["INSERT INTO t(x) VALUES(1)"]"#;
    let answer = node.client().post("/db/execute", write).expect("it answers").text();
    assert!(answer.contains("-extensions-trust place"), "{answer}");
}

/// The file of a database with an index that needs the extension.
fn backup(node: &Node, dir: &TempDir) -> PathBuf {
    let path = dir.path().join("backup");
    let reply = node.client().get("/db/backup").expect("it answers");
    assert_eq!(reply.status, 200);
    std::fs::write(&path, &reply.body).expect("it is writable");
    path
}

#[test]
fn databases_that_use_an_extension_are_backed_up_loaded_and_booted() {
    let dir = TempDir::new("extension-loads");
    let library = compile(dir.path(), "sample.so", &[]);
    let node = node(&dir, &[&library]);
    node.execute(
        r#"["CREATE TABLE t(x, y AS (rot13(x)) STORED)", "CREATE INDEX i ON t(rot13(x))", "INSERT INTO t(x) VALUES('Uryyb')"]"#,
    );
    let file = std::fs::read(backup(&node, &dir)).expect("it was written");
    for (at, path) in ["/db/load", "/boot"].iter().enumerate() {
        let data = dir.path().join(format!("other{at}"));
        let other = Node::start(&data, &[&flag(&[&library])]);
        let headers = [("Content-Type", "application/octet-stream")];
        let reply = other.client().call("POST", path, &headers, &file).expect("it answers");
        assert_eq!(
            (reply.status, reply.text().contains("error")),
            (200, false),
            "{}",
            reply.text()
        );
        other.execute(r#"["INSERT INTO t(x) VALUES('Onpx')"]"#);
        let found = other.rows("SELECT y FROM t WHERE rot13(x) = 'Back'");
        assert_eq!(found, [["Back"]], "{path}");
        let vacuumed = other.client().get("/db/backup?vacuum").expect("it answers");
        assert_eq!(vacuumed.status, 200, "{}", vacuumed.text());
        let sql = other.client().get("/db/backup?fmt=sql").expect("it answers").text();
        assert!(sql.contains("CREATE INDEX i ON t(rot13(x))"), "{sql}");
    }
}

#[test]
fn the_data_of_an_rqlite_node_with_an_extension_are_imported() {
    let dir = TempDir::new("extension-import");
    let library = compile(dir.path(), "sample.so", &[]);
    let node = node(&dir, &[&library]);
    node.execute(
        r#"["CREATE TABLE t(x, y AS (rot13(x)))", "CREATE INDEX i ON t(rot13(x))", "INSERT INTO t(x) VALUES('Uryyb')"]"#,
    );
    let rqlite = dir.path().join("rqlite");
    std::fs::create_dir(&rqlite).expect("it is writable");
    std::fs::write(rqlite.join("raft.db"), "a log").expect("it is writable");
    std::fs::rename(backup(&node, &dir), rqlite.join("db.sqlite")).expect("it is writable");
    let target = dir.path().join("imported");
    let import = |flags: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ferrolite"));
        let output = command.arg("import").args(flags).arg(&rqlite).arg(&target).output();
        let output = output.expect("it runs");
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let (done, text) = import(&[]);
    assert!(!done && text.contains("name it with -extensions-path"), "{text}");
    let flag = flag(&[&library]);
    assert_eq!(import(&[&flag]), (true, String::new()));
    let node = Node::start(&target, &[&flag]);
    assert_eq!(node.rows("SELECT y FROM t WHERE rot13(x) = 'Hello'"), [["Hello"]]);
}

#[test]
fn an_extension_uses_the_symbols_of_the_others_in_its_own_set() {
    let dir = TempDir::new("extension-symbols");
    // One sorts before the library that it needs, and one after.
    let borrowers = ["a.so", "z.so"].map(|name| compile(dir.path(), name, &["BORROWS"]));
    let log = refusal(&dir, &[&flag(&[&borrowers[0]])]);
    assert!(log.contains("a.so") && log.contains("edition_of_sample"), "{log}");
    let mut group = Group::plan("extension-symbols");
    let [old, new] = ["EDITION=1", "EDITION=2"].map(|edition| {
        let lender = compile(&dir.path().join(edition), "m.so", &[edition]);
        flag(&[&lender, &borrowers[0], &borrowers[1]])
    });
    for _ in 0..2 {
        group.add(&[&old]);
    }
    group.wait_voters(2);
    // After the first restart, one process holds both editions, and the old one is in force.
    for (at, edition) in [(1, 1), (0, 2)] {
        group.stop(at);
        group.replan(at, &[&new]);
        group.restart(at);
        poll("the edition in force", LIMIT, || {
            let answer = query(group.node(1), "level=none", "SELECT borrowed()");
            (answer["results"][0]["values"] == json!([[edition]])).then_some(())
        });
    }
}

#[test]
fn a_file_or_a_directory_is_trusted_as_a_whole() {
    let dir = TempDir::new("extension-whole");
    let from = dir.path().join("from");
    compile(&from, "Sample.so", &["REPLACES", "NOCASE"]);
    for (data, word) in [("a", "Sample.so"), ("b", from.to_str().expect("text"))] {
        let flags = [&*flag(&[&from]), &format!("-extensions-trust={word}")];
        let node = Node::start(&dir.path().join(data), &flags);
        node.execute(r#"["CREATE TABLE t AS SELECT upper('Uryyb') x, place() y"]"#);
        assert_eq!(node.rows("SELECT x FROM t"), [["Hello"]]);
    }
    let log = refusal(&dir, &[&flag(&[&from]), "-extensions-trust=Sample.so,other.so"]);
    assert!(log.contains("-extensions-trust names other.so"), "{log}");
}
