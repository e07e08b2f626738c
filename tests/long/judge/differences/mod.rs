//! What a call must answer: the results of a new connection of stock SQLite in its defensive mode,
//! with these deliberate differences. The code refers to them by their numbers.
//!
//! 1. **Unpredictable values.** Random numbers, the time, `rootpage`, EXPLAIN, PRAGMAs that
//!    describe the node, and the rowids after the largest one or after a concurrent transaction.
//!    `PRAGMA optimize` considers all tables. `optimize()` in a query fails on a read connection,
//!    and EXPLAIN compiles no foreign keys there and accepts indexes on shadow tables.
//! 2. **Counters.** What a full-text table writes for a commit or savepoint moves SQLite's, and
//!    ours less often. `total_changes()` begins at 0 in each transaction or batch of a stream.
//!    The counters in a request's result describe their own statement, or are 0.
//! 3. **The schema** is read again, and virtual tables are connected again, after each transaction
//!    and after DDL that fails. Virtual tables are connected before DDL. A batch is one transaction.
//!    A second `optimize()` in a transaction fails only on a table that has stayed connected.
//! 4. **Refusals.** ATTACH, tables that describe the node in a write, indexes on shadow tables, and
//!    in a request a PRAGMA that would have no effect. A request runs nothing that may rely on a
//!    refused statement. A COMMIT fails if a deferred violation remains, even where SQLite lets the
//!    removal of an old orphan offset one that `defer_foreign_keys` has deferred.
//! 5. **A request cannot react to an error.** If one ends its transaction, the rest of that does
//!    not run, and earlier results say that they were undone. So do those of an open transaction.
//!    The rest fails in a session too, unless its SQL asked for the rollback. A ROLLBACK may follow
//!    the failed COMMIT of such a transaction. `SQLITE_BUSY`, as from `optimize()` in a write, ends
//!    a transaction too, and in a request any error does. In `/db/transactions`, no
//!    COMMIT runs after an error in the same request. If that request ends the transaction, the
//!    results before its last error say so. A first `PRAGMA foreign_keys` precedes the BEGIN.
//! 6. **An atomic request** takes BEGIN as a savepoint, and stops at an error unless it only reads.
//!    Without `?transaction`, each other statement then has an error that quotes the cause, and
//!    `PRAGMA foreign_keys` checks the keys and has an effect outside of the client's transactions.
//! 7. **Temporary objects** end with their request, transaction or batch. That end is refused if
//!    one of them still hides a table or fires on it, or if a request has only just made its first.
//!    It is also refused for any trigger, and for a table with rows.
//!    A transaction that outlasts its batch is no part of it. If an error has left it open, and the
//!    batch has older temporary objects, it is rolled back as in (5).
//! 8. **DROP TABLE** never changes the rows of another table. Its
//!    transaction commits only without new orphans, and without any if it had violated a foreign
//!    key before. An old orphan whose own key has changed may count as new.
//! 9. **A bug of SQLite** can corrupt an FTS5 table that has `secure-delete`. We have patched
//!    it, so such a table is only verified (`reads`).
//! 10. **A load** goes on after an insert or a DROP TABLE that fails a foreign key.
//!     `durability::load_keys` checks what it then accepts. It fails if it ends with ROLLBACK.
//!     It is one transaction as in (6), and checks the keys around each of its own.
//!     Only a VACUUM at its end runs. It postpones the keys where an ON DELETE action could reach a
//!     table that it has filled.
//! 11. **Errors are repeated.** That of a whole request also stands in each result. A queued write
//!     has results only if one is an error, and fails as a whole if all are.

mod request;
mod session;

use crate::judge::answer::{Answer, Done};
use crate::judge::content::Part;
use crate::judge::program::{Call, Program, Route, starts_with_any};
use crate::judge::stock::Stock;
use request::Request;
use session::Session;
use std::path::Path;

/// (10) Whether this call may go on where SQLite fails with this answer.
pub fn postpones_keys(call: &Call, expected: &[Answer]) -> bool {
    let errors = [
        "FOREIGN KEY constraint failed",
        "foreign key mismatch",
        "no such table: main.",
        "no such table: temp.",
    ];
    call.route == Route::Load
        && call.statements().any(|sql| starts_with_any(sql, &["INSERT", "REPLACE", "DROP TABLE"]))
        && expected.iter().any(|it| errors.iter().any(|text| it.meets(&Answer::failed(text))))
}

