//! Foreign keys at feature level 9: no request loses child rows to a DROP TABLE, and a cluster
//! without a choice of `-fk` runs only the writes that do not depend on it.

use super::*;
use ferrolite_base::command::{FeatureLevel, Settings, strict};

const FAMILY: [&str; 4] = [
    "CREATE TABLE p(id INTEGER PRIMARY KEY, name)",
    "CREATE TABLE c(p REFERENCES p ON DELETE CASCADE ON UPDATE CASCADE)",
    "INSERT INTO p VALUES(1, 'a'), (2, 'b'), (3, 'c')",
    "INSERT INTO c VALUES(1), (2)",
];
const REBUILD: &str = "CREATE TABLE copy(id INTEGER PRIMARY KEY, name NOT NULL); \
    INSERT INTO copy SELECT * FROM p; DROP TABLE p; ALTER TABLE copy RENAME TO p";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    Lenient,
    Strict,
    Transaction,
    Load,
}
use Way::*;

/// `choice` is that of `-fk`.
fn family(choice: Option<bool>) -> Node {
    let mut node = Node::new();
    let settings = Settings::new(FeatureLevel::NINTH, choice == Some(true));
    node.one(Action::Configure(Settings { lacks_fk_choice: choice.is_none(), ..settings }));
    assert_eq!(send(&mut node, Strict, &FAMILY.join("; ")), "");
    node
}

/// Gives the errors.
fn send(node: &mut Node, way: Way, sql: &str) -> String {
    let mut request = request_of(&Vec::from_iter(language::split::each(sql)));
    request.transaction = way == Transaction;
    if way == Strict {
        strict::add_header(&mut request, true);
    }
    let action = match way {
        Load => Action::Script(request_of(&[sql])),
        _ => Action::Execute(request),
    };
    let is_error = |it: &String| it.starts_with("error: ") || it.starts_with("request: ");
    Vec::from_iter(show(&node.one(action)).into_iter().filter(is_error)).join("|")
}

fn children(node: &Node) -> i64 {
    node.integer("SELECT count(*) FROM c JOIN p ON p = id")
}

fn is_rebuilt(node: &Node) -> bool {
    node.integer("SELECT sql LIKE '%NOT NULL%' FROM sqlite_schema WHERE name = 'p'") == 1
}

#[test]
fn a_rebuild_keeps_the_children_in_every_transaction() {
    let recipe = format!(
        "PRAGMA foreign_keys = OFF; BEGIN; {REBUILD}; PRAGMA foreign_key_check; COMMIT; \
         PRAGMA foreign_keys = ON"
    );
    let all = [Strict, Transaction, Load];
    let through_a_backup = "CREATE TABLE b AS SELECT * FROM p; DROP TABLE main.P; \
        CREATE TABLE p(id INTEGER PRIMARY KEY, name NOT NULL); INSERT INTO p SELECT * FROM b";
    for (sql, ways) in [
        (REBUILD.to_owned(), &all[..]),
        (through_a_backup.to_owned(), &all),
        (format!("PRAGMA defer_foreign_keys = ON; {REBUILD}"), &all),
        (format!("BEGIN; {REBUILD}; COMMIT"), &[Lenient, Strict, Transaction, Load]),
        (
            format!("SAVEPOINT a; DROP TABLE p; ROLLBACK TO a; {REBUILD}; RELEASE a"),
            &[Lenient, Load],
        ),
        (REBUILD.replace("copy", "_alembic_tmp_p"), &[Lenient]),
        (recipe.clone(), &[Lenient, Strict, Transaction, Load]),
        (format!("CREATE TABLE x(a); {recipe}; INSERT INTO x VALUES(1)"), &[Lenient, Strict, Load]),
    ] {
        for (way, choice) in ways.iter().flat_map(|way| [(*way, None), (*way, Some(true))]) {
            let mut node = family(choice);
            assert_eq!(send(&mut node, way, &sql), "", "{way:?} {choice:?} {sql}");
            assert!(is_rebuilt(&node) && children(&node) == 2, "{way:?} {choice:?} {sql}");
            assert_ne!(send(&mut node, Strict, "INSERT INTO c VALUES(9)"), "", "keys are checked");
        }
    }
}

