//! The log indexes of the entries that are to be taken back.

use std::fmt;

/// Ranges in ascending order, at least one. There are other entries between any two.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entries(Vec<(u64, u64)>);

impl Entries {
    /// Reads indexes and ranges, such as `4711,4715-4720`, in any order.
    pub fn parse(text: &str) -> Option<Entries> {
        let range = |text: &str| {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            let (first, last): (u64, u64) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
            (1..=last).contains(&first).then_some((first, last))
        };
        let mut ranges = text.split(',').map(range).collect::<Option<Vec<_>>>()?;
        ranges.sort_unstable();
        ranges.dedup_by(|next, previous| {
            let touches = next.0 - 1 <= previous.1;
            if touches {
                previous.1 = previous.1.max(next.1);
            }
            touches
        });
        Some(Entries(ranges))
    }

    pub fn first(&self) -> u64 {
        self.0[0].0
    }

    pub fn last(&self) -> u64 {
        self.0[self.0.len() - 1].1
    }

    pub fn has_gaps(&self) -> bool {
        self.0.len() > 1
    }

    pub fn contains(&self, index: u64) -> bool {
        self.0.get(self.0.partition_point(|it| it.1 < index)).is_some_and(|it| it.0 <= index)
    }
}

impl fmt::Display for Entries {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&super::list(&self.0, ",", |(first, last)| format!("{first}-{last}")))
    }
}
