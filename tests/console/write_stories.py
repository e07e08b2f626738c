"""The stories about changing data safely: Stop, the question before a loss, and editing in the table. `stories.py` runs them."""
import concurrent.futures
import contextlib
import functools
import os
import re
from collections.abc import Callable, Iterator
from urllib.parse import quote

from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Browser, Locator, Page, Route, expect
from pycluster import Cluster, joining, numbered
from pynode import Node, login, users
from pyscript import wait

Story = Callable[[Browser, str, str], None]
STORIES: list[Story] = []
ENDLESS = "(WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n) > 0"
PETS = ["CREATE TABLE pets (name)", "INSERT INTO pets VALUES ('a'), ('b'), ('c')"]
SHOP = [
    "CREATE TABLE customers (id INTEGER PRIMARY KEY, name TEXT, boss REFERENCES customers ON DELETE CASCADE)",
    """CREATE TABLE orders (shop TEXT, number INTEGER, buyer REFERENCES Customers ON DELETE CASCADE ON UPDATE CASCADE,
       payer REFERENCES customers (id) ON DELETE CASCADE, PRIMARY KEY (shop, number)) WITHOUT ROWID""",
    'CREATE TABLE "order items" (shop, number, FOREIGN KEY (shop, number) REFERENCES orders ON DELETE CASCADE)',
    "CREATE TABLE reviews (author REFERENCES customers ON DELETE SET NULL)",
    "CREATE TABLE audit (what)",
    "CREATE TRIGGER noted AFTER DELETE ON orders BEGIN INSERT INTO audit VALUES (old.number); END",
    "INSERT INTO customers VALUES (1, 'Ada', NULL), (2, 'Bo', 1), (3, 'Cy', 2), (4, 'Di', NULL), (5, 'Ed', NULL)",
    "INSERT INTO orders VALUES ('x', 1, 1, 1), ('x', 2, 3, 4), ('y', 1, 4, NULL), ('y', 2, NULL, NULL)",
    """INSERT INTO "order items" VALUES ('x', 1), ('x', 1), ('x', 2), ('y', 1), ('y', 2)""",
    "INSERT INTO reviews VALUES (2), (4), (NULL)",
]


@contextlib.contextmanager
def visit(browser: Browser, node: Node) -> Iterator[Page]:
    problems: list[str] = []
    with browser.new_context() as context:
        page = context.new_page()
        page.on("pageerror", lambda error: problems.append(str(error)))
        page.goto(f"{node.url}/console/#/query")
        yield page
    assert problems == [], problems


def story(act: Callable[[Page, Node], None]) -> Story:
    """Each has a node of its own, which enforces foreign keys and has continuous backups."""
    @functools.wraps(act)
    def tell(browser: Browser, server: str, folder: str) -> None:
        data = os.path.join(folder, act.__name__)
        with Node(server, "serve", data, ["-fk", "-busy-poll", "0", "-auto-backup", f"file://{data}-backups"]) as node:
            node.execute(PETS + SHOP)
            with visit(browser, node) as page:
                act(page, node)

    STORIES.append(tell)
    return tell


def press(within: Page | Locator, label: str) -> None:
    within.get_by_role("button", name=label, exact=True).click()


def run(page: Page, sql: str) -> None:
    page.get_by_role("textbox", name="SQL").fill(sql)
    press(page.locator("main"), "Run")


def running(node: Node, state: str = "") -> list[dict[str, str]]:
    return [item for item in node.ask("/db/activity")["activity"] if state in item["state"] and "RECURSIVE" in item["sql"]]


def start(page: Page, node: Node, sql: str, state: str = "applying") -> None:
    run(page, sql)
    wait("the statement runs", lambda: page.wait_for_timeout(1) or running(node, state))


def pets(node: Node) -> str:
    return str(node.query("SELECT ifnull(group_concat(name, ''), '') FROM pets", level="strong")[0][0])


def asked(page: Page) -> list[str]:
    """The counts of the question, at the moment when it opens."""
    question = page.locator("dialog.small[open]")
    question.wait_for()
    return question.locator("li, .remark").all_inner_texts()


def open_table(page: Page, node: Node, address: str) -> None:
    page.goto(f"{node.url}/console/#/table/{address}")
    expect(page.locator("h1")).to_have_text(address.split("/")[0])


