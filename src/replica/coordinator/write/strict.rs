//! What `-strict-requests` makes of a client's write: one transaction.

use ferrolite_base::command::{Request, Statement, strict};
use ferrolite_sql::language::split;
use ferrolite_sql::session::kind::Kind;

/// A request without a write stays as it is: VACUUM may not run in a transaction, and each read
/// has a result of its own. A lone write does need one, since `OR FAIL` would keep its first rows.
pub fn make_strict(request: &mut Request) {
    let is_write = |sql: &str| Kind::of(sql) == Kind::Write;
    // The first word spares most strings the search for their statements.
    let writes =
        |string: &Statement| is_write(&string.sql) || split::each(&string.sql).any(is_write);
    let needs_transaction = request.statements.iter().any(writes);
    if needs_transaction || request.statements.iter().any(|it| !it.parameters.is_empty()) {
        strict::add_header(request, needs_transaction);
    }
}
