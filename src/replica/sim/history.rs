//! What clients have seen, and whether one database that runs one operation at a time could have
//! shown it.
//!
//! Every write appends unique values to lists, and the database numbers all values in one sequence.
//! So the final database tells the order of all writes, and a list that was read tells between
//! which writes the read belongs. No search is needed.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// A list and a value in it.
pub type Item = (i64, i64);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Outcome {
    Succeeded,
    /// The client has learned that it had no effect.
    Failed,
    #[default]
    Unknown,
}

/// A read, a write or a transaction, with all its attempts.
#[derive(Clone, Debug, Default)]
pub struct Operation {
    pub name: String,
    /// In the order of all beginnings and ends.
    pub began: u64,
    pub ended: u64,
    pub outcome: Outcome,
    pub is_cancelled: bool,
    /// Lists as it saw them, without its own values.
    pub reads: Vec<(i64, Vec<i64>)>,
    pub writes: Vec<Item>,
    /// The automatic rowids that it was given, each with the value of its row.
    pub ids: Vec<(i64, i64)>,
    /// It must see all that any client had seen before it began.
    pub is_linearizable: bool,
    /// It must see all writes that were acknowledged before it began.
    pub sees_acknowledged: bool,
    /// It must see this value.
    pub follows: Option<Item>,
}

struct Order<'a> {
    /// All values, as the final database has them.
    items: &'a [Item],
    /// The positions of the values of each list.
    lists: BTreeMap<i64, Vec<usize>>,
    positions: BTreeMap<Item, usize>,
}

/// # Errors
/// The property that does not hold, and the operation that shows it.
pub fn check(history: &[Operation], items: &[Item]) -> Result<(), String> {
    let mut order = Order { items, lists: BTreeMap::new(), positions: BTreeMap::new() };
    for (position, item) in items.iter().enumerate() {
        order.lists.entry(item.0).or_default().push(position);
        if order.positions.insert(*item, position).is_some() {
            return Err(format!("exactly once: {item:?} was applied twice"));
        }
    }
    let mut moments: Vec<_> =
        history.iter().flat_map(|it| [(it.began, it), (it.ended, it)]).collect();
    moments.sort_by_key(|(moment, _)| *moment);
    // How many values some client has seen, and for each operation how many it will have seen.
    let (mut seen, mut sees) = (0, BTreeMap::new());
    // A replica may show a committed write before the leader has applied and acknowledged it.
    let mut acknowledged = 0;
    for (moment, operation) in moments {
        if moment == operation.began {
            let count = order.position(operation, seen, acknowledged);
            sees.insert(operation.began, count.map_err(|why| format!("{why}: {operation:?}"))?);
        } else if operation.outcome == Outcome::Succeeded {
            seen = seen.max(sees[&operation.began]);
            if !operation.writes.is_empty() {
                acknowledged = acknowledged.max(sees[&operation.began]);
            }
        }
    }
    Ok(())
}

/// `rows` are the rowids and values that the final database has.
///
/// # Errors
/// As for [`check`].
pub fn check_rowids(history: &[Operation], rows: &[(i64, i64)]) -> Result<(), String> {
    let rows: BTreeMap<_, _> = rows.iter().copied().collect();
    let committed = || history.iter().filter(|it| it.outcome == Outcome::Succeeded);
    for operation in committed().filter(|it| !it.ids.is_empty()) {
        if operation.ids.iter().any(|(id, value)| rows.get(id) != Some(value)) {
            return Err(format!("rowids: a row lacks the id that its client got: {operation:?}"));
        }
        let earlier = committed().filter(|it| it.ended < operation.began).flat_map(|it| &it.ids);
        if !earlier.max().into_iter().chain(&operation.ids).is_sorted_by(|a, b| a.0 < b.0) {
            return Err(format!("rowids: an id is below that of an earlier insert: {operation:?}"));
        }
    }
    Ok(())
}

