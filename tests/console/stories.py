"""Stories of people who use the console, one for each feature. `run.py` starts them.

Each story gets a new page of a browser. It fails if something is not there within some seconds, and also if the browser reports an
error.
"""
import concurrent.futures
import glob
import gzip
import http.server
import importlib
import io
import json
import math
import os
import re
import statistics
import sys
import tempfile
import threading
import time
import zipfile
from urllib.parse import quote

from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Page, expect, sync_playwright

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(os.path.dirname(HERE), "support"))
import edge_stories  # noqa: E402
import kit  # noqa: E402
import write_stories  # noqa: E402
from pycluster import Cluster, electing  # noqa: E402
from pynode import Node, free_port, login  # noqa: E402

WAIT_MS = 20000
# The work of a load, relative to a page without scripts that only lists the tables. It is about 0.8.
LOAD_WORK_MAX = 1.25
LOAD_BYTES_MAX = 150000
TABLES, ROWS = 1000, 1000000
STORIES = []


def story(act):
    STORIES.append(act)
    return act


def table(page, text):
    """Opens a table from the list."""
    page.locator("#tables a", has_text=re.compile("^" + re.escape(text))).click()
    expect(page.locator("h1")).to_have_text(text)


def cells(page, row):
    """The texts of a row, counted from 1."""
    return page.locator(".grid tbody tr").nth(row - 1).locator("td").all_inner_texts()


def wait_for(page, condition):
    """Playwright's own way to wait needs `eval`, which the page forbids."""
    end = time.monotonic() + WAIT_MS / 1000
    while not page.evaluate(condition):
        assert time.monotonic() < end, condition
        page.wait_for_timeout(20)


def write(page, sql):
    """Puts a text into the editor."""
    page.get_by_role("textbox", name="SQL").fill(sql)


def download(page, act):
    """The bytes of the file that `act` makes the browser save."""
    with page.expect_download() as found:
        act()
    with open(found.value.path(), "rb") as file:
        return file.read()


@story
def an_empty_database_says_how_to_begin(page, node):
    expect(page.get_by_text("This database is empty")).to_be_visible()
    page.get_by_role("button", name="Create an example").click()
    expect(page.locator("h1")).to_have_text("planets")
    expect(page.get_by_text("8 rows")).to_be_visible()
    assert cells(page, 3) == ["3", "Earth", "1", "6371.0"]


@story
def rows_are_sorted_filtered_and_turned(page, node):
    node.client().execute(["CREATE TABLE numbers (id INTEGER PRIMARY KEY, half INTEGER, word TEXT)", """WITH RECURSIVE n(i) AS
        (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 350) INSERT INTO numbers SELECT i, iif(i % 10 = 0, NULL, i / 2), 'w' || i FROM n"""])
    page.reload()
    table(page, "numbers")
    expect(page.get_by_text("1–100")).to_be_visible()
    page.get_by_role("button", name="Next page").click()
    expect(page.get_by_text("101–200")).to_be_visible()
    assert cells(page, 1)[0] == "101"
    # Sorted by a column with equal values and NULL, each row is on exactly one page, in both directions.
    for clicks in (1, 2):
        page.get_by_role("button", name="half", exact=True).click()
        expect(page.locator("th[aria-sort=%s]" % ("ascending", "descending")[clicks - 1])).to_be_visible()
        seen = page.locator("td:first-child").all_inner_texts()
        for numbers in ("101–200", "201–300", "301–350"):
            page.get_by_role("button", name="Next page").click()
            expect(page.get_by_text(numbers)).to_be_visible()
            seen += page.locator("td:first-child").all_inner_texts()
        assert len(seen) == len(set(seen)) == 350, (clicks, len(seen), len(set(seen)))
        back = page.locator("td:first-child").all_inner_texts()
        for numbers in ("201–300", "101–200", "1–100"):
            page.get_by_role("button", name="Previous page").click()
            expect(page.get_by_text(numbers, exact=True)).to_be_visible()
            back = page.locator("td:first-child").all_inner_texts() + back
        assert back == seen, clicks
        page.get_by_role("button", name="Last page").click()
        expect(page.get_by_text("251–350")).to_be_visible()
        assert page.locator("td:first-child").all_inner_texts() == seen[-100:]
        page.get_by_role("button", name="First page").click()
        expect(page.get_by_text("1–100", exact=True)).to_be_visible()
    page.get_by_label("Column").select_option("word")
    page.get_by_label("Value").fill("W34")
    page.get_by_role("button", name="Filter").click()
    expect(page.get_by_text("11 rows")).to_be_visible()
    # The address leads to the same rows.
    page.reload()
    expect(page.get_by_text("word contains W34")).to_be_visible()
    expect(page.get_by_text("11 rows")).to_be_visible()
    page.get_by_role("button", name=re.compile("^Remove the filter")).click()
    expect(page.get_by_text("350 rows")).to_be_visible()


EXACT = ["9223372036854775807", "-9007199254740993", "1.0", "NULL", "empty", "00FF10 3 B", "<img src=x onerror=alert(1)>", "2004-02-30"]


@story
def every_value_is_shown_as_it_is(page, node):
    node.client().execute(["CREATE TABLE exact (id INTEGER PRIMARY KEY, a, b, c, d, e, f, g, h DATE)", """INSERT INTO exact VALUES
        (1, 9223372036854775807, -9007199254740993, 1.0, NULL, '', x'00FF10', '<img src=x onerror=alert(1)>', '2004-02-30')"""])
    page.reload()
    table(page, "exact")
    assert cells(page, 1) == ["1"] + EXACT, cells(page, 1)
    # Of a long value, the list has only the start.
    node.client().execute(["CREATE TABLE pictures (data BLOB)", "INSERT INTO pictures VALUES (zeroblob(3000000))"])
    page.reload()
    table(page, "pictures")
    expect(page.locator("td.blob")).to_contain_text("3.0 MB")
    page.get_by_role("link", name="Query").click()
    write(page, "SELECT a, b, c, d, e, f, g, h FROM exact")
    page.get_by_role("button", name="Run").click()
    expect(page.get_by_text("1 row", exact=False).first).to_be_visible()
    assert cells(page, 1) == EXACT, cells(page, 1)


