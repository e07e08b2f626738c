"""A run is all or nothing, and each statement says what became of it."""
from kit import Site, double_click, losing, press, story
from playwright.sync_api import Page, expect
from pyscript import wait
from write_stories import ENDLESS

USERS = ["CREATE TABLE users (id INTEGER PRIMARY KEY, email TEXT, n INTEGER)", "INSERT INTO users VALUES (1, 'a', 0), (2, NULL, 0)",
         "CREATE TABLE posts (author REFERENCES users ON DELETE CASCADE)", "INSERT INTO posts VALUES (1)"]
ADD, BAD = "UPDATE users SET n = n + 100 WHERE id = 1", "INSERT INTO users (id) VALUES (1)"
STORED, UNDONE, SKIPPED = "1 row changed · stored", "rolled back", "not run"


def run(page: Page, sql: str) -> None:
    page.get_by_role("textbox", name="SQL").fill(sql)
    press(page.locator("main"), "Run")


def notes(page: Page) -> list[str]:
    """The note of each statement, without its time."""
    expect(page.locator(".results:not([aria-busy]) .result").first).to_be_visible()
    parts = (note.split(" · ") for note in page.locator(".result > header .note").all_inner_texts())
    return [" · ".join(part for part in note if not part.endswith((" µs", " ms", " s"))) for note in parts]


def total(site: Site) -> int:
    return int(site.node.query("SELECT sum(n) FROM users")[0][0])


@story(user="writer", sql=USERS, address="#/query", flags=["-strict-requests=false"])
def a_run_says_what_became_of_each_statement(page: Page, site: Site) -> None:
    for sql, shown, added in (
        (f"{ADD}; PRAGMA user_version = 9; {BAD}; {ADD}; SELECT 1", [UNDONE, UNDONE, "failed", SKIPPED, SKIPPED], 0),
        (f"BEGIN; {ADD}; COMMIT; {BAD}", ["Done", UNDONE, UNDONE, "failed"], 0),
        (f"BEGIN; {ADD}; ROLLBACK", ["Done", UNDONE, "Done"], 0),
        (f"{ADD}; BEGIN; {ADD}; SAVEPOINT s; {ADD}; ROLLBACK TO s; {ADD}; COMMIT; BEGIN; {ADD} RETURNING n; ROLLBACK; {ADD}",
         [STORED, "Done", STORED, "Done", UNDONE, "Done", STORED, "Done", "Done", "1 row · rolled back", "Done", STORED], 400),
        (f"BEGIN; SAVEPOINT s; {ADD}; RELEASE s; ROLLBACK", ["Done", "Done", UNDONE, "Done", "Done"], 0),
        ("INSERT OR FAIL INTO users VALUES (3, 'c', 5), (1, 'a', 5)", ["failed"], 0),
        (f"{ADD}; VACUUM", [UNDONE, "failed"], 0),
        ("VACUUM", ["stored"], 0),
        ("PRAGMA user_version = 5", ["stored"], 0),
    ):
        before = total(site)
        run(page, sql)
        assert (notes(page), total(site) - before) == (shown, added), (sql, notes(page), total(site) - before)
        expect(page.get_by_text("Nothing was stored.")).to_have_count(int("failed" in shown))
    assert site.node.query("PRAGMA user_version") == [[5]]
    run(page, f"PRAGMA defer_foreign_keys = 1; {ADD}; INSERT INTO posts VALUES (9)")
    expect(page.locator(".results > *")).to_contain_text(["Nothing was stored.", "FOREIGN KEY constraint failed"])
    assert notes(page) == [f"{UNDONE} · holds only for the writes of this run", UNDONE, UNDONE], notes(page)


