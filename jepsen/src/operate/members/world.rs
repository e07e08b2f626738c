//! Carries out each step as an operator would, with real command lines and requests.

use super::load::{Book, Load, SCHEMA};
use super::model::{Data, FOUNDERS, Model, NODES};
use super::step::{Habit, Host, Join, Part, Place, Step};
use crate::client::{executed, succeeded};
use crate::cluster::poll;
use crate::machine::{Machine, common_index, entries, join_flags};
use crate::names::name;
use crate::operate::play::Site;
use crate::operate::{self, Failure, failure};
use crate::rng::Rng;
use serde_json::json;
use std::fs;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The longest time for a stop, and for a request that the operator repeats until it succeeds.
const STEP_LIMIT: Duration = Duration::from_secs(20);
const REQUEST_LIMIT: Duration = Duration::from_secs(12);
/// Longer than the interval of the reaper.
const REAPER_LOOKS: Duration = Duration::from_millis(1200);
const FILL_ROWS: u64 = 200;

pub struct World {
    /// It begins with the first complete cluster, and ends before the processes do.
    load: Option<Load>,
    rng: Rng,
    site: Rc<Site>,
    pub machines: Vec<Machine>,
    /// While a step is carried out, this is already the state after it.
    pub model: Model,
    /// For each node, the part of its command line about other nodes.
    joining: [Vec<String>; NODES],
    /// How often the others had reaped each node when it was last running.
    reaped: [usize; NODES],
    pub book: Arc<Book>,
}

impl operate::World<Step> for World {
    fn new(site: Rc<Site>, steps: &[Step]) -> Result<World, Failure> {
        Ok(World {
            load: None,
            rng: Rng::new(steps.len() as u64),
            machines: (0..NODES).map(|at| Machine::new(&site.dir, at)).collect(),
            site,
            model: Model::default(),
            joining: Default::default(),
            reaped: [0; NODES],
            book: Arc::default(),
        })
    }

    fn take(&mut self, step: &Step, next: Option<&Step>) -> Result<(), Failure> {
        let before = self.model.clone();
        if let Err(why) = self.model.apply(step) {
            assert!(self.model.differs, "{step} in {}: {why}", self.site.dir.display());
            return Ok(());
        }
        self.carry_out(step, &before)?;
        let present = self.model.present().into_iter().map(|at| self.machines[at].http_address());
        *self.book.nodes.lock().expect("nobody panics with the lock") = present.collect();
        if !self.model.has_quorum() || step.is_followed_at_once_by(next) {
            return Ok(());
        }
        self.look()?;
        if self.load.is_none() {
            self.execute(&[SCHEMA.to_owned()])?;
            self.load = Some(Load::start(&self.book, &mut self.rng));
        }
        self.check_rows()
    }

    fn finish(&mut self) -> Result<(), Failure> {
        if self.model.has(Habit::Reap) && self.model.has_quorum() {
            // The cluster must stay complete.
            std::thread::sleep(REAPER_LOOKS);
            self.look()?;
        }
        self.load = None;
        if self.model.has_quorum() { self.check_copies() } else { Ok(()) }
    }

    fn writes(&self) -> usize {
        self.book.acknowledged().len()
    }

    fn state(&self) -> String {
        format!("{} rows", self.writes())
    }
}

impl World {
    fn carry_out(&mut self, step: &Step, before: &Model) -> Result<(), Failure> {
        match step {
            Step::Flag(_) | Step::Priority(..) => {}
            Step::Start { node, join, replica, to } => {
                if let Some(place) = to {
                    self.relocate(*node, *place);
                }
                self.set_joining(*node, join, *replica, before);
                self.start(*node);
            }
            Step::Stop(at) => self.stop(*at, before)?,
            Step::Kill(at) => self.kill(*at),
            Step::Empty(at) => self.site.empty(&self.machines[*at]),
            Step::Damage(at, part) => self.damage(*at, *part),
            Step::Reaped(at) => self.await_reaping(*at)?,
            Step::Wait(ms) => {
                self.site.note(format!("sleep {}", *ms as f64 / 1000.0));
                std::thread::sleep(Duration::from_millis(*ms));
            }
            Step::Remove { node, via } => self.remove(*node, *via)?,
            Step::WrongRemove { node, via } => self.remove_wrongly(*node, *via)?,
            Step::Lead { node, via } => self.lead(*node, *via)?,
            Step::Snapshot(at) => self.request(*at, "POST", "/snapshot", "")?,
            Step::Fill => self.fill()?,
            Step::Restore(via) => self.restore(*via)?,
            Step::Recover(survivors) => self.recover(survivors, before)?,
        }
        Ok(())
    }

    fn relocate(&mut self, at: usize, place: Place) {
        self.machines[at].host = match place.host {
            Host::Own => format!("127.0.0.{}", at + 2),
            host => host.to_string(),
        };
        if place.ports {
            self.machines[at].change_ports();
        }
    }

