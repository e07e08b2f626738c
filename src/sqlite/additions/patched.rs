//! What `patches/` and `additions.c` add to a connection: switches that make its results
//! reproducible, and facts about what a statement has done, so that no caller has to guess.

use crate::{Connection, PreparedStatement, SqliteError};
use rusqlite::ffi::{sqlite3, sqlite3_stmt};
use std::ffi::{c_char, c_int};

unsafe extern "C" {
    fn ferrolite_authorize_all(db: *mut sqlite3);
    fn ferrolite_keep_plans(db: *mut sqlite3);
    pub(crate) fn ferrolite_clear_bindings(statement: *mut sqlite3_stmt) -> c_int;
    pub(crate) fn ferrolite_clear_kept(statement: *mut sqlite3_stmt);
    pub(crate) fn ferrolite_parameter_names(of: *mut sqlite3_stmt, names: *mut *const c_char);
    fn ferrolite_set_random(db: *mut sqlite3, random: extern "C" fn() -> u64);
    fn ferrolite_set_charge(db: *mut sqlite3, charge: extern "C" fn(u32, c_int) -> c_int);
    fn ferrolite_flags(db: *mut sqlite3) -> u64;
    fn ferrolite_switch_foreign_keys(db: *mut sqlite3, on: c_int);
    fn ferrolite_page_writes(db: *mut sqlite3) -> u32;
    pub(crate) fn ferrolite_changed_pages(db: *mut sqlite3) -> u32;
    fn ferrolite_writes_virtual(db: *mut sqlite3) -> c_int;
    fn ferrolite_runs_write(db: *mut sqlite3) -> c_int;
    fn ferrolite_take_command(db: *mut sqlite3) -> c_int;
    fn ferrolite_forget_violations(db: *mut sqlite3);
    fn ferrolite_is_temporary_page_changed(db: *mut sqlite3, page: u32) -> c_int;
    fn ferrolite_reparse_temporary(db: *mut sqlite3);
    fn ferrolite_preserve_statistics(db: *mut sqlite3, is_on: c_int);
    fn ferrolite_check_plan(statement: *mut sqlite3_stmt) -> c_int;
    fn ferrolite_replan(statement: *mut sqlite3_stmt) -> c_int;
    fn ferrolite_aftermath(statement: *mut sqlite3_stmt) -> c_int;
    fn ferrolite_does_nothing(statement: *mut sqlite3_stmt) -> c_int;
    fn ferrolite_counts_changes(statement: *mut sqlite3_stmt) -> c_int;
    fn sqlite3_expired(statement: *mut sqlite3_stmt) -> c_int;
}

/// What SQLite has done with the writes of a statement that has failed inside a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aftermath {
    /// It has rolled the statement or the whole transaction back.
    Undone,
    /// It keeps them on purpose: `OR FAIL`, `RAISE(FAIL)`.
    Kept,
    /// It had not foreseen the error, and has no statement journal with which to undo them.
    Unjournaled,
}

impl Connection {
    /// The authorizer also hears of tables and columns that only USING or NATURAL reads.
    pub fn authorize_all_reads(&self) {
        // SAFETY: `db` is open.
        unsafe { ferrolite_authorize_all(self.db) }
    }

    /// SQLite compiles `LIMIT ?` and `column = ?` again for each execution. With this it does so
    /// only for a value that can change the plan. Only for readers: statements then keep integers.
    pub fn keep_plans(&self) {
        // SAFETY: `db` is open.
        unsafe { ferrolite_keep_plans(self.db) }
    }

    /// Takes random rowids from `random`. These no longer depend on chance, PRAGMAs or earlier
    /// statements: generated column names, FTS5's counters, and how the schema is read.
    pub fn make_reproducible(&self, random: extern "C" fn() -> u64) {
        // SAFETY: `db` is open.
        unsafe { ferrolite_set_random(self.db, random) }
    }

    /// Calls, comparisons and concatenations of large values count as further steps. Functions that
    /// can take quadratic time also report while they run: LIKE, GLOB, `instr`, `replace`, `trim`,
    /// `unhex`, `json_patch` and FTS5's `snippet`. The statement fails unless `charge` returns 0.
    /// Its second argument says that the steps are only an estimate.
    pub fn meter_functions(&self, charge: extern "C" fn(u32, c_int) -> c_int) {
        // SAFETY: `db` is open.
        unsafe { ferrolite_set_charge(self.db, charge) }
    }

