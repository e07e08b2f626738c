#!/usr/bin/env python3
"""What page checksums cost against a build without them, and the traffic of a repair.

    checksums.py --server target/release/ferrolite --baseline BIN [--only speed,flash,repair] [--megabytes 1000] [--rounds 7]

`speed` gives each build a node with a large table, and measures throughput and the time from a start until the node is ready.
`flash` counts the bytes that reach a loop device, as flash.py does. In both, the builds take turns (A B B A), and each figure is the
median of the rounds' ratios of --server to --baseline. `repair` flips a bit in the large table of a stopped replica, and counts
all bytes on its link until it has the right row again. It needs no baseline, and runs only if --only names it.

`flash` and `repair` need root, and `repair` also `ip` and `tc`.
"""
import argparse
import contextlib
import functools
import os
import statistics
import tempfile
from collections.abc import Callable, Sequence
from typing import TypeVar

import flash
import links
import rig
from pynode import bench
from rig import Failed, Node

PARTS = ["speed", "flash", "repair"]
# Four rows fill a page.
ROW_BYTES, ROWS_PER_MB = 1000, 977
ROWS_PER_STATEMENT = 4000
SECONDS = 1
# Bytes vary little between rounds. The updates must fill the -wal file, or no checksums are saved.
FLASH_ROUNDS, FLASH_INSERTS, FLASH_UPDATES = 2, 4000, 10_000
REPAIR_BYTES_MAX = 10_000_000
MARK = "the row that is damaged"

T = TypeVar("T")


def fill(node: Node, rows: int) -> None:
    """Random bytes, so that a link cannot compress them."""
    with contextlib.closing(node.client()) as client:
        client.execute(["CREATE TABLE large (id INTEGER PRIMARY KEY, n INTEGER, body)"])
        for first in range(0, rows, ROWS_PER_STATEMENT):
            numbers = f"WITH s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s LIMIT {min(ROWS_PER_STATEMENT, rows - first)})"
            client.execute([f"{numbers} INSERT INTO large(n, body) SELECT 0, randomblob({ROW_BYTES}) FROM s"])


def compare(name: str, unit: str, subjects: Sequence[T], rounds: int, measure: Callable[[T], float]) -> list[str]:
    """Returns a row of the table. The first subject is the server, the second the baseline."""
    values: list[list[float]] = [[], []]
    for number in range(rounds):
        for side in (number % 2, 1 - number % 2):
            values[side].append(measure(subjects[side]))
    ratios = [ours / theirs for ours, theirs in zip(*values)]
    medians = [f"{statistics.median(side):,.0f} {unit}" for side in values]
    return [name, f"{statistics.median(ratios):.3f}", f"{min(ratios):.2f} - {max(ratios):.2f}", *medians]


def throughput(generator: str, flags: list[str], node: Node) -> float:
    return float(bench(generator, node, *flags, "-duration", f"{SECONDS}s")["all"]["requests_per_s"])


def start_ms(is_killed: bool, node: Node) -> float:
    """The files are not in the kernel's cache. A killed node has 1,000 commits in its -wal file."""
    if is_killed:
        with contextlib.closing(node.client()) as client:
            for key in range(1, 1001):
                client.execute([["UPDATE large SET n = n + 1 WHERE id = ?", key]])
        node.kill()
    else:
        node.stop()
    rig.evict(node.data)
    return float(node.start()) * 1e3


def speed(options: argparse.Namespace) -> list[list[str]]:
    rows = options.megabytes * ROWS_PER_MB
    any_row = f"(SELECT abs(random() % {rows - 400}) + 1)"
    loads = {
        "inserts, 1 connection": ["-reads", "0", "-connections", "1"],
        "inserts, 16 connections": ["-reads", "0"],
        "reads by key, in SQLite's cache": ["-reads", "100"],
        "reads by key, large table": ["-read", f"SELECT n FROM large WHERE id = {any_row}"],
        "scans of 100 pages, large table": ["-read", f"SELECT sum(n) FROM (SELECT n FROM large WHERE id >= {any_row} LIMIT 400)"],
        "updates by key, large table": ["-write", f"UPDATE large SET n = n + 1 WHERE id = {any_row}"],
    }
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        builds = {"server": options.server, "baseline": options.baseline}
        nodes = [stack.enter_context(Node(build, "serve", os.path.join(folder, name))) for name, build in builds.items()]
        for node in nodes:
            fill(node, rows)
        rig.output("sync", "--file-system", folder)
        table = [compare(name, "/s", nodes, options.rounds, functools.partial(throughput, options.server, flags))
                 for name, flags in loads.items()]
        return table + [compare(f"start after a {end}", "ms", nodes, options.rounds, functools.partial(start_ms, end == "kill"))
                        for end in ("stop", "kill")]


