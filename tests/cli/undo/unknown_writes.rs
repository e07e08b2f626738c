//! Writes that the history does not show: those after a script was printed, and those in a gap.

use crate::support::needs;
use crate::support::undo::{Shop, shop_with_orders};
use std::process::Command;

#[test]
fn a_printed_script_refuses_if_its_rows_or_their_parents_have_changed() {
    let reuse = "DELETE FROM orders WHERE id = 3; INSERT INTO orders(code) VALUES('stranger')";
    for (wrong, later) in [
        ("UPDATE orders SET state = NULL", reuse),
        ("UPDATE orders SET state = NULL", "UPDATE orders SET state = NULL, note = 'refunded'"),
        ("DELETE FROM items", reuse),
        ("UPDATE items SET o = 1", reuse),
    ] {
        let shop = shop_with_orders();
        let script = shop.script(&shop.write(&[wrong]), &[]);
        assert!(script.status == 0 && !script.errors.contains("Warning"), "{script:?}");
        shop.write(&[later]);
        let before = shop.content();
        let answer = shop.post("/db/load", &script.out).to_string();
        assert!(
            answer.contains("a row of orders has changed") && answer.contains("-by-values"),
            "{answer}"
        );
        for first in ["", ".bail off\n"] {
            let piped = shop.run(&["shell", &shop.url()], &format!("{first}{}", script.out));
            assert_eq!(piped.status, 1, "{piped:?}");
        }
        assert_eq!(shop.content(), before, "{wrong}; {later}");
    }
}

#[test]
fn an_outdated_script_changes_nothing_in_sqlite3_which_goes_on_after_errors() {
    needs!("sqlite3");
    let shop = shop_with_orders();
    let script = shop.script(&shop.write(&["UPDATE orders SET state = NULL"]), &[]).out;
    shop.write(&["DELETE FROM orders WHERE id = 3; INSERT INTO orders(code) VALUES('stranger')"]);
    let [copy, file] = ["copy.db", "undo.sql"].map(|it| shop.dir.path().join(it));
    std::fs::write(&file, script + "SELECT count(*), count(state) FROM orders;").unwrap();
    assert_eq!(
        shop.run(&["shell", &shop.url()], &format!(".backup {}\n", copy.display())).status,
        0
    );
    let script = std::fs::File::open(file).unwrap();
    let output = Command::new("sqlite3").arg(copy).stdin(script).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "3|0\n", "{output:?}");
}

#[test]
fn a_printed_script_ignores_other_rows_and_with_by_values_other_columns() {
    for (flags, id) in [(&[][..], 1), (&["-by-values"], 2)] {
        let shop = shop_with_orders();
        shop.write(&["UPDATE orders SET note = 'a' || char(0, 10, 27) || x'ff' || zeroblob(99)"]);
        let wrong = "UPDATE orders SET state = NULL WHERE id = 2; DELETE FROM items WHERE o > 1";
        let script = shop.script(&shop.write(&[wrong]), flags).out;
        shop.write(&[&format!(
            "UPDATE orders SET note = 1 WHERE id = {id}; INSERT INTO orders(code) VALUES('d')"
        )]);
        let piped = shop.run(&["shell", &shop.url()], &script);
        assert_eq!((piped.status, piped.errors.as_str()), (0, ""));
        assert_eq!(
            shop.texts("SELECT count(state), count(*) FROM items JOIN orders ON orders.id = o"),
            "[[3,3]]"
        );
    }
}

#[test]
fn after_the_load_of_a_database_file_values_decide_only_on_request() {
    let shop = shop_with_orders();
    let index = shop.write(&["DELETE FROM items"]);
    let file = shop.dir.path().join("copy.db").display().to_string();
    let commands = format!(".backup {file}\n.restore {file}\n");
    assert_eq!(shop.run(&["shell", &shop.url()], &commands).status, 0);
    shop.assert_refused(&index, &[], "has replaced the database. -by-values");
    shop.assert_undone(&index, &["-by-values"]);
    assert_eq!(shop.node.number("SELECT count(*) FROM items"), 3);
}

#[test]
fn a_rebuild_or_a_vacuum_that_hides_nothing_is_no_obstacle() {
    for (wrong, later) in [
        ("DELETE FROM t", "ALTER TABLE t RENAME TO old; CREATE TABLE t(v); DROP TABLE old"),
        ("UPDATE t SET v = 2", "VACUUM"),
    ] {
        let shop = Shop::start(&[]);
        shop.write(&["CREATE TABLE t(v); INSERT INTO t VALUES(1)"]);
        let [index, _] = [wrong, later].map(|it| shop.write(&[it]));
        shop.assert_undone(&index, &[]);
        assert_eq!(shop.texts("SELECT v FROM t"), "[[1]]");
    }
}
