#!/usr/bin/env python3
"""Compares the CPU time under `python -m ferrolite run` with that of the plain driver, and the start of Python with and without it.

    python_redirect.py --server target/release/ferrolite [--rounds N]

Both connections have the defaults of `sqlite3`. They take turns, so that a busy machine slows both, and each figure is a median.
"""
import compileall
import contextlib
import math
import os
import resource
import shutil
import sqlite3
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import rig

PACKAGE = Path(__file__).resolve().parents[2] / "packaging/python"
CALLS = 20


def transaction(db):
    with db:
        db.execute("INSERT INTO log VALUES(?)", [db.execute("SELECT a FROM t WHERE id = ?", [5]).fetchone()[0]])
        db.execute("UPDATE t SET a = a + 1 WHERE id = ?", [5])


CASES = {
    "one row": lambda db: db.execute("SELECT * FROM t WHERE id = ?", [5]).fetchone(),
    "1,000 rows with fetchall()": lambda db: db.execute("SELECT * FROM t").fetchall(),
    "1,000 rows in a loop": lambda db: list(db.execute("SELECT * FROM t")),
    "a read and two writes with their commit": transaction,
}


def cpu_times(work, db, pid):
    """Of one call, in this process and in the server's."""
    # This is what `clock_getcpuclockid` returns on Linux.
    clocks = (time.CLOCK_PROCESS_CPUTIME_ID, ~pid << 3 | 2)
    before = list(map(time.clock_gettime, clocks))
    for _ in range(CALLS):
        work(db)
    return [(time.clock_gettime(clock) - began) / CALLS for clock, began in zip(clocks, before, strict=True)]


def start_time(command):
    before = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    subprocess.run(command, check=True)
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before


def start_row(name, program, rounds):
    plain = [sys.executable, "-c", program]
    times = [(start_time(plain), start_time([sys.executable, "-m", "ferrolite", "run", "app.db", "--", *plain])) for _ in range(rounds)]
    without, under = (statistics.median(it) * 1000 for it in zip(*times, strict=True))
    return [name, f"{without:.1f} ms", f"{under:.1f} ms", f"{under - without:+.1f} ms"]


def statement_row(name, work, dbs, pid, rounds):
    times = [[cpu_times(work, db, pid) for db in dbs] for _ in range(rounds)]
    cells = [" + ".join(f"{statistics.median(it) * 1e6:.0f}" for it in zip(*side, strict=True)) + " µs" for side in zip(*times, strict=True)]
    return [name, *cells, *(f"{statistics.median(part(under) / part(plain) for plain, under in times) - 1:+.1%}" for part in (lambda it: it[0], sum))]


def main():
    parser = rig.arguments(__doc__)
    parser.add_argument("--rounds", type=rig.positive, default=41)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder, rig.Node(options.server, "serve", f"{folder}/data", ["-busy-poll=0"]) as node, contextlib.chdir(folder):
        # As pip installs it.
        compileall.compile_dir(shutil.copytree(PACKAGE / "ferrolite", f"{folder}/ferrolite"), quiet=1)
        sys.path.insert(0, folder)
        import ferrolite

        os.environ["RQLITE_HOST"] = node.url
        query = "connect({!r}).execute('SELECT 1')"
        rig.table(["CPU time of a process", "plain", "redirected, with the launcher", "difference"], [
            start_row("that does nothing", "pass", options.rounds), start_row("that imports sqlite3", "import sqlite3", options.rounds),
            start_row("that sends a query, with the driver or with sqlite3",
                      f"import os\nif 'FERROLITE_REDIRECT' in os.environ: import sqlite3; sqlite3.{query.format('app.db')}\nelse: import ferrolite; ferrolite.{query.format(node.url)}",
                      options.rounds),
        ])
        ferrolite.redirect("app.db")
        with contextlib.closing(ferrolite.connect(node.url, foreign_keys=False, lock_timeout=5)) as plain, contextlib.closing(sqlite3.connect("app.db")) as under:
            # As SQLAlchemy does, so that each statement needs a check.
            under.create_function("floor", 1, math.floor)
            plain.executescript("CREATE TABLE t(id INTEGER PRIMARY KEY, a, b, c); CREATE TABLE log(a)")
            with plain:
                plain.executemany("INSERT INTO t VALUES(?, 1, 0.5, 'a short text')", [[number] for number in range(1000)])
            rig.table(["CPU time of client + server", "driver", "redirected", "client", "both"],
                      [statement_row(*it, (plain, under), node.process.pid, options.rounds) for it in CASES.items()])


if __name__ == "__main__":
    rig.run(main)
