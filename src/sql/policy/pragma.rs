//! Which PRAGMAs clients may use, by name and form.
//!
//! There are two checks. [`is_disallowed_pragma`] refuses a whole request before anything runs, as
//! the API promises. The authorizer uses [`rule`]: it sees the names as SQLite has parsed them, so
//! no spelling can mislead it.
//!
//! The shell and loads put a [`replacement`] in the place of the PRAGMAs with which programs open
//! SQLite, before those reach either check. For drivers, `stream_pragma` does that.

use crate::language::pragma::Assignment;
use crate::language::split;
use crate::language::tokens::{Token, Tokens, begins_with};
use crate::policy::settings::PragmaSetting;

/// Has no effect, and no result.
pub(super) const NOTHING: &str = "PRAGMA fullfsync = 0";

/// What happens to a PRAGMA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Reads the schema or the data; an argument only selects. Gives the same on every node.
    Schema,
    /// Also reads. But the order of rows, or their content, depends on the node. So it may not be
    /// used as a table in a query.
    Report,
    /// Reads. With an argument it changes the database, so that form must go through the log.
    Data,
    /// Reading is allowed if the result is not stored, because it depends on the node. So it may
    /// not be used as a table in a query. A value is silently ignored: it could only change speed
    /// or memory use.
    Hint,
    /// Reading as above. A value is in force until the client's request ends, because it may change
    /// what statements do.
    Holds(PragmaSetting),
    /// Reading as above. Any value but the usual one is refused, for this reason.
    Fixed(&'static str),
    /// `PRAGMA optimize`: replicated, in a form that does not depend on what this connection did
    /// before.
    Optimize,
    /// Refused in every form.
    Never,
    /// SQLite or this list does not know it: it does nothing.
    Unknown,
}

/// The rule for a PRAGMA by its name, in any case. This is a list of what is allowed, so a PRAGMA
/// that a later SQLite adds is refused.
pub fn rule(name: &str) -> Rule {
    let lower = name.to_ascii_lowercase();
    if let Some(setting) = PragmaSetting::named(&lower) {
        return Rule::Holds(setting);
    }
    match lower.as_str() {
        "table_info" | "table_xinfo" | "index_list" | "index_info" | "index_xinfo" | "foreign_key_list" => Rule::Schema,
        // These depend on the order of hash tables or on modules that are registered at their first
        // use, or they name the compiler.
        "table_list" | "foreign_key_check" | "integrity_check" | "quick_check" | "collation_list" | "function_list"
        | "module_list" | "pragma_list" | "compile_options" => Rule::Report,
        "user_version" | "application_id" | "incremental_vacuum" => Rule::Data,
        "busy_timeout"
        | "cache_size"
        | "default_cache_size"
        | "cache_spill"
        | "temp_store"
        | "threads"
        | "soft_heap_limit"
        | "hard_heap_limit"
        | "cell_size_check"
        | "empty_result_callbacks"
        | "mmap_size"
        | "encoding"
        | "page_size"
        | "read_uncommitted"
        | "shrink_memory"
        | "journal_size_limit"
        | "fullfsync"
        | "checkpoint_fullfsync"
        // SQLite ignores a value here.
        | "data_version"
        | "database_list"
        | "freelist_count"
        | "page_count"
        | "stats" => Rule::Hint,
        "auto_vacuum" => Rule::Fixed("disallowed pragma: the file has no auto_vacuum, VACUUM gives free space back"),
        "case_sensitive_like" => {
            Rule::Fixed("disallowed pragma: indexes made with LIKE would not fit any more, use GLOB or instr()")
        }
        "count_changes" => Rule::Fixed("disallowed pragma: every answer to a write has rows_affected"),
        "locking_mode" => Rule::Fixed("disallowed pragma: the database is never locked for one client"),
        "max_page_count" => Rule::Fixed("disallowed pragma: no client limits the size of the database"),
        "schema_version" => Rule::Fixed("disallowed pragma: SQLite itself counts the versions of the schema"),
        "secure_delete" => Rule::Fixed("disallowed pragma: the log keeps for a while what was deleted"),
        "writable_schema" => Rule::Fixed("disallowed pragma: only CREATE, ALTER and DROP change the schema"),
        "journal_mode" | "query_only" | "synchronous" | "wal_autocheckpoint" => {
            Rule::Fixed("disallowed pragma: the node sees to this itself")
        }
        "optimize" => Rule::Optimize,
        "wal_checkpoint"
        | "temp_store_directory"
        | "data_store_directory"
        | "lock_proxy_file"
        | "activate_extensions"
        | "hexkey"
        | "key"
        | "rekey"
        | "textkey"
        | "vdbe_addoptrace"
        | "vdbe_debug"
        | "vdbe_eqp"
        | "vdbe_listing"
        | "vdbe_trace"
        | "parser_trace"
        | "sql_trace"
        | "lock_status" => Rule::Never,
        _ => Rule::Unknown,
    }
}

