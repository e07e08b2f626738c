//! Checks that transactions on lists are strictly serializable. Every element is unique, so the
//! final lists give the order of all writes, and each read names the version that it saw. This is
//! the method of Kingsbury and Alvaro: Elle, 2020.

use super::Verdict;
use super::cycles::{Cycle, Dependency, Graph};
use crate::client::Outcome;
use crate::workload::lists::{Step, Transaction};
use std::collections::{BTreeMap, HashMap, HashSet};

/// The elements of each list.
pub(crate) type Lists = BTreeMap<u64, Vec<u64>>;

const PROPERTY: &str = "transactions: strictly serializable";

pub(crate) fn check(history: &[Transaction], lists: &Lists) -> Verdict {
    let mut checker = Checker::new(history, lists);
    checker.check_final_lists();
    for at in 0..history.len() {
        checker.check_transaction(at);
    }
    checker.add_real_time();
    let Checker { graph, mut verdict, .. } = checker;
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for cycle in graph.cycles() {
        *counts.entry(cycle.anomaly).or_default() += 1;
        verdict.violation(describe(&cycle, history));
    }
    let [ww, wr, rw] = [Dependency::WriteWrite, Dependency::WriteRead, Dependency::ReadWrite]
        .map(|kind| graph.count(kind));
    let committed = history.iter().filter(|it| it.outcome == Outcome::Ok).count();
    verdict.note(format!("{committed} committed; dependencies: {ww} ww, {wr} wr, {rw} rw"));
    counts.iter().for_each(|(anomaly, count)| verdict.note(format!("{anomaly}: {count} cycles")));
    verdict
}

/// Whether the check has found what only the validation of reads prevents.
pub(crate) fn has_read_write_cycle(verdict: &Verdict) -> bool {
    verdict.notes.iter().any(|note| note.starts_with("G-single:") || note.starts_with("G2:"))
}

struct Checker<'a> {
    history: &'a [Transaction],
    lists: &'a Lists,
    /// The transaction that appended each (key, element).
    writers: HashMap<(u64, u64), usize>,
    /// Each (key, element) that was rolled back, with its transaction or to a savepoint.
    aborted: HashSet<(u64, u64)>,
    /// Each (key, element) of the final lists.
    stored: HashSet<(u64, u64)>,
    /// The transactions, and then a vertex for the end of each.
    graph: Graph,
    verdict: Verdict,
}

