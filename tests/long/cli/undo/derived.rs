//! Tables that triggers maintain, and full-text indexes, must agree with the restored rows.

use crate::support::undo::Shop;

const POSTS: &str = "CREATE TABLE p(id INTEGER PRIMARY KEY, body)";
const FILL: &str = "INSERT INTO p(body) VALUES('tea'), ('milk')";
const EXTERNAL: &str =
    "CREATE VIRTUAL TABLE IF NOT EXISTS f USING fts5(body, content=p, content_rowid=id)";
const REBUILD: &str = "INSERT INTO f(f) VALUES('rebuild')";
const CHECK: &str = "INSERT INTO f(f, rank) VALUES('integrity-check', 1)";
const TOTAL: &str = "CREATE TABLE IF NOT EXISTS total(n); DELETE FROM total; INSERT INTO total SELECT count(*) FROM p";

fn triggers(add: &str, remove: &str) -> String {
    format!(
        "CREATE TRIGGER adds AFTER INSERT ON p BEGIN {add}; END; CREATE TRIGGER removes BEFORE DELETE ON p BEGIN {remove}; END"
    )
}

fn counting() -> String {
    triggers("UPDATE total SET n = n + 1", "UPDATE total SET n = n - 1")
}

fn indexing(condition: &str) -> String {
    triggers(
        &format!("INSERT INTO f(rowid, body) SELECT new.id, new.body WHERE {condition}"),
        "DELETE FROM f WHERE rowid = old.id",
    )
}

/// Gives the index of the wrong entry.
fn history(first: &[&str], wrong: &str, later: &[&str]) -> (Shop, String) {
    let shop = Shop::start(&[]);
    shop.write(first);
    let index = shop.write(&[wrong]);
    shop.write(later);
    (shop, index)
}

#[test]
fn an_index_that_was_rebuilt_from_the_wrong_rows_is_rebuilt_again() {
    let fts4 = "CREATE VIRTUAL TABLE IF NOT EXISTS f USING fts4(body, content=p)";
    let all = indexing("1");
    for (first, wrong, later) in [
        (&[POSTS, EXTERNAL, &all, FILL][..], "DROP TABLE p", &[POSTS, EXTERNAL, &all, REBUILD][..]),
        (&[POSTS, fts4, &all, FILL], "DROP TABLE p", &[POSTS, &all, REBUILD]),
        (&[POSTS, EXTERNAL, FILL, REBUILD], "UPDATE p SET body = 'salt'", &[REBUILD]),
        (&[POSTS, FILL], "DELETE FROM p", &[EXTERNAL, REBUILD]),
    ] {
        let (shop, index) = history(first, wrong, later);
        shop.assert_undone(&index, &[]);
        assert_eq!(shop.texts("SELECT rowid FROM f WHERE f MATCH 'tea'"), "[[1]]", "{first:?}");
        shop.write(&["DELETE FROM p WHERE id = 2"]);
    }
}

#[test]
fn a_table_that_was_derived_from_the_wrong_rows_must_be_excepted() {
    let own = "CREATE VIRTUAL TABLE f USING fts5(body)";
    let (all, some, counting) = (indexing("1"), indexing("new.body <> 'milk'"), counting());
    for (first, wrong, later, name) in [
        (&[POSTS, EXTERNAL, &some, FILL][..], "DROP TABLE p", &[POSTS, &some, REBUILD][..], "f"),
        (&[POSTS, own, &all, FILL], "DROP TABLE p", &[POSTS, &all, "DELETE FROM f"], "f"),
        (&[POSTS, TOTAL, &counting, FILL], "DROP TABLE p", &[POSTS, &counting, TOTAL], "total"),
        (&[POSTS, FILL], "DELETE FROM p", &[TOTAL, &counting], "total"),
    ] {
        let (shop, index) = history(first, wrong, later);
        shop.assert_refused(&index, &[], &format!("-except {name} leaves it"));
        shop.assert_refused(&index, &["-except", "typo"], "no such table");
        shop.assert_undone(&index, &["-except", name]);
        assert_eq!(shop.node.number("SELECT count(*) FROM p"), 2);
    }
}

