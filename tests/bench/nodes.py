#!/usr/bin/env python3
"""What three nodes can do, and what encryption between them costs: writes with a cluster key and without, in turn.

    nodes.py --server target/release/ferrolite [--seconds 5] [--rounds 4]

Two clusters run. First one of them gets each kind of load. Then they take turns (A B A B). The load comes from `ferrolite bench`. It shares the machine with all nodes,
so the processor time of the three nodes for one write says more about the costs than the writes per second. At the end, the copies of
each cluster must agree.
"""
import argparse
import json
import os
import statistics
import sys
import tempfile

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "support"))
from pynode import Failed, Node, bench, cluster_key  # noqa: E402


LOADS = {"writes": ["-reads", "0"], **{level: ["-reads", "100", "-level", level] for level in ("weak", "linearizable", "none")}}


class Cluster:
    """Three nodes on loopback. The first one leads."""

    def __init__(self, server, folder, name, flags):
        self.server, self.name, self.nodes, self.results = server, name, [], {}
        for number in (1, 2, 3):
            join = ["-join", "127.0.0.1:%d" % self.nodes[0].raft_port] if self.nodes else []
            data = os.path.join(folder, "%s-%d" % (name, number))
            self.nodes.append(Node(server, "serve", data, ["-node-id", "n%d" % number, *join, *flags]))
            self.nodes[-1].start()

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

    def check_copies(self):
        """Raises Failed unless all three nodes hold the same data."""
        status, body = self.nodes[0].client().call("POST", "/verify", "")
        report = json.loads(body) if status == 200 else {}
        if report.get("equal") is not True or report["missing"]:
            raise Failed("%s: the copies do not agree: status %d: %r" % (self.name, status, body))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--server", required=True)
    parser.add_argument("--seconds", type=int, default=5)
    parser.add_argument("--rounds", type=int, default=4)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        key = cluster_key(options.server, folder)
        clusters = [Cluster(options.server, folder, "plain", []), Cluster(options.server, folder, "key", key)]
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
            cluster.check_copies()
        print("the copies of each cluster agree")


if __name__ == "__main__":
    try:
        main()
    except Failed as failure:
        sys.exit(str(failure))
