//! What later entries wrote, new ids, lists of entries, and the limits of rows.

use crate::support::group::LIMIT;
use crate::support::poll;
use crate::support::undo::{ORDERS, Shop, shop_with_orders};
use serde_json::json;

#[test]
fn an_equal_value_needs_overwrite_and_a_reused_key_is_never_overwritten() {
    let shop = Shop::start(&["-fk"]);
    shop.write(&[
        "CREATE TABLE team(name PRIMARY KEY); INSERT INTO team VALUES('a'), ('b'), ('c')",
        "CREATE TABLE u(g AS (1), team REFERENCES team ON UPDATE CASCADE, name PRIMARY KEY, age) WITHOUT ROWID",
        "INSERT INTO u VALUES('a', 'ann', 1), ('b', 'bob', 2)",
    ]);
    let before = shop.content();
    let index = shop.write(&["UPDATE u SET team = 'c'"]);
    shop.write(&[
        "UPDATE team SET name = 'd' WHERE name = 'c'; UPDATE team SET name = 'c' WHERE name = 'd'",
    ]);
    shop.assert_refused(&index, &[], "'bob' was written again, with an equal value\n-overwrite");
    shop.assert_undone(&index, &["-overwrite"]);
    // An undo does not count, nor what it has taken back.
    let indexes = ["UPDATE u SET age = 7", "UPDATE u SET age = 8", "DELETE FROM u"]
        .map(|it| shop.write(&[it]));
    indexes.iter().rev().for_each(|index| shop.assert_undone(index, &[]));
    assert_eq!(shop.content(), before);
    let index = shop.write(&["UPDATE u SET age = 0"]);
    shop.write(&["DELETE FROM u WHERE name = 'bob'; INSERT INTO u VALUES('c', 'bob', 0)"]);
    shop.assert_refused(&index, &["-overwrite"], "'bob' was deleted, and its key was reused");
}

#[test]
fn the_save_of_a_whole_row_needs_overwrite() {
    for save in [
        "UPDATE orders SET code = 'b', state = 'void', note = 'refunded' WHERE id = 2",
        "REPLACE INTO orders VALUES(2, 'b', 'void', 'refunded')",
    ] {
        let shop = Shop::start(&[]);
        shop.write(&[ORDERS[0], ORDERS[5]]);
        let [index, _] = ["UPDATE orders SET state = 'void'", save].map(|it| shop.write(&[it]));
        shop.assert_refused(
            &index,
            &[],
            "1 row:\n  orders: the row with id = 2 was saved as a whole",
        );
        let again = shop.write(&["UPDATE orders SET state = 'lost'"]);
        shop.assert_refused(&format!("{index},{again}"), &[], "one by one");
        shop.assert_undone(&again, &[]);
        shop.assert_refused(&index, &[], "\n-overwrite");
        shop.assert_undone(&index, &["-overwrite"]);
        assert_eq!(
            shop.texts("SELECT state, note FROM orders WHERE id = 2"),
            r#"[["open","refunded"]]"#
        );
    }
}

#[test]
fn a_saved_child_follows_a_renumbered_parent_only_with_overwrite() {
    let shop = Shop::start(&["-fk=false"]);
    shop.write(&[
        "CREATE TABLE p(id INTEGER PRIMARY KEY); INSERT INTO p VALUES(1)",
        "CREATE TABLE c(id INTEGER PRIMARY KEY, p REFERENCES p, v); INSERT INTO c VALUES(1, 1, 1)",
    ]);
    let [index, _] = ["DELETE FROM p", "INSERT INTO p VALUES(NULL); UPDATE c SET p = 1, v = 2"]
        .map(|it| shop.write(&[it]));
    shop.assert_refused(&index, &["-renumber"], "c: the row with id = 1 was saved as a whole");
    shop.assert_undone(&index, &["-renumber", "-overwrite"]);
    assert_eq!(shop.texts("SELECT * FROM c"), "[[1,2,2]]");
}