impl Order<'_> {
    /// The least number of values that the database had after the operation. When it began, some
    /// client had seen `seen` values, and writes up to `acknowledged` had their response.
    fn position(
        &self,
        operation: &Operation,
        seen: usize,
        acknowledged: usize,
    ) -> Result<usize, &'static str> {
        let positions: Vec<_> = operation.writes.iter().map(|it| self.positions.get(it)).collect();
        let first = positions.first().copied().flatten().copied();
        if positions.iter().zip(0..).any(|(it, n)| it.copied() != first.map(|first| first + n)) {
            return Err("atomicity: a transaction is applied in part, or not in one piece");
        }
        let (mut least, mut most) = (0, self.items.len());
        for (list, values) in &operation.reads {
            let range =
                self.range_of(*list, values).ok_or("a read shows what was not committed")?;
            (least, most) = (least.max(*range.start()), most.min(*range.end()));
        }
        match (operation.outcome, first) {
            (Outcome::Failed, Some(_)) => Err("exactly once: a write that failed is applied"),
            (Outcome::Succeeded, None) if !positions.is_empty() => {
                Err("exactly once: an acknowledged write is lost")
            }
            (_, Some(first)) if !(least..=most).contains(&first) => {
                Err("serializability: a transaction has committed on outdated reads")
            }
            (_, Some(first)) if first < seen => Err("linearizability: a write lies in the past"),
            (_, Some(first)) => Ok(first + positions.len()),
            (Outcome::Succeeded, None) => {
                let own =
                    operation.follows.and_then(|it| self.positions.get(&it)).map_or(0, |at| at + 1);
                let needed = match (operation.is_linearizable, operation.sees_acknowledged) {
                    (true, _) => seen,
                    (false, true) => acknowledged,
                    (false, false) => own,
                };
                match least.max(needed) {
                    _ if least > most => Err("serializability: the reads are of no single state"),
                    count if count > most => Err("linearizability: a read is stale"),
                    count => Ok(count),
                }
            }
            (_, None) => Ok(0),
        }
    }

    /// How many values the database had while the list was like this. `None`: it never was.
    fn range_of(&self, list: i64, values: &[i64]) -> Option<RangeInclusive<usize>> {
        let positions = self.lists.get(&list).map_or(&[][..], Vec::as_slice);
        let (before, after) = positions.split_at_checked(values.len())?;
        let is_prefix = before.iter().map(|at| &self.items[*at].1).eq(values);
        let end = after.first().copied().unwrap_or(self.items.len());
        is_prefix.then(|| before.last().map_or(0, |at| at + 1)..=end)
    }
}

#[test]
fn each_anomaly_is_named_and_a_sound_history_has_none() {
    let operation = |began, reads: &[(i64, &[i64])], writes: &[Item]| Operation {
        began,
        ended: began + 1,
        outcome: Outcome::Succeeded,
        reads: reads.iter().map(|(list, values)| (*list, values.to_vec())).collect(),
        writes: writes.to_vec(),
        is_linearizable: true,
        ..Operation::default()
    };
    let (a, b) = ((0, 1), (1, 2));
    let first = operation(10, &[], &[a]);
    let judge = |second, items: &[Item]| check(&[first.clone(), second], items).err();
    assert_eq!(judge(operation(20, &[(0, &[1])], &[b]), &[a, b]), None);
    assert_eq!(
        judge(Operation { is_linearizable: false, ..operation(20, &[(0, &[])], &[]) }, &[a]),
        None
    );
    let stale = operation(20, &[(0, &[])], &[]);
    for (second, items, anomaly) in [
        (operation(20, &[], &[b]), &[a, b, a][..], "applied twice"),
        (operation(20, &[], &[b]), &[a], "is lost"),
        (
            Operation { outcome: Outcome::Failed, ..operation(20, &[], &[b]) },
            &[a, b],
            "failed is applied",
        ),
        (operation(20, &[], &[b, (1, 3)]), &[a, b], "in part"),
        (operation(20, &[], &[b]), &[b, a], "in the past"),
        (operation(20, &[(0, &[])], &[b]), &[a, b], "outdated reads"),
        (operation(20, &[(0, &[1, 5])], &[]), &[a], "not committed"),
        (operation(20, &[(0, &[]), (1, &[2])], &[]), &[a, b], "no single state"),
        (stale.clone(), &[a], "stale"),
        (
            Operation { is_linearizable: false, sees_acknowledged: true, ..stale.clone() },
            &[a],
            "stale",
        ),
        (Operation { is_linearizable: false, follows: Some(a), ..stale }, &[a], "stale"),
    ] {
        let found = judge(second, items);
        assert!(found.as_ref().is_some_and(|why| why.contains(anomaly)), "{anomaly}: {found:?}");
    }
}
