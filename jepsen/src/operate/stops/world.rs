//! Carries out one sequence on real processes. Each stop begins and ends with a complete cluster
//! that serves all clients.

use super::judge::{Stop, Times};
use super::load::Load;
use super::step::{Action, Feature, Step, Who};
use crate::client::succeeded;
use crate::cluster::{Cluster, HEALTHY_LIMIT, Plan, retry};
use crate::consumer::Table;
use crate::machine::Machine;
use crate::operate::play::Site;
use crate::operate::{self, Failure, because, failure};
use crate::operator;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::thread::sleep;
use std::time::{Duration, UNIX_EPOCH};

/// The manual tells supervisors to wait so long after the delay.
const EXIT_LIMIT: Duration = Duration::from_secs(60);
/// A machine that stalls for longer can cause elections, and use up the time of a transaction.
const STALL_MAX: Duration = Duration::from_millis(200);
/// Such a stall shows that the processors are busy, which starves the low priority of a backup.
const BUSY_STALL: Duration = Duration::from_millis(10);
/// On a busy machine, the defaults cause elections that have nothing to do with a stop.
const CALM: [&str; 4] = [
    "-busy-poll=0",
    "-raft-heartbeat-timeout=2s",
    "-raft-election-timeout=2s",
    "-raft-leader-lease-timeout=2s",
];
/// How often a stop is repeated because of such stalls.
const REPEATS_MAX: usize = 3;
/// With the ballast, a backup takes long enough for writes to arrive meanwhile.
const SCHEMA: [&str; 2] = [
    "CREATE TABLE rows (id INTEGER PRIMARY KEY, seq INT)",
    "CREATE TABLE ballast AS WITH c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c LIMIT 100) \
     SELECT hex(randomblob(500)) FROM c",
];

/// What a restore gives after a stop that has ended the quorum.
struct LastBackup {
    rows: Result<Table, String>,
    /// A node has logged that it gave the backup up at the documented limit.
    is_timed_out: bool,
}

pub(crate) struct World {
    site: Rc<Site>,
    cluster: Cluster,
    /// The record with which each stop begins.
    blank: Stop,
    long_transaction: Option<Duration>,
    /// The configuration file of the backups.
    backups: Option<PathBuf>,
    /// The rows that the earlier stops have left.
    table: Table,
    acknowledged: usize,
}

impl operate::World<Step> for World {
    fn new(site: Rc<Site>, steps: &[Step]) -> Result<World, Failure> {
        let has = |feature| steps.contains(&Step::With(feature));
        let (mut voters, mut delay) = (1, Duration::ZERO);
        for step in steps {
            match step {
                Step::Voters(count) => voters = *count,
                Step::DelayMs(ms) => delay = Duration::from_millis(*ms),
                _ => {}
            }
        }
        let keys = match has(Feature::Continuous) {
            true => Some(json!({"continuous": true})),
            false => has(Feature::Periodic)
                .then(|| json!({"interval": "1h", "timestamp": true, "sub": {"name": "db.gz"}})),
        };
        let backups = keys.map(|it| operator::configure_backups(site.dir.join("backup.json"), it));
        let steps_down = !has(Feature::NoStepdown);
        let mut flags = vec![
            format!("-http-shutdown-delay={}ms", delay.as_millis()),
            format!("-raft-shutdown-stepdown={steps_down}"),
        ];
        flags.extend(CALM.map(String::from));
        flags.extend(backups.iter().map(|file| format!("-auto-backup={}", file.display())));
        flags.extend(has(Feature::SlowQueue).then(|| "-write-queue-timeout=1s".to_owned()));
        flags.extend(site.setting.flags.iter().cloned());
        site.note(format!("# flags: {}", flags.join(" ")));

        let mut plan = Plan::new(&site.setting.server, &site.dir, voters, flags);
        plan.spares = has(Feature::Replica).into();
        let mut cluster = Cluster::new(plan);
        for (at, role) in cluster.roles.iter_mut().enumerate() {
            role.is_replica = at >= voters;
            role.server = site.setting.old.clone().filter(|_| at % 2 == 1);
        }
        let is_mixed = cluster.roles.iter().any(|role| role.server.is_some());
        let nodes = vec![Times::default(); cluster.members.len()];
        // With a delay, it outlasts the time that it would get without one.
        let long = delay + Duration::from_millis(if delay.is_zero() { 1700 } else { 3500 });
        let mut world = World {
            site,
            cluster,
            blank: Stop { voters, delay, steps_down, is_mixed, nodes, ..Stop::default() },
            long_transaction: has(Feature::LongTransactions).then_some(long),
            backups,
            table: Table::new(),
            acknowledged: 0,
        };
        world.start()?;
        operator::request(world.cluster.ports()[0], "/db/execute", Some("schema"), &json!(SCHEMA))
            .map_err(because("the cluster takes no writes"))?;
        Ok(world)
    }

