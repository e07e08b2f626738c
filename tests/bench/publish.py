#!/usr/bin/env python3
"""Writes the figures of runs of postgres.py into the table of docs/performance.md, and draws the chart of the README.

    publish.py 1.json 2.json 3.json

A row that none of the runs has measured keeps its figures.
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
    page = (DOCS / "performance.md").read_text()
    tables = re.findall(r"^\| workload \| ratio \|.*(?:\n\|.*)*", page, flags=re.MULTILINE)
    if len(tables) != 1:
        parser.error(f"performance.md has {len(tables)} tables of workloads")
    rows = report.parsed(tables[0]) | report.parsed(report.table(runs, "PostgreSQL", report.PUBLISHED))
    published = [case for case in cases.cases(0, 0, 0) if case.group in report.PUBLISHED]
    if missing := [case.name for case in published if case.title not in rows]:
        parser.error(f"neither a run nor performance.md has the rows {', '.join(missing)}")
    groups = {heading: [rows[case.title] for case in published if case.group == group] for group, heading in report.PUBLISHED.items()}
    table = report.markdown("PostgreSQL", groups)
    (DOCS / "performance.md").write_text(page.replace(tables[0], table))
    (DOCS / "postgres.svg").write_text(chart.svg(table, runs[0]["postgres"], runs[0]["cores"]))


if __name__ == "__main__":
    main()