    fn set_joining(&mut self, at: usize, join: &Join, replica: bool, before: &Model) {
        let others = match join {
            Join::Same => return,
            Join::Nobody => Vec::new(),
            Join::Expect => (0..FOUNDERS).collect(),
            Join::Through(others) => others.clone(),
        };
        let mut flags = join_flags(&self.machines, &others, *join == Join::Expect);
        flags.extend(replica.then(|| "-raft-non-voter".to_owned()));
        // After a repair, operators often leave this flag in the command line.
        flags.extend((before.nodes[at].data == Data::Damaged).then(|| "-rejoin".to_owned()));
        self.joining[at] = flags;
    }

    fn start(&mut self, at: usize) {
        let mut all = vec![format!("-node-id={}", name(at))];
        all.extend_from_slice(&self.joining[at]);
        all.extend(flags(&self.site.setting.flags, &self.model.habits));
        all.extend(self.model.nodes[at].priority.map(|it| format!("-raft-leader-priority={it}")));
        let site = &self.site;
        site.note(self.machines[at].start(site.program().current_dir(&site.dir), &all));
    }

    fn kill(&mut self, at: usize) {
        self.site.note(format!("kill -9 ${}", name(at)));
        self.machines[at].kill();
        self.reaped[at] = self.times_reaped(at);
    }

    /// Whether the others have reaped this node since it went down.
    pub fn was_reaped(&self, at: usize) -> bool {
        self.times_reaped(at) > self.reaped[at]
    }

    fn times_reaped(&self, at: usize) -> usize {
        let lines = self.machines.iter().flat_map(|other| other.logged(&["successfully reaped"]));
        lines.filter(|line| line.ends_with(&format!("node {}", name(at)))).count()
    }

    fn stop(&mut self, at: usize, before: &Model) -> Result<(), Failure> {
        let name = name(at);
        self.site.note(format!("kill ${name}; wait ${name}"));
        let Some(status) = self.machines[at].terminate(STEP_LIMIT) else {
            return failure("stop", format!("{name} runs on after SIGTERM"));
        };
        self.reaped[at] = self.times_reaped(at);
        // A node that looks for a cluster, and the last one that would remove itself, may exit with
        // an error.
        if status.success() || !before.ready().contains(&at) || before.has(Habit::Leave) {
            return Ok(());
        }
        let words = self.machines[at].last_words();
        failure("stop", format!("{name} ended with {status} on SIGTERM: {words}"))
    }

    fn damage(&self, at: usize, part: Part) {
        let dir = &self.machines[at].dir;
        let (path, place) = match part {
            Part::Database => (dir.join("db.sqlite"), 20),
            Part::Log => {
                let files = entries(&dir.join("raft-wal"));
                let first = files.filter(|path| path.extension() == Some("wal".as_ref())).min();
                (first.expect("a node that ran has a log"), 4096 + 200)
            }
        };
        self.site.note(format!("# damage {}", path.display()));
        let mut bytes = fs::read(&path).expect("nobody else uses it");
        if let Some(byte) = bytes.get_mut(place) {
            *byte ^= 0xff;
        }
        fs::write(&path, bytes).expect("nobody else uses it");
    }

    /// Sends a request as an operator would. Repeats it for a while if the cluster is not ready.
    fn request(&self, via: usize, method: &str, path: &str, body: &str) -> Result<(), Failure> {
        self.request_until(via, method, path, body, |outcome| outcome)
    }

    /// Repeats a request until `judge` accepts its outcome.
    fn request_until(
        &self,
        via: usize,
        method: &str,
        path: &str,
        body: &str,
        judge: impl Fn(Result<(), String>) -> Result<(), String>,
    ) -> Result<(), Failure> {
        let (machine, node) = (&self.machines[via], self.machines[via].http_address());
        self.site.note(format!(
            "curl -X{method} -H 'Content-Type: application/json' '{node}{path}' -d '{body}'"
        ));
        let headers = [("Content-Type", "application/json")];
        let send = || machine.client(REQUEST_LIMIT).call(method, path, &headers, body.as_bytes());
        poll(STEP_LIMIT, || judge(succeeded(send()).map(drop))).or_else(|last| {
            failure("request", format!("{method} {path} {body} through {}: {last}", machine.name))
        })
    }

    fn await_reaping(&self, at: usize) -> Result<(), Failure> {
        self.site.note("# until it is gone from /nodes");
        let is_gone = |other: &usize| {
            self.machines[*other].members().is_some_and(|members| !members.contains_key(&name(at)))
        };
        poll(STEP_LIMIT, || match self.model.ready().iter().any(is_gone) {
            true => Ok(()),
            false => failure("request", format!("{} is down and nobody reaps it", name(at))),
        })
    }

    /// The node may have left or been reaped, or the response to an earlier attempt may be lost.
    fn remove(&self, at: usize, via: usize) -> Result<(), Failure> {
        self.request_until(via, "DELETE", "/remove", &id(at), |outcome| match outcome {
            Err(text) if text.contains("was removed already") => Ok(()),
            other => other,
        })
    }