@story
def a_row_is_added_changed_and_deleted(page, node):
    node.client().execute(["CREATE TABLE pets (name TEXT NOT NULL, age INTEGER, note, PRIMARY KEY (name, age)) WITHOUT ROWID"])
    page.reload()
    table(page, "pets")
    page.get_by_role("button", name="New row").first.click()
    page.locator("#field-name").fill("it's fiona")
    page.locator("#field-age").fill("9223372036854775807")
    page.get_by_role("button", name="Add row").click()
    page.get_by_text("it's fiona").click()
    page.locator("#field-note").fill("<b>1</b>")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_text("<b>1</b>")).to_be_visible()
    assert node.client().query("SELECT name, age, typeof(note) FROM pets") == [["it's fiona", 9223372036854775807, "text"]]
    # A text field shows line ends of Windows, and cannot hold them.
    node.client().execute(["UPDATE pets SET note = 'one' || char(13, 10) || 'two'"])
    page.reload()
    for field, value in (("age", "8"), ("note", "one\nTwo")):
        page.get_by_text("it's fiona").click()
        page.locator("#field-" + field).fill(value)
        page.get_by_role("button", name="Save").click()
        expect(page.locator("dialog, .rows[aria-busy]")).to_have_count(0)
        assert node.client().query("SELECT age, lower(note) FROM pets") == [[8, "one\r\ntwo"]], field
    # Somebody else changes the row meanwhile.
    page.get_by_text("it's fiona").click()
    page.locator("#field-note").fill("mine")
    node.client().execute(["UPDATE pets SET note = 'other'"])
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_text("Someone else has changed this row")).to_be_visible()
    page.get_by_role("button", name="Show the row as it is now").click()
    page.get_by_role("button", name="Delete row").click()
    page.get_by_role("button", name="Delete", exact=True).click()
    expect(page.get_by_text("No rows yet")).to_be_visible()
    assert node.client().query("SELECT count(*) FROM pets") == [[0]]


@story
def a_relation_leads_to_the_other_table(page, node):
    node.client().execute(["CREATE TABLE author (id INTEGER PRIMARY KEY, name TEXT)", "INSERT INTO author VALUES (7, 'Ursula')",
                           "CREATE TABLE book (title TEXT, author INTEGER REFERENCES author (id) ON DELETE CASCADE)",
                           "CREATE INDEX by_author ON book (author)", "INSERT INTO book VALUES ('The Dispossessed', 7)"])
    page.reload()
    table(page, "book")
    page.get_by_role("link", name="Structure").click()
    for text in ("by_author", "refers to", "on delete cascade"):
        expect(page.get_by_text(text).first).to_be_visible()
    page.get_by_role("link", name="Rows").click()
    page.get_by_role("link", name="Open in author").click()
    expect(page.get_by_text("Ursula")).to_be_visible()
    page.get_by_role("link", name="Structure").click()
    expect(page.get_by_text("is referred to by")).to_be_visible()


@story
def the_editor_completes_and_runs(page, node):
    page.get_by_role("link", name="Query").click()
    text = page.get_by_role("textbox", name="SQL")
    # A search that rereads the blob at each digit would block the page for minutes.
    text.fill(f"select x'{'ab' * 300_000}' from pla")
    text.press("n")
    expect(page.get_by_role("option", name="planets")).to_be_visible()
    text.fill("")
    text.press_sequentially("select p.rad")
    text.press_sequentially("ius_km from plan")
    expect(page.get_by_role("option", name="planets")).to_be_visible()
    text.press("Tab")
    text.press_sequentially(" p where p.moo")
    expect(page.get_by_role("option", name="moons")).to_be_visible()
    text.press("Tab")
    text.press_sequentially(" = 1; select 'two'; select nope;")
    assert text.input_value() == "select p.radius_km from planets p where p.moons = 1; select 'two'; select nope;", text.input_value()
    expect(page.locator(".editor .keyword").first).to_have_text("select")
    text.press("Control+Enter")
    expect(page.locator(".result")).to_have_count(3)
    expect(page.locator(".result").nth(0)).to_contain_text("6371.0")
    expect(page.locator(".result").nth(1)).to_contain_text("two")
    expect(page.locator(".result").nth(2)).to_contain_text("no such column: nope")
    page.get_by_role("button", name="History").click()
    page.get_by_label("Search the history").fill("radius")
    expect(page.locator("dialog .history li")).to_have_count(1)
    page.keyboard.press("Escape")  # Empties the field.
    page.keyboard.press("Escape")
    expect(page.locator("dialog")).to_have_count(0)


@story
def a_write_runs_only_when_somebody_says_so(page, node):
    link = "#/query?" + "sql=INSERT+INTO+planets(name)+VALUES('X')+RETURNING+*&run="
    page.goto(page.url.split("#")[0] + link)
    expect(page.get_by_text("attempt to change database via query operation")).to_be_visible()
    assert node.client().query("SELECT count(*) FROM planets") == [[8]]
    page.get_by_role("button", name="Run").click()
    expect(page.get_by_text("1 row", exact=False).first).to_be_visible()
    write(page, "DELETE FROM planets WHERE name = 'X'")
    page.get_by_role("button", name="Run").click()
    expect(page.get_by_text("1 row changed")).to_be_visible()


@story
def a_result_that_is_too_large_ends_with_a_reason(page, node):
    page.get_by_role("link", name="Query").click()
    endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT i, printf('%01000d', i) FROM n LIMIT 9000000000"
    write(page, endless)
    page.get_by_role("button", name="Run").click()
    expect(page.get_by_text("too large to show")).to_be_visible()
    # The node notices that nobody reads on.
    end = time.monotonic() + WAIT_MS / 1000
    while node.client().call("GET", "/status?key=store.sqlite3.conn_pool_stats.ro.in_use")[1].strip() != b"0":
        assert time.monotonic() < end, "the query goes on"
        page.wait_for_timeout(20)
    write(page, "SELECT zeroblob(20000000)")
    page.get_by_role("button", name="Run").click()
    expect(page.get_by_text("too big. The fixed limits are 16 MiB")).to_be_visible()


@story
def what_ends_with_a_run_says_so(page: Page, node: Node) -> None:
    page.get_by_role("link", name="Query").click()
    write(page, "PRAGMA foreign_keys = ON; SELECT last_insert_rowid()")
    page.get_by_role("button", name="Run").click()
    expect(page.get_by_text("holds only for the writes of this run")).to_be_visible()
    expect(page.get_by_text("last_insert_rowid() sees only")).to_be_visible()


@story
def a_plan_is_a_tree(page, node):
    page.get_by_role("link", name="Query").click()
    write(page, "SELECT * FROM planets WHERE id IN (SELECT moons FROM planets) ORDER BY name")
    page.get_by_role("button", name="Plan").click()
    expect(page.get_by_text("goes straight to the rows")).to_be_visible()
    expect(page.locator(".plan ul .step").first).to_be_visible()


