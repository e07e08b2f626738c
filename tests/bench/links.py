#!/usr/bin/env python3
"""What read replicas cost on narrow links. Needs root, `ip` and `tc`.

    links.py --server target/release/ferrolite [--replica OTHER_BUILD] [--key] [PART ...]

The leader and the replica run in two new network namespaces, with a token bucket on both ends of the link.
Bytes count both directions, with all headers. The parts are rows, random, calls, idle, metered, away and many.
"""

import argparse
import json
import os
import random
import tempfile
import time
from collections.abc import Callable, Iterator

import rig
from pynode import Node, bench, cluster_key
from pyscript import Failed, wait
from pysite import Site, run

RATES_KBIT = (2000, 256, 64)
WIDE_KBIT = 100_000
MONTH_S = 30 * 24 * 3600
ARRIVAL_LIMIT_S = 150
INSERT = "INSERT INTO readings(sensor, value) VALUES(?, ?)"


class Lab:
    """A leader at one site, and a link to another."""

    def __init__(self, options: argparse.Namespace, folder: str) -> None:
        self.options, self.folder = options, folder
        self.flags = cluster_key(options.server, folder) if options.key else []
        self.nodes: list[Node] = []
        self.far, self.near = Site("10.0.0.2"), Site("10.0.0.1")
        self.near.connect(self.far, "wan")
        self.limit(WIDE_KBIT)
        self.leader = self.start(options.server, self.near, options.leader_flag)
        self.writer = self.leader.client()
        self.writer.execute(["CREATE TABLE readings(id INTEGER PRIMARY KEY, sensor, value)"])

    def start(self, program: str, site: Site, flags: list[str]) -> Node:
        site.enter()
        name = f"n{len(self.nodes)}"
        node = Node(program, "serve", os.path.join(self.folder, name), self.flags + flags, name=name)
        node.raft = f"{site.address}:{7000 + len(self.nodes)}"
        node.variables["FERROLITE_TRUST_NETWORK"] = "true"
        self.nodes.append(node)
        node.start()
        return node

    def add_replica(self, site: Site, *flags: str) -> Node:
        join = ["-raft-non-voter", "-join", self.leader.raft]
        node = self.start(self.options.replica or self.options.server, site, [*join, *flags])
        self.write_through(node, site)
        return node

    def limit(self, kbit: int) -> None:
        for site in (self.far, self.near):
            site.enter()
            run(f"tc qdisc replace dev wan root tbf rate {kbit}kbit burst 4k latency 400ms")

    def carried(self) -> int:
        total = 0
        for site in (self.far, self.near):
            site.enter()
            total += json.loads(run("tc -s -j qdisc show dev wan"))[0]["bytes"]
        return total

    def write_through(self, replica: Node, site: Site) -> float:
        """Writes one row. Returns the seconds until the replica has it."""
        began = time.monotonic()
        self.near.enter()
        self.writer.close()
        row = self.writer.execute([[INSERT, "last", 0]])[0]["last_insert_id"]
        site.enter()
        reader = replica.client()
        self.wait("the row arrives", lambda: reader.query("SELECT 1 FROM readings WHERE id = ?", row, level="none"), ARRIVAL_LIMIT_S)
        return time.monotonic() - began

    def wait(self, what: str, probe: Callable[[], object], limit_s: float) -> None:
        try:
            wait(what, probe, limit_s, pause_s=0.02, despite=(Failed, OSError))
        except Failed as failure:
            raise Failed(f"{failure}\n{self.leader.tail()}") from None


def rows(lab: Lab) -> Iterator[str]:
    replica = lab.add_replica(lab.far)
    for kbit in RATES_KBIT:
        lab.limit(kbit)
        time.sleep(3)
        values = [(random.randrange(20), random.randrange(150, 300) / 10) for _ in range(10_000)]
        before, began = lab.carried(), time.monotonic()
        lab.writer.execute([[INSERT, f"hall-{hall}/temperature", value] for hall, value in values], "?transaction")
        after = lab.write_through(replica, lab.far)
        whole, megabytes = time.monotonic() - began, (lab.carried() - before) / 1e6
        yield f"{kbit} kbit/s: {megabytes:.3f} MB; the next row after {after:.2f} s ({whole:.2f} s in all)"


def random_bytes(lab: Lab) -> Iterator[str]:
    replica = lab.add_replica(lab.far)
    for kbit in RATES_KBIT:
        lab.limit(kbit)
        time.sleep(3)
        size = kbit * 125 * 20
        statement = [INSERT, "camera", f"x'{random.randbytes(size).hex()}'"]
        before, began = lab.carried(), time.monotonic()
        lab.writer.execute([statement])
        lab.write_through(replica, lab.far)
        share = 20 / (time.monotonic() - began)
        yield f"{kbit} kbit/s: {size} bytes at {share:.0%} of the rate, {(lab.carried() - before) / size:.2f} times on the link"