/// How SQLite reads the value of a PRAGMA that is either on or off.
pub(super) fn is_true(value: &str) -> bool {
    let is = |word: &str| value.eq_ignore_ascii_case(word);
    // SQLite keeps only one byte of a number.
    is("on") || is("yes") || is("true") || number(value).is_some_and(|number| number as u8 != 0)
}

/// The number that a text begins with.
fn number(text: &str) -> Option<i64> {
    if let Some(hex) = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        return i64::from_str_radix(hex, 16).ok();
    }
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    text[..end].parse().ok()
}

/// The value for a setting: 0 is off and 1 is on.
pub fn value(setting: PragmaSetting, text: &str) -> i64 {
    match setting {
        PragmaSetting::AnalysisLimit => number(text).unwrap_or(-1),
        _ => is_true(text).into(),
    }
}

/// The setting and its value, if the text is exactly one PRAGMA that sets something that holds.
pub fn assignment(sql: &str) -> Option<(PragmaSetting, i64)> {
    use Token::{Quoted, Symbol, Word};
    let Assignment { name, value, .. } = Assignment::of(sql)?;
    let setting = PragmaSetting::named(&name)?;
    let value = match value[..] {
        [Word(text) | Quoted(text)] | [Word(text), Symbol('.'), Word(_)] => text,
        [Symbol('-'), Word(_)] => "-",
        _ => return None,
    };
    // SQLite ignores a negative limit.
    let value = self::value(setting, value).min(u16::MAX.into());
    (value >= 0).then_some((setting, value))
}

/// Whether this is the fixed value of a PRAGMA of the kind [`Rule::Fixed`].
pub fn is_usual(name: &str, value: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let value = value.to_ascii_lowercase();
    match name.as_str() {
        "auto_vacuum" => value == "0" || value == "none",
        "locking_mode" => value == "normal",
        "secure_delete" => value != "fast" && !is_true(&value),
        "case_sensitive_like" | "count_changes" | "writable_schema" => !is_true(&value),
        _ => false,
    }
}

/// Whether this SQL contains a PRAGMA for which the API refuses the whole request: `journal_mode`,
/// `wal_autocheckpoint`, `synchronous` or `query_only` with a value, or `wal_checkpoint` in any
/// form. All statements of the string are checked, in any spelling (comments, quotes, blanks, the
/// call form).
pub fn is_disallowed_pragma(sql: &str) -> bool {
    const WORD: &[u8] = b"pragma";
    let bytes = sql.as_bytes();
    let is_word_at =
        |at| bytes.get(at..at + WORD.len()).is_some_and(|w| w.eq_ignore_ascii_case(WORD));
    // Every request is checked here, and nearly none contains a pragma.
    if !memchr::memchr2_iter(b'p', b'P', bytes).any(is_word_at) {
        return false;
    }
    let mut tokens = Tokens::new(sql).peekable();
    let mut at_start = true;
    while let Some(token) = tokens.next() {
        let is_pragma = at_start && token.is("pragma");
        // Some pragmas act while they are compiled, so EXPLAIN does not make them harmless.
        let explains =
            |w: &str| ["explain", "query", "plan"].iter().any(|e| w.eq_ignore_ascii_case(e));
        at_start = token == Token::Symbol(';')
            || at_start && matches!(token, Token::Word(w) if explains(w));
        if !is_pragma {
            continue;
        }
        let Some(Token::Word(mut name) | Token::Quoted(mut name)) =
            tokens.next_if(|t| !matches!(t, Token::Symbol(_)))
        else {
            continue;
        };
        if tokens.next_if_eq(&Token::Symbol('.')).is_some() {
            match tokens.next_if(|t| !matches!(t, Token::Symbol(_))) {
                Some(Token::Word(n) | Token::Quoted(n)) => name = n,
                _ => continue,
            }
        }
        let has_value = matches!(tokens.peek(), Some(Token::Symbol('=' | '(')));
        let one_of = |names: &[&str]| names.iter().any(|n| name.eq_ignore_ascii_case(n));
        if one_of(&["wal_checkpoint"])
            || has_value
                && one_of(&["journal_mode", "wal_autocheckpoint", "synchronous", "query_only"])
        {
            return true;
        }
    }
    false
}

