//! Counts the virtual-machine steps of a client's statement and ends it when its budget is used up.
//! Applier thread.
//!
//! A budget must run out at the same step on every node. So the count begins at 0 with each run of
//! a statement, also of a cached one. It counts only the steps of the statement itself. Virtual
//! tables run SQL of their own inside (FTS5 does for nearly everything), and how much depends on
//! what they remember from before. SQLite does not tell for which statement it calls the progress
//! handler, but the calls for inner statements come from deeper in the stack.
//!
//! Inner steps have a limit of their own, because they too can go on forever (a view behind an
//! external-content FTS5 table). Ordinary statements stay far below it. The limit is not exact: two
//! nodes may end such a statement some steps apart. Both then undo all of it and fail alike.
//! Only a statement that ends by itself between these two steps could have different results.
//!
//! The work of our own SQL functions counts as steps of the statement itself (`policy::work`).
//! Steps do not show how much a statement writes: `disk_limit` has the limit for that.

use crate::apply::limits::disk_limit::{self, Bytes, bytes_max};
use crate::apply::limits::{large, supervision};
use crate::fatal::Fatal;
use crate::policy::work;
use ferrolite_base::sys::cancel;
use ferrolite_sqlite::scoped::Scoped;
use ferrolite_sqlite::{Connection, Step};
use std::cell::{Cell, RefCell};
use std::sync::OnceLock;

/// Steps are counted in portions of this many.
pub const STEPS_PER_PORTION: u64 = 100;

/// The budget of a request without a limit, whose steps are counted all the same.
pub const UNLIMITED: u64 = 1 << 60;

/// Steps between two checks whether the client has gone.
const STEPS_PER_CHECK: u64 = 10_000;

/// Most steps of inner statements, for one statement of a client. Some minutes.
const INNER_STEPS_MAX: u64 = 10_000_000_000;

/// Most steps of a statement inside the transaction of a batch: a second or two. A statement that
/// takes longer is undone with its batch and runs alone. So a statement that exceeds its budget
/// does not run through all of it twice. The limit must be far above what ordinary statements need,
/// since those would run twice: 200,000 rows into a table with indexes take over ten million steps.
const BATCHED_STEPS_MAX: u64 = 100_000_000;
/// The same limit for all statements of an entry together. It is higher because, when the entry is
/// alone, each statement costs a commit.
const BATCHED_ENTRY_STEPS_MAX: u64 = 1_000_000_000;

/// The stack depth below `PreparedStatement::step_watched` at which SQLite calls the progress
/// handler for the statement itself.
static OWN_DEPTH: OnceLock<usize> = OnceLock::new();

/// What the running statement may still use.
struct Meter {
    steps_left: u64,
    /// The steps left for the statements that virtual tables run inside this one.
    inner_steps_left: u64,
    /// See [`Bytes::used_max`].
    bytes_used_max: u64,
    is_exceeded: bool,
    /// The statement belongs to a session. Only those run on a thread that has a client.
    is_session: bool,
}

impl Meter {
    fn has_client_gone(&self) -> bool {
        self.is_session && cancel::is_work_unwanted()
    }
}

thread_local! {
    static METER: RefCell<Option<Meter>> = const { RefCell::new(None) };
    /// The least and the greatest depth seen while measuring.
    static DEPTHS: Cell<(usize, usize)> = const { Cell::new((usize::MAX, 0)) };
}

/// Measures `OWN_DEPTH`, once for the process.
///
/// # Errors
/// The statement that measures the depth fails, or the depth is not always the same.
pub fn calibrate(connection: &Connection) -> Result<(), Fatal> {
    const SOME_STEPS: &str = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c WHERE n < 200) SELECT n FROM c WHERE n > 100";
    if OWN_DEPTH.get().is_some() {
        return Ok(());
    }
    let failed = |error| Fatal::sqlite("measuring a statement", &error);
    let mut statement = connection.prepare_internal(SOME_STEPS).map_err(failed)?;
    DEPTHS.set((usize::MAX, 0));
    connection.set_progress_handler(1, note_depth);
    let last = loop {
        match statement.step_watched() {
            Ok(Step::Row) => {}
            last => break last,
        }
    };
    connection.remove_progress_handler();
    last.map_err(failed)?;
    match DEPTHS.get() {
        (least, greatest) if least == greatest => {
            OWN_DEPTH.get_or_init(|| least);
            Ok(())
        }
        depths => Err(Fatal::new(format!(
            "SQLite calls back from changing depths {depths:?}: build with other options"
        ))),
    }
}

