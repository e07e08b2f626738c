#!/usr/bin/env python3
"""Takes back a DELETE and an UPDATE of many rows, from an encrypted archive. Needs `age-keygen`.

    undo.py --server target/release/ferrolite [--rows 1000000] [--runs 3]

The node has the memory budget of a machine with 256 MiB. Fails unless all rows come back.
"""
import json
import os
import subprocess
import tempfile
import time
from pathlib import Path

import rig
from pyscript import expect

SUMS = "SELECT count(*), sum(customer), total(amount), sum(length(note)) FROM orders"
WRONG = ["DELETE FROM orders", "UPDATE orders SET note = ''"]


def numbers(count: int) -> str:
    return f"WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s LIMIT {count})"


def measure(server: str, folder: Path, rows: int, wrong: str) -> list[float]:
    """The seconds of the whole command and of its script, and the peak memory of the command and of the node in MiB."""
    key, config = folder / "key", folder / "backup.json"
    rig.output("age-keygen", "-o", str(key))
    encrypt = {"recipients": [rig.output("age-keygen", "-y", str(key)).strip()], "identity_file": str(key)}
    config.write_text(json.dumps({"type": "file", "continuous": True, "sub": {"dir": str(folder / "archive")}, "encrypt": encrypt}))
    with rig.Node(server, "serve", str(folder / "data"), ["-fk", "-memory-budget=192MiB", f"-auto-backup={config}"]) as node:
        client = node.client(600)
        client.ask("/backups", [])
        client.execute([
            "CREATE TABLE customers(id INTEGER PRIMARY KEY)",
            f"INSERT INTO customers {numbers(1000)} SELECT i - 1 FROM s",
            "CREATE TABLE orders(id INTEGER PRIMARY KEY, customer REFERENCES customers, code TEXT UNIQUE, amount REAL, note TEXT)",
            f"INSERT INTO orders {numbers(rows)} SELECT i, i % 1000, 'order-' || i, i / 7.0, 'a note of about thirty bytes ' || i FROM s",
        ])
        before = client.query(SUMS)
        index = client.ask("/db/execute?raft_index&timeout=10m", [wrong])["raft_index"]
        client.ask("/backups", [])
        began = sent = time.monotonic()
        with subprocess.Popen([server, "undo", "-apply", node.url, str(config), str(index)], stderr=subprocess.PIPE, text=True) as undo:
            for line in undo.stderr or ():
                sent = time.monotonic() if line.startswith("Running") else sent
            usage = os.wait4(undo.pid, 0)[2]
        ended = time.monotonic()
        expect(node.query(SUMS) == before, "the rows have not come back")
        return [ended - began, ended - sent, usage.ru_maxrss / 1024, node.memory()[1] / 2**20]


def main() -> None:
    parser = rig.arguments(__doc__)
    parser.add_argument("--rows", type=rig.positive, default=1_000_000)
    parser.add_argument("--runs", type=rig.positive, default=3)
    options = parser.parse_args()
    lines = []
    for wrong in WRONG:
        runs = []
        for _ in range(options.runs):
            with tempfile.TemporaryDirectory() as folder:
                runs.append(measure(options.server, Path(folder), options.rows, wrong))
        lines.append([f"`{wrong}`", *(f"{min(figures):.0f} - {max(figures):.0f}" for figures in zip(*runs, strict=True))])
    rig.table(["taken back", "seconds", "of which the script", "MiB of the command", "MiB of the node"], lines)


if __name__ == "__main__":
    rig.run(main)
