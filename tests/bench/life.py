#!/usr/bin/env python3
"""The life of a large database on three nodes with little memory, as a Markdown table.

    life.py --server target/release/ferrolite [--rows 5000000] [--memory 256]

Needs root, and about 3 kB of disk for each row. Data goes to $TMPDIR, which must be on a disk: files in memory count for the limit.

A table with random keys is loaded from SQL. It gets an index, a backfilled column and a rebuild, each in a transaction. Reads then make each
node's read cache borrow all the memory it can, before a large transaction and before a large request. A third of the table is
deleted, and the database is vacuumed. Then each kind of backup is taken and loaded again. All this runs twice, on new clusters: with a
tenth of the rows, and with all. Each node has default settings, and a cgroup of --memory MiB that includes the page cache.

A step ends when all nodes have applied it. Its memory is the highest resident size of any node. The run fails if anything is refused, a
node is killed, a backup comes back with other rows, or the replicas differ in the end. Progress goes to the standard error.
"""
import contextlib
import http.client
import json
import os
import random
import shutil
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import IO, Any

import rig
from pycluster import Cluster, joining, numbered
from pynode import ERRORS
from rig import Failed

STEP_LIMIT_S = 4 * 3600
FORMATS = {"binary": "fmt=binary", "vacuum": "vacuum", "delete": "fmt=delete", "SQL": "fmt=sql"}
INDEX = "CREATE INDEX by_amount ON t(amount)"
BACKFILL = ["ALTER TABLE t ADD COLUMN cents INTEGER", "UPDATE t SET cents = amount % 100"]
REBUILD = ["CREATE TABLE rebuilt(id TEXT PRIMARY KEY, amount INTEGER, cents INTEGER NOT NULL)",
           "INSERT INTO rebuilt SELECT id, amount, cents FROM t", "DROP TABLE t", "ALTER TABLE rebuilt RENAME TO t", INDEX]
SCANS = ["SELECT sum(cents) FROM t NOT INDEXED", "SELECT count(*) FROM t WHERE id > ''", "SELECT count(*) FROM t WHERE amount >= 0"]
CONTENT = "SELECT count(*), sum(amount), sum(cents), sum(unicode(id)) FROM t NOT INDEXED"

# The seconds and the bytes of memory of each step.
Figures = dict[str, tuple[float, int]]


def write_dump(path: str, rows: int) -> None:
    dice = random.Random(1)
    with open(path, "w") as file:
        file.write("PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nCREATE TABLE t(id TEXT PRIMARY KEY, amount INTEGER, note TEXT);\n")
        file.writelines(f"INSERT INTO t VALUES('{dice.getrandbits(128):032x}',{dice.getrandbits(30)},'row {n}');\n" for n in range(rows))
        file.write("COMMIT;\n")


