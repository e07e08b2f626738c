"""One action is one write."""
import math

from kit import double_click, losing, press, story
from playwright.sync_api import expect

NOTES = ["CREATE TABLE notes (text TEXT)", "INSERT INTO notes VALUES ('first')"]


def new_row(page, text):
    page.get_by_role("button", name="New row").first.click()
    page.locator("#field-text").fill(text)


@story("writer", NOTES, "#/table/notes")
def a_double_click_adds_one_row(page, site):
    for rows, pause_ms in enumerate((0, 120, 300), 2):
        new_row(page, "same")
        double_click(page, page.get_by_role("button", name="Add row"), pause_ms)
        expect(page.locator(".grid tbody tr")).to_have_count(rows)
        expect(page.locator("dialog")).to_have_count(0)
        assert site.node.query("SELECT count(*) FROM notes") == [[rows]]


@story("writer", NOTES, "#/table/notes")
def a_lost_response_is_asked_for_again(page, site):
    new_row(page, "second")
    with losing(page, 2) as keys:
        press(page, "Add row")
        expect(page.get_by_role("cell", name="second")).to_be_visible()
    assert len(keys) == 3 and len(set(keys)) == 1 and keys[0], keys
    page.get_by_role("cell", name="first").click()
    page.locator("#field-text").fill("edited")
    with losing(page):
        press(page, "Save")
        expect(page.locator("dialog")).to_have_count(0)
    assert site.node.query("SELECT text FROM notes") == [["edited"], ["second"]]


@story("writer", NOTES, "#/table/notes")
def an_unknown_outcome_is_said_and_a_second_try_writes_once(page, site):
    new_row(page, "second")
    with losing(page, math.inf):
        press(page, "Add row")
        expect(page.get_by_role("alert")).to_contain_text("The outcome is unknown", timeout=40000)
    press(page, "Add row")
    expect(page.locator("dialog")).to_have_count(0)
    assert site.node.query("SELECT text FROM notes") == [["first"], ["second"]]