def calls(lab: Lab) -> Iterator[str]:
    lab.limit(64)
    lab.writer.execute(["INSERT INTO readings(value) VALUES(randomblob(200000))"])
    replica = lab.add_replica(lab.far)
    client = replica.client(300)
    began = time.monotonic()
    client.execute([[INSERT, "camera", f"x'{random.randbytes(300_000).hex()}'"]])
    yield f"64 kbit/s: 0.3 MB written through the replica in {time.monotonic() - began:.0f} s"
    lab.write_through(replica, lab.far)
    began = time.monotonic()
    status, body = client.call("GET", "/db/backup")
    yield f"64 kbit/s: a backup of {len(body)} bytes through it in {time.monotonic() - began:.0f} s, status {status}"


def idle(lab: Lab) -> Iterator[str]:
    reader = lab.add_replica(lab.far).client()
    reader.query("SELECT 1", level="none")
    before, began = lab.carried(), time.monotonic()
    while time.monotonic() < began + 30:
        reader.query("SELECT 1", level="none&freshness=1s")
        time.sleep(0.05)
    rate = (lab.carried() - before) / (time.monotonic() - began)
    yield f"{rate:.0f} bytes/s, {rate * MONTH_S / 1e9:.1f} GB a month; no read with freshness=1s was stale"


def metered(lab: Lab) -> Iterator[str]:
    replica = lab.add_replica(lab.far, "-metered-link")
    time.sleep(270)  # the connections of the join are closed by then
    before = lab.carried()
    time.sleep(300)
    rate = (lab.carried() - before) / 300
    before = lab.carried()
    seconds = lab.write_through(replica, lab.far)
    yield f"{rate:.1f} bytes/s, {rate * MONTH_S / 1e6:.0f} MB a month"
    yield f"a write then takes {seconds:.2f} s and {lab.carried() - before} bytes"


def away(lab: Lab) -> Iterator[str]:
    replica = lab.add_replica(lab.far)
    numbers = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 4000)"
    for _ in range(50):
        lab.writer.execute([f"{numbers} INSERT INTO readings(value) SELECT randomblob(1000) FROM n"])
    lab.write_through(replica, lab.far)
    replica.terminate()
    lab.writer.execute(["UPDATE readings SET value = randomblob(1000) WHERE id % 400 = 0"])
    for _ in range(10):  # the log is dropped in whole segments
        lab.writer.execute([["DELETE FROM readings WHERE id = -length(?)", "x" * 1_000_000]])
    lab.writer.call("POST", "/snapshot?trailing_logs=1", "")
    size = lab.writer.query("SELECT page_count * page_size FROM pragma_page_count, pragma_page_size")[0][0]
    before = lab.carried()
    lab.far.enter()
    replica.launch()
    lab.write_through(replica, lab.far)
    carried = lab.carried() - before
    # It is logged after the data is visible.
    lab.wait("the replica installs a snapshot", lambda: "installed a snapshot" in replica.tail(50), 30)
    yield f"1 % of the pages of {size / 1e6:.0f} MB: {carried / 1e6:.1f} MB, {carried / size:.1%}"


def leader_costs(lab: Lab, replica: Node) -> str:
    lab.near.enter()
    leader = lab.leader
    before = leader.cpu_seconds()
    time.sleep(10)
    rested = leader.cpu_seconds()
    result = bench(lab.options.server, leader, "-reads", "0", "-connections", "16", "-duration", "5s")["all"]
    write_us = (leader.cpu_seconds() - rested) / result["requests"] * 1e6
    threads = len(os.listdir(f"/proc/{leader.proc.pid}/task"))
    return (
        f"idle {(rested - before) / 10:.1%} of a core; {write_us:.0f} us a write at {result['requests_per_s']:.0f}/s; "
        f"{leader.memory()[0] / 1e6:.0f} MB; {threads} threads; next row after {lab.write_through(replica, lab.near):.2f} s"
    )


def many(lab: Lab) -> Iterator[str]:
    near = [lab.add_replica(lab.near) for _ in range(5)]
    yield "5: " + leader_costs(lab, near[0])
    near += [lab.add_replica(lab.near) for _ in range(35)]
    far = [lab.add_replica(lab.far) for _ in range(10)]
    yield "50: " + leader_costs(lab, near[-1])
    lab.limit(256)
    yield "50, ten sharing 256 kbit/s: " + leader_costs(lab, near[-1])
    for node in far:
        node.kill()
    yield "50, ten dead: " + leader_costs(lab, near[-1])


def main() -> None:
    parts = {"rows": rows, "random": random_bytes, "calls": calls, "idle": idle, "metered": metered, "away": away, "many": many}
    parser = rig.arguments(__doc__)
    parser.add_argument("--replica", help="another build for the replicas")
    parser.add_argument("--leader-flag", action="append", default=[])
    parser.add_argument("--key", action="store_true", help="encrypt with a cluster key")
    parser.add_argument("parts", nargs="*", default=list(parts))
    options = parser.parse_args()
    if unknown := set(options.parts) - set(parts):
        parser.error("no such part: " + ", ".join(unknown))
    random.seed(1)
    for name in options.parts:
        with tempfile.TemporaryDirectory() as folder:
            lab = Lab(options, folder)
            try:
                for line in parts[name](lab):
                    print(f"{name:8}{line}", flush=True)
            finally:
                for node in lab.nodes:
                    node.kill()


if __name__ == "__main__":
    rig.run(main)
