//! Chooses the type and the conversion of each column, by its own values and by the table.
//!
//! A reading is certain, or it is a question. A new column that keeps its values as they are
//! written is certain too, and a note says why it is TEXT. `dates` reads dates, `numbers` tells
//! numbers from texts, and `marks` finds the decimal mark.

mod dates;
mod marks;
mod numbers;

use crate::affinity::Affinity;
use crate::column::{Column, Conversion};
use crate::column_stats::ColumnStats;
use crate::date::{self, Style};
use crate::layout::{self, TableColumn};
use crate::message::{Message, Occurrences, counted, shown};
use crate::number::DecimalMark;
use crate::options::{Named, Options, Type};
use crate::record::{Cell, Kind};
use marks::Witness;

/// In columns with such a word in their name, `1.30` is not `1.3`.
const VERSION_WORDS: [&str; 8] =
    ["version", "ver", "release", "firmware", "section", "chapter", "code", "id"];

pub struct Inference<'a> {
    options: &'a Options,
    separator: Option<u8>,
    witnesses: Vec<Witness>,
    /// Amounts such as `(3.50)` show that `(1)` and `10-` are negative too.
    has_rare_minus: bool,
    /// Reports and questions.
    pub notes: Vec<Message>,
}

/// What the table expects in a column.
#[derive(Clone, Copy, PartialEq)]
enum Expected {
    /// The column is new, or has neither a type nor a value so far.
    Open,
    Numbers,
    Dates,
    Texts,
    /// A type such as UUID or STRING, for which SQLite makes a number of all that looks like one.
    Loose,
    Untyped,
}

impl Expected {
    fn of(column: &TableColumn) -> Expected {
        let TableColumn { type_name, held, .. } = column;
        let has = |parts: &[&str]| parts.iter().any(|part| type_name.contains(part));
        match Affinity::of(type_name) {
            Affinity::Text => Expected::Texts,
            Affinity::None if held.rows > 0 && held.texts.is_empty() && held.others == 0 => {
                if held.numbers > 0 { Expected::Numbers } else { Expected::Open }
            }
            Affinity::None | Affinity::Blob => Expected::Untyped,
            Affinity::Integer if has(&["POINT", "INTERVAL"]) => Expected::Loose,
            Affinity::Integer | Affinity::Real => Expected::Numbers,
            Affinity::Numeric if type_name.starts_with("ENUM") => Expected::Loose,
            Affinity::Numeric if has(&["DATE", "TIMESTAMP"]) => Expected::Dates,
            Affinity::Numeric if has(&["NUM", "DEC", "MONEY", "BOOL"]) => Expected::Numbers,
            Affinity::Numeric => Expected::Loose,
        }
    }
}

/// All that is known about one column.
struct Subject<'a> {
    at: usize,
    name: &'a str,
    seen: &'a ColumnStats,
    expected: Expected,
    /// The declared type. Empty for a new column.
    type_name: &'a str,
    /// The texts in the sample of the table, and how many numbers and values of any kind it has.
    held: ColumnStats,
    held_numbers: u64,
    held_values: u64,
    /// The first and the last year of its dates in ISO 8601.
    held_years: Option<(u32, u32)>,
    /// The options that name this column.
    chosen: Option<Type>,
    decimal: Option<DecimalMark>,
    dates: Option<Option<Style>>,
}

impl Subject<'_> {
    fn about(&self, value: &Occurrences, text: &str) -> Message {
        let text = format!("column {}: {} {text}", shown(self.name), shown(&value.sample));
        Message::at(value.line, text)
    }

    fn ask(&self, value: &Occurrences, text: &str) -> Message {
        self.about(value, text).question()
    }

    /// The value of an option for this column alone.
    fn only(&self, value: &str) -> String {
        format!("{}:{value}", self.name)
    }

    fn affinity(&self) -> Affinity {
        Affinity::of(self.type_name)
    }

    fn holds_mostly(&self, count: u64) -> bool {
        2 * count > self.held_values
    }
}