@story
def stop_cancels_a_write_and_says_what_stays(page: Page, node: Node) -> None:
    delete, insert, results = f"DELETE FROM pets WHERE {ENDLESS}", "INSERT INTO pets VALUES ('d')", page.locator(".results")
    nothing = "Cancelled. Nothing was changed."
    for sql in (
        delete,
        f"UPDATE pets SET name = 'x' WHERE {ENDLESS}",
        f"{insert}; {delete}; {insert}",
        f"BEGIN; {insert}; {delete}; COMMIT",
        f"SAVEPOINT a; SAVEPOINT b; {insert}; RELEASE b; {delete}; RELEASE a",
        f"BEGIN; {insert}; COMMIT; BEGIN; {insert}; {delete}; COMMIT",
    ):
        start(page, node, sql)
        press(page, "Stop")
        expect(results.locator(".remark")).to_have_text(nothing)
        expect(results.get_by_text("1 row changed")).to_have_count(0)
        expect(results.get_by_text("ferrolite undo")).to_have_count(0)
        assert pets(node) == "abc", sql
    start(page, node, f"SELECT {ENDLESS}", "reading")
    press(page, "Stop")
    expect(results).to_have_text(nothing)
    wait("the read ends", lambda: page.wait_for_timeout(1) or not running(node))


@story
def an_error_keeps_nothing_of_its_run(page: Page, node: Node) -> None:
    a, b, c = (f"INSERT INTO pets VALUES ('{name}')" for name in "abc")
    bad, results = "INTO customers (id) VALUES (1)", page.locator(".results:not([aria-busy])")
    for sql, left, shown in (
        (f"{a}; INSERT {bad}; {b}", "", "UNIQUE"),
        (f"BEGIN; {a}; INSERT {bad}; {b}; COMMIT;", "", "UNIQUE"),
        (f"{a}; begin; {b}; SELEC; {b}; end; BEGIN; {c} -- last\n; COMMIT", "", "syntax error"),
        (f"BEGIN; {a}; INSERT OR ROLLBACK {bad}; {b}; COMMIT; {c}", "", "UNIQUE"),
        (f"SAVEPOINT s; SAVEPOINT t; {a}; RELEASE t; SELECT nope; RELEASE s; {b}", "", "no such column"),
        (f"BEGIN; PRAGMA defer_foreign_keys = 1; {a}; INSERT INTO reviews VALUES (9); COMMIT; {b}", "", "FOREIGN KEY"),
        (f"BEGIN; {a}; SAVEPOINT s; {b} RETURNING 6 * 700; ROLLBACK TO s; CREATE TABLE x (y); COMMIT", "a", "4200"),
        (f"PRAGMA foreign_keys = 0; BEGIN; {a}; SELECT 6 * 800; PRAGMA foreign_keys = 1; COMMIT", "a", "4800"),
        ("BEGIN; PRAGMA user_version = 4; SELECT nope; COMMIT", "", "rolled back"),
        (f"{a}; CREATE INDEX i ON x (y); ALTER TABLE x ADD z", "a", "stored"),
    ):
        node.execute(["DELETE FROM pets"])
        run(page, sql)
        expect(results).to_contain_text(shown)
        assert pets(node) == left, (sql, results.inner_text())
        expect(results.get_by_text("1 row changed")).to_have_count(len(left))
        expect(results.get_by_text("ferrolite undo")).to_have_count(int(left != ""))
        expect(results).not_to_contain_text(re.compile("COMMIT is missing|no such savepoint|no transaction"))


@story
def stop_cancels_a_write_that_waits_for_the_lock(page: Page, node: Node) -> None:
    with concurrent.futures.ThreadPoolExecutor() as pool:
        pool.submit(node.call, "POST", "/db/transactions", ["DELETE FROM reviews", f"SELECT {ENDLESS}"])
        holder = wait("the lock is taken", lambda: running(node, "holding"))[0]
        try:
            start(page, node, "DELETE FROM pets WHERE name != 'RECURSIVE'", "waiting")
            press(page, "Stop")
            expect(page.get_by_text("Cancelled. Nothing was changed.")).to_be_visible()
        finally:
            node.call("DELETE", "/db/activity/" + holder["id"])
    assert pets(node) == "abc"


