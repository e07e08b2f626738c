//! Runs the programs that these tests need.

use crate::support::group::LIMIT;
use crate::support::{Node, poll};
use std::process::{Child, Command, Stdio};

/// A running program. It is killed when this value is dropped.
pub struct Tool(pub Child);

impl Tool {
    pub fn start(command: &mut Command) -> Tool {
        let child = command.stdin(Stdio::null()).spawn();
        Tool(child.unwrap_or_else(|error| panic!("{command:?}: {error}")))
    }

    pub fn signal(&self, signal: i32) {
        // SAFETY: a plain system call on a process that is ours and not yet waited for.
        let answer = unsafe { libc::kill(self.0.id() as i32, signal) };
        assert_eq!(answer, 0, "the process can be signalled");
    }
}

/// Waits until `/readyz?alarms` has this text.
pub fn wait_for_alarm(node: &Node, part: &str) {
    poll(&format!("{part:?} among the alarms"), LIMIT, || {
        node.client().get("/readyz?alarms").ok()?.text().contains(part).then_some(())
    });
}

impl Drop for Tool {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
