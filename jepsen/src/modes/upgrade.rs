//! Two programs in one cluster, under load. Nodes move between them in random order during faults,
//! while the feature level is held. Then the level rises, and the old program must keep out.

use super::execute;
use super::services::Services;
use super::setup::{Load, Setup, Stage};
use crate::args::Args;
use crate::client::{Outcome, rows};
use crate::cluster::{HEALTHY_LIMIT, retry};
use crate::nemesis::{self, Fault, Nemesis, TERMINATE_LIMIT};
use crate::operator;
use crate::report::Report;
use crate::workload::Clients;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

const FAULTS: &str =
    "kill-leader,kill,kill-all,isolate-leader,isolate-follower,one-way,partial,transfer,wipe";
/// Every probe also computes what two builds are most likely to disagree on.
const SCHEMA: [&str; 3] = [
    "CREATE TABLE IF NOT EXISTS versions (sqlite TEXT)",
    "CREATE TABLE IF NOT EXISTS computed (chance, time, curve)",
    "CREATE TRIGGER IF NOT EXISTS compute AFTER INSERT ON probe BEGIN \
     INSERT INTO computed VALUES(random(), julianday(), sin(new.rowid) * ln(new.rowid)); END",
];
/// A node without a leader may spend all of its documented 20 s on its queued writes.
const STOP_LIMIT: Duration = Duration::from_secs(30);
/// With a delay it also waits for its requests, and with backups it tries a last one. The manual
/// promises 60 s.
const DRAIN_LIMIT: Duration = Duration::from_secs(62);
/// Time for a leader to raise the level when it must not.
const TEMPTATION: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Build {
    Old,
    /// The new program with `-feature-level-max`.
    Held,
    New,
}

struct Upgrade<'a> {
    nemesis: Nemesis<'a>,
    report: &'a mut Report,
    faults: Vec<Fault>,
    old: PathBuf,
    new: PathBuf,
    /// The feature level of the cluster that the old program has formed.
    level: u64,
    builds: Vec<Build>,
}

pub fn main(args: &mut Args) -> Result<Report, String> {
    let mut setup = Setup::take("upgrade", args)?;
    let old = PathBuf::from(setup.option(args, "old", String::new())?);
    if !old.is_file() {
        return Err(format!("--old {old:?}: name the program of the release to upgrade from"));
    }
    let faults = nemesis::parse(&setup.option(args, "nemesis", FAULTS.to_owned())?)?;
    if faults.contains(&Fault::Add) {
        return Err("--nemesis add: this mode has no spare node".into());
    }
    let length = Duration::from_secs(setup.option(args, "seconds", 60)?);
    setup.repairs_expected = setup.option(args, "other-sqlite", false)?;
    let with = setup.option(args, "with", String::new())?;
    let transactions = setup.transactions(args)?;
    let load = setup
        .load(args, Load { clients: 8, think_ms: 200, seed: u64::from(std::process::id()) })?;
    let new = std::mem::replace(&mut setup.plan.server, old.clone());
    setup.plan.proxied = true;
    if with.split(',').any(|name| name == "tls") {
        setup.own_flags = &["cluster-key"];
    }
    let mut services = Services::prepare(&with, &mut setup.plan)?;
    let Stage { mut cluster, context, mut rng } = setup.stage(args, load)?;
    execute(cluster.members[0].http_port, &SCHEMA.map(String::from))?;
    services.begin(&mut cluster)?;
    cluster.awake().into_iter().for_each(|at| context.set_active(at, true));

    // The old program raises the level by itself, a moment after the cluster has formed.
    let level = retry(HEALTHY_LIMIT, || {
        let status = cluster.status(0, "upgrade").unwrap_or_default();
        let level = status["level"].as_u64().filter(|level| status["level_newest"] == *level);
        level.ok_or(format!("the old program does not reach its level: {status}"))
    })?;

    let start = if transactions { Clients::start_transactions } else { Clients::start };
    let crowd = start(&context, load.clients, &mut rng);
    let mut upgrade = Upgrade {
        level,
        builds: vec![Build::Old; cluster.members.len()],
        nemesis: Nemesis::new(&mut cluster, &context, rng),
        report: &mut setup.report,
        faults,
        old,
        new: new.clone(),
    };
    let played = match setup.repairs_expected {
        true => upgrade.change_sqlite(),
        false => upgrade.back_and_forth(length, &services).and_then(|()| upgrade.raise_level()),
    };
    upgrade.nemesis.heal();
    let failures = upgrade.nemesis.failures;
    let report = &mut setup.report;
    played.err().into_iter().chain(failures).for_each(|text| report.fail(text));

    let history = crowd.finish(Duration::from_secs(30));
    if transactions {
        history.require_commits(report);
    }
    let keyed = || history.rows.iter().chain(&history.transfers).filter(|op| op.keyed);
    report.figure("requests with a key", keyed().count());
    // A transaction may conflict or lose its node, but its client must learn that.
    let is_settled = |verdict: &Outcome| {
        *verdict == Outcome::Ok || (transactions && matches!(verdict, Outcome::Fail(_)))
    };
    for op in keyed().filter(|op| !is_settled(&op.verdict)) {
        report.fail(format!("repeated with its key and never acknowledged: {op:?}"));
    }
    match services.check(&cluster, &new) {
        Ok(verdict) if with.is_empty() && verdict.holds() => {}
        Ok(verdict) => report.verdicts.push(verdict),
        Err(text) => report.fail(text),
    }
    Ok(setup.close(cluster, history))
}