@story
def stop_outlasts_a_wait_and_a_visit_to_another_page(page: Page, node: Node) -> None:
    with concurrent.futures.ThreadPoolExecutor() as pool:
        pool.submit(node.call, "POST", "/db/execute", [f"DELETE FROM reviews WHERE {ENDLESS}"])
        other = wait("the other write runs", lambda: running(node, "applying"))[0]
        try:
            start(page, node, f"DELETE FROM pets WHERE {ENDLESS}", "waiting")
            page.get_by_role("textbox", name="SQL").press("Control+Enter")
            expect(page.get_by_text("A write is still running")).to_be_visible()
            page.get_by_role("link", name="Backups").click()
            expect(page.locator("h1")).to_have_text("Backups")
            page.get_by_role("link", name="Query").click()
            press(page, "Stop")
            expect(page.get_by_text("Not stopped yet")).to_be_visible()
            page.get_by_role("link", name="Backups").click()
            expect(page.locator("h1")).to_have_text("Backups")
        finally:
            node.call("DELETE", "/db/activity/" + other["id"])
    expect(page.locator("#messages")).to_have_text("Cancelled. Nothing was changed.")
    assert pets(node) == "abc" and page.url.endswith("#/backups")


@story
def stop_says_when_it_is_too_late_or_does_not_know(page: Page, node: Node) -> None:
    held: list[Route] = []
    page.route("**/db/request?*", lambda route: held.append(route))
    for name, outcome in (("a", "it had already been committed"), ("b", "The outcome is unknown"), ("c", "The outcome is unknown")):
        run(page, f"DELETE FROM pets WHERE name = '{name}'")
        wait("the request is sent", lambda: page.wait_for_timeout(1) or held)
        route = held.pop()
        answer = route.fetch()
        press(page, "Stop")
        if name == "a":
            route.fulfill(response=answer)
        elif name == "b":
            route.abort()
        else:
            press(page, "Give up waiting")
        expect(page.locator(".results")).to_contain_text(outcome)
    route.abort()


def stop_works_through_a_follower_and_needs_no_permission(browser: Browser, server: str, folder: str) -> None:
    everybody = {"username": "*", "perms": ["ui", "ready", "status", "join", "query", "execute"]}
    flags = users(os.path.join(folder, "stop.json"), [everybody, {"username": "ada", "password": "secret", "perms": ["all"]}])
    os.mkdir(os.path.join(folder, "stop"))
    leader, follower = nodes = joining(numbered(server, os.path.join(folder, "stop"), 2, flags))
    leader.headers = login("ada")
    with Cluster(nodes), visit(browser, follower) as page:
        leader.execute(PETS)
        assert follower.call("GET", "/db/activity")[0] == 401
        start(page, leader, f"DELETE FROM pets WHERE {ENDLESS}")
        press(page, "Stop")
        expect(page.get_by_text("Cancelled. Nothing was changed.")).to_be_visible()
        assert pets(leader) == "abc"


STORIES.append(stop_works_through_a_follower_and_needs_no_permission)


@story
def a_statement_that_destroys_data_shows_its_counts_first(page: Page, node: Node) -> None:
    cascades = ["orders: 3 rows deleted by a foreign key", "reviews: 2 rows changed by a foreign key",
                "order items: 4 rows deleted by a foreign key", "Triggers on orders may change more rows."]
    for sql, counts in (
        ("DELETE FROM customers", ["customers: 5 rows deleted", *cascades]),
        ("drop table if exists main.[CUSTOMERS]", ["customers: 5 rows deleted with the table"]),
        ("PRAGMA foreign_keys = OFF; DELETE FROM customers -- WHERE id = 1", ["customers: 5 rows deleted"]),
        ("UPDATE OR IGNORE customers SET name = (SELECT id WHERE 1) || id", ["customers: 5 rows changed"]),
        ("UPDATE orders SET (buyer, number) = (1, number + 9)",
         ["orders: 4 rows changed", "order items: up to 5 rows left without a parent, which the foreign key refuses"]),
        ('SELECT 1; WITH a AS (SELECT 1 WHERE 1) DELETE FROM "order items"; ALTER TABLE pets DROP name; DROP TRIGGER noted',
         ["order items: 5 rows deleted", "pets: 3 rows changed", "noted: the trigger is dropped, and no rows change"]),
        ("ALTER TABLE pets RENAME TO old; DROP TABLE old", ["old: not counted, because there is no such table now"]),
    ):
        before = node.applied()
        run(page, sql)
        assert asked(page) == counts, (sql, asked(page))
        press(page, "Cancel")
        expect(page.locator("dialog, .results[aria-busy]")).to_have_count(0)
        assert node.applied() == before, sql
    run(page, "DELETE FROM customers")
    asked(page)
    assert Axe().run(page).violations_count == 0
    with page.expect_response("**/db/request?*") as answer:
        press(page.locator("dialog"), "Run")
    expect(page.locator(".results")).to_contain_text(f"ferrolite undo SOURCE {answer.value.json()['raft_index']}")
    assert node.query('SELECT (SELECT count(*) FROM orders), count(*) FROM "order items"') == [[1, 1]]