/// (5, 6) The cause follows these words.
const NOT_STORED: &str = "not stored, because another statement failed: ";

fn quoted_cause(answer: &Answer) -> Option<&str> {
    let Answer::Failed(text) = answer else { return None };
    text.strip_prefix(NOT_STORED)
}

/// (5, 6) An error that blames another statement, but does not quote the error of one.
pub fn misquoted(answers: &[Answer]) -> Option<&Answer> {
    let is_found = |cause: &str| {
        let mut causes = answers.iter().filter(|it| quoted_cause(it).is_none());
        !cause.is_empty() && causes.any(|it| it.meets(&Answer::failed(cause)))
    };
    answers.iter().find(|it| quoted_cause(it).is_some_and(|cause| !is_found(cause)))
}

/// Any error meets it: the statement may have a mistake besides the reason for its refusal.
const REFUSED: Answer = Answer::Failed(String::new());

/// (1) How many calls stock SQLite can follow. `-transaction-mode concurrent` also applies to the
/// transactions of a stream that do not ask for it.
pub fn predictable_calls(program: &Program, is_mode_concurrent: bool) -> usize {
    let takes_mode =
        |sql: &str| matches!(sql, "BEGIN" | "BEGIN IMMEDIATE") || sql.starts_with("SAVEPOINT");
    let is_concurrent = |call: &Call| {
        call.is_concurrent()
            || is_mode_concurrent && call.route.is_hrana() && call.statements().any(takes_mode)
    };
    program.calls.iter().take_while(|call| !(program.omits_rowids && is_concurrent(call))).count()
}

/// (1)
pub fn describes_node(sql: &str) -> bool {
    ["EXPLAIN", "PRAGMA database_list", "PRAGMA page_count", "PRAGMA table_list"]
        .iter()
        .any(|it| sql.contains(it))
}

/// (1) A result that may differ between nodes is not stored for a retry.
pub fn excuses_retry(call: &Call, second: &[Answer]) -> bool {
    let is_report =
        |sql: &str| matches!(sql, "PRAGMA foreign_keys" | "PRAGMA foreign_key_check(c)");
    let is_not_kept = !second.is_empty()
        && second.iter().all(|it| it.meets(&Answer::failed("applied before, once")));
    call.statements().any(|sql| describes_node(sql) || is_report(sql) && is_not_kept)
}

/// (1) Of the table `noise`, only the number of rows is known.
pub fn is_same_content(found: &Part, expected: &Answer) -> bool {
    match found.table.as_deref() {
        Some("noise") => found.answer.rows().len() == expected.rows().len(),
        _ => found.answer.meets(expected),
    }
}

/// Runs the call on the database at `path`. `None`: (1, 2, 9) it has used an unpredictable value.
pub fn expect(path: &Path, call: &Call, foreign_keys: bool) -> Option<Vec<Answer>> {
    // There is no file before the first call.
    let before = call.route.is_hrana().then(|| std::fs::read(path).unwrap_or_default());
    let mut outlasting = Vec::new();
    loop {
        match attempt(path, call, foreign_keys, &outlasting) {
            Ok(answers) => return answers,
            Err(Outlasts(begin)) => outlasting.push(begin),
        }
        std::fs::write(path, before.as_ref().expect("a batch")).expect("space");
    }
}

/// (7) The transaction that begins with this statement has turned out to outlast its batch.
struct Outlasts(usize);

fn attempt(
    path: &Path,
    call: &Call,
    foreign_keys: bool,
    outlasting: &[usize],
) -> Result<Option<Vec<Answer>>, Outlasts> {
    let stock = Stock::open(path);
    stock.set_foreign_keys(foreign_keys || call.route.is_hrana());
    let mut client = Client {
        stock,
        route: call.route,
        is_unknown: false,
        has_temporary: false,
        has_virtual: false,
        savepoints: Vec::new(),
        orphans: None,
    };
    client.has_virtual = !client.virtual_tables().is_empty();
    client.is_unknown = client.meets_bug();
    let answers = match call.route.is_session() {
        true => Session::new(&mut client, path, outlasting).run(call)?,
        false => Request::new(&mut client, call.relies_on_default()).run(call),
    };
    let is_unknown = client.is_unknown
        || client.stock.has_random_rowid()
        || client.stock.has_read_moved_counter() && client.has_virtual;
    Ok((!is_unknown).then_some(answers))
}

