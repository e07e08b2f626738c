//! The rows that a write has returned, until a worker encodes them. They arrive on the applier or
//! a thread of the network, which must not wait for memory. So if too many are pending, they go to
//! a scratch file.

use super::spill::Spilled;
use ferrolite_base::command::{Outcome, StatementResult};
use ferrolite_base::sys::budget::{self, Lasting};
use ferrolite_base::sys::byte_budget::{ByteBudget, Charge};
use ferrolite_base::sys::held;
use ferrolite_sql::json::drop_rows;
use ferrolite_sql::limits::ROW_COPIES;
use std::path::Path;
use std::sync::{Arc, LazyLock};

/// Rows stay in memory up to this limit only if the disk does not take them.
static PENDING: LazyLock<Arc<ByteBudget>> =
    LazyLock::new(|| ByteBudget::new(budget::get().work_bytes() as u64));

/// Where such rows are.
#[derive(Default)]
#[must_use]
pub struct Returned {
    bytes: usize,
    _memory: Option<(Charge, Lasting)>,
    spilled: Option<Spilled>,
}

impl Returned {
    /// Counts the rows of `results`, or moves them to a file in `dir`.
    pub(in crate::coordinator) fn keep(dir: &Path, results: &mut Vec<StatementResult>) -> Returned {
        Returned::within(&PENDING, dir, results)
    }

    fn within(
        pending: &Arc<ByteBudget>,
        dir: &Path,
        results: &mut Vec<StatementResult>,
    ) -> Returned {
        let bytes = results.iter().map(StatementResult::row_bytes).sum();
        if bytes <= held::FREE_BYTES {
            return Returned::default();
        }
        let mut spilled = None;
        if pending.used() > 0 && pending.used() + bytes as u64 > pending.max() / 8 {
            let outcome = Outcome { results: std::mem::take(results), ..Outcome::default() };
            spilled = Spilled::new(dir, &outcome.encode()).ok();
            *results = outcome.results;
        }
        let charge = if spilled.is_none() { pending.admit(bytes) } else { None };
        if charge.is_none() {
            // The client also gets these errors if the disk needs the file's space meanwhile.
            drop_rows(results);
        }
        Returned { bytes, _memory: charge.map(|it| (it, Lasting::of(bytes))), spilled }
    }

    /// Gives `results` their rows back. It waits for memory, so a worker must call it.
    pub fn restore(&self, results: &mut Vec<StatementResult>) {
        let Some(spilled) = &self.spilled else { return };
        held::reserve_due(ROW_COPIES * self.bytes);
        if let Some(outcome) = spilled.bytes().ok().and_then(|it| Outcome::decode(&it).ok()) {
            *results = outcome.results;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::command::{Column, Value};

    fn results() -> Vec<StatementResult> {
        let columns = vec![Column { name: "a".to_owned(), decl_type: String::new() }];
        let rows = vec![vec![Value::Blob(vec![7; 10_000])]];
        vec![StatementResult::Rows { columns, rows, time: 0.5 }]
    }

    #[test]
    fn pending_rows_wait_on_disk_and_are_dropped_only_if_disk_and_memory_are_full() {
        let pending = ByteBudget::new(25_000);
        let keep = |dir: &Path| {
            let mut kept = results();
            (Returned::within(&pending, dir, &mut kept), kept)
        };
        let dir = std::env::temp_dir();
        let first = keep(&dir);
        let used = pending.used();
        assert!(first.1 == results() && used > 10_000);
        let (spilled, mut rest) = keep(&dir);
        assert_eq!((rest[0].row_bytes(), pending.used()), (0, used));
        spilled.restore(&mut rest);
        assert_eq!(rest, results());

        let no_disk = Path::new("/dev/null/missing");
        let (second, third) = (keep(no_disk), keep(no_disk));
        assert!(second.1 == results() && third.1[0].is_error());
        drop((first, second));
        assert_eq!(pending.used(), 0);
    }
}
