//! The steps that can give a database a second history without a backup: images, nodes that were
//! started apart, recoveries, and copies of directories.

use super::mistakes::Trial;
use super::model::{CLONE, History, Node, Rows};
use super::step::{Step, Verb, Word};
use super::world::World;
use crate::names::name;
use crate::operate::{Failure, because, failure};
use crate::operator;
use serde_json::json;
use std::path::PathBuf;

/// A node and its history at the time when its directory was copied.
#[derive(Clone)]
pub(super) struct Copied {
    node: Node,
    history: History,
}

impl World {
    /// Starts a node once without cluster flags, and stops it.
    fn first_boot(&mut self, at: usize, writes: bool) -> Result<usize, Failure> {
        // A node without data refuses to start on the backups of another cluster.
        let no_backups = (!self.model.histories.is_empty()).then(|| "-auto-backup=".to_owned());
        let history = self.model.begin(&[at], Rows::new(), Vec::new());
        self.model.begin_family();
        self.start(at, no_backups.as_slice());
        // It knows no other node, and none knows it.
        self.model.histories[history].has_met = false;
        self.settle()?;
        if writes {
            self.insert(at)?;
            self.has_rival |= history != self.model.production;
            self.settle()?;
        }
        self.stop(at).map(|()| history)
    }

    pub(super) fn image(&mut self, step: &Step) -> Result<(), Failure> {
        let (first, written) = (step.nodes[0], step.has(Word::Written));
        self.first_boot(first, written)?;
        let image = self.site.dir.join("image");
        self.site.copy(&self.machines[first].dir, &image);
        self.start(first, &[]);
        for at in step.nodes[1..].iter().copied() {
            self.settle()?;
            self.site.copy(&image, &self.machines[at].dir);
            let shares_id = step.has(Word::SameId) && !step.has(Word::DefaultIds);
            if shares_id {
                self.model.nodes[at].id_flag = Some(name(first));
            }
            if written || shares_id {
                self.model.begin(&[at], self.model.current().rows.clone(), Vec::new());
                self.has_rival = true;
            } else {
                self.model.admit(at, self.model.production);
            }
            self.set_join(at, &[first], false);
            self.start(at, &[]);
        }
        Ok(())
    }

    pub(super) fn apart(&mut self, step: &Step) -> Result<(), Failure> {
        let written = step.has(Word::Written);
        for (n, at) in step.nodes.iter().enumerate() {
            self.first_boot(*at, written || n == 0 && step.has(Word::FirstWritten))?;
            self.set_join(*at, &step.nodes, step.nodes.len() > 1);
            if !written {
                self.model.admit(*at, self.model.production);
            }
        }
        step.nodes.iter().for_each(|at| self.start(*at, &[]));
        Ok(())
    }

    pub(super) fn stray(&mut self, step: &Step) -> Result<(), Failure> {
        let at = step.nodes[0];
        if self.model.nodes[at].history.is_some() || !self.model.is_whole() {
            return Ok(());
        }
        self.first_boot(at, step.has(Word::Written))?;
        if !step.has(Word::Written) {
            self.model.admit(at, self.model.production);
        }
        let mut join = self.model.running_voters(self.model.production);
        join.extend(step.has(Word::Expect).then_some(at));
        self.set_join(at, &join, step.has(Word::Expect));
        self.start(at, &[]);
        Ok(())
    }

    /// Prepares stopped nodes for a recovery to the members `listed`.
    pub(super) fn prepare(
        &self,
        nodes: &[usize],
        listed: &[usize],
        command: bool,
    ) -> Result<(), Failure> {
        let help = || operator::run(self.site.program().arg("help")).unwrap_or_default();
        if command && listed.len() == 1 && String::from_utf8_lossy(&help()).contains("  recover ") {
            let machine = &self.machines[nodes[0]];
            self.site.note(format!("ferrolite recover {}", machine.name));
            let done = operator::run(self.site.program().arg("recover").arg(&machine.dir));
            return done.map(drop).map_err(because("a recovery fails"));
        }
        let peer = |at: &usize| {
            let (node, address) = (&self.model.nodes[*at], self.machines[*at].raft_address());
            json!({"id": node.id, "address": address, "non_voter": node.is_replica})
        };
        let peers = listed.iter().map(peer).collect();
        nodes.iter().for_each(|at| self.site.write_peers(&self.machines[*at], &peers));
        Ok(())
    }