#[test]
fn a_drop_that_would_cost_children_fails_with_them_intact() {
    let renamed = "ALTER TABLE p RENAME TO old; CREATE TABLE p(id INTEGER PRIMARY KEY, name); \
        INSERT INTO p SELECT * FROM old; DROP TABLE old";
    let partial = REBUILD.replace("FROM p", "FROM p WHERE id > 1");
    let orphan = format!("{REBUILD}; PRAGMA defer_foreign_keys = ON; INSERT INTO c VALUES(9)");
    for choice in [None, Some(true)] {
        let mut node = family(choice);
        let before = node.dump();
        for sql in ["DROP TABLE p", "SELECT 1; DROP TABLE IF EXISTS p", renamed, &partial, &orphan]
        {
            let begun = format!("BEGIN; {sql}; COMMIT");
            for (way, sql) in [(Strict, sql), (Transaction, sql), (Load, sql), (Lenient, &begun)] {
                let errors = send(&mut node, way, sql);
                assert!(errors.contains("rows of c"), "{way:?} {sql}: {errors}");
                assert_eq!(errors.contains("-fk=false"), choice.is_none(), "{errors}");
                assert_eq!(node.dump(), before, "{way:?} {sql}");
            }
        }
        assert!(send(&mut node, Lenient, REBUILD).contains("rows of c"));
        assert_eq!(children(&node), 2);
        assert_eq!(send(&mut node, Strict, "DROP TABLE p; DROP TABLE c"), "");
    }
}

#[test]
fn a_crash_after_the_drop_of_a_rebuild_leaves_the_keys_on() {
    let sql = format!("{}; INSERT INTO c VALUES(9)", REBUILD.replace("copy", "__new_p"));
    let action = execute(&Vec::from_iter(language::split::each(&sql)));
    for after in 1..6 {
        let mut node = family(Some(true));
        let id = LogId { term: Term(1), index: node.writer.applied().id.index.next() };
        let command = Command { unix_time_us: 1, seed: 1, action: action.clone(), request: None };
        let entry = [(id, Item::Command(command))];
        assert!(node.crash_after(after, &entry).is_err() || after == 3, "the check has a number");
        node = node.restart();
        if node.writer.applied().id != id {
            node.writer.apply_batch(&entry).unwrap();
        }
        assert!(is_rebuilt(&node) && node.integer("SELECT count(*) FROM c") == 2, "{after}");
    }
}

#[test]
fn at_level_8_a_drop_in_a_request_still_cascades() {
    for way in [Lenient, Strict, Load] {
        let mut node = Node::new();
        node.one(Action::Configure(Settings::new(FeatureLevel::EIGHTH, true)));
        node.execute(&FAMILY);
        assert_eq!((send(&mut node, way, REBUILD).as_str(), children(&node)), ("", 0));
    }
}

#[test]
fn a_load_over_its_own_tables_ends_with_all_its_rows() {
    let tables = [
        ("a", "id PRIMARY KEY, b REFERENCES b ON DELETE CASCADE", "(1, 1), (2, 1)"),
        ("b", "id PRIMARY KEY, u REFERENCES u", "(1, 1)"),
        ("n", "id PRIMARY KEY, u REFERENCES u ON DELETE SET NULL", "(1, 1)"),
        ("u", "id PRIMARY KEY, up REFERENCES u ON DELETE CASCADE", "(2, 1), (1, NULL)"),
    ];
    let each = |form: &str| {
        String::from_iter(tables.map(|(name, columns, rows)| {
            form.replace('#', name).replace('@', columns).replace('$', rows)
        }))
    };
    let create = each("DROP TABLE IF EXISTS #;\nCREATE TABLE #(@);\nINSERT INTO # VALUES $;\n");
    for sql in [
        create.clone(),
        each("DROP TABLE #;\n") + &each("CREATE TABLE #(@);\nINSERT INTO # VALUES $;\n"),
        each("DELETE FROM \"#\";\nINSERT INTO main.# VALUES $;\n"),
        each("INSERT OR REPLACE INTO # VALUES $;\n"),
        each("DELETE FROM # WHERE 1 = 1;\nINSERT INTO # VALUES $;\n"),
    ] {
        for choice in [None, Some(true)] {
            for sql in [sql.clone(), format!("BEGIN;\n{sql}COMMIT;\n")] {
                let mut node = family(choice);
                assert_eq!(send(&mut node, Load, &create), "");
                assert_eq!(send(&mut node, Load, &sql), "", "{choice:?} {sql}");
                let rows = "SELECT count(*) FROM a, b, n, u WHERE n.u = 1";
                assert_eq!(node.integer(rows), 4, "{choice:?} {sql}");
            }
        }
    }
    let mut node = family(Some(true));
    let errors = send(&mut node, Load, "INSERT INTO c VALUES(3);\nDELETE FROM p;\n");
    assert!(errors.contains("rows of c have no parent in p") && children(&node) == 2, "{errors}");
    assert_eq!(send(&mut node, Load, &create), "");
    assert_eq!(send(&mut node, Load, "REPLACE INTO u VALUES (2, 1), (1, NULL);"), "");
    assert_eq!(node.integer("SELECT count(*) FROM u"), 2);
}

