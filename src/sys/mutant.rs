//! Deliberate faults, which show that the simulator would find them (`sim::mutants`).
//!
//! `mutant!("name")` marks where a fault can be switched on. Outside of the library's own tests it
//! is `false` and adds no code.

#[cfg(not(test))]
macro_rules! mutant {
    ($name:literal) => {
        false
    };
}

#[cfg(test)]
macro_rules! mutant {
    ($name:literal) => {
        $crate::sys::mutant::CHOSEN.get() == $name
    };
}

pub(crate) use mutant;

#[cfg(test)]
thread_local! {
    /// The fault that is on for this thread.
    pub(crate) static CHOSEN: std::cell::Cell<&'static str> = const { std::cell::Cell::new("") };
}
