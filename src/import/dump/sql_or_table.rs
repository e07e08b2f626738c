//! Tells SQL of any dialect from a table that has words of SQL.
//!
//! A single statement among the values of a column is a value. A file named `.csv` or `.tsv` is SQL
//! only if it begins with a statement. So is a file whose first line has only names of columns,
//! unless it is named `.sql`.

use super::shape::{OPENING_BYTES_MAX, has, has_any, is_word, shape, start};
use super::statements::{NEXT, Statements};
use ferrolite_base::text::script::{self, after_comments};
use ferrolite_sql::language::tokens::{Tokens, pieces};
use ferrolite_sqlite::syntax::SyntaxChecker;

/// So many lines show whether a text is a table, and so many statements whether it is SQL.
const SAMPLE: usize = 20;

/// The first words of statements, in any dialect.
const OPENINGS: &str = "^ INSERT ALL INTO|^ LOAD DATA INFILE|^ LOAD DATA LOCAL|^ DELETE FROM|\
     ^ BEGIN TRANSACTION|^ BEGIN WORK|^ BEGIN IMMEDIATE|^ BEGIN EXCLUSIVE|\
     ^ START TRANSACTION|^ LOCK TABLES|^ TRUNCATE TABLE|^ COMMENT ON TABLE|^ IF EXISTS (|\
     ^ IF NOT EXISTS (|^ IF OBJECT_ID (|^ IF DB_ID (|^ USE [|^ USE `|^ SET ANSI_NULLS|\
     ^ SET NOCOUNT|^ SET IDENTITY_INSERT|^ SET QUOTED_IDENTIFIER|^ SET DEFINE|^ DO $$|^ INSERT [";
/// These begin a statement only if it ends with a semicolon, since a title may begin so too.
const VERBS: &str = "^ SET|^ USE|^ SELECT|^ UPDATE|^ PRAGMA|^ GRANT|^ REVOKE|^ COPY|^ WITH|\
                     ^ TRUNCATE|^ DELIMITER|^ ATTACH|^ DECLARE|^ BEGIN ;|^ COMMIT ;|\
                     ^ CALL ? (|^ INSERT INTO|^ INSERT OR|^ INSERT IGNORE|^ REPLACE INTO";
/// The starts of the lines around a statement in a script, if they end with no semicolon.
const CODE: &str = "^ REM|^ PROMPT|^ GO|^ /|^ \\|^ (|^ VALUES|^ INSERT|^ CREATE|^ SELECT";
const OBJECTS: &str = "TABLE|DATABASE|SCHEMA|SEQUENCE|INDEX|VIEW|TRIGGER|TYPE|DOMAIN|EXTENSION|\
                       FUNCTION|PROCEDURE|USER|ROLE|SESSION|OPERATOR|AGGREGATE|TABLESPACE";

/// Whether the first statement has a verb that adds rows, a table, and a source of the rows.
fn adds_rows(shape: &str) -> bool {
    let first = shape.split(" ; ").next().unwrap_or_default();
    let words: Vec<&str> = first.split(' ').skip(2).take(8).collect();
    let is_source =
        |it: &&str| "( . VALUES SELECT SET DEFAULT USING WITH".split(' ').any(|s| s == *it);
    let has_target = words.iter().take(4).any(|it| *it == "INTO") && words.iter().any(is_source);
    matches!(words.first(), Some(&("INSERT" | "REPLACE" | "UPSERT" | "MERGE")))
        && (has_target || has(first, "VALUES ("))
}

/// Whether most of the first lines are no statements, and have as many fields as the first one.
fn is_table(text: &str) -> bool {
    let lines = text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with("--"));
    let lines = lines.map(|line| &line[..line.floor_char_boundary(OPENING_BYTES_MAX)]);
    let lines: Vec<&str> = lines.take(SAMPLE).collect();
    let Some((first, rows)) = lines.split_first() else { return false };
    [',', ';', '\t', '|'].into_iter().any(|separator| {
        let count = separators(first, separator);
        let is_row = |row: &str| {
            separators(row, separator) == count
                && separators(row.trim().trim_end_matches(separator), separator) > 0
                && !begins_with_statement(row)
        };
        rows.iter().filter(|row| is_row(row)).nth(rows.len() / 2).is_some()
    })
}

/// Whether the first line holds only names of columns. A single one must be one word or in quotes,
/// since a line of prose may stand above a script.
pub(super) fn has_header(text: &str) -> bool {
    let mut lines = text.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty());
    let line = lines.next().unwrap_or_default();
    // A dump begins with comments, also below the chatter of the script that has made it.
    if lines.take(3).any(|next| next.starts_with("--") || next.starts_with("/*")) {
        return false;
    }
    let names: Vec<&str> = line.split([',', ';', '\t', '|']).collect();
    let is_name = |name: &&str| {
        let is_quoted = name.starts_with('"') && name.ends_with('"');
        let is_part = |c: char| c.is_alphanumeric() || c == '_' || c == ' ' && names.len() > 1;
        is_quoted || !name.is_empty() && name.chars().all(is_part)
    };
    names.iter().all(is_name) && ![CODE, NEXT, VERBS].iter().any(|it| has_any(&start(line), it))
}

/// Counts those outside of double quotes and parentheses.
fn separators(line: &str, separator: char) -> usize {
    let mut depth = 0_usize;
    let mut count = 0;
    for c in line.split('"').step_by(2).flat_map(str::chars) {
        match c {
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            _ => count += usize::from(c == separator && depth == 0),
        }
    }
    count
}

