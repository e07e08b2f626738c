//! The first pass over a file: tells rows from empty lines and a footer, and collects the evidence
//! of each column.

use crate::column_stats::ColumnStats;
use crate::edges::Edges;
use crate::layout::Layout;
use crate::message::{Message, Occurrences, TEXT_EMPTY, counted, shown};
use crate::options::{FOOTER_ROWS_MAX, Format, Options};
use crate::read::TableReader;
use crate::record::{Cell, Kind, RECORD_BYTES_MAX, Record, too_large};
use crate::sample::{is_comment, is_typed};
use crate::subtotals::Subtotals;
use crate::totals::{MARKS, is_plain_total, is_sum, may_be_total};
use std::collections::VecDeque;

/// The most lines with the same fault that a message names.
pub const NAMED_LINES_MAX: usize = 10;
const PROGRESS_RECORDS: u64 = 4096;
/// A longer record is no footer, unless the user says so.
const FOOTER_BYTES_MAX: usize = 16 * 1024;

/// The first words of remarks below a table.
const REMARKS: [&str; 7] =
    ["source:", "note:", "exported ", "generated ", "printed ", "created on", "created by"];

/// Receives the work done and the total. An error ends the work.
pub type Progress<'a> = dyn FnMut(u64, u64) -> Result<(), Message> + 'a;

/// What a record is. Both passes must agree on it.
#[derive(PartialEq)]
pub enum Role {
    Above,
    Empty,
    /// See [`Layout::is_filler`].
    Filler,
    Row,
}

/// Visits each record with its role. Rows have their fields in the order of the first header.
pub fn read_roles(
    reader: &mut TableReader,
    layout: &Layout,
    options: &Options,
    mut visit: impl FnMut(&Record, Role) -> Result<bool, Message>,
) -> Result<Vec<String>, Message> {
    let mut role_of = roles(layout, options, reader.format());
    let width = layout.names.as_ref().map_or(0, Vec::len);
    let mut order = Vec::new();
    reader.read(&mut |record| {
        let role = role_of(record);
        if role == Role::Filler
            && let Some(repeat) = layout.repeat(record)
        {
            order = repeat.order;
        }
        let is_moved = role == Role::Row && !order.is_empty();
        let moved = is_moved.then(|| record.reordered(&order, width));
        visit(moved.as_ref().unwrap_or(record), role)
    })
}

/// A function that gives the role of one record after the other.
fn roles(layout: &Layout, options: &Options, format: Format) -> impl FnMut(&Record) -> Role {
    let mut count = 0_usize;
    move |record| {
        count = count.saturating_add(1);
        if count <= layout.skip.saturating_add(layout.header) {
            return Role::Above;
        }
        let is_row = !record.is_blank()
            || format == Format::Json
            || layout.has_one_column && has_quotes(record)
            || options.empty_rows == Some(true)
                && (record.len() > 1 || format == Format::Xlsx || layout.has_one_column)
            || has_quotes(record) && record.cells().any(|cell| cell.kind == Kind::Null);
        match is_row {
            false => Role::Empty,
            true if drops_filler(options, format) && layout.is_filler(record) => Role::Filler,
            true => Role::Row,
        }
    }
}

fn drops_filler(options: &Options, format: Format) -> bool {
    format != Format::Json && options.empty_rows != Some(true)
}

fn starts_with(text: &str, start: &str) -> bool {
    text.as_bytes()
        .get(..start.len())
        .is_some_and(|text| text.eq_ignore_ascii_case(start.as_bytes()))
}

fn has_quotes(record: &Record) -> bool {
    record.cells().any(|cell| cell.kind == Kind::Quoted)
}

