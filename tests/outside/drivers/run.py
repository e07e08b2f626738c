#!/usr/bin/env python3
"""Runs libSQL's drivers, the ORMs on them, and the examples of docs/drivers.md against real nodes.

    run.py --server target/release/ferrolite [--work DIR] [--only TEXT]

The packages come from npm and PyPI into --work (default target/drivers) and are reused by the next run. --only selects the checks whose
printed name contains the text. Exit status 0 if all passed.
"""
import concurrent.futures
import contextlib
import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "support"))
import migrations
import pyexamples
from balancer import Balancer
from project import HERE, Project, expect
from pycluster import Cluster, electing
from pyexamples import Depositor, open_accounts
from pynode import token
from pypackages import add_own_package, install_pinned
from pyscript import Failed, arguments, conclude
from pysettings import DEFAULTS, HTTPS, Settings

JAVASCRIPT = ["with-client.mjs", "with-drizzle.mjs", "with-kysely.mjs", "with-prisma-adapter.mjs"]
PYTHON = ["with_libsql.py", "with_sqlalchemy.py"]
UNKNOWN = "outcome unknown"
NOT_DONE = "SQLITE_BUSY|UNAVAILABLE|STREAM_EXPIRED|TRANSACTION_TIMEOUT"
NETWORK = "fetch failed|terminated|HRANA_WEBSOCKET_ERROR|http error|connection (closed|error|reset)|error reading a body"
SCRIPT_AFTER_A_LOSS = """
import sys, libsql
db = libsql.connect(sys.argv[1])
try:
    db.execute("SELECT 1").fetchall()
except ValueError:
    print("lost")
db.cursor().executescript("CREATE TABLE t(a); INSERT INTO t VALUES(1)")
"""


class Setup(Cluster):
    """Nodes, and what an application needs to reach them. Several are behind a balancer."""

    def __init__(self, server: str, folder: str, count: int, names: str = "") -> None:
        # The balancer reads the requests.
        settings = Settings(server, folder, HTTPS if count > 1 else (), names=names, logs_in=True)
        self.scheme, self.environment = "https" if settings.tls else "http", {"TRANSACTION_MODE": settings.mode, **settings.trust}
        if settings.needs_login:
            settings.set_user("reader", password="secret", perms=["query"])
            self.environment.update(FERROLITE_TOKEN=token("app", settings.password("app")), READER_TOKEN=token("reader"))
        super().__init__(electing(settings.nodes(count)))
        self.execute = self.nodes[0].execute
        self.balancer = Balancer([node.port for node in self.nodes]) if count > 1 else None
        self.port = (self.balancer or self.nodes[0]).port

    def url(self, transport, port=None):
        return f"{self.scheme.replace('http', transport)}://localhost:{port or self.port}"

    def query(self, sql):
        return self.nodes[0].query(sql, level="linearizable")

    def check(self, work, check, transport):
        """Runs a check with a new project and an empty database."""
        for (table,) in self.query("SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'sqlite%' ORDER BY rowid DESC"):
            self.execute(["PRAGMA foreign_keys = OFF", f'DROP TABLE "{table}"'])
        with Project(work, self.url(transport), self.environment) as project:
            check(project, self)


def depositing(cluster, examples, allowed):
    """Runs each (project, example) meanwhile, with an account of its own. Every error must match the pattern `allowed`."""
    def client(account, project, example):
        process = project.start("deposits" + Path(example).suffix, example, str(account), stdin=subprocess.PIPE)
        return Depositor(f"{example} at {project.environment['FERROLITE_URL']}", process, account, 0.02, allowed)

    open_accounts(cluster.nodes[0], len(examples))
    return pyexamples.depositing(cluster.nodes[0], [client(account, *example) for account, example in enumerate(examples)], step=3)


def examples(project, cluster):
    with depositing(cluster, [(project, example) for example in JAVASCRIPT + PYTHON], allowed=None) as progress:
        progress()


def readme(project, cluster):
    expect(project.run("app.mjs"), "1\n")
    expect(cluster.query("SELECT count(*) FROM visits"), [[1]])


def javascript(project, _):
    project.run("checks.mjs")


def python(project, _):
    project.run("checks.py")


def lost_responses(project, cluster):
    """Python's driver goes on with the baton that it has used. Its user must see the network error, and nothing after it."""
    balancer = cluster.balancer
    with depositing(cluster, [(project, example) for example in PYTHON], NETWORK) as progress:
        first = next(balancer.turns)
        # A prime, so that each request of a transaction has its turn.
        balancer.losses = range(first, first + 20 * 37, 37)
        while next(balancer.turns) < balancer.losses.stop:
            progress()


def script_after_a_lost_response(project: Project, cluster: Setup) -> None:
    """`executescript` is the one call before which Python's driver sends no request that would give it a new baton."""
    balancer = Balancer([cluster.port])
    # The driver describes a query, and then runs it.
    balancer.losses = range(1, 2)
    project.write("script.py", SCRIPT_AFTER_A_LOSS)
    expect(project.run("script.py", cluster.url("http", balancer.port)), "lost\n")
    expect(cluster.query("SELECT a FROM t"), [[1]])


def failover_at_follower(project, cluster):
    """The clients' own node survives, so retries hide everything but a commit that was under way."""
    leader = cluster.leader()
    port = next(node.port for node in cluster.nodes if node is not leader)
    failover(project, cluster, port, UNKNOWN, [leader])


