//! One machine: a data directory, two ports, and the process that may run there.

use super::step::name;
use crate::cluster::wait;
use crate::operator;
use crate::ports::free_port;
use crate::proxy::Network;
use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

/// How the name of a directory begins whose data may have writes that the cluster lacks.
pub(super) const DIVERGED: &str = "diverged-";

pub(super) struct Machine {
    pub(super) dir: PathBuf,
    pub(super) http_port: u16,
    /// Where other nodes call it.
    pub(super) raft_address: String,
    raft_port: u16,
    /// The network that carries those calls, and its number there.
    proxy: Option<(Arc<Network>, usize)>,
    child: Option<Child>,
    /// Where the log of the last process starts.
    log_from: usize,
}

impl Machine {
    pub(super) fn new(dir: &Path, at: usize) -> Machine {
        let (dir, http_port, raft_port) = (dir.join(name(at)), free_port(), free_port());
        let raft_address = format!("127.0.0.1:{raft_port}");
        Machine { dir, http_port, raft_address, raft_port, proxy: None, child: None, log_from: 0 }
    }

    /// Other nodes reach it only through `network`.
    pub(super) fn put_behind(&mut self, network: &Arc<Network>, at: usize) {
        let port = free_port();
        network.stand_for(at, port, self.raft_port);
        self.raft_address = format!("127.0.0.1:{port}");
        self.proxy = Some((Arc::clone(network), at));
    }

    /// A machine with the same addresses.
    pub(super) fn with_dir(&self, dir: PathBuf) -> Machine {
        let (raft_address, proxy) = (self.raft_address.clone(), self.proxy.clone());
        Machine { dir, raft_address, proxy, child: None, ..*self }
    }

    /// Returns the command line.
    pub(super) fn start(&mut self, server: &Path, flags: &[String]) -> String {
        let path = self.dir.with_extension("log");
        let log = OpenOptions::new().create(true).append(true).open(path);
        let log = log.expect("the directory of the run is writable");
        self.log_from = log.metadata().map_or(0, |meta| meta.len() as usize);
        let mut args = vec![
            "serve".to_owned(),
            format!("-http-addr=127.0.0.1:{}", self.http_port),
            format!("-raft-addr=127.0.0.1:{}", self.raft_port),
        ];
        args.extend(self.proxy.as_ref().map(|_| format!("-raft-adv-addr={}", self.raft_address)));
        args.extend_from_slice(flags);
        args.push(self.dir.display().to_string());
        let mut command = Command::new(server);
        command.args(&args).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        let child = command.spawn().unwrap_or_else(|e| panic!("{command:?}: {e}"));
        if let Some((network, at)) = &self.proxy {
            network.set_pid(*at, child.id());
        }
        self.child = Some(child);
        format!("ferrolite {} &", args.join(" "))
    }

    /// The exit status, if the process has ended.
    pub(super) fn ended(&mut self) -> Option<ExitStatus> {
        self.child.as_mut()?.try_wait().expect("the child is ours")
    }

    /// Returns the process id, if there is a process.
    fn signal(&mut self, signal: libc::c_int) -> Option<u32> {
        let id = self.ended().is_none().then_some(self.child.as_ref()?.id())?;
        // SAFETY: a plain system call on our own child process, which was not waited for yet.
        unsafe { libc::kill(id as i32, signal) };
        Some(id)
    }

    /// Returns whether the process has ended in time.
    pub(super) fn terminate(&mut self, limit: Duration) -> bool {
        self.signal(libc::SIGTERM).is_none() || wait(limit, || self.ended()).is_some()
    }

    pub(super) fn kill(&mut self) {
        self.signal(libc::SIGKILL);
        if let Some(mut child) = self.child.take() {
            child.wait().expect("the child is ours");
        }
    }

    /// Copies the directory as of one moment, as a snapshot of a disk does.
    pub(super) fn copy_to(&mut self, target: &Path) {
        if let Some(id) = self.signal(libc::SIGSTOP) {
            let options = libc::WSTOPPED | libc::WEXITED | libc::WNOWAIT;
            // SAFETY: zero is valid for every field, and the pointer is to a value on this stack.
            unsafe { libc::waitid(libc::P_PID, id, &mut std::mem::zeroed(), options) };
        }
        copy(&self.dir, target);
        self.signal(libc::SIGCONT);
    }

    /// The last lines that the last process has logged.
    pub(super) fn last_words(&self) -> String {
        let bytes = fs::read(self.dir.with_extension("log")).unwrap_or_default();
        let text = String::from_utf8_lossy(bytes.get(self.log_from..).unwrap_or_default());
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(3)..].join(" | ")
    }

    /// The subdirectories that hold a database.
    pub(super) fn set_aside(&self) -> BTreeSet<PathBuf> {
        entries(&self.dir).filter(|dir| dir.join("db.sqlite").exists()).collect()
    }

    /// Whether a file has this text, in one of those whose name begins with `prefix`.
    pub(super) fn has_set_aside(&self, prefix: &str, text: &str) -> bool {
        self.set_aside().iter().any(|dir| is_named(dir, prefix) && holds(dir, text.as_bytes()))
    }

    /// Ends the alarm about a database that was set aside.
    pub(super) fn remove_diverged(&self) {
        entries(&self.dir).filter(|dir| is_named(dir, DIVERGED)).for_each(|dir| remove(&dir));
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Replaces `target` with a copy of the directory `source`.
pub(super) fn copy(source: &Path, target: &Path) {
    remove(target);
    operator::run(Command::new("cp").args(["-a", "--sparse=always"]).args([source, target]))
        .expect("the directory of the run is writable");
}

pub(super) fn remove(dir: &Path) {
    if dir.exists() {
        fs::remove_dir_all(dir).expect("the directory of the run is writable");
    }
}

fn is_named(path: &Path, prefix: &str) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(prefix.as_bytes()))
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn holds(path: &Path, text: &[u8]) -> bool {
    if path.is_dir() {
        // The database first: the log is much larger.
        let mut paths: Vec<PathBuf> = entries(path).collect();
        paths.sort_by_key(|path| path.is_dir());
        return paths.iter().any(|path| holds(path, text));
    }
    fs::read(path).is_ok_and(|bytes| bytes.windows(text.len()).any(|part| part == text))
}