@story
def a_result_and_a_table_are_drawn(page, node):
    page.get_by_role("link", name="Query").click()
    write(page, "SELECT name, moons FROM planets")
    page.get_by_role("button", name="Run").click()
    page.get_by_role("button", name="Chart").click()
    expect(page.locator(".bars tr")).to_have_count(8)
    table(page, "numbers")
    page.get_by_role("link", name="Chart").click()
    page.get_by_label("What to show").select_option("average")
    page.get_by_label("Of which column").select_option("id")
    page.get_by_label("By which column").select_option("half")
    expect(page.locator(".plot path.line")).to_be_visible()
    page.reload()
    expect(page.locator(".plot path.line")).to_be_visible()


@story
def a_result_is_exported(page, node):
    table(page, "exact")
    page.get_by_text("Export", exact=True).click()
    text = download(page, lambda: page.get_by_role("button", name="CSV").click()).decode()
    assert text == ("id,a,b,c,d,e,f,g,h\r\n1,9223372036854775807,-9007199254740993,1.0,,\"\",00FF10,"
                    "<img src=x onerror=alert(1)>,2004-02-30\r\n"), text
    page.get_by_text("Export", exact=True).click()
    text = download(page, lambda: page.get_by_role("button", name="JSON").click()).decode()
    row = json.loads(text)[0]
    assert (row["a"], row["b"], row["d"], row["e"]) == (9223372036854775807, -9007199254740993, None, ""), text
    # More rows than one answer can have.
    page.get_by_role("link", name="Query").click()
    write(page, "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 50001) SELECT i FROM n -- all\n;")
    page.get_by_role("button", name="Run").click()
    expect(page.get_by_text("the first 1,000 rows")).to_be_visible()
    page.get_by_text("Export", exact=True).click()
    lines = download(page, lambda: page.get_by_role("button", name="All rows as CSV").click()).split()
    assert (len(lines), lines[1], lines[-1]) == (50002, b"1", b"50001")


@story
def an_export_has_all_rows_while_others_write(page, node):
    node.client().execute(["CREATE TABLE busy (id INTEGER PRIMARY KEY, word TEXT)", """WITH RECURSIVE n(i) AS
        (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 50000) INSERT INTO busy SELECT i, '],["' || i FROM n"""])
    page.reload()
    table(page, "busy")
    expect(page.get_by_text("1–100")).to_be_visible()

    def answer_and_write(route):
        answer = route.fetch()
        node.client().execute(["DELETE FROM busy WHERE id IN (SELECT id FROM busy LIMIT 10)"])
        route.fulfill(response=answer)

    page.route("**/db/query?*", answer_and_write)
    page.get_by_text("Export", exact=True).click()
    rows = json.loads(download(page, lambda: page.get_by_role("button", name="JSON").click()))
    page.unroute("**/db/query?*")
    assert rows == [{"id": i, "word": '],["%d' % i} for i in range(1, 50001)], (len(rows), rows[0], rows[-1])
    # An error behind the first rows.
    page.get_by_role("link", name="Query").click()
    write(page, "SELECT id, iif(id = 49000, json('{'), 1) FROM busy")
    page.get_by_role("button", name="Run").click()
    expect(page.get_by_text("the first 1,000 rows")).to_be_visible()
    page.get_by_text("Export", exact=True).click()
    page.get_by_role("button", name="All rows as CSV").click()
    expect(page.get_by_role("alert")).to_have_text("malformed JSON")


def import_file(page, name, content):
    page.goto(page.url.split("#")[0] + "#/")
    page.locator("input[type=file]").first.set_input_files({"name": name, "mimeType": "text/plain", "buffer": content})


@story
def a_file_becomes_a_table(page, node):
    rows = ["%d,0%d,%s,\"a \"\"b\"\"\r\nü, c\",%s" % (i, i, i / 4, "NA" if i % 7 else 9007199254740993) for i in range(60000)]
    content = ("id,zip,part,text,rare\r\n" + "\r\n".join(rows)).encode()
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("folder/many things.csv", content)
    for name, data, made in (("plain.csv", content, "plain"), ("packed.csv.gz", gzip.compress(content), "packed"),
                             ("all.zip", packed.getvalue(), "many_things")):
        import_file(page, name, data)
        page.get_by_role("button", name="Import", exact=True).click()
        expect(page.get_by_text("60,000 rows imported")).to_be_visible()
        expect(page.locator("h1")).to_have_text(made)
        found = node.client().query("""SELECT count(*), sum(id), min(typeof(zip)), max(zip), sum(part), min(text), max(text), max(rare),
            count(rare), min(typeof(id)), min(typeof(part)) FROM """ + made)
        assert found == [[60000, 1799970000, "text", "09999", 449992500, "a \"b\"\r\nü, c", "a \"b\"\r\nü, c", 9007199254740993, 8572,
                          "integer", "real"]], found
        node.client().execute(["DROP TABLE " + made])
    import_file(page, "bare.csv", b"1;2\n3;4\n")
    page.get_by_role("button", name="Import", exact=True).click()
    expect(page.get_by_text("2 rows imported")).to_be_visible()
    assert node.client().query("SELECT column1, column2 FROM bare") == [[1, 2], [3, 4]]
    lines = "".join('{"id": %d, "big": 9007199254740993, "more": {"a": "}"}}\n' % i for i in range(3000))
    import_file(page, "lines.jsonl", lines.encode())
    page.get_by_role("button", name="Import", exact=True).click()
    expect(page.get_by_text("3,000 rows imported")).to_be_visible()
    assert node.client().query("SELECT count(*), max(big), min(more) FROM lines") == [[3000, 9007199254740993, '{"a":"}"}']]


