//! The labels and the amounts of rows that sum up others.

use crate::column_stats::ColumnStats;
use crate::number::{self, DecimalMark};

pub const MARKS: [DecimalMark; 2] = [DecimalMark::Point, DecimalMark::Comma];
/// A row with a label is a total only of so many amounts or more.
pub const SUMMANDS_MIN: u64 = 3;
/// A smaller sum in one of many columns is mostly chance.
pub const RARE_SUM_MIN: f64 = 20.0;
const WORDS: [&str; 24] = [
    "total",
    "totals",
    "subtotal",
    "sub-total",
    "sum",
    "summe",
    "gesamt",
    "gesamtsumme",
    "zwischensumme",
    "sous-total",
    "totale",
    "totaal",
    "suma",
    "summa",
    "insgesamt",
    "razem",
    "celkem",
    "Итого",
    "Всего",
    "总计",
    "合計",
    "合计",
    "小計",
    "小计",
];

fn is_word(word: &[u8]) -> bool {
    WORDS.iter().any(|known| known.as_bytes().eq_ignore_ascii_case(word))
}

/// Whether a label begins or ends with such a word, as `Total sales` and `North Total` do.
pub fn may_be_total(label: &str) -> bool {
    // Each row is asked, and most labels are numbers.
    if label.as_bytes().first().is_none_or(u8::is_ascii_digit) {
        return false;
    }
    let mut words = label.as_bytes().split(|byte| matches!(byte, b' ' | b':'));
    words.next().is_some_and(is_word) || words.rfind(|word| !word.is_empty()).is_some_and(is_word)
}

/// The amount in a text, with each decimal mark.
pub fn amounts(text: &str) -> [Option<f64>; 2] {
    let amount = number::split_unit(text).map_or(text.to_owned(), |(amount, _)| amount);
    MARKS.map(|mark| number::parse(&amount, mark).map(|number| number.real))
}

/// Whether the values of a column so far, less `before`, add up to so many `times` this number.
pub fn is_sum(column: &ColumnStats, text: &str, times: f64, before: [f64; 2]) -> bool {
    amounts(text).into_iter().zip(MARKS).zip(before).any(|((amount, mark), before)| {
        let sum = amount.unwrap_or(0.0) * times;
        sum != 0.0 && (sum + before - column.sum(mark)).abs() <= sum.abs() * 1e-9
    })
}

/// Whether a label says nothing else, unlike `Total Recall`.
pub fn is_plain_total(label: &str) -> bool {
    let name = label.split(':').next().unwrap_or_default();
    let is_part = |word: &str| {
        is_word(word.as_bytes())
            || word.eq_ignore_ascii_case("grand")
            || !word.contains(char::is_alphabetic)
    };
    may_be_total(name) && name.split(' ').all(is_part)
}