@story(user="writer", sql=USERS, address="#/query")
def a_run_can_stop_at_its_first_error_and_that_choice_lasts(page: Page, site: Site) -> None:
    whole = page.get_by_label("All or nothing")
    expect(whole).to_be_checked()
    whole.uncheck()
    page.get_by_role("link", name="Data").click()
    expect(page.locator("h1")).to_have_text("Tables")
    page.go_back()
    expect(whole).not_to_be_checked()
    page.reload()
    expect(whole).not_to_be_checked()
    for sql, shown, added in (
        (f"{ADD}; SELECT 1; {BAD}; {ADD}; SELECT 1", [STORED, "1 row", "failed", SKIPPED, SKIPPED], 100),
        (f"{ADD}; BEGIN; {ADD}; {BAD}; COMMIT; {ADD}", [STORED, UNDONE, UNDONE, "failed", SKIPPED, SKIPPED], 100),
        (f"{ADD}; INSERT OR FAIL INTO users VALUES (3, 'c', 5), (1, 'a', 5)", [STORED, "failed"], 100),
        (f"BEGIN; {ADD}; ROLLBACK; {ADD}; VACUUM", ["Done", UNDONE, "Done", STORED, "stored"], 100),
    ):
        before = total(site)
        run(page, sql)
        assert (notes(page), total(site) - before) == (shown, added), (sql, notes(page), total(site) - before)
        expect(page.get_by_text("What was stored before stays.")).to_have_count(int("failed" in shown))
    run(page, "SELECT nope; SELECT 2")
    assert notes(page) == ["failed", SKIPPED], notes(page)
    with losing(page):
        run(page, f"{ADD}; {BAD}; {ADD}")
        assert (notes(page), total(site)) == ([STORED, "failed", SKIPPED], 500), notes(page)
    run(page, f"{ADD}; DELETE FROM posts WHERE {ENDLESS}; {ADD}")
    wait("the first statement is stored", lambda: page.wait_for_timeout(1) or site.node.query("SELECT sum(n) FROM users", level="none") == [[600]])
    press(page, "Stop")
    expect(page.locator(".results .remark")).to_have_text("Cancelled. What was stored before stays.")
    assert (notes(page), total(site)) == ([STORED, "failed", SKIPPED], 600), notes(page)
    whole.check()
    page.reload()
    run(page, f"{ADD}; {BAD}")
    assert (notes(page), total(site)) == ([UNDONE, "failed"], 600), notes(page)


@story(user="writer", sql=USERS, address="#/query")
def a_run_that_rebuilds_a_table_loses_no_row(page: Page, site: Site) -> None:
    for rule, last in (("NOT NULL", SKIPPED), ("", "stored")):
        run(page, f"""PRAGMA foreign_keys=OFF; CREATE TABLE new (id INTEGER PRIMARY KEY, email {rule}, n);
            INSERT INTO new SELECT * FROM users; DROP TABLE users; ALTER TABLE new RENAME TO users""")
        expect(page.locator("dialog li")).to_have_text(["users: 2 rows deleted with the table"])
        press(page.locator("dialog"), "Run")
        assert notes(page)[-1] == last, notes(page)
        assert site.node.query("SELECT count(*), (SELECT count(*) FROM posts) FROM users") == [[2, 1]]


@story(user="clerk", sql=USERS, address="#/query")
def a_run_of_a_role_says_what_was_rolled_back(page: Page, site: Site) -> None:
    run(page, f"BEGIN; {ADD}; ROLLBACK; {ADD}")
    assert notes(page) == ["Done", UNDONE, "Done", STORED], notes(page)
    assert total(site) == 100


@story(user="reader", sql=USERS, address="#/query")
def a_run_of_a_reader_stores_nothing(page: Page, site: Site) -> None:
    run(page, "PRAGMA table_info(users); SELECT 1")
    assert notes(page) == ["3 rows", "1 row"], notes(page)
    run(page, ADD)
    expect(page.get_by_text("Nothing was stored.")).to_be_visible()
    assert (notes(page), total(site)) == (["failed"], 0), notes(page)


@story(sql=USERS, address="#/query")
def a_run_happens_once(page: Page, site: Site) -> None:
    for count, pause_ms in enumerate((0, 120, 300), 1):
        page.get_by_role("textbox", name="SQL").fill(f"{ADD} -- {pause_ms}")
        double_click(page, page.locator("main button.main"), pause_ms)
        assert (notes(page), total(site)) == ([STORED], 100 * count), (pause_ms, notes(page))
    with losing(page) as keys:
        run(page, ADD)
        assert (notes(page), total(site)) == ([STORED], 400)
    assert len(keys) == 2 and keys[0] == keys[1], keys
    # The cluster keeps no answer of this size for a retry.
    with losing(page):
        run(page, f"{ADD} RETURNING hex(randomblob(100000))")
        expect(page.locator(".results")).to_contain_text("The outcome is unknown")
    assert total(site) == 500


@story(sql=USERS, address="#/query")
def a_run_offers_no_undo_without_backups(page: Page, site: Site) -> None:
    with page.expect_response("**/status?key=continuous_backups") as asked:
        run(page, ADD)
    asked.value.finished()
    expect(page.locator(".results")).to_contain_text("Log index")
    expect(page.locator(".results")).not_to_contain_text("undo")
