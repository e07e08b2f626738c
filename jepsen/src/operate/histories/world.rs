//! Carries out each step as an operator would. This file has the everyday steps. There is one
//! client, so every acknowledged row is known.

use super::fleet::Fleet;
use super::forks::Copied;
use super::judge::Views;
use super::mistakes::Trial;
use super::model::{CLONE, Model, Rows};
use super::step::{NODES, Step, Verb, Word};
use super::view;
use crate::cluster::retry;
use crate::machine::{Machine, join_flags};
use crate::names::name;
use crate::operate::play::Site;
use crate::operate::{self, Failure, failure};
use crate::proxy::Network;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The longest wait for anything.
pub(super) const LIMIT: Duration = Duration::from_secs(45);

pub(crate) struct World {
    pub(super) site: Rc<Site>,
    pub(super) machines: Vec<Machine>,
    pub(super) model: Model,
    pub(super) views: Views,
    pub(super) copies: BTreeMap<usize, Copied>,
    /// Whether all nodes make continuous backups to one destination.
    pub(super) has_backups: bool,
    /// Whether two histories may have used that destination.
    pub(super) has_rival: bool,
    /// The history and the rows of the downloaded backup.
    pub(super) download: Option<(usize, Rows)>,
    pub(super) trial: Option<Trial>,
    /// The nodes that must keep their files, each with what it had set aside before.
    pub(super) untouched: BTreeMap<usize, BTreeSet<PathBuf>>,
    /// What was written to strangers and to clones of the whole cluster.
    pub(super) foreign_rows: Rows,
    pub(super) fleet: Fleet,
    network: Arc<Network>,
    /// The key of the last write.
    pub(super) key: u64,
}

impl Drop for World {
    fn drop(&mut self) {
        self.network.stop();
    }
}

impl operate::World<Step> for World {
    fn new(site: Rc<Site>, steps: &[Step]) -> Result<World, Failure> {
        let network = Network::new(CLONE + 1);
        let mut machines = Vec::from_iter((0..=CLONE).map(|at| Machine::new(&site.dir, at)));
        // A proxy costs processor time, so only partitions get one.
        if steps.iter().any(|step| step.verb == Verb::Cut) {
            (0..=CLONE).for_each(|at| machines[at].put_behind(&network, at));
        }
        Ok(World {
            site,
            machines,
            model: Model::default(),
            views: Views::new(),
            copies: BTreeMap::new(),
            has_backups: false,
            has_rival: false,
            download: None,
            trial: None,
            untouched: BTreeMap::new(),
            foreign_rows: Rows::new(),
            fleet: Fleet::new(steps),
            network,
            key: 0,
        })
    }

    fn take(&mut self, step: &Step, _: Option<&Step>) -> Result<(), Failure> {
        let forms = matches!(step.verb, Verb::Form | Verb::Image | Verb::Apart);
        if forms != self.model.histories.is_empty() {
            return Ok(());
        }
        if forms {
            self.has_backups = step.has(Word::Continuous);
            for at in (0..NODES).filter(|_| !step.has(Word::DefaultIds)) {
                self.model.nodes[at].id_flag = Some(name(at));
            }
        }
        if self.model.nodes.iter().any(|node| node.is_cut) && !self.keeps_partition(step) {
            self.heal()?;
        }
        match step.verb {
            Verb::Form => self.form(step)?,
            Verb::Image => self.image(step)?,
            Verb::Apart => self.apart(step)?,
            Verb::Replica => self.add_replica(step.nodes[0]),
            Verb::Stray => self.stray(step)?,
            Verb::Write => self.write()?,
            Verb::Start => step.nodes.iter().for_each(|at| self.start(*at, &[])),
            Verb::Stop => step.nodes.iter().try_for_each(|at| self.stop(*at))?,
            Verb::Kill => step.nodes.iter().for_each(|at| self.kill(*at)),
            Verb::Recover => self.recover(step)?,
            Verb::Rival => self.rival(step.nodes[0])?,
            Verb::Download => self.download()?,
            Verb::Restore => self.restore(step)?,
            Verb::AutoRestore => self.auto_restore(step)?,
            Verb::Rehearse => self.rehearse().map(drop)?,
            Verb::Copy => self.copy(step.nodes[0]),
            Verb::PutBack => self.put_back(step.nodes[0])?,
            Verb::Clone => self.run_clone(step.nodes[0])?,
            Verb::Promote => self.promote(step)?,
            Verb::CallOff => self.call_off()?,
            Verb::Mistype => self.mistype(&step.nodes)?,
            Verb::Stranger => self.stranger(step.nodes[0])?,
            Verb::Stage => self.stage(step)?,
            Verb::Cut => self.cut(&step.nodes),
            Verb::Heal => {}
            Verb::Advice => self.follow_advice()?,
            _ => self.take_fleet_step(step)?,
        }
        self.settle_rollback()?;
        self.await_removals()?;
        self.protect_production();
        Ok(())
    }

