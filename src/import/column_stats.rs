//! What the values of one column are, collected in constant memory.

use crate::date::{self, Date, ORDERS};
use crate::literal::{is_blob, is_missing, truth};
use crate::message::Occurrences;
use crate::number::{self, Ambiguity, DecimalMark, Number};
use crate::options::Options;
use crate::record::{Cell, Kind};
use std::borrow::Cow;

/// With so many more texts than numbers and dates, a column is no longer examined.
const TEXTS_AHEAD_MAX: u64 = 1000;
/// A longer text with letters is no number, date or list.
const EXAMINED_BYTES_MAX: usize = 128;
/// The bits of `ColumnStats::time_marks`.
pub const T_BEFORE_TIME: u8 = 1;
pub const SPACE_BEFORE_TIME: u8 = 2;

/// The dates that are not ISO 8601, read in one order.
#[derive(Clone, Copy, Default)]
pub struct OrderStats {
    pub valid: u64,
    /// The first and the last year.
    pub years: (u32, u32),
    /// Equal for two orders that give the same days.
    pub digest: u64,
}

/// The values as numbers with one of the decimal marks.
#[derive(Clone, Default)]
pub struct NumberStats {
    /// Values that are no number.
    pub mismatches: Occurrences,
    /// Of those, in a thorough pass: numbers that would lose a zero or a digit, and the texts that
    /// are no truth values either.
    pub lossy: Occurrences,
    pub unreadable: Occurrences,
    pub reals: u64,
    /// Integers of only digits that are not small.
    pub plain_integers: u64,
    /// Numbers that are none with the other mark.
    pub proof: Occurrences,
    /// Numbers that may be identifiers.
    pub ambiguous: Occurrences,
    /// The highest ambiguity, and the numbers that have it.
    pub ambiguity: Ambiguity,
    pub most_ambiguous: Occurrences,
    /// An amount is negative as accountants write it: `(3.50)` or `1,200-`.
    pub has_rare_minus: bool,
    /// Integers that a REAL would round.
    pub wide: Occurrences,
    pub sum: f64,
    /// Such as `1.10`, where the zero may have a meaning.
    pub last_zero: Occurrences,
    /// A last zero that a version hardly reaches, as in `3.50`.
    pub has_round_cents: bool,
    /// A zero that lists of integers seldom have: `0,5`, `3,05`.
    pub has_padding_zero: bool,
    /// Numbers whose parts are unlike two items of a list: `21,5`, `-3,5`, `7,2816`.
    pub lopsided: u64,
    /// The parts of a number differ in length, as in `3,50`.
    pub has_uneven_parts: bool,
    /// Integers such as `101,102` and `555 123 456`, which may be lists or codes.
    pub triples: Occurrences,
    /// Another number has decimals, a sign or marks between thousands.
    pub has_amounts: bool,
    /// A number with decimals is unlike the months `10.2020` and `2020.10`.
    has_fraction: bool,
    /// Bit n: a number has n decimals.
    pub decimals: u32,
    pub is_decorated: bool,
}

