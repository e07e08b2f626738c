//! Reads a sheet of an xlsx file, cell by cell.

use super::Choice;
use super::input::{Input, UNPACKED_BYTES_MAX, Unpacked, damaged};
use super::merges::Merges;
use crate::memory;
use crate::message::Message;
use crate::options::Options;
use crate::record::{Kind, Record, Visit};
use calamine::{DataRef, Dimensions, ExcelDateTime, Reader, SheetType, SheetVisible, Style, Xlsx};
use std::borrow::Cow;
use std::fmt::Display;
use std::io::{self, BufRead, BufReader, Read};
use zip::ZipArchive;

/// The library keeps parts other than sheets in memory, above all the shared strings.
const PART_BYTES_MAX: u64 = 64 << 20;
/// It also keeps each text of a sheet whole. Excel allows 32,767 characters.
const TEXT_BYTES_MAX: u64 = 1 << 20;
/// Sixteen times what Excel allows.
const ROWS_MAX: u64 = 1 << 24;
const PADDED_DIGITS_MAX: usize = 32;
/// So many rows show whether a sheet has a table.
const GLANCE_ROWS: u64 = 50;
/// A single column of so many rows is a table, and no remark.
const LIST_ROWS_MIN: u32 = 10;
/// The library keeps the ranges of merged cells in memory.
const MERGES_MAX: u64 = 1 << 20;
/// The serial number of the year 10000.
const DAYS_MAX: f64 = 2_958_466.0;

pub struct Workbook {
    book: Xlsx<Input>,
    sheet: String,
    /// The cells that are merged, in the order of their first rows.
    merged: Vec<Dimensions>,
    repeats_numbers: bool,
}

/// What all sheets together have. Only then is a sheet read once more.
#[derive(Default)]
struct Features {
    has_formulas: bool,
    /// Excel saves the order in which it has computed the formulas.
    has_calculation_chain: bool,
    merges: u64,
}

fn unreadable(error: impl Display) -> Message {
    Message::new(format!("the workbook cannot be read: {error}. Save the sheet as CSV"))
}

impl Workbook {
    /// Unless the options name a sheet, it chooses the first visible one that has a table.
    pub fn open(
        input: Input,
        options: &Options,
        notes: &mut Vec<Message>,
    ) -> Result<(Workbook, Choice), Message> {
        let wanted = options.sheet.as_deref();
        let features = check_sizes(input.clone()).map_err(unreadable)?;
        let book = Xlsx::new(input).map_err(unreadable)?;
        let mut sheets = book.sheets_metadata().to_vec();
        sheets.retain(|sheet| sheet.typ == SheetType::WorkSheet);
        let repeats_numbers = options.repeats_numbers == Some(true);
        let mut workbook =
            Workbook { book, sheet: String::new(), merged: Vec::new(), repeats_numbers };
        let mut ranks = Vec::new();
        for sheet in sheets.iter().filter(|_| wanted.is_none()) {
            let mut rows = 0;
            let mut wide_rows = 0;
            workbook.sheet.clone_from(&sheet.name);
            workbook.read(&mut |record| {
                rows += u32::from(!record.is_blank());
                wide_rows += u32::from(record.filled().count() > 1);
                Ok(record.line < GLANCE_ROWS && wide_rows < 2)
            })?;
            let is_visible = sheet.visible == SheetVisible::Visible;
            ranks.push((is_visible, wide_rows, if wide_rows < 2 { rows } else { 0 }));
        }
        let best = (0..ranks.len()).rev().max_by_key(|at| ranks[*at]);
        let names = sheets.into_iter().map(|sheet| sheet.name).collect();
        let is_rival = |at: usize, best: usize| {
            let (is_visible, wide_rows, rows) = ranks[at];
            let rows_min = if ranks[best].1 < 2 { 2 } else { LIST_ROWS_MIN };
            is_visible == ranks[best].0 && (wide_rows >= 2 || rows >= rows_min)
        };
        let choice = Choice::new("sheet", names, wanted, best, is_rival)?;
        choice.name().clone_into(&mut workbook.sheet);
        if features.has_formulas && !options.trusts_formulas {
            notes.extend(workbook.uncomputed_formulas(features.has_calculation_chain)?);
        }
        if features.merges >= MERGES_MAX {
            return Err(unreadable(format!("it exceeds the limit of {MERGES_MAX} merged cells")));
        }
        if features.merges > 0 {
            let merged = workbook.book.merge_cells_by_sheet_name(&workbook.sheet);
            workbook.merged = merged.map_err(unreadable)?;
            workbook.merged.sort_by_key(|range| range.start.0);
        }
        if workbook.merged.iter().any(|range| range.end.0 > range.start.0)
            && options.repeats_numbers.is_none()
            && let Some((line, number)) = workbook.read_merged(&mut |_| Ok(true))?
        {
            let text = format!(
                "the number {number} is merged over rows, and may be a label of each or one amount"
            );
            let question = Message::at(line, text)
                .hint("repeat_numbers", "yes", "stores it in each row")
                .hint("repeat_numbers", "no", "stores it only in the first");
            notes.push(question.question());
        }
        Ok((workbook, choice))
    }

