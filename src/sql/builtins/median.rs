//! The aggregate and window function `median`.

use crate::policy::work;
use ferrolite_base::command::ValueRef;
use ferrolite_sqlite::memory::MemoryCharge;
use ferrolite_sqlite::{Aggregate, Arguments, SqliteError};

/// The share of one value in the work of sorting.
const STEPS_PER_VALUE: usize = 2;
const MOVED_VALUES_PER_STEP: usize = 64;

/// The values of a group or a window.
#[derive(Default)]
pub struct Median {
    values: Vec<f64>,
    /// A window asks for a result after each row. So after the first result, the order is kept.
    is_sorted: bool,
    /// How many values `memory` covers. A `Vec` does not promise an exact capacity.
    capacity: usize,
    memory: MemoryCharge,
}

impl Median {
    fn sort(&mut self) {
        if !self.is_sorted {
            self.values.sort_unstable_by(f64::total_cmp);
            self.is_sorted = true;
        }
    }

    /// Where a value belongs in the order. Charges for moving the values behind it.
    fn position(&self, value: f64) -> Result<usize, SqliteError> {
        let at = self.values.partition_point(|other| other.total_cmp(&value).is_lt());
        work::charge((self.values.len() - at) / MOVED_VALUES_PER_STEP)?;
        Ok(at)
    }
}

impl Aggregate for Median {
    fn add(&mut self, value: ValueRef<'_>) -> Result<(), SqliteError> {
        let Some(value) = number(value)? else { return Ok(()) };
        work::charge(STEPS_PER_VALUE)?;
        if self.values.len() == self.capacity {
            let more = self.capacity.max(16);
            self.memory.add(more * size_of::<f64>())?;
            self.values.reserve_exact(more);
            self.capacity += more;
        }
        let at = if self.is_sorted { self.position(value)? } else { self.values.len() };
        self.values.insert(at, value);
        Ok(())
    }

    fn remove(&mut self, value: ValueRef<'_>) -> Result<(), SqliteError> {
        let Some(value) = number(value)? else { return Ok(()) };
        self.sort();
        let at = self.position(value)?;
        // An argument such as `random()` may leave with another value than it came with.
        if let Some(last) = self.values.len().checked_sub(1) {
            self.values.remove(at.min(last));
        }
        Ok(())
    }

    fn set_result(&mut self, call: &Arguments<'_>) {
        self.sort();
        let count = self.values.len();
        if count > 0 {
            call.return_real(self.values[(count - 1) / 2].midpoint(self.values[count / 2]));
        }
    }
}

fn number(value: ValueRef<'_>) -> Result<Option<f64>, SqliteError> {
    match value {
        ValueRef::Null => Ok(None),
        ValueRef::Integer(value) => Ok(Some(value as f64)),
        ValueRef::Real(value) => Ok(Some(value)),
        ValueRef::Text(_) | ValueRef::Blob(_) => {
            Err(SqliteError::in_sql("input to median() is not numeric"))
        }
    }
}
