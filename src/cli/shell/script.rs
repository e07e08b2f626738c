//! Cuts what is typed, pasted or read from a file into statements and dot commands.

use ferrolite_sql::language::split::{self, Progress};

/// Something to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Begins with a dot.
    Command(String),
    /// A statement, and the line where it begins, from 1.
    Sql(String, u64),
}

/// Takes lines, and gives what is complete.
#[derive(Debug)]
pub struct Script {
    /// Lines of a statement that has no end yet.
    pending: String,
    progress: Progress,
    /// The line where it begins, and the last line.
    begin: u64,
    line: u64,
    /// Each line is a statement, as in rqlite's shell. Otherwise a semicolon ends it.
    by_line: bool,
}

impl Script {
    pub fn new(by_line: bool) -> Script {
        Script { pending: String::new(), progress: Progress::default(), begin: 0, line: 0, by_line }
    }

    /// All of a text, whose last semicolon may be missing.
    pub fn whole(text: &str) -> Vec<Input> {
        let mut script = Script::new(false);
        script.lines(text).into_iter().chain(script.end()).collect()
    }

    /// Takes whole lines.
    pub fn lines(&mut self, text: &str) -> Vec<Input> {
        text.split_terminator('\n').flat_map(|line| self.line(line)).collect()
    }

    /// Takes a line without its `\n`. If there is a `\r` before it, it may be part of a string.
    pub fn line(&mut self, line: &str) -> Vec<Input> {
        let is_open = self.is_open();
        // No decoder sees arguments and pasted text, or the byte order marks of joined scripts.
        let line = if is_open { line } else { line.trim_start_matches('\u{feff}') };
        let trimmed = line.trim();
        self.line += 1;
        if self.pending.trim_start().is_empty() {
            self.pending.clear();
            self.progress = Progress::default();
            self.begin = self.line;
        }
        if !is_open {
            if let Some(command) = command(trimmed) {
                self.pending.clear();
                return vec![command];
            }
            if self.by_line {
                let sql = (!trimmed.is_empty()).then(|| Input::Sql(trimmed.to_owned(), self.line));
                return sql.into_iter().collect();
            }
        }
        let read = self.pending.len();
        self.pending.push_str(line);
        self.pending.push('\n');
        // A long statement is not read anew for each of its lines.
        if !self.progress.ends_in(&self.pending[read..]) {
            return Vec::new();
        }
        let mut found = Vec::new();
        let mut rest = self.pending.as_str();
        while let Some((statement, others)) = split::first(rest) {
            let begin = std::mem::replace(&mut self.begin, self.line);
            let sql = split::statements(statement).first().map(|sql| (*sql).to_owned());
            found.extend(sql.map(|sql| Input::Sql(sql, begin)));
            rest = others;
        }
        self.pending = rest.trim_start().to_owned();
        self.progress = Progress::default();
        self.progress.ends_in(&self.pending);
        found
    }

    /// The last statement, if its semicolon is missing.
    pub fn end(&mut self) -> Option<Input> {
        let pending = std::mem::take(&mut self.pending);
        let sql = split::statements(&pending).first().map(|sql| (*sql).to_owned())?;
        Some(Input::Sql(sql, self.begin))
    }

    /// Whether a statement or a comment `/*` has begun and not ended. Then a line is no command.
    pub fn is_open(&self) -> bool {
        self.progress.is_open()
    }

    /// Whether a semicolon would end the statement.
    pub fn may_end(&self) -> bool {
        self.progress.clone().ends_in(";\n")
    }
}

/// Whether the line is a dot command, or stands for one.
pub(super) fn is_command(line: &str) -> bool {
    matches!(command(line.trim()), Some(Input::Command(name)) if name.starts_with('.'))
}

