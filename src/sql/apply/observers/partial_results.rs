//! Records the results so far of an entry that is applied statement by statement. After a crash,
//! the entry continues where it stopped, and nothing is repeated or lost.
//!
//! Each commit of a statement adds a row to the reserved table. The commit that ends the entry
//! removes these rows. They tell where in the request to continue. (Statements that are done are
//! not even compiled again: after they have run, they may no longer compile.) For an entry with a
//! request id, they also hold the results for the client. An entry that is only interrupted, as for
//! lack of space, still has its client, so all of its results stay in memory too.
//!
//! The format of a row, integers little-endian: number of strings that ended since the last row
//! u32, whether their results are kept u8: 0 no, 1 yes (then: length u32 and an outcome that holds
//! them), 2 no, but all of them were errors (older programs write 0 for it). Then
//! for the statement: bytes of its string used u64, parameters used u64, result bytes so far u64,
//! how it ended u8: 0 without rows, 1 with rows that are not kept, 2 with rows (length u32 and an
//! outcome), 3 with an error and its text, 4 the same for a read. From feature level 5 on, a row
//! begins with [`CarriedState`]: its first two numbers, and one byte for each of its flags. From
//! level 9 on, its response bytes u64 follow.

use crate::apply::observers::observer::{EntryStart, Observer};
use crate::apply::result::{PendingRows, Rows, StatementEnd};
use crate::apply::retries::request_ids::OUTCOME_BYTES_MAX;
use crate::apply::rules::Rules;
use crate::fatal::Fatal;
use crate::own_table;
use crate::policy::authorizer::RESERVED_TABLE;
use ferrolite_base::command::{Outcome, StatementResult};
use ferrolite_sqlite::{Connection, PreparedStatement, Step};
use raft::Index;
use raft::bytes::Reader;

/// The rows below are those of `temporary_pages`, and are removed together with these.
pub(in crate::apply) const ROW_LOWEST: i64 = -(1 << 61);

const RESULTS_LOST: u8 = 0;
const RESULTS_KEPT: u8 = 1;
const RESULTS_LOST_ERRORS: u8 = 2;

const ENDED_NO_ROWS: u8 = 0;
const ENDED_ROWS_NOT_KEPT: u8 = 1;
const ENDED_ROWS: u8 = 2;
const ENDED_ERROR: u8 = 3;
const ENDED_ERROR_OF_READ: u8 = 4;

pub struct PartialResults {
    insert: PreparedStatement,
    delete: PreparedStatement,
    of_entry: EntryResults,
    /// The row for the statement that has just ended: its number and value. It is written with the
    /// next commit.
    next_row: Option<(i64, Vec<u8>)>,
    /// The rows of that statement, for `cached`.
    next_rows: NextRows,
    pub cached: CachedResults,
}

/// What the next commit does with the cached rows of the running SQL string.
#[derive(Default)]
enum NextRows {
    /// The statement has failed, or results are not cached.
    #[default]
    Clear,
    /// The statement has succeeded, with or without rows.
    Update(Option<Rows>),
}

/// The results of an unfinished entry up to its last commit. They outlive the connection, and
/// decide nothing that is stored: other replicas may not have them.
#[derive(Default)]
pub struct CachedResults {
    /// The entry, and the number of its statements that are done.
    upto: (Index, u64),
    results: Vec<StatementResult>,
    /// The pending rows of the SQL string that has begun.
    rows: PendingRows,
}

/// What is missing of an entry's results, because it was too large to be kept across a crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lost {
    #[default]
    Nothing,
    /// Only errors are missing.
    Errors,
    /// Successful results may be missing too.
    Results,
}

/// What is gathered of the entry that runs.
#[derive(Default)]
struct EntryResults {
    /// The entry has a request id, so its results may be asked for after a crash.
    keeps_results: bool,
    /// The entry is a request that commits statement by statement.
    caches_results: bool,
    lost: Lost,
    /// Strings that have ended since the last row, and their results.
    strings: u32,
    results: Vec<StatementResult>,
    /// Some rows of progress are committed, so the end of the entry must remove them.
    is_written: bool,
}

