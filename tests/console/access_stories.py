"""A missing permission is a message, and the page asks only for what its user may see."""
import contextlib
import json
import os
import subprocess
import time
from pathlib import Path

from kit import PASSWORD, STORIES, Site, launch, press, story
from playwright.sync_api import expect
from pynode import login
from pyscript import wait

NOTES = ["CREATE TABLE notes (text TEXT)", "INSERT INTO notes VALUES ('first')"]


def change_users(site, change, user, path, status):
    """Replaces the users by `change(users)`, and waits until `path` gives `user` that status."""
    file = next(Path(site.folder, "site").glob("*/users.json"))
    file.write_text(json.dumps(change(json.loads(file.read_text()))))
    wait("the node has read its users", lambda: site.node.call("GET", path, headers=login(user) if user else {"Authorization": ""})[0] == status)


def changed(name, **fields):
    return lambda users: [user | fields if user.get("username") == name else user for user in users]


def visit_all_pages(page):
    expect(page.locator("#tables a")).to_have_count(1)
    page.get_by_role("link", name="Cluster").click()
    expect(page.get_by_text("The nodes are not shown. This needs the permission status.")).to_be_visible()
    expect(page.get_by_text("This needs the permission activity.")).to_be_visible()
    page.get_by_role("link", name="Backups").click()
    for permission in ("status", "backup", "load"):
        expect(page.get_by_text(f"This needs the permission {permission}.")).to_be_visible()
    expect(page.locator("main button")).to_have_count(0)
    page.locator("#tables a").click()
    expect(page.get_by_role("cell", name="first")).to_be_visible()


@story("admin", NOTES)
def the_page_asks_only_for_what_its_user_may_see(page, site):
    expect(page.locator("#state")).to_have_text("n1 · leader")
    for user in ("writer", "reader"):
        with site.visit(user) as other:
            paths = set()
            other.on("request", lambda request, paths=paths: paths.add(request.url.split("/", 3)[3].split("?")[0]))
            other.reload()
            expect(other.get_by_text(f"Signed in as {user}")).to_be_visible()
            visit_all_pages(other)
            assert {path for path in paths if not path.startswith("console/")} == {"db/query"}, paths


@story("admin", NOTES)
def a_wrong_password_signs_nobody_in(_, site):
    change_users(site, lambda users: [user for user in users if user.get("username") != "*"] + [{"username": "*", "perms": ["ui", "ready", "status"]}],
                 None, "/console/", 200)
    with site.visit(None) as page:
        form = page.get_by_role("dialog", name="Sign in")
        form.get_by_label("Name").fill("writer")
        form.get_by_label("Password").fill("wrong")
        press(form, "Sign in")
        expect(form.get_by_role("alert")).to_have_text("Wrong name or password.")
        expect(page.locator("#user")).to_have_text("")
        assert page.evaluate("sessionStorage.getItem('authorization')") is None
        form.get_by_label("Password").fill(PASSWORD)
        press(form, "Sign in")
        expect(page.locator("#user")).to_have_text("Signed in as writer")
        expect(page.get_by_text("1 table", exact=True)).to_be_visible()
        # A user who lacks a permission is not asked for a password again, but one whose password has changed is.
        change_users(site, changed("writer", perms=["ui"]), "writer", "/db/query?q=SELECT+1", 401)
        page.locator("#tables a").click()
        expect(page.locator("main").get_by_role("alert")).to_have_text("This needs the permission query.")
        expect(form).to_have_count(0)
        change_users(site, changed("writer", password="other", perms=["query"]), "admin", "/status", 200)
        wait("the password has changed", lambda: site.node.call("GET", "/db/query?q=SELECT+1", headers=login("writer", "other"))[0] == 200)
        page.reload()
        expect(form).to_be_visible()
        expect(page.locator("#user")).to_have_text("")


@contextlib.contextmanager
def screen():
    """The environment of programs that use a screen of their own."""
    with subprocess.Popen(["Xvfb", "-displayfd", "1", "-screen", "0", "1280x800x24", "-nolisten", "tcp"], stdout=subprocess.PIPE, text=True) as server:
        try:
            yield os.environ | {"DISPLAY": ":" + server.stdout.readline().strip()}
        finally:
            server.terminate()


def the_password_dialog_of_the_browser_comes_once(browser, server, folder):
    """Only a browser with a window has that dialog. While it is open, the request that has caused it gets no response."""
    with Site(browser, server, os.path.join(folder, "window")) as site, screen() as variables:
        site.node.execute(NOTES)
        with launch(browser.browser_type, variables) as window:
            page = window.new_page(no_viewport=True, ignore_https_errors=True)
            page.evaluate("address => { setTimeout(() => { location.href = address; }); }", site.node.url + "/console/")
            # Nothing tells when the dialog is open, and keys that come too early are lost.
            end = time.monotonic() + 60
            while subprocess.run(["xdotool", "search", "--name", "Ferrolite"], env=variables, capture_output=True, check=False).returncode:
                assert time.monotonic() < end, "the dialog has not taken the password"
                page.wait_for_timeout(2000)
                subprocess.run(["xdotool", "mousemove", "640", "200", "key", "ctrl+a", "type", f"reader\t{PASSWORD}"], env=variables, check=True)
                subprocess.run(["xdotool", "key", "Return"], env=variables, check=True)
                page.wait_for_timeout(1000)
            expect(page.locator("#user")).to_have_text("Signed in as reader")
            visit_all_pages(page)
            # The page does not know of this change, so the node itself refuses.
            change_users(site, changed("reader", roles=[]), "reader", "/db/query?q=SELECT+1", 401)
            page.get_by_role("link", name="Structure").click()
            expect(page.locator("main").get_by_role("alert")).to_have_text("This needs the permission query.")
            change_users(site, changed("reader", roles=["reading"]), "reader", "/db/query?q=SELECT+1", 200)
            page.reload()
            expect(page.get_by_text("Definition")).to_be_visible()


STORIES.append(the_password_dialog_of_the_browser_comes_once)
