//! A node and a directory in which tests run `ferrolite shell`.

use crate::support::relay::Relay;
use crate::support::terminal::Terminal;
use crate::support::{Node, TempDir};
use serde_json::Value;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

/// A node for the tests of a file, and a directory for their files.
pub struct Place {
    pub node: Node,
    pub dir: TempDir,
    pub relay: Option<Relay>,
}

pub struct Outcome {
    pub status: i32,
    pub out: String,
    pub errors: String,
}

impl Place {
    pub fn new() -> Place {
        Place::with_flags(&[])
    }

    pub fn with_flags(flags: &[&str]) -> Place {
        let dir = TempDir::new("shell");
        let node = Node::start(&dir.path().join("data"), flags);
        Place { node, dir, relay: None }
    }

    /// The shell gets 404 for this path, as from a server that lacks it.
    pub fn without_route(path: &'static str) -> Place {
        let place = Place::new();
        let relay = Relay::to(&format!("127.0.0.1:{}", place.node.port()));
        relay.link.garbled.set(path).expect("it is new");
        Place { relay: Some(relay), ..place }
    }

    /// `auth`: the content of the file of users.
    pub fn with_auth(auth: &str) -> Place {
        let dir = TempDir::new("shell");
        let path = dir.path().join("auth.json");
        std::fs::write(&path, auth).expect("the directory is writable");
        let flags = ["-auth", path.to_str().expect("UTF-8")];
        let node = Node::start(&dir.path().join("data"), &flags);
        Place { node, dir, relay: None }
    }

    pub fn url(&self) -> String {
        match &self.relay {
            Some(relay) => format!("http://{}", relay.address),
            None => format!("http://localhost:{}", self.node.port()),
        }
    }

    pub fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        std::fs::write(self.dir.path().join(name), bytes).expect("the directory is writable");
    }

    pub fn read(&self, name: &str) -> String {
        let text = std::fs::read_to_string(self.dir.path().join(name));
        text.unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    /// The shell, ready to be started in the directory.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.dir.path()).env("HOME", self.dir.path()).env("TERM", "xterm");
        command
    }

    /// Runs `ferrolite shell` on the node.
    pub fn shell(&self, arguments: &[&str], input: &str) -> Outcome {
        let mut command = self.command(Path::new(env!("CARGO_BIN_EXE_ferrolite")));
        run(command.args(["shell", &self.url()]).args(arguments), input)
    }

    /// The output of a successful shell.
    pub fn print(&self, arguments: &[&str], input: &str) -> String {
        let outcome = self.shell(arguments, input);
        assert_eq!(outcome.status, 0, "{arguments:?} {input}: {} {}", outcome.out, outcome.errors);
        outcome.out
    }

    pub fn talk(&self, columns: u16) -> Terminal {
        let mut command = self.command(Path::new(env!("CARGO_BIN_EXE_ferrolite")));
        let mut terminal = Terminal::start(command.args(["shell", &self.url()]), columns);
        terminal.see("leader> ");
        terminal
    }

    pub fn send(&self, path: &str, body: &[u8]) -> (u16, String) {
        let reply = self.node.client().call("POST", path, &[], body).expect("an answer");
        (reply.status, reply.text())
    }

    /// The report of an import that succeeds.
    pub fn import_dump(&self, query: &str, dump: &[u8]) -> Value {
        let (status, text) = self.send(&format!("/db/import?{query}"), dump);
        assert_eq!(status, 200, "{text}");
        serde_json::from_str(&text).expect("JSON")
    }

    pub fn list(&self, sql: &str) -> String {
        self.print(&["-list", sql], "")
    }
}

pub fn run(command: &mut Command, input: &str) -> Outcome {
    let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = piped.spawn().expect("the program starts");
    let mut stdin = child.stdin.take().expect("it is piped");
    let input = input.to_owned();
    // The shell may end before it has read everything.
    let writer = std::thread::spawn(move || drop(stdin.write_all(input.as_bytes())));
    let output = child.wait_with_output().expect("it ends");
    writer.join().expect("no panic");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
    Outcome {
        status: output.status.code().expect("no signal ended it"),
        out: text(output.stdout),
        errors: text(output.stderr),
    }
}
