"""The preview of an import shows what will be stored, and Import waits for the answers."""
import gzip
import json
import re

from axe_playwright_python.sync_playwright import Axe
from kit import double_click, losing, press, story
from playwright.sync_api import expect
from pyscript import wait

IMPORTS = re.compile(r"/db/import\?(?!.*dry_run)")


def drop(page, name, content):
    expect(page.locator("main .page")).to_be_visible()
    page.evaluate("""([name, bytes]) => {
        const dataTransfer = new DataTransfer();
        dataTransfer.items.add(new File([Uint8Array.from(bytes)], name));
        dispatchEvent(new DragEvent("drop", { dataTransfer }));
    }""", [name, list(content)])


def start(page):
    return page.get_by_role("button", name="Import", exact=True)


def answer(page, question, choice):
    group = page.get_by_role("group", name=question)
    group.get_by_role("button", name=choice).click()
    expect(group).to_have_count(0)


def import_previewed(page, site, table):
    """Imports into an empty table, which must then hold what the preview has shown. Returns that as SQL literals."""
    expect(start(page)).to_be_enabled()
    shown = [row.locator("td").all_inner_texts() for row in page.locator(".preview tbody tr").all()]
    start(page).click()
    expect(page.get_by_text(re.compile(r"rows? imported"))).to_be_visible()
    expect(page.locator("main h1")).to_have_text(table)
    expect(page.locator("main tbody tr")).to_have_count(len(shown))
    stored = json.loads(site.node.call("GET", f"/db/query?exact&q=SELECT+*+FROM+{table}")[1])["results"][0]["values"]
    assert shown == [[value.strip("'") for value in row] for row in stored], (shown, stored)
    return stored


@story("writer", ["CREATE TABLE places (zip INTEGER, big INTEGER, size REAL, whole INTEGER, label STRING)"], "#/table/places")
def an_import_asks_before_a_number_changes(page, site):
    expect(page.get_by_text("No rows yet")).to_be_visible()
    drop(page, "other.csv", b"zip,big,size,whole,label\n02134,12345678901234567890123,1,2.0,a\n5,6,7,8,007\n")
    expect(page.get_by_label("Into")).to_have_value("places")
    expect(page.get_by_text("Answer the 3 questions first.")).to_be_visible()
    expect(start(page)).to_be_disabled()
    expect(page.get_by_role("alert")).to_have_count(0)
    expect(page.get_by_label("Type of zip").locator("option")).to_have_text(["INTEGER", "skip"])
    found = Axe().run(page)
    assert found.violations_count == 0, found.generate_report()
    double_click(page, page.get_by_role("group", name="02134").get_by_role("button", name="Leaves the column out"), 400)
    expect(page.get_by_text("Answer the 2 questions first.")).to_be_visible()
    press(page, "Take back type zip:skip")
    for question in ("02134", "12345678901234567890123", "007"):
        expect(start(page)).to_be_disabled()
        answer(page, question, "Stores it as a number")
    assert import_previewed(page, site, "places") == [["2134", "1.2345678901234568e+22", "1.0", "2", "'a'"], ["5", "6", "7.0", "8", "7"]]


@story("writer")
def a_second_import_keeps_the_form_of_each_column(page, site):
    drop(page, "sales.csv", b"amount,day\n$10.00,01/15/2024\n")
    page.get_by_label("Type of amount").select_option("REAL")
    assert import_previewed(page, site, "sales") == [["10.0", "'2024-01-15'"]]
    drop(page, "more.csv", b"amount,day\n$3.50,02/03/2024\n")
    expect(page.get_by_label("Into")).to_have_value("")
    page.get_by_label("Into").select_option("sales")
    expect(page.get_by_text("is read as the number 3.5")).to_be_visible()
    answer(page, "02/03/2024", "Reads the month first")
    expect(start(page)).to_be_enabled()
    double_click(page, start(page))
    # The table was on the screen all the time.
    expect(page.locator("main").get_by_role("cell", name="2024-02-03")).to_be_visible()
    expect(page.locator("main").get_by_text("2 rows")).to_be_visible()
    expect(page.locator("#tables small")).to_have_text("2")
    assert site.node.query("SELECT * FROM sales") == [[10, "2024-01-15"], [3.5, "2024-02-03"]]
    # Another client makes one table before the preview, and one during it.
    site.node.execute(["CREATE TABLE late (a)"])
    drop(page, "late.csv", b"a\n1\n")
    title = page.get_by_label("Name of the new table")
    expect(start(page)).to_be_enabled()
    expect(title).to_have_value("late_2")
    expect(page.get_by_label("Into").locator("option")).to_have_text(["a new table", "late", "sales"])
    site.node.execute(["CREATE TABLE LATE_2 (a)"])
    start(page).click()
    expect(title).to_have_js_property("validationMessage", "A table with this name already exists.")
    assert site.node.query("SELECT count(*) FROM late_2") == [[0]]


