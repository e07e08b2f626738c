#!/usr/bin/env python3
"""What three nodes can do, and what encryption between them costs: writes with a cluster key and without, in turn.

    nodes.py --server target/release/ferrolite [--seconds 5] [--rounds 4]

Two clusters run. First one of them gets each kind of load. Then they take turns (A B A B). The load comes from `ferrolite bench`. It shares the machine with all nodes,
so the processor time of the three nodes for one write says more about the costs than the writes per second. At the end, the copies of
each cluster must agree.
"""
import contextlib
import os
import statistics
import tempfile

import rig
from pycluster import Cluster, joining, numbered
from pynode import bench, cluster_key


LOADS = {"writes": ["-reads", "0"], **{level: ["-reads", "100", "-level", level] for level in ("weak", "linearizable", "none")}}


class Subject(Cluster):
    """Three nodes on loopback. The first one leads."""

    def __init__(self, server, folder, name, flags):
        os.mkdir(os.path.join(folder, name))
        super().__init__(joining(numbered(server, os.path.join(folder, name), 3, flags)))
        self.server, self.name, self.results = server, name, {}

    def measure(self, connections, seconds):
        before = sum(node.cpu_seconds() for node in self.nodes)
        flags = ["-reads", "0", "-connections", str(connections), "-duration", "%ds" % seconds]
        result = bench(self.server, self.nodes[0], *flags)["all"]
        cpu_us = (sum(node.cpu_seconds() for node in self.nodes) - before) / result["requests"] * 1e6
        self.results.setdefault(connections, []).append((result["requests_per_s"], result["p50_ms"], result["p99_ms"], cpu_us))

    def measure_all(self, seconds):
        """Prints requests per second, and the times of writes, for each kind of load, on the leader and through a follower."""
        for load, flags in LOADS.items():
            for place, node in (("leader", self.nodes[0]), ("follower", self.nodes[1])):
                for connections in (1, 16, 64, 256):
                    result = bench(self.server, node, *flags, "-connections", str(connections), "-duration", "%ds" % seconds)["all"]
                    print("%-12s %-8s %3d  %6.0f/s, p50 %.2f ms, p99 %.2f ms" % (
                        load, place, connections, result["requests_per_s"], result["p50_ms"], result["p99_ms"]), flush=True)


def main():
    parser = rig.arguments(__doc__)
    parser.add_argument("--seconds", type=int, default=5)
    parser.add_argument("--rounds", type=int, default=4)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as running:
        key = cluster_key(options.server, folder)
        clusters = [running.enter_context(Subject(options.server, folder, name, flags)) for name, flags in (("plain", []), ("key", key))]
        clusters[0].measure_all(options.seconds)
        for connections in (1, 64):
            for _ in range(options.rounds):
                for cluster in clusters:
                    cluster.measure(connections, options.seconds)
            for cluster in clusters:
                results = cluster.results[connections]
                rate, p50, p99, cpu_us = (statistics.median(column) for column in zip(*results))
                share = rate / statistics.median(result[0] for result in clusters[0].results[connections]) * 100
                print("%2d %-5s %6.0f writes/s (%.0f-%.0f) %3.0f %%, p50 %.2f ms, p99 %.2f ms, %.0f us of the three nodes for a write" % (
                    connections, cluster.name, rate, min(results)[0], max(results)[0], share, p50, p99, cpu_us), flush=True)
        for cluster in clusters:
            cluster.verify()
        print("the copies of each cluster agree")


if __name__ == "__main__":
    rig.run(main)
