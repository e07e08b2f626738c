"""A page claims only what it knows, and each form of backup that it offers can be restored there."""
import json
import os
import re
import shutil
from pathlib import Path

from kit import STORIES, Site, losing, press, story
from playwright.sync_api import expect
from pynode import ERRORS
from pyscript import wait

SHOP = ["CREATE TABLE parent (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT)", "CREATE TABLE child (parent REFERENCES parent ON DELETE CASCADE)",
        "CREATE VIEW names AS SELECT name FROM parent", "CREATE VIRTUAL TABLE words USING fts5(text)", "CREATE INDEX by_parent ON child (parent)",
        "INSERT INTO parent VALUES (1, 'one'), (2, 'two')", "INSERT INTO child VALUES (1), (2)", "INSERT INTO words VALUES ('hello')"]
LOADS = re.compile("/db/load")


def content_of(site):
    return sorted(site.node.call("GET", "/db/backup?fmt=sql")[1].splitlines())


def restore(page, name, content):
    page.get_by_role("link", name="Backups").click()
    expect(page.locator("h1")).to_have_text("Backups")
    page.locator("main input[type=file]").set_input_files({"name": name, "mimeType": "", "buffer": content})
    press(page, "Replace everything")


@story("admin", SHOP)
def each_form_of_backup_is_restored(page, site):
    before = content_of(site)
    for form in ("Download a backup", "SQLite file, compressed", "SQL text"):
        page.get_by_role("link", name="Backups").click()
        if form != "Download a backup":
            page.get_by_text("Other forms").click()
        with page.expect_download() as saved:
            press(page, form)
        site.node.execute(["DELETE FROM parent WHERE id = 1", "INSERT INTO parent VALUES (9, 'nine')", "DELETE FROM words",
                           'CREATE TABLE "later one" (a REFERENCES parent)', 'INSERT INTO "later one" VALUES (9)', "PRAGMA user_version = 3"])
        restore(page, saved.value.suggested_filename, Path(saved.value.path()).read_bytes())
        expect(page.get_by_text("3 tables, 1 view", exact=True)).to_be_visible()
        assert content_of(site) == before, form
        assert site.node.query("SELECT text FROM words('hello')") == [["hello"]], form


@story("admin", SHOP)
def a_damaged_backup_replaces_nothing(page, site):
    text, file = (site.node.call("GET", "/db/backup" + form)[1] for form in ("?fmt=sql", ""))
    site.node.execute(["INSERT INTO parent VALUES (9, 'nine')"])
    before = content_of(site)
    for name, content in (("cut.sql", text[:text.index(b"CREATE TABLE parent")]), ("wrong.sql", text.replace(b"COMMIT;", b"nonsense; COMMIT;")),
                          ("cut.sqlite", file[:5000])):
        restore(page, name, content)
        expect(page.locator("dialog").get_by_role("alert")).not_to_contain_text("unknown")
        press(page, "Close")
        assert content_of(site) == before, name


@story("admin", SHOP)
def a_restore_leaves_no_table_that_was_made_meanwhile(page, site):
    def write_first(route):
        site.node.execute(["ALTER TABLE child RENAME TO renamed", "DROP INDEX by_parent"])
        contents.append(content_of(site))
        route.fallback()

    backup, contents = site.node.call("GET", "/db/backup?fmt=sql")[1], [content_of(site)]
    page.route(LOADS, write_first, times=1)
    restore(page, "b.sql", backup)
    expect(page.locator("dialog").get_by_role("alert")).to_contain_text("a table was made meanwhile, so nothing was restored")
    assert content_of(site) == contents[1]
    press(page, "Close")
    restore(page, "b.sql", backup)
    expect(page.get_by_text("The backup is restored.")).to_be_visible()
    assert content_of(site) == contents[0]


@story("admin", SHOP)
def a_restore_whose_response_is_lost_runs_once(page, site):
    def lose_and_write(route):
        route.fetch()
        site.node.execute(["INSERT INTO parent (name) VALUES ('after')"])
        route.abort("connectionreset")

    for name, form in (("b.sql", "?fmt=sql"), ("b.sqlite", "")):
        backup = site.node.call("GET", "/db/backup" + form)[1]
        page.route(LOADS, lose_and_write, times=1)
        restore(page, name, backup)
        expect(page.locator("h1")).to_have_text("Tables")
        assert site.node.query("SELECT count(*) FROM parent WHERE name = 'after'") == [[1]], name
        site.node.execute(["DELETE FROM parent WHERE name = 'after'"])
    site.node.execute(["CREATE TABLE later (a)"])
    with losing(page, float("inf"), LOADS):
        restore(page, "b.sqlite", backup)
        expect(page.locator("dialog").get_by_role("alert")).to_contain_text("The outcome is unknown", timeout=60000)
    expect(page.locator("#tables a span")).to_have_text(["child", "names", "parent", "words"])


@story("admin", nodes=3)
def a_lag_is_unknown_without_a_leader(page, site):
    page.get_by_role("link", name="Cluster").click()
    expect(page.get_by_text("up to date")).to_have_count(2)
    lagging = site.node
    lagging.kill()
    other = site.nodes[1]
    wait("the others store a write", lambda: other.execute(["CREATE TABLE IF NOT EXISTS missed (a)"]), despite=ERRORS)
    for node in site.nodes[1:]:
        node.kill()
    lagging.launch()
    wait("the node serves again", lambda: lagging.query("SELECT count(*) FROM sqlite_schema WHERE name = 'missed'", level="none") == [[0]], despite=ERRORS)
    page.reload()
    expect(page.get_by_text("There is no leader")).to_be_visible()
    expect(page.locator(".node", has_text="this node")).to_contain_text("lag unknown")
    expect(page.locator(".node.up")).to_have_count(0)


def a_failing_backup_is_seen_without_a_reload(browser, server, folder):
    place, settings = Path(folder, "destination"), Path(folder, "destination.json")
    place.mkdir()
    settings.write_text(json.dumps({"version": 1, "type": "file", "interval": "1s", "sub": {"dir": str(place), "name": "app.sqlite.gz"}}))
    with Site(browser, server, os.path.join(folder, "failing"), flags=["-auto-backup", str(settings)]) as site, site.visit("admin", "#/backups") as page:
        site.node.execute(["CREATE TABLE t (a)"])
        card = page.locator(".card", has_text="Automatic backups")
        expect(card.locator(".value")).to_have_text("just now")
        expect(card.locator(".problem")).to_have_count(0)
        with site.node.paused():
            shutil.rmtree(place)
            place.write_text("no folder")
        site.node.execute(["INSERT INTO t VALUES (1)"])
        expect(card.locator(".problem")).to_be_visible()


STORIES.append(a_failing_backup_is_seen_without_a_reload)
