//! The archives of `tests/fixtures/releases`, and the comparison with their recorded answers.

use crate::support::fault::shift_clock;
use crate::support::group::LIMIT;
use crate::support::{Launch, Node, TempDir, poll};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Deserialize;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Command, Output};
use std::str::Utf8Chunk;
use std::time::UNIX_EPOCH;

/// An unpacked archive.
pub struct Frozen {
    dir: TempDir,
    pub expected: Value,
}

impl Frozen {
    pub fn unpack(name: &str) -> Frozen {
        let path = format!("{}/tests/fixtures/releases/{name}.tar.zst", env!("CARGO_MANIFEST_DIR"));
        let dir = TempDir::new(name);
        let stream = zstd::Decoder::new(File::open(path).unwrap()).unwrap();
        tar::Archive::new(stream).unpack(dir.path()).unwrap();
        let expected = fs::read(dir.path().join("expected.json")).unwrap();
        Frozen { dir, expected: serde_json::from_slice(&expected).unwrap() }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn flag(&self, flag: &str, file: &str) -> String {
        format!("{flag}={}", self.path(file).display())
    }

    /// The node's clock shows a minute after the recording, because idempotency keys expire.
    pub fn launch(&self, data: &str, flags: &[&str]) -> Launch {
        let now = UNIX_EPOCH.elapsed().unwrap().as_secs() as i64;
        let launch = Launch::new(&self.path(data), flags).env("FIXTURE", self.dir.path());
        shift_clock(launch, self.expected["time"].as_i64().unwrap() + 60 - now)
    }

    pub fn run(&self, words: &[&str]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ferrolite"));
        command.args(words).current_dir(self.dir.path()).env("FIXTURE", self.dir.path());
        command.output().unwrap()
    }

    pub fn succeed(&self, words: &[&str]) {
        let output = self.run(words);
        assert!(output.status.success(), "{words:?}: {output:?}");
    }

    pub fn assert_content(&self, node: &Node, name: &str) {
        self.assert_read(node, "level=strong&", name);
    }

    pub fn assert_read(&self, node: &Node, level: &str, name: &str) {
        let path = format!("/db/query?{level}blob_array");
        for (sql, recorded) in self.expected[name]["content"].as_object().unwrap() {
            // A replica refuses reads while it is being repaired.
            let mut answer = poll(sql, LIMIT, || {
                let reply = node.client().post(&path, &json!([sql]).to_string()).unwrap();
                (reply.status != 503).then(|| reply.json())
            });
            assert!(answer["results"][0]["columns"].is_array(), "{sql}: {answer}");
            let rows = answer["results"][0]["values"].take();
            let mut rows: Vec<Vec<Value>> = Option::deserialize(rows).unwrap().unwrap_or_default();
            for (row, recorded) in rows.iter_mut().zip(list(recorded)) {
                row.iter_mut().zip(list(recorded)).for_each(spell_as_recorded);
            }
            assert_eq!(json!(rows), *recorded, "{name}: {sql}");
        }
    }

    /// Each recorded request with an idempotency key gets its first answer again.
    pub fn assert_keys_repeat(&self, node: &Node, name: &str) {
        for request in list(&self.expected[name]["keyed"]) {
            let key = [("Idempotency-Key", text(&request["key"]))];
            let body = text(&request["body"]).as_bytes();
            let reply = node.client().call("POST", text(&request["path"]), &key, body).unwrap();
            let mut answer = request["answer"].clone();
            if request["key"] == "rowid-probe" {
                // It is a new write, whose DELETE no longer repeats the rowid of the INSERT.
                answer["results"][1] = json!({"rows_affected": 1});
            }
            assert_eq!(reply.json(), answer, "{name}: {key:?}");
        }
    }
}

/// Up to 0.7.0, a BLOB was in base64 only in some columns. In others it was text, with U+FFFD for
/// each invalid byte.
fn spell_as_recorded((value, recorded): (&mut Value, &Value)) {
    let Ok(bytes) = Vec::<u8>::deserialize(&*value) else { return };
    *value = json!(BASE64_STANDARD.encode(&bytes));
    if value != recorded {
        let spell = |it: Utf8Chunk| it.valid().to_owned() + &"\u{fffd}".repeat(it.invalid().len());
        *value = json!(bytes.utf8_chunks().map(spell).collect::<String>());
    }
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

pub fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap()
}
