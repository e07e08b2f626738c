//! Causes faults while clients work, and repairs them. The thread with the nemesis owns the
//! cluster.

use crate::bottleneck::Shape;
use crate::cluster::{Cluster, HEALTHY_LIMIT};
use crate::context::Context;
use crate::machine::Machine;
use crate::names::named;
use crate::rng::Rng;
use crate::shim::Shims;
use crate::workload::probe::bulk_write;
use std::time::Duration;

/// How long a node may take to end after SIGTERM.
pub const TERMINATE_LIMIT: Duration = Duration::from_secs(20);
const ADMIN_LIMIT: Duration = Duration::from_secs(10);

named! {
    pub enum Fault {
        None = "none",
        KillLeader = "kill-leader",
        KillFollower = "kill-follower",
        KillRandom = "kill",
        KillAll = "kill-all",
        PauseLeader = "pause-leader",
        PauseFollower = "pause-follower",
        IsolateLeader = "isolate-leader",
        IsolateFollower = "isolate-follower",
        /// One direction of one link is cut.
        OneWay = "one-way",
        /// The leader cannot receive, or cannot send.
        LeaderDeaf = "leader-deaf",
        LeaderMute = "leader-mute",
        /// The leader and one follower cannot reach each other. Both can reach the other nodes.
        Partial = "partial",
        Flap = "flap",
        Slow = "slow",
        Clock = "clock",
        Disk = "disk",
        Wipe = "wipe",
        Remove = "remove",
        Add = "add",
        Transfer = "transfer",
        Rolling = "rolling",
        /// Some links have a low rate and a long delay, and a large write crosses them.
        Narrow = "narrow",
        /// So many pages are written that every replica checkpoints and starts its WAL again.
        Checkpoint = "checkpoint",
        /// All pages are replaced, as by a load, but the data stays.
        Vacuum = "vacuum",
    }
}

const GROUPS: [(&str, &str); 4] = [
    (
        "network",
        "isolate-leader,isolate-follower,one-way,leader-deaf,leader-mute,partial,flap,slow",
    ),
    (
        "process",
        "kill-leader,kill-follower,kill,kill-all,pause-leader,pause-follower,rolling,transfer",
    ),
    ("members", "wipe,remove,add,transfer"),
    ("smoke", "kill-leader,pause-leader,isolate-leader,rolling"),
];

/// Parses a list of names and groups. `mix` means all faults but those that write much: under
/// its load, a narrow link only builds a backlog.
pub fn parse(text: &str) -> Result<Vec<Fault>, String> {
    if text == "mix" {
        let is_in_mix = |fault: &Fault| {
            !matches!(fault, Fault::None | Fault::Narrow | Fault::Checkpoint | Fault::Vacuum)
        };
        return Ok(Fault::ALL.iter().copied().filter(is_in_mix).collect());
    }
    let mut faults = Vec::new();
    for name in text.split(',') {
        match GROUPS.iter().find(|(group, _)| *group == name) {
            Some((_, members)) => faults.extend(parse(members)?),
            None => faults.push(name.parse().map_err(|_| format!("nemesis {name:?}: not known"))?),
        }
    }
    Ok(faults)
}

/// Causes and repairs faults; see the module.
pub struct Nemesis<'a> {
    pub cluster: &'a mut Cluster,
    pub context: &'a Context,
    pub rng: Rng,
    shims: Option<Shims>,
    /// Nodes that run with a preloaded shim and must be restarted.
    shimmed: Vec<usize>,
    /// The spare node that was added.
    added_spare: Option<usize>,
    /// Things that must not happen.
    pub failures: Vec<String>,
}

