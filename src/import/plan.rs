//! All decisions about a file, made before anything is written.

use crate::affinity::Affinity;
use crate::column::{Column, Conversion};
use crate::column_stats::ColumnStats;
use crate::dialect;
use crate::first_pass::{Faults, FirstPass, NAMED_LINES_MAX, Progress, Role, read_roles};
use crate::infer::{Inference, unanimous};
use crate::layout::{self, Layout, TableColumn};
use crate::message::{Message, TEXT_CHANGED, TEXT_EMPTY, changes_first, shown};
use crate::options::{Format, Named, Options, Quote, Type};
use crate::read::{Dialect, TableReader};
use crate::record::{Kind, Record, Visit};
use crate::row_size::{self, LargeRows};
use ferrolite_base::command::Value;
use std::collections::HashSet;

const PREVIEW_ROWS: usize = 6;
/// The limit of the database.
pub const COLUMNS_MAX: usize = 2000;

pub struct Plan {
    pub table: String,
    pub is_new: bool,
    pub columns: Vec<Column>,
    pub rows: u64,
    /// Options and values that say how the file is read.
    pub decisions: Vec<(&'static str, String)>,
    pub notes: Vec<Message>,
    /// Why the file cannot be imported with these options.
    pub obstacle: Option<Message>,
    /// Rows that the database is known to refuse.
    pub refused: u64,
    pub(crate) options: Options,
    layout: Layout,
    faults: Faults,
    /// The lines of the totals that are left out, in order.
    totals: Vec<u64>,
}

impl Plan {
    /// Reads the whole file. `existing` has the columns of the table, or none if it is new.
    pub fn make(
        reader: &mut TableReader,
        options: Options,
        table: &str,
        existing: &[TableColumn],
        progress: &mut Progress,
    ) -> Result<Plan, Message> {
        if reader.format() == Format::Csv {
            dialect::detect(reader, &options, existing)?;
        }
        let mut notes = reader.notes.clone();
        let mut dialect = reader.dialect;
        let mut plan = Plan::decide(reader, options.clone(), table, existing, progress);
        reader.notes = notes.clone();
        if reader.format() == Format::Csv
            && !plan.as_ref().is_err_and(|error| error.is_limit)
            && dialect::revise(reader, &options, plan.as_ref().ok().map(|it| &it.faults))?
        {
            let revised = (reader.notes.clone(), reader.dialect);
            match Plan::decide(reader, options.clone(), table, existing, progress) {
                Ok(other) if other.faults.strays + other.faults.ragged == 0 => {
                    plan = Ok(other);
                    (notes, dialect) = revised;
                }
                _ => reader.dialect = dialect,
            }
        }
        let mut plan = plan?;
        // A program that quotes fields leaves no quotation bare, so the other quotes are text too.
        if let Some(line) = plan.faults.stray_quote_line
            && dialect::may_lack_quoting(reader, &options)
        {
            let note = Message::at(
                line,
                "a quote here does not enclose its field, so all quotes are text",
            )
            .hint("quote", "double", "removes those around whole fields");
            reader.notes = [notes, vec![note]].concat();
            reader.dialect.quote = Quote::None;
            let bare = Plan::decide(reader, options, table, existing, progress).ok();
            match bare.filter(|bare| bare.faults.ragged <= plan.faults.ragged) {
                Some(bare) if plan.faults.has_quotations => plan = bare,
                other => {
                    reader.dialect = dialect;
                    let quoted = other.and_then(|_| {
                        dialect::first_field(reader, |cell| cell.kind == Kind::Quoted)
                    });
                    plan.notes.extend(quoted.map(|(at, value)| {
                        let text = format!(
                            "the quotes around {value} may be text, as the one in line {line} is"
                        );
                        Message::at(at, text)
                            .question()
                            .hint("quote", "double", "removes those around whole fields")
                            .hint("quote", "none", "keeps all quotes")
                    }));
                }
            }
        }
        if row_size::may_exceed(plan.faults.longest_row) && plan.obstacle.is_none() {
            let mut large = LargeRows::default();
            plan.read(reader, &mut |record| {
                large.add(record.line, plan.values(record));
                Ok(true)
            })?;
            plan.refused = large.count();
            large.report(&plan.options, &mut plan.notes, &mut plan.obstacle);
        }
        changes_first(&mut plan.notes);
        Ok(plan)
    }

