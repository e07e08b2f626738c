"""Figures are exact, and a cut is stated."""
import re
from urllib.parse import quote

from kit import EVERYBODY, Site, press, story
from playwright.sync_api import Page, expect

NUMBERS = "WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n LIMIT %d)"
SALES = "CREATE TABLE sales (day TEXT, shop TEXT, amount REAL)"


def chart(page: Page, site: Site, choice: str, table: str = "sales") -> None:
    page.goto("about:blank")
    page.goto(f"{site.node.url}/console/#/table/{table}/chart?{choice}")
    expect(page.locator(".chart")).to_be_visible()


def point_at(page: Page, share: float, how: str = "hover") -> None:
    drawing = page.locator(".plot svg")
    getattr(drawing, how)(position={"x": 2 + (drawing.bounding_box()["width"] - 4) * share, "y": 100})


@story(user=EVERYBODY, has_touch=True, viewport={"width": 380, "height": 720}, timezone_id="America/New_York", sql=[
    SALES, "INSERT INTO sales VALUES ('2024-01-05 23:30:00', 'a', 1501766.29), ('2024-01-06 01:00:00', 'a', 0.2), ('2024-05-01 08:00:00', 'b', -300)",
    "CREATE TABLE big (name TEXT, n INTEGER)", "INSERT INTO big VALUES ('x', 9007199254740993)"])
def a_chart_shows_exact_figures_at_a_tap(page: Page, site: Site) -> None:
    chart(page, site, "show=sum&of=amount&by=day&each=7")
    expect(page.locator(".plot circle")).to_have_count(2)
    expect(page.locator(".plot path")).to_have_count(0)
    expect(page.locator(".plot text", has_text="2024")).to_have_text(["2024-01", "2024-05"])
    for share, figure in ((0, "2024-01: 1,501,766.49"), (1, "2024-05: -300")):
        point_at(page, share, "tap")
        expect(page.locator("figcaption")).to_have_text(figure)
    page.get_by_label("Each", exact=True).select_option("year")
    expect(page.locator(".plot circle")).to_have_count(1)
    chart(page, site, "show=count&by=day&each=&filter=" + quote('["shop","=","a"]'))
    expect(page.locator(".plot text", has_text="2024").first).to_have_text("2024-01-05 23:30")
    chart(page, site, "show=sum&of=n&by=name", "big")
    expect(page.locator(".bars .number")).to_have_text("9,007,199,254,740,993")


@story(user="reader", sql=[SALES, "INSERT INTO sales VALUES (NULL, 'gain', 100), (NULL, 'loss', -300), (NULL, NULL, 5), (NULL, 'gain', 'n/a')",
                           "CREATE TABLE net (shop, amount)", "CREATE TABLE ids (id INTEGER PRIMARY KEY)",
                           "INSERT INTO net VALUES ('a', 1501766.49), ('a', -1501766.40), ('b', 0.1), ('b', 0.2), ('b', -0.3), ('c', 1e-20)",
                           f"{NUMBERS % 300} INSERT INTO ids SELECT 1500000000000000000 + i FROM n"])
def a_chart_draws_a_loss_to_the_left(page: Page, site: Site) -> None:
    chart(page, site, "show=max&of=amount&by=shop")
    expect(page.locator(".bars tr")).to_have_text(["gain100", "NULL5", "loss-300"])
    gain, _, loss = (bar.bounding_box() for bar in page.locator(".bars .fill").all())
    assert abs(loss["x"] + loss["width"] - gain["x"]) < 1 and abs(loss["width"] - 3 * gain["width"]) < 2, (gain, loss)
    expect(page.locator(".chart .note")).to_have_text("Values of amount that are no numbers are left out: 1.")
    chart(page, site, "show=sum&of=amount&by=shop", "net")
    expect(page.locator(".bars tr")).to_have_text(["a0.09", "b0", "c1e-20"])
    chart(page, site, "show=count&by=id", "ids")
    point_at(page, 0)
    expect(page.locator("figcaption")).to_have_text("1500000000000000000: 1")


@story(user="reader", sql=[
    SALES, f"{NUMBERS % 200} INSERT INTO sales SELECT NULL, NULL, NULL FROM n",
    f"{NUMBERS % 2557} INSERT INTO sales SELECT date('2018-01-01', i || ' days'), 's' || i, 1 FROM n",
    "INSERT INTO sales VALUES ('0000-00-00', 's1', 7), ('2023-02-30', 's1', 8)",
    "CREATE TABLE ticks (at TEXT)", f"{NUMBERS % 10500} INSERT INTO ticks SELECT date('1990-01-01', i || ' days') FROM n"])
def a_chart_says_what_it_leaves_out(page: Page, site: Site) -> None:
    note = page.locator(".chart .note")
    chart(page, site, "show=sum&of=amount&by=day&each=10")
    expect(page.locator(".plot path")).to_have_count(1)
    for share, figure in ((0, "2018-01-01: 1"), (1, "2024-12-31: 1")):
        point_at(page, share)
        expect(page.locator("figcaption")).to_have_text(figure)
    expect(note).to_have_text("Not drawn, for lack of a valid date or a number: 2023-02-30 (8), 0000-00-00 (7), NULL (NULL).")
    page.get_by_label("By which column").select_option("shop")
    expect(note).to_have_text("The largest 40 of 2,558.")
    chart(page, site, "show=count&by=at&each=10", "ticks")
    expect(note).to_have_text("The newest 10,000 of 10,500.")
    point_at(page, 1)
    expect(page.locator("figcaption")).to_have_text(site.node.query("SELECT max(at) || ': 1' FROM ticks")[0][0])
    page.get_by_role("link", name="Edit as SQL").click()
    press(page, "Chart")
    expect(note).to_have_text(re.compile("more rows than these 1,000"))
    page.goto(f"{site.node.url}/console/#/table/ticks/profile")
    expect(page.get_by_text("The 6 most frequent of 10,500.")).to_be_visible()
