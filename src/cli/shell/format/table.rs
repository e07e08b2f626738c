//! Tables. On a terminal they fit its width: long texts are wrapped and cut, columns without space
//! are left out, and so are rows after the first ones. A last line says what is missing.
//!
//! A file or a pipe gets all rows, piece by piece. The first piece sets the widths. A column widens
//! from a later piece on if that has a wider value, so that nothing is cut or wrapped.

use super::{Format, Mode, Style, without_controls};
use crate::cli::shell::results::Value;
use comfy_table::{
    Cell, CellAlignment, ColumnConstraint, ContentArrangement, LineStyle, Width, presets,
};
use std::io::{self, Write};

/// Longer texts are cut on a terminal.
const TEXT_CHARS_MAX: usize = 200;
/// A column that is wider than this may be made narrower, but not below it.
const WIDE: usize = 16;
/// What a column needs besides its text: two blanks and a line.
const FRAME: usize = 3;

/// A piece has at most so many rows, because the library needs some hundred bytes for each cell.
const ROWS_EACH: usize = 1000;
/// It also ends before its lines have so many bytes. One wide value widens all of them.
const BYTES_EACH: usize = 4 << 20;

pub struct Table {
    style: Style,
    columns: Vec<String>,
    /// The rows that are not printed yet.
    rows: Vec<Vec<Value>>,
    /// The bytes of each column's longest value so far.
    longest: Vec<usize>,
    /// The widths of the columns. `None`: nothing is printed yet.
    widths: Option<Vec<u16>>,
    /// All rows, with those that are not kept.
    count: u64,
}

impl Table {
    pub fn new(style: Style) -> Table {
        let (columns, rows, longest) = Default::default();
        Table { style, columns, rows, longest, widths: None, count: 0 }
    }

    fn cell(&self, value: &Value) -> String {
        let text = match (value, self.style.mode, &self.style.null) {
            (Value::Null, Mode::Column, None) => "<nil>".into(),
            _ => self.style.text(value),
        };
        if self.style.width.is_none() {
            return text.into_owned();
        }
        match text.char_indices().nth(TEXT_CHARS_MAX) {
            Some((end, _)) => without_controls(&text[..end]).into_owned() + "…",
            None => without_controls(&text).into_owned(),
        }
    }

    /// How many columns fit into the terminal, from the left.
    fn columns_that_fit(&self) -> usize {
        let Some(capacity) = self.style.width.filter(|_| self.style.mode == Mode::Table) else {
            return self.columns.len();
        };
        let width = |text: &str| text.lines().map(|line| line.chars().count()).max().unwrap_or(0);
        let mut used = 1;
        for at in 0..self.columns.len() {
            let texts = self.rows.iter().map(|row| self.cell(&row[at]));
            let all = texts.map(|text| width(&text)).chain([width(&self.columns[at])]);
            used += all.max().unwrap_or(0).min(WIDE) + FRAME;
            if used > capacity {
                return at.max(1);
            }
        }
        self.columns.len()
    }

    /// Some rows with lines around them.
    fn grid(&self, rows: &[Vec<Value>], shown: usize, with_header: bool) -> comfy_table::Table {
        let mut table = comfy_table::Table::new();
        let is_plain = self.style.mode == Mode::Column;
        // All rules of the grid are the same.
        let rule = LineStyle::new('+', '-', '+', '+');
        table.load_style(match is_plain {
            true => presets::ASCII_FULL.header_separator(rule).row_separator(rule),
            false => presets::UTF8_FULL_CONDENSED,
        });
        if let (Some(width), false) = (self.style.width, is_plain) {
            table.set_content_arrangement(ContentArrangement::Dynamic);
            table.set_width(u16::try_from(width).unwrap_or(u16::MAX));
        }
        if self.style.with_header && with_header {
            table.set_header(&self.columns[..shown]);
        }
        for values in rows {
            table.add_row(values.iter().take(shown).map(|value| {
                let is_right = matches!(value, Value::Number(_)) && !is_plain;
                let side = if is_right { CellAlignment::Right } else { CellAlignment::Left };
                Cell::new(self.cell(value)).set_alignment(side)
            }));
        }
        table
    }

