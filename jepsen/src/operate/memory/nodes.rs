//! The nodes of a sequence, each in its own cgroup.

use super::cgroup::Cgroup;
use super::step::Who;
use crate::client::succeeded;
use crate::cluster::retry;
use crate::machine::{Machine, entries};
use crate::operate::play::Site;
use crate::operate::{Failure, because, failure};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

/// A node may have to replay every large write of its sequence, on a busy machine.
pub(super) const LIMIT: Duration = Duration::from_secs(120);
/// On a busy machine, the defaults cause elections that have nothing to do with memory.
const CALM: [&str; 4] = [
    "-busy-poll=0",
    "-raft-heartbeat-timeout=3s",
    "-raft-election-timeout=3s",
    "-raft-leader-lease-timeout=3s",
];

pub(super) struct Node {
    /// It comes before the group, which can be removed only when it is empty.
    pub(super) machine: Machine,
    group: Cgroup,
    /// `Follower` for every voter.
    pub(super) role: Who,
    flags: Vec<String>,
    mib: u64,
    peak_bytes: u64,
}

pub(super) struct Nodes {
    site: Rc<Site>,
    pub(super) all: Vec<Node>,
    has_changes: bool,
}

/// For each thread of the nodes, how long it has waited for a processor.
pub(super) struct Delays(HashMap<PathBuf, u64>);

impl Node {
    /// Whether it has committed entries that it has not applied yet.
    pub(super) fn is_applying(&self) -> bool {
        let raft = self.machine.status("store.raft").unwrap_or_default();
        raft["commit_index"].as_u64() > raft["applied_index"].as_u64()
    }
}

impl Delays {
    /// How long a request may have been held up since `earlier`. One that runs alone may have
    /// passed through every thread. In a crowd, the threads also wait for each other, so only the
    /// longest wait counts.
    pub(super) fn since(&self, earlier: &Delays, is_alone: bool) -> Duration {
        let grown =
            |(thread, ns): (_, &u64)| ns.saturating_sub(*earlier.0.get(thread).unwrap_or(&0));
        let all = self.0.iter().map(grown);
        Duration::from_nanos(if is_alone { all.sum() } else { all.max().unwrap_or(0) })
    }
}

