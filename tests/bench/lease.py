#!/usr/bin/env python3
"""What the leader's lease costs on three nodes, beside another program such as the last release.

    lease.py --server target/release/ferrolite --old OTHER_BUILD [--parts rate,failover,lone] [--seconds 3] [--rounds 5] [--tries 20]

rate      reads a second at the default level; the two clusters take turns, and --server sends the load to both
failover  the time from SIGKILL for the leader until another node acknowledges a write
lone      one read after an idle second, with voters that are 0, 100 and 300 ms of round trip apart
"""
import argparse
import contextlib
import queue
import random
import socket
import statistics
import tempfile
import threading
import time
from collections.abc import Callable, Iterator

import rig
from pycluster import Cluster, joining, numbered
from pynode import ERRORS, Node, bench

ROUND_TRIPS_MS = (0, 100, 300)


def in_thread(work: Callable[..., None], *arguments: object) -> None:
    """The work ends with its socket."""
    def quietly() -> None:
        with contextlib.suppress(OSError):
            work(*arguments)

    threading.Thread(target=quietly, daemon=True).start()


def carry(source: socket.socket, target: socket.socket, delay_s: float) -> None:
    """Copies one direction of a connection, each byte so much later."""
    under_way: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()

    def deliver() -> None:
        while (piece := under_way.get())[1]:
            time.sleep(max(0, piece[0] - time.monotonic()))
            target.sendall(piece[1])
        target.shutdown(socket.SHUT_RDWR)

    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    in_thread(deliver)
    try:
        while data := source.recv(1 << 16):
            under_way.put((time.monotonic() + delay_s, data))
    finally:
        under_way.put((0, b""))


def relay(door: socket.socket, node: Node, delay_s: float) -> None:
    while True:
        caller = door.accept()[0]
        with contextlib.suppress(ConnectionRefusedError):
            inner = socket.create_connection(("127.0.0.1", node.raft_port))
            in_thread(carry, caller, inner, delay_s)
            in_thread(carry, inner, caller, delay_s)


@contextlib.contextmanager
def three_nodes(server: str, round_trip_ms: int = 0) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        nodes = joining(numbered(server, folder, 3))
        for node in nodes if round_trip_ms else []:
            door = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            node.flags += ["-raft-adv-addr", f"127.0.0.1:{door.getsockname()[1]}"]
            in_thread(relay, door, node, round_trip_ms / 2000)
        cluster = stack.enter_context(Cluster(nodes))
        nodes[0].execute([rig.TABLE, rig.INSERT])
        yield cluster


def places(cluster: Cluster) -> dict[str, Node]:
    leader = cluster.leader()
    return {"leader": leader, "follower": next(node for node in cluster.nodes if node is not leader)}


def spread(times_ms: list[float]) -> str:
    return f"{statistics.median(times_ms):.1f} / {max(times_ms):.1f}"


def rate(options: argparse.Namespace) -> None:
    rows = []
    with three_nodes(options.old) as old, three_nodes(options.server) as new:
        for place in ("leader", "follower"):
            for connections in ("1", "16", "256"):
                flags = ["-reads", "100", "-level", "weak", "-connections", connections, "-duration", f"{options.seconds}s"]
                turns = [[bench(options.server, places(cluster)[place], *flags)["all"]["requests_per_s"] for cluster in (old, new)]
                         for _ in range(options.rounds)]
                ratios = [after / before for before, after in turns]
                rates = [f"{statistics.median(column):.0f}" for column in zip(*turns, strict=True)]
                rows.append([place, connections, *rates, f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"])
    rig.table(["reads a second", "connections", "old", "new", "new / old"], rows)


def failover_ms(cluster: Cluster) -> float:
    # So the kill comes at a random point between two heartbeats.
    time.sleep(random.uniform(0.5, 1.5))
    leader, follower = places(cluster).values()
    began = time.monotonic()
    leader.process.kill()
    rig.wait("a write succeeds", lambda: follower.execute([rig.INSERT]), pause_s=0.002, despite=ERRORS)
    took_s = time.monotonic() - began
    leader.kill()
    leader.start()
    return took_s * 1000


def failover(options: argparse.Namespace) -> None:
    row = []
    for server in (options.old, options.server):
        with three_nodes(server) as cluster:
            row.append(spread([failover_ms(cluster) for _ in range(options.tries)]))
    rig.table(["median / longest, ms", "old", "new"], [["failover after a kill", *row]])


def lone_read_ms(node: Node) -> float:
    with contextlib.closing(node.client()) as client:
        client.call("GET", "/status")
        time.sleep(random.uniform(1, 1.1))
        began = time.monotonic()
        client.query("SELECT name FROM t WHERE id = 1")
        return (time.monotonic() - began) * 1000


def lone(options: argparse.Namespace) -> None:
    rows = []
    for round_trip_ms in ROUND_TRIPS_MS:
        with three_nodes(options.old, round_trip_ms) as old, three_nodes(options.server, round_trip_ms) as new:
            for place in ("leader", "follower"):
                times = [spread([lone_read_ms(places(cluster)[place]) for _ in range(options.rounds)]) for cluster in (old, new)]
                rows.append([place, str(round_trip_ms), *times])
    rig.table(["a lone read: median / longest, ms", "round trip, ms", "old", "new"], rows)


PARTS = {"rate": rate, "failover": failover, "lone": lone}


def main() -> None:
    parser = rig.arguments(__doc__)
    parser.add_argument("--old", required=True, type=rig.program, metavar="BIN")
    parser.add_argument("--parts", type=rig.some_of(list(PARTS)), default=list(PARTS))
    parser.add_argument("--seconds", type=rig.positive, default=3)
    parser.add_argument("--rounds", type=rig.positive, default=5)
    parser.add_argument("--tries", type=rig.positive, default=20)
    options = parser.parse_args()
    for part in options.parts:
        PARTS[part](options)


if __name__ == "__main__":
    rig.run(main)