/// A position between two statements of a string.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// Bytes of the string.
    pub bytes: usize,
    /// Parameters that the statements before it have used up.
    pub parameters: usize,
}

/// What a request hands from one commit to the next, besides its `EntryProgress`.
#[derive(Clone, Copy, Default)]
pub struct CarriedState {
    pub changes: i64,
    /// See `temporary_pages`.
    pub temporary_pages: u32,
    pub has_committed: bool,
    pub has_local_result: bool,
    pub was_refused: bool,
    pub response_bytes: Option<u64>,
}

impl CarriedState {
    fn encode(self) -> Vec<u8> {
        let flags = [self.has_committed, self.has_local_result, self.was_refused].map(u8::from);
        let mut bytes =
            [&self.changes.to_le_bytes()[..], &self.temporary_pages.to_le_bytes(), &flags].concat();
        bytes.extend(self.response_bytes.into_iter().flat_map(u64::to_le_bytes));
        bytes
    }

    fn decode(input: &mut Reader<'_, ()>, rules: Rules) -> Option<CarriedState> {
        let changes = input.i64().ok()?;
        let temporary_pages = input.u32().ok()?;
        let [has_committed, has_local_result, was_refused] = input.array().ok()?.map(|it| it != 0);
        Some(CarriedState {
            changes,
            temporary_pages,
            has_committed,
            has_local_result,
            was_refused,
            response_bytes: rules.limits_responses.then(|| input.u64()).transpose().ok()?,
        })
    }
}

/// Where an entry continues after a crash.
#[derive(Default)]
pub struct Resumed {
    pub carried: CarriedState,
    /// Strings that are done.
    pub strings: usize,
    pub results: Vec<StatementResult>,
    /// The next string, if it has begun.
    pub within: Option<PartialString>,
    pub lost: Lost,
    pub result_bytes: usize,
}

/// A string of which some statements are done.
pub struct PartialString {
    pub position: Position,
    pub rows: PendingRows,
    /// Set if a statement has failed and ended the string: the error, and whether it was a read.
    pub failed: Option<(String, bool)>,
}

impl PartialResults {
    pub fn prepare(connection: &Connection) -> Result<PartialResults, Fatal> {
        let delete = format!("DELETE FROM {RESERVED_TABLE} WHERE id < 0");
        Ok(PartialResults {
            insert: own_table::prepare_insert(connection)?,
            delete: own_table::prepare(connection, &delete)?,
            of_entry: EntryResults::default(),
            next_row: None,
            next_rows: NextRows::Clear,
            cached: CachedResults::default(),
        })
    }

    /// Completes `resumed` from the results in memory. After a restart, fills those from `resumed`.
    pub fn recall(&mut self, resumed: &mut Resumed) {
        let Some(within) = &mut resumed.within else { return };
        let cached = &mut self.cached;
        if cached.upto.1 > 0 {
            resumed.results = cached.results.clone();
            within.rows = cached.rows.clone();
        } else {
            cached.results = resumed.results.clone();
            cached.rows = within.rows.clone();
        }
    }

    /// The entry that runs was begun before a crash, and its rows were read.
    pub fn resume(&mut self, lost: Lost) {
        self.of_entry.is_written = true;
        self.of_entry.lost = lost;
    }

    /// The rows of a string of the entry are lost.
    pub fn note_lost_rows(&mut self) {
        self.of_entry.lost = Lost::Results;
    }

    /// What is missing of the entry's results.
    pub fn lost(&self) -> Lost {
        self.of_entry.lost
    }

    /// How many results are gathered that are not in a row yet.
    pub fn results(&self) -> usize {
        self.of_entry.results.len()
    }

    /// Frees the results of an entry that is applied.
    pub fn forget(&mut self) {
        self.cached = CachedResults::default();
        self.of_entry.results = Vec::new();
    }

    /// The gathered results from a position on, to correct them.
    pub fn results_from(&mut self, position: usize) -> impl Iterator<Item = &mut StatementResult> {
        self.of_entry.results.iter_mut().skip(position)
    }

    /// A string has ended, with this result if it has one.
    pub fn string_ended(&mut self, result: Option<&StatementResult>) {
        self.of_entry.strings += 1;
        if self.of_entry.caches_results {
            self.of_entry.results.extend(result.cloned());
        }
    }

