//! The steps after which production must still be what it was: operators' mistakes, procedures that
//! are called off, and strangers and clones beside it.

use super::model::{CLONE, Node};
use super::step::{Step, Word};
use super::view::{self, View};
use super::world::{LIMIT, World, launch};
use crate::cluster::retry;
use crate::machine::{Machine, join_flags};
use crate::names::name;
use crate::operate::{Failure, because, failure};
use std::fs;
use std::time::{Duration, Instant};

/// How long production is exposed to a stranger or to clones. A node asks for other histories after
/// two seconds without a leader. A slow machine finds less in this time, but nothing wrong.
const EXPOSURE: Duration = Duration::from_secs(4);
/// How long an operator waits for the leader to remove a member that was promoted.
const REMOVAL_WAIT: Duration = Duration::from_secs(15);

/// A recovery or a restore of one node, which may be called off.
pub(super) struct Trial {
    pub(super) at: usize,
    /// The node as it was before.
    pub(super) node: Node,
    /// Whether its old directory was kept.
    pub(super) has_original: bool,
}

impl World {
    /// Whether all members run and are protected, and there is no rival.
    fn is_calm(&self) -> bool {
        let is_sound = |at: &usize| self.model.nodes[*at].is_up && self.untouched.contains_key(at);
        self.model.rivals().is_empty() && self.model.current().members.iter().all(is_sound)
    }

    /// Keeps checking for a while.
    fn expose(&mut self, time: Duration) -> Result<(), Failure> {
        let end = Instant::now() + time;
        while Instant::now() < end {
            std::thread::sleep(time / 8);
            self.settle()?;
        }
        Ok(())
    }

    /// `ferrolite recover` on a member of a cluster that has a quorum without it.
    pub(super) fn promote(&mut self, step: &Step) -> Result<(), Failure> {
        let (at, production) = (step.nodes[0], self.model.production);
        let others = self.model.running_voters(production).into_iter().filter(|it| *it != at);
        let keeps_quorum = 2 * others.count() > self.model.current().voters.len();
        let is_cancelled = step.has(Word::Cancelled);
        if !self.is_calm() || !self.model.is_in_production(at) || !keeps_quorum && !is_cancelled {
            return Ok(());
        }
        self.stop(at)?;
        self.settle()?;
        self.prepare(&[at], &[at], true)?;
        if is_cancelled {
            self.delete(at, "raft/peers.json");
        } else {
            self.untouched.remove(&at);
            self.copies.clear();
            self.model.nodes[at].is_replica = false;
            if step.has(Word::Bare) {
                self.set_join(at, &[], false);
            }
            let rows = self.model.nodes[at].rows.clone();
            let history = self.model.begin(&[at], rows, self.model.lineage(production));
            self.model.histories[history].is_trial = true;
        }
        self.start(at, &[]);
        Ok(())
    }

    /// Gives the leader time to remove the members that lead a successor. Before that, nobody could
    /// tell a power cut from a failover. Only the outcome of later steps is judged.
    pub(super) fn await_removals(&mut self) -> Result<(), Failure> {
        let (production, end) = (self.model.production, Instant::now() + REMOVAL_WAIT);
        for at in self.model.promoted_members() {
            let node = &self.model.nodes[at];
            if !node.is_up || node.is_cut || !self.model.has_quorum(production) {
                continue;
            }
            self.settle_until(|world| {
                let lists = |it: &usize| world.views[it].member_at(&world.machines[at]).is_some();
                match world.model.running(production).iter().any(lists) && Instant::now() < end {
                    true => failure("a promoted node is still a member", name(at)),
                    false => Ok(()),
                }
            })?;
            let history = &mut self.model.histories[production];
            history.members.remove(&at);
            history.voters.remove(&at);
        }
        Ok(())
    }

    fn delete(&mut self, at: usize, file: &str) {
        if fs::remove_file(self.machines[at].dir.join(file)).is_ok() {
            self.site.note(format!("rm {}/{file}", name(at)));
        }
    }

    /// The history that has just become production may be called off.
    pub(super) fn begin_trial(&mut self, trial: Trial) {
        self.model.histories[self.model.production].is_trial = true;
        self.trial = Some(trial);
    }

    /// Goes back to the cluster before the last trial, as the manual says.
    pub(super) fn call_off(&mut self) -> Result<(), Failure> {
        let Some(Trial { at, node, has_original }) = self.trial.take() else { return Ok(()) };
        let old = node.history.expect("it was in production");
        let before = self.model.histories[old].clone();
        let mut left = before.members;
        left.retain(|it| self.model.nodes[*it].history == Some(old) || *it == at && has_original);
        let voters = Vec::from_iter(left.intersection(&before.voters).copied());
        let is_possible = 2 * voters.len() > before.voters.len() && !before.is_rolled_back;
        if !is_possible || self.model.current().voters.len() > 1 {
            return Ok(());
        }
        self.stop(at)?;
        left.iter().try_for_each(|it| self.stop(*it))?;
        if has_original {
            self.site.copy(&self.site.dir.join("original"), &self.machines[at].dir);
            self.model.nodes[at] = Node { is_up: false, ..node };
        }
        self.model.production = old;
        self.untouched.clear();
        self.copies.clear();
        for it in left {
            self.delete(it, "superseded");
            self.model.nodes[it].is_fenced = false;
            self.protect(it);
            self.start(it, &[]);
        }
        Ok(())
    }

