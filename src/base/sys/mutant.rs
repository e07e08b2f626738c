//! Deliberate faults, which show that the simulator would find them (`sim::mutants`).
//!
//! `mutant!("name")` marks where a fault can be switched on. Without the feature `testing` it
//! is `false` and adds no code. A campaign with real processes names one in `FERROLITE_MUTANT`.

#[cfg(not(any(test, feature = "testing")))]
#[macro_export]
macro_rules! mutant {
    ($name:literal) => {
        false
    };
}

#[cfg(any(test, feature = "testing"))]
#[macro_export]
macro_rules! mutant {
    ($name:literal) => {
        $crate::sys::mutant::CHOSEN.get() == $name
    };
}

pub use mutant;

#[cfg(any(test, feature = "testing"))]
static OF_PROCESS: std::sync::LazyLock<String> =
    std::sync::LazyLock::new(|| std::env::var("FERROLITE_MUTANT").unwrap_or_default());

#[cfg(any(test, feature = "testing"))]
thread_local! {
    /// The fault that is on for this thread.
    pub static CHOSEN: std::cell::Cell<&'static str> = std::cell::Cell::new(&OF_PROCESS);
}
