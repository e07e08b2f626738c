//! The data of sessions, which are clients' stateful connections (feature level 3). The coordinator
//! logs their [`Step`]s as a [`Batch`], together with the [`SessionState`] that every replica needs
//! to run them alike. The applier returns a [`BatchResult`]. `batch_codec` has the encoding.

use super::{Column, SqlError, Statement, VALUE_BYTES, Value};
use byteorder::{ByteOrder, LE};

/// One SQL statement of a session.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// The step is skipped unless this holds.
    pub condition: Option<Condition>,
    pub statement: Statement,
}

impl Step {
    pub fn new(statement: Statement) -> Step {
        Step { condition: None, statement }
    }

    /// Whether the step should run, given the results of earlier steps (`None`: skipped).
    pub fn is_due(&self, results: &[Option<StepResult>], is_autocommit: bool) -> bool {
        self.condition.as_ref().is_none_or(|condition| condition.holds(results, is_autocommit))
    }
}

/// A condition on earlier steps, which are numbered from 0. One that has not run counts as skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// This step has succeeded.
    Ok(u32),
    /// This step has run and failed.
    Error(u32),
    Not(Box<Condition>),
    And(Vec<Condition>),
    Or(Vec<Condition>),
    /// No transaction is open.
    IsAutocommit,
}

impl Condition {
    /// How deep conditions may be nested.
    pub const DEPTH_MAX: usize = 32;

    fn holds(&self, results: &[Option<StepResult>], is_autocommit: bool) -> bool {
        let holds = |inner: &Condition| inner.holds(results, is_autocommit);
        match self {
            Condition::Ok(step) => matches!(results.get(*step as usize), Some(Some(Ok(_)))),
            Condition::Error(step) => matches!(results.get(*step as usize), Some(Some(Err(_)))),
            Condition::Not(inner) => !holds(inner),
            Condition::And(all) => all.iter().all(holds),
            Condition::Or(any) => any.iter().any(holds),
            Condition::IsAutocommit => is_autocommit,
        }
    }

    pub fn is_within(&self, depth: usize) -> bool {
        depth > 0
            && match self {
                Condition::Not(inner) => inner.is_within(depth - 1),
                Condition::And(inner) | Condition::Or(inner) => {
                    inner.iter().all(|inner| inner.is_within(depth - 1))
                }
                _ => true,
            }
    }

    /// Rewrites the condition for the rest of a batch whose first steps gave `done`. References to
    /// those become constants: an empty `And` is true, and an empty `Or` false.
    pub fn after(&self, done: &[Option<StepResult>]) -> Condition {
        let all = |inner: &[Condition]| inner.iter().map(|inner| inner.after(done)).collect();
        let first = u32::try_from(done.len()).unwrap_or(u32::MAX);
        match self {
            Condition::Ok(step) if *step >= first => Condition::Ok(step - first),
            Condition::Error(step) if *step >= first => Condition::Error(step - first),
            Condition::Ok(_) | Condition::Error(_) => match self.holds(done, true) {
                true => Condition::And(Vec::new()),
                false => Condition::Or(Vec::new()),
            },
            Condition::Not(inner) => Condition::Not(Box::new(inner.after(done))),
            Condition::And(inner) => Condition::And(all(inner)),
            Condition::Or(inner) => Condition::Or(all(inner)),
            Condition::IsAutocommit => Condition::IsAutocommit,
        }
    }
}

/// What a step returns if it succeeds.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StepRows {
    /// The declared types are as they are written in the schema.
    pub columns: Vec<Column>,
    pub rows: Vec<Vec<Value>>,
    /// Set only for INSERT, UPDATE and DELETE.
    pub rows_affected: Option<u64>,
    /// Set only for INSERT.
    pub last_insert_rowid: Option<i64>,
}

impl StepRows {
    /// The approximate memory that the rows take.
    pub fn bytes(&self) -> usize {
        self.rows.iter().flatten().map(|value| VALUE_BYTES + value.bytes()).sum()
    }
}

pub type StepResult = Result<StepRows, SqlError>;

/// What is known of a statement before it runs.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Description {
    /// The names with their prefix; `None` for a plain `?`.
    pub parameters: Vec<Option<String>>,
    pub columns: Vec<Column>,
    pub is_explain: bool,
    pub is_readonly: bool,
}

