//! A row that had no parent before a tool's rebuild does not stop it.

use crate::support::hrana::{Server, Stream, integer};

const CREATE: &str =
    "CREATE TABLE _alembic_tmp_book(id INTEGER PRIMARY KEY, author TEXT REFERENCES author)";
const COPY: &str =
    "INSERT INTO _alembic_tmp_book (id, author) SELECT book.id, book.author FROM book";
const REPLACE: [&str; 2] = ["DROP TABLE book", "ALTER TABLE _alembic_tmp_book RENAME TO book"];

fn run_all(stream: &mut Stream, all: &[&str]) {
    all.iter().for_each(|sql| drop(stream.run(sql)));
}

/// Book 2 has no author.
fn with_orphan(server: &Server) -> Stream {
    let mut stream = Stream::of(&server.node);
    let all = [
        "PRAGMA foreign_keys = OFF",
        "CREATE TABLE author(id INTEGER PRIMARY KEY)",
        "CREATE TABLE book(id INTEGER PRIMARY KEY, author INTEGER REFERENCES author)",
        "CREATE TABLE page(book REFERENCES book ON DELETE CASCADE)",
        "INSERT INTO author VALUES(1)",
        "INSERT INTO book VALUES(1, 1), (2, 2)",
        "INSERT INTO page VALUES(1), (2)",
        "PRAGMA foreign_keys = ON",
    ];
    run_all(&mut stream, &all);
    stream
}

fn rebuild_authors(condition: &str) -> [String; 4] {
    [
        "CREATE TABLE __new_author(id INTEGER PRIMARY KEY)".to_owned(),
        format!("INSERT INTO __new_author SELECT id FROM author WHERE {condition}"),
        "DROP TABLE author".to_owned(),
        "ALTER TABLE __new_author RENAME TO author".to_owned(),
    ]
}

#[test]
fn a_rebuild_copies_old_orphans_and_makes_no_new_ones() {
    let server = Server::start(&[]);
    let mut stream = with_orphan(&server);
    let parent = rebuild_authors("true");
    let after_parent = Vec::from_iter(["BEGIN"].into_iter().chain(parent.iter().map(|it| &**it)));
    for (before, after) in
        [(&[][..], "SELECT 1"), (&["BEGIN"], "COMMIT"), (&after_parent, "COMMIT")]
    {
        run_all(&mut stream, before);
        stream.run(CREATE);
        let error = stream.error(&COPY.replace("book.author", "book.author + 1"));
        assert!(error.to_string().contains("rows of book without a parent"), "{error}");
        assert_eq!(stream.run(COPY)["result"]["affected_row_count"], 2);
        run_all(&mut stream, &REPLACE);
        stream.run(after);
        assert_eq!(integer(&stream.run("SELECT count(*) FROM book JOIN page ON id = book")), 2);
    }
    stream.error("INSERT INTO book VALUES(3, 2)");

    // A row that has lost its parent in this transaction is no old orphan.
    stream.run("BEGIN");
    rebuild_authors("false").iter().for_each(|sql| drop(stream.run(sql)));
    stream.run(CREATE);
    assert_eq!(stream.error(COPY)["code"], "SQLITE_CONSTRAINT");
}
