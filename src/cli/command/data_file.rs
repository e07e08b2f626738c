//! Advice for a file that was given in place of a directory.

use super::quoted;
use ferrolite_base::config::sources::FILE_IN_FOLDER;
use std::fs::File;
use std::io::Read;
use std::path::Path;

const SQLITE_HEADER: &[u8; 16] = b"SQLite format 3\0";

/// JSON is missing, because it may as well hold users or the keys of backups.
const TABLE_ENDINGS: [&str; 5] = ["csv", "tsv", "jsonl", "ndjson", "xlsx"];

/// How to use the file at `path`. `None`: there is no file of a known kind.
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
    let ending = Path::new(path).extension().unwrap_or_default().to_string_lossy().to_lowercase();
    Some(match ending.as_str() {
        _ if header == *SQLITE_HEADER => format!(
            "{path} is a SQLite database. Make a new data directory of it, and start a node on that:
    ferrolite restore {} data
    ferrolite serve data
Or let it replace the database of a running node or cluster:
{}",
            quoted(path),
            in_shell(format!(".restore {word}"))
        ),
        "sql" => format!(
            "{path} is a file. To run its SQL, start a node on a directory, and then:\n{}",
            in_shell(format!(".read {word}"))
        ),
        "toml" => {
            // The paths in a folder's settings start at the folder.
            let folder =
                Path::new(path).parent().filter(|_| Path::new(path).ends_with(FILE_IN_FOLDER));
            let config =
                folder.map_or(path.as_ref(), |it| if it.is_empty() { ".".as_ref() } else { it });
            format!(
                "{path} holds settings. Give serve or check: -config {} DIRECTORY",
                quoted(config)
            )
        }
        ending if TABLE_ENDINGS.contains(&ending) => format!(
            "{path} is a file. To load its rows, start a node on a directory, and then:\n{}",
            in_shell(format!(".import {word} TABLE"))
        ),
        _ => return None,
    })
}