    /// Makes the plan for the dialect that the reader has.
    fn decide(
        reader: &mut TableReader,
        options: Options,
        table: &str,
        existing: &[TableColumn],
        progress: &mut Progress,
    ) -> Result<Plan, Message> {
        let is_new = existing.is_empty();
        let layout = Layout::of(reader, &options, existing)?;
        let mut first_pass = FirstPass::of(reader, &layout, &options, is_new, progress)?;
        let is_named = layout.names.is_some() || reader.has_keys();
        let mut given = match &layout.names {
            Some(names) => names.clone(),
            None if is_named => first_pass.keys.clone(),
            None => existing.iter().map(|column| column.name.clone()).collect(),
        };
        given.resize(given.len().max(first_pass.columns.len()), String::new());
        first_pass.columns.resize_with(given.len(), ColumnStats::default);
        let names = distinct(&given);

        let mut obstacle = too_wide(&first_pass, &layout, &options);
        let mut inference = Inference::new(
            &options,
            reader.dialect.separator,
            &names,
            &first_pass.columns,
            existing,
        );
        let mut columns: Vec<Column> = Vec::new();
        let mut unknown = Vec::new();
        for (at, (name, seen)) in names.iter().zip(&first_pass.columns).enumerate() {
            let is_margin =
                is_named && given[at].is_empty() && seen.values == 0 && !seen.missing.any();
            if is_margin || options.type_of(name) == Some(Type::Skip) {
                continue;
            }
            let target = if is_named { layout::find(existing, name) } else { Some(at) };
            let target = (target.and_then(|at| existing.get(at)))
                .filter(|target| columns.iter().all(|column| column.name != target.name));
            if target.is_none() && !is_new && unknown.len() < NAMED_LINES_MAX {
                unknown.push(unknown_column(table, name, &layout));
            }
            if target.is_none_or(|target| options.type_of(&target.name) != Some(Type::Skip)) {
                columns.push(inference.column(at, name, seen, target));
            }
        }
        if columns.is_empty() && (is_new || first_pass.rows > 0) {
            return Err(Message::new(if first_pass.rows == 0 {
                TEXT_EMPTY
            } else {
                "there is no column to import"
            }));
        }
        if columns.len() > COLUMNS_MAX {
            return Err(Message::new(format!(
                "{} columns exceed the limit of {COLUMNS_MAX}",
                columns.len()
            )));
        }
        let known = || names.iter().chain(existing.iter().map(|column| &column.name));
        if let Some(name) =
            options.columns().find(|name| !known().any(|known| known.eq_ignore_ascii_case(name)))
        {
            obstacle = Some(Message::new(format!(
                "an option is given for {}, but there is no such column",
                shown(name)
            )));
        }

        if is_new && table.to_ascii_lowercase().starts_with("sqlite_") {
            obstacle = Some(Message::new("SQLite reserves the names that begin with sqlite_"));
        }

        let faults = first_pass.faults();
        let mut notes =
            [std::mem::take(&mut reader.notes), unknown, first_pass.notes, inference.notes]
                .concat();
        notes.extend(unfilled(existing, &columns).filter(|_| first_pass.rows > 0));
        Ok(Plan {
            table: table.to_owned(),
            is_new,
            rows: first_pass.rows,
            decisions: decisions(reader, &layout, first_pass.footer.len(), &columns),
            columns,
            notes,
            obstacle,
            refused: 0,
            totals: first_pass.totals,
            options,
            layout,
            faults,
        })
    }

    /// Fails if nothing may be stored.
    pub fn check(&self) -> Result<(), Message> {
        crate::message::check(self.obstacle.as_ref(), &self.notes)
    }

    /// Visits the records that are rows.
    pub(crate) fn read(&self, reader: &mut TableReader, visit: &mut Visit) -> Result<(), Message> {
        let mut left = self.rows;
        read_roles(reader, &self.layout, &self.options, |record, role| {
            if left > 0 && role == Role::Row && self.totals.binary_search(&record.line).is_err() {
                left = if visit(record)? { left - 1 } else { 0 };
            }
            Ok(left > 0)
        })?;
        if left == 0 { Ok(()) } else { Err(Message::new(TEXT_CHANGED)) }
    }

    pub(crate) fn values(&self, record: &Record) -> impl Iterator<Item = Value> {
        self.columns.iter().map(|column| column.value(record.get(column.at), &self.options))
    }

