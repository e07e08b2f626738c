//! Counts the memory of a read connection that the shares of the caches do not cover.

use ferrolite_base::sys::byte_budget::{ByteBudget, Charge};
use ferrolite_sqlite::schema_copies;
use std::sync::Arc;

/// What a connection takes besides its schema and its statements, with the least page cache.
const OWN_BYTES: usize = 160 * 1024;

pub(super) struct Footprint {
    /// Only a few connections have full caches, and only their schemas count.
    has_full_cache: bool,
    charge: Charge,
    /// A number that changes with the schema, and the size of that schema.
    schema: Option<(i32, usize)>,
}

impl Footprint {
    pub fn new(account: &Arc<ByteBudget>, has_full_cache: bool) -> Footprint {
        Footprint { has_full_cache, charge: Charge::none(account), schema: None }
    }

    /// `schema_bytes` is slow, and is called only for a new `version`.
    pub fn count(
        &mut self,
        version: i32,
        schema_bytes: impl FnOnce() -> usize,
        connections: usize,
        statement_bytes: usize,
    ) {
        let known = self.schema.filter(|it| it.0 == version).map(|it| it.1);
        let schema_bytes = known.unwrap_or_else(schema_bytes);
        if known.is_none() {
            schema_copies::note(schema_bytes);
        }
        self.schema = Some((version, schema_bytes));
        let rest = if self.has_full_cache { 0 } else { connections * OWN_BYTES + statement_bytes };
        // The allocator adds about half to the small blocks of a schema.
        self.charge.record(connections * (schema_bytes / 2 * 3) + rest);
    }
}
