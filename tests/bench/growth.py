#!/usr/bin/env python3
"""How the CPU time of a request grows with each of its dimensions.

    growth.py --server target/release/ferrolite [--cap 10] [--list] [PATTERN...]

A case is a load on a route. It runs at its usual size, and at ten and a hundred times that. It fails if the last step multiplies its
CPU time by more than twice the larger of ten and stock SQLite's factor. A PATTERN is a regular expression for "load: route".

Schema changes are left out where the schema grows: each costs time in proportion to it. So does every statement in a build with debug
assertions, which therefore fails the cases with many tables.
"""
import contextlib
import functools
import itertools
import json
import os
import re
import resource
import socket
import sqlite3
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import rig
from pynode import Client, Json, login, users
from pyscript import expect, folder_in_memory
from rig import Failed, Node

STEP = 10
MARGIN = 2
# Below this, the node's own timers can decide the factor.
FLOOR_S = 0.03
ATTEMPTS = 3
TABLE = "CREATE TABLE t(a, b);"
INSERT = "INSERT INTO t VALUES(1, 'a;b')"
ADMIN = {"username": "admin", "password": "secret", "perms": ["all"]}
RIGHTS = ["read", "insert", "update", "delete"]
FLAGS = {"plain": [], "concurrent": ["-transaction-mode", "concurrent"], "changes": ["-changes-size", "64MB", "-fk"], "roles": []}


@dataclass
class Work:
    """A statement is SQL, or a list of SQL and its parameters, as for /db/execute."""
    statements: list[Json]
    schema: str = TABLE

    def pairs(self) -> Iterator[tuple[str, Json]]:
        for it in self.statements:
            sql, *values = [it] if isinstance(it, str) else it
            yield sql, values[0] if values and isinstance(values[0], dict) else values

    def unseen(self, number: int) -> "Work":
        """A comment keeps the node from using what it has compiled for an earlier run."""
        def marked(sql: str) -> str:
            return f"{sql} /* {number} */" if sql.startswith(("INSERT", "SELECT", "UPDATE")) else sql
        return Work([marked(it) if isinstance(it, str) else [marked(it[0]), *it[1:]] for it in self.statements], self.schema)

    def script(self) -> str:
        return "".join(sql + ";\n" for sql, _ in self.pairs())


def each(count: int, pattern: str, between: str = ", ") -> str:
    return between.join(pattern.replace("#", str(number)) for number in range(count))


def listed(count: int, *patterns: str) -> list[Json]:
    return [pattern.replace("#", str(number)) for number in range(count) for pattern in patterns]


def names(count: int) -> dict[str, int]:
    return {f"p{number}": number for number in range(count)}


def wide(count: int, *statements: str) -> Work:
    """Each copy has its own text. Otherwise the factor would compare a cached statement with one that is too large for the cache."""
    return Work(listed(5, *(it + " /* # */" for it in statements)), TABLE + f"CREATE TABLE w({each(count, 'c#')}); INSERT INTO w(c0) VALUES(1);")


def tables(count: int, definition: str, *patterns: str) -> Work:
    return Work(listed(count, *patterns), TABLE + each(count, definition, ""))


def in_transaction(statements: list[Json]) -> Work:
    return Work(["BEGIN", *statements, "COMMIT"])