impl Upgrade<'_> {
    /// A whole upgrade, random moves in both directions, and a whole downgrade.
    fn back_and_forth(&mut self, length: Duration, services: &Services) -> Result<(), String> {
        self.move_all(Build::Held)?;
        let end = Instant::now() + length;
        while Instant::now() < end {
            let at = self.shuffled()[0];
            let fault = self.any_fault();
            self.switch(
                at,
                if self.builds[at] == Build::Old { Build::Held } else { Build::Old },
                fault,
            )?;
        }
        self.move_all(Build::Old)?;
        services.restore(self.nemesis.cluster, &self.old).map(drop)
    }

    /// One node holds the level back, first by its program and then by its flag, and lets go.
    fn raise_level(&mut self) -> Result<(), String> {
        let order = self.shuffled();
        let last = order[0];
        order[1..].iter().try_for_each(|at| self.switch(*at, Build::New, Fault::None))?;
        for (build, fault) in [(Build::Held, Fault::None), (Build::New, self.any_fault())] {
            std::thread::sleep(TEMPTATION);
            self.check_held()?;
            self.switch(last, build, fault)?;
        }
        let mut level = None;
        for at in order {
            level = retry(HEALTHY_LIMIT, || match self.nemesis.cluster.status(at, "upgrade") {
                Some(status)
                    if status["level"].is_u64() && status["level"] == status["level_newest"] =>
                {
                    Ok(status["level"].as_u64())
                }
                status => Err(format!("the level does not rise on n{}: {status:?}", at + 1)),
            })?;
        }
        self.report.figure("feature level before and after", json!([self.level, level]));
        if level > Some(self.level) {
            self.nemesis.cluster.members[last].kill();
            self.check_refusal(last)?;
            self.nemesis.cluster.terminate(last, TERMINATE_LIMIT)?;
            self.check_refusal(last)?;
        }
        Ok(())
    }

    fn check_held(&self) -> Result<(), String> {
        let cluster = &self.nemesis.cluster;
        let mut levels = cluster
            .awake()
            .into_iter()
            .filter_map(|at| cluster.status(at, "upgrade.level")?.as_u64());
        match levels.find(|level| *level != self.level) {
            Some(level) if self.builds.iter().any(|build| *build != Build::New) => {
                Err(format!("the level is {level} with the builds {:?}", self.builds))
            }
            _ => Ok(()),
        }
    }

    /// Starts the old program on the directory of a stopped node, and then the new one again.
    fn check_refusal(&mut self, at: usize) -> Result<(), String> {
        self.install(at, Build::Old);
        let cluster = &mut self.nemesis.cluster;
        let dir = cluster.members[at].dir.clone();
        let read = || files(&dir).map_err(|e| format!("{}: {e}", dir.display()));
        let before = read()?;
        cluster.start(at, &Vec::new());
        let status = cluster.members[at].wait_exit(TERMINATE_LIMIT);
        cluster.members[at].kill();
        let log = cluster.members[at].log();
        self.report.figure("the old program's refusal", log.lines().last().unwrap_or_default());
        if status.and_then(|status| status.code()) != Some(1) {
            self.report.fail(format!("the old program did not refuse a higher level: {status:?}"));
        }
        let after = read()?;
        if let Some(path) =
            before.keys().chain(after.keys()).find(|path| before.get(*path) != after.get(*path))
        {
            self.report.fail(format!("the old program changed {}", path.display()));
        }
        self.switch(at, Build::New, Fault::None)
    }

    /// A rolling upgrade in which replicas compute different rows. Nobody asks for a comparison:
    /// the cluster must notice by itself, both while it is mixed and afterwards.
    fn change_sqlite(&mut self) -> Result<(), String> {
        let order = self.shuffled();
        self.switch(order[0], Build::New, Fault::None)?;
        // The old program may be one that does not know when to compare.
        retry(HEALTHY_LIMIT, || {
            let leader = self.nemesis.cluster.leader(HEALTHY_LIMIT)?;
            if leader == order[0] { Ok(()) } else { Err(self.nemesis.transfer(leader, order[0])) }
        })?;
        self.diverge()?;
        let alarms = self.await_repair("while mixed", "")?;
        for at in &order[1..] {
            self.diverge()?;
            self.switch(*at, Build::New, Fault::None)?;
        }
        self.await_repair("after the upgrade", &alarms).map(drop)
    }

    fn diverge(&self) -> Result<(), String> {
        if self.all_agree("SELECT sqlite_version()")? {
            return Err("--other-sqlite: both programs have the same version of SQLite".into());
        }
        execute(
            self.nemesis.context.ports[0],
            &["INSERT INTO versions VALUES(sqlite_version())".into()],
        )
    }

    /// Each node answers from its own database.
    fn all_agree(&self, sql: &str) -> Result<bool, String> {
        let ask = |port: &u16| {
            operator::request(*port, "/db/query?level=linearizable", None, &json!([sql]))
        };
        let answers = self.nemesis.context.ports.iter().map(ask).collect::<Result<Vec<_>, _>>()?;
        Ok(answers.iter().all(|answer| rows(answer) == rows(&answers[0])))
    }

    /// Returns the alarms. One of them must be about this difference, and not an `earlier` one.
    fn await_repair(&mut self, when: &str, earlier: &str) -> Result<String, String> {
        let began = Instant::now();
        retry(HEALTHY_LIMIT, || match self.all_agree("SELECT * FROM versions")? {
            true => Ok(()),
            false => Err(format!("{when}, replicas that differ are not repaired")),
        })?;
        self.report.figure(&format!("repaired {when}, ms"), began.elapsed().as_millis() as u64);
        self.nemesis.cluster.wait_ready(HEALTHY_LIMIT)?;
        let alarms = operator::alarms(self.nemesis.cluster);
        match alarms.lines().find(|line| line.contains("differed") && !earlier.contains(line)) {
            Some(line) => self.report.figure(&format!("alarm {when}"), line),
            None => self
                .report
                .fail(format!("{when}, no new alarm tells of the difference: {alarms:?}")),
        }
        Ok(alarms)
    }

    fn move_all(&mut self, build: Build) -> Result<(), String> {
        for at in self.shuffled() {
            if self.builds[at] != build {
                self.switch(at, build, Fault::None)?;
            }
        }
        Ok(())
    }

    /// Restarts a node with another program during a fault, and waits for a complete cluster.
    fn switch(&mut self, at: usize, build: Build, fault: Fault) -> Result<(), String> {
        let rng = &mut self.nemesis.rng;
        let hold =
            Duration::from_millis(if fault == Fault::None { 300 } else { rng.between(300, 2500) });
        let kills = rng.below(3) == 0;
        let what = self.nemesis.strike(fault, hold)?;
        let (context, cluster) = (self.nemesis.context, &mut self.nemesis.cluster);
        cluster.record_dead_nodes("before a change of the program");
        let kills = kills || !cluster.awake().contains(&at);
        let event = json!({"at_ms": context.now_us() / 1000, "node": at + 1, "to": format!("{build:?}"),
            "killed": kills, "during": what});
        println!("{event}");
        self.report.events.push(event);
        if kills {
            cluster.members[at].kill();
        } else {
            let has = |flag| cluster.plan.flags.iter().any(|it| it.starts_with(flag));
            let drains = has("-http-shutdown-delay") || has("-auto-backup");
            cluster.terminate(at, if drains { DRAIN_LIMIT } else { STOP_LIMIT })?;
        }
        self.install(at, build);
        self.nemesis.cluster.start(at, &Vec::new());
        std::thread::sleep(hold);
        self.nemesis.heal();
        self.nemesis.cluster.wait_ready(HEALTHY_LIMIT)?;
        self.nemesis.cluster.wait_voters(HEALTHY_LIMIT)?;
        let ready_us = context.now_us();
        retry(HEALTHY_LIMIT, || {
            (context.last_ack_us() > ready_us)
                .then_some(())
                .ok_or("all nodes are ready, but no write succeeds")
        })?;
        self.check_held()
    }

    fn install(&mut self, at: usize, build: Build) {
        let role = &mut self.nemesis.cluster.roles[at];
        role.server = Some(if build == Build::Old { &self.old } else { &self.new }.clone());
        role.level_max = (build == Build::Held).then_some(self.level);
        self.builds[at] = build;
    }

    fn any_fault(&mut self) -> Fault {
        self.faults[self.nemesis.rng.below(self.faults.len() as u64) as usize]
    }

    fn shuffled(&mut self) -> Vec<usize> {
        let mut nodes: Vec<usize> = (0..self.builds.len()).collect();
        nodes.sort_by_cached_key(|_| self.nemesis.rng.next_u64());
        nodes
    }
}

/// All files below a directory, with their content. SQLite's `-shm` holds no data: every reader
/// rebuilds it.
fn files(dir: &Path) -> io::Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(files(&path)?);
        } else if !path.ends_with("db.sqlite-shm") {
            found.insert(path.clone(), fs::read(path)?);
        }
    }
    Ok(found)
}
