//! A node with continuous backups on which tests run `ferrolite undo`.

use crate::support::group::LIMIT;
use crate::support::{Node, TempDir};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::Write;
use std::process::{Child, Command, Stdio};

pub const ORDERS: [&str; 7] = [
    "CREATE TABLE orders(id INTEGER PRIMARY KEY, code TEXT UNIQUE ON CONFLICT REPLACE, state, note)",
    "CREATE TABLE items(id INTEGER PRIMARY KEY, o REFERENCES orders ON DELETE CASCADE, what)",
    "CREATE TABLE audit(what)",
    "CREATE TRIGGER gone AFTER DELETE ON orders BEGIN\n INSERT INTO audit VALUES(old.code);\nEND",
    "CREATE TRIGGER new AFTER INSERT ON orders BEGIN UPDATE orders SET note = 'new' WHERE id = new.id; END",
    "INSERT INTO orders(code, state) VALUES('a', 'paid'), ('b', 'open'), ('c', 'open')",
    "INSERT INTO items(o, what) VALUES(1, 'tea'), (2, 'milk'), (3, 'salt')",
];

pub fn shop_with_orders() -> Shop {
    let shop = Shop::start(&["-fk"]);
    shop.write(&ORDERS);
    shop
}

pub struct Shop {
    pub node: Node,
    pub source: String,
    pub dir: TempDir,
}

#[derive(Debug)]
pub struct Outcome {
    pub status: i32,
    pub out: String,
    pub errors: String,
}

impl Outcome {
    pub fn of(child: Child) -> Outcome {
        let output = child.wait_with_output().expect("it ends");
        let [out, errors] =
            [output.stdout, output.stderr].map(|it| String::from_utf8(it).expect("text"));
        Outcome { status: output.status.code().unwrap_or(-1), out, errors }
    }
}

pub fn command(dir: &TempDir, words: &[&str]) -> Command {
    let mut command = Command::new(crate::support::node::program());
    command.env_clear().env("TMPDIR", dir.path()).args(words);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

pub fn run(dir: &TempDir, words: &[&str], input: &str) -> Outcome {
    let mut child = command(dir, words).spawn().expect("the program starts");
    child.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("it reads");
    Outcome::of(child)
}

pub fn post(node: &Node, path: &str, body: &str) -> Value {
    let reply = node.client().with_timeout(LIMIT).post(path, body).expect("an answer");
    let is_failed_load = path.starts_with("/db/load") && reply.text().contains("\"error\"");
    let status = if is_failed_load { 400 } else { 200 };
    assert_eq!(reply.status, status, "{path} {body}: {}", reply.text());
    reply.json()
}

/// The rows of each table as SQL literals, beginning with the rowid or else the first column.
pub type Content = BTreeMap<String, Vec<Vec<Value>>>;

impl Shop {
    pub fn start(flags: &[&str]) -> Shop {
        let dir = TempDir::new("undo");
        let source = format!("file://{}/backups?keep=30d", dir.path().display());
        let flags = [&["-auto-backup", &source], flags].concat();
        let shop = Shop { node: Node::start(&dir.path().join("data"), &flags), source, dir };
        shop.back_up();
        shop
    }

    pub fn post(&self, path: &str, body: &str) -> Value {
        post(&self.node, path, body)
    }

    pub fn back_up(&self) {
        self.post("/backups?timeout=80s", "");
    }

    /// Gives the log index, whether the statements succeed or not.
    pub fn try_write(&self, sql: &[&str]) -> (String, Value) {
        let answer = self.post("/db/execute?raft_index&exact", &json!(sql).to_string());
        (answer["raft_index"].to_string(), answer)
    }

    pub fn write(&self, sql: &[&str]) -> String {
        let (index, answer) = self.try_write(sql);
        assert!(!answer.to_string().contains("\"error\""), "{sql:?}: {answer}");
        index
    }

    /// Writes three entries, and lists the first and the last.
    pub fn write_around(&self, writes: [&str; 3]) -> String {
        let [first, _, last] = writes.map(|it| self.write(&[it]));
        format!("{first},{last}")
    }

    pub fn url(&self) -> String {
        format!("127.0.0.1:{}", self.node.port())
    }

    pub fn run(&self, words: &[&str], input: &str) -> Outcome {
        run(&self.dir, words, input)
    }

    pub fn script(&self, index: &str, flags: &[&str]) -> Outcome {
        self.back_up();
        self.run(&[&["undo"], flags, &[&self.source, index]].concat(), "")
    }

    pub fn undo(&self, index: &str, flags: &[&str]) -> Outcome {
        self.script(index, &[&["-apply", &self.url()], flags].concat())
    }

    pub fn assert_undone(&self, index: &str, flags: &[&str]) {
        let outcome = self.undo(index, flags);
        assert_eq!(outcome.status, 0, "{}", outcome.errors);
    }

    pub fn assert_refused(&self, index: &str, flags: &[&str], reason: &str) {
        let before = self.content();
        let outcome = self.undo(index, flags);
        assert!(outcome.status == 1 && outcome.errors.contains(reason), "{outcome:?}");
        assert_eq!(self.content(), before);
    }

    pub fn exact(&self, sql: &str) -> Vec<Vec<Value>> {
        let mut answer = self.post("/db/query?exact", &json!([sql]).to_string());
        assert!(answer["results"][0]["error"].is_null(), "{sql}: {answer}");
        serde_json::from_value(answer["results"][0]["values"].take()).unwrap_or_default()
    }

    pub fn content(&self) -> Content {
        let tables = self.node.rows(
            "SELECT name, wr FROM pragma_table_list WHERE schema = 'main' AND type IN ('table', 'virtual') \
             AND name NOT LIKE 'sqlite%'",
        );
        let rows = |table: &Vec<Value>| {
            let name = table[0].as_str().expect("a name");
            let rowid = if table[1] == 0 { "rowid," } else { "" };
            (
                name.to_owned(),
                self.exact(&format!(
                    "SELECT {rowid} * FROM \"{}\" ORDER BY 1",
                    name.replace('"', "\"\"")
                )),
            )
        };
        let schema = self.exact("SELECT name, sql FROM sqlite_schema ORDER BY name");
        tables.iter().map(rows).chain([("sqlite_schema".to_owned(), schema)]).collect()
    }

    pub fn texts(&self, sql: &str) -> String {
        json!(self.node.rows(sql)).to_string()
    }
}
