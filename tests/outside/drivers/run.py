#!/usr/bin/env python3
"""Runs libSQL's drivers, the ORMs on them, and the examples of docs/drivers.md against real nodes.

    run.py --server target/release/ferrolite [--work DIR] [--only TEXT]

The packages come from npm and PyPI into --work (default target/drivers) and are reused by the next run. --only selects the checks whose
printed name contains the text. Exit status 0 if all passed.
"""
import argparse
import concurrent.futures
import contextlib
import json
import re
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "support"))
import migrations
from balancer import Balancer
from project import ROOT, Project, expect, install, token
from pynode import KEYS, STEADY, Failed, Node, free_port

JAVASCRIPT = ["with-client.mjs", "with-drizzle.mjs", "with-kysely.mjs", "with-prisma-adapter.mjs"]
PYTHON = ["with_libsql.py", "with_sqlalchemy.py"]
ACCOUNTS = "CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance INTEGER NOT NULL)"
USERS = [{"username": "app", "password": "secret", "perms": ["query", "execute"]},
         {"username": "reader", "password": "secret", "perms": ["query"]},
         {"username": "*", "perms": ["ready", "status", "join"]}]
WAIT_MAX_S = 60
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


class Cluster:
    """Running nodes. Several are behind a balancer."""

    def __init__(self, server, folder, count, users=False, https=False, mode="standard"):
        self.scheme, self.environment, tls = "https" if https else "http", {"TRANSACTION_MODE": mode}, None
        flags = [f"-transaction-mode={mode}"]
        if users:
            (folder / "users.json").write_text(json.dumps(USERS))
            flags += ["-auth", str(folder / "users.json")]
            self.environment.update(FERROLITE_TOKEN=token("app"), READER_TOKEN=token("reader"))
        if https:
            cert, key = str(folder / "server.pem"), str(folder / "server.key")
            subprocess.run(["openssl", "req", "-x509", "-nodes", "-subj", "/CN=test", "-addext", "subjectAltName=DNS:localhost", "-addext",
                            "basicConstraints=CA:FALSE", "-out", cert, "-keyout", key, "-newkey", *KEYS["EC"].split()], check=True, capture_output=True)
            flags += ["-http-cert", cert, "-http-key", key]
            tls = ssl.create_default_context(cafile=cert)
            self.environment.update(NODE_EXTRA_CA_CERTS=cert, SSL_CERT_FILE=cert)
        raft = [f"127.0.0.1:{free_port()}" for _ in range(count)]
        if count > 1:
            flags += ["-bootstrap-expect", str(count), "-join", ",".join(raft), *STEADY]
        self.nodes = [Node(server, "serve", str(folder / f"n{at}"), ["-node-id", f"n{at}", "-raft-addr", address, *flags], tls)
                      for at, address in enumerate(raft)]
        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(Node.start, self.nodes))
        self.balancer = Balancer([node.port for node in self.nodes]) if count > 1 else None
        self.port = (self.balancer or self.nodes[0]).port

    def url(self, transport, port=None):
        return f"{self.scheme.replace('http', transport)}://localhost:{port or self.port}"

    def client(self):
        return contextlib.closing(self.nodes[0].client(headers={"Authorization": f"Bearer {token('app')}"}))

    def execute(self, statements):
        with self.client() as client:
            client.execute(statements)

    def query(self, sql):
        with self.client() as client:
            return client.query(sql, level="linearizable")

    def clear(self):
        tables = self.query("SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'sqlite%' ORDER BY rowid DESC")
        for (table,) in tables:
            self.execute([f'DROP TABLE "{table}"'])

    def leader(self):
        with self.client() as client:
            nodes = json.loads(client.call("GET", "/nodes")[1])
        return next((node for at, node in enumerate(self.nodes) if nodes[f"n{at}"]["leader"]), None)


def wait(what, probe):
    end = time.monotonic() + WAIT_MAX_S
    while not (found := probe()):
        if time.monotonic() > end:
            raise Failed(f"waited {WAIT_MAX_S} s for {what}")
        time.sleep(0.05)
    return found


class Depositor(threading.Thread):
    """One process that adds 1 to its account again and again, with `deposit` of an example."""

    def __init__(self, project, example, account):
        super().__init__(name=f"{example} at {project.environment['FERROLITE_URL']}", daemon=True)
        self.account, self.done, self.errors, self.is_stopping = account, 0, [], False
        self.process = project.start("deposits" + Path(example).suffix, example, str(account), stdin=subprocess.PIPE)
        self.start()

    def run(self):
        with contextlib.suppress(BrokenPipeError), self.process:
            while not self.is_stopping:
                print(file=self.process.stdin, flush=True)
                if not (line := self.process.stdout.readline().strip()):
                    return
                if line == "ok":
                    self.done += 1
                else:
                    self.errors.append(line)
                time.sleep(0.02)

    def wait_for(self, count):
        try:
            wait(f"deposit {count}", lambda: self.done >= count or not self.is_alive())
            expect(self.process.poll(), None)
        except Failed as failure:
            raise Failed(f"{self.name}: {failure}; last errors: {self.errors[-3:]}") from None


