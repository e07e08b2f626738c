//! The encodings that a dump can declare.

use encoding_rs::{EUC_JP, EUC_KR, Encoding, UTF_8};

/// `None`: the name is unknown, or a character of it can contain the byte of a backslash.
pub fn named(name: &str) -> Option<&'static Encoding> {
    let name = name.to_ascii_lowercase().replace('_', "-");
    let label = match name.as_str() {
        "utf8mb4" | "utf8mb3" | "unicode" | "sql-ascii" | "ascii" | "binary" => "utf8".to_owned(),
        "latin9" => "l9".to_owned(),
        "koi8r" | "koi8u" => name.replace('8', "8-"),
        "ujis" => "euc-jp".to_owned(),
        "euckr" => "euc-kr".to_owned(),
        _ => name.strip_prefix("win1").map_or(name.clone(), |rest| format!("windows-1{rest}")),
    };
    Encoding::for_label_no_replacement(label.as_bytes()).filter(|it| is_readable(it))
}

pub fn is_readable(encoding: &'static Encoding) -> bool {
    encoding.is_single_byte() || [UTF_8, EUC_JP, EUC_KR].contains(&encoding)
}