    /// The PRAGMAs and options under which a statement would be compiled now.
    pub fn flags(&self) -> u64 {
        // SAFETY: `db` is open.
        unsafe { ferrolite_flags(self.db) }
    }

    /// As [`Connection::set_foreign_keys`], but only the writes of SQLite's virtual tables expire.
    /// All other statements keep the setting with which they were compiled.
    pub fn switch_foreign_keys(&self, on: bool) {
        // SAFETY: `db` is open.
        unsafe { ferrolite_switch_foreign_keys(self.db, on.into()) }
    }

    /// A number that changes whenever a page of `main` or `temp` does.
    pub fn page_writes(&self) -> u32 {
        // SAFETY: `db` is open.
        unsafe { ferrolite_page_writes(self.db) }
    }

    /// A virtual table takes part in the open transaction, and may hold unwritten data.
    pub fn writes_virtual(&self) -> bool {
        // SAFETY: `db` is open.
        unsafe { ferrolite_writes_virtual(self.db) != 0 }
    }

    /// A statement that writes is running.
    pub fn runs_write(&self) -> bool {
        // SAFETY: `db` is open.
        unsafe { ferrolite_runs_write(self.db) != 0 }
    }

    /// Whether a full-text table has got a command, such as a new option, since the last call.
    pub fn take_full_text_command(&self) -> bool {
        // SAFETY: `db` is open.
        unsafe { ferrolite_take_command(self.db) != 0 }
    }

    /// Clears SQLite's count of deferred violations, for a caller that has checked the rows.
    pub fn forget_violations(&self) {
        // SAFETY: `db` is open.
        unsafe { ferrolite_forget_violations(self.db) }
    }

    /// Call it after `sqlite_dbpage` has filled an empty `temp`. SQLite remembers that the
    /// catalogue on its first page had no rows.
    pub fn reparse_temporary(&self) {
        // SAFETY: `db` is open.
        unsafe { ferrolite_reparse_temporary(self.db) }
    }

    /// While this is on, `PRAGMA optimize` treats analysed tables as `statistics.c` describes.
    pub fn preserve_statistics(&self, is_on: bool) {
        // SAFETY: `db` is open.
        unsafe { ferrolite_preserve_statistics(self.db, is_on.into()) }
    }

    /// Whether the open transaction has added or changed this page of `temp`.
    pub fn is_temporary_page_changed(&self, page: u32) -> bool {
        // SAFETY: `db` is open.
        unsafe { ferrolite_is_temporary_page_changed(self.db, page) != 0 }
    }
}

impl PreparedStatement {
    /// Whether the plan is the one for the bound values (`plans.c`). After the first call the plan
    /// may rely on values, so call it before every run, and [replan](Self::replan) if it says no.
    pub fn check_plan(&mut self) -> bool {
        // SAFETY: the statement is open.
        unsafe { ferrolite_check_plan(self.raw()) != 0 }
    }

    /// Compiles a statement that is not running again. Its bindings stay.
    pub fn replan(&mut self) -> Result<(), SqliteError> {
        // SAFETY: the statement is open.
        self.check(unsafe { ferrolite_replan(self.raw()) })
    }

    /// Call it after a step has failed, before the reset.
    pub fn aftermath(&self) -> Aftermath {
        // SAFETY: the statement is open.
        match unsafe { ferrolite_aftermath(self.raw()) } {
            0 => Aftermath::Undone,
            1 => Aftermath::Kept,
            _ => Aftermath::Unjournaled,
        }
    }

    /// Its program only checks the version of the schema.
    pub fn does_nothing(&self) -> bool {
        // SAFETY: the statement is open.
        unsafe { ferrolite_does_nothing(self.raw()) != 0 }
    }

    /// It sets `changes()`. So does a DROP TABLE that deletes rows for their foreign keys.
    pub fn counts_changes(&self) -> bool {
        // SAFETY: the statement is open.
        unsafe { ferrolite_counts_changes(self.raw()) != 0 }
    }