impl<'a> Checker<'a> {
    fn new(history: &'a [Transaction], lists: &'a Lists) -> Checker<'a> {
        let (mut writers, mut aborted) = (HashMap::new(), HashSet::new());
        for (at, transaction) in history.iter().enumerate() {
            for step in &transaction.steps {
                let (Step::Append(key, element) | Step::Undone(key, element)) = *step else {
                    continue;
                };
                writers.insert((key, element), at);
                if matches!(
                    (step, &transaction.outcome),
                    (Step::Undone(..), _) | (_, Outcome::Fail(_))
                ) {
                    aborted.insert((key, element));
                }
            }
        }
        let (graph, verdict) = (Graph::new(2 * history.len()), Verdict::new(PROPERTY));
        Checker { history, lists, writers, aborted, stored: HashSet::new(), graph, verdict }
    }

    fn check_final_lists(&mut self) {
        for (&key, list) in self.lists {
            let mut previous = None;
            for &element in list {
                if !self.stored.insert((key, element)) {
                    self.verdict.violation(format!("duplicate: list {key} has {element} twice"));
                }
                let Some(&writer) = self.writers.get(&(key, element)) else {
                    self.verdict.violation(format!("never sent: list {key} has {element}"));
                    continue;
                };
                if self.aborted.contains(&(key, element)) {
                    self.report("G1a", writer, format!("{element} was rolled back and is stored"));
                }
                if let Some(previous) = previous.replace(writer) {
                    self.graph.add(previous, writer, Dependency::WriteWrite);
                }
            }
        }
    }

    fn check_transaction(&mut self, at: usize) {
        self.verdict.checked += 1;
        let transaction = &self.history[at];
        let is_stored: Vec<bool> =
            transaction.appends().map(|it| self.stored.contains(&it)).collect();
        let is_committed = match transaction.outcome {
            Outcome::Ok => true,
            Outcome::Fail(_) => false,
            Outcome::Unknown(_) => is_stored.contains(&true),
        };
        if is_committed && is_stored.contains(&false) {
            self.report("lost", at, "it was committed, but not all of it is stored".into());
        }
        let mut own = Lists::new();
        for step in &transaction.steps {
            match step {
                Step::Append(key, element) => own.entry(*key).or_default().push(*element),
                Step::Undone(..) => {}
                Step::Read(key, list) => match list.strip_suffix(elements(&own, *key)) {
                    Some(version) => self.check_read(at, is_committed, *key, version),
                    None => self.report("internal", at, format!("list {key} lacks its appends")),
                },
            }
        }
        for (key, appended) in own.into_iter().filter(|_| is_committed) {
            let stored = elements(self.lists, key).iter().filter(|it| appended.contains(it));
            if !is_stored.contains(&false) && !stored.eq(&appended) {
                self.report("internal", at, format!("list {key} has its appends in another order"));
            }
        }
    }

    /// `version` is what the reader saw of other transactions. It must be a committed state even
    /// if the reader is rolled back later.
    fn check_read(&mut self, reader: usize, is_committed: bool, key: u64, version: &[u64]) {
        let list = elements(self.lists, key);
        if !list.starts_with(version) {
            let is_dirty = version.iter().any(|element| self.aborted.contains(&(key, *element)));
            let anomaly = if is_dirty { "G1a" } else { "incompatible order" };
            return self.report(anomaly, reader, format!("list {key} ends as {list:?}"));
        }
        let writer = |element: Option<&u64>| self.writers.get(&(key, *element?)).copied();
        let (before, after) = (writer(version.last()), writer(list.get(version.len())));
        if let Some(writer) = before {
            let last = self.history[writer].appends().filter(|(list, _)| *list == key).last();
            if writer == reader {
                self.report("internal", reader, format!("list {key} has an append too early"));
            } else if last.is_some_and(|(_, last)| !version.contains(&last)) {
                self.report("G1b", reader, format!("list {key} has a part of T{writer}"));
            }
        }
        if is_committed {
            before.into_iter().for_each(|it| self.graph.add(it, reader, Dependency::WriteRead));
            after.into_iter().for_each(|it| self.graph.add(reader, it, Dependency::ReadWrite));
        }
    }

    /// Links the acknowledged ends in the order of time, which saves an edge for each pair of
    /// transactions.
    fn add_real_time(&mut self) {
        let history = self.history;
        let mut ends: Vec<usize> =
            (0..history.len()).filter(|at| history[*at].outcome == Outcome::Ok).collect();
        ends.sort_by_key(|at| history[*at].ended_us);
        for (place, &at) in ends.iter().enumerate() {
            let end = history.len() + place;
            self.graph.add(at, end, Dependency::RealTime);
            if place > 0 {
                self.graph.add(end - 1, end, Dependency::RealTime);
            }
        }
        for (at, transaction) in history.iter().enumerate() {
            let earlier = ends.partition_point(|it| history[*it].ended_us < transaction.began_us);
            if earlier > 0 {
                self.graph.add(history.len() + earlier - 1, at, Dependency::RealTime);
            }
        }
    }

    fn report(&mut self, anomaly: &str, at: usize, text: String) {
        self.verdict.violation(format!("{anomaly}: {text}: T{at} {}", self.history[at]));
    }
}

fn elements(lists: &Lists, key: u64) -> &[u64] {
    lists.get(&key).map_or(&[], Vec::as_slice)
}

