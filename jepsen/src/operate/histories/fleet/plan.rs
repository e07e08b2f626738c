//! Mixes the steps of a fleet into those of a cluster. In each round, which ends with the advice,
//! a relay may be late or an edge may be switched off.

use super::super::step::{Step, Verb, Word};
use super::{DEVICES, RELAYS};
use crate::operate::dice::Dice;

struct Plan {
    dice: Dice,
    steps: Vec<Step>,
    relays: Vec<Word>,
    /// The relay whose uplink is down.
    late: Option<Word>,
}

/// The cluster is formed by the first `formed` steps. From step `absence` on, a device is off.
pub(in super::super) fn interleave(
    dice: Dice,
    cluster: &[Step],
    formed: usize,
    absence: Option<usize>,
) -> Vec<Step> {
    let mut plan = Plan { dice, steps: cluster[..formed].to_vec(), relays: Vec::new(), late: None };
    plan.deploy();
    let (usual, long) = cluster.split_at(absence.unwrap_or(cluster.len()));
    for round in usual[formed..].split_inclusive(|step| step.verb == Verb::Advice) {
        match round.last().is_some_and(|step| step.verb == Verb::Advice) {
            true => plan.round(round),
            false => plan.steps.extend_from_slice(round),
        }
    }
    if !long.is_empty() {
        plan.add(Verb::Adopt, &[]);
        plan.add(Verb::Off, &DEVICES[..1]);
        if let Some(relay) = plan.dice.try_pick(&plan.relays) {
            let verb = plan.dice.pick(&[Verb::Off, Verb::Late]);
            plan.add(verb, &[relay]);
        }
        plan.steps.extend_from_slice(long);
    }
    plan.add(Verb::Adopt, &[]);
    plan.steps
}

impl Plan {
    fn add(&mut self, verb: Verb, words: &[Word]) {
        self.steps.push(Step { verb, nodes: Vec::new(), words: words.to_vec() });
    }

    fn deploy(&mut self) {
        self.relays = RELAYS[..self.dice.pick(&[0, 1, 2, 2, 2])].to_vec();
        for name in self.relays.clone().into_iter().chain(DEVICES) {
            let is_relay = RELAYS.contains(&name);
            let may_be_direct = name == Word::D2 && self.dice.one_in(3);
            let is_relayed = !is_relay && !self.relays.is_empty() && !may_be_direct;
            let mut words =
                Vec::from_iter([name].into_iter().chain(is_relayed.then_some(Word::Relayed)));
            match self.dice.below(if is_relay { 8 } else { 5 }) {
                0 => words.push(Word::PerConnection),
                1 => words.push(Word::PerRequest),
                2 | 3 => words.push(Word::Reversed),
                _ => {}
            }
            self.add(Verb::Edge, &words);
        }
    }

    fn round(&mut self, steps: &[Step]) {
        if self.late.is_none() && !self.dice.one_in(3) {
            self.late = self.dice.try_pick(&self.relays);
            self.late.into_iter().for_each(|relay| self.add(Verb::Late, &[relay]));
        }
        let off = self.dice.one_in(3).then(|| self.dice.pick(&DEVICES));
        let off_at = self.dice.below(steps.len() as u64) as usize;
        for (at, step) in steps.iter().enumerate() {
            // What is to be abandoned or lost reaches the devices first.
            if matches!(step.verb, Verb::CallOff | Verb::PutBack) && !self.dice.one_in(4) {
                self.add(Verb::Follow, &[]);
            }
            if let Some(device) = off.filter(|_| at == off_at) {
                self.add(Verb::Off, &[device]);
            }
            self.steps.push(step.clone());
            if step.verb == Verb::Write && self.dice.one_in(3) {
                self.add(Verb::Follow, &[]);
            }
        }
        if let Some(device) = off.filter(|_| self.dice.one_in(2)) {
            self.add(Verb::On, &[device]);
        }
        if let Some(late) = self.late {
            self.add(Verb::Write, &[]);
            self.add(Verb::Follow, &[]);
            // The devices are left with the late relay.
            let other = self.relays.iter().copied().find(|relay| *relay != late);
            if let Some(other) = other.filter(|_| !self.dice.one_in(3)) {
                self.add(Verb::Off, &[other]);
                self.add(Verb::Linger, &[]);
                self.add(Verb::On, &[other]);
            }
        }
        if self.dice.one_in(2) {
            self.add(Verb::Adopt, &[]);
            self.late = None;
        }
    }
}
