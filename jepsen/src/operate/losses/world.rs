//! The cluster that the operator wants, which is *production*, and its restores. Every write to it
//! is backed up at once, so a restore must give all of its rows.

use super::step::{Step, Verb, Word};
use crate::client::{ask, succeeded};
use crate::cluster::retry;
use crate::machine::{Machine, join_flags, remove};
use crate::operate::play::Site;
use crate::operate::{self, Failure, because, failure};
use crate::operator;
use serde_json::json;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

pub(super) const LIMIT: Duration = Duration::from_secs(45);
const WRITE_LIMIT: Duration = Duration::from_secs(2);
/// The machine for rehearsals, after the three of production.
pub(super) const SPARE: usize = 3;

pub(crate) struct World {
    pub(super) site: Rc<Site>,
    pub(super) machines: Vec<Machine>,
    /// The machines of production. Empty until it is formed.
    pub(super) nodes: Vec<usize>,
    /// The file of `-auto-backup`, and that of `-auto-restore` with a cluster that was left in it.
    pub(super) backups: PathBuf,
    pub(super) pinned: Option<PathBuf>,
    /// The ID of production, and of the other clusters that have used its destination.
    cluster: String,
    pub(super) rivals: Vec<String>,
    pub(super) rows: BTreeSet<i64>,
    key: i64,
}

impl operate::World<Step> for World {
    fn new(site: Rc<Site>, _: &[Step]) -> Result<World, Failure> {
        Ok(World {
            machines: (0..=SPARE).map(|at| Machine::new(&site.dir, at)).collect(),
            backups: site.dir.join("backup.json"),
            site,
            nodes: Vec::new(),
            pinned: None,
            cluster: String::new(),
            rivals: Vec::new(),
            rows: BTreeSet::new(),
            key: 0,
        })
    }

    fn take(&mut self, step: &Step, _: Option<&Step>) -> Result<(), Failure> {
        match step.verb {
            _ if (step.verb == Verb::Form) != self.nodes.is_empty() => Ok(()),
            Verb::Form => self.form(step),
            Verb::Write => self.write(),
            Verb::Restart => {
                self.kill_all();
                self.resume()
            }
            Verb::WipeFirst => self.wipe_first(step),
            Verb::Rehearse => self.rehearse(step),
            Verb::Lose => {
                self.lose_all();
                self.misstep(step)?;
                self.rebuild(step)
            }
        }
    }

    fn writes(&self) -> usize {
        self.rows.len()
    }

    fn state(&self) -> String {
        format!("{} rows in cluster {}, beside {:?}", self.rows.len(), self.cluster, self.rivals)
    }
}

impl World {
    fn form(&mut self, step: &Step) -> Result<(), Failure> {
        self.nodes = (0..if step.has(Word::Three) { 3 } else { 1 }).collect();
        // Only `POST /backups` uploads, so that production has no time to notice a rival.
        let keys = match step.has(Word::Continuous) {
            true => json!({"continuous": true, "lag": "1h"}),
            false => {
                json!({"interval": "1h", "timestamp": step.has(Word::Stamped), "sub": {"name": "db"}})
            }
        };
        operator::configure_backups(self.backups.clone(), keys);
        self.start_usual();
        self.write()?;
        self.settle()
    }

    pub(super) fn start(&mut self, at: usize, flags: &[String]) {
        let machine = &mut self.machines[at];
        let own = [format!("-node-id={}", machine.name), "-join-interval=500ms".to_owned()];
        let flags =
            [&self.site.setting.flags[..], &own, &["-join-attempts=60".into()], flags].concat();
        self.site.note(machine.start(&mut self.site.program(), &flags));
    }

    pub(super) fn backup_flag(&self) -> String {
        format!("-auto-backup={}", self.backups.display())
    }

    /// Starts the nodes that do not run. As in the README, the first has no `-join`.
    pub(super) fn start_usual(&mut self) {
        for at in self.nodes.clone() {
            if !self.machines[at].runs() {
                let join = join_flags(&self.machines, &self.nodes[..at], false);
                self.start(at, &[join, vec![self.backup_flag()]].concat());
            }
        }
    }

    /// Starts all nodes as founders, which restore what this file names.
    pub(super) fn start_restoring(&mut self, source: PathBuf) {
        let founders = if self.nodes.len() > 1 { &self.nodes[..] } else { &[] };
        let mut flags = join_flags(&self.machines, founders, !founders.is_empty());
        flags.extend([self.backup_flag(), format!("-auto-restore={}", source.display())]);
        self.nodes.clone().into_iter().for_each(|at| self.start(at, &flags));
    }

    pub(super) fn kill_all(&mut self) {
        self.site.note("kill -9 $(jobs -p)");
        self.machines.iter_mut().for_each(Machine::kill);
    }

    pub(super) fn lose_all(&mut self) {
        self.kill_all();
        self.machines.iter().filter(|it| it.dir.exists()).for_each(|it| self.site.empty(it));
    }