#[derive(Clone, Default)]
pub struct ColumnStats {
    /// Values that are neither blank nor missing.
    pub values: u64,
    pub missing: Occurrences,
    pub nulls: Occurrences,
    /// Texts that the option `null` names, and those that are blank but not NULL.
    pub named_nulls: Occurrences,
    pub blanks: Occurrences,
    pub booleans: Occurrences,
    /// Words such as `TRUE`, up to the first other text of a thorough pass.
    pub truths: Occurrences,
    pub blobs: Occurrences,
    /// Texts without quotes that have spaces around them.
    pub padded: Occurrences,
    /// Strings of JSON.
    pub strings: Occurrences,
    /// Texts that the option `null` names for some column, which may be another one.
    postponed: Vec<(Kind, Occurrences)>,
    pub first_number: Occurrences,
    pub small_integers: u64,
    small_sum: f64,
    readings: [NumberStats; 2],
    /// Numbers whose value depends on the mark.
    pub ambiguous_marks: Occurrences,
    /// A value such as `1,2,3` or `1.2.3` is no number with either mark.
    pub has_list: bool,
    /// Numbers with the unit that was seen first.
    pub with_unit: Occurrences,
    pub unit: String,
    pub iso_dates: u64,
    pub first_iso: Occurrences,
    /// What those dates have before a time.
    pub time_marks: u8,
    /// Dates in other spellings, and what they are in each of the `ORDERS`.
    pub dates: Occurrences,
    pub orders: [OrderStats; 3],
    /// Dates that differ with the day or the month first.
    pub ambiguous_dates: Occurrences,
    pub dates_with_points: u64,
    pub short_years: Occurrences,
    /// A timestamp of a sheet is not at midnight.
    pub has_time: bool,
    /// Neither numbers nor dates.
    pub texts: Occurrences,
}

impl ColumnStats {
    pub fn reading(&self, mark: DecimalMark) -> &NumberStats {
        &self.readings[mark as usize]
    }

    pub fn sum(&self, mark: DecimalMark) -> f64 {
        self.small_sum + self.reading(mark).sum
    }

    /// The values that are numbers with some mark.
    pub fn numbers(&self) -> u64 {
        self.values - self.texts.count - self.dates.count - self.iso_dates
    }

    /// Whether all values are numbers that also spell a month and its year.
    pub fn may_be_months(&self) -> bool {
        let reading = self.reading(DecimalMark::Point);
        let reals = reading.reals + reading.lossy.count;
        reading.reals > 0 && reals == self.values && !reading.has_fraction && !reading.is_decorated
    }