#[test]
fn a_load_cascades_only_where_it_does_not_refill_the_parent() {
    let schema = "CREATE TABLE x(id INTEGER PRIMARY KEY ON CONFLICT REPLACE);
        CREATE TABLE y(x REFERENCES x ON DELETE CASCADE); INSERT INTO x VALUES(1), (2);";
    let renamed = "CREATE TABLE z(x REFERENCES x ON DELETE CASCADE); INSERT INTO z VALUES(1), (2);
        DROP TABLE y; ALTER TABLE z RENAME TO y; DELETE FROM x; INSERT INTO x VALUES(1), (2);";
    for (sql, count) in [
        ("INSERT INTO y VALUES(1), (2); INSERT INTO x VALUES(1);", 2),
        (renamed, 2),
        ("INSERT INTO y VALUES(1), (2); DELETE FROM x WHERE id = 1;", 1),
    ] {
        let mut node = family(Some(true));
        assert_eq!(send(&mut node, Load, schema) + &send(&mut node, Load, sql), "", "{sql}");
        assert_eq!(node.integer("SELECT count(*) FROM y"), count, "{sql}");
    }
    let mut node = family(Some(true));
    let errors = send(&mut node, Load, "DELETE FROM c; VACUUM FULL;");
    assert!(errors.contains("unknown database") && children(&node) == 2, "{errors}");
}

const MORE: &str = "PRAGMA foreign_keys = OFF;
    CREATE TABLE plain(p REFERENCES p); INSERT INTO p VALUES(4, 'd'), (5, 'e'), (6, 'f');
    INSERT INTO plain VALUES(4), (99);
    CREATE TABLE late(p REFERENCES p ON DELETE SET NULL DEFERRABLE INITIALLY DEFERRED);
    INSERT INTO late VALUES(5);
    CREATE TABLE held(p REFERENCES p ON DELETE RESTRICT); INSERT INTO held VALUES(6);
    CREATE TABLE tree(id INTEGER PRIMARY KEY, up REFERENCES tree ON DELETE CASCADE);
    INSERT INTO tree VALUES(1, NULL), (2, 1), (3, 2);
    CREATE TABLE lost(x REFERENCES nope); CREATE TABLE odd(x REFERENCES p(name));
    DROP TABLE odd;
    CREATE TABLE loose(a); CREATE TABLE odd(x REFERENCES loose(a));
    CREATE VIEW v AS SELECT 1 AS id;
    CREATE TRIGGER g INSTEAD OF INSERT ON v BEGIN DELETE FROM p WHERE id = new.id; END";