    /// Statement number `number` of the entry (from 1) has ended: the next commit adds its row.
    pub fn statement_ended(
        &mut self,
        number: u64,
        carried: Option<CarriedState>,
        ran: &StatementEnd,
        position: Position,
        result_bytes: usize,
    ) {
        let id = -i64::try_from(number).expect("a request has fewer statements");
        let mut row = carried.map(CarriedState::encode).unwrap_or_default();
        row.extend(self.of_entry.row(ran, position, result_bytes));
        self.next_row = Some((id, row));
        self.next_rows = match ran {
            StatementEnd::Done(rows) if self.of_entry.caches_results => {
                NextRows::Update(rows.clone())
            }
            _ => NextRows::Clear,
        };
    }

    /// Removes all rows of the entry inside the open transaction, if any were committed.
    pub fn remove_rows(&mut self) -> Result<(), Fatal> {
        if self.of_entry.is_written { self.remove_all_rows() } else { Ok(()) }
    }

    /// Removes all rows inside the open transaction.
    pub fn remove_all_rows(&mut self) -> Result<(), Fatal> {
        own_table::run_with(&mut self.delete, &[], "forgetting an entry's statements")
    }
}

impl Observer for PartialResults {
    fn entry_began(&mut self, _: &Connection, entry: &EntryStart<'_>) -> Result<(), Fatal> {
        let caches_results = entry.is_alone
            && entry.command.action.request().is_some_and(|request| !request.transaction);
        let keeps_results = caches_results && entry.command.request.is_some();
        self.of_entry = EntryResults { keeps_results, caches_results, ..EntryResults::default() };
        if self.cached.upto != (entry.index, entry.progress.statements) {
            self.cached = CachedResults { upto: (entry.index, 0), ..CachedResults::default() };
        }
        Ok(())
    }

    fn committing(&mut self, _: &Connection) -> Result<(), Fatal> {
        let Some((id, row)) = &self.next_row else { return Ok(()) };
        own_table::write_row(&mut self.insert, *id, row, "recording a statement")
    }

    fn committed(&mut self, _: &Connection) -> Result<(), Fatal> {
        if let Some((id, _)) = self.next_row.take() {
            let cached = &mut self.cached;
            cached.upto.1 = id.unsigned_abs();
            cached.results.append(&mut self.of_entry.results);
            let before = std::mem::take(&mut cached.rows);
            let before = if self.of_entry.strings == 0 { before } else { PendingRows::None };
            cached.rows = match std::mem::take(&mut self.next_rows) {
                NextRows::Update(rows) => before.then(rows),
                NextRows::Clear => PendingRows::None,
            };
            self.of_entry.strings = 0;
            self.of_entry.is_written = true;
        }
        Ok(())
    }

    fn rolled_back(&mut self, _: &Connection) -> Result<(), Fatal> {
        self.next_row = None;
        self.next_rows = NextRows::Clear;
        Ok(())
    }
}

impl EntryResults {
    /// The row for a statement that has just ended.
    fn row(&self, ran: &StatementEnd, position: Position, result_bytes: usize) -> Vec<u8> {
        let mut out = self.strings.to_le_bytes().to_vec();
        // After a result that is lost, the later ones are of no use.
        let kept = if self.keeps_results && self.lost == Lost::Nothing {
            outcome_of(self.results.clone())
        } else {
            None
        };
        match kept {
            Some(outcome) => {
                out.push(RESULTS_KEPT);
                put_bytes(&mut out, &outcome);
            }
            None if !self.keeps_results || self.results.iter().all(StatementResult::is_error) => {
                out.push(RESULTS_LOST_ERRORS);
            }
            None => out.push(RESULTS_LOST),
        }
        for number in [position.bytes, position.parameters, result_bytes] {
            out.extend_from_slice(&(number as u64).to_le_bytes());
        }
        match ran {
            StatementEnd::Done(None) => out.push(ENDED_NO_ROWS),
            StatementEnd::Done(Some(Rows { columns, rows })) => {
                let rows = || StatementResult::Rows {
                    columns: columns.clone(),
                    rows: rows.clone(),
                    time: 0.0,
                };
                match if self.keeps_results { outcome_of(vec![rows()]) } else { None } {
                    Some(outcome) => {
                        out.push(ENDED_ROWS);
                        put_bytes(&mut out, &outcome);
                    }
                    None => out.push(ENDED_ROWS_NOT_KEPT),
                }
            }
            StatementEnd::Failed { text, is_read, .. } => {
                out.push(if *is_read { ENDED_ERROR_OF_READ } else { ENDED_ERROR });
                out.extend_from_slice(text.as_bytes());
            }
            StatementEnd::NeedsAlone => unreachable!("an entry that is alone needs nothing more"),
        }
        out
    }
}

