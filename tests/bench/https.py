#!/usr/bin/env python3
"""What encryption costs: one binary with HTTPS and with plain HTTP, in turn.

    https.py --server target/release/ferrolite [--seconds 1] [--rounds 15] [--idle 1000]

Needs `openssl`. The load comes from `ferrolite bench`, which runs on the same cores and encrypts too, so that the requests per second
say little about the server. Its processor time for one request does, and that of the load generator is printed beside it.
The speed of a shared machine changes within seconds. So rounds are short, and the share is the median of the shares of the rounds.
"""
import os
import socket
import statistics
import tempfile
import time

import rig
from pynode import KEYS, Node, bench, certificate

READ = "/db/query?q=SELECT%20name%20FROM%20point%20WHERE%20id%20=%207"
LOADS = {"no database": ["-get", "/readyz?noleader"], "reads": ["-get", READ], "writes": ["-reads", "0"]}


def load(server, node, connections, seconds, flags):
    """Returns requests per second, and microseconds of processor time for each: the server's, and the load generator's."""
    before = node.cpu_seconds()
    result = bench(server, node, "-connections", str(connections), "-duration", "%ds" % seconds, "-insecure", *flags)
    requests = result["all"]["requests"]
    return result["all"]["requests_per_s"], (node.cpu_seconds() - before) / requests * 1e6, result["own_cpu_us"]


def idle_bytes(node, count):
    """Memory of the node for each connection that has sent a request and waits."""
    before, connections = node.data_bytes(), []
    for _ in range(count):
        connection = socket.create_connection(("127.0.0.1", node.port))
        if node.tls:
            connection = node.tls.wrap_socket(connection, server_hostname="localhost")
        connection.sendall(b"GET /readyz HTTP/1.1\r\nHost: x\r\n\r\n")
        connection.recv(4096)
        connections.append(connection)
    time.sleep(0.5)
    grown = node.data_bytes() - before
    for connection in connections:
        connection.close()
    return grown / count


def main():
    parser = rig.arguments(__doc__)
    parser.add_argument("--seconds", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--idle", type=int, default=1000)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        nodes = {"plain": Node(options.server, "serve", os.path.join(folder, "plain"))}
        for kind in KEYS:
            flags, tls = certificate(folder, kind)
            nodes[kind] = Node(options.server, "serve", os.path.join(folder, kind + "-data"), flags, tls)
        for node in nodes.values():
            node.start()
            node.client().execute(["CREATE TABLE point(id INTEGER PRIMARY KEY, name)", "INSERT INTO point VALUES(7, 'seven')"])
        # Before the load, which leaves free memory that new connections would use.
        for name in ("plain", "EC"):
            print("%-6s %.1f kB for an idle connection" % (name, idle_bytes(nodes[name], options.idle) / 1e3))
        points = [(what, connections, flags) for what, flags in LOADS.items() for connections in (1, 64)]
        for what, connections, flags in points + [("new connection each", 64, LOADS["no database"] + ["-new-connections"])]:
            names = ["plain", "EC"] + ([] if what in LOADS else ["RSA"])
            results = {name: [] for name in names}
            for _ in range(options.rounds):
                for name in names:
                    results[name].append(load(options.server, nodes[name], connections, options.seconds, flags))
            for name in names:
                rate, server, own = (statistics.median(column) for column in zip(*results[name]))
                spread = "%d-%d" % (min(results[name])[0], max(results[name])[0])
                share = statistics.median(this[0] / plain[0] for this, plain in zip(results[name], results["plain"])) * 100
                print("%-20s %3d %-6s %7.0f/s (%s) %3.0f %%, %.1f us of the server, %.1f us of the load" % (
                    what, connections, name, rate, spread, share, server, own))


if __name__ == "__main__":
    main()
