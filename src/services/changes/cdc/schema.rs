//! The tables whose rows a change of the schema affects. Messages have no events for DDL, so the
//! receiver is told to read these tables again.

use ferrolite_sql::language::tokens::{Token, Tokens};
use ferrolite_sql::{Readers, changes};

/// A table, and what has happened to it. `None`: any table.
pub type Notice = (Option<String>, &'static str);

const UNKNOWN: Notice = (None, "the schema has changed: read all tables again");

pub fn notices(sql: &str, readers: &Readers) -> Vec<Notice> {
    let is_end = |token: &Token<'_>| *token == Token::Symbol(';');
    let tokens: Vec<_> = Tokens::new(sql).skip_while(is_end).take_while(|it| !is_end(it)).collect();
    match &tokens[..] {
        // The list has cut it off, because its entry has changed so much.
        [] => vec![UNKNOWN],
        [verb, ..] if verb.is("vacuum") => {
            let text = "VACUUM may have renumbered its rows: read the table again";
            let tables = changes::tables_without_key(readers);
            tables.map_or(vec![UNKNOWN], |all| all.into_iter().map(|it| (Some(it), text)).collect())
        }
        [verb, kind, rest @ ..] if kind.is("table") && (verb.is("drop") || verb.is("alter")) => {
            of_table(rest).unwrap_or(vec![UNKNOWN])
        }
        _ => Vec::new(),
    }
}

/// `tokens`: what follows `DROP TABLE` or `ALTER TABLE`.
fn of_table(tokens: &[Token<'_>]) -> Option<Vec<Notice>> {
    let tokens = match tokens {
        [first, second, rest @ ..] if first.is("if") && second.is("exists") => rest,
        all => all,
    };
    let ([_, Token::Symbol('.'), table, action @ ..] | [table, action @ ..]) = tokens else {
        return None;
    };
    let about = |table: &Token<'_>, text| (Some(table.name()), text);
    let has = |word| action.iter().any(|it| it.is(word));
    Some(match action {
        [] => vec![about(
            table,
            "the table was dropped: forget its rows, and read it again if it exists",
        )],
        [verb, to, new] if verb.is("rename") && to.is("to") => vec![
            about(table, "the table was renamed: forget its rows, and read it again if it exists"),
            about(new, "another table was renamed to this one: read the table again"),
        ],
        // A new column is NULL unless it says otherwise, and the list names converted values.
        [verb, ..] if verb.is("alter") || verb.is("add") && !has("default") && !has("as") => {
            Vec::new()
        }
        _ => vec![about(table, "its columns have changed: read the table again")],
    })
}
