//! Where the rows of a file start, and what its columns are called.

use crate::header::{self, Verdict};
use crate::held::Held;
use crate::message::{Message, counted, shown};
use crate::names::is_usual_name;
use crate::options::{Format, Options};
use crate::read::TableReader;
use crate::record::{Kind, Record};
use crate::repeats::{Names, Repeat};
use crate::sample::{Sample, is_comment};

/// So many lines above the names of the table are a title, however wide they are.
const WIDE_TITLE_LINES_MAX: usize = 6;

/// A column of a table that exists.
#[derive(Clone, Debug)]
pub struct TableColumn {
    pub name: String,
    /// In capital letters.
    pub type_name: String,
    /// It refuses NULL.
    pub is_required: bool,
    pub held: Held,
}

impl TableColumn {
    /// Gives three texts for each column of the table in its parameter. A rowid takes NULL.
    pub const QUERY: &str = "SELECT name, upper(type), \
        CAST(\"notnull\" AND NOT (pk AND upper(type) = 'INTEGER') AS TEXT) FROM pragma_table_info(?)";

    /// The columns in the rows of [`Self::QUERY`], each with a sample of its values.
    pub fn sampled(
        table: &str,
        rows: Vec<Vec<String>>,
        query: impl FnMut(&str) -> Option<Vec<Vec<String>>>,
    ) -> Vec<TableColumn> {
        let columns = Vec::from_iter(rows.into_iter().filter_map(TableColumn::from_row));
        let held = Held::read(table, &Vec::from_iter(columns.iter().map(|it| &*it.name)), query);
        columns.into_iter().zip(held).map(|(column, held)| TableColumn { held, ..column }).collect()
    }

    pub fn from_row(row: Vec<String>) -> Option<TableColumn> {
        let [name, type_name, not_null] = row.try_into().ok()?;
        Some(TableColumn { name, type_name, is_required: not_null != "0", held: Held::default() })
    }
}

/// The column of this name. If there is none, `Unit Price` also finds `unit_price`.
pub fn find(table: &[TableColumn], name: &str) -> Option<usize> {
    let key = |name: &str| {
        name.to_lowercase().replace(|c: char| c.is_whitespace() || "_-".contains(c), "")
    };
    table.iter().position(|column| column.name.eq_ignore_ascii_case(name)).or_else(|| {
        let wanted = key(name);
        let mut similar = (0..table.len()).filter(|at| key(&table[*at].name) == wanted);
        similar.next().filter(|_| similar.next().is_none())
    })
}

#[derive(Default)]
pub struct Layout {
    /// Records above the header, and records of the header.
    pub skip: usize,
    pub header: usize,
    /// The line of the header.
    pub line: u64,
    /// `None`: the columns are known by their positions, or by their keys.
    pub names: Option<Vec<String>>,
    /// The fields of a row. `None`: any number.
    pub width: Option<usize>,
    pub has_one_column: bool,
    known: Names,
}

/// How the texts of a record compare with the names of a table.
struct HeaderMatch {
    is_complete: bool,
    is_likely: bool,
    has_any: bool,
    /// A name that is at another position in the table.
    moved: Option<String>,
}

impl HeaderMatch {
    fn of(record: &Record, table: &[TableColumn]) -> HeaderMatch {
        let found: Vec<_> =
            record.filled().map(|(at, name)| (at, name, find(table, name))).collect();
        let known = found.iter().filter(|(_, _, to)| to.is_some()).count();
        let moved = found.iter().find(|(at, _, to)| to.is_some_and(|to| to != *at));
        HeaderMatch {
            is_complete: known == found.len() && (known > 1 || record.len() == 1),
            is_likely: 2 * known > found.len(),
            has_any: known > 0,
            moved: moved.map(|(_, name, _)| shown(name)),
        }
    }
}

