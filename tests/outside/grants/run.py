#!/usr/bin/env python3
"""Judges roles with grants on tables: a matrix of rights, statements, routes and kinds of node, and scenarios for all other ways to rows.

    run.py --server target/release/ferrolite [--seed N] [--routes N] [--only WORD]

Each statement takes at least --routes of the routes, and --seed chooses which. --only selects statements and scenarios by a part of their text or
name. Exit status 0 if all passed.
"""

import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "support"))
import content
from cluster import Realm
from matrix import Matrix
from pyscript import Failed, arguments, folder_in_memory
from routes import ROUTES
from scenarios import SCENARIOS
from statements import STATEMENTS


def main() -> int:
    parser = arguments(__doc__)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--routes", type=int, default=4, help=f"there are {len(ROUTES)}")
    parser.add_argument("--only", default="")
    options = parser.parse_args()
    faults: dict[str, int] = {}

    def report(fault: str, detail: str) -> None:
        if fault not in faults:
            print(f"FAILED  {fault}\n        {detail}", flush=True)
        faults[fault] = faults.get(fault, 0) + 1

    with folder_in_memory() as folder:
        cluster = Realm(options.server, Path(folder))
        try:
            began = time.monotonic()
            matrix = Matrix(cluster, [one for one in STATEMENTS if options.only in one.sql], options.seed, report)
            matrix.run(options.routes)
            print(f"{time.monotonic() - began:5.1f} s  {matrix.cases} runs of {len(matrix.statements)} statements", flush=True)
            for scenario in (one for one in SCENARIOS if options.only in one.__name__):
                began, name = time.monotonic(), scenario.__name__.replace("_", " ")
                try:
                    cluster.write(content.fill())
                    cluster.all_catch_up()
                    scenario(cluster)
                    print(f"{time.monotonic() - began:5.1f} s  {name}", flush=True)
                except (Failed, OSError) as error:
                    report(name, str(error))
        finally:
            cluster.kill()
    print(f"{len(faults)} faults in {sum(faults.values())} cases" if faults else "all passed")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
