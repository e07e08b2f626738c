//! `ferrolite log` and `ferrolite undo`, on a real node with continuous backups. Prevents: a later
//! write that an undo loses; a script that is applied in part.

mod added_columns;
mod applying;
mod unknown_writes;

use crate::support::Node;
use crate::support::group::LIMIT;
use crate::support::undo::{Shop, shop_with_orders};
use serde_json::{Value, json};

const END: &str = "COMMIT;\nPRAGMA foreign_keys = ON;\n";

#[test]
fn a_delete_is_found_and_taken_back_once_with_its_cascades_and_triggers() {
    let shop = shop_with_orders();
    shop.write(&[
        "UPDATE orders SET note = 'it''s' || char(10, 0) || x'ff' WHERE id = 1",
        "UPDATE orders SET note = 0.1 + 0.2 WHERE id = 2",
    ]);
    let before = shop.content();
    let index =
        shop.post("/db/execute?raft_index", r#"[["DELETE FROM orders\n WHERE code <> ?", "Zed"]]"#)
            ["raft_index"]
            .to_string();
    shop.back_up();
    let listed = shop
        .run(&["log", "-since", "20 minutes ago", "-match", "orders where code", &shop.source], "");
    assert!(
        listed.out.starts_with(&index)
            && listed.out.ends_with("DELETE FROM orders WHERE code <> ?  ['Zed']\n"),
        "{listed:?}"
    );
    assert!(
        listed.out.lines().count() == 1 && listed.errors.contains("The archive ends"),
        "{listed:?}"
    );
    let listed: Value =
        serde_json::from_str(&shop.run(&["log", "-json", &shop.source], "").out).expect("JSON");
    assert_eq!(listed["entries"][2]["statements"][0]["parameters"], json!(["Zed"]));
    assert!(shop.run(&["log", "-match", "zED", &shop.source], "").out.starts_with(&index));
    assert_eq!(shop.run(&["log", "-since", "2999-01-01T00:00:00Z", &shop.source], "").out, "");

    let printed = shop.script(&index, &[]);
    assert!(
        printed.errors.contains("items: restore 3 rows") && printed.out.ends_with(END),
        "{printed:?}"
    );
    assert_eq!(shop.node.number("SELECT count(*) FROM orders"), 0);
    shop.assert_undone(&index, &[]);
    assert_eq!(shop.content(), before);
    shop.assert_refused(&index, &[], "taken back already");
    shop.assert_refused(&index, &["-aside"], "nothing is left");
    assert!(shop.post("/db/load", &printed.out).to_string().contains("undo changes nothing"));
    assert_eq!(shop.content(), before);
    shop.assert_refused("99999999999999999", &[], "not in the archive");
}

#[test]
fn only_a_column_that_has_changed_again_is_a_conflict() {
    let shop = shop_with_orders();
    let index = shop.write(&["UPDATE orders SET state = 'void'"]);
    shop.write(&[
        "UPDATE orders SET note = 'later' WHERE id = 1",
        "UPDATE orders SET state = 'sent' WHERE id = 2",
    ]);
    shop.assert_refused(&index, &[], "orders: the row with id = 2 has changed again");
    assert_eq!(shop.script(&index, &[]).out, "");
    shop.assert_undone(&index, &["-aside"]);
    assert_eq!(
        shop.texts("SELECT state, note FROM orders"),
        r#"[["paid","later"],["sent","new"],["open","new"]]"#
    );
    assert_eq!(
        shop.texts(&format!("SELECT * FROM orders_undo_{index}")),
        r#"[[2,"b","open","new"]]"#
    );
    shop.assert_refused(&index, &["-aside"], "taken back already");
}

#[test]
fn a_reused_key_takes_the_children_aside_also_after_the_rehearsal() {
    let shop = shop_with_orders();
    let index = shop.write(&["DELETE FROM orders"]);
    shop.write(&["INSERT INTO orders(code) VALUES('d')"]);
    shop.assert_refused(&index, &[], "id = 1 has a value of id that another row has taken");
    let script = shop.script(&index, &["-aside", "-except", "audit"]).out;
    shop.write(&["INSERT INTO orders(id, code) VALUES(7, 'b')"]);
    assert!(!shop.post("/db/load", &script).to_string().contains("error"));
    assert_eq!(
        shop.texts("SELECT id, code FROM orders ORDER BY id"),
        r#"[[1,"d"],[3,"c"],[7,"b"]]"#
    );
    assert_eq!(shop.texts("SELECT what FROM items"), r#"[["salt"]]"#);
    assert_eq!(
        shop.texts(&format!("SELECT what FROM items_undo_{index}")),
        r#"[["tea"],["milk"]]"#
    );
    assert_eq!(shop.node.number("SELECT count(*) FROM audit"), 3);
}

#[test]
fn a_key_that_a_later_insert_was_given_belongs_to_a_stranger() {
    let shop = shop_with_orders();
    let update = shop.write(&["UPDATE orders SET state = NULL"]);
    let delete = shop.write(&["DELETE FROM items"]);
    // Another undo restores rows under their own keys, which is no reuse.
    let other = shop.write(&["DELETE FROM orders WHERE id > 1"]);
    shop.assert_undone(&other, &[]);
    assert_eq!(shop.script(&update, &[]).status, 0);
    let parents = shop.write(&["DELETE FROM orders WHERE id = 3"]);
    shop.write(&["INSERT INTO orders(code) VALUES('stranger')"]);
    shop.assert_refused(&update, &[], "id = 3 was deleted, and its key was reused");
    shop.assert_refused(&delete, &[], "items: the row with id = 3 refers to");
    shop.assert_refused(
        &format!("{delete}-{parents}"),
        &["-except", "orders"],
        "items: the row with id = 3",
    );
}

#[test]
fn a_row_is_the_same_after_a_replace_and_under_another_key() {
    let shop = Shop::start(&[]);
    let wide = Vec::from_iter((0..1200).map(|at| format!("c{at}"))).join(", ");
    shop.write(&[
        &format!("CREATE TABLE wide({wide}); INSERT INTO wide(c0) VALUES(1)"),
        "CREATE TABLE s(k TEXT PRIMARY KEY, a, b); INSERT INTO s VALUES('x', 1, 1), ('y', 2, 2)",
        "CREATE TABLE n(id INTEGER PRIMARY KEY AUTOINCREMENT, a); INSERT INTO n VALUES(1, 'one'), (2, 'two'), (9, 0)",
    ]);
    let index = shop.write(&["REPLACE INTO s VALUES('x', 7, 1)"]);
    shop.write(&["UPDATE s SET b = 8 WHERE k = 'x'"]);
    shop.assert_undone(&index, &[]);
    assert_eq!(shop.texts("SELECT rowid, * FROM s"), r#"[[1,"x",1,8],[2,"y",2,2]]"#);

    shop.write(&["DELETE FROM n WHERE id = 9"]);
    shop.assert_undone(&shop.write(&["DELETE FROM n; DELETE FROM sqlite_sequence"]), &[]);
    assert_eq!(shop.texts("SELECT seq FROM sqlite_sequence"), "[[9]]");
    let index = shop.write(&["UPDATE n SET id = id + 100"]);
    shop.write(&["DELETE FROM n WHERE id = 101"]);
    shop.assert_undone(&index, &["-aside"]);
    assert_eq!(shop.texts("SELECT * FROM n"), r#"[[2,"two"]]"#);
}

#[test]
fn an_inserted_row_stays_if_a_later_one_refers_to_it() {
    let shop = shop_with_orders();
    let first = shop.write(&["INSERT INTO orders(code) VALUES('d')"]);
    let last = shop.write(&["INSERT INTO items(o) VALUES(4)"]);
    shop.assert_refused(&first, &[], "is referred to by a row of items");
    shop.assert_undone(&format!("{first}-{last}"), &[]);
    assert_eq!(shop.texts("SELECT count(*), (SELECT count(*) FROM items) FROM orders"), "[[3,3]]");
}

#[test]
fn a_script_that_is_outdated_or_cut_changes_nothing_in_any_shell() {
    let shop = shop_with_orders();
    let whole = shop.content();
    let index = shop.write(&["DELETE FROM orders"]);
    let script = shop.script(&index, &[]).out;
    for (later, back) in [
        ("INSERT INTO items(id) VALUES(2)", "DELETE FROM items"),
        ("CREATE INDEX by_what ON items(what)", "DROP INDEX by_what"),
    ] {
        shop.write(&[later]);
        let before = shop.content();
        assert_eq!(shop.run(&["shell", &shop.url()], &script).status, 1);
        // Even independent statements do not get past the failed check.
        let statements =
            script.split_inclusive(";\n").fold(vec![String::new()], |mut all, part| {
                let is_in_trigger = part.ends_with("(old.code);\n");
                all.last_mut().expect("one is open").push_str(part);
                all.extend((!is_in_trigger).then(String::new));
                all
            });
        assert!(
            shop.post("/db/execute?keep_going", &json!(statements).to_string())
                .to_string()
                .contains("not stored, because another statement failed")
        );
        assert_eq!(shop.content(), before);
        shop.write(&[back]);
    }
    let before = shop.content();
    shop.post("/db/load", script.strip_suffix(END).expect("its end"));
    assert_eq!(shop.content(), before);
    let piped = shop.run(&["shell", &shop.url()], &script);
    assert_eq!((piped.status, piped.out.as_str(), piped.errors.as_str()), (0, "", ""));
    assert_eq!(shop.content(), whole);
}

#[test]
fn dropped_and_virtual_tables_come_back() {
    let shop = Shop::start(&[]);
    shop.write(&[
        "CREATE TABLE \"a \"\"b\"(id INTEGER PRIMARY KEY AUTOINCREMENT, t TEXT, n AS (length(t)) STORED)",
        "CREATE UNIQUE INDEX once ON \"a \"\"b\"(lower(t) DESC) WHERE t <> ''",
        "CREATE VIRTUAL TABLE outer USING fts5(t, content='a \"b', content_rowid=id)",
        "CREATE TRIGGER feeds AFTER INSERT ON \"a \"\"b\" BEGIN INSERT INTO \"outer\"(rowid, t) VALUES(new.id, new.t); END",
        "INSERT INTO \"a \"\"b\"(t) VALUES('tea'), ('milk'), ('salt')",
        "CREATE VIRTUAL TABLE own USING fts5(t); INSERT INTO own VALUES('tea'), ('milk')",
        "CREATE VIRTUAL TABLE old USING fts4(t); INSERT INTO old VALUES('tea'), ('milk')",
        "CREATE VIRTUAL TABLE box USING rtree(id, a, b, +t); INSERT INTO box VALUES(4, 0.1, 2, 'x')",
        "CREATE VIRTUAL TABLE bare USING fts5(t, content=''); CREATE VIEW v AS SELECT 1",
    ]);
    let before = shop.content();
    for wrong in [
        "DROP TABLE \"a \"\"b\"; DROP VIEW v",
        "DELETE FROM own WHERE rowid = 1; UPDATE old SET t = 'x'; UPDATE box SET b = 9; INSERT INTO box VALUES(5, 1, 2, 3)",
        "DROP TABLE own; DROP TABLE box; DROP TABLE \"outer\"",
        "INSERT INTO \"a \"\"b\"(t) VALUES('tea leaves')",
    ] {
        shop.assert_undone(&shop.write(&[wrong]), &[]);
        assert_eq!(shop.content(), before, "{wrong}");
        let found = ["own", "old", "\"outer\""]
            .map(|it| shop.texts(&format!("SELECT rowid FROM {it} WHERE {it} MATCH 'tea'")));
        assert_eq!(found, ["[[1]]"; 3], "{wrong}");
    }
    let index = shop.write(&["DROP TABLE \"a \"\"b\""]);
    shop.assert_undone(&index, &[]);
    assert_eq!(shop.texts("SELECT seq FROM sqlite_sequence"), "[[4]]");

    let index = shop.write(&["DELETE FROM \"a \"\"b\" WHERE id < 3"]);
    shop.write(&["INSERT INTO \"a \"\"b\"(t) VALUES('TEA')"]);
    shop.assert_refused(&index, &[], "lower(t)");
    let index = shop.write(&["INSERT INTO bare VALUES('x'); DELETE FROM own"]);
    shop.assert_refused(&index, &[], "-except bare");
    shop.assert_undone(&index, &["-except", "bare"]);
}

#[test]
fn the_rows_of_an_altered_table_can_only_be_set_aside() {
    let shop = shop_with_orders();
    let index = shop.write(&["ALTER TABLE items DROP COLUMN what"]);
    shop.assert_refused(&index, &[], "whose definition has changed");
    shop.assert_undone(&index, &["-aside"]);
    assert_eq!(
        shop.texts(&format!("SELECT id, what FROM items_undo_{index} LIMIT 1")),
        r#"[[1,"tea"]]"#
    );
    shop.assert_refused(&shop.write(&["CREATE TABLE new(x)"]), &[], "was created");
    shop.assert_refused(&shop.write(&["DELETE FROM new"]), &[], "nothing to take back");
    let index = shop.write(&["DELETE FROM orders"]);
    shop.assert_undone(&index, &["-aside-all"]);
    assert_eq!(
        shop.texts(&format!(
            "SELECT count(*), (SELECT count(*) FROM orders) FROM orders_undo_{index}"
        )),
        "[[3,0]]"
    );
}

#[test]
fn a_url_serves_for_a_restore_to_some_time_ago_and_a_typo_in_it_is_an_error() {
    let shop = shop_with_orders();
    shop.back_up();
    let target = shop.dir.path().join("restored").display().to_string();
    let early = shop.run(&["restore", "-to-time", "2 days ago", &shop.source, &target], "");
    assert!(early.status == 1 || early.out.contains("before the first write"), "{early:?}");
    let target = target + "2";
    assert_eq!(shop.run(&["restore", "-to-time", "0s", &shop.source, &target], "").status, 0);
    assert_eq!(Node::start(target.as_ref(), &[]).number("SELECT count(*) FROM orders"), 3);
    for (url, reason) in
        [("file:///nas?kep=1d", "kep"), ("file://nas", "absolute"), ("s3://b/p?keep=7", "keep")]
    {
        let checked = shop.run(&["check", "-auto-backup", url, &target], "");
        assert!(checked.status == 1 && (checked.out + &checked.errors).contains(reason), "{url}");
    }
}

#[test]
fn another_table_of_the_same_name_gets_no_trigger_of_the_dropped_one() {
    let shop = shop_with_orders();
    let index = shop.write(&["DELETE FROM items", "DROP TABLE orders"]);
    shop.write(&["CREATE TABLE orders(other)"]);
    shop.assert_undone(&index, &["-aside"]);
    shop.write(&["INSERT INTO orders VALUES(1)"]);
    assert_eq!(shop.node.number(&format!("SELECT count(*) FROM orders_undo_{index}")), 3);
}

#[test]
fn an_old_dangling_reference_excuses_no_other_one() {
    let shop = Shop::start(&["-fk=false"]);
    shop.write(&[
        "CREATE TABLE u(id INTEGER PRIMARY KEY, name); CREATE TABLE tag(id INTEGER PRIMARY KEY)",
        "CREATE TABLE c(id INTEGER PRIMARY KEY, u REFERENCES u, tag REFERENCES tag)",
        "INSERT INTO u VALUES(1, 'bob'); INSERT INTO c VALUES(1, 1, 0); ANALYZE",
        "INSERT INTO u VALUES(2, 'ann'); INSERT INTO c VALUES(2, 2, 0)",
    ]);
    let index = shop.write(&["DELETE FROM c; DELETE FROM u"]);
    shop.write(&["INSERT INTO u(name) VALUES('eve')"]);
    assert!(shop.script(&index, &["-aside"]).out.contains("ANALYZE main.\"u\""));
    shop.assert_undone(&index, &["-aside"]);
    assert_eq!(shop.texts("SELECT name FROM c JOIN u ON u.id = c.u"), r#"[["ann"]]"#);
}
