//! Finds the tables that a view reads. SQLite reports them while it compiles a SELECT from the
//! view.

use crate::language::quote::identifier;
use ferrolite_sqlite::{AuthRequest, AuthResponse, Connection, code};
use std::cell::RefCell;
use std::collections::BTreeSet;

thread_local! {
    static READ: RefCell<BTreeSet<String>> = const { RefCell::new(BTreeSet::new()) };
}

fn note(request: &AuthRequest<'_>) -> AuthResponse {
    if request.action == code::SQLITE_READ
        && let Some(table) = request.first
    {
        READ.with_borrow_mut(|read| read.insert(table.to_owned()));
    }
    AuthResponse::Allow
}

/// The names of the tables and views that `view` reads. The view itself may be among them. `None`:
/// it cannot be compiled. After this call, the connection continues to record what it compiles.
/// That does no harm.
pub(super) fn of_view(connection: &Connection, view: &str) -> Option<BTreeSet<String>> {
    READ.take();
    connection.set_authorizer(note);
    connection.authorize_all_reads();
    let compiled = connection.prepare(&format!("SELECT * FROM main.{}", identifier(view)));
    let read = READ.take();
    compiled.is_ok().then_some(read)
}
