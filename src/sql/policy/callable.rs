//! Which SQL functions clients may call.
//!
//! The authorizers of the writer and of the readers ask here while a statement is compiled.
//!
//! The verdict depends on nothing but the name, so it is the same on all nodes. Names that SQLite
//! does not have are allowed. They belong to extensions, which the operator has chosen, and each
//! connection has only those functions that it may use. SQLite also asks for names that the
//! connection does not have, for example in the DEFAULT of a column.

/// The functions of SQLite that take and return plain values, in order. A few need an explanation:
/// - `fts5_locale`, `fts5_get_locale`, `fts5_insttoken`, `snippet`, `highlight`, `bm25`,
///   `matchinfo`, `offsets`, `optimize`: what they get of a full-text table is a pointer that SQL
///   can neither make nor change
/// - `load_extension` is switched off on every connection, and says so itself
///
/// When a later SQLite adds a function, a test fails until a developer has checked it.
const CALLABLE: &[&str] = &[
    "->",
    "->>",
    "abs",
    "acos",
    "acosh",
    "asin",
    "asinh",
    "atan",
    "atan2",
    "atanh",
    "avg",
    "bm25",
    "ceil",
    "ceiling",
    "changes",
    "char",
    "coalesce",
    "concat",
    "concat_ws",
    "cos",
    "cosh",
    "count",
    "cume_dist",
    "current_date",
    "current_time",
    "current_timestamp",
    "date",
    "datetime",
    "degrees",
    "dense_rank",
    "exp",
    "first_value",
    "floor",
    "format",
    "fts5_get_locale",
    "fts5_insttoken",
    "fts5_locale",
    "fts5_source_id",
    "geopoly_area",
    "geopoly_bbox",
    "geopoly_blob",
    "geopoly_ccw",
    "geopoly_contains_point",
    "geopoly_group_bbox",
    "geopoly_json",
    "geopoly_overlap",
    "geopoly_regular",
    "geopoly_svg",
    "geopoly_within",
    "geopoly_xform",
    "glob",
    "group_concat",
    "hex",
    "highlight",
    "if",
    "ifnull",
    "iif",
    "instr",
    "json",
    "json_array",
    "json_array_insert",
    "json_array_length",
    "json_error_position",
    "json_extract",
    "json_group_array",
    "json_group_object",
    "json_insert",
    "json_object",
    "json_patch",
    "json_pretty",
    "json_quote",
    "json_remove",
    "json_replace",
    "json_set",
    "json_type",
    "json_valid",
    "jsonb",
    "jsonb_array",
    "jsonb_array_insert",
    "jsonb_extract",
    "jsonb_group_array",
    "jsonb_group_object",
    "jsonb_insert",
    "jsonb_object",
    "jsonb_patch",
    "jsonb_remove",
    "jsonb_replace",
    "jsonb_set",
    "julianday",
    "lag",
    "last_insert_rowid",
    "last_value",
    "lead",
    "length",
    "like",
    "likelihood",
    "likely",
    "ln",
    "load_extension",
    "log",
    "log10",
    "log2",
    "lower",
    "ltrim",
    "match",
    "matchinfo",
    "max",
    "min",
    "mod",
    "nth_value",
    "ntile",
    "nullif",
    "octet_length",
    "offsets",
    "optimize",
    "percent_rank",
    "pi",
    "pow",
    "power",
    "printf",
    "quote",
    "radians",
    "random",
    "randomblob",
    "rank",
    "replace",
    "round",
    "row_number",
    "rtreecheck",
    "rtrim",
    "sign",
    "sin",
    "sinh",
    "snippet",
    "soundex",
    "sqlite_compileoption_get",
    "sqlite_compileoption_used",
    "sqlite_source_id",
    "sqlite_version",
    "sqrt",
    "strftime",
    "string_agg",
    "substr",
    "substring",
    "subtype",
    "sum",
    "tan",
    "tanh",
    "time",
    "timediff",
    "total",
    "total_changes",
    "trim",
    "trunc",
    "typeof",
    "unhex",
    "unicode",
    "unistr",
    "unistr_quote",
    "unixepoch",
    "unlikely",
    "upper",
    "zeroblob",
];

/// The other functions of SQLite, in order. Clients may not call them:
/// - `fts3_tokenizer` takes an address and calls the code there; it is removed from every
///   connection, see `Connection::open`
/// - `fts5` is for C code
/// - `geopoly_debug` and `sqlite_log` change or write what belongs to the process
/// - `rtreenode` and `rtreedepth` take a node apart, for SQLite's own tests
const REFUSED: &[&str] =
    &["fts3_tokenizer", "fts5", "geopoly_debug", "rtreedepth", "rtreenode", "sqlite_log"];