/// The state that a session keeps between transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SessionState {
    pub last_insert_rowid: i64,
    pub changes: i64,
    /// The encoded `sql::policy::settings::PragmaSettings`.
    pub pragmas: [u8; 4],
    /// `PRAGMA defer_foreign_keys` is on, until the next transaction ends.
    pub defers_foreign_keys: bool,
    /// The last step was a COMMIT that failed and left no transaction.
    pub has_failed_commit: bool,
    /// The session uses the native API, not Hrana, and binds parameters as `/db/request` does.
    pub is_native: bool,
    /// The steps are a script, whose rows are discarded (feature level 4). Set only in log entries
    /// and while such steps run.
    pub ignores_rows: bool,
    /// Its client takes values as SQL literals, and so also text that is not UTF-8 (level 9).
    pub is_exact: bool,
}

impl SessionState {
    pub const BYTES: usize = 21;

    /// The state of a new session. `None`: it enforces foreign keys if the cluster does (`-fk`).
    pub fn new(foreign_keys: Option<bool>) -> SessionState {
        let foreign_keys = foreign_keys.map_or(0, |on| 1 + u8::from(on));
        SessionState { pragmas: [foreign_keys, 0, 0, 0], ..SessionState::default() }
    }

    /// The state of a new session of our own API.
    pub fn native() -> SessionState {
        SessionState { is_native: true, ..SessionState::new(None) }
    }

    pub fn encode(self) -> [u8; SessionState::BYTES] {
        let mut bytes = [0; SessionState::BYTES];
        LE::write_i64(&mut bytes[..8], self.last_insert_rowid);
        LE::write_i64(&mut bytes[8..16], self.changes);
        bytes[16..20].copy_from_slice(&self.pragmas);
        bytes[20] = u8::from(self.defers_foreign_keys)
            | (u8::from(self.has_failed_commit) << 1)
            | (u8::from(self.is_native) << 2)
            | (u8::from(self.ignores_rows) << 3)
            | (u8::from(self.is_exact) << 4);
        bytes
    }

    /// Needs no validation: any bytes give a state that a client could also reach with SQL.
    pub fn decode(bytes: [u8; SessionState::BYTES]) -> SessionState {
        SessionState {
            last_insert_rowid: LE::read_i64(&bytes[..8]),
            changes: LE::read_i64(&bytes[8..16]),
            pragmas: std::array::from_fn(|n| bytes[16 + n]),
            defers_foreign_keys: bytes[20] & 1 != 0,
            has_failed_commit: bytes[20] & 2 != 0,
            is_native: bytes[20] & 4 != 0,
            ignores_rows: false,
            is_exact: bytes[20] & 16 != 0,
        }
    }
}

/// Steps that the applier runs as one connection of SQLite would. They begin and end outside of a
/// transaction.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Batch {
    pub steps: Vec<Step>,
    /// The session's state before the first step.
    pub state: SessionState,
    /// The limit on SQLite's VM steps, as in [`super::Request`].
    pub vm_steps_max: u64,
    /// Set if the steps are an interactive transaction of feature level 3, from BEGIN to COMMIT.
    pub told: Option<Observed>,
}

impl Batch {
    /// An empty batch that only fetches the result of the COMMIT with the same idempotency key.
    pub fn outcome_query() -> Batch {
        Batch { told: Some(Observed::default()), ..Batch::default() }
    }

    pub fn is_outcome_query(&self) -> bool {
        self.steps.is_empty() && self.told.is_some()
    }
}

/// What the client of an interactive transaction has observed. The transaction commits only if its
/// steps give the same results again.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    /// The time that the transaction's SQL sees, in microseconds since the Unix epoch.
    pub time_us: i64,
    /// The seed of the transaction's random numbers, and its id at the write lock.
    pub seed: u64,
    /// The hash of each step's result, or [`Observed::ANY`].
    pub digests: Vec<u128>,
}

impl Observed {
    /// A digest that matches every result.
    pub const ANY: u128 = 0;
}

/// The outcome of a [`Batch`].
#[derive(Clone, Debug, PartialEq)]
pub struct BatchResult {
    /// The result of each step, or `None` if it was skipped. Steps beyond the end of this list had
    /// no effect, and the session must run them again. One extra item is the error that aborted the
    /// session's open transaction. An interactive transaction has only the result of its COMMIT.
    pub steps: Vec<Option<StepResult>>,
    /// The session's state after these steps.
    pub state: SessionState,
}