/// The one value that all items have.
pub fn unanimous<T: PartialEq>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|first| items.all(|item| item == *first))
}

fn is_version_name(name: &str) -> bool {
    name.to_lowercase()
        .split(|c: char| !c.is_alphabetic())
        .any(|word| VERSION_WORDS.contains(&word))
}

impl<'a> Inference<'a> {
    pub fn new(
        options: &'a Options,
        separator: Option<u8>,
        names: &[String],
        columns: &[ColumnStats],
        existing: &[TableColumn],
    ) -> Self {
        let witnesses = names.iter().zip(columns).enumerate().filter_map(|(at, (name, seen))| {
            let column = layout::find(existing, name).map(|at| &existing[at]);
            let names = [column.map_or(name, |column| &column.name).as_str(), name];
            let is_text = match names.iter().find_map(|name| options.type_of(name)) {
                Some(chosen) => chosen == Type::Text,
                None => column.is_some_and(|column| Expected::of(column) == Expected::Texts),
            };
            let chosen = options.decimal.of(&names);
            Witness::of(at, seen, chosen, separator, is_text).filter(|_| !is_version_name(name))
        });
        let has_rare_minus = columns.iter().any(|seen| {
            [DecimalMark::Point, DecimalMark::Comma]
                .iter()
                .any(|mark| seen.reading(*mark).has_rare_minus)
        });
        let witnesses = witnesses.collect();
        Inference { options, separator, witnesses, has_rare_minus, notes: Vec::new() }
    }

    pub fn column(
        &mut self,
        at: usize,
        name: &str,
        seen: &ColumnStats,
        existing: Option<&TableColumn>,
    ) -> Column {
        // An option may have the name that the table uses, or that of the file.
        let names = [existing.map_or(name, |column| &column.name), name];
        let nulls = self.options.nulls_of(&names);
        let seen = &*seen.with_nulls(&nulls, self.options);
        let sample = existing.map(|column| column.held.clone()).unwrap_or_default();
        let mut held = ColumnStats::default();
        for text in &sample.texts {
            held.take(Cell { kind: Kind::Quoted, text }, 0, &Options::default(), false);
        }
        let dates = sample.texts.iter().filter(|text| date::is_iso(text));
        let years = dates.filter_map(|text| text[..4].parse::<u32>().ok());
        let subject = &Subject {
            at,
            name: names[0],
            seen,
            expected: existing.map_or(Expected::Open, Expected::of),
            type_name: existing.map_or("", |column| &column.type_name),
            held_numbers: sample.numbers,
            held_values: held.values + sample.numbers + sample.others,
            held_years: years.clone().min().zip(years.max()),
            held,
            chosen: names.iter().find_map(|name| self.options.type_of(name)),
            decimal: self.options.decimal.of(&names),
            dates: self.options.dates.of(&names),
        };
        let (kind, conversion) = self.conversion(subject);
        let is_required = existing.is_some_and(|column| column.is_required);
        let takes_texts = subject.chosen == Some(Type::Text)
            || matches!(subject.expected, Expected::Texts | Expected::Loose | Expected::Untyped)
                && !matches!(conversion, Conversion::Number { .. });
        let conversion = match conversion {
            Conversion::Text
                if subject.chosen.is_none()
                    && existing.is_some()
                    && matches!(subject.affinity(), Affinity::None | Affinity::Blob) =>
            {
                Conversion::Untyped
            }
            conversion => conversion,
        };
        let column = Column {
            at,
            name: subject.name.to_owned(),
            type_name: existing.map_or(kind.map_or("", Named::name), |it| &it.type_name).to_owned(),
            avoids_null: is_required && takes_texts,
            conversion,
            has_time: seen.has_time || subject.held.time_marks != 0,
            spells_booleans: kind == Some(Type::Text)
                && !subject.holds_mostly(subject.held.small_integers),
            reads_blobs: subject.chosen != Some(Type::Text)
                && self.options.reads_blobs != Some(false),
            nulls,
        };
        self.report(subject, &column);
        if is_required {
            self.check_required(subject, &column);
        }
        column
    }

