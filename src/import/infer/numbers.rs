//! Tells numbers from texts, and lets a column of numbers get nothing else and lose no digit.
//!
//! Among plain integers, `92343E102`, `10-` and `(1)` are codes and make a new column TEXT. They
//! are numbers beside decimals, or if the file has other such amounts.

use super::{Expected, Inference, Subject, is_version_name};
use crate::affinity::Affinity;
use crate::column::Conversion;
use crate::column_stats::NumberStats;
use crate::message::{Message, Occurrences, counted, shown};
use crate::number::{self, Ambiguity, DecimalMark};
use crate::options::{Named, Type};

const AS_WRITTEN: &str = "hands all values to SQLite as they are written";

/// The number that a value is with a mark.
pub fn read(value: &Occurrences, mark: DecimalMark) -> String {
    let amount = number::split_unit(&value.sample).map_or(value.sample.clone(), |it| it.0);
    let number = number::parse(&amount, mark).or_else(|| number::rounded(&amount, mark));
    let number = number.unwrap_or_default();
    number.integer.map_or(format!("{:?}", number.real), |integer| integer.to_string())
}

fn kind_of(reading: &NumberStats) -> Type {
    if reading.reals > 0 { Type::Real } else { Type::Integer }
}

/// As `1.10`, whose zero may count.
fn may_be_version(reading: &NumberStats, mark: DecimalMark) -> bool {
    mark == DecimalMark::Point && reading.last_zero.any() && !reading.is_decorated
}

impl Inference<'_> {
    /// A new column holds numbers only if no value loses anything by it.
    pub(super) fn new_type(&mut self, subject: &Subject) -> Type {
        let Subject { name, seen, .. } = *subject;
        let mark = self.mark(subject).unwrap_or(DecimalMark::Point);
        let reading = seen.reading(mark);
        let kind = kind_of(reading);
        let numbers = seen.values - reading.mismatches.count;
        let is_identifier = reading.mismatches.any()
            && reading.mismatches.sample.bytes().all(|byte| byte.is_ascii_digit());
        if numbers == 0 && !number::is_number(&reading.mismatches.sample)
            || 2 * (seen.values - seen.numbers()) > seen.values
            || is_identifier && kind == Type::Integer
        {
            return Type::Text;
        }
        let (value, why) = if reading.mismatches.any() {
            let is_mixed = number::is_number(&reading.mismatches.sample);
            let why = if is_mixed { "has another decimal mark" } else { "is not an exact number" };
            (&reading.mismatches, why)
        } else if seen.strings.any() {
            (&seen.strings, "is a string")
        } else if seen.with_unit.any() {
            (&seen.with_unit, "has a unit")
        } else if subject.decimal.is_some() && !reading.wide.any() {
            return kind;
        } else if reading.ambiguous.count == seen.values
            || reading.ambiguous.any() && is_version_name(name)
        {
            (&reading.ambiguous, "is written like a code")
        } else if reading.ambiguity == Ambiguity::Strong
            && !(self.has_rare_minus && reading.most_ambiguous.sample.ends_with([')', '-']))
            && reading.ambiguous.count + seen.small_integers + reading.plain_integers == seen.values
        {
            (&reading.most_ambiguous, "is written like a code")
        } else if kind == Type::Real && reading.wide.any() {
            (&reading.wide, "would be rounded")
        } else if may_be_version(reading, mark) && is_version_name(name) {
            (&reading.last_zero, "would lose its last zero")
        } else {
            return kind;
        };
        let note = subject.about(value, &format!("{why}, so the column is TEXT"));
        let is_word = !value.sample.contains(|c: char| c.is_ascii_digit());
        self.notes.push(match reading.mismatches.any() {
            true if is_word => note.hint("null", subject.only(&value.sample), "makes it NULL"),
            true => note,
            false => note.type_hint(name, kind.name(), "stores numbers"),
        });
        Type::Text
    }

    /// The conversion for a column of numbers.
    pub(super) fn numbers(&mut self, subject: &Subject) -> Conversion {
        let Subject { seen, chosen, .. } = *subject;
        let mark = self.mark(subject).unwrap_or(DecimalMark::Point);
        let reading = seen.reading(mark);
        let mut questions = Vec::from_iter(self.mark_question(subject));
        questions.extend(text_question(subject, mark));
        if chosen.is_none() {
            questions.extend(loss_question(subject, mark));
        }
        if questions.is_empty() {
            let is_usual = reading.ambiguity == Ambiguity::Exponent
                && (reading.most_ambiguous.count < reading.reals || seen.small_integers == 0);
            let unusual = [&reading.lossy, &seen.with_unit, &reading.most_ambiguous];
            let unusual = &unusual[..if is_usual { 2 } else { 3 }];
            if let Some(value) = unusual.iter().find(|it| it.any() && chosen.is_none()) {
                let text = format!("is read as the number {}", read(value, mark));
                self.notes.push(subject.about(value, &text).changing());
            }
        }
        self.notes.append(&mut questions);
        Conversion::Number { mark, unit: seen.unit.clone() }
    }

    /// A column is also TEXT if its first file had nothing but `NA` in it.
    pub(super) fn check_markers(&mut self, subject: &Subject) {
        let Subject { name, seen, ref held, .. } = *subject;
        if held.missing.any()
            && subject.held_values == 0
            && seen.first_number.any()
            && seen.numbers() == seen.values
        {
            let text = format!(
                "may be a text, or a number that needs a numeric column: this one holds only {}",
                shown(&held.missing.sample)
            );
            let question = subject.ask(&seen.first_number, &text);
            self.notes.push(question.type_hint(name, "TEXT", "keeps the text"));
        }
    }

    /// Asks before SQLite makes a number of a text such as `007`, in a column of a type like UUID.
    pub(super) fn check_affinity(&mut self, subject: &Subject) {
        let reading = subject.seen.reading(DecimalMark::Point);
        let is_changed = |value: &&Occurrences| value.any() && value.sample.parse::<f64>().is_ok();
        let changed = [&reading.lossy, &reading.ambiguous, &reading.last_zero];
        if let Some(value) = changed.into_iter().find(is_changed) {
            self.notes.push(changed_by_type(subject, value, DecimalMark::Point, Type::Text));
        }
    }
}

