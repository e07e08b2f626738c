//! Counts the work of our own SQL functions as steps of SQLite's virtual machine.
//!
//! A call is one step for SQLite, however long it takes. So a function charges what it is about to
//! do, and the budget of a write or the deadline of a read can end the statement before that. The
//! charges depend only on the arguments, and are part of feature level 4.

use ferrolite_sqlite::scoped::Scoped;
use ferrolite_sqlite::{SqliteError, code};
use std::cell::RefCell;
use std::ffi::c_int;

#[derive(Clone, Copy)]
pub(crate) struct Meter {
    steps_per_call: u64,
    must_stop: fn() -> bool,
    on_estimate: Option<fn(u64) -> bool>,
    /// Steps since the last call.
    steps: u64,
}

thread_local! {
    static METER: RefCell<Option<Meter>> = const { RefCell::new(None) };
}

/// Has `must_stop` called after every so many steps that are charged on this thread. Estimates of
/// work go to `on_estimate` instead, if there is one. Both return true to end the statement.
pub(crate) fn scoped(
    steps_per_call: u64,
    must_stop: fn() -> bool,
    on_estimate: Option<fn(u64) -> bool>,
) -> Scoped<Option<Meter>> {
    Scoped::set(&METER, Some(Meter { steps_per_call, must_stop, on_estimate, steps: 0 }))
}

/// Charges work that takes about as long as so many steps.
///
/// # Errors
/// `SQLITE_INTERRUPT` if the statement must end.
pub fn charge(steps: usize) -> Result<(), SqliteError> {
    let Some(mut meter) = METER.with_borrow(|meter| *meter) else { return Ok(()) };
    meter.steps += steps as u64;
    while meter.steps >= meter.steps_per_call {
        meter.steps -= meter.steps_per_call;
        if (meter.must_stop)() {
            return Err(SqliteError::from_code(code::SQLITE_INTERRUPT));
        }
    }
    METER.set(Some(meter));
    Ok(())
}

/// [`charge`] for SQLite's own functions. 1 ends the statement.
pub(crate) extern "C" fn charge_for_sqlite(steps: u32, is_estimate: c_int) -> c_int {
    match METER.with_borrow(|meter| *meter).and_then(|meter| meter.on_estimate) {
        Some(on_estimate) if is_estimate != 0 => on_estimate(steps.into()).into(),
        _ => charge(steps as usize).is_err().into(),
    }
}
