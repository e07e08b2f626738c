//! Makes a sequence from a seed: a cluster is formed, and then meets with one or two accidents or
//! mistakes, or with a partition, among writes, restarts and kills. After each, the operator
//! follows the advice of the nodes. The fleet has dice of its own, with which it may add a round.

use super::fleet;
use super::step::{NODES, Step, Verb, Word};
use crate::operate::dice::Dice;

struct Plan {
    dice: Dice,
    steps: Vec<Step>,
    /// The roles that the nodes have once the advice is followed.
    voters: Vec<usize>,
    replicas: Vec<usize>,
    continuous: bool,
}

/// More than the 16 ancestors that an epoch of release 0.4.0 names.
const LONG_ABSENCE: (u64, u64) = (17, 20);

pub(crate) fn sequence(seed: u64) -> Vec<Step> {
    let (mut plan, formed) = cluster(seed);
    plan.dice = Dice::new(!seed);
    let absence = plan.round_for_fleet();
    fleet::plan::interleave(plan.dice, &plan.steps, formed, absence)
}

/// The steps without a fleet, and how many of them form the cluster.
fn cluster(seed: u64) -> (Plan, usize) {
    let mut dice = Dice::new(seed);
    let continuous = dice.below(5) < 2;
    let mut plan =
        Plan { dice, steps: Vec::new(), voters: Vec::new(), replicas: Vec::new(), continuous };
    let is_plain = plan.form();
    let formed = plan.steps.len();
    let is_alone = plan.voters.len() + plan.replicas.len() == 1;
    let is_cut = is_plain && !is_alone && plan.dice.one_in(7);
    let rounds = if is_cut { 1 } else { plan.dice.between(1, 2) - u64::from(!is_plain) };
    for _ in 0..rounds {
        plan.noise();
        match plan.dice.below(5) {
            _ if is_cut => plan.partition(),
            0 | 1 if !is_alone => plan.mistake(),
            _ => plan.accident(),
        }
        plan.add(Verb::Advice, &[]);
    }
    plan.add(Verb::Write, &[]);
    if continuous {
        plan.add(Verb::Rehearse, &[]);
    }
    (plan, formed)
}

impl Plan {
    /// May add what is hard for devices, and rare otherwise. If that is a long series of epochs,
    /// returns where it begins.
    fn round_for_fleet(&mut self) -> Option<usize> {
        let (from, only) = (self.steps.len(), (self.voters.len() == 1).then(|| self.voters[0]));
        let is_long = only.is_some() && self.dice.one_in(3);
        match (only, self.dispensable()) {
            (Some(at), _) if is_long => self.many_epochs(at),
            (Some(_), _) if self.continuous => self.auto_restore(),
            (_, Some(at)) if self.dice.one_in(5) => {
                self.add(Verb::Recover, &[at]);
                self.call_off(at);
            }
            _ => return None,
        }
        self.add(Verb::Advice, &[]);
        is_long.then_some(from)
    }

    fn many_epochs(&mut self, at: usize) {
        for count in 1..=self.dice.between(LONG_ABSENCE.0, LONG_ABSENCE.1) {
            let restores = self.continuous && self.dice.one_in(4);
            self.add(if restores { Verb::Restore } else { Verb::Recover }, &[at]);
            self.word(Word::Bare, 1);
            // Read replicas are not promised to follow from so far behind.
            if count % 8 == 0 {
                self.add(Verb::Write, &[]);
                self.add(Verb::Advice, &[]);
            }
        }
    }

    fn add(&mut self, verb: Verb, nodes: &[usize]) {
        self.steps.push(Step { verb, nodes: nodes.to_vec(), words: Vec::new() });
    }

    /// Gives the last step a word, in one of `n` cases.
    fn word(&mut self, word: Word, n: u64) {
        if self.dice.one_in(n) {
            self.steps.last_mut().expect("a word follows its step").words.push(word);
        }
    }

    fn maybe_write(&mut self) {
        if !self.dice.one_in(3) {
            self.add(Verb::Write, &[]);
        }
    }

    /// Stops or kills.
    fn end(&mut self, nodes: &[usize]) {
        let verb = self.dice.pick(&[Verb::Stop, Verb::Kill]);
        if !nodes.is_empty() {
            self.add(verb, nodes);
        }
    }

    /// Starts nodes together, or in turn.
    fn start(&mut self, nodes: &[usize]) {
        let size = if self.dice.one_in(2) { 1 } else { NODES };
        nodes.chunks(size).for_each(|some| self.add(Verb::Start, some));
    }

    /// The members but these, in random order.
    fn others(&mut self, but: &[usize]) -> Vec<usize> {
        let mut nodes = [&self.voters[..], &self.replicas].concat();
        nodes.retain(|at| !but.contains(at));
        nodes.sort_by_cached_key(|_| self.dice.0.next_u64());
        nodes
    }

    fn any(&mut self) -> usize {
        self.others(&[])[0]
    }

