"""A typed value is understood or refused, in filters and in the form of a row."""
import json
from urllib.parse import quote

from kit import EVERYBODY, press, story
from playwright.sync_api import expect

ORDERS = ["CREATE TABLE orders (id TEXT, amount REAL, placed DATETIME, day TEXT, epoch TIMESTAMP, paid BOOLEAN, code TEXT, loose)",
          """INSERT INTO orders VALUES ('a', 0.5, '2024-01-31 10:00:00', '2024-01-31', 1706695200, 1, '99', 5),
             ('b', 150, '2024-02-01T09:00:30', '2024-02-01', 1706778030, 0, '100', 50), ('c', 2000, '2026-07-01', '2026-07-01', 1782864000, 0, '1000', 500),
             ('d  d', 'n/a', '', NULL, NULL, NULL, NULL, NULL)"""]
TEXTS = {"price": "'$99.00', '$150.00'", "us": "'01/15/2025', '03/01/2023'", "slashed": "'2024/01/05', '2024/03/01'", "mixed": "'5', '100', 'n/a', '20'",
         "bytes": "x'00ff', x'1234'", "word": "'pear', 'apple'"}
for label, values in TEXTS.items():
    ORDERS += [f"ALTER TABLE orders ADD {label} {'BLOB' if label == 'bytes' else 'TEXT'}",
               *(f"UPDATE orders SET {label} = {value} WHERE rowid = {at}" for at, value in enumerate(values.split(", "), 1))]
UNDERSTOOD = [
    ("amount", "<", "1e3", "ab"), ("amount", ">", " .5 ", "bc"), ("amount", "=", "n/a", "d"), ("amount", "≠", "+150", "acd"), ("paid", "=", "true", "a"),
    ("placed", "<", "2026", "ab"), ("placed", ">", "2024", "c"), ("placed", "≤", "2024-01-31", "a"), ("placed", ">", "2024-01-31", "bc"),
    ("placed", "=", "2024-2", "b"), ("placed", "≠", "2024", "cd"), ("placed", "<", "2024-02-01 9:01", "ab"), ("placed", "≥", "2026-07-01 00:00", "c"),
    ("day", "≥", "2024-02-01 ", "bc"), ("day", "=", "2024/01/31", "a"), ("day", "contains", "-02-", "b"), ("code", ">", "99", "bc"), ("loose", "<", "60", "ab"),
    ("slashed", "≥", "2024-02-01", "b"), ("mixed", ">", "50", "b"), ("mixed", "<", "50", "ad"), ("bytes", "=", "00FF", "a"), ("bytes", "contains", "23", "b"),
    ("word", ">", "b", "a"), ("placed", "≤", "2024-02-01 09:00", "ab"), ("placed", ">", "2024-02-01 09:00:29", "bc"),
]
REFUSED = [
    ("amount", "<", "1,000"), ("amount", ">", "$100"), ("amount", ">", "99,50"), ("amount", "=", ""), ("amount", "contains", "2,000"), ("loose", ">", "1,000"),
    ("placed", "≥", "02/01/2024"), ("day", "≥", "02/01/2024"), ("day", "=", "2024-02-30"), ("epoch", "<", "2026"), ("epoch", "<", "2026-01-01"),
    ("price", ">", "$100"), ("us", "≥", "02/01/2024"), ("slashed", "≥", "02/01/2024"), ("us", "≥", "2024-02-01"), ("bytes", "=", "0FF"),
]


def add_filter(page, column, comparison, value):
    page.get_by_label("Column").select_option(column)
    page.get_by_label("Comparison").select_option(comparison)
    page.get_by_label("Value").fill(value)
    press(page, "Filter")


def open_filtered(page, site, one):
    page.goto(f"{site.node.url}/console/#/table/orders?filter={quote(json.dumps(one))}")
    expect(page.get_by_label("Remove the filter " + " ".join(one).strip())).to_be_visible()


@story("reader", ORDERS, "#/table/orders")
def a_filter_is_understood_or_refused(page, site):
    for column, comparison, value in REFUSED:
        add_filter(page, column, comparison, value)
        expect(page.get_by_role("alert")).to_contain_text(column)
        expect(page.get_by_label("Value")).to_have_value(value)
    for *one, ids in UNDERSTOOD:
        open_filtered(page, site, one)
        found = "".join(text[0] for text in page.locator("td:first-child").all_inner_texts())
        assert found == ids, (one, found)
    for one in (REFUSED[0], ("gone", "=", "1")):
        open_filtered(page, site, one)
        expect(page.get_by_role("alert")).to_contain_text(one[0])
        expect(page.locator("td")).to_have_count(0)


@story(EVERYBODY, ORDERS, "#/table/orders")
def the_sql_of_a_filter_finds_the_same_rows(page, site):
    add_filter(page, "id", "=", "d  d")
    expect(page.locator(".title .note")).to_have_text("1 row")
    page.get_by_role("link", name="Edit as SQL").click()
    expect(page.locator(".results td").nth(1)).to_have_text("n/a")


@story("writer", ORDERS, "#/table/orders")
def a_value_of_a_form_is_understood_or_refused(page, site):
    press(page, "New row")
    for column, wrong, right in (("amount", "1,000", "1e3"), ("placed", "2026", "2026-1-2 3:04 "), ("day", "02/01/2024", "2024/02/01"),
                                 ("paid", "yes", "TRUE"), ("loose", "9223372036854775808", ".5")):
        page.locator(f"#field-{column}").fill(wrong)
        press(page, "Add row")
        expect(page.get_by_role("alert")).to_contain_text(f"{column}: {wrong} is ")
        page.locator(f"#field-{column}").fill(right)
    page.locator("#field-epoch").fill("soon")
    page.get_by_label("Kind of epoch").select_option("text")
    press(page, "Add row")
    expect(page.locator("dialog")).to_have_count(0)
    assert site.node.query("SELECT amount, +placed, day, +paid, loose, +epoch FROM orders WHERE id IS NULL") == [
        [1000, "2026-01-02 03:04", "2024-02-01", 1, 0.5, "soon"]]
