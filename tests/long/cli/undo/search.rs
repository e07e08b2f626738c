//! Full-text tables with unusual triggers or none. The oracle has the usual ones.

use crate::support::undo::Shop;

const POSTS: &str = "CREATE TABLE p(id INTEGER PRIMARY KEY, body UNIQUE, hidden DEFAULT 0)";
const EXTERNAL: &str = "CREATE VIRTUAL TABLE f USING fts5(body, content=p, content_rowid=id)";
const OWN: &str = "CREATE VIRTUAL TABLE f USING fts5(body)";
const ADD: &str = "INSERT INTO f(rowid, body) VALUES(new.id, new.body)";
const REMOVE: &str = "DELETE FROM f WHERE rowid = old.id";
const FILL: &str = "INSERT INTO p(body) VALUES('tea'), ('milk')";

fn trigger(event: &str, body: &str) -> String {
    format!("CREATE TRIGGER \"{event}\" {event} ON p BEGIN {body}; END")
}

fn full_set(add: &str, remove: &str) -> String {
    let update = trigger("AFTER UPDATE", &format!("{remove}; {add}"));
    [trigger("AFTER INSERT", add), trigger("AFTER DELETE", remove), update].join("; ")
}

/// The rowids that a search for each of tea, milk and salt finds.
fn hits(shop: &Shop) -> String {
    let find = |word| shop.texts(&format!("SELECT rowid FROM f WHERE f MATCH '{word}' ORDER BY 1"));
    ["tea", "milk", "salt"]
        .map(find)
        .join(" ")
        .replace("[[", "")
        .replace("]]", "")
        .replace("],[", ",")
}

#[test]
fn several_inserts_and_swapped_unique_values_go_back() {
    let remove = "INSERT INTO f(f, rowid, body) VALUES('delete', old.id, old.body)";
    let shop = Shop::start(&[]);
    shop.write(&[POSTS, EXTERNAL, &full_set(ADD, remove), FILL]);
    for wrong in [
        "INSERT INTO p(body) VALUES('salt'), ('salt tea'), ('salt milk')",
        "UPDATE p SET body = id; UPDATE p SET body = iif(id = 1, 'milk', 'tea')",
    ] {
        shop.assert_undone(&shop.write(&[wrong]), &[]);
        assert_eq!(hits(&shop), "1 2 []", "{wrong}");
        shop.write(&["INSERT INTO f(f, rank) VALUES('integrity-check', 1)"]);
    }
}

#[test]
fn only_the_statements_of_a_trigger_that_write_a_full_text_table_run() {
    let shop = Shop::start(&[]);
    shop.write(&[
        "CREATE TABLE p(id INTEGER PRIMARY KEY, body, begin); CREATE TABLE audit(what)",
        "CREATE VIRTUAL TABLE f USING fts5(body, content='', contentless_delete=1)",
        &format!(
            "CREATE TRIGGER begin INSERT ON p WHEN new.begin IS NULL BEGIN /* ; */ \
             SELECT RAISE(ABORT, 'closed; for good') FROM audit WHERE what = 'closed'; \
             INSERT INTO audit VALUES('f'); -- INSERT INTO f;\n {ADD}; UPDATE OR IGNORE p SET begin = begin; END"
        ),
        &trigger("AFTER DELETE", REMOVE),
        "INSERT INTO p(id, body) VALUES(1, 'tea'), (2, 'milk')",
    ]);
    let index = shop.write(&["DELETE FROM p"]);
    shop.write(&["INSERT INTO p(id, body) VALUES(1, 'salt'); INSERT INTO audit VALUES('closed')"]);
    let triggers = "SELECT sql FROM sqlite_schema WHERE type = 'trigger'";
    let before = shop.texts(triggers);
    let script = shop.script(&index, &["-renumber"]).out;
    let piped = shop.run(&["shell", &shop.url()], &script);
    assert_eq!((piped.status, piped.errors.as_str()), (0, ""));
    assert_eq!(hits(&shop), "3 2 1");
    assert_eq!(shop.node.number("SELECT count(*) FROM audit"), 4);
    assert_eq!(shop.texts(triggers), before);
}