    /// With the type that a new column gets.
    fn conversion(&mut self, subject: &Subject) -> (Option<Type>, Conversion) {
        let Subject { seen, expected, .. } = *subject;
        match subject.chosen {
            Some(Type::Text) => return (subject.chosen, Conversion::Text),
            Some(_) => return (subject.chosen, self.numbers(subject)),
            None => {}
        }
        if let Some(conversion) = self.dates(subject) {
            return (Some(Type::Text), conversion);
        }
        match expected {
            // As TEXT, it would turn the numbers of a later file into texts.
            Expected::Open if seen.values == 0 && seen.nulls.any() && !seen.missing.any() => {
                (None, Conversion::Untyped)
            }
            Expected::Open => match self.new_type(subject) {
                Type::Text => (Some(Type::Text), Conversion::Text),
                kind => (Some(kind), self.numbers(subject)),
            },
            Expected::Loose | Expected::Dates if seen.numbers() < seen.values => {
                self.check_affinity(subject);
                (None, Conversion::Text)
            }
            Expected::Numbers | Expected::Dates | Expected::Loose => (None, self.numbers(subject)),
            Expected::Texts => {
                self.check_markers(subject);
                (Some(Type::Text), Conversion::Text)
            }
            Expected::Untyped => (None, Conversion::Untyped),
        }
    }

    /// Names the values that are stored as something else.
    fn report(&mut self, subject: &Subject, column: &Column) {
        let Subject { name, seen, .. } = *subject;
        if column.conversion.is_verbatim() {
            if seen.padded.any() && self.options.trim.is_none() {
                let note = subject.about(&seen.padded, "keeps the spaces around it");
                self.notes.push(note.hint("trim", "yes", "removes them"));
            }
        } else if seen.missing.any() && !column.avoids_null {
            let Occurrences { count, line, sample } = &seen.missing;
            let rows = counted(*count, "row");
            let text = format!("column {}: {sample} means no value ({rows})", shown(name));
            let note = Message::at(*line, text).changing();
            self.notes.push(note.type_hint(name, "TEXT", "keeps it"));
        }
        if seen.booleans.any() && !column.spells_booleans && seen.booleans.count < seen.values {
            let text = format!("is stored as {}", u8::from(seen.booleans.sample == "true"));
            self.notes.push(subject.about(&seen.booleans, &text).changing());
        }
        if seen.blobs.any() && column.type_name != "BLOB" && column.reads_blobs {
            let is_certain = seen.blobs.count == seen.values || self.options.reads_blobs.is_some();
            let note =
                match is_certain {
                    true => subject.about(&seen.blobs, "is stored as a BLOB").changing(),
                    false => (subject.about(&seen.blobs, "may be a BLOB or a text").question())
                        .hint("blobs", "yes", "stores its bytes"),
                };
            self.notes.push(note.type_hint(name, "TEXT", "keeps the text"));
        }
    }

    /// Only a column of texts has a value for an empty field.
    fn check_required(&mut self, subject: &Subject, column: &Column) {
        let Subject { name, seen, .. } = *subject;
        let all = [&seen.nulls, &seen.named_nulls, &seen.missing, &seen.blanks];
        let absent = &all[..if column.conversion.is_verbatim() { 2 } else { 4 }];
        let Some(first) = absent.iter().filter(|it| it.any()).min_by_key(|it| it.line) else {
            return;
        };
        let rows = counted(absent.iter().map(|it| it.count).sum(), "row");
        self.notes.push(if column.avoids_null {
            let text = format!("is stored as text, since the column is NOT NULL ({rows})");
            subject.about(first, &text).changing()
        } else if self.options.keeps_going {
            subject.about(first, &format!("means no value, which the column refuses ({rows})"))
        } else {
            let text = format!("means no value or is a text, and the column is NOT NULL ({rows})");
            (subject.ask(first, &text)).hint("keep_going", "yes", "leaves out such rows").type_hint(
                name,
                "TEXT",
                "stores all values as they are written",
            )
        });
    }
}
