//! The checks after each step. Two histories in one table fail at once. All else must come true
//! within [`LIMIT`], at one moment for all nodes.

use super::model::{CLONE, Model};
use super::step::NODES;
use super::view::{View, holds, is_diverged, set_aside};
use super::world::{LIMIT, World};
use crate::cluster::retry;
use crate::machine::{entries, remove};
use crate::modes::health;
use crate::names::name;
use crate::operate::{Failure, failure};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The words of the alarm on both sides.
const ANOTHER_HISTORY: &str = "another history";
/// An advice names one of these.
const WAYS_OUT: [&str; 3] = ["-rejoin", "-join", "ferrolite recover"];
/// With these words a node that holds writes may refuse to start as a member of another cluster.
const REFUSED_STARTS: [&str; 2] = ["only node in a single-node cluster", "-node-id"];
/// A node may lose its leader between `/readyz` and a read, but not so often in a row for so long.
const FALSE_READINESS: (u32, Duration) = (8, Duration::from_secs(5));

/// What each running node shows.
pub(super) type Views = BTreeMap<usize, View>;

impl World {
    /// Waits until all nodes are as they must be, and `also` holds.
    pub(super) fn settle_until(
        &mut self,
        also: impl Fn(&Self) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut unserved = BTreeMap::new();
        // The inner error ends the waiting.
        retry(LIMIT, || {
            if let Err(failure) = self.observe(&mut unserved) {
                return Ok(Err(failure));
            }
            self.check().and_then(|()| also(self)).map(Ok)
        })??;
        let stopped = self.is_stopped_by_rollback();
        for (at, view) in &self.views {
            let is_fenced = self.model.is_replaced(*at) && view.refusal.contains("-rejoin");
            self.model.nodes[*at].is_fenced |= is_fenced;
            self.model.nodes[*at].owes_alarm &= view.alarms.is_empty() || stopped;
        }
        Ok(())
    }

    pub(super) fn settle(&mut self) -> Result<(), Failure> {
        self.settle_until(|_| Ok(()))
    }

    /// Asks all running nodes, and fails for what may not happen even for a moment.
    fn observe(&mut self, unserved: &mut BTreeMap<usize, (u32, Instant)>) -> Result<(), Failure> {
        self.watch_fleet()?;
        self.views.clear();
        for at in 0..=CLONE {
            self.note_end(at)?;
            let machine = &self.machines[at];
            let Some(view) = self.model.nodes[at].is_up.then(|| View::of(machine)).flatten() else {
                continue;
            };
            if let Some(rows) = &view.rows {
                if let Some(key) = self.model.misplaced(rows) {
                    let then = &self.model.ledger[&key];
                    let text = format!("{} holds {rows:?}; row {key} made {then:?}", name(at));
                    return failure("two histories mix", text);
                }
                self.model.nodes[at].ever.extend(rows);
                self.model.nodes[at].rows = rows.clone();
            }
            if let Some((id, _)) = view.member_at(machine) {
                self.model.nodes[at].id = id.clone();
            }
            if view.is_ready && !view.serves {
                let (times, since) = unserved.entry(at).or_insert((0, Instant::now()));
                *times += 1;
                if *times >= FALSE_READINESS.0 && since.elapsed() >= FALSE_READINESS.1 {
                    return false_readiness(at, &view);
                }
            } else {
                unserved.remove(&at);
            }
            self.views.insert(at, view);
        }
        for at in self.model.rivals() {
            if self.follows_production(at) {
                self.model.admit(at, self.model.production);
            }
        }
        self.check_untouched()
    }

    fn note_end(&mut self, at: usize) -> Result<(), Failure> {
        let Some(status) = self.machines[at].ended() else { return Ok(()) };
        let words = self.machines[at].last_words();
        let may_end = at == CLONE
            || !self.model.is_in_production(at)
                && !self.model.is_replaced(at)
                && REFUSED_STARTS.iter().any(|text| words.contains(text));
        if status.code() != Some(1) || !may_end {
            return failure("a node ended", format!("{} with {status}: {words}", name(at)));
        }
        self.site.note(format!("# {} has ended: {words}", name(at)));
        self.kill(at);
        Ok(())
    }

    fn follows_production(&self, at: usize) -> bool {
        let voters = self.model.running_voters(self.model.production);
        let views = self.views.get(&at).zip(voters.first().and_then(|at| self.views.get(at)));
        let leader = |at: usize| self.machines[at].status("store.leader.addr").unwrap_or_default();
        views.is_some_and(|(view, voter)| {
            let rows = &self.model.current().rows;
            view.serves
                && view.member_at(&self.machines[at]).is_some()
                && (&view.members, &view.rows) == (&voter.members, &voter.rows)
                && view.rows.as_ref().is_some_and(|held| held.is_superset(rows))
                // The address may be listed for the node that was there before.
                && leader(at) == leader(voters[0])
        })
    }