#[test]
fn a_new_rowid_from_an_update_to_the_same_values_is_no_conflict() {
    let touch = "UPDATE p SET hidden = 0 WHERE id = 1";
    for is_list in [false, true] {
        let shop = Shop::start(&[]);
        shop.write(&[
            POSTS,
            "CREATE VIRTUAL TABLE f USING fts5(id UNINDEXED, body)",
            &full_set("INSERT INTO f VALUES(new.id, new.body)", "DELETE FROM f WHERE id = old.id"),
            FILL,
            "CREATE TABLE tags(name); INSERT INTO tags VALUES('hot')",
        ]);
        let between = "UPDATE p SET hidden = 1 WHERE id = 2";
        let entries = match is_list {
            true => shop.write_around([touch, between, "DELETE FROM tags"]),
            false => shop.write(&[touch, "DELETE FROM tags"]),
        };
        shop.write(&["UPDATE p SET body = 'salt' WHERE id = 1"]);
        shop.assert_undone(&entries, &[]);
        assert_eq!(shop.node.number("SELECT count(*) FROM tags"), 1);
        assert_eq!(shop.texts("SELECT * FROM f ORDER BY id"), r#"[[1,"salt"],[2,"milk"]]"#);
    }
}

const MAP: &str = "CREATE TABLE map(id INTEGER PRIMARY KEY REFERENCES p, doc)";

/// Triggers that record the assigned rowids in `map`.
fn mapped() -> String {
    full_set(
        "INSERT INTO f VALUES(new.body); INSERT INTO map VALUES(new.id, last_insert_rowid())",
        "DELETE FROM f WHERE rowid = (SELECT doc FROM map WHERE id = old.id); \
         DELETE FROM map WHERE id = old.id",
    )
}

#[test]
fn a_rowid_that_triggers_have_recorded_is_not_renumbered() {
    let shop = Shop::start(&[]);
    shop.write(&[POSTS, OWN, MAP, &mapped(), FILL]);
    let [wrong, _] =
        ["DELETE FROM p", "INSERT INTO p(body) VALUES('salt')"].map(|it| shop.write(&[it]));
    shop.assert_refused(&wrong, &["-renumber"], "f: the row with rowid = 1");
    assert_eq!(hits(&shop), "[] [] 1");
}

#[test]
fn rows_get_their_old_rowids_if_triggers_rely_on_assigned_ones() {
    let add = "INSERT INTO f VALUES(new.body)";
    let mapped = mapped();
    let in_step = format!("{}; {}", trigger("AFTER INSERT", add), trigger("AFTER DELETE", REMOVE));
    for (triggers, wrong) in [
        (&mapped, "DELETE FROM p WHERE id = 1"),
        (&mapped, "UPDATE p SET body = 'salt' WHERE id = 1"),
        (&in_step, "DELETE FROM p WHERE id = 1"),
    ] {
        let shop = Shop::start(&[]);
        shop.write(&[POSTS, OWN, MAP, triggers, FILL]);
        let map = shop.texts("SELECT * FROM map");
        shop.assert_undone(&shop.write(&[wrong]), &[]);
        assert_eq!(hits(&shop), "1 2 []", "{triggers}: {wrong}");
        assert_eq!(shop.texts("SELECT * FROM map"), map);
    }
}

/// Triggers for `f(key, body)` that leave its rowids to SQLite, and update rows in place.
fn keyed_by(key: &str) -> String {
    let [old, new] = ["old", "new"].map(|row| key.replace('#', row));
    [
        trigger(
            "AFTER INSERT",
            &format!("INSERT INTO f SELECT {new}, new.body WHERE new.body <> ''"),
        ),
        trigger("AFTER DELETE", &format!("DELETE FROM f WHERE key = {old}")),
        trigger("AFTER UPDATE", &format!("UPDATE f SET body = new.body WHERE key = {old}")),
    ]
    .join("; ")
}

#[test]
fn assigned_rowids_stay_in_step_with_the_source_although_no_trigger_names_them() {
    for (posts, module) in [
        (POSTS, "fts5"),
        ("CREATE TABLE p(body)", "fts4"),
        ("CREATE TABLE p(body PRIMARY KEY)", "fts5"),
    ] {
        let shop = Shop::start(&[]);
        let index = format!("CREATE VIRTUAL TABLE f USING {module}(key, body)");
        shop.write(&[posts, &index, &keyed_by("length(#.body)"), FILL]);
        let wrong = shop.write(&["DELETE FROM p WHERE rowid = 1"]);
        shop.write(&["INSERT INTO p(body) VALUES('more salt')"]);
        shop.assert_undone(&wrong, &[]);
        assert_eq!(hits(&shop), "1 2 3", "{posts}");
    }
}

#[test]
fn a_key_that_triggers_derive_from_the_id_follows_a_new_id() {
    let shop = Shop::start(&[]);
    let index = "CREATE VIRTUAL TABLE f USING fts5(key UNINDEXED, body)";
    shop.write(&[POSTS, index, &keyed_by("'/posts/' || #.rowid"), FILL]);
    shop.write(&["INSERT INTO p(body) VALUES('')"]);
    let [wrong, _] =
        ["DELETE FROM p", "INSERT INTO p(body) VALUES('salt')"].map(|it| shop.write(&[it]));
    shop.assert_undone(&wrong, &["-renumber"]);
    assert_eq!(
        shop.texts("SELECT rowid, * FROM f ORDER BY 1"),
        r#"[[1,"/posts/1","salt"],[2,"/posts/2","milk"],[4,"/posts/4","tea"]]"#
    );
}

#[test]
fn a_rowid_that_only_the_full_text_table_has_reused_is_no_conflict() {
    for posts in [
        "CREATE TABLE p(id INTEGER PRIMARY KEY AUTOINCREMENT, body)",
        "CREATE TABLE p(body PRIMARY KEY) WITHOUT ROWID",
    ] {
        let shop = Shop::start(&[]);
        let index = "CREATE VIRTUAL TABLE f USING fts5(key UNINDEXED, body)";
        shop.write(&[posts, index, &keyed_by("upper(#.body)"), FILL]);
        let [wrong, _] =
            ["DELETE FROM p", "INSERT INTO p(body) VALUES('salt')"].map(|it| shop.write(&[it]));
        shop.assert_undone(&wrong, &[]);
        assert_eq!(shop.texts("SELECT key FROM f ORDER BY 1"), r#"[["MILK"],["SALT"],["TEA"]]"#);
    }
}

#[test]
fn triggers_that_only_pass_a_rowid_on_may_move_rows() {
    for (add, remove) in [
        (
            "INSERT INTO f VALUES(new.id, new.body)",
            "DELETE FROM f WHERE rowid IN (SELECT rowid FROM f WHERE id = old.id)",
        ),
        (
            "INSERT INTO f SELECT id, body FROM p WHERE rowid = new.rowid",
            "DELETE FROM f WHERE id = old.rowid",
        ),
    ] {
        let shop = Shop::start(&[]);
        let index = "CREATE VIRTUAL TABLE f USING fts5(id UNINDEXED, body)";
        shop.write(&[POSTS, index, &full_set(add, remove), FILL]);
        let wrong = shop.write(&["UPDATE p SET body = 'salt' WHERE id = 1"]);
        shop.write(&["UPDATE p SET hidden = 0 WHERE id = 2; UPDATE p SET hidden = 0 WHERE id = 1"]);
        shop.assert_undone(&wrong, &[]);
        assert_eq!(shop.texts("SELECT * FROM f ORDER BY id"), r#"[[1,"tea"],[2,"milk"]]"#);
    }
}

#[test]
fn a_restored_row_gets_the_present_text_of_a_table_that_its_trigger_reads() {
    let shop = Shop::start(&[]);
    let add = "INSERT INTO f(rowid, body, author) SELECT new.id, new.body, name FROM author";
    shop.write(&[
        POSTS,
        "CREATE TABLE author(name); INSERT INTO author VALUES('rice')",
        "CREATE VIRTUAL TABLE f USING fts5(body, author)",
        &full_set(add, REMOVE),
        "CREATE TRIGGER renamed AFTER UPDATE ON author BEGIN UPDATE f SET author = new.name; END",
        FILL,
    ]);
    let between = "UPDATE author SET name = 'salt'";
    let writes = ["DELETE FROM p WHERE id = 2", between, "UPDATE p SET body = 'none'"];
    shop.assert_undone(&shop.write_around(writes), &[]);
    assert_eq!(hits(&shop), "1 2 1,2");
}

#[test]
fn a_rebuild_leaves_out_a_row_that_another_entry_has_excluded() {
    let shop = Shop::start(&[]);
    let add = "INSERT INTO f(rowid, body) SELECT new.id, new.body WHERE NOT new.hidden";
    let remove =
        "INSERT INTO f(f, rowid, body) SELECT 'delete', old.id, old.body WHERE NOT old.hidden";
    shop.write(&[POSTS, EXTERNAL, &full_set(add, remove), FILL]);
    let wrong = shop.write(&["DELETE FROM f WHERE rowid = 1"]);
    shop.write(&["UPDATE p SET hidden = 1 WHERE id = 2"]);
    shop.assert_undone(&wrong, &[]);
    assert_eq!(hits(&shop), "1 [] []");
}

#[test]
fn an_index_keeps_the_new_rows_of_an_excepted_table() {
    let shop = Shop::start(&[]);
    shop.write(&[POSTS, EXTERNAL, &trigger("AFTER INSERT", ADD), FILL, "CREATE TABLE other(n)"]);
    let wrong = shop.write(&["INSERT INTO p(body) VALUES('salt'); INSERT INTO other VALUES(1)"]);
    shop.assert_undone(&wrong, &["-except", "p"]);
    assert_eq!(hits(&shop), "1 2 3");
}

#[test]
fn a_list_restores_the_text_of_children_whose_triggers_only_touch_the_parent() {
    for (touch, source) in [("body = body", "tag"), ("hidden = hidden + 1", "tag_view")] {
        let shop = Shop::start(&[]);
        let text = format!("concat(new.body, ' ', (SELECT name FROM {source} WHERE p = new.id))");
        shop.write(&[
            POSTS,
            OWN,
            "CREATE TABLE tag(p INTEGER PRIMARY KEY, name); CREATE VIEW tag_view AS SELECT * FROM tag",
            &full_set(&ADD.replace("new.body", &text), REMOVE),
            &format!(
                "CREATE TRIGGER untagged AFTER DELETE ON tag BEGIN UPDATE p SET {touch} WHERE id = old.p; END"
            ),
            "INSERT INTO tag VALUES(1, 'salt'), (2, 'salt')",
            FILL,
        ]);
        let between = "INSERT INTO p(body) VALUES('more milk')";
        let entries =
            shop.write_around(["DELETE FROM tag WHERE p = 1", between, "DELETE FROM tag"]);
        shop.assert_undone(&entries, &[]);
        assert_eq!(hits(&shop), "1 2,3 1,2", "{touch}");
    }
}

#[test]
fn a_list_goes_back_directly_where_a_full_set_of_triggers_would_miss_something() {
    let hide = trigger("AFTER UPDATE OF hidden", &format!("{REMOVE} AND new.hidden"));
    let (insert, delete) = (trigger("AFTER INSERT", ADD), trigger("AFTER DELETE", REMOVE));
    for wrong in ["UPDATE p SET hidden = 1 WHERE id = 1", "UPDATE f SET body = '' WHERE rowid = 1"]
    {
        let shop = Shop::start(&[]);
        shop.write(&[POSTS, OWN, &insert, &delete, &hide, FILL]);
        let between = "INSERT INTO p(body) VALUES('salt')";
        shop.assert_undone(&shop.write_around([wrong, between, "DELETE FROM p WHERE id = 2"]), &[]);
        assert_eq!(hits(&shop), "1 2 3", "{wrong}");
    }
}

#[test]
fn a_list_keeps_a_row_out_of_a_partial_index_that_an_entry_between_has_excluded() {
    let shop = Shop::start(&[]);
    let add = "INSERT INTO f(rowid, body) SELECT new.id, new.body WHERE NOT new.hidden";
    shop.write(&[POSTS, OWN, &full_set(add, REMOVE), FILL]);
    let [wrong, between] = [1, 2].map(|it| format!("UPDATE p SET hidden = {it} WHERE id = 1"));
    let entries = shop.write_around([&wrong, &between, "DELETE FROM p"]);
    shop.assert_refused(&entries, &[], "id = 1 was changed between the entries");
    shop.assert_undone(&entries, &["-overwrite"]);
    assert_eq!(shop.texts("SELECT hidden FROM p ORDER BY id"), "[[2],[0]]");
    assert_eq!(hits(&shop), "[] 2 []");
}

#[test]
fn a_table_that_its_triggers_would_not_restore_goes_back_directly() {
    let hide = trigger("AFTER UPDATE OF hidden", &format!("{REMOVE} AND new.hidden"));
    let delete = trigger("BEFORE DELETE", REMOVE);
    for index in [EXTERNAL, OWN] {
        for (more, wrong) in [
            ("SELECT 1", "INSERT INTO p(body) VALUES('salt'), ('salt tea')"),
            ("SELECT 1", "DELETE FROM p"),
            (&hide, "UPDATE p SET hidden = 1"),
            (&delete, "DELETE FROM f WHERE rowid = 1; DELETE FROM p WHERE id = 2"),
        ] {
            let shop = Shop::start(&[]);
            shop.write(&[POSTS, index, &trigger("AFTER INSERT", ADD), more, FILL]);
            shop.assert_undone(&shop.write(&[wrong]), &[]);
            assert_eq!(hits(&shop), "1 2 []", "{index}: {wrong}");
            shop.write(&["INSERT INTO f(f, rank) VALUES('integrity-check', 1)"]);
        }
    }
}

#[test]
fn options_are_read_as_sqlite_reads_them() {
    let shop = Shop::start(&[]);
    shop.write(&[POSTS]);
    // FTS5 takes abbreviations, and for FTS3 such an argument is a column.
    for module in ["fts5(body, c=p, content_r=id)", "fts3(body, content=p)"] {
        let create = format!("CREATE VIRTUAL TABLE f USING {module}");
        shop.write(&[&create, &trigger("AFTER INSERT", ADD), FILL]);
        shop.assert_undone(&shop.write(&["INSERT INTO p(body) VALUES('salt')"]), &[]);
        assert_eq!(hits(&shop), "1 2 []", "{module}");
        shop.write(&["DROP TRIGGER \"AFTER INSERT\"; DROP TABLE f; DELETE FROM p"]);
    }
}

#[test]
fn a_list_of_inserts_leaves_an_index_without_a_trigger_for_deletions() {
    let shop = Shop::start(&[]);
    shop.write(&[POSTS, EXTERNAL, &trigger("AFTER INSERT", ADD)]);
    let inserts =
        ["salt", "tea", "salt milk"].map(|it| format!("INSERT INTO p(body) VALUES('{it}')"));
    shop.assert_undone(&shop.write_around(inserts.each_ref().map(String::as_str)), &[]);
    assert_eq!(hits(&shop), "2 [] []");
}

#[test]
fn new_ids_reach_a_table_that_lacks_some_rows() {
    for (columns, id, add) in [
        ("body", "rowid", ADD),
        ("body, post UNINDEXED", "post", "INSERT INTO f VALUES(new.body, new.id)"),
    ] {
        let shop = Shop::start(&[]);
        shop.write(&[
            POSTS,
            "INSERT INTO p(id, body) VALUES(9, 'older than the triggers')",
            &format!("CREATE VIRTUAL TABLE f USING fts5({columns})"),
            &trigger("AFTER INSERT", add),
            &trigger("AFTER DELETE", &format!("DELETE FROM f WHERE {id} = old.id")),
            "INSERT INTO p(id, body) VALUES(1, 'tea'), (2, 'milk')",
        ]);
        let [index, _] =
            ["DELETE FROM p", "INSERT INTO p(body) VALUES('salt')"].map(|it| shop.write(&[it]));
        shop.assert_undone(&index, &["-renumber"]);
        assert_eq!(
            shop.texts(&format!("SELECT {id}, body FROM f ORDER BY 1")),
            r#"[[1,"salt"],[2,"milk"],[10,"tea"]]"#
        );
    }
}

#[test]
fn an_update_to_the_same_values_leaves_the_text_that_triggers_have_indexed() {
    let shop = Shop::start(&[]);
    let add = "INSERT INTO f(rowid, body) VALUES(new.id, new.body || ' salt')";
    let remove = "INSERT INTO f(f, rowid, body) VALUES('delete', old.id, old.body || ' salt')";
    let update = trigger("AFTER UPDATE", &format!("{remove}; {add}"));
    shop.write(&[POSTS, EXTERNAL, &trigger("AFTER INSERT", add), &update, FILL]);
    shop.write(&["CREATE TABLE other(n)"]);
    let before = hits(&shop);
    shop.assert_undone(&shop.write(&["UPDATE p SET hidden = 0; INSERT INTO other VALUES(1)"]), &[]);
    assert_eq!(hits(&shop), before);
}

#[test]
fn what_else_has_written_a_full_text_table_since_stays() {
    for wrong in ["UPDATE p SET slug = 'b'", "UPDATE p SET slug = 'b', body = 'salt'"] {
        let shop = Shop::start(&[]);
        shop.write(&[
            "CREATE TABLE p(id INTEGER PRIMARY KEY, body, slug UNIQUE); CREATE TABLE tag(p, name)",
            "CREATE VIRTUAL TABLE f USING fts5(body, tags)",
            &trigger("AFTER INSERT", ADD),
            &trigger("AFTER DELETE", REMOVE),
            &trigger("AFTER UPDATE OF body", "UPDATE f SET body = new.body WHERE rowid = old.id"),
            "CREATE TRIGGER tagged AFTER INSERT ON tag BEGIN UPDATE f SET tags = new.name WHERE rowid = new.p; END",
            "INSERT INTO p VALUES(1, 'tea', 'a')",
        ]);
        let [index, _] = [wrong, "INSERT INTO tag VALUES(1, 'milk')"].map(|it| shop.write(&[it]));
        if wrong.contains("body") {
            // A write to a full-text table counts for its whole row.
            shop.assert_refused(&index, &[], "f: the row with rowid = 1 has changed again");
            assert_eq!(hits(&shop), "[] 1 1");
        } else {
            shop.assert_undone(&index, &[]);
            assert_eq!(hits(&shop), "1 1 []");
        }
    }
}

#[test]
fn a_table_without_a_trigger_for_deletions_gets_each_row_once() {
    let shop = Shop::start(&[]);
    shop.write(&[POSTS, FILL]);
    let index = shop.write(&["UPDATE p SET body = upper(body)"]);
    let insert = trigger("AFTER INSERT", "INSERT INTO f VALUES(new.body)");
    shop.write(&[OWN, "INSERT INTO f SELECT body FROM p ORDER BY id", &insert]);
    shop.assert_undone(&index, &[]);
    assert_eq!(hits(&shop), "1 2 []");

    let shop = Shop::start(&[]);
    let replace = trigger("AFTER INSERT", &ADD.replace("INSERT", "INSERT OR REPLACE"));
    shop.write(&[POSTS, OWN, &replace, FILL]);
    let [index, _] =
        ["DELETE FROM p", "INSERT INTO p(body) VALUES('salt')"].map(|it| shop.write(&[it]));
    shop.assert_undone(&index, &["-renumber"]);
    assert_eq!(hits(&shop), "3 2 1");
}

#[test]
fn the_triggers_of_a_table_that_was_created_again_index_no_row_twice() {
    let shop = Shop::start(&[]);
    let insert = trigger("AFTER INSERT", ADD);
    shop.write(&[POSTS, OWN, &insert, FILL]);
    let index = shop.write(&["DROP TABLE p"]);
    shop.write(&[POSTS, &insert]);
    shop.assert_undone(&index, &[]);
    assert_eq!(hits(&shop), "1 2 []");
    assert_eq!(shop.node.number("SELECT count(*) FROM p"), 2);
}

#[test]
fn an_index_of_a_view_gets_the_text_of_renumbered_rows_and_of_their_children() {
    let shop = Shop::start(&["-fk"]);
    let of = |id: &str| format!("INSERT INTO f(rowid, body) SELECT * FROM v WHERE id = {id}");
    let again =
        |row: &str| format!("DELETE FROM f WHERE rowid = {row}.p; {}", of(&format!("{row}.p")));
    shop.write(&[
        POSTS,
        OWN,
        "CREATE TABLE tag(p REFERENCES p ON DELETE CASCADE, name)",
        "CREATE VIEW v AS SELECT id, concat(body, ' ', (SELECT group_concat(name) FROM tag WHERE p = id)) FROM p",
        &trigger("AFTER INSERT", &of("new.id")),
        &trigger("AFTER DELETE", REMOVE),
        &format!("CREATE TRIGGER tagged AFTER INSERT ON tag BEGIN {}; END", again("new")),
        &format!("CREATE TRIGGER untagged AFTER DELETE ON tag BEGIN {}; END", again("old")),
        "INSERT INTO p(body) VALUES('tea'); INSERT INTO tag VALUES(1, 'milk')",
    ]);
    let [index, _] =
        ["DELETE FROM p", "INSERT INTO p(body) VALUES('salt')"].map(|it| shop.write(&[it]));
    shop.assert_undone(&index, &["-renumber"]);
    assert_eq!(hits(&shop), "2 2 1");
}
