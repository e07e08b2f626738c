//! The table of the shell's dot commands, which `cluster`, `files`, `schema` and `settings`
//! implement. The session calls `run` for each such line.
//!
//! A script's transaction is *held*: buffered until COMMIT. Most commands first *catch up*, that
//! is, run the held statements, so that the lines take effect in order.

mod cluster;
mod files;
mod schema;
mod settings;
mod sql_file;

pub use files::{encode, run_lines};

use super::errors::{NothingKept, OfSqlite};
use super::held::Need;
use super::session::{Flavor, Session};
use super::suggest::closest;
use anyhow::{Context, Result, bail, ensure};

struct Command {
    name: &'static str,
    arguments: &'static str,
    help: &'static str,
    run: fn(&mut Session, &[String]) -> Result<()>,
}

const fn command(
    name: &'static str,
    arguments: &'static str,
    help: &'static str,
    run: fn(&mut Session, &[String]) -> Result<()>,
) -> Command {
    Command { name, arguments, help, run }
}

impl Command {
    /// Only the commands that move data can fail in a way on which a script relies.
    fn call(&self, session: &mut Session, arguments: &[String]) -> Result<()> {
        let arguments = self.checked(arguments)?;
        let done = (self.run)(session, arguments);
        let lacks_file = arguments.is_empty()
            && (session.flavor == Flavor::Rqlite || !self.arguments.starts_with("[FILE"));
        let is_undone = done.as_ref().is_err_and(|error| error.is::<NothingKept>());
        match self.arguments.contains("FILE") && !lacks_file || is_undone {
            true => done,
            false => done.map_err(|error| OfSqlite(format!("{error:#}")).into()),
        }
    }

    /// The arguments without a comment behind them. None of them may be ignored.
    fn checked<'a>(&self, words: &'a [String]) -> Result<&'a [String]> {
        let Command { name, arguments: usage, .. } = self;
        let is_program = words.first().is_some_and(|word| word.starts_with('|'));
        if *name == ".import" || is_program && matches!(*name, ".once" | ".output") {
            return Ok(words);
        }
        let is_text = usize::from(*name == ".nullvalue");
        let end = words.iter().skip(is_text).position(|word| word == "--" || word == "#");
        let words = &words[..end.map_or(words.len(), |at| at + is_text)];
        for (at, word) in words.iter().enumerate().skip(is_text) {
            let bare = word.trim_start_matches('-');
            let is_option = bare != word && bare.starts_with(char::is_alphabetic);
            // `[force]` and `[all]` stand for themselves.
            let is_known = match usage.split_whitespace().nth(at) {
                Some(keyword @ ("[force]" | "[all]")) => keyword.trim_matches(['[', ']']) == bare,
                place => !is_option && !is_program && (place.is_some() || usage.contains("...")),
            };
            ensure!(is_known, "unknown option or argument: {word}. Usage: {name} {usage}");
        }
        Ok(words)
    }
}

/// Sorted by name, as `.help` prints them.
const COMMANDS: &[Command] = &[
    command(".activity", "", "List what runs in the cluster", cluster::activity),
    command(".backup", "[main] FILE", "Write a backup of the database into FILE", files::backup),
    command(
        ".bail",
        "[on|off]",
        "Off: go on after the errors that SQLite gives too",
        settings::bail,
    ),
    command(".blobarray", "[on|off]", "Show BLOBs as lists of bytes", settings::blob_array),
    command(".boot", "FILE", "Initialize a single node with the database in FILE", files::boot),
    command(".cancel", "ID", "Cancel a statement or transaction of .activity", cluster::cancel),
    command(
        ".changes",
        "[TABLE ...]|on|off",
        "Watch what changes; with on, show the last inserted ID after a write",
        settings::changes,
    ),
    command(
        ".consistency",
        "[none|weak|linearizable|strong]",
        "Show or set the read consistency",
        settings::consistency,
    ),
    command(".dump", "[FILE] [TABLE ...]", "Write the database, or tables, as SQL", files::dump),
    command(".exit", "[STATUS]", "Leave", settings::quit),
    command(".expvar", "[KEY]", "Show the counters of this node", cluster::expvar),
    command(".extensions", "", "List the extensions of SQLite", cluster::extensions),
    command(".forcewrites", "[on|off]", "Treat all SQL as writes", settings::force_writes),
    command(".headers", "[on|off]", "Show the names of the columns", settings::headers),
    command(".help", "[COMMAND]", "Show this text", help),
    command(".import", "FILE TABLE", "Load CSV, JSON or xlsx; .help import", super::import::run),
    command(".indexes", "[TABLE]", "Show the indexes", schema::indexes),
    command(".leader", "", "Show the leader", cluster::leader),
    command(".maxrows", "[N]", "Show at most N rows of a table", settings::rows_max),
    command(
        ".mode",
        "[table|csv|tsv|spreadsheet|json|line|list|markdown|insert [TABLE]|column]",
        "Show or set how results are printed",
        settings::mode,
    ),
    command(".nodes", "[all]", "List the nodes with their role, lag and version", cluster::nodes),
    command(".nullvalue", "TEXT", "Show TEXT for NULL", settings::null),
    command(
        ".once",
        "FILE",
        "Write only the next result into FILE, or to |PROGRAM",
        settings::once,
    ),
    command(
        ".output",
        "[FILE]",
        "Write results into FILE, to |PROGRAM, or to the screen again",
        settings::output,
    ),
    command(".quit", "[STATUS]", "Leave", settings::quit),
    command(".read", "FILE", "Run the SQL in FILE", files::read),
    command(".ready", "", "Show whether this node is ready", cluster::ready),
    command(".reap", "", "Delete old snapshots", cluster::reap),
    command(".remove", "NODEID [force]", "Remove a node from the cluster", cluster::remove),
    command(".restore", "[main] FILE", "Replace the database with the one in FILE", files::restore),
    command(".schema", "[TABLE]", "Show the CREATE statements", schema::schema),
    command(".show", "", "Show the settings", settings::show),
    command(".snapshot", "[N]", "Compact the log, and keep N entries", cluster::snapshot),
    command(".status", "[KEY]", "Show the state of this node", cluster::status),
    command(".stepdown", "[NODEID]", "Transfer leadership", cluster::step_down),
    command(".sysdump", "FILE", "Write the state of all nodes into FILE", cluster::sysdump),
    command(".tables", "[PATTERN]", "List the tables", schema::tables),
    command(".timer", "[on|off]", "Show how long each statement takes", settings::timer),
];