impl Layout {
    /// `table` is empty if it is new.
    pub fn of(
        reader: &mut TableReader,
        options: &Options,
        table: &[TableColumn],
    ) -> Result<Layout, Message> {
        if reader.has_keys() {
            return Ok(Layout::default());
        }
        let skip = options.skip.unwrap_or(0);
        let mut sample = Sample::of(reader, skip);
        if let Some(error) = sample.error.take() {
            return Err(error);
        }
        let mut layout = Layout { skip, ..Layout::default() };
        let finds_title = options.skip.is_none() && options.header != Some(0);
        let top = match finds_title {
            true => named_top(&sample, table).or_else(|| sample.top()),
            false => sample.first(),
        };
        let Some(top) = top else {
            layout.width = Some(table.len()).filter(|width| *width > 0);
            return Ok(layout);
        };
        let record = &sample.records[top];
        let format = reader.format();
        let notes = &mut reader.notes;
        let likeness = HeaderMatch::of(record, table);
        let judged = header::judge(&sample, top);
        // Words that the table does not know may be a row, or its names in other words.
        let is_foreign = judged == Verdict::Words && !table.is_empty() && !likeness.has_any;
        let verdict = match judged {
            _ if likeness.is_likely => Verdict::Header,
            _ if format == Format::Json && record.len() == 1 => Verdict::Row,
            _ if is_foreign => Verdict::Row,
            // The names of the table decide. One that it lacks is a question of the plan.
            Verdict::Words | Verdict::Mixed if !table.is_empty() => Verdict::Header,
            verdict => verdict,
        };
        let has_header = options.header.map_or(verdict != Verdict::Row, |records| records > 0);
        let header_at = top;
        let top = match has_header {
            true => top,
            false => header::first_row(&sample, top, format == Format::Csv),
        };
        layout.skip += top;
        layout.line = record.line;
        layout.header = options.header.unwrap_or(has_header.into());
        let may_join = format == Format::Csv && options.separator.is_none();
        notes.extend(title(&sample, top, verdict, has_header, may_join));
        if options.header.is_none() && !(format == Format::Json && record.len() == 1) {
            if has_header && sample.has_units(top + 1) {
                notes.push(units(&sample.records[top + 1]));
                layout.header = 2;
            }
            let is_settled = likeness.is_likely || layout.header == 2;
            let second = second_header(&sample, top, &layout).filter(|_| !is_settled);
            let is_below_header = header_at == 0
                && sample.skipped.as_ref().is_some_and(|it| it.filled().count() >= table.len());
            notes.extend(second.or_else(|| match is_foreign && !is_below_header {
                true => Some(name_or_value(record).hint(
                    "skip",
                    skip + header_at + 1,
                    "leaves it out, and fills the columns by position",
                )),
                false if has_header && !is_settled && is_lone(&sample, top, format) => {
                    Some(title_or_name(record, skip + top))
                }
                false => first_line(record, verdict, table.is_empty()),
            }));
        }

        let mut names = has_header.then_some(record);
        if let (Some(skipped), None, false) = (&sample.skipped, options.header, has_header) {
            let likeness = HeaderMatch::of(skipped, table);
            let is_as_wide =
                sample.from(0).all(|row| row.filled().all(|(at, _)| !skipped.get(at).is_blank()));
            if likeness.is_complete && (is_as_wide || skipped.filled().count() == table.len()) {
                names = Some(skipped);
            } else if let Some(name) = likeness.moved {
                let text =
                    format!("the skipped line has {name} at another position than the table");
                let question = Message::at(skipped.line, text)
                    .hint("header", 0, "fills the columns by position")
                    .hint("skip", skip - 1, "matches them by name");
                notes.push(question.question());
            }
        }

        let widest = sample.from(top).map(Record::len).max();
        layout.width = match names {
            None if !table.is_empty() => Some(table.len()),
            Some(names) if format == Format::Csv => Some(names.len()),
            _ => None,
        };
        layout.has_one_column = layout.width.or(widest) == Some(1);
        if let Some(names) = names {
            layout.known = Names::of(names, &sample, top + layout.header);
        }
        layout.names = names.map(|record| record.cells().map(|cell| cell.name().into()).collect());
        Ok(layout)
    }

    /// Whether a record has a single value, which is merged over the columns of a sheet.
    pub fn is_heading(&self, record: &Record) -> bool {
        record.has_span && !self.has_one_column && record.filled().count() == 1
    }

    /// Whether a record between the rows is a ruler, a comment, a heading, or the header of an
    /// appended file.
    pub fn is_filler(&self, record: &Record) -> bool {
        let Some(names) = &self.names else { return self.is_heading(record) };
        record.is_ruler()
            || self.is_heading(record)
            || record.len() == 1
                && names.len() > 1
                && record.get(0).kind == Kind::Bare
                && is_comment(record)
            || self.repeat(record).is_some()
    }

    /// Whether a record is the header of an appended file, and how that has its columns.
    pub fn repeat(&self, record: &Record) -> Option<Repeat> {
        let names = self.names.as_ref()?;
        let is_same = names.iter().enumerate().all(|(at, known)| record.get(at).name() == known)
            && (self.has_one_column || record.filled().count() > 1);
        match is_same {
            true => Some(Repeat { order: Vec::new(), is_certain: true }),
            false => self.known.repeat(record),
        }
    }
}

/// A header that shows itself by its names, even below a title that is as wide as the table.
fn named_top(sample: &Sample, table: &[TableColumn]) -> Option<usize> {
    let records = &sample.records;
    let first = sample.first()?;
    if table.is_empty() {
        let next = (first + 1..records.len()).find(|at| !records[*at].is_blank())?;
        let is_title = next > first + 1
            && sample.from(0).all(|record| record.filled().count() == 1)
            && !is_usual_name(records[first].label())
            && is_usual_name(records[next].label())
            && header::judge(sample, next) == Verdict::Header;
        return is_title.then_some(next);
    }
    let at = records.iter().position(|record| {
        record.filled().count() >= table.len().min(2)
            && record.filled().all(|(_, name)| find(table, name).is_some())
    })?;
    let above = || records[..at].iter().filter(|record| !record.is_blank());
    let is_title = above().all(|record| record.filled().count() < records[at].filled().count())
        || at <= WIDE_TITLE_LINES_MAX && records[at - 1].is_blank();
    is_title.then_some(at)
}

