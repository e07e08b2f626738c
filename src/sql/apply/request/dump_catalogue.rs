//! Loads what SQLite's `.dump` writes into the catalogue (`sqlite_schema`). `strings` calls
//! `take_catalogue` before each statement of a load.
//!
//! `.dump`, programs that imitate it, and our own backups in SQL write virtual tables as the
//! database holds them: `PRAGMA writable_schema=ON`, an INSERT into the catalogue for each table,
//! and then their shadow tables, row by row. The list of AUTOINCREMENT tables is written in a
//! similar way. This module knows these forms by their text and does what they mean.
//! `writable_schema` itself is never on, and every other write to the catalogue is refused.
//!
//! The virtual tables are created with the COMMIT. Until then their data is in ordinary tables,
//! which SQLite does not protect, and no client can use an incomplete virtual table.

use super::RequestRun;
use crate::apply::loads::restored_tables::VirtualTable;
use crate::changes::tables::TableSet;
use crate::fatal::{Fatal, refusal};
use crate::language::quote::literal;
use crate::language::tokens::{Token, Tokens};
use crate::own_table::{self, catalogue};
use crate::policy::authorizer::{self, Authority, AuthorityGuard};
use crate::policy::shadow::{self, Names};
use crate::statement_cache::Script;
use crate::table_info;
use ferrolite_sqlite::{Connection, SqliteError, code};

const TEXT_OUTSIDE: &str = "this is loaded between BEGIN and COMMIT only, as .dump writes it";

#[derive(Debug, PartialEq, Eq)]
enum Form {
    /// `PRAGMA writable_schema`: it does nothing by itself, whatever its value.
    WritableSchema,
    /// `CREATE TABLE IF NOT EXISTS sqlite_sequence(name,seq)`
    Sequence,
    /// An INSERT into the catalogue.
    VirtualTable(VirtualTable),
}

/// The form with which the text begins, and its length in bytes.
fn leading_form(sql: &str) -> Option<(Form, usize)> {
    let mut tokens = Tokens::new(sql);
    let first = tokens.find(|token| *token != Token::Symbol(';'))?;
    let begins = |word: &str| first.is(word);
    let form = if begins("insert") {
        Form::VirtualTable(inserted_table(&mut tokens)?)
    } else if begins("create")
        && are(&mut tokens, "table if not exists sqlite_sequence ( name , seq )")
    {
        Form::Sequence
    } else if begins("pragma") && is(&mut tokens, "writable_schema") {
        let value =
            Tokens::new(tokens.rest()).take_while(|token| *token != Token::Symbol(';')).count();
        tokens.by_ref().take(value).for_each(drop);
        Form::WritableSchema
    } else {
        return None;
    };
    match tokens.next() {
        None | Some(Token::Symbol(';')) => Some((form, sql.len() - tokens.rest().len())),
        Some(_) => None,
    }
}

/// Parses what follows INSERT.
fn inserted_table(tokens: &mut Tokens<'_>) -> Option<VirtualTable> {
    // Nearly every statement of a backup returns here.
    let is_catalogue = is(tokens, "into") && is_one_of(tokens, &["sqlite_schema", "sqlite_master"]);
    if !is_catalogue || !are(tokens, "( type , name , tbl_name , rootpage , sql ) values (") {
        return None;
    }
    let mut text = || string(tokens).filter(|_| is(tokens, ","));
    let kind = text()?;
    let name = text()?;
    let table = text()?;
    if kind != "table" || name != table || !are(tokens, "0 ,") {
        return None;
    }
    let sql = string(tokens)?;
    is(tokens, ")").then_some(VirtualTable { name, sql })
}

fn is_one_of(tokens: &mut Tokens<'_>, words: &[&str]) -> bool {
    match tokens.next() {
        Some(Token::Word(word)) => words.iter().any(|expected| word.eq_ignore_ascii_case(expected)),
        Some(Token::Symbol(symbol)) => words.iter().any(|expected| expected.chars().eq([symbol])),
        _ => false,
    }
}

fn is(tokens: &mut Tokens<'_>, word: &str) -> bool {
    is_one_of(tokens, &[word])
}

fn are(tokens: &mut Tokens<'_>, words: &str) -> bool {
    words.split(' ').all(|word| is(tokens, word))
}