    fn writes(&self) -> usize {
        self.model.ledger.len()
    }

    fn state(&self) -> String {
        let state = |(at, view): (&usize, &view::View)| {
            let serves = if view.serves { "serves" } else { "refuses" };
            let alarm = if view.alarms.is_empty() { "" } else { " with an alarm" };
            format!("{} {serves} {:?}{alarm}", name(*at), self.model.nodes[*at].rows)
        };
        self.views.iter().map(state).chain(self.fleet.state()).collect::<Vec<_>>().join("; ")
    }
}

impl World {
    /// Whether the outcome of a step is defined during a partition. All others end it first.
    fn keeps_partition(&self, step: &Step) -> bool {
        match step.verb {
            Verb::Write | Verb::Start | Verb::Promote => true,
            Verb::Stop | Verb::Kill => self.model.promoted_members().is_empty(),
            Verb::Recover => step.nodes.iter().all(|at| !self.model.nodes[*at].is_cut),
            verb => verb.is_of_fleet() && verb != Verb::Adopt,
        }
    }

    fn cut(&mut self, nodes: &[usize]) {
        self.network.split(nodes, &Vec::from_iter((0..=CLONE).filter(|at| !nodes.contains(at))));
        nodes.iter().for_each(|at| self.model.nodes[*at].is_cut = true);
    }

    fn heal(&mut self) -> Result<(), Failure> {
        self.network.heal(true);
        self.model.nodes.iter_mut().for_each(|node| node.is_cut = false);
        self.model.note_meetings();
        self.settle_rollback()?;
        self.await_removals()
    }

    /// Starts a node that has a history and is down. `once` are flags for this start only.
    pub(super) fn start(&mut self, at: usize, once: &[String]) {
        let node = &self.model.nodes[at];
        let Some(history) = node.history.filter(|_| !node.is_up) else { return };
        let is_trial = self.model.histories[history].is_trial;
        let mut flags = Vec::from_iter(node.id_flag.iter().map(|id| format!("-node-id={id}")));
        flags.extend(join_flags(&self.machines, &node.join, node.expects));
        flags.extend(node.is_replica.then(|| "-raft-non-voter".to_owned()));
        if self.has_backups && !is_trial {
            flags.push(format!("-auto-backup={}", self.backup_configuration().display()));
        }
        flags.extend_from_slice(once);
        launch(&self.site, &mut self.machines[at], flags);
        self.model.nodes[at].is_up = true;
        self.model.note_meetings();
        let model = &self.model;
        let stores = !is_trial && !model.histories[history].rows.is_empty();
        self.has_rival |= history != model.production && stores && model.has_quorum(history);
    }

    pub(super) fn stop(&mut self, at: usize) -> Result<(), Failure> {
        if self.machines[at].runs() && self.machines[at].terminate(LIMIT).is_none() {
            return failure("a node does not stop", name(at));
        }
        self.kill(at);
        Ok(())
    }

    pub(super) fn kill(&mut self, at: usize) {
        self.machines[at].kill();
        self.model.nodes[at].is_up = false;
    }

    /// The operator cannot reach the nodes behind a partition, and takes them for lost.
    pub(super) fn kill_all(&mut self) {
        self.site.note("# all nodes within reach are killed");
        for at in 0..NODES {
            match self.model.nodes[at].is_cut {
                true => self.has_rival = true,
                false => self.kill(at),
            }
        }
    }

    /// The operator takes the directory of a stopped node away.
    pub(super) fn empty(&mut self, at: usize) {
        self.site.empty(&self.machines[at]);
        self.untouched.remove(&at);
        let node = &mut self.model.nodes[at];
        (node.rows, node.ever, node.owes_alarm) = (Rows::new(), Rows::new(), false);
    }

    pub(super) fn set_join(&mut self, at: usize, join: &[usize], expects: bool) {
        (self.model.nodes[at].join, self.model.nodes[at].expects) = (join.to_vec(), expects);
    }