/// The encoded results. `None`: they are too large to be kept, and then the outcome of the entry
/// will be too.
fn outcome_of(results: Vec<StatementResult>) -> Option<Vec<u8>> {
    Outcome { results, ..Outcome::default() }.encode_timeless(OUTCOME_BYTES_MAX)
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    let length = u32::try_from(bytes.len()).expect("an outcome that is kept is short");
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(bytes);
}

/// Reads the rows of an unfinished entry. Its progress says that there are some.
pub(crate) fn resume(connection: &Connection, rules: Rules) -> Result<Resumed, Fatal> {
    let sql = format!(
        "SELECT value FROM {RESERVED_TABLE} WHERE id < 0 AND id > {ROW_LOWEST} ORDER BY id DESC"
    );
    let mut statement = own_table::prepare(connection, &sql)?;
    let mut resumed = Resumed::default();
    let failed = |error| Fatal::sqlite("reading an entry's statements", &error);
    while statement.step().map_err(failed)? == Step::Row {
        let row = statement.column_bytes(0);
        add_row(&mut resumed, row, rules)
            .ok_or_else(|| Fatal::new("the results of an unfinished entry cannot be read"))?;
    }
    match resumed.within {
        Some(_) => Ok(resumed),
        None => Err(Fatal::new("the last entry is unfinished, and where it stopped is not known")),
    }
}

fn add_row(resumed: &mut Resumed, row: &[u8], rules: Rules) -> Option<()> {
    let mut input = Reader::<()>::new(row);
    if rules.knows_effects {
        resumed.carried = CarriedState::decode(&mut input, rules)?;
    }
    let strings = input.u32().ok()? as usize;
    let lost = match input.u8().ok()? {
        RESULTS_KEPT => {
            resumed.results.extend(take_outcome(&mut input)?.results);
            Lost::Nothing
        }
        RESULTS_LOST_ERRORS => Lost::Errors,
        _ => Lost::Results,
    };
    resumed.lost = resumed.lost.max(lost);
    let position =
        Position { bytes: take_number(&mut input)?, parameters: take_number(&mut input)? };
    resumed.result_bytes = take_number(&mut input)?;
    let before = match resumed.within.take() {
        Some(within) if strings == 0 => within.rows,
        _ => PendingRows::None,
    };
    resumed.strings += strings;
    let ended = input.u8().ok()?;
    let (rows, failed) = match ended {
        ENDED_NO_ROWS => (before.then(None), None),
        ENDED_ROWS_NOT_KEPT => (PendingRows::NotKept, None),
        ENDED_ROWS => match take_outcome(&mut input)?.results.pop()? {
            StatementResult::Rows { columns, rows, .. } => {
                (before.then(Some(Rows { columns, rows })), None)
            }
            _ => return None,
        },
        ENDED_ERROR | ENDED_ERROR_OF_READ => {
            let text = std::str::from_utf8(input.rest()).ok()?.to_owned();
            (PendingRows::None, Some((text, ended == ENDED_ERROR_OF_READ)))
        }
        _ => return None,
    };
    resumed.within = Some(PartialString { position, rows, failed });
    Some(())
}

fn take_number(input: &mut Reader<'_, ()>) -> Option<usize> {
    usize::try_from(input.u64().ok()?).ok()
}

fn take_outcome(input: &mut Reader<'_, ()>) -> Option<Outcome> {
    Outcome::decode(input.bytes().ok()?).ok()
}