@story
def a_button_that_destroys_data_shows_its_counts_first(page: Page, node: Node) -> None:
    backup = node.call("GET", "/db/backup")[1]
    open_table(page, node, "orders/structure")
    press(page, "Delete this table")
    assert asked(page) == ["orders: 4 rows deleted with the table", "order items: 5 rows deleted by a foreign key"], asked(page)
    press(page, "Delete")
    expect(page.locator("#messages")).to_contain_text(re.compile(r"orders deleted\..*ferrolite undo SOURCE \d+"))
    for name, content, line, label in (("clean.sql", b"DELETE FROM pets;", "pets: 3 rows deleted", "Run"),
                                       ("b.sqlite", backup, "customers: 5 rows replaced", "Replace everything")):
        page.get_by_role("link", name="Backups").click()
        expect(page.locator("h1")).to_have_text("Backups")
        page.locator(".page input[type=file]").set_input_files({"name": name, "mimeType": "", "buffer": content})
        assert line in asked(page), asked(page)
        press(page, label)
        expect(page.locator("h1")).to_have_text("Tables")
        assert pets(node) == ("" if label == "Run" else "abc")


@story
def a_large_cascade_without_an_index_is_counted(page: Page, node: Node) -> None:
    numbers = "WITH RECURSIVE n(i) AS (SELECT 10 UNION ALL SELECT i + 1 FROM n LIMIT 30000)"
    node.execute([f"{numbers} INSERT INTO customers(id) SELECT i FROM n", f"{numbers} INSERT INTO reviews SELECT i FROM n"])
    run(page, "DELETE FROM customers")
    assert "reviews: 30,002 rows changed by a foreign key" in asked(page), asked(page)


@story
def several_rows_are_selected_and_deleted(page: Page, node: Node) -> None:
    open_table(page, node, "customers")
    page.get_by_label("Select all rows").check()
    expect(page.get_by_role("button", name="Delete 5 rows")).to_be_visible()
    page.get_by_label("Select all rows").uncheck()
    page.get_by_label("Select row 3").click()
    page.get_by_label("Select row 5").click(modifiers=["Shift"])
    expect(page.get_by_role("button", name="Delete 3 rows")).to_be_visible()
    for row in (1, 2, 3):
        page.locator("tbody tr").nth(row).press("Space")
    press(page, "Delete 2 rows")
    # Bo takes Cy along, and Cy an order.
    assert asked(page)[:4] == ["customers: 3 rows deleted", "orders: 1 row deleted by a foreign key", "reviews: 1 row changed by a foreign key",
                               "order items: 1 row deleted by a foreign key"], asked(page)
    press(page, "Delete")
    expect(page.locator(".title .note")).to_have_text("2 rows")
    expect(page.locator("#messages")).to_contain_text("ferrolite undo SOURCE")
    assert node.query("SELECT name FROM customers") == [["Ada"], ["Di"]]


