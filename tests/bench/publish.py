#!/usr/bin/env python3
"""Writes the figures of runs of postgres.py into the table of docs/performance.md, and draws the chart of the README.

    publish.py 1.json 2.json 3.json

Together, the runs must have each row that postgres.py measures by default.
"""
import argparse
import json
import pathlib
import re

from versus import cases, chart, report

DOCS = pathlib.Path(__file__).resolve().parents[2] / "docs"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("runs", nargs="+", type=pathlib.Path, metavar="JSON")
    runs: list[report.Run] = [json.loads(path.read_text()) for path in parser.parse_args().runs]
    if not all(run["postgres"] for run in runs):
        parser.error("a run has left PostgreSQL out")
    measured = {row["name"] for run in runs for row in run["rows"]}
    if missing := [case.name for case in cases.cases(0, 0, 0) if case.group in report.PUBLISHED and case.name not in measured]:
        parser.error(f"no run has the rows {', '.join(missing)}")
    table = report.table(runs, "PostgreSQL", report.PUBLISHED)
    page, count = re.subn(r"^\| workload \| ratio \|.*(\n\|.*)*", table, (DOCS / "performance.md").read_text(), flags=re.MULTILINE)
    if count != 1:
        parser.error(f"performance.md has {count} tables of workloads")
    (DOCS / "performance.md").write_text(page)
    (DOCS / "postgres.svg").write_text(chart.svg(table, runs[0]["postgres"], runs[0]["cores"]))


if __name__ == "__main__":
    main()