/// Recognises a dot command, and what people type in other shells to leave, to get help, or to list
/// tables. No SQL begins with a backslash.
fn command(line: &str) -> Option<Input> {
    let line = line.trim_end_matches(';').trim_end();
    let (word, argument) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    let word = word.to_ascii_lowercase();
    let argument = argument.trim();
    let is_short = argument.is_empty();
    let known = match word.as_str() {
        "exit" | "quit" if is_short => ".quit",
        "help" if is_short => ".help",
        "show" if argument.eq_ignore_ascii_case("tables") => ".tables",
        "describe" | "desc" if !is_short && !argument.contains(char::is_whitespace) => ".schema",
        "\\q" => ".quit",
        "\\?" | "\\h" => ".help",
        "\\dt" | "\\dv" => ".tables",
        "\\d" | "\\d+" if is_short => ".tables",
        "\\d" | "\\d+" => ".schema",
        "\\di" => ".indexes",
        "\\i" => ".read",
        "\\o" => ".output",
        "\\timing" if argument == "off" => ".timer off",
        "\\timing" => ".timer on",
        "\\x" if argument == "off" => ".mode table",
        "\\x" => ".mode line",
        _ if word.starts_with(['.', '\\']) => return Some(Input::Command(line.to_owned())),
        _ => return None,
    };
    let takes_argument =
        [".schema", ".read", ".output"].contains(&known) || ["\\dt", "\\dv"].contains(&&*word);
    let argument = if takes_argument { argument } else { "" };
    Some(Input::Command(format!("{known} {argument}").trim_end().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(by_line: bool, text: &str) -> Vec<String> {
        let mut script = Script::new(by_line);
        let mut found = script.lines(text);
        found.extend(script.end());
        let text = |input| match input {
            Input::Command(text) | Input::Sql(text, _) => text,
        };
        found.into_iter().map(text).collect()
    }

    #[test]
    fn a_semicolon_ends_a_statement_and_a_line_break_does_not() {
        for (text, expected) in [
            ("SELECT 1; SELECT\n 2;\nSELECT 3", &["SELECT 1", "SELECT\n 2", "SELECT 3"][..]),
            (".tables\nSELECT '\n.no;\n';.x", &[".tables", "SELECT '\n.no;\n'", ".x"]),
            ("-- a\n\n.tables\n-- b\nSELECT 1;", &[".tables", "-- b\nSELECT 1"]),
            (";;\n/* x */ ;", &[]),
            ("exit;", &[".quit"]),
            ("\\d MyTable\n\\dt my*", &[".schema MyTable", ".tables my*"]),
            (
                "\\x\n\\i a.sql\nSHOW tables;\ndescribe t;",
                &[".mode line", ".read a.sql", ".tables", ".schema t"],
            ),
            ("\\unknown\nSELECT 1;", &["\\unknown", "SELECT 1"]),
        ] {
            assert_eq!(read(false, text), expected, "{text}");
        }
    }

    #[test]
    fn a_command_inside_a_comment_does_not_run() {
        for (text, expected) in [
            ("/* not any more:\n.restore old.db\nexit\n...\n*/\n.tables", &[".tables"][..]),
            ("SELECT 1; /*\n.quit\n*/ SELECT 2;", &["SELECT 1", "/*\n.quit\n*/ SELECT 2"]),
            ("/* a */ -- /*\n.tables", &[".tables"]),
        ] {
            assert_eq!(read(false, text), expected, "{text}");
        }
    }

    /// Reading the statement again for each line would take hours.
    #[test]
    fn a_statement_may_have_very_many_lines() {
        for (head, line, tail) in [
            ("INSERT INTO t VALUES\n", "('a;b'),\n", "(1)"),
            ("SELECT '", "it''s;\n", "'"),
            ("/*", ".quit;\n", "*/ SELECT 1"),
            ("", "-- a;\n", "SELECT 1"),
            ("SELECT", "\n", "1"),
            ("CREATE TRIGGER g DELETE ON t BEGIN\n", "SELECT 1;\n", "END"),
        ] {
            let sql = format!("{head}{}{tail}", line.repeat(100_000));
            let found = read(false, &format!("SELECT 0; {sql};\u{a0}\n.tables"));
            assert!(found == ["SELECT 0", &sql, ".tables"], "{head}{line}{tail}");
        }
    }

    #[test]
    fn a_string_keeps_the_line_ends_of_windows() {
        let text = "\u{feff}.tables\r\nSELECT 'a\r\n\u{feff}b';\r\n";
        assert_eq!(read(false, text), [".tables", "SELECT 'a\r\n\u{feff}b'"]);
    }

    #[test]
    fn a_statement_knows_its_line() {
        let mut script = Script::new(false);
        let text = "\nSELECT 1;\n\nSELECT\n 2; SELECT 3;\n.x\nSELECT 4";
        let mut found = script.lines(text);
        found.extend(script.end());
        let line = |input| match input {
            Input::Sql(_, line) => Some(line),
            Input::Command(_) => None,
        };
        assert_eq!(found.into_iter().filter_map(line).collect::<Vec<_>>(), [2, 4, 5, 7]);
    }

    #[test]
    fn a_line_is_a_statement_where_rqlite_is_meant() {
        let text = "SELECT 1\n\n  SELECT 2;\n.tables\nQUIT";
        assert_eq!(read(true, text), ["SELECT 1", "SELECT 2;", ".tables", ".quit"]);
    }
}
