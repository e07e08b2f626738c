//! Finds totals between the rows by arithmetic, whatever their labels say.
//!
//! A value that is the sum of those since the last such value may be chance, as in 1, 2, 3. It
//! counts if its row gives further proof, or if the following groups end with their sums too.

use crate::column_stats::ColumnStats;
use crate::record::Record;
use crate::sample::is_typed;
use crate::totals::{MARKS, RARE_SUM_MIN, SUMMANDS_MIN};

/// Flags and small counts add up to less all the time.
const SUM_MIN: f64 = 5.0;
/// A total of totals is sought among so many.
const NESTED_MAX: usize = 1000;

/// The values since a total. Zeros are not counted.
#[derive(Clone, Copy, Default)]
struct Group {
    sum: f64,
    summands: u64,
    first: f64,
    largest: f64,
    has_both_signs: bool,
}

impl Group {
    fn add(&mut self, value: f64, error: f64) {
        if self.summands == 0 {
            self.first = value;
        }
        self.sum += value;
        self.summands += 1;
        self.has_both_signs |= value * self.first < 0.0;
        self.largest = self.largest.max(value.abs());
        // The entries of a ledger cancel each other.
        if self.sum.abs() < error {
            *self = Group::default();
        }
    }

    /// Whether its sum is more than the next step of a series such as 10, 20, 30 or 1, 1, 2, 4.
    fn is_telling(&self) -> bool {
        let is_times = |factor: f64| (self.sum / self.first - factor).abs() < 1e-9;
        let is_series =
            self.summands == 2 && is_times(3.0) || is_times((self.summands as f64 - 1.0).exp2());
        self.summands > 1 && self.sum.abs() >= SUM_MIN && !is_series
    }

    /// Whether a row would hardly have its sum by chance. Round numbers often do.
    fn is_rare(&self) -> bool {
        let cents = format!("{:.0}", self.sum.abs() * 100.0);
        self.sum.abs() >= RARE_SUM_MIN
            && (self.summands >= SUMMANDS_MIN && !self.has_both_signs
                || cents.trim_end_matches('0').len() > 2)
    }
}

#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Proof {
    Weak,
    Likely,
    Strong,
}

/// A column, read with one decimal mark.
#[derive(Clone, Default)]
struct Chain {
    /// The sum of the column up to the previous row.
    seen: f64,
    group: Group,
    /// The group if the latest total is a row after all.
    longer: Option<Group>,
    /// The lines of the totals.
    totals: Vec<(u64, Proof)>,
    /// Their amounts, without those that a later total includes.
    amounts: Vec<f64>,
    /// The latest total has a single summand.
    is_copy: bool,
}

/// A value that is the sum of a group.
struct Match {
    column: usize,
    mark: usize,
    group: Group,
    is_longer: bool,
}

impl Chain {
    fn add(&mut self, value: f64, error: f64) {
        self.group.add(value, error);
        if let Some(longer) = &mut self.longer {
            longer.add(value, error);
        }
    }

    /// Takes a value right below a total if it is the sum of several totals.
    fn nest(&mut self, value: f64, error: f64, line: u64) -> bool {
        let mut sum = 0.0;
        let found = self.amounts.iter().rev().take(NESTED_MAX).position(|amount| {
            sum += amount;
            (sum - value).abs() < error
        });
        let Some(more @ 1..) = found else { return false };
        self.amounts.truncate(self.amounts.len() - more - 1);
        self.amounts.push(value);
        self.totals.push((line, Proof::Likely));
        self.longer = None;
        true
    }

    fn close(&mut self, found: &Match, line: u64, proof: Proof) {
        if found.is_longer {
            self.totals.pop();
            self.amounts.pop();
        }
        self.totals.push((line, proof));
        self.amounts.push(found.group.sum);
        self.is_copy = found.group.summands == 1 && proof == Proof::Weak;
        self.group = Group::default();
        self.longer = (proof != Proof::Strong).then_some(found.group);
        if let Some(longer) = &mut self.longer {
            longer.add(found.group.sum, 0.0);
        }
    }

    /// The totals that are no chance.
    fn proven(&self, last_line: u64) -> &[(u64, Proof)] {
        let likely = self.totals.iter().filter(|it| it.1 >= Proof::Likely).count();
        let needed = match self.totals[..] {
            [_, .., (line, _)] if line == last_line && likely > 0 => Proof::Weak,
            _ if likely > 1 => Proof::Likely,
            _ => Proof::Strong,
        };
        &self.totals[..self.totals.iter().rposition(|it| it.1 >= needed).map_or(0, |at| at + 1)]
    }
}

#[derive(Default)]
pub struct Subtotals {
    chains: Vec<[Chain; 2]>,
}