    /// What the column has if these texts mean NULL in it. The first pass knows no names.
    pub fn with_nulls(&self, nulls: &[String], options: &Options) -> Cow<'_, ColumnStats> {
        let mut all = Cow::Borrowed(self);
        for (kind, Occurrences { count, line, sample }) in &self.postponed {
            let is_null = nulls.iter().any(|null| null == sample.trim());
            for _ in 0..*count {
                match is_null {
                    true => all.to_mut().named_nulls.add(*line, sample),
                    false => {
                        let cell = Cell { kind: *kind, text: sample };
                        all.to_mut().take_value(cell, *line, options, true);
                    }
                }
            }
        }
        all
    }

    /// `is_thorough`: the column may be one of numbers, however many texts it has.
    #[inline]
    pub fn take(&mut self, cell: Cell, line: u64, options: &Options, is_thorough: bool) {
        match cell.kind {
            Kind::Null => self.nulls.add(line, ""),
            Kind::Boolean => {
                self.booleans.add(line, if cell.text == "1" { "true" } else { "false" })
            }
            _ => {}
        }
        if cell.kind != Kind::Null
            && (options.nulls.is_empty() || !self.take_null(cell, line, options))
        {
            self.take_value(cell, line, options, is_thorough);
        }
    }

    fn take_null(&mut self, Cell { kind, text }: Cell, line: u64, options: &Options) -> bool {
        if options.is_null(text) {
            self.named_nulls.add(line, text);
        } else if options.is_null_somewhere(text) {
            let text = text.trim();
            match self.postponed.iter_mut().find(|it| it.0 == kind && it.1.sample == text) {
                Some((_, found)) => found.count += 1,
                None => {
                    self.postponed.push((kind, Occurrences { count: 1, line, sample: text.into() }))
                }
            }
        } else {
            return false;
        }
        true
    }

    #[inline]
    fn take_value(&mut self, cell: Cell, line: u64, options: &Options, is_thorough: bool) {
        if let Some(integer) = number::small_integer(cell.text) {
            if self.small_integers == 0 {
                self.first_number.add(line, cell.text);
            }
            self.small_integers += 1;
            self.small_sum += integer as f64;
        } else {
            let text = cell.text.trim();
            if cell.kind == Kind::Bare && text.len() < cell.text.len() {
                self.padded.add(line, cell.text);
            }
            if text.is_empty() {
                return self.blanks.add(line, cell.text);
            }
            if is_missing(text) && options.has_default_nulls() {
                return self.missing.add(line, text);
            }
            if text.ends_with('\'')
                && matches!(cell.kind, Kind::Bare | Kind::String)
                && is_blob(text)
            {
                self.blobs.add(line, text);
            }
            self.examine(Cell { text, ..cell }, line, is_thorough);
        }
        self.values += 1;
        if matches!(cell.kind, Kind::String | Kind::Text) {
            self.strings.add(line, cell.text);
        }
    }

    fn examine(&mut self, Cell { kind, text }: Cell, line: u64, is_thorough: bool) {
        let is_settled = !is_thorough && 2 * self.texts.count > self.values + TEXTS_AHEAD_MAX;
        let mut numbers = [None; 2];
        if date::is_iso(text) {
            if self.iso_dates == 0 {
                self.first_iso.add(line, text);
            }
            self.time_marks |= match text.as_bytes().get(date::DAY_BYTES) {
                Some(b'T') => T_BEFORE_TIME,
                Some(_) => SPACE_BEFORE_TIME,
                None => 0,
            };
            self.iso_dates += 1;
            self.has_time |= kind == Kind::Timestamp && !text.ends_with(" 00:00:00");
        } else if is_settled
            || text.len() > EXAMINED_BYTES_MAX && text.bytes().any(|it| it.is_ascii_alphabetic())
        {
            self.texts.add(line, text);
        } else {
            numbers = self.parsed(kind, text, line);
            if numbers.iter().any(Option::is_some) {
                self.first_number.add(line, text);
            } else if !self.take_date(text, line) {
                self.has_list |=
                    text.split([',', '.']).all(|it| number::small_integer(it.trim()).is_some());
                self.texts.add(line, text);
            }
        }
        if matches!(numbers, [Some(point), Some(comma)] if point.real != comma.real) {
            self.ambiguous_marks.add(line, text);
        }
        let is_truth =
            is_thorough && self.texts.count == self.truths.count + 1 && truth(text).is_some();
        if is_truth {
            self.truths.add(line, text);
        }
        for (at, reading) in self.readings.iter_mut().enumerate() {
            let Some(number) = numbers[at] else {
                reading.mismatches.add(line, text);
                if is_thorough && !is_truth {
                    let mark = [DecimalMark::Point, DecimalMark::Comma][at];
                    // No date is a number, and a column may have millions of them.
                    match self.texts.any() && number::rounded(text, mark).is_some() {
                        true => reading.lossy.add(line, text),
                        false => reading.unreadable.add(line, text),
                    }
                }
                continue;
            };
            reading.take(number, text, line);
            if numbers[1 - at].is_none() && number.ambiguity < Ambiguity::Alone {
                reading.proof.add(line, text);
            }
        }
    }

    /// The number with each mark.
    fn parsed(&mut self, kind: Kind, text: &str, line: u64) -> [Option<Number>; 2] {
        if kind == Kind::Number {
            let certain =
                |number| Number { ambiguity: Ambiguity::None, is_decorated: true, ..number };
            return [number::parse(text, DecimalMark::Point).map(certain); 2];
        }
        let both = |text: &str| {
            let numbers =
                [DecimalMark::Point, DecimalMark::Comma].map(|mark| number::parse(text, mark));
            numbers.iter().any(Option::is_some).then_some(numbers)
        };
        let with_unit = || {
            let (amount, unit) = number::split_unit(text)?;
            let numbers = both(&amount).filter(|_| self.unit.is_empty() || self.unit == unit)?;
            unit.clone_into(&mut self.unit);
            self.with_unit.add(line, text);
            Some(numbers)
        };
        both(text).or_else(with_unit).unwrap_or_default()
    }

    fn take_date(&mut self, text: &str, line: u64) -> bool {
        let Some(date) = Date::parse(text) else { return false };
        let days = ORDERS.map(|order| date.day(order.into()));
        match days {
            [None, None, None] => return false,
            [Some(dmy), Some(mdy), _] if dmy != mdy => self.ambiguous_dates.add(line, text),
            _ => {}
        }
        for (order, day) in self.orders.iter_mut().zip(days) {
            let Some((year, month, day)) = day else { continue };
            let (first, last) = if order.valid == 0 { (year, year) } else { order.years };
            order.years = (first.min(year), last.max(year));
            order.valid += 1;
            let number = u64::from(year << 9 | month << 5 | day);
            order.digest = order.digest.wrapping_mul(0x100_0000_01b3).wrapping_add(number);
        }
        self.dates.add(line, text);
        self.dates_with_points += u64::from(date.has_points);
        if !date.has_century() {
            self.short_years.add(line, text);
        }
        true
    }
}