class Bench:
    """A node of each kind, started when it is needed."""

    def __init__(self, server: str, folder: str, cap_s: float) -> None:
        self.server, self.folder, self.cap_s = server, Path(folder), cap_s
        self.nodes: dict[str, Node] = {}
        self.schemas: dict[str, str] = {}
        self.numbers = itertools.count()

    def new_node(self, flags: list[str], entries: list[Json]) -> Node:
        data = str(self.folder / str(next(self.numbers)))
        node = Node(self.server, "serve", data, ["-busy-poll", "0", *flags, *(users(data + ".json", entries) if entries else [])])
        node.headers = login("admin") if entries else {}
        return node

    def node(self, kind: str, schema: str) -> Node:
        """The schema arrives as a file, because creating many tables is slow."""
        if kind not in self.nodes:
            role = {"role": "app", "tables": dict.fromkeys(["t", "w", *listed(2000, "t#")], RIGHTS)}
            entries = [ADMIN, role, {"username": "app", "password": "secret", "roles": ["app"]}]
            self.nodes[kind] = self.new_node(FLAGS[kind], entries if kind == "roles" else [])
            self.nodes[kind].start()
        node = self.nodes[kind]
        if self.schemas.get(kind) != schema:
            checked(*node.call("POST", "/db/load", database(schema)))
            node.execute([INSERT])
            node.query("SELECT count(*) FROM t")
            self.schemas[kind] = schema
        return node

    def client(self, node: Node, user: str = "") -> contextlib.closing[Client]:
        return contextlib.closing(node.client(self.cap_s, login(user) if user else None))

    def discard(self) -> None:
        while self.nodes:
            self.nodes.popitem()[1].kill()
        self.schemas.clear()


def checked(status: int, body: bytes) -> bytes:
    error = re.search(rb'"(error|message)":.{0,200}', body)
    expect(status == 200 and not error, f"status {status}: {error[0] if error else body[:200]!r}")
    return body


def cpu_seconds(node: Node) -> float:
    """Reads the CPU clock of the process, which is finer than the ticks in /proc."""
    return time.clock_gettime(~node.process.pid << 3 | 2)


@functools.cache
def database(schema: str) -> bytes:
    with contextlib.closing(sqlite3.connect(":memory:")) as connection:
        connection.executescript(f"BEGIN; {schema} COMMIT")
        return connection.serialize()


def stock(work: Work) -> float:
    with contextlib.closing(sqlite3.connect(":memory:", isolation_level=None)) as connection:
        connection.deserialize(database(work.schema))
        connection.execute(INSERT)
        pairs = []
        for sql, values in work.pairs():
            if sql.startswith("."):
                continue
            # Python runs one statement at a time.
            parts = re.split("; (?=INSERT|SELECT)", sql)
            is_shared = len(parts) == 1 or isinstance(values, dict)
            pairs += [(part, values if is_shared else values[at:at + 1]) for at, part in enumerate(parts)]
        began = time.process_time()
        for sql, values in pairs:
            connection.execute(sql, values).fetchall()
        return time.process_time() - began


@functools.cache
def stock_factor(work: Callable[[int], Work], size: int) -> float:
    small, large = (min(map(stock, [work(it)] * ATTEMPTS)) for it in (size, size * STEP))
    return large / small


# The routes. Each returns CPU seconds.

Route = Callable[[Bench, Work], float]


def posting(path: str, body: Callable[[Work], Json] = lambda work: work.statements, kind: str = "plain") -> Route:
    def route(bench: Bench, work: Work) -> float:
        node = bench.node(kind, work.schema)
        with bench.client(node, "app" if kind == "roles" else "") as client:
            began = cpu_seconds(node)
            checked(*client.call("POST", path, body(work)))
            return cpu_seconds(node) - began
    return route


def hrana_statements(work: Work) -> list[Json]:
    def integer(value: int) -> Json:
        return {"type": "integer", "value": str(value)}

    return [{"sql": sql, "named_args": [{"name": name, "value": integer(value)} for name, value in values.items()]} if isinstance(values, dict)
            else {"sql": sql, "args": [integer(value) for value in values]} for sql, values in work.pairs()]


def pipeline(*requests: Json) -> Json:
    return {"requests": [*requests, {"type": "close"}]}


def executes(work: Work) -> list[Json]:
    return [{"type": "execute", "stmt": statement} for statement in hrana_statements(work)]


def batch(work: Work) -> Json:
    """Each step depends on the one before, as in the drivers' batches."""
    statements = hrana_statements(in_transaction(work.statements))
    steps = [{"stmt": it, "condition": {"type": "ok", "step": at - 1} if at else None} for at, it in enumerate(statements)]
    return pipeline({"type": "batch", "batch": {"steps": steps}})


