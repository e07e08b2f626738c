//! Tables that are dropped or rebuilt while other rows refer to them, from feature level 4 on.

use super::results::at_level;
use super::*;
use ferrolite_base::command::FeatureLevel;

const COPY: [&str; 2] = [
    "CREATE TABLE other(id INTEGER PRIMARY KEY, up REFERENCES p ON DELETE CASCADE)",
    "INSERT INTO other SELECT * FROM p",
];
const REPLACE: [&str; 2] = ["DROP TABLE p", "ALTER TABLE other RENAME TO p"];

fn family(level: FeatureLevel) -> Db {
    let mut db = at_level(level, &FAMILY);
    db.run(&[
        "CREATE TABLE strict(p REFERENCES p(id))",
        "CREATE TABLE late(p REFERENCES p DEFERRABLE INITIALLY DEFERRED)",
        "INSERT INTO strict VALUES (1)",
        "INSERT INTO late VALUES (1)",
    ]);
    db
}

/// The result of the COMMIT after statements that all succeed. An overlay and the applier must
/// agree.
fn commit(db: &mut Db, script: &[&str]) -> String {
    let mut open = db.begin();
    script.iter().for_each(|sql| assert_eq!(open.ask(sql), "", "{sql}"));
    let result = open.ask("COMMIT");
    drop(open);
    let applied = db.run(&[&["BEGIN"], script, &["COMMIT", "ROLLBACK"]].concat());
    assert_eq!(applied[script.len() + 1], result, "{script:?}");
    result
}

#[test]
fn a_transaction_rebuilds_a_table_under_any_name() {
    let through_a_backup = [
        "CREATE TEMP TABLE backup AS SELECT * FROM p",
        "DROP TABLE p",
        "CREATE TABLE p(id INTEGER PRIMARY KEY, up)",
        "INSERT INTO p SELECT * FROM backup",
    ];
    for script in [&[COPY, REPLACE].concat()[..], &through_a_backup] {
        let mut db = family(FeatureLevel::FOURTH);
        assert_eq!(commit(&mut db, script), "");
        assert_eq!(db.run(&[MEMBERS, "PRAGMA foreign_key_check"]), ["2 1 2", ""]);
        assert!(db.run(&["INSERT INTO c VALUES (9)"])[0].contains("FOREIGN KEY"));
    }
    let script = [&["BEGIN"][..], &COPY, &["DROP TABLE p", "ROLLBACK"]].concat();
    assert!(family(FeatureLevel::THIRD).run(&script)[3].contains("would delete"));
}

#[test]
fn a_commit_fails_while_rows_lack_their_parent() {
    let mut db = family(FeatureLevel::FOURTH);
    let [create, fill] = COPY;
    let [drop, rename] = REPLACE;
    for script in [
        &[drop][..],
        &[create, fill, drop],
        &[create, "INSERT INTO other SELECT * FROM p WHERE id = 1", drop, rename],
        &[drop, "CREATE TABLE p(id INTEGER PRIMARY KEY)", drop],
        &[drop, "CREATE TABLE p AS SELECT 1 AS id UNION SELECT 2"],
        &[create, drop, rename, "ALTER TABLE main.P RENAME TO q"],
        &[drop, "CREATE VIEW p AS SELECT 1 AS id UNION SELECT 2"],
        &["SAVEPOINT a", drop, "RELEASE a", "SAVEPOINT b", "ROLLBACK TO b"],
        &["CREATE TABLE __new_p AS SELECT * FROM p", drop],
    ] {
        let result = commit(&mut db, script);
        assert!(result.starts_with("SQLITE_CONSTRAINT_FOREIGNKEY"), "{script:?}: {result}");
        assert!(result.contains("Cannot commit: rows of"), "{script:?}: {result}");
        assert_eq!(db.run(&[MEMBERS]), ["2 1 2"]);
    }
    let result = commit(&mut db, &["DROP TABLE c", "DROP TABLE n", "DROP TABLE late", drop]);
    assert!(result.contains("constraint failed. Cannot commit: rows of strict"), "{result}");
    let released = db.run(&["SAVEPOINT a", drop, "RELEASE a", "ROLLBACK"]);
    assert!(released[2].contains("Cannot commit"), "{released:?}");
}

#[test]
fn a_transaction_can_make_up_for_its_drop() {
    let mut db = family(FeatureLevel::FOURTH);
    assert_eq!(commit(&mut db, &["SAVEPOINT a", "DROP TABLE p", "ROLLBACK TO a"]), "");
    let mut open = db.begin();
    for sql in [&COPY[..], &["DROP TABLE p"]].concat() {
        open.run(sql).unwrap();
    }
    assert!(open.ask("COMMIT").contains("would delete or change rows of"));
    assert_eq!([open.ask(REPLACE[1]), open.ask("COMMIT")], ["", ""]);
    drop(open);

    // Parents first, and one of the children is a parent too.
    db.run(&["CREATE TABLE grandchild(c REFERENCES c(p))", "CREATE UNIQUE INDEX one ON c(p)"]);
    let all = ["p", "c", "n", "strict", "late"].map(|table| format!("DROP TABLE {table}"));
    assert_eq!(commit(&mut db, &all.each_ref().map(String::as_str)), "");
}