/// An ordinary hook would give these statements other digests, for which undo would refuse.
#[test]
fn recording_the_later_writes_changes_none_of_their_results() {
    for flags in [&[][..], &["-changes-size=32MB"]] {
        let shop = Shop::start(flags);
        shop.write(&["CREATE TABLE t(id INTEGER PRIMARY KEY, v); INSERT INTO t VALUES(1, 1)"]);
        let index = shop.write(&["UPDATE t SET v = 2"]);
        let later = json!([
            "CREATE TABLE a(x UNIQUE, g AS (1), y); CREATE TABLE b(x, g AS (1), y PRIMARY KEY) WITHOUT ROWID",
            "INSERT INTO a VALUES(1, zeroblob(9000)); INSERT INTO b SELECT x, y FROM a; ANALYZE; ANALYZE",
            "CREATE VIRTUAL TABLE f USING fts5(x); INSERT INTO f VALUES('x'); INSERT INTO f(f) VALUES('rebuild')",
            "DELETE FROM a; DELETE FROM b; VACUUM",
            "ALTER TABLE t RENAME TO old; CREATE TABLE t(id INTEGER PRIMARY KEY, v NOT NULL); INSERT INTO t SELECT * FROM old",
        ]);
        let answer = shop.post("/db/execute?keep_going", &later.to_string()).to_string();
        assert!(!answer.contains("error"), "{answer}");
        shop.assert_refused(&index, &[], "because it was rebuilt since. -by-values");
        shop.assert_undone(&index, &["-by-values"]);
        assert_eq!(shop.texts("SELECT v FROM t"), "[[1]]");
    }
}