/// What may call for another pass over the file.
pub struct Faults {
    /// A field has a quote that no program with quoting would write, and that matters for others.
    pub stray_quote_line: Option<u64>,
    /// Not all such quotes are inch marks: the texts have quotations of their own.
    pub has_quotations: bool,
    /// Rows with another number of fields than the rest.
    pub ragged: u64,
    pub longest_row: usize,
    /// Rows in which a field begins with a quote that does not enclose it.
    pub strays: u64,
    /// A field that was not read as quoted is spelled like `"a ""b"""`.
    pub has_doubled_quotes: bool,
    /// A field in quotes has a tab and a line end, so it may be parts of two rows.
    pub has_joined_lines: bool,
    pub has_bare_null: bool,
}

/// How the values of a column are written.
#[derive(Clone, Default)]
struct Quoting {
    quoted: u64,
    bare: u64,
    /// A value begins with a quote that does not enclose it.
    has_stray: bool,
    /// A value in quotes has an escaped one.
    has_escaped: bool,
    has_doubled: bool,
    has_joined: bool,
}

impl Quoting {
    fn add(&mut self, cell: Cell) {
        if cell.kind == Kind::Quoted {
            self.quoted += 1;
            self.has_escaped = self.has_escaped || cell.text.contains('"');
            self.has_joined |= cell.text.contains('\n') && cell.text.contains('\t');
        } else if cell.kind == Kind::Bare {
            self.bare += 1;
            self.has_stray |= cell.text.starts_with('"');
            let inner = cell.text.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
            self.has_doubled |= inner.is_some_and(|it| it.contains("\"\""));
        }
    }

    /// Whether a program has written the quotes, and they are not those of a few titles.
    fn is_proven(&self) -> bool {
        self.has_escaped || !self.has_stray && self.quoted >= (2 * self.bare).max(1)
    }
}

pub struct FirstPass<'a> {
    layout: &'a Layout,
    options: &'a Options,
    format: Format,
    is_thorough: bool,
    pub keys: Vec<String>,
    pub columns: Vec<ColumnStats>,
    pub rows: u64,
    /// The latest rows, while they may turn out to be a footer.
    pub footer: VecDeque<Record>,
    /// Rows with values beyond the last column.
    pub too_wide: Occurrences,
    ragged: u64,
    longest_row: usize,
    /// The first field without quotes around it that has one.
    bare_quote_line: Option<u64>,
    /// The first of them whose quote begins a quotation.
    quotation_line: Option<u64>,
    quoting: Vec<Quoting>,
    has_bare_null: bool,
    /// Without a header, rows that have another number of fields than those before.
    uneven: Occurrences,
    stray_quotes: Occurrences,
    /// Rows that lack a field which has a name.
    too_short: Occurrences,
    /// The line of the latest row.
    last_line: u64,
    /// The rows that seem to be totals and are no proven footer, and their lines.
    subtotals: Occurrences,
    pub totals: Vec<u64>,
    /// The sums of the columns at the latest of them, with each decimal mark.
    subtotal_sums: Vec<[f64; 2]>,
    /// Looks for totals with any label, unless an earlier pass has found them in these lines.
    sums: Option<Subtotals>,
    summed: Vec<u64>,
    /// The lines in the footer that are no rows in any case.
    held_filler: Vec<u64>,
    /// The latest record that is set off by an empty line and has a single text.
    lone: Option<Record>,
    edges: Edges,
    pub notes: Vec<Message>,
}

