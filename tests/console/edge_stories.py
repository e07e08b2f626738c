"""The stories about edge replicas. `stories.py` runs them."""
import os

from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect
from pynode import Node

NAME = "<b>van & shop"


def open_page(browser, node, address, problems):
    page = browser.new_page()
    page.on("pageerror", lambda error: problems.append(str(error)))
    page.on("console", lambda message: message.type in ("error", "warning") and problems.append(message.text))
    page.goto(f"{node.url}/console/{address}")
    return page


def an_edge_replica_is_listed_and_has_a_console(browser, server, folder):
    source, edge = (Node(server, "serve", os.path.join(folder, name)) for name in ("source", "edge"))
    source.start()
    source.execute(["CREATE TABLE prices (item TEXT)", "INSERT INTO prices VALUES ('tea')"])
    url, problems = source.url, []
    page = open_page(browser, source, "#/cluster", problems)
    expect(page.locator(".node.leader")).to_be_visible()
    expect(page.locator(".fleet")).to_be_hidden()
    edge.name, edge.source = NAME, url
    edge.flags = ["-outbox", "1MiB"]
    edge.start()
    row = page.locator(".fleet tbody td")
    expect(row).to_contain_text([NAME, ".", "n1", "connected", "0 entries", "just now", "0 waiting, 0 rejected"])
    page.close()

    page = open_page(browser, edge, "#/table/prices", problems)
    expect(page.get_by_role("cell", name="tea")).to_be_visible()
    expect(page.locator("#state")).to_have_text(NAME + " · edge replica")
    page.get_by_role("link", name="Query").click()
    for sql, level, answer in (("SELECT upper(item) FROM prices", "default", "TEA"), ("DELETE FROM prices", "default", url),
                               ("SELECT 'local' || item FROM prices", "none (local)", "localtea"), ("SELECT 1", "linearizable", url)):
        page.get_by_role("textbox", name="SQL").fill(sql)
        page.get_by_label("Consistency level").select_option(label=level)
        page.get_by_role("button", name="Run").click()
        expect(page.locator(".results")).to_contain_text(answer)
    page.get_by_role("link", name="Backups").click()
    expect(page.get_by_text("at the cluster")).to_be_visible()
    page.get_by_role("link", name="Cluster").click()
    expect(page.locator(".summary")).to_have_text("This edge replica follows its source.")
    expect(page.locator(".picture")).to_contain_text(url)
    source.kill()
    expect(page.locator(".summary")).to_contain_text("is not connected to its source")
    expect(page.get_by_text("Nothing is running")).to_be_visible()
    expect(page.locator(".failure, .no-leader, #alarms:visible")).to_have_count(0)
    assert Axe().run(page).violations_count == 0
    page.close()
    assert problems == [], problems
    edge.kill()


def a_fleet_of_a_thousand_shows_the_worst_first(browser, server, folder):
    node = Node(server, "serve", os.path.join(folder, "fleet"))
    node.start()
    edges = [{"name": f"shop-{number}", "version": "1.0.0", "source": "n1", "connected": number != 700,
              "lag_entries": 5000 if number == 900 else 0, "last_contact_seconds": 7300 if number == 700 else 1} for number in range(1000)]
    problems = []
    page = open_page(browser, node, "", problems)
    page.route("**/edges", lambda route: route.fulfill(json={"edges": edges, "unreachable": ["n2"]}))
    page.get_by_role("link", name="Cluster").click()
    fleet, names = page.locator(".fleet"), page.locator(".fleet td:first-child")
    for text in ("999 connected, 1 away", "2 hours ago", "900 more are not listed", "Node n2 does not answer"):
        expect(fleet).to_contain_text(text)
    expect(fleet).not_to_contain_text("Outbox")
    assert names.all_inner_texts()[:5] == ["shop-700", "shop-900", "shop-0", "shop-1", "shop-2"]
    assert Axe().run(page).violations_count == 0
    page.get_by_label("Find an edge replica").fill("SHOP-987")
    expect(names).to_have_text(["shop-987"])
    page.close()
    assert problems == [], problems
    node.kill()


STORIES = (an_edge_replica_is_listed_and_has_a_console, a_fleet_of_a_thousand_shows_the_worst_first)