def interactive(kind: str, per_request: int = 100, beside: str = "") -> Route:
    """A transaction of Hrana that stays open between its requests. Another client commits `beside` after each of them."""
    def route(bench: Bench, work: Work) -> float:
        node, middle, baton = bench.node(kind, work.schema), executes(work), None
        parts = [middle[at:at + per_request] for at in range(0, len(middle), per_request)]
        with bench.client(node, "app" if kind == "roles" else "") as client:
            began = cpu_seconds(node)
            for requests in [executes(Work(["BEGIN"])), *parts, pipeline(*executes(Work(["COMMIT"])))["requests"]]:
                baton = json.loads(checked(*client.call("POST", "/v3/pipeline", {"baton": baton, "requests": requests})))["baton"]
                if beside:
                    client.execute([beside])
            return cpu_seconds(node) - began
    return route


def shell(bench: Bench, work: Work) -> float:
    """Only the shell's own time: the node's is that of the other routes."""
    node = bench.node("changes", work.schema)
    variables = {name: value for name, value in os.environ.items() if not name.startswith(("RQLITE_", "FERROLITE_"))}
    began = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    rig.output(bench.server, "shell", input=work.script(), env=variables | {"RQLITE_HOST": node.url}, timeout=bench.cap_s)
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - began


def dump(bench: Bench, work: Work) -> float:
    node = bench.node("plain", work.schema)
    with bench.client(node) as client:
        began = cpu_seconds(node)
        checked(*client.call("GET", "/db/backup?fmt=sql"))
        return cpu_seconds(node) - began


def csv(work: Work) -> str:
    return (each(work.schema.count(", c") + 1, "c#", ",") + "\n") * 20


ROUTES: dict[str, Route] = {
    "execute": posting("/db/execute"),
    "atomic": posting("/db/execute?transaction"),
    "request": posting("/db/request"),
    "changes": posting("/db/execute?transaction", kind="changes"),
    "roles": posting("/db/request", kind="roles"),
    "query": posting("/db/query"),
    "associative": posting("/db/query?associative"),
    "strong": posting("/db/query?level=strong"),
    "load": posting("/db/load", Work.script),
    "split": posting("/db/sql?split", lambda work: [work.script()]),
    "import": posting("/db/import?table=w", csv),
    "foreign dump": posting("/db/import?dry_run", lambda work: "SET client_encoding = 'UTF8';\n" + work.schema + work.script()),
    "dump": dump,
    "queue": posting("/db/execute?queue&wait"),
    "cursor": posting("/v3/cursor", lambda work: {"batch": batch(work)["requests"][0]["batch"]}),
    "pipeline": posting("/v3/pipeline", lambda work: pipeline(*executes(work))),
    "batch": posting("/v3/pipeline", batch),
    "sequence": posting("/v3/pipeline", lambda work: pipeline({"type": "sequence", "sql": work.script()})),
    "transaction": interactive("plain"),
    "concurrent": interactive("concurrent"),
    "transaction with roles": interactive("roles"),
    "transaction in steps": interactive("plain", 1),
    "concurrent in steps": interactive("concurrent", 1),
    "concurrent beside a writer": interactive("concurrent", 1, "INSERT INTO t0(a) VALUES(1)"),
    "shell": shell,
}
WRITES = "execute,changes,roles,batch,transaction,concurrent"
READS = "query,request,roles,pipeline,concurrent"
SCRIPTS = "shell,load,sequence"
PLAIN = "CREATE TABLE t#(id INTEGER PRIMARY KEY, a);"
REBUILD = ("CREATE TABLE new#(a, b)", "INSERT INTO new# SELECT * FROM r", "DROP TABLE r", "ALTER TABLE new# RENAME TO r")

