//! Real nodes in the states that the tests need. Tests that run at the same time share a node, so
//! on a shared one they may only touch tables of their own.

use crate::support::fault::hold_writes;
use crate::support::group::{Group, LIMIT};
use crate::support::{Launch, Node, Reply, TempDir, poll};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// A response whose body is text.
pub struct Answer {
    pub status: u16,
    pub body: String,
    pub reply: Reply,
}

impl Answer {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.reply.header(&name.to_ascii_lowercase())
    }
}

/// Requests on a connection of their own.
pub trait Calls {
    fn call_with(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Answer;

    fn call(&self, method: &str, target: &str, body: &str) -> Answer {
        self.call_with(method, target, &[], body.as_bytes())
    }
}

impl Calls for Node {
    fn call_with(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Answer {
        let reply = self.client().call(method, target, headers, body);
        let reply = reply.unwrap_or_else(|error| panic!("{method} {target}: {error}"));
        Answer { status: reply.status, body: reply.text(), reply }
    }
}

/// A node that is alone, with its directory.
pub struct Single {
    pub node: Node,
    dir: TempDir,
}

impl Deref for Single {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

impl Single {
    pub fn start(flags: &[&str]) -> Single {
        let dir = TempDir::new("api");
        Single { node: Node::start(&dir.path().join("n1"), flags), dir }
    }

    /// Does not wait for the node. `flag` may put a file into the directory that it gets.
    pub fn spawn(flag: impl FnOnce(&Path) -> String) -> Single {
        let dir = TempDir::new("api");
        Single { node: Launch::new(&dir.path().join("n1"), &[&flag(dir.path())]).spawn(), dir }
    }

    /// Its writes to the database hang for as long as the file [`Single::hold`] exists.
    pub fn holdable() -> Single {
        let dir = TempDir::new("api");
        let launch = Launch::new(&dir.path().join("n1"), &[]);
        Single {
            node: hold_writes(launch, "db.sqlite-wal", &dir.path().join("hold")).0.start(),
            dir,
        }
    }

    pub fn hold(&self) -> PathBuf {
        self.dir.path().join("hold")
    }
}

/// The last test that uses the value drops it, which a plain static would never do.
fn shared<T>(slot: &Mutex<Weak<T>>, start: impl FnOnce() -> T) -> Arc<T> {
    let mut slot = slot.lock().unwrap_or_else(PoisonError::into_inner);
    let value = slot.upgrade().unwrap_or_else(|| Arc::new(start()));
    *slot = Arc::downgrade(&value);
    value
}

/// A shared node with the default flags.
pub fn plain() -> Arc<Single> {
    static NODE: Mutex<Weak<Single>> = Mutex::new(Weak::new());
    shared(&NODE, || Single::start(&[]))
}

/// A leader, and a read replica of it.
pub fn pair(flags: &[&str]) -> Group {
    let mut group = Group::start("api", 1, flags);
    group.add(&[flags, &["-raft-non-voter"]].concat());
    group
}

/// Kills the leader of a [`pair`], and returns the read replica once it knows of that.
pub fn lose_leader(pair: &mut Group) -> &Node {
    pair.kill(0);
    let node = pair.node(1);
    poll("the loss of the leader", LIMIT, || {
        (node.call("GET", "/leader", "").body == "leader not found\n").then_some(())
    });
    node
}

/// The address that a node gives to clients.
pub fn address(node: &Node) -> String {
    format!("127.0.0.1:{}", node.port())
}

pub fn raft_address(node: &Node) -> String {
    format!("127.0.0.1:{}", node.launch().raft_port)
}