    pub(super) fn resume(&mut self) -> Result<(), Failure> {
        self.start_usual();
        self.settle()
    }

    /// Waits until all nodes are voters of one cluster that has all rows.
    pub(super) fn settle(&mut self) -> Result<(), Failure> {
        for machine in self.nodes.iter().map(|at| &self.machines[*at]) {
            let voters = || machine.members().map(|all| all.values().filter(|it| it.1).count());
            retry(LIMIT, || match voters() == Some(self.nodes.len()) {
                true => Ok(()),
                false => failure("production is not complete", machine.last_words()),
            })?;
            self.check_rows(machine, "production lacks acknowledged rows")?;
        }
        self.cluster = self.machines[0].cluster_id();
        Ok(())
    }

    pub(super) fn check_rows(&self, machine: &Machine, kind: &'static str) -> Result<(), Failure> {
        let table = operator::table(machine.http_port).map_err(because(kind))?;
        match Vec::from_iter(self.rows.iter().filter(|key| !table.contains_key(key))) {
            lost if lost.is_empty() => Ok(()),
            lost => failure(kind, format!("{} lacks {lost:?}", machine.name)),
        }
    }

    /// One attempt of an application that creates its table if that is missing. Gives the new key.
    pub(super) fn insert(&mut self, at: usize) -> Result<i64, String> {
        self.key += 1;
        let statements = json!([
            "CREATE TABLE IF NOT EXISTS rows (id INTEGER PRIMARY KEY, seq INT)",
            format!("INSERT INTO rows VALUES ({}, 0)", self.key),
        ]);
        let mut client = self.machines[at].client(WRITE_LIMIT);
        let written = ask(&mut client, "/db/execute", &statements, None);
        written.map(|_| self.key).map_err(|outcome| format!("{outcome:?}"))
    }

    pub(super) fn back_up(&self, at: usize) -> Result<(), Failure> {
        let demand = || succeeded(self.machines[at].client(LIMIT).post("/backups", ""));
        retry(LIMIT, demand).map(drop).map_err(because("no backup is made"))
    }

    pub(super) fn write(&mut self) -> Result<(), Failure> {
        let key = retry(LIMIT, || self.insert(0)).map_err(because("a write fails"))?;
        self.rows.insert(key);
        self.back_up(0)
    }

    /// Runs a command of the program on the destination.
    fn run(&self, words: &[&str], target: Option<usize>) -> Result<(), String> {
        let mut command = self.site.program();
        command.args(words).arg(&self.backups).args(target.map(|at| &self.machines[at].dir));
        self.site.note(format!("{command:?}").replace('"', ""));
        operator::run(&mut command).map(drop)
    }

    pub(super) fn restore(&self, at: usize, flags: &[&str]) -> Result<(), String> {
        remove(&self.machines[at].dir);
        self.run(&[&["restore"], flags].concat(), Some(at))
    }

    /// A restore gives production's rows. Beside a rival it may ask instead, and then gives them
    /// for the right answer.
    pub(super) fn check_restore(&mut self) -> Result<(), Failure> {
        match self.restore(SPARE, &[]) {
            Err(text) if !self.rivals.is_empty() && text.contains(&self.cluster) => {
                self.site.note("# it lists the choices");
                self.restore(SPARE, &["-cluster", &self.cluster])
            }
            restored => restored,
        }
        .map_err(because("a restore fails"))?;
        self.start(SPARE, &[]);
        let checked = self.check_rows(&self.machines[SPARE], "a restore lacks production's rows");
        self.machines[SPARE].kill();
        self.site.empty(&self.machines[SPARE]);
        checked
    }

    /// Follows the advice of the alarm.
    pub(super) fn set_rivals_aside(&mut self) -> Result<(), Failure> {
        let set_aside = |id: String| self.run(&["backups", "-set-aside", &id], None);
        self.rivals
            .clone()
            .into_iter()
            .try_for_each(set_aside)
            .map_err(because("a rival stays"))?;
        self.rivals.clear();
        Ok(())
    }

    /// Replaces the lost cluster as the manual says.
    fn rebuild(&mut self, step: &Step) -> Result<(), Failure> {
        if step.has(Word::Pinned) {
            let text = std::fs::read(&self.backups).expect("the directory of the run is readable");
            let mut keys: serde_json::Value = serde_json::from_slice(&text).expect("it is ours");
            keys["cluster"] = json!(self.cluster);
            let pinned = operator::configure_backups(self.site.dir.join("pinned.json"), keys);
            self.pinned = Some(pinned.clone());
            // This choice settles the rivalry.
            self.rivals.clear();
            self.start_restoring(pinned);
        } else if step.has(Word::Auto) {
            self.set_rivals_aside()?;
            self.start_restoring(self.backups.clone());
        } else {
            self.set_rivals_aside()?;
            self.restore(0, &[]).map_err(because("a restore fails"))?;
            self.start_usual();
        }
        self.settle()?;
        self.write()
    }
}
