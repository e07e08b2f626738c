//! The aggregate and window functions `var_pop`, `var_samp`, `stddev_pop` and `stddev_samp`.
//!
//! They keep two sums, so their memory is constant. The sums have twice the precision of a float:
//! the result is their difference, and a value that leaves a window is subtracted from them.

use crate::policy::work;
use crate::sqlite::{Aggregate, Arguments, SqliteError};
use ferrolite_base::command::ValueRef;

const STEPS_PER_VALUE: usize = 4;
/// No sum of squares can overflow below this.
const MAGNITUDE_MAX: f64 = 1e100;

/// A number as the exact sum of a float and a much smaller one ("double-double").
#[derive(Clone, Copy, Default)]
struct Wide(f64, f64);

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

#[derive(Default)]
pub struct Variance<const OF_SAMPLE: bool, const AS_DEVIATION: bool> {
    count: i64,
    /// The first value. The sums are of the distances from it, which are small.
    origin: Wide,
    sum: Wide,
    squares: Wide,
}

impl<const OF_SAMPLE: bool, const AS_DEVIATION: bool> Variance<OF_SAMPLE, AS_DEVIATION> {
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
            *self = Variance { origin: value, ..Self::default() };
        }
        let distance = value.minus(self.origin);
        let signed = distance.times(Wide::of(by));
        self.count += by;
        self.sum = self.sum.plus(signed);
        self.squares = self.squares.plus(signed.times(distance));
        Ok(())
    }
}

impl<const OF_SAMPLE: bool, const AS_DEVIATION: bool> Aggregate
    for Variance<OF_SAMPLE, AS_DEVIATION>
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
            let spread = self.squares.times(count).minus(self.sum.times(self.sum));
            let variance = spread.divided_by(count.times(Wide::of(freedom)));
            let variance = if variance > 0.0 && self.count > 1 { variance } else { 0.0 };
            call.return_real(if AS_DEVIATION { variance.sqrt() } else { variance });
        }
    }
}