#[test]
fn a_write_fails_exactly_if_its_result_depends_on_the_choice() {
    let writes = "INSERT INTO c VALUES(1)|INSERT INTO c VALUES(NULL)|INSERT INTO c VALUES(9)|\
        INSERT OR FAIL INTO c VALUES(1), (9)|INSERT OR IGNORE INTO c VALUES(9)|UPDATE c SET p = 9|\
        UPDATE c SET p = 3|DELETE FROM c|DELETE FROM plain|DELETE FROM p|DELETE FROM p WHERE id = 1|\
        DELETE FROM p WHERE id = 3|DELETE FROM p WHERE id = 4|DELETE FROM p WHERE id = 5|\
        DELETE FROM p WHERE id = 6|DELETE FROM p WHERE id = 1 RETURNING id|\
        REPLACE INTO p VALUES(1, 'x')|REPLACE INTO p VALUES(3, 'x')|REPLACE INTO p VALUES(4, 'x')|\
        REPLACE INTO p VALUES(5, 'x')|UPDATE OR REPLACE p SET id = 1 WHERE id = 3|\
        INSERT INTO p VALUES(1, 'x') ON CONFLICT DO UPDATE SET name = 'x'|UPDATE p SET id = id|\
        UPDATE p SET id = 8 WHERE id = 1|UPDATE p SET id = 8 WHERE id = 3|\
        INSERT INTO v VALUES(1)|INSERT INTO v VALUES(3)|INSERT INTO late VALUES(9)|\
        BEGIN; INSERT INTO late VALUES(9); INSERT INTO p VALUES(9, ''); COMMIT|\
        BEGIN; INSERT INTO late VALUES(9); COMMIT|\
        BEGIN; DELETE FROM c; DELETE FROM p WHERE id < 3; COMMIT|\
        PRAGMA defer_foreign_keys = ON; BEGIN; REPLACE INTO p VALUES(1, ''); COMMIT|\
        DELETE FROM tree|DELETE FROM tree WHERE id > 1 RETURNING id|DELETE FROM tree WHERE id = 2|\
        REPLACE INTO tree VALUES(1, NULL)|DROP TABLE tree|DROP TABLE c|DROP TABLE lost|\
        INSERT INTO lost VALUES(1)|INSERT INTO odd VALUES(1)|ALTER TABLE c ADD q REFERENCES p|\
        ALTER TABLE c ADD q REFERENCES p DEFAULT 9|INSERT INTO main.nope VALUES(1)";
    for sql in writes.split('|') {
        for way in [Lenient, Strict] {
            let [off, on, (errors, before, after)] =
                [Some(false), Some(true), None].map(|choice| {
                    let mut node = family(choice);
                    assert_eq!(send(&mut node, Strict, MORE), "");
                    let before = node.dump();
                    (send(&mut node, way, sql), before, node.dump())
                });
            if on == off {
                assert_eq!((errors, after), (off.0, off.2), "{way:?} {sql}");
            } else {
                assert!(
                    errors.contains("-fk to") && errors.contains("-fk=false"),
                    "{sql}: {errors}"
                );
                assert_eq!(after, before, "{way:?} {sql}");
            }
        }
    }
}

#[test]
fn a_pragma_answers_the_question_for_its_request_only() {
    let delete = "DELETE FROM p WHERE id = 1";
    for way in [Lenient, Strict, Transaction, Load] {
        for (value, left) in [("ON", 1), ("OFF", 2)] {
            let mut node = family(None);
            // The statement is in the cache now, and must not be used under another choice.
            assert!(send(&mut node, way, delete).contains("would delete rows of c. Start"));
            assert_eq!(
                send(&mut node, way, &format!("PRAGMA foreign_keys = {value}; {delete}")),
                ""
            );
            assert_eq!(node.integer("SELECT count(*) FROM c"), left);
            assert!(send(&mut node, way, "DELETE FROM p").contains("-fk=false"));
        }
    }
    let mut node = family(None);
    assert_eq!(node.integer("PRAGMA foreign_keys"), 0);
    assert_eq!(send(&mut node, Lenient, "PRAGMA foreign_keys = OFF"), "");
    let late = "DELETE FROM c; PRAGMA foreign_keys = OFF; INSERT INTO c VALUES(9)";
    assert_eq!(send(&mut node, Transaction, late), "");
    let chosen =
        "PRAGMA foreign_keys = ON; PRAGMA defer_foreign_keys = ON; INSERT INTO c VALUES(8)";
    assert_eq!(send(&mut node, Strict, chosen), "request: FOREIGN KEY constraint failed");
}