    /// Prints lines of the grid. The header is what stands between the first line and the first
    /// rule.
    fn print(&self, out: &mut dyn Write, lines: &[String]) -> io::Result<()> {
        let mut is_header = self.style.with_colours && self.style.with_header;
        for (number, line) in lines.iter().enumerate() {
            let is_rule = line.starts_with(['+', '╞']);
            is_header = is_header && (number == 0 || !is_rule);
            match is_header && number > 0 {
                true => writeln!(out, "\x1b[1;36m{line}\x1b[0m")?,
                false => writeln!(out, "{line}")?,
            }
        }
        Ok(())
    }

    /// Prints the rows that wait, in their first `shown` columns.
    fn print_piece(&mut self, out: &mut dyn Write, shown: usize, is_last: bool) -> io::Result<()> {
        let is_first = self.widths.is_none();
        let mut grid = self.grid(&self.rows, shown, is_first);
        if !(is_first && is_last) {
            let widths = self.widths.get_or_insert_with(|| vec![0; shown]);
            let found = grid.column_max_content_widths();
            for ((column, width), found) in grid.column_iter_mut().zip(widths).zip(found) {
                *width = found.max(*width);
                let width = Width::Fixed(width.saturating_add(column.padding_width()));
                column.set_constraint(ColumnConstraint::Absolute(width));
            }
        }
        let mut lines: Vec<String> = grid.lines().collect();
        // A plain table has a rule below each row. Without rows, it ends with the header's.
        let is_plain = self.style.mode == Mode::Column;
        let has_last_line = if is_plain { !self.rows.is_empty() } else { is_last };
        if !has_last_line {
            lines.pop();
        }
        // The first line is a rule, which stands only above the first piece.
        self.print(out, &lines[usize::from(!is_first)..])
    }

    fn note(&self, shown_columns: usize) -> Option<String> {
        let all_columns = self.columns.len();
        let shown_rows = self.rows.len() as u64;
        let columns = (shown_columns < all_columns)
            .then(|| format!("{shown_columns} of {all_columns} columns"));
        let rows = (self.style.width.is_some() && shown_rows < self.count)
            .then(|| format!("{shown_rows} of {} rows", self.count));
        let tip = match (columns.is_some(), rows.is_some()) {
            (false, false) => return None,
            (true, false) => ".mode line shows all columns",
            (_, true) => ".maxrows N shows more, .once FILE writes all",
        };
        let parts: Vec<String> = rows.into_iter().chain(columns).collect();
        Some(format!("{} ({tip})", parts.join(", ")))
    }
}

impl Format for Table {
    fn begin(&mut self, _: &mut dyn Write, columns: Vec<String>) -> io::Result<()> {
        self.columns = match self.style.width {
            Some(_) => columns.iter().map(|name| without_controls(name).into_owned()).collect(),
            None => columns,
        };
        Ok(())
    }

    fn row(&mut self, out: &mut dyn Write, values: Vec<Value>) -> io::Result<()> {
        self.count += 1;
        // A terminal shows few rows, and their widths depend on each other.
        if self.style.width.is_some() {
            self.rows.extend((self.rows.len() < self.style.rows_max).then_some(values));
            return Ok(());
        }
        self.longest.resize(values.len(), 0);
        for (longest, value) in self.longest.iter_mut().zip(&values) {
            *longest = self.style.text(value).len().max(*longest);
        }
        let bytes = self.rows.len() * self.longest.iter().sum::<usize>();
        if self.rows.len() >= ROWS_EACH || bytes >= BYTES_EACH {
            self.print_piece(out, self.columns.len(), false)?;
            self.rows.clear();
        }
        self.rows.push(values);
        Ok(())
    }

    fn end(&mut self, out: &mut dyn Write) -> io::Result<()> {
        let shown = self.columns_that_fit();
        self.print_piece(out, shown, true)?;
        match self.note(shown) {
            Some(note) => writeln!(out, "{note}"),
            None => Ok(()),
        }
    }
}