# The name, the usual size, the routes, and the work of a size.
LOADS: list[tuple[str, int, str, Callable[[int], Work]]] = [
    ("positional parameters of a write", 300, WRITES, lambda n: Work([[f"INSERT INTO t(a) VALUES {each(n, '(?)')}", *range(n)]])),
    ("positional parameters of a read", 300, READS, lambda n: Work([[f"SELECT 1 IN ({each(n, '?')})", *range(n)]])),
    ("named parameters of a write", 30, WRITES, lambda n: Work([[f"INSERT INTO t(a) VALUES {each(n, '(:p#)')}", names(n)]])),
    ("named parameters of a read", 30, READS, lambda n: Work([[f"SELECT 1 IN ({each(n, ':p#')})", names(n)]])),
    ("writes", 100, WRITES + ",atomic,queue,request,load,sequence,foreign dump", lambda n: Work(listed(n, "INSERT INTO t VALUES(#, 'a')"))),
    ("writes with parameters", 100, WRITES, lambda n: Work([["INSERT INTO t VALUES(?, 'a')", it] for it in range(n)])),
    ("writes that return rows", 100, "execute,batch,concurrent", lambda n: Work(listed(n, "INSERT INTO t VALUES(#, 1) RETURNING a"))),
    ("reads", 100, READS + ",strong,batch,cursor", lambda n: Work(listed(n, "SELECT a FROM t WHERE rowid = #"))),
    ("writes and reads", 50, "request,batch,transaction,concurrent", lambda n: Work(listed(n, INSERT, "SELECT a FROM t WHERE rowid = #"))),
    ("writes in a string", 100, "execute,request,changes,roles", lambda n: Work([each(n, "INSERT INTO t VALUES(#, 1)", "; ")])),
    ("reads in a string", 10, "query,request,roles", lambda n: Work([each(n, "SELECT #", "; ")])),
    ("positions in a string", 100, "execute", lambda n: Work([[each(n, "INSERT INTO t VALUES(?, 1)", "; "), *range(n)]])),
    ("names in a string", 100, "execute", lambda n: Work([[each(n, "INSERT INTO t VALUES(:p#, 1)", "; "), names(n)]])),
    ("statements of a transaction", 100, SCRIPTS + ",execute,split", lambda n: in_transaction(listed(n, INSERT))),
    ("statements in a line", 100, "shell", lambda n: in_transaction([each(n, INSERT, "; ")])),
    ("transactions", 10, SCRIPTS + ",execute,pipeline", lambda n: Work(listed(n, "BEGIN", INSERT, "COMMIT", "BEGIN", INSERT, "ROLLBACK")[:-3])),
    ("requests of a transaction", 5, "transaction in steps,concurrent in steps,concurrent beside a writer",
     lambda n: Work(listed(n, INSERT, "SELECT a FROM t WHERE rowid = #"), tables(1, PLAIN).schema)),
    ("writes between commands", 10, "shell", lambda n: in_transaction(listed(n, *[INSERT] * 10, ".output stdout"))),
    ("writes to a temporary table", 50, SCRIPTS, lambda n: in_transaction(["CREATE TEMP TABLE x(a)", *listed(n, "INSERT INTO x SELECT #"), "DROP TABLE x"])),
    ("columns of a write", 20, WRITES + ",foreign dump", lambda n: wide(n, f"INSERT INTO w VALUES({each(n, '#')})")),
    ("columns of an update", 20, WRITES, lambda n: wide(n, f"UPDATE w SET {each(n, 'c# = c# + 1')} WHERE rowid = 1")),
    ("columns of a copy", 20, "execute,concurrent", lambda n: wide(n, f"INSERT INTO w({each(n, 'c#')}) SELECT {each(n, 'c#')} FROM w LIMIT 1")),
    ("columns of a read", 20, READS + ",associative,shell,dump,import", lambda n: wide(n, "SELECT * FROM w")),
    ("lines of an insert", 100, SCRIPTS + ",foreign dump", lambda n: Work(["INSERT INTO t VALUES\n" + each(n, "(#, 'Mozilla/5.0 (X11; Linux)')", ",\n")])),
    ("lines of a string", 200, SCRIPTS + ",foreign dump", lambda n: Work(["INSERT INTO t VALUES(1, '" + each(n, "it''s line #;", "\n") + "')"])),
    ("lines of a comment", 200, SCRIPTS + ",foreign dump", lambda n: Work(["/*" + each(n, "SELECT #;", "\n") + "*/" + INSERT])),
    ("lines of comments", 200, SCRIPTS, lambda n: Work([each(n, "-- line #\n", "") + INSERT])),
    ("empty lines", 500, "shell", lambda n: Work(["INSERT INTO t VALUES(1," + "\n" * n + "2)"])),
    ("lines of a trigger", 50, SCRIPTS, lambda n: Work([f"CREATE TRIGGER g AFTER DELETE ON t BEGIN {each(n, INSERT, ';' + chr(10))}; END", "DROP TRIGGER g"])),
    ("tables of a migration", 5, SCRIPTS, lambda n: in_transaction(["CREATE TABLE r(a, b)", *listed(n, *REBUILD), "DROP TABLE r"])),
    ("tables", 20, WRITES + ",transaction with roles,load,dump,foreign dump", lambda n: tables(n, PLAIN, "INSERT INTO t#(a) VALUES(1)")),
    ("tables that are read", 20, READS, lambda n: tables(n, PLAIN, "SELECT * FROM t#")),
    ("tables of a statement", 10, "query,roles,concurrent", lambda n: Work([f"SELECT 1 IN ({each(n, '(SELECT a FROM t#)')})"], tables(n, PLAIN).schema)),
    ("tables with AUTOINCREMENT", 10, "execute,concurrent", lambda n: tables(n, PLAIN.replace("KEY", "KEY AUTOINCREMENT"), "INSERT INTO t#(a) VALUES(1)")),
    ("tables with keys and triggers", 10, "changes,roles,concurrent,dump", lambda n: tables(
        n, "CREATE TABLE t#(id INTEGER PRIMARY KEY, a REFERENCES t#); CREATE INDEX i# ON t#(a);"
        f"CREATE TRIGGER g# AFTER INSERT ON t# BEGIN {INSERT}; END;", "INSERT INTO t#(a) VALUES(NULL)")),
    ("released savepoints", 30, WRITES, lambda n: Work(["SAVEPOINT a", *listed(n, "SAVEPOINT s#", INSERT, "RELEASE s#"), "RELEASE a"])),
    ("open savepoints", 50, WRITES + ",shell", lambda n: Work([*listed(n, "SAVEPOINT s#", INSERT), "RELEASE s0"])),
    ("undone savepoints", 30, WRITES + ",shell", lambda n: Work(["SAVEPOINT a", *listed(n, INSERT, "SAVEPOINT s#", INSERT, "ROLLBACK TO s#"), "RELEASE a"])),
]