/// If a node gives what this one PRAGMA asks for, or more: a statement without an effect, which
/// responds as SQLite does when it keeps its setting.
pub fn replacement(sql: &str) -> Option<&'static str> {
    // Every statement of a script comes here, and this needs no lexer.
    if !begins_with(sql, &["pragma"]) {
        return None;
    }
    let Assignment { schema, name, value } = Assignment::of(sql)?;
    let is_of_main = schema.is_none_or(|it| it.eq_ignore_ascii_case("main"));
    let unsigned = value.strip_prefix(&[Token::Symbol('-')]).unwrap_or(&value);
    let (true, [value]) = (is_of_main, unsigned) else { return None };
    match (&*name, &*value.name().to_ascii_lowercase()) {
        ("journal_mode", _) => Some("SELECT 'wal' AS journal_mode"),
        ("wal_autocheckpoint", _) => Some("PRAGMA wal_autocheckpoint"),
        ("synchronous", _) | ("query_only", "0" | "off" | "no" | "false") => Some(NOTHING),
        _ => None,
    }
}

/// The SQL of a load with its lines in place, but without the PRAGMAs that have a [`replacement`].
/// `journal_mode=DELETE` stays, because rqlite's API refuses it.
pub fn replace_in_load(sql: String) -> String {
    if !is_disallowed_pragma(&sql) {
        return sql;
    }
    let deletes = |pragma| Tokens::new(pragma).any(|it| it.name().eq_ignore_ascii_case("delete"));
    let mut replaced = String::with_capacity(sql.len());
    let mut done = 0;
    for pragma in split::each(&sql).filter(|it| replacement(it).is_some() && !deletes(it)) {
        let at = pragma.as_ptr().addr() - sql.as_ptr().addr();
        replaced.extend([&sql[done..at], NOTHING].into_iter().chain(pragma.matches('\n')));
        done = at + pragma.len();
    }
    replaced + &sql[done..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_negative_setting_is_replaced_as_any_other() {
        assert_eq!(replacement("PRAGMA wal_autocheckpoint=-1"), Some("PRAGMA wal_autocheckpoint"));
        assert_eq!(replacement("PRAGMA synchronous(-1)"), Some(NOTHING));
        assert_eq!(replacement("PRAGMA query_only=-1"), None);
    }

    #[test]
    fn pragmas_that_would_change_the_node_refuse_the_request_in_every_spelling() {
        let refused = [
            "PRAGMA journal_mode=DELETE",
            "  pragma SYNCHRONOUS = normal",
            "PRAGMA wal_checkpoint",
            "PRAGMA main.wal_checkpoint(TRUNCATE)",
            "/* c */ PRAGMA journal_mode=wal",
            "PRAGMA journal_mode(delete)",
            "PRAGMA \"main\" . 'journal_mode' = wal",
            "SELECT 1; PRAGMA query_only=0",
            "SELECT ';'; -- ;\n PRAGMA [wal_autocheckpoint]=1",
            "PRAGMA journal_mode;PRAGMA journal_mode=off",
            "SELECT ';'; /* ; */ PRAGMA/**/journal_mode/**/=/**/off",
            "EXPLAIN PRAGMA synchronous=OFF",
            "EXPLAIN QUERY PLAN PRAGMA synchronous=OFF",
            "\u{feff}PRAGMA synchronous=0",
            ";PRAGMA `query_only`(off)",
        ];
        for sql in refused {
            assert!(is_disallowed_pragma(sql), "{sql}");
        }
        let fine = [
            "PRAGMA journal_mode",
            "PRAGMA synchronous;",
            "PRAGMA table_info(journal_mode)",
            "PRAGMA user_version=7",
            "SELECT 'PRAGMA journal_mode=x'",
            "INSERT INTO t VALUES('; PRAGMA journal_mode=1')",
            "-- ; PRAGMA journal_mode=1",
            "PRAGMA",
            "PRAGMA main.",
            "PRAGMA ;",
            "SELECT [; PRAGMA synchronous=1] FROM t",
            "SELECT [",
            "SELECT 1 /* ; PRAGMA journal_mode=off",
            "SELECT 'it''s; PRAGMA synchronous=1'",
            "",
        ];
        for sql in fine {
            assert!(!is_disallowed_pragma(sql), "{sql}");
        }
    }

    #[test]
    fn assignments_are_read_in_every_spelling() {
        for (sql, value) in [
            ("/* a */ pragma Foreign_Keys=ON;", Some(1)),
            ("PRAGMA main.\"foreign_keys\"('yes')", Some(1)),
            ("PRAGMA foreign_keys = +1.0", Some(1)),
            ("PRAGMA foreign_keys == 1", Some(1)),
            ("PRAGMA foreign_keys = -1", Some(0)),
            ("PRAGMA analysis_limit = 400", Some(400)),
            ("PRAGMA analysis_limit = -1", None),
            ("PRAGMA foreign_keys", None),
            ("PRAGMA foreign_keys = 1; DELETE FROM t", None),
            ("PRAGMA user_version = 1", None),
        ] {
            assert_eq!(assignment(sql).map(|(_, value)| value), value, "{sql}");
        }
    }
}