    /// Returns whether the cluster was formed without an accident.
    fn form(&mut self) -> bool {
        let verb =
            self.dice.pick(&[[Verb::Form; 7].as_slice(), &[Verb::Image, Verb::Apart]].concat());
        let is_plain = verb == Verb::Form;
        let count = self.dice.pick(if is_plain { &[1, 1, 1, 2, 3, 3, 3] } else { &[2, 3] });
        self.voters = (0..count).collect();
        self.add(verb, &self.voters.clone());
        match (verb, self.dice.below(4)) {
            (Verb::Form, 0 | 1) if count > 1 => self.word(Word::Expect, 1),
            (Verb::Image | Verb::Apart, 0) => self.word(Word::Written, 1),
            (Verb::Image, 1) => self.word(Word::SameId, 1),
            (Verb::Apart, 1) => self.word(Word::FirstWritten, 1),
            _ => {}
        }
        if self.dice.one_in(if is_plain { 5 } else { 2 }) && !self.steps[0].has(Word::SameId) {
            self.steps[0].words.push(Word::DefaultIds);
        }
        if self.continuous {
            self.word(Word::Continuous, 1);
        }
        if !is_plain {
            self.noise();
            self.add(Verb::Advice, &[]);
        }
        let replicas = self.dice.pick(if count == 1 { &[0, 1, 1, 1, 2] } else { &[0, 0, 1] });
        for at in count..count + replicas {
            self.replicas.push(at);
            self.add(Verb::Replica, &[at]);
        }
        self.add(Verb::Write, &[]);
        is_plain
    }

    /// What happens to any cluster.
    fn noise(&mut self) {
        self.maybe_write();
        if self.dice.one_in(3) {
            let nodes = if self.dice.one_in(3) { self.others(&[]) } else { vec![self.any()] };
            self.end(&nodes);
            self.maybe_write();
            self.start(&nodes);
        }
    }

    fn accident(&mut self) {
        let is_alone = self.voters.len() + self.replicas.len() == 1;
        match self.dice.below(14) {
            _ if self.continuous && self.voters.len() == 1 && self.dice.one_in(3) => {
                self.run_clone()
            }
            0..=4 if !is_alone => self.recover(),
            5..=7 => self.restore(),
            8..=9 if self.continuous && self.voters.len() != 2 => self.auto_restore(),
            8..=11 => self.put_back(),
            12 => self.run_clone(),
            _ => self.stray(),
        }
    }

    /// A member without which the others have a quorum.
    fn dispensable(&mut self) -> Option<usize> {
        let needed = if self.voters.len() > 2 { Vec::new() } else { self.voters.clone() };
        self.others(&needed).first().copied()
    }

    fn make_voter(&mut self, at: usize) {
        if self.replicas.contains(&at) {
            self.replicas.retain(|it| *it != at);
            self.voters.push(at);
        }
    }

    fn mistake(&mut self) {
        match (self.dice.below(12), self.dispensable()) {
            (0 | 1, Some(at)) => self.promote(at),
            (2..=4, Some(at)) => {
                self.add(Verb::Recover, &[at]);
                self.word(Word::Command, 2);
                self.call_off(at);
            }
            (5 | 6, _) if self.voters.len() == 1 => {
                self.restore_on(self.voters[0]);
                self.call_off(self.voters[0]);
            }
            (0..=7, _) => {
                self.add(Verb::Stage, &[]);
                self.word(Word::Written, 4);
                self.word(Word::Together, 3);
                self.noise();
            }
            (8 | 9, _) => self.add(Verb::Stranger, &[self.voters[0]]),
            _ => {
                let nodes = if self.dice.one_in(2) { self.others(&[]) } else { vec![self.any()] };
                if self.dice.one_in(2) {
                    self.add(Verb::Promote, &nodes[..1]);
                    self.word(Word::Cancelled, 1);
                }
                self.add(Verb::Mistype, &nodes);
                // Without the flag, which would turn the next mistake into a decision.
                self.end(&nodes);
                self.start(&nodes);
            }
        }
        self.maybe_write();
    }

    /// A member is recovered by mistake, and later the voters lose power.
    fn promote(&mut self, at: usize) {
        self.add(Verb::Promote, &[at]);
        self.word(Word::Bare, 2);
        self.maybe_write();
        let voters = self.others(&[&self.replicas[..], &[at]].concat());
        self.end(&voters);
        self.start(&voters);
        self.make_voter(at);
    }

    /// The last step is called off, after all, some or none of the other nodes have met its node.
    fn call_off(&mut self, at: usize) {
        self.word(Word::Trial, 1);
        let mut others = self.others(&[at]);
        others.truncate(self.dice.pick(&[NODES, NODES, NODES, 1, 0]));
        self.start(&others);
        self.maybe_write();
        self.add(Verb::CallOff, &[]);
        self.make_voter(at);
    }