# What stock SQLite does not have.

def many_users(bench: Bench, count: int, has_roles: bool) -> float:
    """The start of a node, and a request of every tenth user."""
    entries = [ADMIN]
    for name in listed(count, "u#"):
        entries.append({"username": name, "password": "secret"} | ({"roles": [name]} if has_roles else {"perms": ["query"]}))
        entries += [{"role": name, "tables": {name: RIGHTS}}] if has_roles else []
    node = bench.new_node([], entries)
    try:
        node.start(bench.cap_s)
        with bench.client(node) as client:
            for name in listed(count, "u#")[::10]:
                client.headers = login(name)
                client.query("SELECT 1")
        return cpu_seconds(node)
    finally:
        node.kill()


def connections(bench: Bench, count: int, kind: str, first: list[Json], last: list[Json]) -> float:
    """Each sends its first statements. When all are open, each sends its last."""
    node = bench.node(kind, TABLE)
    with contextlib.ExitStack() as stack:
        began = cpu_seconds(node)
        clients = [stack.enter_context(bench.client(node)) for _ in range(count)]
        answers = [checked(*it.call("POST", "/v3/pipeline", {"requests": executes(Work(first))})) for it in clients]
        for client, answer in zip(clients, answers, strict=True):
            checked(*client.call("POST", "/v3/pipeline", pipeline(*executes(Work(last))) | {"baton": json.loads(answer)["baton"]}))
        return cpu_seconds(node) - began