    fn take(&mut self, step: &Step, _: Option<&Step>) -> Result<(), Failure> {
        match step {
            Step::Stop(actions) => self.judge(actions, self.leader()?),
            Step::Roll(nodes) => {
                let leader = self.leader()?;
                nodes.iter().try_for_each(|who| self.judge(&[Action::Signal(*who)], leader))
            }
            Step::Voters(_) | Step::DelayMs(_) | Step::With(_) => Ok(()),
        }
    }

    fn writes(&self) -> usize {
        self.acknowledged
    }

    fn state(&self) -> String {
        format!("{} rows", self.table.len())
    }
}

fn is_ready(member: &Machine) -> Result<(), String> {
    let reply = succeeded(member.client(HEALTHY_LIMIT).get("/readyz?sync&timeout=2s"));
    reply.map(drop).map_err(|why| format!("{}: {why}", member.name))
}

impl World {
    fn leader(&self) -> Result<usize, Failure> {
        self.cluster.leader(HEALTHY_LIMIT).map_err(because("a node is not ready"))
    }

    fn find(&self, who: Who, leader: usize) -> Option<usize> {
        let voters = self.blank.voters;
        match who {
            Who::Replica => (self.cluster.members.len() > voters).then_some(voters),
            _ => (voters > who as usize).then_some((leader + who as usize) % voters),
        }
    }

    fn start(&mut self) -> Result<(), Failure> {
        for at in 0..self.cluster.members.len() {
            if !self.cluster.members[at].runs() {
                self.cluster.start(at, &Vec::new());
            }
        }
        retry(HEALTHY_LIMIT, || self.cluster.members.iter().try_for_each(is_ready))
            .map_err(because("a node is not ready"))?;
        self.cluster.wait_voters(HEALTHY_LIMIT).map_err(because("a node does not vote"))
    }

    /// Plays one stop and checks it. A lost write always counts, however slow the machine was.
    fn judge(&mut self, actions: &[Action], leader: usize) -> Result<(), Failure> {
        let mut repeats = 0;
        loop {
            let load = Load::start(self.cluster.ports(), self.long_transaction);
            let mut stop = self.blank.clone();
            let backup = self.play(actions, leader, &load, &mut stop)?;
            let stall;
            (stop.writes, stall) = load.finish();
            self.site.note(format!("#   the machine stalled for up to {stall:?}"));
            let lines = Vec::from_iter(stop.writes.iter().map(ToString::to_string));
            std::fs::write(self.site.dir.join("clients.log"), lines.join("\n"))
                .expect("the directory of the run is writable");
            let table = self.read_table()?;
            stop.earlier = std::mem::replace(&mut self.table, table);
            self.acknowledged += stop.owed().count();
            stop.check_table(&self.table)?;
            let mut verdict = stop.check_transactions().and_then(|()| stop.check_requests());
            let mut is_in_doubt = stall > STALL_MAX;
            if let Some(LastBackup { rows, is_timed_out }) = backup {
                let rows = rows.map_err(because("the last backup cannot be restored"));
                if let Err(failure) = rows.and_then(|rows| stop.check_backup(&rows)) {
                    (verdict, is_in_doubt) = (Err(failure), is_timed_out && stall > BUSY_STALL);
                }
            }
            match verdict {
                Err(failure) if is_in_doubt && repeats < REPEATS_MAX => {
                    println!("a stop is repeated after a stall of {stall:?} and {failure}");
                    repeats += 1;
                }
                verdict => return verdict,
            }
        }
    }