fn is_month(text: &str) -> bool {
    let (month, year) = match text.split_once('.') {
        Some((month, year)) if year.len() == 4 => (month, year),
        Some((year, month)) if month.len() == 2 => (month, year),
        _ => return false,
    };
    matches!((month.parse::<u8>(), year.parse::<u16>()), (Ok(1..=12), Ok(1900..=2099)))
}

impl NumberStats {
    fn take(&mut self, number: Number, text: &str, line: u64) {
        self.sum += number.real;
        self.plain_integers += u64::from(number.integer.is_some() && !number.is_decorated);
        self.has_rare_minus |= matches!(number.ambiguity, Ambiguity::Slight | Ambiguity::Alone)
            && (text.starts_with('(') || text.ends_with('-'));
        self.is_decorated |= number.is_decorated;
        if number.ambiguity > self.ambiguity {
            self.ambiguity = number.ambiguity;
            self.most_ambiguous = Occurrences::default();
        }
        if number.ambiguity == self.ambiguity && number.ambiguity > Ambiguity::None {
            self.most_ambiguous.add(line, text);
        }
        if number.ambiguity >= Ambiguity::Alone {
            self.ambiguous.add(line, text);
        }
        if !self.has_amounts && (number.is_decorated || number.integer.is_none()) {
            let gap = if number.ambiguity == Ambiguity::Alone { ' ' } else { ',' };
            let is_item = |part: &str| {
                number::small_integer(part).is_some_and(|it| (100..1000).contains(&it))
            };
            match number.integer.is_some() && text.split(gap).all(is_item) {
                true => self.triples.add(line, text),
                false => self.has_amounts = true,
            }
        }
        match number.integer {
            Some(integer) if integer.unsigned_abs() > 1 << f64::MANTISSA_DIGITS => {
                self.wide.add(line, text)
            }
            Some(_) => {}
            None => {
                self.reals += 1;
                self.has_fraction = self.has_fraction || !is_month(text);
                self.decimals |= 1 << number.decimals.min(31);
                if let Some(at) = text.bytes().position(|byte| byte == b',') {
                    let (whole, part) = (&text[..at], &text[at + 1..]);
                    // `0,1` may well be a list.
                    self.has_padding_zero |=
                        whole == "0" && !["1", "2"].contains(&part) || text.contains(",0");
                    let lengths = whole.len()..whole.len() + 2;
                    self.lopsided += u64::from(!lengths.contains(&part.len()));
                    self.has_uneven_parts |= whole.len() != part.len();
                }
                if number.decimals > 1 && text.ends_with('0') {
                    self.last_zero.add(line, text);
                    self.has_round_cents |=
                        ![".10", ".20", ",10", ",20"].iter().any(|end| text.ends_with(end));
                }
            }
        }
    }
}