    /// The nodes start with a leftover `-rejoin`: first with a wrong flag, then without that.
    pub(super) fn mistype(&mut self, nodes: &[usize]) -> Result<(), Failure> {
        if !self.is_calm() || !nodes.iter().all(|at| self.model.is_in_production(*at)) {
            return Ok(());
        }
        let members = self.model.current().members.clone();
        if members.len() == 1 {
            return Ok(());
        }
        nodes.iter().for_each(|at| self.kill(*at));
        for at in nodes.iter().copied() {
            if self.model.nodes[at].join.is_empty() {
                let others = Vec::from_iter(members.iter().copied().filter(|it| *it != at));
                self.set_join(at, &others, false);
            }
            self.start(at, &["-rejoin".to_owned(), "-skip-entry=999999999999999999".to_owned()]);
            retry(LIMIT, || match (self.machines[at].ended(), self.check_untouched()) {
                (None, Ok(())) => failure("a wrong flag is accepted", name(at)),
                (_, verdict) => Ok(verdict),
            })??;
            self.kill(at);
        }
        nodes.iter().for_each(|at| self.start(*at, &["-rejoin".to_owned()]));
        Ok(())
    }

    /// The key for a row that production must never hold.
    fn foreign_key(&mut self) -> u64 {
        self.key += 1;
        self.foreign_rows.insert(self.key);
        self.key
    }

    /// While a node is down, its address goes to one that was restored from an unrelated file.
    pub(super) fn stranger(&mut self, at: usize) -> Result<(), Failure> {
        if !self.is_calm() || !self.model.is_in_production(at) {
            return Ok(());
        }
        let mut source = Machine::new(&self.site.dir, CLONE + 1);
        source.wipe();
        launch(&self.site, &mut source, Vec::new());
        let key = self.foreign_key();
        retry(LIMIT, || view::insert(&source, key)).map_err(because("a write fails"))?;
        let file = self.save_backup(&source, "stranger.sqlite")?;
        drop(source);
        self.run_restore(&file, &[]).map_err(because("a restore fails"))?;
        self.stop(at)?;
        let mut stranger = self.machines[at].with_dir(self.restored());
        let id = self.model.nodes[at].id_flag.as_ref().map(|_| "-node-id=stranger".to_owned());
        launch(&self.site, &mut stranger, Vec::from_iter(id));
        await_answer(&mut stranger)?;
        self.expose(EXPOSURE)?;
        drop(stranger);
        self.start(at, &[]);
        Ok(())
    }

    /// Clones of all members run at other addresses, with `-join` only to each other.
    pub(super) fn stage(&mut self, step: &Step) -> Result<(), Failure> {
        let members = Vec::from_iter(self.model.current().members.clone());
        if !self.is_calm() || members.len() == 1 {
            return Ok(());
        }
        let dir = self.site.dir.join("staging");
        fs::create_dir_all(&dir).expect("the directory of the run is writable");
        let mut clones = Vec::from_iter(members.iter().map(|at| Machine::new(&dir, *at)));
        for (at, clone) in members.iter().zip(&clones) {
            self.machines[*at].while_frozen(|dir| self.site.copy(dir, &clone.dir));
        }
        self.settle()?;
        if step.has(Word::Written) {
            self.write()?;
        }
        for (n, at) in members.iter().enumerate().rev() {
            let others = Vec::from_iter((0..clones.len()).filter(|other| *other != n));
            let mut flags = join_flags(&clones, &others, false);
            let (node, clone) = (&self.model.nodes[*at], &mut clones[n]);
            flags.push(format!("-node-id={}", node.id));
            flags.extend(node.is_replica.then(|| "-raft-non-voter".to_owned()));
            launch(&self.site, clone, flags);
            if !step.has(Word::Together) {
                // A clone that finds no other clone turns to the members of its original.
                await_answer(clone)?;
                self.expose(EXPOSURE / 8)?;
            }
        }
        clones.iter_mut().try_for_each(await_answer)?;
        self.expose(EXPOSURE / 2)?;
        std::thread::scope(|scope| {
            for clone in &clones {
                let key = self.foreign_key();
                // The clones may refuse it.
                scope.spawn(move || view::insert(clone, key));
            }
        });
        self.write()?;
        self.settle()
    }
}

/// Waits until a process answers, or has ended.
fn await_answer(machine: &mut Machine) -> Result<(), Failure> {
    retry(LIMIT, || match machine.ended().is_some() || View::of(machine).is_some() {
        true => Ok(()),
        false => failure("no answer", machine.last_words()),
    })
}
