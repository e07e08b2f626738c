//! The shell reads from a cluster below the lowest served feature level, but does not write to it.
//!
//! Prevents: a DROP TABLE that deletes child rows without an error.

use crate::support::TempDir;
use crate::support::changes::read_head;
use crate::support::node::program;
use crate::support::shell::{Outcome, run};
use ferrolite_base::command::FeatureLevel;
use parking_lot::Mutex;
use std::io::{BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;

const WRITES: [&str; 6] = [
    "DROP TABLE p;",
    "BEGIN; DROP TABLE p; COMMIT;",
    "WITH x AS (SELECT 1) DELETE FROM p;",
    ".restore f.sql",
    ".boot f.sql",
    ".import f.csv p",
];

/// A mock of a node, with its response to an empty transaction.
#[derive(Clone, Copy, Debug)]
struct Mock {
    release: &'static str,
    status: u16,
    level: Option<u8>,
}

impl Mock {
    /// Notes the first line of every other POST.
    fn serve(self, stream: &TcpStream, others: &Mutex<Vec<String>>) -> Option<()> {
        let mut reader = BufReader::new(stream);
        let head = read_head(&mut reader).ok()?.to_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |it| it.parse().expect("a number"))];
        reader.read_exact(&mut body).ok()?;
        let is_question = body == br#"["ROLLBACK"]"#;
        if !is_question && head.starts_with("post") {
            others.lock().push(head.lines().next()?.to_owned());
        }
        let status = if is_question { self.status } else { 200 };
        let level = self.level.map(|it| format!("X-Ferrolite-Feature-Level: {it}\r\n"));
        let response = format!(
            "HTTP/1.1 {status} X\r\nX-Rqlite-Version: v10.3.0+ferrolite.{}\r\n{}\
             Connection: close\r\nContent-Length: 16\r\n\r\n{{\"results\":[{{}}]}}",
            self.release,
            level.unwrap_or_default()
        );
        reader.get_mut().write_all(response.as_bytes()).ok()
    }

    fn shell(self, script: &str) -> (Outcome, Vec<String>) {
        let dir = TempDir::new("old-nodes");
        for (name, text) in [("f.sql", "DROP TABLE p;"), ("f.csv", "id\n1\n")] {
            std::fs::write(dir.path().join(name), text).expect("the directory is writable");
        }
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        let others = Arc::new(Mutex::default());
        let noted = Arc::clone(&others);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                self.serve(&stream, &noted);
            }
        });
        let mut command = Command::new(program());
        let outcome = run(command.args(["shell", &url]).current_dir(dir.path()), script);
        (outcome, others.lock().clone())
    }
}

#[test]
fn an_old_release_or_a_low_level_gets_reads_but_no_write() {
    let (release, level) = (FeatureLevel::SERVED_MIN_RELEASE, Some(FeatureLevel::SERVED_MIN.0 - 1));
    for mock in [
        Mock { release, status: 200, level },
        Mock { release: "0.7.0", status: 200, level: None },
        // The user may only load.
        Mock { release: "0.7.0", status: 401, level: None },
        Mock { release: "0.1.0", status: 404, level: None },
    ] {
        for write in WRITES {
            let (outcome, others) = mock.shell(&format!(".bail off\n{write}\nSELECT 1;\n"));
            let is_refused = outcome.status == 1 && outcome.errors.contains("Upgrade the cluster");
            assert!(
                is_refused && others.is_empty(),
                "{mock:?} {write}: {others:?} {}",
                outcome.errors
            );
        }
        let (outcome, others) = mock.shell("SELECT 1;");
        assert_eq!((outcome.status, others.len()), (0, 1), "{mock:?}: {}", outcome.errors);
    }
}

#[test]
fn the_previous_release_gets_writes_at_its_own_level() {
    let release = FeatureLevel::SERVED_MIN_RELEASE;
    for (status, level) in [(200, Some(FeatureLevel::SERVED_MIN.0)), (401, None)] {
        for write in ["DROP TABLE p;", ".restore f.sql"] {
            let (outcome, others) = Mock { release, status, level }.shell(write);
            assert_eq!((outcome.status, others.len()), (0, 1), "{write}: {}", outcome.errors);
        }
    }
}