    /// Programs that write workbooks save no result with a formula, or 0 with each one.
    fn uncomputed_formulas(&mut self, may_be_zero: bool) -> Result<Option<Message>, Message> {
        let mut cells = self.book.worksheet_cells_reader(&self.sheet).map_err(unreadable)?;
        let mut is_computed = may_be_zero;
        let mut first = None;
        while let Some(cell) = cells.next_cell_with_formula_metadata().map_err(unreadable)? {
            let line = u64::from(cell.pos.0) + 1;
            if cell.formula.is_some() && matches!(cell.value, DataRef::Empty) {
                (is_computed, first) = (false, Some((line, "this formula has no saved result")));
                break;
            } else if cell.formula.is_some() {
                is_computed = is_computed || spelled(&cell.value).is_some_and(|it| it.1 != "0");
                first.get_or_insert((line, "the saved results of all formulas are empty or 0"));
            }
        }
        Ok(first.filter(|_| !is_computed).map(|(line, fault)| {
            let text = format!("{fault}: open the workbook in a spreadsheet, and save it again");
            Message::at(line, text).question().hint("trust_formulas", "yes", "imports it as it is")
        }))
    }

    /// Visits empty rows too, so that lines are counted as in the spreadsheet.
    pub fn read(&mut self, visit: &mut Visit) -> Result<(), Message> {
        self.read_merged(visit).map(drop)
    }

    /// Gives the first merged number that is not repeated, with its line.
    fn read_merged(&mut self, visit: &mut Visit) -> Result<Option<(u64, String)>, Message> {
        let mut merges = Merges::new(&self.merged, self.repeats_numbers);
        let mut cells = self.book.worksheet_cells_reader(&self.sheet).map_err(unreadable)?;
        let mut record = Record::default();
        record.reset(1);
        let end = u64::from(cells.dimensions().end.0) + 1;
        let digits: Vec<usize> = cells.styles().iter().map(padded_digits).collect();
        while let Some((cell, style)) = cells.next_cell_with_style_id().map_err(unreadable)? {
            let Some((mut kind, mut text)) = spelled(cell.get_value()) else { continue };
            if let Some(digits) = digits.get(style).filter(|digits| **digits > text.len())
                && kind == Kind::Number
                && text.bytes().all(|byte| byte.is_ascii_digit())
            {
                kind = Kind::Quoted;
                text = format!("{}{text}", "0".repeat(digits - text.len())).into();
            }
            let (row, column) = cell.get_position();
            let line = u64::from(row) + 1;
            if !(record.line..=ROWS_MAX).contains(&line) {
                return Err(unreadable(format!("row {line} is out of place")));
            }
            while record.line < line {
                // Remarks are set off, or are the last line of the sheet.
                record.may_be_last = record.line + 1 < line || line == end;
                merges.fill(&mut record)?;
                if !visit(&record)? {
                    return Ok(merges.unrepeated);
                }
                record.reset(record.line + 1);
            }
            record.put(column as usize, kind, &text)?;
        }
        record.may_be_last = true;
        merges.fill(&mut record)?;
        visit(&record)?;
        Ok(merges.unrepeated)
    }
}

/// The length of a number format such as `00000`, which gives postal codes their leading zeros.
fn padded_digits(style: &Style) -> usize {
    let code = style.number_format.as_ref().map_or("", |format| &format.format_code);
    if code.len() <= PADDED_DIGITS_MAX && code.bytes().all(|byte| byte == b'0') {
        code.len()
    } else {
        0
    }
}

