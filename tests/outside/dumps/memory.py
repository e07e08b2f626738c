#!/usr/bin/env python3
"""Imports the same rows as CSV, as COPY and as one INSERT of MySQL, and compares the peak memory of the node.

    memory.py --server target/release/ferrolite [--megabytes 1000]

Fails if a dump takes over a tenth more than the CSV file, which is beyond the variation between runs.
"""

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "support"))
from pynode import Node
from pyscript import arguments

TEXT = "lorem ipsum " * 15
COLUMNS = "(id bigint, price numeric(9,2), body text)"
# The start of the file, a row, what separates rows, the end, and the query.
FORMATS = {
    "CSV": ("id,price,body\n", "{},12.25,{}", "\n", "\n", "?table=t"),
    "PostgreSQL": (f"CREATE TABLE public.t {COLUMNS};\nCOPY public.t FROM stdin;\n", "{}\t12.25\t{}", "\n", "\n\\.\n", ""),
    "MySQL": (f"SET NAMES utf8mb4;\nCREATE TABLE t {COLUMNS};\nINSERT INTO t VALUES ", "({},12.25,'{}')", ",", ";\n", ""),
}


def peak(server: str, name: str, rows: int) -> int:
    start, row, separator, end, query = FORMATS[name]
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "file")
        with path.open("w") as file:
            file.write(start + row.format(0, TEXT))
            file.writelines(separator + row.format(number, TEXT) for number in range(1, rows))
            file.write(end)
        # With a large budget, the cache of the database would hide what the import takes.
        with Node(server, "serve", os.path.join(folder, "node"), ["-memory-budget=192MiB"]) as node:
            began = time.monotonic()
            subprocess.run(["curl", "-fsS", "-XPOST", "-T", path, f"{node.url}/db/import{query}"], stdout=subprocess.DEVNULL, check=True)
            seconds, most = time.monotonic() - began, node.memory()[1]
            assert node.query("SELECT max(rowid) FROM t") == [[rows]]
        print(f"{name}: {path.stat().st_size / 1e6:.0f} MB in {seconds:.1f} s, peak memory {most / 1e6:.1f} MB", flush=True)
        return most


def main() -> None:
    parser = arguments(__doc__)
    parser.add_argument("--megabytes", type=int, default=1000)
    options = parser.parse_args()
    peaks = {name: peak(options.server, name, options.megabytes * 1_000_000 // (len(TEXT) + 14)) for name in FORMATS}
    ratio = max(peaks["PostgreSQL"], peaks["MySQL"]) / peaks["CSV"]
    print(f"a dump takes {ratio:.2f} times the memory of CSV")
    sys.exit(ratio > 1.1)


if __name__ == "__main__":
    main()
