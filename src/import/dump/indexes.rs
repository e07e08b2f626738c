//! Builds the non-unique indexes of large new tables after their rows, which sorts them once
//! instead of rewriting their pages with each batch.
//!
//! A build is one write, and cannot be divided if it fails. So it is deferred only if the node
//! states its limits, and the build is certain to stay within them.

use super::plan::DumpPlan;
use crate::batches::Outcome;
use crate::message::Message;
use crate::target::{Database, Sql, succeeded};

/// The index of a smaller table is cheaper to maintain than to build in a request of its own.
pub const DEFERRED_ROWS_MIN: u64 = 10_000;
/// Pages can take over four times as much, and a write may change 2 GB. It also bounds the size
/// of a key, and with it the memory of the sort, and the time for which other writes wait.
const BYTES_MAX: u64 = 400_000_000;
/// What a row takes at most besides its values, in a table or an index.
pub const ROW_BYTES: u64 = 64;
/// The log, the WAL, the sort, other indexes and copy-on-write need room too.
const DISK_FACTOR: u64 = 4;

/// An index that may be built after the rows, with upper bounds of its costs.
pub struct Build {
    /// Its position in `DumpPlan::statements`.
    pub at: usize,
    steps: u64,
    bytes: u64,
}

impl Build {
    /// `longest` has the bytes of the longest value of each column.
    pub fn new(at: usize, rows: u64, longest: &[u64]) -> Build {
        let steps = rows * (12 + 2 * longest.len() as u64);
        Build { at, steps, bytes: rows * (ROW_BYTES + longest.iter().sum::<u64>()) }
    }
}

/// Divides the plan's statements into those before the rows, and the builds after them.
pub fn divide(plan: &DumpPlan, database: &mut impl Database) -> (Vec<String>, Vec<String>) {
    let limits = plan.builds.first().and_then(|_| database.write_limits()).unwrap_or_default();
    let bytes = plan.bytes + plan.builds.iter().map(|build| build.bytes).sum::<u64>();
    // How long a build takes depends on the load, so no timeout is certain to be enough.
    let may_defer = limits["timeout_seconds"].is_null()
        && limits["disk_bytes"].as_u64().is_some_and(|room| room / DISK_FACTOR >= bytes);
    let steps_max = limits["steps"].as_u64().unwrap_or(u64::MAX);
    let fits = |build: &&Build| may_defer && build.steps <= steps_max && build.bytes <= BYTES_MAX;
    let mut before = plan.statements.clone();
    let builds = plan.builds.iter().filter(fits);
    let after = builds.map(|build| std::mem::take(&mut before[build.at])).collect();
    before.retain(|sql| !sql.is_empty());
    (before, after)
}

/// Runs each build in its own request, and after an error reports the SQL of those that are left.
pub fn build<D: Database>(builds: &[String], database: &mut D, outcome: &mut Outcome) {
    for (at, sql) in builds.iter().enumerate() {
        let request = D::encode(vec![Sql::from(sql.clone())]);
        if let Err(error) = succeeded(database.write_long(request)) {
            outcome.error.get_or_insert(Message::new(format!("building an index: {}", error.text)));
            return outcome.notes.extend(builds[at..].iter().map(|sql| missing(sql)));
        }
    }
}

pub fn missing(sql: &str) -> Message {
    Message::new(format!("an index of the dump is missing. To create it, run: {sql};"))
}

#[cfg(test)]
mod tests {
    use crate::{Database, Dump, Input, Message, Options, Sql, Target, WriteError, WriteResult};
    use serde_json::{Value, json};

    /// Keeps the names of the indexes in each request, and fails at the index `bad`.
    struct Recorder {
        limits: Value,
        bad: &'static str,
        requests: Vec<String>,
    }

    impl Target for Recorder {
        type Request = String;

        fn encode(statements: Vec<Sql>) -> String {
            let indexes = statements.iter().filter_map(|it| it.text.split_once("INDEX \""));
            indexes.map(|(_, name)| &name[..1]).collect()
        }

        fn write(&mut self, names: String, _: bool) -> WriteResult {
            if names == self.bad {
                return Err(WriteError::of_text("no leader".to_owned()));
            }
            self.requests.extend(Some(names).filter(|it| !it.is_empty()));
            Ok(vec![Ok(0)])
        }
    }

    impl Database for Recorder {
        fn query(&mut self, _: &str) -> Result<Vec<Vec<String>>, Message> {
            Ok(Vec::new())
        }

        fn write_limits(&mut self) -> Option<Value> {
            Some(self.limits.clone())
        }
    }

    /// The requests with indexes, and the error with the notes.
    fn import(limits: Value, bad: &'static str) -> (Vec<String>, Vec<String>) {
        let dump = format!(
            "CREATE TABLE t (n int, wide text);\nCOPY t FROM stdin;\n{}1\t{}\n\\.
             CREATE INDEX a ON t (n); CREATE UNIQUE INDEX u ON t (n);
             CREATE INDEX w ON t (wide); CREATE INDEX b ON t (n DESC);",
            "1\tx\n".repeat(10_000),
            "x".repeat(40_000)
        );
        let mut database = Recorder { limits, bad, requests: Vec::new() };
        let dump = Dump::open(&Input::memory(dump.into()), "", &Options::default());
        let mut dump = dump.unwrap().expect("it is a dump");
        let plan = dump.plan(None, &mut database, &mut |_, _| Ok(())).unwrap();
        let outcome = dump.load(&plan, &mut database, &mut |_, _| Ok(()));
        let said = outcome.error.into_iter().chain(outcome.notes).map(|it| it.text);
        (database.requests, said.collect())
    }

    #[test]
    fn each_build_has_its_own_request_unless_it_may_be_too_large() {
        assert_eq!(import(json!({ "disk_bytes": 1u64 << 40 }), "-").0, ["uw", "a", "b"]);
    }

    #[test]
    fn a_node_that_states_no_limits_gets_all_indexes_first() {
        assert_eq!(import(json!({}), "-").0, ["auwb"]);
    }

    #[test]
    fn a_failed_build_is_an_error_with_the_sql_of_all_that_are_left() {
        let (_, said) = import(json!({ "disk_bytes": 1u64 << 40 }), "a");
        assert_eq!(said[0], "building an index: no leader");
        assert!(said[1].ends_with(r#"run: CREATE INDEX "a" ON "t"("n");"#), "{said:?}");
        assert!(said[2].ends_with(r#"run: CREATE INDEX "b" ON "t"("n" DESC);"#), "{said:?}");
    }
}