@contextlib.contextmanager
def depositing(cluster, examples, allowed):
    """Runs each (project, example) meanwhile. Then checks the balances, and that every error matches the pattern `allowed`."""
    cluster.execute([ACCOUNTS] + [f"INSERT INTO accounts VALUES({account}, 0)" for account in range(len(examples))])
    clients = [Depositor(project, example, account) for account, (project, example) in enumerate(examples)]

    def progress():
        for client, count in [(client, client.done + 3) for client in clients]:
            client.wait_for(count)

    try:
        yield progress
        for client in clients:
            client.is_stopping = True
        wait("the last deposits", lambda: not any(client.is_alive() for client in clients))
    finally:
        for client in clients:
            client.process.kill()
    balances = dict(cluster.query("SELECT id, balance FROM accounts"))
    wrong = [f"{client.name}: {error}" for client in clients for error in client.errors if not (allowed and re.search(allowed, error))]
    wrong += [f"{client.name}: {client.done} deposits and {len(client.errors)} errors, but the balance is {balances[client.account]}"
              for client in clients if not client.done <= balances[client.account] <= client.done + len(client.errors)]
    if wrong:
        raise Failed("\n".join(wrong))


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


def script_after_a_lost_response(project: Project, cluster: Cluster) -> None:
    """`executescript` is the one call before which Python's driver sends no request that would give it a new baton."""
    balancer = Balancer([cluster.port])
    # The driver describes a query, and then runs it.
    balancer.losses = range(1, 2)
    project.write("script.py", SCRIPT_AFTER_A_LOSS)
    expect(project.run("script.py", cluster.url("http", balancer.port)), "lost\n")
    expect(cluster.query("SELECT a FROM t"), [[1]])


def failover_at_follower(project, cluster):
    """The clients' own node survives, so `retry` hides everything but a commit that was under way."""
    leader = wait("a leader", cluster.leader)
    port = next(node.port for node in cluster.nodes if node is not leader)
    failover(project, cluster, port, UNKNOWN, [leader])


def failover_at_balancer(project, cluster):
    failover(project, cluster, cluster.port, f"{UNKNOWN}|{NETWORK}", (wait("a leader", cluster.leader) for _ in range(2)))


def failover(project, cluster, port, allowed, leaders):
    http, ws = (Project(project.work, cluster.url(transport, port), cluster.environment) for transport in ("http", "ws"))
    clients = [(http, example) for example in JAVASCRIPT + PYTHON] + [(ws, "with-client.mjs")]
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


def overlapping(project: Project, cluster: Cluster) -> None:
    """Two transactions of each ORM have written before any commits. All succeed, before and after the leader is killed under eight more."""
    leader = wait("a leader", cluster.leader)
    follower = next(node for node in cluster.nodes if node is not leader)
    cluster.execute([ACCOUNTS, "CREATE TABLE history (id INTEGER PRIMARY KEY, account INTEGER)",
                     *(f"INSERT INTO accounts VALUES({account}, 0)" for account in range(8))])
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
    "one node": ({"count": 1}, [(readme, "http"), (examples, "http"), (script_after_a_lost_response, "http"), *DRIVERS, *PUSHES, *MIGRATIONS]),
    "HTTPS and users": ({"count": 1, "users": True, "https": True}, DRIVERS),
    "three nodes": ({"count": 3, "users": True}, [*DRIVERS, *MIGRATIONS, *FAULTS]),
    "concurrent mode": ({"count": 3, "users": True, "mode": "concurrent"},
                        [(javascript, "http"), (python, "http"), *MIGRATIONS, (overlapping, "http"), (failover_at_balancer, "http")]),
}


def run(server, work, setup, only):
    """Runs the checks of one setup, each on an empty database. Returns whether each has passed."""
    settings, checks = SETUPS[setup]
    named = {f"{setup}: {check.__name__} over {transport}": (check, transport) for check, transport in checks}
    passed = []
    if not any(only in name for name in named):
        return passed
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(server, Path(folder), **settings)
        for name, (check, transport) in named.items():
            if only not in name:
                continue
            began = time.monotonic()
            try:
                cluster.clear()
                with Project(work, cluster.url(transport), cluster.environment) as project:
                    check(project, cluster)
                print(f"{name}: passed in {time.monotonic() - began:.0f} s", flush=True)
                passed.append(True)
            except Failed as failure:
                print(f"{name}: FAILED\n{failure}\n" + "\n\n".join(node.tail(5) for node in cluster.nodes), flush=True)
                passed.append(False)
        for node in cluster.nodes:
            node.kill()
    return passed


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--server", required=True, type=Path)
    parser.add_argument("--work", default=ROOT / "target/drivers", type=Path)
    parser.add_argument("--only", default="")
    options = parser.parse_args()
    work = options.work.resolve()
    install(work)
    # The checks mostly wait.
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        setups = pool.map(lambda setup: run(str(options.server.resolve()), work, setup, options.only), SETUPS)
        passed = [outcome for outcomes in setups for outcome in outcomes]
    print(f"{sum(passed)} of {len(passed)} checks passed")
    sys.exit(0 if passed and all(passed) else 1)


if __name__ == "__main__":
    main()
