"""One SVG chart of the ratios to PostgreSQL. Its colours suit light and dark backgrounds."""
import html
import math
import statistics

from .report import PUBLISHED, Run, gathered, ratios

GREY, WIN, LOSS = "#757d88", "#2f8fdd", "#e0742a"
LABELS, PANEL, LINE = 300, 400, 18
# Pixels for a factor of 2, and the factor at which bars are cut off.
OCTAVE, FACTOR_MAX = 75, 4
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
    middle = LABELS + PANEL / 2
    title = f"Ferrolite's speed relative to {runs[0]['postgres']}, on {runs[0]['cores']} cores"
    parts, y = [text(4, 12, title, weight="bold")], 14
    for group, heading in PUBLISHED.items():
        y += LINE + 6
        parts.append(text(4, y, heading, weight="bold"))
        for label, rows in gathered(runs, group).items():
            y += LINE
            parts += [text(14, y, label), *bar(middle, y, ratios(rows, "PostgreSQL"))]
    parts += [text(middle - 8, 38, "slower", "end"), text(middle + 8, 38, "faster"), f'<path d="M{middle} 30V{y + 14}" stroke="{GREY}"/>',
              *(text(middle + offset(ratio), y + 26, tick, "middle") for ratio, tick in TICKS.items())]
    size = f'viewBox="0 0 {LABELS + PANEL} {y + 40}" width="{LABELS + PANEL}" height="{y + 40}"'
    return "\n".join([f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12" fill="{GREY}">',
                      f"<title>{html.escape(title)}</title>", *parts, "</svg>\n"])
