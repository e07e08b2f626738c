//! Classifies the errors for which SQLite has no distinct result code, so that the rest of this
//! crate need not know its wording. Results of log entries depend on it, so a new SQLite must pass
//! the test below.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Message<'a> {
    Syntax,
    /// With the name as the message shows it.
    UnknownTable(&'a str),
    UnknownColumn(&'a str),
    UnknownFunction(&'a str),
    /// The authorizer has refused. For a function, the code is not `SQLITE_AUTH`.
    NotAuthorized,
    ReadOnlyTable,
    /// This and the next have the same code, `SQLITE_CORRUPT`.
    MalformedSchema,
    DamagedPages,
    Other,
}

impl Message<'_> {
    pub fn of(text: &str) -> Message<'_> {
        match text.split_once(": ") {
            Some(("no such table", name)) => Message::UnknownTable(name),
            Some(("no such column", name)) => Message::UnknownColumn(name),
            Some(("no such function" | "unknown function", name)) => Message::UnknownFunction(name),
            _ if text == "database disk image is malformed" => Message::DamagedPages,
            _ if text.starts_with("malformed database schema") => Message::MalformedSchema,
            _ if text.starts_with("not authorized") => Message::NotAuthorized,
            _ if text.starts_with("unrecognized token") || text == "incomplete input" => {
                Message::Syntax
            }
            _ if text.ends_with("syntax error") => Message::Syntax,
            _ if text.ends_with("may not be modified") => Message::ReadOnlyTable,
            _ => Message::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Access, AuthRequest, AuthResponse, Connection, code};
    use std::path::Path;

    fn refuse_abs(request: &AuthRequest<'_>) -> AuthResponse {
        let is_abs = request.action == code::SQLITE_FUNCTION && request.second == Some("abs");
        if is_abs { AuthResponse::Deny } else { AuthResponse::Allow }
    }

    #[test]
    fn the_messages_of_this_sqlite_are_recognised() {
        let edit = "PRAGMA writable_schema = ON; UPDATE sqlite_schema SET";
        let reload = "PRAGMA writable_schema = RESET; SELECT * FROM t";
        for (sql, expected) in [
            ("SELEC 1", Message::Syntax),
            ("SELECT 'a", Message::Syntax),
            ("SELECT (", Message::Syntax),
            ("SELECT * FROM main.u", Message::UnknownTable("main.u")),
            ("SELECT f()", Message::UnknownFunction("f")),
            ("INSERT INTO t DEFAULT VALUES", Message::UnknownFunction("g()")),
            ("SELECT abs(1)", Message::NotAuthorized),
            ("DELETE FROM sqlite_schema", Message::ReadOnlyTable),
            (&format!("{edit} sql = 'CREATE x'; {reload}"), Message::MalformedSchema),
            (
                &format!("INSERT INTO t VALUES (zeroblob(9000)); {edit} rootpage = 3; {reload}"),
                Message::DamagedPages,
            ),
            ("SELECT y FROM t", Message::UnknownColumn("y")),
            ("COMMIT", Message::Other),
        ] {
            let connection =
                Connection::open(Path::new(":memory:"), Access::ReadWrite, None).unwrap();
            connection.execute("CREATE TABLE t(x DEFAULT (g()))").unwrap();
            connection.set_authorizer(refuse_abs);
            assert_eq!(Message::of(&connection.execute(sql).unwrap_err().text), expected, "{sql}");
        }
    }
}