fn note_depth(depth: usize) -> bool {
    let (least, greatest) = DEPTHS.get();
    DEPTHS.set((least.min(depth), greatest.max(depth)));
    false
}

/// The limits of a statement that is about to run.
#[derive(Clone, Copy)]
pub struct Limit {
    steps: u64,
    inner_steps: u64,
    /// The disk limit of the whole entry.
    bytes: u64,
}

impl Limit {
    /// The limits in an entry with its own transactions. `steps` is what is left of the budget.
    pub fn alone(steps: u64, vm_steps_max: u64) -> Limit {
        let inner_steps = if vm_steps_max == UNLIMITED { UNLIMITED } else { INNER_STEPS_MAX };
        Limit { steps, inner_steps, bytes: bytes_max(vm_steps_max) }
    }

    /// For a statement inside the transaction of a batch. `used`: the steps of the entry so far. If
    /// this limit is exceeded, the entry is applied alone with the full one. There, `changes()` is
    /// 0 before each statement, so all nodes must decide alike. The bytes written would not do:
    /// they depend on what the page cache holds from earlier entries.
    pub fn in_batch(steps: u64, used: u64, vm_steps_max: u64) -> Limit {
        let most = BATCHED_STEPS_MAX.min(BATCHED_ENTRY_STEPS_MAX.saturating_sub(used));
        let bytes = bytes_max(vm_steps_max);
        Limit { steps: steps.min(most), inner_steps: BATCHED_STEPS_MAX, bytes }
    }

    /// Starts counting. `bytes` is the entry's disk usage so far. A session's statement also ends
    /// when its client has gone.
    pub fn begin(self, connection: &Connection, bytes: Bytes, is_session: bool) -> Metering {
        let meter = Meter {
            steps_left: self.steps,
            inner_steps_left: self.inner_steps,
            bytes_used_max: bytes.used_max(self.bytes),
            is_exceeded: false,
            is_session,
        };
        connection.set_progress_handler(STEPS_PER_PORTION as i32, |depth| {
            count(depth == *OWN_DEPTH.get().expect("measured when the database was opened"))
        });
        Metering {
            steps_max: self.steps,
            meter: Scoped::set(&METER, Some(meter)),
            _work: work::scoped(STEPS_PER_PORTION, || count(true), Some(estimate)),
        }
    }
}

/// A guard that counts steps until it is ended.
pub struct Metering {
    steps_max: u64,
    meter: Scoped<Option<Meter>>,
    _work: Scoped<Option<work::Meter>>,
}

/// What a statement has used of its [`Limit`].
#[derive(Default)]
pub struct Metered {
    pub steps: u64,
    /// The limit has ended the statement.
    pub is_exceeded: bool,
}

impl Metering {
    pub fn end(self, connection: &Connection) -> Metered {
        connection.remove_progress_handler();
        let meter = self.meter.take().expect("it was set at the beginning");
        Metered { steps: self.steps_max - meter.steps_left, is_exceeded: meter.is_exceeded }
    }
}

/// Whether the statement must end. Once it must, `exceeds` is not asked again.
fn must_end(exceeds: impl FnOnce(&mut Meter) -> bool) -> bool {
    METER.with_borrow_mut(|meter| {
        let Some(meter) = meter else { return false };
        meter.is_exceeded = meter.is_exceeded || exceeds(meter);
        meter.is_exceeded
    })
}

/// Counts a portion of steps. True ends the statement.
fn count(is_own: bool) -> bool {
    must_end(|meter| {
        let counter = if is_own { &mut meter.steps_left } else { &mut meter.inner_steps_left };
        let left = *counter;
        *counter = left.saturating_sub(STEPS_PER_PORTION);
        let is_unwanted = left % STEPS_PER_CHECK < STEPS_PER_PORTION && meter.has_client_gone();
        left < STEPS_PER_PORTION
            || disk_limit::passes(meter.bytes_used_max)
            || large::must_split()
            || is_unwanted
            || supervision::count(is_own)
    })
}

/// Counts work that may have taken so many steps. It brings the statement closer to being
/// cancellable, but uses no budget, because it may have taken far fewer. True ends the statement.
pub(in crate::apply) fn estimate(steps: u64) -> bool {
    must_end(|meter| meter.has_client_gone() || supervision::count_steps(steps))
}