/// SQLite calls these in its own SQL to carry out ALTER TABLE. Clients may not call them.
const OF_ALTER_TABLE: &[&str] = &[
    "sqlite_add_constraint",
    "sqlite_drop_column",
    "sqlite_drop_constraint",
    "sqlite_fail",
    "sqlite_find_constraint",
    "sqlite_rename_column",
    "sqlite_rename_quotefix",
    "sqlite_rename_table",
    "sqlite_rename_test",
];

/// The first set of `builtins`, in order. The second is left out: extensions have its names
/// too, and the log has judged their functions as unknown ones.
pub const BUILT_IN: &[&str] = &[
    "libsql_vector_idx",
    "median",
    "regexp",
    "sha256",
    "uuid4",
    "vector",
    "vector32",
    "vector_distance_cos",
    "vector_distance_l2",
    "vector_extract",
];

/// `name` is spelled as SQLite has registered it. In the DEFAULT of a column it is spelled as the
/// client has written it.
pub fn is_callable(name: &str) -> bool {
    !is_among(REFUSED, name)
}

/// Whether a function can read tables that a statement does not name. A function of an extension
/// may do so.
pub fn may_read_tables(name: &str) -> bool {
    let is_known = [CALLABLE, OF_ALTER_TABLE, BUILT_IN].iter().any(|names| is_among(names, name));
    name.eq_ignore_ascii_case("rtreecheck") || !is_known
}

fn is_among(names: &[&str], name: &str) -> bool {
    let compare =
        |other: &&str| other.bytes().cmp(name.bytes().map(|byte| byte.to_ascii_lowercase()));
    names.binary_search_by(compare).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_sqlite::{Access, Connection};
    use std::path::Path;

    fn listed(pragma: &str) -> Vec<String> {
        let connection = Connection::open(Path::new(":memory:"), Access::ReadWrite, None).unwrap();
        connection
            .query_texts(&format!("SELECT DISTINCT name FROM pragma_{pragma} ORDER BY name"))
            .unwrap()
    }

    /// If this fails, the bundled SQLite has new functions. Read what they do before you add them
    /// to a list. A function must not take or return an address, keep anything between calls, or
    /// reach a file.
    #[test]
    fn every_function_of_sqlite_was_reviewed() {
        // The first one is removed.
        let mut known = [CALLABLE, &REFUSED[1..]].concat();
        known.sort_unstable();
        assert_eq!(listed("function_list"), known);
        assert!([CALLABLE, REFUSED, OF_ALTER_TABLE].iter().all(|names| names.is_sorted()));
    }

    /// Prevents: `CREATE TABLE t(at DEFAULT CURRENT_TIMESTAMP)` is refused, since SQLite asks for
    /// the name as it is written.
    #[test]
    fn names_are_known_in_capitals_too() {
        for name in ["CURRENT_TIMESTAMP", "Random", "->>", "sqlite_FAIL"] {
            assert!(is_callable(name) && !may_read_tables(name), "{name}");
        }
        assert!(is_callable("of_an_extension") && may_read_tables("of_an_extension"));
        for name in REFUSED {
            assert!(!is_callable(name) && !is_callable(&name.to_uppercase()), "{name}");
        }
    }

    /// The same for modules. Clients can create tables of these modules through the log, and some
    /// of the tables exist without being created. Modules that are registered at their first use
    /// are not listed: `json_each`, `json_tree` and the other pragmas.
    #[test]
    fn every_module_of_sqlite_was_reviewed() {
        let known = [
            "dbstat", // refused on writes: shows pages
            "fts3",
            "fts3tokenize", // splits a text into words
            "fts4",
            "fts4aux", // the words of an FTS4 table
            "fts5",
            "fts5vocab", // the words of an FTS5 table
            "geopoly",
            "pragma_module_list",
            "rtree",
            "rtree_i32",
            "sqlite_dbpage", // refused: gives and takes whole pages
        ];
        assert_eq!(listed("module_list"), known);
    }

    #[test]
    fn no_connection_has_the_function_that_takes_an_address() {
        let connection = Connection::open(Path::new(":memory:"), Access::ReadWrite, None).unwrap();
        for call in ["fts3_tokenizer(?)", "fts3_tokenizer(?, ?)"] {
            let error = connection.prepare(&format!("SELECT {call}")).err().expect("it is gone");
            assert_eq!(error.text, "no such function: fts3_tokenizer");
        }
        connection.execute("CREATE VIRTUAL TABLE f USING fts4(x, tokenize=porter)").unwrap();
    }
}
