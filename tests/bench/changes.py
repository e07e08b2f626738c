#!/usr/bin/env python3
"""What the list of changes costs, and how fast those who follow it hear of a write.

    changes.py --server target/release/ferrolite [--before OTHER_BINARY] [--seconds 3] [--rounds 3]

Writes per second come from `ferrolite bench`, with servers in turn. Then 1, 100 and 2000 clients follow the changes. They run on the
same cores. The delay counts from the acknowledgement of a write to its event.
"""
import os
import selectors
import socket
import statistics
import tempfile
import threading
import time

import rig
from pynode import Node, bench

LIST = ["-changes-size", "256MB"]


class Followers:
    """Clients that read the stream in one thread, which notes when each event arrives at the first of them."""

    def __init__(self, port, count):
        self.arrived, self.running = {}, True
        self.selector = selectors.DefaultSelector()
        for number in range(count):
            client = socket.create_connection(("127.0.0.1", port))
            client.sendall(b"GET /db/changes HTTP/1.0\r\n\r\n")
            self.selector.register(client, selectors.EVENT_READ, number)
        self.thread = threading.Thread(target=self.read, daemon=True)
        self.thread.start()

    def read(self):
        while self.running:
            for key, _ in self.selector.select(0.1):
                data = key.fileobj.recv(1 << 16)
                now = time.perf_counter()
                if key.data == 0:
                    for part in data.split(b"probe-")[1:]:
                        self.arrived[int(part.split(b'"')[0])] = now

    def stop(self):
        self.running = False
        self.thread.join()
        for key in list(self.selector.get_map().values()):
            key.fileobj.close()


def writes(server, node, seconds):
    return bench(server, node, "-reads", "0", "-connections", "64", "-duration", "%ds" % seconds)["all"]["requests_per_s"]


def delays(node, followers, count=200):
    """Milliseconds from the acknowledgement of a write to its event: the median, and the slowest of a hundred."""
    found, client = [], node.client()
    for number in range(count):
        client.execute(["INSERT INTO probes VALUES('probe-%d')" % number])
        acknowledged = time.perf_counter()
        while number not in followers.arrived and time.perf_counter() < acknowledged + 10:
            time.sleep(0.00005)
        found.append(max(0.0, followers.arrived[number] - acknowledged) * 1e3)
    found.sort()
    return found[count // 2], found[count * 99 // 100]


def main():
    parser = rig.arguments(__doc__)
    parser.add_argument("--before", help="an older binary, to compare writes without the list")
    parser.add_argument("--seconds", type=int, default=3)
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    folder, nodes = tempfile.TemporaryDirectory(), {}
    for name, server, flags in [("without the list", args.server, []), ("with it", args.server, LIST), ("the older binary", args.before, [])]:
        if server:
            nodes[name] = Node(server, "serve", os.path.join(folder.name, "n%d" % len(nodes)), flags)
            nodes[name].start()
    found = {name: [] for name in nodes}
    for _ in range(args.rounds):
        for name, node in nodes.items():
            found[name].append(writes(args.server, node, args.seconds))
    for name, rates in found.items():
        ratio = statistics.median(a / b for a, b in zip(rates, found["without the list"]))
        print("%-18s %6.0f writes/s, %.2f of those without the list" % (name, statistics.median(rates), ratio))
    node = nodes["with it"]
    node.client().execute(["CREATE TABLE probes(x)"])
    for count in [1, 100, 2000]:
        before = node.memory()[0]
        followers = Followers(node.port, count)
        time.sleep(0.5)
        idle = (node.memory()[0] - before) / count
        half, most = delays(node, followers)
        rate = writes(args.server, node, args.seconds)
        print("%4d followers: %6.0f writes/s; events after %.2f ms (p50), %.2f ms (p99); %.1f kB for each follower"
              % (count, rate, half, most, idle / 1e3))
        followers.stop()
    for node in nodes.values():
        node.kill()


if __name__ == "__main__":
    main()
