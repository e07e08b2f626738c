#!/usr/bin/env python3
"""Time of an exact search for the ten nearest vectors, on one node and in sqlite-vec.

sqlite-vec, APSW (a current SQLite that can load it) and NumPy come from PyPI into target/vectors-bench. sqlite-vec runs in this
process; the node's times include HTTP.
"""
import json
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import rig

PACKAGES = ["sqlite-vec==0.1.9", "apsw==3.55.0.0", "numpy==2.4.6"]
WORK = Path(__file__).resolve().parents[2] / "target/vectors-bench"
METRICS = {"cosine": "vector_distance_cos", "l2": "vector_distance_l2"}
NEAREST = 10
BATCH = 1000
WARM_UP = 3


def install() -> None:
    folder = WORK / "-".join(PACKAGES)
    if not folder.exists():
        rig.output(sys.executable, "-m", "pip", "install", "--quiet", "--target", str(folder), *PACKAGES)
    sys.path.insert(0, str(folder))


def timed(search: Callable[..., list], *parameters: object) -> tuple[float, list[int]]:
    """Returns the milliseconds of a search, and its rowids."""
    began = time.perf_counter()
    rows = search(*parameters)
    return (time.perf_counter() - began) * 1000, [row[0] for row in rows]


def main() -> None:
    parser = rig.arguments(__doc__)
    parser.add_argument("--vectors", type=rig.positive, default=100_000)
    parser.add_argument("--dimensions", type=rig.positive, default=384)
    parser.add_argument("--searches", type=rig.positive, default=30)
    arguments = parser.parse_args()
    install()
    import apsw
    import numpy
    import sqlite_vec

    dice, dimensions = numpy.random.default_rng(1), arguments.dimensions
    with tempfile.TemporaryDirectory() as folder, rig.Node(arguments.server, "serve", f"{folder}/data") as node:
        client, local = node.client(), apsw.Connection(f"{folder}/vec.sqlite")
        local.enable_load_extension(True)
        local.load_extension(sqlite_vec.loadable_path())
        client.execute([f"CREATE TABLE t(id INTEGER PRIMARY KEY, e F32_BLOB({dimensions}))"])
        for metric in METRICS:
            client.execute([f"CREATE INDEX {metric} ON t(libsql_vector_idx(e, 'metric={metric}'))"])
            local.execute(f"CREATE VIRTUAL TABLE {metric} USING vec0(e float[{dimensions}] distance_metric={metric})")
        local.execute("BEGIN")
        for first in range(0, arguments.vectors, BATCH):
            vectors = dice.standard_normal((min(BATCH, arguments.vectors - first), dimensions), dtype="f4")
            rows = [(first + at, vector.tobytes()) for at, vector in enumerate(vectors)]
            client.execute([["INSERT INTO t VALUES(?, unhex(?))", rowid, blob.hex()] for rowid, blob in rows], "?transaction")
            for metric in METRICS:
                local.executemany(f"INSERT INTO {metric}(rowid, e) VALUES(?, ?)", rows)
        local.execute("COMMIT")

        lines = []
        for metric, function in METRICS.items():
            ours = {
                "`vector_top_k`": f"SELECT id FROM vector_top_k('{metric}', ?, {NEAREST})",
                f"`ORDER BY {function}`": f"SELECT id FROM t ORDER BY {function}(e, ?) LIMIT {NEAREST}",
            }
            theirs = f"SELECT rowid FROM {metric} WHERE e MATCH ? AND k = {NEAREST} ORDER BY distance"
            times: dict[str, list[float]] = {name: [] for name in (*ours, "sqlite-vec")}
            for _ in range(WARM_UP + arguments.searches):
                query = json.dumps(dice.standard_normal(dimensions, dtype="f4").tolist())
                ms, wanted = timed(lambda *call: local.execute(*call).fetchall(), theirs, [query])
                times["sqlite-vec"].append(ms)
                for name, sql in ours.items():
                    ms, found = timed(client.query, sql, query)
                    times[name].append(ms)
                    # Rounding may exchange two neighbours.
                    if len(set(found) ^ set(wanted)) > 2:
                        raise rig.Failed(f"{sql} found {found}, and sqlite-vec {wanted}")
            median = {name: statistics.median(all_ms[WARM_UP:]) for name, all_ms in times.items()}
            base = median["sqlite-vec"]
            lines += [[metric, name, f"{median[name]:.0f} ms", f"{base:.0f} ms", f"{median[name] / base:.2f}"] for name in ours]
        rig.table(["metric", "search", "Ferrolite", "sqlite-vec", "ratio"], lines)


if __name__ == "__main__":
    rig.run(main)