/// Whether the text begins with a statement. It has no comments at its start.
fn begins_with_statement(sql: &str) -> bool {
    let shape = start(sql);
    let line = sql.lines().next().unwrap_or_default();
    // In `Create table,Owner` and `Insert into;Count`, a separator follows the words.
    let words: Vec<&str> = shape.split(' ').skip(2).take(8).collect();
    let count = words.iter().take_while(|word| is_word(word)).count();
    if count == 0 {
        return false;
    }
    let has_end = || sql.lines().take(200).any(|line| line.trim_end().ends_with(';'));
    let is_definition = matches!(words[0], "CREATE" | "DROP" | "ALTER")
        && words[..count.saturating_sub(1)].iter().any(|it| OBJECTS.split('|').any(|o| o == *it))
        && (has_end() || matches!(words.get(count), Some(&("(" | "."))));
    // In `Update date;Name`, no statement follows the semicolon.
    let ends_in_line = line.split_once(';').is_some_and(|(before, behind)| {
        let next = start(behind);
        (before.contains(' ') || matches!(words[0], "BEGIN" | "COMMIT"))
            && (next == " ^ "
                || [OPENINGS, VERBS, "^ CREATE|^ DROP"].iter().any(|it| has_any(&next, it)))
    });
    let is_query = ["SELECT", "select", "WITH", "UPDATE"].iter().any(|verb| sql.starts_with(verb))
        && has_any(shape.split(" ; ").next().unwrap_or_default(), "FROM|SET")
        && has_end();
    is_definition
        || adds_rows(&shape)
        || has_any(&shape, OPENINGS)
        || has_any(&shape, VERBS) && (ends_in_line || is_query)
}

/// Whether lines end with CR alone. A CR within a first line of comment shows that only if a
/// statement follows it before the next LF.
pub(super) fn has_cr_lines(text: &str) -> bool {
    let first = text.split_once('\n').map(|(line, _)| line);
    let comment = first.filter(|line| line.starts_with("--") || line.starts_with('#'));
    script::has_cr_lines(text.as_bytes())
        && comment.is_none_or(|comment| {
            let lines = comment.replace('\r', "\n");
            lines.contains("\n/*") || is_sql(after_comments(&lines), false)
        })
}

/// Whether SQLite's parser accepts the first statement and most of the next ones.
fn is_parsed(sql: &str) -> bool {
    let Some(checker) = SyntaxChecker::new() else { return false };
    let mut statements = Statements::new(sql.as_bytes(), |_| false);
    let sample = std::iter::from_fn(|| statements.next().ok().flatten()).take(SAMPLE);
    let mut verdicts = sample.map(|statement| {
        let text = String::from_utf8_lossy(&statement.text);
        // The header `Release` with the value `v1` would be a statement too.
        let is_meant = statement.is_whole
            || Tokens::new(&text).nth(3).is_some()
            || text.starts_with("SELECT ");
        is_meant && checker.check(&text).is_ok()
    });
    verdicts.next() == Some(true) && verdicts.map(|it| if it { 1 } else { -1 }).sum::<i32>() >= 0
}

/// Whether the statement at this position is one line among the values of a single column.
fn is_value(text: &str, at: usize) -> bool {
    let is_filled = |line: &&str| !line.is_empty();
    let mut behind = text[at..].lines().map(str::trim).filter(is_filled);
    let is_whole = behind.next().is_some_and(|line| line.ends_with([';', ')']));
    let before = text[..at].lines().rev().map(str::trim).filter(is_filled);
    let around: Vec<&str> = before.take(2).chain(behind.take(2)).collect();
    let is_code = |line: &&str| {
        let shape = start(line);
        line.ends_with(';') || shape == " ^ " || has_any(&shape, CODE)
    };
    is_whole && around.len() >= 2 && !around.iter().any(is_code)
}

/// Whether this start of a file, behind its comments, is SQL. A few lines that no database knows
/// may come first, such as the commands of a client, unless the file has the name or the
/// header of a table.
pub fn is_sql(mut sql: &str, is_named_table: bool) -> bool {
    let is_command = |sql: &str| matches!(sql.as_bytes(), [b'\\' | b'.', b'a'..=b'z', ..]);
    while is_command(sql) {
        sql = after_comments(sql.split_once('\n').map_or("", |(_, rest)| rest));
    }
    if is_table(sql) {
        return adds_rows(&start(sql));
    }
    begins_with_statement(sql) || is_parsed(sql) || !is_named_table && stores_later(sql)
}

/// Whether a later line begins a statement that creates a table or adds rows.
fn stores_later(sql: &str) -> bool {
    let first = sql.lines().next().unwrap_or_default();
    let may_be_table = first.trim_end_matches(';').contains(['\t', ',', ';', '|', '{', '"'])
        && !has_any(&shape(first), VERBS);
    let mut at = 0;
    let mut is_line_start = false;
    let mut later = pieces(sql).take(2000).filter_map(|(token, text)| {
        let start = (token.is_some() && is_line_start).then_some(at);
        at += text.len();
        is_line_start = token.is_none() && text.contains('\n');
        start
    });
    later.any(|at| {
        let rest = &sql[at..];
        let start = shape(&rest[..rest.floor_char_boundary(64)]);
        // In a table, more fields would follow the statement.
        let line = rest.lines().next().unwrap_or_default().trim_end();
        has_any(&start, "^ CREATE TABLE|^ INSERT")
            && (!may_be_table || [");", "(", "VALUES"].iter().any(|end| line.ends_with(end)))
            && begins_with_statement(rest)
            && !is_value(sql, at)
    })
}
