"""One SVG chart of the ratios to PostgreSQL. Its colours suit light and dark backgrounds."""
import html
import math
import statistics

from .report import NODES, Run, gathered, ratios

GROUPS = {"reads": "Reads, 8 connections", "transactions": "Transactions, 32 clients", "inserts": "Durable inserts"}
GREY, WIN, LOSS = "#757d88", "#2f8fdd", "#e0742a"
LABELS, PANEL, LINE = 350, 260, 19
# Pixels for a factor of 2, and the factor at which bars are cut off.
OCTAVE, FACTOR_MAX = 45, 4
TICKS = {0.25: "≤ 0.25", 0.5: "0.5", 1: "1", 2: "2", 4: "≥ 4"}


def text(x: float, y: float, content: str, anchor: str = "start", weight: str = "normal") -> str:
    return f'<text x="{x:.0f}" y="{y + 4:.0f}" text-anchor="{anchor}" font-weight="{weight}">{html.escape(content)}</text>'


def offset(ratio: float) -> float:
    return OCTAVE * math.log2(min(max(ratio, 1 / FACTOR_MAX), FACTOR_MAX))


def bar(middle: float, y: float, values: list[float]) -> list[str]:
    """The bar is the median, and the thin line the range. The number stands on the free side."""
    median = statistics.median(values)
    wins, length = round(median, 2) >= 1, offset(median)
    return [f'<rect x="{middle + min(length, 0):.1f}" y="{y - 6}" width="{abs(length):.1f}" height="12" fill="{WIN if wins else LOSS}"/>',
            f'<path d="M{middle + offset(values[0]):.1f} {y}H{middle + offset(values[-1]):.1f}" stroke="{GREY}" stroke-width="2"/>',
            text(middle + (offset(values[-1]) + 5 if wins else offset(values[0]) - 5), y, f"{median:.2f}", "start" if wins else "end")]


def svg(runs: list[Run]) -> str:
    middles = {nodes: LABELS + PANEL * (at + 0.5) for at, nodes in enumerate(NODES)}
    title = f"Ferrolite's throughput divided by that of {runs[0]['postgres']}, on {runs[0]['cores']} cores"
    parts, y = [text(4, 12, title, weight="bold")], 44
    for group, heading in GROUPS.items():
        y += LINE + 6
        parts.append(text(4, y, heading, weight="bold"))
        rows = {nodes: gathered(runs, group, nodes) for nodes in NODES}
        for label in {**rows[1], **rows[3]}:
            y += LINE
            parts.append(text(14, y, label))
            parts += [part for nodes, middle in middles.items() if label in rows[nodes] for part in bar(middle, y, ratios(rows[nodes][label], "PostgreSQL"))]
    for nodes, middle in middles.items():
        parts += [text(middle, 40, NODES[nodes], "middle", "bold"), text(middle - 8, 60, "slower", "end"), text(middle + 8, 60, "faster"),
                  f'<path d="M{middle} 52V{y + 14}" stroke="{GREY}"/>',
                  *(text(middle + offset(ratio), y + 26, tick, "middle") for ratio, tick in TICKS.items())]
    size = f'viewBox="0 0 {LABELS + 2 * PANEL} {y + 40}" width="{LABELS + 2 * PANEL}" height="{y + 40}"'
    return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12" fill="{GREY}">',
                      f"<title>{html.escape(title)}</title>", *parts, "</svg>\n"])
