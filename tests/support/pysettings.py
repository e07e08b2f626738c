"""The settings of a test cluster: those of `ferrolite init`, changed by lines of settings.txt. settings.rs says why nodes get them as flags."""
import json
import os
import random
import re
import ssl
import tempfile
import tomllib
from collections.abc import Sequence
from pathlib import Path

from pycluster import numbered
from pynode import Json, Node, login, users
from pyscript import expect, output

VARIABLE = "FERROLITE_TEST_SETUP"
PRODUCTION, DEFAULTS = "production", "defaults"
LINES = [line.split() for line in Path(__file__).with_name("settings.txt").read_text().splitlines() if line and not line.startswith("#")]
# The launchers name and connect their nodes.
OF_LAUNCHERS = {"node-id", "http-addr", "raft-addr", "http-adv-addr", "raft-adv-addr", "join", "bootstrap-expect"}
# Flags that a suite can only control together.
HTTPS = ("http-cert", "http-key")
AUTH = ("auth", "join-as")


def draw(seed: int) -> str:
    """The names of the lines for a seed, unless the environment has chosen some."""
    rng = random.Random(f"settings {seed}")
    names = [name for name, percent, *_ in LINES if rng.randrange(100) < int(percent)] or [PRODUCTION]
    return os.environ.get(VARIABLE) or (names[0] if names[0] in (PRODUCTION, DEFAULTS) else ",".join(names))


class Settings:
    """For one cluster, whose files and backups go into a new directory in `folder`.

    The suite itself controls the flags whose names begin with one of `own`, so those are left out. `names` chooses lines of the table, in
    place of the environment. Clients need no password, unless the suite `logs_in`.
    """

    def __init__(self, server: str, folder: str | Path, own: Sequence[str] = (), *, names: str = "", logs_in: bool = False) -> None:
        self.server, self.folder = server, folder
        self.site = Path(tempfile.mkdtemp(prefix="site-", dir=folder)).resolve()
        chosen = set((names or os.environ.get(VARIABLE) or PRODUCTION).split(","))
        unknown = chosen - {name for name, *_ in LINES}
        expect(not unknown, f"settings.txt has no line {', '.join(unknown)}")
        values = {}
        if DEFAULTS not in chosen:
            chosen.add(PRODUCTION)
            values = self._init()
        for name, _, *flags in LINES:
            if name in chosen:
                values.update(flag[1:].partition("=")[::2] for flag in flags)
        self.values = {name: value for name, value in values.items() if value and not name.startswith(tuple(own))}
        self.flags = [f"-{name}={value}" for name, value in self.values.items()]
        self.mode = self.values.get("transaction-mode", "standard")
        ca = str(self.site / "ca.pem")
        self.tls = ssl.create_default_context(cafile=ca) if "http-cert" in self.values else None
        # The variables with which other programs trust the nodes.
        self.trust = dict.fromkeys(["SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS", "FERROLITE_CA_CERT"], ca) if self.tls else {}
        self.needs_login = logs_in and "auth" in self.values
        if "auth" in self.values:
            self.set_user("app", transaction_mode=self.mode)
            if not logs_in:
                self.set_user("*", perms=["all"])

    def _init(self) -> dict[str, str]:
        """Makes a site with one host. Returns that host's settings, with the transaction mode of the user `app`."""
        output(self.server, "init", f"-backup=file://{self.site}/backups", str(self.site), "localhost")
        host, values = self.site / "localhost", {}
        for name, value in tomllib.loads((host / "ferrolite.toml").read_text()).items():
            if name not in OF_LAUNCHERS:
                text = value if isinstance(value, str) else json.dumps(value)
                values[name] = str(host / text) if (host / text).is_file() else text
        [app] = (user for user in json.loads(Path(values["auth"]).read_text()) if user["username"] == "app")
        return values | {"transaction-mode": app.get("transaction_mode", "")}

    def set_user(self, name: str, **keys: Json) -> None:
        """Adds a user, or changes some of its keys."""
        entries = {user["username"]: user for user in json.loads(Path(self.values["auth"]).read_text())}
        entries.setdefault(name, {"username": name}).update(keys)
        users(self.values["auth"], list(entries.values()))

    def password(self, user: str) -> str:
        [password] = re.findall(rf"RQLITE_USER={user}:(\w+)", (self.site / f"{user}.env").read_text())
        return str(password)

    def as_app(self, url: str) -> str:
        """The URL with the credentials of the user `app`, if clients need any."""
        return url.replace("//", f"//app:{self.password('app')}@", 1) if self.needs_login else url

    def nodes(self, count: int, flags: Sequence[str] = (), serve_args: str = "serve") -> list[Node]:
        """The nodes n1, n2 and so on, which are not started. `flags` override the settings, and the nodes' own clients may do everything."""
        nodes = numbered(self.server, self.folder, count, [*self.flags, *flags], self.tls, serve_args)
        for node in nodes:
            node.headers = login("admin", self.password("admin")) if self.needs_login else {}
        return nodes

    def node(self, *flags: str) -> Node:
        return self.nodes(1, flags)[0]
