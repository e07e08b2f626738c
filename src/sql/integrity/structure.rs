//! The integrity check of a running node, which must end when the node stops or gets another
//! database.

use crate::backup::MayGoOn;
use crate::fatal::Fatal;
use crate::snapshot;
use ferrolite_base::sys::machine::threads::give_way;
use std::cell::RefCell;
use std::path::Path;

/// Steps of SQLite between two chances to give way or to end.
const STEPS_PER_CHECK: i32 = 1000;

thread_local! {
    static MAY_GO_ON: RefCell<Option<MayGoOn>> = const { RefCell::new(None) };
}

/// Checks tables and indexes. It leaves out the checks that virtual tables make of themselves:
/// clients can make those fail with SQL, on every replica alike.
pub fn check_structure(path: &Path, may_go_on: MayGoOn) -> Result<(), Fatal> {
    let (connection, _) = snapshot::pin(path)?;
    connection.drop_modules();
    connection.set_progress_handler(STEPS_PER_CHECK, |_| {
        give_way();
        MAY_GO_ON.with_borrow(|it| it.as_ref().is_some_and(|may_go_on| may_go_on().is_err()))
    });
    MAY_GO_ON.set(Some(may_go_on));
    let found = connection
        .execute(super::IGNORE_CONSTRAINTS)
        .and_then(|()| connection.query_texts("PRAGMA integrity_check(1)"));
    MAY_GO_ON.set(None);
    match found.map_err(|error| Fatal::sqlite("checking it", &error))?.join("; ").as_str() {
        "ok" => Ok(()),
        flaw => Err(Fatal::damaged(flaw)),
    }
}