/// Unpacks the XML once without keeping it, since the library has no limits.
fn check_sizes(input: Input) -> io::Result<Features> {
    let mut features = Features::default();
    let mut archive = ZipArchive::new(input).map_err(damaged)?;
    let mut left = UNPACKED_BYTES_MAX;
    let mut text = Vec::new();
    let mut kept_bytes = 0;
    for index in 0..archive.len() {
        let part = archive.by_index(index).map_err(damaged)?;
        let name = part.name().map_err(damaged)?.to_lowercase();
        let in_part = |error: &dyn Display| io::Error::other(format!("{name}: {error}"));
        features.has_calculation_chain |= name.ends_with("calcchain.xml");
        let kept = ["sharedstrings.xml", "styles.xml", "workbook.xml", ".rels"];
        let is_kept = kept.iter().any(|end| name.ends_with(end));
        let limit = if is_kept { left.min(PART_BYTES_MAX) } else { left };
        let mut part = BufReader::new(Unpacked::new(part, limit));
        while is_kept || name.ends_with(".xml") {
            text.clear();
            match part.by_ref().take(TEXT_BYTES_MAX).read_until(b'<', &mut text) {
                Ok(0) => break,
                Ok(count) if (count as u64) < TEXT_BYTES_MAX => left -= count as u64,
                Ok(_) => {
                    return Err(in_part(&format!(
                        "a text exceeds the limit of {TEXT_BYTES_MAX} bytes"
                    )));
                }
                Err(error) => return Err(in_part(&error)),
            }
            kept_bytes += if is_kept { text.len() } else { 0 };
            memory::reserve(kept_bytes).map_err(|error| io::Error::other(error.text))?;
            let tag = text.split(|byte| b" >/".contains(byte)).next().unwrap_or_default();
            match tag.rsplit(|byte| *byte == b':').next() {
                Some(b"f") => features.has_formulas = true,
                Some(b"mergeCell") => features.merges += 1,
                _ => {}
            }
        }
    }
    Ok(features)
}

fn spelled<'a>(value: &'a DataRef) -> Option<(Kind, Cow<'a, str>)> {
    let (kind, text): (Kind, Cow<str>) = match value {
        DataRef::Empty => return None,
        DataRef::Int(integer) => (Kind::Number, integer.to_string().into()),
        DataRef::Float(real) if real.fract() == 0.0 && real.abs() < 1e18 => {
            (Kind::Number, real.to_string().into())
        }
        DataRef::Float(real) => (Kind::Number, format!("{real:?}").into()),
        DataRef::Bool(is_true) => (Kind::Boolean, if *is_true { "1" } else { "0" }.into()),
        DataRef::SharedString(text) => (Kind::Quoted, (*text).into()),
        DataRef::String(text) | DataRef::DateTimeIso(text) | DataRef::DurationIso(text) => {
            (Kind::Quoted, text.into())
        }
        DataRef::Error(error) => (Kind::Quoted, error.to_string().into()),
        DataRef::DateTime(moment) => {
            let (kind, text) = date_or_time(moment);
            (kind, text.into())
        }
    };
    (!text.is_empty()).then_some((kind, text))
}

fn date_or_time(moment: &ExcelDateTime) -> (Kind, String) {
    let clock = |ms: u64| {
        let time = format!("{:02}:{:02}:{:02}", ms / 3_600_000, ms / 60_000 % 60, ms / 1000 % 60);
        if ms.is_multiple_of(1000) { time } else { format!("{time}.{:03}", ms % 1000) }
    };
    let days = moment.as_f64();
    if !(0.0..DAYS_MAX).contains(&days) {
        return (Kind::Number, format!("{days:?}"));
    }
    if moment.is_duration() || days < 1.0 {
        return (Kind::Quoted, clock((days * 86_400_000.0).round() as u64));
    }
    let (year, month, day, hour, minute, second, ms) = moment.to_ymd_hms_milli();
    let seconds = (u64::from(hour) * 60 + u64::from(minute)) * 60 + u64::from(second);
    let time = clock(seconds * 1000 + u64::from(ms));
    (Kind::Timestamp, format!("{year:04}-{month:02}-{day:02} {time}"))
}
