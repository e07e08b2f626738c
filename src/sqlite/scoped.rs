//! Gives a thread-local variable a value for as long as a guard lives.
//!
//! SQLite's callbacks find their state in such variables. `apply::entry_guard` and
//! `apply::statement::guard` own those that can affect the result of a write.

use std::cell::RefCell;
use std::marker::PhantomData;
use std::thread::LocalKey;

/// Dropping it restores the previous value, also after an early return or a panic.
#[must_use]
pub struct Scoped<T: 'static> {
    variable: &'static LocalKey<RefCell<T>>,
    previous: T,
    stays_on_thread: PhantomData<*const ()>,
}

impl<T> Scoped<T> {
    #[inline]
    pub fn set(variable: &'static LocalKey<RefCell<T>>, value: T) -> Scoped<T> {
        Scoped { variable, previous: variable.replace(value), stays_on_thread: PhantomData }
    }

    /// Takes out what the callbacks have made of the value.
    #[inline]
    pub fn take(&self) -> T
    where
        T: Default,
    {
        self.variable.take()
    }
}

impl<T> Drop for Scoped<T> {
    #[inline]
    fn drop(&mut self) {
        self.variable.with_borrow_mut(|value| std::mem::swap(value, &mut self.previous));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    thread_local! {
        static NUMBER: RefCell<u32> = const { RefCell::new(1) };
    }

    #[test]
    fn guards_nest_and_restore_the_value_after_a_panic() {
        let outer = Scoped::set(&NUMBER, 2);
        let panicked = std::panic::catch_unwind(|| {
            let _inner = Scoped::set(&NUMBER, 3);
            std::panic::panic_any(NUMBER.replace(4));
        });
        assert_eq!(panicked.unwrap_err().downcast_ref(), Some(&3_u32));
        assert_eq!(outer.take(), 2);
        drop(outer);
        assert_eq!(NUMBER.take(), 1);
    }
}
