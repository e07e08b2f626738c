//! The aggregate and window functions `var_pop`, `var_samp`, `stddev_pop` and `stddev_samp`.
//!
//! They keep two sums, so their memory is bounded. The sums must be exact: the result is their
//! difference, and a value that leaves a window is subtracted from them.

use crate::policy::work;
use ferrolite_base::command::ValueRef;
use ferrolite_sqlite::{Aggregate, Arguments, SqliteError};

const STEPS_PER_VALUE: usize = 4;
const PARTS_PER_STEP: usize = 32;
/// No sum of squares can overflow below this.
const MAGNITUDE_MAX: f64 = 1e100;

/// A number as the exact sum of a float and a much smaller one ("double-double").
#[derive(Clone, Copy, Default)]
pub struct Wide(f64, f64);

impl Wide {
    fn sum(a: f64, b: f64) -> Wide {
        let sum = a + b;
        let from_b = sum - a;
        Wide(sum, (a - (sum - from_b)) + (b - from_b))
    }

    fn of(integer: i64) -> Wide {
        let high = integer as f64;
        Wide(high, (i128::from(integer) - high as i128) as f64)
    }

    fn plus(self, other: Wide) -> Wide {
        let Wide(high, low) = Wide::sum(self.0, other.0);
        Wide::sum(high, low + (self.1 + other.1))
    }

    fn minus(self, other: Wide) -> Wide {
        self.plus(Wide(-other.0, -other.1))
    }

    fn times(self, other: Wide) -> Wide {
        let high = self.0 * other.0;
        Wide::sum(high, libm::fma(self.0, other.0, -high) + (self.0 * other.1 + self.1 * other.0))
    }

    fn divided_by(self, other: Wide) -> f64 {
        let estimate = self.0 / other.0;
        estimate + self.minus(other.times(Wide(estimate, 0.0))).0 / other.0
    }
}

/// A number as the exact sum of floats that do not overlap, smallest first (Shewchuk's expansion).
#[derive(Default)]
struct Expansion(Vec<f64>);

impl Expansion {
    fn add_product(&mut self, left: &[f64], right: &[f64]) {
        for (a, b) in left.iter().flat_map(|a| right.iter().map(move |b| (*a, *b))) {
            for mut carry in [libm::fma(a, b, -(a * b)), a * b].into_iter().filter(|it| *it != 0.0)
            {
                self.0.retain_mut(|part| {
                    Wide(carry, *part) = Wide::sum(carry, *part);
                    *part != 0.0
                });
                self.0.push(carry);
            }
        }
    }
}

/// The sum of some values, and that of their squares.
pub trait Sums: Default {
    fn starting_at(first: Wide) -> Self;
    /// `by` is 1 or -1.
    fn add(&mut self, value: Wide, by: i64) -> Result<(), SqliteError>;
    /// The variance of the population, times the square of its size.
    fn spread(&self, count: Wide) -> Wide;
}

#[derive(Default)]
pub struct Exact {
    sum: Expansion,
    squares: Expansion,
}

impl Sums for Exact {
    fn starting_at(_: Wide) -> Exact {
        Exact::default()
    }

    fn add(&mut self, Wide(high, low): Wide, by: i64) -> Result<(), SqliteError> {
        let signed = [high * by as f64, low * by as f64];
        self.sum.add_product(&signed, &[1.0]);
        self.squares.add_product(&signed, &[high, low]);
        // Only values of very different magnitudes make many parts.
        work::charge(self.sum.0.len().pow(2) * self.squares.0.len() / PARTS_PER_STEP)
    }

    fn spread(&self, count: Wide) -> Wide {
        let mut negated = Expansion::default();
        negated.add_product(&self.sum.0, &self.sum.0);
        negated.add_product(&self.squares.0, &[-count.0, -count.1]);
        negated.0.iter().fold(Wide::default(), |all, part| all.minus(Wide(*part, 0.0)))
    }
}

/// For writes at feature level 6. A huge value spoils these sums even after it has left.
#[derive(Default)]
pub struct Rounded {
    /// The first value. The sums are of the distances from it, which are small.
    origin: Wide,
    sum: Wide,
    squares: Wide,
}

impl Sums for Rounded {
    fn starting_at(origin: Wide) -> Rounded {
        Rounded { origin, ..Rounded::default() }
    }

    fn add(&mut self, value: Wide, by: i64) -> Result<(), SqliteError> {
        let distance = value.minus(self.origin);
        let signed = distance.times(Wide::of(by));
        self.sum = self.sum.plus(signed);
        self.squares = self.squares.plus(signed.times(distance));
        Ok(())
    }

    fn spread(&self, count: Wide) -> Wide {
        self.squares.times(count).minus(self.sum.times(self.sum))
    }
}

#[derive(Default)]
pub struct Variance<S, const OF_SAMPLE: bool, const AS_DEVIATION: bool> {
    count: i64,
    sums: S,
}

impl<S: Sums, const OF_SAMPLE: bool, const AS_DEVIATION: bool>
    Variance<S, OF_SAMPLE, AS_DEVIATION>
{
    fn change(&mut self, value: ValueRef<'_>, by: i64) -> Result<(), SqliteError> {
        let value = match value {
            ValueRef::Null => return Ok(()),
            ValueRef::Integer(value) => Wide::of(value),
            ValueRef::Real(value) if value.abs() <= MAGNITUDE_MAX => Wide(value, 0.0),
            _ => {
                let text = "input to a variance or deviation is not a number from -1e100 to 1e100";
                return Err(SqliteError::in_sql(text));
            }
        };
        work::charge(STEPS_PER_VALUE)?;
        if self.count == 0 {
            self.sums = S::starting_at(value);
        }
        self.count += by;
        self.sums.add(value, by)
    }
}

impl<S: Sums, const OF_SAMPLE: bool, const AS_DEVIATION: bool> Aggregate
    for Variance<S, OF_SAMPLE, AS_DEVIATION>
{
    fn add(&mut self, value: ValueRef<'_>) -> Result<(), SqliteError> {
        self.change(value, 1)
    }

    fn remove(&mut self, value: ValueRef<'_>) -> Result<(), SqliteError> {
        self.change(value, -1)
    }

    fn set_result(&mut self, call: &Arguments<'_>) {
        let freedom = self.count - i64::from(OF_SAMPLE);
        if freedom > 0 {
            let count = Wide::of(self.count);
            let variance = self.sums.spread(count).divided_by(count.times(Wide::of(freedom)));
            let variance = if variance > 0.0 && self.count > 1 { variance } else { 0.0 };
            call.return_real(if AS_DEVIATION { variance.sqrt() } else { variance });
        }
    }
}
