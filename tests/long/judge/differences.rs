//! What a call must answer: the results of a new connection of stock SQLite in its defensive mode,
//! with these deliberate differences. The code refers to them by their numbers.
//!
//! 1. **Unpredictable values.** Random numbers, the time, `rootpage`, EXPLAIN, PRAGMAs that
//!    describe the node, and the rowids after the largest one or after a concurrent transaction.
//!    `PRAGMA optimize` considers all tables. `optimize()` in a query fails on a read connection,
//!    and EXPLAIN compiles no foreign keys there and accepts indexes on shadow tables.
//! 2. **Counters.** What a full-text table writes for a commit or savepoint moves SQLite's, and
//!    ours less often. `total_changes()` begins at 0 in each transaction or batch of a stream.
//!    From level 9 on, the counters in a request's result describe their own statement, or are 0.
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
//!    a transaction too, and in a request from level 9 on any error does. In `/db/transactions`, no
//!    COMMIT runs after an error in the same request. If that request ends the transaction, the
//!    results before its last error say so. A first `PRAGMA foreign_keys` precedes the BEGIN.
//! 6. **An atomic request** takes BEGIN as a savepoint, and stops at an error unless it only reads.
//!    Without `?transaction`, each other statement then has an error that quotes the cause, and
//!    `PRAGMA foreign_keys` checks the keys and has an effect outside of the client's transactions.
//! 7. **Temporary objects** end with their request, transaction or batch. That end is refused if
//!    one of them still hides a table or fires on it, or if a request has only just made its first.
//!    From level 9 on, it is also refused for any trigger, and for a table with rows.
//!    A transaction that outlasts its batch is no part of it. If an error has left it open, and the
//!    batch has older temporary objects, it is rolled back as in (5).
//! 8. **DROP TABLE** never changes the rows of another table, in a request from level 9 on. Its
//!    transaction commits only without new orphans, and without any if it had violated a foreign
//!    key before. An old orphan whose own key has changed may count as new.
//! 9. **A bug of SQLite** can corrupt an FTS5 table that has `secure-delete`. We have patched
//!    it, so such a table is only verified (`reads`).
//! 10. **A load** goes on after an insert or a DROP TABLE that fails a foreign key, from level 8
//!     on. `durability::load_keys` checks what it then accepts. It fails if it ends with ROLLBACK.
//!     From level 9 on it is one transaction as in (6), and checks the keys around each of its own.
//!     Only a VACUUM at its end runs. It postpones the keys where an ON DELETE action could reach a
//!     table that it has filled.
//! 11. **Errors are repeated.** That of a whole request also stands in each result. A queued write
//!     has results only if one is an error, and fails as a whole if all are.

use crate::judge::answer::{Answer, Done};
use crate::judge::content::Part;
use crate::judge::program::{Call, Program, Route, starts_with_any};
use crate::judge::routes::PART_STATEMENTS;
use crate::judge::stock::Stock;
use std::path::Path;

/// (10) Whether this call may go on where SQLite fails with this answer.
pub fn postpones_keys(call: &Call, expected: &[Answer]) -> bool {
    let errors = ["FOREIGN KEY constraint failed", "foreign key mismatch", "no such table: main."];
    call.route == Route::Load
        && call.statements().any(|sql| starts_with_any(sql, &["INSERT", "REPLACE", "DROP TABLE"]))
        && expected.iter().any(|it| errors.iter().any(|text| it.meets(&Answer::failed(text))))
}