#[test]
fn parents_are_found_as_sqlite_finds_them_and_old_orphans_do_not_count() {
    let create =
        |name| format!("CREATE TABLE {name}(a TEXT COLLATE NOCASE, b TEXT, PRIMARY KEY (b, a))");
    let mut db = at_level(
        FeatureLevel::FOURTH,
        &[
            &create("p"),
            "CREATE TABLE c(x INTEGER, y, z REFERENCES c(missing), FOREIGN KEY (x, y) REFERENCES p)",
            "INSERT INTO p VALUES ('Ann', '1'), ('Bob', '2')",
            "PRAGMA foreign_keys = OFF",
            "INSERT INTO c(x, y) VALUES (1, 'ANN'), (7, NULL), (8, 'orphan')",
        ],
    );
    let create = create("other");
    for (b, commits) in [("'0' || b", false), ("b", true)] {
        let fill = format!("INSERT INTO other SELECT a, {b} FROM p WHERE a = 'Ann'");
        let result = commit(&mut db, &[&create, &fill, REPLACE[0], REPLACE[1]]);
        assert_eq!(result.is_empty(), commits, "{result}");
    }
    assert_eq!(db.run(&["SELECT count(*) FROM c", "SELECT a FROM p"]), ["3", "Ann"]);
}

#[test]
fn single_statements_know_the_copies_of_more_tools_from_level_4_on() {
    for (copy, columns, is_known) in [
        ("new__p", "id, up", true),
        ("p__temp_alter", "id, up, 1 AS more", true),
        ("_knex_temp_alter042", "id", true),
        ("_knex_temp_alter042", "id, 1 AS of_another_table", false),
        ("other", "id, up", false),
    ] {
        for level in [FeatureLevel::THIRD, FeatureLevel::FOURTH] {
            let mut db = family(level);
            db.run(&[&format!("CREATE TABLE {copy} AS SELECT {columns} FROM p")]);
            let result = db.run(&["DROP TABLE p"]).remove(0);
            assert_eq!(
                result.is_empty(),
                is_known && level == FeatureLevel::FOURTH,
                "{copy}: {result}"
            );
            assert_eq!(db.run(&["SELECT p FROM c", "SELECT sum(p) FROM n"]), ["1", "2"]);
        }
    }
}

#[test]
fn a_rebuild_keeps_old_orphans_and_commits_no_new_violation() {
    let mut db = family(FeatureLevel::FIFTH);
    db.run(&[
        "PRAGMA foreign_keys = OFF",
        "INSERT INTO strict VALUES (55)",
        "INSERT INTO late VALUES (55)",
    ]);
    db.run(&[
        "CREATE TABLE q(id INTEGER PRIMARY KEY)",
        "CREATE TABLE r(q REFERENCES q DEFERRABLE INITIALLY DEFERRED)",
    ]);
    let (save, drop) = ("CREATE TEMP TABLE backup AS SELECT id FROM p", "DROP TABLE p");
    let create = "CREATE TABLE p(id INTEGER PRIMARY KEY, q)";
    let (fill, orphan) = ("INSERT INTO p SELECT id, 99 FROM backup", "INSERT INTO r VALUES (7)");
    let only_strict = ["DELETE FROM late", "DELETE FROM c", "DELETE FROM strict WHERE p = 55"];
    for script in [
        // A parent that comes back would cancel the violation in SQLite's count.
        &[save, drop, create, orphan, fill][..],
        &[orphan, save, drop, create, fill],
        // The old orphan would pay for a new one.
        &[
            save,
            drop,
            create,
            fill,
            "INSERT INTO late VALUES (55)",
            "DELETE FROM late WHERE rowid = 2",
        ],
        &[
            &[save, drop, create, "INSERT INTO p SELECT id, 0 FROM backup WHERE id > 1"],
            &only_strict[..],
        ]
        .concat(),
    ] {
        let result = commit(&mut db, script);
        assert!(result.contains("have no parent"), "{script:?}: {result}");
    }
    let rename = "ALTER TABLE strict RENAME TO renamed";
    assert_eq!(commit(&mut db, &[save, drop, create, orphan, rename, fill, "DELETE FROM r"]), "");
    assert_eq!(db.run(&["PRAGMA foreign_key_check(renamed)"]), ["renamed 2 p 0"]);
}