class Life(Cluster):
    """A cluster, and what its first node is asked."""

    def __init__(self, stack: contextlib.ExitStack, server: str, memory: int) -> None:
        self.groups = [rig.MemoryGroup(stack, memory) for _ in range(3)]
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        self.file = os.path.join(folder, "file")
        super().__init__(joining(numbered(server, folder, 3)))
        stack.callback(self.kill)
        for node, group in zip(self.nodes, self.groups):
            with group.entered():
                node.start()
        # All run, so this only waits until they vote.
        self.start()

    @contextlib.contextmanager
    def response(self, method: str, path: str, body: str | IO[bytes] | None = None, node: int = 0) -> Iterator[http.client.HTTPResponse]:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.nodes[node].port, STEP_LIMIT_S, blocksize=1 << 16)) as connection:
            connection.request(method, f"{path}{'&' if '?' in path else '?'}timeout={STEP_LIMIT_S}s", body)
            response = connection.getresponse()
            if response.status != 200:
                raise Failed(f"{path}: status {response.status}: {response.read()!r}")
            yield response

    def ask(self, method: str, path: str, body: str | IO[bytes] | None = None, node: int = 0) -> Any:
        with self.response(method, path, body, node) as response:
            text = response.read()
        if b'"error":' in text:
            raise Failed(f"{path}: {text!r}")
        return json.loads(text)

    def execute(self, *statements: str | list[str]) -> None:
        self.ask("POST", "/db/execute", json.dumps(statements))

    def transaction(self, statements: Sequence[str | list[str]]) -> None:
        path = "/db/transactions/" + self.ask("POST", "/db/transactions")["transaction"]
        for sql in statements:
            self.ask("POST", path, json.dumps([sql]))
        self.ask("POST", path + "/commit")

    def content(self) -> Any:
        return self.ask("POST", "/db/query", json.dumps([CONTENT]))["results"][0]["values"][0]

    def fill_caches(self, rows: int) -> None:
        """Each cache gets a third of its node's budget or more, if the table is that large."""
        def is_full(node: int) -> bool:
            self.ask("POST", "/db/query?level=none", json.dumps(SCANS), node)
            memory = self.ask("GET", "/status?key=memory", node=node)
            return bool(memory["shares"]["page_cache"]["used_bytes"] >= min(rows * 80, memory["budget_bytes"] // 3))

        for node in range(len(self.nodes)):
            rig.wait("the read cache has borrowed", partial(is_full, node), 300)

    def back_up(self, query: str) -> None:
        with self.response("GET", "/db/backup?" + query) as response, open(self.file, "wb") as file:
            shutil.copyfileobj(response, file)

    def load(self) -> None:
        with open(self.file, "rb") as file:
            self.ask("POST", "/db/load", file)

    def measure(self, name: str, work: Callable[[], None]) -> tuple[float, int]:
        for node in self.nodes:
            # Resets the highest resident size.
            with open(f"/proc/{node.proc.pid}/clear_refs", "w") as file:
                file.write("5")
        began = time.monotonic()
        try:
            work()
            self.settle(STEP_LIMIT_S)
        except ERRORS as error:
            kills = sum(group.kills() for group in self.groups)
            raise Failed(f"{name}: {error}\n{kills} nodes were killed for lack of memory\n{self.tails(5)}") from None
        seconds, memory = time.monotonic() - began, max(node.memory()[1] for node in self.nodes)
        print(f"{name}: {seconds:.1f} s, {memory >> 20} MiB", file=sys.stderr, flush=True)
        return seconds, memory


def live(life: Life, rows: int, figures: Figures) -> None:
    def step(name: str, work: Callable[[], None]) -> None:
        figures[name] = life.measure(name, work)

    def verify() -> None:
        report = life.ask("POST", "/verify")
        if not report["equal"] or len(report["nodes"]) != 3:
            raise Failed(f"the replicas are not known to be equal: {report}")

    write_dump(life.file, rows)
    step("load SQL", life.load)
    step("index, in a transaction", partial(life.transaction, [INDEX]))
    step("backfill, in a transaction", partial(life.transaction, BACKFILL))
    step("rebuild, in a transaction", partial(life.transaction, REBUILD))
    if (found := life.content()[0]) != rows:
        raise Failed(f"{found} of {rows} rows are there")
    life.execute("CREATE TABLE large(v)")
    insert = ["INSERT INTO large VALUES(?)", "x" * min(life.groups[0].limit // 25, 10_000_000)]
    step("fill the read caches", partial(life.fill_caches, rows))
    step("a large transaction after that", partial(life.transaction, [insert, "CREATE INDEX by_cents ON t(cents, id)", "DROP INDEX by_cents"]))
    step("fill the read caches again", partial(life.fill_caches, rows))
    step("a large request after that", partial(life.execute, *[insert] * 5))
    life.execute("DROP TABLE large")
    step("delete a third", partial(life.execute, "DELETE FROM t WHERE amount % 3 = 0"))
    step("VACUUM", partial(life.execute, "VACUUM"))
    content = life.content()
    for kind, query in FORMATS.items():
        for name, compress in ((kind, ""), (f"{kind}, compressed", "&compress")):
            step(f"backup: {name}", partial(life.back_up, query + compress))
            life.execute("DROP TABLE t")
            step(f"load: {name}", life.load)
            if (found := life.content()) != content:
                raise Failed(f"{name}: {found} came back instead of {content}")
    step("compare the replicas", verify)


def main() -> None:
    parser = rig.arguments(__doc__)
    parser.add_argument("--rows", type=rig.positive, default=5_000_000)
    parser.add_argument("--memory", type=rig.positive, default=256, metavar="MIB")
    options = parser.parse_args()
    runs: dict[int, Figures] = {max(options.rows // 10, 1): {}, options.rows: {}}
    try:
        for rows, figures in runs.items():
            print(f"{rows:,} rows", file=sys.stderr, flush=True)
            with contextlib.ExitStack() as stack:
                live(Life(stack, options.server, options.memory << 20), rows, figures)
    finally:
        # A failure does not cost the figures before it.
        cells = [{name: f"{seconds:.1f} s, {memory >> 20} MiB" for name, (seconds, memory) in run.items()} for run in runs.values()]
        rig.table(["step", *(f"{rows:,} rows" for rows in runs)], [[name, *(run.get(name, "") for run in cells)] for name in cells[0]])


if __name__ == "__main__":
    rig.run(main)
