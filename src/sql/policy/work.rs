//! Counts the work of our own SQL functions as steps of SQLite's virtual machine.
//!
//! A call is one step for SQLite, however long it takes. So a function charges what it is about to
//! do, and the budget of a write or the deadline of a read can end the statement before that. The
//! charges depend only on the arguments, and are part of feature level 4.

use crate::sqlite::{SqliteError, code};
use std::cell::Cell;
use std::ffi::c_int;

#[derive(Clone, Copy)]
struct Meter {
    steps_per_call: u64,
    must_stop: fn() -> bool,
    on_estimate: Option<fn(u64) -> bool>,
    /// Steps since the last call.
    steps: u64,
}

thread_local! {
    static METER: Cell<Option<Meter>> = const { Cell::new(None) };
}

/// From now on, `must_stop` is called after every so many steps that are charged on this thread.
pub fn start_metering(steps_per_call: u64, must_stop: fn() -> bool) {
    METER.set(Some(Meter { steps_per_call, must_stop, on_estimate: None, steps: 0 }));
}

/// Estimates of work go there instead of being charged. It returns true to end the statement.
pub(crate) fn send_estimates_to(on_estimate: fn(u64) -> bool) {
    METER.set(METER.get().map(|meter| Meter { on_estimate: Some(on_estimate), ..meter }));
}

pub fn stop_metering() {
    METER.set(None);
}

/// Charges work that takes about as long as so many steps.
///
/// # Errors
/// `SQLITE_INTERRUPT` if the statement must end.
pub fn charge(steps: usize) -> Result<(), SqliteError> {
    let Some(mut meter) = METER.get() else { return Ok(()) };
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
    match METER.get().and_then(|meter| meter.on_estimate) {
        Some(on_estimate) if is_estimate != 0 => on_estimate(steps.into()).into(),
        _ => charge(steps as usize).is_err().into(),
    }
}