/// A text in single quotes.
fn string(tokens: &mut Tokens<'_>) -> Option<String> {
    let is_string = tokens.rest().trim_start().starts_with('\'');
    match tokens.next() {
        Some(Token::Quoted(text)) if is_string => Some(text.replace("''", "'")),
        _ => None,
    }
}

impl RequestRun<'_> {
    /// Runs all such forms at the beginning of the script. If the script cannot continue, gives the
    /// reason.
    pub fn take_catalogue(&mut self, script: &mut Script<'_>) -> Result<Option<String>, Fatal> {
        while let Some((form, used)) = leading_form(script.rest()) {
            let refused = match form {
                Form::WritableSchema => None,
                Form::VirtualTable(_) if !self.in_transaction() => Some(TEXT_OUTSIDE.to_owned()),
                Form::VirtualTable(table) => {
                    self.db.observers.restored.push(table);
                    None
                }
                Form::Sequence => self.make_sequence()?,
            };
            if refused.is_some() {
                return Ok(refused);
            }
            script.resume(script.position() + used);
        }
        Ok(None)
    }

    /// SQLite creates `sqlite_sequence` with the first AUTOINCREMENT table. But a dump may contain
    /// it without any such table.
    fn make_sequence(&mut self) -> Result<Option<String>, Fatal> {
        if exists(&self.db.connection, "sqlite_sequence")? {
            return Ok(None);
        }
        if !self.in_transaction() {
            return Ok(Some(TEXT_OUTSIDE.to_owned()));
        }
        self.change_catalogue("making sqlite_sequence", "CREATE TABLE sqlite_sequence(name,seq)")
    }

    /// Creates the virtual tables of the transaction, as its last step. If that is
    /// refused, gives the reason, and the transaction must be undone.
    pub fn restore_virtual_tables(&mut self) -> Result<Option<String>, Fatal> {
        let tables = self.db.observers.restored.take();
        if tables.is_empty() {
            return Ok(None);
        }
        for VirtualTable { name, sql } in &tables {
            if exists(&self.db.connection, name)? {
                return Ok(Some(format!("table {name} already exists")));
            }
            if let Err(SqliteError { text, .. }) = check(&self.db.connection, name, sql) {
                return Ok(Some(format!("virtual table {name}: {text}")));
            }
            let definition = sql.clone();
            let name = literal(name);
            let sql = literal(sql);
            let insert =
                format!("INSERT INTO sqlite_schema VALUES('table', {name}, {name}, 0, {sql})");
            if let Some(text) = self.change_catalogue("making a virtual table", &insert)? {
                return Ok(Some(text));
            }
            self.db.observers.changes.add_schema(&definition);
        }
        let names = Names::read(&self.db.connection)?;
        if shadow::is_tampered(&self.db.connection, &names)?
            || shadow::has_triggers(&self.db.connection, &names)?
        {
            return Ok(Some(shadow::TEXT_SHADOW.to_owned()));
        }
        // SQLite must read the catalogue again after the commit.
        self.db.observers.schema.note_new_statistics();
        Ok(None)
    }

    /// The same at a COMMIT of the load that is not the real one. Later statements may use them.
    pub fn restore_virtual_tables_early(&mut self) -> Result<Option<String>, Fatal> {
        if self.db.observers.restored.is_empty() {
            return Ok(None);
        }
        let refused = self.restore_virtual_tables()?;
        if refused.is_none() {
            // This read makes SQLite notice the new version of the schema.
            exists(&self.db.connection, "")?;
            self.db.observers.schema.follow_changes(&self.db.connection)?;
        }
        Ok(refused)
    }

    /// Writes to the catalogue, and tells other connections that the schema has changed.
    fn change_catalogue(&mut self, doing: &str, sql: &str) -> Result<Option<String>, Fatal> {
        let version: i64 = own_table::number(&self.db.connection, "PRAGMA schema_version")?;
        let sql = format!("{sql}; PRAGMA schema_version = {}", version.wrapping_add(1) as i32);
        let mut refused = None;
        catalogue::write(&self.db.connection, |connection| {
            refused = refusal(doing, connection.execute(&sql))?;
            Ok(())
        })?;
        self.db.observers.schema.note_change();
        self.scope.has_effects = true;
        self.db.observers.written.add(TableSet::ALL);
        Ok(refused)
    }
}

