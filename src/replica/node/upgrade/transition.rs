//! Extra divergence checks while replicas may compute different results, and once afterwards.
//! Belongs to the thread `verify`.

use super::Roster;
use super::roster::RosterEntry;
use crate::node::repair::verify::Report;
use ferrolite_base::command::FeatureLevel;
use ferrolite_base::sys::clock;
use raft::{Index, Term};
use std::collections::HashSet;
use std::time::{Duration, Instant};

/// Between two checks. A large database gets this multiple of the time that its check took.
const PAUSE_MIN: Duration = Duration::from_secs(10);
const PAUSE_FACTOR: u32 = 4;

#[derive(Default)]
pub(crate) struct Transition {
    /// Some replica is still to be compared.
    is_open: bool,
    was_mixed: bool,
    /// At the last poll: the level, and the last entry that could change data.
    seen: Option<(FeatureLevel, Index)>,
    /// The processes that were compared after the last write that may have diverged.
    compared: HashSet<u64>,
    pause_until: Option<Instant>,
}

impl Transition {
    /// To be called regularly. `leads_in` is `None` on a follower.
    pub fn poll(&mut self, roster: &Roster, changed: Index, leads_in: Option<Term>) {
        let is_mixed = roster.has_mixed_engines() || roster.has_mixed_flags();
        let level = roster.in_force.level;
        let (old_level, old_changed) =
            self.seen.replace((level, changed)).unwrap_or((level, changed));
        // Nobody knows whether the flags were equal before the level rose.
        let has_risen = leads_in.is_some() && level > old_level && old_changed > Index(0);
        let may_diverge = (is_mixed || self.was_mixed) && changed != old_changed;
        if may_diverge || has_risen {
            self.compared.clear();
        }
        self.was_mixed = is_mixed;
        let of_engines = roster.has_mixed_engines() || roster.profiles().any(|p| p.has_new_engine);
        let skips = roster.profiles().any(|profile| profile.skips_entry);
        let is_wanted = self.is_open || may_diverge || has_risen || of_engines || skips;
        self.is_open = is_mixed || (is_wanted && self.uncompared(roster).next().is_some());
    }

    fn uncompared<'a>(&'a self, roster: &'a Roster) -> impl Iterator<Item = &'a RosterEntry> {
        let is_left = |entry: &&RosterEntry| {
            entry.profile.as_ref().is_none_or(|p| !self.compared.contains(&p.run))
        };
        roster.entries.iter().filter(is_left)
    }

    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// A member that is away is compared when it is back.
    pub fn is_due(&self, roster: &Roster, is_reachable: impl Fn(&str) -> bool) -> bool {
        self.is_open
            && self.pause_until.is_none_or(|until| clock::now() >= until)
            && self.uncompared(roster).any(|entry| entry.is_own || is_reachable(&entry.member.id.0))
    }

    /// A check has ended. `roster` is from before it.
    pub fn note(&mut self, roster: &Roster, report: &Report) {
        let missing = report.missing();
        let responded =
            roster.entries.iter().filter(|entry| !missing.contains(&&*entry.member.id.0));
        self.compared.extend(responded.filter_map(|entry| Some(entry.profile.as_ref()?.run)));
        self.compared.retain(|run| roster.profiles().any(|profile| profile.run == *run));
    }

    pub fn pause(&mut self, check_took: Duration) {
        self.pause_until = Some(clock::now() + PAUSE_MIN.max(PAUSE_FACTOR * check_took));
    }
}

#[cfg(test)]
mod tests {
    use super::super::roster::tests::roster;
    use super::*;

    fn with_engines(engines: &str) -> Roster {
        let mut roster = roster(2, false, &vec![(2, false); engines.len()]);
        for (entry, engine) in roster.entries.iter_mut().zip(engines.chars()) {
            let profile = entry.profile.as_mut().unwrap();
            (profile.engine, profile.has_new_engine) = (engine.to_string(), engine == 'n');
            profile.run += 10 * u64::from(engine);
        }
        roster
    }

    fn report(hashes: &[u8]) -> Report {
        let named = hashes.iter().enumerate().map(|(at, h)| (at.to_string(), Some([*h; 32])));
        Report { index: Index(1), hashes: named.collect(), majority: None }
    }

    #[test]
    fn replicas_are_compared_after_each_write_of_the_mixed_period_and_once_after_it() {
        let mut transition = Transition::default();
        for (engines, changed, is_due) in [
            ("ooo", 1, false),
            ("ooo", 2, false),
            ("oon", 2, true),
            ("oon", 2, false),
            ("oon", 3, true),
            ("nnn", 3, true),
            ("nnn", 4, false),
        ] {
            let roster = with_engines(engines);
            transition.poll(&roster, Index(changed), Some(Term(1)));
            assert_eq!(transition.is_due(&roster, |_| true), is_due, "{engines} {changed}");
            transition.note(&roster, &report(&[1, 1, 1]));
        }
    }
}
