"""What stories share: nodes with the settings of `ferrolite init`, three users, and ways to disturb a request.

    @story(user="writer", sql=["CREATE TABLE t (a)"])
    def something_happens(page, site): ...

`stories.py` runs those of all files `*_stories.py`.
"""
import contextlib
import functools
import json
import os
import re
import shutil
import ssl
import tempfile
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from playwright.sync_api import Browser, BrowserType, Locator, Page, Route
from pycluster import Cluster
from pynode import Node, login
from pyscript import output

STORIES: list[Callable[[Browser, str, str], None]] = []
PASSWORD = "secret"
USERS = [
    {"username": "admin", "password": PASSWORD, "perms": ["all"]},
    {"username": "writer", "password": PASSWORD, "perms": ["ui", "query", "execute"]},
    {"role": "reading", "tables": {"*": ["read"]}},
    {"username": "reader", "password": PASSWORD, "perms": ["ui"], "roles": ["reading"]},
    {"role": "updating", "tables": {"*": ["read", "update"]}},
    {"username": "clerk", "password": PASSWORD, "perms": ["ui"], "roles": ["updating"]},
]
EVERYBODY = ("admin", "writer", "reader")
WRITES = re.compile(r"/db/(execute|request)\b")


def launch(kind: BrowserType, screen: dict[str, str] | None = None) -> Browser:
    """Starts Debian's build of a browser. With the environment of a `screen`, it has a window there."""
    options = {"headless": screen is None, "env": screen}
    if kind.name == "firefox":
        # This channel speaks WebDriver BiDi, so it needs no patched build.
        settings = {"network.dns.forceResolve": "127.0.0.1"}
        return kind.launch(channel="moz-firefox", executable_path=shutil.which("firefox-esr"), firefox_user_prefs=settings, **options)
    flags = ["--window-position=0,0", "--window-size=1280,800", "--ignore-certificate-errors"] if screen else []
    return kind.launch(executable_path=shutil.which("chromium"), args=["--host-resolver-rules=MAP *.example 127.0.0.1", *flags], **options)


class Site(Cluster):
    """What `ferrolite init` sets up, with USERS. `node` serves the console, and its methods act as the administrator."""

    def __init__(self, browser: Browser, server: str, folder: str, count: int = 1, flags: Sequence[str] = ()) -> None:
        os.makedirs(folder)
        super().__init__([Node(server, "serve", f"{folder}/n{number}", name=f"n{number}") for number in range(1, count + 1)])
        self.browser, self.folder, self.node = browser, folder, self.nodes[0]
        output(server, "init", f"{folder}/site", *(f"localhost:{5000 + 2 * at}" for at in range(count)))
        for at, node in enumerate(self.nodes):
            settings = Path(folder, "site", f"localhost_{5000 + 2 * at}")
            others = [user for user in json.loads((settings / "users.json").read_text()) if user["username"] != "admin"]
            (settings / "users.json").write_text(json.dumps(USERS + others))
            # Only the addresses differ, because a free port need not have a free neighbour.
            node.flags = ["-config", str(settings), "-http-adv-addr", f"localhost:{node.port}", "-raft-adv-addr", node.raft, "-busy-poll", "0", *flags]
            if count > 1:
                node.flags += ["-join", ",".join(other.raft for other in self.nodes)]
            node.tls, node.headers = ssl.create_default_context(cafile=f"{folder}/site/ca.pem"), login("admin")

    @contextlib.contextmanager
    def visit(self, user: str | None = "admin", address: str = "", node: Node | None = None, **options: object) -> Iterator[Page]:
        """A page of a user who has answered the browser's password dialog. `options` are those of a context. No script may fail."""
        problems: list[str] = []
        credentials = {"username": user, "password": PASSWORD} if user else None
        with self.browser.new_context(ignore_https_errors=True, http_credentials=credentials, **options) as context:
            page = context.new_page()
            page.set_default_timeout(20000)
            page.on("pageerror", lambda error: problems.append(str(error)))
            page.goto(f"{(node or self.node).url}/console/{address}")
            try:
                yield page
            except Exception:
                page.screenshot(path=os.path.join(tempfile.gettempdir(), os.path.basename(self.folder) + ".png"))
                raise
        assert problems == [], problems


def story(user: str | tuple[str, ...] = "admin", sql: Sequence[str] = (), address: str = "", nodes: int = 1, flags: Sequence[str] = (), **options: object):
    """Registers `act(page, site)`. It gets a site of its own, on which `sql` has run, and the page of `user` at `address`.

    Several users act one after another on the same site.
    """
    def register(act: Callable[[Page, Site], None]):
        @functools.wraps(act)
        def tell(browser: Browser, server: str, folder: str) -> None:
            with Site(browser, server, os.path.join(folder, act.__name__), nodes, flags) as site:
                if sql:
                    site.node.execute(sql)
                for name in (user,) if isinstance(user, str) else user:
                    with site.visit(name, address, **options) as page:
                        act(page, site)

        STORIES.append(tell)
        return tell

    return register


def press(within: Page | Locator, label: str) -> None:
    within.get_by_role("button", name=label, exact=True).click()


def double_click(page: Page, button: Locator, pause_ms: int = 250) -> None:
    """As a hand does it: the first answer has time to arrive, and the second click hits whatever is there by then."""
    button.hover()
    for count in (1, 2):
        page.mouse.down(click_count=count)
        page.mouse.up(click_count=count)
        page.wait_for_timeout(pause_ms)


@contextlib.contextmanager
def losing(page: Page, count: float = 1, url: re.Pattern[str] | str = WRITES) -> Iterator[list[str | None]]:
    """The node gets the next `count` requests to `url`, but the page gets no response. Gives the idempotency keys of all requests."""
    keys: list[str | None] = []

    def lose(route: Route) -> None:
        keys.append(route.request.headers.get("idempotency-key"))
        if len(keys) > count:
            route.fallback()
        else:
            route.fetch()
            route.abort("connectionreset")

    page.route(url, lose)
    yield keys
    page.unroute(url, lose)
    assert keys, "no response was lost"