/// Reports the lines above `top`, or asks about them. `may_join`: the separator is a guess.
fn title(
    sample: &Sample,
    top: usize,
    verdict: Verdict,
    has_header: bool,
    may_join: bool,
) -> Option<Message> {
    let title = sample.records[..top].iter().find(|record| !record.is_blank())?;
    let (label, last) = (shown(title.label()), &sample.records[top - 1]);
    let is_certain =
        verdict == Verdict::Header || last.is_blank() || last.is_ruler() || is_comment(last);
    let ask = |other: &str| {
        let question = Message::at(title.line, format!("{label} may be a title or {other}"));
        question.question().hint("skip", top, "leaves it out")
    };
    let start = |record: &Record| record.filled().next().map(|(at, _)| at);
    let is_group =
        last.has_span && (last.filled().count() > 1 || start(last) > start(&sample.records[top]));
    Some(if is_group {
        let label = shown(last.filled().last().map_or("", |(_, text)| text));
        let text = format!("{label} is merged over columns, and may be a title or a part of names");
        let question = Message::at(last.line, text).question().hint("skip", top, "leaves it out");
        question.hint("skip", top - 1, "starts at this line")
    } else if sample.has_rows_above(top) {
        let lines = counted(top as u64, "line");
        let text = format!("{label} may begin a title or a narrower table ({lines})");
        let question = Message::at(title.line, text).hint("skip", top, "leaves these lines out");
        question.question().hint("skip", 0, "starts at the first line")
    } else if !is_certain && may_join && top == 1 && title.len() == 1 {
        ask("the start of a single column").hint("separator", "none", "reads whole lines as values")
    } else if !is_certain && !has_header {
        ask("a row").hint("header", 0, "imports it")
    } else {
        let lines = counted(top as u64, "line");
        let text = format!("the title {label} is left out ({lines} above the table)");
        Message::at(title.line, text).changing().hint("skip", 0, "starts at the first line")
    })
}

/// Only brackets prove that a short word is a unit.
fn units(record: &Record) -> Message {
    let label = shown(record.label());
    let note = if record.filled().all(|(_, text)| text.starts_with(['[', '('])) {
        Message::at(record.line, format!("a line of units such as {label} is left out")).changing()
    } else {
        let text = format!("{label} may be in a line of units or in a row");
        Message::at(record.line, text).question().hint("header", 2, "leaves the line out")
    };
    note.hint("header", 1, "makes it a row")
}

/// Asks about names in a later line, above which all may be a preamble.
fn second_header(sample: &Sample, top: usize, layout: &Layout) -> Option<Message> {
    let records = &sample.records;
    let names = Names::of(&records[top], sample, top + 1);
    let mut below = (top + 1..records.len()).take_while(|at| {
        layout.header == 0 || names.repeat(&records[*at]).is_none_or(|it| it.order.is_empty())
    });
    let at = below.find(|at| {
        header::is_second_header(sample, top, *at)
            && (layout.header == 0 || *at == top + 1 || names.repeat(&records[*at]).is_none())
    })?;
    let text = format!("{} may be in a header or in a row", shown(records[at].label()));
    let question = Message::at(records[at].line, text)
        .hint("skip", layout.skip + at - top, "takes the names from this line")
        .hint("header", at - top + 1, "takes them from the first, and leaves this one out")
        .hint("header", layout.header, "makes it a row");
    Some(question.question())
}

/// Whether a record would name only the first of several columns.
fn is_lone(sample: &Sample, at: usize, format: Format) -> bool {
    let record = &sample.records[at];
    record.filled().map(|(column, _)| column).eq([0])
        && (record.len() > 1 || format == Format::Xlsx)
        && sample.from(at + 1).next().is_some_and(|row| row.filled().count() > 1)
}

fn title_or_name(record: &Record, above: usize) -> Message {
    let text = format!("{} may be a title or the name of a column", shown(record.label()));
    let question = Message::at(record.line, text).hint("skip", above + 1, "leaves it out");
    question.question().hint("header", 1, "takes it for the names")
}

fn first_line(record: &Record, verdict: Verdict, is_new: bool) -> Option<Message> {
    let note = match verdict {
        Verdict::Header => return None,
        Verdict::Row if !is_new => return None,
        Verdict::Row => {
            let text = "no header was found: the first line has no names, and becomes a row";
            Message::at(record.line, text)
        }
        Verdict::Words | Verdict::Mixed => name_or_value(record),
    };
    Some(note.hint("header", 1, "takes it for the names"))
}

fn name_or_value(record: &Record) -> Message {
    let text = format!("{} may be the name of a column or a value", shown(record.label()));
    Message::at(record.line, text).question().hint("header", 0, "makes the line a row")
}