@story
def an_import_changes_no_value(page, node):
    """The last line decides, however far it is from the first ones."""
    many = "".join("%d,%d,1.1,DE,2\n" % (i, 12000 + i) for i in range(30000))
    import_file(page, "ids.csv", ("id,zip,version,country,count\n1234567890123456788,1,1.1,NA,1\n1234567890123456789,2,1.1,DE,NA\n" +
                                  many + "9223372036854775807,01234,1.10,DE,-3\n").encode())
    expect(page.get_by_text("NA means no value")).to_be_visible()
    page.get_by_role("button", name="Import", exact=True).click()
    expect(page.get_by_text("30,003 rows imported")).to_be_visible()
    found = node.client().query("SELECT id, zip, version, country, count FROM ids WHERE id > 1e18 ORDER BY id")
    assert found == [[1234567890123456788, "1", "1.1", "NA", 1], [1234567890123456789, "2", "1.1", "DE", None],
                     [9223372036854775807, "01234", "1.10", "DE", -3]], found
    import_file(page, "mixed.csv", b"long,half,float,digits\n1,0.5,1e-05,1\n"
                b"12345678901234567890,1234567890123456789,0.30000000000000004,0.123456789012345678\n")
    page.get_by_role("button", name="Import", exact=True).click()
    expect(page.get_by_text("2 rows imported")).to_be_visible()
    assert node.client().query("SELECT * FROM mixed") == [
        ["1", "0.5", 1e-05, "1"], ["12345678901234567890", "1234567890123456789", 0.30000000000000004, "0.123456789012345678"]]
    lines = "".join('{"id": %d, "max": 9223372036854775807}\n' % i for i in range(30000)) + '{"id": 18446744073709551615, "late": "007"}\n'
    import_file(page, "late.jsonl", lines.encode())
    page.get_by_role("button", name="Import", exact=True).click()
    expect(page.get_by_text("30,001 rows imported")).to_be_visible()
    assert node.client().query("SELECT id, late FROM late WHERE late IS NOT NULL") == [["18446744073709551615", "007"]]
    assert node.client().query("SELECT DISTINCT max, typeof(max) FROM late WHERE late IS NULL") == [[9223372036854775807, "integer"]]


@story
def a_file_of_a_spreadsheet_keeps_its_letters(page, node):
    """Excel writes Windows-1252 or UTF-16, and may name the separator in the first line."""
    text = "sep=;\r\nname;price, €\r\nMüller;1,5\r\n"
    for encoding, mark in (("cp1252", b""), ("utf-16-le", b"\xff\xfe"), ("utf-16-be", b"\xfe\xff"), ("utf-8", b"\xef\xbb\xbf")):
        import_file(page, encoding + ".csv", mark + text.encode(encoding))
        if encoding == "cp1252":
            page.get_by_role("button", name="€ Müller windows-1252").click()
        page.get_by_role("button", name="Import", exact=True).click()
        made = encoding.replace("-", "_")
        expect(page.locator("h1")).to_have_text(made)
        found = node.client().query('SELECT name, "price, €" FROM ' + made)
        assert found == [["Müller", 1.5]], (encoding, found)


@story
def a_broken_byte_stores_nothing_until_the_encoding_is_chosen(page, node):
    import_file(page, "broken.csv", "id,name\n1,Müller\n2,Caf".encode() + b"\xe9\n")
    expect(page.get_by_text("the file may mix two encodings")).to_be_visible()
    expect(page.get_by_role("button", name="MÃ¼ller Café windows-1252")).to_be_visible()
    expect(page.get_by_role("button", name="Import", exact=True)).to_be_disabled()
    assert not node.client().query("SELECT name FROM sqlite_schema WHERE name = 'broken'")


@story
def a_wrong_file_says_what_is_wrong(page, node):
    node.client().execute(["CREATE TABLE strict_one (id INTEGER PRIMARY KEY)"])
    page.reload()
    import_file(page, "twice.csv", b"id\n1\n2\n1\n")
    page.get_by_label("Into").select_option("strict_one")
    page.get_by_role("button", name="Import", exact=True).click()
    expect(page.get_by_text("UNIQUE constraint failed: strict_one.id")).to_be_visible()
    expect(page.get_by_text("Nothing was imported")).to_be_visible()
    page.get_by_role("button", name="Close").click()
    import_file(page, "other.csv", b"nope\n1\n")
    page.get_by_label("Into").select_option("strict_one")
    expect(page.get_by_text("strict_one has no column nope")).to_be_visible()
    expect(page.get_by_role("button", name="Import", exact=True)).to_be_disabled()


def sample(name):
    with open(os.path.join(os.path.dirname(HERE), "inputs", name), "rb") as file:
        return file.read()


def import_as(page, node, made):
    """Ends the dialog of an import. Returns the columns and rows of the new table, and drops it."""
    page.get_by_label("Name of the new table").fill(made)
    page.get_by_role("button", name="Import", exact=True).click()
    expect(page.locator("h1")).to_have_text(made)
    client = node.client()
    columns = client.query("SELECT name || ' ' || type FROM pragma_table_info('%s')" % made)
    rows = json.loads(client.call("GET", "/db/query?exact&q=" + quote("SELECT * FROM " + made))[1])["results"][0]["values"]
    client.execute(["DROP TABLE " + made])
    return ",".join(text for text, in columns) + "".join("(%s)" % ",".join(value or "NULL" for value in row) for row in rows)


@story
def files_are_read_as_people_save_them(page, node):
    for number, (name, expected) in enumerate(json.loads(sample("expected.json")).items()):
        import_file(page, name, sample(name))
        found = import_as(page, node, "saved%d" % number)
        assert found == expected, (name, found)


@story
def a_dump_of_another_database_fills_its_tables(page, node):
    client = node.client()
    client.execute(["CREATE TABLE countries(code TEXT)"])
    import_file(page, "shop.sql.gz", gzip.compress(sample("postgres-dump.sql")))
    expect(page.get_by_role("alert")).to_contain_text("countries has no column name")
    found = Axe().run(page)
    assert found.violations_count == 0, found.generate_report()
    page.get_by_role("button", name="type=countries.name:skip").click()
    expect(page.get_by_text("customers.tags has the type text[]")).to_be_visible()
    page.get_by_role("button", name="Import", exact=True).click()
    expect(page.get_by_text("10 rows imported")).to_be_visible()
    assert client.query("SELECT zip, hex(pic) FROM customers WHERE id = 1") == [["02134", "00FF10"]]
    client.execute(["DROP TABLE orders", "DROP TABLE customers", "DROP TABLE countries"])


@story
def several_dropped_files_are_not_taken_for_one(page, node):
    page.goto(page.url.split("#")[0] + "#/")
    page.locator("input[type=file]").first.wait_for(state="attached")
    page.evaluate("""() => {
        const dataTransfer = new DataTransfer();
        for (const name of ["a.csv", "b.csv"]) dataTransfer.items.add(new File(["x\\n1\\n"], name));
        dispatchEvent(new DragEvent("drop", { dataTransfer }));
    }""")
    expect(page.get_by_text("takes one file at a time, and these are 2")).to_be_visible()


