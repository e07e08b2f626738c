"""A row is the row that the user saw, and links follow the real key."""
import re

from kit import losing, press, story
from playwright.sync_api import expect

CONFLICT = "Someone else has changed"
NOTES = ["CREATE TABLE notes (text TEXT COLLATE NOCASE, more)", "INSERT INTO notes VALUES ('first', 1), ('mcdonald', 1)"]


def cell(page, text):
    return page.locator("td", has_text=re.compile(f"^{text}→*$"))


def settled(page):
    expect(page.locator("dialog, [aria-busy]")).to_have_count(0)


@story("writer", NOTES, "#/table/notes")
def a_row_that_took_over_a_rowid_is_another_row(page, site):
    def replace(old, new):
        expect(cell(page, old)).to_be_visible()
        site.node.execute(["DELETE FROM notes WHERE rowid = 2", f"INSERT INTO notes VALUES ('{new}', 1)"])

    replace("mcdonald", "b")
    cell(page, "mcdonald").click()
    page.locator("#field-more").fill("2")
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text(CONFLICT)
    press(page, "Cancel")
    replace("b", "c")
    page.locator("td").nth(3).dblclick()
    page.keyboard.type("2")
    page.keyboard.press("Enter")
    expect(page.get_by_role("alert")).to_contain_text(CONFLICT)
    page.keyboard.press("Escape")
    replace("c", "d")
    page.get_by_label("Select all rows").check()
    press(page, "Delete 2 rows")
    press(page, "Delete")
    expect(page.locator("#messages")).to_contain_text(CONFLICT)
    expect(cell(page, "d")).to_be_visible()
    assert site.node.query("SELECT * FROM notes") == [["first", 1], ["d", 1]]


@story("writer", NOTES, "#/table/notes")
def the_smallest_change_of_a_row_is_a_conflict(page, site):
    long = "hex(zeroblob(3000))"
    steps = ["1.0", "0.1 + 0.2", "0.3", "'0.3'", "CAST('0.3' AS BLOB)", "x''", "''", "NULL", "'a' || char(0) || 'b'", "'a' || char(0) || 'c'",
             f"{long} || 'a'", f"{long} || 'b'"]
    cell(page, "mcdonald").click()
    page.locator("#field-text").fill("mine")
    for value in steps:
        site.node.execute([f"UPDATE notes SET more = {value} WHERE rowid = 2"])
        press(page, "Save")
        press(page, "Show the row as it is now")
        expect(page.get_by_role("alert")).to_have_count(0)
        expect(page.locator("dialog")).to_have_count(1)
        expect(page.locator("#field-text")).to_have_value("mine")
    site.node.execute(["UPDATE notes SET text = 'McDonald' WHERE rowid = 2"])
    press(page, "Save")
    expect(cell(page, "McDonald")).to_be_visible()
    press(page, "Show the row as it is now")
    expect(page.locator("#field-text")).to_have_value("McDonald")
    page.locator("#field-text").fill("mine")
    press(page, "Save")
    settled(page)
    assert site.node.query("SELECT text, length(more) FROM notes") == [["first", 1], ["mine", 6001]]


@story("admin", [f"CREATE TABLE wide ({', '.join(f'c{at}' for at in range(300))})", "INSERT INTO wide (c0) VALUES ('x')",
                 "CREATE VIEW seen AS SELECT c0, hex(zeroblob(3000)) AS long FROM wide", "CREATE VIRTUAL TABLE words USING fts5(word)",
                 "INSERT INTO words VALUES ('x')", "CREATE VIEW dice AS SELECT random(), * FROM seen",
                 "CREATE TABLE nul (k TEXT PRIMARY KEY, v, w) WITHOUT ROWID", "INSERT INTO nul VALUES (char(97, 0, 233), 'x', NULL)"], "#/table/wide")
def a_row_of_any_table_opens_whole(page, site):
    for table, column in (("wide", "c299"), ("words", "word"), ("nul", "w")):
        page.goto(f"{site.node.url}/console/#/table/{table}")
        expect(page.locator("h1")).to_have_text(table)
        cell(page, "x").click()
        page.locator(f"#field-{column}").fill("y")
        press(page, "Save")
        settled(page)
        assert site.node.query(f"SELECT {column} FROM {table}") == [["y"]]
    page.goto(f"{site.node.url}/console/#/table/seen")
    expect(page.locator("h1")).to_have_text("seen")
    cell(page, "x").click()
    expect(page.locator("#field-long")).to_have_value("0" * 6000)
    press(page, "Close")
    page.goto(f"{site.node.url}/console/#/table/dice")
    expect(page.locator("h1")).to_have_text("dice")
    cell(page, "x").click()
    expect(page.locator("#messages")).to_contain_text("A second reading does not give this row again.")


@story("writer", ["CREATE TABLE soft (v, del)", "INSERT INTO soft VALUES (5, 0), (6, 0), ('007', 0)", "CREATE TABLE log (v)",
                  "CREATE TRIGGER d BEFORE DELETE ON soft BEGIN UPDATE soft SET del = 1 WHERE rowid = old.rowid; SELECT RAISE(IGNORE); END",
                  "CREATE TRIGGER i BEFORE INSERT ON soft BEGIN INSERT INTO log SELECT new.v WHERE new.v > 0; SELECT RAISE(IGNORE); END"], "#/table/soft")