fn exists(connection: &Connection, name: &str) -> Result<bool, Fatal> {
    let sql = format!("SELECT 1 FROM sqlite_schema WHERE name = {} COLLATE NOCASE", literal(name));
    let found = connection.query_integer(&sql);
    Ok(found.map_err(|error| Fatal::sqlite("looking for a table", &error))?.is_some())
}

/// Whether a client could have created this table with this definition, as far as SQLite can tell
/// without creating it.
fn check(connection: &Connection, name: &str, sql: &str) -> Result<(), SqliteError> {
    let refuse = |text: &str| Err(SqliteError { code: code::SQLITE_ERROR, text: text.to_owned() });
    let mut tokens = Tokens::new(sql);
    let is_named = are(&mut tokens, "create virtual table")
        && tokens.next().is_some_and(|token| token.name() == name);
    if !is_named || !is(&mut tokens, "using") {
        return refuse("it is defined as something else");
    }
    if let Some(refusal) = authorizer::ddl_refusal(sql) {
        return refuse(refusal);
    }
    let module = match tokens.next() {
        Some(Token::Word(module) | Token::Quoted(module)) => module,
        _ => "",
    };
    if !table_info::is_module(connection, module)? {
        return refuse(&format!("no such module: {module}"));
    }
    let _guard = AuthorityGuard::new(Authority::Client);
    authorizer::clear_refusal();
    match connection.prepare(sql) {
        Ok((Some(_), used)) if used == sql.len() => Ok(()),
        Ok(_) => refuse("its definition has something behind it"),
        Err(error) => authorizer::take_refusal().map_or(Err(error), refuse),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Item;
    use crate::integrity::hash;
    use crate::tests::{Node, show};
    use ferrolite_base::command::{Action, Command, Request, Statement};
    use raft::{Index, LogId, Term};

    #[test]
    fn only_the_known_forms_are_recognised() {
        let table = |name: &str, sql: &str| {
            Form::VirtualTable(VirtualTable { name: name.into(), sql: sql.into() })
        };
        for (sql, form) in [
            ("PRAGMA writable_schema=ON;", Form::WritableSchema),
            ("; pragma writable_schema ( 1 )", Form::WritableSchema),
            ("PRAGMA writable_schema", Form::WritableSchema),
            ("-- c\nCREATE TABLE IF NOT EXISTS sqlite_sequence(name,seq);", Form::Sequence),
            (
                "INSERT INTO sqlite_master(type,name,tbl_name,rootpage,sql)VALUES('table','f','f',0,'CREATE VIRTUAL TABLE f USING x(''a'')');",
                table("f", "CREATE VIRTUAL TABLE f USING x('a')"),
            ),
            (
                "insert into SQLITE_SCHEMA (type, name, tbl_name, rootpage, sql) values ('table', 'i''s', 'i''s', 0, '\"\"')",
                table("i's", "\"\""),
            ),
        ] {
            let behind = format!("{sql}{}", if sql.ends_with(';') { " SELECT 1" } else { "" });
            assert_eq!(leading_form(&behind), Some((form, sql.len())), "{sql}");
        }
        for sql in [
            "",
            "INSERT INTO t VALUES(1)",
            "INSERT INTO sqlite_schema VALUES('table','f','f',0,'x')",
            "INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES('table','f','f',0,'x'),('table','g','g',0,'x')",
            "INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES('trigger','f','f',0,'x')",
            "INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES('table','f','g',0,'x')",
            "INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES('table','f','f',5,'x')",
            "INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES('table','f','f',0,\"x\")",
            "CREATE TABLE IF NOT EXISTS sqlite_sequence(name,seq,more)",
            "PRAGMA writable_schemata=1",
            "UPDATE sqlite_schema SET sql = ''",
        ] {
            assert_eq!(leading_form(sql), None, "{sql}");
        }
    }

    /// Runs a text as a load does.
    fn load(node: &mut Node, sql: &str) -> String {
        let statements = vec![Statement { sql: sql.to_owned(), parameters: Vec::new() }];
        show(&node.one(Action::Script(Request { statements, ..Request::default() }))).join("|")
    }

    fn texts(node: &Node, sql: &str) -> Vec<String> {
        node.writer.connection().query_texts(sql).unwrap()
    }

    /// What the command line tool writes, in its old form and in its new one.
    const DUMP: &str = "PRAGMA foreign_keys=OFF;
        BEGIN TRANSACTION;
        PRAGMA writable_schema=ON;
        INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES('table','f','f',0,'CREATE VIRTUAL TABLE f USING fts5(x)');
        CREATE TABLE IF NOT EXISTS 'f_data'(id INTEGER PRIMARY KEY, block BLOB);
        INSERT INTO f_data VALUES(1,X'0102');
        INSERT INTO f_data VALUES(10,X'000000000101010001010101');
        INSERT INTO f_data VALUES(137438953473,x'000000160430666f780102030105717569636b0102020408');
        CREATE TABLE IF NOT EXISTS 'f_idx'(segid, term, pgno, PRIMARY KEY(segid, term)) WITHOUT ROWID;
        INSERT INTO f_idx VALUES(1,X'',2);
        CREATE TABLE IF NOT EXISTS 'f_content'(id INTEGER PRIMARY KEY, c0);
        INSERT INTO f_content VALUES(1,unistr('quick\\u0020fox'));
        CREATE TABLE IF NOT EXISTS 'f_docsize'(id INTEGER PRIMARY KEY, sz BLOB);
        INSERT INTO f_docsize VALUES(1,X'02');
        CREATE TABLE IF NOT EXISTS 'f_config'(k PRIMARY KEY, v) WITHOUT ROWID;
        INSERT INTO f_config VALUES('version',4);
        CREATE TABLE a(id INTEGER PRIMARY KEY AUTOINCREMENT, x CHECK (x <> \"no\"));
        INSERT INTO a VALUES(1,'b'),
          (9223372036854775807,'c');
        DELETE FROM a WHERE id > 1;
        CREATE TABLE IF NOT EXISTS sqlite_sequence(name,seq);
        DELETE FROM sqlite_sequence;
        INSERT INTO sqlite_sequence VALUES('a',5),
          ('gone',7);
        ANALYZE sqlite_schema;
        INSERT INTO sqlite_stat1 VALUES('a',NULL,'1');
        CREATE TRIGGER tr AFTER INSERT ON a BEGIN INSERT INTO f VALUES(new.x); END;
        PRAGMA writable_schema=OFF;
        COMMIT;
        ";

    #[test]
    fn a_dump_creates_the_same_database_as_in_sqlite() {
        let mut node = Node::new();
        assert_eq!(load(&mut node, DUMP), "1/1");
        for _ in 0..2 {
            assert_eq!(texts(&node, "SELECT x FROM f('fox')"), ["quick fox"]);
            assert_eq!(texts(&node, "PRAGMA integrity_check"), ["ok"]);
            node = node.restart();
        }
        assert_eq!(node.execute(&["INSERT INTO a(x) VALUES('new fox')"]), ["6/1"]);
        assert_eq!(texts(&node, "SELECT rowid || x FROM f('fox')"), ["1quick fox", "2new fox"]);
        assert!(
            node.execute(&["INSERT INTO f_data VALUES(5, 5)"])[0].contains("may not be modified")
        );
        assert!(
            load(&mut node, DUMP).contains("error: object name reserved"),
            "it is there already"
        );
        assert_eq!(node.integer("SELECT count(*) FROM a"), 2);
        // Only the list of AUTOINCREMENT tables.
        let list = "BEGIN; PRAGMA writable_schema=ON; CREATE TABLE IF NOT EXISTS sqlite_sequence(name,seq);
                    INSERT INTO sqlite_sequence VALUES('later', 41); COMMIT";
        let mut node = Node::new();
        assert!(!load(&mut node, list).contains("error"));
        node.execute(&["CREATE TABLE later(id INTEGER PRIMARY KEY AUTOINCREMENT)"]);
        assert_eq!(node.execute(&["INSERT INTO later VALUES(NULL)"]), ["42/1"]);
    }

    #[test]
    fn every_other_write_to_the_catalogue_is_refused() {
        let mut node = Node::new();
        node.execute(&["CREATE TABLE t(x)", "CREATE VIRTUAL TABLE there USING fts5(x)"]);
        let before = node.dump();
        let insert = |name: &str, sql: &str| {
            let (name, sql) = (literal(name), literal(sql));
            format!(
                "INSERT INTO sqlite_schema(type,name,tbl_name,rootpage,sql)VALUES('table',{name},{name},0,{sql});"
            )
        };
        let fts = "CREATE VIRTUAL TABLE f USING fts5(x)";
        for (sql, expected) in [
            (insert("t", "CREATE VIRTUAL TABLE t USING fts5(x)"), "already exists"),
            (insert("THERE", "CREATE VIRTUAL TABLE THERE USING fts5(x)"), "already exists"),
            (insert("f", fts) + &insert("f", fts), "already exists"),
            (format!("{}CREATE TABLE F(x);", insert("f", fts)), "already exists"),
            (insert("g", fts), "defined as something else"),
            (insert("f", "CREATE TABLE f(x)"), "defined as something else"),
            (insert("f", &format!("{fts}; DROP TABLE t")), "something behind it"),
            (insert("f", "CREATE VIRTUAL TABLE f USING fts5(x"), "incomplete input"),
            (insert("f", "CREATE VIRTUAL TABLE f USING nope(x)"), "no such module: nope"),
            (insert("f", "CREATE VIRTUAL TABLE f USING dbstat"), "prohibited"),
            (insert("sqlite_f", "CREATE VIRTUAL TABLE sqlite_f USING fts5(x)"), "reserved"),
            (
                insert("sqlite_ferrolite2", "CREATE VIRTUAL TABLE sqlite_ferrolite2 USING fts5(x)"),
                "no such table",
            ),
            (
                format!("{}CREATE TABLE f_data(x); CREATE INDEX i ON f_data(x);", insert("f", fts)),
                "virtual tables",
            ),
            (
                format!(
                    "{}CREATE TABLE f_data(x); CREATE TABLE c(y REFERENCES f_data);",
                    insert("f", fts)
                ),
                "virtual tables",
            ),
            (
                format!(
                    "{}CREATE TABLE f_data(x); CREATE TRIGGER i AFTER INSERT ON f_data BEGIN DELETE FROM t; END;",
                    insert("f", fts)
                ),
                "virtual tables",
            ),
            (
                "INSERT INTO sqlite_schema VALUES('table','f','f',0,'x');".to_owned(),
                "may not be modified",
            ),
            ("UPDATE sqlite_schema SET sql = 'x';".to_owned(), "may not be modified"),
            ("DELETE FROM sqlite_master;".to_owned(), "may not be modified"),
        ] {
            let result =
                load(&mut node, &format!("BEGIN; PRAGMA writable_schema=ON; {sql} COMMIT"));
            assert!(result.contains("error: ") && result.contains(expected), "{sql}: {result}");
            assert_eq!(node.dump(), before, "{sql}");
        }
        assert!(load(&mut node, &insert("f", fts)).contains("between BEGIN and COMMIT"));
        assert!(
            !load(&mut node, &format!("BEGIN; {} ROLLBACK; BEGIN; COMMIT", insert("f", fts)))
                .contains("error")
        );
        assert_eq!(node.dump(), before);
        assert!(node.execute(&["PRAGMA writable_schema=ON"])[0].contains("disallowed pragma"));
        node.restart();
    }

    #[test]
    fn a_crash_while_a_dump_is_loaded_changes_nothing() {
        let text = format!(
            "CREATE TABLE before(x); {DUMP} INSERT INTO a(x) VALUES('behind'); CREATE TABLE more(x)"
        );
        let mut whole = Node::new();
        let result = load(&mut whole, &text);
        let mut crashes = 0;
        for after in 1..40 {
            let mut node = Node::new();
            let entry = [(
                LogId { term: Term(1), index: Index(1) },
                Item::Command(Command {
                    unix_time_us: 1_700_000_000_000_001,
                    seed: 7,
                    action: Action::Script(Request {
                        statements: vec![Statement { sql: text.clone(), parameters: Vec::new() }],
                        ..Request::default()
                    }),
                    request: None,
                }),
            )];
            let is_crashed = node.crash_after(after, &entry).is_err();
            if is_crashed {
                crashes += 1;
                node = node.restart();
                assert_eq!(
                    show(&node.writer.apply_batch(&entry).unwrap()[0]),
                    [result.as_str()],
                    "{after}"
                );
            }
            assert_eq!(
                hash::of_connection(node.writer.connection()),
                hash::of_connection(whole.writer.connection())
            );
        }
        assert!(crashes >= 3, "{crashes}");
    }
}