    /// The first rows, as the table will hold them.
    pub fn preview(&self, reader: &mut TableReader) -> Result<Vec<Vec<Value>>, Message> {
        let mut rows = Vec::new();
        self.read(reader, &mut |record| {
            let affinities = self.columns.iter().map(|column| Affinity::of(&column.type_name));
            let values = affinities.zip(self.values(record));
            rows.push(values.map(|(affinity, value)| affinity.stored(value)).collect());
            Ok(rows.len() < PREVIEW_ROWS && record.bytes() < 1 << 20)
        })?;
        Ok(rows)
    }
}

/// Gives each column a name of its own. SQLite ignores the case of ASCII letters in names.
fn distinct(given: &[String]) -> Vec<String> {
    let mut taken = HashSet::new();
    let free = |(at, name): (usize, &String)| {
        // JSON can spell a NUL in a key, but it would end the text of a statement.
        let name =
            if name.is_empty() { format!("column{}", at + 1) } else { name.replace('\0', "") };
        let numbered = (2..=COLUMNS_MAX).map(|number| format!("{name}_{number}"));
        let mut candidates = [name.clone()].into_iter().chain(numbered);
        candidates.find(|name| taken.insert(name.to_ascii_lowercase())).unwrap_or_default()
    };
    given.iter().enumerate().map(free).collect()
}

/// Values without a column are dropped only if they are exceptions, and the user allows it.
fn too_wide(first_pass: &FirstPass, layout: &Layout, options: &Options) -> Option<Message> {
    let extra = &first_pass.too_wide;
    if layout.names.is_some() && layout.header > 0 && 2 * extra.count > first_pass.rows {
        let error =
            Message::at(extra.line, "most rows have more fields than the line with the names");
        return Some(error.hint("skip", layout.skip + 1, "leaves that line out, if it is a title"));
    }
    let text = format!("the row has more fields than there are columns: {}", shown(&extra.sample));
    let mut error = Message::at(extra.line, text);
    if layout.width == Some(1) {
        error = error.hint("separator", "none", "reads whole lines as values");
    }
    (extra.any() && !options.keeps_going)
        .then(|| error.hint("keep_going", "yes", "ignores such fields"))
}

fn unknown_column(table: &str, name: &str, layout: &Layout) -> Message {
    let question = Message::new(format!("{table} has no column {name}")).question();
    let question = question.type_hint(name, "skip", "leaves it out");
    if layout.header == 0 {
        return question;
    }
    Message { line: Some(layout.line), ..question }
        .hint("skip", layout.skip + layout.header, "leaves out the header, and goes by position")
        .hint("header", 0, "takes the line for a row")
}

fn unfilled(existing: &[TableColumn], columns: &[Column]) -> Option<Message> {
    let is_unfilled = |name: &&str| columns.iter().all(|column| column.name != *name);
    let names: Vec<&str> =
        existing.iter().map(|column| &*column.name).filter(is_unfilled).collect();
    (!names.is_empty()).then(|| {
        Message::new(format!("these columns get their default values: {}", names.join(", ")))
    })
}

fn decisions(
    reader: &TableReader,
    layout: &Layout,
    footer: usize,
    columns: &[Column],
) -> Vec<(&'static str, String)> {
    let mut all = vec![("format", reader.format().name().to_owned())];
    all.extend(reader.choices.iter().map(|choice| (choice.option, choice.name().to_owned())));
    all.extend(reader.encoding().map(|encoding| ("encoding", encoding.name().to_owned())));
    if reader.format() == Format::Csv {
        let Dialect { separator, quote, escapes, trims, .. } = reader.dialect;
        let unnamed = separator.filter(|_| separator.name().is_empty());
        all.push((
            "separator",
            unnamed.map_or(separator.name().into(), |byte| char::from(byte).into()),
        ));
        let styles = [("quote", quote.name()), ("escapes", escapes.name()), ("trim", trims.name())];
        all.extend(styles.map(|(option, value)| (option, value.to_owned())));
    }
    if !reader.has_keys() {
        let counts = [("skip", layout.skip), ("header", layout.header), ("footer", footer)];
        all.extend(counts.map(|(option, count)| (option, count.to_string())));
    }
    for option in ["decimal", "dates"] {
        let values = columns.iter().filter_map(|column| match (option, &column.conversion) {
            ("decimal", Conversion::Number { mark, .. }) => Some(mark.name()),
            ("dates", Conversion::Date { style, .. }) => Some(style.order.name()),
            _ => None,
        });
        all.extend(unanimous(values).map(|value| (option, value.to_owned())));
    }
    all
}
