"""The editor keeps what was typed, and understands or refuses the value of a parameter."""
import json
import os
from urllib.parse import quote

from kit import EVERYBODY, PASSWORD, STORIES, USERS, Site, press, story
from playwright.sync_api import Browser, Page, expect
from pynode import Node, users

ORDERS = ["CREATE TABLE orders (id)", "CREATE TABLE orders_archive (id)"]


@story(user=EVERYBODY, sql=ORDERS, address="#/query")
def the_editor_takes_enter_for_a_line_break(page: Page, site: Site) -> None:
    text = page.get_by_role("textbox", name="SQL")
    for typed, keys, result in (("DELETE FROM orders", ["Enter"], "DELETE FROM orders\n"), ("a NOT NULL", ["Enter"], "a NOT NULL\n"),
                                ("b DATE", ["Enter"], "b DATE\n"), ("FROM orders_", ["Tab"], "FROM orders_archive"),
                                ("FROM orde", ["ArrowDown", "ArrowDown", "Enter"], "FROM orders_archive"),
                                ("FROM orde", ["ArrowDown", "r", "Enter"], "FROM order\n")):
        text.fill(typed[:-1])
        text.press(typed[-1])
        expect(page.get_by_role("listbox", name="Suggestions")).to_be_visible()
        for key in keys:
            text.press(key)
        expect(text).to_have_value(result)


@story(user="reader", sql=ORDERS, address="#/query")
def the_editor_keeps_a_draft(page: Page, site: Site) -> None:
    text = page.get_by_role("textbox", name="SQL")
    text.fill("SELECT 1")
    press(page, "Run")
    expect(page.locator(".result")).to_have_count(1)
    text.fill("SELECT 1 + 2")
    page.reload()
    expect(text).to_have_value("SELECT 1 + 2")
    page.goto(f"{site.node.url}/console/#/query?sql=SELECT+5")
    expect(text).to_have_value("SELECT 5")
    text.fill("SELECT 56")
    page.go_back()
    expect(text).to_have_value("SELECT 1 + 2")
    other = page.context.new_page()
    other.goto(f"{site.node.url}/console/#/query")
    expect(other.get_by_role("textbox", name="SQL")).to_have_value("SELECT 56")
    other.get_by_role("textbox", name="SQL").fill("SELECT 'other'")
    page.get_by_role("link", name="Data").click()
    expect(page.locator("h1")).to_have_text("Tables")
    page.get_by_role("link", name="Query").click()
    expect(text).to_have_value("SELECT 56")


def the_editor_forgets_a_user_who_signs_out(browser: Browser, server: str, folder: str) -> None:
    flags = users(os.path.join(folder, "drafts.json"), [*USERS, {"username": "*", "perms": ["ui", "ready"]}])
    with Node(server, "serve", os.path.join(folder, "drafts"), [*flags, "-busy-poll", "0"]) as node, browser.new_context() as context:
        def sign_in(page: Page, name: str) -> None:
            page.get_by_label("Name", exact=True).fill(name)
            page.get_by_label("Password").fill(PASSWORD)
            press(page.locator("dialog"), "Sign in")
            expect(page.get_by_text(f"Signed in as {name}")).to_be_visible()

        page, other = context.new_page(), context.new_page()
        text = page.get_by_role("textbox", name="SQL")
        page.goto(f"{node.url}/console/#/query")
        sign_in(page, "admin")
        for sql in ("SELECT 'private 1'", "SELECT 'private 2'"):
            page.get_by_role("link", name="Query").click()
            # The old editor and its result stay until the new one is complete.
            expect(page.locator(".result")).to_have_count(0)
            text.fill(sql)
            press(page, "Run")
            expect(page.locator(".result code")).to_have_text(sql)
        other.goto(f"{node.url}/console/#/query")
        sign_in(other, "writer")
        expect(other.get_by_role("textbox", name="SQL")).to_have_value("")
        press(page, "Sign out")
        sign_in(page, "writer")
        expect(text).to_have_value("")
        page.go_back()
        expect(page).to_have_url(f"{node.url}/console/#/query")
        expect(text).to_have_value("")
        assert "private" not in json.dumps(page.evaluate("[{...localStorage}, {...sessionStorage}]"))


STORIES.append(the_editor_forgets_a_user_who_signs_out)


@story(user="reader", address="#/query?sql=SELECT+7", permissions=["clipboard-read", "clipboard-write"])
def the_editor_copies_a_link_or_shows_it(page: Page, site: Site) -> None:
    link = f"{site.node.url}/console/#/query?sql=SELECT+7&run="
    press(page, "Link")
    expect(page.locator("#messages")).to_contain_text("copied")
    assert page.evaluate("navigator.clipboard.readText()") == link
    # As on plain HTTP under another name than localhost.
    page.add_init_script("delete Navigator.prototype.clipboard")
    page.reload()
    press(page, "Link")
    expect(page.locator("dialog input")).to_have_value(link)
    expect(page.locator("#messages")).to_be_empty()


@story(user="reader", sql=["CREATE TABLE ev (id, d DATE)", "INSERT INTO ev VALUES (2024, '2023-05-01')"],
       address="#/query?run=&sql=" + quote("SELECT typeof(:v) || ' ' || quote(:v)"))
def the_editor_understands_or_refuses_a_parameter(page: Page, site: Site) -> None:
    field, results = page.get_by_label(":v"), page.locator(".results")
    expect(results).to_contain_text(":v needs a value")
    expect(field).to_be_focused()
    for typed, shown in ((".5", "real 0.5"), ("1e3", "real 1000.0"), (" +5 ", "integer 5"), ("-2.", "real -2.0"), ("''", "text ''"),
                         ("2024-01-31", "text '2024-01-31'"), ("x'00ff'", "blob X'00FF'"), ("'1,000'", "text '1,000'"), ("1.2.3", "text '1.2.3'"),
                         ("1,000", "or '1,000' for"), ("$100", "or '$100' for"), ("99,50", "as 1234.5"), ("02/01/2024", "as 2024-01-31"),
                         ("2024/01/31", "as 2024-01-31, or"), ("2024-2-1", "as 2024-02-01"), ("2024-03-01 ", "text '2024-03-01'"),
                         ("+4930123", "text '+4930123'"), ("2024", "integer 2024"),
                         ("true", "1 or 0"), ("1e999", "a smaller number"), ("", "or NULL")):
        field.fill(typed)
        field.press("Enter")
        expect(results).to_contain_text(shown)
    field.fill("2024")
    for where in ("d >= :v", ":v <= ev.d", "d BETWEEN '2020-01-01' AND :v", "date(d) > :v"):
        for condition, shown in ((where, "such as 2024-01-01"), ("id = :v", "2023-05-01")):
            page.get_by_role("textbox", name="SQL").fill(f"SELECT d FROM ev WHERE {condition}")
            field.press("Enter")
            expect(results).to_contain_text(shown)