#[test]
fn a_total_that_only_its_triggers_have_written_since_a_drop_stays_right() {
    let later = [POSTS, &counting(), "INSERT INTO p VALUES(7, 'salt')"];
    let (shop, index) = history(&[POSTS, TOTAL, &counting(), FILL], "DROP TABLE p", &later);
    shop.assert_undone(&index, &[]);
    assert_eq!(shop.texts("SELECT count(*), n FROM p, total"), "[[3,3]]");
}

#[test]
fn aside_restores_no_part_of_what_belongs_together() {
    let new = "INSERT INTO p(body) VALUES('salt')";
    let (shop, index) = history(&[POSTS, TOTAL, &counting(), FILL], "DELETE FROM p", &[new]);
    shop.assert_refused(&index, &["-aside"], "total follows p, and would disagree");
    shop.assert_undone(&index, &["-aside", "-except", "total"]);
    assert_eq!(shop.texts("SELECT count(*), n FROM p, total"), "[[2,1]]");

    let first = [POSTS, EXTERNAL, &indexing("1"), FILL];
    let (shop, index) = history(&first, "DROP TABLE p", &[POSTS, &indexing("1"), new]);
    shop.assert_refused(&index, &["-aside"], "f follows p, and would disagree");
    let (shop, index) = history(&first, "DROP TABLE p", &[POSTS, &indexing("1"), REBUILD, new]);
    shop.assert_undone(&index, &["-aside"]);
    shop.write(&[CHECK]);
}

/// Counts the posts of each length, and has no row for a length without posts.
fn counting_by_length() -> String {
    "CREATE TABLE total(size PRIMARY KEY, n) WITHOUT ROWID;".to_owned()
        + &triggers(
            "INSERT INTO total VALUES(length(new.body), 1) ON CONFLICT DO UPDATE SET n = n + 1",
            "UPDATE total SET n = n - 1 WHERE size = length(old.body); DELETE FROM total WHERE n = 0",
        )
}

#[test]
fn a_counter_that_has_its_old_value_by_chance_must_be_excepted() {
    let (all, by_length) = (format!("{TOTAL}; {}", counting()), counting_by_length());
    let one = "DELETE FROM p WHERE id = 1";
    let aside = ["-aside", "-except", "total"];
    for (counter, wrong, later, flags) in [
        (&all, one, "INSERT INTO p(body) VALUES('salt')", &aside[1..]),
        (&by_length, one, "INSERT INTO p(body) VALUES('oil')", &aside[1..]),
        (&by_length, "DELETE FROM p", "INSERT INTO p VALUES(1, 'tea'), (3, 'salt')", &aside[..]),
    ] {
        let (shop, index) = history(&[POSTS, counter, FILL], wrong, &[later]);
        shop.assert_refused(&index, &["-aside"], "old values without those rows. -except total");
        shop.assert_undone(&index, flags);
        assert_eq!(shop.node.number("SELECT count(*) FROM p"), 3);
    }
}

#[test]
fn a_counter_of_a_tables_own_rows_is_checked_too() {
    let first = [
        "CREATE TABLE p(id INTEGER PRIMARY KEY, parent, replies DEFAULT 0)",
        &triggers(
            "UPDATE p SET replies = replies + 1 WHERE id = new.parent",
            "UPDATE p SET replies = replies - 1 WHERE id = old.parent",
        ),
        "INSERT INTO p(id, parent) VALUES(1, NULL), (2, 1)",
    ];
    let reply = ["INSERT INTO p(id, parent) VALUES(3, 1)"];
    let (shop, index) = history(&first, "DELETE FROM p WHERE id = 2", &reply);
    shop.assert_refused(&index, &["-aside"], "p follows its own rows");
}