@story
def a_late_preview_does_not_change_the_name_that_is_being_typed(page, node):
    held = []
    page.route(lambda url: "dry_run" in url, lambda route: held.append(route))
    import_file(page, "late.csv", b"id\n1\n")
    deadline = time.monotonic() + 20
    while not held and time.monotonic() < deadline:
        page.wait_for_timeout(10)
    name = page.get_by_label("Name of the new table")
    name.select_text()
    expect(name).to_be_focused()
    held[0].continue_()
    expect(page.get_by_role("button", name="Import", exact=True)).to_be_enabled()
    page.keyboard.insert_text("typed")
    expect(name).to_have_value("typed")


@story
def the_options_of_a_clean_file_are_folded_away(page, node):
    import_file(page, "clean.csv", b"id,name\n1,fiona\n2,declan\n")
    expect(page.get_by_role("cell", name="fiona")).to_be_visible()
    expect(page.get_by_label("Separator")).to_be_hidden()
    found = Axe().run(page)
    assert found.violations_count == 0, found.generate_report()
    page.get_by_text("Options", exact=True).click()
    page.get_by_label("Separator").select_option("none")
    expect(page.get_by_role("cell", name="1,fiona")).to_be_visible()
    page.get_by_label("Separator").select_option("comma")
    expect(page.get_by_role("cell", name="fiona", exact=True)).to_be_visible()
    assert import_as(page, node, "clean") == "id INTEGER,name TEXT(1,'fiona')(2,'declan')"


@story
def each_decision_about_a_file_can_be_changed(page, node):
    import_file(page, "stock.csv", b"Stock\nitem;stock;day;code\nTea;1.200;01/02/2024;5\n")
    expect(page.get_by_text('"1.200" may be 1.2 or 1200')).to_be_visible()
    found = Axe().run(page)
    assert found.violations_count == 0, found.generate_report()
    page.get_by_role("button", name="decimal=stock:comma").click()
    expect(page.get_by_role("cell", name="1200")).to_be_visible()
    page.get_by_text("Options", exact=True).click()
    page.get_by_label("Dates").select_option("mdy")
    expect(page.get_by_role("cell", name="2024-01-02")).to_be_visible()
    page.get_by_label("Type of code").select_option("TEXT")
    assert import_as(page, node, "decided") == "item TEXT,stock INTEGER,day TEXT,code TEXT('Tea',1200,'2024-01-02','5')"
    import_file(page, "sheets.xlsx", sample("sheets.xlsx"))
    page.get_by_label("Sheet").select_option("Notes")
    page.get_by_role("button", name="header=1").click()
    assert import_as(page, node, "sheet") == "About TEXT('Prices in EUR')"


@story
def an_exported_text_stays_a_text(page, node):
    node.client().execute(sample("texts.sql").decode().splitlines())
    saved = {}
    page.goto(page.url.split("#")[0] + "#/table/t")
    for kind in ("Spreadsheet", "CSV", "JSON"):
        page.get_by_text("Export", exact=True).click()
        expect(page.locator(".menu[open] button").first).to_have_text("Spreadsheet")
        saved[kind] = download(page, page.get_by_role("button", name=kind).click)
    assert saved.pop("Spreadsheet").decode().startswith("\ufeffv\r\n'=1+1\r\n")
    for kind, content in saved.items():
        import_file(page, "again." + kind, content)
        found = import_as(page, node, "from_" + kind)
        assert found == "v TEXT('=1+1')('<b>x</b>')('\x1b[31mred')('x''00ff''')", found
    node.client().execute(["DROP TABLE t"])


@story
def a_profile_leads_to_rows_and_a_chart_keeps_the_filter(page, node):
    node.client().execute(["CREATE TABLE sales (town TEXT, price REAL, mixed)", """WITH n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n
        LIMIT 100) INSERT INTO sales SELECT iif(i < 30, 'Oslo', iif(i < 90, 'Rome', NULL)), i / 10.0, iif(i < 3, '5', 5) FROM n"""])
    page.reload()
    table(page, "sales")
    page.get_by_role("link", name="Profile").click()
    town = page.get_by_role("region", name="town")
    expect(town.locator("dd")).to_have_text(["90 text", "10", "2", "Oslo", "Rome"])
    for link, rows in ((page.get_by_role("link", name="9 to under 10: 10 rows"), "10 rows"),
                       (page.get_by_role("region", name="mixed").locator("li a").last, "3 rows")):
        link.click()
        expect(page.locator(".title .note")).to_have_text(rows)
        page.go_back()
    town.locator("li a", has_text="Oslo").click()
    expect(page.get_by_text("30 rows")).to_be_visible()
    page.get_by_role("link", name="Chart").click()
    expect(page.locator(".bars th")).to_have_text(["Oslo"])
    page.reload()
    expect(page.locator(".bars th")).to_have_text(["Oslo"])
    page.get_by_role("button", name=re.compile("^Remove the filter")).click()
    expect(page.locator(".bars th")).to_have_text(["Rome", "Oslo", "NULL"])


@story
def a_node_that_hangs_is_seen(page, node):
    page.get_by_role("link", name="Cluster").click()
    expect(page.locator("#state")).to_have_text("n1 · leader")
    expect(page.locator(".node")).to_have_count(1)
    with node.paused():
        expect(page.locator("#state")).to_have_text("no answer")
        expect(page.locator(".node")).to_have_count(0)
    expect(page.locator("#state")).to_have_text("n1 · leader")


@story
def the_cluster_lives(page, node):
    page.get_by_role("link", name="Cluster").click()
    expect(page.get_by_text("A single node")).to_be_visible()
    expect(page.locator(".node.leader")).to_contain_text("n1")
    expect(page.locator(".sparkline path.line")).to_have_count(4)


@story
def a_running_statement_is_seen_and_stopped(page, node):
    endless = "WITH RECURSIVE g(n) AS (SELECT 1 UNION ALL SELECT n FROM g) SELECT count(*) FROM g"
    page.get_by_role("link", name="Cluster").click()
    expect(page.get_by_text("Nothing is running.")).to_be_visible()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        answer = pool.submit(node.client().call, "GET", "/db/query?q=" + quote(endless))
        page.locator("tr", has_text=endless).get_by_role("button", name="Stop").click()
        page.get_by_role("button", name="Stop it").click()
        assert b"the query was cancelled" in answer.result()[1]
    expect(page.get_by_text("Nothing is running.")).to_be_visible()


