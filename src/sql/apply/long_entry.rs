//! A long log entry that is decoded once, so that its bytes can be freed before SQLite runs.
//!
//! SQLite needs a NUL behind its SQL. So that this takes no copy either, each long string has one
//! in its spare capacity.

use super::item::Item;
use ferrolite_base::command::{Action, Command, Statement};
use ferrolite_base::sys::byte_budget::Charge;
use ferrolite_base::sys::long_writes::{self, LONG_BYTES};
use std::ffi::CStr;

#[derive(Debug)]
pub struct LongEntry {
    /// It never changes, so its strings stay where they are.
    item: Item,
    /// The length of its encoding.
    pub(super) bytes: usize,
    /// The address and the length of each string that has a NUL behind it.
    terminated: Vec<(usize, usize)>,
    _charge: Charge,
}

impl LongEntry {
    pub(super) fn new(mut command: Command, bytes: usize) -> LongEntry {
        let terminated = match &mut command.action {
            Action::Execute(request) | Action::Request(request) | Action::Script(request) => {
                request.statements.iter_mut().filter_map(terminate).collect()
            }
            Action::Batch(batch) => {
                batch.steps.iter_mut().filter_map(|it| terminate(&mut it.statement)).collect()
            }
            _ => Vec::new(),
        };
        let _charge = long_writes::count_applied(bytes);
        LongEntry { item: Item::Command(command), bytes, terminated, _charge }
    }

    pub(super) fn item(&self) -> &Item {
        &self.item
    }

    /// `None`: `sql` is not one of the long strings of this entry, or contains a NUL.
    pub(super) fn with_nul<'a>(&self, sql: &'a str) -> Option<&'a CStr> {
        let place = (sql.as_ptr().addr(), sql.len());
        let (address, length) = *self.terminated.iter().find(|it| **it == place)?;
        let start = std::ptr::with_exposed_provenance::<u8>(address);
        // SAFETY: our string is alive at this address, so `sql` borrows it, and it stays unchanged
        // for 'a. `terminate` has written the byte behind it, and exposed a pointer that covers it.
        CStr::from_bytes_with_nul(unsafe { std::slice::from_raw_parts(start, length + 1) }).ok()
    }
}

fn terminate(Statement { sql, .. }: &mut Statement) -> Option<(usize, usize)> {
    if sql.len() <= LONG_BYTES {
        return None;
    }
    sql.reserve_exact(1);
    sql.push('\0');
    let address = sql.as_ptr().expose_provenance();
    sql.pop();
    Some((address, sql.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::command::Request;
    use std::sync::Arc;

    #[test]
    fn a_long_entry_lets_go_of_its_bytes_and_gives_sqlite_its_own_strings() {
        let long = "x".repeat(LONG_BYTES + 1);
        let texts = [long.clone(), format!("{long}\0y"), "short".to_owned()];
        let statements = texts.map(|sql| Statement { sql, parameters: Vec::new() }).to_vec();
        let action = Action::Execute(Request { statements, ..Request::default() });
        let payload: Arc<[u8]> = Command::encode_unstamped(&action, None).into();
        let Item::Long(entry) = Item::Encoded(Arc::clone(&payload)).unpacked() else {
            panic!("it stays encoded")
        };
        assert_eq!((Arc::strong_count(&payload), entry.bytes), (1, payload.len()));
        let decoded = &entry.item().command().unwrap().action;
        assert!(*decoded == action);
        let sql = |at: usize| decoded.request().unwrap().statements[at].sql.as_str();
        let first = entry.with_nul(sql(0)).unwrap().to_bytes();
        assert!(first == long.as_bytes() && first.as_ptr() == sql(0).as_ptr());
        for other in [sql(1), sql(2), &sql(0)[1..], &sql(0)[..LONG_BYTES], long.as_str()] {
            assert!(entry.with_nul(other).is_none());
        }
    }
}
