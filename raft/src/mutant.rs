//! Deliberate faults in the replica and the log. They show that the simulator would find them.
//!
//! `mutant!("name")` marks a place where a fault can be switched on. In unit tests and with the
//! feature `mutants`, each thread can switch on one fault by name. Otherwise it is the literal
//! `false` and adds no code.

#[cfg(not(any(test, feature = "mutants")))]
macro_rules! mutant {
    ($name:literal) => {
        false
    };
}

#[cfg(any(test, feature = "mutants"))]
macro_rules! mutant {
    ($name:literal) => {
        $crate::mutant::is_on($name)
    };
}

#[cfg(any(test, feature = "mutants"))]
mod chosen {
    use std::cell::Cell;

    thread_local! {
        static CHOSEN: Cell<&'static str> = const { Cell::new("") };
    }

    /// Switches one fault on for this thread. The empty name switches it off.
    pub(crate) fn choose(name: &'static str) {
        CHOSEN.set(name);
    }

    pub(crate) fn is_on(name: &str) -> bool {
        CHOSEN.get() == name
    }
}

#[cfg(any(test, feature = "mutants"))]
pub(crate) use chosen::{choose, is_on};