    pub(super) fn recover(&mut self, step: &Step) -> Result<(), Failure> {
        let listed = &step.nodes;
        let count = listed.len() - usize::from(step.has(Word::Late) && listed.len() > 1);
        let (nodes, late) = listed.split_at(count);
        let votes = |at: &&usize| **at == listed[0] || !self.model.nodes[**at].is_replica;
        let has_quorum =
            2 * nodes.iter().filter(votes).count() > listed.iter().filter(votes).count();
        // After a rollback the logs of two nodes may disagree, and either may win.
        let agree = count == 1 || !self.model.current().is_rolled_back;
        if !has_quorum || !agree || !listed.iter().all(|at| self.model.is_in_production(*at)) {
            return Ok(());
        }
        self.kill_all();
        let node = self.model.nodes[listed[0]].clone();
        self.model.nodes[listed[0]].is_replica = false;
        self.prepare(nodes, listed, step.has(Word::Command))?;
        let voters = nodes.iter().map(|at| &self.model.nodes[*at]).filter(|node| !node.is_replica);
        let rows = voters.flat_map(|node| node.rows.clone()).collect();
        self.succeed(listed, rows, self.model.lineage(self.model.production));
        if step.has(Word::Trial) && listed.len() == 1 {
            self.begin_trial(Trial { at: listed[0], node, has_original: false });
        }
        for at in nodes.iter().copied() {
            if step.has(Word::Bare) && !self.model.nodes[at].is_replica {
                self.set_join(at, &[], false);
            }
            self.start(at, &[]);
        }
        for at in late {
            self.settle()?;
            self.start(*at, &[]);
        }
        Ok(())
    }

    /// Makes a new history on these nodes production.
    pub(super) fn succeed(&mut self, nodes: &[usize], rows: Rows, ancestors: Vec<usize>) {
        // A survivor may have missed rows, and an old cluster that was rolled back has lost some.
        let old = self.model.production;
        self.model.histories[old].has_met = self.model.histories[old].is_rolled_back;
        self.model.production = self.model.begin(nodes, rows, ancestors);
        self.model.nodes.iter_mut().for_each(|node| node.owes_alarm = false);
        self.untouched.clear();
        self.trial = None;
    }

    /// Another operator recovers a lost node too, with `-join` to production.
    pub(super) fn rival(&mut self, at: usize) -> Result<(), Failure> {
        let node = self.model.nodes[at].clone();
        // A read replica could follow either.
        let has_replicas = self.model.nodes.iter().any(|node| node.is_replica);
        let is_listed = self.model.current().members.contains(&at);
        if node.is_up || node.is_fenced || has_replicas || is_listed || !self.model.is_replaced(at)
        {
            return Ok(());
        }
        self.prepare(&[at], &[at], true)?;
        self.model.begin(&[at], node.rows, Vec::new());
        self.set_join(at, &Vec::from_iter(self.model.current().voters.clone()), false);
        self.start(at, &[]);
        Ok(())
    }

    fn copy_dir(&self, at: usize) -> PathBuf {
        self.site.dir.join(format!("{}-copy", name(at)))
    }

    pub(super) fn copy(&mut self, at: usize) {
        if self.model.is_in_production(at) && !self.model.current().is_rolled_back {
            let target = self.copy_dir(at);
            self.machines[at].while_frozen(|dir| self.site.copy(dir, &target));
            let (node, history) = (self.model.nodes[at].clone(), self.model.current().clone());
            self.copies.insert(at, Copied { node, history });
        }
    }

