#!/usr/bin/env python3
"""One node and three nodes on SD cards: reads at level=none and writes, with slow syncs and a stall now and then.

    sd_card.py --server target/release/ferrolite [--only 1,3] [--seconds 60] [--sync-ms 10] [--stall-ms 2000] [--every 10] [--seed 1]

Needs root, loop devices and FUSE. Each node has a card of its own (card.py), which stalls at random, on average once in --every seconds.
So the stalls of two nodes can overlap, and then writes have no quorum. Writers insert as fast as they can, through all nodes, and repeat
no request. Each node also gets 100 reads a second, whose latency counts from when they were due.

The exit status is 1 if a request failed, except a write during overlapping stalls, or if a node lacks an acknowledged write.
Times are only printed.
"""
import argparse
import concurrent.futures
import contextlib
import itertools
import os
import random
import statistics
import threading
import time

import card
import rig
from pynode import ERRORS
from rig import Failed, Node

ROWS = 10_000
READS_PER_S = 100


class Clients:
    """Readers and writers, and what they saw."""

    def __init__(self) -> None:
        self.stop, self.keys = threading.Event(), itertools.count(ROWS + 1)
        self.reads: list[float] = []
        self.writes: dict[int, tuple[float, float]] = {}
        self.failed_reads: list[str] = []
        self.failed_writes: list[tuple[float, str]] = []

    def write(self, node: Node) -> None:
        with contextlib.closing(node.client(30)) as client:
            while not self.stop.is_set():
                key, began = next(self.keys), time.monotonic()
                try:
                    client.execute([["INSERT INTO t VALUES(?, ?)", key, f"name {key}"]])
                    self.writes[key] = (began, time.monotonic())
                except ERRORS as error:
                    self.failed_writes.append((time.monotonic(), repr(error)))
                    time.sleep(0.05)

    def read(self, node: Node) -> None:
        due = time.monotonic()
        with contextlib.closing(node.client(30)) as client:
            while not self.stop.is_set():
                key = random.randint(1, ROWS)
                try:
                    if (rows := client.query("SELECT name FROM t WHERE id = ?", key, level="none")) != [[f"name {key}"]]:
                        raise Failed(f"row {key} is {rows}")
                    self.reads.append(time.monotonic() - due)
                except ERRORS as error:
                    self.failed_reads.append(repr(error))
                due += 1 / READS_PER_S
                time.sleep(max(0, due - time.monotonic()))


def metric(node: Node, name: str) -> int:
    try:
        return int(node.metric("ferrolite_" + name))
    except ERRORS as error:
        raise Failed(f"a node does not answer: {error!r}\n{node.tail()}") from None


def missing(node: Node, keys: set[int]) -> set[int]:
    """Returns the rows that a node still lacks after it had time to catch up."""
    def has_all() -> bool:
        keys.difference_update(key for [key] in node.query("SELECT id FROM t WHERE name = 'name ' || id", level="none"))
        return not keys

    keys = set(keys)
    with contextlib.suppress(Failed):
        rig.wait("the node has all rows", has_all, 30, despite=ERRORS)
    return keys


def stalls(cards: int, options: argparse.Namespace) -> list[tuple[float, int]]:
    """Returns the time and the card of each stall, in order. All end within the run."""
    chance, plan = random.Random(options.seed), []
    for number in range(cards):
        at = chance.uniform(0.05, 1) * options.every
        while at + options.stall_ms / 1e3 < options.seconds:
            plan.append((at, number))
            at += max(options.stall_ms / 1e3, chance.uniform(0.5, 1.5) * options.every)
    return sorted(plan)


def sync_ms(folder: str) -> float:
    """Returns the time of a bare fdatasync that overwrites a block."""
    times = []
    with open(os.path.join(folder, "probe"), "wb") as file:
        for _ in range(9):
            began = time.monotonic()
            os.pwrite(file.fileno(), bytes(4096), 0)
            os.fdatasync(file.fileno())
            times.append(time.monotonic() - began)
    return statistics.median(times) * 1e3


def percentiles(seconds: list[float]) -> str:
    ordered = sorted(seconds)
    return " / ".join(f"{ordered[int(share * (len(ordered) - 1))] * 1e3:.1f}" for share in (0.5, 0.99, 1)) if ordered else "none"