def bytes_per_insert(server: str) -> float:
    with flash.subject(server) as this:
        this.begin()
        this.insert(FLASH_INSERTS, 1)
        return this.end()[1] / FLASH_INSERTS


def bytes_per_update(server: str) -> float:
    """Each update changes another page, so checkpoints have the most sums to save."""
    with flash.subject(server) as this, contextlib.closing(this.node.client()) as client:
        rows = FLASH_UPDATES * 4
        fill(this.node, rows)
        this.begin()
        for first in range(0, FLASH_UPDATES, 10):
            client.execute([["UPDATE large SET n = n + 1 WHERE id = ?", number * 7919 % rows + 1] for number in range(first, first + 10)])
        return this.end()[1] / FLASH_UPDATES


def written(options: argparse.Namespace) -> list[list[str]]:
    builds = [options.server, options.baseline]
    return [compare("written for an insert", "bytes", builds, FLASH_ROUNDS, bytes_per_insert),
            compare("written for a scattered update", "bytes", builds, FLASH_ROUNDS, bytes_per_update)]


def flip_mark(path: str) -> None:
    with open(path, "r+b") as file:
        while page := file.read(4096):
            if (at := page.find(MARK.encode())) >= 0:
                file.seek(at - len(page), os.SEEK_CUR)
                file.write(bytes([page[at] ^ 1]))
                return
    raise Failed(f"{path} lacks the row that is to be damaged")


def repair(options: argparse.Namespace) -> None:
    """It moves this process to another network namespace, so it comes last."""
    rows = options.megabytes * ROWS_PER_MB
    with tempfile.TemporaryDirectory() as folder:
        lab = links.Lab(argparse.Namespace(server=options.server, replica=None, key=False, leader_flag=[]), folder)
        try:
            replica = lab.add_replica(lab.far)
            lab.near.enter()
            fill(lab.leader, rows)
            lab.writer.execute([["UPDATE large SET body = ? WHERE id = ?", MARK, rows // 2]])
            lab.write_through(replica, lab.far)
            replica.terminate()
            database = os.path.join(replica.data, "db.sqlite")
            flip_mark(database)
            before = lab.carried()
            lab.far.enter()
            replica.start()
            lab.wait("the replica is repaired", lambda: replica.query("SELECT body FROM large WHERE id = ?", rows // 2, level="none") == [[MARK]], 600)
            carried = lab.carried() - before
            print(f"\nthe repair of one page in {os.path.getsize(database) / 1e6:,.0f} MB: {carried / 1e6:.2f} MB on the link")
        finally:
            for node in lab.nodes:
                node.kill()
    if carried >= REPAIR_BYTES_MAX and options.megabytes <= 1000:
        raise Failed(f"the aim is under {REPAIR_BYTES_MAX / 1e6:.0f} MB")


def main() -> None:
    parser = rig.arguments(__doc__)
    parser.add_argument("--baseline", type=rig.program, metavar="BIN", help="a build without checksums, such as 0.3.0")
    parser.add_argument("--only", type=rig.some_of(PARTS), default=["speed", "flash"], metavar=",".join(PARTS))
    parser.add_argument("--megabytes", type=rig.positive, default=1000, help="of the large table")
    parser.add_argument("--rounds", type=rig.positive, default=7, help="of `speed`")
    options = parser.parse_args()
    compared = {name: part for name, part in {"speed": speed, "flash": written}.items() if name in options.only}
    if compared and not options.baseline:
        parser.error("speed and flash need --baseline")
    rig.need_disk()
    if "flash" in options.only:
        rig.need_loop_devices()
    if "repair" in options.only:
        rig.need_root("for network namespaces")
        rig.need("tc", "iproute2")
    for name, part in compared.items():
        rig.table([name, "ratio", "range", "server", "baseline"], part(options))
    if "repair" in options.only:
        repair(options)


if __name__ == "__main__":
    rig.run(main)
