//! Records in a file which rows a replay writes. `undo` needs that, as no state of the database
//! shows that a key was reused, or that a column was set to the value that it had.
//!
//! A rollback cuts off the end of the file. A running node has no journal, only a replay does.

use crate::apply::observers::observer::{EntryEnd, EntryStart, Observer};
use crate::apply::observers::schema::StatementInfo;
use crate::fatal::Fatal;
use crate::language::tokens::{Token, Tokens};
use crate::policy::authorizer::belongs_to_sqlite;
use byteorder::{ByteOrder, LE};
use ferrolite_base::command::ValueRef;
use ferrolite_sqlite::scoped::Scoped;
use ferrolite_sqlite::{Connection, PreparedStatement, RowAccess, RowWatch};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::rc::Rc;

const BUFFER_BYTES: usize = 256 * 1024;
/// A longer value is kept as its hash, unless it may have to be restored.
const CELL_BYTES_MAX: usize = 64;

thread_local! {
    static RECORD: RefCell<Option<Recorder>> = const { RefCell::new(None) };
}

/// A value as its type and bytes, by which it is compared. Empty: NULL.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct Cell(Vec<u8>);

pub(crate) type Row = Vec<Cell>;

impl Cell {
    pub fn of(value: ValueRef<'_>) -> Cell {
        let tagged = |tag: u8, bytes: &[u8]| Cell([&[tag], bytes].concat());
        match value {
            ValueRef::Null => Cell::default(),
            ValueRef::Integer(number) => tagged(b'i', &number.to_le_bytes()),
            ValueRef::Real(number) => tagged(b'r', &number.to_le_bytes()),
            ValueRef::Text(bytes) => tagged(b't', bytes),
            ValueRef::Blob(bytes) => tagged(b'b', bytes),
        }
    }

    pub fn value(&self) -> ValueRef<'_> {
        match self.0.split_first() {
            None => ValueRef::Null,
            Some((b'i', bytes)) => ValueRef::Integer(LE::read_i64(bytes)),
            Some((b'r', bytes)) => ValueRef::Real(LE::read_f64(bytes)),
            Some((b't', bytes)) => ValueRef::Text(bytes),
            Some((_, bytes)) => ValueRef::Blob(bytes),
        }
    }

    /// The value as a string, which is empty unless the value is a text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(self.0.strip_prefix(b"t").unwrap_or_default()).into_owned()
    }

    pub fn bytes(&self) -> usize {
        self.0.len()
    }

    pub fn shortened(self) -> Cell {
        match self.0.len() > CELL_BYTES_MAX {
            true => Cell::of(ValueRef::Blob(blake3::hash(&self.0).as_bytes())),
            false => self,
        }
    }
}

/// The write of a row. Without rows, it is a statement that has changed the schema.
#[derive(Default)]
pub(crate) struct Event {
    pub index: u64,
    /// Tells the statements of the journal apart.
    pub statement: u64,
    /// The name of the table in lower case, or the SQL. Empty: the database was replaced.
    pub subject: String,
    /// The rowid, and then the columns that are not generated.
    pub old: Option<Row>,
    pub new: Option<Row>,
    /// For each cell of the row, 1 if an update has set it.
    pub set: Vec<u8>,
    /// An insert has left the choice of the rowid to the database.
    pub is_assigned: bool,
}

/// Appends what `write` appends, behind its length.
fn framed(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend([0; 4]);
    write(out);
    let length = out.len() - start - 4;
    LE::write_u32(&mut out[start..], length as u32);
}

fn frames(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = LE::read_u32(bytes.split_off(..4)?);
        bytes.split_off(..length as usize)
    })
}

impl Event {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend([self.index, self.statement].map(u64::to_le_bytes).as_flattened());
        out.push(self.is_assigned.into());
        framed(out, |out| out.extend(self.subject.as_bytes()));
        framed(out, |out| out.extend(&self.set));
        for row in [&self.old, &self.new] {
            framed(out, |out| {
                row.iter().flatten().for_each(|it| framed(out, |out| out.extend(&it.0)))
            });
        }
    }

    /// Reads the event at `position`. Also returns the position of the next one.
    pub fn read(file: &File, position: u64) -> io::Result<(Event, u64)> {
        let mut length = [0; 4];
        file.read_exact_at(&mut length, position)?;
        let mut bytes = vec![0; u32::from_le_bytes(length) as usize];
        file.read_exact_at(&mut bytes, position + 4)?;
        let mut parts = frames(&bytes[17..]);
        let [subject, set, old, new] = [(); 4].map(|()| parts.next().unwrap_or_default());
        let row =
            |it: &[u8]| (!it.is_empty()).then(|| frames(it).map(|it| Cell(it.to_vec())).collect());
        let event = Event {
            index: LE::read_u64(&bytes),
            statement: LE::read_u64(&bytes[8..]),
            is_assigned: bytes[16] == 1,
            subject: String::from_utf8_lossy(subject).into_owned(),
            set: set.to_vec(),
            old: row(old),
            new: row(new),
        };
        Ok((event, position + 4 + bytes.len() as u64))
    }
}