    /// SQLite would compile it again at its next step.
    pub fn is_expired(&self) -> bool {
        // SAFETY: the statement is open.
        unsafe { sqlite3_expired(self.raw()) != 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Access, Limit, Step};
    use ferrolite_base::command::ValueRef;
    use ferrolite_base::sys::testing::Scratch;

    #[test]
    fn a_statement_is_compiled_again_only_for_values_that_can_change_its_plan() {
        let connection = Connection::in_memory().unwrap();
        let sql = "CREATE TABLE t AS
                   WITH s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT 5000)
                   SELECT n, n % 500 AS even, n % 500 AS plain, max(n - 4900, 2) AS skewed FROM s;
                   CREATE INDEX a ON t(even, n); CREATE INDEX b ON t(skewed); ANALYZE";
        connection.execute(sql).unwrap();
        connection.keep_plans();
        for (column, first, rows, compiled) in [
            ("even", 2, [10, 10], 0),
            ("plain", 2, [10, 10], 0),
            ("plain", 1, [10, 10], 2),
            ("plain", 0, [10, 10], 1),
            ("skewed", 2, [4902, 1], 2),
        ] {
            let sql = format!("SELECT n FROM t WHERE {column} = ? ORDER BY n");
            let mut statement = connection.prepare_internal(&sql).unwrap();
            for (value, rows) in (first..).zip(rows) {
                statement.bind(1, ValueRef::Integer(value)).unwrap();
                assert_eq!((0..).find(|_| statement.step() != Ok(Step::Row)), Some(rows));
                statement.reset();
                statement.clear_bindings();
            }
            assert_eq!(statement.times_reprepared(), compiled, "{column} from {first}");
            assert_eq!(statement.step(), Ok(Step::Done), "the parameter is NULL");
        }
    }

    #[test]
    fn a_snippet_needs_no_search() {
        let connection = Connection::in_memory().unwrap();
        connection
            .execute("CREATE VIRTUAL TABLE f USING fts5(a); INSERT INTO f VALUES ('x y')")
            .unwrap();
        let sql = "SELECT snippet(f, 0, '[', ']', '', 5) FROM f";
        assert_eq!(connection.query_texts(sql).unwrap(), ["x y"]);
    }

    #[test]
    fn a_read_only_connection_knows_triggers() {
        let scratch = Scratch::new();
        let open = |access| Connection::open(&scratch.file(), access, None).unwrap();
        let sql = "CREATE VIEW v AS SELECT 1;
                   CREATE TRIGGER t INSTEAD OF DELETE ON v BEGIN SELECT 1; END";
        open(Access::ReadWrite).execute(sql).unwrap();
        assert!(open(Access::ReadOnly).prepare("DELETE FROM v").is_ok());
    }

    #[test]
    fn a_write_that_fails_after_its_first_returned_row_is_undone() {
        let connection = Connection::in_memory().unwrap();
        connection.execute("CREATE TABLE t(a UNIQUE); BEGIN").unwrap();
        let sql = "INSERT INTO t VALUES (1), (2) RETURNING printf('%.*c', a * 9000, 'x')";
        let mut insert = connection.prepare_internal(sql).unwrap();
        assert_eq!(insert.step(), Ok(Step::Row));
        connection.set_limit(Limit::Length, 100);
        assert!(insert.step().is_err() && insert.aftermath() == Aftermath::Undone);
        insert.reset();
        assert_eq!(connection.query_integer("SELECT count(*) FROM t"), Ok(Some(0)));
    }

    #[test]
    fn a_list_of_values_keeps_the_place_of_nulls() {
        let connection = Connection::in_memory().unwrap();
        let sql = "CREATE TABLE t AS
                   WITH s(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM s LIMIT 4000)
                   SELECT n / 4 AS k, n % 4 / 2 AS a, nullif(n % 2, 0) AS b FROM s;
                   CREATE INDEX i ON t(k, a, b); ANALYZE";
        connection.execute(sql).unwrap();
        let sql = "SELECT a || quote(b) FROM t WHERE k = 1 AND a IN (0, 1, 2, 3)
                   ORDER BY a, b NULLS LAST";
        assert_eq!(connection.query_texts(sql).unwrap(), ["01", "0NULL", "11", "1NULL"]);
    }
}