    /// Stops the nodes and starts them again. Returns the last backup, if one is due.
    fn play(
        &mut self,
        actions: &[Action],
        leader: usize,
        load: &Load,
        stop: &mut Stop,
    ) -> Result<Option<LastBackup>, Failure> {
        let zero = UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(load.now());
        self.site.note(format!("#   times count from the Unix time {zero:.3?}"));
        self.wait_served(load, "the cluster takes no writes")?;
        let mut now = load.now();
        for action in actions {
            match *action {
                Action::Signal(who) => {
                    let Some(at) = self.find(who, leader) else { continue };
                    self.signal(at, now, &mut stop.nodes[at]);
                    load.note_signal(at);
                    continue;
                }
                Action::PauseMs(ms) => sleep(Duration::from_millis(ms)),
                Action::Wait => self.wait_exits(load, stop)?,
            }
            now = load.now();
        }
        self.wait_exits(load, stop)?;
        load.set_slow(true);
        let is_due = stop.quorum_end().is_some() && !stop.is_mixed;
        let backup = self.backups.as_ref().filter(|_| is_due).map(|file| self.restore(file));
        stop.restart = load.now();
        self.site.note(format!("#   the stopped nodes start at {:.3?}", stop.restart));
        self.start()?;
        load.set_slow(false);
        self.wait_served(load, "the cluster takes no writes")?;
        Ok(backup)
    }

    fn restore(&self, file: &Path) -> LastBackup {
        let rows = operator::rehearse(&self.site.setting.server, file, &[])
            .and_then(|restored| operator::table(restored.members[0].http_port));
        let gave_up = |it: &Machine| it.log().contains("it is not finished after");
        LastBackup { rows, is_timed_out: self.cluster.members.iter().any(gave_up) }
    }

    fn signal(&mut self, at: usize, now: Duration, times: &mut Times) {
        if times.exit.is_none() {
            self.cluster.members[at].signal(libc::SIGTERM);
            self.site.note(format!("kill $n{} # at {now:.3?}", at + 1));
            times.second_signal = times.second_signal.or(times.signal.and(Some(now)));
            times.signal.get_or_insert(now);
        }
    }

    /// Waits for the nodes that have got a signal. If a quorum remains, it must then serve.
    fn wait_exits(&mut self, load: &Load, stop: &mut Stop) -> Result<(), Failure> {
        while stop.nodes.iter().any(|it| it.signal.is_some() && it.exit.is_none()) {
            sleep(Duration::from_millis(50));
            for (member, times) in self.cluster.members.iter_mut().zip(&mut stop.nodes) {
                let now = load.now();
                let is_overdue = times.signal.is_some_and(|at| now > at + stop.delay + EXIT_LIMIT);
                let how = match member.wait_exit(Duration::ZERO) {
                    Some(status) if status.success() && times.signal.is_some() => {
                        self.site.note(format!("wait ${} # until {now:.3?}", member.name));
                        times.exit = Some(now);
                        continue;
                    }
                    Some(status) => format!("ended with {status}"),
                    None if is_overdue && member.runs() => "still runs".to_owned(),
                    None => continue,
                };
                let text = format!("{} {how}: {}", member.name, member.last_words());
                return failure("a node does not stop cleanly", text);
            }
        }
        match stop.quorum_end() {
            Some(_) => Ok(()),
            None => self.wait_served(load, "the remaining quorum takes no writes"),
        }
    }

    fn wait_served(&self, load: &Load, kind: &'static str) -> Result<(), Failure> {
        let (nodes, since) = (self.cluster.awake(), load.now());
        retry(HEALTHY_LIMIT, || load.is_served(&nodes, since)).map_err(because(kind))
    }

    fn read_table(&self) -> Result<Table, Failure> {
        // A queue keeps its order, so these return when the clients' last writes are done.
        for port in self.cluster.ports() {
            let nothing = json!(["DELETE FROM rows WHERE 0"]);
            operator::request(port, "/db/execute?queue&wait", None, &nothing)
                .map_err(because("the cluster takes no writes"))?;
        }
        operator::table(self.cluster.ports()[0]).map_err(because("a read fails"))
    }
}