    fn form(&mut self, step: &Step) -> Result<(), Failure> {
        let expects = step.has(Word::Expect) && step.nodes.len() > 1;
        self.model.begin(&[], Rows::new(), Vec::new());
        for (n, at) in step.nodes.iter().enumerate() {
            self.set_join(*at, if expects { &step.nodes } else { &step.nodes[..n] }, expects);
            self.model.admit(*at, self.model.production);
            self.start(*at, &[]);
            if !expects {
                self.settle()?;
            }
        }
        Ok(())
    }

    fn add_replica(&mut self, at: usize) {
        if self.model.nodes[at].history.is_none() && self.model.is_whole() {
            self.model.nodes[at].is_replica = true;
            self.set_join(at, &self.model.running_voters(self.model.production), false);
            self.model.admit(at, self.model.production);
            self.start(at, &[]);
        }
    }

    /// Writes to each history that serves.
    pub(super) fn write(&mut self) -> Result<(), Failure> {
        for history in 0..self.model.histories.len() {
            let mut nodes = self.model.running(history);
            if history != self.model.production && !self.model.must_serve(history) {
                // Also behind a partition.
                nodes = (0..NODES)
                    .filter(|at| self.model.nodes[*at].history == Some(history))
                    .collect();
            }
            nodes.retain(|at| self.views.get(at).is_some_and(|view| view.serves));
            if !nodes.is_empty() {
                self.insert(nodes[self.key as usize % nodes.len()])?;
            }
        }
        Ok(())
    }

    /// Writes a row through a node, and returns its log index. Only a rival may refuse it.
    pub(super) fn insert(&mut self, at: usize) -> Result<Option<u64>, Failure> {
        self.key += 1;
        let history = self.model.nodes[at].history.expect("a running node has a history");
        self.fleet.origins.insert(self.key, self.model.histories[history].family);
        let must = self.model.must_serve(history);
        let limit = if must { LIMIT } else { Duration::ZERO };
        let (rows, index) = match retry(limit, || view::insert(&self.machines[at], self.key)) {
            Ok(written) => written,
            Err(text) if must => return failure("a write fails", format!("{}: {text}", name(at))),
            Err(_) => return Ok(None),
        };
        let known = &mut self.model.histories[history].rows;
        if must && !rows.is_superset(known) {
            let text = format!("a write through {} finds {rows:?} of {known:?}", name(at));
            return failure("acknowledged rows are not served", text);
        }
        known.insert(self.key);
        self.model.ledger.insert(self.key, rows);
        Ok(Some(index))
    }

    /// Starts all nodes, and moves those of rival histories to production as they advise.
    fn follow_advice(&mut self) -> Result<(), Failure> {
        for at in 0..NODES {
            self.start(at, &[]);
        }
        self.settle_rollback()?;
        // The advice for a rollback leaves nodes down.
        for at in 0..NODES {
            self.start(at, &[]);
        }
        self.settle()?;
        self.await_removals()?;
        let rivals = self.model.rivals();
        let advice = std::mem::take(&mut self.views);
        rivals.iter().try_for_each(|at| self.stop(*at))?;
        for at in rivals {
            // The alarm of a rival that is not replaced may be about a third node.
            let rejoins = advice.get(&at).is_some_and(|view| match self.model.is_replaced(at) {
                true => view.says("-rejoin"),
                false => self.model.is_successor(at) || view.refusal.contains("-rejoin"),
            });
            if !rejoins {
                self.empty(at);
            }
            if self.model.current().members.contains(&at) {
                self.copies.remove(&at);
            }
            if let Some(id) = &mut self.model.nodes[at].id_flag {
                *id = name(at);
            }
            self.set_join(at, &self.model.running_voters(self.model.production), false);
            self.model.admit(at, self.model.production);
            self.start(at, &Vec::from_iter(rejoins.then(|| "-rejoin".to_owned())));
            // Until it votes, the quorum is not the one that the model counts.
            self.settle()?;
        }
        self.check_united()
    }
}

/// Starts a process with its own flags and those of the run.
pub(super) fn launch(site: &Site, machine: &mut Machine, mut flags: Vec<String>) {
    // Small files are copied quickly.
    flags.push("-raft-wal-segment-size=65536".to_owned());
    flags.extend_from_slice(&site.setting.flags);
    site.note(machine.start(&mut site.program(), &flags));
}