#[test]
fn a_trigger_that_only_stamps_its_own_row_is_no_obstacle() {
    let first = [
        "CREATE TABLE p(id INTEGER PRIMARY KEY, body, version DEFAULT 0)",
        "CREATE TRIGGER stamps AFTER UPDATE OF body ON p BEGIN UPDATE p SET version = version + 1 WHERE id = new.id; END",
        FILL,
    ];
    let shop = Shop::start(&[]);
    shop.write(&first);
    let wrong = "UPDATE p SET body = ''";
    let both = shop.write_around([wrong, "UPDATE p SET body = 'salt' WHERE id = 1", wrong]);
    shop.assert_undone(&both, &["-overwrite"]);
    assert_eq!(shop.texts("SELECT body FROM p"), r#"[["salt"],["milk"]]"#);
}

#[test]
fn a_row_that_was_put_back_by_hand_with_its_derived_row_is_no_obstacle() {
    let sizes = "CREATE TABLE total(id INTEGER PRIMARY KEY, size);".to_owned()
        + &triggers(
            "INSERT INTO total VALUES(new.id, length(new.body))",
            "DELETE FROM total WHERE id = old.id",
        );
    let counts = "CREATE TABLE total(id, n); INSERT INTO total VALUES(1, 0), (2, 0);".to_owned()
        + &triggers(
            "UPDATE total SET n = n + 1 WHERE id = new.id",
            "UPDATE total SET n = n - 1 WHERE id = old.id",
        );
    for (derived, right) in [(sizes, "[[1,3],[2,4]]"), (counts, "[[1,1],[2,1]]")] {
        let later = ["INSERT INTO p VALUES(1, 'tea')"];
        let (shop, index) = history(&[POSTS, &derived, FILL], "DELETE FROM p", &later);
        shop.assert_undone(&index, &["-aside"]);
        assert_eq!(shop.texts("SELECT * FROM total"), right);
    }
}

#[test]
fn a_counter_that_was_changed_between_the_entries_must_be_excepted() {
    let (all, by_length) = (format!("{TOTAL}; {}", counting()), counting_by_length());
    let between = "INSERT INTO p VALUES(7, 'sugar')";
    for (counter, first, last) in [
        (&all, "DELETE FROM p WHERE id = 1", "DELETE FROM p WHERE id = 2"),
        // The entries add and remove the counter's row, so that they leave no difference in it.
        (&by_length, "INSERT INTO p VALUES(3, 'flour')", "DELETE FROM p WHERE id > 2"),
    ] {
        let shop = Shop::start(&[]);
        shop.write(&[POSTS, counter, FILL]);
        let both = shop.write_around([first, between, last]);
        shop.assert_refused(&both, &[], "changed between the entries");
        shop.assert_refused(&both, &["-overwrite"], "between the entries. -except total");
        shop.assert_undone(&both, &["-except", "total"]);
        assert_eq!(shop.texts("SELECT id FROM p"), "[[1],[2],[7]]");
    }
}

#[test]
fn a_write_between_the_entries_is_an_obstacle_if_a_trigger_has_read_a_wrong_value() {
    let writes =
        ["UPDATE o SET is_paid = 1", "UPDATE o SET is_paid = 1 WHERE id = 1", "DELETE FROM o"];
    let pays = "AFTER UPDATE ON o WHEN new.is_paid > old.is_paid BEGIN";
    for (trigger, is_obstacle) in [
        (format!("{pays} UPDATE total SET n = n - 1 WHERE name = 'unpaid'"), true),
        (
            format!(
                "{pays} INSERT INTO total VALUES('paid', 1) ON CONFLICT DO UPDATE SET n = n + 1"
            ),
            true,
        ),
        (
            "AFTER UPDATE OF note ON o BEGIN INSERT INTO total VALUES(old.note, old.id)".to_owned(),
            false,
        ),
    ] {
        let shop = Shop::start(&[]);
        shop.write(&[
            "CREATE TABLE o(id INTEGER PRIMARY KEY, is_paid, note); INSERT INTO o VALUES(1, 0, ''), (2, 0, '')",
            "CREATE TABLE total(name PRIMARY KEY, n); INSERT INTO total VALUES('unpaid', 2)",
            &format!("CREATE TRIGGER counts {trigger}; END"),
        ]);
        let both = shop.write_around(writes);
        if is_obstacle {
            shop.assert_refused(&both, &[], "between the entries. -except total");
        }
        shop.assert_undone(&both, if is_obstacle { &["-except", "total"] } else { &[] });
        assert_eq!(shop.texts("SELECT id, is_paid FROM o"), "[[1,1],[2,0]]");
    }
}

#[test]
fn a_printed_script_with_aside_refuses_a_new_conflict_that_would_split_them() {
    let log = triggers("SELECT 1", "INSERT INTO log VALUES(old.body)");
    let first = [POSTS, "CREATE TABLE log(body)", &log, FILL];
    let (shop, index) = history(&first, "DELETE FROM p", &["INSERT INTO p VALUES(7, 'salt')"]);
    let script = shop.script(&index, &["-aside"]).out;
    shop.write(&[
        "DELETE FROM log WHERE rowid = 1; INSERT INTO log(rowid, body) VALUES(1, 'other')",
    ]);
    let before = shop.content();
    assert!(shop.post("/db/load", &script).to_string().contains("log follows p"));
    assert_eq!(shop.content(), before);
}

#[test]
fn renumber_leaves_no_old_ids_in_a_table_that_follows() {
    let mirror =
        triggers("INSERT INTO f VALUES(new.id, new.body)", "DELETE FROM f WHERE p = old.id");
    for first in
        [&[POSTS, "CREATE TABLE f(p, body)", &mirror, FILL][..], &[POSTS, EXTERNAL, FILL, REBUILD]]
    {
        let (shop, index) =
            history(first, "DELETE FROM p", &["INSERT INTO p(body) VALUES('salt')"]);
        shop.assert_refused(&index, &["-renumber"], "it would keep their old ids. -except f");
        shop.assert_undone(&index, &["-renumber", "-except", "f"]);
    }
}

#[test]
fn a_trigger_that_has_used_a_wrong_value_since_is_an_obstacle() {
    let first = [
        "CREATE TABLE o(id INTEGER PRIMARY KEY, amount, is_paid, note); CREATE TABLE total(n)",
        "CREATE TRIGGER paid AFTER UPDATE OF is_paid ON o BEGIN UPDATE total SET n = n + new.amount; END",
        "INSERT INTO o VALUES(1, 5, 0, 0), (2, 7, 0, 0); INSERT INTO total VALUES(0)",
    ];
    let wrong = "UPDATE o SET amount = 0 WHERE id = 1";
    let (shop, index) = history(&first, wrong, &["UPDATE o SET is_paid = 1"]);
    shop.assert_refused(&index, &[], "from the wrong values since. -except total");
    let (shop, index) =
        history(&first, wrong, &["UPDATE o SET note = 1; UPDATE o SET is_paid = 1 WHERE id = 2"]);
    shop.assert_undone(&index, &[]);
    assert_eq!(shop.texts("SELECT sum(amount), n FROM o, total"), "[[12,7]]");
}

#[test]
fn a_full_text_table_that_the_application_fills_goes_back_with_its_rows() {
    let first = [
        POSTS,
        FILL,
        "CREATE VIRTUAL TABLE f USING fts5(body); INSERT INTO f(rowid, body) SELECT * FROM p",
    ];
    let (wrong, new) = ("DELETE FROM p; DELETE FROM f", "INSERT INTO p(body) VALUES('salt')");
    let (shop, index) = history(&first, wrong, &[new]);
    for flag in ["-aside", "-renumber"] {
        shop.assert_refused(&index, &[flag], "their ids would no longer match. -except f");
    }
    shop.write(&["INSERT INTO f(rowid, body) VALUES(1, 'salt')"]);
    shop.assert_undone(&index, &["-aside"]);
    assert_eq!(shop.texts("SELECT rowid, * FROM f"), shop.texts("SELECT * FROM p"));
}

#[test]
fn a_table_that_triggers_compute_anew_must_be_excepted_after_a_later_write() {
    let computing = "CREATE TRIGGER computes AFTER DELETE ON p
        BEGIN UPDATE total SET n = (SELECT min(id) FROM p); END";
    let first = [POSTS, FILL, "CREATE TABLE total AS SELECT 1 AS n", computing];
    let wrong = "DELETE FROM p WHERE id = 2";
    let (shop, index) = history(&first, wrong, &["DELETE FROM p WHERE id = 1"]);
    shop.assert_refused(&index, &[], "computed it from the wrong rows");
    let (shop, index) = history(&first, wrong, &["CREATE TABLE other(a)"]);
    shop.assert_undone(&index, &[]);
    assert_eq!(shop.texts("SELECT n FROM total"), "[[1]]");
}