impl<'a> Nemesis<'a> {
    pub fn new(cluster: &'a mut Cluster, context: &'a Context, rng: Rng) -> Nemesis<'a> {
        let shims = Shims::compile(&cluster.plan.dir.join("shims"));
        Nemesis {
            cluster,
            context,
            rng,
            shims,
            shimmed: Vec::new(),
            added_spare: None,
            failures: Vec::new(),
        }
    }

    /// Causes a fault. Returns what was done to which nodes, as text.
    pub fn strike(&mut self, fault: Fault, hold: Duration) -> Result<String, String> {
        let leader = self.cluster.leader(HEALTHY_LIMIT)?;
        let members = self.context.active_nodes();
        let others: Vec<usize> = members.iter().copied().filter(|at| *at != leader).collect();
        let Some(follower) = self.pick(&others) else {
            return Err("a cluster of one has no followers".into());
        };
        let (l, f) = (leader + 1, follower + 1);
        let followers = self.minority(&others, members.len());
        let what = match fault {
            Fault::None => "nothing".to_owned(),
            Fault::KillLeader => self.kill(&with(leader, followers)),
            Fault::KillFollower => self.kill(&followers),
            Fault::KillRandom => {
                let victims = self.minority(&members, members.len());
                self.kill(&victims)
            }
            Fault::KillAll => self.kill(&members),
            Fault::PauseLeader => self.pause(&with(leader, followers)),
            Fault::PauseFollower => self.pause(&followers),
            Fault::IsolateLeader => self.isolate(&with(leader, followers), &members),
            Fault::IsolateFollower => self.isolate(&followers, &members),
            Fault::OneWay => {
                let (from, to) = if self.rng.between(0, 1) == 0 {
                    (leader, follower)
                } else {
                    (follower, leader)
                };
                self.cluster.network.cut(from, to);
                format!("cut n{} to n{} (leader n{l})", from + 1, to + 1)
            }
            Fault::LeaderDeaf => {
                others.iter().for_each(|at| self.cluster.network.cut(*at, leader));
                format!("leader n{l} hears nobody")
            }
            Fault::LeaderMute => {
                others.iter().for_each(|at| self.cluster.network.cut(leader, *at));
                format!("nobody hears leader n{l}")
            }
            Fault::Partial => {
                self.cluster.network.split(&[leader], &[follower]);
                format!("cut between leader n{l} and n{f}")
            }
            Fault::Flap => self.flap(leader, &others, hold),
            Fault::Slow => {
                let delay = Duration::from_millis(self.rng.between(20, 200));
                self.cluster.network.slow(leader, follower, delay, 100_000);
                self.cluster.network.slow(follower, leader, delay, 100_000);
                format!("{delay:?} and 100 kB/s between leader n{l} and n{f}")
            }
            Fault::Narrow => self.narrow(leader, &members),
            Fault::Checkpoint => self.checkpoint(leader),
            Fault::Vacuum => format!("VACUUM: {}", self.execute(leader, "VACUUM")),
            Fault::Clock => self.wrong_clock(&members)?,
            Fault::Disk => self.failing_disk(&members)?,
            Fault::Wipe => {
                for at in &followers {
                    self.cluster.members[*at].kill();
                    self.forget(*at);
                }
                format!("wiped {}", names(&followers))
            }
            Fault::Remove => self.remove(leader, &followers),
            Fault::Add => self.add()?,
            Fault::Transfer => self.transfer(leader, follower),
            Fault::Rolling => self.rolling(&members)?,
        };
        Ok(format!("n{l} leads: {what}"))
    }

    /// Gives about half of the edge replicas a fault of their own. Returns what was done, as the
    /// continuation of the text of [`Nemesis::strike`].
    pub(crate) fn strike_edges(&mut self) -> String {
        let all: Vec<usize> = (0..self.cluster.members.len()).collect();
        let mut text = String::new();
        for at in self.cluster.edges() {
            let what = match self.rng.between(0, 13) {
                0 | 1 => self.kill(&[at]),
                2 => self.pause(&[at]),
                3 => self.isolate(&[at], &all),
                4 => {
                    self.terminate(at);
                    format!("shut down n{}", at + 1)
                }
                5 => {
                    self.cluster.members[at].kill();
                    self.forget(at);
                    format!("wiped n{}", at + 1)
                }
                6 => self.failing_edge_disk(at),
                _ => continue,
            };
            text += &format!("; edge: {what}");
        }
        text
    }

    /// The disk may fail already while the edge replica starts.
    fn failing_edge_disk(&mut self, victim: usize) -> String {
        let (call, errno, at) = self.disk_fault();
        let killed = self.kill(&[victim]);
        let Some(shims) = &self.shims else { return killed };
        self.cluster
            .start(victim, &shims.failing_disk(call, &format!("n{}/", victim + 1), at, errno));
        self.shimmed.push(victim);
        shims.arm();
        format!("{killed}, whose {call} number {at} and all later ones fail with errno {errno}")
    }

    /// Repairs everything: all links work, and all members run without shims.
    pub fn heal(&mut self) {
        let reset = self.rng.between(0, 1) == 0;
        self.cluster.network.heal(reset);
        self.cluster.members.iter_mut().filter(|it| it.paused).for_each(Machine::resume);
        for at in std::mem::take(&mut self.shimmed) {
            self.cluster.members[at].kill();
        }
        self.cluster.record_dead_nodes("found while healing");
        if let Some(added_spare) = self.added_spare.take() {
            self.part_with(added_spare);
        }
        for at in [self.context.active_nodes(), self.cluster.edges()].concat() {
            if !self.cluster.members[at].runs() {
                self.cluster.start(at, &Vec::new());
            }
        }
    }

    /// A random part of `among`, at least one node. A cluster of `count` nodes still has a majority
    /// without them.
    fn minority(&mut self, among: &[usize], count: usize) -> Vec<usize> {
        // Read replicas and an added node do not make the cluster more tolerant.
        let count = count.min(self.cluster.plan.nodes);
        let most = (count.saturating_sub(1) / 2).clamp(1, among.len().max(1));
        let wanted = self.rng.between(1, most as u64) as usize;
        let mut left = among.to_vec();
        let mut chosen = Vec::new();
        while chosen.len() < wanted && !left.is_empty() {
            chosen.push(left.remove(self.rng.next_u64() as usize % left.len()));
        }
        chosen
    }

    fn pick(&mut self, among: &[usize]) -> Option<usize> {
        (!among.is_empty()).then(|| among[self.rng.next_u64() as usize % among.len()])
    }

    fn kill(&mut self, victims: &[usize]) -> String {
        for at in victims {
            // Kill all at the same time, so that none of them notices that another one is gone.
            self.cluster.members[*at].signal(libc::SIGKILL);
        }
        victims.iter().for_each(|at| self.cluster.members[*at].kill());
        format!("killed {}", names(victims))
    }

    fn pause(&mut self, victims: &[usize]) -> String {
        victims.iter().for_each(|at| self.cluster.members[*at].pause());
        format!("stopped {}", names(victims))
    }

    /// Cuts all links between the nodes `inside` and the other members.
    fn isolate(&mut self, inside: &[usize], members: &[usize]) -> String {
        let outside: Vec<usize> =
            members.iter().copied().filter(|at| !inside.contains(at)).collect();
        self.cluster.network.split(inside, &outside);
        format!("isolated {}", names(inside))
    }

    fn flap(&mut self, leader: usize, others: &[usize], hold: Duration) -> String {
        let end = std::time::Instant::now() + hold;
        let mut times = 0;
        while std::time::Instant::now() < end {
            self.cluster.network.split(&[leader], others);
            std::thread::sleep(Duration::from_millis(self.rng.between(50, 900)));
            self.cluster.network.heal(self.rng.between(0, 1) == 0);
            std::thread::sleep(Duration::from_millis(self.rng.between(50, 900)));
            times += 1;
        }
        format!("isolated n{} {times} times for a moment", leader + 1)
    }

    fn narrow(&mut self, leader: usize, members: &[usize]) -> String {
        let shape = Shape {
            kbit_per_s: 64 << self.rng.between(0, 5),
            round_trip: Duration::from_millis(self.rng.between(20, 300)),
            queue: Duration::from_millis(self.rng.between(50, 400)),
        };
        let remote = self.minority(members, members.len());
        self.cluster.network.narrow(&remote, members, shape);
        // It fills the link for two seconds.
        let body = bulk_write(shape.kbit_per_s as usize * 250, &mut self.rng);
        let told = self.admin(leader, "POST", "/db/execute?timeout=8s", &body);
        format!("the links of {} have {shape:?}; a large write: {told}", names(&remote))
    }

    fn checkpoint(&mut self, leader: usize) -> String {
        let megabytes = self.rng.between(20, 70);
        self.execute(leader, "CREATE TABLE IF NOT EXISTS ballast(x)");
        let write = || self.execute(leader, "INSERT INTO ballast VALUES(zeroblob(1000000))");
        let written = (0..megabytes).filter(|_| write().contains("rows_affected")).count();
        let told = self.execute(leader, "DROP TABLE ballast");
        format!("wrote {written} of {megabytes} MB, and dropped them: {told}")
    }

    fn execute(&self, at: usize, sql: &str) -> String {
        self.admin(at, "POST", "/db/execute?timeout=8s", &format!(r#"["{sql}"]"#))
    }

    fn restart_with(&mut self, at: usize, env: &crate::shim::Env) -> Result<(), String> {
        self.terminate(at);
        self.cluster.start(at, env);
        self.shimmed.push(at);
        self.cluster.wait_node_ready(at, HEALTHY_LIMIT).map(|_| ())
    }

    fn wrong_clock(&mut self, members: &[usize]) -> Result<String, String> {
        let victim = self.pick(members).expect("there are members");
        let seconds = self.rng.between(0, 7200) as i64 - 3600;
        let Some(shims) = &self.shims else { return Err("no C compiler for the shim".into()) };
        let env = shims.wrong_clock(seconds);
        self.restart_with(victim, &env)?;
        // Entries get the time of the leader's clock.
        let leader = self.cluster.leader(HEALTHY_LIMIT)?;
        let told = self.post_leader(leader, victim);
        Ok(format!("n{} has a clock wrong by {seconds} s; asked to lead: {told}", victim + 1))
    }

    /// The kind of call that fails, its error, and the number of the first one that does.
    fn disk_fault(&mut self) -> (&'static str, i32, u64) {
        let (call, errno) = match self.rng.between(0, 3) {
            0 => ("write", libc::ENOSPC),
            1 => ("write", libc::EIO),
            2 => ("sync", libc::EIO),
            _ => ("allocate", libc::ENOSPC),
        };
        (call, errno, self.rng.between(1, 50))
    }

    fn failing_disk(&mut self, members: &[usize]) -> Result<String, String> {
        let victims = self.minority(members, members.len());
        let (call, errno, at) = self.disk_fault();
        for victim in &victims {
            let Some(shims) = &self.shims else { return Err("no C compiler for the shim".into()) };
            let env = shims.failing_disk(call, &format!("n{}/", victim + 1), at, errno);
            self.restart_with(*victim, &env)?;
        }
        let leader = self.cluster.leader(HEALTHY_LIMIT)?;
        let told = match self.rng.between(0, 1) == 0 {
            true => self.post_leader(leader, victims[0]),
            false => "no".into(),
        };
        if let Some(shims) = &self.shims {
            shims.arm();
        }
        Ok(format!(
            "{}: {call} number {at} and all later ones fail with errno {errno}; first asked to lead: {told}",
            names(&victims)
        ))
    }

    fn forget(&mut self, at: usize) {
        self.context.new_life(at);
        self.cluster.members[at].wipe();
    }

    /// Removes members from the cluster, one after the other, and wipes them. `heal` starts them
    /// again, so that they join as new nodes.
    fn remove(&mut self, leader: usize, victims: &[usize]) -> String {
        let mut told = Vec::new();
        for at in victims {
            told.push(self.delete(leader, *at));
            self.terminate(*at);
            self.forget(*at);
        }
        format!("removed {}: {}", names(victims), told.join(", "))
    }

    fn add(&mut self) -> Result<String, String> {
        let added_spare = self.cluster.plan.nodes;
        if added_spare >= self.cluster.members.len() {
            return Err("no spare node".into());
        }
        self.cluster.start(added_spare, &Vec::new());
        self.added_spare = Some(added_spare);
        let took = self.cluster.wait_node_ready(added_spare, HEALTHY_LIMIT)?;
        self.context.set_active(added_spare, true);
        Ok(format!("added n{}, ready after {} ms", added_spare + 1, took.as_millis()))
    }

    fn part_with(&mut self, added_spare: usize) {
        self.context.set_active(added_spare, false);
        match self.cluster.leader(HEALTHY_LIMIT) {
            Ok(leader) => {
                let told = self.delete(leader, added_spare);
                if !told.starts_with("200") {
                    self.failures
                        .push(format!("n{} could not be removed: {told}", added_spare + 1));
                }
            }
            Err(text) => self.failures.push(text),
        }
        self.terminate(added_spare);
        self.forget(added_spare);
    }

    pub(crate) fn transfer(&mut self, leader: usize, target: usize) -> String {
        let told = self.post_leader(leader, target);
        format!("leadership from n{} to n{}: {told}", leader + 1, target + 1)
    }

    fn rolling(&mut self, members: &[usize]) -> Result<String, String> {
        let together = self.minority(members, members.len()).len();
        for batch in members.chunks(together) {
            batch.iter().for_each(|at| self.terminate(*at));
            batch.iter().for_each(|at| self.cluster.start(*at, &Vec::new()));
            for at in batch {
                self.cluster.wait_node_ready(*at, HEALTHY_LIMIT)?;
            }
        }
        Ok(format!("restarted {} in turn, {together} at a time", names(members)))
    }

    fn terminate(&mut self, at: usize) {
        if let Err(text) = self.cluster.terminate(at, TERMINATE_LIMIT) {
            self.failures.push(text);
        }
    }

    fn delete(&self, leader: usize, victim: usize) -> String {
        let body = format!(r#"{{"id":"n{}"}}"#, victim + 1);
        self.admin(leader, "DELETE", "/remove?timeout=8s", &body)
    }

    fn post_leader(&self, leader: usize, target: usize) -> String {
        if leader == target {
            return "it leads".into();
        }
        self.admin(
            leader,
            "POST",
            "/leader?wait&timeout=8s",
            &format!(r#"{{"id":"n{}"}}"#, target + 1),
        )
    }

    fn admin(&self, at: usize, method: &str, path: &str, body: &str) -> String {
        let mut client = self.cluster.members[at].client(ADMIN_LIMIT);
        match client.call(method, path, &[("Content-Type", "application/json")], body.as_bytes()) {
            Ok(reply) => format!("{} {}", reply.status, reply.text().trim()),
            Err(e) => e.to_string(),
        }
    }
}

/// The leader and some of its followers, but not more nodes than before.
fn with(leader: usize, followers: Vec<usize>) -> Vec<usize> {
    let company = followers.len() - 1;
    std::iter::once(leader).chain(followers.into_iter().take(company)).collect()
}

fn names(nodes: &[usize]) -> String {
    nodes.iter().map(|at| format!("n{}", at + 1)).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_groups() {
        assert_eq!(parse("kill,wipe"), Ok(vec![Fault::KillRandom, Fault::Wipe]));
        assert_eq!(parse("smoke").map(|faults| faults.len()), Ok(4));
        assert_eq!(parse("mix").map(|faults| faults.len()), Ok(21));
        assert!(parse("kil").is_err());
        assert_eq!(Fault::LeaderDeaf.to_string(), "leader-deaf");
    }

    #[test]
    fn the_leader_replaces_one_of_its_followers() {
        assert_eq!(with(0, vec![1]), [0]);
        assert_eq!(with(2, vec![4, 3]), [2, 4]);
    }
}
