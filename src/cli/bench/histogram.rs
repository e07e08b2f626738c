//! Counts times in classes that are less than 1 % wide, so that percentiles of millions of times
//! need little memory. Pure.

/// Longer times count as this one: 73 minutes.
const TIME_NS_MAX: u64 = (1 << 42) - 1;

/// How often each time has occurred. Times are in nanoseconds.
#[derive(Clone, Debug, PartialEq)]
pub struct Histogram {
    counts: hdrhistogram::Histogram<u64>,
    /// Exact, unlike that of `counts`.
    max_ns: u64,
}

impl Default for Histogram {
    fn default() -> Histogram {
        let counts = hdrhistogram::Histogram::new_with_max(TIME_NS_MAX, 2);
        Histogram { counts: counts.expect("the bounds are valid"), max_ns: 0 }
    }
}

impl Histogram {
    pub fn add(&mut self, time_ns: u64) {
        let time_ns = time_ns.min(TIME_NS_MAX);
        self.counts.saturating_record(time_ns);
        self.max_ns = self.max_ns.max(time_ns);
    }

    /// Adds everything that `other` has counted.
    pub fn merge(&mut self, other: &Histogram) {
        self.counts.add(&other.counts).expect("all histograms have the same bounds");
        self.max_ns = self.max_ns.max(other.max_ns);
    }

    /// What was counted after `earlier`, an older state of this histogram. Its longest time is only
    /// as exact as its class.
    pub fn since(&self, earlier: &Histogram) -> Histogram {
        let mut counts = self.counts.clone();
        counts.subtract(&earlier.counts).expect("counts only grow");
        Histogram { max_ns: counts.max().min(self.max_ns), counts }
    }

    pub fn count(&self) -> u64 {
        self.counts.len()
    }

    pub fn max_ns(&self) -> u64 {
        self.max_ns
    }

    /// The time that this share of all times does not exceed; 0 if there are none. `percent` is
    /// from 0 to 100.
    pub fn percentile_ns(&self, percent: f64) -> u64 {
        self.counts.highest_equivalent(self.counts.value_at_percentile(percent)).min(self.max_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    #[test]
    fn every_time_lies_in_its_class_and_classes_are_narrow() {
        let counts = Histogram::default().counts;
        let longest_of = |class| counts.highest_equivalent(class);
        let edges = (0..42).flat_map(|bit| [(1_u64 << bit) - 1, 1 << bit, (1 << bit) + 1]);
        for time_ns in (0..2_000).chain(edges) {
            let class = counts.lowest_equivalent(time_ns);
            let shortest = class.checked_sub(1).map_or(0, |before| longest_of(before) + 1);
            assert!((shortest..=longest_of(class)).contains(&time_ns), "{time_ns}");
            assert!((longest_of(class) - shortest) * 100 <= shortest, "{time_ns}");
        }
    }

    #[test]
    fn percentiles_are_those_of_the_sorted_times() {
        // Times from microseconds to minutes, without a pattern.
        let mut rng = Rng::new(1);
        let mut times: Vec<u64> = (0..100_000)
            .map(|_| (rng.next_u64() >> 20) >> rng.below(33))
            .map(|time_ns| time_ns.min(TIME_NS_MAX))
            .collect();
        let mut histogram = Histogram::default();
        let mut halves = [Histogram::default(), Histogram::default()];
        for (number, time_ns) in times.iter().enumerate() {
            histogram.add(*time_ns);
            halves[number / 50_000].add(*time_ns);
        }
        times.sort_unstable();
        for percent in [0.0, 0.1, 1.0, 25.0, 50.0, 90.0, 99.0, 99.9, 99.99, 99.999, 100.0_f64] {
            let rank = (percent / 100.0 * times.len() as f64).ceil().max(1.0) as usize;
            let exact = times[rank - 1];
            let found = histogram.percentile_ns(percent);
            assert!(found >= exact && found - exact <= exact / 100, "{percent}: {exact} {found}");
        }
        assert_eq!(histogram.max_ns(), times[times.len() - 1]);
        assert_eq!(histogram.since(&halves[0]).counts, halves[1].counts);
        let [mut merged, second] = halves;
        merged.merge(&second);
        assert_eq!(merged, histogram);
        assert_eq!(Histogram::default().percentile_ns(99.0), 0);
    }
}