fn is_busy(answer: &Answer) -> bool {
    answer.meets(&Answer::failed("database is locked"))
}

pub fn is_end(sql: &str) -> bool {
    matches!(sql, "COMMIT" | "END" | "ROLLBACK")
}

/// The statement neither controls a transaction nor changes a setting.
fn acts(sql: &str) -> bool {
    ferrolite_sql::language::tokens::has_effect(sql)
        || sql.starts_with("PRAGMA") && !sql.contains("= O")
}

/// Whether `sql` is meant to end the transaction that `first` has begun.
fn ends(first: &str, sql: &str) -> bool {
    is_end(sql) || sql.strip_prefix("RELEASE").is_some_and(|name| first.ends_with(name))
}

/// What holds on every route.
struct Client {
    stock: Stock,
    route: Route,
    /// Stock SQLite cannot tell what the call does.
    is_unknown: bool,
    has_temporary: bool,
    has_virtual: bool,
    /// The open savepoints. BEGIN counts as one.
    savepoints: Vec<String>,
    /// (8) The rows without a parent before the open transaction dropped a parent table.
    orphans: Option<(usize, Vec<String>)>,
}

impl Client {
    fn run(&mut self, sql: &str) -> Answer {
        // (4)
        if sql.starts_with("ATTACH") || sql.contains("pragma_database_list") {
            return REFUSED;
        }
        if matches!(sql, "COMMIT" | "END") && self.stock.has_violations() {
            return Answer::failed("FOREIGN KEY constraint failed");
        }
        let may_be_read =
            self.route.is_session() || matches!(self.route, Route::Request | Route::AtomicRequest);
        if self.meets_shadow_index(sql) {
            self.is_unknown |= sql.starts_with("EXPLAIN") && may_be_read; // (1)
            return REFUSED;
        }
        // (3)
        let is_ddl = starts_with_any(
            sql,
            &["CREATE", "DROP", "ALTER", "ANALYZE", "REINDEX", "PRAGMA user_version ="],
        );
        self.has_virtual |= sql.starts_with("CREATE VIRTUAL");
        // (7) A statement that does not compile has made nothing.
        self.has_temporary |= sql.starts_with("CREATE TEMP") && self.stock.may_write(sql);
        if is_ddl {
            for table in self.virtual_tables() {
                self.stock.may_write(&format!("SELECT * FROM main.{table}"));
            }
        }
        // (2)
        let has_savepoint = is_ddl && self.stock.in_transaction() && self.stock.may_write(sql);
        if has_savepoint {
            self.stock.run("SAVEPOINT ours");
        }
        let is_unknown = describes_node(sql) // (1)
 || sql.starts_with("SELECT 'seen', * FROM noise") // (1)
            || sql == "SELECT total_changes()" && self.has_virtual; // (2)
        let is_explained = sql.starts_with("EXPLAIN") && !self.route.is_session();
        let answer = self.stock.run_counted(sql, is_ddl || is_explained);
        if has_savepoint {
            if answer.is_failure() {
                self.stock.run("ROLLBACK TO ours"); // (3)
            }
            self.stock.run("RELEASE ours");
        }
        if is_busy(&answer) && self.stock.in_transaction() {
            self.stock.run("ROLLBACK"); // (5)
        }
        self.is_unknown |= sql == "PRAGMA optimize" // (1)
            || sql.starts_with("SELECT optimize(") && may_be_read // (1)
            || sql.starts_with("SELECT optimize(") && answer.meets(&Answer::failed("SQL logic error")) // (3)
            || sql.contains("secure-delete") && self.meets_bug();
        // (1)
        self.is_unknown |= sql.starts_with("EXPLAIN")
            && ["foreign key mismatch", "no such table: main."]
                .iter()
                .any(|it| answer.meets(&Answer::failed(it)));
        // (4, 6) A request with a PRAGMA or an EXPLAIN that cannot be compiled is a write.
        self.is_unknown |= self.route == Route::AtomicRequest
            && starts_with_any(sql, &["PRAGMA foreign_key_check", "EXPLAIN"])
            && answer.is_failure();
        match answer {
            Answer::Done(_) if is_unknown => Answer::Any,
            Answer::Done(done) => Answer::Done(self.reported(done)),
            failed => failed,
        }
    }

