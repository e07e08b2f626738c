//! The aggregate and window functions `bit_and`, `bit_or`, `bit_xor` and `any_value`.

use crate::policy::work;
use ferrolite_base::command::{Value, ValueRef};
use ferrolite_sqlite::memory::MemoryCharge;
use ferrolite_sqlite::{Aggregate, Arguments, SqliteError};

const STEPS_PER_INTEGER: usize = 4;
const COPIED_BYTES_PER_STEP: usize = 64;

pub const AND: u8 = 0;
pub const OR: u8 = 1;
pub const XOR: u8 = 2;

/// Counts how often each bit is set, so that a value can leave a window.
pub struct Bits<const OPERATION: u8> {
    count: i64,
    set: [i64; 64],
}

impl<const OPERATION: u8> Default for Bits<OPERATION> {
    fn default() -> Self {
        Bits { count: 0, set: [0; 64] }
    }
}

impl<const OPERATION: u8> Bits<OPERATION> {
    fn change(&mut self, value: ValueRef<'_>, by: i64) -> Result<(), SqliteError> {
        let value = match value {
            ValueRef::Null => return Ok(()),
            ValueRef::Integer(value) => value,
            _ => return Err(SqliteError::in_sql("input to a bitwise aggregate is not an integer")),
        };
        work::charge(STEPS_PER_INTEGER)?;
        self.count += by;
        self.set.iter_mut().zip(0..).for_each(|(set, bit)| *set += by * ((value >> bit) & 1));
        Ok(())
    }
}

impl<const OPERATION: u8> Aggregate for Bits<OPERATION> {
    fn add(&mut self, value: ValueRef<'_>) -> Result<(), SqliteError> {
        self.change(value, 1)
    }

    fn remove(&mut self, value: ValueRef<'_>) -> Result<(), SqliteError> {
        self.change(value, -1)
    }

    fn set_result(&mut self, call: &Arguments<'_>) {
        let bit = |set: i64| match OPERATION {
            AND => set == self.count,
            OR => set > 0,
            _ => set % 2 != 0,
        };
        if self.count > 0 {
            let bits = self.set.iter().rev();
            call.return_integer(bits.fold(0, |all, set| (all << 1) | i64::from(bit(*set))));
        }
    }
}

/// The first value that is not NULL, as in PostgreSQL and Django. When that has left a window, it
/// is the newest, which is the last to leave.
#[derive(Default)]
pub struct AnyValue {
    count: i64,
    first: Option<(Value, MemoryCharge)>,
    newest: Option<(Value, MemoryCharge)>,
}

impl Aggregate for AnyValue {
    fn add(&mut self, value: ValueRef<'_>) -> Result<(), SqliteError> {
        let (bytes, value) = match value {
            ValueRef::Null => return Ok(()),
            ValueRef::Integer(value) => (0, Value::Integer(value)),
            ValueRef::Real(value) => (0, Value::Real(value)),
            ValueRef::Text(bytes) => (bytes.len(), Value::Text(bytes.to_vec())),
            ValueRef::Blob(bytes) => (bytes.len(), Value::Blob(bytes.to_vec())),
        };
        work::charge(bytes / COPIED_BYTES_PER_STEP)?;
        let mut memory = MemoryCharge::default();
        memory.add(bytes)?;
        let place = if self.count == 0 { &mut self.first } else { &mut self.newest };
        *place = Some((value, memory));
        self.count += 1;
        Ok(())
    }

    fn remove(&mut self, value: ValueRef<'_>) -> Result<(), SqliteError> {
        if !matches!(value, ValueRef::Null) {
            self.count -= 1;
            self.first = None;
        }
        Ok(())
    }

    fn set_result(&mut self, call: &Arguments<'_>) {
        if let Some((value, _)) = self.first.as_ref().or(self.newest.as_ref())
            && self.count > 0
        {
            call.return_value(value.as_ref());
        }
    }
}
