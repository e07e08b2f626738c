#!/usr/bin/env python3
"""Checks that two releases of the driver read every value exactly from two releases of the server, and from their mixed clusters.

    exact_values.py --server NODE --old OLD_NODE --old-package OLD_CHECKOUT/packaging/python

A transaction moves from node to node, so that each forwards it to the other release. Edge replicas of both releases follow the cluster.
"""
import contextlib
import importlib
import itertools
import math
import random
import struct
import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "support"))
from pycluster import STEADY, Cluster, joining
from pynode import Node
from pyscript import ROOT, arguments, expect, folder_in_memory, program, run, wait

RNG = random.Random(1)
VALUES = [
    None, 0, 1, -1, -2**63, 2**63 - 1, 2**53 + 1, 0.0, -0.0, 1.0, 1e15, 1e16, 1e21, 2.0**63, 5e-324, sys.float_info.max, math.inf, -math.inf,
    "", "1", "1.0", "null", "x'00'", "a\0b", "\0", '"\\\n\r\u2028<&>é😀', '{"base64":"AA"}', '{"type":"integer","value":"1"}', "base64", "]}\n",
    b"", b"\0", b"\xff\0", b"abc", b'{"base64":""}', bytes(range(256)),
    *(real for (real,) in struct.iter_unpack("d", RNG.randbytes(800)) if not math.isnan(real)),
]
# The names of the columns are those of a value's members.
QUERY = "SELECT x AS base64, CAST(x'61efbfbd62' AS TEXT) AS type, x AS value FROM v"
EXPECTED = [(value, "a\ufffdb", value) for value in VALUES]


def check_reads(db, before=lambda: None):
    # The larger result comes from a node's temporary file.
    for stream, copies in [(False, 1), (True, 1), (True, 20)]:
        before()
        rows = db.cursor(stream=stream).execute(" UNION ALL ".join([QUERY] * copies)).fetchall()
        wrong = [pair for pair in itertools.zip_longest(rows, EXPECTED * copies) if repr(pair[0]) != repr(pair[1])]
        expect(not wrong, f"stream={stream}: {wrong[:3]}")


def check_values(db, before=lambda: None):
    """Calls `before` ahead of each statement that has rows."""
    db.execute("CREATE TABLE IF NOT EXISTS v(x)")
    db.execute("DELETE FROM v")
    before()
    rows = db.execute(f"INSERT INTO v VALUES {', '.join(['(?)'] * len(VALUES))} RETURNING x", VALUES).fetchall()
    expect(sorted(map(repr, rows)) == sorted(map(repr, zip(VALUES))), f"RETURNING: {rows}")
    check_reads(db, before)


def driver_in(folder):
    for name in [name for name in sys.modules if name.partition(".")[0] == "ferrolite"]:
        del sys.modules[name]
    sys.path.insert(0, str(folder))
    return importlib.import_module("ferrolite")


def check_driver(driver, nodes, edges):
    for (first, second), isolation_level in itertools.product(itertools.product((0, 1), repeat=2), (None, "IMMEDIATE")):
        with contextlib.closing(driver.connect([it.url for it in nodes], isolation_level=isolation_level)) as db, db:
            session = db._session
            session.cluster.next_search = math.inf

            def move(session=session, second=second):
                session.holder = session.cluster.current = session.cluster.nodes[second]

            session.cluster.current = session.cluster.nodes[first]
            check_values(db, move)
    for edge in edges:
        wait("the edge replica has caught up", lambda edge=edge: edge.applied() >= nodes[0].applied())
        with contextlib.closing(driver.connect(edge.url, level="none")) as db:
            check_reads(db)


def main():
    parser = arguments(__doc__)
    parser.add_argument("--old", type=program, required=True)
    parser.add_argument("--old-package", required=True)
    given = parser.parse_args()
    drivers = [driver_in(it) for it in (given.old_package, ROOT / "packaging/python")]
    for servers in itertools.permutations([given.old, given.server]):
        with folder_in_memory() as folder, contextlib.ExitStack() as stack:
            # The cluster stays at the old release's feature level, although the new one may found it.
            nodes, edges = ([Node(it, "serve", f"{folder}/{kind}{at}", flags, name=f"{kind}{at}") for at, it in enumerate(servers)]
                            for kind, flags in [("n", [*STEADY, "-feature-level-max=9"]), ("edge", [])])
            stack.enter_context(Cluster(joining(nodes)))
            for edge in edges:
                edge.source = nodes[0].url
                stack.enter_context(edge)
            for driver in drivers:
                check_driver(driver, nodes, edges)
                print(f"exact: {Path(driver.__file__).parent} with the leader {servers[0]}", flush=True)


if __name__ == "__main__":
    run(main)