    /// (9)
    fn meets_bug(&self) -> bool {
        let queries =
            "SELECT format('SELECT 1 FROM %s_config WHERE k = ''secure-delete'' AND v', name)
             FROM sqlite_master WHERE sql LIKE '%USING fts5(%'";
        self.has_virtual && self.stock.texts(queries).iter().any(|query| self.stock.finds(query))
    }

    /// (4) The statement indexes a shadow table, or writes to a virtual table despite that.
    fn meets_shadow_index(&self, sql: &str) -> bool {
        const OWNER: &str = "SELECT 1 FROM sqlite_master WHERE name = 'g'";
        const INDEX: &str =
            "SELECT 1 FROM sqlite_master WHERE tbl_name = 'g_content' AND sql LIKE '% INDEX %'";
        let writes_virtual = || {
            let opcodes =
                ["VUpdate", "VCreate", "VDestroy", "VRename"].map(|it| it.to_owned().into());
            self.stock
                .run(&format!("EXPLAIN {sql}"))
                .rows()
                .iter()
                .any(|row| opcodes.contains(&row[1]))
        };
        let does_nothing = || {
            let name =
                sql.split_once(" INDEX IF NOT EXISTS ").and_then(|it| it.1.split(' ').next());
            name.is_some_and(|it| {
                self.stock.finds(&format!("SELECT 1 FROM sqlite_master WHERE name = '{it}'"))
            })
        };
        self.has_virtual
            && starts_with_any(
                sql,
                &["INSERT", "WITH", "UPDATE", "DELETE", "CREATE", "DROP", "ALTER", "EXPLAIN"],
            )
            && self.stock.finds(OWNER)
            && (sql.contains("INDEX") && sql.contains("ON g_content(") && !does_nothing()
                || self.stock.finds(INDEX) && writes_virtual())
    }

    /// What the route reports of a result.
    fn reported(&self, done: Done) -> Done {
        match self.route {
            Route::Load | Route::HranaSequence => Done::default(),
            Route::Execute | Route::AtomicExecute if done.changes.is_none() => Done::default(),
            Route::Queue => Done { rows: None, ..done },
            route if !route.is_hrana() && done.rows.is_some() => {
                Done { rows: done.rows, ..Done::default() }
            }
            _ => done,
        }
    }

    /// (7) The refusal if the temporary objects must not end now.
    fn leftover(&self) -> Option<Answer> {
        let sql = format!(
            "SELECT 1 FROM sqlite_temp_master t, sqlite_master m WHERE t.name NOT LIKE 'sqlite%'
         AND (t.name = m.name OR {} AND t.tbl_name = m.name)",
            self.route.is_hrana()
        );
        let is_missed = || {
            let tables = "SELECT name FROM sqlite_temp_master WHERE type = 'table' AND name NOT GLOB 'sqlite_*'";
            let has_rows =
                |name: &String| self.stock.finds(&format!("SELECT 'x' FROM temp.{name}"));
            self.stock.finds("SELECT name FROM sqlite_temp_master WHERE type = 'trigger'")
                || self.stock.texts(tables).iter().any(has_rows)
        };
        (self.has_temporary && (self.stock.finds(&sql) || is_missed()))
            .then(|| Answer::failed("the temporary"))
    }

    fn virtual_tables(&self) -> Vec<String> {
        self.stock.texts("SELECT name FROM sqlite_master WHERE type = 'table' AND rootpage = 0")
    }

    /// (3)
    fn reload_schema(&mut self) {
        if !self.stock.in_transaction() {
            self.stock.run("PRAGMA writable_schema = RESET");
        }
    }
}

/// (8) Transactions that may drop a parent table.
impl Client {
    fn commits(&self, sql: &str) -> bool {
        let depth = |name| self.savepoints.iter().rposition(|it| it == name);
        self.stock.in_transaction()
            && (matches!(sql, "COMMIT" | "END")
                || sql.strip_prefix("RELEASE ").and_then(depth) == Some(0))
    }

