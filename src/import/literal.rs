//! Texts that stand for a BLOB, a truth value or a missing value.
//!
//! `x'00ff'` is a BLOB, and a question beside other values. Quoted in CSV or escaped in JSON it is
//! a text, unless the column is declared BLOB. Such a column also takes PostgreSQL's `\x00ff`.

pub(crate) use ferrolite_base::text::blob_literal as blob;

/// What programs and people write for a missing number or date. Among texts it may be a text, such
/// as the code of Namibia.
const MISSING: [&str; 19] = [
    "NA", "N/A", "n.a.", "NULL", "\\N", "NaN", "NaT", "None", "-", "–", "—", "#N/A", "#NV",
    "#DIV/0!", "#VALUE!", "#REF!", "#NAME?", "#NUM!", "#NULL!",
];

/// True and false, as databases and the spreadsheets of several languages write them.
const TRUTHS: [[&str; 2]; 9] = [
    ["true", "false"],
    ["t", "f"],
    ["yes", "no"],
    ["y", "n"],
    ["wahr", "falsch"],
    ["vrai", "faux"],
    ["verdadero", "falso"],
    ["vero", "falso"],
    ["waar", "onwaar"],
];

pub fn truth(text: &str) -> Option<bool> {
    let at = TRUTHS.as_flattened().iter().position(|word| word.eq_ignore_ascii_case(text))?;
    Some(at.is_multiple_of(2))
}

pub fn is_missing(text: &str) -> bool {
    text.starts_with(['N', 'n', '\\', '-', '–', '—', '#'])
        && MISSING.iter().any(|missing| missing.eq_ignore_ascii_case(text))
}

/// Whether an import, or a parameter of the API, would take this text for a BLOB.
pub fn is_blob(text: &str) -> bool {
    blob(text).is_some()
}
