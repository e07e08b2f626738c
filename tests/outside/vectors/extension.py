#!/usr/bin/env python3
"""Runs nodes with the extension sqlite-vec: a search on three nodes, backups, and the manual's examples.

    extension.py --server target/release/ferrolite [--work DIR]

The extension comes from PyPI into --work (default target/sqlite-vec) and is reused by the next run.
"""
import contextlib
import json
import math
import os
import random
import re
import shlex
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "support"))
from pycluster import STEADY, Cluster, joining
from pynode import Node
from pypackages import install
from pyscript import ROOT, arguments, expect, folder_in_memory, output, run, wait
from pysettings import Settings

PACKAGE = "sqlite-vec==0.1.9"
VECTORS, DIMENSIONS, NEAREST = 10_000, 64, 10
VECTORS_PER_REQUEST = 1000
# The blocks that the manual leaves to this script, and in them each command with its output.
BLOCK = re.compile(r"^<!-- not run: [^\n]*vectors/extension\.py[^\n]*\n```sh\n(.*?)^```$", re.MULTILINE | re.DOTALL)
EXAMPLE = re.compile(r"^\$ (.*)\n((?:[^$].*\n)*)", re.MULTILINE)


@contextlib.contextmanager
def changes(node: Node, since: int):
    with contextlib.closing(node.connect()) as connection:
        connection.request("GET", f"/db/changes?since={since}")
        yield connection.getresponse()


def start_of_changes(node: Node) -> int | None:
    """An index after which the node keeps all changes, once it does."""
    applied = node.applied()
    with changes(node, applied) as response:
        return applied if response.status == 200 else None


def expect_refusal(node: Node, sql: str, text: str) -> None:
    answer = node.ask("/db/execute", [sql])
    expect(text in answer["results"][0].get("error", ""), f"{sql}: {answer}")


def three_nodes_find_the_nearest_vectors(server: str, library: str, folder: str) -> None:
    rng = random.Random(7)
    wanted, *vectors = [[round(rng.uniform(-1, 1), 6) for _ in range(DIMENSIONS)] for _ in range(1 + VECTORS)]
    nearest = sorted(range(1, VECTORS + 1), key=lambda rowid: math.dist(vectors[rowid - 1], wanted))[:NEAREST]
    inserts = [["INSERT INTO v(rowid, e) VALUES(?, ?)", rowid, json.dumps(vector)] for rowid, vector in enumerate(vectors, 1)]
    search = f"SELECT rowid FROM v WHERE e MATCH '{wanted}' AND k = {NEAREST} ORDER BY distance"
    with Cluster(joining(Settings(server, folder).nodes(3, ["-extensions-path", library, "-changes-size=64MB", *STEADY]))) as cluster:
        first, second, _ = cluster.nodes
        since = wait("the change stream", lambda: start_of_changes(second))
        first.execute([f"CREATE VIRTUAL TABLE v USING vec0(e float[{DIMENSIONS}])"])
        for start in range(0, VECTORS, VECTORS_PER_REQUEST):
            first.execute(inserts[start:start + VECTORS_PER_REQUEST], "?transaction")
        cluster.settle()
        for node in cluster.nodes:
            wait(f"{node.name} has all vectors", lambda node=node: node.query("SELECT count(*) FROM v", level="none") == [[VECTORS]])
            for level in ["none", "weak", "strong"]:
                found = node.query(search, level=level)
                expect(found == [[rowid] for rowid in nearest], f"{node.name} finds {found} at level {level}, and not {nearest}")
            names = node.ask("/status?key=extensions.names")
            expect(names == ["vec0.so"], f"{node.name} has the extensions {names}")
            for sql in ["SELECT * FROM v_rowids", "SELECT * FROM v_chunks"]:
                expect(node.query(sql, level="none") == first.query(sql, level="none"), f"{sql} differs on {node.name}")
        # A client learns which table to read again, and nothing of the shadow tables.
        with changes(second, since) as response:
            change = next(line for line in response if b'"op"' in line and b"SCHEMA" not in line)
        expect(b'"op":"UNLISTED","table":"v"' in change, f"the first change is {change[:500]}")
        expect_refusal(first, "DELETE FROM v_rowids", "may not be modified")
        # A table-valued function cannot be marked as deterministic.
        expect_refusal(first, "CREATE TABLE t AS SELECT value FROM vec_each('[1, 2]')", "-extensions-trust vec_each")
        rows = second.query("SELECT * FROM vec_each('[1, 2]')", level="none")
        expect(rows == [[1], [2]], f"a read of vec_each gives {rows}")


def a_table_of_vectors_is_backed_up_and_loaded(server: str, library: str, folder: str) -> None:
    with Settings(server, folder).node("-extensions-path", library) as node:
        node.execute(["CREATE VIRTUAL TABLE v USING vec0(e float[2])", "INSERT INTO v VALUES(1, '[1, 2]'), (2, '[3, 4]')"])
        for form, content_type in [("binary", "application/octet-stream"), ("sql", "text/plain")]:
            status, backup = node.call("GET", f"/db/backup?fmt={form}")
            expect(status == 200, f"{form}: the backup fails with {backup[:300]}")
            node.execute(["DROP TABLE v"])
            with contextlib.closing(node.connect()) as connection:
                connection.request("POST", "/db/load", backup, {"Content-Type": content_type})
                response = connection.getresponse()
                answer = response.read()
            expect(response.status == 200 and b"error" not in answer, f"{form}: the load fails with {answer}")
            node.execute(["INSERT INTO v(e) VALUES('[5, 6]')"])
            for _ in range(2):
                found = node.query("SELECT rowid, distance FROM v WHERE e MATCH '[3, 4]' AND k = 1")
                expect(found == [[2, 0]], f"{form}: the search finds {found}")
                node.stop()
                node.start()


def the_examples_print_what_the_manual_says(server: str, _library: str, folder: str) -> None:
    """They download the extension themselves. As in tests/project/docs.rs, `...` stands for anything within a line."""
    node = Node(server, "serve", f"{folder}/data")
    text = "".join(BLOCK.findall((ROOT / "docs/sql.md").read_text()))
    expect(text, "docs/sql.md has no examples for this script")
    text = text.replace("localhost:4003", f"localhost:{node.port}").replace("localhost:4004", node.raft)
    Path(folder, "ferrolite").symlink_to(server)
    variables = os.environ | {"PATH": f"{folder}:{os.environ['PATH']}"}
    try:
        for command, expected in EXAMPLE.findall(text):
            if command.startswith("ferrolite serve"):
                *node.flags, node.data = shlex.split(command)[2:]
                node.launch(cwd=folder)
                node.wait_until_ready()
                continue
            printed = output("bash", "-c", f'curl() {{ command curl --noproxy localhost "$@"; }}; {command}', cwd=folder, env=variables)
            pattern = ".*".join(map(re.escape, expected.strip().split("...")))
            expect(re.fullmatch(pattern, printed.strip()), f"$ {command}\nexpected:\n{expected}got:\n{printed}")
    finally:
        node.kill()


def main() -> None:
    options = arguments(__doc__, work="sqlite-vec").parse_args()
    python = install(options.work, [PACKAGE])
    library = output(python, "-c", "import sqlite_vec; print(sqlite_vec.loadable_path())").strip() + ".so"
    for check in [three_nodes_find_the_nearest_vectors, a_table_of_vectors_is_backed_up_and_loaded, the_examples_print_what_the_manual_says]:
        with folder_in_memory() as folder:
            check(options.server, library, folder)
        print(f"passed: {check.__name__.replace('_', ' ')}", flush=True)


if __name__ == "__main__":
    run(main)