/// (6) Whether the call is sent without `?transaction`, and is one all the same.
pub fn adds_transaction(call: &Call, level: u8) -> bool {
    level >= 9 && call.relies_on_default()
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
fn describes_node(sql: &str) -> bool {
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
pub fn expect(path: &Path, call: &Call, foreign_keys: bool, level: u8) -> Option<Vec<Answer>> {
    // There is no file before the first call.
    let before = call.route.is_hrana().then(|| std::fs::read(path).unwrap_or_default());
    let mut outlasting = Vec::new();
    loop {
        match attempt(path, call, foreign_keys, level, &outlasting) {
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
    level: u8,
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
        is_ninth: level >= 9,
        savepoints: Vec::new(),
        orphans: None,
    };
    client.has_virtual = !client.virtual_tables().is_empty();
    client.is_unknown = client.meets_bug();
    let answers = match call.route.is_session() {
        true => Session {
            client: &mut client,
            path,
            outlasting,
            is_aborted: false,
            has_failed_commit: false,
        }
        .run(call)?,
        false => Request::new(&mut client, adds_transaction(call, level)).run(call),
    };
    let is_unknown = client.is_unknown
        || client.stock.has_random_rowid()
        || client.stock.has_read_moved_counter() && client.has_virtual;
    Ok((!is_unknown).then_some(answers))
}

fn is_busy(answer: &Answer) -> bool {
    answer.meets(&Answer::failed("database is locked"))
}

fn is_end(sql: &str) -> bool {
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
    /// The feature level is at least 9.
    is_ninth: bool,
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
                sql.strip_prefix("CREATE INDEX IF NOT EXISTS ").and_then(|it| it.split(' ').next());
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
        (self.has_temporary && (self.stock.finds(&sql) || self.is_ninth && is_missed()))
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
        let keeps_children = self.route.is_session() || self.is_ninth;
        let answer = match verb {
            "DROP TABLE" | "DROP TABLE IF EXISTS"
                if keeps_children && self.stock.foreign_keys() =>
            {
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

/// A call of `/db/execute`, `/db/request` or `/db/load`.
struct Request<'a> {
    client: &'a mut Client,
    answers: Vec<Answer>,
    /// The number of answers before the client's open transaction, and its first statement.
    begun: Option<(usize, &'a str)>,
    /// (5) The first statement of the transaction that an error has ended.
    failed: Option<&'a str>,
    was_refused: bool,
    has_acted: bool,
    /// (6, 10) The call is a transaction that its client has not asked for.
    is_wrapped: bool,
    /// (10) The tables into which a load has inserted.
    filled: Vec<&'a str>,
}

impl<'a> Request<'a> {
    fn new(client: &'a mut Client, adds_transaction: bool) -> Request<'a> {
        Request {
            is_wrapped: adds_transaction || client.route == Route::Load && client.is_ninth,
            filled: Vec::new(),
            client,
            answers: Vec::new(),
            begun: None,
            failed: None,
            was_refused: false,
            has_acted: false,
        }
    }

    fn run(mut self, call: &'a Call) -> Vec<Answer> {
        if call.route.is_atomic() || self.is_wrapped {
            self.client.run_tracked("BEGIN", false);
        }
        let (all, mut position) = (call.statements().collect::<Vec<_>>(), 0);
        let only_reads =
            call.route == Route::AtomicRequest && call.units().iter().all(|it| self.only_reads(it));
        for unit in call.units() {
            let mut answer = Answer::DONE;
            for (at, sql) in unit.iter().enumerate() {
                let next = self.statement(sql, &all, &all[position + at + 1..]);
                // The last rows of a string are its result.
                let has_rows = |it: &Answer| !matches!(it, Answer::Done(Done { rows: None, .. }));
                if has_rows(&next) || !has_rows(&answer) {
                    answer = next;
                }
                if answer.is_failure() {
                    break;
                }
            }
            position += unit.len();
            if self.client.is_ninth && call.route != Route::Load {
                self.after_string(&unit, &mut answer);
            }
            let stops = answer.is_failure() && call.route.is_atomic() && !only_reads; // (6)
            self.answers.push(answer);
            if stops {
                return self.stop(call);
            }
        }
        self.finish(call)
    }

    /// What has changed with level 9.
    fn after_string(&mut self, unit: &[&str], answer: &mut Answer) {
        match (answer, unit) {
            // (2)
            (Answer::Done(done @ Done { rows: None, .. }), [sql]) => {
                let changes = *done.changes.get_or_insert(0);
                if changes == 0 || !starts_with_any(sql, &["INSERT", "WITH"]) {
                    done.rowid = Some(0);
                }
            }
            // (5)
            (Answer::Failed(_), _) if !self.client.route.is_atomic() => {
                let Some((from, first)) = self.begun.take() else { return };
                self.client.run_tracked("ROLLBACK", false);
                self.client.reload_schema();
                self.undo(from, NOT_STORED);
                self.failed = Some(first);
            }
            _ => {}
        }
    }

    /// (6) The answers of an atomic call, of which the last so far is an error.
    fn stop(mut self, call: &Call) -> Vec<Answer> {
        if self.is_wrapped {
            self.undo(0, NOT_STORED);
            self.answers.resize(call.units().len(), Answer::failed(NOT_STORED));
        }
        self.answers
    }

    /// (6) What follows a query that cannot be compiled never runs.
    fn only_reads(&self, unit: &[&str]) -> bool {
        let reads = |sql: &&str| {
            starts_with_any(sql, &["SELECT", "EXPLAIN", "PRAGMA foreign_keys"])
                || sql.starts_with("PRAGMA") && !sql.contains('=')
        };
        let fails = |sql: &&str| self.client.stock.run(&format!("EXPLAIN {sql}")).is_failure();
        unit.iter().all(reads)
            || unit[0].starts_with("SELECT") && unit.iter().take_while(|it| reads(it)).any(fails)
    }

    fn finish(mut self, call: &Call) -> Vec<Answer> {
        if let Some((from, _)) = self.begun {
            self.undo(from, "COMMIT is missing");
            if call.route.is_atomic() {
                self.answers.truncate(from + 1);
                return self.stop(call);
            }
        } else if call.route.is_atomic() {
            if let failed @ Answer::Failed(_) = self.commit() {
                return vec![failed; call.units().len() + 1]; // (11)
            }
        } else if self.is_wrapped
            && self.client.stock.in_transaction()
            && !self.answers[0].is_failure()
        {
            return vec![self.commit()];
        }
        // (11)
        if call.route == Route::Queue && self.answers.iter().all(Answer::is_failure) {
            let cause = self.answers.iter().find(|it| quoted_cause(it).is_none()).cloned();
            self.answers.extend(cause);
        } else if call.route == Route::Queue && !self.answers.iter().any(Answer::is_failure) {
            self.answers.clear();
        }
        self.answers
    }

    /// Ends the transaction around the whole call.
    fn commit(&mut self) -> Answer {
        let refusal = self.client.check_keys().or_else(|| self.client.leftover());
        refusal.unwrap_or_else(|| self.client.stock.run("COMMIT"))
    }

    /// (5)
    fn undo(&mut self, from: usize, text: &str) {
        let done = self.answers[from..].iter_mut().filter(|it| !it.is_failure());
        done.for_each(|answer| *answer = Answer::failed(text));
    }

    fn statement(&mut self, sql: &'a str, all: &[&str], later: &[&str]) -> Answer {
        let has_effect =
            |all: &[&str]| all.iter().any(|sql| ferrolite_sql::language::tokens::has_effect(sql));
        // (4)
        if self.was_refused {
            return Answer::failed("not run");
        }
        self.was_refused = sql.starts_with("ATTACH");
        // (5)
        if let Some(first) = self.failed {
            if !(ends(first, sql) || sql.starts_with("BEGIN")) {
                return REFUSED;
            }
            self.failed = None;
            if self.client.is_ninth && sql == "ROLLBACK" {
                return later
                    .is_empty()
                    .then(|| self.client.leftover())
                    .flatten()
                    .unwrap_or(Answer::DONE);
            } else if self.client.is_ninth && ends(first, sql) {
                return Answer::failed(NOT_STORED);
            }
        }
        // (6, 10)
        let is_load = self.is_wrapped && self.client.route == Route::Load;
        let is_outside = self.is_wrapped && self.client.savepoints.len() == 1;
        if is_outside
            && sql.starts_with("PRAGMA foreign_keys =")
            && let Some(failed) = self.client.check_keys()
        {
            return failed;
        }
        // (4)
        if let Some((pragma, value)) = sql.split_once(" = ").filter(|_| !acts(sql)) {
            let stock = &self.client.stock;
            let is_change = stock.run(pragma).rows() != [[i64::from(value == "ON").into()]];
            let is_of_dump = is_load && !later.is_empty();
            if is_change && !has_effect(all) && !pragma.contains("defer") && !is_of_dump {
                // `/db/request` takes it for a read, which ignores foreign keys.
                let is_read =
                    |sql: &&str| sql.starts_with("PRAGMA") && (acts(sql) || sql.contains("keys"));
                let is_ignored = pragma.ends_with("keys")
                    && (!self.client.route.is_atomic() || all.iter().all(is_read))
                    && matches!(self.client.route, Route::Request | Route::AtomicRequest);
                return if is_ignored { Answer::Any } else { REFUSED };
            }
            if is_change && pragma == "PRAGMA foreign_keys" && stock.in_transaction() {
                if is_outside || self.begun.is_none() && !self.has_acted {
                    stock.set_foreign_keys(value == "ON");
                } else if has_effect(later) {
                    self.was_refused = true;
                    return Answer::failed("has no effect within a transaction");
                }
            }
        }
        let is_lone = self.begun.is_none() && !self.has_acted && later.is_empty();
        self.has_acted |= acts(sql);
        // (7)
        if later.is_empty() && sql.starts_with("CREATE TEMP") && !self.client.has_temporary {
            return REFUSED;
        }
        if self.client.route.is_atomic() {
            return self.nested(sql, is_lone);
        }
        // (10)
        if is_load && is_outside && sql == "VACUUM" && later.is_empty() {
            let answer = self.client.run_tracked("COMMIT", false);
            if answer.is_failure() {
                return answer;
            }
        } else if is_load {
            return self.loaded(sql, has_effect(later));
        }
        let answer =
            if later.is_empty() { self.last(sql) } else { self.client.run_tracked(sql, false) };
        if self.client.stock.in_transaction() {
            self.begun.get_or_insert((self.answers.len(), sql));
        } else if let Some((from, first)) = self.begun.take() {
            if answer.is_failure() {
                let quotes = self.client.is_ninth && !is_end(sql);
                self.undo(from, if quotes { NOT_STORED } else { "rolled back" });
                self.failed = (!is_end(sql)).then_some(first);
            } else if self.client.route == Route::Load && sql == "ROLLBACK" && !has_effect(later) {
                return Answer::failed("the dump ends with ROLLBACK"); // (10)
            }
        }
        self.client.reload_schema();
        // (7)
        let ends_well = later.is_empty() && self.begun.is_none() && !answer.is_failure();
        ends_well.then(|| self.client.leftover()).flatten().unwrap_or(answer)
    }

    /// (7) The last statement commits nothing while a temporary table hides another.
    fn last(&mut self, sql: &str) -> Answer {
        let is_at_risk = self.client.leftover().is_some()
            || self.client.has_temporary
                && (sql.starts_with("CREATE") || self.client.is_ninth && sql.contains(" tmp"));
        let is_left = self.client.leftover().is_some();
        match self.begun {
            Some((_, first)) if is_left && ends(first, sql) && sql != "ROLLBACK" => REFUSED,
            None if is_at_risk && acts(sql) => {
                self.client.stock.run("BEGIN");
                let answer = self.client.run_tracked(sql, true);
                let refusal = self.client.leftover().filter(|_| !answer.is_failure());
                self.client.stock.run(if refusal.is_some() { "ROLLBACK" } else { "COMMIT" });
                refusal.unwrap_or(answer)
            }
            _ => self.client.run_tracked(sql, false),
        }
    }

    /// (10) A statement of a load that is one transaction. Its own transactions are savepoints.
    fn loaded(&mut self, sql: &'a str, is_followed: bool) -> Answer {
        let was_outside = self.begun.is_none();
        if was_outside && sql == "VACUUM" {
            return Answer::DONE;
        }
        if was_outside
            && starts_with_any(sql, &["BEGIN", "SAVEPOINT"])
            && let Some(failed) = self.client.check_keys()
        {
            return failed;
        }
        self.note_filled(sql);
        let answer = self.nested(sql, false);
        if answer.is_failure() {
            return answer;
        }
        if self.client.savepoints.len() > 1 {
            self.begun.get_or_insert((0, sql));
        } else if !was_outside {
            self.begun = None;
            if let Some(failed) = self.client.check_keys() {
                return failed;
            }
            if sql == "ROLLBACK" && !is_followed {
                return Answer::failed("the dump ends with ROLLBACK");
            }
            self.client.stock.run("PRAGMA defer_foreign_keys = OFF");
        }
        answer
    }

    /// (10) Stock SQLite cannot follow a load that has postponed its keys to protect its rows.
    fn note_filled(&mut self, sql: &'a str) {
        let inserts = sql.starts_with("INSERT");
        let rest = sql.split_once(if inserts { " INTO " } else { "DELETE FROM " });
        let Some((_, rest)) = rest.filter(|_| inserts || sql.starts_with("DELETE")) else { return };
        let table = rest.split([' ', '(']).next().unwrap_or(rest);
        self.filled.extend(inserts.then_some(table));
        let clears = sql.starts_with("INSERT OR REPLACE") || !inserts && !sql.contains("WHERE");
        if clears && self.client.stock.foreign_keys() {
            let reached = self.client.stock.texts(&format!(
                "WITH RECURSIVE actions(child, parent) AS (
                   SELECT name, [table] FROM sqlite_master, pragma_foreign_key_list(name, 'main')
                   WHERE type = 'table' AND on_delete NOT IN ('NO ACTION', 'RESTRICT')),
                 reached(name) AS (SELECT child FROM actions WHERE parent = '{table}'
                   UNION SELECT child FROM actions, reached WHERE parent = name)
                 SELECT name FROM reached"
            ));
            self.client.is_unknown |= reached.iter().any(|it| self.filled.contains(&it.as_str()));
        }
    }

    /// (6) A statement of a call that is one transaction.
    fn nested(&mut self, sql: &'a str, is_lone: bool) -> Answer {
        if sql.starts_with("BEGIN") && self.begun.is_none() {
            self.begun = Some((self.answers.len(), sql));
            return self.client.run_tracked("SAVEPOINT nested", false);
        }
        if !is_end(sql) {
            return self.client.run_tracked(sql, is_lone);
        }
        let Some((_, first)) = self.begun.take() else {
            return Answer::failed("no transaction is active");
        };
        let name = first.strip_prefix("SAVEPOINT ").unwrap_or("nested");
        let mut answer = Answer::DONE;
        // Several savepoints may have that name.
        while !answer.is_failure() && self.client.savepoints.iter().any(|it| it == name) {
            if sql == "ROLLBACK" {
                self.client.run_tracked(&format!("ROLLBACK TO {name}"), false);
            }
            answer = self.client.run_tracked(&format!("RELEASE {name}"), false);
        }
        answer
    }
}

/// A Hrana stream, or a transaction of `/db/transactions`.
struct Session<'a> {
    client: &'a mut Client,
    path: &'a Path,
    /// (5) SQLite has rolled the transaction back, and the client has not ended it.
    is_aborted: bool,
    has_failed_commit: bool,
    /// See [`Outlasts`].
    outlasting: &'a [usize],
}

/// (7) How many statements of a batch precede a VACUUM, or a transaction that it leaves open.
fn closed_part(all: &[&str]) -> usize {
    let (mut closed, mut first) = (0, None);
    for (at, sql) in all.iter().enumerate() {
        match first {
            None if *sql == "VACUUM" => break,
            None => first = starts_with_any(sql, &["BEGIN", "SAVEPOINT"]).then_some(sql),
            Some(begin) => first = first.filter(|_| !ends(begin, sql)),
        }
        if first.is_none() {
            closed = at + 1;
        }
    }
    closed
}

impl Session<'_> {
    fn run(mut self, call: &Call) -> Result<Vec<Answer>, Outlasts> {
        let all: Vec<_> = call.statements().collect();
        Ok(match call.route {
            Route::HranaStream => {
                all.chunks(1).map(|one| self.batch(one)).collect::<Result<Vec<_>, _>>()?.concat()
            }
            Route::HranaBatch => self.batch(&all)?,
            Route::HranaSequence => {
                vec![self.batch(&all)?.into_iter().find(Answer::is_failure).unwrap_or(Answer::DONE)]
            }
            _ => self.transaction(&all),
        })
    }

    fn transaction(&mut self, all: &[&str]) -> Vec<Answer> {
        let mut answers = Vec::new();
        // (5)
        if let Some(value) = all.first().and_then(|it| it.strip_prefix("PRAGMA foreign_keys = ")) {
            self.client.stock.set_foreign_keys(value == "ON");
        }
        self.statement("BEGIN", true);
        for (at, sql) in all.iter().enumerate() {
            // (5)
            let from = at - at % PART_STATEMENTS;
            let has_failed = answers[from..].iter().any(Answer::is_failure);
            answers.push(match *sql {
                "COMMIT" | "END" if has_failed => Answer::failed("not run"),
                _ => self.statement(sql, true),
            });
            if !self.client.stock.in_transaction() && !self.is_aborted {
                let part = &mut answers[from..];
                let cause = part.iter().rposition(Answer::is_failure).unwrap_or(0);
                let undone = part[..cause].iter_mut().filter(|it| !it.is_failure());
                undone.for_each(|answer| *answer = Answer::failed(NOT_STORED));
                return answers;
            }
        }
        if let failed @ Answer::Failed(_) = self.statement("COMMIT", true) {
            answers.extend([failed.clone(), failed]); // (11)
        }
        answers
    }

    fn batch(&mut self, all: &[&str]) -> Result<Vec<Answer>, Outlasts> {
        let stops_at_error = self.client.route == Route::HranaSequence;
        let goes_on =
            |answers: &[Answer]| !(stops_at_error && answers.iter().any(Answer::is_failure));
        let mut answers = Vec::new();
        while answers.len() < all.len() && goes_on(&answers) {
            let from = answers.len();
            let end = self.outlasting.iter().copied().filter(|at| *at >= from).min();
            let closed = match self.client.stock.in_transaction() || self.is_aborted {
                true => 0,
                false => closed_part(&all[from..]).min(end.unwrap_or(all.len()) - from),
            };
            let part = &all[from..from + closed.max(1)];
            let has_temporary = part.iter().any(|sql| sql.starts_with("CREATE TEMP"));
            let before = has_temporary.then(|| std::fs::read(self.path).expect("a database"));
            let (mut settled, mut has_ddl, mut is_tainted) = (from, false, false);
            for sql in part {
                if goes_on(&answers) {
                    answers.push(self.statement(sql, closed == 0));
                }
                // (3) SQLite reloads a changed schema when it undoes a statement.
                let has_failed = answers.last().is_some_and(Answer::is_failure);
                let is_ddl = starts_with_any(sql, &["CREATE", "DROP", "ALTER", "ANALYZE"]);
                is_tainted |= is_ddl || sql.starts_with("EXPLAIN");
                // (3) Which statistics the planner then sees depends on how far the DDL came.
                let has_statistics = part.iter().any(|it| it.contains("sqlite_stat"))
                    || part.iter().any(|it| it.starts_with("ANALYZE"))
                        && part.iter().any(|it| it.starts_with("ROLLBACK"));
                self.client.is_unknown |= is_ddl && has_failed && has_statistics;
                let reconnects = self.client.has_virtual && !is_tainted;
                if closed == 0 || reconnects || has_ddl && has_failed {
                    self.client.reload_schema();
                }
                has_ddl |= is_ddl && !has_failed;
                if !self.client.stock.in_transaction() {
                    settled = answers.len();
                }
            }
            // (7)
            if closed > 0 && self.client.stock.in_transaction() {
                self.statement("ROLLBACK", false);
                let any = "SELECT 1 FROM sqlite_temp_master WHERE name NOT GLOB 'sqlite_*'";
                if !self.client.stock.finds(any) {
                    return Err(Outlasts(settled));
                }
                self.is_aborted = true;
            }
            if let (Some(refusal), Some(before)) = (self.end_scope(), before) {
                std::fs::write(self.path, before).expect("space");
                answers[from..].fill(refusal);
                self.is_aborted = false;
            }
        }
        Ok(answers)
    }

    fn statement(&mut self, sql: &str, is_interactive: bool) -> Answer {
        // (5)
        if std::mem::take(&mut self.has_failed_commit) && sql == "ROLLBACK" {
            return Answer::DONE;
        }
        if self.is_aborted {
            self.is_aborted = !is_end(sql);
            self.has_failed_commit = is_interactive && matches!(sql, "COMMIT" | "END");
            return if sql == "ROLLBACK" { Answer::DONE } else { Answer::failed("is rolled back") };
        }
        // (7)
        if is_interactive && self.client.commits(sql) && self.client.leftover().is_some() {
            return REFUSED;
        }
        let was_open = !self.client.savepoints.is_empty();
        let answer = self.client.run_tracked(sql, false);
        if !self.client.stock.in_transaction() {
            self.is_aborted =
                was_open && (is_busy(&answer) || answer.meets(&Answer::failed("is full")));
        }
        answer
    }

    /// (2, 3, 7) Ends what lasts for a transaction or batch, and returns the refusal.
    fn end_scope(&mut self) -> Option<Answer> {
        let stock = &self.client.stock;
        if stock.in_transaction() {
            return None;
        }
        let refusal = self.client.leftover();
        if self.client.has_temporary {
            for drop in
                stock.texts("SELECT 'DROP ' || type || ' temp.' || name FROM sqlite_temp_master")
            {
                stock.run(&drop);
            }
        }
        stock.reset_total_changes();
        self.client.reload_schema();
        refusal
    }
}
