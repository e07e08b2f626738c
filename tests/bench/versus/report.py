"""Markdown tables of one run or of several."""
import statistics
from collections.abc import Iterable
from typing import TypedDict

Figures = dict[str, float]


class Row(TypedDict):
    name: str
    group: str
    title: str
    nodes: int
    # By the name of the contender.
    figures: dict[str, Figures]


class Run(TypedDict):
    postgres: str
    cores: int
    rows: list[Row]


GROUPS = ("reads", "transactions", "inserts", "more")
NODES = {1: "one node", 3: "three nodes"}
# Of the 200 writes a second that were sent beside the reads.
WRITES_MIN = 180
COLUMNS = {"rate": "per second", "p99_ms": "p99, ms", "cpu_us": "CPU, µs", "memory_mb": "memory, MB"}


def rounded(value: float) -> str:
    return f"{float(f'{value:.3g}'):,.0f}" if value >= 10 else f"{value:.2g}"


def summary(figures: Figures) -> str:
    extras = {"retries": "retries each", "writes_beside": "writes/s"}
    return (f"{figures['rate']:.0f}/s, p99 {rounded(figures['p99_ms'])} ms, CPU {figures['cpu_us']:.0f} us, {figures['memory_mb']:.0f} MB"
            + "".join(f", {rounded(figures[name])} {unit}" for name, unit in extras.items() if figures[name]))


def gathered(runs: Iterable[Run], group: str, nodes: int) -> dict[str, list[Row]]:
    """Returns the rows of all runs by their title."""
    found: dict[str, list[Row]] = {}
    for row in (row for run in runs for row in run["rows"] if (row["group"], row["nodes"]) == (group, nodes)):
        found.setdefault(row["title"], []).append(row)
    return found


def ratios(rows: list[Row], other: str) -> list[float]:
    return sorted(row["figures"]["Ferrolite"]["rate"] / max(row["figures"][other]["rate"], 1e-9) for row in rows)


def table(runs: list[Run], other: str, group: str) -> str:
    """Has the range of the ratios, and the medians of the other figures as Ferrolite / the other."""
    lines = []
    for nodes in NODES:
        for title, rows in gathered(runs, group, nodes).items():
            low, high = (f"{ratios(rows, other)[end]:.2f}" for end in (0, -1))
            medians = (" / ".join(rounded(statistics.median(row["figures"][name][column] for row in rows)) for name in ("Ferrolite", other))
                       for column in COLUMNS)
            writes = min(statistics.median(row["figures"][name]["writes_beside"] for row in rows) for name in ("Ferrolite", other))
            lines.append([title + f" (only {writes:.0f} writes/s)" * (0 < writes < WRITES_MIN), str(nodes),
                          f"**{low}**" if low == high else f"**{low} - {high}**", *medians])
    head = [group, "nodes", "ratio", *COLUMNS.values()]
    return "\n".join("| " + " | ".join(cells) + " |" for cells in (head, ["---"] * len(head), *lines)) if lines else ""


def tables(runs: list[Run], other: str) -> str:
    return "\n\n".join(filter(None, (table(runs, other, group) for group in GROUPS)))