@story
def a_cell_is_edited_in_place(page: Page, node: Node) -> None:
    node.execute(["CREATE TABLE t (id INTEGER PRIMARY KEY, n INTEGER, word, long)", "INSERT INTO t VALUES (1, 5, 'one', hex(zeroblob(2000)))"])
    open_table(page, node, "t")
    cell, field = page.locator("tbody td"), page.locator("td textarea")
    cell.nth(1).dblclick()
    expect(field).to_be_focused()
    assert Axe().run(page).violations_count == 0
    page.keyboard.type("9223372036854775807")
    page.keyboard.press("Enter")
    expect(page.locator("#messages")).to_contain_text("ferrolite undo SOURCE")
    expect(cell.nth(1)).to_have_text("9223372036854775807")
    expect(cell.nth(1)).to_be_focused()
    expect(page.locator("dialog")).to_have_count(0)
    page.keyboard.press("ArrowRight")
    page.keyboard.press("Enter")
    page.keyboard.type("mine")
    node.execute(["UPDATE t SET word = 'other'"])
    page.keyboard.press("Enter")
    expect(page.get_by_text("Someone else has changed this row")).to_be_visible()
    page.keyboard.press("Escape")
    expect(cell.nth(2)).to_have_text("other")
    # The table has only the start of this value.
    page.keyboard.press("ArrowRight")
    page.keyboard.press("F2")
    expect(field).to_have_value("0" * 4000)
    page.keyboard.press("Control+End")
    page.keyboard.type("1")
    page.keyboard.press("Enter")
    expect(field).to_have_count(0)
    assert node.query("SELECT n, word, long FROM t") == [[9223372036854775807, "other", "0" * 4000 + "1"]]
    expect(page.locator(".rows[aria-busy]")).to_have_count(0)
    cell.nth(2).click()
    expect(page.locator("#field-word")).to_be_focused()


@story
def a_row_leads_to_the_rows_that_reference_it(page: Page, node: Node) -> None:
    open_table(page, node, "customers")
    page.get_by_text("Ada").click()
    expect(page.locator("dialog a")).to_have_count(4)
    page.get_by_role("link", name="1 row in orders (buyer)").click()
    expect(page.locator("h1")).to_have_text("orders")
    page.locator("tbody tr").press("Enter")
    page.get_by_role("link", name="2 rows in order items (shop, number)").click()
    expect(page.locator("h1")).to_have_text("order items")
    expect(page.locator("tbody tr")).to_have_count(2)


@story
def a_named_parameter_gets_a_field(page: Page, node: Node) -> None:
    sql = "SELECT quote(:where), ':no' /* :nor */ WHERE :where IS :where"
    page.goto(f"{node.url}/console/#/query?run=&sql={quote(sql)}")
    expect(page.locator(".parameters label")).to_have_text([":where"])
    for typed, bound in (("9223372036854775807", None), ("1.0", None), ("NULL", None), ("'5'", None), ("007", "'007'"),
                         ("99999999999999999999", "'99999999999999999999'"), ("it's \" --", "'it''s \" --'")):
        page.get_by_label(":where").fill(typed)
        page.get_by_label(":where").press("Enter")
        expect(page.locator(".result td").first).to_have_text(bound or typed)
    page.get_by_role("textbox", name="SQL").fill("DELETE FROM pets WHERE name = :name")
    page.get_by_label(":name").fill("b")
    with page.expect_request("**/db/request?*") as sent:
        press(page, "Run")
    assert sent.value.post_data_json == [["DELETE FROM pets WHERE name = :name", {"name": "b"}]]
    expect(page.get_by_text("1 row changed")).to_be_visible()
    press(page, "Plan")
    expect(page.locator(".plan .step")).to_be_visible()


@story
def an_import_shows_first_what_it_changes(page: Page, node: Node) -> None:
    node.execute(["CREATE TABLE sums (tags TEXT, amount REAL)"])
    dump = ("-- PostgreSQL database dump\nCREATE TABLE public.sums (tags text[], amount numeric);\nCOPY public.sums (tags, amount) FROM stdin;\n"
            "{a}\t0.12345678901234567891\n\\.\n-- PostgreSQL database dump complete\n")
    for name, content, first in (("a.csv", "name,age\n ada ,1\nbo,NA\ncy,3\n", "NA means no value"), ("a.sql", dump, "loses digits")):
        page.goto(f"{node.url}/console/#/")
        page.locator("input[type=file]").first.set_input_files({"name": name, "mimeType": "", "buffer": content.encode()})
        expect(page.locator("dialog .question, dialog .remark").nth(1)).to_be_visible()
        expect(page.locator("dialog .question, dialog .remark").first).to_contain_text(first)
        press(page, "Cancel")