    fn partition(&mut self) {
        if let Some(at) = self.dispensable().filter(|_| self.dice.one_in(2)) {
            self.add(Verb::Cut, &[at]);
            self.maybe_write();
            return self.promote(at);
        }
        // A failover, while the nodes that seem lost go on.
        let at = self.any();
        let mut lost = self.others(&[at]);
        let near = lost.split_off(self.dice.between(1, lost.len() as u64) as usize);
        self.add(Verb::Cut, &lost);
        self.add(Verb::Recover, &[at]);
        self.word(Word::Command, 2);
        self.start(&near);
        self.add(Verb::Write, &[]);
        self.add(Verb::Heal, &[]);
        self.make_voter(at);
        self.noise();
    }

    fn recover(&mut self) {
        let mut nodes = vec![self.any()];
        let copied = self.others(&nodes)[0];
        let is_copied = self.dice.one_in(6);
        if is_copied {
            self.add(Verb::Copy, &[copied]);
        }
        if self.dice.one_in(3) {
            // The survivor misses the last writes.
            self.end(&nodes);
            self.add(Verb::Write, &[]);
        }
        let more = self.dice.pick(&[0, 0, 0, 0, 1, 2]);
        nodes.extend(self.others(&nodes.clone()).into_iter().take(more));
        self.add(Verb::Recover, &nodes);
        self.word(Word::Bare, 2);
        match nodes.len() {
            1 => self.word(Word::Command, 2),
            2 => self.word(Word::Late, 3),
            _ => self.word(Word::Late, 1),
        }
        self.maybe_write();
        let lost = self.others(&nodes);
        match self.dice.below(6) {
            0 => {
                // The lost nodes are two epochs behind.
                nodes.truncate(1);
                self.add(Verb::Recover, &nodes);
                self.word(Word::Command, 2);
            }
            1 if !lost.is_empty() && self.replicas.is_empty() => self.add(Verb::Rival, &lost[..1]),
            _ => {}
        }
        self.meet(&nodes);
        if is_copied {
            self.add(Verb::Advice, &[]);
            self.add(Verb::PutBack, &[copied]);
        }
    }

    fn restore(&mut self) {
        let at = if self.dice.one_in(4) { self.any() } else { self.voters[0] };
        self.restore_on(at);
        self.maybe_write();
        self.meet(&[at]);
    }

    fn restore_on(&mut self, at: usize) {
        let from_file = !self.continuous || self.dice.one_in(4);
        if from_file {
            self.add(Verb::Download, &[]);
            self.maybe_write();
        }
        self.add(Verb::Restore, &[at]);
        match from_file {
            true => self.word(Word::File, 1),
            false => self.word(Word::Earlier, 2),
        }
        self.word(Word::Bare, 2);
    }

    fn auto_restore(&mut self) {
        let at = self.dice.pick(&self.voters);
        self.add(Verb::AutoRestore, &[at]);
        self.word(Word::Unseen, 2);
        self.maybe_write();
        let others = self.others(&[at]);
        self.start(&others);
        self.noise();
    }

    /// The lost nodes return to the nodes of a new epoch.
    fn meet(&mut self, new: &[usize]) {
        self.make_voter(new[0]);
        let lost = self.others(new);
        let is_unseen = !lost.is_empty() && self.dice.one_in(3);
        if is_unseen {
            self.end(new);
        }
        self.start(&lost);
        if is_unseen {
            self.add(Verb::Write, &[]);
            self.start(new);
        }
        self.noise();
    }

    fn copy(&mut self) -> usize {
        let at = if self.dice.one_in(4) { self.any() } else { self.voters[0] };
        let is_stopped = self.dice.one_in(3);
        if is_stopped {
            self.end(&[at]);
        }
        self.add(Verb::Copy, &[at]);
        if is_stopped {
            self.start(&[at]);
        }
        self.add(Verb::Write, &[]);
        self.noise();
        at
    }

    fn put_back(&mut self) {
        let at = self.copy();
        let mut away = self.replicas.clone();
        if self.dice.one_in(2) || away.contains(&at) {
            away.clear();
        }
        self.end(&away);
        self.add(Verb::PutBack, &[at]);
        for _ in 0..self.dice.below(4) {
            self.add(Verb::Write, &[]);
        }
        self.start(&away);
    }

    fn run_clone(&mut self) {
        let at = self.copy();
        self.add(Verb::Clone, &[at]);
        self.noise();
    }

    fn stray(&mut self) {
        let at = self.voters.len() + self.replicas.len();
        if at < NODES {
            self.add(Verb::Stray, &[at]);
            self.word(Word::Written, 2);
            self.word(Word::Expect, 2);
            self.voters.push(at);
            self.noise();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operate::text::line;

    #[test]
    fn the_fleet_leaves_the_steps_of_the_cluster_as_they_are() {
        let mut checksum = 0u64;
        for seed in 0..3000 {
            let (steps, mut all) = (cluster(seed).0.steps, sequence(seed).into_iter());
            assert!(steps.iter().all(|step| all.any(|it| it == *step)), "seed {seed}");
            let add = |sum, byte| (sum * 31 + u64::from(byte)) % (1 << 48);
            checksum = line(&steps).bytes().fold(checksum, add);
        }
        assert_eq!(checksum, 85073346056386, "the README names seeds for release 0.3.0");
    }
}