@story
def a_backup_is_downloaded_and_restored(page, node):
    page.get_by_role("link", name="Backups").click()
    expect(page.get_by_text("Automatic backups are not configured")).to_be_visible()
    content = download(page, lambda: page.get_by_role("button", name="Download a backup").click())
    assert content.startswith(b"SQLite format 3\0")
    for name, data in (("b.sqlite", content), ("b.sqlite.gz", node.client().call("GET", "/db/backup?compress")[1])):
        node.client().execute(["CREATE TABLE later (a)"])
        page.get_by_role("link", name="Backups").click()
        expect(page.locator("h1")).to_have_text("Backups")
        page.locator(".page input[type=file]").set_input_files({"name": name, "mimeType": "", "buffer": data})
        page.get_by_role("button", name="Replace everything").click()
        expect(page.locator("h1")).to_have_text("Tables")
        assert node.client().query("SELECT count(*) FROM sqlite_schema WHERE name = 'later'") == [[0]], name
        assert node.client().query("SELECT count(*) FROM planets") == [[8]], name


@story
def the_keyboard_is_enough(page, node):
    page.keyboard.press("/")
    page.keyboard.type("planet")
    page.keyboard.press("Enter")
    expect(page.locator("h1")).to_have_text("planets")
    for _ in range(40):
        page.keyboard.press("Tab")
        if page.evaluate("document.activeElement.tagName") == "TR":
            break
    page.keyboard.press("ArrowDown")
    page.keyboard.press("ArrowDown")
    page.keyboard.press("Enter")
    expect(page.locator("dialog textarea").nth(1)).to_have_value("Earth")
    page.keyboard.press("Escape")
    page.keyboard.press("Alt+2")
    expect(page.get_by_role("textbox", name="SQL")).to_be_focused()


@story
def everything_fits_a_telephone_and_a_screen_reader(page, node):
    page.set_viewport_size({"width": 360, "height": 700})
    for scheme in ("light", "dark"):
        page.emulate_media(color_scheme=scheme)
        for address in ("#/", "#/table/planets", "#/table/planets/structure", "#/table/planets/profile", "#/table/planets/chart",
                        "#/query?sql=select+1&run=", "#/cluster", "#/backups"):
            page.goto(page.url.split("#")[0] + address)
            expect(page.locator("main h1")).to_be_attached()
            expect(page.locator("main[aria-busy]")).to_have_count(0)
            width = page.evaluate("document.documentElement.scrollWidth")
            assert width <= 360, (address, width)
            found = Axe().run(page)
            assert found.violations_count == 0, (address, scheme, found.generate_report())


def reload_work_ms(page):
    """The time of the page's own thread until it is ready. Waiting for a busy machine does not count."""
    session = page.context.new_cdp_session(page)
    session.send("Performance.enable", {"timeDomain": "threadTicks"})
    page.reload()
    wait_for(page, "performance.getEntriesByName('ready').length > 0")
    metrics = {metric["name"]: metric["value"] for metric in session.send("Performance.getMetrics")["metrics"]}
    session.detach()
    return metrics["TaskDuration"] * 1000


@story
def it_stays_quick_with_a_thousand_tables_and_a_million_rows(page, node):
    client = node.client()
    client.execute(["CREATE TABLE t%d (id INTEGER PRIMARY KEY, a TEXT, b REAL)" % i for i in range(TABLES)], "?transaction")
    client.execute(["CREATE TABLE million (id INTEGER PRIMARY KEY, a INTEGER, b TEXT)", """WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL
        SELECT i + 1 FROM n WHERE i < %d) INSERT INTO million SELECT i, i * 7919 %% 1000003, 'text ' || i FROM n""" % ROWS,
                    "CREATE INDEX million_a ON million (a)"])
    # The two pages take turns, so that the speed of the machine cancels out.
    plain = page.context.new_page()
    links = "".join("<li><a href=#%d>t%d</a>" % (i, i) for i in range(TABLES))
    when_drawn = "<script>requestAnimationFrame(() => setTimeout(() => performance.mark('ready')))</script>"
    plain.route("**/plain", lambda route: route.fulfill(content_type="text/html", body="<ul>%s</ul>%s" % (links, when_drawn)))
    plain.goto("http://127.0.0.1:%d/plain" % node.port)
    times = [(reload_work_ms(page), reload_work_ms(plain)) for _ in range(7)]
    plain.close()
    own, reference = (statistics.median(part) for part in zip(*times))
    print("    loads in %.0f ms of work, and a plain list of the tables in %.0f ms" % (own, reference))
    assert own < LOAD_WORK_MAX * reference, times
    expect(page.locator("#tables li")).to_have_count(TABLES + len(node.client().query(
        "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT GLOB 't[0-9]*' AND name NOT GLOB 'sqlite_*'")))
    began = time.monotonic()
    page.get_by_label("Find a table").fill("million")
    table(page, "million")
    expect(page.get_by_text("1–100")).to_be_visible()
    page.get_by_role("button", name="Last page").click()
    expect(page.get_by_text("text 1000000")).to_be_visible()
    page.get_by_role("button", name="a", exact=True).click()
    expect(page.locator("th[aria-sort=ascending]")).to_be_visible()
    page.get_by_role("button", name="Next page").click()
    expect(page.get_by_text("101–200")).to_be_visible()
    took = time.monotonic() - began
    print("    first, last, sorted and next page of a million rows: %.1f s" % took)
    assert took < 5, took


