#!/usr/bin/env python3
"""The size of the release build, and its idle memory after everyday requests: one node with HTTPS, then three with a cluster key.

    footprint.py --server target/release/ferrolite

Needs `openssl` and `curl`. Memory is the resident set, with the code. Fails if the program or the single node needs more than its limit.
The nodes start with the program not in the page cache, as after a reboot. The figure for the file as it lies there is printed too.
"""
import os
import shutil
import subprocess
import sys
import tempfile
import time

import rig
from pycluster import STEADY, Cluster, joining
from pynode import Node, certificate, cluster_key
from pyscript import expect, wait

IDLE_MB_MAX = 30
PROGRAM_MB_MAX = 35
# So long a node gets no request. Its timers run meanwhile, and they need code too.
IDLE_S = 3


def three_nodes(server, folder):
    """Returns encrypted nodes that are not started. The second and the third will join the first."""
    key, nodes = cluster_key(server, folder), []
    certificates = {kind: certificate(folder, kind) for kind in ("EC", "RSA")}
    for name, kind in (("n1", "EC"), ("n2", "RSA"), ("n3", "EC")):
        flags, tls = certificates[kind]
        nodes.append(Node(server, "serve", os.path.join(folder, name), [*key, *flags, *STEADY], tls, name))
    return joining(nodes)


def uncached_copy(server, folder):
    """Linux maps cached folios whole, used or not, and their size depends on how the file was last written or read."""
    copy = shutil.copy(server, folder)
    with open(copy, "rb") as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    return copy


def start(node):
    """Starts a node and leaves it idle."""
    node.launch()
    wait("the node starts", lambda: "HTTP API available" in node.tail(100) or not node.is_running())
    expect(node.is_running(), "the node did not start\n" + node.tail())
    time.sleep(IDLE_S)


def use(nodes):
    """Sends to each node what an application and its monitoring send, and then leaves them idle."""
    for node in nodes:
        node.wait_until_ready()
        client = node.client()
        client.execute(["CREATE TABLE IF NOT EXISTS person(id INTEGER PRIMARY KEY, name TEXT NOT NULL, height REAL)",
                        "CREATE INDEX IF NOT EXISTS by_name ON person(name)"])
        for number in range(20):
            client.execute([["INSERT INTO person(name, height) VALUES(?, ?)", "person %d" % number, 1.7]])
        client.execute(["UPDATE person SET height = height + 0.1 WHERE id < 5", "DELETE FROM person WHERE id = 6"], "?transaction&timings")
        for level in ("linearizable", "strong", "weak", "none"):
            client.query("SELECT * FROM person WHERE id > ? ORDER BY name LIMIT 10", 3, level=level)
        for path in ("/db/query?pretty&q=SELECT%20count(*)%20FROM%20person", "/readyz", "/status", "/nodes", "/metrics"):
            subprocess.run(["curl", "-fsSk", node.url + path], stdout=subprocess.DEVNULL, check=True)
        client.close()
    time.sleep(IDLE_S)


def idle_mb(nodes):
    use(nodes)
    return [node.memory()[0] / 1e6 for node in nodes]


def main():
    parser = rig.arguments(__doc__)
    server = parser.parse_args().server
    print("program      %.2f MB" % (os.path.getsize(server) / 1e6))
    with tempfile.TemporaryDirectory() as folder:
        node = three_nodes(server, folder)[0]
        start(node)
        print("as cached    %.1f MB, of which %.1f MB are data" % (*idle_mb([node]), node.data_bytes() / 1e6))
        node.kill()
    # The temporary directory may be in memory, where nothing can be evicted.
    with tempfile.TemporaryDirectory() as folder, tempfile.TemporaryDirectory(dir=os.path.dirname(os.path.abspath(server))) as on_disk:
        nodes = three_nodes(uncached_copy(server, on_disk), folder)
        start(nodes[0])
        [alone] = idle_mb(nodes[:1])
        print("one node     %.1f MB (limit %d)" % (alone, IDLE_MB_MAX))
        for node in nodes[1:]:
            start(node)
        print("three nodes  %.1f MB the leader, %.1f and %.1f MB the followers" % tuple(idle_mb(nodes)))
        Cluster(nodes).kill()
    if alone >= IDLE_MB_MAX:
        sys.exit("The idle node needs too much memory.")
    if os.path.getsize(server) >= PROGRAM_MB_MAX * 1e6:
        sys.exit("The program is too large.")


if __name__ == "__main__":
    main()
