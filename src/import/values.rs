//! The values of a batch, in two allocations. One for each text would be made on the thread that
//! reads, and freed on the one that writes, which makes both wait for the allocator.

use ferrolite_base::command::{Value, ValueRef};
use std::ops::Range;

/// A batch ends after a few megabytes and one row, so its positions are far below 4 GiB.
enum Slot {
    Null,
    Integer(i64),
    Real(f64),
    Text(Range<u32>),
    Blob(Range<u32>),
}

pub struct Values {
    slots: Vec<Slot>,
    bytes: Vec<u8>,
}

impl Values {
    pub fn with_capacity(count: usize) -> Values {
        Values { slots: Vec::with_capacity(count), bytes: Vec::new() }
    }

    pub fn len(&self) -> usize {
        self.slots.len()
    }

    #[inline]
    pub fn push(&mut self, value: Value) {
        let slot = match value {
            Value::Null => Slot::Null,
            Value::Integer(integer) => Slot::Integer(integer),
            Value::Real(real) => Slot::Real(real),
            Value::Text(text) => Slot::Text(self.append(&text)),
            Value::Blob(blob) => Slot::Blob(self.append(&blob)),
        };
        self.slots.push(slot);
    }

    fn append(&mut self, bytes: &[u8]) -> Range<u32> {
        let start = self.bytes.len() as u32;
        self.bytes.extend_from_slice(bytes);
        start..self.bytes.len() as u32
    }

    pub fn chunks(&self, count: usize) -> impl Iterator<Item = Vec<ValueRef<'_>>> {
        let bytes = |range: &Range<u32>| &self.bytes[range.start as usize..range.end as usize];
        let value = move |slot: &Slot| match slot {
            Slot::Null => ValueRef::Null,
            Slot::Integer(integer) => ValueRef::Integer(*integer),
            Slot::Real(real) => ValueRef::Real(*real),
            Slot::Text(range) => ValueRef::Text(bytes(range)),
            Slot::Blob(range) => ValueRef::Blob(bytes(range)),
        };
        self.slots.chunks(count).map(move |slots| slots.iter().map(value).collect())
    }
}