def a_text_stays_a_text_and_a_trigger_is_no_conflict(page, site):
    cell(page, "007").click()
    page.locator("#field-v").fill("008")
    press(page, "Save")
    expect(cell(page, "008")).to_be_visible()
    page.get_by_label("Select all rows").check()
    press(page, "Delete 3 rows")
    press(page, "Delete")
    expect(page.locator("#messages")).to_contain_text("Written, but a trigger")
    expect(cell(page, "1")).to_have_count(3)
    press(page, "New row")
    page.locator("#field-v").fill("0")
    press(page, "Add row")
    expect(page.get_by_role("alert")).to_contain_text("No row was changed")
    page.locator("#field-v").fill("9")
    press(page, "Add row")
    settled(page)
    assert site.node.query("SELECT * FROM soft, log") == [[5, 1, 9], [6, 1, 9], ["008", 1, 9]]


@story("reader", ["CREATE TABLE cu (code TEXT COLLATE NOCASE PRIMARY KEY, name)", "INSERT INTO cu VALUES ('3', 'Ada'), ('x', 'Bo'), ('y', 'Cy')",
                  "CREATE TABLE pair (a, b, name, PRIMARY KEY (b, a))", "INSERT INTO pair VALUES (1, 2, 'Di'), (2, 1, 'Ed'), (3, 1, 'Flo')",
                  "CREATE TABLE od (c REFERENCES CU, m, n, FOREIGN KEY (m, n) REFERENCES pair)", "INSERT INTO od VALUES ('3', 1, 2), ('X', 1, NULL)"])
def a_link_follows_the_real_key(page, site):
    for parent, at, name in (("cu", 0, "Ada"), ("pair", 0, "Ed"), ("cu", 1, "Bo")):
        page.goto(f"{site.node.url}/console/#/table/od")
        expect(page.get_by_role("link", name="Open in pair")).to_have_count(2)
        page.get_by_role("link", name=f"Open in {parent}").nth(at).click()
        expect(page.locator("td:last-child")).to_have_text([name])
    cell(page, "Bo").click()
    page.get_by_role("link", name="1 row in od (c)").click()
    expect(page.locator("td:first-child")).to_have_text(["X→"])


@story("writer", ["CREATE TABLE n (i)", "WITH c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c LIMIT 202) INSERT INTO n SELECT i FROM c"], "#/table/n")
def an_emptied_last_page_gives_way_to_the_one_before(page, site):
    for numbers in ("101–200", "201–202"):
        press(page, "Next page")
        expect(page.get_by_text(numbers)).to_be_visible()
    page.get_by_label("Select all rows").check()
    press(page, "Delete 2 rows")
    press(page, "Delete")
    expect(page.get_by_text("101–200")).to_be_visible()
    expect(page.get_by_role("button", name="Next page")).to_be_disabled()
    site.node.execute(["DELETE FROM n WHERE i <= 100"])
    press(page, "Previous page")
    expect(page.get_by_text("1–100", exact=True)).to_be_visible()
    expect(page.locator("td").first).to_have_text("101")


@story("writer", NOTES, "#/table/notes")
def a_click_beside_a_form_loses_nothing(page, site):
    cell(page, "mcdonald").click()
    page.locator("#field-text").hover()
    page.mouse.down()
    page.mouse.move(5, 5)
    page.mouse.up()
    expect(page.locator("dialog")).to_be_visible()
    page.mouse.click(5, 5)
    settled(page)
    press(page, "New row")
    page.locator("#field-text").fill("typed")
    page.mouse.click(5, 5)
    expect(page.locator("#field-text")).to_have_value("typed")


@story("reader", NOTES, "#/table/notes")
def a_reader_is_told_that_a_row_cannot_be_saved(page, site):
    cell(page, "first").click()
    expect(page.locator("dialog")).to_contain_text("This needs the permission execute.")
    expect(page.locator("#field-text")).not_to_be_editable()
    expect(page.locator("dialog button")).to_have_text(["Close"])
    press(page, "Close")
    expect(page.get_by_role("button", name="New row").or_(page.get_by_role("checkbox"))).to_have_count(0)


@story("writer", NOTES, nodes=3)
def an_edit_outlasts_a_change_of_leader(_, site):
    leader = site.leader()
    follower = next(node for node in site.nodes if node is not leader)
    with site.visit("writer", "#/table/notes", follower) as page:
        # The first leader commits the edit, and only the second can say so.
        cell(page, "first").click()
        page.locator("#field-text").fill("edited")

        def lose_with_the_leader(route):
            route.fetch()
            leader.kill()
            route.abort()

        page.route("**/db/request?*", lose_with_the_leader, times=1)
        press(page, "Save")
        expect(page.locator("#messages")).to_contain_text("Row saved.")
        expect(cell(page, "edited")).to_be_visible()
        assert not leader.is_running()
        leader.start()
        # A row is added while the others still take a dead node for their leader.
        second = site.leader()
    with site.visit("writer", "#/table/notes", leader if second is not leader else follower) as page:
        press(page, "New row")
        page.locator("#field-text").fill("added")
        second.kill()
        with losing(page):
            press(page, "Add row")
            expect(cell(page, "added")).to_be_visible()
    survivor = next(node for node in site.nodes if node.is_running())
    assert survivor.query("SELECT text FROM notes") == [["edited"], ["mcdonald"], ["added"]]