/// The first words of a statement that changes the schema, in lower case. They name its object.
pub(crate) fn first_words(sql: &str) -> Vec<String> {
    let words = Tokens::new(sql).take_while(|it| *it != Token::Symbol('(') && !it.is("as"));
    words.take(12).map(|it| it.name().to_ascii_lowercase()).collect()
}

#[derive(Default)]
struct Recorder {
    /// `None`: the recording has not begun.
    file: Option<Rc<File>>,
    failure: Option<io::Error>,
    /// The unwritten bytes, which follow the first `flushed` bytes of the file.
    buffer: Vec<u8>,
    flushed: u64,
    /// The length at the last commit, and at each open savepoint.
    committed: u64,
    savepoints: Vec<u64>,
    /// Entries up to this one are not recorded.
    after: u64,
    /// Entries up to this one are recorded with their long values.
    whole_until: u64,
    /// Only inserts whose rowid the database has chosen are recorded.
    is_sparse: bool,
    ignored: BTreeSet<String>,
    column_sets: Vec<Vec<u8>>,
    /// This field and those below describe the running statement.
    index: u64,
    statement: u64,
    /// DROP TABLE may first delete the rows, although a rebuild brings them back.
    dropped: Vec<String>,
    assigned: BTreeMap<String, i64>,
}

fn with_recorder<T>(work: impl FnOnce(&mut Recorder) -> T) -> Option<T> {
    RECORD.with_borrow_mut(|recorder| recorder.as_mut().map(work))
}

impl Recorder {
    fn note_gap(&mut self) {
        self.cut(self.committed);
        self.add(Event::default());
        self.committed = self.length();
        self.after = self.index.max(self.after);
    }

    fn length(&self) -> u64 {
        self.flushed + self.buffer.len() as u64
    }

    fn cut(&mut self, length: u64) {
        self.flushed = self.flushed.min(length);
        self.buffer.truncate((length - self.flushed) as usize);
    }

    fn flush(&mut self) {
        if let Some(Err(error)) =
            self.file.as_ref().map(|it| it.write_all_at(&self.buffer, self.flushed))
        {
            self.failure = Some(error);
        }
        self.flushed = self.length();
        self.buffer.clear();
    }

    fn add(&mut self, event: Event) {
        if self.is_sparse && !event.is_assigned {
            return;
        }
        let event = Event { index: self.index, statement: self.statement, ..event };
        framed(&mut self.buffer, |out| event.write(out));
        if self.buffer.len() > BUFFER_BYTES {
            self.flush();
        }
    }

    fn add_row(&mut self, row: &RowAccess<'_>) {
        let subject = row.table.to_ascii_lowercase();
        if belongs_to_sqlite(&subject)
            || self.is_sparse && row.old_rowid.is_some()
            || row.is_overwritten()
            || self.ignored.contains(&subject)
            || self.dropped.contains(&subject)
        {
            return;
        }
        let cells = |rowid, is_new| {
            let values =
                row.plain_columns().map(|at| if is_new { row.after(at) } else { row.before(at) });
            let cells = [ValueRef::Integer(rowid)].into_iter().chain(values).map(Cell::of);
            cells
                .map(|it| if self.index > self.whole_until { it.shortened() } else { it })
                .collect()
        };
        let old = row.old_rowid.map(|it| cells(it, false));
        let new = row.new_rowid.map(|it| cells(it, true));
        let set = row.old_rowid.and(row.new_rowid).and(self.column_sets.get(row.column_set()));
        let set = [0].iter().chain(set.into_iter().flatten()).copied().collect();
        let is_assigned = old.is_none() && self.assigned.remove(row.table) == row.new_rowid;
        self.add(Event { subject, old, new, set, is_assigned, ..Event::default() });
    }
}

/// While a journal exists, it can record the writes to databases that this thread opens.
pub struct Journal {
    pub(crate) file: Rc<File>,
    _recorder: Scoped<Option<Recorder>>,
}

impl Journal {
    pub fn new(file: File) -> Journal {
        Journal { file: Rc::new(file), _recorder: Scoped::set(&RECORD, Some(Recorder::default())) }
    }

    /// Records the entries after `after`. It can restore the rows of those up to `whole_until`.
    /// `is_sparse`: only the inserts whose rowid the database has chosen.
    pub fn begin(&self, after: u64, whole_until: u64, is_sparse: bool) {
        with_recorder(|it| {
            it.file = Some(Rc::clone(&self.file));
            it.is_sparse = is_sparse;
            it.after = after;
            it.index = after;
            it.whole_until = whole_until;
        });
    }