#[test]
fn new_ids_reach_grandchildren_survivors_and_the_full_text_index() {
    let shop = Shop::start(&["-fk=false"]);
    shop.write(&[
        "CREATE TABLE o(id INTEGER PRIMARY KEY, code UNIQUE, up REFERENCES o)",
        "CREATE TABLE line(o REFERENCES o, n, PRIMARY KEY(o, n))",
        "CREATE TABLE part(o TEXT, n, what, FOREIGN KEY(o, n) REFERENCES line)",
        "CREATE VIRTUAL TABLE f USING fts5(code, content=o, content_rowid=id)",
        "CREATE TRIGGER i AFTER INSERT ON o BEGIN INSERT INTO f(rowid, code) VALUES(new.id, new.code); END",
        "CREATE TRIGGER d BEFORE DELETE ON o BEGIN DELETE FROM f WHERE rowid = old.id; END",
        "INSERT INTO o VALUES(1, 'a', NULL), (2, 'b', NULL), (3, 'c', 1); INSERT INTO line VALUES(1, 1), (2, 1)",
        "INSERT INTO part VALUES(1, 1, 'old'), (1, 1, 'rewritten'), (2, 1, 'of b')",
    ]);
    let index = shop.write(&["DELETE FROM o; DELETE FROM line"]);
    shop.write(&[
        "INSERT INTO o(code) VALUES('d'); INSERT INTO line VALUES(1, 1); INSERT INTO part VALUES(1, 1, 'new')",
        "UPDATE part SET o = 1 WHERE what = 'rewritten'; INSERT INTO o(code) VALUES('b')",
    ]);
    shop.assert_refused(&index, &[], "\n-renumber restores");
    shop.assert_refused(&index, &["-renumber"], "id = 2 has a value of code");
    shop.assert_undone(&index, &["-renumber", "-aside"]);
    for (sql, rows) in [
        ("SELECT * FROM o", r#"[[1,"d",null],[2,"b",null],[3,"c",4],[4,"a",null]]"#),
        ("SELECT o FROM line", "[[1],[4]]"),
        ("SELECT o || what FROM part", r#"[["4old"],["1rewritten"],["2of b"],["1new"]]"#),
        ("SELECT rowid FROM f('a OR d')", "[[1],[4]]"),
        (
            &format!("SELECT * FROM undo_{index}_ids, o_undo_{index}, line_undo_{index}"),
            r#"[["o",1,4,2,"b",null,2,1]]"#,
        ),
    ] {
        assert_eq!(shop.texts(sql), rows);
    }
    shop.write(&["INSERT INTO f(f, rank) VALUES('integrity-check', 1)"]);
    shop.assert_refused(&index, &["-renumber"], "taken back already");
}

#[test]
fn a_second_run_gives_no_new_id_to_a_restored_row_that_has_changed_since() {
    let shop = shop_with_orders();
    let index = shop.write(&["DELETE FROM items"]);
    shop.assert_undone(&index, &[]);
    shop.write(&["UPDATE items SET what = 'sold'"]);
    shop.assert_refused(&index, &["-renumber"], "taken back already");
}

#[test]
fn a_transaction_counts_and_the_checks_of_the_replay_are_reported_as_by_restore() {
    let shop = shop_with_orders();
    let index = shop.write(&["UPDATE orders SET state = 'paid'"]);
    let begun = shop.post("/db/transactions", "");
    let route = format!("/db/transactions/{}", begun["transaction"].as_str().unwrap());
    shop.post(&route, r#"["UPDATE orders SET state = 'paid' WHERE id = 2"]"#);
    shop.post(&format!("{route}/commit"), "");
    shop.assert_refused(&index, &[], "id = 2 was written again");
    // A single node has nobody to compare its hash with.
    let join = format!("-join=127.0.0.1:{}", shop.node.launch().raft_port);
    let flags = ["-node-id=reader", "-raft-non-voter", "-fk", &join];
    let _reader = crate::support::Node::start(&shop.dir.path().join("reader"), &flags);
    shop.post("/verify", "");
    poll("the verdict in the archive", LIMIT, || {
        shop.write(&["INSERT INTO audit VALUES(1)"]);
        shop.script(&index, &[]).errors.contains("Content hashes that match").then_some(())
    });
}

#[test]
fn a_list_spares_the_rows_and_tables_of_the_entries_between() {
    let shop = shop_with_orders();
    let first = shop.write(&["INSERT INTO orders(code) VALUES('x')"]);
    shop.write(&[
        "INSERT INTO orders(code) VALUES('good'); CREATE TABLE new(x); PRAGMA user_version = 3",
    ]);
    let last = shop.write(&["INSERT INTO orders(code) VALUES('y')"]);
    assert_eq!(shop.undo(&format!("{first},,{last}"), &[]).status, 2);
    shop.assert_undone(&format!("{last},{first}-{first}"), &[]);
    assert_eq!(
        shop.texts("SELECT code, user_version FROM orders, pragma_user_version WHERE id > 3"),
        r#"[["good",3]]"#
    );
}

#[test]
fn a_value_that_was_changed_between_the_entries_is_a_conflict() {
    let shop = Shop::start(&[]);
    shop.write(&["CREATE TABLE a(id INTEGER PRIMARY KEY, balance, seen)"]);
    shop.write(&["INSERT INTO a VALUES(1, 100, 0), (2, 100, 0)"]);
    let fee = "UPDATE a SET balance = balance - 10";
    let between = "UPDATE a SET balance = balance + 500 WHERE id = 1; UPDATE a SET seen = 1";
    let fees = shop.write_around([fee, between, fee]);
    shop.assert_refused(&fees, &[], "1 row:\n  a: the row with id = 1 was changed between");
    shop.assert_undone(&fees, &["-aside"]);
    assert_eq!(shop.texts("SELECT * FROM a"), "[[1,580,1],[2,100,1]]");
}

#[test]
fn a_migration_goes_back_whole_or_not_at_all() {
    let shop = shop_with_orders();
    shop.assert_undone(&shop.write(&["DROP TABLE items; PRAGMA user_version = 2"]), &[]);
    assert_eq!(shop.node.number("PRAGMA user_version"), 0);
    let index = shop
        .write(&["ALTER TABLE audit ADD COLUMN who; DELETE FROM items; PRAGMA user_version = 2"]);
    shop.assert_refused(&index, &[], "audit is a table whose definition has changed");
    shop.assert_undone(&index, &["-aside"]);
    assert_eq!(
        shop.texts("SELECT *, (SELECT count(*) FROM items) FROM pragma_user_version"),
        "[[2,0]]"
    );
}

#[test]
fn drafts_stay_out_of_a_full_text_index_and_control_characters_out_of_the_output() {
    for (module, key) in [("fts5", "INTEGER"), ("fts4", "TEXT")] {
        let (shop, add) = (
            Shop::start(&[]),
            "WHEN new.public BEGIN INSERT INTO f(rowid, body) VALUES(new.rowid, new.body); END",
        );
        let remove = "WHEN old.public BEGIN DELETE FROM f WHERE rowid = old.rowid; END";
        shop.write(&[
            &format!("CREATE TABLE p(id {key} PRIMARY KEY, body, public, likes); CREATE VIRTUAL TABLE f USING {module}(body, content=p)"),
            &format!("CREATE TRIGGER a AFTER INSERT ON p {add}; CREATE TRIGGER b AFTER UPDATE ON p {add}"),
            &format!("CREATE TRIGGER c BEFORE DELETE ON p {remove}; CREATE TRIGGER d BEFORE UPDATE ON p {remove}"),
            "INSERT INTO p VALUES(1, 'tea \u{1b}[8m', 1, 5), (2, 'tea \u{202e}', 0, 5)",
        ]);
        for wrong in [
            "UPDATE p SET likes = 0",
            "UPDATE p SET body = 'x'",
            "UPDATE p SET public = 1 - public",
            "DELETE FROM p",
            "DROP TABLE f",
        ] {
            shop.assert_undone(&shop.write(&[wrong]), &[]);
            let found = ["tea", "x"]
                .map(|it| shop.texts(&format!("SELECT rowid FROM f WHERE f MATCH '{it}'")));
            assert_eq!(found, ["[[1]]", "[]"], "{module}: {wrong}");
        }
        for printed in [
            shop.script(&shop.write(&["DELETE FROM p"]), &[]),
            shop.run(&["log", "-json", &shop.source], ""),
        ] {
            assert!(
                printed.status == 0 && !printed.out.contains(['\u{1b}', '\u{202e}']),
                "{printed:?}"
            );
        }
    }
}

#[test]
fn the_widest_and_the_largest_rows_come_back() {
    let shop = Shop::start(&[]);
    let columns = Vec::from_iter((1..2000).map(|at| format!("c{at} DEFAULT {at}"))).join(", ");
    shop.write(&[
        &format!("CREATE TABLE wide(k TEXT PRIMARY KEY, {columns}); INSERT INTO wide(k) VALUES('a'), ('b')"),
        "CREATE TABLE big(id INTEGER PRIMARY KEY, v); INSERT INTO big VALUES(1, zeroblob(16777210))",
    ]);
    let before = shop.exact("SELECT * FROM wide ORDER BY k");
    let wrong = [
        "DELETE FROM wide WHERE k = 'a'; UPDATE wide SET c1999 = 0",
        "UPDATE big SET v = zeroblob(99)",
    ];
    shop.assert_undone(&shop.write(&wrong), &[]);
    assert_eq!(shop.exact("SELECT * FROM wide ORDER BY k"), before);
    assert_eq!(shop.node.number("SELECT length(v) FROM big"), 16_777_210);
}

#[test]
fn a_new_row_of_the_wrong_entry_passes_nothing_on_to_the_old_row_with_its_id() {
    for later in ["INSERT INTO items VALUES(9, 1, 'new')", "UPDATE orders SET note = 'gift'"] {
        let shop = shop_with_orders();
        let wrong = ["DELETE FROM orders; INSERT INTO orders(code) VALUES('d')"];
        shop.assert_undone(&shop.write(&wrong), &[]);
        let index = shop.write(&wrong);
        shop.write(&[later]);
        shop.assert_refused(&index, &[], "id = 1 was deleted, and its key was reused");
        shop.assert_undone(&index, &["-aside", "-except", "audit"]);
        assert_eq!(shop.texts(&format!("SELECT what FROM items_undo_{index}")), r#"[["tea"]]"#);
    }
}

#[test]
fn children_return_to_a_replaced_parent_but_not_to_a_stranger() {
    let shop = Shop::start(&[]);
    shop.write(&[
        "CREATE TABLE p(id INTEGER PRIMARY KEY, name UNIQUE, v); INSERT INTO p VALUES(1, 'a', 0)",
        "CREATE TABLE c(id REFERENCES p, name REFERENCES p(name)); INSERT INTO c VALUES(1, NULL), (NULL, 'a')",
    ]);
    for later in
        ["REPLACE INTO p VALUES(1, 'a', 1)", "DELETE FROM p; INSERT INTO p VALUES(1, 'a', 2)"]
    {
        let [index, _] = ["DELETE FROM c", later].map(|it| shop.write(&[it]));
        shop.assert_undone(&index, &[]);
    }
    let [index, ..] =
        ["DELETE FROM c", "UPDATE p SET name = 'b'", "INSERT INTO p VALUES(2, 'a', 0)"]
            .map(|it| shop.write(&[it]));
    shop.assert_refused(&index, &[], "1 row:\n  c: the row with rowid = 2 refers to a row of p");
}

/// Otherwise it reads 400 million events, and never ends.
#[test]
fn the_writes_to_a_parent_are_read_once_for_all_its_children() {
    let shop = Shop::start(&[]);
    let many = "WITH s(i) AS (SELECT 1 UNION ALL SELECT 1 FROM s LIMIT 10000) SELECT i FROM s";
    shop.write(&[
        "CREATE TABLE p(id PRIMARY KEY); INSERT INTO p VALUES(1); CREATE TABLE c(p REFERENCES p)",
        &format!("INSERT INTO c {many}"),
    ]);
    let [index, _] =
        ["DELETE FROM c", &format!("REPLACE INTO p {many}")].map(|it| shop.write(&[it]));
    shop.assert_undone(&index, &[]);
    assert_eq!(shop.node.number("SELECT count(*) FROM c"), 10000);
}

#[test]
fn a_second_deletion_counts_and_so_does_a_write_whose_undo_was_taken_back() {
    let shop = Shop::start(&[]);
    shop.write(&["CREATE TABLE t(k PRIMARY KEY, a, b, c); INSERT INTO t(k) VALUES('x')"]);
    let [index, ..] = ["DELETE FROM t", "REPLACE INTO t(k) VALUES('x')", "DELETE FROM t"]
        .map(|it| shop.write(&[it]));
    shop.assert_refused(&index, &[], "'x' was inserted and deleted again\n-overwrite");
    shop.assert_undone(&index, &["-overwrite"]);
    let [index, good] =
        ["UPDATE t SET a = 1", "UPDATE t SET a = 1, b = 1"].map(|it| shop.write(&[it]));
    let errors = shop.undo(&good, &[]).errors;
    shop.assert_undone(errors.split_once("as entry ").unwrap().1.trim_end_matches(".\n"), &[]);
    shop.assert_refused(&index, &[], "'x' was written again");
}

#[test]
fn after_a_rebuild_values_decide_only_on_request() {
    let shop = Shop::start(&["-fk=false"]);
    shop.write(&["CREATE TABLE p(id INTEGER PRIMARY KEY); INSERT INTO p VALUES(1); CREATE TABLE t(p, v); INSERT INTO t VALUES(1, 1)"]);
    let [update, delete] = ["UPDATE t SET v = 2", "DELETE FROM p"].map(|it| shop.write(&[it]));
    shop.write(&["ALTER TABLE t RENAME TO old; CREATE TABLE t(p REFERENCES p, v); INSERT INTO t SELECT * FROM old"]);
    shop.write(&["INSERT INTO p VALUES(NULL)"]);
    shop.assert_refused(&update, &[], "-by-values");
    shop.assert_undone(&update, &["-by-values"]);
    shop.assert_refused(&delete, &["-renumber"], "may also not follow a renumbered parent");
    shop.assert_undone(&delete, &["-renumber", "-by-values"]);
    assert_eq!(shop.texts("SELECT * FROM t"), "[[2,1]]");
}

#[test]
fn new_ids_reach_a_full_text_table_that_triggers_fill() {
    for (module, id) in [("fts5(v)", "rowid"), ("fts4(v)", "docid"), ("fts5(v, o UNINDEXED)", "o")]
    {
        let shop = Shop::start(&[]);
        shop.write(&[
            &format!("CREATE TABLE o(id INTEGER PRIMARY KEY, v); CREATE VIRTUAL TABLE f USING {module}"),
            &format!("CREATE TRIGGER i AFTER INSERT ON o BEGIN INSERT INTO f({id}, v) VALUES(new.id, lower(new.v)); END"),
            &format!("CREATE TRIGGER d AFTER DELETE ON o BEGIN DELETE FROM f WHERE {id} = old.id; END"),
            "INSERT INTO o VALUES(1, 'tea'), (7, 'milk')",
        ]);
        let [index, _] =
            ["DELETE FROM o", "INSERT INTO o(v) VALUES('salt')"].map(|it| shop.write(&[it]));
        shop.assert_undone(&index, &["-renumber"]);
        let found = format!("SELECT {id}, v FROM f WHERE f MATCH 'tea OR salt' ORDER BY 1");
        assert_eq!(shop.texts(&found), r#"[[1,"salt"],[8,"tea"]]"#, "{module}");
    }
}