    fn remove_wrongly(&self, at: usize, via: usize) -> Result<(), Failure> {
        self.request_until(via, "DELETE", "/remove", &id(at), |outcome| match outcome {
            Ok(()) => Err("it was not refused".to_owned()),
            Err(text) if text.contains("would end the quorum") => Ok(()),
            other => other,
        })
    }

    /// The node may lead already, or take over by its priority at any time.
    fn lead(&self, at: usize, via: usize) -> Result<(), Failure> {
        self.request_until(via, "POST", "/leader?wait", &id(at), |outcome| match outcome {
            Err(text) if text.contains("to the current Leader") => Ok(()),
            other => other,
        })
    }

    /// Writes through one member after the other until the write is acknowledged. The statements
    /// may be executed twice.
    fn execute(&self, statements: &[String]) -> Result<(), Failure> {
        let body = json!(statements).to_string();
        let mut nodes = self.model.ready().into_iter().cycle();
        poll(STEP_LIMIT, || {
            let machine = &self.machines[nodes.next().expect("there is a quorum")];
            executed(machine.client(REQUEST_LIMIT).post("/db/execute", &body))
        })
        .or_else(|last| failure("write", format!("no write gets through: {last}")))
    }

    fn fill(&self) -> Result<(), Failure> {
        self.site.note("# 1.6 MB are written");
        let mut statements =
            vec!["CREATE TABLE IF NOT EXISTS big (id INTEGER PRIMARY KEY, data TEXT)".to_owned()];
        statements.extend((0..FILL_ROWS).map(|id| {
            let text = "0123456789abcdef".repeat(512);
            format!("INSERT OR REPLACE INTO big VALUES({id}, '{text}')")
        }));
        statements.chunks(10).try_for_each(|some| self.execute(some))
    }

    fn restore(&self, via: usize) -> Result<(), Failure> {
        let node = self.machines[via].http_address();
        self.site.note(format!(
            "curl '{node}/db/backup' -o b.sqlite; curl -XPOST '{node}/db/load' --data-binary @b.sqlite"
        ));
        let _pause = self.book.pause();
        poll(STEP_LIMIT, || {
            let mut client = self.machines[via].client(REQUEST_LIMIT);
            let backup = succeeded(client.get("/db/backup"))?;
            let headers = [("Content-Type", "application/octet-stream")];
            executed(client.call("POST", "/db/load", &headers, &backup.body))
        })
        .or_else(|last| {
            failure("request", format!("a backup cannot be loaded through {}: {last}", name(via)))
        })
    }

    fn recover(&mut self, survivors: &[usize], before: &Model) -> Result<(), Failure> {
        let book = Arc::clone(&self.book);
        let _pause = book.pause();
        self.await_same_index(&before.ready())?;
        (0..NODES).filter(|at| before.nodes[*at].up).for_each(|at| self.kill(at));
        let peer =
            |at: &usize| json!({"id": name(*at), "address": self.machines[*at].raft_address()});
        let peers = survivors.iter().map(peer).collect();
        for (at, machine) in self.machines.iter().enumerate() {
            if survivors.contains(&at) {
                self.site.write_peers(machine, &peers);
            } else if machine.dir.exists() {
                self.site.empty(machine);
            }
        }
        survivors.iter().for_each(|at| self.start(*at));
        Ok(())
    }

    /// Waits until these members have all writes. There must be no new writes.
    pub fn await_same_index(&self, nodes: &[usize]) -> Result<(), Failure> {
        poll(STEP_LIMIT, || common_index(&self.machines, nodes).map(drop))
            .or_else(|last| failure("step", format!("the members do not get into step: {last}")))
    }
}

/// The body of a request about a node.
fn id(at: usize) -> String {
    json!({"id": name(at)}).to_string()
}

/// The flags that all nodes always have. If the sequence uses the default timings, those of the run
/// are left out.
fn flags(common: &[String], habits: &[Habit]) -> Vec<String> {
    let has = |habit| habits.contains(&habit);
    let is_timing = |flag: &String| flag.contains("-timeout=");
    let mut flags: Vec<String> = common
        .iter()
        .filter(|flag| !(has(Habit::PlainTimings) && is_timing(flag)))
        .cloned()
        .collect();
    let more: [(Habit, &[&str]); 4] = [
        (
            Habit::ShortLog,
            &[
                "-raft-wal-segment-size=65536",
                "-raft-snap=20",
                "-raft-snap-int=500ms",
                "-raft-snap-wal-size=65536",
            ],
        ),
        (Habit::Reap, &["-raft-reap-node-timeout=3s", "-raft-reap-read-only-node-timeout=3s"]),
        (Habit::Retire, &["-raft-remove-shutdown"]),
        (Habit::Leave, &["-raft-cluster-remove-shutdown"]),
    ];
    for (habit, its) in more {
        flags.extend(its.iter().filter(|_| has(habit)).map(|flag| (*flag).to_owned()));
    }
    flags
}
