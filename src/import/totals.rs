//! The labels of rows that sum up others.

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
