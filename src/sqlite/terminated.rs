//! Strings that SQLite can read without a copy.
//!
//! SQLite needs a NUL behind its SQL, so each of these strings has one in its spare capacity.

use std::ffi::CStr;

/// A value that never changes again, so that its strings stay where they are.
#[derive(Debug)]
pub struct Terminated<T> {
    owner: T,
    /// The address and the length of each string that has a NUL behind it.
    places: Vec<(usize, usize)>,
}

impl<T> Terminated<T> {
    /// `strings` chooses the strings of `owner`. None of them may lie in a cell or behind a lock.
    pub fn new(mut owner: T, strings: fn(&mut T) -> Vec<&mut String>) -> Terminated<T> {
        let terminate = |sql: &mut String| {
            sql.reserve_exact(1);
            sql.push('\0');
            let address = sql.as_ptr().expose_provenance();
            sql.pop();
            (address, sql.len())
        };
        let places = strings(&mut owner).into_iter().map(terminate).collect();
        Terminated { owner, places }
    }

    pub fn owner(&self) -> &T {
        &self.owner
    }

    /// `None`: `sql` is not one of the chosen strings, or contains a NUL.
    pub fn with_nul<'a>(&self, sql: &'a str) -> Option<&'a CStr> {
        let place = (sql.as_ptr().addr(), sql.len());
        let (address, length) = *self.places.iter().find(|it| **it == place)?;
        let start = std::ptr::with_exposed_provenance::<u8>(address);
        // SAFETY: our string is alive at this address, so `sql` borrows it, and it stays unchanged
        // for 'a. `new` has written the byte behind it, and exposed a pointer that covers it.
        CStr::from_bytes_with_nul(unsafe { std::slice::from_raw_parts(start, length + 1) }).ok()
    }
}
