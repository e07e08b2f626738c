"""A Markdown table of one run or of several."""
import statistics
from collections.abc import Iterable
from typing import TypedDict

Figures = dict[str, float]


class Row(TypedDict):
    name: str
    group: str
    title: str
    # The one that is compared.
    figure: str
    # By the name of the contender.
    figures: dict[str, Figures]


class Run(TypedDict):
    postgres: str
    cores: int
    rows: list[Row]


PUBLISHED = {"reads": "Reads, 8 connections", "pauses": "Longest waits", "transactions": "Transactions, 32 clients",
             "python": "Python, default mode", "inserts": "Durable inserts", "imports": "Imports, against psql"}
GROUPS = {**PUBLISHED, "more": "More"}
UNITS = {"rate": "/s", "longest_ms": " ms", "longest_beside_ms": " ms"}
# Of the 200 writes a second that were sent beside the reads.
WRITES_MIN = 180
COLUMNS = {"p99_ms": "p99, ms", "cpu_us": "CPU, µs", "memory_mb": "memory, MB"}


def rounded(value: float) -> str:
    return f"{float(f'{value:.3g}'):,.0f}" if value >= 10 else f"{value:.2g}"


def summary(figures: Figures) -> str:
    return ", ".join(f"{name} {rounded(value)}" for name, value in figures.items() if value)


def gathered(runs: Iterable[Run], group: str) -> dict[str, list[Row]]:
    """Returns the rows of all runs by their title."""
    found: dict[str, list[Row]] = {}
    for row in (row for run in runs for row in run["rows"] if row["group"] == group):
        found.setdefault(row["title"], []).append(row)
    return found


def ratios(rows: list[Row], other: str) -> list[float]:
    """Above 1, Ferrolite is better: it has the higher rate, or the shorter wait."""
    order = ("Ferrolite", other) if rows[0]["figure"] == "rate" else (other, "Ferrolite")
    return sorted(row["figures"][order[0]][row["figure"]] / max(row["figures"][order[1]][row["figure"]], 1e-9) for row in rows)


def cells(title: str, rows: list[Row], other: str) -> list[str]:
    """The range of the ratios, and the medians of the figures as Ferrolite / the other."""
    def medians(figure: str) -> list[float]:
        return [statistics.median(row["figures"][name].get(figure, 0) for row in rows) for name in ("Ferrolite", other)]

    low, high = (f"{ratios(rows, other)[end]:.2f}" for end in (0, -1))
    figure, writes = rows[0]["figure"], min(medians("writes_beside"))
    details = (" / ".join(map(rounded, medians(column))) if figure == "rate" and any(medians(column)) else "" for column in COLUMNS)
    title += f" (only {writes:.0f} writes/s)" * (0 < writes < WRITES_MIN)
    title += f" (writes {' / '.join(map(rounded, medians('written_mb')))} MB)" * any(medians("written_mb"))
    return [title, f"**{low}**" if low == high else f"**{low} - {high}**",
            *(rounded(value) + UNITS[figure] for value in medians(figure)), *details]


def table(runs: list[Run], other: str, groups: dict[str, str]) -> str:
    return markdown(other, {heading: [cells(title, rows, other) for title, rows in gathered(runs, group).items()] for group, heading in groups.items()})


def markdown(other: str, groups: dict[str, list[list[str]]]) -> str:
    """`groups` has the cells of the rows under each heading."""
    head = ["workload", "ratio", "Ferrolite", other, *COLUMNS.values()]
    lines = [head, ["---"] * len(head)]
    for heading, rows in groups.items():
        if rows:
            lines += [[f"**{heading}**"] + [""] * (len(head) - 1), *rows]
    return "\n".join("| " + " | ".join(line) + " |" for line in lines)


def parsed(table: str) -> dict[str, list[str]]:
    """The cells of each row of `markdown`, by its title without the remarks that `cells` adds."""
    rows = (line[2:-2].split(" | ") for line in table.splitlines())
    return {row[0].split(" (")[0]: row for row in rows}