impl Nodes {
    pub(super) fn new(site: Rc<Site>, has_changes: bool) -> Nodes {
        Nodes { site, all: Vec::new(), has_changes }
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Node> {
        self.all.iter().filter(|node| node.machine.runs())
    }

    pub(super) fn add(&mut self, role: Who, mib: u64) -> Result<(), Failure> {
        let group = Cgroup::new(mib)
            .map_err(|e| format!("{e}: run it as root, with a writable memory controller"))
            .map_err(because("no cgroup can be made"))?;
        let machine = Machine::new(&self.site.dir, self.all.len());
        let mut flags = [&CALM.map(String::from), &self.site.setting.flags[..]].concat();
        flags.push(format!("-node-id={}", machine.name));
        flags.extend(self.has_changes.then(|| "-changes-size=256MB".into()));
        let voters = self.all.iter().filter(|it| it.role == Who::Follower).map(|it| &it.machine);
        if role == Who::Edge {
            let urls = Vec::from_iter(voters.map(|it| format!("http://{}", it.http_address())));
            flags.extend([format!("-follow={}", urls.join(",")), "-outbox=256MiB".into()]);
        } else if !self.all.is_empty() {
            let addresses = Vec::from_iter(voters.map(Machine::raft_address));
            flags.push(format!("-join={}", addresses.join(",")));
            flags.extend((role == Who::Replica).then(|| "-raft-non-voter".into()));
        }
        self.all.push(Node { machine, group, role, flags, mib, peak_bytes: 0 });
        self.start(self.all.len() - 1);
        self.wait_ready()
    }

    fn start(&mut self, at: usize) {
        let (node, mut program) = (&mut self.all[at], self.site.program());
        node.group.confine(&mut program);
        let line = node.machine.start(&mut program, &node.flags);
        self.site.note(format!("{line} # in {} MiB", node.mib));
    }

    pub(super) fn start_all(&mut self) -> Result<(), Failure> {
        for at in 0..self.all.len() {
            if !self.all[at].machine.runs() {
                self.start(at);
            }
        }
        self.wait_ready()
    }

    pub(super) fn kill_all(&mut self) {
        self.all.iter_mut().for_each(|node| node.machine.kill());
    }

    /// Does nothing if there is no such node, or if the others might have no quorum.
    pub(super) fn kill(&mut self, who: Who) -> Result<(), Failure> {
        let voters = self.all.iter().filter(|it| it.role == Who::Follower);
        let is_spare = voters.clone().count() >= 3 && voters.clone().all(|it| it.machine.runs());
        let at = self.find(who)?;
        if at != self.find(Who::Leader)? && (who != Who::Follower || is_spare) {
            self.site.note(format!("kill -9 ${}", self.all[at].machine.name));
            self.all[at].machine.kill();
        }
        Ok(())
    }

    fn wait_ready(&mut self) -> Result<(), Failure> {
        self.until("a node is not ready", |nodes| {
            nodes.running().try_for_each(|Node { machine, .. }| {
                let reply = succeeded(machine.client(LIMIT).get("/readyz"));
                reply.map(drop).map_err(|why| format!("{}: {why}", machine.name))
            })
        })
    }

    /// Repeats an attempt until it succeeds, the time is over, or a node has ended.
    pub(super) fn until<T>(
        &mut self,
        kind: &'static str,
        mut attempt: impl FnMut(&Nodes) -> Result<T, String>,
    ) -> Result<T, Failure> {
        let result = retry(LIMIT, || match self.watch() {
            Ok(()) => attempt(self).map(Ok),
            Err(death) => Ok(Err(death)),
        });
        result.map_err(because(kind))?
    }

    /// The last running node with that role, or else the leader.
    pub(super) fn find(&mut self, who: Who) -> Result<usize, Failure> {
        let leads = |node: &Node| {
            node.machine.runs() && node.machine.status("store.raft.state") == Some("Leader".into())
        };
        let leader = self.until("no node leads", |nodes| {
            nodes.all.iter().position(leads).ok_or(format!("after {LIMIT:?}"))
        })?;
        let fits = |at: &usize| self.all[*at].role == who && self.all[*at].machine.runs();
        Ok((0..self.all.len()).filter(|at| *at != leader).rfind(fits).unwrap_or(leader))
    }

    pub(super) fn address(&mut self, who: Who) -> Result<SocketAddr, Failure> {
        let at = self.find(who)?;
        Ok(self.all[at].machine.http_address())
    }

    /// Records the use of memory, and fails if a node has ended.
    pub(super) fn watch(&mut self) -> Result<(), Failure> {
        for node in &mut self.all {
            node.peak_bytes = node.peak_bytes.max(node.group.used_bytes());
            let Some(status) = node.machine.ended() else { continue };
            let (name, words) = (&node.machine.name, node.machine.last_words());
            return match node.group.has_killed() {
                true => failure("a node is killed", format!("{name} outgrew {} MiB", node.mib)),
                false => failure("a node ends", format!("{name} with {status}: {words}")),
            };
        }
        Ok(())
    }

    pub(super) fn delays(&self) -> Delays {
        let pids = self.all.iter().filter_map(|node| node.machine.process_id());
        let threads = pids.flat_map(|pid| entries(format!("/proc/{pid}/task").as_ref()));
        let delay = |thread: PathBuf| {
            let figures = std::fs::read_to_string(thread.join("schedstat")).ok()?;
            Some((thread, figures.split(' ').nth(1)?.parse().ok()?))
        };
        Delays(threads.filter_map(delay).collect())
    }

    pub(super) fn peaks(&self) -> String {
        let peak = |it: &Node| format!("{} {} of {}", it.machine.name, it.peak_bytes >> 20, it.mib);
        format!("peaks in MiB: {}", Vec::from_iter(self.all.iter().map(peak)).join(", "))
    }
}