impl<'a> FirstPass<'a> {
    pub fn of(
        reader: &mut TableReader,
        layout: &'a Layout,
        options: &'a Options,
        is_new: bool,
        progress: &mut Progress,
    ) -> Result<FirstPass<'a>, Message> {
        let pass = FirstPass::without(Vec::new(), reader, layout, options, is_new, progress)?;
        // Only the whole file shows which sums are chance, and by then the columns have them.
        match pass.sums.as_ref().map(|sums| sums.lines(pass.last_line)) {
            Some(lines) if !lines.is_empty() => {
                FirstPass::without(lines, reader, layout, options, is_new, progress)
            }
            _ => Ok(pass),
        }
    }

    /// Takes the rows in the lines `summed` for totals.
    fn without(
        summed: Vec<u64>,
        reader: &mut TableReader,
        layout: &'a Layout,
        options: &'a Options,
        is_new: bool,
        progress: &mut Progress,
    ) -> Result<FirstPass<'a>, Message> {
        let format = reader.format();
        let seeks_sums =
            summed.is_empty() && format != Format::Json && options.totals != Some(true);
        let input = reader.input.clone();
        let mut first_pass = FirstPass {
            layout,
            options,
            format,
            is_thorough: !is_new || !options.types.is_empty(),
            keys: Vec::new(),
            columns: Vec::new(),
            rows: 0,
            footer: VecDeque::new(),
            too_wide: Occurrences::default(),
            ragged: 0,
            longest_row: 0,
            bare_quote_line: None,
            quotation_line: None,
            quoting: Vec::new(),
            has_bare_null: false,
            uneven: Occurrences::default(),
            stray_quotes: Occurrences::default(),
            too_short: Occurrences::default(),
            last_line: 0,
            subtotals: Occurrences::default(),
            totals: Vec::new(),
            subtotal_sums: Vec::new(),
            sums: seeks_sums.then(Subtotals::default),
            summed,
            held_filler: Vec::new(),
            lone: None,
            edges: Edges::default(),
            notes: Vec::new(),
        };
        let (mut count, mut blanks) = (0_u64, 0);
        let mut empty = Occurrences::default();
        let mut is_set_off = false;
        let mut filler = Occurrences::default();
        let mut headings = Occurrences::default();
        let (mut moved, mut renamed) = (Occurrences::default(), Occurrences::default());
        let mut is_remark = true;
        let mut has_text = false;
        first_pass.keys = read_roles(reader, layout, options, |record, role| {
            count += 1;
            if count.is_multiple_of(PROGRESS_RECORDS) {
                let (done, all) = input.progress();
                progress(done, all)?;
            }
            has_text = has_text || role == Role::Row || !record.is_blank();
            match role {
                Role::Row => first_pass.offer(record, (count - 1, blanks), is_set_off)?,
                Role::Filler => {
                    if layout.is_heading(record) {
                        headings.add(record.line, record.label());
                        is_remark &= first_pass.may_be_footer(record, is_set_off);
                    } else {
                        let lines = match layout.repeat(record) {
                            Some(repeat) if !repeat.is_certain => &mut renamed,
                            Some(repeat) if !repeat.order.is_empty() => &mut moved,
                            _ => &mut filler,
                        };
                        lines.add(record.line, record.label());
                    }
                    // Who counts the lines of a footer counts these too.
                    match options.footer {
                        Some(lines @ 1..) => first_pass.hold(record, lines)?,
                        None if !first_pass.footer.is_empty() => {
                            first_pass.hold(record, FOOTER_ROWS_MAX)?
                        }
                        _ => {}
                    }
                    if !first_pass.footer.is_empty() {
                        first_pass.held_filler.push(record.line);
                    }
                }
                Role::Empty => {
                    blanks += 1;
                    if record.len() > 1 || layout.has_one_column {
                        empty.add(record.line, "");
                    }
                }
                Role::Above => {}
            }
            is_set_off = role == Role::Empty;
            Ok(true)
        })?;
        // An empty array of JSON says that there are no rows, as a header alone does.
        if format != Format::Json && !has_text {
            return Err(Message::new(TEXT_EMPTY));
        }
        if format != Format::Json && count < layout.skip.saturating_add(layout.header) as u64 {
            let lines = counted(count, "line");
            return Err(Message::new(format!("the file ends above its rows, after {lines}")));
        }
        if options.footer.is_none() {
            first_pass.check_footer();
            first_pass.check_last_row();
            let FirstPass { edges, last_line, footer, notes, .. } = &mut first_pass;
            notes.extend(edges.second_table((count, blanks), *last_line, footer.len()));
        }
        if options.totals != Some(true) {
            first_pass.notes.extend(first_pass.edges.first_row(&first_pass.columns, layout));
        }
        first_pass.report_headings(&headings, is_remark);
        first_pass.report_headers(&moved, &renamed);
        first_pass.sum_up(&empty, &filler);
        Ok(first_pass)
    }

    pub fn faults(&self) -> Faults {
        let is_ambiguous = self.quoting.iter().any(|it| it.quoted > 0)
            && !self.quoting.iter().any(Quoting::is_proven);
        Faults {
            stray_quote_line: self.quotation_line.or(self.bare_quote_line).filter(|_| is_ambiguous),
            has_quotations: self.quotation_line.is_some(),
            ragged: self.ragged + self.uneven.count,
            longest_row: self.longest_row,
            strays: self.stray_quotes.count,
            has_doubled_quotes: self.quoting.iter().any(|it| it.has_doubled),
            has_joined_lines: self.quoting.iter().any(|it| it.has_joined),
            has_bare_null: self.has_bare_null,
        }
    }

    /// Takes a row, or holds it back. `above` has the records before it, and the empty ones.
    /// `is_set_off`: the last of them is empty.
    fn offer(
        &mut self,
        record: &Record,
        above: (u64, u64),
        is_set_off: bool,
    ) -> Result<(), Message> {
        if self.rows == 0 {
            self.edges.start = (record.line, above.0);
        } else if is_set_off {
            self.edges.take_set_off(record, above, &self.columns, self.options);
        }
        if is_set_off && record.filled().count() == 1 && !is_typed(record.label()) {
            self.lone = Some(record.clone());
        }
        let held =
            self.options.footer.unwrap_or_else(|| match self.may_be_footer(record, is_set_off) {
                true => FOOTER_ROWS_MAX,
                false => 0,
            });
        self.hold(record, held)
    }

    /// Keeps the last `held` records back, this one among them.
    fn hold(&mut self, record: &Record, held: usize) -> Result<(), Message> {
        self.release(held.saturating_sub(1));
        if held == 0 {
            self.take(record);
        } else if self.footer.iter().map(Record::bytes).sum::<usize>() > RECORD_BYTES_MAX {
            return Err(too_large(record.line));
        } else {
            self.footer.push_back(record.clone());
        }
        Ok(())
    }

    /// Makes rows of all held records but the last ones.
    fn release(&mut self, kept: usize) {
        while self.footer.len() > kept
            && let Some(record) = self.footer.pop_front()
        {
            if self.held_filler.binary_search(&record.line).is_ok() {
                continue;
            }
            if self.is_total(&record) && (is_plain_total(record.label()) || self.has_sum(&record)) {
                self.leave_out(&record);
            } else {
                self.take(&record);
            }
        }
    }

    fn is_total(&self, record: &Record) -> bool {
        self.options.totals != Some(true)
            && self.format != Format::Json
            && may_be_total(record.label())
            && (self.rows > 0 || is_plain_total(record.label()))
    }

    fn leave_out(&mut self, total: &Record) {
        self.subtotals.add(total.line, total.label());
        self.totals.push(total.line);
        self.sums.iter_mut().for_each(Subtotals::restart);
        self.subtotal_sums = self.columns.iter().map(|it| MARKS.map(|mark| it.sum(mark))).collect();
    }

    fn may_be_footer(&self, record: &Record, is_set_off: bool) -> bool {
        if self.format == Format::Json || record.bytes() > FOOTER_BYTES_MAX {
            return false;
        } else if self.rows == 0 {
            return self.is_total(record);
        }
        let label = record.label();
        let is_separate = (is_set_off || !self.footer.is_empty()) && !self.layout.has_one_column;
        self.is_drawn(record)
            || REMARKS.iter().any(|start| starts_with(label, start)) && record.filled().count() == 1
            || is_separate
                && record.filled().count() == 1
                && !is_typed(label)
                && (label.contains(':') || label.split(' ').count() > 3)
            || self.is_total(record)
    }

    /// Whether this is a comment, or what an SQL shell writes below a table.
    fn is_drawn(&self, record: &Record) -> bool {
        record.len() == 1 && self.format == Format::Csv && {
            let label = record.label();
            label == "```"
                || !self.layout.has_one_column && is_comment(record)
                || label.starts_with('(') && label.contains(" row")
        }
    }

    /// Whether a record has the sum of a column, from its start or from the latest total.
    fn has_sum(&self, record: &Record) -> bool {
        record.filled().skip(1).any(|(at, text)| {
            let latest = self.subtotal_sums.get(at).copied().unwrap_or_default();
            self.columns.get(at).is_some_and(|column| {
                [[0.0; 2], latest].into_iter().any(|before| is_sum(column, text, 1.0, before))
            })
        })
    }

    /// Asks about a last row that may be a total, or is a single text below an empty line.
    fn check_last_row(&mut self) {
        let total = self.edges.last_row(self.last_line, &self.columns);
        let total = total.filter(|_| self.options.totals != Some(true));
        let lone = self.lone.take().filter(|it| {
            it.line == self.last_line
                && self.rows > 1
                && it.label().starts_with(char::is_alphabetic)
                && (!self.layout.has_one_column || it.label().contains(": "))
        });
        let text = match (total, lone) {
            (Some(text), _) => text,
            (_, Some(lone)) => format!("{} may be a remark or a row", shown(lone.label())),
            _ => return,
        };
        let question = Message::at(self.last_line, text)
            .hint("footer", self.footer.len() + 1, "leaves it out")
            .hint("footer", self.footer.len(), "imports it");
        self.notes.push(question.question());
    }

    /// A footer is certain if it has the sum of a column, is set off, or lacks the separators.
    fn check_footer(&mut self) {
        let total = self.footer.iter().rposition(|record| self.is_total(record));
        if let Some(at) = total {
            self.release(self.footer.len() - at);
            if !self.has_sum(&self.footer[0]) {
                // It may be rounded, or count the rows. `North Total` alone proves too little.
                let first = &self.footer[0];
                let word = first.label().split(' ').next().unwrap_or_default();
                if may_be_total(word) && !self.layout.has_one_column {
                    let first = first.clone();
                    self.footer.pop_front();
                    self.leave_out(&first);
                } else {
                    self.release(self.footer.len() - 1);
                }
            }
        }
        let Some(first) = self.footer.front() else { return };
        let label = shown(first.label());
        let is_certain = total.is_some()
            || self.is_drawn(first)
            || self.lone.as_ref().is_some_and(|lone| lone.line == first.line)
            || first.len() == 1 && self.format == Format::Csv && !self.layout.has_one_column;
        let note = if is_certain {
            let lines = counted(self.footer.len() as u64, "line");
            let text = format!("the footer {label} is left out ({lines} below the table)");
            Message::at(first.line, text).changing()
        } else {
            let question = Message::at(first.line, format!("{label} may be a remark or a row"));
            question.question().hint("footer", self.footer.len(), "leaves it out")
        };
        self.notes.push(note.hint("footer", 0, "imports it"));
    }

    fn take(&mut self, record: &Record) {
        if self.summed.binary_search(&record.line).is_ok() {
            return self.leave_out(record);
        }
        self.rows += 1;
        self.longest_row = self.longest_row.max(record.bytes());
        let found = record.len();
        let line = record.line;
        self.last_line = line;
        self.quoting.resize(self.quoting.len().max(found), Quoting::default());
        self.quoting.iter_mut().zip(record.cells()).for_each(|(column, cell)| column.add(cell));
        self.has_bare_null |= record.has_bare_null && found > 1;
        if self.bare_quote_line.is_none() && record.has_bare_quote() {
            self.bare_quote_line = Some(line);
        }
        if self.quotation_line.is_none() && record.has_bare_quotation() {
            self.quotation_line = Some(line);
        }
        let width = self.layout.width.unwrap_or(found);
        if self.format == Format::Csv && self.rows > 1 && width != self.columns.len() {
            self.uneven.add(line, record.label());
        }
        if self.columns.len() < width {
            self.columns.resize_with(width, ColumnStats::default);
        }
        for (column, cell) in self.columns.iter_mut().zip(record.cells()) {
            column.take(cell, line, self.options, self.is_thorough);
        }
        if self.format != Format::Json {
            self.edges.take(record, self.rows);
        }
        if let Some(sums) = &mut self.sums {
            sums.take(record, &self.columns, self.rows);
        }
        if record.has_stray_quote {
            let stray = record.filled().find(|(_, text)| text.starts_with(['"', '\'']));
            self.stray_quotes.add(line, stray.map_or("", |(_, text)| text));
        }
        let rest = match (width..found).map(|at| record.get(at)).find(|cell| !cell.is_blank()) {
            Some(extra) => {
                self.too_wide.add(line, extra.text);
                "ignored"
            }
            None if self.format == Format::Csv
                && (record.is_short || found < width && self.lacks_field(found)) =>
            {
                self.too_short.add(line, record.label());
                "NULL"
            }
            None => return,
        };
        self.ragged += 1;
        if self.options.keeps_going && self.ragged <= NAMED_LINES_MAX as u64 {
            let text = format!("expected {width} columns but found {found}: the rest is {rest}");
            self.notes.push(Message::at(line, text).changing());
        }
    }

    /// A header may end with separators that the rows do not have.
    fn lacks_field(&self, found: usize) -> bool {
        let names = self.layout.names.as_ref();
        names.is_none_or(|names| names.iter().skip(found).any(|name| !name.is_empty()))
    }

    /// Missing fields may be left-out NULLs, but also a lost separator or the place of a cut.
    fn ask_about_fields(&mut self) {
        let (rows, fault) = match self.layout.width {
            Some(width) => (&self.too_short, format!("fewer than {width} fields")),
            None => (&self.uneven, "another number of fields than those above".to_owned()),
        };
        if !rows.any() {
            return;
        }
        let text = format!("the row {} has {fault}", shown(&rows.sample));
        let question = if rows.line == self.last_line {
            let lines = self.footer.len() + 1;
            Message::at(rows.line, text + ", so the file may be cut off").hint(
                "footer",
                lines,
                "leaves the row out",
            )
        } else {
            let rows_text = counted(rows.count, "row");
            Message::at(rows.line, format!("{text} ({rows_text}), so it may be damaged"))
        };
        self.notes.push(question.question().hint("keep_going", "yes", "ends short rows with NULL"));
    }

    /// In a single column, an empty line may be a NULL, and any other line a value.
    fn ask_about_lines(&mut self, empty: &Occurrences, filler: &Occurrences) -> bool {
        let is_gap = |line: u64| line < self.last_line;
        let question = if !self.layout.has_one_column || self.options.empty_rows.is_some() {
            return false;
        } else if empty.any() && is_gap(empty.line) {
            Message::at(empty.line, "the empty line may be a gap or a NULL")
        } else if filler.any() && filler.line > self.layout.line + 1 {
            let text = format!("{} may be a value, or no data", shown(&filler.sample));
            Message::at(filler.line, text)
        } else {
            return false;
        };
        let question = question.question().hint("empty_rows", "no", "leaves out such lines");
        self.notes.push(question.hint("empty_rows", "yes", "imports them"));
        true
    }

    /// `is_remark`: they are all worded like the remarks below a table.
    fn report_headings(&mut self, headings: &Occurrences, is_remark: bool) {
        let Occurrences { count: count @ 1.., line, sample } = headings else { return };
        let (label, lines) = (shown(sample), counted(*count, "line"));
        let note = if self.options.empty_rows.is_some() || is_remark && *line > self.last_line {
            let text = format!("{label} is merged over columns, and is left out ({lines})");
            Message::at(*line, text).changing()
        } else {
            let text = format!("{label} is merged over columns, and may be a heading or a row");
            Message::at(*line, text).question().hint("empty_rows", "no", "leaves out such lines")
        };
        self.notes.push(note.hint("empty_rows", "yes", "imports them"));
    }

    /// Reports later headers that have the names in another order, or have only most of them.
    fn report_headers(&mut self, moved: &Occurrences, renamed: &Occurrences) {
        let as_row = |note: Message| note.hint("empty_rows", "yes", "imports such lines as rows");
        if moved.any() {
            let text =
                "the header is repeated in another order, and the rows below it go by its names";
            self.notes.push(as_row(Message::at(moved.line, text).changing()));
        }
        if renamed.any() {
            let label = shown(&renamed.sample);
            let note = if self.options.empty_rows.is_some() {
                let text = format!("{label} is left out as a header with some other names");
                Message::at(renamed.line, text).changing()
            } else {
                let text = format!("{label} may be in a row, or in a header with some other names");
                let effect = "leaves it out, and gives new names the remaining columns";
                Message::at(renamed.line, text).question().hint("empty_rows", "no", effect)
            };
            self.notes.push(as_row(note));
        }
    }

    fn sum_up(&mut self, empty: &Occurrences, filler: &Occurrences) {
        let is_asked = self.ask_about_lines(empty, filler);
        if !self.options.keeps_going {
            self.ask_about_fields();
        } else if self.ragged > NAMED_LINES_MAX as u64 {
            let many = self.too_wide.count;
            let few = self.ragged - self.too_wide.count;
            self.notes.push(
                Message::new(format!("in all, {many} rows have too many fields and {few} too few"))
                    .changing(),
            );
        }
        if self.options.keeps_going && self.uneven.any() && self.layout.width.is_none() {
            let text = "the rows differ in their number of fields: the shorter ones end with NULL";
            self.notes.push(Message::at(self.uneven.line, text).changing());
        }
        if empty.any() && !is_asked {
            let text = format!("{} left out", counted(empty.count, "empty row"));
            self.notes.push(Message::at(empty.line, text).changing().hint(
                "empty_rows",
                "yes",
                "imports such rows",
            ));
        }
        if filler.any() && !is_asked {
            let sample = shown(&filler.sample);
            let lines = counted(filler.count, "line");
            let text =
                format!("{sample} is left out as a ruler, comment or repeated header ({lines})");
            self.notes.push(Message::at(filler.line, text).changing().hint(
                "empty_rows",
                "yes",
                "imports such lines",
            ));
        }
        if self.subtotals.any() {
            let Occurrences { count, line, sample } = &self.subtotals;
            let sample = shown(sample);
            let rows = counted(*count, "row");
            let note = if self.options.totals.is_some() {
                Message::at(*line, format!("{sample} is left out as a total ({rows})")).changing()
            } else {
                let text = format!("{sample} may be a total of other rows, or a row ({rows})");
                Message::at(*line, text).question().hint("totals", "no", "leaves out such rows")
            };
            self.notes.push(note.hint("totals", "yes", "imports them"));
        }
        let Occurrences { count, line, sample } = &self.stray_quotes;
        if *count > 0 {
            let sample = shown(sample);
            let rows = counted(*count, "row");
            let text = format!(
                "the quotes in {sample} do not enclose the field, and stay in it ({rows}). Quotes \
                 around a whole field are removed"
            );
            self.notes.push(Message::at(*line, text).hint("quote", "none", "keeps all quotes"));
        }
    }
}