/// Commands that `sqlite3` would run, and on which the rest of a script may rely.
const OF_SQLITE3: &str = ".archive .cd .clone .dbconfig .load .open .parameter .recover .save \
                          .separator .shell .system";

/// The names of all commands, for completion and suggestions.
pub fn names() -> impl Iterator<Item = &'static str> {
    COMMANDS.iter().map(|command| command.name)
}

/// Runs a line that begins with a dot.
pub fn run(session: &mut Session, line: &str) -> Result<()> {
    let words = words(line)?;
    let Some((name, arguments)) = words.split_first() else { return Ok(()) };
    let is = |known: &&Command| known.name == name;
    // As in sqlite3, an unambiguous prefix selects a command.
    let mut similar = COMMANDS.iter().filter(|known| known.name.starts_with(name.as_str()));
    let found = COMMANDS.iter().find(is).or_else(|| match (similar.next(), similar.next()) {
        (Some(only), None) if name.len() > 2 => Some(only),
        _ => None,
    });
    let Some(command) = found else {
        session.run_last_commit(false);
        let text = match closest(name, names()) {
            Some(meant) => format!("unknown command: {name}. Do you mean {meant}?"),
            None => format!("unknown command: {name}. \".help\" lists all commands"),
        };
        ensure!(name.len() > 2 && OF_SQLITE3.contains(name.as_str()), OfSqlite(text));
        bail!(text);
    };
    let need = match command.name {
        // These commands need not catch up: held statements remember their settings, and the file
        // of `.read` may contain the COMMIT.
        ".blobarray" | ".changes" | ".consistency" | ".exit" | ".forcewrites" | ".headers"
        | ".maxrows" | ".mode" | ".nullvalue" | ".quit" | ".read" | ".timer" => {
            return command.call(session, arguments);
        }
        ".boot" | ".import" | ".restore" => None,
        ".once" | ".output" => Some(Need::Redirect),
        ".indexes" | ".schema" | ".tables" => Some(Need::Read),
        _ => Some(Need::Command),
    };
    // A script may end with COMMIT and `.output`.
    if command.name != ".output" {
        session.run_last_commit(false);
    }
    match need {
        Some(need) => {
            let caught_up = session.catch_up(need);
            session.note(caught_up);
        }
        None => session.allow_load()?,
    }
    // The rest of a failed transaction is skipped, except the settings that outlast it.
    let is_skipped = session.held.as_ref().is_some_and(|held| held.has_failed);
    if session.must_stop() || is_skipped && !matches!(command.name, ".bail" | ".output") {
        return Ok(());
    }
    command.call(session, arguments)
}

/// Splits a line at blanks. A word with blanks stands in quotes.
fn words(line: &str) -> Result<Vec<String>> {
    let mut words = Vec::new();
    let mut rest = line.trim().trim_end_matches(';').trim_end();
    while let Some(first) = rest.chars().next() {
        let (word, behind) = match first {
            '\'' | '"' => rest[1..]
                .split_once(first)
                .with_context(|| format!("unterminated quote: {rest}"))?,
            _ => rest.split_at(rest.find(char::is_whitespace).unwrap_or(rest.len())),
        };
        words.push(word.to_owned());
        rest = behind.trim_start();
    }
    Ok(words)
}

fn help(session: &mut Session, arguments: &[String]) -> Result<()> {
    let wanted = arguments.first().map(|name| name.trim_start_matches('.'));
    if wanted == Some("import") {
        return write(session, super::import::USAGE.trim_end());
    }
    let lines: Vec<String> = COMMANDS
        .iter()
        .filter(|command| wanted.is_none_or(|name| command.name[1..].starts_with(name)))
        .map(|Command { name, arguments, help, .. }| {
            let usage = format!("{name} {arguments}");
            let usage = usage.trim_end();
            match usage.len() > 32 {
                true => format!("{usage}\n{:33}{help}", ""),
                false => format!("{usage:32} {help}"),
            }
        })
        .collect();
    ensure!(!lines.is_empty(), "unknown command: .{}", wanted.unwrap_or_default());
    write(session, &lines.join("\n"))
}

/// Writes a line to where the results go.
fn write(session: &mut Session, text: &str) -> Result<()> {
    use std::io::Write;
    Ok(writeln!(session.out.guarded(), "{text}")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_in_the_order_of_the_alphabet() {
        assert!(names().is_sorted());
    }

    #[test]
    fn a_line_is_split_at_blanks_outside_of_quotes() {
        for (line, expected) in [
            (".mode  csv", &[".mode", "csv"][..]),
            (".read 'a b.sql';", &[".read", "a b.sql"]),
            (".nullvalue \"\"", &[".nullvalue", ""]),
        ] {
            assert_eq!(words(line).expect("valid"), expected);
        }
        assert!(words(".read 'a").is_err());
    }
}