/// Asks about a value that a column of numbers would hold as a text.
fn text_question(subject: &Subject, mark: DecimalMark) -> Option<Message> {
    let Subject { name, seen, .. } = *subject;
    let reading = seen.reading(mark);
    let is_boolean = subject.type_name.contains("BOOL") || seen.truths.count == seen.values;
    let texts = [&reading.unreadable, &seen.truths];
    if let Some(value) = texts[..if is_boolean { 1 } else { 2 }].iter().find(|it| it.any()) {
        let rows = counted(value.count, "row");
        let text = format!("is no number, so it may mean no value or be a text ({rows})");
        let mut question = subject.ask(value, &text);
        let other =
            if mark == DecimalMark::Point { DecimalMark::Comma } else { DecimalMark::Point };
        if number::is_number(&value.sample) && !reading.proof.any() {
            question = question.hint("decimal", subject.only(other.name()), "reads it as a number");
        }
        let question = question.hint("null", subject.only(&value.sample), "makes it NULL");
        return Some(question.type_hint(name, "TEXT", AS_WRITTEN));
    }
    // `12 %` may be 0.12, and `5k` is not 5.
    let (value, why) = match subject.holds_mostly(subject.held.values) {
        _ if subject.chosen.is_some() => return None,
        true if seen.truths.any() => (&seen.truths, "the column holds texts"),
        true if seen.with_unit.any() => (&seen.with_unit, "the column holds texts"),
        _ if seen.with_unit.any() && !number::is_currency(&seen.unit) => {
            (&seen.with_unit, "it has a unit")
        }
        _ => return None,
    };
    let question = subject.ask(value, &format!("may be a number or a text, since {why}"));
    let question = question.type_hint(name, kind_of(reading).name(), "stores the bare numbers");
    Some(question.type_hint(name, "TEXT", AS_WRITTEN))
}

/// Asks about a value that would lose a digit or a zero as a number.
fn loss_question(subject: &Subject, mark: DecimalMark) -> Option<Message> {
    let Subject { name, seen, .. } = *subject;
    let reading = seen.reading(mark);
    let is_real = subject.affinity() == Affinity::Real;
    let is_version = may_be_version(reading, mark) && subject.decimal.is_none();
    let is_month = seen.may_be_months() && subject.decimal.is_none();
    if subject.expected == Expected::Open {
        let (value, other) = match () {
            () if is_month => (&seen.first_number, "a month"),
            () if is_version && reading.decimals == 0b110 && !reading.has_round_cents => {
                (&reading.last_zero, "a version")
            }
            () => return None,
        };
        let text = format!("may be the number {} or {other}", read(value, mark));
        let question = subject.ask(value, &text);
        let question = question.type_hint(name, "REAL", "stores numbers");
        return Some(question.type_hint(name, "TEXT", "keeps the text"));
    }
    let is_code = reading.ambiguity == Ambiguity::Strong
        && !reading.most_ambiguous.sample.ends_with([')', '-'])
        && reading.ambiguous.count >= reading.reals;
    let value = match () {
        () if reading.lossy.any() => &reading.lossy,
        () if is_real && reading.wide.any() => &reading.wide,
        () if is_month && subject.expected != Expected::Numbers => &seen.first_number,
        () if is_code && !is_real => &reading.most_ambiguous,
        () if is_version && (is_version_name(name) || subject.expected == Expected::Loose) => {
            &reading.last_zero
        }
        () => return None,
    };
    Some(changed_by_type(subject, value, mark, if is_real { Type::Real } else { kind_of(reading) }))
}

/// No option keeps the text, because SQLite itself converts it in a column with such a type.
fn changed_by_type(
    subject: &Subject,
    value: &Occurrences,
    mark: DecimalMark,
    answer: Type,
) -> Message {
    let number = match value.sample.parse::<i64>() {
        Ok(integer) if answer == Type::Real => format!("{:.0}", integer as f64),
        _ => read(value, mark),
    };
    let is_untyped = subject.affinity() == Affinity::None;
    let mut text = format!("may be the number {number} or a text");
    if !is_untyped {
        text += &format!(", which needs a column of type TEXT, not {}", shown(subject.type_name));
    }
    let question = subject.ask(value, &text);
    let question = question.type_hint(subject.name, answer.name(), "stores it as a number");
    match is_untyped {
        true => question.type_hint(subject.name, "TEXT", "keeps the text"),
        false => question.type_hint(subject.name, "skip", "leaves the column out"),
    }
}