def a_page_of_another_site_can_do_nothing(browser, node):
    """The page sends writes to the node, in every way that needs no permission."""
    target = "http://127.0.0.1:%d/db/execute" % node.port
    attack = """<form id=f method=post enctype=text/plain action=%s><input name='["DROP TABLE planets"]' value=''></form><script>
        const how = {method: 'POST', mode: 'no-cors', body: '["DROP TABLE planets"]'};
        fetch('%s', how).finally(() => fetch('%s', {...how, credentials: 'include'})).finally(() => f.submit());</script>""" % (target, target, target)

    class Site(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.send_header("Content-Type", "text/html")
            self.end_headers()
            self.wfile.write(attack.encode())

        def log_message(self, *_):
            pass

    site = http.server.HTTPServer(("127.0.0.1", free_port()), Site)
    threading.Thread(target=site.serve_forever, daemon=True).start()
    page = browser.new_page()
    page.goto("http://localhost:%d/" % site.server_port)
    page.wait_for_url(target, timeout=WAIT_MS)
    assert "may not write here" in page.content(), page.content()
    assert node.client().query("SELECT count(*) FROM planets") == [[8]]
    # A name of the attacker that leads to this machine makes his page the node's own, as the browser sees it.
    answer = page.goto("http://rebound.example:%d/db/query?q=SELECT+1" % node.port)
    assert answer.status == 403 and "unknown host name" in answer.text(), answer.text()
    page.close()
    site.shutdown()


def a_user_signs_in(browser, server, folder):
    """First the page is open to everybody and asks by itself; then the browser has asked before."""
    for number, everybody in enumerate((["ui"], [])):
        users = os.path.join(folder, "users%d.json" % number)
        with open(users, "w") as file:
            json.dump([{"username": "adä", "password": "püss", "perms": ["all"]}, {"username": "*", "perms": everybody + ["ready"]}], file)
        node = Node(server, "serve", os.path.join(folder, "auth%d" % number), ["-auth", users])
        node.start()
        address = "http://127.0.0.1:%d/console/" % node.port
        if everybody:
            context = browser.new_context()
            page = context.new_page()
            page.goto(address)
            page.get_by_label("Name").fill("adä")
            page.get_by_label("Password").fill("wrong")
            page.get_by_role("button", name="Sign in").click()
            expect(page.get_by_text("Wrong name or password")).to_be_visible()
            page.get_by_label("Name").fill("adä")
            page.get_by_label("Password").fill("püss")
            page.get_by_role("button", name="Sign in").click()
        else:
            context = browser.new_context(http_credentials={"username": "adä", "password": "püss"})
            page = context.new_page()
            page.goto(address)
        expect(page.get_by_text("This database is empty")).to_be_visible()
        expect(page.get_by_role("button", name="Sign out")).to_be_visible(visible=bool(everybody))
        expect(page.get_by_text("Signed in as adä")).to_be_visible()
        page.reload()
        expect(page.get_by_text("Signed in as adä")).to_be_visible()
        if everybody:
            page.get_by_role("button", name="Sign out").click()
            expect(page.get_by_label("Name")).to_be_visible()
            expect(page.get_by_text("Signed in as")).to_have_count(0)
        context.close()
        node.kill()


def a_role_shows_only_its_tables(browser, server, folder):
    users = os.path.join(folder, "roles.json")
    with open(users, "w") as file:
        json.dump([{"role": "guest", "tables": {"guestbook": ["insert"]}},
                   {"role": "librarian", "tables": {"BOOK": ["read", "update"]}},
                   {"username": "ada", "password": "a", "perms": ["all"]},
                   {"username": "lin", "password": "l", "roles": ["librarian"]},
                   {"username": "*", "perms": ["ui", "ready"], "roles": ["guest"]}], file)
    node = Node(server, "serve", os.path.join(folder, "roles"), ["-auth", users])
    node.start()
    admin = node.client(headers=login("ada", "a"))
    admin.execute(["CREATE TABLE guestbook (text)", "CREATE TABLE borrower (id INTEGER PRIMARY KEY, name TEXT)",
                   "CREATE TABLE book (id INTEGER PRIMARY KEY, title TEXT, lent_to REFERENCES borrower (id))",
                   "CREATE TABLE fine (book REFERENCES book (id))", "CREATE VIRTUAL TABLE letters USING fts5(text)",
                   "CREATE VIEW titles AS SELECT title FROM book", "CREATE VIEW names AS SELECT name FROM borrower",
                   "INSERT INTO borrower VALUES (7, 'Shevek')", "INSERT INTO book VALUES (1, 'The Dispossessed', 7)"])
    context = browser.new_context()
    page, problems = context.new_page(), []
    page.on("pageerror", lambda error: problems.append(str(error)))
    address = "http://127.0.0.1:%d/console/" % node.port
    page.goto(address)
    expect(page.get_by_text("There is no table that you may read")).to_be_visible()
    page.get_by_role("button", name="Sign in").click()
    page.get_by_label("Name").fill("lin")
    page.get_by_label("Password").fill("l")
    with page.expect_navigation():
        page.locator("dialog").get_by_role("button", name="Sign in").click()
    expect(page.locator("#tables a span")).to_have_text(["book", "titles"])
    expect(page.locator("#tables a small")).to_have_text(["1", "1"])
    expect(page.get_by_role("button", name="Sign in")).to_be_hidden()
    table(page, "book")
    expect(page.get_by_role("link", name="Open in borrower")).to_have_count(0)
    page.get_by_text("The Dispossessed").click()
    page.locator("#field-title").fill("Always Coming Home")
    page.get_by_role("button", name="Save").click()
    page.get_by_role("cell", name="Always Coming Home").click()
    page.get_by_role("button", name="Delete row").click()
    page.get_by_role("button", name="Delete", exact=True).click()
    expect(page.get_by_text('permission denied for table book: the right "delete" is missing')).to_be_visible()
    assert admin.query("SELECT title FROM book") == [["Always Coming Home"]]
    for part, text in (("structure", "Definition"), ("profile", "Always Coming Home"), ("chart", "Edit as SQL")):
        page.goto(address + "#/table/book/" + part)
        page.reload()
        expect(page.get_by_text(text).first).to_be_visible()
        expect(page.get_by_text(re.compile("permission denied|refer(s|red) to"))).to_have_count(0)
    page.goto(address + "#/table/borrower/structure")
    expect(page.get_by_text('permission denied for table borrower: the right "read" is missing')).to_be_visible()
    page.get_by_role("link", name="Query").click()
    text = page.get_by_role("textbox", name="SQL")
    text.press_sequentially("select title from bo")
    expect(page.get_by_role("option", name="book")).to_be_visible()
    expect(page.get_by_role("option", name="borrower")).to_have_count(0)
    text.press("Tab")
    text.press("Control+Enter")
    expect(page.locator(".result")).to_contain_text("Always Coming Home")
    assert problems == [], problems
    context.close()
    node.kill()


def an_alarm_is_shown_until_it_ends(browser, server, folder):
    users = os.path.join(folder, "<b>users.json")
    valid = json.dumps([{"username": "*", "perms": ["all"]}])

    def write_users(text):
        with open(users, "w") as file:
            file.write(text)

    write_users(valid)
    node = Node(server, "serve", os.path.join(folder, "alarmed"), ["-auth", users])
    node.start()
    page = browser.new_page()
    page.goto("http://127.0.0.1:%d/console/" % node.port)
    expect(page.locator("#state")).to_contain_text("leader")
    expect(page.locator("#alarms")).to_be_hidden()
    write_users("[")
    page.get_by_role("link", name="1 alarm").click()
    expect(page.get_by_role("alert")).to_contain_text(re.compile("reload users not changed.*<b>users.json"))
    assert Axe().run(page).violations_count == 0
    write_users(valid)
    expect(page.locator("#alarms")).to_be_hidden()
    expect(page.get_by_role("alert")).to_be_hidden()
    page.close()
    node.kill()


def first_load(page, address):
    """The bytes that a new visitor gets."""
    requests = []

    def listen(request):
        requests.append(request)

    page.on("requestfinished", listen)
    page.goto(address)
    wait_for(page, "performance.getEntriesByName('ready').length > 0")
    page.remove_listener("requestfinished", listen)
    # Each status poll counts once. How often it has repeated depends on the speed of the machine.
    polls = {request.url: request for request in requests if "/status?" in request.url or request.url.endswith("/debug/vars")}
    requests = [request for request in requests if request.url not in polls] + list(polls.values())
    return sum(size[part] for size in [request.sizes() for request in requests] for part in ("responseHeadersSize", "responseBodySize"))


PICTURES = {
    "table": ("#/table/readings", 1200, "light"),
    "query": ("#/query?run=&sql=" + quote("""SELECT name, height, round(avg(celsius), 1) AS average
FROM readings JOIN stations ON stations.id = station
GROUP BY station
ORDER BY average DESC;"""), 1200, "light"),
    "question": ("#/query?sql=DELETE+FROM+stations", 1200, "light"),
    "chart": ("#/table/readings/chart?show=avg&of=celsius&by=time&each=10", 1200, "dark"),
    "profile": ("#/table/readings/profile", 1200, "light"),
    "cluster": ("#/cluster", 1200, "dark"),
    "telephone": ("#/table/readings", 380, "light"),
}


def take_pictures(browser, server, work, folder):
    """The pictures of docs/console.md: a cluster of three nodes with the readings of some weather stations."""
    nodes = [Node(server, "serve", os.path.join(work, name), ["-fk"], name=name) for name in ("attic", "cellar", "garden")]
    Cluster(electing(nodes)).start()
    client = nodes[0].client()
    client.execute(["CREATE TABLE stations (id INTEGER PRIMARY KEY, name TEXT NOT NULL, height INTEGER)",
                    "INSERT INTO stations VALUES (1, 'Harbour', 3), (2, 'Old town', 41), (3, 'Hill', 212), (4, 'Summit', 890)",
                    """CREATE TABLE readings (id INTEGER PRIMARY KEY, station INTEGER NOT NULL REFERENCES stations (id) ON DELETE CASCADE,
                       time TEXT NOT NULL, celsius REAL, humidity INTEGER, note TEXT)""",
                    """WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 34943) INSERT INTO readings
                       SELECT i + 1, i % 4 + 1, datetime('2026-01-01', (i / 4) || ' hours'), round(9 - 9 * cos(i / 4 / 8760.0 * 6.283) + 4 *
                       sin(i / 4 / 24.0 * 6.283) - (i % 4) * (i % 4) * 0.9 + (i * 7919 % 100) / 30.0, 1), 55 + i * 31 % 40,
                       iif(i % 97 = 3, 'sensor cleaned', NULL) FROM n"""])
    for name, (address, width, scheme) in PICTURES.items():
        context = browser.new_context(viewport={"width": width, "height": {"question": 420}.get(name, 720)}, color_scheme=scheme)
        page = context.new_page()
        page.goto("http://127.0.0.1:%d/console/%s" % (nodes[0].port, address))
        if name == "question":
            page.get_by_role("button", name="Run").click()
        # The cluster has something to do for a minute, so that its picture shows it.
        for moment in range(60 if name == "cluster" else 2):
            client = nodes[0].client()
            for _ in range(int(20 + 15 * math.sin(moment / 7)) if name == "cluster" else 0):
                client.execute(["UPDATE stations SET height = height"])
                client.query("SELECT 1")
            page.wait_for_timeout(900)
        expect(page.locator("[aria-busy]")).to_have_count(int(name == "question"))
        page.screenshot(path=os.path.join(folder, "console-%s.png" % name))
        context.close()


def main(server, browser_name, only, without, pictures):
    expect.set_options(timeout=WAIT_MS)
    failed = 0
    for file in sorted(glob.glob("*_stories.py", root_dir=HERE)):
        importlib.import_module(file.removesuffix(".py"))
    with tempfile.TemporaryDirectory() as folder, sync_playwright() as playwright:
        browser = kit.launch(playwright.firefox if browser_name == "firefox-esr" else playwright.chromium)
        if pictures:
            take_pictures(browser, server, folder, pictures)
            return 0
        node = Node(server, "serve", os.path.join(folder, "data"))
        node.start()
        address = "http://127.0.0.1:%d/console/" % node.port

        def run(name, act):
            nonlocal failed
            if without and without in name:
                return
            began = time.monotonic()
            try:
                act()
                print("passed  %5.1f s  %s" % (time.monotonic() - began, name.replace("_", " ")), flush=True)
            except Exception as error:  # Each kind of failure is reported, and the other stories go on.
                failed += 1
                print("FAILED  %s\n%s" % (name.replace("_", " "), error), flush=True)

        def tell(act):
            context = browser.new_context(accept_downloads=True)
            page, problems = context.new_page(), []
            page.set_default_timeout(WAIT_MS)
            page.on("pageerror", lambda error: problems.append(str(error)))
            page.on("console", lambda message: message.type in ("error", "warning") and problems.append(message.text))
            try:
                size = first_load(page, address)
                assert size < LOAD_BYTES_MAX, "the page has %d bytes" % size
                act(page, node)
                assert problems == [], problems
            except Exception:
                page.screenshot(path=os.path.join(tempfile.gettempdir(), act.__name__ + ".png"))
                raise
            finally:
                context.close()

        for act in STORIES:
            if only in act.__name__ or act is STORIES[0]:
                run(act.__name__, lambda: tell(act))
        if only in "a_page_of_another_site_can_do_nothing":
            run("a_page_of_another_site_can_do_nothing", lambda: a_page_of_another_site_can_do_nothing(browser, node))
        for act in (a_user_signs_in, a_role_shows_only_its_tables, an_alarm_is_shown_until_it_ends, *edge_stories.STORIES, *write_stories.STORIES,
                    *kit.STORIES):
            if only in act.__name__:
                run(act.__name__, lambda: act(browser, server, folder))
        browser.close()
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:6]))