@story("writer")
def the_encoding_of_an_import_is_chosen_by_its_letters(page, site):
    for number, (encoding, word, pack) in enumerate((("cp1250", "Łódź", bytes), ("cp1251", "Москва", gzip.compress), ("shift_jis", "東京", bytes),
                                                     ("utf-16-be", "Köln", bytes))):
        before = 0 if encoding == "utf-16-be" else 20000
        drop(page, f"towns{number}.csv", pack(("id,town\n" + "1,a\n" * before + f"2,{word}\n").encode(encoding)))
        expect(page.get_by_text("Choose the encoding first.")).to_be_visible()
        expect(start(page)).to_be_disabled()
        page.get_by_role("group").get_by_role("button", name=word).first.click()
        start(page).click()
        expect(page.locator("main h1")).to_have_text(f"towns{number}")
        assert site.node.query(f"SELECT town FROM towns{number} WHERE id = 2") == [[word]]


@story("writer", ["CREATE TABLE t (a INTEGER)"], "#/table/t")
def an_import_whose_response_is_lost_is_not_repeated(page, site):
    drop(page, "t.csv", b"a\n41\n42\n")
    with losing(page, 1, IMPORTS) as sent:
        start(page).click()
        expect(page.get_by_text("The outcome is unknown. Look at t before")).to_be_visible()
    press(page, "Close")
    expect(page.get_by_role("cell", name="42")).to_be_visible()
    assert len(sent) == 1 and site.node.query("SELECT count(*) FROM t") == [[2]]


@story("writer", ["CREATE TABLE t (a INTEGER)"], "#/table/t")
def an_import_that_the_browser_repeats_is_stored_once(page, site):
    def send_twice(route):
        route.fetch()
        route.fallback()

    page.route(IMPORTS, send_twice)
    drop(page, "t.csv", b"a\n41\n42\n")
    start(page).click()
    expect(page.get_by_text("The outcome is unknown. Look at t before")).to_be_visible()
    assert site.node.query("SELECT count(*) FROM t") == [[2]]


@story("reader", ["CREATE TABLE t (a INTEGER)"], "#/table/t")
def a_reader_is_offered_no_import(page, site):
    drop(page, "t.csv", b"a\n1\n")
    expect(page.get_by_text("This needs the permission execute.")).to_be_visible()
    page.get_by_role("link", name="Data").click()
    expect(page.get_by_role("link", name="Write SQL")).to_be_visible()
    expect(page.get_by_role("button", name="Import")).to_have_count(0)


@story("admin", ["CREATE TABLE many (n INTEGER, text TEXT)"], nodes=3)
def an_import_outlasts_a_change_of_leader(_, site):
    total, leader = 150000, site.leader()
    follower = next(node for node in site.nodes if node is not leader)
    content = "n,text\n" + "".join(f"{n},row {n}\n" for n in range(total))
    with site.visit("writer", node=follower) as page:
        page.locator("input[type=file]").set_input_files({"name": "many.csv", "mimeType": "text/csv", "buffer": content.encode()})
        page.get_by_label("Into").select_option("many")
        start(page).click(timeout=120000)
        wait("the first rows are stored", lambda: leader.query("SELECT 1 FROM many LIMIT 1"))
        leader.kill()
        assert follower.query("SELECT count(*) FROM many", level="none")[0][0] < total, "the import has ended too early"
        expect(page.get_by_text("150,000 rows imported")).to_be_visible(timeout=120000)
        assert follower.query("SELECT count(*), count(DISTINCT n) FROM many") == [[total, total]]