def failover_at_balancer(project, cluster):
    failover(project, cluster, cluster.port, f"{UNKNOWN}|{NETWORK}", (cluster.leader() for _ in range(2)))


def failover(project, cluster, port, allowed, leaders):
    http, ws = (Project(project.work, cluster.url(transport, port), cluster.environment) for transport in ("http", "ws"))
    clients = [(http, example) for example in JAVASCRIPT + PYTHON] + [(ws, "over-websocket.mjs")]
    with http, ws, depositing(cluster, clients, allowed) as progress:
        for leader in leaders:
            progress()
            leader.kill()
            try:
                progress()
            finally:
                cluster.balancer.unready = leader.port
                leader.start()
                cluster.balancer.unready = None


def overlapping(project: Project, cluster: Setup) -> None:
    """Two transactions of each ORM have written before any commits. All succeed, before and after the leader is killed under eight more."""
    leader = cluster.leader()
    follower = next(node for node in cluster.nodes if node is not leader)
    open_accounts(cluster.nodes[0], 8)
    cluster.execute(["CREATE TABLE history (id INTEGER PRIMARY KEY, account INTEGER)"])
    with contextlib.ExitStack() as stack:
        app = stack.enter_context(Project(project.work, cluster.url("http", follower.port), cluster.environment))
        commands = [["overlaps.mjs"], ["overlaps.py", "6"], ["overlaps.py", "7"]]
        processes = [stack.enter_context(app.start(*command, stdin=subprocess.PIPE)) for command in commands]
        for process in processes:
            stack.callback(process.kill)

        def step() -> list[int | str]:
            for process in processes:
                print(file=process.stdin, flush=True)
            answers = [answer for process in processes for answer in json.loads(process.stdout.readline() or "[]")]
            expect(len(answers), 8)
            return answers

        # A process that starts slowly must not let the transactions of the others expire.
        for process in processes:
            expect(process.stdout.readline(), "ready\n")
        given, certain, possible = [], set(), set()
        for is_killed in (False, True, False):
            ids = step()
            if not all(isinstance(id, int) and id > max(given, default=0) for id in ids) or len(set(ids)) < len(ids):
                raise Failed(f"after the ids {given}, the transactions got {ids}")
            given += ids
            cluster.execute(["INSERT INTO history(account) VALUES(NULL)"])
            if is_killed:
                leader.kill()
            try:
                outcomes = step()
            finally:
                if is_killed:
                    leader.start()
            for row, outcome in zip(enumerate(ids), outcomes):
                if outcome == "ok":
                    certain.add(row)
                elif is_killed and UNKNOWN in outcome:
                    possible.add(row)
                elif not (is_killed and re.search(NOT_DONE, outcome)):
                    raise Failed(f"account {row[0]}: {outcome}")
    stored = {tuple(row) for row in cluster.query("SELECT account, id FROM history WHERE account NOT NULL")}
    expect(stored - possible, certain)
    expect(cluster.query("SELECT id FROM accounts a WHERE balance != (SELECT count(*) FROM history WHERE account = a.id)"), [])


DRIVERS = [(javascript, "http"), (javascript, "ws"), (python, "http")]
MIGRATIONS = [(migrations.drizzle_migrate, "http"), (migrations.alembic, "http"), (migrations.alembic_with_a_lost_pragma, "http")]
# drizzle-kit's dialect sqlite sends no token, so these run without users.
PUSHES = [(migrations.drizzle_push, "http"), (migrations.drizzle_push_as_sqlite, "http")]
FAULTS = [(lost_responses, "http"), (failover_at_follower, "http"), (failover_at_balancer, "http")]
SETUPS = {
    "defaults": ({"count": 1, "names": DEFAULTS},
                 [(readme, "http"), (examples, "http"), (script_after_a_lost_response, "http"), *DRIVERS, *PUSHES, *MIGRATIONS]),
    "one node": ({"count": 1}, DRIVERS),
    "three nodes": ({"count": 3}, [*DRIVERS, *MIGRATIONS, *FAULTS]),
    "concurrent mode": ({"count": 3, "names": "concurrent"},
                        [(javascript, "http"), (python, "http"), *MIGRATIONS, (overlapping, "http"), (failover_at_balancer, "http")]),
}


def run(server, work, setup, only):
    """Runs the checks of one setup, each on an empty database. Returns whether each has passed."""
    settings, checks = SETUPS[setup]
    named = {f"{setup}: {check.__name__} over {transport}": (check, transport) for check, transport in checks}
    if not any(only in name for name in named):
        return []
    with tempfile.TemporaryDirectory() as folder, Setup(server, folder, **settings) as cluster:
        return [cluster.passes(name, cluster.check, work, *check) for name, check in named.items() if only in name]


def main():
    parser = arguments(__doc__, work="drivers")
    parser.add_argument("--only", default="")
    options = parser.parse_args()
    install_pinned(options.work, HERE)
    add_own_package(options.work)
    # The checks mostly wait.
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        setups = pool.map(lambda setup: run(options.server, options.work, setup, options.only), SETUPS)
        conclude([outcome for outcomes in setups for outcome in outcomes])


if __name__ == "__main__":
    main()
