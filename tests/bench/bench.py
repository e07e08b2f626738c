#!/usr/bin/env python3
"""Load benchmark of one node, or of two binaries in turn: requests/s and latency, compared with the limits of the machine.

    bench.py --server target/release/ferrolite [--other PATH] [--seconds 3] [--rounds 2]

The load comes from `ferrolite bench` of the first binary, on the same cores as the server. Every value is measured once per round,
and two binaries take turns (A B A B), so that changes in the speed of the machine become visible as a spread. The same run measures
the limits: fdatasync of a recycled block, inserts into plain SQLite, and a response without a database.
"""
import os
import re
import shutil
import sqlite3
import tempfile
import time

import rig
from pynode import Node, bench, disk_bytes
from pyscript import Failed

QUERY = "/db/query?q=SELECT+id,name,value+FROM+point+WHERE+id={n}"
KINDS = {"write": ["-reads", "0"], "read": ["-reads", "100"], "read GET": ["-get", QUERY], "constant": ["-get", "/readyz?noleader"]}
POINTS = [(kind, connections) for kind in KINDS for connections in ((1, 16, 64, 256) if kind == "write" else (1, 16, 64))]


class Subject:
    """One binary under test, with its own directory."""

    def __init__(self, name, server, serve_args, folder):
        self.name, self.server = name, server
        self.node = Node(server, serve_args, os.path.join(folder, "data-" + name))
        self.results = {}
        self.node.start()
        time.sleep(1)   # idle means: after the start has settled
        self.idle = self.node.memory()[0]
        client = self.node.client()
        client.execute(["CREATE TABLE point (id INTEGER PRIMARY KEY, name TEXT, value INT)"])
        for first in range(1, 10001, 1000):
            client.execute([["INSERT INTO point VALUES(?,?,?)", i, "name %d" % i, i * 3] for i in range(first, first + 1000)], "?transaction")
        if client.query("SELECT id, name, value FROM point WHERE id = ?", 4242) != [[4242, "name 4242", 12726]]:
            raise Failed("a point SELECT gives the wrong row")
        client.close()

    def measure(self, generator, point, seconds):
        kind, connections = point
        result = bench(generator, self.node, *KINDS[kind], "-connections", str(connections), "-duration", "%gs" % seconds)["all"]
        self.results.setdefault(point, []).append((result["requests_per_s"], result["p50_ms"], result["p99_ms"]))

    def finish(self):
        rss, peak = self.node.memory()
        print("%s: RSS idle %.1f MB, loaded now %.1f MB, peak %.1f MB; binary %.1f MB; disk %.1f MB"
              % (self.name, self.idle / 1e6, rss / 1e6, peak / 1e6, os.path.getsize(shutil.which(self.server)) / 1e6,
                 disk_bytes(self.node.data) / 1e6))
        self.node.stop()


def fdatasync_rate(folder, seconds):
    """Measures writes of 4 KiB, each synced, which overwrite a zero-filled file repeatedly."""
    path = os.path.join(folder, "recycled")
    block = os.urandom(4096)
    fd = os.open(path, os.O_CREAT | os.O_RDWR)
    try:
        os.pwrite(fd, bytes(16 << 20), 0)
        os.fsync(fd)
        count, began = 0, time.monotonic()
        while time.monotonic() - began < seconds:
            os.pwrite(fd, block, count % 4096 * 4096)
            os.fdatasync(fd)
            count += 1
        return count / (time.monotonic() - began)
    finally:
        os.close(fd)
        os.unlink(path)


def sqlite_rate(folder, seconds, batch):
    """Rows/s into plain SQLite in WAL mode with synchronous=NORMAL, `batch` rows per transaction, through Python's module."""
    path = os.path.join(folder, "plain.db")
    db = sqlite3.connect(path, isolation_level=None)
    db.execute("PRAGMA journal_mode=WAL")
    db.execute("PRAGMA synchronous=NORMAL")
    db.execute("CREATE TABLE bench (id INTEGER PRIMARY KEY, name TEXT, value INT)")
    rows = [("a name of some length", 12345)] * batch
    count, began = 0, time.monotonic()
    while time.monotonic() - began < seconds:
        db.execute("BEGIN")
        db.executemany("INSERT INTO bench(name, value) VALUES(?, ?)", rows)
        db.execute("COMMIT")
        count += batch
    rate = count / (time.monotonic() - began)
    db.close()
    for suffix in ("", "-wal", "-shm"):
        if os.path.exists(path + suffix):
            os.unlink(path + suffix)
    return rate


def table(subjects, points):
    names = [s.name for s in subjects]
    print("\n| point | connections | " + " | ".join("%s req/s | runs | p50 ms | p99 ms" % n for n in names) + " |")
    print("|---|---|" + "---|---|---|---|" * len(names))
    for point in points:
        cells = []
        for subject in subjects:
            runs = subject.results[point]
            mean = [sum(run[i] for run in runs) / len(runs) for i in range(3)]
            spread = " / ".join("%d" % run[0] for run in runs)
            cells.append("%d | %s | %.3f | %.3f" % (mean[0], spread, mean[1], mean[2]))
        print("| %s | %d | %s |" % (*point, " | ".join(cells)))


def main():
    parser = rig.arguments(__doc__)
    parser.add_argument("--serve-args", default="serve")
    parser.add_argument("--other", help="a second binary, measured in turn with the first")
    parser.add_argument("--other-args", default="serve")
    parser.add_argument("--seconds", type=float, default=3, help="per point (default 3)")
    parser.add_argument("--rounds", type=int, default=2, help="how often each point is measured (default 2)")
    parser.add_argument("--only", default="", help="regular expression over points such as 'write 16'")
    parser.add_argument("--work", default=None, help="folder for data directories (default: a temporary one)")
    options = parser.parse_args()
    points = [p for p in POINTS if re.search(options.only, "%s %d" % p)]
    with tempfile.TemporaryDirectory(prefix="bench-", dir=options.work) as folder:
        subjects = [Subject("A", options.server, options.serve_args, folder)]
        if options.other:
            subjects.append(Subject("B", options.other, options.other_args, folder))
        limits = []
        for _ in range(options.rounds):
            limits.append((fdatasync_rate(folder, 1), sqlite_rate(folder, 1, 1), sqlite_rate(folder, 1, 256)))
            for point in points:
                for subject in subjects:
                    subject.measure(options.server, point, options.seconds)
        table(subjects, points)
        syncs, single, batched = (sum(l[i] for l in limits) / len(limits) for i in range(3))
        print("\nlimits here: %d fdatasync/s (%.0f us each); plain SQLite %d inserts/s one by one, %d in batches of 256"
              % (syncs, 1e6 / syncs, single, batched))
        for subject in subjects:
            key = ("write", 1)
            if key in subject.results:
                runs = subject.results[key]
                p50 = sum(r[1] for r in runs) / len(runs)
                print("%s: a single write takes %.0f us at the median, %.0f us more than one fdatasync" % (subject.name, p50 * 1e3, p50 * 1e3 - 1e6 / syncs))
            subject.finish()
    return 0


if __name__ == "__main__":
    rig.run(main)