fn describe(cycle: &Cycle, history: &[Transaction]) -> String {
    let steps = cycle.steps.iter().filter_map(|(at, dependency)| {
        Some(format!("\n        T{at} {}, then by {dependency:?}", history.get(*at)?))
    });
    format!("{}:{} the first", cycle.anomaly, steps.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;
    use Step::{Append, Undone};

    fn read(key: u64, list: &[u64]) -> Step {
        Step::Read(key, list.to_vec())
    }

    /// All of these run at the same time.
    fn committed(steps: &[Step]) -> Transaction {
        Transaction { steps: steps.to_vec(), outcome: Outcome::Ok, began_us: 0, ended_us: 9 }
    }

    fn failed(steps: &[Step]) -> Transaction {
        Transaction { outcome: Outcome::Fail("conflict".into()), ..committed(steps) }
    }

    fn unknown(steps: &[Step]) -> Transaction {
        Transaction { outcome: Outcome::Unknown("no answer".into()), ..committed(steps) }
    }

    /// The names of the anomalies, separated by commas. The lists have the keys 0, 1 and so on.
    fn anomalies(history: &[Transaction], lists: &[&[u64]]) -> String {
        let lists = (0..).zip(lists.iter().map(|list| list.to_vec())).collect();
        let violations = check(history, &lists).violations;
        let names: Vec<&str> = violations.iter().filter_map(|it| it.split(':').next()).collect();
        names.join(",")
    }

    #[test]
    fn g0_is_a_cycle_of_writes() {
        let history =
            [committed(&[Append(0, 1), Append(1, 1)]), committed(&[Append(0, 2), Append(1, 2)])];
        assert_eq!(anomalies(&history, &[&[1, 2], &[1, 2]]), "");
        assert_eq!(anomalies(&history, &[&[1, 2], &[2, 1]]), "G0");
    }

    #[test]
    fn g1a_is_a_trace_of_what_was_rolled_back() {
        assert_eq!(anomalies(&[failed(&[Append(0, 1)]), failed(&[read(0, &[1])])], &[]), "G1a");
        assert_eq!(anomalies(&[failed(&[Append(0, 1)])], &[&[1]]), "G1a");
        assert_eq!(anomalies(&[committed(&[Undone(0, 1), read(0, &[])])], &[]), "");
        assert_eq!(anomalies(&[committed(&[Undone(0, 1), read(0, &[1])])], &[]), "G1a");
        assert_eq!(anomalies(&[committed(&[Undone(0, 1)])], &[&[1]]), "G1a");
    }

    #[test]
    fn g1b_is_a_read_of_an_intermediate_state() {
        let history = [committed(&[Append(0, 1), Append(0, 2)]), failed(&[read(0, &[1])])];
        assert_eq!(anomalies(&history, &[&[1, 2]]), "G1b");
    }

    #[test]
    fn g1c_is_a_cycle_of_reads_and_writes() {
        let history =
            [committed(&[Append(0, 1), read(1, &[2])]), committed(&[Append(1, 2), read(0, &[1])])];
        assert_eq!(anomalies(&history, &[&[1], &[2]]), "G1c");
    }

    #[test]
    fn lost_updates_and_read_skew_are_g_single() {
        let update = |element| [read(0, &[]), Append(0, element), read(0, &[element])];
        let (first, second) = (update(1), update(2));
        assert_eq!(anomalies(&[committed(&first), committed(&second)], &[&[1, 2]]), "G-single");
        assert_eq!(anomalies(&[committed(&first), unknown(&second)], &[&[1, 2]]), "G-single");
        assert_eq!(anomalies(&[committed(&first), unknown(&second)], &[&[1]]), "");
        assert_eq!(anomalies(&[committed(&first), failed(&second)], &[&[1]]), "");
        let skew =
            [committed(&[Append(0, 1), Append(1, 1)]), committed(&[read(0, &[]), read(1, &[1])])];
        assert_eq!(anomalies(&skew, &[&[1], &[1]]), "G-single");
    }

    #[test]
    fn write_skew_is_g2() {
        let history =
            [committed(&[read(0, &[]), Append(1, 1)]), committed(&[read(1, &[]), Append(0, 2)])];
        assert_eq!(anomalies(&history, &[&[2], &[1]]), "G2");
        assert!(has_read_write_cycle(&check(&history, &Lists::from([(0, vec![2]), (1, vec![1])]))));
        assert!(!has_read_write_cycle(&check(&history, &Lists::new())));
    }

    #[test]
    fn a_stale_read_breaks_the_order_of_real_time() {
        let late = Transaction { began_us: 10, ended_us: 11, ..committed(&[read(0, &[])]) };
        let write = [Append(0, 1)];
        assert_eq!(anomalies(&[committed(&write), late.clone()], &[&[1]]), "real time");
        assert_eq!(anomalies(&[unknown(&write), late], &[&[1]]), "");
    }

    #[test]
    fn a_transaction_is_stored_whole_once_and_in_order() {
        let steps = [Append(0, 1), Append(0, 2)];
        assert_eq!(anomalies(&[committed(&steps)], &[]), "lost");
        assert_eq!(anomalies(&[unknown(&steps)], &[&[1]]), "lost");
        assert_eq!(anomalies(&[committed(&steps)], &[&[2, 1]]), "internal");
        assert_eq!(anomalies(&[committed(&steps)], &[&[1, 2, 2]]), "duplicate,internal");
        assert_eq!(anomalies(&[committed(&steps)], &[&[1, 2, 3]]), "never sent");
    }

    #[test]
    fn reads_agree_with_own_writes_and_the_final_order() {
        assert_eq!(anomalies(&[committed(&[Append(0, 1), read(0, &[])])], &[&[1]]), "internal");
        assert_eq!(anomalies(&[committed(&[read(0, &[1]), Append(0, 1)])], &[&[1]]), "internal");
        let history =
            [committed(&[Append(0, 1)]), committed(&[Append(0, 2)]), committed(&[read(0, &[2])])];
        assert_eq!(anomalies(&history, &[&[1, 2]]), "incompatible order");
    }

    #[test]
    fn a_serial_history_has_no_anomaly() {
        let (mut rng, mut lists, mut history) = (Rng::new(1), Lists::new(), Vec::new());
        for number in 0..1000 {
            let mut own = lists.clone();
            let step = |element| {
                let key = number / 50 + rng.below(3);
                let list = own.entry(key).or_default();
                if rng.below(2) == 0 {
                    return read(key, list);
                }
                list.push(element);
                Append(key, element)
            };
            let steps: Vec<Step> = (number * 4..number * 4 + 4).map(step).collect();
            let fate = rng.below(4) as usize;
            let transaction = [committed, unknown, unknown, failed][fate](&steps);
            if fate < 2 {
                lists = own;
            }
            history.push(Transaction {
                began_us: number,
                ended_us: number + rng.below(3),
                ..transaction
            });
        }
        history.reverse();
        assert_eq!(check(&history, &lists).violations, [""; 0]);
    }
}