impl Subtotals {
    /// Takes a row that `columns` and `rows` already count. The change of their sums gives its
    /// values, so nothing is parsed again.
    #[inline]
    pub fn take(&mut self, record: &Record, columns: &[ColumnStats], rows: u64) {
        self.chains.resize_with(columns.len(), Default::default);
        let mut matches = Vec::new();
        for (column, (chains, stats)) in self.chains.iter_mut().zip(columns).enumerate() {
            for (mark, chain) in chains.iter_mut().enumerate() {
                let sum = stats.sum(MARKS[mark]);
                let value = sum - std::mem::replace(&mut chain.seen, sum);
                if value == 0.0 {
                    continue;
                }
                let error = (sum.abs() + value.abs()) * 1e-12;
                let is_sum = |group: &Group| (group.sum - value).abs() < error;
                if is_sum(&chain.group) {
                    matches.push(Match { column, mark, group: chain.group, is_longer: false });
                } else if let Some(group) = chain.longer.filter(is_sum) {
                    matches.push(Match { column, mark, group, is_longer: true });
                } else if chain.group.summands > 0 || !chain.nest(value, error, record.line) {
                    chain.add(value, error);
                }
            }
        }
        for found in &matches {
            let proof = self.proof(found, &matches, record, columns, rows);
            let chain = &mut self.chains[found.column][found.mark];
            match proof {
                Some(proof) => chain.close(found, record.line, proof),
                None => chain.add(found.group.sum, 0.0),
            }
        }
    }

    /// `None`: the value is no total.
    fn proof(
        &self,
        found: &Match,
        matches: &[Match],
        record: &Record,
        columns: &[ColumnStats],
        rows: u64,
    ) -> Option<Proof> {
        let (chain, group) = (&self.chains[found.column][found.mark], &found.group);
        let mismatches = MARKS.map(|mark| columns[found.column].reading(mark).mismatches.count);
        let typed = record.filled().filter(|(_, text)| is_typed(text)).count();
        if typed == columns.len() || mismatches[found.mark] > mismatches[1 - found.mark] {
            return None;
        }
        // Only totals have left a column empty, or have put a word among its numbers or dates.
        let totals = chain.totals.len() as u64 + 1;
        let cells = || columns.iter().enumerate().map(|(at, column)| (column, record.get(at)));
        let is_usual = |count: u64, others: u64| count > totals && others <= totals;
        let has_gap =
            cells().any(|(it, cell)| cell.is_blank() && is_usual(it.values, rows - it.values));
        let has_label = cells().any(|(it, cell)| {
            let is_word = cell.text.starts_with(char::is_alphabetic) && !is_typed(cell.text);
            is_word && it.texts.any() && is_usual(it.values - it.texts.count, it.texts.count)
        });
        let is_odd = has_gap || has_label;
        // With both signs, a column returns to any small sum.
        let is_small = group.summands > 1 && group.sum.abs() <= group.largest;
        if !is_odd && (is_small || group.summands == 1 && chain.is_copy) {
            return None;
        }
        // A row has a date or an id of its own, and other numbers that are no sums.
        let sums = || matches.iter().filter(|it| it.mark == found.mark);
        let is_all_sums = 2 * sums().count() + usize::from(is_odd) > typed;
        let is_repeated = sums().filter(|it| it.group.is_telling()).count() > 1
            && group.sum.abs() >= RARE_SUM_MIN;
        let is_large = group.summands > 1 && group.sum.abs() >= SUM_MIN;
        Some(match group.is_telling() {
            _ if is_all_sums && has_label && is_large => Proof::Strong,
            true if is_all_sums && (is_odd || is_repeated || group.is_rare()) => Proof::Strong,
            false if is_all_sums && has_gap && record.get(0).is_blank() && is_large => {
                Proof::Strong
            }
            true if is_all_sums || group.is_rare() => Proof::Likely,
            false if is_odd && is_large => Proof::Likely,
            _ => Proof::Weak,
        })
    }

    /// Begins new groups below a total that its label has shown.
    pub fn restart(&mut self) {
        for chain in self.chains.iter_mut().flatten() {
            (chain.group, chain.longer) = Default::default();
        }
    }

    /// The lines of the totals, in order. One in the last line alone is a matter of the footer.
    pub fn lines(&self, last_line: u64) -> Vec<u64> {
        let totals = self.chains.iter().flatten().flat_map(|chain| chain.proven(last_line));
        let mut lines = Vec::from_iter(totals.map(|(line, _)| *line));
        lines.sort_unstable();
        lines.dedup();
        if lines == [last_line] { Vec::new() } else { lines }
    }
}
