#!/usr/bin/env python3
"""Compares the Python driver on one node with psycopg on PostgreSQL: the median latency of one client, with durable commits.

    python_driver.py --server target/release/ferrolite [--postgres BIN_DIR] [--seconds N]

It needs `pip install "psycopg[binary]"`. The two take turns, so that a busy machine slows both.
"""
import contextlib
import statistics
import sys
import tempfile
import time
from pathlib import Path

import pgserver
import psycopg
import rig

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "packaging/python"))
import ferrolite

ROUNDS = 5
TABLE = "CREATE TABLE t (id INTEGER PRIMARY KEY, a INTEGER, b INTEGER, c FLOAT, d FLOAT, e TEXT, f TEXT, g TEXT, h TEXT, i TEXT)"
ROW = [7, 123456, 1.5, 0.25, "fiona", "fiona@example.com", "2026-01-01 12:00:00", "a short sentence of some words", None]
CASES = {
    "a write": ("UPDATE t SET a = a + 1 WHERE id = ?", [500]),
    "one row": ("SELECT * FROM t WHERE id = ?", [500]),
    "1,000 rows of ten columns": ("SELECT * FROM t WHERE id < ?", [1000]),
}


def latencies(db, sql, parameters, seconds):
    end = time.perf_counter() + seconds
    while (began := time.perf_counter()) < end:
        cursor = db.execute(sql, parameters)
        if cursor.description:
            cursor.fetchall()
        yield time.perf_counter() - began


def main():
    parser = rig.arguments(__doc__)
    pgserver.add_argument(parser)
    parser.add_argument("--seconds", type=float, default=5, help="for each case and database")
    options = parser.parse_args()
    print(pgserver.version(options.postgres), "with psycopg", psycopg.__version__)
    with (
        tempfile.TemporaryDirectory() as folder,
        rig.Node(options.server, "serve", f"{folder}/ferrolite") as node,
        pgserver.running(options.postgres, f"{folder}/postgres") as postgres,
        contextlib.closing(ferrolite.connect(node.url, isolation_level=None)) as ours,
        psycopg.connect(host="127.0.0.1", port=postgres.port, user="bench", dbname="postgres", autocommit=True) as theirs,
    ):
        sides = {ours: "?", theirs: "%s"}
        for db, mark in sides.items():
            db.execute(TABLE)
            db.cursor().executemany(f"INSERT INTO t VALUES({', '.join([mark] * 10)})", [[number, *ROW] for number in range(1000)])
        print("| case | Ferrolite | PostgreSQL | ratio |\n|---|---|---|---|")
        for name, (sql, parameters) in CASES.items():
            times = {db: [] for db in sides}
            for _ in range(ROUNDS):
                for db, mark in sides.items():
                    times[db] += latencies(db, sql.replace("?", mark), parameters, options.seconds / ROUNDS)
            own, other = (statistics.median(it) * 1000 for it in times.values())
            print(f"| {name} | {own:.2f} ms | {other:.2f} ms | {own / other:.1f} |")


if __name__ == "__main__":
    rig.run(main)