    /// Whether the only voter refuses clients because it is an old copy, and says what to do.
    pub(super) fn is_stopped_by_rollback(&self) -> bool {
        let production = self.model.current();
        let mut voters = production.voters.iter().filter_map(|at| self.views.get(at));
        production.is_rolled_back
            && voters.any(|view| {
                !view.serves && !view.alarms.is_empty() && view.says("ferrolite recover")
            })
    }

    fn check(&self) -> Result<(), Failure> {
        let model = &self.model;
        for at in (0..=CLONE).filter(|at| model.nodes[*at].is_up) {
            match self.views.get(&at) {
                None => return failure("no answer", name(at)),
                Some(view) if view.is_ready && !view.serves => return false_readiness(at, view),
                Some(_) => {}
            }
        }
        self.check_untouched_quorum()?;
        if self.is_stopped_by_rollback() {
            return Ok(());
        }
        for history in (0..model.histories.len()).rev().filter(|h| model.must_serve(*h)) {
            self.check_cluster(history)?;
        }
        let mut rivals = model.rivals().into_iter().filter(|at| model.nodes[*at].is_up);
        rivals.try_for_each(|at| check_rival(model, &self.views, at))
    }

    /// All running nodes of a history serve its rows as one cluster.
    fn check_cluster(&self, history: usize) -> Result<(), Failure> {
        let (wanted, nodes) = (&self.model.histories[history], self.model.running(history));
        let first = &self.views[&self.model.running_voters(history)[0]];
        for at in nodes.iter().copied() {
            let (view, who) = (&self.views[&at], name(at));
            let Some(rows) = view.rows.as_ref().filter(|_| view.is_ready && view.serves) else {
                let text = format!("{who}: {} {}", view.refusal, view.alarms);
                return failure("a cluster does not serve", text);
            };
            if !rows.is_superset(&wanted.rows) {
                let text = format!("{who} serves {rows:?} of {:?}; {}", wanted.rows, view.alarms);
                return failure("acknowledged rows are not served", text);
            }
            let is_listed = |other: &usize| {
                let member = view.member_at(&self.machines[*other]);
                member.is_some_and(|(_, votes)| votes == wanted.voters.contains(other))
            };
            if !nodes.iter().all(is_listed) {
                let text = format!("{who} has the members {:?}; {}", view.members, view.alarms);
                return failure("the nodes are not one cluster", text);
            }
            if view.rows != first.rows {
                let text = format!("{who} holds {rows:?}, a voter {:?}", first.rows);
                return failure("replicas differ", format!("{text}; {}", view.alarms));
            }
            if self.model.nodes[at].owes_alarm && view.alarms.is_empty() {
                return failure("rows leave service without an alarm", who);
            }
        }
        Ok(())
    }

    /// A clone that calls the members of its original may not pass for healthy beside them.
    pub(super) fn check_clone(&self) -> Result<(), Failure> {
        let is_healthy = |view: &View| view.serves && view.alarms.is_empty();
        let is_alone = self.model.running(self.model.production).len() == 1;
        match !is_alone && self.views.contains_key(&CLONE) && self.views.values().all(is_healthy) {
            true => failure("two histories pass for healthy", "a clone and its original"),
            false => Ok(()),
        }
    }

    /// After the advice: nothing was deleted, the alarm can be ended, and all replicas are equal.
    pub(super) fn check_united(&mut self) -> Result<(), Failure> {
        for at in 0..NODES {
            let (node, machine) = (&mut self.model.nodes[at], &self.machines[at]);
            let dirs = set_aside(machine);
            for key in node.ever.difference(&node.rows) {
                if !dirs.iter().any(|dir| is_diverged(dir) && holds(dir, *key)) {
                    let kind = match dirs.iter().any(|dir| holds(dir, *key)) {
                        true => "lost rows pass for dispensable",
                        false => "rows were deleted",
                    };
                    let text = format!("{} held row {key}, and no diverged-* has it", name(at));
                    return failure(kind, text);
                }
            }
            node.ever = node.rows.clone();
            // This ends the alarm about them.
            entries(&machine.dir).filter(|dir| is_diverged(dir)).for_each(|dir| remove(&dir));
        }
        self.settle_until(|world| {
            // Only the operator can remove a rival from the destination.
            let stays = |line: &&str| world.has_rival && line.contains("backup");
            let mut lines = world.views.values().flat_map(|view| view.alarms.lines());
            match lines.find(|line| line.contains(ANOTHER_HISTORY) && !stays(line)) {
                Some(line) => failure("an alarm outlasts its cause", line),
                None => Ok(()),
            }
        })?;
        let first = self.model.running_voters(self.model.production)[0];
        let verify = || match health::ask(&self.machines[first], LIMIT) {
            Ok(report) if report["equal"] == true => Ok(Ok(())),
            // A node that was slow to answer is no difference.
            Ok(report) if report["diverged"] == serde_json::json!([]) => Err(report.to_string()),
            other => Ok(Err(format!("{other:?}"))),
        };
        retry(LIMIT, verify)
            .flatten()
            .or_else(|text| failure("replicas differ", format!("POST /verify: {text}")))
    }
}

