//! Finds the decimal mark of a column. Its own values decide. Where they leave it open, as `1.200`
//! does, two other signs must agree: the separator, the other columns, or plain integers beside it.

use super::{Expected, Inference, Subject};
use crate::affinity::Affinity;
use crate::column_stats::ColumnStats;
use crate::message::Message;
use crate::number::DecimalMark::{self, Comma, Point};
use crate::options::{Named, Type};
use std::cmp::Ordering;

/// The weight of evidence that leaves no doubt.
const CONVINCING: u8 = 2;
/// So many pairs such as `3,50`, all with two digits at the end, are no lists.
const PRICES_MIN: u64 = 10;

/// A column that shows a decimal mark.
pub struct Witness {
    at: usize,
    mark: DecimalMark,
    weight: u8,
}

impl Witness {
    pub fn of(
        at: usize,
        seen: &ColumnStats,
        chosen: Option<DecimalMark>,
        separator: Option<u8>,
        is_text: bool,
    ) -> Option<Witness> {
        if let Some(mark) = chosen {
            // An answer for one column is none for the others.
            return Some(Witness { at, mark, weight: 1 });
        }
        let mark = own_mark(seen)?;
        // Semicolons separate the fields where commas stand before decimals.
        let is_expected = (mark == Comma) == (separator == Some(b';'));
        let weight = (weight(seen, mark)? + u8::from(is_expected)).saturating_sub(is_text.into());
        Some(Witness { at, mark, weight })
    }
}

/// The mark with which more values are numbers.
fn own_mark(seen: &ColumnStats) -> Option<DecimalMark> {
    let others = |mark| seen.reading(mark).mismatches.count - seen.reading(mark).lossy.count;
    match others(Point).cmp(&others(Comma)) {
        Ordering::Less => Some(Point),
        Ordering::Greater => Some(Comma),
        Ordering::Equal => None,
    }
}

/// How surely a column has amounts, and not lists such as `4,10` or versions such as `4.10`.
fn weight(seen: &ColumnStats, mark: DecimalMark) -> Option<u8> {
    let reading = seen.reading(mark);
    let is_fixed = reading.decimals.is_power_of_two() && seen.small_integers == 0;
    let is_price = is_fixed && reading.decimals > 0b10 && reading.has_uneven_parts;
    Some(match mark {
        _ if reading.proof.count <= reading.mismatches.count => return None,
        _ if reading.is_decorated || seen.with_unit.any() => CONVINCING,
        _ if seen.has_list && !reading.has_round_cents => return None,
        Comma if reading.has_padding_zero => CONVINCING,
        // A program that writes 4,10 for 4.1 gives all numbers two decimals.
        _ if reading.last_zero.any() && !reading.has_round_cents && !is_fixed => 0,
        Point if seen.may_be_months() => return None,
        Point => CONVINCING,
        Comma if is_price && reading.reals >= PRICES_MIN => CONVINCING,
        // As in `52,5231`.
        Comma if reading.decimals >= 1 << 4 && reading.lopsided == reading.reals => CONVINCING,
        // Among so many long items of lists, one would have come second.
        Comma if reading.lopsided > 4 && reading.decimals == 0b10 => CONVINCING,
        Comma => 1,
    })
}