    /// Records that the events so far do not lead to the state with which the replay goes on.
    pub fn note_gap(&self) {
        with_recorder(Recorder::note_gap);
    }

    pub(crate) fn ignore(&self, tables: BTreeSet<String>) {
        with_recorder(|it| it.ignored = tables);
    }

    /// Gives the length of the committed events in the file.
    pub fn flush(&self) -> io::Result<u64> {
        let flush = |it: &mut Recorder| {
            it.flush();
            it.failure.take().map_or(Ok(it.committed), Err)
        };
        with_recorder(flush).unwrap_or(Ok(0))
    }
}

pub(in crate::apply) fn is_open() -> bool {
    RECORD.with_borrow(Option::is_some)
}

pub(in crate::apply) fn note_assigned(table: &str, rowid: i64) {
    with_recorder(|it| it.assigned.insert(table.to_owned(), rowid));
}

impl ferrolite_sqlite::ColumnSets for Recorder {
    fn number(set: &[u8]) -> usize {
        let number = with_recorder(|Recorder { column_sets, .. }| {
            column_sets.iter().position(|it| it == set).unwrap_or_else(|| {
                column_sets.push(set.to_vec());
                column_sets.len() - 1
            })
        });
        number.unwrap_or(0)
    }
}

/// The applier's side of the journal.
pub(crate) struct Journaling {
    is_on: bool,
}

/// A statement that is being recorded.
pub(in crate::apply) struct Watched<'a> {
    _rows: RowWatch<'a>,
    start: u64,
}

impl Watched<'_> {
    pub fn end(self, is_undone: bool) {
        if is_undone {
            with_recorder(|it| it.cut(self.start));
        }
    }
}

impl Journaling {
    pub fn open(connection: &Connection, applied: u64) -> Journaling {
        let opened = with_recorder(|it| {
            connection.number_column_sets::<Recorder>();
            // A load has replaced the database, or the replay begins again at a base backup.
            if it.file.is_some() && applied != it.index {
                it.note_gap();
            }
        });
        Journaling { is_on: opened.is_some() }
    }

    #[inline]
    fn with<T>(&self, work: impl FnOnce(&mut Recorder) -> T) -> Option<T> {
        if self.is_on { with_recorder(work) } else { None }
    }

    /// Records a scheduled VACUUM, which does not pass through `statement_begins`.
    pub(in crate::apply) fn note_vacuum(&self) {
        let event = Event { subject: "VACUUM".to_owned(), ..Event::default() };
        self.with(|it| it.file.is_some().then(|| framed(&mut it.buffer, |out| event.write(out))));
    }

    #[inline]
    pub(in crate::apply) fn statement_begins<'a>(
        &self,
        connection: &'a Connection,
        info: &StatementInfo,
        statement: &PreparedStatement,
    ) -> Option<Watched<'a>> {
        self.with(|it| {
            let start = (it.file.is_some() && it.index > it.after).then(|| it.length())?;
            it.statement += 1;
            it.assigned.clear();
            it.dropped = if info.facts.drops { first_words(statement.sql()) } else { Vec::new() };
            if info.ddl {
                it.add(Event { subject: statement.sql().to_owned(), ..Event::default() });
            }
            let _rows = connection.watch_rows(|row| _ = with_recorder(|it| it.add_row(row)));
            Some(Watched { _rows, start })
        })?
    }
}

impl Observer for Journaling {
    fn entry_began(&mut self, _: &Connection, entry: &EntryStart<'_>) -> Result<(), Fatal> {
        self.with(|it| it.index = entry.index.0);
        Ok(())
    }

    fn entry_ended(&mut self, _: &Connection, entry: &EntryEnd<'_>) -> Result<(), Fatal> {
        self.with(|it| it.index = entry.id.index.0);
        Ok(())
    }

    fn committed(&mut self, _: &Connection) -> Result<(), Fatal> {
        self.with(|it| it.committed = it.length());
        self.savepoint_released(0);
        Ok(())
    }

    fn rolled_back(&mut self, _: &Connection) -> Result<(), Fatal> {
        self.with(|it| it.cut(it.committed));
        self.savepoint_released(0);
        Ok(())
    }

    fn savepoint_set(&mut self) {
        self.with(|it| it.savepoints.push(it.length()));
    }

    fn rolled_back_to(&mut self, _: &Connection, number: usize) -> Result<(), Fatal> {
        self.with(|it| it.cut(it.savepoints[number]));
        self.savepoint_released(number + 1);
        Ok(())
    }

    fn savepoint_released(&mut self, number: usize) {
        self.with(|it| it.savepoints.truncate(number));
    }
}
