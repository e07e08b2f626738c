//! A long log entry that is decoded once, so that its bytes can be freed before SQLite runs.

use super::item::Item;
use ferrolite_base::command::{Action, Command};
use ferrolite_base::sys::byte_budget::Charge;
use ferrolite_base::sys::long_writes::{self, LONG_BYTES};
use ferrolite_sqlite::Terminated;
use std::ffi::CStr;

#[derive(Debug)]
pub struct LongEntry {
    item: Terminated<Item>,
    /// The length of its encoding.
    pub(super) bytes: usize,
    _charge: Charge,
}

impl LongEntry {
    pub(super) fn new(command: Command, bytes: usize) -> LongEntry {
        let item = Terminated::new(Item::Command(command), long_strings);
        LongEntry { item, bytes, _charge: long_writes::count_applied(bytes) }
    }

    pub(super) fn item(&self) -> &Item {
        self.item.owner()
    }

    /// `None`: `sql` is not one of the long strings of this entry, or contains a NUL.
    pub(super) fn with_nul<'a>(&self, sql: &'a str) -> Option<&'a CStr> {
        self.item.with_nul(sql)
    }
}

fn long_strings(item: &mut Item) -> Vec<&mut String> {
    let Item::Command(command) = item else { return Vec::new() };
    let is_long = |sql: &&mut String| sql.len() > LONG_BYTES;
    match &mut command.action {
        Action::Execute(request) | Action::Request(request) | Action::Script(request) => {
            request.statements.iter_mut().map(|it| &mut it.sql).filter(is_long).collect()
        }
        Action::Batch(batch) => {
            batch.steps.iter_mut().map(|it| &mut it.statement.sql).filter(is_long).collect()
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::command::{Request, Statement};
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
