//! Texts that stand for a BLOB or for a missing value.

/// What programs and people write for a missing number or date. Among texts it may be a text, such
/// as the code of Namibia.
const MISSING: [&str; 19] = [
    "NA", "N/A", "n.a.", "NULL", "\\N", "NaN", "NaT", "None", "-", "–", "—", "#N/A", "#NV",
    "#DIV/0!", "#VALUE!", "#REF!", "#NAME?", "#NUM!", "#NULL!",
];

pub fn is_missing(text: &str) -> bool {
    text.starts_with(['N', 'n', '\\', '-', '–', '—', '#'])
        && MISSING.iter().any(|missing| missing.eq_ignore_ascii_case(text))
}

/// The bytes of `x'00ff'`.
pub fn blob(text: &str) -> Option<Vec<u8>> {
    let [b'x' | b'X', b'\'', digits @ .., b'\''] = text.trim().as_bytes() else { return None };
    let digit = |byte: &u8| char::from(*byte).to_digit(16).map(|digit| digit as u8);
    digits.chunks(2).map(|pair| Some(digit(&pair[0])? << 4 | digit(pair.get(1)?)?)).collect()
}

/// Whether an import, or a parameter of the API, would take this text for a BLOB.
pub fn is_blob(text: &str) -> bool {
    blob(text).is_some()
}