def measure(members: int, options: argparse.Namespace, failures: list[str]) -> dict[str, str]:
    with contextlib.ExitStack() as stack:
        cards = [stack.enter_context(card.inserted(options.sync_ms / 1e3, options.stall_ms / 1e3)) for _ in range(members)]
        if (sync := min(sync_ms(this.folder) for this in cards)) < options.sync_ms:
            raise Failed(f"a sync took only {sync:.1f} ms: it does not reach the card")
        nodes = rig.cluster(stack, options.server, [os.path.join(this.folder, "data") for this in cards])
        nodes[0].execute([rig.TABLE, f"WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {ROWS}) INSERT INTO t SELECT i, 'name ' || i FROM n"])
        if any(missing(node, {ROWS}) for node in nodes):
            raise Failed("a node did not get the table")
        changes = [metric(node, "raft_leader_changes_total") for node in nodes]

        clients, plan, of_leader = Clients(), stalls(members, options), 0
        with concurrent.futures.ThreadPoolExecutor(options.writers + members) as pool:
            try:
                began = time.monotonic()
                tasks = [pool.submit(clients.write, nodes[number % members]) for number in range(options.writers)]
                tasks += [pool.submit(clients.read, node) for node in nodes]
                for at, number in plan:
                    time.sleep(max(0, began + at - time.monotonic()))
                    of_leader += metric(nodes[number], "raft_is_leader")
                    cards[number].stall()
                time.sleep(max(0, began + options.seconds - time.monotonic()))
            finally:
                clients.stop.set()
        for task in tasks:
            task.result()

        changed = max(metric(node, "raft_leader_changes_total") - before for node, before in zip(nodes, changes))
        lost = set().union(*(missing(node, set(clients.writes)) for node in nodes))
    stall_s = options.stall_ms / 1e3
    overlaps = [later for (earlier, _), (later, _) in itertools.pairwise(plan) if later - earlier < stall_s]
    unexcused = [error for at, error in clients.failed_writes if not any(0 <= at - began - start <= stall_s for start in overlaps)]
    for what, cases in {"failed reads": clients.failed_reads, "failed writes": unexcused, "lost writes": sorted(lost)}.items():
        if cases:
            failures.append(f"{members} node(s): {len(cases)} {what}, the first: {cases[0]}")
    acknowledged = sorted([began, *(ended for _, ended in clients.writes.values()), began + options.seconds])
    return {
        "bare `fdatasync`, ms": f"{sync:.1f}",
        "stalls; of the leader; overlapping": f"{len(plan)}; {of_leader}; {len(overlaps)}",
        "reads at `level=none`, p50 / p99 / max, ms": percentiles(clients.reads),
        "failed reads": f"{len(clients.failed_reads)} of {len(clients.reads) + len(clients.failed_reads):,}",
        f"writes/s, {options.writers} writers": f"{len(clients.writes) / options.seconds:.0f}",
        "writes, p50 / p99 / max, ms": percentiles([ended - sent for sent, ended in clients.writes.values()]),
        "longest pause of all writes, ms": f"{max(later - earlier for earlier, later in itertools.pairwise(acknowledged)) * 1e3:.0f}",
        "failed writes": f"{len(clients.failed_writes)} of {len(clients.writes) + len(clients.failed_writes):,}",
        "of those, while stalls overlap": str(len(clients.failed_writes) - len(unexcused)),
        "lost writes": str(len(lost)),
        "leader changes": str(changed),
    }


def main() -> None:
    parser = rig.arguments(__doc__)
    parser.add_argument("--only", type=rig.some_of(["1", "3"]), default=["1", "3"], metavar="1,3", help="the numbers of nodes")
    parser.add_argument("--seconds", type=rig.positive, default=60, help="for each number of nodes")
    parser.add_argument("--writers", type=rig.positive, default=6)
    parser.add_argument("--sync-ms", type=rig.positive, default=10)
    parser.add_argument("--stall-ms", type=rig.positive, default=2000)
    parser.add_argument("--every", type=rig.positive, default=10, help="mean seconds between the stalls of a card")
    parser.add_argument("--seed", type=int, default=1, help="of the stalls")
    options = parser.parse_args()
    failures: list[str] = []
    results = [measure(int(members), options, failures) for members in options.only]
    rig.table(["on SD cards", *(f"{members} node(s)" for members in options.only)],
              [[name, *(result[name] for result in results)] for name in results[0]])
    if failures:
        raise Failed("\n".join(failures))


if __name__ == "__main__":
    rig.run(main)