impl Inference<'_> {
    /// `None`: the user has to say it.
    pub(super) fn mark(&self, subject: &Subject) -> Option<DecimalMark> {
        let seen = subject.seen;
        match subject.decimal.or(self.options.decimal.general()).or(own_mark(seen)) {
            None if seen.ambiguous_marks.any() => self.settled_mark(subject),
            None if self.shows(subject, Comma, 1) && !self.shows(subject, Point, 1) => Some(Comma),
            mark => mark.or(Some(Point)),
        }
    }

    /// Whether another column has this mark.
    fn shows(&self, subject: &Subject, mark: DecimalMark, weight: u8) -> bool {
        let mut others = self.witnesses.iter().filter(|it| it.at != subject.at);
        others.any(|it| it.mark == mark && it.weight >= weight)
    }

    /// The mark of a column in which all marks stand before three digits.
    fn settled_mark(&self, subject: &Subject) -> Option<DecimalMark> {
        let seen = subject.seen;
        let has_comma = seen.ambiguous_marks.sample.contains(',');
        let (fraction, thousands) = if has_comma { (Comma, Point) } else { (Point, Comma) };
        let is_dollars = ["$", "£"].contains(&&*seen.unit);
        let usual = match self.separator {
            Some(b';') => Some(Comma),
            Some(b',') => Some(Point),
            _ => (seen.strings.any() || is_dollars).then_some(Point),
        };
        let has_integers = seen.small_integers > 0;
        // A program that writes 1.200 for 1.2 would write 15.000 for 15.
        let is_odd = has_integers && seen.reading(fraction).last_zero.any();
        let is_whole = match subject.chosen {
            Some(chosen) => chosen == Type::Integer,
            None => subject.affinity() == Affinity::Integer,
        };
        let is_fraction = !(is_odd || is_whole || self.shows(subject, thousands, 1))
            && (self.shows(subject, fraction, CONVINCING)
                || !has_comma && usual == Some(Point) && !has_integers);
        let is_grouped = !self.shows(subject, fraction, 1)
            && seen.reading(thousands).reals == 0
            && match (self.shows(subject, thousands, CONVINCING), usual == Some(thousands)) {
                // Programs write 1.250 for a fraction in any country.
                (true, true) => has_comma || has_integers || is_whole,
                (true, false) => is_odd || is_whole,
                (false, true) => has_comma && (is_odd || is_dollars),
                (false, false) => false,
            };
        is_fraction.then_some(fraction).or(is_grouped.then_some(thousands))
    }

    /// Asks what `1.200` or `4,10` is.
    pub(super) fn mark_question(&self, subject: &Subject) -> Option<Message> {
        let Subject { name, seen, .. } = *subject;
        let hint = |question: Message, mark: DecimalMark, effect| {
            question.hint("decimal", subject.only(mark.name()), effect)
        };
        let as_text = |question: Message| question.type_hint(name, "TEXT", "keeps the text");
        let Some(mark) = self.mark(subject) else {
            let value = &seen.ambiguous_marks;
            let [point, comma] = [Point, Comma].map(|mark| super::numbers::read(value, mark));
            let question = subject.ask(value, &format!("may be {point} or {comma}"));
            let question = hint(question, Point, "reads numbers like 1,234.5");
            let question = hint(question, Comma, "reads numbers like 1.234,5");
            let may_be_list = seen.reading(Point).triples.any() && subject.chosen.is_none();
            return Some(if may_be_list { as_text(question) } else { question });
        };
        let reading = seen.reading(mark);
        let is_general = self.options.decimal.general().is_some();
        let is_known = subject.expected == Expected::Numbers
            && (subject.affinity() != Affinity::Integer || is_general);
        if is_known || subject.chosen.is_some() || subject.decimal.is_some() {
            return None;
        }
        let (value, other) = if reading.triples.any() && !reading.has_amounts && !is_general {
            (
                &reading.triples,
                if reading.triples.sample.contains(',') { "a list" } else { "a code" },
            )
        } else if mark == Comma && reading.reals > 0 && reading.proof.any() {
            let is_backed = is_general
                || self.separator == Some(b';') && !self.shows(subject, Point, CONVINCING);
            if weight(seen, Comma)? + u8::from(is_backed) >= CONVINCING {
                return None;
            }
            (&reading.proof, "a list")
        } else {
            return None;
        };
        let text = format!("may be the number {} or {other}", super::numbers::read(value, mark));
        Some(as_text(hint(subject.ask(value, &text), mark, "reads numbers")))
    }
}