def subscribers(bench: Bench, count: int) -> float:
    def receive(connection: socket.socket, text: bytes) -> None:
        received = b""
        while text not in received:
            received += (more := connection.recv(65536))
            expect(more, f"the change stream has ended: {received!r}")

    node = bench.node("changes", TABLE)
    with contextlib.ExitStack() as stack:
        began = cpu_seconds(node)
        streams = [stack.enter_context(socket.create_connection((node.host, node.port), bench.cap_s)) for _ in range(count)]
        for stream in streams:
            stream.sendall(b"GET /db/changes HTTP/1.1\r\nHost: localhost\r\n\r\n")
            receive(stream, b"id:")
        node.execute([INSERT])
        for stream in streams:
            receive(stream, b"a;b")
        return cpu_seconds(node) - began


@dataclass
class Case:
    name: str
    usual: int
    ours: Callable[[Bench, int], float]
    work: Callable[[int], Work] | None = None


def cases() -> Iterator[Case]:
    def on(route: Route, work: Callable[[int], Work]) -> Callable[[Bench, int], float]:
        return lambda bench, size: route(bench, work(size).unseen(next(bench.numbers)))

    for name, usual, routes, work in LOADS:
        for route in routes.split(","):
            yield Case(f"{name}: {route}", usual, on(ROUTES[route], work), work)
    yield Case("users: permissions", 200, lambda bench, n: many_users(bench, n, False))
    yield Case("users: roles", 100, lambda bench, n: many_users(bench, n, True))
    yield Case("connections: pipeline", 20, lambda bench, n: connections(bench, n, "plain", ["SELECT 1"], ["SELECT 2"]))
    yield Case("connections: concurrent", 2, lambda bench, n: connections(bench, n, "concurrent", ["BEGIN", INSERT], ["COMMIT"]))
    yield Case("connections: changes", 10, subscribers)


def measure(bench: Bench, case: Case) -> tuple[bool, list[str]]:
    """Returns whether it passes, and its cells. Noise only adds time, so a suspect is judged by the least of several runs."""
    sizes = [case.usual, case.usual * STEP, case.usual * STEP * STEP]
    times: list[list[float]] = [[], [], []]
    theirs = 0.0
    for _ in range(ATTEMPTS):
        for size, found in zip(sizes, times, strict=True):
            try:
                found.append(case.ours(bench, size))
            except (TimeoutError, subprocess.TimeoutExpired):
                bench.discard()
                return False, [f"{min(it) * 1000:.1f}" if it else "-" for it in times] + ["", "", f"OVER {bench.cap_s:g} s AT {size}"]
        least = [min(it) for it in times]
        middle, large = least[1:]
        if case.work:
            theirs = stock_factor(case.work, sizes[1])
        if passes := large < FLOOR_S or large / middle <= MARGIN * max(STEP, theirs):
            break
    return passes, [*(f"{it * 1000:.1f}" for it in least), f"{large / middle:.0f}", f"{theirs:.0f}" if theirs else "", "" if passes else "TOO FAST"]


def main() -> int:
    parser = rig.arguments(__doc__)
    parser.add_argument("--cap", type=float, default=10, metavar="SECONDS", help="a case fails if a response takes longer")
    parser.add_argument("--list", action="store_true", help="print the names of the cases")
    parser.add_argument("patterns", nargs="*", default=[""], metavar="PATTERN")
    options = parser.parse_args()
    chosen = [case for case in cases() if any(re.search(pattern, case.name) for pattern in options.patterns)]
    expect(chosen, "no case matches")
    if options.list:
        print(*(case.name for case in chosen), sep="\n")
        return 0
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    rig.table(["case", "usual size", "CPU, ms", "at 10 times", "at 100 times", "factor", "SQLite's", "verdict"], [])
    failures = 0
    with folder_in_memory() as folder:
        bench = Bench(options.server, folder, options.cap)
        try:
            for case in chosen:
                try:
                    passes, cells = measure(bench, case)
                except Failed as failure:
                    bench.discard()
                    passes, cells = False, [""] * 5 + [f"ERROR: {' '.join(str(failure).split()):.300}"]
                failures += not passes
                print("|", " | ".join([case.name, str(case.usual), *cells]), "|", flush=True)
        finally:
            bench.discard()
    print(f"\n{len(chosen) - failures} of {len(chosen)} cases passed")
    return int(failures > 0)


if __name__ == "__main__":
    rig.run(main)
