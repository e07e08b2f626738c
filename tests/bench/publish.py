#!/usr/bin/env python3
"""Writes the figures of runs of postgres.py into the tables of docs/performance.md, and draws the chart of the README.

    publish.py 1.json 2.json 3.json

A table stays as it is if the runs have none of its rows. The chart is drawn if they have all of its groups.
"""
import argparse
import json
import pathlib
import re

from versus import chart, report

DOCS = pathlib.Path(__file__).resolve().parents[2] / "docs"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("runs", nargs="+", type=pathlib.Path, metavar="JSON")
    runs: list[report.Run] = [json.loads(path.read_text()) for path in parser.parse_args().runs]
    if not all(run["postgres"] for run in runs):
        parser.error("a run has left PostgreSQL out")
    page = (DOCS / "performance.md").read_text()
    tables = {group: table for group in report.GROUPS if (table := report.table(runs, "PostgreSQL", group))}
    for group, table in tables.items():
        page, count = re.subn(rf"^\| {group} \| nodes \|.*(\n\|.*)*", table, page, flags=re.MULTILINE)
        if count != 1:
            parser.error(f"performance.md has {count} tables of {group}")
    (DOCS / "performance.md").write_text(page)
    if tables.keys() >= chart.GROUPS.keys():
        (DOCS / "postgres.svg").write_text(chart.svg(runs))


if __name__ == "__main__":
    main()
