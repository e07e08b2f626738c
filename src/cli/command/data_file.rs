//! Advice for a file of data that was given in place of a directory.

use super::quoted;
use std::fs::File;
use std::io::Read;
use std::path::Path;

const SQLITE_HEADER: &[u8; 16] = b"SQLite format 3\0";

/// How to load the file at `path`. `None`: there is no file.
pub(crate) fn advice(path: &str) -> Option<String> {
    if !Path::new(path).is_file() {
        return None;
    }
    let mut header = [0; SQLITE_HEADER.len()];
    let _ = File::open(path).and_then(|mut file| file.read_exact(&mut header));
    let word = match path.contains([' ', '"', '\'']) {
        true => format!("{path:?}"),
        false => path.to_owned(),
    };
    let in_shell = |command: String| format!("    ferrolite shell {}", quoted(command));
    let is_sql = Path::new(path).extension().is_some_and(|it| it.eq_ignore_ascii_case("sql"));
    Some(match () {
        () if header == *SQLITE_HEADER => format!(
            "{path} is a SQLite database. Make a new data directory of it, and start a node on that:
    ferrolite restore {} data
    ferrolite serve data
Or let it replace the database of a running node or cluster:
{}",
            quoted(path),
            in_shell(format!(".restore {word}"))
        ),
        () if is_sql => format!(
            "{path} is a file. To run its SQL, start a node on a directory, and then:\n{}",
            in_shell(format!(".read {word}"))
        ),
        () => format!(
            "{path} is a file. To load CSV, JSON or a workbook, start a node on a directory, and then:\n{}",
            in_shell(format!(".import {word} TABLE"))
        ),
    })
}