    /// The copy of a node, if production is whole and has not changed its members since.
    fn copy_of_member(&self, at: usize) -> Option<Copied> {
        let (copied, now) = (self.copies.get(&at)?, self.model.current());
        let is_same = copied.node.history == Some(self.model.production)
            && copied.history.members == now.members;
        (is_same && self.model.is_whole() && !now.is_rolled_back).then(|| copied.clone())
    }

    pub(super) fn put_back(&mut self, at: usize) -> Result<(), Failure> {
        let now = self.model.current().clone();
        let of_earlier_epoch = self.copies.get(&at).filter(|copied| {
            let keeps_quorum = !now.voters.contains(&at) || now.voters.len() > 2;
            let is_replaced = copied.node.history.is_some_and(|h| now.ancestors.contains(&h));
            let has_same_role = copied.node.is_replica == self.model.nodes[at].is_replica;
            is_replaced && keeps_quorum && has_same_role && self.model.is_whole()
        });
        let Some(copied) = of_earlier_epoch.cloned().or_else(|| self.copy_of_member(at)) else {
            return Ok(());
        };
        self.kill(at);
        self.untouched.remove(&at);
        self.site.copy(&self.copy_dir(at), &self.machines[at].dir);
        let Node { history, rows, ever, .. } = copied.node;
        let node = &mut self.model.nodes[at];
        (node.history, node.rows, node.ever) = (history, rows.clone(), ever);
        if now.voters.iter().eq([&at]) {
            self.has_rival = true;
            self.untouched.clear();
            for other in now.members {
                let node = &mut self.model.nodes[other];
                node.owes_alarm = !node.rows.is_subset(&rows);
            }
            let production = &mut self.model.histories[self.model.production];
            (production.rows, production.is_rolled_back) = (rows, true);
        }
        self.start(at, &[]);
        self.settle()
    }

    /// Waits for the nodes. If the only voter has stopped as an old copy, follows its advice.
    pub(super) fn settle_rollback(&mut self) -> Result<(), Failure> {
        self.settle()?;
        if !self.is_stopped_by_rollback() {
            return Ok(());
        }
        self.site.note("# the only voter has stopped as an old copy");
        // The operator may choose the voter or a read replica.
        let nodes = self.model.running(self.model.production);
        let nodes = vec![nodes[self.model.ledger.len() % nodes.len()]];
        self.recover(&Step { verb: Verb::Recover, nodes, words: vec![Word::Command] })?;
        self.settle()
    }

    /// Runs the copy of a node at another address for a while, with writes on both sides.
    pub(super) fn run_clone(&mut self, at: usize) -> Result<(), Failure> {
        let Some(copied) = self.copy_of_member(at).filter(|_| self.model.nodes[at].is_up) else {
            return Ok(());
        };
        let leads = self.model.current().voters.iter().eq([&at]);
        let is_alone = self.model.current().members.len() == 1;
        if copied.node.is_replica {
            // It does not start without `-join`, and with it asks for the place of its original.
            return Ok(());
        }
        self.site.copy(&self.copy_dir(at), &self.machines[CLONE].dir);
        self.model.histories.push(History { has_met: true, ..History::default() });
        let history = Some(self.model.histories.len() - 1);
        self.model.nodes[CLONE] = Node { history, id_flag: copied.node.id_flag, ..Node::default() };
        self.has_rival |= leads;
        self.start(CLONE, &[]);
        self.settle_until(|world| match world.views.get(&CLONE) {
            Some(view) if leads && !view.serves && view.alarms.is_empty() => {
                failure("a refused node has no alarm", format!("a clone: {}", view.refusal))
            }
            _ => Ok(()),
        })?;
        let index = match self.views.get(&CLONE).is_some_and(|view| view.serves) {
            true => self.insert(CLONE)?,
            false => None,
        };
        let is_stored = match index.filter(|_| self.has_backups) {
            Some(index) => self.wait_stored(&[CLONE], index)?,
            None => false,
        };
        self.write()?;
        self.settle_until(|world| if is_alone { Ok(()) } else { world.check_clone() })?;
        self.stop(CLONE)?;
        if is_stored {
            self.rehearse()?;
            self.settle_until(World::check_backup_alarm)?;
        }
        Ok(())
    }
}