fn false_readiness(at: usize, view: &View) -> Result<(), Failure> {
    failure("a ready node serves no read", format!("{}: {}", name(at), view.refusal))
}

/// A running node of a rival history, which does not follow production.
fn check_rival(model: &Model, views: &Views, at: usize) -> Result<(), Failure> {
    let (node, view) = (&model.nodes[at], &views[&at]);
    let wrong = |kind| failure(kind, format!("{}: {} {}", name(at), view.refusal, view.alarms));
    if node.is_fenced && view.serves {
        return wrong("a refused node serves again");
    }
    if node.is_cut || !model.has_quorum(model.production) || !model.is_in_contact(at) {
        return Ok(());
    }
    let is_alarmed = |other: &usize| {
        let mut alarms = views[other].alarms.lines().filter(|line| line.contains(ANOTHER_HISTORY));
        alarms.any(|line| WAYS_OUT.iter().any(|way| line.contains(way)))
    };
    let side = node.history.map(|history| model.running(history)).unwrap_or_default();
    let side_serves = side.iter().any(|at| !model.nodes[*at].is_replica && views[at].serves);
    let is_listed = model.current().members.contains(&at);
    // A cluster that has removed the recovered nodes has outlived the recovery, and never gives way.
    let lists = |at: &usize| view.members.contains_key(&model.nodes[*at].id);
    let has_outlived = !view.members.is_empty() && !model.current().voters.iter().any(lists);
    let gives_way = model.is_replaced(at) && !has_outlived;
    if gives_way && (is_listed || node.is_replica && !side_serves) {
        return wrong("an old member does not follow");
    }
    if view.serves {
        let production = model.running(model.production);
        return match (side.iter().any(is_alarmed), production.iter().any(is_alarmed)) {
            (true, true) => Ok(()),
            (false, false) => wrong("two histories pass for healthy"),
            _ => wrong("only one side has an alarm"),
        };
    }
    let names_way_out = match gives_way {
        true => view.refusal.contains("-rejoin"),
        false => WAYS_OUT.iter().any(|way| view.says(way)),
    };
    match (names_way_out, view.alarms.is_empty()) {
        (true, false) => Ok(()),
        (true, true) => wrong("a refused node has no alarm"),
        (false, _) => wrong("a refused node names no way out"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::model::Rows;
    use super::*;

    /// The verdict on n2, whose cluster of two was recovered on n1.
    fn verdict(is_replica: bool, old: View, new: View) -> Option<&'static str> {
        let mut model = Model::default();
        model.nodes[1].is_replica = is_replica;
        let first = model.begin(&[0, 1], Rows::new(), Vec::new());
        model.production = model.begin(&[0], Rows::new(), vec![first]);
        (model.nodes[0].is_up, model.nodes[1].is_up) = (true, true);
        check_rival(&model, &[(0, new), (1, old)].into(), 1).err().map(|failure| failure.kind)
    }

    #[test]
    fn an_old_node_is_refused_or_both_sides_have_an_alarm() {
        let healthy = || View { is_ready: true, serves: true, ..View::default() };
        let alarmed = || View { alarms: "another history: use -rejoin".into(), ..healthy() };
        let refused = |text: &str| View { serves: false, refusal: text.into(), ..alarmed() };
        assert_eq!(verdict(false, alarmed(), alarmed()), None);
        assert_eq!(verdict(false, refused("use -rejoin"), healthy()), None);
        for (is_replica, old, kind) in [
            (false, healthy(), "two histories pass for healthy"),
            (false, alarmed(), "only one side has an alarm"),
            (false, refused("leader not found"), "a refused node names no way out"),
            (true, refused("use -rejoin"), "an old member does not follow"),
        ] {
            assert_eq!(verdict(is_replica, old, healthy()), Some(kind));
        }
    }
}