    /// `is_lone`: the open transaction has no other statement.
    fn run_tracked(&mut self, sql: &str, is_lone: bool) -> Answer {
        self.is_unknown |= sql.contains("SET id = ")
            && self.orphans.as_ref().is_some_and(|(_, old)| !old.is_empty());
        if self.commits(sql) && self.has_new_orphans() {
            return REFUSED;
        }
        let (verb, name) = sql.rsplit_once(' ').unwrap_or((sql, ""));
        let depth = self.savepoints.iter().rposition(|it| it == name);
        let answer = match verb {
            "DROP TABLE" | "DROP TABLE IF EXISTS" if self.stock.foreign_keys() => {
                self.drop_table(sql, name, is_lone)
            }
            "BEGIN" => self.run("BEGIN"),
            _ => self.run(sql),
        };
        match (verb, depth) {
            _ if !self.stock.in_transaction() => {
                (self.savepoints, self.orphans) = (Vec::new(), None)
            }
            _ if answer.is_failure() => {}
            ("BEGIN" | "SAVEPOINT", _) => self.savepoints.push(name.to_owned()),
            ("RELEASE", Some(depth)) => {
                self.savepoints.truncate(depth);
                self.orphans.iter_mut().for_each(|(since, _)| *since = depth.min(*since));
            }
            ("ROLLBACK TO", Some(depth)) => {
                self.savepoints.truncate(depth + 1);
                self.orphans.take_if(|(since, _)| *since > depth);
            }
            _ => {}
        }
        answer
    }

    /// Checks the foreign keys as a COMMIT does, and returns the error.
    fn check_keys(&mut self) -> Option<Answer> {
        if self.has_new_orphans() || self.stock.has_violations() {
            return Some(Answer::failed("FOREIGN KEY constraint failed"));
        }
        self.orphans = None;
        None
    }

    fn drop_table(&mut self, sql: &str, table: &str, is_lone: bool) -> Answer {
        let stock = &self.stock;
        let has_children = |condition: &str| {
            let queries = stock.texts(&format!(
                "SELECT format('SELECT 1 FROM main.%s WHERE %s NOTNULL', name, \"from\")
                 FROM sqlite_master, pragma_foreign_key_list(name, 'main')
                 WHERE type = 'table' AND \"table\" = '{table}' AND name <> '{table}' AND {condition}"
            ));
            queries.iter().any(|query| stock.finds(query))
        };
        if is_lone || !stock.in_transaction() {
            if has_children("on_delete NOT IN ('NO ACTION', 'RESTRICT')")
                && stock.finds(&format!("SELECT 1 FROM {table}"))
            {
                return Answer::failed("DROP TABLE");
            }
        } else if self.orphans.is_some() || has_children("true") {
            let orphans = if stock.has_violations() { Vec::new() } else { self.find_orphans() };
            stock.set_foreign_keys(false);
            let answer = self.run(sql);
            self.stock.set_foreign_keys(true);
            if !answer.is_failure() {
                self.orphans.get_or_insert((self.savepoints.len(), orphans));
            }
            return answer;
        }
        self.run(sql)
    }

    /// The table, column and value of each key without a parent.
    fn find_orphans(&self) -> Vec<String> {
        let stock = &self.stock;
        let queries = stock.texts(
        "SELECT format('SELECT ''%s %s '' || quote(%s) FROM main.%s x WHERE %s NOTNULL', m.rowid, [from], [from], name, [from])
             || ifnull((SELECT format(' AND NOT EXISTS (SELECT 1 FROM main.%s WHERE %s = +x.%s)', [table], name, [from])
                 FROM pragma_table_info([table], 'main') WHERE ifnull(name = [to], pk) GROUP BY '' HAVING count(*) = 1), '')
         FROM sqlite_master m, pragma_foreign_key_list(name, 'main') WHERE type = 'table'");
        queries.iter().flat_map(|query| stock.texts(query)).collect()
    }

    fn has_new_orphans(&self) -> bool {
        let Some((_, old)) = &self.orphans else { return false };
        let (now, count) =
            (self.find_orphans(), |all: &[String], one| all.iter().filter(|it| *it == one).count());
        now.iter().any(|one| count(&now, one) > count(old, one))
    }
}
